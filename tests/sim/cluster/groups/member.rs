//! A group member. Between heartbeats it commits offsets or, in a share group, consumes records.
//! During the faults it stalls, revokes slowly, resubscribes, leaves or crashes.

use base::{Duration, Instant, Random, millis};
use bytes::Bytes;
use protocol::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use protocol::{ErrorCode, OffsetCommitRequest};

use super::heartbeats::{JOIN_EPOCH, LEAVE_EPOCH, Profile, Request, STATIC_LEAVE_EPOCH};
use super::share::ShareConsumer;
use super::{Context, Ledger, ORDERS, PAYMENTS, REPARTITION, coordinator, group_id};
use crate::cluster::actors::{
    Actor, Next, Outcome, Partition, Phase, Pipeline, Progress, Target, only, retry,
};
use crate::cluster::checkers::ownership::{Assignment, GroupType, Heartbeat, Role};
use crate::cluster::limits::pick;
use crate::operations::decode_response;
use crate::planted_faults::PlantedFault;

const COMMIT_VERSION: i16 = 9;
const SUBSCRIPTIONS: [&[&str]; 3] = [&[ORDERS], &[ORDERS, PAYMENTS], &[ORDERS, PAYMENTS]];
/// The mean time between two disturbances of a member is half of this.
const DISTURBANCE_INTERVAL_MS_MAX: u64 = 10_000;
const REMOVAL_ERRORS: [ErrorCode; 3] =
    [ErrorCode::UNKNOWN_MEMBER_ID, ErrorCode::GROUP_ID_NOT_FOUND, ErrorCode::FENCED_INSTANCE_ID];

/// The last pipeline.
#[derive(Clone, Copy, Debug)]
enum Step {
    Heartbeat,
    Commit { offset: i64 },
    Consume,
    Leave,
}

#[derive(Debug)]
pub(super) struct Member {
    number: usize,
    /// Its successor has the same slot, and with it the same instance id and process id.
    slot: u64,
    profile: Profile,
    epoch: i32,
    assigned: Assignment,
    /// What the last heartbeat reported as owned, if it succeeded. Otherwise the next heartbeat has
    /// all fields.
    reported: Option<Assignment>,
    step: Step,
    heartbeat_at: Instant,
    work_at: Instant,
    revoke_at: Option<Instant>,
    disturbed_at: Option<Instant>,
    consumer: ShareConsumer,
}

impl Member {
    pub(super) fn draw(group: GroupType, slot: u64, ledger: &mut Ledger, rng: &mut Random) -> Self {
        let rebalance_timeout_ms = pick(rng, &[1_500, 60_000, 60_000]);
        let number = ledger.ownership.add_member(group, millis(rebalance_timeout_ms));
        let is_static = group == GroupType::Consumer && slot == 1;
        let profile = Profile {
            group,
            member_id: format!("member-{number}").into(),
            instance_id: is_static.then(|| "static".into()),
            process_id: format!("process-{}", slot % 3).into(),
            rebalance_timeout_ms,
            topics: match group {
                GroupType::Consumer => pick(rng, &SUBSCRIPTIONS),
                GroupType::Streams => &[PAYMENTS, REPARTITION],
                GroupType::Share => &[ORDERS],
            },
            uses_regex: rng.chance(25),
            assignor: pick(rng, &[None, Some("uniform"), Some("range")]),
        };
        Self {
            number,
            slot,
            profile,
            epoch: JOIN_EPOCH,
            assigned: Assignment::new(),
            reported: None,
            step: Step::Heartbeat,
            heartbeat_at: Instant::ZERO,
            work_at: Instant::ZERO,
            revoke_at: None,
            disturbed_at: None,
            consumer: ShareConsumer::default(),
        }
    }

