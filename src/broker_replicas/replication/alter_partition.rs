//! Sends the ISR changes of this shard's leaders, and the resignations of its replicas, to the
//! controller.

use base::{Duration, Instant, LeaderEpoch, NodeId, PartitionIndex, SortedMap};
use bytes::Bytes;
use protocol::alter_partition_request::{BrokerState, PartitionData, TopicData};
use protocol::repair::Successor;
use protocol::{
    AlterPartitionRequest, AlterPartitionResponse, ErrorCode, RESIGNATION_TAG, UnknownTags,
};
use replication_rules::{IsrChange, IsrChangeError};
use shard_messages::{PartitionKey, QuorumRequest};

use crate::context::Context;

/// How long a change with an unknown outcome waits before it is proposed again.
const RETRY_BACKOFF: Duration = Duration::from_millis(50);

/// The controller's decision on one ISR change.
#[derive(Debug, PartialEq, Eq)]
pub enum IsrOutcome {
    /// The new leader epoch and partition epoch, and the committed ISR.
    Accepted((LeaderEpoch, i32), Vec<NodeId>),
    /// The partition epoch of the proposal, and why it failed.
    Rejected(i32, IsrChangeError),
    /// The controller does not know resignations.
    ResignationUnsupported,
}

/// Keeps one AlterPartition request in flight.
#[derive(Debug, Default)]
pub struct AlterPartitionManager {
    /// The partition epoch of each change in the request.
    in_flight: SortedMap<PartitionKey, i32>,
    /// Whether the request has resignations or a handover. The metadata shows their outcome.
    is_resigning: bool,
    retries: Vec<PartitionKey>,
    retry_at: Option<Instant>,
}

impl AlterPartitionManager {
    /// Whether a request may be sent.
    pub fn is_idle(&self) -> bool {
        self.in_flight.is_empty()
    }

    /// Sends the changes in one request.
    pub fn send(&mut self, cx: &mut Context<'_>, changes: SortedMap<PartitionKey, IsrChange>) {
        self.send_tagged(cx, changes, &UnknownTags::default());
    }

    /// Sends changes by which this broker leaves ISRs, as the leader or as a follower.
    pub fn resign(&mut self, cx: &mut Context<'_>, changes: SortedMap<PartitionKey, IsrChange>) {
        self.send_tagged(cx, changes, &UnknownTags(vec![(RESIGNATION_TAG, Bytes::new())]));
        self.is_resigning = true;
    }

    /// Asks for the election of `successor` in place of this broker.
    pub fn hand_over(
        &mut self,
        cx: &mut Context<'_>,
        key: PartitionKey,
        (unchanged, successor): (IsrChange, NodeId),
    ) {
        self.send_tagged(
            cx,
            SortedMap::from_iter([(key, unchanged)]),
            &Successor(successor).tags(),
        );
        self.is_resigning = true;
    }

    fn send_tagged(
        &mut self,
        cx: &mut Context<'_>,
        changes: SortedMap<PartitionKey, IsrChange>,
        tags: &UnknownTags,
    ) {
        assert!(self.is_idle(), "an AlterPartition request is in flight");
        self.in_flight =
            changes.iter().map(|(key, it)| (*key, it.partition_epoch)).collect::<SortedMap<_, _>>();
        let topics = changes.into_iter().map(|(key, change)| TopicData {
            topic_id: key.topic,
            partitions: vec![PartitionData {
                unknown_tags: tags.clone(),
                ..partition_data(key.partition, &change)
            }],
            ..TopicData::default()
        });
        let request = AlterPartitionRequest { topics: topics.collect(), ..Default::default() };
        cx.request_quorum(QuorumRequest::AlterPartition(request));
    }

    /// Returns an outcome for every change that was sent, and for every unsupported resignation.
    pub fn on_response(
        &mut self,
        now: Instant,
        response: &AlterPartitionResponse,
    ) -> Vec<(PartitionKey, IsrOutcome)> {
        let (mut outcomes, is_resigning) = (Vec::new(), std::mem::take(&mut self.is_resigning));
        for topic in &response.topics {
            for data in &topic.partitions {
                let partition = PartitionIndex(data.partition_index);
                let key = PartitionKey { topic: topic.topic_id, partition };
                let Some(epoch) = self.in_flight.remove(&key) else { continue };
                let outcome = match data.error_code {
                    ErrorCode::INVALID_REQUEST if is_resigning => {
                        IsrOutcome::ResignationUnsupported
                    }
                    _ if is_resigning => continue,
                    ErrorCode::NONE => {
                        let epochs = (LeaderEpoch(data.leader_epoch), data.partition_epoch);
                        IsrOutcome::Accepted(epochs, metadata::nodes_of(&data.isr).to_vec())
                    }
                    error => self.reject(now, key, epoch, classify(error)),
                };
                outcomes.push((key, outcome));
            }
        }
        for (key, epoch) in
            std::mem::take(&mut self.in_flight).into_iter().filter(|_| !is_resigning)
        {
            outcomes.push((key, self.reject(now, key, epoch, IsrChangeError::Unknown)));
        }
        outcomes
    }

