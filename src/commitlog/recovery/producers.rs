//! Reads and writes the producer snapshots of a log that is being opened, and replays its batches.
//!
//! A replay alone is wrong on compacted segments: the marker that closed a transaction of an
//! earlier snapshot may be gone. Every snapshot on the way therefore replaces the replayed state.

use std::ops::ControlFlow;

use base::{Now, Offset};
use io_api::{FileEffect, FileOutcome, FileRef, IoResult};

use super::{Out, Progress, Recovery, STEP, Stage, found_bytes};
use crate::names;
use crate::producers::{Producers, SnapshotReader, SnapshotWriter};
use crate::recovery_case::Case;
use crate::scan::Scanner;

#[derive(Debug)]
pub(super) enum ProducersStage {
    /// The newest snapshot up to `up_to` is read, as the initial state.
    Loading {
        load: Box<SnapshotLoad>,
        up_to: Offset,
        then: Resume,
    },
    /// The snapshot at the base offset that the replay has reached is read.
    Crossing {
        load: Box<SnapshotLoad>,
        then: Resume,
    },
    Writing {
        file: SnapshotWriter,
        then: Resume,
    },
    Replaying(Box<Replay>),
}

/// The step after a snapshot is read or written.
#[derive(Clone, Copy, Debug)]
pub(super) enum Resume {
    /// The segments that are not loaded yet.
    Segments,
    /// The replay, from the loaded segment with this index on.
    Replay(usize),
    End,
}

/// A walk over the batch headers of a loaded segment.
#[derive(Debug)]
pub(super) struct Replay {
    /// The index of the segment.
    at: usize,
    log: FileRef,
    scanner: Scanner,
}

/// A snapshot that is read in slices.
#[derive(Debug)]
pub(super) struct SnapshotLoad {
    offset: Offset,
    file: FileRef,
    reader: SnapshotReader,
    producers: Producers,
}

impl SnapshotLoad {
    fn read_next(&self, out: &mut Out) {
        let (position, length) = self.reader.next_read();
        out.push(FileEffect::Read { token: STEP, file: self.file.clone(), position, length });
    }
}

impl Recovery {
    /// Loads the initial state, then the segments.
    pub(super) fn begin_producers(&mut self, now: Now, out: &mut Out) -> IoResult<Progress> {
        let first = self.waiting.front().map_or(Offset(0), |files| files.base);
        if let Some(message) = self.find_remote_start(first) {
            return Ok(Progress::Unreadable(message));
        }
        self.kept_start = self.start_of_missing(first);
        self.has_deleted_start =
            self.kept_start.is_none() && self.was_deleting(self.found.log_start_offset..first);
        let is_clean = self.found.clean_shutdown;
        let skips = is_clean && !self.is_reload() && self.rebuild.found.is_empty();
        if skips && !self.waiting.is_empty() {
            self.note(Case::ProducersUnknown, format_args!("no producer snapshot"));
        }
        let start = self.found.log_start_offset;
        // The snapshot at the log start offset describes remote records or deleted ones. A restart
        // keeps it, so that it does not make the log forget the batches of deleted segments.
        let keeps_first = !self.is_reload() || (self.may_be_tiered() && start < first);
        self.rebuild.begin(start.max(first), keeps_first, skips);
        self.recovers_from = self.first_unflushed();
        self.collect_evidence();
        if self.record_findings(out) {
            return Ok(Progress::Pending);
        }
        self.load_checkpoint(now, out)
    }

    /// Loads the initial state of a log without a usable segment checkpoint.
    pub(super) fn load_first_snapshot(&mut self, now: Now, out: &mut Out) -> IoResult<Progress> {
        let up_to = if self.found.clean_shutdown { Offset(i64::MAX) } else { self.recovers_from };
        self.load_snapshot(now, up_to, Resume::Segments, out)
    }

