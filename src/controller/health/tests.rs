//! Reports go in, and verdicts and partition changes come out.

use base::{PartitionIndex, Uuid};
use metadata::{Cause, Provenance, Remedy, ids_of};
use protocol::health::{AckTime, DirectoryProgress, ListenerProbe, REPORT_INTERVAL};
use protocol::{BrokerRegistrationChangeRecord, ConfigRecord, PartitionRecord, TopicRecord};

use super::*;
use crate::outcome::v0;
use crate::safe_stop::PERMISSIONS_RESOURCE;
use crate::tests::harness::{after, directory, image_with_brokers, params};

const TOPIC: Uuid = Uuid([7; 16]);

struct World {
    now: Instant,
    params: Params,
    image: Image,
    health: BrokerHealth,
}

impl World {
    /// Brokers from 1 on, and a topic whose partitions have these replicas, all in sync.
    fn new(brokers: i32, min_isr: u8, partitions: &[&[i32]]) -> Self {
        Self::with_topic("t", brokers, min_isr, partitions)
    }

    fn with_topic(name: &str, brokers: i32, min_isr: u8, partitions: &[&[i32]]) -> Self {
        let image = image_with_brokers(&Vec::from_iter((1..=brokers).map(|id| (id, None, false))));
        let (now, params) = (Instant::ZERO, params());
        let health = BrokerHealth::new(now, &params, &image, image.provenance().last_epoch);
        let mut world = Self { now, params, image, health };
        world.apply(TopicRecord { name: name.into(), topic_id: TOPIC, ..Default::default() });
        world.apply(ConfigRecord {
            resource_type: ResourceType::Topic.code(),
            resource_name: name.into(),
            name: "min.insync.replicas".into(),
            value: Some(min_isr.to_string().into()),
            ..Default::default()
        });
        for (partition_id, replicas) in (0..).zip(partitions) {
            world.apply(PartitionRecord {
                partition_id,
                topic_id: TOPIC,
                replicas: replicas.to_vec(),
                isr: replicas.to_vec(),
                directories: replicas.iter().map(|id| directory(*id)).collect(),
                leader: replicas[0],
                ..Default::default()
            });
        }
        world
    }

    fn apply(&mut self, record: impl Into<metadata::Record>) {
        self.image = after(&self.image, &[v0(record)]);
    }

    fn store(&mut self, resource: &str, list: &str) {
        self.image = after(&self.image, &stored_lists::records(resource, list));
    }

    /// `fill` gets each broker and the time since this call. A zero interval omits the report,
    /// and the largest one omits the heartbeat.
    fn run(&mut self, seconds: u32, fill: impl Fn(i32, Duration, &mut HealthReport)) {
        for tick in 1..=2 * seconds {
            self.now = self.now + REPORT_INTERVAL;
            for it in self.image.brokers().values() {
                let mut report = HealthReport { interval: REPORT_INTERVAL, ..Default::default() };
                fill(it.id.0, REPORT_INTERVAL * tick, &mut report);
                if report.interval == Duration::MAX {
                    continue;
                }
                let (broker_id, broker_epoch) = (it.id.0, it.epoch);
                let mut request =
                    BrokerHeartbeatRequest { broker_id, broker_epoch, ..Default::default() };
                if !report.interval.is_zero() {
                    report.write(&mut request.unknown_tags);
                }
                self.health.on_heartbeat(self.now, &self.image, &request, &mut Default::default());
            }
            while self.health.next_timer(&self.image).unwrap() <= self.now {
                self.image =
                    after(&self.image, &self.health.poll(self.now, &self.params, &self.image));
            }
        }
    }

    fn stall(&mut self, seconds: u32, brokers: &[i32]) {
        self.run(seconds, |id, time, it| it.shard_stall = time * u32::from(brokers.contains(&id)));
    }

    /// Brokers 1 and 2 time broker 3, which has this traffic.
    fn time_third(&mut self, seconds: u32, (times, fastest, traffic): ([i32; 2], i32, u32)) {
        self.run(seconds, |id, _, it| {
            it.traffic = if id == 3 { traffic } else { 100 };
            it.followers
                .extend(times.get(id as usize - 1).map(|time| ack_of_third(*time, fastest)));
        });
    }

