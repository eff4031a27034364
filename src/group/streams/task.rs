//! The unit of assignment in a streams group.

use std::cmp::Ordering;
use std::hash::{Hash, Hasher};

use base::CompactSort;
use protocol::Str;

use crate::partitions::compare_names;

/// What a member does with a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Role {
    /// Processes the task's input. One member of the group does.
    Active,
    /// Keeps a copy of the task's state.
    Standby,
    /// Copies the state in order to become active.
    Warmup,
}

/// In the order of the lists in requests, responses and records.
pub(super) const ROLES: [Role; 3] = [Role::Active, Role::Standby, Role::Warmup];

/// One partition of a subtopology's input, in one role.
#[derive(Clone, Debug, Eq)]
pub(crate) struct Task {
    pub(crate) role: Role,
    pub(crate) subtopology: Str,
    pub(crate) partition: i32,
}

impl Task {
    pub(crate) fn new(role: Role, subtopology: &Str, partition: i32) -> Self {
        Self { role, subtopology: subtopology.clone(), partition }
    }

    pub(super) fn in_role(&self, role: Role) -> Self {
        Self { role, ..self.clone() }
    }

    /// Whether only their partitions can differ.
    pub(super) fn is_alike(&self, other: &Self) -> bool {
        self.role == other.role && compare_names(&self.subtopology, &other.subtopology).is_eq()
    }
}

impl Ord for Task {
    fn cmp(&self, other: &Self) -> Ordering {
        let subtopologies = || compare_names(&self.subtopology, &other.subtopology);
        self.role
            .cmp(&other.role)
            .then_with(subtopologies)
            .then(self.partition.cmp(&other.partition))
    }
}

impl PartialOrd for Task {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Task {
    fn eq(&self, other: &Self) -> bool {
        self.partition == other.partition && self.is_alike(other)
    }
}

impl Hash for Task {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (self.role, &self.subtopology, self.partition).hash(state);
    }
}

/// Splits sorted tasks into one list per role, with an `entry` for each subtopology.
pub(crate) fn by_role<'a, T>(
    tasks: impl IntoIterator<Item = &'a Task>,
    entry: impl Fn(Str, Vec<i32>) -> T,
) -> [Vec<T>; 3] {
    let (mut tasks, mut lists) = (tasks.into_iter().peekable(), [(); 3].map(|()| Vec::new()));
    while let Some(&first) = tasks.peek() {
        let is_alike = |it: &&Task| it.is_alike(first);
        let partitions = std::iter::from_fn(|| tasks.next_if(is_alike)).map(|it| it.partition);
        lists[first.role as usize].push(entry(first.subtopology.clone(), partitions.collect()));
    }
    lists
}

/// The reverse of [`by_role`]. The result is sorted and distinct.
pub(crate) fn from_roles<T>(lists: [&[T]; 3], entry: impl Fn(&T) -> (&Str, &[i32])) -> Vec<Task> {
    let count = lists.into_iter().flatten().map(|it| entry(it).1.len()).sum();
    let mut tasks = Vec::with_capacity(count);
    for (role, list) in ROLES.into_iter().zip(lists) {
        for (subtopology, partitions) in list.iter().map(&entry) {
            tasks.extend(partitions.iter().map(|it| Task::new(role, subtopology, *it)));
        }
    }
    tasks.compact_sort();
    tasks.dedup();
    tasks
}

/// How far a member's local state of a task has got: the sum of its changelog offsets.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TaskOffset {
    pub(crate) subtopology: Str,
    pub(crate) partition: i32,
    pub(crate) offset: i64,
}
