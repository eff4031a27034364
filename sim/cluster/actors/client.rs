//! Runs an [`Actor`]: routes its calls, keeps its connections, and times out its requests.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use base::{Duration, Instant};
use bytes::{Bytes, BytesMut};
use fakeworld::{ClientSocket, World, WorldEvent};
use metadata::Image;
use node::Message;
use protocol::ErrorCode;

use super::actor::{Actor, Call, Context, Exchange, Next, Partition, Progress, Target, leader};
use crate::history::Violation;
use crate::simulation::PORT;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(4);
const RETRY_BACKOFF_MS_MAX: u64 = 200;

struct InFlight {
    socket: ClientSocket,
    requests: Vec<Bytes>,
    responses: Vec<Bytes>,
    buffer: BytesMut,
    deadline: Instant,
    exchange: Exchange,
    is_sent: bool,
}

pub(super) struct Client<L> {
    actor: Box<dyn Actor<L>>,
    /// By node.
    sockets: BTreeMap<usize, ClientSocket>,
    /// Cached until an error.
    leaders: BTreeMap<Partition, usize>,
    in_flight: Option<InFlight>,
    wake_at: Instant,
    last_error: ErrorCode,
    has_exited: bool,
}

impl<L> fmt::Debug for Client<L> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{:?} (last error {})", self.actor, self.last_error)
    }
}

impl<L> Client<L> {
    pub(super) fn new(actor: Box<dyn Actor<L>>, wake_at: Instant) -> Self {
        Self {
            actor,
            sockets: BTreeMap::new(),
            leaders: BTreeMap::new(),
            in_flight: None,
            wake_at,
            last_error: ErrorCode::NONE,
            has_exited: false,
        }
    }

    pub(super) fn owns(&self, socket: ClientSocket) -> bool {
        self.sockets.values().any(|own| *own == socket)
    }

    pub(super) fn has_exited(&self) -> bool {
        self.has_exited
    }

    pub(super) fn poll(&mut self, world: &mut World<Message>, cx: &mut Context<'_, L>) {
        if let Some(InFlight { socket, deadline, .. }) = self.in_flight
            && deadline <= cx.now
        {
            world.close(socket, false);
            self.on_closed(socket, cx);
        }
        while self.in_flight.is_none() && self.wake_at <= cx.now && !self.has_exited {
            match self.actor.next(cx) {
                Next::Call(call) => self.send(world, call, cx),
                Next::Sleep(duration) => self.wake_at = cx.now + duration,
                Next::Exit => {
                    self.sockets.values().for_each(|socket| world.close(*socket, false));
                    self.has_exited = true;
                }
            }
        }
    }

    /// Handles an event of one of its sockets.
    pub(super) fn on_event(
        &mut self,
        world: &mut World<Message>,
        event: &WorldEvent,
        cx: &mut Context<'_, L>,
    ) -> Result<(), Violation> {
        match event {
            WorldEvent::Connected(_) => self.flush(world),
            WorldEvent::Received(_, bytes) => self.on_received(world, bytes, cx)?,
            WorldEvent::Closed(socket, _) => self.on_closed(*socket, cx),
            WorldEvent::Timer(_) | WorldEvent::Exited(..) => {}
        }
        Ok(())
    }

    fn send(&mut self, world: &mut World<Message>, call: Call, cx: &mut Context<'_, L>) {
        let Some(node) = self.route(call.target, cx.image) else {
            return self.back_off(ErrorCode::LEADER_NOT_AVAILABLE, cx);
        };
        let is_connected = self.sockets.contains_key(&node);
        let socket = *self.sockets.entry(node).or_insert_with(|| world.connect(node, PORT));
        world.note(format_args!("c{} calls n{node}: {:?}", socket.0, self.actor), &[]);
        self.in_flight = Some(InFlight {
            socket,
            requests: call.frames,
            responses: Vec::new(),
            buffer: BytesMut::new(),
            deadline: cx.now + REQUEST_TIMEOUT,
            exchange: Exchange { node, sent_at: cx.now, image: Arc::clone(cx.image) },
            is_sent: false,
        });
        if is_connected {
            self.flush(world);
        }
    }

    fn route(&mut self, target: Target, image: &Image) -> Option<usize> {
        match target {
            Target::Node(node) => Some(node),
            Target::Leader(partition) => {
                Some(*self.leaders.entry(partition).or_insert(leader(image, partition)?))
            }
            Target::CurrentLeader(partition) => leader(image, partition),
        }
    }

    fn flush(&mut self, world: &mut World<Message>) {
        let call = self.in_flight.as_mut().expect("only a call opens a connection");
        call.is_sent = true;
        world.send(call.socket, call.requests.concat().into());
    }

    fn on_received(
        &mut self,
        world: &mut World<Message>,
        bytes: &Bytes,
        cx: &mut Context<'_, L>,
    ) -> Result<(), Violation> {
        let call = self
            .in_flight
            .as_mut()
            .ok_or_else(|| Violation("an unrequested response".to_owned()))?;
        call.buffer.extend_from_slice(bytes);
        while let Some(prefix) = call.buffer.first_chunk()
            && let length = 4 + u32::from_be_bytes(*prefix) as usize
            && call.buffer.len() >= length
        {
            call.responses.push(call.buffer.split_to(length).freeze().slice(4..));
        }
        let Some(call) = self.in_flight.take_if(|it| it.responses.len() == it.requests.len())
        else {
            return Ok(());
        };
        cx.exchange = Some(call.exchange);
        let outcome = self.actor.on_responses(cx, &call.responses);
        world.note(format_args!("c{} completes its call: {outcome:?}", call.socket.0), &[]);
        match outcome.map_err(|violation| Violation(format!("{violation}; in {self:?}")))? {
            Progress::Continue => {}
            Progress::Retry(code) => self.back_off(code, cx),
        }
        Ok(())
    }

    fn on_closed(&mut self, socket: ClientSocket, cx: &mut Context<'_, L>) {
        self.sockets.retain(|_, own| *own != socket);
        if let Some(call) = self.in_flight.take_if(|call| call.socket == socket) {
            cx.exchange = call.is_sent.then_some(call.exchange);
            self.actor.on_timeout(cx);
            self.back_off(ErrorCode::NETWORK_EXCEPTION, cx);
        }
    }

    fn back_off(&mut self, error: ErrorCode, cx: &mut Context<'_, L>) {
        self.last_error = error;
        self.leaders.clear();
        self.wake_at = cx.now + cx.up_to_ms(RETRY_BACKOFF_MS_MAX);
    }
}
