//! Fetches that found too little data and wait for more (`DelayedFetch`).

use base::{Instant, Map, ShardId, Slab, SortedSet, TimerId, Timers, Token};
use io_api::SocketId;
use shard_messages::{
    FetchDelay, FetchParams, FetchPartition, PartitionUpdate, ReadCause, Readiness, Request,
};

use super::lookups::Lookups;
use super::read::FetchData;
use crate::context::Context;
use crate::logs::LogTable;

/// A connection has at most one. Beyond the limit, a fetch is answered at its deadline.
const FETCHES_MAX: usize = 1 << 20;

#[derive(Debug)]
pub(super) struct FetchPurgatory {
    fetches: Slab<DelayedFetch>,
    by_connection: Map<(ShardId, SocketId), Token>,
    by_log: LogTable<SortedSet<Token>>,
    deadlines: Timers<Token>,
    /// Fetches to read again at the end of the turn.
    woken: Vec<Token>,
}

#[derive(Debug)]
struct DelayedFetch {
    home: ShardId,
    delay: FetchDelay,
    params: FetchParams,
    logs: Vec<Token>,
    lookups: Lookups,
    /// The home shard is notified once this much is available.
    needed: Readiness,
    is_woken: bool,
    timer: Option<TimerId>,
}

impl Default for FetchPurgatory {
    fn default() -> Self {
        Self {
            fetches: Slab::new(FETCHES_MAX),
            by_connection: Map::default(),
            by_log: LogTable::default(),
            deadlines: Timers::default(),
            woken: Vec::new(),
        }
    }
}

impl FetchPurgatory {
    /// Parks a fetch that has `found` too little in `logs`. Cancel the connection's previous one
    /// first.
    pub(super) fn park(
        &mut self,
        home: ShardId,
        delay: FetchDelay,
        params: FetchParams,
        logs: Vec<Token>,
        found: Readiness,
    ) {
        let bytes_min = if delay.is_shared { 0 } else { delay.bytes_min };
        let needed = Readiness::bytes(bytes_min).max(found.one_more());
        let (params, lookups) =
            (FetchParams { cause: ReadCause::Reread, ..params }, Lookups::default());
        let fetch = DelayedFetch {
            home,
            delay,
            params,
            logs,
            lookups,
            needed,
            is_woken: false,
            timer: None,
        };
        let Ok(token) = self.fetches.insert(fetch) else { return };
        let fetch = self.fetches.get_mut(token).expect("it was just inserted");
        fetch.timer = Some(self.deadlines.set(delay.until, token));
        let previous = self.by_connection.insert((home, delay.connection), token);
        assert!(previous.is_none(), "a connection has two delayed fetches");
        for log in &fetch.logs {
            self.by_log.get_or_default(*log).insert(token);
        }
    }

    pub(super) fn cancel(&mut self, home: ShardId, connection: SocketId) {
        if let Some(&token) = self.by_connection.get(&(home, connection)) {
            self.remove(token);
        }
    }

    /// Wakes every fetch that reads this log.
    #[inline(always)]
    pub(super) fn wake_log(&mut self, log: Token) {
        if !self.fetches.is_empty() {
            self.wake_watchers(log);
        }
    }

    fn wake_watchers(&mut self, log: Token) {
        let Some(tokens) = self.by_log.get(log) else { return };
        self.woken.extend(tokens.iter().filter(|token| mark_woken(&mut self.fetches, **token)));
    }

    /// Wakes the fetches of this log that have a partition which `waits`.
    pub(super) fn wake_if(&mut self, log: Token, waits: impl Fn(&FetchPartition) -> bool) {
        for &token in self.by_log.get(log).into_iter().flatten() {
            let has_waited = |it: &DelayedFetch| it.params.partitions.iter().any(&waits);
            if self.fetches.get(token).is_some_and(has_waited)
                && mark_woken(&mut self.fetches, token)
            {
                self.woken.push(token);
            }
        }
    }

    pub(super) fn wake(&mut self, fetch: Token) {
        if mark_woken(&mut self.fetches, fetch) {
            self.woken.push(fetch);
        }
    }

    pub(super) fn has_woken(&self) -> bool {
        !self.woken.is_empty()
    }

