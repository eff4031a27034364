//! Open and prepared transactions go from Kafka to Corelane and back, under running producers.

use std::fs;
use std::path::Path;

use blackbox::{Broker, CLUSTER_ID, NodeClient, Running, Target, segments, target};
use protocol::{EndTxnRequest, ErrorCode};
use records::BatchHeader;

use super::scenario;

#[test]
fn each_broker_finishes_the_transactions_of_the_other() {
    if target() == Target::Kafka {
        return;
    }
    let mut broker = Broker::prepare(&[
        ("transaction.state.log.num.partitions", "1"),
        // No checkpoint may refer to the batches that this test removes.
        ("replica.high.watermark.checkpoint.interval.ms", "3600000"),
        ("log.flush.offset.checkpoint.interval.ms", "3600000"),
        ("broker.session.timeout.ms", "3000"),
        ("broker.heartbeat.interval.ms", "300"),
    ]);
    broker.set_program(Target::Kafka);
    broker.format(&format!("--cluster-id {CLUSTER_ID}")).ok();
    broker.start_and_wait();
    let mut client = Running::start(scenario(&broker, "span-restarts", "t").arg(broker.path("")));
    for (round, program) in [Target::Corelane, Target::Kafka].into_iter().enumerate() {
        client.wait_for(&format!("open {round}"));
        broker.kill();
        // Without its completion record, the last commit is only prepared.
        remove_last_batch(&broker.data().join("__transaction_state-0"));
        // A single Kafka node that restarts sometimes completes it without writing the marker.
        if program == Target::Corelane {
            remove_last_batch(&broker.data().join("t-0"));
        }
        broker.set_program(program);
        broker.start_and_wait();
        reject_unknown_id(&broker);
        fs::write(broker.path(&format!("restarted-{round}")), "").unwrap();
    }
    client.finish().ok().prints(
        "open 0\n\
         high watermark 5, last stable offset 0\n\
         read_uncommitted: c0@0 a0@1 z0@2 p0@3 d0@5\n\
         read_committed: c0@0 p0@3 d0@5\n\
         offset 10\n\
         open 1\n\
         high watermark *, last stable offset 9\n\
         read_uncommitted: c0@0 a0@1 z0@2 p0@3 d0@5 c1@9 a1@10 z1@11 p1@12 d1@*\n\
         read_committed: c0@0 p0@3 d0@5 c1@9 p1@12 d1@*\n\
         offset 11",
    );
}

/// Corelane writes a record before this rejection, and Kafka must be able to load it.
fn reject_unknown_id(broker: &Broker) {
    let request = EndTxnRequest { transactional_id: "?".into(), ..Default::default() };
    NodeClient::new(broker.port()).retry("reject an unknown id", |client| {
        let response = client.call(0, &request)?;
        (response.error_code == ErrorCode::INVALID_PRODUCER_ID_MAPPING).then_some(())
    });
}

fn remove_last_batch(partition: &Path) {
    let segment = segments(partition).pop().expect("a segment");
    let bytes = fs::read(&segment).expect("reading the segment");
    let (mut end, mut last_start) = (0, 0);
    while end < bytes.len() {
        let header = BatchHeader::read(bytes[end..].first_chunk().expect("a batch header"));
        (last_start, end) = (end, end + header.batch_bytes().expect("a batch length"));
    }
    assert_eq!(end, bytes.len(), "the segment ends with a whole batch");
    fs::write(segment, &bytes[..last_start]).expect("truncating the segment");
}
