//! Incremental fetch sessions across shards.

use base::{Random, SortedMap};
use protocol::FetchResponse;
use protocol::fetch_request::ForgottenTopic;
use protocol::fetch_response::PartitionData;

use super::*;

const PARTITIONS: i32 = 8;
const LONG_POLL_MS: i32 = 60_000;

struct Consumer {
    id: i32,
    epoch: i32,
}

impl Consumer {
    /// A session at the end of partitions that have one record each. The world opens a connection
    /// for each request, and each goes to the same shard while no other is open.
    fn start(seed: u64) -> (World, Self) {
        let mut world = World::new(seed, 4, FaultPlan::fault_free());
        world.create_topic("t", PARTITIONS);
        let all = (0..PARTITIONS).map(|index| (index, append(&mut world, "t", index, &["a"]) + 1));
        let (all, mut consumer) = (all.collect::<Vec<_>>(), Self { id: 0, epoch: 0 });
        consumer.id = consumer.round_trip(&mut world, client::fetch_all("t", &all, 0)).session_id;
        assert_eq!(consumer.round_trip(&mut world, poll(1)).responses, []);
        (world, consumer)
    }

    fn send(&mut self, world: &mut World, request: FetchRequest) -> client::InFlight {
        world.pause();
        let connection = world.connect();
        self.send_on(world, connection, request)
    }

    fn send_on(
        &mut self,
        world: &mut World,
        connection: sim_driver::ClientSocket,
        request: FetchRequest,
    ) -> client::InFlight {
        let request = FetchRequest { session_id: self.id, session_epoch: self.epoch, ..request };
        self.epoch += 1;
        world.send_on(connection, 12, &request)
    }

    fn round_trip(&mut self, world: &mut World, request: FetchRequest) -> FetchResponse {
        let in_flight = self.send(world, request);
        let response = world.finish::<FetchRequest>(12, in_flight);
        assert_eq!(response.error_code, ErrorCode::NONE);
        response
    }
}

fn poll(max_wait_ms: i32) -> FetchRequest {
    client::fetch_all("t", &[], max_wait_ms)
}

/// Leaves a connection open, so that the following ones go to another shard.
fn occupy_next_shard(world: &mut World) {
    world.pause();
    world.connect();
    world.pause();
}

fn rows(response: FetchResponse) -> SortedMap<i32, PartitionData> {
    let rows = response.responses.into_iter().flat_map(|topic| topic.partitions);
    rows.map(|row| (row.partition_index, row)).collect()
}

#[test]
fn an_incremental_response_is_a_full_one_without_the_unchanged_partitions() {
    for seed in 0..4 {
        let ((mut world, mut consumer), mut random) = (Consumer::start(seed), Random::new(seed));
        let mut ends = [1; PARTITIONS as usize];
        let mut offsets: SortedMap<i32, i64> = (0..PARTITIONS).map(|index| (index, 1)).collect();
        let mut known: SortedMap<_, _> = (0..PARTITIONS).map(|index| (index, (1, 0))).collect();
        for step in 0..100 {
            let index = random.below(PARTITIONS as u64) as i32;
            let (end, mut request) = (&mut ends[index as usize], poll(0));
            match random.below(10) {
                0..=2 => *end = append(&mut world, "t", index, &["b"]) + 1,
                3 => world.delete_records("t", index, *end),
                4 if offsets.len() > 1 => {
                    (_, _) = (offsets.remove(&index), known.remove(&index));
                    let (topic, partitions) = ("t".into(), vec![index]);
                    let forgotten = ForgottenTopic { topic, partitions, ..Default::default() };
                    request.forgotten_topics_data.push(forgotten);
                }
                choice => {
                    let offset =
                        if choice == 5 { random.below(*end as u64 + 2) as i64 } else { *end };
                    offsets.insert(index, offset);
                    request = client::fetch("t", index, offset, 0);
                }
            }
            request.max_wait_ms = [0, 10, 10][random.below(3) as usize];
            request.min_bytes = [1, 1, 10_000][random.below(3) as usize];
            let found = rows(consumer.round_trip(&mut world, request));
            let all: Vec<_> = offsets.clone().into_iter().collect();
            let mut expected = rows(world.round_trip(12, &client::fetch_all("t", &all, 0)));
            expected.retain(|index, row| {
                let now = (row.high_watermark, row.log_start_offset);
                let has_changed = known.insert(*index, now) != Some(now);
                has_changed || row.error_code.is_error() || client::bytes(row) > 0
            });
            assert_eq!(found, expected, "seed {seed}, step {step}");
        }
    }
}

