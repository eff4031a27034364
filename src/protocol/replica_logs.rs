//! The tagged fields that describe the logs of partitions without a leader (decision 0082).
//!
//! Brokers report their logs in BrokerHeartbeat, and clients read the reports with DescribeQuorum.
//! Kafka and earlier releases ignore both fields.

use base::wire::{Reader, UnknownTags, Writer};
use base::{LeaderEpoch, NodeId, Offset, PartitionIndex, TopicId};

use crate::extensions::{LOG_REPORT_TAG, OFFLINE_PARTITIONS_TAG};
use crate::tagged_field::{add, array, find, variant};

/// The most partitions in one request. A heartbeat stays below 75 KiB.
pub const PARTITIONS_MAX: usize = 512;
/// The most leader epochs in a [`LogSummary`].
pub const EPOCHS_MAX: usize = 8;
/// The most array elements in a field.
const ELEMENTS_MAX: usize = 1 << 18;

/// A topic id and a partition index.
pub type PartitionId = (TopicId, PartitionIndex);

/// Whether a log has lost its latest records since the replica was last in sync.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Integrity {
    /// The log was missing when the broker started, or shorter than its checkpoints allow.
    Lost,
    /// A crash may have taken records, or the files may be an earlier copy.
    Unverified,
    /// The log has all that the replica has acknowledged.
    Intact,
}

/// The extent of an open log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogSummary {
    /// What its broker knows about its end.
    pub integrity: Integrity,
    /// Whether it is known to lack records before its end.
    pub is_damaged: bool,
    /// The log start offset.
    pub start: Offset,
    /// The log end offset.
    pub end: Offset,
    /// Its latest leader epochs with their start offsets, in ascending order.
    pub epochs: Vec<(LeaderEpoch, Offset)>,
}

/// A broker's report on one replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogReport {
    /// The partition.
    pub partition: PartitionId,
    /// The epoch in which it has no leader. The log cannot grow in that epoch.
    pub leader_epoch: LeaderEpoch,
    /// `None` if the log is offline.
    pub log: Option<LogSummary>,
}

/// What the controller knows of a replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReplicaState {
    /// Its broker is fenced or stopping, or its log is offline.
    Absent,
    /// Its broker is running, and has yet to report.
    Loading,
    /// Its broker is running Kafka or an earlier release, which does not report.
    Unreported,
    /// It has this log.
    Reported(LogSummary),
}

/// The controller's description of a partition without a leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OfflinePartition {
    /// The partition.
    pub partition: PartitionId,
    /// The replica that an unclean election would choose now, or [`NodeId::NONE`].
    pub choice: NodeId,
    /// Each replica, whether it is known to have been in sync to the end, and its state.
    pub replicas: Vec<(NodeId, bool, ReplicaState)>,
}

impl LogSummary {
    /// The leader epoch of its last record.
    pub fn last_epoch(&self) -> Option<LeaderEpoch> {
        self.epochs.last().map(|it| it.0)
    }

    /// How many offsets this replica would truncate to follow `leader`.
    pub fn truncated_by(&self, leader: &Self) -> i64 {
        (self.end.0 - self.common_end(leader).max(self.start).0).max(0)
    }

    /// Where the two logs diverge, or the shorter one ends.
    fn common_end(&self, other: &Self) -> Offset {
        let mut epochs = self.epochs.iter().rev();
        let common = epochs.find_map(|it| Some(self.end_of(it.0)?.min(other.end_of(it.0)?)));
        common.unwrap_or_else(|| {
            // They can agree only below the epochs that one of them lists.
            let listed_from = |log: &Self| log.epochs.first().map_or(log.end, |it| it.1);
            listed_from(self).max(listed_from(other)).min(self.end).min(other.end)
        })
    }

    fn end_of(&self, epoch: LeaderEpoch) -> Option<Offset> {
        let index = self.epochs.iter().position(|it| it.0 == epoch)?;
        Some(self.epochs.get(index + 1).map_or(self.end, |it| it.1))
    }

