//! A stable group with 600 unread records behind an open transaction. It has committed only in the
//! partition that has 28 of them.

use admin_client::requests;
use blackbox::NodeClient;
use blackbox::wire::Batch;
use protocol::consumer_protocol_assignment::TopicPartition;
use protocol::join_group_request::JoinGroupRequestProtocol;
use protocol::sync_group_request::SyncGroupRequestAssignment;
use protocol::{
    ConsumerProtocolAssignment, ConsumerProtocolSubscription, EndTxnRequest, ErrorCode,
    JoinGroupRequest, Message, SyncGroupRequest,
};

use super::{HOSTILE, begin_transaction, on_some_broker};

const TOPIC: &str = "payments";
const GROUP: &str = "billing";
const TRANSACTIONAL: i16 = 0x10;

/// The transaction's id is [`HOSTILE`].
pub(super) struct BlockedGroup {
    ports: Vec<u16>,
    producer: (i64, i16),
}

impl BlockedGroup {
    /// `ports` are those of the brokers, and `replicas` those of the two partitions.
    pub(super) fn create(ports: &[u16], replicas: [&[i32]; 2]) -> Self {
        let topic = requests::assigned_topic(TOPIC, &replicas, &[("retention.ms", "-1")]);
        let create = requests::create_topic(topic);
        on_some_broker(ports, "create the topic", |it| {
            ok(it.call(5, &create)?.topics[0].error_code)
        });
        let produce = |partition, batch: Batch| {
            on_some_broker(ports, "produce", |it| {
                ok(it.produce(TOPIC, partition, &batch.encode())?.0)
            });
        };
        let values = vec![HOSTILE.into(), vec![0, 0xff, 7], "€".repeat(10_000).into()];
        produce(0, Batch { values, keys: vec![b"first-key".to_vec()], ..Batch::default() });
        on_some_broker(ports, "commit", |client| {
            client.find_coordinator(GROUP);
            ok(client.commit(GROUP, TOPIC, 3)?)
        });
        on_some_broker(ports, "join", join);
        let (id, epoch) = begin_transaction(ports, HOSTILE, TOPIC, &[0, 1]);
        for (partition, records) in [(0, 28), (1, 572)] {
            let (values, producer) = (vec![b"pending".to_vec(); records], (id, epoch, 0));
            let batch = Batch { values, producer, attributes: TRANSACTIONAL, ..Batch::default() };
            let mut request = requests::produce(TOPIC, partition, -1, batch.encode());
            request.transactional_id = Some(HOSTILE.into());
            on_some_broker(ports, "produce in the transaction", |client| {
                ok(client.call(8, &request)?.responses[0].partition_responses[0].error_code)
            });
        }
        Self { ports: ports.to_vec(), producer: (id, epoch) }
    }

    /// Appends offset 31 to partition 0.
    pub(super) fn produce_behind_transaction(&self) {
        let batch = Batch { values: vec![b"ordinary".to_vec()], ..Batch::default() }.encode();
        on_some_broker(&self.ports, "produce", |it| ok(it.produce(TOPIC, 0, &batch)?.0));
    }

    pub(super) fn abort_transaction(&self) {
        let ((producer_id, producer_epoch), transactional_id) = (self.producer, HOSTILE.into());
        let end =
            EndTxnRequest { transactional_id, producer_id, producer_epoch, ..Default::default() };
        on_some_broker(&self.ports, "abort", |client| ok(client.call(1, &end)?.error_code));
    }
}

fn join(client: &mut NodeClient) -> Option<()> {
    let topics = ConsumerProtocolSubscription { topics: vec![TOPIC.into()], ..Default::default() };
    let (name, metadata) = ("range".into(), topics.to_bytes_after(&[0, 0], 0).expect("encoding"));
    let join = JoinGroupRequest {
        group_id: GROUP.into(),
        group_instance_id: Some("billing-1".into()),
        session_timeout_ms: 1_800_000,
        rebalance_timeout_ms: 60_000,
        protocol_type: "consumer".into(),
        protocols: vec![JoinGroupRequestProtocol { name, metadata, ..Default::default() }],
        ..Default::default()
    };
    let joined = client.call(5, &join).filter(|it| it.error_code == ErrorCode::NONE)?;
    let both = TopicPartition { topic: TOPIC.into(), partitions: vec![0, 1], ..Default::default() };
    let both = ConsumerProtocolAssignment { assigned_partitions: vec![both], ..Default::default() };
    let assignment = SyncGroupRequestAssignment {
        member_id: joined.member_id.clone(),
        assignment: both.to_bytes_after(&[0, 0], 0).expect("encoding"),
        ..Default::default()
    };
    let sync = SyncGroupRequest {
        group_id: GROUP.into(),
        member_id: joined.member_id,
        generation_id: joined.generation_id,
        assignments: vec![assignment],
        ..Default::default()
    };
    ok(client.call(3, &sync)?.error_code)
}

fn ok(code: ErrorCode) -> Option<()> {
    (code == ErrorCode::NONE).then_some(())
}
