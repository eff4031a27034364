//! The Kafka client under every workload. It connects, pipelines requests, frames responses and
//! matches them to their requests. It can also misbehave. The workload chooses the requests.

use std::collections::VecDeque;
use std::fmt::Debug;

use base::{Duration, Instant, Random};
use bytes::{Bytes, BytesMut};
use sim_driver::{ClientSocket, World};

use crate::node::PORT;
use crate::violation::{Violation, ensure};
use crate::workload::SocketEvent;

const RESPONSE_BYTES_MAX: usize = 64 << 20;
/// In a request frame, the length, API key and version precede the correlation id.
const CORRELATION_ID_AT: usize = 8;

/// A client with at most one connection. Each request carries a `T`, which returns with the
/// response. Requests that are in flight when the connection ends have an unknown outcome.
#[derive(Debug)]
pub(crate) struct Client<T> {
    connection: Option<Connection<T>>,
}

#[derive(Debug)]
struct Connection<T> {
    node: usize,
    socket: ClientSocket,
    is_established: bool,
    unsent: BytesMut,
    received: BytesMut,
    /// With their correlation ids, oldest first.
    in_flight: VecDeque<(i32, T)>,
    /// When it began to connect, or to wait for responses.
    waiting_since: Instant,
}

/// How a client ends its connection.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Disconnect {
    /// Discards unsent bytes.
    Close,
    CloseAfterFlush,
    /// It shuts down its sending side first.
    HalfClose,
    Reset,
}

impl<T> Default for Client<T> {
    fn default() -> Self {
        Self { connection: None }
    }
}

impl<T> Client<T> {
    /// The socket, from the start of connecting until the connection ends.
    pub(crate) fn socket(&self) -> Option<ClientSocket> {
        self.connection.as_ref().map(|connection| connection.socket)
    }

    pub(crate) fn owns(&self, socket: ClientSocket) -> bool {
        self.socket() == Some(socket)
    }

    /// The node of an established connection.
    pub(crate) fn peer(&self) -> Option<usize> {
        self.connection.as_ref().filter(|it| it.is_established).map(|it| it.node)
    }

    /// How many requests await a response.
    pub(crate) fn in_flight(&self) -> usize {
        self.connection.as_ref().map_or(0, |connection| connection.in_flight.len())
    }

    /// The request that gets the next response.
    pub(crate) fn oldest(&self) -> Option<&T> {
        self.connection.as_ref()?.in_flight.front().map(|(_, request)| request)
    }

    /// When it began to wait for the connection or for responses, if it does.
    pub(crate) fn waiting_since(&self) -> Option<Instant> {
        let connection = self.connection.as_ref()?;
        let is_waiting = !connection.is_established || !connection.in_flight.is_empty();
        is_waiting.then_some(connection.waiting_since)
    }

    pub(crate) fn has_timed_out(&self, now: Instant, timeout: Duration) -> bool {
        self.waiting_since().is_some_and(|since| since + timeout <= now)
    }

    pub(crate) fn has_unsent(&self) -> bool {
        self.connection.as_ref().is_some_and(|connection| !connection.unsent.is_empty())
    }

