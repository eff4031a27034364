use base::Timers;

use super::*;
use crate::testing::{at, table};

const SECONDS: u64 = 30;
const LATENCY: Duration = Duration::from_micros(500);
/// Connections on each shard.
const SPREADS: [&[usize]; 6] = [&[1], &[1, 0, 0, 0], &[0, 16], &[4; 4], &[29, 1, 1, 0], &[1; 16]];

fn quotas(key: &str, value: f64) -> ClientQuotas {
    let mut quotas = ClientQuotas::new(Window::default());
    quotas.update(&table(key, &[("alice", "", value)]));
    quotas
}

enum Event {
    Request(usize),
    Report(usize, UsageReport),
    WakeUp,
}

/// Runs clients that send as fast as they may. `serve` returns a request's true usage and its
/// throttle time. Asserts the rate over the whole run and over its second half.
fn check(
    (key, value): (&str, f64),
    expected: f64,
    serve: impl Fn(Instant, &mut [ClientQuotas], usize, (&Str, &Str)) -> (f64, Duration),
) {
    let (user, client_id) = (Str::from("alice"), Str::from("app"));
    for spread in SPREADS {
        let mut shards: Vec<_> = spread.iter().map(|_| quotas(key, value)).collect();
        let (mut events, mut halves) = (Timers::default(), [0.0; 2]);
        for (shard, count) in spread.iter().enumerate() {
            for _ in 0..*count {
                events.set(at(0), Event::Request(shard));
            }
        }
        while let Some(now) = events.next_at().filter(|now| *now < at(SECONDS * 1000)) {
            match events.expired(now).unwrap() {
                Event::Request(shard) => {
                    let (usage, throttle) = serve(now, &mut shards, shard, (&user, &client_id));
                    halves[usize::from(now >= at(SECONDS * 500))] += usage;
                    events.set(now + throttle + LATENCY, Event::Request(shard));
                }
                Event::Report(from, report) => {
                    let others = shards.iter_mut().enumerate().filter(|(to, _)| *to != from);
                    others.for_each(|(_, shard)| shard.merge(now, &report));
                }
                Event::WakeUp => {}
            }
            for (from, shard) in shards.iter_mut().enumerate() {
                let timer = shard.next_timer();
                if let Some(report) = shard.take_report(now) {
                    events.set(now + LATENCY, Event::Report(from, report));
                } else if let (None, Some(at)) = (timer, shard.next_timer()) {
                    events.set(at, Event::WakeUp);
                }
            }
        }
        for usage in [halves[0] + halves[1], 2.0 * halves[1]] {
            let ratio = usage / SECONDS as f64 / expected;
            assert!((0.9..=1.1).contains(&ratio), "{ratio} of {key} with {spread:?}");
        }
    }
}

#[test]
fn the_byte_rate_holds_however_connections_are_spread() {
    for bytes in [5_000.0, 50_000.0] {
        check(("producer_byte_rate", 1e6), 1e6, |now, shards, home, client| {
            (bytes, shards[home].record(now, Kind::Produce, client, bytes))
        });
    }
}

#[test]
fn the_byte_rate_holds_when_connections_move() {
    check(("producer_byte_rate", 1e6), 1e6, |now, shards, home, client| {
        let home = (home + (now.as_nanos() >> 28) as usize) % shards.len();
        (20_000.0, shards[home].record(now, Kind::Produce, client, 20_000.0))
    });
}

#[test]
fn the_request_percentage_follows_the_time_measured_on_all_shards() {
    // The estimate is a quarter of the true time, half of which is spent on the partition's owner.
    check(("request_percentage", 5.0), 0.05, |now, shards, home, client| {
        for shard in [home, 0] {
            let time = shards[shard].time().unwrap();
            time.turn_took(Duration::from_millis(3));
            time.count_request_event();
            time.count_other_event();
            time.turn_took(Duration::from_micros(200));
        }
        let seconds = shards[home].time().unwrap().attribute(Duration::from_micros(50));
        (200e-6, shards[home].record(now, Kind::Request, client, seconds))
    });
}

#[test]
fn a_request_quota_throttles_for_one_sample_and_forgets_a_huge_excess() {
    let (mut quotas, client) = (quotas("request_percentage", 1.0), (&"alice".into(), &"".into()));
    assert_eq!(quotas.record(at(0), Kind::Request, client, 1e3), Duration::from_secs(1));
    assert_eq!(quotas.record(at(21_001), Kind::Request, client, 0.0), Duration::ZERO);
}

#[test]
fn clients_without_a_quota_cause_no_reports() {
    let mut quotas = quotas("producer_byte_rate", 1.0);
    for (kind, user) in [(Kind::Produce, "bob"), (Kind::Fetch, "alice")] {
        assert_eq!(quotas.record(at(0), kind, (&user.into(), &"app".into()), 1e9), Duration::ZERO);
    }
    assert!(quotas.take_report(at(0)).is_none() && quotas.next_timer().is_none());
    assert!(quotas.time().is_none());
}
