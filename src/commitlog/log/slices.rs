//! Keeps file slices valid while the log changes under them.
//!
//! A slice can outlive its read by any amount of time: in the mesh, in a parked fetch, in a send
//! queue, or as page references that `sendfile` left in a socket, which nothing can take back. Two
//! rules ensure that it never delivers records appended after it was planned:
//!
//! 1. Readable bytes of a segment file are never overwritten. A truncated segment is rolled, and
//!    one that would become empty is deleted. A send beyond the new end of the file fails.
//! 2. A [`FileRef`] follows its file through every rename, or is revoked before its path can name
//!    another file.

use api::FileRef;
use base::{Now, Set};

use super::{Log, LogEffects};
use crate::names;
use crate::segment::Segment;

impl Log {
    /// Ends the segment that was truncated, so that appends go to a new file.
    pub(super) fn roll_after_truncation(&mut self, now: Now, out: &mut LogEffects) {
        if self.active().bytes > 0 {
            self.roll_at_end(now, out);
        }
    }

    /// Gives reloaded segments the references that existing slices hold.
    pub(super) fn carry_over_files(&self, reloaded: &mut [Segment]) {
        for old in &self.segments {
            match reloaded.binary_search_by_key(&old.base, |segment| segment.base) {
                Ok(index) if reloaded[index].bytes == old.bytes => {
                    reloaded[index].log = old.log.clone();
                }
                _ => old.log.revoke(),
            }
        }
    }

    /// Revokes the deleted files that `files` will replace when they get the `.deleted` suffix.
    pub(super) fn revoke_replaced_by(&self, files: &[FileRef]) {
        let target = |file: &FileRef| {
            let mut path = file.path().as_os_str().to_owned();
            path.push(names::DELETED);
            path
        };
        let targets: Set<_> = files.iter().map(target).collect();
        for (_, deleted) in &self.set_aside {
            if targets.contains(deleted.path().as_os_str()) {
                deleted.revoke();
            }
        }
    }

    /// Revokes every file: this log no longer tracks what happens to their paths.
    pub(super) fn revoke_files(&self) {
        self.segments.iter().for_each(|segment| segment.log.revoke());
        self.set_aside.iter().for_each(|(_, file)| file.revoke());
    }
}

impl Drop for Log {
    fn drop(&mut self) {
        self.revoke_files();
    }
}

#[cfg(test)]
mod tests {
    use api::{FileSlice, Part};
    use base::{Offset, Uuid};
    use bytes::Bytes;
    use proptest::prelude::*;

    use crate::tests::harness::Bench;
    use crate::{LogConfig, ReadRequest};

    /// A slice from `offset` to the end of its segment, with its present content.
    fn plan(bench: &mut Bench, offset: Offset) -> (FileSlice, Bytes) {
        bench.log.tail.clear();
        let up_to = bench.log.end_offset();
        let request = ReadRequest { offset, up_to, bytes_max: 1 << 20, at_least_one: true };
        let plan = bench.read(request).expect("the offset is in range");
        let [Part::File(slice)] = &plan.parts[..] else { panic!("{plan:?}") };
        (slice.clone(), bench.disk.bytes_of(slice))
    }

    /// What a driver sends that opens the file only now.
    fn delivered<'a>(bench: &'a Bench, slice: &FileSlice) -> &'a [u8] {
        let file = bench.disk.files.get(&*slice.file.path()).filter(|_| !slice.file.is_revoked());
        let rest = file.and_then(|file| file.get(slice.position as usize..)).unwrap_or_default();
        &rest[..rest.len().min(slice.length as usize)]
    }

    /// Appends batches of two records that differ from all earlier ones.
    fn append(bench: &mut Bench, batches: usize) {
        for _ in 0..batches {
            bench.now.wall_ms += 1;
            bench.append(2, 50, bench.now.wall_ms).expect("there is room");
            bench.run();
        }
    }

    fn truncate(bench: &mut Bench, offset: i64) {
        bench.log.truncate_to(bench.now, Offset(offset), &mut bench.out, &mut bench.events);
        bench.run();
    }

    #[test]
    fn a_slice_ends_at_the_truncation_point_after_a_refill() {
        let mut bench = Bench::create(LogConfig::default());
        append(&mut bench, 4);
        let (slice, content) = plan(&mut bench, Offset(0));
        truncate(&mut bench, 4);
        append(&mut bench, 4);
        assert_eq!(delivered(&bench, &slice), &content[..content.len() / 2]);
        assert_eq!(bench.consume(Offset(0), Offset(12), 1 << 20).len(), 6);
    }

    #[test]
    fn a_slice_below_the_truncation_point_follows_later_renames() {
        let mut bench = Bench::create(LogConfig::default());
        append(&mut bench, 2);
        let (slice, content) = plan(&mut bench, Offset(0));
        append(&mut bench, 2);
        truncate(&mut bench, 4);
        bench.log.remove(Uuid([1; 16]), &mut bench.out);
        bench.run();
        assert_eq!(delivered(&bench, &slice), content);
    }

    #[test]
    fn a_slice_does_not_reach_the_next_log_in_its_directory() {
        let mut bench = Bench::create(LogConfig::default());
        append(&mut bench, 2);
        let (slice, _) = plan(&mut bench, Offset(0));
        bench = Bench::create(LogConfig::default());
        append(&mut bench, 2);
        assert_eq!(delivered(&bench, &slice), b"");
    }

    #[test]
    fn a_slice_does_not_reach_a_later_deleted_file_of_the_same_name() {
        for (log_start_offset, truncate_to) in [(0, 0), (0, 1), (3, 2)] {
            let mut bench = Bench::create(LogConfig::default());
            append(&mut bench, 4);
            let (slice, content) = plan(&mut bench, Offset(0));
            truncate(&mut bench, 0);
            append(&mut bench, 4);
            assert_eq!(delivered(&bench, &slice), content);
            let start = Offset(log_start_offset);
            bench.log.delete_records(bench.now, start, &mut bench.out).expect("in range");
            truncate(&mut bench, truncate_to);
            assert_eq!(delivered(&bench, &slice), b"");
        }
    }

    proptest! {
        #[test]
        fn no_slice_delivers_records_appended_after_it_was_planned(
            steps in prop::collection::vec((0..4, 0..12_i64), 1..10),
        ) {
            let mut bench = Bench::create(LogConfig { segment_bytes: 600, ..LogConfig::default() });
            let mut planned = Vec::new();
            append(&mut bench, 6);
            for (action, offset) in steps {
                let (start, end) = (bench.log.log_start_offset(), bench.log.end_offset());
                planned.extend((start.0..end.0).step_by(4).map(|at| plan(&mut bench, Offset(at))));
                let Bench { log, now, out, events, .. } = &mut bench;
                match action {
                    0 => log.delete_records(*now, Offset(offset).min(end), out).expect("in range"),
                    1 => {
                        now.mono = now.mono + log.config.file_delete_delay;
                        log.on_timer(*now, out, events);
                    }
                    _ => log.truncate_to(*now, Offset(offset), out, events),
                }
                bench.run();
                append(&mut bench, 4);
                for (slice, content) in &planned {
                    prop_assert!(content.starts_with(delivered(&bench, slice)), "{slice:?}");
                }
            }
        }
    }
}
