//! What one request costs in instructions, allocations, system calls, wakeups and cache misses.
//!
//! `bench counts` prints these for any binary, and `bench suite` stores them.

mod budgets;
mod producer;
mod requests;
mod wide;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{env, fs, thread};

use clap::ValueEnum;
use harness::{Node, Process};
use loadgen::number;

pub(super) use self::requests::Request;
use super::session::Session;
use super::store::Measurement;
use super::testbed::{Setup, Testbed};
use crate::callgrind::{self, Totals};
use crate::cluster::MEMORY;
use crate::cluster::Roles::{Broker, Combined, Controller};
use crate::servers::Target;

pub(super) const COUNTED: Setup = Setup {
    name: "corelane-counted",
    target: Target::Corelane,
    nodes: &[Broker, Broker, Broker, Controller],
    settings: SETTINGS,
    pinned: false,
    secure: None,
    round_trip: None,
    has_volumes: false,
    tiering: None,
    counted_nodes: ROLES.len(),
    simulates_caches: false,
};
const WIDE: Setup = Setup {
    name: "corelane-counted-wide",
    settings: &[
        SETTINGS[0],
        SETTINGS[1],
        SETTINGS[3],
        SETTINGS[4],
        NO_CHECKPOINTS,
        NO_HEALTH_CHECKS,
        LONG_POLL,
    ],
    simulates_caches: true,
    ..COUNTED
};
/// Checkpoints and health checks count here, so that a periodic visit of every log shows.
const DEFAULTS: Setup = Setup {
    name: "corelane-counted-defaults",
    settings: &[SETTINGS[0], SETTINGS[1], SETTINGS[4]],
    ..WIDE
};
const SHARDED: Setup = Setup {
    name: "corelane-counted-sharded",
    nodes: &[Combined],
    settings: &[SETTINGS[0], ("corelane.shards", "64"), SETTINGS[3], SETTINGS[4], NO_CHECKPOINTS],
    counted_nodes: 1,
    ..WIDE
};
const SPREAD: Setup = Setup {
    name: "corelane-counted-spread",
    settings: &[
        SETTINGS[0],
        ("corelane.shards", "8"),
        ("corelane.shard.balancing.enable", "false"),
        SETTINGS[3],
        SETTINGS[4],
        NO_CHECKPOINTS,
        NO_HEALTH_CHECKS,
        LONG_POLL,
    ],
    counted_nodes: 1,
    ..WIDE
};
const SETTINGS: &[(&str, &str)] = &[
    ("corelane.io.backend", "epoll"),
    ("corelane.cores", "1"),
    ("offsets.topic.num.partitions", "1"),
    // Replaying no-op records would add a cost that grows with the duration of the run.
    ("metadata.max.idle.interval.ms", "0"),
    // Callgrind slows a node down many times over.
    ("broker.session.timeout.ms", "120000"),
];
/// A checkpoint lists every partition, so it would add a cost that grows with the run's duration.
const NO_CHECKPOINTS: (&str, &str) = ("replica.high.watermark.checkpoint.interval.ms", "600000");
/// So would the health checks, which visit the partitions twice a second.
const NO_HEALTH_CHECKS: (&str, &str) = ("corelane.demotion.mode", "off");
/// A follower's Fetch that times out between two requests would visit every partition once more.
const LONG_POLL: (&str, &str) = ("replica.fetch.wait.max.ms", "5000");
/// The roles of the first nodes, which run under Callgrind.
const ROLES: [&str; 2] = ["leader", "follower"];
const HEADING: &str = "| Request | Node | Instructions | Allocations | System calls | Wakeups |";
const WIDE_HEADING: &str =
    "| Partition of a request | Node | Instructions | Allocations | System calls | Cache misses |";
