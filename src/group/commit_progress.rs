//! What an offset commit keeps between its slices.

use coordinator::{KeyValue, TransactionalProducer};
use protocol::offset_commit_response::OffsetCommitResponseTopic;
use protocol::{ErrorCode, Str};

use crate::offsets::{OffsetAndMetadata, TopicPartition};
use crate::record::offset_commit;

/// What distinguishes the APIs and versions that commit offsets.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CommitOptions {
    pub(crate) uses_topic_ids: bool,
    pub(crate) knows_member_epochs: bool,
    pub(crate) producer: Option<TransactionalProducer>,
    pub(crate) verified: Result<(), ErrorCode>,
}

/// An OffsetCommit or TxnOffsetCommit whose offsets are being validated and encoded. Other requests
/// that may write queue meanwhile, so it takes effect as if it had run in its first turn.
#[derive(Debug)]
pub(crate) struct Commit {
    pub(crate) options: CommitOptions,
    pub(crate) allowed: Result<(), ErrorCode>,
    pub(crate) group_id: Str,
    /// The results so far, whose number is also the position of the next slice.
    pub(crate) topics: Vec<OffsetCommitResponseTopic>,
    pub(crate) accepted: Vec<AcceptedOffset>,
    pub(crate) bytes: usize,
    /// The limit of the first turn. A later, higher one must not admit a partly encoded commit.
    pub(crate) bytes_max: usize,
}

/// A valid offset with its record.
#[derive(Debug)]
pub(crate) struct AcceptedOffset {
    pub(crate) partition: TopicPartition,
    pub(crate) value: OffsetAndMetadata,
    record: KeyValue,
}

impl AsRef<KeyValue> for AcceptedOffset {
    fn as_ref(&self) -> &KeyValue {
        &self.record
    }
}

impl Commit {
    pub(crate) fn is_too_large(&self) -> bool {
        self.bytes > self.bytes_max
    }

    /// Adds a valid offset to the write.
    pub(crate) fn accept(
        &mut self,
        partition: TopicPartition,
        value: OffsetAndMetadata,
    ) -> Result<(), ErrorCode> {
        // Every key repeats the group id. Encoding stops once the write is bound to fail.
        if !self.is_too_large() {
            let record = offset_commit(&self.group_id, &partition, &value);
            let record = record.map_err(|_| ErrorCode::OFFSET_METADATA_TOO_LARGE)?;
            self.bytes += record.key.len() + record.value.as_ref().map_or(0, |it| it.len());
            self.accepted.push(AcceptedOffset { partition, value, record });
        }
        Ok(())
    }
}
