use std::fs;

use clap::Parser;

use super::*;
use crate::command;

const WORKLOAD: &str = "name: orders\ntopics: 4\npartitionsPerTopic: 8\nmessageSize: 300\n\
    producersPerTopic: 2\nsubscriptionsPerTopic: 2\nconsumerPerSubscription: 3\n\
    producerRate: 40000\ntestDurationMinutes: 10\n";
const SHAPE: &str = "--topics=4 --partitions=8 --record-size=300 --producers=2 \
    --partitioner=java --clients-per-topic --groups=2 --consumers=3";
const DRIVER: &str = "replicationFactor: 3\ntopicConfig: |\n  a.b=1\n  c.d=2\n\
    commonConfig: |\n  bootstrap.servers=one:1,two:2\n  linger.ms=7\n  batch.size=1\n\
    producerConfig: |\n  batch.size=2000\n";

#[derive(Parser)]
struct Command {
    #[command(flatten)]
    options: command::Options,
}

/// The file is the value of `option`.
fn translate(option: &str, file: &str, arguments: &str) -> Result<Translation, String> {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("file.yaml");
    fs::write(&path, file).unwrap();
    let start = ["bench", option, path.to_str().unwrap()];
    let command = Command::parse_from(start.into_iter().chain(arguments.split_whitespace()));
    Ok(command.options.with_omb_files()?.unwrap().1)
}

fn flags(option: &str, file: &str, arguments: &str) -> String {
    translate(option, file, arguments).map_or_else(|error| error, |it| it.to_string())
}

#[track_caller]
fn check(option: &str, base: &str, cases: &[(&str, &str, &str)]) {
    for (lines, arguments, expected) in cases {
        let found = flags(option, &format!("{base}{lines}"), arguments);
        assert!(found.contains(expected), "{lines} {arguments}: {found}");
    }
}

#[test]
fn a_workload_becomes_flags_however_it_is_written() {
    let expected = format!("{SHAPE} --rate=40000 --duration=600 --warmup=60");
    for file in [
        WORKLOAD.to_owned(),
        format!("\u{feff}# A comment\n---\n{}...\n", WORKLOAD.replace('\n', "  # why\r\n")),
        WORKLOAD.replace("40000", "'40_000'").replace(": 10", ": 10.0") + "payloadFile:\n",
        WORKLOAD.replace(
            "Topic: 2\nsubscriptionsPerTopic: 2",
            "Topic: &n 2\nsubscriptionsPerTopic: *n",
        ),
        format!("{WORKLOAD}sampleRateMillis: 1000\nconsumerOnly: false\nexistingTopicList: []\n"),
        format!("{{{}}}", WORKLOAD.replace('\n', ", ")),
    ] {
        assert_eq!(flags("--omb-workload", &file, ""), expected, "{file}");
    }
}

#[test]
fn a_workload_is_scaled_and_the_command_line_replaces_its_values() {
    let random = "useRandomizedPayloads: true\nrandomBytesRatio: 0.25\npayloadFile: x\n";
    let backlog = "consumerBacklogSizeGB: 8\n";
    let cases = [
        ("keyDistributor: RANDOM_NANO", "", "--keys=uniform"),
        ("keyDistributor: KEY_ROUND_ROBIN", "", "--keys=round-robin"),
        ("keyDistributor: NO_KEY", "", "--partitioner=java"),
        ("", "--keys zipf", "--producers=2 --clients-per-topic"),
        ("", "--partitioner sticky", "--producers=2 --clients-per-topic"),
        ("payloadFile: x", "", "--payload-file=x"),
        (random, "", "-topic --random-ratio=0.25 --groups"),
        (random, "--payload-file y", "-topic --groups"),
        (backlog, "", "--backlog=4294967296"),
        (
            backlog,
            "--scale-rate 0.125 --scale-time 0.25",
            "=5000 --duration=150 --warmup=15 --backlog=134217728",
        ),
        (
            "warmupDurationMinutes: 0",
            "--rate 5,6 --quiet",
            "--consumers=3 --duration=600 --warmup=0",
        ),
        ("", "--scale-rate 250", "--rate=max"),
        ("", "--omb-ignore producerRate", "--rate=10000 --find-rate --duration=60 --warmup=6"),
        ("", "--omb-ignore producerRate --rate 5", "--consumers=3 --duration=600 "),
        ("", "--omb-ignore producerRate --p99-ms 5", "--find-rate --duration=60 "),
        ("", "--omb-ignore subscriptionsPerTopic", "-topic --consumers=0 --rate"),
        ("other: [1, {a: 2}]", "--omb-ignore other", SHAPE),
    ];
    check("--omb-workload", WORKLOAD, &cases);
}

