//! `bench suite`: runs the rows of the benchmark pages, one cluster at a time, and renders them.

mod backlog;
mod capacity;
pub mod counts;
pub mod cpu;
mod election;
mod events;
mod goals;
mod groups;
mod java;
mod members;
mod metadata;
mod native;
mod normal;
mod object_store;
mod options;
mod origin;
mod page;
mod perf;
mod restart;
mod rows;
mod s3_sink;
mod scaling;
mod security;
mod session;
mod soak;
mod store;
mod sustained;
mod testbed;
mod tiered;
mod transactions;
mod volumes;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::{Duration, Instant};
use std::{fs, thread};

use harness::workspace_root;
use loadgen::number;

use self::goals::has_goal;
use self::java::Java;
use self::options::RunOptions;
use self::rows::{HEADLINES, Job, Order, QUESTIONS, ROWS, Row, SCALING_JOBS, SOAK, id, shown_jobs};
use self::session::Session;
use self::store::{Measurement, Store};
use self::testbed::Testbed;
use crate::machine::{machine, memory_bytes, pin_client, reserve_memory_beyond};
use crate::servers::Target;

const SMOKE_MEMORY_MB: u32 = 1_000;

/// Options of `bench suite`.
#[derive(Debug, clap::Parser)]
pub struct Options {
    /// Run only these rows, `questions` (docs/benchmarks.md), `headlines` (the README's table),
    /// `goals`, `volumes`, `scaling` or `soak`. The last two run only if they are named.
    #[arg(long, value_delimiter = ',', value_name = "NAME")]
    only: Vec<String>,
    /// Servers to measure. The others keep their stored results.
    #[arg(long, value_delimiter = ',', default_value = "bare,corelane,kafka")]
    #[arg(value_parser = ["bare", "corelane", "kafka"])]
    targets: Vec<String>,
    /// Skip what has a successful stored result.
    #[arg(long)]
    missing: bool,
    /// Skip what has a successful stored result for this commit, build and machine.
    #[arg(long, conflicts_with = "missing")]
    resume: bool,
    /// Length of the soak.
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u32).range(2..=1_440))]
    soak_minutes: u32,
    /// Size the sustained runs for this much memory [default: the machine's].
    #[arg(long, value_name = "MB", value_parser = clap::value_parser!(u32).range(1..))]
    memory: Option<u32>,
    /// Take the memory beyond --memory away from the servers and the page cache.
    #[arg(long, requires = "memory")]
    reserve_memory: bool,
    /// End a warm-up after this time even if the CPU per round is still falling.
    #[arg(long, default_value_t = 300, value_name = "SECONDS")]
    warmup_max: u64,
    /// Only write the pages from the stored results.
    #[arg(long)]
    render: bool,
    /// Where the pages and results go [default: docs, or target/bench-smoke with --smoke].
    #[arg(long, value_name = "DIR")]
    output: Option<PathBuf>,
    #[command(flatten)]
    run: RunOptions,
}

impl Options {
    /// Whether `stored` makes a new measurement with the commit and machine of `origin` needless.
    fn keeps(&self, stored: &Measurement, origin: &Measurement) -> bool {
        let is_current = (&stored.commit, &stored.machine) == (&origin.commit, &origin.machine)
            && !origin.commit.starts_with(origin::UNKNOWN);
        stored.value.is_some() && (self.missing || (self.resume && is_current))
    }

    /// The machine, and the memory if the options change it.
    fn machine(&self) -> String {
        let sized = if self.reserve_memory { "" } else { "sustained runs sized for only " };
        machine() + &self.memory.map(|it| format!(", {sized}{it} MB of memory")).unwrap_or_default()
    }
}

