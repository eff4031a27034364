//! Safe stops, and restarts with damage, on simulated clusters.

use protocol::MetadataRequest;
use sim::cluster::{Damage, Focus, run_with};
use sim::planted_faults::PlantedFault;
use sim::runner::Options;
use sim::scripted::Cluster;

/// `cargo xtask sim --restarts` runs more.
const SEEDS: u64 = 6;

#[test]
fn every_node_gets_its_turn_and_no_permitted_stop_causes_an_outage() {
    for seed in 0..SEEDS {
        match run_with(Focus::Restarts, Options { seed, ..Options::default() }).outcome {
            Ok(counts) => assert!(counts.safe_stops >= 3 && counts.read > 0, "{counts}"),
            Err(violation) => {
                panic!("{violation}\nreplay it with: cargo xtask sim --restarts --seed {seed}")
            }
        }
    }
}

#[test]
fn checks_that_reserve_no_turn_cause_an_outage() {
    let planted = Some(PlantedFault::StopReservesNoTurn);
    let options = |seed| Options { seed, planted, ..Options::default() };
    let found = (0..SEEDS).find_map(|seed| run_with(Focus::Restarts, options(seed)).outcome.err());
    let violation = found.expect("the planted fault is found");
    assert!(violation.0.starts_with("permitted stops leave"), "{violation}");
}

/// Two seeds of each kind. `cargo xtask sim --damage` runs more.
#[test]
fn one_damaged_replica_destroys_no_record() {
    for seed in 0..20 {
        match run_with(Focus::Damage, Options { seed, ..Options::default() }).outcome {
            Ok(counts) => assert!(counts.read > 0, "{counts}"),
            Err(violation) => {
                panic!("{violation}\nreplay it with: cargo xtask sim --damage --seed {seed}")
            }
        }
    }
}

#[test]
fn an_election_without_evidence_loses_records() {
    let planted = Some(PlantedFault::ElectsWithoutEvidence);
    let run = |seed| run_with(Focus::Damage, Options { seed, planted, ..Options::default() });
    let mut seeds = (0..600).filter(|seed| Damage::of(*seed) == Damage::ReplacedDisk);
    let violation = seeds.find_map(|it| run(it).outcome.err()).expect("the planted fault is found");
    assert!(violation.0.starts_with("lost record"), "{violation}");
}

#[test]
fn metadata_lists_the_registered_brokers_while_all_are_fenced() {
    // The session expires between two heartbeats.
    let configs =
        [("broker.heartbeat.interval.ms", "60000"), ("broker.session.timeout.ms", "3000")];
    let mut cluster = Cluster::with_brokers(2, &configs);
    // An offline partition with several replicas would make them send a heartbeat at once.
    cluster.create_partitions("orders", &[&[0], &[1]], &[]);
    cluster.wait_until("all are fenced", |it| it.image().alive_brokers().count() == 0);
    cluster.run_ms(100);
    let response = cluster.call(0, &MetadataRequest { topics: None, ..Default::default() });
    assert_eq!((response.brokers.len(), response.controller_id), (2, -1));
    let partitions = response.topics[0].partitions.iter();
    let states = Vec::from_iter(partitions.map(|it| (it.leader_id, it.offline_replicas.clone())));
    assert_eq!(states, [(-1, vec![1]), (-1, vec![2])]);
}

#[test]
fn a_start_after_a_clean_shutdown_takes_the_small_files_from_their_summary() {
    let mut cluster = Cluster::single(&[]);
    cluster.create_topic("t", &[0], &[]);
    let epochs =
        std::path::Path::new(sim::node::FIRST_DIRECTORY).join("t-0/leader-epoch-checkpoint");
    for offset in 0..3 {
        assert_eq!(cluster.write("t", ("key", Some(b"value"))), offset);
        cluster.stop(0);
        // A read of the file would take its directory offline.
        assert!(cluster.world().disk(0).peek(&epochs).is_some());
        cluster.world().end_reads_at(0, Some((&epochs, 0)));
        cluster.start_all(1);
    }
    assert_eq!(cluster.list_offset("t", -1), 3);
}
