//! A record that was acknowledged or read keeps its offset.
//!
//! A power loss may remove a suffix of an unsynced log, or leave a gap whose offsets stay unused.

use crate::checkers::compacted;
use crate::history::{Outcome, PartitionHistory, RecordId, Seen};
use crate::ids::PowerCycle;
use crate::violation::{Violation, ensure};

/// Records that `record` was at `offset` during `cycle`, which may have ended.
pub(crate) fn observe(
    partition: &mut PartitionHistory,
    cycle: PowerCycle,
    offset: i64,
    record: RecordId,
) -> Result<(), Violation> {
    ensure(partition.batches.contains_key(&record.batch), || {
        format!("offset {offset} has {record:?}, which was sent to another partition")
    })?;
    if let Some(seen) = partition.log.get_mut(&offset) {
        if seen.record == record {
            seen.last_cycle = seen.last_cycle.max(cycle);
            return Ok(());
        }
        let before = *seen;
        if !partition.is_synced && cycle < before.first_cycle {
            // The response arrived after a power loss had removed the record.
            return Ok(());
        }
        ensure(may_be_lost(partition, &before, cycle), || {
            format!("offset {offset} had {:?} and has {record:?} now", before.record)
        })?;
        lose_from(partition, offset, cycle, before.last_cycle).map_err(|violation| {
            Violation(format!("{violation}; it had {before:?} and has {record:?} now"))
        })?;
    }
    partition.log.insert(offset, Seen { record, first_cycle: cycle, last_cycle: cycle });
    Ok(())
}

/// Records that the broker acknowledged a batch at `base_offset`.
pub(crate) fn acknowledge(
    partition: &mut PartitionHistory,
    cycle: PowerCycle,
    batch: u64,
    base_offset: i64,
) -> Result<(), Violation> {
    let Some(sent) = partition.batches.get_mut(&batch) else {
        return Err(Violation(format!("batch {batch} was acknowledged and never sent")));
    };
    ensure(base_offset >= 0, || format!("batch {batch} was acknowledged at {base_offset}"))?;
    sent.outcome = Outcome::Acknowledged { base_offset, cycle };
    let count = sent.count;
    for index in 0..count {
        let record = RecordId { batch, index, count };
        observe(partition, cycle, base_offset + i64::from(index), record)?;
    }
    if partition.is_synced || cycle == partition.cycle {
        partition.high_watermark = partition.high_watermark.max(base_offset + i64::from(count));
    }
    Ok(())
}

/// Compares the history with the whole log. Returns how many records compaction has removed.
pub(crate) fn check_log(
    partition: &mut PartitionHistory,
    log: &[(i64, RecordId)],
) -> Result<u64, Violation> {
    let cycle = partition.cycle;
    let start = partition.start;
    // Records below `start_max` may have been deleted.
    let mut removed = partition.log.range(partition.start_max.min(start)..start);
    if let Some((offset, seen)) = removed.find(|(_, seen)| !may_be_lost(partition, seen, cycle)) {
        let record = seen.record;
        return Err(Violation(format!(
            "offset {offset} had {record:?}, the log begins at {start}"
        )));
    }
    partition.log.retain(|offset, _| *offset >= start);
    for &(offset, record) in log {
        observe(partition, cycle, offset, record)?;
    }
    if partition.is_compacted {
        return compacted::check(partition, log);
    }
    let mut end = start;
    for &(next, _) in log {
        for (offset, seen) in partition.log.range(end.min(next)..next) {
            ensure(may_be_lost(partition, seen, cycle), || {
                format!("offset {offset} had {:?} and lies in a gap now", seen.record)
            })?;
        }
        end = next + 1;
    }
    if let Some((&offset, &seen)) = partition.log.range(end..).next() {
        ensure(may_be_lost(partition, &seen, cycle), || {
            format!("offset {offset} had {:?} and the log ends at {end} now", seen.record)
        })?;
        lose_from(partition, end, cycle, seen.last_cycle)?;
    }
    Ok(0)
}

/// Retention by size must keep at least `retention.bytes`.
pub(crate) fn check_size(partition: &PartitionHistory, bytes: u64) -> Result<(), Violation> {
    let keeps = partition.retention_bytes.filter(|_| partition.start > 0).unwrap_or(0);
    ensure(bytes >= keeps, || {
        format!("retention left {bytes} bytes, but retention.bytes is {keeps}")
    })
}

fn may_be_lost(partition: &PartitionHistory, seen: &Seen, cycle: PowerCycle) -> bool {
    !partition.is_synced && seen.last_cycle < cycle
}

