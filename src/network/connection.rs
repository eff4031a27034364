//! One inbound connection: admission of its next request, and the order of its responses.

use std::collections::VecDeque;
use std::sync::Arc;

use base::{Duration, Instant, Token};
use bytes::{BufMut, Bytes, BytesMut};
use io_api::{Effects, Part, SocketEffect, SocketId};
use sasl::ServerSession;

use crate::activity::Activity;
use crate::arrivals::Arrivals;
use crate::budget::{Account, MemoryBudget, Need, Ticket, Tier};
use crate::class::{Class, HEADER_PREFIX_BYTES, lists_all_topics};
use crate::context::Client;
use crate::frames::{FrameError, Frames};
use crate::identity::Identity;
use crate::limits::{Limits, READ_AHEAD_BYTES_MIN};
use crate::locality::{Locality, Route};
use crate::metrics::{Delivery, Kind, RequestMetrics};
use crate::table::ApiTable;
use crate::throttling::Mute;

/// The largest request that is not bulk.
const LIGHT_BYTES_MAX: usize = 64 << 10;
/// Bookkeeping of one request on all shards, beside its frame and its decoded elements.
const REQUEST_OVERHEAD_BYTES: usize = 1 << 10;
/// Admin requests are decoded later and elsewhere, so their decoded form and response are
/// estimated from the frame, up to a limit.
const ADMIN_EXPANSION: usize = 32;
const ADMIN_EXPANSION_BYTES_MAX: usize = 32 << 20;
/// A frame that takes longer to arrive moves to the slow tier if others need its reservation.
const DEMOTE_AFTER: Duration = Duration::from_millis(100);
/// A peer makes progress when it has moved this fraction of the memory that it holds.
const PROGRESS_DIVISOR: usize = 64;
/// Checks without progress after which a peer that holds needed memory has stalled.
const STALL_CHECKS: u8 = 50;
/// Checks without progress after which a peer that holds more than [`HUGE_BYTES`] has stalled.
const HUGE_STALL_CHECKS: u8 = 15;
const HUGE_BYTES: usize = 16 << 20;

/// The memory claim of the next request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Claim {
    pub(crate) account: Account,
    pub(crate) cost: usize,
    length: usize,
    /// Whether its response will be large, so that small requests must not queue behind it.
    is_listing: bool,
}

/// How far the next request is on its way in.
#[derive(Clone, Copy, Debug)]
enum Admission {
    /// Nothing is claimed.
    None,
    AwaitingMemory(Claim, Ticket),
    /// Memory is reserved for the whole frame, so it can always be received to its end.
    Receiving(Claim),
    AwaitingStart(Claim, Ticket),
    Admitted(Claim),
}

/// Where a connection is in its life.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    Open,
    /// The server has closed it; earlier responses are still being sent.
    Closing,
    /// The peer has closed it; some of its buffered requests have yet to run.
    Draining,
}

/// What [`Connection::poll`] found.
#[derive(Debug)]
pub(crate) enum Poll {
    Request(Bytes, Claim),
    /// A frame for the SASL session. Nothing follows until [`Connection::respond_to_login`].
    Login(Bytes, Claim),
    /// Bytes, memory or a response must come first.
    Pending,
    /// It has had its share of this turn.
    NextTurn,
}

#[derive(Debug)]
struct InFlight {
    request: Token,
    claim: Claim,
    /// Whether the connection's next request ends it.
    is_open_ended: bool,
    /// Whether it stays pending when the socket closes.
    outlives_socket: bool,
    /// The request after it waits while this many are in flight.
    depth: u16,
    /// Set once the request is answered; without parts for `acks=0`.
    response: Option<(Vec<Part>, Unsent)>,
}

/// A response that the kernel has not taken completely.
#[derive(Clone, Copy, Debug)]
struct Unsent {
    account: Account,
    wire_bytes: usize,
    memory_bytes: usize,
    delivery: Delivery,
}

impl Unsent {
    #[inline(always)]
    fn charge(
        account: Account,
        parts: &[Part],
        delivery: Delivery,
        budget: &mut MemoryBudget,
    ) -> Self {
        let mut unsent =
            Self { account, wire_bytes: 0, memory_bytes: size_of_val(parts), delivery };
        for part in parts {
            unsent.wire_bytes += part.len();
            if let Part::Bytes(bytes) = part {
                unsent.memory_bytes += bytes.len();
            }
        }
        budget.charge(account, unsent.memory_bytes);
        budget.add_work(account, unsent.memory_bytes);
        unsent
    }
}

