//! The counts that a shard has yet to add to the node's table.
//!
//! Each active connection has a tally in a queue, and remembers its position, so counting takes no
//! search and no lock. A tally outlives a connection that closes or moves to another shard.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use base::{Duration, Instant, TopicId};

use crate::counts::{Counter, Counts};
use crate::interval::{ClientInterval, Draft, ThrottledClient};
use crate::name::ClientName;
use crate::shard_topics::ShardTopics;
use crate::table::ClientTable;
use crate::topic_table::TopicAccess;
use crate::windows::INTERVAL;

/// How often the topics of a consumer count as read although they have no new records.
const POLL_INTERVAL: Duration = Duration::from_secs(10);
/// Any pause ends the turn.
const TURN_PAUSE: Duration = Duration::from_micros(1);

/// What a connection is counted under. Without a name it is not counted.
#[derive(Debug, Default)]
pub struct Handle {
    name: Option<Arc<ClientName>>,
    software: Option<Arc<str>>,
    /// The number of its latest tally, or zero.
    tally: u64,
    next_poll_at: Instant,
}

impl Handle {
    /// Whether it is counted.
    #[inline]
    pub fn is_named(&self) -> bool {
        self.name.is_some()
    }

    /// Applies to what is counted from now on.
    pub fn set_name(&mut self, name: ClientName) {
        if self.name.as_deref() != Some(&name) {
            (self.name, self.tally) = (Some(Arc::new(name)), 0);
        }
    }

    /// Applies to what is counted from now on.
    pub fn set_software(&mut self, software: Arc<str>) {
        if self.software.as_ref() != Some(&software) {
            (self.software, self.tally) = (Some(software), 0);
        }
    }

    /// Whether all topics of the current fetch are to be counted. That is true at intervals.
    #[inline]
    pub fn take_poll(&mut self, now: Instant) -> bool {
        let is_due = self.is_named() && now >= self.next_poll_at;
        if is_due {
            self.next_poll_at = now + POLL_INTERVAL;
        }
        is_due
    }

    /// Call this before it is used on another shard.
    pub fn leave_shard(&mut self) {
        self.tally = 0;
    }
}

#[derive(Debug)]
struct Tally {
    name: Arc<ClientName>,
    software: Option<Arc<str>>,
    counts: Counts,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Idle,
    AwaitingTimer,
    Counting,
    /// The tallies before this number are being added to the table.
    Closing(u64),
}

/// One shard's access to the node's [`ClientTable`].
#[derive(Debug)]
pub struct ShardClients {
    table: ClientTable,
    topics: ShardTopics,
    tallies: VecDeque<Tally>,
    /// The number of the oldest tally.
    first: u64,
    tallies_max: usize,
    stage: Stage,
    /// The start of the latest interval.
    start: Instant,
    draft: Draft,
    closed: Option<Box<ClientInterval>>,
}

impl ShardClients {
    /// The default number of tallies in all shards of a node.
    pub const NODE_TALLIES: u32 = 1 << 14;

    /// A shard that has used its part of `node_tallies` adds the oldest one to the table early.
    pub fn new(table: ClientTable, node_tallies: usize, shards: u16) -> Self {
        Self {
            topics: ShardTopics::new(table.topics().clone()),
            table,
            tallies: VecDeque::new(),
            first: 1,
            // The queue grows by doubling.
            tallies_max: 1 << (node_tallies / usize::from(shards)).max(1).ilog2(),
            stage: Stage::Idle,
            start: Instant::ZERO,
            draft: Draft::default(),
            closed: None,
        }
    }

    /// Where to count a connection's activity. Check [`Self::needs_timer`] in the same turn.
    /// A caller without the time may pass an earlier one.
    #[inline]
    pub fn counts(&mut self, now: Instant, handle: &mut Handle) -> Option<&mut Counts> {
        let index = handle.tally.wrapping_sub(self.first) as usize;
        if index < self.tallies.len() {
            return Some(&mut self.tallies[index].counts);
        }
        if handle.is_named() { self.open(now, handle) } else { None }
    }

