//! The log start offset and the leader epochs through truncations and restarts.

use super::*;

fn deleted_below(start: i64) -> Bench {
    let mut bench = Bench::create(LogConfig::default());
    bench.log.assign_leader_epoch(bench.now, LeaderEpoch(4), &mut bench.out);
    for _ in 0..13 {
        bench.append(1, 10, 1_000).expect("there is room");
    }
    bench.run();
    bench.log.delete_records(bench.now, Offset(start), &mut bench.out).expect("it is in range");
    bench.run();
    bench
}

#[test]
fn a_truncation_below_the_log_start_lowers_it() {
    let mut bench = deleted_below(10);
    bench.log.truncate_to(bench.now, Offset(3), &mut bench.out, &mut bench.events);
    bench.run();
    assert_eq!((bench.log.log_start_offset(), bench.log.end_offset()), (Offset(3), Offset(3)));
    bench.append(1, 10, 2_000).expect("there is room");
    bench.run();
    assert_eq!(bench.consume(Offset(3), Offset(4), 1_000), [batch(Offset(3), 1, 10, 2_000)]);
}

/// Without an epoch, a leader could not detect that this replica has diverged.
#[test]
fn a_log_without_records_keeps_its_last_epoch_through_a_restart() {
    for (kept_bytes, new_epoch) in [(usize::MAX, 5), (0, 4)] {
        let mut bench = deleted_below(13);
        bench.log.assign_leader_epoch(bench.now, LeaderEpoch(new_epoch), &mut bench.out);
        bench.run();
        let records = bench.disk.files.get_mut(&Bench::path("00000000000000000000.log"));
        records.expect("it is the active segment").truncate(kept_bytes);
        let found = Checkpoints { log_start_offset: Offset(13), ..Checkpoints::default() };
        let log = Bench::open(bench.disk, LogConfig::default(), found).log;
        assert_eq!(log.end_offset(), Offset(13));
        assert_eq!(log.latest_leader_epoch(), Some(LeaderEpoch(new_epoch)));
    }
}

#[test]
fn a_truncation_leaves_no_epoch_beyond_the_log_end() {
    let mut bench = Bench::create(LogConfig::default());
    bench.append(2, 10, 1_000).expect("there is room");
    bench.log.assign_leader_epoch(bench.now, LeaderEpoch(4), &mut bench.out);
    bench.append(5, 10, 1_000).expect("there is room");
    bench.log.truncate_to(bench.now, Offset(4), &mut bench.out, &mut bench.events);
    bench.run();
    assert_eq!((bench.log.end_offset(), bench.log.latest_leader_epoch()), (Offset(2), None));
}

#[test]
fn dropping_an_epoch_without_records_rewrites_the_checkpoint_only_if_that_has_it() {
    // An epoch is written at once if all records were deleted.
    for (start, writes) in [(0, false), (13, true)] {
        let mut bench = deleted_below(start);
        bench.log.assign_leader_epoch(bench.now, LeaderEpoch(5), &mut bench.out);
        bench.run();
        bench.log.truncate_to(bench.now, Offset(13), &mut bench.out, &mut bench.events);
        assert_ne!(bench.log.latest_leader_epoch(), Some(LeaderEpoch(5)));
        assert_eq!(!bench.out.is_empty(), writes, "from {start}");
    }
}
