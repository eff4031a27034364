//! Admin APIs: quotas, SCRAM credentials, ACLs, tokens, and a differential test against Kafka.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use std::{fs, thread};

use blackbox::{Broker, CLUSTER_ID, Running, Target, WAIT_TIMEOUT, connection, quick_java};
use client::{Client, requests};
use protocol::ErrorCode;
use serde_json::Value;

use crate::rejection::Rejection;

/// Keeps no-op records, and fencing on a busy machine, out of the metadata log.
const NO_BACKGROUND_RECORDS: [(&str, &str); 2] =
    [("metadata.max.idle.interval.ms", "0"), ("broker.session.timeout.ms", "600000")];

/// The average time allowed per request.
const REQUEST_TIME_MAX: Duration = Duration::from_millis(200);

/// A seeded sequence of random admin requests.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Sequence {
    pub(crate) seed: u64,
    pub(crate) requests: u32,
    /// The initial `metadata.version`.
    pub(crate) release: &'static str,
}

/// The responses and metadata records of a stopped broker.
struct Outcome {
    output: Vec<String>,
    records: Vec<String>,
    broker: Broker,
}

impl Sequence {
    /// Kafka and Corelane must return the same responses and write the same metadata records, and
    /// Corelane's state must survive a restart.
    #[track_caller]
    pub(crate) fn compare(self) {
        let (kafka, corelane) = (self.run(Target::Kafka), self.run(Target::Corelane));
        assert_eq!(kafka.output.len(), corelane.output.len(), "{self:?}");
        assert!(
            kafka.output.len() > usize::try_from(self.requests).expect("a small count"),
            "{self:?}"
        );
        // After a tab, a line lists the keys of the request that the error messages name.
        for (from_kafka, own) in kafka.output.iter().zip(&corelane.output) {
            let (mut expected, mut found) = (from_kafka.split('\t'), own.split('\t'));
            let agrees = expected.next() == found.next()
                && expected.all(|key| found.clone().any(|named| named == key));
            assert!(agrees, "{self:?}\nKafka:    {from_kafka}\nCorelane: {own}");
        }
        for (number, (from_kafka, own)) in kafka.records.iter().zip(&corelane.records).enumerate() {
            assert_eq!(from_kafka, own, "record {number} of {self:?}");
        }
        assert_eq!(kafka.records.len(), corelane.records.len(), "{self:?}");
        // Kafka is not restarted: it can then list only one of a user's two credentials.
        let listed = self.list_after_restart(corelane.broker);
        let before = &corelane.output[corelane.output.len() - listed.len()..];
        assert_eq!(before, listed, "before and after a start, {self:?}");
    }

    fn run(self, program: Target) -> Outcome {
        let mut broker = Broker::prepare(&NO_BACKGROUND_RECORDS);
        broker.set_program(program);
        let options = format!("--cluster-id {CLUSTER_ID} --release-version {}", self.release);
        broker.format(&options).ok();
        broker.start_and_wait();
        let output = self.send(&broker, &[]);
        broker.stop();
        let records = records(&broker);
        Outcome { output, records, broker }
    }

    fn list_after_restart(self, mut broker: Broker) -> Vec<String> {
        broker.start_and_wait();
        self.send(&broker, &["listed"])
    }

    fn send(self, broker: &Broker, more: &[&str]) -> Vec<String> {
        let mut command = quick_java("AdminSequence");
        command.arg(broker.address()).arg(self.seed.to_string());
        command.arg(self.requests.to_string()).args(more);
        let timeout = WAIT_TIMEOUT + self.requests * REQUEST_TIME_MAX;
        let output = Running::start(&mut command).finish_within(timeout).ok().stdout;
        output.lines().map(str::to_owned).collect()
    }
}

