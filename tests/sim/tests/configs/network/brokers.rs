//! Limits belong to the node, and the many shards of its followers take nothing from them.

use base::NodeId;
use protocol::fetch_request::{FetchPartition, FetchTopic, ReplicaState};
use protocol::{ApiVersionsRequest, ErrorCode, FetchRequest, InitProducerIdRequest};
use sim::node::{FIRST_DIRECTORY, NodeSpec, PORT, RealNode};
use sim::scripted::{Cluster, Configs, Connection};
use sim_driver::World;

const SHARDS: u16 = 12;
const SLOTS: &str = "max.incremental.fetch.session.cache.slots";

/// Two brokers and a controller. Clients connect from the address of the second broker.
fn two_brokers(configs: Configs<'_>) -> Cluster {
    let broker = NodeSpec { data_shards: SHARDS, ..NodeSpec::new(true, false) };
    let specs = [broker, broker, NodeSpec::new(false, true)];
    let node = |index: usize| {
        let configs = configs.iter().filter(|_| specs[index].is_broker);
        let configs = configs.map(|(name, value)| (*name, (*value).to_owned()));
        RealNode::new(&specs, index, &[FIRST_DIRECTORY], configs)
    };
    let mut cluster = Cluster::of((0..specs.len()).map(node));
    cluster.start_all(2);
    cluster.world().set_client_ip(World::<node::Message>::address(1, PORT).ip());
    cluster
}

/// Creates a topic that every shard of the second broker follows.
fn replicate(cluster: &mut Cluster) {
    cluster.create_partitions("t", &[&[0, 1][..]; SHARDS as usize], &[]);
    cluster.run_ms(5_000);
}

fn is_served(cluster: &mut Cluster) -> bool {
    let connection = cluster.connect(0);
    let pending = cluster.send(connection, 0, &ApiVersionsRequest::default());
    cluster.run_ms(20);
    cluster.has_response(&pending)
}

/// Returns the connection, which stays open, and the session id or 0.
fn open_session(cluster: &mut Cluster, replica_state: ReplicaState) -> (Connection, i32) {
    let topic_id = cluster.image().topic_id("t").expect("it was created");
    let partitions = vec![FetchPartition::default()];
    let topics = vec![FetchTopic { topic_id, partitions, ..Default::default() }];
    let request = FetchRequest { session_epoch: 0, replica_state, topics, ..Default::default() };
    let connection = cluster.connect(0);
    let pending = cluster.send(connection, 16, &request);
    (connection, cluster.receive(pending).expect("it is served").session_id)
}

fn count_sessions(cluster: &mut Cluster, replica: &ReplicaState) -> usize {
    (0..10).filter(|_| open_session(cluster, replica.clone()).1 != 0).count()
}

#[test]
fn followers_leave_the_connection_limits_to_clients() {
    for limit in
        ["max.connections.per.ip", "max.connections", "listener.name.plaintext.max.connections"]
    {
        let cluster = &mut two_brokers(&[(limit, "3"), ("replica.lag.time.max.ms", "8000")]);
        replicate(cluster);
        for _ in 0..2 {
            cluster.run_ms(13_000);
            let isrs = (0..SHARDS).map(|index| cluster.partition("t", index.into()).isr.len());
            assert_eq!(isrs.min(), Some(2), "{limit}");
            // The next process has another identity.
            cluster.stop(1);
            cluster.start(1);
        }
        cluster.run_ms(13_000);
        assert_eq!((0..6).filter(|_| is_served(cluster)).count(), 3, "{limit}");
    }
}

#[test]
fn followers_leave_the_sessions_to_consumers_and_a_replica_id_gains_no_more() {
    let cluster = &mut two_brokers(&[(SLOTS, "4")]);
    replicate(cluster);
    assert_eq!(count_sessions(cluster, &ReplicaState::default()), 4);
    let epoch = cluster.image().broker(NodeId(2)).expect("it is registered").epoch;
    // With the right epoch, it is treated as the follower of a Kafka broker.
    for (replica_id, replica_epoch, sessions) in [(9, epoch, 0), (2, -1, 0), (2, epoch, 2)] {
        let replica = ReplicaState { replica_id, replica_epoch, ..Default::default() };
        assert_eq!(count_sessions(cluster, &replica), sessions);
    }
}

#[test]
fn one_shard_can_use_every_slot_and_others_evict_its_idle_sessions() {
    let cluster = &mut two_brokers(&[(SLOTS, "4")]);
    cluster.create_topic("t", &[0], &[]);
    // While no connection is open, each goes to the first shard.
    let ids = [(); 5].map(|()| {
        let (connection, id) = open_session(cluster, ReplicaState::default());
        cluster.close(connection);
        cluster.run_ms(50);
        id
    });
    assert_eq!(ids.map(|id| id != 0), [true, true, true, true, false]);
    cluster.run_ms(120_000);
    let later = [(); 10].map(|()| open_session(cluster, ReplicaState::default()));
    assert_eq!(later.iter().filter(|(_, id)| *id != 0).count(), 4);
    later.into_iter().for_each(|(connection, _)| cluster.close(connection));
    for session_id in &ids[..4] {
        // Only the first shard can show whether it still has a session.
        cluster.run_ms(50);
        let request =
            FetchRequest { session_id: *session_id, session_epoch: 1, ..Default::default() };
        let error = cluster.call_version(0, 16, &request).error_code;
        assert_eq!(error, ErrorCode::FETCH_SESSION_ID_NOT_FOUND);
    }
}

#[test]
fn producers_on_all_shards_share_one_block_of_ids() {
    let cluster = &mut two_brokers(&[]);
    let connections = [(); 2 * SHARDS as usize].map(|()| cluster.connect(0));
    cluster.run_ms(100);
    let request = InitProducerIdRequest { transactional_id: None, ..Default::default() };
    let pending = connections.map(|connection| cluster.send(connection, 4, &request));
    let mut ids = pending.map(|it| cluster.receive(it).expect("it is served").producer_id);
    ids.sort_unstable();
    assert!(ids.iter().copied().eq(0..i64::from(2 * SHARDS)), "{ids:?}");
}
