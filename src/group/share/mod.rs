//! The membership of share groups (KIP-932).
//!
//! A partition is assigned, possibly to several members, once the share coordinator has initialized
//! its state. [`state::StatePartitions`] records that, and [`jobs::Jobs`] tracks the requests.

mod assignor;
pub(crate) mod describe;
pub(crate) mod group;
pub(crate) mod heartbeat;
pub(crate) mod jobs;
pub(crate) mod manager;
pub(crate) mod record;
pub(crate) mod state;
