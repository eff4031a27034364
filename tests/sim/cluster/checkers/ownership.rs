//! No partition or active task has two owners, and groups converge.
//!
//! A member owns a partition from the response that assigns it until it has revoked it. The
//! coordinator may remove a member without its knowledge, but not before its *lease* ends: one
//! session timeout after it sent its last heartbeat, or one rebalance timeout after a revocation
//! can have begun. Two owners are allowed only if one has no lease, and that one must be fenced.

use std::collections::BTreeSet;

use base::{Duration, Instant};
use metadata::Image;

use crate::cluster::actors::Partition;
use crate::violation::{Violation, ensure};

/// The workload has one group of each type.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum GroupType {
    Consumer,
    Streams,
    Share,
}

/// Only active tasks and the partitions of a consumer group are exclusive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Role {
    Active,
    Standby,
    Warmup,
}

/// A task is identified by its input partition.
pub(crate) type Assignment = BTreeSet<(Role, Partition)>;

/// What a member knows after a successful heartbeat.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Heartbeat<'a> {
    pub(crate) sent_at: Instant,
    /// A deposed coordinator may still respond, which renews nothing.
    pub(crate) is_from_coordinator: bool,
    pub(crate) epoch: i32,
    pub(crate) topics: &'static [&'static str],
    pub(crate) assigned: &'a Assignment,
}

#[derive(Debug)]
struct Member {
    group: GroupType,
    rebalance_timeout: Duration,
    is_running: bool,
    epoch: i32,
    topics: &'static [&'static str],
    owned: Assignment,
    /// When it sent the last heartbeat that the coordinator accepted.
    renewed_at: Option<Instant>,
    /// When it sent the last accepted heartbeat that left it nothing to revoke.
    settled_at: Instant,
    /// Since when another member is known to have one of its partitions.
    displaced_at: Option<Instant>,
    /// How many partitions or tasks it has taken.
    assignments: u64,
}

#[derive(Debug)]
pub(crate) struct Ownership {
    session_timeout: Duration,
    members: Vec<Member>,
}

impl Ownership {
    pub(crate) fn new(session_timeout: Duration) -> Self {
        Self { session_timeout, members: Vec::new() }
    }

    /// Returns the member's number.
    pub(crate) fn add_member(&mut self, group: GroupType, rebalance_timeout: Duration) -> usize {
        self.members.push(Member {
            group,
            rebalance_timeout,
            is_running: true,
            epoch: 0,
            topics: &[],
            owned: Assignment::new(),
            renewed_at: None,
            settled_at: Instant::ZERO,
            displaced_at: None,
            assignments: 0,
        });
        self.members.len() - 1
    }

    pub(crate) fn owned(&self, member: usize) -> &Assignment {
        &self.members[member].owned
    }

    pub(crate) fn assignment_count(&self, group: GroupType) -> u64 {
        self.members.iter().filter(|it| it.group == group).map(|it| it.assignments).sum()
    }

    pub(crate) fn on_heartbeat(
        &mut self,
        now: Instant,
        number: usize,
        heartbeat: Heartbeat<'_>,
    ) -> Result<(), Violation> {
        let member = &mut self.members[number];
        member.assignments += heartbeat.assigned.difference(&member.owned).count() as u64;
        member.owned.extend(heartbeat.assigned);
        (member.epoch, member.topics) = (heartbeat.epoch, heartbeat.topics);
        if heartbeat.is_from_coordinator {
            member.renewed_at = Some(heartbeat.sent_at);
            if member.owned == *heartbeat.assigned {
                member.settled_at = heartbeat.sent_at;
            }
            self.on_accepted(number, heartbeat.sent_at)?;
        }
        (0..self.members.len()).try_for_each(|other| self.compare(now, number, other))
    }

    /// The coordinator has accepted a heartbeat or an offset commit.
    pub(crate) fn on_accepted(&self, number: usize, sent_at: Instant) -> Result<(), Violation> {
        ensure(self.members[number].displaced_at.is_none_or(|at| sent_at < at), || {
            format!("zombie member: another member has a partition of member {number}")
        })
    }

    /// The member gives up everything but `kept`.
    pub(crate) fn on_revoked(&mut self, number: usize, kept: &Assignment) {
        self.members[number].owned.retain(|it| kept.contains(it));
    }

    /// The coordinator does not know the member.
    pub(crate) fn on_unknown(&self, now: Instant, number: usize) -> Result<(), Violation> {
        ensure(!self.has_lease(now, number), || {
            format!("lost member: member {number} was removed before a timeout")
        })
    }

    /// The member leaves, or has learned that it is fenced.
    pub(crate) fn on_membership_ended(&mut self, number: usize) {
        let member = &mut self.members[number];
        member.owned.clear();
        (member.renewed_at, member.displaced_at) = (None, None);
    }

    /// A member that has crashed keeps its partitions until its lease ends.
    pub(crate) fn on_exit(&mut self, number: usize) {
        self.members[number].is_running = false;
    }

    /// The members of each group are at one epoch, have nothing to revoke, and own exactly the
    /// subscribed partitions. Only heartbeats after `since` count.
    pub(crate) fn check_converged(&self, image: &Image, since: Instant) -> Result<(), Violation> {
        let running = || self.members.iter().filter(|member| member.is_running);
        for member in running() {
            let peers = || running().filter(|peer| peer.group == member.group);
            let is_subscribed = |(_, (topic, _)): &(Role, Partition)| member.topics.contains(topic);
            let is_stable = member.renewed_at == Some(member.settled_at)
                && member.settled_at >= since
                && member.owned.iter().all(is_subscribed)
                && peers().all(|peer| peer.epoch == member.epoch);
            ensure(is_stable, || format!("no convergence: {member:?}"))?;
            for &topic in member.topics {
                let count = image.topic_by_name(topic).map_or(1, |it| it.partitions.len());
                for partition in (0..count as i32).map(|index| (topic, index)) {
                    ensure(
                        peers().any(|it| it.owned.contains(&(Role::Active, partition))),
                        || format!("no convergence: {partition:?} has no {:?} owner", member.group),
                    )?;
                }
            }
        }
        Ok(())
    }

    fn compare(&mut self, now: Instant, one: usize, other: usize) -> Result<(), Violation> {
        let (left, right) = (&self.members[one], &self.members[other]);
        if one == other || left.group != right.group || left.group == GroupType::Share {
            return Ok(());
        }
        let shared = left.owned.intersection(&right.owned).find(|(role, _)| *role == Role::Active);
        let Some((_, partition)) = shared else { return Ok(()) };
        let displaced = match (self.has_lease(now, one), self.has_lease(now, other)) {
            (true, true) => {
                let group = left.group;
                return Err(Violation(format!(
                    "two owners: the {group:?} members {one} and {other} have {partition:?}"
                )));
            }
            (true, false) => other,
            (false, true) => one,
            (false, false) => return Ok(()),
        };
        self.members[displaced].displaced_at.get_or_insert(now);
        Ok(())
    }

    fn has_lease(&self, now: Instant, number: usize) -> bool {
        let member = &self.members[number];
        member.renewed_at.is_some_and(|at| now < at + self.session_timeout)
            && now < member.settled_at + member.rebalance_timeout
    }
}
