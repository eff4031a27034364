//! Assigns shards to CPU cores.

use base::SortedSet;
use config::{CountOrAuto, SimpleSettings};

use crate::topology::{Topology, format_cpu_ranges, parse_cpu_ranges};

/// With at least this many cores, the quorum shard gets a dedicated one by default.
const DEDICATED_QUORUM_CORES_MIN: usize = 4;
/// With at least this many physical cores, that is a physical core: its SMT siblings stay free.
const PHYSICAL_QUORUM_CORES_MIN: usize = 8;
/// Polling shards leave one in this many physical cores to other threads and to interrupts.
const CORES_PER_SPARE: usize = 8;
/// The limit on `corelane.shards`. The memory of the mesh grows with its square.
const SHARDS_MAX: u16 = 256;

/// The cores of a node's shards. A dedicated controller has no data shards.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Layout {
    /// The core of each data shard.
    pub(crate) data: Vec<usize>,
    /// The core of the quorum shard; it may be one of `data`.
    pub(crate) quorum: usize,
    /// Whether threads are pinned to those cores. If not, the numbers only name the threads.
    pub(crate) is_pinned: bool,
    /// The usable CPUs of each NUMA node.
    pub(crate) numa_nodes: Vec<Vec<usize>>,
    /// The CPUs of `corelane.cpu.list`, if it is set.
    listed: Option<Vec<usize>>,
    /// The cgroup's CPU quota, if it is less than the CPUs that the node may use.
    quota: Option<usize>,
    polling: Polling,
}

/// The effect of `corelane.polling.enable` (decision 0092).
#[derive(Clone, Debug, PartialEq, Eq)]
enum Polling {
    Off,
    /// The data shards poll, and the threads that run no shard are confined to these CPUs.
    On {
        spare: Vec<usize>,
    },
    /// It would add latency, for this reason.
    Refused(&'static str),
}

impl Layout {
    /// Whether the data shards poll instead of sleeping.
    pub(crate) fn polls(&self) -> bool {
        matches!(self.polling, Polling::On { .. })
    }

    /// Why they do not, although the settings ask for it.
    pub(crate) fn warning(&self) -> Option<String> {
        let Polling::Refused(cause) = self.polling else { return None };
        Some(format!("corelane.polling.enable has no effect, because {cause}"))
    }

    /// The number of threads that run shards. Each has its own, even if it shares a core.
    pub(crate) fn event_loops(&self) -> usize {
        self.data.len() + 1
    }

    /// The shards and their CPUs, for `corelane check`.
    pub(crate) fn describe(&self) -> String {
        let data = match self.data.len() {
            0 => "no data shards".to_owned(),
            1 => "1 data shard".to_owned(),
            count => format!("{count} data shards"),
        };
        if !self.is_pinned {
            return format!("{data} and the quorum, unpinned because of the cgroup's CPU quota");
        }
        let cpus = match format_cpu_ranges(&self.data) {
            list if list.is_empty() => list,
            list => format!(" on CPU {list}"),
        };
        let shards = format!("{data}{cpus}, and the quorum on CPU {}", self.quorum);
        let Polling::On { spare } = &self.polling else { return shards };
        format!("{shards}; data shards poll, and leave CPU {} spare", format_cpu_ranges(spare))
    }

