//! The partitions of a Fetch response that wait for a later turn.

use std::collections::VecDeque;

use base::Offset;
use broker_codecs::{LeaderData, ReplicaPartition};
use bytes::Bytes;
use records::Batch;
use shard_messages::PartitionKey;

/// Hands the partitions out in order. The records of a large one are divided between batches.
#[derive(Debug, Default)]
pub(super) struct Postponed {
    partitions: VecDeque<ReplicaPartition>,
    /// If the first of them was divided, the offset after its records that were handed out.
    divided_at: Option<Offset>,
    /// If the last [`Self::take`] began with a divided partition, the offset at which it continued.
    continued: Option<(PartitionKey, Offset)>,
    /// Whether the latest results came from here, and not straight from a response.
    is_source: bool,
}

impl Postponed {
    pub(super) fn is_empty(&self) -> bool {
        self.partitions.is_empty()
    }

    pub(super) fn push(&mut self, partition: ReplicaPartition) {
        self.partitions.push_back(partition);
    }

    /// Takes up to `count` partitions, and ends with the batch that reaches `bytes`.
    pub(super) fn take(&mut self, count: usize, mut bytes: usize) -> Vec<ReplicaPartition> {
        let first = self.partitions.front().map(|it| it.key);
        self.continued = first.zip(self.divided_at.take());
        self.is_source = true;
        let mut taken = Vec::new();
        while taken.len() < count
            && bytes > 0
            && let Some(ReplicaPartition { key, error, data }) = self.partitions.front_mut()
        {
            if let Some((length, offset)) = boundary(&data.records, bytes) {
                let data = LeaderData { records: data.records.split_to(length), ..*data };
                taken.push(ReplicaPartition { key: *key, error: *error, data });
                self.divided_at = Some(offset);
                break;
            }
            bytes = bytes.saturating_sub(data.records.len());
            taken.extend(self.partitions.pop_front());
        }
        if self.partitions.is_empty() {
            self.partitions.shrink_to_fit();
        }
        taken
    }

    /// Where the log of a partition must end that was fetched from `requested`. `None` unless its
    /// result is from [`Self::take`].
    pub(super) fn expected_end(&self, key: PartitionKey, requested: Offset) -> Option<Offset> {
        let continued = self.continued.filter(|(continued, _)| *continued == key);
        self.is_source.then(|| continued.map_or(requested, |(_, offset)| offset))
    }

    pub(super) fn on_response(&mut self) {
        self.is_source = false;
    }
}

/// The position and offset after the batch that reaches `bytes`, if a complete batch follows.
fn boundary(records: &Bytes, bytes: usize) -> Option<(usize, Offset)> {
    if records.len() <= bytes {
        return None;
    }
    let batch_at = |position: usize| Batch::read(&records.slice(position..)).ok().flatten();
    let (mut position, mut offset) = (0, Offset(0));
    while position < bytes {
        let batch = batch_at(position)?;
        (position, offset) = (position + batch.size(), batch.header().next_offset());
    }
    batch_at(position).map(|_| (position, offset))
}

#[cfg(test)]
mod tests {
    use protocol::ErrorCode;

    use super::*;
    use crate::fixture::key;
    use crate::logs::testing::{batch, stamped};

    /// Divides partitions with these numbers of bytes, in tenths of a batch. Each slice lists the
    /// partitions, the offsets that they continue, and their tenths.
    fn slices(partitions: &[usize], count: usize, tenths: usize) -> Vec<Vec<(i32, i64, usize)>> {
        let batch = batch(&[0; 32]);
        let tenth = batch.len() / 10;
        assert_eq!(batch.len() % 10, 0);
        let log = Vec::from_iter((0..9).flat_map(|offset| stamped(&batch, offset, 0)));
        let mut postponed = Postponed::default();
        for (index, tenths) in (0..).zip(partitions) {
            let records = Bytes::copy_from_slice(&log[..tenths * tenth]);
            let (high_watermark, log_start) = (Offset(9), Offset(0));
            let data = LeaderData { records, high_watermark, log_start, diverging: None };
            postponed.push(ReplicaPartition { key: key(index), error: ErrorCode::NONE, data });
        }
        let mut slices = Vec::new();
        while !postponed.is_empty() {
            let taken = postponed.take(count, tenths * tenth).into_iter();
            slices.push(Vec::from_iter(taken.map(|it| {
                let continued = postponed.expected_end(it.key, Offset(-1)).unwrap().0;
                (it.key.partition.0, continued, it.data.records.len() / tenth)
            })));
        }
        slices
    }

    #[test]
    fn a_slice_ends_with_the_batch_that_reaches_its_limit() {
        let expected = [&[(0, -1, 10), (1, -1, 20)][..], &[(1, 2, 30)], &[(1, 5, 10), (2, -1, 0)]];
        assert_eq!(slices(&[10, 60, 0], 9, 25), expected);
        assert_eq!(slices(&[10, 0, 10], 2, 99), [&[(0, -1, 10), (1, -1, 0)][..], &[(2, -1, 10)]]);
    }

    #[test]
    fn an_incomplete_batch_stays_with_the_one_before_it() {
        assert_eq!(slices(&[27, 5], 9, 1), [[(0, -1, 10)], [(0, 1, 17)], [(1, -1, 5)]]);
    }
}
