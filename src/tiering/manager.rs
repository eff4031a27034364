//! Schedules the tiering of one shard's replicas (`RemoteLogManager`).
//!
//! One manager of the node also has the catalog and the sweeper. It reads the metadata topic at
//! every tick and after every task of any shard. A partition is visited at every tick and after
//! every update from the catalog, which queues its next copy and deletion.

use std::collections::VecDeque;
use std::sync::Arc;

use base::{
    Duration, Instant, LogRateLimiter, Map, Offset, Random, Set, ShardId, SortedMap, Token,
    TopicId, Uuid,
};
use io_api::{RemoteOutcome, RemoteResult, Tunable};
use telemetry::{CopyDelay, Latency, RemoteCounters, RemoteSizes, TieringReport};

use crate::budgets::{CopyQuota, TaskBudgets};
use crate::catalog::Catalog;
use crate::host::{QueryResult, ReaderId, Settings, TieringHost};
use crate::index::SegmentIndex;
use crate::mirror::{Entry, Mirror, Subscriptions, Update};
use crate::partition::Partition;
use crate::queue::Queue;
use crate::segment::{Key, PartitionId};
use crate::sweeper::Sweeper;
use crate::tasks::{Origin, Outcome, Tasks};

/// The longest time between two ticks. A shorter task interval replaces it.
const TICK_MAX: Duration = Duration::from_secs(1);
/// The work of each kind in one turn, roughly in microseconds.
const COST_PER_TURN: Tunable = Tunable::new("tiering turn", 1, 256);
/// The cost of visiting a partition or handling a completion, apart from its size.
const COST_MIN: usize = 4;
const SEGMENTS_PER_COST: usize = 64;
const BYTES_PER_COST: usize = 256;
/// How long [`RemoteLogManager::hold`] lasts.
const HOLD_DURATION: Duration = Duration::from_secs(5);

/// The outcome of a request to the [`TieringHost`].
#[derive(Debug)]
pub enum Completion {
    /// The result of [`TieringHost::read_metadata`].
    Queried(ReaderId, QueryResult),
    /// [`TieringHost::write`] has ended, with the error if it failed.
    Written(Token, Option<String>),
    /// The result of [`TieringHost::store`].
    Stored(Token, RemoteResult<RemoteOutcome>),
    /// Whether [`TieringHost::refresh_image`] has succeeded.
    ImageRefreshed(bool),
    /// [`TieringHost::save_snapshot`] has ended. A failure only makes the next replay longer.
    SnapshotSaved,
    /// The manager of this shard has called [`TieringHost::subscribe`].
    Subscribed(ShardId, Subscriptions),
    /// The manager with the catalog has called [`TieringHost::publish`].
    Published(Vec<Update>),
}

/// The tiering state that moves with a partition to another shard.
#[derive(Debug)]
pub struct Handover {
    tiered: Option<Box<(Partition, Entry)>>,
    copies_to_delete: Option<Vec<Uuid>>,
    ended: Option<Set<Uuid>>,
}

/// What the leader knows about a partition's remote log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    /// The sizes of the remote log. The caller adds the copy lag, which only the log knows.
    pub sizes: RemoteSizes,
    /// Why the next closed segment is not being copied, or that earlier copies are missing.
    pub delay: Option<CopyDelay>,
    /// The message of the failure behind `delay`.
    pub error: Option<Arc<str>>,
}

/// Tiered storage on one shard, apart from reads.
#[derive(Debug)]
pub struct RemoteLogManager {
    settings: Settings,
    partitions: SortedMap<Key, Partition>,
    /// The remote copies of the local segments of replicas that are no longer tiered. A sweeper
    /// deletes them, so they do not count if tiering is enabled again.
    copies_to_delete: Map<Key, Vec<Uuid>>,
    mirror: Mirror,
    /// The catalog and the sweeper have work on only one shard of the node.
    catalog: Catalog,
    sweeper: Sweeper,
    tasks: Tasks,
    completions: VecDeque<Completion>,
    visits: Queue,
    copies: Queue,
    deletions: Queue,
    quota: CopyQuota,
    /// Whether the quota was used up at the last tick, while copies waited.
    is_throttled: bool,
    budgets: TaskBudgets,
    tick_at: Instant,
    counters: SortedMap<TopicId, RemoteCounters>,
    throttled: Duration,
    throttle_times: Option<Arc<Latency>>,
    swept_segments: u64,
    warnings: LogRateLimiter<TopicId>,
    random: Random,
}

