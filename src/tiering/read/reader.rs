//! Schedules the cursors and searches of a shard.

use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::sync::Arc;

use base::{Duration, Instant, Offset, Slab, SortedSet, Token};
use io_api::{RemoteEffect, RemoteEvent, RemoteOutcome, Tunable, Tuning};
use records::RecordSearch;
use telemetry::{Latency, RemoteReads};

use super::budgets::{Allowance, ReadBudgets};
use super::cache::{Cache, Task};
use super::catalog::{Catalog, Failure, FailureKind};
use super::cursor::{Cursor, Pressure, Read, ReadRequest};
use super::memory::{Memory, Turn};
use super::missing::Missing;
use super::quota::Quota;
use super::reaches::Reaches;
use super::search::{Found, Query, Search};
use super::window::SearchWindow;
use crate::store_client::StoreClient;

/// The limits on the cursors of a shard and of a log. A read waits if none can be dropped to make
/// room.
const CURSORS_MAX: usize = 16_384;
const LOG_CURSORS_MAX: usize = 1024;
/// How often the reads that have found no room for a cursor try again.
const ADMISSION_INTERVAL: Duration = Duration::from_millis(100);
/// The capacity of the slab. The memory of their requests limits the searches long before that.
const SEARCHES_MAX: usize = u32::MAX as usize - 1;
/// How many searches of a shard run at a time.
const RUNNING_SEARCHES_MAX: Tunable = Tunable::new("remote searches", 1, 32);
/// The bytes that one turn verifies, including the fixed cost of each task that it runs.
pub(super) const TURN_BYTES: usize = 2 << 20;
/// The minimum leaves a task room for its lookups, which it repeats in every turn.
const TURN: Tunable = Tunable::new("remote read turn", 16 << 10, TURN_BYTES as u32);
const TASK_COST_BYTES: usize = 8 << 10;
/// How often idle readers and unused blocks are looked for, and how often while readers queue.
const SWEEP_INTERVAL: Duration = Duration::from_millis(250);
const URGENT_SWEEP_INTERVAL: Duration = Duration::from_millis(20);
/// How often queued tasks check the cache for room. No event reports that a response has released a
/// block.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// Set in the ids of the downloads for the index cache.
const INDEX_BIT: u64 = 1 << 61;

/// What [`RemoteReader::advance`] reports.
#[derive(Debug)]
pub enum ReadEvent {
    /// The readers that wait at these offsets of this log should read again.
    Changed(Token, RangeInclusive<Offset>),
    /// An attempt to read this log has failed.
    Failed(Token, Failure),
    /// The store lacks an object of this log. Its metadata should be read again.
    Missing(Token),
    /// The search with this id has ended.
    Searched(Token, Result<Option<Found>, FailureKind>),
}

impl ReadEvent {
    fn changed(cursor: &mut Cursor) -> Self {
        Self::Changed(cursor.log, cursor.take_waiting())
    }
}

/// The remote reads of a shard. Logs are named by the tokens of its [`Catalog`].
#[derive(Debug)]
pub struct RemoteReader {
    memory: Memory,
    allowance: Allowance,
    missing: Missing,
    tuning: Tuning,
    turn_bytes: usize,
    quota: Quota,
    cursors: Slab<Box<Cursor>>,
    reaches: Reaches,
    pub(super) log_cursors_max: usize,
    /// The logs with reads that wait for a cursor. They get none before `admit_at`.
    crowded: SortedSet<Token>,
    admit_at: Option<Instant>,
    /// The cursors that are not dormant. It may be too high until the next sweep.
    active: usize,
    searches: Slab<Search>,
    running: Vec<Token>,
    unstarted: VecDeque<Token>,
    window: SearchWindow,
    runnable: VecDeque<Task>,
    /// Cursors that run only in the next turn, so that they do not delay their responses.
    served: Vec<Token>,
    sweep_at: Option<Instant>,
    poll_at: Option<Instant>,
    events: Vec<ReadEvent>,
    counters: RemoteReads,
    download_times: Option<Arc<Latency>>,
    throttle_times: Option<Arc<Latency>>,
}

