//! The liveness and readiness rules.

use base::Duration;
use bytes::Bytes;
use http::{Response, StatusCode};
use telemetry::BrokerState;

use crate::{Sample, response};

/// A shard that is silent for this long needs a restart.
const LIVE_AGE_MAX: Duration = Duration::from_secs(60);
/// One that is silent for this long should get no new clients.
const READY_AGE_MAX: Duration = Duration::from_secs(10);

/// A health check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Probe {
    /// `/healthz`: no shard is stuck. It depends on no other node, so that a lost quorum does not
    /// restart the survivors.
    Liveness,
    /// `/readyz`: the node applies metadata. A broker is running, unfenced and has disk space; a
    /// controller-only node is in contact with the leader.
    Readiness,
    /// `/readyz?in-sync`: the node is ready, and its broker has rejoined its ISRs.
    InSync,
}

impl Probe {
    /// 200, or 503 with the reason. The reason needs no credentials, so it names nothing.
    pub fn respond(self, sample: &Sample) -> Response<Bytes> {
        match self.failure(sample) {
            None => response::text(StatusCode::OK, "ok"),
            Some(reason) => response::text(StatusCode::SERVICE_UNAVAILABLE, reason),
        }
    }

    pub(crate) fn failure(self, sample: &Sample) -> Option<&'static str> {
        let age_max = if self == Self::Liveness { LIVE_AGE_MAX } else { READY_AGE_MAX };
        if sample.report_ages.iter().any(|age| *age >= age_max) {
            return Some("a shard is stalled");
        }
        if self == Self::Liveness {
            return None;
        }
        if sample.node.quorum.as_ref().is_some_and(|quorum| quorum.is_metadata_stalled) {
            return Some("the metadata log is stalled");
        }
        if sample.node.data.iter().flat_map(|shard| &shard.log_dirs).any(|it| it.is_full) {
            return Some("a log directory is full");
        }
        let Some(image) = sample.node.image().filter(|_| sample.is_complete()) else {
            return Some("starting");
        };
        let raft = sample.node.quorum.as_ref().and_then(|quorum| quorum.raft.as_ref());
        let has_leader = raft.is_some_and(|raft| raft.has_live_leader);
        let is_fenced = image.broker(sample.identity.node_id).is_none_or(|broker| broker.fenced);
        let has_rejoined = sample.node.quorum.as_ref().is_some_and(|it| it.has_rejoined_isrs);
        match sample.node.broker_state() {
            None => (!has_leader).then_some("the quorum has no leader"),
            Some(BrokerState::Starting) => Some("starting"),
            Some(BrokerState::Recovery) => Some("recovering"),
            Some(BrokerState::Running) if is_fenced => Some("fenced"),
            Some(BrokerState::Running) => {
                (self == Self::InSync && !has_rejoined).then_some("catching up")
            }
            Some(BrokerState::PendingControlledShutdown | BrokerState::ShuttingDown) => {
                Some("shutting down")
            }
        }
    }
}
