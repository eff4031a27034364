//! Sends every version of every API as each kind of user, and compares the outcomes with Kafka's.
//!
//! `probes.txt` has the requests. `CORELANE_TEST_TARGET=kafka UPDATE_GOLDEN=1` records Kafka.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::ops::RangeInclusive;
use std::{env, fs};

use base::hex;
use blackbox::connection::CLIENT_ID;
use blackbox::wire::Batch;
use blackbox::{Target, target};
use protocol::{ListPartitionReassignmentsRequest, encode_request};
use serde_json::{Value, json};

use super::codec::{SCHEMAS, schema};
use super::fixture::{Client, Response, Secured};

const PROBES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/cases/acls/probes.txt");
const GOLDEN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/golden/authorization.txt");
const UNAUTHENTICATED: &str = "unauthenticated";
const SHARE_KEY: &str = "s:AAAAAAAAAAAAAAAAAAAAAg:0";
const EVERY_TYPE: &[i8] = &[2, 3, 4, 5, 6, 7];

/// Each user has one operation on all resources of some types.
const USERS: [(&str, i8, &[i8]); 15] = [
    (UNAUTHENTICATED, 0, &[]),
    ("nothing", 0, &[]),
    ("describe", 8, EVERY_TYPE),
    ("read", 3, EVERY_TYPE),
    ("write", 4, EVERY_TYPE),
    ("create", 5, EVERY_TYPE),
    ("delete", 6, EVERY_TYPE),
    ("alter", 7, EVERY_TYPE),
    ("clusterAction", 9, EVERY_TYPE),
    ("describeConfigs", 10, EVERY_TYPE),
    ("alterConfigs", 11, EVERY_TYPE),
    ("topics", 2, &[2]),
    ("groupsAndTxns", 2, &[3, 5]),
    ("cluster", 2, &[4]),
    ("all", 2, EVERY_TYPE),
];

#[test]
fn every_api_is_authorized_as_in_kafka() {
    let mut run = Run::start();
    let text = fs::read_to_string(PROBES).unwrap().replace("\n    ", " ");
    let lines = text.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    let probes: Vec<_> = lines.map(Probe::parse).collect();
    let (mut actual, mut missing) = (String::new(), Vec::new());
    let Secured { broker_port, controller_port, .. } = run.cluster;
    for (listener, port) in [("broker", broker_port), ("controller", controller_port)] {
        let probes = probes.iter().filter(|probe| probe.listeners.contains(&listener));
        for probe in probes.clone() {
            for (versions, outcomes) in run.all_versions(probe, port) {
                let (first, last) = versions.into_inner();
                write!(actual, "{listener} {} v{first}-{last}\n{outcomes}\n", probe.title).unwrap();
            }
        }
        for key in Client::connect(port).call("ApiVersions", 0, json!({})).all("ApiKey") {
            let mut requests = SCHEMAS.iter().filter(|it| it.name().ends_with("Request"));
            let api = requests.find(|it| json!(it.key) == *key).unwrap().name();
            if !probes.clone().any(|probe| api.strip_suffix("Request") == Some(probe.api)) {
                missing.push((listener, api));
            }
        }
    }
    if target() == Target::Kafka && env::var_os("UPDATE_GOLDEN").is_some() {
        fs::write(GOLDEN, &actual).unwrap();
    }
    let expected = fs::read_to_string(GOLDEN).unwrap();
    let only_in = |one: &str, other: &str| -> String {
        one.split_inclusive("\n\n").filter(|block| !other.contains(block)).collect()
    };
    let (kafka, own) = (only_in(&expected, &actual), only_in(&actual, &expected));
    assert!(actual == expected, "expected:\n{kafka}\nactual:\n{own}");
    assert!(missing.is_empty() || target() == Target::Kafka, "add to {PROBES}: {missing:?}");
}

struct Probe<'a> {
    title: &'a str,
    api: &'a str,
    listeners: Vec<&'a str>,
    versions: RangeInclusive<i16>,
    fields: Vec<(&'a str, &'a str)>,
}

impl<'a> Probe<'a> {
    fn parse(line: &'a str) -> Self {
        let mut words = line.split_whitespace();
        let title = words.next().expect("the line is not empty");
        let api = title.split_once('/').map_or(title, |(api, _)| api);
        let schema = schema(&format!("{api}Request"));
        let mut listeners: Vec<_> = schema.listeners.iter().map(String::as_str).collect();
        let mut versions =
            schema.versions.first..=schema.versions.last - i16::from(schema.unstable);
        let mut fields = Vec::new();
        for word in words {
            match word.split_once('=').expect("name=value") {
                ("on", listener) => listeners = vec![listener],
                ("from", first) => versions = first.parse().expect("a version")..=*versions.end(),
                field => fields.push(field),
            }
        }
        Self { title, api, listeners, versions, fields }
    }
}

struct Run {
    cluster: Secured,
    topic_id: Value,
    deletable_topic_id: Value,
    fresh_names: usize,
}

