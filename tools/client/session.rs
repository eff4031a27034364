//! Routes requests to leaders, coordinators and the controller, and retries while those move.

mod connections;
mod metadata;

use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use base::SortedMap;
use protocol::metadata_request::MetadataRequestTopic;
use protocol::{ErrorCode, FindCoordinatorRequest, MetadataRequest, Request, Str};

pub use self::connections::{ANY_BROKER, Connections, Sent};
pub use self::metadata::{ByPartition, Metadata, Partition, by_topic, label, partition_id};
use crate::connection::Client;
use crate::error::{
    Error, ErrorKind, Result, check, explain_denial, has_code, omitted, single, unavailable,
};
use crate::terminal::Progress;
use crate::transport::{ClientSettings, join_address};

const BACKOFF_MIN: Duration = Duration::from_millis(5);
const BACKOFF_MAX: Duration = Duration::from_millis(250);

/// A client of a whole cluster.
#[derive(Debug)]
pub struct Session {
    /// For requests that need no routing.
    pub connections: Connections,
    /// The results of [`Self::refresh`].
    pub metadata: Metadata,
    /// How long one operation is retried.
    pub timeout: Duration,
    /// Whether a long wait shows its cause on a terminal.
    shows_progress: bool,
    /// When a command that can show a partial result stops retrying its parts.
    partial_deadline: Option<Instant>,
    /// The key type, key and broker of the last coordinator lookup.
    coordinator: Option<(i8, Str, i32)>,
}

