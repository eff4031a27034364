//! Membership in a group through the classic protocol, which every cluster supports and which
//! consumer groups (KIP-848) also accept.

use std::time::{Duration, Instant};

use base::SortedMap;
use client::{Error, ErrorKind, GroupMember, Result};
use protocol::{
    ConsumerProtocolAssignment, ConsumerProtocolSubscription, ErrorCode, JoinGroupResponse, Str,
};

use super::keepalive::Keepalive;
use super::{Offsets, assignor};
use crate::commits;
use crate::error::{check, unavailable};
use crate::session::{Backoff, Route, Session};

const REBALANCE_TIMEOUT_MS: i32 = 300_000;
/// A rebalance waits for its slowest member, which may take five minutes.
const JOIN_TIMEOUT: Duration = Duration::from_secs(305);
/// Also the interval of commits.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);

/// Partition indexes with their committed offsets.
type Assignment = Vec<(i32, Option<i64>)>;

pub(super) struct Membership {
    session: Session,
    member: GroupMember,
    topic: Str,
    /// `None` while the member has no assignment.
    generation: Option<i32>,
    committed: Offsets,
    next_heartbeat: Instant,
    keepalive: Keepalive,
}

impl Membership {
    pub(super) fn new(session: Session, group: &str, topic: &Str) -> Self {
        let (member, topic) = (GroupMember::new(group.into()), topic.clone());
        let (generation, committed, next_heartbeat) = (None, Offsets::new(), Instant::now());
        let keepalive = Keepalive::start(session.fork());
        Self { session, member, topic, generation, committed, next_heartbeat, keepalive }
    }

    /// Whether a rebalance began while the output was blocked. The next poll then joins again.
    pub(super) fn is_revoked(&self) -> bool {
        self.generation.is_some_and(|generation| self.keepalive.has_ended(generation))
    }

    /// Commits and heartbeats when due. Returns the new assignment after a rebalance.
    pub(super) fn poll(
        &mut self,
        printed: &Offsets,
        must_rejoin: bool,
    ) -> Result<Option<Assignment>> {
        let must_rejoin = must_rejoin || self.is_revoked();
        if let Some(generation) = self.generation {
            if Instant::now() < self.next_heartbeat && !must_rejoin {
                return Ok(None);
            }
            match self.commit(printed).and_then(|()| self.heartbeat(generation)) {
                Ok(()) if !must_rejoin => return Ok(None),
                Ok(()) => self.generation = None,
                Err(error) => self.prepare_rejoin(error)?,
            }
        }
        self.keepalive.pause();
        let mut backoff = Backoff::new(JOIN_TIMEOUT);
        loop {
            match self.join() {
                Ok(assignment) => return Ok(Some(assignment)),
                Err(error) => self.prepare_rejoin(error)?,
            }
            backoff.after(unavailable(format!("group {:?} is rebalancing", self.member.group)))?;
        }
    }

    pub(super) fn leave(mut self, printed: &Offsets) -> Result<()> {
        let committed = self.commit(printed);
        if !self.member.id.is_empty() {
            let request = self.member.leave_request();
            // If this fails, the session timeout removes the member.
            self.session.accept_partial_results();
            let route = Route::Group(&self.member.group);
            let _ = self.session.query(route, &request, &|it| check(it.error_code, &None));
        }
        committed.map_err(|error| {
            error.context(format!("cannot commit for group {:?}", self.member.group))
        })
    }

    /// Returns the error unless joining again resolves it.
    fn prepare_rejoin(&mut self, error: Error) -> Result<()> {
        self.generation = None;
        match error.kind() {
            ErrorKind::Kafka(code) if self.member.prepare_rejoin(code) => Ok(()),
            _ => Err(error.context(format!("group {:?}", self.member.group))),
        }
    }

    fn join(&mut self) -> Result<Assignment> {
        let topics = vec![self.topic.clone()];
        let request = self.member.join_request("range", topics, REBALANCE_TIMEOUT_MS)?;
        let route = Route::Group(&request.group_id);
        let joined =
            self.session.call(route, &request, JOIN_TIMEOUT, &|it, _| match it.error_code {
                ErrorCode::MEMBER_ID_REQUIRED => Ok(it),
                code => check(code, &None).map(|()| it),
            })?;
        self.member.id = joined.member_id.clone();
        check(joined.error_code, &None)?;
        let assignments = self.assign(&joined)?;
        let sync =
            self.member.sync_request(joined.generation_id, joined.protocol_name, &assignments)?;
        let assigned = self.session.call(route, &sync, JOIN_TIMEOUT, &|it, _| {
            check(it.error_code, &None)?;
            client::decode_embedded::<ConsumerProtocolAssignment>(&it.assignment)
        })?;
        let own = assigned.assigned_partitions.into_iter().filter(|it| it.topic == self.topic);
        let partitions = Vec::from_iter(own.flat_map(|it| it.partitions));
        self.committed = self.fetch_committed(&partitions)?;
        self.generation = Some(joined.generation_id);
        self.keepalive.renew(self.member.heartbeat_request(joined.generation_id));
        Ok(partitions.into_iter().map(|it| (it, self.committed.get(&it).copied())).collect())
    }

    /// Empty unless this member leads the group, since only the leader learns the members.
    fn assign(
        &mut self,
        joined: &JoinGroupResponse,
    ) -> Result<Vec<(Str, ConsumerProtocolAssignment)>> {
        let mut subscriptions = SortedMap::new();
        for member in &joined.members {
            let subscription: ConsumerProtocolSubscription =
                client::decode_embedded(&member.metadata)?;
            subscriptions.insert(member.member_id.clone(), subscription.topics);
        }
        let topics = base::SortedSet::from_iter(subscriptions.values().flatten().cloned());
        self.session.refresh(Some(&Vec::from_iter(topics)))?;
        let count =
            |name: &Str| self.session.metadata.topic(name).map_or(0, |it| it.partitions.len());
        Ok(assignor::assign(&subscriptions, &count))
    }

    fn fetch_committed(&mut self, partitions: &[i32]) -> Result<Offsets> {
        let request =
            self.member.offset_fetch_request(vec![(self.topic.clone(), partitions.to_vec())]);
        self.session.query(Route::Group(&self.member.group), &request, &|response| {
            check(response.error_code, &None)?;
            let partitions = || response.topics.iter().flat_map(|topic| &topic.partitions);
            partitions().try_for_each(|it| check(it.error_code, &None))?;
            let offsets = partitions().map(|it| (it.partition_index, it.committed_offset));
            Ok(offsets.filter(|(_, offset)| *offset >= 0).collect())
        })
    }

    fn heartbeat(&mut self, generation_id: i32) -> Result<()> {
        self.next_heartbeat = Instant::now() + HEARTBEAT_INTERVAL;
        let request = self.member.heartbeat_request(generation_id);
        self.keepalive.renew(request.clone());
        self.session
            .query(Route::Group(&self.member.group), &request, &|it| check(it.error_code, &None))
    }

    fn commit(&mut self, printed: &Offsets) -> Result<()> {
        let changed = printed.iter().filter(|(index, it)| self.committed.get(*index) != Some(it));
        let changed =
            Vec::from_iter(changed.map(|(index, it)| ((self.topic.clone(), *index), *it)));
        let Some(generation) = self.generation.filter(|_| !changed.is_empty()) else {
            return Ok(());
        };
        let results = commits::commit(&mut self.session, &self.member, Some(generation), &changed)?;
        results.into_values().collect::<Result<()>>()?;
        self.committed = printed.clone();
        Ok(())
    }
}
