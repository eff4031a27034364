use base::Token;
use protocol::{DescribeQuorumRequest, ErrorCode};

use super::*;
use crate::raft_driver::tests::{elected, elected_for_appends, sync_withholding_output};
use crate::testing::{NOW, api, at_ms, params, response_body};

fn request_event(request: &impl protocol::Request) -> Event<Message> {
    let body = Request::Quorum(Box::new(api(request)));
    Event::Mesh { from: ShardId(0), message: Message::Request { id: Token::NONE, body } }
}

fn response_code(effects: &mut Effects<Message>) -> Option<ErrorCode> {
    effects.drain().find_map(|effect| {
        let Effect::Mesh { message: Message::Reply { body, .. }, .. } = effect else { return None };
        let Reply::Quorum(reply) = body else { panic!("{body:?}") };
        let QuorumReply::Api(frame) = *reply else { panic!("{reply:?}") };
        Some(response_body::<DescribeQuorumRequest>(frame).error_code)
    })
}

/// Raft withholds its outputs while `quorum-state` is being written.
#[test]
fn a_response_waits_until_raft_outputs_the_high_watermark() {
    let mut quorum = Quorum { driver: elected(), ..Quorum::new(params()) };
    let release = sync_withholding_output(&mut quorum.driver);
    let mut effects = Effects::new();
    quorum.step(NOW, request_event(&DescribeQuorumRequest::default()), &mut effects);
    assert_eq!(response_code(&mut effects), None);
    release(&mut quorum.driver);
    quorum.poll_driver(NOW, &mut effects);
    assert_eq!(response_code(&mut effects), Some(ErrorCode::NONE));
}

#[test]
fn describe_quorum_times_out_while_nothing_is_committed() {
    let mut quorum = Quorum { driver: elected(), ..Quorum::new(params()) };
    let (mut now, mut effects) = (NOW, Effects::new());
    quorum.step(now, request_event(&DescribeQuorumRequest::default()), &mut effects);
    assert_eq!(response_code(&mut effects), None);
    while effects.is_empty() {
        now.mono = quorum.queue.end_of_turn(now.mono, quorum.awaits_commit()).unwrap();
        quorum.expire_requests(now, &mut effects);
    }
    assert_eq!(now.mono, at_ms(30_000));
    assert_eq!(response_code(&mut effects), Some(ErrorCode::REQUEST_TIMED_OUT));
}

#[test]
fn an_uncommitted_request_is_queued_again_when_leadership_ends() {
    let mut quorum = Quorum { driver: elected(), ..Quorum::new(params()) };
    let mut effects = Effects::new();
    quorum.step(NOW, request_event(&DescribeQuorumRequest::default()), &mut effects);
    assert!(quorum.awaits_commit());
    quorum.deactivate(NOW, &mut effects);
    assert_eq!((response_code(&mut effects), quorum.queue.client_requests()), (None, 1));
}

fn set_quotas(users: usize) -> Event<Message> {
    use protocol::alter_client_quotas_request::{EntityData, EntryData, OpData};
    let entry = |user: usize| {
        let (entity_type, entity_name) = ("user".into(), Some(user.to_string().into()));
        let entity = vec![EntityData { entity_type, entity_name, ..Default::default() }];
        let op = OpData { key: "producer_byte_rate".into(), value: 1.0, ..Default::default() };
        EntryData { entity, ops: vec![op], ..Default::default() }
    };
    let entries = (0..users).map(entry).collect();
    request_event(&protocol::AlterClientQuotasRequest { entries, ..Default::default() })
}

#[test]
fn a_large_write_is_appended_in_a_later_turn_and_before_any_other_decision() {
    let mut quorum = Quorum { driver: elected_for_appends(), ..Quorum::new(params()) };
    let mut effects = Effects::new();
    quorum.step(NOW, set_quotas(2_000), &mut effects);
    let before = quorum.driver.raft().end_offset();
    quorum.step(NOW, set_quotas(3), &mut effects);
    // Two slices of the decision, two of the audit log, of which the first also encodes the
    // response, and two of records, with five pauses.
    for _ in 0..11 {
        assert_eq!(quorum.driver.raft().end_offset(), before);
        assert_eq!(quorum.driver.timeline().applied().quotas().len(), 0);
        assert_eq!(
            quorum.active.as_ref().and_then(|it| it.next_timer(&quorum.driver)),
            Some(Instant::ZERO)
        );
        quorum.step(NOW, Event::WakeUp, &mut effects);
    }
    assert_eq!(quorum.driver.timeline().applied().quotas().len(), 2_000);
    assert_eq!(quorum.driver.raft().end_offset(), before.plus(2_000), "the second is a no-op");
    let provenance = quorum.driver.timeline().applied().provenance();
    assert_eq!(provenance.last_offset, before.plus(1_999));
}

#[test]
fn a_large_request_without_records_is_decided_and_encoded_in_later_turns() {
    let mut quorum = Quorum { driver: elected_for_appends(), ..Quorum::new(params()) };
    let (mut effects, mut turns) = (Effects::new(), Vec::new());
    for users in [2_000, 2_000, 3] {
        quorum.step(NOW, set_quotas(users), &mut effects);
        let count = turns.push_mut(0);
        while quorum.active.as_ref().is_some_and(ActiveController::has_staged) {
            quorum.step(NOW, Event::WakeUp, &mut effects);
            *count += 1;
        }
    }
    assert_eq!(turns, [11, 8, 0]);
}

#[test]
fn many_reassignments_are_decided_in_slices() {
    let mut quorum = Quorum { driver: elected_for_appends(), ..Quorum::new(params()) };
    let mut request = protocol::AlterPartitionReassignmentsRequest::default();
    request.topics.push_mut(Default::default()).partitions = vec![Default::default(); 3_000];
    let (mut effects, mut turns) = (Effects::new(), 0);
    quorum.step(NOW, request_event(&request), &mut effects);
    while quorum.active.as_ref().is_some_and(ActiveController::has_staged) {
        quorum.step(NOW, Event::WakeUp, &mut effects);
        turns += 1;
    }
    assert_eq!(turns, 10, "three slices, the response and the append, each after a pause");
}

#[test]
fn a_write_that_awaits_its_turn_is_queued_again_when_leadership_ends() {
    let mut quorum = Quorum { driver: elected(), ..Quorum::new(params()) };
    let mut effects = Effects::new();
    quorum.step(NOW, set_quotas(2_000), &mut effects);
    assert!(quorum.awaits_commit());
    quorum.deactivate(NOW, &mut effects);
    assert_eq!(quorum.queue.client_requests(), 1);
}
