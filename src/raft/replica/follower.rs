//! The follower role: replicates the leader's log (`FollowerState`).
//!
//! A Fetch acknowledges every record below its offset, so that offset is always durable. A
//! diverging log is truncated, but never below the committed offset. If the leader responds with a
//! snapshot id, the follower downloads that snapshot and replaces its log with it.

use base::{Instant, Now, Offset};
use bytes::Bytes;
use records::Batches;

use super::conflict::Comparison;
use super::refetch::Refetch;
use super::{LeaderAddress, Raft, Role, is_due};
use crate::election::ReplicaKey;
use crate::log::EpochOffset;
use crate::messages::{FetchContent, FetchRequest, Peer, RequestBody, SnapshotContent};
use crate::outbox::Output;
use crate::snapshot::SnapshotId;
use crate::voters::VoterSet;

const SNAPSHOT_BYTES_MAX: u64 = 1 << 40;
/// A voter warns after this many updates that the leader has not stored, and then at this interval.
const UNSTORED_UPDATES_WARNING: (u32, u32) = (3, 30);

#[derive(Clone, Debug)]
pub(crate) struct Follower {
    pub(super) leader: LeaderAddress,
    pub(super) voted: Option<ReplicaKey>,
    /// The fetch timeout's deadline. Each successful fetch resets it.
    pub(super) fetch_deadline: Instant,
    /// Repeated after every loss of contact, because the leader may have been replaced.
    pub(super) comparison: Comparison,
    has_fetched: bool,
    /// The fetch timeout has passed on a replica that cannot start an election.
    has_timed_out: bool,
    /// The leader has resigned or is unreachable.
    has_lost_leader: bool,
    /// The leader has sent EndQuorumEpoch, so it never leads this epoch again.
    has_leader_resigned: bool,
    /// Unlike a resigned leader, an unreachable one cannot vote.
    is_leader_unreachable: bool,
    /// The election was already postponed for another voter.
    has_postponed: bool,
    /// The snapshot being downloaded, and the bytes received.
    download: Option<(SnapshotId, u64)>,
    /// Set by a response whose records have to be synced, and cleared by a Fetch from the log end.
    refetch: Option<Refetch>,
    /// When to check next whether to send UpdateRaftVoter or an auto-join request.
    update_at: Instant,
    /// Such a request was due while the leader was busy or in backoff.
    is_update_overdue: bool,
    /// The leader has acknowledged an update, or does not support updates.
    has_updated: bool,
    /// The updates that the leader has accepted.
    updates: u32,
}

impl Follower {
    pub(super) fn new(
        leader: LeaderAddress,
        voted: Option<ReplicaKey>,
        fetch_deadline: Instant,
        update_at: Instant,
    ) -> Self {
        Self {
            leader,
            voted,
            fetch_deadline,
            comparison: Comparison::Due,
            has_fetched: false,
            has_timed_out: false,
            has_lost_leader: false,
            has_leader_resigned: false,
            is_leader_unreachable: false,
            has_postponed: false,
            download: None,
            refetch: None,
            update_at,
            is_update_overdue: false,
            has_updated: false,
            updates: 0,
        }
    }

    /// True before the first successful fetch, and after the leader resigns or becomes unreachable.
    pub(super) fn grants_pre_votes(&self) -> bool {
        !self.has_fetched || self.has_lost_leader
    }

    pub(super) fn has_live_leader(&self) -> bool {
        !self.grants_pre_votes() && !self.has_timed_out
    }

    /// Brings the fetch deadline forward to `at`, unless it is earlier already.
    pub(super) fn on_leader_lost(&mut self, at: Instant, is_leader_unreachable: bool) {
        self.has_lost_leader = true;
        self.has_leader_resigned |= !is_leader_unreachable;
        self.is_leader_unreachable |= is_leader_unreachable;
        self.fetch_deadline = self.fetch_deadline.min(at);
    }

    /// Only once, so that a voter that cannot win does not hold this one back.
    pub(super) fn postpone_once(&mut self, until: Instant) {
        if !std::mem::replace(&mut self.has_postponed, true) {
            self.fetch_deadline = self.fetch_deadline.max(until);
        }
    }

    pub(super) fn is_leader_unreachable(&self) -> bool {
        self.is_leader_unreachable
    }

    pub(super) fn reset_fetch_timeout(&mut self, fetch_deadline: Instant) {
        // EndQuorumEpoch uses another connection, and can overtake the leader's last response.
        if self.has_leader_resigned {
            return;
        }
        self.has_fetched = true;
        self.has_timed_out = false;
        self.has_lost_leader = false;
        self.is_leader_unreachable = false;
        self.has_postponed = false;
        self.fetch_deadline = fetch_deadline;
    }

