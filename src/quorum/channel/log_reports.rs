//! Reports this broker's logs of partitions without a leader in its heartbeats (decision 0082).

use std::collections::VecDeque;
use std::sync::Arc;

use base::{Duration, Instant, LeaderEpoch, NodeId, Offset, ShardId, SortedMap, SortedSet, Token};
use io_api::{Effects, Tunable};
use metadata::Image;
use protocol::replica_logs::{LogReport, PARTITIONS_MAX};
use protocol::{BrokerRegistrationRequest, UnknownTags};
use shard_messages::{LogQuery, LogReports, Message, PartitionKey, Placement, Request};

use crate::params::QuorumParams;

/// The logs in one round of requests to the shards, and in one heartbeat.
const PAGE_LEN: Tunable = Tunable::new("log reports", 1, PARTITIONS_MAX as u32);
/// How soon the shards are asked again about logs that were not open.
const RETRY_BACKOFF: Duration = Duration::from_millis(50);

#[derive(Debug)]
pub(crate) struct LogReporter {
    node: NodeId,
    page_len: usize,
    /// See [`LogQuery::is_clean_restart`].
    is_clean_restart: bool,
    /// The controller's activation offset and this broker's epoch. If either changes, all reports
    /// are due again. `None` while the controller takes none.
    receiver: Option<(Offset, i64)>,
    /// The image whose offline partitions have been queued.
    image: Arc<Image>,
    queue: VecDeque<(PartitionKey, LeaderEpoch)>,
    next_round_at: Instant,
    /// No shard is asked again before it has replied.
    awaited: SortedSet<ShardId>,
    /// The reports that the controller has not acknowledged, and how many of them were sent.
    ready: Vec<LogReport>,
    sent: usize,
}

impl LogReporter {
    pub(crate) fn new(params: &QuorumParams) -> Self {
        Self {
            node: params.config.node_id,
            page_len: PAGE_LEN.count(params.tuning),
            is_clean_restart: false,
            receiver: None,
            image: Arc::default(),
            queue: VecDeque::new(),
            next_round_at: Instant::ZERO,
            awaited: SortedSet::new(),
            ready: Vec::new(),
            sent: 0,
        }
    }

    /// Judges the last shutdown as the controller will (KIP-966). Without the ELR feature, the last
    /// ISR member stays listed after a restart, so only its report shows that it is from a backup.
    pub(super) fn on_registering(&mut self, request: &BrokerRegistrationRequest, image: &Image) {
        let previous = image.broker(self.node);
        // After a lost response, the image can already show this process.
        if previous.is_none_or(|it| it.incarnation != request.incarnation_id) {
            self.is_clean_restart =
                previous.is_some_and(|it| it.epoch == request.previous_broker_epoch);
        }
    }

    /// Whether a heartbeat is due at once. One that has failed is retried after the usual backoff.
    pub(super) fn is_urgent(&self) -> bool {
        self.sent == 0 && !self.ready.is_empty()
    }

    /// Every heartbeat has the field, which shows the controller that it can expect reports.
    pub(super) fn write(&mut self, request: &mut UnknownTags) {
        self.sent = self.ready.len().min(self.page_len);
        LogReport::write(&self.ready[..self.sent], request);
    }

    /// The controller has accepted the last heartbeat.
    pub(super) fn on_response(&mut self, response: &UnknownTags, broker_epoch: Option<i64>) {
        self.ready.drain(..std::mem::take(&mut self.sent));
        let receiver = LogReport::read_activation(response).zip(broker_epoch);
        if std::mem::replace(&mut self.receiver, receiver) != receiver {
            (self.image, self.queue) = Default::default();
        }
    }

    pub(crate) fn on_reply(&mut self, shard: ShardId, reply: LogReports) {
        self.awaited.remove(&shard);
        if !reply.reports.is_empty() {
            self.next_round_at = Instant::ZERO;
        }
        self.ready.extend(reply.reports);
        self.queue.extend(reply.not_ready);
    }

    pub(crate) fn next_timer(&self) -> Option<Instant> {
        let has_work = self.receiver.is_some() && !self.queue.is_empty();
        (has_work && self.ready.len() < self.page_len).then_some(self.next_round_at)
    }

    /// Queues the partitions that have lost their leaders, and asks the owners of the next ones.
    pub(crate) fn poll(
        &mut self,
        now: Instant,
        (image, placement): (Arc<Image>, &Placement),
        effects: &mut Effects<Message>,
    ) {
        if self.receiver.is_some() && !Arc::ptr_eq(&image, &self.image) {
            self.observe(image);
        }
        if self.next_timer().is_none_or(|at| now < at) {
            return;
        }
        self.next_round_at = now + RETRY_BACKOFF;
        let mut by_owner = SortedMap::<ShardId, Vec<_>>::new();
        for _ in 0..self.queue.len().min(self.page_len) {
            let Some(next @ (key, epoch)) = self.queue.pop_front() else { break };
            let state = self.image.partition(key.topic, key.partition);
            match placement.owner(key).filter(|it| !self.awaited.contains(it)) {
                _ if state.is_none_or(|it| it.leader_epoch != epoch) => {}
                Some(owner) => by_owner.entry(owner).or_default().push(next),
                None => self.queue.push_back(next),
            }
        }
        for (owner, wanted) in by_owner {
            self.awaited.insert(owner);
            let query = LogQuery { wanted, is_clean_restart: self.is_clean_restart };
            let body = Request::LogReports(Box::new(query));
            effects.request(owner, Message::Request { id: Token::from_bits(0), body });
        }
    }

    fn observe(&mut self, image: Arc<Image>) {
        let before = std::mem::replace(&mut self.image, image);
        let epoch_to_report = |it: &metadata::Partition| {
            (it.awaits_log_reports() && it.has_replica(self.node)).then_some(it.leader_epoch)
        };
        for (topic, changes) in self.image.partitions_changed_since(&before) {
            for (partition, old, new) in changes {
                if let Some(epoch) = epoch_to_report(new)
                    && old.and_then(epoch_to_report) != Some(epoch)
                {
                    self.queue.push_back((PartitionKey { topic: topic.id, partition }, epoch));
                }
            }
        }
    }
}
