//! Routes each event of a data shard to a component, and the components' results to each other.
//!
//! The components own the state and make the decisions. This file fixes the order in which they
//! run within a step and at the end of a turn, and each module routes one kind of input.

mod health;
mod images;
mod lifecycle;
mod messages;
mod shard_moves;
mod shares;
mod storage;
mod tiering;
mod transactions;

use std::sync::Arc;

use base::{Instant, Random, Token};
use broker_replicas::context::Context;
use broker_replicas::files::FileStep;
use broker_replicas::inter_broker::InterBrokerClient;
use broker_replicas::logs::PositionScan;
use broker_replicas::repair::Repairs;
use broker_replicas::replicas::ReplicaManager;
use broker_replicas::replication::{
    AlterPartitionManager, LogStartPoller, ReplicaFetcher, Resignations,
};
use broker_replicas::setup::Setup;
use broker_replicas::throttle::Quota;
use broker_services::cluster::{
    Acceptor, DeletionTracker, DirectoryAssignments, DynamicConfig, Lifecycle, MetadataPublisher,
    ShardBalancer,
};
use broker_services::coordinators::Coordinators;
use broker_services::log_dirs::{LogDirManager, LogDirs};
use broker_services::share::{DeadLetterWriter, EndOffsets, Persister, SharePartitions};
use broker_services::tiering::Tiering;
use broker_services::transactions::{Handovers, MarkerChannel, VerificationChannel};
use io_api::{Event, FileOutcome};
use shard_messages::{Message, Published, Request};

use crate::background::Background;
use crate::busy_time::BusyTime;
use crate::handlers::apis::ApiTable;
use crate::handlers::{Handlers, NodeState};
use crate::reporter::{Reporter, Sources};
use crate::scheduler::{PeriodicTasks, Task};
use crate::shard_mover::ShardMover;

/// The components, kept apart from the fields that a [`Context`] borrows.
#[derive(Debug)]
pub(super) struct Router {
    pub(super) handlers: Handlers,
    pub(crate) replicas: ReplicaManager,
    shares: SharePartitions,
    coordinators: Coordinators,
    markers: MarkerChannel,
    verifications: VerificationChannel,
    handovers: Handovers,
    persister: Persister,
    dead_letters: DeadLetterWriter,
    end_offsets: EndOffsets,
    /// `None` without `remote.log.storage.system.enable`.
    tiering: Option<Box<Tiering>>,
    fetcher: ReplicaFetcher,
    leader_quota: Quota,
    follower_quota: Quota,
    log_starts: LogStartPoller,
    alter_partition: AlterPartitionManager,
    resignations: Resignations,
    repairs: Box<Repairs>,
    client: InterBrokerClient,
    lifecycle: Lifecycle,
    acceptor: Acceptor,
    publisher: MetadataPublisher,
    /// While loading: the metadata by which the primary shard has chosen the strays.
    first_view: Option<Arc<Published>>,
    config: DynamicConfig,
    deletions: DeletionTracker,
    assignments: DirectoryAssignments,
    log_dirs: LogDirs,
    log_dir_manager: LogDirManager,
    position_scan: PositionScan,
    busy_time: BusyTime,
    pub(super) checks: health::Checks,
    balancer: ShardBalancer,
    mover: ShardMover,
    scheduler: PeriodicTasks,
    reporter: Reporter,
    background: Background,
    random: Random,
}

