//! Handlers of BeginQuorumEpoch and EndQuorumEpoch.

use base::{LeaderEpoch, Now};

use super::{LeaderAddress, Raft, Role};
use crate::election::ReplicaKey;
use crate::messages::{Rejection, ReplyBody, RequestId};

impl Raft {
    pub(super) fn on_begin_quorum_epoch(
        &mut self,
        now: Now,
        id: RequestId,
        epoch: LeaderEpoch,
        leader: LeaderAddress,
        voter: Option<ReplicaKey>,
    ) {
        if let Err(rejection) = self.check_voter_request(leader.id, epoch) {
            return self.reply(id, Err(rejection));
        }
        if !self.maybe_transition(now, epoch, Some(leader.clone())) {
            self.log_leader_conflict(epoch, leader.id);
            return self.reply(id, Err(Rejection::InvalidRequest));
        }
        if !self.matches_local_key(voter) {
            return self.reply(id, Err(Rejection::InvalidVoterKey));
        }
        self.reply(id, Ok(ReplyBody::BeginQuorumEpoch));
    }

    /// The first successor starts an election at once. The others back off and grant PreVotes.
    pub(super) fn on_end_quorum_epoch(
        &mut self,
        now: Now,
        id: RequestId,
        epoch: LeaderEpoch,
        leader: LeaderAddress,
        successors: &[ReplicaKey],
    ) {
        if let Err(rejection) = self.check_voter_request(leader.id, epoch) {
            return self.reply(id, Err(rejection));
        }
        let leader_id = leader.id;
        if !self.maybe_transition(now, epoch, Some(leader.clone())) {
            self.log_leader_conflict(epoch, leader.id);
            return self.reply(id, Err(Rejection::InvalidRequest));
        }
        let wait = self.successor_backoff(successors);
        if let Role::Follower(role) = &mut self.role
            && role.leader.id == leader_id
        {
            role.on_leader_lost(now.mono + wait, false);
        }
        self.reply(id, Ok(ReplyBody::EndQuorumEpoch));
    }

    /// Grows with the rank in `successors` (`KafkaRaftClient.strictExponentialElectionBackoffMs`).
    fn successor_backoff(&self, successors: &[ReplicaKey]) -> base::Duration {
        let max = self.timing.election_backoff_max;
        let rank = successors.iter().position(|successor| self.matches_local_key(Some(*successor)));
        match rank {
            Some(0) => base::Duration::ZERO,
            Some(rank) => {
                let halvings = u32::try_from(successors.len() - 1).unwrap_or(u32::MAX).min(31);
                let doublings = u32::try_from(rank - 1).unwrap_or(u32::MAX).min(31);
                max.min((max / (1 << halvings)) * (1 << doublings))
            }
            None => max,
        }
    }
}