impl RemoteLogManager {
    /// A manager without partitions.
    pub fn new(settings: Settings, budgets: TaskBudgets, random: Random) -> Self {
        budgets.configure(Instant::ZERO, &settings);
        Self {
            partitions: SortedMap::new(),
            copies_to_delete: Map::default(),
            mirror: Mirror::default(),
            catalog: Catalog::new(settings.metadata_partitions),
            sweeper: Sweeper::new(&settings),
            tasks: Tasks::new(&budgets),
            completions: VecDeque::new(),
            visits: Queue::default(),
            copies: Queue::default(),
            deletions: Queue::default(),
            quota: CopyQuota::new(&budgets.copy_rate),
            is_throttled: false,
            budgets,
            tick_at: Instant::ZERO,
            counters: SortedMap::new(),
            throttled: Duration::ZERO,
            throttle_times: None,
            swept_segments: 0,
            warnings: LogRateLimiter::new(10, Duration::from_secs(60)),
            settings,
            random,
        }
    }

    /// Applies dynamic configs.
    pub fn reconfigure(&mut self, now: Instant, settings: Settings) {
        self.budgets.configure(now, &settings);
        self.settings = settings;
    }

    /// A tiered replica has opened or changed.
    pub fn on_changed(&mut self, now: Instant, partition: PartitionId) {
        let key = partition.key();
        self.partitions.entry(key).or_insert_with(|| {
            self.mirror.add(now, partition, None);
            self.counters.entry(key.0).or_default();
            Partition::new(key, now, self.copies_to_delete.remove(&key).unwrap_or_default())
        });
        self.visits.push(key);
    }

    /// A replica is no longer tiered.
    pub fn on_disabled(&mut self, key: Key, local_start: Offset) {
        if let Some(index) = self.mirror.index(key) {
            let local = index.segments().filter(|it| it.end_offset >= local_start);
            self.copies_to_delete.insert(key, local.map(|it| it.id).collect());
        }
        self.partitions.remove(&key);
        self.mirror.remove(key);
        self.tasks.forget_ended(key, None);
    }

    /// A replica was deleted, or is offline.
    pub fn on_removed(&mut self, key: Key) {
        self.copies_to_delete.remove(&key);
        self.partitions.remove(&key);
        self.mirror.remove(key);
        self.tasks.forget_ended(key, None);
    }

    /// A tiered partition of any broker was deleted, or its tiering was disabled.
    pub fn on_orphaned(&mut self, now: Instant, key: Key, was_leader: bool) {
        self.sweeper.on_orphaned(now, &self.settings, key, was_leader);
    }

    /// Drops the state of a topic that was tiered at any time.
    pub fn on_topic_deleted(&mut self, topic: TopicId) {
        if let Some(counters) = self.counters.remove(&topic) {
            *self.counters.entry(TopicId::ZERO).or_default() += counters;
            self.copies_to_delete.retain(|key, _| key.0 != topic);
        }
    }

    /// Whether the partition has no copy or deletion in progress, so that it can change its shard.
    pub fn is_movable(&self, key: Key) -> bool {
        !self.tasks.has_task(key)
    }

    /// Starts no copy or deletion of the partition for a few seconds, or until it has moved.
    pub fn hold(&mut self, now: Instant, key: Key) {
        if let Some(partition) = self.partitions.get_mut(&key) {
            partition.hold_until(now + HOLD_DURATION);
        }
    }

    /// Releases a partition that [is movable](Self::is_movable). Nothing is deleted.
    pub fn release(&mut self, key: Key) -> Handover {
        Handover {
            tiered: self.partitions.remove(&key).zip(self.mirror.remove(key)).map(Box::new),
            copies_to_delete: self.copies_to_delete.remove(&key),
            ended: self.tasks.take_ended(key),
        }
    }

    /// Continues where [`Self::release`] has stopped. The index is readable at once.
    pub fn adopt(&mut self, now: Instant, key: Key, handover: Handover) {
        let Handover { tiered, copies_to_delete, ended } = handover;
        if tiered.is_some() || copies_to_delete.is_some() {
            self.counters.entry(key.0).or_default();
        }
        self.copies_to_delete.extend(copies_to_delete.map(|it| (key, it)));
        self.tasks.adopt_ended(key, ended);
        if let Some((mut partition, entry)) = tiered.map(|it| *it) {
            partition.hold_until(now);
            self.partitions.insert(key, partition);
            self.mirror.add(now, entry.partition, entry.last.index);
            self.visits.push(key);
        }
    }

