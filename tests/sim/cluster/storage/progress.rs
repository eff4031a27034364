//! Liveness checks, after the faults and while a broker has a full disk.

use std::collections::BTreeSet;

use base::Duration;
use sim_driver::FaultPlan;

use super::admin::{setting, throttle};
use super::durability::segment_bases;
use super::ledger::{Depth, Scan};
use super::run::{DEADLINE, StorageRun};
use super::script::{Admin, BROKERS, Batch, Step, TOPICS, nodes, replica_directories, settings};
use super::view::View;
use crate::cluster::actors::Phase;
use crate::excuses::Excuse;
use crate::violation::{Violation, ensure};

/// Its key is one that no other batch has.
const PROBE: Batch = Batch { key: u8::MAX, records: 1, value_bytes: Some(800) };
/// A throttle that stays in place, but lets every replica catch up within the deadline.
const AMPLE_RATE: u32 = 1_000_000;
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The size of an entry of a `.txnindex` file, and the position of the marker's offset in it.
const TXN_INDEX_ENTRY_BYTES: usize = 34;
const MARKER_OFFSET_BYTES: std::ops::Range<usize> = 18..26;

impl StorageRun {
    /// The end of every run.
    pub(super) fn check_progress(&mut self) -> Result<(), Violation> {
        self.env.world.set_faults(FaultPlan::fault_free());
        self.workload.clients.enter(Phase::Recovery);
        self.heal()?;
        let topics = (0..TOPICS.len()).filter(|topic| self.ledger().partition(*topic).is_some());
        let topics: Vec<usize> = topics.collect();
        for producer in 0..self.workload.setup.producers.len() {
            let topic = self.workload.setup.producers[producer].0;
            if !topics.contains(&topic) {
                self.execute(Step::Admin(topic, Admin::Create(vec![0], Vec::new())), true)?;
            }
            self.execute(Step::Abort(producer), true)?;
        }
        // A coordinator that has lost epochs writes markers that the partitions reject.
        let waiting = |run: &Self| {
            let queues = (0..).zip(&run.ledger().work).filter(|(_, queue)| !queue.is_empty());
            queues.map(|(producer, _)| producer).collect::<BTreeSet<u8>>()
        };
        self.expect("no progress: the producers do not finish", |run| {
            waiting(run).is_subset(&run.ledger().lost_producers)
        })?;
        self.ledger().excuses.apply_if(Excuse::LostTransactionState, !waiting(self).is_empty());
        // A restore is to find objects in the store.
        let keeps_records = self.workload.backup.is_some();
        for topic in topics {
            self.write_probe(topic)?;
            self.expect_convergence(topic)?;
            if !self.workload.setup.is_tiered {
                self.expect_compaction(topic)?;
            } else if self.has_open_transaction(topic) {
                // As in Kafka, a hanging transaction stops the copies, and so the retention.
                self.ledger().excuses.apply(Some(Excuse::OpenTransaction));
                self.execute(Step::Admin(topic, Admin::Delete), true)?;
                continue;
            } else {
                self.expect_tiering(topic)?;
            }
            if !keeps_records {
                self.expect_retention(topic)?;
            }
        }
        self.expect_inspections()?;
        if keeps_records { Ok(()) } else { self.expect_empty_store() }
    }

    pub(super) fn heal(&mut self) -> Result<(), Violation> {
        self.repair_brokers()?;
        if throttle(self.ledger()).is_some() {
            // The failure of an earlier request would count as that of this one.
            self.expect("an admin client does not exit", |run| run.ledger().admins_running == 0)?;
            self.execute(Step::Admin(0, Admin::Throttle(AMPLE_RATE)), true)?;
        }
        self.expect("no progress: replicas stay out of sync", |run| {
            let (ledger, world) = (run.ledger(), &run.env.world);
            let topics = ledger.image.topics().values();
            let mut partitions = topics.flat_map(|topic| topic.partitions.values());
            ledger.admins_running == 0
                && (0..BROKERS).all(|node| world.is_running(node))
                && ledger.image.alive_brokers().count() == BROKERS
                && partitions.all(|it| it.leader.0 >= 0 && it.isr.len() == it.replicas.len())
        })?;
        self.expect_inspections()
    }

