//! A data shard's client connections and the handlers of their requests.
//!
//! The shard that serves a connection is its *home shard*: it decodes each request, sends the parts
//! to the shards that own the partitions, and builds the response from their replies. A handler
//! cannot access a partition or a coordinator directly, even on its own shard.

pub mod apis;
pub mod audit;
mod connection_notices;
mod creation_errors;
mod creation_queue;
pub mod dismissal;
pub mod exchange;
pub mod fan_out;
mod fetch_sessions;
mod gather;
pub mod leader_hints;
mod pending;
mod pending_fetch;
mod pending_produce;
mod replica_polls;
mod routes;
pub mod share_sessions;
mod spares;
pub mod stages;
mod topic_creator;

pub use exchange::NodeState;
pub(crate) use topic_creator::new_topic;

use std::any::Any;

use apis::ApiTable;
use base::{Instant, Random, ShardId, Token};
use broker_replicas::context::Context;
use broker_replicas::mail::Requester;
use broker_replicas::setup::Setup;
use bytes::Bytes;
use exchange::{Caches, Continuation, Exchange};
use fetch_sessions::{SessionError, Sessions};
use io_api::SocketId;
use metadata::Image;
use network::{Role, Server, ServerSettings};
use pending::PendingRequests;
use protocol::create_topics_request::CreatableTopic;
use quota::{ClientQuotas, Window};
use shard_messages::{ConnectionNotice, PartitionUpdate, Progress, Published, Reply};
use telemetry::FollowerConnection;

use crate::topic_traffic::TopicTraffic;

/// Starts a handler for each admitted request and resumes it on replies, updates and timers.
#[derive(Debug)]
pub struct Handlers {
    apis: &'static ApiTable,
    requests: PendingRequests<Box<dyn Continuation>>,
    caches: Caches,
}

/// Connections.
impl Handlers {
    pub fn new(setup: &Setup, apis: &'static ApiTable, random: &Random) -> Self {
        let settings = ServerSettings {
            role: Role::Broker,
            apis: apis.descriptors(),
            listeners: setup.listeners.iter().map(|listener| listener.name.clone()).collect(),
            memory: setup.shared.requests.clone(),
            tuning: setup.tuning,
            request_bytes_max: setup.config.simple.socket_request_max_bytes,
            idle_ms_max: setup.config.simple.connections_max_idle_ms,
            warn: |peer, listener, suppressed, message| {
                tracing::warn!(%peer, listener, suppressed, "{message}");
            },
        };
        let mut requests = PendingRequests::new(settings, &setup.shared.long_polls);
        let server = requests.server_mut();
        server.set_sasl(setup.sasl.clone());
        server.count_clients_in(setup.shared.clients.clone(), setup.data_shards);
        server.set_inter_broker_listener(&setup.config.inter_broker_listener.0);
        server.set_log_limits(&setup.shared.log_limits);
        if setup.report_interval.is_some() {
            server.enable_metrics();
        }
        *server.quotas_mut() =
            ClientQuotas::new(Window::new(&setup.config.simple), setup.shared.client_usage.clone());
        let fetch_cache = setup.shared.fetch_sessions.clone();
        let implicit = setup.shared.implicit_session_partitions.clone();
        let caches = Caches {
            audit: setup.shared.log_limits.denials.clone(),
            possible_changes: acl::PossibleChanges::new(
                setup.shared.log_limits.possible_changes.clone(),
            ),
            resumed_at: None,
            dismisses_since: None,
            dismissed: Default::default(),
            encoder: Default::default(),
            response_buffer: Vec::new(),
            inline_elements_max: exchange::offload::INLINE_ELEMENTS_MAX.count(setup.tuning),
            spare_fetches: Default::default(),
            spare_produces: Default::default(),
            routes: Default::default(),
            sessions: Sessions::new(fetch_cache, implicit, setup.shard, random.fork("sessions")),
            listings: Default::default(),
            rejections: Default::default(),
            replica_polls: Default::default(),
            share_sessions: Default::default(),
            topic_creator: topic_creator::TopicCreator::new(setup.tuning),
            topic_traffic: Default::default(),
        };
        Self { apis, requests, caches }
    }

    pub(crate) fn server(&self) -> &Server<impl Default + use<>> {
        self.requests.server()
    }

