use std::net::Ipv4Addr;

use base::{PartitionIndex, Principal};

use super::*;

const LIMIT: usize = 4_000;
const CEILING: usize = 5_000;
const DAY: Duration = Duration::from_secs(86_400);

/// The client of an application's producer with this number.
type Clients = fn(usize) -> ProducerOrigin;

struct Leader {
    limit: ProducerLimit,
    ids: usize,
    now: Instant,
}

impl Leader {
    /// It does not know who has created these ids.
    fn inheriting(ids: usize) -> Self {
        Self { limit: ProducerLimit { limit: LIMIT, ledger: None }, ids, now: Instant::ZERO }
    }

    fn admits(&mut self, origin: Option<&ProducerOrigin>) -> bool {
        let partition = &TopicPartition { topic: "t".into(), partition: PartitionIndex(0) };
        let usage = Usage { partition, ids: self.ids, expiration: DAY };
        let is_admitted = self.limit.admit(self.now, usage, origin).is_ok();
        self.ids += usize::from(is_admitted);
        is_admitted
    }

    /// Returns how many are admitted.
    fn flood(&mut self, count: usize, clients: Clients) -> usize {
        let first = self.ids;
        (first..first + count).filter(|it| self.admits(Some(&clients(*it)))).count()
    }

    fn suspect(&self) -> &str {
        self.limit.describe(self.ids).1.map_or("", |it| it)
    }
}

fn client(user: &str, id: &str, host: usize) -> ProducerOrigin {
    let (kind, name) = (Principal::USER.into(), user.into());
    let principal = Principal { kind, name, is_token_authenticated: false };
    ProducerOrigin { principal, client_id: id.into(), host: Ipv4Addr::from(host as u32).into() }
}

/// A different word without digits for each number.
fn word(number: usize, padding: usize) -> String {
    let letters = (0..4).map(|it| char::from(b'g' + (number >> (4 * it) & 15) as u8));
    String::from_iter(letters) + &"z".repeat(padding)
}

#[test]
fn an_offender_is_named_early_and_refused_alone_even_by_later_leaders() {
    // The offender, its name, and the most similar client that is still admitted.
    let cases: [(Clients, &str, ProducerOrigin); 8] = [
        (|_| client("u", "a\n", 1), " with client id 'a\\n' on 0.0.0.1", client("u", "bc", 1)),
        (
            |n| client("u", &format!("producer-{n}"), 1),
            " with client id 'producer-*' on 0.0.0.1",
            client("u", "producer-1", 2),
        ),
        (|n| client("u", "app", n % 5), " with client id 'app'", client("u", "app", 5)),
        (|n| client("u", "app", n), " with client id 'app'", client("u", "web", 1)),
        (
            |n| client("u", &word(n, 0), 1),
            " with client ids of 4 bytes on 0.0.0.1",
            client("u", "shop", 2),
        ),
        (|n| client("u", &word(n, 0), n), " with client ids of 4 bytes", client("u", "web", 1)),
        (|n| client("u", &word(n, n % 999), 1), " on 0.0.0.1", client("u", "web", 2)),
        (|n| client("u", &word(n, n % 999), n), "", client("other", "web", 1)),
    ];
    for (offender, name, bystander) in cases {
        let (mut leader, name) = (Leader::inheriting(0), format!("User:u{name}"));
        leader.flood(LIMIT / 10 - 1, offender);
        assert_eq!(leader.suspect(), "");
        assert!(leader.admits(Some(&bystander)));
        assert_eq!(leader.suspect(), name);
        assert_eq!(leader.flood(LIMIT - leader.ids, offender), LIMIT * 9 / 10, "{name}");
        for _ in 0..3 {
            leader.flood(CEILING - leader.ids, offender);
            assert_eq!(leader.flood(10, offender), 0, "{name}");
            assert!(leader.admits(Some(&bystander)) && leader.admits(None), "{name}");
            leader = Leader::inheriting(leader.ids);
        }
    }
}

#[test]
fn a_second_offender_is_refused_but_a_much_smaller_application_is_not() {
    let mut leader = Leader::inheriting(LIMIT / 10);
    let [first, second, small]: [Clients; 3] =
        [|_| client("u", "x", 1), |_| client("u", "y", 1), |_| client("u", "z", 1)];
    for (count, clients) in [(100, small), (500, second), (3_000, first)] {
        assert_eq!(leader.flood(count, clients), count);
    }
    assert_eq!([first, second, small].map(|it| leader.flood(50, it)), [0, 0, 50]);
}

#[test]
fn an_offender_gets_a_trickle_and_is_forgotten_in_time() {
    let (mut leader, offender): (_, Clients) = (Leader::inheriting(LIMIT), |_| client("u", "x", 1));
    assert_eq!(leader.flood(100, offender), 10);
    for (wait, admitted) in [(DAY / 160, 0), (DAY / 160, 1), (DAY / 4, 1), (2 * DAY, 11)] {
        leader.now = leader.now + wait;
        assert_eq!(leader.flood(100, offender), admitted, "{wait:?}");
    }
    leader.ids = 0;
    assert_eq!(leader.flood(1, offender), 1);
    assert!(leader.limit.ledger.is_none());
}

#[test]
fn nothing_exceeds_the_reserve() {
    let mut leader = Leader::inheriting(LIMIT);
    assert_eq!((0..100).filter(|_| leader.admits(None)).count(), 10);
    leader.flood(2_000, |n| client(&word(n, 0), "app", 1));
    leader.now = leader.now + DAY;
    assert!(!leader.admits(None));
    assert_eq!((leader.ids, leader.suspect()), (CEILING, ""));
}

#[test]
fn a_small_application_is_spared_beside_scattered_offenders() {
    let offenders: [Clients; 5] = [
        |n| client("u", &word(n, 0), 1),
        |n| client("u", &word(n, 0), n % 41),
        |n| client("u", "app", n % 41),
        |n| client("u", "app", n),
        |n| client("u", &word(n, n % 999), 1),
    ];
    for (case, offender) in offenders.into_iter().enumerate() {
        let mut leader = Leader::inheriting(0);
        for _ in 0..CEILING / 50 {
            leader.flood(49, offender);
            assert!(leader.admits(Some(&client("u", "billing", 99))), "{case}");
        }
        assert_eq!(leader.flood(10, offender), 0, "{case}");
    }
}

#[test]
fn many_equal_offenders_are_refused_in_the_narrowest_grouping() {
    let offenders: [Clients; 2] =
        [|n| client("u", "app", n % 40), |n| client(&word(n % 40, 0), "app", 1)];
    for offender in offenders {
        let mut leader = Leader::inheriting(0);
        assert_eq!(leader.flood(CEILING, offender), LIMIT);
        assert!(leader.admits(Some(&client("u", "app", 99))));
    }
}
