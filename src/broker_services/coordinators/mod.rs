//! The coordinators on the internal partitions that this shard leads.

mod groups;
mod host;
#[cfg(test)]
mod leadership_tests;
mod loader;
mod log;
mod offset_verifier;
mod rebalances;
mod routing;
mod shares;
mod streams_config;
#[cfg(test)]
mod tests;
mod transactions;

use std::any::Any;
use std::collections::VecDeque;
use std::sync::Arc;

use base::{ExpiryGuard, Instant, Map, Now, Random, Token};
use broker_replicas::context::Context;
use broker_replicas::mail::Requester;
use broker_replicas::replicas::{CoordinatorLogs, Verification};
use broker_replicas::setup::Setup;
use group::{GroupCoordinator, GroupEnvelope, GroupRequest, StateRequests, StateResponses};
use io_api::{Effect, FileOutcome, Tunable};
use metadata::Image;
use protocol::{ErrorCode, Str};
use shard_messages::{CoordinatorRequest, PartitionKey, Progress, Reply};
use share_state::{Operation, Prune, ShareCoordinator};
use telemetry::{DataReport, Groups, ShareOffsets};
use txn::{MarkersWritten, TransactionCoordinator, WriteMarkers};

use self::host::{CoordinatorHost, HostOutput, Hosted};
use self::log::ReplicaLogs;
use self::offset_verifier::{Commit, OffsetVerifier};
use self::rebalances::{Rebalances, waiting_bytes};

/// The limit on pending requests at one host, as a multiple of [`Setup::coordinator_requests_max`].
/// Excess requests get a retriable error.
const PENDING_PER_CALL_MAX: usize = 8;

/// Offsets that one turn adds to a report. The committed offsets of one group are not split.
const OFFSETS_PER_SLICE: Tunable = Tunable::new("reported offsets", 1, 512);

/// Where the report of one type of coordinator continues. The default is the start.
#[derive(Debug, Default)]
pub struct Cursor<P>(Option<(PartitionKey, P)>);
pub type GroupCursor = Cursor<group::ReportPosition>;
pub type ShareCursor = Cursor<share_state::ReportPosition>;

/// An instruction for the marker channel from the transaction coordinator on a partition.
#[derive(Debug)]
pub enum MarkerCommand {
    Write(PartitionKey, WriteMarkers),
    /// Drops all of that coordinator's markers without reporting them.
    Cancel(PartitionKey),
}

/// Connects a host for each type of coordinator to the rest of the shard.
#[derive(Debug)]
pub struct Coordinators {
    groups: CoordinatorHost<GroupCoordinator>,
    rebalances: Rebalances,
    verifier: OffsetVerifier,
    transactions: CoordinatorHost<TransactionCoordinator>,
    shares: CoordinatorHost<ShareCoordinator>,
    share_writes: u64,
    marker_commands: VecDeque<MarkerCommand>,
    /// The requests of group coordinators for the persister, each with a tag.
    state_requests: VecDeque<(u64, Vec<share_state::Request>)>,
    /// The coordinator and the group that wait for each tag.
    state_waiters: Map<u64, (PartitionKey, Str)>,
    last_state_tag: u64,
    /// Set once an image has shown this process's registration.
    has_registered: bool,
}

impl Coordinators {
    pub fn new(setup: &Setup, random: Random) -> Self {
        let pending_max = setup.coordinator_requests_max * PENDING_PER_CALL_MAX;
        let group_config = groups::config(&setup.config);
        let transactions = CoordinatorHost::new(
            transactions::config(&setup.config),
            random.fork("txn"),
            pending_max,
            setup.tuning,
        );
        Self {
            verifier: OffsetVerifier::new(
                setup.coordinator_requests_max,
                group_config.write.commit_timeout,
            ),
            shares: CoordinatorHost::new(
                shares::config(&setup.config),
                random.fork("share"),
                pending_max,
                setup.tuning,
            ),
            groups: CoordinatorHost::new(group_config, random, pending_max, setup.tuning),
            rebalances: Rebalances::new(setup.shared.rebalances.clone()),
            transactions,
            share_writes: 0,
            marker_commands: VecDeque::new(),
            state_requests: VecDeque::new(),
            state_waiters: Map::default(),
            last_state_tag: 0,
            has_registered: false,
        }
    }