    fn read(reader: &mut Reader) -> Option<Self> {
        let offset = |it: &mut Reader| it.i64().ok().filter(|it| *it >= 0).map(Offset);
        let log = Self {
            integrity: variant(
                reader,
                [Integrity::Lost, Integrity::Unverified, Integrity::Intact],
            )?,
            is_damaged: reader.bool().ok()?,
            start: offset(reader)?,
            end: offset(reader)?,
            epochs: array(reader, |it| Some((LeaderEpoch(it.i32().ok()?), offset(it)?)))?,
        };
        (log.epochs.len() <= EPOCHS_MAX).then_some(log)
    }

    fn write(&self, writer: &mut Writer) {
        writer.unsigned_varint(self.integrity as u32);
        writer.bool(self.is_damaged);
        writer.i64(self.start.0);
        writer.i64(self.end.0);
        writer.array(self.epochs.len(), true, "epochs");
        for (epoch, start) in &self.epochs {
            writer.i32(epoch.0);
            writer.i64(start.0);
        }
    }
}

impl LogReport {
    /// The reports in a heartbeat request. `None` if the broker sends none, not even an empty list.
    /// An invalid field counts as an empty list.
    pub fn read(tags: &UnknownTags) -> Option<Vec<Self>> {
        let reports = array(&mut find(tags, LOG_REPORT_TAG, ELEMENTS_MAX)?, |it| {
            Some(Self {
                partition: read_partition(it)?,
                leader_epoch: LeaderEpoch(it.i32().ok()?),
                log: if it.bool().ok()? { Some(LogSummary::read(it)?) } else { None },
            })
        });
        Some(reports.unwrap_or_default())
    }

    /// Adds the field to a heartbeat request.
    pub fn write(reports: &[Self], tags: &mut UnknownTags) {
        let mut writer = Writer::with_capacity(1 + 64 * reports.len());
        writer.array(reports.len(), true, "reports");
        for report in reports {
            write_partition(report.partition, &mut writer);
            writer.i32(report.leader_epoch.0);
            writer.bool(report.log.is_some());
            report.log.iter().for_each(|log| log.write(&mut writer));
        }
        add(tags, LOG_REPORT_TAG, writer);
    }

    /// The metadata offset at which the responding controller became active, if it takes reports.
    /// It has none of those that were sent before.
    pub fn read_activation(tags: &UnknownTags) -> Option<Offset> {
        find(tags, LOG_REPORT_TAG, 0)?.i64().ok().map(Offset)
    }

    /// Adds that offset to a heartbeat response.
    pub fn write_activation(activation: Offset, tags: &mut UnknownTags) {
        let mut writer = Writer::with_capacity(8);
        writer.i64(activation.0);
        add(tags, LOG_REPORT_TAG, writer);
    }
}

impl ReplicaState {
    /// The reported log.
    pub fn log(&self) -> Option<&LogSummary> {
        if let Self::Reported(log) = self { Some(log) } else { None }
    }

    fn read(reader: &mut Reader) -> Option<Self> {
        match reader.unsigned_varint().ok()? {
            0 => Some(Self::Absent),
            1 => Some(Self::Loading),
            2 => Some(Self::Unreported),
            3 => LogSummary::read(reader).map(Self::Reported),
            _ => None,
        }
    }

    fn write(&self, writer: &mut Writer) {
        writer.unsigned_varint(match self {
            Self::Absent => 0,
            Self::Loading => 1,
            Self::Unreported => 2,
            Self::Reported(_) => 3,
        });
        self.log().into_iter().for_each(|log| log.write(writer));
    }
}

impl OfflinePartition {
    /// The partitions in a DescribeQuorum request. `None` if the field is absent or invalid.
    pub fn read_request(tags: &UnknownTags) -> Option<Vec<PartitionId>> {
        array(&mut find(tags, OFFLINE_PARTITIONS_TAG, PARTITIONS_MAX)?, read_partition)
    }

