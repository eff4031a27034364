//! The traffic between transaction coordinators and partition leaders.
//!
//! A verification may wait at the coordinator for the previous transaction's markers, so the two
//! channels share no queue, limit or connection.

mod handover;
mod markers;
mod verification;

pub(crate) use handover::Handovers;
pub(crate) use markers::MarkerChannel;
pub(crate) use verification::{Origin, VerificationChannel};
