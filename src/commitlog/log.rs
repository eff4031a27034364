//! One partition's log: routes requests, file outcomes and timers to its components.
//!
//! Each component is a module of this crate with private state, and none depends on [`Log`]. A
//! component reports what has happened, and the log decides which component runs next.

mod append;
mod caches;
mod checkpoints;
mod checks;
mod damage_record;
mod future_replica;
mod gaps;
mod group_commit;
mod invariants;
mod maintenance;
mod operations;
mod read;
mod repair;
mod set_aside;
mod steady;
mod summary;
mod tiering;

use base::{ExpiryGuard, Instant, LeaderEpoch, Now, Offset, TopicId, TopicPartition};
use io_api::{FileOutcome, IoError, IoErrorKind};

use crate::aborted::Aborted;
use crate::aborted_writer::AbortedWriter;
use crate::appender::Appender;
use crate::cache_allowance::CacheAllowance;
use crate::cleaner::Cleaner;
use crate::config::{Checkpoints, LogConfig, LogParams};
use crate::damage_record::DamageRecord;
use crate::deleter::SegmentDeleter;
use crate::epoch_cache::EpochCache;
use crate::eviction::Eviction;
use crate::index_writer::IndexWriter;
use crate::integrity::Integrity;
use crate::lifecycle::{Deletion, Input, Lifecycle, LogState, Operation};
use crate::producers::Producers;
use crate::recovery::Recovery;
use crate::restart::RestartPoint;
use crate::sealer::Sealer;
use crate::searcher::Searcher;
use crate::segment_checkpoint::CheckpointWriter;
use crate::segments::{Segments, total_bytes};
use crate::step::{LogEffects, LogEvent, LogStep, RETRY_BACKOFF, Step};
use crate::syncer::Syncer;
use crate::tail::Tail;
use crate::upload::UploadLoader;
use crate::write_back::WriteBack;

pub use append::{AppendError, AppendInfo};
pub use future_replica::{CopyPosition, CopyRead};
pub use maintenance::OffsetOutOfRange;
use maintenance::Pacing;
pub use read::EndRead;
pub use repair::ReplicaCopy;
use set_aside::Committed;
pub use steady::{SteadyLog, WriteQueues};
pub use tiering::{ClosedSegment, NextSegment};

/// A level of durability for the records below an offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// They are in the file, and survive a crash of this process.
    Written(Offset),
    /// They are synced, and survive a power loss.
    Synced(Offset),
}

impl Durability {
    /// Whether it takes a sync.
    #[inline]
    pub fn is_synced(self) -> bool {
        matches!(self, Self::Synced(_))
    }
}

/// One partition's log.
///
/// The owner performs the effects that the log appends to `out`, and returns every outcome through
/// [`Log::on_file`]. [`Log::flush_turn`] turns the appends of one turn into one write.
#[derive(Debug)]
#[repr(C)] // The fields that every append uses come first, so that they share cache lines.
pub struct Log {
    write_back: WriteBack,
    eviction: Eviction,
    expiry: ExpiryGuard,
    cache_allowance: CacheAllowance,
    tail: Tail,
    appender: Appender,
    segments: Segments,
    lifecycle: Lifecycle,
    config: LogConfig,
    producers: Producers,
    topic_id: TopicId,
    syncer: Syncer,
    sealer: Sealer,
    epochs: EpochCache,
    aborted: Aborted,
    aborted_writer: AbortedWriter,
    index_writer: IndexWriter,
    checkpoints: CheckpointWriter,
    searcher: Searcher,
    cleaner: Cleaner,
    integrity: Integrity,
    damage_record: DamageRecord,
    /// Whether [`Log::set_replicated`] has declared it to be the replica of a partition.
    is_replica: bool,
    deleter: SegmentDeleter,
    pacing: Pacing,
    uploads: UploadLoader,
    highest_remote: Option<Offset>,
    /// The last copied offset, once the log start has passed every copy.
    last_expired_remote: Option<Offset>,
    /// The latest leader epoch when the checks of segments' epochs have failed.
    epoch_of_failed_checks: Option<LeaderEpoch>,
    /// What the running truncation continues from.
    restart: Option<Box<RestartPoint>>,
    /// The committed records that it removes.
    committed: Option<Box<Committed>>,
    /// Whether a full disk may have left the active segment without its file.
    was_creation_refused: bool,
    /// Whether deleted files are unlinked without waiting for `file.delete.delay.ms`.
    needs_space: bool,
    /// When the operations that failed on a full disk are retried.
    retry_at: Option<Instant>,
}

