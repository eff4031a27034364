//! The valid offsets of one commit, with their records.

use coordinator::RecordSlices;
use protocol::{ErrorCode, Str};

use super::record::{RecordSpan, append_offset};
use super::store::{OffsetAndMetadata, TopicPartition};
use crate::message::own;

#[derive(Debug)]
pub(super) struct Accepted {
    pub(super) group_id: Str,
    pub(super) offsets: Vec<AcceptedOffset>,
    /// The keys and values of the offsets.
    pub(super) encoded: Vec<u8>,
    /// No larger write can succeed.
    pub(super) bytes_max: usize,
}

#[derive(Debug)]
pub(super) struct AcceptedOffset {
    pub(super) partition: TopicPartition,
    pub(super) value: OffsetAndMetadata,
    record: RecordSpan,
}

impl Accepted {
    pub(super) fn is_too_large(&self) -> bool {
        self.encoded.len() > self.bytes_max
    }

    pub(super) fn add(
        &mut self,
        partition: TopicPartition,
        mut value: OffsetAndMetadata,
    ) -> Result<(), ErrorCode> {
        // Every key repeats the group id. Encoding stops once the write is bound to fail.
        if !self.is_too_large() {
            let record = append_offset(&mut self.encoded, &self.group_id, &partition, &value);
            let record = record.map_err(|_| ErrorCode::OFFSET_METADATA_TOO_LARGE)?;
            value.metadata = own(&value.metadata);
            self.offsets.push(AcceptedOffset { partition, value, record });
        }
        Ok(())
    }

    pub(super) fn records(&self) -> impl ExactSizeIterator<Item = RecordSlices<'_>> + Clone {
        self.offsets.iter().map(|it| it.record.slices(&self.encoded))
    }
}
