//! The admin listener, with Prometheus and a browser as its clients. These tests need Corelane.

mod console;
mod listener;
mod prometheus;
mod stages;

use std::io::{Read, Write};

use blackbox::wire::{self, Batch, Bytes, NONE, Rest};
use blackbox::{Cluster, Target, await_that, free_port, target};
use serde_json::{Value, json};

use crate::acls::fixture;
use crate::load::Client;

const TOPIC: &str = "orders";
/// An id that breaks out of HTML, a label and a JSON string unless it is escaped.
const HOSTILE: &str = r#""} 1 <img src=x onerror="document.title='owned'"></td>\é"#;
const ADD_PARTITIONS_TO_TXN: i16 = 24;

/// Three combined nodes with admin listeners, and one partition of [`TOPIC`] on all of them.
struct Monitored {
    cluster: Cluster,
    admin_ports: [u16; 3],
    leader: i32,
    producer: Client,
}

impl Monitored {
    fn start(settings: &[(&str, &str)]) -> Self {
        let common = [
            ("corelane.shards", "2"),
            ("min.insync.replicas", "2"),
            ("offsets.topic.replication.factor", "3"),
            ("share.coordinator.state.topic.num.partitions", "1"),
            ("share.coordinator.state.topic.replication.factor", "3"),
            ("group.streams.session.timeout.ms", "600000"),
            ("group.streams.max.session.timeout.ms", "600000"),
            ("transaction.state.log.num.partitions", "1"),
            ("transaction.state.log.replication.factor", "3"),
        ];
        let mut cluster = Cluster::prepare_combined(3, &[&common, settings].concat());
        let admin_ports = [1, 2, 3].map(|id| {
            let port = free_port();
            let add = |file: &str| format!("{file}corelane.admin.listener=127.0.0.1:{port}\n");
            cluster.node(id).change_settings(add);
            port
        });
        cluster.start_all();
        admin_ports.into_iter().for_each(await_ready);
        let mut admin = Client::new(cluster.node(1).port());
        assert_eq!(admin.create_replicated_topic(TOPIC, 1, 3, &[]), Some(NONE));
        let leader = admin.partitions(TOPIC)[0].leader;
        let mut producer = Client::new(cluster.node(leader).port());
        producer.insist("lead", |client| client.bounds(TOPIC, 0));
        Self { cluster, admin_ports, leader, producer }
    }

    fn admin_port(&self, node: i32) -> u16 {
        self.admin_ports[node as usize - 1]
    }

    /// Appends one batch with `acks=all` and returns its size.
    fn produce(&mut self, records: usize) -> usize {
        let batch = Batch { values: vec![b"value".to_vec(); records], ..Batch::default() }.encode();
        assert_eq!(self.producer.produce(TOPIC, 0, &batch).map(|it| it.0), Some(NONE));
        batch.len()
    }

    /// Returns the group's coordinator.
    fn commit(&mut self, group: &str, offset: i64) -> i32 {
        self.on_some_node("commit", |client| {
            client.find_coordinator(group);
            (client.commit(group, TOPIC, offset)? == NONE).then_some(())
        })
    }

    /// Begins a transaction that stays open, and returns its coordinator.
    fn begin_transaction(&mut self, id: &str) -> i32 {
        self.on_some_node("begin a transaction", |client| {
            client.call(wire::FIND_COORDINATOR, 1, &Bytes::default().string(id).i8(1).0)?;
            let mut init = Bytes::default();
            let answer = client.call(wire::INIT_PRODUCER_ID, 0, &init.string(id).i32(900_000).0)?;
            let mut rest = Rest(&answer[4..]);
            let (producer, epoch) = (rest.i16() == NONE).then(|| (rest.i64(), rest.i16()))?;
            let mut add = Bytes::default();
            add.string(id).i64(producer).i16(epoch).i32(1).string(TOPIC).i32(1).i32(0);
            client.call(ADD_PARTITIONS_TO_TXN, 0, &add.0)?.ends_with(&[0, 0]).then_some(())
        })
    }

    /// Creates an empty share group. Returns its group coordinator and its share coordinator.
    fn reset_share_group(&mut self, group: &str, offset: i64) -> (i32, i32) {
        let fields = json!({"GroupId": group, "TopicName": TOPIC, "StartOffset": offset});
        let (coordinator, response) = self.call_coordinator("AlterShareGroupOffsets", &fields);
        let fields = json!({"GroupId": group, "TopicId": response.get("TopicId")});
        (coordinator, self.call_coordinator("ReadShareGroupStateSummary", &fields).0)
    }

    /// Adds a member to a streams group, which stays `NotReady`. Returns its coordinator.
    fn join_streams_group(&mut self, group: &str) -> i32 {
        let subtopology = json!({
            "SubtopologyId": "0", "SourceTopics": [TOPIC, "missing"], "SourceTopicRegex": [],
            "StateChangelogTopics": [], "RepartitionSinkTopics": [], "RepartitionSourceTopics": [],
            "CopartitionGroups": [],
        });
        let fields = json!({
            "GroupId": group, "MemberId": "m", "ProcessId": "p", "RebalanceTimeoutMs": 60_000,
            "ActiveTasks": [], "StandbyTasks": [], "WarmupTasks": [],
            "Topology": {"Subtopologies": [subtopology]},
        });
        self.call_coordinator("StreamsGroupHeartbeat", &fields).0
    }

    /// Tries the nodes in turn. The offsets topic has to exist.
    fn call_coordinator(&mut self, api: &str, fields: &Value) -> (i32, fixture::Response) {
        let (mut node, mut last) = (0, None);
        await_that(api, || {
            node = node % 3 + 1;
            let mut client = fixture::Client::connect(self.cluster.node(node).port());
            last.insert(client.call(api, 0, fields.clone())).errors().is_empty()
        });
        (node, last.expect("there was a response"))
    }

    fn on_some_node(&mut self, what: &str, attempt: impl Fn(&mut Client) -> Option<()>) -> i32 {
        let mut node = 0;
        await_that(what, || {
            node = node % 3 + 1;
            attempt(&mut Client::new(self.cluster.node(node).port())).is_some()
        });
        node
    }
}

fn is_kafka() -> bool {
    target() == Target::Kafka
}

pub(crate) fn await_ready(port: u16) {
    await_that("the node is ready", || get(port, "/readyz").is_some_and(|it| it.0 == 200));
}

/// The status and body, or none if nothing responds on this local port.
pub(crate) fn get(port: u16, path: &str) -> Option<(u16, String)> {
    let (mut stream, mut response) = (wire::connect(port).ok()?, String::new());
    stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes()).ok()?;
    stream.read_to_string(&mut response).ok()?;
    let (head, body) = response.split_once("\r\n\r\n")?;
    Some((head.split(' ').nth(1)?.parse().ok()?, body.to_owned()))
}

pub(crate) fn json(port: u16, path: &str) -> Option<Value> {
    serde_json::from_str(&get(port, path)?.1).ok()
}