    /// For socket events and settings. Connections and requests end through the other methods,
    /// which clean up after them.
    pub fn server_mut(&mut self) -> &mut Server<impl Default + use<>> {
        self.requests.server_mut()
    }

    pub(crate) fn moved(
        &mut self,
        cx: &mut Context<'_>,
        socket: Option<SocketId>,
        state: Box<dyn Any + Send>,
    ) {
        let session = self.requests.server_mut().moved(cx.now.mono, socket, state);
        if let Some((session, socket)) = session.zip(socket) {
            self.caches.sessions.adopt(session, socket);
        }
        connection_notices::report_changes(cx, self.requests.server_mut());
    }

    /// Sends a connection to another shard, with its fetch session if it is a follower's.
    /// [`Self::closed`] frees its state on this one.
    #[inline]
    pub(crate) fn move_next(&mut self, cx: &mut Context<'_>) -> Option<SocketId> {
        let sessions = &mut self.caches.sessions;
        self.requests.server_mut().move_next(cx.effects, |socket| sessions.release_bound(socket))
    }

    /// Records a completed send. Returns whether it has unblocked a connection.
    pub(crate) fn sent(&mut self, now: Instant, socket: SocketId, bytes: u64) -> bool {
        self.requests.server_mut().sent(now, socket, bytes);
        self.requests.server().has_work()
    }

    pub(crate) fn closed(&mut self, cx: &mut Context<'_>, socket: SocketId) {
        self.requests.disconnected(cx, socket);
        connection_notices::report_changes(cx, self.requests.server_mut());
        self.caches.sessions.disconnected(socket);
        self.caches.sessions.close_subscriptions(cx);
        self.caches.share_sessions.disconnected(cx, socket);
    }

    /// The shard has not run for so long that its metadata may be outdated.
    pub(crate) fn on_resumed(&mut self, now: Instant) {
        self.caches.resumed_at = Some(now);
    }

    /// Starts or ends to send the clients away that this broker refuses.
    pub(crate) fn set_dismissing(&mut self, cx: &mut Context<'_>, is_dismissing: bool) {
        for socket in std::mem::take(&mut self.caches.dismissed) {
            let server = self.requests.server_mut();
            server.dismiss_unused(cx.now.mono, socket, dismissal::IDLE_TIME_MIN, cx.effects);
        }
        if is_dismissing {
            self.caches.dismisses_since.get_or_insert(cx.now.mono);
        } else if self.caches.dismisses_since.take().is_some() {
            cx.setup.shared.refused_clients.clear();
        }
    }

    /// Sends the responses of this turn.
    pub fn end_of_turn(&mut self, cx: &mut Context<'_>) {
        self.requests.server_mut().authenticate(cx.now, cx.image, cx.effects);
        connection_notices::report_changes(cx, self.requests.server_mut());
        self.requests.server_mut().end_of_turn(cx.now.mono, cx.effects);
    }

    pub(crate) fn on_notice(&mut self, cx: &mut Context<'_>, notice: ConnectionNotice) {
        connection_notices::apply(cx, self.requests.server_mut(), notice);
    }

    pub(crate) fn share_session_counts(&self) -> (u64, u64) {
        self.caches.share_sessions.counts()
    }

    /// Gauges of the resources in use, to detect leaks: without clients, each returns to zero.
    pub fn held(&self) -> Vec<(&'static str, u64)> {
        let mut held = self.requests.server().held();
        held.push(("bytes of ended long polls", self.requests.leaked_poll_bytes() as u64));
        held.push(("implicit fetch sessions", self.caches.sessions.implicit.count() as u64));
        held
    }

    pub(crate) fn report_followers(&self, cx: &Context<'_>) -> Vec<FollowerConnection> {
        let is_broker = |node| cx.image.is_some_and(|image| image.broker(node).is_some());
        self.caches.sessions.report_followers().filter(|it| is_broker(it.node)).collect()
    }

    pub(crate) fn topic_traffic(&mut self) -> &mut TopicTraffic {
        &mut self.caches.topic_traffic
    }
}

