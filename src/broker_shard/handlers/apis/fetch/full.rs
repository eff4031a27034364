//! A Fetch that lists all its partitions. It may create a session.

use base::{PartitionIndex, ShardId};
use broker_codecs::{FetchKey, FetchPosition, FetchResults, TOPIC_ID_FIRST_VERSION, TopicKey};
use broker_replicas::fetch_cache::Priority;
use network::Sender;
use protocol::ErrorCode;
use shard_messages::{FetchDelay, FetchMode, FetchParams, Fetched, ReadCause, Readiness};

use super::caller::is_plausible;
use super::response::{self, apply_max_bytes};
use super::{authorize, locate, locate_as, repetition};
use crate::handlers::exchange::{Continuation, Exchange};
use crate::handlers::fetch_sessions::{FetchContext, NO_SESSION, Route};
use crate::handlers::pending_fetch::Wait;
use crate::handlers::routes::TopicRoute;
use crate::handlers::stages::next_stage;

/// One partition of the request, and where it is.
#[derive(Debug)]
struct Entry {
    key: FetchKey,
    position: FetchPosition,
    route: Route,
    fetched: Option<Fetched>,
}

impl Entry {
    fn owner(&self) -> Option<ShardId> {
        self.route.as_ref().ok().map(|(_, owner)| *owner)
    }
}

#[derive(Debug)]
struct FullFetch {
    context: FetchContext,
    entries: Vec<Entry>,
    /// The owner and index of each entry that has a route, sorted.
    by_owner: Vec<(ShardId, usize)>,
    mode: FetchMode,
    wait: Wait,
    /// The cause for an owner that has not seen the request.
    cause: ReadCause,
    /// Whether a partition has changed its owner. Updates may then list other partitions.
    is_rerouted: bool,
    /// Owners whose reply is outstanding.
    awaited: Vec<ShardId>,
    /// Owners that have sent an update, which ends their delayed fetch.
    updated: Vec<ShardId>,
}

#[inline(never)]
pub(super) fn start(
    exchange: &mut Exchange<'_>,
    context: FetchContext,
    partitions: &[(FetchKey, FetchPosition)],
    mode: FetchMode,
    wait: Wait,
    cause: ReadCause,
) {
    let mut entries = Vec::with_capacity(partitions.len());
    for run in partitions.chunk_by(|(left, _), (right, _)| left.topic == right.topic) {
        let topic = find_topic(exchange, &mode, &run[0].0.topic);
        let routes = exchange.caches.routes.get_mut();
        for (key, position) in run.iter().cloned() {
            let mut route =
                topic.and_then(|it| routes.locate(&exchange.cx, it, PartitionIndex(key.partition)));
            if route.is_err() && mode.follower.is_some() {
                // The cached routes omit a removed leader that still drains.
                route = locate_as(&exchange.cx, None, &mode, &key);
            }
            let fetched = route.err().map(Fetched::rejected);
            entries.push(Entry { key, position, route, fetched });
        }
    }
    if mode.is_consumer() {
        exchange
            .count_poll(|_| entries.iter().filter_map(|it| Some(it.route.ok()?.0.topic)).collect());
    }
    let (awaited, updated) = (Vec::new(), Vec::new());
    let fetch = FullFetch {
        context,
        by_owner: group_by_owner(&entries),
        entries,
        mode,
        wait,
        cause,
        is_rerouted: false,
        awaited,
        updated,
    };
    Box::new(fetch).send(exchange, cause, |_| true);
}

/// Authorizes a consumer first, as [`locate`] does.
fn find_topic(
    exchange: &Exchange<'_>,
    mode: &FetchMode,
    topic: &TopicKey,
) -> Result<TopicRoute, ErrorCode> {
    let cx = &exchange.cx;
    authorize(cx, exchange.has_authorizer().then(|| exchange.access()), mode, topic)?;
    let mut routes = exchange.caches.routes.borrow_mut();
    match topic {
        TopicKey::Name(name) => routes.by_name(cx, name),
        TopicKey::Id(id) => routes.by_id(cx, *id),
    }
}

