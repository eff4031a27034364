//! One replica of the metadata log: its entry points and the state that all roles share.
//!
//! Each entry point applies an event and ends in [`Raft::poll`].

mod addresses;
mod ballots;
mod candidate;
mod changes;
mod conflict;
mod epochs;
mod fetching;
mod follower;
mod leader;
mod prospective;
mod refetch;
mod requests;
mod resigned;
#[cfg(test)]
mod tests;
mod transitions;
mod unattached;
mod votes;

use std::sync::Arc;

use base::{Duration, Instant, LeaderEpoch, NodeId, Now, Offset, Random};
use bytes::Bytes;
use records::{Batch, BatchBuilder, Compression, NewRecord};
use smart_default::SmartDefault;

use self::candidate::Candidate;
use self::conflict::Conflict;
use self::follower::Follower;
use self::leader::Leader;
pub use self::leader::Progress;
use self::prospective::Prospective;
use self::resigned::Resigned;
use self::unattached::Unattached;
use crate::control::control_records;
use crate::election::{ElectionState, ReplicaKey};
use crate::history::VoterHistory;
use crate::log::{BatchError, LogView};
use crate::messages::{LeaderInfo, Peer, Reply, Request, RequestBody, RequestId};
use crate::outbox::{ElectionWritten, Outbox, Output};
use crate::peers::Peers;
use crate::snapshot::SnapshotId;
use crate::voters::{Voter, VoterEndpoint, VoterSet};

/// The most role transitions in one poll.
const TRANSITIONS_PER_POLL_MAX: usize = 8;
/// The most election timeouts that a slow disk adds to a role's timeout.
const SLOW_DISK_TIMEOUTS_MAX: u32 = 5;

/// The quorum's timeouts (`QuorumConfig`). The defaults are Kafka's.
#[derive(Clone, Copy, Debug, SmartDefault)]
pub struct Timing {
    /// `controller.quorum.election.timeout.ms`. Jitter adds up to the same amount.
    #[default(Duration::from_millis(1_000))]
    pub election_timeout: Duration,
    /// `controller.quorum.fetch.timeout.ms`. The leader's check-quorum timeout is 1.5 times this.
    #[default(Duration::from_millis(2_000))]
    pub fetch_timeout: Duration,
    /// `controller.quorum.election.backoff.max.ms`: the longest wait after EndQuorumEpoch.
    #[default(Duration::from_millis(1_000))]
    pub election_backoff_max: Duration,
    /// `controller.quorum.request.timeout.ms`.
    #[default(Duration::from_millis(2_000))]
    pub request_timeout: Duration,
    /// `controller.quorum.retry.backoff.ms`.
    #[default(Duration::from_millis(20))]
    pub retry_backoff: Duration,
    /// How long a Fetch waits for records (`KafkaRaftClient.MAX_FETCH_WAIT_MS`).
    #[default(Duration::from_millis(500))]
    pub fetch_wait: Duration,
}

/// A replica's identity and configuration.
#[derive(Clone, Debug)]
pub struct Params {
    /// The local replica. A broker has no endpoints.
    pub own: Voter,
    /// The id of the cluster.
    pub cluster_id: Arc<str>,
    /// `controller.quorum.voters`; empty in a dynamic quorum.
    pub configured_voters: VoterSet,
    /// How many `controller.quorum.bootstrap.servers` there are.
    pub bootstrap_servers: usize,
    /// `controller.quorum.auto.join.enable` (KIP-1186).
    pub auto_join: bool,
    /// `controller.quorum.fetch.max.bytes`: the size limit in this replica's Fetch requests.
    pub fetch_bytes_max: u32,
    /// `controller.quorum.fetch.snapshot.max.bytes`: that in its FetchSnapshot requests.
    pub snapshot_chunk_bytes_max: i32,
    /// The timeouts.
    pub timing: Timing,
    /// The source of timeout jitter and peer selection.
    pub random: Random,
}

/// Why a replica cannot start.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RaftError {
    /// There are neither voters nor bootstrap servers.
    #[error(
        "the quorum has no voters: format the node with --standalone, or name it in \
         controller.quorum.voters"
    )]
    NoVoters,
    /// A voter's log has a higher epoch than its `quorum-state`.
    #[error(
        "the log has records of epoch {log}, but quorum-state is at epoch {state}: quorum-state \
         was lost or belongs to another log"
    )]
    ElectionLost {
        /// The epoch of the last record.
        log: LeaderEpoch,
        /// The epoch of `quorum-state`.
        state: LeaderEpoch,
    },
}

