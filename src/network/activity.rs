//! The client under which a connection's activity is counted (decision 0094).

use std::sync::{Arc, Weak};

use base::{Duration, Instant};
use client_stats::{ClientName, Counter, Counts, Handle, ShardClients};
use protocol::{ApiKey, ApiVersionsRequest, ErrorCode, RequestFrame};

use crate::context::Client;

/// This many ApiVersions requests before a login are counted under the principal that logs in.
const EARLY_REQUESTS_MAX: u8 = 2;
/// A larger ApiVersions request is not decoded for its software.
const HANDSHAKE_BYTES_MAX: usize = 1 << 10;
/// A connection that stays silent for longer is no health check.
const PROBE_TIME_MAX: Duration = Duration::from_secs(5);

/// Why the server has closed a connection.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Failure {
    Login,
    Other,
}

/// A part of a connection's state.
#[derive(Debug, Default)]
pub(crate) struct Activity {
    pub(crate) handle: Handle,
    /// What the response to the Fetch in flight also counts as.
    pub(crate) fetch_counter: Option<Counter>,
    pub(crate) failure: Option<Failure>,
    /// What the name was made from. A login or another client id replaces a [`Client`], and a
    /// strong reference would keep an id of 32 KB.
    source: Weak<Client>,
    early_requests: u8,
}

impl Activity {
    /// Whether the name is that of this client.
    #[inline]
    pub(crate) fn is_of(&self, client: &Arc<Client>) -> bool {
        std::ptr::eq(self.source.as_ptr(), Arc::as_ptr(client))
    }

    /// Takes the names in a request of this size, which is a handshake or has a new sender.
    #[cold]
    pub(crate) fn introduce(
        &mut self,
        now: Instant,
        clients: &mut ShardClients,
        (client, awaits_login): (&Arc<Client>, bool),
        (frame, bytes): (&RequestFrame, usize),
    ) {
        if frame.api_key == Some(ApiKey::ApiVersions)
            && frame.is_supported()
            && bytes <= HANDSHAKE_BYTES_MAX
            && let Ok(it) = frame.body::<ApiVersionsRequest>()
            && let Some(software) =
                client_stats::software(&it.client_software_name, &it.client_software_version)
        {
            self.handle.set_software(software);
        }
        let is_new = !self.handle.is_named();
        if is_new && awaits_login && self.early_requests < EARLY_REQUESTS_MAX {
            self.early_requests += 1;
        } else if !self.is_of(client) {
            self.set_name(client);
            if is_new && let Some(counts) = clients.counts(now, &mut self.handle) {
                count_opening(counts, self.early_requests);
            }
        }
    }

    /// The connection has closed after this long a silence, and its last request has run.
    pub(crate) fn end(
        mut self,
        now: Instant,
        clients: &mut ShardClients,
        client: &Arc<Client>,
        silence: Duration,
    ) {
        if !self.handle.is_named() {
            self.set_name(client);
            if self.early_requests == 0 && self.failure.is_none() && silence <= PROBE_TIME_MAX {
                clients.count_probe(now, &mut self.handle);
            } else if let Some(counts) = clients.counts(now, &mut self.handle) {
                count_opening(counts, self.early_requests);
            }
        }
        if let Some(failure) = self.failure
            && let Some(counts) = clients.counts(now, &mut self.handle)
        {
            match failure {
                Failure::Login => counts.add_error(ErrorCode::SASL_AUTHENTICATION_FAILED, 1),
                Failure::Other => counts[Counter::Errors] += 1,
            }
        }
    }

    fn set_name(&mut self, client: &Arc<Client>) {
        let id = client.id.as_deref().unwrap_or_default();
        self.handle.set_name(ClientName::new(&client.principal, id, client.address.ip()));
        self.source = Arc::downgrade(client);
    }
}

fn count_opening(counts: &mut Counts, early_requests: u8) {
    counts[Counter::Connections] += 1;
    (0..early_requests).for_each(|_| counts.add_request(ApiKey::ApiVersions, 0));
}
