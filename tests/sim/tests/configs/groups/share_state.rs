//! Configs of the share coordinator.

use base::Duration;
use protocol::initialize_share_group_state_request::{self, InitializeStateData};
use protocol::write_share_group_state_request::{self, WriteStateData};
use protocol::{ErrorCode, InitializeShareGroupStateRequest, WriteShareGroupStateRequest};
use sim::scripted::{Cluster, Configs, batches};

use super::members::{Kind, Member};
use super::share_consumer::{ACCEPT, ShareConsumer, write_records};
use super::{
    GROUP, SLOW_FENCING, STATE_TOPIC, TOPIC, assert_after, await_coordinator, prepared, single,
};

const TWO_REPLICAS: Configs<'static> = &[("share.coordinator.state.topic.replication.factor", "2")];

/// Has `__share_group_state` created and loaded.
pub(super) fn with_share_coordinator(mut cluster: Cluster) -> Cluster {
    await_coordinator(&mut cluster, 2, "g:AAAAAAAAAAAAAAAAAAAAAg:0");
    cluster
}

/// Makes the share coordinator write a snapshot for partition 0.
pub(super) fn initialize(cluster: &mut Cluster, group: &str) -> ErrorCode {
    let topic_id = cluster.image().topic_id(TOPIC).expect("the topic exists");
    let partitions = vec![initialize_share_group_state_request::PartitionData::default()];
    let topics = vec![InitializeStateData { topic_id, partitions, ..Default::default() }];
    let request =
        InitializeShareGroupStateRequest { group_id: group.into(), topics, ..Default::default() };
    cluster.call(cluster.leader(STATE_TOPIC, 0), &request).results[0].partitions[0].error_code
}

// Tests configs (broker): share.coordinator.snapshot.update.records.per.snapshot
#[test]
fn a_snapshot_follows_the_configured_number_of_updates() {
    for (updates, expected) in [("0", "SSSSSSS"), ("2", "SUUSUUS"), ("500", "SUUUUUU")] {
        let configs = [("share.coordinator.snapshot.update.records.per.snapshot", updates)];
        let cluster = &mut with_share_coordinator(single(&configs));
        assert_eq!(initialize(cluster, GROUP), ErrorCode::NONE);
        (1..=6).for_each(|start_offset| update(cluster, start_offset));
        assert_eq!(stored_records(cluster), expected);
    }
}

// Tests configs (broker): share.coordinator.cold.partition.snapshot.interval.ms
#[test]
fn a_cold_partition_gets_a_new_snapshot() {
    let configs = [("share.coordinator.cold.partition.snapshot.interval.ms", "10000")];
    let cluster = &mut with_share_coordinator(single(&configs));
    assert_eq!(initialize(cluster, GROUP), ErrorCode::NONE);
    update(cluster, 1);
    // At the first check, the snapshot is not quite as old as the interval.
    assert_after(cluster, (20_000, 1_000), "the snapshot", |it| stored_records(it) != "SU");
    cluster.run_ms(30_000);
    assert_eq!(stored_records(cluster), "SUS", "an idle coordinator writes no more");
}

// Tests configs (broker): share.coordinator.state.topic.prune.interval.ms
#[test]
fn the_records_before_the_oldest_needed_snapshot_are_pruned_periodically() {
    let configs = [("share.coordinator.state.topic.prune.interval.ms", "10000")];
    let cluster = &mut with_share_coordinator(single(&configs));
    for (expected_ms, start_offset) in [(10_000, 2), (9_000, 5)] {
        for _ in 0..3 {
            assert_eq!(initialize(cluster, GROUP), ErrorCode::NONE);
        }
        let is_pruned = |it: &mut Cluster| it.list_offset(STATE_TOPIC, -2) == start_offset;
        assert_after(cluster, (expected_ms, 1_000), "the pruning", is_pruned);
    }
}

