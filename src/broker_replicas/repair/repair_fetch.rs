//! Asks the other replicas, one after another, for the first batches of a range.
//!
//! It sends the Fetch of a debugging consumer, which leaders and followers serve, also Kafka's.

use std::ops::Range;

use base::{CompactSort, Duration, NodeId, Offset, ProducerId, SortedMap};
use commitlog::{CopiedBatches, ReplicaCopy};
use protocol::fetch_request::{FetchPartition, FetchTopic, ReplicaState};
use protocol::fetch_response::PartitionData;
use protocol::{ErrorCode, FetchRequest, Records};

use super::is_unfenced;
use super::verdict::{self, Answer, Verdict, Witness};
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

#[derive(Debug, Default)]
pub(super) struct RepairFetch {
    pub(super) wanted: Range<Offset>,
    /// The one replica that counts, or `None` for all replicas of the partition.
    only: Option<NodeId>,
    /// The replicas that have not answered. The last one is being asked.
    unasked: Vec<NodeId>,
    question: Question,
    request: Option<RequestId>,
    response: Option<PartitionData>,
    answers: SortedMap<NodeId, Answer>,
    /// A loss can look like compaction to its replica, so copies with gaps are compared.
    fullest: Option<(NodeId, CopiedBatches)>,
    /// Whether a replica has read its copy from remote storage.
    pub(super) has_remote_copy: bool,
    was_deleted: bool,
}

#[derive(Debug)]
pub(super) enum Outcome {
    /// There are no batches if compaction has removed them all.
    Found {
        source: NodeId,
        batches: CopiedBatches,
    },
    Absent(Absence),
    /// Every replica has answered, but what may exist is unusable.
    NoIntactCopy,
    /// A replica that has not answered may have the records.
    Undecided,
}

/// The proof that no replica has the first records of a range.
#[derive(Debug)]
pub(super) struct Absence {
    pub(super) until: Offset,
    /// The replicas that have said so.
    pub(super) replicas: Vec<NodeId>,
    /// Whether the log of one of them starts later, so that this is no new loss.
    pub(super) was_deleted: bool,
}

/// A response without records can leave open what the replica has. A second Fetch settles that.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
enum Question {
    #[default]
    Records,
    /// The offset was out of range. The response for the end of the range has the log start.
    LogStart,
    /// Nothing was committed there. The next offset is out of range if the log ends there.
    LogEnd,
}

/// What a response shows.
#[derive(Debug)]
enum Reply {
    Copy(ReplicaCopy),
    AskAgain(Question),
}

impl RepairFetch {
    /// Asks the ISR first, starting with `preferred`.
    pub(super) fn new(
        cx: &Context<'_>,
        wanted: Range<Offset>,
        state: &metadata::Partition,
        preferred: NodeId,
    ) -> Self {
        let others = state.replicas.iter().copied().filter(|it| *it != cx.setup.node);
        let mut unasked = Vec::from_iter(others);
        unasked.compact_sort_by_key(|it| (state.isr.contains(it), *it == preferred));
        Self { only: None, unasked, ..Self::of_one(wanted, preferred) }
    }

    /// Asks only this replica.
    pub(super) fn of_one(wanted: Range<Offset>, replica: NodeId) -> Self {
        Self { wanted, only: Some(replica), unasked: vec![replica], ..Self::default() }
    }

    /// Returns a response that it has not asked for.
    pub(super) fn on_response(&mut self, completion: Completion) -> Option<Completion> {
        if self.request.take_if(|it| *it == completion.id).is_none() {
            return Some(completion);
        }
        let response = completion.result.ok().and_then(|it| it.decode::<FetchRequest>().ok());
        let data = response.and_then(|mut it| it.responses.pop()?.partitions.pop());
        let error_code = ErrorCode::NETWORK_EXCEPTION;
        self.response = Some(data.unwrap_or(PartitionData { error_code, ..Default::default() }));
        None
    }

    /// `None` while a request is in flight.
    pub(super) fn advance(
        &mut self,
        cx: &mut Context<'_>,
        client: &mut InterBrokerClient,
        log: &ManagedLog,
        state: &metadata::Partition,
    ) -> Option<Outcome> {
        while let Some(&replica) = self.unasked.last() {
            let is_in_sync = state.isr.contains(&replica);
            let reply = match self.response.take() {
                Some(data) => {
                    let starts_later = data.error_code != ErrorCode::REPLICA_NOT_AVAILABLE
                        && data.log_start_offset > self.wanted.start.0;
                    self.was_deleted |= starts_later;
                    self.has_remote_copy |= starts_later
                        && self.question == Question::Records
                        && data.error_code == ErrorCode::NONE;
                    self.judge(log, data, is_in_sync && state.isr.contains(&cx.setup.node))
                }
                None if self.request.is_some() => return None,
                // A stale replica is asked only if the in-sync ones cannot decide.
                None if !is_in_sync && self.verdict(cx, log, state).is_copy() => break,
                None if is_unfenced(cx, replica) => Reply::AskAgain(self.question),
                None => Reply::Copy(ReplicaCopy::Unknown),
            };
            match reply {
                Reply::Copy(copy) => {
                    let answer = self.take_copy(replica, copy);
                    self.answers.insert(replica, answer);
                    self.question = Question::Records;
                    self.unasked.pop();
                    if answer == Answer::Contiguous {
                        break;
                    }
                }
                Reply::AskAgain(question) => {
                    self.question = question;
                    let fetch = self.fetch(log, state);
                    self.request =
                        Some(client.send(cx, Channel::Repair, replica, fetch, FETCH_TIMEOUT));
                    return None;
                }
            }
        }
        Some(self.conclude(cx, log, state))
    }

