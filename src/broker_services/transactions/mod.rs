//! The traffic between transaction coordinators and partition leaders.
//!
//! A verification may wait at the coordinator for the previous transaction's markers, so the two
//! channels share no queue, limit or connection.

mod handover;
mod markers;
mod relay;
mod verification;

pub use handover::Handovers;
pub use markers::MarkerChannel;
pub use verification::{Origin, VerificationChannel};
