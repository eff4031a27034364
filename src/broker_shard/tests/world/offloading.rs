//! Another thread decodes, sorts and encodes what has too many elements for one turn.

use base::Uuid;
use protocol::client_quota_record::EntityData;
use protocol::produce_request::PartitionProduceData;
use protocol::{
    AccessControlEntryRecord, ClientQuotaRecord, DescribeAclsRequest, DescribeClientQuotasRequest,
    ErrorCode, MetadataRequest, OffsetCommitRequest, OffsetFetchRequest, ProduceRequest, Str,
};
use sim_driver::{Delay, FaultPlan};

use crate::client::{self, World};
use crate::coordinators::committed;
use crate::{append, batch, fetched};

const ELEMENTS: i32 = 17_000;

/// A computation takes 2 ms.
fn world() -> World {
    let faults = FaultPlan { mesh_delay: Delay::us(2_000, 2_000), ..FaultPlan::fault_free() };
    let mut world = World::new(1, 1, faults);
    world.create_topic("t", 1);
    world.create_topic("__consumer_offsets", 1);
    assert_eq!((append(&mut world, "t", 0, &["first"]), committed(&mut world, 0)), (0, None));
    assert_eq!(computations(&mut world), 0, "small requests stay on the shard");
    world
}

/// Since the last call.
fn computations(world: &mut World) -> usize {
    world.take_turns().iter().map(|turn| turn.computations).sum()
}

/// Only its first and its last entry name a partition that exists.
fn wide_produce(acks: i16) -> ProduceRequest {
    let mut request = ProduceRequest { acks, ..client::produce("t", 0, batch(&["start"])) };
    let partitions = &mut request.topic_data[0].partition_data;
    let start = partitions[0].clone();
    partitions.extend((1..ELEMENTS).map(|index| PartitionProduceData { index, ..start.clone() }));
    partitions.append(&mut client::produce("t", 0, batch(&["end"])).topic_data[0].partition_data);
    request
}

