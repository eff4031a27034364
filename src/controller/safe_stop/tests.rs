//! The rules of a safe stop, and the life of a permission.

use base::Uuid;
use metadata::{Record, ResourceType};
use protocol::alter_partition_reassignments_request::ReassignablePartition;
use protocol::{ConfigRecord, PartitionRecord, RegisterBrokerRecord, TopicRecord};

use super::*;
use crate::partition_change::ElectionRules;
use crate::tests::harness::{after, image_with_brokers, params};

const ALL: &[i32] = &[1, 2, 3];
const TOPIC: Uuid = Uuid([9; 16]);

/// Four brokers with one partition. The brokers' static minimum ISR is 2.
struct Cluster {
    now: Instant,
    params: Params,
    image: Image,
    sessions: Sessions,
    voters: Vec<(NodeId, Option<Instant>)>,
    silent: Vec<i32>,
    stops: SafeStops,
    request: StopRequest,
}

fn partition(replicas: &[i32], isr: &[i32]) -> PartitionRecord {
    let (leader, replicas, isr) = (*isr.first().unwrap_or(&-1), replicas.to_vec(), isr.to_vec());
    PartitionRecord {
        topic_id: TOPIC,
        partition_id: 0,
        leader,
        replicas,
        isr,
        ..Default::default()
    }
}

/// Broker 4 replaces broker 1.
fn moving(isr: &[i32]) -> PartitionRecord {
    let (adding_replicas, removing_replicas) = (vec![4], vec![1]);
    PartitionRecord { adding_replicas, removing_replicas, ..partition(&[2, 3, 4, 1], isr) }
}

impl Cluster {
    fn new(partition: PartitionRecord, voters: &[i32]) -> Self {
        let mut cluster = Self {
            now: Instant::ZERO,
            params: params(),
            image: image_with_brokers(&[1, 2, 3, 4].map(|id| (id, None, false))),
            sessions: Sessions::new(Duration::from_secs(9)),
            voters: voters.iter().map(|id| (NodeId(*id), None)).collect(),
            silent: Vec::new(),
            stops: SafeStops::default(),
            request: StopRequest { min_isr: 2, ..StopRequest::default() },
        };
        cluster.apply(TopicRecord { name: "t".into(), topic_id: TOPIC, ..Default::default() });
        cluster.apply(partition);
        cluster.pass(1);
        cluster
    }

    fn apply(&mut self, record: impl Into<Record>) {
        self.image.replay(&record.into()).unwrap();
    }

    fn change_broker(&mut self, id: i32, change: fn(&mut RegisterBrokerRecord)) {
        let mut record = self.image.broker(NodeId(id)).unwrap().to_record();
        change(&mut record);
        self.apply(record);
    }

    /// At the end of that time, every node that is not silent contacts the controller.
    fn pass(&mut self, seconds: u64) {
        let now = self.now + Duration::from_secs(seconds);
        for broker in self.image.brokers().values().filter(|it| !self.silent.contains(&it.id.0)) {
            self.sessions.renew(now, broker.id, broker.epoch, 0);
        }
        for (_, at) in self.voters.iter_mut().filter(|it| !self.silent.contains(&it.0.0)) {
            *at = Some(now);
        }
        (self.now, self.image) = (now, after(&self.image, &self.stops.expire(now, &self.image)));
    }

    fn ask_once(&mut self, node: i32) -> String {
        let Self { now, params, image, sessions, voters, stops, request, .. } = self;
        let view = ClusterView { now: *now, params, image, sessions, voters };
        let Proposal { records, response } =
            match stops.handle(view, &StopRequest { node, ..request.clone() }) {
                Ok(proposal) => proposal,
                Err(error) => return error.code.name().to_owned(),
            };
        assert_eq!(records.is_empty(), response.expires_in_ms == 0);
        *image = after(image, &records);
        let verdict = vec![format!("{:?}", response.verdict)];
        [verdict, response.obstacles, response.warnings].concat().join("; ")
    }

    fn ask(&mut self, node: i32) -> String {
        let first = self.ask_once(node);
        self.pass(1);
        if first.starts_with("Safe") { first } else { self.ask_once(node) }
    }

    fn reassign(&self, target: Option<&[i32]>) -> Result<(), ApiError> {
        let (Self { params, image, .. }, replicas) = (self, target.map(<[i32]>::to_vec));
        let topic = image.topic(TOPIC).unwrap();
        let (rules, records) = (ElectionRules::of(params, image, topic), &mut Vec::new());
        let requested = ReassignablePartition { replicas, ..Default::default() };
        let resizing = (true, &crate::policies::PolicyGuard::of(image));
        crate::reassignments::alter(params, rules, image, topic, &requested, resizing, records)
    }