    pub(super) fn abort_download(&mut self) {
        self.download = None;
    }

    pub(super) fn next_timer(&self) -> Instant {
        let refetch_at = self.refetch.as_ref().map_or(Instant::FAR_FUTURE, Refetch::due_at);
        self.fetch_deadline.min(self.update_at).min(refetch_at)
    }
}

impl Raft {
    pub(super) fn poll_follower(&mut self, now: Now) -> bool {
        let can_start_election = self.can_start_election();
        let Role::Follower(role) = &mut self.role else { return false };
        if is_due(role.fetch_deadline, now) {
            if can_start_election {
                let is_leader_unreachable = role.is_leader_unreachable;
                self.become_prospective(now, is_leader_unreachable);
                return true;
            }
            role.has_timed_out = true;
            role.comparison = Comparison::Due;
            // This replica cannot start an election, so it looks for the current leader.
            role.fetch_deadline = now.mono + self.timing.fetch_timeout;
            self.discover_leader(now);
            return false;
        }
        let leader = Self::peer_of(&role.leader);
        if role.is_update_overdue || is_due(role.update_at, now) {
            self.send_voter_request(now, leader);
        }
        if self.peers.is_backing_off(leader, now.mono)
            || self.peers.expire_request(leader, now.mono)
        {
            self.discover_leader(now);
        }
        self.fetch_from(now, leader);
        self.refetch_from(now, leader);
        false
    }

    /// Reports that the log is durable below `offset`.
    pub(super) fn record_sync(&mut self, now: Now, offset: Offset) {
        let before = self.log.synced();
        self.log.on_synced(offset);
        if let Role::Follower(Follower { refetch: Some(refetch), .. }) = &mut self.role
            && self.log.synced() > before
        {
            refetch.on_progress(now.mono, now.mono + self.timing.fetch_timeout);
        }
    }

    /// Sends UpdateRaftVoter or the next auto-join request, if one is needed.
    fn send_voter_request(&mut self, now: Now, leader: Peer) {
        let update = match self.voter_needs_update() {
            true => Some(RequestBody::UpdateVoter { epoch: self.epoch, voter: self.own.clone() }),
            false => self.auto_join_request(),
        };
        let can_send = self.peers.is_ready(leader, now.mono);
        let is_update_overdue = update.is_some() && !can_send;
        if let Some(body) = update.filter(|_| can_send) {
            self.send(now, leader, body);
        }
        let Role::Follower(role) = &mut self.role else { return };
        role.is_update_overdue = is_update_overdue;
        role.update_at = now.mono + self.timing.fetch_timeout;
    }

    /// Auto-join first removes a voter with this node's id and an old directory id, then adds this
    /// replica (`KafkaRaftClient.pollFollowerAsObserver`).
    fn auto_join_request(&self) -> Option<RequestBody> {
        if !self.auto_join || self.is_voter() || self.kraft_version() == 0 {
            return None;
        }
        Some(match self.voters().get(self.own.key.id) {
            Some(old) => RequestBody::RemoveVoter { voter: old.key },
            None => RequestBody::AddVoter {
                voter: self.own.key,
                endpoints: self.own.endpoints.clone(),
                // The commit may need this replica's next Fetch, which waits for this response.
                ack_when_committed: false,
            },
        })
    }

    /// With `kraft.version` 0 the log has no voter set to compare with, so the update is sent once.
    fn voter_needs_update(&self) -> bool {
        let Role::Follower(role) = &self.role else { return false };
        let Some(known) = self.voters().get(self.own.key.id) else { return false };
        if !self.is_voter() || self.own.endpoints.is_empty() {
            return false;
        }
        match self.kraft_version() {
            0 => !role.has_updated,
            _ => *known != self.own || self.has_leader_moved(&role.leader),
        }
    }

    pub(super) fn on_voter_update_acked(&mut self) {
        let has_moved = self.is_voter() && self.has_moved(&self.own);
        let Role::Follower(role) = &mut self.role else { return };
        role.has_updated = true;
        role.updates = role.updates.wrapping_add(1);
        let (first, interval) = UNSTORED_UPDATES_WARNING;
        if has_moved && role.updates % interval == first {
            tracing::warn!(
                leader = %role.leader.id,
                "the leader does not store this voter's new address; check that it can reach \
                 advertised.listeners"
            );
        }
    }

    pub(super) fn discover_leader(&mut self, now: Now) {
        if !self.peers.has_any_in_flight(now.mono)
            && let Some(peer) = self.random_ready_peer(now)
        {
            self.fetch_from(now, peer);
        }
    }

