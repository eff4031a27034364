//! Every record of a share group is delivered until it is accepted, rejected or at its delivery
//! limit, never after a confirmed acknowledgement, and to one member at a time.
//!
//! Acquisitions are not durable. A deposed leader may therefore deliver any record, and locks do
//! not outlast a leader epoch or a share session.

use std::collections::BTreeMap;

use base::{Duration, Instant};

use crate::violation::{Violation, ensure};

/// How long a request can be on its way after its sender has given up.
const LATE_REQUEST_DELAY_MAX: Duration = Duration::from_secs(6);

/// A partition and an offset.
pub(crate) type Position = (i32, i64);

/// An acquisition or a renewal.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Lock {
    pub(crate) session: usize,
    /// The broker starts the lock no earlier than this.
    pub(crate) requested_at: Instant,
    /// `None` if the broker was not the leader throughout the request.
    pub(crate) leader_epoch: Option<i32>,
    pub(crate) duration: Duration,
}

#[derive(Debug, Default)]
struct Record {
    value: Option<u64>,
    is_produce_acknowledged: bool,
    /// The highest delivery count that a member saw.
    deliveries: i16,
    /// When that delivery, or else the write, was requested.
    counted_at: Option<Instant>,
    locks: Vec<Lock>,
    /// A member has accepted or rejected the record, and the broker may have applied that.
    may_be_finished: bool,
    may_be_accepted: bool,
    confirmed_at: Option<Instant>,
    has_dead_letter: bool,
}

/// Two locks on one record. That is legal if the broker had closed one of the sessions.
#[derive(Debug)]
struct Overlap {
    position: Position,
    seen_at: Instant,
    /// The sessions that are not yet known to have outlived `seen_at`.
    doubtful: Vec<usize>,
}

#[derive(Debug)]
pub(crate) struct Deliveries {
    delivery_limit: i16,
    records: BTreeMap<Position, Record>,
    overlaps: Vec<Overlap>,
    /// Fetches without a response, by partition. Each may have counted as a delivery.
    lost_fetches: Vec<(i32, Instant)>,
    sessions: usize,
}

impl Deliveries {
    pub(crate) fn new(delivery_limit: i16) -> Self {
        let (records, overlaps, lost_fetches) = Default::default();
        Self { delivery_limit, records, overlaps, lost_fetches, sessions: 0 }
    }

    pub(crate) fn add_session(&mut self) -> usize {
        self.sessions += 1;
        self.sessions
    }

    pub(crate) fn on_produced(
        &mut self,
        sent_at: Instant,
        position: Position,
        value: u64,
    ) -> Result<(), Violation> {
        let record = self.record(position, value)?;
        record.is_produce_acknowledged = true;
        record.counted_at.get_or_insert(sent_at);
        Ok(())
    }

    pub(crate) fn on_delivered(
        &mut self,
        now: Instant,
        (position, value): (Position, u64),
        count: i16,
        lock: Lock,
    ) -> Result<(), Violation> {
        let limit = self.delivery_limit;
        ensure((1..=limit).contains(&count), || {
            format!("over the delivery limit: {position:?} has the count {count} of {limit}")
        })?;
        let record = self.record(position, value)?;
        let is_confirmed = record.confirmed_at.is_some_and(|at| at <= lock.requested_at);
        ensure(!is_confirmed || lock.leader_epoch.is_none(), || {
            format!("redelivered: {position:?} at {now:?}, although {record:?}")
        })?;
        if count > record.deliveries {
            (record.deliveries, record.counted_at) = (count, Some(lock.requested_at));
        }
        self.on_locked(now, position, lock);
        Ok(())
    }

    pub(crate) fn on_locked(&mut self, now: Instant, position: Position, lock: Lock) {
        let locks = &mut self.records.entry(position).or_default().locks;
        let is_held = |it: &Lock| it.leader_epoch.is_some() && now < it.requested_at + it.duration;
        locks.retain(is_held);
        if is_held(&lock) {
            let rivals = locks.iter().filter(|it| it.leader_epoch == lock.leader_epoch);
            let sessions = rivals.map(|rival| vec![rival.session, lock.session]);
            self.overlaps.extend(sessions.map(|doubtful| Overlap {
                position,
                seen_at: now,
                doubtful,
            }));
            locks.push(lock);
        }
    }

