use base::{LeaderEpoch, Offset, Uuid};
use bytes::Bytes;
use protocol::{Message, Reader, ResponseHeader};
use raft::snapshot::SnapshotId;
use raft::{EpochOffset, FetchContent, ReplicaKey, ReplyBody, RequestBody, SnapshotContent, Voter};

use super::*;
use crate::handlers::{Destination, destination};

const LISTENER: &str = "CONTROLLER";

fn replica(id: i32) -> ReplicaKey {
    ReplicaKey { id: NodeId(id), directory: Uuid([id as u8; 16]) }
}

fn endpoints() -> Vec<VoterEndpoint> {
    vec![VoterEndpoint { listener: LISTENER.into(), host: "one.example".into(), port: 9093 }]
}

fn end(epoch: i32, offset: i64) -> EpochOffset {
    EpochOffset { epoch: LeaderEpoch(epoch), offset: Offset(offset) }
}

/// Every kind of request, with all fields set.
fn requests() -> Vec<RequestBody> {
    let (epoch, leader) = (LeaderEpoch(7), NodeId(1));
    vec![
        RequestBody::Vote(raft::VoteRequest {
            epoch,
            candidate: replica(2),
            voter: Some(replica(3)),
            log_end: end(6, 90),
            pre_vote: true,
        }),
        RequestBody::BeginQuorumEpoch {
            epoch,
            leader,
            endpoints: endpoints(),
            voter: Some(replica(3)),
        },
        RequestBody::EndQuorumEpoch {
            epoch,
            leader,
            endpoints: endpoints(),
            successors: vec![replica(3), replica(2)],
        },
        RequestBody::Fetch(raft::FetchRequest {
            epoch,
            replica: replica(2),
            log_end: end(6, 90),
            max_wait_ms: 500,
            bytes_max: 8 << 20,
            high_watermark: Some(Some(Offset(80))),
        }),
        RequestBody::Fetch(raft::FetchRequest {
            epoch,
            replica: replica(2),
            log_end: end(0, 0),
            max_wait_ms: 0,
            bytes_max: 8 << 20,
            high_watermark: Some(None),
        }),
        RequestBody::FetchSnapshot {
            epoch,
            replica: replica(2),
            id: SnapshotId { end_offset: Offset(70), epoch: LeaderEpoch(5) },
            position: 11,
            bytes_max: 4_096,
        },
        RequestBody::AddVoter {
            voter: replica(4),
            endpoints: endpoints(),
            ack_when_committed: false,
        },
        RequestBody::RemoveVoter { voter: replica(4) },
        RequestBody::UpdateVoter {
            epoch,
            voter: Voter { key: replica(4), endpoints: endpoints(), kraft_versions: (0, 1) },
        },
    ]
}

/// Encodes a request in `version`, by default the latest.
fn frame_of(body: &RequestBody, version: Option<i16>) -> RequestFrame {
    let cluster = Some("cluster");
    match body {
        RequestBody::Vote(it) => frame(version, &election::vote(cluster, it)),
        RequestBody::BeginQuorumEpoch { epoch, leader, endpoints, voter } => {
            frame(version, &election::begin(cluster, *epoch, *leader, endpoints, *voter))
        }
        RequestBody::EndQuorumEpoch { epoch, leader, endpoints, successors } => {
            frame(version, &election::end(cluster, *epoch, *leader, endpoints, successors))
        }
        RequestBody::Fetch(it) => frame(version, &log::fetch(cluster, it)),
        RequestBody::FetchSnapshot { epoch, replica, id, position, bytes_max } => {
            let part = (*id, *position, *bytes_max);
            frame(version, &log::fetch_snapshot(cluster, *epoch, *replica, part))
        }
        RequestBody::AddVoter { voter, endpoints, ack_when_committed } => {
            frame(version, &voters::add(cluster, *voter, endpoints, *ack_when_committed))
        }
        RequestBody::RemoveVoter { voter } => frame(version, &voters::remove(cluster, *voter)),
        RequestBody::UpdateVoter { epoch, voter } => {
            frame(version, &voters::update(cluster, *epoch, voter))
        }
        RequestBody::ApiVersions { voter } => frame(version, &voters::api_versions(None, *voter)),
        RequestBody::Conflict { voter } => frame(version, &election::conflict(None, *voter)),
    }
}

