//! This node as a client of the active controller, whether that is local or remote.

mod damage_reports;
pub(crate) mod disk_usage;
pub(crate) mod forwarding;
pub(crate) mod lifecycle;
pub(crate) mod log_reports;
pub(crate) mod queue;
pub(crate) mod registration;
mod translation;