const RULE: &str = "|---|---|--:|--:|--:|--:|";
const MEASURES: [&str; 4] = ["instructions", "allocations", "syscalls", "wakeups"];
const WIDE_MEASURES: [&str; 4] = [MEASURES[0], MEASURES[1], MEASURES[2], "misses"];
const REQUESTS: u64 = 1_000;
const WARMUP_REQUESTS: u64 = 100;
/// Periodic work on every partition would disturb one round, so the lowest count is used.
const WIDE_ROUNDS: u64 = 3;
/// A wide Produce gets up to this many, until another confirms the lowest within the tolerance.
const WIDE_ROUNDS_MAX: usize = 12;
const TOLERANCE: f64 = 0.015;
/// After a second without appends, a node checks that a log's last page is cached. Under Valgrind
/// it cannot tell, and writes on a disk thread. So a round starts again after a longer pause.
const PAUSE_MAX: Duration = Duration::from_millis(850);
const STARTS_MAX: usize = 8;
/// The cost of timers is measured for this long, after the work that requests have left behind.
const IDLE_SAMPLE_TIME: Duration = Duration::from_secs(4);
const IDLE_SAMPLE_DELAY: Duration = Duration::from_secs(1);
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
const IDLE_POLL_INTERVAL: Duration = Duration::from_micros(100);

/// Counts per request by role and measure, such as `leader instructions`.
type Counts = BTreeMap<String, f64>;

/// The counts between two dumps.
struct Round {
    counts: Counts,
    time: Duration,
}

impl Round {
    /// Timers cost the more, the longer a round takes on this machine.
    fn without(mut self, idle: &Self) -> Self {
        let share = self.time.div_duration_f64(idle.time);
        for (name, count) in &mut self.counts {
            *count = (*count - idle.counts[name] * share).max(0.0);
        }
        self
    }
}

/// Options of `bench counts`.
#[derive(Debug, clap::Args)]
pub struct Options {
    /// The binary to count. It needs its symbols [default: CORELANE_BIN, or a `release` build].
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
    /// Count only these requests.
    #[arg(long, value_delimiter = ',', value_name = "REQUEST")]
    only: Vec<Request>,
    /// How many of each to count. It counts fewer of the wide ones.
    #[arg(long, default_value_t = REQUESTS, value_parser = clap::value_parser!(u64).range(1..))]
    requests: u64,
    /// Keep the profiles here, for `callgrind_annotate`.
    #[arg(long, value_name = "DIR")]
    keep: Option<PathBuf>,
    /// Subtract the cost of idling, and fail if a count exceeds its budget in this file.
    #[arg(long, value_name = "FILE")]
    budgets: Option<PathBuf>,
}

/// Counts the chosen requests and prints a Markdown table.
///
/// # Errors
/// Valgrind is missing, a request fails, or a budget is exceeded.
pub fn run(options: &Options, print: &dyn Fn(&str)) -> Result<(), String> {
    let budgets = options.budgets.as_deref().map(budgets::read).transpose()?.unwrap_or_default();
    // The write-back of a recent build could make the disk slow, which moves appends to threads.
    rustix::fs::sync();
    let mut chosen = Request::value_variants().to_vec();
    chosen.retain(|it| options.only.is_empty() || options.only.contains(it));
    let mut exceeded = Vec::new();
    for requests in chosen.chunk_by(|left, right| setup(*left).name == setup(*right).name) {
        let binary = options.binary.as_deref();
        // Hundreds of new logs can make a disk slow too.
        let directory = if requests[0].is_wide() { MEMORY.into() } else { env::temp_dir() };
        let mut testbed = Testbed::start(setup(requests[0]), &directory, binary)?;
        let started = testbed.await_brokers();
        started.map_err(|error| format!("{error}\n{}", testbed.nodes[0].log_tail()))?;
        let heading = if requests[0].is_wide() { WIDE_HEADING } else { HEADING };
        print(&format!("\n{heading}\n{RULE}"));
        for &request in requests {
            let (keep, is_net) = (options.keep.as_deref(), options.budgets.is_some());
            let counts = count(&mut testbed, request, options.requests, keep, is_net)?;
            for cells in role_cells(request, &counts) {
                print(&format!("| {request} | {cells} |"));
            }
            exceeded.extend(budgets::exceeded(&budgets, request, &counts));
        }
    }
    if exceeded.is_empty() { Ok(()) } else { Err(exceeded.join("\n")) }
}

