//! The image's replicas that are damaged or unverified (decision 0100).
//!
//! Each broker's report is stored as a client metrics subscription, which the image parses once.

use std::fmt::Write;
use std::sync::Arc;

use base::{NodeId, Offset, PartitionIndex, SortedMap};
use protocol::damage::DamageReport;
use protocol::replica_logs::PartitionId;

use super::Image;
use super::demoted::VALUE_KEY;
use crate::{Configs, Resource, ResourceType};

/// The name of a report's subscription is this prefix and the broker's id.
pub const DAMAGE_RESOURCE_PREFIX: &str = "__corelane_damage_";
const STARTING: &str = "starting";
const VERIFYING: &str = "verifying";
const OVERFLOWING: &str = "all";

/// What a broker has reported about its replica, from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ReplicaCondition {
    /// No damage is known.
    Intact,
    /// Its broker has crashed, and is still verifying the bytes that recovery has skipped.
    Unverified,
    /// It awaits the repair of corrupt or missing records.
    Damaged,
}

/// A broker's report, which holds only for the process that sent it. A later one may run a release
/// that would never withdraw it.
#[derive(Clone, Debug, PartialEq)]
pub struct StoredDamage {
    /// The epoch of that process.
    pub broker_epoch: i64,
    /// Its findings.
    pub report: DamageReport,
}

impl StoredDamage {
    /// The stored list, which is empty without findings.
    pub fn encode(&self) -> String {
        let Self { broker_epoch, report } = self;
        if *report == DamageReport::default() {
            return String::new();
        }
        let mut list = broker_epoch.to_string();
        let flags = [
            (STARTING, report.is_starting),
            (VERIFYING, report.is_verifying),
            (OVERFLOWING, report.is_overflowing()),
        ];
        for (flag, _) in flags.into_iter().filter(|(_, is_set)| *is_set) {
            let _ = write!(list, ",{flag}");
        }
        for ((topic, index), end) in report.replicas() {
            let _ = write!(list, ",{topic}:{index}:{end}");
        }
        list
    }

    /// Ignores unknown entries.
    fn parse(list: &str) -> Option<Self> {
        let mut entries = list.split(',');
        let (broker_epoch, mut report) = (entries.next()?.parse().ok()?, DamageReport::default());
        for entry in entries {
            if entry == STARTING {
                report.is_starting = true;
            } else if entry == VERIFYING {
                report.is_verifying = true;
            } else if entry == OVERFLOWING {
                report.overflow();
            } else if let Some((partition, end)) = parse_replica(entry) {
                report.add(partition, end);
            }
        }
        Some(Self { broker_epoch, report })
    }
}

impl Image {
    /// The findings of the broker's registered process, if it has any.
    pub fn damage_report(&self, broker: NodeId) -> Option<&DamageReport> {
        let stored = self.damage.get(&broker)?;
        (self.broker(broker)?.epoch == stored.broker_epoch).then_some(&stored.report)
    }

    /// The reports as they are stored, also those of earlier processes. A clone of the `Arc` keeps
    /// its address only until one of them changes.
    pub fn stored_damage(&self) -> &Arc<SortedMap<NodeId, StoredDamage>> {
        &self.damage
    }

    /// The condition of a broker's replica.
    pub fn condition(&self, broker: NodeId, partition: PartitionId) -> ReplicaCondition {
        match self.damage_report(broker) {
            Some(report) if report.damage_end(partition).is_some() => ReplicaCondition::Damaged,
            Some(report) if report.is_verifying => ReplicaCondition::Unverified,
            Some(_) | None => ReplicaCondition::Intact,
        }
    }

    /// Whether a broker's replica is damaged anywhere.
    pub fn is_damaged(&self, broker: NodeId, partition: PartitionId) -> bool {
        self.condition(broker, partition) == ReplicaCondition::Damaged
    }

    /// Whether a consumer that reads a broker's replica from `offset` on would reach its damage.
    pub fn has_damage_from(&self, broker: NodeId, partition: PartitionId, offset: Offset) -> bool {
        let end = self.damage_report(broker).and_then(|it| it.damage_end(partition));
        end.is_some_and(|end| offset < end)
    }

    /// Takes the new configs of any resource.
    pub(crate) fn update_damage(&mut self, resource: &Resource, configs: &Configs) {
        if resource.resource_type == ResourceType::ClientMetrics
            && let Some(id) = resource.name.strip_prefix(DAMAGE_RESOURCE_PREFIX)
            && let Some(broker) = id.parse().ok().map(NodeId).filter(|it| it.to_string() == id)
        {
            let all = Arc::make_mut(&mut self.damage);
            match configs.get(VALUE_KEY).and_then(|list| StoredDamage::parse(list)) {
                Some(stored) => all.insert(broker, stored),
                None => all.remove(&broker),
            };
        }
    }
}

fn parse_replica(entry: &str) -> Option<(PartitionId, Offset)> {
    let [topic, index, end] = Vec::from_iter(entry.splitn(3, ':'))[..] else { return None };
    let partition = (topic.parse().ok()?, PartitionIndex(index.parse().ok()?));
    Some((partition, Offset(end.parse().ok()?)))
}

#[cfg(test)]
mod tests {
    use base::Uuid;
    use protocol::damage::DAMAGED_REPLICAS_MAX;

    use super::*;

    #[test]
    fn a_report_matches_its_stored_text() {
        for list in ["17,verifying,AAAAAAAAAAAAAAAAAAAAAA:3:900", "17,starting", "17,all"] {
            assert_eq!(StoredDamage::parse(list).unwrap().encode(), list);
        }
        let stored = StoredDamage::parse("17,new,a:1:2,AAAAAAAAAAAAAAAAAAAAAA:3:900").unwrap();
        let replicas = Vec::from_iter(stored.report.replicas());
        assert_eq!(replicas, [((Uuid::ZERO, PartitionIndex(3)), Offset(900))]);
        assert_eq!(StoredDamage::parse("verifying"), None);
    }

    #[test]
    fn the_longest_list_fits_into_a_config_value() {
        let mut stored = StoredDamage::parse(&format!("{},starting,verifying", i64::MAX)).unwrap();
        for index in (i32::MIN..).take(DAMAGED_REPLICAS_MAX) {
            stored.report.add((Uuid::ZERO, PartitionIndex(index)), Offset(i64::MIN));
        }
        assert!((25_000..32_767).contains(&stored.encode().len()));
    }
}
