//! Clients that read records which are only in the bucket.

use blackbox::{Running, Target, kcat, target};
use client::ConfigResource;
use client::requests::{EARLIEST, LATEST};

use super::fixture::{
    EARLIEST_LOCAL, EARLIEST_PENDING_UPLOAD, LATEST_TIERED, TOPIC_CONFIGS, Tiered, batch, builder,
    interleaved, list_offset, timestamp, value,
};

const MAX_TIMESTAMP: i64 = -3;

#[test]
fn librdkafka_reads_both_tiers_before_and_after_all_nodes_are_killed() {
    let mut tiered = Tiered::start(&[]);
    tiered.create_filled("t", &[&[1, 2, 3], &[1, 3, 2], &[2, 3, 1]]);
    tiered.await_remote_segments("t", &[0, 1_000, 2_000].repeat(3));
    let check = |tiered: &mut Tiered| {
        let line = r"-C -t t -o 0 -e -X check.crcs=true -X fetch.wait.max.ms=50 -f %p%s\n";
        let read = Running::start(&mut kcat(tiered.cluster.node(1), line)).finish().ok().stdout;
        for partition in ["0", "1", "2"] {
            let values = read.lines().filter_map(|line| line.strip_prefix(partition));
            assert!(values.eq((0..3_500).map(value)), "partition {partition} differs");
        }
    };
    check(&mut tiered);

    let objects = tiered.objects("t");
    (1..=3).for_each(|id| tiered.cluster.node(id).kill());
    (1..=3).for_each(|id| tiered.cluster.node(id).launch());
    tiered.client.await_full_isrs();
    check(&mut tiered);
    assert_eq!(tiered.objects("t"), objects);
}

#[test]
fn java_consumers_and_share_consumers_skip_aborted_remote_records() {
    let mut tiered = Tiered::start(&[("rsm.config.compression.enabled", "true")]);
    tiered.client.create_assigned_topic("t", &[&[1, 2, 3], &[1, 3, 2]], TOPIC_CONFIGS);
    // The first abort marker is in a later remote segment, and the second in the local one.
    interleaved(tiered.cluster.node(1), "t write 0 4500");
    tiered.await_tiered("t");
    interleaved(tiered.cluster.node(1), "t read").prints("0..4500 [2] times, 0 others");
    let uncommitted = tiered.client.read_values("t", 0);
    assert_eq!(uncommitted.iter().filter(|value| *value == "aborted").count(), 18);

    let configs = [
        ("share.auto.offset.reset", Some("earliest")),
        ("share.isolation.level", Some("read_committed")),
    ];
    tiered.client.apply_configs(ConfigResource::Group("g"), &configs);
    let line = "console-share-consumer --topic t --group g --max-messages 9000";
    let shared = tiered.cluster.node(1).kafka(line).ok().stdout;
    let mut numbers = Vec::from_iter(shared.lines().map(|line| line.trim().parse::<i32>().ok()));
    numbers.sort_unstable();
    assert!(numbers.into_iter().eq((0..4_500).flat_map(|number| [Some(number); 2])));
}

#[test]
fn list_offsets_covers_both_tiers() {
    let mut tiered = Tiered::start(&[]);
    tiered.create_filled("t", &[&[2, 3, 1]]);
    for (wanted, offset) in [
        (EARLIEST, 0),
        (LATEST, 3_500),
        (MAX_TIMESTAMP, 3_499),
        (EARLIEST_LOCAL, 3_000),
        (LATEST_TIERED, 2_999),
        (EARLIEST_PENDING_UPLOAD, 3_000),
        (0, 0),
        (timestamp(999) + 1, 1_000),
        (timestamp(1_555), 1_555),
        (timestamp(2_999), 2_999),
        (timestamp(2_999) + 1, 3_000),
        (timestamp(3_500), -1),
    ] {
        assert_eq!(list_offset(&tiered.client, "t", 0, wanted), offset, "timestamp {wanted}");
    }

    tiered.client.create_replicated_topic("early", 1, 3, TOPIC_CONFIGS);
    let time = |offset| timestamp(if offset == 5 { 9_000 } else { offset });
    tiered.produce("early", 0, &batch(builder(), 0, time));
    tiered.append("early", 0, 100..1_100);
    tiered.await_tiered("early");
    // Kafka searches only its local segments.
    let expected = if target() == Target::Kafka { 1_099 } else { 5 };
    assert_eq!(list_offset(&tiered.client, "early", 0, MAX_TIMESTAMP), expected);
}
