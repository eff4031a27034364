//! Examples of the rules. `model` checks them against a per-offset model.

mod model;

use base::{Duration, Instant, Offset};

use crate::AcknowledgeType::{Accept, Reject, Release, Renew};
use crate::*;

const LIMITS: Limits = Limits {
    lock_duration: Duration::from_secs(30),
    delivery_count: 5,
    record_locks: 100,
    may_renew: true,
    has_dead_letter_topic: false,
};

const BUDGET: AcquisitionBudget = AcquisitionBudget {
    records: 500,
    bytes: u32::MAX,
    batch_size: 500,
    is_record_limit: false,
    has_records: false,
};

fn at(seconds: u64) -> Instant {
    Instant::ZERO + Duration::from_secs(seconds)
}

/// A share partition on a log with batches of ten records and 1,000 bytes.
struct Bench {
    partition: SharePartition,
    limits: Limits,
    log: Vec<LogBatch>,
}

impl Bench {
    fn new(batches: i64) -> Self {
        let log = (0..batches).map(|it| LogBatch {
            first: Offset(it * 10),
            last: Offset(it * 10 + 9),
            bytes: 1000,
            is_aborted: false,
        });
        let partition = SharePartition::restore(Offset(0), Vec::new(), &LIMITS);
        Self { partition, limits: LIMITS, log: log.collect() }
    }

    fn acquire(&mut self, member: &str, mut budget: AcquisitionBudget) -> Vec<(i64, i64, i16)> {
        let find = |offset| self.log.iter().find(|it| it.last >= offset).copied();
        let taken = self.partition.acquire(at(0), &self.limits, &member.into(), &mut budget, find);
        taken.records.iter().map(|it| (it.first.0, it.last.0, it.delivery_count)).collect()
    }

    fn acknowledge(
        &mut self,
        member: &str,
        offsets: (i64, i64),
        kind: AcknowledgeType,
    ) -> Result<Option<WriteId>, AcknowledgeError> {
        let mut list = Acknowledgements::default();
        list.push(offsets, &[kind as i8], true)?;
        self.partition.acknowledge(at(10), &self.limits, member, &list)
    }

    fn write(&mut self) -> Vec<(i64, i64, StoredState, i16)> {
        let write = self.partition.begin_write().expect("there are changes");
        self.partition.end_write(true);
        write
            .batches
            .iter()
            .map(|it| (it.first.0, it.last.0, it.state, it.delivery_count))
            .collect()
    }
}

#[test]
fn the_limits_of_a_fetch_choose_its_records() {
    let cases = [
        (BUDGET, &[(0, 99, 1)][..]),
        (AcquisitionBudget { records: 11, ..BUDGET }, &[(0, 19, 1)]),
        (AcquisitionBudget { records: 11, is_record_limit: true, ..BUDGET }, &[(0, 10, 1)]),
        (
            AcquisitionBudget { records: 50, batch_size: 15, ..BUDGET },
            &[(0, 19, 1), (20, 39, 1), (40, 49, 1)],
        ),
        (AcquisitionBudget { bytes: 2999, ..BUDGET }, &[(0, 19, 1)]),
        (AcquisitionBudget { bytes: 1, ..BUDGET }, &[(0, 9, 1)]),
        (AcquisitionBudget { bytes: 999, has_records: true, ..BUDGET }, &[]),
        (AcquisitionBudget { records: 0, ..BUDGET }, &[]),
    ];
    for (budget, expected) in cases {
        assert_eq!(Bench::new(20).acquire("a", budget), expected, "{budget:?}");
    }
}

#[test]
fn the_window_moves_only_when_its_first_records_are_durable() {
    let mut bench = Bench::new(20);
    bench.acquire("a", BUDGET);
    bench.acknowledge("a", (10, 99), Accept).unwrap();
    bench.write();
    assert_eq!(bench.acquire("b", BUDGET), []);
    bench.acknowledge("a", (0, 9), Accept).unwrap();
    let write = bench.partition.begin_write().unwrap();
    assert_eq!((write.start_offset, write.delivery_complete_count), (Offset(0), 100));
    assert_eq!(bench.acquire("b", BUDGET), []);
    bench.partition.end_write(true);
    assert_eq!(bench.acquire("b", BUDGET), [(100, 199, 1)]);
}

