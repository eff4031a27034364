//! Runs copies and deletions. Each records its start, works on the store, and records its end.
//!
//! A write that fails may still reach the log. So the start of a copy is never retried under the
//! same id, and once its end was sent, its objects are left to the rules in `retention`.
//!
//! Another broker's upload can end after its deletion, and that broker can crash before it notices.
//! Such a copy *lingers*: its deletion is repeated, and ends only when no upload can be running.

use std::collections::VecDeque;
use std::sync::Arc;

use base::{Duration, Instant, LeaderEpoch, Loan, Map, Set, Slab, Token, Uuid};
use io_api::{
    RemoteError, RemoteErrorKind, RemoteOperation, RemoteOutcome, RemoteResult, RemoteSegment,
    SegmentUpload, Tunable, UPLOAD_DURATION_MAX,
};
use records::HEADER_BYTES;
use telemetry::CopyDelay;

use crate::budgets::{Slots, TaskBudgets};
use crate::host::{Settings, TieringHost};
use crate::index::SegmentIndex;
use crate::record::{Change, METADATA_TOPIC, Record};
use crate::segment::{Key, PartitionId, Segment, SegmentState};

/// The segments of one deletion. Their starts are one batch, so a failure leaves no gap in a log.
const SEGMENTS_PER_DELETION: Tunable = Tunable::new("remote deletion", 1, 64);
const MARKS_PER_WRITE: Tunable = Tunable::new("remote deletion marks", 1, 512);
/// An upper bound of an update or a mark in a batch, without the topic and the custom metadata.
const RECORD_BYTES: usize = 80;
const TASKS_MAX: usize = 4096;
const LEFTOVERS_MAX: usize = 256;
/// How long the end of a copy is retried before the segment is copied again.
const RECORDING_TIMEOUT: Duration = Duration::from_secs(120);

/// The age at which every upload has ended, even by a clock that is hours off.
const LINGER_MS: i64 = 2 * UPLOAD_DURATION_MAX.as_millis() as i64;

/// Why a copy or a deletion failed.
#[derive(Clone, Debug)]
pub(crate) struct Failure {
    pub(crate) cause: CopyDelay,
    pub(crate) message: Arc<str>,
    /// Another attempt would upload the segment only to fail in the same way.
    pub(crate) is_permanent: bool,
}

impl Failure {
    pub(crate) fn new(cause: CopyDelay, message: &str) -> Self {
        Self { cause, message: message.into(), is_permanent: false }
    }

    fn of_store(error: &RemoteError) -> Self {
        let cause = match error.kind {
            RemoteErrorKind::Denied => CopyDelay::StoreDenied,
            RemoteErrorKind::Unavailable | RemoteErrorKind::Busy => CopyDelay::StoreUnavailable,
            RemoteErrorKind::NotFound | RemoteErrorKind::Corrupt => CopyDelay::CopyFailed,
        };
        Self::new(cause, &error.message)
    }
}

/// The reason for a deletion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    Retention,
    Sweeper,
    FailedCopy,
    /// A further attempt for a failed copy, which writes no records.
    Leftover,
}

/// How a task ended.
#[derive(Debug)]
pub(crate) enum Outcome {
    /// A segment of this size was copied.
    Copied(u32),
    /// Follows the outcome of a copy whose end was sent. Only the index shows whether it counts.
    Unconfirmed(RemoteSegment),
    CopyFailed(Failure),
    /// The leader epoch or the configuration changed during the copy.
    CopyCancelled,
    Deleted {
        origin: Origin,
        segments: usize,
        error: Option<Failure>,
    },
}

#[derive(Debug)]
pub(crate) struct Tasks {
    /// The running tasks. Each holds one of the node's slots.
    tasks: Slab<(Key, Task, Loan)>,
    copies: usize,
    pub(crate) copy_slots: Slots,
    pub(crate) deletion_slots: Slots,
    /// Failed copies that could not be deleted. Retention misses one if it was swept while it ran.
    leftovers: VecDeque<RemoteSegment>,
    /// This shard's copies that have ended, while their replica's index has them as unfinished.
    ended: Map<Key, Set<Uuid>>,
    outcomes: VecDeque<(Key, Outcome)>,
}

