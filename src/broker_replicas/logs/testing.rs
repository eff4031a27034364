//! Fixtures for the unit tests of logs and replicas. File I/O completes when the test says so.

#![allow(clippy::new_without_default, clippy::unwrap_used, reason = "only tests use it")]
#![cfg_attr(not(test), allow(dead_code, unused_imports, reason = "other crates use a part"))]

use std::path::PathBuf;
use std::sync::Arc;

use base::{
    Instant, LeaderEpoch, NodeId, Now, Offset, PartitionIndex, Random, ShardId, SortedMap, Token,
    TopicPartition, Uuid,
};
use bytes::Bytes;
use config::BrokerConfig;
use io_api::{DirectoryEntry, Effect, Effects, FileEffect, FileOutcome, IoError, IoErrorKind};
use protocol::ErrorCode;
use records::{Batch, BatchBuilder, Compression, MaxTimestamp, NewRecord, Stamp};
use shard_messages::{
    AppendPartition, AppendRequest, FetchMode, FetchParams, FetchPartition, FetchSource, Message,
    OperationOutput, PartitionKey, ReadCause, Reply, Request,
};

pub(crate) use super::time_slices::{ATTEMPT_SLICES, SEARCHES_MAX, WORK_PER_SLICE};
use super::{Batches, LogManager, LogUpdate, NewLog, PartitionConfig, StoredLog};
use crate::budgets::Resources;
use crate::context::Context;
use crate::files::{FileStep, PendingFileSteps, ReplicaStep};
use crate::mail::{Mail, Requester};
use crate::setup::{LogDirectorySetup, Setup};
use crate::shared_state::SharedState;

pub(crate) const ME: ShardId = ShardId(0);
pub(crate) const DIRTY_BYTES_MAX: u64 = 32 << 20;

pub(crate) type Completions = Vec<(ReplicaStep, FileOutcome)>;

/// What a [`Context`] borrows, and a disk in memory. It is broker 1, with two log directories.
pub struct TestShard {
    pub(crate) now: Now,
    pub(crate) mail: Mail,
    /// Fails the next round of I/O.
    pub(crate) error: Option<IoErrorKind>,
    /// While set, write-backs are collected here instead of completing.
    pub(crate) stalled: Option<Completions>,
    pub(crate) setup: Setup,
    effects: Effects<Message>,
    files: PendingFileSteps,
    disk: SortedMap<PathBuf, Vec<u8>>,
    /// What the next listing of a directory returns. Any other is empty.
    listings: SortedMap<PathBuf, Vec<DirectoryEntry>>,
}

impl TestShard {
    pub fn new() -> Self {
        let directory = |id: u8| LogDirectorySetup {
            path: format!("/{id}").into(),
            id: Uuid([id; 16]),
            offline: None,
            is_xfs: false,
        };
        let config = broker_config();
        let shared = SharedState::new(Resources {
            config: &config,
            data_shards: 1,
            data_cores: 1,
            memory_bytes: 128 << 20,
            host_memory_bytes: 1 << 30,
            log_directories: 2,
            dirty_bytes_max: DIRTY_BYTES_MAX,
            producer_bytes_max: 256 << 20,
        });
        let setup = Setup {
            shared: Arc::new(shared),
            sasl: Default::default(),
            shard: ME,
            data_shards: 1,
            quorum: ShardId(1),
            node: NodeId(1),
            cluster_id: "c".into(),
            log_directories: [0, 1].map(directory).into(),
            coordinator_requests_max: 1 << 10,
            report_interval: None,
            connections_max: None,
            tuning: io_api::Tuning::DEFAULT,
            listeners: Vec::new().into(),
            config: Arc::new(config),
        };
        Self {
            now: Now { mono: Instant::ZERO, wall_ms: 1_000 },
            mail: Mail::new(ME),
            error: None,
            stalled: None,
            setup,
            effects: Effects::new(),
            files: PendingFileSteps::default(),
            disk: SortedMap::new(),
            listings: SortedMap::new(),
        }
    }

