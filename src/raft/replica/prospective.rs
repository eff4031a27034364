//! The prospective role: requests PreVotes (KIP-996, `ProspectiveState`). It keeps its epoch and
//! persists nothing, so a partitioned voter does not disrupt the quorum when it reconnects.
//!
//! A voter with an empty log may have lost its disk, so a majority of such voters proves nothing.
//! It waits for the answers of all voters until the timeout, and yields to any that may have data.

use base::{Instant, NodeId, Now, SortedMap};

use super::ballots::Ballots;
use super::{LeaderAddress, Raft, Role, is_due};
use crate::election::ReplicaKey;
use crate::messages::{Peer, Rejection, Reply, ReplyBody};

#[derive(Clone, Debug)]
pub(crate) struct Prospective {
    /// The leader to follow again if the PreVote fails.
    pub(super) leader: Option<LeaderAddress>,
    pub(super) voted: Option<ReplicaKey>,
    pub(super) ballots: Ballots,
    /// Has entries only while the log is empty.
    pub(super) answers: SortedMap<NodeId, Answer>,
    pub(super) election_at: Instant,
}

/// A voter's latest answer to a PreVote with an empty log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Answer {
    Pending,
    /// The voter has records or a leader, or is still loading its log.
    Objection,
    /// The voter grants the PreVote, is down, or is not the intended replica.
    NoObjection,
}

impl Prospective {
    /// `reply` is `None` if the request failed.
    pub(super) fn on_answer(&mut self, voter: NodeId, reply: Option<&Reply>) {
        let Some(answer) = self.answers.get_mut(&voter) else { return };
        *answer = match reply.map(|it| &it.body) {
            Some(
                Ok(ReplyBody::Vote { granted: false })
                | Err(Rejection::FencedLeaderEpoch | Rejection::BrokerNotAvailable),
            ) => Answer::Objection,
            _ => Answer::NoObjection,
        };
    }

    fn has_won(&self, now: Now) -> bool {
        let allows = |answer: &Answer| match answer {
            Answer::Pending => is_due(self.election_at, now),
            Answer::Objection => false,
            Answer::NoObjection => true,
        };
        self.ballots.is_granted() && self.answers.values().all(allows)
    }

    pub(super) fn next_timer(&self) -> Instant {
        self.election_at
    }
}

impl Raft {
    pub(super) fn poll_prospective(&mut self, now: Now) -> bool {
        let Role::Prospective(role) = &self.role else { return false };
        if self.can_start_election() && role.has_won(now) {
            self.become_candidate(now);
            return true;
        }
        if !self.can_start_election() || role.ballots.is_rejected() || is_due(role.election_at, now)
        {
            self.abandon_pre_vote(now);
            return true;
        }
        self.request_votes(now, true);
        false
    }

    /// After granting a PreVote, lets that voter go first. Two simultaneous candidates split the
    /// vote, which costs an election timeout.
    pub(super) fn yield_to(&mut self, now: Now, other: NodeId) {
        match &mut self.role {
            Role::Follower(role) if role.is_leader_unreachable() => {
                role.postpone_once(now.mono + self.timing.election_timeout / 5);
            }
            Role::Prospective(role) if role.leader.is_some() && other < self.own.key.id => {
                self.abandon_pre_vote(now);
            }
            _ => {}
        }
    }

    fn abandon_pre_vote(&mut self, now: Now) {
        let leader = self.leader().cloned();
        match leader {
            Some(leader) if self.has_address_of(&leader) => {
                // The leader has just failed, so back off before fetching from it.
                let peer = Peer::Node(leader.id);
                self.become_follower(now, self.epoch, leader);
                self.peers.back_off(peer, now.mono);
            }
            leader => self.become_unattached(now, self.epoch, leader),
        }
    }
}
