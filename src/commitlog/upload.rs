//! Loads what the upload of a sealed segment needs and memory lacks: its largest timestamp, and the
//! producer snapshot at its end. A missing or invalid snapshot is rebuilt from the nearest earlier
//! one and the batches after that. It also reads the leader epochs of a segment's batches. No file
//! changes.

use std::ops::ControlFlow;

use base::{LeaderEpoch, Now, Offset};
use bytes::Bytes;
use io_api::{FileEffect, IoResult};
use records::NO_TIMESTAMP;

use crate::epochs::Runs;
use crate::index::{TIME_ENTRY_BYTES, TimeEntry};
use crate::names;
use crate::producers::{Producers, SNAPSHOT_BYTES_MAX, SnapshotReader};
use crate::scan::Scanner;
use crate::segments::Segments;
use crate::step::{LogEffects, LogStep, Step, empty_if_missing};

/// The index of a segment, and the epochs of its batches unless a header is damaged.
pub(crate) type Checked = (usize, Option<Runs>);

/// Prepares one segment at a time, with one read in flight.
#[derive(Debug, Default)]
pub(crate) struct UploadLoader {
    loading: Option<Box<Loading>>,
    /// The snapshot that was loaded last, and its offset.
    ready: Option<(Offset, Bytes)>,
    /// The snapshot that was rebuilt last. The next segment's replay starts from it.
    rebuilt: Option<(Offset, Bytes)>,
}

#[derive(Debug)]
struct Loading {
    /// The offset of the wanted snapshot.
    end: Offset,
    /// The base offset of the segment whose file is being read.
    base: Offset,
    stage: Stage,
}

#[derive(Debug)]
enum Stage {
    Timestamp,
    /// It has the bytes that were read so far.
    Snapshot(Box<(SnapshotReader, Vec<u8>)>),
    Replay(Box<(Scanner, Producers)>),
    Check(Box<(Scanner, Runs)>),
    Cancelled,
}

impl UploadLoader {
    pub(crate) fn is_idle(&self) -> bool {
        self.loading.is_none()
    }

    /// The snapshot at the end of the segment at `index`. Otherwise that is loaded, unless another
    /// load has to end first.
    pub(crate) fn take(
        &mut self,
        segments: &Segments,
        index: usize,
        out: &mut LogEffects,
    ) -> Option<Bytes> {
        let (segment, end) = (&segments[index], segments.end_of(index));
        let ready = self.ready.take().filter(|(offset, _)| *offset == end);
        if ready.is_none() && self.is_idle() {
            match segment.largest_timestamp.is_unknown() && segment.time_entries > 0 {
                true => self.read(segments, end, index, Stage::Timestamp, out),
                false => self.read(segments, end, index + 1, Stage::Snapshot(Box::default()), out),
            }
        }
        ready.map(|(_, snapshot)| snapshot)
    }

    /// Reads the batch headers of the segment at `index`, unless another load has to end first. The
    /// upload itself validates the CRCs.
    pub(crate) fn check(&mut self, segments: &Segments, index: usize, out: &mut LogEffects) {
        if self.is_idle() {
            let scanner = Scanner::headers(0, u64::from(segments[index].bytes), segments.tuning());
            let stage = Stage::Check(Box::new((scanner, Runs::new())));
            self.read(segments, segments.end_of(index), index, stage, out);
        }
    }

    /// Forgets everything, because offsets or paths are about to change.
    pub(crate) fn cancel(&mut self) {
        self.loading.iter_mut().for_each(|loading| loading.stage = Stage::Cancelled);
        (self.ready, self.rebuilt) = (None, None);
    }

    pub(crate) fn on_read(
        &mut self,
        expiry: (Now, i64),
        segments: &mut Segments,
        result: IoResult<Bytes>,
        out: &mut LogEffects,
    ) -> IoResult<Option<Checked>> {
        let Some(Loading { end, base, stage }) = self.loading.take().map(|it| *it) else {
            return Ok(None);
        };
        let Some((index, _)) = segments.index_of(base).zip(segments.index_of(end)) else {
            return Ok(None);
        };
        let bytes = empty_if_missing(result)?;
        match stage {
            Stage::Cancelled => {}
            Stage::Check(mut check) => {
                let is_valid = add_runs(&mut check, &bytes, end);
                let (scanner, _) = &*check;
                if !is_valid || bytes.is_empty() || scanner.next_read().is_none() {
                    let is_whole = is_valid && scanner.finish().is_ok();
                    return Ok(Some((index, is_whole.then_some(check.1))));
                }
                self.read(segments, end, index, Stage::Check(check), out);
            }
            Stage::Timestamp => {
                let last = bytes.first_chunk().map(|entry| TimeEntry::read(*entry).timestamp);
                segments.at_mut(index).largest_timestamp.set(last.unwrap_or(NO_TIMESTAMP));
                self.read(segments, end, index + 1, Stage::Snapshot(Box::default()), out);
            }
            Stage::Snapshot(mut partial) => {
                let (reader, content) = &mut *partial;
                let fed = reader.feed(&bytes, |_| {});
                content.extend_from_slice(&bytes);
                if fed == Ok(false) {
                    let left = (SNAPSHOT_BYTES_MAX as usize).saturating_sub(content.len());
                    content.reserve_exact(reader.bytes_left().min(left));
                    self.read(segments, end, index, Stage::Snapshot(partial), out);
                } else {
                    let snapshot = fed.is_ok().then(|| Bytes::from(partial.1));
                    self.on_snapshot(expiry, segments, (end, index), snapshot, out);
                }
            }
            Stage::Replay(mut replay) => {
                let (scanner, producers) = &mut *replay;
                let walked = scanner.feed(&bytes, |_, header, records| {
                    producers.replay(header, &records);
                    // This forgets the transactions that have ended.
                    producers.first_unstable(end);
                    ControlFlow::Continue(())
                });
                match walked.is_ok() && !bytes.is_empty() && scanner.next_read().is_some() {
                    true => self.read(segments, end, index, Stage::Replay(replay), out),
                    false => self.replay_from(segments, end, index + 1, replay.1, out),
                }
            }
        }
        Ok(None)
    }

