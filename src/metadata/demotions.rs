//! The controller's verdict on an unhealthy broker, and its stored form (decision 0088).

use std::fmt;

use base::{Duration, NodeId, Uuid};

/// The subscription in which the controller lists the unhealthy brokers.
pub const DEMOTIONS_RESOURCE: &str = "__corelane_demotions";
/// Keeps the list below the size limit of a config value.
pub const DEMOTIONS_MAX: usize = 90;
/// With more unhealthy directories, the whole broker is demoted.
pub const DEMOTED_DIRECTORIES_MAX: usize = 2;
const EVIDENCE_BYTES_MAX: usize = 200;
const LISTENER_BYTES_MAX: usize = 64;

/// The reason why a broker is unhealthy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// Neither the controller nor its peers hear from it.
    Silent,
    /// A data shard does not respond.
    Shard,
    /// A log directory makes no progress.
    Disk,
    /// It cannot write its metadata log.
    Metadata,
    /// It cannot reach its leaders.
    Leaders,
    /// Its followers cannot reach it.
    Followers,
    /// A listener accepts no connections.
    Listener,
    /// It acknowledges records much later than before, and than others.
    Slow,
}

/// The fitness of a replica, from best to worst. Elections take the best one in the ISR, and an
/// unhealthy one stays outside an ISR that has enough better members.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rank {
    /// It is not demoted.
    Healthy,
    /// An operator has demoted it.
    InMaintenance,
    /// Clients may be unable to reach it. It stays in its ISRs.
    Unreachable,
    /// It is unhealthy, but still replicates.
    Impaired,
    /// It is unhealthy, and does not.
    Stalled,
}

/// What the controller does about an unhealthy broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Remedy {
    /// It only names the broker.
    Report,
    /// It only names the broker, because an operator has lifted the demotion.
    Lifted,
    /// It moves the broker's leaders, but keeps it in its ISRs.
    MoveLeaders,
    /// It also removes the broker from the ISRs that can spare it.
    Demote,
}

/// What a node that has not seen the fault begin must know to test whether it has ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Retest {
    /// How long the acknowledgements of a slow broker used to take.
    UsualTime(Duration),
    /// The name of the listener that other brokers used to reach.
    Listener(String),
}

/// An unhealthy broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Demotion {
    /// Its id.
    pub broker: NodeId,
    /// The entry applies only to the process with this broker epoch.
    pub epoch: i64,
    /// What the controller does about it.
    pub remedy: Remedy,
    /// The kind of fault.
    pub cause: Cause,
    /// The affected log directories. Without any, it is the whole broker.
    pub directories: Vec<Uuid>,
    /// For how long it must be healthy to return.
    pub healthy_period: Duration,
    /// The measurements, as a clause.
    pub evidence: String,
    /// Only some causes need one.
    pub retest: Option<Retest>,
}

impl Cause {
    const NAMES: [(Self, &str); 8] = [
        (Self::Silent, "silent"),
        (Self::Shard, "shard"),
        (Self::Disk, "disk"),
        (Self::Metadata, "metadata"),
        (Self::Leaders, "leaders"),
        (Self::Followers, "followers"),
        (Self::Listener, "listener"),
        (Self::Slow, "slow"),
    ];

    /// Whether such a broker still acknowledges records, so that it can replace another in an ISR.
    pub fn replicates(self) -> bool {
        self.rank() < Rank::Stalled
    }

    /// The fitness of a replica with this fault.
    pub fn rank(self) -> Rank {
        match self {
            Self::Listener => Rank::Unreachable,
            Self::Followers | Self::Slow => Rank::Impaired,
            Self::Silent | Self::Shard | Self::Disk | Self::Metadata | Self::Leaders => {
                Rank::Stalled
            }
        }
    }

    /// The remedy that fits it.
    pub fn remedy(self) -> Remedy {
        if self.rank() < Rank::Impaired { Remedy::MoveLeaders } else { Remedy::Demote }
    }

    /// Its name in records, logs and metric labels.
    pub fn name(self) -> &'static str {
        Self::NAMES[self as usize].1
    }
}

impl Remedy {
    const NAMES: [(Self, &str); 4] = [
        (Self::Report, "reported"),
        (Self::Lifted, "lifted"),
        (Self::MoveLeaders, "drained"),
        (Self::Demote, "demoted"),
    ];
}

impl Retest {
    /// It is stored as an entry of its own, after that of the broker's demotion.
    fn encode(&self, broker: NodeId) -> String {
        match self {
            Self::UsualTime(time) => {
                format!(",{broker}:usual:{}", u32::try_from(time.as_millis()).unwrap_or(u32::MAX))
            }
            Self::Listener(name) if name.len() > LISTENER_BYTES_MAX => String::new(),
            Self::Listener(name) => format!(",{broker}:listener:{}", printable(name)),
        }
    }

    pub(crate) fn parse(entry: &str) -> Option<(NodeId, Self)> {
        let (broker, rest) = entry.split_once(':')?;
        let retest = match rest.split_once(':')? {
            ("usual", ms) => Self::UsualTime(Duration::from_millis(ms.parse::<u32>().ok()?.into())),
            ("listener", name) => Self::Listener(name.to_owned()),
            _ => return None,
        };
        Some((NodeId(broker.parse().ok()?), retest))
    }
}

impl Demotion {
    /// Whether the broker was found slow. The cause may have become a worse one since.
    pub fn was_slow(&self) -> bool {
        matches!(self.retest, Some(Retest::UsualTime(_)))
    }

