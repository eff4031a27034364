//! Makes a log's files, or finds out what an earlier run left and repairs it (`LogLoader`).
//!
//! `docs/recovery.md` has the table of what is done in which case. In short: a segment is taken
//! over, or it is recovered, which checks every batch and makes its indexes again. A recovered
//! segment ends before its first invalid byte, and with that the log ends: later segments are set
//! aside. What is above the recovery point is synced before the log is open, and so are the names
//! of what was set aside.

mod ending;
mod gap;
mod listing;
mod producers;
mod rebuild;
mod swap;
mod walk;

use std::collections::VecDeque;
use std::fmt;
use std::path::PathBuf;

use api::{DirectoryEntry, FileEffect, FileOutcome, FileRef, IoError, IoErrorKind, IoResult};
use base::{Now, Offset};
use bytes::Bytes;
use records::BatchHeader;

use crate::aborted::{self, Aborted};
use crate::atomic_file::AtomicFile;
use crate::case::{Case, Cases};
use crate::config::{Checkpoints, LogParams};
use crate::epochs::Epochs;
use crate::index::SegmentIndex;
use crate::marks::Marks;
use crate::names;
use crate::producers::Producers;
use crate::scan::{Invalid, Scanner};
use crate::segment::{Segment, SegmentFiles};
use crate::step::{LogStep, Step};
use crate::text;

use producers::{ProducersStage, Resume};
use rebuild::Rebuild;
use swap::{Swap, SwapProgress};
use walk::Walk;

/// The largest checkpoint or metadata file that is read, in bytes.
const TEXT_BYTES_MAX: u32 = 4 << 20;
/// The largest index file that is loaded, in bytes.
const INDEX_BYTES_MAX: u32 = 64 << 20;
/// The largest index of aborted transactions that is loaded, in bytes: every marker of a segment.
const ABORTED_BYTES_MAX: u32 = 1 << 30;
const STEP: LogStep = LogStep(Step::Open);

type Out = Vec<FileEffect<LogStep>>;

/// An open log, as opening found it.
#[derive(Debug)]
pub(crate) struct Opened {
    pub(crate) segments: Vec<Segment>,
    /// Of the last segment.
    pub(crate) index: SegmentIndex,
    /// Of the first batch of the last segment.
    pub(crate) first_timestamp: Option<i64>,
    pub(crate) epochs: Epochs,
    pub(crate) producers: Producers,
    pub(crate) aborted: Aborted,
    pub(crate) log_start_offset: Offset,
    pub(crate) end_offset: Offset,
    pub(crate) flushed_end_offset: Offset,
    /// Files with the suffix of deleted ones, to go after a while.
    pub(crate) set_aside: Vec<FileRef>,
    /// What was found.
    pub(crate) cases: Cases,
}

/// How far opening is.
#[derive(Debug)]
pub(crate) enum Progress {
    /// The next outcome will tell.
    Going,
    /// The log is open.
    Done(Box<Opened>),
    /// It holds something that must not be touched.
    Unreadable(String),
    /// The folder was another topic's, and has been renamed.
    Stray,
    /// The disk is full: it begins again later, when nothing is under way any more. What the disk
    /// said comes once.
    NoSpace(Option<IoError>),
}

/// A log that is being made or opened. One effect or one group of effects is under way at a time.
#[derive(Debug)]
pub(crate) struct Opening {
    params: LogParams,
    begins: Begins,
    found: Checkpoints,
    waits_for_space: bool,
    stage: Stage,
    waiting: VecDeque<SegmentFiles>,
    has_metadata: bool,
    has_epochs: bool,
    epochs: Epochs,
    epochs_changed: bool,
    rebuild: Rebuild,
    segments: Vec<Segment>,
    last: Last,
    /// After a crash, the segments from this base offset on are recovered.
    recovers_from: Offset,
    /// Where the segments begin that were recovered: their `.txnindex` is made again.
    recovered: Vec<Offset>,
    set_aside: Vec<FileRef>,
    /// Files that go before the log is open: a new segment could have their names.
    leftovers: Vec<String>,
    /// Whether removals are in progress that must be durable before the log is open.
    must_sync_directory: bool,
    cases: Cases,
}

