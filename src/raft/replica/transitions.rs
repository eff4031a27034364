//! All role transitions (`QuorumState`).
//!
//! | From | Trigger | To |
//! |---|---|---|
//! | any | a higher epoch, with no known leader address | unattached |
//! | any | the leader of a higher epoch is discovered | follower |
//! | any voter | a second leader of the current epoch is reported | unattached, next epoch |
//! | unattached, prospective, candidate | the current epoch's leader is discovered | follower |
//! | unattached, prospective | grants a vote | same role |
//! | unattached voter | election timeout | prospective |
//! | follower voter | fetch timeout, or the leader resigned or is unreachable | prospective |
//! | prospective | a majority of PreVotes, and no objection | candidate, next epoch |
//! | prospective | PreVote lost or timed out | follower or unattached |
//! | prospective that had a leader | grants a PreVote to a lower id | follower or unattached |
//! | candidate | a majority of votes | leader |
//! | candidate | election timeout | prospective |
//! | leader | check-quorum timeout, `resign`, or its own removal commits | resigned |
//! | leader | its new address needs another leader's probe | resigned |
//! | resigned | election timeout | unattached, next epoch |
//!
//! At startup a sole voter becomes a candidate, a former leader is resigned, and any other replica
//! is a follower or unattached. Unlike in Kafka, a candidate does not resume: a crash may have
//! shortened its log, and voters repeat a granted vote without comparing logs again.
//!
//! Every change of epoch, leader or vote is durable in `quorum-state` before any later output.

use base::{Instant, LeaderEpoch, Now};

use super::ballots::Ballots;
use super::candidate::Candidate;
use super::conflict::Comparison;
use super::follower::Follower;
use super::leader::Leader;
use super::prospective::{Answer, Prospective};
use super::resigned::Resigned;
use super::unattached::Unattached;
use super::{LeaderAddress, Raft, Role};
use crate::control;
use crate::election::{ElectionState, ReplicaKey};
use crate::messages::{Peer, Rejection};
use crate::outbox::Output;

impl Raft {
    pub(super) fn restore_role(&mut self, now: Now, election: ElectionState) {
        self.epoch = election.epoch;
        let election_at = now.mono + self.election_timeout();
        let leader = (election.leader.0 >= 0).then(|| LeaderAddress {
            id: election.leader,
            endpoints: self
                .voters()
                .get(election.leader)
                .map_or(Vec::new(), |voter| voter.endpoints.clone()),
        });
        let was_leader = leader.as_ref().is_some_and(|leader| leader.id == self.own.key.id);
        let voted = election.voted;
        if self.is_voter() && self.voters().len() == 1 && self.installing.is_none() {
            // A sole voter wins at once, so its vote and its leadership share one write.
            self.become_candidate(now);
        } else if was_leader {
            self.role = self.resigned(Vec::new(), election_at);
        } else if let Some(leader) = leader {
            if self.has_address_of(&leader) {
                let fetch_deadline = now.mono + self.timing.fetch_timeout;
                let role = Follower::new(leader, voted, fetch_deadline, fetch_deadline);
                self.role = Role::Follower(role);
            } else {
                self.role =
                    Role::Unattached(Unattached { leader: Some(leader), voted, election_at });
            }
        } else {
            self.role = Role::Unattached(Unattached { leader: None, voted, election_at });
        }
        tracing::info!(epoch = self.epoch.0, role = self.role.name(), "starting raft replica");
    }

    pub(super) fn has_address_of(&self, leader: &LeaderAddress) -> bool {
        !leader.endpoints.is_empty() || self.voters().get(leader.id).is_some()
    }

    fn resigned(&self, successors: Vec<ReplicaKey>, election_at: Instant) -> Role {
        let own = self.own_address();
        let others = self.voters().ids().into_iter();
        let unacknowledged = others.filter(|id| *id != own.id).collect();
        Role::Resigned(Resigned { own, unacknowledged, successors, election_at })
    }

    pub(super) fn own_address(&self) -> LeaderAddress {
        LeaderAddress { id: self.own.key.id, endpoints: self.own.endpoints.clone() }
    }

    pub(super) fn become_unattached(
        &mut self,
        now: Now,
        epoch: LeaderEpoch,
        leader: Option<LeaderAddress>,
    ) {
        assert!(epoch >= self.epoch, "epoch {epoch} after {}", self.epoch);
        let election_at = match &self.role {
            Role::Unattached(role) => role.election_at,
            Role::Candidate(role) => role.election_at,
            Role::Resigned(role) => role.election_at,
            Role::Prospective(role) if !role.ballots.is_rejected() => role.election_at,
            _ => now.mono + self.election_timeout(),
        };
        let voted = if epoch == self.epoch { self.voted() } else { None };
        let before = self.election();
        self.set_role(epoch, Role::Unattached(Unattached { leader, voted, election_at }));
        self.persist_if_changed(before);
    }

