//! The life of this node's broker, as it tells the active controller (`BrokerLifecycleManager`),
//! and the end of the shard.
//!
//! The broker registers when its data shards are ready, says every
//! `broker.heartbeat.interval.ms` that it is there and up to where it has read the metadata log,
//! and asks to go before it stops, unless `controlled.shutdown.enable` is false. It sends the same
//! requests whether this node is the active controller or another one is.
//!
//! | state | asks | goes on |
//! |---|---|---|
//! | starting | nothing | when the data shards have their logs and listeners |
//! | registering | to be registered | with its epoch; it asks again until it has one |
//! | running | to be unfenced, then nothing but to be there | when it is to stop |
//! | out | nothing | when it is to stop |
//! | stopping | to go down | when nothing is led by it any more |
//! | stopped | nothing | |
//!
//! A broker whose epoch the controller does not know any more was unregistered: it is out until it
//! is started again. One whose number another process has got meanwhile ends.

use api::Effects;
use base::{Duration, Instant, Now, Uuid};
use intercom::{Endpoint, Message, QuorumReply};
use metadata::{Image, TopicChange};
use network::{PeerError, PeerResponse};
use protocol::broker_registration_request::{Feature, Listener};
use protocol::{BrokerHeartbeatRequest, BrokerRegistrationRequest, ErrorCode};

use crate::peers::Errand;
use crate::shard::{Asker, BrokerLife, BrokerState, Quorum, Stage};

/// How soon something is asked again that was not answered, or not granted.
const AGAIN_AFTER: Duration = Duration::from_millis(100);
/// How soon a broker asks again to be registered whose number another process has.
const TAKEN_AGAIN_AFTER: Duration = Duration::from_secs(1);
/// What to do about that.
const TAKEN_ADVICE: &str = " If no earlier process of it has just ended, stop the one that runs, \
                            or give this one a node.id of its own.";
/// How soon a broker that is to stop asks again whether it may.
const MAY_GO_AFTER: Duration = Duration::from_millis(20);
/// How long a controller outlasts its own broker while other brokers are in controlled shutdown.
const LINGER_MAX: Duration = Duration::from_secs(1);

impl Quorum {
    /// The data shards have their logs and listeners.
    pub(crate) fn broker_ready(
        &mut self,
        now: Now,
        from: Asker,
        registration: BrokerRegistrationRequest,
    ) {
        self.broker = BrokerLife {
            state: BrokerState::Registering,
            registration,
            waits: Some(from),
            is_fenced: true,
            told_offset: -1,
            failed_directories: std::mem::take(&mut self.broker.failed_directories),
            cordoned_directories: std::mem::take(&mut self.broker.cordoned_directories),
            next_at: now.mono,
            give_up_at: Some(now.mono + self.registration_patience()),
            ..BrokerLife::default()
        };
    }

    /// The node starts, and may have a broker, which waits for the metadata first.
    pub(crate) fn begin_life(&mut self, now: Now) {
        let has_broker = self.params.config.roles.broker;
        self.broker.give_up_at = has_broker.then(|| now.mono + self.registration_patience());
    }

    /// Log directories have failed or are cordoned: the next heartbeat, which is due now, says so.
    pub(crate) fn directories_changed(&mut self, failed: Vec<Uuid>, cordoned: Vec<Uuid>) {
        self.broker.failed_directories = failed;
        self.broker.cordoned_directories = cordoned;
        self.broker.has_news = true;
    }

    /// Chooses log directories for the broker's new replicas before `image` is published.
    pub(crate) fn place_new_replicas(&mut self, image: &Image, changes: &[TopicChange]) {
        let (node, broker) = (self.node(), &self.broker);
        let mut usable = match image.broker(node) {
            // The data shards have not reported their directories yet.
            Some(previous) if broker.state == BrokerState::Starting => previous.directories.clone(),
            _ => broker.registration.log_dirs.clone(),
        };
        usable.retain(|id| {
            !broker.failed_directories.contains(id) && !broker.cordoned_directories.contains(id)
        });
        self.owners.choose_directories(image, changes, node, &usable);
    }

