//! The tagged fields by which the controller learns of unhealthy brokers, and names them to clients
//! (decision 0088). Kafka ignores them, and sends none.

use base::wire::{Reader, UnknownTags, Writer};
use base::{Duration, Instant, NodeId, Offset, PartitionIndex, SortedSet, Uuid};

use crate::extensions::{DEMOTIONS_TAG, HEALTH_TAG};
use crate::private_envelope::{DrainedPartition, HealthData, LiftData, ListenerUse};
use crate::replica_logs::PartitionId;
use crate::tagged_field::{add, array, find};
use crate::{PrivateEnvelope, Str};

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
/// The entries of each list in the envelope, whose limit the lists share with other fields.
const ENVELOPE_ENTRIES_MAX: usize = 512;

/// Notices the pauses of a component that times others. The response that it has awaited during a
/// pause may be next in its queue, so only the time since then counts.
#[derive(Clone, Copy, Debug, Default)]
pub struct Observer {
    ran_at: Instant,
    awake_since: Instant,
}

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
    /// The leaders of whose active partitions at least half are on its saturated shards.
    pub saturated_leaders: Vec<NodeId>,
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
    /// Its own client listeners, and for how long each has had no request from an application.
    pub idle_listeners: Vec<(String, Duration)>,
    /// Its list of topics with `acks=0` or `acks=1`, unless the metadata has that already.
    pub weak_writes: Option<Str>,
    /// The led partitions of which it has acknowledged, and will acknowledge, only committed
    /// records. A long list is truncated, and the rest follows when those have moved.
    pub drained: SortedSet<PartitionId>,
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
    /// For how long reads have waited without any of them completing.
    pub read_stall: Duration,
}

/// How long the replicas in one log directory of a follower take to acknowledge records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct AckTime {
    /// The follower.
    pub node: NodeId,
    /// Its directory.
    pub directory: Uuid,
    /// Whether the partitions sync each record. Only those show a slow disk.
    pub is_synced: bool,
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

/// In a heartbeat response, the metadata offset that includes all decisions of the controller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DecidedOffset(pub Offset);

/// A description of each unhealthy broker.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UnhealthyBrokers(pub Vec<String>);

/// An operator's request to end a demotion, in DescribeQuorum. The response repeats it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lift {
    /// The demoted broker.
    pub broker: NodeId,
    /// In a response, whether the controller had found the broker unhealthy.
    pub is_lifted: bool,
}

impl Observer {
    /// An observer that begins to run at `now`.
    pub fn new(now: Instant) -> Self {
        Self { ran_at: now, awake_since: now }
    }

    /// Call it at least once in each [`REPORT_INTERVAL`].
    pub fn run(&mut self, now: Instant) {
        if now.since(std::mem::replace(&mut self.ran_at, now)) > OBSERVER_PAUSE {
            self.awake_since = now;
        }
    }

    /// For how long it has run without a pause.
    pub fn awake_for(&self, now: Instant) -> Duration {
        now.since(self.awake_since)
    }
}

impl HealthReport {
    /// `None` if the field is absent or invalid.
    pub fn read(tags: &UnknownTags) -> Option<Self> {
        let it = &mut find(tags, HEALTH_TAG, 4 * ENTRIES_MAX)?;
        let (interval, lag_time) = (duration(it)?, duration(it)?);
        let min_isr = it.unsigned_varint().ok()?;
        let (is_stopping, _unused) = (it.bool().ok()?, it.bool().ok()?);
        let mut report = Self {
            interval,
            lag_time,
            min_isr,
            is_stopping,
            traffic: it.unsigned_varint().ok()?,
            shard_stall: duration(it)?,
            metadata_stall: duration(it)?,
            directories: array(it, |it| {
                let (id, path, stall) = (it.uuid().ok()?, text(it)?, duration(it)?);
                Some(DirectoryProgress { id, path, stall, read_stall: Duration::ZERO })
            })?,
            leaders: array(it, |it| Some((NodeId(it.i32().ok()?), duration(it)?)))?,
            followers: array(it, |it| {
                Some(AckTime {
                    node: NodeId(it.i32().ok()?),
                    directory: it.uuid().ok()?,
                    is_synced: false,
                    time: duration(it)?,
                    is_pending: it.bool().ok()?,
                    fastest: duration(it)?,
                })
            })?,
            listeners: array(it, |it| {
                let node = NodeId(it.i32().ok()?);
                Some(ListenerProbe { node, name: text(it)?, failure: duration(it)? })
            })?,
            ..Self::default()
        };
        let envelope = PrivateEnvelope::find_in(tags).unwrap_or_default();
        let drained = envelope.drained.iter();
        report.drained =
            drained.map(|it| (it.topic_id, PartitionIndex(it.partition_index))).collect();
        report.weak_writes = envelope.weak_writes;
        report.take_details(envelope.health.unwrap_or_default());
        Some(report)
    }

