//! Draws the steps of a seed. Each seed enables a random subset of the incidents, so that some
//! combinations occur often and undisturbed by the others (swarm testing).

use base::Random;
use sim_driver::{Crash, FaultPlan, StoreFaults};

use super::ledger::Ledger;
use super::script::{
    Admin, BROKERS, Batch, Library, ProducerKind, Settings, Setup, Step, Trigger, TriggeredCrash,
    nodes, settings,
};
use super::tiering;
use crate::cluster::Focus;
use crate::cluster::limits::{add_distance, pick};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Incident {
    /// Changes `cleanup.policy`, or the tiering settings.
    PolicyChange,
    FlushChange,
    Retention,
    DeleteRecords,
    Reassignment,
    DirectoryMove,
    Recreation,
    Restart,
    TriggeredCrash,
    /// The leader crashes with records that its followers lack.
    Failover,
    UncleanElection,
    FullDisk,
    FailedDirectory,
    SlowDisk,
    /// A producer loses responses, and retries after a restart or another incident.
    LateRetry,
    /// Only with tiered storage.
    FaultyStore,
    /// Only with tiered storage.
    ReplacedDisk,
}

const INCIDENTS: [Incident; 15] = [
    Incident::FlushChange,
    Incident::PolicyChange,
    Incident::Retention,
    Incident::DeleteRecords,
    Incident::Reassignment,
    Incident::DirectoryMove,
    Incident::Recreation,
    Incident::Restart,
    Incident::TriggeredCrash,
    Incident::Failover,
    Incident::UncleanElection,
    Incident::FullDisk,
    Incident::FailedDirectory,
    Incident::SlowDisk,
    Incident::LateRetry,
];

const STATE_MIN_ISR: &str = "transaction.state.log.min.isr";

const TRIGGER_SEQUENCES: [&[Trigger]; 7] = [
    &[Trigger::Roll],
    &[Trigger::Roll, Trigger::Checkpoint],
    &[Trigger::Roll, Trigger::Checkpoint],
    &[Trigger::Truncation],
    &[Trigger::Checkpoint],
    &[Trigger::Compaction],
    &[Trigger::DirectoryMove],
];

#[derive(Debug)]
pub(super) struct Generator {
    pub(super) setup: Setup,
    pub(super) data_shards: [u16; BROKERS],
    pub(super) faults: FaultPlan,
    incidents: Vec<Incident>,
    crashes: &'static [Crash],
    /// The settings with which each topic is created.
    topics: Vec<Settings>,
    keys: u64,
    remaining: u64,
    rng: Random,
    /// Draws the replication throttles, in the seeds that have some.
    throttles: Option<Random>,
    steps: Vec<Step>,
}

/// The partition that an incident aims at.
#[derive(Debug)]
struct Subject {
    topic: usize,
    leader: usize,
    followers: Vec<usize>,
    end_offset: i64,
}

impl Subject {
    fn replicas(&self) -> Vec<usize> {
        [&[self.leader][..], &self.followers].concat()
    }
}