/// How opening began, to begin again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Begins {
    /// A new log is made, which begins at this offset.
    Create(Offset),
    /// What is in the folder is opened, with what the checkpoints said.
    Open(Checkpoints),
    /// The same, and the log was open before: files that were set aside have their time yet.
    OpenAgain(Checkpoints),
}

/// What is known of the last segment that was loaded.
#[derive(Debug, Default)]
struct Last {
    index: SegmentIndex,
    first_timestamp: Option<i64>,
    end: Offset,
}

#[derive(Debug)]
enum Stage {
    MakingFolder,
    Listing,
    /// The folder belongs to another topic.
    SettingAside,
    /// What the cleaner was about; then the folder is listed anew.
    Swapping(Box<Swap>),
    ReadingEpochs,
    ReadingMetadata,
    WritingMetadata(AtomicFile),
    Producers(ProducersStage),
    LoadingAborted(SegmentFiles),
    LoadingOffsets(SegmentFiles),
    LoadingTimes(SegmentFiles, Bytes),
    LoadingFirst(Box<Walk>),
    Walking(Box<Walk>),
    /// A gap follows this segment, whose `.timeindex` is being read.
    CheckingGap(Box<Walk>),
    /// The log ends in this segment, and the ones behind it get the names of deleted ones.
    SettingLaterAside {
        walk: Box<Walk>,
        outstanding: u32,
        /// Whether the names become durable just now.
        syncs: bool,
    },
    /// Effects whose outcomes only have to be good; then the next segment.
    Settling {
        outstanding: u32,
    },
    /// The same, before the log is done.
    Ending {
        outstanding: u32,
    },
    WritingEpochs(AtomicFile),
    /// Nothing is under way: a decision is being made.
    Deciding,
}

impl Opening {
    /// Makes the folder and the files of a new log that begins at `start`.
    pub(crate) fn create(params: LogParams, start: Offset, out: &mut Out) -> Self {
        Self::new(params, Begins::Create(start), out)
    }

    /// Opens the log that is in the folder.
    pub(crate) fn open(params: LogParams, found: Checkpoints, out: &mut Out) -> Self {
        Self::new(params, Begins::Open(found), out)
    }

    /// Opens a log that this process had open, and that was cut.
    pub(crate) fn open_again(params: LogParams, found: Checkpoints, out: &mut Out) -> Self {
        Self::new(params, Begins::OpenAgain(found), out)
    }

    /// Begins anew, after there was no space.
    pub(crate) fn begin_again(&mut self, out: &mut Out) {
        *self = Self::new(self.params.clone(), self.begins, out);
    }

    fn has(&self, case: Case) -> bool {
        self.cases.iter().any(|found| found == case)
    }

    /// Whether the log was open before.
    fn is_again(&self) -> bool {
        matches!(self.begins, Begins::OpenAgain(_))
    }

    /// Whether the disk was full.
    pub(crate) fn waits_for_space(&self) -> bool {
        self.waits_for_space
    }

    fn new(params: LogParams, begins: Begins, out: &mut Out) -> Self {
        let directory = params.directory.clone();
        let (found, stage) = match begins {
            Begins::Create(log_start_offset) => {
                out.push(FileEffect::MakeDirectory { token: STEP, path: directory });
                let found = Checkpoints { log_start_offset, ..Checkpoints::default() };
                (found, Stage::MakingFolder)
            }
            Begins::Open(found) | Begins::OpenAgain(found) => {
                out.push(FileEffect::List { token: STEP, directory });
                (found, Stage::Listing)
            }
        };
        Self {
            params,
            begins,
            found,
            waits_for_space: false,
            stage,
            waiting: VecDeque::new(),
            has_metadata: false,
            has_epochs: false,
            epochs: Epochs::default(),
            epochs_changed: false,
            rebuild: Rebuild::default(),
            segments: Vec::new(),
            last: Last::default(),
            recovers_from: Offset(0),
            recovered: Vec::new(),
            set_aside: Vec::new(),
            leftovers: Vec::new(),
            must_sync_directory: false,
            cases: Cases::default(),
        }
    }

