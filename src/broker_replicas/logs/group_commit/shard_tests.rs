//! Several shards with one journal. Each has one log, so none would use a journal by itself.

use base::ShardId;
use shard_messages::{DiskSpace, Request};

use super::directory::ROUND_WAIT_MS_MAX;
use super::tests::Test;
use super::*;
use crate::logs::testing::{TestLogs, TestShard};

const SHARDS: usize = 8;

struct Node {
    shards: Vec<Test>,
    /// This shard takes no turns, and this number of notifications wait for it.
    stuck: Option<(usize, usize)>,
}

impl Node {
    /// The logs have their markers, and no entries.
    fn new() -> Self {
        let setup = Setup { data_shards: SHARDS as u16, ..TestShard::new().setup };
        let shard = |index| TestLogs::of(Setup { shard: ShardId(index), ..setup.clone() });
        let shards = (0..setup.data_shards).map(|index| Test::on(shard(index), 1)).collect();
        let mut node = Self { shards, stuck: None };
        for bytes in [10, 10, 70_000] {
            node.write(0..SHARDS, bytes);
            node.finish();
        }
        node
    }

    /// The first shard starts a round, and the others add their entries to the next.
    fn write(&mut self, shards: std::ops::Range<usize>, bytes: usize) {
        self.shards[shards].iter_mut().for_each(|it| it.write(bytes));
    }

    /// Returns the syncs of the journal, those of segments, and the most of those at a time.
    fn finish(&mut self) -> [usize; 3] {
        let (mut counts, mut is_active) = ([0; 3], true);
        let running = Vec::from_iter(
            (0..SHARDS).filter(|it| self.stuck.is_none_or(|(stuck, _)| stuck != *it)),
        );
        while std::mem::take(&mut is_active) {
            for &index in &running {
                let at_once = self.shards.iter_mut().map(|it| it.pending_syncs()[1]).sum();
                let [journal, segments] = self.shards[index].pending_syncs();
                counts = [counts[0] + journal, counts[1] + segments, counts[2].max(at_once)];
                is_active |= self.deliver(index) | self.shards[index].step() | self.deliver(index);
            }
        }
        counts
    }

    fn deliver(&mut self, from: usize) -> bool {
        let requests = self.shards[from].logs.shard.take_requests();
        for (ShardId(to), request) in &requests {
            assert!(matches!(request, Request::Journal(0)));
            match &mut self.stuck {
                Some((stuck, waiting)) if *stuck == usize::from(*to) => *waiting += 1,
                _ => self.notify(usize::from(*to)),
            }
        }
        !requests.is_empty()
    }

    fn notify(&mut self, index: usize) {
        let logs = &mut self.shards[index].logs;
        logs.manager.on_journal_notice(&mut logs.shard.cx(), 0);
        logs.flush();
    }

    fn reach_deadline(&mut self) {
        for Test { logs, .. } in &mut self.shards[1..] {
            let wait = Duration::from_millis(ROUND_WAIT_MS_MAX.default_count() as u64);
            logs.shard.now.mono = logs.shard.now.mono + wait;
            assert_eq!(logs.manager.group_commit().next_timer(), Some(logs.shard.now.mono));
            logs.flush();
        }
    }

    fn durable_logs(&self) -> usize {
        self.shards.iter().map(Test::durable_logs).sum()
    }

    /// A ring of 20 pages with an entry of every log. Shard 0 then writes further pages alone.
    fn fill_small_ring(stuck: Option<usize>, pages: usize) -> (Self, Vec<[usize; 3]>) {
        let mut node = Self::new();
        node.shards.iter_mut().for_each(|it| it.set_capacity(80 << 10));
        node.write(0..SHARDS, 10);
        node.finish();
        node.stuck = stuck.map(|index| (index, 0));
        let counts = Vec::from_iter((0..pages).map(|_| {
            node.write(0..1, 10);
            node.finish()
        }));
        (node, counts)
    }
}

#[test]
fn one_round_serves_all_shards_that_began_to_wait_during_the_previous_one() {
    let mut node = Node::new();
    node.write(0..SHARDS, 10);
    node.write(1..SHARDS, 10);
    assert_eq!(node.durable_logs(), 0);
    assert_eq!((node.finish(), node.durable_logs()), ([2, 0, 0], SHARDS));
}

#[test]
fn a_stuck_writer_delays_the_other_shards_only_until_the_deadline() {
    let mut node = Node::new();
    node.write(0..SHARDS, 10);
    node.stuck = Some((0, 0));
    assert_eq!((node.finish(), node.durable_logs()), ([0; 3], 0));
    node.reach_deadline();
    assert_eq!((node.finish(), node.durable_logs()), ([0, 7, 7], 7));
    node.write(1..SHARDS, 10);
    assert_eq!((node.finish(), node.durable_logs()), ([0, 7, 7], 7), "they do not wait again");
    node.stuck = None;
    node.finish();
    node.write(0..SHARDS, 10);
    assert_eq!((node.finish(), node.durable_logs()), ([2, 0, 0], SHARDS));
}

#[test]
fn idle_shards_free_the_ring_one_log_at_a_time() {
    let (_, counts) = Node::fill_small_ring(None, 30);
    assert!(
        counts.iter().all(|[journal, _, at_once]| *journal == 1 && *at_once <= 1),
        "{counts:?}"
    );
}

#[test]
fn a_stuck_shard_keeps_its_entries_and_gets_one_notification() {
    let (mut node, counts) = Node::fill_small_ring(Some(7), 30);
    assert_eq!(counts.iter().map(|[journal, ..]| journal).sum::<usize>(), 19);
    assert_eq!((node.stuck.take(), node.durable_logs()), (Some((7, 1)), SHARDS));
    node.notify(7);
    node.finish();
    node.write(0..1, 10);
    assert_eq!(node.finish(), [1, 0, 0]);
}

#[test]
fn a_refused_round_is_replaced_by_syncs_and_a_failed_one_by_nothing() {
    for (error, synced) in [(IoErrorKind::NoSpace, SHARDS), (IoErrorKind::Other, 0)] {
        let mut node = Node::new();
        node.write(0..SHARDS, 10);
        while node.durable_logs() == 0 {
            node.shards[0].step();
        }
        node.shards[0].logs.shard.error = Some(error);
        node.shards[0].step();
        (1..SHARDS).for_each(|index| node.notify(index));
        if error == IoErrorKind::Other {
            node.reach_deadline();
        }
        assert!(node.shards[1..].iter().all(|it| it.durable_logs() == 0));
        assert_eq!(node.finish()[..2], [0, synced]);
        assert!(node.shards[1..].iter().all(|it| it.durable_logs() == synced / SHARDS));
    }
}

#[test]
fn a_full_disk_removes_the_journal_only_after_every_shard_has_synced() {
    let (mut node, _) = Node::fill_small_ring(None, 0);
    for (index, shard) in node.shards.iter_mut().enumerate() {
        shard.logs.manager.set_space(0, DiskSpace::Full);
        shard.logs.flush();
        assert_eq!(shard.finish().removals, usize::from(index == SHARDS - 1));
    }
}

#[test]
fn no_shard_waits_for_a_new_round_once_one_is_stopping() {
    let mut node = Node::new();
    let logs = &mut node.shards[0].logs;
    logs.manager.close_all(&mut logs.shard.cx());
    node.finish();
    node.write(1..SHARDS, 10);
    assert_eq!(node.finish(), [0, 7, 7]);
}
