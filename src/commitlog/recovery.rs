//! Creates a log's files, or loads and repairs those of an earlier run (`LogLoader`).
//!
//! [`Attempt::run`] is the whole procedure. A segment is either loaded, or recovered: every batch
//! after its checkpoint is validated, and the indexes are rebuilt. If a crash can explain an
//! invalid byte, the log ends there, and later segments are deleted. Those deletions, and the
//! records above the recovery point, are synced before the log opens.
//!
//! The log directory has replayed its journals by then (`journal/replay.rs`), so the segments have
//! every record that was acknowledged as durable. `docs/contributing/log_recovery.md` lists the
//! cases.
//!
//! In the broker, `LogDirManager::load` prepares the log directories, and `LogSet::open` queues
//! each recovery. `broker_services/cluster/lifecycle.rs` lists the stages of the whole startup.

mod checkpoints;
mod completion;
mod corrupt;
mod discarded;
mod epoch_flips;
mod gap;
mod handle;
mod indexes;
mod listing;
mod misplaced;
mod missing;
mod producers;
mod rebuild;
mod remote;
mod rewrite;
mod segments;
mod swap;
mod walk;

use std::collections::VecDeque;
use std::fmt;
use std::path::PathBuf;

use base::{LeaderEpoch, Locked, Now, Offset, SortedSet};
use bytes::Bytes;
use io_api::{DirectoryEntry, FileOutcome, FileRef, IoError, IoResult};

use crate::aborted::Aborted;
use crate::config::{Checkpoints, LogParams};
use crate::damage_record::{DamageRecord, Finding};
use crate::epochs::Epochs;
use crate::index::SegmentIndex;
use crate::names;
use crate::procedure::Files;
use crate::producers::Producers;
use crate::recovery_case::{Case, Cases};
use crate::restart::RestartPoint;
use crate::segment::{Segment, SegmentFiles};
use crate::segment_checkpoint::CheckpointName;
use crate::set_aside::SetAsideFiles;
use crate::step::{empty_if_missing, ignore_missing};
use crate::summary::LogSummary;

use checkpoints::FoundCheckpoints;
use epoch_flips::EpochFlips;
pub(crate) use handle::{Progress, Recovery};
use rebuild::Rebuild;

/// The largest index file that is loaded, in bytes.
const INDEX_BYTES_MAX: u32 = 64 << 20;
/// The largest `.txnindex` that is loaded: enough for a segment of nothing but markers.
const ABORTED_BYTES_MAX: u32 = 1 << 30;

impl Attempt<'_> {
    /// Takes the `listing` of the log's directory, and leaves the files ready for appends. A crash
    /// may interrupt any step, and the next start then begins here again.
    async fn run(&mut self, listing: Vec<DirectoryEntry>) -> Result<(), Stop> {
        // Find out which files exist, and whether they belong to this topic.
        let listing = self.resolve_interrupted_compaction(listing).await?;
        self.classify_files(listing)?;
        self.read_leader_epochs().await?;
        self.check_topic_id().await?;

        // Record the traces of lost segments, before the later steps remove them.
        self.find_log_start()?;
        self.record_missing_segments().await?;

        // Find the last point that is known to be durable, and the producer state there.
        self.recovers_from = self.first_unflushed();
        self.discard_snapshots_below_start();
        if !self.resume_from_segment_checkpoint().await? {
            self.load_initial_snapshot().await?;
        }

        // Trust the segments before that point. Validate the batches after it, and end the log at
        // the first one that a crash has torn or lost.
        self.remove_leftovers().await?;
        while let Some(listed) = self.waiting.pop_front() {
            self.load_segment(listed).await?;
        }

        // The log end is known now. Make the other files agree with it, and sync the records that
        // become readable.
        self.complete_producer_state().await?;
        self.make_end_durable().await?;
        self.trim_leader_epochs().await?;
        Ok(())
    }
}