    /// Takes the outcome of what is under way and asks for what comes next.
    ///
    /// # Errors
    /// Whatever the disk refused: the log cannot be opened.
    pub(crate) fn on_file(
        &mut self,
        now: Now,
        outcome: FileOutcome,
        out: &mut Out,
    ) -> IoResult<Progress> {
        if self.waits_for_space {
            return Ok(Progress::NoSpace(None));
        }
        match self.go_on(now, outcome, out) {
            Err(cause) if cause.kind == IoErrorKind::NoSpace => {
                self.waits_for_space = true;
                Ok(Progress::NoSpace(Some(cause)))
            }
            progress => progress,
        }
    }

    fn go_on(&mut self, now: Now, outcome: FileOutcome, out: &mut Out) -> IoResult<Progress> {
        match std::mem::replace(&mut self.stage, Stage::Deciding) {
            Stage::MakingFolder => {
                outcome.done()?;
                // The folder of an earlier topic of the name may be there.
                let directory = self.params.directory.clone();
                out.push(FileEffect::List { token: STEP, directory });
                self.stage = Stage::Listing;
            }
            Stage::SettingAside => {
                outcome.done()?;
                return Ok(Progress::Stray);
            }
            Stage::Listing => return self.on_listing(&outcome.listed()?, out),
            Stage::Swapping(swap) => return self.on_swap(swap, outcome, out),
            Stage::ReadingEpochs => {
                self.take_epochs(&found_text(outcome)?);
                self.read_metadata(out);
            }
            Stage::ReadingMetadata => match text::parse_partition_metadata(&found_text(outcome)?) {
                Ok(id) if id == self.params.topic_id => return self.begin_producers(now, out),
                Ok(id) => self.set_aside_stray(id, out),
                Err(bad) => {
                    let path = self.params.directory.join(names::PARTITION_METADATA);
                    let sentence = format!("{} cannot be read: {bad}", path.display());
                    return Ok(Progress::Unreadable(sentence));
                }
            },
            Stage::WritingMetadata(mut file) => {
                if file.on_done(outcome.done(), STEP, out)? {
                    return self.begin_producers(now, out);
                }
                self.stage = Stage::WritingMetadata(file);
            }
            Stage::LoadingAborted(files) => return self.take_aborted(now, files, outcome, out),
            Stage::LoadingOffsets(files) => {
                let offsets = found_bytes(outcome)?;
                self.read(&files, names::TIME_INDEX, INDEX_BYTES_MAX, out);
                self.stage = Stage::LoadingTimes(files, offsets);
            }
            Stage::LoadingTimes(files, offsets) => {
                let index = SegmentIndex::load(&offsets, &found_bytes(outcome)?);
                return self.load_end(now, files, index, out);
            }
            Stage::LoadingFirst(mut walk) => {
                let bytes = outcome.read()?;
                let header = BatchHeader::stored(&bytes);
                walk.first_timestamp = header.map(|header| header.max_timestamp);
                return self.walk_on(now, walk, out);
            }
            Stage::Walking(mut walk) => {
                let bytes = outcome.read()?;
                let config = &self.params.config;
                let epochs = (&mut self.epochs, self.found.log_start_offset);
                self.epochs_changed |= walk.take(&bytes, config, epochs, &mut self.rebuild);
                return self.walk_on(now, walk, out);
            }
            Stage::CheckingGap(walk) => return self.on_time_index(now, walk, outcome.read(), out),
            Stage::Producers(stage) => return self.on_producers(now, stage, outcome, out),
            stage => return self.on_end(now, stage, outcome, out),
        }
        Ok(Progress::Going)
    }

    /// Says what was found.
    fn note(&mut self, case: Case, detail: fmt::Arguments<'_>) {
        let (partition, name) = (&self.params.partition, case.name());
        // Of a log that is being moved there are two.
        let folder = self.params.directory.display();
        if case.is_quiet() {
            tracing::debug!(%partition, case = name, directory = %folder, "{detail}");
        } else {
            tracing::warn!(%partition, case = name, directory = %folder, "{detail}");
        }
        self.cases.insert(case);
    }

    fn on_listing(&mut self, entries: &[DirectoryEntry], out: &mut Out) -> IoResult<Progress> {
        if let Some(mut swap) = Swap::found(&self.params.directory, entries) {
            self.note(Case::CompactionInterrupted, format_args!("{swap}"));
            swap.begin(out);
            self.stage = Stage::Swapping(Box::new(swap));
        } else if let Some(sentence) = self.take_listing(entries) {
            return Ok(Progress::Unreadable(sentence));
        } else {
            self.read_epochs(out);
        }
        Ok(Progress::Going)
    }

