//! Deletes the segments of topics that were deleted or are no longer tiered.
//!
//! That needs every segment in a partition of the metadata topic. A *pass* has the catalog load one
//! partition, which also renews its snapshot, and keeps only the orphans. One pass reads at a time,
//! while others delete.
//!
//! A topic can be missing from the image although it was never deleted, if the metadata was
//! restored from an earlier copy. Its segments are therefore only reported, unless this broker has
//! replayed the deletion or the metadata topic has a *deletion mark*. Any broker that has replayed
//! the deletion writes that mark, so that the evidence outlasts restarts.
//!
//! The image may also be older than the segments. A pass therefore reads the segments first, then
//! refreshes the image, and only then decides which are orphans.

use std::collections::VecDeque;
use std::sync::Arc;

use base::{Duration, Instant, PartitionIndex, SortedMap, SortedSet};

use crate::catalog::{Catalog, Scan};
use crate::host::{Settings, TieringHost};
use crate::index::SegmentIndex;
use crate::record::metadata_partition;
use crate::replay::Indexes;
use crate::segment::{Key, Segment, SegmentState};
use crate::tasks::{Origin, Tasks, next_deletion};

/// The task intervals between two passes over a partition, unless something asks for one.
const INTERVALS_PER_PASS: u32 = 20;
/// How long a refreshed image is trusted to show that tiering is still disabled.
const IMAGE_AGE_MAX: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub(crate) struct Sweeper {
    /// This map is empty on the shards without the catalog.
    schedules: SortedMap<PartitionIndex, Schedule>,
    passes: SortedMap<PartitionIndex, Pass>,
}

/// The sweeper's schedule for one partition of the metadata topic.
#[derive(Debug, Default)]
struct Schedule {
    due_at: Option<Instant>,
    /// Whether this broker leads the partition, and so sweeps all orphans in it.
    is_leader: bool,
    /// The orphans that this broker led. It sweeps them in any case, as a Kafka broker would.
    own_orphans: SortedSet<Key>,
    /// The size of the segments that its leader kept in the last pass, for lack of evidence.
    kept_bytes: u64,
}

#[derive(Debug, Default)]
struct Pass {
    stage: Stage,
    own_orphans: SortedSet<Key>,
    /// The orphans without a deletion in progress, each with the number of its deleted segments.
    waiting: VecDeque<(Arc<SegmentIndex>, usize)>,
    running: SortedMap<Key, (Arc<SegmentIndex>, usize)>,
    has_failed: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Stage {
    #[default]
    Reading,
    /// It needs a refresh of the image that begins from now on.
    Stale,
    Refreshing {
        since: Instant,
    },
    Deleting {
        until: Instant,
    },
}

impl Sweeper {
    pub(crate) fn new(settings: &Settings) -> Self {
        let all = (0..settings.metadata_partitions).filter(|_| settings.has_catalog);
        let schedules = all.map(|it| (PartitionIndex(it), Schedule::default())).collect();
        Self { schedules, passes: SortedMap::new() }
    }

    /// The other brokers leave the former leader one interval to do the work.
    pub(crate) fn on_orphaned(
        &mut self,
        now: Instant,
        settings: &Settings,
        key: Key,
        was_leader: bool,
    ) {
        let partition = metadata_partition(key.0, key.1, settings.metadata_partitions);
        let Some(schedule) = self.schedules.get_mut(&partition) else { return };
        if was_leader {
            schedule.own_orphans.insert(key);
            schedule.run_by(now);
        } else if schedule.is_leader {
            schedule.run_by(now + settings.task_interval);
        }
    }

    pub(crate) fn on_tick(&mut self, host: &dyn TieringHost, settings: &Settings) {
        for (partition, schedule) in &mut self.schedules {
            let was_leader =
                std::mem::replace(&mut schedule.is_leader, host.leads_metadata(*partition));
            if schedule.due_at.is_none() || (schedule.is_leader && !was_leader) {
                schedule.run_by(host.now().mono + settings.task_interval);
            }
        }
    }

