//! Tests each role against each message. The replica is voter 1 of three, and its log has ten
//! records, the last in epoch 4.

use base::{Duration, Instant, LeaderEpoch, NodeId, Now, Offset, Random, Uuid};
use bytes::Bytes;
use records::Batch;

use crate::control;
use crate::log::EpochOffset;
use crate::snapshot::SnapshotId;
use crate::tests::batch;
use crate::*;

/// With this seed, the jitter after losing the leader exceeds the retry backoff.
const SEED: u64 = 2;
const EPOCH: LeaderEpoch = LeaderEpoch(5);

fn key(id: i32) -> ReplicaKey {
    ReplicaKey { id: NodeId(id), directory: Uuid([u8::try_from(id).expect("small"); 16]) }
}

fn voter(id: i32) -> Voter {
    let port = u16::try_from(id).expect("small");
    let endpoint = VoterEndpoint { listener: "CONTROLLER".into(), host: "localhost".into(), port };
    Voter { key: key(id), endpoints: vec![endpoint], kraft_versions: (0, 1) }
}

fn endpoints(id: i32) -> Vec<VoterEndpoint> {
    voter(id).endpoints
}

fn at(epoch: i32, offset: i64) -> EpochOffset {
    EpochOffset { epoch: LeaderEpoch(epoch), offset: Offset(offset) }
}

/// A replica and its outputs so far.
struct Fixture {
    raft: Raft,
    out: Vec<Output>,
    now_ms: u64,
    next_id: u64,
}

impl Fixture {
    fn new(kraft_version: i16, election: ElectionState) -> Self {
        Self::of(voter(1), SEED, kraft_version, election)
    }

    fn of(own: Voter, seed: u64, kraft_version: i16, election: ElectionState) -> Self {
        let voters = VoterSet::new(vec![voter(1), voter(2), voter(3)]);
        let is_static = kraft_version == 0;
        let mut raft = Raft::new(Params {
            own,
            cluster_id: "cluster".into(),
            configured_voters: if is_static { voters.clone() } else { VoterSet::default() },
            bootstrap_servers: 0,
            auto_join: false,
            fetch_bytes_max: 1 << 20,
            snapshot_chunk_bytes_max: 1 << 20,
            timing: Timing::default(),
            random: Random::new(seed),
        });
        let voters = (!is_static).then_some(voters);
        raft.on_snapshot(SnapshotId::BOOTSTRAP, 100, kraft_version, voters);
        raft.on_batch(&batch(0, 5, 2)).expect("valid input");
        raft.on_batch(&batch(5, 10, 4)).expect("valid input");
        let mut node = Self { raft, out: Vec::new(), now_ms: 1_000, next_id: 100 };
        let now = node.now();
        node.raft.start(now, Some(election), &mut node.out).expect("the replica starts");
        node
    }

    fn unattached() -> Self {
        Self::new(1, ElectionState { epoch: EPOCH, ..ElectionState::NONE })
    }

    fn voted() -> Self {
        Self::new(1, ElectionState { epoch: EPOCH, voted: Some(key(2)), ..ElectionState::NONE })
    }

    /// Follows node 3, and has not completed a fetch.
    fn follower() -> Self {
        let leader = NodeId(3);
        Self::new(1, ElectionState { epoch: EPOCH, leader, ..ElectionState::NONE })
    }

    fn fetched() -> Self {
        let mut node = Self::follower();
        node.respond_from(3, fetched(None, FetchContent::Records(Bytes::new())));
        node
    }

    fn leader_lost() -> Self {
        let mut node = Self::fetched();
        let now = node.now();
        node.raft.on_leader_unreachable(now, NodeId(3), &mut node.out);
        node
    }

    fn prospective() -> Self {
        let mut node = Self::unattached();
        node.advance_ms(2_000);
        node
    }

    fn candidate() -> Self {
        let mut node = Self::prospective();
        node.respond_from(2, Ok(ReplyBody::Vote { granted: true }));
        node
    }

    /// In epoch 6, whose first record has the offset 10.
    fn leader_with(kraft_version: i16) -> Self {
        let mut node =
            Self::new(kraft_version, ElectionState { epoch: EPOCH, ..ElectionState::NONE });
        node.advance_ms(2_000);
        for _ in 0..2 {
            node.respond_from(2, Ok(ReplyBody::Vote { granted: true }));
            node.complete_writes();
        }
        assert!(node.raft.is_leader());
        node
    }

    fn leader() -> Self {
        Self::leader_with(1)
    }

    fn resigned() -> Self {
        Self::new(1, ElectionState { epoch: EPOCH, leader: NodeId(1), voted: None })
    }

    fn now(&self) -> Now {
        let mono = Instant::from_nanos(self.now_ms * 1_000_000);
        Now { mono, wall_ms: i64::try_from(self.now_ms).expect("small") }
    }

    fn advance_ms(&mut self, ms: u64) {
        self.now_ms += ms;
        let now = self.now();
        self.raft.on_tick(now, &mut self.out);
    }

    /// Completes all writes of `quorum-state`.
    fn complete_writes(&mut self) {
        loop {
            let write = self.out.iter().position(|out| matches!(out, Output::WriteElection(..)));
            let Some(at) = write else { return };
            let Output::WriteElection(_, written) = self.out.remove(at) else { unreachable!() };
            let now = self.now();
            self.raft.on_election_written(now, written, &mut self.out);
        }
    }

    fn synced(&mut self, offset: i64) {
        let now = self.now();
        self.raft.on_synced(now, Offset(offset), &mut self.out);
    }

    /// Delivers a request, completes the writes, and returns the response unless it is delayed.
    fn exchange(&mut self, body: RequestBody) -> Option<Result<ReplyBody, Rejection>> {
        self.deliver_request("cluster", body);
        self.complete_writes();
        self.last_response()
    }

    fn deliver_request(&mut self, cluster: &str, body: RequestBody) -> RequestId {
        self.next_id += 1;
        let id = RequestId(self.next_id);
        let request = Request { cluster_id: Some(cluster.into()), body };
        let now = self.now();
        self.raft.on_request(now, id, &request, &mut self.out);
        id
    }

    /// The response to request `next_id`.
    fn last_response(&self) -> Option<Result<ReplyBody, Rejection>> {
        self.out.iter().rev().find_map(|out| match out {
            Output::Reply { id, reply } if id.0 == self.next_id => Some(reply.body.clone()),
            _ => None,
        })
    }

    /// The last request to a node.
    fn sent(&self, to: i32) -> Option<(RequestId, RequestBody)> {
        self.out.iter().rev().find_map(|out| match out {
            Output::Send { to: peer, id, request } if *peer == Peer::Node(NodeId(to)) => {
                Some((*id, request.body.clone()))
            }
            _ => None,
        })
    }

    fn last_sent(&self) -> (RequestId, RequestBody) {
        let sent = self.out.iter().rev().find_map(|out| match out {
            Output::Send { id, request, .. } => Some((*id, request.body.clone())),
            _ => None,
        });
        sent.expect("a request was sent")
    }

    /// Responds to the last request to `from`, with this replica's own leader and epoch.
    fn respond_from(&mut self, from: i32, body: Result<ReplyBody, Rejection>) {
        self.complete_writes();
        let election = self.raft.election();
        let leader = (election.leader.0 >= 0).then_some(election.leader);
        let leader_info = LeaderInfo { epoch: election.epoch, leader, endpoints: Vec::new() };
        self.deliver_response(from, Some(Reply { leader_info, body }));
    }

    fn deliver_response(&mut self, from: i32, reply: Option<Reply>) {
        let (id, _) = self.sent(from).expect("a request was sent");
        let now = self.now();
        self.raft.on_response(now, Peer::Node(NodeId(from)), id, reply, &mut self.out);
    }

    fn fetch_by(&mut self, by: i32, log_end: EpochOffset) -> Option<Result<ReplyBody, Rejection>> {
        let epoch = self.raft.election().epoch;
        self.exchange(RequestBody::Fetch(fetch(epoch, by, log_end)))
    }

