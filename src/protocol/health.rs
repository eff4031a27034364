//! The tagged fields by which the controller learns of unhealthy brokers, and names them to clients
//! (decision 0088). Kafka and earlier releases ignore them, and send none.

use base::wire::{Reader, UnknownTags, Writer};
use base::{Duration, NodeId, Uuid};

use crate::extensions::{DEMOTIONS_TAG, HEALTH_TAG};
use crate::tagged_field::{add, array, find};

/// How often a broker takes its measurements.
pub const REPORT_INTERVAL: Duration = Duration::from_millis(500);
/// A peer that is this much later than it may be counts as silent.
pub const PEER_TIMEOUT: Duration = Duration::from_secs(2);
/// A disk or shard without progress for this long counts as stuck. Healthy disks pause for longer
/// than healthy networks.
pub const STALL_TIMEOUT: Duration = Duration::from_secs(5);
/// An observer that has not run for this long distrusts the waits that it has measured until then.
pub const OBSERVER_PAUSE: Duration = Duration::from_millis(1_500);
/// The entries that are written of each list.
const ENTRIES_MAX: usize = 1_024;

/// What a broker has measured. Durations travel as whole milliseconds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HealthReport {
    /// When its next report is due.
    pub interval: Duration,
    /// Its `replica.lag.time.max.ms` if the operator has set that, and otherwise zero.
    pub lag_time: Duration,
    /// Its static `min.insync.replicas`.
    pub min_isr: u32,
    /// Whether its shutdown has been requested.
    pub is_stopping: bool,
    /// Whether one of its cores has no idle time.
    pub is_saturated: bool,
    /// What its data shards receive and send, in KiB per second.
    pub traffic: u32,
    /// For how long a data shard has not responded.
    pub shard_stall: Duration,
    /// For how long its metadata log has waited for the disk.
    pub metadata_stall: Duration,
    /// Its log directories.
    pub directories: Vec<DirectoryProgress>,
    /// The brokers from which it fetches, and by how much their responses are overdue.
    pub leaders: Vec<(NodeId, Duration)>,
    /// The brokers that have had records to fetch from it.
    pub followers: Vec<AckTime>,
    /// The listeners of other brokers that it watches.
    pub listeners: Vec<ListenerProbe>,
}

/// The progress of one log directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DirectoryProgress {
    /// The directory id.
    pub id: Uuid,
    /// Its entry in `log.dirs`.
    pub path: String,
    /// For how long records have waited without any progress of the disk.
    pub stall: Duration,
}

/// How long the replicas in one log directory of a follower take to acknowledge records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct AckTime {
    /// The follower.
    pub node: NodeId,
    /// Its directory.
    pub directory: Uuid,
    /// The time from the leader's write.
    pub time: Duration,
    /// Whether the leader is still waiting.
    pub is_pending: bool,
    /// The time of the partition's fastest in-sync follower.
    pub fastest: Duration,
}

/// The attempts to connect to one listener of another broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListenerProbe {
    /// The broker.
    pub node: NodeId,
    /// The listener's name.
    pub name: String,
    /// For how long they have not succeeded.
    pub failure: Duration,
}

/// What the active controller does with reports.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DemotionMode {
    /// It wants none.
    #[default]
    Off,
    /// It names unhealthy brokers.
    Report,
    /// It also demotes them.
    Act,
}

/// A description of each unhealthy broker.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UnhealthyBrokers(pub Vec<String>);

impl HealthReport {
    /// `None` if the field is absent or invalid.
    pub fn read(tags: &UnknownTags) -> Option<Self> {
        let it = &mut find(tags, HEALTH_TAG, 4 * ENTRIES_MAX)?;
        Some(Self {
            interval: duration(it)?,
            lag_time: duration(it)?,
            min_isr: it.unsigned_varint().ok()?,
            is_stopping: it.bool().ok()?,
            is_saturated: it.bool().ok()?,
            traffic: it.unsigned_varint().ok()?,
            shard_stall: duration(it)?,
            metadata_stall: duration(it)?,
            directories: array(it, |it| {
                let id = it.uuid().ok()?;
                Some(DirectoryProgress { id, path: text(it)?, stall: duration(it)? })
            })?,
            leaders: array(it, |it| Some((NodeId(it.i32().ok()?), duration(it)?)))?,
            followers: array(it, |it| {
                Some(AckTime {
                    node: NodeId(it.i32().ok()?),
                    directory: it.uuid().ok()?,
                    time: duration(it)?,
                    is_pending: it.bool().ok()?,
                    fastest: duration(it)?,
                })
            })?,
            listeners: array(it, |it| {
                let node = NodeId(it.i32().ok()?);
                Some(ListenerProbe { node, name: text(it)?, failure: duration(it)? })
            })?,
        })
    }

    /// Adds the field to a heartbeat request.
    pub fn write(&self, tags: &mut UnknownTags) {
        let mut out = Writer::with_capacity(128 + 32 * self.followers.len());
        write_duration(&mut out, self.interval);
        write_duration(&mut out, self.lag_time);
        out.unsigned_varint(self.min_isr);
        out.bool(self.is_stopping);
        out.bool(self.is_saturated);
        out.unsigned_varint(self.traffic);
        write_duration(&mut out, self.shard_stall);
        write_duration(&mut out, self.metadata_stall);
        for it in begin_array(&mut out, &self.directories) {
            out.uuid(it.id);
            out.string(&it.path, true, "path");
            write_duration(&mut out, it.stall);
        }
        for (node, overdue) in begin_array(&mut out, &self.leaders) {
            out.i32(node.0);
            write_duration(&mut out, *overdue);
        }
        for it in begin_array(&mut out, &self.followers) {
            out.i32(it.node.0);
            out.uuid(it.directory);
            write_duration(&mut out, it.time);
            out.bool(it.is_pending);
            write_duration(&mut out, it.fastest);
        }
        for it in begin_array(&mut out, &self.listeners) {
            out.i32(it.node.0);
            out.string(&it.name, true, "listener");
            write_duration(&mut out, it.failure);
        }
        add(tags, HEALTH_TAG, out);
    }
}

