//! How the group coordinator is configured and hosted.

use base::{Duration, Random, TopicPartition};
use broker_replicas::topics::OFFSETS_TOPIC;
use config::BrokerConfig;
use coordinator::WriteConfig;
use group::{
    Assignor, ConsumerConfig, GroupConfig, GroupCoordinator, MembershipConfig, Overridable,
};
use records::Codec;
use telemetry::GroupCounters;

use super::host::Hosted;
use super::streams_config::streams_config;

impl Hosted for GroupCoordinator {
    const TOPIC: &str = OFFSETS_TOPIC;
    type Config = GroupConfig;

    fn create(config: &GroupConfig, random: Random) -> (Self, WriteConfig) {
        (Self::new(config.clone(), random), config.write)
    }

    fn report_load(&self, partition: &TopicPartition) {
        if let Some(skipped_records) = self.skipped_records() {
            tracing::warn!(%partition, "kept, but not served by this version: {skipped_records}");
        }
    }

    fn totals(&self) -> GroupCounters {
        self.counters()
    }
}

pub(super) fn config(config: &BrokerConfig) -> GroupConfig {
    let simple = &config.simple;
    let codec = u8::try_from(simple.offsets_topic_compression_codec).ok().and_then(Codec::from_id);
    GroupConfig {
        session_timeout_ms_min: simple.group_min_session_timeout_ms,
        session_timeout_ms_max: simple.group_max_session_timeout_ms,
        initial_rebalance_delay_ms: simple.group_initial_rebalance_delay_ms,
        group_size_max: usize::try_from(simple.group_max_size).unwrap_or(usize::MAX),
        offset_metadata_units_max: usize::try_from(simple.offset_metadata_max_bytes).unwrap_or(0),
        offsets_retention_ms: i64::from(simple.offsets_retention_minutes) * 60_000,
        retention_check_interval_ms: simple.offsets_retention_check_interval_ms,
        consumer: consumer_config(config),
        share: share_config(config),
        streams: streams_config(config),
        write: WriteConfig {
            compression: codec.unwrap_or(Codec::None).into(),

            commit_timeout: Duration::from_millis(
                u64::try_from(simple.offsets_commit_timeout_ms).unwrap_or(0),
            ),
            ..WriteConfig::default()
        },
    }
}

fn consumer_config(config: &BrokerConfig) -> ConsumerConfig {
    let simple = &config.simple;
    let policy = simple.group_consumer_migration_policy.as_deref().unwrap_or_default();
    let allows = |way| [way, "bidirectional"].iter().any(|it| policy.eq_ignore_ascii_case(it));
    let assignors = simple.group_consumer_assignors.iter();
    let membership = MembershipConfig {
        node: config.node_id,
        session_timeout: Overridable {
            default_ms: simple.group_consumer_session_timeout_ms,
            min_ms: simple.group_consumer_min_session_timeout_ms,
            max_ms: simple.group_consumer_max_session_timeout_ms,
        },
        heartbeat_interval: Overridable {
            default_ms: simple.group_consumer_heartbeat_interval_ms,
            min_ms: simple.group_consumer_min_heartbeat_interval_ms,
            max_ms: simple.group_consumer_max_heartbeat_interval_ms,
        },
        assignment_interval: Overridable {
            default_ms: simple.group_consumer_assignment_interval_ms,
            min_ms: simple.group_consumer_min_assignment_interval_ms,
            max_ms: simple.group_consumer_max_assignment_interval_ms,
        },
        size_max: usize::try_from(simple.group_consumer_max_size).unwrap_or(usize::MAX),
    };
    ConsumerConfig {
        membership,
        assignors: assignors
            .filter_map(|name| Assignor::named(config::assignor_name(name)))
            .collect(),
        allows_upgrade: allows("upgrade"),
        allows_downgrade: allows("downgrade"),
        regex_refresh_interval_ms: simple.group_consumer_regex_refresh_interval_ms,
    }
}

fn share_config(config: &BrokerConfig) -> MembershipConfig {
    let simple = &config.simple;
    MembershipConfig {
        node: config.node_id,
        session_timeout: Overridable {
            default_ms: simple.group_share_session_timeout_ms,
            min_ms: simple.group_share_min_session_timeout_ms,
            max_ms: simple.group_share_max_session_timeout_ms,
        },
        heartbeat_interval: Overridable {
            default_ms: simple.group_share_heartbeat_interval_ms,
            min_ms: simple.group_share_min_heartbeat_interval_ms,
            max_ms: simple.group_share_max_heartbeat_interval_ms,
        },
        assignment_interval: Overridable {
            default_ms: simple.group_share_assignment_interval_ms,
            min_ms: simple.group_share_min_assignment_interval_ms,
            max_ms: simple.group_share_max_assignment_interval_ms,
        },
        size_max: usize::try_from(simple.group_share_max_size).unwrap_or(usize::MAX),
    }
}
