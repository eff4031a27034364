//! Replication with a deposed leader or a stopped follower.

use base::Duration;
use sim::node::{CONTROLLER_PORT, PORT};
use sim::scripted::Cluster;
use sim_driver::Direction::{Requests, Responses};
use sim_driver::{Direction, Route};

/// Writes a batch with `acks=1` that is large enough to be sent from its file. All have one size,
/// so no checksum reveals that one has replaced another.
fn write_to_leader(cluster: &mut Cluster, byte: u8) -> i64 {
    let write = cluster.begin_write("t", 1, ("key", Some(&[byte; 9_000])));
    cluster.finish_write(write)
}

fn delay(
    cluster: &mut Cluster,
    (client, server, port): (usize, usize, u16),
    direction: Direction,
    ms: u64,
) {
    let route = Route { client, server, port, direction };
    cluster.world().delay_route(route, Duration::from_millis(ms));
}

/// The concatenated segments of a node's replica.
fn log(cluster: &mut Cluster, node: usize) -> Vec<u8> {
    let disk = cluster.world().disk(node);
    let mut paths = disk.files();
    paths.retain(|path| path.parent().is_some_and(|it| it.ends_with("t-0")));
    paths.retain(|path| path.extension().is_some_and(|it| it == "log"));
    paths.sort();
    paths.iter().flat_map(|path| disk.peek(path).expect("the file exists").to_vec()).collect()
}

#[test]
fn a_deposed_leader_does_not_refill_a_file_that_it_is_sending() {
    let [old, new, third, controller] = [0, 1, 2, 3];
    // The truncation either empties the segment or shortens it.
    for committed in [0, 1] {
        let cluster = &mut Cluster::with_brokers(3, &[]);
        cluster.create_topic("t", &[old, new, third], &[]);
        (0..committed).for_each(|_| _ = cluster.write("t", ("first", None)));
        cluster.run_ms(2_000);
        delay(cluster, (new, old, PORT), Requests, 5_000);
        delay(cluster, (third, old, PORT), Requests, 1_000);
        cluster.run_ms(900);
        assert_eq!(write_to_leader(cluster, 1), committed);
        // Only the third replica fetches the batch, and it learns of the election after that.
        delay(cluster, (third, old, PORT), Responses, 3_000);
        delay(cluster, (third, controller, CONTROLLER_PORT), Responses, 4_000);
        cluster.run_ms(200);
        cluster.move_leader("t", &[new, old, third]);
        assert_eq!(write_to_leader(cluster, 2), committed);
        cluster.run_ms(2_000);
        assert!(log(cluster, old) == log(cluster, new), "the batch is replaced while in flight");
        cluster.write("t", ("last", None));
        assert_eq!(cluster.world().refilled_bytes_sent(old), 0, "at offset {committed}");
        assert!(log(cluster, third) == log(cluster, new), "the logs diverge at {committed}");
    }
}

#[test]
fn a_stopped_follower_does_not_rejoin_the_isr_on_its_stale_position() {
    let configs = [("replica.lag.time.max.ms", "1000"), ("broker.session.timeout.ms", "60000")];
    let mut cluster = Cluster::with_brokers(2, &configs);
    // Below the minimum ISR, the high watermark stays at the follower's last fetch offset.
    cluster.create_topic("t", &[0, 1], &[("min.insync.replicas", "2")]);
    cluster.write("t", ("first", None));
    let epoch = cluster.partition("t", 0).partition_epoch;
    cluster.world().pause(1, Duration::from_secs(6));
    write_to_leader(&mut cluster, 1);
    cluster.run_ms(5_000);
    let partition = cluster.partition("t", 0);
    assert_eq!((partition.isr.len(), partition.partition_epoch), (1, epoch + 1));
    cluster.wait_until("the resumed follower rejoins", |it| it.partition("t", 0).isr.len() == 2);
}