/// The record at `offset` was last seen in the power cycle `known` and is lost. All later records
/// that existed then must be lost too, although a retry can store one at its old offset again.
fn lose_from(
    partition: &mut PartitionHistory,
    offset: i64,
    cycle: PowerCycle,
    known: PowerCycle,
) -> Result<(), Violation> {
    let survivor = partition
        .log
        .range(offset..)
        .filter(|(_, seen)| partition.resent.get(&seen.record.batch).is_none_or(|it| *it <= known))
        .find(|(_, seen)| seen.last_cycle == cycle && seen.first_cycle <= known);
    if let Some((&survivor, seen)) = survivor {
        return Err(Violation(format!(
            "offset {offset} was lost, but {survivor} still has {seen:?}",
        )));
    }
    let lost: Vec<i64> = partition
        .log
        .range(offset..)
        .filter(|(_, seen)| seen.last_cycle < cycle && seen.first_cycle <= known)
        .map(|(&offset, _)| offset)
        .collect();
    for offset in lost {
        partition.log.remove(&offset);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use crate::history::SentBatch;

    use super::*;

    fn partition(is_synced: bool) -> PartitionHistory {
        let mut partition = PartitionHistory { is_synced, ..PartitionHistory::default() };
        for batch in 0..9 {
            let sent =
                SentBatch { count: 1, connection: 0, after: None, outcome: Outcome::Unknown };
            partition.batches.insert(batch, sent);
        }
        partition
    }

    fn one(batch: u64) -> RecordId {
        RecordId { batch, index: 0, count: 1 }
    }

    #[test]
    fn acknowledged_records_must_be_in_the_log() {
        let mut synced = partition(true);
        acknowledge(&mut synced, 0, 1, 0).expect("the first");
        acknowledge(&mut synced, 0, 2, 1).expect("the second");
        check_log(&mut synced, &[(0, one(1)), (1, one(2))]).expect("both are there");
        synced.cycle = 1;
        check_log(&mut synced, &[(0, one(1))]).expect_err("one is lost");
        check_log(&mut synced, &[(0, one(1)), (1, one(3))]).expect_err("one was replaced");
    }

    #[test]
    fn only_a_power_loss_may_remove_unsynced_records() {
        let mut log = partition(false);
        acknowledge(&mut log, 0, 1, 0).expect("the first");
        check_log(&mut log.clone(), &[]).expect_err("the power was not lost");
        log.cycle = 1;
        check_log(&mut log, &[]).expect("the power was lost");
        assert!(log.log.is_empty());
    }

    #[test]
    fn deletion_and_retention_must_not_remove_too_much() {
        let mut log = partition(true);
        for (offset, batch) in [(0, 1), (1, 2), (2, 3)] {
            acknowledge(&mut log, 0, batch, offset).expect("in order");
        }
        (log.start, log.start_max) = (1, 1);
        check_log(&mut log.clone(), &[(1, one(2)), (2, one(3))]).expect("as requested");
        log.start = 2;
        check_log(&mut log.clone(), &[(2, one(3))]).expect_err("one too many");
        log.retention_bytes = Some(10);
        check_size(&log, 10).expect("enough is left");
        check_size(&log, 9).expect_err("too much is gone");
    }

    #[test]
    fn a_power_loss_may_remove_a_suffix_or_leave_a_gap_that_is_never_filled() {
        let mut log = partition(false);
        for (offset, batch) in [(0, 1), (1, 2), (2, 3)] {
            acknowledge(&mut log, 0, batch, offset).expect("in order");
        }
        let gap = [(0, one(1)), (2, one(3))];
        check_log(&mut log.clone(), &gap).expect_err("the power was not lost");
        log.cycle = 1;
        check_log(&mut log.clone(), &gap).expect("the end of a segment");
        let mut end_lost = log.clone();
        check_log(&mut end_lost, &[(0, one(1)), (1, one(4)), (2, one(5))]).expect("the end");
        observe(&mut log, 1, 2, one(3)).expect("the last is still there");
        observe(&mut log, 1, 1, one(4)).expect_err("so the middle must be");
    }

    #[test]
    fn records_appended_after_a_power_loss_may_survive_the_next() {
        let mut log = partition(false);
        acknowledge(&mut log, 0, 1, 0).expect("the batch that will be lost");
        log.cycle = 1;
        acknowledge(&mut log, 1, 3, 1).expect("follows the replacement");
        log.cycle = 2;
        check_log(&mut log, &[(0, one(2)), (1, one(3))]).expect("both are from power cycle 1");
    }

    #[test]
    fn an_acknowledgement_may_arrive_after_its_record_was_lost() {
        let mut log = partition(false);
        log.cycle = 1;
        observe(&mut log, 1, 0, one(4)).expect("new");
        acknowledge(&mut log, 0, 1, 0).expect("is lost already");
        assert_eq!((log.log[&0].record, log.high_watermark), (one(4), 0));
    }
}
