//! A handler's interface to one request.
//!
//! A handler does no I/O. It queues operations in `cx.effects`, which the event loop performs.
//! `cx.image` is the cluster metadata, and `cx.view` adds the authorizer and each partition's
//! shard. A [`Part`] is a piece of a response's bytes; the parts of a request are its sub-requests.

pub mod offload;

use std::any::{Any, type_name};
use std::cell::RefCell;
use std::fmt::Debug;
use std::marker::PhantomData;
use std::rc::Rc;
use std::sync::Arc;

use acl::{Access, AuditLog, Caller, Operation, PossibleChanges, Resource};
use base::{Duration, Instant, PartitionIndex, ShardId, SortedSet, Token, TopicId};
use broker_codecs::Encoder;
use broker_replicas::context::Context;
use broker_replicas::files::FileStep;
use broker_replicas::rejections::Rejections;
use bytes::Bytes;
use config::{BrokerConfig, Layers};
use io_api::{
    FileEffect, Part, SocketEffect, SocketId, Space, TlsListener, TlsUpdate, TlsUpdateMode,
};
use metadata::Image;
use network::{Counter, Counts, ErrorTally, RequestContext, Sender, TopicAccess};
use protocol::create_topics_request::CreatableTopic;
use protocol::{DecodeError, EncodeError, ErrorCode, Message, Request, RequestFrame, Writer};
use shard_messages::typed::TypedRequest;
use shard_messages::{FetchMode, Fetched, LogDirectory, PartitionKey, Reply};
use telemetry::TopicCounters;

use self::offload::{compute, offload};
use super::creation_queue::Requester;
use super::fetch_sessions::Sessions;
use super::pending::PendingRequests;
use super::pending_produce::PendingProduce;
use super::replica_polls::ReplicaPolls;
use super::routes::Routes;
use super::share_sessions::ShareSessions;
use super::spares::{SpareFetches, SpareStates};
use super::topic_creator::TopicCreator;
use crate::topic_traffic::TopicTraffic;

/// The records from memory in a response while others are unread. A socket takes this much even if
/// its consumer has paused (decision 0110).
const SCARCE_CACHED_BYTES: u32 = 100 << 10;

/// The records that a response refers to, by slot.
type Gaps = Vec<Vec<Part>>;

/// What handlers read of the node's state besides the metadata.
#[derive(Clone, Copy)]
pub struct NodeState<'a> {
    /// The static configuration with its dynamic overrides.
    pub config: &'a Layers,
    /// The log directories; empty until they are loaded.
    pub directories: &'a [LogDirectory],
    pub is_stopping: bool,
}

/// State that handlers keep between requests.
#[derive(Debug)]
pub struct Caches {
    pub(super) audit: AuditLog,
    pub possible_changes: PossibleChanges,
    /// Since when the node has refused clients because it has probably lost their partitions.
    pub(super) dismisses_since: Option<Instant>,
    /// The connections that the next health check closes, if they are still unused.
    pub(super) dismissed: SortedSet<SocketId>,
    /// When the shard last ran again after a pause.
    pub resumed_at: Option<Instant>,
    pub(super) encoder: Encoder,
    /// Where the generated code encodes a small response.
    pub(super) response_buffer: Vec<u8>,
    /// Larger requests and responses are decoded and encoded on another thread.
    pub(super) inline_elements_max: usize,
    pub(super) routes: RefCell<Routes>,
    pub(super) spare_fetches: SpareFetches,
    pub(super) spare_produces: SpareStates<PendingProduce>,
    pub(super) sessions: Sessions,
    /// Each response that is being listed in slices holds a reference.
    pub listings: Rc<()>,
    /// Batches that reached no owner, by connection and by a hash of their partition.
    pub(super) rejections: Rejections<SocketId, u64>,
    pub(super) replica_polls: ReplicaPolls,
    pub share_sessions: ShareSessions,
    pub topic_creator: TopicCreator,
    pub(super) topic_traffic: TopicTraffic,
}

impl Caches {
    /// Sends the next batch of queued topic creations, unless the node is stopping.
    pub(super) fn create_next_topics(&mut self, cx: &mut Context<'_>, node: NodeState<'_>) {
        if !node.is_stopping {
            self.topic_creator.send_next(cx, node.config.current());
        }
    }
}

