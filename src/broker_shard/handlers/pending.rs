//! Client requests that wait on their home shard: their parts on other shards and their deadlines.
//!
//! A request to another shard carries the token of the client's request as its id, and gets exactly
//! one final reply. The request's memory stays charged until all of those have come. A
//! notification has neither an id nor a reply.

use std::collections::VecDeque;

use base::{Duration, Instant, Map, MemoryAccount, ShardId, SharedMemory, TimerId, Timers, Token};
use broker_replicas::context::Context;
use bytes::Bytes;
use io_api::{Part, SocketId};
use network::{Class, Routing, Server, ServerSettings};
use shard_messages::{AppendResult, Progress, Reply, Request};
use smart_default::SmartDefault;

/// How long a request waits for other shards unless it names a longer timeout. Clients give up
/// after the same time by default (`request.timeout.ms`).
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// How often deadlines are checked while requests are pending.
const DEADLINE_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// A long poll of this size leaves the request budget at once, and a smaller one when others wait.
const WIDE_POLL_BYTES: usize = 16 << 10;
/// What a shard borrows at a time for its long polls.
const POLL_CHUNK_BYTES: usize = 256 << 10;

/// The requests of a shard's connections. `C` is the continuation of a handler that waits.
#[derive(Debug)]
pub(super) struct PendingRequests<C> {
    server: Server<Pending<C>>,
    timers: Timers<Token>,
    next_deadline_check: Option<Instant>,
    /// Requests that the last deadline check has timed out.
    overdue: VecDeque<Token>,
    awaiting_metadata: Vec<Token>,
    /// The shards at which each connection may have left a delayed fetch.
    delayed_fetches: Map<SocketId, ShardSet>,
    /// Idle consumers can hold much memory for long, which must not keep other requests waiting.
    long_polls: MemoryAccount,
}

#[derive(Debug, SmartDefault)]
pub(super) struct Pending<C> {
    continuation: Option<C>,
    /// When it times out.
    timeout: Option<Instant>,
    /// Set once the timeout comes before the next deadline check. Most requests end earlier.
    timer: Option<TimerId>,
    /// When it stops waiting for other shards, unless it has a timeout.
    deadline: Option<Instant>,
    /// The shards that were sent a part of it.
    shards: ShardSet,
    /// Whether those were told to reply now.
    is_expired: bool,
    /// Partitions that it reads. Those of a fetch session are not in the frame.
    fetch_partitions: usize,
    /// Its charge in [`PendingRequests::long_polls`]. `None` unless it has waited for records.
    poll_bytes: Option<usize>,
    /// What its running computation has added to its charge.
    computation_bytes: usize,
}

/// A bit for each shard. Shards may share a bit: one ignores messages about requests that it lacks.
#[derive(Clone, Copy, Debug, Default)]
struct ShardSet(u64);

impl ShardSet {
    fn insert(&mut self, shard: ShardId) {
        self.0 |= Self::bit(shard);
    }

    fn contains(self, shard: ShardId) -> bool {
        self.0 & Self::bit(shard) != 0
    }

    fn bit(shard: ShardId) -> u64 {
        1 << (u32::from(shard.0) % u64::BITS)
    }
}

/// Waiting.
impl<C> PendingRequests<C> {
    pub(super) fn new(settings: ServerSettings, long_polls: &SharedMemory) -> Self {
        Self {
            server: Server::new(settings),
            timers: Timers::default(),
            next_deadline_check: None,
            overdue: VecDeque::new(),
            awaiting_metadata: Vec::new(),
            delayed_fetches: Map::default(),
            long_polls: long_polls.account(POLL_CHUNK_BYTES),
        }
    }

    /// The memory of long polls that no pending request accounts for. Followers always have some.
    pub(super) fn leaked_poll_bytes(&self) -> usize {
        self.long_polls.used() - self.server.states().filter_map(|it| it.poll_bytes).sum::<usize>()
    }

