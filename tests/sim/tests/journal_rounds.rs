//! Power losses on a node whose shards share the rounds of a journal.

use base::Random;
use commitlog::journal_entries;
use protocol::ErrorCode;
use sim::node::{FIRST_DIRECTORY, NodeSpec, RealNode};
use sim::scripted::Cluster;

use super::doubtful_reads::request;

/// Each has one partition.
const SHARDS: usize = 16;

#[test]
fn records_that_another_shard_has_synced_survive_a_power_loss() {
    let spec = NodeSpec { data_shards: SHARDS as u16, cores: SHARDS, ..NodeSpec::new(true, true) };
    let mut cluster = Cluster::of([RealNode::new(&[spec], 0, &[FIRST_DIRECTORY], Vec::new())]);
    cluster.start_all(1);
    let configs = [("flush.messages", "1"), ("retention.ms", "-1")];
    cluster.create_partitions("t", &[&[0][..]; SHARDS], &configs);
    let (mut random, mut end) = (Random::new(76), 0);
    for _ in 0..12 {
        for _ in 0..6 + random.below(6) {
            let value_bytes = random.below(9_000) as usize >> random.below(8);
            let response = cluster.call_version(0, 12, &request(SHARDS, value_bytes));
            for partition in &response.responses[0].partition_responses {
                assert_eq!((partition.error_code, partition.base_offset), (ErrorCode::NONE, end));
            }
            end += 1;
        }
        cluster.kill(0);
        cluster.world().lose_unsynced(0);
        let files = cluster.world().disk(0).durable_files();
        let (_, journal) = files.iter().find(|it| it.0.ends_with(".journal.0")).expect("a journal");
        let is_shared = |page| {
            let markers = || journal_entries(page).map(|it| it.marker);
            markers().min() != markers().max()
        };
        assert!(journal.chunks(4096).any(is_shared));
        cluster.start(0);
        cluster.run_ms(15_000);
    }
}
