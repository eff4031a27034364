//! Runs the checks that are due, the most urgent first, and beside them the background scrub.

use base::{Duration, Instant, Offset, Random, SortedMap, SortedSet, millis};
use bytes::Bytes;
use commitlog::{CheckReason, SegmentCheck};
use io_api::{FileEffect, FileSlice, IoResult, OPERATION_BYTES_MIN, WorkClass};
use shard_messages::PartitionKey;

use crate::context::Context;
use crate::files::FileStep;
use crate::logs::LogSet;
use crate::setup::Setup;

/// The wait for a log whose files are being renamed, or for a budget that is in debt.
const BUSY_BACKOFF: Duration = Duration::from_millis(100);
/// The first pass leaves the disks to recovery and to replicas that catch up.
const FIRST_PASS_DELAY: Duration = Duration::from_secs(600);
/// A reader that keeps failing for another reason has its segment checked only this often.
const SUSPICION_BACKOFF: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub(super) struct Checker {
    due: SortedSet<(CheckReason, PartitionKey)>,
    /// Logs that could not start their checks. They return when no other is due.
    postponed: SortedSet<(CheckReason, PartitionKey)>,
    /// The suspected segments that were intact, and until when that holds.
    cleared: SortedMap<(PartitionKey, Offset), Instant>,
    urgent: Reader,
    scrub: Reader,
    /// The rest of the scrub's pass, last first, each with the offset from which it continues.
    pass: Vec<(PartitionKey, Offset)>,
    next_pass_at: Option<Instant>,
    random: Random,
}

/// Runs one check at a time, within the node's ceiling and the budget of the log directory.
#[derive(Debug)]
struct Reader {
    check: Option<(PartitionKey, SegmentCheck)>,
    is_reading: bool,
    /// `None` without work.
    resume_at: Option<Instant>,
}

impl Checker {
    pub(super) fn new(setup: &Setup, random: Random) -> Self {
        let reader = |resume_at| Reader { check: None, is_reading: false, resume_at };
        let is_scrubbing = setup.config.simple.corelane_log_scrub_rate > 0;
        Self {
            due: SortedSet::new(),
            postponed: SortedSet::new(),
            cleared: SortedMap::new(),
            urgent: reader(None),
            scrub: reader(is_scrubbing.then_some(Instant::ZERO)),
            pass: Vec::new(),
            next_pass_at: None,
            random,
        }
    }

    pub(super) fn add(&mut self, now: Instant, reason: CheckReason, key: PartitionKey) {
        self.due.insert((reason, key));
        self.urgent.resume_at.get_or_insert(now);
    }

    pub(super) fn on_read(&mut self, is_scrub: bool, result: IoResult<Bytes>) {
        let reader = if is_scrub { &mut self.scrub } else { &mut self.urgent };
        reader.is_reading = false;
        reader.check.as_mut().expect("a check outlasts its read").1.on_read(result);
    }

    pub(super) fn next_timer(&self) -> Option<Instant> {
        Instant::earliest([self.urgent.next_timer(), self.scrub.next_timer()])
    }

    pub(super) fn advance(&mut self, cx: &mut Context<'_>, logs: &mut LogSet) {
        let now = cx.now.mono;
        if self.urgent.next_timer().is_some_and(|at| at <= now) {
            self.choose_urgent(now, logs);
            if let Some((key, check)) = &self.urgent.check
                && check.reason() == CheckReason::Suspicion
                && check.next_read().is_none()
                && check.is_clean()
            {
                self.cleared.retain(|_, until| now < *until);
                self.cleared.insert((*key, check.base()), now + SUSPICION_BACKOFF);
            }
            self.urgent.advance(cx, logs);
        }
        if self.scrub.next_timer().is_some_and(|at| at <= now) {
            if self.scrub.check.is_none() {
                self.choose_scrubbed(cx, logs);
            }
            self.scrub.advance(cx, logs);
        }
    }