    /// The size of the segments of unknown topics, in the partitions that this broker leads.
    pub(crate) fn orphaned_bytes(&self) -> u64 {
        self.schedules.values().filter(|it| it.is_leader).map(|it| it.kept_bytes).sum()
    }

    /// Whether a deletion waits for a slot.
    pub(crate) fn wants_slot(&self) -> bool {
        let is_deleting = |pass: &&Pass| matches!(pass.stage, Stage::Deleting { .. });
        self.passes.values().filter(is_deleting).any(|pass| !pass.waiting.is_empty())
    }

    pub(crate) fn advance(
        &mut self,
        host: &mut dyn TieringHost,
        settings: &Settings,
        tasks: &mut Tasks,
        catalog: &mut Catalog,
    ) {
        if let Some(scan) = catalog.take_scan() {
            self.on_scan(host, settings, tasks, scan);
        }
        self.passes.retain(|partition, pass| {
            let has_ended = pass.advance(host, settings, tasks);
            if has_ended
                && pass.has_failed
                && let Some(schedule) = self.schedules.get_mut(partition)
            {
                schedule.own_orphans.extend(std::mem::take(&mut pass.own_orphans));
                schedule.run_by(host.now().mono + settings.task_interval);
            }
            !has_ended
        });
        self.refresh_image(host);
        self.begin_pass(host, settings, catalog);
    }

    pub(crate) fn on_image_refreshed(&mut self, is_fresh: bool) {
        for pass in self.passes.values_mut() {
            match pass.stage {
                Stage::Refreshing { since } if is_fresh => {
                    pass.stage = Stage::Deleting { until: since + IMAGE_AGE_MAX };
                }
                Stage::Refreshing { .. } => pass.fail(),
                _ => {}
            }
        }
    }

    pub(crate) fn on_deleted(&mut self, key: Key, is_complete: bool) {
        let pass = self.passes.values_mut().find(|it| it.running.contains_key(&key));
        let pass = pass.expect("a pass outlives its deletions");
        pass.waiting.extend(pass.running.remove(&key).filter(|_| is_complete));
        pass.has_failed |= !is_complete;
    }

    fn begin_pass(&mut self, host: &dyn TieringHost, settings: &Settings, catalog: &mut Catalog) {
        if self.passes.len() >= settings.deletions_max.max(1)
            || self.passes.values().any(|it| it.stage == Stage::Reading)
        {
            return;
        }
        let now = host.now().mono;
        let due = self.schedules.iter_mut().filter(|(partition, schedule)| {
            schedule.due_at.is_some_and(|at| at <= now) && !self.passes.contains_key(*partition)
        });
        let Some((&partition, schedule)) = due.min_by_key(|it| it.1.due_at) else { return };
        if host.metadata_topic().is_ok() {
            schedule.due_at = Some(now + settings.task_interval.saturating_mul(INTERVALS_PER_PASS));
            let own_orphans = std::mem::take(&mut schedule.own_orphans);
            self.passes.insert(partition, Pass { own_orphans, ..Pass::default() });
            catalog.request_scan(partition);
        }
    }

    fn on_scan(
        &mut self,
        host: &mut dyn TieringHost,
        settings: &Settings,
        tasks: &mut Tasks,
        of: Scan,
    ) {
        let pass = self.passes.get_mut(&of.partition).expect("a pass outlives its scan");
        let Some(indexes) = &of.indexes else { return pass.fail() };
        let is_leader = host.leads_metadata(of.partition);
        let kept_bytes = pass.find_orphans(host, settings, tasks, (indexes, is_leader));
        let schedule = self.schedules.get_mut(&of.partition).expect("a pass has a schedule");
        if std::mem::replace(&mut schedule.kept_bytes, kept_bytes) < kept_bytes {
            tracing::warn!(
                bytes = kept_bytes,
                "keeping the remote segments of unknown topics; see `corelane topic orphans`"
            );
        }
    }