#[derive(Debug)]
enum Task {
    Copy(CopyTask),
    Deletion(Deletion),
    /// A write of deletion marks. The next pass repeats one that fails.
    Marking,
}

#[derive(Debug)]
struct CopyTask {
    leader_epoch: LeaderEpoch,
    segment: RemoteSegment,
    bytes: u32,
    stage: CopyStage,
}

#[derive(Debug)]
enum CopyStage {
    Announcing(Box<SegmentUpload>),
    Uploading,
    Recording { deadline: Instant },
    AwaitingRetry { deadline: Instant },
}

#[derive(Debug)]
struct Deletion {
    origin: Origin,
    segments: Vec<RemoteSegment>,
    /// How many of them are gone from the store.
    removed: usize,
    /// The segments whose deletion is not recorded as finished, because an upload may still run.
    lingering: Vec<Uuid>,
    error: Option<Failure>,
}

impl Tasks {
    pub(crate) fn new(budgets: &TaskBudgets) -> Self {
        Self {
            tasks: Slab::new(TASKS_MAX),
            copies: 0,
            copy_slots: Slots::new(&budgets.copies),
            deletion_slots: Slots::new(&budgets.deletions),
            leftovers: VecDeque::new(),
            ended: Map::default(),
            outcomes: VecDeque::new(),
        }
    }

    pub(crate) fn is_full(&self) -> bool {
        self.tasks.is_full()
    }

    pub(crate) fn reserve_copy(&mut self, now: Instant) -> bool {
        !self.is_full() && self.copy_slots.reserve(now)
    }

    pub(crate) fn reserve_deletion(&mut self, now: Instant) -> bool {
        !self.is_full() && self.deletion_slots.reserve(now)
    }

    pub(crate) fn has_task(&self, key: Key) -> bool {
        self.tasks.iter().any(|(_, task)| task.0 == key)
    }

    /// What the next owner of a partition needs to know about its ended copies.
    pub(crate) fn take_ended(&mut self, key: Key) -> Option<Set<Uuid>> {
        self.ended.remove(&key)
    }

    pub(crate) fn adopt_ended(&mut self, key: Key, ended: Option<Set<Uuid>>) {
        self.ended.extend(ended.map(|it| (key, it)));
    }

    pub(crate) fn copies(&self) -> usize {
        self.copies
    }

    /// Whether the segment's deletion has begun, and has to be repeated later.
    pub(crate) fn is_lingering(&self, key: Key, segment: &Segment, now_ms: i64) -> bool {
        segment.state == SegmentState::DeleteStarted && self.may_be_uploading(key, segment, now_ms)
    }

    fn may_be_uploading(&self, key: Key, segment: &Segment, now_ms: i64) -> bool {
        !segment.has_ever_finished()
            && now_ms.saturating_sub(segment.started_ms) < LINGER_MS
            && !self.ended.get(&key).is_some_and(|ended| ended.contains(&segment.id))
    }

    /// Forgets the ended copies that cannot linger. `index` has the records of all ended tasks, and
    /// is `None` if the shard no longer has the replica.
    pub(crate) fn forget_ended(&mut self, key: Key, index: Option<&SegmentIndex>) {
        let Some(ended) = self.ended.get_mut(&key) else { return };
        ended.retain(|id| {
            index.and_then(|it| it.get(*id)).is_some_and(|it| !it.has_ever_finished())
        });
        if ended.is_empty() {
            self.ended.remove(&key);
        }
    }

    pub(crate) fn next_outcome(&mut self) -> Option<(Key, Outcome)> {
        self.outcomes.pop_front()
    }

    /// Requires [`Self::reserve_copy`].
    pub(crate) fn copy(
        &mut self,
        host: &mut dyn TieringHost,
        (index, leader_epoch): (&SegmentIndex, LeaderEpoch),
        segment: Segment,
        upload: Box<SegmentUpload>,
    ) {
        let (partition, stage) = (index.partition().clone(), CopyStage::Announcing(upload));
        let bytes = segment.size_bytes;
        let task = CopyTask { leader_epoch, segment: index.address(&segment), bytes, stage };
        let task = (partition.key(), Task::Copy(task), self.copy_slots.take());
        let token = self.tasks.must_insert(task, "there is room");
        self.copies += 1;
        host.write(token, &[Record { partition, change: Change::Add(segment) }]);
    }