    fn set_min_isr(
        &mut self,
        kind: ResourceType,
        name: &str,
        value: Option<&str>,
    ) -> Result<(), ApiError> {
        let altered = [(impact::MIN_ISR.to_owned(), value.map(str::to_owned))].into();
        let resource = metadata::Resource::new(kind, name);
        let records = crate::configs::records_of(&self.params, &self.image, &resource, altered)?;
        self.image = after(&self.image, &records);
        Ok(())
    }

    fn may_stop(&mut self, node: i32) -> bool {
        self.ask(node).starts_with("Safe")
    }
}

#[test]
fn a_node_may_stop_if_its_partitions_can_spare_it_or_never_could() {
    let below = "Unsafe; 1 partition (t-0) would be below min.insync.replicas; node";
    let offline = "Unsafe; 1 partition (t-0) would lose the last in-sync replica; node";
    let outage = "1 partition (t-0) will be unavailable for writes, for lack of replicas";
    for (partition, node, expected) in [
        (partition(ALL, ALL), 1, "Safe".to_owned()),
        (partition(ALL, &[1, 2]), 1, format!("{below} 3 is out of sync")),
        (partition(ALL, &[1, 2]), 3, "Safe".to_owned()),
        (partition(ALL, &[1]), 1, format!("{offline} 2 is out of sync; node 3 is out of sync")),
        (partition(ALL, &[1]), 2, format!("{below} 3 is out of sync")),
        (partition(ALL, &[1]), 4, "Safe".to_owned()),
        (partition(ALL, &[]), 1, "Safe".to_owned()),
        (partition(&[1], &[1]), 1, format!("Safe; {outage}")),
        (partition(&[1, 2], &[1, 2]), 1, format!("Safe; {outage}")),
        (partition(&[1, 2], &[1]), 1, format!("{offline} 2 is out of sync; {outage}")),
        (partition(ALL, ALL), 7, "BROKER_ID_NOT_REGISTERED".to_owned()),
    ] {
        assert_eq!(Cluster::new(partition.clone(), &[9]).ask(node), expected, "{partition:?}");
    }
}

#[test]
fn nodes_stop_together_only_if_partitions_and_quorum_can_spare_them_all() {
    let single = || partition(&[4], &[4]);
    let cases: [(_, &[i32], [i32; 3], _); 7] = [
        (partition(ALL, ALL), &[9], [1, 2, 4], [true, false, true]),
        (partition(&[1, 2, 3, 4], &[1, 2, 3, 4]), &[9], [1, 2, 3], [true, true, false]),
        (moving(ALL), &[9], [2, 4, 1], [true, false, false]),
        (single(), ALL, [1, 2, 4], [true, false, true]),
        (single(), &[5, 6, 7, 8, 9], [5, 6, 7], [true, true, false]),
        (single(), &[9], [1, 9, 2], [true, false, true]),
        (single(), &[9], [9, 1, 9], [true, false, true]),
    ];
    for (partition, voters, nodes, expected) in cases {
        let mut cluster = Cluster::new(partition, voters);
        nodes.iter().for_each(|it| assert!(cluster.ask_once(*it).starts_with("Confirming")));
        assert_eq!(nodes.map(|it| cluster.may_stop(it)), expected, "{voters:?} {nodes:?}");
    }
}

#[test]
fn the_highest_default_applies_unless_the_topic_has_a_minimum_isr() {
    let mut cluster = Cluster::new(partition(ALL, &[1, 2]), &[9]);
    let (broker, topic) = (ResourceType::Broker, ResourceType::Topic);
    for (kind, name, value) in [(broker, "", "1"), (broker, "2", " 2"), (topic, "t", "1")] {
        cluster.apply(ConfigRecord {
            resource_type: kind.code(),
            resource_name: name.into(),
            name: "min.insync.replicas".into(),
            value: Some(value.into()),
            ..Default::default()
        });
        assert_eq!(cluster.may_stop(1), value == "1", "{kind:?} {name}");
    }
}

#[test]
fn a_minimum_isr_that_needs_all_replicas_still_lets_only_one_stop() {
    let mut cluster = Cluster::new(partition(ALL, ALL), &[9]);
    cluster.request.min_isr = 3;
    assert_eq!([1, 2].map(|it| cluster.may_stop(it)), [true, false]);
}

#[test]
fn a_node_that_has_just_died_does_not_count() {
    for (silent, node) in [(2, 1), (8, 7)] {
        let mut cluster = Cluster::new(partition(ALL, ALL), &[7, 8, 9]);
        cluster.silent.push(silent);
        assert_eq!(cluster.ask(node), "Confirming");
        cluster.pass(9);
        assert!(cluster.ask(node).ends_with(&format!("node {silent} is down, fenced or behind")));
        assert!(cluster.may_stop(silent));
    }
}