/// Requests.
impl RemoteReader {
    /// A reader without cursors.
    pub fn new(budgets: &ReadBudgets) -> Self {
        Self {
            memory: Memory::new(budgets.own_bytes, &budgets.downloads),
            allowance: Allowance::new(budgets),
            missing: Missing::default(),
            tuning: Tuning::DEFAULT,
            turn_bytes: TURN_BYTES,
            quota: Quota::new(&budgets.rate),
            cursors: Slab::new(CURSORS_MAX),
            reaches: Reaches::default(),
            log_cursors_max: LOG_CURSORS_MAX,
            crowded: SortedSet::default(),
            admit_at: None,
            active: 0,
            searches: Slab::new(SEARCHES_MAX),
            running: Vec::new(),
            unstarted: VecDeque::new(),
            window: SearchWindow::new(&budgets.windows),
            runnable: VecDeque::new(),
            served: Vec::new(),
            sweep_at: None,
            poll_at: None,
            events: Vec::new(),
            counters: RemoteReads::default(),
            download_times: None,
            throttle_times: None,
        }
    }

    /// Selects the work of one turn, and the sizes of downloads.
    pub fn with_tuning(self, tuning: Tuning) -> Self {
        Self { tuning, turn_bytes: TURN.count(tuning), ..self }
    }

    /// Returns the batches that are ready, and leaves further downloads to [`Self::advance`].
    pub fn read(&mut self, now: Instant, log: Token, request: ReadRequest) -> Read {
        if request.offset >= request.up_to {
            return Read::Limited;
        }
        let Some(id) = self.find(log, request).or_else(|| self.add(now, log, request)) else {
            self.crowded.insert(log);
            self.admit_at.get_or_insert(now + ADMISSION_INTERVAL);
            return Read::Pending;
        };
        let cursor = self.cursors.get_mut(id).expect("it was just found");
        self.active += usize::from(cursor.is_dormant());
        let was_awaited = cursor.is_awaited();
        let read = cursor.read((now, id), request, &mut self.memory, &mut self.quota);
        self.reaches.set(log, id, cursor.reach());
        if was_awaited && !cursor.is_awaited() {
            // Another reader may wait at the same cursor.
            self.events.push(ReadEvent::changed(cursor));
        }
        if !matches!(read, Read::Records(_)) {
            cursor.add_waiting();
        }
        match &read {
            Read::Records(records) if !records.is_reread => self.counters.cache_hits += 1,
            Read::Pending if !was_awaited => self.counters.cache_misses += 1,
            Read::Throttled => {
                self.counters.throttled += 1;
                let times = Arc::make_mut(self.throttle_times.get_or_insert_default());
                times.record(self.quota.throttle_time(now));
            }
            _ => {}
        }
        match read {
            Read::Records(_) => self.served.push(id),
            _ => self.schedule(Task::Cursor(id)),
        }
        read
    }

    /// Starts or queues a search, and returns its id.
    pub fn search(&mut self, log: Token, query: Query) -> Token {
        let id = self.searches.must_insert(Search::new(log, query), "each has a request");
        self.unstarted.push_back(id);
        self.start_searches();
        id
    }

    /// Ends searches without a result.
    pub fn retain_searches(&mut self, mut keep: impl FnMut(Token) -> bool) {
        let mut retain = |id: &Token| keep(*id) || self.searches.remove(*id).is_none();
        self.running.retain(&mut retain);
        self.unstarted.retain(retain);
        if let Some(next) = self.window.retain(|id| self.running.contains(id)) {
            self.schedule(Task::Search(next));
        }
        self.start_searches();
    }

    /// Whether the log was read lately.
    pub fn has_cursors(&self, log: Token) -> bool {
        self.reaches.cursors(log).len() > 0
    }

