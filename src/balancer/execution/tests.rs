use base::{PartitionIndex, SortedMap};

use super::*;

const LEADER_RATE: &str = RATE_KEYS[0];
const FOLLOWER_RATE: &str = RATE_KEYS[1];
const FOLLOWERS: &str = REPLICA_KEYS[1];
const LIMITS: Limits =
    Limits { moves_max: 3, moves_per_broker_max: 2, bytes_per_second: 500, disk_percent_max: 80 };

/// Five brokers, and a topic whose eight partitions of 1,000 bytes are on brokers 1 and 2.
#[derive(Default)]
struct Cluster {
    seconds: u64,
    partitions: Vec<PartitionState>,
    configs: SortedMap<(ConfigResource, String), String>,
    logs: SortedMap<(i32, i32), ReplicaLog>,
    down: Vec<NodeId>,
    full: Vec<NodeId>,
    /// Of each disk, which holds 10,000 bytes.
    usable_bytes: Option<u64>,
}

fn ids(ids: &[i32]) -> Vec<NodeId> {
    ids.iter().copied().map(NodeId).collect()
}

fn name(index: i32) -> TopicPartition {
    TopicPartition { topic: "t".into(), partition: PartitionIndex(index) }
}

fn topic() -> ConfigResource {
    ConfigResource::Topic("t".into())
}

fn task(index: i32, to: &[i32]) -> Task {
    let (from, directories) = (ids(&[1, 2]), Vec::new());
    Task { partition: name(index), from, to: ids(to), directories, bytes: 1_000 }
}

fn log(directory: &str, bytes: u64) -> ReplicaLog {
    ReplicaLog { directory: directory.into(), bytes, future_bytes: None }
}

fn setup(tasks: impl IntoIterator<Item = Task>) -> (Cluster, Execution) {
    let (replicas, isr, adding, removing) = (ids(&[1, 2]), ids(&[1, 2]), Vec::new(), Vec::new());
    let state = PartitionState { replicas, adding, removing, isr, leader: NodeId(1), min_isr: 2 };
    let logs = (0..8).map(|index| ((index, 1), log("/a", 1_000))).collect();
    let mut execution = Execution::new(Owner::Command, LIMITS);
    execution.submit(tasks);
    (Cluster { partitions: vec![state; 8], logs, ..Cluster::default() }, execution)
}

impl ClusterView for Cluster {
    fn brokers(&self) -> Vec<NodeId> {
        ids(&[1, 2, 3, 4, 5])
    }

    fn is_alive(&self, broker: NodeId) -> bool {
        !self.down.contains(&broker)
    }

    fn partition(&self, name: &TopicPartition) -> Option<PartitionState> {
        self.partitions.get(name.partition.0 as usize).cloned()
    }

    fn below_min_isr(&self) -> Option<TopicPartition> {
        self.partitions.iter().position(|it| it.is_below_min_isr()).map(|it| name(it as i32))
    }

    fn log(&self, name: &TopicPartition, broker: NodeId) -> Option<ReplicaLog> {
        self.logs.get(&(name.partition.0, broker.0)).cloned()
    }

    fn spaces(&self, broker: NodeId, directory: Option<&str>) -> Vec<Space> {
        let is_full = self.full.contains(&broker) || directory == Some("/full");
        let usable = if is_full { Some(0) } else { self.usable_bytes };
        Vec::from_iter(usable.map(|usable_bytes| Space { total_bytes: 10_000, usable_bytes }))
    }

    fn config(&self, resource: &ConfigResource, key: &str) -> Option<&str> {
        self.configs.get(&(resource.clone(), key.to_owned())).map(String::as_str)
    }
}

impl Cluster {
    /// Lets a second pass, and performs the actions of a step.
    fn step(&mut self, execution: &mut Execution) -> Vec<Action> {
        self.seconds += 1;
        let actions = execution.step(Instant::ZERO + Duration::from_secs(self.seconds), self);
        actions.iter().cloned().for_each(|action| self.perform(action));
        actions
    }

    fn perform(&mut self, action: Action) {
        match action {
            Action::Configure(resource, key, ConfigChange::Set(value)) => {
                self.configs.insert((resource, key.to_owned()), value);
            }
            Action::Configure(resource, key, ConfigChange::Delete) => {
                self.configs.remove(&(resource, key.to_owned()));
            }
            Action::Reassign(name, to) => {
                let state = &mut self.partitions[name.partition.0 as usize];
                let from = state.origin();
                state.adding = to.iter().copied().filter(|it| !from.contains(it)).collect();
                state.removing = from.into_iter().filter(|it| !to.contains(it)).collect();
                state.replicas = [to, state.removing.clone()].concat();
            }
            Action::CancelReassignment(name) => {
                let origin = self.partition(&name).unwrap().origin();
                self.perform(Action::Reassign(name, origin));
            }
            Action::Elect(name) => {
                let state = &mut self.partitions[name.partition.0 as usize];
                state.leader = state.replicas[0];
            }
            Action::MoveToDirectory(..) => {}
        }
    }