impl Generator {
    pub(super) fn new(focus: Focus, random: &Random) -> Self {
        let (is_tiered, is_journaled) = (focus == Focus::Tiering, focus == Focus::Journal);
        let mut rng = random.fork("storage steps");
        let mut incidents: Vec<_> = INCIDENTS.into_iter().filter(|_| rng.chance(35)).collect();
        incidents.push(pick(&mut rng, &INCIDENTS));
        let mut topics: Vec<_> =
            (0..pick(&mut rng, &[1, 1, 1, 2])).map(|_| topic(&mut rng)).collect();
        let mut faults = FaultPlan::fault_free();
        if rng.chance(50) {
            let randomized = FaultPlan::randomized(&mut rng);
            // Fragmented streams cost many events and do not concern storage.
            faults = FaultPlan { network: faults.network, ..randomized };
            faults.network.latency = randomized.network.latency;
        }
        add_distance(random, &mut faults);
        faults.disk.draw_full_behaviour(&mut random.fork("full disks"));
        let crashes: &[Crash] = match rng.chance(50) && !is_journaled {
            true => &[Crash::Kill],
            false => &[Crash::Kill, Crash::PowerLoss, Crash::PowerLoss],
        };
        let mut setup = Setup { is_tiered, is_journaled, ..setup(&mut rng, topics.len()) };
        setup.is_synced |= is_journaled;
        // The scrub would otherwise check no segment within a run.
        let scrubs = random.fork("scrub").chance(50);
        setup.settings.extend(scrubs.then(|| ("corelane.log.scrub.interval.ms", "500".to_owned())));
        let mut steps = Vec::new();
        if is_tiered {
            steps.extend(rng.chance(15).then_some(Step::BackUpMetadata));
            incidents.extend(rng.chance(35).then_some(Incident::ReplacedDisk));
            incidents.extend(rng.chance(70).then_some(Incident::FaultyStore));
            let skips_tiered = rng.chance(50).to_string();
            setup.settings.push(("follower.fetch.last.tiered.offset.enable", skips_tiered));
            let cache_bytes = pick(&mut rng, &["-1", "65536", "16384"]).to_owned();
            setup.settings.push(("corelane.remote.fetch.cache.bytes", cache_bytes));
            for topic in &mut topics {
                topic.retain(|(name, _)| *name != "cleanup.policy");
                if rng.chance(90) {
                    topic.extend(tiering::draw_enabled(&mut rng));
                }
            }
        }
        Self {
            setup,
            data_shards: [(); BROKERS]
                .map(|()| pick(&mut rng, &[1, 1, 2, 3]) + u16::from(is_journaled)),
            faults,
            incidents,
            crashes,
            topics,
            keys: pick(&mut rng, &[3, 8, 40]),
            remaining: 3 + rng.below(6),
            rng,
            throttles: random.fork("throttled").chance(25).then(|| random.fork("throttles")),
            steps,
        }
    }

    /// The steps of the next incident, aimed at the current replicas.
    pub(super) fn next(&mut self, ledger: &Ledger) -> Option<Vec<Step>> {
        self.remaining = self.remaining.checked_sub(1)?;
        let topic = self.rng.below(self.topics.len() as u64) as usize;
        if let Some(partition) = ledger.partition(topic) {
            let mut followers = nodes(&partition.replicas);
            let leader = nodes(&[partition.leader]).pop().unwrap_or(followers[0]);
            followers.retain(|node| *node != leader);
            let end_offset = ledger.model(topic).map_or(0, |model| model.end_offset());
            let rate = self.throttles.as_mut().map(|rng| pick(rng, &[500, 3_000, 20_000]));
            self.steps.extend(rate.map(|it| Step::Admin(topic, Admin::Throttle(it))));
            let incident = pick(&mut self.rng, &self.incidents);
            self.incident(incident, &Subject { topic, leader, followers, end_offset });
        } else {
            (0..self.topics.len()).for_each(|topic| self.create(topic));
            self.traffic();
        }
        self.traffic();
        Some(std::mem::take(&mut self.steps))
    }

    /// The steps after the last incident. Few seeds have any, because they are expensive.
    pub(super) fn probes(&mut self) -> Vec<Step> {
        let needs_two = self.setup.settings.contains(&(STATE_MIN_ISR, "2".to_owned()));
        let rejection = (needs_two && self.rng.chance(10)).then_some(Step::ExpectPromptRejection);
        let producers = self.rng.chance(1).then(|| self.rng.below(100_000) as i64);
        rejection.into_iter().chain(producers.map(Step::ExpectDeduplication)).collect()
    }

