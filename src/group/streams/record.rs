//! The records of streams groups, as Kafka 4.4 writes them.

use std::sync::Arc;

use base::SortedMap;
use coordinator::KeyValue;
use protocol::streams_group_current_member_assignment_value::TaskIds as OwnedTasks;
use protocol::streams_group_member_metadata_value::{Endpoint, KeyValue as Tag};
use protocol::streams_group_metadata_value::LastAssignmentConfig;
use protocol::streams_group_target_assignment_member_value::TaskIds as TargetTasks;
use protocol::{
    EncodeError, GroupRecord, Str, StreamsGroupCurrentMemberAssignmentValue as AssignmentValue,
    StreamsGroupMemberMetadataValue as MemberValue, StreamsGroupMetadataValue as EpochValue,
    StreamsGroupTargetAssignmentMemberValue as TargetValue,
    StreamsGroupTargetAssignmentMetadataValue as TargetEpochValue,
    StreamsGroupTopologyKey as TopologyKey,
};

use super::group::{Change, Details, EpochDetails};
use super::task::{ROLES, Role, Task, by_role, from_roles};
use super::topology::Topology;
use crate::membership::assignment::{Assignment, MemberState};
use crate::partitions::sorted;
use crate::record::membership_records;

/// Streams groups number the member states from one.
const FIRST_STATE: i8 = 1;

membership_records! {
    epoch: StreamsGroupMetadata(StreamsGroupMetadataKey),
    target_epoch: StreamsGroupTargetAssignmentMetadata(StreamsGroupTargetAssignmentMetadataKey),
    member: StreamsGroupMemberMetadata(StreamsGroupMemberMetadataKey),
    target: StreamsGroupTargetAssignmentMember(StreamsGroupTargetAssignmentMemberKey),
    assignment: StreamsGroupCurrentMemberAssignment(StreamsGroupCurrentMemberAssignmentKey),
}

fn own_record(group_id: Str, topology: &Option<Arc<Topology>>) -> GroupRecord {
    let key = TopologyKey { group_id, ..Default::default() };
    GroupRecord::StreamsGroupTopology(key, topology.as_deref().map(Topology::to_record))
}

fn read_own(record: &GroupRecord) -> Option<(&Str, Change)> {
    let GroupRecord::StreamsGroupTopology(key, value) = record else { return None };
    let topology =
        value.as_ref().map(|it| Topology::new(it.epoch, it.subtopologies.iter().cloned()));
    Some((&key.group_id, Change::Own(topology.map(Arc::new))))
}

fn epoch_value((epoch, metadata_hash, details): &(i32, i64, EpochDetails)) -> EpochValue {
    let config = |(key, value)| LastAssignmentConfig { key, value, ..Default::default() };
    let configs = details.assignment_configs.iter().cloned().map(config);
    EpochValue {
        epoch: *epoch,
        metadata_hash: *metadata_hash,
        validated_topology_epoch: details.validated_topology_epoch,
        last_assignment_configs: Some(configs.collect()),
        stored_description_topology_epoch: details.description_epochs[0],
        failed_description_topology_epoch: details.description_epochs[1],
        ..Default::default()
    }
}

fn read_epoch(value: &EpochValue) -> (i32, i64, EpochDetails) {
    let configs = value.last_assignment_configs.iter().flatten();
    let details = EpochDetails {
        validated_topology_epoch: value.validated_topology_epoch,
        assignment_configs: sorted(configs.map(|it| (it.key.clone(), it.value.clone()))),
        description_epochs: [
            value.stored_description_topology_epoch,
            value.failed_description_topology_epoch,
        ],
    };
    (value.epoch, value.metadata_hash, details)
}

fn member_value(instance_id: Option<Str>, details: &Details) -> MemberValue {
    let Details { rack_id, client_id, client_host, process_id, endpoint, tags, .. } =
        details.clone();
    let tags = tags.into_iter().map(|(key, value)| Tag { key, value, ..Default::default() });
    MemberValue {
        instance_id,
        rack_id,
        client_id,
        client_host,
        rebalance_timeout_ms: details.rebalance_timeout_ms,
        topology_epoch: details.topology_epoch,
        process_id,
        user_endpoint: endpoint.map(|(host, port)| Endpoint { host, port, ..Default::default() }),
        client_tags: tags.collect(),
        ..Default::default()
    }
}

