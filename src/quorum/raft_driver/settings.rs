//! Derives the settings of raft and of the metadata log from the node's configuration.

use std::sync::Arc;

use base::{Uuid, millis};
use commitlog::LogConfig;
use config::{BrokerConfig, SimpleSettings};
use io_api::Tuning;
use raft::{ReplicaKey, Timing, Voter, VoterEndpoint, VoterSet};

use crate::params::{QuorumParams, controller_listener};

pub(super) fn raft_params(params: &QuorumParams) -> raft::Params {
    let config = &params.config;
    raft::Params {
        own: local_voter(config, params.directory_id),
        cluster_id: params.cluster_id.as_str().into(),
        configured_voters: static_voters(config),
        bootstrap_servers: config.quorum_bootstrap_servers.len(),
        auto_join: config.simple.controller_quorum_auto_join_enable,
        fetch_bytes_max: config.simple.controller_quorum_fetch_max_bytes.unsigned_abs(),
        snapshot_chunk_bytes_max: config.simple.controller_quorum_fetch_snapshot_max_bytes,
        timing: timing(&config.simple),
        random: params.random.fork("raft"),
    }
}

/// Only snapshot retention deletes from the metadata log (`KafkaRaftLog`).
pub(super) fn log_config(config: &BrokerConfig, tuning: Tuning) -> LogConfig {
    let (simple, defaults) = (&config.simple, LogConfig::default());
    let segment_bytes = match config.settings().get("internal.metadata.log.segment.bytes") {
        Some(config::Value::Integer(bytes)) => u32::try_from(*bytes),
        _ => u32::try_from(simple.metadata_log_segment_bytes),
    };
    LogConfig {
        segment_bytes: segment_bytes.unwrap_or(defaults.segment_bytes),
        segment_ms: simple.metadata_log_segment_ms,
        retention_ms: None,
        retention_bytes: None,
        delete_by_retention: false,
        is_durable: true,
        tuning,
        ..defaults
    }
}

fn timing(config: &SimpleSettings) -> Timing {
    Timing {
        election_timeout: millis(config.controller_quorum_election_timeout_ms),
        fetch_timeout: millis(config.controller_quorum_fetch_timeout_ms),
        election_backoff_max: millis(config.controller_quorum_election_backoff_max_ms),
        request_timeout: millis(config.controller_quorum_request_timeout_ms),
        retry_backoff: millis(config.controller_quorum_retry_backoff_ms),
        ..Timing::default()
    }
}

fn local_voter(config: &BrokerConfig, directory: Uuid) -> Voter {
    let listeners = config.advertised_controller_listeners.iter();
    let endpoints = listeners.map(|listener| VoterEndpoint {
        listener: listener.name.as_str().into(),
        host: listener.host.as_str().into(),
        port: listener.port,
    });
    Voter {
        key: ReplicaKey { id: config.node_id, directory },
        endpoints: endpoints.collect(),
        kraft_versions: (0, 1),
    }
}

/// The voters of `controller.quorum.voters`.
fn static_voters(config: &BrokerConfig) -> VoterSet {
    let voters = config.quorum_voters.iter().map(|voter| Voter {
        key: ReplicaKey { id: voter.id, directory: Uuid::ZERO },
        endpoints: vec![VoterEndpoint {
            listener: controller_listener(config).into(),
            host: Arc::clone(&voter.endpoint.host),
            port: voter.endpoint.port,
        }],
        kraft_versions: (0, 1),
    });
    VoterSet::new(voters.collect())
}
