//! What the clients of the storage workload share: their work queues, and each topic's model.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use base::{Instant, NodeId, PartitionIndex, TopicId};
use bytes::Bytes;
use metadata::{Image, LeaderRecovery, Partition};
use protocol::describe_producers_response::ProducerState;
use records::Batches;

use super::model::{BatchId, Content, Model, Policy, Rules};
use super::observer::Observation;
use super::script::{BROKERS, Batch, Settings, TOPICS, Trigger, node_id, nodes};
use super::tiering;
use super::view::Offsets;
use crate::cluster::actors::STATE_TOPIC;
use crate::coverage::Event;
use crate::history::Counts;
use crate::violation::{Violation, ensure};

#[derive(Debug, Default)]
pub(super) struct Ledger {
    /// The latest committed metadata.
    pub(super) image: Arc<Image>,
    pub(super) topics: [Topic; TOPICS.len()],
    /// By producer.
    pub(super) work: Vec<VecDeque<Work>>,
    /// The replicas that each broker's inspector has yet to read, by topic.
    pub(super) inspections: [BTreeMap<usize, Depth>; BROKERS],
    /// The admin requests that are running, and those that gave up.
    pub(super) admins_running: usize,
    pub(super) admins_failed: usize,
    /// The batches of transactions whose commit was acknowledged.
    pub(super) committed: BTreeSet<BatchId>,
    /// The topics and entries that the current event has acknowledged.
    pub(super) newly_acknowledged: Vec<(usize, usize)>,
    /// Whether a partition of a coordinator had an unclean election.
    pub(super) has_lost_coordinator_state: bool,
    /// Whether one of those was a partition of `__transaction_state`.
    pub(super) has_lost_transaction_state: bool,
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

#[derive(Debug)]
struct Leadership {
    partition: Arc<Partition>,
    last_leader: NodeId,
    /// Brokers that lost unsynced writes, and have not caught up since.
    incomplete: BTreeSet<NodeId>,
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
        Rules { policy: &self.topics[topic].policy, now }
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

    pub(super) fn on_unsynced_writes_lost(&mut self, node: usize) {
        for leadership in self.leaderships.values_mut() {
            leadership.incomplete.insert(node_id(node));
        }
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
                tiering::ENABLE => {
                    policy.was_tiering_disabled = true;
                    policy.deletions.push((i64::MAX, Instant::FAR_FUTURE));
                }
                _ => {}
            }
        }
    }

    /// See [`Model::on_acknowledged`]. The batch may be in a topic that was deleted since.
    pub(super) fn on_acknowledged(
        &mut self,
        topic: usize,
        id: BatchId,
        offset: i64,
    ) -> Result<(), Violation> {
        self.counts.acknowledged += 1;
        let current = self.image.topic_id(TOPICS[topic]);
        let mut is_stored = false;
        for (topic_id, model) in &mut self.topics[topic].models {
            let is_current = Some(*topic_id) == current;
            if is_current && let Some(entry) = model.on_acknowledged(id, offset)? {
                self.newly_acknowledged.push((topic, entry));
                is_stored = true;
            }
            is_stored |= (!is_current || model.unclean_epoch.is_some()) && model.has_batch(id);
        }
        ensure(is_stored, || format!("lost record: {id:?} is not in the log up to offset {offset}"))
    }

    pub(super) fn observe(
        &mut self,
        now: Instant,
        observation: Observation,
    ) -> Result<(), Violation> {
        match observation {
            Observation::Image(image) => self.on_image(image),
            Observation::Write { node, topic, id, bytes, is_first } => {
                let id = id.ok_or_else(|| {
                    Violation(format!("n{node} appends to {} without a topic id", TOPICS[topic]))
                })?;
                self.on_write(now, node, (topic, id), bytes, is_first)
                    .map_err(|violation| Violation(format!("{violation}; in {}", TOPICS[topic])))?;
            }
            Observation::Change { node, topic, trigger } => {
                let (event, depth) = match trigger {
                    Trigger::Roll => (Event::Roll, Depth::Sample),
                    Trigger::Truncation => (Event::Truncation, Depth::Everything),
                    Trigger::Compaction => (Event::Compaction, Depth::Sample),
                    Trigger::DirectoryMove => (Event::DirectoryMove, Depth::Everything),
                    Trigger::Checkpoint => return Ok(()),
                };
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
        mut is_first: bool,
    ) -> Result<(), Violation> {
        let Topic { models, policy, events, .. } = &mut self.topics[topic];
        for batch in Batches::new(bytes) {
            let batch = batch.map_err(|error| Violation(format!("n{node} writes {error}")))?;
            let batch = Content::of(&batch)?;
            events.extend((batch.is_commit == Some(false)).then_some(Event::Abort));
            let is_first = std::mem::take(&mut is_first);
            models.entry(id).or_default().on_write(node, batch, is_first, Rules { policy, now })?;
        }
        Ok(())
    }

    fn on_image(&mut self, image: Arc<Image>) {
        if image.provenance().last_offset <= self.image.provenance().last_offset {
            return;
        }
        self.image = Arc::clone(&image);
        for topic in image.topics().values() {
            let own = TOPICS.iter().position(|name| **name == *topic.name);
            if let Some(own) = own {
                let Topic { models, events, .. } = &mut self.topics[own];
                models.entry(topic.id).or_default();
                events.extend((models.len() > 1).then_some(Event::Recreation));
            }
            for (index, new) in topic.partitions.iter() {
                let leadership = self.leaderships.entry((topic.id, *index)).or_insert_with(|| {
                    let (partition, incomplete) = (Arc::clone(new), BTreeSet::new());
                    Leadership { partition, last_leader: new.leader, incomplete }
                });
                let old = Arc::clone(&leadership.partition);
                let is_unclean = leadership.update(new);
                match own {
                    Some(own) => self.on_partition((own, topic.id), &old, new, is_unclean),
                    // Its records are synced, so it must survive any power loss.
                    None if *topic.name == *tiering::METADATA_TOPIC => {}
                    None => {
                        self.has_lost_coordinator_state |= is_unclean;
                        self.has_lost_transaction_state |=
                            is_unclean && *topic.name == *STATE_TOPIC;
                    }
                }
            }
        }
    }

    fn on_partition(
        &mut self,
        (topic, id): (usize, TopicId),
        old: &Partition,
        new: &Partition,
        is_unclean: bool,
    ) {
        let Topic { models, events, .. } = &mut self.topics[topic];
        let model = models.entry(id).or_default();
        model.leader_epoch = new.leader_epoch.0;
        model.leader = nodes(&[new.leader]).pop().or(model.leader);
        if is_unclean {
            model.unclean_epoch = Some(model.leader_epoch);
            events.insert(Event::UncleanElection);
        }
        for node in
            nodes(&new.replicas).into_iter().filter(|it| !old.replicas.contains(&node_id(*it)))
        {
            model.replicas[node].copied.clear();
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

impl Leadership {
    /// Returns whether a leader was elected that may lack committed records.
    fn update(&mut self, new: &Arc<Partition>) -> bool {
        let old = std::mem::replace(&mut self.partition, Arc::clone(new));
        let mut is_unclean = false;
        if new.leader_epoch != old.leader_epoch && new.leader.0 >= 0 {
            let is_recovering = new.leader_recovery == LeaderRecovery::Recovering;
            is_unclean = self.incomplete.remove(&new.leader)
                || (is_recovering && new.leader != self.last_leader);
            self.last_leader = new.leader;
        }
        self.incomplete.retain(|id| old.isr.contains(id) || !new.isr.contains(id));
        is_unclean
    }
}
