//! The leader role: replica progress, the high watermark and check-quorum (`LeaderState`).

use base::{CompactSort, Duration, Instant, NodeId, Now, Offset, SortedMap, SortedSet};

use super::addresses::AddressProbe;
use super::changes::VoterChange;
use super::fetching::DelayedFetch;
use super::{LeaderAddress, Raft, Role, Timing, is_due};
use crate::election::ReplicaKey;
use crate::messages::{Peer, RequestBody, RequestId};
use crate::voters::{Voter, VoterSet};

/// How long an idle observer is tracked (`LeaderState.OBSERVER_SESSION_TIMEOUT_MS`).
const OBSERVER_SESSION: Duration = Duration::from_secs(300);
const OBSERVERS_MAX: usize = 10_000;

#[derive(Clone, Debug)]
pub(crate) struct Leader {
    pub(super) own: LeaderAddress,
    pub(super) epoch_start: Offset,
    /// The time of the election.
    pub(super) since: Instant,
    pub(super) voters: SortedMap<NodeId, Progress>,
    pub(super) observers: SortedMap<ReplicaKey, Progress>,
    /// The voters that have fetched in the current check-quorum period.
    fetched: SortedSet<NodeId>,
    check_quorum: Duration,
    pub(super) check_quorum_at: Instant,
    announce_interval: Duration,
    pub(super) change: Option<VoterChange>,
    /// With `kraft.version` 0: the voter set with the updates received in this epoch.
    pub(super) cached_voters: Option<VoterSet>,
    /// The voters whose new address has not been reached yet.
    pub(super) probes: SortedMap<NodeId, AddressProbe>,
    /// The voters that have reached this leader at the address that it announces.
    pub(super) confirmed_by: SortedSet<NodeId>,
    pub(super) delayed: Vec<DelayedFetch>,
}

/// The leader's view of one replica.
#[derive(Clone, Debug, PartialEq)]
pub struct Progress {
    /// The replica.
    pub key: ReplicaKey,
    /// The replica's last valid fetch offset.
    pub end_offset: Option<Offset>,
    /// The time of that fetch.
    pub last_fetch: Option<Now>,
    /// The last time at which the replica is known to have had the leader's whole log.
    pub last_caught_up: Option<Now>,
    leader_end_at_last_fetch: Option<Offset>,
    has_acknowledged_leader: bool,
    /// When to send the next BeginQuorumEpoch; `FAR_FUTURE` for an observer.
    announce_at: Instant,
}

impl Progress {
    fn new(key: ReplicaKey, announce_at: Instant) -> Self {
        Self {
            key,
            end_offset: None,
            last_fetch: None,
            last_caught_up: None,
            leader_end_at_last_fetch: None,
            has_acknowledged_leader: false,
            announce_at,
        }
    }

    fn has_live_session(&self, now: Now) -> bool {
        self.last_fetch.is_some_and(|at| now.mono.since(at.mono) < OBSERVER_SESSION)
    }

    /// A replica that reaches the log end offset of its previous fetch was caught up at that time.
    fn on_fetch(&mut self, now: Now, offset: Offset, leader_end: Offset) {
        if offset >= leader_end {
            self.last_caught_up = Some(now);
        } else if self.leader_end_at_last_fetch.is_some_and(|before| offset >= before) {
            self.last_caught_up = self.last_fetch;
        }
        self.leader_end_at_last_fetch = Some(leader_end);
        self.last_fetch = Some(now);
        self.end_offset = Some(offset);
        self.has_acknowledged_leader = true;
    }
}

impl Leader {
    pub(super) fn new(
        now: Now,
        own: LeaderAddress,
        epoch_start: Offset,
        voters: &VoterSet,
        timing: &Timing,
    ) -> Self {
        let progress = |voter: &Voter| (voter.key.id, Progress::new(voter.key, now.mono));
        let check_quorum = timing.fetch_timeout * 3 / 2;
        Self {
            own,
            epoch_start,
            since: now.mono,
            voters: voters.iter().map(progress).collect::<SortedMap<_, _>>(),
            observers: SortedMap::new(),
            fetched: SortedSet::new(),
            check_quorum,
            check_quorum_at: now.mono + check_quorum,
            announce_interval: timing.fetch_timeout / 2,
            change: None,
            cached_voters: None,
            probes: SortedMap::new(),
            confirmed_by: SortedSet::new(),
            delayed: Vec::new(),
        }
    }

    /// The other voters, the furthest first (`nonLeaderVotersByDescendingFetchOffset`). Those with
    /// an unverified address come last, because a leader is contacted at the address it advertises.
    pub(super) fn successors(&self, own: ReplicaKey) -> Vec<ReplicaKey> {
        let mut others: Vec<_> =
            self.voters.values().filter(|replica| replica.key.id != own.id).collect();
        let is_unverified = |replica: &Progress| self.probes.contains_key(&replica.key.id);
        others.compact_sort_by_key(|replica| {
            (is_unverified(replica), std::cmp::Reverse(replica.end_offset), replica.key)
        });
        others.into_iter().map(|replica| replica.key).collect()
    }

