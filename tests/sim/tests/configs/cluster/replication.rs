//! Replica fetchers, the ISR and replication throttles.

use base::{Duration, Offset};
use protocol::ErrorCode;
use records::{BatchBuilder, Compression, NewRecord};
use sim::scripted::{Cluster, Configs, Entity};
use sim_driver::Link;

use super::{assert_within, silence_connections};

/// Node 0 leads the topic `t`, and node 1 follows.
fn replicated(configs: Configs<'_>) -> Cluster {
    let mut cluster = Cluster::with_brokers(2, configs);
    cluster.create_topic("t", &[0, 1], &[]);
    cluster.write("t", ("first", None));
    cluster
}

/// The follower is stopped, and lacks this many batches of 10 kB.
fn lagging(configs: Configs<'_>, batches: usize) -> Cluster {
    let mut cluster = replicated(configs);
    cluster.stop(1);
    for _ in 0..batches {
        cluster.write("t", ("key", Some(&[0; 9_900])));
    }
    cluster
}

/// Starts the follower, and returns the most that its log grows without a pause. It appends one
/// response over several turns, and the next follows after a round trip.
fn largest_response_after_start(cluster: &mut Cluster) -> u64 {
    cluster.world().set_link(1, Link { distance: Duration::from_millis(10), loss_percent: 0 });
    cluster.start(1);
    let sizes = Vec::from_iter((0..600).map(|_| {
        cluster.run_ms(5);
        cluster.files(1, "t-0", ".log")[0].1 as u64
    }));
    let bursts = sizes.chunk_by(|before, after| after > before);
    bursts.map(|sizes| sizes[sizes.len() - 1] - sizes[0]).max().unwrap_or(0)
}

/// The milliseconds until a write with `acks=all` is acknowledged.
fn time_write(cluster: &mut Cluster, bytes: usize) -> u64 {
    let start = cluster.now();
    cluster.write("t", ("key", Some(&vec![0; bytes])));
    cluster.ms_since(start)
}

