//! What the controller does with the brokers' reports.

use base::{Duration, Instant, Offset, PartitionIndex, Uuid};
use metadata::{Record, ReplicaCondition, ids_of};
use protocol::alter_partition_reassignments_request::ReassignablePartition;
use protocol::{
    ElectLeadersRequest, ErrorCode, PartitionChangeRecord, PartitionRecord, TopicRecord,
    UnregisterBrokerRequest,
};

use super::*;
use crate::partition_change::ElectionRules;
use crate::policies::PolicyGuard;
use crate::tests::harness::{after, directory, image_with_brokers, params};
use crate::{ApiError, Sessions, UncleanChoices};

use ReplicaCondition::{Damaged, Intact, Unverified};

const TOPIC: Uuid = Uuid([9; 16]);
const ID: PartitionId = (TOPIC, PartitionIndex(0));

/// Four brokers with one partition, whose replicas are all in sync.
struct Cluster {
    image: Image,
    held: HeldReassignments,
}

impl Cluster {
    fn new(replicas: &[i32], leader: i32) -> Self {
        let image = image_with_brokers(&[1, 2, 3, 4].map(|id| (id, None, false)));
        let mut cluster = Self { image, held: HeldReassignments::default() };
        cluster.replay(TopicRecord { name: "t".into(), topic_id: TOPIC, ..Default::default() });
        cluster.replay(PartitionRecord {
            topic_id: TOPIC,
            partition_id: 0,
            leader,
            replicas: replicas.to_vec(),
            isr: replicas.to_vec(),
            directories: replicas.iter().map(|id| directory(*id)).collect(),
            ..Default::default()
        });
        cluster
    }

    fn replay(&mut self, record: impl Into<Record>) {
        self.image.replay(&record.into()).unwrap();
    }

    fn apply<T>(&mut self, proposal: Proposal<T>) {
        self.image = after(&self.image, &proposal.records);
    }

    fn heartbeat(&mut self, broker_id: i32, fill: impl FnOnce(&mut BrokerHeartbeatRequest)) {
        let broker_epoch = self.image.broker(NodeId(broker_id)).unwrap().epoch;
        let mut request = BrokerHeartbeatRequest { broker_id, broker_epoch, ..Default::default() };
        fill(&mut request);
        let mut sessions = Sessions::new(Duration::from_secs(9));
        sessions.begin(Instant::ZERO, &self.image);
        self.apply(crate::heartbeat(&params(), &self.image, &sessions, &request).unwrap());
    }

    fn report(&mut self, broker: i32, condition: ReplicaCondition) {
        let mut report = DamageReport::default();
        match condition {
            Intact => {}
            Unverified => report.is_verifying = true,
            Damaged => report.add(ID, Offset(5)),
        }
        self.heartbeat(broker, |it| report.write(&mut it.unknown_tags));
        assert_eq!(self.image.condition(NodeId(broker), ID), condition);
    }

    fn reassign(&mut self, target: Option<&[i32]>) -> Result<(), ApiError> {
        let (params, image, mut records) = (&params(), &self.image, Vec::new());
        let topic = image.topic(TOPIC).unwrap();
        let (rules, replicas) = (ElectionRules::of(params, image, topic), target.map(Vec::from));
        let requested = ReassignablePartition { replicas, ..Default::default() };
        let resizing = (true, &PolicyGuard::of(image));
        crate::reassignments::alter(
            params,
            rules,
            image,
            topic,
            &requested,
            resizing,
            &mut records,
        )?;
        self.apply(Proposal::new(records, ()));
        Ok(())
    }

    /// The replicas after the periodic task.
    fn replicas(&mut self) -> Vec<i32> {
        let proposal = self.held.complete(&params(), &self.image);
        self.apply(proposal);
        ids_of(&self.image.partition(TOPIC, ID.1).unwrap().replicas)
    }

    fn leader(&self) -> i32 {
        self.image.partition(TOPIC, ID.1).unwrap().leader.0
    }
}

#[test]
fn a_report_lasts_until_it_is_withdrawn_or_its_process_is_replaced() {
    let mut cluster = Cluster::new(&[1, 2], 1);
    cluster.report(2, Damaged);
    cluster.heartbeat(2, |_| {});
    let from = |offset| cluster.image.has_damage_from(NodeId(2), ID, Offset(offset));
    assert_eq!([4, 5].map(from), [true, false]);
    let mut registration = cluster.image.broker(NodeId(2)).unwrap().to_record();
    registration.broker_epoch += 10;
    cluster.replay(registration);
    assert_eq!(cluster.image.condition(NodeId(2), ID), Intact);
    cluster.heartbeat(2, |_| {});
    assert!(cluster.image.stored_damage().is_empty());
}