    pub fn pending_requests(&self) -> usize {
        self.groups.pending_requests()
            + self.transactions.pending_requests()
            + self.shares.pending_requests()
            + self.verifier.pending_requests()
    }

    /// Whether [`Self::report_groups`] makes no progress until [`Self::on_computed`].
    pub fn delays_report(&self) -> bool {
        self.groups.is_any_away()
    }

    /// Adds a slice of the groups to a report. Returns where to continue, if any are left.
    pub fn report_groups(
        &self,
        now_ms: i64,
        from: GroupCursor,
        report: &mut Groups,
    ) -> Option<GroupCursor> {
        if self.delays_report() {
            return Some(from);
        }
        report_slice(&self.groups, from, |it, position, budget| {
            it.report(now_ms, self.groups.image(), position, budget, report)
        })
    }

    /// Adds a slice of the share partitions that have state, as [`Self::report_groups`] does.
    pub fn report_share_offsets(
        &self,
        now_ms: i64,
        from: ShareCursor,
        report: &mut ShareOffsets,
    ) -> Option<ShareCursor> {
        report_slice(&self.shares, from, |it, position, budget| {
            it.report(now_ms, position, budget, report)
        })
    }

    /// Adds the totals and the open transactions, which need no slices.
    pub fn report_totals(&self, report: &mut DataReport) {
        report.group_coordinators = self.groups.counts();
        report.share_coordinators = self.shares.counts();
        report.transaction_coordinators = self.transactions.counts();
        report.group_counters = self.groups.counters();
        self.transactions.active(None).for_each(|(_, it)| it.report(&mut report.transactions));
        report.share_state.partitions =
            self.shares.active(None).map(|(_, it)| it.share_partitions() as u64).sum();
        report.share_state.writes = self.share_writes;
    }

    pub fn handle_groups(
        &mut self,
        cx: &mut Context<'_>,
        replicas: &mut CoordinatorLogs<'_>,
        requester: Requester,
        mut parts: Vec<CoordinatorRequest<GroupEnvelope>>,
    ) {
        self.poll(cx, replicas);
        // A TxnOffsetCommit has exactly one part.
        if let Some(part) =
            parts.pop_if(|it| matches!(it.request.request, GroupRequest::TxnCommit(..)))
        {
            let commit = Commit { requester, part };
            let ready = self.verifier.admit(cx.now.mono, commit, |key, it, adds| {
                replicas.verifications().begin(cx, key, it.producer_id, it.producer_epoch, adds)
            });
            let Some(commit) = ready else { return };
            parts.push(commit.part);
        }
        // A JoinGroup or a SyncGroup also has exactly one part.
        if let Some(bytes) = parts.first().and_then(|part| waiting_bytes(&part.request)) {
            if !self.rebalances.admit(requester, bytes) {
                return self.groups.refuse(requester, &parts);
            }
            // The other members' requests need the same memory budget.
            cx.reply(requester, Reply::Progress(Progress::Parked { released_bytes: usize::MAX }));
        }
        self.groups.handle(cx.now, &ReplicaLogs { cx, replicas }, requester, &mut parts);
        cx.mail.spares.groups.requests.recycle(parts);
    }

    /// The requests for transaction coordinators that offset commits wait for.
    pub fn take_verifications(&mut self) -> Vec<Verification> {
        self.verifier.take_requests()
    }

    /// Completes one of [`Self::take_verifications`].
    pub fn verification_completed(
        &mut self,
        cx: &mut Context<'_>,
        replicas: &mut CoordinatorLogs<'_>,
        id: Token,
        error: ErrorCode,
    ) {
        self.poll(cx, replicas);
        let verified = self.verifier.complete(id, error, |key, it| {
            replicas.verifications().cancel(key, it.producer_id, it.producer_epoch);
        });
        if let Some(Commit { requester, part }) = verified {
            self.groups.handle(cx.now, &ReplicaLogs { cx, replicas }, requester, &mut vec![part]);
        }
    }