    /// The id and the position of the last Fetch to node 3.
    fn last_fetch(&self) -> (RequestId, EpochOffset) {
        let Some((id, RequestBody::Fetch(fetch))) = self.sent(3) else { panic!("no Fetch") };
        (id, fetch.log_end)
    }

    fn role(&self) -> &'static str {
        self.raft.role.name()
    }

    fn high_watermark(&self) -> Option<i64> {
        self.raft.high_watermark().map(|offset| offset.0)
    }
}

fn fetched(high_watermark: Option<i64>, content: FetchContent) -> Result<ReplyBody, Rejection> {
    let high_watermark = high_watermark.map(Offset);
    Ok(ReplyBody::Fetch { high_watermark, log_start: Offset(0), content })
}

fn bytes(batches: &[Batch]) -> FetchContent {
    let all: Vec<u8> = batches.iter().flat_map(|batch| batch.bytes().to_vec()).collect();
    FetchContent::Records(Bytes::from(all))
}

fn fetch(epoch: LeaderEpoch, by: i32, log_end: EpochOffset) -> FetchRequest {
    FetchRequest {
        epoch,
        replica: key(by),
        log_end,
        max_wait_ms: 500,
        bytes_max: 700,
        high_watermark: None,
    }
}

fn vote(epoch: i32, candidate: i32, log_end: EpochOffset, pre_vote: bool) -> RequestBody {
    let epoch = LeaderEpoch(epoch);
    let candidate = key(candidate);
    RequestBody::Vote(VoteRequest { epoch, candidate, voter: Some(key(1)), log_end, pre_vote })
}

fn begin(epoch: i32, leader: i32) -> RequestBody {
    RequestBody::BeginQuorumEpoch {
        epoch: LeaderEpoch(epoch),
        leader: NodeId(leader),
        endpoints: endpoints(leader),
        voter: Some(key(1)),
    }
}

type Make = fn() -> Fixture;

#[test]
fn loading_rejects_gaps_overlaps_and_epoch_regressions() {
    let voters = VoterSet::new(vec![voter(1)]);
    let mut raft = Raft::new(Params {
        own: voter(1),
        cluster_id: "cluster".into(),
        configured_voters: VoterSet::default(),
        bootstrap_servers: 0,
        auto_join: false,
        fetch_bytes_max: 1 << 20,
        snapshot_chunk_bytes_max: 1 << 20,
        timing: Timing::default(),
        random: Random::new(SEED),
    });
    raft.on_snapshot(SnapshotId::BOOTSTRAP, 100, 1, Some(voters));
    raft.on_batch(&batch(0, 5, 3)).expect("contiguous batch");
    let gap = |base, next| {
        Err(BatchError::Gap { base: Offset(base), next: Offset(next), end: Offset(5) })
    };
    let (epoch, before) = (LeaderEpoch(2), LeaderEpoch(3));
    assert_eq!(raft.on_batch(&batch(6, 7, 3)), gap(6, 7));
    assert_eq!(raft.on_batch(&batch(4, 6, 3)), gap(4, 6));
    assert_eq!(raft.on_batch(&batch(5, 6, 2)), Err(BatchError::OlderEpoch { epoch, before }));
    assert_eq!(raft.on_batch(&batch(5, 6, 3)), Ok(()));
}

#[test]
fn each_role_grants_votes_like_kafka() {
    // Granted: PreVote of 2, PreVote of 3, Vote of 2, Vote of 3, all with up-to-date logs.
    let cases: [(&str, Make, [bool; 4]); 9] = [
        ("unattached", Fixture::unattached, [true, true, true, true]),
        ("unattached, has voted for 2", Fixture::voted, [true, true, true, false]),
        ("prospective", Fixture::prospective, [true, true, true, true]),
        ("candidate", Fixture::candidate, [true, true, false, false]),
        ("leader", Fixture::leader, [false, false, false, false]),
        ("follower", Fixture::follower, [true, true, false, false]),
        ("follower, has fetched", Fixture::fetched, [false, false, false, false]),
        ("follower, leader unreachable", Fixture::leader_lost, [true, true, false, false]),
        ("resigned", Fixture::resigned, [true, true, false, false]),
    ];
    for (name, make, expected) in cases {
        let requests = [(2, true), (3, true), (2, false), (3, false)];
        for ((candidate, pre_vote), granted) in requests.into_iter().zip(expected) {
            let case = format!("{name}: candidate {candidate}, PreVote: {pre_vote}");
            let mut node = make();
            node.complete_writes();
            let (epoch, end) = (node.raft.election().epoch.0, node.raft.log.end());
            let role = node.role();
            // A Vote is invalid if the candidate's log already has a record of that epoch.
            let expected = match end.epoch.0 >= epoch && !pre_vote {
                true => Err(Rejection::InvalidRequest),
                false => Ok(ReplyBody::Vote { granted }),
            };
            let response = node.exchange(vote(epoch, candidate, end, pre_vote));
            assert_eq!(response, Some(expected), "{case}");
            assert_eq!(node.role(), role, "{case}");
            let mut node = make();
            node.complete_writes();
            let behind = at(end.epoch.0.min(epoch - 1), end.offset.0 - 1);
            let response = node.exchange(vote(epoch, candidate, behind, pre_vote));
            let has_voted = name.contains("voted") && candidate == 2 && !pre_vote;
            let granted = has_voted;
            assert_eq!(response, Some(Ok(ReplyBody::Vote { granted })), "{case}, behind");
        }
    }
}

#[test]
fn a_leader_is_live_only_while_it_responds() {
    assert!(Fixture::leader().raft.has_live_leader());
    for node in
        [Fixture::unattached(), Fixture::follower(), Fixture::leader_lost(), Fixture::resigned()]
    {
        assert!(!node.raft.has_live_leader(), "{}", node.role());
    }
    let mut node = Fixture::fetched();
    assert!(node.raft.has_live_leader());
    let leader = node.raft.election().leader;
    // Without a majority no new epoch begins, so the silent leader stays known.
    for _ in 0..10 {
        node.advance_ms(3_000);
        assert_eq!((node.raft.election().leader, node.raft.has_live_leader()), (leader, false));
    }
    let election = ElectionState { epoch: EPOCH, leader, ..ElectionState::NONE };
    let mut observer = Fixture::of(voter(4), SEED, 1, election);
    observer.respond_from(3, fetched(None, FetchContent::Records(Bytes::new())));
    assert!(observer.raft.has_live_leader());
    observer.advance_ms(3_000);
    assert!(!observer.raft.has_live_leader());
}

#[test]
fn a_larger_epoch_ends_every_role() {
    let roles: [Make; 8] = [
        Fixture::unattached,
        Fixture::voted,
        Fixture::prospective,
        Fixture::candidate,
        Fixture::leader,
        Fixture::fetched,
        Fixture::leader_lost,
        Fixture::resigned,
    ];
    for make in roles {
        for pre_vote in [false, true] {
            let mut node = make();
            let role = node.role();
            let response = node.exchange(vote(9, 2, at(7, 12), pre_vote));
            assert_eq!(response, Some(Ok(ReplyBody::Vote { granted: true })), "{role}");
            let voted = (!pre_vote).then_some(key(2));
            let election = ElectionState { epoch: LeaderEpoch(9), leader: NodeId::NONE, voted };
            assert_eq!((node.role(), node.raft.election()), ("unattached", election));
        }
        let mut node = make();
        let role = node.role();
        assert_eq!(node.exchange(begin(9, 2)), Some(Ok(ReplyBody::BeginQuorumEpoch)), "{role}");
        assert_eq!((node.role(), node.raft.election().leader), ("follower", NodeId(2)));
    }
}

