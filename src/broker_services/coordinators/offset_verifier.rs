//! Holds a TxnOffsetCommit until the transaction coordinator has verified that the transaction
//! includes the group's partition or, under transaction version 2, has added it (KIP-890).

use base::{Duration, Instant, Slab, TimerId, Timers, Token, TopicPartition};
use broker_replicas::mail::Requester;
use broker_replicas::replicas::{Verification, VerificationGuard};
use broker_replicas::topics::OFFSETS_TOPIC;
use group::{GroupEnvelope, GroupRequest, OffsetTransaction};
use protocol::ErrorCode;
use shard_messages::{CoordinatorRequest, PartitionKey};

/// From this version on, clients send no AddOffsetsToTxn.
const VERSION_IMPLICIT_ADD: i16 = 5;
/// Makes a client retry without looking up its group coordinator again.
const RETRY: ErrorCode = ErrorCode::COORDINATOR_LOAD_IN_PROGRESS;

/// A TxnOffsetCommit on its way to the group coordinator.
#[derive(Debug)]
pub(super) struct Commit {
    pub(super) requester: Requester,
    pub(super) part: CoordinatorRequest<GroupEnvelope>,
}

impl Commit {
    fn transaction(&mut self) -> &mut OffsetTransaction {
        match &mut self.part.request.request {
            GroupRequest::TxnCommit(_, transaction) => transaction,
            other => base::unexpected(&other),
        }
    }

    fn with_result(mut self, result: Result<Option<VerificationGuard>, ErrorCode>) -> Self {
        let result = result.map_err(|error| if is_transient(error) { RETRY } else { error });
        self.transaction().verification = result.map(|guard| guard.map(|guard| guard.0));
        self
    }
}

/// The commits that await verification. Each leaves exactly once, with its result attached.
#[derive(Debug)]
pub(super) struct OffsetVerifier {
    timeout: Duration,
    pending: Slab<Pending>,
    deadlines: Timers<Token>,
    outbox: Vec<Verification>,
}

#[derive(Debug)]
struct Pending {
    commit: Commit,
    guard: VerificationGuard,
    deadline: Option<TimerId>,
}

impl OffsetVerifier {
    pub(super) fn new(pending_max: usize, timeout: Duration) -> Self {
        let pending = Slab::new(pending_max);
        Self { timeout, pending, deadlines: Timers::default(), outbox: Vec::new() }
    }

    pub(super) fn pending_requests(&self) -> usize {
        self.pending.len()
    }

    /// Returns the commit unless it has to wait. `take_guard` receives whether the partition is to
    /// be added, and returns `None` if no verification is needed.
    pub(super) fn admit(
        &mut self,
        now: Instant,
        mut commit: Commit,
        take_guard: impl FnOnce(
            PartitionKey,
            &OffsetTransaction,
            bool,
        ) -> Result<Option<VerificationGuard>, ErrorCode>,
    ) -> Option<Commit> {
        let (key, adds) = (commit.part.key, commit.part.request.version >= VERSION_IMPLICIT_ADD);
        let transaction = commit.transaction();
        let guard = match take_guard(key, transaction, adds) {
            Ok(Some(guard)) => guard,
            // With verification disabled, nothing else keeps such a batch out of the log.
            Ok(None) if transaction.producer_id.0 < 0 || transaction.producer_epoch.0 < 0 => {
                return Some(commit.with_result(Err(ErrorCode::INVALID_PRODUCER_ID_MAPPING)));
            }
            result => return Some(commit.with_result(result)),
        };
        let id = match self.pending.insert(Pending { commit, guard, deadline: None }) {
            Ok(id) => id,
            Err(excess) => return Some(excess.commit.with_result(Err(RETRY))),
        };
        let pending = self.pending.get_mut(id).expect("it was just inserted");
        pending.deadline = Some(self.deadlines.set(now + self.timeout, id));
        let transaction = pending.commit.transaction();
        self.outbox.push(Verification {
            id,
            transactional_id: transaction.transactional_id.clone(),
            producer_id: transaction.producer_id,
            producer_epoch: transaction.producer_epoch,
            partition: TopicPartition { topic: OFFSETS_TOPIC.into(), partition: key.partition },
            verify_only: !adds,
        });
        None
    }

    pub(super) fn take_requests(&mut self) -> Vec<Verification> {
        std::mem::take(&mut self.outbox)
    }

    /// Applies the transaction coordinator's result, unless it is late. `release_guard` is called
    /// if the producer is rejected.
    pub(super) fn complete(
        &mut self,
        id: Token,
        error: ErrorCode,
        release_guard: impl FnOnce(PartitionKey, &OffsetTransaction),
    ) -> Option<Commit> {
        let Pending { mut commit, guard, deadline } = self.pending.remove(id)?;
        deadline.and_then(|timer| self.deadlines.cancel(timer));
        if error.is_error() && !is_transient(error) {
            release_guard(commit.part.key, commit.transaction());
        }
        Some(commit.with_result(if error.is_error() { Err(error) } else { Ok(Some(guard)) }))
    }