    /// The broker is to stop, and asks for leave.
    pub(crate) fn broker_stopping(
        &mut self,
        now: Now,
        from: Asker,
        effects: &mut Effects<Message>,
    ) {
        let is_counted_on = self.broker.epoch.is_some() && self.broker.state != BrokerState::Out;
        if !is_counted_on || self.store.is_full() {
            // Nobody counts on it, or nothing can be decided and nobody waits for space to stop.
            return self.broker_may_go(now, from, effects);
        }
        self.tell_epoch(now, effects);
        if !self.params.config.simple.controlled_shutdown_enable {
            tracing::info!(
                "controlled shutdown is disabled: leaders move when the session expires"
            );
            return self.broker_may_go(now, from, effects);
        }
        self.broker.give_up_at = Some(now.mono + self.session_timeout());
        self.broker.state = BrokerState::Stopping;
        self.broker.waits = Some(from);
        self.broker.next_at = now.mono;
    }

    fn broker_may_go(&mut self, now: Now, from: Asker, effects: &mut Effects<Message>) {
        (self.broker.state, self.broker.waits) = (BrokerState::Stopped, None);
        self.life.broker_stops = true;
        self.broker.give_up_at = self.params.config.roles.controller.then(|| now.mono + LINGER_MAX);
        self.reply(now, from, QuorumReply::BrokerStopping, effects);
    }

    /// Tells the active controller what is due.
    pub(crate) fn live(&mut self, now: Now, effects: &mut Effects<Message>) {
        if self.broker.give_up_at.is_some_and(|at| at <= now.mono) {
            return self.give_up(now, effects);
        }
        let state = self.broker.state;
        if self.broker.is_asked || !state.speaks() {
            return;
        }
        // As soon as it has seen its own registration it can be unfenced.
        let image = self.published.as_deref();
        let has_read = image.map_or(-1, |image| image.provenance().last_offset.0);
        let is_news = |epoch| self.broker.told_offset < epoch && has_read >= epoch;
        let is_due = self.broker.next_at <= now.mono
            || self.broker.epoch.is_some_and(|epoch| self.broker.has_news || is_news(epoch));
        if !is_due || !self.can_ask_active() {
            return;
        }
        self.broker.is_asked = true;
        self.broker.told_offset = has_read;
        let Some(epoch) = self.broker.epoch else {
            let question = (Errand::RegisterBroker, self.broker.registration.clone());
            return self.ask_active(now, question, effects);
        };
        self.broker.has_news = false;
        let can_be_cordoned = self.timeline.stable().metadata_version().has_cordoned_directories();
        let beat = BrokerHeartbeatRequest {
            broker_id: self.node().0,
            broker_epoch: epoch,
            current_metadata_offset: has_read,
            want_shut_down: state == BrokerState::Stopping,
            offline_log_dirs: self.broker.failed_directories.clone(),
            cordoned_log_dirs: can_be_cordoned.then(|| self.broker.cordoned_directories.clone()),
            ..BrokerHeartbeatRequest::default()
        };
        self.ask_active(now, (Errand::Heartbeat, beat), effects);
    }

    /// Nobody has said for too long what the broker waits for.
    fn give_up(&mut self, now: Now, effects: &mut Effects<Message>) {
        self.broker.give_up_at = None;
        let reason = self.broker.refusal.as_deref().unwrap_or("no active controller is known");
        let sentence = format!(
            "The broker could not be registered within initial.broker.registration.timeout.ms: \
             {reason}"
        );
        match self.broker.state {
            // Whoever reads a long log has no need of others.
            BrokerState::Starting if matches!(self.stage, Stage::Loading(_)) => {
                self.begin_life(now);
            }
            BrokerState::Starting if self.published.is_none() && self.life.stop_at.is_none() => {
                self.fail(sentence, effects);
            }
            BrokerState::Registering => self.refuse_broker(now, &sentence, effects),
            BrokerState::Stopping => {
                tracing::warn!("controlled shutdown timed out; shutting down without approval");
                if let Some(from) = self.broker.waits.take() {
                    self.broker_may_go(now, from, effects);
                }
            }
            BrokerState::Starting
            | BrokerState::Running
            | BrokerState::Out
            | BrokerState::Stopped => {}
        }
    }

