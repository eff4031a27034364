//! Committed, aborted and open transactions in `payments`, with offsets of the group `pipeline`.

use std::collections::BTreeSet;

use blackbox::wire::{Batch, NONE};
use blackbox::{Broker, Running, await_that, kcat, segments};
use serde_json::json;

use super::FUTURE_MS;
use crate::acls::codec::hex;
use crate::acls::fixture::{Client, Response};
use crate::load;

const TOPIC: &str = "payments";
const GROUP: &str = "pipeline";
/// The topic whose offsets the transactions commit.
const INPUT_TOPIC: &str = "events";
const TRANSACTIONAL: i16 = 0x10;
/// The transactional ids, with the producer ids from 1 on.
const IDS: [&str; 4] = ["commits", "aborts", "open-commits", "open-aborts"];
/// The base offset of the active segment.
const ROLL_OFFSET: i64 = 5;
const END_OFFSET: i64 = 17;

/// A client of transaction version 2.
struct Producer {
    transactional_id: &'static str,
    id: i64,
    epoch: i16,
    sequence: i32,
    client: Client,
}

pub(super) fn write(broker: &Broker) {
    let settings = [
        ("segment.ms", "9500"),
        ("retention.ms", "-1"),
        ("message.timestamp.after.max.ms", "9223372036854775807"),
    ];
    let mut admin = load::Client::new(broker.port());
    assert_eq!(admin.create_topic(TOPIC, 1, &settings), Some(NONE));
    admin.insist("lead the partition", |client| client.bounds(TOPIC, 0));
    let mut producers = producers(broker);
    producers.iter_mut().for_each(Producer::initialize);
    let [mut commits, mut aborts, mut open_commits, mut open_aborts] = producers;
    commits.send(0).send_offset(0, 10).end(true);
    aborts.send(2).send_offset(0, 20).end(false);
    // This transaction spans the roll.
    aborts.send(4).send(ROLL_OFFSET);
    commits.send(6);
    aborts.end(false);
    commits.end(true);
    aborts.send(9).end(false);
    open_commits.send(11).send_offset(0, 30);
    open_aborts.send(12).send_offset(1, 40);
    // These end above the last stable offset.
    commits.send(13).end(true);
    aborts.send(15).end(false);
    assert_eq!(segments(&broker.data().join("payments-0")).len(), 2);
}

pub(super) fn check_open(broker: &Broker) {
    let client = &mut Client::connect(broker.port());
    assert_eq!(
        states(client),
        "commits CompleteCommit 1 3 aborts CompleteAbort 2 4 \
         open-commits Ongoing 3 0 __consumer_offsets 2 payments 0 \
         open-aborts Ongoing 4 0 __consumer_offsets 2 payments 0"
    );
    assert_eq!(fetch(client, 0).text("HighWatermark LastStableOffset"), "17 11");
    assert_eq!(aborted(client, &[0, ROLL_OFFSET]), [(2, 2), (4, 2), (9, 2)]);
    assert_eq!(consume(broker, "read_committed"), "commits@0 commits@6");
    assert_eq!(
        consume(broker, "read_uncommitted"),
        "commits@0 aborts@2 aborts@4 aborts@5 commits@6 aborts@9 open-commits@11 open-aborts@12 \
         commits@13 aborts@15"
    );
    let offsets = client.await_ok("OffsetFetch", 9, offset_fetch(false));
    assert_eq!(offsets.text("CommittedOffset"), "10 -1");
    let stable = client.call("OffsetFetch", 9, offset_fetch(true));
    assert_eq!(stable.errors(), ["UNSTABLE_OFFSET_COMMIT"; 2]);
}

/// The producers of the open transactions continue where they were.
pub(super) fn complete(broker: &Broker) {
    let [_, _, mut open_commits, mut open_aborts] = producers(broker);
    // A retry gets the offset of the original.
    open_commits.send(11);
    open_commits.send(END_OFFSET).end(true);
    open_aborts.end(false);
}

pub(super) fn check_completed(broker: &Broker) {
    let client = &mut Client::connect(broker.port());
    assert_eq!(
        states(client),
        "commits CompleteCommit 1 3 aborts CompleteAbort 2 4 open-commits CompleteCommit 3 1 \
         open-aborts CompleteAbort 4 1"
    );
    assert_eq!(fetch(client, 0).text("HighWatermark LastStableOffset"), "20 20");
    assert_eq!(aborted(client, &[0, ROLL_OFFSET]), [(2, 2), (4, 2), (9, 2), (12, 4), (15, 2)]);
    assert_eq!(
        consume(broker, "read_committed"),
        "commits@0 commits@6 open-commits@11 commits@13 open-commits@17"
    );
    let offsets = client.await_ok("OffsetFetch", 9, offset_fetch(true));
    assert_eq!(offsets.text("CommittedOffset"), "30 -1");
    let producer = client.await_ok("InitProducerId", 5, json!({"TransactionalId": null}));
    assert!(producer.get("ProducerId").as_i64() > Some(4), "a producer id is reused");
}