    /// Deletes at least one segment. Requires [`Self::reserve_deletion`].
    pub(crate) fn delete(
        &mut self,
        host: &mut dyn TieringHost,
        origin: Origin,
        index: &SegmentIndex,
        segments: &[&Segment],
    ) {
        // Retries during an outage of the store must not grow the metadata topic.
        let is_announced = segments.iter().all(|it| it.state == SegmentState::DeleteStarted);
        let (key, now_ms) = (index.partition().key(), host.now().wall_ms);
        let lingering = segments.iter().filter(|it| self.may_be_uploading(key, it, now_ms));
        let lingering = lingering.map(|it| it.id).collect();
        let segments = segments.iter().map(|it| index.address(it)).collect();
        let deletion = Deletion { lingering, ..Deletion::new(origin, segments) };
        self.start_deletion(host, deletion, is_announced);
    }

    /// Records that the topics of these partitions were deleted, as far as there is room. They
    /// share a partition of the metadata topic.
    pub(crate) fn mark_deleted(
        &mut self,
        host: &mut dyn TieringHost,
        settings: &Settings,
        partitions: &[PartitionId],
    ) {
        let name_bytes = partitions.iter().map(|it| it.topic.len()).max().unwrap_or(0);
        let count =
            records_per_batch(settings, name_bytes).min(MARKS_PER_WRITE.count(settings.tuning));
        for chunk in partitions.chunks(count) {
            if self.tasks.is_full() {
                return;
            }
            let mark =
                |it: &PartitionId| Record { partition: it.clone(), change: Change::MarkDeleted };
            let task = (chunk[0].key(), Task::Marking, self.deletion_slots.take());
            let token = self.tasks.must_insert(task, "there is room");
            host.write(token, &Vec::from_iter(chunk.iter().map(mark)));
        }
    }

    /// Deletes a copy that can never be finished. Without room, retention does that later.
    pub(crate) fn discard(&mut self, host: &mut dyn TieringHost, segment: RemoteSegment) {
        if !self.tasks.is_full() {
            self.start_deletion(host, Deletion::new(Origin::FailedCopy, vec![segment]), false);
        }
    }

    pub(crate) fn on_written(
        &mut self,
        host: &mut dyn TieringHost,
        token: Token,
        error: Option<&str>,
    ) {
        let error = error.map(|error| format!("cannot write to {METADATA_TOPIC}: {error}"));
        let outcome = match &mut self.tasks.get_mut(token).expect("a task outlives its write").1 {
            Task::Copy(copy) => copy.on_written(host, token, error),
            Task::Deletion(deletion) => deletion.on_written(host, token, error),
            Task::Marking => return drop(self.tasks.remove(token)),
        };
        self.finish(host, token, outcome);
    }

    pub(crate) fn on_stored(
        &mut self,
        host: &mut dyn TieringHost,
        settings: &Settings,
        token: Token,
        result: RemoteResult<RemoteOutcome>,
    ) {
        let outcome = match &mut self.tasks.get_mut(token).expect("a task outlives its effect").1 {
            Task::Copy(copy) => copy.on_uploaded(host, settings, token, result),
            Task::Deletion(deletion) => deletion.on_removed(host, token, result.err()),
            Task::Marking => unreachable!("a mark does not involve the store"),
        };
        self.finish(host, token, outcome);
    }

    /// Repeats the failed writes that end copies, and the deletion of one leftover.
    pub(crate) fn retry(&mut self, host: &mut dyn TieringHost) {
        if !self.leftovers.is_empty()
            && self.reserve_deletion(host.now().mono)
            && let Some(segment) = self.leftovers.pop_front()
        {
            self.start_deletion(host, Deletion::new(Origin::Leftover, vec![segment]), true);
        }
        let mut ended = Vec::new();
        for (token, (_, task, _)) in self.tasks.iter_mut() {
            if let Task::Copy(copy) = task
                && let CopyStage::AwaitingRetry { deadline } = copy.stage
            {
                ended.push((token, copy.record_end(host, token, deadline)));
            }
        }
        ended.into_iter().for_each(|(token, outcome)| self.finish(host, token, outcome));
    }

