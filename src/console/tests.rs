mod clients;
mod cluster_view;
mod followers;
mod health;
mod moves;
mod outlook;
mod shard_loads;
mod tiering;

use std::sync::Arc;

use base::{
    Duration, LeaderEpoch, NodeId, Offset, PartitionIndex, ShardId, SortedSet, TopicPartition, Uuid,
};
use config::{BrokerConfig, ProcessRoles};
use http::Request;
use metadata::Image;
use protocol::{PartitionRecord, RegisterBrokerRecord, TopicRecord};
use serde_json::{Value, json};
use telemetry::{
    ApiReport, BrokerState, CommittedOffset, DataReport, GroupReport, Idleness, Latency,
    LedSharePartition, LogDirReport, NodeReport, PartitionReport, QuorumReport, RaftReport,
    ShareOffset, Stage, TopicCounters, TopicReport,
};

use crate::metrics::{GROUPS_MAX, OFFSETS_MAX, PARTITIONS_MAX, SHARE_PARTITIONS_MAX, TOPICS_MAX};
use crate::sample::shown;
use crate::{History, Identity, Probe, Process, Route, Sample, Settings, Thread};

const SECOND: Duration = Duration::from_secs(1);

fn add_topics(data: &mut DataReport, topics: impl IntoIterator<Item = TopicReport>) {
    for (id, topic) in (1_u128..).zip(topics) {
        data.all_topics += topic.counters;
        data.topics.insert(Uuid(id.to_be_bytes()), topic);
    }
}

/// Broker 1, and topic `t`: partition 0 is in sync, 1 is under-replicated and 2 is offline.
fn image(fenced: bool) -> Image {
    let (mut image, topic_id) = (Image::default(), Uuid([7; 16]));
    let broker = RegisterBrokerRecord { broker_id: 1, fenced, ..Default::default() };
    image.replay(&broker.into()).unwrap();
    image.replay(&TopicRecord { name: "t".into(), topic_id, ..Default::default() }.into()).unwrap();
    for (partition_id, leader, isr) in [(0, 1, vec![1, 2]), (1, 2, vec![2]), (2, -1, vec![])] {
        let (replicas, defaults) = (vec![1, 2], PartitionRecord::default());
        let record = PartitionRecord { partition_id, topic_id, replicas, isr, leader, ..defaults };
        image.replay(&record.into()).unwrap();
    }
    image
}

fn quorum(fenced: bool, leader: Option<NodeId>) -> Option<Arc<QuorumReport>> {
    let raft = RaftReport {
        state: "follower",
        leader: leader.or(Some(NodeId(2))),
        has_live_leader: leader.is_some(),
        epoch: LeaderEpoch(3),
        vote: None,
        high_watermark: None,
        log_end_offset: Offset(9),
        log_end_epoch: LeaderEpoch(3),
        voters: vec![NodeId(1), NodeId(2)],
        progress: Vec::new(),
    };
    let (image, raft) = (Some(Arc::new(image(fenced))), Some(raft));
    Some(Arc::new(QuorumReport { image, raft, ..QuorumReport::default() }))
}

/// A running node whose thread has been busy for a quarter of the time.
fn sample(seconds: u32, change: impl FnOnce(&mut DataReport)) -> Sample {
    let mut data = DataReport { state: BrokerState::Running, ..DataReport::default() };
    change(&mut data);
    let identity = Identity {
        node_id: NodeId(1),
        cluster_id: "cluster".to_owned(),
        roles: ProcessRoles { broker: true, controller: true },
        version: "1",
        commit: "0123456789ab",
        features: "azure,gcs",
        started_ms: 0,
        min_isr: 1,
    };
    Sample {
        identity: Arc::new(identity),
        wall_ms: i64::from(seconds) * 1000,
        uptime: SECOND * seconds,
        node: NodeReport { data: vec![Arc::new(data)], quorum: quorum(false, Some(NodeId(2))) },
        report_ages: vec![Duration::ZERO; 2],
        threads: vec![Thread {
            shard: ShardId(0),
            busy: SECOND * seconds / 4,
            ..Thread::default()
        }],
    }
}

fn replica(partition: i32) -> PartitionReport {
    PartitionReport {
        name: TopicPartition { topic: "t".into(), partition: PartitionIndex(partition) },
        is_leader: partition == 0,
        replicas: 2,
        in_sync_replicas: 2,
        min_in_sync_replicas: 2,
        start_offset: Offset(0),
        end_offset: Offset(12),
        high_watermark: Offset(10),
        last_stable_offset: Offset(9),
        size_bytes: 100,
    }
}

