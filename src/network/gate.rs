//! Admits accepted connections within the connection limits (Kafka's `ConnectionQuotas`).
//!
//! A connection over a limit of its listener or of the node waits unread, as it would in the
//! listen backlog. One over a limit of its address is closed.
//!
//! A connection leaves these limits once it has proved that it belongs to a broker. One that is
//! over a limit is admitted on probation if a broker is connected from its address.
//!
//! The open file limit acts like `max.connections`, except on a listener that other nodes use. A
//! node cannot be distinguished from a client before its first request, so such a listener admits
//! both, and the least recently used client connections are closed instead.

#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::net::{IpAddr, SocketAddr};

use base::{Duration, Instant, LogRateLimiter, SortedMap, Timers};
use io_api::{Effects, IoResult, SocketEffect, SocketId};
use quota::{
    AddressQuotas, BrokerConnections, ConnectionChange, ConnectionLimits, Limit, Meter, Rejection,
    Standing, Window,
};

use crate::hosts::Hosts;

/// Waiting connections of one listener, and rejected ones whose close is delayed. Each holds a
/// file descriptor. Further ones are closed at once.
const WAITING_MAX: usize = 1 << 14;
/// How long a connection waits. Clients give up after the same time by default.
const WAIT_TIMEOUT: Duration = Duration::from_secs(30);
/// How long requested evictions may take before they are requested again.
const EVICTION_RETRY: Duration = Duration::from_secs(1);
/// The fraction of [`ConnectionLimits::descriptors`] by which each of these may exceed it: waiting
/// connections, delayed closes, and connections for which an eviction is still making room.
const OVERFLOW_DIVISOR: u32 = 16;
/// An eviction scans a shard's connections, so at a high limit it also makes room for the next few:
/// this fraction of the limit, up to [`SPARE_MAX`].
const SPARE_DIVISOR: u32 = 1 << 10;
const SPARE_MAX: u32 = 32;
/// The shortest time between two warnings about the open file limit.
const DESCRIPTOR_WARNING_INTERVAL: Duration = Duration::from_secs(60);
/// The key of warnings that concern no listener. No listener has this number.
const ALL_LISTENERS: u16 = u16::MAX;
/// Listener numbers are below it. It is added to the number with which a connection on probation is
/// handed over.
pub const LISTENERS_END: u16 = 1 << 15;

/// The number with which a connection is handed over.
pub(crate) fn tagged(listener: u16, standing: Standing) -> u16 {
    if standing == Standing::Probation { listener + LISTENERS_END } else { listener }
}

/// The inverse of [`tagged`].
pub(crate) fn untagged(number: u16) -> (u16, Standing) {
    let listener = number.checked_sub(LISTENERS_END);
    listener.map_or((number, Standing::Client), |listener| (listener, Standing::Probation))
}

#[derive(Clone, Copy, Debug)]
struct Waiting {
    socket: SocketId,
    peer: SocketAddr,
    deadline: Instant,
}

/// The connections of a listener or of the node.
#[derive(Debug, Default)]
struct Usage {
    count: u32,
    meter: Meter,
    /// When the rate allows the next one.
    ready_at: Instant,
}

impl Usage {
    /// When the next connection may be admitted; never while the count is at its limit.
    fn ready_at(&self, limit: Limit, exempt: u32) -> Instant {
        let is_full = limit.count.is_some_and(|limit| self.count.saturating_sub(exempt) >= limit);
        if is_full { Instant::FAR_FUTURE } else { self.ready_at }
    }

    fn add(&mut self, now: Instant, window: Window, limit: Limit) {
        self.count += 1;
        if let Some(rate) = limit.rate {
            self.meter.record(now, window, rate.into(), 1.0);
            self.ready_at = now + self.meter.delay(now).min(window.sample);
        }
    }

    /// A connection does not count against the rate after all.
    fn refund(&mut self, now: Instant, window: Window, limit: Limit) {
        if let Some(rate) = limit.rate {
            self.meter.record(now, window, rate.into(), -1.0);
            self.ready_at = self.ready_at.min(now + self.meter.delay(now));
        }
    }
}

