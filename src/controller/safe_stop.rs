//! Decides which nodes may stop, and when a restarted broker is back in sync (decision 0077).
//!
//! A client repeats its request until the node may stop:
//!
//! | Verdict | Condition |
//! |---|---|
//! | Unsafe | A partition or the quorum cannot spare the node. |
//! | Confirming | They can, but a node that they need has not been heard from since then. |
//! | Safe | It has. The permission is a metadata record, and later decisions omit its holder. |

mod guard;
mod impact;
mod permissions;
#[cfg(test)]
mod tests;

use base::{Duration, Instant, NodeId, SortedMap, SortedSet, millis};
use metadata::{Broker, Image, Partition, Remedy, VersionedRecord};
use protocol::ErrorCode;
use protocol::safe_stop::{StopMode, StopRequest, StopResponse, StopVerdict};

pub use self::guard::PermittedStops;
use self::impact::{Absence, Survivors};
pub(crate) use self::impact::{default_min_isr, has_online_replica, topic_min_isr};
pub use self::permissions::PERMISSIONS_RESOURCE;
use self::permissions::{LIFETIME, Permissions, Process};
use crate::{ApiError, Params, Proposal, Sessions};

/// A client that is silent for this long starts over.
const INQUIRY_TIMEOUT: Duration = Duration::from_secs(10);
/// The obstacles of one node are logged at most this often.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// What the active controller knows at the time of a request.
#[derive(Clone, Copy, Debug)]
pub struct ClusterView<'a> {
    /// The time.
    pub now: Instant,
    /// The controller's configuration.
    pub params: &'a Params,
    /// The latest image.
    pub image: &'a Image,
    /// The brokers' sessions.
    pub sessions: &'a Sessions,
    /// Each voter, and when it last had the leader's whole log.
    pub voters: &'a [(NodeId, Option<Instant>)],
}

/// The requests for one node, until it may stop.
#[derive(Debug, Default)]
struct Inquiry {
    asked_at: Instant,
    next_log_at: Instant,
    /// Since when no request has found an obstacle.
    safe_since: Option<Instant>,
}

/// The active controller's state of safe stops. It has at most one entry for each known node.
#[derive(Debug, Default)]
pub struct SafeStops {
    permissions: Permissions,
    inquiries: SortedMap<NodeId, Inquiry>,
    /// When this controller first saw the present process of each node.
    started: SortedMap<NodeId, (Process, Instant)>,
}

impl SafeStops {
    /// Decides a request.
    ///
    /// # Errors
    /// If the node is neither registered nor a voter.
    pub fn handle(
        &mut self,
        view: ClusterView<'_>,
        request: &StopRequest,
    ) -> Result<Proposal<StopResponse>, ApiError> {
        let (ClusterView { now, image, .. }, node) = (view, NodeId(request.node));
        if request.mode == StopMode::Removal {
            return Ok(Proposal::no_records(impact::of_removal(image, node)));
        }
        let registered = Process::registered(image, node);
        if registered == Process::default() && view.voters.iter().all(|it| it.0 != node) {
            let message = format!("Node {node} is neither a registered node nor a voter.");
            return Err(ApiError::new(ErrorCode::BROKER_ID_NOT_REGISTERED, message));
        }
        self.refresh(now, image);
        let mut inquiry = self.inquiries.remove(&node).unwrap_or_default();
        let mut response = self.decide(view, request, &mut inquiry);
        let mut records = Vec::new();
        match response.verdict {
            StopVerdict::Safe if request.mode == StopMode::Permit => {
                // The registration of a silent node may be that of its previous process.
                let broker = view.broker_heard_at(node).and(registered.broker);
                let controller = view.voter_heard_at(node).and(registered.controller);
                records = self.permissions.grant(now, node, Process { broker, controller });
                response.expires_in_ms = LIFETIME.as_millis() as u32;
                tracing::info!(%node, warnings = ?response.warnings, "a node may stop");
            }
            StopVerdict::Safe => {}
            verdict => {
                if verdict == StopVerdict::Unsafe && inquiry.next_log_at <= now {
                    let reasons = &response.obstacles;
                    tracing::info!(%node, ?reasons, "a node must not stop yet");
                    inquiry.next_log_at = now + LOG_INTERVAL;
                }
                self.inquiries.insert(node, Inquiry { asked_at: now, ..inquiry });
            }
        }
        Ok(Proposal::new(records, response))
    }

    /// The records that remove the permissions that have ended. Call it about once a second.
    pub fn expire(&mut self, now: Instant, image: &Image) -> Vec<VersionedRecord> {
        self.refresh(now, image);
        self.permissions.changes(image)
    }

