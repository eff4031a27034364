//! Failover after kill -9. Sessions last an hour, so only fast fencing can move a leader.

use blackbox::wire::Batch;
use blackbox::{Cluster, NodeClient, Target, await_that, target};
use protocol::ErrorCode;

const TOPIC: &str = "orders";

#[test]
fn killed_leaders_are_replaced_and_rejoin_within_their_session() {
    if target() == Target::Kafka {
        return;
    }
    let settings = [("broker.session.timeout.ms", "3600000"), ("corelane.shards", "3")];
    let mut cluster = Cluster::start_combined(3, &settings);
    let mut client = NodeClient::new(cluster.node(1).port());
    assert_eq!(client.create_replicated_topic(TOPIC, 1, 3, &[]), Some(ErrorCode::NONE));
    // At least one victim is the active controller when it is killed.
    for (offset, victim) in (0..).zip(1..=3) {
        let mut survivor = NodeClient::new(cluster.node(victim % 3 + 1).port());
        cluster.node(victim).kill();
        await_that("the node is fenced", || !survivor.partitions(TOPIC)[0].isr.contains(&victim));
        let id = survivor.partitions(TOPIC)[0].leader;
        let mut leader = NodeClient::new(cluster.node(id).port());
        let stored = leader.retry("accept a record", |client| {
            client
                .produce(TOPIC, 0, &Batch::default().encode())
                .filter(|it| it.0 == ErrorCode::NONE)
        });
        assert_eq!(stored, (ErrorCode::NONE, offset));
        cluster.node(victim).start_and_wait();
        await_that("the node rejoins the ISR", || leader.partitions(TOPIC)[0].isr.len() == 3);
    }
}
