//! A replica that fetches from its leader (`FollowerState`).
//!
//! It claims only what is durable here: the next Fetch leaves when everything that the last one
//! brought is. Where its log differs from the leader's it is cut off, never below what is known to
//! be committed; where the leader's log begins later, a snapshot takes its place:
//!
//! | stage | it ends when |
//! |---|---|
//! | the snapshot is fetched part by part | its last byte is there |
//! | it is checked, made durable and takes the place of the log (`installing`) | that is done |

use base::{Instant, Now, Offset};
use bytes::Bytes;
use records::Batches;

use super::{LeaderAt, Raft, Role, is_due};
use crate::election::ReplicaKey;
use crate::log::EpochOffset;
use crate::messages::{FetchContent, FetchRequest, Peer, RequestBody, SnapshotContent};
use crate::outbox::Output;
use crate::snapshot::SnapshotId;
use crate::voters::VoterSet;

/// The most bytes of one part of a snapshot (`KafkaRaftClient.MAX_FETCH_SIZE_BYTES`).
const SNAPSHOT_PART_BYTES_MAX: i32 = 8 * 1024 * 1024;
/// The largest snapshot that is fetched, in bytes.
const SNAPSHOT_BYTES_MAX: u64 = 1 << 40;
/// A voter warns after this many updates that the leader has not stored, and then at this interval.
const UNSTORED_UPDATES_WARNING: (u32, u32) = (3, 30);

#[derive(Clone, Debug)]
pub(crate) struct Follower {
    pub(super) leader: LeaderAt,
    pub(super) voted: Option<ReplicaKey>,
    /// When it does without the leader, unless that answers before.
    pub(super) fetch_until: Instant,
    /// Whether the leader has answered a Fetch.
    has_fetched: bool,
    /// The fetch timeout has passed on a replica that cannot stand for election.
    has_timed_out: bool,
    /// Whether the leader has let go, or cannot be reached.
    has_left: bool,
    /// Whether it is the latter: then it cannot vote either.
    is_gone: bool,
    /// Whether it has let another voter stand first.
    has_postponed: bool,
    /// The snapshot that is being fetched, and how much of it is there.
    fetching: Option<(SnapshotId, u64)>,
    /// When it looks next whether the leader has to be told what is true of this voter.
    update_at: Instant,
    /// Whether that was due while the leader was asked something else.
    is_late: bool,
    /// Whether the leader knows what this voter can do (`kraft.version` 0).
    has_updated: bool,
    /// The updates that the leader has accepted.
    updates: u32,
}

impl Follower {
    pub(super) fn new(
        leader: LeaderAt,
        voted: Option<ReplicaKey>,
        fetch_until: Instant,
        update_at: Instant,
    ) -> Self {
        Self {
            leader,
            voted,
            fetch_until,
            has_fetched: false,
            has_timed_out: false,
            has_left: false,
            is_gone: false,
            has_postponed: false,
            fetching: None,
            update_at,
            is_late: false,
            has_updated: false,
            updates: 0,
        }
    }

    /// Whether it would rather have another leader.
    pub(super) fn would_let_go(&self) -> bool {
        !self.has_fetched || self.has_left
    }

    pub(super) fn has_live_leader(&self) -> bool {
        !self.would_let_go() && !self.has_timed_out
    }

    /// The leader has let go, or has gone: it is waited for only until `at`.
    pub(super) fn leave_at(&mut self, at: Instant, is_gone: bool) {
        self.has_left = true;
        self.is_gone |= is_gone;
        self.fetch_until = self.fetch_until.min(at);
    }

    /// Only once, so that a voter that cannot win does not hold this one back.
    pub(super) fn postpone_once(&mut self, until: Instant) {
        if !std::mem::replace(&mut self.has_postponed, true) {
            self.fetch_until = self.fetch_until.max(until);
        }
    }

    pub(super) fn is_gone(&self) -> bool {
        self.is_gone
    }

    pub(super) fn heard_from_leader(&mut self, fetch_until: Instant) {
        self.has_fetched = true;
        self.has_timed_out = false;
        self.has_left = false;
        self.is_gone = false;
        self.has_postponed = false;
        self.fetch_until = fetch_until;
    }

    pub(super) fn snapshot_is_gone(&mut self) {
        self.fetching = None;
    }

    pub(super) fn next_timer(&self) -> Instant {
        self.fetch_until.min(self.update_at)
    }
}