/// Each transactional id with its state, producer id, epoch and partitions.
fn states(client: &mut Client) -> String {
    let described = client.await_ok("DescribeTransactions", 0, json!({"TransactionalIds": IDS}));
    described.text("TransactionalId TransactionState ProducerId ProducerEpoch Topic Partitions")
}

fn fetch(client: &mut Client, offset: i64) -> Response {
    let fields = json!({
        "Topic": TOPIC, "FetchOffset": offset, "IsolationLevel": 1, "PartitionMaxBytes": 100_000,
    });
    client.await_ok("Fetch", 12, fields)
}

/// The first offset and producer id of the aborted transactions in fetches from these offsets.
fn aborted(client: &mut Client, offsets: &[i64]) -> Vec<(i64, i64)> {
    let mut found = BTreeSet::new();
    for offset in offsets {
        let response = fetch(client, *offset);
        let numbers = |field| response.all(field).map(|it| it.as_i64().expect("a number"));
        found.extend(numbers("FirstOffset").zip(numbers("ProducerId")));
    }
    Vec::from_iter(found)
}

/// The topic as librdkafka reads it: each record as `VALUE@OFFSET`.
fn consume(broker: &Broker, isolation: &str) -> String {
    let line = format!(
        "-C -t {TOPIC} -e -q -f %s@%o\\n -X isolation.level={isolation} -X fetch.wait.max.ms=10"
    );
    let output = Running::start(&mut kcat(broker, &line)).finish().ok().stdout;
    Vec::from_iter(output.lines()).join(" ")
}

fn offset_fetch(require_stable: bool) -> serde_json::Value {
    json!({
        "GroupId": GROUP, "Name": INPUT_TOPIC, "PartitionIndexes": [0, 1],
        "RequireStable": require_stable,
    })
}

/// The producers of [`IDS`] in their first epoch.
fn producers(broker: &Broker) -> [Producer; 4] {
    std::array::from_fn(|index| Producer {
        transactional_id: IDS[index],
        id: index as i64 + 1,
        epoch: 0,
        sequence: 0,
        client: Client::connect(broker.port()),
    })
}

impl Producer {
    fn initialize(&mut self) {
        let key = json!({"KeyType": 1, "CoordinatorKeys": [self.transactional_id]});
        self.client.await_ok("FindCoordinator", 6, key);
        let fields = json!({"TransactionalId": self.transactional_id});
        let response = self.client.await_ok("InitProducerId", 5, fields);
        assert_eq!(response.text("ProducerId ProducerEpoch"), format!("{} 0", self.id));
    }

    /// Sends its transactional id as a record, which must get this offset.
    #[track_caller]
    fn send(&mut self, offset: i64) -> &mut Self {
        let batch = Batch {
            values: vec![self.transactional_id.into()],
            attributes: TRANSACTIONAL,
            timestamp: FUTURE_MS + if offset < ROLL_OFFSET { 0 } else { 10_000 },
            producer: (self.id, self.epoch, self.sequence),
            ..Batch::default()
        };
        let fields = json!({
            "TransactionalId": self.transactional_id, "Name": TOPIC,
            "Records": hex(&batch.encode()),
        });
        assert_eq!(self.client.call("Produce", 12, fields).ok().get("BaseOffset"), offset);
        self.sequence += 1;
        self
    }

    fn send_offset(&mut self, partition: i32, offset: i64) -> &mut Self {
        let fields = json!({
            "TransactionalId": self.transactional_id, "ProducerId": self.id,
            "ProducerEpoch": self.epoch, "GroupId": GROUP, "Name": INPUT_TOPIC,
            "PartitionIndex": partition, "CommittedOffset": offset,
        });
        self.client.call("TxnOffsetCommit", 5, fields).ok();
        self
    }

    /// Commits or aborts, and waits for the markers.
    fn end(&mut self, committed: bool) {
        let fields = json!({
            "TransactionalId": self.transactional_id, "ProducerId": self.id,
            "ProducerEpoch": self.epoch, "Committed": committed,
        });
        (self.epoch, self.sequence) = (self.epoch + 1, 0);
        assert_eq!(self.client.call("EndTxn", 5, fields).ok().get("ProducerEpoch"), self.epoch);
        await_that("the markers are written", || {
            let ids = json!({"TransactionalIds": [self.transactional_id]});
            let described = self.client.call("DescribeTransactions", 0, ids).ok();
            described.text("TransactionState").starts_with("Complete")
        });
    }
}
