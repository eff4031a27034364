//! The `corelane bench` command: options, the sweep, progress and output files.

use std::fs::{self, File};
use std::io::{self, BufReader, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base::SortedSet;
use clap::{Args, Subcommand, value_parser};
use client::requests::new_topic;
use client::{ClientSettings, Cluster, Layout, connect_broker};

use crate::link::CLIENT_ID;
use crate::payload::unix_time;
use crate::report;
use crate::results::{Interval, Run, Target, number, significant};
use crate::software::broker_version;
use crate::step::run_step;
use crate::workload::{Acks, Rate, Workload, positive_seconds};

const DEFAULT_PARTITIONS: i32 = 12;
const DEFAULT_REPLICAS_MAX: usize = 3;
/// A longer step gets longer intervals.
const INTERVALS_MAX: f64 = 3_600.0;

/// Options of `corelane bench`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
#[command(allow_negative_numbers = true)]
pub struct Options {
    #[command(subcommand)]
    command: Option<Command>,
    /// Brokers of the cluster, separated by commas.
    #[arg(long, required = true, value_name = "HOST:PORT", value_delimiter = ',')]
    #[arg(value_parser = client::parse_address)]
    bootstrap_server: Vec<String>,
    /// Kafka client properties: security.protocol, ssl.*, sasl.* and client.id.
    #[arg(long, value_name = "FILE")]
    command_config: Option<PathBuf>,
    /// Records per second, or `max`. Several rates, separated by commas, make a sweep.
    #[arg(long, default_value = "1000", value_delimiter = ',')]
    rate: Vec<Rate>,
    /// Topic to write to; created if missing, and kept [default: a temporary topic].
    #[arg(long, value_name = "NAME")]
    topic: Option<String>,
    /// Partitions of a new topic [default: 12].
    #[arg(long, value_name = "COUNT", value_parser = value_parser!(i32).range(1..=10_000))]
    partitions: Option<i32>,
    /// Replicas of a new topic [default: 3, or all brokers if fewer].
    #[arg(long, value_name = "COUNT", value_parser = value_parser!(i16).range(1..))]
    replication_factor: Option<i16>,
    /// A config of a new topic (repeatable).
    #[arg(long, value_name = "KEY=VALUE", value_parser = pair)]
    topic_config: Vec<(String, String)>,
    /// Longest wait for a response, and for outstanding records at the end of a rate.
    #[arg(long, default_value_t = 30.0, value_name = "SECONDS", value_parser = positive_seconds)]
    timeout: f64,
    #[command(flatten)]
    workload: Workload,
    #[command(flatten)]
    output: Output,
}

#[derive(Debug, Args)]
#[command(next_help_heading = "Output")]
struct Output {
    /// Name of this run in reports [default: the bootstrap servers].
    #[arg(long, value_name = "TEXT")]
    label: Option<String>,
    /// Write the results as JSON.
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Write a self-contained HTML report.
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
    /// Write HdrHistogram percentile files (.hgrm) into this directory.
    #[arg(long, value_name = "DIR")]
    hdr: Option<PathBuf>,
    /// Print no progress.
    #[arg(long)]
    quiet: bool,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Writes the HTML report of one saved run, or compares two.
    Report {
        /// Files written by --json. The first is the baseline.
        #[arg(required = true, num_args = 1..=2, action = clap::ArgAction::Set)]
        #[arg(value_name = "JSON")]
        runs: Vec<PathBuf>,
        /// The report to write.
        #[arg(long, value_name = "FILE")]
        html: PathBuf,
    },
}

/// Runs the command. Results go to standard output and progress to standard error.
///
/// # Errors
/// A one-line message for the user. The rates that finished have been printed and saved.
pub fn run(options: &Options) -> Result<(), String> {
    let result = match &options.command {
        Some(Command::Report { runs, html }) => {
            let runs: Result<Vec<_>, _> = runs.iter().map(|path| read_run(path)).collect();
            runs.and_then(|runs| write(html, &report::html(&runs)))
        }
        None => benchmark(options),
    };
    result.map_err(|error| printable(&error))
}

fn benchmark(options: &Options) -> Result<(), String> {
    let rates = &options.rate;
    if let Some(index) = (0..rates.len()).find(|index| rates[..*index].contains(&rates[*index])) {
        return Err(format!("--rate lists {} twice", rates[index]));
    }
    if options.workload.idempotence && !matches!(options.workload.acks, Acks::All) {
        return Err("--idempotence needs --acks all".to_owned());
    }
    options.output.check_writable()?;
    let announce = || notify("Stopping. Interrupt again to quit without saving or cleaning up.");
    let stop =
        client::stop_on_signal(announce).map_err(|error| format!("handling signals: {error}"))?;
    // If this fails, the connection that exceeds the limit reports it.
    let _ = uring::raise_open_files_limit();
    let read_settings = |path| ClientSettings::from_file(path, notify);
    let settings = options.command_config.as_deref().map(read_settings).transpose()?;
    let settings =
        settings.unwrap_or_default().with_timeout(Duration::from_secs_f64(options.timeout));
    let mut cluster =
        Cluster::new(options.bootstrap_server.clone(), settings.with_default_client_id(CLIENT_ID));
    let temporary = || format!("corelane-bench-{}", unix_time().as_micros());
    let topic = options.topic.clone().unwrap_or_else(temporary);
    prepare_topic(options, &mut cluster, &topic)?;
    let result = sweep(options, &mut cluster, &topic, &stop).and_then(|run| {
        if !run.steps.is_empty() {
            print_table(&run);
            options.output.save(&run)?;
        }
        run.error.map_or(Ok(()), Err)
    });
    if options.topic.is_none()
        && let Err(error) = cluster.delete_topic(&topic)
    {
        notify(&format!("Warning: topic {topic} was not deleted: {error}"));
    }
    result
}

fn prepare_topic(options: &Options, cluster: &mut Cluster, topic: &str) -> Result<(), String> {
    let layout = cluster.layout(topic)?;
    let (partitions, replicas) = (layout.topic.partitions, layout.replication_factor as i16);
    if partitions == 0 {
        let partitions = options.partitions.unwrap_or(DEFAULT_PARTITIONS);
        let default = layout.brokers.len().clamp(1, DEFAULT_REPLICAS_MAX) as i16;
        let replicas = options.replication_factor.unwrap_or(default);
        let configs: Vec<_> = options.topic_config.iter().map(|it| (&*it.0, &*it.1)).collect();
        return Ok(cluster.create_topic(new_topic(topic, partitions, replicas, &configs))?);
    }
    if options.partitions.is_some_and(|wanted| wanted != partitions)
        || options.replication_factor.is_some_and(|wanted| wanted != replicas)
        || !options.topic_config.is_empty()
    {
        return Err(format!(
            "topic {topic:?} exists with {partitions} partitions and replication factor \
             {replicas}; --partitions, --replication-factor and --topic-config cannot change it"
        ));
    }
    Ok(())
}

fn sweep(
    options: &Options,
    cluster: &mut Cluster,
    topic: &str,
    stop: &AtomicBool,
) -> Result<Run, String> {
    let (layout, _) = cluster.await_leaders(topic)?;
    let (workload, output) = (&options.workload, &options.output);
    let versions = leader_versions(cluster, &layout)?;
    output.progress(&format!("Brokers: {versions}"));
    let target = Target {
        bootstrap_server: options.bootstrap_server.join(","),
        security_protocol: cluster.settings().protocol().to_owned(),
        brokers: layout.brokers.len(),
        broker_version: Some(versions),
        topic: topic.to_owned(),
        partitions: layout.topic.partitions,
        replication_factor: layout.replication_factor,
    };
    output.progress(&format!(
        "Topic {topic}: {} partitions, replication factor {}",
        target.partitions, target.replication_factor
    ));
    let interval = Duration::from_secs_f64((workload.duration / INTERVALS_MAX).ceil());
    let (started_unix_ms, mut steps) = (unix_time().as_millis() as u64, Vec::new());
    let result = options.rate.iter().try_for_each(|&rate| {
        let Workload { warmup, duration, .. } = workload;
        output.progress(&format!("Rate {rate}: {warmup} s of warm-up, then {duration} s"));
        let mut progress = |point: &Interval| output.progress(&progress_line(point));
        let step = run_step(cluster, topic, workload, rate, interval, stop, &mut progress)?;
        let complete = step.check_complete().map_err(|error| format!("at rate {rate}, {error}"));
        steps.push(step);
        if stop.load(Ordering::SeqCst) { Err("interrupted".to_owned()) } else { complete }
    });
    let label = output.label.as_ref().unwrap_or(&target.bootstrap_server).clone();
    let (workload, error) = (workload.clone(), result.err());
    Ok(Run { format: Run::FORMAT, label, started_unix_ms, target, workload, error, steps })
}

fn leader_versions(cluster: &Cluster, layout: &Layout) -> client::Result<String> {
    let mut versions = SortedSet::new();
    for (id, address) in layout.leading_brokers() {
        let mut connection = connect_broker(id, address, cluster.settings())?;
        versions.insert(broker_version(&connection.api_versions()?));
    }
    Ok(Vec::from_iter(versions).join("; "))
}

impl Output {
    /// Fails before the run instead of after it, and leaves existing files as they are.
    fn check_writable(&self) -> Result<(), String> {
        if self.json.is_some() && self.json == self.html {
            return Err("--json and --html name the same file".to_owned());
        }
        if let Some(directory) = &self.hdr {
            fs::create_dir_all(directory).map_err(|error| cannot("create", directory, error))?;
        }
        let histogram = self.hdr.as_ref().map(|directory| directory.join("produce-max.hgrm"));
        for path in [&self.json, &self.html, &histogram].into_iter().flatten() {
            let probe = match File::create_new(path) {
                Ok(_) => fs::remove_file(path),
                Err(_) => File::options().create(true).append(true).open(path).map(drop),
            };
            probe.map_err(|error| cannot("write", path, error))?;
        }
        Ok(())
    }

    fn save(&self, run: &Run) -> Result<(), String> {
        if let Some(path) = &self.json {
            write(path, &(serde_json::to_string(run).map_err(|error| error.to_string())? + "\n"))?;
        }
        if let Some(path) = &self.html {
            write(path, &report::html(std::slice::from_ref(run)))?;
        }
        for step in &run.steps {
            for (name, latency) in [("produce", &step.produce), ("end-to-end", &step.end_to_end)] {
                if let (Some(directory), Some(latency)) = (&self.hdr, latency) {
                    let path = directory.join(format!("{name}-{}.hgrm", step.target_rate));
                    write(&path, &latency.histogram.to_hgrm())?;
                }
            }
        }
        Ok(())
    }

    fn progress(&self, line: &str) {
        if !self.quiet {
            notify(line);
        }
    }
}

fn progress_line(point: &Interval) -> String {
    format!(
        "{:>5} s {:>10} records/s   p99: produce {:>6} ms, end-to-end {:>6} ms   {} errors",
        point.seconds,
        significant(point.records_per_second),
        number(point.produce_p99_ms),
        number(point.end_to_end_p99_ms),
        point.errors
    )
}

fn print_table(run: &Run) {
    let percentiles = "     p50     p99   p99.9     max";
    let mut text = format!(
        "{:28}{:>32}{:>32}\n     rate  records/s    MB/s{percentiles}{percentiles}\n",
        "", "produce latency, ms", "end-to-end latency, ms"
    );
    for step in &run.steps {
        let cells: Vec<_> = step.figures().into_iter().map(number).collect();
        let rest: String = cells[1..].iter().map(|cell| format!(" {cell:>7}")).collect();
        text += &format!("{:>9} {:>10}{rest}\n", step.target_rate, cells[0]);
    }
    for step in &run.steps {
        let line =
            |warning: String| format!("Rate {}: {}\n", step.target_rate, printable(&warning));
        text.extend(step.warnings().into_iter().map(line));
    }
    // A closed pipe must not lose the output files.
    let _ = io::stdout().write_all(text.as_bytes());
}

fn notify(line: &str) {
    let _ = writeln!(io::stderr(), "{}", printable(line));
}

/// Escapes control characters, which a broker's error message may contain.
fn printable(text: &str) -> String {
    let escape = |c: char| if c.is_control() { c.escape_debug().to_string() } else { c.into() };
    text.chars().map(escape).collect()
}

fn read_run(path: &Path) -> Result<Run, String> {
    let file = File::open(path).map_err(|error| cannot("read", path, error))?;
    match serde_json::from_reader(BufReader::new(file)) {
        Ok(run @ Run { format: Run::FORMAT, .. }) => Ok(run),
        Ok(Run { format, .. }) => Err(cannot("read", path, format!("unknown format {format}"))),
        Err(error) => Err(cannot("read", path, format!("not the output of --json: {error}"))),
    }
}

fn write(path: &Path, text: &str) -> Result<(), String> {
    fs::write(path, text).map_err(|error| cannot("write", path, error))
}

fn cannot(verb: &str, path: &Path, error: impl std::fmt::Display) -> String {
    format!("cannot {verb} {}: {error}", path.display())
}

fn pair(text: &str) -> Result<(String, String), &'static str> {
    let (key, value) = text.split_once('=').ok_or("expected KEY=VALUE")?;
    Ok((key.to_owned(), value.to_owned()))
}
