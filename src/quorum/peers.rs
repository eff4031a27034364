//! Whom this node asks, and for what.

use base::{Duration, Instant, NodeId, Now, Random, Token};
use network::PeerSettings;
use raft::{Peer, RequestId};

/// What a connection to a node is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Line {
    /// The replicas of the metadata log among each other.
    Replicas,
    /// That this node is there: registrations and heartbeats, which must be on time.
    Life,
    /// ISR changes and directory assignments.
    Requests,
    /// Requests on behalf of clients.
    Clients,
}

/// For what the active controller was asked. An answer comes back with it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Errand {
    /// This node says that it is a controller.
    RegisterController,
    /// The broker of this node registers.
    RegisterBroker,
    /// The broker of this node is there.
    Heartbeat,
    /// A question of a data shard was passed on.
    Passed(Line, Token),
}

impl Errand {
    /// By which connection it is sent.
    pub(crate) fn line(self) -> Line {
        match self {
            Errand::RegisterController | Errand::RegisterBroker | Errand::Heartbeat => Line::Life,
            Errand::Passed(line, _) => line,
        }
    }
}

/// A connection to a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Wire {
    pub(crate) line: Line,
    pub(crate) to: Peer,
}

/// What an answer belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Asked {
    /// A request of this node's replica of the metadata log.
    Replica(RequestId),
    /// Something that the active controller is to do.
    Errand(Errand),
}

/// The connections to other nodes.
pub(crate) type Peers = network::Peers<Wire, Asked>;

/// Nobody yet, for a node of this number.
pub(crate) fn peers(node: NodeId, random: Random) -> Peers {
    // Kafka's replicas of the quorum wait half a second at most (`KafkaRaftManager`).
    let settings =
        PeerSettings { backoff_max: Duration::from_millis(500), ..PeerSettings::default() };
    Peers::new(format!("node-{node}").into(), settings, random)
}

/// The registration of this node as a controller that does not lead
/// (`ControllerRegistrationManager`). One that leads writes its own when it becomes active.
#[derive(Debug, Default)]
pub(crate) struct Registration {
    pub(crate) is_asked: bool,
    /// When the active controller may be asked again.
    pub(crate) again_at: Instant,
}

impl Registration {
    /// When [`Quorum::register_controller`] is to be called, though nothing else happens.
    pub(crate) fn next_timer(&self, now: Now) -> Option<Instant> {
        (self.again_at > now.mono).then_some(self.again_at)
    }
}