    fn moving(&self) -> Vec<usize> {
        (0..self.partitions.len()).filter(|it| self.partitions[*it].is_reassigning()).collect()
    }

    /// Completes every reassignment before each step.
    fn finish(&mut self, execution: &mut Execution) {
        for _ in 0..20 {
            for state in &mut self.partitions {
                (state.replicas, state.isr) = (state.target(), state.target());
                (state.adding, state.removing) = (Vec::new(), Vec::new());
            }
            self.step(execution);
            if execution.is_finished() {
                return;
            }
        }
        panic!("it does not finish: {execution:?}");
    }
}

#[test]
fn moves_are_bounded_throttled_first_and_followed_by_an_election() {
    let targets = [[3, 1], [3, 1], [3, 1], [1, 4], [1, 5], [2, 1]];
    let (mut cluster, mut execution) = setup((0..).zip(targets).map(|(it, to)| task(it, &to)));
    let actions = cluster.step(&mut execution);
    assert!(actions.is_sorted_by_key(|it| !matches!(it, Action::Configure(..))));
    assert_eq!(cluster.moving(), [0, 1, 3]);
    assert_eq!(cluster.config(&topic(), FOLLOWERS), Some("000:3,001:3,003:4"));
    assert_eq!(cluster.config(&ConfigResource::Broker(NodeId(2)), LEADER_RATE), Some("00500"));
    assert_eq!(cluster.step(&mut execution), [Action::Elect(name(5))]);
    cluster.finish(&mut execution);
    for (state, to) in cluster.partitions.iter().zip(targets) {
        assert_eq!((&state.replicas, state.leader), (&ids(&to), NodeId(to[0])));
    }
    assert!(cluster.configs.is_empty());
    let Progress { completed, copied_bytes, remaining_bytes, .. } = execution.progress();
    assert_eq!((completed, copied_bytes, remaining_bytes), (6, 5_000, 0));
}

#[test]
fn the_throttles_of_others_stay() {
    let receiver = ConfigResource::Broker(NodeId(3));
    // A config of someone else, then the list and the receiver's rate during the move.
    for (resource, key, value, list, rate) in [
        (topic(), FOLLOWERS, "0:3,7:1", "0:3,7:1,000:3", Some("00500")),
        (topic(), FOLLOWERS, "0000:3", "0000:3,000:3", Some("00500")),
        (topic(), FOLLOWERS, "*", "*", Some("00500")),
        (receiver.clone(), FOLLOWER_RATE, "500", "000:3", Some("500")),
        (receiver.clone(), FOLLOWER_RATE, "0009", "000:3", Some("0009")),
        (ConfigResource::AllBrokers, FOLLOWER_RATE, "9", "000:3", None),
    ] {
        let (mut cluster, mut execution) = setup([task(0, &[1, 3])]);
        cluster.configs.insert((resource.clone(), key.to_owned()), value.to_owned());
        let before = cluster.configs.clone();
        cluster.step(&mut execution);
        assert_eq!(cluster.config(&topic(), FOLLOWERS), Some(list), "{value}");
        assert_eq!(cluster.config(&receiver, FOLLOWER_RATE), rate, "{value}");
        let overriding = Owner::Command.overriding_rates(&cluster, execution.running());
        let expected = (key == FOLLOWER_RATE).then(|| ((resource, key), value.parse().unwrap()));
        assert_eq!(overriding, SortedMap::from_iter(expected), "{value}");
        cluster.finish(&mut execution);
        assert_eq!(cluster.configs, before, "{value}");
    }
}

#[test]
fn a_successor_takes_over_only_the_moves_of_its_kind() {
    for (owner, moving, is_clean) in
        [(Owner::Command, vec![1, 2], true), (Owner::Controller, vec![0, 1, 2], false)]
    {
        let (mut cluster, mut first) = setup([task(0, &[1, 3]), task(1, &[1, 3])]);
        cluster.step(&mut first);
        cluster.perform(Action::Reassign(name(1), ids(&[1, 4])));
        cluster.perform(Action::Reassign(name(2), ids(&[1, 3])));
        let mut successor = Execution::new(owner, LIMITS);
        successor.recover(Instant::ZERO, &cluster, &"t".into());
        successor.cancel();
        cluster.step(&mut successor);
        assert_eq!(cluster.moving(), moving);
        cluster.finish(&mut successor);
        assert_eq!(cluster.configs.is_empty(), is_clean);
    }
}

