//! A log with what the broker adds to it: its location, flush policy and high watermark.

use std::sync::Arc;

use base::{Duration, Instant, Now, Offset};
use commitlog::{
    Case, Cases, CheckReason, Checkpoints, Durability, Log, LogEffects, LogState, RestartPoint,
    SetAsideFiles, SteadyLog,
};
use protocol::replica_logs::Integrity;
use shard_messages::{DiskSpace, LogPosition, PartitionKey, Registration};

use super::config::PartitionConfig;

/// A move that has not asked again within this time has been cancelled.
const AVOID_JOURNAL_FOR: Duration = Duration::from_secs(1);

/// The findings of recovery which show that a log was once longer.
const SHORTENED: [Case; 5] = [
    Case::Corrupt,
    Case::BatchesMissing,
    Case::EndsBeforeStart,
    Case::EpochsAboveEnd,
    Case::IndexAlone,
];

/// What exists of a log before it is opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoredLog {
    /// Its directory, with the checkpointed offsets and high watermark.
    Existing(Checkpoints, Offset),
    /// Nothing: the log is created.
    Absent,
    /// It is, or may be, in an offline log directory.
    Offline,
}

/// What a truncation to an offset leaves.
#[derive(Debug)]
pub(super) enum Extent {
    /// The records from the offset on are removed.
    Tail,
    /// The log is emptied and restarts at the offset.
    Full,
    /// The log is emptied, and has remote records from the offset on.
    Restart(Box<RestartPoint>),
}

/// Offsets beyond which appends are not acknowledged, because a future replica lacks them.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct AckLimit {
    pub(super) written: Offset,
    pub(super) synced: Offset,
}

/// A current log, a future replica, or a log that is being deleted (`UnifiedLog`).
#[derive(Debug, derive_more::Deref, derive_more::DerefMut)]
#[repr(C)] // The fields that every append uses come first, so that they share cache lines.
pub struct ManagedLog {
    key: PartitionKey,
    directory: u16,
    /// Whether its [`super::LogSet`] finds it by its key.
    pub(super) is_current: bool,
    is_paused: bool,
    config: Arc<PartitionConfig>,
    high_watermark: Offset,
    last_stable_offset: Offset,
    ack_limit: Option<Box<AckLimit>>,
    truncation: Option<Box<CheckpointLimits>>,
    flush: FlushState,
    #[deref]
    #[deref_mut]
    log: SteadyLog,
    /// Until this time the log syncs by itself, because it is about to move.
    avoids_journal_until: Instant,
    pub(super) opened_at: Instant,
    registration: Registration,
    /// `None` once the log has opened.
    stored: Option<StoredLog>,
    integrity: Integrity,
    /// Whether something waits for the log to be created.
    is_awaited: bool,
    replaces_lost_log: bool,
    /// The highest offset that the checkpoints found at startup may still hold for this log. After
    /// a clean shutdown that is its end.
    stale_checkpoint: Offset,
    /// Committed records up to here were durable in this log, and were gone when it opened.
    lost_end: Option<Offset>,
    unconfirmed_end: Offset,
    /// The condition that was last reported to the shard's checks, repairs and metrics.
    reported: Condition,
    /// Whether it may not fetch as a follower until its missing segments are restored.
    is_held_back: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Condition {
    due_check: Option<(CheckReason, Offset)>,
    is_damaged: bool,
    has_damaged_segments: bool,
    awaits_repair: bool,
}

/// The highest offsets that may be checkpointed while a truncation waits or runs.
#[derive(Clone, Copy, Debug)]
struct CheckpointLimits {
    recovery_point: Offset,
    others: Offset,
    /// The high watermark, until the committed records above `others` are set aside. A replica that
    /// crashes before that must still know them to be committed.
    committed_end: Option<Offset>,
}

#[derive(Debug, Default)]
struct FlushState {
    /// Records appended since the last sync was requested.
    unsynced_records: i64,
    /// The end of the latest append whose acknowledgement needs a sync.
    awaited_end: Offset,
    /// The time of the `flush.ms` timer, if it is set.
    sync_at: Option<Instant>,
    /// Whether the next flush syncs regardless of the policy.
    is_forced: bool,
}

impl ManagedLog {
    pub(super) fn new(
        log: Log,
        key: PartitionKey,
        directory: u16,
        config: Arc<PartitionConfig>,
        stored: StoredLog,
    ) -> Self {
        Self {
            log: log.into(),
            key,
            directory,
            registration: Registration::default(),
            config,
            stored: Some(stored),
            integrity: Integrity::Lost,
            high_watermark: Offset(0),
            last_stable_offset: Offset(0),
            flush: FlushState::default(),
            avoids_journal_until: Instant::ZERO,
            opened_at: Instant::ZERO,
            ack_limit: None,
            is_current: false,
            is_paused: false,
            is_awaited: false,
            replaces_lost_log: false,
            truncation: None,
            lost_end: None,
            unconfirmed_end: Offset(0),
            reported: Condition::default(),
            is_held_back: false,
            stale_checkpoint: match stored {
                StoredLog::Existing(found, high_watermark) => {
                    let compacted_end = found.first_dirty.unwrap_or_default();
                    found.recovery_point.max(high_watermark).max(compacted_end)
                }
                StoredLog::Absent | StoredLog::Offline => Offset(0),
            },
        }
    }