/// The metadata records, without those that depend on timing, such as registrations and directory
/// assignments. Topic ids are replaced with names.
fn records(broker: &Broker) -> Vec<String> {
    const IGNORED: [&str; 6] = [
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
            // Kafka writes the records of one request in hash order.
            batch.sort();
            all.append(&mut batch);
        }
        let Some((_, payload)) = line.split_once("payload: ") else { continue };
        let mut record: Value = serde_json::from_str(payload).expect("a record is JSON");
        let kind = record["type"].as_str().unwrap_or_default().to_owned();
        let data = record["data"].as_object_mut().expect("a record has fields");
        let has_directories = data.remove("directories").is_some();
        let only_directories = has_directories && data.len() == 2;
        if IGNORED.contains(&&*kind) || (kind == "PARTITION_CHANGE_RECORD" && only_directories) {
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
fn client_quotas_survive_a_restart() {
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
    for restart in [false, true] {
        if restart {
            broker.stop();
            broker.start_and_wait();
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

/// Above the quota, newer request versions are rejected and older ones succeed (KIP-599). Both get
/// a throttle time.
#[test]
fn controller_mutation_quota_throttles_forwarded_and_direct_requests() {
    // The burst is 40 partitions.
    let broker = Broker::start(&[("controller.quota.window.num", "2")]);
    let quota = "--entity-type clients --entity-name blackbox";
    broker.tool(&format!("configs --alter {quota} --add-config controller_mutation_rate=20")).ok();
    for (port, name) in [(broker.port(), "forwarded"), (broker.controller_port(), "direct")] {
        let mut client = connection::open(port).expect("connecting");
        let large = create_topic(&mut client, 6, name, 160);
        assert_eq!(large, (ErrorCode::NONE, Duration::ZERO), "a request may exceed the burst");
        let sent_at = Instant::now();
        let (error, throttle_time) = create_topic(&mut client, 6, "refused", 1);
        let received_at = Instant::now();
        assert_eq!(error, ErrorCode::THROTTLING_QUOTA_EXCEEDED);
        assert!(!throttle_time.is_zero() && throttle_time <= Duration::from_secs(8));
        connection::ping(&mut client).expect("a response after the throttle time");
        let muted = sent_at.elapsed();
        assert!(muted > throttle_time, "{muted:?} of {throttle_time:?}");
        // A client counts the throttle time from the response (KIP-219). The mute can end earlier.
        thread::sleep(throttle_time.saturating_sub(received_at.elapsed()));
    }
    // At this rate the quota is still exceeded when the tool has started.
    broker.tool(&format!("configs --alter {quota} --add-config controller_mutation_rate=1")).ok();
    let (error, throttle_time) = create_topic(&mut broker.connection(), 4, "old", 400);
    assert_eq!(error, ErrorCode::NONE);
    assert!(throttle_time > Duration::from_secs(15), "{throttle_time:?}");
    let settings = broker.path("client.properties");
    fs::write(&settings, "client.id=blackbox\n").expect("writing");
    let delete = "topics --delete --topic old";
    broker
        .tool(&format!("{delete} --command-config {}", settings.display()))
        .fails()
        .says("ThrottlingQuotaExceededException");
    // Other client ids have no quota.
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
    let throttle_ms = u64::try_from(response.throttle_time_ms).expect("a valid throttle time");
    (response.topics[0].error_code, Duration::from_millis(throttle_ms))
}

#[test]
fn scram_credentials_survive_a_restart() {
    let mut broker = Broker::start(&[]);
    let alter = "configs --alter --entity-type users --entity-name carol";
    let describe = "configs --describe --entity-type users --entity-name carol";
    broker
        .tool(&format!("{alter} --add-config SCRAM-SHA-256=[iterations=8192,password=secret]"))
        .ok()
        .prints("Completed updating config for user carol.");
    broker.tool(&format!("{alter} --add-config SCRAM-SHA-512=[password=secret]")).ok();
    for restart in [false, true] {
        if restart {
            broker.stop();
            broker.start_and_wait();
        }
        // Kafka lists the mechanisms in varying order.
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
fn acl_and_token_apis_fail_without_security() {
    let broker = Broker::shared();
    let disabled = "SecurityDisabledException";
    broker.tool("acls --list").fails().says(disabled);
    broker
        .tool("acls --add --allow-principal User:a --operation Read --topic t")
        .fails()
        .says(disabled);
    let unsupported = "UnsupportedByAuthenticationException";
    let settings = broker.path("client.properties");
    std::fs::write(&settings, "").expect("an empty file");
    let settings = settings.display();
    for line in ["--create --max-life-time-period -1", "--describe"] {
        broker
            .tool(&format!("delegation-tokens --command-config {settings} {line}"))
            .fails()
            .says(unsupported);
    }
}
