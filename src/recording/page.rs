//! Reading a recording in bounded pages, from the newest block backwards.

use std::sync::Arc;

use base::Map;

use crate::codec::{self, fields};
use crate::model::{Entry, Event, Partition};
use crate::recorder::Recorder;

/// A shard may have to decode and encode this much in one turn.
const PAGE_BYTES_MAX: usize = 32 << 10;

/// Asks for the blocks that overlap a range of the node's time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Query {
    /// Inclusive.
    pub since_ms: i64,
    /// Exclusive.
    pub until_ms: i64,
    /// The previous page's [`Page::next`].
    pub cursor: Option<i64>,
}
fields!(Query: since_ms, until_ms, cursor);

/// The answer to a [`Query`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Page {
    /// The node's id.
    pub node: i32,
    /// Its number of data shards.
    pub data_shards: u16,
    /// Its time.
    pub now_ms: i64,
    /// This page and those before it lack nothing after this time.
    pub complete_since_ms: i64,
    /// The cursor of the next page, if there is one.
    pub next: Option<i64>,
    blocks: Vec<Arc<[u8]>>,
}
fields!(Page: node, data_shards, now_ms, complete_since_ms, next, blocks);

impl Query {
    /// The first page of everything.
    pub const ALL: Self = Self { since_ms: i64::MIN, until_ms: i64::MAX, cursor: None };

    /// The value of the request's tagged field.
    pub fn encode(&self) -> Vec<u8> {
        codec::encode(self)
    }

    /// None if it is malformed.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        codec::decode(bytes)
    }

    /// Reads one page.
    pub fn run(&self, recorder: &Recorder, node: i32, data_shards: u16, now_ms: i64) -> Page {
        let mut page = Page { node, data_shards, now_ms, ..Page::default() };
        recorder.with_blocks(|blocks| {
            page.complete_since_ms = blocks.front().map_or(now_ms, |it| it.start_ms);
            let older = blocks.iter().filter(|it| self.cursor.is_none_or(|at| it.number <= at));
            let found =
                older.filter(|it| it.end_ms >= self.since_ms && it.start_ms < self.until_ms);
            let mut bytes = 0;
            for block in found.rev() {
                bytes += block.bytes.len();
                if bytes > PAGE_BYTES_MAX {
                    (page.next, page.complete_since_ms) = (Some(block.number), block.end_ms);
                    break;
                }
                page.blocks.push(Arc::clone(&block.bytes));
            }
        });
        page
    }
}

impl Page {
    /// The value of the response's tagged field.
    pub fn encode(&self) -> Vec<u8> {
        codec::encode(self)
    }

    /// None if it is malformed or too large.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        (bytes.len() <= 2 * PAGE_BYTES_MAX).then(|| codec::decode(bytes))?
    }

    /// The entries of its blocks, also those outside the range. None if a block is malformed.
    pub fn entries(&self) -> Option<Vec<Entry>> {
        let mut entries = Vec::new();
        for block in self.blocks.iter().rev() {
            entries.append(&mut codec::decode(block)?);
        }
        Some(entries)
    }

    /// Removes the names of the topics that the reader may not see.
    pub fn hide_topics(&mut self, is_visible: impl Fn(&str) -> bool) {
        let (mut entries, mut known) = (self.entries().unwrap_or_default(), Map::default());
        for it in entries.iter_mut().filter_map(|it| partition_mut(&mut it.event)) {
            if !*known.entry(Arc::clone(&it.topic)).or_insert_with(|| is_visible(&it.topic)) {
                it.topic = Arc::default();
            }
        }
        self.blocks = vec![codec::encode(&entries).into()];
    }
}

fn partition_mut(event: &mut Event) -> Option<&mut Partition> {
    match event {
        Event::Request(request) => request.partition.as_mut(),
        Event::Load(load) => load.hottest.as_mut().map(|it| &mut it.0),
        Event::LeaderChange { partition, .. }
        | Event::IsrChange { partition, .. }
        | Event::TopicChange { partition, .. }
        | Event::ShardMove { partition, .. } => Some(partition),
        Event::Stall { .. }
        | Event::DiskWait { .. }
        | Event::Throttle { .. }
        | Event::ControllerChange { .. }
        | Event::Fencing { .. }
        | Event::Demotion { .. }
        | Event::Started
        | Event::Stopping => None,
    }
}
