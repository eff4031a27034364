//! A workload of producers, topic churn and offset commits that records every acknowledgement, and
//! verifies them after the broker has crashed and restarted.

pub(crate) mod checkpointed;
mod churn;
mod replicated;
mod wide;
mod writer;

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;

use blackbox::{NodeClient, await_that};
use protocol::ErrorCode;

use self::churn::{Churn, Committer};
pub(crate) use self::replicated::ReplicatedLoad;
pub(crate) use self::wide::{WideTopic, assert_nothing_to_replay, journal_markers, journals};
pub(crate) use self::writer::TopicSpec;
use self::writer::Writer;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outage {
    /// A clean shutdown or a kill: the page cache survives.
    ProcessExit,
    /// Unsynced data may be lost.
    PowerLoss,
}

/// Segments are small, so that crashes often hit rolls, retention and compaction.
pub(crate) const TOPICS: [TopicSpec; 6] = [
    TopicSpec {
        topic: "plain",
        partitions: 2,
        settings: &[("internal.segment.bytes", "50000")],
        is_idempotent: false,
        is_compacted: false,
        is_flushed: false,
    },
    TopicSpec {
        topic: "idempotent",
        partitions: 2,
        settings: &[("internal.segment.bytes", "30000")],
        is_idempotent: true,
        is_compacted: false,
        is_flushed: false,
    },
    TopicSpec {
        topic: "flushed",
        partitions: 2,
        settings: &[("flush.messages", "1"), ("internal.segment.bytes", "50000")],
        is_idempotent: false,
        is_compacted: false,
        is_flushed: true,
    },
    TopicSpec {
        topic: "flushed-idempotent",
        partitions: 2,
        settings: &[("flush.messages", "1"), ("internal.segment.bytes", "30000")],
        is_idempotent: true,
        is_compacted: false,
        is_flushed: true,
    },
    TopicSpec {
        topic: "retained",
        partitions: 1,
        settings: &[
            ("flush.messages", "1"),
            ("internal.segment.bytes", "4000"),
            ("retention.bytes", "20000"),
        ],
        is_idempotent: true,
        is_compacted: false,
        is_flushed: true,
    },
    TopicSpec {
        topic: "compacted",
        partitions: 1,
        settings: &[
            ("flush.messages", "1"),
            ("internal.segment.bytes", "4000"),
            ("cleanup.policy", "compact"),
            ("min.cleanable.dirty.ratio", "0.01"),
        ],
        is_idempotent: true,
        is_compacted: true,
        is_flushed: true,
    },
];

/// Makes the broker's background tasks run frequently.
pub(crate) const SHORT_INTERVALS: [(&str, &str); 13] = [
    ("log.initial.task.delay.ms", "50"),
    ("log.retention.check.interval.ms", "100"),
    ("log.segment.delete.delay.ms", "100"),
    ("log.cleaner.backoff.ms", "50"),
    ("log.flush.offset.checkpoint.interval.ms", "100"),
    ("log.flush.start.offset.checkpoint.interval.ms", "100"),
    ("internal.metadata.log.segment.bytes", "20000"),
    ("metadata.log.max.record.bytes.between.snapshots", "5000"),
    ("metadata.max.retention.bytes", "40000"),
    ("internal.metadata.delete.delay.millis", "100"),
    ("offsets.topic.num.partitions", "1"),
    ("log.roll.ms", "500"),
    ("log.cleaner.min.cleanable.ratio", "0.01"),
];

/// Shared by the workload's threads.
#[derive(Debug)]
pub(crate) struct LoadState {
    stop: AtomicBool,
    acknowledged: AtomicU64,
    power_was_lost: bool,
}

impl LoadState {
    fn new(power_was_lost: bool) -> LoadState {
        LoadState { stop: AtomicBool::new(false), acknowledged: AtomicU64::new(0), power_was_lost }
    }

    fn has_stopped(&self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }

    fn count_acknowledgement(&self) {
        self.acknowledged.fetch_add(1, Ordering::Relaxed);
    }

    /// How many batches were acknowledged since the load began.
    pub(crate) fn acknowledged(&self) -> u64 {
        self.acknowledged.load(Ordering::Relaxed)
    }

