//! How reads of the remote log metadata topic become requests to shards and brokers.

use std::collections::VecDeque;

use base::{LeaderEpoch, NodeId, Offset, Set};
use broker_replicas::inter_broker::Channel;
use broker_replicas::replication::list_offsets_request;
use bytes::Bytes;
use io_api::Tunable;
use network::{PeerRequest, PeerResponse};
use protocol::{ErrorCode, FetchRequest, ListOffsetsRequest, Records, fetch_request};
use shard_messages::{
    FetchMode, FetchParams, FetchPartition, ListOffset, PartitionKey, ReadCause, ReplyReceiver,
    Request,
};
use tiering::{METADATA_TOPIC, Query, QueryResult, ReaderId};

use crate::cluster::{Destination, Item};

/// The size of one read, whose records are applied in one turn.
pub(super) const CHUNK_BYTES: Tunable = Tunable::new("remote metadata read", 50, 128 << 10);

/// A query other than [`Query::Snapshot`].
#[derive(Debug)]
pub(super) struct Read {
    pub(super) reader: ReaderId,
    pub(super) query: Query,
    /// Keeps a deposed leader from answering.
    pub(super) leader_epoch: LeaderEpoch,
    /// The limit of a fetch.
    pub(super) bytes_max: u32,
}

impl Read {
    /// The offset and the last fetched epoch, if it is a fetch.
    pub(super) fn position(&self) -> Option<(Offset, LeaderEpoch)> {
        match self.query {
            Query::Fetch(offset, last_epoch) => Some((offset, last_epoch)),
            _ => None,
        }
    }

    fn key(&self) -> PartitionKey {
        PartitionKey { topic: self.reader.topic, partition: self.reader.partition }
    }

    fn as_lookup(&self) -> ListOffset {
        let timestamp = if self.query == Query::Earliest { -2 } else { -1 };
        let leader_epoch = self.leader_epoch;
        ListOffset { leader_epoch, timestamp, read_committed: false, is_follower: false }
    }

    fn as_fetch(&self) -> Option<FetchPartition> {
        self.position().map(|(offset, last_epoch)| FetchPartition {
            key: self.key(),
            offset,
            next_send_offset: offset,
            bytes_max: self.bytes_max,
            leader_epoch: self.leader_epoch,
            last_epoch,
            log_start: Offset(-1),
            high_watermark: Offset(i64::MAX),
        })
    }
}

/// The result of a fetch that has failed or found a divergence.
pub(super) fn fetch_failure(error: ErrorCode, has_diverged: bool) -> Option<QueryResult> {
    match error {
        ErrorCode::NONE => has_diverged.then_some(QueryResult::Diverged),
        ErrorCode::OFFSET_OUT_OF_RANGE => Some(QueryResult::OutOfRange),
        error => Some(failure(error)),
    }
}

pub(super) fn failure(error: ErrorCode) -> QueryResult {
    QueryResult::Failed(error.to_string())
}

impl Item for Read {
    const CHANNEL: Channel = Channel::RemoteMetadataReads;
    /// The results by partition.
    type Response = Vec<(i32, QueryResult)>;

    fn receiver(&self) -> ReplyReceiver {
        match self.position() {
            Some(_) => ReplyReceiver::RemoteMetadataFetch,
            None => ReplyReceiver::RemoteMetadataLookup,
        }
    }

    /// A request is either a Fetch or a ListOffsets, and names each partition once.
    fn take_batch(queue: &mut VecDeque<Self>, _: Destination, items_max: usize) -> Vec<Self> {
        let kind = |read: &Self| (read.reader.topic, read.position().is_some());
        let (first, mut partitions) = (kind(&queue[0]), Set::default());
        let (batch, rest): (Vec<_>, _) = queue.drain(..).partition(|read| {
            kind(read) == first
                && partitions.len() < items_max
                && partitions.insert(read.reader.partition)
        });
        queue.extend(rest);
        batch
    }

    fn local_request(batch: &mut [Self]) -> Request {
        let Some(partitions) = batch.iter().map(Self::as_fetch).collect() else {
            return Request::Partitions(
                batch.iter().map(|it| (it.key(), it.as_lookup().into())).collect(),
            );
        };
        let mode = FetchMode {
            bytes_max: batch.iter().map(|it| it.bytes_max).sum::<u32>(),
            ..Default::default()
        };
        Request::Fetch(FetchParams { partitions, mode, cause: ReadCause::Arrival, delay: None })
    }

    fn remote_request(batch: &mut [Self]) -> PeerRequest {
        if batch[0].position().is_none() {
            let lookups = batch.iter().map(|read| {
                let ListOffset { leader_epoch, timestamp, .. } = read.as_lookup();
                (METADATA_TOPIC, read.reader.partition, leader_epoch, timestamp)
            });
            return PeerRequest::new(list_offsets_request(NodeId::NONE, lookups));
        }
        let partitions = batch.iter().filter_map(Self::as_fetch);
        let partitions = partitions.map(|it| fetch_request::FetchPartition {
            partition: it.key.partition.0,
            current_leader_epoch: it.leader_epoch.0,
            fetch_offset: it.offset.0,
            last_fetched_epoch: it.last_epoch.0,
            partition_max_bytes: it.bytes_max.cast_signed(),
            ..Default::default()
        });
        let topic = fetch_request::FetchTopic {
            topic: METADATA_TOPIC.into(),
            topic_id: batch[0].reader.topic,
            partitions: partitions.collect(),
            ..Default::default()
        };
        let max_bytes = batch.iter().map(|it| it.bytes_max).sum::<u32>().cast_signed();
        PeerRequest::new(FetchRequest { max_bytes, topics: vec![topic], ..Default::default() })
    }

    fn decode(batch: &[Self], response: &PeerResponse) -> Result<Self::Response, String> {
        if batch[0].position().is_none() {
            let response = response.decode::<ListOffsetsRequest>().map_err(|it| it.to_string())?;
            let rows = response.topics.into_iter().flat_map(|topic| topic.partitions);
            let results = rows.map(|row| match row.error_code {
                ErrorCode::NONE => (row.partition_index, QueryResult::Offset(Offset(row.offset))),
                error => (row.partition_index, failure(error)),
            });
            return Ok(results.collect());
        }
        let response = response.decode::<FetchRequest>().map_err(|it| it.to_string())?;
        let rows = response.responses.into_iter().flat_map(|topic| topic.partitions);
        let results = rows.map(|row| {
            let bytes = match row.records {
                Some(Records::Bytes(bytes)) => bytes,
                _ => Bytes::new(),
            };
            let failed = fetch_failure(row.error_code, row.diverging_epoch.end_offset >= 0);
            (row.partition_index, failed.unwrap_or(QueryResult::Bytes(bytes)))
        });
        Ok(results.collect())
    }
}