    /// Without faults, every inspection completes. Only a write shows the model that a replica of
    /// another branch has restarted at the leader's end, so the final checks read those.
    fn expect_inspections(&mut self) -> Result<(), Violation> {
        self.expect("dropped inspection", |run| {
            let ledger = run.ledger();
            (0..BROKERS).all(|node| {
                let mut due = ledger.inspections[node].keys().chain(&ledger.inspecting[node]);
                due.all(|topic| {
                    ledger.model(*topic).is_some_and(|it| it.divergence(node).is_some())
                })
            })
        })
    }

    pub(super) fn expect_writable(&mut self, topic: usize) -> Result<(), Violation> {
        let Some(partition) = self.ledger().partition(topic) else { return Ok(()) };
        let with_space =
            nodes(&partition.isr).into_iter().filter(|node| !self.has_faulty_disk(*node));
        let minimum = setting(self.ledger(), topic, "min.insync.replicas");
        if with_space.count() < minimum.and_then(|it| it.parse().ok()).unwrap_or(1) {
            return Ok(());
        }
        self.write_probe(topic)
    }

    pub(super) fn expect_removed(&mut self, topic: usize) -> Result<(), Violation> {
        self.expect("deletion stalls", |run| {
            let has_log = |node| segment_bases(&run.env.world, node, topic).next().is_some();
            run.ledger().partition(topic).is_some() || !(0..BROKERS).any(has_log)
        })
    }

    fn write_probe(&mut self, topic: usize) -> Result<(), Violation> {
        let producer = self.workload.setup.producers.len() - TOPICS.len() + topic;
        self.produce(producer, PROBE);
        self.expect("not writable", |run| run.ledger().work[producer].is_empty())
    }

    /// Every replica reaches the end of the model, and has its state.
    pub(super) fn expect_convergence(&mut self, topic: usize) -> Result<(), Violation> {
        self.await_replicas(topic, false, |run, view, node, scan| {
            let ledger = run.ledger();
            let model = ledger.model(topic).expect("the topic exists");
            let end = model.end_offset();
            ensure(model.divergence(node).is_none(), || "diverged replica".to_owned())?;
            ensure(scan.offsets.high_watermark == end, || {
                format!("no progress: {:?} in a log that ends at {end}", scan.offsets)
            })?;
            view.check_start(scan.offsets.start)?;
            view.check_present((scan.offsets.start, end), &scan.present)?;
            view.check_producers(&scan.producers, scan.offsets, true)?;
            view.check_outcomes(&ledger.committed, &ledger.lost_producers)?;
            view.check_stable_offset(scan.offsets)?;
            let start = run.local_start_offset(node, topic);
            view.check_indexed(&scan.present, start, &run.indexed_markers(node, topic))
        })
    }

    /// Compaction must reach the segment of the last stable offset. Further writes roll the active
    /// segment.
    fn expect_compaction(&mut self, topic: usize) -> Result<(), Violation> {
        let end = self.ledger().model(topic).map_or(0, |model| model.end_offset());
        let changes = settings(&[
            ("cleanup.policy", "compact"),
            ("min.cleanable.dirty.ratio", "0"),
            ("segment.ms", "100"),
        ]);
        self.execute(Step::Admin(topic, Admin::Alter(changes)), true)?;
        self.await_replicas(topic, true, |run, view, node, scan| {
            let is_open = scan.offsets.stable < end;
            let stable =
                segment_bases(&run.env.world, node, topic).filter(|it| *it <= scan.offsets.stable);
            let end = match run.ledger().excuses.apply_if(Excuse::OpenTransaction, is_open) {
                true => stable.max().unwrap_or(0),
                false => end,
            };
            view.check_compacted(&scan.present, end)
        })
    }

    fn expect_retention(&mut self, topic: usize) -> Result<(), Violation> {
        let end = self.ledger().model(topic).map_or(0, |model| model.end_offset());
        let changes = settings(&[("cleanup.policy", "delete"), ("retention.ms", "1")]);
        self.execute(Step::Admin(topic, Admin::Alter(changes)), true)?;
        self.await_replicas(topic, false, |_, _, _, scan| {
            ensure(scan.offsets.start >= end, || format!("retention stalls: {:?}", scan.offsets))
        })
    }

