//! The quorum shard's state machine, which routes events between the components.

#[cfg(test)]
mod tests;

use std::sync::Arc;

use base::{Instant, Now, ShardId, Uuid, millis};
use io_api::{Effect, Effects, Event, Machine, SocketId};
use network::{PeerError, PeerResponse};
use protocol::RequestFrame;
use recording::Archivist;
use shard_messages::{Message, QuorumReply, QuorumRequest, Reply, Request};
use telemetry::{ControllerReport, QuorumReport, Schedule};

use crate::active::ActiveController;
use crate::channel::disk_usage::DiskUsage;
use crate::channel::forwarding;
use crate::channel::lifecycle::{BrokerLifecycle, LifecycleEvent};
use crate::channel::queue::RequestQueue;
use crate::channel::registration::ControllerRegistration;
use crate::exit_detector::ExitDetector;
use crate::handlers::{self, Destination, Handlers};
use crate::health::{HealthMonitor, ListenerProbes, Situation};
use crate::listeners::Listeners;
use crate::params::{QuorumParams, allows_tiering};
use crate::publisher::Publisher;
use crate::raft_driver::peers::{ControllerPeers, PeerUpdate};
use crate::raft_driver::{RaftDriver, RaftEvent, wire};
use crate::report::{self, Rejoining};
use crate::request::{ControllerRequest, PendingRequest, Purpose, Requester};
use crate::tls_reloader::TlsReloader;

/// The quorum shard.
#[derive(Debug)]
pub struct Quorum {
    params: controller::Params,
    listeners: Listeners,
    peers: ControllerPeers,
    driver: RaftDriver,
    handlers: Handlers,
    /// Present from activation until the driver reports the loss of leadership.
    active: Option<ActiveController>,
    exits: ExitDetector,
    queue: RequestQueue,
    broker: BrokerLifecycle,
    disk_usage: DiskUsage,
    health: HealthMonitor,
    registration: ControllerRegistration,
    publisher: Publisher,
    tls: TlsReloader,
    reports: Schedule,
    archivist: Archivist,
    rejoining: Rejoining,
}

impl Machine for Quorum {
    type Message = Message;

    fn step(&mut self, now: Now, event: Event<Message>, effects: &mut Effects<Message>) {
        if self.driver.is_stopped() {
            return;
        }
        self.driver.observe_clock(now);
        self.on_event(now, event, effects);
        self.poll_registration(now, effects);
        self.poll_peers(now, effects);
        self.poll_listeners(now, effects);
        self.poll_driver(now, effects);
        self.driver.resign_if_disk_full(now);
        self.poll_queue(now, effects);
        self.poll_broker(now, effects);
        self.complete_committed(now, effects);
        self.poll_driver(now, effects);
        self.poll_shutdown(now, effects);
    }

    fn receive_window(&self, socket: SocketId) -> usize {
        self.listeners.server().receive_window(socket)
    }

    fn on_writable(&mut self, now: Instant, socket: SocketId) {
        self.listeners.server_mut().writable(now, socket);
    }

    fn held(&self) -> Vec<(&'static str, u64)> {
        let mut held = self.listeners.server().held();
        held.push(("requests for the controller", self.queue.client_requests() as u64));
        held
    }

