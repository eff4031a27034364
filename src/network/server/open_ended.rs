//! Requests with any number of responses, which the next request of their connection ends. The
//! Fetch of a streaming follower is one (decision 0068).

use base::{Instant, Token};
use io_api::Part;

use super::Server;

impl<S: Default> Server<S> {
    /// Lets the connection's next request end this one without a response.
    pub fn set_open_ended(&mut self, request: Token) {
        let token = self.requests.get(request).expect("the request is pending").connection;
        self.connections.get_mut(token).expect("it outlives its requests").set_open_ended();
    }

    /// Sends a response to an open-ended request, which stays pending. The machine limits how many
    /// it sends, because no request is admitted for them.
    pub fn respond_and_continue(&mut self, request: Token, parts: Vec<Part>) {
        let token = self.requests.get(request).expect("the request is pending").connection;
        let connection = self.connections.get_mut(token).expect("it outlives its requests");
        connection.respond_and_continue(parts, &mut self.budget);
        self.touch(token);
    }

    /// A request that [`Server::next_request`] has ended, with its state.
    #[inline]
    pub fn next_superseded(&mut self) -> Option<(Token, S)> {
        self.superseded.pop()
    }

    pub(super) fn supersede(&mut self, now: Instant, request: Token) {
        let state = self.respond(now, request, Vec::new());
        self.superseded.push((request, state.expect("a request in flight is pending")));
    }
}
