//! The leader's table of the nodes' clocks, and its verdict on them.

use base::{AnchoredClock, CompactSort, Duration, Instant, NodeId, Now, SortedMap};
use protocol::clocks::{ClockReport, ClockSkew};

use super::timekeeper::PROBATION;
use super::{NOISE_MS, PLAUSIBLE_MS_MIN, SKEW_MS_MAX, Verdict};

/// Further nodes get the verdict, but have no part in it.
const NODES_MAX: usize = 4_096;
/// A running node fetches twice a second.
const REPORT_LIFETIME: Duration = Duration::from_secs(10);
/// How long a verdict is reused while no clock changes.
const RECOUNT_INTERVAL: Duration = Duration::from_secs(1);
/// How long a node must repeat a report that looks delayed. Delayed ones arrive in a burst.
const REPETITION_TIME: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug)]
struct Sample {
    clock: AnchoredClock,
    /// Since when the node has reported this clock.
    since: Instant,
    may_be_delayed: bool,
}

#[derive(Debug)]
pub(super) struct Census {
    /// The time of each node's last Fetch, and its clock if it reports one.
    nodes: SortedMap<NodeId, (Instant, Option<Sample>)>,
    verdict: Verdict,
    recount_at: Instant,
    /// Since when there has been no second clock, although the cluster has other nodes.
    pending_since: Option<Instant>,
}

impl Census {
    pub(super) fn new() -> Self {
        Self {
            nodes: SortedMap::new(),
            verdict: Verdict::Pending,
            recount_at: Instant::ZERO,
            pending_since: None,
        }
    }

    /// `majority` is the last one that this node knows of.
    pub(super) fn record(
        &mut self,
        now: Instant,
        node: NodeId,
        report: Option<ClockReport>,
        majority: Option<AnchoredClock>,
    ) {
        let known = self.nodes.get(&node).map(|it| it.1);
        if known.is_none() && self.nodes.len() >= NODES_MAX {
            return;
        }
        let sample = report.map(|ClockReport { wall_ms, is_confirmed }| {
            let clock = AnchoredClock::new(Now { mono: now, wall_ms });
            let same = known.flatten().filter(|it| it.clock.is_within(NOISE_MS, clock));
            let since = same.map_or(now, |it| it.since);
            // A node that had set its clock back would not call it confirmed.
            let may_be_delayed = is_confirmed
                && majority.is_some_and(|it| clock < it && !clock.is_within(SKEW_MS_MAX, it))
                && now.since(since) < REPETITION_TIME;
            Sample { clock, since, may_be_delayed }
        });
        if known.is_none() || sample.is_some_and(|it| it.since == now) {
            self.recount_at = now;
        }
        self.nodes.insert(node, (now, sample));
    }

    /// `members` are the voters and the registered brokers.
    pub(super) fn verdict(
        &mut self,
        now: Instant,
        members: impl Iterator<Item = NodeId>,
    ) -> Verdict {
        if self.recount_at <= now {
            self.recount_at = now + RECOUNT_INTERVAL;
            self.nodes.retain(|_, (heard_at, _)| now.since(*heard_at) <= REPORT_LIFETIME);
            self.verdict = self.recount(now, members);
            let is_pending = self.verdict == Verdict::Pending;
            self.pending_since = is_pending.then(|| self.pending_since.unwrap_or(now));
            if self.pending_since.is_some_and(|at| now.since(at) >= PROBATION) {
                self.verdict = Verdict::Alone;
            }
        }
        self.verdict
    }

    /// Whether every member is running, and no other one has a clock to compare.
    pub(super) fn has_one_clock(&self) -> bool {
        self.verdict == Verdict::Alone && self.pending_since.is_none()
    }

    /// The nodes that disagree with the last verdict.
    pub(super) fn skews(&self) -> Vec<ClockSkew> {
        let (Verdict::Majority(time) | Verdict::Split(time)) = self.verdict else {
            return Vec::new();
        };
        self.samples()
            .filter(|(_, it)| !it.clock.is_within(SKEW_MS_MAX, time))
            .map(|(node, it)| ClockSkew { node: node.0, ahead_ms: it.clock.ms_ahead_of(time) })
            .collect()
    }

    fn recount(&self, now: Instant, mut members: impl Iterator<Item = NodeId>) -> Verdict {
        let mut samples = Vec::from_iter(self.samples().map(|it| it.1));
        if samples.len() < 2 {
            let is_heard = |node| {
                let sample = self.nodes.get(&node).map(|it| it.1);
                sample.is_some_and(|it| it.is_none_or(|it| !it.may_be_delayed))
            };
            return if members.all(is_heard) { Verdict::Alone } else { Verdict::Pending };
        }
        samples.compact_sort_by_key(|it| it.clock);
        let plausible = samples.iter().find(|it| it.clock.read_ms(now) >= PLAUSIBLE_MS_MIN);
        let earliest = plausible.unwrap_or(&samples[0]).clock;
        // Clocks that were never set can agree with each other, but form no majority.
        let agreed = majority(&samples).filter(|it| *it >= earliest);
        agreed.map_or(Verdict::Split(earliest), Verdict::Majority)
    }

    fn samples(&self) -> impl Iterator<Item = (NodeId, Sample)> {
        let all = self.nodes.iter().filter_map(|(node, (_, sample))| Some((*node, (*sample)?)));
        all.filter(|(_, it)| !it.may_be_delayed)
    }
}

/// The median, if more than half of the clocks agree with it.
fn majority(sorted: &[Sample]) -> Option<AnchoredClock> {
    let median = sorted[sorted.len().checked_sub(1)? / 2].clock;
    let agreeing = sorted.iter().filter(|it| it.clock.is_within(SKEW_MS_MAX, median)).count();
    (2 * agreeing > sorted.len()).then_some(median)
}
