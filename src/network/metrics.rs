//! The time that a server's requests spend in each stage, and their errors (decision 0032).
//!
//! A request has a trace until the kernel has taken its response or its client has gone.
//! Recording allocates only for the first request of an API.

mod slowest;
mod trace;
mod unrecorded;

use std::sync::Arc;

use base::{Duration, Instant, Now, ShardId, Slab, Token, TopicPartition};
use metadata::Image;
use protocol::{ApiKey, ErrorCode, Str};
use recording::{Entry, Peak, SLOW_MIN};
use telemetry::{ApiReport, AppendTimes, Latency, SlowRequest, Stage};

use crate::class::{Class, Role};
use crate::context::{Client, RequestContext};
use slowest::Slowest;
pub(crate) use trace::{Delivery, Kind, Trace};
use unrecorded::Unrecorded;

/// The memory budget keeps requests and unsent responses far below this.
const TRACES_MAX: usize = 1 << 30;
/// A request that waits on purpose is slow only if it takes this much longer.
const LONG_POLL_DELAY_MIN: Duration = Duration::from_millis(100);
/// Without metrics, a shorter wait for admission counts as none.
const QUEUE_TIME_MIN: Duration = Duration::from_millis(5);
const CLIENT_ID_BYTES_MAX: usize = 255;

/// The traces of one server, and the sums of the finished ones.
#[derive(Debug)]
pub(crate) struct RequestMetrics {
    role: Role,
    is_enabled: bool,
    traces: Slab<Trace>,
    /// By [`Kind::index`].
    apis: Vec<Option<Box<ApiMetrics>>>,
    slowest: Slowest<Trace>,
    unrecorded: Unrecorded,
    produce_peak: Peak,
    last_client_request: Option<Instant>,
}

#[derive(Debug)]
struct ApiMetrics {
    name: &'static str,
    errors: Vec<(ErrorCode, u64)>,
    /// In the order of [`Stage::ALL`].
    stages: [Option<StageMetrics>; Stage::ALL.len()],
}

#[derive(Debug, Default)]
struct StageMetrics {
    latency: Latency,
    /// The copy in the latest report. The next report shares it if nothing was recorded since.
    reported: Option<Arc<Latency>>,
}

impl RequestMetrics {
    /// Metrics that serve only the flight recorder until [`Self::enable`].
    pub(crate) fn new(role: Role) -> Self {
        let (traces, slowest) = (Slab::new(TRACES_MAX), Slowest::default());
        Self {
            role,
            is_enabled: false,
            traces,
            apis: Vec::new(),
            slowest,
            unrecorded: Unrecorded::default(),
            produce_peak: Peak::default(),
            last_client_request: None,
        }
    }

    pub(crate) fn enable(&mut self) {
        self.is_enabled = true;
    }

    #[cfg(test)]
    pub(crate) fn open_traces(&self) -> usize {
        self.traces.len()
    }

    pub(crate) fn last_client_request(&self) -> Option<Instant> {
        self.last_client_request
    }

    /// Starts a trace if it is needed already, without the time before `resumed_at`. The other
    /// methods ignore [`Token::NONE`] and finished traces.
    #[inline]
    pub(crate) fn start(
        &mut self,
        now: Instant,
        request: &RequestContext,
        class: Class,
        resumed_at: Instant,
    ) -> Token {
        if !class.is_between_nodes() {
            self.last_client_request = Some(now);
        }
        if !self.is_enabled && now < request.received_at + QUEUE_TIME_MIN {
            return Token::NONE;
        }
        let kind = Kind { key: request.api.key, class };
        self.insert(Trace::new(kind, &request.client, request.received_at.max(resumed_at), now))
    }

    /// Whether the flight recorder wants a request that has taken `time` until now.
    #[inline]
    pub(crate) fn is_slow(&self, now: Instant, key: ApiKey, time: Duration) -> bool {
        time >= SLOW_MIN || (key == ApiKey::Produce && self.produce_peak.is_exceeded_by(now, time))
    }

    pub(crate) fn insert(&mut self, trace: Trace) -> Token {
        self.traces.insert(trace).unwrap_or(Token::NONE)
    }

    pub(crate) fn set_append_times(&mut self, trace: Token, times: AppendTimes) {
        if let Some(trace) = self.traces.get_mut(trace) {
            trace.append = Some(times);
        }
    }

    /// A long poll has waited on purpose for at most this long.
    pub(crate) fn limit_wait(&mut self, trace: Token, ms: u32) {
        if let Some(trace) = self.traces.get_mut(trace) {
            trace.wait_ms_max = ms;
        }
    }

    /// Counts one error code of the response.
    #[inline]
    pub(crate) fn count_error(&mut self, trace: Token, code: ErrorCode, times: u64) {
        if !code.is_error() {
            return;
        }
        let Some(trace) = self.traces.get_mut(trace) else { return };
        if !trace.first_error.is_error() {
            trace.first_error = code;
        }
        let kind = trace.kind;
        let errors = &mut self.api(kind).errors;
        match errors.binary_search_by_key(&code, |(code, _)| *code) {
            Ok(index) => errors[index].1 += times,
            Err(index) => errors.insert(index, (code, times)),
        }
    }