    /// Whether the broker may have lost a producer's latest sequence.
    fn may_lose_state(&self, spec: &TopicSpec) -> bool {
        self.power_was_lost && !spec.is_flushed
    }
}

struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[derive(Debug)]
pub(crate) struct Load {
    port: u16,
    writers: Vec<Writer>,
    churn: Churn,
    committer: Committer,
    /// A further topic to write and check.
    pub(crate) wide: Option<WideTopic>,
    power_was_lost: bool,
}

impl Load {
    /// Creates the topics. `all_flushed` means that the broker flushes before it acknowledges.
    pub(crate) fn new(port: u16, seed: u64, all_flushed: bool) -> Load {
        let mut client = NodeClient::new(port);
        let mut writers = Vec::new();
        for mut spec in TOPICS {
            let created = client.create_topic(spec.topic, spec.partitions, spec.settings);
            assert_eq!(created, Some(ErrorCode::NONE), "{}", spec.topic);
            spec.is_flushed |= all_flushed;
            let index = writers.len() as u64;
            let new = |partition| Writer::new(spec, partition, seed.wrapping_add(index));
            writers.extend((0..spec.partitions).map(new));
        }
        let committer = Committer::new("plain", all_flushed);
        let churn = Churn::new(seed);
        Load { port, writers, churn, committer, wide: None, power_was_lost: false }
    }

    /// Runs the workload until `crash` returns.
    pub(crate) fn run_until(&mut self, crash: impl FnOnce(&LoadState)) {
        let shared = LoadState::new(self.power_was_lost);
        let (port, shared) = (self.port, &shared);
        let (churn, committer) = (&mut self.churn, &mut self.committer);
        thread::scope(|scope| {
            for writer in &mut self.writers {
                scope.spawn(move || writer.run(&[port], shared));
            }
            if let Some(wide) = &mut self.wide {
                scope.spawn(move || wide.run(shared));
            }
            scope.spawn(move || churn.run(port, shared));
            scope.spawn(move || committer.run(port, shared));
            // Stops the threads even if `crash` panics; otherwise the scope would never end.
            let _stop = StopOnDrop(&shared.stop);
            crash(shared);
        });
    }

    /// Verifies the restarted broker. `flushed_offsets` are the recovery points by partition name.
    pub(crate) fn check(
        &mut self,
        outage: Outage,
        flushed_offsets: &BTreeMap<String, i64>,
        from_start: bool,
    ) {
        self.power_was_lost |= outage == Outage::PowerLoss;
        let mut client = NodeClient::new(self.port);
        for writer in &mut self.writers {
            let recovery_point = flushed_offsets.get(&writer.name()).copied().unwrap_or(0);
            writer.check(&mut client, outage, recovery_point, from_start);
        }
        self.wide.iter_mut().for_each(WideTopic::check);
        self.churn.check(&mut client);
        self.committer.check(&mut client, outage);
    }

    /// The number of acknowledged batches that must survive.
    pub(crate) fn acknowledged(&self) -> usize {
        let wide = self.wide.iter().map(WideTopic::acknowledged);
        self.writers.iter().map(Writer::acknowledged).chain(wide).sum()
    }
}

pub(crate) fn await_acknowledged(shared: &LoadState, count: u64) {
    await_that("the batches are acknowledged", || shared.acknowledged() >= count);
}

pub(crate) fn recovery_points(dir: &Path) -> BTreeMap<String, i64> {
    checkpoint(dir, "recovery-point-offset-checkpoint")
}

/// The offsets of a checkpoint file, by `TOPIC-PARTITION`.
pub(crate) fn checkpoint(dir: &Path, name: &str) -> BTreeMap<String, i64> {
    let text = fs::read_to_string(dir.join(name));
    let entry = |line: &str| {
        let mut words = line.split(' ');
        let (topic, partition) = (words.next()?, words.next()?);
        Some((format!("{topic}-{partition}"), words.next()?.parse().ok()?))
    };
    text.unwrap_or_default().lines().filter_map(entry).collect()
}
