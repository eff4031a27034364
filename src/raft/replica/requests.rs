//! Dispatch and common validation of requests and responses.

use base::{LeaderEpoch, NodeId, Now};

use super::{LeaderAddress, Raft, Role};
use crate::election::ReplicaKey;
use crate::messages::{
    LeaderInfo, Peer, Rejection, Reply, ReplyBody, Request, RequestBody, RequestId,
};
use crate::outbox::Output;

/// How far a request may advance the epoch, so that one bad request cannot exhaust the epochs. A
/// replica that is further behind learns the epoch from responses.
const EPOCHS_AHEAD_MAX: i32 = 1 << 20;
/// Above this epoch a request may advance it only by one, which leaves room for elections.
const EPOCH_MAX: i32 = i32::MAX - EPOCHS_AHEAD_MAX;
/// Requests are rejected while this many outputs wait for `quorum-state`.
const OUTBOX_LEN_MAX: usize = 4_096;

impl Raft {
    /// Handles a request. An [`Output::Reply`] with the same `id` follows, now or later.
    pub fn on_request(
        &mut self,
        now: Now,
        id: RequestId,
        request: &Request,
        out: &mut Vec<Output>,
    ) {
        if self.outbox.len() >= OUTBOX_LEN_MAX || self.conflict.is_some() {
            // This response carries no election state, so it can bypass the outbox.
            let body = Err(Rejection::BrokerNotAvailable);
            out.push(Output::Reply {
                id,
                reply: Reply { leader_info: LeaderInfo::default(), body },
            });
            return;
        }
        if request.cluster_id.as_ref().is_some_and(|cluster_id| *cluster_id != self.cluster_id) {
            self.reply(id, Err(Rejection::InconsistentClusterId));
            return self.poll(now, out);
        }
        match &request.body {
            RequestBody::Vote(vote) => self.on_vote_request(now, id, vote),
            RequestBody::BeginQuorumEpoch { epoch, leader, endpoints, voter } => {
                let leader = LeaderAddress { id: *leader, endpoints: endpoints.clone() };
                self.on_begin_quorum_epoch(now, id, *epoch, leader, *voter);
            }
            RequestBody::EndQuorumEpoch { epoch, leader, endpoints, successors } => {
                let leader = LeaderAddress { id: *leader, endpoints: endpoints.clone() };
                self.on_end_quorum_epoch(now, id, *epoch, leader, successors);
            }
            RequestBody::Fetch(fetch) => self.on_fetch_request(now, id, *fetch),
            RequestBody::FetchSnapshot { epoch, replica, id: snapshot, position, bytes_max } => {
                let chunk = (*snapshot, *position, *bytes_max);
                self.on_fetch_snapshot_request(now, id, *epoch, *replica, chunk);
            }
            RequestBody::AddVoter { voter, endpoints, ack_when_committed } => {
                self.on_add_voter(now, id, *voter, endpoints, *ack_when_committed);
            }
            RequestBody::RemoveVoter { voter } => self.on_remove_voter(now, id, *voter),
            RequestBody::UpdateVoter { epoch, voter } => {
                self.on_update_voter(now, id, *epoch, voter);
            }
            RequestBody::ApiVersions { .. } => {
                let kraft_versions = Some(self.own.kraft_versions);
                self.reply(id, Ok(ReplyBody::ApiVersions { kraft_versions }));
            }
            RequestBody::Conflict { voter } => {
                self.reply(id, Ok(ReplyBody::Vote { granted: false }));
                self.outbox.push(Output::ConflictReported(*voter));
            }
        }
        self.poll(now, out);
    }

    /// Handles a response, or a failed request if `reply` is `None`. Ignores stale ids.
    pub fn on_response(
        &mut self,
        now: Now,
        from: Peer,
        id: RequestId,
        reply: Option<Reply>,
        out: &mut Vec<Output>,
    ) {
        if !self.peers.awaits(from, id) {
            return;
        }
        if let (Role::Prospective(role), Peer::Node(voter)) = (&mut self.role, from) {
            role.on_answer(voter, reply.as_ref());
        }
        let is_success = match (from, reply) {
            (_, reply) if let Some(conflict) = &mut self.conflict => {
                conflict.on_response(from, reply.as_ref())
            }
            (Peer::NewAddress(voter), reply) => self.on_address_probed(now, voter, reply),
            (_, Some(reply)) => self.handle_response(now, from, reply),
            (_, None) => {
                self.on_joining_voter_unreachable(from);
                self.retry_begin_epoch(from, now);
                false
            }
        };
        // A role transition clears all requests, and no backoff applies then.
        if self.peers.awaits(from, id) {
            if is_success {
                self.peers.succeeded(from);
            } else {
                self.peers.back_off(from, now.mono);
            }
        }
        self.poll(now, out);
    }