    /// The active controller has answered a registration.
    pub(crate) fn broker_registered(
        &mut self,
        now: Now,
        answer: Result<PeerResponse, PeerError>,
        effects: &mut Effects<Message>,
    ) {
        self.broker.is_asked = false;
        self.broker.next_at = now.mono + AGAIN_AFTER;
        let response = answer.map_err(|why| why.to_string()).and_then(|answer| {
            let response = answer.decode::<BrokerRegistrationRequest>();
            response.map_err(|error| error.to_string())
        });
        let epoch = match response {
            Ok(response) if response.error_code == ErrorCode::NONE => response.broker_epoch,
            Ok(response) => {
                let reason = response.error_code.message();
                // It may be that an earlier process of this broker is still counted on.
                if !is_passing(response.error_code) {
                    let sentence = format!("The broker cannot be registered: {reason}");
                    return self.refuse_broker(now, &sentence, effects);
                }
                let is_taken = response.error_code == ErrorCode::DUPLICATE_BROKER_REGISTRATION;
                if is_taken {
                    self.broker.next_at = now.mono + TAKEN_AGAIN_AFTER;
                }
                let advice = match is_taken {
                    true => TAKEN_ADVICE,
                    false => "",
                };
                return self.registers_later(format!("{reason}{advice}"));
            }
            Err(reason) => return self.registers_later(reason),
        };
        self.broker.refusal = None;
        tracing::info!(epoch, "the broker is registered");
        let interval = self.heartbeat_interval();
        let broker = &mut self.broker;
        broker.epoch = Some(epoch);
        broker.give_up_at = None;
        broker.told_offset = -1;
        broker.next_at = now.mono + interval;
        if broker.state == BrokerState::Registering {
            broker.state = BrokerState::Running;
        }
        self.post_image(effects);
    }

    /// Says why the broker is not registered yet, once for each reason.
    fn registers_later(&mut self, reason: String) {
        if self.broker.refusal.as_ref() != Some(&reason) {
            tracing::info!("the broker is not registered yet: {reason}");
            self.broker.refusal = Some(reason);
        }
    }

    fn refuse_broker(&mut self, now: Now, sentence: &str, effects: &mut Effects<Message>) {
        self.broker.state = BrokerState::Stopped;
        if let Some(from) = self.broker.waits.take() {
            let reply = QuorumReply::BrokerReady(Err(sentence.to_owned()));
            self.reply(now, from, reply, effects);
        }
    }

    /// The active controller has answered a heartbeat.
    pub(crate) fn broker_heard(
        &mut self,
        now: Now,
        answer: Result<PeerResponse, PeerError>,
        effects: &mut Effects<Message>,
    ) {
        self.broker.is_asked = false;
        let is_stopping = self.broker.state == BrokerState::Stopping;
        let again_after = if is_stopping { MAY_GO_AFTER } else { AGAIN_AFTER };
        self.broker.next_at = now.mono + again_after;
        let Some(Ok(response)) =
            answer.ok().map(|answer| answer.decode::<BrokerHeartbeatRequest>())
        else {
            return tracing::debug!("a heartbeat was not answered");
        };
        match response.error_code {
            ErrorCode::NONE => {}
            ErrorCode::STALE_BROKER_EPOCH => return self.broker_is_out(now, effects),
            code => return tracing::info!("a heartbeat was refused: {}", code.message()),
        }
        if response.is_fenced != self.broker.is_fenced {
            self.broker.is_fenced = response.is_fenced;
            match response.is_fenced {
                true if !is_stopping => {
                    tracing::warn!("the broker is fenced: it leads no partition");
                }
                true => tracing::info!("the broker is fenced, and may go"),
                false => tracing::info!("the broker is unfenced"),
            }
        }
        if !response.is_fenced {
            self.tell_epoch(now, effects);
        }
        if is_stopping {
            self.broker.give_up_at = Some(now.mono + self.session_timeout());
        }
        if !is_stopping {
            self.broker.next_at = now.mono + self.heartbeat_interval();
        } else if response.should_shut_down
            && let Some(from) = self.broker.waits.take()
        {
            self.broker_may_go(now, from, effects);
        }
    }

    /// The controller does not count on this broker any more. Nobody asked it to come back.
    fn broker_is_out(&mut self, now: Now, effects: &mut Effects<Message>) {
        match (self.broker.state, self.broker.waits) {
            (BrokerState::Stopping, Some(from)) => return self.broker_may_go(now, from, effects),
            // It has not begun to serve yet, and asks once more.
            (_, Some(_)) => {
                (self.broker.state, self.broker.epoch) = (BrokerState::Registering, None);
                self.broker.give_up_at = Some(now.mono + self.registration_patience());
                return;
            }
            (_, None) => {}
        }
        tracing::warn!(
            "this broker was unregistered: it takes no part in the cluster until its next start"
        );
        self.broker.state = BrokerState::Out;
        self.post_image(effects);
    }

