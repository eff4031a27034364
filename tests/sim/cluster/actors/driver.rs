//! Runs an [`Actor`]: routes its pipelines, has a client for each node, and times out its requests.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use base::{Duration, Instant};
use bytes::Bytes;
use metadata::Image;
use node::Message;
use protocol::ErrorCode;
use sim_driver::{ClientSocket, World};

use super::actor::{Actor, Context, Exchange, Next, Partition, Pipeline, Progress, Target, leader};
use crate::client::{Client, Disconnect};
use crate::violation::Violation;
use crate::workload::SocketEvent;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(4);
const RETRY_BACKOFF_MS_MAX: u64 = 200;

struct InFlight {
    exchange: Exchange,
    responses: Vec<Bytes>,
}

pub(super) struct Driver<L> {
    actor: Box<dyn Actor<L>>,
    /// By node.
    clients: BTreeMap<usize, Client<()>>,
    /// Cached until an error.
    leaders: BTreeMap<Partition, usize>,
    in_flight: Option<InFlight>,
    wake_at: Instant,
    last_error: ErrorCode,
    has_exited: bool,
}

impl<L> fmt::Debug for Driver<L> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{:?} (last error {})", self.actor, self.last_error)
    }
}

impl<L> Driver<L> {
    pub(super) fn new(actor: Box<dyn Actor<L>>, wake_at: Instant) -> Self {
        Self {
            actor,
            clients: BTreeMap::new(),
            leaders: BTreeMap::new(),
            in_flight: None,
            wake_at,
            last_error: ErrorCode::NONE,
            has_exited: false,
        }
    }

    pub(super) fn owns(&self, socket: ClientSocket) -> bool {
        self.clients.values().any(|client| client.owns(socket))
    }

    pub(super) fn has_exited(&self) -> bool {
        self.has_exited
    }

    pub(super) fn poll(&mut self, world: &mut World<Message>, cx: &mut Context<'_, L>) {
        if let Some(pipeline) = &self.in_flight
            && let Some(client) = self.clients.get_mut(&pipeline.exchange.node)
            && client.has_timed_out(cx.now, REQUEST_TIMEOUT)
        {
            let was_sent = client.peer().is_some();
            client.disconnect(world, Disconnect::Close);
            self.abandon(was_sent, cx);
        }
        while self.in_flight.is_none() && self.wake_at <= cx.now && !self.has_exited {
            match self.actor.next(cx) {
                Next::Send(pipeline) => self.send(world, pipeline, cx),
                Next::Sleep(duration) => self.wake_at = cx.now + duration,
                Next::Exit => {
                    for client in self.clients.values_mut() {
                        client.disconnect(world, Disconnect::Close);
                    }
                    self.has_exited = true;
                }
            }
        }
    }

    /// Handles an event of one of its sockets.
    pub(super) fn on_socket(
        &mut self,
        world: &mut World<Message>,
        socket: ClientSocket,
        event: &SocketEvent,
        cx: &mut Context<'_, L>,
    ) -> Result<(), Violation> {
        let client = self.clients.values_mut().find(|client| client.owns(socket));
        let client = client.expect("the driver owns the socket");
        let (is_waiting, was_sent) = (client.in_flight() > 0, client.peer().is_some());
        let responses = client.handle(world, event)?;
        let Some(pipeline) = self.in_flight.as_mut().filter(|_| is_waiting) else { return Ok(()) };
        pipeline.responses.extend(responses.into_iter().map(|((), response)| response));
        if matches!(event, SocketEvent::Closed(_)) {
            self.abandon(was_sent, cx);
        } else if let Some(pipeline) = self.in_flight.take_if(|_| client.in_flight() == 0) {
            cx.exchange = Some(pipeline.exchange);
            let outcome = self.actor.on_responses(cx, &pipeline.responses);
            world.note(format_args!("c{} completes its pipeline: {outcome:?}", socket.0), &[]);
            match outcome.map_err(|violation| Violation(format!("{violation}; in {self:?}")))? {
                Progress::Continue => {}
                Progress::Retry(code) => self.back_off(code, cx),
            }
        }
        Ok(())
    }

    fn send(&mut self, world: &mut World<Message>, pipeline: Pipeline, cx: &mut Context<'_, L>) {
        assert!(!pipeline.frames.is_empty(), "{:?} sent an empty pipeline", self.actor);
        let Some(node) = self.route(pipeline.target, cx.image) else {
            return self.back_off(ErrorCode::LEADER_NOT_AVAILABLE, cx);
        };
        let client = self.clients.entry(node).or_default();
        let socket = client.socket().unwrap_or_else(|| client.connect(world, node));
        world.note(format_args!("c{} sends to n{node}: {:?}", socket.0, self.actor), &[]);
        pipeline.frames.iter().for_each(|frame| client.enqueue(cx.now, frame, Some(())));
        client.flush(world);
        let exchange = Exchange { node, sent_at: cx.now, image: Arc::clone(cx.image) };
        self.in_flight = Some(InFlight { exchange, responses: Vec::new() });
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

    /// Gives up on the pipeline in flight, whose connection has ended.
    fn abandon(&mut self, was_sent: bool, cx: &mut Context<'_, L>) {
        cx.exchange = self.in_flight.take().filter(|_| was_sent).map(|pipeline| pipeline.exchange);
        self.actor.on_timeout(cx);
        self.back_off(ErrorCode::NETWORK_EXCEPTION, cx);
    }

    fn back_off(&mut self, error: ErrorCode, cx: &mut Context<'_, L>) {
        self.last_error = error;
        self.leaders.clear();
        self.wake_at = cx.now + cx.up_to_ms(RETRY_BACKOFF_MS_MAX);
    }
}