    fn incident(&mut self, incident: Incident, subject: &Subject) {
        let (topic, any) = (subject.topic, pick(&mut self.rng, &subject.replicas()));
        let node = pick(&mut self.rng, &[subject.leader, any]);
        match incident {
            Incident::PolicyChange if self.setup.is_tiered => self.tiering_change(topic),
            Incident::FaultyStore => self.faulty_store(subject),
            Incident::PolicyChange => {
                let policy = policy(&mut self.rng);
                self.admin(topic, Admin::Alter(settings(&[policy])));
            }
            Incident::FlushChange => self.flush_change(topic),
            Incident::Retention => {
                let choices = [
                    [("retention.ms", "400"), ("retention.bytes", "-1")],
                    [("retention.ms", "-1"), ("retention.bytes", "3000")],
                    [("retention.ms", "-1"), ("retention.bytes", "-1")],
                ];
                let changes = settings(&pick(&mut self.rng, &choices));
                self.admin(topic, Admin::Alter(changes));
            }
            Incident::DeleteRecords => {
                let kept = self.rng.below(subject.end_offset as u64 + 1) as i64;
                let kept = pick(&mut self.rng, &[0, kept / 4, kept]);
                self.admin(topic, Admin::DeleteRecords(subject.end_offset - kept));
            }
            Incident::Reassignment => self.reassignment(subject),
            Incident::DirectoryMove => {
                let directory = self.rng.below(2) as usize;
                self.admin(topic, Admin::Move(node, directory));
            }
            Incident::Recreation => {
                self.admin(topic, Admin::Delete);
                self.create(topic);
            }
            Incident::Restart => {
                self.stop_or_crash(node);
                self.meanwhile(subject);
                self.steps.push(Step::Start(node));
                self.sleep(600);
            }
            Incident::TriggeredCrash => {
                let after = pick(&mut self.rng, &TRIGGER_SEQUENCES);
                self.arm_crash(node, after);
                self.meanwhile(subject);
            }
            Incident::Failover => self.failover(subject),
            Incident::UncleanElection => self.unclean_election(subject),
            Incident::FullDisk => self.full_disk(subject, node),
            Incident::FailedDirectory => self.failed_directory(subject, node),
            Incident::LateRetry => self.late_retry(subject),
            Incident::ReplacedDisk => self.replaced_disk(subject, node),
            Incident::SlowDisk => {
                self.steps.push(Step::SlowSyncs(node, pick(&mut self.rng, &[20, 150])));
                self.meanwhile(subject);
                self.steps.extend(self.rng.chance(70).then_some(Step::RepairDisk(node)));
            }
        }
    }

    fn tiering_change(&mut self, topic: usize) {
        if self.rng.chance(40) {
            let disabled = tiering::draw_disabled(&mut self.rng);
            self.admin(topic, Admin::Alter(disabled));
            if self.rng.chance(70) {
                self.traffic();
            }
        }
        if self.rng.chance(80) {
            let enabled = tiering::draw_enabled(&mut self.rng);
            self.admin(topic, Admin::Alter(enabled));
        }
    }

    /// The faults often last into the next incidents.
    fn faulty_store(&mut self, subject: &Subject) {
        self.steps.push(Step::Store(tiering::draw_store_faults(&mut self.rng)));
        self.traffic();
        self.meanwhile(subject);
        self.steps.extend(self.rng.chance(50).then_some(Step::Store(StoreFaults::NONE)));
    }

    /// The other brokers are in sync first, so that the internal topics lose nothing.
    fn replaced_disk(&mut self, subject: &Subject, node: usize) {
        self.steps.push(Step::Heal);
        // The broker may then be the last member of the ISR.
        let other = subject.replicas().into_iter().find(|it| *it != node && self.rng.chance(15));
        self.steps.extend(other.map(Step::Stop));
        self.traffic();
        self.stop_or_crash(node);
        self.steps.extend([Step::ReplaceDisk(node), Step::Start(node)]);
        self.traffic();
        self.steps.push(Step::Heal);
    }