#[test]
fn vote_waits_for_the_sync_and_pre_vote_writes_nothing() {
    let mut node = Fixture::unattached();
    node.deliver_request("cluster", vote(5, 2, at(4, 10), false));
    let [.., Output::WriteElection(state, written)] = node.out[..] else {
        panic!("{:?}", node.out)
    };
    assert_eq!((state.epoch, state.voted), (EPOCH, Some(key(2))));
    assert_eq!(node.last_response(), None);
    let now = node.now();
    node.raft.on_election_written(now, written, &mut node.out);
    assert_eq!(node.last_response(), Some(Ok(ReplyBody::Vote { granted: true })));

    let mut node = Fixture::unattached();
    node.deliver_request("cluster", vote(5, 2, at(4, 10), true));
    assert_eq!(node.last_response(), Some(Ok(ReplyBody::Vote { granted: true })));
    node.advance_ms(2_000);
    assert_eq!(node.role(), "prospective");
    let (_, body) = node.sent(2).expect("a request was sent");
    let expected = VoteRequest {
        epoch: EPOCH,
        candidate: key(1),
        voter: Some(key(2)),
        log_end: at(4, 10),
        pre_vote: true,
    };
    assert_eq!(body, RequestBody::Vote(expected));
    assert!(!node.out.iter().any(|out| matches!(out, Output::WriteElection(..))));
    // The candidate's own vote must be durable too.
    node.respond_from(2, Ok(ReplyBody::Vote { granted: true }));
    assert_eq!((node.role(), node.raft.election().epoch.0), ("candidate", 6));
    let before = node.sent(3);
    node.complete_writes();
    assert_ne!(node.sent(3), before, "Vote is sent after the write");
}

/// Votes were granted for a log that the crash may have shortened.
#[test]
fn restarted_candidate_does_not_resume_its_election() {
    let own = ElectionState { epoch: EPOCH, voted: Some(key(1)), ..ElectionState::NONE };
    let mut node = Fixture::new(1, own);
    node.advance_ms(0);
    assert_eq!((node.role(), node.sent(2)), ("unattached", None));
    node.advance_ms(2_000);
    let (_, body) = node.sent(2).expect("a new election starts");
    assert!(matches!(body, RequestBody::Vote(VoteRequest { pre_vote: true, .. })), "{body:?}");
}

#[test]
fn invalid_requests_are_rejected() {
    let wrong_directory = ReplicaKey { id: NodeId(1), directory: Uuid([9; 16]) };
    let to_other = |voter| {
        let (epoch, candidate, log_end) = (EPOCH, key(2), at(4, 10));
        RequestBody::Vote(VoteRequest { epoch, candidate, voter, log_end, pre_vote: false })
    };
    let begin_to = |voter| RequestBody::BeginQuorumEpoch {
        epoch: EPOCH,
        leader: NodeId(3),
        endpoints: Vec::new(),
        voter,
    };
    let end = |epoch| RequestBody::EndQuorumEpoch {
        epoch: LeaderEpoch(epoch),
        leader: NodeId(3),
        endpoints: Vec::new(),
        successors: Vec::new(),
    };
    let snapshot = |epoch| RequestBody::FetchSnapshot {
        epoch: LeaderEpoch(epoch),
        replica: key(2),
        id: SnapshotId { end_offset: Offset(7), epoch: LeaderEpoch(4) },
        position: 0,
        bytes_max: 100,
    };
    let fetching = |epoch, log_end| RequestBody::Fetch(fetch(LeaderEpoch(epoch), 2, log_end));
    let cases = [
        (to_other(Some(wrong_directory)), Rejection::InvalidVoterKey),
        (to_other(Some(key(2))), Rejection::InvalidVoterKey),
        (vote(4, 2, at(3, 10), false), Rejection::FencedLeaderEpoch),
        (vote(5, 2, at(5, 10), false), Rejection::InvalidRequest),
        (vote(5, 2, at(6, 10), true), Rejection::InvalidRequest),
        (vote(5, 2, at(4, -1), false), Rejection::InvalidRequest),
        (vote(i32::MAX, 2, at(4, 10), false), Rejection::InvalidRequest),
        (begin_to(Some(wrong_directory)), Rejection::InvalidVoterKey),
        (begin(4, 3), Rejection::FencedLeaderEpoch),
        (begin(5, 2), Rejection::InvalidRequest),
        (begin(5, 1), Rejection::InvalidRequest),
        (end(4), Rejection::FencedLeaderEpoch),
        (fetching(4, at(4, 10)), Rejection::FencedLeaderEpoch),
        (fetching(6, at(4, 10)), Rejection::UnknownLeaderEpoch),
        (fetching(5, at(4, 10)), Rejection::NotLeaderOrFollower),
        (fetching(5, at(6, 10)), Rejection::InvalidRequest),
        (fetching(5, at(4, -1)), Rejection::InvalidRequest),
        (snapshot(4), Rejection::FencedLeaderEpoch),
        (snapshot(6), Rejection::UnknownLeaderEpoch),
        (snapshot(5), Rejection::NotLeaderOrFollower),
        (RequestBody::RemoveVoter { voter: key(2) }, Rejection::NotLeaderOrFollower),
    ];
    for (body, rejection) in cases {
        let mut node = Fixture::follower();
        assert_eq!(node.exchange(body.clone()), Some(Err(rejection)), "{body:?}");
        node.deliver_request("another", body);
        assert_eq!(node.last_response(), Some(Err(Rejection::InconsistentClusterId)));
    }
}

#[test]
fn lost_election_reverts_and_retries() {
    let mut node = Fixture::follower();
    node.advance_ms(2_000);
    assert_eq!(node.role(), "prospective", "the fetch timeout is over");
    node.respond_from(2, Ok(ReplyBody::Vote { granted: false }));
    assert_eq!(node.role(), "prospective", "node 3 has not responded");
    node.respond_from(3, Ok(ReplyBody::Vote { granted: false }));
    assert_eq!((node.role(), node.raft.election().leader), ("follower", NodeId(3)));

    let mut node = Fixture::prospective();
    node.respond_from(2, Err(Rejection::UnsupportedVersion));
    assert_eq!(node.role(), "candidate", "node 2 does not support PreVote");
    let mut node = Fixture::prospective();
    let before = node.sent(2);
    node.advance_ms(2_000);
    assert_eq!(node.role(), "prospective", "no voter has responded");
    assert_ne!(node.sent(2), before, "the PreVote is retried");
    let mut node = Fixture::candidate();
    node.respond_from(2, Ok(ReplyBody::Vote { granted: false }));
    node.respond_from(3, Ok(ReplyBody::Vote { granted: false }));
    assert_eq!(node.role(), "candidate", "the loser waits for its timeout");
    node.advance_ms(2_000);
    assert_eq!((node.role(), node.raft.election().epoch.0), ("prospective", 6));
}

#[test]
fn leader_commits_nothing_before_its_leader_change_record() {
    let mut node = Fixture::leader();
    let first = node.out.iter().find_map(|out| match out {
        Output::Append(batch) => Some(batch.clone()),
        _ => None,
    });
    let first = first.expect("its epoch begins with a batch");
    assert_eq!((first.header().base_offset, first.header().leader_epoch.0), (Offset(10), 6));
    let records = control_records(&first).expect("valid input");
    let [ControlRecord::LeaderChange(change), ..] = &records[..] else { panic!("{first:?}") };
    let granting: Vec<_> = change.granting_voters.iter().map(|voter| voter.voter_id).collect();
    assert_eq!((change.leader_id, granting), (1, vec![1, 2]));
    let end = first.header().next_offset().0;
    // Records of earlier epochs do not commit, even on a majority.
    node.fetch_by(2, at(4, 10));
    node.fetch_by(3, at(4, 10));
    assert_eq!(node.high_watermark(), None);
    node.fetch_by(2, at(6, end));
    assert_eq!(node.high_watermark(), None, "the leader has not synced its record");
    node.synced(end);
    assert_eq!(node.high_watermark(), Some(end));
    node.fetch_by(2, at(4, 10));
    assert_eq!(node.high_watermark(), Some(end), "the high watermark is monotonic");
}

