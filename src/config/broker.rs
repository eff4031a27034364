//! The typed configuration of a node (`KafkaConfig`).

use base::{HostPort, NodeId};

use crate::checks::{self, ConnectionLimit, ProcessRoles};
use crate::error::ConfigError;
use crate::key;
use crate::listener::{Listener, SecurityProtocol};
use crate::properties::{self, Pairs};
use crate::quorum::Voter;
use crate::sasl_keys::SASL_KEYS;
use crate::settings::Settings;
use crate::topic::{TopicConfig, TopicValues};
use crate::value::{FromValue, Value};

/// A count, or `auto`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CountOrAuto {
    /// The node decides.
    Auto,
    /// An explicit count.
    Count(u16),
}

impl FromValue<'_> for CountOrAuto {
    fn from_value(value: &Value) -> Option<Self> {
        match value {
            Value::Text(text) => text.parse().map(CountOrAuto::Count).ok().or(Some(Self::Auto)),
            _ => None,
        }
    }
}

/// Declares the fields that map to one key each, and marks those keys as used.
macro_rules! simple_settings {
    ($($field:ident: $kind:ty = $key:literal,)+) => {
        /// The settings that map to one key each. The key tables have their valid ranges.
        #[derive(Clone, Debug, PartialEq)]
        pub struct SimpleSettings {
            $(#[doc = concat!("`", $key, "`.")] pub $field: $kind,)+
        }

        /// The keys of [`SimpleSettings`].
        const SIMPLE_KEYS: &[&str] = &[$($key),+];

        impl SimpleSettings {
            fn from_settings(settings: &Settings) -> Self {
                SimpleSettings {
                    $($field: settings.value($key).typed($key),)+
                }
            }
        }
    };
}

simple_settings! {
    corelane_admin_listener: Option<String> = "corelane.admin.listener",
    corelane_admin_records_enable: bool = "corelane.admin.records.enable",
    corelane_admin_tls_enable: bool = "corelane.admin.tls.enable",
    corelane_admin_username: Option<String> = "corelane.admin.username",
    corelane_balancer_disk_max_percent: i32 = "corelane.balancer.disk.max.percent",
    corelane_balancer_enable: bool = "corelane.balancer.enable",
    corelane_balancer_excluded_topics: Vec<String> = "corelane.balancer.excluded.topics",
    corelane_balancer_interval_ms: i32 = "corelane.balancer.interval.ms",
    corelane_balancer_max_moves: i32 = "corelane.balancer.max.moves",
    corelane_balancer_replace_after_ms: i64 = "corelane.balancer.replace.after.ms",
    corelane_balancer_settle_ms: i64 = "corelane.balancer.settle.ms",
    corelane_balancer_throttle_rate: i64 = "corelane.balancer.throttle.rate",
    corelane_cold_read_min_rate: i64 = "corelane.cold.read.min.rate",
    corelane_cores: CountOrAuto = "corelane.cores",
    corelane_cpu_list: Option<String> = "corelane.cpu.list",
    corelane_demotion_mode: Option<String> = "corelane.demotion.mode",
    corelane_fast_fencing_enable: bool = "corelane.fast.fencing.enable",
    corelane_io_backend: Option<String> = "corelane.io.backend",
    corelane_log_dir_reserve_bytes: i64 = "corelane.log.dir.reserve.bytes",
    corelane_log_repair_rate: i64 = "corelane.log.repair.rate",
    corelane_log_scrub_interval_ms: i64 = "corelane.log.scrub.interval.ms",
    corelane_log_scrub_rate: i64 = "corelane.log.scrub.rate",
    corelane_nonidempotent_max_in_flight: i32 = "corelane.nonidempotent.max.in.flight",
    corelane_partition_max_producer_ids: i32 = "corelane.partition.max.producer.ids",
    corelane_polling_enable: bool = "corelane.polling.enable",
    corelane_quorum_cores: CountOrAuto = "corelane.quorum.cores",
    corelane_remote_fetch_cache_bytes: i64 = "corelane.remote.fetch.cache.bytes",
    corelane_replica_streaming_enable: bool = "corelane.replica.streaming.enable",
    corelane_segment_checkpoint_interval_ms: i32 = "corelane.segment.checkpoint.interval.ms",
    corelane_segment_size_jitter_percent: i32 = "corelane.segment.size.jitter.percent",
    corelane_set_aside_bytes: i64 = "corelane.set.aside.bytes",
    corelane_set_aside_retention_ms: i64 = "corelane.set.aside.retention.ms",
    corelane_shard_balancing_enable: bool = "corelane.shard.balancing.enable",
    corelane_unclean_recovery_timeout_ms: i32 = "corelane.unclean.recovery.timeout.ms",
    corelane_shards: CountOrAuto = "corelane.shards",
    broker_rack: Option<String> = "broker.rack",
    delegation_token_max_lifetime_ms: i64 = "delegation.token.max.lifetime.ms",
    delegation_token_expiry_time_ms: i64 = "delegation.token.expiry.time.ms",
    delegation_token_expiry_check_interval_ms: i64 = "delegation.token.expiry.check.interval.ms",
    message_max_bytes: i32 = "message.max.bytes",
    num_partitions: i32 = "num.partitions",
    replica_lag_time_max_ms: i64 = "replica.lag.time.max.ms",
    replica_fetch_max_bytes: i32 = "replica.fetch.max.bytes",
    replica_fetch_response_max_bytes: i32 = "replica.fetch.response.max.bytes",
    replica_fetch_min_bytes: i32 = "replica.fetch.min.bytes",
    replica_fetch_wait_max_ms: i32 = "replica.fetch.wait.max.ms",
    replica_fetch_backoff_ms: i32 = "replica.fetch.backoff.ms",
    replica_socket_timeout_ms: i32 = "replica.socket.timeout.ms",
    default_replication_factor: i32 = "default.replication.factor",
    auto_create_topics_enable: bool = "auto.create.topics.enable",
    controlled_shutdown_enable: bool = "controlled.shutdown.enable",
    delete_topic_enable: bool = "delete.topic.enable",
    fetch_max_bytes: i32 = "fetch.max.bytes",
    max_incremental_fetch_session_cache_slots: i32 = "max.incremental.fetch.session.cache.slots",
    max_request_partition_size_limit: i32 = "max.request.partition.size.limit",
    queued_max_request_bytes: i64 = "queued.max.request.bytes",
    socket_request_max_bytes: i32 = "socket.request.max.bytes",
    socket_send_buffer_bytes: i32 = "socket.send.buffer.bytes",
    socket_receive_buffer_bytes: i32 = "socket.receive.buffer.bytes",
    connections_max_idle_ms: i64 = "connections.max.idle.ms",
    log_initial_task_delay_ms: i64 = "log.initial.task.delay.ms",
    log_retention_check_interval_ms: i64 = "log.retention.check.interval.ms",
    replica_high_watermark_checkpoint_interval_ms: i64 =
        "replica.high.watermark.checkpoint.interval.ms",
    log_flush_offset_checkpoint_interval_ms: i32 = "log.flush.offset.checkpoint.interval.ms",
    producer_id_expiration_ms: i32 = "producer.id.expiration.ms",
    producer_id_expiration_check_interval_ms: i32 = "producer.id.expiration.check.interval.ms",
    group_share_delivery_count_limit: i32 = "group.share.delivery.count.limit",
    group_share_min_delivery_count_limit: i32 = "group.share.min.delivery.count.limit",
    group_share_max_delivery_count_limit: i32 = "group.share.max.delivery.count.limit",
    group_share_record_lock_duration_ms: i32 = "group.share.record.lock.duration.ms",
    group_share_min_record_lock_duration_ms: i32 = "group.share.min.record.lock.duration.ms",
    group_share_max_record_lock_duration_ms: i32 = "group.share.max.record.lock.duration.ms",
    group_share_partition_max_record_locks: i32 = "group.share.partition.max.record.locks",
    group_share_min_partition_max_record_locks: i32 = "group.share.min.partition.max.record.locks",
    group_share_max_partition_max_record_locks: i32 = "group.share.max.partition.max.record.locks",
    group_share_max_share_sessions: i32 = "group.share.max.share.sessions",
    group_min_session_timeout_ms: i32 = "group.min.session.timeout.ms",
    group_max_session_timeout_ms: i32 = "group.max.session.timeout.ms",
    group_initial_rebalance_delay_ms: i32 = "group.initial.rebalance.delay.ms",
    group_max_size: i32 = "group.max.size",
    group_consumer_session_timeout_ms: i32 = "group.consumer.session.timeout.ms",
    group_consumer_min_session_timeout_ms: i32 = "group.consumer.min.session.timeout.ms",
    group_consumer_max_session_timeout_ms: i32 = "group.consumer.max.session.timeout.ms",
    group_consumer_heartbeat_interval_ms: i32 = "group.consumer.heartbeat.interval.ms",
    group_consumer_min_heartbeat_interval_ms: i32 = "group.consumer.min.heartbeat.interval.ms",
    group_consumer_max_heartbeat_interval_ms: i32 = "group.consumer.max.heartbeat.interval.ms",
    group_consumer_assignment_interval_ms: i32 = "group.consumer.assignment.interval.ms",
    group_consumer_min_assignment_interval_ms: i32 = "group.consumer.min.assignment.interval.ms",
    group_consumer_max_assignment_interval_ms: i32 = "group.consumer.max.assignment.interval.ms",
    group_consumer_max_size: i32 = "group.consumer.max.size",
    group_consumer_regex_refresh_interval_ms: i32 = "group.consumer.regex.refresh.interval.ms",
    group_consumer_assignors: Vec<String> = "group.consumer.assignors",
    group_consumer_migration_policy: Option<String> = "group.consumer.migration.policy",
    group_share_session_timeout_ms: i32 = "group.share.session.timeout.ms",
    group_share_min_session_timeout_ms: i32 = "group.share.min.session.timeout.ms",
    group_share_max_session_timeout_ms: i32 = "group.share.max.session.timeout.ms",
    group_share_heartbeat_interval_ms: i32 = "group.share.heartbeat.interval.ms",
    group_share_min_heartbeat_interval_ms: i32 = "group.share.min.heartbeat.interval.ms",
    group_share_max_heartbeat_interval_ms: i32 = "group.share.max.heartbeat.interval.ms",
    group_share_assignment_interval_ms: i32 = "group.share.assignment.interval.ms",
    group_share_min_assignment_interval_ms: i32 = "group.share.min.assignment.interval.ms",
    group_share_max_assignment_interval_ms: i32 = "group.share.max.assignment.interval.ms",
    group_share_max_size: i32 = "group.share.max.size",
    group_coordinator_rebalance_protocols: Vec<String> = "group.coordinator.rebalance.protocols",
    group_streams_session_timeout_ms: i32 = "group.streams.session.timeout.ms",
    group_streams_min_session_timeout_ms: i32 = "group.streams.min.session.timeout.ms",
    group_streams_max_session_timeout_ms: i32 = "group.streams.max.session.timeout.ms",
    group_streams_heartbeat_interval_ms: i32 = "group.streams.heartbeat.interval.ms",
    group_streams_min_heartbeat_interval_ms: i32 = "group.streams.min.heartbeat.interval.ms",
    group_streams_max_heartbeat_interval_ms: i32 = "group.streams.max.heartbeat.interval.ms",
    group_streams_assignment_interval_ms: i32 = "group.streams.assignment.interval.ms",
    group_streams_min_assignment_interval_ms: i32 = "group.streams.min.assignment.interval.ms",
    group_streams_max_assignment_interval_ms: i32 = "group.streams.max.assignment.interval.ms",
    group_streams_max_size: i32 = "group.streams.max.size",
    group_streams_initial_rebalance_delay_ms: i32 = "group.streams.initial.rebalance.delay.ms",
    group_streams_num_standby_replicas: i32 = "group.streams.num.standby.replicas",
    group_streams_max_standby_replicas: i32 = "group.streams.max.standby.replicas",
    group_streams_task_offset_interval_ms: i32 = "group.streams.task.offset.interval.ms",
    group_streams_min_task_offset_interval_ms: i32 = "group.streams.min.task.offset.interval.ms",
    group_streams_acceptable_recovery_lag: i64 = "group.streams.acceptable.recovery.lag",
    group_streams_rack_aware_assignment_tags: Vec<String> =
        "group.streams.rack.aware.assignment.tags",
    offset_metadata_max_bytes: i32 = "offset.metadata.max.bytes",
    offsets_retention_minutes: i32 = "offsets.retention.minutes",
    offsets_commit_timeout_ms: i32 = "offsets.commit.timeout.ms",
    offsets_retention_check_interval_ms: i64 = "offsets.retention.check.interval.ms",
    offsets_topic_num_partitions: i32 = "offsets.topic.num.partitions",
    offsets_topic_replication_factor: i16 = "offsets.topic.replication.factor",
    offsets_topic_segment_bytes: i32 = "offsets.topic.segment.bytes",
    offsets_topic_compression_codec: i32 = "offsets.topic.compression.codec",
    dead_letter_auto_create_topics: bool = "errors.deadletterqueue.auto.create.topics.enable",
    dead_letter_topic_prefix: Option<String> = "errors.deadletterqueue.topic.name.prefix",
    share_state_topic_num_partitions: i32 = "share.coordinator.state.topic.num.partitions",
    share_state_topic_replication_factor: i16 = "share.coordinator.state.topic.replication.factor",
    share_state_topic_min_isr: i16 = "share.coordinator.state.topic.min.isr",
    share_state_topic_segment_bytes: i32 = "share.coordinator.state.topic.segment.bytes",
    share_state_topic_codec: i32 = "share.coordinator.state.topic.compression.codec",
    share_state_topic_prune_interval_ms: i32 = "share.coordinator.state.topic.prune.interval.ms",
    share_updates_per_snapshot: i32 = "share.coordinator.snapshot.update.records.per.snapshot",
    share_cold_snapshot_interval_ms: i32 = "share.coordinator.cold.partition.snapshot.interval.ms",
    share_write_timeout_ms: i32 = "share.coordinator.write.timeout.ms",
    transaction_state_log_num_partitions: i32 = "transaction.state.log.num.partitions",
    transaction_state_log_replication_factor: i16 = "transaction.state.log.replication.factor",
    transaction_state_log_min_isr: i32 = "transaction.state.log.min.isr",
    transaction_state_log_segment_bytes: i32 = "transaction.state.log.segment.bytes",
    transaction_max_timeout_ms: i32 = "transaction.max.timeout.ms",
    transactional_id_expiration_ms: i32 = "transactional.id.expiration.ms",
    transaction_abort_timed_out_cleanup_interval_ms: i32 =
        "transaction.abort.timed.out.transaction.cleanup.interval.ms",
    transaction_remove_expired_cleanup_interval_ms: i32 =
        "transaction.remove.expired.transaction.cleanup.interval.ms",
    transaction_partition_verification_enable: bool = "transaction.partition.verification.enable",
    max_connections: i32 = "max.connections",
    max_connections_per_ip: i32 = "max.connections.per.ip",
    max_connection_creation_rate: i32 = "max.connection.creation.rate",
    quota_window_num: i32 = "quota.window.num",
    quota_window_size_seconds: i32 = "quota.window.size.seconds",
    controller_quota_window_num: i32 = "controller.quota.window.num",
    controller_quota_window_size_seconds: i32 = "controller.quota.window.size.seconds",
    controller_quorum_auto_join_enable: bool = "controller.quorum.auto.join.enable",
    controller_quorum_election_timeout_ms: i32 = "controller.quorum.election.timeout.ms",
    controller_quorum_fetch_timeout_ms: i32 = "controller.quorum.fetch.timeout.ms",
    controller_quorum_election_backoff_max_ms: i32 = "controller.quorum.election.backoff.max.ms",
    controller_quorum_request_timeout_ms: i32 = "controller.quorum.request.timeout.ms",
    controller_quorum_retry_backoff_ms: i32 = "controller.quorum.retry.backoff.ms",
    controller_quorum_fetch_max_bytes: i32 = "controller.quorum.fetch.max.bytes",
    controller_quorum_fetch_snapshot_max_bytes: i32 =
        "controller.quorum.fetch.snapshot.max.bytes",
    metadata_log_segment_bytes: i32 = "metadata.log.segment.bytes",
    metadata_log_segment_ms: i64 = "metadata.log.segment.ms",
    metadata_log_max_record_bytes_between_snapshots: i64 =
        "metadata.log.max.record.bytes.between.snapshots",
    metadata_log_max_snapshot_interval_ms: i64 = "metadata.log.max.snapshot.interval.ms",
    metadata_max_retention_bytes: i64 = "metadata.max.retention.bytes",
    metadata_max_retention_ms: i64 = "metadata.max.retention.ms",
    metadata_max_idle_interval_ms: i32 = "metadata.max.idle.interval.ms",
    broker_heartbeat_interval_ms: i32 = "broker.heartbeat.interval.ms",
    broker_session_timeout_ms: i32 = "broker.session.timeout.ms",
    initial_broker_registration_timeout_ms: i32 = "initial.broker.registration.timeout.ms",
    auto_leader_rebalance_enable: bool = "auto.leader.rebalance.enable",
    leader_imbalance_check_interval_seconds: i64 = "leader.imbalance.check.interval.seconds",
    unclean_leader_election_interval_ms: i64 = "unclean.leader.election.interval.ms",
    log_cleaner_enable: bool = "log.cleaner.enable",
    log_cleaner_backoff_ms: i64 = "log.cleaner.backoff.ms",
    log_cleaner_threads: i32 = "log.cleaner.threads",
    log_cleaner_dedupe_buffer_size_bytes: i64 = "log.cleaner.dedupe.buffer.size",
    log_cleaner_io_buffer_load_factor: f64 = "log.cleaner.io.buffer.load.factor",
    log_cleaner_io_max_bytes_per_second: f64 = "log.cleaner.io.max.bytes.per.second",
    remote_log_storage_system_enable: bool = "remote.log.storage.system.enable",
    remote_task_interval_ms: i64 = "remote.log.manager.task.interval.ms",
    remote_task_retry_backoff_ms: i64 = "remote.log.manager.task.retry.backoff.ms",
    remote_task_retry_backoff_max_ms: i64 = "remote.log.manager.task.retry.backoff.max.ms",
    remote_task_retry_jitter: f64 = "remote.log.manager.task.retry.jitter",
    remote_copier_pool_size: i32 = "remote.log.manager.copier.thread.pool.size",
    remote_expiration_pool_size: i32 = "remote.log.manager.expiration.thread.pool.size",
    remote_reader_threads: i32 = "remote.log.reader.threads",
    remote_custom_metadata_max_bytes: i32 = "remote.log.metadata.custom.metadata.max.bytes",
    remote_copy_max_bytes_per_second: i64 = "remote.log.manager.copy.max.bytes.per.second",
    remote_copy_quota_window_num: i32 = "remote.log.manager.copy.quota.window.num",
    remote_copy_quota_window_seconds: i32 = "remote.log.manager.copy.quota.window.size.seconds",
    remote_fetch_max_bytes_per_second: i64 = "remote.log.manager.fetch.max.bytes.per.second",
    remote_list_offsets_request_timeout_ms: i64 = "remote.list.offsets.request.timeout.ms",
    follower_fetch_last_tiered_offset_enable: bool = "follower.fetch.last.tiered.offset.enable",
}

/// The used keys other than those of [`SimpleSettings`] and the topic defaults.
const OTHER_KEYS: &[&str] = &[
    "advertised.listeners",
    "authorizer.class.name",
    "broker.id",
    "config.providers",
    "controller.listener.names",
    "controller.quorum.bootstrap.servers",
    "controller.quorum.voters",
    "cordoned.log.dirs",
    "corelane.admin.password",
    "early.start.listeners",
    "follower.replication.throttled.rate",
    "inter.broker.listener.name",
    "internal.metadata.log.segment.bytes",
    "leader.replication.throttled.rate",
    "listener.security.protocol.map",
    "listeners",
    "log.dir",
    "log.dirs",
    "max.connections.per.ip.overrides",
    "metadata.log.dir",
    "node.id",
    "process.roles",
    "remote.log.metadata.manager.class.name",
    "remote.log.metadata.manager.impl.prefix",
    "remote.log.reader.max.pending.tasks",
    "remote.log.storage.manager.class.name",
    "remote.log.storage.manager.impl.prefix",
    "replica.alter.log.dirs.io.max.bytes.per.second",
    "replica.selector.class",
    "security.inter.broker.protocol",
    "socket.listen.backlog.size",
];

/// Keys that are dynamic in Kafka, but are read only at startup here.
const FILE_ONLY_KEYS: &[&str] = &["advertised.listeners", "config.providers"];

/// Topic defaults that have no effect.
const IGNORED_TOPIC_DEFAULTS: &[&str] = &["compression.lz4.level", "log.preallocate"];

/// The default of `net.core.somaxconn` since Linux 5.4.
const DEFAULT_LISTEN_BACKLOG: i32 = 4096;

/// The only value of `replica.selector.class` that is implemented.
const RACK_AWARE_SELECTOR: &str = "org.apache.kafka.common.replica.RackAwareReplicaSelector";

/// Whether a broker config has an effect.
pub fn is_used(name: &str) -> bool {
    SIMPLE_KEYS.contains(&name)
        || SASL_KEYS.contains(&name)
        || OTHER_KEYS.contains(&name)
        || name.starts_with("ssl.")
        || (key::is_topic_default(name) && !IGNORED_TOPIC_DEFAULTS.contains(&name))
}

/// Whether a dynamic update of a known key has no effect.
pub(crate) fn ignores_updates(name: &str) -> bool {
    let is_known = key::BROKER.get(name).is_some() || key::BROKER_DYNAMIC.get(name).is_some();
    is_known && (!is_used(name) || FILE_ONLY_KEYS.contains(&name) || SASL_KEYS.contains(&name))
}

/// The validated configuration of a node.
#[derive(Clone, Debug)]
pub struct BrokerConfig {
    /// `node.id`.
    pub node_id: NodeId,
    /// `process.roles`.
    pub roles: ProcessRoles,
    /// `listeners`, including the controller listeners.
    pub listeners: Vec<Listener>,
    /// `advertised.listeners`, or else `listeners`, without the controller listeners.
    pub advertised_listeners: Vec<Listener>,
    /// The advertised controller listeners. See [`BrokerConfig::set_default_host`] for empty hosts.
    pub advertised_controller_listeners: Vec<Listener>,
    /// `controller.listener.names`, in upper case.
    pub controller_listener_names: Vec<String>,
    /// The listener over which this node connects to controllers, and its protocol.
    pub controller_listener: (String, SecurityProtocol),
    /// The inter-broker listener and its protocol.
    pub inter_broker_listener: (String, SecurityProtocol),
    /// `controller.quorum.voters`.
    pub quorum_voters: Vec<Voter>,
    /// `controller.quorum.bootstrap.servers`.
    pub quorum_bootstrap_servers: Vec<HostPort>,
    /// `log.dirs`, or else `log.dir`. Never empty.
    pub log_dirs: Vec<String>,
    /// `metadata.log.dir`, or else the first of `log_dirs`.
    pub metadata_log_dir: String,
    /// `max.connections.per.ip.overrides`.
    pub connection_limits: Vec<ConnectionLimit>,
    /// Whether `replica.selector.class` sends consumers to a follower in their rack (KIP-392).
    pub selects_replicas_by_rack: bool,
    /// The settings that map to one key each.
    pub simple: SimpleSettings,
    settings: Settings,
    topic_defaults: TopicValues,
}

impl BrokerConfig {
    /// Reads a file in the `.properties` format, and checks it as Kafka does when it starts.
    pub fn parse(file: &[u8]) -> Result<Self, ConfigError> {
        let pairs = properties::parse(file)?;
        let config = Self::from_pairs(pairs)?;
        config.check_compaction_lag()?;
        Ok(config)
    }

    /// A rule that applies only at startup, as in Kafka. Dynamic configs may break it.
    pub fn check_compaction_lag(&self) -> Result<(), ConfigError> {
        self.topic_defaults.with(&Pairs::new())?.check_compaction_lag()
    }

    /// Validates parsed properties.
    pub fn from_pairs(pairs: Pairs) -> Result<Self, ConfigError> {
        Settings::read(pairs).and_then(Self::from_settings)
    }

    /// Like [`Self::from_pairs`], and also validates the topic defaults, which a running node
    /// needs.
    pub fn validated(pairs: Pairs) -> Result<Self, ConfigError> {
        let config = Self::from_pairs(pairs)?;
        config.topic_config(&Pairs::new())?;
        Ok(config)
    }

    fn from_settings(settings: Settings) -> Result<Self, ConfigError> {
        let parts = checks::check(&settings)?;
        let log_dirs = checks::log_dirs(&settings).to_vec();
        let first_dir = log_dirs.first().expect("log.dirs is validated as non-empty");
        let metadata_log_dir = settings.text("metadata.log.dir").unwrap_or(first_dir).to_owned();
        Ok(BrokerConfig {
            node_id: parts.node_id,
            roles: parts.roles,
            listeners: parts.listeners.all,
            advertised_listeners: parts.listeners.advertised,
            advertised_controller_listeners: parts.listeners.advertised_controllers,
            controller_listener_names: parts.listeners.controller_names,
            controller_listener: parts.controller_listener,
            inter_broker_listener: parts.inter_broker_listener,
            quorum_voters: parts.voters,
            quorum_bootstrap_servers: parts.bootstrap_servers,
            log_dirs,
            metadata_log_dir,
            connection_limits: parts.connection_limits,
            selects_replicas_by_rack: settings.text("replica.selector.class")
                == Some(RACK_AWARE_SELECTOR),
            simple: SimpleSettings::from_settings(&settings),
            topic_defaults: TopicValues::defaults(&settings),
            settings,
        })
    }

    /// Every key with its value.
    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// Whether the operator has set the key, even to its default.
    pub fn is_set(&self, key: &str) -> bool {
        self.settings.originals().contains_key(key)
    }

    /// The length of each listen queue. Kafka's default of 50 applies only if it is set, because
    /// each connection beyond the queue waits a second or more for a retransmission.
    pub fn listen_backlog(&self) -> i32 {
        const KEY: &str = "socket.listen.backlog.size";
        if self.is_set(KEY) { self.settings.integer(KEY) as i32 } else { DEFAULT_LISTEN_BACKLOG }
    }

    /// `listener.name.LISTENER.KEY`, or else `KEY`, as it was written. Defaults do not apply.
    pub fn listener_setting(&self, listener: &str, key: &str) -> Option<&str> {
        let originals = self.settings.originals();
        let own = originals.get(&format!("listener.name.{}.{key}", listener.to_lowercase()));
        own.or_else(|| originals.get(key)).map(String::as_str)
    }

    /// The warning for a `replica.selector.class` that is set and not implemented.
    pub fn replica_selector_warning(&self) -> Option<String> {
        let class = self.settings.text("replica.selector.class")?;
        (!class.is_empty() && !self.selects_replicas_by_rack).then(|| {
            format!(
                "ignoring replica.selector.class={class}: only {RACK_AWARE_SELECTOR} is \
                 supported, so consumers will read from leaders"
            )
        })
    }

    /// Whether a log directory accepts no new replicas (`cordoned.log.dirs`, KIP-1066).
    pub fn is_cordoned(&self, directory: &str) -> bool {
        self.cordoned().iter().any(|one| one == directory || one == "*")
    }

    /// Checks that a value of `cordoned.log.dirs` names only this node's log directories.
    pub(crate) fn check_cordoned(&self, value: &str) -> Result<(), String> {
        let named = value.split(',').map(|name| name.trim().to_owned());
        let named: Vec<String> = named.filter(|name| !name.is_empty()).collect();
        checks::check_cordoned(&self.log_dirs, &named)
    }

    /// A listener's own `max.connections` and `max.connection.creation.rate`. They apply in
    /// addition to the node's, and default to `i32::MAX`.
    pub fn listener_connection_limits(&self, listener: &str) -> [i32; 2] {
        checks::LISTENER_LIMITS.map(|key| {
            let name = format!("listener.name.{}.{key}", listener.to_lowercase());
            let value = self.settings.originals().get(&name);
            value.and_then(|text| text.trim().parse().ok()).unwrap_or(i32::MAX)
        })
    }

    pub(crate) fn has_authorizer(&self) -> bool {
        self.settings.text("authorizer.class.name").is_some_and(|name| !name.is_empty())
    }

    fn cordoned(&self) -> &[String] {
        self.settings.list(checks::CORDONED_LOG_DIRS).unwrap_or(&[])
    }

    /// Advertises the host name in place of an empty host, to which clients cannot connect.
    pub fn set_default_host(&mut self, name: impl Fn() -> String) {
        let advertised = self.advertised_listeners.iter_mut();
        let advertised = advertised.chain(&mut self.advertised_controller_listeners);
        // The lookup can be slow, so it runs at most once.
        let mut host = None;
        for listener in advertised.filter(|listener| listener.host.is_empty()) {
            listener.host.clone_from(host.get_or_insert_with(&name));
        }
    }

    /// The configuration of a topic. Fails if an override or a broker default is invalid for it.
    pub fn topic_config(&self, overrides: &Pairs) -> Result<TopicConfig, ConfigError> {
        let values = self.topic_defaults.with(overrides)?;
        Ok(TopicConfig::from_values(&values))
    }

    /// The configuration of a topic whose overrides come from the metadata, and a message for each
    /// one that is invalid and ignored.
    pub fn stored_topic_config(&self, overrides: &Pairs) -> (TopicConfig, Vec<String>) {
        let (values, ignored) = self.topic_defaults.with_stored(overrides);
        (TopicConfig::from_values(&values), ignored)
    }

    /// The values that topics inherit.
    pub fn topic_defaults(&self) -> &TopicValues {
        &self.topic_defaults
    }

    /// The raw values of the broker configs from which [`Self::topic_defaults`] come.
    pub fn static_topic_defaults(&self) -> impl Iterator<Item = (&String, &String)> {
        self.settings().originals().iter().filter(|(name, _)| key::is_topic_default(name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::topic::Compression;

    const FILE: &str = "process.roles=broker,controller\nnode.id=7\n\
        listeners=PLAINTEXT://:9092,CONTROLLER://[::1]:9093\n\
        advertised.listeners=PLAINTEXT://broker:19092\n\
        controller.listener.names=CONTROLLER\ncontroller.quorum.voters=7@[::1]:9093\n\
        log.dirs=/a,/b\n";

    fn parse(more: &str) -> Result<BrokerConfig, ConfigError> {
        BrokerConfig::parse(format!("{FILE}{more}").as_bytes())
    }

    #[test]
    fn properties_are_parsed_into_typed_fields() {
        let config = parse("log.retention.minutes=2\nbroker.rack=r1\ncorelane.cores=3\n")
            .expect("a valid config");
        assert_eq!(config.node_id, NodeId(7));
        assert_eq!(config.roles, ProcessRoles { broker: true, controller: true });
        let listener = |name: &str, host: &str, port: u16| Listener {
            name: name.to_owned(),
            protocol: SecurityProtocol::Plaintext,
            host: host.to_owned(),
            port,
        };
        let controller = listener("CONTROLLER", "::1", 9093);
        assert_eq!(config.listeners, [listener("PLAINTEXT", "", 9092), controller.clone()]);
        assert_eq!(config.advertised_listeners, [listener("PLAINTEXT", "broker", 19092)]);
        assert_eq!(config.advertised_controller_listeners, [controller]);
        let endpoint = HostPort::new("::1", 9093);
        assert_eq!(config.quorum_voters, [Voter { id: NodeId(7), endpoint }]);
        assert_eq!(config.log_dirs, ["/a", "/b"]);
        assert_eq!(config.metadata_log_dir, "/a");
        assert_eq!(config.simple.corelane_cores, CountOrAuto::Count(3));
        assert_eq!(config.simple.corelane_quorum_cores, CountOrAuto::Auto);
        assert_eq!(config.simple.broker_rack.as_deref(), Some("r1"));
        let topic = config.topic_config(&Pairs::new()).expect("defaults are valid");
        assert_eq!(topic.retention_ms, 120_000);
        assert_eq!((topic.segment_bytes, topic.segment_ms), (1 << 30, 604_800_000));
        assert_eq!((topic.compact, topic.delete), (false, true));
    }

    #[test]
    fn a_topic_overrides_the_defaults_of_the_broker() {
        let config = parse("compression.type=lz4\n").expect("a valid config");
        let overrides = [("cleanup.policy", "compact"), ("compression.type", "zstd")];
        let overrides: Pairs =
            overrides.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let topic = config.topic_config(&overrides).expect("the overrides are valid");
        assert_eq!((topic.compact, topic.delete), (true, false));
        assert_eq!(topic.compression, Compression::Zstd);
        let plain = config.topic_config(&Pairs::new()).expect("defaults are valid");
        assert_eq!(plain.compression, Compression::Lz4);
    }

    #[test]
    fn an_obsolete_override_leaves_the_others_in_effect() {
        let config = parse("").expect("a valid config");
        for (name, value, segment_bytes, errors) in [
            ("segment.bytes", "1000", 1000, 0),
            ("segment.bytes", "13", 1 << 30, 1),
            ("flush.ms", "soon", 1 << 30, 1),
            ("message.format.version", "3.0-IV1", 1 << 30, 0),
        ] {
            let old = Pairs::from([(name.to_owned(), value.to_owned())]);
            let mut new = old.clone();
            new.insert("retention.ms".to_owned(), "-1".to_owned());
            let (topic, ignored) = config.stored_topic_config(&new);
            let found = (topic.retention_ms, topic.segment_bytes, ignored.len());
            assert_eq!(found, (-1, segment_bytes, errors), "{name}={value}");
            assert!(crate::replace_topic(&config, &old, &new).is_ok(), "{name}={value}");
            assert!(crate::check_new_topic(&config, &old).is_err(), "{name}={value}");
        }
    }

    #[test]
    fn invalid_files_and_topic_defaults_are_rejected() {
        for (more, message) in [
            (
                "log.cleaner.min.compaction.lag.ms=10\nlog.cleaner.max.compaction.lag.ms=5\n",
                "min.compaction.lag.ms (10) exceeds max.compaction.lag.ms (5)",
            ),
            ("log.flush.interval.ms=-5\n", "invalid flush.ms '-5': the minimum is 0"),
            (
                "corelane.cores=0\n",
                "invalid corelane.cores '0': expected a positive number or auto",
            ),
            ("log.dirs=\\u00", "\\u must be followed by four hexadecimal digits"),
        ] {
            let error = parse(more).unwrap_err();
            assert_eq!(error.to_string(), message);
        }
    }

    #[test]
    fn an_invalid_value_keeps_its_key_behind_a_hint() {
        let error = parse("num.partitions=0").unwrap_err().with_hint("a hint".to_owned());
        assert_eq!(error.invalid_key(), Some("num.partitions"));
        assert_eq!(error.to_string(), "invalid num.partitions '0': the minimum is 1; a hint");
        assert_eq!(parse("listeners=x").unwrap_err().invalid_key(), None);
    }

    #[test]
    fn every_used_key_exists() {
        for name in SIMPLE_KEYS.iter().chain(OTHER_KEYS) {
            let tables = [&key::BROKER, &key::BROKER_DYNAMIC, &key::CORELANE];
            assert!(tables.iter().any(|table| table.get(name).is_some()), "unknown key {name}");
        }
    }

    #[test]
    fn only_limits_of_existing_listeners_are_checked() {
        assert!(parse("listener.name.gone.max.connections=-1").is_ok());
        assert!(parse("listener.name.plaintext.max.connections=-1").is_err());
    }
}
