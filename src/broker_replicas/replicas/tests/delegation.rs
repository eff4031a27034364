//! Batches that a busy shard has validated on others.

use std::sync::Arc;

use base::{Duration, ShardId};
use records::{Batch, Codec};
use shard_messages::Message;

use super::*;
use crate::budgets::spare_cores::{JOBS_MAX, SpareCores};
use crate::mail::Mail;
use crate::replicas::Mobility;
use crate::replicas::delegation::{EXCLUSION, LOOKAHEAD_MAX, SILENCE_MAX, SLICE};
use crate::setup::Setup;

/// Two slices of work.
const LARGE: usize = SLICE.default_count() * 3 / 2;

/// A saturated shard 0, whose partition 0 has one large batch at offset 0, and idle shards.
struct Node {
    owner: Fixture,
    workers: Vec<Fixture>,
    /// The receivers of the jobs that have left the owner.
    sent: Vec<u16>,
    replies: Vec<shard_messages::Appended>,
    requests: u64,
}

impl Node {
    fn new(workers: u16, configs: &[(&str, &str)]) -> Self {
        Self::on_cores(usize::from(workers) + 1, workers, configs)
    }

    fn on_cores(cores: usize, workers: u16, configs: &[(&str, &str)]) -> Self {
        let mut setup = TestShard::new().setup;
        Arc::get_mut(&mut setup.shared).unwrap().spare_cores =
            SpareCores::new(workers + 1, cores, 8 << 20);
        let fixture = |id| {
            let mut shard = TestShard::new();
            shard.mail = Mail::new(ShardId(id));
            shard.setup = Setup { shard: ShardId(id), ..setup.clone() };
            Fixture { replicas: ReplicaManager::new(&setup, &Random::new(1)), shard }
        };
        let (owner, workers) = (fixture(0), (1..=workers).map(fixture).collect());
        let mut node = Self { owner, workers, sent: Vec::new(), replies: Vec::new(), requests: 0 };
        (0..2).for_each(|index| node.owner.add("t", index));
        node.owner.finish_io();
        node.configure(configs);
        node.produce([packed(LARGE)]);
        assert_eq!(node.offsets(), [0]);
        node.sample(1.0);
        node
    }

    fn configure(&mut self, configs: &[(&str, &str)]) {
        self.owner.replicas.set_config(key(0), &Arc::new(config(configs)));
    }

    fn cores(&self) -> &SpareCores {
        &self.owner.shard.setup.shared.spare_cores
    }

    fn sample(&mut self, busy: f32) -> f32 {
        let Fixture { shard, replicas } = &mut self.owner;
        replicas.sample_load(&shard.setup, shard.now.mono, busy)
    }

    fn advance(&mut self, time: Duration) {
        for Fixture { shard, .. } in self.workers.iter_mut().chain([&mut self.owner]) {
            shard.now.mono = shard.now.mono + time;
            shard.now.wall_ms += time.as_millis() as i64;
        }
    }

    /// The batches arrive in one turn.
    fn produce(&mut self, batches: impl IntoIterator<Item = Bytes>) {
        for records in batches {
            self.owner.produce(0, self.requests, records);
            self.requests += 1;
        }
        self.run_owner();
    }

    fn run_owner(&mut self) {
        loop {
            self.owner.replicas.end_of_turn(&mut self.owner.shard.cx());
            for (ShardId(to), request) in self.owner.shard.take_requests() {
                self.sent.push(to);
                self.workers[usize::from(to) - 1].request(0, request);
            }
            self.owner.finish_io();
            while let Some(message) = self.owner.shard.mail.next_local() {
                match message {
                    Message::Request { body, .. } => self.owner.request(0, body),
                    Message::Reply { body: Reply::Append(it), .. } => {
                        self.replies.extend(it.partitions)
                    }
                    other => panic!("{other:?}"),
                }
            }
            if !self.owner.replicas.has_work() {
                return;
            }
        }
    }