#[derive(Debug)]
pub(crate) struct Connection {
    pub(crate) socket: SocketId,
    pub(crate) client: Arc<Client>,
    /// When the frame that [`Connection::poll`] returned last became complete.
    pub(crate) received_at: Instant,
    /// When a wait that the client has caused last ended: a quota's delay, a long poll, or unread
    /// responses. The time of a request that was held back starts then.
    pub(crate) resumed_at: Instant,
    pub(crate) opened_at: Instant,
    /// When its last Produce or Fetch request was received.
    pub(crate) used_at: Instant,
    /// When the socket last took bytes, or got room for them.
    sent_at: Instant,
    pub(crate) listener: u16,
    pub(crate) identity: Identity,
    pub(crate) activity: Activity,
    /// Set while a quota keeps its next request from starting.
    pub(crate) muted: Option<Mute>,
    pub(crate) locality: Locality,
    /// Set on a SASL listener.
    pub(crate) session: Option<Box<ServerSession>>,
    /// Whether a request has ended without a response, as those with `acks=0` do.
    pub(crate) skips_responses: bool,
    awaits_login: bool,
    stage: Stage,
    frames: Frames,
    arrivals: Arrivals,
    admission: Admission,
    /// When the next request got its reservation.
    reserved_at: Instant,
    read_ahead_bytes: usize,
    in_flight: VecDeque<InFlight>,
    in_flight_bytes: usize,
    outbox: Vec<Part>,
    unsent: VecDeque<Unsent>,
    unsent_bytes: usize,
    started_in_turn: usize,
    wants_bytes: bool,
    is_paused: bool,
    last_active: Instant,
    progress_bytes: usize,
    stalled_checks: u8,
}

/// Requests.
impl Connection {
    pub(crate) fn new(socket: SocketId, listener: u16, client: Client, now: Instant) -> Self {
        Self {
            socket,
            client: Arc::new(client),
            received_at: now,
            resumed_at: now,
            opened_at: now,
            used_at: now,
            sent_at: now,
            listener,
            identity: Identity::CLIENT,
            activity: Activity::default(),
            muted: None,
            locality: Locality::default(),
            session: None,
            skips_responses: false,
            awaits_login: false,
            stage: Stage::Open,
            frames: Frames::default(),
            arrivals: Arrivals::default(),
            admission: Admission::None,
            reserved_at: now,
            read_ahead_bytes: 0,
            in_flight: VecDeque::new(),
            in_flight_bytes: 0,
            outbox: Vec::new(),
            unsent: VecDeque::new(),
            unsent_bytes: 0,
            started_in_turn: 0,
            wants_bytes: true,
            is_paused: false,
            last_active: now,
            progress_bytes: 0,
            stalled_checks: 0,
        }
    }

    #[inline]
    pub(crate) fn receive_window(&self, budget: &MemoryBudget) -> usize {
        let reserved = match self.admission {
            Admission::Receiving(claim) => self.frames.missing_bytes(claim.length),
            _ => 0,
        };
        reserved + budget.read_ahead_room().max(READ_AHEAD_BYTES_MIN)
    }

    #[inline]
    pub(crate) fn received(&mut self, now: Instant, bytes: Bytes) {
        if self.stage == Stage::Open {
            self.last_active = now;
            let has_waiting = match self.admission {
                Admission::Receiving(claim) => self.frames.missing_bytes(claim.length) == 0,
                _ => self.frames.held_bytes() > 0,
            };
            self.arrivals.record(now, bytes.len(), has_waiting);
            self.progress_bytes += bytes.len();
            self.frames.push(bytes);
        }
    }

    pub(crate) fn unmute(&mut self, now: Instant) {
        (self.muted, self.resumed_at) = (None, now);
    }

    /// The budget has granted what the connection was queued for.
    pub(crate) fn granted(&mut self, now: Instant) {
        match self.admission {
            Admission::AwaitingMemory(claim, _) => self.reserved(now, claim),
            Admission::AwaitingStart(claim, _) => self.admission = Admission::Admitted(claim),
            other => unreachable!("{other:?} is in no queue"),
        }
    }

