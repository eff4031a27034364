//! The rule: an acknowledged record stays readable, or is reported and recoverable, while any
//! replica holds it.

use std::collections::{BTreeMap, BTreeSet};

use super::BROKERS;
use super::clocks::Clocks;
use super::copies::Stored;
use crate::excuses::{Excuse, Excuses};
use crate::history::Counts;
use crate::violation::{Violation, ensure};

#[derive(Debug, Default)]
pub(super) struct Ledger {
    /// The acknowledged batches that are neither deleted nor excused.
    pub(super) acknowledged: BTreeSet<Stored>,
    /// The number of the next batch.
    pub(super) next_batch: u64,
    /// The highest offset of a DeleteRecords request. Only the first partition gets those.
    pub(super) trimmed_to: i64,
    /// What the readers of the current audit have fetched.
    pub(super) readable: BTreeSet<Stored>,
    pub(super) clocks: Clocks,
    pub(super) excuses: Excuses,
    pub(super) counts: Counts,
}

/// The copies that existed right after the damage, before any broker could react to it.
#[derive(Debug)]
pub(super) struct Census {
    /// By broker.
    pub(super) copies: [BTreeSet<Stored>; 3],
    /// No batch from this number on has an excuse.
    pub(super) next_batch: u64,
    /// Whether all replicas of a topic without `flush.messages=1` have lost power.
    pub(super) lost_unsynced: bool,
    pub(super) absent: Option<usize>,
    /// The high watermarks with which that broker has stopped gracefully, by partition.
    pub(super) final_high_watermarks: BTreeMap<i32, i64>,
    /// The partitions that the operator has elected uncleanly while that broker was absent.
    pub(super) unclean_elections: Vec<i32>,
    /// The stale broker, if the victim has lost segments and no longer waits for the absent one.
    pub(super) gap_copier: Option<usize>,
}

impl Ledger {
    /// Checks each batch that the readers have missed, and forgets those that have an excuse.
    pub(super) fn check_readable(
        &mut self,
        census: &Census,
        set_aside: &BTreeSet<Stored>,
    ) -> Result<(), Violation> {
        for batch in self.acknowledged.difference(&self.readable) {
            ensure(batch.number < census.next_batch, || {
                format!("lost record: {batch:?} was acknowledged after the damage")
            })?;
            self.excuses.apply(Some(census.excuse(batch, set_aside.contains(batch))?));
        }
        self.acknowledged.retain(|batch| self.readable.contains(batch));
        Ok(())
    }

    /// Checks that a broker holds every batch again. Returns the excuse that it needs, if any.
    pub(super) fn check_repaired(
        &self,
        node: usize,
        copies: &BTreeSet<Stored>,
        census: &Census,
    ) -> Result<Option<Excuse>, Violation> {
        // A replica holds nothing after its first gap.
        let mut gaps = Vec::from_iter(self.acknowledged.difference(copies));
        gaps.dedup_by_key(|batch| batch.partition);
        for batch in &gaps {
            let was_unreachable = census.holders(batch) == census.absent.as_slice();
            ensure(was_unreachable && census.gap_copier == Some(node), || {
                format!("not repaired: n{node} lacks {batch:?}")
            })?;
        }
        Ok((!gaps.is_empty()).then_some(Excuse::CopiedGap))
    }
}

impl Census {
    fn holders(&self, batch: &Stored) -> Vec<usize> {
        BROKERS.into_iter().filter(|node| self.copies[*node].contains(batch)).collect()
    }

    fn excuse(&self, batch: &Stored, is_set_aside: bool) -> Result<Excuse, Violation> {
        let holders = self.holders(batch);
        let broken = |rule| Violation(format!("{rule}: {batch:?} was intact on nodes {holders:?}"));
        let was_unclean = self.unclean_elections.contains(&batch.partition);
        match holders[..] {
            [] if self.lost_unsynced => Ok(Excuse::NoCopyLeft),
            [only] if was_unclean && self.absent == Some(only) => {
                match self.final_high_watermarks.get(&batch.partition) {
                    _ if is_set_aside => Ok(Excuse::SetAside),
                    Some(end) if batch.offset >= *end => Ok(Excuse::AboveHighWatermark),
                    _ => Err(broken("not set aside")),
                }
            }
            _ => Err(broken("lost record")),
        }
    }
}
