//! A Fetch that lists all its partitions. It may create a session.

use std::vec::IntoIter;

use acl::Access;
use base::{LeaderEpoch, NodeId, PartitionIndex, ShardId};
use broker_codecs::{FetchKey, FetchPosition, FetchResults, TOPIC_ID_FIRST_VERSION, TopicKey};
use broker_replicas::fetch_cache::Priority;
use network::Sender;
use protocol::ErrorCode;
use shard_messages::{
    FetchDelay, FetchMode, FetchParams, FetchSource, Fetched, ReadCause, Readiness, Tally,
};

use super::caller::is_plausible;
use super::response::{self, apply_max_bytes};
use super::{authorize, locate, locate_as, repetition};
use crate::handlers::exchange::offload::{compute, free, is_large};
use crate::handlers::exchange::{Continuation, Exchange};
use crate::handlers::fetch_sessions::{FetchContext, NO_SESSION, Route};
use crate::handlers::pending_fetch::Wait;
use crate::handlers::routes::TopicRoute;
use crate::handlers::stages::next_stage;

/// The partitions that one turn routes, or adds to the response and its session.
const PARTITIONS_PER_SLICE: usize = 4096;

/// One partition of the request, and where it is.
#[derive(Debug)]
struct Entry {
    key: FetchKey,
    position: FetchPosition,
    route: Route,
    fetched: Option<Fetched>,
}

#[derive(Debug)]
struct FullFetch {
    context: FetchContext,
    entries: Vec<Entry>,
    /// The owner and index of each entry that has a route, sorted.
    by_owner: Vec<(ShardId, usize)>,
    mode: FetchMode,
    wait: Wait,
    tally: Option<Tally>,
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
    partitions: Vec<(FetchKey, FetchPosition)>,
    mode: FetchMode,
    wait: Wait,
    cause: ReadCause,
) {
    let fetch = FullFetch {
        context,
        entries: Vec::with_capacity(partitions.len()),
        by_owner: Vec::with_capacity(partitions.len()),
        mode,
        wait,
        tally: Tally::for_minimum(wait.bytes_min),
        cause,
        is_rerouted: false,
        awaited: Vec::new(),
        updated: Vec::new(),
    };
    Box::new(fetch).route(exchange, partitions);
}