    /// False if [`Connection::poll`] would find no request and change nothing.
    #[inline]
    pub(crate) fn needs_poll(&self) -> bool {
        self.frames.held_bytes() > 0
            || !self.wants_bytes
            || !matches!(self.admission, Admission::None)
    }

    /// Takes the next request if it may start. The caller takes over its claim.
    #[inline]
    pub(crate) fn poll(
        &mut self,
        now: Instant,
        own: Token,
        (apis, frame_bytes_max): (&ApiTable, i32),
        budget: &mut MemoryBudget,
    ) -> Result<Poll, FrameError> {
        if self.frames.held_bytes() == 0 && matches!(self.admission, Admission::None) {
            self.wants_bytes = true;
            self.recount_read_ahead(budget);
            return Ok(Poll::Pending);
        }
        self.poll_frames(now, own, (apis, frame_bytes_max), budget)
    }

    #[inline(never)]
    fn poll_frames(
        &mut self,
        now: Instant,
        own: Token,
        (apis, frame_bytes_max): (&ApiTable, i32),
        budget: &mut MemoryBudget,
    ) -> Result<Poll, FrameError> {
        let allowance = if budget.read_ahead_room() > 0 {
            budget.limits.read_ahead_bytes
        } else {
            READ_AHEAD_BYTES_MIN
        };
        self.wants_bytes = self.frames.held_bytes() < allowance;
        let mut poll = Poll::Pending;
        if let Admission::AwaitingMemory(mut claim, ticket) = self.admission
            && claim.account.tier == Tier::Bulk
            && !claim.is_listing
            && self.is_light(claim.length)
        {
            budget.withdraw(claim.account, ticket);
            claim.account.tier = Tier::Light;
            self.claim(now, own, claim, budget);
        }
        if matches!(self.admission, Admission::None) && self.stage != Stage::Closing {
            match self.next_claim(apis, frame_bytes_max, &budget.limits)? {
                Some(_) if self.started_in_turn >= budget.limits.started_per_turn => {
                    poll = Poll::NextTurn
                }
                Some(claim) => self.claim(now, own, claim, budget),
                None => {}
            }
        }
        if let Admission::Receiving(claim) = self.admission {
            self.wants_bytes = self.frames.missing_bytes(claim.length) > 0;
            if !self.wants_bytes {
                self.admission = match budget.request(claim.account, Need::Start, own) {
                    Ok(()) => Admission::Admitted(claim),
                    Err(ticket) => Admission::AwaitingStart(claim, ticket),
                };
            }
        }
        if let Admission::Admitted(claim) = self.admission {
            let frame = self.frames.next(frame_bytes_max)?.expect("all of it has arrived");
            self.received_at = self.arrivals.take(self.frames.held_bytes());
            budget.commit(claim.account, claim.cost);
            self.admission = Admission::None;
            self.wants_bytes |= self.frames.held_bytes() == 0;
            self.awaits_login = self.session.as_ref().is_some_and(|it| !it.admits(now, &frame));
            poll = if self.awaits_login {
                Poll::Login(frame, claim)
            } else {
                Poll::Request(frame, claim)
            };
        }
        self.recount_read_ahead(budget);
        Ok(poll)
    }

