//! Log directories and the sizes of their replicas.

use base::SortedMap;
use client::Result;
use protocol::DescribeLogDirsRequest;
use protocol::describe_log_dirs_request::DescribableLogDirTopic;
use protocol::describe_log_dirs_response::DescribeLogDirsResult;

use crate::error::check;
use crate::session::{ByPartition, Partition, Session, by_topic};

/// Each broker's directories, with these partitions or all. Does not retry.
pub(crate) fn describe(
    session: &mut Session,
    partitions: Option<&[Partition]>,
) -> SortedMap<i32, Result<Vec<DescribeLogDirsResult>>> {
    let topic =
        |(topic, partitions)| DescribableLogDirTopic { topic, partitions, ..Default::default() };
    let request = DescribeLogDirsRequest {
        topics: partitions.map(|partitions| by_topic(partitions).map(topic).collect()),
        ..Default::default()
    };
    let directories = session.connections.on_each(&session.broker_ids(), &|_, client| {
        let response = client.call(&request)?;
        check(response.error_code, &None).map(|()| response.results)
    });
    directories.into_iter().collect()
}

/// The bytes of each replica by broker. Omits brokers that are down or deny the request.
pub(crate) fn replica_sizes(
    session: &mut Session,
    partitions: &[Partition],
) -> ByPartition<Vec<(i32, i64)>> {
    let mut sizes = ByPartition::<Vec<(i32, i64)>>::new();
    for (broker, directories) in describe(session, Some(partitions)) {
        for topic in directories.iter().flatten().flat_map(|directory| &directory.topics) {
            for replica in topic.partitions.iter().filter(|replica| !replica.is_future_key) {
                let partition = (topic.name.clone(), replica.partition_index);
                sizes.entry(partition).or_default().push((broker, replica.partition_size));
            }
        }
    }
    sizes
}
