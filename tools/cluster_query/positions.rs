//! The committed offsets of groups, and the start offsets of share groups.

use std::sync::Arc;

use base::{Map, SortedMap};
use client::{Client, Result, succeeded};
use cluster_state::{GroupType, PartitionId, Position};
use protocol::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use protocol::offset_fetch_request::OffsetFetchRequestGroup;
use protocol::{DescribeShareGroupOffsetsRequest, ErrorCode, OffsetFetchRequest, Str};

/// The first version of OffsetFetch that takes several groups. It identifies topics by name.
const BATCHED_VERSION: i16 = 8;

type Positions = SortedMap<PartitionId, Position>;
type ByGroup = Map<Str, Result<Positions>>;

/// All positions of groups of one type.
pub(crate) fn fetch(client: &mut Client, kind: GroupType, ids: &[Str]) -> Result<ByGroup> {
    if kind == GroupType::Share {
        share_offsets(client, ids)
    } else if client.version::<OffsetFetchRequest>()? >= BATCHED_VERSION {
        batched_commits(client, ids)
    } else {
        ids.iter().map(|id| Ok((id.clone(), commits(client, id)?))).collect()
    }
}

fn batched_commits(client: &mut Client, ids: &[Str]) -> Result<ByGroup> {
    let group = |group_id| OffsetFetchRequestGroup { group_id, topics: None, ..Default::default() };
    let groups = ids.iter().cloned().map(group).collect();
    let request = OffsetFetchRequest { groups, ..Default::default() };
    let groups = client.call_up_to(BATCHED_VERSION, &request)?.groups.into_iter().map(|group| {
        let topics = group.topics.iter().map(|it| (&it.name, &it.partitions));
        let positions = collect("OffsetFetch", group.error_code, topics, |it| {
            (it.partition_index, it.error_code, commit(it.committed_offset))
        });
        (group.group_id, positions)
    });
    Ok(groups.collect())
}

/// The outer error is that of the connection, and the inner one that of the group.
fn commits(client: &mut Client, id: &Str) -> Result<Result<Positions>> {
    let request = OffsetFetchRequest { group_id: id.clone(), topics: None, ..Default::default() };
    let response = client.call(&request)?;
    let topics = response.topics.iter().map(|it| (&it.name, &it.partitions));
    Ok(collect("OffsetFetch", response.error_code, topics, |it| {
        (it.partition_index, it.error_code, commit(it.committed_offset))
    }))
}

fn share_offsets(client: &mut Client, ids: &[Str]) -> Result<ByGroup> {
    let groups = ids.iter().cloned().map(|group_id| DescribeShareGroupOffsetsRequestGroup {
        group_id,
        topics: None,
        ..Default::default()
    });
    let request =
        DescribeShareGroupOffsetsRequest { groups: groups.collect(), ..Default::default() };
    let groups = client.call(&request)?.groups.into_iter().map(|group| {
        let topics = group.topics.iter().map(|it| (&it.topic_name, &it.partitions));
        let positions = collect("DescribeShareGroupOffsets", group.error_code, topics, |it| {
            let position = Position { offset: it.start_offset, share_lag: it.lag.try_into().ok() };
            (it.partition_index, it.error_code, position)
        });
        (group.group_id, positions)
    });
    Ok(groups.collect())
}

fn commit(offset: i64) -> Position {
    Position { offset, share_lag: None }
}

/// One failed partition fails the group, because it would look like one without a commit.
fn collect<'a, P: 'a>(
    api: &str,
    group_error: ErrorCode,
    topics: impl Iterator<Item = (&'a Str, &'a Vec<P>)>,
    read: impl Fn(&P) -> (i32, ErrorCode, Position),
) -> Result<Positions> {
    succeeded(api, group_error)?;
    let mut positions = Positions::new();
    for (topic, partitions) in topics {
        let topic = Arc::<str>::from(&**topic);
        for (index, error, position) in partitions.iter().map(&read) {
            succeeded(api, error)?;
            if position.offset >= 0 {
                positions.insert((Arc::clone(&topic), index), position);
            }
        }
    }
    Ok(positions)
}
