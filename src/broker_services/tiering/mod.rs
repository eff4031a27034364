//! Runs tiered storage on a data shard. The crate `tiering` decides; this module gives it the logs,
//! the image, the metadata topic and the object store. One shard reads and writes that topic for
//! the whole node.

mod barrier;
mod host;
mod metadata_files;
mod metadata_reads;
mod metadata_topic;
mod rebuild;
mod restore;
mod status;

use base::{Instant, Random, ShardId, Token, millis};
use broker_replicas::context::Context;
use broker_replicas::files::TieringStep;
use broker_replicas::inter_broker::InterBrokerClient;
use broker_replicas::replicas::{RemoteReads, ReplicaManager};
use broker_replicas::setup::Setup;
use config::{RemoteMetadataTopic, SimpleSettings};
use io_api::{
    DOWNLOADS_PER_READ, Effect, FileOutcome, RemoteEvent, RemoteThreads, Tunable, Tuning,
};
use metadata::{Image, ResourceType, Topic, TopicChange, Unsupported};
use shard_messages::{LogDirectory, PartitionKey, Reply, ReplyReceiver, Request, TieringNotice};
use telemetry::StoreHealth;
pub use tiering::Handover as TieringHandover;
use tiering::{Completion, PartitionId, RemoteLogManager, SegmentIndex, Settings, StoreClient};

use self::barrier::Barrier;
use self::host::ShardHost;
use self::metadata_topic::MetadataTopic;
use self::rebuild::Rebuilder;
use self::restore::Restores;

/// The changed replicas that one turn looks at.
const CHANGES_PER_TURN: Tunable = Tunable::new("tiered log changes", 1, 512);

/// On a broker without tiered storage, logs the topics that have just become tiered. A controller
/// accepts those according to its own properties.
pub fn report_unserved_topics(old: &Image, new: &Image) {
    for resource in new.configs_changed_since(old) {
        let name = &resource.name;
        if resource.resource_type == ResourceType::Topic
            && new.is_tiered(name)
            && !old.is_tiered(name)
        {
            let error = Unsupported::TieredTopic(name.clone());
            tracing::error!(%error, "this broker cannot tier a topic, and will not start again");
        }
    }
}

/// Tiered storage on one data shard.
#[derive(Debug)]
pub struct Tiering {
    manager: RemoteLogManager,
    topic: MetadataTopic,
    restores: Restores,
    barrier: Barrier,
    rebuilder: Rebuilder,
    health: StoreHealth,
    /// The limits that the driver applies.
    threads: RemoteThreads,
    tuning: Tuning,
}

impl Tiering {
    /// `None` without `remote.log.storage.system.enable`.
    pub fn new(setup: &Setup, random: Random) -> Option<Box<Self>> {
        let config = Some(&setup.config).filter(|it| it.simple.remote_log_storage_system_enable)?;
        let topic = RemoteMetadataTopic::read(config.settings()).expect("the node checked it");
        setup.shared.remote_reads.set_downloads_max(downloads_max(threads(&config.simple)));
        Some(Box::new(Self {
            manager: RemoteLogManager::new(
                settings(setup, &config.simple, topic.partitions),
                setup.shared.remote_tasks.clone(),
                random,
            ),
            topic: MetadataTopic::new(topic),
            restores: Restores::default(),
            barrier: Barrier::default(),
            rebuilder: Rebuilder::default(),
            health: StoreHealth::default(),
            threads: threads(&config.simple),
            tuning: setup.tuning,
        }))
    }

    /// A replica's remote segments, at most a second behind the metadata topic while that is
    /// available, and a time up to which they are complete. `None` until they are loaded.
    pub fn index(&self, key: PartitionKey) -> Option<(&SegmentIndex, Instant)> {
        let key = (key.topic, key.partition);
        Some((self.manager.index(key)?, self.manager.synced_at(key)))
    }

    /// Requests a read of the metadata topic, so that the time of [`Self::index`] reaches `now`.
    pub fn sync(&mut self, now: Instant, key: PartitionKey) {
        self.manager.sync(now, (key.topic, key.partition));
    }

    /// Whether the partition has no copy, deletion, rebuild or restore in progress, so that it can
    /// change its shard.
    pub fn is_movable(&self, key: PartitionKey) -> bool {
        self.manager.is_movable((key.topic, key.partition))
            && !self.rebuilder.has_attempt(key)
            && !self.restores.contains(key)
    }

