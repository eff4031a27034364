//! Membership in a group through the classic protocol, which every cluster supports and which
//! consumer groups (KIP-848) also accept.

use std::time::{Duration, Instant};

use base::SortedMap;
use client::{Error, Result, requests};
use protocol::join_group_request::JoinGroupRequestProtocol;
use protocol::sync_group_request::SyncGroupRequestAssignment;
use protocol::{
    ConsumerProtocolAssignment, ConsumerProtocolSubscription, ErrorCode, HeartbeatRequest,
    JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest, Str, SyncGroupRequest, static_str,
};

use super::keepalive::Keepalive;
use super::{Offsets, assignor};
use crate::commits;
use crate::error::{check, has_code, unavailable};
use crate::session::{Backoff, Route, Session};

const PROTOCOL_TYPE: &str = "consumer";
const SESSION_TIMEOUT_MS: i32 = 45_000;
const REBALANCE_TIMEOUT_MS: i32 = 300_000;
/// A rebalance waits for its slowest member, which may take five minutes.
const JOIN_TIMEOUT: Duration = Duration::from_secs(305);
/// Also the interval of commits.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);

/// Partition indexes with their committed offsets.
type Assignment = Vec<(i32, Option<i64>)>;

pub(super) struct Membership {
    session: Session,
    group: Str,
    topic: Str,
    member_id: Str,
    /// `None` while the member has no assignment.
    generation: Option<i32>,
    committed: Offsets,
    next_heartbeat: Instant,
    keepalive: Keepalive,
}