    /// What the next request needs, once only memory keeps it from starting or from being read on.
    fn next_claim(
        &mut self,
        apis: &ApiTable,
        limit: i32,
        limits: &Limits,
    ) -> Result<Option<Claim>, FrameError> {
        if self.awaits_login {
            return Ok(None);
        }
        let login = self.session.as_ref().filter(|session| !session.is_authenticated());
        let limit = login.map_or(limit, |login| limit.min(login.listener().frame_bytes_max));
        let (length, (class, response_bytes)) = match self.frames.peek(limit, HEADER_PREFIX_BYTES) {
            Ok(Some((length, _))) if login.is_some() => (length, (Class::Handshake, 0)),
            Ok(Some((length, prefix))) => (length, apis.classify(prefix, &self.client)),
            Err(error) if self.in_flight.is_empty() => return Err(error),
            Ok(None) | Err(_) => return Ok(None),
        };
        // A request sees the effects of all earlier ones. Only appends keep their order while they
        // overlap, because lanes and partition queues do.
        let may_start = self.in_flight.back().is_none_or(|last| {
            (class, last.claim.account.class) == (Class::Produce, Class::Produce)
                && self.in_flight.len() < limits.in_flight.min(last.depth.into())
                && self.in_flight_bytes < limits.in_flight_bytes
        });
        let may_start = may_start && !(self.locality.is_moving() && self.stage == Stage::Open);
        // A claimed length reserves nothing until the peer has filled its read-ahead.
        let reads_ahead = self.wants_bytes && self.frames.missing_bytes(length) > 0;
        if !may_start
            || reads_ahead
            || self.muted.is_some()
            || self.unsent_bytes > limits.unsent_bytes
        {
            return Ok(None);
        }
        let is_listing = class == Class::Query
            && length < READ_AHEAD_BYTES_MIN
            && self.frames.peek(limit, length)?.is_some_and(|(_, frame)| lists_all_topics(frame));
        let tier = if self.is_light(length) && !is_listing { Tier::Light } else { Tier::Bulk };
        let mut cost = length + REQUEST_OVERHEAD_BYTES + response_bytes;
        if class == Class::Controller {
            cost += (length * ADMIN_EXPANSION).min(ADMIN_EXPANSION_BYTES_MAX);
        }
        Ok(Some(Claim { account: Account { class, tier }, cost, length, is_listing }))
    }

    fn is_light(&self, length: usize) -> bool {
        length <= LIGHT_BYTES_MAX && self.in_flight.is_empty() && self.unsent_bytes == 0
    }

    #[inline(always)]
    fn claim(&mut self, now: Instant, own: Token, mut claim: Claim, budget: &mut MemoryBudget) {
        if budget.is_oversized(claim.cost) {
            claim.account.tier = Tier::Slow;
        }
        match budget.request(claim.account, Need::Memory(claim.cost), own) {
            Ok(()) => self.reserved(now, claim),
            Err(ticket) => self.admission = Admission::AwaitingMemory(claim, ticket),
        }
    }

    /// Whether a frame arrives slowly into a reservation that quicker clients wait for.
    pub(crate) fn delays_others(&self, now: Instant, budget: &MemoryBudget) -> bool {
        matches!(self.admission, Admission::Receiving(Claim { account, .. })
            if account.tier != Tier::Slow
                && now.since(self.reserved_at) >= DEMOTE_AFTER
                && budget.is_exhausted(account))
    }

    /// Gives the reservation back, keeps what has arrived, and queues in the slow tier.
    pub(crate) fn demote(&mut self, now: Instant, own: Token, budget: &mut MemoryBudget) {
        let Admission::Receiving(mut claim) = self.admission else { return };
        if budget.can_demote(self.frames.held_bytes(), self.stalled_checks > 0) {
            budget.cancel_reservation(claim.account, claim.cost);
            claim.account.tier = Tier::Slow;
            self.claim(now, own, claim, budget);
            if matches!(self.admission, Admission::AwaitingMemory(..)) {
                self.frames.shrink();
            }
            self.recount_read_ahead(budget);
        }
    }

    #[inline(always)]
    fn reserved(&mut self, now: Instant, claim: Claim) {
        self.reserved_at = now;
        if self.frames.missing_bytes(claim.length) == 0 {
            self.admission = Admission::Admitted(claim);
        } else {
            self.frames.reserve(claim.length);
            self.admission = Admission::Receiving(claim);
        }
    }

    #[inline]
    fn recount_read_ahead(&mut self, budget: &mut MemoryBudget) {
        let now = match self.admission {
            Admission::None | Admission::AwaitingMemory(..) => self.frames.pinned_bytes(),
            Admission::Receiving(claim)
            | Admission::AwaitingStart(claim, _)
            | Admission::Admitted(claim) => self.frames.held_bytes().saturating_sub(claim.length),
        };
        budget.recount_read_ahead(std::mem::replace(&mut self.read_ahead_bytes, now), now);
    }

