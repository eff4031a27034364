//! Finds the host's settings that cost latency. It only reads them.

use std::fs;
use std::path::Path;

use base::{SortedMap, SortedSet};

use super::Report;
use crate::layout::Layout;
use crate::topology::{format_cpu_ranges, parse_cpu_ranges};

const SUBJECT: &str = "latency";
const CPUS: &str = "sys/devices/system/cpu";
/// An idle state is deep if leaving it takes longer, which is about the time of a small request.
const EXIT_LATENCY_US_MAX: u32 = 20;
/// Reading these takes a system call and an access to a device.
const SLOW_CLOCKS: [&str; 2] = ["hpet", "acpi_pm"];

/// Most of these settings save power, so they are warnings only for a node that polls.
pub(super) fn check(layout: &Layout, report: &mut Report) {
    let polling = if layout.polls() { &layout.data[..] } else { &[] };
    let findings = Host(Path::new("/")).findings(&layout.numa_nodes, polling);
    if findings.is_empty() {
        report.ok(SUBJECT, "no visible setting of the CPUs or the kernel adds latency");
    }
    for finding in &findings {
        match layout.polls() {
            true => report.warning(SUBJECT, finding),
            false => report.note(SUBJECT, finding),
        }
    }
}

/// The directory that has `sys` and `proc`. A VM or container lacks many of their files.
struct Host<'a>(&'a Path);

