//! Creates a log's files, or loads and repairs those of an earlier run (`LogLoader`).
//!
//! A segment is either loaded, or recovered: every batch after its checkpoint is validated, and the
//! indexes are rebuilt. If a crash can explain an invalid byte, the log ends there, and later
//! segments are deleted. Those deletions, and the records above the recovery point, are synced
//! before the log opens.
//! `docs/contributing/log_recovery.md` lists the cases.

mod checkpoints;
mod completion;
mod corrupt;
mod discarded;
mod epoch_flips;
mod gap;
mod indexes;
mod listing;
mod misplaced;
mod missing;
mod producers;
mod rebuild;
mod remote;
mod rewrite;
mod summary;
mod swap;
mod walk;

use std::collections::VecDeque;
use std::fmt;
use std::path::PathBuf;

use base::{Now, Offset, SortedSet};
use bytes::Bytes;
use io_api::{
    DirectoryEntry, ExpectedRead, FileEffect, FileOutcome, FileRef, IoError, IoErrorKind, IoResult,
    ListedSizes,
};
use records::BatchHeader;

use crate::aborted::{self, Aborted};
use crate::atomic_file::AtomicFile;
use crate::batch_positions::BatchPositions;
use crate::checkpoint_format;
use crate::config::{Checkpoints, LogParams};
use crate::damage_record::{DamageRecord, Finding};
use crate::epochs::Epochs;
use crate::index::SegmentIndex;
use crate::names;
use crate::producers::Producers;
use crate::recovery_case::{Case, Cases};
use crate::restart::RestartPoint;
use crate::scan::{Invalid, Scanner};
use crate::segment::{Segment, SegmentFiles};
use crate::set_aside::{SetAsideFiles, Transfer};
use crate::step::{LogStep, Step};

use crate::segment_checkpoint::CheckpointName;
use checkpoints::{CheckpointStage, FoundCheckpoints};
use corrupt::Remedy;
use epoch_flips::EpochFlips;
use indexes::IndexStage;
use producers::{ProducersStage, Resume};
use rebuild::Rebuild;
use remote::RestartStage;
use rewrite::RewriteStage;
use summary::FoundSummary;
use swap::{Swap, SwapProgress};
use walk::Walk;

/// The largest checkpoint or metadata file that is read, in bytes.
const TEXT_BYTES_MAX: u32 = 4 << 20;
/// The largest index file that is loaded, in bytes.
const INDEX_BYTES_MAX: u32 = 64 << 20;
/// The largest `.txnindex` that is loaded: enough for a segment of nothing but markers.
const ABORTED_BYTES_MAX: u32 = 1 << 30;
const STEP: LogStep = LogStep(Step::Recovery);

type Out = Vec<FileEffect<LogStep>>;

/// The state with which a log opens.
#[derive(Debug)]
pub(crate) struct Recovered {
    pub(crate) segments: Vec<Segment>,
    /// The indexes of the active segment.
    pub(crate) index: SegmentIndex,
    /// The largest timestamp of the active segment's first batch.
    pub(crate) first_timestamp: Option<i64>,
    pub(crate) epochs: Epochs,
    /// The content of their file, which can have further ones.
    pub(crate) epochs_text: Bytes,
    pub(crate) producers: Producers,
    pub(crate) aborted: Aborted,
    pub(crate) log_start_offset: Offset,
    /// Whether the log itself has deleted the records between that and its first segment.
    pub(crate) has_deleted_start: bool,
    pub(crate) end_offset: Offset,
    pub(crate) flushed_end_offset: Offset,
    /// Files that were renamed to `.deleted`, and must be unlinked later.
    pub(crate) deleted_files: Vec<FileRef>,
    /// The segments that must be checked for a gap after them.
    pub(crate) unchecked_ends: SortedSet<Offset>,
    /// The segments of a sole replica whose end a crash has taken.
    pub(crate) shortened: SortedSet<Offset>,
    pub(crate) findings: SortedSet<Finding>,
    pub(crate) record: DamageRecord,
    pub(crate) checkpoints: Vec<CheckpointName>,
    pub(crate) cases: Cases,
}

#[derive(Debug)]
pub(crate) enum Progress {
    Pending,
    Done(Box<Recovered>),
    /// The log has files that must not be changed.
    Unreadable(String),
    /// The directory belonged to another topic, and was renamed.
    Stray,
    /// The disk is full, and [`Recovery::retry`] must follow. The error is reported once.
    NoSpace(Option<IoError>),
}