    /// Closes the current connection, if there is one, and connects to `node`.
    pub(crate) fn connect<M: Debug + Send + 'static>(
        &mut self,
        world: &mut World<M>,
        node: usize,
    ) -> ClientSocket {
        self.disconnect(world, Disconnect::Close);
        let socket = world.connect(node, PORT);
        self.connection = Some(Connection {
            node,
            socket,
            is_established: false,
            unsent: BytesMut::new(),
            received: BytesMut::new(),
            in_flight: VecDeque::new(),
            waiting_since: world.now(),
        });
        socket
    }

    /// Adds a frame to the unsent bytes. `request` is `None` if it gets no response (`acks=0`).
    ///
    /// # Panics
    /// Without a socket.
    pub(crate) fn enqueue(&mut self, now: Instant, frame: &[u8], request: Option<T>) {
        let waiting_since = self.waiting_since().unwrap_or(now);
        let connection = self.connection.as_mut().expect("a request needs a socket");
        let id = frame[CORRELATION_ID_AT..].first_chunk().expect("a request has a header");
        connection.waiting_since = waiting_since;
        connection.unsent.extend_from_slice(frame);
        connection.in_flight.extend(request.map(|request| (i32::from_be_bytes(*id), request)));
    }

    /// Sends all unsent bytes, now or when the connection is established.
    pub(crate) fn flush<M: Debug + Send + 'static>(&mut self, world: &mut World<M>) {
        if let Some(connection) = &mut self.connection
            && connection.is_established
            && !connection.unsent.is_empty()
        {
            world.send(connection.socket, connection.unsent.split().freeze());
        }
    }

    /// Sends a random prefix of the unsent bytes, which may end inside a frame.
    pub(crate) fn flush_partly<M: Debug + Send + 'static>(
        &mut self,
        world: &mut World<M>,
        random: &mut Random,
    ) {
        if let Some(connection) = self.connection.as_mut().filter(|it| !it.unsent.is_empty()) {
            let length = 1 + random.below(connection.unsent.len() as u64) as usize;
            world.send(connection.socket, connection.unsent.split_to(length).freeze());
        }
    }

    /// Stops or resumes reading from the socket.
    pub(crate) fn pause_reading<M: Debug + Send + 'static>(
        &self,
        world: &mut World<M>,
        is_paused: bool,
    ) {
        if let Some(socket) = self.socket() {
            world.set_paused(socket, is_paused);
        }
    }

    /// Ends the connection, if there is one. The client owns none of its later events.
    pub(crate) fn disconnect<M: Debug + Send + 'static>(
        &mut self,
        world: &mut World<M>,
        how: Disconnect,
    ) {
        let Some(Connection { socket, .. }) = self.connection.take() else { return };
        match how {
            Disconnect::Close => world.close(socket, false),
            Disconnect::CloseAfterFlush => world.close(socket, true),
            Disconnect::HalfClose => {
                world.half_close(socket);
                world.close(socket, true);
            }
            Disconnect::Reset => world.reset(socket),
        }
    }

    /// Handles an event of its socket. Returns the completed requests, each with its response
    /// frame without the length.
    pub(crate) fn handle<M: Debug + Send + 'static>(
        &mut self,
        world: &mut World<M>,
        event: &SocketEvent,
    ) -> Result<Vec<(T, Bytes)>, Violation> {
        let connection = self.connection.as_mut().expect("the client owns the socket");
        match event {
            SocketEvent::Connected => {
                connection.is_established = true;
                self.flush(world);
            }
            SocketEvent::Received(bytes) => return connection.receive(bytes),
            SocketEvent::Closed(_) => self.connection = None,
        }
        Ok(Vec::new())
    }
}

impl<T> Connection<T> {
    fn receive(&mut self, bytes: &[u8]) -> Result<Vec<(T, Bytes)>, Violation> {
        self.received.extend_from_slice(bytes);
        let (node, socket, mut completed) = (self.node, self.socket.0, Vec::new());
        while let Some(prefix) = self.received.first_chunk() {
            let length = u32::from_be_bytes(*prefix) as usize;
            ensure(length <= RESPONSE_BYTES_MAX, || {
                format!("n{node} sent c{socket} a response of {length} bytes")
            })?;
            if self.received.len() < 4 + length {
                break;
            }
            let frame = self.received.split_to(4 + length).freeze().slice(4..);
            let id = frame.first_chunk().copied().map(i32::from_be_bytes);
            match self.in_flight.pop_front() {
                Some((expected, request)) if id == Some(expected) => {
                    completed.push((request, frame));
                }
                oldest => {
                    let expected = oldest.map(|(id, _)| id);
                    return Err(Violation(format!(
                        "out of order: n{node} sent c{socket} response {id:?}, not {expected:?}"
                    )));
                }
            }
        }
        Ok(completed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A connection whose requests are their own correlation ids.
    fn awaiting(ids: &[i32]) -> Connection<i32> {
        Connection {
            node: 0,
            socket: ClientSocket(0),
            is_established: true,
            unsent: BytesMut::new(),
            received: BytesMut::new(),
            in_flight: ids.iter().map(|id| (*id, *id)).collect(),
            waiting_since: Instant::ZERO,
        }
    }

    #[test]
    fn responses_are_matched_wherever_the_stream_is_split() {
        let stream = [0, 0, 0, 5, 0, 0, 0, 7, b'a', 0, 0, 0, 4, 0, 0, 0, 8];
        for split in 0..=stream.len() {
            let mut connection = awaiting(&[7, 8]);
            let mut completed = connection.receive(&stream[..split]).expect("in order");
            completed.extend(connection.receive(&stream[split..]).expect("in order"));
            let frame = Bytes::copy_from_slice;
            assert_eq!(completed, [(7, frame(&stream[4..9])), (8, frame(&stream[13..]))]);
        }
    }

    #[test]
    fn a_response_that_no_request_explains_is_a_violation() {
        for (ids, stream, message) in [
            (&[7, 8][..], &[0, 0, 0, 4, 0, 0, 0, 8][..], "Some(8), not Some(7)"),
            (&[], &[0, 0, 0, 4, 0, 0, 0, 8], "Some(8), not None"),
            (&[7], &[0, 0, 0, 0], "None, not Some(7)"),
            (&[7], &[255, 255, 255, 255], "of 4294967295 bytes"),
        ] {
            let violation = awaiting(ids).receive(stream).expect_err(message);
            assert!(violation.0.ends_with(message), "{violation}");
        }
    }
}