    pub(super) fn vote_for(&mut self, candidate: ReplicaKey) {
        let voted = match &mut self.role {
            Role::Unattached(role) => &mut role.voted,
            Role::Prospective(role) => &mut role.voted,
            role => panic!("cannot vote as {}", role.name()),
        };
        if *voted != Some(candidate) {
            *voted = Some(candidate);
            self.write_election();
        }
    }

    /// `without_leader` counts the unreachable leader's PreVote as rejected.
    pub(super) fn become_prospective(&mut self, now: Now, without_leader: bool) {
        assert!(self.can_start_election(), "only voters start elections");
        let (leader, voted) = (self.leader().cloned(), self.voted());
        let mut ballots = Ballots::new(self.voters(), self.own.key.id);
        if let Some(leader) = leader.as_ref().filter(|_| without_leader) {
            ballots.record(leader.id, false);
        }
        let election_at = now.mono + self.election_timeout();
        let is_empty = self.log.end().offset == base::Offset(0);
        let awaited = ballots.missing().into_iter().filter(|_| is_empty);
        let answers = awaited.map(|id| (id, Answer::Pending)).collect();
        let role = Prospective { leader, voted, ballots, answers, election_at };
        self.set_role(self.epoch, Role::Prospective(role));
    }

    pub(super) fn become_candidate(&mut self, now: Now) {
        assert!(self.can_start_election(), "only voters start elections");
        let epoch = LeaderEpoch(self.epoch.0 + 1);
        let ballots = Ballots::new(self.voters(), self.own.key.id);
        let election_at = now.mono + self.election_timeout();
        self.set_role(epoch, Role::Candidate(Candidate { ballots, election_at }));
        self.write_election();
        self.notify_following();
    }

    /// Appends a LeaderChange record, because earlier records commit only with one of this epoch.
    pub(super) fn become_leader(&mut self, now: Now) {
        let Role::Candidate(candidate) = &self.role else { panic!("only candidates are elected") };
        let granting = candidate.ballots.granting();
        let own = self.own_address();
        let epoch_start = self.log.end().offset;
        let leader = Leader::new(now, own, epoch_start, self.voters(), &self.timing);
        self.set_role(self.epoch, Role::Leader(Box::new(leader)));
        self.write_election();
        let start = control::EpochStart {
            base_offset: epoch_start,
            epoch: self.epoch,
            now_ms: now.wall_ms,
            leader: self.own.key.id,
            voters: self.voters(),
            granting,
        };
        let update = self.voters_for_epoch_start();
        let batch =
            control::leader_change(&start, update.as_ref().map(|(version, set)| (*version, set)));
        self.append_as_leader(batch);
        self.outbox.push(Output::Leading(self.epoch));
        self.update_progress();
    }

    pub(super) fn become_follower(&mut self, now: Now, epoch: LeaderEpoch, leader: LeaderAddress) {
        assert!(epoch >= self.epoch && leader.id != self.own.key.id, "cannot follow {leader:?}");
        let voted = if epoch == self.epoch { self.voted() } else { None };
        let fetch_deadline = now.mono + self.timing.fetch_timeout;
        let before = self.election();
        let role = Follower::new(leader, voted, fetch_deadline, fetch_deadline);
        self.set_role(epoch, Role::Follower(role));
        self.persist_if_changed(before);
    }

    fn persist_if_changed(&mut self, before: ElectionState) {
        if self.election() != before {
            self.write_election();
            self.notify_following();
        }
    }

    pub(super) fn become_resigned(&mut self, now: Now, successors: Vec<ReplicaKey>) {
        let election_at = now.mono + self.election_timeout();
        self.set_role(self.epoch, self.resigned(successors, election_at));
        self.outbox.push(Output::Following { epoch: self.epoch, leader: None });
    }

    /// Also drops all outbound requests, and fails the requests that a leader had delayed.
    fn set_role(&mut self, epoch: LeaderEpoch, role: Role) {
        tracing::info!(
            from = self.role.name(),
            from_epoch = %self.epoch,
            to = role.name(),
            %epoch,
            "raft state changed"
        );
        let before = std::mem::replace(&mut self.role, role);
        self.epoch = epoch;
        self.peers.reset();
        if let Role::Leader(leader) = before {
            for id in leader.waiting_requests() {
                self.reply(id, Err(Rejection::NotLeaderOrFollower));
            }
        }
    }