#[test]
fn a_failover_and_a_shutdown_prefer_the_best_condition_but_always_elect() {
    for (conditions, expected) in [
        ([Intact, Intact], 2),
        ([Damaged, Intact], 3),
        ([Unverified, Intact], 3),
        ([Damaged, Unverified], 3),
        ([Damaged, Damaged], 2),
    ] {
        for is_shutdown in [false, true] {
            let mut cluster = Cluster::new(&[1, 2, 3], 1);
            (2..).zip(conditions).for_each(|(broker, it)| cluster.report(broker, it));
            cluster.heartbeat(1, |it| {
                (it.want_shut_down, it.want_fence) = (is_shutdown, !is_shutdown)
            });
            assert_eq!(cluster.leader(), expected, "{conditions:?}");
        }
    }
}

#[test]
fn only_an_operator_elects_a_preferred_replica_in_a_worse_condition() {
    for (preferred, leader, expected) in [
        (Damaged, Intact, 2),
        (Unverified, Intact, 2),
        (Unverified, Damaged, 1),
        (Intact, Intact, 1),
    ] {
        let mut cluster = Cluster::new(&[1, 2], 2);
        cluster.report(1, preferred);
        cluster.report(2, leader);
        cluster.apply(crate::balance_leaders(&params(), &cluster.image));
        assert_eq!(cluster.leader(), expected, "{preferred:?} {leader:?}");
        let request = ElectLeadersRequest { topic_partitions: None, ..Default::default() };
        let choices = UncleanChoices::new();
        cluster.apply(crate::elect_leaders(&params(), &cluster.image, &choices, &request).unwrap());
        assert_eq!(cluster.leader(), 1);
    }
}

#[test]
fn a_reassignment_waits_only_if_every_remaining_replica_is_damaged() {
    for (conditions, expected) in [
        ([Damaged, Intact, Intact], &[1, 2][..]),
        ([Damaged, Unverified, Intact], &[1, 2]),
        ([Damaged, Damaged, Intact], &[1, 2, 3]),
        ([Damaged, Damaged, Damaged], &[1, 2, 3]),
    ] {
        let mut cluster = Cluster::new(&[1, 2, 3], 3);
        (1..).zip(conditions).for_each(|(broker, it)| cluster.report(broker, it));
        cluster.reassign(Some(&[1, 2])).unwrap();
        assert_eq!(cluster.replicas(), expected, "{conditions:?}");
    }
}

#[test]
fn a_reassignment_waits_until_a_restarted_broker_has_checked_its_logs() {
    let mut cluster = Cluster::new(&[1, 2], 2);
    cluster.heartbeat(1, |it| DamageReport::starting().write(&mut it.unknown_tags));
    cluster.reassign(Some(&[1])).unwrap();
    assert_eq!(cluster.replicas(), [1, 2]);
    cluster.report(1, Unverified);
    assert_eq!(cluster.replicas(), [1]);
}

#[test]
fn a_waiting_reassignment_outlasts_a_restart_and_has_ways_out() {
    let repair: fn(&mut Cluster) = |it| it.report(1, Intact);
    let repair_before_a_failover: fn(&mut Cluster) = |it| {
        it.report(1, Intact);
        it.held = HeldReassignments::default();
    };
    let unregister: fn(&mut Cluster) = |it| {
        let request = UnregisterBrokerRequest { broker_id: 2, ..Default::default() };
        it.apply(crate::unregister_broker(&params(), &it.image, &request));
    };
    for way_out in [repair, repair_before_a_failover, unregister] {
        let mut cluster = Cluster::new(&[1, 2], 2);
        cluster.report(1, Damaged);
        cluster.reassign(Some(&[1])).unwrap();
        cluster.heartbeat(2, |it| it.want_fence = true);
        assert_eq!((cluster.replicas(), cluster.leader()), (vec![1, 2], 1));
        way_out(&mut cluster);
        assert_eq!(cluster.replicas(), [1]);
    }
}

#[test]
fn a_cancellation_keeps_an_added_replica_if_that_is_the_only_intact_one() {
    let refused = Err(ErrorCode::INVALID_REPLICA_ASSIGNMENT);
    for (isr, expected) in [(vec![1], Ok(())), (vec![1, 2], refused)] {
        let mut cluster = Cluster::new(&[1], 1);
        cluster.reassign(Some(&[2, 3])).unwrap();
        let (topic_id, isr) = (TOPIC, Some(isr));
        cluster.replay(PartitionChangeRecord {
            topic_id,
            partition_id: 0,
            isr,
            ..Default::default()
        });
        cluster.report(1, Damaged);
        assert_eq!(cluster.reassign(None).map_err(|it| it.code), expected);
    }
}