    /// Returns false to back off from the peer (`KafkaRaftClient.maybeHandleCommonResponse`).
    fn handle_response(&mut self, now: Now, from: Peer, reply: Reply) -> bool {
        let Reply { leader_info: reported, body } = reply;
        if let Ok(ReplyBody::ApiVersions { kraft_versions }) = body {
            self.on_api_versions(now, from, kraft_versions);
            return true;
        }
        if body == Err(Rejection::UnsupportedVersion)
            && let (Role::Prospective(role), Peer::Node(id)) = (&mut self.role, from)
        {
            // A voter without PreVote support counts as granting, so the real vote decides.
            role.ballots.record(id, true);
            return true;
        }
        if let Err(rejection @ (Rejection::InconsistentClusterId | Rejection::BrokerNotAvailable)) =
            body
        {
            if self.peers.record_error(from, rejection) {
                self.log_rejection(from, rejection);
            }
            return false;
        }
        if reported.epoch.0 < 0 && body == Ok(ReplyBody::VotersChanged) {
            // AddRaftVoter and RemoveRaftVoter responses carry no leader or epoch.
            return true;
        }
        if reported.epoch < self.epoch || body == Err(Rejection::UnknownLeaderEpoch) {
            // The peer's epoch is stale.
            return false;
        }
        let leader = reported.leader.map(|id| LeaderAddress { id, endpoints: reported.endpoints });
        let before = self.election();
        let is_superseded = self.peers.is_superseded(from);
        if !self.maybe_transition(now, reported.epoch, leader) {
            if self.peers.record_error(from, Rejection::InvalidRequest) {
                self.log_leader_conflict(reported.epoch, reported.leader.unwrap_or(NodeId::NONE));
            }
            if let Some(other) = reported.leader.filter(|id| *id != self.own.key.id) {
                self.on_second_leader(now, other);
            }
            return false;
        }
        if self.epoch > before.epoch {
            return true;
        }
        match body {
            Ok(_) if is_superseded => true,
            Ok(body) => self.handle_success(now, from, body),
            // Back off unless the response revealed the leader.
            Err(Rejection::FencedLeaderEpoch | Rejection::NotLeaderOrFollower) => {
                self.election() != before
            }
            Err(rejection) => {
                tracing::warn!(peer = ?from, error = ?rejection, "raft request rejected");
                self.handle_rejection(now, from, rejection)
            }
        }
    }

    pub(super) fn log_leader_conflict(&self, epoch: LeaderEpoch, leader: NodeId) {
        if leader == self.own.key.id {
            tracing::error!(
                %epoch,
                "this node is named leader of an epoch it has no state for: its directory was \
                     replaced. It rejoins when the other voters elect a new leader"
            );
        } else {
            let known = self.leader().map_or(NodeId::NONE, |known| known.id);
            tracing::error!(%epoch, %known, reported = %leader, "two leaders in one epoch");
        }
    }

    fn log_rejection(&self, from: Peer, rejection: Rejection) {
        if rejection == Rejection::InconsistentClusterId {
            let own = &self.cluster_id;
            tracing::warn!(
                peer = ?from,
                own_cluster_id = %own,
                "raft peer belongs to another cluster. Compare meta.properties on both nodes, \
                     then reformat the wrong one or correct the quorum settings"
            );
        } else {
            tracing::info!(peer = ?from, "raft peer is not ready; retrying");
        }
    }

    fn handle_success(&mut self, now: Now, from: Peer, body: ReplyBody) -> bool {
        let node = match from {
            Peer::Node(id) => id,
            Peer::Bootstrap(_) | Peer::NewAddress(_) => NodeId::NONE,
        };
        match body {
            ReplyBody::Vote { granted } => self.on_vote_response(node, granted),
            ReplyBody::BeginQuorumEpoch => self.on_begin_epoch_acked(node),
            ReplyBody::EndQuorumEpoch => self.on_end_epoch_acked(node),
            ReplyBody::Fetch { high_watermark, content, .. } => {
                return self.on_fetch_response(now, high_watermark, content);
            }
            ReplyBody::FetchSnapshot { id, size, position, content } => {
                return self.on_fetch_snapshot_response(now, id, size, position, content);
            }
            ReplyBody::VotersChanged => self.on_voter_update_acked(),
            ReplyBody::ApiVersions { .. } => {}
        }
        true
    }

    fn handle_rejection(&mut self, now: Now, from: Peer, rejection: Rejection) -> bool {
        match (&mut self.role, rejection) {
            (Role::Follower(role), Rejection::SnapshotNotFound | Rejection::PositionOutOfRange) => {
                role.abort_download();
                role.reset_fetch_timeout(now.mono + self.timing.fetch_timeout);
                true
            }
            // An older leader rejects UpdateRaftVoter in a static quorum. Repeating is useless.
            (Role::Follower(_), Rejection::UnsupportedVersion) => {
                self.on_voter_update_acked();
                true
            }
            // The peer is not the intended voter, so count its vote as rejected.
            (_, Rejection::InvalidVoterKey) => {
                if let Peer::Node(id) = from {
                    self.on_vote_response(id, false);
                }
                true
            }
            _ => false,
        }
    }

    /// Validates Vote, BeginQuorumEpoch and EndQuorumEpoch (`validateVoterOnlyRequest`).
    pub(super) fn check_voter_request(
        &self,
        from: NodeId,
        epoch: LeaderEpoch,
    ) -> Result<(), Rejection> {
        if epoch < self.epoch {
            Err(Rejection::FencedLeaderEpoch)
        } else if from.0 < 0
            || epoch.0 - self.epoch.0 > EPOCHS_AHEAD_MAX
            || epoch.0 > EPOCH_MAX.max(self.epoch.0.saturating_add(1))
        {
            Err(Rejection::InvalidRequest)
        } else {
            Ok(())
        }
    }

    /// Requires this replica to be the leader of `epoch` (`validateLeaderOnlyRequest`).
    pub(super) fn check_leader_request(&self, epoch: LeaderEpoch) -> Result<(), Rejection> {
        if epoch < self.epoch {
            Err(Rejection::FencedLeaderEpoch)
        } else if epoch > self.epoch {
            Err(Rejection::UnknownLeaderEpoch)
        } else if !matches!(self.role, Role::Leader(_)) {
            Err(Rejection::NotLeaderOrFollower)
        } else {
            Ok(())
        }
    }

    /// A missing key or a zero directory id is a wildcard.
    pub(super) fn matches_local_key(&self, voter: Option<ReplicaKey>) -> bool {
        voter.is_none_or(|voter| {
            let own = self.own.key;
            voter.id == own.id && (voter.directory.is_zero() || voter.directory == own.directory)
        })
    }
}