/// Events of the driver.
impl Router {
    pub(super) fn new(setup: &Setup, apis: &'static ApiTable, random: Random) -> Self {
        Self {
            handlers: Handlers::new(setup, apis, &random),
            replicas: ReplicaManager::new(setup, &random.fork("groups")),
            shares: SharePartitions::default(),
            coordinators: Coordinators::new(setup, random.fork("groups")),
            markers: MarkerChannel::default(),
            verifications: VerificationChannel::default(),
            handovers: Handovers::default(),
            persister: Persister::new(setup),
            dead_letters: DeadLetterWriter::new(setup.tuning),
            end_offsets: EndOffsets::default(),
            tiering: Tiering::new(setup, random.fork("tiering")),
            fetcher: ReplicaFetcher::new(setup),
            leader_quota: Quota::default(),
            follower_quota: Quota::default(),
            log_starts: LogStartPoller::default(),
            alter_partition: AlterPartitionManager::default(),
            resignations: Resignations::default(),
            repairs: Box::new(Repairs::new(setup, random.fork("scrub"))),
            client: InterBrokerClient::new(setup.node, random.fork("fetchers"))
                .with_log_limits(&setup.shared.log_limits)
                .with_sasl(&setup.sasl)
                .with_tls(&setup.config),
            lifecycle: Lifecycle::default(),
            acceptor: Acceptor::new(setup),
            publisher: MetadataPublisher::new(setup),
            first_view: None,
            config: DynamicConfig::new(setup),
            deletions: DeletionTracker::default(),
            assignments: DirectoryAssignments::default(),
            log_dirs: LogDirs::new(setup),
            log_dir_manager: LogDirManager::new(setup, random.fork("strays")),
            position_scan: PositionScan::default(),
            busy_time: BusyTime::default(),
            checks: health::Checks::default(),
            balancer: ShardBalancer::new(if setup.is_primary() { setup.data_shards } else { 0 }),
            mover: ShardMover::default(),
            scheduler: PeriodicTasks::default(),
            reporter: Reporter::new(setup),
            background: Background::new(),
            random,
        }
    }

    pub(super) fn on_event(&mut self, cx: &mut Context<'_>, event: Event<Message>) {
        self.background.on_event(&event);
        match event {
            Event::Started | Event::Sent { .. } => {}
            Event::Moved { socket, state } => {
                self.handlers.moved(cx, socket, state);
                self.acceptor.report_load(cx, self.handlers.server().connection_count());
            }
            Event::Listening { token, result } => {
                self.acceptor.on_listening(cx, token, result);
                self.advance_registration(cx);
                self.advance_start(cx);
            }
            Event::Resolved { token, result } => self.acceptor.on_resolved(cx, token, result),
            Event::Accepted { token, socket, peer } => {
                self.acceptor.on_accepted(cx, token, socket, peer);
            }
            Event::Opened { socket, listener, peer, is_handshaking } => {
                let server = self.handlers.server_mut();
                server.opened(cx.now.mono, socket, listener, peer, is_handshaking);
                self.acceptor.report_load(cx, server.connection_count());
            }
            Event::Secured { socket, principal } => {
                self.handlers.server_mut().secured(cx.now.mono, socket, principal.as_deref())
            }
            Event::TlsConfigured { token, result } => {
                let (handlers, node) = self.handlers();
                handlers
                    .resume(cx, node, token, |it, exchange| it.on_tls_validated(exchange, result));
            }
            Event::Connected { token, result } => self.client.on_connected(cx, token, result),
            Event::Received { socket, bytes } if self.client.owns(socket) => {
                self.client.on_received(cx, socket, bytes);
            }
            Event::Received { socket, bytes } => {
                self.handlers.server_mut().received(cx.now.mono, socket, bytes)
            }
            Event::Closed { socket, reason } if self.client.owns(socket) => {
                self.client.on_closed(cx, socket, &reason);
            }
            Event::Closed { socket, .. } => {
                self.handlers.closed(cx, socket);
                self.acceptor.report_load(cx, self.handlers.server().connection_count());
            }
            Event::File { .. } => unreachable!("the shard passes it to `on_file`"),
            Event::Remote(event) => self.on_remote(cx.now.mono, *event),
            // Another thread has freed what a request left behind.
            Event::Computed { token: Token::NONE, result } if result.is::<()>() => {}
            Event::Computed { token: Token::NONE, result } => {
                self.coordinators.on_computed(cx, &mut self.replicas.coordinator_logs(), result);
            }
            Event::Computed { token, result } => {
                let (handlers, node) = self.handlers();
                handlers.on_computed(cx, node, token, result);
            }
            Event::Mesh { from, message } => self.on_message(cx, from, message),
            Event::WakeUp => self.on_time(cx),
            Event::Stop => {
                self.acceptor.stop_listening(cx);
                if self.lifecycle.request_shutdown(cx) {
                    self.close_logs(cx);
                }
            }
        }
    }