impl Run {
    /// The group has an offset of the topic, and the transaction includes it.
    fn start() -> Self {
        let mut cluster = Secured::start(&USERS.map(|(name, ..)| name), false);
        let admin = &mut cluster.admin;
        let acls = USERS.iter().flat_map(|(user, operation, types)| {
            types.iter().map(move |kind| {
                let name = if *kind == 4 { "kafka-cluster" } else { "*" };
                json!({"Principal": format!("User:{user}"), "Operation": operation,
                    "ResourceType": kind, "ResourceName": name})
            })
        });
        admin.create_acls(&acls.collect::<Vec<_>>());
        let topic_id = admin.call("CreateTopics", 7, json!({})).ok().get("TopicId");
        for key_type in [0, 1] {
            admin.await_ok("FindCoordinator", 1, json!({"Key": "k", "KeyType": key_type}));
        }
        admin.await_ok("FindCoordinator", 6, json!({"KeyType": 2, "CoordinatorKeys": [SHARE_KEY]}));
        admin.await_ok(
            "InitializeShareGroupState",
            0,
            json!({"GroupId": "s", "TopicId": topic_id}),
        );
        admin.await_ok("OffsetCommit", 8, json!({"CommittedMetadata": "offset"}));
        let producer = admin.await_ok("InitProducerId", 4, json!({})).get("ProducerId");
        admin.await_ok("AddPartitionsToTxn", 3, json!({"V3AndBelowProducerId": producer}));
        for (api, group) in [("ConsumerGroupHeartbeat", "modern"), ("ShareGroupHeartbeat", "queue")]
        {
            let mut member = json!({"GroupId": group, "MemberId": "m", "TopicPartitions": [],
                "RebalanceTimeoutMs": 600_000, "SubscribedTopicNames": ["t"]});
            blackbox::await_that("the member has its assignment", || {
                let response = admin.call(api, 1, member.clone()).ok();
                member["MemberEpoch"] = response.get("MemberEpoch");
                response.all("TopicId").count() == 1
            });
        }
        admin.await_ok("AlterShareGroupOffsets", 0, json!({"GroupId": "idle", "TopicName": "t"}));
        let join = json!({"GroupId": "app", "MemberId": "m", "RebalanceTimeoutMs": 600_000,
            "ActiveTasks": [], "StandbyTasks": [], "WarmupTasks": [], "Topology": {},
            "SourceTopics": ["t"], "StateChangelogTopics": [], "RepartitionSourceTopics": [],
            "CopartitionGroups": []});
        admin.call("StreamsGroupHeartbeat", 1, join).ok();
        Self { cluster, topic_id, deletable_topic_id: Value::Null, fresh_names: 0 }
    }

    /// The users by outcome, for each range of versions that agree.
    fn all_versions(&mut self, probe: &Probe<'_>, port: u16) -> Vec<(RangeInclusive<i16>, String)> {
        let mut ranges: Vec<(RangeInclusive<i16>, String)> = Vec::new();
        let mut clients = BTreeMap::new();
        for version in probe.versions.clone() {
            let mut users: BTreeMap<String, Vec<&str>> = BTreeMap::new();
            for (user, ..) in USERS {
                let mut client = clients.remove(user).unwrap_or_else(|| match user {
                    UNAUTHENTICATED => Client::connect(port),
                    _ => Client::login(port, user),
                });
                let fields =
                    probe.fields.iter().map(|(name, text)| (*name, self.value(text, user)));
                let response = client.try_call(probe.api, version, &fields.collect());
                if response.is_some() && user != UNAUTHENTICATED {
                    clients.insert(user, client);
                }
                let outcome = response.map_or("closed".to_owned(), |it| self.outcome(&it));
                users.entry(outcome).or_default().push(user);
            }
            let lines = users.iter().map(|(outcome, users)| match users.contains(&"nothing") {
                true => format!("  others: {outcome}\n"),
                false => format!("  {}: {outcome}\n", users.join(" ")),
            });
            match (ranges.last_mut(), lines.collect::<String>()) {
                (Some((range, last)), text) if *last == text => *range = *range.start()..=version,
                (_, text) => ranges.push((version..=version, text)),
            }
        }
        ranges
    }

    fn value(&mut self, text: &str, user: &str) -> Value {
        match text {
            "$id" => self.topic_id.clone(),
            "$doomed" | "$doomed-id" => {
                let created = self.cluster.admin.call("CreateTopics", 7, json!({"Name": "doomed"}));
                if created.errors().is_empty() {
                    self.deletable_topic_id = created.get("TopicId");
                }
                if text == "$doomed" { json!("doomed") } else { self.deletable_topic_id.clone() }
            }
            "$fresh" => {
                self.fresh_names += 1;
                json!(format!("fresh-{}", self.fresh_names))
            }
            "$batch" => json!(hex(&Batch::default().encode())),
            "$transactional" => {
                json!(hex(&Batch {
                    attributes: 0x10,
                    producer: (999_999, 0, 0),
                    ..Batch::default()
                }
                .encode()))
            }
            "$request" => {
                let request =
                    ListPartitionReassignmentsRequest { timeout_ms: 30_000, ..Default::default() };
                let frame = encode_request(1, Some(CLIENT_ID.into()), 0, &request);
                json!(hex(&frame.expect("a valid request").into_bytes()[4..]))
            }
            "$principal" => {
                json!(hex(&[
                    b"\0\0\x05User",
                    &[user.len() as u8 + 1][..],
                    user.as_bytes(),
                    &[0, 0]
                ]
                .concat()))
            }
            _ => text.parse().unwrap_or_else(|_| json!(text)),
        }
    }

    /// The error codes, the authorized operations, and which known names the response contains.
    fn outcome(&self, response: &Response) -> String {
        let mut words: Vec<String> = response.errors().into_iter().map(str::to_owned).collect();
        words.sort();
        if words.is_empty() {
            words.push("NONE".to_owned());
        }
        let operations = response.all("AuthorizedOperations").filter(|it| **it != i32::MIN);
        words.extend(operations.map(|bits| format!("operations={bits}")));
        words.dedup();
        let has = |value: &Value| response.all("").any(|it| it == value);
        let names = ["t", "g", "x", "doomed", "offset", "retention.ms", "owner"].into_iter();
        words.extend(names.filter(|name| has(&json!(name))).map(|name| format!("+{name}")));
        words.extend(has(&self.topic_id).then(|| "+id".to_owned()));
        words.join(" ")
    }
}
