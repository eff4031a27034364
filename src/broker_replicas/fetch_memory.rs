//! The memory for the responses to a node's replica fetches.
//!
//! A node has a Fetch in flight for each shard and leader. The size that each asks for is therefore
//! borrowed before it is sent, apart from a small allowance for partitions that are in sync.

use std::sync::Arc;

use base::{Loan, Locked, Map, MemoryWaiter, NodeId, SharedMemory};
use config::BrokerConfig;

/// Each pool has this fraction of the size of the request memory, and room for this many responses.
const POOL_DIVISOR: usize = 32;
const POOL_RESPONSES_MIN: usize = 4;
/// A Fetch of in-sync partitions asks for this multiple of the recent responses.
const HEADROOM: usize = 4;

/// Clones share the pools. Partitions that catch up cannot take the memory of those in sync.
#[derive(Clone, Debug)]
pub(crate) struct FetchMemory {
    in_sync: SharedMemory,
    pub(crate) catch_up: SharedMemory,
    /// One more response for each leader, because one that does not respond can hold `catch_up`.
    reserves: Arc<Locked<Map<NodeId, SharedMemory>>>,
    /// What any Fetch of in-sync partitions may ask for.
    free_bytes: usize,
    /// `replica.fetch.max.bytes`.
    partition_bytes: usize,
    /// False if the operator has set that limit.
    may_grow: bool,
    /// `replica.fetch.response.max.bytes`.
    response_bytes: usize,
}

/// The size that one Fetch asks for, and the memory for its response.
#[derive(Debug)]
pub(crate) struct Allowance {
    pub(crate) bytes: usize,
    pub(crate) loan: Option<Loan>,
}

impl FetchMemory {
    pub(crate) fn new(config: &BrokerConfig, data_shards: u16, memory_bytes: usize) -> Self {
        let settings = &config.simple;
        let [partition_bytes, response_bytes] =
            [settings.replica_fetch_max_bytes, settings.replica_fetch_response_max_bytes]
                .map(|bytes| usize::try_from(bytes).unwrap_or(0).max(1));
        let even_bytes = response_bytes / usize::from(data_shards.max(1));
        let limit = (memory_bytes / POOL_DIVISOR).max(POOL_RESPONSES_MIN * response_bytes);
        Self {
            in_sync: SharedMemory::new(limit),
            catch_up: SharedMemory::new(limit - response_bytes),
            reserves: Arc::default(),
            free_bytes: even_bytes.max(partition_bytes).min(response_bytes),
            partition_bytes,
            may_grow: !config.is_set("replica.fetch.max.bytes"),
            response_bytes,
        }
    }

    /// What [`Self::for_in_sync`] returns if the pool has room.
    #[inline]
    pub(crate) fn wanted(&self, recent_bytes: usize) -> usize {
        (HEADROOM * recent_bytes).min(self.response_bytes).max(self.free_bytes)
    }

    /// For partitions that are in sync, which never wait.
    #[inline]
    pub(crate) fn for_in_sync(&self, recent_bytes: usize) -> Allowance {
        let wanted = self.wanted(recent_bytes);
        if wanted <= self.free_bytes {
            return Allowance { bytes: self.free_bytes, loan: None };
        }
        let extra = (wanted - self.free_bytes).min(self.in_sync.available());
        let loan = self.in_sync.try_borrow(extra);
        Allowance { bytes: self.free_bytes + loan.as_ref().map_or(0, Loan::amount), loan }
    }

    /// A handle for the memory that is reserved for catching up from `leader`.
    pub(crate) fn reserve_of(&self, leader: NodeId) -> MemoryWaiter {
        let new = || SharedMemory::new(self.response_bytes);
        self.reserves.with(|reserves| reserves.entry(leader).or_insert_with(new).waiter())
    }

    /// The limits of a response and of each of its partitions. Like the window of a stream they
    /// grow with the recent responses, or a distant follower could keep up but never catch up.
    pub(crate) fn for_catch_up(&self, partitions: usize, recent_bytes: usize) -> (usize, usize) {
        let grown = (2 * recent_bytes).min(self.response_bytes) * usize::from(self.may_grow);
        let bytes = self.partition_bytes.saturating_mul(partitions).min(self.response_bytes);
        (bytes.max(grown), self.partition_bytes.max(grown))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::Fixture;

    const MIB: usize = 1 << 20;

    #[test]
    fn in_sync_fetches_grow_with_their_responses_within_the_pool() {
        let config = &Fixture::new("").setup.config;
        let memory = FetchMemory::new(config, 63, 0);
        let _catching_up = memory.catch_up.charge(usize::MAX / 2);
        let recent = [0, MIB, 9 * MIB, 9 * MIB, 9 * MIB, 9 * MIB, 9 * MIB, 9 * MIB];
        let allowances = recent.map(|bytes| memory.for_in_sync(bytes));
        assert_eq!(allowances.each_ref().map(|it| it.bytes / MIB), [1, 4, 10, 10, 10, 10, 2, 1]);
    }
}
