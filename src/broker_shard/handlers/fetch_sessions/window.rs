//! The responses that a follower has not confirmed, and the round trips that its confirmations
//! measure. They decide when a stream may send again (decision 0068).

use std::collections::VecDeque;

use base::{Duration, Instant, NodeId};
use io_api::{Tunable, Tuning};
use telemetry::FollowerConnection;

/// A follower whose shortest round trip is below this many microseconds gets one response at a
/// time. More would cost more CPU than they save latency.
const DISTANCE_MIN_US: Tunable = Tunable::new("round trip of a stream", 1, 300);
const RESPONSES_MAX: Tunable = Tunable::new("responses of a stream", 2, 64);
/// Small responses are spread over the round trip, at most this many, and at least the pause apart.
const RESPONSES_PER_ROUND_TRIP: u64 = 32;
const PAUSE_MIN_US: Tunable = Tunable::new("pause of a stream", 1, 150);
/// The shortest round trip is that of the current and the previous period.
const PERIOD: Duration = Duration::from_secs(30);
/// A sample has this fraction of the weight in the smoothed round trip.
const SMOOTHING: u64 = 8;

#[derive(Debug, Default)]
pub(crate) struct Window {
    /// The time and the record bytes of each response.
    in_flight: VecDeque<(Instant, u32)>,
    bytes: u32,
    /// The count in the latest request, if the follower streams.
    received: Option<u32>,
    round_trips: Option<RoundTrips>,
    /// How many responses may be in flight.
    responses_max: usize,
    pause: Duration,
}

/// In nanoseconds, because every acknowledgement updates them and a `Duration` divides slowly.
#[derive(Clone, Copy, Debug)]
struct RoundTrips {
    smoothed: u64,
    shortest: [u64; 2],
    period_end: Instant,
}

impl Window {
    pub(crate) fn is_stream(&self) -> bool {
        self.received.is_some()
    }

    /// A request of a stream confirms responses by their count, and any other confirms all.
    pub(crate) fn on_request(&mut self, now: Instant, received: Option<u32>, tuning: Tuning) {
        let counted = received.zip(self.received).map(|(new, old)| new.wrapping_sub(old) as usize);
        self.received = received;
        let mut sent_at = None;
        for _ in 0..counted.unwrap_or(usize::MAX) {
            let Some((at, bytes)) = self.in_flight.pop_front() else { break };
            (sent_at, self.bytes) = (Some(at), self.bytes - bytes);
        }
        debug_assert!(
            self.bytes == 0 || !self.in_flight.is_empty(),
            "confirmed bytes are in flight"
        );
        if let Some(sent_at) = sent_at {
            self.measure(now, now.as_nanos().saturating_sub(sent_at.as_nanos()), tuning);
        }
    }

    fn measure(&mut self, now: Instant, sample: u64, tuning: Tuning) {
        let first = RoundTrips { smoothed: sample, shortest: [sample; 2], period_end: now };
        let it = self.round_trips.get_or_insert(first);
        if now >= it.period_end {
            (it.shortest, it.period_end) = ([sample, it.shortest[0]], now + PERIOD);
        }
        it.shortest[0] = it.shortest[0].min(sample);
        it.smoothed = (it.smoothed * (SMOOTHING - 1) + sample) / SMOOTHING;
        let nanos = |micros: Tunable| u64::from(micros.get(tuning)) * 1_000;
        let distance = it.shortest[0].min(it.shortest[1]);
        if self.received.is_none() || distance < nanos(DISTANCE_MIN_US) {
            self.responses_max = 1;
            return;
        }
        // The time beyond the distance is spent in queues, which further responses would lengthen.
        // One long stall must not slow the stream down afterwards.
        let queued = it.smoothed.min(sample).saturating_sub(distance);
        let spacing = (distance / RESPONSES_PER_ROUND_TRIP).max(nanos(PAUSE_MIN_US));
        self.pause = Duration::from_nanos(spacing + queued / 2);
        self.responses_max = RESPONSES_MAX.count(tuning);
    }