/// The broker that serves a request.
#[derive(Clone, Copy, Debug)]
pub enum Route<'a> {
    /// Whichever broker responds.
    Any,
    /// The broker with this id.
    Broker(i32),
    /// The active controller.
    Controller,
    /// A group's coordinator.
    Group(&'a str),
    /// The coordinator of a transactional id.
    Transaction(&'a str),
}

/// Requests to one broker.
type Query<'a, T> = &'a (dyn Fn(&mut Client) -> Result<T> + Sync);
/// Requests to the leader of these partitions, with a result for each.
type LeaderQuery<'a, T> =
    &'a (dyn Fn(&mut Client, &[Partition]) -> Result<Vec<(Partition, Result<T>)>> + Sync);

/// Exponential backoff until a deadline.
#[derive(Debug)]
pub struct Backoff {
    deadline: Instant,
    pause: Duration,
    progress: Progress,
}

impl Backoff {
    /// Shows the cause of a long wait on a terminal.
    pub fn new(timeout: Duration) -> Self {
        Self { progress: Progress::new(true), ..Self::quiet(timeout) }
    }

    /// Shows nothing.
    pub fn quiet(timeout: Duration) -> Self {
        let deadline = Instant::now() + timeout;
        Self { deadline, pause: BACKOFF_MIN, progress: Progress::new(false) }
    }

    /// Waits for the next attempt, or returns the error if there is none.
    pub fn after(&mut self, error: Error) -> Result<()> {
        if !error.is_retriable() || Instant::now() >= self.deadline {
            return Err(error);
        }
        self.progress.update(format_args!("Waiting: {error}"));
        thread::sleep(self.pause);
        self.pause = BACKOFF_MAX.min(self.pause * 2);
        Ok(())
    }
}

impl Session {
    /// Connects on first use. Retries each operation for the request timeout of `settings`.
    pub fn new(bootstrap: Vec<String>, settings: ClientSettings) -> Self {
        let timeout = settings.timeout();
        Self::with_connections(Connections::new(bootstrap, settings), timeout)
    }

    /// Sets how long one operation is retried. With zero, it has one attempt.
    pub fn with_retry_timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Shows the cause of a long wait on a terminal.
    pub fn with_progress(self) -> Self {
        Self { shows_progress: true, ..self }
    }

    /// A session whose requests do not queue behind those of this one.
    pub fn fork(&self) -> Self {
        let fork = Self::with_connections(self.connections.fork(), self.timeout);
        Self { shows_progress: self.shows_progress, ..fork }
    }

    /// Like [`Self::fork`], with another timeout for requests and retries.
    pub fn fork_with_timeout(&self, timeout: Duration) -> Self {
        let mut fork = self.fork().with_retry_timeout(timeout);
        fork.connections.settings = self.settings().clone().with_timeout(timeout);
        fork
    }

    /// The settings of its connections.
    pub fn settings(&self) -> &ClientSettings {
        &self.connections.settings
    }

    /// How long a broker may take for a request that waits for nothing.
    pub fn query_timeout(&self) -> Duration {
        self.settings().timeout()
    }

    /// The timeout field of a request that waits for replication.
    pub fn write_timeout_ms(&self) -> i32 {
        self.query_timeout().as_millis() as i32 * 2
    }

    /// Limits all further retries to one short period, since an outage is worth showing at once.
    pub fn accept_partial_results(&mut self) {
        self.partial_deadline = Some(Instant::now() + self.timeout / 10);
    }

    /// Loads the brokers and these topics, or all topics.
    pub fn refresh(&mut self, topics: Option<&[Str]>) -> Result<()> {
        let response =
            self.query(Route::Any, &metadata_request(topics), &|response| match response
                .brokers
                .is_empty()
            {
                true => Err(unavailable("the cluster has no active broker")),
                false => Ok(response),
            })?;
        for broker in &response.brokers {
            self.connections.set_address(broker.node_id, join_address(&broker.host, broker.port));
        }
        self.metadata.update(response);
        Ok(())
    }

    /// Loads a topic, or all, and returns the given partitions, or all if `indexes` is empty.
    pub fn select(&mut self, topic: Option<&str>, indexes: &[i32]) -> Result<Vec<Partition>> {
        if let Some(topic) = topic {
            self.refresh(Some(&[topic.into()]))?;
            return self.metadata.select(topic, indexes);
        }
        self.refresh(None)?;
        Ok(self
            .metadata
            .partitions()
            .map(|(name, it)| (name.clone(), it.partition_index))
            .collect())
    }

    /// Loads the topics of these sorted partitions.
    pub fn load(&mut self, ids: &[(Arc<str>, i32)]) -> Result<Vec<Partition>> {
        let partitions =
            Vec::from_iter(ids.iter().map(|(topic, index)| (Str::from(&**topic), *index)));
        self.refresh(Some(&Vec::from_iter(by_topic(&partitions).map(|(topic, _)| topic))))?;
        Ok(partitions)
    }

    /// Sends a request until `read` accepts the response or an error is final.
    pub fn query<R: Request, T>(
        &mut self,
        route: Route<'_>,
        request: &R,
        read: &dyn Fn(R::Response) -> Result<T>,
    ) -> Result<T> {
        self.call(route, request, self.query_timeout(), &|response, _| read(response))
    }

    /// Like [`Self::query`] for a request that changes state. `read` also learns whether an earlier
    /// attempt may have taken effect.
    pub fn write<R: Request, T>(
        &mut self,
        route: Route<'_>,
        request: &R,
        read: &dyn Fn(R::Response, bool) -> Result<T>,
    ) -> Result<T> {
        self.call(route, request, self.query_timeout() * 3, read)
    }

    /// Like [`Self::write`], with the time that each response may take.
    pub fn call<R: Request, T>(
        &mut self,
        route: Route<'_>,
        request: &R,
        timeout: Duration,
        read: &dyn Fn(R::Response, bool) -> Result<T>,
    ) -> Result<T> {
        let (mut result, mut was_sent) = (None, false);
        self.retry(route, &mut |connections, broker| {
            let sent = connections.send(broker, request)?;
            let is_repeated = std::mem::replace(&mut was_sent, true);
            result = Some(read(connections.receive(sent, timeout)?, is_repeated)?);
            Ok(())
        })?;
        Ok(result.expect("a successful attempt has a result"))
    }

    /// Runs a query on a coordinator with retries. Also returns the coordinator's id.
    pub fn inspect<T: Send + 'static>(
        &mut self,
        route: Route<'_>,
        query: Query<'_, T>,
    ) -> Result<(i32, T)> {
        let mut result = None;
        self.retry(route, &mut |connections, broker| {
            result = Some((broker, single(connections.on_each(&[broker], &|_, it| query(it)))?.1?));
            Ok(())
        })?;
        Ok(result.expect("a successful attempt has a result"))
    }

    /// Runs an idempotent operation on whichever broker responds, with retries.
    pub fn on_any_broker<T>(
        &mut self,
        mut operation: impl FnMut(&mut Client) -> Result<T>,
    ) -> Result<T> {
        let mut result = None;
        self.retry(Route::Any, &mut |connections, broker| {
            result = Some(connections.on(broker, &mut operation)?);
            Ok(())
        })?;
        Ok(result.expect("a successful attempt has a result"))
    }

    /// Opens a connection of the caller's own to a broker.
    pub fn connect(&mut self, broker: i32) -> Result<Client> {
        if self.connections.address(broker).is_err() {
            self.refresh(Some(&[]))?;
        }
        connect_broker(broker, self.connections.address(broker)?, self.settings())
    }

    /// Opens a new connection to the current coordinator of a [`Route::Group`] or a
    /// [`Route::Transaction`].
    pub fn connect_to(&mut self, route: Route<'_>) -> Result<Client> {
        let mut found = ANY_BROKER;
        self.coordinator = None;
        self.retry(route, &mut |_, broker| {
            found = broker;
            Ok(())
        })?;
        self.connect(found)
    }

    /// Queries every broker about the state in an internal topic. A retry repeats all, since a
    /// failed broker's state moves to others. Adds an error if some state has no coordinator.
    pub fn on_coordinators<T: Send + 'static>(
        &mut self,
        topic: &str,
        query: Query<'_, T>,
    ) -> Result<Vec<(i32, Result<T>)>> {
        let mut backoff = self.backoff();
        loop {
            self.refresh(Some(&[topic.into()]))?;
            let mut results = self.connections.on_each(&self.broker_ids(), &|_, it| query(it));
            let mut partitions =
                self.metadata.topic(topic).into_iter().flat_map(|it| &it.partitions);
            if let Some(offline) = partitions.find(|it| it.leader_id < 0) {
                let error =
                    unavailable(format!("{topic}-{} has no leader", offline.partition_index));
                results.push((offline.leader_id, Err(error)));
            }
            let retriable = results.iter().find_map(|(_, result)| retriable_error(result));
            if retriable.is_none_or(|error| backoff.after(error).is_err()) {
                return Ok(results);
            }
        }
    }

    /// Queries the leaders of these partitions, whose topics must be loaded. Returns a result for
    /// every partition.
    pub fn on_leaders<T: Send + 'static>(
        &mut self,
        partitions: &[Partition],
        query: LeaderQuery<'_, T>,
    ) -> ByPartition<Result<T>> {
        let (mut results, mut pending) = (ByPartition::new(), partitions.to_vec());
        let mut backoff = self.backoff();
        loop {
            let mut collect = |partition: Partition, result: Result<T>| {
                let result = result.map_err(|it| explain_denial(it).context(label(&partition)));
                results.insert(partition, result);
            };
            let mut led = SortedMap::<i32, Vec<Partition>>::new();
            for partition in pending.iter().cloned() {
                match self.metadata.leader(&partition.0, partition.1) {
                    Ok(leader) => led.entry(leader).or_default().push(partition),
                    Err(error) => collect(partition, Err(error)),
                }
            }
            let leaders = Vec::from_iter(led.keys().copied());
            for (id, response) in self.connections.on_each(&leaders, &|id, it| query(it, &led[&id]))
            {
                match response {
                    Ok(response) => response.into_iter().for_each(|it| collect(it.0, it.1)),
                    Err(error) => {
                        led[&id].iter().for_each(|it| collect(it.clone(), Err(error.clone())))
                    }
                }
            }
            let mut retriable = None;
            pending.retain(|partition| {
                let result = results.entry(partition.clone()).or_insert_with(|| Err(omitted()));
                retriable_error(result).map(|error| retriable = Some(error)).is_some()
            });
            let topics = Vec::from_iter(by_topic(&pending).map(|(topic, _)| topic));
            if retriable.is_none_or(|error| backoff.after(error).is_err())
                || self.refresh(Some(&topics)).is_err()
            {
                return results;
            }
        }
    }

    /// Waits briefly until every reachable broker has applied a committed change, so that the next
    /// command sees it.
    pub fn await_propagation<R: Request + Sync>(
        &mut self,
        request: &R,
        is_applied: &(dyn Fn(R::Response) -> bool + Sync),
    ) {
        self.await_brokers(self.broker_ids(), &|client| client.call(request).map(is_applied));
    }

    /// Like [`Self::await_propagation`], for some brokers.
    pub fn await_brokers(&mut self, mut brokers: Vec<i32>, is_applied: Query<'_, bool>) {
        let mut backoff = self.backoff_for(self.query_timeout());
        loop {
            let results = self.connections.on_each(&brokers, &|_, client| is_applied(client));
            brokers = results.iter().filter(|it| it.1 == Ok(false)).map(|it| it.0).collect();
            if brokers.is_empty() || backoff.after(unavailable("a broker is behind")).is_err() {
                return;
            }
        }
    }

    /// The unfenced brokers.
    pub fn broker_ids(&self) -> Vec<i32> {
        self.metadata.brokers.keys().copied().collect()
    }

    /// The broker of a route, or [`ANY_BROKER`].
    fn resolve(&mut self, route: Route<'_>) -> Result<i32> {
        let (key_type, key) = match route {
            // KRaft brokers forward requests to the controller.
            Route::Any | Route::Controller => return Ok(ANY_BROKER),
            Route::Broker(broker) => return Ok(broker),
            Route::Group(group) => (0, Str::from(group)),
            Route::Transaction(id) => (1, Str::from(id)),
        };
        if let Some(known) = self.coordinator.as_ref().filter(|it| it.0 == key_type && it.1 == key)
        {
            return Ok(known.2);
        }
        let request = FindCoordinatorRequest { key, key_type, ..Default::default() };
        let sent = self.connections.send(ANY_BROKER, &request)?;
        let found = self.connections.receive(sent, self.query_timeout())?;
        check(found.error_code, &found.error_message)?;
        self.connections.set_address(found.node_id, join_address(&found.host, found.port));
        self.coordinator = Some((key_type, request.key, found.node_id));
        Ok(found.node_id)
    }

    fn with_connections(connections: Connections, timeout: Duration) -> Self {
        let metadata = Metadata::default();
        let (shows_progress, partial_deadline, coordinator) = (false, None, None);
        Self { connections, metadata, timeout, shows_progress, partial_deadline, coordinator }
    }

    fn backoff(&self) -> Backoff {
        let remaining = |deadline: Instant| deadline.saturating_duration_since(Instant::now());
        self.backoff_for(self.partial_deadline.map_or(self.timeout, remaining))
    }

    fn backoff_for(&self, timeout: Duration) -> Backoff {
        if self.shows_progress { Backoff::new(timeout) } else { Backoff::quiet(timeout) }
    }

    fn retry(
        &mut self,
        route: Route<'_>,
        attempt: &mut dyn FnMut(&mut Connections, i32) -> Result<()>,
    ) -> Result<()> {
        let is_for_controller = matches!(route, Route::Controller);
        if is_for_controller && self.metadata.brokers.is_empty() {
            self.refresh(Some(&[]))?;
        }
        let (mut backoff, mut next) = (self.backoff(), route);
        loop {
            let result = self.resolve(next).and_then(|it| attempt(&mut self.connections, it));
            let Err(error) = result else { return Ok(()) };
            let is_misrouted = is_for_controller && has_code(&error, ErrorCode::NOT_CONTROLLER);
            backoff.after(error).map_err(|error| {
                let is_late = error.kind() == ErrorKind::Timeout
                    || has_code(&error, ErrorCode::REQUEST_TIMED_OUT);
                match is_for_controller && is_late {
                    true => error.hint("is the quorum lost? see `cluster status`"),
                    false => error,
                }
            })?;
            self.coordinator = None;
            next = route;
            if is_misrouted {
                self.refresh(Some(&[]))?;
                next = Route::Broker(self.metadata.controller);
            }
        }
    }
}

/// Describes these topics, or all, without creating any.
pub fn metadata_request(topics: Option<&[Str]>) -> MetadataRequest {
    let topic =
        |name: &Str| MetadataRequestTopic { name: Some(name.clone()), ..Default::default() };
    let topics = topics.map(|names| names.iter().map(topic).collect());
    MetadataRequest { topics, allow_auto_topic_creation: false, ..Default::default() }
}

/// Connects to a broker at the address that the metadata advertises.
pub fn connect_broker(id: i32, address: &str, settings: &ClientSettings) -> Result<Client> {
    Client::open(address, settings).map_err(|error| {
        error.context(format!("cannot connect to broker {id} at its advertised address {address}"))
    })
}

fn retriable_error<T>(result: &Result<T>) -> Option<Error> {
    result.as_ref().err().filter(|error| error.is_retriable()).cloned()
}