fn frame<R: Request>(version: Option<i16>, request: &R) -> RequestFrame {
    let version = version.unwrap_or(*R::VERSIONS.end());
    RequestFrame::of(3, None, version, request).expect("encodable message")
}

fn codec(frame: &RequestFrame) -> Codec {
    let Destination::Raft(request) = destination(frame) else { panic!("{frame:?}") };
    request.codec
}

fn decode_request(frame: &RequestFrame) -> Result<Decoded, String> {
    (codec(frame).decode_request)(frame)
}

/// Encodes a reply and decodes it again.
fn round_trip(frame: &RequestFrame, reply: &Result<Reply, ErrorCode>) -> Reply {
    let bytes =
        (codec(frame).encode_response)(frame, LISTENER, reply, None).expect("encodable message");
    let (key, version) = (frame.api_key.expect("known API"), frame.version);
    let mut body = Reader::new(bytes.slice(4..));
    let header = ResponseHeader::decode(&mut body, key.response_header_version(version));
    assert_eq!(header.expect("valid header").correlation_id, 3);
    decode_response(&PeerResponse::new(key, version, body), &LISTENER.into())
        .expect("valid response")
}

#[test]
fn requests_round_trip() {
    for body in requests() {
        let decoded = decode_request(&frame_of(&body, None)).expect("valid request");
        let cluster_id = Some("cluster".into());
        assert_eq!(decoded, Ok(raft::Request { cluster_id, body }));
    }
}

#[test]
fn replies_round_trip() {
    let leader_info =
        LeaderInfo { epoch: LeaderEpoch(7), leader: Some(NodeId(1)), endpoints: endpoints() };
    let fetched = |content| ReplyBody::Fetch {
        high_watermark: Some(Offset(80)),
        log_start: Offset(3),
        content,
    };
    let id = SnapshotId { end_offset: Offset(70), epoch: LeaderEpoch(5) };
    let content = SnapshotContent::Bytes(Bytes::from_static(b"snapshot"));
    let cases = [
        (0, ReplyBody::Vote { granted: true }),
        (0, ReplyBody::Vote { granted: false }),
        (1, ReplyBody::BeginQuorumEpoch),
        (2, ReplyBody::EndQuorumEpoch),
        (3, fetched(FetchContent::Records(Bytes::from_static(b"records")))),
        (3, fetched(FetchContent::Diverging(end(5, 60)))),
        (3, fetched(FetchContent::Snapshot(id))),
        (5, ReplyBody::FetchSnapshot { id, size: 19, position: 11, content }),
        (8, ReplyBody::VotersChanged),
    ];
    let requests = requests();
    for (request, body) in cases {
        let reply = Reply { leader_info: leader_info.clone(), body: Ok(body) };
        assert_eq!(round_trip(&frame_of(&requests[request], None), &Ok(reply.clone())), reply);
    }
}

#[test]
fn errors_round_trip() {
    let leader_info =
        LeaderInfo { epoch: LeaderEpoch(7), leader: Some(NodeId(1)), endpoints: endpoints() };
    for body in requests() {
        for (rejection, _) in CODES {
            let reply = Reply { leader_info: leader_info.clone(), body: Err(rejection) };
            let got = round_trip(&frame_of(&body, None), &Ok(reply));
            assert_eq!(got.body, Err(rejection), "{body:?}");
        }
        let whole = round_trip(&frame_of(&body, None), &Err(ErrorCode::INVALID_REQUEST));
        assert_eq!(whole.body, Err(Rejection::InvalidRequest), "{body:?}");
    }
}

