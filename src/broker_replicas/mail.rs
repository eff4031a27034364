//! What this shard sends to others and to itself.

use std::collections::VecDeque;

use base::{ShardId, Spares, Token};
use io_api::{Effect, Effects, Lane};
use shard_messages::{
    AppendPartition, Appended, Fetched, GroupSpares, Message, Reply, Request, SessionPartition,
    SessionSlot,
};

/// A step on more partitions or request elements than this takes milliseconds.
pub const LARGE_STEP_ITEMS: usize = 1024;

/// Where the reply to a request goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Requester {
    pub shard: ShardId,
    pub id: Token,
}

/// Sends messages. One to the shard itself takes no lane: it is handled before the step ends. After
/// a large step, these wait for the end of the next turn, which serves what has arrived meanwhile.
/// So a large request is routed, executed and answered in separate turns, as it is when other
/// shards own its partitions.
#[derive(Debug)]
pub struct Mail {
    me: ShardId,
    local: VecDeque<Message>,
    /// The turns, including this one, that deliver no local message.
    paused_turns: u8,
    pub spares: SpareLists,
}

/// Vectors for the most frequent messages. The receiver of such a message recycles its vector.
#[derive(Debug, Default)]
pub struct SpareLists {
    pub appends: Spares<AppendPartition>,
    pub appended: Spares<Appended>,
    pub groups: GroupSpares,
    pub session_changes: Spares<(SessionSlot, Option<SessionPartition>)>,
    pub session_results: Spares<(SessionSlot, Fetched)>,
}

impl Mail {
    /// The mail of shard `me`.
    pub fn new(me: ShardId) -> Self {
        Self { me, local: VecDeque::new(), paused_turns: 0, spares: SpareLists::default() }
    }

    /// Sends a request to `to`.
    #[inline(always)]
    pub(crate) fn request(
        &mut self,
        effects: &mut Effects<Message>,
        to: ShardId,
        id: Token,
        body: Request,
    ) {
        if to == self.me {
            self.local.push_back(Message::Request { id, body });
        } else {
            effects.request(to, Message::Request { id, body });
        }
    }

    /// Replies to a request of `to`.
    #[inline(always)]
    pub(crate) fn reply(
        &mut self,
        effects: &mut Effects<Message>,
        to: ShardId,
        id: Token,
        body: Reply,
    ) {
        if to == self.me {
            self.local.push_back(Message::Reply { id, body });
        } else {
            effects.reply(to, Message::Reply { id, body });
        }
    }

    /// Sends a message that does not wake its receiver.
    #[inline]
    pub fn send_lazily(&mut self, effects: &mut Effects<Message>, to: ShardId, message: Message) {
        if to == self.me {
            self.local.push_back(message);
        } else {
            let is_request = matches!(message, Message::Request { .. });
            let lane = if is_request { Lane::Request } else { Lane::Reply };
            effects.push(Effect::Mesh { to, lane, is_lazy: true, message });
        }
    }

    pub fn has_local(&self) -> bool {
        !self.local.is_empty()
    }

    /// The next message of the shard to itself.
    #[inline]
    pub fn next_local(&mut self) -> Option<Message> {
        if self.paused_turns > 0 { None } else { self.local.pop_front() }
    }

    /// Notes a step on this many partitions or elements of a request whose connection is on `home`.
    pub fn charge_work(&mut self, home: ShardId, items: usize) {
        // A pause is not extended, or a large step in every turn would make it endless.
        if items > LARGE_STEP_ITEMS && home == self.me && self.paused_turns == 0 {
            self.paused_turns = 2;
        }
    }

    pub fn end_of_turn(&mut self) {
        self.paused_turns = self.paused_turns.saturating_sub(1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_to_the_own_shard_uses_no_lane() {
        let mut mail = Mail::new(ShardId(0));
        let mut effects = Effects::new();
        for bits in 0..3 {
            mail.request(&mut effects, ShardId(0), Token::from_bits(bits), Request::LogSizes);
        }
        assert!(effects.is_empty());
        assert!(mail.next_local().is_some());
    }
}
