use base::{PartitionIndex, SortedMap};
use metadata::{LEADER_UNCHANGED, Partition, Record, ids_of};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use protocol::incremental_alter_configs_request::AlterableConfig;
use protocol::{ConfigRecord, PartitionChangeRecord, PartitionRecord, TopicRecord, UnknownTags};

use super::messages::{DirectoryUsage, Instructions, LOGS_PER_PAGE, LogUsage, Page};
use super::*;
use crate::tests::harness::{after, directory, image_with_brokers, params};

const TOPIC: Uuid = Uuid([9; 16]);
const GIB: u64 = 1 << 30;
/// Longer than the settle time, the pause after moves and a plan.
const A_WHILE: u64 = 40;

/// Four brokers with disks of 100 GiB, and one topic with two replicas of 1 GiB per partition.
struct World {
    params: Params,
    image: Image,
    now: Instant,
    balancer: Balancer,
    sizes: SortedMap<i32, u64>,
    /// What other files take of a broker's disk.
    other_bytes: SortedMap<i32, u64>,
    /// The broker that runs Kafka.
    silent: Option<i32>,
    /// Whether new replicas catch up.
    copies: bool,
    polls: usize,
}

impl World {
    /// The partitions are spread over the first `used` brokers.
    fn new(partitions: i32, used: i32) -> Self {
        let (params, now) = (params(), Instant::ZERO);
        let image = image_with_brokers(&[1, 2, 3, 4].map(|id| (id, None, false)));
        let balancer = Balancer::new(now, &params, &image, Offset(1));
        let (sizes, other_bytes, silent, polls) = Default::default();
        let mut world =
            Self { params, image, now, balancer, sizes, other_bytes, silent, copies: true, polls };
        world.replay(TopicRecord { name: "orders".into(), topic_id: TOPIC, ..Default::default() });
        for partition_id in 0..partitions {
            let replicas = vec![partition_id % used + 1, (partition_id + 1) % used + 1];
            let (isr, leader) = (replicas.clone(), replicas[0]);
            let record = PartitionRecord { topic_id: TOPIC, partition_id, ..Default::default() };
            world.replay(PartitionRecord { replicas, isr, leader, ..record });
        }
        world.configure("log.segment.delete.delay.ms", "1000");
        for (key, value) in [("enable", "true"), ("settle.ms", "10000"), ("interval.ms", "2000")] {
            world.set(key, value);
        }
        world
    }

    fn replay(&mut self, record: impl Into<Record>) {
        self.image.replay(&record.into()).unwrap();
    }

    fn configure(&mut self, key: &str, value: &str) {
        let (name, value) = (key.into(), Some(value.into()));
        self.replay(ConfigRecord { resource_type: 4, name, value, ..Default::default() });
    }

    fn set(&mut self, key: &str, value: &str) {
        self.configure(&format!("corelane.balancer.{key}"), value);
    }

    fn change_broker(&mut self, id: i32, change: impl FnOnce(&mut metadata::Broker)) {
        let mut broker = metadata::Broker::clone(self.image.broker(NodeId(id)).unwrap());
        change(&mut broker);
        self.replay(broker.to_record());
        self.update_partitions();
    }

    fn cordon(&mut self, id: i32) {
        self.change_broker(id, |it| it.cordoned_directories = Some(it.directories.clone()));
    }

    fn fail_over(&mut self) {
        self.balancer = Balancer::new(self.now, &self.params, &self.image, Offset(2));
    }

    fn partitions(&self) -> impl Iterator<Item = (&PartitionIndex, &Arc<Partition>)> {
        self.image.topic(TOPIC).unwrap().partitions.iter()
    }

    fn replicas(&self) -> [usize; 4] {
        [1, 2, 3, 4].map(|id| self.partitions().filter(|it| it.1.has_replica(NodeId(id))).count())
    }

    fn has_throttles(&self) -> bool {
        self.image
            .all_configs()
            .values()
            .flat_map(|it| it.keys())
            .any(|it| it.contains("throttled"))
    }