#[derive(Debug, Default)]
struct Listener {
    usage: Usage,
    waiting: VecDeque<Waiting>,
}

/// Counts the connections of a set of listeners. After any other call, take the connections from
/// [`ConnectionGate::next_admitted`].
#[derive(Debug, Default)]
pub struct ConnectionGate {
    limits: ConnectionLimits,
    total: Usage,
    listeners: SortedMap<u16, Listener>,
    addresses: AddressQuotas,
    /// The counts above include these connections.
    brokers: BrokerConnections,
    /// Admitted on probation, and not yet handed over.
    on_probation: Vec<(u16, SocketId)>,
    hosts: Hosts,
    delayed_closes: Timers<SocketId>,
    /// Requested evictions that have not closed a connection yet.
    evicting: u32,
    eviction_retry: Option<Instant>,
    next_timer: Option<Instant>,
    warnings: LogRateLimiter,
    warn_of_descriptors_at: Instant,
}

impl ConnectionGate {
    /// Replaces the limits. Connections that wait at a listener that they omit are closed.
    pub fn configure<M>(
        &mut self,
        now: Instant,
        limits: ConnectionLimits,
        effects: &mut Effects<M>,
    ) {
        let hosts = limits.address_counts.overrides.keys();
        self.hosts.set(now, hosts.chain(limits.address_rates.overrides.keys()));
        self.addresses.configure(&limits, |host| self.hosts.addresses(host));
        let mut old = std::mem::take(&mut self.listeners);
        let numbers = limits.listeners.keys();
        self.listeners = numbers.map(|it| (*it, old.remove(it).unwrap_or_default())).collect();
        old.values().flat_map(|it| &it.waiting).for_each(|it| close(it.socket, effects));
        self.limits = limits;
    }

    /// The result of the lookup with the token [`crate::HOST_LOOKUP`].
    pub fn on_resolved(&mut self, now: Instant, result: IoResult<Vec<SocketAddr>>) {
        self.hosts.on_resolved(now, result);
        self.addresses.configure(&self.limits, |host| self.hosts.addresses(host));
    }

    /// Takes a new connection.
    pub fn accepted<M>(
        &mut self,
        now: Instant,
        number: u16,
        socket: SocketId,
        peer: SocketAddr,
        effects: &mut Effects<M>,
    ) {
        self.warn_of_descriptors(now);
        if self.admit_on_probation(now, number, peer.ip()) {
            return self.on_probation.push((tagged(number, Standing::Probation), socket));
        }
        let (waiting_max, exempt) =
            (self.waiting_max(self.listeners.len()), self.brokers.exempt_at(peer.ip()));
        let Some(listener) = self.listeners.get_mut(&number) else { return close(socket, effects) };
        let connection = Waiting { socket, peer, deadline: now + WAIT_TIMEOUT };
        // An address that is over its limit must not take the places of others in the queue.
        if !self.hosts.is_pending() && self.addresses.is_full(peer.ip(), exempt) {
            self.reject(now, number, connection, Some(Rejection::Count), effects);
        } else if listener.waiting.len() >= waiting_max {
            self.reject(now, number, connection, None, effects);
        } else {
            listener.waiting.push_back(connection);
        }
    }

    /// An admitted connection has closed or proved its identity, on any shard.
    pub fn on_change(&mut self, now: Instant, change: ConnectionChange) {
        let ConnectionChange { listener: number, address, from, is_closed } = change;
        self.brokers.apply(now, change);
        if is_closed {
            self.release(number, address);
        } else if from == Standing::Client && self.listeners.contains_key(&number) {
            let (window, (own, total)) = (self.limits.window, self.limits_of(number));
            self.addresses.record(now, address, -1.0);
            self.total.refund(now, window, total);
            self.listeners.get_mut(&number).expect("it was found").usage.refund(now, window, own);
        }
    }