#[test]
fn an_unused_permission_expires_and_a_new_controller_gives_it_the_whole_time() {
    let mut cluster = Cluster::new(partition(ALL, ALL), ALL);
    assert!(cluster.may_stop(1));
    cluster.pass(50);
    cluster.stops = SafeStops::default();
    assert!(!cluster.may_stop(2));
    cluster.pass(57);
    assert!(!cluster.may_stop(2));
    cluster.pass(1);
    assert_eq!(cluster.image.configs_of(ResourceType::ClientMetrics, PERMISSIONS_RESOURCE), None);
    assert!(cluster.may_stop(2));
}

#[test]
fn a_used_permission_lasts_until_the_restart_and_the_new_process_must_settle() {
    let mut cluster = Cluster::new(partition(&[4], &[4]), ALL);
    assert!(cluster.may_stop(1));
    // Its voter keeps running while the broker closes its logs.
    cluster.change_broker(1, |it| it.fenced = true);
    cluster.pass(600);
    assert!(cluster.ask(2).starts_with("Unsafe; only 1 of 3 voters would remain; node 1 is stop"));
    cluster.change_broker(1, |it| it.incarnation_id = Uuid([1; 16]));
    cluster.request.settle_seconds = 30;
    assert!(cluster.ask(2).ends_with("node 1 has not been running for the settle time"));
    cluster.pass(29);
    assert!(cluster.may_stop(2));
}

#[test]
fn the_registration_of_a_starting_broker_does_not_end_its_permission() {
    let mut cluster = Cluster::new(partition(ALL, &[2, 3]), &[9]);
    cluster.change_broker(1, |it| it.fenced = true);
    assert!(cluster.may_stop(1));
    cluster.change_broker(1, |it| (it.fenced, it.incarnation_id) = (false, Uuid([1; 16])));
    assert!(cluster.ask(2).contains("node 1 is stopping"));
}

#[test]
fn a_fenced_broker_waits_for_the_turn_of_another_replica() {
    let mut cluster = Cluster::new(partition(ALL, ALL), &[9]);
    assert!(cluster.may_stop(2));
    cluster.change_broker(1, |it| it.fenced = true);
    cluster.apply(partition(ALL, &[2, 3]));
    assert!(!cluster.may_stop(1));
    cluster.pass(60);
    assert!(cluster.may_stop(1));
}

#[test]
fn the_number_of_permissions_is_limited() {
    let mut cluster = Cluster::new(partition(ALL, ALL), ALL);
    for node in 1_000..1_500 {
        cluster.stops.permissions.grant(cluster.now, NodeId(node), Process::default());
    }
    assert_eq!(cluster.ask(1), "Unsafe; too many nodes are stopping");
}

#[test]
fn a_dry_run_and_a_removal_check_take_no_permission() {
    let mut cluster = Cluster::new(partition(ALL, ALL), ALL);
    cluster.request.mode = StopMode::DryRun;
    assert!(cluster.may_stop(1) && cluster.may_stop(2));
    cluster.request.mode = StopMode::Removal;
    assert_eq!(cluster.ask_once(3), "Unsafe; broker 3 has replicas of 1 partition (t-0)");
    assert_eq!(cluster.ask_once(4), "Safe");
}

#[test]
fn a_broker_has_rejoined_once_it_is_in_the_isrs_that_it_can_join() {
    let failed = PartitionRecord { directories: vec![Uuid([7; 16]); 3], ..partition(ALL, &[1]) };
    for (partition, expected) in [
        (partition(ALL, &[1, 2]), [true, true, false, true]),
        (partition(ALL, &[]), [true; 4]),
        (failed, [true; 4]),
        (moving(&[2]), [true, true, false, true]),
    ] {
        let image = Cluster::new(partition, ALL).image;
        let has_rejoined = |id| has_rejoined_isrs(&image, image.broker(NodeId(id)).unwrap());
        assert_eq!([1, 2, 3, 4].map(has_rejoined), expected);
    }
}

