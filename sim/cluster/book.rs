//! What the clients of a cluster know of its topics: what was promised to them.

use std::collections::{BTreeMap, BTreeSet};

use crate::cluster::plan::TopicPlan;
use crate::history::{BatchId, RecordId, Violation, ensure};

/// One partition.
#[derive(Debug, Default)]
pub(crate) struct PartitionBook {
    /// What was acknowledged or read, by offset: it stays there.
    records: BTreeMap<i64, RecordId>,
    /// Where the batches are that are known to be in the log.
    placed: BTreeMap<BatchId, i64>,
    /// The offset behind the last record that was acknowledged.
    pub(crate) acknowledged_to: i64,
    /// The highest high watermark in any Fetch response.
    pub(crate) high_watermark: i64,
}

impl PartitionBook {
    /// A record is known to stand at an offset, since now or before.
    fn place(&mut self, offset: i64, record: RecordId) -> Result<(), Violation> {
        let other = *self.records.entry(offset).or_insert(record);
        ensure(other == record, || {
            format!("{other:?} stood at offset {offset}, and now {record:?} does")
        })?;
        let base = offset - i64::from(record.index);
        let first = *self.placed.entry(record.batch).or_insert(base);
        ensure(first == base, || {
            format!("batch {} stands at {first} and once more at {base}", record.batch)
        })
    }

    /// Whether a batch was acknowledged or read.
    pub(crate) fn contains(&self, batch: BatchId) -> bool {
        self.placed.contains_key(&batch)
    }

    /// A batch was acknowledged.
    pub(crate) fn acknowledge(
        &mut self,
        base_offset: i64,
        batch: BatchId,
        count: u32,
    ) -> Result<(), Violation> {
        self.acknowledged_to = self.acknowledged_to.max(base_offset + i64::from(count));
        (0..count).try_for_each(|index| {
            self.place(base_offset + i64::from(index), RecordId { batch, index, count })
        })
    }

    /// Everything between two offsets was read: what was known to stand there is among it.
    pub(crate) fn read(
        &mut self,
        from: i64,
        to: i64,
        found: &[(i64, RecordId)],
    ) -> Result<(), Violation> {
        for &(offset, record) in found {
            self.place(offset, record)?;
        }
        let found: BTreeSet<i64> = found.iter().map(|(offset, _)| *offset).collect();
        let lost = self.records.range(from..to).find(|(offset, _)| !found.contains(offset));
        ensure(lost.is_none(), || format!("{lost:?} was there and is lost"))
    }
}

/// One topic.
#[derive(Debug)]
pub(crate) struct TopicBook {
    pub(crate) name: String,
    pub(crate) plan: TopicPlan,
    /// Whether a controller said that it exists.
    pub(crate) exists: bool,
    pub(crate) partitions: Vec<PartitionBook>,
}

/// Everything.
#[derive(Debug, Default)]
pub(crate) struct Book {
    pub(crate) topics: Vec<TopicBook>,
    pub(crate) next_batch: BatchId,
    pub(crate) requests: u64,
    pub(crate) acknowledged: u64,
    pub(crate) read: u64,
    /// Whether no fault excuses anything any more.
    pub(crate) is_calm: bool,
}

impl Book {
    pub(crate) fn add_topic(&mut self, plan: TopicPlan) -> usize {
        let partitions = (0..plan.partitions).map(|_| PartitionBook::default()).collect();
        let name = format!("topic{}", self.topics.len());
        self.topics.push(TopicBook { name, plan, exists: false, partitions });
        self.topics.len() - 1
    }
}