    /// Adds the fields to a heartbeat request.
    pub fn write(&self, tags: &mut UnknownTags) {
        let mut out = Writer::with_capacity(128 + 32 * self.followers.len());
        write_duration(&mut out, self.interval);
        write_duration(&mut out, self.lag_time);
        out.unsigned_varint(self.min_isr);
        out.bool(self.is_stopping);
        // The released layout has a flag here that no reader uses.
        out.bool(false);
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
        let health = Some(self.details()).filter(|it| *it != HealthData::default());
        let drained = self.drained.iter().take(ENVELOPE_ENTRIES_MAX).map(|&(topic_id, index)| {
            DrainedPartition { topic_id, partition_index: index.0, ..DrainedPartition::default() }
        });
        if health.is_some() || self.weak_writes.is_some() || !self.drained.is_empty() {
            PrivateEnvelope::update(tags, |it| {
                (it.health, it.drained) = (health, drained.collect());
                it.weak_writes.clone_from(&self.weak_writes);
            });
        }
    }

    /// The measurements that the fixed layout of [`HEALTH_TAG`] has no room for.
    fn details(&self) -> HealthData {
        let ms = |time: Duration| time.as_millis().try_into().unwrap_or(i32::MAX);
        let leaders = self.saturated_leaders.iter().map(|id| id.0);
        let followers = (0..).zip(&self.followers).take(ENTRIES_MAX);
        let has_read_stall = self.directories.iter().any(|it| !it.read_stall.is_zero());
        let stalls = self.directories.iter().filter(|_| has_read_stall).map(|it| ms(it.read_stall));
        let listeners = self.idle_listeners.iter().map(|(name, idle)| ListenerUse {
            name: name.clone().into(),
            idle_ms: ms(*idle),
            ..ListenerUse::default()
        });
        HealthData {
            saturated_leaders: leaders.take(ENVELOPE_ENTRIES_MAX).collect(),
            synced_followers: followers.filter(|(_, it)| it.is_synced).map(|(at, _)| at).collect(),
            read_stalls_ms: stalls.take(ENVELOPE_ENTRIES_MAX).collect(),
            listeners: listeners.take(ENVELOPE_ENTRIES_MAX).collect(),
            ..HealthData::default()
        }
    }

    fn take_details(&mut self, details: HealthData) {
        let time = |ms: i32| Duration::from_millis(ms.try_into().unwrap_or(0));
        self.saturated_leaders = details.saturated_leaders.into_iter().map(NodeId).collect();
        for index in details.synced_followers {
            if let Some(ack) = usize::try_from(index).ok().and_then(|it| self.followers.get_mut(it))
            {
                ack.is_synced = true;
            }
        }
        for (directory, ms) in self.directories.iter_mut().zip(details.read_stalls_ms) {
            directory.read_stall = time(ms);
        }
        let listeners = details.listeners.iter();
        self.idle_listeners = listeners.map(|it| (it.name.to_string(), time(it.idle_ms))).collect();
    }
}

impl Lift {
    /// `None` if the field is absent or invalid.
    pub fn read(tags: &UnknownTags) -> Option<Self> {
        let data = PrivateEnvelope::find_in(tags)?.lift?;
        Some(Self { broker: NodeId(data.broker_id), is_lifted: data.is_lifted })
    }

