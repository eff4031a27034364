//! Drives the connections of all bursts. A well-behaved client never gives up on a request, so a
//! request that hangs is a finding and not a reconnect.

use std::collections::BTreeMap;

use base::{Duration, Instant, Random};
use bytes::Bytes;
use metadata::Image;
use node::Message;
use protocol::{ErrorCode, FetchRequest, ProduceRequest, Records};
use sim_driver::{ClientSocket, World};

use crate::checkers::contiguity;
use crate::client::{Client, Disconnect};
use crate::cluster::actors::{OFFSETS_TOPIC, leader};
use crate::cluster::burst::{Burst, BurstRequest, Expected, Mix};
use crate::cluster::checkers::deadlines::Deadlines;
use crate::cluster::checkers::overload::Overload;
use crate::cluster::expected_state::ExpectedState;
use crate::cluster::limits::pick;
use crate::cluster::plan::{Focus, Plan};
use crate::cluster::requests::{FETCH_VERSION, PRODUCE_VERSION, Write};
use crate::ids::TopicPartition;
use crate::operations::decode_response;
use crate::violation::{Violation, ensure};
use crate::workload::SocketEvent;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Behaviour {
    Normal,
    /// Sends a piece of its requests at each tick.
    SendsSlowly,
    NeverReads,
}

#[derive(Debug)]
struct User {
    client: Client<BurstRequest>,
    burst: Burst,
    node: usize,
    /// The partitions of the burst's topic that the node led when the burst began.
    led: Vec<TopicPartition>,
    behaviour: Behaviour,
    /// When it disconnects, whatever is in flight or half sent.
    leaves_at: Option<Instant>,
    sent: i32,
    /// When it last sent or received a byte.
    active_at: Instant,
}

impl User {
    fn occupy(&self, deadlines: &mut Deadlines, now: Instant) {
        let timeout = self.client.oldest().map_or(Duration::ZERO, |request| request.timeout);
        deadlines.occupied(self.node, self.burst.mix, now + timeout);
    }
}

#[derive(Debug)]
pub(crate) struct Load {
    users: BTreeMap<ClientSocket, User>,
    brokers: Vec<usize>,
    rng: Random,
    pub(crate) deadlines: Deadlines,
    overload: Overload,
}

impl Load {
    pub(crate) fn new(plan: &Plan, rng: Random) -> Self {
        Self {
            users: BTreeMap::new(),
            brokers: plan.brokers(),
            rng,
            deadlines: Deadlines::new(plan),
            overload: Overload::new(plan.focus == Focus::Overload),
        }
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.users.is_empty()
    }

    pub(crate) fn check_stored(&self, state: &ExpectedState) -> Result<(), Violation> {
        self.overload.check_stored(state)
    }

    /// Connects the clients of a burst.
    pub(crate) fn start(
        &mut self,
        world: &mut World<Message>,
        image: &Image,
        state: &ExpectedState,
        burst: Burst,
    ) {
        world.note(format_args!("{burst:?}"), &[]);
        let (rng, now, topic) = (&mut self.rng, world.now(), &state.topics[burst.tp.0]);
        let responsible = match burst.mix {
            Mix::Groups => leader(image, (OFFSETS_TOPIC, 0)),
            _ => leader(image, (&topic.name, burst.tp.1 as i32)),
        };
        let node = burst.node.or(responsible).unwrap_or_else(|| pick(rng, &self.brokers));
        let led: Vec<TopicPartition> = (0..topic.partitions.len())
            .filter(|index| leader(image, (&topic.name, *index as i32)) == Some(node))
            .map(|index| (burst.tp.0, index))
            .collect();
        for _ in 0..burst.clients {
            let (behaviour, stays_ms) = match rng.below(4) {
                _ if !rng.chance(burst.misbehaving_percent) => (Behaviour::Normal, None),
                0 => (Behaviour::Normal, Some(rng.below(100))),
                1 => (Behaviour::SendsSlowly, None),
                2 => (Behaviour::SendsSlowly, Some(rng.below(200))),
                _ => (Behaviour::NeverReads, Some(rng.below(4_000))),
            };
            let mut client = Client::default();
            let socket = client.connect(world, node);
            let user = User {
                client,
                burst,
                node,
                led: led.clone(),
                behaviour,
                leaves_at: stays_ms.map(|ms| now + Duration::from_millis(ms)),
                sent: 0,
                active_at: now,
            };
            self.users.insert(socket, user);
        }
    }

    /// Ignores the sockets of other workloads.
    pub(crate) fn handle(
        &mut self,
        world: &mut World<Message>,
        state: &mut ExpectedState,
        socket: ClientSocket,
        event: &SocketEvent,
    ) -> Result<(), Violation> {
        let Some(mut user) = self.users.remove(&socket) else { return Ok(()) };
        user.active_at = world.now();
        user.occupy(&mut self.deadlines, world.now());
        for (request, response) in user.client.handle(world, event)? {
            let checked = self.check_response(state, request, &response);
            checked.map_err(|it| Violation(format!("c{} at n{}: {it}", socket.0, user.node)))?;
        }
        match event {
            SocketEvent::Connected => {
                user.client.pause_reading(world, user.behaviour == Behaviour::NeverReads);
            }
            SocketEvent::Received(_) => {}
            SocketEvent::Closed(_) if user.leaves_at.is_some() => return Ok(()),
            SocketEvent::Closed(_) => return self.overload.disconnected(socket),
        }
        self.fill_pipeline(state, &mut user, world.now());
        if user.behaviour != Behaviour::SendsSlowly {
            user.client.flush(world);
        }
        if user.client.in_flight() == 0 {
            user.client.disconnect(world, Disconnect::Close);
        } else {
            self.users.insert(socket, user);
        }
        Ok(())
    }