    pub fn next_timer(&self) -> Option<Instant> {
        self.retry_at
    }

    /// The partitions whose leaders must propose their change again.
    pub fn due_retries(&mut self, now: Instant) -> Vec<PartitionKey> {
        let due = self.retry_at.take_if(|at| *at <= now);
        due.map_or_else(Vec::new, |_| std::mem::take(&mut self.retries))
    }

    fn reject(
        &mut self,
        now: Instant,
        key: PartitionKey,
        epoch: i32,
        why: IsrChangeError,
    ) -> IsrOutcome {
        if why == IsrChangeError::Unknown {
            self.retries.push(key);
            self.retry_at.get_or_insert(now + RETRY_BACKOFF);
        }
        IsrOutcome::Rejected(epoch, why)
    }
}

fn partition_data(partition: PartitionIndex, change: &IsrChange) -> PartitionData {
    let member = |(node, epoch): &(NodeId, i64)| BrokerState {
        broker_id: node.0,
        broker_epoch: *epoch,
        ..BrokerState::default()
    };
    PartitionData {
        partition_index: partition.0,
        leader_epoch: change.leader_epoch.0,
        new_isr_with_epochs: change.isr.iter().map(member).collect(),
        partition_epoch: change.partition_epoch,
        ..PartitionData::default()
    }
}

/// What an error implies about the change (`Partition.handleAlterPartitionError`).
fn classify(error: ErrorCode) -> IsrChangeError {
    match error {
        ErrorCode::OPERATION_NOT_ATTEMPTED | ErrorCode::INELIGIBLE_REPLICA => {
            IsrChangeError::NotApplied
        }
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
        | ErrorCode::UNKNOWN_TOPIC_ID
        | ErrorCode::FENCED_LEADER_EPOCH
        | ErrorCode::INVALID_UPDATE_VERSION
        | ErrorCode::INVALID_REQUEST
        | ErrorCode::NEW_LEADER_ELECTED => IsrChangeError::Outdated,
        _ => IsrChangeError::Unknown,
    }
}

#[cfg(test)]
mod tests {
    use protocol::alter_partition_response::{PartitionData, TopicData};

    use super::*;
    use crate::fixture::{Fixture, TOPIC, key};

    #[test]
    fn only_changes_with_an_unknown_outcome_are_retried() {
        let (mut fixture, mut manager) = (Fixture::new(""), AlterPartitionManager::default());
        let change = || IsrChange { leader_epoch: LeaderEpoch(0), partition_epoch: 4, isr: vec![] };
        manager.send(&mut fixture.cx(), (0..4).map(|index| (key(index), change())).collect());
        assert!(!manager.is_idle());

        let codes = [ErrorCode::NONE, ErrorCode::FENCED_LEADER_EPOCH, ErrorCode::NOT_CONTROLLER];
        let partitions = (0..).zip(codes).map(|(partition_index, error_code)| PartitionData {
            partition_index,
            error_code,
            partition_epoch: 5,
            isr: vec![1],
            ..Default::default()
        });
        let partitions = partitions.collect();
        let topics = vec![TopicData { topic_id: TOPIC, partitions, ..Default::default() }];
        let response = AlterPartitionResponse { topics, ..Default::default() };
        assert_eq!(
            manager.on_response(Instant::ZERO, &response),
            [
                (key(0), IsrOutcome::Accepted((LeaderEpoch(0), 5), vec![NodeId(1)])),
                (key(1), IsrOutcome::Rejected(4, IsrChangeError::Outdated)),
                (key(2), IsrOutcome::Rejected(4, IsrChangeError::Unknown)),
                (key(3), IsrOutcome::Rejected(4, IsrChangeError::Unknown)),
            ]
        );
        assert_eq!(manager.due_retries(Instant::ZERO), []);
        assert_eq!(manager.due_retries(Instant::ZERO + RETRY_BACKOFF), [key(2), key(3)]);
        assert!(manager.is_idle() && manager.next_timer().is_none());
    }
}
