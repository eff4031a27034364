//! The campaign `crowds`: many clients use one node in different ways at once. A seed draws their
//! numbers and requests. See `docs/contributing/campaigns.md`.

mod clients;
mod compaction;
mod groups;
mod readers;
mod report;
mod topics;
mod transactions;

use std::ops::{Range, RangeInclusive};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use admin_client::requests;
use base::Random;
use blackbox::responses::await_ok;
use blackbox::{Broker, CLUSTER_ID, Program, Target, allow_open_files, target};
use protocol::{FindCoordinatorRequest, InitProducerIdRequest};

use self::clients::{Observer, Stopped};
use self::report::Report;

/// The default `request.timeout.ms`, after which Kafka's clients give up.
const PATIENCE: Duration = Duration::from_secs(30);
/// The short form shares the CPUs with other tests, so only a hang may fail it.
const SHORT_FORM_PATIENCE: Duration = Duration::from_secs(90);
const OPEN_FILES: usize = 8_192;
/// The partitions of each coordinator's topic.
const COORDINATORS: usize = 4;

const SETTINGS: &[(&str, &str)] = &[
    ("auto.create.topics.enable", "false"),
    // A busy machine must not fence the broker or time out a commit.
    ("broker.session.timeout.ms", "600000"),
    ("offsets.commit.timeout.ms", "600000"),
    ("socket.listen.backlog.size", "2048"),
    ("log.initial.task.delay.ms", "0"),
    ("log.retention.check.interval.ms", "200"),
    ("log.segment.delete.delay.ms", "1000"),
    ("log.cleaner.backoff.ms", "100"),
    ("log.cleaner.dedupe.buffer.size", "8388608"),
    // At this rate a round on a small log outlasts several deletions of segments.
    ("log.cleaner.io.max.bytes.per.second", "4194304"),
];

type Workload = fn(&Observer, &mut Random) -> Result<(), Stopped>;

/// These run at the same time, while the polls of [`readers::poll_idly`] wait.
const WORKLOADS: [(&str, Workload); 6] = [
    ("lagging readers", readers::lag),
    ("seeks", readers::seek),
    ("compaction", compaction::run),
    ("transactions", transactions::run),
    ("groups", groups::run),
    ("topics", topics::run),
];

/// Runs all seeds on one Kafka node, and then each on a new Corelane node. Fails on any error code,
/// stall or backlog that only Corelane has.
pub(crate) fn compare_with_kafka(seeds: Range<u64>, log: fn(&str)) {
    let kafka = start(Target::Kafka, seeds.start);
    let references = Vec::from_iter(seeds.clone().map(|seed| run(&kafka, seed, PATIENCE, log)));
    drop(kafka);
    // Many codes depend on a race, so Kafka need not give them in the same seed.
    let mut codes = report::known_codes();
    codes.extend(references.iter().flat_map(Report::codes));
    let mut findings = Vec::new();
    for (seed, reference) in seeds.clone().zip(&references) {
        let report = run(&start(Target::Corelane, seed), seed, PATIENCE, log);
        for finding in report.findings(&codes, Some(reference)) {
            let line = format!("CORELANE_SEED={seed}: {finding}");
            log(&line);
            findings.push(line);
        }
    }
    assert!(findings.is_empty(), "only Corelane has these:\n{}", findings.join("\n"));
    log(&format!("seeds {seeds:?}: no error code, stall or backlog that only Corelane has"));
}

/// Runs one seed without Kafka. Everything must finish, with only the codes that Kafka is known to
/// give.
pub(crate) fn check_alone(seed: u64, log: fn(&str)) {
    let broker = start(target(), seed);
    let report = run(&broker, seed, SHORT_FORM_PATIENCE, log);
    let findings = report.findings(&report::known_codes(), None);
    assert!(findings.is_empty(), "CORELANE_SEED={seed}:\n{}", findings.join("\n"));
}

/// Starts a node, and waits until its coordinators have loaded.
fn start(program: Target, seed: u64) -> Broker {
    allow_open_files(OPEN_FILES);
    let shards = draw(&mut Random::new(seed).fork("shards"), 2..=4).to_string();
    let coordinators = COORDINATORS.to_string();
    let counts = [
        ("corelane.shards", &*shards),
        ("offsets.topic.num.partitions", &*coordinators),
        ("transaction.state.log.num.partitions", &*coordinators),
    ];
    let mut broker = Broker::prepare(&[SETTINGS, &counts].concat());
    broker.set_program(program);
    broker.format(&format!("--cluster-id {CLUSTER_ID}")).ok();
    broker.start_and_wait();
    broker.client().create_topic("first", 1, &[]);
    let client = &mut broker.connection();
    // Keys that differ only in a consecutive last digit hash to consecutive partitions.
    for key in (0..COORDINATORS).map(|number| format!("first-{number}")) {
        for key_type in [0, 1] {
            let key = key.as_str().into();
            await_ok(client, 3, &FindCoordinatorRequest { key, key_type, ..Default::default() });
        }
        await_ok(client, 7, &requests::offset_fetch(&key, "first", 0));
        await_ok(client, 5, &init_producer_id(&key));
    }
    broker
}

fn run(broker: &Broker, seed: u64, patience: Duration, log: fn(&str)) -> Report {
    let (since, random, (sender, receiver)) = (Instant::now(), Random::new(seed), mpsc::channel());
    let observer = |workload| Observer::new(broker, seed, workload, patience, sender.clone());
    let run_others = || {
        thread::scope(|scope| {
            for (name, workload) in WORKLOADS {
                let (observer, mut random) = (observer(name), random.fork(name));
                scope.spawn(move || observer.finish(workload(&observer, &mut random)));
            }
        });
    };
    let idle = observer("idle polls");
    idle.finish(readers::poll_idly(&idle, &mut random.fork("idle polls"), run_others));
    let report = Report::from_iter(receiver.try_iter());
    let program = if matches!(broker.program(), Program::Kafka(_)) { "Kafka" } else { "Corelane" };
    log(&format!("seed {seed} on {program} in {:.1?}\n{report}", since.elapsed()));
    report
}

/// Runs `count` clients on threads of their own. Each gets its number and its own random stream.
fn in_parallel(
    count: i32,
    random: &Random,
    client: impl Fn(i32, &mut Random) -> Result<(), Stopped> + Sync,
) -> Result<(), Stopped> {
    thread::scope(|scope| {
        let client = &client;
        let threads = Vec::from_iter((0..count).map(|number| {
            scope.spawn(move || client(number, &mut random.fork(&number.to_string())))
        }));
        threads.into_iter().try_for_each(|thread| thread.join().expect("a client's result"))
    })
}

fn draw(random: &mut Random, range: RangeInclusive<i32>) -> i32 {
    range.start() + random.below(u64::from(range.end().abs_diff(*range.start())) + 1) as i32
}

/// Draws `count` consecutive partitions out of `total`, wrapping around.
fn draw_partitions(random: &mut Random, count: i32, total: i32) -> Vec<i32> {
    let first = draw(random, 0..=total - 1);
    (first..first + count).map(|index| index % total).collect()
}

/// Spreads a client's requests over the run, so that the workloads overlap.
fn pause(random: &mut Random, ms_max: u64) {
    thread::sleep(Duration::from_millis(random.below(ms_max)));
}

fn init_producer_id(transactional_id: &str) -> InitProducerIdRequest {
    let transactional_id = Some(transactional_id.into());
    InitProducerIdRequest {
        transactional_id,
        transaction_timeout_ms: 600_000,
        ..Default::default()
    }
}
