//! Detects that a broker's process has exited, without waiting for its session to expire.
//!
//! A broker becomes a suspect when its heartbeat connection closes or this controller becomes
//! active. A heartbeat ends the suspicion. Either kind of evidence confirms it:
//!
//! | Evidence | Counts only if | Grace period |
//! |---|---|---|
//! | its listener refuses a connection | it accepted one in this broker epoch | [`REFUSED_GRACE`] |
//! | its successor tries to register | a connection to the broker was lost | [`SUCCESSOR_GRACE`] |
//!
//! A firewall refuses connections too, usually to several brokers. After a refusal the other
//! brokers are probed as well. If two appear dead at once, refusals count against neither.
//!
//! A heartbeat after evidence shows that the evidence is unreliable, so it is ignored for
//! [`DISTRUST_PERIOD`]. Standby controllers verify listeners too, to be ready when they take over.
//! A probe sends no bytes, so it needs no credentials.

#[cfg(test)]
mod tests;

use std::sync::Arc;

use base::{Duration, HostPort, Instant, NodeId, SortedMap, Token, millis};
use config::BrokerConfig;
use io_api::{Effects, IoErrorKind, IoResult, SocketEffect, SocketId};
use metadata::{Broker, Image};
use shard_messages::Message;

/// The time that a suspect has to reconnect and send a heartbeat, with one retry.
const REFUSED_GRACE: Duration = Duration::from_millis(150);
/// Longer, because a mistake ends the suspect's process.
const SUCCESSOR_GRACE: Duration = Duration::from_millis(500);
const DISTRUST_PERIOD: Duration = Duration::from_secs(600);
/// Probes are repeated: the kernel closes a killed process's listener after a delay.
const PROBE_BACKOFF_MIN: Duration = Duration::from_millis(20);
const PROBE_BACKOFF_MAX: Duration = Duration::from_secs(30);
/// Connect tokens from here on are probes. Those of peer connections index a small slab.
const FIRST_PROBE_TOKEN: u64 = 1 << 63;

/// What an authorized request has revealed about a broker, given by id and epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Contact {
    Heartbeat(NodeId, i64),
    /// Another process has the broker's advertised listeners and one of its log directories.
    Successor(NodeId, i64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// This controller is a standby, or the broker has not sent a heartbeat yet.
    Unmonitored,
    /// The last heartbeat arrived on this connection.
    Connected(SocketId),
    Suspect {
        since: Instant,
        is_disconnected: bool,
    },
    Exited {
        at: Instant,
    },
}

/// The detector's state for one broker epoch.
#[derive(Debug)]
struct Monitor {
    broker: Arc<Broker>,
    state: State,
    /// The index of the endpoint to probe.
    endpoint: usize,
    /// Whether that endpoint has accepted a connection.
    is_verified: bool,
    /// The probe in flight. The kernel's connect timeout ends it.
    probe: Option<Token>,
    probe_at: Instant,
    backoff: Duration,
    /// Whether a probe is needed because another broker's listener has refused a connection.
    needs_cross_check: bool,
    /// Whether its listener has refused a connection since the last heartbeat.
    was_refused: bool,
    /// Whether another broker has appeared dead at the same time, since the last heartbeat.
    is_correlated: bool,
    has_successor: bool,
    distrusted_until: Instant,
}

#[derive(Debug)]
pub(crate) struct ExitDetector {
    node: NodeId,
    is_enabled: bool,
    session_timeout: Duration,
    /// The listener that is tried first.
    listener: String,
    previous_leader: Option<NodeId>,
    monitors: SortedMap<NodeId, Monitor>,
    next_token: u64,
}

impl ExitDetector {
    pub(crate) fn new(config: &BrokerConfig) -> Self {
        Self {
            node: config.node_id,
            is_enabled: config.roles.controller && config.simple.corelane_fast_fencing_enable,
            session_timeout: millis(config.simple.broker_session_timeout_ms),
            listener: config.inter_broker_listener.0.clone(),
            previous_leader: None,
            monitors: SortedMap::new(),
            next_token: FIRST_PROBE_TOKEN,
        }
    }

    /// Adopts the registrations of `image`.
    pub(crate) fn update(&mut self, image: &Image) {
        if !self.is_enabled {
            return;
        }
        self.monitors.retain(|id, monitor| {
            image.broker(*id).is_some_and(|it| it.epoch == monitor.broker.epoch)
        });
        for broker in image.brokers().values().filter(|broker| broker.id != self.node) {
            let new = || Monitor::new(broker, &self.listener);
            self.monitors.entry(broker.id).or_insert_with(new).broker = Arc::clone(broker);
        }
    }