    pub fn handle_transactions(
        &mut self,
        cx: &mut Context<'_>,
        replicas: &mut CoordinatorLogs<'_>,
        requester: Requester,
        mut parts: Vec<CoordinatorRequest<txn::Request>>,
    ) {
        self.poll(cx, replicas);
        self.transactions.handle(cx.now, &ReplicaLogs { cx, replicas }, requester, &mut parts);
    }

    /// Makes the requests for a transaction coordinator wait for [`Self::release_transactions`].
    pub fn hold_transactions(&mut self, key: PartitionKey) {
        self.transactions.hold(key);
    }

    pub fn release_transactions(
        &mut self,
        cx: &mut Context<'_>,
        replicas: &mut CoordinatorLogs<'_>,
        key: PartitionKey,
    ) {
        self.poll(cx, replicas);
        self.transactions.release(cx.now, &ReplicaLogs { cx, replicas }, key);
    }

    pub fn handle_share_state(
        &mut self,
        cx: &mut Context<'_>,
        replicas: &mut CoordinatorLogs<'_>,
        requester: Requester,
        mut parts: Vec<CoordinatorRequest<share_state::Request>>,
    ) {
        self.poll(cx, replicas);
        let writes = parts.iter().filter(|it| matches!(it.request.operation, Operation::Write(_)));
        self.share_writes += writes.count() as u64;
        self.shares.handle(cx.now, &ReplicaLogs { cx, replicas }, requester, &mut parts);
    }

    /// The shard drains these right after [`Self::end_of_turn`].
    pub fn next_marker_command(&mut self) -> Option<MarkerCommand> {
        self.marker_commands.pop_front()
    }

    /// The shard drains these right after [`Self::end_of_turn`].
    pub fn next_state_requests(&mut self) -> Option<(u64, Vec<share_state::Request>)> {
        self.state_requests.pop_front()
    }

    /// Completes one of [`Self::next_state_requests`], unless its coordinator is gone.
    pub fn state_requests_completed(
        &mut self,
        now: Now,
        tag: u64,
        responses: Vec<share_state::Response>,
    ) {
        if let Some((key, group)) = self.state_waiters.remove(&tag) {
            self.groups.on_event(now, key, StateResponses { group, responses });
        }
    }

    /// Completes a [`MarkerCommand::Write`].
    pub fn markers_written(&mut self, now: Now, source: PartitionKey, written: MarkersWritten) {
        self.transactions.on_event(now, source, written);
    }

    /// Applies the pending events of the internal partitions.
    ///
    /// Until a restarted broker has registered, the image may show its previous process as the
    /// leader of logs that have since lost their unsynced end. A coordinator on such a log would
    /// repeat old markers, ending newer transactions, and reuse offsets within the leader epoch.
    pub fn poll(&mut self, cx: &mut Context<'_>, replicas: &mut CoordinatorLogs<'_>) {
        self.has_registered =
            self.has_registered || cx.view.is_some_and(|view| view.is_registered(cx.setup.node));
        while self.has_registered
            && let Some((key, event)) = replicas.next_event()
        {
            let (now, logs) = (cx.now, &mut ReplicaLogs { cx, replicas });
            self.groups.on_partition_event(now, logs, key, &event);
            self.transactions.on_partition_event(now, logs, key, &event);
            self.shares.on_partition_event(now, logs, key, &event);
        }
    }

    pub fn on_file_read(&mut self, now: Now, key: PartitionKey, tag: u64, outcome: FileOutcome) {
        let result = outcome.read().map_err(|error| error.to_string());
        self.groups.on_file_read(now, key, tag, &result);
        self.transactions.on_file_read(now, key, tag, &result);
        self.shares.on_file_read(now, key, tag, &result);
    }

    pub fn guard_expiry(&mut self, guard: ExpiryGuard) {
        self.groups.guard_expiry(guard);
        self.transactions.guard_expiry(guard);
        self.shares.guard_expiry(guard);
    }

    pub fn update_metadata(&mut self, now: Now, image: &Arc<Image>) {
        self.groups.update_metadata(now, image);
        self.transactions.update_metadata(now, image);
        self.shares.update_metadata(now, image);
    }

    /// When the coordinators need their next turn; `now` if they have unflushed work.
    #[inline]
    pub fn next_timer(&self, now: Instant) -> Option<Instant> {
        let timers = [
            self.groups.next_timer(now),
            self.transactions.next_timer(now),
            self.shares.next_timer(now),
            self.verifier.next_timer(now),
        ];
        Instant::earliest(timers)
    }

