//! Seals rolled segments, oldest first: writes their indexes, syncs their files, and then writes
//! the producer snapshot, whose presence proves that the segment is complete (decision 0013).

use std::collections::VecDeque;

use base::Offset;
use io_api::{IoResult, Tunable};

use crate::aborted::Aborted;
use crate::names;
use crate::producers::{Producers, Snapshot, SnapshotWriter};
use crate::segments::{Rolled, Segments};
use crate::step::{LogEffects, LogStep, Step};

/// Unsealed segments at which appends should wait. Each holds its indexes and a producer snapshot.
const UNSEALED_MAX: Tunable = Tunable::new("unsealed segments", 1, 16);

#[derive(Debug, Default)]
pub(crate) struct Sealer {
    queue: VecDeque<Unsealed>,
}

#[derive(Debug)]
struct Unsealed {
    rolled: Rolled,
    /// The producer state at the end of the segment.
    snapshot: Option<Snapshot>,
    stage: Stage,
}

#[derive(Debug)]
enum Stage {
    Waiting,
    /// It has had its turn, and waits for its write-back.
    WritingBack,
    /// With `is_refused`, the disk was full and the segment returns to `Waiting`.
    Syncing {
        outstanding: u32,
        is_refused: bool,
    },
    Synced,
    WritingSnapshot(SnapshotWriter),
}

impl Sealer {
    pub(crate) fn push(&mut self, rolled: Rolled, snapshot: Option<Snapshot>) {
        debug_assert!(
            self.queue.back().is_none_or(|last| last.rolled.base < rolled.base),
            "segments are sealed once each, in offset order"
        );
        self.queue.push_back(Unsealed { rolled, snapshot, stage: Stage::Waiting });
    }

    #[inline]
    pub(crate) fn is_behind(&self, segments: &Segments) -> bool {
        self.queue.len() >= UNSEALED_MAX.count(segments.tuning())
    }

    /// The base offset of the oldest rolled segment that is not sealed.
    pub(crate) fn oldest(&self) -> Option<Offset> {
        self.queue.front().map(|unsealed| unsealed.rolled.base)
    }

    /// The offset at which the sealed segments end.
    pub(crate) fn sealed_end(&self, segments: &Segments) -> Offset {
        self.oldest().unwrap_or_else(|| segments.active().base)
    }

    pub(crate) fn is_in_flight(&self) -> bool {
        let stage = self.queue.front().map(|unsealed| &unsealed.stage);
        matches!(stage, Some(Stage::Syncing { .. } | Stage::WritingSnapshot(_)))
    }

    /// Whether one segment is queued, and its seal has not begun.
    pub(crate) fn is_unstarted(&self) -> bool {
        self.queue.len() == 1 && matches!(self.queue[0].stage, Stage::Waiting)
    }

    /// The seal of the oldest segment is no longer deferred.
    pub(crate) fn start(&mut self) {
        if let Some(Unsealed { stage: stage @ Stage::Waiting, .. }) = self.queue.front_mut() {
            *stage = Stage::WritingBack;
        }
    }

    pub(crate) fn awaits_write_back(&self) -> bool {
        self.queue.front().is_some_and(|oldest| matches!(oldest.stage, Stage::WritingBack))
    }

    /// [`Self::oldest`], unless its files are being synced.
    pub(crate) fn next(&self) -> Option<Offset> {
        let oldest = self.queue.front().filter(|it| !matches!(it.stage, Stage::Syncing { .. }));
        oldest.map(|unsealed| unsealed.rolled.base)
    }

