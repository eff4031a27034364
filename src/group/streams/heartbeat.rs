//! StreamsGroupHeartbeat. Every check precedes the first change.

use std::sync::Arc;

use base::millis;
use protocol::streams_group_heartbeat_response::{Status, TaskIds};
use protocol::{Str, StreamsGroupHeartbeatResponse as Response};

use super::config::GroupSettings;
use super::endpoints::{endpoint_epoch, partitions_by_endpoint};
use super::group::{Change, Details, EpochDetails, NO_EPOCH, StreamsGroup};
use super::layout::Layout;
use super::manager::StreamsGroups;
use super::reconcile::without_conflicts;
use super::request::{Heartbeat, invalid, invalid_topology};
use super::status::{StreamsStatus, abbreviate};
use super::task::{Task, by_role};
use super::topology::Topology;
use crate::membership::assignment::Assignment;
use crate::membership::error::HeartbeatError;
use crate::membership::groups::{Context, revocation_timer};
use crate::membership::sessions::RebalanceTimer;
use crate::message::{StreamsHeartbeatReply, own};

/// From this version on, a client knows [`StreamsStatus::MissingClientTags`].
const VERSION_CLIENT_TAGS: i16 = 1;

/// What the checks have found out.
struct Admission {
    /// The static member whose place the member takes.
    replaces: Option<Str>,
    topology: Arc<Topology>,
    layout: Arc<Layout>,
}

/// Stages the changes for a member that joins or stays. A join creates the group.
pub(crate) fn heartbeat(
    groups: &mut StreamsGroups,
    cx: Context<'_>,
    beat: &Heartbeat<'_>,
) -> Result<(StreamsHeartbeatReply, RebalanceTimer), HeartbeatError> {
    let Admission { replaces, topology, layout } = admit(groups, cx, beat)?;
    let id = &beat.member_id;
    if groups.get(cx.id).is_none_or(StreamsGroup::is_empty) {
        let settings = GroupSettings::new(groups.config(), cx.image, cx.id);
        let delay = millis(settings.initial_rebalance_delay_ms());
        groups.cache_mut(cx).delayed_until = Some(cx.now.mono + delay);
    }
    if let Some(replaced) = &replaces {
        groups.replace_member(cx, replaced, id);
        groups.prune_progress(cx);
    }
    let must_bump = put_member(groups, cx, beat);
    if groups.group(cx).own().topology().is_none() {
        groups.stage(cx, [Change::Own(Some(Arc::clone(&topology)))]);
    }
    update_epoch(groups, cx, must_bump, if layout.is_ready() { topology.epoch } else { NO_EPOCH });
    if update_cache(groups, cx, beat, &layout) {
        groups.update_target(cx);
    }
    let before = Arc::clone(&groups.group(cx).members()[id].assignment);
    let has_moved = groups.reconcile(cx, id, beat.reported.as_deref(), false);

    let after = &groups.group(cx).members()[id].assignment;
    // A member that has missed a response reports tasks other than those assigned to it.
    let is_outdated = beat.is_join()
        || has_moved && tasks(&before).ne(tasks(after))
        || beat.reported.as_ref().is_some_and(|reported| reported.iter().ne(tasks(after)));
    let response = Response {
        status: Some(statuses(groups, cx, beat, &topology, &layout)),
        ..respond(groups, cx, beat, &layout, is_outdated)
    };
    let reply = StreamsHeartbeatReply { response, missing_topics: layout.missing_topics.clone() };
    Ok((reply, revocation_timer(after, has_moved)))
}

/// Checks the identity of a member that leaves, and notes its request for a shutdown.
pub(crate) fn prepare_leave(
    groups: &mut StreamsGroups,
    cx: Context<'_>,
    beat: &Heartbeat<'_>,
) -> Result<StreamsHeartbeatReply, HeartbeatError> {
    let Heartbeat { request, member_id, .. } = beat;
    groups.group(cx).roster().identify(member_id, request.instance_id.as_ref())?;
    if request.shutdown_application {
        groups.cache_mut(cx).request_shutdown(cx.id, member_id);
    }
    let response = Response {
        member_id: member_id.clone(),
        member_epoch: request.member_epoch,
        status: Some(Vec::new()),
        ..Default::default()
    };
    Ok(StreamsHeartbeatReply { response, missing_topics: None })
}