#[test]
fn only_the_owner_of_a_changed_partition_is_involved() {
    let (mut world, mut consumer) = Consumer::start(1);
    let (before, start) = (world.sent("Session"), world.now());
    for index in 0..PARTITIONS {
        let waiting = consumer.send(&mut world, poll(LONG_POLL_MS));
        world.pause();
        append(&mut world, "t", index, &["b"]);
        assert_eq!(client::values(&rows(world.finish::<FetchRequest>(12, waiting))[&index]), ["b"]);
        assert_eq!(consumer.round_trip(&mut world, client::fetch("t", index, 2, 10)).responses, []);
    }
    assert!(world.now().since(start) < Duration::from_secs(10));
    // Six partitions are on other shards. Each costs an update, then a notification.
    assert_eq!((world.sent("SessionUpdate"), world.sent("Session") - before), (6, 6));
    consumer.epoch = -1;
    consumer.round_trip(&mut world, poll(0));
    assert_eq!(world.sent("CloseSession"), 3);
}

#[test]
fn a_fetch_at_the_end_of_the_last_records_wakes_only_its_own_shard() {
    let (mut world, mut consumer) = Consumer::start(1);
    let connection = world.connect();
    let mut pending = consumer.send_on(&mut world, connection, poll(LONG_POLL_MS));
    let mut turns = Vec::new();
    for index in 0..PARTITIONS {
        append(&mut world, "t", index, &["b"]);
        world.receive::<FetchRequest>(12, &pending);
        world.pause();
        let before = world.core_turns();
        pending = consumer.send_on(&mut world, connection, client::fetch("t", index, 2, 500));
        world.pause_for(Duration::from_millis(1));
        turns.push(world.core_turns() - before);
    }
    assert_eq!(turns, [1; PARTITIONS as usize]);
}

#[test]
fn records_that_arrive_between_two_fetches_need_no_request_unless_more_have_followed() {
    let (mut world, mut consumer) = Consumer::start(1);
    for (values, requests) in [(&["b"][..], 0), (&["c", "d"], 1)] {
        let index = PARTITIONS - 1 - requests as i32;
        values.iter().for_each(|value| _ = append(&mut world, "t", index, &[value]));
        let before = world.sent("Session");
        let found = rows(consumer.round_trip(&mut world, poll(LONG_POLL_MS)));
        assert_eq!(client::values(&found[&index]), values);
        assert_eq!(world.sent("Session") - before, 2 * requests);
        consumer.round_trip(&mut world, client::fetch("t", index, 1 + values.len() as i64, 10));
    }
}

#[test]
fn a_record_that_crosses_the_next_fetch_is_delivered_at_once() {
    for seed in 0..4 {
        let ((mut world, mut consumer), mut random) = (Consumer::start(seed), Random::new(seed));
        let (reader, writer) = (world.connect(), world.connect());
        let (mut ends, mut position) = ([1; PARTITIONS as usize], (0, 1));
        for step in 0..300 {
            let index = step / 40;
            let end = &mut ends[index as usize];
            let fetch = client::fetch_all("t", &[position], LONG_POLL_MS);
            let (produce, start) = (client::produce("t", index, batch(&["b"])), world.now());
            let gap = Duration::from_micros(random.below(300));
            let (fetched, written) = if random.chance(50) {
                let fetched = consumer.send_on(&mut world, reader, fetch);
                world.pause_for(gap);
                (fetched, world.send_on(writer, 9, &produce))
            } else {
                let written = world.send_on(writer, 9, &produce);
                world.pause_for(gap);
                (consumer.send_on(&mut world, reader, fetch), written)
            };
            let found = rows(world.receive::<FetchRequest>(12, &fetched));
            assert_eq!(client::values(&found[&index]), ["b"]);
            assert!(world.now().since(start) < Duration::from_millis(5), "{seed}, {step}");
            world.receive::<protocol::ProduceRequest>(9, &written);
            *end += 1;
            position = (index, *end);
        }
    }
}

#[test]
fn a_session_waits_for_the_minimum_bytes_of_all_owners() {
    let (mut world, mut consumer) = Consumer::start(2);
    let (min_bytes, start) = (4 * batch(&["b"]).len() as i32, world.now());
    let waiting = consumer.send(&mut world, FetchRequest { min_bytes, ..poll(LONG_POLL_MS) });
    for index in [0, 1, 1, 0] {
        append(&mut world, "t", index, &["b"]);
    }
    let found = rows(world.finish::<FetchRequest>(12, waiting));
    assert_eq!(found.values().flat_map(client::values).count(), 4);
    assert!(world.now().since(start) < Duration::from_secs(10));
}

