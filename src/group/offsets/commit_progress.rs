//! What an offset commit keeps between its slices.

use coordinator::{LargeWrite, RecordSlices, TransactionalProducer};
use protocol::{ErrorCode, Str};

use super::record::{RecordSpan, append_offset};
use super::store::{OffsetAndMetadata, TopicPartition};
use crate::message::own;

/// What distinguishes the APIs and versions that commit offsets.
#[derive(Clone, Copy, Debug)]
pub(super) struct CommitOptions {
    pub(super) uses_topic_ids: bool,
    pub(super) knows_member_epochs: bool,
    pub(super) producer: Option<TransactionalProducer>,
    pub(super) verified: Result<(), ErrorCode>,
}

/// An OffsetCommit or TxnOffsetCommit whose offsets are being validated and encoded. Other requests
/// that may write queue meanwhile, so it takes effect as if it had run in its first turn.
#[derive(Debug)]
pub(super) struct Commit {
    pub(super) options: CommitOptions,
    pub(super) allowed: Result<(), ErrorCode>,
    pub(super) group_id: Str,
    /// Where the next slice starts: the index of a topic in the request, and of a partition in it.
    pub(super) next: (usize, usize),
    pub(super) accepted: Vec<AcceptedOffset>,
    /// The keys and values of the accepted offsets.
    pub(super) encoded: Vec<u8>,
    /// The limit of the first turn. A later, higher one must not admit a partly encoded commit.
    pub(super) bytes_max: usize,
    /// Set while its records are being compressed.
    pub(super) compressing: Option<LargeWrite>,
}

/// A valid offset with its record.
#[derive(Debug)]
pub(super) struct AcceptedOffset {
    pub(super) partition: TopicPartition,
    pub(super) value: OffsetAndMetadata,
    record: RecordSpan,
}

impl Commit {
    pub(super) fn is_too_large(&self) -> bool {
        self.encoded.len() > self.bytes_max
    }

    /// Adds a valid offset to the write.
    pub(super) fn accept(
        &mut self,
        partition: TopicPartition,
        mut value: OffsetAndMetadata,
    ) -> Result<(), ErrorCode> {
        // Every key repeats the group id. Encoding stops once the write is bound to fail.
        if !self.is_too_large() {
            let record = append_offset(&mut self.encoded, &self.group_id, &partition, &value);
            let record = record.map_err(|_| ErrorCode::OFFSET_METADATA_TOO_LARGE)?;
            value.metadata = own(&value.metadata);
            self.accepted.push(AcceptedOffset { partition, value, record });
        }
        Ok(())
    }

    pub(super) fn records(&self) -> impl ExactSizeIterator<Item = RecordSlices<'_>> + Clone {
        self.accepted.iter().map(|it| it.record.slices(&self.encoded))
    }
}