    fn on_swap(
        &mut self,
        mut swap: Box<Swap>,
        outcome: FileOutcome,
        out: &mut Out,
    ) -> IoResult<Progress> {
        match swap.on_file(outcome, out)? {
            SwapProgress::Going => self.stage = Stage::Swapping(swap),
            SwapProgress::Unreadable(sentence) => return Ok(Progress::Unreadable(sentence)),
            SwapProgress::Done => {
                let directory = self.params.directory.clone();
                out.push(FileEffect::List { token: STEP, directory });
                self.stage = Stage::Listing;
            }
        }
        Ok(Progress::Going)
    }

    /// Takes the outcome of what ends a segment, or the whole.
    fn on_end(
        &mut self,
        now: Now,
        stage: Stage,
        outcome: FileOutcome,
        out: &mut Out,
    ) -> IoResult<Progress> {
        match stage {
            Stage::Settling { outstanding } => {
                done_or_missing(outcome)?;
                if outstanding == 1 {
                    return self.next_segment(now, out);
                }
                self.stage = Stage::Settling { outstanding: outstanding - 1 };
            }
            Stage::SettingLaterAside { walk, outstanding, syncs } => {
                done_or_missing(outcome)?;
                if outstanding > 1 {
                    let outstanding = outstanding - 1;
                    self.stage = Stage::SettingLaterAside { walk, outstanding, syncs };
                } else if syncs {
                    return self.set_later_aside(now, walk, out);
                } else {
                    let directory = self.params.directory.clone();
                    out.push(FileEffect::SyncDirectory { token: STEP, directory });
                    self.stage = Stage::SettingLaterAside { walk, outstanding: 1, syncs: true };
                }
            }
            Stage::Ending { outstanding } => {
                done_or_missing(outcome)?;
                if outstanding > 1 {
                    self.stage = Stage::Ending { outstanding: outstanding - 1 };
                } else if std::mem::take(&mut self.must_sync_directory) {
                    let directory = self.params.directory.clone();
                    out.push(FileEffect::SyncDirectory { token: STEP, directory });
                    self.stage = Stage::Ending { outstanding: 1 };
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
            stage => panic!("an outcome came in the stage {stage:?}"),
        }
        Ok(Progress::Going)
    }

    /// Treats the next segment that was listed, as the table at the top says.
    fn next_segment(&mut self, now: Now, out: &mut Out) -> IoResult<Progress> {
        if let Some(base) = self.rebuild.reached.take() {
            return self.cross_boundary(now, base, Resume::Segments, out);
        }
        let leftovers = std::mem::take(&mut self.leftovers);
        if !leftovers.is_empty() {
            let outstanding = u32::try_from(leftovers.len()).expect("a folder has few files");
            for name in leftovers {
                let path = self.params.directory.join(name);
                out.push(FileEffect::Remove { token: STEP, path, files: Vec::new() });
            }
            self.stage = Stage::Settling { outstanding };
            return Ok(Progress::Going);
        }
        while let Some(files) = self.waiting.pop_front() {
            let unchecked = !self.found.clean_shutdown && files.base >= self.recovers_from;
            if unchecked || files.index_bytes.is_none() {
                let case = if unchecked { Case::Unflushed } else { Case::IndexMissing };
                self.note(case, format_args!("recovering segment {}", files.base));
                let walk = self.recovering(files);
                return self.walk_on(now, walk, out);
            }
            if let Some(bytes) = files.aborted_bytes {
                let length = u32::try_from(bytes).unwrap_or(u32::MAX).min(ABORTED_BYTES_MAX);
                self.read(&files, names::TRANSACTION_INDEX, length, out);
                self.stage = Stage::LoadingAborted(files);
                return Ok(Progress::Going);
            }
            if self.waiting.is_empty() && self.is_again() {
                // Its indexes may name what was cut off.
                return self.load_end(now, files, SegmentIndex::default(), out);
            }
            if self.waiting.is_empty() {
                self.read(&files, names::INDEX, INDEX_BYTES_MAX, out);
                self.stage = Stage::LoadingOffsets(files);
                return Ok(Progress::Going);
            }
            let bytes = u32::try_from(files.log_bytes).expect("longer ones were refused");
            self.segments.push(files.segment(&self.params.directory, bytes));
        }
        self.end_producers(now, out)
    }

    /// The base offset of the first segment to recover after a crash: the one with the recovery
    /// point. Release 486841b could checkpoint it beyond segments that were not sealed yet, which
    /// have records but an empty `.timeindex`.
    fn first_unflushed(&self) -> Offset {
        let above = self.waiting.partition_point(|it| it.base <= self.found.recovery_point);
        let holder = above.saturating_sub(1);
        let is_unsealed =
            |files: &&SegmentFiles| files.log_bytes > 0 && files.time_index_bytes == 0;
        let unsealed = self.waiting.range(..holder).rev().take_while(is_unsealed).count();
        self.waiting.get(holder - unsealed).map_or(Offset(0), |files| files.base)
    }

    /// Loads the last segment of a clean log: its end lies behind the last entry of its index.
    fn load_end(
        &mut self,
        now: Now,
        files: SegmentFiles,
        index: SegmentIndex,
        out: &mut Out,
    ) -> IoResult<Progress> {
        let entry = index.offsets().last();
        let begin = entry.map_or(0, |entry| u64::from(entry.position));
        let scanner = Scanner::headers(begin, files.log_bytes);
        let walk = self.walk(files, scanner, index, false);
        if begin == 0 {
            return self.walk_on(now, walk, out);
        }
        let length = records::HEADER_BYTES as u32;
        out.push(FileEffect::Read { token: STEP, file: walk.log.clone(), position: 0, length });
        self.stage = Stage::LoadingFirst(walk);
        Ok(Progress::Going)
    }

    /// What the `.txnindex` of a segment holds; without it the segment is recovered.
    fn take_aborted(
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
                return self.walk_on(now, walk, out);
            }
        }
        self.waiting.push_front(files);
        self.next_segment(now, out)
    }

