//! Registration, heartbeats and controlled shutdown of this node's broker
//! (`BrokerLifecycleManager`). It also decides when a stopping node may close the metadata log.
//!
//! | State | Sends | Ends when |
//! |---|---|---|
//! | Starting | nothing | the data shards have read the log directories |
//! | Registering | BrokerRegistration | the broker has an epoch |
//! | Running | heartbeats | the node stops, or the registration is gone |
//! | Unregistered | nothing | the node stops |
//! | Stopping | heartbeats that request shutdown | the controller approves, or on timeout |
//! | Stopped | nothing | |
//!
//! Heartbeats ask the controller to keep the broker fenced until its logs are open.
//!
//! A starting broker waits for its quorum without a limit: by default,
//! `initial.broker.registration.timeout.ms` counts only while a controller rejects it. If that key
//! is set, it limits the whole wait, as in Kafka.

#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::sync::Arc;

use base::{Duration, Instant, ShardId, Uuid, millis};
use config::BrokerConfig;
use controller::balancing::messages::{Instructions, Page};
use io_api::Effects;
use metadata::Image;
use network::{PeerError, PeerResponse};
use protocol::broker_registration_request::{Feature, Listener};
use protocol::damage::DamageReport;
use protocol::deposition::Deposition;
use protocol::health::{DecidedOffset, DemotionMode, HealthReport, REPORT_INTERVAL};
use protocol::{BrokerHeartbeatRequest, BrokerRegistrationRequest, ErrorCode};
use shard_messages::{Confirmation, Endpoint, Message, QuorumReply};

use super::damage_reports::DamageReporter;
use super::log_reports::LogReporter;
use crate::params::QuorumParams;
use crate::request::{ControllerRequest, Purpose, Requester};

