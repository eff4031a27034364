//! Runs this node's replica of the metadata log: executes raft's outputs on the store and the
//! metadata timeline, and feeds the results back.
//!
//! Log operations run in order, and pause during a truncation or snapshot installation. Messages
//! and `quorum-state` writes do not pause.

pub(crate) mod inbound;
mod leaderless;
pub(crate) mod peers;
pub(crate) mod prepared;
mod settings;
mod voter_changes;
pub(crate) mod wire;

use std::collections::VecDeque;
use std::sync::Arc;

use base::{Duration, Instant, NodeId, Now, Offset, Token};
use controller::ApiError;
use io_api::{Effect, Effects, FileOutcome, Tuning};
use metadata::{Image, Timeline, VersionedRecord};
use raft::{ElectionWritten, Output, Peer, Raft, Reply, RequestId};
use shard_messages::Message;

use crate::clock::{Clocks, Verdict};
use crate::metadata_log::conflict;
use crate::metadata_log::loader::Loader;
use crate::metadata_log::replay::{self, InvalidBatch};
use crate::metadata_log::snapshots::Snapshots;
use crate::metadata_log::store::{DownloadError, Installed, Store, StoreEvent};
use crate::params::QuorumParams;
use crate::request::{Requester, ResponseFrame};
use inbound::{InboundRequests, RaftRequest};
use leaderless::Leaderless;
use prepared::PreparedBatch;

/// How long a sync may take before the disk counts as hung. Write-back can delay one for seconds.
const SLOW_DISK_TIMEOUT: Duration = Duration::from_secs(60);

/// An output for the shard to route. It must be handled before the next [`RaftDriver::poll`].
#[derive(Debug)]
pub(crate) enum RaftEvent {
    Send {
        to: Peer,
        id: RequestId,
        request: raft::Request,
    },
    Respond(Requester, ResponseFrame),
    /// This node has become the leader.
    Leading,
    /// Another node is the leader, or no leader is known.
    Following(Option<NodeId>),
    /// The high watermark has advanced.
    Committed,
}

#[derive(Debug)]
enum Stage {
    Loading(Box<Loader>),
    Running,
    Closing,
    Stopped,
}

/// This node's replica of the metadata log.
#[derive(Debug)]
pub(crate) struct RaftDriver {
    node: NodeId,
    is_controller: bool,
    stage: Stage,
    raft: Raft,
    /// Raft's outputs since the last poll.
    outputs: Vec<Output>,
    /// Earlier outputs that have not been executed yet.
    backlog: VecDeque<Output>,
    /// Whether the log is being truncated or replaced by a snapshot.
    is_log_paused: bool,
    /// Goes back to raft when `quorum-state` is durable.
    election_write: Option<ElectionWritten>,
    /// The last high watermark among the executed outputs. Raft may know a higher one.
    high_watermark: Option<Offset>,
    store: Store,
    snapshots: Snapshots,
    timeline: Timeline,
    bootstrap_records: Vec<VersionedRecord>,
    inbound: InboundRequests,
    leaderless: Leaderless,
    clocks: Clocks,
    /// Among the records that this node has appended as the leader.
    unclean_elections: u64,
}

impl RaftDriver {
    pub(crate) fn new(params: &QuorumParams) -> Self {
        let config = &params.config;
        let directory = params.directory.join(format!("{}-0", controller::METADATA_TOPIC));
        Self {
            node: config.node_id,
            is_controller: config.roles.controller,
            stage: Stage::Loading(Box::new(Loader::new(params))),
            raft: Raft::new(settings::raft_params(params)),
            outputs: Vec::new(),
            backlog: VecDeque::new(),
            is_log_paused: false,
            election_write: None,
            high_watermark: None,
            store: Store::new(directory, settings::log_config(config, params.tuning)),
            snapshots: Snapshots::new(&config.simple),
            timeline: Timeline::default(),
            bootstrap_records: Vec::new(),
            inbound: InboundRequests::new(config),
            leaderless: Leaderless::default(),
            clocks: Clocks::new(params),
            unclean_elections: 0,
        }
    }

    pub(crate) fn tuning(&self) -> Tuning {
        self.store.tuning()
    }

    pub(crate) fn raft(&self) -> &Raft {
        &self.raft
    }

    pub(crate) fn timeline(&self) -> &Timeline {
        &self.timeline
    }

    pub(crate) fn clocks(&self) -> &Clocks {
        &self.clocks
    }

    pub(crate) fn observe_clock(&mut self, now: Now) {
        self.clocks.observe(now, &self.raft, self.timeline.applied());
    }

