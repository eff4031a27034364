//! Assigns records to partitions and collects them into batches with sequence numbers.

use std::sync::mpsc::SyncSender;

use base::{Offset, ProducerEpoch, ProducerId};
use records::{Batch, BatchBuilder, Codec, Compression, NewRecord, increment_sequence};

/// Bounds the open batches of all partitions, and so the size of a request.
const ROUND_BYTES_MAX: usize = 8 << 20;

/// Batches that are sent together, at most one for each partition index.
pub(super) type Round = Vec<(usize, Batch)>;

pub(super) struct Partitioner {
    /// Whether each partition had a leader at the start.
    online: Vec<bool>,
    fixed: Option<usize>,
    /// The partition of this round's records without a key.
    sticky: usize,
}

pub(super) struct Batcher {
    partitioner: Partitioner,
    producer: Option<(ProducerId, ProducerEpoch)>,
    codec: Codec,
    batch_bytes_max: usize,
    /// Uncompressed, because thousands of open compressors would need gigabytes.
    open: Vec<Option<BatchBuilder>>,
    open_bytes: usize,
    sequences: Vec<i32>,
    queue: SyncSender<Round>,
}

impl Partitioner {
    pub(super) fn new(online: Vec<bool>, fixed: Option<i32>, seed: usize) -> Self {
        let (fixed, sticky) = (fixed.map(|it| it as usize), seed % online.len());
        let mut partitioner = Self { online, fixed, sticky };
        partitioner.advance();
        partitioner
    }

    fn partition(&self, key: Option<&[u8]>) -> usize {
        match (self.fixed, key) {
            (Some(partition), _) => partition,
            (None, Some(key)) => client::partition_for_key(key, self.online.len()),
            (None, None) => self.sticky,
        }
    }

    fn advance(&mut self) {
        let mut next = (1..self.online.len()).map(|step| (self.sticky + step) % self.online.len());
        self.sticky = next.find(|index| self.online[*index]).unwrap_or(self.sticky);
    }
}

impl Batcher {
    pub(super) fn new(
        partitioner: Partitioner,
        producer: Option<(ProducerId, ProducerEpoch)>,
        codec: Codec,
        batch_bytes_max: usize,
        queue: SyncSender<Round>,
    ) -> Self {
        let sequences = vec![0; partitioner.online.len()];
        let open = sequences.iter().map(|_| None).collect();
        Self {
            partitioner,
            producer,
            codec,
            batch_bytes_max,
            open,
            open_bytes: 0,
            sequences,
            queue,
        }
    }

    /// The partition that a record with this key gets.
    pub(super) fn partition(&self, key: Option<&[u8]>) -> usize {
        self.partitioner.partition(key)
    }

    /// Whether the user has chosen one partition for all records.
    pub(super) fn is_fixed(&self) -> bool {
        self.partitioner.fixed.is_some()
    }

    pub(super) fn partition_count(&self) -> usize {
        self.open.len()
    }

    /// `partition` must exist. It overrides the partitioner.
    pub(super) fn append(&mut self, record: &NewRecord<'_>, partition: Option<usize>) {
        let index = partition.unwrap_or_else(|| self.partition(record.key));
        let builder =
            self.open[index].get_or_insert_with(|| BatchBuilder::new(Offset(0), Compression::None));
        let bytes = builder.record_bytes(record);
        if builder.plain_bytes() + bytes > self.batch_bytes_max && builder.record_count() > 0 {
            self.flush();
            return self.append(record, partition);
        }
        builder.append(record);
        self.open_bytes += bytes;
        if self.open_bytes >= ROUND_BYTES_MAX {
            self.flush();
        }
    }

    /// Queues the open batches. Blocks while the queue is full.
    pub(super) fn flush(&mut self) {
        if std::mem::take(&mut self.open_bytes) == 0 {
            return;
        }
        let mut round = Round::new();
        for (partition, (open, sequence)) in
            self.open.iter_mut().zip(&mut self.sequences).enumerate()
        {
            let Some(mut builder) = open.take() else { continue };
            if let Some((id, epoch)) = self.producer {
                builder = builder.producer(id, epoch, *sequence);
                *sequence = increment_sequence(*sequence, builder.record_count() as i32);
            }
            let mut batch = builder.build();
            if self.codec != Codec::None {
                batch = records::rebuild(&batch, self.codec.into(), usize::MAX)
                    .expect("a batch from the builder is valid");
            }
            round.push((partition, batch));
        }
        self.partitioner.advance();
        // The queue closes only when the command has failed.
        let _ = self.queue.send(round);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_batches_rotate_over_online_partitions_with_consecutive_sequences() {
        let (queue, rounds) = std::sync::mpsc::sync_channel(10);
        let partitioner = Partitioner::new(vec![true, false, true], None, 0);
        let producer = Some((ProducerId(1), ProducerEpoch(0)));
        let mut batcher = Batcher::new(partitioner, producer, Codec::Lz4, 350, queue);
        for size in [100, 100, 100, 1_000, 100] {
            batcher.append(&NewRecord { value: Some(&vec![0; size]), ..Default::default() }, None);
        }
        batcher.flush();
        let batches = rounds.try_iter().flatten().map(|(partition, batch)| {
            assert_eq!(batch.header().codec(), Ok(Codec::Lz4));
            (partition, batch.header().base_sequence, batch.header().record_count)
        });
        assert_eq!(Vec::from_iter(batches), [(2, 0, 2), (0, 0, 1), (2, 2, 1), (0, 1, 1)]);
    }
}