    /// Requests a read of the metadata topic, so that [`Self::synced_at`] reaches `now`.
    pub fn sync(&mut self, now: Instant, key: Key) {
        self.mirror.sync(now, key);
    }

    /// Queues an outcome for [`Self::advance`].
    pub fn complete(&mut self, completion: Completion) {
        self.completions.push_back(completion);
    }

    /// A replica's remote segments. `None` until its records have been read.
    pub fn index(&self, key: Key) -> Option<&SegmentIndex> {
        self.mirror.index(key)
    }

    /// [`Self::index`] has every record that was acknowledged before this time.
    pub fn synced_at(&self, key: Key) -> Instant {
        self.mirror.get(key).map_or(Instant::ZERO, |it| it.synced_at)
    }

    /// The tiered replicas.
    pub fn partitions(&self) -> impl Iterator<Item = Key> {
        self.partitions.keys().copied()
    }

    /// The status of a partition that this shard leads. `is_behind` says whether it has a copy lag.
    pub fn status(&self, key: Key, is_behind: bool) -> Option<Status> {
        let partition = self.partitions.get(&key)?;
        let (mut sizes, delay, failure) = partition.status()?;
        let last = &self.mirror.get(key)?.last;
        sizes.computation_ms = last.duration.as_millis() as u64;
        let (delay, error) = match (last.error.as_ref(), failure) {
            (error, _) if error.is_some() || self.index(key).is_none() => {
                (Some(CopyDelay::MetadataUnavailable), error)
            }
            (_, Some(failure)) if is_behind => (Some(failure.cause), Some(&failure.message)),
            _ if partition.gap().is_some() => (Some(CopyDelay::MetadataMissing), partition.gap()),
            _ if !is_behind => (None, None),
            _ if delay.is_some() || !self.copies.is_waiting(key) => (delay, None),
            _ if self.is_throttled || self.quota.retry_at().is_some() => {
                (Some(CopyDelay::Quota), None)
            }
            _ => (Some(CopyDelay::Queued), None),
        };
        Some(Status { sizes, delay, error: error.cloned() })
    }

    /// Adds the counters to a report.
    pub fn report(&self, report: &mut TieringReport) {
        report.topics.extend(self.counters.iter().map(|(topic, counters)| (*topic, *counters)));
        report.copy_throttled = self.throttled;
        report.times.copy_throttle.clone_from(&self.throttle_times);
        report.copies = self.tasks.copies() as u64;
        report.swept_segments = self.swept_segments;
        report.orphaned_bytes = self.sweeper.orphaned_bytes();
    }

    /// When [`Self::advance`] has work.
    pub fn next_timer(&self, now: Instant) -> Instant {
        let has_input = !self.completions.is_empty() || !self.visits.is_empty();
        if has_input || self.mirror.has_unsent() || self.catalog.has_work() {
            return now;
        }
        let Tasks { copy_slots, deletion_slots, .. } = &self.tasks;
        let has_room = !self.tasks.is_full();
        let copy = (has_room && !self.copies.is_empty())
            .then(|| copy_slots.retry_at().or(self.quota.retry_at()).unwrap_or(now));
        let deletion =
            (has_room && self.wants_deletion()).then(|| deletion_slots.retry_at().unwrap_or(now));
        Instant::earliest([copy, deletion]).map_or(self.tick_at, |at| at.min(self.tick_at))
    }

    /// Does one turn's share of the work.
    pub fn advance(&mut self, host: &mut dyn TieringHost) {
        if host.now().mono >= self.tick_at {
            self.tick(host);
        }
        self.repeat(host, Self::take_completion);
        while let Some((key, outcome)) = self.tasks.next_outcome() {
            self.on_outcome(host.now().mono, key, outcome);
        }
        self.repeat(host, Self::visit);
        self.repeat(host, Self::start_copy);
        self.repeat(host, Self::start_deletion);
        self.sweeper.advance(host, &self.settings, &mut self.tasks, &mut self.catalog);
        if self.copies.is_empty() {
            self.tasks.copy_slots.cancel();
            self.quota.cancel();
        }
        if !self.wants_deletion() {
            self.tasks.deletion_slots.cancel();
        }
        if self.mirror.has_unsent() {
            host.subscribe(self.mirror.take_unsent(host.image_offset()));
        }
        self.catalog.advance(host, self.settings.tuning);
    }

