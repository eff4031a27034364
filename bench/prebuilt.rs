//! Produce loads whose requests are built in advance, so that the client needs little CPU.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use admin_client::Topic;
use client::Client;

use crate::frames::BatchShape;
use crate::load::{Load, Pace, Plan};
use crate::work::Produce;

/// Batches of 16 KB at full speed.
pub(crate) const SATURATING: ProduceLoad = ProduceLoad {
    partitions: 6,
    connections: 4,
    depth: 5,
    batch_bytes: 16 << 10,
    record_bytes: 1_000,
    keyed: false,
    bytes_per_second: None,
};
/// Many producers with one small record for each partition in a request.
pub(crate) const KEYED: ProduceLoad = ProduceLoad {
    connections: 500,
    depth: 1,
    batch_bytes: 0,
    record_bytes: 100,
    keyed: true,
    ..SATURATING
};
/// The batches that fill a log before a measurement.
pub(crate) const PREFILL_SHAPE: BatchShape =
    BatchShape { batch_bytes: 16 << 10, record_bytes: 1_000, keyed: false, acks: 1 };
const PREFILL_TIME_MAX: Duration = Duration::from_secs(60);
/// A produce load ends here, before the kernel's dirty page limit makes it measure the disk.
const PRODUCED_BYTES_MAX: u64 = 2_000_000_000;
/// How long a broker waits for the first byte of a fetch.
pub(crate) const FETCH_WAIT_MAX: Duration = Duration::from_millis(500);

/// The parameters of a produce load.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ProduceLoad {
    pub(crate) partitions: i32,
    pub(crate) connections: usize,
    /// Requests in flight on each.
    pub(crate) depth: usize,
    /// Bytes of a batch; 0 for a record each.
    pub(crate) batch_bytes: usize,
    /// Bytes of a record's value.
    pub(crate) record_bytes: usize,
    /// A batch for each partition in each request.
    pub(crate) keyed: bool,
    /// In bytes of batches a second, or `None` to saturate.
    pub(crate) bytes_per_second: Option<f64>,
}

impl ProduceLoad {
    pub(crate) fn shape(&self) -> BatchShape {
        let Self { batch_bytes, record_bytes, keyed, .. } = *self;
        BatchShape { batch_bytes, record_bytes, keyed, acks: 1 }
    }

    pub(crate) fn plan(&self, payload_bytes: usize, duration: Duration) -> Plan {
        let pace = match self.bytes_per_second {
            Some(bytes) => Pace::Rate(bytes / payload_bytes as f64),
            None => Pace::Saturate,
        };
        let Self { connections, depth, .. } = *self;
        let requests_max = PRODUCED_BYTES_MAX / payload_bytes as u64;
        Plan { connections, depth, pace, duration, requests_max }
    }
}

/// Fills a topic with `bytes` of batches.
pub(crate) fn prefill(
    address: SocketAddr,
    client: &Client,
    topic: &Topic,
    bytes: u64,
    shape: &BatchShape,
) -> Result<(), String> {
    let connections = 1;
    let work = Produce::new(client, topic, shape, connections)?;
    let requests_max = bytes.div_ceil(work.payload_bytes() as u64);
    let mut load = Load::connect(address, connections, work)?;
    let plan = Plan {
        connections,
        depth: 5,
        pace: Pace::Saturate,
        duration: PREFILL_TIME_MAX,
        requests_max,
    };
    let started = Instant::now();
    let outcome = load.run(plan)?;
    match outcome.requests == requests_max {
        true => Ok(()),
        false => Err(format!("filling the topic timed out after {:?}", started.elapsed())),
    }
}