impl Raft {
    pub(super) fn act_follower(&mut self, now: Now) -> bool {
        let may_stand = self.may_stand();
        let Role::Follower(role) = &mut self.role else { return false };
        if is_due(role.fetch_until, now) {
            if may_stand {
                let is_gone = role.is_gone;
                self.become_prospective(now, is_gone);
                return true;
            }
            role.has_timed_out = true;
            // It goes on asking: whoever answers knows the leader.
            role.fetch_until = now.mono + self.timing.fetch_timeout;
            self.fetch_from_anyone(now);
            return false;
        }
        let leader = Self::peer_of(&role.leader);
        if role.is_late || is_due(role.update_at, now) {
            self.report_to_leader(now, leader);
        }
        if self.peers.is_pausing(leader, now.mono) || self.peers.forget_late(leader, now.mono) {
            self.fetch_from_anyone(now);
        }
        self.fetch_from(now, leader);
        false
    }

    /// Tells the leader what is true of this voter, if it does not know, or has itself made one.
    fn report_to_leader(&mut self, now: Now, leader: Peer) {
        let news = match self.voter_needs_update() {
            true => Some(RequestBody::UpdateVoter { epoch: self.epoch, voter: self.own.clone() }),
            false => self.way_to_vote(),
        };
        let can_send = self.peers.is_free(leader, now.mono);
        let is_late = news.is_some() && !can_send;
        if let Some(body) = news.filter(|_| can_send) {
            self.send(now, leader, body);
        }
        let Role::Follower(role) = &mut self.role else { return };
        role.is_late = is_late;
        role.update_at = now.mono + self.timing.fetch_timeout;
    }

    /// The next step of an observer that is to vote: the voter that this node was with another
    /// directory goes first (`KafkaRaftClient.pollFollowerAsObserver`).
    fn way_to_vote(&self) -> Option<RequestBody> {
        if !self.joins || self.is_voter() || self.kraft_version() == 0 {
            return None;
        }
        Some(match self.voters().get(self.own.key.id) {
            Some(old) => RequestBody::RemoveVoter { voter: old.key },
            None => RequestBody::AddVoter {
                voter: self.own.key,
                endpoints: self.own.endpoints.clone(),
                // The leader would wait for the Fetch that waits for its answer.
                ack_when_committed: false,
            },
        })
    }

    /// Whether the leader has to be told what is true of this voter. With `kraft.version` 0 that
    /// is told once: nothing in the log says it.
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

