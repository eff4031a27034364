//! What tasks add to the reconciliation of [`Assignment`].
//!
//! A task is active on one member of the group, and a process has it in one role. A member changes
//! a task's role in a single step, so that the client keeps the task's state.

use std::borrow::Cow;
use std::cell::RefCell;

use base::CompactSort;

use super::group::StreamsGroup;
use super::task::{ROLES, Role, Task};
use super::task_counts::counter;
use crate::membership::assignment::{Assignment, MemberState, Reconciliation};

/// The next assignment of a member, if it can make progress.
pub(super) fn reconcile(
    group: &StreamsGroup,
    id: &str,
    reported: Option<&[Task]>,
) -> Option<Assignment<Task>> {
    let member = group.members().get(id)?;
    let (current, target) = (&*member.assignment, group.roster().target(id));
    if current.is_reconciled(group.target_epoch()) {
        return None;
    }
    let is_targeted = |task: &Task, role| target.binary_search(&task.in_role(role)).is_ok();
    // A replica stays until it is promoted.
    let replicas = &current.assigned[current.assigned.partition_point(is_active)..];
    let replicas = replicas.iter().map(|(task, _)| task.clone());
    let mut extended: Cow<'_, [Task]> =
        replicas.filter(|it| is_targeted(it, Role::Active)).collect();
    if extended.is_empty() {
        extended = Cow::Borrowed(target);
    } else {
        extended.to_mut().extend_from_slice(target);
        extended.to_mut().compact_sort();
    }
    let owners = RefCell::new((counter(Some(group.own().active_tasks())), held_nearby(group, id)));
    let has_owner = |task: &Task| {
        let (active, is_held_nearby) = &mut *owners.borrow_mut();
        task.role == Role::Active && active(task) > 0 || is_held_nearby(task)
    };
    let mut next = current.reconcile(&Reconciliation {
        target_epoch: group.target_epoch(),
        target: &extended,
        reported,
        has_resubscribed: false,
        is_subscribed: &|_| true,
        has_owner: &has_owner,
    })?;
    // A demoted task becomes a standby in the response that revokes it.
    let revoked = next.revoking.iter().map(|(task, _)| task).filter(|it| it.role == Role::Active);
    let demoted = revoked.filter(|it| is_targeted(it, Role::Standby));
    let demoted: Vec<_> = demoted.map(|it| (it.in_role(Role::Standby), 0)).collect();
    if !demoted.is_empty() {
        next.assigned.extend(demoted);
        next.assigned.compact_sort();
    }
    let replicas = next.assigned.split_off(next.assigned.partition_point(is_active));
    let is_promoted = |task: &Task| {
        let active = task.in_role(Role::Active);
        next.assigned.binary_search_by(|(it, _)| it.cmp(&active)).is_ok()
    };
    // Only an active task has an epoch, which fences its offset commits.
    let replicas = replicas.into_iter().filter(|(task, _)| !is_promoted(task));
    let replicas: Vec<_> = replicas.map(|(task, _)| (task, 0)).collect();
    next.assigned.extend(replicas);
    Some(next)
}

/// The assignment of a member that has rejoined in another process, if it has to give up tasks
/// because that process has them. A member that joins runs no task, so nothing is revoked.
pub(super) fn without_conflicts(group: &StreamsGroup, id: &str) -> Option<Assignment<Task>> {
    let current = &group.members().get(id)?.assignment;
    let mut next = Assignment { state: MemberState::Unreleased, ..(**current).clone() };
    let mut is_held_nearby = held_nearby(group, id);
    next.assigned.retain(|(task, _)| !is_held_nearby(task));
    (next.assigned.len() < current.assigned.len()).then_some(next)
}

/// Returns a test of whether another member of the same process owns a task, in any role.
fn held_nearby(group: &StreamsGroup, id: &str) -> impl FnMut(&Task) -> bool {
    let member = &group.members()[id];
    let mut count = counter(group.own().tasks_of_process(&member.details.process_id));
    move |task| {
        let own =
            ROLES.iter().filter_map(|role| member.assignment.owned_since(&task.in_role(*role)));
        let holders = count(task);
        holders > 0 && holders > own.count()
    }
}

fn is_active((task, _): &(Task, i32)) -> bool {
    task.role == Role::Active
}
