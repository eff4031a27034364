//! Draws a single node's settings, topics, clients and faults from a seed.

use base::{Duration, Random};
use io_api::Tuning;
use sim_driver::{Crash, DirectoryFault, DiskFaults, FaultPlan};

use crate::fault::Fault;
use crate::history::{GroupHistory, History, PartitionHistory, TopicHistory};
use crate::node::{FIRST_DIRECTORY, NodeLimits, NodeSpec, RealNode, SECOND_DIRECTORY};
use crate::operations::{ClientPlan, NODE};

/// Longer than any run, including its clock jumps.
const DAY_MS: u64 = 86_400_000;

/// The disk errors of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DiskFault {
    None,
    SyncErrors,
    WriteErrors,
    ReadErrors,
    /// Renames, removals, truncations, listings and the other effects fail.
    OtherErrors,
    /// The disk is temporarily full.
    Full,
    /// The second log directory fails.
    FailedDirectory,
    /// The second log directory is temporarily full.
    FullDirectory,
}

impl DiskFault {
    /// An I/O error in the metadata log is fatal. A full disk is not, even during startup.
    fn may_be_fatal(self) -> bool {
        matches!(self, Self::SyncErrors | Self::WriteErrors | Self::ReadErrors | Self::OtherErrors)
    }

    fn plan(self, disk: &mut DiskFaults) {
        match self {
            DiskFault::SyncErrors => disk.sync_errors_per_million = 10_000,
            DiskFault::WriteErrors => disk.write_errors_per_million = 5_000,
            DiskFault::ReadErrors => disk.read_errors_per_million = 5_000,
            DiskFault::OtherErrors => disk.other_errors_per_million = 3_000,
            DiskFault::Full
            | DiskFault::FailedDirectory
            | DiskFault::FullDirectory
            | DiskFault::None => {}
        }
    }

    /// The injections that start and end the fault. Random errors need none.
    fn schedule(self, rng: &mut Random, length_us: u64) -> Vec<(Duration, Fault)> {
        let from_us = rng.below(length_us);
        let until_us = from_us + rng.below(length_us - from_us);
        let second = |disk_fault| Fault::Directory(NODE, SECOND_DIRECTORY, disk_fault);
        let faults = match self {
            Self::Full => {
                vec![Fault::FreeSpace(NODE, Some(rng.below(10_000))), Fault::FreeSpace(NODE, None)]
            }
            Self::FailedDirectory => vec![second(Some(DirectoryFault::Failed))],
            Self::FullDirectory => vec![second(Some(DirectoryFault::Full)), second(None)],
            Self::None
            | Self::SyncErrors
            | Self::WriteErrors
            | Self::ReadErrors
            | Self::OtherErrors => Vec::new(),
        };
        [from_us, until_us].map(Duration::from_micros).into_iter().zip(faults).collect()
    }
}

/// The configuration and the scheduled faults of a run.
#[derive(Clone, Debug)]
pub struct Scenario {
    /// How long clients work and faults last.
    pub(crate) length: Duration,
    pub(crate) faults: FaultPlan,
    pub(crate) disk_fault: DiskFault,
    pub(crate) has_second_directory: bool,
    /// The faults that are injected, each with its time from the start.
    pub(crate) schedule: Vec<(Duration, Fault)>,
    /// How long the node stays down after exiting with an error, if the disk may cause that.
    pub(crate) restart_after_failure: Option<Duration>,
    pub(crate) clients: Vec<ClientPlan>,
    /// The node, which is both broker and controller.
    pub(crate) spec: NodeSpec,
    /// Overrides of the node's default settings.
    pub(crate) settings: Vec<(&'static str, String)>,
    /// The crash between the two audits, or `None` for a graceful shutdown.
    pub(crate) last_crash: Option<Crash>,
    pub(crate) tuning: Tuning,
}

impl Scenario {
    /// Draws a scenario and its initial history. `has_all_apis` is `Node::HAS_ALL_APIS`.
    pub(crate) fn draw(random: &Random, has_all_apis: bool) -> (Self, History) {
        let mut rng = random.fork("scenario");
        let length_us = 200_000 + rng.below(1_200_000);
        let mut faults = if rng.chance(15) {
            FaultPlan::fault_free()
        } else {
            FaultPlan::randomized(&mut random.fork("faults"))
        };
        let disk_fault = match rng.below(22) {
            0 => DiskFault::SyncErrors,
            1 => DiskFault::WriteErrors,
            2 => DiskFault::ReadErrors,
            // A plain log exits on a full disk.
            3 | 4 if has_all_apis => DiskFault::Full,
            5 | 6 => DiskFault::OtherErrors,
            20 => DiskFault::FailedDirectory,
            21 => DiskFault::FullDirectory,
            _ => DiskFault::None,
        };
        disk_fault.plan(&mut faults.disk);
        let needs_second =
            matches!(disk_fault, DiskFault::FailedDirectory | DiskFault::FullDirectory);
        let has_second_directory = needs_second || rng.chance(25);
        let mut timing = random.fork("timing");
        let schedule = schedule(&mut rng, &mut timing, length_us, disk_fault);
        let mut clients: Vec<ClientPlan> =
            (0..2 + rng.below(5)).map(|_| client(&mut rng)).collect();
        let mut topics = topics(&mut rng, has_all_apis);
        let mut settings = settings(&mut rng);
        let all_synced = has_all_apis && rng.chance(25);
        if all_synced {
            settings.push(("log.flush.interval.messages", "1".to_owned()));
            let partitions = topics.iter_mut().flat_map(|topic| &mut topic.partitions);
            partitions.for_each(|partition| partition.is_synced = true);
        }
        let mut history_groups = Vec::new();
        if has_all_apis {
            let (groups, members) =
                groups(&mut rng, &topics, all_synced, disk_fault != DiskFault::None);
            history_groups = groups;
            clients.extend(members);
        }
        let scenario = Self {
            length: Duration::from_micros(length_us),
            faults,
            disk_fault,
            has_second_directory,
            schedule,
            restart_after_failure: disk_fault.may_be_fatal().then(|| downtime(&mut timing)),
            clients,
            spec: NodeSpec {
                data_shards: 1 + rng.below(3) as u16,
                cores: 1 + rng.below(4) as usize,
                ..NodeSpec::new(true, true)
            },
            settings,
            last_crash: [None, Some(Crash::Kill), Some(Crash::PowerLoss)][rng.below(3) as usize],
            tuning: crate::cluster::limits::tuning(random),
        };
        let history = History {
            topics,
            groups: history_groups,
            has_all_apis,
            has_second_directory: has_all_apis && has_second_directory,
            ..History::default()
        };
        (scenario, history)
    }

