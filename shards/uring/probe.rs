//! What the kernel and its limits allow, said before anything is started.

use std::fmt;
use std::io;
use std::thread;
use std::time::Duration;

use io_uring::{Probe as Supported, opcode};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::ring::{Backend, Ring, Wait, build};

/// Below this many open files a node with a few hundred connections and partitions gets stuck.
const OPEN_FILES_ADVISED: u64 = 8_192;
/// glommio refuses to start with a lower limit.
const GLOMMIO_LOCKED_KIB: u64 = 512;
/// How a container is told to allow io_uring.
const CONTAINER_HINT: &str = "allow io_uring_setup, io_uring_enter and io_uring_register in the \
    container's seccomp profile (Docker: --security-opt seccomp=PROFILE.json, Kubernetes: \
    securityContext.seccompProfile)";

/// What was found.
#[derive(Clone, Debug)]
pub struct Probe {
    /// The backend that a node would use.
    pub backend: Backend,
    /// Why io_uring is unavailable, if that is the reason for using epoll.
    pub fallback_cause: Option<Missing>,
    /// The kernel's version, as it names itself.
    pub kernel: String,
    /// How many files the process may have open.
    pub open_files_max: u64,
    /// Sentences about what works but could be better.
    pub advice: Vec<String>,
}

/// Why nothing can run here: a sentence each, with how to allow it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub struct Missing(pub Vec<String>);

impl fmt::Display for Missing {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0.join(" "))
    }
}

/// Tries the wanted backend; without one, io_uring and then epoll. It changes nothing.
///
/// # Errors
/// The wanted backend is unavailable, or none is.
pub fn probe(wanted: Option<Backend>) -> Result<Probe, Missing> {
    let kernel = std::fs::read_to_string("/proc/sys/kernel/osrelease")
        .map_or_else(|_| "unknown".to_owned(), |text| text.trim().to_owned());
    let open_files_max = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    let mut advice = Vec::new();
    if open_files_max < OPEN_FILES_ADVISED {
        advice.push(format!(
            "The process may open only {open_files_max} files, sockets included; raise the limit \
             with `ulimit -n 100000` or LimitNOFILE=100000 in the systemd unit."
        ));
    }
    let (backend, fallback_cause) = match wanted {
        Some(Backend::Epoll) => (Backend::Epoll, None),
        Some(Backend::Glommio) => {
            on_own_thread(|| probe_glommio(&kernel))?;
            (Backend::Glommio, None)
        }
        Some(Backend::IoUring) | None => match on_own_thread(|| probe_io_uring(&kernel)) {
            Ok(more) => {
                advice.extend(more);
                (Backend::IoUring, None)
            }
            Err(missing) if wanted.is_some() => return Err(missing),
            Err(missing) => (Backend::Epoll, Some(missing)),
        },
    };
    if backend == Backend::Epoll
        && let Err(error) = try_ring(backend)
    {
        let mut causes = fallback_cause.map_or_else(Vec::new, |missing| missing.0);
        causes.push(format!("epoll cannot be set up: {error}."));
        return Err(Missing(causes));
    }
    Ok(Probe { backend, fallback_cause, kernel, open_files_max, advice })
}

/// Some time after a ring is closed, the kernel interrupts the thread that made it. A call with a
/// timeout would then fail with `EINTR` in the caller.
fn on_own_thread<R: Send>(run: impl Fn() -> R + Sync) -> R {
    thread::scope(|scope| match thread::Builder::new().spawn_scoped(scope, &run) {
        Ok(thread) => thread.join().expect("probing does not panic"),
        Err(_) => run(),
    })
}

/// Returns advice, if there is any.
fn probe_io_uring(kernel: &str) -> Result<Option<String>, Missing> {
    let refused = |error: io::Error| Missing(vec![refusal(&error, kernel)]);
    let ring = build(8, 16).map_err(refused)?;
    let mut supported = Supported::new();
    ring.submitter().register_probe(&mut supported).map_err(refused)?;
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
        return Err(Missing(missing));
    }
    try_ring(Backend::IoUring).map_err(refused)?;
    Ok((!ring.params().is_feature_no_iowait()).then(|| {
        format!(
            "Kernel {kernel} reports idle cores as iowait; \
             Linux 6.15 or later does not. Only CPU statistics are affected."
        )
    }))
}

fn probe_glommio(kernel: &str) -> Result<(), Missing> {
    if !Backend::Glommio.is_built() {
        let message = "corelane.io.backend=glommio needs the cargo feature glommio, and this \
            binary was built without it: build with `--features glommio`, or set it to auto.";
        return Err(Missing(vec![message.to_owned()]));
    }
    if let Some(limit @ ..GLOMMIO_LOCKED_KIB) =
        getrlimit(Resource::Memlock).current.map(|it| it >> 10)
    {
        return Err(Missing(vec![format!(
            "glommio needs a locked memory limit of {GLOMMIO_LOCKED_KIB} KiB, and it is {limit} \
             KiB: raise it with `ulimit -l {GLOMMIO_LOCKED_KIB}` or \
             LimitMEMLOCK={GLOMMIO_LOCKED_KIB}K in the systemd unit, or set \
             corelane.io.backend=auto."
        )]));
    }
    // glommio panics if the kernel refuses io_uring.
    probe_io_uring(kernel)?;
    try_ring(Backend::Glommio)
        .map_err(|error| Missing(vec![format!("glommio cannot be set up: {error}")]))
}

/// A memory limit may refuse a ring of full size, and a seccomp filter may refuse only entering it.
fn try_ring(backend: Backend) -> io::Result<()> {
    let body = async |mut ring: Ring<()>| ring.wait(Wait::AtMost(Duration::ZERO)).await;
    Ring::run(backend, None, body)?
}

/// Raises the number of files that the process may open as far as it may itself (the hard limit),
/// as a JVM does.
///
/// # Errors
/// The kernel refuses.
pub fn raise_open_files_limit() -> io::Result<()> {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    if current != maximum {
        setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum })?;
    }
    Ok(())
}

fn needed_opcodes() -> [(u8, &'static str); 10] {
    [
        (opcode::PollAdd::CODE, "POLL_ADD"),
        (opcode::AcceptMulti::CODE, "ACCEPT"),
        (opcode::Read::CODE, "READ"),
        (opcode::Fsync::CODE, "FSYNC"),
        (opcode::SyncFileRange::CODE, "SYNC_FILE_RANGE"),
        (opcode::Fallocate::CODE, "FALLOCATE"),
        (opcode::Close::CODE, "CLOSE"),
        (opcode::Fadvise::CODE, "FADVISE"),
        (opcode::AsyncCancel::CODE, "ASYNC_CANCEL"),
        (opcode::MsgRingData::CODE, "MSG_RING"),
    ]
}

fn refusal(error: &io::Error, kernel: &str) -> String {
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
