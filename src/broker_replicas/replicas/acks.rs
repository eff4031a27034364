//! The appends of one partition that are in the log but not yet acknowledged.

use std::collections::VecDeque;

use base::{NodeId, Offset, ProducerId, Token};
use commitlog::Durability;
use shard_messages::{Appended, RequiredAcks};

use crate::context::Context;
use crate::mail::Requester;

/// One partition of a parked request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Slot {
    pub(super) request: Token,
    pub(super) index: usize,
}

/// Who gets the result of an append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Waiter {
    Produce(Slot),
    /// The operation that writes a marker.
    Marker(Slot),
    /// The partition's coordinator, which applies a marker in log order.
    MarkerListener {
        producer_id: ProducerId,
        committed: bool,
    },
    Coordinator {
        tag: u64,
        last_offset: Offset,
    },
    /// A request that is parked on an earlier owner of the partition.
    Remote(Requester),
}

/// A point that an append passes before its result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Milestone {
    Written,
    /// It meets the topic's flush policy.
    Stored,
}

/// Takes the progress and the results of appends.
pub(super) trait AckSink {
    fn reach(&mut self, cx: &Context<'_>, waiter: Waiter, milestone: Milestone);

    /// The next result has waited for this follower.
    fn replicated_by(&mut self, follower: NodeId);

    fn complete(&mut self, cx: &mut Context<'_>, waiter: Waiter, appended: Appended);
}

#[derive(Debug)]
#[repr(align(64))] // It fills one cache line.
pub(super) struct PendingAck {
    pub(super) waiter: Waiter,
    pub(super) base_offset: Offset,
    /// Exclusive.
    pub(super) end_offset: Offset,
    /// Whether its records must be synced, and not only written.
    pub(super) needs_sync: bool,
    pub(super) acks: RequiredAcks,
    pub(super) log_append_time_ms: i64,
    /// Whether [`Milestone::Written`] was reported for it.
    pub(super) is_written: bool,
}

/// Two queues in offset order: appends wait for local storage first, then for the ISR.
#[derive(Debug, Default)]
pub(super) struct Acks {
    storing: VecDeque<PendingAck>,
    replicating: VecDeque<PendingAck>,
}

impl PendingAck {
    #[inline(always)]
    fn durability(&self) -> Durability {
        match self.needs_sync {
            true => Durability::Synced(self.end_offset),
            false => Durability::Written(self.end_offset),
        }
    }
}

impl Acks {
    pub(super) fn is_empty(&self) -> bool {
        self.storing.is_empty() && self.replicating.is_empty()
    }

    pub(super) fn await_storage(&mut self, ack: PendingAck) {
        insert_in_order(&mut self.storing, ack);
    }

    /// Adds a second waiter, for local storage only, to the append that was just added.
    pub(super) fn listen_to_latest(&mut self, waiter: Waiter) {
        let latest = self.storing.back().expect("an append was just added");
        self.storing.push_back(PendingAck { waiter, acks: RequiredAcks::Leader, ..*latest });
    }

    #[inline(always)]
    pub(super) fn await_replication(&mut self, ack: PendingAck) {
        if self.is_empty() {
            // The place that the append has just left is in the processor's cache.
            std::mem::swap(&mut self.storing, &mut self.replicating);
            base::rewind(&mut self.replicating);
        }
        insert_in_order(&mut self.replicating, ack);
    }

    /// The base offset of the first append that waits for local storage.
    pub(super) fn first_unstored(&self) -> Option<Offset> {
        self.storing.front().map(|ack| ack.base_offset)
    }

    pub(super) fn unstored_waiters(&self) -> impl Iterator<Item = Waiter> {
        self.storing.iter().map(|ack| ack.waiter)
    }

    /// What the batch that ends at `end_offset` waits for, if it is not stored yet.
    pub(super) fn durability_of(&self, end_offset: Offset) -> Option<Durability> {
        let index = self.storing.binary_search_by_key(&end_offset, |ack| ack.end_offset).ok()?;
        Some(self.storing[index].durability())
    }

    /// Visits the unstored appends below `written_end` that no earlier call has visited.
    pub(super) fn mark_written(&mut self, written_end: Offset, mut visit: impl FnMut(Waiter)) {
        let written = self.storing.partition_point(|ack| ack.end_offset <= written_end);
        for ack in self.storing.range_mut(..written).rev().take_while(|ack| !ack.is_written) {
            ack.is_written = true;
            visit(ack.waiter);
        }
    }

    pub(super) fn pop_stored(&mut self, is_met: impl Fn(Durability) -> bool) -> Option<PendingAck> {
        base::rewind(&mut self.storing);
        self.storing.pop_front_if(|ack| is_met(ack.durability()))
    }

    pub(super) fn pop_replicated(&mut self, high_watermark: Offset) -> Option<PendingAck> {
        base::rewind(&mut self.replicating);
        self.replicating.pop_front_if(|ack| ack.end_offset <= high_watermark)
    }

    /// Removes the selected appends among those that wait for the ISR.
    pub(super) fn take_replicating(
        &mut self,
        is_selected: impl Fn(&PendingAck) -> bool,
    ) -> VecDeque<PendingAck> {
        let (taken, kept) = self.replicating.drain(..).partition(is_selected);
        self.replicating = kept;
        taken
    }

    /// The partition has lost its followers, so local storage is enough.
    pub(super) fn skip_replication(&mut self) {
        self.replicating.drain(..).rev().for_each(|ack| self.storing.push_front(ack));
    }

    /// Removes the appends that start at `from` or later.
    pub(super) fn drain_from(&mut self, from: Offset) -> impl Iterator<Item = Waiter> {
        [&mut self.replicating, &mut self.storing].into_iter().flat_map(move |queue| {
            let kept = queue.partition_point(|ack| ack.base_offset < from);
            queue.drain(kept..).map(|ack| ack.waiter)
        })
    }

    pub(super) fn waiters_mut(&mut self) -> impl Iterator<Item = &mut Waiter> {
        self.storing.iter_mut().chain(&mut self.replicating).map(|ack| &mut ack.waiter)
    }

    pub(super) fn retain_replicating(&mut self, is_waiting: impl Fn(Waiter) -> bool) {
        self.replicating.retain(|ack| is_waiting(ack.waiter));
    }
}

/// Only the retry of an earlier batch belongs anywhere but at the back.
#[inline(always)]
fn insert_in_order(queue: &mut VecDeque<PendingAck>, ack: PendingAck) {
    match queue.back().is_none_or(|last| last.end_offset <= ack.end_offset) {
        true => queue.push_back(ack),
        false => insert_retry(queue, ack),
    }
}

#[cold]
fn insert_retry(queue: &mut VecDeque<PendingAck>, ack: PendingAck) {
    queue.insert(queue.partition_point(|other| other.end_offset <= ack.end_offset), ack);
}
