//! The admin listener, with Prometheus and a browser as its clients. These tests need Corelane.

mod blocked;
mod bug_report;
mod clients;
mod cluster_view;
mod console;
mod listener;
mod outlook;
mod producer_ids;
mod prometheus;
mod questions;
mod recorder;
mod stages;

use std::io::{Read, Write};

use base::Uuid;
use blackbox::wire::Batch;
use blackbox::{Broker, Cluster, NodeClient, Target, await_that, connection, free_port, target};
use protocol::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use protocol::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use protocol::read_share_group_state_summary_request::ReadStateSummaryData;
use protocol::{
    AddPartitionsToTxnRequest, AlterShareGroupOffsetsRequest, ErrorCode, FindCoordinatorRequest,
    InitProducerIdRequest, ReadShareGroupStateSummaryRequest,
};
use serde_json::Value;

use crate::upgrade::streams_join;

const TOPIC: &str = "orders";
/// An id that breaks out of HTML, a label and a JSON string unless it is escaped.
const HOSTILE: &str = r#""} 1 <img src=x onerror="document.title='owned'"></td>\é"#;

/// Three combined nodes with admin listeners, and one partition of [`TOPIC`] on all of them.
struct Monitored {
    cluster: Cluster,
    admin_ports: [u16; 3],
    leader: i32,
    producer: NodeClient,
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
        let admin_ports = [1, 2, 3].map(|id| add_admin_listener(cluster.node(id)));
        cluster.start_all();
        admin_ports.into_iter().for_each(await_ready);
        let mut admin = NodeClient::new(cluster.node(1).port());
        assert_eq!(admin.create_replicated_topic(TOPIC, 1, 3, &[]), Some(ErrorCode::NONE));
        let leader = admin.partitions(TOPIC)[0].leader;
        let mut producer = NodeClient::new(cluster.node(leader).port());
        producer.retry("lead", |client| client.offset_range(TOPIC, 0));
        Self { cluster, admin_ports, leader, producer }
    }

    fn admin_port(&self, node: i32) -> u16 {
        self.admin_ports[node as usize - 1]
    }

    /// Appends one batch with `acks=all` and returns its size.
    fn produce(&mut self, records: usize) -> usize {
        let batch = Batch { values: vec![b"value".to_vec(); records], ..Batch::default() }.encode();
        assert_eq!(self.producer.produce(TOPIC, 0, &batch).map(|it| it.0), Some(ErrorCode::NONE));
        batch.len()
    }

    /// Returns the group's coordinator.
    fn commit(&mut self, group: &str, offset: i64) -> i32 {
        self.on_some_node("commit", |client| {
            client.find_coordinator(group);
            (client.commit(group, TOPIC, offset)? == ErrorCode::NONE).then_some(())
        })
    }

    /// Creates an empty share group. Returns its group coordinator and its share coordinator. The
    /// offsets topic has to exist.
    fn reset_share_group(&mut self, group: &str, start_offset: i64) -> (i32, i32) {
        let partitions =
            vec![AlterShareGroupOffsetsRequestPartition { start_offset, ..Default::default() }];
        let topic_name = TOPIC.into();
        let topics = vec![AlterShareGroupOffsetsRequestTopic {
            topic_name,
            partitions,
            ..Default::default()
        }];
        let alter =
            AlterShareGroupOffsetsRequest { group_id: group.into(), topics, ..Default::default() };
        let mut topic_id = Uuid::default();
        let coordinator = self.on_some_node("reset the share group", |client| {
            let response = client.call(0, &alter).filter(|it| it.error_code == ErrorCode::NONE)?;
            topic_id = response.responses[0].topic_id;
            (response.responses[0].partitions[0].error_code == ErrorCode::NONE).then_some(())
        });
        let partitions = vec![Default::default()];
        let topics = vec![ReadStateSummaryData { topic_id, partitions, ..Default::default() }];
        let read = ReadShareGroupStateSummaryRequest {
            group_id: group.into(),
            topics,
            ..Default::default()
        };
        let share_coordinator = self.on_some_node("read the share state", |client| {
            (client.call(0, &read)?.results[0].partitions[0].error_code == ErrorCode::NONE)
                .then_some(())
        });
        (coordinator, share_coordinator)
    }

    /// Adds a member to a streams group, which stays `NotReady`. Returns its coordinator. The
    /// offsets topic has to exist.
    fn join_streams_group(&mut self, group: &str) -> i32 {
        let join = streams_join(group, "m", "p", &[TOPIC, "missing"]);
        self.on_some_node("join the streams group", |client| {
            (client.call(0, &join)?.error_code == ErrorCode::NONE).then_some(())
        })
    }

    fn ports(&mut self) -> [u16; 3] {
        [1, 2, 3].map(|id| self.cluster.node(id).port())
    }

    fn on_some_node(
        &mut self,
        what: &str,
        attempt: impl FnMut(&mut NodeClient) -> Option<()>,
    ) -> i32 {
        on_some_broker(&self.ports(), what, attempt)
    }
}