    fn state(&self) -> String {
        let status = self.balancer.status();
        match status.map_or(("off", None), |(state, _)| state.describe()) {
            (name, Some(reason)) => format!("{name}: {reason}"),
            (name, None) => name.to_owned(),
        }
    }

    fn run(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.now = self.now + Duration::from_secs(1);
            self.update_partitions();
            (1..=4).for_each(|id| self.heartbeat(id));
            loop {
                self.polls += 1;
                let records = self.balancer.poll(self.now, &self.params, &self.image);
                self.image = after(&self.image, &records);
                if self.balancer.next_timer().is_none_or(|at| at > self.now) {
                    break;
                }
            }
        }
    }

    /// The ISRs follow the brokers' state, and reassignments complete.
    fn update_partitions(&mut self) {
        let image = self.image.clone();
        let is_up = |id: &NodeId| image.broker(*id).unwrap().is_active();
        for (index, old) in image.topic(TOPIC).unwrap().partitions.iter() {
            let mut new = Partition::clone(old);
            if self.copies && old.adding_replicas.iter().all(is_up) {
                new.replicas.retain(|it| !old.removing_replicas.contains(it));
                (new.adding_replicas, new.removing_replicas) = Default::default();
            }
            new.isr.clone_from(&new.replicas);
            new.isr.retain(|it| is_up(it) && !new.adding_replicas.contains(it));
            new.isr.retain(|it| !survey::is_lost(&image, *it, directory(it.0)));
            if new != **old {
                self.replay(PartitionChangeRecord {
                    topic_id: TOPIC,
                    partition_id: index.0,
                    leader: if new.isr.contains(&old.leader) {
                        LEADER_UNCHANGED
                    } else {
                        new.isr[0].0
                    },
                    replicas: Some(ids_of(&new.replicas)),
                    directories: Some(new.replicas.iter().map(|it| directory(it.0)).collect()),
                    isr: Some(ids_of(&new.isr)),
                    adding_replicas: Some(ids_of(&new.adding_replicas)),
                    removing_replicas: Some(ids_of(&new.removing_replicas)),
                    ..Default::default()
                });
            }
        }
    }

    fn heartbeat(&mut self, broker_id: i32) {
        let broker = Arc::clone(self.image.broker(NodeId(broker_id)).unwrap());
        let logs =
            self.partitions().filter(|it| it.1.isr.contains(&broker.id)).map(|(index, _)| {
                let bytes = self.sizes.get(&index.0).copied().unwrap_or(GIB);
                LogUsage { topic: TOPIC, partition: *index, is_future: false, directory: 0, bytes }
            });
        let logs: Vec<LogUsage> = logs.collect();
        self.report(broker_id, &logs, 100 * GIB);
    }

    fn report(&mut self, broker_id: i32, logs: &[LogUsage], total_bytes: u64) {
        let broker = self.image.broker(NodeId(broker_id)).unwrap();
        let used = logs.iter().map(|it| &it.bytes).chain(self.other_bytes.get(&broker_id)).sum();
        let id = directory(broker_id);
        let disk =
            DirectoryUsage { id, total_bytes, usable_bytes: total_bytes.saturating_sub(used) };
        let empty = |id: &Uuid| DirectoryUsage { id: *id, total_bytes, usable_bytes: total_bytes };
        let directories = broker.directories.iter().skip(1).map(empty);
        let directories = Vec::from_iter([disk].into_iter().chain(directories));
        let mut request =
            BrokerHeartbeatRequest { broker_id, broker_epoch: broker.epoch, ..Default::default() };
        loop {
            let mut response =
                BrokerHeartbeatResponse { is_fenced: broker.fenced, ..Default::default() };
            self.balancer.on_heartbeat(&request, &mut response);
            let wanted = Instructions::read(&response.unknown_tags).wanted;
            let Some((round, start)) = wanted.filter(|_| self.silent != Some(broker_id)) else {
                return;
            };
            let rest = &logs[start as usize..];
            let logs: Vec<_> = rest.iter().take(LOGS_PER_PAGE).copied().collect();
            let is_last = logs.len() == rest.len();
            request.unknown_tags.0.clear();
            Page { round, start, is_last, directories: directories.clone(), logs }
                .write(&mut request.unknown_tags);
        }
    }
}

