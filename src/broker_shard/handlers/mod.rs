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
use std::net::SocketAddr;

use apis::ApiTable;
use base::{Duration, Instant, Random, ShardId, Token};
use broker_replicas::context::Context;
use broker_replicas::mail::Requester;
use broker_replicas::setup::Setup;
use bytes::Bytes;
use exchange::{Caches, Continuation, Exchange};
use fetch_sessions::{SessionError, Sessions};
use io_api::{SocketId, Space};
use metadata::Image;
use network::{ConnectionWork, Role, ServerSettings};
use pending::PendingRequests;
use protocol::create_topics_request::CreatableTopic;
use quota::{ClientQuotas, CoreTime, Window};
use shard_messages::{ConnectionNotice, PartitionUpdate, Progress, Published, Reply};
use telemetry::{FollowerConnection, ServerReport};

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
        requests.server_mut().set_sasl(setup.sasl.clone());
        requests.server_mut().count_clients_in(setup.shared.clients.clone(), setup.data_shards);
        requests.server_mut().set_inter_broker_listener(&setup.config.inter_broker_listener.0);
        requests.server_mut().set_log_limits(&setup.shared.log_limits);
        if setup.report_interval.is_some() {
            requests.server_mut().enable_metrics();
        }
        *requests.server_mut().quotas_mut() =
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

    pub fn opened(
        &mut self,
        now: Instant,
        socket: SocketId,
        listener: u16,
        peer: SocketAddr,
        is_handshaking: bool,
    ) {
        self.requests.server_mut().opened(now, socket, listener, peer, is_handshaking);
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

    /// Takes the shard's recent load, as a share of its core.
    pub(crate) fn set_busy(&mut self, busy: f32) {
        self.requests.server_mut().set_busy(busy);
    }

    pub(crate) fn take_work(&mut self, now: Instant) -> Vec<ConnectionWork> {
        self.requests.server_mut().take_work(now)
    }

    /// Returns whether the connection starts to move.
    pub(crate) fn move_connection(&mut self, now: Instant, connection: Token, to: ShardId) -> bool {
        self.requests.server_mut().move_connection(now, connection, to)
    }

    pub(crate) fn secured(&mut self, now: Instant, socket: SocketId, user: Option<&str>) {
        self.requests.server_mut().secured(now, socket, user);
    }

    pub fn received(&mut self, now: Instant, socket: SocketId, bytes: Bytes) {
        self.requests.server_mut().received(now, socket, bytes);
    }

    /// Records a completed send. Returns whether it has unblocked a connection.
    pub(crate) fn sent(&mut self, now: Instant, socket: SocketId, bytes: u64) -> bool {
        self.requests.server_mut().sent(now, socket, bytes);
        self.requests.server().has_work()
    }

    pub(crate) fn writable(&mut self, now: Instant, socket: SocketId) {
        self.requests.server_mut().writable(now, socket);
    }

    pub(crate) fn closed(&mut self, cx: &mut Context<'_>, socket: SocketId) {
        self.requests.disconnected(cx, socket);
        connection_notices::report_changes(cx, self.requests.server_mut());
        self.caches.sessions.disconnected(socket);
        self.caches.sessions.close_subscriptions(cx);
        self.caches.share_sessions.disconnected(cx, socket);
    }

    /// Closes every connection once its responses are sent.
    pub(crate) fn close_all(&mut self, cx: &mut Context<'_>) {
        self.requests.server_mut().close_all(cx.now.mono, cx.effects);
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

    pub(crate) fn dismiss_waiting(
        &mut self,
        cx: &mut Context<'_>,
        wait: Duration,
        is_selected: impl Fn(&network::RequestContext) -> bool,
    ) {
        self.requests.server_mut().dismiss_waiting(cx.now.mono, wait, is_selected, cx.effects);
    }

    pub(crate) fn take_used_listeners(&mut self) -> Vec<std::sync::Arc<str>> {
        self.requests.server_mut().take_used_listeners()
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

    pub(crate) fn quotas(&self) -> &ClientQuotas {
        self.requests.server().quotas()
    }

    pub(crate) fn measures_time(&self) -> bool {
        self.requests.server().quotas().measures_time()
    }

    /// The measurement of core time, if a request quota needs it.
    pub(crate) fn core_time(&mut self) -> Option<&mut CoreTime> {
        self.requests.server_mut().quotas_mut().time()
    }

    pub(crate) fn connection_count(&self) -> usize {
        self.requests.server().connection_count()
    }

    pub(crate) fn receive_window(&self, socket: SocketId) -> usize {
        self.requests.server().receive_window(socket)
    }

    /// Gauges of the resources in use, to detect leaks: without clients, each returns to zero.
    pub fn held(&self) -> Vec<(&'static str, u64)> {
        let mut held = self.requests.server().held();
        held.push(("bytes of ended long polls", self.requests.leaked_poll_bytes() as u64));
        held.push(("implicit fetch sessions", self.caches.sessions.implicit.count() as u64));
        held
    }

    pub(crate) fn report(&mut self, cx: &Context<'_>) -> ServerReport {
        self.requests.server_mut().report(cx.now, cx.image)
    }

    pub(crate) fn record(&mut self, setup: &Setup, image: Option<&Image>) {
        self.requests.server_mut().record(&setup.shared.recorder, setup.shard, image);
    }

    pub(crate) fn has_clients(&self, now: Instant) -> bool {
        self.requests.server().has_clients(now)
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
    /// Whether [`Self::start_next`] may find a request.
    pub(crate) fn has_input(&self) -> bool {
        self.requests.server().has_input()
    }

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
            exchange.respond_encoded(api.denial(&frame));
        } else {
            apis.start(exchange, frame);
            return true;
        }
        exchange.charge_decoded(frame.decoded_elements());
        true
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
            if let Some(continuation) = self.requests.take_continuation(id) {
                continuation.on_update(&mut self.exchange(cx, node, id), from, partitions);
            }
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

    /// A log directory's file system was measured for request `id`.
    pub(crate) fn on_disk_space(
        &mut self,
        cx: &mut Context<'_>,
        node: NodeState<'_>,
        id: Token,
        directory: u16,
        space: Option<Space>,
    ) {
        if let Some(continuation) = self.requests.take_continuation(id) {
            continuation.on_disk_space(&mut self.exchange(cx, node, id), directory, space);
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

    pub(crate) fn on_tls_validated(
        &mut self,
        cx: &mut Context<'_>,
        node: NodeState<'_>,
        id: Token,
        result: Result<(), String>,
    ) {
        if let Some(continuation) = self.requests.take_continuation(id) {
            continuation.on_tls_validated(&mut self.exchange(cx, node, id), result);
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
            if let Some(continuation) = self.requests.take_continuation(id) {
                continuation.on_metadata(&mut self.exchange(cx, node, id));
            }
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
        if !node.is_stopping {
            self.caches.topic_creator.send_next(cx, node.config.current());
        }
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
        if !node.is_stopping {
            self.caches.topic_creator.send_next(cx, node.config.current());
        }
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
        handlers.opened(Instant::ZERO, socket, 0, ([127, 0, 0, 1], 1).into(), false);
        let cx = &mut fixture.cx();
        let (now, request) = (cx.now.mono, protocol::FetchRequest::default());
        let frame = protocol::encode_request(1, None, 12, &request).expect("encodes");
        handlers.received(now, socket, frame.into_bytes());
        let requests = &mut handlers.requests;
        let (id, _) = requests.server_mut().next_request(now, cx.effects).expect("is admitted");
        assert!(requests.server_mut().next_request(now, cx.effects).is_none());
        requests.ensure_timer(now, id, now + Duration::from_secs(60));
        assert_eq!(requests.next_timer(now), Some(now + Duration::from_millis(500)));
    }
}
