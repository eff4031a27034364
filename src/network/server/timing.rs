//! Decides which requests are traced, and passes the slow ones to the flight recorder.
//!
//! Without metrics, a request gets its trace only once it is known to be slow, or has failed.

use base::{Duration, Instant, ShardId, Token};
use client_stats::{ClientInterval, ClientName};
use io_api::SocketId;
use metadata::Image;
use recording::{BusyClient, ClientLoad, Event, Recorder, SHORT_MIN, SLOW_MIN};
use telemetry::AppendTimes;

use super::{Entry, Server};
use crate::metrics::{Delivery, Kind, RequestMetrics, Trace};

/// For how long after a client's request the next one is expected.
const CLIENT_TIME: Duration = Duration::from_secs(5);

impl<S: Default> Server<S> {
    /// Whether the request needs [`Server::set_append_times`].
    #[inline]
    pub fn is_timed(&self, now: Instant, request: Token) -> bool {
        let is_timed = |it: &Entry<S>| it.trace != Token::NONE || it.is_slow(now, &self.metrics);
        self.requests.get(request).is_some_and(is_timed)
    }

    /// Divides a Produce request's time into stages.
    pub fn set_append_times(&mut self, request: Token, times: AppendTimes) {
        if let Some(entry) = self.requests.get_mut(request) {
            entry.ensure_trace(&mut self.metrics);
            self.metrics.set_append_times(entry.trace, times);
        }
    }

    /// For [`io_api::Machine::on_writable`].
    pub fn writable(&mut self, now: Instant, socket: SocketId) {
        if let Some(it) = self.by_socket.get(&socket).and_then(|it| self.connections.get_mut(*it)) {
            it.count_blocked_time(now);
        }
    }

    /// Whether a client has sent a request in the last seconds.
    pub fn has_clients(&self, now: Instant) -> bool {
        self.metrics.last_client_request().is_some_and(|at| now < at + CLIENT_TIME)
    }

    /// Gives the recorder what has happened since the last call. `image` names the topics.
    pub fn record(&mut self, recorder: &Recorder, shard: ShardId, image: Option<&Image>) {
        while let Some(entry) = self.metrics.next_unrecorded(shard, image) {
            recorder.add(entry);
        }
        if let Some(interval) = self.take_client_interval() {
            record_clients(recorder, shard, &interval);
        }
    }
}

impl<S> Entry<S> {
    /// Its handler has responded, or its client has gone.
    #[inline(always)]
    pub(super) fn end(&mut self, now: Instant, metrics: &mut RequestMetrics) -> Delivery {
        if self.is_slow(now, metrics) {
            self.end_slow(now, metrics);
        }
        Delivery { kind: Some(self.kind()), trace: self.trace, queued: now, blocked_nanos: 0 }
    }

    #[inline(never)]
    fn end_slow(&mut self, now: Instant, metrics: &mut RequestMetrics) {
        let wait = Duration::from_millis(self.wait_ms_max.into());
        if !self.kind().is_long_poll() || now.since(self.context.received_at) >= wait + SLOW_MIN {
            self.ensure_trace(metrics);
            metrics.limit_wait(self.trace, self.wait_ms_max);
        }
    }

    /// A request that was not admitted at once has a trace already.
    #[inline(never)]
    pub(super) fn ensure_trace(&mut self, metrics: &mut RequestMetrics) {
        if self.trace == Token::NONE && self.state.is_some() {
            let at = self.context.received_at;
            self.trace = metrics.insert(Trace::new(self.kind(), &self.context.client, at, at));
        }
    }

    #[inline]
    fn is_slow(&self, now: Instant, metrics: &RequestMetrics) -> bool {
        let received_at = self.context.received_at;
        now >= received_at + SHORT_MIN
            && metrics.is_slow(now, self.context.api.key, now.since(received_at))
    }

    #[inline]
    fn kind(&self) -> Kind {
        Kind { key: self.context.api.key, class: self.account.class }
    }
}

fn record_clients(recorder: &Recorder, shard: ShardId, interval: &ClientInterval) {
    let client = |it: &ClientName| recording::Client::new(&it.client_id, &it.principal, it.host);
    for it in interval.throttled.iter().filter(|it| it.longest >= SLOW_MIN) {
        let event = Event::Throttle { client: client(&it.name), quota: it.quota.into() };
        recorder.add(recording::Entry::new(it.at + it.longest, it.longest, event));
    }
    let seconds = interval.end.since(interval.start).as_secs_f32().max(1.0);
    let rate = |count: u64| (count as f32 / seconds).round() as u32;
    let busiest = interval.busiest.iter().map(|it| {
        let (api, requests_per_second) = (it.api.name().into(), rate(it.requests));
        (it.name.pattern.clone(), BusyClient { client: client(&it.name), api, requests_per_second })
    });
    let (requests, connections) = (rate(interval.requests), rate(interval.connections));
    let load = ClientLoad { end: interval.end, requests, connections, busiest: busiest.collect() };
    recorder.set_clients(shard, load);
}