impl Log {
    /// Creates the directory and files of a new log. [`LogEvent::Opened`] follows.
    pub fn create(params: LogParams, out: &mut LogEffects) -> Self {
        Self::create_at(params, Offset(0), out)
    }

    /// Like [`Log::create`], for a future replica of a log that starts at `start`.
    pub fn create_at(params: LogParams, start: Offset, out: &mut LogEffects) -> Self {
        Self::new(params.clone(), Some(Recovery::create(params, start, None, out)))
    }

    /// Like [`Log::create`], for a future replica of a log that has a [`Log::remote_origin`].
    pub fn create_from(params: LogParams, origin: RestartPoint, out: &mut LogEffects) -> Self {
        let (start, origin) = (origin.log_start, Some(Box::new(origin)));
        Self::new(params.clone(), Some(Recovery::create(params, start, origin, out)))
    }

    /// Opens an existing log, and recovers it after a crash. [`LogEvent::Opened`] follows.
    pub fn open(params: LogParams, found: Checkpoints, out: &mut LogEffects) -> Self {
        let mut log = Self::new(params.clone(), Some(Recovery::open(params, found, out)));
        log.cleaner.set_first_dirty(found.first_dirty);
        log
    }

    /// A failed log, for a partition in an offline log directory.
    pub fn offline(params: LogParams) -> Self {
        Self::new(params, None)
    }

    fn new(params: LogParams, recovery: Option<Recovery>) -> Self {
        let tuning = params.config.tuning;
        Self {
            topic_id: params.topic_id,
            lifecycle: Lifecycle::new(recovery),
            segments: Segments::new(params.partition, params.directory, tuning),
            config: params.config,
            appender: Appender::default(),
            syncer: Syncer::default(),
            sealer: Sealer::default(),
            write_back: WriteBack::default(),
            epochs: EpochCache::default(),
            producers: Producers::default(),
            aborted: Aborted::default(),
            aborted_writer: AbortedWriter::default(),
            index_writer: IndexWriter::default(),
            checkpoints: CheckpointWriter::default(),
            tail: Tail::default(),
            cache_allowance: CacheAllowance::new(None, tuning),
            searcher: Searcher::new(tuning),
            cleaner: Cleaner::default(),
            integrity: Integrity::default(),
            damage_record: DamageRecord::default(),
            is_replica: false,
            deleter: SegmentDeleter::default(),
            pacing: Pacing::Off,
            expiry: ExpiryGuard::Off,
            eviction: Eviction::default(),
            uploads: UploadLoader::default(),
            highest_remote: None,
            last_expired_remote: None,
            epoch_of_failed_checks: None,
            restart: None,
            committed: None,
            was_creation_refused: false,
            needs_space: false,
            retry_at: None,
        }
    }

    /// Takes the outcome of one of the log's effects.
    pub fn on_file(
        &mut self,
        now: Now,
        step: LogStep,
        outcome: FileOutcome,
        out: &mut LogEffects,
        events: &mut Vec<LogEvent>,
    ) {
        if matches!(self.state(), LogState::Failed | LogState::Closed) {
            return;
        }
        let result = match step.0 {
            Step::Recovery(tag) => self.on_recovery(now, tag, outcome, out, events),
            Step::Write => self.on_written(outcome.done(), out, events),
            Step::CreateSegment => self.on_file_created(outcome.done(), out),
            Step::Allocate => {
                self.appender.on_allocated(outcome.done().is_ok());
                Ok(())
            }
            Step::Rollback => self.on_rolled_back(now, outcome.done()),
            Step::Sync => self.on_synced(outcome.done(), out, events),
            Step::JournalMarker => self.on_journal_marker(now, outcome.done(), out),
            Step::WriteBack => self.on_written_back(outcome.done(), out),
            Step::Seal(base) => self.on_segment_synced(now, base, outcome.done(), out, events),
            Step::Snapshot(base) => self.on_snapshot(now, base, outcome.done(), out, events),
            Step::Index => self.on_index_written(outcome.done(), out),
            Step::TransactionIndex(base) => self.on_aborted_written(now, base, outcome.done(), out),
            Step::Checkpoint => self.on_checkpoint_step(now, outcome.done(), out),
            Step::CheckpointIndex => self.on_index_synced(now, outcome.done(), out),
            Step::Epochs => self.on_epochs_written(now, outcome.done(), out),
            Step::Damage => self.on_damage_recorded(now, outcome.done(), out),
            Step::Search(token) => {
                let read = self.check_search_read(token, outcome.read());
                self.on_search_read(token, read, out, events)
            }
            Step::Upload => self.on_upload_read(now, outcome.read(), out, events),
            Step::Clean => self.on_cleaning(now, outcome, out, events),
            Step::FirstTimestamp => self
                .cleaner
                .on_first_timestamp(&mut self.segments, outcome.read())
                .map_err(Failure::Io),
            Step::MarkDeleted(base, extension) => {
                self.on_marked_deleted(now, (base, extension), outcome.done(), out)
            }
            Step::SyncDeletion => self.on_segment_deleted(now, outcome.done(), out),
            Step::Unlink => self
                .deleter
                .on_unlinked(self.segments.partition(), outcome.done())
                .map_err(Failure::Io),
            Step::Truncate => self.on_truncation_step(now, outcome.done(), out, events),
            Step::SetAside(tag) => self.on_set_aside(now, tag, outcome, out, events),
            Step::Rename => self.on_rename_step(now, outcome.done(), out, events),
            Step::DeleteLog => self.on_deletion_step(now, outcome.done(), out, events),
        };
        match result {
            Ok(()) if self.lifecycle.is_idle() => {}
            Ok(()) => self.advance_lifecycle(now, out, events),
            Err(failure) => {
                self.fail();
                events.push(failure.into_event());
            }
        }
    }

