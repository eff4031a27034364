//! The transitions of a share partition's records.

use std::ops::Range;

use base::{CompactSort, Instant, Offset};

use crate::Member;
use crate::acknowledgement::{AcknowledgeError, AcknowledgeType, Acknowledgements};
use crate::acquisition::{self, Acquisition, AcquisitionBudget, LogBatch, Plan};
use crate::limits::Limits;
use crate::spans::{Delivery, Lock, Span, Spans, State, Unwritten};
use crate::stored::{DeadLetter, DeadLetterCause, StateBatch, StateWrite, StoredState, WriteId};

/// One partition as one share group consumes it.
///
/// It has at most one write in flight. Changes that arrive meanwhile share the next one.
#[derive(Debug)]
pub struct SharePartition {
    spans: Spans,
    /// The write that a change made now belongs to.
    next_write: WriteId,
    has_changes: bool,
    in_flight: Option<WriteId>,
    dead_letters: Vec<DeadLetter>,
}

/// State.
impl SharePartition {
    /// Continues from the share coordinator's state. Offsets that it omits were never released.
    pub fn restore(start: Offset, mut batches: Vec<StateBatch>, limits: &Limits) -> Self {
        let (mut spans, mut dead_letters) = (Spans::new(start), Vec::new());
        batches.compact_sort_by_key(|batch| batch.first);
        for StateBatch { first, last, state, delivery_count: count } in batches {
            let first = first.max(spans.end());
            if last < first || last == Offset(i64::MAX) {
                continue;
            }
            let state = match state {
                StoredState::Available => State::Available,
                StoredState::Acknowledged => State::Acknowledged,
                StoredState::Archived => State::Archived,
                StoredState::Archiving => {
                    // The cause is not stored.
                    let cause = match count < limits.delivery_count {
                        true => DeadLetterCause::Rejected,
                        false => DeadLetterCause::DeliveryLimit,
                    };
                    dead_letters.push(DeadLetter { first, last, delivery_count: count, cause });
                    State::Archiving(cause)
                }
            };
            let cohort = u32::try_from(last.0.abs_diff(first.0) + 1).unwrap_or(u32::MAX);
            spans.extend(first, Delivery::NEW);
            spans.extend(last.plus(1), Delivery { state, count, cohort, unwritten: None });
        }
        let next_write = WriteId::default();
        let mut partition =
            Self { spans, next_write, has_changes: false, in_flight: None, dead_letters };
        partition.advance_start();
        partition
    }

    /// The delivery of all records below it is complete.
    pub fn start_offset(&self) -> Offset {
        self.spans.start()
    }

    /// No record from here on has been delivered.
    pub fn end_offset(&self) -> Offset {
        self.spans.end()
    }

    /// The number of offsets between those two, whatever their state. It saturates.
    pub fn in_flight_records(&self) -> u32 {
        u32::try_from(self.end_offset().0.abs_diff(self.start_offset().0)).unwrap_or(u32::MAX)
    }

    /// The lowest offset that a fetch could acquire, if the log has it.
    pub fn next_available(&self, limits: &Limits) -> Option<Offset> {
        let released = self.spans.iter().find(|span| span.delivery.is_acquirable());
        let new =
            Some(self.end_offset()).filter(|end| *end < limits.window_end(self.spans.start()));
        released.map(|span| span.offsets.start).or(new)
    }

    /// When the next lock expires.
    pub fn next_expiry(&self) -> Option<Instant> {
        self.spans.iter().filter_map(|span| span.delivery.lock()).map(|lock| lock.until).min()
    }

    /// Whether the share coordinator has all changes, and no dead letter is on its way.
    pub fn is_settled(&self) -> bool {
        let is_archiving = |span: &Span| matches!(span.delivery.state, State::Archiving(_));
        !self.has_changes && self.in_flight.is_none() && !self.spans.iter().any(is_archiving)
    }
}