    /// The request that [`Connection::poll`] returned has this token.
    #[inline]
    pub(crate) fn started(&mut self, request: Token, claim: Claim) {
        let (is_open_ended, depth, response) = (false, u16::MAX, None);
        self.in_flight.push_back(InFlight {
            request,
            claim,
            is_open_ended,
            outlives_socket: false,
            depth,
            response,
        });
        self.in_flight_bytes += claim.length;
        self.started_in_turn += 1;
        if matches!(claim.account.class, Class::Produce | Class::Fetch) {
            self.used_at = self.received_at;
        }
        if claim.account.class == Class::Fetch {
            // A consumer's fetch session is on this shard, even if the connection also produces.
            self.locality.pin();
        }
    }

    /// Keeps a request in flight when the socket closes.
    pub(crate) fn let_outlive_socket(&mut self, request: Token) {
        let own = self.in_flight.iter_mut().filter(|it| it.request == request);
        own.for_each(|it| it.outlives_socket = true);
    }

    /// Makes the next request wait while `depth` are in flight.
    #[inline]
    pub(crate) fn limit_pipelining(&mut self, depth: u16) {
        self.in_flight.back_mut().expect("a request has just started").depth = depth;
    }
}

/// Responses.
impl Connection {
    /// Queues a response behind those of earlier requests, and charges its memory.
    pub(crate) fn respond(
        &mut self,
        request: Token,
        delivery: Delivery,
        parts: Vec<Part>,
        budget: &mut MemoryBudget,
    ) {
        let parts = if self.stage == Stage::Open { parts } else { Vec::new() };
        let index = (0..self.in_flight.len()).find(|it| self.in_flight[*it].request == request);
        let index = index.expect("a pending request is in flight on its connection");
        let unsent = Unsent::charge(self.in_flight[index].claim.account, &parts, delivery, budget);
        if delivery.kind.is_some_and(Kind::is_long_poll) {
            self.resumed_at = delivery.queued;
        }
        if index > 0 {
            self.in_flight[index].response = Some((parts, unsent));
            return;
        }
        let mut first = Some((parts, unsent));
        while let Some((parts, mut unsent)) = first {
            unsent.delivery.queued = delivery.queued;
            self.in_flight_bytes -= self.in_flight.pop_front().map_or(0, |slot| slot.claim.length);
            self.queue_response(parts, unsent);
            first = self.in_flight.front_mut().and_then(|slot| slot.response.take());
        }
    }

    /// Lets the next request end the only one in flight.
    pub(crate) fn set_open_ended(&mut self) {
        assert_eq!(self.in_flight.len(), 1, "only Produce requests overlap");
        self.in_flight[0].is_open_ended = true;
    }

    #[inline]
    pub(crate) fn is_streaming(&self) -> bool {
        self.in_flight.front().is_some_and(|it| it.is_open_ended)
    }

    /// Ends the open-ended request, once the next one has begun to arrive.
    #[inline]
    pub(crate) fn take_superseded(&mut self) -> Option<Token> {
        let has_next = self.frames.held_bytes() > 0;
        let ended = self.in_flight.pop_front_if(|it| it.is_open_ended && has_next)?;
        self.in_flight_bytes -= ended.claim.length;
        Some(ended.request)
    }

    /// Queues a response to the open-ended request, which stays in flight.
    pub(crate) fn respond_and_continue(&mut self, parts: Vec<Part>, budget: &mut MemoryBudget) {
        let first = self.in_flight.front().filter(|it| it.is_open_ended);
        let account = first.expect("the request is open-ended").claim.account;
        if self.stage == Stage::Open {
            let unsent = Unsent::charge(account, &parts, Delivery::UNMEASURED, budget);
            self.queue_response(parts, unsent);
        }
    }

    fn queue_response(&mut self, parts: Vec<Part>, unsent: Unsent) {
        if parts.is_empty() {
            self.skips_responses = true;
            return;
        }
        self.unsent_bytes += unsent.wire_bytes;
        self.unsent.push_back(unsent);
        if self.outbox.is_empty() {
            self.outbox = parts;
        } else {
            self.outbox.extend(parts);
        }
    }

