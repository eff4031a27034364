//! The rules of a cluster's health, for `check`, `cluster status`, the console and the balancer.

use base::{CompactSort, SortedMap, SortedSet};

use crate::findings::counted;
use crate::model::PartitionId;

/// A voter that has not caught up for longer counts as down.
pub const VOTER_LAG_MS_MAX: i64 = 5_000;
const EXAMPLES_MAX: usize = 3;

/// Ordered from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, strum::IntoStaticStr)]
#[strum(serialize_all = "lowercase")]
pub enum Health {
    /// Nothing is wrong.
    Healthy,
    /// Clients are served, with less redundancy than intended.
    Degraded,
    /// Some reads, writes or metadata changes are refused.
    Unavailable,
}

/// The worst condition of a partition. Worse ones are ordered first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Condition {
    /// It has no reachable leader.
    Offline,
    /// It refuses writes with `acks=all`.
    UnderMinIsr,
    /// It has fewer in-sync replicas than its replication factor.
    UnderReplicated,
}

/// The replicas of one partition, counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Replication {
    /// Whether it has a leader that is alive.
    pub has_leader: bool,
    /// All replicas, including those that a reassignment adds and removes.
    pub replicas: usize,
    /// Those that a reassignment adds.
    pub adding: usize,
    /// The members of the ISR whose broker is alive and whose log directory is online.
    pub in_sync: usize,
    /// `min.insync.replicas` on its leader.
    pub min_isr: usize,
}

/// A log directory of a broker.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogDir {
    /// Its entry in `log.dirs`.
    pub path: String,
    /// If not, it stores nothing.
    pub is_online: bool,
    /// Whether it takes no records for lack of space.
    pub is_full: bool,
    /// Whether it takes no new replicas.
    pub is_cordoned: bool,
    /// The size of its volume.
    pub total_bytes: Option<u64>,
    /// The free space of its volume.
    pub usable_bytes: Option<u64>,
    /// The size of its replicas, future ones included.
    pub size_bytes: u64,
    /// The number of those.
    pub replicas: usize,
    /// Its current replicas if it is full, and otherwise none.
    pub blocked: SortedSet<PartitionId>,
    /// Its replicas with corrupt or missing records.
    pub damaged: SortedSet<PartitionId>,
}

/// A broker that is registered or has replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BrokerHealth {
    /// It is unfenced, and has these directories as far as they are known.
    Up(Vec<LogDir>),
    /// It is unfenced, but a request has failed with this message.
    Unreachable(String),
    /// It is fenced or not registered.
    Down,
}

/// The metadata quorum.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum QuorumHealth {
    /// It has a leader, and these voters are down or lagging.
    Led(Vec<i32>),
    /// No leader has responded, for this reason.
    Leaderless(String),
    /// It was not examined, or the cluster does not use KRaft.
    #[default]
    Unknown,
}

/// The brokers and controllers, by which the partitions are judged.
#[derive(Clone, Debug, Default)]
pub struct Nodes {
    /// By node id.
    pub brokers: SortedMap<i32, BrokerHealth>,
    /// The controllers.
    pub quorum: QuorumHealth,
    /// The nodes whose clocks disagree with the others, and the milliseconds that each is ahead.
    pub clock_skews: SortedMap<i32, i64>,
    /// The controller's description of each broker that it finds unhealthy.
    pub unhealthy: Vec<String>,
}

/// The kinds of problems. The most urgent are ordered first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    NoController,
    Offline,
    UnderMinIsr,
    FullLeader,
    UnhealthyBroker,
    UnreachableBroker,
    OfflineDirectory,
    FullDirectory,
    DamagedReplica,
    UnderReplicated,
    DownBroker,
    LaggingVoter,
    WrongClock,
}

/// Something that is wrong with a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    kind: Kind,
    /// One line that names the affected nodes or partitions.
    pub message: String,
}

/// The verdict on a cluster.
#[derive(Clone, Debug, Default)]
pub struct Assessment {
    /// The more severe ones come first.
    pub problems: Vec<Problem>,
    partitions: SortedMap<Kind, usize>,
}

