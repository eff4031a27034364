//! Sets and removes replication throttles (KIP-73) without touching those of an operator.
//!
//! An owner writes its numbers with leading zeros: `007:3` is a command's entry for partition 7 on
//! broker 3. Brokers parse them as usual and store the text, so the mark outlives the owner.

use std::sync::Arc;

use base::{NodeId, PartitionIndex, SortedMap, SortedSet, TopicPartition};

use super::Task;
use super::view::{Action, ClusterView, ConfigChange, ConfigResource, PartitionState};

/// The broker configs that an execution reads and changes.
pub const RATE_KEYS: [&str; 3] = [LEADER_RATE, FOLLOWER_RATE, DIRECTORY_RATE];
/// The topic configs that an execution reads and changes.
pub const REPLICA_KEYS: [&str; 2] = [LEADER_REPLICAS, FOLLOWER_REPLICAS];

const LEADER_RATE: &str = "leader.replication.throttled.rate";
const FOLLOWER_RATE: &str = "follower.replication.throttled.rate";
const DIRECTORY_RATE: &str = "replica.alter.log.dirs.io.max.bytes.per.second";
const LEADER_REPLICAS: &str = "leader.replication.throttled.replicas";
const FOLLOWER_REPLICAS: &str = "follower.replication.throttled.replicas";

/// Who executes a plan. Neither touches the other's moves and throttles.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Owner {
    /// A `corelane` command.
    Command,
    /// The continuous mode.
    Controller,
}

impl Owner {
    /// Whether this owner has written a rate, or an entry of a list of throttled replicas.
    pub fn has_marked(self, config: &str) -> bool {
        self.number(config).is_some() || entries(config).any(|it| self.replica(it).is_some())
    }

    /// The rates of others that apply to these tasks in place of this owner's.
    pub fn overriding_rates<'a>(
        self,
        view: &dyn ClusterView,
        tasks: impl Iterator<Item = &'a Task>,
    ) -> SortedMap<(ConfigResource, &'static str), u64> {
        let rates = needed_rates(tasks).into_iter().filter_map(|(broker, key)| {
            [ConfigResource::Broker(broker), ConfigResource::AllBrokers].into_iter().find_map(
                |it| {
                    let rate = view.config(&it, key).filter(|rate| self.number(rate).is_none())?;
                    Some(((it, key), rate.trim().parse().ok()?))
                },
            )
        });
        rates.collect()
    }

    /// The lowest rate that this owner has set on any broker.
    pub fn rate(self, view: &dyn ClusterView) -> Option<u64> {
        let brokers = view.brokers().into_iter().map(ConfigResource::Broker);
        let rates = brokers.flat_map(|it| RATE_KEYS.map(|key| view.config(&it, key)));
        rates.filter_map(|rate| self.number(rate?)).min()
    }

    fn mark(self) -> &'static str {
        match self {
            Self::Command => "00",
            Self::Controller => "000",
        }
    }

    fn number(self, text: &str) -> Option<u64> {
        let digits = text.strip_prefix(self.mark())?;
        digits.parse().ok().filter(|_| digits == "0" || !digits.starts_with('0'))
    }

    fn replica(self, entry: &str) -> Option<Replica> {
        let (partition, broker) = entry.split_once(':')?;
        let partition = PartitionIndex(self.number(partition)?.try_into().ok()?);
        Some((partition, NodeId(broker.parse().ok()?)))
    }
}

type Replica = (PartitionIndex, NodeId);

#[derive(Debug)]
pub(super) struct Throttles {
    pub(super) owner: Owner,
    /// The topics that may have its entries, with the partitions throttled in the last step.
    topics: SortedMap<Arc<str>, SortedSet<PartitionIndex>>,
    /// The rates that it has set, which a stale view may not show yet.
    rates: SortedSet<(NodeId, &'static str)>,
    are_removed: bool,
}

impl Throttles {
    pub(super) fn new(owner: Owner) -> Self {
        Self { owner, topics: SortedMap::new(), rates: SortedSet::new(), are_removed: false }
    }

    pub(super) fn topics(&self) -> impl Iterator<Item = &Arc<str>> {
        self.topics.keys()
    }

