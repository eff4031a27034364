//! Committed, aborted and open transactions in `payments`, with offsets of the group `pipeline`.

use std::collections::BTreeSet;

use blackbox::responses::{ErrorCodes, await_ok, call_ok};
use blackbox::wire::Batch;
use blackbox::{Broker, Running, await_that, kcat, segments};
use client::{Client, requests};
use protocol::fetch_response::PartitionData;
use protocol::offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};
use protocol::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use protocol::{
    DescribeTransactionsRequest, EndTxnRequest, ErrorCode, FetchRequest, FindCoordinatorRequest,
    InitProducerIdRequest, OffsetFetchRequest, TxnOffsetCommitRequest,
};

use super::FUTURE_MS;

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
    broker.client().create_topic(TOPIC, 1, &settings);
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
    let client = &mut broker.connection();
    assert_eq!(
        states(client),
        "commits CompleteCommit 1 3 aborts CompleteAbort 2 4 \
         open-commits Ongoing 3 0 __consumer_offsets 2 payments 0 \
         open-aborts Ongoing 4 0 __consumer_offsets 2 payments 0"
    );
    assert_eq!(watermarks(client), (17, 11));
    assert_eq!(aborted(client, &[0, ROLL_OFFSET]), [(2, 2), (4, 2), (9, 2)]);
    assert_eq!(consume(broker, "read_committed"), "commits@0 commits@6");
    assert_eq!(
        consume(broker, "read_uncommitted"),
        "commits@0 aborts@2 aborts@4 aborts@5 commits@6 aborts@9 open-commits@11 open-aborts@12 \
         commits@13 aborts@15"
    );
    assert_eq!(committed_offsets(client, false), [10, -1]);
    let stable = client.call_at(9, &offset_fetch(true)).expect("a response");
    assert_eq!(stable.errors(), [ErrorCode::UNSTABLE_OFFSET_COMMIT; 2]);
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
    let client = &mut broker.connection();
    assert_eq!(
        states(client),
        "commits CompleteCommit 1 3 aborts CompleteAbort 2 4 open-commits CompleteCommit 3 1 \
         open-aborts CompleteAbort 4 1"
    );
    assert_eq!(watermarks(client), (20, 20));
    assert_eq!(aborted(client, &[0, ROLL_OFFSET]), [(2, 2), (4, 2), (9, 2), (12, 4), (15, 2)]);
    assert_eq!(
        consume(broker, "read_committed"),
        "commits@0 commits@6 open-commits@11 commits@13 open-commits@17"
    );
    assert_eq!(committed_offsets(client, true), [30, -1]);
    let producer = await_ok(client, 5, &init_producer_id(None));
    assert!(producer.producer_id > 4, "a producer id is reused");
}

/// Each transactional id with its state, producer id, epoch and partitions.
fn states(client: &mut Client) -> String {
    let mut words = Vec::new();
    for it in await_ok(client, 0, &describe(&IDS)).transaction_states {
        words.extend([it.transactional_id.to_string(), it.transaction_state.to_string()]);
        words.extend([it.producer_id.to_string(), it.producer_epoch.to_string()]);
        for topic in it.topics {
            words.push(topic.topic.to_string());
            words.extend(topic.partitions.iter().map(i32::to_string));
        }
    }
    words.join(" ")
}

fn describe(ids: &[&str]) -> DescribeTransactionsRequest {
    let transactional_ids = ids.iter().map(|&id| id.into()).collect();
    DescribeTransactionsRequest { transactional_ids, ..Default::default() }
}

fn fetch(client: &mut Client, offset: i64) -> PartitionData {
    let request = FetchRequest { isolation_level: 1, ..requests::fetch(TOPIC, 0, offset, 100_000) };
    await_ok(client, 12, &request).responses.remove(0).partitions.remove(0)
}

/// The high watermark and the last stable offset.
fn watermarks(client: &mut Client) -> (i64, i64) {
    let partition = fetch(client, 0);
    (partition.high_watermark, partition.last_stable_offset)
}