    pub fn key(&self) -> PartitionKey {
        self.key
    }

    /// The index of its log directory.
    pub fn directory(&self) -> u16 {
        self.directory
    }

    pub fn config(&self) -> &Arc<PartitionConfig> {
        &self.config
    }

    pub(super) fn reconfigure(&mut self, config: Arc<PartitionConfig>, is_current: bool) {
        let log_config = config.for_log(self.partition(), is_current);
        self.log.set_config(log_config);
        if config.flush_after != self.config.flush_after {
            self.flush.sync_at = None;
        }
        let previous = std::mem::replace(&mut self.config, config);
        self.count_unsynced_tail();
        if !previous.syncs_transactions {
            self.sync_earlier_transactions();
        }
    }

    /// Takes the state of its log directory.
    pub(super) fn set_space(&mut self, space: DiskSpace) {
        self.log.set_needs_space(space.is_full());
        self.log.set_may_preallocate(space == DiskSpace::Available);
    }

    pub(crate) fn is_open(&self) -> bool {
        self.state() == LogState::Open
    }

    pub(crate) fn has_opened(&self) -> bool {
        self.stored.is_none()
    }

    pub(super) fn is_opening_existing(&self) -> bool {
        matches!(self.stored, Some(StoredLog::Existing(..)))
    }

    /// Whether requests must wait: the log is opening, truncating or paused.
    #[inline]
    pub(crate) fn is_loading(&self) -> bool {
        self.is_paused
            || (self.is_truncating() && self.state() != LogState::Failed)
            || (self.state() == LogState::Opening && !self.waits_for_space())
    }

    /// Whether it is queued or opening for the first time, and does not wait for space.
    pub(super) fn is_opening(&self) -> bool {
        !self.has_opened() && self.is_loading()
    }

    /// Whether it is opening without existing files, and so is known to be empty.
    pub(crate) fn is_being_created(&self) -> bool {
        self.stored == Some(StoredLog::Absent) && self.is_loading()
    }

    /// Whether it is being created, and nothing waits for that yet.
    pub(crate) fn is_unused(&self) -> bool {
        self.is_being_created() && !self.is_awaited
    }

    pub(super) fn set_awaited(&mut self) {
        self.is_awaited = true;
    }

    /// Whether a future replica is about to replace the log.
    pub(crate) fn is_paused(&self) -> bool {
        self.is_paused
    }

    pub(super) fn set_paused(&mut self, is_paused: bool) {
        self.is_paused = is_paused;
    }

    pub(crate) fn is_truncating(&self) -> bool {
        self.truncation.is_some()
    }

