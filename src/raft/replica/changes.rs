//! Voter set changes, one at a time (KIP-853), and the upgrade to `kraft.version` 1.
//!
//! To add a voter, the leader checks its versions with ApiVersions and that it has caught up. It
//! then appends a VotersRecord, which takes effect at once, and awaits the commit. A removal skips
//! the checks. A leader that removes itself stops counting towards the majority, and resigns once
//! the record commits.

use base::{Duration, Instant, LeaderEpoch, NodeId, Now, Offset};

use super::{Raft, Role};
use crate::control;
use crate::election::ReplicaKey;
use crate::messages::{Peer, Rejection, ReplyBody, RequestBody, RequestId};
use crate::voters::{Voter, VoterEndpoint, VoterSet};

/// The maximum age of a new voter's last fetch.
const CAUGHT_UP_WITHIN: Duration = Duration::from_secs(3_600);

/// The pending addition or removal of a voter.
#[derive(Clone, Debug)]
pub(crate) struct VoterChange {
    /// The request to respond to on completion.
    request: Option<RequestId>,
    stage: Stage,
    until: Instant,
}

#[derive(Clone, Debug)]
enum Stage {
    AwaitingApiVersions { voter: Voter, ack_when_committed: bool },
    Appended { offset: Offset },
}

impl VoterChange {
    pub(super) fn waiting_request(&self) -> Option<RequestId> {
        self.request
    }

    pub(super) fn cancel_response(&mut self, id: RequestId) {
        self.request.take_if(|waiting| *waiting == id);
    }

    pub(super) fn joining_voter(&self) -> Option<&Voter> {
        match &self.stage {
            Stage::AwaitingApiVersions { voter, .. } => Some(voter),
            Stage::Appended { .. } => None,
        }
    }

    pub(super) fn until(&self) -> Instant {
        self.until
    }
}

impl Raft {
    pub(super) fn on_add_voter(
        &mut self,
        now: Now,
        id: RequestId,
        voter: ReplicaKey,
        endpoints: &[VoterEndpoint],
        ack_when_committed: bool,
    ) {
        if let Err(rejection) = self.check_change(voter, Some(endpoints)) {
            return self.reply(id, Err(rejection));
        }
        if self.voters().get(voter.id).is_some() {
            return self.reply(id, Err(Rejection::DuplicateVoter));
        }
        let peer = Peer::Node(voter.id);
        if !self.peers.is_ready(peer, now.mono) {
            return self.reply(id, Err(Rejection::RequestTimedOut));
        }
        let request = RequestBody::ApiVersions { voter: voter.id };
        let voter = Voter { key: voter, endpoints: endpoints.to_vec(), kraft_versions: (0, 0) };
        let until = now.mono + self.timing.request_timeout;
        let stage = Stage::AwaitingApiVersions { voter, ack_when_committed };
        self.set_change(Some(VoterChange { request: Some(id), stage, until }));
        self.send(now, peer, request);
    }

    /// Continues AddRaftVoter with the new voter's supported versions.
    pub(super) fn on_api_versions(&mut self, now: Now, from: Peer, versions: Option<(i16, i16)>) {
        let Some((mut voter, ack_when_committed)) = self.voter_awaiting_versions(from) else {
            return;
        };
        voter.kraft_versions = versions.unwrap_or((0, 0));
        if !voter.supports(self.kraft_version()) {
            return self.end_change(Err(Rejection::InvalidRequest));
        }
        if !self.is_caught_up(now, voter.key) {
            tracing::info!(voter = ?voter.key, "cannot add voter: it has not caught up");
            return self.end_change(Err(Rejection::RequestTimedOut));
        }
        let voters = self.voters().with(voter);
        let offset = self.append_voters(now, &voters, None);
        let Role::Leader(leader) = &mut self.role else { return };
        let Some(change) = &mut leader.change else { return };
        change.stage = Stage::Appended { offset };
        if !ack_when_committed && let Some(id) = change.request.take() {
            self.reply(id, Ok(ReplyBody::VotersChanged));
        }
        self.update_leader_high_watermark(now);
    }

    pub(super) fn on_joining_voter_unreachable(&mut self, from: Peer) {
        if self.voter_awaiting_versions(from).is_some() {
            self.end_change(Err(Rejection::RequestTimedOut));
        }
    }

    pub(super) fn on_remove_voter(&mut self, now: Now, id: RequestId, voter: ReplicaKey) {
        if let Err(rejection) = self.check_change(voter, None) {
            return self.reply(id, Err(rejection));
        }
        let Some(voters) = self.voters().without(voter) else {
            return self.reply(id, Err(Rejection::VoterNotFound));
        };
        let offset = self.append_voters(now, &voters, None);
        let until = now.mono + self.timing.request_timeout;
        let stage = Stage::Appended { offset };
        self.set_change(Some(VoterChange { request: Some(id), stage, until }));
        self.update_leader_high_watermark(now);
    }

