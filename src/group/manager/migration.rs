//! The operations on consumer groups that can change a group's type: members join or leave.
//!
//! | from | when | to |
//! |---|---|---|
//! | classic | a member joins with ConsumerGroupHeartbeat | consumer |
//! | consumer | only classic members remain | classic |
//! | consumer or streams, empty | a member joins with JoinGroup | classic |
//!
//! A conversion is one atomic write. The offsets stay as they are.

use acl::Grants;
use base::{SortedSet, Uuid};
use coordinator::{KeyValue, Turn};
use protocol::{
    ConsumerGroupHeartbeatRequest as Request, ConsumerGroupHeartbeatResponse as Response,
    ErrorCode, JoinGroupResponse, Str,
};

use super::GroupManager;
use crate::classic::group::Group;
use crate::classic::join::Join;
use crate::classic::record::{group_metadata, new_group_metadata};
use crate::consumer::group::Consumer;
use crate::consumer::{classic, convert, heartbeat};
use crate::membership::assignment::{JOIN_EPOCH, STATIC_LEAVE_EPOCH};
use crate::membership::error::HeartbeatError;
use crate::membership::groups::Context;
use crate::membership::sessions::RebalanceTimer;
use crate::message::{GroupEnvelope, own};
use crate::turn::{Machine, context};

/// A stored classic group loads as stable. If it needs a rebalance, its record therefore gets a
/// generation that no member has, which makes them rejoin after a failover. The gap leaves room for
/// the generations that join phases hand out before the next record is written.
const GENERATION_GAP: i32 = 1_000;

impl GroupManager {
    /// Handles ConsumerGroupHeartbeat. An error changes nothing.
    pub(crate) fn consumer_heartbeat(
        &mut self,
        turn: &mut Turn<'_, impl Machine>,
        envelope: &GroupEnvelope,
        request: &Request,
        grants: &Grants,
    ) -> Result<Response, HeartbeatError> {
        heartbeat::validate(self.consumers.config(), envelope.version, request)?;
        if let Some((id, member)) = heartbeat::steady_member(&self.consumers, envelope, request) {
            let (groups, cx) = (&mut self.consumers, context(turn, &id));
            return Ok(heartbeat::steady_heartbeat(
                groups,
                cx,
                (envelope, request, grants),
                member,
            ));
        }
        let id = own(&request.group_id);
        let cx = context(turn, &id);
        self.check_type::<Consumer>(&id, request.member_epoch)?;
        if request.member_epoch < JOIN_EPOCH {
            return Ok(self.consumer_leave(turn, cx, request)?);
        }
        let member = match request.member_id.is_empty() {
            true => Uuid::random(&mut self.random).to_string().into(),
            false => own(&request.member_id),
        };
        let upgrades = self.classic.get(&id).is_some();
        if upgrades {
            self.stage_upgrade(cx, request)?;
        }
        let (response, timer) =
            heartbeat::heartbeat(&mut self.consumers, cx, envelope, request, &member, grants)
                .inspect_err(|_| self.consumers.discard(cx))?;
        self.write_group::<Consumer>(turn, cx)?;
        if upgrades {
            self.consumers.start_sessions(cx);
        }
        self.consumers.renew_session(cx, &member, timer);
        Ok(response)
    }

    /// Handles JoinGroup for a consumer group with members.
    pub(super) fn join_consumer_group(
        &mut self,
        turn: &mut Turn<'_, impl Machine>,
        join: &Join,
    ) -> Result<JoinGroupResponse, ErrorCode> {
        let cx = context(turn, &join.group_id);
        let was_mixed = !self.consumers.group(cx).has_only_classic_members();
        let mut response = classic::join(&mut self.consumers, cx, &mut self.random, join)?;
        self.consumers.write(turn, cx, [None, None])?;
        self.consumers.renew_session(cx, &response.member_id, RebalanceTimer::Restart);
        // A static member may have replaced the last one that used the consumer protocol.
        if was_mixed && self.downgrade(turn, cx, false) {
            response.protocol_name.clone_from(&self.classic.latest()[cx.id].protocol_name);
        }
        Ok(response)
    }

