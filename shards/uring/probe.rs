//! Startup checks of the kernel's features and the process's resource limits.

use std::io;
use std::thread;
use std::time::Duration;

use io_uring::{Probe as Supported, opcode};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::locked_memory::{RingSize, locked_bytes_max};
use crate::ring::{Backend, Ring, Wait, build};

/// Below this many open files a node with a few hundred connections and partitions gets stuck.
const OPEN_FILES_RECOMMENDED: u64 = 8_192;
/// glommio refuses to start with a lower limit.
const GLOMMIO_LOCKED_KIB: u64 = 512;
/// What an executor locks: three rings, and a buffer that it registers with each.
const GLOMMIO_EXECUTOR_KIB: u64 = 288;
const MEMLOCK_HINT: &str =
    "raise it with `ulimit -l unlimited` or LimitMEMLOCK=infinity in the systemd unit";
const CONTAINER_HINT: &str = "allow io_uring_setup, io_uring_enter and io_uring_register in the \
    container's seccomp profile (Docker: --security-opt seccomp=PROFILE.json, Kubernetes: \
    securityContext.seccompProfile)";

/// The result of a successful [`probe`].
#[derive(Clone, Debug)]
pub struct Probe {
    /// The backend that a node would use.
    pub backend: Backend,
    /// Why io_uring is unavailable, if that is the reason for using epoll.
    pub fallback_cause: Option<BackendUnavailable>,
    /// The kernel release, as in `uname -r`.
    pub kernel: String,
    /// The soft `RLIMIT_NOFILE`.
    pub open_files_max: u64,
    /// The soft `RLIMIT_MEMLOCK` in bytes, unless there is none.
    pub locked_bytes_max: Option<u64>,
    /// Warnings for the operator, which do not prevent startup.
    pub advice: Vec<String>,
}

/// No backend is usable. Each message gives a cause and its remedy.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, derive_more::Display)]
#[display("{}", self.0.join(" "))]
pub struct BackendUnavailable(pub Vec<String>);

/// Tries the wanted backend; without one, io_uring and then epoll. The node is to have `rings`
/// rings. It changes nothing.
///
/// # Errors
/// The wanted backend is unavailable, or none is.
pub fn probe(wanted: Option<Backend>, rings: usize) -> Result<Probe, BackendUnavailable> {
    let kernel = std::fs::read_to_string("/proc/sys/kernel/osrelease")
        .map_or_else(|_| "unknown".to_owned(), |text| text.trim().to_owned());
    let open_files_max = open_files_limit();
    let mut advice = Vec::new();
    if open_files_max < OPEN_FILES_RECOMMENDED {
        advice.push(format!(
            "The process may open only {open_files_max} files, sockets included; raise the limit \
             with `ulimit -n 100000` or LimitNOFILE=100000 in the systemd unit."
        ));
    }
    let (backend, fallback_cause) = match wanted {
        Some(Backend::Epoll) => (Backend::Epoll, None),
        Some(Backend::Glommio) => {
            advice.extend(on_own_thread(|| probe_glommio(&kernel, rings))?);
            (Backend::Glommio, None)
        }
        Some(Backend::IoUring) | None => match on_own_thread(|| probe_io_uring(&kernel, rings)) {
            Ok(more) => {
                advice.extend(more);
                (Backend::IoUring, None)
            }
            Err(missing) if wanted.is_some() => return Err(missing),
            Err(missing) => (Backend::Epoll, Some(missing)),
        },
    };
    if backend == Backend::Epoll
        && let Err(error) = try_ring(backend, rings)
    {
        let mut causes = fallback_cause.map_or_else(Vec::new, |missing| missing.0);
        causes.push(format!("epoll cannot be set up: {error}."));
        return Err(BackendUnavailable(causes));
    }
    let locked_bytes_max = locked_bytes_max();
    Ok(Probe { backend, fallback_cause, kernel, open_files_max, locked_bytes_max, advice })
}

/// Some time after a ring is closed, the kernel interrupts the thread that made it. A call with a
/// timeout would then fail with `EINTR` in the caller.
fn on_own_thread<R: Send>(run: impl Fn() -> R + Sync) -> R {
    thread::scope(|scope| match thread::Builder::new().spawn_scoped(scope, &run) {
        Ok(thread) => thread.join().expect("probing does not panic"),
        Err(_) => run(),
    })
}

/// Returns a warning, if any.
fn probe_io_uring(kernel: &str, rings: usize) -> Result<Option<String>, BackendUnavailable> {
    let unavailable =
        |error: io::Error| BackendUnavailable(vec![describe_setup_error(&error, kernel)]);
    let ring = build(8, 16).map_err(unavailable)?;
    let mut supported = Supported::new();
    ring.submitter().register_probe(&mut supported).map_err(unavailable)?;
    let missing: Vec<String> = needed_opcodes()
        .into_iter()
        .filter(|(code, _)| !supported.is_supported(*code))
        .map(|(_, name)| {
            format!(
                "Kernel {kernel} has no io_uring operation {name}: Linux 6.1 or later is needed."
            )
        })
        .collect();
    if !missing.is_empty() {
        return Err(BackendUnavailable(missing));
    }
    probe_locked_memory(rings)?;
    try_ring(Backend::IoUring, rings).map_err(unavailable)?;
    Ok((!ring.params().is_feature_no_iowait()).then(|| {
        format!(
            "Kernel {kernel} reports idle cores as iowait; \
             Linux 6.15 or later does not. Only CPU statistics are affected."
        )
    }))
}

