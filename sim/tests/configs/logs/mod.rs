//! Configs of logs: topic configs, and the broker configs that they inherit from.

use sim::scripted::{Cluster, Entity, batches};

// Tests configs (topic): internal.segment.bytes
#[test]
fn the_internal_segment_size_may_be_below_the_usual_minimum() {
    let mut cluster = Cluster::single(&[]);
    cluster.create_topic("t", &[0], &[]);
    for (segment_bytes, segments) in [(None, 1), (Some("1000"), 4)] {
        if let Some(bytes) = segment_bytes {
            cluster.alter(Entity::Topic("t"), &[("internal.segment.bytes", bytes)]);
        }
        for _ in 0..3 {
            cluster.write("t", ("key", Some(&[0; 600])));
        }
        assert_eq!(cluster.files(0, "t-0", ".log").len(), segments);
    }
    assert_eq!(batches(&cluster.fetch("t", 5)).len(), 1);
    assert_eq!(cluster.list_offset("t", -1), 6);
}