#[test]
fn an_error_names_the_option_of_the_workload() {
    let cases = [
        (
            "messageSizeDistribution:\n  0-1KB: 5\nzeta: 1",
            "",
            "honour messageSizeDistribution (line 10), zeta (line 12);",
        ),
        ("keyDistributor: ZIPF", "", "file.yaml, line 10: keyDistributor is \"ZIPF\""),
        ("consumerBacklogSizeGB: 1\nbacklogDrainRatio: 0.9", "", "backlogDrainRatio must be 1"),
        ("consumerBacklogSizeGB: 1,5", "", "consumerBacklogSizeGB must be a number"),
        ("consumerBacklogSizeGB: [1]", "", "consumerBacklogSizeGB must be text or a number"),
        ("randomizedPayloadPoolSize: 1.5", "", "randomizedPayloadPoolSize must be a whole"),
        (
            "useRandomizedPayloads: yes\nrandomBytesRatio: 2",
            "",
            "randomBytesRatio cannot be honoured",
        ),
        ("consumerOnly: true\nexistingTopicList: [a]", "", "Only (line 10), existingTopicList"),
        ("topics: 5", "", "line 10: topics is set twice"),
        ("---\ntopics: 5", "", "second document"),
        ("a: [", "", "cannot parse"),
        ("z: a\u{a0}b\na:\u{a0}1\nb: 1", "", "line 11 has a no-break space"),
        ("a: 1\nb:1\nc: 1", "", "in or after a (line 10)"),
        ("", "--omb-ignore topics", "topics is missing"),
    ];
    check("--omb-workload", WORKLOAD, &cases);
    let tiny = WORKLOAD.replace("300", "8");
    let cases = [
        ("", "", "line 4: messageSize cannot be honoured"),
        ("", "--record-size 16", "--topics=4"),
    ];
    check("--omb-workload", &tiny, &cases);
    check("--omb-workload", "", &[("", "", "has no options"), ("- 1", "", "expected `name")]);
}

#[test]
fn a_driver_has_the_defaults_of_the_java_client() {
    let expected = "--replication-factor=3 --topic-config=a.b=1 --topic-config=c.d=2 \
        --batch-size=2000 --linger-ms=7 --acks=all --idempotence --fetch-min-bytes=1 \
        --fetch-wait-ms=500 --fetch-max-bytes=52428800 --partition-fetch-bytes=1048576 \
        --commit-interval-ms=0";
    assert_eq!(flags("--omb-driver", DRIVER, ""), expected);
    let consumer =
        "consumerConfig: |\n  enable.auto.commit=true\n  isolation.level=read_committed\n";
    let cases = [
        ("  acks=1", "", "--acks=1 --fetch-min"),
        ("", "--acks 1", "--linger-ms=7 --fetch-min"),
        ("  max.in.flight.requests.per.connection=6", "", "--max-in-flight=6 --fetch-min"),
        ("  compression.type = zstd", "", "--compression=zstd"),
        ("  request.timeout.ms=1500\n  delivery.timeout.ms=2500", "", "--timeout=2.5"),
        (consumer, "", "--commit-interval-ms=5000 --read-committed"),
        ("", "--topic-config a.b=3", "factor=3 --topic-config=c.d=2 --batch"),
        ("  buffer.memory=1", "--omb-ignore buffer.memory", expected),
        (
            "  buffer.memory=1",
            "",
            "file.yaml: producerConfig: cannot honour buffer.memory (line 11);",
        ),
        ("  acks=0", "", "line 11: producerConfig: acks is \"0\""),
        ("  retries=0", "", "retries cannot be honoured"),
        ("  acks=1\n  enable.idempotence=true", "", "enable.idempotence needs acks=all"),
        ("  linger.ms=99999", "", "linger.ms cannot be honoured"),
        ("  bootstrap.servers=other:1", "", "bootstrap.servers must be the same"),
        ("  client.id={zone.id}", "", "client.id has {zone.id}"),
        ("  s3cr.et\";", "", "cannot honour a malformed property (line 11);"),
        ("driverClass: some.PulsarDriver", "", "driverClass is \"some.PulsarDriver\""),
    ];
    check("--omb-driver", DRIVER, &cases);
    let inherited = DRIVER.replace("  linger.ms=7", "\n  # Why\n  linger.ms=x");
    check("--omb-driver", &inherited, &[("", "", "line 9: commonConfig: linger.ms must be")]);
}

#[test]
fn the_drivers_of_forks_commit_at_their_own_intervals() {
    let base = format!("{DRIVER}driverClass: io.openmessaging.benchmark.driver.");
    let lingering = "kafka.KafkaBenchmarkDriver\nconsumerConfig: offsetCommitLingerMs=70";
    let cases = [
        ("redpanda.RedpandaBenchmarkDriver", "", "--commit-interval-ms=5000"),
        ("redpanda.swarm.RedpandaBenchmarkDriver", "", "--commit-interval-ms=0"),
        (lingering, "", "--commit-interval-ms=70"),
        ("redpanda.tx.RedpandaBenchmarkDriver", "", "line 11: driverClass is"),
    ];
    check("--omb-driver", &base, &cases);
}

#[test]
fn a_later_error_names_the_lines_of_its_flags_and_properties() {
    let translation = translate("--omb-driver", DRIVER, "").unwrap();
    for (error, expected) in [
        ("--linger-ms is wrong", "file.yaml, line 7: commonConfig: linger.ms)"),
        ("bootstrap.servers: no port", "file.yaml, line 6: commonConfig: bootstrap.servers)"),
        ("--linger is wrong", "is wrong"),
        ("there is no config c.d.", "file.yaml, line 4: topicConfig: c.d)"),
        ("has a.b=2; --topic-config cannot change it", "file.yaml, line 3: topicConfig: a.b)"),
    ] {
        assert!(translation.locate(error.to_owned()).ends_with(expected), "{error}");
    }
}

#[test]
fn the_command_line_replaces_the_address_of_the_driver() {
    let translation =
        translate("--omb-driver", &format!("{DRIVER}  security.protocol=SSL"), "").unwrap();
    let target = |bootstrap_server: Vec<String>| {
        let given = ConnectionOptions { bootstrap_server, ..Default::default() };
        let Target { bootstrap, settings } = translation.target(&given, |_| {}).unwrap();
        format!("{} {}", bootstrap.join(","), settings.protocol())
    };
    assert_eq!(target(Vec::new()), "one:1,two:2 SSL");
    assert_eq!(target(vec!["three:3".to_owned()]), "three:3 SSL");
}
