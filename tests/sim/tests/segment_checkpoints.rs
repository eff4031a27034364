//! Segment checkpoints: their schedule, and crashes at each of their operations.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use base::{Offset, ProducerEpoch, ProducerId};
use commitlog::CheckpointName;
use io_api::FileEffect;
use protocol::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
use protocol::{ErrorCode, WriteTxnMarkersRequest};
use records::{Batch, BatchBuilder, Compression, NewRecord};
use sim::boundaries::points;
use sim::node::{FIRST_DIRECTORY, NodeSpec, RealNode};
use sim::scripted::{Cluster, batches, produce_request};
use sim_driver::{Crash, CrashPoint, FaultPlan, Moment};

const INTERVAL: &str = "corelane.segment.checkpoint.interval.ms";
/// A Produce request of this version does not add its partition to a transaction.
const VERSION: i16 = 11;
/// With an index entry for each, these batches reach the index files.
const BATCHES_PER_ROUND: i32 = 270;
/// The time after which that many get their checkpoint.
const ROUND_MS: u64 = 2_000;
/// It is ahead of the markers' time, which would roll the segment and end the time index.
const FIRST_TIMESTAMP: i64 = 4_000_000_000_000;
const ANY_TIMESTAMP: (&str, &str) = ("message.timestamp.after.max.ms", "4000000000000");

fn name_of(path: &Path) -> Option<CheckpointName> {
    CheckpointName::parse(path.file_name()?.to_str()?)
}

fn checkpoints(cluster: &mut Cluster) -> Vec<PathBuf> {
    cluster.world().disk(0).files().into_iter().filter(|it| name_of(it).is_some()).collect()
}

/// Three producers take turns, and the first is transactional.
fn batch(number: i32, bytes: usize) -> Batch {
    let id = ProducerId((number % 3).into());
    let builder =
        BatchBuilder::new(Offset(0), Compression::None).producer(id, ProducerEpoch(0), number / 3);
    let mut builder = if id.0 == 0 { builder.transactional() } else { builder };
    let (timestamp, value) = (FIRST_TIMESTAMP + i64::from(number), vec![1; bytes]);
    builder.append(&NewRecord { timestamp, value: Some(&value), ..NewRecord::default() });
    builder.build()
}

fn produce(cluster: &mut Cluster, partition: i32, batch: &Batch) -> (ErrorCode, i64) {
    let mut request = produce_request("t", -1, batch);
    request.transactional_id = batch.header().is_transactional().then(|| "id".into());
    request.topic_data[0].partition_data[0].index = partition;
    let response = cluster.call_version(0, VERSION, &request);
    let result = &response.responses[0].partition_responses[0];
    (result.error_code, result.base_offset)
}

fn abort(cluster: &mut Cluster) {
    let topic = WritableTxnMarkerTopic {
        name: "t".into(),
        partition_indexes: vec![0],
        ..Default::default()
    };
    let markers = vec![WritableTxnMarker { topics: vec![topic], ..Default::default() }];
    let response =
        cluster.call_version(0, 1, &WriteTxnMarkersRequest { markers, ..Default::default() });
    assert_eq!(response.markers[0].topics[0].partitions[0].error_code, ErrorCode::NONE);
}

/// A node whose log has a checkpoint for each round but the last, which is about to get one.
fn after_rounds(rounds: i32) -> Cluster {
    let mut cluster = Cluster::single(&[
        (INTERVAL, "30"),
        ("transaction.partition.verification.enable", "false"),
        ("metadata.max.idle.interval.ms", "0"),
        ("broker.session.timeout.ms", "3000"),
    ]);
    cluster.create_topic("t", &[0], &[("index.interval.bytes", "0"), ANY_TIMESTAMP]);
    for number in 0..rounds * BATCHES_PER_ROUND {
        if number % BATCHES_PER_ROUND == 0 && number > 0 {
            cluster.run_ms(ROUND_MS);
        } else if number % 100 == 50 {
            abort(&mut cluster);
        }
        assert_eq!(produce(&mut cluster, 0, &batch(number, 250)).0, ErrorCode::NONE);
    }
    cluster
}

fn restart(cluster: &mut Cluster) {
    cluster.start(0);
    cluster.run_ms(5_000);
}

/// The responses to retries of the last batches after a crash, and then the files of the log.
type Outcome = (Vec<(ErrorCode, i64)>, BTreeMap<PathBuf, Vec<u8>>);

