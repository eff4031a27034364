//! The workload of compaction: every dirty log is compacted on every replica, although one loses a
//! segment several times in each round and another gets no writes.

use std::collections::BTreeSet;

use base::{NodeId, Random};
use bytes::Bytes;
use protocol::ErrorCode;
use records::Batch;
use sim_driver::{Crash, FaultPlan};

use crate::cluster::limits::{self, pick};
use crate::cluster::storage::delete_records;
use crate::history::Counts;
use crate::node::{FIRST_DIRECTORY, NodeLimits, NodeSpec, RealNode};
use crate::runner::{Options, Report, Runner};
use crate::scripted::{Cluster, Connections, Entity};
use crate::violation::{Violation, ensure};

/// The segments of the trimmed topic, each with one record. A round takes at least four seconds.
const SEGMENTS: usize = 80;
const VALUE: [u8; 900] = [7; 900];
const BYTES_PER_SECOND: &str = "40000";
/// Each step takes a second and deletes a segment, so deletions alone never remove the backlog.
const STEPS_MAX: usize = 60;

const TRIMMED: &str = "trimmed";

#[derive(Debug)]
struct Plan {
    members: Vec<NodeSpec>,
    faults: FaultPlan,
    limits: NodeLimits,
    backoff_ms: u64,
    /// Whether retention deletes the segments, instead of DeleteRecords.
    has_retention: bool,
    /// The size of the groups that a round replaces.
    group_bytes: &'static str,
    /// The step at which a broker crashes, and the broker.
    crash: Option<(usize, usize, Crash)>,
}

/// A topic with one partition, and the key of each offset that must be compacted.
struct Topic {
    name: &'static str,
    keys: Vec<String>,
}

/// Runs one seed.
pub fn run(options: Options) -> Report {
    let random = Random::new(options.seed);
    let plan = Plan::draw(&random);
    let (faults, client) = (plan.faults.clone(), Connections::default());
    let mut runner = Runner::new(options, faults, plan.limits.lane_slots, client);
    for index in 0..plan.members.len() {
        let node = RealNode::new(&plan.members, index, &[FIRST_DIRECTORY], plan.settings());
        let moves = limits::shard_move_interval(&random);
        runner.add_node(node.with_limits(plan.limits).with_shard_moves(moves));
    }
    Cluster { runner }.run(|cluster| {
        cluster.start_all(plan.brokers());
        let topics = plan.create_topics(cluster);
        plan.await_compaction(cluster, &topics)
    })
}

/// The nodes, faults and settings of a seed.
pub fn describe(seed: u64) -> String {
    format!("{:?}", Plan::draw(&Random::new(seed)))
}

impl Plan {
    fn draw(random: &Random) -> Self {
        let rng = &mut random.fork("compaction");
        let brokers = pick(rng, &[1, 1, 3]);
        let broker =
            |_| NodeSpec { data_shards: pick(rng, &[1, 2, 4]), ..NodeSpec::new(true, false) };
        let members = (0..brokers).map(broker).chain([NodeSpec::new(false, true)]).collect();
        let mut faults = match rng.chance(50) {
            true => FaultPlan::fault_free(),
            false => FaultPlan::randomized(&mut random.fork("faults")),
        };
        // The client does not retry.
        faults.network.resets_per_million = 0;
        let (step, node) = (rng.below(6) as usize, rng.below(brokers) as usize);
        let crash = pick(rng, &[None, None, Some(Crash::Kill), Some(Crash::PowerLoss)]);
        Self {
            members,
            faults,
            limits: NodeLimits { tuning: limits::tuning(random), ..NodeLimits::default() },
            backoff_ms: pick(rng, &[50, 500]),
            has_retention: rng.chance(50),
            group_bytes: pick(rng, &["1000", "4000", "1000000"]),
            crash: crash.map(|crash| (step, node, crash)),
        }
    }

    fn brokers(&self) -> usize {
        self.members.len() - 1
    }

