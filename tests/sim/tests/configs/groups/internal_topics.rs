//! Configs that `__consumer_offsets` and `__share_group_state` have in common.

use base::PartitionIndex;
use protocol::ErrorCode;
use records::Codec;
use sim::scripted::{Cluster, Configs, batches};

use super::offsets::commit;
use super::share_state::{initialize, with_share_coordinator};
use super::{OFFSETS_TOPIC, STATE_TOPIC, prepared};

/// The size of the text in each record that [`write`] causes.
const TEXT_BYTES: usize = 30_000;

// Tests configs (broker): offsets.topic.num.partitions offsets.topic.replication.factor
// Tests configs (broker): share.coordinator.state.topic.num.partitions
// Tests configs (broker): share.coordinator.state.topic.replication.factor
#[test]
fn the_topics_are_created_with_the_configured_partitions_and_replicas() {
    let configs = [
        ("offsets.topic.num.partitions", "3"),
        ("offsets.topic.replication.factor", "2"),
        ("share.coordinator.state.topic.num.partitions", "5"),
        ("share.coordinator.state.topic.replication.factor", "4"),
    ];
    let cluster = start(4, &configs);
    for (name, partitions, replicas) in [(OFFSETS_TOPIC, 3, 2), (STATE_TOPIC, 5, 4)] {
        let image = cluster.image();
        let topic = image.topic_by_name(name).unwrap();
        assert_eq!(topic.partitions.len(), partitions, "{name}");
        assert_eq!(topic.partition(PartitionIndex(2)).unwrap().replicas.len(), replicas, "{name}");
    }
}

// Tests configs (broker): offsets.topic.segment.bytes share.coordinator.state.topic.segment.bytes
#[test]
fn the_topics_roll_at_the_configured_segment_size() {
    let segment_bytes = 1 << 20;
    for (topic, name) in [
        (OFFSETS_TOPIC, "offsets.topic.segment.bytes"),
        (STATE_TOPIC, "share.coordinator.state.topic.segment.bytes"),
    ] {
        let exact = ("corelane.segment.size.jitter.percent", "0");
        let cluster = &mut start(1, &[(name, &segment_bytes.to_string()), exact]);
        (0..40).for_each(|_| write(cluster, topic));
        let segments = cluster.files(0, &format!("{topic}-0"), ".log");
        assert_eq!(segments.len(), 2, "{name}");
        let full = segment_bytes - 2 * TEXT_BYTES..=segment_bytes;
        assert!(full.contains(&segments[0].1), "{name}: {segments:?}");
    }
}

// Tests configs (broker): offsets.topic.compression.codec
// Tests configs (broker): share.coordinator.state.topic.compression.codec
#[test]
fn the_coordinators_write_with_the_configured_codec() {
    for (topic, name) in [
        (OFFSETS_TOPIC, "offsets.topic.compression.codec"),
        (STATE_TOPIC, "share.coordinator.state.topic.compression.codec"),
    ] {
        let codecs = [Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd];
        for (id, codec) in codecs.into_iter().enumerate() {
            let cluster = &mut start(1, &[(name, &id.to_string())]);
            write(cluster, topic);
            let batch = batches(&cluster.fetch(topic, 0)).remove(0);
            assert_eq!(batch.header().codec(), Ok(codec), "{name}");
            assert_eq!(batch.size() < TEXT_BYTES, codec != Codec::None, "{name}: {codec:?}");
        }
    }
}

fn start(brokers: usize, configs: Configs<'_>) -> Cluster {
    let metadata_bytes = TEXT_BYTES.to_string();
    let configs = [configs, &[("offset.metadata.max.bytes", &metadata_bytes)]].concat();
    with_share_coordinator(prepared(Cluster::with_brokers(brokers, &configs)))
}

/// Makes the coordinator of a topic write one record.
fn write(cluster: &mut Cluster, topic: &str) {
    let text = "x".repeat(TEXT_BYTES);
    let error = match topic {
        OFFSETS_TOPIC => commit(cluster, None, &text),
        _ => initialize(cluster, &text),
    };
    assert_eq!(error, ErrorCode::NONE);
}
