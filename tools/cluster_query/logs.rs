//! The offsets, open transactions and sizes of partitions.

use std::sync::Arc;

use base::{CompactSort, SortedMap, SortedSet};
use client::requests::{EARLIEST, LATEST, list_offsets_topic};
use client::{Client, Error, ErrorKind, Result, succeeded};
use cluster_state::{CopyStatus, LogOffsets, OpenProducer, PartitionId, Tiers};
use protocol::describe_log_dirs_response::DescribeLogDirsResult;
use protocol::describe_producers_request::TopicRequest;
use protocol::extensions::COPY_STATUS_TAG;
use protocol::{DescribeProducersRequest, ErrorCode, ListOffsetsRequest, Str};

use crate::node::{log_dirs, refusal};

pub(crate) const READ_UNCOMMITTED: i8 = 0;
pub(crate) const READ_COMMITTED: i8 = 1;
/// The timestamps of ListOffsets for the local log start and the highest remote offset.
const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;
/// Bounds the leader's work for one request.
const PARTITIONS_PER_REQUEST: usize = 1_000;

type ByPartition<T> = SortedMap<PartitionId, Result<T>>;

/// The offsets of partitions that the broker leads, with a result for each.
pub fn log_offsets(
    client: &mut Client,
    partitions: &[PartitionId],
) -> Result<ByPartition<LogOffsets>> {
    let (sorted, mut logs) = (Vec::from_iter(SortedSet::from_iter(partitions)), SortedMap::new());
    for batch in sorted.chunks(PARTITIONS_PER_REQUEST) {
        // In this order, appends between the requests cannot look like an open transaction.
        let starts = list_offsets(client, batch, EARLIEST, READ_UNCOMMITTED)?;
        let ends = list_offsets(client, batch, LATEST, READ_UNCOMMITTED)?;
        let stable_ends = list_offsets(client, batch, LATEST, READ_COMMITTED)?;
        let mut unstable = Vec::new();
        for &id in batch {
            let log = offset_of(&ends, id).and_then(|high_watermark| {
                let last_stable = offset_of(&stable_ends, id)?.min(high_watermark);
                let start = offset_of(&starts, id)?;
                let (open, is_open_unknown) = (Vec::new(), last_stable < high_watermark);
                Ok(LogOffsets { start, last_stable, high_watermark, open, is_open_unknown })
            });
            if log.as_ref().is_ok_and(|log| log.unstable_records() > 0) {
                unstable.push(id);
            }
            logs.insert(id.clone(), log);
        }
        if !unstable.is_empty() && client.version::<DescribeProducersRequest>().is_ok() {
            add_open_producers(client, &unstable, &mut logs)?;
        }
    }
    Ok(logs)
}

/// The tiers of partitions that the broker leads. They have no status without Describe on the
/// cluster.
pub fn tiers(client: &mut Client, partitions: &[PartitionId]) -> Result<ByPartition<Tiers>> {
    let sorted = SortedSet::from_iter(partitions).into_iter();
    let sorted = Vec::from_iter(sorted.map(|(topic, index)| (Str::from(&**topic), *index)));
    let directories = refusal(log_dirs(client, Some(&sorted)))?.unwrap_or_default();
    tiers_of(client, partitions, &replicas(&directories))
}

/// A replica in DescribeLogDirs.
pub(crate) struct Replica {
    pub(crate) size_bytes: u64,
    /// The free space of its directory.
    pub(crate) usable_bytes: Option<u64>,
    status: Option<CopyStatus>,
}

/// The replicas in a broker's directories. Omits future replicas.
pub(crate) fn replicas(directories: &[DescribeLogDirsResult]) -> SortedMap<PartitionId, Replica> {
    let mut replicas = SortedMap::new();
    for directory in directories {
        for topic in &directory.topics {
            let name = Arc::<str>::from(&*topic.name);
            for it in topic.partitions.iter().filter(|it| !it.is_future_key) {
                let status = it.unknown_tags.get(COPY_STATUS_TAG);
                let replica = Replica {
                    size_bytes: it.partition_size.max(0).unsigned_abs(),
                    usable_bytes: directory.usable_bytes.try_into().ok(),
                    status: status.and_then(|field| CopyStatus::decode(field)),
                };
                replicas.insert((Arc::clone(&name), it.partition_index), replica);
            }
        }
    }
    replicas
}

