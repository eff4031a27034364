//! Timeouts and fetch sizes of the metadata quorum.

use std::path::Path;

use base::Duration;
use sim::node::FIRST_DIRECTORY;
use sim::scripted::{Cluster, Configs};
use sim_driver::DirectoryFault;

use super::{
    BROKER, CONTROLLER, METADATA_LOG, assert_within, formatted, grow_metadata,
    largest_write_after_start, running, silence_connections,
};

/// Starts voters, and returns them with the milliseconds until they have a leader.
fn elect(voters: usize, configs: Configs<'_>) -> (Cluster, u64) {
    let mut cluster = formatted(&vec![(CONTROLLER, configs); voters]);
    (0..voters).for_each(|node| cluster.start(node));
    let elapsed = cluster.wait_until("there is a leader", |it| leader(it).is_some());
    cluster.run_ms(1_000);
    (cluster, elapsed)
}

/// The latest epoch with a leader in any node's `quorum-state`, and the node that leads it.
fn leader(cluster: &mut Cluster) -> Option<(usize, usize)> {
    let path = Path::new(FIRST_DIRECTORY).join(METADATA_LOG).join("quorum-state");
    let of = |node| {
        let text = String::from_utf8_lossy(cluster.runner.env.world.peek_disk(node).peek(&path)?);
        let number = |name: &str| -> Option<usize> {
            text.split(&format!("\"{name}\":")).nth(1)?.split([',', '}']).next()?.parse().ok()
        };
        Some((number("leaderEpoch")?, number("leaderId")? - 1))
    };
    (0..cluster.runner.node_count()).filter_map(of).max()
}

fn time_until_next_leader(cluster: &mut Cluster) -> u64 {
    let before = leader(cluster);
    cluster.wait_until("there is another leader", |it| leader(it) > before)
}

// Tests configs (broker): controller.quorum.election.timeout.ms
#[test]
fn the_first_election_starts_after_one_to_two_election_timeouts() {
    for timeout_ms in [200, 8_000] {
        let value = timeout_ms.to_string();
        let (_, elapsed) = elect(3, &[("controller.quorum.election.timeout.ms", &value)]);
        assert_within(elapsed, timeout_ms..=2 * timeout_ms + 50, timeout_ms);
    }
}

// Tests configs (broker): controller.quorum.fetch.timeout.ms
#[test]
fn followers_replace_a_silent_leader_after_the_fetch_timeout() {
    for timeout_ms in [300_u64, 12_000] {
        let value = timeout_ms.to_string();
        let (mut cluster, _) = elect(
            3,
            &[
                ("controller.quorum.fetch.timeout.ms", &value),
                ("controller.quorum.election.timeout.ms", "200"),
            ],
        );
        let (_, node) = leader(&mut cluster).unwrap();
        cluster.world().isolate(node, Duration::from_secs(600));
        let expected = timeout_ms - (timeout_ms / 2).min(500)..=timeout_ms + 900;
        assert_within(time_until_next_leader(&mut cluster), expected, timeout_ms);
    }
}

// Tests configs (broker): controller.quorum.election.backoff.max.ms
#[test]
fn the_second_of_four_successors_waits_for_an_eighth_of_the_election_backoff() {
    for backoff_ms in [8_000, 24_000] {
        let value = backoff_ms.to_string();
        let configs = [
            ("controller.quorum.election.backoff.max.ms", &*value),
            ("controller.quorum.fetch.timeout.ms", "60000"),
            ("metadata.max.idle.interval.ms", "100"),
        ];
        let (mut cluster, _) = elect(5, &configs);
        let (_, node) = leader(&mut cluster).unwrap();
        // Between two records all voters are level, so the one with the lowest id ranks first.
        let before = cluster.files(node, METADATA_LOG, ".log");
        cluster.wait_until("it appends", |it| it.files(node, METADATA_LOG, ".log") != before);
        cluster.run_ms(30);
        // A full disk makes the leader resign while its first successor is absent.
        let world = cluster.world();
        world.isolate(usize::from(node == 0), Duration::from_secs(600));
        world.set_directory_fault(node, Path::new(FIRST_DIRECTORY), Some(DirectoryFault::Full));
        let elapsed = time_until_next_leader(&mut cluster);
        assert_within(elapsed, backoff_ms / 8..=backoff_ms / 8 + 400, backoff_ms);
    }
}

