//! Runs a node under Valgrind's Callgrind, and reads its profiles.

use std::ffi::OsString;
use std::fs;
use std::process::Command;
use std::time::Duration;

use harness::{Child, Node};

const DUMP_TIMEOUT: Duration = Duration::from_secs(60);
/// Callgrind appends the number of each dump.
const PROFILE: &str = "callgrind";
/// Fixed sizes make the misses independent of the machine.
const CACHES: &str = "--cache-sim=yes --I1=32768,8,64 --D1=32768,8,64 --LL=1048576,16,64";

/// What all threads of a process did between two dumps.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Totals {
    /// In user space.
    pub(crate) instructions: u64,
    /// Calls into mimalloc from outside it.
    pub(crate) allocations: u64,
    /// Without clock reads, which enter the kernel only because Valgrind hides the vDSO.
    pub(crate) system_calls: u64,
    /// Reads and writes that miss the first-level data cache, if that is simulated.
    pub(crate) cache_misses: Option<u64>,
}

/// Makes the node's next launch run under Callgrind, which does not support io_uring.
pub(crate) fn wrap(node: &mut Node, simulates_caches: bool) {
    let fixed = "valgrind --quiet --tool=callgrind --collect-systime=yes --compress-strings=no";
    let output = format!("--callgrind-out-file={}", node.directory().join(PROFILE).display());
    let pipes = pipes_option(node);
    let caches = CACHES.split(' ').filter(|_| simulates_caches);
    node.wrapper =
        fixed.split(' ').chain(caches).chain([&*output, &pipes]).map(OsString::from).collect();
}

/// The nodes' profiles since their previous dump. All dump at once, which keeps the pause short.
pub(crate) fn dump(nodes: &[&Node]) -> Result<Vec<String>, String> {
    let spawn = |node: &&Node| {
        let pid = node.process.as_ref().ok_or("the node is not running")?.pid();
        let mut vgdb = Command::new("vgdb");
        vgdb.args([&pipes_option(node), &format!("--pid={pid}"), "--max-invoke-ms=10", "dump"]);
        Child::spawn(&mut vgdb, "")
    };
    for child in Vec::from_iter(nodes.iter().map(spawn)) {
        let output = child?.finish(DUMP_TIMEOUT)?;
        if !output.status.success() {
            return Err(output.to_string());
        }
    }
    nodes.iter().map(|node| take_profile(node)).collect()
}

fn take_profile(node: &Node) -> Result<String, String> {
    let mut files = fs::read_dir(node.directory()).into_iter().flatten().flatten();
    let file =
        files.find(|it| it.file_name().to_string_lossy().starts_with(&format!("{PROFILE}.")));
    let path = file.ok_or("Callgrind wrote no profile")?.path();
    let text = fs::read_to_string(&path).and_then(|text| fs::remove_file(&path).map(|()| text));
    text.map_err(|error| format!("{}: {error}", path.display()))
}

impl Totals {
    /// Reads a profile that was written with the options of [`wrap`].
    pub(crate) fn parse(profile: &str) -> Result<Self, String> {
        let (mut caller, mut callee, mut allocations, mut clock_reads) = ("", "", 0, 0);
        let (mut events, mut totals) = ("", "");
        for line in profile.lines() {
            match line.split_once(['=', ':']) {
                Some(("events", names)) => events = names,
                Some(("totals", values)) => totals = values,
                Some(("fn", name)) => caller = name.trim_start_matches('_'),
                Some(("cfn", name)) => callee = name,
                Some(("calls", fields)) => {
                    let calls = fields.split(' ').next().and_then(|it| it.parse::<u64>().ok());
                    let calls = calls.ok_or_else(|| format!("invalid profile line: {line}"))?;
                    // There are many entry points, such as `mi_wmalloc_small` and `mi_realloc`.
                    let allocates = callee.starts_with("mi_") && callee.contains("alloc");
                    if allocates && !caller.starts_with("mi_") {
                        allocations += calls;
                    } else if callee.trim_start_matches('_').starts_with("clock_gettime") {
                        clock_reads += calls;
                    }
                }
                _ => {}
            }
        }
        let total = |event: &str| {
            let mut pairs = events.split_whitespace().zip(totals.split_whitespace());
            let total = pairs.find(|(name, _)| *name == event).and_then(|it| it.1.parse().ok());
            total.ok_or_else(|| format!("the profile has no total of {event}"))
        };
        let instructions: u64 = total("Ir")?;
        let system_calls = total("sysCount")?.saturating_sub(clock_reads);
        let cache_misses =
            total("D1mr").ok().zip(total("D1mw").ok()).map(|(read, write)| read + write);
        Ok(Self { instructions, allocations, system_calls, cache_misses })
    }
}

/// Keeps the pipes of `vgdb` in the node's directory, because a killed process leaves them behind.
fn pipes_option(node: &Node) -> String {
    format!("--vgdb-prefix={}", node.directory().join("vgdb").display())
}

#[cfg(test)]
mod tests {
    use super::*;

    const SAMPLE: &str = "events: Ir sysCount sysTime\n\
        fn=alloc::raw_vec::finish_grow\n0 10\n\
        cfn=mi_wmalloc_small\ncalls=5 0\n0 200\n\
        cfn=mi_realloc_aligned'2\ncalls=2 0\n0 90\n\
        cfn=mi_free\ncalls=100 0\n0 700\n\
        cfn=clock_gettime@@GLIBC_2.17\ncalls=30 0\n0 600 30\n\
        fn=mi_realloc_aligned\ncfn=mi_malloc\ncalls=20 0\n0 40\n\
        fn=_mi_heap_realloc_zero\ncfn=mi_zalloc\ncalls=40 0\n0 40\n\
        totals: 1600 34 9\n";

    #[test]
    fn calls_within_the_allocator_and_clock_reads_are_left_out() {
        let expected =
            Totals { instructions: 1_600, allocations: 7, system_calls: 4, cache_misses: None };
        assert_eq!(Totals::parse(SAMPLE), Ok(expected));
        let with_caches = "events: Ir I1mr D1mr D1mw sysCount\ntotals: 9 100 20 3 1\n";
        assert_eq!(Totals::parse(with_caches).unwrap().cache_misses, Some(23));
    }

    #[test]
    fn a_truncated_profile_is_an_error() {
        let (truncated, _) = SAMPLE.split_once("totals").unwrap();
        assert_eq!(Totals::parse(truncated).unwrap_err(), "the profile has no total of Ir");
    }
}
