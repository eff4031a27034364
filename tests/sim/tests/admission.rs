//! Requests that fill the memory budget do not block those of another traffic class.

use base::Duration;
use protocol::CreateTopicsRequest;
use protocol::create_topics_request::CreatableTopic;
use sim::node::{FIRST_DIRECTORY, NodeSpec, RealNode};
use sim::scripted::Cluster;

const CONTROLLER: usize = 2;
/// Their requests need several times the memory budget.
const CLIENTS: usize = 300;

/// Two brokers with one data shard and little memory. Node 0 leads the topic `t`.
fn small_cluster() -> Cluster {
    let specs = [true, true, false].map(|is_broker| NodeSpec::new(is_broker, !is_broker));
    let node = |index| RealNode::new(&specs, index, &[FIRST_DIRECTORY], []);
    let mut cluster = Cluster::of((0..3).map(|index| node(index).with_memory_bytes(128 << 10)));
    cluster.start_all(2);
    cluster.create_topic("t", &[0, 1], &[]);
    cluster.write("t", ("first", None));
    cluster
}

fn await_full_budget(cluster: &mut Cluster) {
    cluster.run_ms(200);
    let held = cluster.world().held(0);
    assert!(held.iter().any(|(_, name, _)| *name == "connections awaiting memory"), "{held:?}");
}

#[test]
fn produce_does_not_wait_behind_admin_requests_while_the_quorum_is_lost() {
    let mut cluster = small_cluster();
    cluster.kill(CONTROLLER);
    let topics = vec![CreatableTopic { name: "new".into(), ..Default::default() }];
    let request = CreateTopicsRequest { topics, timeout_ms: 30_000, ..Default::default() };
    for _ in 0..CLIENTS {
        let connection = cluster.connect(0);
        cluster.send(connection, 7, &request);
    }
    await_full_budget(&mut cluster);
    let write = cluster.begin_write("t", -1, ("key", None));
    cluster.run_ms(100);
    assert!(cluster.has_response(&write), "Produce waits");
    assert_eq!(cluster.finish_write(write), 1);
}

#[test]
fn follower_fetches_do_not_wait_behind_the_writes_that_need_them() {
    let mut cluster = small_cluster();
    cluster.world().pause(1, Duration::from_millis(300));
    let writes = [(); CLIENTS].map(|()| cluster.begin_write("t", -1, ("key", None)));
    await_full_budget(&mut cluster);
    cluster.run_ms(1_000);
    assert_eq!(writes.iter().filter(|write| cluster.has_response(write)).count(), CLIENTS);
    for write in writes {
        cluster.finish_write(write);
    }
    assert_eq!(cluster.partition("t", 0).isr.len(), 2);
}