    /// Responds at once, even if a new address must be probed first: the voter cannot fetch while
    /// it waits.
    pub(super) fn on_update_voter(
        &mut self,
        now: Now,
        id: RequestId,
        epoch: LeaderEpoch,
        voter: &Voter,
    ) {
        if epoch == self.epoch {
            self.record_confirmation(voter);
        }
        let result = self.update_voter_record(now, epoch, &self.at_stored_address(voter));
        if result.is_ok() {
            self.probe_address(now, voter);
        }
        self.reply(id, result.map(|()| ReplyBody::VotersChanged));
    }

    pub(super) fn update_voter_record(
        &mut self,
        now: Now,
        epoch: LeaderEpoch,
        voter: &Voter,
    ) -> Result<(), Rejection> {
        self.check_leader_request(epoch)?;
        let (min, max) = voter.kraft_versions;
        let is_complete = !voter.key.directory.is_zero() && !voter.endpoints.is_empty();
        if !is_complete || min < 0 || max < min {
            return Err(Rejection::InvalidRequest);
        }
        if self.kraft_version() == 0 {
            self.check_no_change()?;
            if !voter.supports(0) {
                return Err(Rejection::InvalidRequest);
            }
            return self.cache_voter_update(voter);
        }
        self.check_change(voter.key, Some(&voter.endpoints))?;
        if !voter.supports(self.kraft_version()) {
            return Err(Rejection::InvalidRequest);
        }
        if !self.voters().contains(voter.key) {
            return Err(Rejection::VoterNotFound);
        }
        let voters = self.voters().updated(voter).ok_or(Rejection::VoterNotFound)?;
        if voters != *self.voters() {
            self.append_voters(now, &voters, None);
        }
        Ok(())
    }

    /// Caches a static voter's update for the `kraft.version` upgrade. Matches by node id only,
    /// because the voter's disk may have been replaced since its last update.
    fn cache_voter_update(&mut self, voter: &Voter) -> Result<(), Rejection> {
        let known = self.voters_for_upgrade();
        let voters = known.updated(voter).ok_or(Rejection::VoterNotFound)?;
        if let Role::Leader(leader) = &mut self.role {
            leader.cached_voters = Some(voters);
        }
        Ok(())
    }

    fn voters_for_upgrade(&self) -> VoterSet {
        let cached_voters = match &self.role {
            Role::Leader(leader) => leader.cached_voters.clone(),
            _ => None,
        };
        let known = cached_voters.unwrap_or_else(|| self.voters().clone());
        known.updated(&self.own_record()).unwrap_or(known)
    }

    /// Upgrades `kraft.version` and writes the voter set to the log. Returns whether records were
    /// appended (`LeaderState.maybeAppendUpgradedKRaftVersion`).
    ///
    /// # Errors
    /// [`Rejection::NotLeaderOrFollower`]; [`Rejection::InvalidUpdateVersion`] for a downgrade, or
    /// unless every voter has reported support and a directory id; [`Rejection::RequestTimedOut`]
    /// during a voter change or before the epoch's first commit.
    pub fn upgrade_kraft_version(
        &mut self,
        now: Now,
        version: i16,
        validate_only: bool,
        out: &mut Vec<crate::Output>,
    ) -> Result<bool, Rejection> {
        if !self.is_leader() {
            return Err(Rejection::NotLeaderOrFollower);
        }
        if version == self.kraft_version() {
            return Ok(false);
        }
        self.check_no_change()?;
        let voters = self.voters_for_upgrade();
        let all_support = voters.iter().all(|voter| voter.supports(version));
        let all_have_directories = voters.iter().all(|voter| !voter.key.directory.is_zero());
        if version < self.kraft_version() || !all_support || !all_have_directories {
            return Err(Rejection::InvalidUpdateVersion);
        }
        if !validate_only {
            self.append_voters(now, &voters, Some(version));
            self.update_leader_high_watermark(now);
        }
        self.poll(now, out);
        Ok(!validate_only)
    }

    /// The voter set for an epoch's first batch, if so far it is only in the bootstrap snapshot or
    /// the leader's own entry has changed.
    pub(super) fn voters_for_epoch_start(&self) -> Option<(i16, VoterSet)> {
        let version = self.kraft_version();
        let (own, stored) = (self.own_record(), self.voters().get(self.own.key.id));
        let is_changed = !own.endpoints.is_empty() && stored.is_some_and(|stored| *stored != own);
        let is_new = self.voters.voters_offset() == Some(Offset(-1));
        if version == 0 || !(is_new || is_changed) {
            return None;
        }
        let updated = if is_changed { self.voters().updated(&own) } else { None };
        Some((version, updated.unwrap_or_else(|| self.voters().clone())))
    }