    pub(crate) fn on_active(&mut self, now: Instant, image: &Image) {
        self.update(image);
        let previous_leader = self.previous_leader.take();
        for (id, monitor) in &mut self.monitors {
            monitor.suspect(now, previous_leader == Some(*id));
        }
    }

    pub(crate) fn on_standby(&mut self, leader: Option<NodeId>) {
        self.previous_leader = leader.or(self.previous_leader);
        self.monitors.values_mut().for_each(|monitor| monitor.reset(State::Unmonitored));
    }

    /// `socket` is the request's connection, unless that has closed.
    pub(crate) fn on_contact(&mut self, now: Instant, contact: Contact, socket: Option<SocketId>) {
        let (Contact::Heartbeat(id, epoch) | Contact::Successor(id, epoch)) = contact;
        let Some(monitor) = self.monitors.get_mut(&id).filter(|it| it.broker.epoch == epoch) else {
            return;
        };
        match contact {
            Contact::Successor(..) => monitor.has_successor = true,
            Contact::Heartbeat(..) => monitor.on_heartbeat(now, socket),
        }
    }

    pub(crate) fn on_closed(&mut self, now: Instant, socket: SocketId) {
        for monitor in self.monitors.values_mut().filter(|it| it.state == State::Connected(socket))
        {
            monitor.suspect(now, true);
        }
        self.correlate(now);
    }

    pub(crate) fn is_probe(token: Token) -> bool {
        token.to_bits() >= FIRST_PROBE_TOKEN
    }

    pub(crate) fn on_probed(
        &mut self,
        now: Instant,
        token: Token,
        result: IoResult<SocketId>,
        effects: &mut Effects<Message>,
    ) {
        if let Ok(socket) = result {
            effects.socket(SocketEffect::Close { socket, flush: false });
        }
        let Some(monitor) = self.monitors.values_mut().find(|it| it.probe == Some(token)) else {
            return;
        };
        monitor.on_probed(now, result.err().map(|error| error.kind));
        let (broker, is_evidence) =
            (monitor.broker.id, monitor.is_suspect() && monitor.was_refused);
        self.correlate(now);
        if is_evidence && !self.monitors[&broker].is_correlated {
            self.monitors.values_mut().for_each(|monitor| monitor.request_cross_check(now));
        } else if self.monitors[&broker].was_refused && self.monitors[&broker].is_correlated {
            tracing::warn!(%broker, "skipping fast fencing: several brokers appear to have exited");
        }
    }

    /// Starts the probes that are due.
    pub(crate) fn probe(&mut self, now: Instant, effects: &mut Effects<Message>) {
        for monitor in self.monitors.values_mut() {
            if monitor.next_probe().is_some_and(|at| at <= now) {
                let endpoint = &monitor.broker.endpoints[monitor.endpoint];
                let to = HostPort::new(Arc::clone(&endpoint.host), endpoint.port);
                let token = *monitor.probe.insert(Token::from_bits(self.next_token));
                self.next_token += 1;
                effects.socket(SocketEffect::Connect { token, to, tls: None });
            }
        }
    }

    /// The id and epoch of a broker that has exited. Each is returned once.
    pub(crate) fn pop_exited(&mut self, now: Instant) -> Option<(NodeId, i64)> {
        let awaits_cross_check = self.awaits_cross_check();
        let is_confirmed =
            |it: &Monitor| it.confirmed_at(awaits_cross_check).is_some_and(|at| at <= now);
        let monitor = self.monitors.values_mut().find(|monitor| is_confirmed(monitor))?;
        monitor.state = State::Exited { at: now };
        Some((monitor.broker.id, monitor.broker.epoch))
    }

    /// `can_fence` says whether the caller would call [`Self::pop_exited`].
    pub(crate) fn next_timer(&self, can_fence: bool) -> Option<Instant> {
        let awaits_cross_check = self.awaits_cross_check();
        let confirmed_at = |it: &Monitor| it.confirmed_at(awaits_cross_check).filter(|_| can_fence);
        self.monitors.values().flat_map(|it| [it.next_probe(), confirmed_at(it)]).flatten().min()
    }

    fn awaits_cross_check(&self) -> bool {
        self.monitors.values().any(|monitor| monitor.needs_cross_check && !monitor.broker.fenced)
    }

