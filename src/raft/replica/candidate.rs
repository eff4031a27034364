//! The candidate role: requests votes in a new epoch (`CandidateState`). A candidate that has lost
//! waits out its election timeout, so that another voter can try first.

use base::{Instant, Now};

use super::ballots::Ballots;
use super::{Raft, Role, is_due};

#[derive(Clone, Debug)]
pub(crate) struct Candidate {
    pub(super) ballots: Ballots,
    pub(super) election_at: Instant,
}

impl Candidate {
    pub(super) fn next_timer(&self) -> Instant {
        self.election_at
    }
}

impl Raft {
    pub(super) fn poll_candidate(&mut self, now: Now) -> bool {
        let Role::Candidate(role) = &self.role else { return false };
        if role.ballots.is_granted() {
            self.become_leader(now);
            return true;
        }
        if is_due(role.election_at, now) {
            if self.can_start_election() {
                self.become_prospective(now, false);
            } else {
                self.become_unattached(now, self.epoch, None);
            }
            return true;
        }
        if !role.ballots.is_rejected() {
            self.request_votes(now, false);
        }
        false
    }
}
