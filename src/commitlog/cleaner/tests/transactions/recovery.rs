//! Transactions through crashes and truncations, and the `.txnindex` of the active segment.

use super::*;
use crate::aborted;

const INDEX: &str = "00000000000000000000.txnindex";

fn one_segment() -> LogConfig {
    LogConfig { segment_bytes: 1 << 20, ..config() }
}

impl Ledger {
    fn abort_one(&mut self) {
        self.write(Some(1), &[(0, true)]);
        self.end(1, false, true);
    }

    fn truncate_to(&mut self, offset: Offset) {
        let Bench { log, now, out, events, .. } = &mut self.bench;
        log.truncate_to(*now, offset, out, events);
    }

    fn active_base(&self) -> Offset {
        self.bench.log.recovery_point()
    }
}

/// The offsets of the markers in the first segment's `.txnindex`.
fn indexed(disk: &Disk) -> Vec<i64> {
    let entries = aborted::parse(&disk.files[&Bench::path(INDEX)], Offset(0));
    entries.expect("the file is intact").iter().map(|it| it.last_offset.0).collect()
}

/// A transaction spans a roll, and compaction has removed all of it. The policy is `delete` again.
fn with_vanished_transaction() -> Ledger {
    let mut ledger = Ledger::new(LogConfig { delete_retention_ms: 0, ..config() });
    ledger.write(Some(1), &[(0, true)]);
    // These survive, so that the segments are not merged.
    ledger.write(None, &std::array::from_fn::<_, 10, _>(|key| (10 + key as u8, true)));
    ledger.write(None, &std::array::from_fn::<_, 6, _>(|key| (30 + key as u8, true)));
    ledger.end(1, false, true);
    ledger.write(None, &[(50, true)]);
    ledger.write(None, &std::array::from_fn::<_, 10, _>(|key| (60 + key as u8, true)));
    for _ in 0..4 {
        ledger.bench.now.wall_ms += 1;
        ledger.roll();
        ledger.clean();
    }
    assert!(ledger.bench.disk.files.contains_key(&Bench::path("00000000000000000011.snapshot")));
    assert!(ledger.left(19).ends_with("16 [-17] 18"), "{}", ledger.left(19));
    ledger.config.compact = false;
    ledger
}

#[test]
fn a_crash_after_compaction_keeps_the_gaps_and_reopens_no_transaction() {
    let mut ledger = with_vanished_transaction();
    let end = ledger.bench.log.end_offset();
    for recovery_point in [Offset(0), Offset(11)] {
        let found = Checkpoints { recovery_point, ..Checkpoints::default() };
        ledger.reopen(ledger.bench.disk.clone(), found);
        assert_eq!((ledger.bench.log.end_offset(), ledger.last_stable_offset()), (end, end));
    }
}

#[test]
fn a_truncation_to_a_base_offset_keeps_the_producer_state_there() {
    let mut ledger = with_vanished_transaction();
    // The segment that has lost the marker becomes the last one with records.
    let names = ledger.bench.disk.files.keys().filter_map(|path| path.file_name()?.to_str());
    let mut segments = names.filter_map(crate::parse_segment_file).filter(|it| it.1 == ".log");
    let (base, _) = segments.find(|it| it.0 > Offset(11)).expect("the log has rolled");
    ledger.truncate_to(base);
    let config = ledger.config.clone();
    ledger.bench.at_every_step(|log, disk| {
        let found = Checkpoints { first_dirty: log.first_dirty_offset(), ..Checkpoints::default() };
        let mut killed = Bench::open(disk, config.clone(), found).log;
        assert_eq!(killed.first_unstable_offset(killed.end_offset()), None);
    });
    assert_eq!((ledger.bench.log.end_offset(), ledger.last_stable_offset()), (base, base));
    let coordinator_epoch = ledger.bench.log.producer(ProducerId(1)).map(|it| it.coordinator_epoch);
    assert_eq!(coordinator_epoch, Some(3), "only the snapshot still knows the marker");
}

#[test]
fn a_truncation_into_a_compacted_segment_reopens_no_vanished_transaction() {
    let mut ledger = with_vanished_transaction();
    ledger.truncate_to(Offset(18));
    ledger.bench.run();
    assert_eq!(ledger.last_stable_offset(), Offset(18));
}

