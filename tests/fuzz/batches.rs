use base::{Offset, Random};
use bytes::Bytes;
use records::{
    Batch, BatchBuilder, BatchError, Batches, Codec, HEADER_BYTES, IdleCodecs, LOG_OVERHEAD_BYTES,
    MaxTimestamp, NewRecord, ProduceRules, RecordHeader, Stamp, TimestampType, crc_of, offsets,
    rebuild, single_batch,
};

const RECORD_BYTES_MAX: usize = 1 << 20;

const RULES: ProduceRules = ProduceRules {
    batch_bytes_max: 1 << 20,
    decompressed_record_bytes_max: RECORD_BYTES_MAX,
    key_required: false,
    timestamp_type: TimestampType::CreateTime,
    timestamp_before_max_ms: i64::MAX,
    timestamp_after_max_ms: i64::MAX,
    now_ms: 0,
};

/// Validates `data[1..]` as the records of a Produce request. Returns whether they were accepted.
/// If `data[0]` is odd, the length and CRC are fixed first, so that mutations reach later checks.
///
/// # Panics
/// If an accepted batch cannot be read, stamped and rebuilt.
pub fn record_batch(data: &[u8]) -> bool {
    let Some((&first, bytes)) = data.split_first() else { return false };
    let mut bytes = bytes.to_vec();
    if first & 1 == 1 {
        fix_length_and_crc(&mut bytes);
    }
    let bytes = Bytes::from(bytes);
    for batch in Batches::new(bytes.clone()).flatten() {
        // Reading an unvalidated batch may fail, but must terminate without a panic.
        let _ = read(&batch);
    }
    match validate(&bytes) {
        Ok(batch) => {
            assert_usable(&batch);
            true
        }
        Err(error) => {
            assert_ne!(error.code(), 0, "a rejection needs an error code");
            false
        }
    }
}

fn validate(bytes: &Bytes) -> Result<Batch, BatchError> {
    let batch = single_batch(bytes)?;
    batch.check_produced(&RULES)?;
    if !batch.header().is_compressed() {
        return batch.check_uncompressed(&RULES).map(|_| batch);
    }
    let check = |slice| {
        let mut validator = batch.check_compressed(&RULES, &mut IdleCodecs::default())?;
        loop {
            if let Some(result) = validator.advance(slice).transpose() {
                return result;
            }
        }
    };
    let (at_once, incremental) = (check(usize::MAX), check(5));
    assert_eq!(at_once, incremental, "incremental validation differs");
    at_once.map(|_| batch)
}

fn assert_usable(batch: &Batch) {
    let records = read(batch).expect("an accepted batch can be read");
    assert_eq!(records.len(), batch.header().record_count as usize);
    let stamp = Stamp {
        base_offset: base::Offset(1000),
        leader_epoch: base::LeaderEpoch(1),
        max_timestamp: MaxTimestamp::LogAppendTime(9),
    };
    let stamped = [&batch.stamp(&stamp)[..], &batch.record_bytes()].concat();
    let stamped = Batch::read(&stamped.into()).expect("well formed").expect("complete");
    stamped.check_crc().expect("stamping updates the CRC");
    assert_eq!(read(&stamped).expect("the same records").len(), records.len());
    for codec in [Codec::None, Codec::Lz4] {
        let rebuilt =
            rebuild(batch, codec.into(), usize::MAX).expect("an accepted batch can be rebuilt");
        let reread = read(&rebuilt).expect("a rebuilt batch can be read");
        assert_eq!(reread, records, "rebuilding keeps the records");
        assert_eq!(rebuilt.header().producer_id, batch.header().producer_id);
    }
}

/// One line per record, without its offset, which rebuilding can change.
fn read(batch: &Batch) -> Result<Vec<String>, BatchError> {
    let mut reader = batch.records(RECORD_BYTES_MAX)?;
    let mut lines = Vec::new();
    while let Some(record) = reader.next_record()? {
        let headers: Vec<_> = record.headers.collect();
        lines.push(format!("{} {:?} {:?} {headers:?}", record.timestamp, record.key, record.value));
    }
    Ok(lines)
}

fn fix_length_and_crc(bytes: &mut [u8]) {
    if bytes.len() < HEADER_BYTES {
        return;
    }
    let length = (bytes.len() - LOG_OVERHEAD_BYTES) as i32;
    bytes[offsets::LENGTH..offsets::LEADER_EPOCH].copy_from_slice(&length.to_be_bytes());
    let crc = crc_of(&bytes[offsets::ATTRIBUTES..]);
    bytes[offsets::CRC..offsets::ATTRIBUTES].copy_from_slice(&crc.to_be_bytes());
}

/// A valid batch of a few records, with any codec.
fn random_batch(random: &mut Random) -> Vec<u8> {
    let codec = Codec::from_id(random.below(5) as u8).expect("five codecs");
    let mut builder = BatchBuilder::new(Offset(0), codec.into());
    for _ in 0..=random.below(6) {
        let mut value = vec![b'v'; random.below(300) as usize];
        let half = value.len() / 2;
        random.fill(&mut value[..half]);
        let headers = [RecordHeader { key: b"name", value: Some(b"content") }; 2];
        builder.append(&NewRecord {
            timestamp: random.below(1000) as i64,
            key: (random.below(2) == 0).then_some(b"key"),
            value: (random.below(4) != 0).then_some(&value),
            headers: &headers[..random.below(3) as usize],
        });
    }
    builder.build().bytes().to_vec()
}

/// A batch with one to three mutations. Its length and CRC are usually valid.
pub fn mutated_batch(random: &mut Random) -> Vec<u8> {
    let mut bytes = random_batch(random);
    for _ in 0..=random.below(3) {
        // Most validated fields are in the header.
        let limit = if random.below(2) == 0 { 2 * HEADER_BYTES } else { bytes.len() };
        let at = random.below(limit.min(bytes.len()) as u64) as usize;
        match random.below(6) {
            0 => bytes.truncate(at.max(1)),
            1 => bytes.insert(at, random.below(256) as u8),
            2 => bytes[at] = random.below(256) as u8,
            _ => bytes[at] ^= 1 << random.below(8),
        }
    }
    if random.below(8) != 0 {
        fix_length_and_crc(&mut bytes);
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mutated_batches_are_rejected_or_usable() {
        let mut random = Random::new(13);
        let (mut accepted, mut rejected) = (0, 0);
        for _ in 0..3_000 {
            assert!(record_batch(&[&[0], &random_batch(&mut random)[..]].concat()));
            let mutated = [&[0], &mutated_batch(&mut random)[..]].concat();
            if record_batch(&mutated) { accepted += 1 } else { rejected += 1 }
        }
        assert!(accepted > 100 && rejected > 1_000, "{accepted} accepted, {rejected} rejected");
    }
}
