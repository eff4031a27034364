//! What a server measures for its machine's report.

use base::{Now, Token};
use metadata::Image;
use protocol::{ErrorCode, Request};
use telemetry::{ListenerReport, MemoryReport, ServerReport};

use super::Server;
use crate::error_codes::ErrorTally;

/// Open connections and all that were ever opened, by listener number.
#[derive(Debug, Default)]
pub(super) struct ListenerCounts(Vec<ListenerCount>);

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ListenerCount {
    pub(super) open: u64,
    pub(super) opened: u64,
}

impl ListenerCounts {
    /// A connection can arrive before its listener is known to this shard.
    pub(super) fn of(&mut self, listener: u16) -> &mut ListenerCount {
        let index = usize::from(listener);
        self.0.resize(self.0.len().max(index + 1), ListenerCount::default());
        &mut self.0[index]
    }
}

impl<S: Default> Server<S> {
    /// Starts to measure requests. Without it, reports have no APIs and no slow requests.
    pub fn enable_metrics(&mut self) {
        self.metrics.enable();
    }

    /// Counts the errors of a response that is about to go to [`Server::respond`].
    pub fn count_errors<R: Request>(&mut self, request: Token, response: &R::Response) {
        R::visit_error_codes(response, &mut |code| self.count_error(request, code));
    }

    /// Counts these error codes of a response.
    pub fn count_error_codes(&mut self, request: Token, codes: &[ErrorCode]) {
        codes.iter().for_each(|code| self.count_error(request, *code));
    }

    /// Adds the errors of a response that were counted elsewhere.
    pub fn count_tally(&mut self, request: Token, tally: &ErrorTally) {
        tally.0.iter().for_each(|(code, times)| self.count_failure(request, *code, *times));
    }

    #[inline]
    fn count_error(&mut self, request: Token, code: ErrorCode) {
        if code.is_error() {
            self.count_failure(request, code, 1);
        }
    }

    #[inline(never)]
    fn count_failure(&mut self, request: Token, code: ErrorCode, times: u64) {
        if let Some(entry) = self.requests.get_mut(request) {
            entry.ensure_trace(&mut self.metrics);
            self.metrics.count_error(entry.trace, code, times);
            self.count_client_error(request, code, times);
        }
    }

    /// The connections that each quota delays. Every muted connection has a timer.
    fn count_muted(&self) -> [u64; 3] {
        let mut counts = [0; 3];
        let timed = self.connection_timers.keys().filter_map(|it| self.connections.get(*it));
        timed.filter_map(|it| it.muted?.quota).for_each(|kind| counts[kind as usize] += 1);
        counts
    }

    /// Its connections, requests and memory. `image` names the topics of slow requests.
    pub fn report(&mut self, now: Now, image: Option<&Image>) -> ServerReport {
        let listeners = self.settings.listeners.iter().zip(0..);
        let listeners = listeners.filter(|(_, number)| !self.removed_listeners.contains(number));
        let listeners = listeners.map(|(name, number)| {
            let ListenerCount { open, opened } = *self.listener_counts.of(number);
            ListenerReport { name: name.clone(), connections: open, connections_opened: opened }
        });
        ServerReport {
            listeners: listeners.collect(),
            apis: self.metrics.apis(),
            slow_requests: self.metrics.slow_requests(now, image),
            memory: MemoryReport {
                limit_bytes: self.budget.part_bytes() as u64,
                used_bytes: (self.budget.client_bytes() + self.budget.read_ahead_bytes()) as u64,
                waiting_connections: self.budget.waiters() as u64,
            },
            requests_in_flight: self.requests.len() as u64,
            throttled_connections: self.count_muted(),
        }
    }
}
