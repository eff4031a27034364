//! OffsetFetch, for one group.

use base::Uuid;
use coordinator::CoordinatorError;
use metadata::Image;
use protocol::offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};
use protocol::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartitions, OffsetFetchResponseTopics,
};
use protocol::{ErrorCode, Str};

use super::OffsetManager;
use super::commit::VERSION_TOPIC_IDS;
use super::store::{OffsetAndMetadata, Offsets, TopicPartition, VisibleOffsets};
use super::sweeper::Sweeper;
use crate::manager::GroupManager;
use crate::message::{GroupEnvelope, GroupReply, no_offset};

/// One group's part of a request.
struct Fetch<'a> {
    image: &'a Image,
    version: i16,
    group: &'a Str,
    committed: VisibleOffsets<'a>,
    /// Hides the offsets of deleted topics until they are removed.
    sweeper: &'a Sweeper,
    /// Where open transactions are looked up, if the client requires stable offsets.
    unstable: Option<&'a Offsets>,
}

impl OffsetManager {
    /// The committed offsets of a group. A missing offset or group gives −1 and no error.
    pub(crate) fn fetch(
        &self,
        image: &Image,
        groups: &GroupManager,
        envelope: &GroupEnvelope,
        request: &OffsetFetchRequestGroup,
        require_stable: bool,
    ) -> GroupReply {
        if self.in_doubt.contains(&request.group_id) {
            return envelope.failure_response(CoordinatorError::Loading);
        }
        if let Err(error) = may_fetch(groups, request) {
            return envelope.error_reply(error);
        }
        let (group, version) = (&request.group_id, envelope.version);
        let committed = self.offsets.visible(group);
        let unstable = require_stable.then_some(&self.offsets);
        let fetch = Fetch { image, version, group, committed, sweeper: &self.sweeper, unstable };
        let topics = match &request.topics {
            Some(topics) => topics.iter().map(|topic| fetch.topic(topic)).collect(),
            None => fetch.all(),
        };
        let group_id = group.clone();
        GroupReply::Fetch(OffsetFetchResponseGroup { group_id, topics, ..Default::default() })
    }
}

impl Fetch<'_> {
    fn topic(&self, requested: &OffsetFetchRequestTopics) -> OffsetFetchResponseTopics {
        let by_id = self.version >= VERSION_TOPIC_IDS;
        let name = match by_id {
            true => self.image.topic_name(requested.topic_id).map(|name| Str::from(&**name)),
            false => Some(requested.name.clone()),
        };
        let topic_id = if by_id { requested.topic_id } else { Uuid::ZERO };
        let mut key = name.map(|name| (name, 0));
        let partition = |index: &i32| match &mut key {
            None => no_offset(*index, ErrorCode::UNKNOWN_TOPIC_ID),
            Some(key) => {
                key.1 = *index;
                let committed = self.committed.get(key).filter(|it| {
                    !it.is_of_other_topic(topic_id) && !self.sweeper.is_stale(&key.0, it)
                });
                self.partition(key, committed)
            }
        };
        OffsetFetchResponseTopics {
            name: requested.name.clone(),
            topic_id: requested.topic_id,
            partitions: requested.partition_indexes.iter().map(partition).collect(),
            ..Default::default()
        }
    }

    fn partition(
        &self,
        topic_partition: &TopicPartition,
        committed: Option<&OffsetAndMetadata>,
    ) -> OffsetFetchResponsePartitions {
        if self.unstable.is_some_and(|offsets| offsets.is_unstable(self.group, topic_partition)) {
            return no_offset(topic_partition.1, ErrorCode::UNSTABLE_OFFSET_COMMIT);
        }
        match committed {
            Some(committed) => partition_response(topic_partition.1, committed),
            None => no_offset(topic_partition.1, ErrorCode::NONE),
        }
    }

    /// Every offset of the group. Versions that use topic ids omit deleted topics.
    fn all(&self) -> Vec<OffsetFetchResponseTopics> {
        let mut offsets = self.committed.all();
        offsets.retain(|((name, _), committed)| !self.sweeper.is_stale(name, committed));
        let topics = offsets.chunk_by(|left, right| left.0.0 == right.0.0).filter_map(|offsets| {
            let name = offsets[0].0.0.clone();
            let topic_id = self.image.topic_id(&name).unwrap_or(Uuid::ZERO);
            if self.version >= VERSION_TOPIC_IDS && topic_id.is_zero() {
                return None;
            }
            let partitions =
                offsets.iter().map(|(key, it)| self.partition(key, Some(it))).collect();
            Some(OffsetFetchResponseTopics { name, topic_id, partitions, ..Default::default() })
        });
        topics.collect()
    }
}

fn partition_response(
    partition: i32,
    committed: &OffsetAndMetadata,
) -> OffsetFetchResponsePartitions {
    OffsetFetchResponsePartitions {
        partition_index: partition,
        committed_offset: committed.offset,
        committed_leader_epoch: committed.leader_epoch,
        metadata: Some(committed.metadata.clone()),
        ..Default::default()
    }
}

/// Validates the member epoch, unless the group is a classic one or has no offsets.
fn may_fetch(groups: &GroupManager, request: &OffsetFetchRequestGroup) -> Result<(), ErrorCode> {
    let group = groups.find_committed(&request.group_id).filter(|it| it.has_offsets());
    let Some(group) = group else { return Ok(()) };
    if request.member_id.is_none() && request.member_epoch < 0 {
        return Ok(());
    }
    let member = group.member_epoch(request.member_id.as_deref().unwrap_or(""))?;
    match member.is_classic {
        _ if member.epoch == request.member_epoch => Ok(()),
        true => Err(ErrorCode::ILLEGAL_GENERATION),
        false => Err(ErrorCode::STALE_MEMBER_EPOCH),
    }
}
