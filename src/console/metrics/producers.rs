//! Producer ids and late transactions.

use telemetry::{ProducerIdUsage, ReplicaCounts};

use super::exposition::{Definition, Exposition, labels};
use crate::Sample;

const COUNTS: [Definition<ReplicaCounts>; 6] = [
    ("kafka_server_replicamanager_produceridcount", "Producer ids in all replicas.", |it| {
        it.producer_ids
    }),
    (
        "kafka_server_replicamanager_partitionswithlatetransactionscount",
        "Led partitions with a transaction that should have timed out.",
        |it| it.late_transactions,
    ),
    ("corelane_producer_id_refusals_total", "Batches refused at the limit of ids.", |it| {
        it.producer_refusals
    }),
    ("corelane_producer_id_memory_bytes", "The memory of all producer ids.", |it| {
        it.producer_bytes
    }),
    ("corelane_producer_id_memory_limit_bytes", "The memory from which ids expire early.", |it| {
        it.producer_bytes_max
    }),
    ("corelane_producer_id_early_expirations_total", "Ids that expired to free memory.", |it| {
        it.producers_expired_early
    }),
];

pub(super) fn write(out: &mut Exposition, sample: &Sample) {
    if sample.node.broker_state().is_none() {
        return;
    }
    let (counts, mut usage) = (sample.node.replicas(), ProducerIdUsage::default());
    for (name, help, value) in COUNTS {
        out.single(name, help, value(&counts) as f64);
    }
    for (application, ratio) in sample.node.data.iter().flat_map(|it| it.producer_ids.entries()) {
        usage.add(application, ratio);
    }
    let each = usage.entries().map(|(application, ratio)| {
        (labels([("application", &application.map_or("unknown", |it| it))]), ratio)
    });
    let help = "The ids of the fullest led partition over its limit or 400,000, by main source.";
    out.family("corelane_producer_id_used_ratio", help, each);
}
