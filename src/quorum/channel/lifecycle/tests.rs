use base::Offset;
use metadata::Provenance;
use protocol::{BrokerHeartbeatResponse, BrokerRegistrationResponse, RegisterBrokerRecord};

use super::*;
use crate::testing::{SHARD, at_ms, config_with, image_of, params, peer_response};

/// A broker whose first registration attempt has ended with this code.
fn after_registration(error_code: ErrorCode) -> BrokerLifecycle {
    let mut broker = BrokerLifecycle::new(&params(), Uuid([1; 16]));
    broker.register(at_ms(0), SHARD, &[], -1, Vec::new());
    assert_eq!(poll(&mut broker, 0), Some(Purpose::RegisterBroker));
    let response = BrokerRegistrationResponse { error_code, broker_epoch: 7, ..Default::default() };
    broker
        .on_registration_response(at_ms(0), peer_response::<BrokerRegistrationRequest>(&response));
    broker
}

fn serving() -> BrokerLifecycle {
    let mut broker = after_registration(ErrorCode::NONE);
    assert!(reply(&mut broker).is_none(), "it is still fenced");
    heartbeat(&mut broker, ErrorCode::NONE, false);
    assert!(matches!(reply(&mut broker), Some(QuorumReply::BrokerReady(Ok(7)))));
    broker
}

fn poll(broker: &mut BrokerLifecycle, ms: u64) -> Option<Purpose> {
    broker.poll(at_ms(ms), None).map(|request| request.into_remote().0)
}

fn heartbeat(broker: &mut BrokerLifecycle, error_code: ErrorCode, should_shut_down: bool) {
    let response = BrokerHeartbeatResponse {
        error_code,
        should_shut_down,
        is_fenced: should_shut_down,
        ..Default::default()
    };
    broker.on_heartbeat_response(at_ms(0), peer_response::<BrokerHeartbeatRequest>(&response));
}

fn reply(broker: &mut BrokerLifecycle) -> Option<QuorumReply> {
    std::iter::from_fn(|| broker.next_event()).find_map(|event| match event {
        LifecycleEvent::Reply(_, reply) => Some(reply),
        _ => None,
    })
}

#[test]
fn registration_backs_off_and_times_out_with_the_last_error() {
    assert_eq!(after_registration(ErrorCode::NOT_CONTROLLER).next_timer(true), Some(at_ms(100)));
    let mut broker = after_registration(ErrorCode::DUPLICATE_BROKER_REGISTRATION);
    assert_eq!(broker.next_timer(true), Some(at_ms(100)));
    assert_eq!(broker.next_timer(false), Some(at_ms(60_000)));
    broker.check_deadline(at_ms(60_000), false, true);
    let Some(QuorumReply::BrokerReady(Err(message))) = reply(&mut broker) else { panic!() };
    assert!(message.contains("DUPLICATE_BROKER_REGISTRATION"), "{message}");
}

fn with_settings(settings: &[(&str, &str)]) -> BrokerLifecycle {
    let params = QuorumParams { config: Arc::new(config_with(settings)), ..params() };
    BrokerLifecycle::new(&params, Uuid([1; 16]))
}

#[test]
fn the_wait_for_a_quorum_is_limited_only_by_an_explicit_timeout() {
    for (settings, deadline) in
        [(&[][..], None), (&[(REGISTRATION_TIMEOUT_KEY, "60000")], Some(at_ms(60_000)))]
    {
        let mut broker = with_settings(settings);
        broker.start(at_ms(0));
        assert_eq!(broker.next_timer(false), deadline);
        broker.register(at_ms(0), SHARD, &[], -1, Vec::new());
        broker.on_registration_response(at_ms(0), Err(PeerError::Disconnected));
        assert_eq!(broker.next_timer(false), deadline);
    }
    let mut broker = after_registration(ErrorCode::DUPLICATE_BROKER_REGISTRATION);
    broker.on_registration_response(at_ms(0), Err(PeerError::TimedOut));
    assert_eq!(broker.next_timer(false), None, "the controller was lost after its rejection");
}