    fn late_retry(&mut self, subject: &Subject) {
        let producers = self.setup.producers.iter().enumerate();
        let own = producers.filter(|(_, it)| it.0 == subject.topic).map(|(index, _)| index);
        let producer = pick(&mut self.rng, &own.skip(1).collect::<Vec<_>>());
        let batches = (0..pick(&mut self.rng, &[1, 1, 3])).map(|_| self.batch()).collect();
        let stall = Step::Stall(producer, 1_000 + self.rng.below(2_000));
        self.steps.extend([stall, Step::Produce(producer, batches), Step::Sleep(100)]);
        if self.rng.chance(50) {
            self.admin(subject.topic, Admin::DeleteRecords(-1));
        }
        self.meanwhile(subject);
        if self.rng.chance(50) {
            self.stop_or_crash(subject.leader);
            self.steps.push(Step::Start(subject.leader));
        }
    }

    /// The model expects a synced setup to stay so.
    fn flush_change(&mut self, topic: usize) {
        for _ in 0..if self.setup.is_synced { 0 } else { 3 } {
            let messages = pick(&mut self.rng, &["1", "2", "5", "1000000"]);
            self.traffic();
            self.admin(topic, Admin::Alter(settings(&[("flush.messages", messages)])));
        }
    }

    /// A new replica may get other settings than its records had, and crash before a checkpoint.
    fn reassignment(&mut self, subject: &Subject) {
        if self.rng.chance(30) {
            self.incident(Incident::PolicyChange, subject);
        }
        let replicas = self.replicas();
        self.admin(subject.topic, Admin::Reassign(replicas.clone()));
        if self.rng.chance(40) {
            replicas.iter().for_each(|node| self.stop_or_crash(*node));
            self.steps.extend(replicas.into_iter().map(Step::Start));
        }
    }

    fn failover(&mut self, subject: &Subject) {
        let pause_ms = 300 + self.rng.below(600);
        self.steps.extend(subject.followers.iter().map(|node| Step::Pause(*node, pause_ms)));
        // The first write completes the fetches that the followers have left at the leader.
        for _ in 0..2 {
            let (batch, ms) = (self.batch(), pick(&mut self.rng, &[20, 120]));
            self.steps.extend([Step::Produce(subject.topic, vec![batch]), Step::Sleep(ms)]);
        }
        if self.rng.chance(50) {
            self.meanwhile(subject);
        }
        self.sleep(pause_ms);
        self.steps.push(Step::Crash(subject.leader, pick(&mut self.rng, self.crashes)));
        self.sleep(pause_ms);
        self.traffic();
        self.restart_leader(subject);
    }

    fn unclean_election(&mut self, subject: &Subject) {
        let Some(&successor) = subject.followers.first() else { return };
        subject.followers.iter().for_each(|node| self.stop_or_crash(*node));
        self.steps.push(Step::AwaitIsr(subject.topic, vec![subject.leader]));
        self.traffic();
        if self.incidents.contains(&Incident::DeleteRecords) {
            self.admin(subject.topic, Admin::DeleteRecords(-1));
        }
        self.meanwhile(&Subject { followers: Vec::new(), ..*subject });
        self.stop_or_crash(subject.leader);
        self.steps.extend([Step::Start(successor), Step::Sleep(300)]);
        self.admin(subject.topic, Admin::ElectUnclean);
        self.traffic();
        self.steps.extend(subject.followers.iter().map(|node| Step::Start(*node)));
        self.restart_leader(subject);
    }

    /// Restarts the former leader, which truncates its log and often leads again.
    fn restart_leader(&mut self, subject: &Subject) {
        if self.incidents.contains(&Incident::TriggeredCrash) && self.rng.chance(50) {
            self.arm_crash(subject.leader, &[Trigger::Truncation]);
        }
        self.steps.push(Step::Start(subject.leader));
        if self.rng.chance(60) {
            self.admin(subject.topic, Admin::Reassign(subject.replicas()));
        }
    }

