//! The configs of listeners and their sockets.

use std::io::Write as _;
use std::net::{Ipv4Addr, TcpStream};
use std::time::Duration;

use admin_client::requests;
use blackbox::wire::Batch;
use blackbox::{
    Broker, CLUSTER_ID, Certificates, Cluster, NodeClient, Target, await_that, connection,
    free_port, target,
};
use protocol::{ApiKey, ApiVersionsRequest, ErrorCode, MetadataRequest};

/// How long a write or a connect has to make no progress to count as blocked.
const BLOCKED_AFTER: Duration = Duration::from_millis(300);

/// Starts a controller and two brokers with a second listener `name` that has these TLS settings.
/// Their first listener advertises a port that nothing listens on. Returns the second ports too.
pub(crate) fn start_with_tls_listener(name: &str, settings: &str) -> (Cluster, [u16; 2]) {
    let (mut cluster, ports) = (Cluster::prepare(1, 2, &[]), [free_port(), free_port()]);
    for (id, port) in [1, 2].into_iter().zip(ports) {
        let (node, second) = (cluster.node(id), format!("{name}://127.0.0.1:{port}"));
        let (first, closed) = (node.address(), free_port());
        node.edit_properties(|file| {
            let kept = file.lines().filter(|it| !it.starts_with("inter.broker.listener.name"));
            format!(
                "{}\nlisteners=PLAINTEXT://{first},{second}\n\
                 advertised.listeners=PLAINTEXT://127.0.0.1:{closed},{second}\n\
                 listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,\
                 {name}:SSL\n\
                 {settings}\n",
                kept.collect::<Vec<_>>().join("\n")
            )
        });
    }
    cluster.start_all();
    (cluster, ports)
}

/// Creates the topic `t` on brokers 1 and 2, and writes one batch to the leader, broker 1.
pub(crate) fn write_to_leader(cluster: &mut Cluster) {
    let mut client = NodeClient::new(cluster.node(1).port());
    let create = requests::create_topic(requests::assigned_topic("t", &[&[1, 2]], &[]));
    client.retry("create the topic", |it| {
        (it.call(7, &create)?.topics[0].error_code == ErrorCode::NONE).then_some(())
    });
    let produce = requests::produce("t", 0, 1, Batch::default().encode());
    client.retry("append", |it| {
        (connection::produce_result(&it.call(9, &produce)?).0 == ErrorCode::NONE).then_some(())
    });
}

/// The bytes of the topic `t` on broker 2.
pub(crate) fn replicated_bytes(cluster: &mut Cluster) -> u64 {
    let segment = cluster.node(2).data().join("t-0/00000000000000000000.log");
    std::fs::metadata(segment).map_or(0, |it| it.len())
}

// Tests configs (broker): inter.broker.listener.name security.inter.broker.protocol
// Tests configs (broker): listener.security.protocol.map
#[test]
fn followers_connect_to_the_inter_broker_listener() {
    let files = Certificates::generate();
    files.issue("node", "ca");
    for (name, setting) in [
        ("INTERNAL", "inter.broker.listener.name=INTERNAL"),
        ("SSL", "security.inter.broker.protocol=SSL"),
    ] {
        let (mut cluster, ports) =
            start_with_tls_listener(name, &(files.properties("node") + setting));
        assert!(files.is_served("node", ports[0]));
        write_to_leader(&mut cluster);
        await_that("the follower has the batch", || replicated_bytes(&mut cluster) > 0);
    }
}

// Tests configs (broker): advertised.listeners controller.listener.names
#[test]
fn a_listener_has_its_configured_role_and_advertised_address() {
    for (controller_names, is_controller) in [("CONTROLLER", false), ("CONTROLLER,OTHER", true)] {
        let mut broker = Broker::prepare(&[("controller.listener.names", controller_names)]);
        let (own, other, advertised) = (broker.address(), free_port(), free_port());
        broker.edit_properties(|file| {
            format!(
                "{file}listeners=PLAINTEXT://{own},CONTROLLER://127.0.0.1:{},\
                 OTHER://127.0.0.1:{other}\n\
                 advertised.listeners=PLAINTEXT://localhost:{advertised}\n\
                 listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,\
                 OTHER:PLAINTEXT\n",
                broker.controller_port()
            )
        });
        broker.format(&format!("--cluster-id {CLUSTER_ID}")).ok();
        broker.start_and_wait();
        let apis = connection::open(other).unwrap().call_at(0, &ApiVersionsRequest::default());
        let apis = apis.unwrap().api_keys;
        let serves = |key: ApiKey| apis.iter().any(|it| it.api_key == key.code());
        assert_eq!([ApiKey::Vote, ApiKey::Produce].map(serves), [is_controller, !is_controller]);
        let listed = NodeClient::new(broker.port())
            .retry("list itself", |it| it.call(12, &MetadataRequest::default())?.brokers.pop());
        assert_eq!((&*listed.host, listed.port), ("localhost", advertised.into()));
    }
}

// Tests configs (broker): socket.listen.backlog.size
#[test]
fn a_paused_node_has_as_many_pending_connections_as_its_backlog() {
    for backlog in [5, 80] {
        let broker = Broker::start(&[("socket.listen.backlog.size", &backlog.to_string())]);
        pause(&broker);
        for port in [broker.port(), broker.controller_port()] {
            let address = (Ipv4Addr::LOCALHOST, port).into();
            let connect = |_| TcpStream::connect_timeout(&address, BLOCKED_AFTER).ok();
            // Linux allows one more.
            assert_eq!((0..200).map_while(connect).count(), backlog + 1);
        }
    }
}