fn recovered(rounds: i32, point: CrashPoint, scans_everything: bool) -> Outcome {
    let mut cluster = after_rounds(rounds);
    cluster.world().record_changes(0, Some(point));
    cluster.run_ms(ROUND_MS);
    assert!(!cluster.world().is_running(0));
    cluster.world().take_changes(0);
    let found = checkpoints(&mut cluster);
    assert!(rounds == 1 || !found.is_empty(), "one checkpoint always stays");
    found.iter().filter(|_| scans_everything).for_each(|it| cluster.world().disk(0).uninstall(it));
    restart(&mut cluster);
    let stored = batches(&cluster.fetch("t", 0));
    let end = stored.last().map_or(Offset(0), |it| it.header().next_offset());
    assert!(found.iter().all(|it| name_of(it).is_some_and(|name| name.offset <= end)), "{point:?}");
    let count = stored.iter().filter(|it| !it.header().is_control()).count() as i32;
    let retried = (count - 18).max(0)..count;
    let responses = retried.map(|it| produce(&mut cluster, 0, &batch(it, 250))).collect();
    cluster.stop(0);
    let disk = cluster.world().disk(0);
    let is_compared =
        |it: &PathBuf| it.parent().is_some_and(|log| log.ends_with("t-0")) && name_of(it).is_none();
    let files = disk.files().into_iter().filter(is_compared);
    (
        responses,
        files.map(|it| (it.clone(), disk.peek(&it).expect("it was listed").to_vec())).collect(),
    )
}

#[test]
fn a_power_loss_at_any_operation_of_a_checkpoint_leaves_what_a_full_scan_finds() {
    // The first checkpoint also syncs the directory, and the third removes the first.
    for rounds in [1, 3] {
        let mut cluster = after_rounds(rounds);
        cluster.world().record_changes(0, None);
        cluster.run_ms(ROUND_MS);
        let changes = cluster.world().take_changes(0);
        assert!(changes.len() >= 8, "{changes:?}");
        let is_distinct =
            |it: &CrashPoint| it.crash == Crash::PowerLoss && it.moment != Moment::Before;
        for point in points(&changes, true).into_iter().filter(is_distinct) {
            let [resumed, scanned] = [false, true].map(|it| recovered(rounds, point, it));
            assert_eq!(resumed.0, scanned.0, "{point:?}");
            assert!(resumed.1.keys().eq(scanned.1.keys()), "{point:?}");
            for (path, content) in &scanned.1 {
                assert!(resumed.1[path] == *content, "{point:?}: {path:?}");
            }
        }
    }
}

#[test]
fn no_later_checkpoint_covers_the_cached_pages_of_a_failed_sync() {
    let mut cluster = after_rounds(2);
    cluster.world().disk_faults(0).sync_errors_per_million = 1_000_000;
    // The node exits with its only log directory.
    _ = cluster.runner.run_for(base::Duration::from_millis(ROUND_MS));
    assert!(!cluster.world().is_running(0));
    cluster.world().set_faults(FaultPlan::fault_free());
    restart(&mut cluster);
    for _ in 0..2 {
        cluster.write("t", ("key", Some(&[1; 50_000])));
    }
    cluster.run_ms(ROUND_MS);
    let before = cluster.fetch("t", 0).records;
    cluster.runner.crash(0, Crash::PowerLoss).unwrap();
    restart(&mut cluster);
    assert!(cluster.fetch("t", 0).records == before);
}

// Tests configs (broker): corelane.segment.checkpoint.interval.ms
#[test]
fn a_busy_log_gets_its_checkpoint_in_the_second_interval() {
    for (value, expected) in
        [(None, Some(5_000..10_100)), (Some("1000"), Some(1_000..2_100)), (Some("0"), None)]
    {
        let mut cluster = Cluster::single(value.map(|it| (INTERVAL, it)).as_slice());
        cluster.create_topic("t", &[0], &[]);
        (0..3).for_each(|_| _ = cluster.write("t", ("key", Some(&vec![1; 800_000]))));
        let elapsed = cluster.time_until(20_000, 50, |it| !checkpoints(it).is_empty());
        assert_eq!(elapsed.is_some(), expected.is_some(), "{value:?}");
        assert!(elapsed.zip(expected).is_none_or(|(ms, range)| range.contains(&ms)), "{elapsed:?}");
    }
}

#[test]
fn all_shards_share_one_rate_and_the_largest_logs_go_first() {
    const LOGS: i32 = 60;
    let spec = NodeSpec { data_shards: 8, ..NodeSpec::new(true, true) };
    let mut cluster = Cluster::of([RealNode::new(&[spec], 0, &[FIRST_DIRECTORY], [])]);
    cluster.start_all(1);
    cluster.create_partitions("t", &[&[0][..]; LOGS as usize], &[ANY_TIMESTAMP]);
    for index in 0..LOGS {
        produce(&mut cluster, index, &batch(1, 220_000 + 10 * index as usize));
    }
    let sizes = Rc::new(RefCell::new(Vec::new()));
    let observed = Rc::clone(&sizes);
    cluster.world().observe_changes(0, move |_, effect| {
        if let FileEffect::Write { file, .. } = effect {
            observed.borrow_mut().extend(name_of(&file.path()).map(|it| it.position));
        }
        None
    });
    cluster.wait_until("the first checkpoint", |_| !sizes.borrow().is_empty());
    let elapsed = cluster.wait_until("all checkpoints", |_| sizes.borrow().len() == LOGS as usize);
    assert!((14_500..25_000).contains(&elapsed), "{elapsed} ms");
    let sizes = sizes.borrow();
    assert!(sizes[..15].iter().min() > sizes[45..].iter().max(), "{sizes:?}");
}
