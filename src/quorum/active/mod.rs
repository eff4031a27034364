//! The state that exists only on the active controller, and only for one leader epoch.

mod commit_queue;
pub(crate) mod decision;
pub(crate) mod heartbeats;
mod periodic;

use base::{Instant, NodeId, Now, Offset, Uuid, millis};
use controller::balancing::Balancer;
use controller::safe_stop::{ClusterView, SafeStops};
use controller::{
    Activation, ApiError, BrokerHealth, HeldReassignments, MutationQuotas, OfflinePartitions,
    Params, Proposal,
};
use io_api::{Tunable, Tuning};
use metadata::{Draft, VersionedRecord};
use protocol::safe_stop::{StopRequest, StopResponse};
use protocol::{ControllerRegistrationRequest, NoOpRecord};

use crate::raft_driver::RaftDriver;
use crate::raft_driver::prepared::PreparedBatch;
use crate::request::{PendingRequest, Requester, ResponseFrame};
use commit_queue::CommitQueue;
use decision::{Decision, Encoded};
use heartbeats::Heartbeats;
use periodic::{Schedule, Task};

/// An admin request with more records or elements is staged. One turn prepares this many records.
pub(crate) const RECORDS_PER_TURN: Tunable = Tunable::new("metadata records", 1, 1024);

/// The remaining work of a staged request.
#[derive(Debug)]
enum Stage {
    /// The draft has the image that the decision is based on.
    Decide(Decision, Draft),
    Prepare(PreparedBatch, ResponseFrame),
}

impl Stage {
    /// Runs one step of the decision.
    fn step(self) -> Self {
        let Self::Decide(Decision::Pending(_, step), draft) = self else { return self };
        match step() {
            pending @ Decision::Pending(..) => Self::Decide(pending, draft),
            done => {
                let (batch, response) = Self::Decide(done, draft).into_batch();
                Self::Prepare(batch, response)
            }
        }
    }

    fn into_batch(self) -> (PreparedBatch, ResponseFrame) {
        match self {
            Self::Decide(decision, draft) => {
                let (records, response) = split(decision.finish());
                (PreparedBatch::new(draft, records), response)
            }
            Self::Prepare(batch, response) => (batch, response),
        }
    }
}

fn split(result: Encoded) -> (Vec<VersionedRecord>, ResponseFrame) {
    match result {
        Ok(Proposal { records, response }) => (records, Ok(response)),
        Err(message) => (Vec::new(), Err(message)),
    }
}

/// Whether background work may append records.
fn may_append(driver: &RaftDriver) -> bool {
    driver.is_leader() && !driver.is_disk_full() && !driver.is_congested()
}

/// The only writer of metadata records.
#[derive(Debug)]
pub(crate) struct ActiveController {
    /// The end offset of the activation records.
    activation_end: Offset,
    /// Decided on the applied image, so no other record may be decided before these are appended.
    staged: Option<(PendingRequest, Stage)>,
    /// Whether a turn has passed since that stage began.
    has_paused: bool,
    commit_queue: CommitQueue,
    heartbeats: Heartbeats,
    schedule: Schedule,
    mutation_quotas: MutationQuotas,
    balancer: Balancer,
    offline: OfflinePartitions,
    held_reassignments: HeldReassignments,
    stops: SafeStops,
    health: BrokerHealth,
}

impl ActiveController {
    /// Appends the activation records and this controller's `registration`. `local_broker` is the
    /// incarnation id of the broker in this process.
    pub(crate) fn activate(
        now: Now,
        params: &Params,
        driver: &mut RaftDriver,
        registration: &ControllerRegistrationRequest,
        local_broker: Uuid,
    ) -> Self {
        assert!(driver.is_leader(), "only the quorum leader can be the active controller");
        let config = &params.config;
        let bootstrap = driver.take_bootstrap_records();
        let image = driver.timeline().applied();
        let records = controller::activation_records(&Activation {
            log_is_empty: image.provenance().last_offset < Offset(0),
            open_transaction: driver.timeline().transaction_start(),
            bootstrap: &bootstrap,
            min_insync_replicas: match config.settings().get("min.insync.replicas") {
                Some(config::Value::Integer(value)) => i32::try_from(*value).unwrap_or(1),
                _ => 1,
            },
        });
        driver.append(now, records);
        let proposal = controller::register_controller(driver.timeline().applied(), registration);
        let (image, epoch) = (driver.timeline().applied(), driver.raft().election().epoch);
        let health = BrokerHealth::new(now.mono, params, image, epoch.0);
        let records = [proposal.records, health.changes(image)].concat();
        let activation_end = driver.append(now, records);
        let timeout = millis(config.simple.broker_session_timeout_ms);
        let heartbeats =
            Heartbeats::new(now.mono, timeout, driver.timeline().applied(), local_broker);
        Self {
            activation_end,
            staged: None,
            has_paused: false,
            commit_queue: CommitQueue::default(),
            schedule: Schedule::new(now.mono, &config.simple, heartbeats.check_interval()),
            heartbeats,
            mutation_quotas: MutationQuotas::new(&config.simple),
            balancer: Balancer::new(now.mono, params, driver.timeline().applied(), activation_end),
            offline: OfflinePartitions::new(params, activation_end),
            held_reassignments: HeldReassignments::default(),
            stops: SafeStops::default(),
            health,
        }
    }

