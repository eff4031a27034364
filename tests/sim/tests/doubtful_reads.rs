//! Recovery from reads that end early, and from cached pages that the disk lacks.

use std::path::PathBuf;

use base::{Duration, Offset};
use protocol::produce_request::{PartitionProduceData, TopicProduceData};
use protocol::{ProduceRequest, Records};
use records::{BatchBuilder, Compression, NewRecord};
use sim::scripted::{Cluster, batches};
use sim_driver::{Crash, FaultPlan};

const PARTITIONS: usize = 8;
const ROUNDS: usize = 8;

pub(super) fn request(partitions: usize, value_bytes: usize) -> ProduceRequest {
    let mut builder = BatchBuilder::new(Offset(0), Compression::None);
    builder.append(&NewRecord { value: Some(&vec![1; value_bytes]), ..NewRecord::default() });
    let records = Some(Records::Bytes(builder.build().bytes().clone()));
    let part =
        |index| PartitionProduceData { index, records: records.clone(), ..Default::default() };
    let partition_data = (0..).take(partitions).map(part).collect();
    let data = TopicProduceData { name: "t".into(), partition_data, ..Default::default() };
    ProduceRequest { acks: -1, timeout_ms: 60_000, topic_data: vec![data], ..Default::default() }
}

fn synced_topic(partitions: usize) -> Cluster {
    let mut cluster = Cluster::single(&[]);
    let configs = [("flush.messages", "1"), ("retention.ms", "-1")];
    cluster.create_partitions("t", &vec![&[0][..]; partitions], &configs);
    cluster
}

fn restart(cluster: &mut Cluster) {
    cluster.start(0);
    cluster.run_ms(15_000);
}

/// A stopped node with checkpoints, and with records that only its journal has.
fn after_a_power_loss() -> Cluster {
    let mut cluster = synced_topic(PARTITIONS);
    cluster.stop(0);
    restart(&mut cluster);
    for _ in 0..ROUNDS {
        cluster.call_version(0, 12, &request(PARTITIONS, 10));
        cluster.run_ms(100);
    }
    let disk = cluster.world().disk(0);
    let durable = Vec::from_iter(disk.durable_files().into_iter().map(|it| (it.0, it.1.to_vec())));
    cluster.runner.crash(0, Crash::PowerLoss).expect("no node fails");
    durable.iter().for_each(|(path, bytes)| cluster.world().disk(0).install(path, bytes));
    cluster
}

#[test]
fn a_start_fails_on_a_file_that_it_cannot_read_to_its_end_and_loses_nothing() {
    let mut cluster = after_a_power_loss();
    // In the order in which a start reads them.
    for name in [
        "quorum-state",
        "committed-offset-checkpoint",
        "__cluster_metadata-0/00000000000000000000.log",
        "log-start-offset-checkpoint",
        "replication-offset-checkpoint",
        ".journal.0",
        "t-0/leader-epoch-checkpoint",
        "t-0/00000000000000000000.log",
    ] {
        let files = cluster.world().disk(0).files();
        let path: PathBuf = files.into_iter().find(|it| it.ends_with(name)).expect(name);
        cluster.world().end_reads_at(0, Some((&path, 0)));
        cluster.start(0);
        let failure = cluster.runner.run_for(Duration::from_secs(15)).expect_err(name).to_string();
        let expected = match name {
            // The cause is only logged.
            "log-start-offset-checkpoint" | "replication-offset-checkpoint" => {
                "Every log directory is offline".to_owned()
            }
            _ => format!("{name}: the read ended at byte 0"),
        };
        assert!(failure.contains(&expected), "{name}: {failure}");
    }
    cluster.world().end_reads_at(0, None);
    restart(&mut cluster);
    assert_eq!(batches(&cluster.fetch("t", 0)).len(), ROUNDS);
}

#[test]
fn a_start_succeeds_although_every_first_read_is_short() {
    let (mut cluster, mut faults) = (after_a_power_loss(), FaultPlan::fault_free());
    faults.disk.short_reads_per_million = 1_000_000;
    cluster.world().set_faults(faults);
    restart(&mut cluster);
    assert_eq!(batches(&cluster.fetch("t", 0)).len(), ROUNDS);
}

#[test]
fn records_that_follow_a_failed_sync_and_a_restart_survive_a_power_loss() {
    let (mut cluster, mut faults) = (synced_topic(1), FaultPlan::fault_free());
    cluster.write("t", ("before", None));
    // The files that follow the first write are synced too, so the next sync is the segment's.
    cluster.run_ms(1_100);
    let connection = cluster.connect(0);
    let _unanswered = cluster.send(connection, 12, &request(1, 5_000));
    faults.disk.sync_errors_per_million = 1_000_000;
    cluster.world().set_faults(faults);
    let failure = cluster.runner.run_for(Duration::from_secs(1)).expect_err("the sync fails");
    assert!(failure.to_string().contains("t-0/00000000000000000000.log"), "{failure}");
    cluster.world().set_faults(FaultPlan::fault_free());
    restart(&mut cluster);
    let offset = cluster.write("t", ("after", None));
    cluster.runner.crash(0, Crash::PowerLoss).expect("no node fails");
    restart(&mut cluster);
    assert_eq!(cluster.list_offset("t", -1), offset + 1);
}