    /// Tells the request quotas whether the turn works for requests to this node.
    pub(super) fn attribute_time(&mut self, event: &Event<Message>) {
        let Some(time) = self.handlers.server_mut().quotas_mut().time() else { return };
        match event {
            Event::Received { socket, .. } | Event::Sent { socket, .. }
                if self.client.owns(*socket) =>
            {
                time.count_other_event()
            }
            Event::Mesh {
                message: Message::Request { body: Request::Connections(_), .. }, ..
            } => {}
            Event::Received { .. }
            | Event::Sent { .. }
            | Event::Mesh { .. }
            | Event::Computed { .. } => time.count_request_event(),
            Event::WakeUp if self.replicas.is_validating() => time.count_request_event(),
            _ => {}
        }
    }

    /// Delivers the shard's messages to itself and starts admitted requests until neither is left.
    #[inline(always)]
    pub(super) fn drain(&mut self, cx: &mut Context<'_>) {
        self.route_replica_events(cx);
        if cx.mail.has_local() || self.handlers.server().has_input() {
            self.drain_queues(cx);
        }
    }

    #[inline(never)]
    fn drain_queues(&mut self, cx: &mut Context<'_>) {
        loop {
            while let Some(message) = cx.mail.next_local() {
                self.on_message(cx, cx.setup.shard, message);
            }
            let (handlers, node) = self.handlers();
            if !handlers.server().has_input() || !handlers.start_next(cx, node) {
                break;
            }
        }
    }

    pub(super) fn end_of_turn(&mut self, cx: &mut Context<'_>) {
        if self.publisher.has_work() {
            self.apply_changes(cx);
        }
        self.publisher.renew_budget();
        // Everything that appends runs first, so that its records are written in this turn.
        self.fetcher.process_responses(cx, &mut self.client, &mut self.replicas);
        if self.client.has_completions() || self.replicas.has_coordinator_work() {
            self.background.wake();
        }
        if self.background.begin_visit(cx.now.mono) {
            self.log_starts.process_responses(cx, &mut self.client, &mut self.replicas);
            self.checks.process_responses(&mut self.client);
            self.advance_repairs(cx);
            self.route_transaction_results(cx);
            self.route_share_results(cx);
            self.coordinators.end_of_turn(cx, &mut self.replicas.coordinator_logs());
            if !self.reporter.is_listing_groups() {
                self.coordinators.start_computations(cx);
            }
        }
        if let Some(change) = self.mover.leaving() {
            self.advance_departure(cx, change);
        }
        self.replicas.end_of_turn(cx);
        self.route_replica_events(cx);
        if self.replicas.has_coordinator_work() || self.replicas.has_isr_changes() {
            self.background.wake();
        }
        if self.lifecycle.is_active() {
            self.fetcher.send_fetches(cx, &mut self.client, &self.replicas);
        }
        if self.background.is_awake() {
            self.send_background_requests(cx);
        }
        self.drain(cx);
        self.handlers.end_of_turn(cx);
        while let Some(socket) = self.handlers.move_next(cx) {
            self.background.wake();
            self.handlers.closed(cx, socket);
            self.acceptor.report_load(cx, self.handlers.server().connection_count());
        }
        if self.replicas.has_coordinator_work() {
            self.background.wake();
        }
        if self.background.is_awake() {
            self.coordinators.poll(cx, &mut self.replicas.coordinator_logs());
            self.report(cx);
        }
        if self.publisher.drain_deadline().is_some() {
            self.end_drains(cx.now.mono);
        }
    }

    #[inline(never)]
    fn send_background_requests(&mut self, cx: &mut Context<'_>) {
        if self.busy_time.is_due() && self.busy_time.collect(&self.replicas, cx.setup.tuning) {
            self.report_busy_time(cx);
        }
        self.send_transaction_requests(cx);
        self.send_share_requests(cx);
        self.advance_tiering(cx);
        if self.lifecycle.is_active() {
            self.assignments.flush(cx);
            self.log_starts.send_requests(cx, &mut self.client, &self.replicas);
        }
        if self.replicas.has_isr_changes() && self.alter_partition.is_idle() {
            self.alter_partition.send(cx, self.replicas.take_isr_changes());
        }
        if self.may_resign()
            && let Some((key, request)) = self.repairs.succession.take_request()
        {
            self.alter_partition.hand_over(cx, key, request);
        }
        if self.may_resign() {
            let changes = self.resignations.due(cx, self.replicas.logs());
            if !changes.is_empty() {
                self.alter_partition.resign(cx, changes);
            }
        }
    }

