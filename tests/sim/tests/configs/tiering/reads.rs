//! Reads of remote segments, and where a new replica starts.

use protocol::alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};
use protocol::fetch_request::{FetchPartition, FetchTopic};
use protocol::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use protocol::{AlterPartitionReassignmentsRequest, FetchRequest, ListOffsetsRequest};

use super::*;

/// Reads one batch at a time up to `end`, and returns the milliseconds that this took.
fn consume(cluster: &mut Cluster, end: i64) -> u64 {
    let start = cluster.now();
    for fetch_offset in 0..end {
        let partitions =
            vec![FetchPartition { fetch_offset, partition_max_bytes: 1, ..Default::default() }];
        let topics = vec![FetchTopic { topic: "t".into(), partitions, ..Default::default() }];
        let request = FetchRequest { topics, max_wait_ms: 500, min_bytes: 1, ..Default::default() };
        cluster.wait_until("the batch is read", |it| {
            let response = it.call_version(0, 12, &request);
            let partition = &response.responses[0].partitions[0];
            assert_eq!(partition.error_code, ErrorCode::NONE);
            !batches(partition).is_empty()
        });
    }
    cluster.ms_since(start)
}

// Tests configs (broker, dynamic): remote.log.manager.fetch.max.bytes.per.second
#[test]
fn the_fetch_quota_slows_only_remote_reads() {
    let rate = [("remote.log.manager.fetch.max.bytes.per.second", "20000")];
    for (scope, configs, expected_ms) in [
        (Scope::File, &[][..], 0..=1_000),
        (Scope::File, &rate, 8_000..=10_500),
        (Scope::Dynamic, &rate, 8_000..=10_500),
    ] {
        let mut cluster = tiered(scope, configs);
        create_filled(&mut cluster, "t", &[], 21);
        await_offset(&mut cluster, LATEST_TIERED, 19);
        assert_within(consume(&mut cluster, 20), 0..=1_000, "local");
        cluster.alter(Entity::Topic("t"), &[NO_LOCAL_RETENTION]);
        await_offset(&mut cluster, EARLIEST_LOCAL, 20);
        assert_within(consume(&mut cluster, 20), expected_ms, (scope, configs));
    }
}

// Tests configs (broker): corelane.remote.fetch.cache.bytes
#[test]
fn a_second_reader_downloads_only_what_the_cache_could_not_keep() {
    let small = [("corelane.remote.fetch.cache.bytes", "100000")];
    for (configs, is_cached) in [(&[][..], true), (&small, false)] {
        let mut cluster = tiered(Scope::File, configs);
        create_remote(&mut cluster, 20);
        let [first, second] = [(); 2].map(|()| {
            consume(&mut cluster, 20);
            cluster.world().object_store().counts().reads
        });
        let expected = if is_cached { 0..=0 } else { first / 2..=2 * first };
        assert_within(second - first, expected, configs);
    }
}

// Tests configs (broker, dynamic): remote.list.offsets.request.timeout.ms
#[test]
fn a_search_in_a_slow_store_times_out_unless_the_request_has_its_own_timeout() {
    for scope in [Scope::File, Scope::Dynamic] {
        let mut cluster = tiered(scope, &[("remote.list.offsets.request.timeout.ms", "3000")]);
        create_remote(&mut cluster, 2);
        slow_down_store(&mut cluster, 60_000);
        for (version, timeout_ms, expected_ms) in
            [(9, 0, 3_000), (10, 0, 3_000), (10, 5_000, 5_000)]
        {
            let partitions = vec![ListOffsetsPartition { timestamp: 0, ..Default::default() }];
            let topics =
                vec![ListOffsetsTopic { name: "t".into(), partitions, ..Default::default() }];
            let request =
                ListOffsetsRequest { replica_id: -1, topics, timeout_ms, ..Default::default() };
            let start = cluster.now();
            let response = cluster.call_version(0, version, &request);
            assert_eq!(response.topics[0].partitions[0].error_code, ErrorCode::REQUEST_TIMED_OUT);
            assert_within(
                cluster.ms_since(start),
                expected_ms..=expected_ms + 200,
                (scope, version),
            );
        }
    }
}

// Tests configs (broker, dynamic): follower.fetch.last.tiered.offset.enable
#[test]
fn an_empty_replica_can_skip_the_local_segments_that_are_in_the_store() {
    let enable = [("follower.fetch.last.tiered.offset.enable", "true")];
    for (scope, configs, segments) in
        [(Scope::File, &[][..], 4), (Scope::File, &enable, 1), (Scope::Dynamic, &enable, 1)]
    {
        let mut cluster = start(scope, configs, |all| Cluster::with_brokers(2, all));
        create_filled(&mut cluster, "t", &[("local.retention.bytes", "35000")], 8);
        await_offset(&mut cluster, LATEST_TIERED, 6);
        await_offset(&mut cluster, EARLIEST_LOCAL, 4);
        let partitions =
            vec![ReassignablePartition { replicas: Some(vec![1, 2]), ..Default::default() }];
        let topics = vec![ReassignableTopic { name: "t".into(), partitions, ..Default::default() }];
        cluster.call(0, &AlterPartitionReassignmentsRequest { topics, ..Default::default() });
        cluster.wait_until("the replica is in sync", |it| it.partition("t", 0).isr.len() == 2);
        let bytes: usize = cluster.files(1, "t-0", ".log").iter().map(|(_, size)| size).sum();
        assert_eq!(bytes / VALUE_BYTES, segments, "{scope:?} {configs:?}");
    }
}