    /// One refresh runs at a time, for all passes that needed it when it began.
    fn refresh_image(&mut self, host: &mut dyn TieringHost) {
        let stages = || self.passes.values().map(|it| it.stage);
        if stages().any(|it| it == Stage::Stale)
            && !stages().any(|it| matches!(it, Stage::Refreshing { .. }))
        {
            host.refresh_image();
            for pass in self.passes.values_mut().filter(|it| it.stage == Stage::Stale) {
                pass.stage = Stage::Refreshing { since: host.now().mono };
            }
        }
    }
}

impl Schedule {
    fn run_by(&mut self, at: Instant) {
        self.due_at = Some(self.due_at.map_or(at, |due_at| due_at.min(at)));
    }
}

impl Pass {
    /// Returns whether the pass has ended.
    fn advance(
        &mut self,
        host: &mut dyn TieringHost,
        settings: &Settings,
        tasks: &mut Tasks,
    ) -> bool {
        let Stage::Deleting { until } = self.stage else { return false };
        if host.now().mono >= until && !self.waiting.is_empty() {
            self.stage = Stage::Stale;
            return false;
        }
        self.start_deletions(host, settings, tasks);
        self.waiting.is_empty() && self.running.is_empty()
    }

    /// Returns the size of the segments that the leader keeps.
    fn find_orphans(
        &mut self,
        host: &mut dyn TieringHost,
        settings: &Settings,
        tasks: &mut Tasks,
        (indexes, is_leader): (&Indexes, bool),
    ) -> u64 {
        let (mut unmarked, mut kept_bytes) = (Vec::new(), 0);
        for (key, index) in indexes {
            if index.segments().len() == 0 || !host.is_orphaned(index.partition()) {
                continue;
            }
            if host.was_deleted(key.0) && !index.is_marked_deleted() {
                unmarked.push(index.partition().clone());
            }
            let kept = index.segments().filter(|it| !is_unwanted(host, index, it));
            let kept = Vec::from_iter(kept.map(|it| u64::from(it.size_bytes)));
            kept_bytes += kept.iter().sum::<u64>();
            if kept.len() < index.segments().len() && (is_leader || self.own_orphans.contains(key))
            {
                self.waiting.push_back((Arc::clone(index), 0));
            }
        }
        tasks.mark_deleted(host, settings, &unmarked);
        self.stage = Stage::Deleting { until: Instant::ZERO };
        if is_leader { kept_bytes } else { 0 }
    }

    fn start_deletions(
        &mut self,
        host: &mut dyn TieringHost,
        settings: &Settings,
        tasks: &mut Tasks,
    ) {
        while !self.waiting.is_empty()
            && tasks.reserve_deletion(host.now().mono)
            && let Some((index, deleted)) = self.waiting.pop_front()
        {
            let key = index.partition().key();
            let unwanted = index.segments().filter(|it| is_unwanted(host, &index, it));
            let segments = next_deletion(settings, &index, unwanted.skip(deleted));
            if segments.is_empty() {
                let (partition, now_ms) = (index.partition(), host.now().wall_ms);
                if deleted == index.segments().len()
                    && !index.segments().all(|it| tasks.is_lingering(key, it, now_ms))
                {
                    tracing::info!(%partition, segments = deleted, "deleted the remote log");
                }
            } else {
                self.running.insert(key, (Arc::clone(&index), deleted + segments.len()));
                tasks.delete(host, Origin::Sweeper, &index, &segments);
            }
        }
    }

    fn fail(&mut self) {
        self.waiting.clear();
        self.has_failed = true;
        self.stage = Stage::Deleting { until: Instant::ZERO };
    }
}

/// Whether a user has deleted the topic, or has asked for the deletion of its remote data or of
/// this segment.
fn is_unwanted(host: &dyn TieringHost, index: &SegmentIndex, segment: &Segment) -> bool {
    let topic = index.partition().topic_id;
    let is_begun = segment.state == SegmentState::DeleteStarted;
    host.is_orphaned(index.partition())
        && (is_begun
            || host.has_topic(topic)
            || host.was_deleted(topic)
            || index.is_marked_deleted())
}
