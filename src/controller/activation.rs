//! The first records of a newly active controller (`ActivationRecordsGenerator`).

use base::Offset;
use metadata::{METADATA_VERSION, MetadataVersion, Record, ResourceType, VersionedRecord};
use protocol::{
    AbortTransactionRecord, BeginTransactionRecord, ConfigRecord, EndTransactionRecord,
};

use crate::outcome::v0;

/// The inputs of [`activation_records`].
#[derive(Clone, Copy, Debug)]
pub struct Activation<'a> {
    /// Whether the log has no metadata record yet.
    pub log_is_empty: bool,
    /// The start offset of a metadata transaction that a previous controller left open.
    pub open_transaction: Option<Offset>,
    /// The records of the bootstrap snapshot, for an empty log.
    pub bootstrap: &'a [VersionedRecord],
    /// The node's static `min.insync.replicas`.
    pub min_insync_replicas: i32,
}

/// Aborts an open transaction, and bootstraps an empty log. Returns no records if neither applies.
pub fn activation_records(activation: &Activation<'_>) -> Vec<VersionedRecord> {
    let abort = || {
        v0(AbortTransactionRecord {
            reason: Some("Controller failover".into()),
            ..AbortTransactionRecord::default()
        })
    };
    if !activation.log_is_empty {
        return activation.open_transaction.map(|_| abort()).into_iter().collect();
    }
    let has_transactions = bootstrap_level(activation.bootstrap, METADATA_VERSION)
        .and_then(MetadataVersion::of_level)
        .is_some_and(MetadataVersion::has_metadata_transactions);
    let mut records = Vec::new();
    if activation.open_transaction.is_some() {
        records.push(abort());
    }
    if has_transactions {
        records.push(v0(BeginTransactionRecord {
            name: Some("Bootstrap records".into()),
            ..BeginTransactionRecord::default()
        }));
    }
    records.extend(activation.bootstrap.iter().cloned());
    let elr = bootstrap_level(activation.bootstrap, "eligible.leader.replicas.version");
    if elr.is_some_and(|level| level > 0) {
        records.push(v0(ConfigRecord {
            resource_type: ResourceType::Broker.code(),
            resource_name: "".into(),
            name: crate::configs::MIN_ISR.into(),
            value: Some(activation.min_insync_replicas.to_string().into()),
            ..ConfigRecord::default()
        }));
    }
    if has_transactions {
        records.push(v0(EndTransactionRecord::default()));
    }
    records
}

fn bootstrap_level(records: &[VersionedRecord], feature: &str) -> Option<i16> {
    records.iter().find_map(|record| match &record.record {
        Record::FeatureLevel(level) if &*level.name == feature => Some(level.feature_level),
        _ => None,
    })
}