/// Has one effect, or one group of effects, in flight at a time.
#[derive(Debug)]
pub(crate) struct Recovery {
    params: LogParams,
    mode: Mode,
    /// What a log without segments continues from.
    restart: Option<Box<RestartPoint>>,
    found: Checkpoints,
    /// Where discarded batches are kept, and the checkpointed high watermark.
    set_aside: Option<(SetAsideFiles, Offset)>,
    /// The segment and position of a batch with a wrong offset.
    misplaced: Option<(Offset, u64)>,
    waits_for_space: bool,
    in_flight: usize,
    sizes: ListedSizes,
    /// What the read in flight must return. Less would look like a torn or damaged file.
    expected: Option<ExpectedRead>,
    stage: Stage,
    waiting: VecDeque<SegmentFiles>,
    has_metadata: bool,
    has_epochs: bool,
    epochs: Epochs,
    epochs_text: Bytes,
    epochs_changed: bool,
    flips: EpochFlips,
    rebuild: Rebuild,
    checkpoints: FoundCheckpoints,
    summary: FoundSummary,
    segments: Vec<Segment>,
    last: Last,
    /// After a crash, the segments from this base offset on are recovered.
    recovers_from: Offset,
    /// The base offsets of the recovered segments, whose `.txnindex` is rewritten.
    recovered: Vec<Offset>,
    deleted_files: Vec<FileRef>,
    /// Files to remove before the log opens, because a new segment could reuse their names.
    leftovers: Vec<String>,
    /// The base offsets of indexes without a segment.
    orphans: SortedSet<Offset>,
    /// The log start offset, if it stays although its segment may be missing.
    kept_start: Option<Offset>,
    has_deleted_start: bool,
    /// The damage that this recovery has found, or that an earlier run has recorded.
    findings: SortedSet<Finding>,
    record: DamageRecord,
    /// Whether this is known to be the only log of its partition. A future replica is not.
    is_sole_replica: bool,
    shortened: SortedSet<Offset>,
    /// Whether changes are in progress that must be durable before the log is open.
    must_sync_directory: bool,
    cases: Cases,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    /// Creates a log that starts at this offset.
    Create(Offset),
    Open(Checkpoints),
    /// Follows a truncation. The `.deleted` files are already scheduled, and stay.
    Reload(Checkpoints),
}

/// The state of the segment that was loaded last.
#[derive(Debug, Default)]
struct Last {
    index: SegmentIndex,
    first_timestamp: Option<i64>,
    end: Offset,
}

#[derive(Debug)]
enum Stage {
    CreatingDirectory,
    Listing,
    RenamingStray,
    /// An interrupted swap is resolved, and the directory is then listed again.
    Swapping(Box<Swap>),
    ReadingEpochs,
    ReadingMetadata,
    WritingMetadata(AtomicFile),
    RecordingDamage,
    Checkpoint(CheckpointStage),
    Producers(ProducersStage),
    Restarting(RestartStage),
    LoadingAborted(SegmentFiles),
    Indexes(IndexStage),
    LoadingFirst(Box<Walk>),
    Walking(Box<Walk>),
    Rewriting(Box<Walk>, RewriteStage),
    CorrectingEpoch {
        unsynced: Option<FileRef>,
    },
    /// A gap follows this segment, whose `.timeindex` is being read.
    CheckingGap(Box<Walk>),
    /// The log ends in this segment, and some of the rest is being kept.
    SettingAside(Box<Walk>, Box<Transfer>),
    /// The log ends in this segment, and the later ones are renamed to `.deleted`.
    DeletingLaterSegments {
        walk: Box<Walk>,
        outstanding: u32,
        /// Whether the effect in flight is the directory sync.
        syncs: bool,
    },
    /// Effects that must succeed before the next segment is loaded.
    FinishingSegment {
        outstanding: u32,
    },
    /// Effects that must succeed before the log opens.
    Finishing {
        outstanding: u32,
    },
    WritingEpochs(AtomicFile),
    /// A placeholder while an outcome is handled.
    Deciding,
}

impl Recovery {
    pub(crate) fn create(
        params: LogParams,
        start: Offset,
        restart: Option<Box<RestartPoint>>,
        out: &mut Out,
    ) -> Self {
        Self::new(params, Mode::Create(start), restart, out)
    }

    pub(crate) fn open(params: LogParams, found: Checkpoints, out: &mut Out) -> Self {
        Self::new(params, Mode::Open(found), None, out)
    }