    /// When [`Log::on_timer`] is due.
    #[inline(always)]
    pub fn next_timer(&self) -> Option<Instant> {
        let file = self.deleter.next_due().filter(|_| !self.defers_unlinks());
        let unlink = Instant::earliest([file, self.lifecycle.deletion().and_then(Deletion::due)]);
        let unlink = unlink.map(|due| if self.skips_delete_delay() { Instant::ZERO } else { due });
        Instant::earliest([unlink, self.retry_at, self.cleaner.resume_at()])
    }

    /// Unlinks deleted files, resumes cleaning, and retries what a full disk has refused.
    pub fn on_timer(&mut self, now: Now, out: &mut LogEffects, events: &mut Vec<LogEvent>) {
        if self.state() == LogState::Failed {
            return;
        }
        self.unlink_due(now, out);
        if self.cleaner.resume_at().is_some_and(|at| at <= now.mono) {
            self.advance_cleaner(now, out, events);
        }
        if self.retry_at.take_if(|at| *at <= now.mono).is_none() {
            return;
        }
        self.damage_record.allow_retry();
        match self.lifecycle.operation_mut() {
            Some(Operation::Recovering(recovery)) => return recovery.retry(out),
            Some(Operation::Truncating(truncation)) => return truncation.retry(out),
            Some(Operation::Renaming(rename)) => {
                rename.start(&self.segments, &self.deleter, out);
                // These wait for the rename, and nothing else starts them if it is undone.
                if self.sealer.oldest().is_some() || self.epochs.needs_write() {
                    self.schedule_retry(now);
                }
            }
            Some(Operation::Draining(_)) => {
                self.invalidate_entries(self.segments.active().base, out);
                self.checkpoints.remove_obsolete(&self.segments, out);
            }
            None => {}
        }
        self.appender.retry_rollback(&self.segments, out);
        self.write_epochs(now, out);
        self.write_aborted(out);
        self.record_damage(out);
        self.seal_next(out);
        self.deleter.retry(out);
        if self.state() == LogState::Deleting {
            self.advance_deletion(out);
        }
    }

    /// Fails the log without an event, because its log directory has failed.
    pub fn fail(&mut self) {
        self.lifecycle.apply(Input::Fail);
        self.segments.abandon();
        self.appender.reset();
        self.syncer.abandon(std::mem::take(&mut self.sealer).oldest());
        self.write_back = WriteBack::default();
        self.epochs.abandon();
        self.aborted_writer = AbortedWriter::default();
        self.index_writer = IndexWriter::default();
        self.checkpoints = CheckpointWriter::default();
        self.tail.clear();
        self.searcher = Searcher::new(self.segments.tuning());
        self.uploads = UploadLoader::default();
        self.cleaner.abandon();
        self.integrity = Integrity::default();
        self.damage_record = DamageRecord::default();
        self.deleter.abandon();
        self.committed = None;
        self.retry_at = None;
    }