impl DemotionMode {
    /// The mode in a heartbeat response.
    pub fn read(tags: &UnknownTags) -> Self {
        match find(tags, HEALTH_TAG, 0).and_then(|mut it| it.bool().ok()) {
            None => Self::Off,
            Some(false) => Self::Report,
            Some(true) => Self::Act,
        }
    }

    /// Adds the field to a heartbeat response, unless the mode is off.
    pub fn write(self, tags: &mut UnknownTags) {
        if self != Self::Off {
            let mut out = Writer::with_capacity(1);
            out.bool(self == Self::Act);
            add(tags, HEALTH_TAG, out);
        }
    }
}

impl UnhealthyBrokers {
    /// `None` if the field is absent or invalid. A request has an empty list.
    pub fn read(tags: &UnknownTags) -> Option<Self> {
        array(&mut find(tags, DEMOTIONS_TAG, ENTRIES_MAX)?, text).map(Self)
    }

    /// Adds the field to a DescribeQuorum request or response.
    pub fn write(&self, tags: &mut UnknownTags) {
        let mut out = Writer::with_capacity(1 + 256 * self.0.len());
        for it in begin_array(&mut out, &self.0) {
            out.string(it, true, "description");
        }
        add(tags, DEMOTIONS_TAG, out);
    }
}

fn duration(reader: &mut Reader) -> Option<Duration> {
    Some(Duration::from_millis(reader.unsigned_varint().ok()?.into()))
}

fn text(reader: &mut Reader) -> Option<String> {
    Some(reader.string(true, "text").ok()?.to_string())
}

fn write_duration(out: &mut Writer, duration: Duration) {
    out.unsigned_varint(duration.as_millis().try_into().unwrap_or(u32::MAX));
}

/// Writes the length, and returns the entries that must follow.
fn begin_array<'a, T>(out: &mut Writer, entries: &'a [T]) -> &'a [T] {
    let entries = entries.get(..ENTRIES_MAX).unwrap_or(entries);
    out.array(entries.len(), true, "entries");
    entries
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tagged_field::assert_writes;

    #[test]
    fn a_report_matches_its_stored_bytes_and_a_truncated_one_is_invalid() {
        let (ms, id) = (Duration::from_millis, Uuid::ZERO);
        let (node, time, fastest) = (NodeId(8), ms(9), ms(10));
        let report = HealthReport {
            interval: ms(500),
            lag_time: ms(1),
            min_isr: 13,
            is_stopping: true,
            is_saturated: false,
            traffic: 2,
            shard_stall: ms(3),
            metadata_stall: ms(4),
            directories: vec![DirectoryProgress { id, path: "/d".into(), stall: ms(5) }],
            leaders: vec![(NodeId(6), ms(7))],
            followers: vec![AckTime { node, directory: id, time, is_pending: true, fastest }],
            listeners: vec![ListenerProbe { node: NodeId(11), name: "L".into(), failure: ms(12) }],
        };
        let parts: [&[u8]; 5] = [
            &[0xf4, 3, 1, 13, 1, 0, 2, 3, 4, 2],
            &[0; 16],
            &[3, b'/', b'd', 5, 2, 0, 0, 0, 6, 7, 2, 0, 0, 0, 8],
            &[0; 16],
            &[9, 1, 10, 2, 0, 0, 0, 11, 2, b'L', 12],
        ];
        let mut bytes = parts.concat();
        let stored = assert_writes(10_010, &bytes, |it| report.write(it));
        assert_eq!(HealthReport::read(&stored), Some(report));
        while bytes.pop().is_some() {
            let tags = UnknownTags(vec![(10_010, bytes.clone().into())]);
            assert_eq!(HealthReport::read(&tags), None);
        }
    }

    #[test]
    fn a_long_list_is_truncated() {
        let (leaders, mut tags) =
            (vec![(NodeId(1), Duration::ZERO); 5_000], UnknownTags::default());
        HealthReport { leaders, ..HealthReport::default() }.write(&mut tags);
        assert_eq!(HealthReport::read(&tags).unwrap().leaders.len(), ENTRIES_MAX);
    }

    #[test]
    fn modes_and_descriptions_match_their_stored_bytes() {
        assert_eq!(DemotionMode::read(&UnknownTags::default()), DemotionMode::Off);
        for (mode, code) in [(DemotionMode::Report, 0), (DemotionMode::Act, 1)] {
            let stored = assert_writes(10_010, &[code], |it| mode.write(it));
            assert_eq!(DemotionMode::read(&stored), mode);
        }
        let brokers = UnhealthyBrokers(vec!["ab".into()]);
        let stored = assert_writes(10_411, &[2, 3, b'a', b'b'], |it| brokers.write(it));
        assert_eq!(UnhealthyBrokers::read(&stored), Some(brokers));
    }
}
