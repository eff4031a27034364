//! Repairs the damaged logs of a shard, one segment at a time.
//!
//! | Stage | Waits for | Next |
//! |---|---|---|
//! | `Probing` | the first batches of the damage, so that no rewrite is in vain | `Starting` |
//! | `Starting` | a roll, or the end of a compaction | `Writing` |
//! | `Writing` | the log, which copies its own batches or installs the new segment | `Fetching` |
//! | `Fetching` | the missing batches | `Scanning`, `Filtering`, `Writing` or `Stalled` |
//! | `Scanning` | the tombstones of a replica that has not supplied batches yet | `Writing` |
//! | `Filtering` | the removal of the records that those supersede | `Writing` |
//! | `Stalled` | a backoff, because no replica has supplied the batches | `Fetching` |

use std::ops::Range;

use base::{Duration, Instant, Loan, NodeId, Offset, Random, SortedMap, Token};
use commitlog::{CopiedBatches, CopySpace, DeletedKeys, KeyPass};
use shard_messages::PartitionKey;

use super::repair_fetch::{Absence, Outcome, RepairFetch};
use super::tombstones::{ScanProgress, TombstoneScan};
use super::{Retry, backoff, find, is_unfenced};
use crate::context::Context;
use crate::inter_broker::{Completion, InterBrokerClient};
use crate::logs::{LogManager, ManagedLog};

/// After this many failed attempts in a row, the log stops waiting for its repair.
const FAILURES_MAX: u32 = 4;
/// After this many, in about ten seconds, readers stop waiting at gaps that may be harmless, and
/// consumers at the earliest offset stop waiting for the first records.
const GAP_FAILURES_MAX: u32 = 5;
/// How long incomplete replicas stay out of their ISRs. Each has to catch up afterwards.
const HOLD_MAX: Duration = Duration::from_secs(300);
/// How long a rewrite waits for its next batches, for example during an election or a throttle.
const STALL_MAX: Duration = Duration::from_secs(30);
const REWRITE_BACKOFF_MAX: Duration = Duration::from_secs(600);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// How long an attempt waits for a roll or for the end of a compaction.
const START_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub(super) struct Repairer {
    damaged: SortedMap<PartitionKey, Retry>,
    running: Option<(Attempt, Stage)>,
    wake_at: Option<Instant>,
    /// When all replicas that are held back may fetch.
    release_at: Option<Instant>,
    random: Random,
}

#[derive(Debug)]
struct Attempt {
    key: PartitionKey,
    retry: Retry,
    damage: Range<Offset>,
    started_at: Instant,
    /// The replica that has supplied the latest batches.
    source: NodeId,
    rewrite: Option<Rewrite>,
    /// For a compacted topic, the tombstones of the replicas in `scanned`.
    deleted_keys: Option<DeletedKeys>,
    scanned: Vec<NodeId>,
    hash_seed: u64,
    obstacle: Option<Obstacle>,
    /// `None` while the rewrite has no batches to store.
    space: Option<CopySpace>,
    _permit: Loan,
}

#[derive(Clone, Copy, Debug)]
struct Rewrite {
    started_at: Instant,
    advanced_at: Instant,
}

/// Why the last step of an attempt has failed, if that is more than a missing answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Obstacle {
    NoIntactCopy,
    NoSpace,
}

#[derive(Debug)]
enum Stage {
    Probing(RepairFetch),
    Starting(Option<CopiedBatches>),
    Writing,
    Fetching(RepairFetch),
    Scanning(Box<TombstoneScan>),
    /// The log must still want the same offsets when the pass is complete.
    Filtering(Range<Offset>, Box<KeyPass>),
    Stalled {
        until: Instant,
    },
}

/// What has happened to records that no replica has.
#[derive(Clone, Copy, Debug)]
enum GiveUp {
    /// They are corrupt here, and stay because they are the only copy.
    KeptCorrupt,
    /// Readers skip them from now on.
    Done,
    /// Only a rewrite of their segment can make readers skip them.
    NeedsRewrite,
}

/// What one step of an attempt works with.
struct Step<'a, 'b> {
    cx: &'a mut Context<'b>,
    client: &'a mut InterBrokerClient,
    storage: &'a mut LogManager,
    token: Token,
    state: &'a metadata::Partition,
    /// Whether the step has left work for the next turn.
    has_work: bool,
}

