//! What the stop of one node would do to the partitions and the quorum.

use base::{NodeId, PartitionIndex, SortedMap, SortedSet};
use metadata::{Broker, Image, Partition, ResourceType, Topic};
use protocol::safe_stop::{StopRequest, StopResponse};

use crate::Params;

pub(super) const MIN_ISR: &str = "min.insync.replicas";
/// A response names at most this many partitions of each kind.
const PARTITIONS_NAMED_MAX: usize = 5;
/// It names at most this many nodes.
const NODES_NAMED_MAX: usize = 10;

/// Why another node cannot stand in for the one that stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Absence {
    Stopping,
    Down,
    Settling,
    Demoted,
    OutOfSync,
    Damaged,
}

/// Which nodes can be relied on.
#[derive(Debug)]
pub(super) struct Survivors {
    pub(super) brokers: SortedMap<NodeId, Result<(), Absence>>,
    pub(super) voters: SortedMap<NodeId, Result<(), Absence>>,
    /// The brokers that can still join ISRs, including those that may stop.
    pub(super) running_brokers: SortedSet<NodeId>,
}

/// A number of partitions, and the first of them.
#[derive(Debug, Default)]
struct Tally {
    count: usize,
    names: Vec<String>,
}

struct Impact<'a> {
    node: NodeId,
    survivors: &'a Survivors,
    offline: Tally,
    below_min_isr: Tally,
    only_damaged: Tally,
    never_safe: Tally,
    /// The nodes that the stop waits for.
    awaited: SortedMap<NodeId, Absence>,
    obstacles: Vec<String>,
    warnings: Vec<String>,
}

/// Visits every partition once.
pub(super) fn of_stop(
    params: &Params,
    image: &Image,
    survivors: &Survivors,
    request: &StopRequest,
) -> StopResponse {
    let node = NodeId(request.node);
    let mut impact = Impact {
        node,
        survivors,
        offline: Tally::default(),
        below_min_isr: Tally::default(),
        only_damaged: Tally::default(),
        never_safe: Tally::default(),
        awaited: SortedMap::new(),
        obstacles: Vec::new(),
        warnings: Vec::new(),
    };
    impact.add_quorum(image);
    let Some(broker) = image.broker(node) else { return impact.into_response() };
    let is_running = survivors.running_brokers.contains(&node);
    // A running replica can join the ISR before the stop, and the partition may be waiting for it.
    // So can one that is still starting, which therefore waits for the other replicas' turns.
    let has_turn =
        |id: &NodeId| *id != node && survivors.brokers.get(id) == Some(&Err(Absence::Stopping));
    let is_affected = |it: &Partition| {
        let is_led = it.leader != NodeId::NONE;
        let may_join = || is_led && is_running || it.replicas.iter().any(has_turn);
        is_led && it.isr.contains(&node) || has_online_replica(broker, it) && may_join()
    };
    let default = default_min_isr(params, image, request.min_isr);
    for topic in image.topics().values() {
        let mut min_isr = None;
        for (index, partition) in topic.partitions.iter().filter(|(_, it)| is_affected(it)) {
            let min_isr = *min_isr.get_or_insert_with(|| topic_min_isr(image, topic, default));
            impact.add_partition((topic, *index), partition, min_isr);
            impact.add_damage(image, (topic, *index), partition);
        }
    }
    impact.into_response()
}

/// Finds the brokers from the id `first` on that have replicas, registered or not.
pub(super) fn of_removal(image: &Image, first: NodeId) -> StopResponse {
    let mut held = SortedMap::<NodeId, Tally>::new();
    for topic in image.topics().values() {
        for (index, partition) in topic.partitions.iter() {
            for broker in partition.replicas.iter().filter(|it| **it >= first) {
                held.entry(*broker).or_default().add((topic, *index));
            }
        }
    }
    let lines = held.iter().take(NODES_NAMED_MAX).filter_map(|(broker, tally)| {
        Some(format!("broker {broker} has replicas of {}", tally.describe()?))
    });
    StopResponse::new(lines.collect(), Vec::new())
}

pub(crate) fn has_online_replica(broker: &Broker, partition: &Partition) -> bool {
    partition.directory_of(broker.id).is_some_and(|it| broker.has_online_directory(it))
}

/// Any replica can become the leader and apply its own default, so the highest one counts.
/// `reported` is the static value of the brokers, as far as it is known.
pub(crate) fn default_min_isr(params: &Params, image: &Image, reported: u32) -> usize {
    let of_broker = |name: &str| dynamic_min_isr(image, ResourceType::Broker, name);
    let shared = of_broker("").unwrap_or_else(|| {
        let own = params.config.settings().get(MIN_ISR).and_then(config::Value::to_text);
        own.and_then(|it| it.parse().ok()).unwrap_or(1).max(reported as usize)
    });
    image.brokers().keys().filter_map(|id| of_broker(&id.to_string())).fold(shared, usize::max)
}

pub(crate) fn topic_min_isr(image: &Image, topic: &Topic, default: usize) -> usize {
    dynamic_min_isr(image, ResourceType::Topic, &topic.name).unwrap_or(default).max(1)
}

pub(super) fn dynamic_min_isr(image: &Image, kind: ResourceType, name: &str) -> Option<usize> {
    image.configs_of(kind, name)?.get(MIN_ISR)?.trim().parse().ok()
}

