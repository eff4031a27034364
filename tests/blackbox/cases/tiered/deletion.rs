//! The ways in which objects leave the bucket.

use std::fs;

use admin_client::ClientAdmin;
use blackbox::{Target, await_that, target};
use client::{ConfigResource, ErrorKind};
use harness::Link;
use protocol::ErrorCode;

use super::fixture::{LATEST_TIERED, Tiered, list_offset};

const TOPIC: ConfigResource<'_> = ConfigResource::Topic("t");

#[test]
fn delete_records_and_retention_move_the_log_start_through_remote_segments() {
    let mut tiered = Tiered::start(&[]);
    tiered.create_filled("t", &[&[1, 2, 3]]);
    tiered.append("t", 0, 3_500..4_500);
    tiered.await_tiered("t");

    assert_eq!(tiered.client.delete_records("t", 0, 1_550), 1_550);
    tiered.await_remote_segments("t", &[1_000, 2_000, 3_000]);
    tiered.assert_readable("t", 0, 1_550..4_500);
    assert_eq!(list_offset(&tiered.client, "t", 0, 0), 1_550);
    // The next leader must not bring back the start of that segment.
    tiered.cluster.node(1).stop();
    tiered.assert_readable("t", 0, 1_550..4_500);
    let below = tiered.client.on_leader("t", 0, |leader| Ok(leader.fetch("t", 0, 1_549)));
    assert_eq!(below.unwrap_err().kind(), ErrorKind::Kafka(ErrorCode::OFFSET_OUT_OF_RANGE));

    // Both tiers have 3.5 MB, and only one whole segment fits in the excess.
    tiered.client.alter_configs(TOPIC, &[("retention.bytes", Some("2200000"))]);
    tiered.await_remote_segments("t", &[2_000, 3_000]);
    tiered.assert_readable("t", 0, 2_000..4_500);

    // Six and a half hours.
    tiered.client.alter_configs(TOPIC, &[("retention.ms", Some("23400000"))]);
    tiered.await_remote_segments("t", &[3_000]);
    tiered.assert_readable("t", 0, 3_000..4_500);

    tiered.client.delete_records("t", 0, 4_100);
    tiered.await_remote_segments("t", &[]);
    assert_eq!(list_offset(&tiered.client, "t", 0, LATEST_TIERED), 3_999);
}

#[test]
fn disabling_needs_consent_and_deletes_only_the_remote_records() {
    let mut tiered = Tiered::start(&[]);
    tiered.create_filled("t", &[&[1, 2, 3]]);
    let disable = ("remote.storage.enable", Some("false"));
    let stop_copying = ("remote.log.copy.disable", Some("true"));
    tiered.client.apply_configs(TOPIC, &[("retention.bytes", Some("100000000"))]);
    for change in [disable, stop_copying, ("cleanup.policy", Some("compact"))] {
        let result = tiered.client.on_any(|client| Ok(client.alter_configs(TOPIC, &[change])));
        let invalid = ErrorKind::Kafka(ErrorCode::INVALID_CONFIG);
        assert_eq!(result.map_err(|error| error.kind()), Err(invalid), "{change:?}");
    }

    tiered.client.apply_configs(TOPIC, &[stop_copying, ("local.retention.bytes", None)]);
    tiered.append("t", 0, 3_500..4_500);
    // By the time that another topic is copied, this one would have been too.
    tiered.create_filled("other", &[&[1, 2, 3]]);
    tiered.await_remote_segments("t", &[0, 1_000, 2_000]);
    tiered.assert_readable("t", 0, 0..4_500);

    tiered.client.alter_configs(TOPIC, &[disable, ("remote.log.delete.on.disable", Some("true"))]);
    tiered.await_remote_segments("t", &[]);
    await_that("the log starts on the disk", || tiered.client.start_offset("t", 0) == 3_000);
    tiered.assert_readable("t", 0, 3_000..4_500);

    let enable =
        [(disable.0, Some("true")), (stop_copying.0, None), ("local.retention.bytes", Some("1"))];
    tiered.client.alter_configs(TOPIC, &enable);
    tiered.await_tiered("t");
    tiered.assert_readable("t", 0, 3_000..4_500);
}

#[test]
fn a_topic_deleted_without_its_leader_and_its_store_is_swept_and_foreign_objects_stay() {
    // Kafka leaves these objects behind.
    if target() == Target::Kafka {
        return;
    }
    let mut tiered = Tiered::start(&[]);
    tiered.create_filled("t", &[&[3]]);
    tiered.create_filled("kept", &[&[1, 2, 3]]);
    // Another cluster has a topic of the same name in the bucket.
    let directory = tiered.bucket.path().join("t-b3RoZXItY2x1c3Rlci1pZA/0");
    fs::create_dir_all(&directory).unwrap();
    let foreign = Vec::from_iter(tiered.objects("t").iter().map(|object| {
        let copy = directory.join(object.file_name().unwrap());
        fs::copy(object, &copy).unwrap();
        copy
    }));

    tiered.s3.set_link(Link::Down);
    tiered.cluster.node(3).stop();
    tiered.client.delete_topic("t");
    tiered.s3.set_link(Link::Up);
    await_that("only the foreign objects remain", || tiered.objects("t") == foreign);
    tiered.assert_readable("kept", 0, 0..3_500);
    tiered.client.delete_topic("kept");
    tiered.await_remote_segments("kept", &[]);
    assert_eq!(tiered.objects("t"), foreign);
}