    fn end_of_turn(&mut self, now: Now, effects: &mut Effects<Message>) {
        if self.driver.is_stopped() {
            return;
        }
        self.driver.observe_clock(now);
        self.poll_exits(now, effects);
        self.poll_disk_usage(now, effects);
        let next_check = self.poll_health(now.mono, effects);
        self.driver.end_of_turn(now, effects);
        self.poll_driver(now, effects);
        if self.publisher.track_election(now.mono, self.driver.raft()) {
            self.post(effects);
        }
        if let Some(image) = self.publisher.shared_image() {
            let published = (image, self.publisher.placement());
            self.broker.log_reporter().poll(now.mono, published, effects);
        }
        let next_collection = self.broker.collect_damage(now.mono, effects);
        self.listeners.server_mut().authenticate(now, self.publisher.image(), effects);
        self.listeners.end_of_turn(now, effects);
        if self.reports.take_due(now.mono) {
            effects.push(Effect::Report(Arc::new(self.report(now))));
        }
        if self.archivist.is_due(now.mono) {
            let (recorder, shard) = self.archivist.recorder();
            self.listeners.server_mut().record(recorder, shard, None);
            self.archivist.archive(now);
        }
        let timers = [
            Some(self.archivist.next_timer()),
            self.driver.next_timer(now.mono),
            self.stalls_at().filter(|at| *at > now.mono),
            self.listeners.next_timer(now),
            self.peers.next_timer(),
            self.reports.next_timer(now.mono),
            self.exits.next_timer(self.can_fence()),
            self.registration.next_timer(now.mono),
            self.active.as_ref().and_then(|it| it.next_timer(&self.driver)),
            self.disk_usage.next_timer(),
            next_check,
            next_collection,
            self.broker.log_reporter().next_timer(),
            self.broker.next_timer(self.is_controller_available()),
            self.queue.end_of_turn(now.mono, self.awaits_commit()),
        ];
        let at = timers.into_iter().flatten().min();
        effects.push(Effect::WakeAt(at.unwrap_or(Instant::FAR_FUTURE)));
    }
}

impl Quorum {
    /// Creates the quorum shard of a formatted node.
    pub fn new(params: QuorumParams) -> Self {
        let mut random = params.random.fork("quorum");
        Self {
            params: params.controller(),
            listeners: Listeners::new(&params, handlers::descriptors().collect()),
            peers: ControllerPeers::new(Arc::clone(&params.config), params.random.fork("peers"))
                .with_sasl(&params.sasl),
            driver: RaftDriver::new(&params),
            active: None,
            exits: ExitDetector::new(&params.config),
            queue: RequestQueue::new(params.tuning),
            broker: BrokerLifecycle::new(&params, Uuid::random(&mut random)),
            disk_usage: DiskUsage::new(&params),
            health: HealthMonitor::new(&params),
            registration: ControllerRegistration::new(&params.config, Uuid::random(&mut random)),
            handlers: Handlers::new(&params, random),
            publisher: Publisher::new(&params),
            tls: TlsReloader::new(&params.config),
            reports: Schedule::new(params.report_interval),
            archivist: Archivist::new(params.recorder.clone(), params.data_shards),
            rejoining: Rejoining::default(),
        }
    }

    fn on_event(&mut self, now: Now, event: Event<Message>, effects: &mut Effects<Message>) {
        match event {
            Event::Started => {
                self.publisher.record(now.mono, recording::Event::Started);
                self.listeners.listen(now, effects);
                self.driver.load(effects);
                self.broker.start(now.mono);
            }
            Event::File { token, outcome } if DiskUsage::owns(token) => {
                self.disk_usage.on_space(token, outcome);
            }
            Event::File { token, outcome } => self.driver.on_file(now, token, outcome, effects),
            Event::WakeUp => self.on_time(now, effects),
            Event::Stop => {
                self.publisher.record(now.mono, recording::Event::Stopping);
                self.archivist.archive(now);
                self.broker.on_node_stopping(now.mono);
            }
            Event::Mesh { from, message } => self.on_message(now, from, message, effects),
            Event::Listening { token, result } => {
                self.listeners.listening(now, token, result, effects);
            }
            Event::Resolved { result, .. } => self.listeners.resolved(now, result),
            Event::Accepted { token, socket, peer } => {
                self.listeners.accepted(now, token, socket, peer, effects);
            }
            Event::Remote(_) => unreachable!("only data shards use the object store"),
            Event::Computed { .. } => unreachable!("only data shards start computations"),
            Event::Moved { .. } => unreachable!("connections move between data shards"),
            Event::Opened { socket, listener, peer, is_handshaking } => {
                let server = self.listeners.server_mut();
                server.opened(now.mono, socket, listener, peer, is_handshaking);
            }
            Event::Received { socket, bytes } => {
                if !self.peers.connections().on_received(now.mono, socket, bytes.clone(), effects) {
                    self.listeners.server_mut().received(now.mono, socket, bytes);
                }
            }
            Event::Sent { socket, bytes } => {
                self.listeners.server_mut().sent(now.mono, socket, bytes)
            }
            Event::Closed { socket, reason } => {
                self.exits.on_closed(now.mono, socket);
                self.peers.connections().on_closed(now.mono, socket, &reason, effects);
                for (id, ()) in self.listeners.server_mut().closed(now.mono, socket) {
                    self.queue.cancel(Requester::Client(id));
                    if self.driver.cancel(Requester::Client(id)) {
                        self.listeners.drop_hold(id);
                    }
                }
            }
            Event::Secured { socket, principal } => {
                self.listeners.server_mut().secured(now.mono, socket, principal.as_deref())
            }
            Event::TlsConfigured { result, .. } => self.tls.on_configured(result, effects),
            Event::Connected { token, result } if ExitDetector::is_probe(token) => {
                self.exits.on_probed(now.mono, token, result, effects);
            }
            Event::Connected { token, result } if ListenerProbes::owns(token) => {
                self.health.probes().on_connected(token, &result, effects);
            }
            Event::Connected { token, result } => {
                self.peers.connections().on_connected(now.mono, token, result, effects);
            }
        }
    }