    fn choose_urgent(&mut self, now: Instant, logs: &mut LogSet) {
        let first = self.due.first().map(|(reason, _)| *reason);
        let running = &mut self.urgent.check;
        if let Some((key, check)) = running.take_if(|it| first.is_some_and(|f| f < it.1.reason())) {
            self.due.insert((check.reason(), key));
        }
        while running.is_none() {
            let Some((_, key)) = self.due.pop_first() else {
                self.due = std::mem::take(&mut self.postponed);
                self.urgent.resume_at = (!self.due.is_empty()).then_some(now + BUSY_BACKOFF);
                return;
            };
            let Some(token) = logs.find(key) else { continue };
            let Some((reason, base)) = logs[token].due_check() else { continue };
            let is_cleared = self.cleared.get(&(key, base)).is_some_and(|until| now < *until);
            if reason == CheckReason::Suspicion && is_cleared {
                logs[token].dismiss_suspicion(base);
                logs.on_integrity_changed(token);
                continue;
            }
            match logs[token].start_check(reason, base) {
                Some(check) => *running = Some((key, check)),
                None => _ = self.postponed.insert((reason, key)),
            }
        }
    }

    fn choose_scrubbed(&mut self, cx: &Context<'_>, logs: &LogSet) {
        let now = cx.now.mono;
        if let Some((key, from)) = self.pass.pop() {
            let check =
                logs.find(key).and_then(|it| logs[it].start_check(CheckReason::Scrub, from));
            self.pass.extend(check.as_ref().map(|it| (key, it.base().plus(1))));
            self.scrub.check = check.map(|check| (key, check));
            return;
        }
        let interval = millis(cx.setup.config.simple.corelane_log_scrub_interval_ms);
        let at = *self.next_pass_at.get_or_insert(now + interval.min(FIRST_PASS_DELAY));
        self.scrub.resume_at = Some(at);
        if at <= now {
            self.next_pass_at = Some(now + interval);
            self.plan_pass(logs);
        }
    }

    /// A pass starts at a random byte and wraps around. So every segment is reached even if the
    /// node always restarts before a pass ends.
    fn plan_pass(&mut self, logs: &LogSet) {
        let open = logs.iter().filter(|(token, log)| logs.is_current(*token) && log.is_open());
        let open = Vec::from_iter(open.map(|(_, log)| (log, log.size_bytes())));
        let mut skipped = self.random.below(open.iter().map(|it| it.1).sum::<u64>().max(1));
        let is_first =
            |(_, size): &(_, u64)| skipped.checked_sub(*size).map(|it| skipped = it).is_none();
        let Some(first) = open.iter().position(is_first) else { return };
        self.pass.extend(open.iter().map(|(log, _)| (log.key(), Offset(0))));
        self.pass.rotate_left(first);
        let (log, _) = open[first];
        let start = log.local_log_start_offset();
        let within = self.random.below(log.end_offset().0.abs_diff(start.0).max(1));
        self.pass.push((log.key(), start.plus(within.cast_signed())));
    }
}

impl Reader {
    fn next_timer(&self) -> Option<Instant> {
        self.resume_at.filter(|_| !self.is_reading)
    }

    fn advance(&mut self, cx: &mut Context<'_>, logs: &mut LogSet) {
        let Some((key, check)) = self.check.take() else { return };
        let Some(token) = logs.find(key) else { return };
        let Some(FileSlice { file, position, length }) = check.next_read() else {
            logs[token].finish_check(&check);
            return logs.on_integrity_changed(token);
        };
        let (now, check_reason) = (cx.now.mono, check.reason());
        let is_scrub = check_reason == CheckReason::Scrub;
        self.check = Some((key, check));
        let shared = &cx.setup.shared;
        let (class, ceiling) = match check_reason {
            CheckReason::Scrub => (WorkClass::Checks, &shared.scrub),
            CheckReason::Unverified => (WorkClass::Checks, &shared.verification),
            _ => (WorkClass::Repairs, &shared.repairs),
        };
        let account = shared.logs.account(logs[token].directory(), class);
        // A shard that joined a long queue for the budget would hold up its more urgent checks.
        // The checks that nothing waits for also leave the disks to the logs that are opening.
        if class == WorkClass::Checks
            && (account.delay(now) > BUSY_BACKOFF || logs.is_any_loading())
        {
            self.resume_at = Some(now + BUSY_BACKOFF);
            return;
        }
        let bytes = OPERATION_BYTES_MIN.max(length as usize);
        let delay = ceiling.record(now, bytes).max(account.charge(now, bytes));
        (self.is_reading, self.resume_at) = (true, Some(now + delay));
        let read = FileEffect::Read { token: is_scrub, file, position, length };
        cx.files.file(cx.effects, read, |is_scrub| FileStep::Check { is_scrub });
    }
}
