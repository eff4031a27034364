//! DescribeLogDirs: the sizes of the logs, by directory.

mod topic_use;
mod traffic;

use acl::Access;
use base::{CompactSort, PartitionIndex, ShardId, SortedMap, SortedSet};
use broker_shard::handlers::apis::{Api, Refusal};
use broker_shard::handlers::audit::Audit;
use broker_shard::handlers::exchange::offload::compute;
use broker_shard::handlers::exchange::{Continuation, Exchange};
use broker_shard::handlers::stages::next_stage;
use bytes::Bytes;
use client_stats::{PageRequest, TopicClientsRequest};
use cluster_state::CopyStatus;
use io_api::Space;
use network::descriptor;
use protocol::describe_log_dirs_response::{
    DescribeLogDirsPartition, DescribeLogDirsResult, DescribeLogDirsTopic,
};
use protocol::extensions::{COPY_STATUS_TAG, FULL_DIRECTORY_TAG, TRAFFIC_TAG};
use protocol::node_facts::{LastUse, Release};
use protocol::repair::LogCondition;
use protocol::{
    DescribeLogDirsRequest, DescribeLogDirsResponse, ErrorCode, RequestFrame, Str, UnknownTags,
};
use shard_messages::LogSize;
use shard_messages::typed::LogSizes;
use telemetry::TieredPartition;

const FLEXIBLE_VERSION_MIN: i16 = 2;

#[derive(Debug)]
struct DescribeLogDirs {
    /// The requested partitions by topic; `None` for all.
    requested: Option<SortedMap<Str, SortedSet<i32>>>,
    sizes: Vec<LogSize>,
    spaces: SortedMap<u16, Space>,
    outstanding: usize,
    has_tags: bool,
    wants_last_use: bool,
}

pub(crate) const API: Api = Api {
    audit: Audit::Exempt,
    descriptor: descriptor!(DescribeLogDirsRequest, Partitions, Query, [Describe on Cluster])
        .with_large_response(),
    handle,
};

fn handle(exchange: &mut Exchange<'_>, frame: &RequestFrame) -> Result<(), Refusal> {
    let request: DescribeLogDirsRequest = frame.body()?;
    if let Some(request) = PageRequest::read(&request.unknown_tags) {
        list_clients(exchange, request);
        return Ok(());
    }
    if let Some(request) = TopicClientsRequest::read(&request.unknown_tags) {
        topic_use::list_clients(exchange, &request);
        return Ok(());
    }
    if Release::read(&request.unknown_tags).is_some() {
        let mut response = DescribeLogDirsResponse::default();
        Release(env!("CARGO_PKG_VERSION").into()).write(&mut response.unknown_tags);
        exchange.respond::<DescribeLogDirsRequest>(response);
        return Ok(());
    }
    if request.unknown_tags.get(TRAFFIC_TAG).is_some() {
        traffic::handle(exchange);
        return Ok(());
    }
    let has_tags = frame.version >= FLEXIBLE_VERSION_MIN;
    let wants_last_use = LastUse::read(&request.unknown_tags).is_some();
    let index = move |_: Access<'_>| {
        let topics = request.topics?.into_iter();
        Some(topics.map(|it| (it.topic, it.partitions.into_iter().collect())).collect())
    };
    compute(exchange, frame.decoded_elements(), index, move |exchange, requested| {
        ask_shards(exchange, requested, has_tags, wants_last_use);
    });
    Ok(())
}

fn ask_shards(
    exchange: &mut Exchange<'_>,
    requested: Option<SortedMap<Str, SortedSet<i32>>>,
    has_tags: bool,
    wants_last_use: bool,
) {
    let shards = exchange.cx.setup.data_shards;
    let directories = exchange.cx.setup.log_directories.len();
    let outstanding = usize::from(shards) + directories;
    let waiting = DescribeLogDirs {
        requested,
        sizes: Vec::new(),
        spaces: SortedMap::new(),
        outstanding,
        has_tags,
        wants_last_use,
    };
    exchange.wait(Box::new(waiting));
    for to in (0..shards).map(ShardId) {
        exchange.send::<DescribeLogDirs>(to, LogSizes);
    }
    for index in 0..directories {
        exchange.measure_disk_space(u16::try_from(index).expect("directories are few"));
    }
}

/// It asks no other shard, so a flooded one cannot delay the answer.
fn list_clients(exchange: &mut Exchange<'_>, request: PageRequest) {
    let page = exchange.cx.setup.shared.clients.page(exchange.cx.now.mono, request);
    let response = DescribeLogDirsResponse { unknown_tags: page.tags(), ..Default::default() };
    exchange.respond::<DescribeLogDirsRequest>(response);
}

impl Continuation for DescribeLogDirs {
    type Request = LogSizes;

    fn on_reply(mut self: Box<Self>, exchange: &mut Exchange<'_>, _: ShardId, sizes: Vec<LogSize>) {
        self.sizes.extend(sizes);
        self.advance(exchange);
    }

