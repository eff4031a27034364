//! A node's running process: its shards, their cores and their pending inputs.

use std::collections::VecDeque;

use base::{Duration, Instant, ShardId};
use io_api::{Effects, Event, Lane, Machine, Report, SocketId};

use crate::fault::Crash;
use crate::lanes::Lanes;

/// A machine and the core that it runs on. Machines of one core share its turns.
#[derive(derive_more::Debug)]
#[debug("a machine on core {core}")]
pub struct PinnedMachine<M> {
    /// Which core, from 0.
    pub core: usize,
    /// The machine.
    pub machine: Box<dyn Machine<Message = M>>,
}

/// How a process ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Exit {
    /// Gracefully: every machine emitted `Effect::Stopped`.
    Stopped,
    /// A machine emitted `Effect::Fail` with this error message.
    Failed(String),
    /// By an injected crash.
    Crashed(Crash),
}

/// An input for a shard's next turn.
#[derive(Debug)]
pub(crate) enum Input<M> {
    Event(Event<M>),
    /// Bytes wait in the buffer of this socket.
    Readable(SocketId),
    /// A message of a lane, which holds its slot until it is taken.
    Message {
        from: ShardId,
        lane: Lane,
        /// When a lazy message was sent.
        lazy_since: Option<Instant>,
        message: M,
    },
    /// The latest-wins slot has a message.
    Post {
        from: ShardId,
    },
}

pub(crate) struct Core<M> {
    pub(crate) inbox: VecDeque<(ShardId, Input<M>)>,
    pub(crate) turn_is_due: bool,
    pub(crate) turns: u64,
    /// When its last turn began.
    pub(crate) turn_at: Instant,
    pub(crate) busy_until: Instant,
    /// The duration of all its turns, and when its machines learn that next.
    pub(crate) busy_time: Duration,
    pub(crate) sample_at: Instant,
}

pub(crate) struct Shard<M> {
    pub(crate) core: usize,
    pub(crate) machine: Box<dyn Machine<Message = M>>,
    pub(crate) effects: Effects<M>,
    pub(crate) wake_at: Instant,
    /// Incremented by each `WakeAt`, which cancels the previous timer.
    pub(crate) timer_generation: u64,
    pub(crate) stopped: bool,
    /// The most partitions that one turn has visited.
    pub(crate) widest_turn: usize,
    pub(crate) report: Option<Report>,
}

#[derive(derive_more::Debug)]
#[debug("process {number} with {} machines", self.shards.len())]
pub(crate) struct Process<M> {
    /// Unique in the world, so that events for an earlier process can be dropped.
    pub(crate) number: u64,
    pub(crate) shards: Vec<Shard<M>>,
    pub(crate) cores: Vec<Core<M>>,
    pub(crate) lanes: Lanes<M>,
    /// An armed crash, and the number of effects that execute before it.
    pub(crate) effects_before_crash: Option<(u64, Crash)>,
}

impl<M> Process<M> {
    pub(crate) fn new(number: u64, machines: Vec<PinnedMachine<M>>, lane_slots: usize) -> Self {
        let core_count = machines.iter().map(|pinned| pinned.core + 1).max().unwrap_or(0);
        let core = |_| Core {
            inbox: VecDeque::new(),
            turn_is_due: false,
            turns: 0,
            turn_at: Instant::ZERO,
            busy_until: Instant::ZERO,
            busy_time: Duration::ZERO,
            sample_at: Instant::ZERO,
        };
        let shard = |pinned: PinnedMachine<M>| Shard {
            core: pinned.core,
            machine: pinned.machine,
            effects: Effects::new(),
            wake_at: Instant::FAR_FUTURE,
            timer_generation: 0,
            stopped: false,
            widest_turn: 0,
            report: None,
        };
        Self {
            number,
            shards: machines.into_iter().map(shard).collect(),
            cores: (0..core_count).map(core).collect(),
            lanes: Lanes::new(lane_slots),
            effects_before_crash: None,
        }
    }

    pub(crate) fn has_stopped(&self) -> bool {
        self.shards.iter().all(|shard| shard.stopped)
    }

    pub(crate) fn shard(&mut self, shard: ShardId) -> &mut Shard<M> {
        &mut self.shards[usize::from(shard.0)]
    }
}
