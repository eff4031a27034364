//! `max.compaction.lag.ms` on a log without appends.

use base::ExpiryGuard;

use super::*;

const LAG_MS: i64 = 10_000;

fn lagging() -> LogConfig {
    LogConfig { max_compaction_lag_ms: LAG_MS, ..config() }
}

/// A value and its tombstone in the active segment.
fn idle_log(config: LogConfig) -> (Bench, Model) {
    let (mut bench, mut model) = (Bench::create(config), Model::new());
    append(&mut bench, &mut model, &plain(&[(1, true)]));
    append(&mut bench, &mut model, &plain(&[(1, false)]));
    (bench, model)
}

fn rolls_after(bench: &mut Bench, ms: i64) -> bool {
    bench.now.wall_ms += ms;
    bench.now.mono = bench.now.mono + base::millis(ms);
    let before = bench.log.segment_count();
    bench.log.roll_for_compaction(bench.now, &mut bench.out);
    bench.run();
    bench.log.segment_count() > before
}

#[test]
fn only_a_compacted_log_that_is_certainly_overdue_is_rolled() {
    for (config, guard, passed_ms, rolls) in [
        (lagging(), ExpiryGuard::Off, LAG_MS, false),
        (lagging(), ExpiryGuard::Off, LAG_MS + 1, true),
        (lagging(), ExpiryGuard::Paused, HOUR_MS, false),
        (config(), ExpiryGuard::Off, 1_000 * HOUR_MS, false),
        (LogConfig { compact: false, ..lagging() }, ExpiryGuard::Off, HOUR_MS, false),
    ] {
        let (mut bench, _) = idle_log(config);
        bench.log.guard_expiry(guard);
        assert_eq!(rolls_after(&mut bench, passed_ms), rolls, "{guard:?} {passed_ms}");
        assert!(!rolls || !rolls_after(&mut bench, HOUR_MS), "an empty segment stays");
    }
}

#[test]
fn a_deleted_value_is_removed_after_both_lags_also_after_a_restart() {
    let config = LogConfig { min_compaction_lag_ms: LAG_MS / 2, ..lagging() };
    let (mut bench, mut model) = idle_log(config.clone());
    let deadline_ms = bench.now.wall_ms + LAG_MS;
    bench.now.wall_ms += LAG_MS;
    append(&mut bench, &mut model, &plain(&[(2, true)]));
    let (now, end) = (bench.now, bench.log.end_offset());
    let mut bench = Bench::open(bench.close(), config, clean());
    bench.now = now;
    assert!(rolls_after(&mut bench, 1));
    assert_eq!(bench.log.compaction_deadline_ms(), Some(deadline_ms));
    assert_eq!(bench.log.cleanable(bench.now, end, &mut bench.out), None, "a record is too new");
    assert!(!rolls_after(&mut bench, LAG_MS / 2));
    assert!(bench.log.cleanable(bench.now, end, &mut bench.out).is_some());
    clean_all(&mut bench);
    assert_eq!(Vec::from_iter(seen(&mut bench).iter().map(|it| it.0)), [1, 2]);
    assert_eq!(bench.log.compaction_deadline_ms(), None);
}

#[test]
fn records_with_old_timestamps_roll_a_log_once_per_lag() {
    let (mut bench, mut model) = idle_log(lagging());
    assert!(rolls_after(&mut bench, HOUR_MS));
    bench.now.wall_ms -= HOUR_MS;
    append(&mut bench, &mut model, &plain(&[(2, true)]));
    bench.now.wall_ms += HOUR_MS;
    assert!(!rolls_after(&mut bench, LAG_MS - 1));
    assert!(rolls_after(&mut bench, 1));
}
