//! Routes responses back to the shard that sent the request.
//!
//! One request from a shard can address several coordinators. Each part gets a ticket, and the
//! reply leaves when every part has its response.

use base::{Slab, Token};
use broker_replicas::mail::Requester;
use broker_replicas::part_results::PartResults;

/// The requests that wait for coordinators with responses of type `R`.
#[derive(Debug)]
pub(super) struct Router<R> {
    requests: Slab<Pending<R>>,
    /// The request and the index of each part.
    tickets: Slab<(Token, usize)>,
    tickets_max: usize,
}

#[derive(Debug)]
struct Pending<R> {
    requester: Requester,
    /// `None` for a single part, whose response is passed on as it arrives.
    responses: Option<PartResults<R>>,
}

/// The responses to the parts of a request, in order.
#[derive(Debug)]
pub(super) enum Responses<R> {
    One(R),
    Many(Vec<R>),
}

impl<R> Responses<R> {
    /// `spare` returns an empty vector for a single response.
    pub(super) fn into_vec(self, spare: impl FnOnce() -> Vec<R>) -> Vec<R> {
        match self {
            Self::One(response) => {
                let mut responses = spare();
                responses.reserve_exact(1);
                responses.push(response);
                responses
            }
            Self::Many(responses) => responses,
        }
    }
}

impl<R> Router<R> {
    pub(super) fn new(tickets_max: usize) -> Self {
        Self { requests: Slab::new(tickets_max), tickets: Slab::new(tickets_max), tickets_max }
    }

    pub(super) fn pending(&self) -> usize {
        self.requests.len()
    }

    /// Registers a request, whose parts then each take a [`Self::ticket`]. Returns `None` if there
    /// are no parts or too many.
    pub(super) fn admit(&mut self, requester: Requester, parts: usize) -> Option<Token> {
        if parts == 0 || self.tickets.len() + parts > self.tickets_max {
            return None;
        }
        let responses = (parts > 1).then(|| PartResults::new(parts));
        self.requests.insert(Pending { requester, responses }).ok()
    }

    pub(super) fn ticket(&mut self, request: Token, index: usize) -> Token {
        self.tickets.must_insert((request, index), "admission has checked the limit")
    }

    /// Records a response. After the last one, returns all of them in request order.
    pub(super) fn complete(
        &mut self,
        ticket: Token,
        response: R,
    ) -> Option<(Requester, Responses<R>)> {
        let (request, index) = self.tickets.remove(ticket).expect("a ticket gets one response");
        let pending = self.requests.get_mut(request).expect("a request outlives its tickets");
        let Some(responses) = &mut pending.responses else {
            return Some((self.requests.remove(request)?.requester, Responses::One(response)));
        };
        if !responses.complete(index, response) {
            return None;
        }
        let Pending { requester, responses } = self.requests.remove(request)?;
        let responses = responses?.finish(|| unreachable!("every part has a response"));
        Some((requester, Responses::Many(responses)))
    }
}