    fn settings(&self) -> [(&'static str, String); 5] {
        [
            ("auto.leader.rebalance.enable", "false".to_owned()),
            ("log.cleaner.backoff.ms", self.backoff_ms.to_string()),
            ("log.cleaner.io.max.bytes.per.second", BYTES_PER_SECOND.to_owned()),
            ("log.cleaner.min.cleanable.ratio", "0.01".to_owned()),
            ("log.retention.check.interval.ms", "200".to_owned()),
        ]
    }

    /// Writes the backlogs, and then enables compaction.
    fn create_topics(&self, cluster: &mut Cluster) -> [Topic; 3] {
        let replicas = Vec::from_iter(0..self.brokers());
        let mut create = |name, segment_bytes, records: usize| {
            let configs = [("internal.segment.bytes", segment_bytes), ("flush.messages", "1")];
            cluster.create_topic(name, &replicas, &configs);
            cluster.run_ms(1_000);
            // Every third key is never written again.
            let key = |offset: usize| if offset % 3 == 2 { offset } else { offset % 3 }.to_string();
            let keys = Vec::from_iter((0..records).map(key));
            for key in &keys {
                cluster.write(name, (key, Some(&VALUE)));
            }
            Topic { name, keys }
        };
        let topics = [
            create(TRIMMED, "1000", SEGMENTS),
            create("small", "1000", 6),
            create("idle", "1000000", 6),
        ];
        for name in [TRIMMED, "small"] {
            cluster.write(name, ("active", Some(&VALUE)));
        }
        let bytes = cluster.files(0, "trimmed-0", ".log").first().map_or(0, |(_, bytes)| *bytes);
        let retention_bytes = if self.has_retention { (SEGMENTS * bytes) as i64 } else { -1 };
        cluster.alter(
            Entity::Topic(TRIMMED),
            &[
                ("cleanup.policy", "compact,delete"),
                ("internal.segment.bytes", self.group_bytes),
                ("retention.bytes", &retention_bytes.to_string()),
            ],
        );
        cluster.alter(Entity::Topic("small"), &[("cleanup.policy", "compact")]);
        let deadline = [("cleanup.policy", "compact"), ("max.compaction.lag.ms", "5000")];
        cluster.alter(Entity::Topic("idle"), &deadline);
        topics
    }

    fn await_compaction(
        &self,
        cluster: &mut Cluster,
        topics: &[Topic],
    ) -> Result<Counts, Violation> {
        let mut dirty = Vec::from_iter(
            topics.iter().flat_map(|topic| (0..self.brokers()).map(move |node| (topic, node))),
        );
        let mut counts = Counts::default();
        for step in 0..STEPS_MAX {
            cluster.write(TRIMMED, (&format!("new {step}"), Some(&VALUE)));
            if !self.has_retention {
                let mut request = delete_records(TRIMMED, step as i64 + 1);
                // The followers confirm it with their next Fetch.
                request.timeout_ms = 30_000;
                let response = cluster.call(cluster.leader(TRIMMED, 0), &request);
                let error = response.topics[0].partitions[0].error_code;
                ensure(error == ErrorCode::NONE, || format!("DeleteRecords fails: {error:?}"))?;
            }
            cluster.run_ms(1_000);
            if let Some((_, node, crash)) = self.crash.filter(|(at, ..)| *at == step) {
                self.restart(cluster, topics, node, crash)?;
            }
            for (topic, node) in std::mem::take(&mut dirty) {
                match topic.check(cluster, node)? {
                    Some(removed) => counts.compacted += removed,
                    None => dirty.push((topic, node)),
                }
            }
            if dirty.is_empty() {
                return Ok(counts);
            }
        }
        let dirty =
            Vec::from_iter(dirty.iter().map(|(it, node)| format!("{} on n{node}", it.name)));
        Err(Violation(format!("a dirty log is not compacted: {}", dirty.join(", "))))
    }

    fn restart(
        &self,
        cluster: &mut Cluster,
        topics: &[Topic],
        node: usize,
        crash: Crash,
    ) -> Result<(), Violation> {
        let (brokers, id) = (self.brokers(), NodeId(node as i32 + 1));
        let epoch = |it: &Cluster| it.image().broker(id).filter(|it| !it.fenced).map(|it| it.epoch);
        let before = epoch(cluster);
        cluster.runner.crash(node, crash)?;
        cluster.start(node);
        cluster.wait_until("it has registered again", |it| epoch(it) > before);
        cluster.wait_until("the ISRs are complete", |it| {
            let mut partitions = topics.iter().map(|topic| it.partition(topic.name, 0));
            partitions.all(|it| it.leader.0 > 0 && it.isr.len() == brokers)
        });
        cluster.wait_until("the leader has recovered its log", |it| {
            it.fetch(TRIMMED, SEGMENTS as i64).error_code == ErrorCode::NONE
        });
        Ok(())
    }
}

impl Topic {
    /// A replica has the latest record of each key from its first segment on. If it has no other
    /// record, returns how many were removed.
    fn check(&self, cluster: &mut Cluster, node: usize) -> Result<Option<u64>, Violation> {
        let Some((start, stored)) = self.stored(cluster, node) else { return Ok(None) };
        let is_latest = |offset: &usize| !self.keys[offset + 1..].contains(&self.keys[*offset]);
        let offsets = start..self.keys.len();
        let lost = offsets.clone().filter(is_latest).find(|it| !stored.contains(it));
        ensure(lost.is_none(), || format!("{} on n{node} has lost offset {lost:?}", self.name))?;
        let is_compacted = stored.range(..self.keys.len()).all(is_latest);
        Ok(is_compacted.then(|| offsets.filter(|it| !stored.contains(it)).count() as u64))
    }

    /// A replica's first base offset and the offsets of its records, unless a swap hides some.
    fn stored(&self, cluster: &mut Cluster, node: usize) -> Option<(usize, BTreeSet<usize>)> {
        let directory = format!("{}-0", self.name);
        if !cluster.files(node, &directory, ".swap").is_empty() {
            return None;
        }
        let (mut bases, mut offsets) = (Vec::new(), BTreeSet::new());
        for (name, _) in cluster.files(node, &directory, ".log") {
            bases.push(name.strip_suffix(".log")?.parse().ok()?);
            let path = format!("{FIRST_DIRECTORY}/{directory}/{name}");
            let mut rest = Bytes::copy_from_slice(cluster.world().disk(node).peek(path.as_ref())?);
            while let Ok(Some(batch)) = Batch::read(&rest) {
                let header = batch.header();
                offsets.extend((header.record_count > 0).then_some(header.base_offset.0 as usize));
                rest = rest.slice(batch.size()..);
            }
        }
        Some((bases.into_iter().min()?, offsets))
    }
}