pub(crate) fn tiers_of(
    client: &mut Client,
    partitions: &[PartitionId],
    replicas: &SortedMap<PartitionId, Replica>,
) -> Result<ByPartition<Tiers>> {
    let (sorted, mut all) = (Vec::from_iter(SortedSet::from_iter(partitions)), SortedMap::new());
    for batch in sorted.chunks(PARTITIONS_PER_REQUEST) {
        // In this order, a copy and a deletion between the requests cannot look like a gap.
        let starts = list_offsets(client, batch, EARLIEST_LOCAL, READ_UNCOMMITTED)?;
        let highest = list_offsets(client, batch, LATEST_TIERED, READ_UNCOMMITTED)?;
        for &id in batch {
            let highest = offset_of(&highest, id).ok().filter(|offset| *offset >= 0);
            let tiers = offset_of(&starts, id).map(|local_start| Tiers {
                local_start,
                remote_end: highest.map(|offset| offset.saturating_add(1)),
                status: replicas.get(id).and_then(|it| it.status.clone()),
            });
            all.insert(id.clone(), tiers);
        }
    }
    Ok(all)
}

/// Flattens topics with their partition indexes into a sorted list without repetitions.
pub(crate) fn partition_ids<'a>(
    topics: impl Iterator<Item = (&'a Str, &'a Vec<i32>)>,
) -> Vec<PartitionId> {
    let mut ids = SortedSet::new();
    for (topic, indexes) in topics {
        let topic = Arc::<str>::from(&**topic);
        ids.extend(indexes.iter().map(|index| (Arc::clone(&topic), *index)));
    }
    ids.into_iter().collect()
}

pub(crate) fn list_offsets(
    client: &mut Client,
    sorted: &[&PartitionId],
    timestamp: i64,
    isolation_level: i8,
) -> Result<ByPartition<i64>> {
    let topics = by_topic(sorted, |name, indexes| list_offsets_topic(name, &indexes, timestamp));
    let request =
        ListOffsetsRequest { replica_id: -1, isolation_level, topics, ..Default::default() };
    let mut offsets = SortedMap::new();
    for topic in client.call(&request)?.topics {
        let name = Arc::<str>::from(&*topic.name);
        for it in topic.partitions {
            let offset = succeeded("ListOffsets", it.error_code).map(|()| it.offset);
            offsets.insert((Arc::clone(&name), it.partition_index), offset);
        }
    }
    Ok(offsets)
}

pub(crate) fn offset_of(offsets: &ByPartition<i64>, id: &PartitionId) -> Result<i64> {
    let omitted = || Err(Error::new(ErrorKind::Decode, "ListOffsets omits the partition"));
    offsets.get(id).cloned().unwrap_or_else(omitted)
}

/// A partition with an error keeps its offsets, which need fewer permissions than its producers.
fn add_open_producers(
    client: &mut Client,
    sorted: &[&PartitionId],
    logs: &mut ByPartition<LogOffsets>,
) -> Result<()> {
    let topics = by_topic(sorted, |name, partition_indexes| TopicRequest {
        name,
        partition_indexes,
        ..Default::default()
    });
    for topic in client.call(&DescribeProducersRequest { topics, ..Default::default() })?.topics {
        for partition in &topic.partitions {
            let id: PartitionId = (Arc::from(&*topic.name), partition.partition_index);
            let Some(Ok(log)) = logs.get_mut(&id) else { continue };
            let producers = partition.active_producers.iter().map(|it| OpenProducer {
                producer_id: it.producer_id,
                producer_epoch: it.producer_epoch,
                coordinator_epoch: it.coordinator_epoch,
                first_offset: it.current_txn_start_offset,
                last_timestamp_ms: it.last_timestamp,
            });
            log.is_open_unknown = partition.error_code != ErrorCode::NONE;
            log.open = producers.filter(|it| it.first_offset >= 0).collect();
            log.open.compact_sort_by_key(|it| it.first_offset);
        }
    }
    Ok(())
}

fn by_topic<T>(sorted: &[&PartitionId], topic: impl Fn(Str, Vec<i32>) -> T) -> Vec<T> {
    let topics = sorted.chunk_by(|one, next| one.0 == next.0);
    topics.map(|ids| topic(Str::from(&*ids[0].0), ids.iter().map(|id| id.1).collect())).collect()
}
