//! Outbound connections to controllers, one per node and kind of [`Traffic`].
//!
//! Nothing is retried here. Every request ends in one [`PeerUpdate`], and its sender decides.

use std::sync::Arc;

use base::{Duration, HostPort, Instant, NodeId, Random};
use config::BrokerConfig;
use io_api::Effects;
use network::{PeerError, PeerEvent, PeerRequest, PeerResponse, PeerSettings, Peers};
use raft::{LeaderInfo, Peer, Raft, Rejection, Reply, RequestId};
use shard_messages::Message;

use super::wire;
use crate::clock::{self, Verdict};
use crate::params::controller_listener;
use crate::request::{ControllerRequest, Purpose, Traffic};

/// As in `KafkaRaftManager`.
const RECONNECT_BACKOFF_MAX: Duration = Duration::from_millis(500);

#[derive(Debug)]
pub(crate) enum PeerUpdate {
    /// A raft request has completed. `reply` is `None` if it failed.
    Raft {
        from: Peer,
        id: RequestId,
        reply: Option<Reply>,
        clock: Verdict,
    },
    /// A request to the active controller has completed.
    Controller {
        purpose: Purpose,
        response: Result<PeerResponse, PeerError>,
    },
    /// No process listens at this node's address.
    ConnectionRefused(Peer),
    HeartbeatConnectionLost,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Connection {
    traffic: Traffic,
    to: Peer,
}

impl Connection {
    fn is_address_probe(self) -> bool {
        matches!(self.to, Peer::NewAddress(_))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum InFlight {
    /// With the time at which it was sent.
    Raft(RequestId, Instant),
    Controller(Purpose),
}

#[derive(Debug)]
pub(crate) struct ControllerPeers {
    config: Arc<BrokerConfig>,
    listener: Arc<str>,
    peers: Peers<Connection, InFlight>,
}

impl ControllerPeers {
    pub(crate) fn new(config: Arc<BrokerConfig>, random: Random) -> Self {
        let settings = PeerSettings { backoff_max: RECONNECT_BACKOFF_MAX, ..Default::default() };
        let mut peers = Peers::new(format!("node-{}", config.node_id).into(), settings, random);
        peers.set_tls(config::outbound_tls(&config.controller_listener));
        Self { listener: controller_listener(&config).into(), config, peers }
    }

    pub(crate) fn with_sasl(mut self, sasl: &sasl::NodeSasl) -> Self {
        self.peers.set_sasl(sasl.controller.clone());
        self
    }

    pub(crate) fn send_raft(
        &mut self,
        now: Instant,
        raft: &Raft,
        to: Peer,
        id: RequestId,
        request: PeerRequest,
        effects: &mut Effects<Message>,
    ) {
        let connection = Connection { traffic: Traffic::Raft, to };
        self.update_address(raft, connection, effects);
        // Raft has its own backoff, so skip that of the connection.
        self.peers.probe(now, connection, effects);
        let request = (InFlight::Raft(id, now), request);
        self.peers.send(now, connection, request, raft.timing().request_timeout, effects);
    }

    pub(crate) fn send_to_leader(
        &mut self,
        now: Instant,
        raft: &Raft,
        request: ControllerRequest,
        effects: &mut Effects<Message>,
    ) {
        let timeout = request.timeout();
        let (purpose, request) = request.into_remote();
        let to = Peer::Node(raft.election().leader);
        let connection = Connection { traffic: purpose.traffic(), to };
        self.update_address(raft, connection, effects);
        // Heartbeats have their own backoff, and the controller expects one soon after a loss.
        if purpose == Purpose::Heartbeat {
            self.peers.probe(now, connection, effects);
        }
        let request = (InFlight::Controller(purpose), request);
        self.peers.send(now, connection, request, timeout, effects);
    }

    /// Fails the requests to former leaders. One that has silently disappeared would otherwise hold
    /// a heartbeat for longer than the broker's session.
    pub(crate) fn on_leader_change(&mut self, leader: NodeId, effects: &mut Effects<Message>) {
        let keep = |it: Connection| it.traffic == Traffic::Raft || it.to == Peer::Node(leader);
        self.peers.retain(keep, effects);
    }

    pub(crate) fn poll(
        &mut self,
        now: Instant,
        effects: &mut Effects<Message>,
    ) -> Option<PeerUpdate> {
        loop {
            match self.peers.next_event()? {
                PeerEvent::Response { peer, token, response } => {
                    // The next probe must resolve the name again.
                    if peer.is_address_probe() {
                        self.peers.forget(peer, effects);
                    }
                    return Some(self.complete(now, peer.to, token, Ok(response)));
                }
                PeerEvent::Failed { peer, token, error } => {
                    return Some(self.complete(now, peer.to, token, Err(error)));
                }
                PeerEvent::Lost(peer) if peer.is_address_probe() => {}
                // Reconnecting shows whether the process has exited.
                PeerEvent::Lost(peer) if peer.traffic == Traffic::Raft => {
                    self.peers.probe(now, peer, effects);
                }
                PeerEvent::Lost(peer) if peer.traffic == Traffic::Lifecycle => {
                    return Some(PeerUpdate::HeartbeatConnectionLost);
                }
                PeerEvent::Refused(Connection { traffic: Traffic::Raft, to }) => {
                    return Some(PeerUpdate::ConnectionRefused(to));
                }
                PeerEvent::Connected(_)
                | PeerEvent::Lost(_)
                | PeerEvent::Refused(_)
                | PeerEvent::Unreachable(_) => {}
            }
        }
    }

    /// For socket events and timers.
    pub(crate) fn connections(&mut self) -> &mut Peers<Connection, InFlight> {
        &mut self.peers
    }

    pub(crate) fn next_timer(&self) -> Option<Instant> {
        self.peers.next_timer()
    }

    fn complete(
        &self,
        now: Instant,
        from: Peer,
        request: InFlight,
        response: Result<PeerResponse, PeerError>,
    ) -> PeerUpdate {
        let (id, sent_at) = match request {
            InFlight::Raft(id, sent_at) => (id, sent_at),
            InFlight::Controller(purpose) => return PeerUpdate::Controller { purpose, response },
        };
        let reply = match &response {
            Ok(response) => wire::decode_response(response, &self.listener)
                .inspect_err(|error| tracing::warn!(?from, error, "invalid raft response"))
                .ok(),
            Err(PeerError::Unsupported | PeerError::NotCarried) => Some(Reply {
                leader_info: LeaderInfo::default(),
                body: Err(Rejection::UnsupportedVersion),
            }),
            Err(_) => None,
        };
        let verdict = response.ok().and_then(|it| wire::decode_clock(&it, reply.as_ref()?));
        let clock = verdict.map_or(Verdict::Pending, |it| clock::received(it, sent_at, now));
        PeerUpdate::Raft { from, id, reply, clock }
    }

    fn update_address(
        &mut self,
        raft: &Raft,
        connection: Connection,
        effects: &mut Effects<Message>,
    ) {
        let Some(address) = address_of(raft, &self.config, connection.to) else { return };
        if !self.peers.is_known(connection) {
            // Bound the table: drop nodes that have left the quorum or never joined it.
            self.peers.retain(|it| address_of(raft, &self.config, it.to).is_some(), effects);
        }
        self.peers.set_address(connection, address, effects);
    }
}

fn address_of(raft: &Raft, config: &BrokerConfig, peer: Peer) -> Option<HostPort> {
    let endpoints = match peer {
        Peer::Bootstrap(index) => return config.quorum_bootstrap_servers.get(index).cloned(),
        Peer::Node(id) => raft.endpoints_of(id),
        Peer::NewAddress(id) => raft.new_endpoints_of(id),
    };
    let listener = controller_listener(config);
    let endpoint = endpoints.iter().find(|it| &*it.listener == listener)?;
    Some(HostPort::new(endpoint.host.clone(), endpoint.port))
}