/// The result of a partition that has no route. An error tells a rack-aware consumer nothing if it
/// knows the leader's epoch already, and librdkafka would then stay at this broker for good.
#[cold]
fn refusal(
    node: NodeId,
    mode: &FetchMode,
    position: FetchPosition,
    leader: Option<(NodeId, LeaderEpoch)>,
    code: ErrorCode,
) -> Fetched {
    match leader {
        Some((leader, epoch))
            if code == ErrorCode::NOT_LEADER_OR_FOLLOWER
                && matches!(mode.source, FetchSource::Nearest(_))
                && epoch.0 == position.leader_epoch
                && ![NodeId::NONE, node].contains(&leader) =>
        {
            Fetched::redirected(leader)
        }
        _ => Fetched::rejected(code),
    }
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
    /// Routes the next slice of the request's partitions, and asks the owners after the last.
    fn route(
        mut self: Box<Self>,
        exchange: &mut Exchange<'_>,
        partitions: Vec<(FetchKey, FetchPosition)>,
    ) {
        let end = partitions.len().min(self.entries.len() + PARTITIONS_PER_SLICE);
        let slice = &partitions[self.entries.len()..end];
        for run in slice.chunk_by(|(left, _), (right, _)| left.topic == right.topic) {
            let topic = find_topic(exchange, &self.mode, &run[0].0.topic);
            let routes = exchange.caches.routes.get_mut();
            for (key, position) in run.iter().cloned() {
                let index = PartitionIndex(key.partition);
                let mut route = topic.and_then(|it| routes.locate(&exchange.cx, it, index));
                if route.is_err() && self.mode.follower.is_some() {
                    // The cached routes omit a removed leader that still drains.
                    route = locate_as(&exchange.cx, None, &self.mode, &key);
                }
                if let Ok((_, owner)) = route {
                    self.by_owner.push((owner, self.entries.len()));
                }
                let fetched = route.err().map(|code| {
                    let state =
                        topic.ok().and_then(|it| exchange.cx.image?.partition(it.id, index));
                    let leader = state.map(|it| (it.leader, it.leader_epoch));
                    refusal(exchange.cx.setup.node, &self.mode, position, leader, code)
                });
                self.entries.push(Entry { key, position, route, fetched });
            }
        }
        if end < partitions.len() {
            return next_stage(exchange, partitions.len(), |it| self.route(it, partitions));
        }
        match is_large(exchange, end) {
            true => free(exchange, end, partitions),
            false => exchange.caches.spare_fetches.positions.recycle(partitions),
        }
        if self.mode.is_consumer() {
            let routes = self.by_owner.iter().map(|(_, index)| self.entries[*index].route);
            exchange.count_poll(|_| routes.filter_map(|it| Some(it.ok()?.0.topic)).collect());
        }
        self.by_owner.sort_by_key(|(owner, _)| *owner);
        exchange.cx.mail.charge_work(exchange.cx.setup.shard, end);
        let cause = self.cause;
        self.send(exchange, cause, |_| true);
    }

    /// Sends each selected owner its partitions.
    fn send(
        mut self: Box<Self>,
        exchange: &mut Exchange<'_>,
        cause: ReadCause,
        is_selected: impl Fn(ShardId) -> bool,
    ) {
        let Wait { bytes_min, until } = self.wait;
        let connection = (bytes_min > 0).then(|| exchange.request().socket);
        let delay = connection.map(|connection| FetchDelay {
            request: exchange.id(),
            connection,
            tally: self.tally.clone(),
            until,
        });
        self.updated.retain(|owner| !is_selected(*owner));
        for run in self.by_owner.chunk_by(|left, right| left.0 == right.0) {
            let Some(owner) = Some(run[0].0).filter(|it| is_selected(*it)) else { continue };
            let partitions = Box::from_iter(run.iter().map(|(_, index)| {
                let Entry { position, route, .. } = &self.entries[*index];
                position.of(route.expect("it has an owner").0)
            }));
            self.awaited.push(owner);
            let (mode, delay) = (self.mode.clone(), delay.clone());
            let params = FetchParams { partitions, mode, cause, delay };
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
        let mut readiness = Readiness::IMMEDIATE;
        if self.by_owner.len() == self.entries.len() {
            readiness = Readiness::NONE;
            let fetched = self.entries.iter().filter_map(|entry| entry.fetched.as_ref());
            fetched.for_each(|it| readiness += it.readiness);
        }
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
        if self.tally.as_mut().is_some_and(Tally::restart_if_reached) {
            return self.send(exchange, ReadCause::Reread, |_| true);
        }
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
        for (known_owner, index) in &mut self.by_owner {
            let entry = &mut self.entries[*index];
            if entry
                .fetched
                .as_ref()
                .is_some_and(|it| it.error == ErrorCode::NOT_LEADER_OR_FOLLOWER)
                && let route @ Ok((_, owner)) = locate(exchange, &self.mode, &entry.key)
                && route != entry.route
            {
                (entry.route, *known_owner) = (route, owner);
                owners.push(owner);
                (self.is_rerouted, self.wait.bytes_min) = (true, 0);
            }
        }
        if !owners.is_empty() {
            self.by_owner.sort();
        }
        owners
    }

    fn finish(self, exchange: &mut Exchange<'_>) {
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
        let (session_id, count) = (self.create_session(exchange), self.entries.len());
        let (cached_bytes_max, mut entries) = (exchange.cached_bytes_max(&self.mode), self.entries);
        let FetchMode { read_committed, follower, bytes_max, .. } = self.mode;
        let truncate = move |_: Access<'_>| {
            let results = entries.iter_mut().filter_map(|entry| entry.fetched.as_mut());
            apply_max_bytes(results, bytes_max, cached_bytes_max);
            entries
        };
        compute(exchange, count, truncate, move |exchange, entries| {
            let partitions = exchange.caches.spare_fetches.results.take_for(count);
            let results = FetchResults { session_id, read_committed, partitions };
            next_stage(exchange, count, move |exchange| {
                respond(exchange, entries.into_iter(), results, follower.is_some());
            });
        });
    }

    /// The session is empty until [`respond`] adds the partitions.
    fn create_session(&self, exchange: &mut Exchange<'_>) -> i32 {
        if self.context != FetchContext::Full {
            return NO_SESSION;
        }
        let by_id = exchange.request().version >= TOPIC_ID_FIRST_VERSION;
        let Some(priority) = session_priority(exchange, &self.mode) else { return NO_SESSION };
        let (keys, now) = (self.entries.iter().map(|entry| &entry.key), exchange.cx.now.mono);
        let id = exchange.caches.sessions.create(by_id, priority, keys, now);
        if self.mode.follower.is_some() {
            let connection = exchange.request().socket;
            exchange.caches.sessions.bind(id, connection);
        }
        exchange.caches.sessions.close_subscriptions(&mut exchange.cx);
        id
    }
}

/// Adds the next slice of partitions to the response and its session, and responds after the last.
fn respond(
    exchange: &mut Exchange<'_>,
    mut rest: IntoIter<Entry>,
    mut results: FetchResults,
    is_replica: bool,
) {
    let mut session = exchange.caches.sessions.get(results.session_id);
    if session.is_none() {
        // Another session may have evicted it since the last slice.
        results.session_id = NO_SESSION;
    }
    for Entry { key, position, fetched, .. } in rest.by_ref().take(PARTITIONS_PER_SLICE) {
        let fetched = fetched.expect("every owner has replied");
        if let Some(session) = &mut session {
            session.update(&key, position, fetched.offsets());
        }
        results.partitions.push((key, fetched));
    }
    let count = results.partitions.len();
    if rest.len() > 0 {
        return next_stage(exchange, count, move |it| respond(it, rest, results, is_replica));
    }
    next_stage(exchange, count, move |exchange| response::send_any(exchange, results, is_replica));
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