/// The number of some partitions, and the first names. Those of users' topics come first.
#[derive(Default)]
struct Examples {
    count: usize,
    own: Vec<String>,
    internal: Vec<String>,
}

impl Health {
    /// The name in lower case.
    pub fn name(self) -> &'static str {
        self.into()
    }
}

impl Replication {
    /// The ISR size that `acks=all` needs. The leader caps it at the number of all replicas, so a
    /// reassignment can raise it before the new replicas are in sync.
    pub fn required(self) -> usize {
        self.min_isr.min(self.replicas).max(1)
    }

    /// Whether it accepts writes with `acks=all`.
    pub fn is_writable(self) -> bool {
        self.has_leader && self.in_sync >= self.required()
    }

    /// Replicas that a reassignment adds are not expected in the ISR.
    pub fn is_under_replicated(self) -> bool {
        self.in_sync + self.adding < self.replicas
    }

    /// `None` if it is healthy.
    pub fn condition(self) -> Option<Condition> {
        if !self.has_leader {
            Some(Condition::Offline)
        } else if !self.is_writable() {
            Some(Condition::UnderMinIsr)
        } else {
            self.is_under_replicated().then_some(Condition::UnderReplicated)
        }
    }
}

impl Nodes {
    /// For a caller that has only the metadata, and takes these brokers to be up.
    pub fn of_unfenced(brokers: Vec<i32>) -> Self {
        let brokers = brokers.into_iter().map(|id| (id, BrokerHealth::Up(Vec::new())));
        Self { brokers: brokers.collect(), ..Self::default() }
    }

    /// Counts a partition's replicas. `online_isr` omits those in offline directories. A dead
    /// broker stays in the ISR until it is fenced, which never happens without a quorum.
    pub fn replication(
        &self,
        leader: i32,
        online_isr: impl Iterator<Item = i32>,
        replicas: usize,
        adding: usize,
        min_isr: usize,
    ) -> Replication {
        let (mut has_leader, mut in_sync) = (false, 0);
        for id in online_isr.filter(|id| matches!(self.brokers.get(id), Some(BrokerHealth::Up(_))))
        {
            has_leader |= id == leader;
            in_sync += 1;
        }
        Replication { has_leader, replicas, adding, in_sync, min_isr }
    }

    /// Judges the nodes and these partitions, each with its topic, index and leader.
    pub fn assess<'a>(
        &self,
        partitions: impl Iterator<Item = (&'a str, i32, i32, Replication)>,
    ) -> Assessment {
        let mut affected = SortedMap::<Kind, Examples>::new();
        for (topic, index, leader, replication) in partitions {
            let condition = replication.condition().map(Kind::from);
            let full = self.is_blocked(leader, topic, index).then_some(Kind::FullLeader);
            for kind in condition.into_iter().chain(full) {
                affected.entry(kind).or_default().add(topic, index);
            }
        }
        let mut problems = self.problems();
        problems.extend(affected.iter().map(|(kind, examples)| examples.problem(*kind)));
        problems.compact_sort_by(|a, b| b.severity().cmp(&a.severity()));
        let partitions = affected.into_iter().map(|(kind, it)| (kind, it.count)).collect();
        Assessment { problems, partitions }
    }

    fn is_blocked(&self, broker: i32, topic: &str, index: i32) -> bool {
        let Some(BrokerHealth::Up(directories)) = self.brokers.get(&broker) else { return false };
        directories.iter().any(|it| it.is_full && it.blocked.contains(&(topic.into(), index)))
    }

