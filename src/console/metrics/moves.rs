//! Reassignments and the continuous balancer.

use std::iter::once;

use balancer::execution::Stall;
use base::{Duration, SortedMap};
use telemetry::BalancerReport;

use super::PARTITIONS_MAX;
use super::exposition::{Definition, Exposition, Labels, labels};
use crate::Sample;
use crate::moves::Move;

const BALANCER: [Definition<BalancerReport>; 4] = [
    ("queued", "Planned moves that have not begun.", |it| it.queued_moves),
    ("running", "The balancer's moves in progress.", |it| it.moves.len() as u64),
    ("started_total", "Moves that it has begun.", |it| it.started_moves),
    ("completed_total", "Moves that it has completed.", |it| it.completed_moves),
];

pub(super) fn write(out: &mut Exposition, sample: &Sample) {
    let Some((quorum, image)) = sample.node.quorum.as_ref().zip(sample.node.image()) else {
        return;
    };
    let (node, moves) = (sample.identity.node_id, Move::all(image));
    let is_active = quorum.controller.is_some_and(|it| it.is_active);
    if !sample.node.data.is_empty() {
        let led = moves.iter().filter(|it| it.partition.leader == node).count() as f64;
        out.single("kafka_server_replicamanager_reassigningpartitions", "Led moves.", led);
        let incoming = || moves.iter().filter(|it| it.awaited.contains(&node));
        let each = incoming().take(PARTITIONS_MAX);
        let each =
            each.map(|it| (labels([("topic", &it.topic.name), ("partition", &it.index)]), 1.0));
        let series = once((Labels::new(), incoming().count() as f64)).chain(each);
        out.family("corelane_moves_incoming", "Moves that wait for this broker.", series);
    }

    // One node counts each move: a broker knows its own disks, and the controller the rest.
    let is_full = sample.node.data.iter().take(1).flat_map(|it| &it.log_dirs).any(|it| it.is_full);
    let stalls = moves
        .iter()
        .filter_map(|it| it.stall(&|_| false, &|id| is_full && id == node, Duration::ZERO));
    let reasons = [Stall::NoLeader, Stall::BrokerDown(node), Stall::DiskFull(node)];
    let mut counts = SortedMap::from(reasons.map(|it| (it.name(), 0.0)));
    for stall in stalls.filter(|it| is_active || *it == Stall::DiskFull(node)) {
        *counts.entry(stall.name()).or_default() += 1.0;
    }
    let counts = counts.iter().map(|(reason, count)| (labels([("reason", reason)]), *count));
    out.family("corelane_moves_stalled", "Moves that cannot advance.", counts);

    if is_active {
        let state = quorum.balancer.as_ref().map_or("off", |it| it.state);
        let series = [(labels([("state", &state)]), 1.0)];
        out.family("corelane_balancer_state", "The continuous balancer's state.", series);
        for (name, help, value) in BALANCER {
            let value = quorum.balancer.as_ref().map_or(0, value) as f64;
            out.single(&format!("corelane_balancer_moves_{name}"), help, value);
        }
    }
}
