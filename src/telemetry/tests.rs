//! Histograms, and how the reports of a node combine.

use std::any::Any;
use std::sync::Arc;

use base::{Duration, NodeId, Offset, PartitionIndex, TopicPartition, Uuid};
use metadata::Image;
use protocol::{ErrorCode, PartitionRecord, RegisterBrokerRecord, TopicRecord};

use crate::*;

fn latency(millis: impl IntoIterator<Item = u64>) -> Latency {
    let mut latency = Latency::default();
    millis.into_iter().for_each(|ms| latency.record(Duration::from_millis(ms)));
    latency
}

/// Topic `t`, with the leader and the ISR of each partition. The replicas are 1 and 2.
fn image(partitions: &[(i32, &[i32])]) -> Image {
    let (mut image, topic_id) = (Image::default(), Uuid([7; 16]));
    image.replay(&TopicRecord { name: "t".into(), topic_id, ..Default::default() }.into()).unwrap();
    for (partition_id, &(leader, isr)) in (0..).zip(partitions) {
        let (replicas, isr) = (vec![1, 2], isr.to_vec());
        let record =
            PartitionRecord { partition_id, topic_id, leader, replicas, isr, ..Default::default() };
        image.replay(&record.into()).unwrap();
    }
    image
}

fn node(data: impl IntoIterator<Item = DataReport>, image: Image) -> NodeReport {
    let quorum = QuorumReport { image: Some(Arc::new(image)), ..Default::default() };
    let data = data.into_iter().map(|shard| Arc::new(shard) as Arc<dyn Any + Send + Sync>);
    NodeReport::new(data.chain([Arc::new(quorum) as _]))
}

#[test]
fn a_histogram_is_exact_to_one_percent_and_keeps_outliers() {
    let all = latency(1..=1000);
    assert!(all.quantile(0.99).abs_diff(Duration::from_millis(990)) < Duration::from_millis(10));
    assert_eq!((all.count(), all.sum()), (1000, Duration::from_millis(500_500)));
    assert_eq!(all.count_at_most(Duration::from_millis(50)), 50);
    let later = all.since(&latency(1..=900)).unwrap();
    assert_eq!((later.count(), later.count_at_most(Duration::from_millis(890))), (100, 0));
    assert!(later.since(&all).is_none());
    let day = latency([86_400_000]);
    assert_eq!((day.count_at_most(Duration::MAX), day.sum().as_secs()), (1, 86_400));
}

#[test]
fn apis_are_summed_over_shards() {
    let shard = |stage, code| {
        let stages = vec![(stage, Arc::new(latency([1]))), (Stage::Total, Arc::new(latency([2])))];
        let api = ApiReport { name: "Produce", requests: 1, errors: vec![(code, 1)], stages };
        let server = ServerReport { apis: vec![api], ..Default::default() };
        DataReport { server, ..Default::default() }
    };
    let (first, second) = (ErrorCode(6), ErrorCode(7));
    let shards =
        [shard(Stage::Send, first), shard(Stage::Queue, second), shard(Stage::Send, first)];
    let [api] = &node(shards, Image::default()).apis()[..] else { panic!() };
    assert_eq!((api.requests, &api.errors[..]), (3, &[(first, 2), (second, 1)][..]));
    let counts: Vec<_> = api.stages.iter().map(|(stage, it)| (*stage, it.count())).collect();
    assert_eq!(counts, [(Stage::Queue, 1), (Stage::Send, 2), (Stage::Total, 3)]);
}

#[test]
fn a_broker_runs_only_if_all_shards_do() {
    use BrokerState::*;
    let cases = [
        ([Running, Running], Running),
        ([Recovery, Running], Recovery),
        ([PendingControlledShutdown, Running], PendingControlledShutdown),
        ([ShuttingDown, Starting], ShuttingDown),
    ];
    for (states, expected) in cases {
        let shards = states.map(|state| DataReport { state, ..Default::default() });
        assert_eq!(node(shards, Image::default()).broker_state(), Some(expected));
    }
    assert_eq!(node([], Image::default()).broker_state(), None);
}

#[test]
fn lag_needs_a_replica_in_sync() {
    let replica = |index| PartitionReport {
        name: TopicPartition { topic: "t".into(), partition: PartitionIndex(index) },
        is_leader: index == 0,
        replicas: 0,
        in_sync_replicas: 0,
        min_in_sync_replicas: 1,
        start_offset: Offset(0),
        end_offset: Offset(20),
        high_watermark: Offset(10),
        last_stable_offset: Offset(5),
        size_bytes: 0,
    };
    let shard = DataReport { partitions: (0..3).map(replica).collect(), ..Default::default() };
    let node = node([shard], image(&[(1, &[1]), (2, &[1, 2]), (2, &[2]), (2, &[2])]));
    let lag = node.consumer_lag(NodeId(1));
    let cases = [
        (0, 4, Some(6)),
        (1, 4, Some(6)),
        (1, 11, Some(0)),
        (0, -1, None),
        (2, 4, None),
        (3, 4, None),
    ];
    for (index, offset, expected) in cases {
        let (partition, offset) = (PartitionIndex(index), Offset(offset));
        let committed = CommittedOffset { topic: "t".into(), partition, offset };
        assert_eq!(lag(&committed), expected, "{committed:?}");
    }
}

#[test]
fn cluster_counts_come_from_the_image() {
    let mut image = image(&[(1, &[1]), (2, &[2]), (-1, &[2])]);
    for (broker_id, fenced) in [(1, false), (2, false), (3, true)] {
        let record = RegisterBrokerRecord { broker_id, fenced, ..Default::default() };
        image.replay(&record.into()).unwrap();
    }
    let expected = ClusterCounts {
        active_brokers: 2,
        fenced_brokers: 1,
        topics: 1,
        partitions: 3,
        offline_partitions: 1,
        preferred_replica_imbalance: 2,
    };
    assert_eq!(ClusterCounts::of(&image), expected);
}