/// Only an attempt shows whether the kernel counts this process's rings against the limit.
fn probe_locked_memory(rings: usize) -> Result<(), BackendUnavailable> {
    let size = RingSize::of_each(rings);
    let needed = size.locked_bytes() * rings as u64;
    let Some(limit) = locked_bytes_max().filter(|limit| *limit < needed) else { return Ok(()) };
    let all: io::Result<Vec<_>> =
        (0..rings).map(|_| build(size.submissions, size.completions)).collect();
    if !all.is_err_and(|error| error.kind() == io::ErrorKind::OutOfMemory) {
        return Ok(());
    }
    Err(BackendUnavailable(vec![format!(
        "io_uring needs {} KiB of locked memory for {rings} threads, and the limit is {} KiB: \
         {MEMLOCK_HINT}.",
        needed >> 10,
        limit >> 10
    )]))
}

/// Returns a warning, if any.
fn probe_glommio(kernel: &str, rings: usize) -> Result<Option<String>, BackendUnavailable> {
    if !Backend::Glommio.is_built() {
        let message = "corelane.io.backend=glommio needs the cargo feature glommio, and this \
            binary was built without it: build with `--features glommio`, or set it to auto.";
        return Err(BackendUnavailable(vec![message.to_owned()]));
    }
    let limit = locked_bytes_max().unwrap_or(u64::MAX) >> 10;
    if limit < GLOMMIO_LOCKED_KIB {
        return Err(BackendUnavailable(vec![format!(
            "glommio needs a locked memory limit of {GLOMMIO_LOCKED_KIB} KiB, and it is {limit} \
             KiB: raise it with `ulimit -l {GLOMMIO_LOCKED_KIB}` or \
             LimitMEMLOCK={GLOMMIO_LOCKED_KIB}K in the systemd unit, or set \
             corelane.io.backend=auto."
        )]));
    }
    // glommio panics if the kernel refuses io_uring.
    probe_io_uring(kernel, 1)?;
    let unavailable =
        |error| BackendUnavailable(vec![format!("glommio cannot be set up: {error}")]);
    try_ring(Backend::Glommio, rings).map_err(unavailable)?;
    let needed = GLOMMIO_EXECUTOR_KIB * rings as u64;
    Ok((limit < needed && !rustix::process::geteuid().is_root()).then(|| {
        format!(
            "glommio may need {needed} KiB of locked memory for {rings} threads, and the limit is \
             {limit} KiB: {MEMLOCK_HINT}."
        )
    }))
}

/// A memory limit may refuse a ring of full size, and a seccomp filter may refuse only entering it.
fn try_ring(backend: Backend, rings: usize) -> io::Result<()> {
    let body = async |mut ring: Ring<()>| ring.wait(Wait::AtMost(Duration::ZERO)).await;
    Ring::run(backend, rings, None, body)?
}

/// The soft `RLIMIT_NOFILE`.
pub fn open_files_limit() -> u64 {
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}

/// Raises the soft `RLIMIT_NOFILE` to the hard limit, as a JVM does.
///
/// # Errors
/// `setrlimit` fails.
pub fn raise_open_files_limit() -> io::Result<()> {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    if current != maximum {
        setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum })?;
    }
    Ok(())
}

/// Makes the process's table of descriptors hold `count` of them. Whenever the kernel doubles that
/// table, it blocks each thread that needs a descriptor for an RCU grace period, which takes
/// milliseconds.
///
/// # Errors
/// The count is above the limit on open files, or the kernel lacks memory.
pub fn reserve_descriptors(count: u32) -> io::Result<()> {
    let any = rustix::event::eventfd(0, rustix::event::EventfdFlags::CLOEXEC)?;
    let last = i32::try_from(count.saturating_sub(1)).unwrap_or(i32::MAX);
    Ok(rustix::io::fcntl_dupfd_cloexec(any, last).map(drop)?)
}

fn needed_opcodes() -> [(u8, &'static str); 4] {
    [
        (opcode::PollAdd::CODE, "POLL_ADD"),
        (opcode::AcceptMulti::CODE, "ACCEPT"),
        (opcode::AsyncCancel::CODE, "ASYNC_CANCEL"),
        (opcode::MsgRingData::CODE, "MSG_RING"),
    ]
}

fn describe_setup_error(error: &io::Error, kernel: &str) -> String {
    match error.raw_os_error() {
        Some(libc::ENOSYS) => format!(
            "io_uring is unavailable: kernel {kernel} is built without it (CONFIG_IO_URING), is \
             older than Linux 6.1, or a sandbox hides it; in a container {CONTAINER_HINT}."
        ),
        Some(libc::EPERM | libc::EACCES) => match disabled_setting().as_deref() {
            Some(setting @ ("1" | "2")) => format!(
                "io_uring is disabled on this host (kernel.io_uring_disabled = {setting}): \
                 enable it with `sysctl -w kernel.io_uring_disabled=0`."
            ),
            _ => format!("io_uring is not permitted for this process: {CONTAINER_HINT}."),
        },
        Some(libc::EINVAL) => format!(
            "Kernel {kernel} is too old: io_uring with SINGLE_ISSUER and DEFER_TASKRUN needs Linux \
             6.1 or later."
        ),
        Some(libc::ENOMEM) => format!(
            "Not enough memory for io_uring ({error}): raise the locked memory limit with \
             `ulimit -l unlimited` or LimitMEMLOCK=infinity in the systemd unit, or the memory of \
             the container."
        ),
        Some(libc::EMFILE | libc::ENFILE) => format!(
            "No file descriptor is left for io_uring ({error}): raise the limit with `ulimit -n \
             100000` or LimitNOFILE=100000 in the systemd unit."
        ),
        _ => format!("io_uring cannot be set up on kernel {kernel}: {error}."),
    }
}

fn disabled_setting() -> Option<String> {
    let text = std::fs::read_to_string("/proc/sys/kernel/io_uring_disabled").ok()?;
    Some(text.trim().to_owned())
}