    /// Nothing is published or acknowledged until this holds.
    pub(crate) fn is_activation_committed(&self, high_watermark: Offset) -> bool {
        high_watermark >= self.activation_end
    }

    pub(crate) fn heartbeats(&mut self) -> &mut Heartbeats {
        &mut self.heartbeats
    }

    pub(crate) fn balancer(&mut self) -> &mut Balancer {
        &mut self.balancer
    }

    pub(crate) fn offline_partitions(&mut self) -> &mut OfflinePartitions {
        &mut self.offline
    }

    pub(crate) fn health(&mut self) -> &mut BrokerHealth {
        &mut self.health
    }

    pub(crate) fn mutation_quotas(&mut self) -> &mut MutationQuotas {
        &mut self.mutation_quotas
    }

    /// Decides whether a node may stop.
    pub(crate) fn request_stop(
        &mut self,
        now: Now,
        params: &Params,
        driver: &RaftDriver,
        request: &StopRequest,
    ) -> Result<Proposal<StopResponse>, ApiError> {
        let (voters, _) = driver.raft().progress(now).unwrap_or_default();
        let voters = Vec::from_iter(voters.into_iter().map(|voter| {
            let is_self = voter.key.id == params.node;
            let caught_up = if is_self { Some(now) } else { voter.last_caught_up };
            (voter.key.id, caught_up.map(|at| at.mono))
        }));
        let (image, sessions) = (driver.timeline().applied(), self.heartbeats.sessions());
        let view = ClusterView { now: now.mono, params, image, sessions, voters: &voters };
        self.stops.handle(view, request)
    }

    /// Appends a handler's records and holds its response until they commit. A response without
    /// records waits too, because it may depend on earlier uncommitted ones.
    pub(crate) fn submit(
        &mut self,
        now: Now,
        driver: &mut RaftDriver,
        request: PendingRequest,
        result: Encoded,
    ) {
        assert!(self.staged.is_none(), "the request was decided without the staged records");
        let (records, response) = split(result);
        self.commit_queue.push(driver.append(now, records), request, response);
    }

    /// Like [`Self::submit`], but finishes the decision and prepares the records in later turns.
    pub(crate) fn stage(
        &mut self,
        driver: &RaftDriver,
        request: PendingRequest,
        decision: Decision,
    ) {
        assert!(self.staged.is_none(), "the request was decided without the staged records");
        assert!(matches!(decision, Decision::Pending(..)), "a staged decision has a step left");
        let stage = Stage::Decide(decision, driver.timeline().draft());
        (self.staged, self.has_paused) = (Some((request, stage)), false);
    }

    pub(crate) fn has_staged(&self) -> bool {
        self.staged.is_some()
    }

    /// Must precede every decision.
    pub(crate) fn append_staged(&mut self, now: Now, driver: &mut RaftDriver) {
        let Some((request, stage)) = self.staged.take() else { return };
        let (batch, response) = stage.into_batch();
        // Without the leadership, the request waits for the end of the epoch.
        let end =
            if driver.is_leader() { driver.append_prepared(now, batch) } else { Offset(i64::MAX) };
        self.commit_queue.push(end, request, response);
    }

    /// Fences the broker with this id and epoch, and lets its successor register.
    pub(crate) fn on_broker_exited(
        &mut self,
        now: Now,
        params: &Params,
        driver: &mut RaftDriver,
        broker: (NodeId, i64),
    ) {
        self.append_staged(now, driver);
        self.health.on_exited(broker.0);
        let records =
            self.heartbeats.fence_exited_broker(params, driver.timeline().applied(), broker);
        driver.append(now, records);
    }

