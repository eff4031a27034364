//! Reads from sysfs which CPUs share a physical core or a NUMA node.

use std::fs;
use std::ops::RangeInclusive;
use std::path::Path;

use base::CompactSort;

const SYSFS: &str = "/sys/devices/system";

/// The CPUs that a node may use. Where sysfs is missing or unreadable, a CPU counts as a physical
/// core, and as part of one further NUMA node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Topology(Vec<Cpu>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Cpu {
    number: usize,
    /// The lowest number among its SMT siblings and itself.
    physical_core: usize,
    numa_node: Option<usize>,
}

impl Topology {
    /// `cpus` is in ascending order.
    pub(crate) fn of_host(cpus: &[usize]) -> Self {
        Self::read(Path::new(SYSFS), cpus)
    }

    /// Every CPU is a physical core, and there is one NUMA node.
    pub(crate) fn flat(cpus: &[usize]) -> Self {
        let cpu = |&number: &usize| Cpu { number, physical_core: number, numa_node: None };
        Self(cpus.iter().map(cpu).collect())
    }

    fn read(root: &Path, cpus: &[usize]) -> Self {
        let list =
            |path: String| parse_cpu_ranges(fs::read_to_string(root.join(path)).ok()?.trim());
        let names = uring::list_names(&root.join("node")).unwrap_or_default();
        let nodes: Vec<(usize, Vec<RangeInclusive<usize>>)> = names
            .iter()
            .filter_map(|name| name.to_str()?.strip_prefix("node")?.parse().ok())
            .filter_map(|node: usize| Some((node, list(format!("node/node{node}/cpulist"))?)))
            .collect();
        let cpu = |&number: &usize| {
            let siblings = list(format!("cpu/cpu{number}/topology/thread_siblings_list"));
            let lowest = siblings.and_then(|ranges| ranges.iter().map(|it| *it.start()).min());
            let node = nodes.iter().find(|(_, cpus)| cpus.iter().any(|it| it.contains(&number)));
            let numa_node = node.map(|(node, _)| *node);
            Cpu { number, physical_core: lowest.unwrap_or(number), numa_node }
        };
        Self(cpus.iter().map(cpu).collect())
    }

    /// The CPUs in the order in which threads should take them: one of each physical core before
    /// any sibling, and one NUMA node after the other.
    pub(crate) fn by_preference(&self) -> Vec<usize> {
        let mut cpus: Vec<_> =
            self.0.iter().map(|cpu| (self.rank(cpu), cpu.numa_node, cpu.number)).collect();
        cpus.compact_sort();
        cpus.into_iter().map(|(.., number)| number).collect()
    }

    /// Leaves out the first of every `step` physical cores, with its siblings. Of a single physical
    /// core, it leaves out the first CPU.
    pub(crate) fn without_every(&self, step: usize) -> Self {
        let (cpus, physical) = (self.by_preference(), self.physical_cores());
        let is_left_out = |cpu| match physical {
            1 => cpu == cpus[0],
            _ => cpus[..physical].iter().step_by(step).any(|it| self.are_siblings(*it, cpu)),
        };
        Self(self.0.iter().copied().filter(|cpu| !is_left_out(cpu.number)).collect())
    }

    pub(crate) fn physical_cores(&self) -> usize {
        self.0.iter().filter(|cpu| self.rank(cpu) == 0).count()
    }

    pub(crate) fn are_siblings(&self, left: usize, right: usize) -> bool {
        let core = |number| self.0.iter().find(|it| it.number == number).map(|it| it.physical_core);
        core(left) == core(right)
    }

    /// The CPUs of each NUMA node that has any.
    pub(crate) fn numa_nodes(&self) -> Vec<Vec<usize>> {
        let mut nodes = base::SortedMap::<_, Vec<usize>>::new();
        for cpu in &self.0 {
            nodes.entry(cpu.numa_node).or_default().push(cpu.number);
        }
        nodes.into_values().collect()
    }

    /// How many of its usable siblings have a lower number.
    fn rank(&self, cpu: &Cpu) -> usize {
        let siblings = self.0.iter().filter(|it| it.physical_core == cpu.physical_core);
        siblings.filter(|it| it.number < cpu.number).count()
    }
}

/// Reads a list such as `0-3,8`.
pub(crate) fn parse_cpu_ranges(list: &str) -> Option<Vec<RangeInclusive<usize>>> {
    let range = |item: &str| {
        let (first, last) = item.split_once('-').unwrap_or((item, item));
        Some(first.trim().parse().ok()?..=last.trim().parse().ok()?).filter(|it| !it.is_empty())
    };
    list.split(',').map(range).collect()
}

