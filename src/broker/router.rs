//! Routes each event of a data shard to a component, and the components' results to each other.
//!
//! The components own the state and make the decisions. This file fixes the order in which they
//! run within a step and at the end of a turn.

use std::sync::Arc;

use api::{Event, FileOutcome};
use base::{Instant, Offset, Random, ShardId, SortedSet, Token, Uuid};
use broker_core::context::Context;
use broker_core::files::FileStep;
use broker_core::inter_broker::InterBrokerClient;
use broker_core::logs::{NewLog, ReplicaEvent, StoredLog};
use broker_core::mail::Requester;
use broker_core::replicas::{APPENDS_PER_TURN, ReplicaManager};
use broker_core::replication::{
    AlterPartitionManager, IsrOutcome, LogStartPoller, ReplicaFetcher, Resignations,
};
use broker_core::setup::Setup;
use broker_core::throttle::{Quota, Side};
use broker_core::topics::SHARE_TOPIC;
use broker_services::cluster::{
    Acceptor, AssignedReplica, DeletionTracker, DirectoryAssignments, DynamicConfig, Lifecycle,
    MetadataPublisher, ReplicaChange,
};
use broker_services::coordinators::{Coordinators, MarkerCommand};
use broker_services::log_dirs::{LogDirEvent, LogDirManager, LogDirs};
use broker_services::share::{DeadLetterWriter, EndOffsets, Persister, SharePartitions};
use broker_services::transactions::{Handovers, MarkerChannel, Origin, VerificationChannel};
use intercom::{
    CheckpointReport, ConnectionNotice, LogDirectory, Message, Published, QuorumReply, ReplicaMove,
    Reply, Request,
};
use metadata::Image;
use protocol::AlterPartitionResponse;

use crate::background::Background;
use crate::handlers::apis::ApiTable;
use crate::handlers::{Handlers, NodeState, new_topic};
use crate::reporter::{Reporter, Sources};
use crate::scheduler::{Scheduler, Task};

/// The ids of the requests for checkpoints that truncations and deletions wait for.
const TRUNCATION_CHECKPOINT: Token = Token::from_bits(0);
const DELETION_CHECKPOINT: Token = Token::from_bits(1);