/// The rest of a handler that waits. Each event consumes it; to wait again, it passes itself to
/// [`Exchange::wait`]. It implements the events that it has asked for.
pub trait Continuation: UnpackReply {
    /// The requests that the handler sends to shards.
    type Request: TypedRequest
    where
        Self: Sized;

    /// A shard has replied to [`Exchange::send`].
    fn on_reply(self: Box<Self>, _: &mut Exchange<'_>, _: ShardId, _: ReplyTo<Self>)
    where
        Self: Sized,
    {
        unreachable!("{} sent no request", type_name::<Self>());
    }

    /// The partitions of a delayed fetch have changed.
    fn on_update(self: Box<Self>, _: &mut Exchange<'_>, _: ShardId, _: Vec<Fetched>) {
        unreachable!("{} is not a fetch", type_name::<Self>());
    }

    /// The time of [`Exchange::set_timer`] or [`Exchange::set_timeout`] has come.
    fn on_timeout(self: Box<Self>, _: &mut Exchange<'_>) {
        unreachable!("{} set no timer", type_name::<Self>());
    }

    /// The connection's next request has ended this [open-ended](Exchange::set_open_ended) one.
    fn on_superseded(self: Box<Self>, _: &mut Caches) {
        unreachable!("{} is not open-ended", type_name::<Self>());
    }

    /// The image that [`Exchange::await_metadata`] waits for has arrived.
    fn on_metadata(self: Box<Self>, _: &mut Exchange<'_>) {
        unreachable!("{} does not wait for metadata", type_name::<Self>());
    }

    /// The result of the work that [`offload::compute`] has started.
    fn on_computed(self: Box<Self>, _: &mut Exchange<'_>, _: Box<dyn Any + Send>) {
        unreachable!("{} started no computation", type_name::<Self>());
    }

    /// The result of [`Exchange::measure_disk_space`].
    fn on_disk_space(self: Box<Self>, _: &mut Exchange<'_>, _directory: u16, _: Option<Space>) {
        unreachable!("{} measured no directory", type_name::<Self>());
    }

    /// The result of [`Exchange::validate_tls`].
    fn on_tls_validated(self: Box<Self>, _: &mut Exchange<'_>, _: Result<(), String>) {
        unreachable!("{} validated no TLS settings", type_name::<Self>());
    }
}

/// The reply to the requests of continuation `C`.
pub type ReplyTo<C> = <<C as Continuation>::Request as TypedRequest>::Reply;

/// Calls [`Continuation::on_reply`] on a trait object.
pub trait UnpackReply {
    fn deliver(self: Box<Self>, exchange: &mut Exchange<'_>, from: ShardId, reply: Reply);
}

impl<C: Continuation> UnpackReply for C {
    fn deliver(self: Box<Self>, exchange: &mut Exchange<'_>, from: ShardId, reply: Reply) {
        self.on_reply(exchange, from, C::Request::unpack(reply));
    }
}

/// Omits the state, which can hold a request with passwords.
impl Debug for dyn Continuation {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("Continuation")
    }
}

struct AwaitingReply<Q, F>(F, PhantomData<Q>);

impl<Q: TypedRequest, F: FnOnce(&mut Exchange<'_>, Q::Reply)> Continuation for AwaitingReply<Q, F> {
    type Request = Q;

    fn on_reply(self: Box<Self>, exchange: &mut Exchange<'_>, _: ShardId, reply: Q::Reply) {
        (self.0)(exchange, reply);
    }
}

/// One pending request. Its handler ends by responding, closing the connection, or waiting.
pub struct Exchange<'a> {
    pub cx: Context<'a>,
    pub node: NodeState<'a>,
    pub caches: &'a mut Caches,
    requests: &'a mut PendingRequests<Box<dyn Continuation>>,
    id: Token,
    /// Whether the request stays pending after the next response.
    stays_open: bool,
}

/// Inputs.
impl<'a> Exchange<'a> {
    pub(super) fn new(
        cx: Context<'a>,
        node: NodeState<'a>,
        caches: &'a mut Caches,
        requests: &'a mut PendingRequests<Box<dyn Continuation>>,
        id: Token,
    ) -> Self {
        Self { cx, node, caches, requests, id, stays_open: false }
    }

    pub(super) fn id(&self) -> Token {
        self.id
    }

