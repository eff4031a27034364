//! The clients of a node. A full table keeps the heavy ones, and sums the others.

use std::sync::Arc;

use base::{Duration, Instant, Locked};
use smart_default::SmartDefault;

use crate::counts::{Counter, Counts};
use crate::name::{ClientName, hash, is_same_host};
use crate::page::{Page, PageRequest, Row};
use crate::topic_table::TopicTable;
use crate::windows::{History, Window};

/// Each has a lock, so that shards rarely meet at one.
const STRIPES: usize = 64;
const CLIENTS_PER_STRIPE: usize = 56;
const HOSTS_PER_STRIPE: usize = 7;
const SOFTWARE_MAX: usize = 3;
/// A page ends with the stripe in which it reaches this many rows.
const PAGE_ROWS: usize = 192;
/// For this long, only the id of a busier connection replaces a group's example.
const EXAMPLE_TERM: Duration = Duration::from_secs(10);
/// In each second, this many connections without a request pass as health checks.
pub(crate) const PROBES_MAX: u32 = 16;

/// Clones share it.
#[derive(Clone, Debug, SmartDefault)]
pub struct ClientTable {
    #[default((0..STRIPES).map(|_| Locked::default()).collect())]
    stripes: Arc<[Locked<Stripe>]>,
    topics: TopicTable,
    started: Arc<Locked<Option<Instant>>>,
    /// The end of the current second of probes, and their number.
    probes: Arc<Locked<(Instant, u32)>>,
}

/// What one level evicts is added to the next, so the totals stay exact.
#[derive(Debug, Default)]
struct Stripe {
    /// The minute in which the weights were last halved.
    minute: u64,
    /// By principal, pattern and host.
    clients: Level<CLIENTS_PER_STRIPE>,
    /// By principal and host. It names the source of a flood of distinct ids.
    hosts: Level<HOSTS_PER_STRIPE>,
    rest: Option<Box<History>>,
}

/// The Space-Saving algorithm: a newcomer replaces the lightest entry and inherits its weight. So a
/// key with more than 1/`N` of all weight has an entry, however late it arrives.
#[derive(Debug, Default)]
struct Level<const N: usize>(Vec<Slot>);

#[derive(Debug)]
struct Slot {
    hash: u64,
    weight: f64,
    inherited: f64,
    entry: Box<Entry>,
}

#[derive(Debug)]
struct Entry {
    example: Arc<ClientName>,
    /// The requests with which it became the example, and when.
    peak: (u64, Instant),
    has_several_ids: bool,
    software: Vec<Arc<str>>,
    history: History,
}

impl ClientTable {
    /// The clients that were active in the window, from the request's cursor on.
    pub fn page(&self, now: Instant, PageRequest { window, cursor }: PageRequest) -> Page {
        let start = window.start(now).max(self.started.with(|it| it.unwrap_or(now)));
        let mut page = Page { span: now.since(start), next: 0, rows: Vec::new() };
        for (index, stripe) in (0..).zip(self.stripes.iter()).skip(cursor as usize) {
            if page.rows.len() >= PAGE_ROWS {
                page.next = index;
                break;
            }
            stripe.with(|stripe| stripe.list(now, window, &mut page.rows));
        }
        page
    }

    /// The topics that the clients use.
    pub fn topics(&self) -> &TopicTable {
        &self.topics
    }

    /// No window reaches back beyond the first call.
    pub(crate) fn start(&self, now: Instant) {
        self.started.with(|it| _ = it.get_or_insert(now));
    }

    /// Counts a probe. Returns whether the node has had too many for health checks.
    pub(crate) fn add_probe(&self, now: Instant) -> bool {
        self.probes.with(|(end, count)| {
            if now >= *end {
                (*end, *count) = (now + Duration::from_secs(1), 0);
            }
            *count = count.saturating_add(1);
            *count > PROBES_MAX
        })
    }

    pub(crate) fn add(
        &self,
        now: Instant,
        name: &Arc<ClientName>,
        software: Option<&Arc<str>>,
        counts: &Counts,
    ) {
        self.stripes[name.hash as usize % STRIPES].with(|stripe| {
            stripe.age(now);
            let is_same = |it: &ClientName| is_same_host(it, name) && it.pattern == name.pattern;
            let (entry, evicted) = stripe.clients.enter(name.hash, name, is_same, counts.weight());
            entry.history.add(now, counts);
            entry.offer_example(now, name, counts[Counter::Requests]);
            software.into_iter().for_each(|it| entry.add_software(it));
            evicted.into_iter().for_each(|it| stripe.fold(&it));
        });
    }

