//! A blocking HTTP/1.1 server for the admin listener, with optional TLS.
//!
//! Each connection has a low-priority thread, so a slow client never delays a core or another
//! client. Depends on: `tls`, `uring` for the signal mask, and `ureq-proto` for the protocol.
//! Deliberately absent: routes and credentials, which are in `console`, and request bodies.
#![deny(clippy::indexing_slicing)]
#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "these threads wait on sockets, and no core takes their locks"
)]

mod certificate;
mod connections;
mod exchange;
mod server;
mod socket;
#[cfg(test)]
mod tests;
mod throttle;

pub use certificate::ReloadingTls;
pub use server::{Handler, Limits, serve};
pub use socket::Reservation;
pub use throttle::{Throttle, ThrottleLimits};