    /// # Panics
    /// After the response.
    pub fn request(&self) -> &RequestContext {
        self.requests.server().context(self.id).expect("the request is pending")
    }

    /// The client's permissions.
    pub fn access(&self) -> Access<'_> {
        access(&self.cx, self.request(), &self.caches.audit)
    }

    /// Borrows the fetch sessions together with the metadata and, if there is an authorizer, the
    /// client's permissions.
    #[inline]
    pub(super) fn sessions(&mut self) -> (&mut Sessions, &Context<'a>, Option<Access<'_>>) {
        let access = self.has_authorizer().then(|| {
            let request = self.requests.server().context(self.id).expect("the request is pending");
            access(&self.cx, request, &self.caches.audit)
        });
        (&mut self.caches.sessions, &self.cx, access)
    }

    pub(super) fn has_authorizer(&self) -> bool {
        self.cx.view.is_none_or(|view| view.authorizer.is_enforced())
    }

    /// Authorizes an operation on a topic that the request names by `id`, or by `name` if the id is
    /// zero. An unknown id fails here, because another shard's image might already resolve it.
    pub fn check_topic(
        &self,
        operation: Operation,
        name: &str,
        id: TopicId,
    ) -> Result<(), ErrorCode> {
        if !self.has_authorizer() {
            return Ok(());
        }
        let name = if id.is_zero() { Some(name) } else { self.cx.topic_name(id) };
        self.access().check(operation, Resource::Topic, name.ok_or(ErrorCode::UNKNOWN_TOPIC_ID)?)
    }

    /// The metadata, for work on another thread.
    pub fn shared_image(&self) -> Arc<Image> {
        Arc::clone(&self.cx.view.expect("there is an image before there are connections").image)
    }

    /// [`Context::locate`] with the shard's cache of owners.
    pub(super) fn locate(
        &self,
        topic: &str,
        partition: PartitionIndex,
    ) -> Result<(PartitionKey, ShardId), ErrorCode> {
        self.locate_with(topic, |_| partition)
    }

    /// [`Context::locate`] for the partition that `choose` picks from the topic's partition count.
    pub fn locate_with(
        &self,
        topic: &str,
        choose: impl FnOnce(i32) -> PartitionIndex,
    ) -> Result<(PartitionKey, ShardId), ErrorCode> {
        let mut routes = self.caches.routes.borrow_mut();
        let topic = routes.by_name(&self.cx, topic)?;
        routes.locate(&self.cx, topic, choose(topic.partition_count.max(1)))
    }

    pub fn caller(&self) -> Caller {
        self.request().client.caller()
    }

    pub fn sender(&self) -> Sender {
        self.requests.server().sender(self.id)
    }

    /// Limits the Produce requests of the connection whose retries a leader would not recognise
    /// (decision 0107). A Kafka follower that becomes the leader knows only the last five batches.
    #[inline]
    pub(super) fn limit_pipelining(&mut self, commits_without_sequence: bool) {
        let depth = if self.cx.setup.shared.kafka_followers.exist(self.cx.now.mono) {
            1
        } else if commits_without_sequence {
            u16::try_from(self.config().simple.corelane_nonidempotent_max_in_flight).unwrap_or(1)
        } else {
            return;
        };
        self.requests.server_mut().limit_pipelining(self.id, depth);
    }

    pub fn listener(&self) -> &str {
        &self.request().client.listener
    }

    /// See [`network::Server::connection_times`].
    pub(super) fn connection_times(&self) -> Option<(Duration, Duration)> {
        self.requests.server().connection_times(self.cx.now.mono, self.id)
    }

    pub fn config(&self) -> &'a BrokerConfig {
        self.node.config.current()
    }

    pub fn is_offline(&self, directory: usize) -> bool {
        self.node.directories.get(directory).is_none_or(|it| it.offline.is_some())
    }

    pub fn is_cordoned(&self, directory: usize) -> bool {
        let path = self.cx.setup.log_directories[directory].path.to_str();
        path.is_some_and(|path| self.config().is_cordoned(path))
    }
}

