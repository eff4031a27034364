//! Reads the metadata topic for the whole node, and publishes the segment indexes to the owners of
//! the replicas (`TopicBasedRemoteLogMetadataManager`).
//!
//! Each partition of the topic has a *feed*. A *load* builds the indexes of all partitions in it
//! from the snapshot and the later records, and renews the snapshot. The feed then keeps those of
//! the node's replicas, whichever shard owns them, and follows the topic. It loads again for the
//! sweeper, and for a new replica whose records it has skipped.

use std::collections::VecDeque;
use std::sync::Arc;

use base::{Duration, Instant, Offset, PartitionIndex, ShardId, SortedMap, SortedSet};
use io_api::{Tunable, Tuning};

use crate::host::{Query, QueryResult, ReaderId, TieringHost};
use crate::mirror::{Subscription, Subscriptions, Update};
use crate::record::{METADATA_TOPIC, metadata_partition};
use crate::replay::{Indexes, Replay};
use crate::segment::{Key, PartitionId};
use crate::snapshot::SnapshotWriter;

/// Failed rounds in a row before a warning. A few are normal while a leader changes.
const FAILURES_BEFORE_WARNING: u64 = 30;
/// The limit on concurrent loads, each of which counts until its snapshot is saved. It bounds
/// memory, because a load also holds the segments of other brokers.
const LOADS_MAX: Tunable = Tunable::new("remote metadata loads", 1, 4);

#[derive(Debug, Default)]
pub(crate) struct Catalog {
    metadata_partitions: i32,
    feeds: SortedMap<PartitionIndex, Feed>,
    /// The feeds that should begin a round.
    due: SortedSet<PartitionIndex>,
    /// The feeds in [`Phase::Queued`], and the number in [`Phase::Loading`].
    queued: VecDeque<PartitionIndex>,
    loads: usize,
    /// The snapshots to write. The first is being encoded or saved.
    snapshots: VecDeque<SnapshotWriter>,
    is_saving: bool,
    scan: Option<Scan>,
    unsent: SortedMap<ShardId, Vec<Update>>,
}

/// The result of [`Catalog::request_scan`].
#[derive(Debug)]
pub(crate) struct Scan {
    pub(crate) partition: PartitionIndex,
    /// `None` if the round has failed.
    pub(crate) indexes: Option<Indexes>,
}

#[derive(Debug, Default)]
struct Feed {
    /// The subscribers. While a partition moves, its old and its new shard can both be among them.
    members: SortedMap<(Key, ShardId), Member>,
    current: Option<Replay>,
    /// The load in progress. `current` serves the members until this replaces it.
    loading: Option<Replay>,
    phase: Phase,
    /// Whether the next round, or the current one, is for the sweeper.
    wants_scan: bool,
    is_scanning: bool,
    /// The next round waits for this image.
    image_offset: Option<Offset>,
    /// The numbers of the last round that began and of the last that succeeded.
    started: u64,
    completed: u64,
    error: Option<Arc<str>>,
    /// When the last round began, and how long the last one that ended took.
    started_at: Instant,
    duration: Duration,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Idle,
    Following,
    /// A load first needs a response from the leader, so that an unresponsive leader delays no
    /// other load.
    Probing,
    Queued,
    Loading,
}

#[derive(Debug)]
struct Member {
    partition: PartitionId,
    /// Its latest ticket, and the round that this waits for.
    ticket: u64,
    round: u64,
    sent: Update,
}

impl Catalog {
    pub(crate) fn new(metadata_partitions: i32) -> Self {
        Self { metadata_partitions, ..Self::default() }
    }

    pub(crate) fn on_subscriptions(&mut self, shard: ShardId, subscriptions: Subscriptions) {
        for change in subscriptions.changes {
            match change {
                Subscription::Sync(partition, ticket) => {
                    let number = self.feed_of(partition.key());
                    let feed = self.feeds.entry(number).or_default();
                    feed.image_offset = feed.image_offset.max(Some(subscriptions.image_offset));
                    if let Some(update) = feed.subscribe(shard, partition, ticket) {
                        self.unsent.entry(shard).or_default().push(update);
                    }
                    self.due.insert(number);
                }
                Subscription::End(key) => {
                    if let Some(feed) = self.feeds.get_mut(&self.feed_of(key)) {
                        feed.members.remove(&(key, shard));
                    }
                }
            }
        }
    }

