use base::Timers;

use super::*;
use crate::testing::{at, table};

const SECONDS: u64 = 40;
const LATENCY: Duration = Duration::from_micros(500);
/// Connections on each shard.
const SPREADS: [&[usize]; 7] =
    [&[1], &[1, 0, 0, 0], &[0, 16], &[4; 4], &[29, 1, 1, 0], &[1; 16], &[1; 63]];

fn quotas(node: &NodeUsage, key: &str, value: f64) -> ClientQuotas {
    let mut quotas = ClientQuotas::new(Window::default(), node.clone());
    quotas.update(&table(key, &[("alice", "", value)]));
    quotas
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
        let node = NodeUsage::default();
        let mut shards: Vec<_> = spread.iter().map(|_| quotas(&node, key, value)).collect();
        let (mut events, mut halves) = (Timers::default(), [0.0; 2]);
        for (shard, count) in spread.iter().enumerate() {
            for _ in 0..*count {
                events.set(at(0), shard);
            }
        }
        while let Some(now) = events.next_at().filter(|now| *now < at(SECONDS * 1000)) {
            let shard = events.expired(now).unwrap();
            let (usage, throttle) = serve(now, &mut shards, shard, (&user, &client_id));
            halves[usize::from(now >= at(SECONDS * 500))] += usage;
            events.set(now + throttle + LATENCY, shard);
        }
        for usage in [halves[0] + halves[1], 2.0 * halves[1]] {
            let ratio = usage / SECONDS as f64 / expected;
            assert!((0.9..=1.1).contains(&ratio), "{ratio} of {key} with {spread:?}");
        }
    }
}

#[test]
fn the_byte_rate_holds_however_connections_are_spread() {
    for bytes in [900.0, 5_000.0, 50_000.0] {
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
    let mut quotas = quotas(&NodeUsage::default(), "request_percentage", 1.0);
    let client = (&"alice".into(), &"".into());
    assert_eq!(quotas.record(at(0), Kind::Request, client, 1e3), Duration::from_secs(1));
    assert_eq!(quotas.record(at(11_000), Kind::Request, client, 0.0), Duration::ZERO);
}

#[test]
fn clients_without_a_quota_are_not_metered() {
    let mut quotas = quotas(&NodeUsage::default(), "producer_byte_rate", 1.0);
    for (kind, user) in [(Kind::Produce, "bob"), (Kind::Fetch, "alice")] {
        assert_eq!(quotas.record(at(0), kind, (&user.into(), &"app".into()), 1e9), Duration::ZERO);
    }
    assert!(quotas.uncounted.is_empty());
    assert!(quotas.time().is_none());
}

#[test]
fn small_requests_within_a_quota_are_counted_together_and_none_is_lost() {
    let (node, client) = (NodeUsage::default(), (&"alice".into(), &"".into()));
    let [mut busy, mut other] = [(); 2].map(|()| quotas(&node, "producer_byte_rate", 1e6));
    for _ in 0..10 {
        assert_eq!(busy.record(at(0), Kind::Produce, client, 100.0), Duration::ZERO);
    }
    let micros = |quotas: &mut ClientQuotas, ms, bytes| {
        quotas.record(at(ms), Kind::Produce, client, bytes).as_micros()
    };
    assert_eq!(micros(&mut other, 0, 1e7), 100, "only the first was counted");
    assert_eq!(micros(&mut busy, 10, 0.0), 1_000);
}

#[test]
fn a_survey_finds_the_throttled_among_many_and_forgets_the_idle() {
    let rules = [("", "*", 1e6), ("", "greedy", 1.0), ("", "steady", 1e6)];
    let mut quotas = ClientQuotas::new(Window::default(), NodeUsage::default());
    quotas.update(&table("producer_byte_rate", &rules));
    let mut record = |ms, id: &str, bytes| {
        quotas.record(at(ms), Kind::Produce, (&"ann".into(), &id.into()), bytes);
    };
    // The shard holds most of these back.
    (0..=40_000).step_by(5).for_each(|ms| record(ms, "steady", 5.0));
    (0..5_000).for_each(|number| record(40_000, &format!("id-{number}"), 500.0));
    record(40_000, "greedy", 110.0);
    let survey = |quotas: &ClientQuotas, ms| {
        let mut survey = survey::Survey::default();
        let turns = (1..).find(|_| quotas.survey(at(ms), &mut survey));
        assert!(turns > Some(2));
        let first = survey.listed[0].iter().take(2).map(|it| {
            let id = it.entity.client_id.as_ref().unwrap();
            format!("{id} {:.0}/{} {}s, ", it.rate, it.limit, it.throttle_time.as_secs())
        });
        format!("{}{}+{}", String::from_iter(first), survey.listed[0].len(), survey.omitted)
    };
    assert_eq!(survey(&quotas, 40_000), "greedy 11/1 100s, steady 1000/1000000 0s, 100+4902");
    assert_eq!(survey(&quotas, 100_000), "greedy 0/1 50s, 1+0");
    quotas.update(&table("producer_byte_rate", &rules[2..]));
    assert_eq!(survey(&quotas, 100_000), "0+0");
}
