//! The memory that delayed requests hold and release under a small budget.

use sim_driver::ClientSocket;

use super::*;

const SMALL_BUDGET: &str = "queued.max.request.bytes=1000000\nsocket.request.max.bytes=1000000\n\
                            replica.lag.time.max.ms=600000\n";

impl Brokers {
    /// Sends a request on each of `count` new connections, without waiting for responses.
    fn park<R: protocol::Request>(
        &mut self,
        node: usize,
        count: usize,
        (version, request): (i16, &R),
    ) -> Vec<ClientSocket> {
        let frame =
            encode_request(7, None, version, request).expect("a valid request").into_bytes();
        let sockets: Vec<_> = (0..count).map(|_| self.fake.connect(node, PORT)).collect();
        self.pause(Duration::from_millis(20));
        sockets.iter().for_each(|socket| self.fake.send(*socket, frame.clone()));
        self.pause(Duration::from_millis(20));
        sockets
    }

    fn gauge(&self, node: usize, name: &str) -> u64 {
        let held = self.fake.held(node).into_iter();
        held.filter(|(_, gauge, _)| *gauge == name).map(|(.., value)| value).sum()
    }
}

/// A leader whose followers are in the ISR and do not fetch.
fn without_followers() -> (Brokers, usize) {
    let (mut world, leader, followers) = Brokers::running(SMALL_BUDGET);
    followers.into_iter().for_each(|node| world.crash_with(node, Crash::Kill));
    (world, leader)
}

fn produce(acks: i16, timeout_ms: i32) -> ProduceRequest {
    let request = client::produce("t", 0, crate::batch(&[&"x".repeat(100_000)]));
    ProduceRequest { acks, timeout_ms, ..request }
}

#[test]
fn producers_that_wait_for_followers_release_their_records() {
    let (mut world, leader) = without_followers();
    world.park(leader, 30, (9, &produce(-1, i32::MAX)));
    let response = world.round_trip(leader, 9, &produce(1, 1_000)).expect("a response");
    let partition = &response.responses[0].partition_responses[0];
    assert_eq!((partition.error_code, partition.base_offset), (ErrorCode::NONE, 31));
    assert_eq!(world.gauge(leader, "requests parked at partitions"), 30);
}

#[test]
fn a_timeout_or_a_disconnect_frees_everything() {
    for (timeout_ms, disconnects) in [(1_000, false), (i32::MAX, true)] {
        let (mut world, leader) = without_followers();
        let delete = DeleteRecordsRequest { timeout_ms, ..client::delete_records("t", 0, 1) };
        let mut sockets = world.park(leader, 3, (9, &produce(-1, timeout_ms)));
        sockets.extend(world.park(leader, 1, (2, &delete)));
        sockets.extend(world.park(leader, 1, (12, &client::fetch("t", 0, 1, timeout_ms))));
        assert_eq!(world.gauge(leader, "requests"), 5);
        if disconnects {
            sockets.into_iter().for_each(|socket| world.fake.close(socket, false));
        }
        world.pause(Duration::from_millis(1_200));
        assert_eq!(world.fake.held(leader), []);
    }
}

#[test]
fn a_timeout_that_expires_while_another_thread_routes_the_request_still_applies() {
    let (mut world, leader, followers) = Brokers::running("replica.lag.time.max.ms=600000\n");
    followers.into_iter().for_each(|node| world.crash_with(node, Crash::Kill));
    let mut delete = DeleteRecordsRequest { timeout_ms: 0, ..client::delete_records("t", 0, 1) };
    let partitions = &mut delete.topics[0].partitions;
    (1..17_000).for_each(|it| partitions.push_mut(Default::default()).partition_index = it);
    world.park(leader, 1, (2, &delete));
    world.pause(Duration::from_millis(1_200));
    assert_eq!(world.fake.held(leader), []);
}

#[test]
fn long_polls_end_early_when_other_consumers_need_their_memory() {
    let (mut world, leader, _) = Brokers::running(SMALL_BUDGET);
    world.park(leader, 500, (12, &client::fetch("t", 0, 1, i32::MAX)));
    let response = world.round_trip(leader, 12, &client::fetch("t", 0, 0, 0)).expect("a response");
    assert_eq!(client::values(&response.responses[0].partitions[0]), ["first"]);
}
