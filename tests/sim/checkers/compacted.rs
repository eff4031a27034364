//! Compaction keeps each key's latest record at its offset. It may remove a tombstone only after
//! `delete.retention.ms` and with all older records of the key, which must never reappear.

use std::collections::BTreeMap;

use crate::history::{PartitionHistory, RecordId};
use crate::violation::{Violation, ensure};

/// Compares the history with the whole log, which must already have been observed. Removes the
/// compacted records from the history, and returns their number.
pub(crate) fn check(
    partition: &mut PartitionHistory,
    log: &[(i64, RecordId)],
) -> Result<u64, Violation> {
    let before = partition.log.iter().map(|(offset, seen)| (*offset, seen.record));
    let before: Vec<(i64, RecordId)> = before.collect();
    check_none_reappeared(partition, log)?;
    let removed = check_retained(partition, &before, log)?;
    partition.deleted.extend(removed);
    let now: BTreeMap<i64, RecordId> = log.iter().copied().collect();
    partition.log.retain(|offset, _| now.contains_key(offset));
    Ok((before.len() - partition.log.len()) as u64)
}

/// No record may precede a removed tombstone of its key.
pub(crate) fn check_none_reappeared(
    partition: &PartitionHistory,
    log: &[(i64, RecordId)],
) -> Result<(), Violation> {
    for (offset, record) in log {
        let deleted = partition.deleted.get(&record.key());
        ensure(deleted.is_none_or(|deleted| deleted < offset), || {
            format!("{record:?} at {offset} reappeared after the tombstone at {deleted:?}")
        })?;
    }
    Ok(())
}

/// `after` must have all of `before`, except for superseded records and expired tombstones. Returns
/// the offsets of the removed tombstones by key.
pub(crate) fn check_retained(
    partition: &PartitionHistory,
    before: &[(i64, RecordId)],
    after: &[(i64, RecordId)],
) -> Result<BTreeMap<u64, i64>, Violation> {
    let possibly_deleted = partition.possibly_deleted();
    let mut removed = BTreeMap::new();
    let now: BTreeMap<i64, RecordId> = after.iter().copied().collect();
    let mut newest: BTreeMap<u64, (i64, RecordId)> = BTreeMap::new();
    for &(offset, record) in before.iter().chain(after) {
        let of_key = newest.entry(record.key()).or_insert((offset, record));
        *of_key = (*of_key).max((offset, record));
    }
    for (offset, record) in newest.into_values() {
        let key = record.key();
        if now.get(&offset) == Some(&record) {
            continue;
        }
        if record.is_tombstone() {
            ensure(!partition.keeps_tombstones, || {
                format!("tombstone removed early: {record:?} at {offset}, key {key}")
            })?;
            removed.insert(key, offset);
            let older = after.iter().find(|(_, older)| older.key() == key);
            ensure(older.is_none(), || {
                format!("{older:?} of key {key} outlived its tombstone {record:?} at {offset}")
            })?;
        } else if !possibly_deleted.contains(&key) {
            return Err(Violation(format!(
                "lost the latest record of key {key}: {record:?} at {offset}"
            )));
        }
    }
    Ok(removed)
}

#[cfg(test)]
mod tests {
    use crate::history::{Outcome, Seen, SentBatch};

    use super::*;

    #[test]
    fn only_superseded_records_may_be_removed() {
        let one = |batch| RecordId { batch, index: 0, count: 1 };
        let other = |batch| (0..).find(|other| one(*other).key() != one(batch).key());
        let (a, newer_a) = (one(1), RecordId { batch: 0, index: 1, count: 2 });
        assert_eq!(a.key(), newer_a.key());
        let b = one(other(1).expect("there are several keys"));
        let mut partition = PartitionHistory { is_compacted: true, ..PartitionHistory::default() };
        for (offset, record) in [(0, a), (1, b), (2, newer_a)] {
            partition.log.insert(offset, Seen { record, first_cycle: 0, last_cycle: 0 });
        }
        let all = [(0, a), (1, b), (2, newer_a)];
        assert_eq!(check(&mut partition.clone(), &all), Ok(0));
        assert_eq!(check(&mut partition.clone(), &all[1..]), Ok(1));
        check(&mut partition.clone(), &all[..2]).expect_err("the newest is gone");
        check(&mut partition, &[(0, a), (2, newer_a)]).expect_err("the only one is gone");
    }

    #[test]
    fn a_tombstone_must_outlast_older_records_of_its_key() {
        let tombstone = RecordId { batch: 3, index: 1, count: 2 };
        let older = RecordId { batch: 4, index: 0, count: 1 };
        assert!(tombstone.is_tombstone() && !older.is_tombstone());
        assert_eq!(tombstone.key(), older.key());
        let both = [(0, older), (1, tombstone)];
        let mut log = PartitionHistory { is_compacted: true, ..PartitionHistory::default() };
        check_retained(&log, &both, &both[1..]).expect("the value is removed first");
        check_retained(&log, &both, &[]).expect("then the tombstone is removed");
        check_retained(&log, &both, &both[..1]).expect_err("the value outlives the tombstone");
        check_retained(&log, &both[..1], &[]).expect_err("there was no tombstone");
        let keeps = PartitionHistory { keeps_tombstones: true, ..log.clone() };
        check_retained(&keeps, &both, &both[1..]).expect("the tombstone is there");
        check_retained(&keeps, &both, &[]).expect_err("the tombstone has not expired");
        let sent = SentBatch { count: 2, connection: 0, after: None, outcome: Outcome::Unknown };
        log.batches.insert(tombstone.batch, sent);
        check_retained(&log, &both[..1], &[]).expect("a tombstone may have been written");
    }

    #[test]
    fn a_deleted_record_must_not_reappear() {
        let tombstone = RecordId { batch: 3, index: 1, count: 2 };
        let older = RecordId { batch: 4, index: 0, count: 1 };
        let mut log = PartitionHistory { is_compacted: true, ..PartitionHistory::default() };
        for (offset, record) in [(0, older), (1, tombstone)] {
            log.log.insert(offset, Seen { record, first_cycle: 0, last_cycle: 0 });
        }
        assert_eq!(check(&mut log, &[]), Ok(2), "both are gone");
        check(&mut log.clone(), &[(2, older)]).expect("the key is written again");
        check(&mut log, &[(0, older)]).expect_err("the old record reappears");
    }
}
