//! Makes the appends of a shard's logs durable under `flush.messages=1` (decision 0076).
//!
//! While few logs of a log directory wait at a time, each syncs its own segment. With more, their
//! small writes are copied into the directory's journal in *rounds*: one write and one sync for the
//! logs of all shards that began to wait during the previous round. Their segments are synced in
//! the background, before the journal's space is reused. What it cannot take is synced directly.

mod directory;

use std::sync::Arc;

use base::{Duration, Instant, Locked, Random};
use commitlog::{Journal, JournalStep};
use io_api::{IoErrorKind, IoResult, IoSample, Tunable};

use self::directory::DirectoryCommit;
use super::log_set::LogSet;
pub use crate::budgets::rounds::JOURNALED_LOGS_MIN;
use crate::budgets::rounds::Rounds;
use crate::context::Context;
use crate::setup::Setup;

/// The limit for the journal of a log directory.
pub const JOURNAL_BYTES_MAX: Tunable = Tunable::new("journal", 8 << 10, 1 << 30);
/// A lower limit for small nodes, which tend to have small disks.
const JOURNAL_BYTES_PER_SHARD: u64 = 128 << 20;
/// On saturated CPUs, followers wait until this long after the start of a round, to confirm records
/// only once.
const SATURATED_CONFIRMATION_WAIT: Duration = Duration::from_millis(25);

/// The group commit of one shard, by log directory.
#[derive(Debug)]
pub(super) struct GroupCommit {
    directories: Vec<DirectoryCommit>,
    /// Whether any log has ever needed it.
    is_used: bool,
    is_cpu_saturated: bool,
}

impl GroupCommit {
    pub(super) fn new(setup: &Setup, mut random: Random) -> Self {
        let capacity = (JOURNAL_BYTES_PER_SHARD * u64::from(setup.data_shards))
            .min(JOURNAL_BYTES_MAX.get(setup.tuning).into());
        let directories = (0..).zip(setup.log_directories.iter()).map(|(index, it)| {
            let rounds = setup.shared.logs.disks[usize::from(index)].rounds.get_or_init(|| {
                let journal = Journal::new(&it.path, capacity);
                Arc::new(Locked::new(Rounds::new(journal, setup.data_shards, setup.tuning)))
            });
            // Marker ids must differ between shards.
            let random = Random::new(random.next_u64().wrapping_add(setup.shard.0.into()));
            DirectoryCommit::new(index, Arc::clone(rounds), random, setup.tuning)
        });
        Self { directories: directories.collect(), is_used: false, is_cpu_saturated: false }
    }

    /// Starts the rounds and syncs that are due, at the end of a turn.
    #[inline]
    pub(super) fn advance(&mut self, cx: &mut Context<'_>, logs: &mut LogSet) {
        while let Some(token) = logs.next_unsynced() {
            self.is_used = true;
            if let Some(log) = logs.get(token) {
                self.directories[usize::from(log.directory())].enqueue(token, log.sync_need());
            }
        }
        if self.is_used {
            self.directories.iter_mut().for_each(|it| it.advance(cx, logs, self.is_cpu_saturated));
        }
    }

    pub(super) fn on_sample(&mut self, sample: &IoSample) {
        self.is_cpu_saturated = sample.is_cpu_saturated;
    }

    #[inline]
    pub(super) fn next_timer(&self) -> Option<Instant> {
        if !self.is_used {
            return None;
        }
        self.directories.iter().filter_map(DirectoryCommit::next_timer).min()
    }

    /// See [`crate::replicas::StreamedLogs::confirmation_deadline`]. It ends if rounds stall.
    #[inline]
    pub(super) fn confirmation_deadline(&self) -> Option<Instant> {
        if !self.is_cpu_saturated {
            return None;
        }
        let started_at = self.directories.iter().filter_map(|it| it.round_started_at()).max();
        started_at.map(|at| at + SATURATED_CONFIRMATION_WAIT)
    }

    /// Takes the outcome of a journal's effect. An error must fail the log directory.
    pub(super) fn on_file(
        &mut self,
        cx: &mut Context<'_>,
        logs: &mut LogSet,
        (directory, step): (u16, JournalStep),
        result: IoResult<()>,
    ) -> IoResult<()> {
        match self.directories[usize::from(directory)].on_file(cx, logs, (step, result)) {
            Err(cause) if cause.kind == IoErrorKind::NoSpace => {
                tracing::warn!(%cause, "the journal has no space, so each log is synced by itself");
                Ok(())
            }
            result => result,
        }
    }

    /// Takes a [`shard_messages::Request::Journal`].
    pub(super) fn on_notified(&mut self, cx: &mut Context<'_>, logs: &mut LogSet, directory: u16) {
        self.directories[usize::from(directory)].on_notified(cx, logs);
    }

    /// The node is shutting down, so no shard may rely on another to write a round.
    pub(super) fn close(&self) {
        self.directories.iter().for_each(|it| it.rounds.with(Rounds::close));
    }

    /// Leaves the journal as it is, for the next start.
    pub(super) fn fail_directory(&mut self, directory: u16) {
        if let Some(directory) = self.directories.get_mut(usize::from(directory)) {
            directory.fail();
        }
    }
}

#[cfg(test)]
mod shard_tests;
#[cfg(test)]
mod tests;
