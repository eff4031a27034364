//! Broker sessions on the active controller: registration, heartbeats and expiry.

use std::collections::VecDeque;

use base::{Duration, Instant, NodeId, Offset, Uuid};
use controller::{Params, Proposal, Sessions};
use metadata::{Broker, Image, VersionedRecord};
use protocol::{
    BrokerHeartbeatRequest, BrokerHeartbeatResponse, BrokerRegistrationRequest,
    BrokerRegistrationResponse, ErrorCode,
};

use crate::exit_detector::Contact;

/// Rejected registrations that are remembered.
const LOGGED_REJECTIONS_MAX: usize = 256;

#[derive(Debug)]
pub(crate) struct Heartbeats {
    sessions: Sessions,
    /// When the sessions were last checked for expiry.
    checked_at: Instant,
    /// The incarnation id of the broker in this process.
    local_broker: Uuid,
    /// The latest rejected registrations, so that their retries are not logged.
    logged_rejections: VecDeque<(NodeId, Uuid, ErrorCode)>,
    contact: Option<Contact>,
}

impl Heartbeats {
    /// Starts new sessions for the brokers in `image`.
    pub(super) fn new(
        now: Instant,
        session_timeout: Duration,
        image: &Image,
        local_broker: Uuid,
    ) -> Self {
        let mut sessions = Sessions::new(session_timeout);
        sessions.begin(now, image);
        let logged_rejections = VecDeque::new();
        Self { sessions, checked_at: now, local_broker, logged_rejections, contact: None }
    }

    pub(crate) fn register(
        &mut self,
        now: Instant,
        params: &Params,
        image: &Image,
        log_end: Offset,
        request: &BrokerRegistrationRequest,
    ) -> Proposal<BrokerRegistrationResponse> {
        let id = NodeId(request.broker_id);
        let predecessor = image.broker(id).filter(|broker| is_successor(request, broker));
        self.contact = predecessor.map(|broker| Contact::Successor(id, broker.epoch));
        let is_restart = predecessor.is_some() && self.sessions.has_exited(id);
        // This process holds the directory lock, so its broker's previous incarnation has exited.
        let has_session = request.incarnation_id != self.local_broker
            && !is_restart
            && image.broker(id).is_some_and(|broker| self.sessions.is_alive(now, id, broker.epoch));
        match controller::register_broker(params, image, request, log_end.0, has_session) {
            Ok(proposal) => proposal.map(|broker_epoch| BrokerRegistrationResponse {
                broker_epoch,
                ..BrokerRegistrationResponse::default()
            }),
            Err(error) => {
                // The response has no error message field.
                let error_code = error.code;
                let rejection = (id, request.incarnation_id, error_code);
                if !self.logged_rejections.contains(&rejection) {
                    self.logged_rejections.push_front(rejection);
                    self.logged_rejections.truncate(LOGGED_REJECTIONS_MAX);
                    let reason = error.message.as_deref().unwrap_or(error_code.message());
                    tracing::warn!(broker = %id, ?reason, "rejected broker registration");
                }
                Proposal::no_records(BrokerRegistrationResponse {
                    error_code,
                    ..Default::default()
                })
            }
        }
    }

    pub(crate) fn heartbeat(
        &mut self,
        now: Instant,
        params: &Params,
        image: &Image,
        log_end: Offset,
        request: &BrokerHeartbeatRequest,
    ) -> Proposal<BrokerHeartbeatResponse> {
        let sessions = &mut self.sessions;
        let proposal = match controller::heartbeat(params, image, sessions, request) {
            Ok(proposal) => proposal,
            Err(error) => {
                let response =
                    BrokerHeartbeatResponse { error_code: error.code, ..Default::default() };
                return Proposal::no_records(response);
            }
        };
        let id = NodeId(request.broker_id);
        if proposal.response.should_shut_down {
            sessions.end(id);
            return proposal;
        }
        self.contact = Some(Contact::Heartbeat(id, request.broker_epoch));
        sessions.renew(now, id, request.broker_epoch, request.current_metadata_offset);
        if request.want_shut_down {
            let records = i64::try_from(proposal.records.len()).expect("a batch fits in memory");
            sessions.set_shutdown_offset(id, log_end.0 + records - 1);
        }
        proposal
    }

