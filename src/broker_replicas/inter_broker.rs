//! The shard's client for requests to other brokers.
//!
//! A broker processes the requests of a connection in order, so each [`Channel`] has its own
//! connections and nothing queues behind another channel's long poll. A connection is opened on
//! first use, to the inter-broker listener in the latest metadata.

use std::collections::VecDeque;
use std::fmt::Debug;
use std::sync::Arc;

use base::{Duration, HostPort, Instant, NodeId, Random, Token};
use bytes::Bytes;
use io_api::{CloseReason, IoResult, SocketId};
use network::{
    BrokerIdentity, LogLimits, PeerError, PeerEvent, PeerRequest, PeerResponse, PeerSettings, Peers,
};
use protocol::{ApiKey, Str};
use strum::VariantArray;

use crate::context::Context;

/// The purpose of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, VariantArray)]
pub enum Channel {
    /// Replica fetches.
    Fetcher,
    /// Replica fetches for partitions that are behind the high watermark.
    CatchUp,
    /// WriteTxnMarkers.
    Markers,
    /// AddPartitionsToTxn, which may wait for markers.
    Verification,
    /// The five APIs of the share coordinator.
    ShareState,
    /// Produce requests to dead-letter topics.
    DeadLetters,
    /// ListOffsets, for the lag of share partitions.
    EndOffsets,
    /// Probes of a previous transaction coordinator.
    Handover,
    /// ListOffsets, for followers on a full disk.
    LogStarts,
    /// Produce requests to the remote log metadata topic.
    RemoteMetadataWrites,
    /// ListOffsets and Fetch on that topic.
    RemoteMetadataReads,
    /// Offset lookups of followers that restart from remote storage.
    Rebuild,
    /// Offset lookups of followers whose fetch offset is out of range.
    OutOfRange,
    /// Fetches for damaged logs, and reports of damage to leaders.
    Repair,
    /// Tests of a broker that is demoted because its followers could not reach it.
    Retest,
}

impl Channel {
    /// In the order of their discriminants.
    pub const ALL: [Self; 15] = *Self::VARIANTS.as_array().expect("it has every variant");

    fn is_fetcher(self) -> bool {
        matches!(self, Self::Fetcher | Self::CatchUp)
    }

    /// Connections per broker. A transaction request waits for replication; with several
    /// connections, the next one need not wait for it.
    fn connections_max(self) -> u8 {
        match self {
            Self::Fetcher
            | Self::CatchUp
            | Self::EndOffsets
            | Self::Handover
            | Self::LogStarts
            | Self::RemoteMetadataReads
            | Self::Rebuild
            | Self::OutOfRange
            | Self::Repair
            | Self::Retest => 1,
            Self::Markers | Self::Verification | Self::DeadLetters | Self::RemoteMetadataWrites => {
                4
            }
            // A request has only one group.
            Self::ShareState => 8,
        }
    }

    /// The limit on connections, with the spares of a shard that sends for all of a node's
    /// `shards`.
    fn connections_with_spares(self, shards: u16) -> u8 {
        let shares = if matches!(self, Self::Markers | Self::Verification) { shards } else { 1 };
        self.connections_max().saturating_mul(u8::try_from(shares).unwrap_or(u8::MAX))
    }

    /// The receiver recognises cluster traffic by this id.
    fn client_id(self, node: NodeId) -> Str {
        match self {
            Self::Fetcher
            | Self::CatchUp
            | Self::LogStarts
            | Self::Rebuild
            | Self::OutOfRange
            | Self::Repair
            | Self::Retest => format!("broker-{node}-fetcher").into(),
            Self::Markers | Self::Verification | Self::Handover => {
                format!("broker-{node}-txn").into()
            }
            Self::ShareState => format!("broker-{node}-share").into(),
            Self::DeadLetters => format!("broker-{node}-dlq").into(),
            Self::RemoteMetadataWrites | Self::RemoteMetadataReads => {
                format!("__remote_log_metadata_client_{node}").into()
            }
            Self::EndOffsets => format!("share-lag-{node}").into(),
        }
    }
}

/// Identifies a request. Ids are never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestId(u64);