fn group_by_owner(entries: &[Entry]) -> Vec<(ShardId, usize)> {
    let mut by_owner = Vec::with_capacity(entries.len());
    by_owner
        .extend(entries.iter().enumerate().filter_map(|(index, it)| Some((it.owner()?, index))));
    by_owner.sort_by_key(|(owner, _)| *owner);
    by_owner
}

impl Continuation for FullFetch {
    type Request = FetchParams;

    fn on_reply(
        mut self: Box<Self>,
        exchange: &mut Exchange<'_>,
        from: ShardId,
        fetched: Vec<Fetched>,
    ) {
        self.awaited.retain(|owner| *owner != from);
        // Updates and replies use different lanes. An update that overtook the reply is newer.
        if !self.updated.contains(&from) {
            self.take(from, fetched);
        }
        self.complete_or_wait(exchange);
    }

    fn on_update(
        mut self: Box<Self>,
        exchange: &mut Exchange<'_>,
        from: ShardId,
        fetched: Vec<Fetched>,
    ) {
        if self.is_rerouted {
            return exchange.wait(self);
        }
        self.updated.push(from);
        self.take(from, fetched);
        self.complete_or_wait(exchange);
    }

    fn on_timeout(mut self: Box<Self>, exchange: &mut Exchange<'_>) {
        self.wait.bytes_min = 0;
        // Read again, because owners send no update for less than `min_bytes` or for new offsets.
        if self.awaited.is_empty() {
            return self.send(exchange, ReadCause::Reread, |_| true);
        }
        self.complete_or_wait(exchange);
    }
}

impl FullFetch {
    /// Sends each selected owner its partitions.
    fn send(
        mut self: Box<Self>,
        exchange: &mut Exchange<'_>,
        cause: ReadCause,
        is_selected: impl Fn(ShardId) -> bool,
    ) {
        let owner = |part: Option<&(ShardId, usize)>| part.map(|(owner, _)| *owner);
        let is_shared = owner(self.by_owner.first()) != owner(self.by_owner.last());
        let Wait { bytes_min, until } = self.wait;
        let connection = (bytes_min > 0).then(|| exchange.request().socket);
        let delay = connection.map(|connection| FetchDelay {
            request: exchange.id(),
            connection,
            bytes_min,
            is_shared,
            until,
        });
        self.updated.retain(|owner| !is_selected(*owner));
        for run in self.by_owner.chunk_by(|left, right| left.0 == right.0) {
            let Some(owner) = Some(run[0].0).filter(|it| is_selected(*it)) else { continue };
            let partitions = Vec::from_iter(run.iter().map(|(_, index)| {
                let Entry { position, route, .. } = &self.entries[*index];
                position.of(route.expect("it has an owner").0)
            }));
            self.awaited.push(owner);
            let params = FetchParams { partitions, mode: self.mode.clone(), cause, delay };
            exchange.send::<Self>(owner, params);
        }
        if self.awaited.is_empty() {
            return self.finish(exchange);
        }
        exchange.wait(self);
    }

    fn take(&mut self, from: ShardId, fetched: Vec<Fetched>) {
        let first = self.by_owner.partition_point(|(owner, _)| *owner < from);
        let own = self.by_owner[first..].iter().take_while(|(owner, _)| *owner == from);
        for ((_, index), fetched) in own.zip(fetched) {
            self.entries[*index].fetched = Some(fetched);
        }
    }

    fn complete_or_wait(mut self: Box<Self>, exchange: &mut Exchange<'_>) {
        if !self.awaited.is_empty() {
            return exchange.wait(self);
        }
        let fetched = self.entries.iter().filter_map(|entry| entry.fetched.as_ref());
        let mut readiness = Readiness::NONE;
        fetched.for_each(|it| readiness += it.readiness);
        if readiness == Readiness::IMMEDIATE
            && let owners @ [_, ..] = &self.follow_moves(exchange)[..]
        {
            // The new owners have not seen a follower's position yet.
            let cause = self.cause;
            return self.send(exchange, cause, |owner| owners.contains(&owner));
        }
        if readiness.reaches(self.wait.bytes_min) {
            return self.finish(exchange);
        }
        exchange.ensure_timer(self.wait.until);
        if self.updated.is_empty() {
            return exchange.wait(self);
        }
        let updated = self.updated.clone();
        self.send(exchange, ReadCause::Reread, |owner| updated.contains(&owner));
    }

