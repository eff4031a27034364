//! The group coordinator while its partition has fewer in-sync replicas than it requires.

use std::time::{Duration, Instant};

use blackbox::Cluster;
use blackbox::wire::{NONE, Rest};

use crate::load::Client;

const LIST_GROUPS: i16 = 16;
const COORDINATOR_NOT_AVAILABLE: i16 = 15;

#[test]
fn a_commit_times_out_and_reads_see_committed_state() {
    let settings = [
        ("min.insync.replicas", "2"),
        ("offsets.topic.replication.factor", "2"),
        ("offsets.topic.num.partitions", "1"),
        ("offsets.commit.timeout.ms", "500"),
    ];
    let mut cluster = Cluster::start(1, 2, &settings);
    let mut client = Client::new(cluster.node(1).port());
    let succeeds = |error: Option<i16>| error.filter(|error| *error == NONE);
    client.insist("create a topic", |client| succeeds(client.create_topic("t", 1, &[])));
    client.insist("find a coordinator", |client| succeeds(client.find_coordinator("g")));
    let mut second = Client::new(cluster.node(2).port());
    let follower = client.insist("commit", |first| {
        let on_first = succeeds(first.commit("g", "t", 1)).map(|_| 2);
        on_first.or_else(|| succeeds(second.commit("g", "t", 1)).map(|_| 1))
    });
    let mut client = if follower == 2 { client } else { second };
    let listed = Client::new(cluster.node(follower).port()).call(LIST_GROUPS, 0, &[]);
    let mut listed = Rest(listed.as_deref().expect("a response"));
    assert_eq!((listed.i16(), listed.i32()), (NONE, 0), "a follower lists no groups");
    cluster.node(follower).stop();

    for group in ["g", "uncommitted"] {
        let began = Instant::now();
        assert_eq!(client.commit(group, "t", 2), Some(COORDINATOR_NOT_AVAILABLE));
        assert!(began.elapsed() >= Duration::from_millis(500));
    }
    assert_eq!(client.committed("g", "t"), Some(1));
    let listed = client.call(LIST_GROUPS, 0, &[]).expect("a response");
    let mut listed = Rest(&listed);
    assert_eq!((listed.i16(), listed.i32(), listed.string().as_deref()), (NONE, 1, Some("g")));

    cluster.node(follower).start_again();
    client.insist("commit again", |client| succeeds(client.commit("g", "t", 3)));
    assert_eq!(client.committed("g", "t"), Some(3));
}