/// Waiting.
impl Exchange<'_> {
    #[inline]
    pub fn wait(&mut self, continuation: Box<dyn Continuation>) {
        self.requests.wait(self.id, continuation);
    }

    /// Sends the only part of the request to a shard, and waits for the reply.
    pub fn send_and_wait<Q, F>(&mut self, to: ShardId, request: Q, finish: F)
    where
        Q: TypedRequest,
        F: FnOnce(&mut Exchange<'_>, Q::Reply) + 'static,
    {
        self.send::<AwaitingReply<Q, F>>(to, request);
        self.wait(Box::new(AwaitingReply(finish, PhantomData::<Q>)));
    }

    /// Sends a part of the request to a shard. A continuation of type `C` has to wait for it.
    #[inline(always)]
    pub fn send<C: Continuation>(&mut self, to: ShardId, request: C::Request) {
        self.requests.send(&mut self.cx, self.id, to, request.pack(), true);
    }

    /// Sends a part of the request that gets no reply. The caller limits how many are in flight.
    #[inline(always)]
    pub(super) fn notify(&mut self, to: ShardId, request: impl TypedRequest) {
        self.requests.send(&mut self.cx, self.id, to, request.pack(), false);
    }

    /// Charges the memory budget for partitions that the request implies, such as a session's.
    pub fn count_partitions(&mut self, count: usize) {
        self.requests.count_partitions(self.id, count);
    }

    /// Charges the memory budget and the turn for the request's decoded elements.
    #[inline]
    pub(super) fn charge_decoded(&mut self, elements: usize) {
        self.requests.charge_decoded(self.id, elements);
        self.cx.mail.charge_work(self.cx.setup.shard, elements);
    }

    /// Makes the connection's next request wait for the response to this one.
    pub(super) fn stop_pipelining(&mut self) {
        self.requests.server_mut().limit_pipelining(self.id, 1);
    }

    /// See [`network::Server::keep_after_disconnect`].
    pub(super) fn keep_after_disconnect(&mut self) {
        self.requests.server_mut().keep_after_disconnect(self.id);
    }

    pub(super) fn timer(&mut self) -> Option<Instant> {
        self.requests.timer(self.id)
    }

    /// Replaces the request's timer.
    pub fn set_timer(&mut self, at: Instant) {
        self.requests.set_timer(self.id, at);
    }

    /// Sets the request's timer unless it has one.
    pub fn ensure_timer(&mut self, at: Instant) {
        self.requests.ensure_timer(self.cx.now.mono, self.id, at);
    }

    /// Applies a request's `timeout_ms`. It bounds the wait for followers exactly. A request that
    /// waits only for this node's disk gets at least the default deadline.
    pub fn set_timeout(&mut self, timeout_ms: i32, awaits_followers: bool) {
        let at = self.cx.now.mono + Duration::from_millis(u64::try_from(timeout_ms).unwrap_or(0));
        if awaits_followers && self.cx.image.is_some_and(|image| image.brokers().len() > 1) {
            self.set_timer(at);
        } else {
            self.requests.set_deadline(self.id, at);
        }
    }

    /// Tells the shards that have parts of the request to reply now. False the second time.
    pub(super) fn expire(&mut self) -> bool {
        self.requests.expire(&mut self.cx, self.id)
    }

    pub fn await_metadata(&mut self) {
        self.requests.await_metadata(self.id);
    }

    /// Loads the listeners' TLS stores and checks that they may replace the current ones.
    pub fn validate_tls(&mut self, listeners: Vec<TlsListener>) {
        let update = Box::new(TlsUpdate { listeners, mode: TlsUpdateMode::Validate });
        self.cx.effects.socket(SocketEffect::ConfigureTls { token: self.id, update });
    }

    pub fn measure_disk_space(&mut self, directory: u16) {
        let path = self.cx.setup.log_directories[usize::from(directory)].path.clone();
        let effect = FileEffect::Space { token: self.id, path };
        self.cx.files.file(self.cx.effects, effect, |id| FileStep::Space(id, directory));
    }

    /// Creates topics in the background, with the permissions and the quota of `caller`.
    pub fn auto_create<'t>(
        &mut self,
        caller: Caller,
        client_id: Option<&str>,
        topics: impl IntoIterator<Item = &'t str>,
    ) {
        self.caches.topic_creator.enqueue(self.cx.now.mono, client_id, caller, topics);
        self.caches.create_next_topics(&mut self.cx, self.node);
    }

    /// Creates topics with their own settings in the background, as the client. After a failure a
    /// topic is skipped for `backoff`.
    pub fn create_topics(
        &mut self,
        client_id: Option<&str>,
        topics: &[CreatableTopic],
        backoff: Duration,
    ) {
        let requester =
            Requester { client_id: client_id.map(str::to_owned), caller: self.caller() };
        self.caches.topic_creator.enqueue_defined(self.cx.now.mono, &requester, topics, backoff);
        self.caches.create_next_topics(&mut self.cx, self.node);
    }
}

