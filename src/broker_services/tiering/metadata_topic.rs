//! The node's client of `__remote_log_metadata`, which works on the catalog's shard.
//!
//! It reaches this node's partitions over the mesh, and the others as an ordinary client on the
//! inter-broker listener. Each task and each reader has one request at a time, which bounds the
//! queues.

use std::path::PathBuf;

use base::{Duration, Instant, LeaderEpoch, Map, Offset, PartitionIndex, ShardId, Token, TopicId};
use broker_replicas::context::Context;
use broker_replicas::files::TieringStep;
use broker_replicas::inter_broker::{Channel, InterBrokerClient};
use bytes::Bytes;
use config::RemoteMetadataTopic;
use io_api::{FileOutcome, FileRef, FileSlice, Part, Tunable};
use protocol::ErrorCode;
use records::{BatchBuilder, Compression, NewRecord};
use shard_messages::typed::TypedRequest;
use shard_messages::{
    AppendRequest, FetchParams, ListOffset, PartitionKey, Reply, ReplyReceiver, TieringNotice,
};
use tiering::{
    Completion, METADATA_TOPIC, Query, QueryResult, ReaderId, Record, metadata_partition,
};

use super::metadata_files::MetadataFiles;
use super::metadata_reads::{CHUNK_BYTES, Read, failure, fetch_failure};
use super::notify;
use crate::cluster::{Destination, Outbox, Route};

type Append = crate::cluster::Append<{ Channel::RemoteMetadataWrites as usize }>;

/// The size of one read of a snapshot, whose records are applied in one turn.
const SNAPSHOT_READ_BYTES: Tunable = Tunable::new("remote snapshot read", 100, 128 << 10);
/// The time between two attempts to create the topic.
const CREATION_BACKOFF: Duration = Duration::from_secs(5);
/// How long the brokers of a new cluster may take to start before a shortage is logged.
const SHORTAGE_GRACE: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(super) struct MetadataTopic {
    config: RemoteMetadataTopic,
    reads: Outbox<Read>,
    writes: Outbox<Append>,
    /// The shard and the task of each write.
    writers: Map<Token, (ShardId, Token)>,
    started_writes: u64,
    files: MetadataFiles,
    completions: Vec<Completion>,
    create_at: Instant,
    shortage: Shortage,
}

/// Too few brokers are running to create the topic.
#[derive(Debug, Default)]
struct Shortage {
    since: Option<Instant>,
    is_logged: bool,
}

impl Shortage {
    /// Returns true once, when the shortage has outlasted the grace period.
    fn take_warning(&mut self, now: Instant) -> bool {
        let has_lasted = now >= *self.since.get_or_insert(now) + SHORTAGE_GRACE;
        has_lasted && !std::mem::replace(&mut self.is_logged, true)
    }
}

impl MetadataTopic {
    pub(super) fn new(config: RemoteMetadataTopic) -> Self {
        Self {
            config,
            reads: Outbox::default(),
            writes: Outbox::default(),
            writers: Map::default(),
            started_writes: 0,
            files: MetadataFiles::new(config.partitions as usize),
            completions: Vec::new(),
            create_at: Instant::ZERO,
            shortage: Shortage::default(),
        }
    }

    pub(super) fn partitions(&self) -> i32 {
        self.config.partitions
    }

    /// The topic's id, or why it cannot be used.
    pub(super) fn id(&self, cx: &Context<'_>) -> Result<TopicId, String> {
        let RemoteMetadataTopic { partitions, replication_factor, .. } = self.config;
        // An older image could name a leader that lacks what the previous process relied on.
        if !has_current_image(cx) {
            return Err("the broker has no current cluster metadata".to_owned());
        }
        match (cx.topic_by_name(METADATA_TOPIC), cx.partition_count(METADATA_TOPIC)) {
            (Some(topic), count) if count == partitions => Ok(topic.id),
            (Some(_), count) => Err(format!(
                "the topic has {count} partitions, but \
                 rlmm.config.remote.log.metadata.topic.num.partitions is {partitions}"
            )),
            (None, _) if self.has_enough_brokers(cx) => Err("the topic does not exist".to_owned()),
            (None, _) => Err(format!(
                "creating the topic needs {replication_factor} brokers \
                 (rlmm.config.remote.log.metadata.topic.replication.factor)"
            )),
        }
    }

