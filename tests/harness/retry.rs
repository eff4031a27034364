//! Polling with a deadline.

use std::thread;
use std::time::{Duration, Instant};

/// Repeats `attempt` every `interval` until it succeeds.
///
/// # Errors
/// The last attempt's error, after `timeout`.
pub fn retry<T>(
    timeout: Duration,
    interval: Duration,
    mut attempt: impl FnMut() -> Result<T, String>,
) -> Result<T, String> {
    let started = Instant::now();
    loop {
        match attempt() {
            Ok(value) => return Ok(value),
            Err(error) if started.elapsed() > timeout => {
                return Err(format!("timed out after {timeout:?}: {error}"));
            }
            Err(_) => thread::sleep(interval),
        }
    }
}
