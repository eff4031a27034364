//! When the shard's periodic tasks are due.

use base::{Duration, Instant, TimerId, Timers, millis};
use config::{BrokerConfig, SimpleSettings};

const CACHE_RELEASE_INTERVAL_MS: i64 = 30_000;
const URGENT_RETENTION_INTERVAL: Duration = Duration::from_secs(5);

/// A background task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Task {
    /// Only the primary shard has the two checkpoint tasks.
    Checkpoint,
    /// A more frequent checkpoint of the shards that have replicated partitions or cleaned logs.
    HighWatermarkCheckpoint,
    SegmentCheckpoints,
    CacheRelease,
    Retention,
    /// A more frequent retention check while a log directory is full.
    UrgentRetention,
    Cleaning,
    ProducerExpiration,
    IsrShrink,
}

/// The timers of the background tasks.
#[derive(Debug, Default)]
pub(crate) struct PeriodicTasks {
    timers: Timers<Task>,
    /// When a checkpoint is due even without replicated partitions.
    checkpoint_at: Instant,
    /// The timer of [`Task::Cleaning`], and the backoff in milliseconds that it was set with.
    cleaning: Option<(TimerId, i64)>,
    has_cleaned: bool,
    is_disk_full: bool,
    has_urgent_retention: bool,
}

impl PeriodicTasks {
    /// Schedules the first run of every periodic task. Retention waits for the initial delay, which
    /// exceeds the interval of its checks only if the operator has set it.
    pub(crate) fn start(&mut self, now: Instant, config: &BrokerConfig, is_primary: bool) {
        use Task::*;
        let settings = &config.simple;
        let tasks = [ProducerExpiration, Cleaning, IsrShrink, CacheRelease, SegmentCheckpoints];
        for task in is_primary.then_some(Checkpoint).into_iter().chain(tasks) {
            self.reschedule(now, settings, task);
        }
        let mut delay_ms = settings.log_initial_task_delay_ms;
        if !config.is_set("log.initial.task.delay.ms") {
            delay_ms = delay_ms.min(settings.log_retention_check_interval_ms);
        }
        self.timers.set(now + millis(delay_ms), Retention);
    }

    /// Ends the cleaner's backoff if its length has changed.
    pub(crate) fn reconfigure(&mut self, now: Instant, settings: &SimpleSettings) {
        let backoff_ms = settings.log_cleaner_backoff_ms;
        if let Some((timer, _)) = self.cleaning.filter(|(_, old_ms)| *old_ms != backoff_ms) {
            self.timers.cancel(timer);
            self.cleaning = Some((self.timers.set(now, Task::Cleaning), backoff_ms));
        }
    }

    /// The next checkpoint must cover this shard, so that a crash does not repeat the cleaning.
    pub(crate) fn on_log_cleaned(&mut self) {
        self.has_cleaned = true;
    }

    /// Whether a log was cleaned since the last call.
    pub(crate) fn take_has_cleaned(&mut self) -> bool {
        std::mem::take(&mut self.has_cleaned)
    }

    /// Starts or ends the runs of [`Task::UrgentRetention`].
    pub(crate) fn set_disk_full(&mut self, now: Instant, is_full: bool) {
        self.is_disk_full = is_full;
        if is_full && !std::mem::replace(&mut self.has_urgent_retention, true) {
            self.timers.set(now, Task::UrgentRetention);
        }
    }

    pub(crate) fn next_timer(&self) -> Option<Instant> {
        self.timers.next_at()
    }

    /// Takes a task that is due and schedules its next run.
    pub(crate) fn next_due(&mut self, now: Instant, settings: &SimpleSettings) -> Option<Task> {
        let task = self.timers.expired(now)?;
        self.reschedule(now, settings, task);
        Some(task)
    }

    fn reschedule(&mut self, now: Instant, settings: &SimpleSettings, task: Task) {
        let after = |ms: i64| now + Duration::from_millis(ms.max(1).unsigned_abs());
        let interval_ms = match task {
            // The two checkpoints share one timer, so that they are never due together.
            Task::Checkpoint | Task::HighWatermarkCheckpoint => {
                if task == Task::Checkpoint {
                    let interval_ms = settings.log_flush_offset_checkpoint_interval_ms;
                    self.checkpoint_at = after(interval_ms.into());
                }
                let at = after(settings.replica_high_watermark_checkpoint_interval_ms);
                match at < self.checkpoint_at {
                    true => self.timers.set(at, Task::HighWatermarkCheckpoint),
                    false => self.timers.set(self.checkpoint_at, Task::Checkpoint),
                };
                return;
            }
            Task::SegmentCheckpoints => match settings.corelane_segment_checkpoint_interval_ms {
                0 => return,
                interval_ms => interval_ms.into(),
            },
            Task::CacheRelease => CACHE_RELEASE_INTERVAL_MS,
            Task::UrgentRetention => {
                self.has_urgent_retention = self.is_disk_full;
                if self.is_disk_full {
                    self.timers.set(now + URGENT_RETENTION_INTERVAL, task);
                }
                return;
            }
            Task::Cleaning => {
                let backoff_ms = settings.log_cleaner_backoff_ms;
                self.cleaning = Some((self.timers.set(after(backoff_ms), task), backoff_ms));
                return;
            }
            Task::Retention => settings.log_retention_check_interval_ms,
            Task::ProducerExpiration => settings.producer_id_expiration_check_interval_ms.into(),
            Task::IsrShrink => settings.replica_lag_time_max_ms / 2,
        };
        self.timers.set(after(interval_ms), task);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use broker_replicas::fixture::Fixture;

    #[test]
    fn the_first_retention_check_waits_for_the_initial_delay() {
        for (settings, expected_ms) in [
            ("", 30_000),
            ("log.retention.check.interval.ms=500", 500),
            ("log.retention.check.interval.ms=500\nlog.initial.task.delay.ms=8000", 8_000),
        ] {
            let (fixture, mut scheduler) = (Fixture::new(settings), PeriodicTasks::default());
            scheduler.start(Instant::ZERO, &fixture.setup.config, true);
            let mut runs = std::iter::from_fn(|| {
                let now = scheduler.next_timer()?;
                Some((now, scheduler.next_due(now, &fixture.setup.config.simple)?))
            });
            let first = runs.find(|(_, task)| *task == Task::Retention).unwrap().0;
            assert_eq!(first, Instant::ZERO + millis(expected_ms), "{settings}");
        }
    }

    #[test]
    fn tasks_repeat_at_their_default_intervals() {
        let (fixture, mut scheduler) = (Fixture::new(""), PeriodicTasks::default());
        let settings = &fixture.setup.config.simple;
        scheduler.start(Instant::ZERO, &fixture.setup.config, true);
        let (mut runs, end) = (Vec::new(), Instant::ZERO + Duration::from_secs(600));
        while let Some(now) = scheduler.next_timer().filter(|at| *at <= end) {
            runs.extend(scheduler.next_due(now, settings));
        }
        for (task, count) in [
            (Task::Checkpoint, 10),
            (Task::HighWatermarkCheckpoint, 110),
            (Task::SegmentCheckpoints, 120),
            (Task::CacheRelease, 20),
            (Task::Retention, 2),
            (Task::Cleaning, 40),
            (Task::ProducerExpiration, 1),
            (Task::IsrShrink, 40),
        ] {
            assert_eq!(runs.iter().filter(|run| **run == task).count(), count, "{task:?}");
        }
    }
}
