//! OffsetCommit, TxnOffsetCommit and OffsetDelete.

use std::sync::Arc;

use base::{CompactSort, PartitionIndex};
use coordinator::TransactionalProducer;
use metadata::{Image, Topic};
use protocol::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use protocol::offset_commit_response::OffsetCommitResponseTopic;
use protocol::offset_delete_response::{OffsetDeleteResponsePartition, OffsetDeleteResponseTopic};
use protocol::{
    ErrorCode, OffsetCommitRequest, OffsetCommitResponse, OffsetDeleteRequest,
    OffsetDeleteResponse, Str,
};

use crate::group::{Group, GroupState};
use crate::machine::{GroupCoordinator, GroupTurn};
use crate::membership::any::AnyGroup;
use crate::message::{OffsetTransaction, committed as partition_result, own};
use crate::offsets::{OffsetAndMetadata, OffsetKey, TopicPartition, compare_partitions};
use crate::record::{offset_commit, offset_tombstone};

/// From this version on topics are named by their ids.
pub(crate) const VERSION_TOPIC_IDS: i16 = 10;
/// From this version on, an unknown group and a stale member epoch have their own error codes.
const VERSION_MEMBER_EPOCHS: i16 = 9;
/// The TxnOffsetCommit version that has both of the above.
const TXN_VERSION_TOPIC_IDS: i16 = 6;

/// What distinguishes the APIs and versions that commit offsets.
#[derive(Clone, Copy)]
struct CommitOptions {
    uses_topic_ids: bool,
    knows_member_epochs: bool,
    producer: Option<TransactionalProducer>,
    verified: Result<(), ErrorCode>,
}

/// A valid offset of the request, and the index of its result.
struct Accepted {
    topic_partition: TopicPartition,
    committed: OffsetAndMetadata,
    index: (usize, usize),
}

impl GroupCoordinator {
    /// Handles OffsetCommit.
    pub(crate) fn commit(
        &mut self,
        turn: &mut GroupTurn<'_>,
        version: i16,
        request: &OffsetCommitRequest,
    ) -> OffsetCommitResponse {
        let options = CommitOptions {
            uses_topic_ids: version >= VERSION_TOPIC_IDS,
            knows_member_epochs: version >= VERSION_MEMBER_EPOCHS,
            producer: None,
            verified: Ok(()),
        };
        self.commit_offsets(turn, request, options)
    }

    /// Handles TxnOffsetCommit. The offsets stay pending until the transaction's marker.
    pub(crate) fn commit_transactional(
        &mut self,
        turn: &mut GroupTurn<'_>,
        version: i16,
        request: &OffsetCommitRequest,
        transaction: &OffsetTransaction,
    ) -> OffsetCommitResponse {
        let options = CommitOptions {
            uses_topic_ids: version >= TXN_VERSION_TOPIC_IDS,
            knows_member_epochs: version >= TXN_VERSION_TOPIC_IDS,
            producer: Some(TransactionalProducer {
                id: transaction.producer_id,
                epoch: transaction.producer_epoch,
                guard: transaction.verification.unwrap_or_default(),
            }),
            verified: transaction.verification.map(|_| ()),
        };
        self.commit_offsets(turn, request, options)
    }

