//! The `corelane bench` command: options, the result table and output files.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use client::terminal::printable;
use client::{ConnectionOptions, Session};

use crate::doubt::{Doubt, topic_warnings};
use crate::link::CLIENT_ID;
use crate::output::{cannot, save_histograms, save_json, write};
use crate::payload::{read_payload_file, unix_time};
use crate::provision::TopicOptions;
use crate::results::{Run, Sustainable, number};
use crate::sweep::Sweep;
use crate::workload::{NAME_PREFIX, Rate, Workload, positive_seconds};
use crate::{causes, html, omb, report};

/// Options of `corelane bench`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
#[command(allow_negative_numbers = true)]
pub struct Options {
    #[command(flatten)]
    typed: omb::CommandLine,
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    connection: ConnectionOptions,
    /// Records per second, or `max`. Several rates, separated by commas, make a sweep.
    #[arg(long, default_value = "1000", value_delimiter = ',')]
    rate: Vec<Rate>,
    #[command(flatten)]
    topics: TopicOptions,
    /// Longest wait for a response, and for outstanding records at the end of a rate.
    #[arg(long, default_value_t = 30.0, value_name = "SECONDS", value_parser = positive_seconds)]
    timeout: f64,
    #[command(flatten)]
    workload: Workload,
    #[command(flatten)]
    omb: omb::Options,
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
    /// Merges and compares saved runs, in the terminal and as an HTML report.
    Report(report::Options),
}

/// Runs the command. Results go to standard output and progress to standard error.
///
/// # Errors
/// A one-line message for the user. The rates that finished have been printed and saved.
pub fn run(options: &Options) -> Result<(), String> {
    let result = match &options.command {
        Some(Command::Report(options)) => report::run(options),
        None => options.with_omb_files().and_then(|extended| match extended {
            Some((options, files)) => {
                options.output.progress(&format!("From {}: {files}", files.source));
                benchmark(&options, &files).map_err(|error| files.locate(error))
            }
            None => benchmark(options, &omb::Translation::default()),
        }),
    };
    result.map_err(|error| printable(error.as_bytes()).into_owned())
}

impl Options {
    /// These options together with those of OMB's files, if there are any.
    pub(crate) fn with_omb_files(&self) -> Result<Option<(Self, omb::Translation)>, String> {
        let Some(mut files) = self.omb.translate(&self.typed)? else { return Ok(None) };
        Ok(Some((self.typed.extended(&mut files.flags)?, files)))
    }
}

fn benchmark(options: &Options, omb_files: &omb::Translation) -> Result<(), String> {
    let rates = &options.rate;
    if let Some(index) = (0..rates.len()).find(|index| rates[..*index].contains(&rates[*index])) {
        return Err(format!("--rate lists {} twice", rates[index]));
    }
    let workload = &options.workload;
    workload.check(rates)?;
    if workload.is_share() && options.topics.topic.is_none() {
        return Err("--client-count needs --topic".to_owned());
    }
    read_payload_file(workload)?;
    options.output.check_writable()?;
    let announce = || notify("Stopping. Interrupt again to quit without saving or cleaning up.");
    let stop =
        client::stop_on_signal(announce).map_err(|error| format!("handling signals: {error}"))?;
    // If this fails, the connection that exceeds the limit reports it.
    let _ = uring::raise_open_files_limit();
    let target = omb_files.target(&options.connection, notify)?;
    let settings = target.settings.with_timeout(Duration::from_secs_f64(options.timeout));
    let session =
        &mut Session::new(target.bootstrap.clone(), settings.with_default_client_id(CLIENT_ID));
    let temporary = || format!("{NAME_PREFIX}{}", unix_time().as_micros());
    let topic = &options.topics.topic.clone().unwrap_or_else(temporary);
    let (topics, names) = (&options.topics, workload.topic_names(topic));
    let missing = topics.missing(session, &names)?;
    let result = topics.create(session, &missing).map_err(String::from).and_then(|created| {
        let progress = &|line: &str| options.output.progress(line);
        let mut sweep = Sweep { session, topic, workload, stop: &stop, progress };
        let mut described = sweep.describe(&target.bootstrap)?;
        topics.inspect(sweep.session, &names, created, &mut described)?;
        let mut run = sweep.run(described, rates);
        run.target.omb_files = Some(omb_files.source.clone()).filter(|it| !it.is_empty());
        causes::add(session, &mut run);
        options.output.present(run)
    });
    if options.topics.topic.is_none()
        && let Err(error) = options.topics.delete(session, &missing)
    {
        notify(&format!("Warning: topic {topic} was not deleted: {error}"));
    }
    result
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

    /// Prints and saves the results. Fails if the run ended early.
    fn present(&self, mut run: Run) -> Result<(), String> {
        run.label = self.label.clone().unwrap_or(run.label);
        if !run.steps.is_empty() {
            print_table(&run);
            self.save(&run)?;
        }
        run.error.map_or(Ok(()), Err)
    }

    fn save(&self, run: &Run) -> Result<(), String> {
        if let Some(path) = &self.json {
            save_json(path, run)?;
        }
        if let Some(path) = &self.html {
            write(path, &html::render(std::slice::from_ref(run)))?;
        }
        self.hdr.as_ref().map_or(Ok(()), |directory| save_histograms(directory, run))
    }

    fn progress(&self, line: &str) {
        if !self.quiet {
            notify(line);
        }
    }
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
        let line = |warning: String| {
            format!("Rate {}: {}\n", step.target_rate, printable(warning.as_bytes()))
        };
        text.extend(step.notes().into_iter().chain(step.warnings()).map(line));
        if run.sustainable.is_none_or(|it| it.records_per_second == step.target_rate.0) {
            text.extend(causes::lines(step).into_iter().map(line));
        }
    }
    text.extend(topic_warnings(run).map(|line| line + ".\n"));
    text.extend(
        idle_consumers(run).into_iter().chain(sustainable_rate(run)).map(|line| line + "\n"),
    );
    // A closed pipe must not lose the output files.
    let _ = io::stdout().write_all(text.as_bytes());
}

fn idle_consumers(run: &Run) -> Option<String> {
    let (ran, all) = (run.steps.last()?.details.consumers?, run.workload.all_consumers());
    (ran < all && !run.workload.is_share())
        .then(|| format!("Only {ran} of {all} consumers had a partition to read."))
}

fn sustainable_rate(run: &Run) -> Option<String> {
    let Sustainable { p99_ms, records_per_second } = run.sustainable?;
    let rate = records_per_second?;
    let bound = p99_ms.map_or(String::new(), |ms| format!(" with a p99 of at most {ms} ms"));
    let caveat = match Doubt::of_search(run) {
        Some(Doubt::Incomplete) => " The search ended early.",
        Some(Doubt::Quota) => " A quota limited it.",
        Some(Doubt::Client | Doubt::Clocks) => " The client may have limited it.",
        None => "",
    };
    Some(format!("The sustainable rate{bound} is {rate} records/s.{caveat}"))
}

fn notify(line: &str) {
    let _ = writeln!(io::stderr(), "{}", printable(line.as_bytes()));
}
