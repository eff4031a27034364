//! The rules of continuous balancing, checked on each change of the committed metadata.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{Duration, Instant, NodeId, PartitionIndex};
use metadata::{Image, Partition, Resource, ResourceType, Topic};

use crate::violation::{Violation, ensure};

pub(crate) const ENABLE: &str = "corelane.balancer.enable";
pub(crate) const FOLLOWER_RATE: &str = "follower.replication.throttled.rate";
pub(crate) const FOLLOWER_REPLICAS: &str = "follower.replication.throttled.replicas";
pub(crate) const SETTLE_TIME: Duration = Duration::from_secs(4);
pub(crate) const REPLACE_AFTER: Duration = Duration::from_secs(7);
/// The controller's clocks start when it appends a change, and the checker's when that commits.
const COMMIT_DELAY_MAX: Duration = Duration::from_secs(2);
const MIN_ISR: usize = 2;

#[derive(Debug, Default)]
pub(crate) struct Ledger {
    pub(crate) moves_max: usize,
    /// Every target that the operator has requested.
    pub(crate) manual: BTreeSet<(Arc<str>, PartitionIndex, Vec<NodeId>)>,
    /// The operator's throttles: a rate, or one entry of a list.
    pub(crate) throttles: Vec<(Resource, &'static str, &'static str)>,
    /// Counts the balancer's reassignments.
    pub(crate) moves: u64,
    image: Arc<Image>,
    restarted_at: Option<Instant>,
    down_since: BTreeMap<NodeId, Instant>,
}

impl Ledger {
    pub(crate) fn observe(&mut self, now: Instant, image: Arc<Image>) -> Result<(), Violation> {
        if Arc::ptr_eq(&self.image, &image) {
            return Ok(());
        }
        let old = std::mem::replace(&mut self.image, Arc::clone(&image));
        let mut running = 0;
        for (topic, index, new) in partitions(&image) {
            let context =
                |it: Violation| Violation(format!("{it}: {}-{index} {new:?}", topic.name));
            if self.is_manual(topic, index, new) {
                continue;
            }
            running += usize::from(new.is_reassigning());
            check_throttled(&image, topic, index, new).map_err(context)?;
            let before = old.partition(topic.id, index).filter(|it| target(it) != target(new));
            let Some(before) = before else { continue };
            if !before.is_reassigning() {
                self.moves += 1;
                self.check_start(now, &old, before, new).map_err(context)?;
            } else if self.is_manual(topic, index, before) && !is_marked(&old, topic, index) {
                return Err(context(Violation("a manual reassignment was changed".to_owned())));
            }
        }
        ensure(running <= self.moves_max, || format!("too many moves: {running}"))?;
        for (resource, key, value) in &self.throttles {
            ensure(entries(&image, resource, key).any(|it| it == *value), || {
                format!("the operator's throttle was changed: {key} of {resource:?}")
            })?;
        }
        for (id, broker) in image.brokers().iter() {
            let state = |it: &Arc<metadata::Broker>| (it.epoch, it.in_controlled_shutdown);
            if old.broker(*id).map(state) != Some(state(broker)) {
                self.restarted_at = Some(now);
            }
            if broker.is_active() {
                self.down_since.remove(id);
            } else {
                self.down_since.entry(*id).or_insert(now);
            }
        }
        Ok(())
    }

    /// Whether a partition is offline, or a manual move is unfinished.
    pub(crate) fn needs_operator(&self) -> bool {
        partitions(&self.image).any(|(topic, index, it)| {
            it.leader == NodeId::NONE || (it.is_reassigning() && self.is_manual(topic, index, it))
        })
    }

    fn is_manual(&self, topic: &Topic, index: PartitionIndex, partition: &Partition) -> bool {
        self.manual.contains(&(Arc::clone(&topic.name), index, target(partition)))
    }

