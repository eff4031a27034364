//! The logs as share partitions see them.

use base::{LeaderEpoch, Map, Offset, Token};
use commitlog::{Read, ReadError, ReadRequest, Ticket};
use protocol::ErrorCode;
use shard_messages::PartitionKey;

use super::partitions::Partitions;
use super::remote::{RemoteReads, SearchResult};
use crate::context::Context;
use crate::logs::{LogSet, ManagedLog};

/// The result of a search by timestamp.
type Found = Result<Option<Offset>, ErrorCode>;

/// Collects the changes of the logs that have share partitions.
#[derive(Debug, Default)]
pub(super) struct ShareFeed {
    followed: Map<Token, Followed>,
    changed: Vec<Token>,
}

#[derive(Debug, Default)]
struct Followed {
    has_changed: bool,
    /// Each search with its result and the timestamp that it looks for.
    searches: Vec<(Ticket, Option<Found>, i64)>,
}

impl ShareFeed {
    #[inline]
    pub(super) fn wake(&mut self, log: Token) {
        if !self.followed.is_empty()
            && let Some(followed) = self.followed.get_mut(&log)
            && !std::mem::replace(&mut followed.has_changed, true)
        {
            self.changed.push(log);
        }
    }

    /// The timestamp that a running search looks for.
    pub(super) fn sought(&self, (log, ticket): (Token, Ticket)) -> Option<i64> {
        self.followed.get(&log)?.searches.iter().find(|it| it.0 == ticket).map(|it| it.2)
    }

    pub(super) fn on_searched(&mut self, (log, ticket): (Token, Ticket), found: SearchResult) {
        if let Some(followed) = self.followed.get_mut(&log)
            && let Some((_, result, _)) = followed.searches.iter_mut().find(|it| it.0 == ticket)
        {
            *result = Some(found.map(|found| found.map(|it| it.offset)));
            self.wake(log);
        }
    }

    pub(super) fn follows(&self, log: Token) -> bool {
        self.followed.contains_key(&log)
    }

    pub(super) fn has_changes(&self) -> bool {
        !self.changed.is_empty()
    }
}

/// The port of the replica manager for share partitions.
pub struct ShareLogs<'a> {
    pub(super) logs: &'a mut LogSet,
    pub(super) partitions: &'a Partitions,
    pub(super) feed: &'a mut ShareFeed,
    pub(super) remote: &'a mut RemoteReads,
}

impl ShareLogs<'_> {
    /// The log and leader epoch of a partition that this broker leads.
    pub fn leader(&self, key: PartitionKey) -> Result<(Token, LeaderEpoch), ErrorCode> {
        let log = self.partitions.leader(self.logs, key)?;
        Ok((log, self.partitions[log].leader_epoch()))
    }

    /// A log that [`Self::leader`] has returned, unless it is still loading.
    pub fn get(&self, log: Token) -> Option<&ManagedLog> {
        Some(&self.logs[log]).filter(|log| !log.is_loading())
    }

    /// The high watermark, unless a previous leader may have exposed a higher one.
    pub fn latest_offset(&self, log: Token) -> Option<Offset> {
        let current = self.get(log).filter(|it| !self.partitions[log].is_high_watermark_stale(it));
        current.map(ManagedLog::high_watermark)
    }

    /// If it has to look up a position first, the log is reported as changed afterwards.
    pub fn read(
        &mut self,
        cx: &mut Context<'_>,
        log: Token,
        request: ReadRequest,
    ) -> Result<Read, ReadError> {
        self.partitions[log].count_work(0);
        self.logs.run(cx, log, |log, _, effects, _| log.read(request, effects))
    }

    /// Reads below the local log start offset. If nothing is ready, the log is reported as changed
    /// later.
    pub fn read_remote(
        &mut self,
        cx: &mut Context<'_>,
        log: Token,
        request: ReadRequest,
        read_committed: bool,
    ) -> tiering::read::Read {
        self.partitions[log].count_work(0);
        self.remote.read(cx, (log, &self.logs[log]), request, read_committed)
    }

    /// Starts to search a followed log. `None` if it has too many searches now.
    pub fn search(&mut self, cx: &mut Context<'_>, log: Token, ms: i64) -> Option<Ticket> {
        let ticket =
            self.logs.run(cx, log, |log, _, effects, _| log.find_timestamp(ms, effects))?;
        self.feed.followed.get_mut(&log)?.searches.push((ticket, None, ms));
        Some(ticket)
    }

    /// The first offset with a timestamp that is not earlier, once the search has ended.
    pub fn take_found(&mut self, log: Token, ticket: Ticket) -> Option<Found> {
        let searches = &mut self.feed.followed.get_mut(&log)?.searches;
        let index = searches.iter().position(|it| it.0 == ticket && it.1.is_some())?;
        searches.swap_remove(index).1
    }

    pub fn follow(&mut self, log: Token) {
        self.feed.followed.entry(log).or_default();
    }

    pub fn unfollow(&mut self, log: Token) {
        self.feed.followed.remove(&log);
    }

    /// A followed log whose offsets, files or leadership may have changed.
    pub fn next_changed(&mut self) -> Option<Token> {
        let log = self.feed.changed.pop()?;
        self.feed.followed.entry(log).and_modify(|it| it.has_changed = false);
        Some(log)
    }
}