    pub(super) fn are_removed(&self) -> bool {
        self.are_removed
    }

    /// Watches a topic that has marked entries, and returns the moves that they belong to.
    pub(super) fn recover(&mut self, view: &dyn ClusterView, topic: &Arc<str>) -> Vec<Task> {
        if REPLICA_KEYS.iter().all(|key| self.marked(view, topic, key).is_empty()) {
            return Vec::new();
        }
        self.topics.entry(Arc::clone(topic)).or_default();
        self.are_removed = false;
        let moves = self.marked_moves(view, topic).into_iter();
        moves.map(|(partition, state)| Task::in_progress(view, partition, &state)).collect()
    }

    /// The changes after which exactly `tasks` are throttled.
    pub(super) fn reconcile(
        &mut self,
        view: &dyn ClusterView,
        tasks: &[&Task],
        rate: u64,
    ) -> Vec<Action> {
        let mut actions = Vec::new();
        let mut by_topic: SortedMap<&str, Vec<&Task>> = SortedMap::new();
        for task in tasks.iter().filter(|it| it.added().next().is_some()) {
            by_topic.entry(&task.partition.topic).or_default().push(task);
            self.topics.entry(Arc::clone(&task.partition.topic)).or_default();
        }
        for (topic, previous) in std::mem::take(&mut self.topics) {
            let tasks = by_topic.get(&*topic).map_or(&[][..], Vec::as_slice);
            let before = actions.len();
            self.update_lists(view, &topic, tasks, &previous, &mut actions);
            if !tasks.is_empty() || !previous.is_empty() || actions.len() > before {
                self.topics.insert(topic, tasks.iter().map(|it| it.partition.partition).collect());
            }
        }
        if tasks.is_empty() {
            self.remove_rates(view, &mut actions);
        } else {
            self.set_rates(view, tasks, rate, &mut actions);
        }
        self.are_removed = actions.is_empty() && self.topics.is_empty() && self.rates.is_empty();
        actions
    }

    fn update_lists(
        &self,
        view: &dyn ClusterView,
        topic: &Arc<str>,
        tasks: &[&Task],
        previous: &SortedSet<PartitionIndex>,
        actions: &mut Vec<Action>,
    ) {
        let (mut leaders, mut followers) = (SortedSet::new(), SortedSet::new());
        for task in tasks {
            let index = task.partition.partition;
            followers.extend(task.added().map(|broker| (index, broker)));
            // A leader's throttle would also slow the return of an old replica to the ISR.
            let Some(state) = view.partition(&task.partition) else { continue };
            if task.from.iter().all(|it| state.isr.contains(it) || !view.is_alive(*it)) {
                leaders.extend(task.from.iter().map(|broker| (index, *broker)));
            }
        }
        // These belong to another command that runs at the same time.
        let others = self.marked_moves(view, topic).into_iter().map(|(name, _)| name.partition);
        let others: SortedSet<_> = others.filter(|it| !previous.contains(it)).collect();
        let resource = ConfigResource::Topic(Arc::clone(topic));
        for (key, mut wanted) in [(LEADER_REPLICAS, leaders), (FOLLOWER_REPLICAS, followers)] {
            let list = view.config(&resource, key).unwrap_or_default();
            let marked = self.marked(view, topic, key);
            wanted.extend(marked.iter().copied().filter(|it| others.contains(&it.0)));
            if marked == wanted || entries(list).any(|entry| entry == "*") {
                continue;
            }
            let foreign = entries(list).filter(|it| self.owner.replica(it).is_none());
            let mark = self.owner.mark();
            let own = wanted.iter().map(|(index, broker)| format!("{mark}{index}:{broker}"));
            let list = foreign.map(str::to_owned).chain(own).collect::<Vec<_>>().join(",");
            let change =
                if list.is_empty() { ConfigChange::Delete } else { ConfigChange::Set(list) };
            actions.push(Action::Configure(resource.clone(), key, change));
        }
    }

