//! The controller is asked to change the in-sync replicas of what this shard leads
//! (`AlterPartitionManager`): one request at a time, with all that is wanted by then.

use base::{Duration, LeaderEpoch, PartitionIndex};
use intercom::{PartitionKey, QuorumRequest};
use protocol::alter_partition_request::{BrokerState, PartitionData, TopicData};
use protocol::{AlterPartitionRequest, AlterPartitionResponse, ErrorCode};
use replica::{Change, Refusal};

use crate::shard::{Io, Shard, Timer};

/// How long a change waits that may not have been made, before it is asked for again
/// (`AlterPartitionManager`: 50 ms).
const RETRY_AFTER: Duration = Duration::from_millis(50);

impl Shard {
    /// Looks for followers that have been behind for too long.
    pub(crate) fn look_for_lag(&mut self, io: &mut Io<'_>) {
        self.with_owner(io, |owner, cx| owner.look_at_isrs(cx));
        let lag_max_ms = self.setup.config.simple.replica_lag_time_max_ms;
        let interval = Duration::from_millis(u64::try_from(lag_max_ms / 2).unwrap_or(0));
        self.timers.set(io.now.mono + interval, Timer::InSync);
    }

    /// Asks for the changes that are due, unless an answer is awaited.
    pub(crate) fn propose_isrs(&mut self, io: &mut Io<'_>) {
        if !self.owner.has_proposals() || !self.proposed.is_empty() {
            return;
        }
        let changes = self.owner.take_proposals();
        self.proposed = changes.iter().map(|(key, it)| (*key, it.partition_epoch)).collect();
        let topics = changes.into_iter().map(|(key, change)| TopicData {
            topic_id: key.topic,
            partitions: vec![asked(key.partition, &change)],
            ..TopicData::default()
        });
        let topics = topics.collect();
        let request = AlterPartitionRequest { topics, ..AlterPartitionRequest::default() };
        self.ask_quorum_for_shard(io, QuorumRequest::AlterPartition(request));
    }

    /// What has come of them.
    pub(crate) fn isrs_answered(&mut self, io: &mut Io<'_>, response: &AlterPartitionResponse) {
        let mut unanswered = std::mem::take(&mut self.proposed);
        let mut unheard = Vec::new();
        for topic in &response.topics {
            for data in &topic.partitions {
                let partition = PartitionIndex(data.partition_index);
                let key = PartitionKey { topic: topic.topic_id, partition };
                let Some(epoch) = unanswered.remove(&key) else { continue };
                if data.error_code.is_error() {
                    let refusal = refusal_of(data.error_code);
                    if refusal == Refusal::Unknown {
                        unheard.push(key);
                    }
                    self.owner.isr_refused(key, epoch, refusal);
                    continue;
                }
                let epochs = (LeaderEpoch(data.leader_epoch), data.partition_epoch);
                let isr = metadata::nodes_of(&data.isr);
                self.with_owner(io, |owner, cx| owner.isr_changed(cx, key, epochs, &isr));
            }
        }
        for (key, epoch) in unanswered {
            self.owner.isr_refused(key, epoch, Refusal::Unknown);
            unheard.push(key);
        }
        if !unheard.is_empty() {
            self.unheard.append(&mut unheard);
            self.timers.set(io.now.mono + RETRY_AFTER, Timer::ProposeAgain);
        }
    }

    /// Proposes again what the controller may not have heard of.
    pub(crate) fn propose_unheard(&mut self, io: &mut Io<'_>) {
        let keys = std::mem::take(&mut self.unheard);
        self.with_owner(io, |owner, cx| owner.propose_again(cx, &keys));
    }
}

fn asked(partition: PartitionIndex, change: &Change) -> PartitionData {
    let member = |(node, epoch): &(base::NodeId, i64)| BrokerState {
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

/// What an error says of the change (`Partition.handleAlterPartitionError`).
fn refusal_of(error: ErrorCode) -> Refusal {
    match error {
        ErrorCode::OPERATION_NOT_ATTEMPTED | ErrorCode::INELIGIBLE_REPLICA => Refusal::NotMade,
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
        | ErrorCode::UNKNOWN_TOPIC_ID
        | ErrorCode::FENCED_LEADER_EPOCH
        | ErrorCode::INVALID_UPDATE_VERSION
        | ErrorCode::INVALID_REQUEST
        | ErrorCode::NEW_LEADER_ELECTED => Refusal::Outdated,
        _ => Refusal::Unknown,
    }
}
