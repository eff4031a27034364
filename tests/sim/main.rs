//! The simulator on the command line: `cargo xtask sim --seed N`, `--seeds A..B`.
#![allow(clippy::print_stdout, reason = "this is a command-line tool")]

use std::ops::Range;
use std::process::ExitCode;

use clap::{Parser, ValueEnum};
use sim::boundaries::{CrashCase, changes, crash_at, points};
use sim::cluster::{self, Damage, Focus};
use sim::history::Counts;
use sim::planted_faults::PlantedFault;
use sim::runner::{Options, Report};
use sim::scenario::Scenario;
use sim::{compaction, openings, single};
use sim_driver::{CrashPoint, Moment, Survivors};

/// The default of `--trace`.
const TAIL_LINES: usize = 60;

/// Runs complete nodes in a deterministic simulation, one run per seed.
#[derive(Debug, Parser)]
#[command(name = "sim")]
struct Arguments {
    /// Run this seed, twice, and compare the two runs.
    #[arg(long, conflicts_with = "seeds")]
    seed: Option<u64>,
    /// Run the seeds from A to B, excluding B.
    #[arg(long, value_name = "A..B", value_parser = parse_range, default_value = "0..100")]
    seeds: Range<u64>,
    /// Plant a bug in the driver or in the broker's responses, and expect a violation.
    #[arg(long)]
    plant: Option<PlantedFault>,
    /// Crash a node at every disk change of several short cases.
    #[arg(long, group = "workload", conflicts_with = "plant")]
    boundaries: bool,
    /// With --boundaries, run only these cases [default: all].
    #[arg(long, alias = "course", value_delimiter = ',', requires = "boundaries")]
    case: Vec<CrashCase>,
    /// Run clusters of several nodes.
    #[arg(long, group = "workload")]
    cluster: bool,
    /// Run clusters with transactional applications.
    #[arg(long, group = "workload")]
    transactions: bool,
    /// Run clusters with consumer, streams and share groups.
    #[arg(long, group = "workload")]
    groups: bool,
    /// Run clusters with retention, compaction, moves, unclean elections and full disks.
    #[arg(long, group = "workload")]
    storage: bool,
    /// Run the storage workload with flush.messages=1, and with journals even for single logs.
    #[arg(long, group = "workload")]
    journal: bool,
    /// Run the storage workload with tiered topics and a faulty object store.
    #[arg(long, group = "workload")]
    tiering: bool,
    /// Run clusters that must compact every dirty log while segments are deleted.
    #[arg(long, group = "workload")]
    compaction: bool,
    /// Run clusters whose topics change while logs are queued or recovering.
    #[arg(long, group = "workload")]
    openings: bool,
    /// Run clusters that balance themselves while brokers come and go.
    #[arg(long, group = "workload")]
    balance: bool,
    /// Run clusters whose nodes all ask for a safe stop at once.
    #[arg(long, group = "workload")]
    restarts: bool,
    /// Run clusters with bad disks, wrong clocks and brokers that return from a backup.
    #[arg(long, group = "workload")]
    damage: bool,
    /// Run healthy clusters with crowds of lagging consumers, all of which must be served.
    #[arg(long, group = "workload")]
    crowds: bool,
    /// Run clusters in which one broker is sick, with a bound on each write's wait.
    #[arg(long, group = "workload")]
    degraded: bool,
    /// Run the same clusters under loads and distances that must not cause a demotion.
    #[arg(long, group = "workload")]
    healthy: bool,
    /// Run each schedule of several faults twice, with demotions and with reports only.
    #[arg(long, group = "workload")]
    paired: bool,
    /// With --damage, run only the seeds with these kinds [default: all].
    #[arg(long, value_delimiter = ',', requires = "damage", conflicts_with = "seed")]
    kind: Vec<Damage>,
    /// Run only the cluster seeds with this focus.
    #[arg(long, requires = "cluster", conflicts_with = "seed")]
    focus: Option<Focus>,
    /// Print one line for each failing seed and continue.
    #[arg(long, conflicts_with_all = ["boundaries", "plant"])]
    keep_going: bool,
    /// Print what the nodes log at INFO and above.
    #[arg(long)]
    log: bool,
    /// How many trace lines to show for a failed run.
    #[arg(long, value_name = "LINES", default_value_t = TAIL_LINES)]
    trace: usize,
}

