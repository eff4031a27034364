//! OffsetCommit and TxnOffsetCommit, and the removal of one offset.

use std::sync::Arc;

use base::PartitionIndex;
use coordinator::{TransactionalProducer, Turn};
use metadata::{Image, Topic};
use protocol::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use protocol::{ErrorCode, OffsetCommitRequest, OffsetCommitResponse, Str};

use super::OffsetManager;
use super::accepted::{Accepted, AcceptedOffset};
use super::record::offset_tombstone;
use super::store::{OffsetAndMetadata, OffsetKey, TopicPartition};
use crate::classic::group::{Group, GroupState};
use crate::manager::GroupManager;
use crate::membership::any::AnyGroup;
use crate::message::{OffsetCommit, OffsetTransaction, fail_successes, own};
use crate::turn::{Machine, OFFSET_WORK};

/// From this version on topics are named by their ids.
pub(super) const VERSION_TOPIC_IDS: i16 = 10;
/// From this version on, an unknown group and a stale member epoch have their own error codes.
const VERSION_MEMBER_EPOCHS: i16 = 9;
/// The TxnOffsetCommit version that has both of the above.
const TXN_VERSION_TOPIC_IDS: i16 = 6;

/// What distinguishes the APIs and versions that commit offsets.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CommitOptions {
    uses_topic_ids: bool,
    knows_member_epochs: bool,
    producer: Option<TransactionalProducer>,
    verified: Result<(), ErrorCode>,
}

impl CommitOptions {
    pub(crate) fn plain(version: i16) -> Self {
        Self {
            uses_topic_ids: version >= VERSION_TOPIC_IDS,
            knows_member_epochs: version >= VERSION_MEMBER_EPOCHS,
            producer: None,
            verified: Ok(()),
        }
    }

    pub(crate) fn transactional(version: i16, transaction: &OffsetTransaction) -> Self {
        Self {
            uses_topic_ids: version >= TXN_VERSION_TOPIC_IDS,
            knows_member_epochs: version >= TXN_VERSION_TOPIC_IDS,
            producer: Some(TransactionalProducer {
                id: transaction.producer_id,
                epoch: transaction.producer_epoch,
                guard: transaction.verification.unwrap_or_default(),
            }),
            verified: transaction.verification.map(|_| ()),
        }
    }
}

impl OffsetManager {
    /// Writes the valid offsets atomically. Those of a transaction stay pending until its marker.
    pub(crate) fn commit(
        &mut self,
        turn: &mut Turn<'_, impl Machine>,
        groups: &mut GroupManager,
        OffsetCommit { request, mut results }: OffsetCommit,
        options: CommitOptions,
    ) -> OffsetCommitResponse {
        let allowed = options.verified.and_then(|()| match groups.find(&request.group_id) {
            Some(group) => check_member_epoch(group, turn.metadata, &request, options),
            None => check_generation(groups.classic().get(&request.group_id), &request, options),
        });
        let mut accepted = Accepted {
            group_id: self.offsets.group_id(&request.group_id),
            offsets: self.spare_offsets.take(),
            encoded: self.spare_records.take(),
            bytes_max: turn.plain_bytes_max(),
        };
        for (requested, results) in request.topics.iter().zip(&mut results) {
            turn.charge(requested.partitions.len() * OFFSET_WORK);
            let topic = find_topic(turn.metadata, options.uses_topic_ids, requested);
            let name = topic.map(|it| self.offsets.topic_name(&accepted.group_id, &it.name));
            let name = name.unwrap_or_default();
            accepted.offsets.reserve(requested.partitions.len());
            for (partition, result) in requested.partitions.iter().zip(&mut results.partitions) {
                let checked = topic.and_then(|topic| {
                    check_partition(topic, partition).and(allowed)?;
                    self.check_metadata(partition)?;
                    let key = (name.clone(), partition.partition_index);
                    // Later, the sweep's tombstone would remove the new offset with the stale one.
                    self.remove_if_stale(turn, &accepted.group_id, &key);
                    let value = read(topic, partition, turn.date_ms(), request.retention_time_ms);
                    accepted.add(key, value)
                });
                result.error_code = checked.err().unwrap_or(ErrorCode::NONE);
            }
        }
        if !accepted.offsets.is_empty() {
            if options.producer.is_none() {
                groups.renew_classic_session(turn.now.mono, &accepted.group_id, &request.member_id);
            }
            if !self.write_offsets(turn, groups, &mut accepted, options.producer) {
                fail_successes(&mut results, ErrorCode::UNKNOWN_SERVER_ERROR);
            }
        }
        self.spare_offsets.recycle(accepted.offsets);
        self.spare_records.recycle(accepted.encoded);
        OffsetCommitResponse { topics: results, ..Default::default() }
    }

    /// Returns whether the offsets fit into one batch.
    fn write_offsets(
        &mut self,
        turn: &mut Turn<'_, impl Machine>,
        groups: &mut GroupManager,
        accepted: &mut Accepted,
        producer: Option<TransactionalProducer>,
    ) -> bool {
        if accepted.is_too_large() || turn.write_slices(producer, accepted.records()).is_err() {
            return false;
        }
        groups.create_if_absent(turn, &accepted.group_id);
        self.counters.offset_commits += accepted.offsets.len() as u64;
        turn.charge(accepted.offsets.len() * OFFSET_WORK);
        for AcceptedOffset { partition, value, .. } in accepted.offsets.drain(..) {
            let key = OffsetKey(accepted.group_id.clone(), partition);
            self.offsets.put(Some(turn.position()), key, value, producer.map(|it| it.id));
        }
        true
    }

