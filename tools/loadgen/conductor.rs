//! Decides when the phases of a step change: the first record, the end of the warm-up, the
//! building and draining of a backlog, and the end of the schedule.

use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;
use std::{mem, thread};

use crate::details::Backlog;
use crate::shared::{NEVER, Shared, TICK};

/// A phase is announced this far ahead, so that every worker sees it in time.
const NOTICE: Duration = Duration::from_millis(30);
/// A process without consumers drains at once, and still needs a finite rate.
const DRAIN_MIN: Duration = Duration::from_micros(1);
/// Consecutive periods of the warm-up that must agree.
const STEADY_PERIODS: usize = 3;
/// The largest ratio between their medians and between their p99s, each with the difference in
/// milliseconds below which it does not matter.
const STEADY_SPREADS: [(f64, f64); 2] = [(1.1, 0.05), (1.5, 1.0)];

#[derive(Default)]
pub(crate) struct Observed {
    /// `None` if the warm-up had a fixed length.
    pub(crate) is_steady: Option<bool>,
    pub(crate) backlog: Option<Backlog>,
}

/// Returns once the end of the schedule is decided and any backlog is drained, or the step ends.
pub(crate) fn conduct(shared: &Shared<'_>) -> Observed {
    let mut observed = Observed::default();
    // An interruption leaves the remaining phases undecided.
    let _ = run(shared, &mut observed);
    observed
}

fn run(shared: &Shared<'_>, observed: &mut Observed) -> Option<()> {
    let (workload, phases) = (shared.workload, &shared.phases);
    if workload.start_at.is_none() {
        let is_ready = |_| {
            shared.ready.load(SeqCst) == workload.threads
                && shared.all_cursors(|_, cursor| cursor.owners == 1)
        };
        let begin = wait_until(shared, is_ready)? + NOTICE;
        phases.begin.set(begin);
    }
    let mut start = phases.begin.get() + Duration::from_secs_f64(workload.warmup);
    if let Some(seconds) = workload.warmup_max {
        observed.is_steady = Some(warm_up(shared, Duration::from_secs_f64(seconds))?);
        start = shared.now() + NOTICE;
    }
    phases.start.set(start);
    match workload.backlog_records() {
        Some(records) => {
            build_and_drain(shared, records, observed.backlog.insert(Backlog::default()))
        }
        None => {
            phases.end.set(start + Duration::from_secs_f64(workload.duration));
            Some(())
        }
    }
}

/// Whether the latency became steady within the limit.
fn warm_up(shared: &Shared<'_>, limit: Duration) -> Option<bool> {
    let (begin, period) =
        (shared.phases.begin.get(), Duration::from_secs_f64(shared.workload.warmup));
    let (mut periods, mut elapsed) = (Vec::new(), Duration::ZERO);
    while elapsed < limit && !is_steady(&periods) {
        elapsed = limit.min(elapsed + period);
        wait_until(shared, |now| now >= begin + elapsed)?;
        let latencies = shared.warmup.with(mem::take);
        match latencies.count() {
            0 => periods.clear(),
            _ => periods.push([50.0, 99.0].map(|percent| latencies.percentile_ms(percent))),
        }
    }
    Some(is_steady(&periods))
}

/// Takes the median and the p99 of each period so far.
fn is_steady(periods: &[[f64; 2]]) -> bool {
    periods.last_chunk::<STEADY_PERIODS>().is_some_and(|last| {
        STEADY_SPREADS.iter().enumerate().all(|(figure, (ratio, negligible))| {
            let values = last.map(|period| period[figure]).into_iter();
            let (low, high) =
                values.fold((f64::MAX, 0.0), |(low, high), it| (it.min(low), it.max(high)));
            high <= (low * ratio).max(low + negligible)
        })
    })
}

fn build_and_drain(shared: &Shared<'_>, records: u64, result: &mut Backlog) -> Option<()> {
    let (workload, phases) = (shared.workload, &shared.phases);
    let (start, duration) = (phases.start.get(), Duration::from_secs_f64(workload.duration));
    let resume = if workload.start_at.is_some() {
        // All processes must agree without seeing each other.
        let resume = start + workload.backlog_build_time(shared.rate);
        phases.end.set(resume + duration);
        resume
    } else {
        wait_until(shared, |now| now >= start)?;
        let missing = || records.saturating_sub(shared.backlog().unwrap_or(0));
        wait_while_falling(shared, missing, || missing() == 0)? + NOTICE
    };
    phases.resume.set(resume);
    // The last value before the consumers resume.
    result.records = records;
    wait_until(shared, |_| {
        let (backlog, has_resumed) = (shared.backlog(), shared.now() >= resume);
        result.records = backlog.filter(|_| !has_resumed).unwrap_or(result.records);
        has_resumed
    })?;
    result.build_seconds = resume.saturating_sub(start).as_secs_f64();
    let has_caught_up = || shared.all_cursors(|_, cursor| cursor.has_caught_up);
    match workload.start_at {
        Some(_) => wait_until(shared, |_| has_caught_up())?,
        None => wait_while_falling(shared, || shared.backlog().unwrap_or(0), has_caught_up)?,
    };
    has_caught_up().then_some(())?;
    // The cursors have the exact time, whereas this thread looks only once per tick.
    let (mut drained, mut consumed) = (resume + DRAIN_MIN, 0);
    for cursor in &shared.cursors {
        let (time, records) = cursor.with(|it| it.drained);
        (drained, consumed) = (drained.max(time), records.max(consumed));
    }
    // Catching up after the producers have stopped is no drain.
    if drained < phases.end.get() {
        phases.drained.set(drained);
        let seconds = (drained - resume).as_secs_f64();
        result.drain_seconds = Some(seconds);
        result.drain_records_per_second = Some(consumed as f64 / seconds);
    }
    phases.end.set((drained + duration).max(shared.now() + NOTICE));
    Some(())
}

/// Waits for `is_done`. Ends the schedule instead if `remaining` has had no new minimum for the
/// timeout.
fn wait_while_falling(
    shared: &Shared<'_>,
    remaining: impl Fn() -> u64,
    is_done: impl Fn() -> bool,
) -> Option<Duration> {
    let (mut lowest, mut deadline) = (u64::MAX, NEVER);
    wait_until(shared, |now| {
        let remaining = remaining();
        if remaining < lowest {
            (lowest, deadline) = (remaining, now + shared.timeout);
        } else if now >= deadline {
            shared.phases.end.set(now + NOTICE);
        }
        now >= deadline || is_done()
    })
}

/// The time at which the condition holds, or `None` if the step ends first.
fn wait_until(
    shared: &Shared<'_>,
    mut condition: impl FnMut(Duration) -> bool,
) -> Option<Duration> {
    while !shared.is_stopped() && shared.running.load(SeqCst) > 0 {
        let now = shared.now();
        if condition(now) {
            return Some(now);
        }
        thread::sleep(TICK);
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latency_is_steady_once_three_periods_agree() {
        let periods = [[9.0, 80.0], [3.0, 40.0], [2.1, 30.0], [2.0, 9.0], [2.1, 8.0], [1.95, 11.0]];
        let steady = Vec::from_iter((0..=6).map(|count| is_steady(&periods[..count])));
        assert_eq!(steady, [false, false, false, false, false, false, true]);
        assert!(!is_steady(&[[2.4, 9.0], [2.2, 9.0], [2.0, 9.0]]), "the median still falls");
        assert!(
            is_steady(&[[0.1, 0.3], [0.14, 1.2], [0.1, 0.3]]),
            "the differences are negligible"
        );
    }
}
