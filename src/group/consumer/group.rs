//! The replicated state of one consumer group.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use metadata::Image;
use protocol::Str;

use crate::assignor::{Assignor, Computation, Partition, Subscriber, TopicNames};
use crate::membership::assignment::{Assignment, Reconciliation};
use crate::membership::roster::{self, Roster};
use crate::membership::store::Replicated;

/// The epoch of a new group and of its empty target assignment.
const INITIAL_EPOCH: i32 = 1;
/// The values of [`ConsumerGroup::state`].
pub(crate) const STATES: [&str; 4] = ["Empty", "Assigning", "Reconciling", "Stable"];

pub(crate) type Member = roster::Member<Details, Partition>;

/// The topics that a member asks for.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Subscription {
    pub(crate) names: TopicNames,
    /// Empty if there is none.
    pub(crate) regex: Str,
}

/// What a member has declared about itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Details {
    pub(crate) rack_id: Option<Str>,
    pub(crate) client_id: Str,
    pub(crate) client_host: Str,
    pub(crate) rebalance_timeout_ms: i32,
    pub(crate) assignor: Option<Str>,
    /// Members with equal subscriptions share one allocation.
    pub(crate) subscription: Arc<Subscription>,
    pub(crate) classic: Option<ClassicDetails>,
}

/// The details of a member that uses the classic protocol.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ClassicDetails {
    pub(crate) session_timeout_ms: i32,
    pub(crate) protocols: Vec<(Str, Bytes)>,
}

/// The topics that a regular expression matched.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Resolved {
    pub(crate) topics: TopicNames,
    pub(crate) metadata_offset: i64,
    pub(crate) timestamp_ms: i64,
}

/// One record of a consumer group. `None` is a tombstone.
#[derive(Debug, PartialEq)]
pub(crate) enum Change {
    /// The group epoch and the metadata hash. The tombstone deletes the group.
    Epoch(Option<(i32, i64)>),
    /// The epoch and the timestamp of the target assignment.
    TargetEpoch(Option<(i32, i64)>),
    /// A member's instance id and details.
    Member(Str, Option<(Option<Str>, Arc<Details>)>),
    Target(Str, Option<Arc<[Partition]>>),
    Assignment(Str, Option<Arc<Assignment<Partition>>>),
    Regex(Str, Option<Resolved>),
    /// Removes the record that Kafka 4.0 wrote instead of a metadata hash.
    PartitionMetadataTombstone,
}

/// A multiset.
#[derive(Clone, Debug, Default)]
struct Counts<K>(BTreeMap<K, usize>);

impl<K: Ord + Clone> Counts<K> {
    /// Adds or removes one occurrence. Returns whether it was the first or the last.
    fn update(&mut self, key: &K, is_added: bool) -> bool {
        let count = self.0.entry(key.clone()).or_default();
        *count = if is_added { *count + 1 } else { *count - 1 };
        if is_added { *count == 1 } else { *count == 0 && self.0.remove(key).is_some() }
    }
}

impl Counts<Str> {
    fn of(&self, key: &str) -> usize {
        self.0.get(key).copied().unwrap_or(0)
    }
}

/// The records of a group, with indexes that keep a heartbeat independent of the group's size.
#[derive(Clone, Debug, Default)]
pub(crate) struct ConsumerGroup {
    epoch: Option<(i32, i64)>,
    target_epoch: Option<(i32, i64)>,
    roster: Roster<Details, Partition>,
    resolved: BTreeMap<Str, Resolved>,
    subscriptions: Counts<Arc<Subscription>>,
    regexes: Counts<Str>,
    topics: Counts<Str>,
    topics_version: u64,
    assignor_votes: Counts<Str>,
    classic_members: usize,
    classic_protocols: Counts<Str>,
}

impl ConsumerGroup {
    pub(crate) fn epoch(&self) -> i32 {
        self.epoch.map_or(INITIAL_EPOCH, |(epoch, _)| epoch)
    }

    /// `None` until the group has an epoch record.
    pub(crate) fn metadata_hash(&self) -> Option<i64> {
        self.epoch.map(|(_, hash)| hash)
    }

    pub(crate) fn target_epoch(&self) -> i32 {
        self.target_epoch.map_or(INITIAL_EPOCH, |(epoch, _)| epoch)
    }

    /// When the target assignment was computed; zero if no assignor has run.
    pub(crate) fn target_timestamp_ms(&self) -> i64 {
        self.target_epoch.map_or(0, |(_, timestamp_ms)| timestamp_ms)
    }

    pub(crate) fn roster(&self) -> &Roster<Details, Partition> {
        &self.roster
    }

