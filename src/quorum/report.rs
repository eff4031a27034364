//! The metadata log's, the broker's and the balancer's parts of the quorum shard's report.

use base::{NodeId, Now, PartitionIndex};
use controller::balancing::Balancer;
use controller::safe_stop::has_rejoined_isrs;
use metadata::{Image, LeaderRecovery, Record};
use raft::{Progress, Raft};
use telemetry::{BalancerReport, MoveReport, RaftReport, ReplicaProgress};

/// The state of this node's replica.
pub(crate) fn raft(now: Now, node: NodeId, raft: &Raft) -> RaftReport {
    let election = raft.election();
    let leader = Some(election.leader).filter(|leader| *leader != NodeId::NONE);
    let vote = election.voted.map(|voted| voted.id);
    let progress = raft.progress(now);
    let state = match leader {
        _ if progress.is_some() => "leader",
        _ if !raft.is_voter() => "observer",
        Some(leader) if leader == node => "resigned",
        Some(_) => "follower",
        None if vote == Some(node) => "candidate",
        None => "unattached",
    };
    let describe = |replica: &Progress, is_voter| {
        let id = replica.key.id;
        let (log_end_offset, last_fetch) = match id == node {
            true => (Some(raft.end_offset()), Some(now)),
            false => (replica.end_offset, replica.last_fetch),
        };
        let last_fetch_ms = last_fetch.map(|at| at.wall_ms);
        ReplicaProgress { id, is_voter, log_end_offset, last_fetch_ms }
    };
    let (voters, observers) = progress.unwrap_or_default();
    let voters = voters.into_iter().map(|voter| describe(voter, true));
    RaftReport {
        state,
        leader,
        has_live_leader: raft.has_live_leader(),
        epoch: election.epoch,
        vote,
        high_watermark: raft.high_watermark(),
        log_end_offset: raft.end_offset(),
        log_end_epoch: raft.last_epoch(),
        voters: raft.voters().iter().map(|voter| voter.key.id).collect(),
        progress: voters.chain(observers.into_iter().map(|it| describe(it, false))).collect(),
    }
}

/// Remembers that this node's broker has rejoined its ISRs, until it is fenced. Otherwise a burst
/// of writes could make all brokers unready at once.
#[derive(Debug, Default)]
pub(crate) struct Rejoining {
    is_done: bool,
}

impl Rejoining {
    /// `epoch` tells this process's registration from that of its predecessor.
    pub(crate) fn update(&mut self, image: &Image, node: NodeId, epoch: Option<i64>) -> bool {
        let broker = image.broker(node).filter(|it| it.is_active() && Some(it.epoch) == epoch);
        self.is_done = broker.is_some_and(|it| self.is_done || has_rejoined_isrs(image, it));
        self.is_done
    }
}

/// None while the continuous mode is off.
pub(crate) fn balancer(balancer: &Balancer) -> Option<BalancerReport> {
    let (state, progress) = balancer.status()?;
    let (state, reason) = state.describe();
    let moves = progress.running.into_iter();
    let moves = moves.map(|(name, stall)| MoveReport { name, stall: stall.map(|it| it.name()) });
    Some(BalancerReport {
        state,
        reason: reason.cloned(),
        queued_moves: progress.queued as u64,
        moves: moves.collect(),
        started_moves: progress.started,
        completed_moves: progress.completed,
    })
}

/// Whether a record that is about to be applied to `image` elects a leader that may lack records.
pub(crate) fn is_unclean_election(image: &Image, record: &Record) -> bool {
    let Record::PartitionChange(change) = record else { return false };
    if change.leader_recovery_state == LeaderRecovery::Recovering.code() {
        return true;
    }
    // The record does not repeat the state of a partition that is still recovering.
    let leader = NodeId(change.leader);
    let before = image.partition(change.topic_id, PartitionIndex(change.partition_id));
    before.is_some_and(|it| {
        it.leader_recovery == LeaderRecovery::Recovering
            && leader.0 >= 0
            && !it.isr.contains(&leader)
            && !it.elr.contains(&leader)
    })
}

#[cfg(test)]
mod tests {
    use base::Uuid;
    use metadata::LEADER_UNCHANGED;
    use protocol::{PartitionChangeRecord, PartitionRecord, RegisterBrokerRecord, TopicRecord};

    use super::*;

    #[test]
    fn a_broker_that_has_rejoined_stays_so_until_it_is_fenced() {
        let (mut rejoining, topic_id) = (Rejoining::default(), Uuid([7; 16]));
        for case @ (broker_epoch, fenced, in_sync, expected) in [
            (4, false, 1, false),
            (5, false, 2, false),
            (5, false, 1, true),
            (5, false, 2, true),
            (5, true, 2, false),
            (5, false, 2, false),
        ] {
            let (leader, replicas, isr) = (in_sync, vec![1, 2], vec![in_sync]);
            let first = PartitionRecord { topic_id, partition_id: 0, ..Default::default() };
            let image = crate::testing::image_of([
                RegisterBrokerRecord { broker_id: 1, broker_epoch, fenced, ..Default::default() }
                    .into(),
                TopicRecord { name: "t".into(), topic_id, ..Default::default() }.into(),
                PartitionRecord { leader, replicas, isr, ..first }.into(),
            ]);
            assert_eq!(rejoining.update(&image, NodeId(1), Some(5)), expected, "{case:?}");
        }
    }

    #[test]
    fn an_election_is_unclean_if_it_starts_or_restarts_a_recovery() {
        // The recovery state before, then the record's leader and recovery state. The ISR is 1.
        let cases = [
            (0, 2, 1, true),
            (0, 1, -1, false),
            (1, 2, -1, true),
            (1, 1, -1, false),
            (1, -1, -1, false),
            (1, LEADER_UNCHANGED, 0, false),
        ];
        for (before, leader, leader_recovery_state, expected) in cases {
            let (mut image, topic_id) = (Image::default(), Uuid([7; 16]));
            let topic = TopicRecord { name: "t".into(), topic_id, ..Default::default() };
            let partition = PartitionRecord {
                topic_id,
                partition_id: 0,
                replicas: vec![1, 2],
                isr: vec![1],
                leader_recovery_state: before,
                ..Default::default()
            };
            image.replay(&topic.into()).and_then(|()| image.replay(&partition.into())).unwrap();
            let change = PartitionChangeRecord {
                topic_id,
                partition_id: 0,
                leader,
                leader_recovery_state,
                ..Default::default()
            };
            assert_eq!(is_unclean_election(&image, &change.into()), expected, "{before} {leader}");
        }
    }
}
