//! Records. A value starts with a stamp: the step's id, the scheduled send time and, for
//! verification, the producer and its count. The rest is filler.

use std::fs::File;
use std::io::Read;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use base::{Offset, Random};
use bytes::Bytes;
use records::{BatchBuilder, Codec, NewRecord};

use crate::idempotence::Sequence;
use crate::keys::key_text;
use crate::queues::Record;
use crate::workload::{Keys, VERIFIED_STAMP_BYTES, Workload};

/// Generated filler is sliced from this much data, so that it does not repeat within a batch.
const POOL_BYTES: usize = 1 << 20;
/// Limits a payload file and the values of `--random-ratio`. Each thread has a copy.
const POOL_BYTES_MAX: usize = 64 << 20;
const STAMP_BYTES: usize = 16;

/// Records for one partition, before they are encoded.
#[derive(Debug, PartialEq)]
pub(crate) struct Batch {
    pub(crate) partition: i32,
    pub(crate) records: Vec<Record>,
    /// `None` without idempotence.
    pub(crate) sequence: Option<Sequence>,
}

pub(crate) struct Payload {
    step_id: [u8; 8],
    codec: Codec,
    has_keys: bool,
    is_transactional: bool,
    is_verified: bool,
    /// One value longer than `period`, so that a value can start anywhere in that.
    pool: Vec<u8>,
    period: usize,
    /// From the start of one value to that of the next.
    stride: usize,
    position: usize,
    record_size: usize,
}

/// The start of a value.
pub(crate) struct Stamp<'a> {
    /// Counted from the first record of the step.
    pub(crate) scheduled: Duration,
    rest: &'a [u8],
}

impl Payload {
    /// `file` is the result of [`read_payload_file`].
    pub(crate) fn new(step_id: u64, workload: &Workload, file: Option<&[u8]>) -> Self {
        let (record_size, codec) = (workload.record_size as usize, workload.codec());
        let (mut pool, stride) = match (file, workload.random_ratio) {
            (Some(file), _) => (file.to_vec(), record_size),
            (None, Some(ratio)) => {
                let count = (workload.payload_pool as usize).min(POOL_BYTES_MAX / record_size);
                let (mut pool, mut random) = (vec![0; count * record_size], Random::new(step_id));
                for value in pool.chunks_mut(record_size) {
                    random.fill(&mut value[..(record_size as f64 * ratio) as usize]);
                }
                (pool, record_size)
            }
            (None, None) => {
                (filler(step_id, codec, POOL_BYTES + record_size), record_size - STAMP_BYTES)
            }
        };
        let period = pool.len();
        pool.extend_from_within(..record_size);
        Self {
            step_id: step_id.to_be_bytes(),
            codec,
            has_keys: workload.keys != Keys::None,
            is_transactional: workload.transaction_ms.is_some(),
            is_verified: workload.verify,
            pool,
            period,
            stride,
            position: 0,
            record_size,
        }
    }

    /// `begin` is the time of the step's first record.
    pub(crate) fn encode(&mut self, batch: &Batch, producer: u32, begin: Duration) -> Bytes {
        let timestamp = unix_time().as_millis() as i64;
        let mut builder = BatchBuilder::new(Offset(0), self.codec.into());
        if let Some(Sequence { producer: (id, epoch), base, .. }) = batch.sequence {
            builder = builder.producer(id, epoch, base);
        }
        if self.is_transactional {
            builder = builder.transactional();
        }
        let (key, value) = (self.has_keys.then(|| key_text(0)), &self.pool[..self.record_size]);
        let key = key.as_ref().map(|key| &key[..]);
        let sample = NewRecord { key, value: Some(value), ..Default::default() };
        builder.reserve(batch.records.len() * (builder.record_bytes(&sample) + 2));
        for record in &batch.records {
            // The stamp overwrites the pool only for the append, which saves a copy of the filler.
            let value = &mut self.pool[self.position..][..self.record_size];
            let original: [u8; STAMP_BYTES] = *value.first_chunk().expect("room for the stamp");
            let nanoseconds = (record.scheduled - begin).as_nanos() as u64;
            value[..8].copy_from_slice(&self.step_id);
            value[8..STAMP_BYTES].copy_from_slice(&nanoseconds.to_be_bytes());
            let mut identity = (u64::from(producer) << 32 | u64::from(record.number)).to_be_bytes();
            if self.is_verified {
                value[STAMP_BYTES..VERIFIED_STAMP_BYTES].swap_with_slice(&mut identity);
            }
            let key = self.has_keys.then(|| key_text(record.key));
            let key = key.as_ref().map(|key| &key[..]);
            builder.append(&NewRecord { timestamp, key, value: Some(value), headers: &[] });
            value[..STAMP_BYTES].copy_from_slice(&original);
            if self.is_verified {
                value[STAMP_BYTES..VERIFIED_STAMP_BYTES].copy_from_slice(&identity);
            }
            self.position += self.stride;
            if self.position >= self.period {
                self.position -= self.period;
            }
        }
        builder.build().bytes().clone()
    }
}

