//! Which clients of a node write to and read each topic (decision 0094).

use std::sync::Arc;

use base::{Duration, Instant, Locked, Map, TopicId};
use smart_default::SmartDefault;

use crate::name::{ClientName, hash};
use crate::topic_clients::{Flow, TopicClient};
use crate::windows::{INTERVAL, Window};

/// Each has a lock, so that shards rarely meet at one.
pub(crate) const STRIPES: usize = 64;
pub(crate) const CLIENTS_PER_STRIPE: usize = 512;
/// A topic has room for this many clients even in a full stripe.
pub(crate) const TOPIC_CLIENTS_MIN: usize = 4;
pub(crate) const TOPIC_CLIENTS_MAX: usize = 128;
/// The most rows of one response.
const ROWS_MAX: usize = 1_000;
/// A client that has been idle for this long gives its place to a new one.
const IDLE_MAX: Duration = Duration::from_secs(86_400);
/// If there is no other place, a client gives up its own after being idle for this long.
const CROWDED_IDLE_MAX: Duration = Duration::from_secs(60);

/// What a client does with a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TopicAccess {
    /// It produces records.
    Write,
    /// It fetches, even if there are no records, or commits offsets.
    Read,
}

/// The bytes by [`TopicAccess`]. An access that has not happened has none.
pub(crate) type Accesses = [Option<u64>; 2];

/// Clones share it.
#[derive(Clone, Debug, SmartDefault)]
pub struct TopicTable {
    #[default((0..STRIPES).map(|_| Locked::default()).collect())]
    stripes: Arc<[Locked<Stripe>]>,
    next_pruned: Arc<Locked<usize>>,
}

#[derive(Debug, Default)]
struct Stripe {
    topics: Map<TopicId, Topic>,
    clients: usize,
}

#[derive(Debug, Default)]
struct Topic {
    /// By [`TopicAccess`]. They include the clients that have no place.
    used_at: [Option<Instant>; 2],
    /// When a client last found no place.
    crowded_at: Option<Instant>,
    clients: Vec<Client>,
}

#[derive(Debug)]
struct Client {
    /// The hashes are here so that a search does not read the names.
    hash: u64,
    pattern_hash: u64,
    name: Arc<ClientName>,
    has_several_ids: bool,
    since: Instant,
    meters: [Option<Meter>; 2],
}

/// The bytes in the minute of the latest access, and in the minute before.
#[derive(Clone, Copy, Debug)]
struct Meter {
    at: Instant,
    current: u64,
    previous: u64,
}

impl TopicTable {
    /// The topics that clients have used.
    pub fn topics(&self) -> Vec<TopicId> {
        let topics = |it: &mut Stripe| Vec::from_iter(it.topics.keys().copied());
        self.stripes.iter().flat_map(|it| it.with(topics)).collect()
    }

    /// When a client last wrote to the topic, and when one last read it.
    pub fn used_at(&self, topic: TopicId) -> [Option<Instant>; 2] {
        self.stripe(topic).with(|it| it.topics.get(&topic).map_or([None; 2], |it| it.used_at))
    }

    /// The clients of one topic or of all, whose id has this pattern or any. The topic in each row
    /// is left empty. Also returns whether clients may be missing.
    pub fn clients(
        &self,
        now: Instant,
        topic: Option<TopicId>,
        pattern: Option<&str>,
    ) -> (Vec<(TopicId, TopicClient)>, bool) {
        let (pattern, mut rows, mut is_incomplete) = (pattern.map(hash), Vec::new(), false);
        let mut list = |id: TopicId, it: &Topic| {
            is_incomplete |= it.crowded_at.is_some_and(|at| now.since(at) < CROWDED_IDLE_MAX);
            let clients = it.clients.iter();
            for client in clients.filter(|it| pattern.is_none_or(|own| own == it.pattern_hash)) {
                is_incomplete |= rows.len() == ROWS_MAX;
                rows.extend((rows.len() < ROWS_MAX).then(|| (id, client.row(now))));
            }
        };
        match topic {
            Some(id) => self.stripe(id).with(|it| _ = it.topics.get(&id).map(|it| list(id, it))),
            None => self.stripes.iter().for_each(|stripe| {
                stripe.with(|it| it.topics.iter().for_each(|(id, it)| list(*id, it)));
            }),
        }
        (rows, is_incomplete)
    }

