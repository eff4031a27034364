//! `corelane bench`, as its user runs it.

mod distortions;
mod reports;
mod workloads;

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::Command;
use std::{fs, thread};

use admin_client::ClientAdmin;
use blackbox::{
    Broker, CLUSTER_ID, Certificates, Cluster, Running, await_that, corelane, free_port, segments,
};
use protocol::ErrorCode;
use serde_json::Value;
use tempfile::TempDir;

#[test]
fn a_sweep_measures_every_record_and_writes_all_outputs() {
    let (broker, dir) = (Broker::shared(), TempDir::new().unwrap());
    let line = "--rate 200,2000,max --warmup 0.1 --duration 0.3 --producers 7 --consumers 2 \
                --threads 2 --record-size 100 --batch-size 500 --html run.html --hdr hdr \
                --label <script>'&";
    against(broker, &dir, line).finish().ok().says("end-to-end latency, ms").says("closed loop");
    let run = results(&dir);
    for (step, records) in [(0, 60), (1, 600)] {
        assert_eq!(run["steps"][step]["acknowledged"], records);
        assert_eq!(run["steps"][step]["consumed"], records);
    }
    assert!(read(&dir, "hdr/end-to-end-2000.hgrm").ends_with(" 600]\n"));
    let html = read(&dir, "run.html");
    assert!(html.contains("&lt;script&gt;&#39;&amp;") && html.contains("Rate sweep"), "{html}");
    await_deleted(broker, &run);

    let mut other = run.clone();
    other["label"] = "Other".into();
    other["target"]["topic"] = "<script>".into();
    other["steps"][0]["errors"]["<script>"] = 1.into();
    other["steps"][0]["produce"]["p99_ms"] = (latency(&run, "produce", "p99_ms") * 3.0).into();
    other["steps"].as_array_mut().unwrap().pop();
    fs::write(dir.path().join("other.json"), other.to_string()).unwrap();
    bench(dir.path(), "report run.json other.json --html both.html").finish().ok();
    let html = read(&dir, "both.html");
    assert!(html.contains("<td>1.00×<td>3.00×") && html.contains("<g class='run1'>"), "{html}");
    assert!(!html.contains("<script") && !html.contains("://"), "{html}");
}

#[test]
fn a_stall_counts_for_every_record_scheduled_during_it() {
    let (broker, dir) = (Broker::start(&[]), TempDir::new().unwrap());
    let line = "--rate 200 --warmup 0 --duration 6 --max-in-flight 1";
    let mut running = against(&broker, &dir, line);
    running.wait_for(" 1 s ");
    broker.signal("STOP");
    running.wait_for(" 7 s ");
    broker.signal("CONT");
    running.finish().ok().says("not sustained");
    let run = results(&dir);
    assert_eq!(run["steps"][0]["consumed"], 1_200);
    // One request was in flight, but up to 1,000 records waited for over a second.
    for kind in ["produce", "end_to_end"] {
        let buckets = run["steps"][0][kind]["histogram"].as_array().unwrap().iter();
        let slow = buckets.filter(|bucket| bucket[0].as_u64() > Some(1_000_000_000));
        let slow: u64 = slow.map(|bucket| bucket[1].as_u64().unwrap()).sum();
        assert!(slow > 100, "{kind}: {slow}");
    }
}

#[test]
fn a_lost_cluster_ends_the_sweep_and_its_records_still_count() {
    let (mut broker, dir) = (Broker::start(&[]), TempDir::new().unwrap());
    let other = TempDir::new().unwrap();
    let line = "--rate 100 --warmup 0 --timeout 6 --topic unread --partitions 1 \
                --backlog 1G --verify";
    let mut unread = against(&broker, &other, line);
    workloads::await_interval(&mut unread, |line| !line.ends_with("backlog 0"));
    let line = "--rate 100,200 --warmup 0 --duration 6 --timeout 6 --partitions 1";
    let mut running = against(&broker, &dir, line);
    running.wait_for(" 1 s ");
    broker.kill();
    unread.finish().fails().says("lost or late").says("verification incomplete");
    assert!(latency(&results(&other), "consume_pause", "ms") > 3_000.0);
    running.finish().fails().says("were not acknowledged").says("was not deleted");
    let run = results(&dir);
    let count = |name: &str| run["steps"][0][name].as_u64().unwrap();
    assert_eq!(count("acknowledged") + count("unacknowledged"), 600);
    assert!(latency(&run, "produce", "p99_ms") > 6_000.0 && run["steps"][1].is_null(), "{run}");
}

