//! What is counted of a client.

use std::ops::{Index, IndexMut};

use protocol::{ApiKey, ErrorCode};
use smart_default::SmartDefault;

/// A quantity. The order is that of the wire format, so a new one goes last.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Counter {
    /// Admitted requests.
    Requests,
    /// Their bytes.
    BytesIn,
    /// Bytes of responses that the kernel has taken.
    BytesOut,
    /// Batches in Produce requests.
    Batches,
    /// Their records, according to their headers.
    Records,
    /// New connections.
    Connections,
    /// Producer ids that InitProducerId has assigned.
    ProducerIds,
    /// Error codes in responses, failed logins and invalid requests.
    Errors,
    /// The delays that quotas have imposed on connections, in microseconds.
    ThrottledMicros,
    /// Bytes of fetch responses to a consumer in another rack than the broker's.
    CrossRackBytes,
    /// Bytes of fetch responses to a consumer that names no rack, from a broker that has one.
    UnknownRackBytes,
}

pub(crate) const COUNTERS: usize = Counter::UnknownRackBytes as usize + 1;

/// The activity of one client in some period. It has no heap memory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    pub(crate) totals: [u64; COUNTERS],
    pub(crate) apis: ByCode<12>,
    pub(crate) errors: ByCode<4>,
}

impl Counts {
    /// Counts a request of this size.
    #[inline]
    pub fn add_request(&mut self, api: ApiKey, bytes: u64) {
        self[Counter::Requests] += 1;
        self[Counter::BytesIn] += bytes;
        self.apis.add(api.code(), 1);
    }

    /// Counts an error.
    pub fn add_error(&mut self, code: ErrorCode, times: u64) {
        self[Counter::Errors] += times;
        self.errors.add(code.0, times);
    }

    pub(crate) fn add(&mut self, other: &Self) {
        for (total, more) in self.totals.iter_mut().zip(other.totals) {
            *total = total.saturating_add(more);
        }
        other.apis.iter().for_each(|(code, count)| self.apis.add(code, count));
        other.errors.iter().for_each(|(code, count)| self.errors.add(code, count));
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.totals == [0; COUNTERS]
    }

    /// Its claim to a place in a full table, in requests. Each way of being noisy adds to it.
    pub(crate) fn weight(&self) -> f64 {
        let of = |counter| self[counter] as f64;
        of(Counter::Requests)
            + of(Counter::Errors)
            + (of(Counter::BytesIn) + of(Counter::BytesOut)) / 16_384.0
            + (of(Counter::Connections) + of(Counter::ProducerIds)) * 10.0
            + of(Counter::ThrottledMicros) / 1_000.0
    }
}

impl Index<Counter> for Counts {
    type Output = u64;

    #[inline]
    fn index(&self, counter: Counter) -> &u64 {
        &self.totals[counter as usize]
    }
}

impl IndexMut<Counter> for Counts {
    #[inline]
    fn index_mut(&mut self, counter: Counter) -> &mut u64 {
        &mut self.totals[counter as usize]
    }
}

/// Counts for up to `N` API keys or error codes. A further code replaces the rarest one.
#[derive(Clone, Debug, PartialEq, Eq, SmartDefault)]
pub(crate) struct ByCode<const N: usize> {
    #[default([0; N])]
    codes: [i16; N],
    /// The unused places are last, and zero.
    #[default([0; N])]
    counts: [u64; N],
}

impl<const N: usize> ByCode<N> {
    #[inline]
    pub(crate) fn add(&mut self, code: i16, count: u64) {
        if self.codes[0] == code {
            self.counts[0] = self.counts[0].saturating_add(count);
        } else {
            self.search_and_add(code, count);
        }
    }

    #[inline(never)]
    fn search_and_add(&mut self, code: i16, count: u64) {
        let found = (0..N).find(|it| self.codes[*it] == code || self.counts[*it] == 0);
        let index = found.or_else(|| (0..N).min_by_key(|it| self.counts[*it])).unwrap_or(0);
        let before = if found.is_some() { self.counts[index] } else { 0 };
        (self.codes[index], self.counts[index]) = (code, before.saturating_add(count));
        if self.counts[index] > self.counts[0] {
            self.codes.swap(0, index);
            self.counts.swap(0, index);
        }
    }

    /// The most frequent code is first.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (i16, u64)> {
        self.codes.iter().copied().zip(self.counts.iter().copied()).take_while(|it| it.1 > 0)
    }
}