/// Returns the listener's port.
pub(crate) fn add_admin_listener(node: &Broker) -> u16 {
    let port = free_port();
    node.edit_properties(|file| format!("{file}corelane.admin.listener=127.0.0.1:{port}\n"));
    port
}

/// Begins a transaction that stays open. Returns the producer's id and epoch.
fn begin_transaction(ports: &[u16], id: &str, topic: &str, partitions: &[i32]) -> (i64, i16) {
    let mut begun = (-1, -1);
    on_some_broker(ports, "begin a transaction", |client| {
        let find = FindCoordinatorRequest { key: id.into(), key_type: 1, ..Default::default() };
        client.call(1, &find)?;
        let init = InitProducerIdRequest {
            transactional_id: Some(id.into()),
            transaction_timeout_ms: 900_000,
            ..Default::default()
        };
        let producer = client.call(0, &init).filter(|it| it.error_code == ErrorCode::NONE)?;
        begun = (producer.producer_id, producer.producer_epoch);
        let topic = AddPartitionsToTxnTopic {
            name: topic.into(),
            partitions: partitions.to_vec(),
            ..Default::default()
        };
        let add = AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: id.into(),
            v3_and_below_producer_id: producer.producer_id,
            v3_and_below_producer_epoch: producer.producer_epoch,
            v3_and_below_topics: vec![topic],
            ..Default::default()
        };
        let topics = client.call(0, &add)?.results_by_topic_v3_and_below;
        (topics[0].results_by_partition[0].partition_error_code == ErrorCode::NONE).then_some(())
    });
    begun
}

/// Tries the brokers in turn until one succeeds, and returns its id. `ports` start with broker 1.
fn on_some_broker(
    ports: &[u16],
    what: &str,
    mut attempt: impl FnMut(&mut NodeClient) -> Option<()>,
) -> i32 {
    let mut node = 0;
    await_that(what, || {
        node = node % ports.len() + 1;
        attempt(&mut NodeClient::new(ports[node - 1])).is_some()
    });
    node as i32
}

fn is_kafka() -> bool {
    target() == Target::Kafka
}

pub(crate) fn await_ready(port: u16) {
    await_that("the node is ready", || get(port, "/readyz").is_some_and(|it| it.0 == 200));
}

/// The status and body, or none if nothing responds on this local port.
pub(crate) fn get(port: u16, path: &str) -> Option<(u16, String)> {
    get_with(port, path, "")
}

/// Like [`get`], with header lines.
fn get_with(port: u16, path: &str, headers: &str) -> Option<(u16, String)> {
    let (mut stream, mut response) = (connection::open_tcp(port).ok()?, String::new());
    stream.write_all(format!("GET {path} HTTP/1.0\r\n{headers}\r\n").as_bytes()).ok()?;
    stream.read_to_string(&mut response).ok()?;
    let (head, body) = response.split_once("\r\n\r\n")?;
    Some((head.split(' ').nth(1)?.parse().ok()?, body.to_owned()))
}

pub(crate) fn json(port: u16, path: &str) -> Option<Value> {
    serde_json::from_str(&get(port, path)?.1).ok()
}