#[test]
fn fetch_returns_records_or_a_diverging_epoch_or_waits() {
    let mut node = Fixture::leader();
    let end = node.raft.end_offset().0;
    let range = |from, up_to| FetchContent::Range {
        from: Offset(from),
        up_to: Offset(up_to),
        bytes_max: 700,
    };
    let cases = [
        (at(4, 10), range(10, end)),
        (at(2, 5), range(5, end)),
        (at(0, 0), range(0, end)),
        (at(4, 12), FetchContent::Diverging(at(4, 10))),
        (at(3, 7), FetchContent::Diverging(at(2, 5))),
        (at(2, 8), FetchContent::Diverging(at(2, 5))),
        (at(5, 10), FetchContent::Diverging(at(4, 10))),
    ];
    for (log_end, content) in cases {
        let expected = Some(fetched(None, content));
        assert_eq!(node.fetch_by(2, log_end), expected, "{log_end:?}");
    }
    // A fetch at the log end waits for records, its timeout or a higher high watermark.
    assert_eq!(node.fetch_by(3, at(6, end)), None);
    let now = node.now();
    node.raft
        .append(now, &[Bytes::from_static(b"v")], &mut node.out)
        .expect("the node is the leader");
    assert_eq!(node.last_response(), Some(fetched(None, range(end, end + 1))));
    assert_eq!(node.fetch_by(3, at(6, end + 1)), None);
    node.advance_ms(500);
    assert_eq!(node.last_response(), Some(fetched(None, range(end + 1, end + 1))));
    let without_high_watermark =
        FetchRequest { high_watermark: Some(None), ..fetch(LeaderEpoch(6), 3, at(6, end + 1)) };
    assert_eq!(node.exchange(RequestBody::Fetch(without_high_watermark)), None);
    node.synced(end + 1);
    assert_eq!(node.last_response(), Some(fetched(Some(end + 1), range(end + 1, end + 1))));
    // Losing leadership fails delayed fetches.
    assert_eq!(node.fetch_by(3, at(6, end + 1)), None);
    let waiting = node.next_id;
    node.exchange(begin(7, 2));
    node.next_id = waiting;
    assert_eq!(node.last_response(), Some(Err(Rejection::NotLeaderOrFollower)));
}

#[test]
fn a_fetch_waits_for_a_bounded_time_and_not_for_a_closed_connection() {
    let mut node = Fixture::leader();
    let end = node.raft.end_offset().0;
    let long = FetchRequest { max_wait_ms: i32::MAX, ..fetch(LeaderEpoch(6), 3, at(6, end)) };
    assert_eq!(node.exchange(RequestBody::Fetch(long)), None);
    node.advance_ms(1_999);
    assert_eq!(node.last_response(), None);
    node.advance_ms(1);
    assert!(node.last_response().is_some(), "the fetch timeout is over");
    // A cancelled fetch gets no response.
    let cancelled = node.deliver_request("cluster", RequestBody::Fetch(long));
    let kept = node.deliver_request("cluster", RequestBody::Fetch(long));
    node.raft.cancel_response(cancelled);
    node.advance_ms(2_000);
    let has_response =
        |id| node.out.iter().any(|out| matches!(out, Output::Reply { id: of, .. } if *of == id));
    assert_eq!((has_response(cancelled), has_response(kept)), (false, true));
    // A voter removal continues after its request is cancelled.
    let (mut node, end) = established(1);
    let cancelled = node.deliver_request("cluster", RequestBody::RemoveVoter { voter: key(3) });
    node.raft.cancel_response(cancelled);
    node.synced(end + 1);
    node.fetch_by(2, at(6, end + 1));
    assert_eq!((node.high_watermark(), node.raft.voters().len()), (Some(end + 1), 2));
    assert!(
        !node.out.iter().any(|out| matches!(out, Output::Reply { id, .. } if *id == cancelled))
    );
}

#[test]
fn leader_resigns_when_check_quorum_fails() {
    let mut node = Fixture::leader();
    for _ in 0..5 {
        node.advance_ms(2_900);
        node.fetch_by(3, at(4, 10));
        assert_eq!(node.role(), "leader");
    }
    node.advance_ms(2_999);
    assert_eq!(node.role(), "leader");
    node.advance_ms(1);
    assert_eq!(node.role(), "resigned");
    let (_, body) = node.sent(2).expect("EndQuorumEpoch was sent");
    let RequestBody::EndQuorumEpoch { successors, .. } = body else { panic!("{body:?}") };
    assert_eq!(successors, [key(3), key(2)], "the furthest first");
    node.respond_from(2, Ok(ReplyBody::EndQuorumEpoch));
    node.advance_ms(2_000);
    assert_eq!(node.raft.election().epoch.0, 7, "the epoch advances");
}

#[test]
fn successors_back_off_by_rank() {
    for (successors, wait_ms) in [
        (vec![key(1), key(2)], 0),
        (vec![key(2), key(1)], 500),
        (vec![key(2), key(4), key(1)], 500),
        (vec![key(2), key(4), key(5), key(1)], 500),
        (vec![key(2), key(4), key(1), key(5)], 250),
        (vec![key(2)], 1_000),
    ] {
        let mut node = Fixture::fetched();
        let end = RequestBody::EndQuorumEpoch {
            epoch: EPOCH,
            leader: NodeId(3),
            endpoints: endpoints(3),
            successors: successors.clone(),
        };
        assert_eq!(node.exchange(end), Some(Ok(ReplyBody::EndQuorumEpoch)));
        if wait_ms > 0 {
            node.advance_ms(wait_ms - 1);
            assert_eq!(node.role(), "follower", "{successors:?}");
            node.advance_ms(1);
        }
        assert_eq!(node.role(), "prospective", "{successors:?}");
        // The resigned leader's vote counts.
        node.respond_from(3, Ok(ReplyBody::Vote { granted: true }));
        assert_eq!(node.role(), "candidate", "{successors:?}");
    }
}

#[test]
fn unreachable_leader_triggers_an_early_pre_vote() {
    let mut node = Fixture::leader_lost();
    assert_eq!(node.role(), "follower", "jitter delays the election");
    node.advance_ms(200);
    assert_eq!((node.role(), node.raft.election().epoch), ("prospective", EPOCH));
    // Node 2 still reaches the leader, so the leader stays.
    node.respond_from(2, Ok(ReplyBody::Vote { granted: false }));
    assert_eq!((node.role(), node.raft.election().leader), ("follower", NodeId(3)));
    let before = node.sent(3);
    let (_, body) = node.last_sent();
    assert!(matches!(body, RequestBody::Fetch(_)), "expected a discovery fetch: {body:?}");
    node.advance_ms(20);
    node.respond_from(2, Err(Rejection::NotLeaderOrFollower));
    assert_ne!(node.sent(3), before, "the leader is retried after the backoff");
    // A successful fetch cancels the election.
    let mut node = Fixture::leader_lost();
    node.respond_from(2, Err(Rejection::NotLeaderOrFollower));
    node.advance_ms(20);
    assert_eq!(node.role(), "follower", "the jitter exceeds the backoff");
    node.respond_from(3, fetched(None, FetchContent::Records(Bytes::new())));
    node.advance_ms(1_000);
    assert_eq!(node.role(), "follower");
    // A report about another node is ignored.
    let mut node = Fixture::fetched();
    let now = node.now();
    node.raft.on_leader_unreachable(now, NodeId(2), &mut node.out);
    node.advance_ms(1_000);
    assert_eq!(node.role(), "follower");
}

#[test]
fn follower_acknowledges_only_synced_records_and_rejects_invalid_batches() {
    let mut node = Fixture::follower();
    node.respond_from(3, fetched(Some(7), bytes(&[batch(10, 12, 4), batch(12, 13, 5)])));
    assert_eq!((node.raft.end_offset(), node.high_watermark()), (Offset(13), Some(7)));
    node.synced(12);
    assert_eq!(node.last_fetch().1, at(4, 12), "offset 12 is not synced");
    node.respond_from(3, fetched(Some(7), bytes(&[batch(12, 13, 5)])));
    node.synced(13);
    let (_, body) = node.sent(3).expect("a request was sent");
    let RequestBody::Fetch(next) = body else { panic!("{body:?}") };
    assert_eq!((next.log_end, next.high_watermark), (at(5, 13), Some(Some(Offset(7)))));

    let mut flipped = batch(13, 14, 5).bytes().to_vec();
    flipped[65] ^= 1;
    let bad = [
        FetchContent::Records(Bytes::from(flipped)),
        bytes(&[batch(14, 15, 5)]),
        bytes(&[batch(12, 14, 5)]),
        bytes(&[batch(13, 14, 4)]),
        bytes(&[batch(13, 14, 6)]),
    ];
    for content in bad {
        node.respond_from(3, fetched(Some(14), content.clone()));
        assert_eq!((node.raft.end_offset(), node.high_watermark()), (Offset(13), Some(7)));
        node.advance_ms(20);
    }
}

