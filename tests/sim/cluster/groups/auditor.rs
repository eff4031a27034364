//! Fetches the committed offsets of the groups. The last auditor also waits until the share group
//! has no lag.

use std::collections::BTreeMap;

use bytes::Bytes;
use protocol::describe_share_group_offsets_request::{
    DescribeShareGroupOffsetsRequestGroup, DescribeShareGroupOffsetsRequestTopic,
};
use protocol::{DescribeShareGroupOffsetsRequest, ErrorCode, OffsetFetchRequest};

use super::{Context, Ledger, ORDERS, coordinator, group_id, known_topic};
use crate::cluster::actors::{Actor, Next, Outcome, Pipeline, Progress, Target, only, retry};
use crate::cluster::checkers::ownership::GroupType;
use crate::operations::decode_response;
use crate::planted_faults::PlantedFault;

const OFFSET_FETCH_VERSION: i16 = 7;
const DESCRIBE_VERSION: i16 = 1;

#[derive(Debug)]
pub(super) struct Auditor {
    /// The groups that remain, the next one last.
    groups: Vec<GroupType>,
    /// The partition, start offset and lag of the share partitions that last had a lag.
    lagging: Vec<(i32, i64, i64)>,
}

impl Auditor {
    pub(super) fn of_offsets() -> Self {
        Self { groups: vec![GroupType::Streams, GroupType::Consumer], lagging: Vec::new() }
    }

    pub(super) fn of_everything() -> Self {
        let mut auditor = Self::of_offsets();
        auditor.groups.insert(0, GroupType::Share);
        auditor
    }

    fn on_described(&mut self, cx: &mut Context<'_>, bytes: &Bytes) -> Outcome {
        let response =
            decode_response::<DescribeShareGroupOffsetsRequest>(bytes, DESCRIBE_VERSION)?;
        let group = only(&response.groups)?;
        if group.error_code != ErrorCode::NONE {
            return retry(group.error_code);
        }
        let partitions = &only(&group.topics)?.partitions;
        if let Some(failed) = partitions.iter().find(|it| it.error_code != ErrorCode::NONE) {
            return retry(failed.error_code);
        }
        let lagging = partitions.iter().filter(|it| it.lag != 0);
        self.lagging = lagging.map(|it| (it.partition_index, it.start_offset, it.lag)).collect();
        cx.ledger.is_audited = self.lagging.is_empty();
        Ok(if cx.ledger.is_audited { Progress::Continue } else { Progress::Retry(ErrorCode::NONE) })
    }
}

impl Actor<Ledger> for Auditor {
    fn next(&mut self, cx: &mut Context<'_>) -> Next {
        let Some(&group) = self.groups.last() else { return Next::Exit };
        let (target, group_id) =
            (Target::CurrentLeader(coordinator(group)), group_id(group).into());
        if group != GroupType::Share {
            let request = OffsetFetchRequest {
                group_id,
                topics: None,
                require_stable: true,
                ..Default::default()
            };
            return Next::Send(Pipeline::new(target, OFFSET_FETCH_VERSION, &request));
        }
        let count = cx.image.topic_by_name(ORDERS).expect("the topic exists").partitions.len();
        let topics = Some(vec![DescribeShareGroupOffsetsRequestTopic {
            topic_name: ORDERS.into(),
            partitions: (0..count as i32).collect(),
            ..Default::default()
        }]);
        let groups =
            vec![DescribeShareGroupOffsetsRequestGroup { group_id, topics, ..Default::default() }];
        let request = DescribeShareGroupOffsetsRequest { groups, ..Default::default() };
        Next::Send(Pipeline::new(target, DESCRIBE_VERSION, &request))
    }

    fn on_responses(&mut self, cx: &mut Context<'_>, responses: &[Bytes]) -> Outcome {
        let progress = match *self.groups.last().expect("a pipeline is in flight") {
            GroupType::Share => self.on_described(cx, &responses[0])?,
            group => on_offsets(cx, group, &responses[0])?,
        };
        if progress == Progress::Continue {
            self.groups.pop();
        }
        Ok(progress)
    }
}

fn on_offsets(cx: &mut Context<'_>, group: GroupType, bytes: &Bytes) -> Outcome {
    let response = decode_response::<OffsetFetchRequest>(bytes, OFFSET_FETCH_VERSION)?;
    if response.error_code != ErrorCode::NONE {
        return retry(response.error_code);
    }
    // A deposed coordinator may return stale offsets, as in Kafka.
    if cx.responder_epoch(coordinator(group)).is_none() {
        return retry(ErrorCode::NOT_COORDINATOR);
    }
    let mut fetched = BTreeMap::new();
    for topic in &response.topics {
        for partition in &topic.partitions {
            if partition.error_code != ErrorCode::NONE {
                return retry(partition.error_code);
            }
            let key = (known_topic(&topic.name)?, partition.partition_index);
            fetched.insert(key, partition.committed_offset);
        }
    }
    if cx.planted == Some(PlantedFault::StaleOffset) {
        fetched.pop_first();
    }
    cx.ledger.offsets.on_fetched(cx.sent_at(), group, &fetched).map(|()| Progress::Continue)
}
