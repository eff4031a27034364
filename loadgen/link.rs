//! A non-blocking connection with pipelined requests.

use std::collections::VecDeque;
use std::io::{self, ErrorKind, Read, Write};
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use client::frame::{check_correlation, response_length};
use client::{Client, Error};
use protocol::{Encoded, Request, encode_request, static_str};

use crate::producer::Batch;

/// The default client id of benchmarks. Its length is part of every frame's size.
pub(crate) const CLIENT_ID: &str = "bench";

/// Encodes a request with the benchmarks' client id, for a load that has its own sockets.
pub fn request_frame<R: Request>(
    correlation_id: i32,
    version: i16,
    request: &R,
) -> Result<Bytes, String> {
    let encoded = encode_request(correlation_id, Some(static_str(CLIENT_ID)), version, request);
    encoded.map(Encoded::into_bytes).map_err(|error| error.to_string())
}

/// A request that awaits its response.
pub(crate) struct Pending {
    correlation_id: i32,
    sent_at: Duration,
    pub(crate) version: i16,
    /// Empty for a fetch.
    pub(crate) batches: Vec<Batch>,
}

pub(crate) struct Link {
    client: Client,
    input: BytesMut,
    output: VecDeque<Bytes>,
    pending: VecDeque<Pending>,
}

impl Link {
    /// `client` must have a non-blocking socket.
    pub(crate) fn new(client: Client) -> Self {
        Self { client, input: BytesMut::new(), output: VecDeque::new(), pending: VecDeque::new() }
    }

    pub(crate) fn in_flight(&self) -> usize {
        self.pending.len()
    }

    pub(crate) fn oldest_sent_at(&self) -> Option<Duration> {
        self.pending.front().map(|pending| pending.sent_at)
    }

    pub(crate) fn enqueue<R: Request>(
        &mut self,
        now: Duration,
        request: &R,
        batches: Vec<Batch>,
    ) -> Result<(), String> {
        let version = self.client.version::<R>()?;
        let (in_flight, frame) = self.client.encode(version, request)?;
        let correlation_id = in_flight.correlation_id();
        self.output.push_back(frame);
        self.pending.push_back(Pending { correlation_id, sent_at: now, version, batches });
        Ok(())
    }

    /// Writes as much as the socket takes.
    pub(crate) fn flush(&mut self) -> Result<(), String> {
        match self.write() {
            Err(error) if error.kind() != ErrorKind::WouldBlock => Err(Error::from(error).into()),
            _ => Ok(()),
        }
    }

    /// The next response, or `None` once the socket is drained.
    pub(crate) fn receive(
        &mut self,
        scratch: &mut [u8],
    ) -> Result<Option<(Pending, Bytes)>, String> {
        loop {
            if let Some(prefix) = self.input.first_chunk() {
                let end = 4 + response_length(*prefix)?;
                if self.input.len() >= end {
                    let frame = self.input.split_to(end).freeze().slice(4..);
                    let oldest = self.pending.front().ok_or("a response without a request")?;
                    check_correlation(&frame, oldest.correlation_id)?;
                    return Ok(self.pending.pop_front().map(|pending| (pending, frame)));
                }
                self.input.reserve(end - self.input.len());
            }
            match self.client.stream().read(scratch) {
                Ok(0) => return Err(Error::from(io::Error::from(ErrorKind::UnexpectedEof)).into()),
                Ok(length) => self.input.extend_from_slice(&scratch[..length]),
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(None),
                Err(error) => return Err(Error::from(error).into()),
            }
        }
    }

    /// Closes the connection. Returns the unacknowledged batches, newest first.
    pub(crate) fn close(self) -> Vec<Batch> {
        self.pending.into_iter().rev().flat_map(|pending| pending.batches).collect()
    }

    fn write(&mut self) -> io::Result<()> {
        while let Some(frame) = self.output.front_mut() {
            let written = self.client.stream().write(frame)?;
            frame.advance(written);
            if frame.is_empty() {
                self.output.pop_front();
            }
        }
        self.client.stream().flush()
    }
}
