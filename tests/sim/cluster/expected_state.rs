//! The expected state of a cluster's topics, from acknowledgements and fetches.

use std::collections::{BTreeMap, BTreeSet};

use crate::cluster::plan::TopicPlan;
use crate::history::RecordId;
use crate::ids::{BatchId, TopicPartition};
use crate::violation::{Violation, ensure};

#[derive(Debug, Default)]
pub(crate) struct ExpectedPartition {
    /// The acknowledged or fetched records, whose offsets must never change.
    records: BTreeMap<i64, RecordId>,
    /// The base offset of each such batch.
    base_offsets: BTreeMap<BatchId, i64>,
    /// The offset after the last acknowledged record.
    pub(crate) acknowledged_to: i64,
    /// The highest high watermark in any Fetch response.
    pub(crate) high_watermark: i64,
}

impl ExpectedPartition {
    /// An offset must keep its record, and a batch must be stored once.
    fn observe(&mut self, offset: i64, record: RecordId) -> Result<(), Violation> {
        let other = *self.records.entry(offset).or_insert(record);
        ensure(other == record, || {
            format!("offset {offset} had {other:?}, and now has {record:?}")
        })?;
        let base = offset - i64::from(record.index);
        let first = *self.base_offsets.entry(record.batch).or_insert(base);
        ensure(first == base, || {
            format!("batch {} is stored at {first} and again at {base}", record.batch)
        })
    }

    /// Whether a batch was acknowledged or read.
    pub(crate) fn contains(&self, batch: BatchId) -> bool {
        self.base_offsets.contains_key(&batch)
    }

    pub(crate) fn acknowledge(
        &mut self,
        base_offset: i64,
        batch: BatchId,
        count: u32,
    ) -> Result<(), Violation> {
        self.acknowledged_to = self.acknowledged_to.max(base_offset + i64::from(count));
        (0..count).try_for_each(|index| {
            self.observe(base_offset + i64::from(index), RecordId { batch, index, count })
        })
    }

    /// A read of `from..to` must include every known record in that range.
    pub(crate) fn read(
        &mut self,
        from: i64,
        to: i64,
        found: &[(i64, RecordId)],
    ) -> Result<(), Violation> {
        for &(offset, record) in found {
            self.observe(offset, record)?;
        }
        let found: BTreeSet<i64> = found.iter().map(|(offset, _)| *offset).collect();
        let lost = self.records.range(from..to).find(|(offset, _)| !found.contains(offset));
        ensure(lost.is_none(), || format!("lost record: {lost:?}"))
    }
}

#[derive(Debug)]
pub(crate) struct ExpectedTopic {
    pub(crate) name: String,
    pub(crate) plan: TopicPlan,
    /// Whether CreateTopics has confirmed the topic.
    pub(crate) exists: bool,
    pub(crate) partitions: Vec<ExpectedPartition>,
}

#[derive(Debug, Default)]
pub(crate) struct ExpectedState {
    pub(crate) topics: Vec<ExpectedTopic>,
    pub(crate) next_batch: BatchId,
    pub(crate) requests: u64,
    pub(crate) acknowledged: u64,
    pub(crate) read: u64,
    pub(crate) faults_ended: bool,
}

impl ExpectedState {
    pub(crate) fn partition(&mut self, tp: TopicPartition) -> &mut ExpectedPartition {
        &mut self.topics[tp.0].partitions[tp.1]
    }

    pub(crate) fn add_topic(&mut self, plan: TopicPlan) -> usize {
        let partitions = (0..plan.partitions).map(|_| ExpectedPartition::default()).collect();
        let name = format!("topic{}", self.topics.len());
        self.topics.push(ExpectedTopic { name, plan, exists: false, partitions });
        self.topics.len() - 1
    }
}
