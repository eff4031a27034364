//! The latency of a disk sets the rate of its background work.

use io_api::WorkClass;
use sim::node::{FIRST_DIRECTORY, NodeSpec, RealNode};
use sim::scripted::{Cluster, Entity, batches};
use sim_driver::Delay;

const MIB: f64 = (1 << 20) as f64;
const RECORDS: i64 = 100;

/// Lets a producer write 100 kB/s until `is_done`, which may take `seconds`.
#[track_caller]
fn produce_until(cluster: &mut Cluster, seconds: u64, is_done: impl Fn(&mut Cluster) -> bool) {
    let time = cluster.time_until(seconds * 1_000, 100, |cluster| {
        cluster.write("live", ("key", Some(&[0; 10_000])));
        is_done(cluster)
    });
    assert!(time.is_some(), "the shared rate is {} MiB/s", shared_rate(cluster));
}

fn shared_rate(cluster: &mut Cluster) -> f64 {
    cluster.world().disk_budget(0).and_then(io_api::DiskBudget::shared_rate).unwrap() / MIB
}

#[test]
fn a_compaction_follows_the_latency_of_its_disk_and_ends_on_a_slow_one() {
    let specs = [NodeSpec { data_shards: 1, ..NodeSpec::new(true, true) }];
    let settings = [("log.cleaner.backoff.ms", "100"), ("corelane.cold.read.min.rate", "5000000")];
    let settings = settings.map(|(name, value)| (name, value.to_owned()));
    let mut cluster = Cluster::of([RealNode::new(&specs, 0, &[FIRST_DIRECTORY], settings)]);
    cluster.start_all(1);
    cluster.create_topic("live", &[0], &[]);
    cluster.create_topic("table", &[0], &[("internal.segment.bytes", "1000000")]);
    for _ in 0..RECORDS {
        cluster.write("table", ("key", Some(&vec![0; 100_000])));
    }
    let floor = |it: &mut Cluster| it.world().disk_budget(0).unwrap().floor(WorkClass::Compaction);
    produce_until(&mut cluster, 5, |it| floor(it) == Some(500_000));

    cluster.world().disk_faults(0).read = Delay::us(2_000, 2_000);
    cluster.alter(Entity::Topic("table"), &[("cleanup.policy", "compact")]);
    produce_until(&mut cluster, 2, |it| shared_rate(it) > 8.0);

    cluster.world().disk_faults(0).read = Delay::us(30_000, 30_000);
    produce_until(&mut cluster, 2, |it| shared_rate(it) <= 1.0);
    // The latency stays at the lowest limits, so it is the disk's own.
    produce_until(&mut cluster, 6, |it| shared_rate(it) > 4.0);
    let first_offset = |it: &mut Cluster| batches(&it.fetch("table", 0))[0].header().base_offset.0;
    produce_until(&mut cluster, 20, |it| first_offset(it) > RECORDS / 2);
}