    pub(super) fn server(&self) -> &Server<Pending<C>> {
        &self.server
    }

    /// For socket events and admission. Requests end through this type, which cleans up after them.
    pub(super) fn server_mut(&mut self) -> &mut Server<Pending<C>> {
        &mut self.server
    }

    /// Charges the decoded form of a request that is still pending.
    pub(super) fn charge_decoded(&mut self, id: Token, elements: usize) {
        if let Some(state) = self.server.state_mut(id) {
            let (elements, is_polling) =
                (elements.max(state.fetch_partitions), state.poll_bytes.is_some());
            self.server.charge_elements(id, elements);
            if is_polling && self.server.charged_bytes(id) >= WIDE_POLL_BYTES {
                self.leave_request_budget(id);
            }
        }
    }

    /// Moves the charge of a long poll to the memory for those. Returns false if that has no room.
    #[inline(never)]
    fn leave_request_budget(&mut self, id: Token) -> bool {
        let bytes = self.server.charged_bytes(id);
        let Some(poll_bytes) = self.server.state_mut(id).and_then(|it| it.poll_bytes.as_mut())
        else {
            return false;
        };
        let has_room = self.long_polls.try_charge(bytes);
        if has_room {
            *poll_bytes += bytes;
            self.server.release_bytes(id, bytes);
        }
        has_room
    }

    pub(super) fn count_partitions(&mut self, id: Token, count: usize) {
        if let Some(state) = self.server.state_mut(id) {
            state.fetch_partitions += count;
        }
    }

    pub(super) fn wait(&mut self, id: Token, continuation: C) {
        if let Some(state) = self.server.state_mut(id) {
            state.continuation = Some(continuation);
        }
    }

    /// `None` if the request has ended.
    pub(super) fn take_continuation(&mut self, id: Token) -> Option<C> {
        self.server.state_mut(id)?.continuation.take()
    }

    pub(super) fn start_computation(&mut self, id: Token, elements: usize) {
        let bytes = self.server.start_computation(id, elements);
        self.server.state_mut(id).expect("the request is pending").computation_bytes = bytes;
    }

    /// Accounts for the end of a computation, and returns the continuation that awaits it.
    pub(super) fn on_computed(&mut self, id: Token) -> Option<C> {
        let bytes = self.server.state_mut(id).map_or(0, |it| it.computation_bytes);
        self.server.release_bytes(id, bytes);
        self.server.drop_hold(id);
        self.take_continuation(id)
    }

    pub(super) fn await_metadata(&mut self, id: Token) {
        self.awaiting_metadata.push(id);
    }

    pub(super) fn take_awaiting_metadata(&mut self) -> Vec<Token> {
        std::mem::take(&mut self.awaiting_metadata)
    }

    /// Sends a part of a request to a shard.
    #[inline(always)]
    pub(super) fn send(
        &mut self,
        cx: &mut Context<'_>,
        id: Token,
        to: ShardId,
        body: Request,
        has_reply: bool,
    ) {
        let state = self.server.state_mut(id).expect("the request is pending");
        state.shards.insert(to);
        state.deadline = state.deadline.max(Some(cx.now.mono + REQUEST_TIMEOUT));
        if let Request::Session(fetch) = &body {
            state.fetch_partitions += fetch.changes.len();
        } else if let Request::Fetch(fetch) = &body {
            state.fetch_partitions += fetch.partitions.len();
            if let Some(delay) = &fetch.delay {
                self.delayed_fetches.entry(delay.connection).or_default().insert(to);
            }
        }
        if let Request::Session(fetch) = &body {
            let has_changes = !fetch.changes.is_empty();
            self.server.count_session_route(cx.now.mono, id, (cx.setup.shard, to), has_changes);
        } else if to != cx.setup.quorum {
            self.server.count_route(cx.now.mono, id, cx.setup.shard, to);
        }
        if has_reply {
            self.server.hold(id);
        }
        cx.request(to, if has_reply { id } else { Token::NONE }, body);
        self.next_deadline_check.get_or_insert(cx.now.mono + DEADLINE_CHECK_INTERVAL);
    }

