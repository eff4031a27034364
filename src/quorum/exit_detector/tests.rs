use io_api::{Effect, IoError};
use protocol::RegisterBrokerRecord;
use protocol::register_broker_record::BrokerEndpoint;

use super::*;
use crate::testing::{at_ms, config, image_of};

const BROKER: NodeId = NodeId(2);
const EPOCH: i64 = 7;
const SOCKET: SocketId = SocketId(Token::from_bits(1));
const REFUSED: Option<IoErrorKind> = Some(IoErrorKind::Refused);

fn image() -> Image {
    let endpoint = |(name, port): (&str, u16)| BrokerEndpoint {
        name: name.into(),
        port,
        ..Default::default()
    };
    let record = RegisterBrokerRecord {
        broker_id: BROKER.0,
        broker_epoch: EPOCH,
        fenced: false,
        end_points: [("EXTERNAL", 1), ("PLAINTEXT", 2)].map(endpoint).into(),
        ..Default::default()
    };
    image_of([record.into()])
}

fn standby() -> ExitDetector {
    let mut detector = ExitDetector::new(&config());
    detector.update(&image());
    detector
}

/// Completes the probe that is due, and returns its port.
fn probe(detector: &mut ExitDetector, ms: u64, error: Option<IoErrorKind>) -> u16 {
    let mut effects = Effects::default();
    detector.probe(at_ms(ms), &mut effects);
    let [Effect::Socket(SocketEffect::Connect { token, to, .. })] = effects.as_slice() else {
        panic!("{effects:?}")
    };
    let failed =
        |kind| Err(IoError { kind, action: "", subject: String::new(), cause: String::new() });
    let (result, mut closes) = (error.map_or(Ok(SOCKET), failed), Effects::default());
    detector.on_probed(at_ms(ms), *token, result, &mut closes);
    assert_eq!(closes.is_empty(), error.is_some());
    to.port
}

fn disconnect(detector: &mut ExitDetector, ms: u64) {
    detector.on_contact(at_ms(ms), Contact::Heartbeat(BROKER, EPOCH), Some(SOCKET));
    detector.on_closed(at_ms(ms), SOCKET);
}

#[test]
fn only_a_refusal_by_a_verified_listener_is_evidence() {
    let detector = &mut standby();
    disconnect(detector, 0);
    assert_eq!(probe(detector, 0, REFUSED), 2);
    assert_eq!(probe(detector, 20, None), 1);
    assert_eq!(probe(detector, 60, Some(IoErrorKind::Connection)), 1);
    assert_eq!(detector.pop_exited(at_ms(1_000)), None);
    probe(detector, 1_000, REFUSED);
    assert_eq!(detector.next_timer(false), None);
    assert_eq!(detector.pop_exited(at_ms(1_000)), Some((BROKER, EPOCH)));
    assert_eq!(detector.next_timer(true), None);
}

#[test]
fn disproved_evidence_is_ignored_until_it_stops_recurring() {
    let detector = &mut standby();
    probe(detector, 0, None);
    for (ms, expected) in [(0, Some(at_ms(150))), (500_000, None), (1_000_000, None)] {
        disconnect(detector, ms);
        probe(detector, ms, REFUSED);
        assert_eq!(detector.next_timer(true), expected);
        detector.on_contact(at_ms(ms), Contact::Heartbeat(BROKER, EPOCH), Some(SOCKET));
    }
    disconnect(detector, 1_600_000);
    probe(detector, 1_600_000, REFUSED);
    assert_eq!(detector.next_timer(true), Some(at_ms(1_600_150)));
}

#[test]
fn after_an_election_a_successor_counts_only_against_the_lost_leader() {
    for (leader, epoch, has_exited) in [(2, EPOCH, true), (3, EPOCH, false), (2, 6, false)] {
        let mut detector = standby();
        detector.on_standby(Some(NodeId(leader)));
        detector.on_standby(None);
        detector.on_active(at_ms(0), &image());
        detector.on_contact(at_ms(1), Contact::Successor(BROKER, epoch), None);
        assert_eq!(detector.pop_exited(at_ms(499)), None);
        assert_eq!(detector.pop_exited(at_ms(500)).is_some(), has_exited);
    }
}
