//! Detects a leader that lacks committed records, and halts the replica.
//!
//! Raft rules this out only while a majority keeps its disks. Voters that were formatted again
//! start a second history, which reuses the epochs and offsets of the first. A follower therefore
//! begins by fetching its last committed batch again, and compares the two copies.

use base::{Instant, NodeId, Now, Offset, SortedSet};
use records::Batches;

use super::{Raft, Role, is_due};
use crate::log::BatchMark;
use crate::messages::{FetchContent, Peer, Rejection, Reply, RequestBody};
use crate::outbox::Output;
use crate::snapshot::SnapshotId;

/// A follower's comparison of its last committed batch with the leader's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Comparison {
    Due,
    Requested(BatchMark),
    Done,
}

/// The state of a halted replica.
#[derive(Clone, Debug)]
pub(super) struct Conflict {
    leader: NodeId,
    /// The voters that have not answered [`RequestBody::Conflict`] yet.
    untold: SortedSet<NodeId>,
    /// When to give up on them; `FAR_FUTURE` once the conflict has been reported to the caller.
    pub(super) until: Instant,
}

impl Raft {
    /// All records below this offset are committed. Unlike the high watermark, it is known before
    /// the first contact with a leader.
    pub fn committed(&self) -> Offset {
        self.log.committed().max(self.high_watermark.unwrap_or_default())
    }

    /// Whether this replica follows a leader whose records it has accepted.
    pub fn has_matched_leader(&self) -> bool {
        self.has_live_leader() && self.has_caught_up && self.installing.is_none()
    }

    /// Restores [`Raft::committed`] at startup, once the log is loaded.
    pub fn restore_committed(&mut self, offset: Offset) {
        assert!(!self.is_started, "the offset is restored before the start");
        self.log.commit(offset);
    }

    /// Fails an [`Output::InstallSnapshot`]: the snapshot contradicts the committed records.
    pub fn on_snapshot_conflict(&mut self, now: Now, id: SnapshotId, out: &mut Vec<Output>) {
        assert_eq!(self.installing.take(), Some(id), "another snapshot was rejected");
        self.halt(now, self.election().leader);
        self.poll(now, out);
    }

    /// Handles the first response of a leader, unless the logs have been compared. Returns whether
    /// it did. A leader that has already deleted the batch is checked by its snapshot instead.
    pub(super) fn compare_logs(&mut self, now: Now, content: &FetchContent) -> bool {
        let Role::Follower(role) = &mut self.role else { return false };
        let own = match role.comparison {
            Comparison::Done => return false,
            // The response is to an ordinary Fetch, such as the one that discovered the leader.
            Comparison::Due if self.log.last_committed().is_some() => return true,
            Comparison::Due => {
                role.comparison = Comparison::Done;
                return false;
            }
            Comparison::Requested(own) => own,
        };
        role.comparison = Comparison::Done;
        let differs = match content {
            FetchContent::Diverging(_) => true,
            FetchContent::Records(bytes) => {
                let first = Batches::new(bytes.clone()).next().and_then(Result::ok);
                first.is_some_and(|it| it.check_crc().is_ok() && BatchMark::of(it.header()) != own)
            }
            FetchContent::Snapshot(_) | FetchContent::Range { .. } => false,
        };
        if differs {
            self.halt(now, self.election().leader);
        } else if matches!(content, FetchContent::Records(_)) {
            role.reset_fetch_timeout(now.mono + self.timing.fetch_timeout);
        }
        true
    }

    /// Only a lost disk leads to a second leader in one epoch. A voter forces an election, after
    /// which the logs are compared. An observer cannot do that.
    pub(super) fn on_second_leader(&mut self, now: Now, other: NodeId) {
        if self.is_voter() {
            self.become_unattached(now, base::LeaderEpoch(self.epoch.0.saturating_add(1)), None);
        } else if self.committed() > Offset(0) {
            self.halt(now, other);
        }
    }

    /// From now on, the replica changes neither its log nor its election state.
    pub(super) fn halt(&mut self, now: Now, leader: NodeId) {
        let others = self.voters().ids().into_iter().filter(|id| *id != self.own.key.id);
        let untold = others.filter(|_| self.is_voter()).collect();
        self.conflict =
            Some(Conflict { leader, untold, until: now.mono + self.timing.request_timeout });
        self.peers.reset();
    }

    pub(super) fn poll_conflict(&mut self, now: Now) {
        let Some(conflict) = &mut self.conflict else { return };
        if conflict.until == Instant::FAR_FUTURE {
            return;
        }
        if conflict.untold.is_empty() || is_due(conflict.until, now) {
            conflict.until = Instant::FAR_FUTURE;
            return self.outbox.push(Output::Conflict { leader: conflict.leader });
        }
        for id in conflict.untold.clone() {
            if self.peers.is_ready(Peer::Node(id), now.mono) {
                self.send(now, Peer::Node(id), RequestBody::Conflict { voter: self.own.key.id });
            }
        }
    }
}

impl Conflict {
    /// Returns whether the voter has been told.
    pub(super) fn on_response(&mut self, from: Peer, reply: Option<&Reply>) -> bool {
        let is_told = reply.is_some_and(|it| it.body != Err(Rejection::BrokerNotAvailable));
        if let (true, Peer::Node(id)) = (is_told, from) {
            self.untold.remove(&id);
        }
        is_told
    }
}