    pub fn cx(&mut self) -> Context<'_> {
        let Self { now, mail, setup, effects, files, .. } = self;
        Context {
            now: *now,
            effects,
            mail,
            files,
            setup,
            view: None,
            image: None,
            last_topic: None.into(),
        }
    }

    /// The file effects that [`Self::perform_io`] will perform.
    pub(crate) fn pending_io(&mut self) -> Vec<FileEffect<Token>> {
        let mut files = Vec::new();
        for effect in self.effects.drain().collect::<Vec<_>>() {
            if let Effect::File(file) = &effect {
                files.push(file.clone());
            }
            self.effects.push(effect);
        }
        files
    }

    /// Removes the requests to other shards.
    pub(crate) fn take_requests(&mut self) -> Vec<(ShardId, Request)> {
        let mut requests = Vec::new();
        for effect in self.effects.drain().collect::<Vec<_>>() {
            match effect {
                Effect::Mesh { to, message: Message::Request { body, .. }, .. } => {
                    requests.push((to, body))
                }
                other => self.effects.push(other),
            }
        }
        requests
    }

    /// Performs the submitted file effects.
    pub fn perform_io(&mut self) -> Completions {
        let (mut completions, error) = (Vec::new(), self.error.take());
        for effect in self.effects.drain().collect::<Vec<_>>() {
            let Effect::File(effect) = effect else { continue };
            let outcome = error.map_or_else(|| self.perform(&effect), failure);
            let is_write_back = matches!(effect, FileEffect::WriteBack { .. });
            let list = self.stalled.as_mut().filter(|_| is_write_back).unwrap_or(&mut completions);
            let _ = effect.map(|token| match self.files.done(token) {
                FileStep::Replica(step) => list.push((step, outcome)),
                other => panic!("{other:?}"),
            });
        }
        completions
    }

    /// The next reply, with the number of its [`requester`]. Provisional times are skipped.
    pub fn reply(&mut self) -> Option<(u64, Reply)> {
        std::iter::from_fn(|| self.mail.next_local()).find_map(|message| match message {
            Message::Reply {
                body: Reply::Progress(shard_messages::Progress::Append(_)), ..
            } => None,
            Message::Reply { id, body } => Some((id.to_bits(), body)),
            other => panic!("{other:?}"),
        })
    }

    /// What was written to the files whose path ends with `suffix`. Renames are ignored.
    pub(crate) fn written_to(&self, suffix: &str) -> Vec<&[u8]> {
        let files = self.disk.iter().filter(|(path, _)| path.to_string_lossy().ends_with(suffix));
        files.map(|(_, content)| &content[..]).collect()
    }

    /// The requester, error and base offset of each reply to an append.
    pub(crate) fn appended(&mut self) -> Vec<(u64, ErrorCode, i64)> {
        let replies = std::iter::from_fn(|| self.reply()).map(|(id, reply)| match reply {
            Reply::Append(it) => (id, it.partitions[0].error, it.partitions[0].base_offset.0),
            other => panic!("{other:?}"),
        });
        replies.collect()
    }

    /// The next reply, which must be to partition operations.
    pub(crate) fn outputs(&mut self) -> Vec<Result<OperationOutput, ErrorCode>> {
        match self.reply() {
            Some((_, Reply::Partitions(outputs))) => outputs,
            other => panic!("{other:?}"),
        }
    }

    fn perform(&mut self, effect: &FileEffect<Token>) -> FileOutcome {
        match effect {
            FileEffect::List { directory, .. } => {
                FileOutcome::Listed(Ok(self.listings.remove(directory).unwrap_or_default()))
            }
            FileEffect::Write { file, position, parts, .. } => {
                let content = self.disk.entry(file.path().to_path_buf()).or_default();
                content.resize(*position as usize, 0);
                parts.iter().for_each(|part| content.extend_from_slice(part));
                FileOutcome::Done(Ok(()))
            }
            FileEffect::Read { file, position, length, .. } => {
                let content = self.disk.get(&*file.path());
                let rest = content.and_then(|it| it.get(*position as usize..)).unwrap_or_default();
                let read = &rest[..rest.len().min(*length as usize)];
                FileOutcome::Read(Ok(Bytes::copy_from_slice(read)))
            }
            _ => FileOutcome::Done(Ok(())),
        }
    }
}

/// A log manager without replicas.
pub(crate) struct TestLogs {
    pub(crate) shard: TestShard,
    pub(crate) manager: LogManager,
    pub(crate) updates: Vec<LogUpdate>,
}

