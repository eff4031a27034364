//! Background threads.

/// Starts a thread that takes no termination signals.
pub(crate) fn spawn(name: &str, run: impl FnOnce() + Send + 'static) -> Result<(), String> {
    uring::spawn_thread(name, run).map_err(|it| format!("cannot start the {name} thread: {it}"))
}
