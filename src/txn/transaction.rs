//! What the coordinator keeps per transactional id, and how each transition changes it.

use std::sync::Arc;

use base::{ProducerEpoch, ProducerId, TopicPartition};
use protocol::Str;

use crate::message::{Producer, TransactionVersion};
use crate::state::State;

/// The highest epoch that a client gets. The one above it is reserved for markers, so that a
/// producer can always be fenced.
pub(crate) const CLIENT_EPOCH_MAX: ProducerEpoch = ProducerEpoch(i16::MAX - 1);

/// The timeout that Kafka stores for an externally coordinated transaction (KIP-939).
const NO_TIMEOUT: i32 = i32::MAX;

/// The state of one transactional id. Transitions return a new value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Transaction {
    pub(crate) state: State,
    pub(crate) producer: Producer,
    /// The producer id before the last transition. Identifies a retry across an id change.
    pub(crate) previous_id: ProducerId,
    /// Replaces an exhausted producer id when the prepared transaction completes.
    pub(crate) next_id: ProducerId,
    /// The epoch with which the same producer may still reinitialise (KIP-360). Not stored.
    pub(crate) last_epoch: ProducerEpoch,
    pub(crate) client_version: TransactionVersion,
    pub(crate) timeout_ms: i32,
    /// When the latest transaction began, or -1.
    pub(crate) started_ms: i64,
    pub(crate) updated_ms: i64,
    /// Sorted and distinct.
    pub(crate) partitions: Box<[TopicPartition]>,
}

impl Transaction {
    pub(crate) fn new(id: ProducerId, timeout_ms: i32, now_ms: i64) -> Self {
        Self {
            state: State::Empty,
            producer: Producer::new(id.0, 0),
            previous_id: id,
            next_id: ProducerId::NONE,
            last_epoch: ProducerEpoch::NONE,
            client_version: TransactionVersion::V0,
            timeout_ms,
            started_ms: -1,
            updated_ms: now_ms,
            partitions: Box::default(),
        }
    }

    /// When it began, if it is ongoing or waits for its markers.
    pub(crate) fn unfinished_since_ms(&self) -> Option<i64> {
        let since_ms = if self.started_ms < 0 { self.updated_ms } else { self.started_ms };
        (self.state == State::Ongoing || self.state.is_prepared()).then_some(since_ms)
    }

    /// Starts a producer session.
    pub(crate) fn initialise(
        &self,
        producer: Producer,
        last_epoch: ProducerEpoch,
        timeout_ms: i32,
        now_ms: i64,
    ) -> Self {
        let next = self.enter(State::Empty, now_ms);
        // A retry must leave further retries recognisable.
        let is_retry = producer == self.producer;
        let previous_id = if is_retry { self.previous_id } else { next.previous_id };
        Self { producer, previous_id, last_epoch, timeout_ms, started_ms: -1, ..next }
    }

    /// Opens or extends a transaction.
    pub(crate) fn add(
        &self,
        added: &[TopicPartition],
        client_version: TransactionVersion,
        now_ms: i64,
    ) -> Self {
        let partitions = sorted([&self.partitions, added].concat());
        let started_ms = self.open_since_ms().unwrap_or(now_ms);
        Self { partitions, started_ms, client_version, ..self.enter(State::Ongoing, now_ms) }
    }

    /// Decides the outcome.
    pub(crate) fn prepare(
        &self,
        commit: bool,
        client_version: TransactionVersion,
        now_ms: i64,
    ) -> Self {
        let state = if commit { State::PrepareCommit } else { State::PrepareAbort };
        let next = Self {
            client_version,
            started_ms: self.open_since_ms().unwrap_or(now_ms),
            partitions: self.partitions.clone(),
            ..self.enter(state, now_ms)
        };
        if client_version < TransactionVersion::V2 {
            return next;
        }
        Self { producer: self.bumped(), last_epoch: self.producer.epoch, ..next }
    }

    /// Aborts the open transaction with an epoch that fences its producer.
    pub(crate) fn fence(&self, cluster_version: TransactionVersion, now_ms: i64) -> Self {
        let partitions = self.partitions.clone();
        let fencing = Self { partitions, ..self.enter(State::PrepareEpochFence, now_ms) };
        if cluster_version == TransactionVersion::V2 {
            return fencing.prepare(false, cluster_version, now_ms);
        }
        let aborting = fencing.prepare(false, TransactionVersion::V0, now_ms);
        Self { producer: self.bumped(), last_epoch: ProducerEpoch::NONE, ..aborting }
    }

