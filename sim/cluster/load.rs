//! Drives the connections of all bursts. A well-behaved client never gives up on a request, so a
//! request that hangs is a finding and not a reconnect.

use std::collections::{BTreeMap, VecDeque};

use base::{Duration, Instant, PartitionIndex, Random};
use bytes::{Bytes, BytesMut};
use fakeworld::{ClientSocket, World, WorldEvent};
use metadata::Image;
use node::Message;
use protocol::{ErrorCode, FetchRequest, ProduceRequest, Records};

use crate::checkers::dense;
use crate::cluster::book::Book;
use crate::cluster::burst::{Burst, Call, Expected, Mix};
use crate::cluster::checkers::deadlines::Deadlines;
use crate::cluster::checkers::overload::Overload;
use crate::cluster::limits::pick;
use crate::cluster::plan::{Focus, Plan};
use crate::cluster::requests::{FETCH_VERSION, PRODUCE_VERSION, Write};
use crate::history::{Place, Violation, ensure};
use crate::operations::reply;
use crate::simulation::PORT;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Behaviour {
    Normal,
    /// Sends a piece of its requests at each tick.
    SendsSlowly,
    NeverReads,
}

#[derive(Debug)]
struct Client {
    burst: Burst,
    node: usize,
    /// The partitions of the burst's topic that the node led when the burst began.
    led: Vec<Place>,
    behaviour: Behaviour,
    /// When it disconnects, whatever is in flight or half sent.
    leaves_at: Option<Instant>,
    sent: i32,
    in_flight: VecDeque<Call>,
    unsent: BytesMut,
    received: BytesMut,
    /// When it last sent or received a byte.
    active_at: Instant,
}

impl Client {
    fn occupy(&self, deadlines: &mut Deadlines, now: Instant) {
        let timeout = self.in_flight.front().map_or(Duration::ZERO, |call| call.timeout);
        deadlines.occupied(self.node, self.burst.mix, now + timeout);
    }
}

#[derive(Debug)]
pub(crate) struct Load {
    clients: BTreeMap<ClientSocket, Client>,
    brokers: Vec<usize>,
    dice: Random,
    pub(crate) deadlines: Deadlines,
    overload: Overload,
}

impl Load {
    pub(crate) fn new(plan: &Plan, dice: Random) -> Self {
        Self {
            clients: BTreeMap::new(),
            brokers: plan.brokers(),
            dice,
            deadlines: Deadlines::new(plan),
            overload: Overload::new(plan.focus == Focus::Overload),
        }
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.clients.is_empty()
    }

    pub(crate) fn check_stored(&self, book: &Book) -> Result<(), Violation> {
        self.overload.check_stored(book)
    }

    /// Connects the clients of a burst.
    pub(crate) fn start(
        &mut self,
        world: &mut World<Message>,
        image: &Image,
        book: &Book,
        burst: Burst,
    ) {
        world.note(format_args!("{burst:?}"), &[]);
        let (dice, now, topic) = (&mut self.dice, world.now(), &book.topics[burst.place.0]);
        let responsible = match burst.mix {
            Mix::Groups => leader(image, "__consumer_offsets", 0),
            _ => leader(image, &topic.name, burst.place.1),
        };
        let node = burst.node.or(responsible).unwrap_or_else(|| pick(dice, &self.brokers));
        let led: Vec<Place> = (0..topic.partitions.len())
            .filter(|index| leader(image, &topic.name, *index) == Some(node))
            .map(|index| (burst.place.0, index))
            .collect();
        for _ in 0..burst.clients {
            let (behaviour, stays_ms) = match dice.below(4) {
                _ if !dice.chance(burst.misbehaving_percent) => (Behaviour::Normal, None),
                0 => (Behaviour::Normal, Some(dice.below(100))),
                1 => (Behaviour::SendsSlowly, None),
                2 => (Behaviour::SendsSlowly, Some(dice.below(200))),
                _ => (Behaviour::NeverReads, Some(dice.below(4_000))),
            };
            let client = Client {
                burst,
                node,
                led: led.clone(),
                behaviour,
                leaves_at: stays_ms.map(|ms| now + Duration::from_millis(ms)),
                sent: 0,
                in_flight: VecDeque::new(),
                unsent: BytesMut::new(),
                received: BytesMut::new(),
                active_at: now,
            };
            self.clients.insert(world.connect(node, PORT), client);
        }
    }

    /// Handles an event of one of these connections. Returns false for any other event.
    pub(crate) fn handle(
        &mut self,
        world: &mut World<Message>,
        book: &mut Book,
        event: &WorldEvent,
    ) -> Result<bool, Violation> {
        let (WorldEvent::Connected(socket)
        | WorldEvent::Received(socket, _)
        | WorldEvent::Closed(socket, _)) = *event
        else {
            return Ok(false);
        };
        let Some(mut client) = self.clients.remove(&socket) else { return Ok(false) };
        client.active_at = world.now();
        client.occupy(&mut self.deadlines, world.now());
        match event {
            WorldEvent::Connected(_) => {
                world.set_paused(socket, client.behaviour == Behaviour::NeverReads)
            }
            WorldEvent::Received(_, bytes) => {
                client.received.extend_from_slice(bytes);
                while let Some(response) = next_frame(&mut client.received) {
                    let checked =
                        self.check_response(book, client.in_flight.pop_front(), &response);
                    checked.map_err(|it| {
                        Violation(format!("c{} at n{}: {it}", socket.0, client.node))
                    })?;
                }
            }
            _ if client.leaves_at.is_some() => return Ok(true),
            _ => return self.overload.disconnected(socket).map(|()| true),
        }
        self.fill_pipeline(book, &mut client);
        if client.behaviour != Behaviour::SendsSlowly && !client.unsent.is_empty() {
            world.send(socket, client.unsent.split().freeze());
        }
        if client.in_flight.is_empty() {
            world.close(socket, false);
        } else {
            self.clients.insert(socket, client);
        }
        Ok(true)
    }