    #[inline]
    pub(crate) fn responded(&mut self, now: Instant, trace: Token) {
        if trace != Token::NONE
            && let Some(trace) = self.traces.get_mut(trace)
        {
            trace.responded = now;
        }
    }

    /// The request gets no response.
    #[inline]
    pub(crate) fn finish(&mut self, now: Instant, trace: Token) {
        if trace != Token::NONE
            && let Some(trace) = self.traces.remove(trace)
        {
            self.count(now, trace);
        }
    }

    /// The response has left, or the client has gone.
    #[inline]
    pub(crate) fn delivered(&mut self, now: Instant, delivery: &Delivery, client: &Arc<Client>) {
        if delivery.trace != Token::NONE || now >= delivery.queued + SLOW_MIN {
            self.count_delivery(now, delivery, client);
        }
    }

    #[inline(never)]
    fn count_delivery(&mut self, now: Instant, delivery: &Delivery, client: &Arc<Client>) {
        let Delivery { kind, trace, queued, .. } = *delivery;
        let trace = match trace {
            Token::NONE => kind.map(|kind| Trace::new(kind, client, queued, queued)),
            trace => self.traces.remove(trace),
        };
        if let Some(mut trace) = trace {
            trace.set_delivery(delivery);
            self.count(now, trace);
        }
    }

    fn count(&mut self, now: Instant, trace: Trace) {
        let times = trace.times(now);
        if self.is_enabled {
            let api = self.api(trace.kind);
            trace.stages().iter().for_each(|stage| api.record(*stage, times.of(*stage)));
            api.record(Stage::Total, times.of(Stage::Total));
        }
        let times = trace.without_wait(now, times);
        let total = times.of(Stage::Total);
        if trace.kind.is_long_poll() && total < LONG_POLL_DELAY_MIN {
            return;
        }
        if total >= SLOW_MIN || (trace.append.is_some() && self.produce_peak.raise(now, total)) {
            self.unrecorded.add(now, &trace, times);
        }
        if self.is_enabled {
            self.slowest.offer(now, total, trace);
        }
    }

    pub(crate) fn next_unrecorded(
        &mut self,
        shard: ShardId,
        image: Option<&Image>,
    ) -> Option<Entry> {
        self.unrecorded.pop(self.role, shard, image)
    }

    pub(crate) fn apis(&mut self) -> Vec<ApiReport> {
        self.apis.iter_mut().flatten().map(|api| api.report()).collect()
    }

    /// `image` names the topics.
    pub(crate) fn slow_requests(&mut self, now: Now, image: Option<&Image>) -> Vec<SlowRequest> {
        let role = self.role;
        let describe = |(end, trace): (Instant, &Trace)| {
            let times = trace.without_wait(end, trace.times(end));
            let Client { principal, listener, address, id, .. } = Client::clone(&trace.client);
            let id = id.as_deref().unwrap_or_default();
            let partition = trace.append.and_then(|AppendTimes { topic, partition, .. }| {
                Some(TopicPartition { topic: Arc::clone(image?.topic_name(topic)?), partition })
            });
            let age_ms = i64::try_from(now.mono.since(end).as_millis()).unwrap_or(i64::MAX);
            SlowRequest {
                api: trace.kind.name(role),
                completed_ms: now.wall_ms.saturating_sub(age_ms),
                total: times.of(Stage::Total),
                stages: trace.stages().iter().map(|it| (*it, times.of(*it))).collect(),
                client_id: Str::from(&id[..id.floor_char_boundary(CLIENT_ID_BYTES_MAX)]),
                principal,
                address,
                listener,
                partition,
                follower: trace.follower(&times),
                error: trace.first_error,
            }
        };
        self.slowest.list(now.mono).map(describe).collect()
    }

    fn api(&mut self, kind: Kind) -> &mut ApiMetrics {
        let index = kind.index(self.role);
        if self.apis.len() <= index {
            self.apis.resize_with(index + 1, || None);
        }
        self.apis[index].get_or_insert_with(|| {
            let name = kind.name(self.role);
            Box::new(ApiMetrics { name, errors: Vec::new(), stages: Default::default() })
        })
    }
}

impl ApiMetrics {
    fn record(&mut self, stage: Stage, duration: Duration) {
        self.stages[stage as usize].get_or_insert_default().latency.record(duration);
    }

    fn report(&mut self) -> ApiReport {
        let total = self.stages[Stage::Total as usize].as_ref();
        let requests = total.map_or(0, |total| total.latency.count());
        let stages = Stage::ALL.into_iter().zip(&mut self.stages).filter_map(|(stage, metrics)| {
            let StageMetrics { latency, reported } = metrics.as_mut()?;
            reported.take_if(|reported| reported.count() != latency.count());
            Some((stage, Arc::clone(reported.get_or_insert_with(|| Arc::new(latency.clone())))))
        });
        let stages = stages.collect();
        ApiReport { name: self.name, requests, errors: self.errors.clone(), stages }
    }
}