impl Membership {
    pub(super) fn new(session: Session, group: &str, topic: &Str) -> Self {
        let (group, topic, next_heartbeat) = (group.into(), topic.clone(), Instant::now());
        let (member_id, generation, committed) = Default::default();
        let keepalive = Keepalive::start(session.fork());
        Self { session, group, topic, member_id, generation, committed, next_heartbeat, keepalive }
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
            backoff.after(unavailable(format!("group {:?} is rebalancing", self.group)))?;
        }
    }

    pub(super) fn leave(mut self, printed: &Offsets) -> Result<()> {
        let committed = self.commit(printed);
        if !self.member_id.is_empty() {
            let (group_id, member_id) = (self.group.clone(), self.member_id);
            let request = LeaveGroupRequest { group_id, member_id, ..Default::default() };
            // If this fails, the session timeout removes the member.
            self.session.accept_partial_results();
            let route = Route::Group(&self.group);
            let _ = self.session.query(route, &request, &|it| check(it.error_code, &None));
        }
        committed
            .map_err(|error| error.context(format!("cannot commit for group {:?}", self.group)))
    }

    /// Returns the error unless joining again resolves it.
    fn prepare_rejoin(&mut self, error: Error) -> Result<()> {
        use ErrorCode as Code;
        self.generation = None;
        let rejoin =
            [Code::REBALANCE_IN_PROGRESS, Code::ILLEGAL_GENERATION, Code::MEMBER_ID_REQUIRED];
        if has_code(&error, Code::UNKNOWN_MEMBER_ID) {
            self.member_id = Str::new();
        } else if !rejoin.iter().any(|code| has_code(&error, *code)) {
            return Err(error.context(format!("group {:?}", self.group)));
        }
        Ok(())
    }

    fn join(&mut self) -> Result<Assignment> {
        let topics = vec![self.topic.clone()];
        let metadata = client::encode_embedded(&ConsumerProtocolSubscription {
            topics,
            ..Default::default()
        })?;
        let name = static_str("range");
        let request = JoinGroupRequest {
            group_id: self.group.clone(),
            session_timeout_ms: SESSION_TIMEOUT_MS,
            rebalance_timeout_ms: REBALANCE_TIMEOUT_MS,
            member_id: self.member_id.clone(),
            protocol_type: static_str(PROTOCOL_TYPE),
            protocols: vec![JoinGroupRequestProtocol { name, metadata, ..Default::default() }],
            ..Default::default()
        };
        let route = Route::Group(&request.group_id);
        let joined =
            self.session.call(route, &request, JOIN_TIMEOUT, &|it, _| match it.error_code {
                ErrorCode::MEMBER_ID_REQUIRED => Ok(it),
                code => check(code, &None).map(|()| it),
            })?;
        self.member_id = joined.member_id.clone();
        check(joined.error_code, &None)?;
        let sync = SyncGroupRequest {
            assignments: self.assign(&joined)?,
            group_id: self.group.clone(),
            generation_id: joined.generation_id,
            member_id: joined.member_id,
            protocol_type: Some(static_str(PROTOCOL_TYPE)),
            protocol_name: joined.protocol_name,
            ..Default::default()
        };
        let assigned = self.session.call(route, &sync, JOIN_TIMEOUT, &|it, _| {
            check(it.error_code, &None)?;
            client::decode_embedded::<ConsumerProtocolAssignment>(&it.assignment)
        })?;
        let own = assigned.assigned_partitions.into_iter().filter(|it| it.topic == self.topic);
        let partitions = Vec::from_iter(own.flat_map(|it| it.partitions));
        self.committed = self.fetch_committed(&partitions)?;
        self.generation = Some(joined.generation_id);
        self.keepalive.renew(self.heartbeat_request(joined.generation_id));
        Ok(partitions.into_iter().map(|it| (it, self.committed.get(&it).copied())).collect())
    }

    /// Empty unless this member leads the group, since only the leader learns the members.
    fn assign(&mut self, joined: &JoinGroupResponse) -> Result<Vec<SyncGroupRequestAssignment>> {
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
        let assignments =
            assignor::assign(&subscriptions, &count).into_iter().map(|(member_id, it)| {
                let assignment = client::encode_embedded(&it)?;
                Ok(SyncGroupRequestAssignment { member_id, assignment, ..Default::default() })
            });
        assignments.collect()
    }

    fn fetch_committed(&mut self, partitions: &[i32]) -> Result<Offsets> {
        let mut request = requests::offset_fetch(&self.group, &self.topic, 0);
        request
            .topics
            .iter_mut()
            .flatten()
            .for_each(|it| it.partition_indexes = partitions.to_vec());
        self.session.query(Route::Group(&self.group), &request, &|response| {
            check(response.error_code, &None)?;
            let partitions = || response.topics.iter().flat_map(|topic| &topic.partitions);
            partitions().try_for_each(|it| check(it.error_code, &None))?;
            let offsets = partitions().map(|it| (it.partition_index, it.committed_offset));
            Ok(offsets.filter(|(_, offset)| *offset >= 0).collect())
        })
    }

    fn heartbeat(&mut self, generation_id: i32) -> Result<()> {
        self.next_heartbeat = Instant::now() + HEARTBEAT_INTERVAL;
        let request = self.heartbeat_request(generation_id);
        self.keepalive.renew(request.clone());
        self.session.query(Route::Group(&self.group), &request, &|it| check(it.error_code, &None))
    }

    fn heartbeat_request(&self, generation_id: i32) -> HeartbeatRequest {
        let (group_id, member_id) = (self.group.clone(), self.member_id.clone());
        HeartbeatRequest { group_id, generation_id, member_id, ..Default::default() }
    }

    fn commit(&mut self, printed: &Offsets) -> Result<()> {
        let changed = printed.iter().filter(|(index, it)| self.committed.get(*index) != Some(it));
        let changed =
            Vec::from_iter(changed.map(|(index, it)| ((self.topic.clone(), *index), *it)));
        let Some(generation) = self.generation.filter(|_| !changed.is_empty()) else {
            return Ok(());
        };
        let member = Some((self.member_id.clone(), generation));
        let results = commits::commit(&mut self.session, &self.group, member, &changed)?;
        results.into_values().collect::<Result<()>>()?;
        self.committed = printed.clone();
        Ok(())
    }
}