    fn start_deletion(
        &mut self,
        host: &mut dyn TieringHost,
        deletion: Deletion,
        is_announced: bool,
    ) {
        let segments = &deletion.segments;
        let (first, records) =
            (segments[0].clone(), updates(segments, SegmentState::DeleteStarted));
        let (key, slot) = ((first.topic_id, first.partition), self.deletion_slots.take());
        let token = self.tasks.must_insert((key, Task::Deletion(deletion), slot), "there is room");
        match is_announced {
            true => host.store(token, first, RemoteOperation::Delete),
            false => host.write(token, &records),
        }
    }

    fn finish(&mut self, host: &mut dyn TieringHost, token: Token, outcome: Option<Outcome>) {
        let Some(outcome) = outcome else { return };
        let (key, task, _) = self.tasks.remove(token).expect("a task finishes once");
        self.outcomes.push_back((key, outcome));
        match task {
            Task::Copy(CopyTask { segment, stage, .. }) => {
                self.copies -= 1;
                self.ended.entry(key).or_default().insert(segment.id);
                match stage {
                    CopyStage::Announcing(_) => {}
                    CopyStage::Uploading => self.discard(host, segment),
                    _ => self.outcomes.push_back((key, Outcome::Unconfirmed(segment))),
                }
            }
            Task::Deletion(Deletion { origin, segments, removed, .. }) => {
                if removed == 0 && matches!(origin, Origin::FailedCopy | Origin::Leftover) {
                    self.leftovers.extend(segments);
                    self.leftovers.truncate(LEFTOVERS_MAX);
                }
            }
            Task::Marking => unreachable!("a mark has no outcome"),
        }
    }
}

impl CopyTask {
    fn on_written(
        &mut self,
        host: &mut dyn TieringHost,
        token: Token,
        error: Option<String>,
    ) -> Option<Outcome> {
        match (&self.stage, error) {
            (&CopyStage::Recording { deadline }, Some(_)) if host.now().mono < deadline => {
                self.stage = CopyStage::AwaitingRetry { deadline };
                None
            }
            (_, Some(error)) => {
                Some(Outcome::CopyFailed(Failure::new(CopyDelay::MetadataUnavailable, &error)))
            }
            (CopyStage::Recording { .. }, None) => Some(Outcome::Copied(self.bytes)),
            (_, None) => match std::mem::replace(&mut self.stage, CopyStage::Uploading) {
                CopyStage::Announcing(_) if !self.is_wanted(host) => Some(Outcome::CopyCancelled),
                CopyStage::Announcing(upload) => {
                    host.store(token, self.segment.clone(), RemoteOperation::Copy(upload));
                    None
                }
                other => base::unexpected(&other),
            },
        }
    }

    fn on_uploaded(
        &mut self,
        host: &mut dyn TieringHost,
        settings: &Settings,
        token: Token,
        result: RemoteResult<RemoteOutcome>,
    ) -> Option<Outcome> {
        let kind = result.as_ref().err().map(|it| it.kind);
        if matches!(kind, Some(RemoteErrorKind::Corrupt | RemoteErrorKind::NotFound)) {
            host.suspect(
                (self.segment.topic_id, self.segment.partition),
                self.segment.start_offset,
            );
        }
        let custom_metadata = match result {
            Ok(RemoteOutcome::Copied { custom_metadata }) => custom_metadata,
            Ok(other) => base::unexpected(&other),
            Err(_) if !self.is_wanted(host) => return Some(Outcome::CopyCancelled),
            Err(error) => return Some(Outcome::CopyFailed(Failure::of_store(&error))),
        };
        if custom_metadata.as_ref().is_some_and(|it| it.len() > settings.custom_metadata_bytes_max)
        {
            let message =
                "the custom metadata exceeds remote.log.metadata.custom.metadata.max.bytes";
            let failure = Failure::new(CopyDelay::CopyFailed, message);
            return Some(Outcome::CopyFailed(Failure { is_permanent: true, ..failure }));
        }
        self.segment.custom_metadata = custom_metadata;
        let deadline = host.now().mono + RECORDING_TIMEOUT;
        self.record_end(host, token, deadline)
    }

