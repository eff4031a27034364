//! Records the copies in `__remote_log_metadata`, as a leader would.

use api::RemoteSegment;
use base::{NodeId, Offset, SortedSet};
use client::requests::{EARLIEST, LATEST};
use client::{Client, Result};
use protocol::ErrorCode;
use records::{BatchBuilder, Compression, NewRecord};
use tiering::{Change, METADATA_TOPIC, PartitionId, Record, Segment, SegmentState};

use super::copy::SegmentCopy;
use crate::error::{fatal, is_denied, single, unavailable};
use crate::parse;
use crate::session::{Backoff, Session};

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
            replay(session, index, &mut |record| {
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

    /// A retry can repeat the record, which readers ignore.
    fn append(&self, session: &mut Session, segment: &RemoteSegment, change: Change) -> Result<()> {
        let RemoteSegment { topic, topic_id, partition, .. } = segment.clone();
        let record = Record { partition: PartitionId { topic, topic_id, partition }, change };
        let timestamp = parse::now_ms();
        let value = record.encode(NodeId::NONE, timestamp);
        let mut batch = BatchBuilder::new(Offset(0), Compression::None);
        batch.append(&NewRecord { timestamp, value: Some(&value), ..NewRecord::default() });
        let (batch, index) = (batch.build(), self.partition_of(segment));
        on_leader(session, index, &|it| it.produce(METADATA_TOPIC, index, batch.bytes().clone()))
            .map(drop)
    }

    fn partition_of(&self, segment: &RemoteSegment) -> i32 {
        tiering::metadata_partition(segment.topic_id, segment.partition, self.partitions).0
    }
}

fn is_missing(session: &Session) -> bool {
    let topic = session.metadata.topics.get(METADATA_TOPIC);
    topic.is_some_and(|it| it.error_code == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
}

fn replay(session: &mut Session, index: i32, apply: &mut dyn FnMut(Record)) -> Result<()> {
    let mut bound = |at| on_leader(session, index, &|it| it.list_offset(METADATA_TOPIC, index, at));
    let (mut offset, end) = (bound(EARLIEST)?, bound(LATEST)?);
    while offset < end {
        let fetched = on_leader(session, index, &|client| {
            let fetched = client.fetch(METADATA_TOPIC, index, offset)?;
            let advanced = (fetched.next_offset > offset).then_some(fetched);
            advanced.ok_or_else(|| unavailable("the leader returns no records"))
        })?;
        offset = fetched.next_offset;
        let values = fetched.records.into_iter().filter_map(|it| it.value);
        values.filter_map(|it| Record::decode(it.into()).ok()?).for_each(&mut *apply);
    }
    Ok(())
}

fn on_leader<T: Send + 'static>(
    session: &mut Session,
    index: i32,
    query: &(dyn Fn(&mut Client) -> Result<T> + Sync),
) -> Result<T> {
    let results = session.on_leaders(&[(METADATA_TOPIC.into(), index)], &|client, led| {
        Ok(vec![(led[0].clone(), Ok(query(client)?))])
    });
    single(results.into_values().collect())?
}