/// The value is the leader's instructions.
pub(super) fn measure(session: &mut Session<'_>, request: Request) -> Result<Measurement, String> {
    let requests = session.count(REQUESTS);
    let counts = count(session.testbed, request, requests, None, false)?;
    let value = counts["leader instructions"];
    Ok(Measurement { table: vec![counts], ..Measurement::of(value) })
}

/// The cells under [`HEADING`], but the first, for each node that takes part in the request.
fn role_cells(request: Request, counts: &Counts) -> Vec<String> {
    let line = |role| {
        let cells =
            measures(request).map(|it| number(counts.get(&format!("{role} {it}")).copied()));
        format!("{role} | {}", cells.join(" | "))
    };
    request.roles().iter().map(line).collect()
}

fn setup(request: Request) -> Setup {
    match request {
        Request::ShardedFetch | Request::ShardedProduce => SHARDED,
        Request::SpreadProduce => SPREAD,
        Request::SmallBatches => DEFAULTS,
        _ if request.is_wide() => WIDE,
        _ => COUNTED,
    }
}

fn measures(request: Request) -> [&'static str; 4] {
    if request.is_wide() { WIDE_MEASURES } else { MEASURES }
}

fn count(
    testbed: &mut Testbed,
    request: Request,
    requests: u64,
    keep: Option<&Path>,
    is_net: bool,
) -> Result<Counts, String> {
    let mut send = request.prepare(testbed)?;
    let (weight, rounds_min) = (request.weight(), if request.is_wide() { WIDE_ROUNDS } else { 1 });
    let requests = requests.div_ceil(weight * rounds_min);
    (0..WARMUP_REQUESTS.div_ceil(weight)).try_for_each(|_| send())?;
    let nodes = &Vec::from_iter(testbed.nodes[..request.roles().len()].iter().map(|it| &**it));
    // These include the creation of a topic, so a count of zero means that it cannot be seen.
    for profile in callgrind::dump(nodes)? {
        if Totals::parse(&profile)?.allocations == 0 {
            return Err("found no calls into mimalloc: is the binary stripped?".to_owned());
        }
    }
    let mut rounds = Vec::new();
    while rounds.len() < rounds_min as usize
        || (request.must_not_pause() && needs_another(&rounds, request.roles()))
    {
        rounds.push(count_round(nodes, (request, &mut send), requests, keep)?);
    }
    if is_net {
        thread::sleep(IDLE_SAMPLE_DELAY);
        callgrind::dump(nodes)?;
        let wait = || {
            thread::sleep(IDLE_SAMPLE_TIME);
            Ok(())
        };
        let idle = count_during(nodes, request, wait, requests, None)?;
        rounds = rounds.into_iter().map(|round| round.without(&idle)).collect();
    }
    let lower = |left: Counts, right: Counts| {
        left.into_iter().map(|(name, count)| (name.clone(), count.min(right[&name]))).collect()
    };
    Ok(rounds.into_iter().map(|it| it.counts).reduce(lower).expect("there is a round"))
}

/// Whether all rounds of a wide request may have been disturbed.
fn needs_another(rounds: &[Round], roles: &[&str]) -> bool {
    let is_confirmed = |role: &&str| {
        let counts = rounds.iter().map(|it| it.counts[&format!("{role} instructions")]);
        let lowest = counts.clone().fold(f64::INFINITY, f64::min);
        counts.filter(|it| *it <= lowest * (1.0 + TOLERANCE)).count() > 1
    };
    rounds.len() < WIDE_ROUNDS_MAX && !roles.iter().all(is_confirmed)
}

