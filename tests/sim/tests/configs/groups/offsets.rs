//! Configs of offset commits, and the expiry of offsets.

use base::Duration;
use protocol::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use protocol::offset_fetch_request::OffsetFetchRequestTopic;
use protocol::{ErrorCode, OffsetCommitRequest, OffsetFetchRequest};
use sim::scripted::{Cluster, Configs};

use super::classic::join_request;
use super::members::{Kind, Member, is_empty, listed};
use super::{GROUP, OFFSETS_TOPIC, SLOW_FENCING, TOPIC, assert_after, prepared, single};

const RETENTION_MS: u64 = 60_000;
const SHORT_RETENTION: Configs<'static> =
    &[("offsets.retention.minutes", "1"), ("offsets.retention.check.interval.ms", "500")];

/// Commits offset 7 of partition 0. Without a member, the group must be empty.
pub(super) fn commit(cluster: &mut Cluster, member: Option<&Member>, metadata: &str) -> ErrorCode {
    let partitions = vec![OffsetCommitRequestPartition {
        committed_offset: 7,
        committed_metadata: Some(metadata.into()),
        ..Default::default()
    }];
    let topic = OffsetCommitRequestTopic { name: TOPIC.into(), partitions, ..Default::default() };
    let request = OffsetCommitRequest {
        group_id: GROUP.into(),
        member_id: member.map(|it| it.id.clone()).unwrap_or_default(),
        generation_id_or_member_epoch: member.map_or(-1, |it| it.epoch),
        topics: vec![topic],
        ..Default::default()
    };
    let response = cluster.call_version(cluster.leader(OFFSETS_TOPIC, 0), 9, &request);
    response.topics[0].partitions[0].error_code
}

// Tests configs (broker): offset.metadata.max.bytes
#[test]
fn a_commit_with_more_metadata_than_the_limit_is_rejected() {
    for limit in [0, 10, 30_000] {
        let cluster = &mut single(&[("offset.metadata.max.bytes", &limit.to_string())]);
        let errors = [limit, limit + 1].map(|bytes| commit(cluster, None, &"m".repeat(bytes)));
        assert_eq!(errors, [ErrorCode::NONE, ErrorCode::OFFSET_METADATA_TOO_LARGE], "{limit}");
    }
}

// Tests configs (broker): offsets.commit.timeout.ms
#[test]
fn a_commit_that_is_not_replicated_fails_at_the_timeout() {
    // The second timeout exceeds the time after which the broker gives up on other requests.
    for timeout_ms in [1_000, 70_000] {
        let timeout = timeout_ms.to_string();
        let configs =
            [("offsets.commit.timeout.ms", &*timeout), ("offsets.topic.replication.factor", "2")];
        let cluster = &mut prepared(Cluster::with_brokers(2, &[SLOW_FENCING, &configs].concat()));
        let follower = 1 - cluster.leader(OFFSETS_TOPIC, 0);
        cluster.world().pause(follower, Duration::from_secs(100));
        let start = cluster.now();
        assert_eq!(commit(cluster, None, ""), ErrorCode::COORDINATOR_NOT_AVAILABLE);
        let elapsed_ms = cluster.ms_since(start);
        assert!((timeout_ms..timeout_ms + 100).contains(&elapsed_ms), "{elapsed_ms} ms");
    }
}

// Tests configs (broker): offsets.retention.minutes offsets.retention.check.interval.ms
#[test]
fn an_offset_expires_at_the_first_check_after_its_retention() {
    for (minutes, interval_ms, expected_ms) in [("2", "500", 120_000), ("1", "40000", 80_000)] {
        let cluster = &mut single(&[
            ("offsets.retention.minutes", minutes),
            ("offsets.retention.check.interval.ms", interval_ms),
        ]);
        assert_eq!(commit(cluster, None, ""), ErrorCode::NONE);
        assert_after(cluster, (expected_ms, 1_000), "the expiry", has_expired);
        assert_eq!(listed(cluster, GROUP), None);
    }
}

