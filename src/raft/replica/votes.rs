//! Sends and handles Vote and PreVote requests.

use base::{NodeId, Now};

use super::{Raft, Role};
use crate::election::ReplicaKey;
use crate::messages::{Peer, Rejection, ReplyBody, RequestBody, RequestId, VoteRequest};

impl Raft {
    /// Sends a request to each ready voter that has not responded.
    pub(super) fn request_votes(&mut self, now: Now, pre_vote: bool) {
        let (Role::Prospective(super::Prospective { ballots, .. })
        | Role::Candidate(super::Candidate { ballots, .. })) = &self.role
        else {
            return;
        };
        for id in ballots.missing() {
            if !self.peers.is_ready(Peer::Node(id), now.mono) {
                continue;
            }
            let vote = VoteRequest {
                epoch: self.epoch,
                candidate: self.own.key,
                voter: self.voters().get(id).map(|voter| voter.key),
                log_end: self.log.end(),
                pre_vote,
            };
            self.send(now, Peer::Node(id), RequestBody::Vote(vote));
        }
    }

    /// See `KafkaRaftClient.handleVoteRequest`.
    pub(super) fn on_vote_request(&mut self, now: Now, id: RequestId, vote: &VoteRequest) {
        let end = vote.log_end;
        let is_epoch_too_new =
            if vote.pre_vote { end.epoch > vote.epoch } else { end.epoch >= vote.epoch };
        if end.offset.0 < 0 || end.epoch.0 < 0 || is_epoch_too_new {
            return self.reply(id, Err(Rejection::InvalidRequest));
        }
        if let Err(rejection) = self.check_voter_request(vote.candidate.id, vote.epoch) {
            return self.reply(id, Err(rejection));
        }
        if vote.epoch > self.epoch {
            self.become_unattached(now, vote.epoch, None);
        }
        if !self.matches_local_key(vote.voter) {
            return self.reply(id, Err(Rejection::InvalidVoterKey));
        }
        let granted = self.can_grant_vote(vote);
        if granted && !vote.pre_vote {
            self.vote_for(vote.candidate);
        }
        tracing::debug!(?vote, granted, "handled vote request");
        self.reply(id, Ok(ReplyBody::Vote { granted }));
        if granted && vote.pre_vote {
            self.yield_to(now, vote.candidate.id);
        }
    }

    /// See `EpochState.canGrantVote`.
    ///
    /// | Role | PreVote | Vote |
    /// |---|---|---|
    /// | unattached, prospective | yes | a repeated vote, or a first one if no leader is known |
    /// | candidate, resigned | yes | no |
    /// | follower | before the first fetch, or after losing the leader | no |
    /// | leader | no | no |
    ///
    /// Except for a repeated vote, the candidate's log must be at least as up to date as this one.
    fn can_grant_vote(&self, vote: &VoteRequest) -> bool {
        let is_up_to_date = vote.log_end >= self.log.end();
        match &self.role {
            Role::Unattached(_) | Role::Prospective(_) if !vote.pre_vote => match self.voted() {
                Some(voted) => is_same_candidate(voted, vote.candidate),
                None => self.leader().is_none() && is_up_to_date,
            },
            Role::Unattached(_) | Role::Prospective(_) => is_up_to_date,
            Role::Candidate(_) | Role::Resigned(_) => vote.pre_vote && is_up_to_date,
            Role::Follower(role) => vote.pre_vote && is_up_to_date && role.grants_pre_votes(),
            Role::Leader(_) => false,
        }
    }

    pub(super) fn on_vote_response(&mut self, voter: NodeId, granted: bool) {
        let ballots = match &mut self.role {
            Role::Prospective(role) => &mut role.ballots,
            Role::Candidate(role) => &mut role.ballots,
            _ => return,
        };
        ballots.record(voter, granted);
    }
}

/// A stored vote without a directory id matches any directory.
fn is_same_candidate(voted: ReplicaKey, candidate: ReplicaKey) -> bool {
    let directory_matches = voted.directory.is_zero() || voted.directory == candidate.directory;
    voted.id == candidate.id && directory_matches
}
