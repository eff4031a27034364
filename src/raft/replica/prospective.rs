//! The prospective role: requests PreVotes (KIP-996, `ProspectiveState`). It keeps its epoch and
//! persists nothing, so a partitioned voter does not disrupt the quorum when it reconnects.

use base::{Instant, NodeId, Now};

use super::ballots::Ballots;
use super::{LeaderAddress, Raft, Role, is_due};
use crate::election::ReplicaKey;
use crate::messages::Peer;

#[derive(Clone, Debug)]
pub(crate) struct Prospective {
    /// The leader to follow again if the PreVote fails.
    pub(super) leader: Option<LeaderAddress>,
    pub(super) voted: Option<ReplicaKey>,
    pub(super) ballots: Ballots,
    pub(super) election_at: Instant,
}

impl Prospective {
    pub(super) fn next_timer(&self) -> Instant {
        self.election_at
    }
}

impl Raft {
    pub(super) fn poll_prospective(&mut self, now: Now) -> bool {
        let Role::Prospective(role) = &self.role else { return false };
        if !self.can_start_election() || role.ballots.is_rejected() || is_due(role.election_at, now)
        {
            self.abandon_pre_vote(now);
            return true;
        }
        if role.ballots.is_granted() {
            self.become_candidate(now);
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
