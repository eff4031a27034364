//! A value that a thread reloads, so that shards read it without waiting.

use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::Duration;

use crate::settings::Settings;

/// The shortest time between reloads. Unauthenticated clients can request them.
pub(super) const RELOAD_INTERVAL_MIN: Duration = Duration::from_secs(1);

/// The thread ends when this is dropped. A failed reload keeps the previous value.
pub(crate) struct Refreshed<T> {
    /// Locked only to copy or replace the pointer.
    latest: Arc<Mutex<(Arc<T>, u64)>>,
    requests: SyncSender<()>,
}

/// Exponential backoff. The first load is given up when the delay would exceed `max`.
#[derive(Clone, Copy)]
pub(super) struct Backoff {
    first: Duration,
    max: Duration,
}

impl Backoff {
    pub(super) fn for_tokens(settings: &Settings<'_>) -> Result<Self, String> {
        Self::of(settings, "sasl.login.retry.backoff.ms", "sasl.login.retry.backoff.max.ms")
    }

    pub(super) fn for_keys(settings: &Settings<'_>) -> Result<Self, String> {
        Self::of(
            settings,
            "sasl.oauthbearer.jwks.endpoint.retry.backoff.ms",
            "sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms",
        )
    }

    /// `first` and `max` are the keys of the two settings.
    fn of(settings: &Settings<'_>, first: &str, max: &str) -> Result<Self, String> {
        let (first, max) = (settings.parse::<u64>(first)?.max(1), settings.parse(max)?);
        Ok(Self { first: Duration::from_millis(first), max: Duration::from_millis(max) })
    }

    fn delay(self, failures: u32) -> Duration {
        self.first.saturating_mul(2_u32.saturating_pow(failures))
    }
}

impl<T: Send + Sync + 'static> Refreshed<T> {
    /// Blocks for the first value. `load` also returns the time until the next reload.
    pub(super) fn start(
        setting: &'static str,
        backoff: Backoff,
        load: impl Fn() -> Result<(T, Duration), String> + Send + 'static,
    ) -> Result<Self, String> {
        let mut delays = (0..32).map(|it| backoff.delay(it)).take_while(|it| *it <= backoff.max);
        let first = loop {
            match load() {
                Ok(loaded) => break loaded,
                Err(error) => match delays.next() {
                    Some(delay) => thread::sleep(delay),
                    None => return Err(format!("{setting}: {error}")),
                },
            }
        };
        Self::starting_from(first, setting, backoff, RELOAD_INTERVAL_MIN, load)
    }

    /// Takes the first result of `load` from the caller. Reloads are at least `pause` apart.
    pub(super) fn starting_from(
        (value, mut delay): (T, Duration),
        setting: &'static str,
        backoff: Backoff,
        pause: Duration,
        load: impl Fn() -> Result<(T, Duration), String> + Send + 'static,
    ) -> Result<Self, String> {
        let latest = Arc::new(Mutex::new((Arc::new(value), 0)));
        let ((requests, receiver), shared) = (sync_channel(1), Arc::clone(&latest));
        let run = move || {
            let mut failures = 0;
            while wait(&receiver, pause.max(RELOAD_INTERVAL_MIN), delay) {
                let loaded = load().inspect_err(|error| {
                    tracing::warn!(setting, ?error, "reload failed; keeping the previous result");
                });
                (delay, failures) = (backoff.delay(failures).min(backoff.max), failures + 1);
                let mut latest = shared.lock().unwrap_or_else(PoisonError::into_inner);
                if let Ok((value, next)) = loaded {
                    (latest.0, delay, failures) = (Arc::new(value), next, 0);
                }
                latest.1 += 1;
            }
        };
        crate::threads::spawn("oauth", run)?;
        Ok(Self { latest, requests })
    }

    /// The value, and the number of reloads that have been attempted.
    pub(super) fn latest(&self) -> (Arc<T>, u64) {
        self.latest.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(super) fn request_reload(&self) {
        // If the channel is full, a reload is already requested.
        self.requests.try_send(()).ok();
    }
}

/// Waits until a reload is due. Returns false if the value is no longer used.
fn wait(requests: &Receiver<()>, pause: Duration, delay: Duration) -> bool {
    thread::sleep(pause);
    requests.recv_timeout(delay.saturating_sub(pause)) != Err(RecvTimeoutError::Disconnected)
}