    /// Schedules a retry if the disk is full. Any other error fails the log.
    fn retry_later(&mut self, now: Now, cause: IoError) -> Handled {
        match cause.kind {
            // A shutdown does not wait for disk space: the next start recovers the log.
            IoErrorKind::NoSpace if self.state() == LogState::Closing => {
                Err(Failure::NotClosed(cause))
            }
            IoErrorKind::NoSpace => {
                tracing::warn!(partition = %self.partition(), %cause, "log I/O failed; retrying");
                self.schedule_retry(now);
                Ok(())
            }
            _ => Err(cause.into()),
        }
    }

    fn schedule_retry(&mut self, now: Now) {
        self.retry_at = Some(now.mono + RETRY_BACKOFF);
    }
}

/// Settings and offsets.
impl Log {
    /// The state of the log.
    pub fn state(&self) -> LogState {
        self.lifecycle.state()
    }

    /// The partition that the log stores.
    pub fn partition(&self) -> &TopicPartition {
        self.segments.partition()
    }

    /// Applies new settings. The log keeps the tuning with which it was created.
    pub fn set_config(&mut self, config: LogConfig) {
        if !config.compact && !self.is_repairing() {
            self.cleaner.abort();
        }
        let LogConfig { tuning, is_replicated, .. } = self.config;
        self.config = LogConfig { tuning, is_replicated, ..config };
        if self.state() == LogState::Open {
            self.apply_tiering_config();
        }
    }

    /// While the disk is full, deleted files are unlinked at once. A response that still refers to
    /// one fails its connection, and the client fetches again.
    pub fn set_needs_space(&mut self, needs_space: bool) {
        self.needs_space = needs_space;
    }

    /// See [`Log::set_needs_space`].
    pub fn needs_space(&self) -> bool {
        self.needs_space
    }

    /// The first readable offset, on this disk or in remote storage.
    pub fn log_start_offset(&self) -> Offset {
        self.segments.log_start_offset()
    }

    /// The offset of the next record. Earlier records may not be written yet.
    pub fn end_offset(&self) -> Offset {
        self.segments.end_offset()
    }

    /// The end of the written records: the log end offset that clients and replicas see.
    pub fn written_end_offset(&self) -> Offset {
        self.segments.written_end()
    }

    /// The end of the records that are synced, in their segments or in a journal.
    pub fn flushed_end_offset(&self) -> Offset {
        self.syncer.flushed_end()
    }

    /// No record below this offset needs a sync. It is above [`Log::flushed_end_offset`] if the
    /// log was recovered, or restarted at a later offset, and has not been synced since.
    #[inline]
    pub fn durable_end_offset(&self) -> Offset {
        let unsealed = self.sealer.oldest().or_else(|| self.segments.last().map(|it| it.base));
        self.flushed_end_offset().max(unsealed.unwrap_or_default().min(self.written_end_offset()))
    }

    /// The offset below which recovery checks nothing. It never passes an unsealed segment, even a
    /// synced one, because its indexes and producer snapshot are not durable yet.
    pub fn recovery_point(&self) -> Offset {
        let active = self.segments.last().filter(|_| self.state() != LogState::Closed);
        let limits =
            [self.epochs.unpersisted_from(), self.sealer.oldest(), active.map(|it| it.base)];
        limits.into_iter().flatten().fold(self.flushed_end_offset(), Offset::min)
    }

    /// Whether the records below an offset are written, or synced.
    pub fn has_reached(&self, durability: Durability) -> bool {
        match durability {
            Durability::Written(offset) => self.written_end_offset() >= offset,
            Durability::Synced(offset) => self.flushed_end_offset() >= offset,
        }
    }

    /// The size of all local records, including unwritten ones.
    pub fn size_bytes(&self) -> u64 {
        total_bytes(&self.segments)
    }

    #[cfg(test)]
    pub(crate) fn segment_count(&self) -> usize {
        self.segments.len()
    }

    #[cfg(test)]
    pub(crate) fn index_entries_in_memory(&self) -> usize {
        self.segments.active_index().offsets().len()
    }

    #[cfg(test)]
    pub(crate) fn segments_with_positions(&self) -> usize {
        self.segments.iter().filter(|it| it.positions().memory_bytes() > 0).count()
    }

    #[cfg(test)]
    pub(crate) fn clear_tail(&mut self) {
        self.tail.clear();
    }
}

/// The result of handling a file outcome.
type Handled = Result<(), Failure>;

/// An error that ends the log.
#[derive(derive_more::From)]
enum Failure {
    #[from]
    Io(IoError),
    NotClosed(IoError),
}

impl Failure {
    fn into_event(self) -> LogEvent {
        match self {
            Self::Io(cause) => LogEvent::Failed { cause },
            Self::NotClosed(cause) => LogEvent::NotClosed { cause },
        }
    }
}