    pub(crate) fn on_clock_verdict(&mut self, verdict: Verdict) {
        self.clocks.on_verdict(verdict);
    }

    pub(crate) fn unclean_elections(&self) -> u64 {
        self.unclean_elections
    }

    pub(crate) fn is_loading(&self) -> bool {
        matches!(self.stage, Stage::Loading(_))
    }

    pub(crate) fn is_running(&self) -> bool {
        matches!(self.stage, Stage::Running)
    }

    pub(crate) fn is_stopped(&self) -> bool {
        matches!(self.stage, Stage::Stopped)
    }

    pub(crate) fn is_leader(&self) -> bool {
        self.is_running() && self.raft.is_leader()
    }

    /// The leader, if it is known and is another node.
    pub(crate) fn remote_leader(&self) -> Option<NodeId> {
        Some(self.raft.election().leader).filter(|id| *id != NodeId::NONE && *id != self.node)
    }

    pub(crate) fn is_disk_full(&self) -> bool {
        self.store.is_full()
    }

    /// When the metadata log counts as stalled, unless a write completes first. Without space that
    /// takes `session_timeout`, after which a crashed broker would be fenced too.
    pub(crate) fn stalls_at(&self, session_timeout: Duration) -> Option<Instant> {
        let wait = self.store.wait().filter(|_| self.is_running())?;
        let slow_timeout = session_timeout.max(SLOW_DISK_TIMEOUT);
        Some(wait.since + if wait.lacks_space { session_timeout } else { slow_timeout })
    }

    /// Since when the log has waited for its disk without progress.
    pub(crate) fn waiting_since(&self) -> Option<Instant> {
        self.store.wait().filter(|_| self.is_running()).map(|wait| wait.since)
    }

    /// Whether new appends should wait for the disk.
    pub(crate) fn is_congested(&self) -> bool {
        self.store.is_congested()
    }

    /// Starts loading. The replica joins the quorum when that is complete.
    pub(crate) fn load(&mut self, effects: &mut Effects<Message>) {
        self.store.find_files(effects);
    }

    /// The records from formatting, which the first leader writes to an empty log.
    pub(crate) fn take_bootstrap_records(&mut self) -> Vec<VersionedRecord> {
        std::mem::take(&mut self.bootstrap_records)
    }

    /// Appends `records` as one batch, applies them at once and returns the log end offset.
    ///
    /// # Panics
    /// If there are records and this node is not the leader.
    pub(crate) fn append(&mut self, now: Now, records: Vec<VersionedRecord>) -> Offset {
        self.append_prepared(now, PreparedBatch::new(self.timeline.draft(), records))
    }

    /// [`Self::append`] for a batch whose preparation may have begun.
    pub(crate) fn append_prepared(&mut self, now: Now, mut batch: PreparedBatch) -> Offset {
        // A `kraft.version` upgrade in the same request has appended control records.
        for batch in self.take_appends() {
            replay::apply(&mut self.timeline, &batch).expect("control batches always apply");
            self.store.append(now, &batch);
        }
        batch.advance(usize::MAX);
        if batch.values.is_empty() {
            return self.timeline.end_offset();
        }
        let appended = self.raft.append(now, &batch.values, &mut self.outputs);
        let (base_offset, epoch) =
            (appended.expect("only the leader appends"), self.raft.election().epoch.0);
        self.unclean_elections += batch.unclean_elections;
        self.timeline.apply_draft(batch.draft, base_offset, epoch, now.wall_ms);
        for batch in self.take_appends() {
            self.store.append(now, &batch);
        }
        self.timeline.end_offset()
    }

    fn take_appends(&mut self) -> Vec<records::Batch> {
        let appends = self.outputs.extract_if(.., |output| matches!(output, Output::Append(_)));
        let batch = |output| match output {
            Output::Append(batch) => batch,
            other => base::unexpected(&other),
        };
        appends.map(batch).collect()
    }

    pub(crate) fn upgrade_kraft_version(
        &mut self,
        now: Now,
        level: i16,
        validate_only: bool,
    ) -> Result<(), ApiError> {
        let result = self.raft.upgrade_kraft_version(now, level, validate_only, &mut self.outputs);
        result.map(drop).map_err(|rejection| wire::upgrade_error(level, rejection))
    }

    /// Commits the timeline up to the high watermark and returns it, if the replica is running.
    pub(crate) fn commit(&mut self) -> Option<Offset> {
        let high_watermark = self.high_watermark.filter(|_| self.is_running())?;
        self.timeline.commit(high_watermark);
        Some(high_watermark)
    }