    /// Whether an attempt to create the topic is due.
    pub(super) fn take_creation(&mut self, cx: &Context<'_>) -> bool {
        let is_wanted = cx.setup.is_primary()
            && cx.now.mono >= self.create_at
            && cx.topic_by_name(METADATA_TOPIC).is_none()
            && has_current_image(cx);
        let is_due = is_wanted && self.has_enough_brokers(cx);
        if is_due {
            self.create_at = cx.now.mono + CREATION_BACKOFF;
        } else if is_wanted
            && self.shortage.take_warning(cx.now.mono)
            && let Err(error) = self.id(cx)
        {
            tracing::warn!(error, "cannot create {METADATA_TOPIC}, which tiered storage needs");
        }
        is_due
    }

    pub(super) fn read(&mut self, cx: &Context<'_>, reader: ReaderId, query: Query) {
        match self.route(cx, reader.partition) {
            Ok((_, to, leader_epoch)) => {
                let bytes_max = CHUNK_BYTES.get(cx.setup.tuning);
                self.reads.push(to, Read { reader, query, leader_epoch, bytes_max });
            }
            Err(error) => self.complete_query(reader, QueryResult::Failed(error)),
        }
    }

    pub(super) fn write(
        &mut self,
        cx: &mut Context<'_>,
        (shard, task): (ShardId, Token),
        records: &[Record],
    ) {
        let (topic, partition) = records[0].partition.key();
        let (key, to, _) =
            match self.route(cx, metadata_partition(topic, partition, self.partitions())) {
                Ok(route) => route,
                Err(error) => return notify(cx, shard, TieringNotice::Written(task, Some(error))),
            };
        let (mut batch, timestamp) =
            (BatchBuilder::new(Offset(0), Compression::None), cx.now.wall_ms);
        for record in records {
            let value = record.encode(cx.setup.node, timestamp);
            batch.append(&NewRecord { timestamp, value: Some(&value), ..Default::default() });
        }
        let records = batch.build().bytes().clone();
        let id = Token::from_bits(self.started_writes);
        self.started_writes += 1;
        self.writers.insert(id, (shard, task));
        let (receiver, topic) = (ReplyReceiver::RemoteMetadataWrite, METADATA_TOPIC.into());
        self.writes.push(to, Append { receiver, task: id, topic, key, records });
    }

    pub(super) fn read_snapshot(
        &mut self,
        cx: &mut Context<'_>,
        reader: ReaderId,
        path: Option<PathBuf>,
        position: u64,
    ) {
        let length = SNAPSHOT_READ_BYTES.get(cx.setup.tuning);
        let part = |path| Part::File(FileSlice { file: FileRef::new(path), position, length });
        self.completions.extend(self.files.read(cx, reader, path.into_iter().map(part).collect()));
    }

    pub(super) fn save_snapshot(
        &mut self,
        cx: &mut Context<'_>,
        path: Option<PathBuf>,
        content: Bytes,
    ) {
        match path {
            Some(path) => self.files.save(cx, path, content),
            None => self.completions.push(Completion::SnapshotSaved),
        }
    }

    pub(super) fn on_file(
        &mut self,
        cx: &mut Context<'_>,
        step: TieringStep,
        outcome: FileOutcome,
    ) {
        self.completions.extend(self.files.on_file(cx, step, outcome));
    }

    pub(super) fn on_write_reply(&mut self, cx: &mut Context<'_>, id: Token, reply: Reply) {
        let codes = AppendRequest::unpack(reply).partitions.into_iter().map(|it| it.error);
        let batch = self.writes.complete_local(id);
        self.on_written(cx, &batch, codes);
    }

