use base::wire::UnknownTags;
use base::{ExpiryGuard, Random, millis};
use protocol::clocks::ClockVerdict::{Alone, Majority, Pending, Split};

use super::*;

/// The true time at [`Instant::ZERO`]. All times and skews in these tests are in seconds.
const START: i64 = 1_800_000_000;
const DAY: i64 = 86_400;

fn reading(at: i64, skew: i64) -> Now {
    Now { mono: Instant::ZERO + millis(at * 1_000), wall_ms: (START + at + skew) * 1_000 }
}

fn clock(skew: i64) -> AnchoredClock {
    AnchoredClock::new(reading(0, skew))
}

/// Nodes 0 and up fetch, each with its skew and whether that is confirmed. There are two members.
fn count(census: &mut Census, at: i64, reports: &[Option<(i64, bool)>]) -> ClockVerdict {
    let now = reading(at, 0).mono;
    for (node, report) in (0..).map(NodeId).zip(reports) {
        let report = report.map(|(skew, is_confirmed)| ClockReport {
            wall_ms: reading(at, skew).wall_ms,
            is_confirmed,
        });
        census.record(now, node, report, Some(clock(0)));
    }
    census.verdict(now, (0..2).map(NodeId)).map(|it| it.ms_ahead_of(clock(0)) / 1_000)
}

#[test]
fn the_verdict_follows_the_majority_or_the_earliest_clock_that_was_set() {
    let (new, confirmed) = (|skew| Some((skew, false)), |skew| Some((skew, true)));
    for (reports, verdict, named) in [
        (&[new(DAY)][..], Pending, &[][..]),
        (&[new(DAY), None], Alone, &[]),
        (&[new(0), new(30)], Majority(0), &[]),
        (&[new(DAY), new(0), new(1)], Majority(1), &[0]),
        (&[new(0), None, None, None, new(0), new(-DAY)], Majority(0), &[5]),
        (&[confirmed(0), new(DAY), new(DAY)], Majority(DAY), &[0]),
        (&[confirmed(0), new(-DAY)], Split(-DAY), &[0]),
        (&[new(DAY), new(DAY), confirmed(0), confirmed(0)], Split(0), &[0, 1]),
        (&[confirmed(DAY), confirmed(DAY), new(0), new(0)], Split(0), &[0, 1]),
        (&[new(31), new(0)], Split(0), &[0]),
        (&[new(0), new(-START)], Split(0), &[1]),
        (&[new(0), new(-START), new(-START)], Split(0), &[1, 2]),
        (&[confirmed(0), new(-START), new(-START)], Split(0), &[1, 2]),
    ] {
        let mut census = Census::new();
        assert_eq!(count(&mut census, 0, reports), verdict, "{reports:?}");
        assert_eq!(Vec::from_iter(census.skews().iter().map(|it| it.node)), named, "{reports:?}");
    }
}

#[test]
fn late_reports_and_responses_and_silent_nodes_decide_nothing() {
    let (census, reports) = (&mut Census::new(), [0, -60, -60].map(|it| Some((it, true))));
    assert_eq!(count(census, 0, &reports), Pending);
    assert_eq!(count(census, 2, &reports), Majority(-60), "they were repeated");
    assert_eq!(count(census, 13, &reports[..1]), Pending);
    assert_eq!(count(census, 613, &reports[..1]), Alone, "the others stay away");
    let after = |at| received(Majority(START * 1_000), Instant::ZERO, reading(at, 0).mono);
    assert_eq!([after(10), after(11)], [Majority(clock(0)), Pending]);
}

/// Each step has the time, the node's skew and the verdict, and then the expected skews of new
/// dates and of the time of expiry.
#[track_caller]
fn check(steps: &[(i64, i64, ClockVerdict, i64, Option<i64>)]) {
    let mut keeper = Timekeeper::new();
    for &(at, skew, verdict, date, expiry) in steps {
        let now = reading(at, skew);
        keeper.observe(now);
        keeper.on_verdict(verdict.map(clock));
        let guard = keeper.guard();
        let found = (guard != ExpiryGuard::Paused).then(|| guard.earliest_ms(now));
        let expected = (reading(at, date).wall_ms, expiry.map(|it| reading(at, it).wall_ms));
        assert_eq!((guard.date_ms(now), found), expected, "at {at} s");
    }
}