    /// Runs after the last segment, and replays the batches that the state still lacks.
    pub(super) fn end_producers(&mut self, now: Now, out: &mut Out) -> IoResult<Progress> {
        let (start, end) = (self.found.log_start_offset, self.last.end);
        if self.segments.is_empty() && (self.restart.is_some() || self.has_stale_epochs()) {
            return Ok(self.begin_restart(out));
        }
        if self.segments.is_empty() || end < start {
            self.rebuild.restart(start);
            return self.end(now, out);
        }
        let Some(up_to) = self.rebuild.needs(end) else {
            if self.begin_verification() {
                return self.replay_from(now, 0, out);
            }
            return self.end(now, out);
        };
        self.note(
            Case::SnapshotMissing,
            format_args!("replaying batches up to offset {end} for producer state"),
        );
        self.rebuild.restart(start.max(self.segments[0].base));
        self.load_snapshot(now, up_to, Resume::Replay(0), out)
    }

    pub(super) fn on_producers(
        &mut self,
        now: Now,
        stage: ProducersStage,
        outcome: FileOutcome,
        out: &mut Out,
    ) -> IoResult<Progress> {
        match stage {
            ProducersStage::Loading { mut load, up_to, then } => {
                match self.on_snapshot(now, &mut load, outcome, out)? {
                    None => self.wait_in(ProducersStage::Loading { load, up_to, then }),
                    Some(true) => self.resume(now, then, out),
                    Some(false) => self.load_snapshot(now, up_to, then, out),
                }
            }
            ProducersStage::Crossing { mut load, then } => {
                match self.on_snapshot(now, &mut load, outcome, out)? {
                    None => self.wait_in(ProducersStage::Crossing { load, then }),
                    Some(true) => self.resume(now, then, out),
                    Some(false) => self.write_snapshot(now, load.offset, then, out),
                }
            }
            ProducersStage::Writing { mut file, then } => {
                if file.on_done(outcome.done(), STEP, out)? {
                    return self.resume(now, then, out);
                }
                self.wait_in(ProducersStage::Writing { file, then })
            }
            ProducersStage::Replaying(mut replay) => {
                let bytes = outcome.read()?;
                let walked = replay.scanner.feed(&bytes, |_, header, records| {
                    self.rebuild.take(header, &records, &mut true);
                    ControlFlow::Continue(())
                });
                if let Err(invalid) = walked {
                    let (partition, log) = (&self.params.partition, replay.log.path());
                    tracing::warn!(%partition, ?invalid, log = %log.display(), "invalid batch");
                }
                match walked.is_err() {
                    true => self.replay_from(now, replay.at + 1, out),
                    false => self.continue_replay(now, replay, out),
                }
            }
        }
    }

    /// The state covers every segment below `base`. Loads the snapshot there, or writes it.
    pub(super) fn cross_boundary(
        &mut self,
        now: Now,
        base: Offset,
        then: Resume,
        out: &mut Out,
    ) -> IoResult<Progress> {
        if base < self.rebuild.end {
            return self.resume(now, then, out);
        }
        self.rebuild.end = base;
        if !self.rebuild.found.contains(&base) {
            return self.write_snapshot(now, base, then, out);
        }
        let load = self.read_snapshot(base, out);
        self.wait_in(ProducersStage::Crossing { load, then })
    }

    fn resume(&mut self, now: Now, then: Resume, out: &mut Out) -> IoResult<Progress> {
        match then {
            Resume::Segments => self.next_segment(now, out),
            Resume::Replay(at) => self.replay_from(now, at, out),
            Resume::End => self.end(now, out),
        }
    }

    fn wait_in(&mut self, stage: ProducersStage) -> IoResult<Progress> {
        self.stage = Stage::Producers(stage);
        Ok(Progress::Pending)
    }

    /// Loads the newest snapshot up to an offset, if there is one.
    fn load_snapshot(
        &mut self,
        now: Now,
        up_to: Offset,
        then: Resume,
        out: &mut Out,
    ) -> IoResult<Progress> {
        let Some(offset) = self.rebuild.newest(up_to) else { return self.resume(now, then, out) };
        let load = self.read_snapshot(offset, out);
        self.wait_in(ProducersStage::Loading { load, up_to, then })
    }

