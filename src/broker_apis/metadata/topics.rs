//! The topics of a Metadata response. However many turns they take, they are of one image.

use std::sync::Arc;

use ::metadata::{Image, Topic};
use acl::Operation::Describe;
use acl::{Access, Resource};
use base::wire::Structure;
use base::{NodeId, PartitionIndex, SortedSet};
use broker_replicas::topics;
use broker_shard::handlers::exchange::Exchange;
use bytes::Bytes;
use protocol::metadata_response::{MetadataResponsePartition, MetadataResponseTopic};
use protocol::{ErrorCode, Str};
use shard_messages::PartitionKey;

use super::{mark_unreachable, row};
use crate::listing::Slice;

/// What a requested topic has turned out to be.
pub(super) enum Entry {
    Found(Arc<Topic>),
    Failed(MetadataResponseTopic),
    /// The client may not see it in the list of all topics.
    Hidden,
}

/// The topics that have yet to be described.
pub(super) enum Remaining {
    /// All whose names sort after this one.
    After(Arc<str>),
    Requested(std::vec::IntoIter<Entry>),
}

/// A topic that continues in the next slice.
pub(super) struct Unfinished {
    topic: Arc<Topic>,
    next: PartitionIndex,
    partitions_left: usize,
    /// What follows its partitions.
    tail: Bytes,
}

pub(super) struct Topics {
    pub(super) image: Arc<Image>,
    pub(super) remaining: Remaining,
    pub(super) unfinished: Option<Unfinished>,
    /// The brokers that the response lists.
    pub(super) reachable: SortedSet<i32>,
    /// The partitions that are shown without their leader.
    pub(super) withheld: SortedSet<PartitionKey>,
    pub(super) version: i16,
    pub(super) includes_operations: bool,
}

impl Topics {
    /// The number of topics and partitions, at most.
    pub(super) fn rows(&self) -> usize {
        let rows = |topic: &Arc<Topic>| 1 + topic.partitions.len();
        let of_entry = |entry: &Entry| if let Entry::Found(it) = entry { rows(it) } else { 1 };
        match &self.remaining {
            Remaining::After(_) => self.image.topics().values().map(rows).sum(),
            Remaining::Requested(entries) => entries.as_slice().iter().map(of_entry).sum(),
        }
    }

    pub(super) fn describe_all(mut self, access: Access<'_>) -> Vec<MetadataResponseTopic> {
        let mut all = Vec::new();
        while let Some(entry) = self.next_entry(access) {
            all.extend(self.describe(access, entry));
        }
        all
    }

    /// Writes the next topics and partitions. Returns true after the last.
    pub(super) fn fill(&mut self, exchange: &mut Exchange<'_>, slice: &mut Slice) -> bool {
        let (access, mut codes) = (exchange.access(), Vec::new());
        let mut is_complete = false;
        while slice.rows_left > 0 && !is_complete {
            if let Some(unfinished) = self.unfinished.take() {
                self.unfinished = self.resume(unfinished, slice, &mut codes);
                continue;
            }
            slice.rows_left -= 1;
            match self.next_entry(access) {
                None => is_complete = true,
                Some(Entry::Found(topic)) if topic.partitions.len() > slice.rows_left => {
                    let start = self.with_operations(access, without_partitions(&topic));
                    codes.push(start.error_code);
                    let (next, partitions_left) = (PartitionIndex(0), topic.partitions.len());
                    let tail = slice.begin(start, |it| &mut it.partitions, partitions_left);
                    self.unfinished = Some(Unfinished { topic, next, partitions_left, tail });
                }
                Some(entry) => {
                    let Some(topic) = self.describe(access, entry) else { continue };
                    codes.push(topic.error_code);
                    codes.extend(topic.partitions.iter().map(|it| it.error_code));
                    slice.rows_left -= topic.partitions.len();
                    slice.push(&topic);
                }
            }
        }
        exchange.count_error_codes(&codes);
        is_complete
    }

    /// Returns the topic unless this slice has finished it.
    fn resume(
        &self,
        mut rest: Unfinished,
        slice: &mut Slice,
        codes: &mut Vec<ErrorCode>,
    ) -> Option<Unfinished> {
        let count = rest.partitions_left.min(slice.rows_left);
        for partition in self.partitions(&rest.topic, rest.next, count) {
            partition.write_fields(&mut slice.writer, self.version);
            codes.push(partition.error_code);
            rest.next = PartitionIndex(partition.partition_index.saturating_add(1));
        }
        slice.rows_left -= count;
        rest.partitions_left -= count;
        if rest.partitions_left > 0 {
            return Some(rest);
        }
        slice.writer.put(&rest.tail);
        None
    }

    fn next_entry(&mut self, access: Access<'_>) -> Option<Entry> {
        let last = match &mut self.remaining {
            Remaining::Requested(entries) => return entries.next(),
            Remaining::After(last) => last,
        };
        let (name, id) = self.image.topic_ids().range_from(&**last).find(|it| it.0 != last)?;
        let is_visible = access.quiet().allows(Describe, Resource::Topic, name);
        let topic = self.image.topic(*id).filter(|_| is_visible).cloned();
        *last = Arc::clone(name);
        Some(topic.map_or(Entry::Hidden, Entry::Found))
    }

    fn describe(&self, access: Access<'_>, entry: Entry) -> Option<MetadataResponseTopic> {
        let topic = match entry {
            Entry::Found(topic) => MetadataResponseTopic {
                partitions: self.partitions(&topic, PartitionIndex(0), topic.partitions.len()),
                ..without_partitions(&topic)
            },
            Entry::Failed(topic) => topic,
            Entry::Hidden => return None,
        };
        Some(self.with_operations(access, topic))
    }

    fn partitions(
        &self,
        topic: &Topic,
        first: PartitionIndex,
        count: usize,
    ) -> Vec<MetadataResponsePartition> {
        let mut rows = Vec::with_capacity(count);
        for (index, partition) in topic.partitions.range_from(&first).take(count) {
            let row = rows.push_mut(row(&self.image, *index, partition));
            if self.withheld.contains(&PartitionKey { topic: topic.id, partition: *index }) {
                (row.error_code, row.leader_id) = (ErrorCode::LEADER_NOT_AVAILABLE, NodeId::NONE.0);
            }
            mark_unreachable(row, &self.reachable, self.version);
        }
        rows
    }

    fn with_operations(
        &self,
        access: Access<'_>,
        mut topic: MetadataResponseTopic,
    ) -> MetadataResponseTopic {
        if self.includes_operations
            && topic.error_code != Resource::Topic.error()
            && let Some(name) = &topic.name
        {
            topic.topic_authorized_operations = access.operations(Resource::Topic, name);
        }
        topic
    }
}

fn without_partitions(topic: &Topic) -> MetadataResponseTopic {
    MetadataResponseTopic {
        name: Some(Str::from(&*topic.name)),
        topic_id: topic.id,
        is_internal: topics::is_internal(&topic.name),
        ..Default::default()
    }
}
