//! The compaction of a log with few distinct keys.

use std::fs;
use std::path::Path;
use std::time::Instant;

use client::Client;
use loadgen::significant;

use super::session::{Round, Session};
use super::store::Measurement;
use crate::cluster::retry;
use crate::frames::BatchShape;
use crate::prebuilt::{PREFILL_SHAPE, prefill};

pub(super) const SETTINGS: &[(&str, &str)] = &[("log.cleaner.backoff.ms", "100")];

const BYTES: u64 = 500_000_000;
const SEGMENTS: u64 = 16;
/// The smallest `segment.bytes` that a broker accepts.
const SEGMENT_BYTES_MIN: u64 = 1 << 20;
const KEYED: BatchShape = BatchShape { record_bytes: 100, keyed: true, ..PREFILL_SHAPE };
/// It delays the compaction until the measurement lowers it.
const LAG: &str = "min.compaction.lag.ms";

/// Server CPU in seconds per GB of the log before its compaction.
pub(super) fn cpu(session: &mut Session<'_>) -> Result<Measurement, String> {
    let bytes = session.count(BYTES);
    let segment_bytes = (bytes / SEGMENTS).max(SEGMENT_BYTES_MIN).to_string();
    let configs =
        [("cleanup.policy", "compact"), ("segment.bytes", &*segment_bytes), (LAG, "3600000")];
    let mut round = 0;
    session.rounds(|Session { testbed, .. }| {
        round += 1;
        let topic = testbed.replace_loaded_topic(&format!("compacted{round}"), 1, &configs)?;
        let node = &testbed.nodes[0];
        let mut client = Client::connect(node.address)?;
        prefill(node.address, &client, &topic, bytes, &KEYED)?;
        let directory = node.data().join(format!("{}-0", topic.name));
        let (before, started) = (testbed.cpu_seconds()?, Instant::now());
        client.set_config(&topic, LAG, "0")?;
        retry(|| match settled_bytes(&directory) {
            Some(left) if left < bytes / 3 => Ok(()),
            _ => Err("the log was not compacted".to_owned()),
        })?;
        let throughput = bytes as f64 / 1e6 / started.elapsed().as_secs_f64();
        let cost = (testbed.cpu_seconds()? - before) * 1e9 / bytes as f64;
        Ok(Round { value: cost, cost, note: format!("{} MB/s", significant(throughput)) })
    })
}

/// The total size of a log's segments, or `None` while some are being replaced.
fn settled_bytes(directory: &Path) -> Option<u64> {
    let mut bytes = 0;
    for entry in fs::read_dir(directory).ok()? {
        let path = entry.ok()?.path();
        match path.extension().and_then(|it| it.to_str()) {
            Some("cleaned" | "swap") => return None,
            Some("log") => bytes += path.metadata().ok()?.len(),
            _ => {}
        }
    }
    Some(bytes)
}