    /// Confines the process to the spare CPUs or to `corelane.cpu.list`, and logs the effect of a
    /// CPU quota. Shards later pin themselves to their own CPUs.
    pub(crate) fn apply(&self) -> Result<(), String> {
        if let Some(quota) = self.quota {
            let cores = self.data.iter().chain([&self.quorum]).collect::<SortedSet<_>>().len();
            if cores > quota {
                tracing::warn!(cores, quota, "the configured cores exceed the cgroup's CPU quota");
            } else {
                tracing::info!(quota, "running unpinned within the cgroup's CPU quota");
            }
        }
        if let Polling::On { spare } = &self.polling {
            tracing::info!(spare_cores = ?spare, "data shards poll instead of sleeping");
            return runtime::confine(spare)
                .map_err(|error| format!("cannot apply corelane.polling.enable: {error}"));
        }
        let Some(cpus) = &self.listed else { return Ok(()) };
        runtime::confine(cpus).map_err(|error| format!("cannot apply corelane.cpu.list: {error}"))
    }
}

/// Distributes the shards over the permitted cores (`corelane.cpu.list`, `corelane.cores`,
/// `corelane.quorum.cores`, `corelane.shards`), within the cgroup's CPU quota. Fails if the
/// settings require unavailable cores.
pub(crate) fn layout(
    cores: &[usize],
    settings: &SimpleSettings,
    is_broker: bool,
) -> Result<Layout, String> {
    // This is the affinity mask, capped by the lowest quota of the process's cgroup (v1 or v2) and
    // its ancestors. The quota is rounded down, to one CPU at least, so no shard is throttled.
    let parallelism = std::thread::available_parallelism().map_or(usize::MAX, usize::from);
    distribute(cores, parallelism, settings, is_broker, Topology::of_host)
}

fn distribute(
    permitted: &[usize],
    parallelism: usize,
    settings: &SimpleSettings,
    is_broker: bool,
    read_topology: impl FnOnce(&[usize]) -> Topology,
) -> Result<Layout, String> {
    let list = settings.corelane_cpu_list.as_deref().filter(|list| !list.is_empty());
    let listed = list.map(|list| parse_cpu_list(list, permitted)).transpose()?;
    let cores = listed.as_deref().unwrap_or(permitted);
    let quota = Some(parallelism).filter(|quota| *quota < cores.len());
    let wanted = match settings.corelane_cores {
        CountOrAuto::Auto => {
            let needed = 1 + usize::from(settings.corelane_quorum_cores == CountOrAuto::Count(1));
            quota.map_or(cores.len(), |quota| quota.max(needed))
        }
        CountOrAuto::Count(count) => usize::from(count),
    };
    if wanted == 0 || wanted > cores.len() {
        return Err(format!(
            "corelane.cores={wanted}, but this process may run on {} cores. Give a number from 1 \
             to {}, or auto",
            cores.len(),
            cores.len()
        ));
    }
    // A quota grants time on shared CPUs. If each container pinned the first few, they would all
    // compete for the same ones.
    let is_pinned = quota.is_none() || wanted == cores.len();
    let topology = if is_pinned { read_topology(cores) } else { Topology::flat(cores) };
    let (data, quorum) = if is_broker {
        broker_cores(&topology, wanted, settings)?
    } else {
        (Vec::new(), topology.by_preference()[wanted - 1])
    };
    let (numa_nodes, polling) = (topology.numa_nodes(), Polling::Off);
    let layout = Layout { data, quorum, is_pinned, numa_nodes, listed, quota, polling };
    if !is_broker || !settings.corelane_polling_enable {
        return Ok(layout);
    }
    let polling = with_polling(layout.clone(), &topology, settings);
    Ok(polling.unwrap_or_else(|cause| Layout { polling: Polling::Refused(cause), ..layout }))
}

/// Frees some CPUs, unless `corelane.cores` has chosen how many. Fails if polling would do harm.
fn with_polling(
    mut layout: Layout,
    topology: &Topology,
    settings: &SimpleSettings,
) -> Result<Layout, &'static str> {
    const THROTTLED: &str = "polling would use up the cgroup's CPU quota. Remove the quota, or \
        limit the cpuset or corelane.cpu.list to that many CPUs";
    const NO_SPARE: &str = "no CPU would be left for disk threads and interrupts. Add CPUs, or \
        lower corelane.cores";
    const SHARED: &str = "shards would share a CPU. Lower corelane.shards";
    if layout.quota.is_some() {
        return Err(THROTTLED);
    }
    if settings.corelane_cores == CountOrAuto::Auto {
        let rest = topology.without_every(CORES_PER_SPARE);
        let wanted = Some(rest.by_preference().len()).filter(|it| *it > 0).ok_or(NO_SPARE)?;
        (layout.data, layout.quorum) = broker_cores(&rest, wanted, settings).or(Err(NO_SPARE))?;
    }
    if SortedSet::from_iter(&layout.data).len() < layout.data.len() {
        return Err(SHARED);
    }
    let mut spare = topology.by_preference();
    spare.retain(|cpu| !layout.data.contains(cpu) && *cpu != layout.quorum);
    if spare.is_empty() {
        return Err(NO_SPARE);
    }
    Ok(Layout { polling: Polling::On { spare }, ..layout })
}