impl Arguments {
    fn selects(&self, seed: u64) -> bool {
        self.focus.is_none_or(|focus| focus == Focus::of(seed))
            && (self.kind.is_empty() || self.kind.contains(&Damage::of(seed)))
    }

    /// `None` for a single node, `--compaction` and `--openings`.
    fn cluster_focus(&self, seed: u64) -> Option<Focus> {
        if self.transactions {
            Some(Focus::Transactions)
        } else if self.groups {
            Some(Focus::Groups)
        } else if self.storage {
            Some(Focus::Storage)
        } else if self.journal {
            Some(Focus::Journal)
        } else if self.balance {
            Some(Focus::Balance)
        } else if self.restarts {
            Some(Focus::Restarts)
        } else if self.damage {
            Some(Focus::Damage)
        } else if self.crowds {
            Some(Focus::Crowds)
        } else if self.degraded {
            Some(Focus::Degraded)
        } else if self.healthy {
            Some(Focus::Healthy)
        } else if self.paired {
            Some(Focus::Paired)
        } else if self.tiering {
            Some(Focus::Tiering)
        } else {
            self.cluster.then(|| Focus::of(seed))
        }
    }
}

fn parse_range(text: &str) -> Result<Range<u64>, String> {
    let parse = || {
        let (from, to) = text.split_once("..")?;
        Some(from.parse().ok()?..to.parse().ok()?)
    };
    parse().ok_or_else(|| format!("'{text}' is not a range of seeds like 0..1000"))
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    if arguments.log {
        tracing_subscriber::fmt().without_time().with_ansi(false).init();
    }
    if arguments.boundaries {
        return run_boundaries(&arguments);
    }
    let plant = &arguments.plant;
    let seeds = match arguments.seed {
        Some(seed) => seed..seed + 1,
        None => arguments.seeds.clone(),
    };
    let mut total = Counts::default();
    let (mut runs, mut failures) = (0, 0);
    // With a line kept, the hash also covers the text of every event.
    let lines = usize::from(arguments.seed.is_some());
    for seed in seeds.clone().filter(|seed| arguments.selects(*seed)) {
        runs += 1;
        let report = run_seed(seed, &arguments, lines);
        match report.outcome {
            Ok(counts) => total.add(counts),
            Err(violation) if arguments.keep_going => {
                failures += 1;
                println!("seed {seed}: {violation}");
            }
            Err(_) if plant.is_some() => {
                show(seed, &arguments);
                println!("the planted fault was found");
                return ExitCode::SUCCESS;
            }
            Err(_) => {
                show(seed, &arguments);
                return ExitCode::FAILURE;
            }
        }
        if arguments.seed.is_some() && run_seed(seed, &arguments, lines).hash != report.hash {
            println!("seed {seed}: nondeterministic, two runs have different traces");
            return ExitCode::FAILURE;
        }
        if arguments.seed.is_some() {
            println!("seed {seed}: trace {:016x}, the same twice", report.hash);
        }
    }
    if arguments.storage || arguments.journal || arguments.tiering || arguments.damage {
        println!("{}", total.excuses);
    }
    if failures > 0 {
        println!("seeds {}..{}: {failures} of {runs} failed", seeds.start, seeds.end);
        return ExitCode::FAILURE;
    }
    if arguments.damage {
        println!("{} repairs interrupted", total.repairs_interrupted);
    }
    if arguments.tiering {
        let Counts { store, disks_replaced, objects_orphaned, .. } = total;
        println!("{store:?}, {disks_replaced} disks replaced, {objects_orphaned} objects orphaned");
    }
    if arguments.storage || arguments.journal {
        println!("{} writes of journal replays restored lost bytes", total.restored_writes);
        let (Ok(summary) | Err(summary)) = &total.event_pairs.check(runs);
        println!("{summary}");
        if total.event_pairs.check(runs).is_err() {
            return ExitCode::FAILURE;
        }
    }
    println!("seeds {}..{}: nothing found; {total}", seeds.start, seeds.end);
    if plant.is_some() { ExitCode::FAILURE } else { ExitCode::SUCCESS }
}

