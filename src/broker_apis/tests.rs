//! The handlers alone. The test plays the client and every other shard.

mod listings;

use base::{Duration, Instant, ProducerId, Random, Token, Uuid};
use broker_replicas::context::Context;
use broker_replicas::fixture::{Fixture, TOPIC, key};
use broker_replicas::topics::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use broker_shard::handlers::{Handlers, NodeState};
use bytes::Bytes;
use config::{BrokerConfig, Layers};
use io_api::{Effect, Event, Part, SocketEffect, SocketId};
use network::PeerResponse;
use protocol::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use protocol::describe_configs_request::DescribeConfigsResource;
use protocol::{
    AddPartitionsToTxnRequest, DeleteRecordsRequest, DescribeConfigsRequest,
    DescribeLogDirsRequest, EndTxnRequest, ErrorCode, FindCoordinatorRequest,
    InitProducerIdRequest, ListTransactionsRequest,
};
use shard_messages::{ProducerIdBlock, QuorumReply, QuorumRequest, Reply, Request};
use txn::{Producer, Response};

use crate::APIS;

struct Harness {
    fixture: Fixture,
    config: Layers,
    handlers: Handlers,
    socket: SocketId,
    version: i16,
}

impl Harness {
    /// Broker 1 coordinates transactions and broker 2 groups.
    fn new() -> Self {
        let mut fixture = Fixture::new("");
        fixture.register_broker(1);
        fixture.create_topic("t", TOPIC, &[1]);
        fixture.create_topic(TRANSACTIONS_TOPIC, Uuid([2; 16]), &[1]);
        fixture.create_topic(OFFSETS_TOPIC, Uuid([3; 16]), &[2]);
        let config = Layers::new(BrokerConfig::clone(&fixture.setup.config));
        let mut handlers = Handlers::new(&fixture.setup, &APIS, &Random::new(1));
        let socket = SocketId(Token::from_bits(1));
        handlers.server_mut().opened(Instant::ZERO, socket, 0, ([127, 0, 0, 1], 1).into(), false);
        Self { fixture, config, handlers, socket, version: 0 }
    }

    fn turn(&mut self, event: impl FnOnce(&mut Handlers, &mut Context<'_>, NodeState<'_>)) {
        let node = NodeState { config: &self.config, directories: &[], is_stopping: false };
        let cx = &mut self.fixture.cx();
        event(&mut self.handlers, cx, node);
        while self.handlers.start_next(cx, node) {}
        self.handlers.end_of_turn(cx);
    }

    fn send<R: protocol::Request>(&mut self, version: i16, request: &R) {
        let frame = protocol::encode_request(1, None, version, request).expect("encodes");
        let socket = self.socket;
        self.version = version;
        self.turn(|handlers, cx, _| {
            handlers.server_mut().received(cx.now.mono, socket, frame.into_bytes())
        });
    }

    /// Replies to the only request to a shard, and returns it.
    fn reply(&mut self, reply: Reply) -> Request {
        let [(from, id, request)] = self.fixture.requests().try_into().expect("one request");
        self.turn(|handlers, cx, node| handlers.on_reply(cx, node, from, id, reply));
        request
    }

    /// Plays the helper thread, and ends the pause that follows a large step.
    fn finish_computations(&mut self) {
        let mut effects = Vec::from_iter(self.fixture.effects.drain());
        while let Some(Effect::Compute(work)) =
            effects.pop_if(|it| matches!(it, Effect::Compute(_)))
        {
            let Event::<()>::Computed { token, result } = work.run() else { unreachable!() };
            self.turn(|handlers, cx, node| handlers.on_computed(cx, node, token, result));
            effects.extend(self.fixture.effects.drain());
        }
        effects.into_iter().for_each(|it| self.fixture.effects.push(it));
        (0..2).for_each(|_| self.fixture.cx().mail.end_of_turn());
    }