/// Requests.
impl Handlers {
    /// Runs the handler of the next admitted request. Returns false if there is none.
    pub fn start_next(&mut self, cx: &mut Context<'_>, node: NodeState<'_>) -> bool {
        let next = self.requests.server_mut().next_request(cx.now.mono, cx.effects);
        while let Some(continuation) = self.requests.next_superseded(cx) {
            continuation.on_superseded(&mut self.caches);
        }
        let Some((id, frame)) = next else { return false };
        let apis = self.apis;
        let exchange = &mut self.exchange(cx, node, id);
        let api = exchange.request().api;
        if exchange.cx.view.is_some_and(|view| view.is_obsolete) {
            // Any response could keep the client on this broker, as if it still led its partitions.
            exchange.close(None);
        } else if exchange.has_authorizer() && !api.is_forwarded() && !api.admits(exchange.access())
        {
            // The controller authorizes forwarded requests, by ACLs that may be newer.
            exchange.refuse(&frame, |frame| api.denial(frame));
        } else {
            apis.start(exchange, frame);
            return true;
        }
        exchange.charge_decoded(frame.decoded_elements());
        true
    }

    /// Passes an event to the handler of request `id`, unless the request has ended.
    #[inline]
    pub(crate) fn resume(
        &mut self,
        cx: &mut Context<'_>,
        node: NodeState<'_>,
        id: Token,
        deliver: impl FnOnce(Box<dyn Continuation>, &mut Exchange<'_>),
    ) {
        if let Some(continuation) = self.requests.take_continuation(id) {
            deliver(continuation, &mut self.exchange(cx, node, id));
        }
    }

    /// Another thread has done a stage of request `id`.
    pub fn on_computed(
        &mut self,
        cx: &mut Context<'_>,
        node: NodeState<'_>,
        id: Token,
        result: Box<dyn Any + Send>,
    ) {
        if let Some(continuation) = self.requests.on_computed(id) {
            continuation.on_computed(&mut self.exchange(cx, node, id), result);
        }
    }

    /// A shard has replied to its part of request `id`.
    pub fn on_reply(
        &mut self,
        cx: &mut Context<'_>,
        node: NodeState<'_>,
        from: ShardId,
        id: Token,
        reply: Reply,
    ) {
        if let Some(continuation) = self.requests.on_reply(cx.now.mono, id, &reply) {
            continuation.deliver(&mut self.exchange(cx, node, id), from, reply);
        }
    }

    pub(crate) fn on_progress(&mut self, id: Token, progress: &Progress) {
        self.requests.on_progress(id, progress);
    }

    /// Partitions that delayed fetches wait for have changed.
    pub(crate) fn on_updates(
        &mut self,
        cx: &mut Context<'_>,
        node: NodeState<'_>,
        from: ShardId,
        updates: Vec<PartitionUpdate>,
    ) {
        for PartitionUpdate { request: id, partitions } in updates {
            self.resume(cx, node, id, |it, exchange| it.on_update(exchange, from, partitions));
        }
    }

    /// Partitions of a fetch session have changed. It may have no pending request.
    pub(crate) fn on_session_update(
        &mut self,
        cx: &mut Context<'_>,
        node: NodeState<'_>,
        from: ShardId,
        session: i32,
        update: Reply,
    ) {
        let (request, was_quiet) =
            self.caches.sessions.on_update(session, from).unwrap_or_default();
        if let Some(id) = request
            && let Some(continuation) = self.requests.take_continuation(id)
        {
            continuation.deliver(&mut self.exchange(cx, node, id), from, update);
        } else if let Reply::SessionUpdate(report) = update
            && report.is_complete
            // Any other owner may have read it at earlier positions.
            && was_quiet
            && let Some(session) = self.caches.sessions.get(session)
        {
            session.keep(from, report.partitions);
        }
    }

    /// A client continues a fetch session on another shard.
    pub(crate) fn hand_over_session(
        &mut self,
        cx: &mut Context<'_>,
        to: Requester,
        id: i32,
        epoch: i32,
    ) {
        let session = self.caches.sessions.release(id, epoch);
        self.caches.sessions.close_subscriptions(cx);
        cx.reply(to, Reply::TakenSession(session.map_err(SessionError::code)));
    }

    /// Another shard has ended or evicted a fetch session.
    pub(crate) fn end_session(&mut self, cx: &mut Context<'_>, id: i32) {
        self.caches.sessions.close(id);
        self.caches.sessions.close_subscriptions(cx);
    }

    /// Records in the fetch sessions which topics were deleted since `old`, and ends the followers'
    /// long polls if this broker has become a leader.
    pub(crate) fn on_delta(&mut self, cx: &Context<'_>, old: &Image, new: &Image) {
        self.caches.sessions.on_delta(old, new);
        for id in self.caches.replica_polls.on_metadata(cx.now.mono, cx.setup.node, old, new) {
            self.requests.set_timer(id, cx.now.mono);
        }
    }

    /// Forgets the owners of partitions, unless they are the same in both views.
    pub(crate) fn expire_routes(&mut self, old: &Published, new: &Published) {
        if routes::may_differ(old, new) {
            self.caches.routes.get_mut().clear();
            self.caches.sessions.expire_routes();
        }
    }

    /// There is a newer metadata image.
    pub(crate) fn on_metadata(&mut self, cx: &mut Context<'_>, node: NodeState<'_>) {
        if let Some(view) = cx.view {
            self.caches.sessions.set_replicas(view.placement.replicas());
            self.requests.server_mut().set_authorizer(&view.authorizer);
            self.requests.server_mut().set_brokers(&view.image);
            self.requests.server_mut().update_quotas(cx.now.mono, view.image.quotas());
        }
        for id in self.requests.take_awaiting_metadata() {
            self.resume(cx, node, id, |it, exchange| it.on_metadata(exchange));
        }
    }

    /// Requests the creation of topics that the broker itself needs.
    pub(crate) fn create_topics(
        &mut self,
        cx: &mut Context<'_>,
        node: NodeState<'_>,
        topics: &[CreatableTopic],
    ) {
        self.caches.topic_creator.enqueue_internal(cx.now.mono, topics);
        self.caches.create_next_topics(cx, node);
    }

    /// The controller has responded to an automatic topic creation, or failed to.
    pub(crate) fn on_topics_created(
        &mut self,
        cx: &mut Context<'_>,
        node: NodeState<'_>,
        response: Result<Bytes, String>,
    ) {
        self.caches.topic_creator.on_response(cx.now.mono, response);
        // No image will wake the requests that wait for a topic that was refused.
        self.on_metadata(cx, node);
        self.caches.create_next_topics(cx, node);
    }

    pub(crate) fn next_timer(&self, now: Instant) -> Option<Instant> {
        self.requests.next_timer(now)
    }

    pub fn on_time(&mut self, cx: &mut Context<'_>, node: NodeState<'_>) {
        self.requests.server_mut().on_time(cx.now.mono, cx.effects);
        while let Some((id, continuation)) = self.requests.next_timed_out(cx) {
            continuation.on_timeout(&mut self.exchange(cx, node, id));
        }
    }

    fn exchange<'a>(
        &'a mut self,
        cx: &'a mut Context<'_>,
        node: NodeState<'a>,
        id: Token,
    ) -> Exchange<'a> {
        Exchange::new(cx.reborrow(), node, &mut self.caches, &mut self.requests, id)
    }
}

