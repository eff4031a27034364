//! A Fetch without a session that is served from an implicit one (decision 0069).

use broker_codecs::{FetchResults, ListedResults};
use protocol::ErrorCode;
use shard_messages::{Fetched, Readiness};

use super::repetition::{is_mostly_idle, is_plain};
use super::{full, response};
use crate::handlers::exchange::Exchange;
use crate::handlers::fetch_sessions::{FetchContext, NO_SESSION};
use crate::handlers::pending_fetch::IncrementalFetch;

impl IncrementalFetch {
    /// Responds with every listed partition, or else reads them all in request order.
    pub(super) fn finish_implicit(
        &mut self,
        exchange: &mut Exchange<'_>,
        mut response: ListedResults,
    ) {
        let results = self.reports.iter().flat_map(|(_, results)| results).map(|(_, it)| it);
        let bytes_max = self.mode.bytes_max.min(exchange.cached_bytes_max(&self.mode));
        let is_plain =
            std::mem::take(&mut self.rejected).is_empty() && is_plain(results, bytes_max);
        if is_plain && !exchange.admit_fetch() {
            return response::send_empty(exchange, NO_SESSION);
        }
        let session = exchange.caches.sessions.get(self.session);
        let session = session.expect("the session was found earlier in this step");
        session.end_request();
        if !is_plain {
            // The next request locates these again. A new topic may have taken the name.
            let results = self.reports.iter().flat_map(|(_, results)| results);
            for (slot, fetched) in results.filter(|(_, it)| it.error.is_error()) {
                session.include(*slot, fetched, false);
            }
            // An owner reports a failed remote read as news only once.
            let mut results = self.reports.iter().flat_map(|(_, results)| results);
            if results.any(|(_, it)| it.is_remote && it.readiness == Readiness::IMMEDIATE) {
                self.wait.bytes_min = 0;
            }
            let (context, mode) = (FetchContext::Sessionless, self.mode.clone());
            return full::start(exchange, context, response.listed, mode, self.wait, self.cause);
        }
        response.changed.reserve(self.reports.iter().map(|(_, results)| results.len()).sum());
        for (_, mut results) in self.reports.drain(..) {
            for (slot, fetched) in results.drain(..) {
                session.include_listed(slot, fetched, &mut response);
            }
            exchange.cx.mail.spares.session_results.recycle(results);
        }
        let (connection, partitions) = (exchange.request().socket, response.listed.len());
        if is_mostly_idle(response.changed.iter(), partitions) {
            exchange.caches.sessions.implicit.expect_repetition(connection, partitions);
        }
        response::send_listed(exchange, response);
    }
}

/// An owner has waited too long for a log. Consumers retry on this error.
pub(super) fn fail(exchange: &mut Exchange<'_>, response: ListedResults) {
    let failed = |(key, _)| (key, Fetched::rejected(ErrorCode::NOT_LEADER_OR_FOLLOWER));
    let partitions = response.listed.into_iter().map(failed).collect();
    let (session_id, read_committed) = (NO_SESSION, response.read_committed);
    response::send(exchange, &FetchResults { session_id, read_committed, partitions }, false);
}