    /// Adds the field to a request, for at most [`PARTITIONS_MAX`] partitions.
    pub fn write_request(partitions: &[PartitionId], tags: &mut UnknownTags) {
        let mut writer = Writer::with_capacity(2 + 20 * partitions.len());
        writer.array(partitions.len(), true, "partitions");
        partitions.iter().for_each(|it| write_partition(*it, &mut writer));
        add(tags, OFFLINE_PARTITIONS_TAG, writer);
    }

    /// The descriptions in a response. `None` if the field is absent or invalid.
    pub fn read(tags: &UnknownTags) -> Option<Vec<Self>> {
        array(&mut find(tags, OFFLINE_PARTITIONS_TAG, ELEMENTS_MAX)?, |it| {
            Some(Self {
                partition: read_partition(it)?,
                choice: NodeId(it.i32().ok()?),
                replicas: array(it, |it| {
                    Some((NodeId(it.i32().ok()?), it.bool().ok()?, ReplicaState::read(it)?))
                })?,
            })
        })
    }

    /// Adds the field to a response.
    pub fn write(partitions: &[Self], tags: &mut UnknownTags) {
        let mut writer = Writer::with_capacity(1 + 128 * partitions.len());
        writer.array(partitions.len(), true, "partitions");
        for it in partitions {
            write_partition(it.partition, &mut writer);
            writer.i32(it.choice.0);
            writer.array(it.replicas.len(), true, "replicas");
            for (id, was_in_sync, state) in &it.replicas {
                writer.i32(id.0);
                writer.bool(*was_in_sync);
                state.write(&mut writer);
            }
        }
        add(tags, OFFLINE_PARTITIONS_TAG, writer);
    }
}

fn read_partition(reader: &mut Reader) -> Option<PartitionId> {
    Some((reader.uuid().ok()?, PartitionIndex(reader.i32().ok()?)))
}

fn write_partition((topic, index): PartitionId, writer: &mut Writer) {
    writer.uuid(topic);
    writer.i32(index.0);
}

#[cfg(test)]
mod tests {
    use base::Uuid;

    use super::*;
    use crate::tagged_field::assert_writes;

    const PARTITION: PartitionId = (Uuid([9; 16]), PartitionIndex(1));

    fn log(epochs: &[(i32, i64)], end: i64) -> LogSummary {
        LogSummary {
            integrity: Integrity::Intact,
            is_damaged: false,
            start: Offset(epochs.first().map_or(end, |it| it.1)),
            end: Offset(end),
            epochs: epochs.iter().map(|it| (LeaderEpoch(it.0), Offset(it.1))).collect(),
        }
    }

    #[test]
    fn a_replica_truncates_what_follows_the_last_common_epoch() {
        // Two logs, and what each would truncate to follow the other.
        for (a, b, expected) in [
            (log(&[(0, 0)], 10), log(&[(0, 0)], 100), (0, 90)),
            (log(&[], 0), log(&[(0, 0)], 100), (0, 100)),
            (log(&[(0, 0)], 15), log(&[(0, 0), (1, 10)], 12), (5, 2)),
            (log(&[(0, 0), (2, 7)], 9), log(&[(0, 0), (1, 10)], 12), (2, 5)),
            (log(&[(0, 0)], 10), log(&[(1, 0)], 20), (10, 20)),
            (log(&[(0, 0)], 10), log(&[(5, 50)], 70), (0, 20)),
        ] {
            assert_eq!((a.truncated_by(&b), b.truncated_by(&a)), expected, "{a:?} {b:?}");
        }
    }

    #[test]
    fn a_report_has_the_documented_layout() {
        let log = Some(log(&[(3, 4)], 5));
        let reports = vec![LogReport { partition: PARTITION, leader_epoch: LeaderEpoch(7), log }];
        let mut tags = UnknownTags::default();
        assert_eq!(LogReport::read(&tags), None);
        LogReport::write(&reports, &mut tags);
        let [four, five] = [4, 5].map(i64::to_be_bytes);
        let fixed = [0, 0, 0, 1, 0, 0, 0, 7, 1, 2, 0];
        let bytes = [&[2][..], &[9; 16], &fixed, &four, &five, &[2, 0, 0, 0, 3], &four].concat();
        assert_eq!(tags.0, [(10_005, bytes.into())]);
        assert_eq!(LogReport::read(&tags), Some(reports));
    }

