//! One producer's transactions, and its requests to their coordinator.
//!
//! A transaction opens with its first record. When it is due, the producer stops taking records
//! from the schedule, sends those that it has, and commits. The records that become due meanwhile
//! keep their times, so a slow commit counts as their latency.

use std::mem;
use std::time::Duration;

use base::{ProducerEpoch, ProducerId, SortedSet};
use bytes::Bytes;
use client::Error;
use protocol::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use protocol::{AddPartitionsToTxnRequest, EndTxnRequest, ErrorCode, InitProducerIdRequest, Str};

use crate::link::{Link, Pending, RETRY_BACKOFF};
use crate::topics::Topics;

/// Kafka's default `transaction.timeout.ms`. The transaction's own length is added.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The last versions for a producer that adds its partitions itself (KIP-890).
const EXPLICIT_PRODUCE_VERSION_MAX: i16 = 11;
const EXPLICIT_END_VERSION_MAX: i16 = 4;
/// Later versions are for brokers.
const ADD_PARTITIONS_VERSION_MAX: i16 = 3;

pub(crate) struct Transactions {
    pub(crate) id: Str,
    length: Duration,
    /// With `transaction.version` 2, Produce adds the partition and a commit bumps the epoch.
    is_implicit: bool,
    producer: (ProducerId, ProducerEpoch),
    stage: Stage,
    added: SortedSet<i32>,
    unadded: SortedSet<i32>,
    /// The partitions of the last AddPartitionsToTxn.
    adding: Vec<i32>,
    retry_at: Duration,
}

#[derive(Clone, Copy, PartialEq)]
enum Stage {
    Initializing,
    Idle,
    Open { until: Duration },
    Flushing,
    Committing { since: Duration },
}

/// The effects of a coordinator's response.
#[derive(Default)]
pub(crate) struct Outcome {
    /// A retriable error.
    pub(crate) error: Option<ErrorCode>,
    /// A new identity, whose sequences start at 0.
    pub(crate) producer: Option<(ProducerId, ProducerEpoch)>,
    /// When the first EndTxn of the commit that has now succeeded was sent.
    pub(crate) committing_since: Option<Duration>,
}

impl Transactions {
    pub(crate) fn new(id: Str, length: Duration, is_implicit: bool) -> Self {
        let (added, unadded, adding, retry_at) = Default::default();
        let (producer, stage) = ((ProducerId(-1), ProducerEpoch(-1)), Stage::Initializing);
        Self { id, length, is_implicit, producer, stage, added, unadded, adding, retry_at }
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.stage == Stage::Idle
    }

    pub(crate) fn is_initialized(&self) -> bool {
        self.stage != Stage::Initializing
    }

    pub(crate) fn accepts_records(&self) -> bool {
        matches!(self.stage, Stage::Idle | Stage::Open { .. })
    }

    pub(crate) fn produce_version_max(&self) -> i16 {
        if self.is_implicit { i16::MAX } else { EXPLICIT_PRODUCE_VERSION_MAX }
    }

    /// Notes a new record.
    pub(crate) fn include(&mut self, now: Duration, partition: i32) {
        if self.is_idle() {
            self.stage = Stage::Open { until: now + self.length };
        }
        if !self.may_send(partition) {
            self.unadded.insert(partition);
        }
    }

    pub(crate) fn may_send(&self, partition: i32) -> bool {
        self.is_implicit || self.added.contains(&partition)
    }

    /// Stops accepting records if the transaction is due, or if no more will come.
    pub(crate) fn close_if_due(&mut self, now: Duration, is_last: bool) {
        if matches!(self.stage, Stage::Open { until } if is_last || now >= until) {
            self.stage = Stage::Flushing;
        }
    }

    pub(crate) fn wakeups(&self) -> impl Iterator<Item = Duration> {
        let until = if let Stage::Open { until } = self.stage { Some(until) } else { None };
        until.into_iter().chain([self.retry_at])
    }