    pub(crate) fn reload(
        params: LogParams,
        found: Checkpoints,
        restart: Option<Box<RestartPoint>>,
        out: &mut Out,
    ) -> Self {
        Self::new(params, Mode::Reload(found), restart, out)
    }

    /// Starts over if the disk was full. The log's retry timer also fires for other reasons.
    pub(crate) fn retry(&mut self, out: &mut Out) {
        if self.is_stalled() {
            self.start_over(out);
        }
    }

    fn start_over(&mut self, out: &mut Out) {
        let mut fresh = Self::new(self.params.clone(), self.mode, self.restart.take(), out);
        fresh.flips.current = self.flips.current;
        fresh.is_sole_replica = self.is_sole_replica;
        *self = Self { set_aside: self.set_aside.take(), misplaced: self.misplaced, ..fresh };
    }

    /// Forgets what a wrong batch header has done to the indexes, the epochs and the producers.
    fn walk_again(&mut self, out: &mut Out) {
        let (cases, orphans) = (self.cases, std::mem::take(&mut self.orphans));
        self.start_over(out);
        (self.cases, self.orphans, self.in_flight) = (cases, orphans, 0);
    }

    /// Whether it waits for disk space, with no effect in flight.
    pub(crate) fn is_stalled(&self) -> bool {
        self.waits_for_space && self.in_flight == 0
    }

    fn has(&self, case: Case) -> bool {
        self.cases.iter().any(|found| found == case)
    }

    pub(crate) fn is_reload(&self) -> bool {
        matches!(self.mode, Mode::Reload(_))
    }

    pub(crate) fn waits_for_space(&self) -> bool {
        self.waits_for_space
    }

    fn new(
        params: LogParams,
        mode: Mode,
        restart: Option<Box<RestartPoint>>,
        out: &mut Out,
    ) -> Self {
        let directory = params.directory.clone();
        let (found, stage) = match mode {
            Mode::Create(log_start_offset) => {
                out.push(FileEffect::MakeDirectory { token: STEP, path: directory });
                let found = Checkpoints { log_start_offset, ..Checkpoints::default() };
                (found, Stage::CreatingDirectory)
            }
            Mode::Open(found) | Mode::Reload(found) => {
                out.push(FileEffect::List { token: STEP, directory });
                (found, Stage::Listing)
            }
        };
        Self {
            params,
            mode,
            restart,
            found,
            set_aside: None,
            misplaced: None,
            waits_for_space: false,
            in_flight: 1,
            sizes: ListedSizes::default(),
            expected: None,
            stage,
            waiting: VecDeque::new(),
            has_metadata: false,
            has_epochs: false,
            epochs: Epochs::default(),
            epochs_text: Bytes::new(),
            epochs_changed: false,
            flips: EpochFlips::default(),
            rebuild: Rebuild::default(),
            checkpoints: FoundCheckpoints::default(),
            summary: FoundSummary::default(),
            segments: Vec::new(),
            last: Last::default(),
            recovers_from: Offset(0),
            recovered: Vec::new(),
            deleted_files: Vec::new(),
            leftovers: Vec::new(),
            orphans: SortedSet::new(),
            kept_start: None,
            has_deleted_start: false,
            findings: SortedSet::new(),
            record: DamageRecord::default(),
            is_sole_replica: false,
            shortened: SortedSet::new(),
            must_sync_directory: false,
            cases: Cases::default(),
        }
    }

    /// Takes an outcome and issues the next effects. After an error the log cannot open.
    pub(crate) fn on_file(
        &mut self,
        now: Now,
        outcome: FileOutcome,
        out: &mut Out,
    ) -> IoResult<Progress> {
        self.in_flight -= 1;
        if self.waits_for_space {
            return Ok(Progress::NoSpace(None));
        }
        let before = out.len();
        let outcome = ExpectedRead::check(self.expected.take(), outcome);
        let progress = self.advance_with_summary(now, outcome, out);
        for effect in &out[before..] {
            self.expected = self.sizes.observe(effect);
        }
        self.in_flight += out.len() - before;
        match progress {
            Err(cause) if cause.kind == IoErrorKind::NoSpace => {
                self.waits_for_space = true;
                Ok(Progress::NoSpace(Some(cause)))
            }
            progress => progress,
        }
    }

