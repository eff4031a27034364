//! Records the copies in `__remote_log_metadata`, as a leader would.

use base::SortedSet;
use client::Result;
use io_api::RemoteSegment;
use protocol::ErrorCode;
use tiering::{Change, METADATA_TOPIC, PartitionId, Record, Segment, SegmentState};

use super::copy::SegmentCopy;
use crate::error::{fatal, is_denied, unavailable};
use crate::session::{Backoff, Session};
use crate::topic::remote_metadata;

type Copies<'a, 'b> = Vec<&'a SegmentCopy<'b>>;

pub(super) struct Journal {
    partitions: i32,
}

impl Journal {
    /// Waits until a broker has created the topic.
    pub(super) fn open(session: &mut Session) -> Result<Self> {
        let mut backoff = Backoff::new(session.timeout);
        loop {
            match session.select(Some(METADATA_TOPIC), &[]) {
                Ok(partitions) => return Ok(Self { partitions: partitions.len() as i32 }),
                Err(error) if is_denied(&error) => return Err(error),
                Err(_) if is_missing(session) => backoff.after(unavailable(format!(
                    "the brokers have not created {METADATA_TOPIC}; that needs as many as \
                     rlmm.config.remote.log.metadata.topic.replication.factor, by default 3, and \
                     the cluster has {}",
                    session.broker_ids().len()
                )))?,
                Err(error) => backoff.after(unavailable(error.to_string()))?,
            }
        }
    }

    /// The copies that an earlier run has finished, and the rest. Fails if it has finished others.
    pub(super) fn split<'a, 'b>(
        &self,
        session: &mut Session,
        copies: &'a [SegmentCopy<'b>],
    ) -> Result<(Copies<'a, 'b>, Copies<'a, 'b>)> {
        let mut finished = SortedSet::new();
        for index in SortedSet::from_iter(copies.iter().map(|it| self.partition_of(&it.segment))) {
            remote_metadata::replay(session, index, &mut |record| {
                if record.partition.topic_id == copies[0].segment.topic_id
                    && let Change::Update { id, state: SegmentState::CopyFinished, .. } =
                        record.change
                {
                    finished.insert(id);
                }
            })?;
        }
        let parts = copies.iter().partition(|it| finished.remove(&it.segment.id));
        match finished.is_empty() {
            true => Ok(parts),
            false => Err(fatal("the source or the options differ from those of the first run")),
        }
    }

    /// Precedes the upload, so that deleting the topic also deletes a partial copy.
    pub(super) fn start(&self, session: &mut Session, copy: &SegmentCopy<'_>) -> Result<()> {
        let RemoteSegment { id, start_offset, .. } = copy.segment;
        let added =
            Segment::new(id, start_offset, &copy.description, copy.size as u32, !copy.has_aborts);
        self.append(session, &copy.segment, Change::Add(added))
    }

    /// Without custom metadata: it could name a wrong prefix, and a record cannot be corrected.
    pub(super) fn finish(&self, session: &mut Session, copy: &SegmentCopy<'_>) -> Result<()> {
        let (id, state) = (copy.segment.id, SegmentState::CopyFinished);
        self.append(session, &copy.segment, Change::Update { id, state, custom_metadata: None })
    }

    fn append(&self, session: &mut Session, segment: &RemoteSegment, change: Change) -> Result<()> {
        let RemoteSegment { topic, topic_id, partition, .. } = segment.clone();
        let record = Record { partition: PartitionId { topic, topic_id, partition }, change };
        remote_metadata::append(session, self.partition_of(segment), &[record])
    }

    fn partition_of(&self, segment: &RemoteSegment) -> i32 {
        tiering::metadata_partition(segment.topic_id, segment.partition, self.partitions).0
    }
}

fn is_missing(session: &Session) -> bool {
    let topic = session.metadata.topics.get(METADATA_TOPIC);
    topic.is_some_and(|it| it.error_code == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
}
