//! Binding a listener: when to retry and when to fail.

use std::net::SocketAddr;

use base::{Duration, Instant};
use io_api::{IoErrorKind, IoResult};

/// How long an address may be in use before startup fails. The kernel releases the sockets of a
/// killed process a moment after the process has exited.
const ADDRESS_IN_USE_MAX: Duration = Duration::from_secs(2);
/// How long to wait before an address is tried again.
const ADDRESS_RETRY: Duration = Duration::from_millis(20);

/// The result of binding a listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Bound {
    /// It listens at this address.
    At(SocketAddr),
    /// The address is in use: retry at this time.
    Again(Instant),
    /// Binding failed, with this error message.
    Refused(String),
}

/// Interprets the result of binding `address`, which was first tried at `since`.
pub fn bound(
    now: Instant,
    since: Instant,
    address: SocketAddr,
    result: IoResult<SocketAddr>,
) -> Bound {
    match result {
        Ok(address) => Bound::At(address),
        Err(error)
            if error.kind == IoErrorKind::AddressInUse && now < since + ADDRESS_IN_USE_MAX =>
        {
            Bound::Again(now + ADDRESS_RETRY)
        }
        Err(error) => Bound::Refused(format!(
            "cannot listen on {address}: {}. Stop the process that uses it, or choose \
             another port in 'listeners' (--port of dev).",
            error.cause
        )),
    }
}
