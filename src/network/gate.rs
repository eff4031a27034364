//! Admits accepted connections within the connection limits (Kafka's `ConnectionQuotas`).
//!
//! A connection over a limit of its listener or of the node waits unread, as it would in the
//! listen backlog. One over a limit of its address is closed.
//!
//! The open file limit acts like `max.connections`, except on a listener that other nodes use. A
//! node cannot be distinguished from a client before its first request, so such a listener admits
//! both, and the least recently used client connections are closed instead.

#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::net::{IpAddr, SocketAddr};

use api::{Effects, IoResult, SocketEffect, SocketId};
use base::{Duration, Instant, LogRateLimiter, SortedMap, Timers};
use quota::{AddressQuotas, ConnectionLimits, Limit, Meter, Rejection, Window};

use crate::hosts::Hosts;

/// Waiting connections of one listener, and rejected ones whose close is delayed. Each holds a
/// file descriptor. Further ones are closed at once.
const WAITING_MAX: usize = 1 << 10;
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
    fn ready_at(&self, limit: Limit) -> Instant {
        let is_full = limit.count.is_some_and(|limit| self.count >= limit);
        if is_full { Instant::FAR_FUTURE } else { self.ready_at }
    }

    fn add(&mut self, now: Instant, window: Window, limit: Limit) {
        self.count += 1;
        if let Some(rate) = limit.rate {
            self.meter.record(now, window, rate.into(), 1.0);
            self.ready_at = now + self.meter.delay(now).min(window.sample);
            self.meter.cap_excess(window);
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
        let waiting_max = self.waiting_max(self.listeners.len());
        let Some(listener) = self.listeners.get_mut(&number) else { return close(socket, effects) };
        let connection = Waiting { socket, peer, deadline: now + WAIT_TIMEOUT };
        // An address that is over its limit must not take the places of others in the queue.
        if !self.hosts.is_pending() && self.addresses.is_full(peer.ip()) {
            self.reject(now, number, connection, Some(Rejection::Count), effects);
        } else if listener.waiting.len() >= waiting_max {
            self.reject(now, number, connection, None, effects);
        } else {
            listener.waiting.push_back(connection);
        }
    }

    /// An admitted connection has closed, on any shard.
    pub fn release(&mut self, number: u16, address: IpAddr) {
        self.addresses.release(address);
        self.total.count = self.total.count.saturating_sub(1);
        self.evicting = self.evicting.saturating_sub(1);
        if let Some(listener) = self.listeners.get_mut(&number) {
            listener.usage.count = listener.usage.count.saturating_sub(1);
        }
    }

    /// The next connection to hand over, with the number of its listener.
    pub fn next_admitted<M>(
        &mut self,
        now: Instant,
        effects: &mut Effects<M>,
    ) -> Option<(u16, SocketId)> {
        self.hosts.poll(now, effects);
        while let Some(socket) = self.delayed_closes.expired(now) {
            close(socket, effects);
        }
        while let Some((_, _, number)) = self.next_due(now).filter(|(at, ..)| *at <= now) {
            let (is_ready, (own, total)) = (self.ready_at(number) <= now, self.limits_of(number));
            let listener = self.listeners.get_mut(&number).expect("it is due");
            let connection = listener.waiting.pop_front().expect("it is due");
            if !is_ready {
                self.reject(now, number, connection, None, effects);
            } else if let Err(rejection) = self.addresses.acquire(now, connection.peer.ip()) {
                self.reject(now, number, connection, Some(rejection), effects);
            } else {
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
        let protected_count = protected.map_or(0, |it| it.usage.count);
        let staying = self.total.count.saturating_sub(self.evicting);
        let (kept, protected) = match (self.limits.total.count, self.limits.descriptors) {
            (Some(limit), _) if staying > limit.max(protected_count) => {
                if let Some(suppressed) = self.warnings.allow(now, ALL_LISTENERS) {
                    let message = "closing connections: the node is over max.connections";
                    tracing::warn!(limit, suppressed, "{message}");
                }
                (limit.max(protected_count), self.limits.protected)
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
        let own = self.listeners[&number].usage.ready_at(own);
        match self.limits.protected {
            _ if self.hosts.is_pending() || self.lacks_descriptor(number) => Instant::FAR_FUTURE,
            Some(protected) if protected == number => own,
            _ => own.max(self.total.ready_at(total)),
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
