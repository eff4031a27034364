//! `corelane bench report`: merges and compares saved runs.

use std::fmt::Write as _;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use clap::Args;
use client::terminal::printable;

use crate::comparison::{Column, Comparison, END_TO_END, PRODUCE, Row, THROUGHPUT, rate_name};
use crate::merge::merge_shares;
use crate::output::{cannot, save_histograms, save_json, write};
use crate::results::{Run, Step, number};
use crate::spread::{Ratio, Significance, Spread};
use crate::{causes, html};

const CELL_WIDTH: usize = 8;

#[derive(Debug, Args)]
#[group(id = "ReportOptions")]
pub(crate) struct Options {
    /// Files written by --json. The first is the baseline. Those of one load on several machines
    /// are merged, and those with the same --label and settings are repeats.
    #[arg(required = true, value_name = "JSON")]
    runs: Vec<PathBuf>,
    /// Write a self-contained HTML report.
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
    /// Write the merged results of one run as JSON.
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Write HdrHistogram percentile files (.hgrm) of one run into this directory.
    #[arg(long, value_name = "DIR")]
    hdr: Option<PathBuf>,
}

/// Fails after writing the report if a merged run ended early or lacks records.
pub(crate) fn run(options: &Options) -> Result<(), String> {
    let runs = options.runs.iter().map(|path| read_run(path)).collect::<Result<_, _>>()?;
    let runs = merge_shares(runs)?;
    if runs.len() > 1 && (options.json.is_some() || options.hdr.is_some()) {
        return Err(format!("--json and --hdr need one run, but the files have {}", runs.len()));
    }
    let outputs = || options.html.iter().chain(&options.json);
    let is_input = |path: &&PathBuf| options.runs.iter().any(|input| is_same_file(input, path));
    if let Some(path) = outputs().find(is_input) {
        return Err(format!("the output would overwrite the results in {}", path.display()));
    }
    if options.html.is_some() && options.html == options.json {
        return Err("--json and --html name the same file".to_owned());
    }
    // A closed pipe must not lose the output files.
    let _ = io::stdout().write_all(text(&Comparison::new(&runs)).as_bytes());
    if let Some(path) = &options.html {
        write(path, &html::render(&runs))?;
    }
    if let Some(path) = &options.json {
        save_json(path, &runs[0])?;
    }
    if let Some(directory) = &options.hdr {
        save_histograms(directory, &runs[0])?;
    }
    let merged = runs.iter().filter(|run| run.workload.is_share());
    for run in merged {
        let checked = run.steps.iter().try_for_each(Step::check_complete);
        let checked = checked.and(run.error.clone().map_or(Ok(()), Err));
        checked.map_err(|error| format!("{}: {error}", run.label))?;
    }
    Ok(())
}

fn is_same_file(left: &Path, right: &Path) -> bool {
    left.canonicalize().is_ok_and(|left| right.canonicalize().is_ok_and(|right| left == right))
}

fn read_run(path: &Path) -> Result<Run, String> {
    match serde_json::from_str(&client::read_text(path)?) {
        Ok(run @ Run { format: Run::FORMAT, .. }) => Ok(run),
        Ok(Run { format, .. }) => Err(cannot("read", path, format!("unknown format {format}"))),
        Err(error) => Err(cannot("read", path, format!("not the output of --json: {error}"))),
    }
}

fn text(comparison: &Comparison<'_>) -> String {
    let columns = [&THROUGHPUT[..], &PRODUCE, &END_TO_END].concat();
    let group = 5 * (CELL_WIDTH + 1);
    let mut text =
        format!("{:30}{:>group$}{:>group$}\n", "", "produce latency, ms", "end-to-end latency, ms");
    text += &table(comparison, &columns);
    let special = comparison.special_columns();
    if !special.is_empty() {
        text += &table(comparison, &special);
    }
    let searches = comparison.sustainable_rows();
    if !searches.is_empty() {
        text += "Sustainable rate, records/s\n";
        text += &rows(comparison, "", &searches, &[CELL_WIDTH + 2]);
    }
    let mut lines = comparison.findings();
    for &rate in comparison.rates.iter().filter(|rate| comparison.is_result(**rate)) {
        lines.extend(comparison.notes(rate).iter().map(|it| format!("{}, {it}", rate_name(rate))));
        for (_, name, step) in comparison.named_steps(rate) {
            let spikes = causes::lines(step).into_iter();
            lines.extend(spikes.map(|it| format!("{}, {name}: {it}", rate_name(rate))));
        }
    }
    for series in &comparison.series {
        let warnings = comparison.warnings(series).into_iter();
        lines.extend(warnings.map(|warning| format!("{}: {}", series.name, warning.text)));
    }
    lines.iter().fold(text, |text, line| text + &printable(line.as_bytes()) + "\n")
}

fn table(comparison: &Comparison<'_>, columns: &[Column]) -> String {
    let width = |index: usize| columns[index].0.len().max(CELL_WIDTH + 2 * usize::from(index == 0));
    let widths = Vec::from_iter((0..columns.len()).map(width));
    let mut text = line("rate", columns.iter().map(|(title, _)| (*title).to_owned()), &widths, "");
    for &rate in &comparison.rates {
        text += &rows(comparison, &rate.to_string(), &comparison.rows(rate, columns), &widths);
    }
    text
}

/// The name comes last, because it may have any length.
fn rows(comparison: &Comparison<'_>, rate: &str, rows: &[Row], widths: &[usize]) -> String {
    let mut text = String::new();
    for row in rows {
        let cells = |value: fn(&Spread) -> Option<f64>| {
            row.figures.iter().map(move |figure| number(figure.as_ref().and_then(value)))
        };
        let limit = row.doubt.map_or(String::new(), |it| format!(" ({})", it.label()));
        let name = &format!("{}{limit}", comparison.series[row.series].name);
        text += &line(rate, cells(|it| Some(it.median())), widths, name);
        if row.figures.iter().flatten().any(|figure| figure.range().is_some()) {
            text += &line("", cells(|it| Some(it.range()?.0)), widths, "  lowest run");
            text += &line("", cells(|it| Some(it.range()?.1)), widths, "  highest run");
        }
        if let Some(ratios) = &row.ratios {
            let is_judged =
                ratios.iter().flatten().any(|it| it.significance != Significance::Unknown);
            let caveat = if is_judged { "" } else { " (noise unknown)" };
            let name = format!("  ÷ {}{caveat}", comparison.series[0].name);
            text += &line("", ratios.iter().map(|it| ratio(*it)), widths, &name);
        }
    }
    text
}

fn ratio(ratio: Option<Ratio>) -> String {
    let is_noise = ratio.is_some_and(|it| it.significance == Significance::WithinNoise);
    format!("{}{}", if is_noise { "≈" } else { "" }, number(ratio.map(|it| it.value)))
}

fn line(rate: &str, cells: impl Iterator<Item = String>, widths: &[usize], name: &str) -> String {
    let mut line = format!("{rate:>10}");
    for (cell, width) in cells.zip(widths) {
        let _ = write!(line, " {cell:>width$}");
    }
    format!("{line}  {}", printable(name.as_bytes())).trim_end().to_owned() + "\n"
}
