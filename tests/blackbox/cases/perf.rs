//! Smoke tests of Kafka's performance tools and verifiable clients.

use blackbox::{Broker, Cluster, Running, shell_block, tool_at};
use serde_json::json;

const CODECS: &[&str] = &["none", "gzip", "snappy", "lz4", "zstd"];

#[test]
fn producer_perf_test_with_every_codec_and_acks() {
    let broker = Broker::shared();
    let mut expected = Vec::new();
    for acks in ["0", "1", "all"] {
        for codec in CODECS {
            let topic = format!("perf-sent-{acks}-{codec}");
            broker
                .tool(&format!(
                    "producer-perf-test --bootstrap-server {{}} --topic {topic} --num-records 300 \
                     --record-size 100 --throughput -1 \
                     --command-property acks={acks} compression.type={codec}"
                ))
                .ok()
                .says("300 records sent");
            expected.push(format!("{topic}:0:300"));
        }
    }
    let expected: Vec<&str> = expected.iter().map(String::as_str).collect();
    broker.tool("get-offsets --topic perf-sent-.*").ok().prints_in_any_order(&expected);
}

#[test]
fn consumer_perf_test_reads_every_record() {
    let broker = Broker::shared();
    broker
        .tool(
            "producer-perf-test --topic perf-read --num-records 20000 --record-size 200 \
             --throughput -1",
        )
        .ok();
    let read = broker.tool("consumer-perf-test --topic perf-read --num-records 20000").ok();
    let figures = read.stdout.lines().nth(1).unwrap_or_default();
    assert_eq!(figures.split(", ").nth(4), Some("20000"), "{read}");
}

#[test]
fn the_guide_to_load_testing_works_as_written() {
    let page = include_str!("../../../docs/load_testing.md");
    let mut cluster = Cluster::start_combined(3, &[]);
    cluster.client().await_brokers(3);
    let variables = format!("servers={} records=1000 rate=5000\n", cluster.node(1).address());
    for (tool, words, expected) in [
        ("topics", "--create", "Created topic load-test"),
        ("producer-perf-test", "--throughput -1", "800 steady state records sent"),
        ("producer-perf-test", "--throughput \"$rate\"", "800 steady state records sent"),
        ("consumer-perf-test", "consumer-perf-test", "data.consumed.in.nMsg"),
        ("topics", "--delete", ""),
    ] {
        let java = tool_at(tool, 0);
        let function = format!(r#"java=("$@"); kafka-{tool}.sh() {{ "${{java[@]}}" "$@"; }};"#);
        let mut shell = std::process::Command::new("bash");
        shell.arg("-euc").arg([&function, &variables, shell_block(page, words)].concat());
        shell.arg("bash").arg(java.get_program()).args(java.get_args());
        let finished = Running::start(&mut shell).finish().ok().says(expected);
        assert!(!finished.stdout.contains("WARNING"), "{finished}");
    }
}

#[test]
fn end_to_end_latency() {
    let broker = Broker::shared();
    broker
        .tool(
            "e2e-latency --topic perf-latency --num-records 50 --producer-acks all \
             --record-size 100",
        )
        .ok()
        .prints("Topic *\n0\t*\nAvg latency: * ms\nPercentiles: 50th = *, 99th = *, 99.9th = *");
}

#[test]
fn verifiable_clients() {
    let broker = Broker::shared();
    // The order of the JSON fields varies between runs.
    let produced = broker
        .kafka("verifiable-producer --topic verifiable --max-messages 20 --acks -1")
        .ok()
        .prints_json(&json!({ "name": "tool_data", "sent": 20, "acked": 20 }))
        .prints_json(&json!({
            "name": "producer_send_success", "value": "19", "offset": 19, "topic": "verifiable",
            "partition": 0,
        }));
    assert!(!produced.stdout.contains("producer_send_error"), "{produced}");
    let consumed = json!({
        "topic": "verifiable", "partition": 0, "count": 20, "minOffset": 0, "maxOffset": 19,
    });
    let committed = json!({ "topic": "verifiable", "partition": 0, "offset": 20 });
    broker
        .kafka("verifiable-consumer --topic verifiable --group-id verifiable --max-messages 20")
        .ok()
        .prints_json(&json!({
            "name": "partitions_assigned",
            "partitions": [{ "topic": "verifiable", "partition": 0 }],
        }))
        .prints_json(&json!({ "name": "records_consumed", "count": 20, "partitions": [consumed] }))
        .prints_json(&json!({
            "name": "offsets_committed", "offsets": [committed], "success": true,
        }));
}