#[test]
fn compaction_continues_after_a_crash_with_aborted_batches_below_the_log_start() {
    // The log starts behind the transaction, before its marker, and between its batches.
    for start in [3, 2, 1] {
        let mut ledger = Ledger::new(config());
        ledger.write(Some(1), &[(0, true)]);
        ledger.abort_one();
        ledger.write(None, &[(1, true)]);
        ledger.roll();
        let found = Checkpoints { log_start_offset: Offset(start), ..Checkpoints::default() };
        ledger.reopen(ledger.bench.disk.clone(), found);
        ledger.clean();
        assert_eq!(ledger.bench.log.first_dirty_offset(), Some(ledger.active_base()), "{start}");
        assert_eq!(ledger.committed()[0].0, 3, "{start}");
    }
}

#[test]
fn the_index_follows_the_written_markers_through_crashes_and_truncations() {
    let mut ledger = Ledger::new(one_segment());
    (0..2).for_each(|_| ledger.abort_one());
    assert_eq!(indexed(&ledger.bench.disk), [1, 3]);
    let mut torn = ledger.bench.disk.clone();
    torn.files.get_mut(&Bench::path(INDEX)).expect("it was written").truncate(40);
    ledger.reopen(torn, Checkpoints::default());
    ledger.abort_one();
    assert_eq!(indexed(&ledger.bench.disk), [1, 3, 5]);
    let now = ledger.bench.now;
    ledger.bench = Bench { now, ..Bench::open(ledger.bench.close(), one_segment(), clean()) };
    ledger.abort_one();
    assert_eq!(indexed(&ledger.bench.disk), [1, 3, 5, 7]);
    ledger.truncate_to(Offset(6));
    ledger.bench.at_every_step(|log, disk| {
        if disk.files.contains_key(&Bench::path("00000000000000000006.log")) {
            assert_eq!((indexed(&disk), log.end_offset()), (vec![1, 3, 5], Offset(6)));
        }
    });
}

#[test]
fn a_full_disk_leaves_whole_entries_and_only_those_of_written_markers() {
    let mut ledger = Ledger::new(one_segment());
    (0..3).for_each(|_| ledger.abort_one());
    let batches = ledger.batches(Offset(6));
    let mut bench = Bench::create(one_segment());
    let append = |bench: &mut Bench, range: std::ops::Range<usize>| {
        let batches: Vec<_> = batches[range].iter().map(appended).collect();
        bench.log.append(bench.now, &batches).expect("it is open");
    };
    append(&mut bench, 0..2);
    bench.run();
    append(&mut bench, 2..4);
    bench.run_some(1);
    append(&mut bench, 4..6);
    bench.disk.failing = Some(("write", IoErrorKind::NoSpace));
    bench.run();
    assert_eq!((bench.log.end_offset(), indexed(&bench.disk)), (Offset(4), vec![1]));
    bench.disk.failing = None;
    bench.run_timer();
    assert_eq!(indexed(&bench.disk), [1, 3]);
}

#[test]
fn a_small_read_after_a_restart_lists_few_aborted_transactions_and_all_of_its_own() {
    for has_rolled in [false, true] {
        let mut ledger = Ledger::new(LogConfig { index_interval_bytes: 1 << 20, ..one_segment() });
        (0..100).for_each(|_| ledger.abort_one());
        if has_rolled {
            ledger.bench.now.wall_ms += ledger.config.segment_ms + 1;
            ledger.roll();
        }
        let mut bench = Bench::open(ledger.bench.close(), ledger.config, clean());
        let (mut offset, up_to) = (Offset(0), Offset(200));
        while offset < up_to {
            let request = ReadRequest { offset, up_to, bytes_max: 1_000, at_least_one: true };
            let read = bench.log.read_committed(request, &mut bench.out).expect("it is in range");
            bench.run();
            let Read::Plan(plan) = read else { continue };
            let listed = bench.log.aborted_transactions(offset, plan.below);
            let listed: Vec<_> = listed.map(|it| it.first_offset).collect();
            assert!(listed.len() <= 30, "{} from {offset}, rolled: {has_rolled}", listed.len());
            for batch in Batches::new(bench.bytes_of(&plan)).map_while(Result::ok) {
                let header = batch.header();
                assert!(header.is_control() || listed.contains(&header.base_offset));
                offset = header.next_offset();
            }
        }
    }
}
