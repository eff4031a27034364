//! One small cluster for each rule.

use super::*;
use crate::{Directory, Space};

/// Brokers count from 1. Each is its rack or `?`, `-` if it is down, and `/USED` for each
/// directory of 100 bytes, with `!` if it is cordoned. A partition is its replicas, `*` if it is
/// pinned, `-` if it is offline, `=` if it is confined, `x` if its last replica is lost, and
/// `:SIZE`. A `|` separates topics.
fn cluster(brokers: &str, topics: &str) -> Cluster {
    let directory = |text: &str| {
        let used: u64 = text.trim_end_matches('!').parse().unwrap();
        let space = Some(Space { total_bytes: 100, usable_bytes: 100 - used });
        Directory { space, is_cordoned: text.ends_with('!') }
    };
    let brokers = (1..).zip(brokers.split(' ')).map(|(id, text)| Broker {
        is_down: text.contains('-'),
        directories: text.split('/').skip(1).map(directory).collect(),
        rack: (!text.starts_with('?')).then(|| text[..1].into()),
        ..broker(id, "")
    });
    let partition = |text: &str| {
        let (ids, size) = text.split_once(':').unwrap_or((text, "0"));
        let ids = ids.chars().filter_map(|id| Some(id.to_digit(10)? as usize));
        (ids.collect(), size.parse().unwrap())
    };
    let topics = topics.split(" | ").enumerate().map(|(number, text)| {
        let mut topic = topic(number, text.split(' ').map(partition));
        let texts = topic.partitions.iter_mut().zip(text.split(' '));
        for (it, text) in texts {
            [it.is_pinned, it.is_offline, it.is_confined] =
                ['*', '-', '='].map(|c| text.contains(c));
            it.replicas.last_mut().unwrap().is_lost = text.contains('x');
        }
        topic
    });
    Cluster { brokers: brokers.collect(), topics: topics.collect() }
}

/// The replicas afterwards, with `'` for the second directory, or the refusal.
fn outcome(cluster: &Cluster, goals: &Goals) -> String {
    let replica = |it: &Replica| it.broker.to_string() + &"'".repeat(it.directory.unwrap().into());
    match run(cluster, goals) {
        Ok((plan, after)) => {
            let all = partitions(&after).map(|it| it.replicas.iter().map(replica).collect());
            let all = all.chain(plan.shortfall.map(|_| "short".to_owned()));
            Vec::from_iter(all.chain(plan.lost.iter().map(|it| format!("lost:{}", it.1)))).join(" ")
        }
        Err(refusal) => refusal.to_string(),
    }
}

fn check(goals: &Goals, cases: &[(&str, &str, &str)]) {
    for (brokers, topics, expected) in cases {
        assert_eq!(outcome(&cluster(brokers, topics), goals), *expected, "{brokers}: {topics}");
    }
}

#[test]
fn a_drain_moves_only_what_it_must_or_says_why_it_cannot() {
    let racks = "the remaining brokers cannot keep t0-0 spread over 2 racks";
    let space = "no eligible broker has room for t0-0 (6 bytes) without filling a disk beyond 85%";
    let brokers = "topic \"t0\": cannot place 2 replicas on 1 broker";
    let cases = [
        ("a a a", "12 23 23", "32 23 23"),
        ("a- a a", "21 21*", "23 21"),
        ("a b b a", "21 4 4", "24 4 4"),
        ("a a/0! a a", "312", "topic \"t0\": cannot place 3 replicas on 2 brokers"),
        ("a a/80 a/0", "1:6 3 3", "3 3 3"),
        ("a a/25 a/75", "1:60 1:10", "2 3"),
        ("a a/0!/0", "1", "2'"),
        ("a a a-", "12", brokers),
        ("a a a/0!", "12", brokers),
        ("a b b", "12", racks),
        ("a a b b b", "1234", racks),
        ("a a/80", "1:6", space),
        ("a b b a/80", "12:6", space),
    ];
    check(&drain(&[1]), &cases);
    check(&drain(&[9]), &[("a a", "12", "broker 9 does not exist"), ("a b b", "129", "123")]);
    check(&Goals { may_merge_racks: true, ..drain(&[1]) }, &[("a b b", "21", "23")]);
    check(&Goals { is_best_effort: true, ..drain(&[1]) }, &[("a a", "12 1", "12 2 short")]);
}

#[test]
fn a_new_replication_factor_keeps_the_leader_and_spreads_over_racks() {
    for (brokers, topics, width, expected) in [
        ("a a b", "1 2", 2, "13 23"),
        ("a a b", "123 213", 2, "13 23"),
        ("a- a a", "123", 2, "23"),
        ("a a a", "123 213 312", 1, "1 2 3"),
        ("a a", "1", 65_535, "topic \"t0\": cannot place 65535 replicas on 2 brokers"),
    ] {
        let mut cluster = cluster(brokers, topics);
        cluster.topics[0].replication_factor = Some(width);
        assert_eq!(outcome(&cluster, &drain(&[])), expected, "{brokers}: {topics}");
    }
}

