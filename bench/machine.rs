//! The machine that measures: its description, and the cores of the server and the client.

use std::collections::BTreeMap;
use std::os::fd::OwnedFd;
use std::process::Command;
use std::time::Duration;
use std::{fs, thread};

use core_affinity::CoreId;
use rustix::fs::{FallocateFlags, MemfdFlags, fallocate, memfd_create};

const SERVER_CORE: usize = 0;
const CLIENT_CORE: usize = 1;

/// The processor and the kernel.
pub(crate) fn machine() -> String {
    let read = |path: &str| fs::read_to_string(path).unwrap_or_default();
    let (kernel, processor) = (read("/proc/sys/kernel/osrelease"), read("/proc/cpuinfo"));
    let models: Vec<&str> =
        processor.lines().filter_map(|line| line.strip_prefix("model name\t: ")).collect();
    let model = models.first().unwrap_or(&"unknown");
    format!("{} cores ({model}), Linux {}", models.len(), kernel.trim())
}

/// The CPUs that this thread may use, grouped by physical core, one socket after the other.
pub(crate) fn physical_cores() -> Result<Vec<Vec<usize>>, String> {
    let mut cores = BTreeMap::<_, Vec<usize>>::new();
    for CoreId { id } in core_affinity::get_core_ids().ok_or("cannot list the CPUs")? {
        let read = |name| first_number(&format!("/sys/devices/system/cpu/cpu{id}/topology/{name}"));
        let core = read("thread_siblings_list").unwrap_or(id as u64);
        cores.entry((read("physical_package_id"), core)).or_default().push(id);
    }
    Ok(cores.into_values().collect())
}

/// The time for which the calling thread has run.
pub(crate) fn thread_cpu_time() -> Result<Duration, String> {
    let path = "/proc/thread-self/schedstat";
    first_number(path).map(Duration::from_nanos).ok_or_else(|| format!("cannot read {path}"))
}

/// The machine's physical memory.
pub(crate) fn memory_bytes() -> Result<u64, String> {
    let text = fs::read_to_string("/proc/meminfo").unwrap_or_default();
    let kibibytes = text.split_whitespace().skip_while(|word| *word != "MemTotal:").nth(1);
    let kibibytes = kibibytes.and_then(|it| it.parse::<u64>().ok());
    kibibytes.map(|it| it << 10).ok_or_else(|| "cannot read /proc/meminfo".to_owned())
}

/// Takes all but `bytes` of the machine's memory until the result is dropped. The kernel cannot
/// reclaim it unless the machine has swap space.
pub(crate) fn reserve_memory_beyond(bytes: u64) -> Result<OwnedFd, String> {
    let surplus = memory_bytes()?.saturating_sub(bytes).max(1);
    let reserved = memfd_create("bench-reserve", MemfdFlags::CLOEXEC)
        .and_then(|file| fallocate(&file, FallocateFlags::empty(), 0, surplus).map(|()| file));
    reserved.map_err(|error| format!("reserving {surplus} bytes of memory: {error}"))
}

/// Pins the calling thread, and those that it starts, to the client's core.
pub(crate) fn pin_client() -> bool {
    let enough = core_affinity::get_core_ids().is_some_and(|cores| cores.len() > CLIENT_CORE);
    enough && core_affinity::set_for_current(CoreId { id: CLIENT_CORE })
}

/// Runs `launch` on a thread that is pinned to the server's core. A process inherits the affinity
/// of the thread that starts it.
pub(crate) fn on_server_core<T: Send>(launch: impl FnOnce() -> T + Send) -> T {
    let pinned = || {
        core_affinity::set_for_current(CoreId { id: SERVER_CORE });
        launch()
    };
    thread::scope(|scope| scope.spawn(pinned).join()).expect("launching does not panic")
}

/// Confines all threads of a running process to the server's core.
pub(crate) fn move_to_server_core(pid: u32) -> Result<(), String> {
    let mut taskset = Command::new("taskset");
    taskset.args(["--all-tasks", "--pid", "--cpu-list", &SERVER_CORE.to_string()]);
    let output = taskset.arg(pid.to_string()).output();
    let output = output.map_err(|error| format!("running taskset: {error}"))?;
    match output.status.success() {
        true => Ok(()),
        false => Err(format!("taskset: {}", String::from_utf8_lossy(&output.stderr))),
    }
}

fn first_number(path: &str) -> Option<u64> {
    fs::read_to_string(path).ok()?.split(|it: char| !it.is_ascii_digit()).next()?.parse().ok()
}