    /// The requests whose responses are delayed.
    pub(super) fn waiting_requests(&self) -> Vec<RequestId> {
        let change = self.change.as_ref().and_then(VoterChange::waiting_request);
        self.delayed.iter().map(|delayed| delayed.id).chain(change).collect()
    }

    pub(super) fn joining_voter(&self) -> Option<&Voter> {
        self.change.as_ref().and_then(VoterChange::joining_voter)
    }

    fn has_other_voters(&self) -> bool {
        self.voters.keys().any(|id| *id != self.own.id)
    }

    pub(super) fn next_timer(&self) -> Instant {
        let check = self.has_other_voters().then_some(self.check_quorum_at);
        let others = self.voters.values().filter(|replica| replica.key.id != self.own.id);
        let begin = others.map(|replica| replica.announce_at);
        let delayed = self.delayed.iter().map(|delayed| delayed.until);
        let change = self.change.as_ref().map(VoterChange::until);
        check
            .into_iter()
            .chain(begin)
            .chain(delayed)
            .chain(change)
            .min()
            .unwrap_or(Instant::FAR_FUTURE)
    }

    pub(super) fn is_voter(&self, key: ReplicaKey) -> bool {
        let voter = self.voters.get(&key.id).map(|replica| replica.key);
        voter.is_some_and(|voter| voter.directory.is_zero() || voter.directory == key.directory)
    }

    /// Needed when a sole voter gains a peer, because no fetch has renewed the deadline so far.
    pub(super) fn reset_check_quorum(&mut self, now: Now) {
        self.check_quorum_at = now.mono + self.check_quorum;
    }

    /// Renews the check-quorum deadline once a majority has fetched.
    fn count_fetch(&mut self, now: Now, key: ReplicaKey) {
        if !self.is_voter(key) {
            return;
        }
        self.fetched.insert(key.id);
        let voters = self.voters.len();
        let own = usize::from(self.voters.contains_key(&self.own.id));
        if self.fetched.len() >= (voters / 2 + 1).saturating_sub(own) {
            self.fetched.clear();
            self.check_quorum_at = now.mono + self.check_quorum;
        }
    }

    /// The highest offset that a majority has reached. `own_end` is the leader's synced offset.
    fn majority_offset(&self, own_end: Offset) -> Option<Offset> {
        let end = |replica: &Progress| match replica.key.id == self.own.id {
            true => Some(own_end),
            false => replica.end_offset,
        };
        let mut ends: Vec<Option<Offset>> = self.voters.values().map(end).collect();
        ends.compact_sort_by_key(|end| std::cmp::Reverse(*end));
        ends.get(ends.len() / 2).copied().flatten()
    }
}

impl Raft {
    pub(super) fn poll_leader(&mut self, now: Now) -> bool {
        let Role::Leader(leader) = &self.role else { return false };
        if leader.has_other_voters() && is_due(leader.check_quorum_at, now) {
            tracing::warn!("resigning: no fetch from a majority of voters within the timeout");
        } else if self.should_hand_over(now) {
            tracing::info!("resigning, so that the next leader can verify this voter's address");
        } else {
            self.store_own_address_if_confirmed(now);
            self.expire_change(now);
            self.send_begin_quorum_epoch(now);
            self.complete_delayed_fetches(now);
            return false;
        }
        let successors = leader.successors(self.own.key);
        self.become_resigned(now, successors);
        true
    }

    /// Sends BeginQuorumEpoch to the voters that have not fetched recently.
    fn send_begin_quorum_epoch(&mut self, now: Now) {
        let Role::Leader(leader) = &mut self.role else { return };
        let (own, interval) = (leader.own.clone(), leader.announce_interval);
        let mut recipients = Vec::new();
        for replica in leader.voters.values_mut() {
            if replica.key.id == own.id || !is_due(replica.announce_at, now) {
                continue;
            }
            let is_ready = self.peers.is_ready(Peer::Node(replica.key.id), now.mono);
            replica.announce_at =
                now.mono + if is_ready { interval } else { self.timing.retry_backoff };
            if is_ready {
                recipients.push(replica.key);
            }
        }
        for key in recipients {
            let body = RequestBody::BeginQuorumEpoch {
                epoch: self.epoch,
                leader: own.id,
                endpoints: own.endpoints.clone(),
                voter: Some(key),
            };
            self.send(now, Peer::Node(key.id), body);
        }
    }

    pub(super) fn on_begin_epoch_acked(&mut self, id: NodeId) {
        if let Role::Leader(leader) = &mut self.role
            && let Some(replica) = leader.voters.get_mut(&id)
        {
            replica.has_acknowledged_leader = true;
        }
    }

