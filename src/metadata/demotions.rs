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
    /// It is unhealthy, but still replicates.
    Impaired,
    /// It is unhealthy, and does not.
    Stalled,
}

/// An unhealthy broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Demotion {
    /// Its id.
    pub broker: NodeId,
    /// The entry applies only to the process with this broker epoch.
    pub epoch: i64,
    /// False if the controller only reports it.
    pub is_enforced: bool,
    /// The kind of fault.
    pub cause: Cause,
    /// The affected log directories. Without any, it is the whole broker.
    pub directories: Vec<Uuid>,
    /// For how long it must be healthy to return.
    pub healthy_period: Duration,
    /// The measurements, as a clause.
    pub evidence: String,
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
        matches!(self, Self::Followers | Self::Listener | Self::Slow)
    }

    /// Its name in records, logs and metric labels.
    pub fn name(self) -> &'static str {
        Self::NAMES[self as usize].1
    }
}

impl Demotion {
    /// The stored list, which is empty without entries.
    pub fn encode_all<'a>(controller_epoch: i32, all: impl Iterator<Item = &'a Self>) -> String {
        let entries = String::from_iter(all.take(DEMOTIONS_MAX).map(Self::encode));
        if entries.is_empty() { entries } else { format!("{controller_epoch}{entries}") }
    }

    fn encode(&self) -> String {
        let Self { broker, epoch, evidence, .. } = self;
        let state = if self.is_enforced { "demoted" } else { "reported" };
        let directories = Vec::from_iter(self.directories.iter().map(Uuid::to_string)).join("/");
        let (cause, seconds) = (self.cause.name(), self.healthy_period.as_secs());
        let evidence = printable(evidence);
        format!(",{broker}:{epoch}:{state}:{cause}:{directories}:{seconds}:{evidence}")
    }

    pub(crate) fn parse(entry: &str) -> Option<Self> {
        let fields = Vec::from_iter(entry.splitn(7, ':'));
        let [broker, epoch, state, cause, directories, seconds, evidence] = fields[..] else {
            return None;
        };
        let directories = directories.split_terminator('/').take(DEMOTED_DIRECTORIES_MAX);
        Some(Self {
            broker: NodeId(broker.parse().ok()?),
            epoch: epoch.parse().ok()?,
            is_enforced: state == "demoted",
            cause: Cause::NAMES.iter().find(|it| it.1 == cause)?.0,
            directories: directories.map(|it| it.parse().ok()).collect::<Option<_>>()?,
            healthy_period: Duration::from_secs(seconds.parse::<u16>().ok()?.into()),
            evidence: printable(evidence),
        })
    }
}

impl fmt::Display for Demotion {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = match (self.is_enforced, self.directories.is_empty()) {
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
    fn the_longest_list_fits_into_a_config_value() {
        let it = Demotion {
            broker: NodeId(i32::MAX),
            epoch: i64::MAX,
            is_enforced: false,
            cause: Cause::Followers,
            directories: vec![Uuid::ZERO; DEMOTED_DIRECTORIES_MAX],
            healthy_period: Duration::from_secs(u16::MAX.into()),
            evidence: "€".repeat(1_000),
        };
        assert!(Demotion::encode_all(i32::MAX, std::iter::repeat(&it)).len() < 32_767);
    }
}