    /// Starts no copy or deletion of the partition for a few seconds, so that it becomes movable.
    pub fn hold_for_move(&mut self, now: Instant, key: PartitionKey) {
        self.manager.hold(now, (key.topic, key.partition));
    }

    /// Releases a [movable](Self::is_movable) partition, in the step in which its replica leaves.
    pub fn release(&mut self, key: PartitionKey) -> TieringHandover {
        self.manager.release((key.topic, key.partition))
    }

    /// Takes over a partition, in the step in which its replica arrives.
    pub fn adopt(&mut self, now: Instant, key: PartitionKey, handover: TieringHandover) {
        self.manager.adopt(now, (key.topic, key.partition), handover);
    }

    pub fn reconfigure(&mut self, cx: &mut Context<'_>, config: &SimpleSettings) {
        self.manager.reconfigure(cx.now.mono, settings(cx.setup, config, self.topic.partitions()));
        let previous = std::mem::replace(&mut self.threads, threads(config));
        cx.setup.shared.remote_reads.set_downloads_max(downloads_max(self.threads));
        if self.threads != previous && cx.setup.is_primary() {
            cx.effects.push(Effect::SetRemoteThreads(self.threads));
        }
    }

    /// Starts the deletion of the remote data that the new image no longer wants.
    pub fn on_metadata(&mut self, cx: &Context<'_>, old: &Image, new: &Image) {
        for change in new.topics_changed_since(old) {
            let TopicChange::Removed(topic) = change else { continue };
            self.manager.on_topic_deleted(topic.id);
            self.rebuilder.on_topic_deleted(topic.id);
            if old.is_tiered(&topic.name) {
                self.on_orphaned(cx, &topic);
            }
        }
        for resource in new.configs_changed_since(old) {
            if resource.resource_type == ResourceType::Topic
                && old.is_tiered(&resource.name)
                && !new.is_tiered(&resource.name)
                && let Some(topic) = new.topic_by_name(&resource.name)
            {
                self.on_orphaned(cx, topic);
            }
        }
    }

    /// Takes a reply for one of tiered storage's receivers.
    pub fn on_reply(&mut self, cx: &mut Context<'_>, to: ReplyReceiver, id: Token, reply: Reply) {
        match to {
            ReplyReceiver::ImageBarrier => self.barrier.on_reply(cx.now.mono, reply),
            ReplyReceiver::RemoteMetadataLookup => self.topic.on_lookup_reply(id, reply),
            ReplyReceiver::RemoteMetadataFetch => self.topic.on_fetch_reply(cx, id, reply),
            ReplyReceiver::RemoteMetadataWrite => self.topic.on_write_reply(cx, id, reply),
            _ => unreachable!("{to:?} is not part of tiered storage"),
        }
    }

    pub fn on_file(&mut self, cx: &mut Context<'_>, step: TieringStep, outcome: FileOutcome) {
        self.topic.on_file(cx, step, outcome);
    }

    pub fn on_notice(&mut self, cx: &mut Context<'_>, from: ShardId, notice: TieringNotice) {
        self.manager.complete(match notice {
            TieringNotice::Subscriptions(it) => Completion::Subscribed(from, it),
            TieringNotice::Updates(updates) => Completion::Published(updates),
            TieringNotice::Write(task, it) => return self.topic.write(cx, (from, task), &it),
            TieringNotice::Written(task, error) => Completion::Written(task, error),
        });
    }

    /// Passes the result of an operation on the object store to the component that started it.
    pub fn on_remote(&mut self, now: Instant, reads: &mut RemoteReads, event: RemoteEvent) {
        self.count_outcome(&event);
        let token = event.token;
        match StoreClient::of(token) {
            StoreClient::Tasks => self.manager.complete(Completion::Stored(token, event.result)),
            StoreClient::Rebuilds => self.rebuilder.on_remote(token, event.result),
            StoreClient::Restores => self.restores.on_remote(token, event.result.err()),
            StoreClient::Reads => reads.on_remote(now, event),
        }
    }

