//! Sends a Fetch response with the owners' results.

use std::borrow::Borrow;

use acl::Access;
use base::Duration;
use broker_codecs::{
    Encoder, FetchKey, FetchResults, ListedResults, ListedState, TopicKey, may_need_hint,
};
use io_api::Part;
use network::{ErrorTally, RequestContext, TopicAccess};
use protocol::{ErrorCode, FetchRequest, FetchResponse};
use shard_messages::Fetched;
use telemetry::TopicCounters;

use crate::handlers::exchange::Exchange;
use crate::handlers::exchange::offload::{is_large, offload};
use crate::handlers::stages::{stage_after, visit_in_slices};
use crate::handlers::{dismissal, leader_hints};

const DIVERGING_EPOCH_FIRST_VERSION: i16 = 12;
/// The longest [`error_delay`].
const ERROR_DELAY: Duration = Duration::from_millis(25);

/// A response without partitions, and with room to borrow this many.
pub(super) fn start<'a>(
    exchange: &mut Exchange<'_>,
    session_id: i32,
    read_committed: bool,
    capacity: usize,
) -> FetchResults<&'a Fetched> {
    let partitions = exchange.caches.spare_fetches.borrowed_results.take_for(capacity);
    FetchResults { session_id, read_committed, partitions }
}

/// Keeps the allocation of a response from [`start`].
pub(super) fn recycle(exchange: &mut Exchange<'_>, response: FetchResults<&Fetched>) {
    // Collecting reuses the vector, for a type that borrows nothing.
    let empty = response.partitions.into_iter().map_while(|_| None).collect();
    exchange.caches.spare_fetches.borrowed_results.recycle(empty);
}

/// The response to a consumer that is over its quota.
pub(super) fn send_empty(exchange: &mut Exchange<'_>, session_id: i32) {
    let partitions = Vec::<(FetchKey, Fetched)>::new();
    send(exchange, &FetchResults { session_id, read_committed: false, partitions }, false);
}

pub(super) fn send<T: Borrow<Fetched>>(
    exchange: &mut Exchange<'_>,
    results: &FetchResults<T>,
    is_replica: bool,
) {
    if needs_newer_version(exchange.request().version, results) {
        let (session_id, error_code) = (results.session_id, ErrorCode::UNSUPPORTED_VERSION);
        let response = FetchResponse { session_id, error_code, ..Default::default() };
        return exchange.respond::<FetchRequest>(response);
    }
    let mut failures = 0;
    if !is_replica || exchange.cx.setup.report_interval.is_some() {
        for (topic, partitions) in results.topics() {
            let traffic = traffic_of(partitions, is_replica);
            failures += traffic.failed_fetch_requests as usize;
            count(exchange, topic, traffic);
        }
    }
    let delay =
        if failures > 0 && !is_replica { error_delay(exchange, Errors::of(results)) } else { None };
    if failures > 0 && delay.is_none() && results.is_direct(exchange.request().version) {
        let codes = results.partitions.iter().map(|(_, it)| it.borrow().error);
        exchange.count_error_codes(&Vec::from_iter(codes.filter(|it| it.is_error())));
    }
    if delay.is_none()
        && exchange.try_respond(|header, it, parts| results.encode(header, it, parts))
    {
        return;
    }
    Generated::of(results).send(exchange, delay);
}

/// A session keeps the epochs of requests that had a newer version.
fn needs_newer_version<T: Borrow<Fetched>>(version: i16, results: &FetchResults<T>) -> bool {
    version < DIVERGING_EPOCH_FIRST_VERSION
        && results.partitions.iter().any(|(_, fetched)| fetched.borrow().diverging().is_some())
}

/// A response that the direct codec does not take.
struct Generated {
    response: FetchResponse,
    gaps: Vec<Vec<Part>>,
    /// The positions of the partitions that failed because of their leader or its epoch.
    refused: Vec<(usize, usize)>,
    has_records: bool,
}

impl Generated {
    #[cold]
    fn of<T: Borrow<Fetched>>(results: &FetchResults<T>) -> Self {
        let ((response, gaps), mut refused) = (results.to_response(), Vec::new());
        for (index, topic) in response.responses.iter().enumerate() {
            let rows = topic.partitions.iter().enumerate();
            let rows = rows.filter(|(_, it)| may_need_hint(it.error_code));
            refused.extend(rows.map(|(row, _)| (index, row)));
        }
        Self { response, gaps, refused, has_records: has_records(results) }
    }