    /// Finds the partitions that have moved to other shards, and returns those shards.
    #[cold]
    fn follow_moves(&mut self, exchange: &Exchange<'_>) -> Vec<ShardId> {
        let mut owners = Vec::new();
        for entry in self.entries.iter_mut().filter(|entry| entry.route.is_ok()) {
            if entry
                .fetched
                .as_ref()
                .is_some_and(|it| it.error == ErrorCode::NOT_LEADER_OR_FOLLOWER)
                && let route @ Ok((_, owner)) = locate(exchange, &self.mode, &entry.key)
                && route != entry.route
            {
                entry.route = route;
                owners.push(owner);
                (self.is_rerouted, self.wait.bytes_min) = (true, 0);
            }
        }
        if !owners.is_empty() {
            self.by_owner = group_by_owner(&self.entries);
        }
        owners
    }

    fn finish(mut self: Box<Self>, exchange: &mut Exchange<'_>) {
        if self.mode.is_consumer() && !exchange.admit_fetch() {
            return response::send_empty(exchange, NO_SESSION);
        }
        let results = self.entries.iter().filter_map(|entry| entry.fetched.as_ref());
        if self.context == FetchContext::Sessionless
            && repetition::applies(exchange, &self.mode, self.entries.len())
            && repetition::is_mostly_idle(results.clone(), self.entries.len())
            && repetition::is_plain(results, self.mode.bytes_max)
        {
            let connection = exchange.request().socket;
            exchange.caches.sessions.implicit.expect_repetition(connection, self.entries.len());
        }
        let results = self.entries.iter_mut().filter_map(|entry| entry.fetched.as_mut());
        apply_max_bytes(results, self.mode.bytes_max, exchange.cached_bytes_max(&self.mode));
        let (session, partitions) = (self.create_session(exchange), self.entries.len());
        next_stage(exchange, partitions, move |it| self.respond(it, session));
    }

    fn respond(self, exchange: &mut Exchange<'_>, session: i32) {
        let (partitions, is_replica) = (self.entries.len(), self.mode.follower.is_some());
        let mut results = FetchResults {
            session_id: session,
            read_committed: self.mode.read_committed,
            partitions: exchange.caches.spare_fetches.results.take_for(partitions),
        };
        for entry in self.entries {
            results.partitions.push((entry.key, entry.fetched.expect("every owner has replied")));
        }
        next_stage(exchange, partitions, move |exchange| {
            response::send(exchange, &results, is_replica);
            exchange.caches.spare_fetches.results.recycle(results.partitions);
        });
    }

    fn create_session(&self, exchange: &mut Exchange<'_>) -> i32 {
        if self.context != FetchContext::Full {
            return NO_SESSION;
        }
        let by_id = exchange.request().version >= TOPIC_ID_FIRST_VERSION;
        let Some(priority) = session_priority(exchange, &self.mode) else { return NO_SESSION };
        let partitions = self.entries.iter().map(|entry| {
            (entry.key.clone(), entry.position, entry.fetched.as_ref().and_then(Fetched::offsets))
        });
        let now = exchange.cx.now.mono;
        let id = exchange.caches.sessions.create(by_id, priority, partitions.collect(), now);
        if self.mode.follower.is_some() {
            let connection = exchange.request().socket;
            exchange.caches.sessions.bind(id, connection);
        }
        exchange.caches.sessions.close_subscriptions(&mut exchange.cx);
        id
    }
}

/// `None` while this broker's metadata may lack the registration of a restarted follower. Its
/// session would keep a slot after the proof.
fn session_priority(exchange: &Exchange<'_>, mode: &FetchMode) -> Option<Priority> {
    let Some(follower) = mode.follower else { return Some(Priority::Consumer) };
    match exchange.sender() {
        Sender::Broker => Some(Priority::Broker),
        Sender::Unverified => None,
        Sender::Client if is_plausible(exchange, follower) => Some(Priority::Follower),
        Sender::Client => Some(Priority::Consumer),
    }
}
