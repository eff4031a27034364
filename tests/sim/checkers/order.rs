//! The batches of one connection or idempotent producer are stored at most once and in send order.
//! An idempotent producer's batches also have no gaps, except where the offsets have one.

use std::collections::BTreeMap;

use crate::history::{PartitionHistory, RecordId};
use crate::ids::BatchId;
use crate::violation::{Violation, ensure};

/// Checks the whole log of a partition.
pub(crate) fn check(
    partition: &PartitionHistory,
    log: &[(i64, RecordId)],
) -> Result<(), Violation> {
    let mut offsets: BTreeMap<BatchId, i64> = BTreeMap::new();
    let mut last_of_connection: BTreeMap<u64, (BatchId, i64)> = BTreeMap::new();
    for &(offset, record) in log {
        // Compaction may have removed the first records of a batch.
        let offset = offset - i64::from(record.index);
        if let Some(first) = offsets.insert(record.batch, offset) {
            let batch = record.batch;
            ensure(first == offset, || format!("batch {batch} is at {first} and at {offset}"))?;
            continue;
        }
        let Some(sent) = partition.batches.get(&record.batch) else { continue };
        let before = last_of_connection.insert(sent.connection, (record.batch, offset));
        if let Some((batch, at)) = before {
            ensure(batch < record.batch, || {
                format!("batch {} was sent before {batch}, which is at {at}", record.batch)
            })?;
            let follows = sent.after.is_none_or(|after| after == batch);
            let has_gap = || {
                let [from, to] = [at, offset].map(|it| log.partition_point(|(at, _)| *at < it));
                partition.may_have_gaps() && ((to - from) as i64) < offset - at
            };
            ensure(follows || partition.is_compacted || has_gap(), || {
                format!("between batch {batch} at {at} and {} one is missing", record.batch)
            })?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use crate::history::{Outcome, SentBatch};

    use super::*;

    #[test]
    fn reordering_duplicates_and_sequence_gaps_are_violations() {
        let mut partition = PartitionHistory::default();
        for (batch, connection) in [(1, 7), (2, 7), (3, 8)] {
            let sent = SentBatch { count: 1, connection, after: None, outcome: Outcome::Unknown };
            partition.batches.insert(batch, sent);
        }
        for (batch, after) in [(4, None), (5, Some(4)), (6, Some(5))] {
            let sent = SentBatch { count: 1, connection: 9, after, outcome: Outcome::Unknown };
            partition.batches.insert(batch, sent);
        }
        let log = |batches: &[u64]| -> Vec<(i64, RecordId)> {
            let record = |&batch| RecordId { batch, index: 0, count: 1 };
            (0..).zip(batches.iter().map(record)).collect()
        };
        check(&partition, &log(&[3, 1, 2])).expect("in order on each connection");
        check(&partition, &log(&[1, 3])).expect("one was lost");
        check(&partition, &log(&[2, 3, 1])).expect_err("out of order");
        check(&partition, &log(&[1, 1])).expect_err("twice");
        check(&partition, &log(&[4, 1, 5, 2, 6])).expect("none of the producer's is missing");
        check(&partition, &log(&[5, 6])).expect("the first was lost with the producer state");
        check(&partition, &log(&[4, 6])).expect_err("a gap");
    }
}