/// Records can only be appended by the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("this node does not lead the quorum")]
pub struct NotLeader;

/// A leader and its endpoints, which are empty if unknown.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct LeaderAddress {
    pub(crate) id: NodeId,
    pub(crate) endpoints: Vec<VoterEndpoint>,
}

/// See `transitions` for the state diagram.
#[derive(Clone, Debug)]
pub(crate) enum Role {
    Unattached(Unattached),
    Prospective(Prospective),
    Candidate(Candidate),
    Leader(Box<Leader>),
    Follower(Follower),
    Resigned(Resigned),
}

/// Planted faults that the simulation's checkers must detect.
#[cfg(test)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Faults {
    /// The leader commits records of earlier epochs by counting replicas.
    pub(crate) commits_older_epochs: bool,
    /// A follower keeps a diverging log suffix.
    pub(crate) loses_truncations: bool,
    /// A follower acknowledges unsynced records.
    pub(crate) acks_unsynced: bool,
}

/// One replica of the metadata log.
#[derive(Clone, Debug)]
pub struct Raft {
    own: Voter,
    cluster_id: Arc<str>,
    bootstrap_servers: usize,
    auto_join: bool,
    fetch_bytes_max: u32,
    snapshot_chunk_bytes_max: i32,
    timing: Timing,
    random: Random,
    epoch: LeaderEpoch,
    role: Role,
    log: LogView,
    voters: VoterHistory,
    outbox: Outbox,
    /// The start of the `quorum-state` write in flight. The role is not polled meanwhile, because
    /// the outbox would hold its requests.
    writing_since: Option<Instant>,
    peers: Peers,
    high_watermark: Option<Offset>,
    /// The downloaded snapshot that is replacing the log. Meanwhile the replica starts no election,
    /// and compares candidates with its old log.
    installing: Option<SnapshotId>,
    /// Set once the replica has halted.
    conflict: Option<Conflict>,
    is_started: bool,
    has_caught_up: bool,
    #[cfg(test)]
    pub(crate) faults: Faults,
}

impl Raft {
    /// Creates a replica. Load the snapshot and the log before calling [`Raft::start`].
    pub fn new(params: Params) -> Self {
        let (bootstrap_servers, auto_join) = (params.bootstrap_servers, params.auto_join);
        let Params { own, cluster_id, configured_voters, timing, random, .. } = params;
        Self {
            own,
            cluster_id,
            bootstrap_servers,
            auto_join,
            fetch_bytes_max: params.fetch_bytes_max,
            snapshot_chunk_bytes_max: params.snapshot_chunk_bytes_max,
            timing,
            random,
            epoch: LeaderEpoch(0),
            role: Role::Unattached(Unattached::default()),
            log: LogView::default(),
            voters: VoterHistory::new(&configured_voters),
            outbox: Outbox::default(),
            writing_since: None,
            peers: Peers::new(timing.request_timeout, timing.retry_backoff),
            high_watermark: None,
            installing: None,
            conflict: None,
            is_started: false,
            has_caught_up: false,
            #[cfg(test)]
            faults: Faults::default(),
        }
    }

    /// Loads the latest snapshot at startup, before the batches that follow it.
    pub fn on_snapshot(
        &mut self,
        id: SnapshotId,
        bytes: u64,
        kraft_version: i16,
        voters: Option<VoterSet>,
    ) {
        self.log.reset_to(id);
        self.voters.reset(id.end_offset, kraft_version, voters);
        self.add_snapshot(id, bytes);
    }

    /// Loads the next batch of the log at startup.
    ///
    /// # Errors
    /// If the stored log is corrupt.
    pub fn on_batch(&mut self, batch: &Batch) -> Result<(), BatchError> {
        assert!(!self.is_started, "the log is read before the start");
        self.append_to_view(batch)
    }