    fn full_disk(&mut self, subject: &Subject, node: usize) {
        let is_only_fault = self.rng.chance(25);
        let deletes = is_only_fault && self.setup.reserve_bytes > 0 && self.rng.chance(30);
        self.steps.extend(is_only_fault.then_some(Step::Heal));
        // A broker allocates its reserve within a second.
        self.steps.extend(deletes.then_some(Step::Sleep(1_100)));
        if !is_only_fault && self.rng.chance(40) {
            // Batches that are stored then time out, and are sent again.
            self.steps.extend(subject.followers.first().map(|node| Step::Pause(*node, 900)));
        }
        let room_bytes = pick(&mut self.rng, &[0, 150, 400, 700, 3_000]);
        let filled = match self.rng.below(10) {
            0 => (0..BROKERS).collect(),
            _ => vec![node],
        };
        for &node in &filled {
            let ways = [Step::Fill(node, room_bytes), Step::FillSecondDirectory(node)];
            self.steps.push(ways[usize::from(self.rng.chance(15))].clone());
        }
        self.traffic();
        if !is_only_fault {
            // An operator frees space, which makes a follower that is behind truncate its log.
            if self.rng.chance(40) {
                self.sleep(1_500);
                self.traffic();
                self.admin(subject.topic, Admin::DeleteRecords(-1));
            }
            self.meanwhile(subject);
        } else if deletes {
            self.admin(subject.topic, Admin::Delete);
            self.steps.push(Step::ExpectRemoved(subject.topic));
        } else {
            self.steps.push(Step::ExpectWritable(subject.topic));
        }
        self.steps.extend(filled.into_iter().map(Step::RepairDisk));
    }

    /// The broker notices the failure only when it next uses the directory, often to create a log.
    fn failed_directory(&mut self, subject: &Subject, node: usize) {
        let (topic, is_only_fault) = (subject.topic, self.rng.chance(60));
        let is_recreated = is_only_fault && self.rng.chance(60);
        self.steps.extend(is_only_fault.then_some(Step::Heal));
        if is_recreated {
            self.admin(topic, Admin::Delete);
            self.sleep(400);
        } else if self.rng.chance(60) {
            self.admin(topic, Admin::Move(node, 1));
            self.traffic();
        }
        self.steps.push(Step::FailSecondDirectory(node));
        if is_recreated {
            let replicas = (0..pick(&mut self.rng, &[2, 3])).map(|it| (node + it) % BROKERS);
            self.admin(topic, Admin::Create(replicas.collect(), self.topics[topic].clone()));
        }
        if is_only_fault {
            self.steps.push(Step::ExpectWritable(topic));
        } else {
            self.traffic();
            self.meanwhile(subject);
        }
        self.steps.push(Step::RepairDisk(node));
    }

    /// Traffic during an incident, often with another one that takes few steps.
    fn meanwhile(&mut self, subject: &Subject) {
        let incident = pick(&mut self.rng, &self.incidents);
        let is_long = matches!(
            incident,
            Incident::Failover
                | Incident::UncleanElection
                | Incident::FullDisk
                | Incident::FailedDirectory
                | Incident::ReplacedDisk
        );
        if !is_long && self.rng.chance(60) {
            self.incident(incident, subject);
        }
        self.traffic();
    }

    fn traffic(&mut self) {
        for _ in 0..1 + self.rng.below(5) {
            let producer = self.rng.below(self.setup.producers.len() as u64) as usize;
            let batches = (0..1 + self.rng.below(5)).map(|_| self.batch()).collect();
            self.steps.push(Step::Produce(producer, batches));
            if matches!(self.setup.producers[producer].1, ProducerKind::Transactional(_)) {
                let ends = [Step::Commit(producer), Step::Abort(producer), Step::Abort(producer)];
                self.steps.extend(ends.get(self.rng.below(4) as usize).cloned());
            } else if self.rng.chance(25) {
                self.steps.push(Step::RestartProducer(producer));
            }
            let ms = pick(&mut self.rng, &[5, 40, 200]);
            self.sleep(ms);
        }
    }

    /// At most 900 bytes, so that it fits the smallest segment.
    fn batch(&mut self) -> Batch {
        let records = pick(&mut self.rng, &[1, 1, 2, 3]);
        let bytes = pick(&mut self.rng, &[3, 3, 200, 750]) / usize::from(records);
        let value_bytes = (!self.rng.chance(8)).then_some(bytes);
        Batch { key: self.rng.below(self.keys) as u8, records, value_bytes }
    }