    fn advance(&mut self, now: Now, outcome: FileOutcome, out: &mut Out) -> IoResult<Progress> {
        match std::mem::replace(&mut self.stage, Stage::Deciding) {
            Stage::CreatingDirectory => {
                outcome.done()?;
                // The directory may be left over from an earlier topic of the same name.
                let directory = self.params.directory.clone();
                out.push(FileEffect::List { token: STEP, directory });
                self.stage = Stage::Listing;
            }
            Stage::RenamingStray => {
                outcome.done()?;
                return Ok(Progress::Stray);
            }
            Stage::Listing => return self.on_listing(now, &outcome.listed()?, out),
            Stage::Swapping(swap) => return self.on_swap(swap, outcome, out),
            Stage::ReadingEpochs => {
                self.on_epochs(&found_text(outcome)?);
                return self.read_metadata(now, out);
            }
            Stage::ReadingMetadata => {
                match checkpoint_format::parse_partition_metadata(&found_text(outcome)?) {
                    Ok(id) if id == self.params.topic_id => return self.begin_producers(now, out),
                    Ok(id) => self.rename_stray(id, out),
                    Err(bad) => {
                        let path = self.params.directory.join(names::PARTITION_METADATA);
                        let message = format!("{} cannot be read: {bad}", path.display());
                        return Ok(Progress::Unreadable(message));
                    }
                }
            }
            Stage::WritingMetadata(mut file) => {
                if file.on_done(outcome.done(), STEP, out)? {
                    return self.begin_producers(now, out);
                }
                self.stage = Stage::WritingMetadata(file);
            }
            Stage::LoadingAborted(files) => return self.on_aborted(now, files, outcome, out),
            Stage::Indexes(stage) => return self.on_indexes(now, stage, outcome, out),
            Stage::LoadingFirst(mut walk) => {
                let bytes = outcome.read()?;
                let header = BatchHeader::stored(&bytes);
                walk.first_timestamp = header.map(|header| header.max_timestamp);
                return self.continue_walk(now, walk, out);
            }
            Stage::Walking(walk) if walk.needs_rewrite(&outcome) => self.begin_rewrite(walk, out),
            Stage::Rewriting(walk, stage) => {
                return self.on_rewrite(now, walk, stage, outcome, out);
            }
            Stage::Walking(mut walk) => {
                let bytes = outcome.read()?;
                let config = &self.params.config;
                let epochs = (&mut self.epochs, self.found.log_start_offset);
                self.epochs_changed |=
                    walk.take(&bytes, config, epochs, &mut self.rebuild, &mut self.flips);
                return self.continue_walk(now, walk, out);
            }
            Stage::CheckingGap(walk) => return self.on_time_index(now, walk, outcome.read(), out),
            Stage::Checkpoint(stage) => return self.on_checkpoint(now, stage, outcome, out),
            Stage::Producers(stage) => return self.on_producers(now, stage, outcome, out),
            Stage::Restarting(stage) => return self.on_restart(now, stage, outcome, out),
            stage => return self.on_end(now, stage, outcome, out),
        }
        Ok(Progress::Pending)
    }

    /// Logs a recovery case, and records it for [`Recovered::cases`].
    fn note(&mut self, case: Case, detail: fmt::Arguments<'_>) {
        let (partition, name) = (&self.params.partition, case.name());
        // A partition that is being moved has two directories.
        let directory = self.params.directory.display();
        if case.is_quiet() {
            tracing::debug!(%partition, case = name, %directory, "{detail}");
        } else {
            tracing::warn!(%partition, case = name, %directory, "{detail}");
        }
        self.cases.insert(case);
    }

    fn on_listing(
        &mut self,
        now: Now,
        entries: &[DirectoryEntry],
        out: &mut Out,
    ) -> IoResult<Progress> {
        self.sizes = ListedSizes::new(&self.params.directory, entries);
        self.summary.on_listing(entries);
        if let Some(mut swap) = Swap::found(&self.params.directory, entries) {
            self.note(Case::CompactionInterrupted, format_args!("{swap}"));
            swap.begin(out);
            self.stage = Stage::Swapping(Box::new(swap));
        } else if let Some(message) = self.classify_files(entries) {
            return Ok(Progress::Unreadable(message));
        } else {
            return self.read_epochs(now, out);
        }
        Ok(Progress::Pending)
    }

    fn on_swap(
        &mut self,
        mut swap: Box<Swap>,
        outcome: FileOutcome,
        out: &mut Out,
    ) -> IoResult<Progress> {
        match swap.on_file(outcome, self.params.config.tuning, out)? {
            SwapProgress::Pending => self.stage = Stage::Swapping(swap),
            SwapProgress::Unreadable(message) => return Ok(Progress::Unreadable(message)),
            SwapProgress::Done => {
                let directory = self.params.directory.clone();
                out.push(FileEffect::List { token: STEP, directory });
                self.stage = Stage::Listing;
            }
        }
        Ok(Progress::Pending)
    }