// Tests configs (broker, dynamic, topic): min.insync.replicas
#[test]
fn a_write_with_acks_all_needs_the_minimum_isr() {
    let [one, two] = ["1", "2"].map(|count| [("min.insync.replicas", count)]);
    let (accepted, refused) = (ErrorCode::NONE, ErrorCode::NOT_ENOUGH_REPLICAS);
    // The properties, the cluster default, the topic's configs, and the result with one replica.
    let table: [(Configs<'_>, Configs<'_>, Configs<'_>, _); 6] = [
        (&[], &[], &[], accepted),
        (&two, &[], &[], refused),
        (&[], &two, &[], refused),
        (&[], &[], &two, refused),
        (&two, &one, &[], accepted),
        (&[], &two, &one, accepted),
    ];
    for case @ (properties, default, topic, expected) in table {
        let mut cluster = lagging(properties, 0);
        cluster.alter(Entity::AllBrokers, default);
        cluster.alter(Entity::Topic("t"), topic);
        let mut builder = BatchBuilder::new(Offset(0), Compression::None);
        builder.append(&NewRecord { timestamp: cluster.wall_ms(0), ..NewRecord::default() });
        assert_eq!(cluster.produce("t", &builder.build()).error_code, expected, "{case:?}");
    }
}

// Tests configs (broker): replica.lag.time.max.ms
#[test]
fn a_follower_leaves_the_isr_after_one_to_one_and_a_half_lag_times() {
    for lag_ms in [2_000, 12_000] {
        let value = lag_ms.to_string();
        let mut cluster = replicated(&[
            ("replica.lag.time.max.ms", &value),
            ("broker.session.timeout.ms", "100000"),
        ]);
        cluster.world().pause(1, Duration::from_secs(60));
        assert_within(time_write(&mut cluster, 1), lag_ms - 50..=lag_ms * 3 / 2 + 100, lag_ms);
        assert_eq!(cluster.partition("t", 0).isr.len(), 1);
    }
}

#[test]
fn a_follower_stays_in_the_isr_if_its_fetches_wait_for_the_whole_lag_time() {
    let mut cluster =
        replicated(&[("replica.lag.time.max.ms", "8000"), ("replica.fetch.wait.max.ms", "8000")]);
    let epoch = cluster.partition("t", 0).partition_epoch;
    for idle_ms in [7_900, 8_100, 30_000] {
        cluster.run_ms(idle_ms);
        assert_within(time_write(&mut cluster, 1), 0..=20, idle_ms);
    }
    assert_eq!(cluster.partition("t", 0).partition_epoch, epoch);
}

// Tests configs (broker): replica.fetch.min.bytes replica.fetch.wait.max.ms
#[test]
fn a_followers_fetch_waits_for_the_minimum_size_until_its_deadline() {
    let table = [
        ("1", "2000", 100, 0..=20),
        ("5000", "2000", 100, 1_950..=2_050),
        ("5000", "200", 100, 150..=250),
        ("5000", "2000", 6_000, 0..=20),
    ];
    for (min_bytes, wait_ms, bytes, expected_ms) in table {
        let configs =
            [("replica.fetch.min.bytes", min_bytes), ("replica.fetch.wait.max.ms", wait_ms)];
        let mut cluster = replicated(&configs);
        // A new leader shortens the waits at first. A fetch begins when a write is acknowledged.
        cluster.run_ms(10_000);
        time_write(&mut cluster, bytes);
        assert_within(time_write(&mut cluster, bytes), expected_ms, (configs, bytes));
    }
}

// Tests configs (broker): replica.fetch.max.bytes replica.fetch.response.max.bytes
#[test]
fn a_follower_fetches_up_to_both_size_limits_but_at_least_one_batch() {
    let (partition, response) = ("replica.fetch.max.bytes", "replica.fetch.response.max.bytes");
    let table: [(Configs<'_>, u64); 6] = [
        (&[], 1 << 20),
        (&[(partition, "50000")], 50_000),
        (&[(partition, "1200000")], 1_200_000),
        (&[(response, "80000")], 80_000),
        (&[(partition, "1")], 10_000),
        (&[(response, "1")], 10_000),
    ];
    for (configs, bytes) in table {
        let mut cluster = lagging(configs, 130);
        assert_within(largest_response_after_start(&mut cluster), bytes - 9_999..=bytes, configs);
    }
}

// Tests configs (broker): replica.socket.timeout.ms replica.fetch.backoff.ms
#[test]
fn an_unanswered_fetch_is_repeated_after_the_socket_timeout_and_the_backoff() {
    for (timeout_ms, backoff_ms) in [(2_000, 200), (7_000, 200), (2_000, 4_000)] {
        let values = [timeout_ms, backoff_ms].map(|ms: u64| ms.to_string());
        let configs =
            [("replica.socket.timeout.ms", &*values[0]), ("replica.fetch.backoff.ms", &*values[1])];
        let mut cluster = replicated(&configs);
        cluster.run_ms(10);
        silence_connections(&mut cluster);
        let expected = timeout_ms + backoff_ms;
        assert_within(time_write(&mut cluster, 1), expected - 100..=expected + 150, configs);
    }
}

// As in Kafka, the rates have no effect in `server.properties`.
// Tests configs (broker, dynamic): leader.replication.throttled.rate
// Tests configs (broker, dynamic): follower.replication.throttled.rate
// Tests configs (topic): leader.replication.throttled.replicas
// Tests configs (topic): follower.replication.throttled.replicas
#[test]
fn a_listed_replica_catches_up_at_the_throttled_rate() {
    let sides = [
        (0, "leader.replication.throttled.rate", "leader.replication.throttled.replicas"),
        (1, "follower.replication.throttled.rate", "follower.replication.throttled.replicas"),
    ];
    for (node, rate_key, replicas_key) in sides {
        let (own, other) = (format!("0:{}", node + 1), format!("0:{},1:{}", 2 - node, node + 1));
        let table = [
            (Some(Entity::Broker(node)), "100000", &*own, 4_500..=6_700),
            (Some(Entity::AllBrokers), "200000", "*", 1_700..=3_700),
            (Some(Entity::AllBrokers), "100000", &*other, 0..=700),
            (Some(Entity::Broker(1 - node)), "100000", "*", 0..=700),
            (None, "100000", "*", 0..=700),
        ];
        for (entity, rate, replicas, expected_ms) in table {
            let mut properties = vec![("replica.fetch.max.bytes", "20000")];
            properties.extend(entity.is_none().then_some((rate_key, rate)));
            let mut cluster = replicated(&properties);
            entity.into_iter().for_each(|entity| cluster.alter(entity, &[(rate_key, rate)]));
            cluster.alter(Entity::Topic("t"), &[(replicas_key, replicas)]);
            cluster.stop(1);
            (0..60).for_each(|_| _ = time_write(&mut cluster, 9_900));
            cluster.start(1);
            let elapsed =
                cluster.wait_until("it is in sync", |it| it.partition("t", 0).isr.len() == 2);
            assert_within(elapsed, expected_ms, (rate_key, entity, replicas));
        }
    }
}
