//! Derives memory budgets from the host's memory and the cgroup limits, and measures its use.
#![allow(clippy::disallowed_methods)] // It reads the files of the kernel.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use config::SimpleSettings;
use runtime::Space;

use crate::cgroups::Limit;

const MEMINFO: &str = "/proc/meminfo";
/// Requests and responses may take a quarter of the memory at most.
const BUDGET_SHARE: u64 = 4;
/// The budget where memory is plentiful. More would only lengthen queues and evict the page cache.
const BUDGET_BYTES: u64 = 256 << 20;
/// The budget per data shard, if the sum exceeds [`BUDGET_BYTES`].
const BUDGET_BYTES_PER_SHARD: u64 = 32 << 20;
/// The memory size if neither `/proc` nor a cgroup reports one.
const ASSUMED_BYTES: u64 = 2 << 30;
/// Dirty pages may take a tenth of the memory, the default `vm.dirty_background_ratio`.
const DIRTY_SHARE: u64 = 10;
/// Producer state may take an eighth of the memory before producers expire early.
const PRODUCER_SHARE: u64 = 8;

/// The node's memory for producer state.
pub(crate) fn producer_bytes_max() -> usize {
    usize::try_from(memory_bytes() / PRODUCER_SHARE).unwrap_or(usize::MAX)
}

/// The limit on dirty bytes per log directory.
pub(crate) fn dirty_bytes_max(directories: usize) -> u64 {
    let sysctl =
        |name: &str| fs::read_to_string(format!("/proc/sys/vm/{name}")).ok()?.trim().parse().ok();
    let memory = memory_bytes();
    dirty_budget(memory, machine_bytes().unwrap_or(memory), sysctl) / directories.max(1) as u64
}

/// The kernel throttles writers from halfway between its two thresholds. This leaves a third of
/// that to in-sync followers, which may exceed the limit, and to other files.
fn dirty_budget(
    memory_bytes: u64,
    machine_bytes: u64,
    sysctl: impl Fn(&str) -> Option<u64>,
) -> u64 {
    let threshold = |name: &str, default_percent: u64| {
        // A cgroup gets its share of a threshold in bytes.
        let (part, whole) = match sysctl(&format!("{name}_bytes")) {
            Some(bytes @ 1..) => (bytes.min(machine_bytes), machine_bytes),
            _ => (sysctl(&format!("{name}_ratio")).unwrap_or(default_percent), 100),
        };
        (u128::from(memory_bytes) * u128::from(part) / u128::from(whole.max(1))) as u64
    };
    let (limit, background) = (threshold("dirty", 20), threshold("dirty_background", 10));
    let background = if background < limit { background } else { limit / 2 };
    (memory_bytes / DIRTY_SHARE).min((limit + background) / 3)
}

/// The node's memory budget for requests and responses: `queued.max.request.bytes` if it is set.
pub(crate) fn budget_bytes(settings: &SimpleSettings, data_shards: usize) -> usize {
    let configured = u64::try_from(settings.queued_max_request_bytes).ok().filter(|it| *it > 0);
    let bytes = configured.unwrap_or_else(|| default_budget(memory_bytes(), data_shards as u64));
    usize::try_from(bytes).unwrap_or(usize::MAX)
}

fn default_budget(memory_bytes: u64, data_shards: u64) -> u64 {
    BUDGET_BYTES.max(BUDGET_BYTES_PER_SHARD * data_shards).min(memory_bytes / BUDGET_SHARE)
}

/// The function that measures the free memory. Its files are opened now, and stay open.
pub(crate) fn meter() -> fn() -> Option<Space> {
    static METER: LazyLock<Option<Meter>> =
        LazyLock::new(|| Meter::open(MEMINFO.as_ref(), Limit::MEMORY.all()));
    LazyLock::force(&METER);
    || METER.as_ref()?.measure()
}

struct Meter {
    meminfo: File,
    total_bytes: u64,
    /// Each limit that is below the host's memory, and the file with its cgroup's usage.
    cgroups: Vec<(u64, File)>,
}