/// A group that has committed offset 4 in these partitions of `t`.
fn group(id: &str, partitions: std::ops::Range<i32>) -> GroupReport {
    let offset = |index| CommittedOffset {
        topic: "t".into(),
        partition: PartitionIndex(index),
        offset: Offset(4),
    };
    let offsets = partitions.map(offset).collect();
    GroupReport {
        id: id.into(),
        kind: "classic",
        state: "Empty",
        members: 0,
        idleness: Idleness::UNUSED,
        offsets,
    }
}

/// A share group's position in a partition of `t`.
fn share_offset(group: &str, partition: i32, progress: i64) -> ShareOffset {
    let (topic, partition) = (Uuid([7; 16]), PartitionIndex(partition));
    ShareOffset {
        group: group.into(),
        topic,
        partition,
        progress: Offset(progress),
        idleness: Idleness::UNUSED,
    }
}

fn body(path: &str, sample: &Sample, history: &History) -> String {
    let request = Request::get(path).body(()).unwrap();
    let settings = settings("~listener=:1").unwrap().unwrap();
    let Route::View(view) = Route::of(&request, &settings) else { panic!("{path}") };
    String::from_utf8(view.render(sample, history, Process::default).body().to_vec()).unwrap()
}

fn api(resource: &str, sample: &Sample, history: &History) -> Value {
    serde_json::from_str(&body(&format!("/api/v1/{resource}"), sample, history)).unwrap()
}

#[track_caller]
fn assert_lines(text: &str, expected: &[&str]) {
    for line in expected {
        assert!(text.lines().any(|it| it == *line), "no `{line}`");
    }
}

/// `~` starts a line with the prefix `corelane.admin.`.
fn settings(lines: &str) -> Result<Option<Settings>, String> {
    let file = format!(
        "process.roles=broker\nnode.id=1\ncontroller.quorum.voters=9@h:9\n\
         controller.listener.names=C\nlisteners=PLAINTEXT://:1\n{}",
        lines.replace('~', "\ncorelane.admin.")
    );
    Settings::read(&BrokerConfig::parse(file.as_bytes()).unwrap())
}

#[test]
fn settings_give_a_url_or_name_their_fault() {
    assert!(settings("").unwrap().is_none() && settings("~listener=").unwrap().is_none());
    for (lines, expected) in [
        ("~listener=:80", Ok("http://localhost:80/")),
        ("~listener=[::1]:80~tls.enable=true", Ok("https://[::1]:80/")),
        ("~listener=::1:80", Err("HOST:PORT")),
        ("~listener=http://h:80", Err("HOST:PORT")),
        ("~listener=h:65536", Err("HOST:PORT")),
        ("~listener=h:1~password=", Err("password is empty")),
        ("~listener=h:1~password=${env:UNSET}", Err("placeholder")),
        ("~listener=h:1~password=p~username=a:b", Err("colon")),
    ] {
        match (settings(lines), expected) {
            (Ok(Some(settings)), Ok(url)) => assert_eq!(settings.url(80), url),
            (Err(error), Err(cause)) => assert!(error.contains(cause), "{error}"),
            (result, _) => panic!("{lines}: {result:?}"),
        }
    }
}

#[test]
fn an_exposed_listener_gets_a_warning() {
    for (lines, expected) in [
        ("~listener=:1", Some("anyone who can reach")),
        ("~listener=:1~password=p", Some("unencrypted")),
        ("~listener=:1~password=p~tls.enable=true", None),
        ("~listener=localhost:1", None),
    ] {
        match (settings(lines).unwrap().unwrap().warning(), expected) {
            (Some(warning), Some(part)) => assert!(warning.contains(part), "{warning}"),
            (warning, _) => assert_eq!(warning, expected, "{lines}"),
        }
    }
}

