//! Repairs the damaged logs of a shard, one segment at a time.

use std::ops::Range;

use base::{Duration, Instant, Loan, NodeId, Offset, SortedMap, Token};
use commitlog::CopiedBatches;
use shard_messages::PartitionKey;

use super::inquiry::{Inquiry, Outcome};
use super::{backoff, find, is_unfenced};
use crate::context::Context;
use crate::inter_broker::{Completion, InterBrokerClient};
use crate::logs::LogManager;

/// After this many failed attempts in a row, the log stops waiting for its repair.
const FAILURES_MAX: u32 = 4;
/// How long incomplete replicas stay out of their ISRs. Each has to catch up afterwards.
const HOLD_MAX: Duration = Duration::from_secs(300);
/// How long a rewrite waits for its next batches, for example during an election or a throttle.
const STALL_MAX: Duration = Duration::from_secs(30);
const REWRITE_BACKOFF_MAX: Duration = Duration::from_secs(600);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// How long an attempt waits for a roll or for the end of a compaction.
const START_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub(super) struct Repairer {
    /// For each damaged log, when its next attempt is due, and how many in a row have failed.
    damaged: SortedMap<PartitionKey, (Instant, u32)>,
    running: Option<(Attempt, Stage)>,
    wake_at: Option<Instant>,
    /// When all replicas that are held back may fetch.
    release_at: Option<Instant>,
}

#[derive(Debug)]
struct Attempt {
    key: PartitionKey,
    failures: u32,
    damage: Range<Offset>,
    started_at: Instant,
    /// The replica that has supplied the latest batches.
    source: NodeId,
    /// When the rewrite has started, and when it has last advanced.
    written: Option<Range<Instant>>,
    /// Whether the last inquiry has shown that no replica has an intact copy.
    is_hopeless: bool,
    _permit: Loan,
}

#[derive(Debug)]
enum Stage {
    /// Finds out whether a rewrite can succeed.
    Probing(Inquiry),
    Starting(Option<CopiedBatches>),
    /// The log copies its own batches, or installs the new segment.
    Writing,
    Fetching(Inquiry),
    /// No replica has supplied the next batches. They are requested again at this time.
    Stalled(Instant),
}

/// What one step of an attempt works with.
struct Step<'a, 'b> {
    cx: &'a mut Context<'b>,
    client: &'a mut InterBrokerClient,
    storage: &'a mut LogManager,
    token: Token,
    state: &'a metadata::Partition,
}

impl Repairer {
    pub(super) fn add(&mut self, now: Instant, key: PartitionKey) {
        if !self.damaged.contains_key(&key) {
            self.damaged.insert(key, (now, 0));
            self.wake_at = Some(now);
            self.release_at.get_or_insert(now + HOLD_MAX);
        }
    }

    pub(super) fn next_timer(&self) -> Option<Instant> {
        Instant::earliest([self.wake_at, self.release_at])
    }

    pub(super) fn on_response(&mut self, completion: Completion) {
        if let Some((_, Stage::Probing(it) | Stage::Fetching(it))) = &mut self.running {
            it.on_response(completion);
        }
    }

    pub(super) fn advance(
        &mut self,
        cx: &mut Context<'_>,
        client: &mut InterBrokerClient,
        storage: &mut LogManager,
    ) {
        let now = cx.now.mono;
        if self.release_at.take_if(|at| *at <= now).is_some() {
            for key in self.damaged.keys() {
                storage
                    .logs()
                    .find(*key)
                    .into_iter()
                    .for_each(|token| storage.allow_fetching(token));
            }
        }
        if self.running.is_none() && self.wake_at.is_some_and(|at| at <= now) {
            self.running = self.next_attempt(cx, storage);
        }
        let Some((mut attempt, stage)) = self.running.take() else { return };
        self.wake_at = Some(now + POLL_INTERVAL);
        let Some((token, state)) = find(cx, storage, attempt.key) else { return };
        let mut step = Step { cx, client, storage, token, state };
        match step.advance(&mut attempt, stage) {
            Some(stage) => self.running = Some((attempt, stage)),
            None => _ = self.damaged.insert(attempt.key, step.finish(&attempt)),
        }
    }