#[test]
fn a_wide_produce_runs_in_pieces_and_is_not_overtaken() {
    let mut world = world();
    let socket = world.connect();
    let wide = world.send_on(socket, 9, &wide_produce(1));
    world.send_on(socket, 9, &client::produce("t", 0, batch(&["next"])));
    let [topic] = &world.receive::<ProduceRequest>(9, &wide).responses[..] else { panic!() };
    let rows = &topic.partition_responses;
    assert!(rows.iter().map(|it| it.index).eq((0..ELEMENTS).chain([0])));
    let written = rows.iter().filter(|it| it.error_code != ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
    assert_eq!(Vec::from_iter(written.map(|it| it.base_offset)), [1, 2]);
    assert_eq!(computations(&mut world), 5, "decoding, three pieces, encoding");
    world.pause();
    assert_eq!(fetched(&mut world, "t", 0, 0), ["first", "start", "end", "next"]);
}

#[test]
fn writes_continue_after_a_disconnect_and_all_memory_returns() {
    let mut world = world();
    let mut commit = OffsetCommitRequest { group_id: "0".into(), ..Default::default() };
    let topic = commit.topics.push_mut(Default::default());
    topic.name = "t".into();
    (0..ELEMENTS).for_each(|it| topic.partitions.push_mut(Default::default()).partition_index = it);
    let topics = Some(vec![client::named("t"); ELEMENTS as usize]);
    let produce = world.send(9, &wide_produce(0));
    world.hang_up(produce);
    let commit = world.send(8, &commit);
    world.hang_up(commit);
    let metadata = world.send(12, &MetadataRequest { topics, ..Default::default() });
    world.hang_up(metadata);
    (0..50).for_each(|_| world.pause());
    assert_eq!(world.held(), [""; 0]);
    assert_eq!(fetched(&mut world, "t", 0, 0), ["first", "start", "end"]);
    assert_eq!(committed(&mut world, 0), Some(0));
}

#[test]
fn no_step_of_a_large_offset_fetch_runs_on_the_shard() {
    let mut world = world();
    let mut fetch = OffsetFetchRequest { group_id: "g".into(), ..Default::default() };
    let topic = fetch.topics.insert(Vec::new()).push_mut(Default::default());
    let repeated = (0..2 * ELEMENTS).map(|it| it % ELEMENTS);
    (topic.name, topic.partition_indexes) = ("t".into(), repeated.collect());
    let response = world.round_trip(7, &fetch);
    assert!(response.topics[0].partitions.iter().map(|it| it.partition_index).eq(0..ELEMENTS));
    assert_eq!(computations(&mut world), 5, "decoding, sorting, reading, building and encoding");
}

#[test]
fn a_wide_fetch_is_decoded_and_encoded_on_another_thread() {
    let mut world = world();
    let from = Vec::from_iter((0..ELEMENTS).rev().map(|index| (index, 0)));
    // It is decoded, freed, truncated and encoded. An old version is converted before that.
    for (version, expected) in [(12, 4), (10, 5)] {
        let response = world.round_trip(version, &client::fetch_all("t", &from, 0));
        let rows = &response.responses[0].partitions;
        assert!(rows.iter().map(|it| it.partition_index).eq((0..ELEMENTS).rev()));
        let (known, unknown) = rows.split_last().expect("a row");
        assert!(unknown.iter().all(|it| it.error_code == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION));
        assert_eq!(client::values(known), ["first"]);
        assert_eq!(computations(&mut world), expected, "version {version}");
    }
    assert_eq!(world.held(), [""; 0]);
}

#[test]
fn the_results_of_a_wide_query_keep_their_order() {
    let mut world = world();
    let mut request = client::list_offsets("t", 0, -1);
    let indexes = || (0..2 * ELEMENTS).chain([0]);
    let mut first = request.topics[0].clone();
    first.partitions = vec![first.partitions[0].clone(); indexes().count()];
    first.partitions.iter_mut().zip(indexes()).for_each(|(it, index)| it.partition_index = index);
    request.topics.insert(0, first);
    let response = world.round_trip(7, &request);
    let [first, second] = &response.topics[..] else { panic!("two topics") };
    let rows = first.partitions.iter().chain(&second.partitions);
    let expected = indexes().chain([0]).map(|index| (index, if index == 0 { 1 } else { -1 }));
    assert!(rows.map(|it| (it.partition_index, it.offset)).eq(expected));
    assert_eq!(world.held(), [""; 0]);
}

#[test]
fn a_wide_query_is_routed_on_another_thread_and_again_if_a_topic_changes_meanwhile() {
    let mut world = world();
    let mut create = protocol::CreateTopicsRequest::default();
    let topic = create.topics.push_mut(Default::default());
    (topic.name, topic.num_partitions, topic.replication_factor) = ("new".into(), 1, 1);
    let (small, socket) = (client::list_offsets("new", 0, -1), world.connect());
    let mut request = small.clone();
    let partitions = &mut request.topics[0].partitions;
    *partitions = vec![partitions[0].clone(); ELEMENTS as usize];
    world.send(7, &create);
    world.run_ticks(10, |_| ());
    let wide = world.send(7, &request);
    let mut started = 0;
    // The first computation decodes the request.
    while started < 2 {
        world.run_ticks(1, |_| ());
        started += computations(&mut world);
    }
    let small = world.send_on(socket, 7, &small);
    let is_unknown = [small, wide].map(|it| {
        let response = world.finish::<protocol::ListOffsetsRequest>(7, it);
        response.topics[0].partitions[0].error_code == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
    });
    assert_eq!(is_unknown, [true, false]);
}

#[test]
fn long_lists_of_acls_and_quotas_are_built_on_another_thread() {
    let settings = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n\
                    super.users=User:ANONYMOUS\n";
    let mut world = World::with_settings(1, FaultPlan::fault_free(), &["/data"], settings);
    for index in 0..4_200_u16 {
        let name = Str::from(format!("User:{}", index / 2));
        world.replay(AccessControlEntryRecord {
            id: Uuid((u128::from(index) + 1).to_le_bytes()),
            resource_type: 2,
            resource_name: name.clone(),
            pattern_type: 3,
            principal: name,
            host: "*".into(),
            operation: 3 + (index % 2) as i8,
            permission_type: 3,
            ..Default::default()
        });
        let entity_name = Some(index.to_string().into());
        let entity =
            vec![EntityData { entity_type: "user".into(), entity_name, ..Default::default() }];
        let key = "producer_byte_rate".into();
        world.replay(ClientQuotaRecord { entity, key, value: 1e6, ..Default::default() });
    }
    world.publish(protocol::NoOpRecord::default());
    let any = DescribeAclsRequest {
        resource_type_filter: 1,
        resource_name_filter: None,
        pattern_type_filter: 1,
        principal_filter: None,
        host_filter: None,
        operation: 1,
        permission_type: 1,
        ..Default::default()
    };
    let resources = world.round_trip(3, &any).resources;
    assert_eq!(Vec::from_iter(resources.iter().map(|it| it.acls.len())), [2; 2_100]);
    assert_eq!(computations(&mut world), 1);
    let entries = world.round_trip(1, &DescribeClientQuotasRequest::default()).entries;
    assert_eq!((entries.map(|it| it.len()), computations(&mut world)), (Some(4_200), 1));
}

#[test]
fn a_query_with_more_parts_than_a_message_holds_gets_every_result() {
    let mut world = world();
    let mut request = client::list_offsets("t", 0, -1);
    let (partitions, timestamps) = (&mut request.topics[0].partitions, [-1, -2, -2]);
    *partitions = vec![partitions[0].clone(); 70_000];
    partitions.iter_mut().zip(timestamps.iter().cycle()).for_each(|(it, at)| it.timestamp = *at);
    let response = world.round_trip(7, &request);
    let offsets = response.topics[0].partitions.iter().map(|it| it.offset);
    assert!(offsets.eq([1, 0, 0].into_iter().cycle().take(70_000)));
    assert_eq!(world.held(), [""; 0]);
}

#[test]
fn a_wide_fetch_reads_a_repeated_partition_once_from_its_last_position() {
    let mut world = world();
    let mut from = vec![(0, 1); ELEMENTS as usize];
    from.extend([(1, 0), (0, 0)]);
    let response = world.round_trip(12, &client::fetch_all("t", &from, 0));
    let [known, unknown] = &response.responses[0].partitions[..] else { panic!("two rows") };
    assert_eq!((client::values(known), unknown.partition_index), (vec!["first".to_owned()], 1));
}

#[test]
fn a_large_request_is_refused_on_another_thread() {
    let mut world = world();
    let from = Vec::from_iter((0..ELEMENTS).map(|index| (index, 0)));
    let mut request = client::fetch_all("t", &from, 0);
    (request.session_id, request.session_epoch) = (7, 1);
    assert_eq!(world.round_trip(12, &request).error_code, ErrorCode::FETCH_SESSION_ID_NOT_FOUND);
    assert_eq!(computations(&mut world), 3, "decoding, refusing and freeing");
    assert_eq!(world.held(), [""; 0]);
}