impl Impact<'_> {
    fn add_quorum(&mut self, image: &Image) {
        let (node, Survivors { voters, brokers, .. }) = (self.node, self.survivors);
        let (majority, is_voter) = (voters.len() / 2 + 1, voters.contains_key(&node));
        let others = || voters.iter().filter(|(id, _)| **id != node);
        if voters.len() > majority {
            let remaining = others().filter(|(_, presence)| presence.is_ok()).count();
            if is_voter && remaining < majority {
                let all = voters.len();
                self.obstacles.push(format!("only {remaining} of {all} voters would remain"));
                self.awaited.extend(others().filter_map(|(id, it)| Some((*id, it.err()?))));
            }
            return;
        }
        // The quorum needs every voter, and a broker needs the quorum to hand over its partitions.
        let serves = |id: NodeId| image.broker(id).is_some_and(|broker| !broker.fenced);
        let brokers = brokers.iter().filter(|(id, _)| is_voter && **id != node && serves(**id));
        let conflicts = brokers.chain(others().filter(|_| serves(node)));
        let conflicts = conflicts.filter(|(_, presence)| **presence == Err(Absence::Stopping));
        self.awaited.extend(conflicts.map(|(id, _)| (*id, Absence::Stopping)));
        if !self.awaited.is_empty() {
            self.obstacles.push("a broker would shut down without an active controller".to_owned());
        }
        if is_voter {
            let warning = "the quorum has too few voters to stay available without this node";
            self.warnings.push(warning.to_owned());
        }
    }

    fn add_partition(&mut self, name: (&Topic, PartitionIndex), it: &Partition, min_isr: usize) {
        if it.replicas.len() <= min_isr {
            self.never_safe.add(name);
        }
        let mut shortage = self.shortage(&it.replicas, &|id| it.isr.contains(id), min_isr);
        // The reassignment can complete while the node is away, and drop in-sync replicas.
        if !it.removing_replicas.is_empty() && !it.removing_replicas.contains(&self.node) {
            let mut target = it.replicas.clone();
            target.retain(|id| !it.removing_replicas.contains(id));
            let is_in_sync = |id: &NodeId| it.isr.contains(id) || it.adding_replicas.contains(id);
            shortage = shortage.or(self.shortage(&target, &is_in_sync, min_isr));
        }
        match shortage {
            Some(0) => self.offline.add(name),
            Some(_) => self.below_min_isr.add(name),
            None => {}
        }
    }

    /// The last intact replica stays until another one is repaired. A damaged one may stop, or two
    /// that cannot repair each other would wait for ever.
    fn add_damage(&mut self, image: &Image, name: (&Topic, PartitionIndex), partition: &Partition) {
        let ((topic, index), node) = (name, self.node);
        let is_damaged = |id: NodeId| image.is_damaged(id, (topic.id, index));
        let others = || partition.isr.iter().copied().filter(|id| *id != node);
        if !others().any(is_damaged) || is_damaged(node) || !partition.isr.contains(&node) {
            return;
        }
        let absence = |id: NodeId| match self.survivors.brokers.get(&id) {
            _ if is_damaged(id) => Some((id, Absence::Damaged)),
            Some(presence) => Some((id, presence.err()?)),
            None => Some((id, Absence::Down)),
        };
        if let Some(absences) = others().map(absence).collect::<Option<Vec<_>>>() {
            self.only_damaged.add(name);
            self.awaited.extend(absences);
        }
    }

    /// The number of in-sync replicas that would remain, if waiting could make it sufficient.
    fn shortage(
        &mut self,
        replicas: &[NodeId],
        is_in_sync: &dyn Fn(&NodeId) -> bool,
        min_isr: usize,
    ) -> Option<usize> {
        let (node, brokers) = (self.node, &self.survivors.brokers);
        let absence = |id: &NodeId| match brokers.get(id).unwrap_or(&Err(Absence::Down)) {
            Ok(()) => (!is_in_sync(id)).then_some((*id, Absence::OutOfSync)),
            Err(absence) => Some((*id, *absence)),
        };
        let others = replicas.iter().filter(|id| **id != node);
        let remaining = others.clone().filter(|id| absence(id).is_none()).count();
        // A partition that cannot stay writable still keeps all its other replicas.
        let needed = min_isr.min(replicas.len().saturating_sub(1));
        (remaining < needed).then(|| {
            self.awaited.extend(others.filter_map(absence));
            remaining
        })
    }

    fn into_response(mut self) -> StopResponse {
        let line = |tally: &Tally, text| Some(format!("{} {text}", tally.describe()?));
        self.obstacles.extend(line(&self.offline, "would lose the last in-sync replica"));
        self.obstacles.extend(line(&self.below_min_isr, "would be below min.insync.replicas"));
        self.obstacles.extend(line(&self.only_damaged, "would lose the last intact replica"));
        let outage = "will be unavailable for writes, for lack of replicas";
        self.warnings.extend(line(&self.never_safe, outage));
        for (node, absence) in self.awaited.iter().take(NODES_NAMED_MAX) {
            let state = match absence {
                Absence::Stopping => "is stopping or may stop, and has not restarted yet",
                Absence::Down => "is down, fenced or behind",
                Absence::Settling => "has not been running for the settle time",
                Absence::Demoted => "is demoted as unhealthy",
                Absence::OutOfSync => "is out of sync",
                Absence::Damaged => "has damaged replicas that are not repaired yet",
            };
            self.obstacles.push(format!("node {node} {state}"));
        }
        StopResponse::new(self.obstacles, self.warnings)
    }
}

impl Tally {
    fn add(&mut self, (topic, index): (&Topic, PartitionIndex)) {
        self.count += 1;
        if self.names.len() < PARTITIONS_NAMED_MAX {
            self.names.push(format!("{}-{index}", topic.name));
        }
    }

    /// `None` if it is empty.
    fn describe(&self) -> Option<String> {
        let Self { count, names } = self;
        let noun = if *count == 1 { "partition" } else { "partitions" };
        let more = if *count > names.len() { ", …" } else { "" };
        (*count > 0).then(|| format!("{count} {noun} ({}{more})", names.join(", ")))
    }
}