#[test]
fn a_reassignment_must_not_depend_on_a_node_that_may_stop() {
    let cases: [(_, Option<&[i32]>, _); 9] = [
        (partition(ALL, ALL), Some(&[2, 3, 4]), true),
        (partition(ALL, ALL), Some(&[1, 3]), true),
        (partition(ALL, ALL), Some(&[1, 2]), false),
        (partition(&[1], &[1]), Some(&[2]), false),
        (partition(&[1], &[1]), Some(&[1, 2]), false),
        (partition(&[1, 2], &[1, 2]), Some(&[3, 2]), true),
        (partition(&[1, 2], &[1, 2]), Some(&[2]), false),
        (moving(ALL), None, true),
        (moving(&[2, 3, 4]), None, false),
    ];
    for (partition, target, is_allowed) in cases {
        let mut cluster = Cluster::new(partition.clone(), &[9]);
        cluster.set_min_isr(ResourceType::Broker, "", Some("2")).unwrap();
        assert!(cluster.may_stop(2));
        assert_eq!(cluster.reassign(target).is_ok(), is_allowed, "{partition:?} {target:?}");
        cluster.pass(60);
        cluster.reassign(target).unwrap();
    }
}

#[test]
fn the_minimum_isr_rises_only_as_far_as_a_permitted_stop_allows() {
    let (mut cluster, topic) = (Cluster::new(partition(ALL, ALL), &[9]), ResourceType::Topic);
    assert!(cluster.may_stop(1));
    for case @ (kind, name, value, is_allowed) in [
        (ResourceType::Broker, "", Some("3"), false),
        (topic, "t", Some("3"), false),
        (topic, "t", Some("2"), true),
        (ResourceType::Broker, "", Some("3"), true),
        (topic, "t", None, false),
    ] {
        let error = cluster.set_min_isr(kind, name, value).err().map(|it| it.code);
        assert_eq!(error, (!is_allowed).then_some(ErrorCode::POLICY_VIOLATION), "{case:?}");
    }
    cluster.change_broker(1, |it| it.incarnation_id = Uuid([1; 16]));
    cluster.set_min_isr(topic, "t", None).unwrap();
}

#[test]
fn unregistering_neither_removes_a_needed_replica_nor_ends_a_permission_early() {
    let mut cluster = Cluster::new(partition(&[1, 2], &[1, 2]), ALL);
    assert!(cluster.may_stop(1));
    assert_eq!(PermittedStops::of(&cluster.image).running_broker(), Some(NodeId(1)));
    for (broker_id, is_allowed) in [(2, false), (4, true), (1, true)] {
        let request = protocol::UnregisterBrokerRequest { broker_id, ..Default::default() };
        let proposal = crate::unregister_broker(&cluster.params, &cluster.image, &request);
        assert_eq!(proposal.response.error_code == ErrorCode::NONE, is_allowed, "{broker_id}");
        cluster.image = after(&cluster.image, &proposal.records);
    }
    assert!(!cluster.may_stop(3));
    cluster.pass(60);
    assert!(cluster.may_stop(3));
}

#[test]
fn the_voters_change_only_if_a_majority_outlasts_the_permitted_stops() {
    let mut cluster = Cluster::new(partition(ALL, ALL), ALL);
    assert!(cluster.may_stop(1));
    // Node 9 is down.
    let voters = |ids: &[i32]| Vec::from_iter(ids.iter().map(|id| (NodeId(*id), *id != 9)));
    for (before, after, is_allowed) in [
        (ALL, &[1, 2][..], false),
        (ALL, &[2, 3], true),
        (ALL, &[1, 2, 3, 4], true),
        (&[1, 2, 3, 4], ALL, true),
        (&[1, 2, 3, 4, 9], &[1, 2, 3, 9], false),
        (&[1, 2, 9], &[1, 2], true),
        (&[1, 2], &[1], false),
        (&[2], &[1, 2], false),
        (&[2, 3], ALL, true),
    ] {
        let stops = PermittedStops::of(&cluster.image);
        let result = stops.check_voters(&voters(before), &voters(after));
        assert_eq!(result.is_ok(), is_allowed, "{before:?} {after:?}");
    }
}

#[test]
fn the_last_intact_replica_may_not_stop() {
    let obstacle = "Unsafe; 1 partition (t-0) would lose the last intact replica; node 2 has \
                    damaged replicas that are not repaired yet; node 3 has damaged replicas that \
                    are not repaired yet";
    for (damaged, finding, expected) in [
        (&[2][..], format!("{TOPIC}:0:5"), "Safe"),
        (&[2, 3], format!("{TOPIC}:0:5"), obstacle),
        (&[2, 3], format!("{TOPIC}:1:5"), "Safe"),
        (&[2, 3], "verifying".to_owned(), "Safe"),
        (&[1, 2, 3], format!("{TOPIC}:0:5"), "Safe"),
    ] {
        let mut cluster = Cluster::new(partition(ALL, ALL), &[7]);
        for id in damaged {
            let (resource, list) = (format!("__corelane_damage_{id}"), format!("10{id},{finding}"));
            cluster.image = after(&cluster.image, &crate::stored_lists::records(&resource, &list));
        }
        assert_eq!(cluster.ask(1), expected, "{damaged:?} {finding}");
    }
}
