//! Background threads.

use crate::error::{LoginError, LoginErrorKind::System};

/// Starts a thread that takes no termination signals, which would skip the graceful shutdown.
pub(crate) fn spawn(name: &str, run: impl FnOnce() + Send + 'static) -> Result<(), LoginError> {
    let thread = std::thread::Builder::new().name(name.to_owned());
    let started = uring::Signals::block().and_then(|_blocked| thread.spawn(run));
    started.map(drop).map_err(|it| System.error(format!("cannot start the {name} thread: {it}")))
}