/// Measures, stores and prints each result, and keeps the pages current.
///
/// # Errors
/// An unknown row, unwritable output, or, at the end, a list of the measurements that failed.
pub fn run(options: &Options, print: &(dyn Fn(&str) + Sync)) -> Result<(), String> {
    if options.run.list {
        ROWS.iter().for_each(|row| print(&format!("{:22} {}", row.name, row.title)));
        return Ok(());
    }
    let default =
        workspace_root().join(if options.run.smoke { "target/bench-smoke" } else { "docs" });
    let output = options.output.clone().unwrap_or(default);
    let store = Store::open(output.join("benchmarks/results"))?;
    let mut jobs = if options.render { Vec::new() } else { plan(options)? };
    let is_own = |(_, setup): &Job| setup.target == Target::Corelane;
    let binary = jobs.iter().any(is_own).then(crate::servers::corelane_binary).transpose()?;
    let origin = origin::of_run(options.machine(), binary, options.run.build.as_deref());
    jobs.retain(|(load, setup)| {
        !options.keeps(&store.get(load.name, setup.name).unwrap_or_default(), &origin)
    });
    let (jobs, mut passes) = (jobs.repeat(options.run.passes.into()), Passes::default());
    uring::raise_open_files_limit().map_err(|error| format!("raising a limit: {error}"))?;
    let logs = workspace_root().join("target/bench-logs");
    fs::create_dir_all(&logs).map_err(|error| format!("{}: {error}", logs.display()))?;
    let limit = options.memory.filter(|_| options.reserve_memory);
    let _reserve = limit.map(|it| reserve_memory_beyond(u64::from(it) * 1_000_000)).transpose()?;
    let mut runner = Runner { options, store: &store, print, logs, testbed: None, java: None };
    let (started, mut failed) = (Instant::now(), Vec::new());
    for (index, job @ (load, setup)) in jobs.iter().enumerate() {
        let name = format!("{} on {}", load.name, setup.name);
        print(&format!("[{} s, {}/{}] {name}", started.elapsed().as_secs(), index + 1, jobs.len()));
        let Measurement { machine, commit, run, .. } = origin.clone();
        let result = Measurement { machine, commit, run, ..runner.run(*job) };
        print(&format!("    result: {} {}", number(result.figure(load.column)), load.unit));
        failed.extend(result.value.is_none().then_some(name));
        store.put(load.name, setup.name, &passes.median_with(*job, result))?;
        page::publish(&output, &store)?;
        let uses = |row: &Row, job: &Job| row.jobs().any(|own| id(&own) == id(job));
        let mut complete = ROWS.to_vec();
        complete.retain(|row| uses(row, job) && !jobs[index + 1..].iter().any(|it| uses(row, it)));
        if !complete.is_empty() {
            print(&page::result_table(&store, &complete));
        }
    }
    page::publish(&output, &store)?;
    print(&page::goal_table(&store));
    print(&format!("Wrote the pages in {}", output.display()));
    if failed.is_empty() { Ok(()) } else { Err(format!("failed: {}", failed.join(", "))) }
}

/// The chosen jobs, each once and grouped by setup.
fn plan(options: &Options) -> Result<Vec<Job>, String> {
    let rows = ROWS.iter().map(|row| (row.name, row.jobs().collect()));
    let tables = [
        ("questions", shown_jobs(QUESTIONS)),
        ("headlines", shown_jobs(HEADLINES)),
        ("goals", ROWS.iter().filter(|row| has_goal(row)).flat_map(Row::jobs).collect()),
        ("volumes", ROWS.iter().flat_map(Row::jobs).filter(|it| it.1.has_volumes).collect()),
        ("scaling", SCALING_JOBS.to_vec()),
        ("soak", vec![SOAK]),
    ];
    let mut groups: Vec<_> = rows.chain(tables).collect();
    let names: Vec<_> = groups.iter().map(|(name, _)| *name).collect();
    if let Some(unknown) = options.only.iter().find(|name| !names.contains(&name.as_str())) {
        return Err(format!("no row is named {unknown:?}; there are {}", names.join(", ")));
    }
    groups.retain(|(name, _)| {
        let by_default = options.only.is_empty() && !["scaling", "soak"].contains(name);
        by_default || options.only.iter().any(|only| only == name)
    });
    let mut jobs: Vec<Job> = groups.into_iter().flat_map(|(_, jobs)| jobs).collect();
    let mut seen = BTreeSet::new();
    jobs.retain(|job| seen.insert(id(job)));
    jobs.retain(|(_, setup)| options.targets.contains(&setup.target.name().to_lowercase()));
    // Kafka runs first: other loads need its peaks, and it warms up the client JVM.
    let setups: Vec<_> = jobs.iter().map(|(_, setup)| setup.name).collect();
    jobs.sort_by_key(|(load, setup)| {
        let first_use = setups.iter().position(|name| *name == setup.name);
        (setup.target != Target::Kafka, first_use, load.order)
    });
    Ok(jobs)
}