#[test]
fn below_the_minimum_isr_only_repairs_begin() {
    let (mut cluster, mut execution) =
        setup([task(0, &[1, 3]), task(1, &[3, 4]), task(2, &[2, 5])]);
    (cluster.partitions[1].isr, cluster.partitions[2].isr) = (ids(&[1]), ids(&[1]));
    cluster.step(&mut execution);
    assert_eq!(cluster.moving(), [1]);
    assert_eq!(execution.progress().blocked, Some((name(0), Stall::BelowMinIsr(name(1)))));
    assert_eq!(cluster.config(&topic(), REPLICA_KEYS[0]), None, "broker 2 must catch up freely");
    cluster.finish(&mut execution);
    assert_eq!(execution.progress().completed, 3);
}

#[test]
fn a_replica_outside_the_isr_changes_its_directory_during_a_pause() {
    let relocate = |index, broker| Task {
        directories: vec![(NodeId(broker), "/b".into())],
        ..task(index, &[1, 2])
    };
    let (mut cluster, mut execution) = setup([relocate(0, 2), relocate(1, 1), relocate(2, 2)]);
    (cluster.partitions[0].isr, cluster.partitions[1].isr) = (ids(&[1]), ids(&[1]));
    cluster.step(&mut execution);
    assert!(execution.running().map(|it| &it.partition).eq([&name(0)]));
}

#[test]
fn any_replica_may_leave_the_full_disk_that_causes_a_pause() {
    for (full, moving) in [(2, &[1][..]), (1, &[])] {
        let (mut cluster, mut execution) = setup([task(1, &[1, 3]), task(2, &[3, 2])]);
        (cluster.partitions[0].isr, cluster.full) = (ids(&[1]), ids(&[full]));
        cluster.step(&mut execution);
        assert_eq!(cluster.moving(), moving, "broker {full}");
    }
}

#[test]
fn a_disk_that_has_filled_since_the_plan_receives_nothing() {
    for (usable_bytes, moving) in [(2_001, &[0][..]), (2_000, &[])] {
        let (mut cluster, mut execution) = setup([task(0, &[1, 3])]);
        cluster.usable_bytes = Some(usable_bytes);
        cluster.step(&mut execution);
        assert_eq!(cluster.moving(), moving, "{usable_bytes}");
    }
}

#[test]
fn a_move_waits_for_space_that_running_moves_do_not_need() {
    let (mut cluster, mut execution) = setup([task(0, &[1, 3]), task(1, &[1, 3])]);
    cluster.usable_bytes = Some(2_500);
    cluster.step(&mut execution);
    assert_eq!(cluster.moving(), [0]);
    assert_eq!(execution.progress().blocked, Some((name(1), Stall::DiskFull(NodeId(3)))));
}

#[test]
fn a_stalled_move_has_a_reason() {
    type Change = fn(&mut Cluster);
    let cases: [(Change, _); 6] = [
        (|it| it.seconds += 118, None),
        (|it| it.seconds += 119, Some(Stall::NotCatchingUp(NodeId(3)))),
        (|it| it.down = ids(&[3]), Some(Stall::BrokerDown(NodeId(3)))),
        (|it| it.usable_bytes = Some(700), Some(Stall::DiskFull(NodeId(3)))),
        (|it| _ = it.logs.insert((0, 3), log("/full", 200)), Some(Stall::DiskFull(NodeId(3)))),
        (|it| it.partitions[0].leader = NodeId::NONE, Some(Stall::NoLeader)),
    ];
    for (change, expected) in cases {
        let (mut cluster, mut execution) = setup([task(0, &[1, 3])]);
        cluster.step(&mut execution);
        cluster.logs.insert((0, 3), log("/a", 200));
        cluster.step(&mut execution);
        assert_eq!(execution.progress().estimate, Some(Duration::from_secs(4)));
        change(&mut cluster);
        cluster.step(&mut execution);
        assert_eq!(execution.progress().running, [(name(0), expected)]);
    }
}

#[test]
fn a_replica_that_has_caught_up_may_leave_a_full_directory() {
    let directories = vec![(NodeId(3), "/b".into())];
    let (mut cluster, mut execution) = setup([Task { directories, ..task(0, &[1, 3]) }]);
    cluster.step(&mut execution);
    cluster.logs.insert((0, 3), log("/full", 1_000));
    cluster.partitions[0].isr.push(NodeId(3));
    cluster.step(&mut execution);
    assert_eq!(execution.progress().running, [(name(0), None)]);
}