    #[inline(never)]
    fn report(&mut self, cx: &mut Context<'_>) {
        let Self { handlers, replicas, coordinators, lifecycle, log_dirs, reporter, .. } = self;
        let (shares, dead_letters) = (&self.shares, &self.dead_letters);
        let log_dir_manager = &self.log_dir_manager;
        let sources = Sources {
            tiering: self.tiering.as_deref(),
            load: &self.busy_time.load,
            handlers,
            replicas,
            shares,
            coordinators,
            dead_letters,
            lifecycle,
            log_dirs,
            log_dir_manager,
        };
        reporter.end_of_turn(cx, sources);
    }

    pub(super) fn held(&self) -> Vec<(&'static str, u64)> {
        let Self { handlers, replicas, coordinators, markers, verifications, .. } = self;
        let mut held = handlers.held();
        held.push(("requests parked at partitions", replicas.parked_requests() as u64));
        held.push(("requests pending at coordinators", coordinators.pending_requests() as u64));
        held.push(("unwritten transaction markers", markers.pending() as u64));
        held.push(("pending transaction verifications", verifications.pending() as u64));
        held.push(("pending share state operations", self.persister.pending() as u64));
        held.push(("partitions with dead letters", self.dead_letters.pending() as u64));
        held.push(("requests at share partitions", self.shares.pending_requests() as u64));
        held
    }

    fn may_resign(&self) -> bool {
        self.lifecycle.is_active() && self.alter_partition.is_idle()
    }

    #[inline(always)]
    pub(super) fn on_file(&mut self, cx: &mut Context<'_>, token: Token, mut outcome: FileOutcome) {
        if cx.files.reads_again(cx.effects, token, &mut outcome) {
            return;
        }
        let step = cx.files.done(token);
        if !matches!(step, FileStep::Replica(_)) {
            self.background.wake();
        }
        match step {
            FileStep::Replica(step) => self.replicas.on_file(cx, step, outcome),
            FileStep::Load(key, tag) => self.coordinators.on_file_read(cx.now, key, tag, outcome),
            FileStep::ShareBatches(id) => {
                self.shares.on_file(cx, &mut self.replicas.share_logs(), id, outcome);
            }
            FileStep::Directory(index, step) => {
                let events = self.log_dir_manager.on_file(cx, index, step, outcome);
                self.route_log_dir_events(cx, events);
            }
            FileStep::Reserve(index, step) => {
                let event =
                    self.log_dir_manager.on_reserve_file(cx, index, (step, outcome), &self.config);
                self.route_log_dir_events(cx, event);
            }
            FileStep::SetAside(index) => {
                self.log_dir_manager.on_set_aside_file(cx, index, outcome, &self.config)
            }
            FileStep::DeadLetters(task) => {
                self.dead_letters.on_file_read(task, outcome.read().ok())
            }
            FileStep::Check { is_scrub } => self.repairs.on_read(is_scrub, outcome.read()),
            FileStep::Tiering(step) => self.tiering().on_file(cx, step, outcome),
            FileStep::Space(id, index) => {
                let (handlers, node) = self.handlers();
                handlers.resume(cx, node, id, |it, exchange| {
                    it.on_disk_space(exchange, index, outcome.space().ok())
                });
            }
        }
    }

    #[inline(never)]
    fn on_time(&mut self, cx: &mut Context<'_>) {
        let (handlers, node) = self.handlers();
        handlers.on_time(cx, node);
        self.replicas.on_time(cx);
        self.client.on_time(cx);
        // Most timers are those of requests, such as the pauses of a stream.
        if self.background.is_due(cx.now.mono) || self.has_tier_work() {
            self.background.wake();
            self.on_background_time(cx);
        }
    }

