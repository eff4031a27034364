//! When Kafka's Java producer moves records without keys to another partition (KIP-794). This omits
//! its preference for partitions with short queues.

use std::ops::Range;

use base::Random;

use crate::queues::Queues;
use crate::workload::Workload;

pub(crate) struct JavaPartitioner {
    batch_bytes: usize,
    batch_records: usize,
    record_bytes: usize,
    /// The partition, and the bytes that it has been given since it was chosen.
    current: Option<(i32, usize)>,
}

impl JavaPartitioner {
    pub(crate) fn new(workload: &Workload) -> Self {
        Self {
            batch_bytes: workload.batch_size as usize,
            batch_records: workload.records_in(workload.batch_size),
            record_bytes: workload.record_bytes(),
            current: None,
        }
    }

    /// The partition of the next record. It changes after one batch size if the record would begin
    /// a batch, and at the latest after two.
    pub(crate) fn choose(
        &mut self,
        all: &Range<i32>,
        queues: &mut Queues,
        random: &mut Random,
    ) -> i32 {
        let kept = self.current.filter(|&(partition, bytes)| {
            if bytes >= 2 * self.batch_bytes {
                return false;
            }
            let has_open_batch = !queues.length(partition).is_multiple_of(self.batch_records);
            if !has_open_batch {
                queues.close(partition);
            }
            has_open_batch || bytes < self.batch_bytes
        });
        let (partition, mut bytes) =
            kept.unwrap_or_else(|| (all.start + random.below(all.len() as u64) as i32, 0));
        if queues.length(partition).is_multiple_of(self.batch_records) {
            bytes += records::HEADER_BYTES;
        }
        self.current = Some((partition, bytes + self.record_bytes));
        partition
    }
}