    fn next_attempt(&mut self, cx: &Context<'_>, storage: &LogManager) -> Option<(Attempt, Stage)> {
        let now = cx.now.mono;
        let next = self.damaged.iter().map(|(key, it)| (*it, *key)).min();
        self.wake_at = next.map(|((at, _), _)| at);
        let ((_, failures), key) = next.filter(|((at, _), _)| *at <= now)?;
        let found = find(cx, storage, key).map(|(token, state)| (&storage.logs()[token], state));
        let Some((log, state)) = found.filter(|(log, _)| log.has_damaged_segments()) else {
            self.damaged.remove(&key);
            return None;
        };
        let Some(_permit) = cx.setup.budgets.rewrites.try_borrow(1) else {
            self.wake_at = Some(now + backoff(0));
            return None;
        };
        self.damaged.insert(key, (now + backoff(0), failures.wrapping_add(1)));
        let damage = log.damaged_range(failures as usize)?;
        let stage = match log.may_repair_alone(damage.start) {
            true => Stage::Starting(None),
            false => {
                Stage::Probing(Inquiry::new(damage.clone(), state, cx.setup.node, state.leader))
            }
        };
        Some((
            Attempt {
                key,
                failures,
                damage,
                started_at: now,
                source: state.leader,
                written: None,
                is_hopeless: false,
                _permit,
            },
            stage,
        ))
    }
}

impl Step<'_, '_> {
    /// Returns the next stage, or `None` at the end of the attempt.
    fn advance(&mut self, attempt: &mut Attempt, stage: Stage) -> Option<Stage> {
        let (logs, now) = (self.storage.logs(), self.cx.now.mono);
        let log = Some(&logs[self.token]).filter(|it| it.is_open() && !it.is_loading())?;
        match stage {
            Stage::Probing(mut inquiry) => match self.ask(attempt, &mut inquiry) {
                None => Some(Stage::Probing(inquiry)),
                Some(Outcome::Found(_, batches) | Outcome::Compacted(batches)) => {
                    Some(Stage::Starting(Some(batches)))
                }
                Some(Outcome::AbsentUntil(end)) => {
                    (!self.give_up(&inquiry, end)?).then_some(Stage::Starting(None))
                }
                Some(Outcome::Unavailable) => None,
            },
            Stage::Starting(_) if logs.space(log.directory()).is_full() => None,
            Stage::Starting(_) if now > attempt.started_at + START_TIMEOUT => None,
            Stage::Starting(_) if !log.has_damaged_segments() => None,
            Stage::Starting(first) => {
                let start = (attempt.damage.start, first.as_ref());
                let has_started = self.storage.start_repair(self.cx, self.token, start);
                attempt.written = has_started.then_some(now..now);
                Some(if has_started { Stage::Writing } else { Stage::Starting(first) })
            }
            Stage::Stalled(at) if now < at => Some(stage),
            Stage::Writing | Stage::Stalled(_) => match log.wanted_range() {
                None => {
                    attempt.written.get_or_insert(now..now).end = now;
                    log.is_repairing().then_some(Stage::Writing)
                }
                Some(wanted) => {
                    let inquiry =
                        Inquiry::new(wanted, self.state, self.cx.setup.node, attempt.source);
                    self.advance(attempt, Stage::Fetching(inquiry))
                }
            },
            Stage::Fetching(it) if log.wanted_range().as_ref() != Some(&it.wanted) => {
                Some(Stage::Writing)
            }
            Stage::Fetching(mut inquiry) => match self.ask(attempt, &mut inquiry) {
                None => Some(Stage::Fetching(inquiry)),
                Some(Outcome::Found(_, batches) | Outcome::Compacted(batches)) => {
                    let logs = self.storage.logs_mut();
                    logs.run(self.cx, self.token, |log, now, effects, events| {
                        log.supply(now, batches, effects, events);
                    });
                    logs.schedule_flush(self.token);
                    Some(Stage::Writing)
                }
                Some(Outcome::AbsentUntil(end)) => {
                    self.give_up(&inquiry, end).map(|_| Stage::Writing)
                }
                Some(Outcome::Unavailable) => self.stall(attempt),
            },
        }
    }