    /// Drops the cursors of a log that is gone, or whose history has changed.
    pub fn forget(&mut self, log: Token) {
        Vec::from_iter(self.reaches.cursors(log)).into_iter().for_each(|id| self.remove(id));
    }

    /// Sets the node's fetch quota.
    pub fn set_quota(&mut self, now: Instant, bytes_per_second: Option<u64>) {
        self.quota.set_rate(now, bytes_per_second);
    }

    /// Its gauges and counters.
    pub fn report(&self) -> RemoteReads {
        let awaited = self.cursors.iter().filter(|(_, it)| it.is_awaited()).count();
        RemoteReads {
            waiting: (awaited + self.searches.len()) as u64,
            downloads: (self.memory.logs.downloads() + self.memory.indexes.downloads()) as u64,
            cache_bytes: self.memory.used() as u64,
            cache_limit_bytes: self.allowance.reported_limit() as u64,
            ..self.counters
        }
    }

    /// The durations of its successful downloads, once it has had one.
    pub fn download_times(&self) -> Option<Arc<Latency>> {
        self.download_times.clone()
    }

    /// The throttle times of the reads that the quota left empty, once there was one.
    pub fn throttle_times(&self) -> Option<Arc<Latency>> {
        self.throttle_times.clone()
    }

    fn find(&self, log: Token, request: ReadRequest) -> Option<Token> {
        let rank = |id| self.cursors.get(id)?.rank(request.offset, request.read_committed);
        let covering = self.reaches.covering(log, request.offset);
        covering.filter_map(|id| Some((rank(id)?, id))).max().map(|(_, id)| id)
    }

    fn add(&mut self, now: Instant, log: Token, request: ReadRequest) -> Option<Token> {
        if self.crowded.contains(&log) {
            return None;
        }
        if self.reaches.cursors(log).len() >= self.log_cursors_max {
            let ids = self.reaches.cursors(log);
            let cursors = ids.filter_map(|id| Some((id, self.cursors.get(id)?)));
            let unused = cursors.filter(|(_, it)| it.may_be_dropped(now));
            let (oldest, _) = unused.min_by_key(|(_, it)| it.expires_at())?;
            self.remove(oldest);
        }
        self.cursors.insert(Box::new(Cursor::new(now, log, request))).ok()
    }

    fn remove(&mut self, id: Token) {
        let mut cursor = self.cursors.remove(id).expect("the cursor exists");
        if self.quota.cancel(id) {
            self.events.push(ReadEvent::changed(&mut cursor));
        }
        self.reaches.remove(cursor.log, id);
    }

    fn start_searches(&mut self) {
        while self.running.len() < RUNNING_SEARCHES_MAX.count(self.tuning)
            && let Some(id) = self.unstarted.pop_front()
        {
            self.running.push(id);
            self.schedule(Task::Search(id));
        }
    }
}

/// The event loop.
impl RemoteReader {
    /// A download has ended.
    pub fn on_remote(&mut self, now: Instant, RemoteEvent { token, result }: RemoteEvent) {
        let id = Token::from_bits(StoreClient::id(token) & !INDEX_BIT);
        if let Ok(RemoteOutcome::Read(bytes)) = &result {
            self.counters.downloaded_bytes += bytes.len() as u64;
            let duration = self.cache(token.to_bits() & INDEX_BIT).age(now, id);
            Arc::make_mut(self.download_times.get_or_insert_default()).record(duration);
        }
        self.cache(token.to_bits() & INDEX_BIT).on_result(now, id, result);
    }

    /// When [`Self::advance`] is due.
    pub fn next_timer(&self, now: Instant) -> Option<Instant> {
        let is_idle = self.runnable.is_empty() && self.served.is_empty() && self.events.is_empty();
        Instant::earliest([
            (!is_idle).then_some(now),
            self.memory.logs.next_timer(now),
            self.memory.indexes.next_timer(now),
            self.quota.next_timer(now),
            self.window.retry_at(),
            self.poll_at,
            self.admit_at,
            self.sweep_at,
        ])
    }

