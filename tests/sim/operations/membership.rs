//! The classic group protocol: FindCoordinator, JoinGroup, SyncGroup, Heartbeat and LeaveGroup.

use base::Random;
use bytes::Bytes;
use protocol::join_group_request::JoinGroupRequestProtocol;
use protocol::leave_group_request::MemberIdentity;
use protocol::sync_group_request::SyncGroupRequestAssignment;
use protocol::{
    ErrorCode, FindCoordinatorRequest, HeartbeatRequest, JoinGroupRequest, LeaveGroupRequest, Str,
    SyncGroupRequest,
};

use super::{Operation, decode_response, frame, tolerate, version};
use crate::history::History;
use crate::ids::{PowerCycle, ProcessEpoch, TopicPartition};
use crate::member::{Member, Stage};
use crate::violation::{Violation, ensure};

const PROTOCOL_TYPE: &str = "consumer";
const PROTOCOL: &str = "roundrobin";
/// The first version of FindCoordinator with several keys.
const FIND_MANY_VERSION: i16 = 4;
/// The first version of LeaveGroup that names several members.
const LEAVE_MANY_VERSION: i16 = 3;
/// The first version of SyncGroup with the protocol type and name.
const PROTOCOL_VERSION: i16 = 5;

#[derive(Clone, Debug)]
pub(crate) struct Membership {
    group: usize,
    version: i16,
    cycle: PowerCycle,
    process_epoch: ProcessEpoch,
    step: Step,
}

#[derive(Clone, Debug)]
enum Step {
    Find(FindCoordinatorRequest),
    Join(JoinGroupRequest),
    Sync(SyncGroupRequest),
    Heartbeat(HeartbeatRequest),
    Leave(LeaveGroupRequest),
}

impl From<Membership> for Operation {
    fn from(membership: Membership) -> Self {
        Operation::Membership(membership)
    }
}

impl Membership {
    fn new(history: &History, group: usize, version: i16, step: Step) -> Self {
        Self { group, version, cycle: history.cycle, process_epoch: history.process_epoch, step }
    }

    pub(crate) fn find(random: &mut Random, history: &History, group: usize) -> Self {
        let version = version(random, 0..=6);
        let name = Str::from(history.groups[group].name.as_str());
        let mut request = FindCoordinatorRequest::default();
        match version {
            FIND_MANY_VERSION.. => request.coordinator_keys = vec![name],
            _ => request.key = name,
        }
        Self::new(history, group, version, Step::Find(request))
    }

    pub(crate) fn join(random: &mut Random, history: &History, member: &Member) -> Self {
        let protocol = JoinGroupRequestProtocol { name: PROTOCOL.into(), ..Default::default() };
        let request = JoinGroupRequest {
            group_id: history.groups[member.group].name.as_str().into(),
            session_timeout_ms: 100 + random.below(400) as i32,
            rebalance_timeout_ms: 100 + random.below(400) as i32,
            member_id: member.id.clone(),
            protocol_type: PROTOCOL_TYPE.into(),
            protocols: vec![protocol],
            ..Default::default()
        };
        Self::new(history, member.group, version(random, 0..=9), Step::Join(request))
    }

    /// `plan` is empty unless the member is the leader.
    pub(crate) fn sync(
        random: &mut Random,
        history: &History,
        member: &Member,
        plan: &[(Str, Vec<TopicPartition>)],
    ) -> Self {
        let assignments = plan.iter().map(|(member_id, tps)| SyncGroupRequestAssignment {
            member_id: member_id.clone(),
            assignment: encode_assignment(tps).into(),
            ..Default::default()
        });
        let version = version(random, 0..=5);
        let agreed = |text: &str| (version >= PROTOCOL_VERSION).then(|| Str::from(text));
        let request = SyncGroupRequest {
            group_id: history.groups[member.group].name.as_str().into(),
            generation_id: member.generation,
            member_id: member.id.clone(),
            protocol_type: agreed(PROTOCOL_TYPE),
            protocol_name: agreed(PROTOCOL),
            assignments: assignments.collect(),
            ..Default::default()
        };
        Self::new(history, member.group, version, Step::Sync(request))
    }

    pub(crate) fn heartbeat(random: &mut Random, history: &History, member: &Member) -> Self {
        let request = HeartbeatRequest {
            group_id: history.groups[member.group].name.as_str().into(),
            generation_id: member.generation,
            member_id: member.id.clone(),
            ..Default::default()
        };
        Self::new(history, member.group, version(random, 0..=4), Step::Heartbeat(request))
    }

    pub(crate) fn leave(random: &mut Random, history: &History, member: &Member) -> Self {
        let version = version(random, 0..=5);
        let group_id = history.groups[member.group].name.as_str().into();
        let mut request = LeaveGroupRequest { group_id, ..Default::default() };
        match version {
            LEAVE_MANY_VERSION.. => {
                let member_id = member.id.clone();
                request.members = vec![MemberIdentity { member_id, ..Default::default() }];
            }
            _ => request.member_id = member.id.clone(),
        }
        Self::new(history, member.group, version, Step::Leave(request))
    }

    pub(crate) fn build(&self, correlation_id: i32) -> Bytes {
        match &self.step {
            Step::Find(request) => frame(correlation_id, self.version, request),
            Step::Join(request) => frame(correlation_id, self.version, request),
            Step::Sync(request) => frame(correlation_id, self.version, request),
            Step::Heartbeat(request) => frame(correlation_id, self.version, request),
            Step::Leave(request) => frame(correlation_id, self.version, request),
        }
    }

