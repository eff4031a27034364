//! What administrators do: quotas, credentials, access rules, tokens, and sequences of requests
//! that are sent to Apache Kafka and to Corelane alike.

use std::collections::BTreeMap;
use std::fs;
use std::time::{Duration, Instant};

use blackbox::{Broker, CLUSTER_ID, Running, TIME_MAX, Target, connection, quick_java};
use client::{Client, requests};
use protocol::ErrorCode;
use serde_json::Value;

use crate::rejection::Rejection;

/// Nothing is written to the metadata log for the sake of it, or because a busy machine has let a
/// broker wait.
const QUIET: [(&str, &str); 2] =
    [("metadata.max.idle.interval.ms", "0"), ("broker.session.timeout.ms", "600000")];

/// How long a request may take on a busy machine, by the average.
const REQUEST_TIME_MAX: Duration = Duration::from_millis(200);

/// A sequence of requests.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Sequence {
    /// What is drawn.
    pub(crate) seed: u64,
    /// How many requests.
    pub(crate) requests: u32,
    /// The metadata.version to begin with.
    pub(crate) release: &'static str,
}

/// What a broker said and wrote.
struct Outcome {
    said: Vec<String>,
    records: Vec<String>,
    /// It has stopped.
    broker: Broker,
}

impl Sequence {
    /// Sends the sequence to both brokers: they must answer the same and write the same records,
    /// and what Corelane holds then must be there when it is started again.
    #[track_caller]
    pub(crate) fn compare(self) {
        let (kafka, corelane) = (self.run(Target::Kafka), self.run(Target::Corelane));
        assert_eq!(kafka.said.len(), corelane.said.len(), "{self:?}");
        assert!(kafka.said.len() > usize::try_from(self.requests).expect("few"), "{self:?}");
        // After a tab, a line lists the keys of the request that the error messages name.
        for (of_kafka, own) in kafka.said.iter().zip(&corelane.said) {
            let (mut expected, mut found) = (of_kafka.split('\t'), own.split('\t'));
            let agrees = expected.next() == found.next()
                && expected.all(|key| found.clone().any(|named| named == key));
            assert!(agrees, "{self:?}\nKafka:    {of_kafka}\nCorelane: {own}");
        }
        for (number, (of_kafka, own)) in kafka.records.iter().zip(&corelane.records).enumerate() {
            assert_eq!(of_kafka, own, "record {number} of {self:?}");
        }
        assert_eq!(kafka.records.len(), corelane.records.len(), "{self:?}");
        // What is listed at the end was the same. Kafka is not asked again: after a start it was
        // seen to list one credential of a user who has two.
        let listed = self.list_again(corelane.broker);
        let before = &corelane.said[corelane.said.len() - listed.len()..];
        assert_eq!(before, listed, "before and after a start, {self:?}");
    }

    fn run(self, program: Target) -> Outcome {
        let mut broker = Broker::prepare(&QUIET);
        broker.set_program(program);
        let options = format!("--cluster-id {CLUSTER_ID} --release-version {}", self.release);
        broker.format(&options).ok();
        broker.start_again();
        let said = self.send(&broker, &[]);
        broker.stop();
        let records = records(&broker);
        Outcome { said, records, broker }
    }

    /// What a broker lists when it is started again.
    fn list_again(self, mut broker: Broker) -> Vec<String> {
        broker.start_again();
        self.send(&broker, &["listed"])
    }

    fn send(self, broker: &Broker, more: &[&str]) -> Vec<String> {
        let mut command = quick_java("AdminSequence");
        command.arg(broker.address()).arg(self.seed.to_string());
        command.arg(self.requests.to_string()).args(more);
        let time_max = TIME_MAX + self.requests * REQUEST_TIME_MAX;
        let said = Running::start(&mut command).finish_within(time_max).ok().stdout;
        said.lines().map(str::to_owned).collect()
    }
}