    /// Counts a connection that the limits would reject or delay, or for which they would evict a
    /// client, if it may be that of a broker.
    fn admit_on_probation(&mut self, now: Instant, number: u16, address: IpAddr) -> bool {
        if self.limits.inter_broker != Some(number)
            || self.lacks_descriptor(number)
            || self.addresses.is_denied(address)
        {
            return false;
        }
        let exempt = self.brokers.exempt();
        let is_over = self.ready_at(number) > now
            || self
                .limits
                .total
                .count
                .is_some_and(|it| self.total.count.saturating_sub(exempt) >= it)
            || self.addresses.check(now, address, self.brokers.exempt_at(address)).is_err();
        let is_admitted = is_over && self.brokers.admit_on_probation(now, address);
        if is_admitted {
            self.addresses.add(address);
            self.total.count += 1;
            self.listeners.get_mut(&number).expect("it is configured").usage.count += 1;
        }
        is_admitted
    }

    fn release(&mut self, number: u16, address: IpAddr) {
        self.addresses.release(address);
        self.total.count = self.total.count.saturating_sub(1);
        self.evicting = self.evicting.saturating_sub(1);
        if let Some(listener) = self.listeners.get_mut(&number) {
            listener.usage.count = listener.usage.count.saturating_sub(1);
        }
    }

    /// The next connection to hand over, with the number for [`crate::Server::opened`].
    pub fn next_admitted<M>(
        &mut self,
        now: Instant,
        effects: &mut Effects<M>,
    ) -> Option<(u16, SocketId)> {
        if let Some(connection) = self.on_probation.pop() {
            return Some(connection);
        }
        self.hosts.poll(now, effects);
        while let Some(socket) = self.delayed_closes.expired(now) {
            close(socket, effects);
        }
        while let Some((_, _, number)) = self.next_due(now).filter(|(at, ..)| *at <= now) {
            let (is_ready, (own, total)) = (self.ready_at(number) <= now, self.limits_of(number));
            let listener = self.listeners.get_mut(&number).expect("it is due");
            let connection = listener.waiting.pop_front().expect("it is due");
            let address = connection.peer.ip();
            let exempt = self.brokers.exempt_at(address);
            if !is_ready {
                self.reject(now, number, connection, None, effects);
            } else if let Err(rejection) = self.addresses.check(now, address, exempt) {
                self.reject(now, number, connection, Some(rejection), effects);
            } else {
                self.addresses.add(address);
                self.addresses.record(now, address, 1.0);
                listener.usage.add(now, self.limits.window, own);
                self.total.add(now, self.limits.window, total);
                return Some((number, connection.socket));
            }
        }
        let due = self.next_due(now).map(|(at, ..)| at);
        let timers = [due, self.delayed_closes.next_at(), self.hosts.next_timer()];
        self.next_timer = Instant::earliest(timers);
        None
    }

    /// How many more connections to close because the node is over `max.connections` or its share
    /// of the open file limit, and the listener whose connections stay.
    pub fn take_evictions(&mut self, now: Instant) -> Option<(u32, Option<u16>)> {
        if self.eviction_retry.take_if(|at| *at <= now).is_some() {
            self.evicting = 0;
        }
        let protected = self.limits.protected.and_then(|number| self.listeners.get(&number));
        let (protected_count, exempt) =
            (protected.map_or(0, |it| it.usage.count), self.brokers.exempt());
        let kept_under = |limit: u32| limit.saturating_add(exempt).max(protected_count);
        let staying = self.total.count.saturating_sub(self.evicting);
        let (kept, protected) = match (self.limits.total.count, self.limits.descriptors) {
            (Some(limit), _) if staying > kept_under(limit) => {
                if let Some(suppressed) = self.warnings.allow(now, ALL_LISTENERS) {
                    let message = "closing connections: the node is over max.connections";
                    tracing::warn!(limit, suppressed, "{message}");
                }
                (kept_under(limit), self.limits.protected)
            }
            (_, Some(limit)) if staying > limit => {
                (limit - (limit / SPARE_DIVISOR).min(SPARE_MAX), None)
            }
            _ => return None,
        };
        self.evicting += staying - kept;
        self.eviction_retry = Some(now + EVICTION_RETRY);
        Some((staying - kept, protected))
    }