/// The outcome of a request. Every request has exactly one, by its timeout at the latest, and a
/// stream has one for each response.
#[derive(Debug)]
pub struct Completion {
    pub id: RequestId,
    pub broker: NodeId,
    pub result: Result<PeerResponse, PeerError>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Connection {
    channel: Channel,
    broker: NodeId,
    index: u8,
}

/// All outgoing connections of a data shard.
#[derive(Debug)]
pub struct InterBrokerClient {
    peers: Peers<Connection, RequestId>,
    client_ids: [Str; Channel::ALL.len()],
    completions: [VecDeque<Completion>; Channel::ALL.len()],
    queued_completions: usize,
    next_id: u64,
    is_closed: bool,
}

impl InterBrokerClient {
    pub fn new(node: NodeId, random: Random) -> Self {
        Self {
            peers: Peers::new(Str::default(), PeerSettings::default(), random),
            client_ids: Channel::ALL.map(|channel| channel.client_id(node)),
            completions: Default::default(),
            queued_completions: 0,
            next_id: 0,
            is_closed: false,
        }
    }

    pub fn with_sasl(mut self, sasl: &sasl::NodeSasl) -> Self {
        self.peers.set_sasl(sasl.inter_broker.clone());
        self
    }

    pub fn with_log_limits(mut self, limits: &LogLimits) -> Self {
        self.peers.set_log_limits(limits);
        self
    }

    /// Uses TLS if the inter-broker listener does.
    pub fn with_tls(mut self, config: &config::BrokerConfig) -> Self {
        self.peers.set_tls(config::outbound_tls(&config.inter_broker_listener));
        self
    }

    /// Whether a request would be sent without queueing behind another.
    pub fn has_idle_connection(&self, channel: Channel, broker: NodeId) -> bool {
        self.idle_connection(channel, broker, channel.connections_max()).is_some()
    }

    /// Whether a connection is idle for a request that may use a spare one.
    pub fn has_spare_connection(&self, cx: &Context<'_>, channel: Channel, broker: NodeId) -> bool {
        let count = channel.connections_with_spares(cx.setup.data_shards);
        self.idle_connection(channel, broker, count).is_some()
    }

    /// Sends a request in the highest version that both brokers support.
    pub fn send<R: protocol::Request + Debug + 'static>(
        &mut self,
        cx: &mut Context<'_>,
        channel: Channel,
        broker: NodeId,
        request: R,
        timeout: Duration,
    ) -> RequestId {
        self.send_boxed(cx, channel, broker, PeerRequest::new(request), timeout)
    }

    /// [`Self::send`] for a request of any API.
    pub fn send_boxed(
        &mut self,
        cx: &mut Context<'_>,
        channel: Channel,
        broker: NodeId,
        request: PeerRequest,
        timeout: Duration,
    ) -> RequestId {
        let first = Connection { channel, broker, index: 0 };
        let count = channel.connections_with_spares(cx.setup.data_shards);
        let connection = self.idle_connection(channel, broker, count).unwrap_or(first);
        self.update_address(cx, connection);
        if let Some(view) = cx.view {
            self.peers.set_identity(BrokerIdentity {
                node: cx.setup.node,
                incarnation: view.incarnation,
            });
        }
        let id = RequestId(self.next_id);
        self.next_id += 1;
        self.peers.send(cx.now.mono, connection, (id, request), timeout, cx.effects);
        id
    }

    /// Sends a request that `encode` writes, if the channel's first connection can take it at once.
    /// See [`Peers::try_send`].
    pub(crate) fn try_send(
        &mut self,
        cx: &mut Context<'_>,
        (channel, broker): (Channel, NodeId),
        api_key: ApiKey,
        timeout: Duration,
        encode: impl FnOnce(i16, i32, &str) -> Option<Bytes>,
    ) -> Option<RequestId> {
        let (peer, id) = (Connection { channel, broker, index: 0 }, RequestId(self.next_id));
        self.next_id += 1;
        self.peers
            .try_send(cx.now.mono, peer, (id, api_key), timeout, cx.effects, encode)
            .then_some(id)
    }

