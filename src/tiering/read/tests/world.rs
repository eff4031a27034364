//! Runs a reader against a store on simulated time, and checks every result against the log.

use std::ops::Range;
use std::sync::{Arc, Weak};

use base::{Duration, Instant, Offset, Random, Timers, Token};
use bytes::Bytes;
use io_api::{RemoteEffect, RemoteErrorKind, RemoteEvent, RemoteOutcome};

use super::model::Store;
use crate::read::{
    FailureKind, Found, Query, Read, ReadBudgets, ReadEvent, ReadRequest, Records, RemoteReader,
};

/// It reads again only after records or a notification, so a lost notification stops it.
pub(super) struct Consumer {
    pub(super) log: Token,
    pub(super) request: ReadRequest,
    pub(super) until: Offset,
    /// The time between a response and the next read.
    pub(super) pause: Duration,
    /// If set, it ignores notifications and reads at this interval.
    pub(super) polls: Option<Duration>,
    pub(super) failure: Option<FailureKind>,
    /// The last response, which counts as unsent.
    response: Vec<Bytes>,
    next_read: Option<Instant>,
}

pub(super) struct World {
    pub(super) store: Store,
    pub(super) reader: RemoteReader,
    pub(super) consumers: Vec<Consumer>,
    pub(super) now: Instant,
    pub(super) latency_ms: Range<u64>,
    pub(super) fault_percent: u64,
    pub(super) turns: usize,
    pub(super) reads: usize,
    /// The most that downloads took at a time, in flight or referenced by anything.
    pub(super) peak_bytes: usize,
    pub(super) messages: Vec<String>,
    pub(super) results: Vec<Result<Option<Found>, FailureKind>>,
    random: Random,
    downloads: Timers<RemoteEvent>,
    buffers: Vec<Weak<Bytes>>,
}

struct Tracked(Arc<Bytes>);

impl AsRef<[u8]> for Tracked {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl World {
    pub(super) fn new(store: Store, budget_bytes: usize) -> Self {
        Self::on_node(store, &ReadBudgets::new(budget_bytes, 1))
    }

    /// One of the shards that share `budgets`.
    pub(super) fn on_node(store: Store, budgets: &ReadBudgets) -> Self {
        Self {
            random: Random::new(store.log.end.0 as u64),
            store,
            reader: RemoteReader::new(budgets),
            consumers: Vec::new(),
            now: Instant::ZERO,
            latency_ms: 1..30,
            fault_percent: 0,
            turns: 0,
            reads: 0,
            peak_bytes: 0,
            messages: Vec::new(),
            results: Vec::new(),
            downloads: Timers::default(),
            buffers: Vec::new(),
        }
    }

    /// Each consumer has a log token of its own, so that another's notification cannot wake it.
    pub(super) fn consume(&mut self, offset: i64, bytes_max: u32) -> &mut Consumer {
        let until = self.store.remote.end;
        let request = ReadRequest {
            offset: Offset(offset),
            up_to: self.store.log.end,
            local_start: until,
            bytes_max,
            at_least_one: true,
            read_committed: true,
        };
        let (log, pause) =
            (Token::from_bits(self.consumers.len() as u64), Duration::from_millis(1));
        let ((polls, failure, response), next_read) = (Default::default(), Some(self.now));
        let consumer = Consumer { log, request, until, pause, polls, failure, response, next_read };
        self.consumers.push_mut(consumer)
    }

    pub(super) fn search(&mut self, query: Query) -> Result<Option<Found>, FailureKind> {
        self.reader.search(Token::NONE, query);
        self.run_until(|it| !it.results.is_empty());
        self.results.remove(0)
    }

    pub(super) fn is_finished(&self) -> bool {
        self.consumers.iter().all(|it| it.request.offset >= it.until)
    }

    /// Returns how long that took.
    pub(super) fn run_until(&mut self, is_done: impl Fn(&Self) -> bool) -> Duration {
        let (start, turns_max) = (self.now, self.turns + 50_000);
        while !is_done(self) {
            self.now = self.next_at().expect("nothing will happen");
            self.turns += 1;
            assert!(self.turns < turns_max, "no progress");
            self.turn();
        }
        self.now.since(start)
    }

    /// Runs the shards of a node on one clock.
    pub(super) fn run_together(shards: &mut [Self], is_done: impl Fn(&[Self]) -> bool) {
        while !is_done(shards) {
            let now = shards.iter().filter_map(Self::next_at).min().expect("nothing will happen");
            for shard in shards.iter_mut() {
                shard.now = now;
                if shard.next_at() == Some(now) {
                    shard.turns += 1;
                    assert!(shard.turns < 50_000, "no progress");
                    shard.turn();
                }
            }
        }
    }

