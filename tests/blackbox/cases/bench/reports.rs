//! `corelane bench report`, and the files of the OpenMessaging Benchmark.

use std::fs;
use std::time::UNIX_EPOCH;

use blackbox::{Broker, Finished};
use serde_json::Value;
use tempfile::TempDir;

use super::{against, bench, read, results};

#[test]
fn the_results_of_two_processes_merge_into_those_of_all_their_records() {
    let (broker, dir) = (Broker::shared(), TempDir::new().unwrap());
    let start = |delay: u64| {
        let common = format!(
            "-b {} --topic bench-shares --partitions 4 --rate 400 --warmup 0 --duration 0.5 \
             --producers 2 --consumers 2 --keys uniform --verify --timeout 15 \
             --client-count 2 --start-at {}",
            broker.address(),
            UNIX_EPOCH.elapsed().unwrap().as_secs() + delay
        );
        let line = |index| format!("{common} --client-index {index} --json {index}.json");
        [0, 1].map(|index| bench(dir.path(), &line(index))).map(blackbox::Running::finish)
    };
    // On a busy machine, a process can miss the start time.
    let is_on_time = |both: &[Finished; 2]| both.iter().all(|it| !it.stdout.contains("start time"));
    for process in [3, 10, 30].into_iter().map(start).find(is_on_time).unwrap() {
        process.ok();
    }
    let report = |line: &str| bench(dir.path(), &format!("report {line}")).finish();
    report("1.json 0.json --json run.json --html run.html --hdr hdr").ok().says("arrived once");
    let merged = &results(&dir)["steps"][0];
    assert!(merged["acknowledged"] == 200 && merged["consumed"] == 200, "{merged}");
    let shares = ["0.json", "1.json"].map(|it| serde_json::from_str::<Value>(&read(&dir, it)));
    let shares = shares.map(|run| run.unwrap()["steps"][0].take());
    for kind in ["produce", "end_to_end"] {
        let [first, second] = shares.each_ref().map(|step| samples(&step[kind]));
        assert!(!first.is_empty() && !second.is_empty(), "{kind}");
        let mut all = [first, second].concat();
        all.sort_unstable();
        assert_eq!(samples(&merged[kind]), all, "{kind}");
        for (figure, rank) in [("p50_ms", 100), ("p99_ms", 198), ("max_ms", 200)] {
            let found = (merged[kind][figure].as_f64().unwrap() * 1e6).round() as u64;
            assert_eq!(found, all[rank - 1], "{kind} {figure}");
        }
    }
    assert!(read(&dir, "run.html").contains("all 200 acknowledged records arrived once"));
    assert!(read(&dir, "hdr/produce-400.hgrm").ends_with(" 200]\n"));
    // Each process has compared its clock with the controller's. Now one is a minute ahead.
    let mut ahead: Value = serde_json::from_str(&read(&dir, "1.json")).unwrap();
    for bound in ["low_ms", "high_ms"] {
        let ms = &mut ahead["steps"][0]["clock"][bound];
        *ms = (ms.as_f64().unwrap() + 60e3).into();
    }
    fs::write(dir.path().join("ahead.json"), ahead.to_string()).unwrap();
    report("0.json ahead.json").ok().says("clocks differ by at least").says("(clocks disagree)");
    report("0.json").fails().says("of 2 clients, these are missing: 1");
    report("0.json 1.json --json ./1.json").fails().says("would overwrite");
}