    /// Checks the preconditions of any voter change, including that the last one has committed.
    fn check_change(
        &self,
        voter: ReplicaKey,
        endpoints: Option<&[VoterEndpoint]>,
    ) -> Result<(), Rejection> {
        self.check_leader_request(self.epoch)?;
        let can_be_reached = endpoints.is_none_or(|endpoints| self.has_quorum_listener(endpoints));
        if voter.id.0 < 0 || voter.directory.is_zero() || !can_be_reached {
            return Err(Rejection::InvalidRequest);
        }
        self.check_no_change()?;
        if self.kraft_version() == 0 {
            return Err(Rejection::UnsupportedVersion);
        }
        let high_watermark = self.established_high_watermark().ok_or(Rejection::RequestTimedOut)?;
        match self.voters.voters_offset() {
            Some(offset) if offset < high_watermark => Ok(()),
            _ => Err(Rejection::RequestTimedOut),
        }
    }

    /// Also requires a commit in this epoch. Until then, a previous leader's uncommitted change
    /// could survive elsewhere and form a disjoint majority.
    fn check_no_change(&self) -> Result<(), Rejection> {
        match &self.role {
            Role::Leader(leader) if leader.change.is_none() => {}
            _ => return Err(Rejection::RequestTimedOut),
        }
        self.established_high_watermark().map(|_| ()).ok_or(Rejection::RequestTimedOut)
    }

    fn has_quorum_listener(&self, endpoints: &[VoterEndpoint]) -> bool {
        let own = self.own.endpoints.first().map(|endpoint| &endpoint.listener);
        endpoints.iter().any(|endpoint| own.is_none_or(|own| endpoint.listener == *own))
    }

    /// Appends a VotersRecord and returns its offset.
    fn append_voters(&mut self, now: Now, voters: &VoterSet, version: Option<i16>) -> Offset {
        let base = self.log.end().offset;
        let batch = control::voters_change(base, self.epoch, now.wall_ms, version, voters);
        let last = batch.header().next_offset().plus(-1);
        let was_sole_voter = self.voters().len() == 1;
        self.append_as_leader(batch);
        self.update_progress();
        if was_sole_voter && let Role::Leader(leader) = &mut self.role {
            leader.reset_check_quorum(now);
        }
        last
    }

    fn is_caught_up(&self, now: Now, key: ReplicaKey) -> bool {
        let Role::Leader(leader) = &self.role else { return false };
        leader.observers.get(&key).is_some_and(|observer| {
            let is_recent =
                observer.last_fetch.is_some_and(|at| now.mono.since(at.mono) < CAUGHT_UP_WITHIN);
            observer.last_caught_up.is_some() && is_recent
        })
    }

    fn voter_awaiting_versions(&self, from: Peer) -> Option<(Voter, bool)> {
        let Role::Leader(leader) = &self.role else { return None };
        match &leader.change.as_ref()?.stage {
            Stage::AwaitingApiVersions { voter, ack_when_committed }
                if from == Peer::Node(voter.key.id) =>
            {
                Some((voter.clone(), *ack_when_committed))
            }
            _ => None,
        }
    }

    fn set_change(&mut self, change: Option<VoterChange>) -> Option<VoterChange> {
        let Role::Leader(leader) = &mut self.role else { return None };
        std::mem::replace(&mut leader.change, change)
    }

    fn end_change(&mut self, result: Result<(), Rejection>) {
        let change = self.set_change(None);
        if let Some(id) = change.and_then(|change| change.request) {
            self.reply(id, result.map(|()| ReplyBody::VotersChanged));
        }
    }

    /// Fails the pending change after the request timeout. An appended record may still commit.
    pub(super) fn expire_change(&mut self, now: Now) {
        let Role::Leader(leader) = &self.role else { return };
        if leader.change.as_ref().is_some_and(|change| change.until <= now.mono) {
            self.end_change(Err(Rejection::RequestTimedOut));
        }
    }

    /// Completes a committed change, and resigns if the change removed this leader.
    pub(super) fn maybe_complete_change(&mut self, now: Now) {
        let Some(high_watermark) = self.high_watermark else { return };
        let Role::Leader(leader) = &self.role else { return };
        let appended = leader.change.as_ref().and_then(|change| match change.stage {
            Stage::Appended { offset } => Some(offset),
            Stage::AwaitingApiVersions { .. } => None,
        });
        if appended.is_some_and(|offset| offset < high_watermark) {
            self.end_change(Ok(()));
        }
        let is_committed = self.voters.voters_offset().is_some_and(|at| at < high_watermark);
        if is_committed && !self.is_voter() {
            tracing::info!("the leader's removal from the voter set is committed");
            let Role::Leader(leader) = &self.role else { return };
            let successors = leader.successors(self.own.key);
            self.become_resigned(now, successors);
        }
    }

    /// The node whose ApiVersions response AddRaftVoter is waiting for.
    pub fn joining(&self) -> Option<NodeId> {
        let Role::Leader(leader) = &self.role else { return None };
        leader.joining_voter().map(|voter| voter.key.id)
    }
}