    /// Handles the stages that finish a segment or the whole recovery.
    fn on_end(
        &mut self,
        now: Now,
        stage: Stage,
        outcome: FileOutcome,
        out: &mut Out,
    ) -> IoResult<Progress> {
        match stage {
            Stage::RecordingDamage => {
                self.record.on_done(outcome.done())?;
                if !self.record_findings(out) {
                    return self.load_checkpoint(now, out);
                }
            }
            Stage::FinishingSegment { outstanding } => {
                done_or_missing(outcome)?;
                if outstanding == 1 {
                    return self.next_segment(now, out);
                }
                self.stage = Stage::FinishingSegment { outstanding: outstanding - 1 };
            }
            Stage::DeletingLaterSegments { walk, outstanding, syncs } => {
                done_or_missing(outcome)?;
                if outstanding > 1 {
                    let outstanding = outstanding - 1;
                    self.stage = Stage::DeletingLaterSegments { walk, outstanding, syncs };
                } else if syncs {
                    return self.delete_later_segments(now, walk, out);
                } else {
                    let directory = self.params.directory.clone();
                    out.push(FileEffect::SyncDirectory { token: STEP, directory });
                    self.stage = Stage::DeletingLaterSegments { walk, outstanding: 1, syncs: true };
                }
            }
            Stage::SettingAside(walk, it) => {
                return self.on_transfer(now, (walk, it), outcome, out);
            }
            Stage::CorrectingEpoch { unsynced } => match outcome.done().map(|()| unsynced)? {
                Some(file) => {
                    out.push(FileEffect::Sync { token: STEP, file });
                    self.stage = Stage::CorrectingEpoch { unsynced: None };
                }
                None => self.walk_again(out),
            },
            Stage::Finishing { outstanding } => {
                done_or_missing(outcome)?;
                if outstanding > 1 {
                    self.stage = Stage::Finishing { outstanding: outstanding - 1 };
                } else if std::mem::take(&mut self.must_sync_directory) {
                    let directory = self.params.directory.clone();
                    out.push(FileEffect::SyncDirectory { token: STEP, directory });
                    self.stage = Stage::Finishing { outstanding: 1 };
                } else {
                    return Ok(self.write_epochs(out));
                }
            }
            Stage::WritingEpochs(mut file) => {
                if file.on_done(outcome.done(), STEP, out)? {
                    return Ok(self.done());
                }
                self.stage = Stage::WritingEpochs(file);
            }
            stage => panic!("unexpected outcome in stage {stage:?}"),
        }
        Ok(Progress::Pending)
    }

    /// Loads or recovers the next listed segment.
    fn next_segment(&mut self, now: Now, out: &mut Out) -> IoResult<Progress> {
        if let Some(base) = self.rebuild.reached.take() {
            return self.cross_boundary(now, base, Resume::Segments, out);
        }
        let leftovers = std::mem::take(&mut self.leftovers);
        if !leftovers.is_empty() {
            let outstanding = u32::try_from(leftovers.len()).expect("a directory has few files");
            for name in leftovers {
                let path = self.params.directory.join(name);
                out.push(FileEffect::Remove { token: STEP, path, files: Vec::new() });
            }
            self.stage = Stage::FinishingSegment { outstanding };
            return Ok(Progress::Pending);
        }
        while let Some(files) = self.waiting.pop_front() {
            if let Some(walk) = self.resumed_walk(&files) {
                return self.continue_walk(now, walk, out);
            }
            let unchecked = !self.found.clean_shutdown && files.base >= self.recovers_from;
            if unchecked || files.index_bytes.is_none() {
                let case = if unchecked { Case::Unflushed } else { Case::IndexMissing };
                self.note(case, format_args!("recovering segment {}", files.base));
                let walk = self.recovering(files);
                return self.continue_walk(now, walk, out);
            }
            if let Some(bytes) = files.aborted_bytes {
                let length = u32::try_from(bytes).unwrap_or(u32::MAX).min(ABORTED_BYTES_MAX);
                self.read(&files, names::TRANSACTION_INDEX, length, out);
                self.stage = Stage::LoadingAborted(files);
                return Ok(Progress::Pending);
            }
            if self.waiting.is_empty() && self.is_reload() {
                // Its indexes may refer to truncated batches.
                self.checkpoints.invalidate_above(files.base);
                return self.load_end(now, files, SegmentIndex::default(), out);
            }
            if self.waiting.is_empty() {
                return Ok(self.load_indexes(files, out));
            }
            let bytes = u32::try_from(files.log_bytes).expect("oversized segments were rejected");
            self.segments.push(files.segment(bytes));
        }
        self.end_producers(now, out)
    }