fn admit(
    groups: &StreamsGroups,
    cx: Context<'_>,
    beat: &Heartbeat<'_>,
) -> Result<Admission, HeartbeatError> {
    let Heartbeat { request, member_id: id, reported, .. } = beat;
    let absent = StreamsGroup::default();
    let group = groups.get(cx.id).unwrap_or(&absent);
    let size_max = if beat.is_join() { groups.config().membership.size_max } else { usize::MAX };
    let (instance_id, epoch) = (request.instance_id.as_ref(), request.member_epoch);
    let replaces = group.admit(id, instance_id, epoch, reported.as_deref(), size_max)?;
    let topology = match (group.own().topology(), &beat.topology) {
        (Some(stored), Some(new)) if new.epoch >= stored.epoch && new != stored => {
            return Err(invalid("the group has another topology; delete the group to replace it"));
        }
        (Some(topology), _) | (None, Some(topology)) => Arc::clone(topology),
        (None, None) => return Err(invalid("the group has no topology; join it again")),
    };
    let layout = match groups.cache(cx).and_then(|it| it.layout.as_ref()) {
        Some((hash, layout)) if groups.current_hash(cx) == Some(*hash) => Arc::clone(layout),
        _ => Arc::new(Layout::new(&topology, cx.image).map_err(invalid_topology)?),
    };
    let is_owned = |task: &Task| {
        group.members().get(id).is_some_and(|it| it.assignment.owned_since(task).is_some())
    };
    let are_known = |run: &[Task]| {
        let count = layout.task_set(&run[0].subtopology).map_or(0, |it| it.count);
        run.iter().all(|task| (0..count).contains(&task.partition) || is_owned(task))
    };
    let reported = reported.as_deref().unwrap_or_default();
    if layout.is_ready() && !reported.chunk_by(Task::is_alike).all(are_known) {
        return Err(invalid("the member reports a task that the topology does not have"));
    }
    Ok(Admission { replaces, topology, layout })
}

/// Adds or updates the member. Returns whether the group has to rebalance.
fn put_member(groups: &mut StreamsGroups, cx: Context<'_>, beat: &Heartbeat<'_>) -> bool {
    let id = &beat.member_id;
    let member = groups.get(cx.id).and_then(|group| group.members().get(id)).cloned();
    let details = beat.merge(member.as_ref().map(|it| (*it.details).clone()).unwrap_or_default());
    let instance_id = beat.request.instance_id.as_ref().map(own);
    let instance_id = instance_id.or_else(|| member.as_ref()?.instance_id.clone());
    let must_bump = match &member {
        Some(it) if *it.details == details && it.instance_id == instance_id => return false,
        Some(it) => instance_id.is_none() || placement(&it.details) != placement(&details),
        None => {
            tracing::info!(group = ?cx.id, member = ?id, "member joined");
            true
        }
    };
    groups.stage(cx, [Change::Member(id.clone(), Some((instance_id, Arc::new(details))))]);
    if beat.is_join()
        && let Some(assignment) = without_conflicts(groups.group(cx), id)
    {
        groups.stage(cx, [Change::Assignment(id.clone(), Some(Arc::new(assignment)))]);
    }
    must_bump
}

/// The details whose change makes a static member's group rebalance.
fn placement(details: &Details) -> impl PartialEq {
    (details.topology_epoch, &details.rack_id, &details.tags, &details.process_id)
}

fn update_epoch(groups: &mut StreamsGroups, cx: Context<'_>, must_bump: bool, validated: i32) {
    let stored = groups.group(cx).epoch_details();
    let settings = GroupSettings::new(groups.config(), cx.image, cx.id);
    let details = EpochDetails {
        validated_topology_epoch: validated,
        assignment_configs: settings.assignment_configs(),
        description_epochs: stored.map_or([NO_EPOCH; 2], |it| it.description_epochs),
    };
    let must_bump = must_bump || stored != Some(&details);
    groups.update_epoch_with(cx, must_bump, details);
}

