//! Reads and writes the producer snapshots of a log that is being opened, and replays its batches.
//!
//! A replay alone is wrong on compacted segments: the marker that closed a transaction of an
//! earlier snapshot may be gone. Every snapshot on the way therefore replaces the replayed state.

use base::Offset;
use io_api::IoResult;

use super::{Attempt, Stop};
use crate::epochs::Epochs;
use crate::names;
use crate::procedure::Group;
use crate::producers::{Producers, SnapshotReader, SnapshotWriter};
use crate::recovery_case::Case;
use crate::scan::Scanner;

impl Attempt<'_> {
    /// Begins with an empty state at the local log start, which no earlier snapshot may replace.
    pub(super) fn discard_snapshots_below_start(&mut self) {
        let first = self.waiting.front().map_or(Offset(0), |listed| listed.base);
        let skips = self.found.clean_shutdown && !self.is_reload() && self.rebuild.found.is_empty();
        if skips && !self.waiting.is_empty() {
            self.note(Case::ProducersUnknown, format_args!("no producer snapshot"));
        }
        let start = self.found.log_start_offset;
        // The snapshot at the log start offset describes remote records or deleted ones. A restart
        // keeps it, so that it does not make the log forget the batches of deleted segments.
        let keeps_first = !self.is_reload() || (self.may_be_tiered() && start < first);
        self.rebuild.begin(start.max(first), keeps_first, skips);
    }

    /// Loads the latest snapshot, or after a crash the latest before the segments to recover.
    pub(super) async fn load_initial_snapshot(&mut self) -> IoResult<()> {
        let up_to = if self.found.clean_shutdown { Offset(i64::MAX) } else { self.recovers_from };
        self.load_newest_snapshot(up_to).await
    }

    /// The state covers every segment below `base`. Loads the snapshot there, or writes it.
    pub(super) async fn cross_boundary(&mut self, base: Offset) -> IoResult<()> {
        if base < self.rebuild.end {
            return Ok(());
        }
        self.rebuild.end = base;
        if self.rebuild.found.contains(&base) && self.load_snapshot(base).await? {
            return Ok(());
        }
        self.write_snapshot(base).await
    }

    /// Brings the state to the log end, by replaying the batches that it still lacks.
    pub(super) async fn complete_producer_state(&mut self) -> Result<(), Stop> {
        let (start, end) = (self.found.log_start_offset, self.last.end);
        if self.segments.is_empty() {
            if let Some(point) = self.restart {
                return self.install_restart_point(point).await;
            }
            if self.has_stale_epochs() {
                self.epochs = Epochs::default();
                self.write_leader_epochs().await?;
            }
        }
        if self.segments.is_empty() || end < start {
            self.rebuild.restart(start);
            return Ok(());
        }
        let needed = self.rebuild.needs(end);
        if let Some(up_to) = needed {
            self.note(
                Case::SnapshotMissing,
                format_args!("replaying batches up to offset {end} for producer state"),
            );
            self.rebuild.restart(start.max(self.segments[0].base));
            self.load_newest_snapshot(up_to).await?;
            self.replay_segments().await?;
        }
        let is_in_doubt = self.may_have_lost_marker();
        if is_in_doubt {
            self.rebuild.begin_verification(start.max(self.segments[0].base));
            self.replay_segments().await?;
            self.rebuild.end_verification();
        }
        if needed.is_some() || is_in_doubt {
            self.rebuild.end = end;
            self.write_snapshot(end).await?;
        }
        Ok(())
    }

    /// After a truncation the log can end in a compacted segment, with no snapshot behind it. A
    /// transaction that was open at its base offset may then have lost its marker, and only a
    /// replay of the whole log shows whether it is still open.
    fn may_have_lost_marker(&self) -> bool {
        let last = self.segments.last().expect("the log has a segment");
        let is_compacted = self.found.first_dirty > Some(last.base);
        let is_replayed = self.rebuild.producers.snapshot_end() < self.last.end;
        is_compacted && is_replayed && self.rebuild.producers.has_open_below(last.base)
    }

    /// Replays the batch headers of the loaded segments that the state does not cover yet.
    async fn replay_segments(&mut self) -> IoResult<()> {
        for at in 0..self.segments.len() {
            if self.segments.get(at + 1).is_some_and(|next| next.base <= self.rebuild.end) {
                continue;
            }
            let (base, bytes) = (self.segments[at].base, self.segments[at].bytes);
            if self.rebuild.lacks_snapshot_at(base) {
                self.cross_boundary(base).await?;
            }
            let mut scanner =
                Box::new(Scanner::headers(0, bytes.into(), self.params.config.tuning));
            let log = self.segments[at].log(&self.params.directory);
            let scan = scanner.read_all(self.files, &log, |header, records| {
                self.rebuild.take(header, &records, &mut true);
            });
            if let Err(invalid) = scan.await? {
                let (partition, log) = (&self.params.partition, log.path());
                tracing::warn!(%partition, ?invalid, log = %log.display(), "invalid batch");
            }
        }
        Ok(())
    }

    /// Loads the newest intact snapshot up to an offset, if there is one.
    async fn load_newest_snapshot(&mut self, up_to: Offset) -> IoResult<()> {
        while let Some(offset) = self.rebuild.newest(up_to) {
            if self.load_snapshot(offset).await? {
                break;
            }
        }
        Ok(())
    }

    /// Reads a snapshot in slices. Returns whether it is intact, and so is now the state.
    async fn load_snapshot(&mut self, offset: Offset) -> IoResult<bool> {
        let file = self.file(offset, names::SNAPSHOT);
        let mut reader = Box::<SnapshotReader>::default();
        let mut producers = Box::new(Producers::empty(offset));
        let parsed = loop {
            let (position, length) = reader.next_read();
            let slice = self.read(&file, position, length).await?;
            match reader.feed(&slice, |entry| producers.load(entry)) {
                Ok(false) => {}
                parsed => break parsed,
            }
        };
        producers.finish_loading(self.now().wall_ms, self.params.config.producer_id_expiration_ms);
        let loaded = self.rebuild.load(offset, parsed.map(|_| *producers));
        if let Err(bad) = &loaded {
            self.note(
                Case::SnapshotUnreadable,
                format_args!("unreadable producer snapshot at offset {offset}: {bad}"),
            );
        }
        Ok(loaded.is_ok())
    }

    /// Writes the state as the snapshot at `offset`, unless that is where it came from.
    async fn write_snapshot(&mut self, offset: Offset) -> IoResult<()> {
        let Some(snapshot) = self.rebuild.producers.snapshot(offset) else { return Ok(()) };
        self.rebuild.replaces(offset);
        let (path, mut group) = (self.path(offset, names::SNAPSHOT), Group::new());
        let mut writer = SnapshotWriter::start(path, snapshot.content, (), &mut group);
        self.files.drive(group, |result, out| writer.on_done(result, (), out)).await
    }
}