    /// No probe reaches the `closed` brokers. `idle` gives a broker's time without clients, from
    /// the time since this call.
    fn close(&mut self, seconds: u32, closed: &[i32], idle: fn(Duration) -> Option<Duration>) {
        self.run(seconds, |id, failure, it| {
            let others = closed.iter().filter(|it| **it != id);
            let probe = |id: &i32| ListenerProbe { node: NodeId(*id), name: "L".into(), failure };
            it.listeners = others.map(probe).collect();
            it.idle_listeners.extend(idle(failure).map(|idle| ("L".to_owned(), idle)));
        });
    }

    fn replace_controller(&mut self) {
        let last_epoch = self.image.provenance().last_epoch + 1;
        self.image.set_provenance(Provenance { last_epoch, ..Default::default() });
        self.health = BrokerHealth::new(self.now, &self.params, &self.image, last_epoch);
    }

    fn lift(&mut self, broker: i32) -> bool {
        let proposal = self.health.lift(&self.image, NodeId(broker));
        self.image = after(&self.image, &proposal.records);
        proposal.response
    }

    fn verdicts(&self) -> Vec<(i32, Cause, bool)> {
        self.image.demotions().map(|it| (it.broker.0, it.cause, it.is_enforced())).collect()
    }

    fn state(&self, index: i32) -> (i32, Vec<i32>) {
        let it = self.image.partition(TOPIC, PartitionIndex(index)).unwrap();
        (it.leader.0, ids_of(&it.isr))
    }
}

fn ack_of_third(time: i32, fastest: i32) -> AckTime {
    AckTime {
        node: NodeId(3),
        directory: directory(3),
        is_synced: false,
        time: millis(time),
        is_pending: false,
        fastest: millis(fastest),
    }
}

#[test]
fn a_demoted_replica_leaves_only_an_isr_that_stays_writable_and_redundant() {
    let cases: [(u8, &[i32], i32, &[i32]); 5] = [
        (2, &[1, 2, 3], 2, &[2, 3]),
        (2, &[3, 2, 1], 3, &[3, 2]),
        (3, &[1, 2, 3], 2, &[1, 2, 3]),
        (1, &[1, 2], 2, &[1, 2]),
        (1, &[1], 1, &[1]),
    ];
    for (min_isr, replicas, leader, isr) in cases {
        let mut world = World::new(3, min_isr, &[replicas]);
        world.stall(4, &[1]);
        assert_eq!(world.verdicts(), []);
        world.stall(5, &[1]);
        assert_eq!(world.state(0), (leader, isr.to_vec()), "{min_isr} {replicas:?}");
        assert!(crate::balance_leaders(&world.params, &world.image).records.is_empty());
    }
}

#[test]
fn no_broker_is_demoted_in_a_common_outage_or_for_being_the_last_to_recover() {
    let mut world = World::new(6, 2, &[]);
    world.run(22, |id, time, it| {
        it.shard_stall = time * u32::from(id == 1 || id <= 3 && time.as_secs() < 20);
    });
    assert_eq!(world.verdicts(), [(1, Cause::Shard, false)]);
    world.stall(6, &[1, 2]);
    assert_eq!(world.verdicts(), [(1, Cause::Shard, true), (2, Cause::Shard, true)]);
    world.stall(6, &[3]);
    assert_eq!(world.verdicts(), [(3, Cause::Shard, true)], "the recovered ones return early");
}

#[test]
fn a_broker_that_may_stop_counts_against_the_limit_and_is_no_spare() {
    for (brokers, leader) in [(3, 1), (4, 3)] {
        let mut world = World::new(brokers, 2, &[&[1, 2, 3]]);
        world.store(PERMISSIONS_RESOURCE, "2::");
        world.stall(6, &[1]);
        assert_eq!(world.verdicts(), [(1, Cause::Shard, brokers == 4)]);
        assert_eq!(world.state(0), (leader, vec![1, 2, 3]));
    }
}