    /// Lowers the offsets to checkpoint for a truncation to `offset`. Returns whether the files may
    /// hold higher ones, and so must be rewritten before the log changes.
    pub(super) fn start_truncation(&mut self, offset: Offset, extent: &Extent) -> bool {
        // Local retention must not pass the offset while the truncation waits.
        self.set_highest_remote_offset(None);
        // A log that is emptied gets shorter first, which a crash must not make look like a lost
        // end. A full disk cannot wait for that checkpoint, because the truncation frees its space.
        let kept_end = match matches!(extent, Extent::Tail) || self.needs_space() {
            true => offset,
            false => offset.min(self.local_log_start_offset()),
        };
        let recovery_point = self.recovery_point_after_truncation(kept_end);
        // A restart replaces the records with their copies in remote storage.
        let loses_records = !matches!(extent, Extent::Restart(_));
        let committed_end = Some(self.high_watermark.min(self.written_end_offset()))
            .filter(|end| loses_records && *end > offset.max(self.local_log_start_offset()));
        self.truncation =
            Some(Box::new(CheckpointLimits { recovery_point, others: offset, committed_end }));
        let compacted_end = self.first_dirty_offset().unwrap_or_default();
        let current = [self.recovery_point(), self.log_start_offset(), self.high_watermark];
        let highest = current.into_iter().fold(compacted_end, Offset::max);
        let must_rewrite = highest.max(self.stale_checkpoint) > kept_end;
        if must_rewrite {
            self.stale_checkpoint = Offset(0);
        }
        must_rewrite
    }

    /// The end of the committed records that the truncation has yet to set aside.
    pub(super) fn committed_end(&self) -> Option<Offset> {
        self.truncation.as_ref()?.committed_end
    }

    /// The end of the records from before a crash. The checkpointed high watermark lags, so any of
    /// them may have been committed.
    pub(super) fn unconfirmed_end(&self) -> Offset {
        self.unconfirmed_end
    }

    /// Lowers the high watermark to checkpoint.
    pub(super) fn on_committed_removed(&mut self) {
        self.truncation.iter_mut().for_each(|limits| limits.committed_end = None);
    }

    pub(super) fn on_truncated(&mut self) {
        (self.truncation, self.flush.awaited_end) = (None, Offset(0));
        self.unconfirmed_end = self.unconfirmed_end.min(self.end_offset());
        self.on_loaded(self.high_watermark);
    }

    /// Whether the log that this process found ended where some earlier one had left it. Only the
    /// epoch in the clean-shutdown marker tells whether that was the previous one.
    pub(crate) fn integrity(&self) -> Integrity {
        self.integrity
    }

    /// A log that has never existed is intact. Any other that has to be created counts as lost.
    pub(super) fn set_absent_at_startup(&mut self, is_lost: bool) {
        self.replaces_lost_log = is_lost;
        self.integrity = if is_lost { Integrity::Lost } else { Integrity::Intact };
    }

    /// Whether it replaces a log that was lost, and has not been in sync since.
    pub(super) fn replaces_lost_log(&self) -> bool {
        self.replaces_lost_log
    }

    /// Lets the recovery that has just begun keep the batches that it truncates from a damaged log.
    pub(super) fn set_corrupt_aside(&mut self, files: &SetAsideFiles) {
        if let Some(StoredLog::Existing(_, high_watermark)) = self.stored {
            self.log.set_corrupt_aside(files.clone(), high_watermark);
        }
    }

    /// Takes the findings of recovery, before [`Self::on_opened`].
    pub(super) fn judge_integrity(&mut self, cases: Cases) {
        let Some(StoredLog::Existing(found, high_watermark)) = self.stored else { return };
        let has = |any: &[Case]| any.iter().any(|case| cases.contains(*case));
        let was_synced = found.clean_shutdown || self.syncs_every_record();
        let is_short = was_synced && self.end_offset() < high_watermark;
        self.integrity = if is_short || has(&[Case::EndMissing, Case::SegmentMissing]) {
            Integrity::Lost
        } else if !found.clean_shutdown || has(&SHORTENED) {
            // Even a log that syncs every record can be an earlier snapshot of its volume.
            Integrity::Unverified
        } else {
            Integrity::Intact
        };
    }