    /// Two images can be several batches apart, so only what holds in both counts against a move.
    fn check_start(
        &self,
        now: Instant,
        old: &Image,
        before: &Partition,
        new: &Partition,
    ) -> Result<(), Violation> {
        let rule = |holds: bool, name: &str| ensure(holds, || name.to_owned());
        let (both, to) = ([old, &*self.image], target(new));
        let is_on = |it: &&Image| entries(it, &Resource::all_brokers(), ENABLE).eq(["true"]);
        rule(both.iter().any(is_on), "a move began while the mode was off")?;
        rule(to.len() == before.replicas.len(), "the replication factor has changed")?;
        let has_passed = |since: Instant, time| now.since(since) + COMMIT_DELAY_MAX >= time;
        let is_settled = self.restarted_at.is_none_or(|at| has_passed(at, SETTLE_TIME));
        rule(is_settled, "a move began during a restart")?;
        for id in before.replicas.iter().filter(|id| !to.contains(id)) {
            let cordoned = old.broker(*id).and_then(|it| it.cordoned_directories.as_ref());
            let is_due = self.down_since.get(id).is_none_or(|at| has_passed(*at, REPLACE_AFTER));
            rule(is_due || cordoned.is_some_and(|it| !it.is_empty()), "replaced too early")?;
        }
        let is_paused = partitions(old).any(|(topic, index, _)| {
            let mut states = both.iter().map(|it| it.partition(topic.id, index));
            states.all(|it| it.is_some_and(|it| it.isr.len() < MIN_ISR))
        });
        let mut removed = before.replicas.iter().filter(|id| !to.contains(id));
        let repairs = removed.any(|id| !before.isr.contains(id) || !new.isr.contains(id));
        rule(!is_paused || repairs, "a move began below the minimum ISR")
    }

    /// No move or throttle is left, and `brokers` are within one leader and one replica of each
    /// other, also for each topic.
    pub(crate) fn check_balanced(&self, brokers: &[NodeId]) -> Result<(), Violation> {
        let image = &*self.image;
        for (topic, index, it) in partitions(image) {
            ensure(!it.is_reassigning(), || format!("{}-{index} is moving: {it:?}", topic.name))?;
        }
        for (resource, configs) in image.all_configs().iter() {
            for (key, value) in configs.iter() {
                let is_throttle = key.contains("throttled") || key.starts_with("replica.alter");
                let is_operators = self.throttles.contains(&(resource.clone(), key, value));
                ensure(!is_throttle || is_operators, || format!("{key}={value} is left"))?;
            }
        }
        let is_even = |what: &str, counts: &dyn Fn(&Topic, &Partition, NodeId) -> bool| {
            let count =
                |id: &NodeId| partitions(image).filter(|it| counts(it.0, it.2, *id)).count();
            let counts: Vec<usize> = brokers.iter().map(count).collect();
            ensure(counts.iter().all(|one| counts.iter().all(|other| *one <= other + 1)), || {
                format!("uneven {what}: {counts:?} on {brokers:?}")
            })
        };
        for id in image.topics().keys() {
            is_even("topic", &|topic, it, broker| topic.id == *id && it.has_replica(broker))?;
        }
        is_even("replicas", &|_, it, broker| it.has_replica(broker))?;
        is_even("leaders", &|_, it, broker| it.replicas[0] == broker)
    }
}

pub(crate) fn partitions(
    image: &Image,
) -> impl Iterator<Item = (&Topic, PartitionIndex, &Partition)> {
    let topics = image.topics().values();
    topics.flat_map(|topic| topic.partitions.iter().map(|(index, it)| (&**topic, *index, &**it)))
}

pub(crate) fn broker_resource(id: NodeId) -> Resource {
    Resource::new(ResourceType::Broker, id.to_string())
}

fn target(partition: &Partition) -> Vec<NodeId> {
    let replicas = partition.replicas.iter().copied();
    replicas.filter(|it| !partition.removing_replicas.contains(it)).collect()
}

fn entries<'a>(
    image: &'a Image,
    resource: &Resource,
    key: &str,
) -> impl Iterator<Item = &'a str> + use<'a> {
    image.config(resource, key).into_iter().flat_map(|list| list.split(','))
}

/// The balancer can choose a target that the operator requested earlier.
fn is_marked(image: &Image, topic: &Topic, index: PartitionIndex) -> bool {
    let mut followers = entries(image, &Resource::topic(&*topic.name), FOLLOWER_REPLICAS);
    followers.any(|it| it.starts_with(&format!("000{index}:")))
}

fn check_throttled(
    image: &Image,
    topic: &Topic,
    index: PartitionIndex,
    partition: &Partition,
) -> Result<(), Violation> {
    partition.adding_replicas.iter().try_for_each(|id| {
        let followers = entries(image, &Resource::topic(&*topic.name), FOLLOWER_REPLICAS);
        let mut pairs = followers.filter_map(|it| it.split_once(':'));
        let is_listed = pairs.any(|it| (it.0.parse(), it.1.parse()) == (Ok(index.0), Ok(id.0)));
        let has_rate = image.config(&broker_resource(*id), FOLLOWER_RATE).is_some();
        ensure(is_listed && has_rate, || "a move is not throttled".to_owned())
    })
}