// Tests configs (broker): share.coordinator.state.topic.min.isr
#[test]
fn a_share_coordinator_below_the_minimum_isr_does_not_write() {
    for (min_isr, expected) in [("1", ErrorCode::NONE), ("2", ErrorCode::COORDINATOR_NOT_AVAILABLE)]
    {
        let configs = [TWO_REPLICAS, &[("share.coordinator.state.topic.min.isr", min_isr)]];
        let cluster = prepared(Cluster::with_brokers(2, &configs.concat()));
        let cluster = &mut with_share_coordinator(cluster);
        assert_eq!(initialize(cluster, GROUP), ErrorCode::NONE);
        cluster.stop(1 - cluster.leader(STATE_TOPIC, 0));
        cluster.run_ms(100);
        assert_eq!(initialize(cluster, GROUP), expected, "min.isr={min_isr}");
    }
}

// Tests configs (broker): share.coordinator.write.timeout.ms
#[test]
fn a_state_write_that_is_not_replicated_fails_at_the_timeout() {
    for timeout_ms in [1_000, 70_000] {
        let timeout = timeout_ms.to_string();
        let configs =
            [SLOW_FENCING, TWO_REPLICAS, &[("share.coordinator.write.timeout.ms", &timeout)]];
        let cluster = prepared(Cluster::with_brokers(2, &configs.concat()));
        let cluster = &mut with_share_coordinator(cluster);
        let follower = 1 - cluster.leader(STATE_TOPIC, 0);
        cluster.world().pause(follower, Duration::from_secs(100));
        let start = cluster.now();
        assert_eq!(initialize(cluster, GROUP), ErrorCode::COORDINATOR_NOT_AVAILABLE);
        let elapsed_ms = cluster.ms_since(start);
        assert!((timeout_ms..timeout_ms + 100).contains(&elapsed_ms), "{elapsed_ms} ms");
    }
}

#[test]
fn an_acknowledgement_waits_for_a_write_within_a_long_timeout() {
    // The partition's leader is the share coordinator, or another broker.
    for coordinator in [0, 1] {
        let configs = [SLOW_FENCING, &[("share.coordinator.write.timeout.ms", "28000")]];
        let mut cluster = Cluster::with_brokers(3, &configs.concat());
        cluster.create_topic(STATE_TOPIC, &[coordinator, 2], &[]);
        let cluster = &mut prepared(cluster);
        Member::assigned(cluster, Kind::Share, GROUP);
        let mut consumer = ShareConsumer::started(cluster, "a");
        write_records(cluster, 1);
        assert_eq!(consumer.fetch(cluster), [0]);

        let before = stored_records(cluster);
        cluster.world().pause(2, Duration::from_secs(25));
        assert_eq!(consumer.acknowledge(cluster, 0, ACCEPT), ErrorCode::NONE);
        assert_eq!(stored_records(cluster), before + "U", "the write is not repeated");
    }
}

fn update(cluster: &mut Cluster, start_offset: i64) {
    let topic_id = cluster.image().topic_id(TOPIC).expect("the topic exists");
    let partitions =
        vec![write_share_group_state_request::PartitionData { start_offset, ..Default::default() }];
    let topics = vec![WriteStateData { topic_id, partitions, ..Default::default() }];
    let request =
        WriteShareGroupStateRequest { group_id: GROUP.into(), topics, ..Default::default() };
    assert_eq!(cluster.call(0, &request).results[0].partitions[0].error_code, ErrorCode::NONE);
}

/// `S` for each snapshot in the state topic, and `U` for each update.
fn stored_records(cluster: &mut Cluster) -> String {
    let mut kinds = String::new();
    for batch in batches(&cluster.fetch(STATE_TOPIC, 0)) {
        let mut reader = batch.records(usize::MAX).expect("the batch is readable");
        while let Some(record) = reader.next_record().expect("the record is readable") {
            let is_snapshot = record.key.is_some_and(|key| key.starts_with(&[0, 0]));
            kinds.push(if is_snapshot { 'S' } else { 'U' });
        }
    }
    kinds
}
