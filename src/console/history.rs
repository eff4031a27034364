//! Rates and recent latencies, derived from cumulative samples.

use std::collections::VecDeque;
use std::sync::Arc;

use base::{Duration, SortedMap};
use telemetry::{ApiReport, DiskWork, Latency, REPORT_INTERVAL, RemoteTimes, Stage, TopicCounters};

use crate::Sample;

/// Five minutes of reports.
const POINTS_MAX: usize = 300;
/// Recent latencies cover between one and two of these.
const WINDOW_STEP: Duration = Duration::from_secs(30);
/// Recent utilisation is the mean of this many points.
const UTILISATION_POINTS: usize = 10;
/// Without a new point for this long a shard is stalled, and the current rates are unknown.
const POINT_AGE_MAX: Duration = REPORT_INTERVAL.saturating_mul(5);

/// The recent past of a node.
#[derive(Debug, Default)]
pub struct History {
    points: VecDeque<Point>,
    previous: Option<Recorded>,
    latest: Option<Recorded>,
    /// The start of the latency window, and the start that replaces it next.
    baselines: [Baseline; 2],
}

/// This node's traffic by topic. It is a copy, so that a slow page does not hold the [`History`].
#[derive(Debug, Default)]
pub struct TopicRates(pub(crate) Option<SortedMap<String, Rates>>);

impl TopicRates {
    /// The rates of the last interval.
    pub fn new(history: &History, now: &Sample) -> Self {
        let owned = |(name, rates): (&str, Rates)| (name.to_owned(), rates);
        Self(history.topic_rates(now).map(|it| it.into_iter().map(owned).collect()))
    }
}

/// One interval between reports.
#[derive(Clone, Debug)]
pub(crate) struct Point {
    pub(crate) time_ms: i64,
    pub(crate) rates: Rates,
    pub(crate) requests: f64,
    /// p50, p99 and p99.9. None without Produce requests.
    pub(crate) produce: Option<[Duration; 3]>,
    /// The busy share of each thread, from 0 to 1.
    pub(crate) utilisation: Vec<f64>,
}

/// Traffic per second.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Rates {
    pub(crate) messages_in: f64,
    pub(crate) bytes_in: f64,
    pub(crate) bytes_out: f64,
    pub(crate) replication_bytes_in: f64,
    pub(crate) replication_bytes_out: f64,
}

#[derive(Debug)]
struct Recorded {
    sample: Sample,
    apis: Vec<ApiReport>,
    /// The uptime at the oldest and at the newest of its reports.
    published: (Duration, Duration),
}

#[derive(Clone, Debug, Default)]
struct Baseline {
    uptime: Duration,
    apis: Vec<ApiReport>,
    remote: Vec<RemoteTimes>,
}

/// Selects one kind of duration.
pub(crate) type RemoteTime = fn(&RemoteTimes) -> &Option<Arc<Latency>>;

pub(crate) fn remote_times(sample: &Sample) -> impl Iterator<Item = &RemoteTimes> {
    sample.node.data.iter().filter_map(|shard| Some(&shard.tiering.as_ref()?.times))
}

/// The samples of all shards, if there are any.
pub(crate) fn merged<'a>(
    shards: impl IntoIterator<Item = &'a RemoteTimes>,
    kind: RemoteTime,
) -> Option<Latency> {
    let mut parts = shards.into_iter().filter_map(|it| kind(it).as_deref());
    let mut all = parts.next()?.clone();
    parts.for_each(|part| all.merge(part));
    Some(all)
}

impl History {
    /// Adds a point once every shard has reported again. Call it more often than shards report.
    pub fn record(&mut self, sample: Sample) {
        let times = || sample.report_ages.iter().map(|age| sample.uptime.saturating_sub(*age));
        let Some(published) = times().min().zip(times().max()) else { return };
        let is_new = |latest: &Recorded| published.0 > latest.published.1 + REPORT_INTERVAL / 4;
        if !sample.is_complete() {
            return;
        }
        // The window also moves while a shard is stalled.
        if sample.uptime >= self.baselines[1].uptime + WINDOW_STEP {
            self.baselines.swap(0, 1);
            let (apis, remote) = (sample.node.apis(), remote_times(&sample).cloned().collect());
            self.baselines[1] = Baseline { uptime: sample.uptime, apis, remote };
        }
        if !self.latest.as_ref().is_none_or(is_new) {
            return;
        }
        let recorded = Recorded { apis: sample.node.apis(), sample, published };
        if let Some(latest) = &self.latest {
            if self.points.len() == POINTS_MAX {
                self.points.pop_front();
            }
            self.points.push_back(recorded.point_since(latest));
        }
        self.previous = self.latest.replace(recorded);
    }

    pub(crate) fn points(&self) -> &VecDeque<Point> {
        &self.points
    }

    /// The uptime at which [`History::recent`] starts.
    pub(crate) fn window_start(&self) -> Duration {
        self.baselines[0].uptime
    }

    /// The samples of the last 30 to 60 s, if there are any.
    pub(crate) fn recent_remote(&self, sample: &Sample, kind: RemoteTime) -> Option<Latency> {
        let all = merged(remote_times(sample), kind)?;
        let earlier = merged(&self.baselines[0].remote, kind).unwrap_or_default();
        all.since(&earlier).filter(|it| it.count() > 0)
    }

