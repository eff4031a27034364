//! A low-overhead load generator: many connections on one thread and one ring.
//!
//! A paced load is an open loop: latency counts from each request's scheduled time. A saturating
//! load is a closed loop that keeps the maximum number of requests in flight.

use std::collections::VecDeque;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::{Buf, Bytes, BytesMut};
use client::frame::response_length;
use client::{Client, ClientSettings};
use uring::{Completion, Operation, Ring, Socket, Wait};

use crate::Latencies;
use crate::Schedule;

/// The timeout for outstanding responses at the end of a run.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);
/// A run fails after this long without a response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);
/// The end of each wait is a busy loop. A sleeping core takes tens of microseconds to wake, and the
/// server would pay for the interrupt.
const SPIN: Duration = Duration::from_micros(300);
const COMPLETIONS_MAX: usize = 1024;

/// When requests are sent.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Pace {
    /// A closed loop at full speed.
    Saturate,
    /// Requests per second, over all connections.
    Rate(f64),
}

/// Builds a load's requests and checks their responses, which arrive in request order.
pub trait RequestSource {
    /// The next request frame of a connection.
    fn next_request(&mut self, connection: usize) -> Result<Bytes, String>;

    /// Checks a connection's next response, given without its length prefix.
    fn on_response(&mut self, connection: usize, frame: Bytes) -> Result<Transfer, String>;

    /// The size of each request if it gets no response (`acks=0`).
    fn fire_and_forget(&self) -> Option<Transfer>;

    /// The size of a connection's receive buffer.
    fn receive_buffer_bytes(&self) -> usize;
}

/// The data that one request transferred.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Transfer {
    /// Bytes of record batches, sent or received.
    pub bytes: u64,
    /// The number of records.
    pub records: u64,
}

/// The concurrency, rate and length of a run.
#[derive(Clone, Copy, Debug)]
pub struct Plan {
    /// The number of connections.
    pub connections: usize,
    /// Requests in flight per connection.
    pub depth: usize,
    /// When requests are sent.
    pub pace: Pace,
    /// How long requests are sent. The last responses may arrive later.
    pub duration: Duration,
    /// The run ends early after this many requests.
    pub requests_max: u64,
}

/// The result of a run.
#[derive(Clone, Debug)]
pub struct Outcome {
    /// Completed requests. With `acks=0`, a request completes when it is sent.
    pub requests: u64,
    /// Scheduled requests that were never sent, because the server fell behind.
    pub unsent: u64,
    /// Bytes of record batches.
    pub bytes: u64,
    /// The number of records.
    pub records: u64,
    /// From the first request to the last response.
    pub elapsed: Duration,
    /// From each request's scheduled time to its response.
    pub latencies: Latencies,
}

struct Connection {
    socket: Arc<Socket>,
    input: BytesMut,
    output: VecDeque<Bytes>,
    /// Waiting for `POLLOUT`.
    blocked: bool,
    /// The scheduled times of the requests in flight.
    in_flight: VecDeque<Duration>,
    /// Requests that have become due in this run.
    due: u64,
    sent: u64,
}

/// Open connections that can be loaded several times.
pub struct Load<W> {
    ring: Ring<usize>,
    connections: Vec<Connection>,
    work: W,
}

/// One run of a load.
struct Run<'a, W> {
    load: &'a mut Load<W>,
    plan: Plan,
    schedule: Option<Schedule>,
    started: Instant,
    released: u64,
    sent: u64,
    outcome: Outcome,
    last_response: Duration,
}

impl<W: RequestSource> Load<W> {
    /// Opens the connections.
    pub fn connect(address: SocketAddr, connections: usize, work: W) -> Result<Self, String> {
        Self::connect_each(&vec![address; connections], work)
    }

    /// Opens one connection for each entry of `addresses`.
    pub(crate) fn connect_each(addresses: &[SocketAddr], work: W) -> Result<Self, String> {
        let fail = |error: std::io::Error| format!("opening the connections of a load: {error}");
        let mut ring = Ring::new().map_err(fail)?;
        let settings = ClientSettings::default();
        let mut opened = Vec::with_capacity(addresses.len());
        for (index, address) in addresses.iter().enumerate() {
            let client = Client::open_transport(&address.to_string(), &settings)?;
            let stream = client.socket().try_clone().map_err(fail)?;
            stream.set_nonblocking(true).map_err(fail)?;
            let socket = Arc::new(Socket::accepted(OwnedFd::from(stream)).map_err(fail)?);
            ring.start(Operation::PollReadable(Arc::clone(&socket)), index);
            opened.push(Connection::new(socket));
        }
        Ok(Self { ring, connections: opened, work })
    }

    pub(crate) fn work(&mut self) -> &mut W {
        &mut self.work
    }

    /// A plan that keeps one request in flight on each connection.
    pub(crate) fn closed_loop(&self, duration: Duration) -> Plan {
        let connections = self.connections.len();
        Plan { connections, depth: 1, pace: Pace::Saturate, duration, requests_max: u64::MAX }
    }