    /// Counts the bytes that a connection has written to or read from a topic. Check
    /// [`Self::needs_timer`] in the same turn.
    #[inline]
    pub fn count_topic(
        &mut self,
        now: Instant,
        handle: &Handle,
        used: (TopicId, TopicAccess, u64),
    ) {
        let Some(name) = &handle.name else { return };
        if self.stage == Stage::Idle {
            self.stage = Stage::AwaitingTimer;
        }
        self.topics.add(now, name, used);
    }

    /// Counts a connection that has closed at once without a request, if there is a flood of them.
    /// Other brokers and load balancers check a listener in this way, and they are no clients.
    pub fn count_probe(&mut self, now: Instant, handle: &mut Handle) {
        if self.table.add_probe(now)
            && let Some(counts) = self.counts(now, handle)
        {
            counts[Counter::Connections] += 1;
        }
    }

    /// Notes the time for which a quota has delayed a connection so far.
    pub fn throttled(
        &mut self,
        now: Instant,
        handle: &mut Handle,
        quota: &'static str,
        time: Range<Instant>,
    ) {
        // The tally starts an interval.
        if self.counts(now, handle).is_some()
            && let Some(name) = handle.name.clone()
        {
            let (at, longest) = (time.start, time.end.since(time.start));
            self.draft.add_throttled(ThrottledClient { name, quota, at, longest });
        }
    }

    /// Whether an interval has begun, for which [`Self::on_time`] must be called now.
    #[inline]
    pub fn needs_timer(&self) -> bool {
        matches!(self.stage, Stage::AwaitingTimer)
    }

    /// Adds up to `slice` tallies to the table. Returns when to call it again, unless it is idle.
    pub fn on_time(&mut self, now: Instant, slice: usize) -> Option<Instant> {
        let end = match self.stage {
            Stage::Idle => return None,
            Stage::AwaitingTimer => {
                (self.stage, self.start) = (Stage::Counting, now);
                self.table.start(now);
                return Some(now + INTERVAL);
            }
            Stage::Counting => {
                self.topics.close_interval();
                self.first + self.tallies.len() as u64
            }
            Stage::Closing(end) => end,
        };
        (self.first..end).take(slice).for_each(|_| self.flush_oldest(now));
        if self.topics.flush(now, slice) || self.first < end {
            self.stage = Stage::Closing(end);
            return Some(now + TURN_PAUSE);
        }
        self.closed = Some(Box::new(self.draft.close(self.start, now)));
        let is_idle = self.tallies.is_empty() && self.topics.is_empty();
        self.stage = if is_idle { Stage::Idle } else { Stage::Counting };
        self.start = now;
        (self.stage == Stage::Counting).then(|| now + INTERVAL)
    }

    /// The latest interval that has closed since the last call.
    #[inline]
    pub fn take_interval(&mut self) -> Option<Box<ClientInterval>> {
        self.closed.take()
    }

    #[cold]
    fn open(&mut self, now: Instant, handle: &mut Handle) -> Option<&mut Counts> {
        let (name, software) = (handle.name.clone()?, handle.software.clone());
        if self.stage == Stage::Idle {
            self.stage = Stage::AwaitingTimer;
        }
        if self.tallies.len() == self.tallies_max {
            self.flush_oldest(now.max(self.start));
        }
        handle.tally = self.first + self.tallies.len() as u64;
        self.tallies.push_back(Tally { name, software, counts: Counts::default() });
        self.tallies.back_mut().map(|it| &mut it.counts)
    }

    fn flush_oldest(&mut self, now: Instant) {
        let Some(Tally { name, software, counts }) = self.tallies.pop_front() else { return };
        self.first += 1;
        self.table.add(now, &name, software.as_ref(), &counts);
        self.draft.add(name, counts);
    }

    /// Its memory, if each name and each software takes this much.
    #[cfg(test)]
    pub(crate) fn bytes(&self, name: usize, software: usize) -> usize {
        use crate::interval::{CANDIDATES_MAX, HOSTS_MAX, LISTED_MAX};
        let listed = CANDIDATES_MAX + HOSTS_MAX + 3 * LISTED_MAX;
        (self.tallies.capacity() + listed) * (size_of::<Tally>() + name + software)
    }
}