    /// Its memory, if each name and each software takes this much.
    #[cfg(test)]
    pub(crate) fn bytes(&self, name: usize, software: usize) -> usize {
        let entry = size_of::<Entry>() + 2 * size_of::<Slot>() + name + SOFTWARE_MAX * software;
        let entries = |it: &mut Stripe| it.clients.0.len() + it.hosts.0.len() + 1;
        self.stripes.iter().map(|it| it.with(entries) * entry).sum()
    }
}

impl Stripe {
    /// Halves the weights each minute, so that past clients make room for present ones.
    fn age(&mut self, now: Instant) {
        let minutes = Window::Minute.period(now).saturating_sub(self.minute);
        if minutes > 0 {
            self.minute += minutes;
            let divisor = (1_u64 << minutes.min(63)) as f64;
            for slot in self.clients.0.iter_mut().chain(&mut self.hosts.0) {
                slot.weight /= divisor;
                slot.inherited /= divisor;
            }
        }
    }

    fn fold(&mut self, client: &Slot) {
        let (name, weight) = (&client.entry.example, client.weight - client.inherited);
        let hash = hash((&name.principal, name.host));
        let (host, evicted) = self.hosts.enter(hash, name, |it| is_same_host(it, name), weight);
        host.history.merge(&client.entry.history);
        host.example = Arc::clone(name);
        client.entry.software.iter().for_each(|it| host.add_software(it));
        if let Some(evicted) = evicted {
            self.rest.get_or_insert_default().merge(&evicted.entry.history);
        }
    }

    fn list(&self, now: Instant, window: Window, rows: &mut Vec<Row>) {
        rows.extend(self.clients.0.iter().filter_map(|it| it.entry.row(now, window)));
        let hosts = self.hosts.0.iter().filter_map(|it| it.entry.row(now, window));
        rows.extend(hosts.map(|row| Row { pattern: None, has_several_ids: true, ..row }));
        let rest = self.rest.iter().map(|it| it.sum(now, window)).filter(|it| !it.is_empty());
        rows.extend(rest.map(|counts| Row { counts, has_several_ids: true, ..Row::default() }));
    }
}

impl<const N: usize> Level<N> {
    /// Adds to the weight of a key. Returns its entry, and the slot that had to make room for it.
    fn enter(
        &mut self,
        hash: u64,
        name: &Arc<ClientName>,
        is_same: impl Fn(&ClientName) -> bool,
        weight: f64,
    ) -> (&mut Entry, Option<Slot>) {
        let (slots, mut evicted) = (&mut self.0, None);
        let found = slots.iter().position(|it| it.hash == hash && is_same(&it.entry.example));
        let index = found.unwrap_or_else(|| {
            if slots.len() == N {
                let lightest = (0..N).min_by(|a, b| slots[*a].weight.total_cmp(&slots[*b].weight));
                evicted = lightest.map(|index| slots.swap_remove(index));
            }
            let inherited = evicted.as_ref().map_or(0.0, |it| it.weight);
            slots.push(Slot { hash, weight: inherited, inherited, entry: Entry::new(name) });
            slots.len() - 1
        });
        slots[index].weight += weight;
        (&mut slots[index].entry, evicted)
    }
}

impl Entry {
    fn new(name: &Arc<ClientName>) -> Box<Self> {
        let (peak, software, history) = Default::default();
        let example = Arc::clone(name);
        Box::new(Self { example, peak, has_several_ids: false, software, history })
    }

    fn offer_example(&mut self, now: Instant, name: &Arc<ClientName>, requests: u64) {
        self.has_several_ids |= self.example.client_id != name.client_id;
        if requests >= self.peak.0 || now.since(self.peak.1) > EXAMPLE_TERM {
            (self.example, self.peak) = (Arc::clone(name), (requests, now));
        }
    }

    fn add_software(&mut self, software: &Arc<str>) {
        if !self.software.contains(software) {
            self.software.truncate(SOFTWARE_MAX - 1);
            self.software.insert(0, Arc::clone(software));
        }
    }

    fn row(&self, now: Instant, window: Window) -> Option<Row> {
        let counts = self.history.sum(now, window);
        (!counts.is_empty()).then(|| Row {
            principal: Some(self.example.principal.to_string()),
            pattern: Some(self.example.pattern.to_string()),
            host: Some(self.example.host.to_string()),
            example_id: Some(self.example.client_id.to_string()),
            has_several_ids: self.has_several_ids,
            software: self.software.iter().map(|it| it.to_string()).collect(),
            counts,
        })
    }
}
