//! Configs of the delivery of records to share groups.

use base::{Offset, ProducerEpoch, ProducerId};
use protocol::produce_request::{PartitionProduceData, TopicProduceData};
use protocol::{EndTxnRequest, ErrorCode, InitProducerIdRequest, ProduceRequest, Records};
use records::{BatchBuilder, Compression, NewRecord};
use sim::scripted::{Cluster, Entity};

use super::share_consumer::{
    ACCEPT, RELEASE, RENEW, ShareConsumer, with_share_group, write_records,
};
use super::{GROUP, TOPIC, assert_after, await_coordinator};

// Tests configs (broker): group.share.record.lock.duration.ms
// Tests configs (group): share.record.lock.duration.ms
#[test]
fn a_record_is_delivered_again_when_its_lock_expires() {
    let cluster = &mut with_share_group(&[
        ("group.share.record.lock.duration.ms", "16000"),
        ("group.share.max.record.lock.duration.ms", "3600000"),
    ]);
    let [mut holder, mut other] = ["a", "b"].map(|id| ShareConsumer::started(cluster, id));
    // The second lock outlasts the time for which an idle partition is kept.
    for (of_group, expected_ms) in [(None, 16_000), (Some("320000"), 320_000)] {
        if let Some(duration) = of_group {
            cluster.alter(Entity::Group(GROUP), &[("share.record.lock.duration.ms", duration)]);
        }
        let offset = write_records(cluster, 1);
        assert_eq!(holder.fetch(cluster), [offset]);
        assert_after(cluster, (expected_ms, 300), "the expiry", |it| other.fetch(it) == [offset]);
        assert_eq!(other.acknowledge(cluster, offset, ACCEPT), ErrorCode::NONE);
        assert_eq!(holder.try_fetch(cluster).acquisition_lock_timeout_ms, expected_ms as i32);
    }
}

// Tests configs (broker): group.share.delivery.count.limit
// Tests configs (group): share.delivery.count.limit
#[test]
fn a_released_record_is_delivered_up_to_the_limit() {
    let cluster = &mut with_share_group(&[
        ("group.share.delivery.count.limit", "3"),
        ("group.share.max.delivery.count.limit", "25"),
    ]);
    let mut consumer = ShareConsumer::started(cluster, "a");
    for (of_group, expected) in [(None, 3), (Some("25"), 25), (Some("2"), 2)] {
        if let Some(limit) = of_group {
            cluster.alter(Entity::Group(GROUP), &[("share.delivery.count.limit", limit)]);
        }
        let offset = write_records(cluster, 1);
        for _ in 0..expected {
            assert_eq!(consumer.fetch(cluster), [offset]);
            assert_eq!(consumer.acknowledge(cluster, offset, RELEASE), ErrorCode::NONE);
        }
        assert_eq!(consumer.fetch(cluster), [0; 0], "after {expected} deliveries");
    }
}

// Tests configs (broker): group.share.partition.max.record.locks
// Tests configs (group): share.partition.max.record.locks
#[test]
fn no_more_records_are_in_flight_than_the_limit() {
    let cluster = &mut with_share_group(&[
        ("group.share.partition.max.record.locks", "200"),
        ("group.share.max.partition.max.record.locks", "10000"),
    ]);
    let mut consumer = ShareConsumer::started(cluster, "a");
    for _ in 0..102 {
        write_records(cluster, 100);
    }
    for (of_group, expected) in [(None, 0..200), (Some("10000"), 200..10_000)] {
        if let Some(limit) = of_group {
            cluster.alter(Entity::Group(GROUP), &[("share.partition.max.record.locks", limit)]);
        }
        let fetches = std::iter::repeat_with(|| consumer.fetch(cluster));
        let acquired: Vec<_> = fetches.take_while(|it| !it.is_empty()).flatten().collect();
        assert!(acquired.iter().copied().eq(expected), "up to {:?}", acquired.last());
    }
}

// Tests configs (group): share.renew.acknowledge.enable
#[test]
fn a_group_can_forbid_the_renewal_of_locks() {
    let cluster = &mut with_share_group(&[]);
    let [mut holder, mut other] = ["a", "b"].map(|id| ShareConsumer::started(cluster, id));
    write_records(cluster, 1);
    assert_eq!(holder.fetch(cluster), [0]);
    cluster.run_ms(10_000);
    assert_eq!(holder.acknowledge(cluster, 0, RENEW), ErrorCode::NONE);
    cluster.run_ms(10_000);
    cluster.alter(Entity::Group(GROUP), &[("share.renew.acknowledge.enable", "false")]);
    assert_eq!(holder.acknowledge(cluster, 0, RENEW), ErrorCode::INVALID_RECORD_STATE);
    assert_after(cluster, (20_000, 500), "the expiry", |it| other.fetch(it) == [0]);
}

