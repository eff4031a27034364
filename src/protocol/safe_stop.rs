//! The tagged field of DescribeQuorum by which a node gets the permission to stop (decision 0077).
//!
//! Brokers forward it to the active controller. Kafka and earlier releases ignore it, so their
//! responses lack the field.

use base::wire::{Reader, UnknownTags, Writer};

use crate::extensions::SAFE_STOP_TAG;
use crate::tagged_field::{add, array, find, variant};

/// The most lines that a response can have.
const LINES_MAX: usize = 64;

/// What a [`StopRequest`] asks for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum StopMode {
    /// The permission to stop the node.
    #[default]
    Permit,
    /// Whether that permission would be given.
    DryRun,
    /// Whether all brokers with this or a higher id are without replicas.
    Removal,
}

/// The field of a request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StopRequest {
    /// The node's cluster, or empty if it is unknown. A stale address can lead to another.
    pub cluster_id: String,
    /// The node id.
    pub node: i32,
    /// The question.
    pub mode: StopMode,
    /// How long another node must have been registered before it counts.
    pub settle_seconds: u32,
    /// The brokers' static `min.insync.replicas`, which a dedicated controller may lack, or 0.
    pub min_isr: u32,
}

/// The controller's decision.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum StopVerdict {
    /// There are obstacles. Ask again.
    #[default]
    Unsafe,
    /// There are none, but the other nodes have yet to show that they run. Ask again soon.
    Confirming,
    /// The node may stop.
    Safe,
}

/// The field of a response.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StopResponse {
    /// The decision.
    pub verdict: StopVerdict,
    /// How long an unused permission lasts, or 0 if none was given.
    pub expires_in_ms: u32,
    /// What the stop waits for.
    pub obstacles: Vec<String>,
    /// The outages that no wait can avoid.
    pub warnings: Vec<String>,
}

impl StopRequest {
    /// Whether a request has the field, valid or not.
    pub fn is_in(tags: &UnknownTags) -> bool {
        field(tags).is_some()
    }

    /// `None` if the field is absent or invalid.
    pub fn read(tags: &UnknownTags) -> Option<Self> {
        let reader = &mut field(tags)?;
        Some(Self {
            cluster_id: reader.string(true, "cluster id").ok()?.to_string(),
            node: reader.i32().ok()?,
            mode: variant(reader, [StopMode::Permit, StopMode::DryRun, StopMode::Removal])?,
            settle_seconds: reader.unsigned_varint().ok()?,
            min_isr: reader.unsigned_varint().ok()?,
        })
    }

    /// Adds the field.
    pub fn write(&self, tags: &mut UnknownTags) {
        let mut writer = Writer::with_capacity(64);
        writer.string(&self.cluster_id, true, "cluster id");
        writer.i32(self.node);
        for number in [self.mode as u32, self.settle_seconds, self.min_isr] {
            writer.unsigned_varint(number);
        }
        add(tags, SAFE_STOP_TAG, writer);
    }
}

impl StopResponse {
    /// A response that is safe unless there are obstacles, and gives no permission.
    pub fn new(obstacles: Vec<String>, warnings: Vec<String>) -> Self {
        let verdict = if obstacles.is_empty() { StopVerdict::Safe } else { StopVerdict::Unsafe };
        Self { verdict, expires_in_ms: 0, obstacles, warnings }
    }

    /// `None` if the field is absent or invalid.
    pub fn read(tags: &UnknownTags) -> Option<Self> {
        use StopVerdict::{Confirming, Safe, Unsafe};
        let reader = &mut field(tags)?;
        Some(Self {
            verdict: variant(reader, [Unsafe, Confirming, Safe])?,
            expires_in_ms: reader.unsigned_varint().ok()?,
            obstacles: lines(reader)?,
            warnings: lines(reader)?,
        })
    }

    /// Adds the field. Each line must be shorter than 32 KiB.
    pub fn write(&self, tags: &mut UnknownTags) {
        let mut writer = Writer::with_capacity(256);
        writer.unsigned_varint(self.verdict as u32);
        writer.unsigned_varint(self.expires_in_ms);
        for lines in [&self.obstacles, &self.warnings] {
            writer.array(lines.len(), true, "lines");
            lines.iter().for_each(|line| writer.string(line, true, "line"));
        }
        add(tags, SAFE_STOP_TAG, writer);
    }
}

fn field(tags: &UnknownTags) -> Option<Reader> {
    find(tags, SAFE_STOP_TAG, LINES_MAX)
}

fn lines(reader: &mut Reader) -> Option<Vec<String>> {
    array(reader, |it| Some(it.string(true, "line").ok()?.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tagged_field::assert_writes;

    #[test]
    fn a_stop_request_matches_its_stored_bytes() {
        for (mode, code) in [(StopMode::Permit, 0), (StopMode::DryRun, 1), (StopMode::Removal, 2)] {
            let cluster_id = "id".to_owned();
            let request =
                StopRequest { cluster_id, node: 7, mode, settle_seconds: 300, min_isr: 4 };
            let bytes = [3, b'i', b'd', 0, 0, 0, 7, code, 0xac, 0x02, 4];
            let stored = assert_writes(10_004, &bytes, |it| request.write(it));
            assert_eq!(StopRequest::read(&stored), Some(request));
        }
    }

    #[test]
    fn a_stop_response_matches_its_stored_bytes() {
        use StopVerdict::{Confirming, Safe, Unsafe};
        for (verdict, code) in [(Unsafe, 0), (Confirming, 1), (Safe, 2)] {
            let response = StopResponse {
                verdict,
                expires_in_ms: 60_000,
                obstacles: vec!["a".into(), "bc".into()],
                warnings: vec!["d".into()],
            };
            let bytes = [code, 0xe0, 0xd4, 0x03, 3, 2, b'a', 3, b'b', b'c', 2, 2, b'd'];
            let stored = assert_writes(10_004, &bytes, |it| response.write(it));
            assert_eq!(StopResponse::read(&stored), Some(response));
        }
    }
}