/// The components, kept apart from the fields that a [`Context`] borrows.
#[derive(Debug)]
pub(super) struct Router {
    pub(super) handlers: Handlers,
    replicas: ReplicaManager,
    shares: SharePartitions,
    coordinators: Coordinators,
    markers: MarkerChannel,
    verifications: VerificationChannel,
    handovers: Handovers,
    persister: Persister,
    dead_letters: DeadLetterWriter,
    end_offsets: EndOffsets,
    fetcher: ReplicaFetcher,
    log_starts: LogStartPoller,
    alter_partition: AlterPartitionManager,
    resignations: Resignations,
    client: InterBrokerClient,
    lifecycle: Lifecycle,
    acceptor: Acceptor,
    publisher: MetadataPublisher,
    config: DynamicConfig,
    deletions: DeletionTracker,
    assignments: DirectoryAssignments,
    log_dirs: LogDirs,
    log_dir_manager: LogDirManager,
    scheduler: Scheduler,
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
            persister: Persister::default(),
            dead_letters: DeadLetterWriter::default(),
            end_offsets: EndOffsets::default(),
            fetcher: ReplicaFetcher::new(setup),
            log_starts: LogStartPoller::default(),
            alter_partition: AlterPartitionManager::default(),
            resignations: Resignations::default(),
            client: InterBrokerClient::new(setup.node, random.fork("fetchers"))
                .with_sasl(&setup.sasl)
                .with_tls(&setup.config),
            lifecycle: Lifecycle::default(),
            acceptor: Acceptor::new(setup),
            publisher: MetadataPublisher::new(setup),
            config: DynamicConfig::new(setup),
            deletions: DeletionTracker::default(),
            assignments: DirectoryAssignments::default(),
            log_dirs: LogDirs::new(setup),
            log_dir_manager: LogDirManager::new(setup, random.fork("strays")),
            scheduler: Scheduler::default(),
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
                self.acceptor.report_load(cx, self.handlers.connection_count());
            }
            Event::Listening { token, result } => {
                if let Some(endpoints) = self.acceptor.on_listening(cx, token, result) {
                    self.lifecycle.register(cx, endpoints, &self.log_dirs);
                }
            }
            Event::Resolved { token, result } => self.acceptor.on_resolved(cx, token, result),
            Event::Accepted { token, socket, peer } => {
                self.acceptor.on_accepted(cx, token, socket, peer);
            }
            Event::Opened { socket, listener, peer } => {
                self.handlers.opened(cx.now.mono, socket, listener, peer);
                self.acceptor.report_load(cx, self.handlers.connection_count());
            }
            Event::Secured { socket, principal } => {
                self.handlers.secured(socket, principal.as_deref())
            }
            Event::TlsConfigured { token, result } => {
                let (handlers, node) = self.handlers();
                handlers.on_tls_validated(cx, node, token, result);
            }
            Event::Connected { token, result } => self.client.on_connected(cx, token, result),
            Event::Received { socket, bytes } if self.client.owns(socket) => {
                self.client.on_received(cx, socket, bytes);
            }
            Event::Received { socket, bytes } => self.handlers.received(cx.now.mono, socket, bytes),
            Event::Closed { socket, reason } if self.client.owns(socket) => {
                self.client.on_closed(cx, socket, &reason);
            }
            Event::Closed { socket, .. } => {
                self.handlers.closed(cx, socket);
                self.acceptor.report_load(cx, self.handlers.connection_count());
            }
            Event::File { token, outcome } => self.on_file(cx, token, outcome),
            Event::Remote(_) => unreachable!("no component uses the object store"),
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
        let Some(time) = self.handlers.core_time() else { return };
        match event {
            Event::Received { socket, .. } | Event::Sent { socket, .. }
                if self.client.owns(*socket) =>
            {
                time.count_other_event()
            }
            Event::Mesh {
                message: Message::Request { body: Request::Connections(_), .. }, ..
            } => {}
            Event::Received { .. } | Event::Sent { .. } | Event::Mesh { .. } => {
                time.count_request_event()
            }
            _ => {}
        }
    }

    /// Delivers the shard's messages to itself and starts admitted requests until neither is left.
    #[inline]
    pub(super) fn drain(&mut self, cx: &mut Context<'_>) {
        self.route_replica_events(cx);
        if cx.mail.has_local() || self.handlers.has_input() {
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
            if !handlers.has_input() || !handlers.start_next(cx, node) {
                break;
            }
        }
    }

    pub(super) fn end_of_turn(&mut self, cx: &mut Context<'_>) {
        if self.publisher.has_work() {
            self.apply_changes(cx);
        }
        self.publisher.end_of_turn();
        // Everything that appends runs first, so that its records are written in this turn.
        self.fetcher.process_responses(cx, &mut self.client, &mut self.replicas);
        if self.client.has_completions() || self.replicas.has_coordinator_work() {
            self.background.wake();
        }
        if self.background.begin_visit(cx.now.mono) {
            self.log_starts.process_responses(cx, &mut self.client, &mut self.replicas);
            self.route_transaction_results(cx);
            self.route_share_results(cx);
            self.coordinators.end_of_turn(cx, &mut self.replicas);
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
        while let Some(socket) = self.handlers.next_moved_socket() {
            self.background.wake();
            self.handlers.closed(cx, socket);
            self.acceptor.report_load(cx, self.handlers.connection_count());
        }
        if self.replicas.has_coordinator_work() {
            self.background.wake();
        }
        if self.background.is_awake() {
            self.coordinators.poll(cx, &mut self.replicas);
            self.report(cx);
        }
    }

    #[inline(never)]
    fn send_background_requests(&mut self, cx: &mut Context<'_>) {
        self.send_transaction_requests(cx);
        self.send_share_requests(cx);
        if self.lifecycle.is_active() {
            self.assignments.flush(cx);
            self.log_starts.send_requests(cx, &mut self.client, &self.replicas);
        }
        if self.replicas.has_isr_changes() && self.alter_partition.is_idle() {
            self.alter_partition.send(cx, self.replicas.take_isr_changes());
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

    fn on_file(&mut self, cx: &mut Context<'_>, token: Token, outcome: FileOutcome) {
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
                let event = self.log_dir_manager.on_reserve_file(cx, index, (step, outcome));
                self.route_log_dir_events(cx, event);
            }
            FileStep::DeadLetters(task) => {
                self.dead_letters.on_file_read(task, outcome.read().ok())
            }
            FileStep::Space(id, index) => {
                let (handlers, node) = self.handlers();
                handlers.on_disk_space(cx, node, id, index, outcome.space().ok());
            }
        }
    }

    #[inline(never)]
    fn on_time(&mut self, cx: &mut Context<'_>) {
        let (handlers, node) = self.handlers();
        handlers.on_time(cx, node);
        self.replicas.on_time(cx);
        self.shares.on_time(cx.now.mono);
        self.coordinators.on_time(cx, &mut self.replicas);
        self.markers.on_time(cx);
        self.verifications.on_time(cx);
        self.persister.on_time(cx);
        self.dead_letters.on_time(cx);
        self.client.on_time(cx);
        self.acceptor.on_time(cx);
        let events = self.log_dir_manager.on_time(cx);
        self.route_log_dir_events(cx, events);
        let retries = self.alter_partition.due_retries(cx.now.mono);
        self.replicas.retry_isr_changes(cx, &retries);
        while let Some(task) = self.scheduler.next_due(cx.now.mono, &cx.setup.config.simple) {
            match task {
                Task::HighWatermarkCheckpoint if !self.replicas.needs_high_watermarks() => {}
                Task::Checkpoint | Task::HighWatermarkCheckpoint | Task::CleanerCheckpoint => {
                    self.request_checkpoint(cx);
                }
                Task::Retention | Task::UrgentRetention => self.replicas.apply_retention(),
                Task::Cleaning if self.lifecycle.is_stopping() => {}
                Task::Cleaning => self.replicas.start_cleaning(),
                Task::ProducerExpiration => self.replicas.expire_producers(),
                Task::IsrShrink => self.replicas.shrink_isrs(cx),
            }
        }
    }

    pub(super) fn next_timer(&mut self, now: Instant) -> Instant {
        let has_changes = self.publisher.has_work() && self.lifecycle.is_active();
        if has_changes || self.replicas.has_work() || self.client.has_completions() {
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
        ];
        Instant::earliest(timers).map_or(background, |at| at.min(background))
    }

    #[inline(never)]
    fn background_timer(&self, now: Instant) -> Instant {
        let timers = [
            self.shares.next_timer(now),
            self.coordinators.next_timer(now),
            self.markers.next_timer(now),
            self.verifications.next_timer(now),
            self.handovers.next_timer(),
            self.persister.next_timer(now),
            self.dead_letters.next_timer(now),
            self.log_starts.next_timer().filter(|_| self.lifecycle.is_active()),
            self.alter_partition.next_timer(),
            self.resignations.next_timer().filter(|_| self.may_resign()),
            self.log_dir_manager.next_timer(),
            self.acceptor.next_timer(),
            self.scheduler.next_timer(),
            self.reporter.next_timer(now),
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

/// Messages from shards, including this one.
impl Router {
    /// The messages of steady replication come first. They need no background work.
    #[inline(always)]
    fn on_message(&mut self, cx: &mut Context<'_>, from: ShardId, message: Message) {
        match message {
            Message::Request { id, body: body @ (Request::Append(_) | Request::Session(_)) } => {
                self.replicas.handle_request(cx, Requester { shard: from, id }, body);
            }
            Message::Reply { body: Reply::SessionUpdate(report), .. } => {
                let (handlers, node) = self.handlers();
                handlers.on_session_update(cx, node, from, report);
            }
            Message::Reply { id, body: body @ Reply::Session(_) } => {
                let (handlers, node) = self.handlers();
                handlers.on_reply(cx, node, from, id, body);
            }
            message => self.on_other_message(cx, from, message),
        }
    }

    #[inline(never)]
    fn on_other_message(&mut self, cx: &mut Context<'_>, from: ShardId, message: Message) {
        self.background.on_message(&message);
        match message {
            Message::Request { id, body } => {
                self.on_request(cx, Requester { shard: from, id }, body);
            }
            Message::Reply { id: Token::NONE, body: Reply::Quorum(reply) } => {
                self.on_quorum_reply(cx, *reply);
            }
            Message::Reply { id, body: Reply::Checkpointed(offset) } => {
                if id == TRUNCATION_CHECKPOINT {
                    self.replicas.on_checkpointed(cx);
                }
                self.deletions.on_checkpointed(cx, offset);
                self.publisher.on_checkpointed(offset);
                self.apply_changes(cx);
            }
            Message::Reply { id, body: Reply::Progress(progress) } => {
                self.handlers.on_progress(id, &progress);
            }
            Message::Reply { id, body: Reply::Partitions(body) } if MarkerChannel::owns(id) => {
                self.background.wake();
                self.markers.on_reply(cx.now.mono, id, body);
            }
            Message::Reply { id, body: Reply::Transaction(body) }
                if VerificationChannel::owns(id) =>
            {
                self.background.wake();
                self.verifications.on_reply(id, body);
            }
            Message::Reply { id, body: Reply::ShareState(body) } if Persister::owns(id) => {
                self.background.wake();
                self.persister.on_reply(cx, id, body);
            }
            Message::Reply { id, body: Reply::Append(body) } if DeadLetterWriter::owns(id) => {
                self.background.wake();
                self.dead_letters.on_appended(cx, id, body);
            }
            Message::Reply { id, body: Reply::Fetch(body) } if DeadLetterWriter::owns(id) => {
                self.background.wake();
                self.dead_letters.on_fetched(cx.now.mono, id, body);
            }
            Message::Reply { id, body } => {
                let (handlers, node) = self.handlers();
                handlers.on_reply(cx, node, from, id, body);
            }
            Message::Found(directories) => self.on_log_dirs(cx, directories),
            Message::Load { connections } => self.acceptor.on_load(from, connections),
            Message::Published(_) | Message::Settled(_) => base::unexpected(&message),
        }
    }

    #[inline(never)]
    fn on_request(&mut self, cx: &mut Context<'_>, requester: Requester, request: Request) {
        match request {
            Request::PartitionUpdates(updates) => {
                let (handlers, node) = self.handlers();
                handlers.on_updates(cx, node, requester.shard, updates);
            }
            Request::TakeSession { id, epoch } => {
                self.handlers.hand_over_session(cx, requester, id, epoch);
            }
            Request::EndSession(id) => self.handlers.end_session(cx, id),
            Request::Transaction(parts) => {
                self.coordinators.handle_transactions(cx, &mut self.replicas, requester, parts);
            }
            Request::Group(parts) => {
                self.coordinators.handle_groups(cx, &mut self.replicas, requester, parts);
            }
            Request::ShareState(parts) => {
                self.coordinators.handle_share_state(cx, &mut self.replicas, requester, parts);
            }
            Request::SharePersister(parts) => self.persister.handle(cx.now.mono, requester, parts),
            Request::EndOffsets(parts) => {
                self.end_offsets.handle(cx, &mut self.client, requester, parts)
            }
            Request::Checkpoints(report) => {
                let event = self.log_dir_manager.on_report(cx, requester, report);
                self.route_log_dir_events(cx, event);
            }
            Request::DirectoryFailed { directory, error } => {
                let event = self.log_dir_manager.on_failure(cx, directory, &error);
                self.route_log_dir_events(cx, event);
            }
            Request::NoSpace(directory) => {
                let event = self.log_dir_manager.on_no_space(cx, directory);
                self.route_log_dir_events(cx, event);
            }
            Request::ResignationUnsupported(directory) => {
                let event = self.log_dir_manager.on_resignation_unsupported(cx, directory);
                self.route_log_dir_events(cx, event);
                self.report_directories(cx);
            }
            Request::Connections(ConnectionNotice::Closed(listener, address)) => {
                self.acceptor.on_closed(cx, listener, address);
            }
            Request::Connections(ConnectionNotice::ListenerKnown(listener)) => {
                self.acceptor.on_listener_known(cx, listener);
            }
            Request::Connections(notice) => self.handlers.on_notice(cx, notice),
            Request::SharePartitions(request) => {
                self.handlers.on_share_action(&request.1);
                self.shares.handle(cx, &mut self.replicas.share_logs(), requester, *request);
            }
            Request::Expire if self.shares.expire(cx, requester) => {}
            Request::CloseLogs => self.close_logs(cx),
            Request::MoveReplicas(moves) => self.move_replicas(cx, requester, &moves),
            request => self.replicas.handle_request(cx, requester, request),
        }
    }

    #[inline(never)]
    fn on_quorum_reply(&mut self, cx: &mut Context<'_>, reply: QuorumReply) {
        match reply {
            QuorumReply::BrokerReady(result) => {
                self.lifecycle.on_registered(cx, result);
                self.run_when_unfenced(cx);
            }
            QuorumReply::BrokerStopping => self.close_logs(cx),
            QuorumReply::DirectoriesChanged => {}
            QuorumReply::Api(response) => {
                let (handlers, node) = self.handlers();
                handlers.on_topics_created(cx, node, response);
            }
            QuorumReply::AlterPartition(response) => self.on_alter_partition(cx, &response),
            QuorumReply::AssignDirectories(is_accepted) => {
                for (key, directory) in self.assignments.on_response(is_accepted) {
                    self.replicas.directory_assigned(cx, key, directory);
                }
            }
            QuorumReply::AllocateProducerIds(_) => unreachable!("only handlers request those"),
        }
    }

    fn on_alter_partition(&mut self, cx: &mut Context<'_>, response: &AlterPartitionResponse) {
        let mut stuck = SortedSet::new();
        for (key, outcome) in self.alter_partition.on_response(cx.now.mono, response) {
            match outcome {
                IsrOutcome::Accepted(epochs, isr) => {
                    self.replicas.isr_change_accepted(cx, key, epochs, &isr)
                }
                IsrOutcome::Rejected(epoch, why) => {
                    self.replicas.isr_change_rejected(key, epoch, why)
                }
                IsrOutcome::ResignationUnsupported => {
                    let logs = self.replicas.logs();
                    stuck.extend(logs.find(key).map(|token| logs[token].directory()));
                }
            }
        }
        for directory in stuck {
            cx.request(Setup::PRIMARY, Token::NONE, Request::ResignationUnsupported(directory));
        }
    }

    /// Every shard gets all moves, because any shard may later own a partition that is unplaced.
    fn move_replicas(&mut self, cx: &mut Context<'_>, from: Requester, moves: &[ReplicaMove]) {
        let may_begin = self.log_dirs.offline().next().is_none();
        let mut results = Vec::new();
        cx.mail.charge_work(from.shard, moves.len());
        for (index, ReplicaMove { partition, owned, directory }) in moves.iter().enumerate() {
            if owned.is_some_and(|(_, owner)| owner != cx.setup.shard) {
                continue;
            }
            if owned.is_none_or(|(key, _)| !self.replicas.contains(key)) {
                self.log_dirs.prefer(partition, *directory);
            }
            if let Some((key, _)) = *owned {
                results.push((index, self.replicas.move_replica(cx, key, *directory, may_begin)));
            }
        }
        cx.reply(from, Reply::MoveReplicas(results));
    }
}

/// Transactions.
impl Router {
    fn send_transaction_requests(&mut self, cx: &mut Context<'_>) {
        while let Some(command) = self.coordinators.next_marker_command() {
            match command {
                MarkerCommand::Write(source, action) => self.markers.write(cx, source, action),
                MarkerCommand::Cancel(source) => self.markers.cancel(source),
            }
        }
        for request in self.replicas.take_verifications() {
            self.verifications.submit(cx, Origin::Produce, request);
        }
        for request in self.coordinators.take_verifications() {
            self.verifications.submit(cx, Origin::OffsetCommit, request);
        }
        self.markers.flush(cx, &mut self.client);
        self.verifications.flush(cx, &mut self.client);
    }

    #[inline(never)]
    fn route_transaction_results(&mut self, cx: &mut Context<'_>) {
        for key in self.handovers.poll(cx, &mut self.client) {
            self.coordinators.release_transactions(cx, &mut self.replicas, key);
        }
        self.markers.process_responses(cx.now.mono, &mut self.client);
        while let Some((source, written)) = self.markers.next_completed() {
            self.coordinators.markers_written(cx.now, source, written);
        }
        self.verifications.process_responses(&mut self.client);
        // A result releases a batch.
        for _ in 0..APPENDS_PER_TURN {
            let Some((origin, id, code)) = self.verifications.next_result() else { break };
            match origin {
                Origin::Produce => self.replicas.verification_completed(cx, id, code),
                Origin::OffsetCommit => {
                    self.coordinators.verification_completed(cx, &mut self.replicas, id, code);
                }
            }
        }
    }
}

/// Share groups.
impl Router {
    fn send_share_requests(&mut self, cx: &mut Context<'_>) {
        while let Some((tag, requests)) = self.coordinators.next_state_requests() {
            self.persister.submit_all(cx.now.mono, tag, requests);
        }
        let logs = &mut self.replicas.share_logs();
        self.shares.end_of_turn(cx, logs, &mut self.persister, &mut self.dead_letters);
        self.persister.flush(cx, &mut self.client);
        self.dead_letters.flush(cx, &mut self.client, self.config.current());
        let mut topics = self.dead_letters.take_missing_topics();
        if self.persister.take_topic_request() {
            topics.push(new_topic(self.config.current(), SHARE_TOPIC));
        }
        if !topics.is_empty() {
            let (handlers, node) = self.handlers();
            handlers.create_topics(cx, node, &topics);
        }
    }

    #[inline(never)]
    fn route_share_results(&mut self, cx: &mut Context<'_>) {
        self.persister.process_responses(cx, &mut self.client);
        self.dead_letters.process_responses(cx, &mut self.client);
        while let Some((tag, responses)) = self.persister.next_results() {
            self.coordinators.state_requests_completed(cx.now, tag, responses);
        }
        self.end_offsets.process_responses(cx, &mut self.client);
        while let Some((tag, response)) = self.persister.next_result() {
            self.shares.on_response(cx, tag, response);
        }
        while let Some(tag) = self.dead_letters.next_result() {
            self.shares.on_dead_letters_written(tag);
        }
    }
}

/// Metadata.
impl Router {
    pub(super) fn on_metadata(&mut self, cx: &mut Context<'_>, old: Option<&Image>) {
        let view = cx.view.expect("an image was just published");
        self.background.wake();
        self.coordinators.update_metadata(cx.now, &view.image);
        for key in old.map(|old| self.handovers.on_metadata(cx, old)).unwrap_or_default() {
            self.coordinators.hold_transactions(key);
        }
        if let Some(old) = old.filter(|_| cx.setup.report_interval.is_some()) {
            self.handlers.topic_traffic().on_metadata(old, &view.image);
        }
        match old {
            _ if self.lifecycle.is_stopping() => {}
            None if cx.setup.is_primary() => self.log_dir_manager.load(cx),
            Some(old) if self.lifecycle.is_active() => self.apply_delta(cx, old, view),
            _ => self.start_when_loaded(cx),
        }
        self.shares.on_metadata(cx);
        self.acceptor.on_metadata(cx);
        self.client.on_metadata(cx);
        self.markers.on_metadata(cx);
        self.verifications.on_metadata(cx);
        self.persister.on_metadata(cx);
        self.dead_letters.on_metadata();
        let Setup { node, shard, .. } = *cx.setup;
        let quota = |side| Quota::of(side, &view.image, &view.placement, node, shard);
        self.replicas.set_electing(cx.now.mono, view.is_electing);
        self.replicas.set_leader_quota(cx.now, quota(Side::Leader));
        self.fetcher.set_quota(cx.now.mono, quota(Side::Follower));
        self.assignments.on_metadata();
        self.run_when_unfenced(cx);
        let (handlers, node) = self.handlers();
        handlers.on_metadata(cx, node);
    }

    fn apply_delta(&mut self, cx: &mut Context<'_>, old: &Image, view: &Published) {
        self.handlers.on_delta(cx, old, &view.image);
        if DynamicConfig::differs(cx.setup.node, old, &view.image) {
            self.reload_config(cx, &view.image);
        }
        self.publisher.wake();
        self.apply_changes(cx);
    }

    fn reload_config(&mut self, cx: &mut Context<'_>, image: &Image) {
        self.config.reload(cx.setup, image);
        self.replicas.set_move_rate(self.config.move_rate());
        let settings = &self.config.current().simple;
        self.replicas.set_verification_enabled(settings.transaction_partition_verification_enable);
        self.fetcher.reconfigure(settings);
        self.log_dirs.reconfigure(self.config.current());
        self.report_directories(cx);
    }

    /// Brings the replicas closer to the latest image, as far as this turn allows.
    fn apply_changes(&mut self, cx: &mut Context<'_>) {
        self.background.wake();
        let Some(view) = cx.view.filter(|_| self.lifecycle.is_active()) else { return };
        self.apply_due_changes(cx, view);
        self.fetcher.close_idle(cx, &mut self.client);
        self.advance_deletions(cx);
    }

    fn apply_due_changes(&mut self, cx: &mut Context<'_>, view: &Published) {
        while let Some(change) =
            self.publisher.next_change(view, &self.config, &|key| self.replicas.contains(key))
        {
            match change {
                ReplicaChange::Add(replica) => self.add_replica(cx, replica),
                ReplicaChange::Update(key, state) => {
                    self.fetcher.set_leader(key, state.leader);
                    self.replicas.update_partition(cx, key, &state);
                    // Another process with this node id may have changed the assignment.
                    if let Some(directory) = self.replicas.log_manager().settled_directory(key) {
                        self.assignments.reconcile(cx, key, directory);
                    }
                }
                ReplicaChange::Reconfigure(key, config) => self.replicas.set_config(key, &config),
                ReplicaChange::Delete(key, offset) => {
                    self.deletions.on_deleted(offset);
                    self.fetcher.remove(key);
                    self.replicas.delete_partition(cx, key, offset, Uuid::random(&mut self.random));
                }
            }
        }
    }

    fn add_replica(&mut self, cx: &mut Context<'_>, replica: AssignedReplica) {
        let AssignedReplica { key, name, state, config } = replica;
        if cx.topic_name(key.topic).is_none() {
            // A later image has deleted it.
            return;
        }
        let assigned = state.directory_of(cx.setup.node);
        let (directory, stored) = self.log_dirs.locate(&name, assigned).unwrap_or_else(|| {
            let placed = cx.view.and_then(|view| view.placement.directory(key));
            let log_counts =
                |directories| self.replicas.log_manager().logs_per_directory(directories);
            (self.log_dirs.choose(placed, log_counts), StoredLog::Absent)
        });
        if stored == StoredLog::Absent && !self.deletions.has_fresh_checkpoints() {
            return self.publisher.defer(key);
        }
        self.log_dirs.clear_preference(&name);
        self.fetcher.set_leader(key, state.leader);
        let future = self.log_dirs.future_log(&name);
        let path = cx.setup.log_directories[usize::from(directory)].path.join(name.to_string());
        let log = NewLog { key, name, directory, path, config, stored };
        self.replicas.add_partition(cx, log, &state);
        if let Some(future) = future {
            let is_assigned = assigned == Some(future.directory_id);
            let log = (future.name, future.checkpoints);
            self.replicas.resume_move(cx, key, future.directory, log, is_assigned);
        }
    }
}

/// Logs, log directories and checkpoints.
impl Router {
    #[inline]
    fn route_replica_events(&mut self, cx: &mut Context<'_>) {
        if self.replicas.has_events() {
            self.on_replica_events(cx);
        }
    }

    #[inline(never)]
    fn on_replica_events(&mut self, cx: &mut Context<'_>) {
        let mut events = self.replicas.take_events();
        for event in events.drain(..) {
            self.background.on_replica_event(&event);
            match event {
                ReplicaEvent::Opened(key, directory) => {
                    self.assignments.reconcile(cx, key, directory);
                    self.advance_deletions(cx);
                }
                ReplicaEvent::Stray(key) => {
                    self.publisher.defer(key);
                    self.publisher.wake();
                    self.apply_changes(cx);
                }
                ReplicaEvent::NameReleased => self.advance_deletions(cx),
                ReplicaEvent::AssignDirectory(key, directory) => {
                    self.assignments.assign(cx, key, directory)
                }
                ReplicaEvent::Moved => self.request_checkpoint(cx),
                ReplicaEvent::CheckpointNeeded if self.lifecycle.is_active() => {
                    self.report_positions(cx, TRUNCATION_CHECKPOINT, false);
                }
                ReplicaEvent::CheckpointNeeded => {}
                ReplicaEvent::Cleaned => self.scheduler.on_log_cleaned(cx.now.mono),
                ReplicaEvent::FollowerChanged(key) => self.fetcher.refresh(key),
                ReplicaEvent::FollowerAppendFailed(key) => self.fetcher.back_off(cx.now.mono, key),
                ReplicaEvent::NoSpace(directory) => {
                    if !self.replicas.logs().space(directory).is_full() {
                        cx.request(Setup::PRIMARY, Token::NONE, Request::NoSpace(directory));
                    }
                }
                ReplicaEvent::DirectoryFailed(directory, error) => {
                    let request = Request::DirectoryFailed { directory, error };
                    cx.request(Setup::PRIMARY, Token::NONE, request);
                }
                ReplicaEvent::AllClosed => self.on_logs_closed(cx),
            }
        }
        self.replicas.recycle_events(events);
    }

    fn route_log_dir_events(
        &mut self,
        cx: &mut Context<'_>,
        events: impl IntoIterator<Item = LogDirEvent>,
    ) {
        for event in events {
            match event {
                LogDirEvent::Updated(directories) => self.on_log_dirs(cx, directories),
                LogDirEvent::Closed => self.lifecycle.finish(cx),
            }
        }
    }

    fn on_log_dirs(&mut self, cx: &mut Context<'_>, directories: Arc<[LogDirectory]>) {
        self.apply_disk_space(cx.now.mono, &directories);
        self.log_dirs.update(directories);
        if self.lifecycle.is_loading() {
            return self.start_when_loaded(cx);
        }
        for directory in self.log_dirs.offline() {
            self.replicas.fail_directory(cx, directory);
        }
        self.report_directories(cx);
    }

    fn apply_disk_space(&mut self, now: Instant, directories: &[LogDirectory]) {
        for (index, directory) in (0..).zip(directories) {
            self.replicas.set_space(index, directory.space);
        }
        let is_any_full = directories.iter().any(|directory| directory.space.is_full());
        self.resignations.set_enabled(now, is_any_full);
        self.log_starts.set_enabled(now, is_any_full);
        self.scheduler.set_disk_full(now, is_any_full);
    }

    fn report_directories(&mut self, cx: &mut Context<'_>) {
        self.lifecycle.report_directories(cx, &self.log_dirs, self.log_dir_manager.wants_fence());
    }

    fn advance_deletions(&mut self, cx: &mut Context<'_>) {
        if self.lifecycle.is_active()
            && self.deletions.advance(
                cx,
                self.renamed_offset(),
                self.replicas.logs().is_any_loading(),
            )
        {
            self.report_positions(cx, DELETION_CHECKPOINT, false);
        }
    }

    /// The metadata offset up to which the directories of deleted logs have been renamed.
    fn renamed_offset(&self) -> Offset {
        let (applied, logs) = (self.publisher.applied_offset(), self.replicas.log_manager());
        logs.oldest_pending_deletion().map_or(applied, |first| first.plus(-1))
    }

    /// A stopping shard sends only its final report.
    fn request_checkpoint(&self, cx: &mut Context<'_>) {
        if self.lifecycle.is_active() {
            self.report_positions(cx, Token::NONE, false);
        }
    }

    fn report_positions(&self, cx: &mut Context<'_>, id: Token, is_final: bool) {
        let report = CheckpointReport {
            settled: self.renamed_offset(),
            positions: self
                .log_dirs
                .has_opened_logs()
                .then(|| self.replicas.log_manager().positions()),
            is_awaited: id != Token::NONE,
            is_final,
            unclean_directories: match is_final {
                true => self.replicas.log_manager().unclosed_directories(),
                false => Vec::new(),
            },
            opened_logs: self.replicas.log_manager().opened_logs(),
        };
        cx.request(Setup::PRIMARY, id, Request::Checkpoints(report));
    }
}

/// Startup and shutdown. [`Lifecycle`] has the stages.
impl Router {
    fn start_when_loaded(&mut self, cx: &mut Context<'_>) {
        let Some(view) = cx.view.filter(|_| self.log_dirs.is_loaded()) else { return };
        self.lifecycle.on_loaded(cx.setup);
        self.reload_config(cx, &view.image);
        self.publisher.start(view);
        self.apply_due_changes(cx, view);
        self.log_dirs.on_logs_opened();
        self.advance_deletions(cx);
        self.scheduler.start(cx.now.mono, &cx.setup.config.simple);
        self.acceptor.listen(cx);
    }

    fn run_when_unfenced(&mut self, cx: &mut Context<'_>) {
        if self.lifecycle.try_run(cx) {
            self.acceptor.open(cx);
        }
    }

    fn close_logs(&mut self, cx: &mut Context<'_>) {
        if let Some(view) = cx.view.filter(|_| self.lifecycle.is_active()) {
            // The next start would take a log that is still to be deleted for a stray.
            self.publisher.lift_limit();
            self.apply_due_changes(cx, view);
        }
        if self.lifecycle.begin_closing(cx) {
            self.acceptor.close(cx);
            self.log_dir_manager.begin_shutdown(self.lifecycle.broker_epoch());
            self.fetcher.stop();
            self.client.close(cx);
            self.replicas.close_all(cx);
        }
    }

    fn on_logs_closed(&mut self, cx: &mut Context<'_>) {
        // Connections close last, so that the writes in progress get their responses.
        self.handlers.close_all(cx);
        self.report_positions(cx, Token::NONE, true);
        self.lifecycle.on_logs_closed(cx);
    }
}