    pub(super) fn voter_update_is_known(&mut self) {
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

    pub(super) fn fetch_from_anyone(&mut self, now: Now) {
        if !self.peers.is_any_under_way(now.mono)
            && let Some(peer) = self.any_free_peer(now)
        {
            self.fetch_from(now, peer);
        }
    }

    /// Fetches on, if the peer is free and all that was fetched is durable.
    ///
    /// A peer that says nothing does not keep a follower from its leader: a request to another one
    /// is overtaken. Of several only the newest answer may change the log, since the others start
    /// from where it ended before.
    fn fetch_from(&mut self, now: Now, peer: Peer) {
        #[cfg(test)]
        let is_settled = self.log.is_settled() || self.faults.claims_unsynced;
        #[cfg(not(test))]
        let is_settled = self.log.is_settled();
        if !is_settled || self.installing.is_some() || !self.peers.is_free(peer, now.mono) {
            return;
        }
        // With a short time-out an answer without records would else come after it.
        let fetch_wait = self.timing.fetch_wait.min(self.timing.fetch_timeout / 2);
        let fetching = match &self.role {
            Role::Follower(role) if Self::peer_of(&role.leader) == peer => role.fetching,
            _ => None,
        };
        let body = match fetching {
            Some((id, position)) => RequestBody::FetchSnapshot {
                epoch: self.epoch,
                replica: self.own.key,
                id,
                position: i64::try_from(position).unwrap_or(i64::MAX),
                bytes_max: SNAPSHOT_PART_BYTES_MAX,
            },
            None => RequestBody::Fetch(FetchRequest {
                epoch: self.epoch,
                replica: self.own.key,
                log_end: self.log.end(),
                max_wait_ms: i32::try_from(fetch_wait.as_millis()).unwrap_or(i32::MAX),
                high_watermark: Some(self.high_watermark),
            }),
        };
        self.peers.overtake();
        self.send(now, peer, body);
    }

    /// Says whether the answer was a good one.
    pub(super) fn on_fetch_response(
        &mut self,
        now: Now,
        high_watermark: Option<Offset>,
        content: FetchContent,
    ) -> bool {
        if !matches!(self.role, Role::Follower(_)) {
            return true;
        }
        let is_good = match content {
            FetchContent::Diverging(diverging) => self.cut_off(diverging),
            FetchContent::Snapshot(id) => self.begin_snapshot(id),
            FetchContent::Records(bytes) => {
                let is_good = self.append_fetched(bytes);
                if let Some(high_watermark) = high_watermark.filter(|_| is_good) {
                    self.has_caught_up |= high_watermark <= self.log.end().offset;
                    self.raise_high_watermark(high_watermark.min(self.log.end().offset));
                }
                is_good
            }
            FetchContent::Range { .. } => panic!("a range is what leaves, not what comes in"),
        };
        if let Role::Follower(role) = &mut self.role
            && is_good
        {
            role.heard_from_leader(now.mono + self.timing.fetch_timeout);
        }
        is_good
    }

    fn cut_off(&mut self, diverging: EpochOffset) -> bool {
        let offset = self.log.agrees_up_to(diverging);
        let floor = self.high_watermark.unwrap_or(self.log.start().offset);
        if offset < floor.max(self.log.start().offset) {
            tracing::error!(
                ?diverging,
                committed = %floor,
                "the leader's log diverges below the committed offset: committed records were \
                     lost"
            );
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

    /// Appends what goes on from the end of the log, up to the first batch that is not whole or
    /// does not fit.
    fn append_fetched(&mut self, bytes: Bytes) -> bool {
        for batch in Batches::new(bytes) {
            let batch = match batch {
                Ok(batch) => batch,
                Err(error) => return refused(&error),
            };
            if let Err(error) = batch.check_crc() {
                return refused(&error);
            }
            if batch.header().leader_epoch > self.epoch {
                return refused(&"its epoch is newer than the leader's");
            }
            if let Err(error) = self.append_to_view(&batch) {
                return refused(&error);
            }
            self.outbox.push(Output::Append(batch));
        }
        true
    }

    fn begin_snapshot(&mut self, id: SnapshotId) -> bool {
        let is_later = EpochOffset::from(id) > self.log.end();
        let is_committed_here = self.high_watermark.is_some_and(|offset| id.end_offset < offset);
        let Role::Follower(role) = &mut self.role else { return true };
        if id.epoch.0 < 0 || id.end_offset.0 <= 0 || !is_later || is_committed_here {
            tracing::error!(?id, end = ?self.log.end(), "the leader offered a stale snapshot");
            return false;
        }
        tracing::info!(snapshot = id.file_name(), "fetching snapshot from the leader");
        role.fetching = Some((id, 0));
        true
    }

    /// Says whether the answer was a good one.
    pub(super) fn on_fetch_snapshot_response(
        &mut self,
        now: Now,
        id: SnapshotId,
        size: u64,
        position: u64,
        content: SnapshotContent,
    ) -> bool {
        let SnapshotContent::Bytes(bytes) = content else {
            panic!("a length is what leaves, not what comes in")
        };
        let Role::Follower(role) = &mut self.role else { return true };
        let Some((fetching, there)) = &mut role.fetching else { return true };
        let end = position + bytes.len() as u64;
        let fits = *fetching == id
            && *there == position
            && end <= size
            && size <= SNAPSHOT_BYTES_MAX
            && (!bytes.is_empty() || end == size);
        if !fits {
            tracing::error!(?id, position, size, "unexpected snapshot chunk");
            role.fetching = None;
            return false;
        }
        *there = end;
        self.outbox.push(Output::SnapshotPart { id, position, bytes });
        if end == size {
            role.fetching = None;
            self.installing = Some(id);
            self.outbox.push(Output::InstallSnapshot(id));
        }
        role.heard_from_leader(now.mono + self.timing.fetch_timeout);
        true
    }

    /// A fetched snapshot has taken the place of the log, and everything that it holds is
    /// committed.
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
        self.keep_snapshot(id, bytes);
        self.raise_high_watermark(id.end_offset);
        self.settle(now, out);
    }

    /// A fetched snapshot cannot be used; the log is as it was.
    pub fn on_snapshot_refused(&mut self, now: Now, id: SnapshotId, out: &mut Vec<Output>) {
        assert_eq!(self.installing.take(), Some(id), "another snapshot was refused");
        if let Role::Follower(role) = &self.role {
            let leader = Self::peer_of(&role.leader);
            self.peers.pause(leader, now.mono);
        }
        self.settle(now, out);
    }
}

fn refused(why: &dyn std::fmt::Display) -> bool {
    tracing::error!(reason = %why, "rejected a batch from the leader");
    false
}
