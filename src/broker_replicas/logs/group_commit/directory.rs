//! One shard's logs in one log directory: which of them wait for a round or a sync, and which
//! still depend on the journal.

use std::collections::VecDeque;
use std::sync::Arc;

use base::{Duration, Instant, Locked, Random, Set, Token};
use commitlog::{JournalBlock, JournalStep, MarkerId, PendingEntry, SyncNeed};
use io_api::{FileEffect, IoResult, Tunable, Tuning};
use shard_messages::{DiskSpace, Request};

use crate::budgets::rounds::{CROWD_LOGS, Caller, LogCounts, Outcomes, Rounds, Route, Usage};
use crate::context::Context;
use crate::files::{FileStep, ReplicaStep};
use crate::logs::log_set::LogSet;
use crate::logs::managed_log::ManagedLog;

/// A shard's logs that sync their segments at a time for an acknowledgement.
const SYNCING_LOGS_MAX: Tunable = Tunable::new("syncing logs", 1, 16);
/// After this wait for another shard's round, logs also sync their segments: it may be stuck.
pub(super) const ROUND_WAIT_MS_MAX: Tunable = Tunable::new("wait for a round", 1, 1_000);

#[derive(Debug)]
pub(super) struct DirectoryCommit {
    index: u16,
    pub(super) rounds: Arc<Locked<Rounds>>,
    /// The logs that wait for an entry, and for a sync of their own. Each is in one queue.
    for_round: VecDeque<Token>,
    for_sync: VecDeque<Token>,
    queued: Set<Token>,
    syncing: Vec<Token>,
    /// The entries in rounds that have not ended, oldest first. The size of a round limits them.
    entries: VecDeque<RoundEntry>,
    /// How many of the first of those are overdue.
    overdue: usize,
    /// The oldest entries of the logs, by journal position. Some are no longer needed.
    needed: VecDeque<(u64, Token)>,
    /// Those that precede `needed`, and whose logs are being synced.
    releasing: Vec<(u64, Token)>,
    /// The last report to `rounds`. A turn that changes nothing does not take the lock.
    reported: Option<(Usage, DiskSpace)>,
    /// Whether this shard has an effect of the journal in flight.
    is_writing: bool,
    round_started_at: Option<Instant>,
    postponed_until: Option<Instant>,
    has_failed: bool,
    random: Random,
    tuning: Tuning,
}

#[derive(Clone, Copy, Debug)]
struct RoundEntry {
    log: Token,
    entry: PendingEntry,
    round: u64,
    deadline: Instant,
}

impl DirectoryCommit {
    pub(super) fn new(
        index: u16,
        rounds: Arc<Locked<Rounds>>,
        random: Random,
        tuning: Tuning,
    ) -> Self {
        Self {
            index,
            rounds,
            for_round: VecDeque::new(),
            for_sync: VecDeque::new(),
            queued: Set::default(),
            syncing: Vec::new(),
            entries: VecDeque::new(),
            overdue: 0,
            needed: VecDeque::new(),
            releasing: Vec::new(),
            reported: None,
            is_writing: false,
            round_started_at: None,
            postponed_until: None,
            has_failed: false,
            random,
            tuning,
        }
    }

    pub(super) fn round_started_at(&self) -> Option<Instant> {
        self.round_started_at
    }

    pub(super) fn next_timer(&self) -> Option<Instant> {
        Instant::earliest([self.postponed_until, self.deadline()]).filter(|_| !self.has_failed)
    }

    pub(super) fn enqueue(&mut self, token: Token, need: Option<SyncNeed>) {
        match need.filter(|_| self.queued.insert(token)) {
            Some(SyncNeed::Entry) => self.for_round.push_back(token),
            Some(SyncNeed::Segment) => self.for_sync.push_back(token),
            None => {}
        }
    }

    #[inline(never)]
    pub(super) fn advance(
        &mut self,
        cx: &mut Context<'_>,
        logs: &mut LogSet,
        is_cpu_saturated: bool,
    ) {
        if self.has_failed {
            return;
        }
        let (shard, now, index) = (cx.setup.shard, cx.now.mono, self.index);
        let caller = Caller { shard, now, space: logs.space(index), is_cpu_saturated };
        if self.next_timer().is_some_and(|at| at <= now) {
            self.reported = None;
            self.expire_entries(now, logs);
        }
        self.syncing.retain(|it| log_in(logs, index, *it).is_some_and(|log| log.is_syncing()));
        self.forget_unneeded(logs);
        while !self.for_round.is_empty() || self.can_sync() {
            let usage = self.usage();
            self.reported = None;
            match self.rounds.with(|it| it.route(caller, usage)) {
                Route::Journal(block) => self.use_journal(cx, logs, block),
                Route::Segments => {
                    self.for_sync.append(&mut self.for_round);
                    while let Some(token) = self.next_to_sync() {
                        self.sync(cx, logs, token, None);
                    }
                }
                Route::Offline => return self.fail(),
            }
        }
        while self.reported != Some((self.usage(), caller.space)) {
            self.report(cx, logs, caller);
        }
    }

