//! Requests that are sent without waiting for responses.

use super::*;

impl Harness {
    /// An idle connection whose SASL session needs a new login after 85 ms.
    fn idle(offers_streaming: bool) -> Self {
        let mut harness = Self::with_sasl();
        harness.answer_login(ErrorCode::NONE);
        harness.answer_only::<DescribeClusterRequest>(Default::default());
        harness.events();
        harness.peers.peers.get_mut(&PEER).unwrap().versions.offers_streaming = offers_streaming;
        harness
    }

    fn stream(&mut self) -> Option<RequestFrame> {
        let encode = |version, id, _: &str| {
            let frame = encode_request(id, None, version, &DescribeClusterRequest::default());
            Some(frame.unwrap().into_bytes())
        };
        let request = ("stream", ApiKey::DescribeCluster);
        self.peers.try_stream(self.now, PEER, request, TIMEOUT, &mut self.effects, encode);
        self.requests().pop()
    }
}

#[test]
fn a_stream_needs_an_offer() {
    assert!(Harness::idle(false).stream().is_none());
}

#[test]
fn each_request_has_any_number_of_responses_until_another_request_ends_the_stream() {
    let mut harness = Harness::idle(true);
    harness.peers.peers.get_mut(&PEER).unwrap().next_correlation = i32::MAX;
    let requests = [(); 3].map(|()| harness.stream().unwrap());
    harness.send("plain");
    let plain = harness.requests().remove(0);
    assert!(harness.stream().is_none());
    for sequence in [0, 0, 2] {
        harness.receive(&response(&requests[sequence as usize], "a"));
        let Some(PeerEvent::Response { token, response, .. }) = harness.peers.next_event() else {
            panic!("no response")
        };
        assert_eq!((token, response.sequence), ("stream", sequence));
    }
    harness.receive(&response(&plain, "b"));
    assert_eq!((harness.events(), harness.peers.pending(PEER)), (vec!["plain: b".to_owned()], 0));
}

#[test]
fn further_requests_do_not_extend_the_timeout() {
    let mut harness = Harness::idle(true);
    let first = harness.stream().unwrap();
    harness.receive(&response(&first, "a"));
    assert_eq!(harness.peers.next_timer(), None);
    for ms in [10, 20] {
        harness.now = at(ms);
        harness.stream().unwrap();
    }
    harness.peers.on_time(at(10) + TIMEOUT, &mut harness.effects);
    assert_eq!(harness.events(), ["stream: a", "stream: TimedOut", "lost"]);
}

#[test]
fn a_stream_continues_after_a_new_login_on_its_connection() {
    let mut harness = Harness::idle(true);
    let first = harness.stream().unwrap();
    harness.now = at(85);
    assert!(harness.stream().is_none());
    harness.peers.on_time(at(85), &mut harness.effects);
    harness.receive(&response(&first, "a"));
    harness.answer_login(ErrorCode::NONE);
    let held = harness.requests().remove(0);
    harness.receive(&response(&held, "b"));
    assert_eq!(harness.events(), ["stream: a", "stream: b"]);
}

#[test]
fn a_silent_connection_is_replaced_once_and_the_silence_continues() {
    let mut harness = Harness::idle(true);
    assert_eq!(harness.peers.silence(at(0), PEER), None);
    harness.stream().unwrap();
    assert_eq!(harness.peers.silence(at(10), PEER), Some(Duration::ZERO));
    harness.now = at(20);
    harness.peers.replace_silent(at(20), PEER, &mut harness.effects);
    harness.send("next");
    harness.connect();
    harness.handshake(Some((0, 1)));
    harness.answer_login(ErrorCode::NONE);
    harness.peers.replace_silent(at(30), PEER, &mut harness.effects);
    assert_eq!(harness.events(), ["stream: TimedOut", "connected"]);
    assert_eq!(harness.peers.silence(at(40), PEER), Some(Duration::from_millis(30)));
}
