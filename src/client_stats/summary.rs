//! The clients of several brokers, grouped and sorted for the command and the console.

use std::cmp::Reverse;

use base::{CompactSort, Duration, SortedMap, SortedSet, contains_in_any_case};
use protocol::{ApiKey, ErrorCode};

use crate::counts::{COUNTERS, Counter, Counts};
use crate::name::pattern;
use crate::page::{Page, Row};
use crate::windows::INTERVAL;

const SOFTWARE_MAX: usize = 8;

/// A name by which clients are distinguished.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dimension {
    /// The authenticated identity.
    Principal,
    /// The client id, without its numbers.
    ClientId,
    /// The IP address.
    Host,
}

impl Dimension {
    /// Each with its name in options and URLs.
    pub const NAMED: [(&str, Self); 3] =
        [("principal", Self::Principal), ("client-id", Self::ClientId), ("host", Self::Host)];
}

/// Which clients come first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order {
    /// Those with the highest rate.
    Most(Counter),
    /// Producers with the fewest records per batch.
    SmallestBatches,
    /// By client id, principal and host.
    Name,
}

impl Order {
    /// Each with its name in options and URLs.
    pub const NAMED: [(&str, Self); 12] = [
        ("requests", Self::Most(Counter::Requests)),
        ("bytes-in", Self::Most(Counter::BytesIn)),
        ("bytes-out", Self::Most(Counter::BytesOut)),
        ("records", Self::Most(Counter::Records)),
        ("records-per-batch", Self::SmallestBatches),
        ("connections", Self::Most(Counter::Connections)),
        ("producer-ids", Self::Most(Counter::ProducerIds)),
        ("errors", Self::Most(Counter::Errors)),
        ("throttled", Self::Most(Counter::ThrottledMicros)),
        ("cross-rack", Self::Most(Counter::CrossRackBytes)),
        ("unknown-rack", Self::Most(Counter::UnknownRackBytes)),
        ("name", Self::Name),
    ];
}

/// What a summary shows.
#[derive(Clone, Debug)]
pub struct Selection {
    /// Clients that agree in these names are summed.
    pub by: Vec<Dimension>,
    /// The order of the groups.
    pub order: Order,
    /// Keeps the clients with this text in a name or in their software.
    pub filter: String,
}

/// The clients of a cluster.
#[derive(Debug, Default)]
pub struct Summary {
    /// The longest time that a broker's counts cover.
    pub span: Duration,
    /// In the selected order.
    pub groups: Vec<ClientGroup>,
}

/// The sum of some clients. A name is `None` unless it is selected and the broker has kept it.
#[derive(Debug, Default)]
pub struct ClientGroup {
    /// As in `User:alice`.
    pub principal: Option<String>,
    /// Its only id, or the pattern of its ids.
    pub client_id: Option<String>,
    /// The IP address.
    pub host: Option<String>,
    /// The id of one of its busiest clients.
    pub example_id: Option<String>,
    /// The names and versions of its software.
    pub software: SortedSet<String>,
    /// The brokers that it has used.
    pub brokers: SortedSet<i32>,
    /// Its activity.
    pub counts: Counts,
    /// The sum of the brokers' rates, because their spans differ.
    rates: [f64; COUNTERS],
    /// The requests of the row from which the example is.
    example_requests: u64,
    has_several_ids: bool,
}

impl Summary {
    /// Sums the pages of each broker.
    pub fn new(selection: &Selection, brokers: Vec<(i32, Vec<Page>)>) -> Self {
        let (mut span, mut groups) = (Duration::ZERO, Vec::<ClientGroup>::new());
        let mut indexes = SortedMap::new();
        let pages =
            brokers.into_iter().flat_map(|(id, all)| all.into_iter().map(move |it| (id, it)));
        for (broker, page) in pages {
            span = span.max(page.span);
            for row in page.rows.into_iter().filter(|it| selection.keeps(it)) {
                let index = *indexes.entry(selection.key(&row)).or_insert(groups.len());
                if index == groups.len() {
                    let [principal, client_id, host] = selection.key(&row);
                    groups.push(ClientGroup { principal, client_id, host, ..Default::default() });
                }
                groups[index].add(broker, page.span.max(INTERVAL), row);
            }
        }
        for group in groups.iter_mut().filter(|it| it.client_id.is_some() && !it.has_several_ids) {
            group.client_id.clone_from(&group.example_id);
        }
        groups.compact_sort_by(|a, b| {
            let ([a_first, a_second], [b_first, b_second]) =
                (a.rank(selection.order), b.rank(selection.order));
            let by_rank = a_first.total_cmp(&b_first).then(a_second.total_cmp(&b_second));
            by_rank.then_with(|| (&a.client_id, a.names()).cmp(&(&b.client_id, b.names())))
        });
        Self { span, groups }
    }
}

