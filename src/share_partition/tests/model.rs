//! Random histories on a share partition and on a model that keeps each offset apart.

use base::{Instant, Offset, Random, SortedSet};

use super::{LIMITS, at};
use crate::StoredState::{Acknowledged, Archived, Archiving, Available};
use crate::*;

const END: usize = 120;
const MEMBERS: [&str; 3] = ["a", "b", "c"];

type Lock = (&'static str, Instant);

#[derive(Clone, Copy, Debug, PartialEq)]
enum Write {
    Done,
    Queued(Option<Lock>),
    InFlight(Option<Lock>),
}

#[derive(Clone, Copy, Debug)]
struct Record {
    state: StoredState,
    count: i16,
    lock: Option<Lock>,
    write: Write,
}

impl Record {
    fn stored(state: StoredState, count: i16) -> Self {
        Self { state, count, lock: None, write: Write::Done }
    }

    fn is_acquirable(&self) -> bool {
        self.state == Available && self.lock.is_none() && self.write == Write::Done
    }

    fn is_complete(&self) -> bool {
        matches!(self.state, Acknowledged | Archived)
    }
}

struct World {
    random: Random,
    seconds: u64,
    limits: Limits,
    log: Vec<LogBatch>,
    partition: SharePartition,
    start: usize,
    records: Vec<Record>,
    in_flight: Option<StateWrite>,
    letters: Vec<DeadLetter>,
    /// The share coordinator. As in Kafka, the higher count wins, and then the higher state.
    stored: (usize, Vec<(i16, i8)>),
    /// Accepted or rejected, with a confirmation.
    confirmed: SortedSet<usize>,
    delivered: SortedSet<usize>,
    log_start: usize,
}

fn offsets(first: Offset, last: Offset) -> std::ops::RangeInclusive<usize> {
    first.0 as usize..=last.0 as usize
}

impl World {
    fn new(seed: u64) -> Self {
        let mut random = Random::new(seed);
        let (mut log, mut next) = (Vec::new(), 0);
        while next < END as i64 {
            let last = (next + random.below(8) as i64).min(END as i64 - 1);
            if last == END as i64 - 1 || random.chance(90) {
                let (first, last, is_aborted) = (Offset(next), Offset(last), random.chance(10));
                log.push(LogBatch { first, last, bytes: 100, is_aborted });
            }
            next = last + 1;
        }
        let limits = Limits {
            delivery_count: 2 + random.below(5) as i16,
            record_locks: 5 + random.below(40) as u32,
            has_dead_letter_topic: random.chance(50),
            ..LIMITS
        };
        Self {
            random,
            seconds: 0,
            limits,
            log,
            partition: SharePartition::restore(Offset(0), Vec::new(), &limits),
            start: 0,
            records: vec![Record::stored(Available, 0); END],
            in_flight: None,
            letters: Vec::new(),
            stored: (0, vec![(0, 0); END]),
            confirmed: SortedSet::new(),
            delivered: SortedSet::new(),
            log_start: 0,
        }
    }

    fn below(&mut self, bound: usize) -> usize {
        self.random.below(bound as u64) as usize
    }

    fn is_visible(&self, offset: usize) -> bool {
        self.log.iter().any(|it| !it.is_aborted && offsets(it.first, it.last).contains(&offset))
    }

    fn given_up(&self) -> StoredState {
        if self.limits.has_dead_letter_topic { Archiving } else { Archived }
    }

    fn released(&self, offset: usize) -> StoredState {
        let is_over = self.records[offset].count >= self.limits.delivery_count;
        if is_over { self.given_up() } else { Available }
    }

    fn change(&mut self, offset: usize, state: StoredState, undo: Option<Lock>) {
        let record = &mut self.records[offset];
        (record.state, record.lock, record.write) = (state, None, Write::Queued(undo));
    }

    fn acquire(&mut self, member: &'static str) {
        let (records, is_record_limit) = (1 + self.below(20) as u32, self.random.chance(50));
        let bytes = 100 * (1 + self.below(6) as u32);
        let mut budget = AcquisitionBudget {
            records,
            bytes,
            batch_size: 6,
            is_record_limit,
            has_records: false,
        };
        let window_end = self.start + self.limits.record_locks as usize;
        let end = self.partition.end_offset().0 as usize;
        let lowest = (self.start..END).find(|it| self.records[*it].is_acquirable());
        let lowest = lowest.filter(|it| *it < window_end.max(end) && self.is_visible(*it));
        let (now, find) =
            (at(self.seconds), |at| self.log.iter().find(|it| it.last >= at).copied());
        let taken = self.partition.acquire(now, &self.limits, &member.into(), &mut budget, find);
        assert!(taken.batches.len() as u32 * 100 <= bytes);
        assert!(lowest.is_none() || lowest == taken.records.first().map(|it| it.first.0 as usize));
        let mut count = 0;
        for range in &taken.records {
            for offset in offsets(range.first, range.last) {
                assert!(!self.confirmed.contains(&offset), "{offset} is delivered again");
                assert!(
                    taken.batches.iter().any(|it| offsets(it.first, it.last).contains(&offset))
                );
                assert!(self.is_visible(offset) && self.records[offset].is_acquirable());
                assert!(offset < window_end.max(end) + if is_record_limit { 0 } else { 7 });
                let record = &mut self.records[offset];
                (record.count, record.lock) =
                    (record.count + 1, Some((member, at(self.seconds + 30))));
                assert_eq!(range.delivery_count, record.count);
                assert!(record.count <= self.limits.delivery_count);
                self.delivered.insert(offset);
                count += 1;
            }
        }
        assert!(count <= records + if is_record_limit { 0 } else { 7 });
        // How far one fetch skips is the partition's choice, but not what it skips.
        for span in self.partition.unwritten_archived() {
            for offset in span.start.0 as usize..span.end.0 as usize {
                if self.records[offset].is_acquirable() {
                    assert!(!self.is_visible(offset), "{offset} is skipped");
                    self.change(offset, Archived, None);
                }
            }
        }
    }

    fn acknowledge(&mut self, member: &'static str, first: usize, types: &[i8]) {
        let (last, mut list) = (first + types.len() - 1, Acknowledgements::default());
        list.push((first as i64, last as i64), types, true).unwrap();
        let result = self.partition.acknowledge(at(self.seconds), &self.limits, member, &list);
        let is_held = |it: usize| {
            self.records.get(it).and_then(|it| it.lock).is_some_and(|it| it.0 == member)
        };
        assert_eq!(result.is_ok(), (first.max(self.start)..=last).all(is_held), "{result:?}");
        for offset in (first.max(self.start)..=last).filter(|_| result.is_ok()) {
            let state = match types[offset - first] {
                0 => Archived,
                1 => Acknowledged,
                2 => self.released(offset),
                3 => self.given_up(),
                _ => {
                    self.records[offset].lock = Some((member, at(self.seconds + 30)));
                    continue;
                }
            };
            self.change(offset, state, self.records[offset].lock);
        }
    }

    fn acknowledge_some(&mut self, member: &'static str) {
        let from = self.start.saturating_sub(3) + self.below(20);
        let held = (from..END).find(|it| self.records[*it].lock.is_some_and(|it| it.0 == member));
        let first = held.filter(|_| self.random.chance(90)).unwrap_or(from);
        let types =
            Vec::from_iter((0..=self.below(5)).map(|_| [0, 1, 1, 1, 2, 2, 3, 4][self.below(8)]));
        self.acknowledge(member, first, &types);
    }

    fn release(&mut self, is_over: impl Fn(Lock) -> bool) -> u64 {
        let over = (self.start..END).filter(|it| self.records[*it].lock.is_some_and(&is_over));
        let over = Vec::from_iter(over);
        over.iter().for_each(|it| self.change(*it, self.released(*it), None));
        over.len() as u64
    }

    fn pass_time(&mut self, seconds: u64) {
        self.seconds += seconds;
        let now = at(self.seconds);
        assert_eq!(self.partition.expire_locks(now, &self.limits), self.release(|it| it.1 <= now));
    }

    fn begin_write(&mut self) {
        let (write, mut expected) = (self.partition.begin_write(), Vec::new());
        if self.in_flight.is_some() {
            return assert_eq!(write, None);
        }
        for (offset, record) in self.records.iter_mut().enumerate().skip(self.start) {
            if let Write::Queued(undo) = record.write {
                record.write = Write::InFlight(undo);
                expected.push((offset, record.state, record.count));
            }
        }
        let written = write.iter().flat_map(|it| &it.batches).flat_map(|it| {
            offsets(it.first, it.last).map(|offset| (offset, it.state, it.delivery_count))
        });
        assert_eq!(Vec::from_iter(written), expected);
        let complete = self.records[self.start..].iter().filter(|it| it.is_complete()).count();
        assert!(write.as_ref().is_none_or(|it| it.delivery_complete_count as usize == complete));
        self.in_flight = write;
    }

    fn end_write(&mut self, is_stored: bool, is_confirmed: bool) {
        let Some(write) = self.in_flight.take() else { return };
        for batch in write.batches.iter().filter(|_| is_stored) {
            for offset in offsets(batch.first, batch.last) {
                let stored = &mut self.stored.1[offset];
                *stored = (batch.delivery_count, batch.state.code()).max(*stored);
                if is_confirmed && batch.state != Available {
                    self.confirmed.insert(offset);
                }
            }
        }
        if is_stored {
            assert!(write.start_offset.0 as usize >= self.stored.0);
            self.stored.0 = write.start_offset.0 as usize;
        }
        self.partition.end_write(is_confirmed);
        for record in &mut self.records {
            match record.write {
                Write::InFlight(_) if is_confirmed => record.write = Write::Done,
                Write::InFlight(None) => record.write = Write::Queued(None),
                Write::InFlight(lock) => {
                    *record = Record { lock, ..Record::stored(Available, record.count) }
                }
                _ => {}
            }
        }
    }

    fn end_dead_letter(&mut self) {
        let letters = Vec::from_iter(std::iter::from_fn(|| self.letters.pop()).take(2));
        self.partition.end_dead_letters(&letters);
        let start = self.start;
        for offset in
            letters.iter().flat_map(|it| (it.first.0 as usize).max(start)..=it.last.0 as usize)
        {
            assert_eq!(
                (self.records[offset].state, self.records[offset].write),
                (Archiving, Write::Done)
            );
            self.change(offset, Archived, None);
        }
    }

    fn fail_over(&mut self) {
        let is_stored = self.random.chance(50);
        self.end_write(is_stored, false);
        let stored =
            self.stored.1.iter().map(|it| Record::stored(StoredState::of_code(it.1), it.0));
        (self.start, self.records) = (self.stored.0, stored.collect());
        let known = (0..END).filter(|it| self.stored.1[*it] != (0, 0)).map(|offset| {
            let Record { state, count: delivery_count, .. } = self.records[offset];
            let offset = Offset(offset as i64);
            StateBatch { first: offset, last: offset, state, delivery_count }
        });
        self.partition =
            SharePartition::restore(Offset(self.start as i64), known.collect(), &self.limits);
        self.letters.clear();
    }

    fn compare(&mut self) {
        self.partition.follow_log_start(Offset(self.log_start as i64));
        self.start = self.start.max(self.log_start);
        let is_done = |it: &&Record| it.is_complete() && it.write == Write::Done;
        self.start += self.records[self.start..].iter().take_while(is_done).count();
        assert_eq!(self.partition.start_offset(), Offset(self.start as i64));
        let expiry = self.records[self.start..].iter().filter_map(|it| Some(it.lock?.1)).min();
        assert_eq!(self.partition.next_expiry(), expiry);
        self.letters.extend(self.partition.take_dead_letters());
    }

    fn step(&mut self) {
        let member = MEMBERS[self.below(MEMBERS.len())];
        match self.below(100) {
            0..25 => self.acquire(member),
            25..55 => self.acknowledge_some(member),
            55..70 => self.begin_write(),
            70..82 => self.end_write(true, true),
            82..86 => self.end_write(member == "a", false),
            86..92 => self.pass_time(12),
            92..94 => {
                let released = self.partition.release_member(&self.limits, member);
                assert_eq!(released, self.release(|it| it.0 == member));
            }
            94..98 => self.end_dead_letter(),
            98 => self.fail_over(),
            _ => self.log_start = (self.log_start + self.below(12)).min(END),
        }
        self.compare();
    }

    /// Without faults, one consumer that accepts everything reaches the end of the log.
    fn finish(&mut self) {
        self.pass_time(30);
        for _ in 0..4 * END {
            self.end_dead_letter();
            self.acquire("a");
            for offset in self.start..END {
                if self.records[offset].lock.is_some() {
                    self.acknowledge("a", offset, &[1]);
                }
            }
            self.begin_write();
            self.end_write(true, true);
            self.compare();
            if self.start == END {
                let mut visible = (self.log_start..END).filter(|it| self.is_visible(*it));
                return assert!(visible.all(|it| self.delivered.contains(&it)));
            }
        }
        panic!("stuck at {}: {:?}", self.start, self.partition);
    }
}

#[test]
fn every_record_is_delivered_and_none_after_its_confirmation() {
    for seed in 0..300 {
        let mut world = World::new(seed);
        (0..300).for_each(|_| world.step());
        world.finish();
    }
}