    /// Sends the load and awaits the responses. Fails on an error response, timeout or disconnect.
    pub fn run(&mut self, plan: Plan) -> Result<Outcome, String> {
        assert!(plan.depth > 0, "depth must be positive");
        assert_eq!(plan.connections, self.connections.len(), "connection count mismatch");
        for connection in &mut self.connections {
            assert!(connection.in_flight.is_empty(), "the previous run was not drained");
            (connection.due, connection.sent) = (0, 0);
        }
        let schedule = match plan.pace {
            Pace::Saturate => None,
            Pace::Rate(rate) => Some(Schedule::new(rate)),
        };
        let run = Run {
            load: self,
            plan,
            schedule,
            started: Instant::now(),
            released: 0,
            sent: 0,
            outcome: Outcome::default(),
            last_response: Duration::ZERO,
        };
        run.complete()
    }
}

impl<W> std::fmt::Debug for Load<W> {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Load").field("connections", &self.connections.len()).finish()
    }
}

impl<W: RequestSource> Run<'_, W> {
    fn complete(mut self) -> Result<Outcome, String> {
        let mut completions: Vec<Completion<usize>> = Vec::new();
        if self.schedule.is_none() {
            (0..self.plan.connections).try_for_each(|index| self.send_due(index))?;
        }
        loop {
            let now = self.started.elapsed();
            self.release(now)?;
            let stopped = now >= self.plan.duration || self.sent >= self.plan.requests_max;
            if stopped && self.is_drained() {
                break;
            }
            if now >= self.plan.duration + DRAIN_TIMEOUT {
                self.abandon_unsent(now)?;
                break;
            }
            if now > self.last_response + RESPONSE_TIMEOUT && self.sent > self.outcome.requests {
                return Err(format!("no response for {RESPONSE_TIMEOUT:?}"));
            }
            self.wait(now)?;
            self.load.ring.take_completions(&mut completions, COMPLETIONS_MAX);
            for completion in completions.drain(..) {
                self.handle(&completion)?;
            }
        }
        self.outcome.elapsed = self.last_response;
        Ok(self.outcome)
    }

    /// Assigns the requests that are due to the connections, round-robin.
    fn release(&mut self, now: Duration) -> Result<(), String> {
        let Some(schedule) = self.schedule else { return Ok(()) };
        // The end of the run is exclusive.
        let due = match now.checked_sub(self.plan.duration) {
            None => schedule.due(now),
            Some(_) => schedule.due(self.plan.duration.saturating_sub(Duration::from_nanos(1))),
        };
        let due = due.min(self.plan.requests_max);
        while self.released < due {
            let index = (self.released % self.plan.connections as u64) as usize;
            self.load.connections[index].due += 1;
            self.released += 1;
            self.send_due(index)?;
        }
        Ok(())
    }

    fn is_drained(&self) -> bool {
        let behind = self.schedule.is_some() && self.released > self.sent;
        let idle = |connection: &Connection| {
            connection.in_flight.is_empty() && connection.output.is_empty()
        };
        !behind && self.load.connections.iter().all(idle)
    }

    /// Records each unsent request with its wait so far.
    fn abandon_unsent(&mut self, now: Duration) -> Result<(), String> {
        if self.load.connections.iter().any(|connection| !connection.in_flight.is_empty()) {
            return Err(format!("responses are missing {DRAIN_TIMEOUT:?} after the last request"));
        }
        if let Some(schedule) = self.schedule {
            self.outcome.unsent = self.released - self.sent;
            for number in self.sent..self.released {
                let waited = now.saturating_sub(schedule.intended(number));
                self.outcome.latencies.record(waited);
            }
        }
        Ok(())
    }

    fn wait(&mut self, now: Duration) -> Result<(), String> {
        let running = now < self.plan.duration;
        let next_due = match self.schedule {
            Some(schedule) if running && self.released < self.plan.requests_max => {
                schedule.intended(self.released).min(self.plan.duration)
            }
            _ if running => self.plan.duration,
            _ => now + Duration::from_millis(10),
        };
        let left = next_due.saturating_sub(now);
        if left > SPIN {
            let wait = Wait::AtMost(left - SPIN);
            return self.load.ring.enter(wait).map_err(|error| format!("the ring: {error}"));
        }
        while self.started.elapsed() < next_due && !self.load.ring.has_completions() {
            std::hint::spin_loop();
        }
        self.load.ring.enter(Wait::No).map_err(|error| format!("the ring: {error}"))
    }

    fn handle(&mut self, completion: &Completion<usize>) -> Result<(), String> {
        let index = completion.user;
        let writable = *completion.result.as_ref().map_err(|error| format!("polling: {error}"))?;
        if self.load.connections[index].blocked && writable & POLL_OUT != 0 {
            self.load.connections[index].blocked = false;
        } else {
            if !completion.more {
                let socket = Arc::clone(&self.load.connections[index].socket);
                self.load.ring.start(Operation::PollReadable(socket), index);
            }
            self.receive(index)?;
        }
        self.send_due(index)
    }

    fn receive(&mut self, index: usize) -> Result<(), String> {
        let receive_buffer_bytes = self.load.work.receive_buffer_bytes();
        loop {
            let connection = &mut self.load.connections[index];
            if connection.input.capacity() - connection.input.len() < receive_buffer_bytes / 2 {
                connection.input.reserve(receive_buffer_bytes);
            }
            match connection.socket.receive(&mut connection.input) {
                Ok(0) => return Err("the broker closed a connection".to_owned()),
                Ok(_) => self.take_responses(index)?,
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
                Err(error) => return Err(format!("receiving: {error}")),
            }
        }
    }

    fn take_responses(&mut self, index: usize) -> Result<(), String> {
        loop {
            let connection = &mut self.load.connections[index];
            let Some(length) = connection.input.first_chunk::<4>() else { return Ok(()) };
            let length = response_length(*length)?;
            if connection.input.len() < 4 + length {
                let missing = 4 + length - connection.input.len();
                connection.input.reserve(missing);
                return Ok(());
            }
            let frame = connection.input.split_to(4 + length).freeze().slice(4..);
            let intended = connection.in_flight.pop_front();
            let intended = intended.ok_or("a response without a request")?;
            let transfer = self.load.work.on_response(index, frame)?;
            self.count(transfer, Some(intended));
        }
    }

    fn count(&mut self, transfer: Transfer, intended: Option<Duration>) {
        let now = self.started.elapsed();
        self.outcome.requests += 1;
        self.outcome.bytes += transfer.bytes;
        self.outcome.records += transfer.records;
        self.last_response = now;
        if let Some(intended) = intended {
            self.outcome.latencies.record(now.saturating_sub(intended));
        }
    }

    /// Sends a connection's due requests, up to the in-flight limit.
    fn send_due(&mut self, index: usize) -> Result<(), String> {
        let now = self.started.elapsed();
        let mut unacknowledged = 0;
        loop {
            let connection = &mut self.load.connections[index];
            if connection.blocked || connection.in_flight.len() + unacknowledged >= self.plan.depth
            {
                break;
            }
            let intended = match self.schedule {
                None if now >= self.plan.duration || self.sent >= self.plan.requests_max => break,
                None => now,
                Some(_) if connection.sent >= connection.due => break,
                Some(schedule) => {
                    let connections = self.plan.connections as u64;
                    schedule.intended(connection.sent * connections + index as u64)
                }
            };
            connection.output.push_back(self.load.work.next_request(index)?);
            connection.sent += 1;
            self.sent += 1;
            match self.load.work.fire_and_forget() {
                Some(transfer) => {
                    self.count(transfer, None);
                    unacknowledged += 1;
                }
                None => connection.in_flight.push_back(intended),
            }
        }
        self.flush(index)?;
        if unacknowledged > 0 {
            // No response will wake this connection.
            self.await_writable(index);
        }
        Ok(())
    }

    fn await_writable(&mut self, index: usize) {
        let connection = &mut self.load.connections[index];
        if !connection.blocked {
            connection.blocked = true;
            let socket = Arc::clone(&connection.socket);
            self.load.ring.start(Operation::AwaitWritable(socket), index);
        }
    }

    fn flush(&mut self, index: usize) -> Result<(), String> {
        let connection = &mut self.load.connections[index];
        while !connection.output.is_empty() && !connection.blocked {
            match connection.socket.send(connection.output.iter().map(|piece| &piece[..])) {
                Ok(sent) => connection.advance(sent),
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    self.await_writable(index);
                    break;
                }
                Err(error) => return Err(format!("sending: {error}")),
            }
        }
        Ok(())
    }
}

const POLL_OUT: u32 = 4;

impl Connection {
    fn new(socket: Arc<Socket>) -> Self {
        Self {
            socket,
            input: BytesMut::new(),
            output: VecDeque::new(),
            blocked: false,
            in_flight: VecDeque::new(),
            due: 0,
            sent: 0,
        }
    }

    fn advance(&mut self, mut sent: usize) {
        while let Some(piece) = self.output.front_mut() {
            if sent < piece.len() {
                piece.advance(sent);
                return;
            }
            sent -= piece.len();
            self.output.pop_front();
        }
    }
}

impl Default for Outcome {
    fn default() -> Self {
        Self {
            requests: 0,
            unsent: 0,
            bytes: 0,
            records: 0,
            elapsed: Duration::ZERO,
            latencies: Latencies::default(),
        }
    }
}

impl Outcome {
    /// Megabytes (10⁶) of batches in a second.
    pub fn megabytes_per_second(&self) -> f64 {
        self.bytes as f64 / 1e6 / self.elapsed.as_secs_f64()
    }

    /// Requests in a second.
    pub fn requests_per_second(&self) -> f64 {
        self.requests as f64 / self.elapsed.as_secs_f64()
    }
}
