//! Offset lookups in any number of partitions.

use client::Result;
use client::requests::{self, EARLIEST, LATEST};
use cluster_state::LogOffsets;
use protocol::ListOffsetsRequest;

use crate::error::check;
use crate::session::{ByPartition, Partition, Session, by_topic, partition_id};

/// Whether a partition ends at its high watermark or at its last stable offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
#[value(rename_all = "snake_case")]
pub(crate) enum Isolation {
    ReadUncommitted = 0,
    ReadCommitted = 1,
}

/// A place in a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Position {
    Start,
    End,
    /// A negative offset counts from the end.
    Offset(i64),
    /// The first record with at least this timestamp, or else the end.
    Time(i64),
}

/// A position as an offset within a partition's bounds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Located {
    pub(crate) start: i64,
    pub(crate) offset: i64,
    pub(crate) end: i64,
}

/// The offsets and open transactions of each partition.
pub(crate) fn logs(
    session: &mut Session,
    partitions: &[Partition],
) -> ByPartition<Result<LogOffsets>> {
    session.on_leaders(partitions, &|client, led| {
        let logs =
            cluster_query::log_offsets(client, &Vec::from_iter(led.iter().map(partition_id)))?;
        Ok(logs.into_iter().map(|((topic, index), log)| (((*topic).into(), index), log)).collect())
    })
}

/// In the order of `partitions`. Fails unless every partition is available.
pub(crate) fn locate(
    session: &mut Session,
    partitions: &[Partition],
    position: Position,
    isolation: Isolation,
) -> Result<Vec<Located>> {
    let mut all = |timestamp: i64| -> Result<Vec<i64>> {
        let offsets = list(session, partitions, timestamp, isolation);
        partitions.iter().map(|partition| offsets[partition].clone()).collect()
    };
    let (starts, ends) = (all(EARLIEST)?, all(LATEST)?);
    let by_time = if let Position::Time(ms) = position { all(ms)? } else { Vec::new() };
    let located = starts.into_iter().zip(ends).enumerate().map(|(index, (start, end))| {
        let end = end.max(start);
        let offset = match position {
            Position::Start => start,
            Position::Offset(offset @ 0..) => offset,
            Position::Offset(back) => end.saturating_add(back),
            Position::Time(_) if by_time[index] >= 0 => by_time[index],
            Position::Time(_) | Position::End => end,
        };
        Located { start, offset: offset.clamp(start, end), end }
    });
    Ok(located.collect())
}

/// The first offset that each leader has on its disk.
pub(crate) fn local_starts(
    session: &mut Session,
    partitions: &[Partition],
) -> ByPartition<Result<i64>> {
    const EARLIEST_LOCAL: i64 = -4;
    list(session, partitions, EARLIEST_LOCAL, Isolation::ReadUncommitted)
}

fn list(
    session: &mut Session,
    partitions: &[Partition],
    timestamp: i64,
    isolation: Isolation,
) -> ByPartition<Result<i64>> {
    let listed = list_with_epochs(session, partitions, timestamp, isolation).into_iter();
    listed.map(|(partition, found)| (partition, found.map(|(offset, _)| offset))).collect()
}

/// The log start offset of each partition, with its leader epoch or -1.
pub(crate) fn log_starts(
    session: &mut Session,
    partitions: &[Partition],
) -> ByPartition<Result<(i64, i32)>> {
    list_with_epochs(session, partitions, requests::EARLIEST, Isolation::ReadUncommitted)
}

fn list_with_epochs(
    session: &mut Session,
    partitions: &[Partition],
    timestamp: i64,
    isolation: Isolation,
) -> ByPartition<Result<(i64, i32)>> {
    let timeout_ms = session.write_timeout_ms();
    let request = |led: &[Partition]| ListOffsetsRequest {
        replica_id: -1,
        isolation_level: isolation as i8,
        timeout_ms,
        topics: by_topic(led)
            .map(|(name, indexes)| requests::list_offsets_topic(name, &indexes, timestamp))
            .collect(),
        ..Default::default()
    };
    session.on_leaders(partitions, &|client, led| {
        let mut offsets = Vec::new();
        for topic in client.call(&request(led))?.topics {
            for it in topic.partitions {
                let offset = check(it.error_code, &None).map(|()| (it.offset, it.leader_epoch));
                offsets.push(((topic.name.clone(), it.partition_index), offset));
            }
        }
        Ok(offsets)
    })
}