    /// Converts a consumer group in which only classic members remain besides `members`.
    pub(super) fn downgrade_without(
        &mut self,
        turn: &mut Turn<'_, impl Machine>,
        cx: Context<'_>,
        members: &SortedSet<Str>,
    ) -> bool {
        if self.consumers.get(cx.id).is_none() {
            return false;
        }
        // The removals stay staged, unless a downgrade does not fit into a batch.
        members.iter().for_each(|member| self.consumers.remove_member(cx, member));
        self.downgrade(turn, cx, true)
    }

    /// Replaces an empty group of another type with an empty classic group.
    pub(super) fn downgrade_empty(
        &mut self,
        turn: &mut Turn<'_, impl Machine>,
        id: &Str,
    ) -> Result<(), ErrorCode> {
        let group = Group::new(Some(turn.date_ms()));
        self.replace_with_classic(turn, id, new_group_metadata(id, &group), group)
    }

    fn consumer_leave(
        &mut self,
        turn: &mut Turn<'_, impl Machine>,
        cx: Context<'_>,
        request: &Request,
    ) -> Result<Response, ErrorCode> {
        let (id, member_epoch) = (own(&request.member_id), request.member_epoch);
        self.consumers.group(cx).roster().identify(&id, request.instance_id.as_ref())?;
        if member_epoch == STATIC_LEAVE_EPOCH {
            self.consumers.reserve(turn, cx, &id)?;
        } else {
            self.remove_members(turn, cx, &SortedSet::from([id.clone()]), "member left")?;
        }
        Ok(Response { member_id: Some(id), member_epoch, ..Default::default() })
    }

    fn stage_upgrade(&mut self, cx: Context<'_>, request: &Request) -> Result<(), HeartbeatError> {
        let (group, config) = (&self.classic.latest()[cx.id], self.consumers.config());
        let upgrade = match group.members().len() {
            0 => return Ok(()),
            _ if !config.allows_upgrade => Err("group.consumer.migration.policy forbids it"),
            size if size > config.membership.size_max => Err("it exceeds group.consumer.max.size"),
            _ => convert::upgrade(group, cx.image),
        };
        let (changes, is_unsettled) = upgrade.map_err(|reason| {
            let message = format!("cannot convert the classic group: {reason}");
            HeartbeatError(ErrorCode::GROUP_ID_NOT_FOUND, message)
        })?;
        // An additional member with topics bumps the epoch itself.
        let is_additional = group.member(&request.member_id).is_none()
            && request.instance_id.as_ref().is_none_or(|it| group.static_member(it).is_none());
        let has_topics = request.subscribed_topic_names.as_ref().is_some_and(|it| !it.is_empty());
        self.consumers.stage(cx, changes);
        self.consumers.update_epoch(cx, is_unsettled && !(is_additional && has_topics));
        Ok(())
    }

    /// Converts the group, with its staged changes, if it has only classic members.
    fn downgrade(
        &mut self,
        turn: &mut Turn<'_, impl Machine>,
        cx: Context<'_>,
        has_shrunk: bool,
    ) -> bool {
        let group = self.consumers.group(cx);
        let is_allowed = group.has_only_classic_members()
            && self.consumers.config().allows_downgrade
            && group.members().len() <= self.classic.config().group_size_max;
        let converted = is_allowed.then(|| convert::downgrade(group, cx.image, cx.now.wall_ms));
        let Some(mut converted) = converted.flatten() else { return false };
        let must_rebalance = has_shrunk || !group.is_stable();
        if must_rebalance {
            converted.generation = group.epoch().saturating_add(GENERATION_GAP);
        }
        let record = group_metadata(cx.id, &converted, |_, member| member.assignment.clone());
        converted.generation = group.epoch();
        if self.replace_with_classic(turn, cx.id, record, converted).is_err() {
            return false;
        }
        if must_rebalance {
            self.classic.rebalance(turn, cx.id, "converted from a consumer group");
        }
        true
    }

    fn replace_with_classic(
        &mut self,
        turn: &mut Turn<'_, impl Machine>,
        id: &Str,
        record: KeyValue,
        group: Group,
    ) -> Result<(), ErrorCode> {
        let (cx, kind) = (context(turn, id), self.find(id).map_or("", |it| it.kind()));
        self.owner(id).delete(turn, cx, Some(record))?;
        tracing::info!(group = ?id, "converted {kind} group to classic group");
        self.classic.insert(turn, id, group);
        Ok(())
    }
}