#[test]
fn follower_learns_of_commits_and_later_records_during_a_slow_sync() {
    let mut node = Fixture::follower();
    node.respond_from(3, fetched(Some(10), bytes(&[batch(10, 12, 5)])));
    let first = node.last_fetch();
    node.advance_ms(19);
    assert_eq!(node.last_fetch(), first, "a quick sync causes no second Fetch");
    assert!(node.raft.next_timer(node.now().mono) < node.now().mono + Duration::from_millis(2));
    node.advance_ms(2);
    assert!(node.last_fetch().0 != first.0 && node.last_fetch().1 == at(4, 10));
    node.respond_from(3, fetched(Some(14), bytes(&[batch(10, 12, 5), batch(12, 14, 5)])));
    assert_eq!((node.raft.end_offset(), node.high_watermark()), (Offset(14), Some(14)));
    assert_eq!(node.out.iter().filter(|it| matches!(it, Output::Append(_))).count(), 2);

    // The leader has meanwhile deleted the start of its log.
    node.advance_ms(21);
    let id = SnapshotId { end_offset: Offset(20), epoch: EPOCH };
    node.respond_from(3, fetched(Some(20), FetchContent::Snapshot(id)));
    node.synced(14);
    node.advance_ms(20);
    assert_eq!(node.last_fetch().1, at(5, 14), "only a Fetch from the log end starts a download");
}

#[test]
fn follower_with_a_stalled_disk_fetches_at_a_limited_rate_and_only_for_the_fetch_timeout() {
    let mut node = Fixture::follower();
    let large: Vec<Batch> = (10..5_010).map(|offset| batch(offset, offset + 1, 5)).collect();
    let size: usize = large.iter().map(|batch| batch.bytes().len()).sum();
    let (start_ms, mut answered, mut times_ms) = (node.now_ms, None, Vec::new());
    while node.role() == "follower" {
        if answered.replace(node.last_fetch().0) != Some(node.last_fetch().0) {
            assert_eq!(node.last_fetch().1, at(4, 10));
            node.respond_from(3, fetched(Some(10), bytes(&large)));
            times_ms.push(node.now_ms - start_ms);
        }
        node.advance_ms(5);
    }
    assert!(times_ms.len() > 5 && times_ms.len() * size < 9_000_000, "{size} bytes: {times_ms:?}");
    assert!(times_ms.last() < Some(&2_005), "{times_ms:?}");
}

#[test]
fn unresponsive_peer_does_not_block_fetches_from_the_leader() {
    let mut node = Fixture::follower();
    let (first, _) = node.sent(3).expect("a request was sent");
    node.deliver_response(3, None);
    let (other, body) = node.sent(2).expect("a discovery fetch was sent");
    assert!(matches!(body, RequestBody::Fetch(_)), "{body:?}");
    // Node 2 does not respond, and the leader recovers.
    node.advance_ms(20);
    assert_ne!(node.sent(3).expect("a request was sent").0, first);
    let records = |batch: Batch| FetchContent::Records(batch.bytes().clone());
    node.respond_from(3, fetched(Some(10), records(batch(10, 12, 5))));
    node.synced(12);
    for _ in 0..5 {
        node.advance_ms(400);
        node.respond_from(3, fetched(Some(10), FetchContent::Records(Bytes::new())));
    }
    assert_eq!((node.role(), node.raft.log.end()), ("follower", at(5, 12)));
    // A response to a superseded fetch must not change the log.
    let id = SnapshotId { end_offset: Offset(40), epoch: LeaderEpoch(5) };
    let late =
        [FetchContent::Diverging(at(4, 10)), FetchContent::Snapshot(id), records(batch(12, 13, 5))];
    for content in late {
        let mut node = Fixture::follower();
        node.deliver_response(3, None);
        node.advance_ms(20);
        node.respond_from(3, fetched(Some(10), records(batch(10, 12, 5))));
        node.synced(12);
        assert_eq!(node.sent(2).expect("a request was sent").0, other);
        node.respond_from(2, fetched(None, content));
        assert_eq!(node.raft.log.end(), at(5, 12));
        node.respond_from(3, fetched(None, FetchContent::Records(Bytes::new())));
        assert!(matches!(node.last_sent().1, RequestBody::Fetch(_)), "{:?}", node.last_sent());
    }
    // Such a response can still announce a new leader.
    let mut node = Fixture::follower();
    node.deliver_response(3, None);
    node.advance_ms(20);
    let leader_info =
        LeaderInfo { epoch: LeaderEpoch(6), leader: Some(NodeId(2)), endpoints: Vec::new() };
    node.deliver_response(2, Some(Reply { leader_info, body: Err(Rejection::FencedLeaderEpoch) }));
    assert_eq!((node.role(), node.raft.election().leader), ("follower", NodeId(2)));
}

#[test]
fn diverging_log_is_truncated_but_never_below_the_high_watermark() {
    let mut node = Fixture::follower();
    node.respond_from(3, fetched(Some(6), FetchContent::Records(Bytes::new())));
    node.respond_from(3, fetched(None, FetchContent::Diverging(at(4, 8))));
    assert_eq!(node.out.last(), Some(&Output::Truncate(Offset(8))));
    assert_eq!(node.raft.log.end(), at(4, 8));
    let (before, _) = node.sent(3).expect("a request was sent");
    node.synced(10);
    assert_eq!(node.sent(3).expect("a request was sent").0, before, "the truncation is in flight");
    let now = node.now();
    node.raft.on_truncated(now, &mut node.out);
    node.respond_from(3, fetched(None, FetchContent::Diverging(at(2, 5))));
    assert_eq!((node.raft.log.end(), node.role()), (at(4, 8), "follower"));
    assert_eq!(node.high_watermark(), Some(6));
}

/// Follows node 3, knows that its whole log is committed, and has just learned of epoch 6.
fn comparing() -> Fixture {
    let mut node = Fixture::follower();
    node.respond_from(3, fetched(Some(10), FetchContent::Records(Bytes::new())));
    let (epoch, leader) = (LeaderEpoch(6), NodeId(3));
    node.exchange(RequestBody::BeginQuorumEpoch { epoch, leader, endpoints: vec![], voter: None });
    assert_eq!(node.last_fetch().1, at(4, 5), "the last committed batch is fetched again");
    node
}

#[test]
fn follower_continues_if_the_leader_has_its_last_committed_batch() {
    let mut node = comparing();
    node.respond_from(3, fetched(Some(10), bytes(&[batch(5, 10, 4)])));
    assert_eq!(node.last_fetch().1, at(4, 10));
}

#[test]
fn follower_halts_and_tells_the_voters_if_the_leader_has_another_history() {
    let mut other = records::BatchBuilder::new(Offset(5), records::Compression::None);
    other = other.leader_epoch(LeaderEpoch(4));
    for _ in 5..10 {
        other.append(&records::NewRecord::default());
    }
    for content in [bytes(&[other.build()]), FetchContent::Diverging(at(2, 5))] {
        let mut node = comparing();
        node.respond_from(3, fetched(Some(10), content));
        let report = RequestBody::Conflict { voter: NodeId(1) };
        assert!([2, 3].iter().all(|to| node.sent(*to).is_some_and(|it| it.1 == report)));
        let refusal = node.exchange(vote(7, 2, at(6, 20), false));
        assert_eq!(refusal, Some(Err(Rejection::BrokerNotAvailable)));
        node.respond_from(2, Ok(ReplyBody::Vote { granted: false }));
        let conflict = Output::Conflict { leader: NodeId(3) };
        assert!(!node.out.contains(&conflict), "node 3 has not answered");
        node.advance_ms(2_000);
        assert_eq!((node.out.last(), node.raft.log.end()), (Some(&conflict), at(4, 10)));
    }
}

