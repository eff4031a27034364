//! Asks the other replicas, one after another, for the first batches of a range.
//!
//! It sends the Fetch of a debugging consumer, which leaders and followers serve, also Kafka's.

use std::ops::Range;

use base::{CompactSort, Duration, NodeId, Offset, ProducerId};
use commitlog::{CopiedBatches, ReplicaCopy};
use protocol::fetch_request::{FetchPartition, FetchTopic, ReplicaState};
use protocol::fetch_response::PartitionData;
use protocol::{ErrorCode, FetchRequest, Records};

use super::is_unfenced;
use crate::context::Context;
use crate::inter_broker::{Channel, Completion, InterBrokerClient, RequestId};
use crate::logs::ManagedLog;

const DEBUGGING_CONSUMER: i32 = -2;
/// Only this isolation level returns the aborted transactions.
const READ_COMMITTED: i8 = 1;
const FETCH_BYTES_MAX: i32 = 1 << 20;
/// Gives a replica time to read from remote storage.
const FETCH_WAIT_MS: i32 = 200;
const FETCH_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(super) struct Inquiry {
    pub(super) wanted: Range<Offset>,
    /// The replicas that have not answered. The last one is being asked.
    replicas: Vec<NodeId>,
    question: Question,
    request: Option<RequestId>,
    response: Option<PartitionData>,
    /// None of the others has a record below this offset.
    absent_until: Offset,
    /// The fullest copy with a gap. A loss can look like compaction to its replica, so the other
    /// in-sync replicas are asked too.
    best: Option<(NodeId, CopiedBatches)>,
    /// Whether a replica's compacted log has no batch in the whole range.
    is_compacted_away: bool,
    /// Whether another replica's log starts later, so that an absence is no new loss.
    pub(super) is_deleted: bool,
    /// Whether every replica that was asked has shown what it has.
    pub(super) is_conclusive: bool,
}

#[derive(Debug)]
pub(super) enum Outcome {
    Found(NodeId, CopiedBatches),
    /// Every replica has answered, and none has a record below this offset.
    AbsentUntil(Offset),
    /// The same, and compaction explains it.
    Compacted(CopiedBatches),
    Unavailable,
}

/// A response without records can leave open what the replica has. A second Fetch settles that.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Question {
    Records,
    /// The offset was out of range. The response for the end of the range has the log start.
    LogStart,
    /// Nothing was committed there. The next offset is out of range if the log ends there.
    LogEnd,
}

impl Inquiry {
    /// Asks the ISR first, starting with `preferred`.
    pub(super) fn new(
        wanted: Range<Offset>,
        state: &metadata::Partition,
        node: NodeId,
        preferred: NodeId,
    ) -> Self {
        let mut replicas = Vec::from_iter(state.replicas.iter().copied().filter(|it| *it != node));
        replicas.compact_sort_by_key(|it| (state.isr.contains(it), *it == preferred));
        let (absent_until, question) = (wanted.end, Question::Records);
        Self {
            wanted,
            replicas,
            question,
            request: None,
            response: None,
            absent_until,
            best: None,
            is_compacted_away: false,
            is_deleted: false,
            is_conclusive: true,
        }
    }

    pub(super) fn awaits(&self, completion: &Completion) -> bool {
        self.request == Some(completion.id)
    }

    pub(super) fn on_response(&mut self, Completion { id, result, .. }: Completion) {
        if self.request.take_if(|it| *it == id).is_some() {
            let response = result.ok().and_then(|it| it.decode::<FetchRequest>().ok());
            let data = response.and_then(|mut it| it.responses.pop()?.partitions.pop());
            let error_code = ErrorCode::NETWORK_EXCEPTION;
            self.response =
                Some(data.unwrap_or(PartitionData { error_code, ..Default::default() }));
        }
    }

    /// `None` while a request is in flight.
    pub(super) fn advance(
        &mut self,
        cx: &mut Context<'_>,
        client: &mut InterBrokerClient,
        log: &ManagedLog,
        state: &metadata::Partition,
    ) -> Option<Outcome> {
        while let Some(&replica) = self.replicas.last() {
            let are_in_sync = state.isr.contains(&replica) && state.isr.contains(&cx.setup.node);
            let copy = match self.response.take() {
                Some(data) => {
                    self.is_deleted |= data.error_code != ErrorCode::REPLICA_NOT_AVAILABLE
                        && data.log_start_offset > self.wanted.start.0;
                    self.judge(log, data, are_in_sync)
                }
                None if self.request.is_some() => return None,
                None if self.best.is_some() && !state.isr.contains(&replica) => break,
                None if is_unfenced(cx, replica) => Err(self.question),
                None => Ok(ReplicaCopy::Unknown),
            };
            let until = match copy {
                Ok(ReplicaCopy::Valid(it)) if it.has_gap(self.wanted.start) => {
                    self.compare(replica, it)
                }
                Ok(ReplicaCopy::Valid(batches)) => return Some(Outcome::Found(replica, batches)),
                Ok(ReplicaCopy::AbsentUntil(offset)) => offset,
                Ok(ReplicaCopy::Unusable) => self.wanted.start,
                Ok(ReplicaCopy::Unknown) => {
                    self.is_conclusive = false;
                    self.wanted.start
                }
                Err(question) => {
                    self.question = question;
                    let fetch = self.fetch(log, state);
                    self.request =
                        Some(client.send(cx, Channel::Repair, replica, fetch, FETCH_TIMEOUT));
                    return None;
                }
            };
            (self.absent_until, self.question) = (self.absent_until.min(until), Question::Records);
            self.replicas.pop();
        }
        Some(match self.best.take() {
            Some((replica, batches)) => Outcome::Found(replica, batches),
            None if self.absent_until <= self.wanted.start => Outcome::Unavailable,
            None if self.is_compacted_away => {
                Outcome::Compacted(CopiedBatches::none_until(self.absent_until))
            }
            None => Outcome::AbsentUntil(self.absent_until),
        })
    }

