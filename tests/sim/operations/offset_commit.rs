//! OffsetCommit for one assigned partition, sometimes with a stale generation.

use base::Random;
use bytes::Bytes;
use protocol::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use protocol::{ErrorCode, OffsetCommitRequest};

use super::membership::handle_error;
use super::{decode_response, frame, version};
use crate::history::History;
use crate::ids::{PowerCycle, TopicPartition};
use crate::member::Member;
use crate::violation::Violation;

#[derive(Clone, Debug)]
pub(crate) struct OffsetCommit {
    group: usize,
    version: i16,
    tp: TopicPartition,
    /// Identifies the commit, and is sent as its metadata.
    number: u64,
    cycle: PowerCycle,
    request: OffsetCommitRequest,
}

impl OffsetCommit {
    /// Draws a commit, and records it in the history as sent.
    pub(crate) fn sample(random: &mut Random, history: &mut History, member: &Member) -> Self {
        let tp = member.assigned[random.below(member.assigned.len() as u64) as usize];
        let number = history.tick();
        let offset = random.below(1_000) as i64;
        let cycle = history.cycle;
        let commits = history.groups[member.group].commits.entry(tp).or_default();
        commits.sent(number, offset, number, cycle);
        let partition = OffsetCommitRequestPartition {
            partition_index: tp.1 as i32,
            committed_offset: offset,
            committed_metadata: Some(number.to_string().into()),
            ..Default::default()
        };
        let topic = OffsetCommitRequestTopic {
            name: history.topics[tp.0].name.as_str().into(),
            partitions: vec![partition],
            ..Default::default()
        };
        let is_late = random.chance(10);
        let request = OffsetCommitRequest {
            group_id: history.groups[member.group].name.as_str().into(),
            generation_id_or_member_epoch: member.generation - i32::from(is_late),
            member_id: member.id.clone(),
            topics: vec![topic],
            ..Default::default()
        };
        let version = version(random, 2..=9);
        Self { group: member.group, version, tp, number, cycle, request }
    }

    pub(crate) fn build(&self, correlation_id: i32) -> Bytes {
        frame(correlation_id, self.version, &self.request)
    }

    /// Records whether the commit was acknowledged or rejected.
    pub(crate) fn classify(
        &self,
        bytes: &Bytes,
        history: &mut History,
        member: Option<&mut Member>,
    ) -> Result<(), Violation> {
        let response = decode_response::<OffsetCommitRequest>(bytes, self.version)?;
        let topic = response.topics.first().and_then(|topic| topic.partitions.first());
        let Some(code) = topic.map(|partition| partition.error_code) else {
            return Err(Violation(format!("expected one partition in {response:?}")));
        };
        let now = history.tick();
        let commits = history.groups[self.group].commits.entry(self.tp).or_default();
        match code {
            ErrorCode::NONE => {
                commits.acknowledged(self.number, now, self.cycle);
                history.counts.commits += 1;
            }
            ErrorCode::ILLEGAL_GENERATION
            | ErrorCode::UNKNOWN_MEMBER_ID
            | ErrorCode::GROUP_ID_NOT_FOUND
            | ErrorCode::REBALANCE_IN_PROGRESS => commits.on_rejected(self.number),
            _ => {}
        }
        match member {
            Some(member) => handle_error(history, member, "OffsetCommit", code),
            None => Ok(()),
        }
    }
}