    /// The next deadline; `now` if there are requests to send.
    pub(super) fn next_timer(&self, now: Instant) -> Option<Instant> {
        if self.outbox.is_empty() { self.deadlines.next_at() } else { Some(now) }
    }

    pub(super) fn pop_expired(&mut self, now: Instant) -> Option<Commit> {
        let id = self.deadlines.expired(now)?;
        Some(self.pending.remove(id)?.commit.with_result(Err(RETRY)))
    }
}

fn is_transient(error: ErrorCode) -> bool {
    error.is_retriable()
        || matches!(error, ErrorCode::CONCURRENT_TRANSACTIONS | ErrorCode::OPERATION_NOT_ATTEMPTED)
}

#[cfg(test)]
mod tests {
    use base::{PartitionIndex, ProducerEpoch, ProducerId, ShardId, Uuid};

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(5);
    const GUARD: Option<VerificationGuard> = Some(VerificationGuard(9));

    type Outcome = Option<Result<Option<u64>, ErrorCode>>;

    fn outcome(commit: Option<Commit>) -> Outcome {
        commit.map(|mut commit| commit.transaction().verification)
    }

    fn admit(
        verifier: &mut OffsetVerifier,
        version: i16,
        producer: i64,
        guard: Option<VerificationGuard>,
    ) -> Outcome {
        let transaction = OffsetTransaction {
            transactional_id: "id".into(),
            producer_id: ProducerId(producer),
            producer_epoch: ProducerEpoch(0),
            verification: Err(ErrorCode::UNKNOWN_SERVER_ERROR),
        };
        let request = GroupRequest::TxnCommit(Default::default(), Box::new(transaction));
        let (client_id, client_host, frame_bytes) = Default::default();
        let request = GroupEnvelope { client_id, client_host, version, frame_bytes, request };
        let key = PartitionKey { topic: Uuid::ZERO, partition: PartitionIndex(3) };
        let requester = Requester { shard: ShardId(0), id: Token::NONE };
        let commit = Commit { requester, part: CoordinatorRequest { key, request } };
        outcome(verifier.admit(Instant::ZERO, commit, |_, _, _| Ok(guard)))
    }

    #[test]
    fn a_commit_carries_the_guard_or_the_coordinators_error() {
        let cases = [
            (4, ErrorCode::NONE, Ok(Some(9)), false),
            (5, ErrorCode::PRODUCER_FENCED, Err(ErrorCode::PRODUCER_FENCED), true),
            (5, ErrorCode::NOT_COORDINATOR, Err(RETRY), false),
            (6, ErrorCode::NETWORK_EXCEPTION, Err(RETRY), false),
        ];
        let mut verifier = OffsetVerifier::new(1, TIMEOUT);
        for (version, error, expected, releases) in cases {
            assert_eq!(admit(&mut verifier, version, 1, GUARD), None);
            let request = verifier.take_requests().remove(0);
            assert_eq!((request.verify_only, request.partition.partition.0), (version == 4, 3));
            let mut released = false;
            let commit = verifier.complete(request.id, error, |_, _| released = true);
            assert_eq!((outcome(commit), released), (Some(expected), releases));
            assert_eq!(verifier.next_timer(Instant::ZERO), None);
        }
    }

    #[test]
    fn a_commit_without_a_guard_does_not_wait_but_needs_a_producer_id() {
        let mut verifier = OffsetVerifier::new(1, TIMEOUT);
        assert_eq!(admit(&mut verifier, 4, 1, None), Some(Ok(None)));
        let invalid = Err(ErrorCode::INVALID_PRODUCER_ID_MAPPING);
        assert_eq!(admit(&mut verifier, 4, -1, None), Some(invalid));
    }

    #[test]
    fn waiting_commits_have_a_limit_and_a_deadline() {
        let mut verifier = OffsetVerifier::new(1, TIMEOUT);
        assert_eq!(admit(&mut verifier, 5, 1, GUARD), None);
        assert_eq!(admit(&mut verifier, 5, 2, GUARD), Some(Err(RETRY)));
        let id = verifier.take_requests()[0].id;
        assert_eq!(verifier.next_timer(Instant::ZERO), Some(Instant::ZERO + TIMEOUT));
        assert_eq!(outcome(verifier.pop_expired(Instant::ZERO + TIMEOUT)), Some(Err(RETRY)));
        assert_eq!(outcome(verifier.complete(id, ErrorCode::NONE, |_, _| ())), None);
    }
}
