//! What the clients of the storage workload share: their work queues, and each topic's model.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use base::{Duration, Instant, PartitionIndex, TopicId, Uuid};
use bytes::Bytes;
use metadata::{Image, Partition};
use protocol::describe_producers_response::ProducerState;
use records::{BatchHeader, Batches};

use super::elections::{Leadership, Loss, broker_epoch};
use super::model::{BatchId, Content, Model, Place, Policy, Rules};
use super::observer::Observation;
use super::script::{BROKERS, Batch, Settings, TOPICS, Trigger, node_id, nodes};
use super::storage_errors::Causes;
use super::tiering;
use super::view::Offsets;
use crate::cluster::actors::STATE_TOPIC;
use crate::coverage::Event;
use crate::excuses::{Excuse, Excuses};
use crate::history::Counts;
use crate::violation::{Violation, ensure};

#[derive(Debug, Default)]
pub(super) struct Ledger {
    /// The latest committed metadata.
    pub(super) image: Arc<Image>,
    pub(super) topics: [Topic; TOPICS.len()],
    /// By producer.
    pub(super) work: Vec<VecDeque<Work>>,
    /// The producers that ignore their next Produce responses, and how long each then waits.
    pub(super) stalls: BTreeMap<usize, Duration>,
    /// The replicas that each broker's inspector has yet to read, by topic.
    pub(super) inspections: [BTreeMap<usize, Depth>; BROKERS],
    /// The topic that each inspector is reading.
    pub(super) inspecting: [Option<usize>; BROKERS],
    /// The admin requests that are running, and those that gave up.
    pub(super) admins_running: usize,
    pub(super) admins_failed: usize,
    /// The batches of transactions whose commit was acknowledged.
    pub(super) committed: BTreeSet<BatchId>,
    /// The topics and entries that the current event has acknowledged.
    pub(super) newly_acknowledged: Vec<(usize, usize)>,
    /// The producers that have contacted a coordinator, each with its partition of the state topic.
    pub(super) coordinated: BTreeMap<u8, PartitionIndex>,
    /// Those whose partition has had an unclean election since.
    pub(super) lost_producers: BTreeSet<u8>,
    /// The remote segments whose copy a broker has tried to record as finished.
    pub(super) finished_copies: BTreeSet<Uuid>,
    /// When the metadata was replaced by an earlier copy. The models end there.
    pub(super) restored_at: Option<Instant>,
    pub(super) causes: Causes,
    pub(super) excuses: Excuses,
    pub(super) probe_response: Option<Bytes>,
    pub(super) counts: Counts,
    leaderships: BTreeMap<(TopicId, PartitionIndex), Leadership>,
}

/// All topics that have had one name.
#[derive(Debug, Default)]
pub(super) struct Topic {
    pub(super) models: BTreeMap<TopicId, Model>,
    pub(super) policy: Policy,
    pub(super) events: BTreeSet<Event>,
    /// The latest time at which a request for an unclean election can take effect.
    pub(super) elects_uncleanly_until: Instant,
    /// The last complete read of each replica.
    pub(super) scans: [Option<Scan>; BROKERS],
}

#[derive(Clone, Debug)]
pub(super) enum Work {
    Batch { id: BatchId, batch: Batch, timestamp: i64, sequence: Option<i32> },
    End { is_commit: bool },
    Restart,
}

/// How much of a replica an inspection reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Depth {
    Sample,
    Everything,
}

#[derive(Debug, Default)]
pub(super) struct Scan {
    pub(super) offsets: Offsets,
    pub(super) producers: Vec<ProducerState>,
    /// The offsets of its records.
    pub(super) present: BTreeSet<i64>,
}

impl Ledger {
    pub(super) fn partition(&self, topic: usize) -> Option<&Arc<Partition>> {
        self.image.topic_by_name(TOPICS[topic])?.partition(PartitionIndex(0))
    }

    /// The model of the topic that has the name now.
    pub(super) fn model(&self, topic: usize) -> Option<&Model> {
        self.topics[topic].models.get(&self.image.topic_id(TOPICS[topic])?)
    }

