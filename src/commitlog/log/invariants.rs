//! Invariants across the components of a log. None depends on client input or file contents: a
//! violation is a bug, and continuing could lose records.

use super::Log;

impl Log {
    /// After a write, a sync, a roll, a seal, a swap or a move of the log start offset.
    pub(super) fn assert_offsets(&self) {
        let (partition, start, end) =
            (self.partition(), self.local_log_start_offset(), self.end_offset());
        let (first, active) = (self.segments[0].base, self.segments.active().base);
        let (flushed, written) = (self.flushed_end_offset(), self.written_end_offset());
        assert!(
            [first.max(self.log_start_offset()), start, written, end].is_sorted(),
            "{partition}: first segment {first}, log start {start}, written {written}, end {end}"
        );
        assert!(flushed <= written, "{partition}: synced to {flushed}, written to {written}");
        assert!(active <= end, "{partition}: the active segment {active} is beyond the end {end}");
        let (point, sealed) = (self.recovery_point(), self.sealer.sealed_end(&self.segments));
        assert!(
            point <= sealed.min(flushed),
            "{partition}: recovery point {point}, sealed to {sealed}, synced to {flushed}"
        );
    }

    /// After recovery and after a truncation: nothing describes offsets beyond the log end.
    pub(super) fn assert_loaded(&self) {
        self.assert_offsets();
        let (partition, end) = (self.partition(), self.end_offset());
        assert!(
            self.segments.is_sorted_by(|earlier, later| earlier.base < later.base),
            "{partition}: the segments are out of order"
        );
        let epoch = self.epochs.entries().last();
        assert!(
            epoch.is_none_or(|(_, start)| *start <= end),
            "{partition}: leader epoch {epoch:?} starts beyond the log end {end}"
        );
        let aborted = self.aborted.between(end, base::Offset(i64::MAX));
        assert!(aborted.is_empty(), "{partition}: {aborted:?} is beyond the log end {end}");
        let dirty = self.first_dirty_offset();
        assert!(dirty <= Some(end), "{partition}: compacted to {dirty:?}, log end {end}");
    }
}