#[test]
fn leader_changes_lose_no_record() {
    let settings = [
        ("broker.session.timeout.ms", "3000"),
        ("broker.heartbeat.interval.ms", "300"),
        ("offsets.topic.replication.factor", "3"),
        ("transaction.state.log.replication.factor", "3"),
        ("transaction.state.log.num.partitions", "3"),
    ];
    let (mut cluster, dir) = (Cluster::start_combined(3, &settings), TempDir::new().unwrap());
    let line = "--rate 200 --warmup 0 --duration 6 --producers 3 --partitions 3 \
                --replication-factor 3 --partitioner round-robin";
    let mut drills = ["--idempotence --group-protocol consumer", "--transaction-ms 50"].map(|it| {
        let dir = TempDir::new().unwrap();
        let line = "--rate 50 --warmup 0 --duration 8 --partitions 3 --keys uniform --verify";
        (against(cluster.node(1), &dir, &format!("{line} --groups 3 --producers 3 {it}")), dir)
    });
    drills.iter_mut().for_each(|(drill, _)| drill.wait_for(" 1 s "));
    let mut running = against(cluster.node(1), &dir, line);
    running.wait_for(" 1 s ");
    cluster.node(1).kill();
    running.finish().ok().says("retried").says("under-replicated");
    for (drill, _dir) in drills {
        drill.finish().ok().says("all 400 acknowledged records arrived once and in order");
    }
    let step = &results(&dir)["steps"][0];
    assert!(step["acknowledged"] == 1_200 && step["consumed"].as_u64() >= Some(1_200), "{step}");
}

#[test]
fn retries_duplicate_records_only_without_idempotence() {
    let ((broker, _), dir) = (broker_behind(serve_unreliably), TempDir::new().unwrap());
    let consumed = |flag: &str| {
        let line =
            format!("--rate 4000 --warmup 0 --duration 0.01 --partitions 1 --batch-size 0 {flag}");
        against(&broker, &dir, &line).finish().ok().says("CORRUPT_MESSAGE");
        let step = &results(&dir)["steps"][0];
        assert_eq!(step["acknowledged"], 40);
        step["consumed"].as_u64().unwrap()
    };
    assert!(consumed("") > 40);
    assert_eq!(consumed("--idempotence"), 40);
}

#[test]
fn batches_are_stored_with_the_chosen_codec() {
    let (broker, dir) = (Broker::start(&[]), TempDir::new().unwrap());
    for codec in ["none", "gzip", "snappy", "lz4", "zstd"] {
        let line = format!(
            "--warmup 0 --duration 0.05 --partitions 1 --topic {codec} --compression {codec}"
        );
        against(&broker, &dir, &line).finish().ok();
        let run = results(&dir);
        assert_eq!(run["steps"][0]["consumed"], 50);
        assert_eq!(run["workload"]["compression"], codec);
        let log = fs::read(&segments(&broker.data().join(format!("{codec}-0")))[0]).unwrap();
        let batch = records::Batch::read(&log.into()).unwrap().unwrap();
        assert_eq!(batch.header().codec().unwrap().name(), codec);
    }
}

#[test]
fn the_report_has_units_and_the_broker_version_and_accepts_older_results() {
    let (broker, dir) = (Broker::shared(), TempDir::new().unwrap());
    against(broker, &dir, "--warmup 0 --duration 0.05").finish().ok().says("Kafka 4.4");
    let mut old = results(&dir);
    let mut remove = |part: &str, key| old[part].as_object_mut().unwrap().remove(key).unwrap();
    assert_eq!(remove("workload", "idempotence"), false);
    assert_eq!(remove("workload", "compression"), "none");
    let version = remove("target", "broker_version");
    fs::write(dir.path().join("old.json"), old.to_string()).unwrap();
    bench(dir.path(), "report old.json run.json --html both.html").finish().ok();
    let html = read(&dir, "both.html");
    let versions = format!("broker-version<td>unknown<td>{}", version.as_str().unwrap());
    for row in [&*versions, "duration<td>0.05 s", "warmup<td>0 s", "record-size<td>1000 bytes"] {
        assert!(html.contains(row), "no {row} in {html}");
    }
}

#[test]
fn an_interrupted_run_saves_its_results_and_deletes_its_topic() {
    let (broker, dir) = (Broker::shared(), TempDir::new().unwrap());
    let mut running = against(broker, &dir, "--rate 50 --warmup 0 --duration 3600");
    running.wait_for(" 1 s ");
    running.signal("INT");
    running.finish().fails().says("interrupted");
    let run = results(&dir);
    assert!(run["steps"][0]["acknowledged"].as_u64() > Some(0), "{run}");
    await_deleted(broker, &run);
}