    fn disturb(&mut self, cx: &mut Context<'_>) -> Option<Next> {
        let at =
            self.disturbed_at.unwrap_or_else(|| cx.now + cx.up_to_ms(DISTURBANCE_INTERVAL_MS_MAX));
        self.disturbed_at = (cx.now < at).then_some(at);
        if cx.now < at {
            return None;
        }
        match cx.random.below(5) {
            0 => Some(self.exit(cx)),
            1 => Some(self.leave(cx)),
            2 | 3 => {
                let session_ms = cx.ledger.settings.session_timeout.as_millis() as u64;
                Some(Next::Sleep(cx.up_to_ms(session_ms + 2_000)))
            }
            _ => {
                if self.profile.group == GroupType::Consumer {
                    self.profile.topics = pick(cx.random, &SUBSCRIPTIONS);
                    (self.profile.uses_regex, self.reported) = (cx.random.chance(25), None);
                }
                None
            }
        }
    }

    fn exit(&mut self, cx: &mut Context<'_>) -> Next {
        cx.ledger.ownership.on_exit(self.number);
        if cx.phase != Phase::Shutdown {
            let successor = Self::draw(self.profile.group, self.slot, cx.ledger, cx.random);
            let delay = cx.up_to_ms(2_000);
            cx.spawned.push((delay, Box::new(successor)));
        }
        Next::Exit
    }

    fn leave(&mut self, cx: &mut Context<'_>) -> Next {
        cx.ledger.ownership.on_membership_ended(self.number);
        self.step = Step::Leave;
        let epoch = self.profile.instance_id.as_ref().map_or(LEAVE_EPOCH, |_| STATIC_LEAVE_EPOCH);
        Next::Send(self.profile.heartbeat(cx.image, Request { epoch, is_full: false, owned: None }))
    }

    fn heartbeat(&mut self, cx: &mut Context<'_>) -> Pipeline {
        let owned = cx.ledger.ownership.owned(self.number);
        let reported = self.reported.take();
        let owned = Some(owned).filter(|owned| reported.as_ref() != Some(*owned));
        self.step = Step::Heartbeat;
        let request = Request { epoch: self.epoch, is_full: reported.is_none(), owned };
        self.profile.heartbeat(cx.image, request)
    }

    fn on_heartbeat(&mut self, cx: &mut Context<'_>, bytes: &Bytes) -> Outcome {
        let response = self.profile.decode(cx.image, bytes)?;
        if response.error != ErrorCode::NONE {
            return self.on_heartbeat_error(cx, response.error);
        }
        self.reported = Some(cx.ledger.ownership.owned(self.number).clone());
        self.epoch = response.epoch;
        self.heartbeat_at = cx.now + millis(response.interval_ms);
        if let Some(assignment) = response.assignment {
            self.assigned = assignment;
            if cx.planted == Some(PlantedFault::AssignedTwice) {
                self.assigned.insert((Role::Active, (self.profile.topics[0], 0)));
            }
        }
        let heartbeat = Heartbeat {
            sent_at: cx.sent_at(),
            is_from_coordinator: cx.responder_epoch(coordinator(self.profile.group)).is_some(),
            epoch: self.epoch,
            topics: self.profile.topics,
            assigned: &self.assigned,
        };
        cx.ledger.ownership.on_heartbeat(cx.now, self.number, heartbeat)?;
        if self.reported.as_ref() != Some(&self.assigned) && self.revoke_at.is_none() {
            let delay_ms =
                if cx.phase == Phase::Faults { pick(cx.random, &[1, 300, 3_000]) } else { 1 };
            self.revoke_at = Some(cx.now + cx.up_to_ms(delay_ms));
        }
        Ok(Progress::Continue)
    }

    fn on_heartbeat_error(&mut self, cx: &mut Context<'_>, error: ErrorCode) -> Outcome {
        let is_removed = REMOVAL_ERRORS.contains(&error);
        if is_removed && cx.responder_epoch(coordinator(self.profile.group)).is_some() {
            cx.ledger.ownership.on_unknown(cx.now, self.number)?;
        }
        if is_removed || error == ErrorCode::FENCED_MEMBER_EPOCH {
            cx.ledger.ownership.on_membership_ended(self.number);
            (self.epoch, self.assigned) = (JOIN_EPOCH, Assignment::new());
        } else if error != ErrorCode::UNRELEASED_INSTANCE_ID {
            return retry(error);
        }
        Ok(Progress::Retry(error))
    }