    /// Reads all replicas until each passes `check` against the leader's log.
    pub(super) fn await_replicas(
        &mut self,
        topic: usize,
        keeps_writing: bool,
        check: impl Fn(&Self, &View<'_>, usize, &Scan) -> Result<(), Violation>,
    ) -> Result<(), Violation> {
        let until = self.now() + DEADLINE;
        loop {
            // Only a write shows the model that a replica has restarted at the leader's end.
            let (ledger, model) = (self.ledger(), self.ledger().model(topic));
            let replicas =
                ledger.partition(topic).map(|it| nodes(&it.replicas)).unwrap_or_default();
            let is_stale = |node| model.is_some_and(|model| model.divergence(node).is_some());
            if keeps_writing || replicas.into_iter().any(is_stale) {
                self.run_for(POLL_INTERVAL / 2)?;
                self.write_probe(topic)?;
            }
            self.run_for(POLL_INTERVAL)?;
            let replicas = self.scan_replicas(topic)?;
            let ledger = self.ledger();
            let model = ledger.model(topic).expect("the topic exists");

            let result = replicas.into_iter().try_for_each(|node| {
                let view = View::new(model, node, ledger.rules(topic, self.now()));
                let scan = ledger.topics[topic].scans[node].as_ref();
                scan.ok_or_else(|| Violation("no progress: unreadable replica".to_owned()))
                    .and_then(|scan| check(self, &view, node, scan))
                    .map_err(|it| Violation(format!("{it}; in {} on n{node}", TOPICS[topic])))
            });
            if result.is_ok() {
                return Ok(());
            } else if self.now() >= until {
                return result;
            }
        }
    }

    fn scan_replicas(&mut self, topic: usize) -> Result<Vec<usize>, Violation> {
        let ledger = &mut self.workload.clients.ledger;
        let replicas = ledger.partition(topic).map(|it| nodes(&it.replicas)).unwrap_or_default();
        ledger.topics[topic].scans = Default::default();
        replicas.iter().for_each(|node| ledger.inspect(*node, topic, Depth::Everything));
        // Remote readers take turns if the cache holds only a few segments.
        let polls = if self.workload.setup.is_tiered { 20 } else { 4 };
        self.run_until(POLL_INTERVAL * polls, |run| {
            replicas.iter().all(|node| run.ledger().topics[topic].scans[*node].is_some())
        })?;
        Ok(replicas)
    }

    fn has_open_transaction(&self, topic: usize) -> bool {
        self.ledger().model(topic).is_some_and(|it| self.stable_offset(topic) < it.end_offset())
    }

    /// The lowest last stable offset that the replicas last reported.
    pub(super) fn stable_offset(&self, topic: usize) -> i64 {
        let scans = self.ledger().topics[topic].scans.iter().flatten();
        scans.map(|scan| scan.offsets.stable).min().unwrap_or_default()
    }

    /// The base offset of a replica's first segment file.
    pub(super) fn local_start_offset(&self, node: usize, topic: usize) -> i64 {
        segment_bases(&self.env.world, node, topic).min().unwrap_or(0)
    }

    /// The offsets of the abort markers in a replica's `.txnindex` files.
    fn indexed_markers(&self, node: usize, topic: usize) -> Vec<i64> {
        let disk = self.env.world.peek_disk(node);
        let mut markers = Vec::new();
        for directory in replica_directories(topic) {
            let files = disk.list(&directory).unwrap_or_default();
            for file in files.iter().filter(|file| file.name.ends_with(".txnindex")) {
                let bytes = disk.peek(&directory.join(&file.name)).unwrap_or_default();
                markers.extend(bytes.as_chunks::<TXN_INDEX_ENTRY_BYTES>().0.iter().map(|entry| {
                    i64::from_be_bytes(entry[MARKER_OFFSET_BYTES].try_into().expect("eight bytes"))
                }));
            }
        }
        markers
    }
}
