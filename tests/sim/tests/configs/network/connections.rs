//! Limits on connections.

use protocol::ApiVersionsRequest;
use sim::node::{FIRST_DIRECTORY, NodeSpec, RealNode};
use sim::scripted::{Cluster, Configs, Connection, Entity, Pending};

/// The address of every simulated client.
const CLIENT: &str = "10.1.0.1";

type Ping = (Connection, Pending<ApiVersionsRequest>);

/// A node with `configs` in its file, and one that gets them at run time.
fn static_and_dynamic(configs: Configs<'_>) -> [Cluster; 2] {
    let mut dynamic = Cluster::single(&[]);
    dynamic.alter(Entity::AllBrokers, configs);
    [Cluster::single(configs), dynamic]
}

/// Opens connections one after the other, with a request on each.
fn open(cluster: &mut Cluster, count: usize) -> Vec<Ping> {
    let ping = |_| {
        let connection = cluster.connect(0);
        let pending = cluster.send(connection, 0, &ApiVersionsRequest::default());
        cluster.run_ms(5);
        (connection, pending)
    };
    (0..count).map(ping).collect()
}

/// How many connections have been served, and how many are open.
fn count(cluster: &Cluster, pings: &[Ping]) -> (usize, usize) {
    let served = pings.iter().filter(|(_, pending)| cluster.has_response(pending)).count();
    (served, pings.iter().filter(|(connection, _)| cluster.is_open(*connection)).count())
}

// Tests configs (broker): connections.max.idle.ms
#[test]
fn a_connection_is_closed_once_it_has_been_idle_for_the_limit() {
    for (configs, idle_ms) in [(&[][..], 600_000), (&[("connections.max.idle.ms", "5000")], 5_000)]
    {
        let mut cluster = Cluster::single(configs);
        let connection = cluster.connect(0);
        for _ in 0..3 {
            cluster.run_ms(4_000);
            let pending = cluster.send(connection, 0, &ApiVersionsRequest::default());
            cluster.receive(pending).expect("a connection in use stays open");
        }
        let elapsed = cluster.time_until(700_000, idle_ms / 50, |it| !it.is_open(connection));
        assert!((idle_ms..idle_ms * 115 / 100).contains(&elapsed.unwrap()), "{elapsed:?}");
    }
}

// Tests configs (broker, dynamic): max.connections
#[test]
fn a_connection_over_the_limit_waits_until_another_closes() {
    for mut cluster in static_and_dynamic(&[("max.connections", "3")]) {
        let pings = open(&mut cluster, 5);
        cluster.run_ms(5_000);
        assert_eq!(count(&cluster, &pings), (3, 5));
        cluster.close(pings[0].0);
        cluster.run_ms(100);
        assert_eq!(count(&cluster, &pings), (4, 4));
    }
}

#[test]
fn a_lower_limit_closes_clients_but_not_the_connections_of_followers() {
    let mut cluster = Cluster::with_brokers(2, &[("replica.fetch.wait.max.ms", "5000")]);
    cluster.create_topic("t", &[0, 1], &[]);
    cluster.write("t", ("key", None));
    cluster.run_ms(100);
    // The follower's long poll makes its connection the least recently used.
    let pings = open(&mut cluster, 4);
    // On the same broker, the request's own connection would compete for the place.
    let error = cluster.try_alter_through(1, Entity::AllBrokers, &[("max.connections", "1")]);
    assert_eq!(error, protocol::ErrorCode::NONE);
    cluster.run_ms(60_000);
    assert_eq!(count(&cluster, &pings), (4, 1), "the follower leaves the place to a client");
    assert_eq!(cluster.partition("t", 0).isr.len(), 2);
}

// Tests configs (broker, dynamic): max.connections.per.ip max.connections.per.ip.overrides
#[test]
fn a_connection_over_the_limit_of_its_address_is_closed() {
    const LIMIT: (&str, &str) = ("max.connections.per.ip", "2");
    const OVERRIDES: &str = "max.connections.per.ip.overrides";
    for (configs, admitted) in [
        (&[LIMIT][..], 2),
        (&[LIMIT, (OVERRIDES, &format!("{CLIENT}:4"))], 4),
        (&[LIMIT, (OVERRIDES, "10.1.0.2:4")], 2),
        (&[(OVERRIDES, &format!("{CLIENT}:1"))], 1),
    ] {
        for mut cluster in static_and_dynamic(configs) {
            let pings = open(&mut cluster, 6);
            cluster.run_ms(100);
            assert_eq!(count(&cluster, &pings), (admitted, admitted), "{configs:?}");
        }
    }
}

// Tests configs (broker, dynamic): max.connection.creation.rate
#[test]
fn connections_over_the_creation_rate_are_delayed() {
    // The rate is averaged over ten seconds at least, so the first 100 or 200 are not delayed.
    for (rate, expected_ms) in [("10", 13_000..16_000), ("20", 0..100)] {
        for mut cluster in static_and_dynamic(&[("max.connection.creation.rate", rate)]) {
            let pings = open(&mut cluster, 150);
            let elapsed = cluster.wait_until("all are served", |it| count(it, &pings).0 == 150);
            assert!(expected_ms.contains(&elapsed), "{rate}: {elapsed}");
        }
    }
}

/// A new connection may be that of another node, which has not identified itself yet.
#[test]
fn at_the_open_file_limit_new_connections_replace_the_idle_ones_of_all_shards() {
    let spec = NodeSpec { data_shards: 8, ..NodeSpec::new(true, true) };
    let node = RealNode::new(&[spec], 0, &[FIRST_DIRECTORY], []).with_connections_max(200);
    let mut cluster = Cluster::of([node]);
    cluster.start_all(1);
    let idle = open(&mut cluster, 200);
    cluster.run_ms(3_000);
    let new = open(&mut cluster, 150);
    assert_eq!(count(&cluster, &new), (150, 150));
    assert!(count(&cluster, &idle).1 <= 50, "{:?}", count(&cluster, &idle));
}
