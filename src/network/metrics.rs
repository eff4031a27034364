//! The time that a server's requests spend in each stage, and their errors (decision 0032).
//!
//! A request has a trace from its admission until the kernel has taken its response or its client
//! has gone. Recording allocates only for the first request of an API.

mod slowest;

use std::sync::Arc;

use base::{Duration, Instant, Now, Slab, Token, TopicPartition};
use metadata::Image;
use protocol::{ApiKey, ErrorCode, Str};
use telemetry::{ApiReport, AppendTimes, Latency, SlowRequest, Stage};

use crate::class::{Class, Role};
use crate::context::{Client, RequestContext};
use slowest::Slowest;

/// The memory budget keeps requests and unsent responses far below this.
const TRACES_MAX: usize = 1 << 30;
/// A request that waits on purpose is slow only if its other stages take this long.
const LONG_POLL_DELAY_MIN: Duration = Duration::from_millis(100);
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
}

/// What requests are counted under.
#[derive(Clone, Copy, Debug)]
struct Kind {
    key: ApiKey,
    is_replica_fetch: bool,
}

impl Kind {
    fn index(self) -> usize {
        2 * usize::from(self.key.code().unsigned_abs()) + usize::from(self.is_replica_fetch)
    }

    fn name(self, role: Role) -> &'static str {
        match (self.key, role) {
            (ApiKey::Fetch, Role::Broker) if self.is_replica_fetch => "FetchFollower",
            (ApiKey::Fetch, Role::Broker) => "FetchConsumer",
            (key, _) => key.name(),
        }
    }

    /// Whether the client asks it to wait, for records or for other members.
    fn is_long_poll(self) -> bool {
        matches!(self.key, ApiKey::Fetch | ApiKey::JoinGroup | ApiKey::SyncGroup)
    }
}

#[derive(Debug)]
struct Trace {
    kind: Kind,
    client: Arc<Client>,
    received: Instant,
    admitted: Instant,
    append: Option<AppendTimes>,
    responded: Option<Instant>,
    first_error: ErrorCode,
}

impl Trace {
    /// Visits the stages of a request that ended at `end`. They add up to its total.
    fn visit_stages(&self, end: Instant, mut visit: impl FnMut(Stage, Duration)) {
        let responded = self.responded.unwrap_or(end);
        // Each shard reads the clock once per turn, so its times can precede those of another.
        let mut reached = self.received;
        let mut until = |at: Instant| {
            let at = at.min(responded).max(reached);
            at.since(std::mem::replace(&mut reached, at))
        };
        visit(Stage::Queue, until(self.admitted));
        if let Some(append) = &self.append {
            let outbound = until(append.arrived);
            let (write, sync) = (until(append.written), until(append.stored));
            let replication = until(append.done);
            visit(Stage::CrossShard, outbound + until(responded));
            visit(Stage::Append, write);
            visit(Stage::Sync, sync);
            visit(Stage::Replication, replication);
        } else {
            visit(Stage::Process, until(responded));
        }
        visit(Stage::Send, end.since(responded));
    }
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
    /// Metrics that record nothing until [`Self::enable`].
    pub(crate) fn new(role: Role) -> Self {
        let (traces, slowest) = (Slab::new(TRACES_MAX), Slowest::default());
        Self { role, is_enabled: false, traces, apis: Vec::new(), slowest }
    }

    pub(crate) fn enable(&mut self) {
        self.is_enabled = true;
    }

    pub(crate) fn is_enabled(&self) -> bool {
        self.is_enabled
    }

    #[cfg(test)]
    pub(crate) fn open_traces(&self) -> usize {
        self.traces.len()
    }

    /// Starts a trace. The other methods ignore [`Token::NONE`] and finished traces.
    #[inline]
    pub(crate) fn start(&mut self, now: Instant, request: &RequestContext, class: Class) -> Token {
        if self.is_enabled { self.start_trace(now, request, class) } else { Token::NONE }
    }

    fn start_trace(&mut self, now: Instant, request: &RequestContext, class: Class) -> Token {
        let key = request.api.key;
        let is_replica_fetch =
            (key, class, self.role) == (ApiKey::Fetch, Class::Cluster, Role::Broker);
        let trace = Trace {
            kind: Kind { key, is_replica_fetch },
            client: Arc::clone(&request.client),
            received: request.received_at,
            admitted: now,
            append: None,
            responded: None,
            first_error: ErrorCode::NONE,
        };
        self.traces.insert(trace).unwrap_or(Token::NONE)
    }

    pub(crate) fn set_append_times(&mut self, trace: Token, times: AppendTimes) {
        if let Some(trace) = self.traces.get_mut(trace) {
            trace.append = Some(times);
        }
    }

    /// Counts one error code of the response.
    #[inline]
    pub(crate) fn count_error(&mut self, trace: Token, code: ErrorCode) {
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
            Ok(index) => errors[index].1 += 1,
            Err(index) => errors.insert(index, (code, 1)),
        }
    }

    #[inline]
    pub(crate) fn responded(&mut self, now: Instant, trace: Token) {
        if let Some(trace) = self.traces.get_mut(trace) {
            trace.responded = Some(now);
        }
    }

    /// The response has left, there is none, or the client has gone.
    #[inline]
    pub(crate) fn finish(&mut self, now: Instant, trace: Token) {
        if trace != Token::NONE {
            self.finish_trace(now, trace);
        }
    }

    fn finish_trace(&mut self, now: Instant, trace: Token) {
        let Some(trace) = self.traces.remove(trace) else { return };
        let (api, total) = (self.api(trace.kind), now.since(trace.received));
        let mut delay = Duration::ZERO;
        trace.visit_stages(now, |stage, duration| {
            api.record(stage, duration);
            if stage != Stage::Process {
                delay += duration;
            }
        });
        api.record(Stage::Total, total);
        if !trace.kind.is_long_poll() || delay >= LONG_POLL_DELAY_MIN {
            self.slowest.offer(now, total, trace);
        }
    }

    pub(crate) fn apis(&mut self) -> Vec<ApiReport> {
        self.apis.iter_mut().flatten().map(|api| api.report()).collect()
    }

    /// `image` names the topics.
    pub(crate) fn slow_requests(&mut self, now: Now, image: Option<&Image>) -> Vec<SlowRequest> {
        let role = self.role;
        let describe = |(end, trace): (Instant, &Trace)| {
            let mut stages = Vec::new();
            trace.visit_stages(end, |stage, duration| stages.push((stage, duration)));
            let Client { principal, listener, address, id, .. } = Client::clone(&trace.client);
            let id = id.as_deref().unwrap_or_default();
            let partition = trace.append.and_then(|AppendTimes { topic, partition, .. }| {
                Some(TopicPartition { topic: Arc::clone(image?.topic_name(topic)?), partition })
            });
            let age_ms = i64::try_from(now.mono.since(end).as_millis()).unwrap_or(i64::MAX);
            SlowRequest {
                api: trace.kind.name(role),
                completed_ms: now.wall_ms.saturating_sub(age_ms),
                total: end.since(trace.received),
                stages,
                client_id: Str::from(&id[..id.floor_char_boundary(CLIENT_ID_BYTES_MAX)]),
                principal,
                address,
                listener,
                partition,
                error: trace.first_error,
            }
        };
        self.slowest.list(now.mono).map(describe).collect()
    }

    fn api(&mut self, kind: Kind) -> &mut ApiMetrics {
        if self.apis.len() <= kind.index() {
            self.apis.resize_with(kind.index() + 1, || None);
        }
        self.apis[kind.index()].get_or_insert_with(|| {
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