#[test]
fn partitions_that_exceed_the_byte_limit_take_turns() {
    let (mut world, mut consumer) = Consumer::start(3);
    for index in 0..PARTITIONS {
        append(&mut world, "t", index, &["b"]);
    }
    for turn in 0..2 * PARTITIONS {
        let mut found =
            rows(consumer.round_trip(&mut world, FetchRequest { max_bytes: 1, ..poll(10) }));
        found.retain(|_, row| client::bytes(row) > 0);
        assert_eq!(found.into_keys().collect::<Vec<_>>(), [turn % PARTITIONS]);
    }
}

#[test]
fn a_session_follows_a_topic_name_through_deletion_and_recreation() {
    let (mut world, mut consumer) = Consumer::start(4);
    world.delete_topic("t");
    for _ in 0..2 {
        let errors =
            rows(consumer.round_trip(&mut world, poll(10))).into_values().map(|it| it.error_code);
        assert!(errors.eq([ErrorCode::UNKNOWN_TOPIC_OR_PARTITION; PARTITIONS as usize]));
    }
    world.create_topic("t", PARTITIONS);
    for value in ["c", "d"] {
        append(&mut world, "t", 5, &[value]);
    }
    assert_eq!(client::values(&rows(consumer.round_trip(&mut world, poll(10)))[&5]), ["d"]);
}

#[test]
fn only_the_session_of_a_follower_ends_with_its_connection() {
    let (mut world, _) = Consumer::start(5);
    for (replica_id, expected) in
        [(-1, ErrorCode::NONE), (2, ErrorCode::FETCH_SESSION_ID_NOT_FOUND)]
    {
        let mut consumer = Consumer { id: 0, epoch: 0 };
        let request = FetchRequest { replica_id, ..client::fetch("t", 0, 1, 0) };
        consumer.id = consumer.round_trip(&mut world, request.clone()).session_id;
        assert_ne!(consumer.id, 0);
        let in_flight = consumer.send(&mut world, request);
        assert_eq!(world.finish::<FetchRequest>(12, in_flight).error_code, expected);
    }
}

#[test]
fn a_waiting_request_fails_once_another_has_continued_its_session() {
    let mut world = World::new(6, 1, FaultPlan::fault_free());
    world.create_topic("t", 1);
    let mut consumer = Consumer { id: 0, epoch: 0 };
    consumer.id = consumer.round_trip(&mut world, client::fetch("t", 0, 0, 0)).session_id;
    let [old, new] = [1_000, LONG_POLL_MS].map(|ms| consumer.send(&mut world, poll(ms)));
    let error = world.finish::<FetchRequest>(12, old).error_code;
    assert_eq!(error, ErrorCode::INVALID_FETCH_SESSION_EPOCH);
    append(&mut world, "t", 0, &["a"]);
    assert_eq!(client::values(&rows(world.finish::<FetchRequest>(12, new))[&0]), ["a"]);
}

#[test]
fn a_session_continues_on_the_connections_of_other_shards() {
    let (mut world, mut consumer) = Consumer::start(7);
    for index in 0..4 {
        occupy_next_shard(&mut world);
        let stale = FetchRequest { session_id: consumer.id, session_epoch: 99, ..poll(0) };
        assert_eq!(world.round_trip(12, &stale).error_code, ErrorCode::INVALID_FETCH_SESSION_EPOCH);
        assert_eq!(consumer.round_trip(&mut world, poll(0)).responses, []);
        let waiting = consumer.send(&mut world, poll(LONG_POLL_MS));
        append(&mut world, "t", index, &["b"]);
        let found = rows(world.finish::<FetchRequest>(12, waiting));
        assert_eq!((found.len(), client::values(&found[&index])), (1, vec!["b".to_owned()]));
        assert_eq!(consumer.round_trip(&mut world, client::fetch("t", index, 2, 0)).responses, []);
    }
    assert_eq!(world.sent("TakeSession"), 4 * 2, "only the shard that has the session is asked");
}

#[test]
fn a_session_is_ended_from_the_connection_of_another_shard() {
    let (mut world, mut consumer) = Consumer::start(8);
    occupy_next_shard(&mut world);
    world.round_trip(12, &FetchRequest { session_id: consumer.id, ..poll(0) });
    assert_eq!(world.sent("EndSession"), 1);
    let in_flight = consumer.send(&mut world, poll(0));
    let error = world.finish::<FetchRequest>(12, in_flight).error_code;
    assert_eq!(error, ErrorCode::FETCH_SESSION_ID_NOT_FOUND);
}

