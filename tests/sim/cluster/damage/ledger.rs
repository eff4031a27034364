//! The rule: an acknowledged record stays readable, or is reported and recoverable, while any
//! replica holds it.

use std::collections::{BTreeMap, BTreeSet};

use super::BROKERS;
use super::copies::Stored;
use crate::excuses::{Excuse, Excuses};
use crate::history::Counts;
use crate::violation::{Violation, ensure};

#[derive(Debug, Default)]
pub(super) struct Ledger {
    /// The acknowledged batches that are neither deleted nor excused, with their numbers.
    pub(super) acknowledged: BTreeMap<Stored, u64>,
    /// The number of the next batch.
    pub(super) next_batch: u64,
    /// The highest offset of a DeleteRecords request. Only the first partition gets those.
    pub(super) trimmed_to: i64,
    /// What the readers of the current audit have fetched.
    pub(super) readable: BTreeSet<Stored>,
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
    /// The partitions that may get an incomplete leader while that broker is absent, and why.
    pub(super) elections: BTreeMap<i32, Excuse>,
}

impl Ledger {
    /// Checks each batch that the readers have missed, and forgets those that have an excuse.
    pub(super) fn check_readable(
        &mut self,
        census: &Census,
        set_aside: &BTreeSet<Stored>,
    ) -> Result<(), Violation> {
        let missing = self.acknowledged.iter().filter(|it| !self.readable.contains(it.0));
        for (batch, &number) in missing {
            ensure(number < census.next_batch, || {
                format!("lost record: {batch:?} was acknowledged after the damage")
            })?;
            self.excuses.apply(Some(census.excuse(batch, set_aside.contains(batch))?));
        }
        self.acknowledged.retain(|batch, _| self.readable.contains(batch));
        Ok(())
    }

    /// Otherwise the next damage could hit the last copy.
    pub(super) fn check_repaired(
        &self,
        node: usize,
        copies: &BTreeSet<Stored>,
    ) -> Result<(), Violation> {
        let missing = self.acknowledged.keys().find(|batch| !copies.contains(batch));
        ensure(missing.is_none(), || format!("not repaired: n{node} lacks {missing:?}"))
    }
}

impl Census {
    fn excuse(&self, batch: &Stored, is_set_aside: bool) -> Result<Excuse, Violation> {
        let holders = BROKERS.into_iter().filter(|node| self.copies[*node].contains(batch));
        let holders: Vec<usize> = holders.collect();
        let broken = |rule| Violation(format!("{rule}: {batch:?} was intact on nodes {holders:?}"));
        match (&holders[..], self.elections.get(&batch.partition)) {
            ([], _) if self.lost_unsynced => Ok(Excuse::NoCopyLeft),
            // An automatic election can also precede a broker that merely starts last.
            (&[only], Some(&excuse))
                if self.absent == Some(only) || excuse == Excuse::UnnoticedLoss =>
            {
                is_set_aside.then_some(excuse).ok_or_else(|| broken("not set aside"))
            }
            _ => Err(broken("lost record")),
        }
    }
}