/// The records of the metadata log, without what is each broker's own: its registration, and where
/// it puts its replicas, which both tell when they come to it.
fn records(broker: &Broker) -> Vec<String> {
    const OWN: [&str; 6] = [
        "NO_OP_RECORD",
        "BEGIN_TRANSACTION_RECORD",
        "END_TRANSACTION_RECORD",
        "REGISTER_BROKER_RECORD",
        "REGISTER_CONTROLLER_RECORD",
        "BROKER_REGISTRATION_CHANGE_RECORD",
    ];
    let log = "data/__cluster_metadata-0/00000000000000000000.log";
    let line =
        format!("dump-log --cluster-metadata-decoder --files {}", broker.path(log).display());
    let dumped = broker.tool(&line).ok().stdout;
    let (mut all, mut batch) = (Vec::new(), Vec::new());
    let mut topics: BTreeMap<String, String> = BTreeMap::new();
    for line in dumped.lines() {
        if line.starts_with("baseOffset:") {
            // What one request leads to is written in the order of a hash table.
            batch.sort();
            all.append(&mut batch);
        }
        let Some((_, payload)) = line.split_once("payload: ") else { continue };
        let mut record: Value = serde_json::from_str(payload).expect("a record is JSON");
        let kind = record["type"].as_str().unwrap_or_default().to_owned();
        let data = record["data"].as_object_mut().expect("a record has fields");
        let has_directories = data.remove("directories").is_some();
        let only_directories = has_directories && data.len() == 2;
        if OWN.contains(&&*kind) || (kind == "PARTITION_CHANGE_RECORD" && only_directories) {
            continue;
        }
        data.remove("brokerEpoch");
        let id = data.get("topicId").and_then(Value::as_str).map(str::to_owned);
        if let Some(id) = id {
            let next = format!("topic {}", topics.len());
            let name = data.get("name").and_then(Value::as_str).map_or(next, str::to_owned);
            let known = topics.entry(id).or_insert(name).clone();
            data.insert("topicId".to_owned(), Value::from(known));
        }
        batch.push(record.to_string());
    }
    batch.sort();
    all.append(&mut batch);
    all
}

#[test]
fn quotas_are_kept() {
    let mut broker = Broker::start(&[]);
    let set =
        |entity: &str, config: &str| format!("configs --alter {entity} --add-config {config}");
    let entities = [
        ("--entity-type users --entity-name alice", "producer_byte_rate=1024.0"),
        ("--entity-type users --entity-default", "request_percentage=5000.5"),
        ("--entity-type clients --entity-name app", "consumer_byte_rate=2048.0"),
        ("--entity-type clients --entity-default", "controller_mutation_rate=1000.0"),
        ("--entity-type ips --entity-name 10.0.0.1", "connection_creation_rate=5.0"),
        ("--entity-type ips --entity-default", "connection_creation_rate=900.0"),
        (
            "--entity-type users --entity-name bob --entity-type clients --entity-default",
            "producer_byte_rate=3.0",
        ),
    ];
    for (entity, config) in entities {
        broker.tool(&set(entity, config)).ok();
    }
    for is_again in [false, true] {
        if is_again {
            broker.stop();
            broker.start_again();
        }
        for (entity, config) in entities {
            broker.tool(&format!("configs --describe {entity}")).ok().says(config);
        }
    }
    let alice = "--entity-type users --entity-name alice";
    broker.tool(&format!("configs --alter {alice} --delete-config producer_byte_rate")).ok();
    let described = broker.tool(&format!("configs --describe {alice}")).ok();
    assert!(!described.stdout.contains("producer_byte_rate"), "{described}");
    broker
        .tool(&set("--entity-type clients --entity-name app", "producer_byte_rate=-1"))
        .fails()
        .rejected(&["InvalidRequestException", "producer_byte_rate"], "must be positive");
}

