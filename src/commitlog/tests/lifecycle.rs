//! Truncation, renaming and deletion when they overlap on a full disk.

use super::*;

fn log_with_records() -> Bench {
    let mut bench = Bench::create(LogConfig::default());
    for _ in 0..4 {
        bench.append(1, 10, 1_000).expect("there is room");
    }
    bench.run();
    bench
}

#[test]
fn deletion_ends_a_truncation_that_waits_for_disk_space() {
    for (failing, deletes_first) in [("truncate", false), ("truncate", true), ("names", false)] {
        let mut bench = log_with_records();
        bench.disk.failing = Some((failing, IoErrorKind::NoSpace));
        bench.log.truncate_fully_and_start_at(
            bench.now,
            Offset(9),
            &mut bench.out,
            &mut bench.events,
        );
        if !deletes_first {
            bench.run();
            assert!(bench.log.waits_for_space());
        }
        bench.disk.failing.take_if(|_| failing == "names");
        bench.log.delete(Uuid([1; 16]), &mut bench.out);
        bench.run();
        assert_eq!(bench.events.last(), Some(&LogEvent::Renamed));
    }
}

/// Deleting a topic is how an operator frees a full disk, so it must not depend on a new name.
#[test]
fn a_deletion_that_cannot_rename_the_log_unlinks_its_segments_from_the_end() {
    let mut bench = Bench::create(LogConfig { segment_bytes: 1_500, ..LogConfig::default() });
    for _ in 0..3 {
        bench.append(10, 100, 1_000).expect("there is room");
        bench.run();
    }
    bench.disk.failing = Some(("rename", IoErrorKind::NoSpace));
    bench.log.delete(Uuid([1; 16]), &mut bench.out);
    let mut remaining: Vec<Vec<Offset>> = Vec::new();
    bench.at_every_step(|_, disk| {
        remaining.push(disk.batches().iter().map(|it| it.header().base_offset).collect());
    });
    remaining.dedup();
    let all = [0, 10, 20].map(Offset);
    assert_eq!(remaining, [&all[..], &all[..2], &all[..1], &[]]);
    assert_eq!(bench.events.last(), Some(&LogEvent::DeletionDelayed));
}

#[test]
fn deletion_ends_a_rename_that_waits_for_disk_space() {
    let mut bench = log_with_records();
    bench.disk.failing = Some(("rename", IoErrorKind::NoSpace));
    bench.log.rename("t-1", &mut bench.out);
    bench.run();
    bench.disk.failing = None;
    bench.log.delete(Uuid([1; 16]), &mut bench.out);
    bench.run();
    assert_eq!(bench.events.last(), Some(&LogEvent::Renamed));
}

#[test]
fn an_earlier_retry_timer_does_not_restart_the_reload_after_a_truncation() {
    for effects_before_timer in 0..12 {
        let mut bench = log_with_records();
        bench.disk.failing = Some(("rename", IoErrorKind::NoSpace));
        bench.log.assign_leader_epoch(bench.now, LeaderEpoch(4), &mut bench.out);
        bench.append(1, 10, 1_000).expect("there is room");
        bench.run();
        bench.disk.failing = None;
        bench.log.truncate_to(bench.now, Offset(2), &mut bench.out, &mut bench.events);
        (0..effects_before_timer).for_each(|_| bench.run_some(1));
        bench.run_timer();
        assert!(bench.events.contains(&LogEvent::Truncated));
        assert_eq!(bench.log.end_offset(), Offset(2));
        assert_eq!(bench.consume(Offset(0), Offset(2), 1_000).len(), 2);
    }
}

#[test]
fn a_truncation_survives_each_step_that_a_full_disk_refuses() {
    for failing in ["rename", "names", "truncate"] {
        for (offset, is_full) in [(9, true), (1, false), (2, false)] {
            let mut bench = Bench::create(LogConfig { segment_bytes: 160, ..LogConfig::default() });
            for _ in 0..6 {
                bench.append(1, 10, 1_000).expect("there is room");
            }
            bench.run();
            bench.disk.failing = Some((failing, IoErrorKind::NoSpace));
            let truncate =
                if is_full { Log::truncate_fully_and_start_at } else { Log::truncate_to };
            truncate(&mut bench.log, bench.now, Offset(offset), &mut bench.out, &mut bench.events);
            bench.run();
            let case = format!("{failing} refused, to {offset}: {:?}", bench.events);
            assert_ne!(bench.log.state(), LogState::Failed, "{case}");
            let has = |bench: &Bench, name| bench.disk.files.contains_key(&Bench::path(name));
            assert_eq!(has(&bench, "00000000000000000004.log"), failing == "names", "{case}");

            bench.disk.failing = None;
            while bench.log.waits_for_space() {
                bench.run_timer();
            }
            assert!(bench.events.contains(&LogEvent::Truncated), "{case}");
            assert_eq!(bench.log.end_offset(), Offset(offset), "{case}");
            let kept = if is_full { 0 } else { offset as usize };
            assert_eq!(bench.disk.batches().len(), kept, "{case}");
        }
    }
}

#[test]
fn a_lowered_delete_delay_applies_to_later_deletions() {
    let config = |seconds| LogConfig {
        segment_bytes: 100,
        file_delete_delay: Duration::from_secs(seconds),
        ..LogConfig::default()
    };
    let mut bench = Bench::create(config(0));
    for _ in 0..4 {
        bench.append(1, 10, 1_000).expect("there is room");
        bench.run();
    }
    for (start, seconds) in [(1, 86_400), (2, 1), (3, 60)] {
        bench.log.set_config(config(seconds));
        bench.log.delete_records(bench.now, Offset(start), &mut bench.out).expect("it is in range");
        bench.run();
    }
    for expected in [&[0, 2][..], &[0], &[]] {
        bench.run_timer();
        let path = |base| Bench::path(&format!("{base:020}.log.deleted"));
        let left = (0..3).filter(|base| bench.disk.files.contains_key(&path(*base)));
        assert_eq!(Vec::from_iter(left), expected);
    }
}