    /// Sends Fetch or FetchSnapshot, if the peer is ready and the whole log is durable.
    ///
    /// The request supersedes any in flight, so an unresponsive peer cannot block replication. Only
    /// its response may change the log, because older requests may refer to an older log end.
    fn fetch_from(&mut self, now: Now, peer: Peer) {
        #[cfg(test)]
        let is_fully_synced = self.log.is_fully_synced() || self.faults.acks_unsynced;
        #[cfg(not(test))]
        let is_fully_synced = self.log.is_fully_synced();
        if !is_fully_synced || self.installing.is_some() || !self.peers.is_ready(peer, now.mono) {
            return;
        }
        if let Role::Follower(role) = &mut self.role {
            role.refetch = None;
        }
        let download = match &self.role {
            Role::Follower(role) if Self::peer_of(&role.leader) == peer => role.download,
            _ => None,
        };
        let body = match download {
            Some((id, position)) => RequestBody::FetchSnapshot {
                epoch: self.epoch,
                replica: self.own.key,
                id,
                position: i64::try_from(position).unwrap_or(i64::MAX),
                bytes_max: self.snapshot_chunk_bytes_max,
            },
            None => {
                let position = self.begin_comparison().unwrap_or(self.log.end());
                self.fetch_request(position)
            }
        };
        self.peers.supersede_all();
        self.send(now, peer, body);
    }

    /// The position of the batch to compare with the leader's, unless that is done.
    fn begin_comparison(&mut self) -> Option<EpochOffset> {
        let Role::Follower(role) = &mut self.role else { return None };
        let batch = self.log.last_committed().filter(|_| role.comparison != Comparison::Done);
        role.comparison = batch.map_or(Comparison::Done, Comparison::Requested);
        batch.map(|it| it.start)
    }

    /// Fetches from the end of the durable records, if the sync of the others takes long.
    fn refetch_from(&mut self, now: Now, leader: Peer) {
        let Role::Follower(Follower { refetch: Some(refetch), .. }) = &mut self.role else {
            return;
        };
        if refetch.take_due(now.mono) && self.peers.is_ready(leader, now.mono) {
            refetch.has_started = true;
            let body = self.fetch_request(self.log.synced_end());
            self.send(now, leader, body);
        }
    }

    fn fetch_request(&self, log_end: EpochOffset) -> RequestBody {
        // An empty response must arrive before both timeouts, even short ones.
        let timeout = self.timing.fetch_timeout.min(self.timing.request_timeout);
        let fetch_wait = self.timing.fetch_wait.min(timeout / 2);
        RequestBody::Fetch(FetchRequest {
            epoch: self.epoch,
            replica: self.own.key,
            log_end,
            max_wait_ms: i32::try_from(fetch_wait.as_millis()).unwrap_or(i32::MAX),
            bytes_max: self.fetch_bytes_max,
            high_watermark: Some(self.high_watermark),
        })
    }

    /// Returns false if the response is invalid.
    pub(super) fn on_fetch_response(
        &mut self,
        now: Now,
        high_watermark: Option<Offset>,
        content: FetchContent,
    ) -> bool {
        if self.compare_logs(now, &content) {
            return true;
        }
        let Role::Follower(role) = &self.role else { return true };
        let is_refetch = role.refetch.as_ref().is_some_and(|it| it.has_started);
        let is_success = match content {
            // These refer to an offset that the log has passed.
            FetchContent::Diverging(_) | FetchContent::Snapshot(_) if is_refetch => false,
            FetchContent::Diverging(diverging) => self.truncate_diverging(now, diverging),
            FetchContent::Snapshot(id) => self.begin_snapshot(now, id),
            FetchContent::Records(bytes) => {
                let size = bytes.len();
                let is_success = self.append_fetched(bytes, is_refetch);
                if is_success {
                    self.schedule_refetch(now, size);
                }
                if let Some(high_watermark) = high_watermark.filter(|_| is_success) {
                    self.has_caught_up |= high_watermark <= self.log.end().offset;
                    self.raise_high_watermark(high_watermark.min(self.log.end().offset));
                }
                is_success
            }
            FetchContent::Range { .. } => panic!("FetchContent::Range is outbound only"),
        };
        if let Role::Follower(role) = &mut self.role
            && is_success
        {
            role.reset_fetch_timeout(now.mono + self.timing.fetch_timeout);
        }
        is_success
    }

    fn schedule_refetch(&mut self, now: Now, response_bytes: usize) {
        if let Role::Follower(role) = &mut self.role
            && !self.log.is_fully_synced()
        {
            let until = now.mono + self.timing.fetch_timeout;
            role.refetch.get_or_insert(Refetch::new(until)).schedule(now.mono, response_bytes);
        }
    }