    /// Ignores an id that is not that of a client's request.
    pub(super) fn on_progress(&mut self, id: Token, progress: &Progress) {
        match *progress {
            Progress::Parked { released_bytes } => self.server.release_bytes(id, released_bytes),
            Progress::Append(times) => self.server.set_append_times(id, times),
        }
    }

    /// Accounts for a shard's final reply, and returns the continuation that is to handle it.
    #[inline]
    pub(super) fn on_reply(&mut self, now: Instant, id: Token, reply: &Reply) -> Option<C> {
        self.server.drop_hold(id);
        // The stages of a Produce are those of the owner that replies last.
        if let Reply::Append(AppendResult { times: Some(times), .. }) = reply
            && self.server.is_timed(now, id)
            && !self.server.is_held(id)
        {
            self.server.set_append_times(id, *times);
        }
        self.take_continuation(id)
    }
}

/// Deadlines.
impl<C> PendingRequests<C> {
    pub(super) fn timer(&mut self, id: Token) -> Option<Instant> {
        self.server.state_mut(id)?.timeout
    }

    pub(super) fn set_timer(&mut self, id: Token, at: Instant) {
        let Some(state) = self.server.state_mut(id) else { return };
        state.timer.take().and_then(|timer| self.timers.cancel(timer));
        state.timeout = Some(at);
        if self.next_deadline_check.is_none_or(|check| at < check) {
            state.timer = Some(self.timers.set(at, id));
        }
    }

    /// The request waits for records until `at`.
    pub(super) fn ensure_timer(&mut self, now: Instant, id: Token, at: Instant) {
        // A fetch whose owners are all quiet has sent nothing that would start the checks.
        self.next_deadline_check.get_or_insert(now + DEADLINE_CHECK_INTERVAL);
        let Some(state) = self.server.state_mut(id).filter(|it| it.timeout.is_none()) else {
            return;
        };
        state.poll_bytes.get_or_insert(0);
        self.set_timer(id, at);
        if self.server.charged_bytes(id) >= WIDE_POLL_BYTES {
            self.leave_request_budget(id);
        }
    }

    /// Sending a part extends the deadline to at least [`REQUEST_TIMEOUT`].
    pub(super) fn set_deadline(&mut self, id: Token, at: Instant) {
        if let Some(state) = self.server.state_mut(id) {
            state.deadline = Some(at);
        }
    }

    #[inline]
    pub(super) fn next_timer(&self, now: Instant) -> Option<Instant> {
        let all = [self.timers.next_at(), self.next_deadline_check, self.server.next_timer(now)];
        Instant::earliest(all)
    }

    /// The next request that is to send its timeout response.
    pub(super) fn next_timed_out(&mut self, cx: &mut Context<'_>) -> Option<(Token, C)> {
        if self.next_deadline_check.take_if(|at| *at <= cx.now.mono).is_some() {
            self.check_deadlines(cx);
        }
        loop {
            let id = self.overdue.pop_front().or_else(|| self.timers.expired(cx.now.mono))?;
            let Some(state) = self.server.state_mut(id) else { continue };
            state.timeout = None;
            state.timer.take().and_then(|timer| self.timers.cancel(timer));
            if let Some(continuation) = state.continuation.take() {
                return Some((id, continuation));
            }
        }
    }

    /// Tells the shards that have parts of a request to reply now. False if they were told before.
    pub(super) fn expire(&mut self, cx: &mut Context<'_>, id: Token) -> bool {
        let Some(state) = self.server.state_mut(id).filter(|it| !it.is_expired) else {
            return false;
        };
        state.is_expired = true;
        send_expire(cx, id, state.shards);
        true
    }