    /// Takes the outcome of the journal's effect, and returns its error.
    pub(super) fn on_file(
        &mut self,
        cx: &mut Context<'_>,
        logs: &mut LogSet,
        outcome: (JournalStep, IoResult<()>),
    ) -> IoResult<()> {
        let (writer, mut notified) = ((cx.setup.shard, cx.now.mono), Vec::new());
        let (result, outcomes) =
            self.rounds.with(|it| (it.on_file(writer, outcome, &mut notified), it.outcomes()));
        for shard in notified {
            cx.request(shard, Token::NONE, Request::Journal(self.index));
        }
        self.is_writing = false;
        let result = result.map(|next| self.submit(cx, next));
        if !self.is_writing {
            self.end_rounds(cx, logs, outcomes);
        }
        result
    }

    pub(super) fn on_notified(&mut self, cx: &mut Context<'_>, logs: &mut LogSet) {
        let outcomes = self.rounds.with(|it| it.on_notified(cx.setup.shard));
        self.end_rounds(cx, logs, outcomes);
    }

    pub(super) fn fail(&mut self) {
        self.rounds.with(Rounds::fail);
        (self.has_failed, self.entries, self.overdue) = (true, VecDeque::new(), 0);
    }

    /// Copies the entries and computes their CRCs outside the lock.
    fn use_journal(&mut self, cx: &mut Context<'_>, logs: &mut LogSet, mut block: JournalBlock) {
        let mut added = Vec::new();
        while let Some(token) = self.for_round.pop_front() {
            if let Some(entry) = self.add_entry(logs, token, &mut block) {
                self.queued.remove(&token);
                added.push((token, entry));
            } else {
                self.for_sync.push_back(token);
            }
        }
        while let Some(token) = self.next_to_sync() {
            if let Some(entry) = self.add_entry(logs, token, &mut block) {
                added.push((token, entry));
            } else {
                let marker = MarkerId(self.random.next_u64());
                self.sync(cx, logs, token, Some(marker));
            }
        }
        if added.is_empty() {
            return;
        }
        let round = self.rounds.with(|it| it.add(cx.setup.shard, block));
        let deadline =
            cx.now.mono + Duration::from_millis(ROUND_WAIT_MS_MAX.get(self.tuning).into());
        for (log, entry) in added {
            match round {
                Some(round) => self.entries.push_back(RoundEntry { log, entry, round, deadline }),
                None => self.give_up(logs, log),
            }
        }
        self.expire_entries(cx.now.mono, logs);
    }

    fn add_entry(
        &mut self,
        logs: &mut LogSet,
        token: Token,
        block: &mut JournalBlock,
    ) -> Option<PendingEntry> {
        self.need_of(logs, token).filter(|need| *need == SyncNeed::Entry)?;
        let entry = logs[token].add_to_journal(block)?;
        self.needed.extend(entry.is_oldest().then_some((block.position(), token)));
        Some(entry)
    }

    fn can_sync(&self) -> bool {
        !self.for_sync.is_empty() && self.syncing.len() < SYNCING_LOGS_MAX.count(self.tuning)
    }

    fn next_to_sync(&mut self) -> Option<Token> {
        let token = self.can_sync().then(|| self.for_sync.pop_front())??;
        self.queued.remove(&token);
        Some(token)
    }

    fn sync(
        &mut self,
        cx: &mut Context<'_>,
        logs: &mut LogSet,
        token: Token,
        marker: Option<MarkerId>,
    ) {
        if self.need_of(logs, token).is_some() {
            logs.run(cx, token, |log, _, effects, _| {
                log.sync_segment(effects);
                if let Some(marker) = marker {
                    log.join_journal(marker, effects);
                }
            });
            self.syncing.extend((!self.syncing.contains(&token)).then_some(token));
        }
    }

