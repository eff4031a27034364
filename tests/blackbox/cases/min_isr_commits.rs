//! The group coordinator while its partition has fewer in-sync replicas than it requires.

use std::time::{Duration, Instant};

use blackbox::{Cluster, NodeClient};
use protocol::{ErrorCode, ListGroupsRequest};

#[test]
fn a_commit_times_out_and_reads_see_committed_state() {
    let settings = [
        ("min.insync.replicas", "2"),
        ("offsets.topic.replication.factor", "2"),
        ("offsets.topic.num.partitions", "1"),
        ("offsets.commit.timeout.ms", "500"),
    ];
    let mut cluster = Cluster::start(1, 2, &settings);
    let mut client = NodeClient::new(cluster.node(1).port());
    let succeeds = |error: Option<ErrorCode>| error.filter(|error| *error == ErrorCode::NONE);
    client.retry("create a topic", |client| succeeds(client.create_topic("t", 1, &[])));
    client.retry("find a coordinator", |client| succeeds(client.find_coordinator("g")));
    let mut second = NodeClient::new(cluster.node(2).port());
    let follower = client.retry("commit", |first| {
        let on_first = succeeds(first.commit("g", "t", 1)).map(|_| 2);
        on_first.or_else(|| succeeds(second.commit("g", "t", 1)).map(|_| 1))
    });
    let mut client = if follower == 2 { client } else { second };
    let listed =
        NodeClient::new(cluster.node(follower).port()).call(0, &ListGroupsRequest::default());
    let listed = listed.expect("a response");
    assert_eq!(
        (listed.error_code, listed.groups.len()),
        (ErrorCode::NONE, 0),
        "a follower lists no groups"
    );
    cluster.node(follower).stop();

    for group in ["g", "uncommitted"] {
        let began = Instant::now();
        assert_eq!(client.commit(group, "t", 2), Some(ErrorCode::COORDINATOR_NOT_AVAILABLE));
        assert!(began.elapsed() >= Duration::from_millis(500));
    }
    assert_eq!(client.committed("g", "t"), Some(1));
    let listed = client.call(0, &ListGroupsRequest::default()).expect("a response");
    let groups = Vec::from_iter(listed.groups.iter().map(|group| &*group.group_id));
    assert_eq!((listed.error_code, groups), (ErrorCode::NONE, vec!["g"]));

    cluster.node(follower).start_and_wait();
    client.retry("commit again", |client| succeeds(client.commit("g", "t", 3)));
    assert_eq!(client.committed("g", "t"), Some(3));
}
