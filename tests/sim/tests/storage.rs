//! Storage events combined with replication. Each script runs through the clients and checkers of
//! the storage workload, and ends with its checks of progress.

use sim::cluster::storage::Library::{Java, Librdkafka};
use sim::cluster::storage::ProducerKind::{Idempotent, LeaderOnly, Plain, Transactional};
use sim::cluster::storage::Step::{
    Abort, AwaitCrashes, AwaitIsr, Commit, Crash, ExpectRemoved, ExpectWritable, Fill, Flush, Heal,
    Pause, Produce, RepairDisk, Sleep, SlowSyncs, Stall, Start, Stop,
};
use sim::cluster::storage::{
    Admin, Batch, ProducerKind, Setup, Step, Trigger, TriggeredCrash, run_script, settings,
};
use sim::cluster::{Focus, run_with};
use sim::excuses::{Excuse, ExcuseCounts};
use sim::planted_faults::PlantedFault;
use sim::runner::Options;
use sim_driver::Crash::{Kill, PowerLoss};

const TOPIC: usize = 0;
/// The producers of every script.
const PLAIN: usize = 0;
const SUBJECT: usize = 1;
/// A large batch then fills a segment.
const SMALL_SEGMENTS: (&str, &str) = ("internal.segment.bytes", "1000");
const COMPACT: (&str, &str) = ("cleanup.policy", "compact");
const EAGER_CLEANER: (&str, &str) = ("min.cleanable.dirty.ratio", "0");
const CHECKPOINT_INTERVAL: &str = "log.flush.offset.checkpoint.interval.ms";
/// Room for a small batch, but not for a large one.
const LITTLE_ROOM: u64 = 400;

fn small(key: u8) -> Batch {
    Batch { key, records: 1, value_bytes: Some(3) }
}

fn large(key: u8) -> Batch {
    Batch { key, records: 1, value_bytes: Some(750) }
}