    fn on_time(&mut self, now: Now, effects: &mut Effects<Message>) {
        self.driver.on_store_timer(now, effects);
        if let Some(active) = &mut self.active {
            active.run_periodic_tasks(now, &self.params, &mut self.driver);
        }
        self.driver.tick(now);
        self.expire_requests(now, effects);
        self.listeners.on_time(now, effects);
        self.peers.connections().on_time(now.mono, effects);
    }

    fn on_message(
        &mut self,
        now: Now,
        shard: ShardId,
        message: Message,
        effects: &mut Effects<Message>,
    ) {
        match message {
            Message::Request { id, body: Request::Quorum(body) } => {
                self.on_shard_request(now, Requester::Shard { shard, id }, body, effects);
            }
            Message::Request { id, body: Request::Expire } => {
                self.queue.cancel(Requester::Shard { shard, id });
            }
            Message::Request { body: Request::ShardMove(notice), .. } => {
                if self.publisher.on_move(now.mono, &notice, effects) {
                    self.post(effects);
                }
            }
            Message::Settled(offset) => {
                if self.publisher.on_settled(shard, offset) {
                    self.post(effects);
                }
            }
            Message::Reply { body: Reply::LogSizes(sizes), .. } => self.disk_usage.on_sizes(sizes),
            Message::Reply { body: Reply::LogReports(reports), .. } => {
                self.broker.log_reporter().on_reply(shard, *reports);
            }
            Message::Reply { body: Reply::Damage(report), .. } => {
                self.broker.on_damage(shard, report.map(|it| *it).unwrap_or_default());
            }
            Message::Reply { body: Reply::Health(it), .. } => self.health.on_reply(shard, *it),
            Message::Reply { body: Reply::MoveReplicas(_), .. } => {}
            other => base::unexpected(&other),
        }
    }

    fn on_shard_request(
        &mut self,
        now: Now,
        from: Requester,
        body: Box<QuorumRequest>,
        effects: &mut Effects<Message>,
    ) {
        match *body {
            QuorumRequest::BrokerReady { endpoints, previous_epoch, directories } => {
                self.broker.register(now.mono, from, &endpoints, previous_epoch, directories);
            }
            QuorumRequest::DirectoriesChanged { failed, cordoned, wants_fence } => {
                self.broker.set_directories(failed, cordoned, wants_fence);
                self.reply(now, from, QuorumReply::DirectoriesChanged, effects);
            }
            QuorumRequest::BrokerStopping => {
                self.broker.shut_down(now.mono, from, self.driver.is_disk_full());
                self.route_broker_events(now, effects);
            }
            // The shard repeats it after every metadata change, so also after an upgrade.
            QuorumRequest::AssignDirectories(_)
                if self
                    .publisher
                    .image()
                    .is_some_and(|it| !it.metadata_version().has_directories()) =>
            {
                self.reply(now, from, QuorumReply::AssignDirectories(false), effects);
            }
            QuorumRequest::Api(frame, caller)
                if matches!(handlers::destination(&frame), Destination::ThisNode) =>
            {
                // The broker has authorized it.
                self.handle_locally(now, from, &frame, [&caller, &acl::Caller::node()], effects);
            }
            _ => self.queue.push(PendingRequest::internal(now.mono, from, body)),
        }
    }