/// Responding.
impl Exchange<'_> {
    /// Responds. Another thread encodes and frees a large response.
    pub fn respond<R: Request>(&mut self, mut response: R::Response) {
        self.respond_and_keep::<R>(&mut response);
    }

    /// [`Self::respond`] for a caller that reuses the response's vectors, unless they are large.
    pub fn respond_and_keep<R: Request>(&mut self, response: &mut R::Response) {
        let elements_max = self.caches.inline_elements_max;
        if let Some(elements) = self.respond_within::<R>(response, &mut [], elements_max) {
            self.respond_later::<R>(std::mem::take(response), Vec::new(), elements);
        }
    }

    /// [`Self::respond`] with `gaps[n]` in place of the response's `Records::External` slot `n`.
    pub fn respond_with_gaps<R: Request>(&mut self, response: R::Response, mut gaps: Gaps) {
        // The handler of a stream continues at once, and the next request may end it at any time.
        let is_stream = self.requests.server().is_open_ended(self.id);
        let elements_max = if is_stream { usize::MAX } else { self.caches.inline_elements_max };
        if let Some(elements) = self.respond_within::<R>(&response, &mut gaps, elements_max) {
            self.respond_later::<R>(response, gaps, elements);
        }
    }

    /// If the response has over `elements_max` elements, only returns how many it has at least.
    fn respond_within<R: Request>(
        &mut self,
        response: &R::Response,
        gaps: &mut [Vec<Part>],
        elements_max: usize,
    ) -> Option<usize> {
        let RequestContext { correlation_id, version, .. } = *self.request();
        let write = |writer: &mut Writer| {
            writer.limit_elements(elements_max);
            protocol::write_response_header(writer, R::API_KEY, correlation_id, version);
            response.encode(writer, version);
        };
        let parts = self.cx.effects.spare_parts().take();
        match encode_frame(&mut self.caches.response_buffer, &write, gaps, parts) {
            Ok(parts) => {
                self.requests.server_mut().count_errors::<R>(self.id, response);
                self.send_response(parts);
            }
            Err(EncodeError::TooManyElements(elements)) => return Some(elements),
            Err(error) => self.close_unencodable(error),
        }
        None
    }

    #[cold]
    fn respond_later<R: Request>(
        &mut self,
        response: R::Response,
        mut gaps: Gaps,
        elements: usize,
    ) {
        let RequestContext { correlation_id, version, .. } = *self.request();
        let encode = move |_: Access<'_>| {
            let write = |writer: &mut Writer| {
                protocol::write_response_header(writer, R::API_KEY, correlation_id, version);
                response.encode(writer, version);
            };
            let parts = encode_frame(&mut Vec::new(), &write, &mut gaps, Vec::new());
            (parts, ErrorTally::of::<R>(&response))
        };
        offload(self, elements, encode, Self::send_encoded);
    }

    fn send_encoded(
        exchange: &mut Exchange<'_>,
        (parts, errors): (Result<Vec<Part>, EncodeError>, ErrorTally),
    ) {
        exchange.count_tally(&errors);
        match parts {
            Ok(parts) => exchange.send_response(parts),
            Err(error) => exchange.close_unencodable(error),
        }
    }

    #[cold]
    fn close_unencodable(&mut self, error: EncodeError) {
        let RequestContext { api, version, .. } = *self.request();
        tracing::error!(api = %api.key, version, %error, "cannot encode the response");
        self.close(None);
    }

    /// Compiles [`Self::send_parts`] once for all APIs.
    #[inline(never)]
    fn send_response(&mut self, parts: Vec<Part>) {
        self.send_parts(parts);
    }

    #[inline(always)]
    fn send_parts(&mut self, parts: Vec<Part>) {
        match std::mem::take(&mut self.stays_open) {
            true => self.requests.server_mut().respond_and_continue(self.id, parts),
            false => self.requests.respond(&mut self.cx, self.id, parts),
        }
    }

    /// Lets the connection's next request end this one without a response.
    pub fn set_open_ended(&mut self) {
        self.requests.server_mut().set_open_ended(self.id);
    }

    /// Lets an open-ended request outlast the response that `respond` sends. Returns false if that
    /// has closed the connection instead.
    pub(super) fn respond_and_continue(&mut self, respond: impl FnOnce(&mut Self)) -> bool {
        self.stays_open = true;
        respond(self);
        self.requests.server().context(self.id).is_some()
    }

    /// Responds with a frame that `encode` writes from the version and the correlation id, unless
    /// it declines. The caller counts its errors.
    #[must_use]
    pub(super) fn try_respond(
        &mut self,
        encode: impl FnOnce((i16, i32), &mut Encoder, &mut Vec<Part>) -> bool,
    ) -> bool {
        let RequestContext { correlation_id, version, .. } = *self.request();
        let mut parts = self.cx.effects.spare_parts().take();
        let is_encoded = encode((version, correlation_id), &mut self.caches.encoder, &mut parts);
        if is_encoded {
            self.send_parts(parts);
        }
        is_encoded
    }

    /// Counts the errors in one slice of a response for [`Self::respond_in_parts`].
    pub fn count_errors<R: Request>(&mut self, slice: &R::Response) {
        self.requests.server_mut().count_errors::<R>(self.id, slice);
    }

    /// Adds the errors that another thread has counted to the request's metrics.
    pub(super) fn count_tally(&mut self, errors: &ErrorTally) {
        self.requests.server_mut().count_tally(self.id, errors);
    }

    /// Adds a list of error codes to the request's metrics.
    pub fn count_error_codes(&mut self, codes: &[ErrorCode]) {
        self.requests.server_mut().count_error_codes(self.id, codes);
    }

    /// Sends a length-prefixed response whose first part includes the throttle time.
    pub fn respond_in_parts(&mut self, parts: Vec<Part>) {
        self.requests.respond(&mut self.cx, self.id, parts);
    }

    /// Counts traffic for the topic with this id, or with this name if the id is zero.
    pub fn count_traffic(&mut self, name: &str, id: TopicId, counters: TopicCounters) {
        if self.cx.setup.report_interval.is_some() {
            let by_name = self.cx.image.filter(|_| id.is_zero()).and_then(|it| it.topic_id(name));
            self.caches.topic_traffic.add(self.cx.image, by_name.unwrap_or(id), counters);
        }
    }

    /// Counts a request once for each topic, however often `topics` repeats it.
    pub fn count_per_topic(
        &mut self,
        topics: impl Iterator<Item = TopicId>,
        counters: TopicCounters,
    ) {
        if self.cx.setup.report_interval.is_some() {
            SortedSet::from_iter(topics)
                .into_iter()
                .for_each(|id| self.count_traffic("", id, counters));
        }
    }

    /// The counts of the request's client, unless it is a broker.
    #[inline(always)]
    pub fn client_counts(&mut self) -> Option<&mut Counts> {
        self.requests.server_mut().client_counts(self.id)
    }

    /// Counts the bytes that the request's client writes to or reads from a topic.
    #[inline]
    pub fn count_topic(&mut self, topic: TopicId, access: TopicAccess, bytes: u64) {
        self.requests.server_mut().count_topic(self.cx.now.mono, self.id, (topic, access, bytes));
    }

    /// At intervals, counts the topics of a consumer's fetch as read. A consumer depends on a topic
    /// even if that has no new records.
    #[inline]
    pub fn count_poll(&mut self, topics: impl FnOnce(&mut Self) -> Vec<TopicId>) {
        if self.requests.server_mut().take_poll(self.cx.now.mono, self.id) {
            let mut topics = topics(self);
            topics.dedup();
            topics.into_iter().for_each(|it| self.count_topic(it, TopicAccess::Read, 0));
        }
    }

    /// Counts the response to a consumer in this rack, if it leaves or may leave the broker's.
    pub fn count_rack(&mut self, rack: Option<&str>) {
        let own = self.cx.setup.config.simple.broker_rack.as_deref().filter(|it| !it.is_empty());
        if own.is_some() && own != rack {
            let counter = rack.map_or(Counter::UnknownRackBytes, |_| Counter::CrossRackBytes);
            self.requests.server_mut().count_response_as(self.id, counter);
        }
    }

    /// Makes a Fetch subject to quotas and notes its wait. Returns the limit on its records.
    pub fn start_consumer_fetch(&mut self, max_wait_ms: i32) -> u32 {
        self.requests.server_mut().start_consumer_fetch(self.id, max_wait_ms).unwrap_or(u32::MAX)
    }

    /// How many bytes from the caches of logs and remote reads a Fetch response may hold now.
    pub(super) fn cached_bytes_max(&self, mode: &FetchMode) -> u32 {
        let is_scarce = mode.is_consumer() && self.requests.server().are_responses_piling_up();
        if is_scarce { SCARCE_CACHED_BYTES } else { u32::MAX }
    }

    /// Whether a consumer is within its quota. If not, its response is to have no partitions.
    pub fn admit_fetch(&mut self) -> bool {
        self.requests.server_mut().admit_fetch(self.cx.now.mono, self.id)
    }

    /// Fails the whole request with its API's error response.
    pub fn fail(&mut self, frame: &RequestFrame, code: ErrorCode, message: Option<&str>) {
        let (api, message) = (self.request().api, message.map(str::to_owned));
        self.refuse(frame, move |frame| api.error_response(frame, code, message.as_deref()));
    }

    /// Sends the length-prefixed response that `build` makes of the request, or closes the
    /// connection. Another thread does that for a request that may be large.
    #[cold]
    pub fn refuse(
        &mut self,
        frame: &RequestFrame,
        build: impl FnOnce(&RequestFrame) -> Result<Bytes, String> + Send + 'static,
    ) {
        let (key, elements, frame) =
            (self.request().api.key, frame.elements_bound(), frame.clone());
        let work = move |_: Access<'_>| {
            build(&frame).map(|it| (ErrorTally::of_frame(key, frame.version, &it), it))
        };
        compute(self, elements, work, |exchange, response| match response {
            Ok((errors, frame)) => exchange.respond_counted(&errors, frame),
            Err(reason) => exchange.close(Some(&reason)),
        });
    }

    /// Responds with an encoded frame whose errors have been counted.
    pub fn respond_counted(&mut self, errors: &ErrorTally, frame: Bytes) {
        self.count_tally(errors);
        self.requests.respond_throttled(&mut self.cx, self.id, frame);
    }

    /// Completes a request whose client expects no response.
    pub(super) fn complete_without_response(&mut self) {
        self.requests.respond(&mut self.cx, self.id, Vec::new());
    }

    /// Closes the connection instead of responding, and logs the reason if there is one.
    pub fn close(&mut self, reason: Option<&str>) {
        self.requests.close(&mut self.cx, self.id, reason);
    }

    #[cold]
    pub(super) fn close_malformed(&mut self, error: DecodeError) {
        let RequestContext { api, version, .. } = *self.request();
        self.close(Some(&format!("{} version {version}: {error}", api.key)));
    }

    pub fn set_response_version(&mut self, version: i16) {
        self.requests.server_mut().set_response_version(self.id, version);
    }
}

/// Appends the frame that `write` produces to `parts`, and fills its gaps.
fn encode_frame(
    buffer: &mut Vec<u8>,
    write: &dyn Fn(&mut Writer),
    gaps: &mut [Vec<Part>],
    mut parts: Vec<Part>,
) -> Result<Vec<Part>, EncodeError> {
    let mut add = |part| match part {
        protocol::Part::Bytes(bytes) => parts.push(Part::Bytes(bytes)),
        protocol::Part::Gap { slot, .. } => {
            parts.append(gaps.get_mut(slot as usize).expect("the handler made this gap"));
        }
    };
    Writer::emit_frame(buffer, write, &mut add)?;
    Ok(parts)
}

fn access<'a>(cx: &'a Context<'_>, request: &'a RequestContext, audit: &'a AuditLog) -> Access<'a> {
    let view = cx.view.expect("there is an image before there are connections");
    let RequestContext { client, api, .. } = request;
    let access = Access::new(&view.authorizer, &client.principal, client.address.ip());
    access.audited(audit, cx.now.mono, api.key)
}
