//! Maps the tokens of file effects in flight to the components that issued them.

use base::{Slab, Token};
use commitlog::{DirectoryStep, JournalStep, LogStep};
use io_api::{Effects, FileEffect, FileOutcome, ReadRetries};
use shard_messages::{Message, PartitionKey};
use smart_default::SmartDefault;

/// A few for each partition that opens or closes.
const FILE_STEPS_MAX: usize = 1 << 23;

/// The purpose of a file effect.
#[derive(Clone, Copy, Debug)]
pub enum FileStep {
    Replica(ReplicaStep),
    /// The checkpoints of the log directory with this index.
    Directory(u16, DirectoryStep),
    /// The free space and the reserve of the log directory with this index.
    Reserve(u16, ReserveStep),
    /// The records that are set aside in the log directory with this index.
    SetAside(u16),
    /// Of a coordinator that loads, by its partition and its tag.
    Load(PartitionKey, u64),
    /// A read of the dead-letter task with this token.
    DeadLetters(Token),
    /// A share partition's read of batch headers.
    ShareBatches(Token),
    /// A request's query for the disk space of the log directory with this index.
    Space(Token, u16),
    Tiering(TieringStep),
    /// A read that checks a segment.
    Check {
        is_scrub: bool,
    },
}

/// A file effect for the remote log metadata.
#[derive(Clone, Copy, Debug)]
pub enum TieringStep {
    /// Reads from the topic or a snapshot.
    Read(Token),
    SaveSnapshot,
}

/// A file effect of a log directory's reserve.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReserveStep {
    Measure,
    Allocate,
    Release,
}

/// A file effect of the log manager.
#[derive(Clone, Copy, Debug)]
pub enum ReplicaStep {
    Log(Token, LogStep),
    /// Of the journal in the log directory with this index.
    Journal(u16, JournalStep),
    Move {
        source: Token,
        future: Token,
        step: MoveStep,
    },
}

impl ReplicaStep {
    /// The log whose appended batches are written, if that is what `outcome` says.
    #[inline(always)]
    pub(crate) fn written_log(self, outcome: &FileOutcome) -> Option<Token> {
        match (self, outcome) {
            (Self::Log(log, step), FileOutcome::Done(Ok(()))) if step.is_write() => Some(log),
            _ => None,
        }
    }
}

/// A file effect of a move between log directories.
#[derive(Clone, Copy, Debug)]
pub enum MoveStep {
    /// Reads a chunk of the source.
    Read,
    /// Creates or syncs the future replica's marker file.
    Mark,
    /// Removes the marker file.
    Unmark,
    /// Syncs the log directory after a cancelled future replica was renamed.
    SyncDeletion,
}

/// The file effects in flight.
#[derive(Debug, SmartDefault)]
pub struct PendingFileSteps {
    #[default(Slab::new(FILE_STEPS_MAX))]
    steps: Slab<FileStep>,
    reads: ReadRetries,
}

impl PendingFileSteps {
    /// Submits `effect`. Its outcome is routed by the step that `name` returns.
    #[inline(always)]
    pub fn file<T>(
        &mut self,
        effects: &mut Effects<Message>,
        effect: FileEffect<T>,
        name: impl FnOnce(T) -> FileStep,
    ) {
        let effect = effect.map(|step| self.register(name(step)));
        self.reads.observe(&effect);
        effects.file(effect);
    }

    /// Returns whether the outcome is that of a short read, and another one will replace it.
    #[inline(always)]
    pub fn reads_again(
        &mut self,
        effects: &mut Effects<Message>,
        token: Token,
        outcome: &mut FileOutcome,
    ) -> bool {
        matches!(outcome, FileOutcome::Read(_))
            && self.reads.follow_up(token, outcome).map(|read| effects.file(read)).is_some()
    }

    /// The token for an effect that the caller submits.
    #[inline(always)]
    pub(crate) fn register(&mut self, step: FileStep) -> Token {
        self.steps.must_insert(step, "file effects are bounded by logs and requests")
    }

    /// Whether a log waits for an outcome. It visits every effect in flight.
    pub(crate) fn has_steps_of(&self, log: Token) -> bool {
        self.steps.iter().any(|(_, step)| match step {
            FileStep::Replica(ReplicaStep::Log(token, _)) => *token == log,
            _ => false,
        })
    }

    /// The step that an outcome belongs to.
    ///
    /// # Panics
    /// If the driver completed an effect twice.
    #[inline(always)]
    pub fn done(&mut self, token: Token) -> FileStep {
        self.steps.remove(token).expect("the driver completes a file effect once")
    }
}
