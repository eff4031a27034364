//! The round trips and the bytes in flight of a leader's followers.

use telemetry::FollowerConnection;

use super::*;

#[test]
fn the_connections_of_a_follower_are_combined() {
    let connection = |node, ms: Option<u64>, bytes_in_flight, is_streaming| FollowerConnection {
        node: base::NodeId(node),
        round_trip: ms.map(Duration::from_millis),
        bytes_in_flight,
        is_streaming,
    };
    let mut sample = sample(1, |_| {});
    Arc::make_mut(&mut sample.node.data[0]).followers = vec![
        connection(2, Some(250), 10, true),
        connection(3, None, 7, false),
        connection(2, Some(750), 20, true),
        connection(2, None, 0, false),
    ];
    let text = body("/metrics", &sample, &History::default());
    let found = text.lines().filter(|it| it.starts_with("corelane_follower_"));
    let expected = [
        r#"corelane_follower_round_trip_seconds{follower="2"} 0.5"#,
        r#"corelane_follower_in_flight_bytes{follower="2"} 30"#,
        r#"corelane_follower_in_flight_bytes{follower="3"} 7"#,
        r#"corelane_follower_streams{follower="2"} 2"#,
        r#"corelane_follower_streams{follower="3"} 0"#,
    ];
    assert_eq!(Vec::from_iter(found), expected);
}
