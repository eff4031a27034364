//! Requests that are too large for a shard's turn.

use super::*;

#[test]
fn a_large_subscription_is_read_on_a_helper_thread_also_when_a_timer_starts_the_generation() {
    let mut world = world();
    let mut request = join_request("g", "", None);
    request.protocols[0].metadata = vec![0; 100_000].into();
    let ticket = world.send(3, GroupRequest::Join(request));
    assert_eq!(world.large_steps, 2, "the creation of the group and its commit");
    world.advance_ms(3_000);
    assert_eq!((join_code(&world.responses[&ticket]), world.large_steps), (NONE, 3));
}

#[test]
fn a_large_read_that_waits_for_a_helper_thread_fails_at_an_unload() {
    let mut world = world();
    let groups = vec!["g".into(); 10_000];
    let request = GroupRequest::Describe(DescribeGroupsRequest { groups, ..Default::default() });
    let (client_id, client_host) = Default::default();
    let envelope = GroupEnvelope { client_id, client_host, version: 5, frame_bytes: 0, request };
    let expected = envelope.error_reply(ErrorCode::NOT_COORDINATOR);
    world.coordinator.handle(world.now(), envelope, base::Token::from_bits(1));
    assert!(world.coordinator.has_large_steps());
    world.coordinator.unload(world.now());
    world.pump();
    assert_eq!(world.responses[&1], expected);
}
