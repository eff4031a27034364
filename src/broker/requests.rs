//! The life of a request on its home shard: start, waiting for other shards, deadline, end.
//!
//! A request to another shard carries the token of the client's request as its id, and gets exactly
//! one final reply. The request's memory stays charged until all of those have come.

use api::{Part, SocketId};
use base::{Duration, Instant, ShardId, Token};
use bytes::Bytes;
use intercom::{Reply, Request};
use protocol::{ApiKey, RequestFrame};

use crate::apis;
use crate::shard::{Call, Io, Shard, Timer, Waiting};

/// How long a request waits for other shards unless it names a longer timeout. Clients give up
/// after the same time by default (`request.timeout.ms`).
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// How often deadlines are checked while requests are pending.
const DEADLINE_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Starting and waiting.
impl Shard {
    /// Runs the handler of an admitted request.
    pub(crate) fn start_request(&mut self, io: &mut Io<'_>, call: Token, frame: &RequestFrame) {
        let api_key = self.head(call).api_key;
        if let Err(error) = apis::handler_of(api_key)(self, io, call, frame) {
            self.refuse(io, call, &format!("{api_key} version {}: {error}", frame.version));
        }
        if let Some(state) = self.server.state_mut(call) {
            let elements = frame.decoded_elements().max(state.fetch_partitions);
            self.server.charge_elements(call, elements);
        }
    }

    /// The call waits for what this says.
    pub(crate) fn wait(&mut self, call: Token, waiting: Box<dyn Waiting>) {
        if let Some(state) = self.server.state_mut(call) {
            state.waiting = Some(waiting);
        }
    }

    /// Takes out what a call waits for; nothing when it is gone, or waits for nothing.
    pub(crate) fn take_waiting(&mut self, call: Token) -> Option<Box<dyn Waiting>> {
        self.server.state_mut(call)?.waiting.take()
    }

    /// Sends a request to a shard on behalf of a call.
    pub(crate) fn ask(&mut self, io: &mut Io<'_>, call: Token, to: ShardId, body: Request) {
        let state = self.server.state_mut(call).expect("only a pending request is sent on");
        state.shards |= bit_of(to);
        state.deadline = state.deadline.max(Some(io.now.mono + REQUEST_TIMEOUT));
        match &body {
            Request::Fetch(fetch) => {
                state.fetch_partitions += fetch.partitions.len();
                if let Some(watch) = &fetch.watch {
                    *self.watched_shards.entry(watch.connection).or_default() |= bit_of(to);
                }
            }
            Request::Group(_) => state.awaits_coordinator = true,
            _ => {}
        }
        self.server.hold(call);
        self.mail.request(io.effects, to, call, body);
        self.schedule_deadline_check(io);
    }

    /// A shard has replied to [`Shard::ask`].
    pub(crate) fn on_reply(&mut self, io: &mut Io<'_>, from: ShardId, call: Token, reply: Reply) {
        if let Reply::Parked { released_bytes } = reply {
            return self.server.release_bytes(call, released_bytes);
        }
        self.server.drop_hold(call);
        if let Some(waiting) = self.take_waiting(call) {
            waiting.answered(self, io, call, from, reply);
        }
    }
}

/// Deadlines.
impl Shard {
    /// The call is told when this time comes; an earlier time of it is forgotten.
    pub(crate) fn set_timer(&mut self, call: Token, at: Instant) {
        let Some(state) = self.server.state_mut(call) else { return };
        let replaced = state.timer.replace(self.timers.set(at, Timer::Call(call)));
        replaced.and_then(|timer| self.timers.cancel(timer));
    }

    /// Applies a request's `timeout_ms`. It bounds the wait for followers exactly. A request that
    /// waits only for this node's disk gets [`REQUEST_TIMEOUT`] at least.
    pub(crate) fn set_timeout(
        &mut self,
        io: &Io<'_>,
        call: Token,
        timeout_ms: i32,
        awaits_followers: bool,
    ) {
        let at = io.now.mono + Duration::from_millis(u64::try_from(timeout_ms).unwrap_or(0));
        if awaits_followers && self.view.as_ref().is_some_and(|it| it.image.brokers().len() > 1) {
            self.set_timer(call, at);
        } else if let Some(state) = self.server.state_mut(call) {
            state.deadline = Some(at);
        }
    }

    /// Ends the wait of a call that has a timeout response.
    pub(crate) fn time_out(&mut self, io: &mut Io<'_>, call: Token) {
        let Some(state) = self.server.state_mut(call) else { return };
        state.timer.take().and_then(|timer| self.timers.cancel(timer));
        if let Some(waiting) = state.waiting.take() {
            waiting.timed_out(self, io, call);
        }
    }