#[test]
fn only_the_probes_bypass_the_access_rule() {
    let secured = "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,C:SSL~listener=127.0.0.1:1";
    let (local, password) = ("~listener=localhost:1", "~listener=:1~username=u~password=p");
    for (lines, header, denial) in [
        ("~listener=:1", ("host", "any.name"), None),
        (local, ("host", "localhost:1"), None),
        (local, ("host", "[::1]:1"), None),
        (local, ("host", "localhost.rebound:1"), Some(403)),
        (secured, ("host", "localhost"), Some(403)),
        (password, ("authorization", "basic dTpw"), None),
        (password, ("authorization", "Basic dTpx"), Some(401)),
        (password, ("authorization", "Bearer dTpw"), Some(401)),
        (password, ("authorization", "Basic !"), Some(401)),
        (password, ("host", "localhost"), Some(401)),
    ] {
        let settings = settings(lines).unwrap().unwrap();
        let status = |method: &str, path: &str| {
            let request = Request::builder().method(method).uri(path).header(header.0, header.1);
            match Route::of(&request.body(()).unwrap(), &settings) {
                Route::Fixed(response) => response.status().as_u16(),
                _ => 200,
            }
        };
        for path in [
            "/",
            "/main.js",
            "/metrics",
            "/api/v1/node",
            "/api/v1/cluster/groups",
            "/api/v1/cluster/configs",
        ] {
            assert_eq!(status("GET", path), denial.unwrap_or(200), "{lines} {header:?} {path}");
        }
        assert_eq!(status("GET", "/healthz/../metrics"), denial.unwrap_or(404));
        assert_eq!([status("HEAD", "/healthz"), status("GET", "/readyz?x")], [200, 200]);
        assert_eq!(status("DELETE", "/metrics"), 405);
    }
}

fn fill_disk(sample: &mut Sample) {
    let directory = LogDirReport { path: "/a".into(), is_online: true, is_full: true };
    Arc::make_mut(&mut sample.node.data[0]).log_dirs = vec![directory];
}

fn stall_metadata(sample: &mut Sample) {
    Arc::make_mut(sample.node.quorum.as_mut().unwrap()).is_metadata_stalled = true;
}

#[test]
fn disk_states_are_exported() {
    let (mut sample, history) = (sample(100, |_| {}), History::default());
    assert!(body("/metrics", &sample, &history).contains("\ncorelane_metadata_stalled 0\n"));
    fill_disk(&mut sample);
    stall_metadata(&mut sample);
    let metrics = body("/metrics", &sample, &history);
    assert!(metrics.contains("\ncorelane_log_dir_full{path=\"/a\"} 1\n"), "{metrics}");
    assert!(metrics.contains("\ncorelane_metadata_stalled 1\n"), "{metrics}");
}

#[test]
fn probes_follow_the_node() {
    type Change = fn(&mut Sample);
    fn set_state(sample: &mut Sample, state: BrokerState) {
        Arc::make_mut(&mut sample.node.data[0]).state = state;
    }
    fn drop_broker(sample: &mut Sample, leader: Option<NodeId>) {
        sample.node = NodeReport { data: Vec::new(), quorum: quorum(true, leader) };
        sample.report_ages.pop();
    }
    let cases: [(Change, bool, Option<&str>); 12] = [
        (fill_disk, true, Some("a log directory is full")),
        (stall_metadata, true, Some("the metadata log is stalled")),
        (|_| {}, true, None),
        (|it| it.node.quorum = quorum(false, None), true, None),
        (|it| it.node.quorum = quorum(true, None), true, Some("fenced")),
        (|it| it.node.data.clear(), true, Some("starting")),
        (|it| set_state(it, BrokerState::Recovery), true, Some("recovering")),
        (|it| set_state(it, BrokerState::PendingControlledShutdown), true, Some("shutting down")),
        (|it| it.report_ages[1] = SECOND * 10, true, Some("a shard is stalled")),
        (|it| it.report_ages[0] = SECOND * 60, false, Some("a shard is stalled")),
        (|it| drop_broker(it, Some(NodeId(2))), true, None),
        (|it| drop_broker(it, None), true, Some("the quorum has no leader")),
    ];
    for (index, (change, is_live, not_ready)) in cases.into_iter().enumerate() {
        let mut sample = sample(100, |_| {});
        change(&mut sample);
        assert_eq!(Probe::Liveness.respond(&sample).status().is_success(), is_live, "{index}");
        assert_eq!(Probe::Readiness.failure(&sample), not_ready, "{index}");
        let catching_up = sample.node.broker_state().map(|_| "catching up");
        assert_eq!(Probe::InSync.failure(&sample), not_ready.or(catching_up), "{index}");
    }
}

