//! Noisy and throttled clients in the command, the JSON API and the metrics.

use std::process::Command;

use admin_client::requests;
use blackbox::wire::Batch;
use blackbox::{Broker, NodeClient, Running, await_that, connection, corelane, free_port};
use protocol::{ApiVersionsRequest, ErrorCode, FetchRequest, InitProducerIdRequest};
use serde_json::{Value, json};

use super::{TOPIC, await_ready, get, is_kafka, json};

const ESCAPES: &str = "loop\x1b[H\n\u{202e}";

#[test]
fn noisy_and_throttled_clients_are_named() {
    if is_kafka() {
        return;
    }
    let admin = free_port();
    let broker = Broker::start(&[
        ("corelane.shards", "3"),
        ("broker.rack", "east"),
        ("corelane.admin.listener", &format!("127.0.0.1:{admin}")),
    ]);
    await_ready(admin);
    let run = |line: &str| {
        let mut command = Command::new(corelane());
        command.args(line.split(' ')).args(["--bootstrap-server", &broker.address()]);
        Running::start(&mut command).finish().ok().stdout
    };
    run(&format!("topic create {TOPIC}"));
    run("quota create --client-id greedy producer_byte_rate=1");
    NodeClient::new(broker.port()).retry("lead", |client| client.offset_range(TOPIC, 0));
    misbehave(broker.port());
    let mut greedy = None;
    await_that("the quota applies", || {
        let client = greedy.insert(connection::open_as(broker.port(), "greedy").unwrap());
        client.call_at(8, &produce(100)).unwrap().throttle_time_ms > 0
    });

    let command = || run("cluster clients --window all --json").parse::<Value>().unwrap();
    await_that("the resource has all", || {
        json(admin, "/api/v1/clients?window=all").is_some_and(|it| names_all(&it["items"]))
    });
    assert!(names_all(&command()["clients"]), "{}", command());
    for (sort, first) in
        [("producer-ids", "once-*"), ("throttled", "greedy"), ("cross-rack", "far")]
    {
        let text =
            run(&format!("cluster clients --window all --by client-id --sort {sort} --limit 1"));
        assert!(text.lines().last().unwrap().starts_with(first), "{text}");
    }
    let text = run("cluster clients --window all --filter loop");
    assert!(text.lines().last().unwrap().contains("loop\\") && text.is_ascii(), "{text}");
    assert!(!text.contains('\x1b'), "{text}");
    await_that("the metrics name the throttled client", || {
        let text = get(admin, "/metrics").unwrap_or_default().1;
        let series = r#"kafka_server_produce_throttle_time{user="",client_id="greedy"} "#;
        text.lines().any(|it| it.strip_prefix(series).is_some_and(|it| it != "0"))
            && text.contains("\nkafka_server_produce_queue_size 1\n")
    });
}

fn produce(records: usize) -> protocol::ProduceRequest {
    let batch = Batch { values: vec![b"value".to_vec(); records], ..Batch::default() };
    requests::produce(TOPIC, 0, -1, batch.encode())
}

/// Closes all of its connections.
fn misbehave(port: u16) {
    let open = |id: &str| connection::open_as(port, id).expect("a connection");
    let init = InitProducerIdRequest { transactional_id: None, ..Default::default() };
    let (mut tiny, mut looping) = (open("tiny"), open(ESCAPES));
    let (client_software_name, client_software_version) = ("lib".into(), "1.2".into());
    let hello =
        ApiVersionsRequest { client_software_name, client_software_version, ..Default::default() };
    tiny.call_at(3, &hello).expect("a response");
    for number in 0..6 {
        tiny.call_at(8, &produce(1 + number % 2)).expect("a response");
        looping.call_at(8, &requests::metadata("in valid")).expect("a response");
        let mut once = open(&format!("once-{number}"));
        await_that("an id", || {
            once.call_at(0, &init).expect("a response").error_code == ErrorCode::NONE
        });
    }
    for (id, rack) in [("near", "east"), ("far", "west"), ("lost", "")] {
        let fetch = FetchRequest { rack_id: rack.into(), ..requests::fetch(TOPIC, 0, 0, 1 << 20) };
        open(id).call_at(12, &fetch).expect("a response");
    }
}

fn names_all(rows: &Value) -> bool {
    let fields = |id: &str, keys: &str| {
        let mut rows = rows.as_array().into_iter().flatten();
        let row = rows.find(|it| it["client_id"].as_str().is_some_and(|it| it.starts_with(id)));
        Value::from_iter(keys.split(' ').map(|key| row.map(|it| it[key].clone())))
    };
    let (fetched, racks) = (&fields("near", "out_bytes")[0], "cross_rack_bytes unknown_rack_bytes");
    fields("tiny", "records_per_batch batches software") == json!([1.5, 6, ["lib/1.2"]])
        && fields("tiny", "principal host") == json!(["User:ANONYMOUS", "127.0.0.1"])
        && fields("loop", "apis") == json!([{ "Metadata": 6 }])
        && fields("loop", "error_codes") == json!([{ "INVALID_TOPIC_EXCEPTION": 6 }])
        && fields("once-*", "new_connections new_producer_ids") == json!([6, 6])
        && fields("greedy", "throttled_ms")[0].as_u64() > Some(0)
        && fetched.as_u64() > Some(0)
        && fields("near", racks) == json!([0, 0])
        && fields("far", racks) == json!([fetched, 0])
        && fields("lost", racks) == json!([0, fetched])
}
