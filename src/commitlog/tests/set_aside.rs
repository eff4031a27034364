//! Truncations of committed records.

use super::*;
use crate::{CopyRoom, MeasuredSpace, SetAsideFiles};

/// Truncates three segments of two committed batches each.
fn truncate(
    offset: i64,
    is_full: bool,
    (batches_max, room): (u64, Option<CopyRoom>),
    fault: impl Fn(&mut Disk),
) -> Bench {
    let size = batch(Offset(0), 1, 10, 1_000).size() as u32;
    let mut bench = Bench::create(LogConfig { segment_bytes: 2 * size, ..LogConfig::default() });
    for _ in 0..6 {
        bench.append(1, 10, 1_000).expect("there is room");
        bench.run();
    }
    fault(&mut bench.disk);
    let files = SetAsideFiles::new(batches_max * u64::from(size));
    files.set_room(Bench::path("").parent().expect("a log directory"), room.unwrap_or_default());
    bench.log.set_truncated_aside(Offset(offset)..Offset(6), files);
    let start = if is_full { Log::truncate_fully_and_start_at } else { Log::truncate_to };
    start(&mut bench.log, bench.now, Offset(offset), &mut bench.out, &mut bench.events);
    bench.run();
    bench
}

/// The offsets in each file, such as `1|23|`.
fn kept(disk: &Disk) -> String {
    let files =
        disk.files.iter().filter(|(path, _)| path.extension() == Some("set-aside".as_ref()));
    let offsets = files.map(|(_, content)| {
        let batches = Batches::new(Bytes::from(content.clone())).map(|it| it.expect("it is valid"));
        String::from_iter(batches.map(|it| it.header().base_offset.to_string()))
    });
    Vec::from_iter(offsets).join("|")
}

#[test]
fn removed_batches_are_kept_as_far_as_the_limit_and_the_disk_allow() {
    // The offset, whether the log is emptied, the limit, what the disk refuses, and the result.
    for case @ (offset, is_full, limit, refused, expected) in [
        (1, false, 9, "", "1|23|45"),
        (2, false, 9, "", "23|45"),
        (0, false, 9, "", "01|23|45"),
        (3, true, 9, "", "01|23|45"),
        (1, false, 3, "", "1||45"),
        (1, false, 0, "", "||"),
        (1, false, 9, "rename", "1|23|45"),
        (1, false, 9, "write", "|23|45"),
    ] {
        let fault = |disk: &mut Disk| disk.failing = Some((refused, IoErrorKind::NoSpace));
        let mut bench = truncate(offset, is_full, (limit, None), fault);
        assert_eq!(bench.events.last(), Some(&LogEvent::CommittedRemoved), "{case:?}");
        bench.disk.failing = None;
        bench.log.finish_truncation(&mut bench.out);
        bench.run();
        bench.run_timer();
        assert_eq!((bench.log.state(), bench.log.end_offset()), (LogState::Open, Offset(offset)));
        assert_eq!(kept(&bench.disk), expected, "{case:?}");
    }
}

#[test]
fn a_copy_needs_room_beyond_the_margin_unless_the_reserve_shelters_it() {
    // A copy must leave 750 bytes.
    for case @ (usable_bytes, sheltered_bytes, refused, expected) in [
        (900, 0, "", "1|23|45"),
        (760, 0, "", "|23|45"),
        (0, 1_000, "", "1|23|45"),
        (760, 0, "rename", "||"),
    ] {
        let (room, space) =
            (CopyRoom::default(), io_api::Space { total_bytes: 8_000, usable_bytes });
        let (reserve_bytes, return_bytes) = (0, 0);
        room.on_measured(Some(MeasuredSpace {
            space,
            reserve_bytes,
            return_bytes,
            sheltered_bytes,
        }));
        let fault = |disk: &mut Disk| disk.failing = Some((refused, IoErrorKind::NoSpace));
        assert_eq!(kept(&truncate(1, false, (9, Some(room)), fault).disk), expected, "{case:?}");
    }
}

#[test]
fn a_segment_is_not_truncated_if_its_copy_fails() {
    let faults: [fn(&mut Disk); 2] = [
        |disk| disk.failing = Some(("write", IoErrorKind::Other)),
        |disk| disk.false_end = Some((Bench::path("00000000000000000004.log"), 100)),
    ];
    for fault in faults {
        let bench = truncate(5, false, (9, None), fault);
        assert!(bench.disk.files.keys().any(|it| it.extension() == Some("set-aside".as_ref())));
        assert_eq!((bench.log.state(), bench.disk.batches().len()), (LogState::Failed, 6));
    }
}

#[test]
fn the_files_outlast_a_log_that_is_deleted_before_its_reload() {
    let mut bench = truncate(1, false, (9, None), |_| {});
    bench.log.delete(Uuid([1; 16]), &mut bench.out);
    bench.log.finish_truncation(&mut bench.out);
    bench.run();
    bench.run_timer();
    assert_eq!(bench.events.last(), Some(&LogEvent::Deleted));
    assert_eq!(kept(&bench.disk), "1|23|45");
}