impl Repairer {
    pub(super) fn new(random: Random) -> Self {
        Self { damaged: SortedMap::new(), running: None, wake_at: None, release_at: None, random }
    }

    pub(super) fn add(&mut self, now: Instant, key: PartitionKey) {
        if !self.damaged.contains_key(&key) {
            self.damaged.insert(key, Retry::first(now));
            self.wake_at = Some(now);
            self.release_at.get_or_insert(now + HOLD_MAX);
        }
    }

    pub(super) fn next_timer(&self) -> Option<Instant> {
        Instant::earliest([self.wake_at, self.release_at])
    }

    pub(super) fn on_response(&mut self, completion: Completion) {
        match &mut self.running {
            Some((_, Stage::Probing(it) | Stage::Fetching(it))) => _ = it.on_response(completion),
            Some((_, Stage::Scanning(scan))) => scan.on_response(completion),
            _ => {}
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
                if let Some(token) = storage.logs().find(*key) {
                    storage.allow_fetching(token);
                }
            }
        }
        if self.running.is_none() && self.wake_at.is_some_and(|at| at <= now) {
            self.running = self.next_attempt(cx, storage);
        }
        let Some((mut attempt, stage)) = self.running.take() else { return };
        self.wake_at = Some(now + POLL_INTERVAL);
        let Some((token, state)) = find(cx, storage, attempt.key) else { return };
        let mut step = Step { cx, client, storage, token, state, has_work: false };
        match step.advance(&mut attempt, stage) {
            Some(stage) => self.running = Some((attempt, stage)),
            None => _ = self.damaged.insert(attempt.key, step.finish(&attempt)),
        }
        if step.has_work {
            self.wake_at = Some(now);
        }
    }

    fn next_attempt(&mut self, cx: &Context<'_>, storage: &LogManager) -> Option<(Attempt, Stage)> {
        let now = cx.now.mono;
        let next = Retry::earliest(&self.damaged);
        self.wake_at = next.map(|(_, retry)| retry.due_at);
        let (key, retry) = next.filter(|(_, retry)| retry.due_at <= now)?;
        let found = find(cx, storage, key).map(|(token, state)| (&storage.logs()[token], state));
        let Some((log, state)) = found.filter(|(log, _)| log.has_damaged_segments()) else {
            self.damaged.remove(&key);
            return None;
        };
        if log.is_assessing_damage() {
            self.damaged.insert(key, Retry { due_at: now + POLL_INTERVAL, ..retry });
            return None;
        }
        let Some(_permit) = cx.setup.shared.rewrites.try_borrow(1) else {
            self.wake_at = Some(now + backoff(0));
            return None;
        };
        // This applies if the attempt cannot start, or if its log leaves the shard.
        self.damaged.insert(key, Retry { due_at: now + backoff(0), ..retry.after_failure(now) });
        // Each failure selects the next damaged segment, so that none blocks the others.
        let damage = log.damaged_range(retry.failures as usize)?;
        let stage = match log.may_repair_alone(damage.start) {
            true => Stage::Starting(None),
            false => Stage::Probing(RepairFetch::new(cx, damage.clone(), state, state.leader)),
        };
        let attempt = Attempt {
            key,
            retry,
            damage,
            started_at: now,
            source: state.leader,
            rewrite: None,
            deleted_keys: None,
            scanned: Vec::new(),
            hash_seed: self.random.next_u64(),
            obstacle: None,
            space: None,
            _permit,
        };
        Some((attempt, stage))
    }
}

impl Attempt {
    fn on_progress(&mut self, now: Instant) {
        self.rewrite.get_or_insert(Rewrite { started_at: now, advanced_at: now }).advanced_at = now;
    }
}