#[test]
fn the_oldest_supported_versions_work() {
    let (broker, address) = broker_behind(serve_as_old_broker);
    let dir = TempDir::new().unwrap();
    let line = format!("--bootstrap-server {address} --warmup 0 --duration 0.1 --json run.json");
    bench(dir.path(), &line).finish().ok();
    assert_eq!(results(&dir)["steps"][0]["consumed"], 100);
    await_deleted(&broker, &results(&dir));
}

#[test]
fn a_properties_file_gives_access_to_a_secured_cluster() {
    const MODULE: &str = "org.apache.kafka.common.security.scram.ScramLoginModule required";
    let (files, dir) = (Certificates::generate(), TempDir::new().unwrap());
    files.issue("any", "ca");
    let (mut broker, port, stores) = (Broker::prepare(&[]), free_port(), files.properties("any"));
    broker.edit_properties(|before| {
        let before = before.replace("listeners=", &format!("listeners=S://localhost:{port},"));
        format!(
            "{before}{stores}sasl.enabled.mechanisms=SCRAM-SHA-256\n\
             listener.name.s.scram-sha-256.sasl.jaas.config={MODULE};\n\
             listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,S:SASL_SSL\n"
        )
    });
    broker.format(&format!("-t {CLUSTER_ID} -S SCRAM-SHA-256=[name=ann,password=s3cret]")).ok();
    broker.start_and_wait();
    let run = |protocol: &str, password: &str| {
        let properties = format!(
            "{stores}security.protocol={protocol}\nsasl.mechanism=SCRAM-SHA-256\n\
             sasl.jaas.config={MODULE} username=\"ann\" password=\"{password}\";"
        );
        // Requests are larger than the TLS and socket buffers.
        let line = format!(
            "--bootstrap-server localhost:{port} --command-config {} --json run.json \
             --warmup 0 --duration 0.02 --record-size 900000",
            files.write("client", &properties)
        );
        bench(dir.path(), &line).finish()
    };
    run("SASL_SSL", "s3cret").ok();
    assert_eq!(results(&dir)["steps"][0]["consumed"], 20);
    assert!(!read(&dir, "run.json").contains("s3cret"));
    run("SASL_SSL", "wrong").fails().says("SASL authentication failed");
    run("SSL", "s3cret").fails().says("does the listener require SASL?");
    run("PLAINTEXT", "s3cret").fails().says("does security.protocol match");
}

#[test]
fn mistakes_get_clear_errors() {
    let (broker, dir) = (Broker::shared(), TempDir::new().unwrap());
    fs::write(dir.path().join("bad.properties"), "security.protocol=TLS").unwrap();
    for (line, message) in [
        ("--rate 0", "expected records per second"),
        ("--rate 5,5", "lists 5 twice"),
        ("--idempotence --acks 1", "needs --acks all"),
        ("--transaction-ms 10 --acks 1", "needs --acks all"),
        ("--verify --record-size 23", "at least 24"),
        ("--verify --consumers 0", "at least one consumer"),
        ("--backlog 1G --rate max", "needs a fixed rate"),
        ("--find-rate --rate 1,2", "one --rate"),
        ("--warmup-max 5", "three of these periods"),
        ("--payload-file bad.properties", "21 bytes, fewer than the --record-size"),
        ("--p99-ms 5", "needs --find-rate"),
        ("--payload-pool 5", "needs --random-ratio"),
        ("--key-count 5", "needs --keys"),
        ("--keys uniform --zipf-exponent 2", "needs --keys zipf"),
        ("--group-protocol consumer", "needs --groups"),
        ("--client-index 1", "below --client-count"),
        ("--client-count 2 --producers 2", "needs --start-at"),
        ("--client-count 2 --producers 2 --start-at 1", "needs --topic"),
        ("--start-at 1", "the start time passed"),
        ("--compression brotli", "none, gzip, snappy, lz4, zstd"),
        ("--duration NaN", "expected seconds"),
        ("--record-size 15", "--record-size"),
        ("--bootstrap-server nowhere", "expected HOST:PORT"),
        ("--html missing/run.html", "cannot write missing/run.html"),
        ("--command-config missing", "cannot read missing"),
        ("--command-config bad.properties", "unknown security.protocol \"TLS\""),
        ("--replication-factor 2", "INVALID_REPLICATION_FACTOR"),
        ("--topic a/b", "INVALID_TOPIC"),
        ("--topic bench-kept --topic-config max.message.bytes=100", "MESSAGE_TOO_LARGE"),
        ("--topic bench-kept --partitions 5", "exists with 12 partitions"),
    ] {
        against(broker, &dir, line).finish().fails().says(message);
    }
    assert!(!dir.path().join("run.json").exists());
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let (silent, closed) = (silent.local_addr().unwrap(), free_port());
    let line = format!("--bootstrap-server {silent},127.0.0.1:{closed} --timeout 0.2");
    let failed = bench(dir.path(), &line).finish().fails().says("cannot connect to the cluster");
    failed.says("ApiVersions: timed out").says(&format!(":{closed}: Connection refused"));
    let report = bench(dir.path(), "report bad.properties --html out.html");
    report.finish().fails().says("not the output of --json");
}

