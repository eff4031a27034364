//! The alerts and the dashboard of `deploy/`, against a real Prometheus.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use blackbox::wire::Batch;
use blackbox::{Broker, Running, await_that, corelane, free_port};
use client::{Client, ClientSettings};
use protocol::ErrorCode;
use serde_json::Value;
use tempfile::TempDir;

use super::{HOSTILE, Monitored, TOPIC, get, is_kafka, json};

/// These nodes have no TLS listener, so `outlook` looks for the metrics with this prefix.
pub(super) const TLS_PREFIX: &str = "corelane_tls_";
/// It has a series only while a broker is unhealthy, so `demotion` looks for it.
const UNHEALTHY: &str = "corelane_broker_unhealthy";
/// These metrics have series only while a quota is in use.
const QUOTA_SUFFIX: &str = "_throttle_time";

#[test]
fn the_rules_are_valid_and_pass_their_tests() {
    for line in ["check config prometheus.yml", "test rules alerts_test.yml"] {
        let mut promtool = Command::new("promtool");
        promtool.args(line.split(' ')).current_dir(deploy("prometheus"));
        Running::start(&mut promtool).finish().ok();
    }
}

#[test]
fn a_client_with_quotas_has_the_series_of_their_alert() {
    if is_kafka() {
        return;
    }
    let port = free_port();
    let broker = Broker::start(&[("corelane.admin.listener", &format!("127.0.0.1:{port}"))]);
    broker.client().create_topic(TOPIC, 1, &[]);
    let mut command = Command::new(corelane());
    command.args(["quota", "create", "--client-id", "app", "-b", &broker.address()]);
    command.args(["producer_byte_rate=99999", "consumer_byte_rate=99999", "request_percentage=99"]);
    Running::start(&mut command).finish().ok();
    let settings = ClientSettings::default().with_default_client_id("app");
    let mut client = Client::open(&broker.address(), &settings).expect("the broker accepts");
    for metric in metrics_in(&read("prometheus/alerts.yml")).filter(|it| it.ends_with(QUOTA_SUFFIX))
    {
        let is_series = |it: &str| it.starts_with(metric) && it.contains("client_id=\"app\"");
        await_that(metric, || {
            let offset = client.produce(TOPIC, 0, Batch::default().encode().into());
            offset.and_then(|offset| client.fetch(TOPIC, 0, offset)).is_ok()
                && get(port, "/metrics").is_some_and(|(_, text)| text.lines().any(is_series))
        });
    }
}

#[test]
fn three_nodes_fill_the_dashboard_and_a_killed_one_fires_alerts() {
    if is_kafka() {
        return;
    }
    let mut nodes = Monitored::start(&[]);
    let prometheus = Prometheus::start(nodes.admin_ports);
    let (mut batches, mut bytes) = (1, nodes.produce(10));
    nodes.commit(HOSTILE, 4);
    nodes.commit("line\nbreak\0", 1);
    nodes.reset_share_group("jobs", 3);
    nodes.join_streams_group("line\nbreak\0");
    super::begin_transaction(&nodes.ports(), HOSTILE, super::TOPIC, &[0]);
    let corrupt = Batch { checksum_flip: 1, ..Batch::default() }.encode();
    let rejected = nodes.producer.produce(TOPIC, 0, &corrupt);
    assert_eq!(rejected.map(|it| it.0), Some(ErrorCode::CORRUPT_MESSAGE));
    prometheus.awaits("sum(up)", 3);

    for query in dashboard_queries() {
        await_that(&format!("{query} has data"), || {
            // Quantiles need requests between two scrapes.
            (batches, bytes) = (batches + 1, bytes + nodes.produce(10));
            prometheus.values(&query).iter().any(|value| value.is_finite())
        });
    }
    let alerts = read("prometheus/alerts.yml");
    for metric in metrics_in(&alerts).filter(|it| !is_conditional(it)) {
        await_that(&format!("{metric} exists"), || !prometheus.values(metric).is_empty());
    }
    assert_eq!(nodes.producer.read_all(TOPIC, 0).len(), 10 * batches);
    let of_topic = |name| format!("sum(kafka_server_brokertopicmetrics_{name}{{topic='{TOPIC}'}})");
    let of_group = |name| format!("{name}{{group={HOSTILE:?}, topic='{TOPIC}', partition='0'}}");
    let of_jobs = |name| format!("{name}{{group='jobs', topic='{TOPIC}', partition='0'}}");
    let of_coordinators = |name| format!("sum(kafka_server_group_coordinator_metrics_{name})");
    let stage = "corelane_request_stage_seconds_count{request='Produce', stage='total'}";
    for (query, expected) in [
        (of_topic("messagesin_total"), 10 * batches),
        (of_topic("bytesin_total"), bytes),
        (of_topic("bytesout_total"), bytes),
        (of_topic("failedproducerequests_total"), 1),
        (format!("sum(kafka_log_log_size{{topic='{TOPIC}'}})"), 3 * bytes),
        ("kafka_network_requestmetrics_requests_total{request='Produce'}".into(), batches + 1),
        ("kafka_network_requestmetrics_errors_total{error='CORRUPT_MESSAGE'}".into(), 1),
        (stage.into(), batches + 1),
        (of_group("corelane_consumer_group_lag"), 10 * batches - 4),
        (of_group("corelane:consumer_group_lag"), 10 * batches - 4),
        (of_jobs("corelane_share_group_lag"), 10 * batches - 3),
        (of_jobs("corelane:share_group_lag"), 10 * batches - 3),
        ("count(corelane_consumer_group_members)".into(), 3),
        (of_coordinators("group_count{protocol='classic'}"), 1),
        (of_coordinators("num_partitions{state!='active'}"), 0),
        ("count(kafka_server_group_coordinator_metrics_num_partitions > 0)".into(), 3),
        (of_coordinators("share_group_count{state='Empty'}"), 1),
        (of_coordinators("streams_group_count{state='NotReady'}"), 1),
        (of_coordinators("streams_group_rebalance_count"), 1),
        ("sum(kafka_coordinator_group_groupmetadatamanager_numoffsets)".into(), 2),
        ("sum(corelane_transactions_open)".into(), 1),
        ("count(corelane_transaction_oldest_open_seconds > 0)".into(), 1),
        ("sum(kafka_controller_kafkacontroller_activecontrollercount)".into(), 1),
        (format!("absent({UNHEALTHY})"), 1),
        ("absent(ALERTS{alertname=~'.*(NodeDown|UnderReplicated.*)'})".into(), 1),
    ] {
        prometheus.awaits(&query, expected);
    }

    nodes.cluster.node(nodes.leader).kill();
    let instance = format!("instance='127.0.0.1:{}'", nodes.admin_port(nodes.leader));
    for alert in [format!("NodeDown', {instance}"), "UnderReplicatedPartitions'".to_owned()] {
        prometheus.awaits(&format!("ALERTS{{alertstate='firing', alertname='Corelane{alert}}}"), 1);
    }
}