    fn commit_offsets(
        &mut self,
        turn: &mut GroupTurn<'_>,
        request: &OffsetCommitRequest,
        options: CommitOptions,
    ) -> OffsetCommitResponse {
        let expire_timestamp_ms = match request.retention_time_ms {
            -1 => None,
            retention_ms => Some(turn.now.wall_ms.saturating_add(retention_ms)),
        };
        let allowed = options.verified.and_then(|()| match self.find(&request.group_id) {
            Some(group) => check_member_epoch(group, turn.metadata, request, options),
            None => self.may_commit(request, options),
        });
        let mut topics = Vec::with_capacity(request.topics.len());
        let mut accepted = Vec::new();
        for requested in &request.topics {
            let topic = find_topic(turn.metadata, options.uses_topic_ids, requested);
            let name = topic.map(|topic| Str::from(&*topic.name)).unwrap_or_default();
            let mut partitions = Vec::with_capacity(requested.partitions.len());
            for partition in &requested.partitions {
                let checked = match &topic {
                    Ok(topic) => check_partition(topic, partition),
                    Err(error) => Err(*error),
                };
                let checked = checked.and(allowed).and_then(|()| self.check_metadata(partition));
                if let (Ok(()), Ok(topic)) = (checked, &topic) {
                    let mut committed = read(topic, partition, turn.now.wall_ms);
                    committed.expire_timestamp_ms = expire_timestamp_ms;
                    accepted.push(Accepted {
                        topic_partition: (name.clone(), partition.partition_index),
                        committed,
                        index: (topics.len(), partitions.len()),
                    });
                }
                let error = checked.err().unwrap_or(ErrorCode::NONE);
                partitions.push(partition_result(partition.partition_index, error));
            }
            topics.push(OffsetCommitResponseTopic {
                name: requested.name.clone(),
                topic_id: requested.topic_id,
                partitions,
                ..Default::default()
            });
        }
        let group_id = own(&request.group_id);
        let mut response = OffsetCommitResponse { topics, ..Default::default() };
        if allowed.is_ok() && !accepted.is_empty() {
            if options.producer.is_none() {
                self.renew_session(turn.now.mono, &group_id, &request.member_id);
            }
            // Later, the sweep's tombstone would remove the new offset with the stale one.
            for offset in &accepted {
                self.remove_if_stale(turn, &group_id, &offset.topic_partition);
            }
            self.write_offsets(turn, options.producer, group_id, accepted, &mut response);
        }
        response
    }

    /// Writes the accepted offsets atomically.
    fn write_offsets(
        &mut self,
        turn: &mut GroupTurn<'_>,
        producer: Option<TransactionalProducer>,
        group_id: Str,
        mut accepted: Vec<Accepted>,
        response: &mut OffsetCommitResponse,
    ) {
        let mut set_error = |(topic, partition): (usize, usize), error: ErrorCode| {
            response.topics[topic].partitions[partition].error_code = error;
        };
        let (mut records, mut bytes) = (Vec::with_capacity(accepted.len()), 0);
        accepted.retain(|offset| {
            // Every key repeats the group id. Encoding stops once the write is bound to fail.
            if bytes > turn.plain_bytes_max() {
                return true;
            }
            match offset_commit(&group_id, &offset.topic_partition, &offset.committed) {
                Ok(record) => {
                    bytes += record.key.len() + record.value.as_ref().map_or(0, |it| it.len());
                    records.push(record);
                    true
                }
                Err(_) => {
                    set_error(offset.index, ErrorCode::OFFSET_METADATA_TOO_LARGE);
                    false
                }
            }
        });
        let written = match producer {
            Some(producer) => turn.write_transactional(producer, &records),
            None => turn.write(&records),
        };
        if written.is_err() {
            for offset in accepted {
                set_error(offset.index, ErrorCode::UNKNOWN_SERVER_ERROR);
            }
            return;
        }
        if accepted.is_empty() {
            return;
        }
        if !self.groups.contains_key(&group_id) && self.find(&group_id).is_none() {
            self.groups.insert(group_id.clone(), Group::new(Some(turn.now.wall_ms)));
            self.visible.group_created(turn.position(), group_id.clone());
        }
        // Sorted maps insert fastest in order. The sort is stable, so a repeated partition's last
        // offset wins, as it does in the log.
        accepted.compact_sort_by(|a, b| compare_partitions(&a.topic_partition, &b.topic_partition));
        self.counters.offset_commits += accepted.len() as u64;
        for Accepted { topic_partition, committed, .. } in accepted {
            let key = OffsetKey(group_id.clone(), topic_partition);
            self.offsets.put(Some(turn.position()), key, committed, producer.map(|it| it.id));
        }
    }

