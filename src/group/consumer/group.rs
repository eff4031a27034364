//! The replicated state of one consumer group.

use std::cell::Cell;
use std::sync::Arc;

use base::SortedMap;
use bytes::Bytes;
use metadata::{Image, Topic};
use protocol::Str;

use crate::assignor::{Assignor, Computation, Partition, Subscriber, TopicNames};
use crate::counts::{Counts, Topics};
use crate::membership::assignment::{Assignment, Reconciliation};
use crate::membership::group::{self, Group, GroupType};
use crate::partitions::sorted_names;

pub(crate) type ConsumerGroup = Group<Consumer>;
pub(crate) type Change = group::Change<Consumer>;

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

/// The records that only consumer groups have.
#[derive(Debug, PartialEq)]
pub(crate) enum ConsumerChange {
    /// `None` is a tombstone.
    Regex(Str, Option<Resolved>),
    /// Removes the record that Kafka 4.0 wrote instead of a metadata hash.
    PartitionMetadataTombstone,
}

/// The resolved regular expressions of a consumer group, and the indexes of its members.
#[derive(Clone, Debug, Default)]
pub(crate) struct Consumer {
    resolved: SortedMap<Str, Resolved>,
    subscriptions: Counts<Arc<Subscription>>,
    regexes: Counts<Str>,
    topics: Topics,
    assignor_votes: Counts<Str>,
    classic_members: usize,
    classic_protocols: Counts<Str>,
}

impl ConsumerGroup {
    pub(crate) fn regexes(&self) -> impl ExactSizeIterator<Item = &Str> {
        self.own().regexes.keys()
    }

    pub(crate) fn uses_regex(&self, regex: &str) -> bool {
        self.own().regexes.of(regex) > 0
    }

    pub(crate) fn resolved(&self, regex: &str) -> Option<&Resolved> {
        self.own().resolved.get(regex)
    }

    pub(crate) fn is_unresolved(&self, regex: &str) -> bool {
        !regex.is_empty() && !self.own().resolved.contains_key(regex)
    }

    /// The assignor with the most votes. A tie goes to the one that is listed first.
    pub(crate) fn assignor(&self, available: &[Assignor]) -> Assignor {
        let preferred =
            available.iter().rev().max_by_key(|it| self.own().assignor_votes.of(it.name()));
        preferred.copied().unwrap_or(Assignor::Uniform)
    }

    pub(crate) fn has_only_classic_members(&self) -> bool {
        self.own().classic_members == self.members().len()
    }

    /// Whether every classic member supports `protocol`.
    pub(crate) fn supports_classic_protocol(&self, protocol: &str) -> bool {
        self.own().classic_protocols.of(protocol) == self.own().classic_members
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
        // A current target needs no filter, but what a member has from an older one does.
        // Consecutive partitions share one lookup.
        let is_current = self.epoch() == self.target_epoch() && !has_resubscribed;
        let last = Cell::new((base::Uuid::ZERO, false));
        let is_subscribed = |(topic, _): &Partition| {
            if !is_current && last.get().0 != *topic {
                last.set((*topic, image.topic_name(*topic).is_some_and(is_named)));
            }
            is_current || last.get().1
        };
        member.assignment.reconcile(&Reconciliation {
            target_epoch: self.target_epoch(),
            target: self.roster().target(id),
            reported,
            has_resubscribed,
            is_subscribed: &is_subscribed,
            has_owner: &|partition| self.roster().has_owner(partition),
        })
    }

    /// Takes the snapshot from which the target assignment of the current epoch is computed.
    pub(crate) fn begin_assignment(&self, image: &Image, available: &[Assignor]) -> Computation {
        let (mut classes, mut indexes) = (Vec::new(), SortedMap::new());
        for subscription in self.own().subscriptions.keys() {
            let matched = self.resolved(&subscription.regex).map(|it| Arc::clone(&it.topics));
            indexes.insert(Arc::as_ptr(subscription), classes.len());
            classes.push([Arc::clone(&subscription.names), matched.unwrap_or_default()]);
        }
        let members = self.members().iter().map(|(id, member)| Subscriber {
            id: id.clone(),
            instance_id: member.instance_id.clone(),
            class: indexes[&Arc::as_ptr(&member.details.subscription)],
            target: self.roster().targets().get(id).cloned(),
        });
        Computation::new(self.assignor(available), image.clone(), classes, members.collect())
    }
}

impl GroupType for Consumer {
    const NAME: &'static str = "consumer";
    const INDEXES_OWNERS: bool = true;

    type Unit = Partition;
    type Details = Details;
    type EpochDetails = ();
    type Change = ConsumerChange;

    fn apply(&mut self, change: &ConsumerChange) {
        let ConsumerChange::Regex(regex, resolved) = change else { return };
        let previous = self.resolved.remove(regex);
        if let Some(resolved) = resolved {
            self.topics.update(&resolved.topics, true);
            self.resolved.insert(regex.clone(), resolved.clone());
        }
        if let Some(previous) = previous {
            self.topics.update(&previous.topics, false);
        }
    }

    fn is_tombstone(change: &ConsumerChange) -> bool {
        !matches!(change, ConsumerChange::Regex(_, Some(_)))
    }

    fn tombstones(&self) -> Vec<ConsumerChange> {
        let regexes = self.resolved.keys().map(|it| ConsumerChange::Regex(it.clone(), None));
        regexes.chain([ConsumerChange::PartitionMetadataTombstone]).collect()
    }

    fn index_member(&mut self, details: &mut Arc<Details>, is_added: bool) {
        if let Some(shared) = self.subscriptions.get(&details.subscription)
            && !Arc::ptr_eq(shared, &details.subscription)
        {
            Arc::make_mut(details).subscription = Arc::clone(shared);
        }
        let Details { subscription, assignor, classic, .. } = &**details;
        if self.subscriptions.update(subscription, is_added) {
            self.topics.update(&subscription.names, is_added);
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
            let names = sorted_names(classic.protocols.iter().map(|(name, _)| name));
            self.classic_protocols.update_all(&names, is_added);
        }
    }

    fn topics(&self) -> &Topics {
        &self.topics
    }

    fn owned_since(
        &self,
        assignment: &Assignment<Partition>,
        topic: &Topic,
        index: i32,
    ) -> Option<i32> {
        assignment.owned_since(&(topic.id, index))
    }

    fn rebalance_timeout_ms(details: &Details) -> i32 {
        details.rebalance_timeout_ms
    }

    fn classic_session_timeout_ms(details: &Details) -> Option<i32> {
        details.classic.as_ref().map(|classic| classic.session_timeout_ms)
    }
}