    fn set_rates(
        &mut self,
        view: &dyn ClusterView,
        tasks: &[&Task],
        rate: u64,
        actions: &mut Vec<Action>,
    ) {
        let wanted = needed_rates(tasks.iter().copied());
        let rate = rate.clamp(1, i64::MAX.unsigned_abs());
        for (broker, key) in wanted.into_iter().filter(|it| view.is_alive(it.0)) {
            let resource = ConfigResource::Broker(broker);
            let has_default = view.config(&ConfigResource::AllBrokers, key).is_some();
            let change = match view.config(&resource, key).map(|it| self.owner.number(it)) {
                Some(None) => continue,
                None if has_default => continue,
                Some(Some(_)) if has_default => ConfigChange::Delete,
                Some(Some(current)) if current == rate => continue,
                _ => ConfigChange::Set(format!("{}{rate}", self.owner.mark())),
            };
            self.rates.insert((broker, key));
            actions.push(Action::Configure(resource, key, change));
        }
    }

    fn remove_rates(&mut self, view: &dyn ClusterView, actions: &mut Vec<Action>) {
        let set = std::mem::take(&mut self.rates);
        for broker in view.brokers() {
            let resource = ConfigResource::Broker(broker);
            for key in RATE_KEYS {
                let is_own = match view.config(&resource, key) {
                    Some(rate) => self.owner.number(rate).is_some(),
                    None => set.contains(&(broker, key)),
                };
                if is_own && key == DIRECTORY_RATE && view.may_have_future_replicas(broker) {
                    self.rates.insert((broker, key));
                } else if is_own {
                    actions.push(Action::Configure(resource.clone(), key, ConfigChange::Delete));
                }
            }
        }
    }

    fn marked(&self, view: &dyn ClusterView, topic: &Arc<str>, key: &str) -> SortedSet<Replica> {
        let list = view.config(&ConfigResource::Topic(Arc::clone(topic)), key);
        entries(list.unwrap_or_default()).filter_map(|it| self.owner.replica(it)).collect()
    }

    /// The reassignments that add exactly the marked followers.
    fn marked_moves(
        &self,
        view: &dyn ClusterView,
        topic: &Arc<str>,
    ) -> Vec<(TopicPartition, PartitionState)> {
        let mut followers: SortedMap<PartitionIndex, SortedSet<NodeId>> = SortedMap::new();
        for (partition, broker) in self.marked(view, topic, FOLLOWER_REPLICAS) {
            followers.entry(partition).or_default().insert(broker);
        }
        let moves = followers.into_iter().filter_map(|(partition, marked)| {
            let name = TopicPartition { topic: Arc::clone(topic), partition };
            let state = view.partition(&name)?;
            let adding: SortedSet<NodeId> = state.adding.iter().copied().collect();
            (adding == marked).then_some((name, state))
        });
        moves.collect()
    }
}

/// The rates that limit these tasks.
fn needed_rates<'a>(tasks: impl Iterator<Item = &'a Task>) -> SortedSet<(NodeId, &'static str)> {
    let mut rates = SortedSet::new();
    for task in tasks {
        for broker in task.added() {
            rates.insert((broker, FOLLOWER_RATE));
            rates.extend(task.from.iter().map(|source| (*source, LEADER_RATE)));
        }
        rates.extend(task.directories.iter().map(|(broker, _)| (*broker, DIRECTORY_RATE)));
    }
    rates
}

fn entries(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|entry| !entry.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_marks_of_owners_match_their_stored_bytes() {
        for (owner, other, mark, [rate, partition_7, partition_0]) in [
            (Owner::Command, Owner::Controller, "00", ["00500", "007:3", "000:3"]),
            (Owner::Controller, Owner::Command, "000", ["000500", "0007:3", "0000:3"]),
        ] {
            assert_eq!(owner.mark(), mark);
            assert_eq!(owner.number(rate), Some(500));
            assert_eq!(owner.replica(partition_7), Some((PartitionIndex(7), NodeId(3))));
            assert_eq!(owner.replica(partition_0), Some((PartitionIndex(0), NodeId(3))));
            for foreign in [rate, partition_7, partition_0, "500", "7:3", "0:3"] {
                assert!(!other.has_marked(foreign), "{foreign}");
            }
        }
    }
}