    /// Expires overdue requests, and ends long polls that must keep memory which others wait for.
    fn check_deadlines(&mut self, cx: &mut Context<'_>) {
        let now = cx.now.mono;
        // The first poll that leaves would hide the shortage from the others.
        let pending = self.server.pending().map(|id| (id, self.server.blocks_others(id)));
        for (id, blocks_others) in Vec::from_iter(pending) {
            self.next_deadline_check = Some(now + DEADLINE_CHECK_INTERVAL);
            let api = self.server.context(id).expect("the request is pending").api;
            let state = self.server.state_mut(id).expect("the request is pending");
            if let Some(at) = state.timeout {
                if state.timer.is_none() {
                    self.set_timer(id, at);
                }
                if api.class == Class::Fetch && blocks_others && !self.leave_request_budget(id) {
                    self.overdue.push_back(id);
                }
            } else if state.deadline.is_some_and(|deadline| deadline <= now) {
                // A coordinator has its own deadlines, and a rebalance may take minutes.
                state.deadline =
                    (api.routing != Routing::Coordinator).then(|| now + REQUEST_TIMEOUT);
                if api.class == Class::Produce {
                    self.overdue.push_back(id);
                } else if !self.expire(cx, id) {
                    self.close(cx, id, Some(&format!("{} timed out inside the broker", api.key)));
                }
            }
        }
    }
}

/// Ending.
impl<C> PendingRequests<C> {
    /// Without parts, nothing is sent.
    pub(super) fn respond(&mut self, cx: &mut Context<'_>, id: Token, mut parts: Vec<Part>) {
        self.server.apply_quotas(cx.now.mono, id, &mut parts);
        if let Some(state) = self.server.respond(cx.now.mono, id, parts) {
            self.clean_up(cx, id, &state);
        }
    }

    /// The continuation of a request that the next one on its connection has ended.
    #[inline]
    pub(super) fn next_superseded(&mut self, cx: &mut Context<'_>) -> Option<C> {
        let (id, state) = self.server.next_superseded()?;
        self.clean_up(cx, id, &state);
        Some(state.continuation.expect("a pending request waits"))
    }

    /// Responds, and mutes the connection for the response's throttle time.
    pub(super) fn respond_throttled(&mut self, cx: &mut Context<'_>, id: Token, frame: Bytes) {
        if let Some(state) = self.server.respond_counted(cx.now.mono, id, frame) {
            self.clean_up(cx, id, &state);
        }
    }

    /// Closes the request's connection instead of responding.
    pub(super) fn close(&mut self, cx: &mut Context<'_>, id: Token, reason: Option<&str>) {
        if let Some(state) = self.server.reject(cx.now.mono, id, reason, cx.effects) {
            self.clean_up(cx, id, &state);
        }
    }

    pub(super) fn disconnected(&mut self, cx: &mut Context<'_>, socket: SocketId) {
        for (id, state) in self.server.closed(cx.now.mono, socket) {
            self.clean_up(cx, id, &state);
        }
        // A delayed fetch outlives its request when another shard had records first.
        let shards = self.delayed_fetches.remove(&socket).unwrap_or_default();
        for to in (0..cx.setup.data_shards).map(ShardId).filter(|it| shards.contains(*it)) {
            cx.request(to, Token::NONE, Request::CancelDelayedFetch(socket));
        }
    }

    #[inline]
    fn clean_up(&mut self, cx: &mut Context<'_>, id: Token, state: &Pending<C>) {
        state.timer.and_then(|timer| self.timers.cancel(timer));
        if let Some(bytes @ 1..) = state.poll_bytes {
            self.long_polls.release(bytes);
        }
        if self.server.is_held(id) {
            send_expire(cx, id, state.shards);
        }
    }
}

#[cold]
fn send_expire(cx: &mut Context<'_>, id: Token, shards: ShardSet) {
    let all = (0..cx.setup.data_shards).map(ShardId).chain([cx.setup.quorum]);
    for to in all.filter(|shard| shards.contains(*shard)) {
        cx.request(to, id, Request::Expire);
    }
}
