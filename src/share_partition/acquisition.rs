//! Chooses the records that one fetch takes from a share partition.

use std::ops::{ControlFlow, Range};

use base::Offset;

use crate::limits::Limits;
use crate::spans::{Delivery, Spans};

/// A record batch in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogBatch {
    /// Its base offset.
    pub first: Offset,
    /// Its last offset.
    pub last: Offset,
    /// Its size.
    pub bytes: u32,
    /// Whether the group must not see it, because its transaction was aborted.
    pub is_aborted: bool,
}

/// What is left of a ShareFetch request's limits. Each partition reduces it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AcquisitionBudget {
    /// `MaxRecords`.
    pub records: u32,
    /// `MaxBytes`.
    pub bytes: u32,
    /// `BatchSize`: new records are reported in ranges of about this many.
    pub batch_size: u32,
    /// Whether `records` is exact (KIP-1206). Otherwise it is rounded up to whole batches.
    pub is_record_limit: bool,
    /// Whether the response has records. The first batch may have any size (KIP-74).
    pub has_records: bool,
}

impl AcquisitionBudget {
    /// Whether nothing more can be acquired.
    pub fn is_spent(&self) -> bool {
        self.records == 0 || (self.bytes == 0 && self.has_records)
    }
}

/// Consecutive offsets that a member has acquired.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AcquiredRecords {
    /// The first offset.
    pub first: Offset,
    /// The last offset, inclusive.
    pub last: Offset,
    /// Including this delivery.
    pub delivery_count: i16,
}

impl AcquiredRecords {
    pub(crate) fn len(&self) -> i64 {
        self.last.0 - self.first.0 + 1
    }
}

/// What one fetch has taken from a partition, in offset order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Acquisition {
    /// The locked records.
    pub records: Vec<AcquiredRecords>,
    /// The batches that contain them.
    pub batches: Vec<LogBatch>,
}

/// An acquisition that has not changed the partition yet.
#[derive(Debug, Default)]
pub(crate) struct Plan {
    pub(crate) acquisition: Acquisition,
    /// Offsets without a record to deliver.
    pub(crate) skipped: Vec<Range<Offset>>,
}

/// Walks over the available records from the lowest offset on.
pub(crate) fn plan(
    spans: &Spans,
    limits: &Limits,
    budget: &mut AcquisitionBudget,
    find: impl FnMut(Offset) -> Option<LogBatch>,
) -> Plan {
    let window_end = limits.window_end(spans.start()).max(spans.end());
    let mut planner = Planner { plan: Plan::default(), budget, find, window_end, suspects: None };
    let in_flight = spans.iter().filter(|span| span.delivery.is_acquirable());
    let new = (spans.end()..Offset(i64::MAX), &Delivery::NEW);
    for (offsets, delivery) in in_flight.map(|it| (it.offsets.clone(), &it.delivery)).chain([new]) {
        if !planner.admits(limits, delivery) || planner.take(offsets, delivery.count).is_break() {
            break;
        }
    }
    planner.plan
}

struct Planner<'a, F> {
    plan: Plan,
    budget: &'a mut AcquisitionBudget,
    find: F,
    /// No batch is begun at or above this offset.
    window_end: Offset,
    suspects: Option<Suspects>,
}

/// Records that have failed repeatedly are delivered apart from others, and in ever smaller
/// groups, so that one bad record does not take its neighbours to the delivery limit.
#[derive(Clone, Copy)]
struct Suspects {
    count: i16,
    records_left: i64,
}

impl<F: FnMut(Offset) -> Option<LogBatch>> Planner<'_, F> {
    /// Whether these records may be delivered together with those chosen so far.
    fn admits(&mut self, limits: &Limits, delivery: &Delivery) -> bool {
        let (count, limit) = (delivery.count, limits.delivery_count);
        let threshold = (limit - limit / 2).max(2);
        if !self.plan.acquisition.records.is_empty() {
            return self.suspects.map_or(count < threshold, |suspects| suspects.count == count);
        }
        self.suspects = (count >= threshold).then(|| {
            let halvings = u32::from((count - threshold).unsigned_abs()) + 1;
            let share = delivery.cohort.checked_shr(halvings).unwrap_or(0).max(1);
            Suspects { count, records_left: if count >= limit - 1 { 1 } else { share.into() } }
        });
        true
    }

    /// Takes from `offsets`, batch by batch. Breaks at the first record that it has to leave.
    fn take(&mut self, mut offsets: Range<Offset>, count: i16) -> ControlFlow<()> {
        while !offsets.is_empty() {
            let Some(batch) = (self.find)(offsets.start) else { return ControlFlow::Break(()) };
            let batch_end = batch.last.plus(1).min(offsets.end);
            let next = if batch.is_aborted || batch.first > offsets.start {
                let end = if batch.is_aborted { batch_end } else { batch.first.min(offsets.end) };
                self.plan.skipped.push(offsets.start..end);
                end
            } else {
                self.take_from_batch(batch, offsets.start..batch_end, count)?
            };
            offsets.start = next;
        }
        ControlFlow::Continue(())
    }

    /// Returns the offset after the last record taken.
    fn take_from_batch(
        &mut self,
        batch: LogBatch,
        offsets: Range<Offset>,
        count: i16,
    ) -> ControlFlow<(), Offset> {
        let (Acquisition { records, batches }, budget) =
            (&mut self.plan.acquisition, &mut *self.budget);
        let is_begun = batches.last().is_some_and(|last| last.last == batch.last);
        let allowed = i64::from(budget.records).min(self.window_end.0 - offsets.start.0);
        let mut length = offsets.end.0 - offsets.start.0;
        if budget.is_record_limit || (allowed <= 0 && !is_begun) {
            length = length.min(allowed);
        }
        length = length.min(self.suspects.map_or(length, |suspects| suspects.records_left));
        if length <= 0 || (!is_begun && budget.has_records && batch.bytes > budget.bytes) {
            return ControlFlow::Break(());
        }
        if !is_begun {
            batches.push(batch);
            (budget.bytes, budget.has_records) = (budget.bytes.saturating_sub(batch.bytes), true);
        }
        budget.records = budget.records.saturating_sub(u32::try_from(length).unwrap_or(u32::MAX));
        if let Some(suspects) = &mut self.suspects {
            suspects.records_left -= length;
        }
        let (first, last) = (offsets.start, offsets.start.plus(length - 1));
        let delivery_count = count.saturating_add(1);
        let continues = |range: &AcquiredRecords| {
            (range.last.plus(1), range.delivery_count) == (first, delivery_count)
                && (count > 0 || budget.is_record_limit || range.len() < budget.batch_size.into())
        };
        match records.last_mut() {
            Some(range) if continues(range) => range.last = last,
            _ => records.push(AcquiredRecords { first, last, delivery_count }),
        }
        ControlFlow::Continue(last.plus(1))
    }
}