#[test]
fn the_last_follower_to_reconnect_to_a_silent_leader_is_not_blamed() {
    let mut world = World::new(3, 2, &[&[1, 2, 3]]);
    world.store("__corelane_acks_1", &format!("{TOPIC}:1"));
    world.run(7, |id, time, it| {
        let is_back = time.as_secs() >= 5;
        match id {
            1 if is_back => {
                it.followers.push(AckTime { time, is_pending: true, ..ack_of_third(0, 0) });
            }
            1 => it.interval = Duration::MAX,
            _ => it.leaders.push((NodeId(1), time * u32::from(id == 3 || !is_back))),
        }
    });
    assert_eq!(world.verdicts(), [(1, Cause::Silent, true)]);
    assert_eq!(world.state(0), (1, vec![1, 2, 3]));
}

#[test]
fn a_stalled_directory_demotes_only_its_replicas() {
    for (stalled, leader) in [(directory(1), 2), (directory(9), 1)] {
        let mut world = World::new(3, 2, &[&[1, 2, 3]]);
        world.apply(BrokerRegistrationChangeRecord {
            broker_id: 1,
            broker_epoch: 101,
            log_dirs: vec![directory(1), directory(9)],
            ..Default::default()
        });
        world.run(6, |id, stall, it| {
            let read_stall = Duration::ZERO;
            let progress = DirectoryProgress { id: stalled, path: "/d".into(), stall, read_stall };
            it.directories.extend((id == 1).then_some(progress));
        });
        let description = world.image.demotions().next().unwrap().to_string();
        assert_eq!(description, "broker 1 is partly demoted (disk): writes waited 5.0 s for /d");
        assert_eq!(world.state(0).0, leader);
    }
}

#[test]
fn a_follower_is_slow_only_by_comparison_with_its_past_and_its_peers_at_the_same_load() {
    // Broker 3's time as brokers 1 and 2 see it, the fastest follower's, and its traffic.
    // The result is whether it is demoted, if it is named.
    let cases = [
        ("it has slowed down", ([2, 2], 2, 100), ([300, 300], 2, 100), Some(true)),
        ("it is distant", ([300, 300], 2, 100), ([300, 300], 2, 100), None),
        ("all are slow", ([2, 2], 2, 100), ([300, 300], 200, 100), None),
        ("one link is slow", ([2, 2], 2, 100), ([300, 2], 2, 100), None),
        ("its load has risen", ([2, 2], 2, 20), ([300, 300], 2, 100), Some(false)),
        ("it has always been the busiest", ([2, 2], 2, 900), ([300, 300], 2, 900), Some(true)),
    ];
    for (case, before, later, is_demoted) in cases {
        let mut world = World::new(3, 2, &[]);
        world.time_third(30, before);
        world.time_third(30, later);
        let expected = Vec::from_iter(is_demoted.map(|it| (3, Cause::Slow, it)));
        assert_eq!(world.verdicts(), expected, "{case}");
    }
}

#[test]
fn a_group_coordinator_leaves_a_slow_broker_only_if_the_fault_lasts() {
    let cases = [("t", 30, 1), (OFFSETS_TOPIC, 30, 3), (OFFSETS_TOPIC, 90, 1)];
    for (topic, seconds, leader) in cases {
        let mut world = World::with_topic(topic, 3, 2, &[&[3, 1, 2]]);
        world.time_third(30, ([2, 2], 2, 100));
        world.time_third(seconds, ([300, 300], 2, 100));
        assert_eq!(world.verdicts(), [(3, Cause::Slow, true)]);
        assert_eq!(world.state(0).0, leader, "{topic} after {seconds} s");
    }
}

#[test]
fn saturated_shards_excuse_only_the_complaints_of_their_leaders() {
    for (saturated, is_demoted) in [(&[1][..], true), (&[1, 2], false)] {
        let mut world = World::new(4, 2, &[]);
        for time in [2, 300] {
            world.run(20, |id, _, it| match id {
                3 => it.saturated_leaders = saturated.iter().copied().map(NodeId).collect(),
                _ => it.followers.push(ack_of_third(time, 2)),
            });
        }
        assert_eq!(world.verdicts(), [(3, Cause::Slow, is_demoted)]);
    }
}

