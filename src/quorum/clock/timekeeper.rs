//! Decides which time this node uses, and what may expire by it.
//!
//! | Last verdict | Time | Expiry |
//! |---|---|---|
//! | none yet | its own | pauses |
//! | alone, or a majority that agrees | its own | continues |
//! | a majority that disagrees | the majority's | pauses, and then needs its own clock too |
//! | split | the one that it used before | pauses, and then needs the earliest clock too |
//!
//! A pause ends after [`PROBATION`], so that no disk fills for good. When the time in use jumps,
//! expiry needs the time before the jump too, for as long.

use base::{AnchoredClock, ClusterTime, Duration, ExpiryGuard, Instant, Now};
use protocol::clocks::ClockReport;

use super::{NOISE_MS, PLAUSIBLE_MS_MIN, SKEW_MS_MAX, Verdict};

/// Twice the default of `log.retention.check.interval.ms`.
pub(super) const PROBATION: Duration = Duration::from_secs(600);

#[derive(Debug)]
pub(crate) struct Timekeeper {
    /// The last reading of the node's own clocks.
    own: Now,
    started_at: Option<Instant>,
    verdict: Verdict,
    /// The node's clock when the verdict arrived.
    judged: AnchoredClock,
    disagrees_since: Option<Instant>,
    /// The last time in use that was not in doubt.
    trusted: Option<AnchoredClock>,
    /// The trusted time before it jumped, and until when it guards the expiry.
    before_jump: Option<(AnchoredClock, Instant)>,
    time: ClusterTime,
}

impl Timekeeper {
    pub(super) fn new() -> Self {
        let own = Now { mono: Instant::ZERO, wall_ms: 0 };
        Self {
            own,
            started_at: None,
            verdict: Verdict::Pending,
            judged: AnchoredClock::new(own),
            disagrees_since: None,
            trusted: None,
            before_jump: None,
            time: ClusterTime::default(),
        }
    }

    /// It changes only when a clock does, so it rarely has to be published.
    pub(crate) fn time(&self) -> ClusterTime {
        self.time
    }

    pub(crate) fn disagrees(&self) -> bool {
        self.disagrees_since.is_some()
    }

    /// How far the node's clock is ahead of the verdict's time, or 0 without one.
    pub(crate) fn skew_ms(&self) -> i64 {
        match self.verdict {
            Verdict::Majority(it) | Verdict::Split(it) => self.own_clock().ms_ahead_of(it),
            Verdict::Pending | Verdict::Alone => 0,
        }
    }

    pub(crate) fn report(&self) -> ClockReport {
        let is_confirmed = self.majority().is_some() && !self.disagrees();
        ClockReport { wall_ms: self.own.wall_ms, is_confirmed }
    }

    pub(super) fn own(&self) -> Now {
        self.own
    }

    pub(super) fn majority(&self) -> Option<AnchoredClock> {
        if let Verdict::Majority(clock) = self.verdict { Some(clock) } else { None }
    }

    pub(super) fn observe(&mut self, own: Now) {
        self.own = own;
        let started_at = *self.started_at.get_or_insert(own.mono);
        if self.verdict == Verdict::Pending && own.mono.since(started_at) >= PROBATION {
            self.verdict = Verdict::Alone;
        }
        self.decide();
    }

    pub(super) fn on_verdict(&mut self, verdict: Verdict) {
        let is_still_outvoted = self.judged.is_within(SKEW_MS_MAX, self.own_clock())
            && self.skew_ms().unsigned_abs() > SKEW_MS_MAX;
        self.verdict = match (self.verdict, verdict) {
            (_, Verdict::Pending) => return,
            // A failover to a controller that compares no clocks does not make this one right.
            (_, Verdict::Alone) if is_still_outvoted => return,
            (Verdict::Split(old), Verdict::Split(new)) => Verdict::Split(steady(Some(old), new)),
            _ => verdict,
        };
        self.judged = self.own_clock();
        self.decide();
    }

    /// The nodes with other clocks have left the cluster, so no majority can ever decide.
    pub(super) fn end_split(&mut self) {
        if matches!(self.verdict, Verdict::Split(_)) {
            self.verdict = Verdict::Alone;
        }
    }

    fn own_clock(&self) -> AnchoredClock {
        AnchoredClock::new(self.own)
    }

    fn decide(&mut self) {
        let (now, own) = (self.own.mono, self.own_clock());
        // A clock that drifts along the limit must not change sides with every verdict.
        let limit_ms = if self.disagrees() { SKEW_MS_MAX - NOISE_MS } else { SKEW_MS_MAX };
        let (clock, disagrees) = match self.verdict {
            Verdict::Majority(it) if !it.is_within(limit_ms, own) => (it, true),
            Verdict::Split(_) => (self.time.clock.unwrap_or(own), true),
            _ => (own, false),
        };
        self.set_disagrees(disagrees);
        self.before_jump.take_if(|(_, until)| *until <= now);
        if matches!(self.verdict, Verdict::Alone | Verdict::Majority(_)) {
            self.trust(clock);
        }
        let is_paused = self.disagrees_since.is_some_and(|at| now.since(at) < PROBATION);
        let expiry = match (self.verdict, self.before_jump) {
            _ if is_paused => ExpiryGuard::Paused,
            (Verdict::Pending, _) => ExpiryGuard::Paused,
            (Verdict::Split(second), _) | (_, Some((second, _))) => {
                ExpiryGuard::SecondClock(second)
            }
            // The majority may share a faulty time source.
            _ if own < clock && self.own.wall_ms >= PLAUSIBLE_MS_MIN => {
                ExpiryGuard::SecondClock(match self.time.expiry {
                    ExpiryGuard::SecondClock(old) => steady(Some(old), own),
                    _ => own,
                })
            }
            _ => ExpiryGuard::Off,
        };
        self.time = ClusterTime { clock: Some(steady(self.time.clock, clock)), expiry };
    }

    fn trust(&mut self, clock: AnchoredClock) {
        let previous = self.trusted.replace(clock);
        let Some(previous) = previous.filter(|it| !it.is_within(SKEW_MS_MAX, clock)) else {
            return;
        };
        let before = self.before_jump.map_or(previous, |it| it.0);
        let has_returned = before.is_within(SKEW_MS_MAX, clock);
        self.before_jump = (!has_returned).then_some((before, self.own.mono + PROBATION));
        let by_ms = clock.ms_ahead_of(previous);
        match has_returned {
            true => tracing::info!(by_ms, "the time is back where it was before its jump"),
            false => tracing::warn!(by_ms, "the time has jumped; expiry follows in ten minutes"),
        }
    }

    fn set_disagrees(&mut self, disagrees: bool) {
        if disagrees == self.disagrees() {
            return;
        }
        self.disagrees_since = disagrees.then_some(self.own.mono);
        match disagrees {
            true => tracing::error!(
                ahead_ms = self.skew_ms(),
                has_majority = self.majority().is_some(),
                "this node's clock disagrees with other nodes, and nothing expires by it; check \
                 the time synchronization"
            ),
            false => tracing::info!("this node's clock no longer disagrees with other nodes"),
        }
    }
}

/// Keeps `old` if `new` is only another measurement of it.
fn steady(old: Option<AnchoredClock>, new: AnchoredClock) -> AnchoredClock {
    old.filter(|it| it.is_within(NOISE_MS, new)).unwrap_or(new)
}