    /// A member sends an acknowledgement of any type.
    pub(crate) fn on_unlocked(&mut self, position: Position, session: usize) {
        self.records.entry(position).or_default().locks.retain(|lock| lock.session != session);
    }

    /// A member has accepted or rejected the record. Without a confirmation the outcome is unknown.
    pub(crate) fn on_finished(
        &mut self,
        position: Position,
        is_accepted: bool,
        confirmed_at: Option<Instant>,
    ) {
        let record = self.records.entry(position).or_default();
        record.may_be_finished = true;
        record.may_be_accepted |= is_accepted;
        record.confirmed_at = record.confirmed_at.or(confirmed_at);
    }

    /// The broker has accepted a request in this session.
    pub(crate) fn on_session_used(
        &mut self,
        sent_at: Instant,
        session: usize,
    ) -> Result<(), Violation> {
        for overlap in self.overlaps.iter_mut().filter(|overlap| overlap.seen_at <= sent_at) {
            overlap.doubtful.retain(|it| *it != session);
            ensure(!overlap.doubtful.is_empty(), || {
                format!("two locks: on {:?} at {:?}", overlap.position, overlap.seen_at)
            })?;
        }
        Ok(())
    }

    pub(crate) fn on_fetch_lost(&mut self, now: Instant, partition: i32) {
        self.lost_fetches.push((partition, now));
    }

    pub(crate) fn on_dead_letter(
        &mut self,
        position: Position,
        value: Option<u64>,
    ) -> Result<(), Violation> {
        self.records.entry(position).or_default().has_dead_letter = true;
        value.map_or(Ok(()), |value| self.record(position, value).map(drop))
    }

    pub(crate) fn dead_letter_count(&self) -> u64 {
        self.records.values().filter(|record| record.has_dead_letter).count() as u64
    }

    pub(crate) fn confirmed_count(&self) -> u64 {
        self.records.values().filter(|record| record.confirmed_at.is_some()).count() as u64
    }

    pub(crate) fn redelivered_count(&self) -> u64 {
        self.records.values().filter(|record| record.deliveries > 1).count() as u64
    }

    /// Records that reached the delivery limit without being accepted or rejected.
    pub(crate) fn archived_count(&self) -> u64 {
        let open = self.records.values().filter(|record| !record.may_be_finished);
        open.filter(|record| record.deliveries == self.delivery_limit).count() as u64
    }

    /// Every acknowledged write was accepted or rejected, or can have reached the delivery limit.
    pub(crate) fn check_finished(&self) -> Result<(), Violation> {
        let open = self.records.iter().filter(|(_, it)| !it.may_be_finished);
        for (position, record) in open.filter(|(_, it)| it.is_produce_acknowledged) {
            let lost = self.lost_fetches.iter().filter(|(partition, at)| {
                *partition == position.0 && Some(*at + LATE_REQUEST_DELAY_MAX) >= record.counted_at
            });
            ensure(
                record.deliveries as usize + lost.count() >= self.delivery_limit as usize,
                || format!("undelivered record: {position:?}, {record:?}"),
            )?;
        }
        Ok(())
    }

    /// Every acknowledged write was accepted or has a dead letter.
    pub(crate) fn check_dead_letters(&self) -> Result<(), Violation> {
        let mut written = self.records.iter().filter(|(_, it)| it.is_produce_acknowledged);
        written.try_for_each(|(position, record)| {
            ensure(record.may_be_accepted || record.has_dead_letter, || {
                format!("lost dead letter: {position:?}, {record:?}")
            })
        })
    }

    fn record(&mut self, position: Position, value: u64) -> Result<&mut Record, Violation> {
        let record = self.records.entry(position).or_default();
        ensure(*record.value.get_or_insert(value) == value, || {
            format!("wrong record: {position:?} has the values {value} and {:?}", record.value)
        })?;
        Ok(record)
    }
}