    /// Starts from the checkpointed high watermark.
    pub(super) fn on_opened(&mut self) {
        if let Some(StoredLog::Existing(found, committed)) = self.stored {
            if !found.clean_shutdown {
                self.unconfirmed_end = self.end_offset();
            }
            let durable = if found.clean_shutdown { committed } else { found.recovery_point };
            self.lost_end = Some(committed.min(durable)).filter(|it| *it > self.end_offset());
            self.hold_back_if_incomplete();
        }
        let checkpointed = match self.stored.take() {
            Some(StoredLog::Existing(_, high_watermark)) => high_watermark,
            _ => Offset(0),
        };
        self.on_loaded(checkpointed);
    }

    fn on_loaded(&mut self, high_watermark: Offset) {
        let (start, end) = (self.log_start_offset(), self.written_end_offset());
        self.set_high_watermark(high_watermark.max(self.local_log_start_offset()).min(end));
        self.count_unsynced_tail();
        self.sync_earlier_transactions();
        let offsets = [start, self.last_stable_offset(), self.high_watermark, end];
        assert!(
            offsets.is_sorted(),
            "{}: log start, last stable offset, high watermark and log end are {offsets:?}",
            self.partition()
        );
    }

    /// Exchanges the files with those of a future replica that is complete and synced.
    pub(super) fn swap_files(&mut self, future: &mut Self) {
        std::mem::swap(&mut self.log, &mut future.log);
        std::mem::swap(&mut self.directory, &mut future.directory);
        std::mem::swap(&mut self.registration, &mut future.registration);
        self.ack_limit = None;
        self.flush.unsynced_records = 0;
    }

    /// Removes the log from the checkpoints, from their next write on.
    pub(super) fn withdraw(&self) {
        self.registration.withdraw();
    }

    /// The offsets to checkpoint. A log that has never opened keeps its previous ones, if any.
    pub(super) fn position(&self) -> Option<LogPosition> {
        let (recovery_point, log_start_offset, high_watermark) = match self.stored {
            None => (self.recovery_point(), self.log_start_offset(), self.high_watermark),
            Some(StoredLog::Existing(stored, high_watermark)) => {
                (stored.recovery_point, stored.log_start_offset, high_watermark)
            }
            Some(StoredLog::Absent | StoredLog::Offline) => return None,
        };
        let limits = self.truncation.as_deref();
        let limit = |offset: Offset| limits.map_or(offset, |it| it.others.min(offset));
        let highest_point = limits.map_or(recovery_point, |it| it.recovery_point);
        // The next start must still know which offsets are lost.
        let high_watermark = high_watermark.max(self.lost_end.unwrap_or_default());
        Some(LogPosition {
            registration: self.registration.clone(),
            report: self.registration.next_report(),
            directory: self.directory,
            partition: self.partition().clone(),
            recovery_point: recovery_point.min(highest_point),
            log_start_offset: limit(log_start_offset),
            high_watermark: self.committed_end().unwrap_or(limit(high_watermark)),
            first_dirty: self.first_dirty_offset().map(limit),
        })
    }
}

/// Damage.
impl ManagedLog {
    /// Whether records are corrupt or missing, or are being repaired.
    pub fn is_damaged(&self) -> bool {
        let is_installing_repair = self.is_repairing() && self.reported.is_damaged;
        self.has_proven_damage() || is_installing_repair || self.lost_end.is_some()
    }

    /// Where the log has ended before it lost committed records, until it is in sync again.
    pub(crate) fn lost_end(&self) -> Option<Offset> {
        self.lost_end
    }

    pub(crate) fn forget_lost_end(&mut self) {
        (self.lost_end, self.replaces_lost_log) = (None, false);
    }

    #[inline]
    pub(super) fn needs_care(&self) -> bool {
        self.has_damaged_segments()
            || self.has_due_checks()
            || self.is_repairing()
            || self.lost_end.is_some()
            || self.reported.is_damaged
            || self.reported.awaits_repair
    }