/// The first offset and producer id of the aborted transactions in fetches from these offsets.
fn aborted(client: &mut Client, offsets: &[i64]) -> Vec<(i64, i64)> {
    let aborted = offsets.iter().filter_map(|offset| fetch(client, *offset).aborted_transactions);
    let found = BTreeSet::from_iter(aborted.flatten().map(|it| (it.first_offset, it.producer_id)));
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

fn offset_fetch(require_stable: bool) -> OffsetFetchRequest {
    let (name, partition_indexes) = (INPUT_TOPIC.into(), vec![0, 1]);
    let topics =
        Some(vec![OffsetFetchRequestTopics { name, partition_indexes, ..Default::default() }]);
    let groups =
        vec![OffsetFetchRequestGroup { group_id: GROUP.into(), topics, ..Default::default() }];
    OffsetFetchRequest { groups, require_stable, ..Default::default() }
}

fn committed_offsets(client: &mut Client, require_stable: bool) -> Vec<i64> {
    let response = await_ok(client, 9, &offset_fetch(require_stable));
    response.groups[0].topics[0].partitions.iter().map(|it| it.committed_offset).collect()
}

fn init_producer_id(transactional_id: Option<&str>) -> InitProducerIdRequest {
    let transactional_id = transactional_id.map(Into::into);
    InitProducerIdRequest {
        transactional_id,
        transaction_timeout_ms: 600_000,
        ..Default::default()
    }
}

/// The producers of [`IDS`] in their first epoch.
fn producers(broker: &Broker) -> [Producer; 4] {
    std::array::from_fn(|index| Producer {
        transactional_id: IDS[index],
        id: index as i64 + 1,
        epoch: 0,
        sequence: 0,
        client: broker.connection(),
    })
}

impl Producer {
    fn initialize(&mut self) {
        let coordinator_keys = vec![self.transactional_id.into()];
        let find = FindCoordinatorRequest { key_type: 1, coordinator_keys, ..Default::default() };
        await_ok(&mut self.client, 6, &find);
        let response =
            await_ok(&mut self.client, 5, &init_producer_id(Some(self.transactional_id)));
        assert_eq!((response.producer_id, response.producer_epoch), (self.id, 0));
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
        let mut request = requests::produce(TOPIC, 0, -1, batch.encode());
        request.transactional_id = Some(self.transactional_id.into());
        let response = call_ok(&mut self.client, 12, &request);
        assert_eq!(response.responses[0].partition_responses[0].base_offset, offset);
        self.sequence += 1;
        self
    }

    fn send_offset(&mut self, partition_index: i32, committed_offset: i64) -> &mut Self {
        let partitions = vec![TxnOffsetCommitRequestPartition {
            partition_index,
            committed_offset,
            ..Default::default()
        }];
        let name = INPUT_TOPIC.into();
        let request = TxnOffsetCommitRequest {
            transactional_id: self.transactional_id.into(),
            producer_id: self.id,
            producer_epoch: self.epoch,
            group_id: GROUP.into(),
            topics: vec![TxnOffsetCommitRequestTopic { name, partitions, ..Default::default() }],
            ..Default::default()
        };
        call_ok(&mut self.client, 5, &request);
        self
    }

    /// Commits or aborts, and waits for the markers.
    fn end(&mut self, committed: bool) {
        let request = EndTxnRequest {
            transactional_id: self.transactional_id.into(),
            producer_id: self.id,
            producer_epoch: self.epoch,
            committed,
            ..Default::default()
        };
        (self.epoch, self.sequence) = (self.epoch + 1, 0);
        assert_eq!(call_ok(&mut self.client, 5, &request).producer_epoch, self.epoch);
        await_that("the markers are written", || {
            let described = call_ok(&mut self.client, 0, &describe(&[self.transactional_id]));
            described.transaction_states[0].transaction_state.starts_with("Complete")
        });
    }
}