    fn poll_listeners(&mut self, now: Now, effects: &mut Effects<Message>) {
        while let Some((id, frame)) = self.listeners.server_mut().next_request(now.mono, effects) {
            if let Some(response) = self.handlers.rejection(now, self.listeners.context(id), &frame)
            {
                self.listeners.respond(now, id, response, effects);
                continue;
            }
            let from = Requester::Client(id);
            match handlers::destination(&frame) {
                Destination::Raft(mut request) => {
                    let client = &self.listeners.context(id).client;
                    request.listener = Some(client.listener.clone());
                    if self.driver.is_leader() {
                        handlers::audit::log_voter_change(&frame, || client.caller());
                    }
                    self.driver.on_request(now, from, request);
                }
                Destination::Controller if self.is_active() => {
                    self.queue.push(self.listeners.hold(now, id, frame));
                }
                Destination::Controller | Destination::ThisNode => {
                    let caller = self.listeners.context(id).client.caller();
                    self.handle_locally(now, from, &frame, [&caller; 2], effects);
                }
            }
        }
    }

    /// Handles queued requests on the active controller, and forwards them on other nodes.
    fn poll_queue(&mut self, now: Now, effects: &mut Effects<Message>) {
        while self.is_controller_available()
            && !(self.is_active() && self.driver.is_congested())
            && !self.active.as_ref().is_some_and(ActiveController::has_staged)
            && (self.publisher.authorizer().is_loaded() || !self.is_active())
            && let Some(request) = self.queue.pop(now.mono)
        {
            if self.is_active() && matches!(*request.body, QuorumRequest::Api(..)) {
                self.handle_as_active(now, request, effects);
            } else {
                let (node, epoch) = (self.params.node, self.broker.last_epoch());
                let request = forwarding::start(&mut self.queue, request, node, epoch);
                self.send_to_controller(now, request, effects);
            }
            // A response without records must not wait for an unrelated commit.
            self.complete_committed(now, effects);
        }
    }

    /// Runs the request of `caller` with the permissions of `authority`.
    fn handle_locally(
        &mut self,
        now: Now,
        from: Requester,
        frame: &RequestFrame,
        [caller, authority]: [&acl::Caller; 2],
        effects: &mut Effects<Message>,
    ) {
        let has_caught_up = self.publisher.image().is_some();
        let old_levels = self.handlers.log_levels().clone();
        let response =
            self.handlers.handle_locally(now, &self.driver, has_caught_up, frame, authority);
        handlers::audit::log_levels(caller, &old_levels, self.handlers.log_levels());
        self.publish_log_levels(effects);
        self.reply(now, from, QuorumReply::Api(response), effects);
    }

    fn handle_as_active(
        &mut self,
        now: Now,
        request: PendingRequest,
        effects: &mut Effects<Message>,
    ) {
        let active = self.active.as_mut().expect("the caller checked `is_active`");
        let from = request.from;
        self.handlers.handle_as_active(now, active, &mut self.driver, request);
        if let (Some(contact), Requester::Client(id)) = (active.heartbeats().take_contact(), from) {
            let socket = self.listeners.server().context(id).map(|context| context.socket);
            self.exits.on_contact(now.mono, contact, socket);
        }
        self.publish_log_levels(effects);
    }

    fn send_to_controller(
        &mut self,
        now: Now,
        request: ControllerRequest,
        effects: &mut Effects<Message>,
    ) {
        if self.is_active() {
            self.handle_as_active(now, request.into_loopback(now.mono), effects);
        } else {
            self.peers.send_to_leader(now.mono, self.driver.raft(), request, effects);
        }
    }

    fn on_controller_response(
        &mut self,
        now: Now,
        purpose: Purpose,
        response: Result<PeerResponse, PeerError>,
        effects: &mut Effects<Message>,
    ) {
        match purpose {
            Purpose::RegisterController => self.registration.on_response(now.mono, response),
            Purpose::RegisterBroker => self.broker.on_registration_response(now.mono, response),
            Purpose::Heartbeat => self.broker.on_heartbeat_response(now.mono, response),
            Purpose::Forwarded(traffic, slot) => {
                let done = forwarding::finish(&mut self.queue, now.mono, traffic, slot, response);
                if let Some((to, reply)) = done {
                    self.reply(now, to, reply, effects);
                }
            }
        }
        self.route_broker_events(now, effects);
    }