    /// Takes the responses of other brokers and the changes of replicas, also while stopping.
    pub fn collect(
        &mut self,
        cx: &mut Context<'_>,
        client: &mut InterBrokerClient,
        replicas: &mut ReplicaManager,
    ) {
        self.topic.process_responses(cx, client);
        let mut logs = replicas.tier_logs();
        let index_of = |key: PartitionKey| self.manager.index((key.topic, key.partition));
        self.rebuilder.advance(cx, client, &mut logs, index_of);
        for _ in 0..CHANGES_PER_TURN.count(cx.setup.tuning) {
            let Some(key) = logs.next_changed() else { break };
            self.restores.on_changed(&logs, key);
            let (topic_id, partition) = (key.topic, key.partition);
            match (cx.image.and_then(|image| image.topic_name(topic_id)), logs.get(key)) {
                (Some(_), Some(replica)) if !replica.log.is_tiered() => {
                    let local_start = replica.log.local_log_start_offset();
                    self.manager.on_disabled((topic_id, partition), local_start);
                }
                (Some(topic), _) if logs.contains(key) => {
                    let partition = PartitionId { topic: topic.clone(), topic_id, partition };
                    self.manager.on_changed(cx.now.mono, partition);
                }
                _ => self.manager.on_removed((topic_id, partition)),
            }
        }
    }

    /// Does one turn's share of the work.
    pub fn advance(
        &mut self,
        cx: &mut Context<'_>,
        client: &mut InterBrokerClient,
        replicas: &mut ReplicaManager,
        directories: &[LogDirectory],
    ) {
        self.restores.advance(cx, &mut replicas.tier_logs(), &self.manager);
        let Self { manager, topic, barrier, .. } = self;
        let refreshed = barrier.poll(cx).map(Completion::ImageRefreshed);
        topic.take_completions().chain(refreshed).for_each(|it| manager.complete(it));
        let logs = replicas.tier_logs();
        manager.advance(&mut ShardHost { cx: cx.reborrow(), logs, topic, barrier, directories });
        topic.flush(cx, client);
    }

    /// Whether the shard should now create the metadata topic.
    pub fn take_topic_request(&mut self, cx: &Context<'_>) -> bool {
        self.topic.take_creation(cx)
    }

    pub fn next_timer(&self, now: Instant) -> Option<Instant> {
        let manager = Some(self.manager.next_timer(now));
        Instant::earliest([
            manager,
            self.topic.next_timer(now),
            self.barrier.next_timer(),
            self.restores.next_timer(),
        ])
    }

    fn on_orphaned(&mut self, cx: &Context<'_>, topic: &Topic) {
        for (partition, state) in topic.partitions.iter() {
            let was_leader = state.leader == cx.setup.node;
            self.manager.on_orphaned(cx.now.mono, (topic.id, *partition), was_leader);
        }
    }
}

/// The catalog is on the last data shard, because the first does the other node-wide work.
fn catalog_shard(setup: &Setup) -> ShardId {
    ShardId(setup.data_shards - 1)
}

fn notify(cx: &mut Context<'_>, shard: ShardId, notice: TieringNotice) {
    cx.request(shard, Token::NONE, Request::Tiering(Box::new(notice)));
}

fn downloads_max(threads: RemoteThreads) -> usize {
    threads.readers as usize * DOWNLOADS_PER_READ
}

fn threads(config: &SimpleSettings) -> RemoteThreads {
    RemoteThreads {
        readers: config.remote_reader_threads.unsigned_abs(),
        copiers: config.remote_copier_pool_size.unsigned_abs(),
        deleters: config.remote_expiration_pool_size.unsigned_abs(),
    }
}

fn settings(setup: &Setup, config: &SimpleSettings, metadata_partitions: i32) -> Settings {
    let rate = config.remote_copy_max_bytes_per_second;
    Settings {
        has_catalog: setup.shard == catalog_shard(setup),
        tuning: setup.tuning,
        metadata_partitions,
        task_interval: millis(config.remote_task_interval_ms),
        backoff_min: millis(config.remote_task_retry_backoff_ms),
        backoff_max: millis(config.remote_task_retry_backoff_max_ms),
        backoff_jitter: config.remote_task_retry_jitter,
        copies_max: config.remote_copier_pool_size.max(1) as usize,
        deletions_max: config.remote_expiration_pool_size.max(1) as usize,
        copy_rate: (rate < i64::MAX).then_some(rate as f64),
        message_bytes_max: config.message_max_bytes.max(0) as usize,
        custom_metadata_bytes_max: config.remote_custom_metadata_max_bytes.max(0) as usize,
    }
}