    pub fn on_time(&mut self, cx: &mut Context<'_>, replicas: &mut CoordinatorLogs<'_>) {
        self.poll(cx, replicas);
        let (now, logs) = (cx.now, &mut ReplicaLogs { cx, replicas });
        while let Some(Commit { requester, part }) = self.verifier.pop_expired(now.mono) {
            self.groups.handle(now, logs, requester, &mut vec![part]);
        }
        self.groups.on_time(now, logs);
        self.transactions.on_time(now, logs);
        self.shares.on_time(now, logs);
    }

    /// Gives the coordinators with large steps to helper threads. A report of the groups waits for
    /// them, so none may leave while one is in progress. Runs after [`Self::end_of_turn`].
    pub fn start_computations(&mut self, cx: &mut Context<'_>) {
        while let Some(computation) = self.groups.next_departure(cx.now) {
            cx.effects.push(Effect::Compute(computation));
        }
    }

    /// Completes one of [`Self::start_computations`], which have the token [`Token::NONE`].
    pub fn on_computed(
        &mut self,
        cx: &mut Context<'_>,
        replicas: &mut CoordinatorLogs<'_>,
        result: Box<dyn Any + Send>,
    ) {
        self.poll(cx, replicas);
        let returned = *result.downcast().expect("only group coordinators have large steps");
        self.groups.on_returned(cx.now, &mut ReplicaLogs { cx, replicas }, returned);
    }

    /// Appends this turn's records and sends the replies. Runs before the replicas write.
    pub fn end_of_turn(&mut self, cx: &mut Context<'_>, replicas: &mut CoordinatorLogs<'_>) {
        self.poll(cx, replicas);
        self.groups.flush(cx.now, &mut ReplicaLogs { cx, replicas });
        self.transactions.flush(cx.now, &mut ReplicaLogs { cx, replicas });
        self.shares.flush(cx.now, &mut ReplicaLogs { cx, replicas });
        while let Some(output) = self.shares.next_output() {
            match output {
                HostOutput::Reply(to, responses) => {
                    cx.reply(to, Reply::ShareState(responses.into_vec(Vec::new)))
                }
                HostOutput::Action(key, Prune(before)) => replicas.prune(cx, key, before),
                HostOutput::Unloaded(_) => {}
            }
        }
        while let Some(output) = self.groups.next_output() {
            match output {
                HostOutput::Reply(to, responses) => {
                    self.rebalances.on_reply(to);
                    let responses = responses.into_vec(|| cx.mail.spares.groups.replies.take());
                    cx.reply(to, Reply::Group(responses));
                }
                HostOutput::Action(key, StateRequests { group, requests }) => {
                    self.last_state_tag += 1;
                    self.state_waiters.insert(self.last_state_tag, (key, group));
                    self.state_requests.push_back((self.last_state_tag, requests));
                }
                HostOutput::Unloaded(key) => self.state_waiters.retain(|_, it| it.0 != key),
            }
        }
        while let Some(output) = self.transactions.next_output() {
            match output {
                HostOutput::Reply(to, responses) => {
                    cx.reply(to, Reply::Transaction(responses.into_vec(Vec::new)))
                }
                HostOutput::Action(key, markers) => {
                    self.marker_commands.push_back(MarkerCommand::Write(key, markers));
                }
                HostOutput::Unloaded(key) => {
                    self.marker_commands.push_back(MarkerCommand::Cancel(key))
                }
            }
        }
    }
}

fn report_slice<M: Hosted, P: Default>(
    host: &CoordinatorHost<M>,
    Cursor(mut from): Cursor<P>,
    mut report: impl FnMut(&M, P, &mut usize) -> Option<P>,
) -> Option<Cursor<P>> {
    let mut budget = OFFSETS_PER_SLICE.count(host.tuning());
    host.active(from.as_ref().map(|(key, _)| *key)).find_map(|(key, machine)| {
        let position = from.take().filter(|(at, _)| *at == key).map(|(_, position)| position);
        let rest = report(machine, position.unwrap_or_default(), &mut budget)?;
        Some(Cursor(Some((key, rest))))
    })
}
