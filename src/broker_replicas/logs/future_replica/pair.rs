//! Operations that involve both logs of a move.

use base::{Offset, Token};
use io_api::FileEffect;

use crate::context::Context;
use crate::files::{FileStep, MoveStep, ReplicaStep};
use crate::logs::log_set::LogSet;
use crate::logs::managed_log::AckLimit;

/// A log and its future replica.
#[derive(Clone, Copy, Debug)]
pub(super) struct LogPair {
    pub(super) source: Token,
    pub(super) future: Token,
}

/// How much of a newly opened future replica matches its source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reusable {
    All,
    Below(Offset),
    Nothing,
}

impl LogPair {
    pub(super) fn submit(self, cx: &mut Context<'_>, effect: FileEffect<MoveStep>) {
        let Self { source, future } = self;
        let name = |step| FileStep::Replica(ReplicaStep::Move { source, future, step });
        cx.files.file(cx.effects, effect, name);
    }

    /// Prepares both logs for copying. `None` while either is loading or the source is compacted.
    /// `compacted_end` is the source's first dirty offset at the time of an earlier copy.
    pub(super) fn prepare(
        self,
        cx: &mut Context<'_>,
        logs: &mut LogSet,
        compacted_end: Option<Offset>,
    ) -> Option<Reusable> {
        let source = &logs[self.source];
        if !source.is_open()
            || source.is_truncating()
            || source.awaits_repair()
            || !logs[self.future].is_open()
        {
            return None;
        }
        // Compaction would replace the segments under the copy position.
        logs.run(cx, self.source, |log, _, effects, _| log.stop_cleaning(effects));
        if logs[self.source].is_cleaning() {
            return None;
        }
        let first_dirty = logs[self.source].first_dirty_offset();
        if compacted_end.is_some() && first_dirty > compacted_end {
            // The copy would keep removed records for ever, and perhaps lack their tombstones.
            return Some(Reusable::Nothing);
        }
        logs[self.future].set_first_dirty_offset(first_dirty);

        let (source, future) = (&logs[self.source], &logs[self.future]);
        let end = future.end_offset();
        // The source may have fewer records of the future's latest epoch.
        let epoch_end = future.latest_leader_epoch().map(|it| source.end_offset_for_epoch(it).1);
        let epoch_end = epoch_end.filter(|offset| offset.0 >= 0).unwrap_or(end);
        let common = end.min(epoch_end).min(source.written_end_offset());
        let is_contiguous = future.log_start_offset() <= source.log_start_offset()
            && future.local_log_start_offset() <= source.local_log_start_offset()
            && common >= source.copy_start().1;
        Some(match is_contiguous {
            true if common == end => Reusable::All,
            true if common > future.copy_start().1 => Reusable::Below(common),
            _ => Reusable::Nothing,
        })
    }

    /// Whether the future is synced up to `offset`. Requests a sync once it is written that far.
    pub(super) fn has_stored(self, logs: &mut LogSet, offset: Offset) -> bool {
        logs[self.future].written_end_offset() >= offset && self.sync_to(logs, offset)
    }

    /// Whether the future is synced up to `offset`. Requests a sync otherwise.
    pub(super) fn sync_to(self, logs: &mut LogSet, offset: Offset) -> bool {
        let is_synced = logs[self.future].flushed_end_offset() >= offset;
        if !is_synced {
            logs[self.future].force_sync();
            logs.schedule_flush(self.future);
        }
        is_synced
    }

    pub(super) fn copy_high_watermark(self, logs: &mut LogSet) {
        let offset = logs[self.source].high_watermark().min(logs[self.future].written_end_offset());
        logs[self.future].set_high_watermark(offset);
    }

    /// Lets the source acknowledge only what the future has.
    pub(super) fn update_ack_limit(self, logs: &mut LogSet) {
        let future = &logs[self.future];
        let (written, synced) = (future.written_end_offset(), future.flushed_end_offset());
        logs[self.source].set_ack_limit(Some(AckLimit { written, synced }));
        if logs[self.source].awaits_sync_beyond(synced) {
            self.sync_to(logs, written);
        }
    }

    /// Starts deferred seals and deletions. On a busy disk, the next could otherwise always be due
    /// before the previous one has had its turn. Both logs also stop using their journals.
    pub(super) fn finish_maintenance(self, cx: &mut Context<'_>, logs: &mut LogSet) {
        for token in [self.source, self.future] {
            logs.leave_journal(cx, token);
            if logs[token].awaits_maintenance() {
                logs.run(cx, token, |log, now, effects, _| log.maintain(now, effects));
            }
        }
    }

    /// Gives a fully copied future the offsets and leader epochs of its source. Returns whether
    /// the logs are identical, synced and idle.
    pub(super) fn converge(self, cx: &mut Context<'_>, logs: &mut LogSet) -> bool {
        let (source, future) = (&logs[self.source], &logs[self.future]);
        let (start, end) = (source.log_start_offset(), source.end_offset());
        if source.written_end_offset() != end
            || (future.end_offset() < end && !future.is_quiescent())
        {
            return false;
        }
        let epochs = source.leader_epochs().to_vec();
        logs.run(cx, self.future, |log, now, effects, _| {
            log.skip_to(now, end, effects);
            if log.log_start_offset() < start {
                log.delete_records(now, start, effects).expect("the offset is within the log");
            }
            log.adopt_epochs(now, epochs, effects);
        });
        let is_synced = self.sync_to(logs, end);
        let (source, future) = (&logs[self.source], &logs[self.future]);
        is_synced
            && (future.log_start_offset(), future.end_offset()) == (start, end)
            && (source.is_quiescent() || source.is_out_of_space())
            && future.is_quiescent()
    }
}