/// The core of each data shard, and that of the quorum.
fn broker_cores(
    topology: &Topology,
    wanted: usize,
    settings: &SimpleSettings,
) -> Result<(Vec<usize>, usize), String> {
    let dedicated = match settings.corelane_quorum_cores {
        CountOrAuto::Auto => wanted >= DEDICATED_QUORUM_CORES_MIN,
        CountOrAuto::Count(1) if wanted > 1 => true,
        CountOrAuto::Count(count) => {
            return Err(format!(
                "corelane.quorum.cores={count} of {wanted} cores: the quorum takes one core for \
                 itself and leaves at least one for data. Give 1 (from two cores on) or auto"
            ));
        }
    };
    let (mut data, physical) = (topology.by_preference(), topology.physical_cores());
    let is_physical = dedicated && physical >= PHYSICAL_QUORUM_CORES_MIN;
    let quorum = data[if is_physical { wanted.min(physical) } else { wanted } - 1];
    data.retain(|cpu| !dedicated || *cpu != quorum);
    // The quorum's siblings are used only if the settings ask for that many cores or shards.
    let siblings: Vec<usize> =
        data.extract_if(.., |cpu| is_physical && topology.are_siblings(*cpu, quorum)).collect();
    data.extend(&siblings);
    data.truncate(wanted - usize::from(dedicated));
    let shards = match settings.corelane_shards {
        CountOrAuto::Auto if settings.corelane_cores == CountOrAuto::Auto => {
            data.len() - siblings.len()
        }
        CountOrAuto::Auto => data.len(),
        CountOrAuto::Count(count @ 1..=SHARDS_MAX) => usize::from(count),
        CountOrAuto::Count(count) => {
            return Err(format!("corelane.shards={count}: expected 1 to {SHARDS_MAX}, or auto"));
        }
    };
    Ok((data.into_iter().cycle().take(shards).collect(), quorum))
}

