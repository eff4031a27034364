//! The faults that a script can schedule. Random ones are in `FaultPlan`.

use base::Duration;
use sim_driver::{Crash, DirectoryFault, Route};

/// One fault. A `usize` is a node, and a `Duration` is how long the fault lasts.
#[derive(Clone, Copy, Debug)]
pub enum Fault {
    /// A running node crashes, and restarts later.
    Crash {
        /// The node.
        node: usize,
        /// How many effects it performs first.
        after_effects: u64,
        /// A kill or a power loss.
        crash: Crash,
        /// How long it stays down.
        down: Duration,
    },
    /// A network partition: no packet reaches or leaves the node.
    Isolate(usize, Duration),
    /// A firewall rejects connections between the node and the others, so it appears to have
    /// exited. Clients still reach it.
    Reject(usize, Duration),
    /// The process takes no turns.
    Pause(usize, Duration),
    /// Sets the skew of the node's wall clock, in milliseconds.
    Clock(usize, i64),
    /// One direction of all connections between two nodes is delayed.
    DelayRoute(Route, Duration),
    /// One direction of a random connection is delayed.
    DelayConnection(Duration),
    /// Limits the free bytes of the node's disk. `None` lifts the limit.
    FreeSpace(usize, Option<u64>),
    /// Sets or clears the fault of one of the node's directories.
    Directory(usize, &'static str, Option<DirectoryFault>),
}

impl Fault {
    /// How long it takes to end by itself. Zero for those that take effect once.
    pub(crate) fn duration(self) -> Duration {
        match self {
            Self::Isolate(_, duration)
            | Self::Reject(_, duration)
            | Self::Pause(_, duration)
            | Self::DelayRoute(_, duration)
            | Self::DelayConnection(duration) => duration,
            Self::Crash { .. } | Self::Clock(..) | Self::FreeSpace(..) | Self::Directory(..) => {
                Duration::ZERO
            }
        }
    }
}