#[test]
fn the_default_backlog_holds_a_burst_and_a_capped_one_causes_a_warning() {
    if target() == Target::Kafka {
        return;
    }
    let allowed = std::fs::read_to_string("/proc/sys/net/core/somaxconn").expect("it exists");
    let allowed: usize = allowed.trim().parse().expect("a number");
    let (burst, broker) = (allowed.min(2000), Broker::start(&[]));
    pause(&broker);
    for port in [broker.port(), broker.controller_port()] {
        let address = (Ipv4Addr::LOCALHOST, port).into();
        // A closed connection stays in the queue.
        let connect = |_| TcpStream::connect_timeout(&address, 10 * BLOCKED_AFTER).ok();
        assert_eq!((0..burst).map_while(connect).count(), burst);
    }
    assert_eq!(broker.log_text().contains("somaxconn"), allowed < 4096);
    Broker::start(&[("socket.listen.backlog.size", &(allowed + 1).to_string())])
        .await_log(&format!("net.core.somaxconn limits each listen queue to {allowed} "));
}

// Tests configs (broker): socket.send.buffer.bytes socket.receive.buffer.bytes
#[test]
fn the_kernel_buffers_as_much_of_a_connection_as_configured() {
    // Linux doubles each size to allow for its overhead, and may exceed it by one packet.
    let (small, large) = (("8192", 1..90_000), ("200000", 150_000..470_000));
    for (send, receive) in [(small.clone(), large.clone()), (large, small)] {
        let sizes =
            [("socket.send.buffer.bytes", send.0), ("socket.receive.buffer.bytes", receive.0)];
        let broker = Broker::start(&sizes);
        broker.client().create_topic("t", 1, &[]);
        (0..4).for_each(|_| _ = broker.client().produce("t", 0, &[vec![0; 900_000]]));
        let mut client = broker.connection();
        client.send(12, &requests::fetch("t", 0, 0, i32::MAX)).unwrap();
        await_that("the send buffer is full", || queued_bytes(client.socket())[0] >= send.1.start);
        std::thread::sleep(BLOCKED_AFTER);
        pause(&broker);
        assert!(!is_written(client.socket(), &vec![0; 16 << 20], BLOCKED_AFTER));
        let [sent, received] = queued_bytes(client.socket());
        assert!(send.1.contains(&sent) && receive.1.contains(&received), "{sent}, {received}");
    }
}

// Tests configs (broker): queued.max.request.bytes
#[test]
fn no_further_request_is_read_while_the_memory_for_requests_is_used_up() {
    const REQUEST_BYTES: usize = 12 << 20;
    // Kafka reads one more request while any memory is left.
    if target() == Target::Kafka {
        return;
    }
    let request = blackbox::wire::request(ApiKey::Produce.code(), 3, 1, &vec![0; REQUEST_BYTES]);
    let incomplete = &request[..REQUEST_BYTES];
    for (bytes, is_read) in [("13000000", false), ("1000000000", true)] {
        let broker = Broker::start(&[
            ("queued.max.request.bytes", bytes),
            ("socket.request.max.bytes", "13000000"),
            ("corelane.shards", "1"),
            ("socket.receive.buffer.bytes", "65536"),
        ]);
        let [first, second] = [(); 2].map(|()| connection::open_tcp(broker.port()).unwrap());
        assert!(is_written(&first, incomplete, blackbox::WAIT_TIMEOUT));
        let timeout = if is_read { blackbox::WAIT_TIMEOUT } else { BLOCKED_AFTER };
        assert_eq!(is_written(&second, incomplete, timeout), is_read);
    }
}

fn is_written(mut socket: &TcpStream, bytes: &[u8], timeout: Duration) -> bool {
    socket.set_write_timeout(Some(timeout)).expect("a valid timeout");
    socket.write_all(bytes).is_ok()
}

/// Stops the process, and waits until all its threads have stopped.
fn pause(broker: &Broker) {
    broker.signal("STOP");
    await_that("the node has stopped", || {
        let threads = std::fs::read_dir(format!("/proc/{}/task", broker.pid())).expect("it exists");
        let mut states =
            threads.flatten().flat_map(|it| std::fs::read_to_string(it.path().join("status")));
        states.all(|it| it.contains("T (stopped)"))
    });
}

/// The bytes in the send buffer and in the receive buffer of the node's end of a connection.
fn queued_bytes(client: &TcpStream) -> [u64; 2] {
    let [local, remote] = [client.peer_addr(), client.local_addr()]
        .map(|it| format!(":{:04X}", it.expect("it is connected").port()));
    let tables = ["tcp", "tcp6"].map(|it| std::fs::read_to_string(format!("/proc/net/{it}")));
    let mut rows = tables.iter().flatten().flat_map(|it| it.lines());
    let queues = rows.find_map(|row| match row.split_whitespace().collect::<Vec<_>>()[..] {
        [_, from, to, _, queues, ..] if from.ends_with(&local) && to.ends_with(&remote) => {
            queues.split_once(':')
        }
        _ => None,
    });
    let queues: [&str; 2] = queues.expect("the kernel lists the connection").into();
    queues.map(|it| u64::from_str_radix(it, 16).expect("a hexadecimal number"))
}