fn count_round(
    nodes: &[&Node],
    (request, send): (Request, &mut impl FnMut() -> Result<(), String>),
    requests: u64,
    keep: Option<&Path>,
) -> Result<Round, String> {
    let mut send =
        |count: u64| (0..count).try_for_each(|_| send().and_then(|()| await_idle(nodes)));
    if request.must_not_pause() {
        for _ in 0..STARTS_MAX {
            // The first request ends the previous pause, and may be slow.
            send(1)?;
            let appended = Instant::now();
            send(1)?;
            callgrind::dump(nodes)?;
            if appended.elapsed() < PAUSE_MAX {
                break;
            }
        }
    }
    count_during(nodes, request, || send(requests), requests, keep)
}

/// The counts from the previous dump to the end of `work`, divided among `requests`.
fn count_during(
    nodes: &[&Node],
    request: Request,
    work: impl FnOnce() -> Result<(), String>,
    requests: u64,
    keep: Option<&Path>,
) -> Result<Round, String> {
    let (before, start) = (wakeups(nodes), Instant::now());
    work()?;
    let (after, time, mut counts) = (wakeups(nodes), start.elapsed(), Counts::new());
    for (index, (role, profile)) in ROLES.iter().zip(callgrind::dump(nodes)?).enumerate() {
        let Totals { instructions, allocations, system_calls, cache_misses } =
            Totals::parse(&profile)?;
        let last = cache_misses.unwrap_or(after[index].saturating_sub(before[index]));
        for (name, total) in
            measures(request).iter().zip([instructions, allocations, system_calls, last])
        {
            counts.insert(
                format!("{role} {name}"),
                total as f64 / requests as f64 / f64::from(request.partitions()),
            );
        }
        if let Some(directory) = keep {
            // `callgrind_annotate` takes a call from before the dump for its caller's own cost.
            let profile = profile.replace("\ncalls=0 ", "\ncalls=1 ");
            let path = directory.join(format!("{request}.{role}.callgrind"));
            let written = fs::create_dir_all(directory).and_then(|()| fs::write(&path, profile));
            written.map_err(|error| format!("{}: {error}", path.display()))?;
        }
    }
    Ok(Round { counts, time })
}

/// A request that finds a node still awake saves it a turn, and that would depend on timing.
fn await_idle(nodes: &[&Node]) -> Result<(), String> {
    harness::retry(IDLE_TIMEOUT, IDLE_POLL_INTERVAL, || {
        let is_busy = nodes.iter().flat_map(|node| &node.process).any(Process::is_busy);
        if is_busy { Err("a node stays busy without requests".to_owned()) } else { Ok(()) }
    })
}

fn wakeups(nodes: &[&Node]) -> Vec<u64> {
    nodes.iter().flat_map(|node| &node.process).map(Process::wakeups).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn round(instructions: f64, seconds: u64) -> Round {
        let counts = Counts::from([("leader instructions".to_owned(), instructions)]);
        Round { counts, time: Duration::from_secs(seconds) }
    }

    #[test]
    fn a_slower_round_has_the_same_count_without_the_cost_of_idling() {
        for (gross, seconds) in [(510.0, 1), (580.0, 8)] {
            assert_eq!(
                round(gross, seconds).without(&round(40.0, 4)).counts,
                round(500.0, 0).counts
            );
        }
    }

    #[test]
    fn rounds_are_added_until_the_lowest_count_repeats() {
        let rising = Vec::from_iter((1..=WIDE_ROUNDS_MAX).map(|it| it as f64));
        for (counts, expected) in [
            (&[100.0, 102.0][..], true),
            (&[101.0, 120.0, 100.0], false),
            (&[120.0, 120.0, 100.0], true),
            (&rising[1..], true),
            (&rising, false),
        ] {
            let rounds = Vec::from_iter(counts.iter().map(|it| round(*it, 1)));
            assert_eq!(needs_another(&rounds, &ROLES[..1]), expected, "{counts:?}");
        }
    }
}