    fn problems(&self) -> Vec<Problem> {
        let mut problems = Vec::new();
        let mut add = |kind, message| problems.push(Problem { kind, message });
        self.unhealthy.iter().for_each(|it| add(Kind::UnhealthyBroker, it.clone()));
        match &self.quorum {
            QuorumHealth::Led(lagging) => {
                for id in lagging {
                    add(Kind::LaggingVoter, format!("controller {id} is down or lagging"));
                }
            }
            QuorumHealth::Leaderless(cause) => {
                add(Kind::NoController, format!("no active controller: {cause}"));
            }
            QuorumHealth::Unknown => {}
        }
        for (id, broker) in &self.brokers {
            match broker {
                BrokerHealth::Up(directories) => {
                    let mut damaged = Examples::default();
                    for (topic, index) in directories.iter().flat_map(|it| &it.damaged) {
                        damaged.add(topic, *index);
                    }
                    if damaged.count > 0 {
                        let Problem { kind, message } = damaged.problem(Kind::DamagedReplica);
                        add(kind, format!("broker {id} has {message}"));
                    }
                    for it in directories.iter().filter(|it| !it.is_online || it.is_full) {
                        let (kind, state) = match it.is_online {
                            true => (Kind::FullDirectory, "full"),
                            false => (Kind::OfflineDirectory, "offline"),
                        };
                        add(kind, format!("log directory {} of broker {id} is {state}", it.path));
                    }
                }
                BrokerHealth::Unreachable(message) => add(Kind::UnreachableBroker, message.clone()),
                BrokerHealth::Down => add(Kind::DownBroker, format!("broker {id} is down")),
            }
        }
        for (id, ahead_ms) in &self.clock_skews {
            let side = if *ahead_ms < 0 { "behind" } else { "ahead of" };
            let seconds = (ahead_ms.unsigned_abs() + 500) / 1_000;
            add(
                Kind::WrongClock,
                format!("the clock of node {id} is {seconds} s {side} the others"),
            );
        }
        problems
    }
}

impl Problem {
    /// The health of a cluster that has only this problem.
    pub fn severity(&self) -> Health {
        if self.kind <= Kind::FullLeader { Health::Unavailable } else { Health::Degraded }
    }
}

impl Assessment {
    /// The severity of the worst problem.
    pub fn health(&self) -> Health {
        self.most_urgent().map_or(Health::Healthy, Problem::severity)
    }

    /// The problem to show if there is room for only one.
    pub fn most_urgent(&self) -> Option<&Problem> {
        self.problems.iter().min_by_key(|it| it.kind)
    }

    /// The number of partitions whose worst condition this is.
    pub fn count(&self, condition: Condition) -> usize {
        self.partitions.get(&condition.into()).copied().unwrap_or(0)
    }

    /// A few words for all problems of the same kind as this one.
    pub fn summary(&self, problem: &Problem) -> String {
        let count = self.problems.iter().filter(|it| it.kind == problem.kind).count();
        match problem.kind {
            Kind::NoController => "No quorum leader".to_owned(),
            Kind::Offline => "Offline partitions".to_owned(),
            Kind::UnderMinIsr => "Below min ISR".to_owned(),
            Kind::FullLeader => "Writes refused".to_owned(),
            Kind::UnhealthyBroker => format!("{count} unhealthy"),
            Kind::UnreachableBroker => format!("{count} unreachable"),
            Kind::OfflineDirectory => "Log directory offline".to_owned(),
            Kind::FullDirectory => "Log directory full".to_owned(),
            Kind::UnderReplicated => "Under-replicated".to_owned(),
            Kind::DamagedReplica => "Damaged replicas".to_owned(),
            Kind::DownBroker => format!("{count} down"),
            Kind::LaggingVoter => "Controller down".to_owned(),
            Kind::WrongClock => "Clocks disagree".to_owned(),
        }
    }
}

impl From<Condition> for Kind {
    fn from(condition: Condition) -> Self {
        match condition {
            Condition::Offline => Self::Offline,
            Condition::UnderMinIsr => Self::UnderMinIsr,
            Condition::UnderReplicated => Self::UnderReplicated,
        }
    }
}

impl Examples {
    fn add(&mut self, topic: &str, index: i32) {
        self.count += 1;
        let names = if topic.starts_with("__") { &mut self.internal } else { &mut self.own };
        if names.len() < EXAMPLES_MAX {
            names.push(format!("{topic}-{index}"));
        }
    }

    fn problem(&self, kind: Kind) -> Problem {
        let state = match kind {
            Kind::Offline => "without a reachable leader",
            Kind::UnderMinIsr => "below min.insync.replicas",
            Kind::FullLeader => "with a leader on a full disk",
            Kind::DamagedReplica => "with a damaged log",
            _ => "under-replicated",
        };
        let names = self.own.iter().chain(&self.internal).take(EXAMPLES_MAX);
        let names = Vec::from_iter(names.map(String::as_str)).join(", ");
        let more = if self.count > EXAMPLES_MAX { ", ..." } else { "" };
        let partitions = counted(self.count as u64, "partition");
        Problem { kind, message: format!("{partitions} {state}: {names}{more}") }
    }
}