    fn truncate_diverging(&mut self, now: Now, diverging: EpochOffset) -> bool {
        let offset = self.log.truncation_offset(diverging);
        if offset < self.committed() || diverging.epoch < self.log.start().epoch {
            self.halt(now, self.election().leader);
            return false;
        }
        tracing::info!(%offset, ?diverging, "truncating to the leader's metadata log");
        #[cfg(test)]
        let offset = match self.faults.loses_truncations {
            true => diverging.offset.min(self.log.end().offset),
            false => offset,
        };
        self.voters.truncate(offset);
        self.log.truncate(offset);
        #[cfg(test)]
        if self.faults.loses_truncations {
            self.log.forge_epochs(diverging.epoch);
        }
        self.outbox.push(Output::Truncate(offset));
        true
    }

    /// Returns false at the first invalid batch; earlier ones stay. A partial last batch is
    /// ignored.
    fn append_fetched(&mut self, bytes: Bytes, is_refetch: bool) -> bool {
        for batch in Batches::new(bytes) {
            let batch = match batch {
                Ok(batch) => batch,
                Err(error) => return reject_batch(&error),
            };
            if is_refetch && batch.header().next_offset() <= self.log.end().offset {
                continue;
            }
            if let Err(error) = batch.check_crc() {
                return reject_batch(&error);
            }
            if batch.header().leader_epoch > self.epoch {
                return reject_batch(&"its epoch is newer than the leader's");
            }
            if let Err(error) = self.append_to_view(&batch) {
                return reject_batch(&error);
            }
            self.outbox.push(Output::Append(batch));
        }
        true
    }

    fn begin_snapshot(&mut self, now: Now, id: SnapshotId) -> bool {
        let is_valid = id.epoch.0 >= 0 && id.end_offset.0 > 0;
        if is_valid && id.end_offset < self.committed() {
            self.halt(now, self.election().leader);
            return false;
        }
        let is_later = EpochOffset::from(id) > self.log.end();
        let Role::Follower(role) = &mut self.role else { return true };
        if !is_valid || !is_later {
            tracing::error!(?id, end = ?self.log.end(), "the leader offered a stale snapshot");
            return false;
        }
        tracing::info!(snapshot = id.file_name(), "fetching snapshot from the leader");
        role.download = Some((id, 0));
        true
    }

    /// Returns false if the chunk is not the expected one.
    pub(super) fn on_fetch_snapshot_response(
        &mut self,
        now: Now,
        id: SnapshotId,
        size: u64,
        position: u64,
        content: SnapshotContent,
    ) -> bool {
        let SnapshotContent::Bytes(bytes) = content else {
            panic!("SnapshotContent::UpTo is outbound only")
        };
        let Role::Follower(role) = &mut self.role else { return true };
        let Some((download, received)) = &mut role.download else { return true };
        let end = position + bytes.len() as u64;
        let is_expected = *download == id
            && *received == position
            && end <= size
            && size <= SNAPSHOT_BYTES_MAX
            && (!bytes.is_empty() || end == size);
        if !is_expected {
            tracing::error!(?id, position, size, "unexpected snapshot chunk");
            role.download = None;
            return false;
        }
        *received = end;
        self.outbox.push(Output::SnapshotChunk { id, position, bytes });
        if end == size {
            role.download = None;
            self.installing = Some(id);
            self.outbox.push(Output::InstallSnapshot(id));
        }
        role.reset_fetch_timeout(now.mono + self.timing.fetch_timeout);
        true
    }

    /// Completes an [`Output::InstallSnapshot`]: the snapshot has replaced the log.
    pub fn on_snapshot_installed(
        &mut self,
        now: Now,
        (id, bytes): (SnapshotId, u64),
        kraft_version: i16,
        voters: Option<VoterSet>,
        out: &mut Vec<Output>,
    ) {
        assert_eq!(self.installing.take(), Some(id), "another snapshot was installed");
        self.log.reset_to(id);
        self.voters.reset(id.end_offset, kraft_version, voters);
        self.add_snapshot(id, bytes);
        self.raise_high_watermark(id.end_offset);
        self.poll(now, out);
    }

    /// Fails an [`Output::InstallSnapshot`]: the snapshot is invalid and the log is unchanged.
    pub fn on_snapshot_rejected(&mut self, now: Now, id: SnapshotId, out: &mut Vec<Output>) {
        assert_eq!(self.installing.take(), Some(id), "another snapshot was rejected");
        if let Role::Follower(role) = &self.role {
            let leader = Self::peer_of(&role.leader);
            self.peers.back_off(leader, now.mono);
        }
        self.poll(now, out);
    }
}

fn reject_batch(reason: &dyn std::fmt::Display) -> bool {
    tracing::error!(%reason, "rejected a batch from the leader");
    false
}