    /// Tells the shards that a call waits for to reply now. False if they were told before.
    pub(crate) fn expire(&mut self, io: &mut Io<'_>, call: Token) -> bool {
        let Some(state) = self.server.state_mut(call).filter(|it| !it.is_expired) else {
            return false;
        };
        state.is_expired = true;
        let shards = state.shards;
        self.send_expire(io, call, shards);
        true
    }

    /// Expires overdue calls, and ends long polls early whose memory other consumers wait for.
    pub(crate) fn check_deadlines(&mut self, io: &mut Io<'_>) {
        self.has_deadline_timer = false;
        let now = io.now.mono;
        // Decided up front: ending one request makes room for the first waiter, not for all.
        let pending = self.server.pending().map(|call| (call, self.server.blocks_others(call)));
        for (call, blocks_others) in pending.collect::<Vec<_>>() {
            self.schedule_deadline_check(io);
            let api_key = self.head(call).api_key;
            let state = self.server.state_mut(call).expect("it is pending");
            if state.timer.is_some() {
                if api_key == ApiKey::Fetch && blocks_others {
                    self.time_out(io, call);
                }
            } else if state.deadline.is_some_and(|deadline| deadline <= now) {
                // A coordinator has its own deadlines, and a rebalance may take minutes.
                state.deadline = (!state.awaits_coordinator).then(|| now + REQUEST_TIMEOUT);
                if api_key == ApiKey::Produce {
                    self.time_out(io, call);
                } else if !self.expire(io, call) {
                    self.refuse(io, call, &format!("{api_key} timed out inside the broker"));
                }
            }
        }
    }

    fn schedule_deadline_check(&mut self, io: &Io<'_>) {
        if !std::mem::replace(&mut self.has_deadline_timer, true) {
            self.timers.set(io.now.mono + DEADLINE_CHECK_INTERVAL, Timer::Deadlines);
        }
    }

    fn send_expire(&mut self, io: &mut Io<'_>, call: Token, shards: u64) {
        let all = (0..self.setup.data_shards).map(ShardId).chain([self.setup.quorum]);
        for to in all.filter(|shard| shards & bit_of(*shard) != 0) {
            self.mail.request(io.effects, to, call, Request::Expire);
        }
    }
}

/// Ending.
impl Shard {
    /// Answers a call with an encoded response; without parts, nothing is sent.
    pub(crate) fn answer(&mut self, io: &mut Io<'_>, call: Token, parts: Vec<Part>) {
        if let Some(state) = self.server.respond(call, parts) {
            self.clean_up(io, call, &state);
        }
    }

    /// Answers a call with the controller's response, which may throttle the connection.
    pub(crate) fn answer_forwarded(&mut self, io: &mut Io<'_>, call: Token, frame: Bytes) {
        if let Some(state) = self.server.respond_throttled(io.now.mono, call, frame) {
            self.clean_up(io, call, &state);
        }
    }

    /// Closes the connection of a call instead of answering it, and logs the reason.
    pub(crate) fn refuse(&mut self, io: &mut Io<'_>, call: Token, reason: &str) {
        if let Some(state) = self.server.reject(io.now.mono, call, Some(reason), io.effects) {
            self.clean_up(io, call, &state);
        }
    }

    /// Closes the connection of a call instead of answering it.
    pub(crate) fn close_connection_of(&mut self, io: &mut Io<'_>, call: Token) {
        if let Some(state) = self.server.reject(io.now.mono, call, None, io.effects) {
            self.clean_up(io, call, &state);
        }
    }

    /// A client's connection is gone.
    pub(crate) fn abandon_requests(&mut self, io: &mut Io<'_>, socket: SocketId) {
        for (call, state) in self.server.closed(socket) {
            self.clean_up(io, call, &state);
        }
        // A watch outlives its fetch when another shard had records first.
        let watched = self.watched_shards.remove(&socket).unwrap_or(0);
        for to in (0..self.setup.data_shards).map(ShardId).filter(|it| watched & bit_of(*it) != 0) {
            self.mail.request(io.effects, to, Token::NONE, Request::Unwatch(socket));
        }
    }

    fn clean_up(&mut self, io: &mut Io<'_>, call: Token, state: &Call) {
        state.timer.and_then(|timer| self.timers.cancel(timer));
        if self.server.is_held(call) {
            self.send_expire(io, call, state.shards);
        }
    }
}

/// Shards may share a bit: one that is told to expire a request that it lacks does nothing.
fn bit_of(shard: ShardId) -> u64 {
    1 << (u32::from(shard.0) % u64::BITS)
}
