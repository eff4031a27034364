//! Responses and actions: those that wait for a commit, and those that are ready for the host.

use std::collections::VecDeque;

use base::{Instant, Token};

use crate::deferred::DeferredResponses;
use crate::position::Position;

/// Something for the host to deliver.
#[derive(Debug)]
pub enum Output<R, A> {
    /// A response.
    Response {
        /// The ticket of the request.
        ticket: Token,
        /// The response.
        response: R,
    },
    /// An action to start.
    Action(A),
}

#[derive(Debug)]
pub(crate) struct Outbox<R, A> {
    responses: DeferredResponses<R>,
    actions: VecDeque<(Position, A)>,
    ready: VecDeque<Output<R, A>>,
}

impl<R, A> Outbox<R, A> {
    pub(crate) fn new() -> Self {
        let responses = DeferredResponses::new();
        Self { responses, actions: VecDeque::new(), ready: VecDeque::new() }
    }

    pub(crate) fn respond(&mut self, ticket: Token, response: R) {
        self.ready.push_back(Output::Response { ticket, response });
    }

    pub(crate) fn act(&mut self, action: A) {
        self.ready.push_back(Output::Action(action));
    }

    pub(crate) fn defer_response(
        &mut self,
        until: Position,
        deadline: Instant,
        ticket: Token,
        response: R,
    ) {
        self.responses.push(until, deadline, ticket, response);
    }

    pub(crate) fn defer_action(&mut self, until: Position, action: A) {
        debug_assert!(
            self.actions.back().is_none_or(|(last, _)| *last <= until),
            "actions wait in the order of their writes"
        );
        self.actions.push_back((until, action));
    }

    /// Releases everything that waits for `committed` or an earlier position.
    pub(crate) fn release(&mut self, committed: Position) {
        while let Some((_, action)) = self.actions.pop_front_if(|(until, _)| *until <= committed) {
            self.act(action);
        }
        while let Some((ticket, response)) = self.responses.pop_committed(committed) {
            self.respond(ticket, response);
        }
    }

    /// Fails the responses and drops the actions that wait for a write after `position`.
    pub(crate) fn fail_after(&mut self, position: Position, fail: impl Fn(R) -> R) {
        self.actions.retain(|(until, _)| *until <= position);
        while let Some((ticket, response)) = self.responses.pop_after(position) {
            self.respond(ticket, fail(response));
        }
    }

    /// Fails the responses that are past their deadline, and the oldest ones beyond `limit`.
    pub(crate) fn expire(&mut self, now: Instant, limit: usize, fail: impl Fn(R) -> R) {
        loop {
            let until = if self.responses.len() > limit { Instant::FAR_FUTURE } else { now };
            let Some((ticket, response)) = self.responses.pop_expired(until) else { return };
            self.respond(ticket, fail(response));
        }
    }

    pub(crate) fn drop_ready_actions(&mut self) {
        self.ready.retain(|output| matches!(output, Output::Response { .. }));
    }

    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.responses.next_deadline()
    }

    pub(crate) fn pop(&mut self) -> Option<Output<R, A>> {
        self.ready.pop_front()
    }
}