    fn write_election(&mut self) {
        let election = self.election();
        self.outbox.write_election(election);
    }

    fn notify_following(&mut self) {
        let leader = self.leader().map(|leader| leader.id);
        self.outbox.push(Output::Following { epoch: self.epoch, leader });
    }

    /// Applies a message's epoch and leader (`KafkaRaftClient.maybeTransition`). Returns false if
    /// the message names a second leader for this epoch, or wrongly names this replica.
    pub(super) fn maybe_transition(
        &mut self,
        now: Now,
        epoch: LeaderEpoch,
        leader: Option<LeaderAddress>,
    ) -> bool {
        let own = self.own.key.id;
        let is_consistent = match &leader {
            Some(leader) if leader.id == own => {
                epoch < self.epoch
                    || (epoch == self.epoch
                        && matches!(self.role, Role::Leader(_) | Role::Resigned(_)))
            }
            Some(leader) if epoch == self.epoch => {
                self.leader().is_none_or(|known| known.id == leader.id)
            }
            _ => true,
        };
        if !is_consistent {
            return false;
        }
        if epoch < self.epoch {
            return true;
        }
        let is_larger = epoch > self.epoch;
        match leader.filter(|leader| leader.id != own) {
            Some(leader) if self.has_address_of(&leader) => {
                let is_outdated = |known: &LeaderAddress| self.is_outdated(known, &leader);
                let has_changed = is_larger || self.leader().is_none_or(is_outdated);
                if has_changed || matches!(self.role, Role::Unattached(_)) {
                    self.become_follower(now, epoch, leader);
                }
            }
            // The leader's endpoints must still be discovered.
            Some(leader) if is_larger || self.leader().is_none() => {
                self.become_unattached(now, epoch, Some(leader));
            }
            None if is_larger => self.become_unattached(now, epoch, None),
            _ => {}
        }
        true
    }

    /// Whether `reported` should replace the leader's known endpoints. After a restart only the
    /// stored ones are known, and a leader that has moved does not store its own at once.
    fn is_outdated(&self, known: &LeaderAddress, reported: &LeaderAddress) -> bool {
        let stored = self.voters().get(known.id).map_or(&[][..], |voter| &voter.endpoints);
        let is_stored = |at: &LeaderAddress| at.endpoints.iter().all(|it| stored.contains(it));
        match (is_stored(known), is_stored(reported)) {
            (true, false) if self.kraft_version() > 0 => true,
            (false, true) if self.kraft_version() > 0 => false,
            _ => known.endpoints.len() < reported.endpoints.len(),
        }
    }

    /// Reports that the connection to `leader` broke and cannot be reopened. A voter that follows
    /// it grants PreVotes, and requests them after a short jitter, unless a fetch succeeds first. A
    /// false report is safe, because a majority that still reaches the leader rejects the PreVote.
    pub fn on_leader_unreachable(&mut self, now: Now, leader: base::NodeId, out: &mut Vec<Output>) {
        let can_start_election = self.can_start_election();
        let jitter = self.timing.election_timeout / 5;
        let jitter = u64::try_from(jitter.as_nanos()).unwrap_or(u64::MAX).max(1);
        if let Role::Follower(role) = &mut self.role
            && role.leader.id == leader
        {
            if can_start_election && !role.is_leader_unreachable() {
                let wait = base::Duration::from_nanos(self.random.below(jitter));
                role.on_leader_lost(now.mono + wait, true);
            }
            role.comparison = Comparison::Due;
            self.peers.back_off(Peer::Node(leader), now.mono);
        }
        self.poll(now, out);
    }
}

impl Role {
    /// Delays the timeout that ends this role.
    pub(super) fn extend_timeout(&mut self, by: base::Duration) {
        let at = match self {
            Role::Unattached(role) => &mut role.election_at,
            Role::Prospective(role) => &mut role.election_at,
            Role::Candidate(role) => &mut role.election_at,
            Role::Leader(role) => &mut role.check_quorum_at,
            Role::Follower(role) => &mut role.fetch_deadline,
            Role::Resigned(role) => &mut role.election_at,
        };
        *at = *at + by;
    }

    pub(super) fn name(&self) -> &'static str {
        match self {
            Role::Unattached(_) => "unattached",
            Role::Prospective(_) => "prospective",
            Role::Candidate(_) => "candidate",
            Role::Leader(_) => "leader",
            Role::Follower(_) => "follower",
            Role::Resigned(_) => "resigned",
        }
    }
}