    /// Runs one turn of a worker, and the owner if it is woken. Returns whether work is left.
    fn turn(&mut self, worker: usize) -> bool {
        let Fixture { shard, replicas } = &mut self.workers[worker - 1];
        replicas.end_of_turn(&mut shard.cx());
        for (to, request) in shard.take_requests() {
            assert_eq!(to, ME);
            self.owner.request(0, request);
            self.run_owner();
        }
        self.workers[worker - 1].replicas.has_work()
    }

    fn finish(&mut self, worker: usize) {
        while self.turn(worker) {}
    }

    fn offsets(&mut self) -> Vec<i64> {
        self.replies.drain(..).map(|it| it.base_offset.0).collect()
    }

    /// The completed and the timed out delegations.
    fn counts(&self) -> (u64, u64) {
        let counts = self.owner.replicas.delegations();
        (counts.completed, counts.timed_out)
    }

    /// The batches after the first.
    fn stored(&self) -> Vec<Batch> {
        let mut rest = Bytes::from(self.owner.shard.written_to(".log").concat());
        let batches = std::iter::from_fn(|| {
            Batch::read(&rest).unwrap().inspect(|batch| rest = rest.slice(batch.size()..))
        });
        batches.skip(1).collect()
    }
}

/// One record without a key. Snappy's output is proportional to its input.
fn packed(plain_bytes: usize) -> Bytes {
    let mut builder = BatchBuilder::new(Offset(0), Compression::Snappy);
    builder.append(&NewRecord { value: Some(&vec![7; plain_bytes]), ..NewRecord::default() });
    builder.build().bytes().clone()
}

#[test]
fn batches_are_appended_in_their_order_of_arrival_and_delay_no_other_partition() {
    let mut node = Node::new(3, &[]);
    let batches = [packed(LARGE), packed(2 * LARGE), batch(b"small"), packed(3 * LARGE)];
    node.owner.produce(1, 9, batch(b"another partition"));
    node.produce(batches.clone());
    assert_eq!((node.offsets(), &node.sent[..]), (vec![0], &[1, 2, 3][..]));
    assert_eq!(
        node.owner.replicas.mobility(&node.owner.shard.cx(), key(0)),
        Mobility::AppendsQueued
    );
    node.finish(3);
    node.finish(2);
    assert!(node.turn(1) && node.replies.is_empty(), "a turn validates one slice");
    assert!(!node.turn(1));
    assert_eq!((node.offsets(), node.counts()), (vec![1, 2, 3, 4], (3, 0)));
    for ((offset, sent), stored) in (1..).zip(&batches).zip(node.stored()) {
        assert_eq!(stored.bytes(), &stamped(sent, offset, 0));
    }
    assert_eq!(node.owner.replicas.appender().next_timer(), None);
}

#[test]
fn only_costly_batches_go_from_a_busy_shard_to_a_much_less_busy_one() {
    let (large, plain) = (packed(LARGE), batch(&vec![7; LARGE]));
    let zstd = |level| [("compression.type", "zstd"), ("compression.zstd.level", level)];
    for (name, loads, configs, batches, expected) in [
        ("a hot shard", (0.3, 0.0), &[][..], vec![large.clone()], 1),
        ("a quiet node", (0.2, 0.0), &[], vec![large.clone(); 3], 0),
        ("similar loads", (0.6, 0.4), &[], vec![large.clone(); 3], 0),
        ("a busy node", (1.0, 0.5), &[], vec![large.clone(); 3], 0),
        ("uncompressed", (1.0, 0.0), &[], vec![plain.clone(); 3], 0),
        ("small", (1.0, 0.0), &[], vec![packed(16 << 10); 20], 0),
        ("within a slice", (1.0, 0.0), &[], vec![packed(50 << 10); 2], 0),
        ("beyond a slice", (1.0, 0.0), &[], vec![packed(50 << 10); 3], 1),
        ("recompressed", (1.0, 0.0), &zstd("3"), vec![plain.clone()], 1),
        ("a large compressor", (1.0, 0.0), &zstd("10"), vec![plain.clone()], 0),
    ] {
        let mut node = Node::new(1, configs);
        node.cores().publish(node.owner.shard.now.mono, ShardId(1), loads.1);
        node.sample(loads.0);
        let local = batches.len() - expected;
        node.produce(batches);
        assert_eq!((node.sent.len(), node.replies.len()), (expected, local), "{name}");
    }
}

