//! Watches the listeners that replication does not use, on the next few brokers by id.
//!
//! A probe is a TCP connection without payload. A failure counts only if an earlier probe has
//! succeeded, because brokers need not be able to reach each other's client listeners.

use std::sync::Arc;

use base::{Duration, HostPort, Instant, NodeId, SortedMap, Token};
use config::BrokerConfig;
use io_api::{Effects, IoResult, SocketEffect, SocketId};
use metadata::{Cause, Image};
use protocol::health::ListenerProbe;
use shard_messages::Message;

const WATCHED_BROKERS: usize = 3;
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

    /// Starts the probes that are due.
    pub(super) fn advance(&mut self, now: Instant, image: &Image, effects: &mut Effects<Message>) {
        let mut previous = std::mem::take(&mut self.targets);
        let (node, active) = (self.node, || image.alive_brokers().filter(|it| it.is_active()));
        let ring = active().filter(|it| it.id > node).chain(active().filter(|it| it.id < node));
        // A finding needs two observers.
        let count = if active().count() > 2 { WATCHED_BROKERS } else { 0 };
        for broker in ring.take(count) {
            // No follower fetches from such a broker, so only a probe can show its recovery.
            let is_unused =
                image.demotion(broker.id).is_some_and(|it| it.cause == Cause::Followers);
            for endpoint in &broker.endpoints {
                let is_replication = *endpoint.name == *self.inter_broker_listener;
                if is_replication && !is_unused {
                    continue;
                }
                let key = (broker.id, broker.epoch, Arc::clone(&endpoint.name));
                let mut target = previous.remove(&key).unwrap_or_default();
                target.is_verified |= is_replication;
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

impl Target {
    fn schedule(&mut self, now: Instant) {
        let limit = if self.is_verified { INTERVAL_MAX } else { UNVERIFIED_INTERVAL_MAX };
        let since = *self.failing_since.get_or_insert(now);
        self.probe_at = now + now.since(since).clamp(INTERVAL, limit);
    }
}
