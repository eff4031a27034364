//! A Fetch without a session that is served from an implicit one (decision 0069).

use flatwire::{FetchKey, FetchPosition, FetchResults};
use intercom::Fetched;
use protocol::ErrorCode;

use super::repetition::is_plain;
use super::{full, response};
use crate::handlers::exchange::Exchange;
use crate::handlers::fetch_sessions::{FetchContext, NO_SESSION};
use crate::handlers::spares::IncrementalFetch;

impl IncrementalFetch {
    pub(super) fn is_implicit(&self) -> bool {
        self.session < NO_SESSION
    }

    /// Responds with every listed partition, or else reads them all in request order.
    pub(super) fn finish_implicit(&mut self, exchange: &mut Exchange<'_>) {
        let mut partitions = std::mem::take(&mut self.listed);
        let results = self.reports.iter().flat_map(|(_, results)| results).map(|(_, it)| it);
        let is_plain = self.rejected.is_empty() && is_plain(results, self.mode.bytes_max);
        if is_plain && !exchange.admit_fetch() {
            return response::send_empty(exchange, NO_SESSION);
        }
        let session = exchange.caches.sessions.get(self.session);
        let session = session.expect("the session was found earlier in this step");
        session.end_request();
        if !is_plain {
            let position = |(key, _)| {
                let position =
                    session.position(&key).expect("a listed partition is in its session");
                (key, position)
            };
            let listed: Vec<(FetchKey, FetchPosition)> =
                partitions.into_iter().map(position).collect();
            let (mode, wait) = (self.mode.clone(), self.wait);
            return full::start(exchange, FetchContext::Sessionless, &listed, mode, wait);
        }
        for (_, mut results) in self.reports.drain(..) {
            for (slot, fetched) in results.drain(..) {
                session.include_listed(slot, fetched, &mut partitions);
            }
            exchange.cx.mail.spares.session_results.recycle(results);
        }
        let connection = exchange.request().socket;
        exchange.caches.sessions.implicit.expect_repetition(connection, partitions.len());
        self.respond_implicit(exchange, partitions);
    }

    /// An owner has waited too long for a log. Consumers retry on this error.
    pub(super) fn fail_implicit(&mut self, exchange: &mut Exchange<'_>) {
        let mut partitions = std::mem::take(&mut self.listed);
        for (_, fetched) in &mut partitions {
            *fetched = Fetched::rejected(ErrorCode::NOT_LEADER_OR_FOLLOWER);
        }
        self.respond_implicit(exchange, partitions);
    }

    fn respond_implicit(&self, exchange: &mut Exchange<'_>, partitions: Vec<(FetchKey, Fetched)>) {
        let (session_id, read_committed) = (NO_SESSION, self.mode.read_committed);
        response::send(exchange, FetchResults { session_id, read_committed, partitions }, false);
    }
}