    /// Adds the field to a DescribeQuorum request or response.
    pub fn write(self, tags: &mut UnknownTags) {
        let (broker_id, is_lifted) = (self.broker.0, self.is_lifted);
        let data = LiftData { broker_id, is_lifted, ..LiftData::default() };
        PrivateEnvelope::update(tags, |it| it.lift = Some(data));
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

impl DecidedOffset {
    /// `None` if the field is absent or invalid.
    pub fn read(tags: &UnknownTags) -> Option<Self> {
        let offset = PrivateEnvelope::find_in(tags)?.decided_offset;
        (offset >= 0).then_some(Self(Offset(offset)))
    }

    /// Adds the field to a heartbeat response, which must wait until the offset is committed.
    pub fn write(self, tags: &mut UnknownTags) {
        PrivateEnvelope::update(tags, |it| it.decided_offset = self.0.0);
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

    fn report_without_details() -> HealthReport {
        let (ms, id) = (Duration::from_millis, Uuid::ZERO);
        let (node, time, fastest) = (NodeId(8), ms(9), ms(10));
        let (path, stall, read_stall) = ("/d".into(), ms(5), Duration::ZERO);
        let (is_synced, is_pending) = (false, true);
        HealthReport {
            interval: ms(500),
            lag_time: ms(1),
            min_isr: 13,
            is_stopping: true,
            traffic: 2,
            shard_stall: ms(3),
            metadata_stall: ms(4),
            directories: vec![DirectoryProgress { id, path, stall, read_stall }],
            leaders: vec![(NodeId(6), ms(7))],
            followers: vec![AckTime { node, directory: id, is_synced, time, is_pending, fastest }],
            listeners: vec![ListenerProbe { node: NodeId(11), name: "L".into(), failure: ms(12) }],
            ..HealthReport::default()
        }
    }

    #[test]
    fn details_travel_in_the_envelope_and_a_report_is_valid_without_them() {
        let mut report = report_without_details();
        let without_details = report.clone();
        report.saturated_leaders = vec![NodeId(6)];
        report.followers[0].is_synced = true;
        report.directories[0].read_stall = Duration::from_millis(14);
        report.idle_listeners = vec![("C".into(), Duration::from_millis(15))];
        let mut tags = UnknownTags::default();
        report.write(&mut tags);
        let parts: [&[u8]; 3] = [
            &[1, 2, 25, 1],
            &[2, 0, 0, 0, 6, 2, 0, 0, 0, 0, 2, 0, 0, 0, 14],
            &[2, 2, b'C', 0, 0, 0, 15, 0, 0],
        ];
        assert_eq!(tags.get(10_011).unwrap()[..], parts.concat()[..]);
        assert_eq!(HealthReport::read(&tags).as_ref(), Some(&report));
        tags.0.pop();
        assert_eq!(HealthReport::read(&tags), Some(without_details));

        let (damage, mut tags) = (crate::damage::DamageReport::default(), UnknownTags::default());
        damage.write(&mut tags);
        report.write(&mut tags);
        assert_eq!(crate::damage::DamageReport::read(&tags), Some(damage));
        assert_eq!(HealthReport::read(&tags), Some(report));
    }

    #[test]
    fn the_fields_for_weak_writes_match_their_stored_bytes() {
        let drained = [(Uuid([9; 16]), PartitionIndex(1))].into();
        let report = HealthReport { weak_writes: Some("ab".into()), drained, ..Default::default() };
        let mut tags = UnknownTags::default();
        report.write(&mut tags);
        let parts: [&[u8]; 3] = [&[2, 9, 3, 3, b'a', b'b', 10, 22, 2], &[9; 16], &[0, 0, 0, 1, 0]];
        assert_eq!(tags.get(10_011).unwrap()[..], parts.concat()[..]);
        assert_eq!(HealthReport::read(&tags), Some(report));
        assert_eq!(DecidedOffset::read(&tags), None);

        let offset = DecidedOffset(Offset(5));
        let bytes = [1, 11, 8, 0, 0, 0, 0, 0, 0, 0, 5];
        let stored = assert_writes(10_011, &bytes, |it| offset.write(it));
        assert_eq!(DecidedOffset::read(&stored), Some(offset));
    }

    #[test]
    fn a_lift_matches_its_stored_bytes() {
        let lift = Lift { broker: NodeId(7), is_lifted: true };
        let stored = assert_writes(10_011, &[1, 3, 7, 1, 0, 0, 0, 7, 1, 0], |it| lift.write(it));
        assert_eq!(Lift::read(&stored), Some(lift));
    }

    #[test]
    fn an_observer_counts_only_the_time_since_its_last_pause() {
        let mut observer = Observer::new(Instant::ZERO);
        let awake = [500, 2_000, 3_501, 4_001].map(|ms| {
            let now = Instant::ZERO + Duration::from_millis(ms);
            observer.run(now);
            observer.awake_for(now).as_millis()
        });
        assert_eq!(awake, [500, 2_000, 0, 500]);
    }

    #[test]
    fn a_report_matches_its_stored_bytes_and_a_truncated_one_is_invalid() {
        let report = report_without_details();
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