    /// Sends the next request, if one is due. `link` must have none in flight.
    pub(crate) fn send(
        &mut self,
        now: Duration,
        link: &mut Link,
        topics: &Topics,
        is_flushed: bool,
    ) -> Result<(), String> {
        if self.stage == Stage::Flushing && is_flushed {
            self.stage = Stage::Committing { since: now };
        }
        let (transactional_id, (ProducerId(id), ProducerEpoch(epoch))) = (&self.id, self.producer);
        match self.stage {
            _ if now < self.retry_at => Ok(()),
            Stage::Initializing => {
                let request = InitProducerIdRequest {
                    transactional_id: Some(transactional_id.clone()),
                    transaction_timeout_ms: (TIMEOUT + self.length).as_millis() as i32,
                    ..Default::default()
                };
                link.call(now, i16::MAX, &request)
            }
            Stage::Committing { .. } => {
                let request = EndTxnRequest {
                    transactional_id: transactional_id.clone(),
                    producer_id: id,
                    producer_epoch: epoch,
                    committed: true,
                    ..Default::default()
                };
                let version_max =
                    if self.is_implicit { i16::MAX } else { EXPLICIT_END_VERSION_MAX };
                link.call(now, version_max, &request)
            }
            _ if self.unadded.is_empty() => Ok(()),
            _ => {
                self.adding = self.unadded.iter().copied().collect();
                let request = AddPartitionsToTxnRequest {
                    v3_and_below_transactional_id: transactional_id.clone(),
                    v3_and_below_producer_id: id,
                    v3_and_below_producer_epoch: epoch,
                    v3_and_below_topics: topics.nest(
                        self.adding.iter().map(|it| (*it, ())),
                        |index, ()| index,
                        |topic, partitions| AddPartitionsToTxnTopic {
                            name: topic.name.clone(),
                            partitions,
                            ..Default::default()
                        },
                    ),
                    ..Default::default()
                };
                link.call(now, ADD_PARTITIONS_VERSION_MAX, &request)
            }
        }
    }

    /// Fails if the error is not retriable.
    pub(crate) fn receive(
        &mut self,
        now: Duration,
        sent: &Pending,
        frame: Bytes,
    ) -> Result<Outcome, String> {
        let (code, producer) = match self.stage {
            Stage::Initializing => {
                let it = sent.decode::<InitProducerIdRequest>(frame)?;
                (it.error_code, (it.producer_id, it.producer_epoch))
            }
            Stage::Committing { .. } => {
                let it = sent.decode::<EndTxnRequest>(frame)?;
                (it.error_code, (it.producer_id, it.producer_epoch))
            }
            _ => {
                let response = sent.decode::<AddPartitionsToTxnRequest>(frame)?;
                let topics = response.results_by_topic_v3_and_below.iter();
                let codes = topics.flat_map(|it| &it.results_by_partition);
                let mut codes = codes.map(|it| it.partition_error_code);
                let cause =
                    codes.find(|it| it.is_error() && *it != ErrorCode::OPERATION_NOT_ATTEMPTED);
                (cause.unwrap_or(ErrorCode::NONE), (-1, -1))
            }
        };
        if code.is_retriable() {
            self.retry_at = now + RETRY_BACKOFF;
            // The markers of the previous transaction are normally still being written.
            let error = Some(code).filter(|it| *it != ErrorCode::CONCURRENT_TRANSACTIONS);
            return Ok(Outcome { error, ..Outcome::default() });
        } else if code.is_error() {
            let error = Error::kafka(code, None);
            return Err(format!("{} of {:?} failed: {error}", sent.api, &*self.id));
        }
        let producer =
            (producer.0 >= 0).then_some((ProducerId(producer.0), ProducerEpoch(producer.1)));
        self.producer = producer.unwrap_or(self.producer);
        let mut committing_since = None;
        match self.stage {
            Stage::Initializing => self.stage = Stage::Idle,
            Stage::Committing { since } => {
                (self.stage, committing_since) = (Stage::Idle, Some(since));
                self.added.clear();
            }
            _ => {
                for partition in mem::take(&mut self.adding) {
                    self.unadded.remove(&partition);
                    self.added.insert(partition);
                }
            }
        }
        Ok(Outcome { error: None, producer, committing_since })
    }
}
