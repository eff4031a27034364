//! The unattached role: the leader or its address is unknown (`UnattachedState`). The replica
//! fetches from random peers to discover it. A voter becomes prospective on its election timeout.

use base::{Instant, Now};
use smart_default::SmartDefault;

use super::{LeaderAddress, Raft, Role, is_due};
use crate::election::ReplicaKey;

#[derive(Clone, Debug, SmartDefault)]
pub(crate) struct Unattached {
    pub(super) leader: Option<LeaderAddress>,
    pub(super) voted: Option<ReplicaKey>,
    #[default(Instant::FAR_FUTURE)]
    pub(super) election_at: Instant,
}

impl Unattached {
    pub(super) fn next_timer(&self) -> Instant {
        self.election_at
    }
}

impl Raft {
    pub(super) fn poll_unattached(&mut self, now: Now) -> bool {
        let Role::Unattached(role) = &mut self.role else { return false };
        if is_due(role.election_at, now) {
            if self.can_start_election() {
                self.become_prospective(now, false);
                return true;
            }
            let retry_at = now.mono + self.election_timeout();
            if let Role::Unattached(role) = &mut self.role {
                role.election_at = retry_at;
            }
        }
        self.discover_leader(now);
        false
    }
}