    fn stall(&mut self, attempt: &Attempt) -> Option<Stage> {
        let (logs, now) = (self.storage.logs_mut(), self.cx.now.mono);
        if !attempt.is_hopeless && now < attempt.written.as_ref()?.end + STALL_MAX {
            return Some(Stage::Stalled(now + backoff(0)));
        }
        logs.schedule_flush(self.token);
        logs.run(self.cx, self.token, |log, now, effects, events| {
            log.end_repair_early(now, effects, events).then_some(Stage::Writing)
        })
    }

    fn ask(&mut self, attempt: &mut Attempt, inquiry: &mut Inquiry) -> Option<Outcome> {
        let log = &self.storage.logs()[self.token];
        let outcome = inquiry.advance(self.cx, self.client, log, self.state)?;
        if let Outcome::Found(source, _) = outcome {
            attempt.source = source;
        }
        attempt.is_hopeless = inquiry.is_conclusive
            && matches!(outcome, Outcome::Unavailable | Outcome::AbsentUntil(_));
        Some(outcome)
    }

    /// `None` for corrupt records, which are kept because they are the only copy. Otherwise see
    /// [`commitlog::Log::give_up`].
    fn give_up(&mut self, inquiry: &Inquiry, to: Offset) -> Option<bool> {
        let (logs, from) = (self.storage.logs_mut(), inquiry.wanted.start);
        logs[self.token].missing_until(from)?;
        logs.schedule_flush(self.token);
        let is_done = logs.run(self.cx, self.token, |log, now, effects, events| {
            log.give_up(now, from..to, effects, events)
        });
        if is_done && !inquiry.is_deleted {
            let partition = logs[self.token].partition();
            tracing::error!(%partition, %from, %to, "no replica has these records");
            logs.count_lost(to.0.abs_diff(from.0));
        }
        Some(is_done)
    }

    /// Returns the time of the next attempt, and the failures so far.
    fn finish(&mut self, attempt: &Attempt) -> (Instant, u32) {
        let &Attempt { failures, ref damage, ref written, .. } = attempt;
        let (logs, now) = (self.storage.logs_mut(), self.cx.now.mono);
        logs.request_care(self.token);
        let log = &logs[self.token];
        if !log.is_repairing() && log.damaged_range(failures as usize).as_ref() != Some(damage) {
            return (now, 0);
        }
        let absent = self.state.replicas.iter().find(|id| !is_unfenced(self.cx, **id));
        if failures >= FAILURES_MAX && failures.is_power_of_two() {
            let (partition, from, to) = (log.partition(), damage.start, damage.end);
            let cause = match absent {
                _ if logs.space(log.directory()).is_full() => {
                    "the log directory is full".to_owned()
                }
                Some(id) => format!("broker {id} is down"),
                None if attempt.is_hopeless => "no replica has an intact copy".to_owned(),
                None => "another replica does not serve these records".to_owned(),
            };
            tracing::warn!(%partition, %from, %to, "cannot repair the log yet: {cause}");
        }
        let is_lasting = failures >= FAILURES_MAX && attempt.is_hopeless;
        logs.run(self.cx, self.token, |log, _, effects, _| {
            log.postpone_repair(damage.start, is_lasting, effects);
        });
        if failures >= FAILURES_MAX {
            self.storage.allow_fetching(self.token);
        }
        // Rewrites that keep failing must not keep the disk busy.
        let wasted = written.as_ref().map_or(Duration::ZERO, |it| it.end.since(it.start));
        let pause = backoff(failures).max(wasted.saturating_mul(failures).min(REWRITE_BACKOFF_MAX));
        (now + pause, failures.wrapping_add(1))
    }
}