/// Each function returns the next stage, or `None` at the end of the attempt.
impl Step<'_, '_> {
    fn advance(&mut self, attempt: &mut Attempt, stage: Stage) -> Option<Stage> {
        let (log, now) = (self.log(), self.cx.now.mono);
        if !log.is_open() || log.is_loading() {
            return None;
        }
        if attempt.space.is_some() && self.storage.logs().needs_room(log.directory()) {
            attempt.obstacle = Some(Obstacle::NoSpace);
            return None;
        }
        let wanted = log.wanted_range();
        match stage {
            Stage::Probing(fetch) => self.probe(attempt, fetch),
            Stage::Starting(first) => self.start(attempt, first),
            Stage::Stalled { until } if now < until => Some(stage),
            Stage::Writing | Stage::Stalled { .. } => match wanted {
                Some(wanted) => self
                    .fetch(attempt, RepairFetch::new(self.cx, wanted, self.state, attempt.source)),
                None => {
                    attempt.on_progress(now);
                    log.is_repairing().then_some(Stage::Writing)
                }
            },
            Stage::Fetching(it) if wanted.as_ref() == Some(&it.wanted) => self.fetch(attempt, it),
            Stage::Scanning(scan) if wanted.is_some() => self.scan(attempt, scan),
            Stage::Filtering(range, pass) if wanted.as_ref() == Some(&range) => {
                Some(self.filter(attempt, range, pass))
            }
            // Retention or a truncation has changed the segment meanwhile.
            Stage::Fetching(_) | Stage::Scanning(_) | Stage::Filtering(..) => Some(Stage::Writing),
        }
    }

    fn log(&self) -> &ManagedLog {
        &self.storage.logs()[self.token]
    }

    fn probe(&mut self, attempt: &mut Attempt, mut fetch: RepairFetch) -> Option<Stage> {
        match self.ask(attempt, &mut fetch) {
            None => Some(Stage::Probing(fetch)),
            Some(Outcome::Found { batches, .. }) => Some(Stage::Starting(Some(batches))),
            Some(Outcome::Absent(absence)) => match self.give_up(fetch.wanted.start, &absence) {
                GiveUp::NeedsRewrite => Some(Stage::Starting(None)),
                GiveUp::KeptCorrupt | GiveUp::Done => None,
            },
            Some(Outcome::NoIntactCopy | Outcome::Undecided) => {
                if attempt.retry.failures >= GAP_FAILURES_MAX {
                    self.serve_intact_records();
                }
                None
            }
        }
    }

    fn serve_intact_records(&mut self) {
        let log = &mut self.storage.logs_mut()[self.token];
        let from = log.log_start_offset();
        if log.set_without_source(true)
            && let Some(to) = log.first_intact_for(from)
        {
            tracing::warn!(
                partition = %log.partition(), %from, %to,
                "no live replica has the first records; new consumers skip them"
            );
        }
    }

    fn start(&mut self, attempt: &mut Attempt, first: Option<CopiedBatches>) -> Option<Stage> {
        let (log, now) = (self.log(), self.cx.now.mono);
        if now > attempt.started_at + START_TIMEOUT || !log.has_damaged_segments() {
            return None;
        }
        self.reserve(attempt, log.repair_bytes(&attempt.damage, first.as_ref()))?;
        if !self.storage.start_repair(self.cx, self.token, (attempt.damage.start, first.as_ref())) {
            return Some(Stage::Starting(first));
        }
        attempt.on_progress(now);
        Some(Stage::Writing)
    }

    /// Reserves disk space, unless the attempt has done so. `None` if there is too little. Marking
    /// a gap takes none, and its readers must not wait for a margin.
    fn reserve(&self, attempt: &mut Attempt, bytes: u64) -> Option<()> {
        let (logs, directory) = (self.storage.logs(), self.log().directory());
        if bytes > 0 && attempt.space.is_none() {
            attempt.space = logs.reserve_for_copy(directory, bytes);
        }
        let has_room = !logs.space(directory).is_full() && (bytes == 0 || attempt.space.is_some());
        if !has_room {
            attempt.obstacle = Some(Obstacle::NoSpace);
        }
        has_room.then_some(())
    }

    fn fetch(&mut self, attempt: &mut Attempt, mut fetch: RepairFetch) -> Option<Stage> {
        match self.ask(attempt, &mut fetch) {
            None => Some(Stage::Fetching(fetch)),
            Some(Outcome::Found { batches, .. }) => {
                self.reserve(attempt, self.log().repair_bytes(&fetch.wanted, Some(&batches)))?;
                Some(self.take(attempt, fetch.wanted, batches))
            }
            Some(Outcome::Absent(absence)) => match self.give_up(fetch.wanted.start, &absence) {
                GiveUp::Done | GiveUp::NeedsRewrite => Some(Stage::Writing),
                GiveUp::KeptCorrupt => None,
            },
            Some(Outcome::NoIntactCopy | Outcome::Undecided) => self.stall(attempt),
        }
    }