/// Deliveries.
impl SharePartition {
    /// Locks available records for `member`. `find` returns the first batch that ends at or above
    /// an offset, or `None` if that is unknown or not readable.
    pub fn acquire(
        &mut self,
        now: Instant,
        limits: &Limits,
        member: &Member,
        budget: &mut AcquisitionBudget,
        find: impl FnMut(Offset) -> Option<LogBatch>,
    ) -> Acquisition {
        let Plan { acquisition, skipped } = acquisition::plan(&self.spans, limits, budget, find);
        if let Some(last) = skipped.last() {
            self.spans.extend(last.end, Delivery::NEW);
            self.archive(skipped);
        }
        let Some(last) = acquisition.records.last() else { return acquisition };
        self.spans.extend(last.last.plus(1), Delivery::NEW);
        let lock = Lock { member: Member::clone(member), until: now + limits.lock_duration };
        let ranges = acquisition.records.iter().map(|it| (it.first..it.last.plus(1), it));
        self.spans.edit(ranges, |delivery, range| {
            debug_assert!(delivery.is_acquirable(), "only a durably available record is acquired");
            debug_assert_eq!(
                range.delivery_count,
                delivery.count.saturating_add(1),
                "each acquisition counts as one delivery"
            );
            if delivery.count == 0 {
                delivery.cohort = u32::try_from(range.len()).unwrap_or(u32::MAX);
            }
            (delivery.state, delivery.count) =
                (State::Acquired(lock.clone()), range.delivery_count);
        });
        acquisition
    }

    /// Applies all acknowledgements or none. Those below the start offset are ignored. Returns the
    /// write whose result is the consumer's, unless nothing has to be written.
    ///
    /// # Errors
    /// If the member does not hold the lock on every record.
    pub fn acknowledge(
        &mut self,
        now: Instant,
        limits: &Limits,
        member: &str,
        acknowledgements: &Acknowledgements,
    ) -> Result<Option<WriteId>, AcknowledgeError> {
        let start = self.start_offset();
        let current = acknowledgements.as_slice().iter().filter(|it| it.last >= start);
        let edits = current.map(|it| (it.first..it.last.plus(1), it.kind));
        edits.clone().try_for_each(|(offsets, kind)| self.check(limits, member, offsets, kind))?;
        let (write, mut has_changes) = (self.next_write, false);
        self.spans.edit(edits, |delivery, kind| {
            let lock = delivery.lock().cloned().expect("it was checked");
            debug_assert!(delivery.unwritten.is_none(), "a locked record has no unwritten change");
            delivery.state = match kind {
                AcknowledgeType::Gap => State::Archived,
                AcknowledgeType::Accept => State::Acknowledged,
                AcknowledgeType::Release => limits.released(delivery.count),
                AcknowledgeType::Reject => limits.given_up(DeadLetterCause::Rejected),
                AcknowledgeType::Renew => {
                    let until = now + limits.lock_duration;
                    return delivery.state = State::Acquired(Lock { until, ..lock });
                }
            };
            (delivery.unwritten, has_changes) = (Some(Unwritten { write, undo: Some(lock) }), true);
        });
        self.has_changes |= has_changes;
        Ok(has_changes.then_some(write))
    }

    /// Releases the records of a member whose session has ended. Returns their number.
    pub fn release_member(&mut self, limits: &Limits, member: &str) -> u64 {
        self.release(limits, |lock| &*lock.member == member)
    }

    /// Releases the records whose locks have expired. Returns their number.
    pub fn expire_locks(&mut self, now: Instant, limits: &Limits) -> u64 {
        self.release(limits, |lock| lock.until <= now)
    }

    /// Forgets the records that the log no longer has.
    pub fn follow_log_start(&mut self, log_start: Offset) {
        if log_start > self.start_offset() {
            self.spans.advance_to(log_start);
            self.advance_start();
            self.has_changes = true;
        }
    }

    fn check(
        &self,
        limits: &Limits,
        member: &str,
        offsets: Range<Offset>,
        kind: AcknowledgeType,
    ) -> Result<(), AcknowledgeError> {
        if offsets.end > self.end_offset() {
            // A new leader has no records in flight, and the consumer is not to blame for that.
            return Err(match self.start_offset() == self.end_offset() {
                true => AcknowledgeError::NotAcquired,
                false => AcknowledgeError::NeverDelivered,
            });
        }
        let is_held = |span: &Span| span.delivery.lock().is_some_and(|it| &*it.member == member);
        if !self.spans.overlapping(offsets).all(is_held) {
            return Err(AcknowledgeError::NotAcquired);
        }
        match kind {
            AcknowledgeType::Renew if !limits.may_renew => Err(AcknowledgeError::RenewalDisabled),
            _ => Ok(()),
        }
    }

    fn release(&mut self, limits: &Limits, is_over: impl Fn(&Lock) -> bool) -> u64 {
        let mut released = 0;
        self.spans.edit_all(|offsets, delivery| {
            if delivery.lock().is_some_and(&is_over) {
                delivery.state = limits.released(delivery.count);
                delivery.unwritten = Some(Unwritten { write: self.next_write, undo: None });
                released += offsets.end.0.abs_diff(offsets.start.0);
            }
        });
        self.has_changes |= released > 0;
        released
    }