    #[test]
    fn a_description_round_trips_and_no_prefix_of_it_is_valid() {
        use ReplicaState::{Absent, Loading, Reported, Unreported};
        let states = [Absent, Loading, Unreported, Reported(log(&[(0, 0), (2, 7)], 9))];
        let replicas = (1..).zip(states).map(|(id, it)| (NodeId(id), id == 1, it)).collect();
        let all = vec![OfflinePartition { partition: PARTITION, choice: NodeId(4), replicas }];
        let mut tags = UnknownTags::default();
        OfflinePartition::write(&all, &mut tags);
        assert_eq!(OfflinePartition::read(&tags), Some(all));
        while let Some((_, bytes)) = tags.0.first_mut().filter(|it| !it.1.is_empty()) {
            bytes.truncate(bytes.len() - 1);
            assert_eq!(OfflinePartition::read(&tags), None);
        }
    }

    #[test]
    fn a_request_names_a_limited_number_of_partitions() {
        for (count, expected) in [(512, Some(512)), (513, None)] {
            let mut tags = UnknownTags::default();
            OfflinePartition::write_request(&vec![PARTITION; count], &mut tags);
            assert_eq!(OfflinePartition::read_request(&tags).map(|it| it.len()), expected);
        }
    }

    #[test]
    fn an_activation_matches_its_stored_bytes() {
        let (offset, bytes) = (Offset(0x0102), [0, 0, 0, 0, 0, 0, 1, 2]);
        let stored = assert_writes(10_005, &bytes, |it| LogReport::write_activation(offset, it));
        assert_eq!(LogReport::read_activation(&stored), Some(offset));
    }

    #[test]
    fn a_request_for_descriptions_matches_its_stored_bytes() {
        let parts: &[&[u8]] = &[&[2], &[9; 16], &[0, 0, 0, 1]];
        let stored = assert_writes(10_006, &parts.concat(), |it| {
            OfflinePartition::write_request(&[PARTITION], it);
        });
        assert_eq!(OfflinePartition::read_request(&stored), Some(vec![PARTITION]));
    }

    #[test]
    fn a_description_matches_its_stored_bytes() {
        use Integrity::{Intact, Lost, Unverified};
        use ReplicaState::{Absent, Loading, Reported, Unreported};
        for (integrity, code) in [(Lost, 0), (Unverified, 1), (Intact, 2)] {
            let summary = LogSummary { integrity, is_damaged: true, ..log(&[(6, 7)], 8) };
            let states = [Absent, Loading, Unreported, Reported(summary)];
            let replicas = (1..).zip(states).map(|(id, it)| (NodeId(id), id == 1, it)).collect();
            let all = vec![OfflinePartition { partition: PARTITION, choice: NodeId(4), replicas }];
            let parts: &[&[u8]] = &[
                &[2],
                &[9; 16],
                &[0, 0, 0, 1, 0, 0, 0, 4],
                // The four replicas follow.
                &[5, 0, 0, 0, 1, 1, 0, 0, 0, 0, 2, 0, 1, 0, 0, 0, 3, 0, 2, 0, 0, 0, 4, 0, 3],
                // The last one has a log.
                &[code, 1, 0, 0, 0, 0, 0, 0, 0, 7, 0, 0, 0, 0, 0, 0, 0, 8],
                &[2, 0, 0, 0, 6, 0, 0, 0, 0, 0, 0, 0, 7],
            ];
            let stored =
                assert_writes(10_006, &parts.concat(), |it| OfflinePartition::write(&all, it));
            assert_eq!(OfflinePartition::read(&stored), Some(all));
        }
    }
}