impl TestLogs {
    pub(crate) fn new() -> Self {
        Self::of(TestShard::new().setup)
    }

    pub(crate) fn of(setup: Setup) -> Self {
        let shard = TestShard { mail: Mail::new(setup.shard), setup, ..TestShard::new() };
        Self { manager: LogManager::new(&shard.setup, &Random::new(1)), shard, updates: Vec::new() }
    }

    pub(crate) fn open(&mut self, index: i32, config: PartitionConfig) -> Token {
        let token = self.manager.logs_mut().open(&mut self.shard.cx(), new_log(index, config));
        self.settle();
        token
    }

    /// A cleanly closed log with one record, and an empty active segment after it.
    #[cfg(test)]
    pub(crate) fn reopen_with_two_segments(
        &mut self,
        index: i32,
        config: &PartitionConfig,
    ) -> Token {
        let found = commitlog::Checkpoints { clean_shutdown: true, ..Default::default() };
        let stored = StoredLog::Existing(found, Offset(1));
        let log = NewLog { stored, ..new_log(index, config.clone()) };
        let files =
            [(0, "index", 0), (0, "log", 70), (0, "timeindex", 12), (1, "index", 0), (1, "log", 0)];
        let entries = files.map(|(base, extension, length)| DirectoryEntry {
            name: format!("{base:020}.{extension}"),
            is_directory: false,
            length,
            modified_ms: 1,
        });
        self.shard.listings.insert(log.path.clone(), entries.into());
        let token = self.manager.logs_mut().open(&mut self.shard.cx(), log);
        self.settle();
        token
    }

    /// Writes one record and moves the high watermark past it.
    pub(crate) fn commit(&mut self, token: Token) {
        self.commit_value(token, b"value");
    }

    /// A log in a directory that is busy. Another 600 KB roll it.
    pub(crate) fn open_busy(&mut self) -> Token {
        let token = self.open(0, config(&[("segment.bytes", "1500000")]));
        for _ in 0..2 {
            self.commit_value(token, &vec![0; 600_000]);
            let TestShard { setup, now, .. } = &self.shard;
            self.manager.logs_mut().schedule_io(setup, now.mono, &io_api::IoSample::default());
        }
        token
    }

    pub(crate) fn commit_value(&mut self, token: Token, value: &[u8]) {
        let logs = self.manager.logs_mut();
        let end = logs[token].end_offset();
        let parsed = Batches::parse(&stamped(&batch(value), end.0, 0), end).unwrap();
        logs[token].append(self.shard.now, &parsed.batches).unwrap();
        logs[token].set_high_watermark(end.plus(1));
        logs.schedule_flush(token);
        self.settle();
    }

    pub(crate) fn flush(&mut self) {
        let (moves, logs) = self.manager.moves();
        moves.advance(&mut self.shard.cx(), logs, |_| false);
        self.manager.flush(&mut self.shard.cx());
        self.collect_updates();
    }

    /// Completes the I/O in flight, but not what follows from it. Returns whether there was any.
    pub(crate) fn complete_io(&mut self) -> bool {
        let completions = self.shard.perform_io();
        let had_io = !completions.is_empty();
        for (step, outcome) in completions {
            let (cx, written) = (&mut self.shard.cx(), step.written_log(&outcome));
            if written.is_some_and(|log| self.manager.try_complete_write(cx, log)) {
                self.updates.push(LogUpdate::Flushed);
            } else {
                self.manager.on_file(cx, step, outcome);
            }
            self.collect_updates();
        }
        had_io
    }

    /// Runs turns until nothing is left to do.
    pub(crate) fn settle(&mut self) {
        self.flush();
        while self.complete_io() || self.manager.moves().0.can_advance() {
            self.flush();
        }
    }

    /// Like [`Self::settle`], on a disk that refuses every effect for lack of space.
    #[cfg(test)]
    pub(crate) fn settle_without_space(&mut self) {
        self.flush();
        self.shard.error = Some(IoErrorKind::NoSpace);
        while self.complete_io() {
            self.flush();
            self.shard.error = Some(IoErrorKind::NoSpace);
        }
        self.shard.error = None;
    }

    fn collect_updates(&mut self) {
        while let Some((_, update)) = self.manager.next_update(&mut self.shard.cx()) {
            self.updates.push(update);
        }
    }
}