fn is_conditional(metric: &str) -> bool {
    metric.starts_with(TLS_PREFIX) || metric == UNHEALTHY || metric.ends_with(QUOTA_SUFFIX)
}

struct Prometheus {
    port: u16,
    _process: Running,
    _directory: TempDir,
}

impl Prometheus {
    /// Runs the files of `deploy/` with these targets, and with seconds in place of minutes.
    fn start(targets: [u16; 3]) -> Self {
        let (directory, port) = (TempDir::new().expect("a directory"), free_port());
        let mut config = read("prometheus/prometheus.yml").replace("15s", "1s");
        for (example, port) in (9404..).zip(targets) {
            config = config.replace(&format!(":{example}"), &format!(":{port}"));
        }
        let alerts = read("prometheus/alerts.yml");
        let shorten = |line| if str::contains(line, " for: ") { "        for: 1s" } else { line };
        let alerts = alerts.lines().map(shorten).collect::<Vec<_>>().join("\n");
        fs::write(directory.path().join("prometheus.yml"), config).expect("writing");
        fs::write(directory.path().join("alerts.yml"), alerts).expect("writing");
        let mut command = Command::new("prometheus");
        command.args(["--config.file=prometheus.yml", "--storage.tsdb.path=data"]);
        command.arg(format!("--web.listen-address=127.0.0.1:{port}")).current_dir(&directory);
        Self { port, _process: Running::start(&mut command), _directory: directory }
    }

    /// Empty until it has started.
    fn values(&self, query: &str) -> Vec<f64> {
        let encoded: String = query.bytes().map(|byte| format!("%{byte:02X}")).collect();
        let Some(answer) = json(self.port, &format!("/api/v1/query?query={encoded}")) else {
            return Vec::new();
        };
        let series = answer["data"]["result"].as_array();
        let series = series.unwrap_or_else(|| panic!("{query}: {answer}"));
        series.iter().filter_map(|it| it["value"][1].as_str()?.parse().ok()).collect()
    }

    #[track_caller]
    fn awaits(&self, query: &str, expected: usize) {
        await_that(&format!("{query} is {expected}"), || self.values(query) == [expected as f64]);
    }
}

/// The queries of all panels, with Grafana's variables filled in.
fn dashboard_queries() -> Vec<String> {
    let dashboard: Value = serde_json::from_str(&read("grafana/corelane.json")).expect("JSON");
    let panels = dashboard["panels"].as_array().expect("panels").iter();
    let panels = panels.filter(|panel| panel["type"] != "row");
    let targets = panels.flat_map(|panel| panel["targets"].as_array().expect("targets"));
    let query = |target: &Value| {
        let query = target["expr"].as_str().expect("a query");
        query
            .replace("$job", "corelane")
            .replace("$instance", ".*")
            .replace("$__rate_interval", "1m")
    };
    let queries: Vec<String> = targets.map(query).collect();
    assert!(!queries.is_empty());
    queries
}

pub(super) fn metrics_in(rules: &str) -> impl Iterator<Item = &str> {
    let words = rules.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    words.filter(|word| ["kafka_", "corelane_", "process_"].iter().any(|it| word.starts_with(it)))
}

pub(super) fn read(file: &str) -> String {
    fs::read_to_string(deploy(file)).expect("a file of deploy/")
}

fn deploy(path: &str) -> PathBuf {
    xtask::workspace_root().join("deploy").join(path)
}