    /// `step` returns its cost, or `None` if it had nothing to do.
    fn repeat(
        &mut self,
        host: &mut dyn TieringHost,
        step: fn(&mut Self, &mut dyn TieringHost) -> Option<usize>,
    ) {
        let mut spent = 0;
        while spent < COST_PER_TURN.count(self.settings.tuning)
            && let Some(cost) = step(self, host)
        {
            spent += COST_MIN + cost;
        }
    }

    fn tick_interval(&self) -> Duration {
        self.settings.task_interval.min(TICK_MAX)
    }

    fn tick(&mut self, host: &mut dyn TieringHost) {
        let now = host.now().mono;
        self.tick_at = now + self.tick_interval();
        self.is_throttled = !self.copies.is_empty() && self.quota.is_exceeded(now);
        if self.is_throttled {
            self.throttled += self.tick_interval();
            let times = Arc::make_mut(self.throttle_times.get_or_insert_default());
            times.record(self.quota.throttle_time(now));
        }
        self.partitions.keys().for_each(|key| self.visits.push(*key));
        self.catalog.poll_all();
        self.tasks.retry(host);
        self.sweeper.on_tick(host, &self.settings);
    }

    fn take_completion(&mut self, host: &mut dyn TieringHost) -> Option<usize> {
        let completion = self.completions.pop_front()?;
        let cost = match &completion {
            Completion::Queried(_, QueryResult::Bytes(bytes)) => bytes.len() / BYTES_PER_COST,
            Completion::Subscribed(_, subscriptions) => subscriptions.changes.len(),
            _ => 0,
        };
        match completion {
            Completion::Queried(reader, result) => self.catalog.on_result(host, reader, result),
            Completion::Subscribed(shard, it) => self.catalog.on_subscriptions(shard, it),
            Completion::Published(updates) => {
                for update in updates {
                    self.visits.push(update.key);
                    self.mirror.on_update(update);
                }
            }
            Completion::Written(task, error) => self.tasks.on_written(host, task, error.as_deref()),
            Completion::Stored(task, result) => {
                self.tasks.on_stored(host, &self.settings, task, result)
            }
            Completion::ImageRefreshed(is_fresh) => self.sweeper.on_image_refreshed(is_fresh),
            Completion::SnapshotSaved => self.catalog.on_snapshot_saved(),
        }
        Some(cost)
    }

    fn on_outcome(&mut self, now: Instant, key: Key, outcome: Outcome) {
        let topic = if self.counters.contains_key(&key.0) { key.0 } else { TopicId::ZERO };
        let counters = self.counters.entry(topic).or_default();
        let partition = self.partitions.get_mut(&key);
        if partition.is_none() {
            self.tasks.forget_ended(key, None);
        }
        if !matches!(outcome, Outcome::Deleted { .. } | Outcome::Unconfirmed(_)) {
            counters.copy_requests += 1;
            self.copies.on_ended(key);
        }
        self.mirror.sync(now, key);
        match outcome {
            Outcome::Copied(bytes) => {
                self.budgets.outage.on_copy_ended(false);
                counters.copy_bytes += u64::from(bytes);
                tracing::debug!(topic_id = %key.0, partition = %key.1, bytes, "copied a segment");
                partition.into_iter().for_each(Partition::on_copied);
            }
            Outcome::Unconfirmed(segment) => {
                if let Some(partition) = partition {
                    partition.confirm_later(segment);
                }
            }
            Outcome::CopyFailed(failure) => {
                self.budgets.outage.on_copy_ended(true);
                counters.copy_errors += 1;
                if let Some(partition) = partition {
                    partition.on_copy_failed(
                        now,
                        &self.settings,
                        failure.clone(),
                        &mut self.random,
                    );
                }
                self.warn(now, key, "copy a segment to", &failure.message);
            }
            Outcome::CopyCancelled => {}
            Outcome::Deleted { origin, segments, error } => {
                let cause = error.as_ref().map(|it| it.cause);
                self.budgets.outage.on_deletion_ended(cause == Some(CopyDelay::StoreDenied));
                counters.delete_requests += segments as u64 + u64::from(error.is_some());
                counters.delete_errors += u64::from(error.is_some());
                if origin == Origin::Sweeper {
                    self.swept_segments += segments as u64;
                    self.sweeper.on_deleted(key, error.is_none());
                } else if origin == Origin::Retention {
                    self.deletions.on_ended(key);
                    if let Some(partition) = partition {
                        partition.on_deleted(now, &self.settings, error.is_none());
                    }
                } else if let Some(partition) = partition.filter(|_| error.is_some()) {
                    partition.on_discard_failed(now);
                }
                if let Some(error) = error {
                    self.warn(now, key, "delete a segment from", &error.message);
                }
            }
        }
    }