    pub(crate) fn pop_committed(
        &mut self,
        high_watermark: Offset,
    ) -> Option<(Requester, ResponseFrame)> {
        self.commit_queue.pop_committed(high_watermark)
    }

    pub(crate) fn awaits_commit(&self) -> bool {
        !self.commit_queue.is_empty() || self.has_staged()
    }

    /// Removes the requests that have expired. Their records may still commit.
    pub(crate) fn expire(
        &mut self,
        is_expired: impl Fn(&PendingRequest) -> bool,
    ) -> Vec<PendingRequest> {
        self.commit_queue.expire(is_expired)
    }

    /// Ends the epoch. Returns the uncommitted requests and discards their responses.
    pub(crate) fn into_uncommitted(self) -> impl Iterator<Item = PendingRequest> {
        self.commit_queue.into_requests().chain(self.staged.map(|(request, ..)| request))
    }

    pub(crate) fn next_timer(&self, driver: &RaftDriver) -> Option<Instant> {
        if self.has_staged() {
            return Some(Instant::ZERO);
        }
        let elections = self.offline.next_timer(driver.timeline().applied());
        let health = self.health.next_timer(driver.timeline().applied());
        let background = Instant::earliest([elections, health, self.balancer.next_timer()]);
        Instant::earliest([self.schedule.next_timer(), background.filter(|_| may_append(driver))])
    }

    pub(crate) fn run_periodic_tasks(
        &mut self,
        now: Now,
        params: &Params,
        driver: &mut RaftDriver,
    ) {
        if !self.advance_staged(driver.tuning()) {
            return;
        }
        self.append_staged(now, driver);
        while let Some(task) = self.schedule.pop_due(now.mono) {
            if !driver.is_leader() {
                continue;
            }
            let mut has_more = false;
            if !driver.is_disk_full() {
                let proposal = self.run(now, task, params, driver);
                driver.append(now, proposal.records);
                has_more = proposal.response;
            }
            self.schedule.reschedule(now.mono, task, has_more);
        }
        if may_append(driver) {
            let records = self.offline.poll(now.mono, params, driver.timeline().applied());
            if !records.is_empty() {
                driver.append(now, records);
                self.offline.observe(params, driver.timeline().applied());
            }
        }
        if may_append(driver) {
            let records = self.health.poll(now.mono, params, driver.timeline().applied());
            if !records.is_empty() {
                driver.append(now, records);
            }
        }
        if may_append(driver) {
            let records = self.balancer.poll(now.mono, params, driver.timeline().applied());
            if !records.is_empty() {
                driver.append(now, records);
            }
        }
    }

    /// Does one turn's work on the staged request. Returns whether only its append is left.
    fn advance_staged(&mut self, tuning: Tuning) -> bool {
        match &mut self.staged {
            None => true,
            // Skip a turn, to serve the requests that arrived during the previous stage.
            Some(_) if !std::mem::replace(&mut self.has_paused, true) => false,
            Some((_, Stage::Prepare(batch, _))) => batch.advance(RECORDS_PER_TURN.count(tuning)),
            Some((_, Stage::Decide(..))) => {
                self.staged = self.staged.take().map(|(request, it)| (request, it.step()));
                self.has_paused = false;
                false
            }
        }
    }

    /// Returns the task's records, and whether it may have more work.
    fn run(
        &mut self,
        now: Now,
        task: Task,
        params: &Params,
        driver: &RaftDriver,
    ) -> Proposal<bool> {
        let image = driver.timeline().applied();
        match task {
            Task::WriteNoOp => {
                let record = VersionedRecord { record: NoOpRecord::default().into(), version: 0 };
                Proposal::new(vec![record], false)
            }
            Task::FenceStaleBroker => {
                let mut proposal = self.heartbeats.fence_stale_broker(now.mono, params, image);
                proposal.records.extend(self.stops.expire(now.mono, image));
                proposal
            }
            Task::CompleteReassignments => self.held_reassignments.complete(params, image),
            Task::BalanceLeaders => controller::balance_leaders(params, image),
            Task::ElectUncleanLeaders => {
                self.offline.reconsider();
                controller::elect_unclean_leaders(params, image)
            }
            Task::RemoveExpiredTokens => {
                let guard = driver.clocks().keeper().guard();
                controller::remove_expired_tokens(image, guard.earliest_ms(now))
            }
        }
    }
}
