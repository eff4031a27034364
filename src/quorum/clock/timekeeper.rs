//! Derives this node's [`ExpiryGuard`] from the leader's verdicts.
//!
//! | Last verdict | Expiry also needs | Dates are not before |
//! |---|---|---|
//! | none yet | a verdict, for up to [`PROBATION`] | |
//! | alone | | |
//! | majority | the majority's time | the majority's time |
//! | split | the earliest clock | |
//!
//! When the time of expiry would jump ahead, it does so only after [`PROBATION`].

use base::{AnchoredClock, Duration, ExpiryGuard, Instant, Now};
use protocol::clocks::ClockReport;

use super::{NOISE_MS, SKEW_MS_MAX, Verdict};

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
    disagrees: bool,
    /// The clock to which expiry has yet to jump, and when it may.
    jump: Option<(AnchoredClock, Instant)>,
    guard: ExpiryGuard,
}

impl Timekeeper {
    pub(super) fn new() -> Self {
        let own = Now { mono: Instant::ZERO, wall_ms: 0 };
        Self {
            own,
            started_at: None,
            verdict: Verdict::Pending,
            judged: AnchoredClock::new(own),
            disagrees: false,
            jump: None,
            guard: ExpiryGuard::Paused,
        }
    }

    /// It changes only when a clock does, so it rarely has to be published.
    pub(crate) fn guard(&self) -> ExpiryGuard {
        self.guard
    }

    pub(crate) fn disagrees(&self) -> bool {
        self.disagrees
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
        let own = self.own_clock();
        // A clock that drifts along the limit must not change sides with every verdict.
        let limit_ms = if self.disagrees { SKEW_MS_MAX - NOISE_MS } else { SKEW_MS_MAX };
        let (earliest, latest, disagrees) = match self.verdict {
            Verdict::Pending => return,
            Verdict::Majority(it) if !it.is_within(limit_ms, own) => {
                (it.min(own), it.max(own), true)
            }
            Verdict::Split(it) => (it.min(own), own, true),
            Verdict::Majority(_) | Verdict::Alone => (own, own, false),
        };
        self.set_disagrees(disagrees);
        self.guard = match self.guard {
            ExpiryGuard::Between { earliest: old_earliest, latest: old_latest } => {
                ExpiryGuard::Between {
                    earliest: steady(old_earliest, self.delay_jump(old_earliest, earliest)),
                    latest: steady(old_latest, latest),
                }
            }
            ExpiryGuard::Off | ExpiryGuard::Paused => ExpiryGuard::Between { earliest, latest },
        };
    }

    /// Returns the clock that expiry follows from now on, given that it has followed `old`.
    fn delay_jump(&mut self, old: AnchoredClock, new: AnchoredClock) -> AnchoredClock {
        let by_ms = new.ms_ahead_of(old);
        if by_ms <= SKEW_MS_MAX.cast_signed() {
            if self.jump.take().is_some() {
                tracing::info!("the time is back where it was before its jump");
            }
            return new;
        }
        if self.jump.is_none() {
            tracing::warn!(by_ms, "the time has jumped; expiry follows in ten minutes");
            self.jump = Some((new, self.own.mono + PROBATION));
        }
        // A further jump in the meantime gets a probation of its own afterwards.
        let due = self.jump.take_if(|(_, at)| *at <= self.own.mono);
        due.map_or(old, |(clock, _)| clock.min(new))
    }

    fn set_disagrees(&mut self, disagrees: bool) {
        if std::mem::replace(&mut self.disagrees, disagrees) == disagrees {
            return;
        }
        match disagrees {
            true => tracing::error!(
                ahead_ms = self.skew_ms(),
                has_majority = self.majority().is_some(),
                "this node's clock disagrees with other nodes, so expiry follows the earlier time; \
                 check the time synchronization"
            ),
            false => tracing::info!("this node's clock no longer disagrees with other nodes"),
        }
    }
}

/// Keeps `old` if `new` is only another measurement of it.
fn steady(old: AnchoredClock, new: AnchoredClock) -> AnchoredClock {
    if old.is_within(NOISE_MS, new) { old } else { new }
}