    /// Does the work of one turn, and passes new downloads to `submit`.
    pub fn advance(
        &mut self,
        now: Instant,
        catalog: &dyn Catalog,
        submit: &mut dyn FnMut(RemoteEffect),
    ) -> Vec<ReadEvent> {
        if self.sweep_at.take_if(|at| *at <= now).is_some() {
            self.sweep(now);
        }
        if self.admit_at.take_if(|at| *at <= now).is_some() {
            let crowded = std::mem::take(&mut self.crowded);
            let wake_all = |log| ReadEvent::Changed(log, Offset(0)..=Offset(i64::MAX));
            self.events.extend(crowded.into_iter().map(wake_all));
        }
        if self.readers() != self.allowance.readers() {
            self.resize();
        }
        while let Some(id) = self.quota.next_paid(now) {
            let cursor = self.cursors.get_mut(id).expect("a removed cursor leaves the queue");
            cursor.on_paid(now);
            self.events.push(ReadEvent::changed(cursor));
        }
        if self.window.retry_at().is_some_and(|at| at <= now)
            && let Some(id) = self.window.holder()
        {
            self.schedule(Task::Search(id));
        }
        let mut budget = self.turn_bytes / 4;
        self.memory.indexes.check_indexes(&mut budget);
        budget += self.turn_bytes / 4 * 3;
        for which in [0, INDEX_BIT] {
            while let Some(task) = self.cache(which).next_woken() {
                self.schedule(task);
            }
            while budget > self.turn_bytes / 2
                && let Some(task) = self.cache(which).admit_head()
            {
                self.run(now, catalog, task, &mut budget);
                if self.cache(which).head() == Some(task) {
                    break;
                }
            }
        }
        while let Some(task) = self.runnable.pop_front_if(|_| budget > 0) {
            self.set_queued(task, false);
            self.run(now, catalog, task, &mut budget);
        }
        while let Some(id) = self.served.pop() {
            self.schedule(Task::Cursor(id));
        }
        for which in [INDEX_BIT, 0] {
            while let Some(effect) = self.cache(which).next_effect(now) {
                let token = StoreClient::Reads.token(effect.token.to_bits() | which);
                submit(RemoteEffect { token, ..effect });
            }
        }
        let Memory { logs, indexes, .. } = &self.memory;
        self.poll_at = logs.head().or(indexes.head()).map(|_| now + POLL_INTERVAL);
        if !self.cursors.is_empty() || logs.used() + indexes.used() > 0 || !self.allowance.is_idle()
        {
            let interval = logs.head().map_or(SWEEP_INTERVAL, |_| URGENT_SWEEP_INTERVAL);
            self.sweep_at = Instant::earliest([self.sweep_at, Some(now + interval)]);
        }
        self.events.extend(self.missing.unreported.drain(..).map(ReadEvent::Missing));
        std::mem::take(&mut self.events)
    }

    fn cache(&mut self, which: u64) -> &mut Cache {
        if which == INDEX_BIT { &mut self.memory.indexes } else { &mut self.memory.logs }
    }

    /// The bytes that each reader may hold. The rest of the cache is for new readers, and for
    /// blocks that are partly consumed.
    fn share(&self) -> usize {
        self.memory.logs.capacity() / 4 * 3 / self.readers().max(1)
    }

    fn readers(&self) -> usize {
        self.active + self.running.len()
    }

    fn resize(&mut self) {
        let bytes = self.allowance.claim(self.readers(), self.memory.used() > 0);
        self.allowance.keep(self.memory.resize(bytes));
    }

    fn schedule(&mut self, task: Task) {
        if self.set_queued(task, true) == Some(false) {
            self.runnable.push_back(task);
        }
    }