    /// Starts the next stage of the oldest segment. Returns false if that was deleted meanwhile.
    pub(crate) fn advance(
        &mut self,
        segments: &mut Segments,
        aborted: &Aborted,
        out: &mut LogEffects,
    ) -> bool {
        let Unsealed { rolled, snapshot, stage } =
            self.queue.front_mut().expect("a segment is queued");
        let base = rolled.base;
        let Some(index) = segments.index_of(base) else {
            self.queue.pop_front();
            return false;
        };
        debug_assert_eq!(
            segments.written_bytes(index),
            segments[index].bytes,
            "only a fully written segment is sealed"
        );
        debug_assert!(
            snapshot.as_ref().is_none_or(|it| it.offset == segments.end_of(index)),
            "a producer snapshot describes the end of its segment"
        );
        let aborted = aborted.between(base, segments.end_of(index));
        let (segment, directory) = segments.edit(index);
        match (&*stage, snapshot) {
            (Stage::Waiting | Stage::WritingBack, _) => {
                let token = LogStep(Step::Seal(base));
                let outstanding = segment.write_aborted(directory, aborted, token, out)
                    + segment.seal(directory, &rolled.index, token, out);
                *stage = Stage::Syncing { outstanding, is_refused: false };
            }
            (Stage::Synced, Some(Snapshot { offset, content, .. })) => {
                let path = names::segment_file(directory, *offset, names::SNAPSHOT);
                let (content, token) = (content.clone(), LogStep(Step::Snapshot(base)));
                *stage = Stage::WritingSnapshot(SnapshotWriter::start(path, content, token, out));
            }
            _ => {}
        }
        true
    }

    /// Whether a full disk has refused an effect of the current attempt to sync a segment.
    pub(crate) fn was_refused(&self) -> bool {
        let stage = self.queue.front().map(|unsealed| &unsealed.stage);
        matches!(stage, Some(Stage::Syncing { is_refused: true, .. }))
    }

    /// Takes an outcome of [`Stage::Syncing`]. After the last one, returns whether the segment is
    /// sealed.
    pub(crate) fn on_synced(&mut self, base: Offset, was_refused: bool) -> Option<bool> {
        let oldest = self.queue.front_mut().filter(|it| it.rolled.base == base)?;
        let Stage::Syncing { outstanding, is_refused } = &mut oldest.stage else { return None };
        (*outstanding, *is_refused) = (*outstanding - 1, *is_refused || was_refused);
        if *outstanding > 0 {
            return None;
        }
        let is_synced = !*is_refused;
        oldest.stage = if is_synced { Stage::Synced } else { Stage::Waiting };
        Some(is_synced && oldest.snapshot.is_none())
    }

    /// Takes an outcome of [`Stage::WritingSnapshot`]. Returns whether the segment is sealed.
    pub(crate) fn on_snapshot(
        &mut self,
        base: Offset,
        result: IoResult<()>,
        out: &mut LogEffects,
    ) -> IoResult<bool> {
        let oldest = self.queue.front_mut().filter(|it| it.rolled.base == base);
        let Some(Unsealed { stage, .. }) = oldest else { return Ok(false) };
        let Stage::WritingSnapshot(file) = stage else { return Ok(false) };
        let result = file.on_done(result, LogStep(Step::Snapshot(base)), out);
        result.inspect_err(|_| *stage = Stage::Synced)
    }

    /// Removes the oldest segment, which is sealed.
    pub(crate) fn pop(&mut self) -> Rolled {
        let oldest = self.queue.pop_front().expect("a segment is being sealed");
        assert!(
            matches!(oldest.stage, Stage::Synced | Stage::WritingSnapshot(_)),
            "a segment counts as sealed only after its files are synced"
        );
        oldest.rolled
    }

    /// Undoes the rolls of the segments from `base` on, and returns the oldest of them.
    pub(crate) fn roll_back(&mut self, base: Offset, producers: &mut Producers) -> Option<Rolled> {
        let mut oldest = None;
        while let Some(unsealed) = self.queue.pop_back_if(|it| it.rolled.base >= base) {
            debug_assert!(
                matches!(unsealed.stage, Stage::Waiting),
                "a roll is undone only before its seal begins"
            );
            if let Some(snapshot) = unsealed.snapshot {
                producers.set_snapshot_end(snapshot.before);
            }
            oldest = Some(unsealed.rolled);
        }
        oldest
    }
}