    #[cold]
    fn send(self, exchange: &mut Exchange<'_>, delay: Option<Duration>) {
        let Self { mut response, gaps, refused, has_records } = self;
        if dismissal::review_fetch(exchange, &mut response, &refused, has_records) {
            return exchange.close(None);
        }
        leader_hints::add_to_fetch(exchange, &mut response, &refused);
        let respond = |it: &mut Exchange<'_>| it.respond_with_gaps::<FetchRequest>(response, gaps);
        match delay {
            Some(delay) => stage_after(exchange, delay, respond),
            None => respond(exchange),
        }
    }
}

/// What the errors of a response mean for its consumer.
#[derive(Clone, Copy)]
enum Errors {
    Harmless,
    /// The other brokers must learn of the new leader epoch first. franz-go asks one of them for
    /// metadata at once, and after an outdated answer not for 5 s.
    Fenced,
    /// Java and franz-go can repeat the same fetch without a pause.
    WithoutProgress,
}

impl Errors {
    #[cold]
    fn of<T: Borrow<Fetched>>(results: &FetchResults<T>) -> Self {
        let errors = || results.partitions.iter().map(|(_, it)| it.borrow().error);
        if errors().any(|it| it == ErrorCode::FENCED_LEADER_EPOCH) {
            Self::Fenced
        } else if has_records(results)
            || errors().all(|it| !it.is_error())
            || errors().any(|it| it == ErrorCode::OFFSET_OUT_OF_RANGE)
        {
            Self::Harmless
        } else {
            Self::WithoutProgress
        }
    }
}

/// For how long a consumer's response is held back, because a quick one would harm it.
#[cold]
fn error_delay(exchange: &Exchange<'_>, errors: Errors) -> Option<Duration> {
    let waited = exchange.cx.now.mono.since(exchange.request().received_at);
    match errors {
        Errors::Harmless => None,
        Errors::Fenced => Some(ERROR_DELAY),
        Errors::WithoutProgress => ERROR_DELAY.checked_sub(waited),
    }
}

fn has_records<T: Borrow<Fetched>>(results: &FetchResults<T>) -> bool {
    results.partitions.iter().any(|(_, it)| it.borrow().bytes > 0)
}

/// [`send`] for results of any number.
pub(super) fn send_any(exchange: &mut Exchange<'_>, results: FetchResults, is_replica: bool) {
    if is_large(exchange, results.partitions.len()) {
        return send_later(exchange, results, is_replica);
    }
    send(exchange, &results, is_replica);
    exchange.caches.spare_fetches.results.recycle(results.partitions);
}

/// A large response, as far as another thread can prepare it.
enum Prepared {
    Encoded(Vec<Part>, ErrorTally),
    Generated(Generated, Errors),
}

/// [`send`] after another thread has converted and freed the results.
#[cold]
fn send_later(exchange: &mut Exchange<'_>, results: FetchResults, is_replica: bool) {
    let RequestContext { version, correlation_id, .. } = *exchange.request();
    let (elements, mut parts) = (results.partitions.len(), Vec::new());
    let prepare = move |_: Access<'_>| {
        if needs_newer_version(version, &results) {
            return Err(results);
        }
        let topics = results.topics().map(|(key, it)| (key.clone(), traffic_of(it, is_replica)));
        let errors = results.partitions.iter().map(|(_, it)| it.error);
        let prepared =
            match results.encode((version, correlation_id), &mut Encoder::default(), &mut parts) {
                true => Prepared::Encoded(parts, ErrorTally::from_iter(errors)),
                false => Prepared::Generated(Generated::of(&results), Errors::of(&results)),
            };
        Ok((Vec::from_iter(topics), prepared))
    };
    let finish = move |exchange: &mut Exchange<'_>, prepared| match prepared {
        Prepared::Encoded(parts, errors) => {
            exchange.count_tally(&errors);
            exchange.respond_in_parts(parts);
        }
        Prepared::Generated(response, errors) => {
            response.send(exchange, error_delay(exchange, errors).filter(|_| !is_replica));
        }
    };
    offload(exchange, elements, prepare, move |exchange, result| match result {
        Ok((topics, prepared)) => visit_in_slices(
            exchange,
            topics.into_iter(),
            prepared,
            |exchange, _, (topic, traffic)| count(exchange, &topic, traffic),
            finish,
        ),
        Err(results) => send(exchange, &results, is_replica),
    });
}