    pub(super) fn rules(&self, topic: usize, now: Instant) -> Rules<'_> {
        Rules { policy: &self.topics[topic].policy, now, excuses: &self.excuses }
    }

    pub(super) fn inspect(&mut self, node: usize, topic: usize, depth: Depth) {
        let due = self.inspections[node].entry(topic).or_insert(depth);
        *due = depth.max(*due);
    }

    /// Something has happened to a broker, and so to all its replicas.
    pub(super) fn on_broker_event(&mut self, node: usize, event: Event) {
        for topic in 0..TOPICS.len() {
            if self.partition(topic).is_some_and(|it| it.replicas.contains(&node_id(node))) {
                self.topics[topic].events.insert(event);
            }
        }
    }

    /// Whether a broker's replica is on an empty disk, and has not caught up.
    pub(super) fn has_replaced_disk(&self, node: usize, topic: usize) -> bool {
        let key = self.image.topic_id(TOPICS[topic]).map(|id| (id, PartitionIndex(0)));
        let leadership = key.and_then(|key| self.leaderships.get(&key));
        leadership.is_some_and(|it| it.has_replaced_disk(node_id(node)))
    }

    pub(super) fn on_writes_lost(&mut self, node: usize, is_disk_replaced: bool) {
        let broker = node_id(node);
        let loss = Loss { broker_epoch: broker_epoch(&self.image, broker), is_disk_replaced };
        self.leaderships.values_mut().for_each(|leadership| leadership.on_loss(broker, loss));
    }

    pub(super) fn on_disk_replaced(&mut self, node: usize) {
        self.counts.disks_replaced += 1;
        self.on_writes_lost(node, true);
        for model in self.topics.iter_mut().flat_map(|topic| topic.models.values_mut()) {
            model.on_new_replica(node);
            model.replicas[node].path.clear();
            model.replicas[node].rewinds += 1;
        }
    }

    /// See [`Model::on_reload`].
    pub(super) fn on_reload(
        &mut self,
        now: Instant,
        (node, topic): (usize, usize),
        active: &[BatchHeader],
        has_snapshot: bool,
    ) {
        let Topic { models, policy, .. } = &mut self.topics[topic];
        let rules = Rules { policy, now, excuses: &self.excuses };
        models.values_mut().for_each(|model| model.on_reload(node, active, has_snapshot, rules));
    }

    /// See [`Model::on_first_segment`]. A tiered log may start below its first segment.
    pub(super) fn on_first_segment(&mut self, node: usize, topic: usize, start: i64) {
        let Topic { models, policy, .. } = &mut self.topics[topic];
        let models = models.values_mut().filter(|_| !policy.was_tiered);
        models.for_each(|model| model.on_first_segment(node, start));
    }

    /// After a power loss, the leader may compact a lost batch before the replica fetches it again.
    pub(super) fn retain_copied(
        &mut self,
        node: usize,
        topic: usize,
        is_durable: impl Fn(&Content) -> bool,
    ) {
        for Model { entries, replicas, .. } in self.topics[topic].models.values_mut() {
            replicas[node].copied.retain(|index| is_durable(&entries[*index].batch));
        }
    }

    /// Call it before the settings can take effect.
    pub(super) fn on_settings_sent(&mut self, topic: usize, settings: &Settings) {
        let policy = &mut self.topics[topic].policy;
        for (name, value) in settings {
            let number = value.parse::<i64>().ok().filter(|number| *number >= 0);
            let lower = |old: Option<i64>| old.into_iter().chain(number).min();
            match *name {
                "cleanup.policy" => policy.was_compacted |= value.contains("compact"),
                "delete.retention.ms" => policy.expires_markers = true,
                "retention.ms" => policy.retention_ms_min = lower(policy.retention_ms_min),
                "retention.bytes" => policy.retention_bytes_min = lower(policy.retention_bytes_min),
                tiering::ENABLE if value == "true" => policy.was_tiered = true,
                tiering::ENABLE => policy.untiered_until = Some(Instant::FAR_FUTURE),
                _ => {}
            }
        }
    }

    /// See [`Model::on_acknowledged`]. The batch may be in a topic that was deleted since.
    pub(super) fn on_acknowledged(
        &mut self,
        now: Instant,
        topic: usize,
        id: BatchId,
        offset: i64,
    ) -> Result<(), Violation> {
        self.counts.acknowledged += 1;
        let current = self.image.topic_id(TOPICS[topic]);
        let Topic { models, policy, .. } = &mut self.topics[topic];
        let rules = Rules { policy, now, excuses: &self.excuses };
        let mut is_stored = models.values().any(|model| model.is_deleted && model.has_batch(id));
        if let Some(model) = current.and_then(|current| models.get_mut(&current)) {
            let entry = model.on_acknowledged(id, offset, rules)?;
            self.newly_acknowledged.extend(entry.map(|entry| (topic, entry)));
            let copies =
                (0..model.entries.len()).filter(|it| model.entries[*it].batch.id == Some(id));
            is_stored = is_stored
                || entry.is_some()
                || rules.excuses.apply(copies.filter_map(|it| model.discarded(it)).next_back());
        }
        ensure(is_stored, || format!("lost record: {id:?} is not in the log up to offset {offset}"))
    }

    pub(super) fn observe(
        &mut self,
        now: Instant,
        observation: Observation,
    ) -> Result<(), Violation> {
        match observation {
            _ if self.restored_at.is_some() => {}
            Observation::Image(image) => self.on_image(now, image)?,
            Observation::FinishedCopies(ids) => self.finished_copies.extend(ids),
            Observation::Write { node, topic, id, bytes, place } => {
                let id = id.ok_or_else(|| {
                    Violation(format!("n{node} appends to {} without a topic id", TOPICS[topic]))
                })?;
                self.on_write(now, node, (topic, id), bytes, place)
                    .map_err(|violation| Violation(format!("{violation}; in {}", TOPICS[topic])))?;
            }
            Observation::Replay(result) => self.counts.restored_writes += u64::from(result?),
            Observation::Change { node, topic, trigger } => {
                let (event, depth) = match trigger {
                    Trigger::Roll => (Event::Roll, Depth::Sample),
                    Trigger::Truncation => (Event::Truncation, Depth::Everything),
                    Trigger::Compaction => (Event::Compaction, Depth::Sample),
                    Trigger::DirectoryMove => (Event::DirectoryMove, Depth::Everything),
                    Trigger::Checkpoint => return Ok(()),
                };
                if matches!(trigger, Trigger::Truncation | Trigger::DirectoryMove) {
                    self.on_reload(now, (node, topic), &[], false);
                }
                self.counts.moves += u64::from(event == Event::DirectoryMove);
                self.topics[topic].events.insert(event);
                self.inspect(node, topic, depth);
            }
        }
        Ok(())
    }

    fn on_write(
        &mut self,
        now: Instant,
        node: usize,
        (topic, id): (usize, TopicId),
        bytes: Bytes,
        mut place: Place,
    ) -> Result<(), Violation> {
        let Topic { models, policy, events, .. } = &mut self.topics[topic];
        for batch in Batches::new(bytes) {
            let batch = batch.map_err(|error| Violation(format!("n{node} writes {error}")))?;
            let batch = Content::of(&batch)?;
            events.extend((batch.is_commit == Some(false)).then_some(Event::Abort));
            let next = Place { is_first: false, previous: Some(batch.header) };
            let (place, excuses) = (std::mem::replace(&mut place, next), &self.excuses);
            let rules = Rules { policy, now, excuses };
            models.entry(id).or_default().on_write(node, batch, place, rules)?;
        }
        Ok(())
    }

    fn on_image(&mut self, now: Instant, image: Arc<Image>) -> Result<(), Violation> {
        if image.provenance().last_offset <= self.image.provenance().last_offset {
            return Ok(());
        }
        let before = std::mem::replace(&mut self.image, Arc::clone(&image));
        for (name, topic) in TOPICS.iter().zip(&mut self.topics) {
            for (id, model) in &mut topic.models {
                model.is_deleted = image.topic_id(name) != Some(*id);
            }
        }
        for topic in image.topics().values() {
            let own = TOPICS.iter().position(|name| **name == *topic.name);
            if let Some(own) = own {
                let Topic { models, events, .. } = &mut self.topics[own];
                models.entry(topic.id).or_default();
                events.extend((models.len() > 1).then_some(Event::Recreation));
            }
            for (index, new) in topic.partitions.iter() {
                let leadership = self.leaderships.entry((topic.id, *index));
                let leadership = leadership.or_insert_with(|| Leadership::new(new));
                let old = Arc::clone(&leadership.partition);
                let is_requested =
                    own.is_some_and(|own| now <= self.topics[own].elects_uncleanly_until);
                let loss = leadership
                    .update((&before, &image), new, is_requested)
                    .map_err(|it| Violation(format!("{it}; in {}-{index}", topic.name)))?;
                if let Some(own) = own {
                    self.on_partition((own, topic.id), &old, new, loss);
                } else if loss.is_some() && *topic.name == *STATE_TOPIC {
                    let producers = self.coordinated.iter().filter(|(_, it)| *it == index);
                    self.lost_producers.extend(producers.map(|(producer, _)| *producer));
                }
            }
        }
        Ok(())
    }

    fn on_partition(
        &mut self,
        (topic, id): (usize, TopicId),
        old: &Partition,
        new: &Partition,
        loss: Option<Excuse>,
    ) {
        let Topic { models, events, .. } = &mut self.topics[topic];
        let model = models.entry(id).or_default();
        model.leader_epoch = new.leader_epoch.0;
        model.leader = nodes(&[new.leader]).pop().or(model.leader);
        if let Some(excuse) = loss {
            model.on_unclean_election(excuse);
            events.insert(Event::UncleanElection);
        }
        for node in
            nodes(&new.replicas).into_iter().filter(|it| !old.replicas.contains(&node_id(*it)))
        {
            model.on_new_replica(node);
            events.insert(Event::Reassignment);
        }
        for node in nodes(&new.isr) {
            let is_elected = new.leader == node_id(node) && old.leader != new.leader;
            if is_elected || !old.isr.contains(&node_id(node)) {
                self.inspect(node, topic, Depth::Everything);
            }
        }
    }
}