    /// Whether a file operation can have given the checks or a repair something to do.
    #[cold]
    pub(super) fn has_news(&self) -> bool {
        self.is_repairing() || self.condition() != self.reported
    }

    /// Returns whether the log has become damaged since the last call.
    pub(super) fn report_condition(&mut self) -> bool {
        let was_damaged = self.reported.is_damaged;
        self.reported = self.condition();
        self.reported.is_damaged && !was_damaged
    }

    fn condition(&self) -> Condition {
        Condition {
            due_check: self.due_check(),
            is_damaged: self.is_damaged(),
            has_damaged_segments: self.has_damaged_segments(),
            awaits_repair: self.awaits_repair(),
        }
    }

    /// Whether it restores missing segments before it fetches, so that it cannot be elected.
    pub(crate) fn is_held_back(&self) -> bool {
        self.is_held_back
    }

    /// Suspends fetching while segments are missing, so that the follower stays out of the ISR.
    /// Call this only before the first fetch, or the leader's high watermark would wait for it.
    pub(super) fn hold_back_if_incomplete(&mut self) {
        self.is_held_back = self.lacks_segments();
    }

    /// Returns whether it was held back.
    pub(crate) fn allow_fetching(&mut self) -> bool {
        std::mem::take(&mut self.is_held_back)
    }
}

/// Visibility.
impl ManagedLog {
    pub fn high_watermark(&self) -> Offset {
        self.high_watermark
    }

    pub fn last_stable_offset(&self) -> Offset {
        self.last_stable_offset.max(self.log_start_offset())
    }

    /// The end of what a consumer with this isolation level may read.
    pub fn readable_end(&self, read_committed: bool) -> Offset {
        if read_committed { self.last_stable_offset() } else { self.high_watermark }
    }

    /// Also updates the last stable offset.
    #[inline(always)]
    pub(crate) fn set_high_watermark(&mut self, offset: Offset) {
        self.high_watermark = offset;
        let unstable = self.log.first_unstable_offset(offset);
        self.last_stable_offset = unstable.map_or(offset, |first| first.min(offset));
    }
}

/// The flush policy (`flush.messages`, `flush.ms`).
impl ManagedLog {
    /// Counts the records just appended from `base_offset` on, and returns the durability that
    /// their acknowledgement needs.
    #[inline(always)]
    pub(crate) fn count_appended(
        &mut self,
        base_offset: Offset,
        has_transaction: bool,
    ) -> Durability {
        let end = self.end_offset();
        // A rollback may have removed the awaited records.
        self.flush.awaited_end = self.flush.awaited_end.min(base_offset);
        self.flush.unsynced_records += end.0 - base_offset.0;
        let is_due = self.flush.unsynced_records >= self.config.flush_messages;
        self.require(end, is_due || (has_transaction && self.config.syncs_transactions))
    }

    /// The durability that the acknowledgement of an earlier batch needs.
    pub(crate) fn require_stored(&mut self, end: Offset) -> Durability {
        self.require(end, self.counts_only_synced())
    }

    /// Whether the log, and a future replica that is in step with it, have reached `durability`.
    pub(crate) fn may_acknowledge(&self, durability: Durability) -> bool {
        self.has_reached(durability)
            && self.ack_limit.as_deref().is_none_or(|limit| match durability {
                Durability::Written(offset) => limit.written >= offset,
                Durability::Synced(offset) => limit.synced >= offset,
            })
    }

    /// The end of the records that are written and, under `flush.messages=1` or for a transaction,
    /// synced.
    #[inline]
    pub(crate) fn stored_end(&self) -> Offset {
        match self.counts_only_synced() {
            true => self.durable_end_offset(),
            false => self.written_end_offset(),
        }
    }

    /// The offset that a follower may acknowledge while it goes on appending.
    #[inline(always)]
    pub(crate) fn acknowledgeable_end(&self) -> Offset {
        if !self.awaits_sync_beyond(self.flushed_end_offset()) {
            return self.stored_end();
        }
        let durable = self.durable_end_offset();
        match self.flush.awaited_end.min(self.end_offset()) > durable {
            true => durable.min(self.written_end_offset()),
            false => self.stored_end(),
        }
    }

