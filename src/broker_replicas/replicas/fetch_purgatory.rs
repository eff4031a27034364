//! Fetches that found too little data and wait for more (`DelayedFetch`).

use base::{Instant, Map, ShardId, Slab, SortedSet, TimerId, Timers, Token};
use io_api::SocketId;
use shard_messages::{
    FetchDelay, FetchParams, FetchPartition, Fetched, PartitionUpdate, ReadCause, Request,
};
use smart_default::SmartDefault;

use super::blocker::Blocker;
use super::byte_count::ByteCount;
use super::lookups::Lookups;
use super::partitions::Partitions;
use super::read::{FetchData, Reader};
use crate::context::Context;
use crate::logs::{LogSet, LogTable};

/// A connection has at most one. Beyond the limit, a fetch is answered at its deadline.
const FETCHES_MAX: usize = 1 << 20;

#[derive(Debug, SmartDefault)]
pub(super) struct FetchPurgatory {
    #[default(Slab::new(FETCHES_MAX))]
    fetches: Slab<DelayedFetch>,
    by_connection: Map<(ShardId, SocketId), Token>,
    /// Each fetch, with the partition's index in it.
    by_log: LogTable<SortedSet<(Token, u32)>>,
    deadlines: Timers<Token>,
    /// Fetches to read again at the end of the turn.
    woken: Vec<Token>,
}

#[derive(Debug)]
struct DelayedFetch {
    home: ShardId,
    delay: FetchDelay,
    params: FetchParams,
    /// Each with its partition's index.
    logs: Vec<(Token, u32)>,
    lookups: Lookups,
    /// Set if it waits for more than one byte.
    count: Option<Box<ByteCount>>,
    is_woken: bool,
    timer: Option<TimerId>,
}

impl FetchPurgatory {
    /// Parks a fetch that has `found` too little. Cancel the connection's previous one first.
    pub(super) fn park(
        &mut self,
        logs: &LogSet,
        (home, delay): (ShardId, FetchDelay),
        params: FetchParams,
        found: &[Fetched],
    ) {
        let parts = params.partitions.iter().zip(0..);
        let logs = parts.filter_map(|(it, index)| Some((logs.find(it.key)?, index))).collect();
        let count = delay.tally.clone().map(ByteCount::new);
        let (params, lookups) =
            (FetchParams { cause: ReadCause::Reread, ..params }, Lookups::default());
        let (is_woken, timer) = (false, None);
        let mut fetch = DelayedFetch { home, delay, params, logs, lookups, count, is_woken, timer };
        // The home shard checks the tally when it gets the reply.
        fetch.tally(found);
        let Ok(token) = self.fetches.insert(fetch) else { return };
        let fetch = self.fetches.get_mut(token).expect("it was just inserted");
        fetch.timer = Some(self.deadlines.set(fetch.delay.until, token));
        let previous = self.by_connection.insert((home, fetch.delay.connection), token);
        assert!(previous.is_none(), "a connection has two delayed fetches");
        for &(log, index) in &fetch.logs {
            self.by_log.get_or_default(log).insert((token, index));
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
        self.wake_if(log, |_| true);
    }

    /// Wakes the fetches whose partition of this log `waits`.
    pub(super) fn wake_if(&mut self, log: Token, waits: impl Fn(&FetchPartition) -> bool) {
        for &(token, index) in self.by_log.get(log).into_iter().flatten() {
            let Some(fetch) = self.fetches.get_mut(token) else { continue };
            if waits(&fetch.params.partitions[index as usize]) {
                fetch.count.iter_mut().for_each(|count| count.on_change(index.into()));
                self.woken.extend(fetch.wake().then_some(token));
            }
        }
    }

    pub(super) fn wake(&mut self, fetch: Token) {
        if self.fetches.get_mut(fetch).is_some_and(DelayedFetch::wake) {
            self.woken.push(fetch);
        }
    }

    pub(super) fn has_woken(&self) -> bool {
        !self.woken.is_empty()
    }

    /// Reads the woken fetches that may have enough, and sends those that do to their home shards.
    /// `moved` returns a partition of a fetch that is leaving this shard. `defer` gets each fetch
    /// that must be woken again once a log is ready.
    pub(super) fn complete_woken(
        &mut self,
        cx: &mut Context<'_>,
        (reader, logs, partitions): (&mut Reader, &mut LogSet, &Partitions),
        moved: impl Fn(ShardId, &FetchParams) -> Option<(Token, Blocker)>,
        mut defer: impl FnMut(&mut Context<'_>, Token, (Token, Blocker)),
    ) {
        let mut by_home: Map<ShardId, Vec<PartitionUpdate>> = Map::default();
        for index in 0..self.woken.len() {
            let token = self.woken[index];
            let Some(fetch) = self.fetches.get_mut(token) else { continue };
            fetch.is_woken = false;
            let DelayedFetch { home, params, count, lookups, .. } = fetch;
            if let Some(on) = moved(*home, params) {
                defer(cx, token, on);
                continue;
            }
            let count_one = |index| {
                let part: &FetchPartition = &params.partitions[index as usize];
                let log = logs.find(part.key);
                reader.count(cx, logs, partitions, (&params.mode, part), log)
            };
            if count.as_mut().is_some_and(|it| !it.needs_read(count_one)) {
                continue;
            }
            cx.mail.charge_work(*home, params.partitions.len());
            match reader.read(cx, logs, partitions, params, lookups) {
                Ok(FetchData { partitions, readiness })
                    if readiness.reaches(fetch.delay.bytes_min()) || fetch.tally(&partitions) =>
                {
                    let update = PartitionUpdate { request: fetch.delay.request, partitions };
                    by_home.entry(fetch.home).or_default().push(update);
                    self.remove(token);
                }
                Ok(_) => {}
                Err(on) => defer(cx, token, on),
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
        for (log, index) in fetch.logs {
            if let Some(fetches) = self.by_log.get_mut(log) {
                fetches.remove(&(token, index));
            }
        }
    }
}

impl DelayedFetch {
    /// Returns whether it was not woken before.
    fn wake(&mut self) -> bool {
        !std::mem::replace(&mut self.is_woken, true)
    }

    /// See [`ByteCount::on_read`].
    fn tally(&mut self, found: &[Fetched]) -> bool {
        let results = (0..).zip(found.iter().map(|it| it.readiness));
        self.count.as_mut().is_some_and(|count| count.on_read(results))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::logs::testing::{ME, TestLogs, config, fetch_params};

    #[test]
    fn cancelled_and_expired_fetches_leave_nothing_behind() {
        let (mut purgatory, mut test) = (FetchPurgatory::default(), TestLogs::new());
        let log = test.open(0, config(&[]));
        for number in [20, 30] {
            let connection = SocketId(Token::from_bits(number));
            let (request, until) = (Token::NONE, Instant::from_nanos(number));
            let delay = FetchDelay { request, connection, tally: None, until };
            purgatory.park(test.manager.logs(), (ME, delay), fetch_params(1), &[]);
        }
        purgatory.cancel(ME, SocketId(Token::from_bits(30)));
        purgatory.expire(Instant::from_nanos(19));
        assert_eq!(purgatory.fetches.len(), 1);
        purgatory.expire(Instant::from_nanos(20));
        assert_eq!((purgatory.fetches.len(), purgatory.next_deadline()), (0, None));
        assert!(purgatory.by_connection.is_empty());
        assert_eq!(purgatory.by_log.get(log), Some(&SortedSet::new()));
    }
}