    /// Passes on the batches of `attempt.source`, unless its tombstones are still unknown.
    fn take(&mut self, attempt: &mut Attempt, wanted: Range<Offset>, copy: CopiedBatches) -> Stage {
        if !copy.is_empty() && !attempt.scanned.contains(&attempt.source) {
            let (log, now) = (self.log(), self.cx.now);
            let offsets = wanted.start..log.last_stable_offset().max(wanted.end);
            if attempt.deleted_keys.is_none() {
                attempt.deleted_keys = log.deleted_keys(now, &offsets, attempt.hash_seed);
            }
            if attempt.deleted_keys.is_some() {
                self.has_work = true;
                let scan = TombstoneScan::new(now.mono, attempt.source, offsets);
                return Stage::Scanning(Box::new(scan));
            }
        }
        self.filter(attempt, wanted, Box::new(KeyPass::new(copy)))
    }

    fn scan(&mut self, attempt: &mut Attempt, mut scan: Box<TombstoneScan>) -> Option<Stage> {
        let (log, keys) = (&self.storage.logs()[self.token], attempt.deleted_keys.as_mut()?);
        let progress = scan.advance(self.cx, self.client, (log, self.state), keys);
        let is_incomplete = keys.is_full();
        match progress {
            ScanProgress::Waiting => {}
            ScanProgress::Working => self.has_work = true,
            ScanProgress::Failed if !self.may_stall(attempt) => return self.stall(attempt),
            ScanProgress::Failed => scan.pause_until(self.cx.now.mono + backoff(0)),
            ScanProgress::Complete => {
                if is_incomplete {
                    let (partition, source) = (log.partition(), scan.source);
                    tracing::warn!(
                        %partition, %source,
                        "the replica has too many old tombstones; the repair may restore \
                         deleted keys"
                    );
                }
                attempt.scanned.push(scan.source);
                attempt.on_progress(self.cx.now.mono);
                return Some(Stage::Writing);
            }
        }
        if scan.take_progress() {
            attempt.on_progress(self.cx.now.mono);
        }
        Some(Stage::Scanning(scan))
    }

    fn filter(
        &mut self,
        attempt: &Attempt,
        wanted: Range<Offset>,
        mut pass: Box<KeyPass>,
    ) -> Stage {
        if attempt.deleted_keys.as_ref().is_some_and(|keys| !keys.remove_from(&mut pass)) {
            self.has_work = true;
            return Stage::Filtering(wanted, pass);
        }
        let (logs, batches) = (self.storage.logs_mut(), pass.into_batches());
        assert!(
            batches.is_empty()
                || attempt.deleted_keys.is_none()
                || attempt.scanned.contains(&attempt.source),
            "a compacted log takes batches only from a replica whose tombstones it has read"
        );
        logs.run(self.cx, self.token, |log, now, effects, events| {
            log.supply(now, batches, effects, events);
        });
        logs.schedule_flush(self.token);
        Stage::Writing
    }

    fn may_stall(&self, attempt: &Attempt) -> bool {
        let is_recent = |it: Rewrite| self.cx.now.mono < it.advanced_at + STALL_MAX;
        attempt.obstacle.is_none() && attempt.rewrite.is_some_and(is_recent)
    }

    /// Waits for a replica, or else installs the batches so far if that hides no damage.
    fn stall(&mut self, attempt: &Attempt) -> Option<Stage> {
        if self.may_stall(attempt) {
            return Some(Stage::Stalled { until: self.cx.now.mono + backoff(0) });
        }
        let logs = self.storage.logs_mut();
        logs.schedule_flush(self.token);
        logs.run(self.cx, self.token, |log, now, effects, events| {
            log.end_repair_early(now, effects, events).then_some(Stage::Writing)
        })
    }