    /// Sends for slow clients, disconnects those that leave early, and checks the others'
    /// deadlines.
    pub(crate) fn tick(&mut self, world: &mut World<Message>) -> Result<(), Violation> {
        let now = world.now();
        self.deadlines.set_in_flight(self.users.values().map(|it| it.client.in_flight()).sum());
        let leaves = |_: &_, user: &mut User| user.leaves_at.is_some_and(|at| at <= now);
        for (_, mut user) in self.users.extract_if(.., leaves) {
            let how = if self.rng.chance(50) { Disconnect::Reset } else { Disconnect::Close };
            user.client.disconnect(world, how);
        }
        for (&socket, user) in &mut self.users {
            if user.leaves_at.is_some() || user.client.has_unsent() {
                user.occupy(&mut self.deadlines, now);
            }
            if user.client.has_unsent() {
                user.client.flush_partly(world, &mut self.rng);
                user.active_at = now;
            } else if let Some(request) = user.client.oldest()
                && user.behaviour != Behaviour::NeverReads
            {
                self.deadlines.check(
                    now,
                    user.node,
                    socket,
                    user.burst.mix,
                    request,
                    user.active_at,
                )?;
            }
        }
        Ok(())
    }

    fn fill_pipeline(&mut self, state: &mut ExpectedState, user: &mut User, now: Instant) {
        let depth =
            if user.behaviour == Behaviour::NeverReads { usize::MAX } else { user.burst.depth };
        while user.sent < user.burst.requests && user.client.in_flight() < depth {
            let request = user.burst.request(user.sent, &user.led, state, &mut self.rng);
            user.sent += 1;
            state.requests += 1;
            if let Expected::Produce { writes, .. } = &request.expected
                && user.leaves_at.is_none()
            {
                self.overload.sent(writes);
            }
            let has_response = !matches!(request.expected, Expected::Produce { acks: 0, .. });
            user.client.enqueue(now, &request.frame.clone(), has_response.then_some(request));
        }
    }

    fn check_response(
        &self,
        state: &mut ExpectedState,
        request: BurstRequest,
        response: &Bytes,
    ) -> Result<(), Violation> {
        match request.expected {
            Expected::Produce { acks, writes } => {
                self.check_produce(state, acks, &writes, response)
            }
            Expected::Fetch { tp, from } => self.check_fetch(state, tp, from, response),
            Expected::Decodes { version, decode } => decode(response, version),
        }
    }

    fn check_produce(
        &self,
        state: &mut ExpectedState,
        acks: i16,
        writes: &[Write],
        response: &Bytes,
    ) -> Result<(), Violation> {
        let response = decode_response::<ProduceRequest>(response, PRODUCE_VERSION)?;
        for &Write { tp, batch, count } in writes {
            let mut results = response.responses.iter().flat_map(|it| &it.partition_responses);
            let result = results.find(|result| result.index as usize == tp.1);
            let result = result.ok_or_else(|| Violation(format!("no {tp:?} in {response:?}")))?;
            if result.error_code != ErrorCode::NONE {
                self.check_error("Produce", result.error_code)?;
            } else if acks == -1 {
                state.acknowledged += 1;
                let known = state.partition(tp);
                known.acknowledge(result.base_offset, batch, count)?;
            }
        }
        Ok(())
    }

    fn check_fetch(
        &self,
        state: &mut ExpectedState,
        tp: TopicPartition,
        from: i64,
        response: &Bytes,
    ) -> Result<(), Violation> {
        let response = decode_response::<FetchRequest>(response, FETCH_VERSION)?;
        let Some(result) = response.responses.first().and_then(|it| it.partitions.first()) else {
            return self.check_error("Fetch", response.error_code);
        };
        match (result.error_code, &result.records) {
            (ErrorCode::NONE, Some(Records::Bytes(records))) => {
                let found = contiguity::read(from, records, false)?;
                state.read += found.records.len() as u64;
                state.partition(tp).read(from, found.next, &found.records)
            }
            (ErrorCode::NONE, _) => Ok(()),
            // A deposed leader that does not know it yet may have a shorter log.
            (code @ ErrorCode::OFFSET_OUT_OF_RANGE, _) => self.overload.failed("Fetch", code),
            (code, _) => self.check_error("Fetch", code),
        }
    }

    fn check_error(&self, api: &str, code: ErrorCode) -> Result<(), Violation> {
        self.overload.failed(api, code)?;
        ensure(code.is_retriable(), || format!("{api} failed with {}", code.name()))
    }
}
