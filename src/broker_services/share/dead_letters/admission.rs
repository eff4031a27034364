//! The order in which share partitions get a task. One group cannot take all tasks, so its
//! unwritable topic does not stop the others.

use std::collections::VecDeque;

use base::SortedMap;
use protocol::Str;
use share_state::ShareKey;

pub(super) const TASKS_PER_GROUP_MAX: usize = 8;

/// The share partitions that have letters and no task.
#[derive(Debug, Default)]
pub(super) struct Admission {
    ready: VecDeque<ShareKey>,
    groups: SortedMap<Str, Group>,
}

#[derive(Debug, Default)]
struct Group {
    /// Its partitions that are ready or have a task.
    admitted: usize,
    backlog: VecDeque<ShareKey>,
}

impl Admission {
    pub(super) fn push(&mut self, key: ShareKey) {
        let group = self.groups.entry(key.group.clone()).or_default();
        if group.admitted < TASKS_PER_GROUP_MAX {
            group.admitted += 1;
            self.ready.push_back(key);
        } else {
            group.backlog.push_back(key);
        }
    }

    pub(super) fn can_start(&self) -> bool {
        !self.ready.is_empty()
    }

    /// The caller passes the key to [`Self::finish`] when its task ends.
    pub(super) fn start(&mut self) -> Option<ShareKey> {
        self.ready.pop_front()
    }

    pub(super) fn finish(&mut self, key: &ShareKey) {
        let group = self.groups.get_mut(&key.group).expect("the task was admitted");
        match group.backlog.pop_front() {
            Some(next) => self.ready.push_back(next),
            None if group.admitted > 1 => group.admitted -= 1,
            None => drop(self.groups.remove(&key.group)),
        }
    }
}
