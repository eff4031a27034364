//! Every dirty log is compacted.

use sim::compaction::run;
use sim::node::{FIRST_DIRECTORY, NodeSpec, RealNode};
use sim::runner::Options;
use sim::scripted::{Cluster, Entity, batches};

/// `cargo xtask sim --compaction` runs more.
const SEEDS: u64 = 6;

#[test]
fn every_dirty_log_is_compacted_while_segments_are_deleted() {
    for seed in 0..SEEDS {
        match run(Options { seed, ..Options::default() }).outcome {
            Ok(counts) => assert!(counts.compacted > 10, "{counts}"),
            Err(violation) => {
                panic!("{violation}\nreplay it with: cargo xtask sim --compaction --seed {seed}")
            }
        }
    }
}

#[test]
fn a_long_compaction_does_not_hold_back_a_small_log_of_its_shard() {
    let specs = [NodeSpec { data_shards: 1, ..NodeSpec::new(true, true) }];
    let settings =
        [("log.cleaner.backoff.ms", "100"), ("log.cleaner.io.max.bytes.per.second", "2000")];
    let settings = settings.map(|(name, value)| (name, value.to_owned()));
    let mut cluster = Cluster::of([RealNode::new(&specs, 0, &[FIRST_DIRECTORY], settings)]);
    cluster.start_all(1);
    // The first takes a minute.
    for (topic, records) in [("large", 60), ("small", 3)] {
        cluster.create_topic(topic, &[0], &[("internal.segment.bytes", "1000")]);
        for _ in 0..records {
            cluster.write(topic, ("key", Some(&[0; 900])));
        }
        cluster.run_ms(1_000);
        cluster.alter(Entity::Topic(topic), &[("cleanup.policy", "compact")]);
    }
    let first_offset = |cluster: &mut Cluster, topic: &str| {
        batches(&cluster.fetch(topic, 0)).first().map(|it| it.header().base_offset.0)
    };
    assert!(cluster.time_until(15_000, 200, |it| first_offset(it, "small") == Some(1)).is_some());
    assert_eq!(first_offset(&mut cluster, "large"), Some(0));
}