    fn next_at(&self) -> Option<Instant> {
        let timers = [self.downloads.next_at(), self.reader.next_timer(self.now)];
        let timers = self.consumers.iter().map(|it| it.next_read).chain(timers);
        timers.flatten().min().map(|at| at.max(self.now))
    }

    fn turn(&mut self) {
        while let Some(event) = self.downloads.expired(self.now) {
            self.reader.on_remote(self.now, event);
        }
        for it in self.consumers.iter_mut() {
            if it.next_read.take_if(|at| *at <= self.now).is_some() {
                self.reads += 1;
                it.read(self.now, &mut self.reader, &self.store);
            }
        }
        let mut effects = Vec::new();
        for event in self.reader.advance(self.now, &self.store, &mut |it| effects.push(it)) {
            match event {
                ReadEvent::Changed(log, offsets) => {
                    for it in self.consumers.iter_mut().filter(|it| it.log == log) {
                        if offsets.contains(&it.request.offset) {
                            it.next_read.get_or_insert(self.now);
                        }
                    }
                }
                ReadEvent::Failed(_, failure) => self.messages.push(failure.message),
                ReadEvent::Missing(_) => {}
                ReadEvent::Searched(_, result) => self.results.push(result),
            }
        }
        effects.iter().for_each(|effect| self.download(effect));
    }

    fn download(&mut self, effect: &RemoteEffect) {
        assert_eq!(crate::StoreClient::of(effect.token), crate::StoreClient::Reads);
        let mut result = self.store.perform(effect);
        for kind in [RemoteErrorKind::Busy, RemoteErrorKind::Unavailable] {
            if self.random.chance(self.fault_percent) {
                result = Err(io_api::RemoteError::new(kind, "injected"));
            }
        }
        if let Ok(RemoteOutcome::Read(bytes)) = &mut result {
            let buffer = Arc::new(bytes.clone());
            self.buffers.push(Arc::downgrade(&buffer));
            *bytes = Bytes::from_owner(Tracked(buffer));
        }
        let mut live = 0;
        self.buffers.retain(|it| it.upgrade().inspect(|it| live += it.len()).is_some());
        self.peak_bytes = self.peak_bytes.max(live);
        let Range { start, end } = self.latency_ms;
        let latency = Duration::from_millis(start + self.random.below(end - start));
        self.downloads.set(self.now + latency, RemoteEvent { token: effect.token, result });
    }
}

impl Consumer {
    fn read(&mut self, now: Instant, reader: &mut RemoteReader, store: &Store) {
        self.response.clear();
        if self.request.offset >= self.until {
            return;
        }
        self.next_read = self.polls.map(|interval| now + interval);
        match reader.read(now, self.log, self.request) {
            Read::Records(records) => {
                self.check(store, &records);
                (self.request.offset, self.response) = (records.end, records.parts);
                (self.next_read, self.failure) = (Some(now + self.pause), None);
            }
            Read::Local => {
                let gap = self.request.offset..store.remote.end;
                assert!(!store.log.records.iter().any(|it| gap.contains(&it.0)), "skipped {gap:?}");
                self.request.offset = gap.end;
            }
            Read::Failed { kind, .. } => self.failure = Some(kind),
            Read::Pending | Read::Throttled => {}
            Read::Limited => panic!("the first batch is exempt from the limit"),
        }
    }

    fn check(&self, Store { log, remote, .. }: &Store, records: &Records) {
        let ReadRequest { offset, bytes_max, read_committed, .. } = self.request;
        let index = |at| log.batches.partition_point(|it| it.header().last_offset() < at);
        let batches = &log.batches[index(offset)..index(records.end)];
        let expected = Vec::from_iter(batches.iter().map(|it| &it.bytes()[..])).concat();
        assert!(records.parts.concat() == expected, "wrong bytes at {offset}");
        assert_eq!(records.bytes as usize, expected.len());
        assert_eq!(records.first_bytes as usize, batches[0].size());
        assert!(records.bytes <= bytes_max || batches.len() == 1);
        if read_committed && batches.iter().any(|it| it.header().is_transactional()) {
            let local = records.local_from.max(remote.end);
            let listed = log.aborts.iter().filter(|it| (offset..local).contains(&it.marker));
            let listed = Vec::from_iter(listed.filter(|it| it.first < records.end).copied());
            assert_eq!(records.aborted, listed, "at {offset}");
        }
    }
}
