use base::Token;
use protocol::{DescribeQuorumRequest, ErrorCode};

use super::*;
use crate::raft_driver::tests::{elected, sync_withholding_output};
use crate::testing::{NOW, api, at_ms, params, response_body};

fn describe_quorum() -> Event<Message> {
    let body = Request::Quorum(Box::new(api(&DescribeQuorumRequest::default())));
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
    quorum.step(NOW, describe_quorum(), &mut effects);
    assert_eq!(response_code(&mut effects), None);
    release(&mut quorum.driver);
    quorum.poll_driver(NOW, &mut effects);
    assert_eq!(response_code(&mut effects), Some(ErrorCode::NONE));
}

#[test]
fn describe_quorum_times_out_while_nothing_is_committed() {
    let mut quorum = Quorum { driver: elected(), ..Quorum::new(params()) };
    let (mut now, mut effects) = (NOW, Effects::new());
    quorum.step(now, describe_quorum(), &mut effects);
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
    quorum.step(NOW, describe_quorum(), &mut effects);
    assert!(quorum.awaits_commit());
    quorum.deactivate(NOW, &mut effects);
    assert_eq!((response_code(&mut effects), quorum.queue.client_requests()), (None, 1));
}
