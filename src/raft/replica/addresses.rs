//! Stores a voter's new address only after another node has reached the voter there.
//!
//! Votes are requested at the stored addresses, and only a leader can correct them. A majority of
//! wrong addresses would therefore end all elections for good.
//!
//! The probe is a BeginQuorumEpoch request, because it names the cluster and the voter: any other
//! node rejects it. A leader cannot verify its own address, so it hands over to another voter. If
//! none can succeed it, a majority must confirm the address.

use base::{NodeId, Now};

use super::{LeaderAddress, Raft, Role};
use crate::messages::{Peer, Rejection, Reply, ReplyBody, RequestBody};
use crate::voters::{Voter, VoterEndpoint};

/// A leader with a new address resigns after this many fetch timeouts. By then it has probed the
/// new addresses of the others, and knows who can succeed it.
const HANDOVER_TIMEOUTS: u32 = 3;

/// A voter's update that is not stored yet.
#[derive(Clone, Debug)]
pub(crate) struct AddressProbe {
    pub(super) voter: Voter,
    has_failed: bool,
}

impl Raft {
    /// Whether `voter` has another address than the one that is stored for it.
    pub(super) fn has_moved(&self, voter: &Voter) -> bool {
        let stored = self.voters().get(voter.key.id).and_then(|it| self.address_of(it));
        stored.zip(self.address_of(voter)).is_some_and(|(stored, new)| stored != new)
    }

    /// `voter`, but with its stored endpoints if it has moved.
    pub(super) fn at_stored_address(&self, voter: &Voter) -> Voter {
        let stored = self.voters().get(voter.key.id).filter(|_| self.has_moved(voter));
        Voter { endpoints: stored.unwrap_or(voter).endpoints.clone(), ..voter.clone() }
    }

    /// What a leader stores about itself. A sole voter needs no other vote, so it can always
    /// correct its address.
    pub(super) fn own_record(&self) -> Voter {
        match self.voters().len() {
            1 => self.own.clone(),
            _ => self.at_stored_address(&self.own),
        }
    }

    /// Starts a probe if the voter has moved, unless one is in flight. The voter repeats its update
    /// until the log has it.
    pub(super) fn probe_address(&mut self, now: Now, voter: &Voter) {
        let (id, has_moved) = (voter.key.id, self.has_moved(voter));
        let Role::Leader(leader) = &mut self.role else { return };
        if !has_moved {
            leader.probes.remove(&id);
        } else if self.peers.is_ready(Peer::NewAddress(id), now.mono) {
            let has_failed =
                leader.probes.get(&id).is_some_and(|it| it.has_failed && it.voter == *voter);
            leader.probes.insert(id, AddressProbe { voter: voter.clone(), has_failed });
            let body = RequestBody::BeginQuorumEpoch {
                epoch: self.epoch,
                leader: leader.own.id,
                endpoints: leader.own.endpoints.clone(),
                voter: Some(voter.key),
            };
            self.send(now, Peer::NewAddress(id), body);
        }
    }

    /// Handles the result of a probe, and returns whether it succeeded.
    pub(super) fn on_address_probed(&mut self, now: Now, id: NodeId, reply: Option<Reply>) -> bool {
        let Role::Leader(leader) = &mut self.role else { return false };
        let Some(probe) = leader.probes.get_mut(&id) else { return false };
        let voter = probe.voter.clone();
        let cause = match reply.map(|reply| reply.body) {
            Some(Ok(ReplyBody::BeginQuorumEpoch)) => {
                leader.probes.remove(&id);
                // After an error, such as a concurrent change, the voter repeats its update.
                let _ = self.update_voter_record(now, self.epoch, &voter);
                return true;
            }
            Some(Err(Rejection::InvalidVoterKey | Rejection::InconsistentClusterId)) => {
                "it leads to another node"
            }
            Some(_) => "the probe was rejected",
            None => "it is unreachable",
        };
        if !std::mem::replace(&mut probe.has_failed, true)
            && let Some(VoterEndpoint { host, port, .. }) = self.address_of(&voter)
        {
            tracing::warn!(
                voter = %id, ?host, port, cause,
                "not storing a voter's new address; check its advertised.listeners"
            );
        }
        false
    }

    /// The endpoints at which a probe looks for a voter.
    pub fn new_endpoints_of(&self, id: NodeId) -> &[VoterEndpoint] {
        let Role::Leader(leader) = &self.role else { return &[] };
        leader.probes.get(&id).map_or(&[], |probe| &probe.voter.endpoints)
    }

    /// Whether this leader has moved, and the other voters can elect a successor without it.
    pub(super) fn should_hand_over(&self, now: Now) -> bool {
        let (Role::Leader(leader), Some(followers)) = (&self.role, self.followers_after_move(now))
        else {
            return false;
        };
        followers.len() > leader.voters.len() / 2
            && followers.iter().any(|id| !leader.probes.contains_key(id))
    }

    /// Whether the leader announces another address than its stored one. A follower then confirms
    /// it with an update that changes nothing, which it sends only to that address. A fetch proves
    /// nothing, because it falls back to the bootstrap servers.
    pub(super) fn has_leader_moved(&self, leader: &LeaderAddress) -> bool {
        let announced = |it: &Voter| Voter { endpoints: leader.endpoints.clone(), ..it.clone() };
        self.voters().get(leader.id).is_some_and(|it| self.has_moved(&announced(it)))
    }

    /// Records the confirmation if `update` is one; see [`Self::has_leader_moved`].
    pub(super) fn record_confirmation(&mut self, update: &Voter) {
        if self.voters().get(update.key.id) == Some(update)
            && let Role::Leader(leader) = &mut self.role
        {
            leader.confirmed_by.insert(update.key.id);
        }
    }

    /// For a leader that has moved and cannot hand over.
    pub(super) fn store_own_address_if_confirmed(&mut self, now: Now) {
        let (Role::Leader(leader), Some(followers)) = (&self.role, self.followers_after_move(now))
        else {
            return;
        };
        let confirmations = followers.iter().filter(|id| leader.confirmed_by.contains(id)).count();
        if confirmations + 1 > leader.voters.len() / 2 {
            // After an error, such as an uncommitted change, the next event tries again.
            let _ = self.update_voter_record(now, self.epoch, &self.own.clone());
        }
    }

    /// The other voters that are caught up, once a leader that has moved has waited long enough.
    fn followers_after_move(&self, now: Now) -> Option<Vec<NodeId>> {
        let Role::Leader(leader) = &self.role else { return None };
        let timeout = self.timing.fetch_timeout;
        if self.kraft_version() == 0
            || now.mono.since(leader.since) < timeout * HANDOVER_TIMEOUTS
            || !self.has_moved(&self.own)
            || leader.change.is_some()
        {
            return None;
        }
        let is_recent = |at: Now| now.mono.since(at.mono) < timeout;
        let followers =
            leader.voters.values().filter(|it| it.last_caught_up.is_some_and(is_recent));
        Some(followers.map(|it| it.key.id).collect())
    }

    /// A voter's endpoint for the listener that this quorum uses.
    fn address_of<'a>(&self, voter: &'a Voter) -> Option<&'a VoterEndpoint> {
        let listener = &self.own.endpoints.first()?.listener;
        voter.endpoints.iter().find(|endpoint| endpoint.listener == *listener)
    }
}