    fn on_background_time(&mut self, cx: &mut Context<'_>) {
        self.shares.on_time(cx.now.mono);
        self.coordinators.on_time(cx, &mut self.replicas.coordinator_logs());
        self.markers.on_time(cx);
        self.verifications.on_time(cx);
        self.persister.on_time(cx);
        self.dead_letters.on_time(cx);
        self.acceptor.on_time(cx);
        self.continue_position_scan(cx);
        let events = self.log_dir_manager.on_time(cx);
        self.route_log_dir_events(cx, events);
        let retries = self.alter_partition.due_retries(cx.now.mono);
        self.replicas.retry_isr_changes(cx, &retries);
        while let Some(task) = self.scheduler.next_due(cx.now.mono, &self.config.current().simple) {
            match task {
                Task::Checkpoint | Task::HighWatermarkCheckpoint if self.lifecycle.is_active() => {
                    self.log_dir_manager.collect_positions(cx, task == Task::Checkpoint);
                }
                Task::Checkpoint | Task::HighWatermarkCheckpoint => {}
                Task::SegmentCheckpoints => {
                    self.replicas.log_manager_mut().plan_segment_checkpoints(cx.now.mono)
                }
                Task::CacheRelease => {
                    self.replicas.log_manager_mut().release_caches(cx.setup);
                    self.replicas.log_manager_mut().measure_producers(cx.now.mono);
                }
                Task::Retention | Task::UrgentRetention => {
                    self.replicas.log_manager_mut().apply_retention()
                }
                Task::Cleaning if self.lifecycle.is_stopping() => {}
                Task::Cleaning => self.replicas.log_manager_mut().start_cleaning(),
                Task::ProducerExpiration => self.replicas.log_manager_mut().expire_producers(),
                // Its leaderships are those of the previous process, and no follower can fetch.
                Task::IsrShrink if !self.publisher.has_registered() => {}
                Task::IsrShrink => self.replicas.shrink_isrs(cx),
            }
        }
    }

    pub(super) fn next_timer(&mut self, now: Instant) -> Instant {
        let has_changes = self.publisher.has_work() && self.lifecycle.is_active();
        if has_changes
            || self.has_tier_work()
            || self.replicas.has_work()
            || self.client.has_completions()
        {
            return now;
        }
        let background = self.background.timer().unwrap_or_else(|| self.background_timer(now));
        debug_assert_eq!(background.max(now), self.background_timer(now).max(now), "stale timer");
        self.background.set_timer(background);
        let timers = [
            self.handlers.next_timer(now),
            self.replicas.next_timer(),
            self.fetcher.next_timer(),
            self.client.next_timer(),
            self.publisher.drain_deadline(),
        ];
        Instant::earliest(timers).map_or(background, |at| at.min(background))
    }

    #[inline(never)]
    fn background_timer(&self, now: Instant) -> Instant {
        let report_waits = self.reporter.is_listing_groups() && self.coordinators.delays_report();
        let timers = [
            self.shares.next_timer(now),
            self.coordinators.next_timer(now),
            self.markers.next_timer(now),
            self.verifications.next_timer(now),
            self.handovers.next_timer(),
            self.persister.next_timer(now),
            self.dead_letters.next_timer(now),
            self.tiering_timer(now),
            self.log_starts.next_timer().filter(|_| self.lifecycle.is_active()),
            self.alter_partition.next_timer(),
            self.repairs.next_timer().filter(|_| self.lifecycle.is_active()),
            self.resignations.next_timer().filter(|_| self.may_resign()),
            self.log_dir_manager.next_timer(),
            self.position_scan.next_timer(),
            self.busy_time.next_timer(),
            self.acceptor.next_timer(),
            self.mover.next_timer(),
            self.scheduler.next_timer(),
            self.reporter.next_timer(now).filter(|_| !report_waits),
        ];
        Instant::earliest(timers).unwrap_or(Instant::FAR_FUTURE)
    }

    /// The handlers, and what they may read of the other components.
    fn handlers(&mut self) -> (&mut Handlers, NodeState<'_>) {
        let node = NodeState {
            config: self.config.layers(),
            directories: self.log_dirs.all(),
            is_stopping: self.lifecycle.is_stopping(),
        };
        (&mut self.handlers, node)
    }
}