    /// Ends a prepared transaction whose markers are written.
    pub(crate) fn complete(&self, now_ms: i64) -> Self {
        let commit = self.state == State::PrepareCommit;
        let state = if commit { State::CompleteCommit } else { State::CompleteAbort };
        Self { producer: self.next_producer(), ..self.enter(state, now_ms) }
    }

    /// The identity with which the client starts its next transaction.
    pub(crate) fn next_producer(&self) -> Producer {
        match self.next_id {
            ProducerId::NONE => self.producer,
            id => Producer::new(id.0, 0),
        }
    }

    pub(crate) fn bumped(&self) -> Producer {
        Producer::new(self.producer.id.0, self.producer.epoch.0.saturating_add(1))
    }

    pub(crate) fn contains(&self, partition: &TopicPartition) -> bool {
        self.partitions.binary_search(partition).is_ok()
    }

    /// The partition indexes, grouped by topic.
    pub(crate) fn topics(&self) -> impl Iterator<Item = (Str, Vec<i32>)> {
        self.partitions.chunk_by(|left, right| left.topic == right.topic).map(|chunk| {
            (Str::from(&*chunk[0].topic), chunk.iter().map(|entry| entry.partition.0).collect())
        })
    }

    pub(crate) fn is_timed_out(&self, now_ms: i64) -> bool {
        self.state == State::Ongoing && self.exceeds_timeout(now_ms)
    }

    /// For a completed transaction. It uses only stored fields, so it survives a failover.
    pub(crate) fn ended_after_timeout(&self) -> bool {
        self.exceeds_timeout(self.updated_ms)
    }

    pub(crate) fn is_expired(&self, expiration_ms: i32, now_ms: i64) -> bool {
        self.state.can_become(State::Dead)
            && now_ms.saturating_sub(self.updated_ms) >= i64::from(expiration_ms)
    }

    /// Checks the state that is written after this one. `None` is a tombstone.
    pub(crate) fn assert_successor(&self, next: Option<&Self>) {
        let Some(next) = next else {
            assert!(
                self.unfinished_since_ms().is_none(),
                "an unfinished transaction never expires"
            );
            return;
        };
        debug_assert!(
            next.producer.id != self.producer.id
                || next.producer.epoch >= self.producer.epoch
                || self.producer.epoch >= CLIENT_EPOCH_MAX,
            "a producer epoch does not decrease before it is exhausted"
        );
        debug_assert!(
            next.state != State::Ongoing || next.producer.epoch <= CLIENT_EPOCH_MAX,
            "an open transaction leaves an epoch with which to fence its producer"
        );
        debug_assert!(
            self.state != State::Ongoing || self.partitions.iter().all(|it| next.contains(it)),
            "a transaction keeps its partitions until their markers are written"
        );
    }

    fn exceeds_timeout(&self, at_ms: i64) -> bool {
        self.timeout_ms != NO_TIMEOUT
            && at_ms.saturating_sub(self.started_ms) > i64::from(self.timeout_ms)
    }

    fn open_since_ms(&self) -> Option<i64> {
        matches!(self.state, State::Ongoing | State::PrepareEpochFence).then_some(self.started_ms)
    }

    /// What all transitions share. The result has no partitions.
    fn enter(&self, state: State, now_ms: i64) -> Self {
        assert!(self.state.can_become(state), "invalid transition {:?} -> {state:?}", self.state);
        Self {
            state,
            previous_id: self.producer.id,
            next_id: ProducerId::NONE,
            updated_ms: now_ms,
            partitions: Box::default(),
            ..*self
        }
    }
}

/// Sorts partitions and removes duplicates.
pub fn sorted(mut partitions: Vec<TopicPartition>) -> Box<[TopicPartition]> {
    // The partitions of one request share their topic's name, and may repeat many times.
    partitions.sort_unstable_by(|left, right| match Arc::ptr_eq(&left.topic, &right.topic) {
        true => left.partition.cmp(&right.partition),
        false => left.cmp(right),
    });
    partitions.dedup();
    partitions.into()
}
