//! A non-blocking connection with pipelined requests.

use std::collections::VecDeque;
use std::io::{self, ErrorKind, IoSlice, Write};
use std::time::Duration;

use bytes::{Buf, Bytes};
use client::frame::{check_correlation, read_header, read_response};
use client::{Client, Error};
use protocol::{ApiKey, Part, Request};

use crate::input::Input;
use crate::payload::Batch;

/// The default client id of benchmarks. Its length is part of every frame's size.
pub const CLIENT_ID: &str = "bench";
pub(crate) const RETRY_BACKOFF: Duration = Duration::from_millis(25);
/// The kernel's limit, `IOV_MAX`.
const PARTS_PER_WRITE: usize = 1_024;

/// A request that awaits its response.
pub(crate) struct Pending {
    correlation_id: i32,
    version: i16,
    pub(crate) api: ApiKey,
    pub(crate) sent_at: Duration,
    /// Empty unless it is a Produce request.
    pub(crate) batches: Vec<Batch>,
}

impl Pending {
    pub(crate) fn decode<R: Request>(&self, frame: Bytes) -> Result<R::Response, String> {
        Ok(read_response::<R>(frame, self.version)?.1)
    }

    /// The throttle time of a response that starts with it, as all here but Produce do.
    pub(crate) fn leading_throttle_ms(&self, frame: &Bytes) -> Option<i32> {
        self.api.response_starts_with_throttle_time(self.version).then_some(())?;
        read_header(self.api, self.version, frame.clone()).ok()?.1.i32().ok()
    }
}

pub(crate) struct Link {
    client: Client,
    input: Input,
    output: VecDeque<Bytes>,
    pending: VecDeque<Pending>,
}

impl Link {
    /// `client` must have a non-blocking socket.
    pub(crate) fn new(client: Client) -> Self {
        Self { client, input: Input::default(), output: VecDeque::new(), pending: VecDeque::new() }
    }

    pub(crate) fn in_flight(&self) -> usize {
        self.pending.len()
    }

    pub(crate) fn oldest_sent_at(&self) -> Option<Duration> {
        self.pending.front().map(|pending| pending.sent_at)
    }

    /// Queues a request without batches.
    pub(crate) fn call<R: Request>(
        &mut self,
        now: Duration,
        version_max: i16,
        request: &R,
    ) -> Result<(), String> {
        self.enqueue(now, version_max, request, Vec::new())
    }

    pub(crate) fn enqueue<R: Request>(
        &mut self,
        now: Duration,
        version_max: i16,
        request: &R,
        batches: Vec<Batch>,
    ) -> Result<(), String> {
        let version = self.client.version::<R>()?.min(version_max);
        let (in_flight, frame) = self.client.encode_parts(version, request)?;
        let correlation_id = in_flight.correlation_id();
        self.output.extend(frame.parts.into_iter().map(|part| match part {
            Part::Bytes(bytes) => bytes,
            Part::Gap { .. } => unreachable!("a request has no file slices"),
        }));
        let (api, sent_at) = (R::API_KEY, now);
        self.pending.push_back(Pending { correlation_id, version, api, sent_at, batches });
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
    pub(crate) fn receive(&mut self) -> Result<Option<(Pending, Bytes)>, String> {
        let Some(frame) = self.input.next_frame(self.client.stream())? else { return Ok(None) };
        let oldest = self.pending.front().ok_or("a response without a request")?;
        check_correlation(&frame, oldest.correlation_id)?;
        Ok(self.pending.pop_front().map(|pending| (pending, frame)))
    }

    /// Closes the connection. Returns the unacknowledged batches, newest first.
    pub(crate) fn close(self) -> Vec<Batch> {
        self.pending.into_iter().rev().flat_map(|pending| pending.batches).collect()
    }

    fn write(&mut self) -> io::Result<()> {
        while !self.output.is_empty() {
            let parts = self.output.iter().take(PARTS_PER_WRITE).map(|part| IoSlice::new(part));
            let mut written = self.client.stream().write_vectored(&Vec::from_iter(parts))?;
            while let Some(part) = self.output.pop_front_if(|part| part.len() <= written) {
                written -= part.len();
            }
            self.output.iter_mut().take(1).for_each(|part| part.advance(written));
        }
        self.client.stream().flush()
    }
}