/// [`send`] for the response of an implicit session.
pub(super) fn send_listed(exchange: &mut Exchange<'_>, results: ListedResults) {
    let has_errors = results.changed.iter().any(|it| it.error.is_error());
    if has_errors || !exchange.try_respond(|header, it, parts| results.encode(header, it, parts)) {
        return send(exchange, &FetchResults::from(results), false);
    }
    if exchange.cx.setup.report_interval.is_none() && results.changed.is_empty() {
        return;
    }
    let mut states = results.states.iter();
    for run in results.listed.chunk_by(|(left, _), (right, _)| left.topic == right.topic) {
        let bytes = states.by_ref().take(run.len()).map(|state| match state {
            ListedState::Idle(_) => 0,
            ListedState::Changed(index) => u64::from(results.changed[*index].bytes),
        });
        let (fetch_requests, bytes_out) = (run.len() as u64, bytes.sum());
        let counters = TopicCounters { fetch_requests, bytes_out, ..Default::default() };
        count(exchange, &run[0].0.topic, counters);
    }
}

/// Counts one topic of a response for the metrics, and for its consumer.
#[inline]
fn count(exchange: &mut Exchange<'_>, topic: &TopicKey, counters: TopicCounters) {
    let (name, id) = topic.name_and_id();
    exchange.count_traffic(name, id, counters);
    if counters.bytes_out > 0
        && let Some(id) =
            if id.is_zero() { exchange.cx.image.and_then(|it| it.topic_id(name)) } else { Some(id) }
    {
        exchange.count_topic(id, TopicAccess::Read, counters.bytes_out);
    }
}

/// Applies the limits on all records and on those from memory, in the given order. The
/// first partition with records keeps its first batch whatever its size (KIP-74).
pub(super) fn apply_max_bytes<'a>(
    results: impl Iterator<Item = &'a mut Fetched>,
    bytes_max: u32,
    cached_bytes_max: u32,
) {
    let (mut left, mut cached_left, mut is_first) = (bytes_max, cached_bytes_max, true);
    for fetched in results {
        let is_cached = matches!(*fetched.parts, [Part::Bytes(_), ..]);
        if !is_first {
            let room = if is_cached { left.min(cached_left) } else { left };
            fetched.truncate(if fetched.exceeds_limit { 0 } else { room });
        } else if is_cached {
            fetched.truncate(cached_left.max(fetched.first_batch_bytes));
        }
        is_first &= fetched.bytes == 0;
        left = left.saturating_sub(fetched.bytes);
        cached_left = cached_left.saturating_sub(if is_cached { fetched.bytes } else { 0 });
    }
}

fn traffic_of<T: Borrow<Fetched>>(partitions: &[(FetchKey, T)], is_replica: bool) -> TopicCounters {
    let mut counters = TopicCounters::default();
    for fetched in partitions.iter().map(|(_, it)| it.borrow()) {
        counters.fetch_requests += 1;
        counters.failed_fetch_requests += u64::from(fetched.error.is_error());
        match is_replica {
            true => counters.replication_bytes_out += u64::from(fetched.bytes),
            false => counters.bytes_out += u64::from(fetched.bytes),
        }
    }
    counters
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_from_memory_are_limited_but_keep_the_first_batch() {
        for (first_batch_bytes, expected) in [(10, [40, 0]), (70, [70, 0])] {
            let mut results = [true, false].map(|is_remote| Fetched {
                parts: vec![Part::Bytes(vec![0; 100].into())].into(),
                bytes: 100,
                first_batch_bytes,
                is_remote,
                ..Fetched::empty()
            });
            apply_max_bytes(results.iter_mut(), 1_000, 40);
            assert_eq!(results.map(|it| it.bytes), expected);
        }
    }
}