#[test]
fn the_oldest_versions_omit_newer_fields() {
    let (epoch, no_directory) = (LeaderEpoch(7), Uuid::ZERO);
    let vote = raft::VoteRequest {
        epoch,
        candidate: ReplicaKey { id: NodeId(2), directory: no_directory },
        voter: None,
        log_end: end(6, 90),
        pre_vote: false,
    };
    let successors = vec![ReplicaKey { id: NodeId(3), directory: no_directory }];
    let (leader, endpoints) = (NodeId(1), Vec::new());
    for body in [
        RequestBody::Vote(vote),
        RequestBody::BeginQuorumEpoch { epoch, leader, endpoints: endpoints.clone(), voter: None },
        RequestBody::EndQuorumEpoch { epoch, leader, endpoints, successors },
    ] {
        let decoded = decode_request(&frame_of(&body, Some(0))).expect("valid request");
        assert_eq!(decoded.expect("the metadata partition").body, body);
    }
}

#[test]
fn every_version_gets_a_response_while_the_leader_is_known() {
    fn check<R: Request + Default>(first_with_endpoint: i16, first: i16) {
        let leader_info =
            LeaderInfo { epoch: LeaderEpoch(7), leader: Some(NodeId(1)), endpoints: endpoints() };
        let reply = Reply { leader_info, body: Err(Rejection::FencedLeaderEpoch) };
        for version in first..=*R::VERSIONS.end() {
            let got = round_trip(&frame(Some(version), &R::default()), &Ok(reply.clone()));
            assert_eq!(
                (&got.body, got.leader_info.leader),
                (&reply.body, reply.leader_info.leader)
            );
            assert_eq!(got.leader_info.endpoints.is_empty(), version < first_with_endpoint);
        }
    }
    check::<VoteRequest>(1, 0);
    check::<BeginQuorumEpochRequest>(1, 0);
    check::<EndQuorumEpochRequest>(1, 0);
    check::<FetchSnapshotRequest>(1, 0);
    check::<FetchRequest>(16, 12);
    let too_old = frame(Some(11), &FetchRequest::default());
    assert_eq!(decode_request(&too_old), Ok(Err(ErrorCode::UNSUPPORTED_VERSION)));
}

#[test]
fn kafka_3_9_can_receive_every_request_but_a_pre_vote() {
    let encode = |body| {
        let clock = ClockReport { wall_ms: 1, is_confirmed: true };
        let request = encode_request(&raft::Request { cluster_id: None, body }, clock);
        let encoded = request.encode(&crate::testing::kafka_3_9_controller(), 1, "node-1".into());
        encoded.map(|(version, _)| version)
    };
    let mut requests = requests();
    let RequestBody::Vote(vote) = requests.remove(0) else { panic!("the first one is a Vote") };
    let election = raft::VoteRequest { pre_vote: false, ..vote };
    assert_eq!(encode(RequestBody::Vote(election)), Ok(1));
    assert_eq!(encode(RequestBody::Vote(vote)), Err(network::PeerError::NotCarried));
    let versions: Vec<_> = requests.into_iter().map(encode).collect();
    assert_eq!(versions, [1, 1, 17, 17, 1, 0, 0, 0].map(Ok));
}

#[test]
fn a_conflict_is_a_pre_vote_with_a_private_field() {
    let request = election::conflict(None, NodeId(3));
    assert!(request.topics[0].partitions[0].pre_vote);
    assert_eq!(request.unknown_tags.get(10_011).map(|it| it.to_vec()), Some(vec![1, 8, 1, 1]));
    let body = RequestBody::Conflict { voter: NodeId(3) };
    let decoded = decode_request(&frame(None, &request));
    assert_eq!(decoded, Ok(Ok(raft::Request { cluster_id: None, body })));
}

#[test]
fn requests_for_other_partitions_get_a_top_level_error() {
    let fetch = FetchRequest::default();
    assert_eq!(decode_request(&frame(None, &fetch)), Ok(Err(ErrorCode::INVALID_REQUEST)));
    let vote = VoteRequest::default();
    assert_eq!(decode_request(&frame(None, &vote)), Ok(Err(ErrorCode::INVALID_REQUEST)));
    let snapshot = FetchSnapshotRequest::default();
    let unknown = Ok(Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION));
    assert_eq!(decode_request(&frame(None, &snapshot)), unknown);
}
