//! Caches the owners of the partitions that requests name, until a topic or the placement changes.

use std::sync::Arc;

use base::{Map, PartitionIndex, ShardId, TopicId};
use broker_replicas::context::Context;
use protocol::ErrorCode;
use shard_messages::{PartitionKey, Published};

/// Whether a partition may have another route in the new view. Most views differ only by the no-op
/// record that the controller appends twice a second.
pub(super) fn may_differ(old: &Published, new: &Published) -> bool {
    !new.image.topics().changes_since(old.image.topics()).is_empty()
        || !new.placement.topics_changed_since(&old.placement).is_empty()
}

/// Only topics and partitions of the metadata get an entry, so requests cannot grow it further.
#[derive(Debug, Default)]
pub(super) struct Routes {
    by_name: Map<Arc<str>, TopicRoute>,
    by_id: Map<TopicId, TopicRoute>,
    /// For each cached topic, by partition index.
    owners: Vec<Vec<Option<ShardId>>>,
}

/// A topic of the current image.
#[derive(Clone, Copy, Debug)]
pub(super) struct TopicRoute {
    pub(super) id: TopicId,
    /// Whether the cluster keeps its own state in it.
    pub(super) is_system: bool,
    pub(super) partition_count: i32,
    /// Its index in [`Routes::owners`].
    index: usize,
}

impl Routes {
    pub(super) fn clear(&mut self) {
        *self = Self::default();
    }

    pub(super) fn by_name(
        &mut self,
        cx: &Context<'_>,
        name: &str,
    ) -> Result<TopicRoute, ErrorCode> {
        if let Some(route) = self.by_name.get(name) {
            return Ok(*route);
        }
        let topic = cx.topic_by_name(name).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?;
        let route = self.by_id(cx, topic.id)?;
        self.by_name.insert(Arc::clone(&topic.name), route);
        Ok(route)
    }

    pub(super) fn by_id(&mut self, cx: &Context<'_>, id: TopicId) -> Result<TopicRoute, ErrorCode> {
        if let Some(route) = self.by_id.get(&id) {
            return Ok(*route);
        }
        let name = cx.topic_name(id).ok_or(ErrorCode::UNKNOWN_TOPIC_ID)?;
        let partition_count = cx.partition_count(name);
        let route = TopicRoute {
            id,
            partition_count,
            is_system: metadata::is_system_topic(name),
            index: self.owners.len(),
        };
        self.owners.push(Vec::new());
        self.by_id.insert(id, route);
        Ok(route)
    }

    /// As [`Context::locate_by_id`].
    #[inline]
    pub(super) fn locate(
        &mut self,
        cx: &Context<'_>,
        topic: TopicRoute,
        partition: PartitionIndex,
    ) -> Result<(PartitionKey, ShardId), ErrorCode> {
        let (owners, index) = (&mut self.owners[topic.index], partition.0.cast_unsigned() as usize);
        if let Some(&Some(owner)) = owners.get(index) {
            return Ok((PartitionKey { topic: topic.id, partition }, owner));
        }
        let (key, owner) = cx.locate_by_id(topic.id, partition)?;
        owners.resize(owners.len().max(index + 1), None);
        owners[index] = Some(owner);
        Ok((key, owner))
    }
}

#[cfg(test)]
mod tests {
    use broker_replicas::fixture::{Fixture, TOPIC, key};
    use shard_messages::ShardMove;

    use super::*;

    fn move_partition(fixture: &mut Fixture) {
        let source = fixture.view.placement.owner(key(0)).unwrap();
        let change = ShardMove { key: key(0), source, target: ShardId(1 - source.0) };
        fixture.view.placement.move_partition(change);
    }

    #[test]
    fn routes_expire_only_with_a_topic_or_the_placement() {
        let changes: [(fn(&mut Fixture), _); 5] = [
            (|it| it.replay(protocol::NoOpRecord::default()), false),
            (|it| it.register_broker(2), false),
            (|it| it.set_replicas(key(0), &[2]), true),
            (|it| it.delete_topic(TOPIC), true),
            (move_partition, true),
        ];
        for (row, (change, expires)) in changes.into_iter().enumerate() {
            let mut fixture = Fixture::new("");
            fixture.create_topic("t", TOPIC, &[1]);
            let old = fixture.view.clone();
            change(&mut fixture);
            assert_eq!(may_differ(&old, &fixture.view), expires, "row {row}");
        }
    }
}
