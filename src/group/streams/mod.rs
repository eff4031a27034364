//! Streams groups (KIP-1071).
//!
//! Members declare a [`topology`]. Its [`layout`] on the cluster's topics gives the internal topics
//! to create and the tasks. The [`assignor`] distributes the tasks, and [`reconcile`] moves each
//! member towards its share. Members, epochs and sessions are those of [`crate::membership`].

pub(crate) mod assignor;
pub(crate) mod config;
pub(crate) mod describe;
pub(crate) mod endpoints;
pub(crate) mod group;
pub(crate) mod heartbeat;
pub(crate) mod layout;
pub(crate) mod manager;
mod progress;
mod reconcile;
pub(crate) mod record;
pub(crate) mod request;
pub(crate) mod status;
pub(crate) mod task;
mod task_counts;
pub(crate) mod topology;