    fn refresh(&mut self, now: Instant, image: &Image) {
        self.permissions.refresh(now, image);
        self.inquiries.retain(|_, inquiry| now < inquiry.asked_at + INQUIRY_TIMEOUT);
        self.started.retain(|node, (process, _)| *process == Process::registered(image, *node));
        for &node in image.brokers().keys().chain(image.controllers().keys()) {
            self.started.entry(node).or_insert_with(|| (Process::registered(image, node), now));
        }
    }

    fn decide(
        &self,
        view: ClusterView<'_>,
        request: &StopRequest,
        inquiry: &mut Inquiry,
    ) -> StopResponse {
        let assess = |since| {
            impact::of_stop(view.params, view.image, &self.survivors(view, request, since), request)
        };
        let response = match self.permissions.is_full() {
            true => StopResponse::new(vec!["too many nodes are stopping".to_owned()], Vec::new()),
            false => assess(None),
        };
        if response.verdict == StopVerdict::Unsafe {
            inquiry.safe_since = None;
            return response;
        }
        // A node that has just died still has its session, and is still in its ISRs.
        let (since, node) = (*inquiry.safe_since.get_or_insert(view.now), NodeId(request.node));
        let own = [view.broker_heard_at(node), view.voter_heard_at(node)];
        let is_confirmed = own.into_iter().flatten().all(|at| at > since)
            && assess(Some(since)).verdict == StopVerdict::Safe;
        let verdict = if is_confirmed { StopVerdict::Safe } else { StopVerdict::Confirming };
        StopResponse { verdict, ..response }
    }

    /// With `since`, only the nodes that have been heard from after that time count.
    fn survivors(
        &self,
        view: ClusterView<'_>,
        request: &StopRequest,
        since: Option<Instant>,
    ) -> Survivors {
        let settle = Duration::from_secs(request.settle_seconds.into());
        let is_stopping = |node| {
            let broker = view.image.broker(node);
            self.permissions.has(node)
                || broker.is_some_and(|it| it.in_controlled_shutdown && !it.fenced)
        };
        let presence = |node: NodeId, heard_at: Option<Instant>| {
            let is_new = self.started.get(&node).is_some_and(|it| view.now.since(it.1) < settle);
            match heard_at {
                _ if is_stopping(node) => (node, Err(Absence::Stopping)),
                at if at <= since => (node, Err(Absence::Down)),
                _ if is_new => (node, Err(Absence::Settling)),
                _ => (node, Ok(())),
            }
        };
        let brokers = || view.image.brokers().keys().copied();
        let running = brokers().filter(|it| view.broker_heard_at(*it).is_some());
        let is_demoted = |id| view.image.demotion(id).is_some_and(|it| it.remedy == Remedy::Demote);
        let as_broker = |id| match presence(id, view.broker_heard_at(id)) {
            (_, Ok(())) if is_demoted(id) => (id, Err(Absence::Demoted)),
            other => other,
        };
        Survivors {
            brokers: brokers().map(as_broker).collect(),
            voters: view
                .voters
                .iter()
                .map(|it| presence(it.0, view.voter_heard_at(it.0)))
                .collect(),
            running_brokers: SortedSet::from_iter(running),
        }
    }
}

impl ClusterView<'_> {
    /// `None` unless the node is an active broker.
    fn broker_heard_at(&self, node: NodeId) -> Option<Instant> {
        let broker = self.image.broker(node).filter(|broker| broker.is_active())?;
        self.sessions.last_heartbeat(self.now, node, broker.epoch)
    }

    /// `None` unless the node is a voter that keeps up.
    fn voter_heard_at(&self, node: NodeId) -> Option<Instant> {
        let timeout = millis(self.params.config.simple.controller_quorum_fetch_timeout_ms);
        let (_, caught_up_at) = self.voters.iter().find(|it| it.0 == node)?;
        caught_up_at.filter(|at| self.now.since(*at) <= timeout)
    }
}

/// Whether a broker is in every ISR that it can rejoin. It cannot rejoin without a leader, which
/// may be waiting for this broker to become ready, or with a failed directory. Replicas that a
/// reassignment adds or removes do not count either.
pub fn has_rejoined_isrs(image: &Image, broker: &Broker) -> bool {
    let is_behind = |it: &Partition| {
        !it.isr.contains(&broker.id)
            && it.leader != NodeId::NONE
            && has_online_replica(broker, it)
            && !it.adding_replicas.contains(&broker.id)
            && !it.removing_replicas.contains(&broker.id)
    };
    let mut partitions = image.topics().values().flat_map(|topic| topic.partitions.values());
    !partitions.any(|partition| is_behind(partition))
}
