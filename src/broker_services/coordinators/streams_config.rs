//! The `group.streams.*` settings, for the group coordinator.

use config::BrokerConfig;
use group::{MembershipConfig, Overridable, StreamsConfig};

pub(super) fn streams_config(config: &BrokerConfig) -> StreamsConfig {
    let simple = &config.simple;
    let membership = MembershipConfig {
        node: config.node_id,
        session_timeout: Overridable {
            default_ms: simple.group_streams_session_timeout_ms,
            min_ms: simple.group_streams_min_session_timeout_ms,
            max_ms: simple.group_streams_max_session_timeout_ms,
        },
        heartbeat_interval: Overridable {
            default_ms: simple.group_streams_heartbeat_interval_ms,
            min_ms: simple.group_streams_min_heartbeat_interval_ms,
            max_ms: simple.group_streams_max_heartbeat_interval_ms,
        },
        assignment_interval: Overridable {
            default_ms: simple.group_streams_assignment_interval_ms,
            min_ms: simple.group_streams_min_assignment_interval_ms,
            max_ms: simple.group_streams_max_assignment_interval_ms,
        },
        size_max: usize::try_from(simple.group_streams_max_size).unwrap_or(usize::MAX),
    };
    StreamsConfig {
        membership,
        initial_rebalance_delay_ms: simple.group_streams_initial_rebalance_delay_ms,
        standby_replicas: simple.group_streams_num_standby_replicas,
        standby_replicas_max: simple.group_streams_max_standby_replicas,
        task_offset_interval: Overridable {
            default_ms: simple.group_streams_task_offset_interval_ms,
            min_ms: simple.group_streams_min_task_offset_interval_ms,
            max_ms: i32::MAX,
        },
        acceptable_recovery_lag: simple.group_streams_acceptable_recovery_lag,
        rack_aware_tags: simple.group_streams_rack_aware_assignment_tags.clone(),
    }
}