#[test]
fn voter_set_applies_on_append_and_reverts_on_truncation() {
    let mut node = Fixture::follower();
    let voters = VoterSet::new(vec![voter(1), voter(2), voter(3), voter(4)]);
    let change = control::voters_change(Offset(10), EPOCH, 0, None, &voters);
    let bytes = change.bytes().clone();
    node.respond_from(3, fetched(None, FetchContent::Records(bytes)));
    assert_eq!((node.raft.voters().len(), node.raft.end_offset()), (4, Offset(11)));
    node.synced(11);
    node.respond_from(3, fetched(None, FetchContent::Diverging(at(4, 10))));
    assert_eq!((node.raft.voters().len(), node.raft.end_offset()), (3, Offset(10)));
}

#[test]
fn snapshot_replaces_a_lagging_log() {
    let mut node = Fixture::follower();
    let id = SnapshotId { end_offset: Offset(40), epoch: LeaderEpoch(5) };
    node.respond_from(3, fetched(None, FetchContent::Snapshot(id)));
    let chunk = |position, length| {
        let content = SnapshotContent::Bytes(Bytes::from(vec![1; length]));
        Ok(ReplyBody::FetchSnapshot { id, size: 10, position, content })
    };
    node.respond_from(3, chunk(0, 6));
    let (_, body) = node.sent(3).expect("a request was sent");
    assert!(matches!(body, RequestBody::FetchSnapshot { position: 6, .. }), "{body:?}");
    node.respond_from(3, chunk(6, 4));
    assert_eq!(node.out.last(), Some(&Output::InstallSnapshot(id)));
    node.advance_ms(10_000);
    assert_eq!(node.role(), "follower", "no election during the installation");
    // The replica still votes, using its old log.
    let mut voting = Fixture { raft: node.raft.clone(), out: node.out.clone(), ..node };
    for (log_end, granted) in [(at(4, 9), false), (at(4, 10), true)] {
        let response = voting.exchange(vote(6, 2, log_end, false));
        assert_eq!(response, Some(Ok(ReplyBody::Vote { granted })), "{log_end:?}");
    }
    let now = node.now();
    let voters = VoterSet::new(vec![voter(1), voter(2)]);
    node.raft.on_snapshot_installed(now, (id, 10), 1, Some(voters), &mut node.out);
    assert_eq!((node.raft.log.end(), node.high_watermark()), (at(5, 40), Some(40)));
    assert_eq!(node.raft.voters().len(), 2);

    // A deleted snapshot or an unexpected chunk aborts the download.
    for response in [Err(Rejection::SnapshotNotFound), chunk(3, 4), chunk(0, 11)] {
        let mut node = Fixture::follower();
        node.respond_from(3, fetched(None, FetchContent::Snapshot(id)));
        node.respond_from(3, response);
        node.advance_ms(20);
        let (_, body) = node.last_sent();
        assert!(matches!(body, RequestBody::Fetch(_)), "{body:?}");
    }
    // A snapshot older than the log end would lose records.
    let mut node = Fixture::follower();
    let old = SnapshotId { end_offset: Offset(9), epoch: LeaderEpoch(4) };
    node.respond_from(3, fetched(None, FetchContent::Snapshot(old)));
    let (_, body) = node.last_sent();
    assert!(matches!(body, RequestBody::Fetch(_)), "{body:?}");
}

#[test]
fn leader_serves_snapshot_chunks() {
    let mut node = Fixture::leader();
    let id = SnapshotId { end_offset: Offset(7), epoch: LeaderEpoch(4) };
    let fetching = |id, position| RequestBody::FetchSnapshot {
        epoch: LeaderEpoch(6),
        replica: key(2),
        id,
        position,
        bytes_max: 50,
    };
    assert_eq!(node.exchange(fetching(id, 0)), Some(Err(Rejection::SnapshotNotFound)));
    node.raft.add_snapshot(id, 80);
    let content = SnapshotContent::UpTo(50);
    let chunk = ReplyBody::FetchSnapshot { id, size: 80, position: 50, content };
    assert_eq!(node.exchange(fetching(id, 50)), Some(Ok(chunk)));
    for position in [-1, 80] {
        assert_eq!(node.exchange(fetching(id, position)), Some(Err(Rejection::PositionOutOfRange)));
    }
    assert_eq!(
        node.exchange(fetching(SnapshotId::BOOTSTRAP, 0)),
        Some(Err(Rejection::SnapshotNotFound))
    );
    // A fetch at offset 0 or below the log start offset gets the latest snapshot.
    assert_eq!(node.fetch_by(2, at(0, 0)), Some(fetched(None, FetchContent::Snapshot(id))));
    node.raft.drop_snapshot(SnapshotId::BOOTSTRAP);
    assert_eq!(node.raft.log.start(), at(4, 7));
    let (log_start, content) = (Offset(7), FetchContent::Snapshot(id));
    let sent_back = ReplyBody::Fetch { high_watermark: None, log_start, content };
    assert_eq!(node.fetch_by(2, at(2, 5)), Some(Ok(sent_back)));
}

/// A leader that has committed its whole log, and its log end offset.
fn established(kraft_version: i16) -> (Fixture, i64) {
    let mut node = Fixture::leader_with(kraft_version);
    let end = node.raft.end_offset().0;
    node.synced(end);
    node.fetch_by(2, at(6, end));
    assert_eq!(node.high_watermark(), Some(end));
    (node, end)
}

fn add(id: i32) -> RequestBody {
    add_at(id, endpoints(id))
}

fn add_at(id: i32, endpoints: Vec<VoterEndpoint>) -> RequestBody {
    RequestBody::AddVoter { voter: key(id), endpoints, ack_when_committed: true }
}

#[test]
fn new_voter_must_be_caught_up_and_support_the_kraft_version() {
    for (fetched_up_to, versions, rejection) in [
        (None, Some((0, 1)), Some(Rejection::RequestTimedOut)),
        (Some(5), Some((0, 1)), Some(Rejection::RequestTimedOut)),
        (Some(-1), Some((0, 0)), Some(Rejection::InvalidRequest)),
        (Some(-1), None, Some(Rejection::InvalidRequest)),
        (Some(-1), Some((0, 1)), None),
    ] {
        let (mut node, end) = established(1);
        match fetched_up_to {
            None => {}
            Some(-1) => drop(node.fetch_by(4, at(6, end))),
            Some(_) => drop(node.fetch_by(4, at(2, 5))),
        }
        node.deliver_request("cluster", add(4));
        assert_eq!((node.last_response(), node.raft.joining()), (None, Some(NodeId(4))));
        assert_eq!(node.raft.endpoints_of(NodeId(4)), endpoints(4));
        node.respond_from(4, Ok(ReplyBody::ApiVersions { kraft_versions: versions }));
        let Some(rejection) = rejection else {
            // Three of four are a majority now.
            assert_eq!((node.last_response(), node.raft.voters().len()), (None, 4));
            let adding = node.next_id;
            node.synced(end + 1);
            node.fetch_by(2, at(6, end + 1));
            assert_eq!(node.high_watermark(), Some(end));
            node.fetch_by(4, at(6, end + 1));
            node.next_id = adding;
            assert_eq!(node.high_watermark(), Some(end + 1));
            assert_eq!(node.last_response(), Some(Ok(ReplyBody::VotersChanged)));
            continue;
        };
        assert_eq!(node.last_response(), Some(Err(rejection)), "{fetched_up_to:?} {versions:?}");
        assert_eq!(node.raft.voters().len(), 3);
    }
}

#[test]
fn adding_a_second_voter_resets_check_quorum() {
    let (mut node, mut end) = established(1);
    for removed in [3, 2] {
        node.deliver_request("cluster", RequestBody::RemoveVoter { voter: key(removed) });
        end += 1;
        node.synced(end);
        node.fetch_by(2, at(6, end));
    }
    assert_eq!((node.raft.voters().len(), node.high_watermark()), (1, Some(end)));
    node.advance_ms(60_000);
    node.fetch_by(4, at(6, end));
    node.deliver_request("cluster", add(4));
    node.respond_from(4, Ok(ReplyBody::ApiVersions { kraft_versions: Some((0, 1)) }));
    assert_eq!((node.raft.voters().len(), node.role()), (2, "leader"));
    node.advance_ms(3_000);
    assert_eq!(node.role(), "resigned", "check-quorum now applies");
}