fn create(replicas: &[usize], pairs: &[(&'static str, &str)]) -> Step {
    admin(Admin::Create(replicas.to_vec(), settings(pairs)))
}

fn admin(request: Admin) -> Step {
    Step::Admin(TOPIC, request)
}

fn setup(subject: ProducerKind) -> Setup {
    Setup { producers: vec![(TOPIC, Plain), (TOPIC, subject)], ..Setup::default() }
}

#[track_caller]
fn check(mut setup: Setup, steps: impl IntoIterator<Item = Step>) -> ExcuseCounts {
    // The scripts choose the batch that rolls a segment.
    setup.settings.extend(settings(&[("corelane.segment.size.jitter.percent", "0")]));
    let report = run_script(setup, steps.into_iter().collect(), Options::default());
    let counts = report.outcome.unwrap_or_else(|violation| panic!("{violation}"));
    assert!(counts.acknowledged > 0, "{counts}");
    counts.excuses
}

#[test]
fn seeds_pass() {
    for seed in 0..3 {
        let report = run_with(Focus::Storage, Options { seed, ..Options::default() });
        if let Err(violation) = report.outcome {
            panic!("{violation}\nreplay it with: cargo xtask sim --storage --seed {seed}");
        }
    }
}

#[test]
fn a_seed_is_reproducible() {
    let run = || run_with(Focus::Storage, Options { trace_lines: 1, ..Options::default() });
    assert_eq!(run(), run());
}

#[test]
fn a_small_batch_does_not_overtake_a_rejected_first_batch() {
    for kind in [Idempotent(Librdkafka), Idempotent(Java), Transactional(Librdkafka)] {
        check(
            Setup { pacing_percent: 100, ..setup(kind) },
            [
                create(&[0, 1, 2], &[]),
                Produce(PLAIN, vec![small(0)]),
                Flush,
                Fill(0, 2 * LITTLE_ROOM),
                Produce(SUBJECT, vec![large(1), small(2)]),
                Sleep(500),
                RepairDisk(0),
                if matches!(kind, Transactional(_)) { Commit(SUBJECT) } else { Flush },
            ],
        );
    }
}

#[test]
fn a_batch_behind_a_rejected_one_causes_no_epoch_bump_and_no_duplicate() {
    check(
        Setup { pacing_percent: 100, ..setup(Idempotent(Librdkafka)) },
        [
            create(&[0, 1, 2], &[]),
            Produce(SUBJECT, vec![small(0)]),
            Flush,
            // The first batch is stored, but its request times out.
            Pause(1, 900),
            Fill(0, LITTLE_ROOM),
            Produce(SUBJECT, vec![small(1), large(2), small(3)]),
            Sleep(1_200),
        ],
    );
}

#[test]
fn a_leader_with_a_full_disk_hands_over_its_partition() {
    let first_write = Produce(PLAIN, vec![small(0)]);
    let topic = create(&[0, 1, 2], &[("min.insync.replicas", "2")]);
    check(setup(Plain), [topic, first_write, Flush, Fill(0, LITTLE_ROOM), ExpectWritable(TOPIC)]);
}

#[test]
fn a_broker_that_cannot_append_metadata_does_not_keep_leadership() {
    let topic = create(&[0, 1, 2], &[]);
    let first_write = Produce(PLAIN, vec![small(0)]);
    check(setup(Plain), [topic, first_write, Flush, Fill(1, 0), Stop(0), ExpectWritable(TOPIC)]);
}

#[test]
fn a_topic_deletion_reaches_a_broker_with_a_full_disk() {
    check(
        Setup { reserve_bytes: 65_536, ..setup(Plain) },
        [
            create(&[0, 1, 2], &[]),
            Produce(PLAIN, vec![large(0)]),
            Flush,
            // A broker allocates its reserve within a second.
            Sleep(1_100),
            Fill(0, 0),
            admin(Admin::Delete),
            ExpectRemoved(TOPIC),
        ],
    );
}

#[test]
fn a_new_replica_keeps_its_records_after_compaction_gaps() {
    check(
        setup(Plain),
        [
            create(&[0], &[SMALL_SEGMENTS, COMPACT, EAGER_CLEANER]),
            Produce(PLAIN, (1..6).flat_map(|key| [large(key), large(0)]).collect()),
            Flush,
            Sleep(500),
            admin(Admin::Alter(settings(&[("cleanup.policy", "delete")]))),
            admin(Admin::Reassign(vec![1])),
            Produce(PLAIN, vec![small(9)]),
            Flush,
            Crash(1, Kill),
        ],
    );
}

/// The leader deletes records that only it has, and returns after an unclean election.
fn check_deletion_of_divergent_records(below: i64, end_of_leader: Step) {
    let excuses = check(
        setup(Plain),
        [
            create(&[0, 1], &[]),
            Produce(PLAIN, vec![small(0); 3]),
            Flush,
            Stop(1),
            Produce(PLAIN, vec![small(1); 10]),
            Flush,
            admin(Admin::DeleteRecords(below)),
            Sleep(50),
            end_of_leader,
            AwaitIsr(TOPIC, Vec::new()),
            Start(1),
            admin(Admin::ElectUnclean),
            Produce(PLAIN, vec![small(2); 20]),
            Flush,
            Start(0),
            admin(Admin::Reassign(vec![0, 1])),
        ],
    );
    assert_eq!(excuses.uses(Excuse::UncleanElection), 10, "{excuses}");
}

#[test]
fn truncation_below_the_log_start_lowers_it() {
    check_deletion_of_divergent_records(10, Stop(0));
}

#[test]
fn records_that_a_kill_undeletes_are_checked_for_divergence() {
    check_deletion_of_divergent_records(13, Crash(0, Kill));
}

#[test]
fn a_diverged_follower_restarts_if_the_leaders_log_starts_within_a_batch() {
    check(
        setup(LeaderOnly),
        [
            create(&[0, 1], &[]),
            Produce(PLAIN, vec![small(0)]),
            Flush,
            // The follower's pending fetch expires, and the next batches are on the leader only.
            Sleep(50),
            Pause(1, 700),
            Sleep(550),
            Produce(SUBJECT, vec![small(1); 3]),
            Flush,
            Crash(0, Kill),
            AwaitIsr(TOPIC, vec![1]),
            Produce(PLAIN, vec![Batch { records: 3, ..small(2) }]),
            Flush,
            admin(Admin::DeleteRecords(2)),
        ],
    );
}

#[test]
fn a_follower_lowers_its_high_watermark_after_a_failed_write() {
    check(
        setup(Idempotent(Java)),
        [
            create(&[0, 1], &[]),
            Produce(SUBJECT, vec![small(0)]),
            Flush,
            Stop(1),
            Produce(SUBJECT, vec![large(1); 5]),
            Flush,
            Fill(1, 3_000),
            Start(1),
            Sleep(1_000),
        ],
    );
}

#[test]
fn aborted_records_stay_hidden_after_a_kill_between_roll_and_sealing() {
    const AFTER_ROLL: [Trigger; 4] =
        [Trigger::Roll, Trigger::Checkpoint, Trigger::Checkpoint, Trigger::Checkpoint];
    let mut steps = vec![create(&[0], &[SMALL_SEGMENTS]), Produce(PLAIN, vec![large(0)])];
    for triggers in [2, 3, 4, 2, 3, 4] {
        let armed = TriggeredCrash { after: &AFTER_ROLL[..triggers], changes: 0, crash: Kill };
        steps.extend([Flush, Produce(SUBJECT, vec![small(1)]), Abort(SUBJECT), Flush, Sleep(50)]);
        steps.extend([
            Step::ArmCrash(0, armed),
            Produce(PLAIN, vec![large(0)]),
            AwaitCrashes,
            Heal,
        ]);
    }
    let settings = settings(&[(CHECKPOINT_INTERVAL, "1")]);
    check(Setup { settings, is_synced: true, ..setup(Transactional(Java)) }, steps);
}

#[test]
fn truncation_to_a_segment_boundary_does_not_reopen_a_transaction() {
    let mut setup = setup(Transactional(Java));
    setup.producers.push((TOPIC, LeaderOnly));
    setup.settings = settings(&[
        (CHECKPOINT_INTERVAL, "200"),
        ("broker.session.timeout.ms", "3000"),
        ("replica.lag.time.max.ms", "3000"),
    ]);
    let leader_only = SUBJECT + 1;
    let (expiry, roll) = (("delete.retention.ms", "0"), ("segment.ms", "100"));
    let mut steps = vec![create(&[0, 1], &[SMALL_SEGMENTS, COMPACT, EAGER_CLEANER, expiry])];
    // The transaction spans a roll, so the snapshot of the second segment has it as open.
    let medium = |key| Batch { value_bytes: Some(500), ..large(key) };
    steps.extend([Produce(SUBJECT, vec![small(0)]), Flush]);
    steps.extend([Produce(PLAIN, vec![medium(1), medium(2)]), Flush, Abort(SUBJECT), Flush]);
    // Compaction empties the marker, and merges the later segments into the second.
    steps.push(admin(Admin::Alter(settings(&[roll]))));
    for _ in 0..4 {
        steps.extend([Sleep(200), Produce(PLAIN, vec![small(3)]), Flush]);
    }
    // The follower's pending fetch expires, and the next batch is on the leader only.
    steps.extend([Pause(1, 1_500), Sleep(600), Produce(leader_only, vec![small(3)]), Sleep(700)]);
    steps.extend([Crash(0, Kill), AwaitIsr(TOPIC, vec![1]), Produce(PLAIN, vec![small(4)])]);
    steps.extend([Flush, Start(0), admin(Admin::Reassign(vec![0, 1]))]);
    check(setup, steps);
}

#[test]
fn a_small_fetch_lists_only_nearby_aborted_transactions() {
    let mut steps = vec![create(&[0], &[])];
    for _ in 0..40 {
        steps.extend([Produce(SUBJECT, vec![large(0)]), Abort(SUBJECT)]);
    }
    steps.extend([Flush, Stop(0)]);
    check(setup(Transactional(Java)), steps);
}

#[test]
fn a_timestamp_lookup_searches_a_segment_that_is_being_sealed() {
    let mut steps = vec![create(&[0], &[SMALL_SEGMENTS]), SlowSyncs(0, 100)];
    for key in 0..4 {
        steps.extend([Produce(PLAIN, vec![large(key)]), Flush, Sleep(20)]);
    }
    check(setup(Plain), steps);
}

#[test]
fn compaction_continues_after_a_kill_with_an_abort_below_the_log_start() {
    check(
        Setup { settings: settings(&[(CHECKPOINT_INTERVAL, "100")]), ..setup(Transactional(Java)) },
        [
            create(&[0], &[]),
            Produce(SUBJECT, vec![small(0)]),
            Abort(SUBJECT),
            Flush,
            Sleep(50),
            Produce(PLAIN, vec![small(1); 4]),
            Flush,
            admin(Admin::DeleteRecords(3)),
            Sleep(300),
            Crash(0, Kill),
        ],
    );
}

#[test]
fn an_abort_is_indexed_in_the_active_segment() {
    let steps = [create(&[0, 1], &[]), Produce(SUBJECT, vec![small(0)]), Abort(SUBJECT)];
    check(setup(Transactional(Java)), steps);
}

#[test]
fn a_follower_of_a_compacted_topic_has_no_hole_after_a_power_loss() {
    let mut steps = vec![create(&[0, 1], &[SMALL_SEGMENTS, COMPACT])];
    // Each roll waits for its sync, so that several segments are unsynced.
    for round in 0..6 {
        let batches = (0..5).map(|key| large(5 * round + key)).collect();
        steps.extend([SlowSyncs(1, 100), Produce(PLAIN, batches), Flush, Sleep(30)]);
        steps.extend([Crash(1, PowerLoss), AwaitIsr(TOPIC, vec![0]), Heal, Sleep(50)]);
    }
    check(setup(Plain), steps);
}

#[test]
fn a_coordinator_below_its_minimum_isr_rejects_a_write_at_once() {
    let settings = settings(&[("transaction.state.log.min.isr", "2")]);
    check(
        Setup { settings, ..setup(Transactional(Java)) },
        [create(&[0], &[]), Produce(PLAIN, vec![small(0)]), Flush, Step::ExpectPromptRejection],
    );
}

#[test]
fn a_retry_is_recognised_after_70_000_other_producers() {
    let first_write = Produce(PLAIN, vec![small(0)]);
    check(setup(Plain), [create(&[0], &[]), first_write, Step::ExpectDeduplication(70_000)]);
}

#[test]
fn a_retry_of_a_deleted_batch_is_recognised_after_a_kill() {
    for below in [1, 2] {
        let settings = settings(&[(CHECKPOINT_INTERVAL, "100")]);
        let excuses = check(
            Setup { settings, ..setup(Idempotent(Java)) },
            [
                create(&[0], &[]),
                Stall(SUBJECT, 4_000),
                Produce(SUBJECT, vec![small(0)]),
                Sleep(1_000),
                Produce(PLAIN, vec![small(1)]),
                Sleep(100),
                admin(Admin::DeleteRecords(below)),
                Sleep(300),
                Crash(0, Kill),
                Start(0),
                Flush,
            ],
        );
        assert_eq!(excuses.uses(Excuse::DeletedBatch), 0, "{excuses}");
    }
}

#[test]
fn a_replica_that_misses_a_compacted_marker_passes_the_other_checks() {
    let (expiry, roll) = (("delete.retention.ms", "0"), ("segment.ms", "100"));
    let mut steps = vec![create(&[0, 1], &[COMPACT, EAGER_CLEANER, expiry, roll])];
    steps.extend([Produce(SUBJECT, vec![small(0)]), Flush, Stop(1), Abort(SUBJECT), Flush]);
    for _ in 0..8 {
        steps.extend([Sleep(200), Produce(PLAIN, vec![small(1)]), Flush]);
    }
    let excuses = check(setup(Transactional(Java)), steps);
    assert!(excuses.uses(Excuse::MissedMarker) > 0, "{excuses}");
}

#[test]
fn a_replica_that_keeps_a_divergent_tail_passes_the_other_checks() {
    let excuses = check(
        setup(Transactional(Java)),
        [
            create(&[0, 1], &[]),
            Produce(PLAIN, vec![small(0)]),
            Flush,
            Stop(1),
            Produce(SUBJECT, vec![small(1); 6]),
            Flush,
            Stop(0),
            Start(1),
            admin(Admin::ElectUnclean),
            Abort(SUBJECT),
            Flush,
            Sleep(500),
            Produce(PLAIN, vec![small(2); 10]),
            Flush,
            admin(Admin::DeleteRecords(4)),
        ],
    );
    assert!(excuses.uses(Excuse::DivergentTail) > 0, "{excuses}");
}

/// Two partitions share each fetcher, and their syncs end at different times.
fn overlapping_syncs() -> (Setup, Vec<Step>) {
    let producers = vec![(0, Idempotent(Java)), (1, Idempotent(Java))];
    let create = |topic| Step::Admin(topic, Admin::Create(vec![0, 1, 2], Vec::new()));
    let mut steps = vec![create(0), create(1), SlowSyncs(1, 20), SlowSyncs(2, 150)];
    for key in 0..20 {
        steps.extend([Produce(usize::from(key % 2), vec![large(key)]), Sleep(7)]);
    }
    steps.push(Flush);
    steps.extend((0..3).map(|node| Crash(node, PowerLoss)));
    (Setup { producers, is_synced: true, ..Setup::default() }, steps)
}

#[test]
fn records_fetched_beside_a_sync_survive_a_power_loss_on_all_brokers() {
    let (setup, steps) = overlapping_syncs();
    check(setup, steps);
}

#[test]
fn an_acknowledgement_of_an_unsynced_record_is_found() {
    let (setup, steps) = overlapping_syncs();
    let options = Options { planted: Some(PlantedFault::SkipSync), ..Options::default() };
    let violation = run_script(setup, steps, options).outcome.unwrap_err().to_string();
    assert!(violation.starts_with("unsynced record"), "{violation}");
}
