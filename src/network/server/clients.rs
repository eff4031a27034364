//! Counts what each client does (decision 0094). Brokers that have proved their identity are no
//! clients.

use base::{Instant, Token, TopicId};
use client_stats::{ClientInterval, ClientTable, Counter, Counts, ShardClients, TopicAccess};
use io_api::{Part, Tunable};
use protocol::{ApiKey, ErrorCode, RequestFrame};
use quota::Standing;

use super::{Server, Timer};
use crate::activity::Activity;
use crate::connection::Connection;
use crate::context::RequestContext;
use crate::throttling::Throttle;

const NODE_TALLIES: Tunable = Tunable::new("client tallies", 1, ShardClients::NODE_TALLIES);
const TALLIES_PER_TURN_MAX: Tunable = Tunable::new("flushed client tallies", 1, 64);

/// It counts nothing on controller listeners.
#[derive(Debug, Default)]
pub(super) struct Clients(Option<ShardClients>);

impl Clients {
    #[inline(always)]
    pub(super) fn count_request(
        &mut self,
        now: Instant,
        connection: &mut Connection,
        RequestContext { client, api, .. }: &RequestContext,
        (frame, bytes): (&RequestFrame, usize),
    ) {
        let (Some(clients), activity) = (&mut self.0, &mut connection.activity) else { return };
        if connection.identity.standing == Standing::Broker {
            if activity.handle.is_named() {
                *activity = Activity::default();
            }
            return;
        }
        if !activity.is_of(client) || api.key == ApiKey::ApiVersions {
            let awaits_login = connection.session.as_ref().is_some_and(|it| !it.is_authenticated());
            activity.introduce(now, clients, (client, awaits_login), (frame, bytes));
        }
        if let Some(counts) = clients.counts(now, &mut activity.handle) {
            counts.add_request(api.key, (size_of::<i32>() + bytes) as u64);
        }
    }

    #[inline(always)]
    pub(super) fn count_response(&mut self, now: Instant, to: &mut Connection, parts: &[Part]) {
        if let Some(counter) = to.activity.fetch_counter.take() {
            self.count_fetch_response(now, to, counter, parts);
        }
    }

    #[inline(never)]
    fn count_fetch_response(
        &mut self,
        now: Instant,
        connection: &mut Connection,
        counter: Counter,
        parts: &[Part],
    ) {
        if let Some(counts) = self.counts(now, connection) {
            counts[counter] += parts.iter().map(|it| it.len() as u64).sum::<u64>();
        }
    }

    #[inline(always)]
    pub(super) fn count_sent(&mut self, now: Instant, connection: &mut Connection, bytes: u64) {
        if let Some(counts) = self.counts(now, connection) {
            counts[Counter::BytesOut] += bytes;
        }
    }

    /// Call this before the connection is muted. Delays that overlap count once.
    pub(super) fn count_throttle(&mut self, now: Instant, of: &mut Connection, throttle: Throttle) {
        let added = (now + throttle.time).since(of.muted.map_or(now, |it| it.until.max(now)));
        if let Some(counts) = self.counts(now, of) {
            let total = &mut counts[Counter::ThrottledMicros];
            *total = total.saturating_add(u64::try_from(added.as_micros()).unwrap_or(u64::MAX));
        }
    }

    /// Notes for the flight recorder how long the connection has been muted, if it is.
    pub(super) fn note_mute(&mut self, now: Instant, of: &mut Connection) {
        if let (Some(clients), Some(mute)) = (&mut self.0, of.muted) {
            let time = mute.since..mute.until.min(now);
            clients.throttled(now, &mut of.activity.handle, mute.quota_name(), time);
        }
    }

    /// Whether the turn must end with [`Server::flush_clients`].
    #[inline(always)]
    pub(super) fn needs_timer(&self) -> bool {
        self.0.as_ref().is_some_and(ShardClients::needs_timer)
    }

    #[inline(always)]
    fn counts(&mut self, now: Instant, connection: &mut Connection) -> Option<&mut Counts> {
        self.0.as_mut()?.counts(now, &mut connection.activity.handle)
    }
}

impl<S: Default> Server<S> {
    /// Starts to count its clients in a table that this many shards share.
    pub fn count_clients_in(&mut self, table: ClientTable, shards: u16) {
        let tallies = NODE_TALLIES.count(self.settings.tuning);
        self.clients = Clients(Some(ShardClients::new(table, tallies, shards)));
    }

    /// The counts of a request's client, for what only its handler knows.
    #[inline(always)]
    pub fn client_counts(&mut self, request: Token) -> Option<&mut Counts> {
        let entry = self.requests.get(request)?;
        self.clients.counts(entry.context.received_at, self.connections.get_mut(entry.connection)?)
    }

    /// Counts the bytes that a request's client writes to or reads from a topic.
    #[inline]
    pub fn count_topic(&mut self, now: Instant, request: Token, used: (TopicId, TopicAccess, u64)) {
        let entry = self.requests.get(request);
        let connection = entry.and_then(|it| self.connections.get(it.connection));
        if let Some((clients, connection)) = self.clients.0.as_mut().zip(connection) {
            clients.count_topic(now, &connection.activity.handle, used);
        }
    }

    /// Whether all topics of a consumer's fetch are to be counted, even those without records.
    #[inline]
    pub fn take_poll(&mut self, now: Instant, request: Token) -> bool {
        let entry = self.requests.get(request);
        let connection = entry.and_then(|it| self.connections.get_mut(it.connection));
        connection.is_some_and(|it| it.activity.handle.take_poll(now))
    }

    /// Adds the bytes of a fetch's response to this counter too.
    pub fn count_response_as(&mut self, request: Token, counter: Counter) {
        let entry = self.requests.get(request);
        if let Some(connection) = entry.and_then(|it| self.connections.get_mut(it.connection)) {
            connection.activity.fetch_counter = Some(counter);
        }
    }

    /// The latest interval that [`Server::on_time`] has closed since the last call.
    #[inline]
    pub fn take_client_interval(&mut self) -> Option<Box<ClientInterval>> {
        self.clients.0.as_mut()?.take_interval()
    }

    pub(super) fn count_client_error(&mut self, request: Token, code: ErrorCode, times: u64) {
        // That code is a normal step of joining a group.
        if code != ErrorCode::MEMBER_ID_REQUIRED
            && let Some(counts) = self.client_counts(request)
        {
            counts.add_error(code, times);
        }
    }

    #[cold]
    pub(super) fn remove_drained(&mut self, now: Instant, token: Token) {
        if let Some(connection) = self.connections.remove(token)
            && connection.identity.standing != Standing::Broker
            && let Some(clients) = &mut self.clients.0
        {
            let silence = now.since(connection.received_at);
            connection.activity.end(now, clients, &connection.client, silence);
        }
    }

    #[cold]
    pub(super) fn flush_clients(&mut self, now: Instant) {
        let slice = TALLIES_PER_TURN_MAX.count(self.settings.tuning);
        if let Some(at) = self.clients.0.as_mut().and_then(|it| it.on_time(now, slice)) {
            self.timers.set(at, Timer::Clients);
        }
    }
}