    fn on_disk_space(
        mut self: Box<Self>,
        exchange: &mut Exchange<'_>,
        directory: u16,
        space: Option<Space>,
    ) {
        self.spaces.extend(space.map(|space| (directory, space)));
        self.advance(exchange);
    }
}

impl DescribeLogDirs {
    fn advance(mut self: Box<Self>, exchange: &mut Exchange<'_>) {
        self.outstanding -= 1;
        if self.outstanding > 0 {
            return exchange.wait(self);
        }
        self.describe_next(exchange, Vec::new());
    }

    /// With many logs, each directory and the encoding have a turn of their own.
    fn describe_next(
        self: Box<Self>,
        exchange: &mut Exchange<'_>,
        mut results: Vec<DescribeLogDirsResult>,
    ) {
        next_stage(exchange, self.sizes.len(), move |exchange| {
            if results.len() < exchange.cx.setup.log_directories.len() {
                let mut result = result(exchange, &self, results.len());
                if self.wants_last_use && !result.error_code.is_error() {
                    topic_use::add_last_use(
                        exchange,
                        &self.sizes,
                        results.len(),
                        &mut result.topics,
                    );
                }
                results.push(result);
                return self.describe_next(exchange, results);
            }
            let response = DescribeLogDirsResponse { results, ..Default::default() };
            exchange.respond::<DescribeLogDirsRequest>(response);
        });
    }
}

fn result(exchange: &Exchange<'_>, state: &DescribeLogDirs, index: usize) -> DescribeLogDirsResult {
    let log_dir = exchange.cx.setup.log_directories[index].path.display().to_string().into();
    if exchange.is_offline(index) {
        let error_code = ErrorCode::KAFKA_STORAGE_ERROR;
        return DescribeLogDirsResult { error_code, log_dir, ..Default::default() };
    }
    let here = state.sizes.iter().filter(|size| usize::from(size.directory) == index);
    let mut topics: SortedMap<Str, Vec<DescribeLogDirsPartition>> = SortedMap::new();
    for size in here {
        let Some(name) = exchange.cx.topic_name(size.key.topic).map(Str::from) else { continue };
        let PartitionIndex(partition_index) = size.key.partition;
        let requested = state.requested.as_ref().is_none_or(|requested| {
            requested.get(&name).is_some_and(|partitions| partitions.contains(&partition_index))
        });
        if requested {
            let status = size.tiering.as_deref().filter(|_| state.has_tags);
            let mut unknown_tags = UnknownTags(Vec::from_iter(status.map(copy_status)));
            if state.has_tags && size.is_damaged {
                LogCondition::Damaged.write(&mut unknown_tags);
            } else if state.has_tags && size.is_checking {
                LogCondition::Checking.write(&mut unknown_tags);
            }
            topics.entry(name).or_default().push(DescribeLogDirsPartition {
                partition_index,
                partition_size: i64::try_from(size.size_bytes).unwrap_or(i64::MAX),
                offset_lag: size.offset_lag,
                is_future_key: size.is_future,
                unknown_tags,
            });
        }
    }
    let topics = topics.into_iter().map(|(name, mut partitions)| {
        partitions.compact_sort_by_key(|partition| partition.partition_index);
        // Two shards list a log that moves between them.
        partitions.dedup_by_key(|partition| (partition.partition_index, partition.is_future_key));
        DescribeLogDirsTopic { name, partitions, ..Default::default() }
    });
    let version = exchange.cx.view.map(|view| view.image.metadata_version());
    let can_be_cordoned = version.is_some_and(|version| version.has_cordoned_directories());
    let space = u16::try_from(index).ok().and_then(|index| state.spaces.get(&index));
    let bytes = |count: u64| i64::try_from(count).unwrap_or(i64::MAX);
    // Only the broker knows its reserve, and whether a write has failed despite free space.
    let is_full = exchange.node.directories.get(index).is_some_and(|it| it.space.is_full());
    let full_tag = (is_full && state.has_tags).then(|| (FULL_DIRECTORY_TAG, Bytes::new()));
    DescribeLogDirsResult {
        log_dir,
        topics: topics.collect(),
        total_bytes: space.map_or(-1, |space| bytes(space.total_bytes)),
        usable_bytes: space.map_or(-1, |space| bytes(space.usable_bytes)),
        is_cordoned: exchange.is_cordoned(index) && can_be_cordoned,
        unknown_tags: UnknownTags(Vec::from_iter(full_tag)),
        ..Default::default()
    }
}

/// The tagged field from which the console and `topic describe` learn the cause of a copy lag.
fn copy_status(partition: &TieredPartition) -> (u32, Bytes) {
    let status = CopyStatus {
        remote_bytes: partition.sizes.remote_bytes,
        remote_segments: partition.sizes.remote_segments,
        lag_bytes: partition.sizes.copy_lag_bytes,
        lag_segments: partition.sizes.copy_lag_segments,
        cause: partition.cause().map(str::to_owned),
        error: partition.error.as_deref().map(str::to_owned),
    };
    (COPY_STATUS_TAG, status.encode().into())
}
