//! Repairs the damaged logs of a shard, one segment at a time.

use std::ops::Range;

use base::{Duration, Instant, NodeId, Offset, SortedMap, Token};
use commitlog::CopiedBatches;
use shard_messages::PartitionKey;

use super::inquiry::{Inquiry, Outcome};
use super::succession::Succession;
use crate::context::Context;
use crate::inter_broker::{Completion, InterBrokerClient};
use crate::logs::LogManager;

/// The pause after a failed attempt doubles between these.
const BACKOFF_MIN: Duration = Duration::from_millis(250);
const BACKOFF_MAX: Duration = Duration::from_secs(16);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// How long an attempt waits for a roll or for the end of a compaction.
const START_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub(super) struct Repairer {
    /// For each damaged log, when its next attempt is due, and how many in a row have failed.
    damaged: SortedMap<PartitionKey, (Instant, u32)>,
    running: Option<(Attempt, Stage)>,
    wake_at: Option<Instant>,
}

#[derive(Debug)]
struct Attempt {
    key: PartitionKey,
    failures: u32,
    damage: Range<Offset>,
    started_at: Instant,
    /// The replica that has supplied the latest batches.
    source: NodeId,
}

#[derive(Debug)]
enum Stage {
    /// Finds out whether a rewrite can succeed.
    Probing(Inquiry),
    Starting(Option<CopiedBatches>),
    /// The log copies its own batches, or installs the new segment.
    Writing,
    Fetching(Inquiry),
}

/// What one step of an attempt works with.
struct Step<'a, 'b> {
    cx: &'a mut Context<'b>,
    client: &'a mut InterBrokerClient,
    storage: &'a mut LogManager,
    succession: &'a mut Succession,
    token: Token,
    state: &'a metadata::Partition,
}

impl Repairer {
    pub(super) fn add(&mut self, now: Instant, key: PartitionKey) {
        if !self.damaged.contains_key(&key) {
            self.damaged.insert(key, (now, 0));
            self.wake_at = Some(now);
        }
    }

    pub(super) fn next_timer(&self) -> Option<Instant> {
        self.wake_at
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
        succession: &mut Succession,
    ) {
        let now = cx.now.mono;
        if self.running.is_none() && self.wake_at.is_some_and(|at| at <= now) {
            self.running = self.next_attempt(cx, storage);
        }
        let Some((mut attempt, stage)) = self.running.take() else { return };
        self.wake_at = Some(now + POLL_INTERVAL);
        let Some((token, state)) = find(cx, storage, attempt.key) else { return };
        let mut step = Step { cx, client, storage, succession, token, state };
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
        self.damaged.insert(key, (now + BACKOFF_MIN, failures.wrapping_add(1)));
        let damage = log.damaged_range(failures as usize)?;
        let stage = match log.may_repair_alone(damage.start) {
            true => Stage::Starting(None),
            false => {
                Stage::Probing(Inquiry::new(damage.clone(), state, cx.setup.node, state.leader))
            }
        };
        Some((Attempt { key, failures, damage, started_at: now, source: state.leader }, stage))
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
                Some(Outcome::Found(_, batches)) => Some(Stage::Starting(Some(batches))),
                Some(Outcome::AbsentUntil(end)) => {
                    (!self.give_up(inquiry.wanted.start..end)?).then_some(Stage::Starting(None))
                }
                Some(Outcome::Unavailable) => None,
            },
            Stage::Starting(_) if logs.space(log.directory()).is_full() => None,
            Stage::Starting(_) if now > attempt.started_at + START_TIMEOUT => None,
            Stage::Starting(_) if !log.has_damaged_segments() => None,
            Stage::Starting(first) => {
                let start = (attempt.damage.start, first.as_ref());
                let has_started = self.storage.start_repair(self.cx, self.token, start);
                Some(if has_started { Stage::Writing } else { Stage::Starting(first) })
            }
            Stage::Writing => match log.wanted_range() {
                None => log.is_repairing().then_some(Stage::Writing),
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
                Some(Outcome::Found(_, batches)) => {
                    let logs = self.storage.logs_mut();
                    logs.run(self.cx, self.token, |log, now, effects, events| {
                        log.supply(now, batches, effects, events);
                    });
                    logs.schedule_flush(self.token);
                    Some(Stage::Writing)
                }
                Some(Outcome::AbsentUntil(end)) => {
                    self.give_up(inquiry.wanted.start..end).map(|_| Stage::Writing)
                }
                Some(Outcome::Unavailable) => None,
            },
        }
    }

    /// A replica that has what this one lacks is the better leader.
    fn ask(&mut self, attempt: &mut Attempt, inquiry: &mut Inquiry) -> Option<Outcome> {
        let log = &self.storage.logs()[self.token];
        let outcome = inquiry.advance(self.cx, self.client, log, self.state)?;
        if let Outcome::Found(source, _) = outcome {
            attempt.source = source;
            self.succession.hand_over(self.cx, attempt.key, self.state, source);
        }
        Some(outcome)
    }

    /// `None` for corrupt records, which are kept because they are the only copy. Otherwise see
    /// [`commitlog::Log::give_up`].
    fn give_up(&mut self, offsets: Range<Offset>) -> Option<bool> {
        let logs = self.storage.logs_mut();
        logs[self.token].missing_until(offsets.start)?;
        logs.schedule_flush(self.token);
        Some(logs.run(self.cx, self.token, |log, now, effects, events| {
            log.give_up(now, offsets, effects, events)
        }))
    }

    /// Returns the time of the next attempt, and the failures so far.
    fn finish(&mut self, attempt: &Attempt) -> (Instant, u32) {
        let &Attempt { key, failures, ref damage, started_at, .. } = attempt;
        let (logs, now) = (self.storage.logs_mut(), self.cx.now.mono);
        logs.request_care(self.token);
        let log = &logs[self.token];
        if !log.is_repairing() && log.damaged_range(failures as usize).as_ref() != Some(damage) {
            return (now, 0);
        }
        if failures >= 4 && failures.is_power_of_two() {
            let (partition, offset) = (log.partition(), damage.start);
            tracing::warn!(%partition, %offset, "cannot repair the log yet; retrying");
        }
        // Followers cannot copy a batch that was damaged before its commit. Another leader
        // continues without it.
        let other = self.state.isr.iter().find(|it| **it != self.cx.setup.node);
        if let Some(other) = other.filter(|_| damage.start >= log.high_watermark()) {
            self.succession.hand_over(self.cx, key, self.state, *other);
        }
        logs.run(self.cx, self.token, |log, _, effects, _| log.postpone_repair(effects));
        let backoff = (BACKOFF_MIN * (1 << failures.min(8))).min(BACKOFF_MAX);
        // Rewrites that keep failing must not keep the disk busy.
        (now + backoff.max(now.since(started_at) * failures.min(100)), failures.wrapping_add(1))
    }
}

fn find<'a>(
    cx: &Context<'a>,
    storage: &LogManager,
    key: PartitionKey,
) -> Option<(Token, &'a metadata::Partition)> {
    Some((storage.logs().find(key)?, cx.image?.partition(key.topic, key.partition)?))
}