    /// Whether every append is written, and every sync that `flush.messages` made due has ended.
    pub(crate) fn meets_flush_policy(&self) -> bool {
        self.stored_end() == self.end_offset() && !self.awaits_sync()
    }

    pub(super) fn set_ack_limit(&mut self, limit: Option<AckLimit>) {
        self.ack_limit = limit.map(Box::new);
    }

    /// Whether an acknowledgement needs a sync beyond `offset`.
    pub(super) fn awaits_sync_beyond(&self, offset: Offset) -> bool {
        self.flush.awaited_end > offset
    }

    /// When [`Self::on_flush_timer`] is due.
    pub(super) fn sync_at(&self) -> Option<Instant> {
        self.flush.sync_at
    }

    pub(super) fn force_sync(&mut self) {
        self.flush.is_forced = true;
    }

    /// Writes the turn's appends and syncs if that is due. Returns the time at which
    /// [`Self::on_flush_timer`] must be called, if a new timer is needed.
    #[inline(always)]
    pub(super) fn flush(&mut self, now: Now, effects: &mut LogEffects) -> Option<Instant> {
        let is_forced = std::mem::take(&mut self.flush.is_forced);
        let is_due = self.flush.unsynced_records >= self.config.flush_messages;
        if is_forced || is_due {
            self.flush.unsynced_records = 0;
            let is_frequent =
                self.syncs_every_record() || (self.config.syncs_transactions && !is_due);
            if is_frequent && self.avoids_journal_until <= now.mono {
                self.log.request_group_commit(effects);
            } else {
                self.log.request_sync(effects);
            }
        }
        if self.log.needs_flush() {
            self.log.flush_turn(now, effects);
        }
        let needs_timer = self.flush.unsynced_records > 0 && self.flush.sync_at.is_none();
        let delay = self.config.flush_after.filter(|_| needs_timer)?;
        self.flush.sync_at = Some(now.mono + delay);
        self.flush.sync_at
    }

    pub(super) fn avoid_journal(&mut self, now: Now, effects: &mut LogEffects) {
        self.avoids_journal_until = now.mono + AVOID_JOURNAL_FOR;
        self.log.leave_journal(effects);
    }

    /// Ignores a timer from before a change of `flush.ms`.
    pub(super) fn on_flush_timer(&mut self, now: Now, effects: &mut LogEffects) {
        if self.flush.sync_at.take_if(|at| *at <= now.mono).is_some() {
            self.flush.unsynced_records = 0;
            self.log.request_sync(effects);
        }
    }

    fn require(&mut self, end: Offset, needs_sync: bool) -> Durability {
        if !needs_sync {
            return Durability::Written(end);
        }
        self.flush.awaited_end = self.flush.awaited_end.max(end);
        // The policy can change before the end of the turn.
        self.flush.is_forced = true;
        Durability::Synced(end)
    }

    pub(crate) fn syncs_every_record(&self) -> bool {
        self.config.flush_messages <= 1
    }

    #[inline(always)]
    fn counts_only_synced(&self) -> bool {
        self.syncs_every_record() || (self.config.syncs_transactions && self.awaits_sync())
    }

    #[inline]
    fn awaits_sync(&self) -> bool {
        self.flush.awaited_end.min(self.end_offset()) > self.durable_end_offset()
    }

    /// Schedules a sync of transactions that were recovered, or written before they needed one.
    fn sync_earlier_transactions(&mut self) {
        let end = self.end_offset();
        let needs_sync = self.config.syncs_transactions
            && self.durable_end_offset() < end
            && self
                .producers()
                .any(|it| it.transaction_start.is_some() || it.coordinator_epoch >= 0);
        self.require(end, needs_sync);
    }

    /// Schedules a sync of records that no append has counted, such as recovered ones.
    fn count_unsynced_tail(&mut self) {
        if self.syncs_every_record() {
            let unsynced = self.end_offset().0 - self.stored_end().0;
            self.flush.unsynced_records = self.flush.unsynced_records.max(unsynced);
        }
    }
}
