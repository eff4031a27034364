//! Which member serves interactive queries for which partitions.

use protocol::streams_group_heartbeat_response::{Endpoint, EndpointToPartitions, TopicPartition};

use super::group::StreamsGroup;
use super::layout::Layout;
use super::task::by_role;

/// Changes with the result of [`partitions_by_endpoint`]. Members only send it back, so it can be a
/// hash, which every coordinator derives alike from the records. A new member sends -1.
pub(crate) fn endpoint_epoch(group: &StreamsGroup) -> i32 {
    match group.own().endpoints_hash() {
        0 => 0,
        hash => ((hash ^ group.metadata_hash().unwrap_or(0).cast_unsigned()) >> 33) as i32,
    }
}

/// One entry for each member that has an endpoint.
pub(super) fn partitions_by_endpoint(
    group: &StreamsGroup,
    layout: &Layout,
) -> Vec<EndpointToPartitions> {
    if group.own().endpoints_hash() == 0 {
        return Vec::new();
    }
    let entries = group.members().values().filter_map(|member| {
        let (host, port) = member.details.endpoint.clone()?;
        let tasks = member.assignment.assigned.iter().map(|(task, _)| task);
        let lists = by_role(tasks, |subtopology, tasks| partitions(layout, &subtopology, &tasks));
        let [active_partitions, standby_partitions, _] = lists.map(|it| it.concat());
        Some(EndpointToPartitions {
            user_endpoint: Endpoint { host, port, ..Default::default() },
            active_partitions,
            standby_partitions,
            ..Default::default()
        })
    });
    entries.collect()
}

/// What the sorted `tasks` of a subtopology read. Its smaller topics lack the last partitions.
fn partitions(layout: &Layout, subtopology: &str, tasks: &[i32]) -> Vec<TopicPartition> {
    let inputs = layout.task_set(subtopology).into_iter().flat_map(|it| &it.inputs);
    let topics = inputs.map(|(topic, count)| TopicPartition {
        topic: topic.clone(),
        partitions: tasks[..tasks.partition_point(|it| it < count)].to_vec(),
        ..Default::default()
    });
    topics.take_while(|it| !it.partitions.is_empty()).collect()
}
