//! Watches the listeners that replication does not use, on the next few brokers in a ring.
//!
//! A probe is a TCP connection without payload. A failure counts only if an earlier probe has
//! succeeded, because brokers need not be able to reach each other's client listeners.

use std::sync::Arc;

use base::{CompactSort, Duration, HostPort, Instant, NodeId, SortedMap, Token};
use config::BrokerConfig;
use io_api::{Effects, IoResult, SocketEffect, SocketId};
use metadata::{Broker, Image, Retest};
use protocol::health::ListenerProbe;
use shard_messages::Message;

const WATCHED_BROKERS: usize = 3;
/// Half the circumference of the ring, which only has to exceed the number of brokers.
const RING_HALF: usize = 1 << 20;
const INTERVAL: Duration = Duration::from_secs(3);
/// The interval grows with the length of a failure, up to this.
const INTERVAL_MAX: Duration = Duration::from_secs(10);
const UNVERIFIED_INTERVAL_MAX: Duration = Duration::from_secs(300);
/// Only the kernel's connect timeout ends a probe whose packets are dropped.
const IN_FLIGHT_MAX: usize = 64;
/// The exit detector has the tokens above these, and peer connections those below.
const TOKENS: std::ops::Range<u64> = 1 << 62..1 << 63;

/// A broker, its epoch and a listener name.
type Key = (NodeId, i64, Arc<str>);

#[derive(Debug, Default)]
struct Target {
    is_verified: bool,
    /// When the first probe after the last success began.
    failing_since: Option<Instant>,
    probe_at: Instant,
}

#[derive(Debug)]
pub(crate) struct ListenerProbes {
    node: NodeId,
    inter_broker_listener: String,
    targets: SortedMap<Key, Target>,
    in_flight: SortedMap<u64, Key>,
    next_token: u64,
}

impl ListenerProbes {
    pub(super) fn new(config: &BrokerConfig) -> Self {
        Self {
            node: config.node_id,
            inter_broker_listener: config.inter_broker_listener.0.clone(),
            targets: SortedMap::new(),
            in_flight: SortedMap::new(),
            next_token: TOKENS.start,
        }
    }

    pub(crate) fn owns(token: Token) -> bool {
        TOKENS.contains(&token.to_bits())
    }

    pub(crate) fn on_connected(
        &mut self,
        token: Token,
        result: &IoResult<SocketId>,
        effects: &mut Effects<Message>,
    ) {
        let key = self.in_flight.remove(&token.to_bits());
        let Ok(socket) = *result else { return };
        effects.socket(SocketEffect::Close { socket, flush: false });
        if let Some(target) = key.and_then(|it| self.targets.get_mut(&it)) {
            (target.is_verified, target.failing_since) = (true, None);
        }
    }

    /// The listeners of this broker that others watch.
    pub(super) fn own_client_listeners(&self, image: &Image) -> Vec<Arc<str>> {
        let endpoints = image.broker(self.node).into_iter().flat_map(|it| &it.endpoints);
        let names = endpoints.map(|it| Arc::clone(&it.name));
        names.filter(|name| **name != *self.inter_broker_listener).collect()
    }

    /// Starts the probes that are due.
    pub(super) fn advance(&mut self, now: Instant, image: &Image, effects: &mut Effects<Message>) {
        let mut previous = std::mem::take(&mut self.targets);
        for broker in watched_by(self.node, image) {
            let retest = image.demotion(broker.id).and_then(|it| it.retest.as_ref());
            for endpoint in &broker.endpoints {
                if *endpoint.name == *self.inter_broker_listener {
                    continue;
                }
                let key = (broker.id, broker.epoch, Arc::clone(&endpoint.name));
                let mut target = previous.remove(&key).unwrap_or_default();
                // The demotion says that it was reachable, even if either broker has restarted.
                target.is_verified |=
                    matches!(retest, Some(Retest::Listener(name)) if **name == *endpoint.name);
                if target.probe_at <= now && self.in_flight.len() < IN_FLIGHT_MAX {
                    target.schedule(now);
                    let to = HostPort::new(Arc::clone(&endpoint.host), endpoint.port);
                    let token = Token::from_bits(self.next_token);
                    effects.socket(SocketEffect::Connect { token, to, tls: None });
                    self.in_flight.insert(self.next_token, key.clone());
                    self.next_token += 1;
                }
                self.targets.insert(key, target);
            }
        }
    }

    /// `length` measures a failure from its beginning.
    pub(super) fn results(
        &self,
        length: impl Fn(Option<Instant>) -> Duration,
    ) -> Vec<ListenerProbe> {
        let verified = self.targets.iter().filter(|(_, it)| it.is_verified);
        let results = verified.map(|((node, _, name), it)| ListenerProbe {
            node: *node,
            name: name.to_string(),
            failure: length(it.failing_since),
        });
        results.collect()
    }
}

/// The brokers that follow `node` in a ring over which each rack is spread evenly. The witnesses of
/// a broker are therefore in different racks, and one rack's lost route cannot convict it.
pub(super) fn watched_by(node: NodeId, image: &Image) -> Vec<&Broker> {
    let mut racks = SortedMap::<Option<&str>, Vec<&Broker>>::new();
    for broker in image.alive_brokers().filter(|it| it.is_active() || it.id == node) {
        racks.entry(broker.rack.as_deref()).or_default().push(broker);
    }
    let mut ring = Vec::new();
    for (rack, brokers) in racks.values().enumerate() {
        for (index, broker) in brokers.iter().enumerate() {
            let angle = (2 * index + 1) * RING_HALF / brokers.len();
            ring.push((angle, rack, broker.id));
        }
    }
    ring.compact_sort();
    let Some(own) = ring.iter().position(|(.., id)| *id == node) else { return Vec::new() };
    let next = ring[own + 1..].iter().chain(&ring[..own]).take(WATCHED_BROKERS);
    // A finding needs two observers, but one is enough to see that a fault has not ended.
    let next = next.filter(|(.., id)| ring.len() > 2 || image.demotion(*id).is_some());
    next.filter_map(|(.., id)| image.broker(*id)).map(Arc::as_ref).collect()
}

impl Target {
    fn schedule(&mut self, now: Instant) {
        let limit = if self.is_verified { INTERVAL_MAX } else { UNVERIFIED_INTERVAL_MAX };
        let since = *self.failing_since.get_or_insert(now);
        self.probe_at = now + now.since(since).clamp(INTERVAL, limit);
    }
}