    /// The base offset of the first segment to recover after a crash: the one with the recovery
    /// point. Release 486841b could checkpoint it beyond segments that were not sealed yet, which
    /// have records but an empty `.timeindex`.
    fn first_unflushed(&self) -> Offset {
        let point = self.found.recovery_point;
        let point = self.start_without_epoch().map_or(point, |start| start.min(point));
        let above = self.waiting.partition_point(|it| it.base <= point);
        let holder = above.saturating_sub(1);
        let is_unsealed =
            |files: &&SegmentFiles| files.log_bytes > 0 && files.time_index_bytes == 0;
        let unsealed = self.waiting.range(..holder).rev().take_while(is_unsealed).count();
        self.waiting.get(holder - unsealed).map_or(Offset(0), |files| files.base)
    }

    /// Loads the last segment after a clean shutdown, by scanning from its last index entry.
    fn load_end(
        &mut self,
        now: Now,
        files: SegmentFiles,
        index: SegmentIndex,
        out: &mut Out,
    ) -> IoResult<Progress> {
        let entry = index.offsets().last();
        let begin = entry.map_or(0, |entry| u64::from(entry.position));
        let scanner = Scanner::headers(begin, files.log_bytes, self.params.config.tuning);
        let mut walk = self.walk(files, scanner, index, false);
        walk.first_timestamp = self.summary.get().and_then(|it| it.first_timestamp);
        if begin == 0 || walk.first_timestamp.is_some() {
            return self.continue_walk(now, walk, out);
        }
        let length = records::HEADER_BYTES as u32;
        out.push(FileEffect::Read { token: STEP, file: walk.log.clone(), position: 0, length });
        self.stage = Stage::LoadingFirst(walk);
        Ok(Progress::Pending)
    }

    /// Loads a segment's `.txnindex`, or recovers the segment if that is unreadable.
    fn on_aborted(
        &mut self,
        now: Now,
        mut files: SegmentFiles,
        outcome: FileOutcome,
        out: &mut Out,
    ) -> IoResult<Progress> {
        files.aborted_bytes = None;
        match aborted::parse(&found_bytes(outcome)?, files.base) {
            Ok(entries) => entries.into_iter().for_each(|it| self.rebuild.aborted.insert(it)),
            Err(bad) => {
                let segment = files.base;
                self.note(
                    Case::AbortedUnreadable,
                    format_args!("unreadable transaction index of segment {segment}: {bad}"),
                );
                let walk = self.recovering(files);
                return self.continue_walk(now, walk, out);
            }
        }
        self.waiting.push_front(files);
        self.next_segment(now, out)
    }

    /// A walk that checks a segment from its start.
    fn recovering(&mut self, files: SegmentFiles) -> Box<Walk> {
        self.rebuild.recovers(files.base, self.found.log_start_offset);
        self.checkpoints.invalidate_above(files.base);
        self.recovered.push(files.base);
        let scanner = Scanner::checking(0, files.log_bytes, self.params.config.tuning);
        self.walk(files, scanner, SegmentIndex::default(), true)
    }

    fn walk(
        &self,
        files: SegmentFiles,
        scanner: Scanner,
        index: SegmentIndex,
        recovers: bool,
    ) -> Box<Walk> {
        let follows = scanner.position() == 0 && files.base <= self.rebuild.end;
        let path = names::segment_file(&self.params.directory, files.base, names::LOG);
        let entry = index.offsets().last();
        let entry = entry.filter(|it| u64::from(it.position) == scanner.position());
        Box::new(Walk {
            indexed: entry.map(|it| files.base.plus(it.relative_offset.into())),
            uncached: recovers.then(|| FileRef::uncached(&path)),
            log: FileRef::new(path),
            end: files.base,
            jump: None,
            misplaced: self.misplaced.filter(|it| it.0 == files.base).map(|it| it.1),
            valid_bytes: scanner.position(),
            files,
            scanner,
            recovers,
            index,
            positions: BatchPositions::default(),
            first_timestamp: None,
            invalid: None,
            is_index_refused: false,
            rewritten: None,
            offered: None,
            keeps_later: false,
            follows,
        })
    }

