//! The limits on costly responses.

use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use http::Response;
use smart_default::SmartDefault;

/// What costly responses may use.
#[derive(Clone, Copy, Debug, SmartDefault)]
pub struct ThrottleLimits {
    /// Requests that wait or are being rendered. Keep it below [`crate::Limits::connections`], or
    /// they can occupy every connection.
    #[default(32)]
    pub requests: usize,
    /// For a request's turn to be rendered.
    #[default(Duration::from_secs(10))]
    pub timeout: Duration,
    /// Nothing is rendered while this much is unsent, so one response can exceed it.
    #[default(256 << 20)]
    pub unsent_bytes: usize,
}

/// Renders responses one at a time, so that clients get at most one CPU between them, and limits
/// the memory of those that are not sent yet.
#[derive(Debug)]
pub struct Throttle {
    limits: ThrottleLimits,
    usage: Mutex<Usage>,
    rendered: Condvar,
}

#[derive(Debug, Default)]
struct Usage {
    requests: usize,
    is_rendering: bool,
    unsent_bytes: usize,
}

/// A body that counts as unsent until it is dropped.
struct Unsent {
    body: Bytes,
    throttle: Arc<Throttle>,
}

impl Throttle {
    /// An idle throttle.
    pub fn new(limits: ThrottleLimits) -> Arc<Self> {
        Arc::new(Self { limits, usage: Mutex::default(), rendered: Condvar::new() })
    }

    /// Calls `render` in its turn. At a limit it returns none instead.
    pub fn run(
        self: &Arc<Self>,
        render: impl FnOnce() -> Response<Bytes>,
    ) -> Option<Response<Bytes>> {
        if !self.take_turn() {
            return None;
        }
        let response = render();
        let mut usage = self.lock();
        usage.requests -= 1;
        usage.is_rendering = false;
        usage.unsent_bytes += response.body().len();
        drop(usage);
        self.rendered.notify_all();
        Some(response.map(|body| Bytes::from_owner(Unsent { body, throttle: Arc::clone(self) })))
    }

    fn take_turn(&self) -> bool {
        let mut usage = self.lock();
        if usage.requests >= self.limits.requests {
            return false;
        }
        usage.requests += 1;
        let is_busy = |usage: &mut Usage| usage.is_rendering;
        let waited = self.rendered.wait_timeout_while(usage, self.limits.timeout, is_busy);
        let (mut usage, _) = waited.expect("no holder panics");
        if usage.is_rendering || usage.unsent_bytes >= self.limits.unsent_bytes {
            usage.requests -= 1;
            return false;
        }
        usage.is_rendering = true;
        true
    }

    fn lock(&self) -> MutexGuard<'_, Usage> {
        self.usage.lock().expect("no holder panics")
    }
}

impl AsRef<[u8]> for Unsent {
    fn as_ref(&self) -> &[u8] {
        &self.body
    }
}

impl Drop for Unsent {
    fn drop(&mut self) {
        self.throttle.lock().unsent_bytes -= self.body.len();
    }
}