    /// A walk that checks a segment from its start.
    fn recovering(&mut self, files: SegmentFiles) -> Box<Walk> {
        self.rebuild.recovers(files.base, self.found.log_start_offset);
        self.recovered.push(files.base);
        let scanner = Scanner::checking(0, files.log_bytes);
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
        Box::new(Walk {
            log: FileRef::new(names::segment_file(&self.params.directory, files.base, names::LOG)),
            end: files.base,
            valid_bytes: scanner.position(),
            files,
            scanner,
            recovers,
            index,
            marks: Marks::default(),
            first_timestamp: None,
            invalid: None,
            follows,
        })
    }

    /// Reads on in a segment, or ends it.
    fn walk_on(&mut self, now: Now, mut walk: Box<Walk>, out: &mut Out) -> IoResult<Progress> {
        if walk.invalid.is_none() {
            if let Some((position, length)) = walk.scanner.next_read() {
                let file = walk.log.clone();
                out.push(FileEffect::Read { token: STEP, file, position, length });
                self.stage = Stage::Walking(walk);
                return Ok(Progress::Going);
            }
            walk.invalid = walk.scanner.finish().err();
        }
        if walk.invalid.is_some() && !walk.recovers {
            // What should be in order is not: check it from its start.
            let segment = walk.files.base;
            self.note(Case::EndUnreadable, format_args!("recovering segment {segment}"));
            let walk = self.recovering(walk.files);
            return self.walk_on(now, walk, out);
        }
        self.end_segment(now, walk, out)
    }

    /// Ends a segment, and with it the log, where what follows does not belong to it.
    fn end_segment(&mut self, now: Now, walk: Box<Walk>, out: &mut Out) -> IoResult<Progress> {
        let end = walk.end;
        let reaches = end.max(self.found.log_start_offset);
        let goes_on = self.waiting.front().is_some_and(|next| next.base <= reaches);
        if end < self.found.required_end && (walk.invalid.is_some() || !goes_on) {
            return Ok(Progress::Unreadable(format!(
                "{} cannot be read at offset {end}, but was intact up to {}",
                walk.log.path().display(),
                self.found.required_end
            )));
        }
        let Some(invalid) = walk.invalid else { return self.check_gap(now, walk, out) };
        let lost = walk.files.log_bytes - walk.valid_bytes;
        let case = if invalid == Invalid::Torn { Case::Torn } else { Case::Corrupt };
        self.note(case, format_args!("truncating to offset {end}, discarding {lost} bytes"));
        self.set_later_aside(now, walk, out)
    }