// Tests configs (group): share.auto.offset.reset
#[test]
fn a_new_share_partition_starts_where_the_group_says() {
    for (reset, expected) in [
        ("latest", &[2][..]),
        ("earliest", &[0, 1, 2]),
        ("by_duration:PT10S", &[1, 2]),
        ("by_duration:P1D", &[0, 1, 2]),
    ] {
        let cluster = &mut with_share_group(&[]);
        cluster.alter(Entity::Group(GROUP), &[("share.auto.offset.reset", reset)]);
        for age_ms in [2_000, 9_000] {
            write_records(cluster, 1);
            cluster.run_ms(age_ms);
        }
        let mut consumer = ShareConsumer::new(cluster, "a");
        let mut acquired = consumer.fetch(cluster);
        write_records(cluster, 1);
        acquired.extend(consumer.fetch(cluster));
        assert_eq!(acquired, expected, "{reset}");
    }
}

// Tests configs (group): share.isolation.level
#[test]
fn a_group_that_reads_committed_records_gets_no_open_or_aborted_ones() {
    for (level, while_open, after_abort) in
        [("read_uncommitted", &[0, 1][..], &[][..]), ("read_committed", &[], &[1])]
    {
        let cluster = &mut with_share_group(&[]);
        let mut consumer = ShareConsumer::started(cluster, "a");
        cluster.alter(Entity::Group(GROUP), &[("share.isolation.level", level)]);
        let abort = write_in_transaction(cluster);
        write_records(cluster, 1);
        assert_eq!(consumer.fetch(cluster), while_open, "{level}");
        assert_eq!(cluster.call(0, &abort).error_code, ErrorCode::NONE);
        cluster.run_ms(100);
        let mut acquired = consumer.fetch(cluster);
        // Consumers skip the marker.
        acquired.retain(|offset| *offset != 2);
        assert_eq!(acquired, after_abort, "{level}");
    }
}

// Tests configs (broker): group.share.max.share.sessions
#[test]
fn a_broker_has_no_more_share_sessions_than_the_limit() {
    let cluster = &mut with_share_group(&[("group.share.max.share.sessions", "3")]);
    let consumers = ["a", "b", "c"].map(|id| ShareConsumer::started(cluster, id));
    let mut further = ShareConsumer::new(cluster, "d");
    assert_eq!(further.try_fetch(cluster).error_code, ErrorCode::SHARE_SESSION_LIMIT_REACHED);
    cluster.close(consumers[0].connection);
    cluster.run_ms(100);
    assert_eq!(further.try_fetch(cluster).error_code, ErrorCode::NONE);
}

/// Writes one record, and returns the request that aborts its transaction.
fn write_in_transaction(cluster: &mut Cluster) -> EndTxnRequest {
    let id = "transaction";
    await_coordinator(cluster, 1, id);
    let init = InitProducerIdRequest {
        transactional_id: Some(id.into()),
        transaction_timeout_ms: 60_000,
        ..Default::default()
    };
    let mut producer = cluster.call(0, &init);
    cluster.wait_until("the producer has an id", |it| {
        producer = it.call(0, &init);
        producer.error_code == ErrorCode::NONE
    });
    let (producer_id, producer_epoch) = (producer.producer_id, producer.producer_epoch);
    let mut builder = BatchBuilder::new(Offset(0), Compression::None)
        .producer(ProducerId(producer_id), ProducerEpoch(producer_epoch), 0)
        .transactional();
    let timestamp = cluster.wall_ms(0);
    builder.append(&NewRecord { timestamp, key: None, value: None, headers: &[] });
    let records = Some(Records::Bytes(builder.build().bytes().clone()));
    let partition_data = vec![PartitionProduceData { records, ..Default::default() }];
    let data = TopicProduceData { name: TOPIC.into(), partition_data, ..Default::default() };
    let request = ProduceRequest {
        transactional_id: Some(id.into()),
        acks: -1,
        timeout_ms: 30_000,
        topic_data: vec![data],
        ..Default::default()
    };
    let response = cluster.call_version(0, 12, &request);
    assert_eq!(response.responses[0].partition_responses[0].error_code, ErrorCode::NONE);
    EndTxnRequest { transactional_id: id.into(), producer_id, producer_epoch, ..Default::default() }
}
