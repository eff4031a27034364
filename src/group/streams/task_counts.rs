//! A multiset of tasks without their roles, which changes a subtopology at a time.

use base::SortedMap;
use protocol::Str;

use super::task::Task;
use crate::partitions::compare_names;

/// The partitions of each subtopology, sorted and with repetitions.
#[derive(Clone, Debug, Default)]
pub(super) struct TaskCounts(SortedMap<Str, Vec<i32>>);

impl TaskCounts {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds sorted tasks of one subtopology, or removes some that were added.
    pub(super) fn update(&mut self, tasks: &[(Task, i32)], is_added: bool) {
        let subtopology = &tasks[0].0.subtopology;
        let list = self.0.entry(subtopology.clone()).or_default();
        let capacity = if is_added { list.len() + tasks.len() } else { list.len() - tasks.len() };
        let old = std::mem::replace(list, Vec::with_capacity(capacity));
        let mut next = 0;
        for (task, _) in tasks {
            while let Some(lower) = old.get(next).filter(|it| **it < task.partition) {
                list.push(*lower);
                next += 1;
            }
            if is_added { list.push(task.partition) } else { next += 1 }
        }
        list.extend_from_slice(&old[next..]);
        if list.is_empty() {
            self.0.remove(subtopology);
        }
    }
}

/// Returns a function that counts a task. Consecutive tasks of a subtopology share one lookup.
pub(super) fn counter(counts: Option<&TaskCounts>) -> impl FnMut(&Task) -> usize {
    let (mut subtopology, mut list): (Option<Str>, &[i32]) = (None, &[]);
    move |task| {
        if subtopology.as_ref().is_none_or(|it| compare_names(it, &task.subtopology).is_ne()) {
            list = counts.and_then(|it| it.0.get(&task.subtopology)).map_or(&[], |it| it);
            subtopology = Some(task.subtopology.clone());
        }
        let rest = &list[list.partition_point(|it| *it < task.partition)..];
        rest.iter().take_while(|it| **it == task.partition).count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::streams::task::Role;

    fn task(subtopology: &str, partition: i32) -> Task {
        Task::new(Role::Active, &subtopology.into(), partition)
    }

    #[test]
    fn tasks_are_counted_with_one_entry_per_subtopology() {
        let mut counts = TaskCounts::default();
        let runs = [("a", [1, 3, 5]), ("a", [0, 3, 9]), ("b", [2, 3, 4])];
        let runs = runs.map(|(id, partitions)| partitions.map(|it| (task(id, it), 0)));
        runs.iter().for_each(|run| counts.update(run, true));
        assert_eq!(counts.0.len(), 2);
        let probes = [("a", 3), ("a", 2), ("c", 2), ("b", 2), ("a", 9), ("a", 5)];
        let probes = probes.map(|(id, partition)| task(id, partition));
        assert_eq!(probes.each_ref().map(counter(Some(&counts))), [2, 0, 0, 1, 1, 1]);
        counts.update(&runs[0], false);
        assert_eq!(probes.each_ref().map(counter(Some(&counts))), [1, 0, 0, 1, 1, 0]);
        runs[1..].iter().for_each(|run| counts.update(run, false));
        assert!(counts.is_empty());
    }
}
