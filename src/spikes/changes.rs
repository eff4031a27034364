//! The cluster's nodes, and the changes of its metadata that they have all seen.

use base::{CompactSort, SortedMap};
use recording::{Entry, Event, Recordings};

use crate::conditions::{Condition, Node};
use crate::model::{CONTEXT_MS, Cause, Spike};
use crate::timeline::{RESOLUTION_MS, Timeline};
use crate::wording;

/// The steps of one failover are at most this far apart.
const FAILOVER_MS: i64 = 3_000;
/// Leaders move and followers reconnect for this long after a broker's stop or start.
const SETTLING_MS: i64 = 5_000;
/// The recordings do not show when a reassignment began, so it explains only its last seconds.
const REASSIGNMENT_MS: i64 = 10_000;
/// Brokers create the logs of new partitions, and make their first writes, within this time.
const TOPIC_CHANGE_MS: i64 = 15_000;
/// Creating or deleting fewer partitions in a second does not delay other clients.
const TOPIC_CHANGE_PARTITIONS_MIN: u32 = 100;
/// The most changes that follow a spike's sentence.
const CONSEQUENCES_MAX: usize = 4;

pub(crate) struct Cluster<'a> {
    pub(crate) nodes: SortedMap<i32, Node<'a>>,
    /// Each change once, from the node that saw it first.
    pub(crate) changes: Timeline<'a>,
}

impl<'a> Cluster<'a> {
    pub(crate) fn new(recordings: &'a Recordings) -> Self {
        let nodes = recordings.nodes.iter().map(|it| (it.node, Node::new(it))).collect();
        Self { nodes, changes: Timeline::new(distinct_changes(recordings)) }
    }

    /// The cause and a clause for a broker that was out of service at the end of `wait`.
    pub(crate) fn absence(&self, id: i32, wait: &Entry) -> Option<(Cause, String)> {
        let is_fenced = |it: &Entry| it.event == Event::Fencing { broker: id, is_fenced: true };
        let was_fenced = self.changes.near(wait, FAILOVER_MS).any(is_fenced);
        let restarts = self.nodes.get(&id).map(|node| &node.restarts);
        let end_ms = wait.end_ms().saturating_add(RESOLUTION_MS / 10);
        let earlier = restarts.and_then(|it| it.between(i64::MIN, end_ms).next_back());
        let later = restarts.and_then(|it| it.between(wait.start_ms, i64::MAX).next());
        // It is a crash only if the node recorded nothing in between.
        let is_next = |start: &Entry| {
            let entries = &self.nodes[&id].recording.entries;
            let next = entries.get(entries.partition_point(|it| it.start_ms <= end_ms));
            next.is_none_or(|next| next.start_ms >= start.start_ms)
        };
        let (cause, clause) = match (earlier.map(|it| &it.event), later) {
            (Some(Event::Stopping), _) => (Cause::Restart, "which was shutting down"),
            (_, Some(it)) if it.event == Event::Started && is_next(it) => {
                (Cause::Restart, "which had crashed")
            }
            _ if was_fenced => (Cause::SlowFollower, "which was fenced"),
            _ => return None,
        };
        Some((cause, clause.to_owned()))
    }

    /// A restart, a catch-up or a large change of topics at about the time of a wait on `node`.
    /// Each of them delays all brokers.
    pub(crate) fn operation(&self, node: i32, wait: &Entry) -> Option<Condition> {
        self.restart(wait).or_else(|| self.catch_up(wait)).or_else(|| self.topic_change(node, wait))
    }

    fn topic_change(&self, node: i32, wait: &Entry) -> Option<Condition> {
        let from = wait.start_ms.saturating_sub(TOPIC_CHANGE_MS);
        let changes = self.changes.between(from, wait.end_ms()).rev();
        changes.filter(|it| it.count >= TOPIC_CHANGE_PARTITIONS_MIN).find_map(|change| {
            let Event::TopicChange { is_created, .. } = change.event else {
                return None;
            };
            let verb = if is_created { "created" } else { "deleted" };
            let age = wording::time(wait.end_ms().saturating_sub(change.start_ms).max(0));
            let clause = format!("{age} after {} partitions were {verb}", change.count);
            Some(Condition::new(Cause::TopicChange, node, clause))
        })
    }

    fn restart(&self, wait: &Entry) -> Option<Condition> {
        let mut brokers = self.nodes.values().filter(|it| it.recording.data_shards > 0);
        brokers.find_map(|node| {
            let from = wait.start_ms.saturating_sub(SETTLING_MS);
            let latest = node.restarts.between(from, wait.end_ms()).next_back()?;
            let verb = match latest.event {
                Event::Stopping => "was told to stop",
                _ if latest.start_ms > node.recording.complete_since_ms => "had started",
                // The recording begins here, so this is probably a new node.
                _ => return None,
            };
            let age = wording::time(wait.end_ms().saturating_sub(latest.start_ms).max(0));
            let clause = format!("{age} after {} {verb}", node.name());
            Some(Condition::new(Cause::Restart, node.id(), clause))
        })
    }