#[test]
fn a_failed_write_gives_the_locks_back() {
    let mut bench = Bench::new(1);
    bench.acquire("a", BUDGET);
    let write = bench.acknowledge("a", (0, 9), Accept).unwrap();
    assert_eq!(bench.acknowledge("a", (0, 9), Accept), Err(AcknowledgeError::NotAcquired));
    bench.partition.begin_write().unwrap();
    assert_eq!(Some(bench.partition.end_write(false)), write);
    assert_eq!(bench.partition.next_expiry(), Some(at(30)));
    assert!(bench.acknowledge("a", (0, 9), Accept).unwrap() > write);
}

#[test]
fn a_renewal_moves_the_expiry_without_a_write() {
    let mut bench = Bench::new(1);
    bench.acquire("a", BUDGET);
    assert_eq!(bench.acknowledge("a", (0, 3), Renew), Ok(None));
    assert_eq!(bench.partition.begin_write(), None);
    assert_eq!(bench.partition.expire_locks(at(30), &LIMITS), 6);
    assert_eq!(bench.partition.next_expiry(), Some(at(40)));
    bench.limits.may_renew = false;
    assert_eq!(bench.acknowledge("a", (0, 3), Renew), Err(AcknowledgeError::RenewalDisabled));
}

/// The sizes are those that Kafka delivers.
#[test]
fn failing_records_are_delivered_in_ever_smaller_groups() {
    for (limit, expected) in [
        (2, &[80, 80][..]),
        (3, &[80, 80, 1, 1]),
        (5, &[80, 80, 80, 40, 1, 1]),
        (10, &[80, 80, 80, 80, 80, 40, 20, 10, 5, 1, 1, 1, 1, 1, 5, 1]),
    ] {
        let mut bench = Bench::new(8);
        bench.limits.delivery_count = limit;
        for size in expected {
            let [(first, last, _)] = bench.acquire("a", BUDGET)[..] else { panic!("{limit}") };
            assert_eq!(last - first + 1, *size, "{limit}");
            bench.acknowledge("a", (first, last), Release).unwrap();
            bench.write();
        }
    }
}

#[test]
fn gaps_and_aborted_batches_are_archived_without_a_delivery() {
    let mut bench = Bench::new(4);
    bench.log[2].is_aborted = true;
    bench.log.remove(1);
    assert_eq!(bench.acquire("a", BUDGET), [(0, 9, 1), (30, 39, 1)]);
    assert_eq!(bench.write(), [(10, 29, StoredState::Archived, 0)]);
}

#[test]
fn a_dead_letter_is_archived_in_two_writes_and_survives_a_failover() {
    let mut bench = Bench::new(1);
    bench.limits.has_dead_letter_topic = true;
    bench.acquire("a", BUDGET);
    bench.acknowledge("a", (0, 1), Reject).unwrap();
    let stored = bench.partition.begin_write().unwrap().batches;
    assert_eq!(bench.partition.take_dead_letters(), []);
    bench.partition.end_write(true);
    let cause = DeadLetterCause::Rejected;
    let letter = DeadLetter { first: Offset(0), last: Offset(1), delivery_count: 1, cause };
    assert_eq!(bench.partition.take_dead_letters(), [letter]);
    bench.partition = SharePartition::restore(Offset(0), stored, &bench.limits);
    assert_eq!(bench.partition.take_dead_letters(), [letter]);
    assert!(!bench.partition.is_settled());
    bench.partition.end_dead_letters(&[letter]);
    assert_eq!(bench.write(), [(0, 1, StoredState::Archived, 1)]);
    assert_eq!(bench.partition.start_offset(), Offset(2));
}

#[test]
fn malformed_acknowledgements_are_refused() {
    use AcknowledgeError::{InvalidOffsets, InvalidTypes, UndeclaredRenewal};
    let cases: [((i64, i64), &[i8], _); 10] = [
        ((5, 7), &[1, 2, 3], Ok(())),
        ((4, 7), &[1], Err(InvalidOffsets)),
        ((7, 5), &[1], Err(InvalidOffsets)),
        ((i64::MIN, 5), &[1], Err(InvalidOffsets)),
        ((5, i64::MAX), &[1], Err(InvalidOffsets)),
        ((5, 7), &[], Err(InvalidTypes)),
        ((5, 7), &[1, 1], Err(InvalidTypes)),
        ((5, 7), &[5], Err(InvalidTypes)),
        ((5, 6), &[1, -1], Err(InvalidTypes)),
        ((5, 7), &[4], Err(UndeclaredRenewal)),
    ];
    for (offsets, types, expected) in cases {
        let mut list = Acknowledgements::default();
        list.push((0, 4), &[1], false).unwrap();
        assert_eq!(list.push(offsets, types, false), expected, "{offsets:?} {types:?}");
    }
}