#[cfg(test)]
mod tests {
    use super::Condition::{Offline, UnderMinIsr, UnderReplicated};
    use super::*;

    /// Brokers 1 to 3 are up, 4 is unreachable and 5 is down.
    fn nodes() -> Nodes {
        let mut brokers = SortedMap::from([1, 2, 3].map(|id| (id, BrokerHealth::Up(Vec::new()))));
        brokers.insert(4, BrokerHealth::Unreachable("broker 4: refused".to_owned()));
        brokers.insert(5, BrokerHealth::Down);
        Nodes { brokers, quorum: QuorumHealth::Led(Vec::new()), ..Nodes::default() }
    }

    #[test]
    fn a_partition_has_its_worst_condition() {
        for (leader, isr, replicas, adding, expected) in [
            (1, &[1, 2, 3][..], 3, 0, None),
            (1, &[1, 2], 3, 1, None),
            (1, &[1, 2], 3, 0, Some(UnderReplicated)),
            (1, &[1, 2, 4], 3, 0, Some(UnderReplicated)),
            (1, &[1], 3, 0, Some(UnderMinIsr)),
            (1, &[1, 4, 5], 3, 0, Some(UnderMinIsr)),
            // A single replica accepts writes, but not while it moves.
            (1, &[1], 1, 0, None),
            (1, &[1], 2, 1, Some(UnderMinIsr)),
            (-1, &[1], 3, 0, Some(Offline)),
            (4, &[1, 2, 4], 3, 0, Some(Offline)),
            // The leader's directory has failed.
            (3, &[1, 2], 3, 0, Some(Offline)),
        ] {
            let it = nodes().replication(leader, isr.iter().copied(), replicas, adding, 2);
            assert_eq!(it.condition(), expected, "{it:?}");
        }
    }

    #[test]
    fn a_full_disk_degrades_a_cluster_and_makes_the_partitions_led_there_unavailable() {
        let blocked = [("t".into(), 0)].into();
        let (path, defaults) = ("/d".to_owned(), LogDir::default());
        let full = LogDir { path, is_online: true, is_full: true, blocked, ..defaults };
        let mut nodes = nodes();
        nodes.brokers.retain(|id, _| *id <= 2);
        nodes.brokers.insert(1, BrokerHealth::Up(vec![full]));
        let verdict = |index, leader| {
            let replication = nodes.replication(leader, [1, 2].into_iter(), 2, 0, 1);
            let it = nodes.assess([("t", index, leader, replication)].into_iter());
            (it.health(), it.problems[0].message.clone())
        };
        let degraded = (Health::Degraded, "log directory /d of broker 1 is full".to_owned());
        assert_eq!([verdict(0, 2), verdict(1, 1)], [degraded.clone(), degraded]);
        let message = "1 partition with a leader on a full disk: t-0".to_owned();
        assert_eq!(verdict(0, 1), (Health::Unavailable, message));
    }

    #[test]
    fn problems_are_ordered_by_severity_and_name_a_few_partitions() {
        let nodes = Nodes { quorum: QuorumHealth::Led(vec![9]), ..nodes() };
        let offline = nodes.replication(5, [5].into_iter(), 1, 0, 1);
        let names = [("__internal", 0), ("__internal", 1), ("t", 0), ("t", 1)];
        let it = nodes.assess(names.into_iter().map(|(topic, index)| (topic, index, 5, offline)));
        let messages = Vec::from_iter(it.problems.iter().map(|it| &*it.message));
        let expected = [
            "4 partitions without a reachable leader: t-0, t-1, __internal-0, ...",
            "controller 9 is down or lagging",
            "broker 4: refused",
            "broker 5 is down",
        ];
        assert_eq!((&messages[..], it.count(Offline)), (&expected[..], 4));
        let it = nodes.assess(std::iter::empty());
        assert_eq!(it.summary(it.most_urgent().unwrap()), "1 unreachable");
    }
}