#[cfg(test)]
mod tests {
    use base::Duration;
    use broker_replicas::fixture::Fixture;

    use super::apis::fetch;
    use super::*;

    #[test]
    fn a_long_poll_that_involves_no_shard_is_checked_for_holding_memory() {
        static APIS: ApiTable = ApiTable { handled: &[fetch::API], forward: fetch::API.handle };
        let mut fixture = Fixture::new("");
        let mut handlers = Handlers::new(&fixture.setup, &APIS, &Random::new(1));
        let socket = SocketId(Token::from_bits(1));
        handlers.server_mut().opened(Instant::ZERO, socket, 0, ([127, 0, 0, 1], 1).into(), false);
        let cx = &mut fixture.cx();
        let (now, request) = (cx.now.mono, protocol::FetchRequest::default());
        let frame = protocol::encode_request(1, None, 12, &request).expect("encodes");
        handlers.server_mut().received(now, socket, frame.into_bytes());
        let requests = &mut handlers.requests;
        let (id, _) = requests.server_mut().next_request(now, cx.effects).expect("is admitted");
        assert!(requests.server_mut().next_request(now, cx.effects).is_none());
        requests.ensure_timer(now, id, now + Duration::from_secs(60));
        assert_eq!(requests.next_timer(now), Some(now + Duration::from_millis(500)));
    }
}