    /// Tries to send the next request of `stream`, or the first of a new one. Every response of the
    /// stream is a completion with the returned id. See [`Peers::try_stream`].
    pub(crate) fn try_stream(
        &mut self,
        cx: &mut Context<'_>,
        broker: NodeId,
        stream: Option<RequestId>,
        timeout: Duration,
        mut encode: impl FnMut(i16, i32, &str) -> Option<Bytes>,
    ) -> Option<RequestId> {
        let peer = Connection { channel: Channel::Fetcher, broker, index: 0 };
        let id = stream.unwrap_or(RequestId(self.next_id));
        self.next_id += 1;
        let mut send = |peers: &mut Peers<_, _>, cx: &mut Context<'_>| {
            peers.try_stream(
                cx.now.mono,
                peer,
                (id, ApiKey::Fetch),
                timeout,
                cx.effects,
                &mut encode,
            )
        };
        if send(&mut self.peers, cx) {
            return Some(id);
        }
        // Each metadata image expires the address.
        self.update_address(cx, peer);
        send(&mut self.peers, cx).then_some(id)
    }

    fn update_address(&mut self, cx: &mut Context<'_>, connection: Connection) {
        let Connection { channel, broker, .. } = connection;
        let (listener, _) = &cx.setup.config.inter_broker_listener;
        let endpoint = cx.image.and_then(|image| image.broker(broker)?.endpoint(listener));
        if let Some(endpoint) = endpoint.filter(|_| !self.is_closed) {
            let address = HostPort::new(Arc::clone(&endpoint.host), endpoint.port);
            self.peers.set_address(connection, address, cx.effects);
            self.peers.set_client_id(connection, &self.client_ids[channel as usize]);
        }
    }

    /// The oldest completion of a channel. The channel's user drains these in every turn.
    #[inline]
    pub fn poll(&mut self, channel: Channel) -> Option<Completion> {
        if self.has_completions() { self.take_completion(channel) } else { None }
    }

    fn take_completion(&mut self, wanted: Channel) -> Option<Completion> {
        if let Some(completion) = self.completions[wanted as usize].pop_front() {
            self.queued_completions -= 1;
            return Some(completion);
        }
        loop {
            let (Connection { channel, broker, .. }, id, result) = match self.peers.next_event()? {
                PeerEvent::Response { peer, token, response } => (peer, token, Ok(response)),
                PeerEvent::Failed { peer, token, error } => (peer, token, Err(error)),
                _ => continue,
            };
            if channel == wanted {
                return Some(Completion { id, broker, result });
            }
            self.completions[channel as usize].push_back(Completion { id, broker, result });
            self.queued_completions += 1;
        }
    }

    /// Whether a completion may be waiting. A request can fail within [`Self::send`].
    #[inline]
    pub fn has_completions(&self) -> bool {
        self.peers.has_events() || self.queued_completions > 0
    }

    /// Closes a channel to one broker and fails its requests.
    pub fn disconnect(&mut self, cx: &mut Context<'_>, channel: Channel, broker: NodeId) {
        self.peers.retain(|it| (it.channel, it.broker) != (channel, broker), cx.effects);
    }

    /// See [`Peers::silence`].
    pub(crate) fn silence(
        &mut self,
        now: Instant,
        channel: Channel,
        broker: NodeId,
    ) -> Option<Duration> {
        self.peers.silence(now, Connection { channel, broker, index: 0 })
    }

    /// See [`Peers::replace_silent`].
    pub(crate) fn replace_silent(
        &mut self,
        cx: &mut Context<'_>,
        channel: Channel,
        broker: NodeId,
    ) {
        self.peers.replace_silent(
            cx.now.mono,
            Connection { channel, broker, index: 0 },
            cx.effects,
        );
    }

    /// Fails the coordinator requests to a demoted broker, so that they reach the new leaders.
    pub fn abandon(&mut self, cx: &mut Context<'_>, broker: NodeId) {
        self.peers.retain(|it| it.channel.is_fetcher() || it.broker != broker, cx.effects);
    }

    /// Fails the coordinator requests to fenced brokers, so that they reach the new leaders without
    /// waiting for a timeout.
    pub fn on_metadata(&mut self, cx: &mut Context<'_>) {
        self.peers.expire_addresses();
        let Some(image) = cx.image else { return };
        let is_alive = |id| image.broker(id).is_some_and(|broker| !broker.fenced);
        self.peers.retain(|it| it.channel.is_fetcher() || is_alive(it.broker), cx.effects);
    }

    /// Closes every connection and fails every request, including later ones.
    pub fn close(&mut self, cx: &mut Context<'_>) {
        self.is_closed = true;
        self.peers.close(cx.effects);
    }

    /// Whether the socket is one of this client's connections.
    #[inline]
    pub fn owns(&self, socket: SocketId) -> bool {
        self.peers.owns(socket)
    }

    pub fn on_connected(&mut self, cx: &mut Context<'_>, token: Token, result: IoResult<SocketId>) {
        self.peers.on_connected(cx.now.mono, token, result, cx.effects);
    }

    pub fn on_received(&mut self, cx: &mut Context<'_>, socket: SocketId, bytes: Bytes) {
        self.peers.on_received(cx.now.mono, socket, bytes, cx.effects);
    }

    pub fn on_closed(&mut self, cx: &mut Context<'_>, socket: SocketId, why: &CloseReason) {
        self.peers.on_closed(cx.now.mono, socket, why, cx.effects);
    }

    #[inline]
    pub fn next_timer(&self) -> Option<Instant> {
        self.peers.next_timer()
    }

    pub fn on_time(&mut self, cx: &mut Context<'_>) {
        self.peers.on_time(cx.now.mono, cx.effects);
    }

    fn idle_connection(&self, channel: Channel, broker: NodeId, count: u8) -> Option<Connection> {
        let mut all = (0..count).map(|index| Connection { channel, broker, index });
        all.find(|connection| self.peers.pending(*connection) == 0)
    }
}