    /// Forgets the deleted topics in one part of the table. Successive calls cover all of it.
    pub fn prune(&self, exists: impl Fn(TopicId) -> bool) {
        let index = self.next_pruned.with(|it| std::mem::replace(it, (*it + 1) % STRIPES));
        self.stripes[index].with(|stripe| {
            let deleted = stripe.topics.extract_if(|id, _| !exists(*id));
            stripe.clients -= deleted.map(|(_, it)| it.clients.len()).sum::<usize>();
        });
    }

    pub(crate) fn add(
        &self,
        now: Instant,
        topic: TopicId,
        (name, has_several_ids): (&Arc<ClientName>, bool),
        new: Accesses,
    ) {
        self.stripe(topic).with(|Stripe { topics, clients }| {
            let topic = topics.entry(topic).or_default();
            if let Some(client) = topic.enter(now, name, clients) {
                client.has_several_ids |=
                    has_several_ids || client.name.client_id != name.client_id;
                for (meter, bytes) in client.meters.iter_mut().zip(new) {
                    let empty = Meter { at: now, current: 0, previous: 0 };
                    bytes.into_iter().for_each(|it| meter.get_or_insert(empty).add(now, it));
                }
            }
            for (at, _) in topic.used_at.iter_mut().zip(new).filter(|it| it.1.is_some()) {
                *at = Some(now).max(*at);
            }
        });
    }

    fn stripe(&self, topic: TopicId) -> &Locked<Stripe> {
        // The map within a stripe uses the low bits of the same hash.
        &self.stripes[(hash(topic) >> 32) as usize % STRIPES]
    }
}

impl Topic {
    /// `in_stripe` counts the clients of all topics in the stripe.
    fn enter(
        &mut self,
        now: Instant,
        name: &Arc<ClientName>,
        in_stripe: &mut usize,
    ) -> Option<&mut Client> {
        let clients = &mut self.clients;
        if let Some(index) = clients.iter().position(|it| it.hash == name.hash) {
            return Some(&mut clients[index]);
        }
        let limit =
            if *in_stripe < CLIENTS_PER_STRIPE { TOPIC_CLIENTS_MAX } else { TOPIC_CLIENTS_MIN };
        let has_room = clients.len() < limit;
        let idle_max = if has_room { IDLE_MAX } else { CROWDED_IDLE_MAX };
        let idlest = (0..clients.len()).min_by_key(|index| clients[*index].used_at());
        match idlest.filter(|index| now.since(clients[*index].used_at()) > idle_max) {
            Some(index) => _ = clients.swap_remove(index),
            None if has_room => *in_stripe += 1,
            None => {
                self.crowded_at = Some(now);
                return None;
            }
        }
        clients.push(Client {
            hash: name.hash,
            pattern_hash: hash(&*name.pattern),
            name: Arc::clone(name),
            has_several_ids: false,
            since: now,
            meters: [None; 2],
        });
        clients.last_mut()
    }
}

impl Client {
    fn used_at(&self) -> Instant {
        self.meters.iter().flatten().map(|it| it.at).fold(self.since, Instant::max)
    }

    fn row(&self, now: Instant) -> TopicClient {
        // The bytes of its first entry are those of the preceding interval.
        let span = now.since(Window::Minute.start(now).max(self.since)) + INTERVAL;
        let [write, read] = self.meters.map(|meter| {
            let mut meter = meter?;
            let since_ms = now.since(meter.at).as_millis() as u64;
            meter.add(now, 0);
            let bytes = meter.current.saturating_add(meter.previous) as f64;
            Some(Flow { since_ms, bytes_per_second: (bytes / span.as_secs_f64()).ceil() as u64 })
        });
        TopicClient {
            topic: String::new(),
            principal: self.name.principal.to_string(),
            client_id: self.name.client_id.to_string(),
            has_several_ids: self.has_several_ids,
            host: self.name.host.to_string(),
            write,
            read,
        }
    }
}

impl Meter {
    fn add(&mut self, now: Instant, bytes: u64) {
        match Window::Minute.period(now).saturating_sub(Window::Minute.period(self.at)) {
            0 => {}
            1 => (self.previous, self.current) = (self.current, 0),
            _ => (self.previous, self.current) = (0, 0),
        }
        (self.at, self.current) = (self.at.max(now), self.current.saturating_add(bytes));
    }
}
