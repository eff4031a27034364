//! Reads the active partitions of a subscription.
//!
//! Their order matters only if a limit excludes records. So they are first read as they are listed,
//! on the short path. If that fails for one, all are sorted and read again.

use base::Token;
use shard_messages::{FetchMode, FetchPartition, Fetched, Readiness, SessionSlot};

use super::entry::{Slot, Watcher, Watchers};
use super::{State, Subscription, SubscriptionId};
use crate::context::Context;
use crate::logs::LogSet;
use crate::replicas::blocker::Blocker;
use crate::replicas::partitions::Partitions;
use crate::replicas::read::Reader;
use crate::replicas::steady_read;

/// What a pass borrows.
pub(super) struct Pass<'a> {
    pub(super) id: SubscriptionId,
    pub(super) reader: &'a mut Reader,
    pub(super) logs: &'a mut LogSet,
    pub(super) partitions: &'a Partitions,
    pub(super) watchers: &'a mut Watchers,
    /// Whether a debug build compares each short read with the general one.
    pub(super) is_checked: bool,
}

/// What a pass has found besides its results.
pub(super) struct Totals {
    pub(super) readiness: Readiness,
    pub(super) is_quiet: bool,
    /// The last log that has to look up an offset first.
    pub(super) blocker: Option<(Token, Blocker)>,
}

type Results = Vec<(SessionSlot, Fetched)>;

impl Pass<'_> {
    /// Counts the changed partitions of a request that waits for `min_bytes`. Returns whether the
    /// subscription must be read.
    #[inline(never)]
    pub(super) fn is_needed(&mut self, cx: &mut Context<'_>, it: &mut Subscription) -> bool {
        let Subscription { index, mode, entries, count, state, .. } = it;
        let (Some(count), State::Delayed { .. }) = (count, state) else { return true };
        count.needs_read(|id| {
            let mut slot = entries.bookmark(id);
            let entry = entries.marked_mut(&mut slot).expect("only a request removes a partition");
            let token = entry.log(self.logs);
            entry.watch(self.watchers, || Watcher::new(self.id, *index, slot), token);
            let part = &entry.partition().part;
            self.reader.count(cx, self.logs, self.partitions, (mode, part), token)
        })
    }

    /// Fills `results`, and removes the idle partitions from the list of active ones.
    #[inline(always)]
    pub(super) fn run(
        &mut self,
        cx: &mut Context<'_>,
        subscription: &mut Subscription,
        results: &mut Results,
    ) -> Totals {
        if let Some(totals) = self.read::<false>(cx, subscription, results) {
            return totals;
        }
        results.clear();
        let Subscription { active, entries, .. } = subscription;
        let rank = |slot: &Slot| entries.marked(slot).map_or(0, |it| it.partition().rank);
        if !active.iter().map(rank).is_sorted() {
            active.sort_by_cached_key(rank);
        }
        self.read::<true>(cx, subscription, results).expect("a sorted pass reads every partition")
    }

    /// Unless the list `IS_SORTED`, it stops at a partition that needs the general path.
    #[inline(never)]
    fn read<const IS_SORTED: bool>(
        &mut self,
        cx: &mut Context<'_>,
        Subscription { index: own_index, mode, entries, active, lookups, .. }: &mut Subscription,
        results: &mut Results,
    ) -> Option<Totals> {
        let mut totals = Totals { readiness: Readiness::NONE, is_quiet: true, blocker: None };
        let (mut budget, mut kept) = (mode.bytes_max, 0);
        for index in 0..active.len() {
            let mut slot = active[index];
            let Some(entry) = entries.marked_mut(&mut slot) else { continue };
            if !entry.is_active {
                entry.is_listed = false;
                continue;
            }
            active[kept] = slot;
            let (part, token) = (&entry.partition().part, entry.log(self.logs));
            let (id, home_index, owner_index) = (slot.key, entry.home_index, slot.index);
            let (_, fetched) =
                results.push_mut((SessionSlot { id, home_index, owner_index }, Fetched::empty()));
            let mut replica = token.and_then(|it| {
                let (log, partition) = (&mut self.logs[it], self.partitions.get(it)?);
                steady_read::try_read(cx, (log, partition), (mode, part), budget, fetched)
                    .then_some((&*log, partition))
            });
            let is_short = replica.is_some();
            if !is_short && !IS_SORTED {
                active.drain(kept..index);
                return None;
            } else if !is_short {
                if let Err(on) = self.read_general(cx, (mode, part), token, budget, fetched) {
                    lookups.keep(self.logs, on);
                    (totals.blocker, budget) = (Some(on), budget.saturating_sub(part.bytes_max));
                    kept += 1;
                    continue;
                }
                replica = token.map(|it| (&self.logs[it], &self.partitions[it]));
            }
            entry.watch(self.watchers, || Watcher::new(self.id, *own_index, slot), token);
            totals.is_quiet &= entry.on_read(replica, mode, fetched, is_short);
            if cfg!(debug_assertions) && is_short && self.is_checked {
                self.check(cx, (mode, &entry.partition().part), budget, fetched);
            }
            entry.is_listed = entry.is_active;
            kept += usize::from(entry.is_active);
            budget = budget.saturating_sub(fetched.bytes);
            totals.readiness += fetched.readiness;
            if fetched.readiness == Readiness::NONE
                && !fetched.must_be_sent(entry.partition().known)
            {
                results.pop();
            }
        }
        active.truncate(kept);
        Some(totals)
    }

    #[inline(never)]
    fn read_general(
        &mut self,
        cx: &mut Context<'_>,
        (mode, part): (&FetchMode, &FetchPartition),
        token: Option<Token>,
        budget: u32,
        fetched: &mut Fetched,
    ) -> Result<(), (Token, Blocker)> {
        let Self { reader, logs, partitions, .. } = self;
        reader.read_partition(cx, logs, partitions, mode, part, token, budget, fetched)
    }

    #[cold]
    fn check(
        &mut self,
        cx: &mut Context<'_>,
        (mode, part): (&FetchMode, &FetchPartition),
        budget: u32,
        short: &Fetched,
    ) {
        let (token, mut general) = (self.logs.find(part.key), Fetched::empty());
        let result = self.read_general(cx, (mode, part), token, budget, &mut general);
        assert!(result.is_ok(), "the short path has read a log that needs a lookup");
        steady_read::assert_equal(short, &general);
    }
}