    fn warn(&mut self, now: Instant, key: Key, action: &str, error: &str) {
        if let Some(suppressed) = self.warnings.allow(now, key.0) {
            let topic = self.mirror.get(key).map(|it| &*it.partition.topic);
            tracing::warn!(
                topic, topic_id = %key.0, partition = %key.1, error, suppressed,
                "cannot {action} remote storage"
            );
        }
    }

    fn visit(&mut self, host: &mut dyn TieringHost) -> Option<usize> {
        let (key, pause) = (self.visits.pop()?, self.tick_interval() / 2);
        let Some((partition, index)) = refresh(&mut self.partitions, &mut self.mirror, host, key)
        else {
            return Some(0);
        };
        if let Some(segment) = partition.take_lost_copy(index) {
            self.tasks.discard(host, segment);
        }
        if partition.wants_copy(host, &self.settings, &self.budgets.outage) {
            self.copies.push(key);
        }
        if !partition.apply_retention(host, (&self.settings, pause), index, &self.tasks) {
            return Some(0);
        }
        self.tasks.forget_ended(key, Some(index));
        self.deletions.push(key);
        Some(index.segments().len() / SEGMENTS_PER_COST)
    }

    /// A shard keeps its slot while it waits for the quota, so that both are granted in order.
    fn start_copy(&mut self, host: &mut dyn TieringHost) -> Option<usize> {
        let now = host.now().mono;
        let may_start =
            !self.copies.is_empty() && self.tasks.reserve_copy(now) && self.quota.reserve(now);
        let key = may_start.then(|| self.copies.pop())??;
        if let Some((partition, index)) = refresh(&mut self.partitions, &mut self.mirror, host, key)
            && partition.wants_copy(host, &self.settings, &self.budgets.outage)
            && let Some(bytes) =
                partition.start_copy(host, index, &mut self.tasks, &mut self.random)
        {
            self.copies.on_started(key);
            self.budgets.outage.on_copy_started(now, self.settings.backoff_max);
            self.quota.charge(now, bytes);
        }
        Some(0)
    }

    fn wants_deletion(&self) -> bool {
        !self.deletions.is_empty() || self.sweeper.wants_slot()
    }

    fn start_deletion(&mut self, host: &mut dyn TieringHost) -> Option<usize> {
        let may_start = !self.deletions.is_empty() && self.tasks.reserve_deletion(host.now().mono);
        let key = may_start.then(|| self.deletions.pop())??;
        let Some((partition, index)) = refresh(&mut self.partitions, &mut self.mirror, host, key)
        else {
            // Another task has ended meanwhile. The visit after its round queues this again.
            self.partitions.get_mut(&key).into_iter().for_each(Partition::repeat_retention);
            return Some(0);
        };
        if partition.start_deletion(host, &self.settings, index, &mut self.tasks) {
            self.deletions.on_started(key);
        }
        Some(index.segments().len() / SEGMENTS_PER_COST)
    }
}

/// Updates a partition. Returns it if its index has all that earlier leaders and tasks recorded.
fn refresh<'a>(
    partitions: &'a mut SortedMap<Key, Partition>,
    mirror: &'a mut Mirror,
    host: &mut dyn TieringHost,
    key: Key,
) -> Option<(&'a mut Partition, &'a SegmentIndex)> {
    let partition = partitions.get_mut(&key)?;
    if partition.update(host, mirror.index(key)) {
        mirror.sync(host.now().mono, key);
    }
    Some((partition, mirror.synced_index(key)?))
}
