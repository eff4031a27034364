//! The oldest segments are deleted during a round.

use super::*;

/// A round that has performed this many effects, unless it has ended by then.
fn round_after(effects: usize, group_bytes: u32) -> Option<Ledger> {
    let mut ledger = interleaved();
    ledger.bench.log.set_config(LogConfig { segment_bytes: group_bytes, ..config() });
    ledger.begin();
    let performed = (0..effects).take_while(|_| step(&mut ledger.bench, false)).count();
    (performed == effects).then_some(ledger)
}

fn delete_below(ledger: &mut Ledger, start: i64) {
    let Bench { log, now, out, .. } = &mut ledger.bench;
    log.delete_records(*now, Offset(start), out).expect("it reaches so far");
    assert_eq!(log.log_start_offset(), Offset(start));
    ledger.records.retain(|offset, _| *offset >= start);
}

/// The offsets that a consumer gets from `start` on.
fn offsets_from(ledger: &mut Ledger, start: i64) -> Vec<i64> {
    ledger.committed().iter().map(|it| it.0).filter(|it| *it >= start).collect()
}

#[test]
fn a_deletion_at_any_moment_leaves_the_result_of_the_round_as_it_is() {
    // Transactions are open at each of these offsets.
    for (start, group_bytes, needs_space) in
        [(11, 400, false), (11, 1_300, false), (20, 1_300, true), (28, 1_300, false)]
    {
        let mut undisturbed = round_after(0, group_bytes).expect("it has begun");
        undisturbed.bench.run();
        let first_dirty = undisturbed.bench.log.first_dirty_offset();
        let expected = offsets_from(&mut undisturbed, start);
        for effects in 0.. {
            let Some(mut ledger) = round_after(effects, group_bytes) else {
                assert!(effects > 40, "{effects}");
                break;
            };
            let case = format!("{start}, {group_bytes}, after {effects}");
            ledger.bench.log.set_needs_space(needs_space);
            delete_below(&mut ledger, start);
            while step(&mut ledger.bench, effects % 2 == 0 && !needs_space) {}
            assert_eq!(ledger.bench.log.first_dirty_offset(), first_dirty, "{case}");
            assert_eq!(offsets_from(&mut ledger, start), expected, "{case}");
            assert_eq!(files(&ledger.bench, ".cleaned"), 0, "{case}");
            ledger.reopen(ledger.bench.disk.clone(), ledger.killed());
            assert_eq!(offsets_from(&mut ledger, start), expected, "{case}");
        }
    }
}

#[test]
fn a_deletion_waits_for_its_group_unless_the_disk_is_full_or_the_whole_group_goes() {
    for (start, needs_space, waits) in [(11, false, true), (11, true, false), (50, false, false)] {
        // The first effect of the first group is done.
        let mut rounds = (0..).map_while(|effects| round_after(effects, 1_300));
        let mut ledger = rounds.find(|it| files(&it.bench, ".cleaned") > 0).expect("it copies");
        let segments = ledger.bench.log.segment_count();
        ledger.bench.log.set_needs_space(needs_space);
        delete_below(&mut ledger, start);
        assert_eq!(ledger.bench.log.segment_count() == segments, waits, "{start} {needs_space}");
    }
}
