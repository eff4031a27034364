//! A broker's report on its damaged and unverified logs, in BrokerHeartbeat (decision 0100).

use base::wire::UnknownTags;
use base::{Offset, PartitionIndex, SortedMap};

use crate::PrivateEnvelope;
use crate::private_envelope::{DamageReportData, DamagedReplica};
use crate::replica_logs::PartitionId;

/// The most replicas that a report lists. That many fit into one config value.
pub const DAMAGED_REPLICAS_MAX: usize = 512;

/// What is wrong with the replicated logs of a broker or a shard. The default says that nothing is.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DamageReport {
    /// Whether logs are still opening or looking for missing segments, so that more may follow.
    pub is_starting: bool,
    /// Whether a log has yet to verify the bytes that its recovery has skipped.
    pub is_verifying: bool,
    /// The end offset of each replica's last damage. It is empty once there are too many.
    replicas: SortedMap<PartitionId, Offset>,
    is_overflowing: bool,
}

impl DamageReport {
    /// The report of a broker or shard that has not looked at its logs yet.
    pub fn starting() -> Self {
        Self { is_starting: true, ..Self::default() }
    }

    /// Adds a replica that awaits the repair of records below `end`.
    pub fn add(&mut self, partition: PartitionId, end: Offset) {
        if !self.is_overflowing {
            let known = self.replicas.entry(partition).or_insert(end);
            *known = end.max(*known);
        }
        if self.replicas.len() > DAMAGED_REPLICAS_MAX {
            self.overflow();
        }
    }

    /// Makes every replica count as damaged, at all offsets.
    pub fn overflow(&mut self) {
        self.is_overflowing = true;
        self.replicas.clear();
    }

    /// Adds the findings of another report.
    pub fn merge(&mut self, other: &Self) {
        self.is_starting |= other.is_starting;
        self.is_verifying |= other.is_verifying;
        if other.is_overflowing {
            self.overflow();
        }
        other.replicas().for_each(|(partition, end)| self.add(partition, end));
    }

    /// Whether more than [`DAMAGED_REPLICAS_MAX`] replicas are damaged.
    pub fn is_overflowing(&self) -> bool {
        self.is_overflowing
    }

    /// The listed replicas, each with the end of its damage.
    pub fn replicas(&self) -> impl Iterator<Item = (PartitionId, Offset)> {
        self.replicas.iter().map(|(partition, end)| (*partition, *end))
    }

    /// Whether any replica is damaged.
    pub fn has_damage(&self) -> bool {
        self.is_overflowing || !self.replicas.is_empty()
    }

    /// The offset from which a damaged replica is intact, or `None` if it is not damaged.
    pub fn damage_end(&self, partition: PartitionId) -> Option<Offset> {
        match self.is_overflowing {
            true => Some(Offset(i64::MAX)),
            false => self.replicas.get(&partition).copied(),
        }
    }

    /// The report in a heartbeat request. `None` if it is absent or invalid.
    pub fn read(tags: &UnknownTags) -> Option<Self> {
        let data = PrivateEnvelope::find_in(tags)?.damage?;
        let DamageReportData { is_starting, is_verifying, is_overflowing, .. } = data;
        let mut report =
            Self { is_starting, is_verifying, replicas: SortedMap::new(), is_overflowing };
        for it in &data.replicas {
            report.add((it.topic_id, PartitionIndex(it.partition_index)), Offset(it.end_offset));
        }
        Some(report)
    }

    /// Adds the report to a heartbeat request.
    pub fn write(&self, tags: &mut UnknownTags) {
        let replicas = self.replicas().map(|((topic_id, index), end)| DamagedReplica {
            topic_id,
            partition_index: index.0,
            end_offset: end.0,
            ..DamagedReplica::default()
        });
        let data = DamageReportData {
            is_starting: self.is_starting,
            is_verifying: self.is_verifying,
            is_overflowing: self.is_overflowing,
            replicas: replicas.collect(),
            ..DamageReportData::default()
        };
        PrivateEnvelope { damage: Some(data), ..PrivateEnvelope::default() }.add_to(tags);
    }
}

#[cfg(test)]
mod tests {
    use base::Uuid;

    use super::*;
    use crate::tagged_field::assert_writes;

    fn partition(index: i32) -> PartitionId {
        (Uuid([9; 16]), PartitionIndex(index))
    }

    #[test]
    fn a_report_matches_its_stored_bytes() {
        let mut report = DamageReport { is_verifying: true, ..DamageReport::default() };
        report.add(partition(1), Offset(5));
        let parts: &[&[u8]] = &[
            // The envelope has one field, with the tag 0, 35 bytes and a value that is not null.
            &[1, 0, 35, 1],
            &[0, 1, 0, 2],
            &[9; 16],
            &[0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 5],
            // Neither the replica nor the report has tagged fields.
            &[0, 0],
        ];
        let mut stored = assert_writes(10_011, &parts.concat(), |it| report.write(it));
        assert_eq!(DamageReport::read(&stored), Some(report));
        while let Some((_, bytes)) = stored.0.first_mut().filter(|it| !it.1.is_empty()) {
            bytes.truncate(bytes.len() - 1);
            assert_eq!(DamageReport::read(&stored), None);
        }
    }

    #[test]
    fn with_too_many_damaged_replicas_all_count_as_damaged() {
        let (mut report, mut other) = (DamageReport::default(), DamageReport::default());
        (0..512).for_each(|index| report.add(partition(index), Offset(5)));
        assert_eq!([0, 600].map(|it| report.damage_end(partition(it))), [Some(Offset(5)), None]);
        other.add(partition(512), Offset(5));
        report.merge(&other);
        assert_eq!(report.damage_end(partition(600)), Some(Offset(i64::MAX)));
        assert_eq!(report.replicas().count(), 0);
    }
}