fn read_member(value: &MemberValue) -> (Option<Str>, Arc<Details>) {
    let MemberValue { instance_id, rack_id, client_id, client_host, process_id, .. } =
        value.clone();
    let details = Details {
        rack_id,
        client_id,
        client_host,
        rebalance_timeout_ms: value.rebalance_timeout_ms,
        topology_epoch: value.topology_epoch,
        process_id,
        endpoint: value.user_endpoint.as_ref().map(|it| (it.host.clone(), it.port)),
        tags: value
            .client_tags
            .iter()
            .map(|it| (it.key.clone(), it.value.clone()))
            .collect::<SortedMap<_, _>>(),
    };
    (instance_id, Arc::new(details))
}

fn target_value(target: &[Task]) -> TargetValue {
    let entry = |subtopology_id, partitions| TargetTasks {
        subtopology_id,
        partitions,
        ..Default::default()
    };
    let [active_tasks, standby_tasks, warmup_tasks] = by_role(target, entry);
    TargetValue { active_tasks, standby_tasks, warmup_tasks, ..Default::default() }
}

fn read_target(value: &TargetValue) -> Arc<[Task]> {
    let lists = [&value.active_tasks[..], &value.standby_tasks, &value.warmup_tasks];
    from_roles(lists, |it| (&it.subtopology_id, &it.partitions)).into()
}

fn assignment_value(assignment: &Assignment<Task>) -> AssignmentValue {
    let lists = |owned: &[(Task, i32)]| {
        let mut lists =
            by_role(owned.iter().map(|(task, _)| task), |subtopology_id, partitions| OwnedTasks {
                subtopology_id,
                partitions,
                ..Default::default()
            });
        // The active tasks come first, and only they have epochs.
        let mut epochs = owned.iter().map(|(_, epoch)| *epoch);
        for entry in &mut lists[Role::Active as usize] {
            entry.assignment_epochs = Some(epochs.by_ref().take(entry.partitions.len()).collect());
        }
        lists
    };
    let [active_tasks, standby_tasks, warmup_tasks] = lists(&assignment.assigned);
    let [active, standby, warmup] = lists(&assignment.revoking);
    AssignmentValue {
        member_epoch: assignment.epoch,
        previous_member_epoch: assignment.previous_epoch,
        state: FIRST_STATE + assignment.state as i8,
        active_tasks,
        standby_tasks,
        warmup_tasks,
        active_tasks_pending_revocation: active,
        standby_tasks_pending_revocation: standby,
        warmup_tasks_pending_revocation: warmup,
        ..Default::default()
    }
}

fn read_assignment(value: &AssignmentValue) -> Arc<Assignment<Task>> {
    let owned = |lists: [&Vec<OwnedTasks>; 3]| {
        let entries = ROLES.into_iter().zip(lists);
        let entries = entries.flat_map(|(role, list)| list.iter().map(move |it| (role, it)));
        sorted(entries.flat_map(|(role, entry)| {
            // Older versions of Kafka store no epoch per task.
            let fallback = if role == Role::Active { value.member_epoch.max(0) } else { 0 };
            let epochs = entry.assignment_epochs.iter().flatten().copied();
            let task = move |partition: &i32| Task::new(role, &entry.subtopology_id, *partition);
            entry.partitions.iter().map(task).zip(epochs.chain(std::iter::repeat(fallback)))
        }))
    };
    Arc::new(Assignment {
        state: MemberState::from_code(value.state.wrapping_sub(FIRST_STATE)),
        epoch: value.member_epoch,
        previous_epoch: value.previous_member_epoch,
        assigned: owned([&value.active_tasks, &value.standby_tasks, &value.warmup_tasks]),
        revoking: owned([
            &value.active_tasks_pending_revocation,
            &value.standby_tasks_pending_revocation,
            &value.warmup_tasks_pending_revocation,
        ]),
    })
}