impl<'a> Stamp<'a> {
    /// `None` if another step or program wrote the value.
    pub(crate) fn read(step_id: u64, value: &'a [u8]) -> Option<Self> {
        let (nanoseconds, rest) =
            value.strip_prefix(&step_id.to_be_bytes())?.split_first_chunk()?;
        Some(Self { scheduled: Duration::from_nanos(u64::from_be_bytes(*nanoseconds)), rest })
    }

    /// The producer and its count for the partition. Only a verified step has them.
    pub(crate) fn identity(&self) -> Option<(u32, u32)> {
        let both = u64::from_be_bytes(*self.rest.first_chunk()?);
        Some(((both >> 32) as u32, both as u32))
    }
}

/// The start of the workload's payload file, if it has one.
pub(crate) fn read_payload_file(workload: &Workload) -> Result<Option<Vec<u8>>, String> {
    let Some(path) = &workload.payload_file else { return Ok(None) };
    let (mut bytes, name) = (Vec::new(), path.display());
    File::open(path)
        .and_then(|file| file.take(POOL_BYTES_MAX as u64).read_to_end(&mut bytes))
        .map_err(|error| format!("cannot read {name}: {error}"))?;
    match (bytes.len(), workload.record_size as usize) {
        (length, size) if length < size => {
            Err(format!("{name} has {length} bytes, fewer than the --record-size of {size}"))
        }
        _ => Ok(Some(bytes)),
    }
}

/// JSON text if the producer compresses, and random bytes otherwise.
fn filler(seed: u64, codec: Codec, length: usize) -> Vec<u8> {
    if codec != Codec::None {
        return json_lines().flat_map(String::into_bytes).take(length).collect();
    }
    let mut bytes = vec![0; length];
    Random::new(seed).fill(&mut bytes);
    bytes
}

/// Endless lines of about 1 KB: orders of 15 items, named from a vocabulary of 500 words.
fn json_lines() -> impl Iterator<Item = String> {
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
pub(crate) mod tests {
    use super::*;
    use crate::workload::Compression;

    /// A batch of step 7 whose records are a millisecond apart.
    pub(crate) fn encode(workload: &Workload, file: Option<&[u8]>, count: usize) -> Bytes {
        let record = |ms| Record { scheduled: Duration::from_millis(ms), ..Record::default() };
        let records = (0..count as u64).map(record).collect();
        let batch = Batch { partition: 0, records, sequence: None };
        Payload::new(7, workload, file).encode(&batch, 0, Duration::ZERO)
    }

    /// The values without their stamps.
    fn fillers(batch: &Bytes) -> Vec<Vec<u8>> {
        let records = protocol::Records::Bytes(batch.clone());
        let records = client::Fetched::decode(Some(&records), 0).unwrap().records;
        records.into_iter().map(|record| record.value.unwrap().split_off(STAMP_BYTES)).collect()
    }

    #[test]
    fn a_full_batch_compresses_moderately_with_every_codec() {
        use Compression::{Gzip, Lz4, Snappy, Zstd};
        let bytes =
            |compression| encode(&Workload { compression, ..Workload::default() }, None, 16);
        for codec in [Gzip, Snappy, Lz4, Zstd] {
            let ratio = bytes(Compression::None).len() as f64 / bytes(codec).len() as f64;
            assert!((1.5..4.0).contains(&ratio), "{codec:?}: {ratio}");
        }
    }

    #[test]
    fn values_are_consecutive_slices_of_a_file() {
        let (workload, file) =
            (Workload { record_size: 18, ..Workload::default() }, Vec::from_iter(0..35));
        assert_eq!(fillers(&encode(&workload, Some(&file), 3)), [[16, 17], [34, 0], [17, 18]]);
    }

    #[test]
    fn values_are_partly_random_and_repeat_after_the_pool() {
        let workload = Workload { random_ratio: Some(0.5), payload_pool: 2, ..Workload::default() };
        let values = fillers(&encode(&workload, None, 3));
        assert!(values[0] != values[1] && values[0] == values[2]);
        let (random, zeros) = values[1].split_at(500 - STAMP_BYTES);
        assert!(zeros == [0; 500] && !random.ends_with(&[0; 4]));
    }

    #[test]
    fn a_full_batch_that_does_not_compress_fits_its_size() {
        use Compression::{Gzip, Lz4, Snappy, Zstd};
        for compression in [Gzip, Snappy, Lz4, Zstd] {
            // Without a codec, the records would fill each size almost exactly.
            for (record_size, size) in [(1_024, 1 << 20), (65_518, 1 << 20), (4_000, 8_081)] {
                let (random_ratio, payload_pool) = (Some(1.0), size / record_size);
                let workload = Workload {
                    compression,
                    record_size,
                    random_ratio,
                    payload_pool,
                    ..Workload::default()
                };
                let bytes = encode(&workload, None, workload.records_in(size)).len();
                assert!(bytes <= size as usize, "{compression:?}, {record_size}: {bytes}");
            }
        }
    }

    #[test]
    fn a_full_batch_fits_its_size() {
        for (record_size, keys) in
            [(100, Keys::None), (100, Keys::Zipf), (16, Keys::None), (65_522, Keys::None)]
        {
            let workload = Workload { record_size, keys, ..Workload::default() };
            let bytes = encode(&workload, None, workload.records_in(1 << 20)).len();
            assert!((900_000..=1 << 20).contains(&bytes), "{record_size}: {bytes}");
        }
    }
}