    /// Answers [`Poll::Login`]. A SASL request starts only after all earlier responses.
    pub(crate) fn respond_to_login(&mut self, response: Bytes, budget: &mut MemoryBudget) {
        self.awaits_login = false;
        if !response.is_empty() {
            let account = Account { class: Class::Handshake, tier: Tier::Light };
            let bytes = response.len();
            budget.charge(account, bytes);
            self.unsent_bytes += bytes;
            self.unsent.push_back(Unsent {
                account,
                wire_bytes: bytes,
                memory_bytes: bytes,
                delivery: Delivery::UNMEASURED,
            });
            self.outbox.push(Part::Bytes(response));
        }
    }

    /// The kernel has taken more. Returns whether that may unblock the next request.
    pub(crate) fn sent(
        &mut self,
        now: Instant,
        mut bytes: usize,
        budget: &mut MemoryBudget,
        metrics: &mut RequestMetrics,
    ) -> bool {
        let was_blocked = self.unsent_bytes > budget.limits.unsent_bytes;
        if was_blocked {
            self.resumed_at = now;
        }
        (self.last_active, self.sent_at) = (now, now);
        self.progress_bytes += bytes;
        self.unsent_bytes = self.unsent_bytes.saturating_sub(bytes);
        while let Some(done) = self.unsent.pop_front_if(|first| first.wire_bytes <= bytes) {
            bytes -= done.wire_bytes;
            budget.release(done.account, done.memory_bytes);
            metrics.delivered(now, &done.delivery, &self.client);
        }
        if let Some(first) = self.unsent.front_mut() {
            first.wire_bytes -= bytes;
        }
        self.locality.is_moving()
            || (was_blocked && self.unsent_bytes <= budget.limits.unsent_bytes)
            || matches!(self.admission, Admission::AwaitingMemory(..))
    }

    /// The socket has been full until now.
    pub(crate) fn count_blocked_time(&mut self, now: Instant) {
        let since = std::mem::replace(&mut self.sent_at, now);
        for Unsent { delivery, .. } in &mut self.unsent {
            delivery.blocked_nanos += now.since(since.max(delivery.queued)).as_nanos() as u64;
        }
    }

    /// Sends the turn's responses, unpins the core's chunk, and pauses or resumes reading.
    pub(crate) fn end_of_turn<M>(&mut self, budget: &mut MemoryBudget, effects: &mut Effects<M>) {
        self.started_in_turn = 0;
        self.frames.settle();
        self.recount_read_ahead(budget);
        if self.stage != Stage::Open {
            return;
        }
        self.send(effects);
        let socket = self.socket;
        match (std::mem::replace(&mut self.is_paused, !self.wants_bytes), self.is_paused) {
            (false, true) => effects.socket(SocketEffect::PauseRead { socket }),
            (true, false) => effects.socket(SocketEffect::ResumeRead { socket }),
            _ => {}
        }
    }

    fn send<M>(&mut self, effects: &mut Effects<M>) {
        if !self.outbox.is_empty() {
            let parts = std::mem::take(&mut self.outbox);
            effects.socket(SocketEffect::Send { socket: self.socket, parts });
        }
    }
}

/// Ending.
impl Connection {
    pub(crate) fn stage(&self) -> Stage {
        self.stage
    }

    /// Once a moving connection has nothing in flight, releases its memory and returns its route.
    #[inline]
    pub(crate) fn detach(&mut self, budget: &mut MemoryBudget) -> Option<Route> {
        if !self.locality.is_moving() {
            return None;
        }
        let is_idle = self.in_flight.is_empty() && self.unsent.is_empty() && self.muted.is_none();
        if !is_idle || self.awaits_login || self.stage != Stage::Open {
            return None;
        }
        let route = self.locality.take_route()?;
        self.frames = self.take_input(budget);
        self.is_paused = false;
        self.activity.handle.leave_shard();
        Some(route)
    }

    /// Cancels a move whose requests in flight take too long, or returns its next deadline.
    pub(crate) fn on_move_deadline(&mut self, now: Instant) -> Option<Instant> {
        self.locality.on_deadline(now, self.frames.held_bytes() > 0)
    }

    pub(crate) fn last_active(&self) -> Instant {
        self.last_active
    }

    /// Since when nothing has moved, unless a request is in flight.
    pub(crate) fn idle_since(&self) -> Option<Instant> {
        self.in_flight.is_empty().then_some(self.last_active)
    }