impl Selection {
    fn keeps(&self, row: &Row) -> bool {
        let names = [&row.principal, &row.pattern, &row.host, &row.example_id];
        let mut texts = names.into_iter().flatten().chain(&row.software);
        self.filter.is_empty()
            || texts.any(|it| contains_in_any_case(it, &self.filter))
            || (row.has_several_ids && row.pattern == Some(pattern(&self.filter)))
    }

    fn key(&self, row: &Row) -> [Option<String>; 3] {
        let names = [&row.principal, &row.pattern, &row.host];
        Dimension::NAMED
            .map(|(_, it)| names[it as usize].as_ref().filter(|_| self.by.contains(&it)).cloned())
    }
}

impl ClientGroup {
    /// Per second.
    pub fn rate(&self, counter: Counter) -> f64 {
        self.rates[counter as usize]
    }

    /// The mean, if it has produced.
    pub fn records_per_batch(&self) -> Option<f64> {
        let batches = self.counts[Counter::Batches];
        (batches > 0).then(|| self.counts[Counter::Records] as f64 / batches as f64)
    }

    /// Its throttled time, rounded up.
    pub fn throttled_ms(&self) -> u64 {
        self.counts[Counter::ThrottledMicros].div_ceil(1_000)
    }

    /// Its requests by API, most frequent first. Rare APIs may be summed as `other`.
    pub fn apis(&self) -> Vec<(&'static str, u64)> {
        let named = |(code, count)| Some((ApiKey::from_code(code)?.name(), count));
        ranked(self.counts.apis.iter().filter_map(named).collect(), self.counts[Counter::Requests])
    }

    /// The names and counts of its errors, the most frequent first.
    pub fn errors(&self) -> Vec<(&'static str, u64)> {
        let named = self.counts.errors.iter().map(|(code, count)| (ErrorCode(code).name(), count));
        ranked(named.collect(), self.counts[Counter::Errors])
    }

    /// In the order of [`Dimension::NAMED`].
    pub fn names(&self) -> [Option<&str>; 3] {
        [&self.principal, &self.client_id, &self.host].map(Option::as_deref)
    }

    fn add(&mut self, broker: i32, span: Duration, row: Row) {
        let is_other_id = !self.brokers.is_empty() && self.example_id != row.example_id;
        self.has_several_ids |= row.has_several_ids || is_other_id;
        if row.counts[Counter::Requests] >= self.example_requests {
            (self.example_id, self.example_requests) =
                (row.example_id, row.counts[Counter::Requests]);
        }
        self.brokers.insert(broker);
        self.software.extend(row.software.into_iter().take(SOFTWARE_MAX - self.software.len()));
        self.counts.add(&row.counts);
        for (rate, count) in self.rates.iter_mut().zip(row.counts.totals) {
            *rate += count as f64 / span.as_secs_f64();
        }
    }

    /// The lowest comes first.
    fn rank(&self, order: Order) -> [f64; 2] {
        let requests = -self.rate(Counter::Requests);
        match order {
            Order::Most(counter) => [-self.rate(counter), requests],
            Order::SmallestBatches => [self.records_per_batch().unwrap_or(f64::MAX), requests],
            Order::Name => [0.0; 2],
        }
    }
}

fn ranked(mut named: Vec<(&'static str, u64)>, total: u64) -> Vec<(&'static str, u64)> {
    named.compact_sort_by_key(|(name, count)| (Reverse(*count), *name));
    let other = named.iter().fold(total, |rest, (_, count)| rest.saturating_sub(*count));
    named.extend((other > 0).then_some(("other", other)));
    named
}