#[test]
fn a_new_broker_is_filled_and_drifting_sizes_then_move_nothing() {
    let mut world = World::new(12, 3);
    world.set("enable", "false");
    world.run(A_WHILE);
    assert_eq!((world.replicas(), world.state().as_str()), ([8, 8, 8, 0], "off"));
    assert_eq!(world.balancer.next_timer(), None);
    world.set("enable", "true");
    world.run(A_WHILE);
    assert_eq!((world.replicas(), world.state().as_str()), ([6; 4], "balanced"));
    assert!(!world.has_throttles());
    let before = world.image.clone();
    let grown = world.partitions().filter(|it| it.1.has_replica(NodeId(1)));
    world.sizes = grown.map(|it| (it.0.0, 10 * GIB)).collect();
    world.run(A_WHILE);
    assert!(world.image == before);
}

#[test]
fn a_disk_is_relieved_from_the_limit_to_below_it() {
    let mut world = World::new(24, 4);
    for (other_gib, replicas) in [(72, 12), (74, 6), (78, 6), (0, 12)] {
        world.other_bytes.insert(1, other_gib * GIB);
        world.run(A_WHILE);
        assert_eq!((world.replicas()[0], world.state().as_str()), (replicas, "balanced"));
    }
}

#[test]
fn empty_logs_leave_a_disk_that_stays_full() {
    let mut world = World::new(12, 4);
    world.sizes = (0..12).map(|index| (index, 0)).collect();
    world.other_bytes.insert(1, 100 * GIB);
    world.run(A_WHILE);
    assert_eq!(world.replicas(), [0, 8, 8, 8]);
}

#[test]
fn a_log_that_cannot_leave_a_full_directory_leaves_its_broker() {
    // These brokers ignore moves between directories, like one that cannot open the log.
    let mut world = World::new(12, 4);
    world.change_broker(1, |it| it.directories.push(directory(11)));
    world.other_bytes.insert(1, 100 * GIB);
    world.run(120);
    assert_eq!((world.replicas(), world.state().as_str()), ([6; 4], "moving"));
    let is_emptied = (0..A_WHILE).any(|_| {
        world.run(1);
        world.replicas()[0] == 0
    });
    assert!(is_emptied, "{}", world.state());
}

#[test]
fn what_cannot_be_drained_is_explained() {
    type Change = fn(&mut World);
    let cases: [(Change, usize, &str); 7] = [
        (|_| {}, 0, "balanced"),
        (|it| it.set("excluded.topics", "a,ord*"), 6, "blocked: orders-0 cannot leave broker 1"),
        (|it| it.configure("min.insync.replicas", "3"), 6, "blocked: orders-"),
        (|it| it.change_broker(2, |it| it.rack = Some("a".into())), 3, "blocked: broker 3 has no"),
        (|it| it.silent = Some(2), 6, "blocked: broker 2 reports no sizes"),
        (|it| it.other_bytes.extend([2, 3, 4].map(|id| (id, 76 * GIB))), 6, "blocked: no eligible"),
        (|it| it.change_broker(1, |it| it.rack = Some("a".into())), 6, "blocked: the remaining"),
    ];
    for (change, replicas, state) in cases {
        let mut world = World::new(12, 4);
        world.cordon(1);
        change(&mut world);
        world.run(2 * A_WHILE);
        assert!(world.state().starts_with(state), "{}", world.state());
        assert_eq!(world.replicas()[0], replicas, "{state}");
    }
}

#[test]
fn a_partition_that_would_refuse_writes_meanwhile_does_not_move() {
    let mut world = World::new(12, 3);
    world.configure("min.insync.replicas", "3");
    world.run(A_WHILE);
    assert_eq!((world.replicas(), world.state().as_str()), ([8, 8, 8, 0], "balanced"));
}

