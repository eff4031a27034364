//! Repeats calls that lacked descriptors or memory, which must not take a log directory offline.

use std::io;
use std::time::Duration;

use io_api::IoErrorKind;
use uring::{io_error, is_shortage};

use crate::shared::Shared;

/// The first and the later delays between attempts.
const RETRIES: [Duration; 2] = [Duration::from_millis(1), Duration::from_millis(10)];

/// Repeats `call` on a disk thread until it has another result than a shortage, or the node ends.
///
/// Never use it for a sync or write-back. One that fails may have marked unwritten pages as clean,
/// and the next would then succeed.
pub(super) fn despite_shortages<R>(
    shared: &Shared,
    mut call: impl FnMut() -> io::Result<R>,
) -> io::Result<R> {
    let mut delay = RETRIES[0];
    loop {
        let error = match call() {
            Err(error) if is_shortage(&error) && !shared.is_terminated() => error,
            result => return result,
        };
        let warns = delay == RETRIES[1] && shared.may_warn_of_shortage();
        if io_error("", "", &error).kind == IoErrorKind::TooManyFiles {
            shared.open_files.evict();
            if warns {
                tracing::warn!(
                    "open file limit reached, delaying file operations; raise it with `ulimit -n` \
                     or LimitNOFILE"
                );
            }
        } else if warns {
            tracing::warn!(%error, "the kernel is short of resources, delaying file operations");
        }
        uring::pause(delay);
        delay = RETRIES[1];
    }
}

#[cfg(test)]
mod tests {
    use base::SharedMemory;
    use rustix::io::Errno;

    use super::*;
    use crate::open_files::OpenFiles;

    #[test]
    fn only_shortages_are_retried_and_only_while_the_node_runs() {
        let pool = Shared::start_helpers(1).unwrap();
        let open_files = OpenFiles::new(100, 1, pool.queue(0));
        let shared =
            Shared::new(vec![String::new()], open_files, &pool, SharedMemory::new(0)).unwrap();
        let last_error = || {
            use Errno as E;
            let errors = [E::NOMEM, E::AGAIN, E::CANCELED, E::MFILE, E::NFILE, E::IO, E::NOSPC];
            let mut errors = errors.into_iter();
            let result = despite_shortages::<()>(&shared, || Err(errors.next().unwrap().into()));
            Errno::from_io_error(&result.unwrap_err())
        };
        assert_eq!(last_error(), Some(Errno::IO));
        shared.machine_stopped();
        assert_eq!(last_error(), Some(Errno::NOMEM));
    }
}