impl Meter {
    fn open(meminfo: &Path, mut limits: Vec<(u64, PathBuf)>) -> Option<Self> {
        let meminfo = File::open(meminfo).ok()?;
        let machine_bytes = read_number(&meminfo, parse_mem_total)?;
        limits.retain(|(limit, _)| *limit < machine_bytes);
        let cgroups = limits.iter().filter_map(|(limit, path)| {
            let open = |name| File::open(path.with_file_name(name)).ok();
            Some((*limit, open("memory.current").or_else(|| open("memory.usage_in_bytes"))?))
        });
        let total_bytes = limits.iter().map(|(limit, _)| *limit).fold(machine_bytes, u64::min);
        Some(Self { meminfo, total_bytes, cgroups: cgroups.collect() })
    }

    fn measure(&self) -> Option<Space> {
        let mut usable_bytes = read_number(&self.meminfo, |text| parse_bytes(text, "MemFree:"))?;
        for (limit, usage) in &self.cgroups {
            let used = read_number(usage, |text| text.trim().parse().ok())?;
            usable_bytes = usable_bytes.min(limit.saturating_sub(used));
        }
        Some(Space { total_bytes: self.total_bytes, usable_bytes })
    }
}

/// Parses the first lines of a file.
fn read_number(file: &File, parse: fn(&str) -> Option<u64>) -> Option<u64> {
    let mut start = [0; 128];
    let length = file.read_at(&mut start, 0).ok()?;
    parse(str::from_utf8(&start[..length]).ok()?)
}

/// The lowest of the host's memory and the cgroup limits.
pub(crate) fn memory_bytes() -> u64 {
    machine_bytes().into_iter().chain(Limit::MEMORY.lowest()).min().unwrap_or(ASSUMED_BYTES)
}

fn machine_bytes() -> Option<u64> {
    parse_mem_total(&fs::read_to_string(MEMINFO).ok()?)
}

fn parse_mem_total(meminfo: &str) -> Option<u64> {
    parse_bytes(meminfo, "MemTotal:")
}

fn parse_bytes(meminfo: &str, key: &str) -> Option<u64> {
    let line = meminfo.lines().find_map(|line| line.strip_prefix(key))?;
    let kibibytes: u64 = line.trim().strip_suffix(" kB")?.trim().parse().ok()?;
    kibibytes.checked_mul(1024)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_budget_follows_memory_and_shards() {
        for (memory_mb, shards, budget_mb) in [(512, 2, 128), (24_000, 2, 256), (24_000, 32, 1024)]
        {
            assert_eq!(default_budget(memory_mb << 20, shards), budget_mb << 20);
        }
    }

    #[test]
    fn free_memory_is_the_least_that_the_host_and_the_cgroups_leave() {
        for usage in ["memory.current", "memory.usage_in_bytes"] {
            let directory = tempfile::tempdir().unwrap();
            let path = |name| directory.path().join(name);
            fs::write(path("meminfo"), "MemTotal:  8 kB\nMemFree:  2 kB\n").unwrap();
            fs::write(path(usage), "").unwrap();
            let meter = Meter::open(&path("meminfo"), vec![(5_000, path("limit"))]).unwrap();
            for (used, usable_bytes) in [("10\n", 2_048), ("4900\n", 100), ("5001\n", 0)] {
                fs::write(path(usage), used).unwrap();
                assert_eq!(meter.measure(), Some(Space { total_bytes: 5_000, usable_bytes }));
            }
        }
    }

    #[test]
    fn the_total_is_read_in_bytes() {
        let text = "MemTotal:       24553132 kB\nMemFree:        1 kB\n";
        assert_eq!(parse_mem_total(text), Some(24_553_132 * 1024));
        assert_eq!(parse_mem_total("MemFree: 1 kB"), None);
    }

    #[test]
    fn the_dirty_limits_of_all_directories_stay_below_that_of_the_kernel() {
        assert!(100 * dirty_bytes_max(100) <= dirty_bytes_max(1));
        for (memory, sysctls, expected) in [
            (9_000, &[][..], 900),
            (9_000, &[("dirty_ratio", 80), ("dirty_background_ratio", 5)], 900),
            (9_000, &[("dirty_bytes", 0), ("dirty_ratio", 10)], 450),
            (9_000, &[("dirty_bytes", 200), ("dirty_background_bytes", 100)], 100),
            (900, &[("dirty_bytes", 200), ("dirty_background_bytes", 100)], 10),
        ] {
            let sysctl = |name: &str| sysctls.iter().find(|it| it.0 == name).map(|it| it.1);
            assert_eq!(dirty_budget(memory, 9_000, sysctl), expected, "{sysctls:?}");
        }
    }
}