#[test]
fn invalid_voter_changes_are_rejected_like_kafka() {
    let remove = |id| RequestBody::RemoveVoter { voter: key(id) };
    let no_directory = ReplicaKey { id: NodeId(2), directory: Uuid::ZERO };
    let update = |epoch, id, kraft_versions| RequestBody::UpdateVoter {
        epoch: LeaderEpoch(epoch),
        voter: Voter { kraft_versions, ..voter(id) },
    };
    let elsewhere =
        vec![VoterEndpoint { listener: "PLAINTEXT".into(), host: "localhost".into(), port: 4 }];
    let mut early = Fixture::leader();
    assert_eq!(
        early.exchange(remove(2)),
        Some(Err(Rejection::RequestTimedOut)),
        "no high watermark"
    );
    let (mut old, _) = established(0);
    assert_eq!(old.exchange(remove(2)), Some(Err(Rejection::UnsupportedVersion)));
    let cases = [
        (add(2), Err(Rejection::DuplicateVoter)),
        (add_at(4, Vec::new()), Err(Rejection::InvalidRequest)),
        (add_at(4, elsewhere), Err(Rejection::InvalidRequest)),
        (remove(4), Err(Rejection::VoterNotFound)),
        (RequestBody::RemoveVoter { voter: no_directory }, Err(Rejection::InvalidRequest)),
        (update(5, 2, (0, 1)), Err(Rejection::FencedLeaderEpoch)),
        (update(7, 2, (0, 1)), Err(Rejection::UnknownLeaderEpoch)),
        (update(6, 4, (0, 1)), Err(Rejection::VoterNotFound)),
        (update(6, 2, (0, 0)), Err(Rejection::InvalidRequest)),
        (update(6, 2, (1, 0)), Err(Rejection::InvalidRequest)),
        (update(6, 2, (0, 1)), Ok(ReplyBody::VotersChanged)),
        (update(6, 2, (0, 2)), Ok(ReplyBody::VotersChanged)),
        (update(6, 3, (0, 2)), Err(Rejection::RequestTimedOut)),
        (remove(2), Err(Rejection::RequestTimedOut)),
    ];
    let (mut node, _) = established(1);
    for (body, expected) in cases {
        assert_eq!(node.exchange(body.clone()), Some(expected), "{body:?}");
    }
}

#[test]
fn a_leader_that_removes_itself_leads_until_that_is_committed() {
    let (mut node, end) = established(1);
    node.deliver_request("cluster", RequestBody::RemoveVoter { voter: key(1) });
    let removing = node.next_id;
    assert_eq!((node.raft.is_voter(), node.role()), (false, "leader"));
    assert_eq!(
        node.exchange(RequestBody::RemoveVoter { voter: key(2) }),
        Some(Err(Rejection::RequestTimedOut))
    );
    node.synced(end + 1);
    node.fetch_by(2, at(6, end + 1));
    assert_eq!(node.high_watermark(), Some(end), "the leader is no part of the majority");
    node.fetch_by(3, at(6, end + 1));
    node.next_id = removing;
    assert_eq!(node.last_response(), Some(Ok(ReplyBody::VotersChanged)));
    assert_eq!((node.high_watermark(), node.role()), (Some(end + 1), "resigned"));
    node.advance_ms(2_000);
    assert_eq!(node.role(), "unattached");
    node.advance_ms(5_000);
    assert_eq!(node.role(), "unattached", "an observer starts no election");
}

#[test]
fn observer_auto_joins_the_voter_set() {
    let moved = ReplicaKey { id: NodeId(2), directory: Uuid([22; 16]) };
    let next_request = |own: Voter, auto_join| {
        let mut node = Fixture::follower();
        (node.raft.own, node.raft.auto_join) = (own, auto_join);
        for _ in 0..2 {
            node.advance_ms(1_000);
            node.respond_from(3, fetched(None, FetchContent::Records(Bytes::new())));
        }
        node.sent(3).expect("a request was sent").1
    };
    let joining = |own: Voter| RequestBody::AddVoter {
        voter: own.key,
        endpoints: own.endpoints,
        ack_when_committed: false,
    };
    assert_eq!(next_request(voter(4), true), joining(voter(4)));
    assert!(matches!(next_request(voter(4), false), RequestBody::Fetch(_)), "auto-join is off");
    assert!(matches!(next_request(voter(2), true), RequestBody::Fetch(_)), "already a voter");
    // After a disk replacement, the old voter is removed first.
    let own = Voter { key: moved, ..voter(2) };
    assert_eq!(next_request(own, true), RequestBody::RemoveVoter { voter: key(2) });
}

#[test]
fn fetch_max_wait_is_below_the_fetch_timeout() {
    let mut node = Fixture::follower();
    node.raft.timing.fetch_timeout = Duration::from_millis(300);
    node.respond_from(3, fetched(None, FetchContent::Records(Bytes::new())));
    let Some((_, RequestBody::Fetch(fetch))) = node.sent(3) else { panic!("expected a Fetch") };
    assert_eq!(fetch.max_wait_ms, 150);
}

#[test]
fn kraft_version_upgrade_requires_an_update_from_every_voter() {
    let (mut node, end) = established(0);
    let upgrade = |node: &mut Fixture, validate_only| {
        let now = node.now();
        node.raft.upgrade_kraft_version(now, 1, validate_only, &mut node.out)
    };
    assert_eq!(upgrade(&mut node, false), Err(Rejection::InvalidUpdateVersion));
    // Voter 2 reports again after a disk replacement.
    let replaced = ReplicaKey { directory: Uuid([22; 16]), ..key(2) };
    for voter in [voter(2), voter(3), Voter { key: replaced, ..voter(2) }] {
        let body = RequestBody::UpdateVoter { epoch: LeaderEpoch(6), voter };
        assert_eq!(node.exchange(body), Some(Ok(ReplyBody::VotersChanged)));
    }
    assert_eq!(upgrade(&mut node, true), Ok(false), "validation appends nothing");
    assert_eq!(node.raft.kraft_version(), 0);
    assert_eq!(upgrade(&mut node, false), Ok(true));
    assert_eq!((node.raft.kraft_version(), node.raft.end_offset().0), (1, end + 2));
    assert!(node.raft.voters().contains(replaced) && node.raft.is_voter());
    assert!(!node.raft.voters().contains(key(2)));
    assert_eq!(upgrade(&mut node, false), Ok(false));
    node.synced(end + 2);
    node.fetch_by(3, at(6, end + 2));
    assert_eq!(node.high_watermark(), Some(end + 2));
}

/// A voter at another port than the stored one.
fn moved(id: i32) -> Voter {
    Voter { endpoints: endpoints(id + 10), ..voter(id) }
}

/// Delivers an update with a new address, and completes the probe with `result`.
fn probe(node: &mut Fixture, id: i32, result: Option<Result<ReplyBody, Rejection>>) {
    let (epoch, stored) = (node.raft.election().epoch, node.raft.endpoints_of(NodeId(id)).to_vec());
    let accepted = node.exchange(RequestBody::UpdateVoter { epoch, voter: moved(id) });
    assert_eq!(accepted, Some(Ok(ReplyBody::VotersChanged)), "the response is immediate");
    assert_eq!(node.raft.endpoints_of(NodeId(id)), stored);
    assert_eq!(node.raft.new_endpoints_of(NodeId(id)), moved(id).endpoints);
    let (request, RequestBody::BeginQuorumEpoch { voter, .. }) = node.last_sent() else { panic!() };
    assert_eq!(voter, Some(key(id)));
    let (now, reply) =
        (node.now(), result.map(|body| Reply { leader_info: LeaderInfo::default(), body }));
    node.raft.on_response(now, Peer::NewAddress(NodeId(id)), request, reply, &mut node.out);
}