    /// When there may be an admitted connection or an eviction without any other event.
    pub fn next_timer(&self) -> Option<Instant> {
        Instant::earliest([self.next_timer, self.eviction_retry])
    }

    /// When the next waiting connection is admitted or times out, its deadline and its listener.
    /// Of those that are due, the oldest is first.
    fn next_due(&self, now: Instant) -> Option<(Instant, Instant, u16)> {
        let heads = self.listeners.iter().filter_map(|(number, listener)| {
            let deadline = listener.waiting.front()?.deadline;
            Some((self.ready_at(*number).min(deadline).max(now), deadline, *number))
        });
        heads.min()
    }

    fn ready_at(&self, number: u16) -> Instant {
        let (own, total) = self.limits_of(number);
        let exempt = self.brokers.exempt();
        let own_exempt = if self.limits.inter_broker == Some(number) { exempt } else { 0 };
        let own = self.listeners[&number].usage.ready_at(own, own_exempt);
        match self.limits.protected {
            _ if self.hosts.is_pending() || self.lacks_descriptor(number) => Instant::FAR_FUTURE,
            Some(protected) if protected == number => own,
            _ => own.max(self.total.ready_at(total, exempt)),
        }
    }

    fn lacks_descriptor(&self, number: u16) -> bool {
        self.limits.descriptors.is_some_and(|limit| {
            let serves_nodes = self.limits.node_listeners.contains(&number);
            let overflow = if serves_nodes { limit.div_ceil(OVERFLOW_DIVISOR) } else { 0 };
            self.total.count >= limit.saturating_add(overflow)
        })
    }

    /// The length of each of `queues` queues that share their descriptors.
    fn waiting_max(&self, queues: usize) -> usize {
        let all = self.limits.descriptors.map_or(usize::MAX, |it| (it / OVERFLOW_DIVISOR) as usize);
        (all / queues.max(1)).clamp(1, WAITING_MAX)
    }

    fn warn_of_descriptors(&mut self, now: Instant) {
        if let Some(limit) = self.limits.descriptors.filter(|limit| self.total.count >= *limit)
            && now >= self.warn_of_descriptors_at
        {
            self.warn_of_descriptors_at = now + DESCRIPTOR_WARNING_INTERVAL;
            tracing::warn!(
                limit,
                "connections have reached their share of the open file limit, so new ones wait or \
                 replace the least recently used; raise it with `ulimit -n` or LimitNOFILE"
            );
        }
    }

    /// A listener's own limit, and that of the node as far as it applies.
    fn limits_of(&self, number: u16) -> (Limit, Limit) {
        let is_protected = self.limits.protected == Some(number);
        let total = if is_protected { Limit::default() } else { self.limits.total };
        (self.limits.listeners[&number].1, total)
    }

    fn reject<M>(
        &mut self,
        now: Instant,
        number: u16,
        Waiting { socket, peer, .. }: Waiting,
        rejection: Option<Rejection>,
        effects: &mut Effects<M>,
    ) {
        let is_explained = rejection.is_none() && self.lacks_descriptor(number);
        if !is_explained && let Some(suppressed) = self.warnings.allow(now, number) {
            let listener = &*self.limits.listeners[&number].0;
            let limit = match rejection {
                Some(Rejection::Count) => "max.connections.per.ip",
                Some(Rejection::Rate(_)) => "the connection_creation_rate quota",
                None => "max.connections or max.connection.creation.rate",
            };
            tracing::warn!(%peer, listener, suppressed, "rejecting a connection over {limit}");
        }
        match rejection {
            Some(Rejection::Rate(delay)) if self.delayed_closes.len() < self.waiting_max(1) => {
                self.delayed_closes.set(now + delay, socket);
            }
            _ => close(socket, effects),
        }
    }
}

fn close<M>(socket: SocketId, effects: &mut Effects<M>) {
    effects.socket(SocketEffect::Close { socket, flush: false });
}