/// One pass over the files of a log. [`Recovery`] starts another one if necessary.
#[derive(Debug)]
struct Attempt<'a> {
    files: &'a Files,
    params: &'a LogParams,
    mode: Mode,
    /// What a log without segments continues from.
    restart: Option<&'a RestartPoint>,
    inputs: &'a Locked<Inputs>,
    learned: &'a mut Learned,
    /// The log's entries in the checkpoints of its log directory.
    found: Checkpoints,
    summary: Option<LogSummary>,
    has_metadata: bool,
    has_epochs: bool,
    epochs: Epochs,
    epochs_text: Bytes,
    epochs_changed: bool,
    flips: EpochFlips,
    rebuild: Rebuild,
    checkpoints: FoundCheckpoints,
    /// The listed segments that are not loaded yet, oldest first.
    waiting: VecDeque<SegmentFiles>,
    /// The segments that are loaded.
    segments: Vec<Segment>,
    last: Last,
    /// After a crash, the segments from this base offset on are recovered.
    recovers_from: Offset,
    /// The base offsets of the recovered segments, whose `.txnindex` is rewritten.
    recovered: Vec<Offset>,
    deleted_files: Vec<FileRef>,
    /// Files to remove before the log opens, because a new segment could reuse their names.
    leftovers: Vec<String>,
    /// The log start offset, if it stays although its segment may be missing.
    kept_start: Option<Offset>,
    has_deleted_start: bool,
    /// The damage that this recovery has found, or that an earlier run has recorded.
    findings: SortedSet<Finding>,
    record: DamageRecord,
    shortened: SortedSet<Offset>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    Create,
    Open,
    /// Follows a truncation. The `.deleted` files are already scheduled, and stay.
    Reload,
}

/// What the log tells a recovery that has already begun.
#[derive(Debug, Default)]
struct Inputs {
    /// The time of the latest outcome.
    now: Option<Now>,
    replication: Replication,
    /// Where discarded batches are kept, and the checkpointed high watermark.
    set_aside: Option<(SetAsideFiles, Offset)>,
    /// The log's summary, which can be parsed only together with the listing of its directory.
    summary: Option<Bytes>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Replication {
    is_replicated: bool,
    /// Whether this is known to be the only log of its partition. A future replica is not.
    is_sole_replica: bool,
    /// The partition's epoch in the metadata. It is set only for a replicated log.
    epoch: Option<LeaderEpoch>,
}

/// What an attempt passes on to the next one, which could not find it in the files.
#[derive(Debug, Default)]
struct Learned {
    /// The segment and position of a batch with a wrong offset.
    misplaced: Option<(Offset, u64)>,
    /// The base offsets of indexes without a segment.
    orphans: SortedSet<Offset>,
    cases: Cases,
}

/// The state of the segment that was loaded last.
#[derive(Debug, Default)]
struct Last {
    index: SegmentIndex,
    first_timestamp: Option<i64>,
    end: Offset,
}

/// Why an attempt ends without opening the log.
#[derive(Debug, derive_more::From)]
enum Stop {
    #[from]
    Io(IoError),
    /// The log has files that must not be changed.
    Unreadable(String),
    /// The directory belonged to another topic, and was renamed.
    Stray,
    /// A wrong batch header has misled the indexes, the epochs and the producers. The next attempt
    /// builds them again.
    StartOver,
}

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

impl Attempt<'_> {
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
        self.learned.cases.insert(case);
    }

    fn has(&self, case: Case) -> bool {
        self.learned.cases.contains(case)
    }

    fn is_reload(&self) -> bool {
        self.mode == Mode::Reload
    }

    fn is_compacted(&self) -> bool {
        self.params.config.compact || self.found.first_dirty.is_some()
    }

    fn now(&self) -> Now {
        self.inputs.with(|it| it.now).expect("an attempt begins with the outcome of a listing")
    }

    fn replication(&self) -> Replication {
        self.inputs.with(|it| it.replication)
    }

    fn path(&self, base: Offset, extension: &str) -> PathBuf {
        names::segment_file(&self.params.directory, base, extension)
    }

    fn file(&self, base: Offset, extension: &str) -> FileRef {
        FileRef::new(self.path(base, extension))
    }

    /// Reads from a file that counts as empty if it is missing. The summary can answer instead.
    async fn read(&mut self, file: &FileRef, position: u64, length: u32) -> IoResult<Bytes> {
        match self.summary.as_mut().and_then(|it| it.take(&file.path(), position, length)) {
            Some(bytes) => Ok(bytes),
            None => empty_if_missing(self.files.read(file, position, length).await),
        }
    }
}

fn done_or_missing(outcome: FileOutcome) -> IoResult<()> {
    ignore_missing(outcome.done())
}

#[cfg(test)]
mod tests;
