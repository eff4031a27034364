use std::net::Ipv4Addr;

use base::{PartitionIndex, Principal};

use super::*;

const DAY: Duration = Duration::from_secs(86_400);

struct Leader {
    limit: ProducerLimit,
    ids: usize,
    now: Instant,
}

impl Leader {
    /// It does not know who has created these ids.
    fn inheriting(setting: i32, ids: usize) -> Self {
        let mut limit = ProducerLimit::default();
        limit.set(setting);
        Self { limit, ids, now: Instant::ZERO }
    }

    /// Returns how many new producers of `user` are admitted. Each has its own client id and host.
    fn admits(&mut self, user: &str, count: usize) -> usize {
        let partition = &TopicPartition { topic: "t".into(), partition: PartitionIndex(0) };
        let (first, kind, name) = (self.ids, Principal::USER.into(), user.into());
        let principal = Principal { kind, name, is_token_authenticated: false };
        for number in first..first + count {
            let origin = ProducerOrigin {
                principal: principal.clone(),
                client_id: number.to_string().as_str().into(),
                host: Ipv4Addr::from(number as u32).into(),
            };
            let usage = Usage { partition, ids: self.ids, expiration: DAY };
            self.ids += usize::from(self.limit.admit(self.now, usage, &origin).is_ok());
        }
        self.ids - first
    }

    fn main(&self) -> &str {
        self.limit.describe(self.ids).1.map_or("", |it| it)
    }
}

#[test]
fn without_a_limit_the_source_is_named_and_nobody_is_refused() {
    let mut leader = Leader::inheriting(-1, 5_000_000);
    assert_eq!((leader.admits("flink\n", 9_999), leader.main()), (9_999, ""));
    assert_eq!((leader.admits("flink\n", 40_001), leader.main()), (40_001, "User:flink\\n"));
    assert_eq!(leader.limit.describe(100_000).0, 0.25);
}

#[test]
fn any_limit_refuses_the_principal_that_fills_the_partition() {
    for limit in [0, 1, 3, 39, 400, 4_000] {
        let mut leader = Leader::inheriting(limit as i32, 0);
        assert_eq!(leader.admits("shop", limit + 10), limit);
        assert_eq!(leader.admits("reports", limit), limit.div_ceil(10), "{limit}");
    }
    assert_eq!(Leader::inheriting(i32::MAX, 1 << 30).admits("shop", 10), 10);
}

#[test]
fn inherited_ids_count_against_nobody() {
    let mut leader = Leader::inheriting(4_000, 50_000);
    assert_eq!([leader.admits("shop", 500), leader.admits("reports", 399)], [400, 399]);
}

#[test]
fn a_refused_principal_gets_a_trickle_and_is_forgotten_in_time() {
    let mut leader = Leader::inheriting(4_000, 4_000);
    assert_eq!(leader.admits("shop", 500), 400);
    for (wait, admitted) in [(DAY / 160, 0), (DAY / 160, 1), (DAY / 4, 1), (DAY, 301)] {
        leader.now = leader.now + wait;
        assert_eq!(leader.admits("shop", 500), admitted, "{wait:?}");
    }
    leader.ids = 0;
    assert_eq!(leader.admits("shop", 1), 1);
    assert!(leader.limit.ledger.is_none());
}

#[test]
fn the_label_changes_only_for_a_much_larger_source() {
    let mut leader = Leader::inheriting(4_000, 400);
    leader.admits("a", 100);
    for user in ["b", "a", "b", "a"] {
        leader.admits(user, 150);
        assert_eq!(leader.main(), "User:a");
    }
    leader.admits("b", 501);
    assert_eq!(leader.main(), "User:b");
}

#[test]
fn a_large_source_is_found_among_any_number_of_principals() {
    let mut leader = Leader::inheriting(4_000, 4_000);
    for number in 0..1_000 {
        assert_eq!(leader.admits(&number.to_string(), 1), 1);
        leader.admits("shop", 1);
    }
    assert_eq!((leader.main(), leader.ids < 5_420), ("User:shop", true));
    assert!(leader.limit.ledger.unwrap().counts.len() <= PRINCIPALS_MAX);
}