#[test]
fn a_failed_disk_is_reported_and_replaced_after_the_delay() {
    let mut world = World::new(12, 4);
    world.change_broker(4, |it| it.directories = vec![directory(14)]);
    world.run(A_WHILE);
    assert!(world.state().ends_with("failed log directory of broker 4"), "{}", world.state());
    assert_eq!(world.replicas(), [6; 4]);
    world.set("replace.after.ms", "0");
    world.run(A_WHILE);
    assert_eq!(world.replicas(), [8, 8, 8, 0]);
}

#[test]
fn nothing_moves_while_a_broker_is_in_maintenance() {
    let mut world = World::new(12, 3);
    let resource_name = balancer::records::maintenance_resource(NodeId(2), 0).into();
    let name = balancer::records::VALUE_KEY.into();
    let record = ConfigRecord { resource_type: 16, resource_name, name, ..Default::default() };
    world.replay(ConfigRecord { value: Some("started".into()), ..record.clone() });
    world.run(A_WHILE);
    assert_eq!((world.replicas()[3], &*world.state()), (0, "waiting: broker 2 is in maintenance"));
    world.replay(ConfigRecord { value: None, ..record });
    world.run(A_WHILE);
    assert_eq!(world.replicas(), [6; 4]);
}

#[test]
fn a_rolling_restart_moves_nothing() {
    let mut world = World::new(12, 3);
    for id in 1..=3 {
        world.change_broker(id, |it| it.fenced = true);
        world.run(A_WHILE);
        assert_eq!(world.state(), format!("waiting: broker {id} is down"));
        world.change_broker(id, |it| (it.fenced, it.epoch) = (false, it.epoch + 10));
        world.run(10);
    }
    world.replay(protocol::RegisterControllerRecord { controller_id: 9, ..Default::default() });
    world.run(10);
    assert_eq!(world.replicas(), [8, 8, 8, 0]);
    world.run(A_WHILE);
    assert_eq!(world.replicas(), [6; 4]);
}

#[test]
fn a_lost_broker_is_replaced_after_the_delay_even_below_the_minimum_isr() {
    let mut world = World::new(12, 4);
    world.configure("min.insync.replicas", "2");
    world.set("replace.after.ms", "60000");
    world.change_broker(4, |it| it.fenced = true);
    world.run(60);
    assert_eq!(world.replicas(), [6; 4]);
    world.run(A_WHILE);
    assert_eq!((world.replicas(), world.state().as_str()), ([8, 8, 8, 0], "balanced"));
}

#[test]
fn the_relief_of_a_disk_does_not_hold_up_the_drain_that_ends_a_pause() {
    let mut world = World::new(12, 4);
    world.configure("min.insync.replicas", "2");
    world.other_bytes.insert(2, 80 * GIB);
    world.cordon(4);
    world.change_broker(4, |it| it.fenced = true);
    world.run(2 * A_WHILE);
    assert_eq!(world.replicas(), [12, 0, 12, 0], "{}", world.state());
}

#[test]
fn the_state_has_the_reason_if_every_move_is_stalled() {
    let mut world = World::new(12, 3);
    world.copies = false;
    world.run(A_WHILE + 120);
    let state = world.state();
    assert!(state.starts_with("paused: the move of orders-"), "{state}");
    assert!(state.contains("is stalled: broker 4 is not catching up"), "{state}");
    world.copies = true;
    world.run(A_WHILE);
    assert_eq!(world.state(), "balanced");
}

