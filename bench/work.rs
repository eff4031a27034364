//! The Produce and Fetch request sources.

use std::time::Duration;

use admin_client::Topic;
use bytes::Bytes;
use protocol::{FetchRequest, ProduceRequest, Records};
use records::Batches;

use crate::frames::request_frame;
use crate::frames::{BatchShape, Frames};
use crate::load::{RequestSource, Transfer};
use client::frame::{check_correlation, read_response};
use client::{Client, requests, succeeded};

const PRODUCE_BUFFER_BYTES: usize = 4 << 10;
const FETCH_BUFFER_BYTES: usize = 256 << 10;

/// Sends prebuilt batches in a cycle.
#[derive(Debug)]
pub struct Produce {
    frames: Frames,
    /// Per connection: the next frame to send, and the next to be acknowledged.
    positions: Vec<(usize, usize)>,
}

/// The starting offset of a fetch load.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FetchFrom {
    /// Offset 0, and again from there after reaching the high watermark.
    StartLooping,
    /// One place, for all connections.
    At {
        /// The partition's index.
        partition: i32,
        /// The first offset to fetch.
        offset: i64,
    },
}

/// The unit of a server's offsets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetUnit {
    /// Records, as Kafka's do.
    Records,
    /// File positions, in the minimal server.
    Bytes,
}

/// How records are fetched.
#[derive(Clone, Copy, Debug)]
pub struct FetchShape {
    /// The maximum size of a response.
    pub bytes_max: i32,
    /// How long the broker waits for the first byte.
    pub wait_max: Duration,
    /// The starting offset.
    pub from: FetchFrom,
    /// The unit of offsets.
    pub unit: OffsetUnit,
}

/// Fetches one partition with each connection.
#[derive(Debug)]
pub struct Fetch {
    topic: Topic,
    version: i16,
    shape: FetchShape,
    /// Per connection: the partition and the offset to fetch.
    positions: Vec<(i32, i64)>,
}

impl Produce {
    /// Builds the request frames.
    pub fn new(
        client: &Client,
        topic: &Topic,
        shape: &BatchShape,
        connections: usize,
    ) -> Result<Self, String> {
        let frames = Frames::new(topic, client.version::<ProduceRequest>()?, shape)?;
        Ok(Self::of(frames, connections))
    }

    pub(crate) fn of(frames: Frames, connections: usize) -> Self {
        // Each connection begins with another partition.
        let position =
            |connection| (connection % frames.frames.len(), connection % frames.frames.len());
        let positions = (0..connections).map(position).collect();
        Self { frames, positions }
    }

    /// Bytes of the batches of one request.
    pub fn payload_bytes(&self) -> usize {
        self.frames.payload_bytes
    }

    fn transfer(&self) -> Transfer {
        Transfer { bytes: self.frames.payload_bytes as u64, records: self.frames.records }
    }
}

impl RequestSource for Produce {
    fn next_request(&mut self, connection: usize) -> Result<Bytes, String> {
        let (next, _) = &mut self.positions[connection];
        let frame = self.frames.frames[*next].clone();
        *next = (*next + 1) % self.frames.frames.len();
        Ok(frame)
    }

    fn on_response(&mut self, connection: usize, frame: Bytes) -> Result<Transfer, String> {
        let (_, expected) = &mut self.positions[connection];
        check_correlation(&frame, *expected as i32)?;
        let (_, response) = read_response::<ProduceRequest>(frame, self.frames.version)?;
        *expected = (*expected + 1) % self.frames.frames.len();
        for partition in response.responses.iter().flat_map(|topic| &topic.partition_responses) {
            succeeded("Produce", partition.error_code)?;
        }
        Ok(self.transfer())
    }

    fn fire_and_forget(&self) -> Option<Transfer> {
        (self.frames.acks == 0).then(|| self.transfer())
    }

    fn receive_buffer_bytes(&self) -> usize {
        PRODUCE_BUFFER_BYTES
    }
}

impl Fetch {
    /// Looks up the starting offsets.
    pub fn new(
        client: &mut Client,
        topic: &Topic,
        shape: FetchShape,
        connections: usize,
    ) -> Result<Self, String> {
        let version = client.version::<FetchRequest>()?;
        let begin: Vec<_> = match shape.from {
            FetchFrom::StartLooping => (0..topic.partitions).map(|it| (it, 0)).collect(),
            FetchFrom::At { partition, offset } => vec![(partition, offset)],
        };
        let positions = begin.into_iter().cycle().take(connections).collect();
        Ok(Self { topic: topic.clone(), version, shape, positions })
    }
}

impl RequestSource for Fetch {
    fn next_request(&mut self, connection: usize) -> Result<Bytes, String> {
        let (partition, fetch_offset) = self.positions[connection];
        let mut request = FetchRequest {
            max_wait_ms: self.shape.wait_max.as_millis() as i32,
            min_bytes: 1,
            ..requests::fetch(&self.topic.name, partition, fetch_offset, self.shape.bytes_max)
        };
        request.topics[0].topic_id = self.topic.id;
        request_frame(connection as i32, self.version, &request)
    }

    fn on_response(&mut self, connection: usize, frame: Bytes) -> Result<Transfer, String> {
        check_correlation(&frame, connection as i32)?;
        let (_, response) = read_response::<FetchRequest>(frame, self.version)?;
        succeeded("Fetch", response.error_code)?;
        let partition = response.responses.first().and_then(|topic| topic.partitions.first());
        let partition = partition.ok_or("a Fetch response omits the partition")?;
        succeeded("Fetch", partition.error_code)?;
        let (_, offset) = &mut self.positions[connection];
        let mut found = Transfer::default();
        if let Some(Records::Bytes(bytes)) = &partition.records {
            found.bytes = bytes.len() as u64;
            if self.shape.unit == OffsetUnit::Bytes {
                *offset += bytes.len() as i64;
            } else {
                for batch in Batches::new(bytes.clone()).map_while(Result::ok) {
                    let next = batch.header().next_offset().0;
                    found.records += u64::try_from(next - *offset).unwrap_or(0);
                    *offset = next.max(*offset);
                }
            }
        }
        if self.shape.from == FetchFrom::StartLooping && *offset >= partition.high_watermark {
            *offset = 0;
        }
        Ok(found)
    }

    fn fire_and_forget(&self) -> Option<Transfer> {
        None
    }

    fn receive_buffer_bytes(&self) -> usize {
        FETCH_BUFFER_BYTES
    }
}
