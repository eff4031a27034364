//! What a request counts against its client's quotas, and its throttle time (KIP-219).

use base::{Duration, Instant, Random};
use io_api::Part;
use protocol::{ApiKey, Str};
use quota::{ClientQuotas, Kind, MUTATION_RATE};

use crate::class::Class;
use crate::context::{Client, RequestContext};

/// Estimates of work, in nanoseconds. Only their ratios matter: see [`quota::CoreTime`].
const REQUEST_NANOS: u64 = 10_000;
const NANOS_PER_ENCODED_BYTE: u64 = 10;
const RECORD_BYTES_PER_NANO: u64 = 2;

/// Consumers that share a quota would retry at the same instant, and the quickest would always win.
const FETCH_JITTER_MS: u64 = 100;

/// The quotas that a request is subject to. All but `Exempt` include the request quota.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Subject {
    Exempt,
    Request,
    Produce,
    Fetch,
    /// A fetch that gets no records and this throttle time.
    ThrottledFetch(Duration),
}

/// A delay, which may be zero, and the quota that imposes it.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Throttle {
    /// None for the controller's mutation quota.
    pub(crate) quota: Option<Kind>,
    pub(crate) time: Duration,
}

/// A connection's current [`Throttle`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct Mute {
    pub(crate) quota: Option<Kind>,
    pub(crate) since: Instant,
    pub(crate) until: Instant,
}

impl Mute {
    pub(crate) fn quota_name(self) -> &'static str {
        self.quota.map_or(MUTATION_RATE, Kind::name)
    }

    /// Its end, or when the flight recorder is to learn that it still lasts.
    pub(crate) fn next_timer(self, now: Instant) -> Instant {
        self.until.min(now + client_stats::INTERVAL)
    }
}

/// The quota state of one request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Metering {
    subject: Subject,
    request_bytes: usize,
}

impl Metering {
    pub(crate) fn new(class: Class, request_bytes: usize) -> Self {
        let subject = match class {
            Class::Produce => Subject::Produce,
            // Only the body of a Fetch tells consumers from followers.
            _ if class == Class::Fetch || class.is_between_nodes() => Subject::Exempt,
            _ => Subject::Request,
        };
        Self { subject, request_bytes }
    }

    /// Counts produced bytes on admission, so that neither pipelining nor disconnecting avoids the
    /// quota. Returns how long to mute the connection.
    pub(crate) fn start(
        self,
        now: Instant,
        quotas: &mut ClientQuotas,
        request: &RequestContext,
    ) -> Throttle {
        if let Some(time) = quotas.time() {
            time.count_request_event();
        }
        if self.subject != Subject::Produce {
            return Throttle::default();
        }
        let time = quotas.record(now, Kind::Produce, client(request), self.request_bytes as f64);
        Throttle { quota: Some(Kind::Produce), time }
    }

    /// Marks a Fetch as a consumer's. Returns the limit on its records.
    pub(crate) fn start_fetch(
        &mut self,
        quotas: &ClientQuotas,
        request: &RequestContext,
    ) -> Option<u32> {
        self.subject = Subject::Fetch;
        quotas.per_sample(Kind::Fetch, client(request)).map(|bytes| bytes as u32)
    }

    /// Whether a consumer is within its quota and may have the records that were read.
    pub(crate) fn admit_fetch(
        &mut self,
        now: Instant,
        quotas: &mut ClientQuotas,
        request: &RequestContext,
    ) -> bool {
        let throttle = quotas.record(now, Kind::Fetch, client(request), 0.0);
        if !throttle.is_zero() {
            let mut random = Random::new(now.as_nanos() ^ request.socket.0.to_bits());
            let jitter = Duration::from_millis(random.below(FETCH_JITTER_MS));
            self.subject = Subject::ThrottledFetch(throttle + jitter);
        }
        throttle.is_zero()
    }

    /// Counts a response and sets its `throttle_time_ms`. Returns how long to mute the connection.
    pub(crate) fn finish(
        self,
        now: Instant,
        quotas: &mut ClientQuotas,
        request: &RequestContext,
        response: &mut [Part],
    ) -> Throttle {
        let response_bytes: usize = response.iter().map(Part::len).sum();
        let seconds = quotas.time().map_or(0.0, |time| {
            time.count_request_event();
            time.attribute(estimate(request.api.key, self.request_bytes, response_bytes))
        });
        // As in Kafka, `acks=0` is exempt from the request quota.
        let Some(Part::Bytes(head)) = response.first_mut() else { return Throttle::default() };
        let mut record = |kind, amount| quotas.record(now, kind, client(request), amount);
        let for_bytes = match self.subject {
            Subject::Exempt => return Throttle::default(),
            Subject::Request => Duration::ZERO,
            Subject::Produce => record(Kind::Produce, 0.0),
            Subject::Fetch => {
                // As in Kafka, only a response without records reports this quota.
                record(Kind::Fetch, response_bytes as f64);
                Duration::ZERO
            }
            Subject::ThrottledFetch(throttle) => throttle,
        };
        let throttle = for_bytes.max(record(Kind::Request, seconds));
        let ms = i32::try_from(throttle.as_nanos().div_ceil(1_000_000)).unwrap_or(i32::MAX);
        if ms > 0
            && let Some(raised) =
                protocol::raise_throttle_time(request.api.key, request.version, head, ms)
        {
            *head = raised;
        }
        let quota = match self.subject {
            _ if throttle > for_bytes => Kind::Request,
            Subject::Produce => Kind::Produce,
            _ => Kind::Fetch,
        };
        Throttle { quota: Some(quota), time: throttle }
    }
}

fn client(request: &RequestContext) -> (&Str, &Str) {
    names(&request.client)
}

/// The user and client id, which select a quota.
pub(crate) fn names(client: &Client) -> (&Str, &Str) {
    static NO_CLIENT_ID: Str = protocol::static_str("");
    (&client.principal.name, client.id.as_ref().unwrap_or(&NO_CLIENT_ID))
}

fn estimate(api: ApiKey, request_bytes: usize, response_bytes: usize) -> Duration {
    let (encoded, records) = match api {
        ApiKey::Produce => (response_bytes, request_bytes),
        ApiKey::Fetch | ApiKey::ShareFetch => (request_bytes, response_bytes),
        _ => (request_bytes + response_bytes, 0),
    };
    let nanos = encoded as u64 * NANOS_PER_ENCODED_BYTE + records as u64 / RECORD_BYTES_PER_NANO;
    Duration::from_nanos(REQUEST_NANOS + nanos)
}