    /// Takes a copy with a gap. Returns the offset below which the replica has nothing.
    fn compare(&mut self, replica: NodeId, copy: CopiedBatches) -> Offset {
        if let Some(end) = copy.empty_until() {
            self.is_compacted_away = true;
            return end;
        }
        if self.best.as_ref().is_none_or(|(_, best)| copy.is_fuller_than(best)) {
            self.best = Some((replica, copy));
        }
        self.wanted.start
    }

    /// What a response proves, or the next question for the same replica.
    fn judge(
        &self,
        log: &ManagedLog,
        data: PartitionData,
        are_in_sync: bool,
    ) -> Result<ReplicaCopy, Question> {
        let absent = ReplicaCopy::AbsentUntil(self.wanted.end);
        Ok(match (self.question, data.error_code, data.records) {
            (Question::Records, ErrorCode::NONE, Some(Records::Bytes(it))) if !it.is_empty() => {
                let mut copy = log.validate_copy(&self.wanted, it, are_in_sync);
                if let ReplicaCopy::Valid(batches) = &mut copy {
                    let aborted = data.aborted_transactions.iter().flatten();
                    let aborted =
                        aborted.map(|it| (ProducerId(it.producer_id), Offset(it.first_offset)));
                    batches.aborted = aborted.collect();
                }
                copy
            }
            (Question::Records, ErrorCode::NONE, _) => {
                // A read from remote storage is empty until its download ends.
                let is_gap = data.last_stable_offset >= self.wanted.end.0 && !log.is_tiered();
                return if is_gap { Ok(absent) } else { Err(Question::LogEnd) };
            }
            (Question::Records, ErrorCode::OFFSET_OUT_OF_RANGE, _)
                if data.log_start_offset <= self.wanted.start.0 =>
            {
                Err(Question::LogStart)?
            }
            // With the second error, the field has the end of the replica's own gap.
            (
                Question::Records,
                ErrorCode::OFFSET_OUT_OF_RANGE | ErrorCode::REPLICA_NOT_AVAILABLE,
                _,
            )
            | (Question::LogStart, ErrorCode::NONE, _) => {
                ReplicaCopy::AbsentUntil(Offset(data.log_start_offset))
            }
            // It is still catching up, and may have the middle of the range.
            (Question::LogStart, ErrorCode::OFFSET_NOT_AVAILABLE, _) => ReplicaCopy::Unknown,
            (_, ErrorCode::OFFSET_OUT_OF_RANGE | ErrorCode::OFFSET_NOT_AVAILABLE, _) => absent,
            (_, ErrorCode::CORRUPT_MESSAGE, _) => ReplicaCopy::Unusable,
            _ => ReplicaCopy::Unknown,
        })
    }

    fn fetch(&self, log: &ManagedLog, state: &metadata::Partition) -> FetchRequest {
        let (offset, max_bytes) = match self.question {
            Question::Records => (self.wanted.start, FETCH_BYTES_MAX),
            Question::LogStart => (self.wanted.end, 1),
            Question::LogEnd => (self.wanted.start.plus(1), 1),
        };
        let partition = FetchPartition {
            partition: log.key().partition.0,
            current_leader_epoch: state.leader_epoch.0,
            fetch_offset: offset.0,
            partition_max_bytes: max_bytes,
            ..Default::default()
        };
        let (topic_id, partitions) = (log.key().topic, vec![partition]);
        FetchRequest {
            replica_state: ReplicaState { replica_id: DEBUGGING_CONSUMER, ..Default::default() },
            max_wait_ms: FETCH_WAIT_MS,
            min_bytes: 1,
            max_bytes,
            isolation_level: READ_COMMITTED,
            topics: vec![FetchTopic { topic_id, partitions, ..Default::default() }],
            ..Default::default()
        }
    }
}
