//! The faults that a script can schedule. Those that strike at random are in `FaultPlan`.

use base::Duration;
use fakeworld::{Crash, Route, Trouble};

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
    /// Nothing reaches or leaves the node.
    Cut(usize, Duration),
    /// A firewall rejects connections between the node and the others, so it appears to have
    /// exited. Clients still reach it.
    Reject(usize, Duration),
    /// The process takes no turns.
    Pause(usize, Duration),
    /// The node's wall clock is skewed by so many milliseconds.
    Clock(usize, i64),
    /// One direction of all connections between two nodes is delayed.
    DelayRoute(Route, Duration),
    /// One direction of a random connection is delayed.
    DelayConnection(Duration),
    /// The node's disk has only so many free bytes. `None` lifts the limit.
    FreeSpace(usize, Option<u64>),
    /// A directory of the node is in trouble. `None` repairs it.
    Directory(usize, &'static str, Option<Trouble>),
}

impl Fault {
    /// How long it takes to end by itself. Zero for those that take effect once.
    pub(crate) fn duration(self) -> Duration {
        match self {
            Self::Cut(_, duration)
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