    /// Asks for all indexes of a partition of the metadata topic, from a round that begins later.
    /// Only one scan runs at a time.
    pub(crate) fn request_scan(&mut self, partition: PartitionIndex) {
        self.feeds.entry(partition).or_default().wants_scan = true;
        self.due.insert(partition);
    }

    pub(crate) fn take_scan(&mut self) -> Option<Scan> {
        self.scan.take()
    }

    pub(crate) fn poll_all(&mut self) {
        self.feeds.retain(|_, feed| feed.is_needed());
        self.due.extend(self.feeds.keys());
    }

    pub(crate) fn has_work(&self) -> bool {
        self.scan.is_some() || (!self.snapshots.is_empty() && !self.is_saving)
    }

    pub(crate) fn advance(&mut self, host: &mut dyn TieringHost, tuning: Tuning) {
        self.begin_rounds(host);
        self.begin_loads(host, tuning);
        if let Some(writer) = self.snapshots.front_mut().filter(|_| !self.is_saving)
            && let Some(content) = writer.advance(tuning)
        {
            host.save_snapshot(writer.partition(), content);
            self.is_saving = true;
        }
        while let Some((shard, updates)) = self.unsent.pop_first() {
            host.publish(shard, updates);
        }
    }

    pub(crate) fn on_snapshot_saved(&mut self) {
        self.snapshots.pop_front();
        self.is_saving = false;
    }

    pub(crate) fn on_result(
        &mut self,
        host: &mut dyn TieringHost,
        reader: ReaderId,
        result: QueryResult,
    ) {
        let feed = self.feeds.get_mut(&reader.partition).expect("a feed outlives its round");
        let result = match (feed.phase, result) {
            (Phase::Probing, QueryResult::Failed(error)) => Some(Err(error)),
            (Phase::Probing, _) => {
                feed.loading.get_or_insert_with(|| Replay::new(reader));
                feed.phase = Phase::Queued;
                self.queued.push_back(reader.partition);
                None
            }
            (_, result) => feed.replay().on_result(host, result),
        };
        if let Some(result) = result {
            self.end_round(host, reader.partition, result);
        }
    }

    /// A feed that is in a round, or lacks its image, stays due.
    fn begin_rounds(&mut self, host: &mut dyn TieringHost) {
        let mut failures = Vec::new();
        self.due.retain(|partition| match self.feeds.get_mut(partition) {
            Some(it) if it.phase == Phase::Idle && it.image_offset <= Some(host.image_offset()) => {
                failures.extend(it.begin_round(host, *partition).err().map(|it| (*partition, it)));
                false
            }
            feed => feed.is_some(),
        });
        for (partition, error) in failures {
            self.end_round(host, partition, Err(error));
        }
    }

    /// A load waits for the snapshot of the previous one, which saves it the download.
    fn begin_loads(&mut self, host: &mut dyn TieringHost, tuning: Tuning) {
        let is_saved = |it: &PartitionIndex| self.snapshots.iter().all(|of| of.partition() != *it);
        while !self.queued.is_empty()
            && self.loads + self.snapshots.len() < LOADS_MAX.count(tuning)
            && let Some(position) = self.queued.iter().position(is_saved)
            && let Some(partition) = self.queued.remove(position)
        {
            let feed = self.feeds.get_mut(&partition).expect("a feed outlives its round");
            feed.phase = Phase::Loading;
            feed.replay().begin_round(host);
            self.loads += 1;
        }
    }