#[test]
fn only_the_first_batch_of_a_response_exceeds_the_limit_of_its_partition() {
    let (mut world, mut consumer) = Consumer::start(9);
    let all: Vec<_> = (0..PARTITIONS).map(|index| (index, 0)).collect();
    let mut request = client::fetch_all("t", &all, 0);
    request.topics[0].partitions.iter_mut().for_each(|it| it.partition_max_bytes = 1);
    let served = |response| {
        let rows = rows(response).into_iter().filter(|(_, row)| client::bytes(row) > 0);
        rows.map(|(index, _)| index).collect::<Vec<_>>()
    };
    assert_eq!(served(world.round_trip(12, &request)), [0]);
    assert_eq!(served(consumer.round_trip(&mut world, request)), [0]);
    for index in 1..PARTITIONS {
        assert_eq!(served(consumer.round_trip(&mut world, poll(0))), [index]);
    }
}

/// The codes are those of Kafka 4.4.0.
#[test]
fn a_session_with_topic_ids_reports_deletion_and_recreation() {
    let mut world = World::new(10, 2, FaultPlan::fault_free());
    world.create_topic("t", 2);
    let mut request = client::fetch_all("", &[(0, 0), (1, 0)], 0);
    request.topics[0].topic_id = world.image().topic_id("t").expect("the topic exists");
    let session_id =
        world.round_trip(16, &FetchRequest { session_epoch: 0, ..request.clone() }).session_id;
    let errors = |world: &mut World, request: &FetchRequest| {
        world.pause();
        rows(world.round_trip(16, request))
            .into_values()
            .map(|it| it.error_code)
            .collect::<Vec<_>>()
    };
    let next =
        |session_epoch| FetchRequest { session_id, session_epoch, topics: vec![], ..poll(0) };
    let unknown = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION;
    assert_eq!(errors(&mut world, &next(1)), []);
    world.delete_topic("t");
    assert_eq!(errors(&mut world, &next(2)), [unknown; 2]);
    world.create_topic("t", 1);
    append(&mut world, "t", 0, &["a"]);
    assert_eq!(errors(&mut world, &next(3)), [ErrorCode::INCONSISTENT_TOPIC_ID, unknown]);
    assert_eq!(errors(&mut world, &request), [ErrorCode::UNKNOWN_TOPIC_ID; 2]);
}

#[test]
fn an_error_delays_only_a_response_that_gives_the_consumer_no_progress() {
    let mut world = World::new(12, 2, FaultPlan::fault_free());
    world.create_topic("t", 1);
    append(&mut world, "t", 0, &["a"]);
    let known = world.image().topic_id("t").expect("the topic exists");
    for (topic_id, error) in [
        (base::Uuid([7; 16]), ErrorCode::UNKNOWN_TOPIC_ID),
        (known, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
    ] {
        // The healthy partition has a record, is at its end, or is out of range.
        for (offset, is_delayed) in [(0, false), (1, true), (9, false)] {
            let mut request = client::fetch_all("", &[(0, offset)], 0);
            request.topics.extend(client::fetch_all("", &[(1, 0)], 0).topics);
            (request.topics[0].topic_id, request.topics[1].topic_id) = (known, topic_id);
            let start = world.now();
            let response = world.round_trip(16, &request);
            let mut rows = response.responses.iter().flat_map(|it| &it.partitions);
            assert!(rows.any(|it| it.error_code == error), "{response:?}");
            let is_late = world.now() >= start + base::Duration::from_millis(25);
            assert_eq!(is_late, is_delayed, "{error:?} beside offset {offset}");
        }
    }
}

/// The code is that of Kafka 4.4.0.
#[test]
fn a_session_that_continues_in_a_version_without_diverging_epochs_gets_an_error() {
    let mut world = World::new(11, 4, FaultPlan::fault_free());
    world.create_topic("t", 1);
    // The fake quorum assigns the first leader epoch at a restart.
    world.stop();
    world.start();
    append(&mut world, "t", 0, &["a"]);
    let mut consumer = Consumer { id: 0, epoch: 0 };
    consumer.id = consumer.round_trip(&mut world, client::fetch("t", 0, 1, 0)).session_id;
    let mut request = client::fetch("t", 0, 5, 0);
    request.topics[0].partitions[0].last_fetched_epoch = 0;
    assert_eq!(rows(consumer.round_trip(&mut world, request))[&0].diverging_epoch.end_offset, 1);
    let next = FetchRequest { session_id: consumer.id, session_epoch: consumer.epoch, ..poll(0) };
    world.pause();
    assert_eq!(world.round_trip(11, &next).error_code, ErrorCode::UNSUPPORTED_VERSION);
}