    fn work(&mut self, cx: &mut Context<'_>) -> Option<Pipeline> {
        let owned = cx.ledger.ownership.owned(self.number).iter();
        let active: Vec<_> = owned.filter(|it| it.0 == Role::Active).map(|it| it.1).collect();
        if self.profile.group == GroupType::Share {
            self.step = Step::Consume;
            return self.consumer.pipeline(cx, &self.profile.member_id, &active);
        }
        let partition = (!active.is_empty()).then(|| pick(cx.random, &active))?;
        Some(self.commit(cx, partition))
    }

    fn commit(&mut self, cx: &mut Context<'_>, partition: Partition) -> Pipeline {
        let group = self.profile.group;
        let offset = cx.ledger.offsets.on_sent(cx.now, group, partition);
        self.step = Step::Commit { offset };
        let partitions = vec![OffsetCommitRequestPartition {
            partition_index: partition.1,
            committed_offset: offset,
            ..Default::default()
        }];
        let name = partition.0.into();
        let request = OffsetCommitRequest {
            group_id: group_id(group).into(),
            generation_id_or_member_epoch: self.epoch,
            member_id: self.profile.member_id.clone(),
            group_instance_id: self.profile.instance_id.clone(),
            topics: vec![OffsetCommitRequestTopic { name, partitions, ..Default::default() }],
            ..Default::default()
        };
        Pipeline::new(Target::Leader(coordinator(group)), COMMIT_VERSION, &request)
    }

    fn on_commit(&self, cx: &mut Context<'_>, offset: i64, bytes: &Bytes) -> Outcome {
        let response = decode_response::<OffsetCommitRequest>(bytes, COMMIT_VERSION)?;
        let error = only(&only(&response.topics)?.partitions)?.error_code;
        if error == ErrorCode::NONE {
            cx.ledger.ownership.on_accepted(self.number, cx.sent_at())?;
            cx.ledger.offsets.on_acknowledged(cx.now, offset);
        } else if error == ErrorCode::STALE_MEMBER_EPOCH || REMOVAL_ERRORS.contains(&error) {
            cx.ledger.offsets.on_rejected(offset);
        } else {
            return retry(error);
        }
        Ok(Progress::Continue)
    }
}

impl Actor<Ledger> for Member {
    fn next(&mut self, cx: &mut Context<'_>) -> Next {
        if let Step::Leave = self.step {
            return self.exit(cx);
        }
        if cx.phase == Phase::Shutdown {
            return self.leave(cx);
        }
        if cx.phase == Phase::Faults
            && let Some(next) = self.disturb(cx)
        {
            return next;
        }
        if self.revoke_at.take_if(|at| *at <= cx.now).is_some() {
            cx.ledger.ownership.on_revoked(self.number, &self.assigned);
            self.heartbeat_at = cx.now;
        }
        // After a stall, a zombie may try to commit before it learns that it is fenced.
        let must_heartbeat = self.heartbeat_at <= cx.now;
        if self.work_at <= cx.now && (!must_heartbeat || cx.random.chance(40)) {
            self.work_at = cx.now + cx.up_to_ms(300);
            if let Some(pipeline) = self.work(cx) {
                return Next::Send(pipeline);
            }
        }
        match must_heartbeat {
            true => Next::Send(self.heartbeat(cx)),
            false => Next::Sleep(Duration::from_millis(20)),
        }
    }

    fn on_responses(&mut self, cx: &mut Context<'_>, responses: &[Bytes]) -> Outcome {
        match self.step {
            Step::Heartbeat => self.on_heartbeat(cx, &responses[0]),
            Step::Commit { offset } => self.on_commit(cx, offset, &responses[0]),
            Step::Consume => self.consumer.on_response(cx, &responses[0]),
            Step::Leave => Ok(Progress::Continue),
        }
    }

    fn on_timeout(&mut self, cx: &mut Context<'_>) {
        if let Step::Consume = self.step {
            self.consumer.on_timeout(cx);
        }
    }
}