    /// The part of a cumulative report that falls into the last 30 to 60 s.
    pub(crate) fn recent(&self, api: &ApiReport) -> ApiReport {
        let before = find(&self.baselines[0].apis, api.name);
        let recent =
            |(stage, _): &(Stage, _)| Some((*stage, Arc::new(since(api, before, *stage)?)));
        let errors = api.errors.iter().map(|&(code, count)| {
            let earlier = before.and_then(|before| before.errors.iter().find(|it| it.0 == code));
            (code, count.saturating_sub(earlier.map_or(0, |it| it.1)))
        });
        ApiReport {
            name: api.name,
            requests: api.requests.saturating_sub(before.map_or(0, |before| before.requests)),
            errors: errors.filter(|(_, count)| *count > 0).collect(),
            stages: api.stages.iter().filter_map(recent).collect(),
        }
    }

    /// The recent busy share of the thread at this index of [`Sample::threads`].
    pub(crate) fn utilisation(&self, thread: usize, now: &Sample) -> Option<f64> {
        self.current(now)?;
        let points = self.points.iter().rev().take(UTILISATION_POINTS);
        mean(points.filter_map(|point| point.utilisation.get(thread).copied()))
    }

    /// The traffic of each topic in the last interval.
    pub(crate) fn topic_rates(&self, now: &Sample) -> Option<SortedMap<&str, Rates>> {
        let (previous, latest) = (self.previous.as_ref()?, self.current(now)?);
        let (before, seconds) = (previous.sample.node.topics(), latest.seconds_since(previous));
        let rates = |(name, now)| {
            (name, Rates::between(before.get(name).copied().unwrap_or_default(), now, seconds))
        };
        Some(latest.sample.node.topics().into_iter().map(rates).collect::<SortedMap<_, _>>())
    }

    /// The work in a log directory before and after the last interval, and its length in seconds.
    pub(crate) fn disk_work(&self, index: usize, now: &Sample) -> Option<([DiskWork; 2], f64)> {
        let (previous, latest) = (self.previous.as_ref()?, self.current(now)?);
        let work = |it: &Recorded| it.sample.node.log_dirs().nth(index).map(|(_, work)| work);
        Some(([work(previous)?, work(latest)?], latest.seconds_since(previous)))
    }

    /// The latest record, unless it is too old to describe `now`.
    fn current(&self, now: &Sample) -> Option<&Recorded> {
        self.latest.as_ref().filter(|latest| now.uptime < latest.sample.uptime + POINT_AGE_MAX)
    }
}

pub(crate) fn mean(values: impl Iterator<Item = f64>) -> Option<f64> {
    let (sum, count) = values.fold((0.0, 0.0), |(sum, count), value| (sum + value, count + 1.0));
    (count > 0.0).then(|| sum / count)
}

impl Recorded {
    fn seconds_since(&self, earlier: &Self) -> f64 {
        (self.published.1 - earlier.published.1).as_secs_f64()
    }

    fn point_since(&self, earlier: &Self) -> Point {
        let (now, before, seconds) = (&self.sample, &earlier.sample, self.seconds_since(earlier));
        let requests = |it: &Self| it.apis.iter().map(|api| api.requests).sum::<u64>();
        let produce = find(&self.apis, "Produce")
            .and_then(|api| since(api, find(&earlier.apis, api.name), Stage::Total));
        // Thread counters are read live, so they have an interval of their own.
        let elapsed = now.uptime.saturating_sub(before.uptime);
        let threads = now.threads.iter().zip(&before.threads);
        let busy = threads.map(|(now, before)| now.busy.saturating_sub(before.busy));
        Point {
            time_ms: now.wall_ms,
            rates: Rates::between(before.node.all_topics(), now.node.all_topics(), seconds),
            requests: requests(self).saturating_sub(requests(earlier)) as f64 / seconds,
            produce: produce.map(|it| [0.5, 0.99, 0.999].map(|quantile| it.quantile(quantile))),
            utilisation: busy.map(|busy| busy.div_duration_f64(elapsed).min(1.0)).collect(),
        }
    }
}

impl Rates {
    fn between(before: TopicCounters, now: TopicCounters, seconds: f64) -> Self {
        let rate = |counter: fn(TopicCounters) -> u64| {
            counter(now).saturating_sub(counter(before)) as f64 / seconds
        };
        Self {
            messages_in: rate(|it| it.messages_in),
            bytes_in: rate(|it| it.bytes_in),
            bytes_out: rate(|it| it.bytes_out),
            replication_bytes_in: rate(|it| it.replication_bytes_in),
            replication_bytes_out: rate(|it| it.replication_bytes_out),
        }
    }
}

fn find<'a>(apis: &'a [ApiReport], name: &str) -> Option<&'a ApiReport> {
    apis.iter().find(|api| api.name == name)
}

/// The samples of a stage that `before` did not have yet, if there are any.
fn since(api: &ApiReport, before: Option<&ApiReport>, stage: Stage) -> Option<Latency> {
    let now = api.stage(stage)?;
    match before.and_then(|before| before.stage(stage)) {
        Some(before) if before.count() == now.count() => None,
        Some(before) => now.since(before),
        None => Some(now.clone()),
    }
}
