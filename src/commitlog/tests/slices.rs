//! File slices stay valid while the log changes; `segments.rs` has the rules.

use base::{Offset, Uuid};
use bytes::Bytes;
use io_api::{FileSlice, Part};
use proptest::prelude::*;

use crate::tests::harness::Bench;
use crate::{LogConfig, ReadRequest};

/// A slice from `offset` to the end of its segment, with its present content.
fn plan(bench: &mut Bench, offset: Offset) -> (FileSlice, Bytes) {
    bench.log.clear_tail();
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
    bench.log.delete(Uuid([1; 16]), &mut bench.out);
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
                    now.mono = now.mono + LogConfig::default().file_delete_delay;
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