    /// `None` while a request is in flight.
    fn ask(&mut self, attempt: &mut Attempt, fetch: &mut RepairFetch) -> Option<Outcome> {
        let log = &self.storage.logs()[self.token];
        let outcome = fetch.advance(self.cx, self.client, log, self.state)?;
        attempt.obstacle = match &outcome {
            Outcome::Found { source, batches } => {
                attempt.source = *source;
                let is_confirmed = !batches.is_empty() && log.is_doubtful(fetch.wanted.start);
                self.storage.logs_mut()[self.token].set_without_source(false);
                if is_confirmed {
                    self.storage.logs_mut()[self.token].confirm_gap(fetch.wanted.start);
                    self.storage.logs_mut().on_integrity_changed(self.token);
                }
                None
            }
            Outcome::Absent(_) | Outcome::NoIntactCopy => Some(Obstacle::NoIntactCopy),
            Outcome::Undecided => None,
        };
        Some(outcome)
    }

    fn give_up(&mut self, from: Offset, absence: &Absence) -> GiveUp {
        let (node, to) = (self.cx.setup.node, absence.until);
        assert!(
            self.state.replicas.iter().all(|id| *id == node || absence.replicas.contains(id)),
            "records are given up only after every replica has answered"
        );
        if self.log().missing_until(from).is_none() {
            return GiveUp::KeptCorrupt;
        }
        let is_doubtful = self.log().is_doubtful(from);
        let logs = self.storage.logs_mut();
        logs.schedule_flush(self.token);
        if !logs.run(self.cx, self.token, |log, now, effects, events| {
            log.give_up(now, from..to, effects, events)
        }) {
            return GiveUp::NeedsRewrite;
        }
        let partition = logs[self.token].partition();
        if is_doubtful {
            tracing::warn!(%partition, %from, %to, "all replicas have this gap; readers skip it");
        } else if !absence.was_deleted {
            tracing::error!(%partition, %from, %to, "no replica has these records");
            logs.count_lost(to.0.abs_diff(from.0));
        }
        GiveUp::Done
    }

    /// Ends the attempt, and returns the next one.
    fn finish(&mut self, attempt: &Attempt) -> Retry {
        let (failures, now) = (attempt.retry.failures, self.cx.now.mono);
        self.storage.logs_mut().on_integrity_changed(self.token);
        let (log, damage) = (self.log(), &attempt.damage);
        if !log.is_repairing() && log.damaged_range(failures as usize).as_ref() != Some(damage) {
            return Retry::first(now);
        }
        let has_failed = failures >= FAILURES_MAX;
        if has_failed && failures.is_power_of_two() {
            self.report_failure(attempt);
        }
        let is_lasting = has_failed && attempt.obstacle == Some(Obstacle::NoIntactCopy);
        self.storage.logs_mut().run(self.cx, self.token, |log, _, effects, _| {
            log.postpone_repair(damage.start, is_lasting, effects);
        });
        if has_failed {
            self.storage.allow_fetching(self.token);
        }
        let log = &mut self.storage.logs_mut()[self.token];
        if failures >= GAP_FAILURES_MAX && log.tolerate_gaps() {
            let partition = log.partition();
            tracing::warn!(%partition, "cannot compare a gap with every replica; readers skip it");
        }
        // Rewrites that keep failing must not keep the disk busy.
        let wasted =
            attempt.rewrite.map_or(Duration::ZERO, |it| it.advanced_at.since(it.started_at));
        let retry = attempt.retry.after_failure(now);
        let paused_until = now + wasted.saturating_mul(failures).min(REWRITE_BACKOFF_MAX);
        Retry { due_at: retry.due_at.max(paused_until), ..retry }
    }

    fn report_failure(&self, attempt: &Attempt) {
        let absent = self.state.replicas.iter().find(|id| !is_unfenced(self.cx, **id));
        let cause = match (attempt.obstacle, absent) {
            (Some(Obstacle::NoSpace), _) => "the log directory has too little space".to_owned(),
            (_, Some(id)) => format!("broker {id} is down"),
            (Some(Obstacle::NoIntactCopy), None) => "no replica has an intact copy".to_owned(),
            (None, None) => "another replica does not serve these records".to_owned(),
        };
        let (partition, from, to) =
            (self.log().partition(), attempt.damage.start, attempt.damage.end);
        tracing::warn!(%partition, %from, %to, "cannot repair the log yet: {cause}");
    }
}