#[test]
fn balancing_makes_the_cheapest_change() {
    let cases = [
        ("a a", "12* 12", "12 21"),
        ("a a a", "12 13* 23", "21 13 32"),
        ("a a", "1* 1 | 2* 2", "1 2 2 1"),
        ("a a", "1* | 1", "1 2"),
        ("a a b", "12 2*", "13 2"),
        ("a b b", "12 13*", "21 13"),
        ("a a a-", "13 13", "13 13"),
        ("a a a/0!", "13 13", "13 13"),
        ("a a/80", "1:9 1:9", "1 1"),
        ("a a", "1:50 1:40 2:20 2:10", "1 2 2 1"),
        ("a a", "1:54 1:54 2:46 2:46", "1 1 2 2"),
        ("a a", "1:900 1:90 2:1 2:1", "1 1 2 2"),
        ("a a a", "1:900 1:800 2:1 2:2 3:3 3:4", "1 2 1 2 3 3"),
        ("a/60/0", "1:30 1:20 1:10", "1' 1 1"),
        ("a/60/0!", "1:30 1:30", "1 1"),
    ];
    check(&balance(), &cases);
    let uneven = [("a/90/0 a", "1:50 1:40 2:20 2:10", "1 1 2 2")];
    check(&Goals { balance_bytes: false, ..balance() }, &uneven);
    check(&Goals { tolerance_bytes: 45, ..balance() }, &uneven);
}

#[test]
fn cordoned_and_full_directories_are_emptied_and_not_refilled() {
    let cordons = Goals { drain_cordoned: true, ..drain(&[]) };
    check(&cordons, &[("a/5!/0 a", "1:5", "1'"), ("a/5!/84 a", "1:5", "2"), ("a/0! a", "1", "2")]);
    check(&Goals { move_directories: false, ..cordons }, &[("a/5!/0 a", "1:5", "2")]);
    let cases = [
        ("a/95 a/0", "1:80 1:11 1:4 2* 2* 2*", "1 2 1 2 2 2"),
        ("a/84 a/11", "1:80 2:11 1:4 2* 2* 2*", "1 2 1 2 2 2"),
        ("a/89 a/0", "1:9 2", "1 2"),
        ("a/95/0 a/0", "1:20 2", "1' 2"),
        ("a/95 a/80", "1:20 2", "1 2 short"),
    ];
    check(&Goals { relieve_above_percent: Some(90), balance_bytes: false, ..balance() }, &cases);
}

#[test]
fn a_broker_without_a_rack_receives_nothing_if_others_have_one() {
    let refusal = Refusal::MissingRack(NodeId(3)).to_string();
    check(&balance(), &[("a b ?", "12 12", &refusal), ("? ?", "1* | 1", "1 2")]);
    let best_effort = Goals { is_best_effort: true, ..balance() };
    check(&best_effort, &[("a b ?", "12* 12", "12 21 short")]);
    let cases = [("a b ?", "12", &*refusal), ("a b ? a", "21", "24 short"), ("? a b", "21", "23")];
    check(&drain(&[1]), &cases);
}

#[test]
fn lost_replicas_are_recreated_or_named_and_never_count_as_stored() {
    let repair = Goals { repair: vec![NodeId(2)], ..balance() };
    let cases = [
        ("a a a", "12x:5", "13"),
        ("a a/0/0", "12x:5", "12 lost:2"),
        ("a b a", "12x", "12 lost:2"),
        ("a a a", "2x-", "2 lost:2"),
        ("a a a", "12x*", "12 lost:2"),
    ];
    check(&repair, &cases);
    check(&balance(), &[("a a a", "12x", "12 lost:2")]);
    let both = Goals { repair: vec![NodeId(2)], ..drain(&[1]) };
    check(&both, &[("a a a a", "312x", "324 lost:2")]);
}

#[test]
fn offline_and_confined_partitions_are_not_copied() {
    let name = base::TopicPartition { topic: "t0".into(), partition: PartitionIndex(0) };
    let offline = Refusal::Offline(name.clone()).to_string();
    let confined = Refusal::Confined(name).to_string();
    check(&drain(&[1]), &[("a a", "1-", &offline), ("a a", "1=", &confined)]);
    let cases = [("a a", "1- 1-", "1 1"), ("a a", "1= 1=", "1 1"), ("a a", "12* 12=", "12 21")];
    check(&balance(), &cases);
    check(&Goals { drain_cordoned: true, ..drain(&[]) }, &[("a/5!/0 a", "1=:5", "1'")]);
}

#[test]
fn the_leaders_of_each_topic_come_before_the_totals() {
    check(&balance(), &[("a a", "12* 12 | 21* 21", "12 21 21 12")]);
    check(&balance(), &[("a a", "12* 21 | 21* | 21* | 21*", "12 21 21 21 21")]);
}

#[test]
fn empty_clusters_and_absurd_sizes_are_planned() {
    assert_eq!(plan(Cluster::default(), balance()), Ok(Plan::default()));
    let huge = vec![format!("12:{}", u64::MAX); 300].join(" ");
    let plan = plan(cluster("a a a", &huge), balance()).unwrap();
    assert!(plan.loads.iter().all(|it| (it.2.leaders, it.2.replicas) == (100, 200)));
}
