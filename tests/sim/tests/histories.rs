//! Two histories of the metadata log, after a majority of the voters has lost its disks.

use std::path::Path;

use base::Duration;
use sim::node::{NodeSpec, RealNode};
use sim::scripted::Cluster;
use sim_driver::Exit;

const EMPTIED: [usize; 2] = [0, 1];
const SURVIVOR: usize = 2;
const LOG: &str = "/data/__cluster_metadata-0";
const STEP: Duration = Duration::from_secs(30);

/// Three voters that are brokers too, and `observers` further brokers.
fn cluster_with_a_topic(observers: usize, settings: &[(&'static str, &str)]) -> Cluster {
    let specs = Vec::from_iter((0..3 + observers).map(|node| NodeSpec::new(true, node < 3)));
    let settings = || settings.iter().map(|(key, value)| (*key, (*value).to_owned()));
    let node = |index| RealNode::new(&specs, index, &["/data"], settings());
    let mut cluster = Cluster::of((0..specs.len()).map(node));
    cluster.start_all(specs.len());
    cluster.create_topic("orders", &[0, 1, 2], &[]);
    cluster.run_ms(3_000);
    cluster
}

fn format_again(cluster: &mut Cluster, node: usize) {
    cluster.world().disk(node).uninstall(Path::new(LOG));
    cluster.world().disk(node).uninstall(Path::new("/data/meta.properties"));
    cluster.runner.format(node);
}

/// Kills all nodes. The emptied ones then run on their own for this long.
fn begin_second_history(cluster: &mut Cluster, ms: u64) {
    (0..cluster.runner.node_count()).for_each(|node| cluster.kill(node));
    for node in EMPTIED {
        cluster.world().disk(node).uninstall(Path::new("/data"));
        cluster.runner.format(node);
        cluster.start(node);
    }
    cluster.run_ms(ms);
    assert!(!has_topic(cluster, 0) && cluster.image().alive_brokers().count() > 0);
}

fn has_topic(cluster: &mut Cluster, node: usize) -> bool {
    let disk = cluster.world().disk(node);
    let files = disk.files().into_iter().filter(|path| path.starts_with(LOG));
    files.filter_map(|path| disk.peek(&path)).any(|it| it.windows(6).any(|it| it == b"orders"))
}

/// Runs until no further node fails.
fn await_failures(cluster: &mut Cluster) {
    while let Err(violation) = cluster.runner.run_for(STEP) {
        assert!(violation.0.contains("The metadata has two histories"), "{violation}");
        let nodes = 0..cluster.runner.node_count();
        let ended = nodes.filter(|node| violation.0.starts_with(&format!("n{node} failed")));
        assert_eq!(ended.count(), 1, "{violation}");
    }
}

fn running(cluster: &mut Cluster) -> Vec<usize> {
    (0..cluster.runner.node_count()).filter(|node| cluster.world().is_running(*node)).collect()
}

fn assert_all_have_the_topic(cluster: &mut Cluster) {
    cluster.run_ms(30_000);
    for node in 0..cluster.runner.node_count() {
        assert!(has_topic(cluster, node), "n{node}");
        assert_eq!(cluster.runner.exit(node), None::<&Exit>);
    }
}

/// The second history is shorter or longer than the first, and has its epoch or an earlier one.
#[test]
fn a_second_history_stops_when_the_voter_with_the_first_returns() {
    for (restarts, ms) in (0..3).flat_map(|it| [5_000, 5_100, 5_200, 60_000].map(|ms| (it, ms))) {
        let mut cluster = cluster_with_a_topic(0, &[]);
        for node in (0..3).cycle().take(restarts * 3) {
            cluster.stop(node);
            cluster.start(node);
            cluster.run_ms(3_000);
        }
        cluster.run_ms(ms % 1_000);
        begin_second_history(&mut cluster, ms);
        cluster.start(SURVIVOR);
        await_failures(&mut cluster);
        let case = format!("{restarts} restarts, {ms} ms");
        assert!(EMPTIED.iter().all(|node| !cluster.world().is_running(*node)), "{case}");
        assert!(has_topic(&mut cluster, SURVIVOR), "{case}");

        // A supervisor's restarts do not bring the second history back.
        EMPTIED.into_iter().for_each(|node| cluster.start(node));
        await_failures(&mut cluster);
        assert!(EMPTIED.iter().all(|node| !cluster.world().is_running(*node)), "{case}");

        EMPTIED.into_iter().for_each(|node| format_again(&mut cluster, node));
        [SURVIVOR, 0, 1].into_iter().for_each(|node| cluster.start(node));
        assert_all_have_the_topic(&mut cluster);
    }
}

#[test]
fn empty_voters_do_not_elect_each_other_while_the_one_with_the_data_runs() {
    for ms in (0..4_000).step_by(400) {
        let mut cluster = cluster_with_a_topic(0, &[]);
        EMPTIED.into_iter().for_each(|node| cluster.kill(node));
        cluster.run_ms(ms);
        EMPTIED.into_iter().for_each(|node| format_again(&mut cluster, node));
        EMPTIED.into_iter().for_each(|node| cluster.start(node));
        assert_all_have_the_topic(&mut cluster);
    }
}

/// The broker keeps its logs, and joins the voters once they have returned to its history.
#[test]
fn a_broker_with_the_first_history_stops_and_stops_no_voter() {
    const BROKER: usize = 3;
    let mut cluster = cluster_with_a_topic(1, &[]);
    begin_second_history(&mut cluster, 60_000);
    // A broker ignores a leader whose epoch is below its own.
    for node in EMPTIED.into_iter().cycle().take(4) {
        cluster.kill(node);
        cluster.start(node);
        cluster.run_ms(8_000);
    }
    cluster.start(BROKER);
    await_failures(&mut cluster);
    assert_eq!(running(&mut cluster), EMPTIED);
    assert!(has_topic(&mut cluster, BROKER));

    cluster.start(SURVIVOR);
    await_failures(&mut cluster);
    EMPTIED.into_iter().for_each(|node| format_again(&mut cluster, node));
    [SURVIVOR, 0, 1, BROKER].into_iter().for_each(|node| cluster.start(node));
    assert_all_have_the_topic(&mut cluster);
}

/// The leader no longer has the survivor's offsets, so it offers a snapshot.
#[test]
fn a_snapshot_of_the_second_history_does_not_replace_the_first() {
    let settings = [("metadata.log.max.record.bytes.between.snapshots", "10000")];
    let mut cluster = cluster_with_a_topic(0, &settings);
    begin_second_history(&mut cluster, 150_000);
    EMPTIED.into_iter().for_each(|node| cluster.kill(node));
    EMPTIED.into_iter().for_each(|node| cluster.start(node));
    cluster.run_ms(10_000);
    assert!(cluster.files(0, "__cluster_metadata-0", ".checkpoint").len() > 1);
    cluster.start(SURVIVOR);
    await_failures(&mut cluster);
    assert!(running(&mut cluster).is_empty());
    assert!(has_topic(&mut cluster, SURVIVOR));
}

/// The running voters know this one, so it is the one that has lost its metadata.
#[test]
fn a_voter_that_has_run_on_its_own_does_not_stop_the_quorum() {
    let mut other = cluster_with_a_topic(0, &[("metadata.max.idle.interval.ms", "100")]);
    other.stop(0);
    let mut cluster = cluster_with_a_topic(0, &[]);
    for node in [0, 1, 2, 0, 1, 2] {
        cluster.stop(node);
        cluster.start(node);
        cluster.run_ms(3_000);
    }
    cluster.stop(0);
    cluster.world().disk(0).uninstall(Path::new(LOG));
    let foreign = other.world().disk(0);
    for path in foreign.files().iter().filter(|path| path.starts_with(LOG)) {
        cluster.world().disk(0).install(path, foreign.peek(path).expect("it is listed"));
    }
    cluster.start(0);
    await_failures(&mut cluster);
    assert_eq!(running(&mut cluster), [1, 2]);
    format_again(&mut cluster, 0);
    cluster.start(0);
    assert_all_have_the_topic(&mut cluster);
}

#[test]
fn a_voter_that_has_started_alone_by_mistake_stops_no_other() {
    let mut alone = Cluster::single(&[]);
    alone.stop(0);
    let specs = [NodeSpec::new(true, true); 3];
    let mut cluster = Cluster::of((0..3).map(|node| RealNode::new(&specs, node, &["/data"], [])));
    [1, 2].into_iter().for_each(|node| cluster.start(node));
    cluster.wait_until("two brokers run", |it| it.image().alive_brokers().count() == 2);
    cluster.run_ms(100);
    cluster.create_topic("orders", &[1, 2], &[]);
    let disk = alone.world().disk(0);
    for path in disk.files() {
        cluster.world().disk(0).install(&path, disk.peek(&path).expect("it was listed"));
    }
    cluster.start(0);
    await_failures(&mut cluster);
    assert_eq!(running(&mut cluster), [1, 2]);
}
