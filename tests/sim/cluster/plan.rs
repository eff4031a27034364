//! Draws a cluster's nodes, topics, settings and fault rates from a seed.

mod balance;
mod crowds;
mod damage;
mod degraded;
mod groups;
mod restarts;
mod storage;

use base::{Duration, Random};
use clap::ValueEnum;
use sim_driver::FaultPlan;

pub(crate) use self::degraded::ZONES;
pub(crate) use self::groups::GroupSettings;
use crate::cluster::limits::{self, pick};
use crate::node::{FIRST_DIRECTORY, NodeLimits, NodeSpec, RealNode};

/// The partitions of each topic of the transactional and group workloads, internal ones included.
pub(crate) const WORKLOAD_PARTITIONS: i32 = 3;
pub(crate) const TRANSACTION_VERSION: &str = "transaction.version";

/// What a seed concentrates on. Independent random faults almost never line up into the longer
/// sequences, so a share of the seeds aims at each.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Focus {
    /// Random faults from the first moment, with few clients.
    Faults,
    /// Random faults under bursts of up to hundreds of clients.
    FaultsUnderLoad,
    /// Hundreds of clients and no fault but short pauses: no error is allowed.
    Overload,
    /// Leadership moves while replication and metadata connections are delayed.
    Failover,
    /// Followers stop for longer than `replica.lag.time.max.ms`.
    StalledFollowers,
    /// Admin requests pile up while a majority of the controllers is away.
    QuorumLoss,
    /// Transactional applications under random faults. It has a seed space of its own.
    #[value(skip)]
    Transactions,
    /// Consumer, streams and share groups under random faults, also with its own seeds.
    #[value(skip)]
    Groups,
    /// Storage events combined with replication, also with its own seeds.
    #[value(skip)]
    Storage,
    /// Storage events combined with replication, with tiered storage instead of compaction.
    #[value(skip)]
    Tiering,
    /// Storage events on logs that are synced through journals.
    #[value(skip)]
    Journal,
    /// Continuous balancing while brokers come and go, also with its own seeds.
    #[value(skip)]
    Balance,
    /// All nodes ask for a safe stop at once, also with its own seeds.
    #[value(skip)]
    Restarts,
    /// Bad disks, wrong clocks and restored brokers, also with its own seeds.
    #[value(skip)]
    Damage,
    /// Many consumers read and seek in the old records of healthy brokers, also with its own seeds.
    #[value(skip)]
    Crowds,
    /// One broker is sick but has not exited, or all restart in turn, also with its own seeds.
    #[value(skip)]
    Degraded,
    /// The clusters of `Degraded` without a sick broker, so that any demotion is a failure.
    #[value(skip)]
    Healthy,
    /// The clusters of `Degraded` with several faults, once with demotions and once with reports
    /// only.
    #[value(skip)]
    Paired,
}

impl Focus {
    /// The focus of a `--cluster` seed. Any ten consecutive seeds cover all values of `--focus`.
    pub fn of(seed: u64) -> Self {
        match seed % 10 {
            0..4 => Self::Faults,
            4 => Self::FaultsUnderLoad,
            5 => Self::Overload,
            6 | 7 => Self::Failover,
            8 => Self::StalledFollowers,
            _ => Self::QuorumLoss,
        }
    }

