//! The replica manager's side of reads from remote storage.

use base::Token;
use commitlog::Ticket;
use protocol::ErrorCode;
use shard_messages::{FetchPartition, PartitionKey};

use super::ReplicaManager;
use crate::context::Context;
use crate::replicas::remote::{
    OffsetRanges, RemoteReads, RemoteUpdate, SearchResult, SegmentIndexes,
};

impl ReplicaManager {
    pub fn remote_reads(&self) -> &RemoteReads {
        &self.reader.remote
    }

    pub fn remote_reads_mut(&mut self) -> &mut RemoteReads {
        &mut self.reader.remote
    }

    /// Verifies and starts downloads, and wakes the readers that waited for them. Returns the
    /// partitions whose metadata has to be read again, because the store lacks an object.
    pub fn advance_remote_reads(
        &mut self,
        cx: &mut Context<'_>,
        indexes: SegmentIndexes<'_>,
    ) -> Vec<PartitionKey> {
        let mut doubted = Vec::new();
        for update in self.reader.remote.advance(cx, self.storage.logs(), indexes) {
            match update {
                RemoteUpdate::Changed(log, _) if self.partitions.get(log).is_none() => {}
                RemoteUpdate::Changed(log, offsets) => self.wake_remote_readers(log, &offsets),
                RemoteUpdate::Searched(search, result) => self.complete_search(cx, search, result),
                RemoteUpdate::Missing(key) => doubted.push(key),
            }
        }
        doubted
    }

    /// If every download woke all readers of its log, a crowd would cost its size squared.
    fn wake_remote_readers(&mut self, log: Token, offsets: &OffsetRanges) {
        let key = self.logs()[log].key();
        let waits = |it: &FetchPartition| it.key == key && offsets.contains(it.offset);
        self.share_feed.wake(log);
        self.subscriptions.wake_if(&mut self.partitions, log, waits);
        self.fetches.wake_if(log, waits);
    }

    /// A search by timestamp has covered the local segments.
    #[inline(never)]
    pub(super) fn on_searched(
        &mut self,
        cx: &mut Context<'_>,
        search: (Token, Ticket),
        result: SearchResult,
    ) {
        let log = &self.logs()[search.0];
        let wanted = self.operations.sought(search).or(self.share_feed.sought(search).map(Some));
        match (result, wanted.filter(|_| log.is_remote(log.log_start_offset()))) {
            (Ok(local), Some(wanted)) => self.reader.remote.search(cx, search, wanted, local),
            _ => self.complete_search(cx, search, result),
        }
    }

    /// Ends the searches and remote reads of a log that is truncated, deleted or offline.
    pub(super) fn abandon_reads(&mut self, cx: &mut Context<'_>, token: Token, error: ErrorCode) {
        self.operations.fail_searches(cx, token, error);
        self.reader.remote.forget(cx, token, self.storage.logs()[token].key().topic);
    }

    pub(super) fn cancel_expired_searches(&mut self, cx: &mut Context<'_>) {
        self.reader.remote.retain_searches(cx, |search| {
            self.operations.sought(search).is_some() || self.share_feed.sought(search).is_some()
        });
    }

    fn complete_search(&mut self, cx: &mut Context<'_>, search: (Token, Ticket), it: SearchResult) {
        let (log, partition) = (&self.storage.logs()[search.0], &self.partitions[search.0]);
        self.operations.on_searched(cx, log, partition, search, it);
        self.share_feed.on_searched(search, it);
    }
}