    /// Validates the member and generation of a commit.
    fn may_commit(
        &self,
        request: &OffsetCommitRequest,
        options: CommitOptions,
    ) -> Result<(), ErrorCode> {
        let generation = request.generation_id_or_member_epoch;
        let Some(group) = self.groups.get(&request.group_id) else {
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

    fn check_metadata(&self, partition: &OffsetCommitRequestPartition) -> Result<(), ErrorCode> {
        let metadata = partition.committed_metadata.as_deref().unwrap_or_default();
        let units_max = self.config.offset_metadata_units_max;
        // A string never has more UTF-16 units than bytes.
        if metadata.len() > units_max && metadata.encode_utf16().count() > units_max {
            return Err(ErrorCode::OFFSET_METADATA_TOO_LARGE);
        }
        Ok(())
    }

    /// Handles OffsetDelete. An error applies to the whole request.
    pub(crate) fn delete_offsets(
        &mut self,
        turn: &mut GroupTurn<'_>,
        image: &Image,
        request: &OffsetDeleteRequest,
    ) -> Result<OffsetDeleteResponse, ErrorCode> {
        self.may_delete_offsets(&request.group_id)?;
        let group_id = own(&request.group_id);
        let mut topics = Vec::new();
        for requested in &request.topics {
            let check = self.check_deletion(image, &group_id, &requested.name);
            let mut partitions = Vec::new();
            for partition in &requested.partitions {
                let error = check(partition.partition_index);
                if !error.is_error() {
                    self.delete_offset(
                        turn,
                        &group_id,
                        &(requested.name.clone(), partition.partition_index),
                    );
                }
                partitions.push(OffsetDeleteResponsePartition {
                    partition_index: partition.partition_index,
                    error_code: error,
                    ..Default::default()
                });
            }
            let name = requested.name.clone();
            topics.push(OffsetDeleteResponseTopic { name, partitions, ..Default::default() });
        }
        Ok(OffsetDeleteResponse { topics, ..Default::default() })
    }

    /// Returns what OffsetDelete reports for each partition of a topic.
    pub(crate) fn check_deletion<'a>(
        &self,
        image: &'a Image,
        group_id: &str,
        name: &str,
    ) -> impl Fn(i32) -> ErrorCode + use<'a> {
        let topic = image.topic_by_name(name);
        let is_subscribed = topic.is_some() && self.is_subscribed(group_id, name);
        move |index| match topic.and_then(|it| it.partition(PartitionIndex(index))) {
            None => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
            Some(_) if is_subscribed => ErrorCode::GROUP_SUBSCRIBED_TO_TOPIC,
            Some(_) => ErrorCode::NONE,
        }
    }

    /// Removes an offset that OffsetDelete names.
    pub(crate) fn delete_offset(
        &mut self,
        turn: &mut GroupTurn<'_>,
        group: &Str,
        topic_partition: &TopicPartition,
    ) {
        let is_removed = self.remove_offset(turn, group, topic_partition);
        self.counters.offset_deletions += u64::from(is_removed);
    }

    pub(crate) fn is_subscribed(&self, group_id: &str, topic: &str) -> bool {
        self.groups.get(group_id).is_some_and(|group| group.is_subscribed_to(topic))
            || self.find(group_id).is_some_and(|group| group.consumes(topic))
    }

    pub(crate) fn may_delete_offsets(&self, group_id: &str) -> Result<(), ErrorCode> {
        if let Some(group) = self.find(group_id) {
            return group.has_offsets().then_some(()).ok_or(ErrorCode::GROUP_ID_NOT_FOUND);
        }
        let group = self.groups.get(group_id).ok_or(ErrorCode::GROUP_ID_NOT_FOUND)?;
        if group.state != GroupState::Empty && !group.uses_consumer_protocol() {
            return Err(ErrorCode::NON_EMPTY_GROUP);
        }
        Ok(())
    }

    /// Removes an offset if there is one. Returns whether it did.
    pub(crate) fn remove_offset(
        &mut self,
        turn: &mut GroupTurn<'_>,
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

fn read(topic: &Topic, partition: &OffsetCommitRequestPartition, now_ms: i64) -> OffsetAndMetadata {
    OffsetAndMetadata {
        offset: partition.committed_offset,
        leader_epoch: partition.committed_leader_epoch,
        metadata: partition.committed_metadata.as_ref().map(own).unwrap_or_default(),
        commit_timestamp_ms: now_ms,
        expire_timestamp_ms: None,
        topic_id: topic.id,
    }
}