    fn reply(
        &mut self,
        now: Now,
        to: Requester,
        reply: QuorumReply,
        effects: &mut Effects<Message>,
    ) {
        match (to, reply) {
            (Requester::Shard { shard, id }, reply) => {
                effects.reply(shard, Message::Reply { id, body: Reply::Quorum(Box::new(reply)) });
            }
            (Requester::Client(id), QuorumReply::Api(response)) => {
                self.listeners.respond(now, id, response, effects);
            }
            (Requester::Loopback { purpose, api_key, version }, QuorumReply::Api(response)) => {
                let response = response.map_err(|_| PeerError::Disconnected).map(|frame| {
                    PeerResponse::of_frame(api_key, version, &frame).expect("this node encoded it")
                });
                self.on_controller_response(now, purpose, response, effects);
            }
            (to, _) => unreachable!("{to:?} cannot receive this reply"),
        }
    }

    fn expire_requests(&mut self, now: Now, effects: &mut Effects<Message>) {
        let Some((sweep, mut expired)) = self.queue.sweep(now.mono) else { return };
        if let Some(active) = &mut self.active {
            expired.extend(active.expire(|request| sweep.ends(request)));
        }
        for request in expired {
            self.reply(now, request.from, forwarding::timeout_reply(&request.body), effects);
        }
    }

    fn poll_peers(&mut self, now: Now, effects: &mut Effects<Message>) {
        while let Some(update) = self.peers.poll(now.mono, effects) {
            match update {
                PeerUpdate::Raft { from, id, reply, clock } => {
                    self.driver.on_clock_verdict(clock);
                    self.driver.on_response(now, from, id, reply)
                }
                PeerUpdate::Controller { purpose, response } => {
                    self.on_controller_response(now, purpose, response, effects);
                }
                PeerUpdate::HeartbeatConnectionLost => self.broker.on_disconnected(now.mono),
                PeerUpdate::ConnectionRefused(peer) => {
                    self.health.on_controller_refused(now.mono);
                    if let raft::Peer::Node(node) = peer {
                        self.driver.on_connection_refused(now, node);
                    }
                }
            }
        }
    }

    fn poll_driver(&mut self, now: Now, effects: &mut Effects<Message>) {
        // The first image must not reach the data shards before the verdict that came with it.
        if self.publisher.set_expiry(self.driver.clocks().keeper().guard()) {
            self.post(effects);
        }
        while let Some(event) = self.driver.poll(now, effects) {
            match event {
                RaftEvent::Send { to, id, request } => {
                    let request =
                        wire::encode_request(&request, self.driver.clocks().keeper().report());
                    self.peers.send_raft(now.mono, self.driver.raft(), to, id, request, effects);
                }
                RaftEvent::Respond(to, response) => {
                    self.reply(now, to, QuorumReply::Api(response), effects);
                }
                RaftEvent::Leading => self.activate(now, effects),
                RaftEvent::Following(leader) => {
                    if let Some(leader) = leader {
                        self.peers.on_leader_change(leader, effects);
                        self.broker.on_disconnected(now.mono);
                    }
                    self.exits.on_standby(leader);
                    self.deactivate(now, effects);
                    self.post(effects);
                }
                RaftEvent::Committed => self.complete_committed(now, effects),
            }
        }
    }

    fn activate(&mut self, now: Now, effects: &mut Effects<Message>) {
        self.deactivate(now, effects);
        self.peers.on_leader_change(self.params.node, effects);
        self.active = Some(ActiveController::activate(
            now,
            &self.params,
            &mut self.driver,
            self.registration.request(),
            self.broker.incarnation(),
        ));
        self.exits.on_active(now.mono, self.driver.timeline().applied());
        self.post(effects);
    }