pub fn key(index: i32) -> PartitionKey {
    PartitionKey { topic: Uuid([1; 16]), partition: PartitionIndex(index) }
}

pub fn requester(number: u64) -> Requester {
    Requester { shard: ME, id: Token::from_bits(number) }
}

pub fn config(overrides: &[(&str, &str)]) -> PartitionConfig {
    let pairs = overrides.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
    let broker = broker_config();
    PartitionConfig::new(&broker.topic_config(&pairs.collect()).unwrap(), &broker)
}

/// The config of a tiered topic whose closed segments have one batch and expire locally at once.
pub fn tiered_config() -> PartitionConfig {
    let mut config = config(&[]);
    config.log.may_become_tiered = true;
    config.log.segment_bytes = 100;
    config.log.tiering =
        commitlog::Tiering::Copying { local_retention_ms: None, local_retention_bytes: Some(1) };
    config
}

pub fn new_log(index: i32, config: PartitionConfig) -> NewLog {
    NewLog {
        is_lost: None,
        is_held: false,
        key: key(index),
        name: TopicPartition { topic: Arc::from("t"), partition: PartitionIndex(index) },
        directory: 0,
        path: format!("/0/t-{index}").into(),
        config: Arc::new(config),
        stored: StoredLog::Absent,
        summary: None,
    }
}

/// The metadata of a partition whose replicas are all in sync.
pub fn state(replicas: &[i32], leader: i32, leader_epoch: i32) -> metadata::Partition {
    let (replicas, isr) = (replicas.to_vec(), replicas.to_vec());
    let record =
        protocol::PartitionRecord { replicas, isr, leader, leader_epoch, ..Default::default() };
    metadata::Partition::of_record(&record)
}

pub fn batch(value: &[u8]) -> Bytes {
    let mut builder = BatchBuilder::new(Offset(0), Compression::None);
    builder.append(&NewRecord { value: Some(value), ..NewRecord::default() });
    builder.build().bytes().clone()
}

/// The batch as a leader stores it.
pub(crate) fn stamped(batch: &Bytes, offset: i64, epoch: i32) -> Bytes {
    let batch = Batch::read(batch).unwrap().unwrap();
    let (base_offset, leader_epoch) = (Offset(offset), LeaderEpoch(epoch));
    let stamp = Stamp { base_offset, leader_epoch, max_timestamp: MaxTimestamp::Keep };
    [&batch.stamp(&stamp)[..], &batch.record_bytes()].concat().into()
}

pub fn append_request(index: i32, records: Bytes) -> AppendRequest {
    let part = AppendPartition {
        key: key(index),
        records,
        acks: shard_messages::RequiredAcks::All,
        transaction: None,
        origin: None,
    };
    AppendRequest { partitions: vec![part] }
}

/// A consumer's fetch from the start of the first `partitions` partitions.
pub fn fetch_params(partitions: i32) -> FetchParams {
    let part = |index| FetchPartition {
        key: key(index),
        offset: Offset(0),
        next_send_offset: Offset(0),
        bytes_max: 1 << 20,
        leader_epoch: LeaderEpoch::NONE,
        last_epoch: LeaderEpoch::NONE,
        log_start: Offset(0),
        high_watermark: Offset(i64::MAX),
    };
    FetchParams {
        partitions: (0..partitions).map(part).collect(),
        mode: FetchMode {
            bytes_max: 1 << 20,
            read_committed: false,
            follower: None,
            source: FetchSource::AnyReplica,
        },
        cause: ReadCause::Arrival,
        delay: None,
    }
}

fn broker_config() -> BrokerConfig {
    let text = "process.roles=broker\nnode.id=1\nlisteners=PLAINTEXT://:9092\n\
                controller.listener.names=C\ncontroller.quorum.voters=7@c:9093\n\
                listener.security.protocol.map=PLAINTEXT:PLAINTEXT,C:PLAINTEXT\n";
    BrokerConfig::parse(text.as_bytes()).unwrap()
}

fn failure(kind: IoErrorKind) -> FileOutcome {
    let (subject, cause) = ("a file".to_owned(), "injected".to_owned());
    FileOutcome::Done(Err(IoError { kind, action: "write", subject, cause }))
}