    fn read_snapshot(&self, offset: Offset, out: &mut Out) -> Box<SnapshotLoad> {
        let load = Box::new(SnapshotLoad {
            offset,
            file: FileRef::new(names::segment_file(
                &self.params.directory,
                offset,
                names::SNAPSHOT,
            )),
            reader: SnapshotReader::default(),
            producers: Producers::empty(offset),
        });
        load.read_next(out);
        load
    }

    /// Takes a slice. After the last, returns whether the snapshot is intact and is now the state.
    fn on_snapshot(
        &mut self,
        now: Now,
        load: &mut SnapshotLoad,
        outcome: FileOutcome,
        out: &mut Out,
    ) -> IoResult<Option<bool>> {
        let fed = load.reader.feed(&found_bytes(outcome)?, |entry| load.producers.load(entry));
        if fed == Ok(false) {
            load.read_next(out);
            return Ok(None);
        }
        let (offset, mut producers) = (load.offset, std::mem::take(&mut load.producers));
        producers.finish_loading(now.wall_ms, self.params.config.producer_id_expiration_ms);
        let loaded = self.rebuild.on_loaded(offset, fed.map(|_| producers));
        if let Err(bad) = &loaded {
            self.note(
                Case::SnapshotUnreadable,
                format_args!("unreadable producer snapshot at offset {offset}: {bad}"),
            );
        }
        Ok(Some(loaded.is_ok()))
    }

    /// Writes the state as the snapshot at `offset`, unless that is where it came from.
    fn write_snapshot(
        &mut self,
        now: Now,
        offset: Offset,
        then: Resume,
        out: &mut Out,
    ) -> IoResult<Progress> {
        let Some(snapshot) = self.rebuild.producers.snapshot(offset) else {
            return self.resume(now, then, out);
        };
        self.rebuild.replaces(offset);
        let path = names::segment_file(&self.params.directory, offset, names::SNAPSHOT);
        let file = SnapshotWriter::start(path, snapshot.content, STEP, out);
        self.wait_in(ProducersStage::Writing { file, then })
    }

    /// Replays the segments from the one at `place` on that the state does not cover yet.
    fn replay_from(&mut self, now: Now, at: usize, out: &mut Out) -> IoResult<Progress> {
        let is_covered = |at: &usize| {
            self.segments.get(at + 1).is_some_and(|next| next.base <= self.rebuild.end)
        };
        let Some(at) = (at..self.segments.len()).find(|at| !is_covered(at)) else {
            if !self.rebuild.end_verification() && self.begin_verification() {
                return self.replay_from(now, 0, out);
            }
            self.rebuild.end = self.last.end;
            return self.write_snapshot(now, self.last.end, Resume::End, out);
        };
        let segment = &self.segments[at];
        if self.rebuild.lacks_snapshot_at(segment.base) {
            return self.cross_boundary(now, segment.base, Resume::Replay(at), out);
        }
        let scanner = Scanner::headers(0, u64::from(segment.bytes), self.params.config.tuning);
        let log = segment.log(&self.params.directory);
        self.continue_replay(now, Box::new(Replay { at, log, scanner }), out)
    }

    fn continue_replay(
        &mut self,
        now: Now,
        replay: Box<Replay>,
        out: &mut Out,
    ) -> IoResult<Progress> {
        let Some((position, length)) = replay.scanner.next_read() else {
            return self.replay_from(now, replay.at + 1, out);
        };
        out.push(FileEffect::Read { token: STEP, file: replay.log.clone(), position, length });
        self.wait_in(ProducersStage::Replaying(replay))
    }

    /// After a truncation the log can end in a compacted segment, with no snapshot behind it. A
    /// transaction that was open at its base offset may then have lost its marker, and only a
    /// replay of the whole log shows whether it is still open. Returns whether that starts.
    fn begin_verification(&mut self) -> bool {
        let last = self.segments.last().expect("the log has a segment");
        let is_compacted = self.found.first_dirty > Some(last.base);
        let is_replayed = self.rebuild.producers.snapshot_end() < self.last.end;
        let is_due =
            is_compacted && is_replayed && self.rebuild.producers.has_open_below(last.base);
        if is_due {
            self.rebuild.begin_verification(self.found.log_start_offset.max(self.segments[0].base));
        }
        is_due
    }
}
