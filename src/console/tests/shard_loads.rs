//! The load of each shard, its busiest partitions and its moves.

use telemetry::{BusyPartition, Delegations, DiskWork, ShardLoad};

use super::*;

/// Shard 0 has no traffic. Shard 1 is busy for 3/4 of the time, and the quorum shard for 1/8.
fn loaded(seconds: u32) -> Sample {
    let mut sample = sample(seconds, |_| {});
    let hottest = [(2, 0.5), (0, 0.125)];
    let hottest = hottest.map(|(index, busy)| BusyPartition { name: replica(index).name, busy });
    let delegations = Delegations { completed: 9, timed_out: 2 };
    let load =
        ShardLoad { hottest: hottest.into(), partition_moves: 3, connection_moves: 5, delegations };
    let report = DataReport { shard: ShardId(1), load, ..DataReport::clone(&sample.node.data[0]) };
    sample.node.data.push(Arc::new(report));
    sample.report_ages.push(Duration::ZERO);
    for (shard, eighths) in [(1, 6), (2, 1)] {
        let busy = SECOND * seconds * eighths / 8;
        sample.threads.push(Thread { shard: ShardId(shard), busy, ..Thread::default() });
    }
    sample
}

#[test]
fn the_metrics_name_the_busiest_partitions_and_count_the_moves_of_each_shard() {
    let text = body("/metrics", &loaded(1), &History::default());
    let busy = text.lines().filter(|it| it.starts_with("corelane_shard_partition_busy_ratio"));
    let expected = [
        r#"corelane_shard_partition_busy_ratio{shard="1",topic="t",partition="2"} 0.5"#,
        r#"corelane_shard_partition_busy_ratio{shard="1",topic="t",partition="0"} 0.125"#,
    ];
    assert_eq!(Vec::from_iter(busy), expected);
    assert_lines(
        &text,
        &[
            "# TYPE corelane_shard_partition_busy_ratio gauge",
            "# TYPE corelane_shard_partition_moves_total counter",
            r#"corelane_shard_partition_moves_total{shard="0"} 0"#,
            r#"corelane_shard_partition_moves_total{shard="1"} 3"#,
            r#"corelane_shard_connection_moves_total{shard="0"} 0"#,
            r#"corelane_shard_connection_moves_total{shard="1"} 5"#,
            r#"corelane_shard_delegations_total{shard="1"} 9"#,
            r#"corelane_shard_delegation_timeouts_total{shard="1"} 2"#,
        ],
    );
}

#[test]
fn the_console_gets_the_load_and_the_busiest_partitions_of_each_shard() {
    let mut history = History::default();
    (1..=3).for_each(|second| history.record(loaded(second)));
    let node = api("node", &loaded(3), &history);
    let threads = node["threads"].as_array().unwrap().iter();
    let loads = threads.map(|it| json!([it["role"], it["utilisation"], it["hottest"]]));
    let hottest = json!([
        { "topic": "t", "partition": 2, "busy": 0.5 },
        { "topic": "t", "partition": 0, "busy": 0.125 },
    ]);
    let expected = json!([["data", 0.25, []], ["data", 0.75, hottest], ["quorum", 0.125, []]]);
    assert_eq!(Value::from_iter(loads), expected);
}

#[test]
fn the_disk_work_of_all_shards_is_summed_for_the_metrics_and_the_console() {
    let working = |seconds: u32| {
        let (mut sample, syncs) = (loaded(seconds), u64::from(seconds) * 10);
        let work =
            DiskWork { dirty_bytes: 7, syncs, sync_micros: syncs * 5_000, ..DiskWork::default() };
        for shard in sample.node.data.iter_mut().map(Arc::make_mut) {
            let directory =
                |path: &str| LogDirReport { path: path.into(), is_online: true, is_full: false };
            shard.log_dirs = ["/a", "/b"].map(directory).into();
            shard.disks = vec![DiskWork::default(), work];
        }
        sample
    };
    let mut history = History::default();
    (1..=3).for_each(|second| history.record(working(second)));
    let expected = [
        r#"corelane_log_dir_dirty_bytes{path="/a"} 0"#,
        r#"corelane_log_dir_dirty_bytes{path="/b"} 14"#,
        r#"corelane_log_dir_sync_seconds_total{path="/b"} 0.3"#,
    ];
    assert_lines(&body("/metrics", &working(3), &history), &expected);
    let node = api("node", &working(3), &history);
    let each = node["log_dirs"].as_array().unwrap().iter();
    let each = each.map(|it| json!([it["syncs_per_second"], it["sync_mean_ms"]]));
    assert_eq!(Value::from_iter(each), json!([[0.0, null], [20.0, 5.0]]));
}
