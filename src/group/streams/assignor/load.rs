//! How many tasks each member and each process has, and may have.

use base::SortedSet;

/// The resolution of a process's tasks per member.
const LOAD_SCALE: u64 = 1 << 20;

#[derive(Debug, Default)]
struct Process {
    /// The task count and index of each member.
    members: SortedSet<(usize, usize)>,
    tasks: usize,
    /// How many more of its members may go beyond the base quota.
    extras_left: usize,
}

impl Process {
    fn load(&self) -> u64 {
        self.tasks as u64 * LOAD_SCALE / self.members.len() as u64
    }
}

/// Every member may have `base` tasks. The remainder of the division gives some members one more,
/// and each process gets a share of these extras that matches its size.
#[derive(Debug, Default)]
pub(super) struct Loads {
    /// The task count and process of each member.
    members: Vec<(usize, usize)>,
    processes: Vec<Process>,
    by_load: SortedSet<(u64, usize)>,
    base: usize,
    extras_left: usize,
}

impl Loads {
    /// Adds the next member. A new process takes the next index.
    pub(super) fn add_member(&mut self, process: usize) {
        if process == self.processes.len() {
            self.processes.push(Process::default());
            self.by_load.insert((0, process));
        }
        self.processes[process].members.insert((0, self.members.len()));
        self.members.push((0, process));
    }

    pub(super) fn process_count(&self) -> usize {
        self.processes.len()
    }

    pub(super) fn process_of(&self, member: usize) -> usize {
        self.members[member].1
    }

    /// Divides `total` tasks, which include those given so far.
    pub(super) fn set_quota(&mut self, total: usize) {
        let size = self.members.len().max(1);
        let extras = total % size;
        (self.base, self.extras_left) = (total / size, extras);
        for process in &mut self.processes {
            let used = process.members.range((self.base + 1, 0)..).count();
            let share = (extras * process.members.len()).div_ceil(size);
            process.extras_left = share.saturating_sub(used);
            self.extras_left = self.extras_left.saturating_sub(used);
        }
    }

    pub(super) fn has_room(&self, member: usize) -> bool {
        let (tasks, process) = self.members[member];
        let has_extra = self.extras_left > 0 && self.processes[process].extras_left > 0;
        tasks < self.base || tasks == self.base && has_extra
    }

    /// The member of a process with the fewest tasks.
    pub(super) fn idlest_member(&self, process: usize) -> usize {
        self.processes[process].members.first().expect("a process has a member").1
    }

    /// The processes, ordered by their tasks per member.
    pub(super) fn idlest_processes(&self) -> impl Iterator<Item = usize> {
        self.by_load.iter().map(|(_, process)| *process)
    }

    /// Leaves a process out of [`Self::idlest_processes`] until it gets a task or is restored.
    pub(super) fn exclude(&mut self, process: usize) {
        self.by_load.remove(&(self.processes[process].load(), process));
    }

    pub(super) fn restore_all(&mut self) {
        self.by_load = self.processes.iter().map(Process::load).zip(0..).collect();
    }

    pub(super) fn give_task(&mut self, member: usize) {
        let (tasks, index) = self.members[member];
        self.exclude(index);
        let process = &mut self.processes[index];
        if tasks == self.base {
            self.extras_left = self.extras_left.saturating_sub(1);
            process.extras_left = process.extras_left.saturating_sub(1);
        }
        process.members.remove(&(tasks, member));
        process.members.insert((tasks + 1, member));
        process.tasks += 1;
        self.members[member].0 += 1;
        self.by_load.insert((process.load(), index));
    }
}