#[test]
fn the_owner_applies_the_rules_of_the_time_of_the_append() {
    type Change = fn(&mut Node);
    let shrink: Change = |node| {
        let record = protocol::PartitionRecord {
            replicas: vec![1, 2],
            isr: vec![1],
            leader: 1,
            ..Default::default()
        };
        let state = metadata::Partition::of_record(&record);
        node.owner.replicas.update_partition(&mut node.owner.shard.cx(), key(0), &state);
    };
    let delete: Change = |Node { owner, .. }| {
        owner.replicas.delete_partition(&mut owner.shard.cx(), key(0), Offset(1), Uuid::ZERO);
    };
    let gone = ErrorCode::NOT_LEADER_OR_FOLLOWER;
    for (change, expected) in [
        (shrink, ErrorCode::NOT_ENOUGH_REPLICAS),
        (|it| it.configure(&[("cleanup.policy", "compact")]), ErrorCode::INVALID_RECORD),
        (|it| it.owner.set_leader(&[1, 2], 2, 1), gone),
        (delete, gone),
        (|it| it.owner.replicas.close_all(&mut it.owner.shard.cx()), gone),
    ] {
        let mut node = Node::new(3, &[("min.insync.replicas", "2")]);
        node.produce(vec![packed(LARGE); 3]);
        // One job has not begun, one is half done, and one is finished.
        node.turn(2);
        node.finish(3);
        change(&mut node);
        node.run_owner();
        assert_eq!(Vec::from_iter(node.replies.iter().map(|it| it.error)), [expected; 3]);
        assert!(!node.turn(1) && !node.turn(2), "the jobs are cancelled");
        assert!((0..4).all(|it| node.cores().slots(ShardId(it)).used() == 0));
        assert_eq!((node.stored(), node.owner.replicas.appender().next_timer()), (vec![], None));
    }
}

#[test]
fn an_invalid_batch_gets_its_error_and_the_next_one_its_offset() {
    let (mut node, mut corrupt) = (Node::new(2, &[]), packed(LARGE).to_vec());
    corrupt[100] ^= 1;
    node.produce([corrupt.into(), packed(LARGE)]);
    (1..=2).for_each(|it| node.finish(it));
    assert_eq!(node.replies[0].error, ErrorCode::CORRUPT_MESSAGE);
    assert_eq!((node.offsets(), node.counts()), (vec![-1, 1], (1, 0)));
}

#[test]
fn a_rebuilt_batch_borrows_memory_and_gets_the_time_of_its_append() {
    let configs =
        [("compression.type", "uncompressed"), ("message.timestamp.type", "LogAppendTime")];
    for (limit, completed) in [(4 * LARGE, 2), (LARGE / 2, 0)] {
        let mut node = Node::new(2, &configs);
        node.cores().rebuilt.set_limit(limit);
        node.produce(vec![packed(LARGE); 2]);
        node.finish(2);
        assert_eq!(node.cores().rebuilt.used() > LARGE, completed > 0);
        node.advance(Duration::from_millis(5));
        node.finish(1);
        let stored = node.stored();
        let stored = stored.iter().map(|it| (it.header().codec(), it.header().max_timestamp));
        assert_eq!(Vec::from_iter(stored), [(Ok(Codec::None), 1_005); 2]);
        assert_eq!((node.counts(), node.cores().rebuilt.used()), ((completed, 0), 0));
        let _held = node.cores().rebuilt.charge(limit);
        node.produce([packed(LARGE)]);
        assert_eq!(node.offsets(), [1, 2, 3]);
    }
}