    /// Issues the next read of a segment, or finishes it.
    fn continue_walk(
        &mut self,
        now: Now,
        mut walk: Box<Walk>,
        out: &mut Out,
    ) -> IoResult<Progress> {
        if self.checkpoints.has_stale() {
            return self.remove_stale_before(walk, out);
        }
        if self.correct_epoch(out) {
            return Ok(Progress::Pending);
        }
        if walk.invalid.is_none() {
            if let Some((position, length)) = walk.scanner.next_read() {
                if self.must_write_indexes(&walk) {
                    return Ok(self.write_indexes(walk, out));
                }
                let file = walk.uncached.as_ref().unwrap_or(&walk.log).clone();
                out.push(FileEffect::Read { token: STEP, file, position, length });
                self.stage = Stage::Walking(walk);
                return Ok(Progress::Pending);
            }
            walk.invalid = walk.scanner.finish().err().or(walk.indexed.map(|_| Invalid::Corrupt));
        }
        if let Some(position) = self.find_misplaced(&walk) {
            self.misplaced = Some((walk.files.base, position));
            self.walk_again(out);
            return Ok(Progress::Pending);
        }
        if walk.invalid.is_some() && !walk.recovers {
            // A cleanly closed segment is invalid, so it is recovered from its start.
            let segment = walk.files.base;
            self.note(Case::EndUnreadable, format_args!("recovering segment {segment}"));
            let walk = self.recovering(walk.files);
            return self.continue_walk(now, walk, out);
        }
        self.end_segment(now, walk, out)
    }

    /// No successor can refute the last batch of a log. But a real gap there is either below the
    /// checkpoints, or was only just copied from a leader.
    fn find_misplaced(&self, walk: &Walk) -> Option<u64> {
        let jump = walk.jump.filter(|_| self.misplaced.is_none())?;
        let (config, found) = (&self.params.config, &self.found);
        let is_new = |(_, committed): &(_, Offset)| walk.end > found.recovery_point.max(*committed);
        let is_doubtful = config.is_replicated
            && !(config.compact || found.first_dirty.is_some())
            && self.waiting.iter().all(|it| it.log_bytes == 0)
            && self.set_aside.as_ref().is_some_and(is_new);
        (jump.is_refuted || (is_doubtful && jump.is_one_bit())).then_some(jump.position)
    }

    /// Finishes a segment. The log ends with it if it has invalid bytes or batches are missing.
    fn end_segment(&mut self, now: Now, mut walk: Box<Walk>, out: &mut Out) -> IoResult<Progress> {
        let end = walk.end;
        let reaches = end.max(self.found.log_start_offset);
        let is_continued = self.waiting.front().is_some_and(|next| next.base <= reaches);
        if end < self.found.required_end && (walk.invalid.is_some() || !is_continued) {
            return Ok(Progress::Unreadable(format!(
                "{} cannot be read at offset {end}, but was intact up to {}",
                walk.log.path().display(),
                self.found.required_end
            )));
        }
        let Some(invalid) = walk.invalid else { return self.check_gap(now, walk, out) };
        match self.choose_remedy(&walk) {
            Remedy::Repair => return Ok(self.keep_corrupt(*walk, out)),
            Remedy::EndSegment => walk.keeps_later = true,
            Remedy::EndLog => {}
        }
        let lost = walk.files.log_bytes - walk.valid_bytes;
        let case = if invalid == Invalid::Torn { Case::Torn } else { Case::Corrupt };
        self.note(case, format_args!("truncating to offset {end}, discarding {lost} bytes"));
        self.delete_later_segments(now, walk, out)
    }

    /// Deletes the segments after the log end, newest first and each durably. A power loss must
    /// neither restore one after new records, nor leave a gap.
    fn delete_later_segments(
        &mut self,
        now: Now,
        mut walk: Box<Walk>,
        out: &mut Out,
    ) -> IoResult<Progress> {
        if let Some(transfer) = self.start_transfer(now, &mut walk, out) {
            self.stage = Stage::SettingAside(walk, Box::new(transfer));
            return Ok(Progress::Pending);
        }
        let Some(files) = self.waiting.pop_back_if(|_| !walk.keeps_later) else {
            return self.on_segment(now, *walk, out);
        };
        let segment = files.segment(0);
        // Kafka would continue after the gap, so the records that it would serve are kept.
        let outstanding = match walk.invalid {
            Some(_) => self.delete_segment(&segment, out),
            None => self.keep_stray(now, &segment, out),
        };
        self.stage = Stage::DeletingLaterSegments { walk, outstanding, syncs: false };
        Ok(Progress::Pending)
    }