    fn has_random_faults(self) -> bool {
        matches!(self, Self::Faults | Self::FaultsUnderLoad | Self::Transactions | Self::Groups)
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct TopicPlan {
    pub(crate) partitions: usize,
    pub(crate) replicas: i16,
    pub(crate) min_isr: usize,
    /// Whether `flush.messages` is 1, as it must be in a run with power losses.
    pub(crate) is_synced: bool,
    /// The size of every record, if all batches are alike. A refilled file then has its batch
    /// boundaries where the old ones were, so that no checksum reveals a mix of the two.
    pub(crate) record_bytes: Option<usize>,
    pub(crate) segment_bytes: u32,
}

#[derive(Clone, Debug)]
pub(crate) struct Plan {
    pub(crate) focus: Focus,
    pub(crate) members: Vec<NodeSpec>,
    pub(crate) topics: Vec<TopicPlan>,
    pub(crate) faults: FaultPlan,
    pub(crate) loses_power: bool,
    pub(crate) limits: NodeLimits,
    pub(crate) shard_move_interval: Option<Duration>,
    /// A bit for each node that does not stream.
    plain_nodes: u64,
    /// `replica.lag.time.max.ms`.
    pub(crate) replica_lag_max: Duration,
    pub(crate) groups: GroupSettings,
    /// `log.dirs` of every node.
    directories: &'static [&'static str],
    /// Settings of every node.
    settings: Vec<(&'static str, String)>,
    /// Feature levels at formatting that differ from the default.
    features: Vec<(String, i16)>,
}

impl Plan {
    pub(crate) fn draw(random: &Random, focus: Focus) -> Self {
        let mut rng = random.fork("cluster");
        let mut members = members(&mut rng, focus);
        let brokers = members.iter().filter(|member| member.is_broker).count();
        let loses_power = focus.has_random_faults() && rng.chance(40);
        let topics = (0..1 + rng.below(3)).map(|_| topic(&mut rng, focus, brokers, loses_power));
        let topics = topics.collect();
        let mut faults = match rng.chance(if focus.has_random_faults() { 40 } else { 70 }) {
            true => FaultPlan::fault_free(),
            false => FaultPlan::randomized(&mut random.fork("faults")),
        };
        faults.network.window_bytes = pick(&mut rng, &[4 << 10, 64 << 10, 512 << 10]);
        let mut settings = limits::settings(&mut random.fork("settings"), focus == Focus::Overload);
        let lag_ms = if focus == Focus::Overload {
            faults.network.resets_per_million = 0;
            30_000
        } else {
            limits::add_distance(random, &mut faults);
            settings.extend(timeouts(&mut rng, focus));
            500 + rng.below(5_000)
        };
        settings.extend([
            ("replica.lag.time.max.ms", lag_ms.to_string()),
            ("offsets.topic.replication.factor", brokers.min(3).to_string()),
            ("min.insync.replicas", brokers.min(2).to_string()),
        ]);
        let mut features = Vec::new();
        let groups = GroupSettings::draw(&mut random.fork("group settings"));
        if focus == Focus::Transactions {
            let own = transaction_settings(&mut rng);
            settings.extend(coordinator_settings(own, &mut rng));
            features.push((TRANSACTION_VERSION.to_owned(), pick(&mut rng, &[0, 1, 2, 2])));
        } else if focus == Focus::Groups {
            let own = groups.broker_settings(&mut rng);
            settings.extend(coordinator_settings(own, &mut rng));
        } else {
            settings.push(("offsets.topic.num.partitions", "1".to_owned()));
        }
        let mut limits = limits::of_node(&mut random.fork("limits"));
        // Tiny slices of work would make bursts miss their deadlines.
        if matches!(focus, Focus::Faults | Focus::Transactions | Focus::Groups) {
            limits.tuning = limits::tuning(random);
            limits::enlarge_a_broker(random, &mut members);
        }
        let replica_lag_max = Duration::from_millis(lag_ms);
        Self {
            focus,
            members,
            topics,
            faults,
            loses_power,
            limits,
            shard_move_interval: limits::shard_move_interval(random),
            plain_nodes: limits::plain_nodes(random),
            replica_lag_max,
            groups,
            directories: &[FIRST_DIRECTORY],
            settings,
            features,
        }
    }

    /// The node with this number.
    pub(crate) fn node(&self, index: usize) -> RealNode {
        let streams = self.plain_nodes >> index & 1 == 0;
        let rack = self.has_zones().then(|| ("broker.rack", format!("zone{}", index % ZONES)));
        let streaming = ("corelane.replica.streaming.enable", streams.to_string());
        RealNode::new(
            &self.members,
            index,
            self.directories,
            self.settings.iter().cloned().chain([streaming]).chain(rack),
        )
        .with_limits(self.limits)
        .with_shard_moves(self.shard_move_interval)
        .with_features(self.features.clone())
    }

    /// The numbers of the controllers.
    pub(crate) fn controllers(&self) -> Vec<usize> {
        (0..self.members.len()).filter(|node| self.members[*node].is_controller).collect()
    }

    /// The numbers of the brokers.
    pub(crate) fn brokers(&self) -> Vec<usize> {
        (0..self.members.len()).filter(|node| self.members[*node].is_broker).collect()
    }
}

/// One, three or five controllers, with combined or separate brokers.
fn members(rng: &mut Random, focus: Focus) -> Vec<NodeSpec> {
    let controllers = [1, 3, 3, 3, 5][rng.below(5) as usize];
    let are_brokers = rng.chance(50);
    let others = if are_brokers { rng.below(2) } else { 1 + rng.below(3) };
    let brokers_min: u64 = if focus == Focus::Faults { 1 } else { 3 };
    let others = others.max(brokers_min.saturating_sub(if are_brokers { controllers } else { 0 }));
    let shards_max = pick(rng, &[2, 2, 4, 4, 16]);
    let mut member = |is_broker, is_controller| {
        let data_shards = if is_broker { 1 + rng.below(shards_max) as u16 } else { 0 };
        let cores = 1 + rng.below(u64::from(data_shards) + 1) as usize;
        NodeSpec { is_broker, is_controller, data_shards, cores }
    };
    let mut members: Vec<NodeSpec> = (0..controllers).map(|_| member(are_brokers, true)).collect();
    members.extend((0..others).map(|_| member(true, false)));
    members
}

fn topic(rng: &mut Random, focus: Focus, brokers: usize, loses_power: bool) -> TopicPlan {
    let replicas = match focus {
        Focus::Failover | Focus::Transactions | Focus::Groups => 3,
        Focus::StalledFollowers => pick(rng, &[2, 3]),
        _ => pick(rng, &[1, 2, 3, 3]).min(brokers),
    };
    let record_bytes = match focus {
        Focus::Failover => Some(pick(rng, &[2_000, 5_000, 9_000])),
        Focus::Faults => pick(rng, &[None, None, Some(100), Some(5_000)]),
        _ => pick(rng, &[None, Some(30), Some(100), Some(1_000)]),
    };
    TopicPlan {
        partitions: 1 + rng.below(3) as usize,
        replicas: replicas as i16,
        min_isr: replicas.min(2),
        is_synced: loses_power || rng.chance(10),
        record_bytes,
        segment_bytes: pick(rng, &[100_000, 1 << 30, 1 << 30]),
    }
}

/// Short timeouts, so that elections and fencing happen within a run.
fn timeouts(rng: &mut Random, focus: Focus) -> Vec<(&'static str, String)> {
    // Must exceed the 500 ms for which a quorum Fetch can be delayed.
    let fetch_timeout = 1_000 + rng.below(2_000);
    let heartbeat = 50 + rng.below(400);
    // With a long session, a stalled broker leaves the ISR without being fenced.
    let is_long = rng.chance(if focus.has_random_faults() { 10 } else { 70 });
    let session = heartbeat * 4 + rng.below(3_000) + if is_long { 10_000 } else { 0 };
    vec![
        ("controller.quorum.election.timeout.ms", (100 + rng.below(1_000)).to_string()),
        ("controller.quorum.fetch.timeout.ms", fetch_timeout.to_string()),
        ("controller.quorum.election.backoff.max.ms", (50 + rng.below(1_000)).to_string()),
        ("broker.heartbeat.interval.ms", heartbeat.to_string()),
        ("broker.session.timeout.ms", session.to_string()),
        ("replica.fetch.wait.max.ms", pick(rng, &[100, 500, 500]).to_string()),
        ("replica.fetch.backoff.ms", pick(rng, &[50, 200, 1_000]).to_string()),
    ]
}

fn transaction_settings(rng: &mut Random) -> Vec<(&'static str, i32)> {
    vec![
        ("transaction.state.log.num.partitions", WORKLOAD_PARTITIONS),
        ("transaction.abort.timed.out.transaction.cleanup.interval.ms", pick(rng, &[100, 1_000])),
    ]
}

/// Adds what every workload of coordinators needs.
fn coordinator_settings(
    mut settings: Vec<(&'static str, i32)>,
    rng: &mut Random,
) -> Vec<(&'static str, String)> {
    settings.push(("offsets.topic.num.partitions", WORKLOAD_PARTITIONS));
    if rng.chance(50) {
        // Coordinators then reload from compacted logs.
        settings.extend([("log.roll.ms", 1_500), ("log.cleaner.backoff.ms", 500)]);
    }
    settings.into_iter().map(|(name, value)| (name, value.to_string())).collect()
}