#[test]
fn history_has_one_point_per_report_and_forgets_old_latencies() {
    let (mut history, mut latency) = (History::default(), Latency::default());
    latency.record(SECOND);
    let mut latest = sample(0, |_| {});
    for second in 1..=400 {
        latency.record(Duration::from_micros(200));
        latest = sample(second, |data| {
            let counters =
                TopicCounters { bytes_in: 500 * u64::from(second), ..Default::default() };
            add_topics(data, [TopicReport { name: "t".into(), counters, used_ms: 0 }]);
            let (requests, stages) =
                (latency.count(), vec![(Stage::Total, latency.clone().into())]);
            data.server.apis =
                vec![ApiReport { name: "Produce", requests, errors: vec![], stages }];
        });
        history.record(latest.clone());
        let (uptime, report_ages) = (latest.uptime + SECOND / 2, vec![SECOND / 2; 2]);
        history.record(Sample { uptime, report_ages, ..latest.clone() });
    }
    let points = api("history", &latest, &history)["points"].take();
    assert_eq!(
        (&points[0]["time_ms"], &points[299]["time_ms"]),
        (&json!(101_000), &json!(400_000))
    );
    assert_eq!(points[299]["bytes_in_per_second"], 500.0);
    assert_eq!(points[299]["produce_p999_ms"], 0.2);
    assert_eq!(api("topics", &latest, &history)["items"][0]["bytes_in_per_second"], 500.0);
    assert_eq!(api("requests", &latest, &history)["items"][0]["requests_per_second"], 1.0);
    let labels = r#"request="Produce",stage="total""#;
    assert_lines(
        &body("/metrics", &latest, &history),
        &[
            r#"kafka_network_requestmetrics_totaltimems{request="Produce",quantile="0.999"} 0.2"#,
            r#"kafka_network_requestmetrics_totaltimems_count{request="Produce"} 401"#,
            &format!(r#"corelane_request_stage_seconds_bucket{{{labels},le="0.0001"}} 0"#),
            &format!(r#"corelane_request_stage_seconds_bucket{{{labels},le="0.00025"}} 400"#),
            r#"corelane_request_stage_seconds_sum{request="Produce",stage="total"} 1.08"#,
            "kafka_network_socketserver_networkprocessoravgidle_percent 0.75",
            "# TYPE kafka_server_brokertopicmetrics_bytesin_total counter",
            "kafka_server_brokertopicmetrics_bytesin_total 200000",
            r#"kafka_server_brokertopicmetrics_bytesin_total{topic="t"} 200000"#,
        ],
    );
}

#[test]
fn rates_are_unknown_while_a_shard_is_stalled() {
    let mut history = History::default();
    // The data shard publishes nothing from second 4 to 99.
    for second in 1..=101 {
        let mut now = sample(second, |_| {});
        if (4..100).contains(&second) {
            now.report_ages[0] = SECOND * (second - 3);
        }
        history.record(now.clone());
        let is_known = (2..8).contains(&second) || second >= 100;
        let known = [
            !api("node", &now, &history)["threads"][0]["utilisation"].is_null(),
            !api("topics", &now, &history)["items"][0]["bytes_in_per_second"].is_null(),
            body("/metrics", &now, &history).contains("avgidle_percent 0.75"),
        ];
        assert_eq!(known, [is_known; 3], "second {second}");
        assert!(now.uptime - history.window_start() <= SECOND * 60, "second {second}");
    }
}

#[test]
fn unknown_lag_is_absent_and_ids_are_escaped() {
    let sample = sample(1, |data| {
        data.partitions = vec![replica(0), replica(1)];
        data.groups.listed =
            vec![group("\"} \\", 0..1), group("partly", 0..2), group("elsewhere", 1..2)];
    });
    let metrics = body("/metrics", &sample, &History::default());
    let lags: Vec<_> =
        metrics.lines().filter_map(|it| it.strip_prefix("corelane_consumer_group_lag")).collect();
    assert_eq!(lags, [r#"{group="\"} \\",topic="t",partition="0"} 6"#]);
    let groups = api("groups", &sample, &History::default())["items"].take();
    let lag = |it: &Value| json!([it["lag"], it["known_lag"], it["partitions_with_unknown_lag"]]);
    let lags = Value::from_iter(groups.as_array().unwrap().iter().map(lag));
    assert_eq!(lags, json!([[6, 6, 0], [null, 6, 1], [null, null, 1]]));
    assert_eq!(api("groups?filter=%22", &sample, &History::default())["total"], 1);
}

#[test]
fn the_offset_limit_omits_whole_groups() {
    let sample = sample(1, |data| {
        let large = group("a", 0..OFFSETS_MAX as i32 - 1);
        data.groups.listed = vec![large, group("b", 0..2), group("c", 0..1)];
    });
    let metrics = body("/metrics", &sample, &History::default());
    let is_exported = |id| metrics.contains(&format!("committed_offset{{group=\"{id}\""));
    assert_eq!(["a", "b", "c"].map(is_exported), [true, false, true]);
    assert_lines(&metrics, &[r#"corelane_metrics_omitted{kind="offset"} 2"#]);
}

#[test]
fn a_share_lag_needs_the_stored_position_and_an_in_sync_replica() {
    let share_group = |id, partitions| {
        let mut group = GroupReport { kind: "share", ..group(id, partitions) };
        group.offsets.iter_mut().for_each(|it| it.offset = Offset(-1));
        group
    };
    let sample = sample(1, |data| {
        data.partitions = vec![replica(0), replica(1)];
        let groups = [("a", 0..1), ("b", 0..2), ("unstarted", 0..1), ("unstored", 0..1)];
        data.groups.listed = groups.map(|(id, partitions)| share_group(id, partitions)).into();
        let stored = [("a", 0, 3), ("b", 0, 8), ("b", 1, 1), ("far", 0, 1), ("unstarted", 0, -1)];
        data.share_offsets.listed = stored.map(|it| share_offset(it.0, it.1, it.2)).into();
        let deleted = ShareOffset { topic: Uuid([8; 16]), ..share_offset("a", 0, 0) };
        data.share_offsets.listed.push(deleted);
    });
    let metrics = body("/metrics", &sample, &History::default());
    let series = |name| Vec::from_iter(metrics.lines().filter_map(|it| it.strip_prefix(name)));
    let lag = |(id, lag)| format!(r#"{{group="{id}",topic="t",partition="0"}} {lag}"#);
    assert_eq!(series("corelane_share_group_lag"), [("a", 7), ("b", 2), ("far", 9)].map(lag));
    assert_eq!(series("corelane_share_group_progress_offset").len(), 4);
    assert!(series("corelane_consumer_group_committed_offset").is_empty());
    let rows = |resource, fields: [&str; 3]| {
        let items = api(resource, &sample, &History::default())["items"].take();
        let row = |it: &Value| Value::from_iter(fields.map(|field| it[field].clone()));
        Value::from_iter(items.as_array().unwrap().iter().map(row))
    };
    assert_eq!(
        rows("groups", ["id", "lag", "known_lag"]),
        json!([["a", 7, 7], ["b", null, 2], ["unstarted", null, null], ["unstored", null, null]])
    );
    assert_eq!(
        rows("share-partitions?filter=a", ["group", "progress_offset", "lag"]),
        json!([["far", 1, 9], ["a", 3, 7], ["unstarted", null, null]])
    );
}

#[test]
fn the_share_partition_limit_omits_whole_groups_without_lag() {
    let sample = sample(1, |data| {
        data.partitions = vec![replica(0)];
        let sizes = [("a", 2, 10), ("b", 1, 10), ("c", SHARE_PARTITIONS_MAX as i32 - 1, 9)];
        let each = sizes
            .into_iter()
            .flat_map(|(id, size, at)| (0..size).map(move |it| share_offset(id, it, at)));
        (data.share_offsets.listed, data.share_offsets.omitted) = (each.collect(), 10);
    });
    let metrics = body("/metrics", &sample, &History::default());
    let is_exported = |id| metrics.contains(&format!("progress_offset{{group=\"{id}\""));
    assert_eq!(["a", "b", "c"].map(is_exported), [false, true, true]);
    assert_lines(&metrics, &[r#"corelane_metrics_omitted{kind="share_partition"} 12"#]);
}

#[test]
fn led_share_partitions_get_one_series_each_up_to_the_limit() {
    let sample = sample(1, |data| {
        let led = |partition| LedSharePartition {
            group: "g".into(),
            topic: Uuid([7; 16]),
            partition: PartitionIndex(partition),
            in_flight_records: 4,
            expired_locks: 2,
        };
        let idle = |it| LedSharePartition { in_flight_records: 0, expired_locks: 0, ..led(it) };
        let idle = (0..SHARE_PARTITIONS_MAX as i32).chain([0]).map(idle);
        data.led_share_partitions = idle.chain([led(99_999)]).collect();
        data.led_share_partitions_omitted = 2;
    });
    let metrics = body("/metrics", &sample, &History::default());
    let (prefix, labels) =
        ("kafka_server_sharepartitionmetrics", r#"group="g",topic="t",partition="99999""#);
    assert_lines(
        &metrics,
        &[
            &format!("{prefix}_inflightmessagecount{{{labels}}} 4"),
            &format!("{prefix}_acquisitionlocktimeout_total{{{labels}}} 2"),
            r#"corelane_metrics_omitted{kind="led_share_partition"} 3"#,
        ],
    );
    assert_eq!(metrics.matches("inflightmessagecount{").count(), SHARE_PARTITIONS_MAX);
}

#[test]
fn only_topics_with_share_requests_get_their_series() {
    let sample = sample(1, |data| {
        let topic = |(name, share_fetch_requests): (&str, u64)| TopicReport {
            name: name.into(),
            counters: TopicCounters { share_fetch_requests, ..Default::default() },
            used_ms: 0,
        };
        add_topics(data, [("jobs", 2), ("t", 0)].map(topic));
    });
    let metrics = body("/metrics", &sample, &History::default());
    let name = "kafka_server_brokertopicmetrics_totalsharefetchrequests_total";
    let series = Vec::from_iter(metrics.lines().filter_map(|it| it.strip_prefix(name)));
    assert_eq!(series, [" 2", r#"{topic="jobs"} 2"#]);
}

#[test]
fn group_counts_and_counters_are_summed_over_the_shards() {
    let mut sample = sample(1, |data| {
        let counts =
            [("classic", "Stable", 1), ("streams", "Stable", 2), ("streams", "NotReady", 3)];
        data.groups.counts = counts.map(|(kind, state, count)| ((kind, state), count)).into();
        (data.groups.offsets, data.group_counters.share_rebalances) = (4, 7);
        (data.group_coordinators.failed, data.share_coordinators.loading) = (1, 2);
        data.transaction_coordinators.active = 3;
    });
    sample.node.data.push(Arc::clone(&sample.node.data[0]));
    assert_lines(
        &body("/metrics", &sample, &History::default()),
        &[
            r#"kafka_server_group_coordinator_metrics_group_count{protocol="streams"} 10"#,
            r#"kafka_server_group_coordinator_metrics_streams_group_count{state="NotReady"} 6"#,
            r#"kafka_server_group_coordinator_metrics_consumer_group_count{state="Stable"} 0"#,
            "# TYPE kafka_server_group_coordinator_metrics_share_group_rebalance_count counter",
            "kafka_server_group_coordinator_metrics_share_group_rebalance_count 14",
            "kafka_coordinator_group_groupmetadatamanager_numgroupsstable 2",
            "kafka_coordinator_group_groupmetadatamanager_numoffsets 8",
            "kafka_server_group_coordinator_metrics_offset_count 8",
            r#"kafka_server_group_coordinator_metrics_classic_group_count{state="Stable"} 2"#,
            r#"kafka_server_group_coordinator_metrics_num_partitions{state="failed"} 2"#,
            r#"kafka_server_share_coordinator_metrics_num_partitions{state="loading"} 4"#,
            r#"corelane_transaction_coordinator_partitions{state="active"} 6"#,
        ],
    );
}

#[test]
fn shortened_ids_stay_distinct() {
    let long = "é".repeat(16_000);
    let ids = [format!("a{long}1"), format!("a{long}2"), "\n".to_owned(), "\0".to_owned()];
    let all: SortedSet<String> = ids.iter().map(|id| shown(id)).collect();
    assert_eq!(all.len(), ids.len());
    assert!(all.iter().all(|it| it.len() < 256 && !it.contains(char::is_control)));
}

#[test]
fn unhealthy_partitions_come_first() {
    let (sample, history) = (sample(1, |it| it.partitions = vec![replica(0)]), History::default());
    let items = api("topics/t", &sample, &history)["items"].take();
    let row = |it: &Value| json!([it["partition"], it["leader"], it["high_watermark"]]);
    let rows = Value::from_iter(items.as_array().unwrap().iter().map(row));
    assert_eq!(rows, json!([[2, null, null], [1, 2, null], [0, 1, 10]]));
    let cluster = api("cluster", &sample, &history);
    let counts = json!([cluster["under_replicated_partitions"], cluster["offline_partitions"]]);
    assert_eq!(counts, json!([2, 1]));
    assert_eq!(body("/api/v1/topics/absent", &sample, &history), "not found\n");
}

#[test]
fn the_limits_on_series_omit_the_least_useful() {
    let sample = sample(1, |data| {
        let topic = |name: String, bytes_in| {
            let counters = TopicCounters { bytes_in, ..TopicCounters::default() };
            TopicReport { name: name.into(), counters, used_ms: 0 }
        };
        let quiet = (0..TOPICS_MAX).map(|index| topic(index.to_string(), 1));
        let live = TopicReport { used_ms: i64::MAX, ..topic("y".into(), 0) };
        let quiet = quiet.map(|it| TopicReport { used_ms: i64::MIN, ..it });
        add_topics(data, quiet.chain([live, topic("z".into(), 100)]));
        data.partitions = (0..PARTITIONS_MAX as i32).map(replica).collect();
        data.partitions.push(PartitionReport { in_sync_replicas: 1, ..replica(99_999) });
        data.groups.listed = (0..GROUPS_MAX).map(|id| group(&format!("{id}"), 0..5)).collect();
        let name = TopicPartition { topic: "y".into(), ..replica(0).name };
        data.partitions.push(PartitionReport { name, size_bytes: 1, ..replica(0) });
        data.groups.listed.iter_mut().for_each(|it| it.idleness = Idleness::since(0, 0));
        data.groups.listed.push(GroupReport { idleness: Idleness::IN_USE, ..group("z", 0..1) });
        let abandoned = (0..SHARE_PARTITIONS_MAX as i32).map(|it| share_offset("a", it, 1));
        let live = ShareOffset { idleness: Idleness::since(0, 0), ..share_offset("y", 0, 10) };
        data.share_offsets.listed = abandoned.chain([live]).collect();
    });
    assert_lines(
        &body("/metrics", &sample, &History::default()),
        &[
            r#"kafka_server_brokertopicmetrics_bytesin_total{topic="z"} 100"#,
            r#"kafka_server_brokertopicmetrics_bytesin_total{topic="y"} 0"#,
            r#"kafka_log_log_size{topic="t",partition="99999"} 100"#,
            r#"kafka_log_log_size{topic="y",partition="0"} 1"#,
            r#"corelane_share_group_progress_offset{group="y",topic="t",partition="0"} 10"#,
            r#"corelane_consumer_group_committed_offset{group="z",topic="t",partition="0"} 4"#,
        ],
    );
}

#[test]
fn series_and_lists_are_bounded() {
    let sample = sample(1, |data| {
        let counters = TopicCounters { messages_in: 1, ..TopicCounters::default() };
        let topic = |index| TopicReport { name: format!("{index}").into(), counters, used_ms: 0 };
        add_topics(data, (0..TOPICS_MAX + 1).map(topic));
        data.partitions = (0..PARTITIONS_MAX as i32 + 2).map(replica).collect();
        data.groups.listed = (0..GROUPS_MAX + 3).map(|id| group(&format!("{id}"), 0..5)).collect();
        data.partitions.last_mut().unwrap().size_bytes = 1 << 40;
    });
    let metrics = body("/metrics", &sample, &History::default());
    for (prefix, limit) in [
        ("kafka_server_brokertopicmetrics_messagesin_total{", TOPICS_MAX),
        ("kafka_log_log_size{", PARTITIONS_MAX),
        ("corelane_consumer_group_members{", GROUPS_MAX),
        ("corelane_consumer_group_info{", GROUPS_MAX),
        ("corelane_consumer_group_committed_offset{", OFFSETS_MAX),
    ] {
        assert_eq!(metrics.lines().filter(|line| line.starts_with(prefix)).count(), limit);
    }
    assert_lines(
        &metrics,
        &[
            "kafka_server_brokertopicmetrics_messagesin_total 10001",
            // No shard lists the hosted topic `t`.
            r#"corelane_metrics_omitted{kind="topic"} 2"#,
            r#"corelane_metrics_omitted{kind="partition"} 2"#,
            r#"kafka_log_log_size{topic="t",partition="20001"} 1099511627776"#,
            r#"corelane_metrics_omitted{kind="group"} 3"#,
            r#"corelane_metrics_omitted{kind="offset"} 5015"#,
        ],
    );
    let groups = api("groups", &sample, &History::default());
    assert_eq!(groups["items"].as_array().unwrap().len(), crate::api::ITEMS_MAX);
    assert_eq!(groups["total"], GROUPS_MAX + 3);
}