    fn report(&mut self, cx: &mut Context<'_>, logs: &mut LogSet, caller: Caller) {
        let usage = self.usage();
        let (duties, started_at) =
            self.rounds.with(|it| (it.advance(caller, usage), it.started_at()));
        self.reported = Some((usage, caller.space));
        (self.round_started_at, self.postponed_until) = (started_at, duties.postponed_until);
        self.submit(cx, duties.effect);
        match duties.releaser {
            Some(shard) if shard != caller.shard => {
                cx.request(shard, Token::NONE, Request::Journal(self.index));
            }
            Some(_) => {
                let oldest = self.needed.pop_front().expect("the usage has named it");
                logs.run(cx, oldest.1, |log, _, effects, _| log.sync_segment(effects));
                self.releasing.push(oldest);
                self.forget_unneeded(logs);
                self.reported = None;
            }
            None => {}
        }
    }

    fn end_rounds(&mut self, cx: &mut Context<'_>, logs: &mut LogSet, outcomes: Outcomes) {
        self.reported = None;
        while let Some(&RoundEntry { log, entry, round, .. }) = self.entries.front()
            && round <= outcomes.ended
        {
            self.entries.pop_front();
            self.overdue = self.overdue.saturating_sub(1);
            if round <= outcomes.refused {
                self.give_up(logs, log);
            } else if logs.get(log).is_some() {
                logs.run(cx, log, |log, _, effects, events| {
                    log.on_journaled(entry, effects, events)
                });
                self.enqueue(log, self.need_of(logs, log));
            }
        }
    }

    /// No entry can overtake the oldest, so all share its deadline. The writer itself waits only
    /// for the disk, which further syncs would not make faster.
    fn deadline(&self) -> Option<Instant> {
        let oldest = self.entries.front()?;
        (!self.is_writing && self.overdue < self.entries.len()).then_some(oldest.deadline)
    }

    /// Overdue entries stay, because on a slow disk their round ends before most of the syncs.
    fn expire_entries(&mut self, now: Instant, logs: &mut LogSet) {
        while self.deadline().is_some_and(|at| at <= now) {
            self.give_up(logs, self.entries[self.overdue].log);
            self.overdue += 1;
        }
    }

    fn give_up(&mut self, logs: &mut LogSet, token: Token) {
        if log_in(logs, self.index, token).is_some() {
            logs[token].stop_awaiting_journal();
            self.enqueue(token, logs[token].sync_need());
        }
    }

    fn forget_unneeded(&mut self, logs: &LogSet) {
        let is_needed = |&(position, token): &(u64, Token)| {
            let oldest = log_in(logs, self.index, token).and_then(|log| log.oldest_journal_entry());
            oldest.is_some_and(|oldest| oldest <= position)
        };
        self.releasing.retain(is_needed);
        while self.needed.front().is_some_and(|it| !is_needed(it)) {
            self.needed.pop_front();
        }
    }

    fn usage(&self) -> Usage {
        let releasing = self.releasing.len();
        let dependent = releasing + self.needed.len();
        Usage {
            logs: LogCounts { waiting: self.waiting_logs(), dependent, releasing },
            oldest: self.releasing.first().or(self.needed.front()).map(|it| it.0),
            next_to_release: self.needed.front().map(|it| it.0),
        }
    }

    fn waiting_logs(&self) -> usize {
        let queued = self.for_round.iter().chain(&self.for_sync).chain(&self.syncing);
        let in_rounds = self.entries.range(self.overdue..).map(|it| &it.log);
        let (mut found, mut count) = ([Token::NONE; CROWD_LOGS], 0);
        for token in queued.chain(in_rounds) {
            if !found.contains(token) {
                found[count] = *token;
                count += 1;
            }
            if count == CROWD_LOGS {
                break;
            }
        }
        count
    }

    fn need_of(&self, logs: &LogSet, token: Token) -> Option<SyncNeed> {
        log_in(logs, self.index, token)?.sync_need()
    }

    fn submit(&mut self, cx: &mut Context<'_>, effect: Option<FileEffect<JournalStep>>) {
        if let Some(effect) = effect {
            self.is_writing = true;
            let name = |step| FileStep::Replica(ReplicaStep::Journal(self.index, step));
            cx.files.file(cx.effects, effect, name);
        }
    }
}

/// `None` if the log was deleted, or has moved to another log directory or shard.
fn log_in(logs: &LogSet, directory: u16, token: Token) -> Option<&ManagedLog> {
    logs.get(token).filter(|log| log.directory() == directory)
}
