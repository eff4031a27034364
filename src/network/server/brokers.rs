//! Recognises the connections of other brokers.

use std::sync::Arc;

use base::{Duration, Instant, NodeId, Token};
use io_api::Effects;
use metadata::{Broker, Image, SharedMap};
use protocol::RequestFrame;
use quota::{ConnectionChange, Standing};

use super::{Server, Timer};
use crate::connection::{Connection, Stage};
use crate::identity::{BrokerIdentity, FAILED_PROBATION, Identity, Sender};

/// The time for the login and the proof of a connection on probation, after its TLS handshake.
pub(super) const PROBATION_TIMEOUT: Duration = Duration::from_secs(5);

/// What claims are compared with.
#[derive(Debug, Default)]
pub(super) struct Registrations {
    /// The inter-broker listener. A controller has none.
    listener: Option<Arc<str>>,
    brokers: SharedMap<NodeId, Arc<Broker>>,
}

impl<S: Default> Server<S> {
    /// Lets new connections of this listener prove that they belong to a broker.
    pub fn set_inter_broker_listener(&mut self, name: &str) {
        self.registrations.listener = Some(name.into());
    }

    /// Takes the registrations of the latest image.
    pub fn set_brokers(&mut self, image: &Image) {
        self.registrations.brokers = image.brokers().clone();
    }

    /// Who has sent a pending request.
    pub fn sender(&self, request: Token) -> Sender {
        let connection =
            self.requests.get(request).and_then(|entry| self.connections.get(entry.connection));
        connection.map_or(Sender::Client, |it| it.identity.sender())
    }

    /// A change for the [`crate::ConnectionGate`]. Take all at the end of each turn.
    #[inline]
    pub fn next_change(&mut self) -> Option<ConnectionChange> {
        self.changes.pop()
    }

    pub(super) fn new_identity(&self, listener: &str, standing: Standing) -> Identity {
        let is_inter_broker = self.registrations.listener.as_deref() == Some(listener);
        if is_inter_broker || standing == Standing::Probation {
            Identity::pending(standing)
        } else {
            Identity::CLIENT
        }
    }

    /// Starts the deadline of a connection that has arrived on this shard, if it is on probation.
    pub(super) fn time_probation(&mut self, now: Instant, token: Token) {
        if self.is_on_probation(token) {
            self.timers.set(now + PROBATION_TIMEOUT, Timer::Probation(token));
        }
    }

    pub(super) fn end_probation<M>(&mut self, now: Instant, token: Token, out: &mut Effects<M>) {
        if self.is_on_probation(token) {
            self.close_for(now, token, FAILED_PROBATION, out);
        }
    }

    /// Examines a request of a connection whose identity is pending. An error closes it.
    #[cold]
    pub(super) fn identify(&mut self, token: Token, frame: &RequestFrame) -> Result<(), String> {
        let connection = self.connections.get_mut(token).expect("it was just polled");
        let is_permitted = connection.stage() == Stage::Open
            && connection.session.as_ref().is_none_or(|it| it.is_authenticated())
            && self.apis.may_act_as_node(&connection.client);
        let brokers = &self.registrations.brokers;
        let is_valid = |claim: BrokerIdentity| {
            let registered = brokers.get(&claim.node);
            is_permitted && registered.is_some_and(|it| it.incarnation == claim.incarnation)
        };
        if let Some(from) = connection.identity.examine(frame, is_valid)? {
            let (listener, address) = (connection.listener, connection.client.address.ip());
            self.changes.push(ConnectionChange { listener, address, from, is_closed: false });
        }
        Ok(())
    }

    /// Whether evictions spare a connection. Kafka's nodes have only their client ids to show.
    pub(super) fn belongs_to_node(&self, connection: &Connection) -> bool {
        let Connection { client, identity, .. } = connection;
        let serves_nodes =
            self.registrations.listener.as_ref().is_none_or(|name| *name == client.listener);
        identity.standing == Standing::Broker || (serves_nodes && self.apis.is_node(client))
    }

    fn is_on_probation(&self, token: Token) -> bool {
        self.connections.get(token).is_some_and(|it| it.identity.standing == Standing::Probation)
    }
}