#[test]
fn a_cancellation_is_reported_once() {
    let (mut cluster, mut execution) = setup([0, 1].map(|index| task(index, &[1, 3])));
    cluster.step(&mut execution);
    assert_eq!([(); 2].map(|()| execution.cancel_where(|_, _| true)), [true, false]);
    cluster.step(&mut execution);
    assert_eq!(cluster.moving(), [0_usize; 0]);
}

#[test]
fn a_partition_that_someone_else_changed_is_left_alone() {
    let (mut cluster, mut execution) = setup([0, 1, 2, 9].map(|index| task(index, &[1, 3])));
    cluster.perform(Action::Reassign(name(0), ids(&[1, 4])));
    cluster.step(&mut execution);
    cluster.perform(Action::Reassign(name(1), ids(&[1, 5])));
    cluster.perform(Action::CancelReassignment(name(2)));
    cluster.finish(&mut execution);
    let second: Vec<_> = cluster.partitions[..3].iter().map(|it| it.replicas[1]).collect();
    assert_eq!((second, execution.progress().skipped), (ids(&[4, 5, 2]), 4));
    assert!(cluster.configs.is_empty());
}

#[test]
fn a_cancellation_keeps_the_minimum_isr() {
    for (isr, is_cancelled) in
        [(&[1, 2, 3][..], true), (&[1], true), (&[1, 3], false), (&[3], false), (&[], false)]
    {
        let (mut cluster, mut execution) = setup([task(0, &[3, 4])]);
        cluster.step(&mut execution);
        cluster.partitions[0].isr = ids(isr);
        execution.cancel();
        cluster.step(&mut execution);
        assert_eq!(cluster.moving().is_empty(), is_cancelled, "{isr:?}");
    }
}

#[test]
fn a_move_between_directories_is_repeated_until_it_shows_and_can_be_reverted() {
    let request = |path: &str| Action::MoveToDirectory(name(0), NodeId(1), path.into());
    for is_cancelled in [false, true] {
        let directories = vec![(NodeId(1), "/b".into())];
        let (mut cluster, mut execution) = setup([Task { directories, ..task(0, &[1, 2]) }]);
        let (broker, rate) = (ConfigResource::Broker(NodeId(1)), ConfigChange::Set("00500".into()));
        let throttle = Action::Configure(broker, RATE_KEYS[2], rate);
        for expected in [vec![throttle, request("/b")], vec![], vec![request("/b")]] {
            assert_eq!(cluster.step(&mut execution), expected);
        }
        if is_cancelled {
            execution.cancel();
            assert!(cluster.step(&mut execution).contains(&request("/a")));
        } else {
            cluster.logs.insert((0, 1), log("/b", 1_000));
        }
        cluster.finish(&mut execution);
        assert_eq!(execution.progress().completed, u64::from(!is_cancelled));
        assert!(cluster.configs.is_empty());
    }
}

#[test]
fn moves_to_a_leaving_broker_are_reverted_if_they_are_its_own_or_impossible() {
    for (down, moving) in [(&[][..], &[1, 2][..]), (&[3], &[2])] {
        let (mut cluster, mut execution) = setup([task(0, &[1, 3])]);
        cluster.step(&mut execution);
        cluster.perform(Action::Reassign(name(1), ids(&[1, 3])));
        cluster.perform(Action::Reassign(name(2), ids(&[1, 4])));
        cluster.down = ids(down);
        let reverted =
            execution.revert_moves_to(Instant::ZERO, &cluster, &ids(&[3]), (0..8).map(name));
        cluster.step(&mut execution);
        assert_eq!((&cluster.moving()[..], reverted.len()), (moving, 3 - moving.len()));
    }
}

#[test]
fn an_execution_fails_once_nothing_has_advanced_for_the_limit() {
    let (mut cluster, mut execution) = setup([task(0, &[1, 3]), task(1, &[1, 4])]);
    let mut after = |seconds, down: &[i32]| {
        (cluster.seconds, cluster.down) = (cluster.seconds + seconds - 1, ids(down));
        cluster.step(&mut execution);
        let now = Instant::ZERO + Duration::from_secs(cluster.seconds);
        execution.failure(now, Duration::from_secs(30))
    };
    for (seconds, down) in [(1, &[][..]), (1, &[3]), (60, &[3]), (1, &[3, 4]), (29, &[3, 4])] {
        assert_eq!(after(seconds, down), None);
    }
    assert_eq!(after(1, &[3, 4]).unwrap(), "the move of t-0 is stalled: broker 3 is down");
}