    /// Returns the previous value, if the task still exists.
    fn set_queued(&mut self, task: Task, is_queued: bool) -> Option<bool> {
        let flag = match task {
            Task::Cursor(id) => &mut self.cursors.get_mut(id)?.is_queued,
            Task::Search(id) => &mut self.searches.get_mut(id)?.is_queued,
        };
        Some(std::mem::replace(flag, is_queued))
    }

    fn run(&mut self, now: Instant, catalog: &dyn Catalog, task: Task, budget: &mut usize) {
        let (share, memory, log) = (self.share(), &mut self.memory, Token::NONE);
        let (missing, tuning) = (&mut self.missing, self.tuning);
        let mut turn =
            Turn { now, task, log, catalog, memory, missing, tuning, share, budget: *budget };
        let mut failures = Vec::new();
        match task {
            Task::Cursor(id) => {
                let Some(cursor) = self.cursors.get_mut(id) else { return };
                turn.log = cursor.log;
                if cursor.advance(&mut turn, &mut failures) {
                    self.events.push(ReadEvent::changed(cursor));
                }
                self.reaches.set(cursor.log, id, cursor.reach());
            }
            Task::Search(id) => {
                let Some(search) = self.searches.get_mut(id) else { return };
                let large_bytes = search.records().map_or(0, RecordSearch::large_window_bytes);
                if !self.window.admits(now, id, large_bytes) {
                    return;
                }
                turn.log = search.log;
                if let Some(result) = search.advance(&mut turn).transpose() {
                    let result = result.map_err(|it| failures.push_mut(turn.classify(it)).kind);
                    self.events.push(ReadEvent::Searched(id, result));
                    self.searches.discard(id);
                    self.running.retain(|other| *other != id);
                }
            }
        }
        let Turn { log, budget: left, .. } = turn;
        self.events.extend(failures.into_iter().map(|failure| ReadEvent::Failed(log, failure)));
        self.start_searches();
        let may_continue = match task {
            Task::Cursor(_) => true,
            Task::Search(id) => self.settle_window(id),
        };
        if left == 0 && may_continue {
            self.schedule(task);
        }
        *budget = left.saturating_sub(TASK_COST_BYTES);
    }

    /// Follows a step of a search. Returns false if it has to wait for another search's window.
    fn settle_window(&mut self, id: Token) -> bool {
        if let Some(search) = self.searches.get_mut(id).filter(|it| it.records().is_some()) {
            let is_holder = self.window.claim(id);
            if !is_holder {
                search.restart_batch();
            }
            return is_holder;
        }
        if let Some(next) = self.window.retain(|other| *other != id) {
            self.schedule(Task::Search(next));
        }
        true
    }

    /// How many searches have a decompression window.
    #[cfg(test)]
    pub(super) fn windows(&self) -> usize {
        self.searches.iter().filter(|(_, it)| it.records().is_some()).count()
    }

    fn sweep(&mut self, now: Instant) {
        let (is_contended, share) = (self.memory.logs.lacks_room(), self.share());
        let mut pressure =
            Pressure { is_contended, share, reserve: self.memory.logs.capacity() / 4 };
        let is_crowded = self.cursors.len() > CURSORS_MAX / 4 * 3;
        let mut expired = Vec::new();
        self.active = 0;
        for (id, cursor) in self.cursors.iter_mut() {
            let reach = cursor.reach();
            if cursor.sweep(now, &mut pressure) {
                self.events.push(ReadEvent::changed(cursor));
            }
            if cursor.reach() != reach {
                self.reaches.set(cursor.log, id, cursor.reach());
            }
            if !cursor.is_dormant() {
                self.active += 1;
            } else if is_crowded || cursor.expires_at() <= now {
                expired.push(id);
            }
        }
        expired.into_iter().take(LOG_CURSORS_MAX).for_each(|id| self.remove(id));
        self.memory.logs.expire(now);
        self.memory.indexes.expire(now);
        self.resize();
    }
}