    /// The segment at `index` has this valid snapshot at its start, or none.
    fn on_snapshot(
        &mut self,
        (now, expiration_ms): (Now, i64),
        segments: &Segments,
        (end, index): (Offset, usize),
        snapshot: Option<Bytes>,
        out: &mut LogEffects,
    ) {
        let base = segments[index].base;
        let rebuilt = self.rebuilt.clone().filter(|(offset, _)| *offset == base);
        match rebuilt.map(|(_, snapshot)| snapshot).or(snapshot) {
            Some(snapshot) if base == end => self.ready = Some((end, snapshot)),
            None if index > 0 => {
                self.read(segments, end, index - 1, Stage::Snapshot(Box::default()), out);
            }
            snapshot => {
                let load =
                    |it| Producers::from_snapshot(base, &it, now.wall_ms, expiration_ms).ok();
                let state = snapshot.and_then(load).unwrap_or_else(|| Producers::empty(base));
                self.replay_from(segments, end, index, state, out);
            }
        }
    }

    fn replay_from(
        &mut self,
        segments: &Segments,
        end: Offset,
        from: usize,
        producers: Producers,
        out: &mut LogEffects,
    ) {
        if let Some(index) = (from..segments.index_from(end)).find(|it| segments[*it].bytes > 0) {
            let scanner = Scanner::headers(0, u64::from(segments[index].bytes), segments.tuning());
            let stage = Stage::Replay(Box::new((scanner, producers)));
            return self.read(segments, end, index, stage, out);
        }
        let partition = segments.partition();
        tracing::warn!(%partition, offset = %end, "rebuilt a missing or invalid producer snapshot");
        self.rebuilt = Some((end, producers.format_snapshot()));
        self.ready.clone_from(&self.rebuilt);
    }

    fn read(
        &mut self,
        segments: &Segments,
        end: Offset,
        index: usize,
        stage: Stage,
        out: &mut LogEffects,
    ) {
        let segment = &segments[index];
        let (file, (position, length)) = match &stage {
            Stage::Timestamp => {
                let position = u64::from(segment.time_entries - 1) * TIME_ENTRY_BYTES as u64;
                (segments.file(index, names::TIME_INDEX), (position, TIME_ENTRY_BYTES as u32))
            }
            Stage::Snapshot(it) => (segments.file(index, names::SNAPSHOT), it.0.next_read()),
            Stage::Replay(it) => {
                (segments.log_of(segment), it.0.next_read().expect("batches remain"))
            }
            Stage::Check(it) => (segments.log_of(segment), it.0.next_read().unwrap_or((0, 1))),
            Stage::Cancelled => unreachable!("a cancelled load reads nothing"),
        };
        out.push(FileEffect::Read { token: LogStep(Step::Upload), file, position, length });
        self.loading = Some(Box::new(Loading { end, base: segment.base, stage }));
    }
}

/// Returns whether the headers are valid and the batches lie below `end`.
fn add_runs((scanner, runs): &mut (Scanner, Runs), bytes: &[u8], end: Offset) -> bool {
    let walked = scanner.feed(bytes, |_, header, _| {
        let (epoch, offsets) = (header.leader_epoch, header.base_offset..header.next_offset());
        match runs.last_mut() {
            _ if offsets.end > end => return ControlFlow::Break(()),
            Some((_, run)) if offsets.start < run.end => return ControlFlow::Break(()),
            _ if epoch == LeaderEpoch::NONE => {}
            Some((last, run)) if *last == epoch => run.end = offsets.end,
            _ => runs.push((epoch, offsets)),
        }
        ControlFlow::Continue(())
    });
    walked == Ok(ControlFlow::Continue(()))
}
