//! OffsetFetch, for one group.

use base::Uuid;
use metadata::Image;
use protocol::offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};
use protocol::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartitions, OffsetFetchResponseTopics,
};
use protocol::{ErrorCode, Str};

use crate::call::no_offset;
use crate::commit::VERSION_TOPIC_IDS;
use crate::machine::{Groups, own};
use crate::offsets::{Committed, Offsets};
use crate::visible::VisibleOffsets;

/// One group's part of a request.
struct Fetch<'a> {
    image: &'a Image,
    version: i16,
    group: &'a str,
    committed: VisibleOffsets<'a>,
    /// Where open transactions are looked up, if the client requires stable offsets.
    unstable: Option<&'a Offsets>,
}

impl Groups {
    /// The offsets that a group committed. What has none has the offset −1 and no error, also when
    /// there is no such group.
    pub(crate) fn fetch(
        &self,
        image: &Image,
        version: i16,
        request: &OffsetFetchRequestGroup,
        require_stable: bool,
    ) -> OffsetFetchResponseGroup {
        let group = &request.group_id;
        let committed = self.visible.offsets(&self.offsets, group);
        let unstable = require_stable.then_some(&self.offsets);
        let fetch = Fetch { image, version, group, committed, unstable };
        let topics = match &request.topics {
            Some(topics) => topics.iter().map(|topic| fetch.topic(topic)).collect(),
            None => fetch.all(),
        };
        OffsetFetchResponseGroup { group_id: group.clone(), topics, ..Default::default() }
    }
}

impl Fetch<'_> {
    fn topic(&self, asked: &OffsetFetchRequestTopics) -> OffsetFetchResponseTopics {
        let by_id = self.version >= VERSION_TOPIC_IDS;
        let name = match by_id {
            true => self.image.topic_name(asked.topic_id).map(|name| Str::from(&**name)),
            false => Some(own(&asked.name)),
        };
        let topic_id = if by_id { asked.topic_id } else { Uuid::ZERO };
        let partition = |index: &i32| match &name {
            None => no_offset(*index, ErrorCode::UNKNOWN_TOPIC_ID),
            Some(name) => self.partition(&(name.clone(), *index), topic_id),
        };
        OffsetFetchResponseTopics {
            name: asked.name.clone(),
            topic_id: asked.topic_id,
            partitions: asked.partition_indexes.iter().map(partition).collect(),
            ..Default::default()
        }
    }

    fn partition(&self, place: &(Str, i32), topic_id: Uuid) -> OffsetFetchResponsePartitions {
        if self.unstable.is_some_and(|offsets| offsets.is_unstable(self.group, place)) {
            return no_offset(place.1, ErrorCode::UNSTABLE_OFFSET_COMMIT);
        }
        let committed = self.committed.get(place);
        match committed.filter(|committed| !committed.is_of_other_topic(topic_id)) {
            Some(committed) => answer(place.1, committed),
            None => no_offset(place.1, ErrorCode::NONE),
        }
    }

    /// Every offset of the group. A topic that is gone has no id to be named by.
    fn all(&self) -> Vec<OffsetFetchResponseTopics> {
        let mut topics: Vec<OffsetFetchResponseTopics> = Vec::new();
        for place in self.committed.places() {
            let topic_id = self.image.topic_id(&place.0).unwrap_or(Uuid::ZERO);
            if self.version >= VERSION_TOPIC_IDS && topic_id.is_zero() {
                continue;
            }
            let partition = self.partition(place, Uuid::ZERO);
            match topics.last_mut() {
                Some(topic) if topic.name == place.0 => topic.partitions.push(partition),
                _ => topics.push(OffsetFetchResponseTopics {
                    name: place.0.clone(),
                    topic_id,
                    partitions: vec![partition],
                    ..Default::default()
                }),
            }
        }
        topics
    }
}

fn answer(partition: i32, committed: &Committed) -> OffsetFetchResponsePartitions {
    OffsetFetchResponsePartitions {
        partition_index: partition,
        committed_offset: committed.offset,
        committed_leader_epoch: committed.leader_epoch,
        metadata: Some(committed.metadata.clone()),
        ..Default::default()
    }
}