#[test]
fn a_new_controller_reverts_its_predecessors_futile_moves_but_not_a_manual_one() {
    let mut world = World::new(12, 3);
    world.copies = false;
    world.set("max.moves", "2");
    world.run(A_WHILE);
    assert_eq!((world.replicas()[3], world.state().as_str()), (2, "moving"));
    let (&partition, idle) = world.partitions().find(|it| !it.1.is_reassigning()).unwrap();
    let name = base::TopicPartition { topic: "orders".into(), partition };
    let (manual, mut records) = (Action::Reassign(name, vec![idle.leader, NodeId(4)]), Vec::new());
    cluster::write(&world.params, &world.image, &manual, &mut records).unwrap();
    world.image = after(&world.image, &records);
    world.fail_over();
    world.run(A_WHILE);
    assert!(world.state().starts_with(&format!("waiting: orders-{partition} ")));
    assert!(world.has_throttles() && world.replicas()[3] == 3);
    world.cordon(4);
    world.run(A_WHILE);
    let moving = world.partitions().filter(|it| it.1.is_reassigning()).map(|it| *it.0);
    assert_eq!(moving.collect::<Vec<_>>(), [partition]);
    assert!(!world.has_throttles());
}

#[test]
fn throttles_are_removed_after_the_mode_is_switched_off_and_the_controller_changes() {
    let mut world = World::new(12, 3);
    world.copies = false;
    world.set("max.moves", "2");
    world.run(A_WHILE);
    world.set("enable", "false");
    world.fail_over();
    world.copies = true;
    world.run(A_WHILE);
    assert_eq!((world.replicas()[3], world.state().as_str()), (2, "off"));
    assert!(!world.has_throttles());
}

#[test]
fn a_large_cluster_is_reported_in_pages_and_planned_in_slices() {
    let mut world = World::new(5_000, 2);
    world.sizes = (0..5_000).map(|index| (index, 1_000)).collect();
    world.set("settle.ms", "0");
    world.run(1);
    assert_eq!(world.polls, 5);
    world.run(1);
    let report = world.balancer.usage.of(NodeId(1)).unwrap();
    assert!((0..5_000).all(|index| report.log(TOPIC, PartitionIndex(index)).is_some()));
    let progress = world.balancer.execution.progress();
    assert_eq!(progress.remaining_bytes, 5_000 * 1_000);
}

#[test]
fn the_settings_are_validated_and_apply_to_the_whole_cluster() {
    for (broker, key, value, is_valid) in [
        ("", "enable", "true", true),
        ("1", "enable", "true", false),
        ("", "enable", "yes", false),
        ("", "max.moves", "0", false),
        ("", "disk.max.percent", "101", false),
    ] {
        let (name, value) = (format!("corelane.balancer.{key}").into(), Some(value.into()));
        let configs = [AlterableConfig { name, value, ..Default::default() }];
        let result = crate::alter_broker(None, &Image::default(), broker, &configs);
        assert_eq!(result.is_ok(), is_valid, "{configs:?}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..Default::default() })]

    #[test]
    fn fields_round_trip_and_a_truncated_one_is_rejected(
        round: u64, start: u32, index: i32, bytes in 0..GIB, count in 0..4_usize,
        cut in 1..14_usize,
    ) {
        let partition = PartitionIndex(index);
        let log = LogUsage { topic: TOPIC, partition, is_future: index < 0, directory: 1, bytes };
        let disk = DirectoryUsage { id: TOPIC, total_bytes: u64::MAX, usable_bytes: bytes };
        let (directories, logs) = (vec![disk; count], vec![log; count]);
        let page = Page { round, start, is_last: true, directories, logs };
        let moves = vec![(TOPIC, partition, directory(1)); count];
        let instructions = Instructions { wanted: Some((round, start)), moves };
        let (mut request, mut response) = <(UnknownTags, UnknownTags)>::default();
        page.write(&mut request);
        instructions.write(&mut response);
        prop_assert_eq!(Page::read(&request), Some(Ok(page)));
        prop_assert_eq!(Instructions::read(&response), instructions);
        for (_, field) in request.0.iter_mut().chain(&mut response.0) {
            field.truncate(field.len().saturating_sub(cut));
        }
        prop_assert!(matches!(Page::read(&request), Some(Err(_))));
        prop_assert_eq!(Instructions::read(&response), Instructions::default());
    }
}