    pub(crate) fn members(&self) -> &BTreeMap<Str, Member> {
        self.roster.members()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.members().is_empty()
    }

    pub(crate) fn is_stable(&self) -> bool {
        self.members().values().all(|member| member.assignment.is_reconciled(self.epoch()))
    }

    pub(crate) fn state(&self) -> &'static str {
        let [empty, assigning, reconciling, stable] = STATES;
        match self {
            _ if self.is_empty() => empty,
            _ if self.epoch() > self.target_epoch() => assigning,
            _ if self.is_stable() => stable,
            _ => reconciling,
        }
    }

    /// The subscribed topics in order, including those that do not exist.
    pub(crate) fn topics(&self) -> impl Iterator<Item = &Str> {
        self.topics.0.keys()
    }

    /// Changes whenever [`Self::topics`] does.
    pub(crate) fn topics_version(&self) -> u64 {
        self.topics_version
    }

    pub(crate) fn is_subscribed_to(&self, topic: &str) -> bool {
        self.topics.of(topic) > 0
    }

    pub(crate) fn regexes(&self) -> impl ExactSizeIterator<Item = &Str> {
        self.regexes.0.keys()
    }

    pub(crate) fn uses_regex(&self, regex: &str) -> bool {
        self.regexes.of(regex) > 0
    }

    pub(crate) fn resolved(&self, regex: &str) -> Option<&Resolved> {
        self.resolved.get(regex)
    }

    pub(crate) fn is_unresolved(&self, regex: &str) -> bool {
        !regex.is_empty() && !self.resolved.contains_key(regex)
    }

    /// The assignor with the most votes. A tie goes to the one that is listed first.
    pub(crate) fn assignor(&self, available: &[Assignor]) -> Assignor {
        let preferred = available.iter().rev().max_by_key(|it| self.assignor_votes.of(it.name()));
        preferred.copied().unwrap_or(Assignor::Uniform)
    }

    pub(crate) fn has_only_classic_members(&self) -> bool {
        self.classic_members == self.members().len()
    }

    /// Whether every classic member supports `protocol`.
    pub(crate) fn supports_classic_protocol(&self, protocol: &str) -> bool {
        self.classic_protocols.of(protocol) == self.classic_members
    }

    /// The next assignment of a member, if it can make progress.
    pub(crate) fn reconcile(
        &self,
        image: &Image,
        id: &str,
        reported: Option<&[Partition]>,
        has_resubscribed: bool,
    ) -> Option<Assignment<Partition>> {
        let member = self.members().get(id)?;
        let Subscription { names, regex } = &*member.details.subscription;
        let is_named = |name: &Arc<str>| {
            let lists = |names: &[Str]| names.binary_search_by(|it| (**it).cmp(name)).is_ok();
            lists(names) || self.resolved(regex).is_some_and(|it| lists(&it.topics))
        };
        // A current target needs no filter. Otherwise consecutive partitions share one lookup.
        let is_current = self.epoch() == self.target_epoch();
        let last = Cell::new((base::Uuid::ZERO, false));
        let is_subscribed = |(topic, _): &Partition| {
            if !is_current && last.get().0 != *topic {
                last.set((*topic, image.topic_name(*topic).is_some_and(is_named)));
            }
            is_current || last.get().1
        };
        member.assignment.reconcile(&Reconciliation {
            target_epoch: self.target_epoch(),
            target: self.roster.target(id),
            reported,
            has_resubscribed,
            is_subscribed: &is_subscribed,
            has_owner: &|partition| self.roster.has_owner(partition),
        })
    }

    /// Takes the snapshot from which the target assignment of the current epoch is computed.
    pub(crate) fn begin_assignment(&self, image: &Image, available: &[Assignor]) -> Computation {
        let (mut classes, mut indexes) = (Vec::new(), BTreeMap::new());
        for subscription in self.subscriptions.0.keys() {
            let matched = self.resolved(&subscription.regex).map(|it| Arc::clone(&it.topics));
            indexes.insert(Arc::as_ptr(subscription), classes.len());
            classes.push([Arc::clone(&subscription.names), matched.unwrap_or_default()]);
        }
        let members = self.members().iter().map(|(id, member)| Subscriber {
            id: id.clone(),
            instance_id: member.instance_id.clone(),
            class: indexes[&Arc::as_ptr(&member.details.subscription)],
            target: self.roster.targets().get(id).cloned(),
        });
        Computation::new(self.assignor(available), image.clone(), classes, members.collect())
    }

    /// The records that delete the group, in the order that Kafka requires at a load.
    pub(crate) fn tombstones(&self) -> Vec<Change> {
        let members = || self.members().keys().cloned();
        let mut changes: Vec<_> = members().map(|id| Change::Assignment(id, None)).collect();
        changes.extend(self.roster.targets().keys().map(|id| Change::Target(id.clone(), None)));
        changes.push(Change::TargetEpoch(None));
        changes.extend(members().map(|id| Change::Member(id, None)));
        changes.extend(self.resolved.keys().map(|regex| Change::Regex(regex.clone(), None)));
        changes.extend([Change::PartitionMetadataTombstone, Change::Epoch(None)]);
        changes
    }

    fn put_member(&mut self, id: &Str, instance_id: Option<Str>, mut details: Arc<Details>) {
        if let Some((shared, _)) = self.subscriptions.0.get_key_value(&details.subscription)
            && !Arc::ptr_eq(shared, &details.subscription)
        {
            Arc::make_mut(&mut details).subscription = Arc::clone(shared);
        }
        self.index_member(&details, true);
        if let Some(previous) = self.roster.put(id, instance_id, details) {
            self.index_member(&previous, false);
        }
    }

    fn index_member(&mut self, details: &Details, is_added: bool) {
        let Details { subscription, assignor, classic, .. } = details;
        if self.subscriptions.update(subscription, is_added) {
            self.index_topics(&subscription.names, is_added);
        }
        if !subscription.regex.is_empty() {
            self.regexes.update(&subscription.regex, is_added);
        }
        if let Some(assignor) = assignor {
            self.assignor_votes.update(assignor, is_added);
        }
        if let Some(classic) = classic {
            let count = self.classic_members;
            self.classic_members = if is_added { count + 1 } else { count - 1 };
            for (name, _) in &classic.protocols {
                self.classic_protocols.update(name, is_added);
            }
        }
    }

    fn index_topics(&mut self, names: &[Str], is_added: bool) {
        for name in names {
            self.topics_version += u64::from(self.topics.update(name, is_added));
        }
    }
}