    /// The real node of this scenario.
    pub fn node(&self) -> RealNode {
        let directories: &[&str] = match self.has_second_directory {
            true => &[FIRST_DIRECTORY, SECOND_DIRECTORY],
            false => &[FIRST_DIRECTORY],
        };
        RealNode::new(&[self.spec], NODE, directories, self.settings.iter().cloned())
            .with_limits(NodeLimits { tuning: self.tuning, ..NodeLimits::default() })
    }
}

/// Crashes, network partitions, clock jumps and disk faults.
fn schedule(
    rng: &mut Random,
    timing: &mut Random,
    length_us: u64,
    disk_fault: DiskFault,
) -> Vec<(Duration, Fault)> {
    let mut schedule = disk_fault.schedule(timing, length_us);
    let moment = |rng: &mut Random| Duration::from_micros(rng.below(length_us));
    for _ in 0..rng.below(4) {
        let (at, after_effects) = (moment(rng), rng.below(40));
        // After a failed sync and a kill, the page cache has clean pages that are not on the disk.
        // Only the logs that promise durability are recovered from the disk itself.
        let is_kill = disk_fault != DiskFault::SyncErrors && rng.chance(50);
        let crash = if is_kill { Crash::Kill } else { Crash::PowerLoss };
        let down = downtime(timing);
        schedule.push((at, Fault::Crash { node: NODE, after_effects, crash, down }));
    }
    for _ in 0..rng.below(3) {
        schedule
            .push((moment(rng), Fault::Isolate(NODE, Duration::from_millis(1 + rng.below(100)))));
    }
    for _ in 0..rng.below(3) {
        schedule.push((moment(rng), Fault::Clock(NODE, rng.below(1_200_000) as i64 - 600_000)));
    }
    schedule
}

fn downtime(rng: &mut Random) -> Duration {
    Duration::from_micros(1_000 + rng.below(100_000))
}

/// Short intervals, so that background work happens within a run.
fn settings(rng: &mut Random) -> Vec<(&'static str, String)> {
    let mut settings = vec![
        ("log.cleaner.backoff.ms", (5 + rng.below(100)).to_string()),
        ("log.retention.check.interval.ms", (10 + rng.below(300)).to_string()),
        ("log.flush.offset.checkpoint.interval.ms", (10 + rng.below(1_000)).to_string()),
        ("metadata.log.max.record.bytes.between.snapshots", (1 + rng.below(10_000)).to_string()),
        ("metadata.max.retention.bytes", (1 + rng.below(40_000)).to_string()),
        ("internal.metadata.log.segment.bytes", (8_000 + rng.below(20_000)).to_string()),
        ("group.initial.rebalance.delay.ms", rng.below(50).to_string()),
        ("corelane.segment.checkpoint.interval.ms", "20".to_owned()),
        ("group.min.session.timeout.ms", "50".to_owned()),
        ("offsets.topic.num.partitions", (1 + rng.below(4)).to_string()),
        ("offsets.topic.replication.factor", "1".to_owned()),
    ];
    if rng.chance(50) {
        // Makes compaction reach `__consumer_offsets`.
        settings.push(("log.roll.ms", (20 + rng.below(300)).to_string()));
        settings.push(("log.cleaner.min.cleanable.ratio", "0.1".to_owned()));
    }
    if rng.chance(50) {
        // Removes a deleted topic's files while its successor is in use.
        settings.push(("log.segment.delete.delay.ms", rng.below(200).to_string()));
    }
    if rng.chance(30) {
        let bytes_per_second = 100_000 + rng.below(10_000_000);
        settings.push(("log.cleaner.io.max.bytes.per.second", format!("{bytes_per_second}.0")));
    }
    settings
}

fn client(rng: &mut Random) -> ClientPlan {
    ClientPlan {
        depth: [1, 1, 3, 5, 20][rng.below(5) as usize],
        pace_us_max: [300, 3_000, 10_000, 30_000][rng.below(4) as usize],
        drops_per_thousand: [0, 0, 5, 20][rng.below(4) as usize],
        pauses_per_thousand: [0, 0, 10][rng.below(3) as usize],
        group: None,
    }
}

/// Draws groups and their members. They subscribe only to topics that are never deleted.
fn groups(
    rng: &mut Random,
    topics: &[TopicHistory],
    is_synced: bool,
    may_roll_back: bool,
) -> (Vec<GroupHistory>, Vec<ClientPlan>) {
    let (mut groups, mut members) = (Vec::new(), Vec::new());
    for number in 0..rng.below(3) as usize {
        let consumed = topics.iter().enumerate().filter(|(_, topic)| !topic.may_be_deleted);
        let tps = consumed.flat_map(|(topic, plan)| {
            (0..plan.partitions.len()).map(move |partition| (topic, partition))
        });
        groups.push(GroupHistory {
            name: format!("group{number}"),
            tps: tps.collect(),
            is_synced,
            may_roll_back,
            ..GroupHistory::default()
        });
        members.extend((0..1 + rng.below(3)).map(|_| ClientPlan {
            depth: 1,
            group: Some(number),
            pace_us_max: [3_000, 30_000][rng.below(2) as usize],
            ..client(rng)
        }));
    }
    (groups, members)
}

fn topics(rng: &mut Random, has_all_apis: bool) -> Vec<TopicHistory> {
    let count = 1 + rng.below(4);
    (0..count).map(|number| topic(rng, number, has_all_apis)).collect()
}

fn topic(rng: &mut Random, number: u64, has_all_apis: bool) -> TopicHistory {
    let is_synced = rng.chance(60);
    let mut configs = Vec::new();
    if is_synced {
        configs.push(("flush.messages", "1".to_owned()));
    }
    if rng.chance(40) {
        configs.push(("segment.ms", (20 + rng.below(300)).to_string()));
    }
    let mut partition = PartitionHistory { is_synced, ..PartitionHistory::default() };
    if has_all_apis && rng.chance(30) {
        configs.push(("internal.segment.bytes", (90_000 + rng.below(60_000)).to_string()));
    }
    if has_all_apis && is_synced && rng.chance(35) {
        partition.is_compacted = true;
        let ratio = rng.below(60) as f64 / 100.0;
        configs.push(("cleanup.policy", "compact".to_owned()));
        configs.push(("min.cleanable.dirty.ratio", ratio.to_string()));
        partition.keeps_tombstones = rng.chance(50);
        let retention_ms = rng.below(300);
        let retention_ms = if partition.keeps_tombstones { DAY_MS } else { retention_ms };
        configs.push(("delete.retention.ms", retention_ms.to_string()));
        configs.push(("file.delete.delay.ms", rng.below(200).to_string()));
        if !configs.iter().any(|(name, _)| *name == "segment.ms") {
            configs.push(("segment.ms", (5 + rng.below(100)).to_string()));
        }
    } else if has_all_apis && rng.chance(25) {
        configs.push(("file.delete.delay.ms", rng.below(200).to_string()));
        partition.start_max = i64::MAX;
        if rng.chance(70) {
            let bytes = rng.below(60_000);
            configs.push(("retention.bytes", bytes.to_string()));
            partition.retention_bytes = Some(bytes);
        } else {
            // Record timestamps are within the first 100 s of simulated time.
            configs.push(("retention.ms", (1_000 + rng.below(600_000)).to_string()));
        }
    }
    let may_delete_records = partition.start_max > 0 || rng.chance(50);
    let deletes_records = has_all_apis && may_delete_records && !partition.is_compacted;
    TopicHistory {
        deletes_records,
        name: format!("topic{number}"),
        may_be_deleted: has_all_apis && number > 0 && rng.chance(50),
        configs,
        partitions: vec![partition; 1 + rng.below(4) as usize],
        ..TopicHistory::default()
    }
}
