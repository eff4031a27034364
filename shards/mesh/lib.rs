//! Lock-free channels between the cores of a node.
//!
//! A [`lane()`] is a bounded single-producer, single-consumer queue. A [`slot()`] holds only the
//! latest value. A [`SleepFlag`] shows a sender whether it must wake the receiving thread.
//!
//! Depends on: nothing (`loom` under `--cfg loom`). Deliberately absent: threads, message types and
//! the wake-up mechanism.

mod lane;
mod senders;
mod sleep;
mod slot;
mod sync;

pub use lane::{Full, LaneReceiver, LaneSender, lane};
pub use senders::Senders;
pub use sleep::SleepFlag;
pub use slot::{SlotReceiver, SlotSender, slot};
