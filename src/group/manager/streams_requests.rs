//! The coordinator's requests for streams groups. A join may replace an empty classic group.

use base::SortedSet;
use coordinator::Turn;
use protocol::{Str, StreamsGroupHeartbeatRequest as Request};

use super::GroupManager;
use crate::membership::assignment::{JOIN_EPOCH, STATIC_LEAVE_EPOCH};
use crate::membership::error::HeartbeatError;
use crate::message::{
    GroupEnvelope, GroupReply, StreamsHeartbeatReply, own, streams_heartbeat_error,
};
use crate::streams::describe::describe;
use crate::streams::group::Streams;
use crate::streams::heartbeat::{heartbeat, prepare_leave};
use crate::streams::request::Heartbeat;
use crate::turn::{Machine, context};

impl GroupManager {
    /// Handles StreamsGroupHeartbeat. An error changes nothing.
    pub(crate) fn streams_heartbeat(
        &mut self,
        turn: &mut Turn<'_, impl Machine>,
        envelope: &GroupEnvelope,
        request: &Request,
    ) -> GroupReply {
        match self.try_streams_heartbeat(turn, envelope, request) {
            Ok(reply) => GroupReply::StreamsHeartbeat(Box::new(reply)),
            Err(HeartbeatError(code, text)) => streams_heartbeat_error(code, Some(text.into())),
        }
    }

    pub(crate) fn streams_describe(&self, turn: &Turn<'_, impl Machine>, id: &Str) -> GroupReply {
        GroupReply::StreamsDescribe(Box::new(describe(&self.streams, context(turn, id))))
    }

    fn try_streams_heartbeat(
        &mut self,
        turn: &mut Turn<'_, impl Machine>,
        envelope: &GroupEnvelope,
        request: &Request,
    ) -> Result<StreamsHeartbeatReply, HeartbeatError> {
        let beat = Heartbeat::read(envelope, request)?;
        let (id, member) = (own(&request.group_id), &beat.member_id);
        let cx = context(turn, &id);
        self.check_type::<Streams>(&id, request.member_epoch)?;
        if request.member_epoch >= JOIN_EPOCH {
            let (reply, timer) = heartbeat(&mut self.streams, cx, &beat)?;
            self.write_group::<Streams>(turn, cx)?;
            self.streams.renew_session(cx, member, timer);
            return Ok(reply);
        }
        let reply = prepare_leave(&mut self.streams, cx, &beat)?;
        if request.member_epoch == STATIC_LEAVE_EPOCH {
            self.streams.reserve(turn, cx, member)?;
        } else {
            self.remove_members(turn, cx, &SortedSet::from([member.clone()]), "member left")?;
        }
        Ok(reply)
    }
}