    fn check_metadata(&self, partition: &OffsetCommitRequestPartition) -> Result<(), ErrorCode> {
        let metadata = partition.committed_metadata.as_deref().unwrap_or_default();
        let units_max = self.metadata_units_max;
        // A string never has more UTF-16 units than bytes.
        if metadata.len() > units_max && metadata.encode_utf16().count() > units_max {
            return Err(ErrorCode::OFFSET_METADATA_TOO_LARGE);
        }
        Ok(())
    }

    /// Removes an offset if there is one. Returns whether it did.
    pub(super) fn remove_offset(
        &mut self,
        turn: &mut Turn<'_, impl Machine>,
        group: &Str,
        topic_partition: &TopicPartition,
    ) -> bool {
        let key = OffsetKey(group.clone(), topic_partition.clone());
        if !self.offsets.contains(&key) {
            return false;
        }
        if turn.write(&[offset_tombstone(group, topic_partition)]).is_err() {
            tracing::warn!(group = ?group, topic = ?topic_partition.0,
                "offset tombstone exceeds the batch size limit");
            return false;
        }
        // The topic's name may be a slice of a request, and the undo log keeps the key.
        self.offsets.remove(Some(turn.position()), OffsetKey(key.0, (own(&key.1.0), key.1.1)));
        true
    }
}

/// Validates a commit to a group that is not a classic one. An older epoch is accepted for
/// partitions that the member has owned ever since (KIP-1251), so a rebalance does not fail the
/// commits in flight.
fn check_member_epoch(
    group: &dyn AnyGroup,
    image: &Image,
    request: &OffsetCommitRequest,
    options: CommitOptions,
) -> Result<(), ErrorCode> {
    if !group.has_offsets() {
        return Err(ErrorCode::GROUP_ID_NOT_FOUND);
    }
    let (epoch, is_transactional) =
        (request.generation_id_or_member_epoch, options.producer.is_some());
    let is_anonymous =
        epoch == -1 && request.member_id.is_empty() && request.group_instance_id.is_none();
    if epoch < 0 && group.size() == 0 || is_transactional && is_anonymous {
        return Ok(());
    }
    let current = group.member_epoch(&request.member_id)?;
    let stale = match current.is_classic {
        false if options.knows_member_epochs => ErrorCode::STALE_MEMBER_EPOCH,
        false if !is_transactional => return Err(ErrorCode::UNSUPPORTED_VERSION),
        _ => ErrorCode::ILLEGAL_GENERATION,
    };
    let was_owned = |requested: &OffsetCommitRequestTopic| {
        let Ok(topic) = find_topic(image, options.uses_topic_ids, requested) else { return true };
        let existing = requested.partitions.iter().filter(|it| check_partition(topic, it).is_ok());
        existing
            .map(|it| group.owned_since(&request.member_id, topic, it.partition_index))
            .all(|since| since.is_some_and(|since| since <= epoch))
    };
    let is_valid =
        epoch == current.epoch || epoch < current.epoch && request.topics.iter().all(was_owned);
    if is_valid { Ok(()) } else { Err(stale) }
}

fn find_topic<'a>(
    image: &'a Image,
    by_id: bool,
    requested: &OffsetCommitRequestTopic,
) -> Result<&'a Arc<Topic>, ErrorCode> {
    if by_id {
        image.topic(requested.topic_id).ok_or(ErrorCode::UNKNOWN_TOPIC_ID)
    } else {
        image.topic_by_name(&requested.name).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
    }
}

fn check_partition(
    topic: &Topic,
    partition: &OffsetCommitRequestPartition,
) -> Result<(), ErrorCode> {
    let found = topic.partition(PartitionIndex(partition.partition_index));
    found.map(|_| ()).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
}

fn read(
    topic: &Topic,
    partition: &OffsetCommitRequestPartition,
    now_ms: i64,
    retention_ms: i64,
) -> OffsetAndMetadata {
    OffsetAndMetadata {
        offset: partition.committed_offset,
        leader_epoch: partition.committed_leader_epoch,
        metadata: partition.committed_metadata.clone().unwrap_or_default(),
        commit_timestamp_ms: now_ms,
        expire_timestamp_ms: (retention_ms != -1).then(|| now_ms.saturating_add(retention_ms)),
        topic_id: topic.id,
    }
}

/// Validates the member and generation of a commit to a classic or unknown group.
fn check_generation(
    group: Option<&Group>,
    request: &OffsetCommitRequest,
    options: CommitOptions,
) -> Result<(), ErrorCode> {
    let generation = request.generation_id_or_member_epoch;
    let Some(group) = group else {
        return match generation {
            // A simple consumer. The commit creates the group.
            ..0 => Ok(()),
            _ if options.knows_member_epochs => Err(ErrorCode::GROUP_ID_NOT_FOUND),
            _ => Err(ErrorCode::ILLEGAL_GENERATION),
        };
    };
    if generation < 0 && group.state == GroupState::Empty {
        return Ok(());
    }
    let is_transactional = options.producer.is_some();
    let instance_id = request.group_instance_id.as_ref();
    if generation < 0 && request.member_id.is_empty() && instance_id.is_none() {
        // Producers from before KIP-447 do not know the member.
        return if is_transactional { Ok(()) } else { Err(ErrorCode::UNKNOWN_MEMBER_ID) };
    }
    group.check_member(&request.member_id, instance_id)?;
    if generation != group.generation {
        return Err(ErrorCode::ILLEGAL_GENERATION);
    }
    if group.state == GroupState::CompletingRebalance && !is_transactional {
        return Err(ErrorCode::REBALANCE_IN_PROGRESS);
    }
    Ok(())
}