    /// Whether another process was registered with this broker's number after this one began to
    /// serve.
    pub(crate) fn is_replaced(&self, image: &Image) -> bool {
        let known = image.broker(self.node()).filter(|_| self.broker.waits.is_none());
        let known = known.filter(|known| known.incarnation != self.life.broker_incarnation);
        self.broker.epoch.zip(known).is_some_and(|(epoch, known)| known.epoch > epoch)
    }

    /// Tells the data shards that the broker is registered, if they wait for that.
    fn tell_epoch(&mut self, now: Now, effects: &mut Effects<Message>) {
        if let (BrokerState::Running, Some(epoch)) = (self.broker.state, self.broker.epoch)
            && let Some(from) = self.broker.waits.take()
        {
            self.reply(now, from, QuorumReply::BrokerReady(Ok(epoch)), effects);
        }
    }

    /// How long the broker waits for the metadata, and then for its registration.
    fn registration_patience(&self) -> Duration {
        of_ms(self.params.config.simple.initial_broker_registration_timeout_ms)
    }

    /// After how much silence controllers fence a broker.
    fn session_timeout(&self) -> Duration {
        of_ms(self.params.config.simple.broker_session_timeout_ms)
    }

    fn heartbeat_interval(&self) -> Duration {
        of_ms(self.params.config.simple.broker_heartbeat_interval_ms)
    }

    pub(crate) fn registration(
        &self,
        endpoints: &[Endpoint],
        previous_broker_epoch: i64,
        log_dirs: Vec<Uuid>,
    ) -> BrokerRegistrationRequest {
        let listeners = endpoints.iter().map(|endpoint| Listener {
            name: (&*endpoint.name).into(),
            host: (&*endpoint.host).into(),
            port: endpoint.port,
            security_protocol: endpoint.security_protocol.0,
            ..Listener::default()
        });
        let supported = metadata::supported_features().into_iter().map(|(name, range)| Feature {
            name: name.into(),
            min_supported_version: range.min,
            max_supported_version: range.max,
            ..Feature::default()
        });
        let rack = self.params.config.simple.broker_rack.as_deref().map(Into::into);
        BrokerRegistrationRequest {
            broker_id: self.node().0,
            cluster_id: self.controller.cluster_id.as_str().into(),
            incarnation_id: self.life.broker_incarnation,
            listeners: listeners.collect(),
            features: supported.collect(),
            rack,
            log_dirs,
            previous_broker_epoch,
            ..BrokerRegistrationRequest::default()
        }
    }

    /// Whether another broker still needs the quorum to finish its controlled shutdown. When all
    /// nodes stop at once, the last would otherwise wait out its session timeout.
    fn lingers(&self) -> bool {
        let mut brokers = self.timeline.applied().alive_brokers();
        self.broker.give_up_at.is_some()
            && brokers.any(|broker| broker.in_controlled_shutdown && broker.id != self.node())
    }

    /// Closes the log once the broker is gone, or its time is up.
    pub(crate) fn stop_when_due(&mut self, now: Now, effects: &mut Effects<Message>) {
        let Some(stop_at) = self.life.stop_at else { return };
        let is_answered = self.life.broker_stops
            && !self.lingers()
            && (!self.has_pending() || self.store.is_full());
        let is_late = stop_at <= now.mono;
        if !(is_answered || is_late) || matches!(self.stage, Stage::Closing | Stage::Over) {
            return;
        }
        if is_late && self.broker.epoch.is_some() {
            tracing::warn!("the quorum stops before its broker has");
            if let (BrokerState::Stopping, Some(from)) = (self.broker.state, self.broker.waits) {
                self.broker_may_go(now, from, effects);
            }
        }
        self.clients.close(now, effects);
        self.raft.resign(now, &mut self.outputs);
        self.act(now, effects);
        self.stage = Stage::Closing;
        self.life.stop_at = Some(Instant::FAR_FUTURE);
        self.close_store(now, effects);
    }
}

/// A time of the settings. Kafka takes any number; with none above 0 the shard would never rest.
fn of_ms(ms: i32) -> Duration {
    Duration::from_millis(u64::try_from(ms).unwrap_or(0).max(1))
}

/// Whether a registration that was refused for this may be granted later.
fn is_passing(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::DUPLICATE_BROKER_REGISTRATION
            | ErrorCode::NOT_CONTROLLER
            | ErrorCode::REQUEST_TIMED_OUT
            | ErrorCode::UNKNOWN_SERVER_ERROR
    )
}
