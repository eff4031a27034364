//! Requests with any number of responses, which the next request of their connection ends. The
//! Fetch of a streaming follower is one (decision 0068).

use base::{Instant, ShardId, Token};
use io_api::Part;

use super::Server;

impl<S: Default> Server<S> {
    /// Lets the connection's next request end this one without a response.
    pub fn set_open_ended(&mut self, request: Token) {
        let token = self.requests.get(request).expect("the request is pending").connection;
        self.connections.get_mut(token).expect("it outlives its requests").set_open_ended();
    }

    /// Whether [`Self::set_open_ended`] applies to the pending request.
    #[inline]
    pub fn is_open_ended(&self, request: Token) -> bool {
        let connection =
            self.requests.get(request).and_then(|it| self.connections.get(it.connection));
        connection.is_some_and(|it| it.is_streaming())
    }

    /// Sends a response to an open-ended request, which stays pending. The machine limits how many
    /// it sends, because no request is admitted for them.
    pub fn respond_and_continue(&mut self, request: Token, parts: Vec<Part>) {
        let token = self.requests.get(request).expect("the request is pending").connection;
        let connection = self.connections.get_mut(token).expect("it outlives its requests");
        connection.respond_and_continue(parts, &mut self.budget);
        self.touch(token);
    }

    /// [`Server::count_route`] for a Fetch in a session, which may be a stream.
    #[inline]
    pub fn count_session_route(
        &mut self,
        now: Instant,
        request: Token,
        (from, to): (ShardId, ShardId),
        has_changes: bool,
    ) {
        let entry = self.requests.get(request);
        match entry.and_then(|entry| self.connections.get_mut(entry.connection)) {
            Some(connection) if connection.is_streaming() => {
                connection.locality.count_streamed(now, from, has_changes.then_some(to));
            }
            _ => self.count_route(now, request, from, to),
        }
    }

    /// A request that [`Server::next_request`] has ended, with its state.
    #[inline]
    pub fn next_superseded(&mut self) -> Option<(Token, S)> {
        self.superseded.pop()
    }

    pub(super) fn supersede(&mut self, now: Instant, request: Token) {
        let trace = self.requests.get(request).expect("the request is pending").trace;
        self.metrics.responded(now, trace);
        self.metrics.finish(now, trace);
        let state = self.complete(request);
        self.superseded.push((request, state.expect("a request in flight is pending")));
    }
}
