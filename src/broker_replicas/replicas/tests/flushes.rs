//! Appends and fetches that wait for the disk.

use super::*;

impl Fixture {
    fn configure(&mut self, overrides: &[(&str, &str)]) {
        self.replicas.set_config(key(0), &config(overrides).into());
    }

    /// Appends what leader 2 has sent, and issues the write.
    fn replicate(&mut self, records: &Bytes) {
        self.replicate_below(records, Offset(0));
    }

    fn replicate_below(&mut self, records: &Bytes, high_watermark: Offset) {
        let position = self.replicas.position(key(0)).unwrap();
        let (records, start) = (stamped(records, position.offset.0, 1), Offset(0));
        let data = LeaderData { records, high_watermark, log_start: start, diverging: None };
        self.replicas.on_fetched(&mut self.shard.cx(), key(0), position, &data).unwrap();
        self.replicas.end_of_turn(&mut self.shard.cx());
    }

    fn follower(overrides: &[(&str, &str)]) -> Self {
        let mut test = Self::new(1);
        test.configure(overrides);
        test.set_leader(&[1, 2], 2, 1);
        test.run();
        test
    }
}

#[test]
fn an_append_gets_its_sync_although_the_policy_changes_in_the_same_turn() {
    let mut test = Fixture::new(1);
    test.configure(&[("flush.messages", "1")]);
    test.produce(0, 1, batch(b"value"));
    test.configure(&[]);
    test.run();
    assert_eq!(test.shard.appended(), [(1, OK, 0)]);
}

#[test]
fn a_follower_acknowledges_only_after_a_sync_that_is_due() {
    let mut test = Fixture::follower(&[("flush.messages", "2")]);
    for needs_sync in [false, true, false, true] {
        test.replicate(&batch(b"value"));
        // Rounds of I/O until the write has ended.
        while test.replicas.logs().iter().any(|(_, log)| log.unwritten_bytes() > 0) {
            let done = test.shard.perform_io();
            test.complete(done);
        }
        assert_eq!(test.replicas.position(key(0)).is_none(), needs_sync);
        test.run();
    }
}

#[test]
fn a_follower_at_the_dirty_cap_counts_as_busy_so_that_its_leader_does_not_park_the_fetch() {
    let mut test = Fixture::follower(&[]);
    test.shard.stalled = Some(Vec::new());
    test.replicate(&batch(&vec![0; 2 * DIRTY_BYTES_MAX as usize]));
    test.run();
    assert!(test.replicas.is_busy(key(0)));
    let stalled = test.shard.stalled.take().unwrap();
    test.complete(stalled);
    test.run();
    assert!(!test.replicas.is_busy(key(0)));
}

#[test]
fn dirty_bytes_hold_back_a_follower_outside_the_isr_only_while_it_lags() {
    // The batch has epoch 1. An ISR below its minimum can keep the high watermark in an old epoch.
    for (high_watermark, epoch, waits) in [(2, 1, true), (1, 1, false), (1, 2, true)] {
        let mut test = Fixture::new(1);
        let mut outside = state(&[1, 2], 2, epoch);
        outside.isr = state(&[2], 2, 1).isr;
        test.replicas.update_partition(&mut test.shard.cx(), key(0), &outside);
        test.run();
        test.shard.stalled = Some(Vec::new());
        test.replicate_below(&batch(&vec![0; 7 << 20]), Offset(high_watermark));
        test.run();
        assert_eq!(test.replicas.position(key(0)).is_none(), waits, "{high_watermark}, {epoch}");
    }
}

#[test]
fn a_follower_pauses_for_its_segment_checkpoint_only_while_it_lags() {
    for (high_watermark, waits) in [(2, true), (1, false)] {
        let mut test = Fixture::new(1);
        let mut outside = state(&[1, 2], 2, 1);
        outside.isr = state(&[2], 2, 1).isr;
        test.replicas.update_partition(&mut test.shard.cx(), key(0), &outside);
        test.run();
        test.replicate_below(&batch(&vec![0; 100 << 10]), Offset(high_watermark));
        test.run();
        let (logs, cx) = (test.replicas.log_manager_mut().logs_mut(), &mut test.shard.cx());
        let token = logs.find(key(0)).unwrap();
        logs.run(cx, token, |log, _, effects, _| log.write_checkpoint(Offset(1), effects));
        assert_eq!(test.replicas.position(key(0)).is_none(), waits, "{high_watermark}");
        test.run();
        assert!(test.replicas.position(key(0)).is_some());
    }
}

#[test]
fn producers_wait_while_many_rolled_segments_are_unsealed() {
    let mut test = Fixture::new(1);
    test.configure(&[("internal.segment.bytes", "100")]);
    (0..40).for_each(|number| test.produce(0, number, batch(b"value")));
    let (_, log) = test.replicas.logs().iter().next().unwrap();
    assert_eq!(log.end_offset(), Offset(17));
    assert!(!test.replicas.logs().write_back().blocks_producers(0), "other logs go on");
    let mut appended = Vec::new();
    for _ in 0..100 {
        test.turn();
        appended.extend(test.shard.appended());
    }
    assert_eq!(appended, Vec::from_iter((0..40).map(|it| (it, OK, it as i64))));
}
