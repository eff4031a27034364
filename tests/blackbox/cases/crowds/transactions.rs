//! Producers commit, abort and restart on shared partitions, with `transaction.version` 2.

use std::sync::atomic::{AtomicUsize, Ordering};

use base::{Offset, ProducerEpoch, ProducerId, Random};
use blackbox::wire::recent_timestamp;
use client::{AbortFilter, requests};
use protocol::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use protocol::{EndTxnRequest, FetchRequest, ProduceRequest, TxnOffsetCommitRequest};
use records::{BatchBuilder, Compression, NewRecord};

use super::clients::{Observer, Stopped, batches};
use super::readers::fetch;
use super::{draw, draw_partitions, in_parallel, init_producer_id, pause};

/// A producer id and its epoch.
type Producer = (i64, i16);

/// At the end, a `read_committed` consumer must get as many records as were committed.
pub(super) fn run(observer: &Observer, random: &mut Random) -> Result<(), Stopped> {
    let (topic, partitions) = (observer.name("transactions"), draw(random, 3..=8));
    observer.setup.create_topic(&topic, partitions, &[]);
    let committed = AtomicUsize::new(0);
    in_parallel(draw(random, 16..=32), random, |number, random| {
        let id = observer.name(&format!("producer-{number}"));
        let records = transact(observer, random, &id, &topic, partitions)?;
        committed.fetch_add(records, Ordering::Relaxed);
        Ok(())
    })?;
    let mut client = observer.connect(1)?;
    let request = fetch(&topic, (0..partitions).map(|index| (index, 0)), 1 << 20, 0);
    let request = FetchRequest { isolation_level: 1, ..request };
    let results = observer.until("the last markers", || {
        let results = client.insist(12, &request)?.responses.remove(0).partitions;
        let is_stable = results.iter().all(|it| {
            let end = batches(it).last().map_or(0, |batch| batch.header().next_offset().0);
            end == it.high_watermark
        });
        Ok(is_stable.then_some(results))
    })?;
    let mut read = 0;
    for result in &results {
        let mut filter = AbortFilter::new(result.aborted_transactions.as_deref().unwrap_or(&[]));
        read += batches(result)
            .filter(|it| !filter.is_aborted(it) && !it.header().is_control())
            .count();
    }
    observer.check("Fetch", read == committed.into_inner(), "a wrong number of committed records");
    client.delete_topic(&topic)
}

/// Runs one producer's transactions, and returns the number of records that it has committed.
fn transact(
    observer: &Observer,
    random: &mut Random,
    id: &str,
    topic: &str,
    partitions: i32,
) -> Result<usize, Stopped> {
    let (mut client, mut committed) = (observer.connect(1)?, 0);
    let response = client.insist(5, &init_producer_id(id))?;
    let mut producer = (response.producer_id, response.producer_epoch);
    for _ in 0..draw(random, 4..=8) {
        let width = draw(random, 1..=3);
        let indexes = draw_partitions(random, width, partitions);
        for index in &indexes {
            client.insist(12, &produce(id, producer, topic, *index))?;
        }
        if random.chance(30) {
            client.insist(5, &commit_offset(id, producer, topic))?;
        }
        pause(random, 500);
        producer = if random.chance(15) {
            // A new instance fences this one, and aborts its transaction.
            let response = client.insist(5, &init_producer_id(id))?;
            (response.producer_id, response.producer_epoch)
        } else {
            let request = EndTxnRequest {
                transactional_id: id.into(),
                producer_id: producer.0,
                producer_epoch: producer.1,
                committed: random.chance(75),
                ..Default::default()
            };
            let response = client.insist(5, &request)?;
            committed += if request.committed { indexes.len() } else { 0 };
            (response.producer_id, response.producer_epoch)
        };
    }
    Ok(committed)
}

/// Every transaction has a new epoch, so its first record in a partition has sequence number 0.
fn produce(id: &str, producer: Producer, topic: &str, partition: i32) -> ProduceRequest {
    let mut batch = BatchBuilder::new(Offset(0), Compression::None)
        .producer(ProducerId(producer.0), ProducerEpoch(producer.1), 0)
        .transactional();
    let (timestamp, value) = (recent_timestamp(), Some(id.as_bytes()));
    batch.append(&NewRecord { timestamp, key: None, value, headers: &[] });
    let request = requests::produce(topic, partition, -1, batch.build().bytes().clone());
    ProduceRequest { transactional_id: Some(id.into()), ..request }
}

fn commit_offset(id: &str, producer: Producer, topic: &str) -> TxnOffsetCommitRequest {
    let (name, partitions) = (topic.into(), vec![TxnOffsetCommitRequestPartition::default()]);
    TxnOffsetCommitRequest {
        transactional_id: id.into(),
        group_id: id.into(),
        producer_id: producer.0,
        producer_epoch: producer.1,
        topics: vec![TxnOffsetCommitRequestTopic { name, partitions, ..Default::default() }],
        ..Default::default()
    }
}