    fn response<R: protocol::Request>(&mut self) -> R::Response {
        let [effect] = self.fixture.effects.drain().collect::<Vec<_>>().try_into().expect("one");
        let Effect::Socket(SocketEffect::Send { parts, .. }) = effect else { panic!("{effect:?}") };
        let bytes = parts.iter().flat_map(|part| match part {
            Part::Bytes(bytes) => bytes.to_vec(),
            other => panic!("{other:?}"),
        });
        let frame: Bytes = bytes.collect();
        assert_eq!(frame[..4], u32::try_from(frame.len() - 4).expect("is small").to_be_bytes());
        let response = PeerResponse::of_frame(R::API_KEY, self.version, &frame);
        response.and_then(|it| it.decode::<R>()).expect("decodes")
    }

    /// Returns the number of `Expire` messages, and whether the connection was closed.
    fn wait(&mut self, seconds: u64) -> (usize, bool) {
        self.fixture.advance(Duration::from_secs(seconds));
        self.turn(Handlers::on_time);
        let requests = self.fixture.requests();
        let is_close = |effect| matches!(effect, Effect::Socket(SocketEffect::Close { .. }));
        let expired = requests.iter().filter(|it| matches!(it.2, Request::Expire));
        (expired.count(), self.fixture.effects.drain().any(is_close))
    }
}

#[test]
fn silent_shards_are_told_to_expire_and_then_the_connection_is_closed() {
    let mut harness = Harness::new();
    harness.send(4, &DescribeLogDirsRequest::default());
    assert_eq!(harness.wait(29), (0, false));
    assert_eq!(harness.wait(1), (2, false));
    assert_eq!(harness.wait(29), (0, false));
    assert!(harness.wait(1).1);
}

#[test]
fn a_coordinator_keeps_its_own_deadlines() {
    let mut harness = Harness::new();
    harness.send(5, &EndTxnRequest::default());
    assert_eq!(harness.wait(30), (1, false));
    assert_eq!(harness.wait(300), (0, false));
}

#[test]
fn a_coordinator_is_the_live_leader_of_its_key_type() {
    let mut harness = Harness::new();
    let find = |harness: &mut Harness, key_type| {
        harness.send(3, &FindCoordinatorRequest { key_type, ..Default::default() });
        let found = harness.response::<FindCoordinatorRequest>();
        (found.error_code, found.node_id, found.port)
    };
    assert_eq!(find(&mut harness, 0), (ErrorCode::COORDINATOR_NOT_AVAILABLE, -1, -1));
    harness.fixture.register_broker(2);
    assert_eq!(find(&mut harness, 0), (ErrorCode::NONE, 2, 2));
    assert_eq!(find(&mut harness, 1), (ErrorCode::NONE, 1, 1));
    assert_eq!(find(&mut harness, 2), (ErrorCode::INVALID_REQUEST, -1, -1));
    assert_eq!(find(&mut harness, 9), (ErrorCode::INVALID_REQUEST, -1, -1));
}

#[test]
fn a_request_is_resent_with_the_producer_id_that_its_coordinator_needs() {
    let mut harness = Harness::new();
    harness.send(
        5,
        &InitProducerIdRequest { transactional_id: Some("a".into()), ..Default::default() },
    );
    let Some((from, id, Request::Transaction(mut parts))) = harness.fixture.requests().pop() else {
        panic!("it goes to the coordinator")
    };
    let reply = Reply::Transaction(vec![Response::NeedsProducerId(parts.remove(0).request.into())]);
    harness.turn(|handlers, cx, node| handlers.on_reply(cx, node, from, id, reply));

    let block = Ok(ProducerIdBlock { first: ProducerId(70), length: 10 });
    let sent = harness.reply(Reply::Quorum(QuorumReply::AllocateProducerIds(block).into()));
    assert!(
        matches!(sent, Request::Quorum(it) if matches!(*it, QuorumRequest::AllocateProducerIds))
    );
    let sent =
        harness.reply(Reply::Transaction(vec![Response::Producer(Ok(Producer::new(70, 0)))]));
    let Request::Transaction(parts) = sent else { panic!("{sent:?}") };
    let txn::Request::InitProducerId(init) = &parts[0].request else { panic!("{parts:?}") };
    assert_eq!(init.unused_producer_id, Some(ProducerId(70)));
    assert_eq!(harness.response::<InitProducerIdRequest>().producer_id, 70);

    harness.send(5, &InitProducerIdRequest { transactional_id: None, ..Default::default() });
    assert_eq!(harness.response::<InitProducerIdRequest>().producer_id, 71);
}