    fn record_end(
        &mut self,
        host: &mut dyn TieringHost,
        token: Token,
        deadline: Instant,
    ) -> Option<Outcome> {
        if !self.is_wanted(host) {
            return Some(Outcome::CopyCancelled);
        }
        self.stage = CopyStage::Recording { deadline };
        host.write(token, &updates([&self.segment], SegmentState::CopyFinished));
        None
    }

    /// In another epoch, the log may have been truncated while its files were read.
    fn is_wanted(&self, host: &dyn TieringHost) -> bool {
        let replica = host.replica((self.segment.topic_id, self.segment.partition));
        replica.is_some_and(|it| it.leader_epoch == Some(self.leader_epoch))
    }
}

impl Deletion {
    fn new(origin: Origin, segments: Vec<RemoteSegment>) -> Self {
        Self { origin, segments, removed: 0, lingering: Vec::new(), error: None }
    }

    fn on_written(
        &mut self,
        host: &mut dyn TieringHost,
        token: Token,
        error: Option<String>,
    ) -> Option<Outcome> {
        let failure = error.map(|it| Failure::new(CopyDelay::MetadataUnavailable, &it));
        self.error = self.error.take().or(failure);
        if self.error.is_some() || self.removed > 0 {
            return Some(self.outcome());
        }
        host.store(token, self.segments[0].clone(), RemoteOperation::Delete);
        None
    }

    fn on_removed(
        &mut self,
        host: &mut dyn TieringHost,
        token: Token,
        error: Option<RemoteError>,
    ) -> Option<Outcome> {
        self.removed += usize::from(error.is_none());
        self.error = error.as_ref().map(Failure::of_store);
        if let Some(next) = self.segments.get(self.removed).filter(|_| self.error.is_none()) {
            host.store(token, next.clone(), RemoteOperation::Delete);
        } else if self.origin == Origin::Leftover || self.finished().next().is_none() {
            return Some(self.outcome());
        } else {
            host.write(token, &updates(self.finished(), SegmentState::DeleteFinished));
        }
        None
    }

    fn finished(&self) -> impl Iterator<Item = &RemoteSegment> {
        self.segments[..self.removed].iter().filter(|it| !self.lingering.contains(&it.id))
    }

    fn outcome(&mut self) -> Outcome {
        let segments = self.finished().count();
        Outcome::Deleted { origin: self.origin, segments, error: self.error.take() }
    }
}

/// As many of the first `segments` as one deletion can record.
pub(crate) fn next_deletion<'a>(
    settings: &Settings,
    index: &SegmentIndex,
    segments: impl Iterator<Item = &'a Segment>,
) -> Vec<&'a Segment> {
    let mut segments = Vec::from_iter(segments.take(SEGMENTS_PER_DELETION.count(settings.tuning)));
    let custom_bytes = segments.iter().filter_map(|it| Some(it.custom_metadata()?.len())).max();
    let variable_bytes = index.partition().topic.len() + custom_bytes.unwrap_or(0);
    segments.truncate(records_per_batch(settings, variable_bytes));
    segments
}

/// How many records the metadata topic accepts in one batch; at least one.
fn records_per_batch(settings: &Settings, variable_bytes: usize) -> usize {
    let room = settings.message_bytes_max.saturating_sub(HEADER_BYTES);
    (room / (RECORD_BYTES + variable_bytes)).max(1)
}

fn updates<'a>(
    segments: impl IntoIterator<Item = &'a RemoteSegment>,
    state: SegmentState,
) -> Vec<Record> {
    let update = |RemoteSegment { topic, topic_id, partition, id, custom_metadata, .. }| Record {
        partition: PartitionId { topic, topic_id, partition },
        change: Change::Update { id, state, custom_metadata },
    };
    segments.into_iter().cloned().map(update).collect()
}
