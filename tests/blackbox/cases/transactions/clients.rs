//! Transactions on one broker: results in clients and tools, and the stored records.

use blackbox::{Broker, Finished, Running, await_that, python};
use serde_json::Value;

use super::extra_jars::java_with_old_client;
use super::{has_complete_commit, scenario, start_at_version};

const COMMIT_ABORT_COMMIT: &str = "\
high watermark 7, last stable offset 4
read_uncommitted: c1@0 c2@1 c3@2 a1@4 a2@5 a3@6 c4@8 c5@9
read_committed: c1@0 c2@1 c3@2 c4@8 c5@9
high watermark 11, last stable offset 11";

#[test]
fn commit_abort_commit() {
    let mut broker = Broker::start(&[]);
    run(&broker, "commit-abort-commit", "u12-txn").prints(COMMIT_ABORT_COMMIT);
    assert_eq!(
        batches(&broker, "u12-txn-0"),
        "0-2(0) 3-3(1) COMMIT 4-6(1) 7-7(2) ABORT 8-9(2) 10-10(3) COMMIT"
    );
    // The broker still runs: the entry is written with the marker.
    dump(&broker, "u12-txn-0", "txnindex").prints(
        "Dumping *\nversion: 0 producerId: 0 firstOffset: 4 lastOffset: 7 lastStableOffset: 8",
    );
    broker.stop();
    let records = state_records(&broker, 23);
    assert_eq!(
        states(&records),
        "Empty(0) Ongoing(0) PrepareCommit(1) CompleteCommit(1) Ongoing(1) PrepareAbort(2) \
         CompleteAbort(2) Ongoing(2) PrepareCommit(3) CompleteCommit(3)"
    );
    let partitions = |index: usize| records[index]["transactionPartitions"].to_string();
    let open = serde_json::json!([{ "topic": "u12-txn", "partitionIds": [0] }]).to_string();
    assert_eq!([0, 1, 2, 3].map(partitions), ["null", &open, &open, "[]"]);
    assert!(records.iter().all(|record| record["previousProducerId"] == 0), "{records:?}");
    assert!(records[1..].iter().all(|record| record["clientTransactionVersion"] == 2));
}

#[test]
fn a_second_producer_fences_the_first() {
    let broker = Broker::start(&[("transaction.state.log.num.partitions", "1")]);
    run(&broker, "fence", "fence").prints(
        "zombie: InvalidProducerEpochException\nread_uncommitted: z1@0 y1@2\nread_committed: y1@2",
    );
    assert_eq!(batches(&broker, "fence-0"), "0-0(0) 1-1(1) ABORT 2-2(2) 3-3(3) COMMIT");
    dump(&broker, "fence-0", "txnindex").prints(
        "Dumping *\nversion: 0 producerId: 0 firstOffset: 0 lastOffset: 1 lastStableOffset: 2",
    );
    assert_eq!(
        states(&state_records(&broker, 0)),
        "Empty(0) Ongoing(0) PrepareAbort(1) CompleteAbort(1) Empty(2) Ongoing(2) \
         PrepareCommit(3) CompleteCommit(3)"
    );
}

#[test]
fn java_3_9() {
    let broker = Broker::start(&[]);
    let mut command = java_with_old_client("Transactions");
    command.arg(broker.address()).args(["commit-abort-commit", "old"]);
    Running::start(&mut command).finish().ok().prints(COMMIT_ABORT_COMMIT);
    assert_eq!(
        batches(&broker, "old-0"),
        "0-2(0) 3-3(0) COMMIT 4-6(0) 7-7(0) ABORT 8-9(0) 10-10(0) COMMIT"
    );
}

#[test]
fn librdkafka() {
    let broker = Broker::start(&[]);
    Running::start(python("transactions.py").arg(broker.address())).finish().ok().prints("ok");
}

#[test]
fn the_feature_is_upgraded_while_transactions_run() {
    run(&start_at_version(0, &[]), "upgrade", "upgrade")
        .prints("396 committed\nnewest producer's epoch 100");
}

#[test]
fn a_deleted_topic_does_not_block_a_commit() {
    run(&Broker::start(&[]), "delete-topic", "kept")
        .prints("read_uncommitted: c1@0\nread_committed: c1@0");
}

#[test]
fn kafka_transactions_tool() {
    let broker = Broker::start(&[]);
    run(&broker, "leave-open", "tool");
    let tool = |line: &str| broker.tool(&format!("transactions {line}")).ok();
    await_that("the commit completes", || has_complete_commit(&broker));
    tool("list").says("CompleteCommit");
    tool("list --transactional-id-pattern .*-0").prints("TransactionalId*\ntool-0*Ongoing*");
    tool("describe --transactional-id tool-1").prints("Coord*\n1*tool-1*Ongoing*900000*tool-0*");
    // The coordinator knows both open transactions, so neither hangs.
    tool("find-hanging --broker-id 1 --max-transaction-timeout 0").prints("Topic*");
    tool("abort --topic tool --partition 0 --start-offset 0");
    let producers = tool("describe-producers --topic tool --partition 0");
    assert_eq!(producers.stdout.matches("None").count(), 2, "{producers}");
    tool("forceTerminateTransaction --transactionalId tool-1");
    let consume = "console-consumer --topic tool --partition 0 --offset 0 --max-messages 1";
    broker.tool(&format!("{consume} --isolation-level read_committed")).ok().prints("committed");
}

fn run(broker: &Broker, name: &str, topic: &str) -> Finished {
    Running::start(&mut scenario(broker, name, topic)).finish().ok()
}

/// `kafka-dump-log` on a partition's first segment. `rest` is the file extension and any options.
fn dump(broker: &Broker, partition: &str, rest: &str) -> Finished {
    let directory = broker.data().join(partition);
    broker.tool(&format!("dump-log --files {}/{:020}.{rest}", directory.display(), 0)).ok()
}

/// Each batch as `FIRST-LAST(EPOCH)`, followed by its type if it is a marker.
fn batches(broker: &Broker, partition: &str) -> String {
    let summarise = |line: &str| {
        let field = |name: &str| line.split(' ').skip_while(|word| *word != name).nth(1);
        if let Some(marker) = field("endTxnMarker:") {
            assert_eq!(field("coordinatorEpoch:"), Some("0"), "{line}");
            return Some(marker.to_owned());
        }
        let (first, last) = (field("baseOffset:")?, field("lastOffset:")?);
        assert_eq!(field("isTransactional:"), Some("true"), "{line}");
        Some(format!("{first}-{last}({})", field("producerEpoch:")?))
    };
    let dumped = dump(broker, partition, "log --deep-iteration").stdout;
    dumped.lines().filter_map(summarise).collect::<Vec<_>>().join(" ")
}

fn state_records(broker: &Broker, index: i32) -> Vec<Value> {
    let partition = format!("__transaction_state-{index}");
    let dumped = dump(broker, &partition, "log --transaction-log-decoder").stdout;
    let payloads = dumped.lines().filter_map(|line| line.split_once("payload: "));
    payloads
        .map(|(_, json)| serde_json::from_str::<Value>(json).expect("JSON")["data"].take())
        .collect()
}

/// Each record as `STATE(EPOCH)`.
fn states(records: &[Value]) -> String {
    let state = |it: &Value| format!("{}({})", it["transactionStatus"], it["producerEpoch"]);
    records.iter().map(state).collect::<Vec<_>>().join(" ").replace('"', "")
}
