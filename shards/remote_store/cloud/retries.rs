//! When a failed request is sent again. The shards handle longer outages.

use std::time::{Duration, Instant};

use http::StatusCode;

/// How long a request is retried, unless the operator has set a timeout.
pub(super) const RETRY_TIME: Duration = Duration::from_secs(15);
/// As in the AWS SDK. An attempt that stalls takes longer than [`RETRY_TIME`] by itself.
const ATTEMPTS_MIN: u32 = 4;
/// A store rejects a signature that is 15 minutes old.
const SIGNATURE_AGE_MAX: Duration = Duration::from_secs(600);
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(2);
/// With status 400, these mean that the body was damaged or late on its way.
const TRANSIENT_CODES: [&str; 4] =
    ["BadDigest", "Md5Mismatch", "RequestTimeout", "XAmzContentSHA256Mismatch"];

/// The attempts of one request.
pub(super) struct Retries {
    started: Instant,
    failures: u32,
    /// No attempt starts after this time.
    timeout: Option<Duration>,
}

impl Retries {
    pub(super) fn new(timeout: Option<Duration>) -> Self {
        Self { started: Instant::now(), failures: 0, timeout }
    }

    pub(super) fn is_retry(&self) -> bool {
        self.failures > 0
    }

    /// Counts a failure. Returns whether another attempt follows, after waiting for it.
    pub(super) fn pause(&mut self) -> bool {
        self.failures += 1;
        let pause = pause_after(self.failures, self.started.elapsed(), self.timeout);
        pause.map(std::thread::sleep).is_some()
    }
}

fn pause_after(failures: u32, elapsed: Duration, timeout: Option<Duration>) -> Option<Duration> {
    let default = if failures < ATTEMPTS_MIN { SIGNATURE_AGE_MAX } else { RETRY_TIME };
    let left = timeout.unwrap_or(default).min(SIGNATURE_AGE_MAX).checked_sub(elapsed)?;
    let longest = PAUSE_MIN.saturating_mul(2_u32.saturating_pow(failures - 1)).min(PAUSE_MAX);
    // The clock's last digits keep concurrent requests apart.
    let share = 0.5 + f64::from(elapsed.subsec_nanos() % 1000) / 2000.0;
    Some(longest.mul_f64(share).min(left))
}

/// Whether the same request may succeed later. `code` is the provider's error code.
pub(super) fn is_transient(status: StatusCode, code: &str) -> bool {
    match status {
        StatusCode::BAD_REQUEST => TRANSIENT_CODES.contains(&code),
        StatusCode::REQUEST_TIMEOUT | StatusCode::TOO_MANY_REQUESTS => true,
        StatusCode::NOT_IMPLEMENTED => false,
        status => status.is_server_error(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_is_retried_for_fifteen_seconds_and_at_least_three_times() {
        for (failures, elapsed_ms, timeout_ms, expected_ms) in [
            (1, 0, None, Some(50)),
            (4, 1_000, None, Some(400)),
            (40, 10_000, None, Some(1_000)),
            (40, 14_900, None, Some(100)),
            (4, 15_001, None, None),
            (3, 90_000, None, Some(200)),
            (3, 600_001, None, None),
            (1, 51, Some(50), None),
            (40, 59_000, Some(60_000), Some(1_000)),
        ] {
            let ms = Duration::from_millis;
            let pause = pause_after(failures, ms(elapsed_ms), timeout_ms.map(ms));
            assert_eq!(pause, expected_ms.map(ms), "{failures} failures in {elapsed_ms} ms");
        }
    }
}
