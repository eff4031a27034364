//! Makes the rings of a node's threads, all on the same backend.

use std::io;
use std::sync::{Barrier, OnceLock};

use uring::{Backend, Probe, Ring};

/// A probe cannot tell whether all rings will fit into the locked memory, because other processes
/// of the user share it and may be starting too. The threads therefore try, and then agree.
pub(crate) struct BackendChoice {
    probed: Backend,
    may_fall_back: bool,
    rings: usize,
    all_tried: Barrier,
    fallback_cause: OnceLock<String>,
}

impl BackendChoice {
    /// Exactly `rings` threads must call [`Self::run`], or none.
    pub(crate) fn new(wanted: Option<Backend>, probe: &Probe, rings: usize) -> Self {
        let cause = probe.fallback_cause.as_ref().map(ToString::to_string);
        Self {
            probed: probe.backend,
            may_fall_back: wanted.is_none() && cause.is_none(),
            rings,
            all_tried: Barrier::new(rings),
            fallback_cause: cause.map_or_else(OnceLock::new, OnceLock::from),
        }
    }

    /// Runs `body` with the calling thread's ring. An error describes why a ring has failed.
    pub(crate) fn run<U: Copy>(
        &self,
        cpu: Option<usize>,
        body: impl AsyncFnOnce(Ring<U>) -> io::Result<()>,
    ) -> Result<(), String> {
        let tried = self.may_fall_back.then(|| Ring::one_of(self.probed, self.rings));
        if let Some(Err(error)) = &tried {
            self.fallback_cause.get_or_init(|| format!("{}: {}", self.probed, describe(error)));
        }
        let is_reporter = self.all_tried.wait().is_leader();
        let cause = self.fallback_cause.get();
        let backend = if cause.is_some() { Backend::Epoll } else { self.probed };
        match cause {
            _ if !is_reporter => {}
            Some(cause) => tracing::warn!(%backend, %cause, "falling back to another I/O backend"),
            None => tracing::info!(%backend, "selected the I/O backend"),
        }
        let result = match tried.and_then(Result::ok).filter(|_| cause.is_none()) {
            Some(ring) => ring.drive(body),
            None => Ring::run(backend, self.rings, cpu, body).flatten(),
        };
        result.map_err(|error| describe(&error))
    }
}

fn describe(error: &io::Error) -> String {
    let remedy = match error.kind() {
        io::ErrorKind::OutOfMemory => {
            "; all processes of the user share the locked memory limit, so raise it with \
             `ulimit -l` or LimitMEMLOCK, or set corelane.io.backend=epoll"
        }
        _ => "",
    };
    format!("{error}{remedy}")
}

#[cfg(test)]
#[allow(clippy::disallowed_methods)] // The test runs real threads.
mod tests {
    use rustix::io::Errno;
    use seccompiler::{BpfProgram, SeccompAction, SeccompFilter};

    use super::*;

    /// Only some kernels count rings as locked memory, so a filter stands in for the limit.
    fn refuse_rings_on_this_thread() {
        const SYS_IO_URING_SETUP: i64 = 425;
        let rules = [(SYS_IO_URING_SETUP, Vec::new())].into();
        let refusal = SeccompAction::Errno(Errno::NOMEM.raw_os_error().cast_unsigned());
        let architecture = std::env::consts::ARCH.try_into().unwrap();
        let filter = SeccompFilter::new(rules, SeccompAction::Allow, refusal, architecture);
        let program: BpfProgram = filter.and_then(TryInto::try_into).unwrap();
        seccompiler::apply_filter(&program).unwrap();
    }

    #[test]
    fn all_threads_use_epoll_if_one_gets_no_ring_unless_io_uring_is_required() {
        for wanted in [None, Some(Backend::IoUring)] {
            let choice = BackendChoice::new(wanted, &uring::probe(wanted, 2).unwrap(), 2);
            let is_on_epoll = || {
                let mut handle = String::new();
                let result = choice.run(None, async |ring: Ring<()>| {
                    handle = format!("{:?}", ring.handle());
                    Ok(())
                });
                result.map(|()| handle.contains("EventFd"))
            };
            let (lucky, refused) = std::thread::scope(|scope| {
                let refused = scope.spawn(|| {
                    refuse_rings_on_this_thread();
                    is_on_epoll()
                });
                (is_on_epoll(), refused.join().unwrap())
            });
            match wanted {
                None => assert_eq!((lucky, refused), (Ok(true), Ok(true))),
                Some(_) => assert!(lucky == Ok(false) && refused.unwrap_err().contains("ulimit")),
            }
        }
    }
}
