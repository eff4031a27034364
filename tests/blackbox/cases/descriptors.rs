//! Connections at a low open file limit. Kafka has no such protection.

use std::net::TcpStream;

use blackbox::connection::{self, ping};
use blackbox::{Broker, CLUSTER_ID, Cluster, Target, await_that, target};

const OPEN_FILES: usize = 512;
const WARNING: &str = "connections have reached their share of the open file limit";

/// Opens more connections than the node has descriptors. Each is served before the next opens.
fn open_idle(port: u16) -> Vec<TcpStream> {
    let open = |index| {
        let mut client = connection::open(port).expect("the listener accepts");
        ping(&mut client).unwrap_or_else(|error| panic!("connection {index}: {error}"));
        client.socket().try_clone().expect("a descriptor")
    };
    (0..OPEN_FILES + 50).map(open).collect()
}

fn count_descriptors(broker: &Broker) -> usize {
    std::fs::read_dir(format!("/proc/{}/fd", broker.pid())).expect("the broker runs").count()
}

#[test]
fn idle_connections_leave_descriptors_for_files_and_for_other_nodes() {
    if target() == Target::Kafka {
        return;
    }
    blackbox::allow_open_files(4 * OPEN_FILES);
    let settings = [("corelane.shards", "3"), ("min.insync.replicas", "2")];
    let mut cluster = Cluster::prepare_combined(3, &settings);
    cluster.node(1).wrap(&["prlimit", &format!("--nofile={OPEN_FILES}")]);
    cluster.start_all();
    let client = cluster.client();
    // The logs have more files than the node may keep open.
    client.create_assigned_topic("rolls", &[&[1, 2][..]; 100], &[("segment.ms", "1")]);
    (0..100).for_each(|partition| _ = client.produce("rolls", partition, &["before"]));

    let ports = [cluster.node(1).port(), cluster.node(1).controller_port()];
    let _idle = ports.map(open_idle);
    // Node 2 has to connect to both listeners again, and node 3 cannot form a quorum without it.
    cluster.node(2).stop();
    cluster.node(2).start_and_wait();
    cluster.node(3).kill();
    client.await_partitions("rolls", |partition| partition.isr.len() == 2);
    (0..100).for_each(|partition| assert_eq!(client.produce("rolls", partition, &["after"]), 1));
    assert_eq!(blackbox::segments(&cluster.node(1).data().join("rolls-0")).len(), 2);
    let log = cluster.node(1).log_text();
    assert!((1..=4).contains(&log.matches(WARNING).count()), "{log}");
    assert!(!log.contains("open file limit reached") && !log.contains("accept failed"), "{log}");
}

#[test]
fn at_63_shards_a_client_listener_waits_at_its_share_and_logs_still_roll() {
    if target() == Target::Kafka {
        return;
    }
    blackbox::allow_open_files(4 * OPEN_FILES);
    let settings = [("corelane.shards", "63"), ("socket.listen.backlog.size", "2048")];
    let (mut broker, port) = (Broker::prepare(&settings), blackbox::free_port());
    broker.edit_properties(|file| {
        let protocols = "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,CLIENT:PLAINTEXT";
        file.replace("listeners=", &format!("listeners=CLIENT://127.0.0.1:{port},"))
            + &format!("listener.security.protocol.map={protocols}\n")
    });
    broker.format(&format!("--cluster-id {CLUSTER_ID}")).ok();
    broker.wrap(&["prlimit", &format!("--nofile={}", 2 * OPEN_FILES)]);
    broker.start_and_wait();
    let client = broker.client();
    client.create_topic("rolls", 126, &[("segment.ms", "1")]);
    (0..126).for_each(|partition| _ = client.produce("rolls", partition, &["before"]));

    let open = |_| connection::open_tcp(port).expect("the listener accepts");
    let idle: Vec<_> = (0..2 * OPEN_FILES).map(open).collect();
    (0..126).for_each(|partition| assert_eq!(client.produce("rolls", partition, &["after"]), 1));
    broker.await_log(WARNING);
    assert!(count_descriptors(&broker) < 2 * OPEN_FILES * 31 / 32);
    drop(idle);
    await_that("the listener serves clients again", || {
        connection::open(port).is_ok_and(|mut client| ping(&mut client).is_ok())
    });
}

#[test]
fn the_table_of_descriptors_need_not_grow_under_load() {
    if target() == Target::Kafka {
        return;
    }
    let mut broker = Broker::prepare(&[]);
    broker.format(&format!("--cluster-id {CLUSTER_ID}")).ok();
    broker.wrap(&["prlimit", "--nofile=4096"]);
    broker.start_and_wait();
    let status = std::fs::read_to_string(format!("/proc/{}/status", broker.pid())).unwrap();
    assert!(status.contains("FDSize:\t4096\n"), "{status}");
}
