//! Reassignments, and why they stall.

use std::sync::Arc;

use balancer::records::{PLAN_RESOURCE, PlanStatus, VALUE_KEY, maintenance_resource};
use base::{NodeId, Uuid};
use cluster_state::{BrokerStatus, IncomingReplica, PartitionState, Snapshot};
use metadata::ResourceType;
use protocol::{ConfigRecord, PartitionRecord};
use serde_json::json;
use telemetry::{BalancerReport, ControllerReport, LogDirReport, MoveReport, QuorumReport};

use super::cluster_view::render_on;
use super::{SECOND, api, assert_lines, body, image, replica, sample};
use crate::{History, Sample};

/// Partition 3 has no leader, 4 moves to an unknown broker, and 5 to this one.
fn moving(is_active: bool, is_full: bool) -> Sample {
    let mut image = image(false);
    for (partition_id, leader, to) in [(3, -1, 1), (4, 2, 9), (5, 2, 1)] {
        let record = PartitionRecord {
            topic_id: Uuid([7; 16]),
            partition_id,
            leader,
            replicas: vec![to, 2],
            isr: vec![2],
            adding_replicas: vec![to],
            removing_replicas: vec![2],
            ..Default::default()
        };
        image.replay(&record.into()).unwrap();
    }
    let directory = LogDirReport { path: "d".into(), is_online: true, is_full };
    let mut sample = sample(1, |it| it.log_dirs = vec![directory]);
    let controller = Some(ControllerReport { is_active, unclean_elections: 0 });
    let quorum = QuorumReport { image: Some(Arc::new(image)), controller, ..Default::default() };
    sample.node.quorum = Some(Arc::new(quorum));
    sample
}

#[test]
fn one_node_counts_each_stalled_move() {
    for (is_active, is_full, counts) in [(true, false, [1, 1, 0]), (false, true, [0, 0, 1])] {
        let text = body("/metrics", &moving(is_active, is_full), &History::default());
        for (reason, count) in ["no_leader", "broker_down", "disk_full"].iter().zip(counts) {
            assert_lines(&text, &[&format!("corelane_moves_stalled{{reason={reason:?}}} {count}")]);
        }
        assert_lines(&text, &["corelane_moves_incoming 2"]);
    }
}

#[test]
fn a_move_stalls_while_its_backlog_does_not_shrink_or_fit() {
    let (id, mut earlier) = (|| ("t".into(), 5), Snapshot::default());
    for (leader_bytes, size_bytes, usable, reason) in [
        (100, 10, 500, None),
        (130, 20, 500, None),
        (130, 30, 500, Some("not_catching_up")),
        (130, 50, 500, None),
        (130, 60, 69, Some("disk_full")),
    ] {
        let leader = PartitionState { size_bytes: Some(leader_bytes), ..Default::default() };
        let replica =
            IncomingReplica { size_bytes, usable_bytes: Some(usable), ..Default::default() };
        let (partitions, incoming) = ([(id(), leader)].into(), [((id(), 1), replica)].into());
        let mut snapshot = Snapshot { partitions, incoming, ..Snapshot::default() };
        snapshot.measure_backlogs();
        snapshot.measure_rates(&earlier, SECOND * 60);
        let items = &render_on(&moving(false, false), "moves", &snapshot)["items"];
        let reasons = [0, 1, 2].map(|index| &items[index]["stall"]["reason"]);
        assert_eq!(json!(reasons), json!(["no_leader", "broker_down", reason]));
        assert_eq!(items[2]["remaining_bytes"], leader_bytes - size_bytes);
        earlier = snapshot;
    }
}

#[test]
fn a_move_stalls_while_a_broker_is_unreachable_but_not_fenced() {
    for (id, reason) in [(1, "broker_down"), (2, "no_leader")] {
        let brokers = vec![BrokerStatus { id, was_queried: true, ..BrokerStatus::default() }];
        let snapshot = Snapshot { brokers, ..Snapshot::default() };
        let moves = render_on(&moving(false, false), "moves", &snapshot);
        assert_eq!(moves["items"][2]["stall"]["reason"], reason);
    }
}

#[test]
fn the_active_controller_shows_what_its_balancer_knows() {
    let (mut sample, history) = (moving(true, false), History::default());
    let moves = vec![MoveReport { name: replica(5).name, stall: Some("not_catching_up") }];
    let report = BalancerReport { state: "moving", queued_moves: 4, moves, ..Default::default() };
    Arc::make_mut(sample.node.quorum.as_mut().unwrap()).balancer = Some(report);
    let stall = &render_on(&sample, "moves", &Snapshot::default())["items"][2]["stall"];
    assert!(stall["message"].as_str().unwrap().starts_with("broker 1 is not catching up"));
    assert_eq!(api("cluster", &sample, &history)["balancer"]["queued_moves"], 4);
    let lines =
        [r#"corelane_balancer_state{state="moving"} 1"#, "corelane_balancer_moves_running 1"];
    assert_lines(&body("/metrics", &sample, &history), &lines);
}

#[test]
fn every_node_shows_the_plan_and_the_brokers_in_maintenance() {
    let status =
        PlanStatus { moves: 9, completed: 3, skipped: 1, running: 2, ..Default::default() };
    let mut image = image(false);
    let maintenance = maintenance_resource(NodeId(1), 0);
    for (resource, value) in [(PLAN_RESOURCE, &*status.encode()), (&maintenance, "")] {
        let record = ConfigRecord {
            resource_type: ResourceType::ClientMetrics.code(),
            resource_name: resource.into(),
            name: VALUE_KEY.into(),
            value: Some(value.into()),
            ..Default::default()
        };
        image.replay(&record.into()).unwrap();
    }
    let quorum = Arc::new(QuorumReport { image: Some(Arc::new(image)), ..Default::default() });
    for (seconds, state) in [(1, "running"), (600, "abandoned")] {
        let mut sample = sample(seconds, |_| {});
        sample.node.quorum = Some(Arc::clone(&quorum));
        let cluster = api("cluster", &sample, &History::default());
        let (plan, broker) = (&cluster["plan"], &cluster["brokers"][0]);
        let found = json!([plan["state"], plan["queued"], broker["in_maintenance"]]);
        assert_eq!(found, json!([state, 3, true]));
    }
}
