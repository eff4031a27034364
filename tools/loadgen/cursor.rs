//! One group's progress in one partition. It outlives a rebalance, so a record that is fetched
//! again is not delivered again.

use std::time::Duration;

use client::AbortFilter;
use protocol::Records;
use protocol::fetch_response::PartitionData;
use records::{BatchError, Batches};

use crate::verify::Verifier;

/// The largest accepted record after decompression.
const RECORD_BYTES_MAX: usize = 32 << 20;

#[derive(Default)]
pub(crate) struct Cursor {
    /// The next offset.
    pub(crate) position: i64,
    /// The consumers of this process that are assigned the partition.
    pub(crate) owners: u32,
    pub(crate) delivered_at: Duration,
    /// Whether it has reached the end of the partition since the backlog was built.
    pub(crate) has_caught_up: bool,
    /// The time of its last delivery up to then, and the records that all had drained by that time.
    pub(crate) drained: (Duration, u64),
    pub(crate) verifier: Verifier,
}

impl Cursor {
    /// Delivers the value of each new record, except those of aborted transactions.
    pub(crate) fn read(
        &mut self,
        data: &PartitionData,
        mut deliver: impl FnMut(&mut Verifier, &[u8]),
    ) -> Result<(), BatchError> {
        let Some(Records::Bytes(bytes)) = &data.records else { return Ok(()) };
        let mut filter = AbortFilter::new(data.aborted_transactions.as_deref().unwrap_or_default());
        for batch in Batches::new(bytes.clone()) {
            let batch = batch?;
            batch.check_crc()?;
            if !filter.is_aborted(&batch) && !batch.header().is_control() {
                let mut records = batch.records(RECORD_BYTES_MAX)?;
                while let Some(record) = records.next_record()? {
                    if record.offset.0 >= self.position {
                        deliver(&mut self.verifier, record.value.unwrap_or_default());
                    }
                }
            }
            self.position = batch.header().next_offset().0.max(self.position);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::payload::Stamp;
    use crate::payload::tests::encode;
    use crate::workload::Workload;

    #[test]
    fn records_count_once_and_only_in_their_own_step() {
        let batch = encode(&Workload { record_size: 16, ..Workload::default() }, None, 3);
        // The old and the new leader both respond, and the last batch is truncated.
        let bytes = [&batch[..], &batch[..], &batch[..70]].concat();
        let data =
            PartitionData { records: Some(Records::Bytes(bytes.into())), ..Default::default() };
        let (mut cursor, mut values) = (Cursor { position: 1, ..Cursor::default() }, Vec::new());
        cursor.read(&data, |_, value| values.push(value.to_vec())).unwrap();
        let found = values.iter().filter_map(|value| Stamp::read(7, value));
        assert_eq!(Vec::from_iter(found.map(|it| it.scheduled.as_millis())), [1, 2]);
        assert_eq!(cursor.position, 3);
        assert!(Stamp::read(8, &values[0]).is_none());
    }
}