/// The timeouts of five requests that all time out.
fn timeouts_ms(broker: &mut BrokerLifecycle) -> [u128; 5] {
    [(); 5].map(|()| {
        let timeout = broker.poll(at_ms(5_000), None).expect("a request is due").timeout();
        broker.on_heartbeat_response(at_ms(0), Err(PeerError::TimedOut));
        timeout.as_millis()
    })
}

#[test]
fn timeouts_fit_into_the_session_and_grow_only_while_fenced() {
    assert_eq!(timeouts_ms(&mut serving()), [2_000; 5]);
    let mut fenced = after_registration(ErrorCode::NONE);
    assert_eq!(timeouts_ms(&mut fenced), [2_000, 4_000, 8_000, 16_000, 16_000]);
    for (interval, session, timeout) in [("100", "9000", 1_000), ("300", "1200", 400)] {
        let broker = with_settings(&[
            ("broker.heartbeat.interval.ms", interval),
            ("broker.session.timeout.ms", session),
        ]);
        assert_eq!(broker.request_timeout(), Duration::from_millis(timeout));
    }
}

#[test]
fn a_failed_directory_is_reported_at_once() {
    let mut broker = serving();
    assert_eq!(poll(&mut broker, 1), None);
    broker.set_directories(vec![Uuid([3; 16])], Vec::new(), false);
    assert_eq!(poll(&mut broker, 1), Some(Purpose::Heartbeat));
}

/// Sends a heartbeat with metadata up to `offset` in which this broker has `epoch`, and rejects it.
fn reject_epoch(broker: &mut BrokerLifecycle, offset: i64, epoch: Option<i64>) {
    let broker_id = broker.config.node_id.0;
    let record =
        |broker_epoch| RegisterBrokerRecord { broker_id, broker_epoch, ..Default::default() };
    let mut image = image_of(epoch.map(|it| record(it).into()));
    image.set_provenance(Provenance { last_offset: Offset(offset), ..Default::default() });
    broker.poll(at_ms(5_000), Some(&image)).expect("a heartbeat is due");
    heartbeat(broker, ErrorCode::STALE_BROKER_EPOCH, false);
}

#[test]
fn a_stale_epoch_is_final_only_once_the_broker_serves() {
    for epoch in [None, Some(8)] {
        let starting = after_registration(ErrorCode::NONE);
        for (mut broker, next) in [(starting, Some(Purpose::RegisterBroker)), (serving(), None)] {
            reject_epoch(&mut broker, 9, epoch);
            assert_eq!((broker.valid_epoch(), poll(&mut broker, 5_000)), (None, next));
        }
    }
}

#[test]
fn a_rejection_by_another_clusters_controller_is_retried() {
    for (offset, epoch, is_stopping) in [(9, Some(7), false), (6, None, false), (9, Some(7), true)]
    {
        let mut broker = serving();
        if is_stopping {
            broker.shut_down(at_ms(0), SHARD, false);
        }
        reject_epoch(&mut broker, offset, epoch);
        let next = poll(&mut broker, 5_000);
        assert_eq!((broker.valid_epoch(), next), (Some(7), Some(Purpose::Heartbeat)));
    }
    let mut starting = after_registration(ErrorCode::INCONSISTENT_CLUSTER_ID);
    assert_eq!(poll(&mut starting, 100), Some(Purpose::RegisterBroker));
}

#[test]
fn the_node_stops_after_controlled_shutdown_is_approved_or_times_out() {
    for is_approved in [true, false] {
        let (mut broker, image) = (serving(), Image::default());
        broker.on_node_stopping(at_ms(0));
        broker.shut_down(at_ms(0), SHARD, false);
        broker.check_deadline(at_ms(8_999), false, true);
        assert!(!broker.poll_node_stop(at_ms(8_999), &image, true));
        match is_approved {
            true => heartbeat(&mut broker, ErrorCode::NONE, true),
            false => broker.check_deadline(at_ms(9_000), false, true),
        }
        assert!(matches!(reply(&mut broker), Some(QuorumReply::BrokerStopping)));
        let stops = [false, true, true]
            .map(|is_drained| broker.poll_node_stop(at_ms(9_000), &image, is_drained));
        assert_eq!(stops, [false, true, false]);
    }
}