    pub(crate) fn on_response(&mut self, now: Instant, bytes: u32) {
        // The limit on a response keeps the sum far from an overflow.
        self.in_flight.push_back((now, bytes));
        self.bytes += bytes;
    }

    /// Whether a response may follow another without a confirmation.
    pub(crate) fn sends_ahead(&self) -> bool {
        self.responses_max > 1
    }

    /// Whether the responses in flight have reached their limit.
    pub(crate) fn is_full(&self) -> bool {
        self.in_flight.len() >= self.responses_max.max(1)
    }

    /// Whether the client has ignored far more responses than a stream sends ahead. Each request
    /// that does not wait gets one, even if the window is full.
    pub(crate) fn is_overrun(&self) -> bool {
        self.in_flight.len() > 2 * RESPONSES_MAX.default_count()
    }

    /// Whether a response has been unconfirmed for `wait`, and for two round trips.
    pub(crate) fn is_ignored(&self, now: Instant, wait: Duration) -> bool {
        let round_trip = self.round_trip().unwrap_or_default();
        self.in_flight.front().is_some_and(|(at, _)| now.since(*at) >= wait.max(2 * round_trip))
    }

    /// The bytes in flight, unless no response is.
    pub(crate) fn bytes(&self) -> Option<u32> {
        (!self.in_flight.is_empty()).then_some(self.bytes)
    }

    /// Until when a small response waits for more records.
    pub(crate) fn paused_until(&self) -> Instant {
        self.in_flight.back().map_or(Instant::ZERO, |(at, _)| *at + self.pause)
    }

    fn round_trip(&self) -> Option<Duration> {
        self.round_trips.map(|it| Duration::from_nanos(it.smoothed))
    }

    pub(super) fn report(&self, node: NodeId) -> FollowerConnection {
        FollowerConnection {
            node,
            round_trip: self.round_trip(),
            bytes_in_flight: self.bytes.into(),
            is_streaming: self.sends_ahead(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(micros: u64) -> Instant {
        Instant::ZERO + Duration::from_micros(micros)
    }

    /// A stream after one response for each of these round trips, a second apart.
    fn measured(round_trips: impl IntoIterator<Item = u64>) -> Window {
        let mut window = Window::default();
        window.on_request(at(0), Some(0), Tuning::DEFAULT);
        for (count, micros) in (1..).zip(round_trips) {
            let start = u64::from(count) * 1_000_000;
            window.on_response(at(start), 1);
            window.on_request(at(start + micros), Some(count), Tuning::DEFAULT);
        }
        window
    }

    #[test]
    fn the_distance_and_the_queueing_set_the_pause() {
        let cases: [(&[u64], _); 6] = [
            (&[], None),
            (&[100], None),
            (&[100, 90_000], None),
            (&[2_000], Some(150)),
            (&[64_000], Some(2_000)),
            (&[64_000, 80_000], Some(3_000)),
        ];
        for (round_trips, pause) in cases {
            let mut window = measured(round_trips.iter().copied());
            assert_eq!(window.paused_until(), Instant::ZERO);
            window.on_response(at(0), 1);
            assert_eq!(window.is_full(), pause.is_none(), "{round_trips:?}");
            assert_eq!(window.sends_ahead().then(|| window.paused_until()), pause.map(at));
        }
    }

    #[test]
    fn a_route_that_becomes_longer_is_noticed() {
        let after = |seconds| measured([100].into_iter().chain(vec![2_000; seconds])).sends_ahead();
        assert_eq!([20, 70].map(after), [false, true]);
    }

    #[test]
    fn a_request_confirms_the_responses_that_it_counts() {
        let mut window = measured([2_000]);
        (0..64).for_each(|_| window.on_response(at(0), 10));
        for (received, bytes) in [(1, Some(640)), (5, Some(600)), (999, None)] {
            window.on_request(at(2_000), Some(received), Tuning::DEFAULT);
            assert_eq!((window.bytes(), window.is_full()), (bytes, received == 1));
        }
        for count in 1..=129 {
            window.on_response(at(0), 0);
            assert_eq!(window.is_overrun(), count > 128);
        }
    }
}
