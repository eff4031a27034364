//! The state that a node's threads share. No lock is held during I/O, encoding or decoding.

use std::collections::VecDeque;
use std::sync::Arc;

use base::{Locked, ShardId};

use crate::load::{ClientLoad, Loads, ShardBusy};
use crate::model::{Entry, Event, StallKind};
use crate::summary::Summary;

/// A day, or more if some minutes have no entry.
pub(crate) const BLOCKS_MAX: usize = 24 * 60;
/// With its header, a block fits a slot of the file.
pub(crate) const BLOCK_BYTES_MAX: usize = 8_170;

/// A handle to the flight recorder of a node.
#[derive(Clone, Debug, Default)]
pub struct Recorder(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    inbox: Locked<Inbox>,
    loads: Locked<Loads>,
    /// Oldest first.
    blocks: Locked<VecDeque<Block>>,
}

#[derive(Debug, Default)]
struct Inbox {
    summary: Summary,
    stalled: Vec<(u16, StallKind)>,
}

/// The encoded entries of one minute.
#[derive(Clone, Debug)]
pub(crate) struct Block {
    /// Counts from 0 in each process. The blocks of earlier processes have negative numbers.
    pub(crate) number: i64,
    pub(crate) start_ms: i64,
    pub(crate) end_ms: i64,
    pub(crate) bytes: Arc<[u8]>,
}

impl Block {
    pub(crate) fn new(number: i64, entries: &[Entry], bytes: &[u8]) -> Self {
        let start_ms = entries.iter().map(|it| it.start_ms).min().unwrap_or(i64::MAX);
        let end_ms = entries.iter().map(Entry::end_ms).max().unwrap_or(i64::MIN);
        Self { number, start_ms, end_ms, bytes: bytes.into() }
    }
}

impl Recorder {
    /// Takes an entry from [`Entry::new`]. Summarize frequent events first, because this locks.
    pub fn add(&self, mut entry: Entry) {
        self.0.inbox.with(|inbox| {
            // The count of a stall is that of its shards.
            if let Event::Stall { shard, kind } = entry.event
                && !entry.is_short()
            {
                match inbox.stalled.contains(&(shard, kind)) {
                    true => entry.count = 0,
                    false => inbox.stalled.push((shard, kind)),
                }
            }
            inbox.summary.add(entry);
        });
    }

    /// Takes a data shard's busy time of the last second.
    pub fn set_busy(&self, shard: ShardId, busy: ShardBusy) {
        self.0.loads.with(|loads| loads.busy.insert(shard, busy));
    }

    /// Takes the requests of a shard's clients in the last second.
    pub fn set_clients(&self, shard: ShardId, clients: ClientLoad) {
        self.0.loads.with(|loads| loads.clients.insert(shard, clients));
    }

    pub(crate) fn take_entries(&self) -> Vec<Entry> {
        self.0.inbox.with(std::mem::take).summary.into_entries()
    }

    pub(crate) fn take_loads(&self) -> Loads {
        self.0.loads.with(std::mem::take)
    }

    /// Adds a block, or replaces the newest one.
    pub(crate) fn publish(&self, block: Block) {
        self.0.blocks.with(|blocks| {
            blocks.pop_back_if(|it| it.number == block.number);
            if blocks.len() == BLOCKS_MAX {
                blocks.pop_front();
            }
            blocks.push_back(block);
        });
    }

    /// Adds a block that is older than all others, if there is room.
    pub(crate) fn restore(&self, block: Block) {
        self.0.blocks.with(|blocks| {
            if blocks.len() < BLOCKS_MAX {
                blocks.push_front(block);
            }
        });
    }

    pub(crate) fn with_blocks<T>(&self, read: impl FnOnce(&VecDeque<Block>) -> T) -> T {
        self.0.blocks.with(|blocks| read(blocks))
    }
}