/// Writes a list such as `0-3,8`. A repeated CPU appears once.
pub(crate) fn format_cpu_ranges(cpus: &[usize]) -> String {
    let mut cpus = cpus.to_vec();
    cpus.sort_unstable();
    cpus.dedup();
    let ranges = cpus.chunk_by(|cpu, next| cpu + 1 == *next).map(|run| match run {
        [first, .., last] => format!("{first}-{last}"),
        _ => run[0].to_string(),
    });
    Vec::from_iter(ranges).join(",")
}

/// Trees of sysfs for tests, as lines of `path:content`.
#[cfg(test)]
pub(crate) mod trees {
    use super::*;

    /// Recorded with `grep` on a Firecracker VM with two CPUs.
    pub(crate) const RECORDED_VM: &str = include_str!("testdata/sysfs_two_cpu_vm.txt");

    /// Not recorded, but written in the kernel's format: two sockets of 16 cores with two threads
    /// each, numbered as is usual on bare metal, where CPU `n + 32` is the sibling of CPU `n`.
    pub(crate) fn two_sockets() -> String {
        let nodes = "node/node0/cpulist:0-15,32-47\nnode/node1/cpulist:16-31,48-63\n";
        siblings(64, |cpu| format!("{},{}", cpu % 32, cpu % 32 + 32)) + nodes
    }

    /// Not recorded: 32 CPUs whose siblings are adjacent, as in many VMs. A second NUMA node has
    /// only memory.
    pub(crate) fn adjacent_siblings() -> String {
        let nodes = "node/node0/cpulist:0-31\nnode/node1/cpulist:\nnode/online:0-1\n";
        siblings(32, |cpu| format!("{}-{}", cpu & !1, cpu | 1)) + nodes
    }

    /// Not recorded: 16 cores without SMT, whose numbers alternate between two NUMA nodes.
    pub(crate) fn alternating_without_smt() -> String {
        let nodes =
            "node/node0/cpulist:0,2,4,6,8,10,12,14\nnode/node1/cpulist:1,3,5,7,9,11,13,15\n";
        siblings(16, |cpu| cpu.to_string()) + nodes
    }

    fn siblings(cpus: usize, list: impl Fn(usize) -> String) -> String {
        let line = |cpu| format!("cpu/cpu{cpu}/topology/thread_siblings_list:{}\n", list(cpu));
        (0..cpus).map(line).collect()
    }

    /// Writes a tree, and reads it for these CPUs.
    pub(crate) fn read(tree: &str, cpus: &[usize]) -> Topology {
        Topology::read(write(tree).path(), cpus)
    }

    /// A repeated path adds a line to its file.
    #[allow(clippy::disallowed_methods, reason = "the test writes its input")]
    pub(crate) fn write(tree: &str) -> tempfile::TempDir {
        let root = tempfile::tempdir().unwrap();
        for (path, content) in tree.lines().map(|line| line.split_once(':').unwrap()) {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            let before = fs::read_to_string(&path).unwrap_or_default();
            fs::write(path, format!("{before}{content}\n")).unwrap();
        }
        root
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn physical_cores_come_first_and_numa_nodes_one_after_the_other() {
        let order = |tree: &str, cpus: &[usize]| trees::read(tree, cpus).by_preference();
        assert_eq!(order(trees::RECORDED_VM, &[0, 1]), [0, 1]);
        assert_eq!(order(&trees::two_sockets(), &[0, 16, 32, 33, 48]), [0, 33, 16, 32, 48]);
        assert_eq!(order(&trees::adjacent_siblings(), &[1, 2, 3, 4, 5]), [1, 2, 4, 3, 5]);
        assert_eq!(order(&trees::alternating_without_smt(), &[0, 1, 2, 3]), [0, 2, 1, 3]);
    }

    #[test]
    fn only_numa_nodes_with_usable_cpus_are_listed() {
        let nodes = |tree: &str, cpus: &[usize]| trees::read(tree, cpus).numa_nodes();
        assert_eq!(nodes(&trees::two_sockets(), &[0, 16, 47, 48]), [[0, 47], [16, 48]]);
        assert_eq!(nodes(&trees::two_sockets(), &[0, 47]), [[0, 47]]);
        assert_eq!(nodes(&trees::adjacent_siblings(), &[0, 31]), [[0, 31]]);
    }

    #[test]
    fn missing_and_malformed_files_leave_a_flat_topology() {
        let malformed = "cpu/cpu1/topology/thread_siblings_list:x\nnode/node0/cpulist:3-1";
        for tree in ["", malformed] {
            assert_eq!(trees::read(tree, &[0, 1, 2]), Topology::flat(&[0, 1, 2]));
        }
    }
}
