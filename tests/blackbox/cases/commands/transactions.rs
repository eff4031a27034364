//! `corelane txn`, and the diagnosis of a group that a transaction blocks.

use std::process::Command;
use std::time::UNIX_EPOCH;

use base::{Offset, ProducerEpoch, ProducerId};
use blackbox::{Running, WAIT_TIMEOUT, corelane};
use client::{requests, succeeded};
use harness::Child;
use protocol::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use protocol::{AddPartitionsToTxnRequest, FindCoordinatorRequest, InitProducerIdRequest};
use records::{BatchBuilder, Compression, NewRecord};

use super::fixture::Fixture;

const ID: &str = "billing";

pub(super) fn blocked_group(it: &Fixture) {
    it.ok("topic create ledger");
    it.client.produce("ledger", 0, &["before"]);
    append(it, "ledger", begin(it, "ledger"));
    it.client.produce("ledger", 0, &["after"]);
    it.ok("consume ledger -e").prints("before\nopen\nafter");
    it.ok("consume ledger -e --isolation-level read_committed").prints("before").says("holds");
    let line = "consume ledger -g blocked --from-beginning -n 2 --isolation-level read_committed";
    let (consumer, describe) = (Running::start(&mut it.command(line)), "group describe blocked");
    it.await_rows(describe, "partitions", "{committed} {lag} {cause}", &["1 2 open_transaction"]);
    assert_eq!(it.rows(describe, "findings", "{transactional_id} {records}"), ["billing 2"]);
    it.ok(describe).says("Transaction \"billing\"");
    let template = "blocked {topic} {partition} {committed} {end_offset} {lag} {members} *";
    it.compare(describe, "partitions", "consumer-groups --describe --group blocked", template);

    assert_eq!(
        it.rows("txn list", "transactions", "{transactional_id} {state}"),
        ["billing Ongoing"]
    );
    assert_eq!(
        it.rows("txn list --blocking", "partitions", "{topic} {transactional_id}"),
        ["ledger billing"]
    );
    assert_eq!(
        it.rows("txn describe billing", "partitions", "{topic} {start_offset}"),
        ["ledger 1"]
    );
    let template =
        "{coordinator} billing {producer_id} {epoch} {state} {timeout_ms} {start_time_ms} *";
    it.compare(
        "txn describe billing",
        "",
        "transactions describe --transactional-id billing",
        template,
    );
    let keys = it.rows("txn describe billing", "", "{coordinator}{producer_id}{epoch}{timeout_ms}");
    assert!(keys[0].bytes().all(|it| it.is_ascii_digit()), "{keys:?}");
    it.fails("txn describe missing", "does not exist");
    it.fails("txn abort billing", "pass --yes");
    it.fails("txn abort -t ledger -p 0 --start-offset 1 --yes", "is not hanging");
    it.ok("txn abort billing --dry-run");
    it.ok("txn abort billing --yes");
    consumer.finish().ok().prints("before\nafter");
    it.fails("txn abort billing --yes", "is not open");
    it.ok("txn list --json").prints(r#"{"transactions":[]}"#);
    let template = "{transactional_id} {coordinator} {producer_id} {state}";
    it.compare("txn list --all", "transactions", "transactions list", template);
}

pub(super) fn hanging(it: &Fixture) {
    it.ok("topic create stuck");
    append(it, "stuck", (987_654, 0));
    it.client.produce("stuck", 0, &["after"]);
    let list = "txn list -t stuck";
    assert_eq!(
        it.rows(list, "partitions", "{start_offset} {producer_id} {state}"),
        ["0 987654 Unknown"]
    );
    let tool = "transactions describe-producers --topic stuck --partition 0";
    it.compare(list, "partitions", tool, "{producer_id} * {start_offset}");
    it.fails("txn abort -t stuck -p 0 --start-offset 1 --yes", "no transaction of stuck-0");
    it.ok("txn abort -t stuck -p 0 --start-offset 0 --yes");
    it.ok("consume stuck -e --isolation-level read_committed").prints("after");
}

#[test]
fn an_abort_spares_a_transaction_that_began_after_the_question() {
    let it = Fixture::plain();
    it.ok("topic create ledger");
    begin(&it, "ledger");
    let mut script = it.with_environment(Command::new("script"));
    script.args(["-qec", "\"$CORELANE\" txn abort billing", "/dev/null"]);
    script.env("CORELANE", corelane()).env("SHELL", "/bin/sh");
    let mut abort = Child::spawn_interactive(&mut script).unwrap();
    abort.await_text("billing", WAIT_TIMEOUT).unwrap();
    begin(&it, "ledger");
    abort.write_line("y").unwrap();
    assert_eq!(abort.finish(WAIT_TIMEOUT).unwrap().status.code(), Some(1));
    assert_eq!(it.rows("txn list", "transactions", "{state}"), ["Ongoing"]);
}

/// Opens a transaction on partition 0, and returns its producer id and epoch.
fn begin(it: &Fixture, topic: &str) -> (i64, i16) {
    it.client.on_any(|client| {
        // The lookup creates the coordinator's topic. The retries then reach each broker in turn.
        client.call_at(
            3,
            &FindCoordinatorRequest { key: ID.into(), key_type: 1, ..Default::default() },
        )?;
        let producer = client.call(&InitProducerIdRequest {
            transactional_id: Some(ID.into()),
            transaction_timeout_ms: 600_000,
            ..Default::default()
        })?;
        succeeded("InitProducerId", producer.error_code)?;
        let (name, partitions) = (topic.into(), vec![0]);
        let request = AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: ID.into(),
            v3_and_below_producer_id: producer.producer_id,
            v3_and_below_producer_epoch: producer.producer_epoch,
            v3_and_below_topics: vec![AddPartitionsToTxnTopic {
                name,
                partitions,
                ..Default::default()
            }],
            ..Default::default()
        };
        let topics = client.call_at(3, &request)?.results_by_topic_v3_and_below;
        succeeded("AddPartitionsToTxn", topics[0].results_by_partition[0].partition_error_code)?;
        Ok((producer.producer_id, producer.producer_epoch))
    })
}

fn append(it: &Fixture, topic: &str, (id, epoch): (i64, i16)) {
    let batch = BatchBuilder::new(Offset(0), Compression::None).transactional();
    let mut batch = batch.producer(ProducerId(id), ProducerEpoch(epoch), 0);
    let timestamp = UNIX_EPOCH.elapsed().expect("the clock is set").as_millis() as i64;
    batch.append(&NewRecord { timestamp, value: Some(b"open"), ..Default::default() });
    let mut request = requests::produce(topic, 0, -1, batch.build().bytes().clone());
    request.transactional_id = Some(ID.into());
    // Later versions add the partition to the transaction.
    it.client.on_leader(topic, 0, |client| {
        succeeded(
            "Produce",
            client.call_at(11, &request)?.responses[0].partition_responses[0].error_code,
        )
    });
}