    fn end_round(
        &mut self,
        host: &dyn TieringHost,
        partition: PartitionIndex,
        of: Result<(), String>,
    ) {
        let feed = self.feeds.get_mut(&partition).expect("a feed outlives its round");
        let was_load = std::mem::take(&mut feed.phase) == Phase::Loading;
        self.loads -= usize::from(was_load);
        let loaded = feed.loading.take_if(|_| was_load && of.is_ok());
        if std::mem::take(&mut feed.is_scanning) {
            let indexes = loaded.as_ref().map(|it| it.indexes().clone());
            self.scan = Some(Scan { partition, indexes });
        }
        if let Some(replay) = loaded.as_ref().filter(|it| it.needs_snapshot()) {
            let indexes = replay.indexes().iter();
            let kept = indexes.filter(|it| it.1.segments().len() > 0 || host.has_topic(it.0.0));
            let kept = kept.map(|(_, index)| Arc::clone(index)).collect();
            self.snapshots.push_back(SnapshotWriter::new(replay.position(), kept));
        }
        feed.current = loaded.or(feed.current.take());
        feed.end_round(host, partition, of);
        let Feed { members, current, completed, error, duration, .. } = feed;
        for ((_, shard), member) in members.iter_mut() {
            let round = (*completed, error.as_ref(), *duration);
            if let Some(update) = member.next_update(current.as_mut(), round) {
                self.unsent.entry(*shard).or_default().push(update);
            }
        }
    }

    fn feed_of(&self, (topic, partition): Key) -> PartitionIndex {
        metadata_partition(topic, partition, self.metadata_partitions)
    }
}

impl Feed {
    /// Returns the first update for a new member, if one is available without another round.
    fn subscribe(&mut self, shard: ShardId, partition: PartitionId, ticket: u64) -> Option<Update> {
        let (key, round) = (partition.key(), self.started + 1);
        let new = || Member { partition, ticket, round, sent: Update::unloaded(key) };
        let member = self.members.entry((key, shard)).or_insert_with(new);
        (member.ticket, member.round) = (ticket, round);
        if member.sent.index.is_some() {
            return None;
        }
        let round = (self.completed, self.error.as_ref(), self.duration);
        member.next_update(self.current.as_mut(), round)
    }

    fn is_needed(&self) -> bool {
        self.phase != Phase::Idle
            || self.wants_scan
            || !self.members.is_empty()
            || self.current.as_ref().is_some_and(|it| !it.indexes().is_empty())
    }

    fn replay(&mut self) -> &mut Replay {
        self.loading.as_mut().or(self.current.as_mut()).expect("a round has a replay")
    }

    fn begin_round(
        &mut self,
        host: &mut dyn TieringHost,
        partition: PartitionIndex,
    ) -> Result<(), String> {
        (self.started, self.started_at) = (self.started + 1, host.now().mono);
        self.is_scanning = std::mem::take(&mut self.wants_scan);
        let topic = host.metadata_topic()?;
        self.loading.take_if(|it| it.position().topic != topic);
        let is_complete = self.current.as_ref().is_some_and(|it| {
            it.position().topic == topic && !self.members.keys().any(|(key, _)| it.skips(*key))
        });
        if is_complete && self.loading.is_none() && !self.is_scanning {
            self.phase = Phase::Following;
            self.replay().begin_round(host);
        } else {
            self.phase = Phase::Probing;
            host.read_metadata(ReaderId { topic, partition }, Query::Latest);
        }
        Ok(())
    }

    fn end_round(
        &mut self,
        host: &dyn TieringHost,
        partition: PartitionIndex,
        of: Result<(), String>,
    ) {
        self.duration = host.now().mono.since(self.started_at);
        let describe = |error| format!("cannot read {METADATA_TOPIC}-{partition}: {error}").into();
        self.error = of.err().map(describe);
        match &self.error {
            None => self.completed = self.started,
            Some(error) if self.started - self.completed == FAILURES_BEFORE_WARNING => {
                tracing::warn!(%error, "tiered storage is waiting for its metadata");
            }
            Some(_) => {}
        }
        let is_member = |key: Key| {
            self.members.range((key, ShardId(0))..).next().is_some_and(|(it, _)| it.0 == key)
        };
        if let Some(replay) = &mut self.current {
            replay.retain(|key| is_member(key) || host.has_tiered_replica(key));
        }
    }
}

impl Member {
    /// `completed` is the last round that succeeded. The rest describes the last that ended.
    fn next_update(
        &mut self,
        replay: Option<&mut Replay>,
        (completed, error, duration): (u64, Option<&Arc<str>>, Duration),
    ) -> Option<Update> {
        let update = Update {
            key: self.sent.key,
            index: replay.and_then(|it| it.index(&self.partition)),
            ticket: if completed >= self.round { self.ticket } else { self.sent.ticket },
            error: error.cloned(),
            duration,
        };
        update.differs(&self.sent).then(|| {
            self.sent = update.clone();
            update
        })
    }
}