#[test]
fn synced_partitions_are_compared_only_with_their_own_past() {
    let mut world = World::new(3, 2, &[]);
    for (synced_time, expected) in [(None, 0), (Some(60), 0), (Some(500), 1)] {
        world.run(20, |id, _, it| {
            let synced =
                synced_time.map(|time| AckTime { is_synced: true, ..ack_of_third(time, 5) });
            it.followers.extend(synced.into_iter().chain([ack_of_third(1, 1)]).filter(|_| id != 3));
        });
        assert_eq!(world.verdicts(), vec![(3, Cause::Slow, true); expected], "{synced_time:?}");
    }
}

#[test]
fn the_first_half_of_a_late_acknowledgement_does_not_become_usual() {
    let mut world = World::new(3, 2, &[]);
    world.time_third(20, ([210, 210], 2, 100));
    world.run(20, |id, since, it| {
        let is_pending = since.subsec_millis() > 0;
        let ack = AckTime { is_pending, ..ack_of_third(if is_pending { 450 } else { 900 }, 2) };
        it.followers.extend((id != 3).then_some(ack));
    });
    assert_eq!(world.verdicts(), [(3, Cause::Slow, true)]);
}

#[test]
fn a_new_controller_tests_a_distant_broker_against_its_own_earlier_times() {
    let mut world = World::new(3, 2, &[]);
    world.time_third(20, ([100, 100], 2, 100));
    world.time_third(20, ([900, 900], 2, 100));
    world.replace_controller();
    world.time_third(30, ([900, 900], 2, 100));
    assert_eq!(world.verdicts(), [(3, Cause::Slow, true)]);
    world.time_third(16, ([100, 100], 2, 100));
    assert_eq!(world.verdicts(), []);
}

#[test]
fn a_controller_that_keeps_pausing_still_finds_a_slow_broker() {
    let mut world = World::new(3, 2, &[]);
    world.time_third(20, ([2, 2], 2, 100));
    for _ in 0..8 {
        world.now = world.now + Duration::from_millis(2_000);
        world.image =
            after(&world.image, &world.health.poll(world.now, &world.params, &world.image));
        // The first report has waited since before the pause.
        world.run(1, |id, since, it| {
            let time = if since == REPORT_INTERVAL { 2 } else { 1_300 };
            it.followers.extend((id != 3).then(|| ack_of_third(time, 2)));
        });
    }
    assert_eq!(world.verdicts(), [(3, Cause::Slow, true)]);
}

#[test]
fn a_closed_listener_only_moves_leaders_and_only_if_no_client_arrives() {
    type Idle = fn(Duration) -> Option<Duration>;
    let cases: [(&str, &[i32], Idle, &[Remedy]); 5] = [
        ("nobody reaches it", &[1], Some, &[Remedy::MoveLeaders]),
        ("clients reach it", &[1], |_| Some(Duration::ZERO), &[]),
        ("it serves no clients there", &[1], |_| None, &[]),
        ("nobody reaches two", &[1, 2], Some, &[Remedy::Report; 2]),
        ("clients reach all", &[1, 2, 3], |_| Some(Duration::ZERO), &[]),
    ];
    for (case, closed, idle, expected) in cases {
        let mut world = World::new(3, 2, &[&[1, 2, 3]]);
        world.close(20, closed, idle);
        assert_eq!(Vec::from_iter(world.image.demotions().map(|it| it.remedy)), expected, "{case}");
        let leader = if expected == [Remedy::MoveLeaders] { 2 } else { 1 };
        assert_eq!(world.state(0), (leader, vec![1, 2, 3]), "{case}");
        assert!(crate::balance_leaders(&world.params, &world.image).records.is_empty(), "{case}");
    }
}

#[test]
fn a_broker_that_is_down_counts_against_the_limit() {
    let mut world = World::new(4, 2, &[]);
    world.image = image_with_brokers(&[1, 2, 3, 4].map(|id| (id, None, id == 4)));
    world.stall(6, &[2, 3]);
    assert_eq!(world.verdicts(), [(2, Cause::Shard, true), (3, Cause::Shard, false)]);
}

