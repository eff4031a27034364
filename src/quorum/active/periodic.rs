//! The schedule of the active controller's periodic tasks (`PeriodicTaskControlManager`).

use base::{Duration, Instant, Timers, millis};
use config::SimpleSettings;

/// The delay before a task with remaining work runs again.
const CONTINUATION_DELAY: Duration = Duration::from_millis(10);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Task {
    /// Advances an idle log, so that followers can measure their lag.
    WriteNoOp,
    /// Fences one broker whose session has expired, and removes expired permissions to stop.
    FenceStaleBroker,
    /// Completes the reassignments that have waited for a repair.
    CompleteReassignments,
    /// Elects preferred leaders.
    BalanceLeaders,
    /// Elects leaders for offline partitions that allow unclean election.
    ElectUncleanLeaders,
    /// Removes expired delegation tokens.
    RemoveExpiredTokens,
}

#[derive(Debug)]
pub(super) struct Schedule {
    /// The enabled tasks.
    intervals: Vec<(Task, Duration)>,
    timers: Timers<Task>,
}

impl Schedule {
    pub(super) fn new(now: Instant, config: &SimpleSettings, fencing_interval: Duration) -> Self {
        let mut intervals = vec![
            (Task::WriteNoOp, millis(config.metadata_max_idle_interval_ms)),
            (Task::FenceStaleBroker, fencing_interval),
            (Task::CompleteReassignments, fencing_interval),
            (Task::ElectUncleanLeaders, millis(config.unclean_leader_election_interval_ms)),
            (Task::RemoveExpiredTokens, millis(config.delegation_token_expiry_check_interval_ms)),
        ];
        if config.auto_leader_rebalance_enable {
            let seconds = config.leader_imbalance_check_interval_seconds;
            intervals.push((Task::BalanceLeaders, millis(seconds.saturating_mul(1_000))));
        }
        intervals.retain(|(_, interval)| *interval > Duration::ZERO);
        let mut timers = Timers::default();
        for (task, interval) in &intervals {
            timers.set(now + *interval, *task);
        }
        Self { intervals, timers }
    }

    /// The next due task. It runs again only after [`Schedule::reschedule`].
    pub(super) fn pop_due(&mut self, now: Instant) -> Option<Task> {
        self.timers.expired(now)
    }

    pub(super) fn reschedule(&mut self, now: Instant, task: Task, has_more: bool) {
        let entry = self.intervals.iter().find(|(enabled, _)| *enabled == task);
        let interval = entry.expect("only enabled tasks run").1;
        let delay = if has_more { interval.min(CONTINUATION_DELAY) } else { interval };
        self.timers.set(now + delay, task);
    }

    pub(super) fn next_timer(&self) -> Option<Instant> {
        self.timers.next_at()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{at_ms, config_with};

    #[test]
    fn unfinished_tasks_continue_early_and_disabled_ones_never_run() {
        let config = config_with(&[("metadata.max.idle.interval.ms", "0")]);
        let mut schedule = Schedule::new(at_ms(0), &config.simple, Duration::from_secs(1));
        let first = [(); 2].map(|()| schedule.pop_due(at_ms(1_000)));
        assert_eq!(first, [Some(Task::FenceStaleBroker), Some(Task::CompleteReassignments)]);
        schedule.reschedule(at_ms(1_000), Task::FenceStaleBroker, true);
        for (due_ms, has_more) in [(1_010, false), (2_010, false)] {
            assert_eq!(schedule.pop_due(at_ms(due_ms - 1)), None);
            assert_eq!(schedule.pop_due(at_ms(due_ms)), Some(Task::FenceStaleBroker));
            schedule.reschedule(at_ms(due_ms), Task::FenceStaleBroker, has_more);
        }
    }
}