#[test]
fn old_clients_are_fenced_with_a_code_that_they_know() {
    let mut harness = Harness::new();
    for (version, expected) in
        [(1, ErrorCode::INVALID_PRODUCER_EPOCH), (2, ErrorCode::PRODUCER_FENCED)]
    {
        harness.send(version, &EndTxnRequest::default());
        harness
            .reply(Reply::Transaction(vec![Response::Producer(Err(ErrorCode::PRODUCER_FENCED))]));
        assert_eq!(harness.response::<EndTxnRequest>().error_code, expected);
    }
}

#[test]
fn one_invalid_partition_keeps_all_out_of_the_transaction() {
    let mut harness = Harness::new();
    let topics = [("t", vec![0, 1]), (OFFSETS_TOPIC, vec![0])].map(|(name, partitions)| {
        AddPartitionsToTxnTopic { name: name.into(), partitions, ..Default::default() }
    });
    harness.send(
        3,
        &AddPartitionsToTxnRequest { v3_and_below_topics: topics.into(), ..Default::default() },
    );
    assert!(harness.fixture.requests().is_empty());
    let topics = harness.response::<AddPartitionsToTxnRequest>().results_by_topic_v3_and_below;
    let rows = topics.into_iter().flat_map(|topic| topic.results_by_partition);
    let expected = [
        ErrorCode::OPERATION_NOT_ATTEMPTED,
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
        ErrorCode::TOPIC_AUTHORIZATION_FAILED,
    ];
    assert_eq!(rows.map(|row| row.partition_error_code).collect::<Vec<_>>(), expected);
}

#[test]
fn a_repeated_partition_is_added_once_and_has_each_result() {
    let mut harness = Harness::new();
    let topic =
        AddPartitionsToTxnTopic { name: "t".into(), partitions: vec![0; 3], ..Default::default() };
    let v3_and_below_topics = vec![topic];
    harness.send(3, &AddPartitionsToTxnRequest { v3_and_below_topics, ..Default::default() });
    let error = ErrorCode::CONCURRENT_TRANSACTIONS;
    let sent = harness.reply(Reply::Transaction(vec![Response::Partitions(vec![error])]));
    let Request::Transaction(parts) = sent else { panic!("{sent:?}") };
    let txn::Request::AddPartitions(add) = &parts[0].request else { panic!("{parts:?}") };
    assert_eq!(add.partitions.len(), 1);
    let topics = harness.response::<AddPartitionsToTxnRequest>().results_by_topic_v3_and_below;
    let codes = topics[0].results_by_partition.iter().map(|row| row.partition_error_code);
    assert_eq!(Vec::from_iter(codes), [error; 3]);
}