    pub(super) fn on_lookup_reply(&mut self, id: Token, reply: Reply) {
        let results = Vec::<(PartitionKey, ListOffset)>::unpack(reply);
        for (read, result) in self.reads.complete_local(id).into_iter().zip(results) {
            let offset = result.map(|found| found.offset);
            self.complete_query(read.reader, offset.map_or_else(failure, QueryResult::Offset));
        }
    }

    pub(super) fn on_fetch_reply(&mut self, cx: &mut Context<'_>, id: Token, reply: Reply) {
        let results = FetchParams::unpack(reply);
        for (read, fetched) in self.reads.complete_local(id).into_iter().zip(results) {
            match fetch_failure(fetched.error, fetched.diverging().is_some()) {
                Some(result) => self.complete_query(read.reader, result),
                None => {
                    self.completions.extend(self.files.read(cx, read.reader, fetched.parts.into()))
                }
            }
        }
    }

    pub(super) fn process_responses(
        &mut self,
        cx: &mut Context<'_>,
        client: &mut InterBrokerClient,
    ) {
        self.reads.on_time(cx);
        self.writes.on_time(cx);
        while let Some((batch, codes)) = self.writes.poll_remote(client) {
            self.on_written(cx, &batch, codes.into_iter().flatten());
        }
        while let Some((batch, results)) = self.reads.poll_remote(client) {
            for Read { reader, .. } in batch {
                let found = results.iter().flatten().find(|it| it.0 == reader.partition.0);
                let lost = || failure(ErrorCode::NETWORK_EXCEPTION);
                self.complete_query(reader, found.map_or_else(lost, |(_, result)| result.clone()));
            }
        }
    }

    pub(super) fn take_completions(&mut self) -> impl Iterator<Item = Completion> {
        self.completions.drain(..)
    }

    pub(super) fn flush(&mut self, cx: &mut Context<'_>, client: &mut InterBrokerClient) {
        self.writes.flush(cx, client);
        self.reads.flush(cx, client);
    }

    pub(super) fn next_timer(&self, now: Instant) -> Option<Instant> {
        let completions = (!self.completions.is_empty()).then_some(now);
        Instant::earliest([completions, self.reads.next_timer(now), self.writes.next_timer(now)])
    }

    fn route(
        &self,
        cx: &Context<'_>,
        partition: PartitionIndex,
    ) -> Result<(PartitionKey, Destination, LeaderEpoch), String> {
        let topic = self.id(cx)?;
        let state = cx.image.and_then(|image| image.partition(topic, partition));
        match (Route::to(cx, METADATA_TOPIC, partition), state) {
            (Route::Leader(key, to), Some(state)) => Ok((key, to, state.leader_epoch)),
            _ => Err("the partition has no leader".to_owned()),
        }
    }

    fn has_enough_brokers(&self, cx: &Context<'_>) -> bool {
        let brokers = cx.image.map_or(0, |image| image.alive_brokers().count());
        brokers >= usize::from(self.config.replication_factor.unsigned_abs())
    }

    fn complete_query(&mut self, reader: ReaderId, result: QueryResult) {
        self.completions.push(Completion::Queried(reader, result));
    }

    fn on_written(
        &mut self,
        cx: &mut Context<'_>,
        batch: &[Append],
        mut codes: impl Iterator<Item = ErrorCode>,
    ) {
        for append in batch {
            let code = codes.next().unwrap_or(ErrorCode::NETWORK_EXCEPTION);
            let error = code.is_error().then(|| code.to_string());
            let (shard, task) = self.writers.remove(&append.task).expect("a write ends once");
            notify(cx, shard, TieringNotice::Written(task, error));
        }
    }
}

fn has_current_image(cx: &Context<'_>) -> bool {
    cx.view.is_some_and(|view| view.is_registered(cx.setup.node) && !view.is_obsolete)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lasting_lack_of_brokers_is_logged_once() {
        let mut shortage = Shortage::default();
        let times = [5, 14, 15, 16, 100].map(|it| Instant::ZERO + Duration::from_secs(it));
        assert_eq!(times.map(|now| shortage.take_warning(now)), [false, false, true, false, false]);
    }
}
