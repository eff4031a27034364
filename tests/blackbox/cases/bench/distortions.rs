//! Conditions under which a careless benchmark would report a false result.

use std::io::{self, Write};
use std::net::TcpStream;
use std::process::Command;

use blackbox::{Broker, Running, corelane};
use tempfile::TempDir;

use super::{against, bench, broker_behind, framed, latency, read_frame, results};

#[test]
fn the_results_have_the_configs_of_the_topic_and_others_are_refused() {
    let (broker, dir) = (Broker::shared(), TempDir::new().unwrap());
    let run = |line: &str| {
        against(broker, &dir, &format!("--warmup 0 --duration 0.01 --partitions 1 {line}")).finish()
    };
    for config in ["--topic-config flush.ms=900", "--topic-config flush.ms=0900", ""] {
        run(&format!("--topic bench-configs-0 {config}")).ok();
        let target = &results(&dir)["target"];
        assert_eq!(target["topic_config"], "flush.ms=900");
        assert!(target["effective_config"].as_str().unwrap().contains("min.insync.replicas=1"));
    }
    for share in ["", "--producers 2 --client-count 2 --start-at 1"] {
        let line = format!("--topic bench-configs-0 --topic-config flush.ms=1 {share}");
        run(&line).fails().says("has flush.ms=900 instead of 1");
    }
    run("--topic bench-configs --topics 2").ok().says("1 of the others differ");
}

#[test]
fn a_quota_on_producers_or_on_consumers_is_reported() {
    let broker = Broker::start(&[("quota.window.num", "2")]);
    let runs = ["producer", "consumer"].map(|role| {
        let line = format!(
            "quota create -b {} --client-id {role} {role}_byte_rate=20000",
            broker.address()
        );
        Running::start(Command::new(corelane()).args(line.split(' '))).finish().ok();
        let dir = TempDir::new().unwrap();
        std::fs::write(dir.path().join("client"), format!("client.id={role}")).unwrap();
        let line = "--command-config client --warmup 0 --duration 100 --rate 200 --partitions 1";
        (against(&broker, &dir, &format!("{line} --topic {role}")), dir)
    });
    let interrupt = |(mut running, dir): (Running, TempDir)| {
        running.wait_for(" 2 s ");
        running.signal("INT");
        (running, dir)
    };
    for (running, dir) in runs.map(interrupt) {
        running.finish().says("a quota throttled");
        bench(dir.path(), "report run.json").finish().ok().says("limited by a quota");
    }
}

#[test]
fn a_backlog_from_the_warm_up_does_not_excuse_slow_consumers() {
    let ((broker, _), dir) = (broker_behind(serve_fetches_slowly), TempDir::new().unwrap());
    // Each fetch has one record, so the consumer reads under half of the rate.
    let line = "--rate 100 --warmup 0.7 --duration 0.1 --partitions 1 --batch-size 0 \
                --partition-fetch-bytes 1";
    against(&broker, &dir, line).finish().ok();
    let step = &results(&dir)["steps"][0];
    let [overrun, allowed] = ["overrun_ms", "overrun_max_ms"].map(|it| step[it].as_f64().unwrap());
    assert!(overrun > allowed + 500.0, "{step}");
}

#[test]
fn a_drill_that_loses_records_saves_its_counts_and_its_timeline() {
    let ((broker, _), dir) = (broker_behind(serve_forgetfully), TempDir::new().unwrap());
    let line = "--rate 20 --warmup 0 --duration 1.5 --partitions 1 --batch-size 0 --verify \
                --idempotence --max-in-flight 1";
    let finished = against(&broker, &dir, line).finish().fails().says("lost acknowledged records");
    assert!(!finished.stdout.contains("arrived once"), "{finished}");
    let run = results(&dir);
    let step = &run["steps"][0];
    assert!(step["acknowledged"] == 29 && step["unacknowledged"] == 1, "{step}");
    assert!(step["verification"]["received"].as_u64() < Some(29), "{step}");
    assert!(step["timeline"][0].is_object() && run["error"] == step["failure"], "{run}");
}

#[test]
fn a_stall_of_the_client_is_measured() {
    let (broker, [dir, other]) = (Broker::shared(), [(); 2].map(|()| TempDir::new().unwrap()));
    let mut running = against(broker, &dir, "--rate 50 --warmup 0 --duration 3600 --partitions 1");
    running.wait_for(" 1 s ");
    running.signal("STOP");
    against(broker, &other, "--rate 10 --warmup 0 --duration 0.5 --partitions 1").finish().ok();
    running.signal("CONT");
    running.signal("INT");
    running.finish().fails().says("interrupted");
    assert!(latency(&results(&dir), "client_stall", "ms") > 400.0);
}

fn serve_fetches_slowly(mut client: TcpStream, port: u16) -> io::Result<()> {
    let mut broker = TcpStream::connect(("127.0.0.1", port))?;
    loop {
        let request = read_frame(&mut client)?;
        if request[..2] == [0, 1] {
            std::thread::sleep(std::time::Duration::from_millis(20));
        }
        broker.write_all(&framed(&request))?;
        client.write_all(&framed(&read_frame(&mut broker)?))?;
    }
}

/// Acknowledges a connection's 29th Produce with the previous response, and drops it.
fn serve_forgetfully(mut client: TcpStream, port: u16) -> io::Result<()> {
    let mut broker = TcpStream::connect(("127.0.0.1", port))?;
    let (mut response, mut produces) = (Vec::new(), 0);
    loop {
        let request = read_frame(&mut client)?;
        produces += usize::from(request[..2] == [0, 0]);
        if produces != 29 {
            broker.write_all(&framed(&request))?;
            response = read_frame(&mut broker)?;
        }
        client.write_all(&framed(&[&request[4..8], &response[4..]].concat()))?;
    }
}