#[test]
fn a_disk_that_hangs_for_reads_is_only_named() {
    let mut world = World::new(3, 2, &[]);
    world.run(6, |id, read_stall, it| {
        let (path, stall) = ("/d".into(), Duration::ZERO);
        let progress = DirectoryProgress { id: directory(1), path, stall, read_stall };
        it.directories.extend((id == 1).then_some(progress));
    });
    let description = world.image.demotions().next().unwrap().to_string();
    let expected = "broker 1 is unhealthy but not demoted (disk): reads waited 5.0 s for /d";
    assert_eq!(description, expected);
}

#[test]
fn a_lifted_demotion_is_a_report_under_every_controller_until_the_fault_worsens() {
    let mut world = World::new(3, 2, &[]);
    world.close(6, &[1], Some);
    assert_eq!([world.lift(1), world.lift(2)], [true, false]);
    world.replace_controller();
    world.close(30, &[1], Some);
    assert_eq!(world.verdicts(), [(1, Cause::Listener, false)]);
    world.stall(6, &[1]);
    assert_eq!(world.verdicts(), [(1, Cause::Shard, true)]);
}

#[test]
fn lifting_the_demotion_of_a_slow_broker_makes_its_times_usual() {
    let mut world = World::new(3, 2, &[]);
    world.time_third(20, ([2, 2], 2, 100));
    world.time_third(20, ([300, 300], 2, 100));
    assert!(world.lift(3));
    world.time_third(30, ([300, 300], 2, 100));
    assert_eq!(world.verdicts(), []);
}

#[test]
fn a_verdict_counts_only_under_a_controller_that_has_adopted_it_and_among_brokers_that_report() {
    let mut world = World::new(3, 2, &[]);
    world.stall(6, &[1]);
    world.image.set_provenance(Provenance { last_epoch: 5, ..Default::default() });
    assert_eq!(world.verdicts(), []);
    world.health = BrokerHealth::new(world.now, &world.params, &world.image, 5);
    world.stall(1, &[]);
    assert_eq!(world.verdicts(), [(1, Cause::Shard, true)]);
    world.run(1, |id, _, it| it.interval *= u32::from(id != 3));
    assert_eq!(world.image.stored_demotions().count(), 0);
}

#[test]
fn maintenance_spreads_the_leaders_keeps_the_isrs_and_is_passed_over_in_a_failover() {
    let mut world = World::new(3, 2, &[&[1, 2, 3], &[1, 2, 3]]);
    world.store(&balancer::records::maintenance_resource(NodeId(1), 0), "orders");
    world.stall(1, &[]);
    assert_eq!([world.state(0), world.state(1)], [(2, vec![1, 2, 3]), (3, vec![1, 2, 3])]);
    for (failed, leader) in [(2, 3), (3, 1)] {
        let request = protocol::UnregisterBrokerRequest { broker_id: failed, ..Default::default() };
        let proposal = crate::unregister_broker(&world.params, &world.image, &request);
        world.image = after(&world.image, &proposal.records);
        assert_eq!(world.state(0).0, leader);
    }
}

#[test]
fn a_broker_in_maintenance_wins_no_preferred_election_whatever_its_record_lists() {
    let (mut world, record) =
        (World::new(3, 2, &[&[1, 2, 3]]), balancer::records::maintenance_resource(NodeId(1), 0));
    for list in ["orders,t:0:1:2:3", "orders"] {
        world.store(&record, list);
        world.stall(2, &[]);
        assert_eq!(world.state(0).0, 2);
        assert!(crate::balance_leaders(&world.params, &world.image).records.is_empty());
    }
}

#[test]
fn a_follower_is_blamed_only_for_leaders_that_the_controller_hears_from() {
    for have_vanished in [false, true] {
        let mut world = World::new(9, 2, &[&[1, 3, 4], &[2, 3, 4]]);
        world.stall(6, &[]);
        world.run(4, |id, time, it| match id {
            1 | 2 if have_vanished => it.interval = Duration::MAX,
            3 | 4 => it.leaders = [1, 2].map(|it| (NodeId(it), time * u32::from(id == 3))).into(),
            _ => {}
        });
        assert_eq!(world.verdicts().contains(&(3, Cause::Leaders, true)), !have_vanished);
    }
}