#[test]
fn a_worker_borrows_a_large_window_or_returns_the_batch() {
    let large = windows::compressed(BOMB_BYTES);
    for is_exhausted in [false, true] {
        let mut node = Node::new(1, &[]);
        node.produce([large.clone()]);
        let windows = node.owner.shard.setup.shared.windows.clone();
        let held = windows.charge(if is_exhausted { windows.limit() } else { 0 });
        node.produce([large.clone()]);
        let mut has_borrowed = false;
        while node.turn(1) {
            has_borrowed |= windows.used() > held.amount();
        }
        assert_eq!((has_borrowed, windows.has_waiters()), (!is_exhausted, is_exhausted));
        assert_eq!((&node.sent[..], windows.used()), (&[1][..], held.amount()));
    }
}

#[test]
fn a_stuck_worker_delays_a_partition_once_and_holds_a_limited_number_of_jobs() {
    let mut node = Node::new(1, &[]);
    node.produce(vec![packed(LARGE); 100]);
    assert_eq!((node.sent.len(), node.replies.len()), (JOBS_MAX, 0));
    let deadline = node.owner.shard.now.mono + SILENCE_MAX;
    assert_eq!(node.owner.replicas.next_timer(), Some(deadline));
    node.advance(SILENCE_MAX);
    node.run_owner();
    assert_eq!((node.offsets(), node.counts()), ((1..=100).collect(), (0, JOBS_MAX as u64)));
    assert!(!node.turn(1), "the jobs are cancelled");
    for sent in [JOBS_MAX, JOBS_MAX + 1] {
        node.advance(EXCLUSION / 2);
        node.sample(1.0);
        node.produce([packed(LARGE)]);
        assert_eq!(node.sent.len(), sent);
    }
}

#[test]
fn jobs_run_only_a_limited_way_ahead_of_the_first_batch() {
    let mut node = Node::new(99, &[]);
    node.produce(vec![packed(LARGE); 99]);
    node.finish(2);
    assert_eq!(node.sent.len(), LOOKAHEAD_MAX);
    node.finish(1);
    assert_eq!(node.sent.len(), LOOKAHEAD_MAX + 2);
}

#[test]
fn a_long_job_is_awaited_but_another_partition_does_not_wait_for_its_end() {
    let mut node = Node::new(1, &[]);
    let _own = node.cores().slots(ME).charge(JOBS_MAX);
    node.owner.produce(1, 8, packed(LARGE));
    node.produce([packed(18 << 20)]);
    node.owner.produce(1, 9, packed(LARGE));
    node.run_owner();
    assert_eq!((node.offsets(), &node.sent[..]), (vec![0], &[1, 1][..]));
    let mut turns = 0;
    while node.turn(1) {
        node.advance(SILENCE_MAX / 2);
        node.run_owner();
        turns += usize::from(node.replies.is_empty());
    }
    assert!(turns > 100, "{turns}");
    assert_eq!((node.offsets(), node.counts()), (vec![1, 1], (1, 1)));
    assert_eq!(node.sample(0.0), 1.0, "the wait counts as load");
}

#[test]
fn a_validation_counts_as_work_of_the_shard_that_runs_it() {
    let mut node = Node::new(1, &[]);
    let is_charged = |node: &mut Node| {
        let own = node.owner.replicas.take_work(0..usize::MAX).map(|it| it.1).sum();
        [own, node.workers[0].replicas.take_foreign_work()].map(|work| work > LARGE as u64)
    };
    assert_eq!(is_charged(&mut node), [true, false]);
    for (batches, expected) in [(1, [false, true]), (2, [true, true])] {
        node.produce(vec![packed(LARGE); batches]);
        node.finish(1);
        assert_eq!(is_charged(&mut node), expected);
    }
}

#[test]
fn shards_that_share_cores_take_turns_as_workers() {
    for (cores, expected) in [(1, &[][..]), (2, &[1, 1, 2, 2]), (3, &[1, 2, 3, 4])] {
        let mut node = Node::on_cores(cores, 5, &[]);
        for _ in 0..2 {
            node.produce(vec![packed(LARGE); 2]);
            node.sample(1.0);
        }
        assert_eq!(node.sent, expected);
    }
}