    /// Sets the segments behind the end of the log aside, the newest first, and each durably before
    /// anything else is done: after a loss of power none may be back behind what the log has by
    /// then, and none where the one before it is gone.
    fn set_later_aside(&mut self, now: Now, walk: Box<Walk>, out: &mut Out) -> IoResult<Progress> {
        let Some(files) = self.waiting.pop_back() else {
            return self.take_segment(now, *walk, out);
        };
        let segment = files.segment(&self.params.directory, 0);
        // Apache Kafka goes on behind a gap: what it would read is kept.
        let outstanding = match walk.invalid {
            Some(_) => self.set_segment_aside(&segment, out),
            None => self.keep_stray(now, &segment, out),
        };
        self.stage = Stage::SettingLaterAside { walk, outstanding, syncs: false };
        Ok(Progress::Going)
    }

    /// Takes a segment over, cut to what is valid.
    fn take_segment(&mut self, now: Now, mut walk: Walk, out: &mut Out) -> IoResult<Progress> {
        let bytes = u32::try_from(walk.valid_bytes).expect("longer ones were refused");
        let mut segment = walk.files.segment(&self.params.directory, bytes);
        segment.log = walk.log;
        let mut outstanding = 0;
        if walk.invalid.is_some() {
            let length = walk.valid_bytes;
            out.push(FileEffect::Truncate { token: STEP, file: segment.log.clone(), length });
            outstanding += 1;
        }
        if !self.waiting.is_empty() {
            walk.marks.settle();
            walk.index.add_largest_time();
            outstanding += segment.seal(&self.params.directory, &walk.index, STEP, out);
            segment.use_index_files(&walk.index);
        }
        segment.marks = walk.marks;
        self.segments.push(segment);
        let first_timestamp = walk.first_timestamp;
        self.last = Last { index: walk.index, first_timestamp, end: walk.end };
        let is_covered = walk.recovers && walk.follows;
        self.rebuild.reached = self.waiting.front().map(|next| next.base).filter(|_| is_covered);
        if outstanding == 0 {
            return self.next_segment(now, out);
        }
        self.stage = Stage::Settling { outstanding };
        Ok(Progress::Going)
    }

    /// Gives the files of a segment the suffix of deleted ones. Returns the number of outcomes.
    fn set_segment_aside(&mut self, segment: &Segment, out: &mut Out) -> u32 {
        let files = segment.set_aside(&self.params.directory, |_| STEP, out);
        let outstanding = u32::try_from(files.len()).expect("a segment has few files");
        self.set_aside.extend(files);
        outstanding
    }

    /// The same, but for the records: they are kept until a person removes them, under a name that
    /// no later loss gives again. Returns the number of outcomes.
    fn keep_stray(&mut self, now: Now, segment: &Segment, out: &mut Out) -> u32 {
        let from = segment.log.path().to_path_buf();
        let mut to = from.clone().into_os_string();
        to.push(format!(".{}{}", now.wall_ms, names::STRAY));
        let (partition, kept) = (&self.params.partition, to.display());
        tracing::warn!(%partition, %kept, "moved the segments after the gap out of the log");
        out.push(FileEffect::Rename { token: STEP, from, to: to.into(), files: Vec::new() });
        let others = segment.files(&self.params.directory, true).split_off(1);
        let outstanding = 1 + u32::try_from(others.len()).expect("a segment has few files");
        for (_, file) in others {
            crate::segment::set_file_aside(&file, STEP, out);
            self.set_aside.push(file);
        }
        outstanding
    }

    fn read(&self, files: &SegmentFiles, ending: &str, length: u32, out: &mut Out) {
        let path = names::segment_file(&self.params.directory, files.base, ending);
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

/// A file that is not there need not be set aside.
fn done_or_missing(outcome: FileOutcome) -> IoResult<()> {
    match outcome.done() {
        Err(error) if error.kind == IoErrorKind::NotFound => Ok(()),
        other => other,
    }
}

/// The bytes that were read; none where there is no file.
fn found_bytes(outcome: FileOutcome) -> IoResult<Bytes> {
    match outcome.read() {
        Err(error) if error.kind == IoErrorKind::NotFound => Ok(Bytes::new()),
        other => other,
    }
}

#[cfg(test)]
mod tests;
