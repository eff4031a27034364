//! The sizes of replicas.

use crate::session::{ByPartition, Partition, Session};

/// The bytes of each replica by broker. Omits brokers that are down or deny the request.
pub(crate) fn replica_sizes(
    session: &mut Session,
    partitions: &[Partition],
) -> ByPartition<Vec<(i32, i64)>> {
    let mut sizes = ByPartition::<Vec<(i32, i64)>>::new();
    let describe = |_, client: &mut _| cluster_query::log_dirs(client, Some(partitions));
    for (broker, directories) in session.connections.on_each(&session.broker_ids(), &describe) {
        for topic in directories.iter().flatten().flat_map(|directory| &directory.topics) {
            for replica in topic.partitions.iter().filter(|replica| !replica.is_future_key) {
                let partition = (topic.name.clone(), replica.partition_index);
                sizes.entry(partition).or_default().push((broker, replica.partition_size));
            }
        }
    }
    sizes
}
