//! Batches whose decompression borrows memory from the node.

use base::{Duration, Instant, SharedMemory};
use records::{HEADER_BYTES, crc_of, offsets};

use super::*;

const WINDOW_BYTES: usize = 8 << 20;

/// Only its last record has [`LAST_TIMESTAMP`].
pub(super) fn compressed(plain_bytes: usize) -> Bytes {
    let mut builder = BatchBuilder::new(Offset(0), Compression::Zstd { level: 1 });
    let value = vec![0; plain_bytes / 128];
    for index in 1..=128 {
        let timestamp = LAST_TIMESTAMP - i64::from(index < 128);
        builder.append(&NewRecord { value: Some(&value), timestamp, ..NewRecord::default() });
    }
    let mut bytes = builder.into_bytes();
    // The frame's window descriptor (RFC 8878).
    bytes[HEADER_BYTES + 5] = (WINDOW_BYTES.ilog2() as u8 - 10) << 3;
    let crc = crc_of(&bytes[offsets::ATTRIBUTES..]);
    bytes[offsets::CRC..offsets::ATTRIBUTES].copy_from_slice(&crc.to_be_bytes());
    bytes.into()
}

impl Fixture {
    pub(super) fn windows(&mut self) -> SharedMemory {
        self.shard.cx().setup.shared.windows.clone()
    }

    /// Runs the retry that is due. Returns the most memory that was lent.
    fn retry(&mut self) -> usize {
        let at = self.replicas.next_timer().expect("it waits");
        assert!(at <= Instant::ZERO + Duration::from_millis(100), "{at:?}");
        self.shard.now.mono = at;
        let mut peak = 0;
        while self.turn() {
            peak = peak.max(self.windows().used());
        }
        peak
    }
}

#[test]
fn validations_take_turns_with_the_nodes_windows_and_delay_no_other_partition() {
    let (mut test, large) = (Fixture::new(MANY + 2), compressed(BOMB_BYTES));
    let windows = test.windows();
    windows.set_limit(WINDOW_BYTES * 3 / 2);
    let held = windows.charge(WINDOW_BYTES);
    (0..MANY).for_each(|index| test.produce(index, 0, large.clone()));
    test.produce(0, 1, batch(b"behind"));
    test.produce(MANY, 2, bomb(0));
    test.produce(MANY + 1, 2, compressed(2 * WORK_PER_TURN));
    test.run();
    assert_eq!(test.results(), (vec![(2, OK, 0); 2], MANY as usize + 1));
    assert_eq!(test.replicas.appender().decompression_windows(), 0);
    drop(held);
    for _ in 0..MANY {
        assert!((WINDOW_BYTES..=windows.limit()).contains(&test.retry()));
        if test.replicas.parked_requests() == 0 {
            break;
        }
    }
    let (results, parked) = test.results();
    assert_eq!((results.len(), parked), (MANY as usize + 1, 0));
    assert!(results.contains(&(1, OK, 128)), "{results:?}");
    assert_eq!((windows.used(), windows.has_waiters()), (0, false));
}

#[test]
fn a_lost_partition_returns_its_window_or_its_place() {
    let large = compressed(BOMB_BYTES);
    for is_exhausted in [false, true] {
        let mut test = Fixture::new(1);
        let windows = test.windows();
        let held = windows.charge(if is_exhausted { windows.limit() } else { 0 });
        test.produce(0, 0, large.clone());
        while windows.used() == held.amount() && !windows.has_waiters() {
            assert!(test.turn() || windows.has_waiters());
        }
        test.set_leader(&[1, 2], 2, 1);
        assert_eq!((windows.used(), windows.has_waiters()), (held.amount(), false));
    }
}

#[test]
fn a_search_waits_for_a_large_window_without_using_the_core() {
    let mut test = Fixture::new(1);
    test.produce(0, 0, compressed(BOMB_BYTES));
    test.run();
    assert_eq!(test.results(), (vec![(0, OK, 0)], 0));
    let windows = test.windows();
    let held = windows.charge(windows.limit());
    test.search(1, 1);
    test.run();
    assert!(test.replicas.parked_requests() == 1 && windows.has_waiters());
    drop(held);
    assert!(test.retry() >= WINDOW_BYTES);
    assert!(matches!(test.shard.outputs()[..], [Ok(_)]));
    assert_eq!((windows.used(), windows.has_waiters()), (0, false));
}

#[test]
fn a_suspended_recompression_borrows_the_memory_of_a_large_encoder() {
    let mut test = Fixture::new(0);
    let settings = [("compression.type", "zstd"), ("compression.zstd.level", "19")];
    let log = new_log(0, config(&settings));
    test.replicas.add_partition(&mut test.shard.cx(), log, &state(&[1], 1, 0));
    test.finish_io();
    test.produce(0, 0, batch(&[7; 50_000]));
    let mut peak = 0;
    while test.turn() {
        peak = peak.max(test.windows().used());
    }
    assert!((5 << 20..7 << 20).contains(&peak), "{peak}");
    assert_eq!((test.results(), test.windows().used()), ((vec![(0, OK, 0)], 0), 0));
}
