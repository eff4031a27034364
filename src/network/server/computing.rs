//! Requests of which another thread, or a later turn, computes a stage.

use base::Token;

use super::{ELEMENT_BYTES, Server};
use crate::disconnect::continues_after_disconnect;

impl<S: Default> Server<S> {
    /// Another thread works on up to this many elements of a pending request. That is a
    /// [hold](Self::hold), and it raises the request's charge to their memory. Returns the
    /// additional bytes, which the caller [releases](Self::release_bytes) with the hold.
    pub fn start_computation(&mut self, request: Token, elements: usize) -> usize {
        let entry = self.requests.get_mut(request).expect("the request is pending");
        let bytes = (elements * ELEMENT_BYTES).saturating_sub(entry.charged_bytes);
        entry.charged_bytes += bytes;
        entry.holds += 1;
        self.budget.charge(entry.account, bytes);
        self.keep_after_disconnect(request);
        bytes
    }

    /// Lets a write that has begun, but has not reached its owners yet, outlast its connection.
    pub fn keep_after_disconnect(&mut self, request: Token) {
        let entry = self.requests.get(request).expect("the request is pending");
        if continues_after_disconnect(entry.context.api.key) {
            let connection = self.connections.get_mut(entry.connection);
            connection.expect("it outlives its requests").let_outlive_socket(request);
        }
    }
}
