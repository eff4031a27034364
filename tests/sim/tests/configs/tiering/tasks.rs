//! When copies and deletions run, how many at once, and how fast.

use io_api::RemoteThreads;

use super::*;

// Tests configs (broker): remote.log.manager.task.interval.ms
#[test]
fn remote_retention_runs_once_per_task_interval() {
    for (interval, expected_ms) in [("1000", 0..=2_500), ("20000", 12_000..=22_000)] {
        let mut cluster = tiered(Scope::File, &[("remote.log.manager.task.interval.ms", interval)]);
        create_filled(&mut cluster, "t", &[NO_LOCAL_RETENTION, ("retention.ms", "60000")], 0);
        let start = cluster.now();
        for _ in 0..10 {
            append(&mut cluster, "t", 1);
            cluster.run_ms(5_000);
        }
        let delays = (0..6).map(|offset| {
            cluster.time_until(60_000, 250, |it| it.list_offset("t", EARLIEST) > offset).unwrap();
            let expiry_ms = 60_000 + 5_000 * offset.unsigned_abs();
            cluster.ms_since(start).checked_sub(expiry_ms).expect("the segment has expired")
        });
        assert_within(delays.max().unwrap(), expected_ms, interval);
    }
}

/// The milliseconds between the first attempts to copy a segment to a store that is down.
fn retry_delays(backoff: &str, backoff_max: &str, jitter: &str) -> Vec<u64> {
    let configs = [
        ("remote.log.manager.task.retry.backoff.ms", backoff),
        ("remote.log.manager.task.retry.backoff.max.ms", backoff_max),
        ("remote.log.manager.task.retry.jitter", jitter),
    ];
    let mut cluster = tiered(Scope::File, &configs);
    cluster.world().set_store_faults(StoreFaults::OUTAGE);
    create_filled(&mut cluster, "t", &[], 2);
    let attempts = 1..=8;
    let delays =
        attempts.map(|count| cluster.wait_until("a copy", |it| stored_segments(it) >= count));
    Vec::from_iter(delays).split_off(1)
}

// Tests configs (broker): remote.log.manager.task.retry.backoff.ms
// Tests configs (broker): remote.log.manager.task.retry.backoff.max.ms
#[test]
fn the_delay_after_a_failed_copy_doubles_up_to_its_limit() {
    let delays = retry_delays("1000", "3000", "0");
    for (delay, expected) in delays.iter().zip([1_000, 2_000, 3_000, 3_000, 3_000, 3_000, 3_000]) {
        assert_within(*delay, expected - 20..=expected + 250, &delays);
    }
}

// Tests configs (broker): remote.log.manager.task.retry.jitter
#[test]
fn the_jitter_varies_that_delay() {
    let delays = retry_delays("4000", "4000", "0.5");
    delays.iter().for_each(|delay| assert_within(*delay, 1_980..=6_250, &delays));
    // The default allows a fifth.
    assert!(delays.iter().any(|delay| !(3_180..=5_050).contains(delay)), "{delays:?}");
}

// Tests configs (broker, dynamic): remote.log.manager.copy.max.bytes.per.second
// Tests configs (broker): remote.log.manager.copy.quota.window.num
// Tests configs (broker): remote.log.manager.copy.quota.window.size.seconds
#[test]
fn a_backlog_is_copied_at_the_quota_after_a_burst_of_its_windows() {
    let rate = ("remote.log.manager.copy.max.bytes.per.second", "10000");
    let windows = ("remote.log.manager.copy.quota.window.num", "2");
    let seconds = ("remote.log.manager.copy.quota.window.size.seconds", "8");
    // Each of the 25 segments takes a second of the quota.
    for (scope, configs, expected_ms) in [
        (Scope::File, &[][..], 0..=3_000),
        (Scope::File, &[rate], 12_000..=15_500),
        (Scope::Dynamic, &[rate], 12_000..=15_500),
        (Scope::File, &[rate, windows], 21_000..=24_500),
        (Scope::File, &[rate, windows, seconds], 7_000..=10_500),
    ] {
        let mut cluster = tiered(scope, configs);
        create_filled(&mut cluster, "t", &[("remote.log.copy.disable", "true")], 26);
        cluster.alter(Entity::Topic("t"), &[("remote.log.copy.disable", "false")]);
        assert_within(await_offset(&mut cluster, LATEST_TIERED, 24), expected_ms, (scope, configs));
    }
}