    /// Reads the woken fetches again, and sends those that have enough to their home shards.
    pub(super) fn complete_woken(
        &mut self,
        cx: &mut Context<'_>,
        mut read: impl FnMut(
            &mut Context<'_>,
            (Token, ShardId),
            &FetchParams,
            &mut Lookups,
        ) -> Option<FetchData>,
    ) {
        let mut by_home: Map<ShardId, Vec<PartitionUpdate>> = Map::default();
        for index in 0..self.woken.len() {
            let token = self.woken[index];
            let Some(fetch) = self.fetches.get_mut(token) else { continue };
            fetch.is_woken = false;
            cx.mail.charge_work(fetch.home, fetch.logs.len());
            if let Some(FetchData { partitions, readiness }) =
                read(cx, (token, fetch.home), &fetch.params, &mut fetch.lookups)
                && readiness >= fetch.needed
            {
                let update = PartitionUpdate { request: fetch.delay.request, partitions };
                by_home.entry(fetch.home).or_default().push(update);
                self.remove(token);
            }
        }
        self.woken.clear();
        for (home, updates) in by_home {
            cx.request(home, Token::NONE, Request::PartitionUpdates(updates));
        }
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.deadlines.next_at()
    }

    /// Drops the fetches whose home shards have stopped waiting.
    pub(super) fn expire(&mut self, now: Instant) {
        while let Some(token) = self.deadlines.expired(now) {
            self.remove(token);
        }
    }

    fn remove(&mut self, token: Token) {
        let Some(fetch) = self.fetches.remove(token) else { return };
        fetch.timer.and_then(|timer| self.deadlines.cancel(timer));
        self.by_connection.remove(&(fetch.home, fetch.delay.connection));
        for log in fetch.logs {
            if let Some(fetches) = self.by_log.get_mut(log) {
                fetches.remove(&token);
            }
        }
    }
}

/// Returns whether the fetch exists and was not woken before.
fn mark_woken(fetches: &mut Slab<DelayedFetch>, token: Token) -> bool {
    fetches.get_mut(token).is_some_and(|fetch| !std::mem::replace(&mut fetch.is_woken, true))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::logs::testing::{ME, TestShard, fetch_params};

    const LOG: Token = Token::from_bits(0);

    /// Parks a fetch that has found 7 bytes. Its deadline is the connection's number.
    fn park(purgatory: &mut FetchPurgatory, number: u64, bytes_min: u32, is_shared: bool) {
        let (connection, until) = (SocketId(Token::from_bits(number)), Instant::from_nanos(number));
        let delay = FetchDelay { request: Token::NONE, connection, bytes_min, is_shared, until };
        purgatory.park(ME, delay, fetch_params(0), vec![LOG], Readiness::bytes(7));
    }

    /// Wakes the log twice. Returns the number of reads, and whether the home shard was notified.
    fn offer(purgatory: &mut FetchPurgatory, bytes: u32) -> (usize, bool) {
        let (mut shard, mut reads) = (TestShard::new(), 0);
        purgatory.wake_log(LOG);
        purgatory.wake_log(LOG);
        purgatory.complete_woken(&mut shard.cx(), |_, _, _, _| {
            reads += 1;
            Some(FetchData { partitions: Vec::new(), readiness: Readiness::bytes(bytes) })
        });
        (reads, shard.mail.next_local().is_some())
    }

    #[test]
    fn a_fetch_completes_once_with_enough_new_data() {
        for (bytes_min, is_shared, needed) in
            [(0, false, 8), (8, false, 8), (100, false, 100), (100, true, 8)]
        {
            let mut purgatory = FetchPurgatory::default();
            park(&mut purgatory, 1, bytes_min, is_shared);
            assert_eq!(offer(&mut purgatory, needed - 1), (1, false));
            assert_eq!(offer(&mut purgatory, needed), (1, true));
            assert_eq!(offer(&mut purgatory, needed), (0, false));
        }
    }

    #[test]
    fn cancelled_and_expired_fetches_leave_nothing_behind() {
        let mut purgatory = FetchPurgatory::default();
        [20, 30].into_iter().for_each(|number| park(&mut purgatory, number, 1, false));
        purgatory.cancel(ME, SocketId(Token::from_bits(30)));
        purgatory.expire(Instant::from_nanos(19));
        assert_eq!(purgatory.fetches.len(), 1);
        purgatory.expire(Instant::from_nanos(20));
        assert_eq!((purgatory.fetches.len(), purgatory.next_deadline()), (0, None));
        assert!(purgatory.by_connection.is_empty());
        assert_eq!(purgatory.by_log.get(LOG), Some(&SortedSet::new()));
    }
}
