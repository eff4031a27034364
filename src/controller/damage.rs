//! Stores the brokers' damage reports, and keeps the replicas that a repair needs (decision 0100).

#[cfg(test)]
mod tests;

use std::sync::Arc;

use base::{NodeId, SortedMap, SortedSet};
use metadata::{Broker, DAMAGE_RESOURCE_PREFIX, Image, StoredDamage, VersionedRecord};
use protocol::BrokerHeartbeatRequest;
use protocol::damage::DamageReport;
use protocol::replica_logs::PartitionId;

use crate::elections::{ELECTIONS_PER_BATCH_MAX, LOGGED_ELECTIONS_MAX};
use crate::partition_change::{Completion, Election, PartitionChange};
use crate::{Params, Proposal, stored_lists};

/// Completes the reassignments that have waited for a repair. Other reassignments complete with a
/// change of their ISR, but none follows the end of a repair.
#[derive(Debug, Default)]
pub struct HeldReassignments {
    /// The reports at the last complete pass. A new controller has not made one.
    seen: Option<Arc<SortedMap<NodeId, StoredDamage>>>,
    /// The partitions that were waiting at that pass, so that each wait is logged once.
    waiting: SortedSet<PartitionId>,
}

impl HeldReassignments {
    /// Visits every partition, unless no replica has been damaged since the last call. Responds
    /// whether more may remain.
    pub fn complete(&mut self, params: &Params, image: &Image) -> Proposal<bool> {
        let reports = image.stored_damage();
        let is_unchanged = self.seen.take().is_some_and(|seen| Arc::ptr_eq(&seen, reports));
        let (mut records, mut waiting, mut logged) = (Vec::new(), SortedSet::new(), 0);
        let is_due = !is_unchanged
            || reports.values().any(|it| it.report.has_damage() || it.report.is_starting);
        for topic in image.topics().values().filter(|_| is_due) {
            let moving = topic.partitions.iter().filter(|(_, it)| it.is_reassigning());
            for (index, partition) in moving.filter(|(_, it)| it.leader != NodeId::NONE) {
                let mut change = PartitionChange::new(params, image, topic, *index, partition);
                change.election = Election::Online;
                match change.completion() {
                    Completion::Pending => {}
                    Completion::Ready { .. } => records.extend(change.versioned()),
                    Completion::AwaitsRepair { source } => {
                        let id = (topic.id, *index);
                        waiting.insert(id);
                        if !self.waiting.contains(&id) && logged < LOGGED_ELECTIONS_MAX {
                            logged += 1;
                            tracing::warn!(
                                partition = %format_args!("{}-{index}", topic.name),
                                broker = %source,
                                "a reassignment keeps this broker's replica until a remaining one \
                                 is known to be intact; unregister the broker if it is gone for \
                                 good"
                            );
                        }
                    }
                }
                if records.len() >= ELECTIONS_PER_BATCH_MAX.count(params.tuning) {
                    return Proposal::new(records, true);
                }
            }
        }
        (self.seen, self.waiting) = (Some(Arc::clone(reports)), waiting);
        Proposal::new(records, false)
    }
}

/// The records that store a heartbeat's report, or delete that of an earlier process.
pub(crate) fn on_heartbeat(
    image: &Image,
    broker: &Broker,
    request: &BrokerHeartbeatRequest,
) -> Vec<VersionedRecord> {
    let stored = image.stored_damage().get(&broker.id);
    let Some(report) = DamageReport::read(&request.unknown_tags) else {
        let is_obsolete = stored.is_some_and(|it| it.broker_epoch != broker.epoch);
        return if is_obsolete { deletion(image, broker.id) } else { Vec::new() };
    };
    let has_damage = report.has_damage();
    if has_damage != image.damage_report(broker.id).is_some_and(DamageReport::has_damage) {
        match has_damage {
            true => tracing::warn!(broker = %broker.id, "a broker reports damaged replicas"),
            false => tracing::info!(broker = %broker.id, "a broker awaits no more repairs"),
        }
    }
    let list = StoredDamage { broker_epoch: broker.epoch, report }.encode();
    stored_lists::changes(image, &resource(broker.id), &list)
}

/// The records that delete a broker's report, if it has one.
pub(crate) fn deletion(image: &Image, broker: NodeId) -> Vec<VersionedRecord> {
    stored_lists::changes(image, &resource(broker), "")
}

fn resource(broker: NodeId) -> String {
    format!("{DAMAGE_RESOURCE_PREFIX}{broker}")
}