    fn archive(&mut self, ranges: impl IntoIterator<Item = Range<Offset>>) {
        self.spans.edit(ranges.into_iter().map(|range| (range, ())), |delivery, ()| {
            delivery.state = State::Archived;
            delivery.unwritten = Some(Unwritten { write: self.next_write, undo: None });
            self.has_changes = true;
        });
    }

    fn advance_start(&mut self) {
        let is_done =
            |it: &&Span| it.delivery.state.is_complete() && it.delivery.unwritten.is_none();
        if let Some(end) = self.spans.iter().take_while(is_done).last().map(|it| it.offsets.end) {
            self.spans.advance_to(end);
        }
    }
}

/// Writes.
impl SharePartition {
    /// The next write, if there are changes and none is in flight. [`Self::end_write`] follows.
    pub fn begin_write(&mut self) -> Option<StateWrite> {
        if self.in_flight.is_some() || !std::mem::take(&mut self.has_changes) {
            return None;
        }
        self.in_flight = Some(self.next_write);
        self.next_write.0 += 1;
        let mut batches: Vec<StateBatch> = Vec::new();
        for span in self.spans.iter().filter(|span| span.delivery.unwritten.is_some()) {
            debug_assert_eq!(
                span.delivery.unwritten.as_ref().map(|it| it.write),
                self.in_flight,
                "every unwritten change belongs to the write that begins"
            );
            let (first, last) = (span.offsets.start, span.offsets.end.plus(-1));
            let (state, delivery_count) = (span.delivery.state.stored(), span.delivery.count);
            let key = (first, state, delivery_count);
            match batches.last_mut() {
                Some(it) if (it.last.plus(1), it.state, it.delivery_count) == key => it.last = last,
                _ => batches.push(StateBatch { first, last, state, delivery_count }),
            }
        }
        let complete = self.spans.iter().filter(|span| span.delivery.state.is_complete());
        let complete = i32::try_from(complete.map(Span::len).sum::<i64>()).unwrap_or(i32::MAX);
        let start_offset = self.start_offset();
        Some(StateWrite { start_offset, delivery_complete_count: complete, batches })
    }

    /// Ends the write in flight and returns its id. A failure undoes its acknowledgements; its
    /// other changes become part of the next write.
    ///
    /// # Panics
    /// Without a write in flight.
    pub fn end_write(&mut self, is_durable: bool) -> WriteId {
        let ended = self.in_flight.take().expect("a write is in flight");
        self.spans.edit_all(|offsets, delivery| {
            let Some(change) = delivery.unwritten.take_if(|it| it.write == ended) else { return };
            match (&delivery.state, change.undo) {
                (State::Archiving(cause), _) if is_durable => self.dead_letters.push(DeadLetter {
                    first: offsets.start,
                    last: offsets.end.plus(-1),
                    delivery_count: delivery.count,
                    cause: *cause,
                }),
                // Lets neighbours merge.
                (State::Acknowledged | State::Archived, _) if is_durable => delivery.cohort = 0,
                _ if is_durable => {}
                (_, Some(lock)) => delivery.state = State::Acquired(lock),
                (_, None) => {
                    delivery.unwritten = Some(Unwritten { write: self.next_write, undo: None });
                    self.has_changes = true;
                }
            }
        });
        self.advance_start();
        ended
    }

    /// The records to write to the dead-letter topic. Each ends in [`Self::end_dead_letters`].
    pub fn take_dead_letters(&mut self) -> Vec<DeadLetter> {
        std::mem::take(&mut self.dead_letters)
    }

    /// Archives the records, whether or not the dead-letter topic has taken them.
    pub fn end_dead_letters(&mut self, letters: &[DeadLetter]) {
        if !letters.is_empty() {
            let mut ranges = Vec::from_iter(letters.iter().map(|it| it.first..it.last.plus(1)));
            ranges.compact_sort_by_key(|range| range.start);
            self.archive(ranges);
        }
    }
}

#[cfg(test)]
impl SharePartition {
    pub(crate) fn unwritten_archived(&self) -> Vec<Range<Offset>> {
        let archived = self.spans.iter().filter(|span| span.delivery.state == State::Archived);
        archived.filter(|it| it.delivery.unwritten.is_some()).map(|it| it.offsets.clone()).collect()
    }
}