#[test]
fn an_outvoted_node_dates_by_the_later_time_and_expires_by_the_earlier_one() {
    for (skew, date, expiry) in [(DAY, DAY, 0), (-DAY, 0, -DAY), (-START, 0, -START)] {
        check(&[
            (0, 0, Majority(0), 0, Some(0)),
            (1, skew, Pending, date, Some(expiry)),
            (601, skew, Majority(0), date, Some(expiry)),
            (9_000, skew, Alone, date, Some(expiry)),
            (9_001, 5, Alone, 5, Some(if skew > 0 { 5 } else { expiry })),
            (9_601, 5, Alone, 5, Some(5)),
        ]);
    }
}

#[test]
fn no_verdict_makes_anything_older_than_the_own_clock_does() {
    let (mut keeper, mut random) = (Timekeeper::new(), Random::new(1));
    let mut skew = || [0, 0, 1, 20, -20, DAY, -DAY, -START][random.below(8) as usize];
    let verdicts = [Majority, Split, |_| Alone, Majority, |_| Pending];
    for (at, verdict) in (0..).step_by(250).zip(verdicts.repeat(200)) {
        keeper.observe(reading(at, skew()));
        keeper.on_verdict(verdict(skew()).map(clock));
        // The clock may have jumped again before a shard uses the guard.
        let (now, guard) = (reading(at, skew()), keeper.guard());
        assert!((guard.earliest_ms(now)..=guard.date_ms(now)).contains(&now.wall_ms), "{keeper:?}");
    }
}

#[test]
fn a_starting_node_waits_for_a_verdict_but_not_for_ever() {
    check(&[(0, DAY, Pending, DAY, None), (1, DAY, Majority(0), DAY, Some(0))]);
    check(&[(0, 0, Pending, 0, None), (599, 0, Pending, 0, None), (600, 0, Pending, 0, Some(0))]);
}

#[test]
fn expiry_follows_each_undisputed_jump_once_it_has_lasted() {
    for verdict in [|_| Alone, Majority as fn(i64) -> ClockVerdict] {
        check(&[
            (0, 0, verdict(0), 0, Some(0)),
            (1, DAY, verdict(DAY), DAY, Some(0)),
            (2, 0, verdict(0), 0, Some(0)),
            (100, DAY, verdict(DAY), DAY, Some(0)),
            (699, 2 * DAY, verdict(2 * DAY), 2 * DAY, Some(0)),
            (700, 2 * DAY, verdict(2 * DAY), 2 * DAY, Some(DAY)),
            (1_299, 2 * DAY, verdict(2 * DAY), 2 * DAY, Some(DAY)),
            (1_300, 2 * DAY, verdict(2 * DAY), 2 * DAY, Some(2 * DAY)),
            (1_301, 0, verdict(0), 0, Some(0)),
        ]);
    }
}

#[test]
fn without_a_majority_a_node_dates_by_its_own_clock_and_expires_by_the_earliest() {
    check(&[
        (0, DAY, Split(0), DAY, Some(0)),
        (1, DAY, Alone, DAY, Some(0)),
        (600, DAY, Split(0), DAY, Some(0)),
        (601, 0, Majority(0), 0, Some(0)),
    ]);
}

#[test]
fn the_fields_round_trip_and_a_leader_without_them_leaves_a_node_alone() {
    assert_eq!(ClockVerdict::read(&UnknownTags::default()), Alone);
    let skews = [1, 2].map(|node| ClockSkew { node, ahead_ms: -7 });
    for verdict in [Pending, Alone, Majority(7), Split(i64::MIN)] {
        let tags = &mut UnknownTags::default();
        verdict.write(tags);
        ClockSkew::write_all(&skews, tags);
        assert_eq!((ClockVerdict::read(tags), ClockSkew::read_all(tags)), (verdict, skews.into()));
    }
}