    /// Commits one batch at a time, and passes the images before and after each to `visit`.
    pub(crate) fn commit_in_steps(&mut self, mut visit: impl FnMut(&Image, &Image)) {
        let Some(high_watermark) = self.high_watermark.filter(|_| self.is_running()) else {
            return;
        };
        let mut before = Arc::clone(self.timeline.stable());
        for offset in before.provenance().last_offset.0 + 1..=high_watermark.0 {
            if self.timeline.commit(Offset(offset)) {
                visit(&before, self.timeline.stable());
                before = Arc::clone(self.timeline.stable());
            }
        }
    }

    pub(crate) fn on_request(&mut self, now: Now, from: Requester, mut request: RaftRequest) {
        request.clock = self.clocks.on_request(&request.frame, &self.raft, self.timeline.applied());
        if let Some((id, request)) = self.inbound.admit(from, request, self.is_running()) {
            match voter_changes::check(now, &self.raft, self.timeline.applied(), &request.body) {
                Ok(()) => self.raft.on_request(now, id, &request, &mut self.outputs),
                Err(error) => self.inbound.refuse_voter_change(id, &error),
            }
        }
    }

    /// Drops the requests of a client that has disconnected. Returns whether there were any.
    pub(crate) fn cancel(&mut self, from: Requester) -> bool {
        let cancelled = self.inbound.cancel(from);
        cancelled.iter().for_each(|id| self.raft.cancel_response(*id));
        !cancelled.is_empty()
    }

    /// `reply` is `None` if the request failed.
    pub(crate) fn on_response(
        &mut self,
        now: Now,
        from: Peer,
        id: RequestId,
        reply: Option<Reply>,
    ) {
        self.raft.on_response(now, from, id, reply, &mut self.outputs);
    }

    pub(crate) fn on_connection_refused(&mut self, now: Now, node: NodeId) {
        self.raft.on_leader_unreachable(now, node, &mut self.outputs);
    }

    pub(crate) fn on_file(
        &mut self,
        now: Now,
        token: Token,
        outcome: FileOutcome,
        effects: &mut Effects<Message>,
    ) {
        self.store.on_file(now, token, outcome, effects);
    }

    pub(crate) fn on_store_timer(&mut self, now: Now, effects: &mut Effects<Message>) {
        if self.store.next_timer().is_some_and(|at| at <= now.mono) {
            self.store.on_timer(now, effects);
        }
    }

    pub(crate) fn tick(&mut self, now: Now) {
        if self.is_running() {
            self.raft.on_tick(now, &mut self.outputs);
        }
    }

    pub(crate) fn next_timer(&self, now: Instant) -> Option<Instant> {
        let raft = self.is_running().then(|| self.raft.next_timer(now));
        let retention = self.may_change_snapshots().then(|| self.snapshots.next_timer());
        Instant::earliest([raft, retention, self.store.next_timer(), self.leaderless.next_timer()])
    }

    pub(crate) fn end_of_turn(&mut self, now: Now, effects: &mut Effects<Message>) {
        let has_leader = !self.is_running() || self.raft.has_live_leader();
        if let Some(duration) = self.leaderless.check(now.mono, has_leader) {
            tracing::warn!(
                voters = ?metadata::ids_of(&self.raft.voters().ids()),
                "there has been no active controller for {} s: metadata cannot change until a \
                 majority of the voters are running and connected",
                duration.as_secs()
            );
        }
        if self.may_change_snapshots() {
            self.snapshots.apply_retention_if_due(now, &mut self.raft, &mut self.store, effects);
            let image = self.timeline.stable();
            self.snapshots.start_if_due(now, image, &self.raft, &mut self.store, effects);
            if let Some(committed) = self.high_watermark {
                let changed = self.timeline.committed_change_end();
                self.store.store_committed(now, (committed, changed), effects);
            }
        }
        self.store.end_of_turn(now, effects);
    }

    fn may_change_snapshots(&self) -> bool {
        self.is_running() && !self.is_log_paused
    }

    /// Yields to a voter that may have space. This node cannot be re-elected meanwhile, because its
    /// vote must be durable. A sole voter waits instead.
    pub(crate) fn resign_if_disk_full(&mut self, now: Now) {
        if self.store.is_full() && self.raft.is_leader() && self.raft.voters().len() > 1 {
            tracing::warn!("resigning as active controller: the disk is full");
            self.resign(now);
        }
    }

    pub(crate) fn resign(&mut self, now: Now) {
        self.raft.resign(now, &mut self.outputs);
    }