/// Runs every crash point of every case. After the first seed, only randomized points repeat.
fn run_boundaries(arguments: &Arguments) -> ExitCode {
    let cases =
        if arguments.case.is_empty() { CrashCase::value_variants() } else { &arguments.case };
    for &case in cases {
        let (mut all_changes, mut crashes) = (0, 0);
        for seed in arguments.seeds.clone() {
            let options = Options { seed, ..Options::default() };
            let changes = match changes(Scenario::node, case, options) {
                Ok(changes) => changes,
                Err(violation) => {
                    println!("{case:?}, seed {seed}, without a crash: {violation}");
                    return ExitCode::FAILURE;
                }
            };
            let is_first = seed == arguments.seeds.start;
            let mut points = points(&changes, true);
            points.retain(|point| {
                is_first || point.survivors == Survivors::Random || point.moment == Moment::During
            });
            (all_changes, crashes) = (all_changes + changes.len(), crashes + points.len());
            for point in points {
                if !survives(case, point, options, arguments.trace) {
                    return ExitCode::FAILURE;
                }
            }
        }
        println!("{case:?}: {crashes} crashes at {all_changes} changes, nothing found");
    }
    ExitCode::SUCCESS
}

/// Runs one crash point, and prints the trace if it violates a rule.
fn survives(case: CrashCase, point: CrashPoint, options: Options, trace: usize) -> bool {
    let Err(violation) = crash_at(Scenario::node, case, point, options).outcome else {
        return true;
    };
    let options = Options { trace_lines: trace.max(1), ..options };
    for line in crash_at(Scenario::node, case, point, options).lines {
        println!("{line}");
    }
    println!("{case:?}, seed {}, {point:?}: {violation}", options.seed);
    false
}

fn run_seed(seed: u64, arguments: &Arguments, trace_lines: usize) -> Report {
    let options = Options { seed, planted: arguments.plant, trace_lines };
    match arguments.cluster_focus(seed) {
        Some(focus) => cluster::run_with(focus, options),
        None if arguments.compaction => compaction::run(options),
        None if arguments.openings => openings::run(options),
        None => single::run(Scenario::node, options),
    }
}

/// Reruns a failed seed, and prints its trace and the command that replays it.
fn show(seed: u64, arguments: &Arguments) {
    let report = run_seed(seed, arguments, arguments.trace.max(1));
    for line in &report.lines {
        println!("{line}");
    }
    if let Some(focus) = arguments.cluster_focus(seed) {
        println!("{}", cluster::describe(focus, seed));
    } else if arguments.compaction {
        println!("{}", compaction::describe(seed));
    } else if arguments.openings {
        println!("{}", openings::describe(seed));
    }
    match report.outcome {
        Ok(_) => println!("seed {seed}: nondeterministic, the rerun passed"),
        Err(violation) => println!("seed {seed}: {violation}"),
    }
    let plant = arguments.plant.and_then(|fault| fault.to_possible_value());
    let plant = plant.map(|value| format!(" --plant {}", value.get_name())).unwrap_or_default();
    let cluster = match arguments.cluster_focus(seed) {
        Some(Focus::Transactions) => " --transactions",
        Some(Focus::Groups) => " --groups",
        Some(Focus::Storage) => " --storage",
        Some(Focus::Journal) => " --journal",
        Some(Focus::Tiering) => " --tiering",
        Some(Focus::Balance) => " --balance",
        Some(Focus::Restarts) => " --restarts",
        Some(Focus::Damage) => " --damage",
        Some(Focus::Crowds) => " --crowds",
        Some(Focus::Degraded) => " --degraded",
        Some(Focus::Healthy) => " --healthy",
        Some(Focus::Paired) => " --paired",
        Some(_) => " --cluster",
        None if arguments.compaction => " --compaction",
        None if arguments.openings => " --openings",
        None => "",
    };
    println!("replay it with: cargo xtask sim{cluster} --seed {seed}{plant} --trace 1000");
}