/// Partitions are made at the rate that a client has, through a broker and by the controller alike.
/// Newer versions of a request are refused when the client has had too much, and older ones are
/// served; both times the client is told to be silent, and its connection is.
#[test]
fn partitions_are_made_at_the_rate_of_a_quota() {
    // A client can have forty at once.
    let broker = Broker::start(&[("controller.quota.window.num", "2")]);
    let quota = "--entity-type clients --entity-name blackbox";
    broker.tool(&format!("configs --alter {quota} --add-config controller_mutation_rate=20")).ok();
    for (port, name) in [(broker.port(), "passed-on"), (broker.controller_port(), "direct")] {
        let mut client = connection::open(port).expect("connecting");
        let large = create_topic(&mut client, 6, name, 160);
        assert_eq!(large, (ErrorCode::NONE, Duration::ZERO), "it may take more than there is");
        let asked = Instant::now();
        let (error, throttle_time) = create_topic(&mut client, 6, "refused", 1);
        assert_eq!(error, ErrorCode::THROTTLING_QUOTA_EXCEEDED);
        assert!(!throttle_time.is_zero() && throttle_time <= Duration::from_secs(8));
        connection::ping(&mut client).expect("it is served when the time is over");
        let muted = asked.elapsed();
        assert!(muted > throttle_time, "{muted:?} of {throttle_time:?}");
    }
    // What follows is refused however long the tool takes to start.
    broker.tool(&format!("configs --alter {quota} --add-config controller_mutation_rate=1")).ok();
    let (error, throttle_time) = create_topic(&mut broker.connection(), 4, "old", 400);
    assert_eq!(error, ErrorCode::NONE);
    assert!(throttle_time > Duration::from_secs(15), "{throttle_time:?}");
    let settings = broker.path("client.properties");
    fs::write(&settings, "client.id=blackbox\n").expect("there is room");
    let delete = "topics --delete --topic old";
    broker
        .tool(&format!("{delete} --command-config {}", settings.display()))
        .fails()
        .says("ThrottlingQuotaExceededException");
    // Others have no quota.
    broker.tool(delete).ok();
}

/// Returns the error code and the throttle time.
fn create_topic(
    client: &mut Client,
    version: i16,
    name: &str,
    partitions: i32,
) -> (ErrorCode, Duration) {
    let request = requests::create_topic(requests::new_topic(name, partitions, 1, &[]));
    let response = client.call_at(version, &request).expect("a response");
    let throttle_ms = u64::try_from(response.throttle_time_ms).expect("it is not negative");
    (response.topics[0].error_code, Duration::from_millis(throttle_ms))
}

#[test]
fn credentials_are_kept() {
    let mut broker = Broker::start(&[]);
    let alter = "configs --alter --entity-type users --entity-name carol";
    let describe = "configs --describe --entity-type users --entity-name carol";
    broker
        .tool(&format!("{alter} --add-config SCRAM-SHA-256=[iterations=8192,password=secret]"))
        .ok()
        .prints("Completed updating config for user carol.");
    broker.tool(&format!("{alter} --add-config SCRAM-SHA-512=[password=secret]")).ok();
    for is_again in [false, true] {
        if is_again {
            broker.stop();
            broker.start_again();
        }
        // In which order Kafka's table of mechanisms has them differs from run to run.
        broker
            .tool(describe)
            .ok()
            .says("SCRAM credential configs for user-principal 'carol' are SCRAM-SHA-")
            .says("SCRAM-SHA-256=iterations=8192")
            .says("SCRAM-SHA-512=iterations=4096");
    }
    broker.tool(&format!("{alter} --delete-config SCRAM-SHA-256")).ok();
    broker.tool(describe).ok().says(
        "SCRAM credential configs for user-principal 'carol' are SCRAM-SHA-512=iterations=4096",
    );
    broker
        .tool(&format!("{alter} --add-config SCRAM-SHA-256=[iterations=10,password=secret]"))
        .fails()
        .says("Iterations 10 is less than the minimum 4096 required for SCRAM-SHA-256");
    broker
        .tool(&format!("{alter} --delete-config SCRAM-SHA-256"))
        .fails()
        .says("ResourceNotFoundException");
}

#[test]
fn access_rules_and_tokens_need_security() {
    let broker = Broker::shared();
    let none = "SecurityDisabledException";
    broker.tool("acls --list").fails().says(none);
    broker
        .tool("acls --add --allow-principal User:a --operation Read --topic t")
        .fails()
        .says(none);
    let refused = "UnsupportedByAuthenticationException";
    let settings = broker.path("client.properties");
    std::fs::write(&settings, "").expect("an empty file");
    let settings = settings.display();
    for line in ["--create --max-life-time-period -1", "--describe"] {
        broker
            .tool(&format!("delegation-tokens --command-config {settings} {line}"))
            .fails()
            .says(refused);
    }
}