/// A broker that advertises a proxy, which runs `serve` with each connection and the broker's port.
fn broker_behind(serve: fn(TcpStream, u16) -> io::Result<()>) -> (Broker, SocketAddr) {
    let proxy = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = proxy.local_addr().expect("a local address");
    let broker = Broker::start(&[("advertised.listeners", &format!("PLAINTEXT://{address}"))]);
    let port = broker.port();
    thread::spawn(move || {
        for client in proxy.incoming().flatten() {
            thread::spawn(move || serve(client, port));
        }
    });
    (broker, address)
}

/// Corrupts a connection's third Produce, and disconnects instead of responding to its twelfth.
fn serve_unreliably(mut client: TcpStream, port: u16) -> io::Result<()> {
    let (mut broker, mut produces) = (TcpStream::connect(("127.0.0.1", port))?, 0);
    loop {
        let mut request = read_frame(&mut client)?;
        produces += usize::from(request[..2] == [0, 0]);
        if produces == 3 {
            let in_last_value = request.len() - 100;
            request[in_last_value] ^= 1;
        }
        broker.write_all(&framed(&request))?;
        let response = read_frame(&mut broker)?;
        if produces == 12 {
            return Ok(());
        }
        client.write_all(&framed(&response))?;
    }
}

/// Handles ApiVersions like a broker that knows only its version 0, and forwards the rest.
fn serve_as_old_broker(mut client: TcpStream, port: u16) -> io::Result<()> {
    const VERSIONS: [[u8; 2]; 6] = [[0, 3], [1, 4], [2, 1], [3, 4], [19, 2], [20, 1]];
    let mut broker = TcpStream::connect(("127.0.0.1", port))?;
    loop {
        let request = read_frame(&mut client)?;
        let ranges = VERSIONS.map(|[api, version]| [0, api, 0, 0, 0, version]);
        let response = match [request[1], request[3]] {
            [18, 0] => [&request[4..8], &[0, 0, 0, 0, 0, 6], ranges.as_flattened()].concat(),
            [18, _] => [&request[4..8], &[0, 35, 0, 0, 0, 0]].concat(),
            used => {
                assert!(VERSIONS.contains(&used), "{used:?}");
                broker.write_all(&framed(&request))?;
                read_frame(&mut broker)?
            }
        };
        client.write_all(&framed(&response))?;
    }
}

fn read_frame(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut length = [0; 4];
    stream.read_exact(&mut length)?;
    let mut frame = vec![0; u32::from_be_bytes(length) as usize];
    stream.read_exact(&mut frame).map(|()| frame)
}

fn framed(body: &[u8]) -> Vec<u8> {
    [&(body.len() as u32).to_be_bytes(), body].concat()
}

fn against(broker: &Broker, dir: &TempDir, line: &str) -> Running {
    bench(dir.path(), &format!("--bootstrap-server {} --json run.json {line}", broker.address()))
}

/// Merges the progress into standard output, where a test can wait for it.
pub(crate) fn bench(dir: &Path, line: &str) -> Running {
    let mut command = Command::new("sh");
    command.args(["-c", r#"exec "$0" bench "$@" 2>&1"#]).arg(corelane());
    Running::start(command.args(line.split_whitespace()).current_dir(dir))
}

fn read(dir: &TempDir, file: &str) -> String {
    fs::read_to_string(dir.path().join(file)).expect("an output file")
}

fn results(dir: &TempDir) -> Value {
    serde_json::from_str(&read(dir, "run.json")).expect("JSON")
}

fn latency(run: &Value, kind: &str, figure: &str) -> f64 {
    run["steps"][0][kind][figure].as_f64().expect("a latency")
}

fn await_deleted(broker: &Broker, run: &Value) {
    let topic = run["target"]["topic"].as_str().expect("a topic");
    await_that("the topic is deleted", || {
        let response = broker.client().on_any(|client| client.metadata(topic));
        response.topics[0].error_code == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
    });
}