    /// Uncommitted records may or may not survive the loss of leadership. The data shards' requests
    /// go to the next controller; all others get a standby's response.
    fn deactivate(&mut self, now: Now, effects: &mut Effects<Message>) {
        let Some(active) = self.active.take() else { return };
        for request in active.into_uncommitted().chain(self.queue.take_all()) {
            match (request.from, &*request.body) {
                (
                    Requester::Client(_) | Requester::Loopback { .. },
                    QuorumRequest::Api(frame, caller),
                ) => {
                    self.handle_locally(now, request.from, frame, [caller; 2], effects);
                }
                _ => self.queue.push(request),
            }
        }
    }

    /// Publishes the committed image, then sends the responses that waited for it.
    fn complete_committed(&mut self, now: Now, effects: &mut Effects<Message>) {
        if self.publisher.image().is_none() {
            self.driver.commit_in_steps(|before, image| self.publisher.replay(before, image));
        }
        let Some(high_watermark) = self.driver.commit() else { return };
        let is_current = match &self.active {
            Some(active) => active.is_activation_committed(high_watermark),
            None => self.driver.raft().has_caught_up(),
        };
        if !is_current {
            return;
        }
        let image = self.driver.timeline().stable();
        if !self.publisher.has_published(image) {
            if let Err(message) = self.broker.check_not_replaced(image) {
                return self.driver.fail(message, effects);
            }
            // A new or lagging node learns only now what the cluster uses.
            if self.publisher.image().is_none()
                && let Err(error) = image.check_supported(allows_tiering(&self.params.config))
            {
                return self.driver.fail(error.to_string(), effects);
            }
            self.tls.on_image(&self.params, image, effects);
            self.exits.update(image);
            self.listeners.update_limits(now, image, effects);
            self.publisher.update(now.mono, image, &self.broker.usable_directories(image));
            self.handlers.set_authorizer(self.publisher.authorizer());
            self.listeners.on_acls(now, self.publisher.authorizer(), effects);
            self.post(effects);
        }
        while let Some(active) = &mut self.active
            && let Some((to, response)) = active.pop_committed(high_watermark)
        {
            self.reply(now, to, QuorumReply::Api(response), effects);
        }
    }

    fn publish_log_levels(&mut self, effects: &mut Effects<Message>) {
        if self.publisher.set_log_levels(self.handlers.log_levels(), effects) {
            self.post(effects);
        }
    }

    fn post(&self, effects: &mut Effects<Message>) {
        let (epoch, is_obsolete) = (self.broker.valid_epoch(), self.broker.has_obsolete_metadata());
        let registration = (epoch, self.broker.incarnation());
        self.publisher.post(self.driver.raft(), registration, is_obsolete, effects);
    }

    /// Runs at the end of a turn, after the heartbeats that arrived in it.
    fn poll_exits(&mut self, now: Now, effects: &mut Effects<Message>) {
        self.exits.probe(now.mono, effects);
        while self.can_fence()
            && let Some(active) = &mut self.active
            && let Some(broker) = self.exits.pop_exited(now.mono)
        {
            active.on_broker_exited(now, &self.params, &mut self.driver, broker);
        }
    }

    /// False while heartbeats may be waiting for the disk.
    fn can_fence(&self) -> bool {
        self.is_active() && !self.driver.is_disk_full() && !self.driver.is_congested()
    }

    fn poll_registration(&mut self, now: Now, effects: &mut Effects<Message>) {
        // A registration would count as proof that this node shares the leader's history.
        if self.driver.remote_leader().is_some()
            && self.driver.raft().has_matched_leader()
            && let Some(request) = self.registration.poll(now.mono, self.driver.timeline().stable())
        {
            self.send_to_controller(now, request, effects);
        }
    }

    fn poll_broker(&mut self, now: Now, effects: &mut Effects<Message>) {
        // The active controller applies records before they are written.
        let stalls_at = self.stalls_at().filter(|_| self.active.is_none());
        self.broker.set_stalled(stalls_at.is_some_and(|at| at <= now.mono));
        if !self.is_controller_available() {
            self.broker.await_quorum();
        }
        let image = self.publisher.image();
        self.broker.check_deadline(now.mono, self.driver.is_loading(), image.is_some());
        if self.is_controller_available()
            && let Some(request) = self.broker.poll(now.mono, image)
        {
            self.send_to_controller(now, request, effects);
        }
        self.route_broker_events(now, effects);
    }