#[test]
fn no_partition_of_a_wide_deletion_waits_for_the_results_of_others() {
    const PARTITIONS: usize = 20_000;
    let mut harness = Harness::new();
    harness.fixture.register_broker(2);
    let mut request = DeleteRecordsRequest { timeout_ms: 1_000, ..Default::default() };
    let topic = request.topics.push_mut(Default::default());
    (topic.name, topic.partitions) = ("t".into(), vec![Default::default(); PARTITIONS]);
    harness.send(2, &request);
    harness.finish_computations();
    let sent = harness.fixture.requests().into_iter().map(|(_, _, request)| match request {
        Request::Partitions(operations) => operations.len(),
        other => panic!("{other:?}"),
    });
    assert_eq!(sent.sum::<usize>(), PARTITIONS);
    assert!(harness.wait(1).0 > 0);
    harness.fixture.advance(Duration::from_secs(1));
    harness.turn(Handlers::on_time);
    harness.finish_computations();
    let rows = &harness.response::<DeleteRecordsRequest>().topics[0].partitions;
    let timed_out = rows.iter().filter(|it| it.error_code == ErrorCode::REQUEST_TIMED_OUT);
    assert_eq!(timed_out.count(), PARTITIONS);
}

#[test]
fn a_listing_covers_every_led_partition_or_fails() {
    let mut harness = Harness::new();
    let loading = ErrorCode::COORDINATOR_LOAD_IN_PROGRESS;
    for code in [ErrorCode::NOT_COORDINATOR, loading] {
        harness.send(2, &ListTransactionsRequest::default());
        harness.reply(Reply::Transaction(vec![Response::List(Err(code))]));
        assert_eq!(harness.response::<ListTransactionsRequest>().error_code, loading);
    }
    let followed = shard_messages::PartitionKey { topic: Uuid([2; 16]), ..key(0) };
    harness.fixture.set_replicas(followed, &[2, 1]);
    harness.send(2, &ListTransactionsRequest::default());
    assert_eq!(harness.response::<ListTransactionsRequest>().error_code, ErrorCode::NONE);
}

#[test]
fn many_configs_are_described_over_several_turns() {
    for version in [1, 4] {
        let mut harness = Harness::new();
        let resource = |name: &str| DescribeConfigsResource {
            resource_type: metadata::ResourceType::Topic.code(),
            resource_name: name.into(),
            ..Default::default()
        };
        let mut resources = vec![resource("t"), resource("missing")];
        let request = |resources| DescribeConfigsRequest { resources, ..Default::default() };
        harness.send(version, &request(resources.clone()));
        let small = harness.response::<DescribeConfigsRequest>().results;
        assert_eq!((small[0].configs.len(), small[1].configs.len()), (37, 0));

        resources = resources.into_iter().cycle().take(200).collect();
        harness.send(version, &request(resources));
        for _ in 0..6 {
            assert!(harness.fixture.effects.is_empty(), "a turn describes 32 resources");
            harness.fixture.advance(Duration::from_millis(1));
            harness.turn(Handlers::on_time);
        }
        let results = harness.response::<DescribeConfigsRequest>().results;
        assert!(results.iter().eq(small.iter().cycle().take(200)));
    }
}

/// Sends a request whose three slices need no other shard.
fn sliced<R: protocol::Request>(version: i16, request: &R) -> R::Response {
    let mut harness = Harness::new();
    harness.fixture.register_broker(2);
    for name in ["group.version", "share.version", "streams.version"].map(Into::into) {
        let record = protocol::FeatureLevelRecord { name, feature_level: 1, ..Default::default() };
        harness.fixture.replay(record);
    }
    harness.send(version, request);
    for _ in 0..2 {
        assert!(harness.fixture.effects.is_empty(), "{} takes a turn per slice", R::API_KEY);
        harness.fixture.advance(Duration::from_millis(1));
        harness.turn(Handlers::on_time);
    }
    harness.response::<R>()
}