    /// False if the controller only names the broker.
    pub fn is_enforced(&self) -> bool {
        matches!(self.remedy, Remedy::MoveLeaders | Remedy::Demote)
    }

    /// The stored list, which is empty without entries.
    pub fn encode_all<'a>(controller_epoch: i32, all: impl Iterator<Item = &'a Self>) -> String {
        let entries = String::from_iter(all.take(DEMOTIONS_MAX).map(Self::encode));
        if entries.is_empty() { entries } else { format!("{controller_epoch}{entries}") }
    }

    fn encode(&self) -> String {
        let Self { broker, epoch, evidence, .. } = self;
        let (_, state) = Remedy::NAMES[self.remedy as usize];
        let directories = Vec::from_iter(self.directories.iter().map(Uuid::to_string)).join("/");
        let (cause, seconds) = (self.cause.name(), self.healthy_period.as_secs());
        let evidence = printable(evidence);
        let retest = self.retest.as_ref().map(|it| it.encode(*broker)).unwrap_or_default();
        format!(",{broker}:{epoch}:{state}:{cause}:{directories}:{seconds}:{evidence}{retest}")
    }

    pub(crate) fn parse(entry: &str) -> Option<Self> {
        let fields = Vec::from_iter(entry.splitn(7, ':'));
        let [broker, epoch, state, cause, directories, seconds, evidence] = fields[..] else {
            return None;
        };
        let directories = directories.split_terminator('/').take(DEMOTED_DIRECTORIES_MAX);
        let remedy = Remedy::NAMES.iter().find(|(_, name)| *name == state);
        Some(Self {
            broker: NodeId(broker.parse().ok()?),
            epoch: epoch.parse().ok()?,
            remedy: remedy.map_or(Remedy::Report, |(remedy, _)| *remedy),
            cause: Cause::NAMES.iter().find(|it| it.1 == cause)?.0,
            directories: directories.map(|it| it.parse().ok()).collect::<Option<_>>()?,
            healthy_period: Duration::from_secs(seconds.parse::<u16>().ok()?.into()),
            evidence: printable(evidence),
            retest: None,
        })
    }
}

impl fmt::Display for Demotion {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = match (self.is_enforced(), self.directories.is_empty()) {
            (true, true) => "is demoted",
            (true, false) => "is partly demoted",
            (false, _) => "is unhealthy but not demoted",
        };
        write!(
            formatter,
            "broker {} {state} ({}): {}",
            self.broker,
            self.cause.name(),
            self.evidence
        )
    }
}

/// Evidence contains paths and listener names, and a comma would end the entry.
fn printable(text: &str) -> String {
    let text = &text[..text.floor_char_boundary(EVIDENCE_BYTES_MAX)];
    text.replace(|it: char| it == ',' || it.is_control(), "?")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_matches_its_stored_text() {
        let stored = "2:17:demoted:disk:AAAAAAAAAAAAAAAAAAAAAA:20:/a:b??c has stalled";
        let mut it = Demotion::parse(stored).unwrap();
        assert_eq!((it.epoch, it.cause, it.healthy_period.as_secs()), (17, Cause::Disk, 20));
        assert_eq!(it.to_string(), "broker 2 is partly demoted (disk): /a:b??c has stalled");
        it.evidence = "/a:b,\x1bc has stalled".into();
        assert_eq!(Demotion::encode_all(5, [&it].into_iter()), format!("5,{stored}"));
        assert!(Cause::NAMES.iter().all(|(cause, name)| cause.name() == *name));
        for invalid in ["", "2:17:demoted:disk::20", "2:17:demoted:new::20:", "2:1::disk:x:20:"] {
            assert_eq!(Demotion::parse(invalid), None, "{invalid}");
        }
    }

    #[test]
    fn the_state_decides_whether_a_demotion_is_enforced() {
        for (state, is_enforced) in
            [("demoted", true), ("drained", true), ("lifted", false), ("reported", false)]
        {
            let stored = format!("2:17:{state}:listener::10:closed");
            let it = Demotion::parse(&stored).unwrap();
            assert_eq!(it.is_enforced(), is_enforced, "{state}");
            assert_eq!(it.encode(), format!(",{stored}"));
        }
    }

    #[test]
    fn a_retest_matches_its_stored_text_which_is_no_demotion() {
        for (stored, retest) in [
            ("2:usual:100", Retest::UsualTime(Duration::from_millis(100))),
            ("2:listener:A:B:C:D:E", Retest::Listener("A:B:C:D:E".into())),
        ] {
            assert_eq!(retest.encode(NodeId(2)), format!(",{stored}"));
            assert_eq!(Retest::parse(stored), Some((NodeId(2), retest)));
            assert_eq!(Demotion::parse(stored), None);
        }
    }

    #[test]
    fn the_longest_list_fits_into_a_config_value() {
        let mut it = Demotion {
            broker: NodeId(i32::MAX),
            epoch: i64::MAX,
            remedy: Remedy::Report,
            cause: Cause::Followers,
            directories: vec![Uuid::ZERO; DEMOTED_DIRECTORIES_MAX],
            healthy_period: Duration::from_secs(u16::MAX.into()),
            evidence: "€".repeat(1_000),
            retest: Some(Retest::UsualTime(Duration::MAX)),
        };
        assert!(Demotion::encode_all(i32::MAX, std::iter::repeat(&it)).len() < 32_767);
        // A listener's demotion has no directories.
        it.directories.clear();
        it.retest = Some(Retest::Listener("L".repeat(LISTENER_BYTES_MAX)));
        assert!(Demotion::encode_all(i32::MAX, std::iter::repeat(&it)).len() < 32_767);
    }
}
