//! Record values: the step's id, the scheduled send time, then random bytes.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use base::{Offset, Random};
use bytes::Bytes;
use records::{BatchBuilder, Compression, NewRecord};

/// Values are sliced from this much random data, so that a batch does not compress.
const POOL_BYTES: usize = 1 << 20;
const STAMP_BYTES: usize = 16;

pub(crate) struct Payload {
    step_id: [u8; 8],
    pool: Vec<u8>,
    position: usize,
    value: Vec<u8>,
}

impl Payload {
    pub(crate) fn new(step_id: u64, record_size: usize) -> Self {
        let mut pool = vec![0; POOL_BYTES + record_size];
        Random::new(step_id).fill(&mut pool);
        Self { step_id: step_id.to_be_bytes(), pool, position: 0, value: vec![0; record_size] }
    }

    /// A batch with one record for each scheduled time.
    pub(crate) fn batch(&mut self, scheduled: &[Duration]) -> Bytes {
        let timestamp = unix_time().as_millis() as i64;
        let mut builder = BatchBuilder::new(Offset(0), Compression::None);
        for time in scheduled {
            let (stamp, filler) = self.value.split_at_mut(STAMP_BYTES);
            stamp[..8].copy_from_slice(&self.step_id);
            stamp[8..].copy_from_slice(&(time.as_nanos() as u64).to_be_bytes());
            filler.copy_from_slice(&self.pool[self.position..][..filler.len()]);
            self.position = (self.position + filler.len()) % POOL_BYTES;
            let value = Some(&self.value[..]);
            builder.append(&NewRecord { timestamp, value, ..Default::default() });
        }
        builder.build().bytes().clone()
    }

    /// The scheduled time in a value, unless another step or program wrote it.
    pub(crate) fn scheduled(&self, value: &[u8]) -> Option<Duration> {
        let nanos = value.strip_prefix(&self.step_id)?.first_chunk()?;
        Some(Duration::from_nanos(u64::from_be_bytes(*nanos)))
    }
}

pub(crate) fn unix_time() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}