/// The results of this run, by job.
#[derive(Default)]
struct Passes(BTreeMap<(&'static str, &'static str), Vec<Measurement>>);

impl Passes {
    /// Adds a result. Returns the job's median result, or one that has failed.
    fn median_with(&mut self, job: Job, result: Measurement) -> Measurement {
        let results = self.0.entry(id(&job)).or_default();
        results.push(result);
        Measurement::median_of(results)
    }
}

/// Keeps a cluster and the client JVM from one job to the next.
struct Runner<'a> {
    options: &'a Options,
    store: &'a Store,
    print: &'a (dyn Fn(&str) + Sync),
    logs: PathBuf,
    testbed: Option<Testbed>,
    java: Option<Java>,
}

impl Runner<'_> {
    fn run(&mut self, job @ (load, setup): Job) -> Measurement {
        // A thread of its own confines the client's pinning to this job.
        let result = thread::scope(|scope| scope.spawn(|| self.measure(job)).join());
        let error = match result.unwrap_or_else(|_| Err("the benchmark panicked".to_owned())) {
            Ok(result) => {
                self.testbed.take_if(|_| load.order == Order::Last);
                return result;
            }
            Err(error) => error,
        };
        let kept = self.logs.join(format!("{}.{}", load.name, setup.name));
        // Any of the logs may not exist yet.
        let _ = fs::create_dir_all(&kept);
        let _ = fs::copy(self.logs.join("client.log"), kept.join("client.log"));
        for node in self.testbed.iter().flat_map(|testbed| &testbed.nodes) {
            let _ = fs::copy(node.log_file(), kept.join(format!("node-{}.log", node.id)));
        }
        (self.testbed, self.java) = (None, None);
        (self.print)(&format!("    failed: {error}\n    logs: {}", kept.display()));
        let note = format!("Failed: {}", error.lines().next().unwrap_or_default());
        Measurement { note, ..Measurement::default() }
    }

    fn measure(&mut self, (load, setup): Job) -> Result<Measurement, String> {
        let running = self.testbed.take().filter(|testbed| testbed.setup.name == setup.name);
        let testbed =
            running.map_or_else(|| Testbed::start(setup, &self.options.run.directory, None), Ok)?;
        let testbed = self.testbed.insert(testbed);
        if setup.pinned && !pin_client() {
            return Err("a pinned setup needs two cores".to_owned());
        }
        testbed.await_brokers()?;
        let megabytes = self.options.memory.or(self.options.run.smoke.then_some(SMOKE_MEMORY_MB));
        let memory_bytes =
            megabytes.map_or_else(memory_bytes, |it| Ok(u64::from(it) * 1_000_000))?;
        let result = (load.run)(&mut Session {
            testbed,
            store: self.store,
            java: &mut self.java,
            java_log: &self.logs.join("client.log"),
            smoke: self.options.run.smoke,
            warmup_max: Duration::from_secs(self.options.warmup_max),
            soak_minutes: self.options.soak_minutes,
            memory_bytes,
            print: self.print,
        });
        let result = testbed.check_alive().and(result)?;
        Ok(Measurement {
            still_warming: result.still_warming || testbed.is_still_warming,
            ..result
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    fn planned(line: &str) -> Result<Vec<(&'static str, &'static str)>, String> {
        Ok(plan(&Options::parse_from(line.split(' ')))?.iter().map(id).collect())
    }

    #[test]
    fn a_row_brings_its_baseline_and_prerequisite() {
        let expected = [
            ("sustained-peak", "kafka-retention"),
            ("sustained-latency", "kafka-retention"),
            ("sustained-latency", "corelane-retention"),
        ];
        let line = "suite --only sustained-latency";
        assert_eq!(planned(line).unwrap(), expected);
        assert_eq!(planned(&format!("{line} --targets corelane")).unwrap(), expected[2..]);
        let loads = planned("suite --only cold-replay").unwrap().into_iter().map(|(load, _)| load);
        let expected = ["sustained-peak", "sustained-latency", "cold-replay"];
        assert_eq!(Vec::from_iter(loads), expected);
        assert!(planned("suite --only rf3").unwrap_err().contains("there are sustained-peak, "));
    }

    #[test]
    fn the_headlines_and_the_questions_run_only_what_they_show_or_need() {
        let headlines = planned("suite --only headlines").unwrap();
        let loads = ["sustained-peak", "sustained-latency", "leader-killed"];
        assert_eq!(Vec::from_iter(headlines.iter().map(|(load, _)| *load)), loads.repeat(2));
        let questions = planned("suite --only questions").unwrap();
        assert!(headlines.iter().all(|job| questions.contains(job)));
        assert!(questions.iter().all(|(_, setup)| *setup != "bare"));
        let sustained = questions.iter().filter(|(_, setup)| *setup == "corelane-retention");
        assert_eq!(
            Vec::from_iter(sustained.map(|(load, _)| *load)).join(" "),
            "sustained-peak sustained-latency cold-replay"
        );
    }

    #[test]
    fn one_run_measures_every_goal() {
        let jobs = planned("suite --only goals").unwrap();
        for goal in goals::GOALS {
            let mut needed = Row::by_name(goal.row).jobs();
            assert!(needed.all(|job| jobs.contains(&id(&job))), "{}", goal.row);
        }
        assert!(jobs.iter().all(|(load, _)| *load != "metadata"));
    }

    #[test]
    fn a_resumed_run_keeps_only_successful_results_of_the_same_binary_and_machine() {
        let result = |value, commit: &str, machine: &str| Measurement {
            value,
            commit: commit.to_owned(),
            machine: machine.to_owned(),
            ..Measurement::default()
        };
        let stored = [
            result(Some(1.0), "a+release", "M"),
            result(Some(1.0), "b+release", "M"),
            result(Some(1.0), "a+release", "N"),
            result(None, "a+release", "M"),
        ];
        for (line, expected) in [
            ("suite", [false; 4]),
            ("suite --resume", [true, false, false, false]),
            ("suite --missing", [true, true, true, false]),
        ] {
            let options = Options::parse_from(line.split(' '));
            assert_eq!(
                stored.each_ref().map(|it| options.keeps(it, &stored[0])),
                expected,
                "{line}"
            );
        }
    }

    #[test]
    fn a_binary_without_a_commit_is_never_resumed() {
        let stored = Measurement { commit: "unknown+release".to_owned(), ..Measurement::of(1.0) };
        assert!(!Options::parse_from(["suite", "--resume"]).keeps(&stored, &stored));
    }

    #[test]
    fn the_median_of_the_passes_is_kept_unless_one_has_failed() {
        let mut passes = Passes::default();
        let mut add =
            |value| passes.median_with(SOAK, Measurement { value, ..Measurement::default() }).value;
        let kept = [Some(9.0), Some(1.0), Some(4.0), None].map(&mut add);
        assert_eq!(kept, [Some(9.0), Some(9.0), Some(4.0), None]);
    }

    #[test]
    fn each_setup_runs_in_one_piece_and_the_soak_only_on_request() {
        let jobs = planned("suite").unwrap();
        let setups: BTreeSet<_> = jobs.iter().map(|(_, setup)| setup).collect();
        assert_eq!(jobs.chunk_by(|left, right| left.1 == right.1).count(), setups.len());
        assert!(!jobs.contains(&id(&SOAK)));
        assert_eq!(planned("suite --only soak").unwrap(), [id(&SOAK)]);
    }
}