    /// Takes a segment whose valid batches are known.
    fn on_segment(&mut self, now: Now, walk: Walk, out: &mut Out) -> IoResult<Progress> {
        match self.must_complete_indexes(&walk) {
            true => Ok(self.complete_indexes(Box::new(walk), out)),
            false => self.add_segment(now, walk, out),
        }
    }

    /// Adds a segment to the log, truncated to its valid batches.
    fn add_segment(&mut self, now: Now, mut walk: Walk, out: &mut Out) -> IoResult<Progress> {
        let bytes = u32::try_from(walk.valid_bytes).expect("oversized segments were rejected");
        let mut segment = walk.files.segment(bytes);
        segment.set_log(walk.log.clone());
        let mut outstanding = 0;
        if walk.invalid.is_some() {
            let length = walk.valid_bytes;
            out.push(FileEffect::Truncate { token: STEP, file: walk.log.clone(), length });
            // New records reuse these offsets, so a power loss must not bring the old ones back.
            out.push(FileEffect::Sync { token: STEP, file: walk.log });
            outstanding += 2;
        }
        if self.waiting.is_empty() {
            *segment.positions_mut() = walk.positions;
        } else {
            walk.index.add_largest_time();
            outstanding += segment.seal(&self.params.directory, &walk.index, STEP, out);
            segment.use_index_files(&walk.index);
        }
        self.segments.push(segment);
        let first_timestamp = walk.first_timestamp;
        self.last = Last { index: walk.index, first_timestamp, end: walk.end };
        let is_covered = walk.recovers && walk.follows;
        self.rebuild.reached = self.waiting.front().map(|next| next.base).filter(|_| is_covered);
        if outstanding == 0 {
            return self.next_segment(now, out);
        }
        self.stage = Stage::FinishingSegment { outstanding };
        Ok(Progress::Pending)
    }

    /// Renames a segment's files to `.deleted`. Returns the number of effects.
    fn delete_segment(&mut self, segment: &Segment, out: &mut Out) -> u32 {
        self.mark_deleted(segment.files(&self.params.directory, true), out)
    }

    fn mark_deleted(&mut self, files: Vec<(&str, FileRef)>, out: &mut Out) -> u32 {
        let outstanding = u32::try_from(files.len()).expect("a segment has few files");
        for (_, file) in files {
            crate::segment::mark_file_deleted(&file, STEP, out);
            self.deleted_files.push(file);
        }
        outstanding
    }

    /// Like [`Self::delete_segment`], but keeps the `.log` under a unique name for the operator.
    fn keep_stray(&mut self, now: Now, segment: &Segment, out: &mut Out) -> u32 {
        let from = segment.log(&self.params.directory).path().to_path_buf();
        let mut to = from.clone().into_os_string();
        to.push(format!(".{}{}", now.wall_ms, names::STRAY));
        let (partition, kept) = (&self.params.partition, to.display());
        tracing::warn!(%partition, %kept, "moved the segments after the gap out of the log");
        out.push(FileEffect::Rename { token: STEP, from, to: to.into(), files: Vec::new() });
        1 + self.mark_deleted(segment.files(&self.params.directory, true).split_off(1), out)
    }

    fn read(&self, files: &SegmentFiles, extension: &str, length: u32, out: &mut Out) {
        let path = names::segment_file(&self.params.directory, files.base, extension);
        let file = FileRef::new(path);
        out.push(FileEffect::Read { token: STEP, file, position: 0, length });
    }

    fn read_file(&self, path: PathBuf, out: &mut Out) {
        let (file, length) = (FileRef::new(path), TEXT_BYTES_MAX);
        out.push(FileEffect::Read { token: STEP, file, position: 0, length });
    }
}

fn found_text(outcome: FileOutcome) -> IoResult<String> {
    Ok(String::from_utf8_lossy(&found_bytes(outcome)?).into_owned())
}

fn done_or_missing(outcome: FileOutcome) -> IoResult<()> {
    match outcome.done() {
        Err(error) if error.kind == IoErrorKind::NotFound => Ok(()),
        other => other,
    }
}

/// The bytes that were read. A missing file is empty.
fn found_bytes(outcome: FileOutcome) -> IoResult<Bytes> {
    match outcome.read() {
        Err(error) if error.kind == IoErrorKind::NotFound => Ok(Bytes::new()),
        other => other,
    }
}

#[cfg(test)]
mod tests;