/// Returns whether the initial rebalance delay is over.
fn update_cache(
    groups: &mut StreamsGroups,
    cx: Context<'_>,
    beat: &Heartbeat<'_>,
    layout: &Arc<Layout>,
) -> bool {
    let hash = groups.group(cx).metadata_hash();
    let cache = groups.cache_mut(cx);
    cache.layout = hash.map(|hash| (hash, Arc::clone(layout)));
    cache.progress.update(&beat.member_id, beat.offsets.as_ref(), beat.end_offsets.as_ref());
    if beat.request.shutdown_application {
        cache.request_shutdown(cx.id, &beat.member_id);
    }
    cache.delayed_until <= Some(cx.now.mono)
}

fn tasks(assignment: &Assignment<Task>) -> impl Iterator<Item = &Task> {
    assignment.assigned.iter().map(|(task, _)| task)
}

fn respond(
    groups: &StreamsGroups,
    cx: Context<'_>,
    beat: &Heartbeat<'_>,
    layout: &Layout,
    with_tasks: bool,
) -> Response {
    let group = groups.group(cx);
    let assignment = &group.members()[&beat.member_id].assignment;
    let entry =
        |subtopology_id, partitions| TaskIds { subtopology_id, partitions, ..Default::default() };
    let [active_tasks, standby_tasks, warmup_tasks] = match with_tasks {
        true => by_role(tasks(assignment), entry).map(Some),
        false => [None, None, None],
    };
    let endpoint_information_epoch = endpoint_epoch(group);
    let lacks_endpoints = endpoint_information_epoch != beat.request.endpoint_information_epoch;
    let settings = GroupSettings::new(groups.config(), cx.image, cx.id);
    Response {
        member_id: beat.member_id.clone(),
        member_epoch: assignment.epoch,
        heartbeat_interval_ms: groups.heartbeat_interval_ms(cx),
        task_offset_interval_ms: settings.task_offset_interval_ms(),
        acceptable_recovery_lag: settings.acceptable_recovery_lag(),
        active_tasks,
        standby_tasks,
        warmup_tasks,
        endpoint_information_epoch,
        partitions_by_user_endpoint: lacks_endpoints.then(|| partitions_by_endpoint(group, layout)),
        ..Default::default()
    }
}

fn statuses(
    groups: &StreamsGroups,
    cx: Context<'_>,
    beat: &Heartbeat<'_>,
    topology: &Topology,
    layout: &Layout,
) -> Vec<Status> {
    let (group, mut statuses) = (groups.group(cx), Vec::new());
    let details = &group.members()[&beat.member_id].details;
    if details.topology_epoch < topology.epoch {
        let (own, latest) = (details.topology_epoch, topology.epoch);
        let detail = format!("the member has topology epoch {own}, and the group has {latest}");
        statuses.push(StreamsStatus::StaleTopology.with_detail(detail));
    }
    if group.target_epoch() < group.epoch() {
        let detail = match groups.cache(cx).and_then(|it| it.delayed_until) {
            Some(until) if cx.now.mono < until => "waiting for the initial rebalance delay",
            _ if groups.is_assigning(cx) => "the assignment is being computed",
            _ => "waiting for the assignment interval",
        };
        statuses.push(StreamsStatus::AssignmentDelayed.with_detail(detail));
    }
    statuses.extend(layout.status.clone());
    if groups.cache(cx).is_some_and(|it| it.is_shutting_down) {
        let detail = "a member has asked the application to shut down; the broker's log names it";
        statuses.push(StreamsStatus::ShutdownApplication.with_detail(detail));
    }
    let mut tags = GroupSettings::new(groups.config(), cx.image, cx.id).rack_aware_tags();
    tags.retain(|tag| !details.tags.contains_key(*tag));
    if beat.envelope.version >= VERSION_CLIENT_TAGS && !tags.is_empty() {
        let detail = format!("set client.tag.NAME in the application for: {}", abbreviate(tags));
        statuses.push(StreamsStatus::MissingClientTags.with_detail(detail));
    }
    statuses
}
