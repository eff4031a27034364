//! What an offset commit keeps between its slices.

use coordinator::{KeyValue, TransactionalProducer};
use protocol::offset_commit_response::OffsetCommitResponseTopic;
use protocol::{ErrorCode, Str};

use super::record::offset_commit;
use super::store::{OffsetAndMetadata, TopicPartition};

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
    /// The results so far, whose number is also the position of the next slice.
    pub(super) topics: Vec<OffsetCommitResponseTopic>,
    pub(super) accepted: Vec<AcceptedOffset>,
    pub(super) bytes: usize,
    /// The limit of the first turn. A later, higher one must not admit a partly encoded commit.
    pub(super) bytes_max: usize,
}

/// A valid offset with its record.
#[derive(Debug)]
pub(super) struct AcceptedOffset {
    pub(super) partition: TopicPartition,
    pub(super) value: OffsetAndMetadata,
    record: KeyValue,
}

impl AsRef<KeyValue> for AcceptedOffset {
    fn as_ref(&self) -> &KeyValue {
        &self.record
    }
}

impl Commit {
    pub(super) fn is_too_large(&self) -> bool {
        self.bytes > self.bytes_max
    }

    /// Adds a valid offset to the write.
    pub(super) fn accept(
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
