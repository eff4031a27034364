//! No client notices that a log is queued or opening.

use std::path::Path;

use base::NodeId;
use protocol::DeleteTopicsRequest;
use sim::openings::{Scene, run, run_scene};
use sim::runner::Options;
use sim::scripted::Cluster;
use sim_driver::{Delay, DirectoryFault};

/// `cargo xtask sim --openings` runs more.
const SEEDS: u64 = 6;

fn check(scene: Scene) {
    match run_scene(Options::default(), scene).outcome {
        Ok(counts) => assert!(counts.acknowledged >= 15, "{counts}"),
        Err(violation) => panic!("{violation}"),
    }
}

#[test]
fn a_new_topic_takes_every_record_while_other_logs_are_queued() {
    check(Scene::Busy);
}

#[test]
fn a_recovering_broker_delays_no_new_topic() {
    check(Scene::Recovery);
}

#[test]
fn a_log_that_a_stop_has_left_uncreated_is_not_lost() {
    check(Scene::Restart { is_killed: false, is_alone: true });
}

#[test]
fn a_log_that_a_kill_has_left_uncreated_is_not_lost() {
    check(Scene::Restart { is_killed: true, is_alone: true });
}

#[test]
fn an_unclean_election_waits_for_a_broker_that_recovers_the_longer_log() {
    let mut cluster = Cluster::with_brokers(2, &[]);
    cluster.create_topic("t", &[0, 1], &[("unclean.leader.election.enable", "true")]);
    cluster.stop(1);
    cluster.write("t", ("key", Some(b"only on the first broker")));
    cluster.kill(0);
    cluster.run_ms(15_000);
    let slow = DirectoryFault::SlowReads(Delay::us(30_000_000, 0));
    cluster.world().set_directory_fault(0, Path::new("/data/t-0"), Some(slow));
    let epoch = |it: &Cluster| it.image().broker(NodeId(1)).map(|it| it.epoch);
    let before = epoch(&cluster);
    cluster.start(0);
    cluster.wait_until("it has registered again", |it| epoch(it) > before);
    cluster.run_ms(3_000);
    cluster.start(1);
    cluster.run_ms(20_000);
    let alive = Vec::from_iter(cluster.image().alive_brokers().map(|it| it.id));
    assert_eq!(alive, [NodeId(2)], "the first broker stays fenced while it recovers");
    cluster.world().set_directory_fault(0, Path::new("/data/t-0"), None);
    cluster.wait_until("there is a leader", |it| it.partition("t", 0).leader != NodeId::NONE);
    assert_eq!(cluster.leader("t", 0), 0);
}

#[test]
fn a_lost_log_stays_lost_if_its_broker_stops_right_after_its_start() {
    let mut cluster = Cluster::with_brokers(2, &[]);
    cluster.create_topic("t", &[0, 1], &[]);
    cluster.write("t", ("key", Some(b"on both brokers")));
    cluster.stop(1);
    cluster.stop(0);
    cluster.world().disk(0).uninstall(Path::new("/data/t-0"));
    // The log is not created in time for the broker to report its loss.
    let slow = DirectoryFault::SlowDirectorySyncs(Delay::us(2_000_000, 0));
    cluster.world().set_directory_fault(0, Path::new("/data/t-0"), Some(slow));
    cluster.start(0);
    cluster.run_ms(1_000);
    cluster.stop(0);
    cluster.start(0);
    cluster.run_ms(5_000);
    cluster.start(1);
    cluster.wait_until("there is a leader", |it| it.partition("t", 0).leader != NodeId::NONE);
    assert_eq!(cluster.leader("t", 0), 1);
}

#[test]
fn a_write_to_a_recreated_topic_waits_until_the_old_log_is_gone() {
    let mut cluster = Cluster::single(&[]);
    cluster.create_topic("t", &[0], &[]);
    cluster.write("t", ("old", None));
    let slow = DirectoryFault::SlowDirectorySyncs(Delay::us(2_000_000, 0));
    cluster.world().set_directory_fault(0, Path::new("/data"), Some(slow));
    let request = DeleteTopicsRequest { topic_names: vec!["t".into()], ..Default::default() };
    cluster.call_version(0, 5, &request);
    cluster.create_topic("t", &[0], &[]);
    let start = cluster.now();
    assert_eq!(cluster.write("t", ("new", None)), 0);
    assert!(cluster.ms_since(start) > 4_000, "the deletion had settled already");
}

#[test]
fn a_follower_that_has_caught_up_while_fenced_joins_when_it_is_unfenced() {
    for slow_ms in [700, 800, 900] {
        let mut cluster = Cluster::with_brokers(2, &[]);
        cluster.create_topic("quick", &[0, 1], &[]);
        cluster.create_topic("slow", &[1], &[]);
        cluster.write("slow", ("key", None));
        cluster.kill(1);
        cluster.wait_until("it has left", |it| it.partition("quick", 0).isr.len() == 1);
        cluster.run_ms(15_000);
        let slow = DirectoryFault::SlowReads(Delay::us(slow_ms * 1_000, 0));
        cluster.world().set_directory_fault(1, Path::new("/data/slow-0"), Some(slow));
        cluster.start(1);
        cluster.wait_until("it is unfenced", |it| it.image().alive_brokers().count() == 2);
        let ms = cluster.wait_until("it has joined", |it| it.partition("quick", 0).isr.len() == 2);
        assert!(ms <= 20, "it has waited {ms} ms for its next Fetch");
    }
}

#[test]
fn topics_change_during_recoveries_and_restarts() {
    for seed in 0..SEEDS {
        if let Err(violation) = run(Options { seed, ..Options::default() }).outcome {
            panic!("{violation}\nreplay it with: cargo xtask sim --openings --seed {seed}")
        }
    }
}