/// The milliseconds from a fault until a broker has fetched metadata again.
fn time_until_fetch(config: (&'static str, u64), fault: fn(&mut Cluster)) -> u64 {
    let configs = [
        (config.0, &*config.1.to_string()),
        ("controller.quorum.fetch.timeout.ms", "60000"),
        ("metadata.max.idle.interval.ms", "100"),
    ];
    let mut cluster = Cluster::with_brokers(1, &configs);
    fault(&mut cluster);
    cluster.run_ms(10);
    let before = cluster.files(0, METADATA_LOG, ".log");
    cluster.wait_until("it fetches", |it| it.files(0, METADATA_LOG, ".log") != before)
}

// Tests configs (broker): controller.quorum.request.timeout.ms
#[test]
fn an_unanswered_fetch_is_repeated_after_the_request_timeout() {
    for ms in [1_000, 6_000] {
        let config = ("controller.quorum.request.timeout.ms", ms);
        assert_within(time_until_fetch(config, silence_connections), ms - 150..=ms + 150, ms);
    }
}

// Tests configs (broker): controller.quorum.retry.backoff.ms
#[test]
fn a_failed_fetch_is_repeated_after_the_backoff() {
    for ms in [500, 3_000] {
        let reset = |it: &mut Cluster| it.world().reject(0, 1, Duration::from_millis(1));
        let elapsed = time_until_fetch(("controller.quorum.retry.backoff.ms", ms), reset);
        assert_within(elapsed, ms - 50..=ms + 150, ms);
    }
}

#[test]
fn an_idle_quorum_keeps_its_leader_with_a_short_request_timeout() {
    let configs =
        [("controller.quorum.request.timeout.ms", "300"), ("metadata.max.idle.interval.ms", "0")];
    let (mut cluster, _) = elect(3, &configs);
    let before = leader(&mut cluster);
    cluster.run_ms(20_000);
    assert_eq!(leader(&mut cluster), before);
}

// Tests configs (broker): controller.quorum.fetch.max.bytes
#[test]
fn the_fetching_node_chooses_the_size_of_metadata_fetches() {
    let key = "controller.quorum.fetch.max.bytes";
    let table: [(Configs<'_>, Configs<'_>, u64); 3] = [
        (&[(key, "100000")], &[], 100_000),
        (&[(key, "1300000")], &[], 1_300_000),
        (&[], &[(key, "100000")], 1 << 20),
    ];
    for case @ (broker, controller, bytes) in table {
        let mut cluster = running(&[(BROKER, &[]), (BROKER, broker), (CONTROLLER, controller)]);
        cluster.stop(1);
        grow_metadata(&mut cluster, 50);
        let largest = largest_write_after_start(&mut cluster, 1, (METADATA_LOG, ".log"));
        assert_within(largest, bytes - 31_000..=bytes, case);
    }
}

// Tests configs (broker): controller.quorum.fetch.snapshot.max.bytes
#[test]
fn the_fetching_node_chooses_the_size_of_snapshot_chunks() {
    let key = "controller.quorum.fetch.snapshot.max.bytes";
    for (on_broker, on_controller) in [(4_000, "1048576"), (12_000, "1000")] {
        let controller = [
            (key, on_controller),
            ("metadata.log.max.record.bytes.between.snapshots", "50000"),
            ("metadata.max.retention.bytes", "1"),
            ("internal.metadata.log.segment.bytes", "40000"),
        ];
        let value = on_broker.to_string();
        let mut cluster =
            running(&[(BROKER, &[]), (BROKER, &[(key, &value)]), (CONTROLLER, &controller)]);
        cluster.stop(1);
        grow_metadata(&mut cluster, 6);
        let largest = largest_write_after_start(&mut cluster, 1, (METADATA_LOG, ".part"));
        assert_eq!(largest, on_broker);
    }
}