#[cfg(test)]
mod tests {
    use protocol::{AddPartitionsToTxnRequest, FetchRequest, WriteTxnMarkersRequest};

    use super::*;
    use crate::fixture::{Fixture, Network};

    const TIMEOUT: Duration = Duration::from_secs(1);

    fn send<R: protocol::Request + Debug + Default + 'static>(
        fixture: &mut Fixture,
        network: &mut Network,
        channel: Channel,
    ) {
        network.client.send(&mut fixture.cx(), channel, NodeId(2), R::default(), TIMEOUT);
    }

    #[test]
    fn markers_do_not_queue_behind_fetches_or_verifications() {
        let (fixture, network) = (&mut Fixture::new(""), &mut Network::new());
        fixture.register_broker(2);
        send::<FetchRequest>(fixture, network, Channel::Fetcher);
        while network.client.has_idle_connection(Channel::Verification, NodeId(2)) {
            send::<AddPartitionsToTxnRequest>(fixture, network, Channel::Verification);
        }
        let parked = network.requests(fixture);
        send::<WriteTxnMarkersRequest>(fixture, network, Channel::Markers);
        let sent = network.only_request(fixture);
        assert_eq!(sent.frame.client_id.as_deref(), Some("broker-1-txn"));
        assert_eq!(parked.iter().filter(|other| other.socket != sent.socket).count(), 5);
    }

    #[test]
    fn requests_fail_when_their_broker_leaves_or_the_client_is_closed() {
        let (fixture, network) = (&mut Fixture::new(""), &mut Network::new());
        fixture.register_broker(2);
        send::<WriteTxnMarkersRequest>(fixture, network, Channel::Markers);
        network.client.on_metadata(&mut fixture.cx());
        assert!(network.client.poll(Channel::Markers).is_none());
        network.client.on_metadata(&mut Fixture::new("").cx());
        assert!(network.client.poll(Channel::Markers).is_some_and(|it| it.result.is_err()));
        network.client.close(&mut fixture.cx());
        send::<WriteTxnMarkersRequest>(fixture, network, Channel::Markers);
        assert!(network.client.poll(Channel::Markers).is_some_and(|it| it.result.is_err()));
    }

    #[test]
    fn a_request_fails_at_once_without_an_address_and_otherwise_by_its_timeout() {
        let (mut fixture, mut network) = (Fixture::new(""), Network::new());
        fixture.register_broker(2);
        let ids = [2, 3].map(|broker| {
            let (cx, request) = (&mut fixture.cx(), FetchRequest::default());
            network.client.send(cx, Channel::Fetcher, NodeId(broker), request, TIMEOUT)
        });
        assert!(network.client.has_completions());
        let sent = network.only_request(&mut fixture);
        assert_eq!((sent.broker, sent.frame.client_id.as_deref()), (2, Some("broker-1-fetcher")));
        fixture.advance(TIMEOUT);
        network.client.on_time(&mut fixture.cx());
        let completions = std::iter::from_fn(|| network.client.poll(Channel::Fetcher));
        assert_eq!(
            completions.map(|it| (it.id, it.result.err())).collect::<Vec<_>>(),
            [(ids[1], Some(PeerError::Unknown)), (ids[0], Some(PeerError::TimedOut))]
        );
    }
}