impl Host<'_> {
    /// `numa_nodes` has all CPUs of the node.
    fn findings(&self, numa_nodes: &[Vec<usize>], polling: &[usize]) -> Vec<String> {
        let mut cpus = numa_nodes.concat();
        let mut findings = self.governors(&cpus);
        cpus.retain(|cpu| !polling.contains(cpu));
        findings.extend(self.idle_states(&cpus));
        findings.extend(self.interrupts(polling));
        findings.extend(self.clock());
        findings.extend(self.numa_balancing().filter(|_| numa_nodes.len() > 1));
        findings.extend(self.swap());
        findings
    }

    fn governors(&self, cpus: &[usize]) -> Vec<String> {
        let mut by_name = SortedMap::<String, Vec<usize>>::new();
        for cpu in cpus {
            let name = self.read(&format!("{CPUS}/cpu{cpu}/cpufreq/scaling_governor"));
            if let Some(name) = name.filter(|name| name != "performance") {
                by_name.entry(name).or_default().push(*cpu);
            }
        }
        let describe = |(name, cpus): (String, Vec<usize>)| {
            format!(
                "the governor {name} lowers the frequency of CPU {} at light load; change it with \
                 `cpupower frequency-set -g performance`",
                format_cpu_ranges(&cpus)
            )
        };
        by_name.into_iter().map(describe).collect()
    }

    fn idle_states(&self, cpus: &[usize]) -> Option<String> {
        let deep = cpus.iter().filter_map(|cpu| Some((*cpu, self.deep_exit_latency_us(*cpu)?)));
        let (cpus, latencies): (Vec<usize>, Vec<u32>) = deep.unzip();
        Some(format!(
            "CPU {} can take {} µs to leave a deep idle state; unless a tool such as TuneD limits \
             that, disable those states with `cpupower idle-set -D {}`",
            format_cpu_ranges(&cpus),
            latencies.iter().max()?,
            EXIT_LATENCY_US_MAX + 1
        ))
    }

    fn deep_exit_latency_us(&self, cpu: usize) -> Option<u32> {
        // In this file, 0 permits every state and `n/a` none.
        let limit = self.read(&format!("{CPUS}/cpu{cpu}/power/pm_qos_resume_latency_us"));
        let limit = limit.filter(|it| it != "0").map_or(u32::MAX, |it| it.parse().unwrap_or(0));
        let states = format!("{CPUS}/cpu{cpu}/cpuidle");
        let latency = |state: String| {
            let number = |name| self.number(&format!("{states}/{state}/{name}"));
            number("latency").filter(|_| number("disable") != Some(1))
        };
        let latencies = self.list(&states).into_iter().filter_map(latency);
        latencies.filter(|it| *it > EXIT_LATENCY_US_MAX && *it <= limit).max()
    }

    fn interrupts(&self, polling: &[usize]) -> Vec<String> {
        let describe = |interface: String| {
            // The interrupts of a virtio device belong to its parent.
            let lists = ["msi_irqs", "../msi_irqs"].into_iter();
            let mut lists =
                lists.map(|it| self.list(&format!("sys/class/net/{interface}/device/{it}")));
            let targets = lists.find(|it| !it.is_empty())?.into_iter().filter_map(|irq| {
                parse_cpu_ranges(&self.read(&format!("proc/irq/{irq}/effective_affinity_list"))?)
            });
            let cpus =
                Vec::from_iter(targets.flatten().flatten().filter(|it| polling.contains(it)));
            (!cpus.is_empty()).then(|| {
                format!(
                    "{interface} interrupts the shards on CPU {}; move its interrupts to the spare \
                     CPUs with IRQBALANCE_BANNED_CPULIST or /proc/irq/*/smp_affinity_list",
                    format_cpu_ranges(&cpus)
                )
            })
        };
        self.list("sys/class/net").into_iter().filter_map(describe).collect()
    }

    fn clock(&self) -> Option<String> {
        let name = self.read("sys/devices/system/clocksource/clocksource0/current_clocksource")?;
        SLOW_CLOCKS.contains(&&*name).then(|| {
            format!("the clock source {name} is slow to read; use tsc if the kernel offers it")
        })
    }

    fn numa_balancing(&self) -> Option<String> {
        let text = "NUMA balancing causes page faults in the shards; set kernel.numa_balancing=0";
        (self.number("proc/sys/kernel/numa_balancing")? != 0).then(|| text.to_owned())
    }

    fn swap(&self) -> Option<String> {
        let has_swap = self.read("proc/swaps")?.lines().count() > 1;
        let value = self.number("proc/sys/vm/swappiness").filter(|it| has_swap && *it > 1)?;
        Some(format!(
            "vm.swappiness={value} lets the page cache push the node to swap; set it to 1"
        ))
    }

    fn read(&self, path: &str) -> Option<String> {
        Some(fs::read_to_string(self.0.join(path)).ok()?.trim().to_owned())
    }

    fn number(&self, path: &str) -> Option<u32> {
        self.read(path)?.parse().ok()
    }

    fn list(&self, path: &str) -> SortedSet<String> {
        let names = uring::list_names(&self.0.join(path)).unwrap_or_default();
        names.iter().filter_map(|name| Some(name.to_str()?.to_owned())).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::topology::trees;

    /// The node has CPU 0-2 on two NUMA nodes, and polls on CPU 2. `@` starts the path of a CPU.
    fn check(files: &[&str], expected: &[&str]) {
        let root = trees::write(&files.join("\n").replace('@', &format!("{CPUS}/cpu")));
        let found = Host(root.path()).findings(&[vec![0], vec![1, 2]], &[2]);
        assert_eq!(found.len(), expected.len(), "{files:?}: {found:?}");
        assert!(found.iter().zip(expected).all(|(it, part)| it.contains(part)), "{found:?}");
    }

    #[test]
    fn governors_of_the_nodes_cpus_are_grouped() {
        let names = [(0, "performance"), (1, "powersave"), (2, "powersave"), (3, "ondemand")];
        let files = names.map(|(cpu, name)| format!("@{cpu}/cpufreq/scaling_governor:{name}"));
        check(&[&files.join("\n")], &["powersave lowers the frequency of CPU 1-2 "]);
    }

    #[test]
    fn a_deep_idle_state_counts_only_if_a_cpu_can_enter_it() {
        let deep = "@0/cpuidle/state2/latency:170";
        let limit = |value| format!("@0/power/pm_qos_resume_latency_us:{value}");
        check(&[deep, &limit("0"), "@1/cpuidle/state1/latency:21"], &["CPU 0-1 can take 170 µs"]);
        check(&[deep, "@0/cpuidle/state2/disable:1", "@0/cpuidle/state1/latency:20"], &[]);
        check(&[deep, &limit("169")], &[]);
        check(&[deep, &limit("n/a")], &[]);
        check(&["@2/cpuidle/state2/latency:170", "@0/cpuidle/state2/latency:x"], &[]);
    }

    #[test]
    fn network_interrupts_count_only_on_polling_cpus() {
        let device = "sys/class/net/eth0/device/msi_irqs/40:msix";
        let target = |irq, cpus| format!("proc/irq/{irq}/effective_affinity_list:{cpus}");
        check(&[device, &target(40, "1-3")], &["eth0 interrupts the shards on CPU 2;"]);
        check(&[device, &target(40, "0"), &target(41, "2")], &[]);
    }

    #[test]
    fn the_clock_numa_balancing_and_swap_are_reported() {
        let clock = "sys/devices/system/clocksource/clocksource0/current_clocksource";
        let (numa, swappiness) = ("proc/sys/kernel/numa_balancing", "proc/sys/vm/swappiness");
        let files = |[a, b, c]: [&str; 3]| {
            format!("{clock}:{a}\n{numa}:{b}\n{swappiness}:{c}\nproc/swaps:Filename")
        };
        let swap = "proc/swaps:/dev/sda2";
        check(&[&files(["hpet", "1", "60"]), swap], &["hpet", "NUMA", "swappiness=60"]);
        check(&[&files(["tsc", "0", "1"]), swap], &[]);
        check(&[&files(["tsc", "0", "60"])], &[]);
        check(&[], &[]);
    }
}