    /// Checks the response and advances the member. An auditor passes `None`.
    pub(crate) fn classify(
        &self,
        bytes: &Bytes,
        history: &mut History,
        member: Option<&mut Member>,
    ) -> Result<(), Violation> {
        let mut placeholder = Member::new(self.group);
        let member = member.unwrap_or(&mut placeholder);
        match &self.step {
            Step::Find(_) => self.found(bytes, history, member),
            Step::Join(_) => self.joined(bytes, history, member),
            Step::Sync(_) => self.synced(bytes, history, member),
            Step::Heartbeat(_) => {
                let response = decode_response::<HeartbeatRequest>(bytes, self.version)?;
                handle_error(history, member, "Heartbeat", response.error_code)
            }
            Step::Leave(_) => {
                let response = decode_response::<LeaveGroupRequest>(bytes, self.version)?;
                let code = response.members.first().map_or(ErrorCode::NONE, |one| one.error_code);
                let code = if response.error_code.is_error() { response.error_code } else { code };
                handle_error(history, member, "LeaveGroup", code)?;
                if !code.is_error() {
                    member.reset();
                }
                Ok(())
            }
        }
    }

    fn found(
        &self,
        bytes: &Bytes,
        history: &mut History,
        member: &mut Member,
    ) -> Result<(), Violation> {
        let response = decode_response::<FindCoordinatorRequest>(bytes, self.version)?;
        let code = response.coordinators.first().map_or(response.error_code, |one| one.error_code);
        handle_error(history, member, "FindCoordinator", code)?;
        if !code.is_error() {
            member.stage = Stage::Joining;
        }
        Ok(())
    }

    fn joined(
        &self,
        bytes: &Bytes,
        history: &mut History,
        member: &mut Member,
    ) -> Result<(), Violation> {
        let response = decode_response::<JoinGroupRequest>(bytes, self.version)?;
        if response.error_code == ErrorCode::MEMBER_ID_REQUIRED {
            member.id = response.member_id;
            return ensure(!member.id.is_empty(), || "a member was given no id".to_owned());
        }
        if response.error_code.is_error() {
            return handle_error(history, member, "JoinGroup", response.error_code);
        }
        let group = &mut history.groups[self.group];
        if self.process_epoch == history.process_epoch && !group.may_roll_back {
            let generations = &mut group.generations;
            let is_new =
                generations.led_by(self.process_epoch, response.generation_id, &response.leader)?;
            history.counts.generations += u64::from(is_new);
        }
        member.id = response.member_id;
        member.generation = response.generation_id;
        let leads = member.id == response.leader;
        let members: Vec<Str> = response.members.into_iter().map(|one| one.member_id).collect();
        ensure(leads == members.contains(&member.id), || {
            format!(
                "{} got the members {members:?}, but the leader is {}",
                member.id, response.leader
            )
        })?;
        let plan = if leads { member.plan(history, &members) } else { Vec::new() };
        member.stage = Stage::Syncing(plan);
        Ok(())
    }

    fn synced(
        &self,
        bytes: &Bytes,
        history: &mut History,
        member: &mut Member,
    ) -> Result<(), Violation> {
        let response = decode_response::<SyncGroupRequest>(bytes, self.version)?;
        if response.error_code.is_error() {
            return handle_error(history, member, "SyncGroup", response.error_code);
        }
        let tps = decode_assignment(&response.assignment)?;
        if self.cycle == history.cycle {
            let generations = &mut history.groups[self.group].generations;
            for &tp in &tps {
                generations.assigned(self.cycle, member.generation, tp, &member.id)?;
            }
        }
        (member.assigned, member.stage) = (tps, Stage::Stable);
        Ok(())
    }
}

/// Rejoins after a membership error. Any other error must be retriable.
pub(super) fn handle_error(
    history: &mut History,
    member: &mut Member,
    api: &str,
    code: ErrorCode,
) -> Result<(), Violation> {
    match code {
        ErrorCode::NONE => {}
        ErrorCode::REBALANCE_IN_PROGRESS => member.stage = Stage::Joining,
        // A power loss can remove the whole group.
        ErrorCode::ILLEGAL_GENERATION
        | ErrorCode::UNKNOWN_MEMBER_ID
        | ErrorCode::GROUP_ID_NOT_FOUND => member.reset(),
        code => tolerate(history, api, code)?,
    }
    Ok(())
}

fn encode_assignment(tps: &[TopicPartition]) -> String {
    let text = tps.iter().map(|(topic, partition)| format!("{topic}:{partition}"));
    text.collect::<Vec<_>>().join(",")
}

fn decode_assignment(text: &[u8]) -> Result<Vec<TopicPartition>, Violation> {
    let text = String::from_utf8_lossy(text);
    let tp = |one: &str| {
        let (topic, partition) = one.split_once(':')?;
        Some((topic.parse().ok()?, partition.parse().ok()?))
    };
    let tps = text.split(',').filter(|one| !one.is_empty()).map(tp);
    tps.collect::<Option<Vec<TopicPartition>>>()
        .ok_or_else(|| Violation(format!("invalid assignment '{text}'")))
}