    /// Keeps the copy if it is the fullest so far.
    fn take_copy(&mut self, replica: NodeId, copy: ReplicaCopy) -> Answer {
        let batches = match copy {
            ReplicaCopy::Valid(batches) => batches,
            ReplicaCopy::AbsentUntil(offset) if offset > self.wanted.start => {
                return Answer::AbsentUntil(offset);
            }
            ReplicaCopy::AbsentUntil(_) | ReplicaCopy::Unknown => return Answer::Unknown,
            ReplicaCopy::Unusable => return Answer::Unusable,
        };
        let answer = match (batches.is_empty(), batches.has_gap(self.wanted.start)) {
            (true, _) => Answer::EmptyUntil(batches.end()),
            (false, true) => Answer::WithGaps,
            (false, false) => Answer::Contiguous,
        };
        let is_fuller = |(_, best): &(_, CopiedBatches)| {
            best.is_empty() && !batches.is_empty() || batches.is_fuller_than(best)
        };
        if answer == Answer::Contiguous || self.fullest.as_ref().is_none_or(is_fuller) {
            self.fullest = Some((replica, batches));
        }
        answer
    }

    /// A replica that was added meanwhile counts as one that has not answered.
    fn verdict(&self, cx: &Context<'_>, log: &ManagedLog, state: &metadata::Partition) -> Verdict {
        let replicas = if self.only.is_some() { self.only.as_slice() } else { &state.replicas };
        let witnesses = replicas.iter().filter(|id| **id != cx.setup.node).map(|id| Witness {
            is_in_sync: state.isr.contains(id),
            answer: self.answers.get(id).copied().unwrap_or(Answer::Unknown),
        });
        verdict::decide(&Vec::from_iter(witnesses), self.wanted.end, log.is_compacted())
    }

    fn conclude(
        &mut self,
        cx: &Context<'_>,
        log: &ManagedLog,
        state: &metadata::Partition,
    ) -> Outcome {
        match (self.verdict(cx, log, state), self.fullest.take()) {
            (Verdict::TakeFullest, Some((source, batches))) => Outcome::Found { source, batches },
            (Verdict::EmptyUntil(end), Some((source, _))) => {
                Outcome::Found { source, batches: CopiedBatches::none_until(end) }
            }
            (Verdict::AbsentUntil(until), None) => {
                let replicas = self.answers.keys().copied().collect();
                Outcome::Absent(Absence { until, replicas, was_deleted: self.was_deleted })
            }
            (Verdict::NoIntactCopy, _) => Outcome::NoIntactCopy,
            _ => Outcome::Undecided,
        }
    }

    fn judge(&self, log: &ManagedLog, data: PartitionData, are_in_sync: bool) -> Reply {
        use ErrorCode as Error;
        Reply::Copy(match (self.question, data.error_code, data.records) {
            (Question::Records, Error::NONE, Some(Records::Bytes(it))) if !it.is_empty() => {
                let mut copy = log.validate_copy(&self.wanted, it, are_in_sync);
                if let ReplicaCopy::Valid(batches) = &mut copy {
                    let aborted = data.aborted_transactions.iter().flatten();
                    let aborted =
                        aborted.map(|it| (ProducerId(it.producer_id), Offset(it.first_offset)));
                    batches.aborted = aborted.collect();
                }
                copy
            }
            // A read from remote storage is empty until its download ends.
            (Question::Records, Error::NONE, _)
                if data.last_stable_offset >= self.wanted.end.0 && !log.is_tiered() =>
            {
                log.validate_absence(&self.wanted)
            }
            (Question::Records, Error::NONE, _) => return Reply::AskAgain(Question::LogEnd),
            (Question::Records, Error::OFFSET_OUT_OF_RANGE, _)
                if data.log_start_offset <= self.wanted.start.0 =>
            {
                return Reply::AskAgain(Question::LogStart);
            }
            // With the second error, the field has the end of the replica's own gap.
            (Question::Records, Error::OFFSET_OUT_OF_RANGE | Error::REPLICA_NOT_AVAILABLE, _)
            | (Question::LogStart, Error::NONE, _) => {
                ReplicaCopy::AbsentUntil(Offset(data.log_start_offset))
            }
            // It is still catching up, and may have the middle of the range.
            (Question::LogStart, Error::OFFSET_NOT_AVAILABLE, _) => ReplicaCopy::Unknown,
            (_, Error::OFFSET_OUT_OF_RANGE | Error::OFFSET_NOT_AVAILABLE, _) => {
                ReplicaCopy::AbsentUntil(self.wanted.end)
            }
            (_, Error::CORRUPT_MESSAGE, _) => ReplicaCopy::Unusable,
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