    /// Starts the replica. The whole log must be loaded and durable. `election` is the content of
    /// `quorum-state`, if the file exists.
    ///
    /// # Errors
    /// See [`RaftError`].
    pub fn start(
        &mut self,
        now: Now,
        election: Option<ElectionState>,
        out: &mut Vec<Output>,
    ) -> Result<(), RaftError> {
        assert!(!self.is_started, "a replica starts once");
        let mut election = election.unwrap_or(ElectionState::NONE);
        let log_epoch = self.log.end().epoch;
        if self.voters.voters().is_empty() && self.bootstrap_servers == 0 {
            return Err(RaftError::NoVoters);
        }
        if log_epoch > election.epoch {
            if self.is_voter() {
                // The voter may have forgotten a vote, and could vote twice in one epoch.
                return Err(RaftError::ElectionLost { log: log_epoch, state: election.epoch });
            }
            election = ElectionState { epoch: log_epoch, ..ElectionState::NONE };
        }
        self.is_started = true;
        self.log.mark_all_synced();
        self.restore_role(now, election);
        self.poll(now, out);
        Ok(())
    }

    /// Completes an [`Output::WriteElection`].
    pub fn on_election_written(
        &mut self,
        now: Now,
        written: ElectionWritten,
        out: &mut Vec<Output>,
    ) {
        self.outbox.on_written(written);
        let elapsed = now.mono.since(self.writing_since.take().expect("a write was in progress"));
        // The role now waits for up to two writes of its peers, whose disks may be as slow. With a
        // fixed timeout, each election would time out and start the next.
        let for_peers = (elapsed * 2).min(self.timing.election_timeout * SLOW_DISK_TIMEOUTS_MAX);
        self.role.extend_timeout(elapsed + for_peers);
        self.poll(now, out);
    }

    /// Reports that the local log is durable below `offset`.
    pub fn on_synced(&mut self, now: Now, offset: Offset, out: &mut Vec<Output>) {
        self.record_sync(now, offset);
        self.update_leader_high_watermark(now);
        self.poll(now, out);
    }

    /// Completes an [`Output::Truncate`].
    pub fn on_truncated(&mut self, now: Now, out: &mut Vec<Output>) {
        self.log.on_truncated();
        self.poll(now, out);
    }

    /// Registers a durable snapshot of committed records, so that replicas can fetch it.
    pub fn add_snapshot(&mut self, id: SnapshotId, bytes: u64) {
        self.log.add_snapshot(id, bytes);
        self.voters.trim_prefix(id.end_offset);
    }

    /// Unregisters a snapshot. The log then starts at the end of the oldest remaining one.
    pub fn drop_snapshot(&mut self, id: SnapshotId) {
        self.log.drop_snapshot(id);
    }

    /// Runs the timers that are due; see [`Raft::next_timer`].
    pub fn on_tick(&mut self, now: Now, out: &mut Vec<Output>) {
        self.poll(now, out);
    }

    /// Appends `values` as one batch, without lingering, and returns its base offset.
    ///
    /// # Errors
    /// If this replica is not the leader.
    ///
    /// # Panics
    /// If `values` is empty.
    pub fn append(
        &mut self,
        now: Now,
        values: &[Bytes],
        out: &mut Vec<Output>,
    ) -> Result<Offset, NotLeader> {
        assert!(!values.is_empty(), "a batch has at least one record");
        if !self.is_leader() {
            return Err(NotLeader);
        }
        let base_offset = self.log.end().offset;
        let mut builder =
            BatchBuilder::new(base_offset, Compression::None).leader_epoch(self.epoch);
        for value in values {
            builder.append(&NewRecord {
                timestamp: now.wall_ms,
                value: Some(value),
                ..NewRecord::default()
            });
        }
        self.append_as_leader(builder.build());
        self.poll(now, out);
        Ok(base_offset)
    }

    /// Resigns and sends EndQuorumEpoch, if this replica is the leader.
    pub fn resign(&mut self, now: Now, out: &mut Vec<Output>) {
        if let Role::Leader(leader) = &self.role {
            let successors = leader.successors(self.own.key);
            self.become_resigned(now, successors);
        }
        self.poll(now, out);
    }

    /// The deadline for the next [`Raft::on_tick`].
    pub fn next_timer(&self, now: Instant) -> Instant {
        if self.writing_since.is_some() {
            return Instant::FAR_FUTURE;
        }
        let role = match &self.role {
            _ if let Some(conflict) = &self.conflict => conflict.until,
            Role::Unattached(role) => role.next_timer(),
            Role::Prospective(role) => role.next_timer(),
            Role::Candidate(role) => role.next_timer(),
            Role::Leader(role) => role.next_timer(),
            Role::Follower(role) => role.next_timer(),
            Role::Resigned(role) => role.next_timer(),
        };
        role.min(self.peers.next_timer(now).unwrap_or(Instant::FAR_FUTURE))
    }
}