impl Replicated for ConsumerGroup {
    type Change = Change;

    fn is_tombstone(change: &Change) -> bool {
        matches!(
            change,
            Change::Epoch(None)
                | Change::TargetEpoch(None)
                | Change::Member(_, None)
                | Change::Target(_, None)
                | Change::Assignment(_, None)
                | Change::Regex(_, None)
                | Change::PartitionMetadataTombstone
        )
    }

    fn apply(&mut self, change: &Change) -> bool {
        match change {
            Change::Epoch(None) => return false,
            Change::Epoch(epoch) => self.epoch = *epoch,
            Change::TargetEpoch(epoch) => self.target_epoch = *epoch,
            Change::Member(id, Some((instance_id, details))) => {
                self.put_member(id, instance_id.clone(), Arc::clone(details));
            }
            Change::Member(id, None) => {
                if let Some(details) = self.roster.remove(id) {
                    self.index_member(&details, false);
                }
            }
            Change::Target(id, target) => self.roster.set_target(id, target.clone()),
            Change::Assignment(id, assignment) => {
                // In a compacted log the member's own record may come later.
                if assignment.is_some() && !self.members().contains_key(id) {
                    self.put_member(id, None, Arc::default());
                }
                self.roster.set_assignment(id, assignment.clone().unwrap_or_default());
            }
            Change::Regex(regex, resolved) => {
                let previous = self.resolved.remove(regex);
                if let Some(resolved) = resolved {
                    self.index_topics(&resolved.topics, true);
                    self.resolved.insert(regex.clone(), resolved.clone());
                }
                if let Some(previous) = previous {
                    self.index_topics(&previous.topics, false);
                }
            }
            Change::PartitionMetadataTombstone => {}
        }
        true
    }
}

/// Sorts and copies names, so that they do not keep a request's frame alive.
pub(super) fn topic_names(names: &[Str]) -> TopicNames {
    sorted(names.iter().map(|name| &**name)).into_iter().map(Str::from).collect()
}

/// The distinct items in order.
pub(super) fn sorted<T: Ord>(items: impl Iterator<Item = T>) -> Vec<T> {
    let mut items: Vec<T> = items.collect();
    items.sort_unstable();
    items.dedup();
    items
}

/// Groups sorted partitions by topic.
pub(super) fn by_topic(
    partitions: impl Iterator<Item = Partition>,
) -> impl Iterator<Item = (base::TopicId, Vec<i32>)> {
    let mut partitions = partitions.peekable();
    std::iter::from_fn(move || {
        let topic = partitions.peek()?.0;
        let of_topic = std::iter::from_fn(|| partitions.next_if(|it| it.0 == topic));
        Some((topic, of_topic.map(|(_, index)| index).collect()))
    })
}