    /// The exit detector's input from the request that was just handled.
    pub(crate) fn take_contact(&mut self) -> Option<Contact> {
        self.contact.take()
    }

    pub(super) fn fence_exited_broker(
        &mut self,
        params: &Params,
        image: &Image,
        broker: (NodeId, i64),
    ) -> Vec<VersionedRecord> {
        controller::fence_exited_broker(params, image, &mut self.sessions, broker)
    }

    pub(super) fn sessions(&self) -> &Sessions {
        &self.sessions
    }

    pub(super) fn check_interval(&self) -> Duration {
        self.sessions.check_interval()
    }

    /// Fences at most one broker, and responds whether it did.
    pub(super) fn fence_stale_broker(
        &mut self,
        now: Instant,
        params: &Params,
        image: &Image,
    ) -> Proposal<bool> {
        // After a pause of the controller, the heartbeats of healthy brokers are still queued.
        let elapsed = now.since(std::mem::replace(&mut self.checked_at, now));
        self.sessions.extend(now, elapsed.saturating_sub(self.check_interval() * 2));
        let records = controller::fence_stale_broker(params, image, &mut self.sessions, now);
        records.map_or(Proposal::no_records(false), |records| Proposal::new(records, true))
    }
}

/// Whether a new process has the broker's addresses and one of its log directories. Both are
/// exclusive, unless the disk and the configuration were cloned.
fn is_successor(request: &BrokerRegistrationRequest, broker: &Broker) -> bool {
    let addresses = request.listeners.iter().map(|it| (&*it.host, it.port));
    request.incarnation_id != broker.incarnation
        && addresses.eq(broker.endpoints.iter().map(|it| (&*it.host, it.port)))
        && request.log_dirs.iter().any(|directory| broker.directories.contains(directory))
}

#[cfg(test)]
mod tests {
    use protocol::RegisterBrokerRecord;

    use super::*;
    use crate::testing::{CLUSTER, at_ms, image_of, params};

    #[test]
    fn only_the_local_broker_may_replace_a_live_session() {
        let record = RegisterBrokerRecord { broker_id: 1, fenced: false, ..Default::default() };
        let (image, params) = (image_of([record.into()]), params().controller());
        let (local, remote) = (Uuid([1; 16]), Uuid([2; 16]));
        let mut heartbeats = Heartbeats::new(at_ms(0), Duration::from_secs(9), &image, local);
        let mut is_duplicate = |ms, incarnation_id| {
            let request = BrokerRegistrationRequest {
                broker_id: 1,
                cluster_id: CLUSTER.into(),
                incarnation_id,
                ..Default::default()
            };
            let proposal = heartbeats.register(at_ms(ms), &params, &image, Offset(9), &request);
            proposal.response.error_code == ErrorCode::DUPLICATE_BROKER_REGISTRATION
        };
        assert!(is_duplicate(1, remote));
        assert!(!is_duplicate(1, local));
        assert!(!is_duplicate(9_001, remote));
    }

    #[test]
    fn only_a_successor_may_replace_an_exited_broker() {
        let log_dirs = vec![Uuid([5; 16])];
        let record =
            RegisterBrokerRecord { broker_id: 2, fenced: false, log_dirs, ..Default::default() };
        let (image, params) = (image_of([record.into()]), params().controller());
        for case @ (has_exited, directory, listeners) in
            [(true, 5, 0), (false, 5, 0), (true, 6, 0), (true, 5, 1)]
        {
            let mut heartbeats =
                Heartbeats::new(at_ms(0), Duration::from_secs(9), &image, Uuid([1; 16]));
            if has_exited {
                assert_eq!(
                    heartbeats.fence_exited_broker(&params, &image, (NodeId(2), 0)).len(),
                    1
                );
            }
            let request = BrokerRegistrationRequest {
                broker_id: 2,
                cluster_id: CLUSTER.into(),
                incarnation_id: Uuid([2; 16]),
                log_dirs: vec![Uuid([directory; 16])],
                listeners: vec![Default::default(); listeners],
                ..Default::default()
            };
            let proposal = heartbeats.register(at_ms(1), &params, &image, Offset(9), &request);
            let is_duplicate =
                proposal.response.error_code == ErrorCode::DUPLICATE_BROKER_REGISTRATION;
            assert_eq!(is_duplicate, case != (true, 5, 0), "{case:?}");
        }
    }
}
