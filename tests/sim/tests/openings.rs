//! No client notices that a log is queued or opening.

use sim::openings::{Scene, run, run_scene};
use sim::runner::Options;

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
fn topics_change_during_recoveries_and_restarts() {
    for seed in 0..SEEDS {
        if let Err(violation) = run(Options { seed, ..Options::default() }).outcome {
            panic!("{violation}\nreplay it with: cargo xtask sim --openings --seed {seed}")
        }
    }
}