#[test]
fn the_retention_starts_when_the_last_member_leaves_or_times_out() {
    for kind in [Kind::Consumer, Kind::Streams] {
        let cluster = &mut single(SHORT_RETENTION);
        member_with_old_offset(cluster, kind).leave(cluster);
        assert_after(cluster, (RETENTION_MS, 1_000), "the expiry after a leave", has_expired);

        member_with_old_offset(cluster, kind);
        cluster.time_until(60_000, 200, |it| is_empty(it, GROUP)).unwrap();
        assert_after(cluster, (RETENTION_MS, 1_000), "the expiry after a timeout", has_expired);
        assert_eq!(listed(cluster, GROUP), None);
    }
}

#[test]
fn failovers_and_restarts_neither_shorten_nor_extend_the_retention() {
    for kind in [Kind::Consumer, Kind::Streams] {
        let configs = [SHORT_RETENTION, &[("offsets.topic.replication.factor", "2")]].concat();
        let cluster = &mut prepared(Cluster::with_brokers(2, &configs));
        member_with_old_offset(cluster, kind).leave(cluster);
        let left_at = cluster.now();
        for _ in 0..2 {
            cluster.run_ms(10_000);
            let leader = cluster.leader(OFFSETS_TOPIC, 0);
            cluster.stop(leader);
            cluster.start(leader);
            cluster.wait_until("the replica is in sync", |it| {
                it.partition(OFFSETS_TOPIC, 0).isr.len() == 2
            });
            assert_ne!(cluster.leader(OFFSETS_TOPIC, 0), leader);
        }
        let remaining_ms = RETENTION_MS - cluster.ms_since(left_at);
        assert_after(cluster, (remaining_ms, 1_000), "the expiry", has_expired);
    }
}

#[test]
fn a_commit_to_an_empty_group_gets_the_whole_retention() {
    let cluster = &mut single(SHORT_RETENTION);
    member_with_old_offset(cluster, Kind::Consumer).leave(cluster);
    cluster.run_ms(RETENTION_MS / 2);
    assert_eq!(commit(cluster, None, ""), ErrorCode::NONE);
    assert_after(cluster, (RETENTION_MS, 1_000), "the expiry", has_expired);
}

#[test]
fn an_unfinished_classic_join_does_not_expire_the_offsets_of_an_empty_group() {
    let cluster = &mut single(SHORT_RETENTION);
    member_with_old_offset(cluster, Kind::Consumer).leave(cluster);
    assert_eq!(cluster.call(0, &join_request(GROUP)).error_code, ErrorCode::MEMBER_ID_REQUIRED);
    assert_eq!(listed(cluster, GROUP).unwrap().0, "classic");
    assert_after(cluster, (RETENTION_MS, 1_000), "the expiry", has_expired);
}

/// The only member of a group, which committed longer ago than the retention.
fn member_with_old_offset(cluster: &mut Cluster, kind: Kind) -> Member {
    let mut member = Member::assigned(cluster, kind, GROUP);
    assert_eq!(commit(cluster, Some(&member), ""), ErrorCode::NONE);
    for _ in 0..3 {
        cluster.run_ms(RETENTION_MS / 3 + 1_000);
        member.beat(cluster);
    }
    assert!(!has_expired(cluster), "an offset in use does not expire");
    member
}

fn has_expired(cluster: &mut Cluster) -> bool {
    let (name, partition_indexes) = (TOPIC.into(), vec![0]);
    let topics = vec![OffsetFetchRequestTopic { name, partition_indexes, ..Default::default() }];
    let request =
        OffsetFetchRequest { group_id: GROUP.into(), topics: Some(topics), ..Default::default() };
    let response = cluster.call_version(cluster.leader(OFFSETS_TOPIC, 0), 7, &request);
    assert_eq!(response.error_code, ErrorCode::NONE);
    response.topics[0].partitions[0].committed_offset == -1
}