/// Reads a list such as `0-3,8` into ascending CPU numbers, all of which must be permitted.
fn parse_cpu_list(list: &str, permitted: &[usize]) -> Result<Vec<usize>, String> {
    let ranges = parse_cpu_ranges(list).ok_or_else(|| {
        format!("corelane.cpu.list={list}: expected CPU numbers and ranges, such as 0-3,8")
    })?;
    let mut cpus = SortedSet::new();
    for cpu in ranges.into_iter().flatten() {
        if !permitted.contains(&cpu) {
            return Err(format!(
                "corelane.cpu.list={list}: this process may not run on CPU {cpu}, only on {}",
                format_cpu_ranges(permitted)
            ));
        }
        cpus.insert(cpu);
    }
    Ok(cpus.into_iter().collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::topology::trees;
    use config::BrokerConfig;

    fn settings(text: &str) -> SimpleSettings {
        let file = format!(
            "process.roles=controller\nnode.id=1\ncontroller.listener.names=C\n\
             listeners=C://127.0.0.1:2\nlistener.security.protocol.map=C:PLAINTEXT\n\
             controller.quorum.voters=1@127.0.0.1:2\n{text}"
        );
        BrokerConfig::parse(file.as_bytes()).expect("valid").simple
    }

    // Tests configs (broker): corelane.cores corelane.quorum.cores corelane.shards
    #[test]
    fn the_quorum_gets_a_dedicated_core_from_four_cores() {
        let cases = [
            (1, "", Ok((1, 0))),
            (2, "", Ok((2, 1))),
            (4, "", Ok((3, 3))),
            (8, "corelane.cores=3", Ok((3, 2))),
            (8, "corelane.cores=2\ncorelane.quorum.cores=1", Ok((1, 1))),
            (3, "corelane.quorum.cores=1", Ok((2, 2))),
            (2, "corelane.shards=64", Ok((64, 1))),
            (4, "corelane.shards=1", Ok((1, 3))),
            (2, "corelane.shards=257", Err("corelane.shards=257")),
            (2, "corelane.cores=3", Err("corelane.cores=3")),
            (1, "corelane.quorum.cores=1", Err("corelane.quorum.cores=1")),
        ];
        for (cores, text, expected) in cases {
            let cores: Vec<usize> = (0..cores).collect();
            match (distribute(&cores, cores.len(), &settings(text), true, Topology::flat), expected)
            {
                (Ok(layout), Ok((data, quorum))) => {
                    assert_eq!((layout.data.len(), layout.quorum), (data, quorum), "{text}");
                }
                (Err(error), Err(part)) => assert!(error.contains(part), "{error}"),
                (got, _) => panic!("{text}: {got:?}"),
            }
        }
    }

    #[test]
    fn the_quorum_gets_a_physical_core_and_shards_take_physical_cores_first() {
        let cpus =
            |list: &str| Vec::from_iter(parse_cpu_ranges(list).unwrap().into_iter().flatten());
        let [sockets, adjacent, no_smt] =
            [trees::two_sockets(), trees::adjacent_siblings(), trees::alternating_without_smt()];
        for (tree, permitted, text, data, quorum) in [
            (&*sockets, "0-63", "", "0-30,32-62", 31),
            (&sockets, "0-63", "corelane.cores=64", "0-30,32-63", 31),
            (&sockets, "0-63", "corelane.shards=63", "0-30,32-63", 31),
            (&sockets, "0-63", "corelane.cores=40", "0-30,32-39", 31),
            (&sockets, "0-63", "corelane.cpu.list=16-31,48-63", "16-30,48-62", 31),
            // Cpusets with eight physical cores, and with too few.
            (&sockets, "4-11,36-43", "", "4-10,36-42", 11),
            (&sockets, "0-3,32-35", "", "0-3,32-34", 35),
            (&adjacent, "0-31", "corelane.cores=4", "0,2,4", 6),
            (&adjacent, "0-31", "corelane.shards=3", "0,2,4", 30),
            (&no_smt, "0-15", "corelane.cores=10", "0,2,4,6,8,10,12,14,1", 3),
            (trees::RECORDED_VM, "0-1", "", "0-1", 1),
            ("", "0-63", "", "0-62", 63),
        ] {
            let read = |cpus: &[usize]| trees::read(tree, cpus);
            let layout = distribute(&cpus(permitted), 64, &settings(text), true, read).unwrap();
            assert_eq!((layout.data, layout.quorum), (cpus(data), quorum), "{permitted} {text}");
        }
    }

    #[test]
    fn a_controller_alone_has_no_data_cores() {
        let layout = distribute(&[0, 1, 2, 3, 4], 5, &settings(""), false, Topology::flat).unwrap();
        assert_eq!((layout.data, layout.quorum), (Vec::new(), 4));
    }

    #[test]
    fn a_quota_and_a_cpu_list_select_among_64_cores() {
        let cores: Vec<usize> = (0..64).collect();
        for (quota, text, data, quorum, is_pinned) in [
            (2, "", &[0, 1][..], 1, false),
            (4, "", &[0, 1, 2], 3, false),
            (1, "corelane.quorum.cores=1", &[0], 1, false),
            (2, "corelane.cores=3", &[0, 1, 2], 2, false),
            (64, "corelane.cores=2\ncorelane.cpu.list=", &[0, 1], 1, true),
            (64, "corelane.cpu.list=40, 8-10,9", &[8, 9, 10], 40, true),
            (64, "corelane.cpu.list=8-15\ncorelane.cores=2", &[8, 9], 9, true),
            (2, "corelane.cpu.list=8,9", &[8, 9], 9, true),
            (2, "corelane.cpu.list=8-15", &[8, 9], 9, false),
        ] {
            let layout = distribute(&cores, quota, &settings(text), true, Topology::flat).unwrap();
            let found = (&layout.data[..], layout.quorum, layout.is_pinned);
            assert_eq!(found, (data, quorum, is_pinned), "{quota} {text}");
        }
    }

    #[test]
    fn the_description_counts_the_shards_and_names_cpus_only_if_they_are_pinned() {
        let (cores, tree) = (Vec::from_iter(0..64), trees::two_sockets());
        for (quota, text, is_broker, expected) in [
            (64, "", true, "62 data shards on CPU 0-30,32-62, and the quorum on CPU 31"),
            (64, "corelane.cores=1", true, "1 data shard on CPU 0, and the quorum on CPU 0"),
            (64, "corelane.cores=2\ncorelane.shards=63", true, "63 data shards on CPU 0-1, and"),
            (64, "corelane.cores=1", false, "no data shards, and the quorum on CPU 0"),
            (8, "", true, "7 data shards and the quorum, unpinned because"),
        ] {
            let read = |cpus: &[usize]| trees::read(&tree, cpus);
            let text =
                distribute(&cores, quota, &settings(text), is_broker, read).unwrap().describe();
            assert!(text.starts_with(expected), "{text}");
        }
    }

    #[test]
    fn polling_leaves_whole_cores_on_each_numa_node() {
        let (sockets, adjacent) = (trees::two_sockets(), trees::adjacent_siblings());
        for (tree, cpus, quota, text, shards, spare) in [
            (&*sockets, 64, 64, "", 54, "0,8,16,24,32,40,48,56,63"),
            ("", 64, 64, "", 55, "0,8,16,24,32,40,48,56"),
            ("", 64, 64, "corelane.cores=60", 59, "60-63"),
            ("", 64, 4, "corelane.cpu.list=8-11", 3, "8"),
            ("", 2, 2, "", 1, "0"),
            (&adjacent, 8, 8, "", 5, "0-1"),
            (&adjacent, 2, 2, "", 1, "0"),
        ] {
            let settings = settings(&format!("corelane.polling.enable=true\n{text}"));
            let read = |cpus: &[usize]| trees::read(tree, cpus);
            let layout =
                distribute(&Vec::from_iter(0..cpus), quota, &settings, true, read).unwrap();
            assert!(layout.describe().ends_with(&format!("CPU {spare} spare")), "{layout:?}");
            assert_eq!((layout.data.len(), layout.polls()), (shards, true), "{layout:?}");
        }
    }

    #[test]
    fn polling_that_would_add_latency_changes_nothing() {
        for (cpus, quota, text, is_broker, cause) in [
            (64, 8, "", true, "CPU quota"),
            (1, 1, "", true, "no CPU would be left"),
            (8, 8, "corelane.cores=8", true, "no CPU would be left"),
            (2, 2, "corelane.quorum.cores=1", true, "no CPU would be left"),
            (8, 8, "corelane.shards=7", true, "share a CPU"),
            (8, 8, "", false, ""),
        ] {
            let [off, on] = [false, true].map(|polls| {
                let settings = settings(&format!("corelane.polling.enable={polls}\n{text}"));
                let cores = Vec::from_iter(0..cpus);
                distribute(&cores, quota, &settings, is_broker, Topology::flat).unwrap()
            });
            assert!(!on.polls() && on.warning().unwrap_or_default().contains(cause), "{on:?}");
            assert_eq!(Layout { polling: Polling::Off, ..on }, off);
        }
    }

    #[test]
    fn a_bad_cpu_list_is_explained() {
        for list in ["x", "1,", "3-1", "-1", "1-", "0-1-2", "0 1", "99999999999999999999"] {
            let error = parse_cpu_list(list, &[0, 1, 2, 3]).unwrap_err();
            assert!(error.contains("expected CPU numbers"), "{error}");
        }
        let error = parse_cpu_list("0-18446744073709551615", &[0, 1, 3]).unwrap_err();
        assert!(error.ends_with("may not run on CPU 2, only on 0-1,3"), "{error}");
    }
}
