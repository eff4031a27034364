//! Record values: the step's id, the scheduled send time, then filler. The filler is JSON if the
//! producer compresses, and random bytes otherwise.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use base::{Offset, Random};
use bytes::Bytes;
use records::{BatchBuilder, Codec, NewRecord};

use crate::idempotence::Sequence;

/// The filler is sliced from this much data, so that it does not repeat within a batch.
const POOL_BYTES: usize = 1 << 20;
const STAMP_BYTES: usize = 16;

pub(crate) struct Payload {
    step_id: [u8; 8],
    codec: Codec,
    pool: Vec<u8>,
    position: usize,
    record_size: usize,
}

impl Payload {
    pub(crate) fn new(step_id: u64, record_size: usize, codec: Codec) -> Self {
        let mut pool = vec![0; POOL_BYTES + record_size];
        if codec == Codec::None {
            Random::new(step_id).fill(&mut pool);
        } else {
            let text = json_lines().flat_map(String::into_bytes);
            pool.iter_mut().zip(text).for_each(|(byte, text)| *byte = text);
        }
        Self { step_id: step_id.to_be_bytes(), codec, pool, position: 0, record_size }
    }

    /// A batch with one record for each scheduled time.
    pub(crate) fn batch(&mut self, scheduled: &[Duration], sequence: Option<Sequence>) -> Bytes {
        let timestamp = unix_time().as_millis() as i64;
        let mut builder = BatchBuilder::new(Offset(0), self.codec.into());
        if let Some(Sequence { producer: (id, epoch), base, .. }) = sequence {
            builder = builder.producer(id, epoch, base);
        }
        let record =
            NewRecord { value: Some(&self.pool[..self.record_size]), ..Default::default() };
        builder.reserve(scheduled.len() * builder.record_bytes(&record));
        for time in scheduled {
            // The stamp overwrites the pool only for the append, which saves a copy of the filler.
            let value = &mut self.pool[self.position..][..self.record_size];
            let original: [u8; STAMP_BYTES] = *value.first_chunk().expect("room for the stamp");
            value[..8].copy_from_slice(&self.step_id);
            value[8..STAMP_BYTES].copy_from_slice(&(time.as_nanos() as u64).to_be_bytes());
            builder.append(&NewRecord { timestamp, value: Some(value), ..Default::default() });
            value[..STAMP_BYTES].copy_from_slice(&original);
            self.position = (self.position + self.record_size - STAMP_BYTES) % POOL_BYTES;
        }
        builder.build().bytes().clone()
    }

    /// The scheduled time in a value, unless another step or program wrote it.
    pub(crate) fn scheduled(&self, value: &[u8]) -> Option<Duration> {
        let nanos = value.strip_prefix(&self.step_id)?.first_chunk()?;
        Some(Duration::from_nanos(u64::from_be_bytes(*nanos)))
    }
}

/// Endless lines of about 1 KB: orders of 15 items, named from a vocabulary of 500 words.
pub fn json_lines() -> impl Iterator<Item = String> {
    let mut random = Random::new(1);
    let vocabulary = [(); 500].map(|()| {
        let letters = 0..3 + random.below(7);
        String::from_iter(letters.map(|_| char::from(b'a' + random.below(26) as u8)))
    });
    let order = move |id: u64| {
        let items = [(); 15].map(|()| {
            let name = [(); 3].map(|()| &*vocabulary[random.below(500) as usize]).join(" ");
            let (sku, price) = (random.below(1_000_000), random.below(10_000) as f64 / 100.0);
            format!(r#"{{"sku": {sku}, "name": "{name}", "price": {price}}}"#)
        });
        format!("{{\"id\": {id}, \"items\": [{}]}}\n", items.join(", "))
    };
    (0..).map(order)
}

pub(crate) fn unix_time() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_batch_compresses_moderately_with_every_codec() {
        let times = Vec::from_iter((0..16).map(Duration::from_millis));
        let bytes = |codec| Payload::new(7, 1_000, codec).batch(&times, None).len() as f64;
        for codec in [Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
            let ratio = bytes(Codec::None) / bytes(codec);
            assert!((1.5..4.0).contains(&ratio), "{codec}: {ratio}");
        }
    }
}