    /// Whether the socket is gone and no request is left.
    pub(crate) fn is_drained(&self) -> bool {
        self.stage == Stage::Draining && self.in_flight.is_empty() && self.frames.held_bytes() == 0
    }

    /// One periodic check. Returns how the peer has stalled, if it holds memory that others wait
    /// for and has made no progress. Checks are counted, not time: this node may have been paused.
    pub(crate) fn check_stall(&mut self, budget: &MemoryBudget) -> Option<&'static str> {
        let is_needed = |account, bytes| {
            budget.is_exhausted(account) || (bytes > HUGE_BYTES && budget.is_any_exhausted())
        };
        let unsent = self.unsent.iter().filter(|it| is_needed(it.account, it.memory_bytes));
        let (held, reason) = match self.admission {
            Admission::Receiving(claim) if is_needed(claim.account, claim.cost) => {
                (claim.length, "the client does not send the rest of its request")
            }
            _ => (unsent.map(|it| it.memory_bytes).sum(), "the client does not read its responses"),
        };
        if self.progress_bytes >= held.div_ceil(PROGRESS_DIVISOR) {
            (self.progress_bytes, self.stalled_checks) = (0, 0);
            return None;
        }
        self.stalled_checks = self.stalled_checks.saturating_add(1);
        let limit = if held > HUGE_BYTES { HUGE_STALL_CHECKS } else { STALL_CHECKS };
        (self.stalled_checks >= limit).then_some(reason)
    }

    /// Starts nothing more, and closes the socket once the queued responses have left.
    pub(crate) fn close<M>(&mut self, budget: &mut MemoryBudget, effects: &mut Effects<M>) {
        self.take_input(budget);
        if self.stage == Stage::Open {
            self.stage = Stage::Closing;
            self.send(effects);
            effects.socket(SocketEffect::Close { socket: self.socket, flush: true });
        }
    }

    /// The socket is gone. Keeps the buffered frames that `keep` selects, releases all other
    /// memory, and returns the unanswered requests that end with it.
    pub(crate) fn closed(
        &mut self,
        now: Instant,
        budget: &mut MemoryBudget,
        keep: impl Fn(usize, &Bytes) -> bool,
        metrics: &mut RequestMetrics,
    ) -> Vec<Token> {
        let (mut input, mut kept) = (self.take_input(budget), BytesMut::new());
        for (index, frame) in std::iter::from_fn(|| input.next(i32::MAX).ok()?).enumerate() {
            if !self.awaits_login && keep(index, &frame) {
                kept.put_u32(u32::try_from(frame.len()).expect("it had such a length"));
                kept.put(frame);
            }
        }
        self.frames.push(kept.freeze());
        self.count_blocked_time(now);
        self.resumed_at = now;
        let mut unanswered = Vec::new();
        for slot in std::mem::take(&mut self.in_flight) {
            match slot.response {
                None if slot.outlives_socket => self.in_flight.push_back(slot),
                Some((_, mut unsent)) => {
                    unsent.delivery.queued = now;
                    self.unsent.push_back(unsent);
                }
                None => unanswered.push(slot.request),
            }
        }
        for unsent in self.unsent.drain(..) {
            budget.release(unsent.account, unsent.memory_bytes);
            metrics.delivered(now, &unsent.delivery, &self.client);
        }
        self.outbox.clear();
        self.activity.fetch_counter = None;
        self.in_flight_bytes = self.in_flight.iter().map(|it| it.claim.length).sum();
        (self.unsent_bytes, self.muted) = (0, None);
        self.stage = Stage::Draining;
        unanswered
    }

    /// Gives up the claim of the next request, and takes out what is buffered.
    fn take_input(&mut self, budget: &mut MemoryBudget) -> Frames {
        let admission = std::mem::replace(&mut self.admission, Admission::None);
        if let Admission::AwaitingMemory(claim, ticket) | Admission::AwaitingStart(claim, ticket) =
            admission
        {
            budget.withdraw(claim.account, ticket);
        }
        if let Admission::Receiving(claim)
        | Admission::AwaitingStart(claim, _)
        | Admission::Admitted(claim) = admission
        {
            budget.cancel_reservation(claim.account, claim.cost);
        }
        let input = std::mem::take(&mut self.frames);
        self.recount_read_ahead(budget);
        input
    }
}