impl Raft {
    /// Whether this replica is the leader and `quorum-state` durably records that.
    pub fn is_leader(&self) -> bool {
        matches!(self.role, Role::Leader(_)) && self.outbox.is_durable()
    }

    /// Like [`Raft::is_leader`], for a specific epoch.
    pub fn is_leader_in(&self, epoch: LeaderEpoch) -> bool {
        self.is_leader() && self.epoch == epoch
    }

    /// Whether this replica leads, or follows a leader that responds to fetches. In contrast,
    /// [`Raft::election`] names a dead leader until a new epoch begins.
    pub fn has_live_leader(&self) -> bool {
        match &self.role {
            Role::Leader(_) => true,
            Role::Follower(follower) => follower.has_live_leader() && self.conflict.is_none(),
            _ => false,
        }
    }

    /// Whether this replica is in the latest voter set.
    pub fn is_voter(&self) -> bool {
        self.voters.voters().contains(self.own.key)
    }

    /// The current election state, which may not be durable yet.
    pub fn election(&self) -> ElectionState {
        let leader = self.leader().map_or(NodeId::NONE, |leader| leader.id);
        ElectionState { epoch: self.epoch, leader, voted: self.voted() }
    }

    /// The latest voter set, which may be uncommitted.
    pub fn voters(&self) -> &VoterSet {
        self.voters.voters()
    }

    /// The latest `kraft.version`, which may be uncommitted.
    pub fn kraft_version(&self) -> i16 {
        self.voters.kraft_version()
    }

    /// The configured timeouts.
    pub fn timing(&self) -> &Timing {
        &self.timing
    }

    /// Whether a fetch has reached a leader's high watermark since startup. Leading does not set
    /// it.
    pub fn has_caught_up(&self) -> bool {
        self.has_caught_up
    }

    /// The `kraft.version` and voter set for a snapshot that ends at `offset`, which must not be
    /// below the latest snapshot's end. A static quorum stores no voter set.
    pub fn voters_before(&self, offset: Offset) -> (i16, Option<&VoterSet>) {
        self.voters.before(offset)
    }

    /// The log end offset.
    pub fn end_offset(&self) -> Offset {
        self.log.end().offset
    }

    /// The epoch of the last record.
    pub fn last_epoch(&self) -> LeaderEpoch {
        self.log.end().epoch
    }

    /// The high watermark, if known. Appends below it may still be in the outbox, so read the log
    /// only up to the last [`Output::HighWatermark`].
    pub fn high_watermark(&self) -> Option<Offset> {
        self.high_watermark
    }

    /// Serializes `state` in the `quorum-state` format of the current `kraft.version`.
    pub fn election_text(&self, state: ElectionState) -> String {
        state.to_text(self.kraft_version(), &self.voters().ids())
    }

    /// The endpoints of the leader, a voter or a joining voter; empty for any other node.
    pub fn endpoints_of(&self, id: NodeId) -> &[VoterEndpoint] {
        let leader = self.leader().filter(|leader| leader.id == id && !leader.endpoints.is_empty());
        if let Some(leader) = leader {
            return &leader.endpoints;
        }
        let voter = self.voters().get(id);
        let joining = || match &self.role {
            Role::Leader(leader) => leader.joining_voter().filter(|voter| voter.key.id == id),
            _ => None,
        };
        voter.or_else(joining).map_or(&[], |voter| &voter.endpoints)
    }

    fn leader(&self) -> Option<&LeaderAddress> {
        match &self.role {
            Role::Unattached(role) => role.leader.as_ref(),
            Role::Prospective(role) => role.leader.as_ref(),
            Role::Candidate(_) => None,
            Role::Leader(role) => Some(&role.own),
            Role::Follower(role) => Some(&role.leader),
            Role::Resigned(role) => Some(&role.own),
        }
    }

    fn voted(&self) -> Option<ReplicaKey> {
        match &self.role {
            Role::Unattached(role) => role.voted,
            Role::Prospective(role) => role.voted,
            Role::Candidate(_) => Some(self.own.key),
            Role::Follower(role) => role.voted,
            Role::Leader(_) | Role::Resigned(_) => None,
        }
    }

    /// Another leader is named only with an endpoint: a Kafka node that has none for it exits.
    fn leader_info(&self) -> LeaderInfo {
        let can_be_named = |id: NodeId| id == self.own.key.id || !self.endpoints_of(id).is_empty();
        let leader = self.leader().filter(|leader| can_be_named(leader.id));
        LeaderInfo {
            epoch: self.epoch,
            leader: leader.map(|leader| leader.id),
            endpoints: leader.map_or(&[][..], |leader| self.endpoints_of(leader.id)).to_vec(),
        }
    }