    fn poll_disk_usage(&mut self, now: Now, effects: &mut Effects<Message>) {
        if let Some(instructions) = self.broker.take_instructions()
            && let Some(image) = self.publisher.image()
        {
            let published = (image, self.publisher.placement());
            self.disk_usage.on_instructions(now.mono, &instructions, published, effects);
        }
        if let Some(page) = self.disk_usage.poll(now.mono) {
            self.broker.send_page(page);
        }
    }

    /// Returns when it is due again.
    fn poll_health(&mut self, now: Instant, effects: &mut Effects<Message>) -> Option<Instant> {
        if self.broker.is_demotion_off() {
            self.health.stop_acting(effects);
        }
        let (image, (mode, heard_at)) = self.publisher.image().zip(self.broker.demotion_mode())?;
        // The active controller applies records before they are written.
        let waiting_since = self.driver.waiting_since().filter(|_| !self.is_active());
        let deposition = self.broker.deposition(image);
        let is_demoted = deposition.is_some() || image.demotion(self.params.node).is_some();
        let confirmation = self.broker.confirmation();
        let situation = Situation {
            image,
            mode,
            heard_at,
            confirmation,
            waiting_since,
            is_demoted,
            deposition,
        };
        if let Some(report) = self.health.poll(now, situation, effects) {
            self.broker.set_health(now, report);
        }
        Some(self.health.next_timer())
    }

    fn stalls_at(&self) -> Option<Instant> {
        self.driver.stalls_at(millis(self.params.config.simple.broker_session_timeout_ms))
    }

    fn route_broker_events(&mut self, now: Now, effects: &mut Effects<Message>) {
        while let Some(event) = self.broker.next_event() {
            match event {
                LifecycleEvent::Reply(to, reply) => self.reply(now, to, reply, effects),
                LifecycleEvent::Changed => self.post(effects),
                LifecycleEvent::Failed(message) => self.driver.fail(message, effects),
            }
        }
    }

    fn poll_shutdown(&mut self, now: Now, effects: &mut Effects<Message>) {
        let is_drained = !self.awaits_commit() || self.driver.is_disk_full();
        if self.broker.poll_node_stop(now.mono, self.driver.timeline().applied(), is_drained) {
            self.route_broker_events(now, effects);
            self.listeners.close(now, effects);
            self.driver.resign(now);
            self.poll_driver(now, effects);
            self.driver.close(now, effects);
            self.poll_driver(now, effects);
        }
    }

    fn report(&mut self, now: Now) -> QuorumReport {
        let raft = || report::raft(now, self.params.node, self.driver.raft());
        let controller = ControllerReport {
            is_active: self.is_active(),
            unclean_elections: self.driver.unclean_elections(),
        };
        QuorumReport {
            wall_ms: now.wall_ms,
            image: self.publisher.shared_image(),
            raft: (!self.driver.is_loading()).then(raft),
            controller: self.params.config.roles.controller.then_some(controller),
            balancer: self.active.as_mut().and_then(|it| report::balancer(it.balancer())),
            is_metadata_stalled: self.stalls_at().is_some_and(|at| at <= now.mono),
            clock_disagrees: self.driver.clocks().keeper().disagrees(),
            clock_skew_ms: self.driver.clocks().keeper().skew_ms(),
            has_rejoined_isrs: self.publisher.image().is_some_and(|image| {
                self.rejoining.update(image, self.params.node, self.broker.valid_epoch())
            }),
            server: self.listeners.server_mut().report(now, None),
        }
    }

    /// Whether this node may append. Raft can lose the leadership before it reports the loss, which
    /// waits until the next epoch is durable.
    fn is_active(&self) -> bool {
        self.active.is_some() && self.driver.is_leader()
    }

    fn is_controller_available(&self) -> bool {
        match self.active {
            Some(_) => self.driver.is_leader() && !self.driver.is_disk_full(),
            None => self.driver.is_running() && self.driver.remote_leader().is_some(),
        }
    }

    fn awaits_commit(&self) -> bool {
        self.active.as_ref().is_some_and(ActiveController::awaits_commit)
    }
}
