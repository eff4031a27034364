//! Why a move does not advance. The commands, the controller and the console share this rule.

use base::{Duration, NodeId, TopicPartition};

/// A move is stalled if its backlog has not shrunk for this long.
pub const STALL_TIMEOUT: Duration = Duration::from_secs(120);

/// Why a move does not advance, or cannot begin.
#[derive(Clone, Debug, PartialEq, Eq, derive_more::Display, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum Stall {
    /// There is no leader to copy from.
    #[display("the partition has no leader")]
    NoLeader,
    /// A broker that must catch up is fenced or unregistered.
    #[display("broker {_0} is down")]
    BrokerDown(NodeId),
    /// A broker has no room for the rest of the copy.
    #[display("broker {_0} has too little disk space")]
    DiskFull(NodeId),
    /// A broker copies no faster than the partition grows.
    #[display("broker {_0} is not catching up; the throttle may be below the write rate")]
    NotCatchingUp(NodeId),
    /// No move begins while this partition is below its minimum ISR.
    #[display("{_0} is below its minimum ISR")]
    BelowMinIsr(TopicPartition),
}

/// What is known about one move.
#[derive(derive_more::Debug)]
#[debug("MoveFacts {{ awaited: {awaited:?}, .. }}")]
pub struct MoveFacts<'a> {
    /// The partition's leader, or [`NodeId::NONE`].
    pub leader: NodeId,
    /// The brokers that must catch up: see [`MoveFacts::awaited`].
    pub awaited: &'a [NodeId],
    /// Whether a broker is registered and unfenced.
    pub is_alive: &'a dyn Fn(NodeId) -> bool,
    /// Whether a broker is known to have no room for its copy.
    pub lacks_space: &'a dyn Fn(NodeId) -> bool,
    /// How long the backlog has not shrunk.
    pub without_progress: Duration,
}

impl MoveFacts<'_> {
    /// The replicas that must join the ISR before a reassignment completes: the new ones, and all
    /// that remain if the replication factor decreases.
    pub fn awaited(
        replicas: &[NodeId],
        adding: &[NodeId],
        removing: &[NodeId],
        isr: &[NodeId],
    ) -> Vec<NodeId> {
        let needed = if adding.len() < removing.len() { replicas } else { adding };
        needed.iter().copied().filter(|it| !isr.contains(it) && !removing.contains(it)).collect()
    }
}

impl Stall {
    /// The first reason that applies to a move.
    pub fn of(facts: &MoveFacts<'_>) -> Option<Self> {
        if facts.leader == NodeId::NONE {
            return Some(Self::NoLeader);
        }
        let awaited = || facts.awaited.iter().copied();
        let is_late = facts.without_progress >= STALL_TIMEOUT;
        let down = awaited().find(|it| !(facts.is_alive)(*it)).map(Self::BrokerDown);
        down.or_else(|| awaited().find(|it| (facts.lacks_space)(*it)).map(Self::DiskFull))
            .or_else(|| awaited().find(|_| is_late).map(Self::NotCatchingUp))
    }

    /// Its name in metrics and JSON.
    pub fn name(&self) -> &'static str {
        self.into()
    }
}
