//! How other nodes are asked.
//!
//! Each [`Line`] is a connection of its own to a node, so that what is slow on one holds up nothing
//! on another. To ask the active controller something new: give it a name in [`Errand`], send it by
//! [`Quorum::ask_controller`], and take what becomes of it in `errands.rs`. Nothing is repeated
//! here: who is told that there is no answer asks again, while [`Quorum::other_controller`] knows
//! of one.
//!
//! [`Line`]: crate::peers::Line

use std::fmt::Debug;

use api::Effects;
use base::{Duration, HostPort, NodeId, Now};
use config::BrokerConfig;
use intercom::Message;
use network::{PeerEvent, PeerRequest};
use protocol::Request;
use raft::{Peer, Raft};

use crate::peers::{Asked, Errand, Line, Wire};
use crate::shard::Quorum;

impl Quorum {
    /// The active controller, where one is known and it is another node.
    pub(crate) fn other_controller(&self) -> Option<NodeId> {
        let leader = self.raft.election().leader;
        Some(leader).filter(|leader| *leader != NodeId::NONE && *leader != self.node())
    }

    /// Asks the active controller, which is another node. The answer, or why there is none within
    /// `patience`, comes to `errands.rs`, never before this returns.
    pub(crate) fn ask_controller<R: Request + Debug + 'static>(
        &mut self,
        now: Now,
        (errand, request): (Errand, R),
        patience: Duration,
        effects: &mut Effects<Message>,
    ) {
        let to = Peer::Node(self.other_controller().unwrap_or(NodeId::NONE));
        let wire = Wire { line: errand.line(), to };
        let question = (Asked::Errand(errand), PeerRequest::new(request));
        self.ask(now, wire, question, patience, effects);
    }

    /// Asks a node where it is now. One that nobody knows the place of gives no answer.
    pub(crate) fn ask(
        &mut self,
        now: Now,
        wire: Wire,
        question: (Asked, PeerRequest),
        patience: Duration,
        effects: &mut Effects<Message>,
    ) {
        if let Some(address) = address_of(&self.raft, &self.params.config, wire.to) {
            if !self.peers.is_known(wire) {
                self.forget_strangers(effects);
            }
            self.peers.set_address(wire, address, effects);
        }
        if wire.line == Line::Replicas {
            // A replica knows itself when to try again.
            self.peers.probe(now.mono, wire, effects);
        }
        self.peers.send(now.mono, wire, question, patience, effects);
    }

    /// Forgets who is not in the quorum any more, or was only looked at and never joined it.
    fn forget_strangers(&mut self, effects: &mut Effects<Message>) {
        let (raft, config) = (&self.raft, &self.params.config);
        self.peers.retain(|wire| address_of(raft, config, wire.to).is_some(), effects);
    }

    /// Another node leads. What the one before it was asked is asked anew: it may be gone without
    /// a word, and nobody must wait for it as long as a session lasts.
    pub(crate) fn turn_to(&mut self, leader: NodeId, effects: &mut Effects<Message>) {
        let is_kept = |wire: Wire| wire.line == Line::Replicas || wire.to == Peer::Node(leader);
        self.peers.retain(is_kept, effects);
    }

    /// Takes what the others have said.
    pub(crate) fn take_peer_events(&mut self, now: Now, effects: &mut Effects<Message>) {
        while let Some(event) = self.peers.next_event() {
            match event {
                PeerEvent::Response { peer, token, response: answer } => match token {
                    Asked::Replica(id) => self.replica_answered(now, peer.to, id, Ok(&answer)),
                    Asked::Errand(errand) => self.errand_done(now, errand, Ok(answer), effects),
                },
                PeerEvent::Failed { peer, token, error: why } => match token {
                    Asked::Replica(id) => self.replica_answered(now, peer.to, id, Err(why)),
                    Asked::Errand(errand) => self.errand_done(now, errand, Err(why), effects),
                },
                // Whether it is still there shows when it is connected to anew.
                PeerEvent::Lost(peer) if peer.line == Line::Replicas => {
                    self.peers.probe(now.mono, peer, effects);
                }
                PeerEvent::Refused(peer) => self.is_gone(now, peer),
                PeerEvent::Connected(_) | PeerEvent::Lost(_) | PeerEvent::Unreachable(_) => {}
            }
        }
    }
}

/// Where a node listens as a controller.
fn address_of(raft: &Raft, config: &BrokerConfig, peer: Peer) -> Option<HostPort> {
    match peer {
        Peer::Bootstrap(index) => config.quorum_bootstrap_servers.get(index).cloned(),
        Peer::Node(id) => {
            let listener = config.controller_listener_names.first();
            let mut endpoints = raft.endpoints_of(id).iter();
            let endpoint =
                endpoints.find(|one| Some(&*one.listener) == listener.map(String::as_str));
            endpoint.map(|one| HostPort::new(one.host.clone(), one.port))
        }
    }
}