    /// Retries after the backoff, unless the voter has already acknowledged this leader.
    pub(super) fn retry_begin_epoch(&mut self, peer: Peer, now: Now) {
        let retry_at = now.mono + self.timing.retry_backoff;
        if let (Role::Leader(leader), Peer::Node(id)) = (&mut self.role, peer)
            && let Some(replica) = leader.voters.get_mut(&id)
            && !replica.has_acknowledged_leader
        {
            replica.announce_at = replica.announce_at.min(retry_at);
        }
    }

    /// Records a validated fetch, which acknowledges all records below `offset`.
    pub(super) fn record_fetch(&mut self, now: Now, key: ReplicaKey, offset: Offset) {
        let leader_end = self.log.end().offset;
        let Role::Leader(leader) = &mut self.role else { return };
        if key.id.0 < 0 || key.id == leader.own.id {
            return;
        }
        let announce_at = now.mono + leader.announce_interval;
        let progress = if leader.is_voter(key) {
            leader.voters.get_mut(&key.id).expect("the replica is a voter")
        } else {
            leader.expire_observers(now);
            if leader.observers.len() >= OBSERVERS_MAX && !leader.observers.contains_key(&key) {
                return;
            }
            let new = || Progress::new(key, Instant::FAR_FUTURE);
            leader.observers.entry(key).or_insert_with(new)
        };
        progress.on_fetch(now, offset, leader_end);
        if progress.announce_at != Instant::FAR_FUTURE {
            progress.announce_at = announce_at;
        }
        leader.count_fetch(now, key);
        self.update_leader_high_watermark(now);
    }

    /// FetchSnapshot counts for check-quorum, but acknowledges no records.
    pub(super) fn record_snapshot_fetch(&mut self, now: Now, key: ReplicaKey) {
        let Role::Leader(leader) = &mut self.role else { return };
        let announce_at = now.mono + leader.announce_interval;
        if leader.is_voter(key)
            && let Some(replica) = leader.voters.get_mut(&key.id)
        {
            replica.announce_at = announce_at;
            replica.has_acknowledged_leader = true;
        }
        leader.count_fetch(now, key);
    }

    /// Advances the high watermark once a majority has a record of this epoch. Earlier records
    /// commit only with it, because until then a voter without them could win (Raft, 5.4.2).
    pub(super) fn update_leader_high_watermark(&mut self, now: Now) {
        let synced = self.log.synced();
        let Role::Leader(leader) = &self.role else { return };
        let Some(offset) = leader.majority_offset(synced) else { return };
        #[cfg(test)]
        let covers_epoch_start = offset > leader.epoch_start || self.faults.commits_older_epochs;
        #[cfg(not(test))]
        let covers_epoch_start = offset > leader.epoch_start;
        if covers_epoch_start {
            self.raise_high_watermark(offset);
            self.maybe_complete_change(now);
        }
    }

    /// The high watermark, once a record of this epoch has committed.
    pub(super) fn established_high_watermark(&self) -> Option<Offset> {
        let Role::Leader(leader) = &self.role else { return None };
        self.high_watermark.filter(|offset| *offset > leader.epoch_start)
    }

    /// Moves progress between `voters` and `observers` to match the latest voter set.
    pub(super) fn update_progress(&mut self) {
        let voters = self.voters.voters().clone();
        let Role::Leader(leader) = &mut self.role else { return };
        let mut before = std::mem::take(&mut leader.voters);
        for voter in voters.iter() {
            let key = voter.key;
            let known = before.remove(&key.id);
            let same =
                known.filter(|replica| replica.key.directory.is_zero() || replica.key == key);
            let progress = same.or_else(|| leader.observers.remove(&key));
            let mut progress = progress.unwrap_or_else(|| Progress::new(key, Instant::ZERO));
            progress.key = key;
            if progress.announce_at == Instant::FAR_FUTURE {
                progress.announce_at = Instant::ZERO;
            }
            leader.voters.insert(key.id, progress);
        }
        for (_, mut progress) in before {
            if progress.key.id != leader.own.id {
                progress.announce_at = Instant::FAR_FUTURE;
                leader.observers.insert(progress.key, progress);
            }
        }
        leader.fetched.retain(|id| leader.voters.contains_key(id));
        leader.probes.retain(|id, _| leader.voters.contains_key(id));
    }

    /// The progress of the voters and of recent observers; `None` unless this replica leads. In the
    /// leader's own entry, only the key is set.
    pub fn progress(&self, now: Now) -> Option<(Vec<&Progress>, Vec<&Progress>)> {
        let Role::Leader(leader) = &self.role else { return None };
        let observers = leader.observers.values().filter(|replica| replica.has_live_session(now));
        Some((leader.voters.values().collect(), observers.collect()))
    }
}

impl Leader {
    fn expire_observers(&mut self, now: Now) {
        if self.observers.len() >= OBSERVERS_MAX {
            self.observers.retain(|_, replica| replica.has_live_session(now));
        }
    }
}