#[test]
fn a_new_address_is_stored_only_after_the_voter_has_responded_there() {
    let (mut node, end) = established(1);
    for result in [None, Some(Rejection::InvalidVoterKey), Some(Rejection::InconsistentClusterId)] {
        probe(&mut node, 2, result.map(Err));
        assert_eq!(node.raft.end_offset().0, end, "{result:?}");
        node.advance_ms(20);
    }
    probe(&mut node, 2, Some(Ok(ReplyBody::BeginQuorumEpoch)));
    assert_eq!(node.raft.voters().get(NodeId(2)), Some(&moved(2)));
}

#[test]
fn an_upgrade_stores_only_addresses_that_were_reached() {
    let (mut node, _) = established(0);
    node.raft.own = moved(1);
    probe(&mut node, 2, None);
    probe(&mut node, 3, Some(Ok(ReplyBody::BeginQuorumEpoch)));
    assert_eq!(node.raft.upgrade_kraft_version(node.now(), 1, false, &mut node.out), Ok(true));
    assert_eq!(*node.raft.voters(), VoterSet::new(vec![voter(1), voter(2), moved(3)]));
}

/// A leader that has moved, and the end of its log.
fn moved_leader() -> (Fixture, i64) {
    let mut node =
        Fixture::of(moved(1), SEED, 1, ElectionState { epoch: EPOCH, ..ElectionState::NONE });
    node.advance_ms(2_000);
    (0..2).for_each(|_| node.respond_from(2, Ok(ReplyBody::Vote { granted: true })));
    node.complete_writes();
    let end = node.raft.end_offset().0;
    node.synced(end);
    (node, end)
}

#[test]
fn a_leader_without_a_successor_stores_its_address_once_a_majority_has_confirmed_it() {
    // An update with a change may have gone to the stored address.
    for (epoch, update, stored) in
        [(6, voter(2), moved(1)), (5, voter(2), voter(1)), (6, moved(2), voter(1))]
    {
        let (mut node, end) = moved_leader();
        for _ in 0..6 {
            node.fetch_by(2, at(6, end));
            let (epoch, voter) = (LeaderEpoch(epoch), update.clone());
            node.exchange(RequestBody::UpdateVoter { epoch, voter });
            node.advance_ms(1_000);
        }
        assert_eq!((node.role(), node.raft.voters().get(NodeId(1))), ("leader", Some(&stored)));
    }
}

#[test]
fn a_leader_that_has_moved_hands_over_if_the_others_can_elect_a_successor() {
    // The voters that fetch, those whose new address is unreachable, and the successors.
    let cases: [(&[i32], &[i32], &[i32]); 4] = [
        (&[2, 3], &[], &[2, 3]),
        (&[2, 3], &[2], &[3, 2]),
        (&[2, 3], &[2, 3], &[]),
        (&[2], &[], &[]),
    ];
    for (fetching, unreachable, expected) in cases {
        let (mut node, end) = moved_leader();
        for second in 0..6 {
            assert_eq!(node.role(), "leader");
            fetching.iter().for_each(|id| drop(node.fetch_by(*id, at(6, end))));
            unreachable.iter().filter(|_| second == 0).for_each(|id| probe(&mut node, *id, None));
            node.advance_ms(1_000);
        }
        assert_eq!(node.raft.voters().get(NodeId(1)), Some(&voter(1)));
        let successors = match node.last_sent().1 {
            RequestBody::EndQuorumEpoch { successors, .. } => successors,
            _ => Vec::new(),
        };
        assert_eq!(successors, Vec::from_iter(expected.iter().copied().map(key)));
    }
}

#[test]
fn a_restarted_follower_prefers_the_leaders_advertised_address_to_the_stored_one() {
    let mut node = Fixture::follower();
    for endpoints in [moved(3).endpoints, endpoints(3)] {
        let (leader, voter) = (NodeId(3), Some(key(1)));
        node.exchange(RequestBody::BeginQuorumEpoch { epoch: EPOCH, leader, endpoints, voter });
        assert_eq!(node.raft.endpoints_of(leader), moved(3).endpoints);
    }
}

#[test]
fn a_follower_confirms_only_an_address_of_the_leader_that_is_not_stored() {
    for (endpoints, expected) in [(endpoints(3), None), (moved(3).endpoints, Some(voter(1)))] {
        let (mut node, mut update) = (Fixture::follower(), None);
        let (leader, voter) = (NodeId(3), Some(key(1)));
        node.exchange(RequestBody::BeginQuorumEpoch { epoch: EPOCH, leader, endpoints, voter });
        for _ in 0..6 {
            node.advance_ms(500);
            if let Some((_, RequestBody::UpdateVoter { voter, .. })) = node.sent(3) {
                update = Some(voter);
                break;
            }
            node.respond_from(3, fetched(None, FetchContent::Records(Bytes::new())));
        }
        assert_eq!(update, expected);
    }
}

#[test]
fn a_leader_without_an_endpoint_is_not_named() {
    for (leader, expected) in [(3, Some(NodeId(3))), (9, None)] {
        let mut node =
            Fixture::new(1, ElectionState { epoch: EPOCH, leader: NodeId(leader), voted: None });
        assert_eq!(node.fetch_by(4, at(0, 0)), Some(Err(Rejection::NotLeaderOrFollower)));
        let named = node.out.iter().rev().find_map(|out| match out {
            Output::Reply { reply, .. } => Some(reply.leader_info.leader),
            _ => None,
        });
        assert_eq!(named, Some(expected));
    }
}

#[test]
fn an_unsupported_voter_update_is_sent_once() {
    let mut node = Fixture::new(0, ElectionState { epoch: EPOCH, leader: NodeId(3), voted: None });
    let mut updates = 0;
    for _ in 0..20 {
        node.advance_ms(500);
        if matches!(node.sent(3), Some((_, RequestBody::UpdateVoter { .. }))) {
            node.respond_from(3, Err(Rejection::UnsupportedVersion));
            updates += 1;
        }
        node.respond_from(3, fetched(None, FetchContent::Records(Bytes::new())));
    }
    assert_eq!((updates, node.role()), (1, "follower"));
}

#[test]
fn stale_vote_response_is_ignored() {
    let mut node = Fixture::prospective();
    let (id, _) = node.sent(2).expect("a request was sent");
    node.advance_ms(2_000);
    let leader_info = LeaderInfo { epoch: EPOCH, ..LeaderInfo::default() };
    let reply = Reply { leader_info, body: Ok(ReplyBody::Vote { granted: true }) };
    let now = node.now();
    node.raft.on_response(now, Peer::Node(NodeId(2)), id, Some(reply), &mut node.out);
    assert_eq!(node.role(), "prospective", "a new round has started");
    assert!(node.raft.next_timer(now.mono) > now.mono, "no timer is overdue");
    assert!(node.raft.next_timer(now.mono) < now.mono + Duration::from_secs(10));
}

#[test]
fn observer_fetches_from_other_voters_when_the_leader_hangs() {
    for seed in 0..20 {
        let leader = ElectionState { epoch: EPOCH, leader: NodeId(3), ..ElectionState::NONE };
        let mut node = Fixture::of(voter(9), seed, 1, leader);
        assert!(node.sent(3).is_some(), "the first fetch goes to the leader");
        node.advance_ms(2_001);
        assert!(node.sent(1).is_some() || node.sent(2).is_some(), "seed {seed}: {:?}", node.out);
    }
}

#[test]
fn requests_advance_the_epoch_by_one_near_its_maximum() {
    let last = i32::MAX - (1 << 20);
    let mut node =
        Fixture::new(1, ElectionState { epoch: LeaderEpoch(last), ..ElectionState::NONE });
    let ahead = node.exchange(vote(last + 2, 2, at(4, 10), false));
    assert_eq!(ahead, Some(Err(Rejection::InvalidRequest)));
    let next = node.exchange(vote(last + 1, 2, at(4, 10), false));
    assert_eq!(next, Some(Ok(ReplyBody::Vote { granted: true })));
}
