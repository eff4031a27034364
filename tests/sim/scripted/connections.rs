//! Connections and requests.

use std::collections::BTreeMap;
use std::marker::PhantomData;

use bytes::Bytes;
use node::Message;
use protocol::Request;

use super::{Cluster, STEP_TIMEOUT};
use crate::client::{Client, Disconnect};
use crate::operations::{decode_response, frame};
use crate::violation::Violation;
use crate::workload::{Env, Event, Workload};

/// The workload of a [`Cluster`]. It stores each response until the test takes it.
#[derive(Debug, Default)]
pub struct Connections {
    /// The open connections. Each request carries its correlation id.
    clients: BTreeMap<Connection, Client<i32>>,
    responses: BTreeMap<i32, Bytes>,
    connections_made: u32,
    requests_sent: i32,
}

/// A connection to a broker's listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Connection(u32);

/// A request whose response has not been taken.
#[derive(Debug)]
pub struct Pending<R> {
    connection: Connection,
    correlation_id: i32,
    version: i16,
    request: PhantomData<R>,
}

impl Workload<Message> for Connections {
    fn handle(&mut self, env: &mut Env<Message>, event: &Event) -> Result<(), Violation> {
        let Event::Socket(socket, event) = event else { return Ok(()) };
        if let Some(client) = self.clients.values_mut().find(|client| client.owns(*socket)) {
            self.responses.extend(client.handle(&mut env.world, event)?);
        }
        self.clients.retain(|_, client| client.socket().is_some());
        Ok(())
    }
}

impl Cluster {
    /// Sends the latest stable version of a request on a new connection, and returns the response.
    #[track_caller]
    pub fn call<R: Request>(&mut self, node: usize, request: &R) -> R::Response {
        let (_, latest) = R::API_KEY.advertised_versions(false).expect("the API is stable");
        self.call_version(node, latest, request)
    }

    /// Like [`Self::call`], with a chosen version.
    #[track_caller]
    pub fn call_version<R: Request>(
        &mut self,
        node: usize,
        version: i16,
        request: &R,
    ) -> R::Response {
        let connection = self.connect(node);
        let pending = self.send(connection, version, request);
        let response = self.receive(pending);
        self.close(connection);
        let Some(response) = response else { panic!("n{node} closed the connection: {}", R::NAME) };
        response
    }

    /// Starts to connect to a broker. Requests can be sent at once.
    pub fn connect(&mut self, node: usize) -> Connection {
        let mut client = Client::default();
        client.connect(&mut self.runner.env.world, node);
        let connections = &mut self.runner.workload;
        connections.connections_made += 1;
        let connection = Connection(connections.connections_made);
        connections.clients.insert(connection, client);
        connection
    }

    /// Closes a connection, if it is open.
    pub fn close(&mut self, connection: Connection) {
        if let Some(mut client) = self.runner.workload.clients.remove(&connection) {
            client.disconnect(&mut self.runner.env.world, Disconnect::Close);
        }
    }

    /// Whether the connection has been neither refused nor closed.
    pub fn is_open(&self, connection: Connection) -> bool {
        self.runner.workload.clients.contains_key(&connection)
    }

    /// Sends a request without waiting. On a closed connection it is lost.
    pub fn send<R: Request>(
        &mut self,
        connection: Connection,
        version: i16,
        request: &R,
    ) -> Pending<R> {
        let (connections, world) = (&mut self.runner.workload, &mut self.runner.env.world);
        connections.requests_sent += 1;
        let correlation_id = connections.requests_sent;
        if let Some(client) = connections.clients.get_mut(&connection) {
            let frame = frame(correlation_id, version, request);
            client.enqueue(world.now(), &frame, Some(correlation_id));
            client.flush(world);
        }
        Pending { connection, correlation_id, version, request: PhantomData }
    }

    /// Sends a request that has no response, such as a Produce with `acks=0`.
    pub fn notify<R: Request>(&mut self, connection: Connection, version: i16, request: &R) {
        let (connections, world) = (&mut self.runner.workload, &mut self.runner.env.world);
        connections.requests_sent += 1;
        if let Some(client) = connections.clients.get_mut(&connection) {
            client.enqueue(world.now(), &frame(connections.requests_sent, version, request), None);
            client.flush(world);
        }
    }

    /// Whether the response has arrived.
    pub fn has_response<R>(&self, pending: &Pending<R>) -> bool {
        self.runner.workload.responses.contains_key(&pending.correlation_id)
    }

    /// Waits for a response. Returns `None` if the connection ends first.
    #[track_caller]
    pub fn receive<R: Request>(&mut self, pending: Pending<R>) -> Option<R::Response> {
        let Pending { connection, correlation_id, version, .. } = pending;
        let has_ended = self.runner.run_until(STEP_TIMEOUT, |runner| {
            runner.workload.responses.contains_key(&correlation_id)
                || !runner.workload.clients.contains_key(&connection)
        });
        assert!(has_ended.expect("no node fails"), "no response to {}", R::NAME);
        let frame = self.runner.workload.responses.remove(&correlation_id)?;
        Some(decode_response::<R>(&frame, version).expect("the response is well-formed"))
    }
}