#[test]
fn a_long_list_of_groups_is_served_in_slices_in_every_version() {
    use protocol::{Message as _, Str};
    let ids = Vec::from_iter((0..600).map(|number| Str::from(format!("g{number:03}"))));
    let repeated = [&ids[..], &ids[..10]].concat();
    macro_rules! check {
        ($api:ident from $first:literal, $list:ident: $entries:expr, $results:ident.$id:ident) => {
            for version in protocol::$api::VERSIONS.filter(|it| *it >= $first) {
                let request = protocol::$api { $list: $entries, ..Default::default() };
                let results = sliced(version, &request).$results;
                assert!(results.iter().map(|it| &it.$id).eq(&ids), "{}", stringify!($api));
            }
        };
    }
    macro_rules! groups {
        ($group:path) => {{
            use $group as Group;
            let group = |group_id| Group { group_id, topics: None, ..Default::default() };
            repeated.iter().cloned().map(group).collect()
        }};
    }
    check!(FindCoordinatorRequest from 4, coordinator_keys: ids.clone(), coordinators.key);
    check!(DescribeGroupsRequest from 0, groups: repeated.clone(), groups.group_id);
    check!(DeleteGroupsRequest from 0, groups_names: repeated.clone(), results.group_id);
    check!(ConsumerGroupDescribeRequest from 0, group_ids: repeated.clone(), groups.group_id);
    check!(ShareGroupDescribeRequest from 0, group_ids: repeated.clone(), groups.group_id);
    check!(StreamsGroupDescribeRequest from 0, group_ids: repeated.clone(), groups.group_id);
    check!(
        OffsetFetchRequest from 8,
        groups: groups!(protocol::offset_fetch_request::OffsetFetchRequestGroup), groups.group_id
    );
    use protocol::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
    check!(
        DescribeShareGroupOffsetsRequest from 0,
        groups: groups!(DescribeShareGroupOffsetsRequestGroup), groups.group_id
    );
}

#[test]
fn a_large_response_of_the_controller_is_decoded_on_another_thread() {
    use protocol::{DeleteTopicsRequest, DeleteTopicsResponse};
    for (topics, computations) in [(1, 0), (30_000, 1)] {
        let mut harness = Harness::new();
        harness.send(5, &DeleteTopicsRequest::default());
        let responses = vec![Default::default(); topics];
        let response = DeleteTopicsResponse { responses, ..Default::default() };
        let frame = protocol::encode_response::<DeleteTopicsRequest>(1, 5, &response).unwrap();
        harness.reply(Reply::Quorum(QuorumReply::Api(Ok(frame.into_bytes())).into()));
        for _ in 0..computations {
            let Some(Effect::Compute(work)) = harness.fixture.effects.drain().next() else {
                panic!()
            };
            let io_api::Event::<()>::Computed { token, result } = work.run() else { panic!() };
            harness.turn(|handlers, cx, node| handlers.on_computed(cx, node, token, result));
        }
        assert_eq!(harness.response::<DeleteTopicsRequest>(), response);
    }
}

/// A response that cannot be encoded would close the connection.
#[test]
fn every_api_can_send_a_long_error_in_every_version() {
    use protocol::Message;
    type Encode = fn(i16) -> Result<bytes::Bytes, protocol::EncodeError>;
    macro_rules! defaults {
        ($($message:ty),* $(,)?) => {
            [$((<$message>::NAME, (|it| <$message>::default().to_bytes(it)) as Encode)),*]
        };
    }
    let (defaults, message) = (protocol::every_message!(defaults), "x".repeat(40_000));
    let mut failures = Vec::new();
    for api in APIS.descriptors().into_iter().chain(network::apis::CONTROLLER.iter().copied()) {
        let name = format!("{}Request", api.key);
        let (_, encode) = defaults.iter().find(|it| it.0 == name).expect(&name);
        for version in (0..100).filter(|it| api.key.supports(*it)) {
            let header = protocol::RequestHeader {
                request_api_key: api.key.code(),
                request_api_version: version,
                ..Default::default()
            };
            let header = header.to_bytes(api.key.request_header_version(version)).unwrap();
            let frame = [header, encode(version).expect(&name)].concat();
            let frame = protocol::RequestFrame::decode(frame.into()).unwrap();
            let code = protocol::ErrorCode::INVALID_REQUEST;
            failures.extend(api.error_response(&frame, code, Some(&message)).err());
        }
    }
    assert_eq!(failures, [""; 0]);
}