const RETRY_BACKOFF: Duration = Duration::from_millis(100);
/// A request may take one heartbeat interval, but at least this long if the session allows it.
const REQUEST_TIMEOUT_MIN: Duration = Duration::from_secs(1);
/// How often the timeout of a fenced broker doubles.
const TIMEOUT_DOUBLINGS_MAX: u32 = 3;
const REGISTRATION_TIMEOUT_KEY: &str = "initial.broker.registration.timeout.ms";
const SHUTDOWN_HEARTBEAT_INTERVAL: Duration = Duration::from_millis(20);
/// How long a controller outlasts its own broker while other brokers are in controlled shutdown.
const LINGER_MAX: Duration = Duration::from_secs(1);
/// How long a stopping node waits for a registered broker.
const NODE_STOP_TIMEOUT: Duration = Duration::from_secs(60);
/// How long it waits if no broker has registered.
const UNREGISTERED_NODE_STOP_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) enum LifecycleEvent {
    Reply(Requester, QuorumReply),
    /// The broker's epoch or its obsolete-metadata flag may have changed, and must be republished.
    Changed,
    /// The node must exit with this error message.
    Failed(String),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Starting,
    Registering,
    Running,
    Unregistered,
    Stopping,
    Stopped,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum NodeStop {
    NotRequested,
    Requested { deadline: Instant },
    Approved,
}

#[derive(Debug)]
pub(crate) struct BrokerLifecycle {
    config: Arc<BrokerConfig>,
    state: State,
    /// When the current state times out. In `Stopped`, when lingering ends.
    deadline: Option<Instant>,
    /// Whether the registration timeout also runs without a controller.
    is_wait_limited: bool,
    registration: BrokerRegistrationRequest,
    /// Why the last registration attempt failed.
    registration_error: Option<String>,
    /// The error code of the last heartbeat's response.
    heartbeat_error: ErrorCode,
    /// The data shard that waits for unfencing or for shutdown approval.
    waiter: Option<Requester>,
    epoch: Option<i64>,
    is_fenced: bool,
    /// Whether the metadata at the last heartbeat showed that this epoch has ended.
    is_epoch_gone: bool,
    /// The metadata offset in the last heartbeat.
    reported_offset: i64,
    /// Whether the directories or the wish to be fenced have changed since the last heartbeat.
    has_unreported_change: bool,
    /// Reasons to be fenced: a full log directory, and a metadata log that makes no progress.
    has_full_directory: bool,
    is_stalled: bool,
    failed_directories: Vec<Uuid>,
    cordoned_directories: Vec<Uuid>,
    /// The part of a disk usage report for the next heartbeat.
    page: Option<Page>,
    instructions: Option<Instructions>,
    log_reporter: LogReporter,
    damage_reporter: DamageReporter,
    /// The latest report, which every heartbeat carries.
    health: HealthReport,
    /// The mode in the last accepted heartbeat's response, and the time of that.
    demotion_mode: (DemotionMode, Instant),
    /// What the broker still leads, if that response has said so.
    deposition: Option<Arc<Deposition>>,
    /// What that response has confirmed.
    confirmation: Confirmation,
    /// When the last heartbeat was sent.
    sent_at: Instant,
    is_in_flight: bool,
    /// The requests that have timed out since the last response.
    timeouts: u32,
    /// Whether the next heartbeat waits for the regular interval rather than for a retry.
    is_idle: bool,
    next_request_at: Instant,
    /// Whether the broker has shut down, or the node has no broker.
    has_left: bool,
    node_stop: NodeStop,
    events: VecDeque<LifecycleEvent>,
}

impl BrokerLifecycle {
    pub(crate) fn new(params: &QuorumParams, incarnation_id: Uuid) -> Self {
        let config = &params.config;
        let features = metadata::supported_features().into_iter().map(|(name, range)| Feature {
            name: name.into(),
            min_supported_version: range.min,
            max_supported_version: range.max,
            ..Feature::default()
        });
        Self {
            config: Arc::clone(config),
            state: State::Starting,
            deadline: None,
            is_wait_limited: config.is_set(REGISTRATION_TIMEOUT_KEY),
            registration: BrokerRegistrationRequest {
                broker_id: config.node_id.0,
                cluster_id: params.cluster_id.as_str().into(),
                incarnation_id,
                features: features.collect(),
                rack: config.simple.broker_rack.as_deref().map(Into::into),
                ..BrokerRegistrationRequest::default()
            },
            registration_error: None,
            heartbeat_error: ErrorCode::NONE,
            waiter: None,
            epoch: None,
            is_fenced: true,
            is_epoch_gone: false,
            reported_offset: -1,
            has_unreported_change: false,
            has_full_directory: false,
            is_stalled: false,
            failed_directories: Vec::new(),
            cordoned_directories: Vec::new(),
            page: None,
            instructions: None,
            log_reporter: LogReporter::new(params),
            damage_reporter: DamageReporter::new(params.data_shards),
            health: crate::health::empty_report(params),
            demotion_mode: Default::default(),
            deposition: None,
            confirmation: Confirmation::default(),
            sent_at: Instant::ZERO,
            is_in_flight: false,
            timeouts: 0,
            is_idle: false,
            next_request_at: Instant::ZERO,
            has_left: !config.roles.broker,
            node_stop: NodeStop::NotRequested,
            events: VecDeque::new(),
        }
    }

    pub(crate) fn incarnation(&self) -> Uuid {
        self.registration.incarnation_id
    }

    pub(crate) fn log_reporter(&mut self) -> &mut LogReporter {
        &mut self.log_reporter
    }

    /// Asks the data shards for their findings. Returns the time of the next call, if it has one.
    pub(crate) fn collect_damage(
        &mut self,
        now: Instant,
        effects: &mut Effects<Message>,
    ) -> Option<Instant> {
        if !matches!(self.state, State::Registering | State::Running) {
            return None;
        }
        self.damage_reporter.poll(now, effects);
        self.damage_reporter.next_timer()
    }

    /// Takes a data shard's findings, and reports a change in an immediate heartbeat.
    pub(crate) fn on_damage(&mut self, shard: ShardId, reply: DamageReport) {
        self.has_unreported_change |= self.damage_reporter.on_reply(shard, reply);
    }

    /// The epoch of the last registration.
    pub(crate) fn last_epoch(&self) -> Option<i64> {
        self.epoch
    }

    /// The broker's epoch, unless the controller has rejected it.
    pub(crate) fn valid_epoch(&self) -> Option<i64> {
        self.epoch.filter(|_| self.state != State::Unregistered)
    }

    /// The log directories that may receive new replicas.
    pub(crate) fn usable_directories(&self, image: &Image) -> Vec<Uuid> {
        let all = match image.broker(self.config.node_id) {
            // The data shards have not reported their directories yet.
            Some(previous) if self.state == State::Starting => &previous.directories,
            _ => &self.registration.log_dirs,
        };
        let is_usable = |id: &Uuid| {
            !self.failed_directories.contains(id) && !self.cordoned_directories.contains(id)
        };
        all.iter().copied().filter(is_usable).collect()
    }

    /// Fails if another process has registered with this broker's id since it began serving.
    pub(crate) fn check_not_replaced(&self, image: &Image) -> Result<(), String> {
        if let (Some(epoch), Some(broker)) = (self.epoch, image.broker(self.config.node_id))
            && self.waiter.is_none()
            && broker.incarnation != self.incarnation()
            && broker.epoch > epoch
        {
            return Err(format!(
                "Another process was registered as broker {} after this one's session expired. \
                 Exiting to keep their replicas apart. Give each broker a unique node.id.",
                broker.id
            ));
        }
        Ok(())
    }

    pub(crate) fn next_event(&mut self) -> Option<LifecycleEvent> {
        self.events.pop_front()
    }

    pub(crate) fn next_timer(&self, is_controller_available: bool) -> Option<Instant> {
        let request = (is_controller_available && self.may_send()).then_some(self.next_request_at);
        let node_stop = match self.node_stop {
            NodeStop::Requested { deadline } => Some(deadline),
            NodeStop::NotRequested | NodeStop::Approved => None,
        };
        [request, self.deadline, node_stop].into_iter().flatten().min()
    }

    /// Starts the wait for the first metadata image.
    pub(crate) fn start(&mut self, now: Instant) {
        let is_limited = self.config.roles.broker && self.is_wait_limited;
        self.deadline = is_limited.then(|| now + self.registration_timeout());
    }

    /// No controller responds, so earlier rejections no longer count against the registration.
    pub(crate) fn await_quorum(&mut self) {
        if self.state == State::Registering && !self.is_wait_limited {
            self.deadline = None;
        }
    }

    /// Starts registering. `from` gets a reply when the broker is unfenced or registration fails.
    pub(crate) fn register(
        &mut self,
        now: Instant,
        from: Requester,
        endpoints: &[Endpoint],
        previous_epoch: i64,
        directories: Vec<Uuid>,
    ) {
        let listeners = endpoints.iter().map(|endpoint| Listener {
            name: (&*endpoint.name).into(),
            host: (&*endpoint.host).into(),
            port: endpoint.port,
            security_protocol: endpoint.security_protocol.0,
            ..Listener::default()
        });
        self.registration.listeners = listeners.collect();
        self.registration.previous_broker_epoch = previous_epoch;
        self.registration.log_dirs = directories;
        self.waiter = Some(from);
        self.has_unreported_change = false;
        self.next_request_at = now;
        self.begin_registering(now);
    }

    /// Reports the state of the log directories in an immediate heartbeat.
    pub(crate) fn set_directories(
        &mut self,
        failed: Vec<Uuid>,
        cordoned: Vec<Uuid>,
        wants_fence: bool,
    ) {
        self.has_full_directory = wants_fence;
        self.failed_directories = failed;
        self.cordoned_directories = cordoned;
        self.has_unreported_change = true;
    }

    /// Sends a page in an immediate heartbeat. If it is lost, the controller asks again.
    pub(crate) fn send_page(&mut self, page: Page) {
        (self.page, self.next_request_at) = (Some(page), Instant::ZERO);
        self.has_unreported_change = true;
    }

    /// Unless no health reports are wanted: the mode, and when the controller last confirmed it.
    pub(crate) fn demotion_mode(&self) -> Option<(DemotionMode, Instant)> {
        let is_serving = matches!(self.state, State::Running | State::Stopping);
        Some(self.demotion_mode).filter(|it| it.0 != DemotionMode::Off && is_serving)
    }

    /// Whether the last accepted heartbeat's response has asked for no health reports.
    pub(crate) fn is_demotion_off(&self) -> bool {
        self.demotion_mode.0 == DemotionMode::Off
    }

    pub(crate) fn confirmation(&self) -> Confirmation {
        self.confirmation
    }

    /// What the controller has said about this broker's leaders, unless `image` shows it too.
    pub(crate) fn deposition(&self, image: &Image) -> Option<&Arc<Deposition>> {
        self.deposition.as_ref().filter(|it| image.provenance().last_offset < it.offset)
    }

    /// Sends a report at once, unless the operator has chosen the heartbeat interval.
    pub(crate) fn set_health(&mut self, now: Instant, report: HealthReport) {
        self.health = report;
        if self.is_idle && self.sends_each_report() {
            self.next_request_at = now;
        }
    }

    /// The controller's instructions in the last heartbeat response, once.
    pub(crate) fn take_instructions(&mut self) -> Option<Instructions> {
        self.instructions.take()
    }

    /// A broker that cannot apply metadata asks to be fenced, because it would not learn that it
    /// was elected or deposed.
    pub(crate) fn set_stalled(&mut self, is_stalled: bool) {
        if std::mem::replace(&mut self.is_stalled, is_stalled) == is_stalled {
            return;
        }
        self.has_unreported_change = true;
        self.events.push_back(LifecycleEvent::Changed);
        match is_stalled {
            true => tracing::error!("the metadata log is stalled; check its disk"),
            false => tracing::info!("the metadata log advances again"),
        }
    }

    /// Whether the controller has moved this broker's partitions, and its metadata cannot show it.
    pub(crate) fn has_obsolete_metadata(&self) -> bool {
        self.is_stalled && self.is_fenced
    }

    /// The heartbeat connection was lost, or the controller has changed. An immediate heartbeat
    /// shows that this process has not exited.
    pub(crate) fn on_disconnected(&mut self, now: Instant) {
        if self.is_idle {
            self.next_request_at = now;
        }
    }

    /// Starts controlled shutdown. `from` gets a reply when the broker may stop. Shutdown does not
    /// wait for space on the metadata log's disk.
    pub(crate) fn shut_down(&mut self, now: Instant, from: Requester, is_disk_full: bool) {
        let needs_approval = self.valid_epoch().is_some() && !is_disk_full;
        if needs_approval {
            self.report_ready();
        }
        self.waiter = Some(from);
        if !needs_approval {
            return self.leave(now);
        }
        if !self.config.simple.controlled_shutdown_enable {
            tracing::info!(
                "controlled shutdown is disabled: leaders move once the broker is fenced"
            );
            return self.leave(now);
        }
        self.state = State::Stopping;
        self.deadline = Some(now + self.session_timeout());
        self.next_request_at = now;
    }

    /// The request to send, if one is due. `image` is the last published one.
    pub(crate) fn poll(
        &mut self,
        now: Instant,
        image: Option<&Image>,
    ) -> Option<ControllerRequest> {
        let offset = image.map_or(-1, |image| image.provenance().last_offset.0);
        // The broker can be unfenced as soon as it has replayed its own registration.
        let is_urgent = self.epoch.is_some_and(|epoch| {
            self.has_unreported_change
                || self.log_reporter.is_urgent()
                || (self.reported_offset < epoch && offset >= epoch)
        });
        if !self.may_send() || (now < self.next_request_at && !is_urgent) {
            return None;
        }
        self.is_in_flight = true;
        self.is_idle = false;
        let Some(broker_epoch) = self.epoch else {
            if let Some(image) = image {
                self.log_reporter.on_registering(&self.registration, image);
            }
            let request =
                ControllerRequest::new(Purpose::RegisterBroker, self.registration.clone());
            return Some(request.with_timeout(self.request_timeout()));
        };
        (self.reported_offset, self.sent_at) = (offset, now);
        let registered = image.and_then(|it| it.broker(self.config.node_id));
        self.is_epoch_gone =
            offset >= broker_epoch && registered.is_none_or(|it| it.epoch != broker_epoch);
        self.has_unreported_change = false;
        let can_cordon = image.is_some_and(|it| it.metadata_version().has_cordoned_directories());
        let mut heartbeat = BrokerHeartbeatRequest {
            broker_id: self.config.node_id.0,
            broker_epoch,
            current_metadata_offset: offset,
            want_shut_down: self.state == State::Stopping,
            offline_log_dirs: self.failed_directories.clone(),
            cordoned_log_dirs: can_cordon.then(|| self.cordoned_directories.clone()),
            ..BrokerHeartbeatRequest::default()
        };
        if let Some(page) = self.page.take() {
            page.write(&mut heartbeat.unknown_tags);
        }
        self.log_reporter.write(&mut heartbeat.unknown_tags);
        if let Some(image) = image {
            self.damage_reporter.write(self.config.node_id, image, &mut heartbeat.unknown_tags);
            controller::report_static_defaults(&self.config, image, &mut heartbeat);
        }
        heartbeat.want_fence =
            self.is_stalled || self.has_full_directory || !self.damage_reporter.may_be_unfenced();
        self.health.is_stopping = self.node_stop != NodeStop::NotRequested;
        self.health.interval =
            if self.sends_each_report() { REPORT_INTERVAL } else { self.heartbeat_interval() };
        self.health.write(&mut heartbeat.unknown_tags);
        Some(
            ControllerRequest::new(Purpose::Heartbeat, heartbeat)
                .with_timeout(self.request_timeout()),
        )
    }

    /// Times out the current state if its deadline has passed.
    pub(crate) fn check_deadline(&mut self, now: Instant, is_loading: bool, has_metadata: bool) {
        if self.deadline.take_if(|at| *at <= now).is_none() {
            return;
        }
        let reason = self.registration_error.as_deref().unwrap_or("no active controller is known");
        let message = format!(
            "The broker could not be registered within {REGISTRATION_TIMEOUT_KEY}: {reason}"
        );
        match self.state {
            // Loading a long log is progress.
            State::Starting if is_loading => self.start(now),
            State::Starting if !has_metadata && self.node_stop == NodeStop::NotRequested => {
                self.events.push_back(LifecycleEvent::Failed(message));
            }
            State::Registering => self.fail_registration(message),
            State::Stopping => {
                tracing::warn!("controlled shutdown timed out; shutting down without approval");
                self.leave(now);
            }
            State::Starting | State::Running | State::Unregistered | State::Stopped => {}
        }
    }

    pub(crate) fn on_registration_response(
        &mut self,
        now: Instant,
        response: Result<PeerResponse, PeerError>,
    ) {
        self.complete(&response);
        self.next_request_at = now + RETRY_BACKOFF;
        let response = match response.map(|it| it.decode::<BrokerRegistrationRequest>()) {
            Ok(Ok(response)) => response,
            Ok(Err(error)) => return self.on_rejected(now, error.to_string()),
            Err(error) => return self.on_unavailable(error.to_string()),
        };
        let reason = response.error_code;
        match response.error_code {
            ErrorCode::NONE => self.on_registered(now, response.broker_epoch),
            // The session of this broker's previous process may not have expired yet.
            ErrorCode::DUPLICATE_BROKER_REGISTRATION => {
                self.on_rejected(now, format!(
                    "{reason}. Unless this broker has just restarted, stop the other process or \
                     give this one a unique node.id."
                ));
            }
            // Raft has found this cluster's leader, so a stale name has led to another cluster.
            ErrorCode::INCONSISTENT_CLUSTER_ID | ErrorCode::UNKNOWN_SERVER_ERROR => {
                self.on_rejected(now, reason.to_string());
            }
            ErrorCode::NOT_CONTROLLER | ErrorCode::REQUEST_TIMED_OUT => {
                self.on_unavailable(reason.to_string());
            }
            _ => self.fail_registration(format!("The broker cannot be registered: {reason}")),
        }
    }

    pub(crate) fn on_heartbeat_response(
        &mut self,
        now: Instant,
        response: Result<PeerResponse, PeerError>,
    ) {
        self.complete(&response);
        let is_stopping = self.state == State::Stopping;
        let backoff = if is_stopping { SHUTDOWN_HEARTBEAT_INTERVAL } else { RETRY_BACKOFF };
        self.next_request_at = now + backoff;
        let Ok(Ok(response)) = response.map(|it| it.decode::<BrokerHeartbeatRequest>()) else {
            return tracing::debug!("broker heartbeat failed");
        };
        let previous_error = std::mem::replace(&mut self.heartbeat_error, response.error_code);
        match response.error_code {
            ErrorCode::NONE if previous_error == ErrorCode::NONE => {}
            ErrorCode::NONE => tracing::info!("broker heartbeats are accepted again"),
            // It has not served anything under the old epoch.
            ErrorCode::STALE_BROKER_EPOCH if self.waiter.is_some() && !is_stopping => {
                return self.begin_registering(now);
            }
            // Without that evidence, the response may be from another cluster's controller.
            ErrorCode::STALE_BROKER_EPOCH if self.is_epoch_gone => {
                return self.on_unregistered(now);
            }
            error if error == previous_error => return,
            error => return tracing::info!(%error, "broker heartbeat was rejected"),
        }
        self.has_unreported_change |= self.damage_reporter.on_accepted();
        self.log_reporter.on_response(&response.unknown_tags, self.epoch);
        self.deposition = Deposition::read(&response.unknown_tags).map(Arc::new);
        let offset = DecidedOffset::read(&response.unknown_tags).map(|it| it.0);
        self.confirmation = Confirmation { at: self.sent_at, offset };
        self.demotion_mode = (DemotionMode::read(&response.unknown_tags), now);
        if self.demotion_mode.0 == DemotionMode::Off {
            let HealthReport { lag_time, min_isr, .. } = self.health;
            self.health = HealthReport { lag_time, min_isr, ..HealthReport::default() };
        }
        if response.is_fenced != self.is_fenced {
            self.is_fenced = response.is_fenced;
            if self.is_stalled {
                self.events.push_back(LifecycleEvent::Changed);
            }
            match response.is_fenced {
                true if is_stopping => tracing::info!("controlled shutdown approved"),
                true => tracing::warn!("the broker is fenced and cannot lead partitions"),
                false => tracing::info!("the broker is unfenced"),
            }
        }
        if !response.is_fenced {
            self.report_ready();
        }
        if !is_stopping {
            self.instructions = Some(Instructions::read(&response.unknown_tags));
            self.is_idle = true;
            self.next_request_at = now + self.heartbeat_interval();
        } else if response.should_shut_down {
            self.leave(now);
        } else {
            self.deadline = Some(now + self.session_timeout());
        }
    }

    /// Starts the node's shutdown, which waits for the broker's.
    pub(crate) fn on_node_stopping(&mut self, now: Instant) {
        if self.node_stop == NodeStop::NotRequested {
            let timeout = self.epoch.map_or(UNREGISTERED_NODE_STOP_TIMEOUT, |_| NODE_STOP_TIMEOUT);
            self.node_stop = NodeStop::Requested { deadline: now + timeout };
        }
    }

    /// Returns true once, when a stopping node should close the metadata log. `is_drained` means
    /// that no response is worth waiting for.
    pub(crate) fn poll_node_stop(&mut self, now: Instant, image: &Image, is_drained: bool) -> bool {
        let NodeStop::Requested { deadline } = self.node_stop else { return false };
        let is_late = deadline <= now;
        let is_done = self.has_left && is_drained && !self.should_linger(image);
        if !is_done && !is_late {
            return false;
        }
        if is_late && self.epoch.is_some() {
            tracing::warn!("broker shutdown timed out; closing the metadata log");
            if self.state == State::Stopping {
                self.leave(now);
            }
        }
        self.node_stop = NodeStop::Approved;
        true
    }

    /// Whether another broker still needs the quorum to finish its controlled shutdown. When all
    /// nodes stop at once, the last would otherwise wait out its session timeout.
    fn should_linger(&self, image: &Image) -> bool {
        let mut others = image.alive_brokers().filter(|broker| broker.id != self.config.node_id);
        self.deadline.is_some() && others.any(|broker| broker.in_controlled_shutdown)
    }

    fn sends_each_report(&self) -> bool {
        self.demotion_mode().is_some() && !self.config.is_set("broker.heartbeat.interval.ms")
    }

    fn may_send(&self) -> bool {
        !self.is_in_flight
            && matches!(self.state, State::Registering | State::Running | State::Stopping)
    }

    fn begin_registering(&mut self, now: Instant) {
        self.state = State::Registering;
        self.epoch = None;
        self.deadline = self.is_wait_limited.then(|| now + self.registration_timeout());
    }

    fn complete(&mut self, response: &Result<PeerResponse, PeerError>) {
        self.is_in_flight = false;
        match response {
            Ok(_) => self.timeouts = 0,
            Err(PeerError::TimedOut) => self.timeouts = self.timeouts.saturating_add(1),
            Err(_) => {}
        }
    }

    fn on_rejected(&mut self, now: Instant, reason: String) {
        if self.state == State::Registering {
            self.deadline = self.deadline.or(Some(now + self.registration_timeout()));
        }
        self.log_retry(reason);
    }

    fn on_unavailable(&mut self, reason: String) {
        self.await_quorum();
        self.log_retry(reason);
    }

    fn on_registered(&mut self, now: Instant, epoch: i64) {
        tracing::info!(epoch, "the broker is registered");
        self.registration_error = None;
        self.epoch = Some(epoch);
        self.deadline = None;
        self.reported_offset = -1;
        self.damage_reporter.on_registered();
        self.next_request_at = now + self.heartbeat_interval();
        if self.state == State::Registering {
            self.state = State::Running;
        }
        self.events.push_back(LifecycleEvent::Changed);
    }

    /// Logs a registration failure unless it repeats the previous one.
    fn log_retry(&mut self, reason: String) {
        if self.registration_error.as_ref() != Some(&reason) {
            tracing::info!(reason, "the broker is not registered yet");
            self.registration_error = Some(reason);
        }
    }

    fn fail_registration(&mut self, message: String) {
        self.state = State::Stopped;
        self.reply(QuorumReply::BrokerReady(Err(message)));
    }

    fn on_unregistered(&mut self, now: Instant) {
        if self.state == State::Stopping {
            self.leave(now);
        } else {
            tracing::warn!("this broker was unregistered; restart it to rejoin the cluster");
            self.state = State::Unregistered;
            self.events.push_back(LifecycleEvent::Changed);
        }
    }

    fn report_ready(&mut self) {
        if let (State::Running, Some(epoch)) = (self.state, self.epoch) {
            self.reply(QuorumReply::BrokerReady(Ok(epoch)));
        }
    }

    fn leave(&mut self, now: Instant) {
        self.state = State::Stopped;
        self.has_left = true;
        self.deadline = self.config.roles.controller.then(|| now + LINGER_MAX);
        self.reply(QuorumReply::BrokerStopping);
    }

    fn reply(&mut self, reply: QuorumReply) {
        self.events.extend(self.waiter.take().map(|to| LifecycleEvent::Reply(to, reply)));
    }

    /// Leaves time to replace a silent connection within the session. A fenced broker has no
    /// session to lose and needs the response, so it adapts to a controller that commits slowly.
    fn request_timeout(&self) -> Duration {
        let timeout = self.heartbeat_interval().max(REQUEST_TIMEOUT_MIN);
        let doublings = if self.is_fenced { self.timeouts.min(TIMEOUT_DOUBLINGS_MAX) } else { 0 };
        timeout.min(self.session_timeout() / 3) * (1 << doublings)
    }

    fn registration_timeout(&self) -> Duration {
        positive_millis(self.config.simple.initial_broker_registration_timeout_ms)
    }

    fn session_timeout(&self) -> Duration {
        positive_millis(self.config.simple.broker_session_timeout_ms)
    }

    fn heartbeat_interval(&self) -> Duration {
        positive_millis(self.config.simple.broker_heartbeat_interval_ms)
    }
}

/// Kafka accepts any value for these settings, but zero would make the shard spin.
fn positive_millis(ms: i32) -> Duration {
    millis(ms.max(1))
}