    /// Closes the log, then emits [`Effect::Stopped`].
    pub(crate) fn close(&mut self, now: Now, effects: &mut Effects<Message>) {
        if matches!(self.stage, Stage::Loading(_) | Stage::Running) {
            self.stage = Stage::Closing;
            self.store.close(now, self.high_watermark.unwrap_or(Offset(0)), effects);
        }
    }

    /// Stops the node with an error message.
    pub(crate) fn fail(&mut self, message: String, effects: &mut Effects<Message>) {
        if !self.is_stopped() {
            self.stage = Stage::Stopped;
            effects.push(Effect::Fail { message });
        }
    }

    /// Executes raft's outputs and the store's events until one needs another component.
    pub(crate) fn poll(&mut self, now: Now, effects: &mut Effects<Message>) -> Option<RaftEvent> {
        while !self.is_stopped() {
            if let Some((to, response)) = self.inbound.next_response() {
                return Some(RaftEvent::Respond(to, response));
            }
            if let Some(output) = self.next_output() {
                match self.execute(now, output, effects) {
                    Some(event) => return Some(event),
                    None => continue,
                }
            }
            let events = self.store.take_events();
            if events.is_empty() {
                break;
            }
            events.into_iter().for_each(|event| self.on_store_event(now, event, effects));
        }
        None
    }

    fn next_output(&mut self) -> Option<Output> {
        self.backlog.extend(self.outputs.drain(..));
        let index = self.backlog.iter().position(|output| {
            !self.is_log_paused
                || matches!(
                    output,
                    Output::WriteElection(..) | Output::Send { .. } | Output::Reply { .. }
                )
        })?;
        self.backlog.remove(index)
    }

    fn execute(
        &mut self,
        now: Now,
        output: Output,
        effects: &mut Effects<Message>,
    ) -> Option<RaftEvent> {
        match output {
            Output::WriteElection(state, write) => {
                self.election_write = Some(write);
                self.store.write_election(self.raft.election_text(state), effects);
            }
            // Fetch responses and votes can arrive while the log is closing.
            Output::Append(_) | Output::Truncate(_) | Output::Leading(_) if !self.is_running() => {}
            Output::Append(batch) => match replay::apply(&mut self.timeline, &batch) {
                Ok(()) => self.store.append(now, &batch),
                Err(InvalidBatch { offset, error }) => self.fail(
                    format!("The metadata record at offset {offset} cannot be applied: {error}"),
                    effects,
                ),
            },
            Output::Truncate(offset) => {
                tracing::info!(%offset, "truncating the metadata log");
                self.timeline.truncate(offset);
                self.is_log_paused = true;
                self.store.truncate(now, offset, effects);
            }
            // This history has no claim on a voter that has never been part of it.
            Output::Send { to: Peer::Node(voter), request, .. }
                if matches!(request.body, raft::RequestBody::Conflict { .. })
                    && self.has_begun_without(voter) => {}
            Output::Send { to, id, request } => return Some(RaftEvent::Send { to, id, request }),
            Output::Reply { id, reply } => {
                self.inbound.on_reply(id, reply, &mut self.store, effects)
            }
            // The epoch ended while the log was paused. A later one has its own `Leading`.
            Output::Leading(epoch) if !self.raft.is_leader_in(epoch) => {
                tracing::info!(%epoch, "lost quorum leadership before activation");
            }
            Output::Leading(epoch) => {
                tracing::info!(%epoch, "this node is the active controller");
                return Some(RaftEvent::Leading);
            }
            Output::Following { epoch, leader } => {
                match leader {
                    Some(leader) => tracing::info!(%epoch, %leader, "found the active controller"),
                    None => tracing::info!(%epoch, "there is no active controller"),
                }
                return Some(RaftEvent::Following(leader));
            }
            Output::HighWatermark(offset) => {
                self.high_watermark = Some(offset);
                return Some(RaftEvent::Committed);
            }
            Output::SnapshotChunk { id, position, bytes } => {
                self.store.write_snapshot_chunk((id, position), bytes, effects);
            }
            Output::InstallSnapshot(id) => {
                self.is_log_paused = true;
                let committed = self.timeline.image_at(self.raft.committed()).clone();
                self.store.install_snapshot(id, committed, effects);
            }
            Output::Conflict { leader } => self.on_conflict(now, leader, effects),
            Output::ConflictReported(voter) => self.on_conflict_reported(now, voter, effects),
        }
        None
    }

    fn on_conflict(&mut self, now: Now, leader: NodeId, effects: &mut Effects<Message>) {
        if self.has_begun_without(leader) {
            return self.give_way_to(now, leader, effects);
        }
        let (raft, log_dir) = (&self.raft, self.store.log_dir());
        let message = conflict::leader_lacks_records(raft, leader, log_dir, self.is_controller);
        self.fail(message, effects);
    }