    #[cfg(test)]
    pub(crate) fn skip_election_sync(&mut self, skips_sync: bool) {
        self.outbox.skips_sync = skips_sync;
    }

    fn can_start_election(&self) -> bool {
        self.is_voter() && self.installing.is_none()
    }

    fn election_timeout(&mut self) -> Duration {
        let timeout = self.timing.election_timeout;
        let extra = u64::try_from(timeout.as_nanos()).unwrap_or(u64::MAX).max(1);
        timeout + Duration::from_nanos(self.random.below(extra))
    }
}

impl Raft {
    /// Runs the role's timers, transitions and sends, then drains the outbox.
    fn poll(&mut self, now: Now, out: &mut Vec<Output>) {
        self.poll_conflict(now);
        let is_paused = self.writing_since.is_some() || self.conflict.is_some();
        let steps = if is_paused { 0 } else { TRANSITIONS_PER_POLL_MAX };
        for _ in 0..steps {
            let has_changed = match self.role {
                Role::Unattached(_) => self.poll_unattached(now),
                Role::Prospective(_) => self.poll_prospective(now),
                Role::Candidate(_) => self.poll_candidate(now),
                Role::Leader(_) => self.poll_leader(now),
                Role::Follower(_) => self.poll_follower(now),
                Role::Resigned(_) => self.poll_resigned(now),
            };
            if !has_changed {
                break;
            }
        }
        self.outbox.drain(out);
        if !self.outbox.is_durable() {
            self.writing_since.get_or_insert(now.mono);
        }
    }

    fn send(&mut self, now: Now, to: Peer, body: RequestBody) -> RequestId {
        let id = self.peers.begin(to, now.mono);
        let request = Request { cluster_id: Some(Arc::clone(&self.cluster_id)), body };
        self.outbox.push(Output::Send { to, id, request });
        id
    }

    fn reply(&mut self, id: RequestId, body: Result<crate::ReplyBody, crate::Rejection>) {
        let reply = Reply { leader_info: self.leader_info(), body };
        self.outbox.push(Output::Reply { id, reply });
    }

    fn append_as_leader(&mut self, batch: Batch) {
        self.append_to_view(&batch).expect("the leader's own batch is valid");
        self.outbox.push(Output::Append(batch));
    }

    fn append_to_view(&mut self, batch: &Batch) -> Result<(), BatchError> {
        let header = batch.header();
        let records = if header.is_control() { control_records(batch)? } else { Vec::new() };
        self.log.append(header)?;
        for (delta, record) in (0i64..).zip(&records) {
            self.voters.append(header.base_offset.plus(delta), record);
        }
        Ok(())
    }

    fn raise_high_watermark(&mut self, offset: Offset) {
        if self.high_watermark.is_none_or(|before| before < offset) {
            self.high_watermark = Some(offset);
            self.log.commit(offset);
            self.outbox.push(Output::HighWatermark(offset));
        }
    }

    fn peer_of(leader: &LeaderAddress) -> Peer {
        Peer::Node(leader.id)
    }

    /// Picks a random ready peer for leader discovery: a bootstrap server, or a voter if none is
    /// configured. Peers whose last request timed out are the last resort.
    fn random_ready_peer(&mut self, now: Now) -> Option<Peer> {
        let own = self.own.key.id;
        let peers: Vec<Peer> = match self.bootstrap_servers {
            0 => self.voters().ids().into_iter().filter(|id| *id != own).map(Peer::Node).collect(),
            count => (0..count).map(Peer::Bootstrap).collect(),
        };
        let ready = peers.into_iter().filter(|peer| self.peers.is_ready(*peer, now.mono));
        let (unresponsive, ready): (Vec<Peer>, Vec<Peer>) =
            ready.partition(|peer| self.peers.is_unresponsive(*peer, now.mono));
        let ready = if ready.is_empty() { unresponsive } else { ready };
        let count = u64::try_from(ready.len()).unwrap_or(0);
        let at = (count > 0).then(|| self.random.below(count))?;
        ready.get(usize::try_from(at).ok()?).copied()
    }
}

fn is_due(at: Instant, now: Now) -> bool {
    at <= now.mono
}
