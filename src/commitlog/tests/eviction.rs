//! What a log drops from the page cache.

use super::*;

/// Appends and writes back ten batches of just over 1 MiB. Returns the evicted ranges in MiB.
fn evicted(config: LogConfig, is_leader: bool, read_after: Option<i64>) -> Vec<(u64, u64)> {
    evicted_of(0..10, config, is_leader, read_after)
}

/// Memory is short during the last batches, whose offsets are `shortage`.
fn evicted_of(
    shortage: std::ops::Range<i64>,
    config: LogConfig,
    is_leader: bool,
    read_after: Option<i64>,
) -> Vec<(u64, u64)> {
    let (mut bench, mut ranges) = (Bench::create(config), Vec::new());
    for offset in 0..shortage.end {
        bench.log.set_memory_short(shortage.contains(&offset));
        let append = if is_leader { Log::append } else { Log::append_copied };
        let batches = [appended(&batch(Offset(offset), 1, 1 << 20, 1_000))];
        append(&mut bench.log, bench.now, &batches).expect("there is room");
        bench.run();
        if read_after == Some(offset) {
            bench.read(read_at(offset, 1)).expect("the log has it");
        }
        bench.log.write_back(&mut bench.out);
        for effect in std::mem::take(&mut bench.out) {
            let (step, outcome) = bench.disk.perform(effect).expect("it is a write-back");
            bench.log.on_file(bench.now, step, outcome, &mut bench.out, &mut bench.events);
        }
        ranges.extend(bench.out.drain(..).map(|effect| match effect {
            FileEffect::Advise { position, length, advice: io_api::Advice::DontNeed, .. } => {
                (position >> 20, (position + length) >> 20)
            }
            other => panic!("{other:?}"),
        }));
    }
    ranges
}

#[test]
fn only_the_unread_part_of_a_followers_log_is_evicted() {
    let config = LogConfig::default;
    assert_eq!(evicted(config(), false, None), [(0, 2), (2, 4), (4, 6)]);
    assert_eq!(evicted(config(), false, Some(4)), [(5, 6)]);
    assert_eq!(evicted(config(), false, Some(9)), [(0, 2), (2, 4)]);
    assert_eq!(evicted(config(), true, None), []);
    assert_eq!(evicted(LogConfig { compact: true, ..config() }, false, None), []);
}

#[test]
fn the_end_of_a_rolled_segment_is_evicted_once_the_next_one_has_grown() {
    let config = || LogConfig { segment_bytes: 8 << 20, ..LogConfig::default() };
    assert_eq!(evicted_of(0..12, config(), false, None), [(0, 2)]);
    assert_eq!(evicted_of(0..14, config(), false, None), [(0, 2), (2, 7), (0, 2)]);
    assert_eq!(evicted_of(0..14, config(), false, Some(4)), [(5, 7), (0, 2)]);
    assert_eq!(evicted_of(0..14, config(), false, Some(7)), [(0, 2), (1, 2)]);
}

#[test]
fn what_was_written_with_plenty_of_memory_stays_cached() {
    assert_eq!(evicted_of(10..10, LogConfig::default(), false, None), []);
    assert_eq!(evicted_of(9..16, LogConfig::default(), false, None), [(9, 10), (10, 12)]);
}
