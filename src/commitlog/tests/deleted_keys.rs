//! The records that a repair of a compacted log leaves out.

use base::{ProducerEpoch, ProducerId};

use super::*;
use crate::{CopiedBatches, KeyPass, ReplicaCopy};

const OLD_MS: i64 = 1;
const RETENTION_MS: i64 = 1_000;

/// Each letter is the key of a record, and a capital letter is a tombstone.
fn keyed(base: i64, letters: &str, timestamp: i64, producer: Option<i64>) -> Batch {
    let mut builder = BatchBuilder::new(Offset(base), Compression::Lz4);
    if let Some(id) = producer {
        builder = builder.producer(ProducerId(id), ProducerEpoch(0), 0).transactional();
    }
    // The long values make each batch take several turns.
    let value = vec![0; 200_000];
    for letter in letters.bytes() {
        let (key, value) =
            ([letter.to_ascii_lowercase()], letter.is_ascii_lowercase().then_some(&value[..]));
        builder.append(&NewRecord { timestamp, key: Some(&key), value, headers: &[] });
    }
    builder.build()
}

fn copy(log: &Log, batches: &[Batch]) -> CopiedBatches {
    let bytes = Bytes::from_iter(batches.iter().flat_map(|it| it.bytes().clone()));
    let ReplicaCopy::Valid(mut copy) = log.validate_copy(&(Offset(0)..Offset(99)), bytes, true)
    else {
        panic!("the batches are valid")
    };
    copy.aborted = vec![(ProducerId(7), Offset(0))];
    copy
}

#[test]
fn only_old_committed_tombstones_remove_the_records_before_them() {
    let config =
        LogConfig { compact: true, delete_retention_ms: RETENTION_MS, ..LogConfig::default() };
    let Bench { log, now, .. } = Bench::create(config);
    let batches = [
        keyed(0, "abcde", OLD_MS, None),
        keyed(5, "ffA", OLD_MS, None),
        keyed(8, "B", now.wall_ms - RETENTION_MS + 1, None),
        keyed(9, "C", OLD_MS, Some(7)),
        keyed(10, "DF", OLD_MS, Some(8)),
        keyed(12, "a", OLD_MS, None),
    ];
    let mut keys = log.deleted_keys(now, &(Offset(0)..Offset(13)), 1).expect("it is compacted");
    let mut pass = KeyPass::new(copy(&log, &batches));
    assert!(std::iter::repeat_with(|| keys.collect(&mut pass)).position(|it| it) > Some(0));
    let mut pass = KeyPass::new(copy(&log, &batches));
    assert!(std::iter::repeat_with(|| keys.remove_from(&mut pass)).position(|it| it) > Some(0));

    let mut offsets = Vec::new();
    for stored in pass.into_batches().batches {
        stored.batch.check_crc().unwrap();
        let mut records = stored.batch.records(1 << 21).unwrap();
        while let Some(record) = records.next_record().unwrap() {
            offsets.push(record.offset.0);
        }
    }
    assert_eq!(offsets, [1, 2, 4, 7, 8, 9, 10, 11, 12]);
}