    /// A broker that joins ISRs soon after the wait was copying records during it. That explains
    /// nothing if it had left them while it was running, because that had a cause of its own.
    fn catch_up(&self, wait: &Entry) -> Option<Condition> {
        let until = wait.end_ms().saturating_add(CONTEXT_MS);
        self.changes.between(wait.start_ms, until).find_map(|join| {
            let Event::IsrChange { broker, has_joined: true, .. } = join.event else { return None };
            let context = wait.start_ms.saturating_sub(CONTEXT_MS);
            let node = self.nodes.get(&broker)?;
            let start = node.restarts.between(context, join.start_ms).next_back();
            let since = match start.filter(|it| it.start_ms > node.recording.complete_since_ms) {
                Some(start) if start.start_ms <= wait.end_ms() => start.start_ms,
                None if join.start_ms.saturating_sub(wait.end_ms()) <= REASSIGNMENT_MS => context,
                _ => return None,
            };
            let mut changes = self.changes.between(since, join.start_ms);
            let has_left = changes.any(|it| kind(&it.event) == Some(("isr", broker, false)));
            let clause = format!("while broker {broker} was catching up");
            (!has_left).then(|| Condition::new(Cause::CatchingUp, broker, clause))
        })
    }

    /// The reason of a broker's demotion at about this time.
    pub(crate) fn demotion(&self, id: i32, wait: &Entry) -> Option<&'a str> {
        self.changes.near(wait, FAILOVER_MS).find_map(|it| match &it.event {
            Event::Demotion { broker, reason } if *broker == id => reason.as_deref(),
            _ => None,
        })
    }

    pub(crate) fn has_lost_leaders(&self, id: i32, wait: &Entry) -> bool {
        let mut changes = self.changes.near(wait, FAILOVER_MS);
        changes.any(|it| matches!(it.event, Event::LeaderChange { from, .. } if from == id))
    }

    /// An election of the quorum during the wait.
    pub(crate) fn controller_election(&self, wait: &Entry) -> Option<Condition> {
        self.changes.near(wait, RESOLUTION_MS / 10).find_map(|it| match it.event {
            Event::ControllerChange { leader } if leader >= 0 => {
                let clause = format!("while node {leader} became the active controller");
                Some(Condition::new(Cause::Election, leader, clause))
            }
            _ => None,
        })
    }

    /// A sentence on what else happened to the spike's node.
    pub(crate) fn consequences(&self, spike: &Spike) -> Option<String> {
        let (id, mut phrases) = (spike.node, Vec::new());
        let (from, to) = (spike.start_ms, spike.end_ms.saturating_add(RESOLUTION_MS));
        let is_election = spike.cause == Cause::Election && spike.delay_ms.is_none();
        let moves = self.nodes.get(&id).into_iter().flat_map(|it| it.moves.between(from, to));
        for entry in self.changes.between(from, to).chain(moves) {
            let phrase = match entry.event {
                Event::LeaderChange { from, .. } if from == id && !is_election => "lost leadership",
                Event::IsrChange { broker, has_joined: false, .. } if broker == id => "left ISRs",
                Event::IsrChange { broker, .. } if broker == id => "joined ISRs",
                Event::Fencing { broker, is_fenced: true } if broker == id => "was fenced",
                Event::Demotion { broker, reason: Some(_) } if broker == id => "was demoted",
                Event::ShardMove { .. } if spike.cause != Cause::ShardMove => {
                    "rebalanced its shards"
                }
                _ => continue,
            };
            if !spike.sentence.contains(phrase) && !phrases.iter().any(|it| it == phrase) {
                phrases.push(phrase.to_owned());
            }
        }
        phrases.truncate(CONSEQUENCES_MAX);
        (!phrases.is_empty()).then(|| format!("Broker {id} {}.", wording::list(&phrases)))
    }
}

/// A node that was paused or cut off records a change late. It is a new change only if that node
/// has already seen the previous one of its kind.
fn distinct_changes(recordings: &Recordings) -> Vec<&Entry> {
    let mut all = Vec::new();
    for recording in &recordings.nodes {
        let entries = recording.entries.iter();
        all.extend(entries.filter_map(|it| Some((it, kind(&it.event)?, recording.node))));
    }
    all.compact_sort_by_key(|(entry, ..)| entry.start_ms);
    let (mut distinct, mut latest) = (Vec::new(), SortedMap::<_, (i64, Vec<i32>)>::new());
    for (entry, kind, node) in all {
        let (since_ms, witnesses) = latest.entry(kind).or_insert((i64::MIN, Vec::new()));
        if witnesses.contains(&node) || entry.start_ms.saturating_sub(*since_ms) > CONTEXT_MS {
            (*since_ms, *witnesses) = (entry.start_ms, Vec::new());
            distinct.push(entry);
        }
        witnesses.push(node);
    }
    distinct
}

/// What the entries of one change have in common on all nodes.
fn kind(event: &Event) -> Option<(&'static str, i32, bool)> {
    Some(match event {
        Event::LeaderChange { from, .. } => ("leader", *from, true),
        Event::IsrChange { broker, has_joined, .. } => ("isr", *broker, *has_joined),
        Event::TopicChange { is_created, .. } => ("topic", 0, *is_created),
        Event::ControllerChange { leader } => ("controller", *leader, true),
        Event::Fencing { broker, is_fenced } => ("fencing", *broker, *is_fenced),
        Event::Demotion { broker, reason } => ("demotion", *broker, reason.is_some()),
        _ => return None,
    })
}