    /// A voter that has been part of this history cannot stop it by returning with another one.
    fn on_conflict_reported(&mut self, now: Now, voter: NodeId, effects: &mut Effects<Message>) {
        if self.has_begun_without(voter) {
            return self.give_way_to(now, voter, effects);
        }
        tracing::warn!(
            %voter,
            "a voter has stopped, because its metadata has another history. If a majority has to \
             be formatted again to return to this node's history, use {}",
            conflict::format_options(&self.raft)
        );
    }

    fn has_begun_without(&self, voter: NodeId) -> bool {
        self.is_controller
            && self.raft.committed() > Offset(0)
            && conflict::began_without(self.timeline.applied(), voter)
    }

    /// The stop outlasts restarts, or this history would serve again while `voter` is down.
    fn give_way_to(&mut self, now: Now, voter: NodeId, effects: &mut Effects<Message>) {
        if self.is_running() {
            self.resign(now);
            self.stage = Stage::Closing;
            let message = conflict::began_anew(&self.raft, voter, self.store.log_dir());
            self.store.fail_for_good(message, effects);
        }
    }

    fn on_store_event(&mut self, now: Now, event: StoreEvent, effects: &mut Effects<Message>) {
        match event {
            StoreEvent::Failed(message) => self.fail(message, effects),
            StoreEvent::SnapshotHeadRead(id, head) => self.snapshots.on_head_read(id, head),
            StoreEvent::SnapshotWritten(result) => {
                self.snapshots.on_written(now, result, &mut self.raft, &mut self.store, effects);
            }
            StoreEvent::ElectionWritten => {
                let write = self.election_write.take().expect("a write was in flight");
                self.raft.on_election_written(now, write, &mut self.outputs);
            }
            StoreEvent::Synced(offset) => self.raft.on_synced(now, offset, &mut self.outputs),
            StoreEvent::Truncated => {
                self.is_log_paused = false;
                self.raft.on_truncated(now, &mut self.outputs);
            }
            StoreEvent::RangeRead(id, bytes) | StoreEvent::SnapshotChunkRead(id, bytes) => {
                self.inbound.on_read(id, bytes);
            }
            StoreEvent::SnapshotInstalled(installed) => self.on_installed(now, *installed, effects),
            StoreEvent::SnapshotRejected(id, DownloadError::OtherHistory) => {
                self.is_log_paused = false;
                self.raft.on_snapshot_conflict(now, id, &mut self.outputs);
            }
            StoreEvent::SnapshotRejected(id, error) => {
                let error = error.to_string();
                tracing::warn!(snapshot = id.file_name(), error, "discarding a fetched snapshot");
                self.is_log_paused = false;
                self.raft.on_snapshot_rejected(now, id, &mut self.outputs);
            }
            StoreEvent::Closed => {
                if matches!(self.stage, Stage::Closing) {
                    self.stage = Stage::Stopped;
                    effects.push(Effect::Stopped);
                }
            }
            StoreEvent::Found(_) | StoreEvent::Opened | StoreEvent::Loaded(_) => {
                if let Err(message) = self.continue_loading(now, event, effects) {
                    self.fail(message, effects);
                }
            }
        }
    }

    fn continue_loading(
        &mut self,
        now: Now,
        event: StoreEvent,
        effects: &mut Effects<Message>,
    ) -> Result<(), String> {
        // The node may have been stopped while loading.
        let Stage::Loading(loader) = &mut self.stage else { return Ok(()) };
        let (raft, store) = (&mut self.raft, &mut self.store);
        if loader.on_event(event, raft, store, &mut self.snapshots, &mut self.timeline, effects)? {
            self.bootstrap_records = loader.start_raft(now, raft, &mut self.outputs)?;
            self.stage = Stage::Running;
            self.snapshots.on_loaded(now, raft, store, effects);
        }
        Ok(())
    }

    fn on_installed(&mut self, now: Now, installed: Installed, effects: &mut Effects<Message>) {
        self.snapshots.replace_all(&installed, &mut self.store, effects);
        let Installed { id, bytes, snapshot, image } = installed;
        tracing::info!(snapshot = id.file_name(), bytes, "installed the leader's snapshot");
        self.is_log_paused = false;
        self.timeline = Timeline::at(image, id.end_offset);
        let (version, voters) = (snapshot.kraft_version, snapshot.voters);
        self.raft.on_snapshot_installed(now, (id, bytes), version, voters, &mut self.outputs);
    }
}

#[cfg(test)]
pub(crate) mod tests;