    /// Marks the brokers that appear dead at the same time. The mark outlasts the return of the
    /// others, because brokers reconnect one by one when a network recovers.
    fn correlate(&mut self, now: Instant) {
        let timeout = self.session_timeout;
        if self.monitors.values().filter(|it| it.appears_dead(now, timeout)).count() > 1 {
            for monitor in self.monitors.values_mut() {
                monitor.is_correlated |= monitor.appears_dead(now, timeout);
            }
        }
    }
}

impl Monitor {
    fn new(broker: &Arc<Broker>, listener: &str) -> Self {
        Self {
            broker: Arc::clone(broker),
            state: State::Unmonitored,
            endpoint: broker.endpoints.iter().position(|it| *it.name == *listener).unwrap_or(0),
            is_verified: false,
            probe: None,
            probe_at: Instant::ZERO,
            backoff: PROBE_BACKOFF_MIN,
            needs_cross_check: false,
            was_refused: false,
            is_correlated: false,
            has_successor: false,
            distrusted_until: Instant::ZERO,
        }
    }

    fn reset(&mut self, state: State) {
        (self.state, self.was_refused, self.has_successor) = (state, false, false);
        (self.needs_cross_check, self.is_correlated) = (false, false);
    }

    fn suspect(&mut self, now: Instant, is_disconnected: bool) {
        let is_correlated = self.is_correlated;
        self.reset(State::Suspect { since: now, is_disconnected });
        self.is_correlated = is_correlated;
        if self.is_verified {
            self.probe_again(now);
        }
    }

    fn request_cross_check(&mut self, now: Instant) {
        if self.is_verified && !self.was_refused && !self.broker.fenced {
            self.needs_cross_check = true;
            self.probe_again(now);
        }
    }

    fn probe_again(&mut self, now: Instant) {
        (self.probe, self.probe_at, self.backoff) = (None, now, PROBE_BACKOFF_MIN);
    }

    fn on_heartbeat(&mut self, now: Instant, socket: Option<SocketId>) {
        // A refusal alone, with the heartbeat connection intact, was never taken for an exit.
        let was_connected = matches!(self.state, State::Connected(_));
        if (self.was_refused && !was_connected) || self.has_successor {
            if self.distrusted_until <= now {
                tracing::warn!(
                    broker = %self.broker.id,
                    seconds = DISTRUST_PERIOD.as_secs(),
                    "suspending fast fencing: a broker that appeared to have exited is running"
                );
            }
            self.distrusted_until = now + DISTRUST_PERIOD;
        }
        match socket {
            Some(socket) => self.reset(State::Connected(socket)),
            None => self.suspect(now, true),
        }
    }

    fn on_probed(&mut self, now: Instant, error: Option<IoErrorKind>) {
        let was_cross_check = std::mem::take(&mut self.needs_cross_check);
        self.probe = None;
        self.probe_at = now + self.backoff;
        self.backoff = PROBE_BACKOFF_MAX.min(self.backoff * 2);
        match error {
            None => self.is_verified = true,
            Some(_) if !self.is_verified => {
                self.endpoint = (self.endpoint + 1) % self.broker.endpoints.len().max(1);
            }
            Some(IoErrorKind::Refused) => self.was_refused |= self.is_suspect() || was_cross_check,
            Some(_) => {}
        }
    }

    fn is_suspect(&self) -> bool {
        matches!(self.state, State::Suspect { .. })
    }

    /// An exit counts for one session, the time that it would otherwise have gone unnoticed.
    fn appears_dead(&self, now: Instant, session_timeout: Duration) -> bool {
        match self.state {
            State::Exited { at } => now < at + session_timeout,
            _ if self.broker.fenced => false,
            State::Suspect { is_disconnected: true, .. } => true,
            _ => self.was_refused,
        }
    }

    fn next_probe(&self) -> Option<Instant> {
        let is_needed =
            !self.is_verified || self.needs_cross_check || (self.is_suspect() && !self.was_refused);
        let is_possible = self.probe.is_none() && self.endpoint < self.broker.endpoints.len();
        (is_needed && is_possible && !self.broker.fenced).then_some(self.probe_at)
    }

    fn confirmed_at(&self, awaits_cross_check: bool) -> Option<Instant> {
        // No network fault produces a successor.
        let counts_refusal = self.has_successor || !(self.is_correlated || awaits_cross_check);
        match self.state {
            State::Suspect { since, .. } if since < self.distrusted_until => None,
            State::Suspect { since, .. } if self.was_refused && counts_refusal => {
                Some(since + REFUSED_GRACE)
            }
            State::Suspect { since, is_disconnected: true } if self.has_successor => {
                Some(since + SUCCESSOR_GRACE)
            }
            _ => None,
        }
    }
}