    fn create(&mut self, topic: usize) {
        let request = Admin::Create(self.replicas(), self.topics[topic].clone());
        self.admin(topic, request);
    }

    fn replicas(&mut self) -> Vec<usize> {
        let mut replicas: Vec<usize> = (0..BROKERS).collect();
        replicas.sort_by_cached_key(|_| self.rng.next_u64());
        replicas.truncate(pick(&mut self.rng, &[1, 2, 2, 3, 3]));
        replicas
    }

    fn stop_or_crash(&mut self, node: usize) {
        let crash = Step::Crash(node, pick(&mut self.rng, self.crashes));
        self.steps.push(if self.rng.chance(25) { Step::Stop(node) } else { crash });
    }

    fn arm_crash(&mut self, node: usize, after: &'static [Trigger]) {
        let changes_max = pick(&mut self.rng, &[1, 6, 25]);
        let (changes, crash) = (self.rng.below(changes_max), pick(&mut self.rng, self.crashes));
        self.steps.push(Step::ArmCrash(node, TriggeredCrash { after, changes, crash }));
    }

    fn admin(&mut self, topic: usize, request: Admin) {
        self.steps.push(Step::Admin(topic, request));
    }

    fn sleep(&mut self, ms_max: u64) {
        self.steps.push(Step::Sleep(self.rng.below(ms_max)));
    }
}

/// The first producers have `acks=1`, one for each topic.
fn setup(rng: &mut Random, topics: usize) -> Setup {
    let mut producers: Vec<_> = (0..topics).map(|it| (it, ProducerKind::LeaderOnly)).collect();
    let has_transactions = rng.chance(60);
    for index in 0..topics + rng.below(3) as usize {
        let library = pick(rng, &[Library::Java, Library::Librdkafka]);
        let kind = match rng.below(8) {
            0 => ProducerKind::Plain,
            3.. if has_transactions => ProducerKind::Transactional(library),
            _ => ProducerKind::Idempotent(library),
        };
        producers.push((index % topics, kind));
    }
    let checkpoint_ms = pick(rng, &["50", "300", "300", "1000", "1000", "60000"]);
    let settings = settings(&[
        ("log.flush.offset.checkpoint.interval.ms", checkpoint_ms),
        ("log.index.interval.bytes", pick(rng, &["0", "500", "4096"])),
        ("replica.fetch.max.bytes", pick(rng, &["500", "1048576", "1048576"])),
        (STATE_MIN_ISR, pick(rng, &["1", "2"])),
    ]);
    Setup {
        settings,
        producers,
        is_synced: rng.chance(50),
        pacing_percent: pick(rng, &[0, 30, 70]),
        reserve_bytes: pick(rng, &[0, 16_384, 65_536]),
        ..Setup::default()
    }
}

fn topic(rng: &mut Random) -> Settings {
    let mut topic = settings(&[
        if rng.chance(40) { ("cleanup.policy", "delete") } else { policy(rng) },
        ("internal.segment.bytes", pick(rng, &["1000", "2500", "2500", "1000000"])),
        ("min.insync.replicas", pick(rng, &["1", "1", "2"])),
        ("min.cleanable.dirty.ratio", pick(rng, &["0", "0.3"])),
    ]);
    topic.extend(rng.chance(40).then(|| ("delete.retention.ms", "0".to_owned())));
    topic.extend(rng.chance(25).then(|| ("segment.ms", "100".to_owned())));
    // The cleaner then rolls segments that never fill.
    let is_large = topic.iter().any(|(_, value)| value == "1000000");
    topic.extend(is_large.then(|| ("max.compaction.lag.ms", "300".to_owned())));
    topic
}

fn policy(rng: &mut Random) -> (&'static str, &'static str) {
    ("cleanup.policy", pick(rng, &["delete", "compact", "compact,delete"]))
}