    /// Lets slow clients send and impatient ones leave, and checks the deadlines of the others.
    pub(crate) fn tick(&mut self, world: &mut World<Message>) -> Result<(), Violation> {
        let now = world.now();
        self.deadlines.set_in_flight(self.clients.values().map(|it| it.in_flight.len()).sum());
        let leaves = |_: &_, client: &mut Client| client.leaves_at.is_some_and(|at| at <= now);
        for (socket, _) in self.clients.extract_if(.., leaves) {
            if self.dice.chance(50) { world.reset(socket) } else { world.close(socket, false) }
        }
        for (&socket, client) in &mut self.clients {
            if client.leaves_at.is_some() || !client.unsent.is_empty() {
                client.occupy(&mut self.deadlines, now);
            }
            if !client.unsent.is_empty() {
                let piece = 1 + self.dice.below(client.unsent.len() as u64) as usize;
                world.send(socket, client.unsent.split_to(piece).freeze());
                client.active_at = now;
            } else if let Some(call) = client.in_flight.front()
                && client.behaviour != Behaviour::NeverReads
            {
                self.deadlines.check(
                    now,
                    client.node,
                    socket,
                    client.burst.mix,
                    call,
                    client.active_at,
                )?;
            }
        }
        Ok(())
    }

    fn fill_pipeline(&mut self, book: &mut Book, client: &mut Client) {
        let depth =
            if client.behaviour == Behaviour::NeverReads { usize::MAX } else { client.burst.depth };
        while client.sent < client.burst.requests && client.in_flight.len() < depth {
            let call = client.burst.call(client.sent, &client.led, book, &mut self.dice);
            client.sent += 1;
            book.requests += 1;
            client.unsent.extend_from_slice(&call.frame);
            if let Expected::Produce { writes, .. } = &call.expected
                && client.leaves_at.is_none()
            {
                self.overload.sent(writes);
            }
            if !matches!(call.expected, Expected::Produce { acks: 0, .. }) {
                client.in_flight.push_back(call);
            }
        }
    }

    fn check_response(
        &self,
        book: &mut Book,
        call: Option<Call>,
        response: &Bytes,
    ) -> Result<(), Violation> {
        let call = call.filter(|call| response.starts_with(&call.correlation_id.to_be_bytes()));
        let call = call.ok_or_else(|| Violation("a response is out of order".to_owned()))?;
        match call.expected {
            Expected::Produce { acks, writes } => self.check_produce(book, acks, &writes, response),
            Expected::Fetch { place, from } => self.check_fetch(book, place, from, response),
            Expected::Decodes { version, decode } => decode(response, version),
        }
    }

    fn check_produce(
        &self,
        book: &mut Book,
        acks: i16,
        writes: &[Write],
        response: &Bytes,
    ) -> Result<(), Violation> {
        let response = reply::<ProduceRequest>(response, PRODUCE_VERSION)?;
        for &Write { place, batch, count } in writes {
            let mut results = response.responses.iter().flat_map(|it| &it.partition_responses);
            let result = results.find(|result| result.index as usize == place.1);
            let result =
                result.ok_or_else(|| Violation(format!("no {place:?} in {response:?}")))?;
            if result.error_code != ErrorCode::NONE {
                self.check_error("Produce", result.error_code)?;
            } else if acks == -1 {
                book.acknowledged += 1;
                let known = &mut book.topics[place.0].partitions[place.1];
                known.acknowledge(result.base_offset, batch, count)?;
            }
        }
        Ok(())
    }

    fn check_fetch(
        &self,
        book: &mut Book,
        place: Place,
        from: i64,
        response: &Bytes,
    ) -> Result<(), Violation> {
        let response = reply::<FetchRequest>(response, FETCH_VERSION)?;
        let Some(result) = response.responses.first().and_then(|it| it.partitions.first()) else {
            return self.check_error("Fetch", response.error_code);
        };
        match (result.error_code, &result.records) {
            (ErrorCode::NONE, Some(Records::Bytes(records))) => {
                let found = dense::read(from, records, false)?;
                book.read += found.records.len() as u64;
                book.topics[place.0].partitions[place.1].read(from, found.next, &found.records)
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

fn leader(image: &Image, topic: &str, index: usize) -> Option<usize> {
    let partition = image.topic_by_name(topic)?.partition(PartitionIndex(index as i32))?;
    usize::try_from(partition.leader.0 - 1).ok()
}

/// Takes the first complete frame, without its length.
fn next_frame(buffer: &mut BytesMut) -> Option<Bytes> {
    let length = 4 + u32::from_be_bytes(*buffer.first_chunk()?) as usize;
    (buffer.len() >= length).then(|| buffer.split_to(length).freeze().slice(4..))
}