/// The most segments that appear in or leave the store within a second, until it has `goal`.
fn most_changes_at_once(cluster: &mut Cluster, goal: usize) -> usize {
    let mut counts = vec![stored_segments(cluster); 100];
    cluster.wait_until("the tasks have run", |it| {
        counts.push(stored_segments(it));
        counts.last() == Some(&goal)
    });
    let changes = counts.windows(100).map(|second| second[0].abs_diff(second[99]));
    changes.max().expect("there is a window")
}

// Tests configs (broker, dynamic): remote.log.manager.copier.thread.pool.size
// Tests configs (broker, dynamic): remote.log.manager.expiration.thread.pool.size
#[test]
fn the_pool_sizes_limit_concurrent_copies_and_deletions() {
    for (scope, copiers, deleters) in [(Scope::File, 3, 5), (Scope::Dynamic, 12, 6)] {
        let sizes = [copiers, deleters].map(|size: usize| size.to_string());
        let configs = [
            ("remote.log.manager.copier.thread.pool.size", &*sizes[0]),
            ("remote.log.manager.expiration.thread.pool.size", &*sizes[1]),
        ];
        let mut cluster = tiered(scope, &configs);
        let topics = Vec::from_iter((0..16).map(|number| format!("t{number}")));
        // A lag postpones all copies, and a broker default then releases them together.
        cluster.alter(Entity::AllBrokers, &[("log.remote.copy.lag.ms", "3600000")]);
        topics.iter().for_each(|topic| create_filled(&mut cluster, topic, &[], 2));
        slow_down_store(&mut cluster, 1_000);
        let release = [("log.remote.copy.lag.ms", "0")];
        cluster.alter(Entity::AllBrokers, &release);
        cluster.run_ms(800);
        assert_eq!(stored_segments(&mut cluster), copiers, "{scope:?}");
        cluster.wait_until("all are copied", |it| stored_segments(it) == topics.len());
        cluster.run_ms(3_000);

        cluster.alter(Entity::AllBrokers, &[("log.retention.bytes", "1")]);
        assert_eq!(most_changes_at_once(&mut cluster, 0), deleters, "{scope:?}");
    }
}

/// The threads belong to the driver. The tests of `remote_store` show that they follow the limits.
// Tests configs (dynamic): remote.log.reader.threads
#[test]
fn the_driver_gets_each_new_pool_size() {
    let mut cluster = tiered(Scope::File, &[]);
    for (name, value, [readers, copiers, deleters]) in [
        ("remote.log.reader.threads", "20", [20, 10, 10]),
        ("remote.log.manager.copier.thread.pool.size", "15", [20, 15, 10]),
        ("remote.log.manager.expiration.thread.pool.size", "5", [20, 15, 5]),
    ] {
        cluster.alter(Entity::AllBrokers, &[(name, value)]);
        let expected = RemoteThreads { readers, copiers, deleters };
        assert_eq!(cluster.world().object_store().threads(0), Some(expected));
    }
}

// Tests configs (broker): remote.log.metadata.custom.metadata.max.bytes
#[test]
fn custom_metadata_above_the_limit_ends_the_copies_of_a_partition() {
    let raised = [("remote.log.metadata.custom.metadata.max.bytes", "200")];
    for (configs, bytes, uploads, kept) in
        [(&[][..], 129, 1, 0), (&raised, 200, 2, 2), (&raised, 201, 1, 0)]
    {
        let mut cluster = tiered(Scope::File, configs);
        cluster.world().set_custom_metadata(vec![1; bytes].into());
        create_filled(&mut cluster, "t", &[NO_LOCAL_RETENTION], 3);
        cluster.run_ms(10_000);
        assert_eq!(cluster.world().object_store().counts().copies, uploads, "{bytes}");
        assert_eq!(stored_segments(&mut cluster), kept, "{bytes}");
        assert_eq!(cluster.list_offset("t", EARLIEST_LOCAL), kept as i64, "{bytes}");
    }
}