#[test]
fn a_comparison_judges_differences_by_the_spread_of_the_repeats() {
    let (broker, dir) = (Broker::shared(), TempDir::new().unwrap());
    against(broker, &dir, "--rate 100 --warmup 0 --duration 0.1").finish().ok();
    let mut files = Vec::new();
    for (label, p99s, client_busy) in [
        ("Base", &[10.0, 11.0, 9.0][..], 0.1),
        ("Slow", &[30.0, 31.0, 29.0], 0.1),
        ("Noisy", &[4.0, 12.0, 40.0], 0.1),
        ("Single", &[20.0], 0.1),
        ("Starved", &[50.0, 50.0, 50.0], 1.0),
    ] {
        for p99 in p99s {
            let mut run = results(&dir);
            (run["label"], run["started_unix_ms"]) = (label.into(), files.len().into());
            let step = &mut run["steps"][0];
            step["end_to_end"]["p99_ms"] = (*p99).into();
            (step["client_busy"], step["client_lag_p99_ms"]) = (client_busy.into(), 0.into());
            step["client_stall"].take();
            files.push(format!("{}.json", files.len()));
            fs::write(dir.path().join(&files[files.len() - 1]), run.to_string()).unwrap();
        }
    }
    // The only run of `Single` is given twice.
    let line = format!("report {} 9.json --html all.html", files.join(" "));
    let (printed, html) = (bench(dir.path(), &line).finish().ok().stdout, read(&dir, "all.html"));
    for finding in [
        "Slow is 3.00 times that of Base. The difference exceeds the noise.",
        "Noisy is 1.20 times that of Base. The difference is within the noise.",
        "Single is 2.00 times that of Base. The noise is unknown",
        "Starved is 5.00 times that of Base. The client was the bottleneck",
        "limited by the client",
        "p99.99",
    ] {
        assert!(printed.contains(finding) && html.contains(finding), "{finding}: {printed}");
    }
    for part in ["<td>12.0<small>4.00–40.0</small>", "≈1.20×", "<b>3.00×</b>", "class='run4'"]
    {
        assert!(html.contains(part), "no {part} in {html}");
    }
    assert!(html.contains("<td>5.00×") && html.contains("Warnings: 3<"), "{html}");
}

#[test]
fn the_files_of_the_openmessaging_benchmark_describe_a_run() {
    let (broker, dir) = (Broker::shared(), TempDir::new().unwrap());
    let workload = "topics: 2\npartitionsPerTopic: 3\nmessageSize: 40\npayloadFile: value.data\n\
                    keyDistributor: KEY_ROUND_ROBIN\nproducersPerTopic: 2\nproducerRate: 20000\n\
                    subscriptionsPerTopic: 2\nconsumerPerSubscription: 1\n\
                    testDurationMinutes: 5\n";
    let driver = format!(
        "replicationFactor: 3\ntopicConfig: |\n  retention.ms=60000\ncommonConfig: |\n  \
         bootstrap.servers={}\nproducerConfig: |\n  linger.ms=2\n  buffer.memory=1\n",
        broker.address()
    );
    let files = [("w.yaml", workload), ("d.yaml", &driver), ("value.data", &"x".repeat(40))];
    for (name, text) in files {
        fs::write(dir.path().join(name), text).unwrap();
    }
    let run = |more: &str| {
        let line = "--omb-workload w.yaml --omb-driver d.yaml --scale-rate 0.01 --scale-time 0.002";
        bench(dir.path(), &format!("{line} --replication-factor 1 --json run.json {more}")).finish()
    };
    run("").fails().says("d.yaml: producerConfig: cannot honour buffer.memory");
    run("--omb-ignore buffer.memory").ok().says("--rate=200 --duration=0.6 --warmup=0.12");
    let run = results(&dir);
    let step = &run["steps"][0];
    assert!(step["acknowledged"] == 120 && step["consumed"] == 240, "{step}");
    assert!(step["producers"] == 4 && step["consumers"] == 4, "{step}");
    assert!(run["workload"]["linger_ms"] == 2 && run["workload"]["idempotence"] == true, "{run}");
    assert_eq!(run["target"]["topic_config"], "retention.ms=60000");
    assert_eq!(run["target"]["omb_files"], "w.yaml, d.yaml");
    let refused = |more: &str| {
        bench(dir.path(), &format!("--omb-driver d.yaml --omb-ignore buffer.memory {more}"))
            .finish()
    };
    refused("").fails().says("(see d.yaml, line 1: replicationFactor)");
    fs::write(dir.path().join("d.yaml"), driver.replace("retention.ms", "redpanda.x")).unwrap();
    refused("--replication-factor 1").fails().says("(see d.yaml, line 3: topicConfig: redpanda.x)");
}

/// The nanoseconds of each record in ascending order.
fn samples(distribution: &Value) -> Vec<u64> {
    let buckets: Vec<(u64, usize)> =
        serde_json::from_value(distribution["histogram"].clone()).expect("a histogram");
    buckets.into_iter().flat_map(|(nanos, count)| vec![nanos; count]).collect()
}
