//! One partition's log in Kafka's file format, as a state machine, and the checkpoint files of a
//! log directory.
//!
//! A [`Log`] appends, syncs, reads, searches, compacts, truncates and recovers. A [`Directory`]
//! reads and writes the checkpoints. A [`Journal`] makes many logs durable with one sync.
//! `docs/contributing/data_format.md` specifies the files.
//!
//! Depends on: `base`, `records`, and `io_api` for file effects. Deliberately absent: I/O (the
//! owner performs the effects and returns their outcomes), the wire protocol, the high watermark
//! and everything else that involves other replicas.

mod aborted;
mod aborted_writer;
mod appender;
mod atomic_file;
mod batch_positions;
mod cache_allowance;
mod checkpoint_format;
mod cleaner;
mod config;
mod copy_room;
mod damage_record;
mod deleted;
mod deleter;
mod directory;
mod epoch_cache;
mod epochs;
mod eviction;
mod index;
mod index_writer;
mod integrity;
mod journal;
mod lifecycle;
mod log;
mod names;
mod procedure;
mod producers;
mod reader;
mod recovery;
mod recovery_case;
mod restart;
mod retention;
mod scan;
mod sealer;
mod searcher;
mod segment;
mod segment_check;
mod segment_checkpoint;
mod segments;
mod set_aside;
mod step;
mod summary;
mod syncer;
mod tail;
#[cfg(test)]
mod tests;
mod upload;
mod write_back;

pub use aborted::{AbortedTransaction, BadIndex, format as format_aborted, parse as parse_aborted};
pub use appender::{AppendBatch, UNWRITTEN_BYTES_MAX};
pub use atomic_file::AtomicFile;
pub use checkpoint_format::{
    BadFile, MetaProperties, OffsetsWriter, format_clean_shutdown, format_epochs, format_offsets,
    parse_clean_shutdown, parse_epochs, parse_offsets,
};
pub use cleaner::{Cleanable, CleaningLimits, CopiedBatches, DeletedKeys, KeyPass};
pub use config::{Checkpoints, LogConfig, LogParams, Tiering};
pub use copy_room::{CopyKind, CopyRoom, CopySpace, MeasuredSpace};
pub use deleted::DeletionTime;
pub use directory::{
    CheckpointKind, Directory, DirectoryEvent, DirectoryStep, FoundDirectory, FoundFuture, Renaming,
};
pub use journal::{
    Journal, JournalBlock, JournalEntry, JournalStep, MarkerId, is_journal_name, journal_entries,
    parse_marker_name,
};
pub use lifecycle::LogState;
pub use log::{
    AppendError, AppendInfo, ClosedSegment, CopyPosition, CopyRead, Durability, EndRead, Log,
    NextSegment, OffsetOutOfRange, ReplicaCopy, SteadyLog, WriteQueues,
};
pub use names::{
    DirectoryName, FUTURE_MARKER, deleted_directory_name, future_directory_name,
    parse_directory_name, parse_segment_file, stray_directory_name,
};
pub use procedure::{Files, Procedure};
pub use producers::{
    BadSnapshot, EarlierBatch, ExpiryProgress, IDLE_PRODUCER_BYTES, ProducerError, ProducerState,
    RETRY_WINDOW_MS, SNAPSHOT_HEADER_BYTES, count_snapshot, format_snapshot, parse_snapshot,
};
pub use reader::{Read, ReadPlan, ReadRequest};
pub use recovery_case::{Case, Cases};
pub use restart::{BadRestartPoint, RestartPoint};
pub use searcher::{LookupPin, ReadError};
pub use segment_check::{CheckReason, SegmentCheck};
pub use segment_checkpoint::{BadCheckpoint, CheckpointName, SegmentCheckpoint};
pub use set_aside::{SetAsideFile, SetAsideFiles};
pub use step::{FoundTimestamp, LogEffects, LogEvent, LogStep, Ticket};
pub use summary::LogSummary;
pub use syncer::{PendingEntry, SyncNeed};
