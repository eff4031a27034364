//! The HTML report: one file, without scripts or external resources.

use serde_json::Value;

use crate::chart::{Axis, Band, Point, chart, percent, style};
use crate::comparison::rate_name;
use crate::comparison::{self, Column, Comparison, END_TO_END, PRODUCE, Row, Series, THROUGHPUT};
use crate::doubt::Doubt;
use crate::latency::Distribution;
use crate::results::{Interval, Run, Step, significant};
use crate::spread::{Ratio, Significance, Spread};
use crate::workload::Rate;

const CURVE_POINTS: u32 = 150;
const NINES_MAX: f64 = 6.0;
const OPEN_WARNINGS_MAX: usize = 2;
const SWEEP_LEGEND: &str =
    "<p>At a hollow marker, the rate was not sustained or the result is inconclusive.</p>";
const REPEATS_LEGEND: &str = "<p>A figure is the median of the repeats, above their range. A \
    ratio with ≈ is within the noise, and a bold one exceeds it (Welch’s t-test at 95%). The \
    bands in the charts cover the range.</p>\n";

pub(crate) fn render(runs: &[Run]) -> String {
    let comparison = &Comparison::new(runs);
    let mut body = format!("<section><h2>Summary</h2>{}</section>\n", summary(comparison));
    if comparison.rates.iter().filter(|rate| rate.0.is_some()).count() > 1 {
        body += &section(
            "Rate sweep: latency against throughput",
            comparison,
            &sweep(comparison),
            SWEEP_LEGEND,
        );
    }
    for &rate in comparison.rates.iter().filter(|rate| comparison.is_result(**rate)) {
        let (bands, spikes) = spikes(comparison, rate);
        let (charts, notes) =
            (details(comparison, rate, &bands), spikes + &notes(comparison, rate));
        body += &section(&rate_name(rate), comparison, &charts, &notes);
    }
    let names = Vec::from_iter(comparison.series.iter().map(|it| escape(&it.name)));
    format!(
        "<!doctype html>\n<html lang='en'><head><meta charset='utf-8'>\n\
         <meta name='viewport' content='width=device-width, initial-scale=1'>\n\
         <meta http-equiv='Content-Security-Policy' \
         content=\"default-src 'none'; style-src 'unsafe-inline'\">\n\
         <title>corelane bench: {}</title>\n<style>\n{}</style></head>\n\
         <body><h1>Latency report</h1>\n\
         <p>Measured by <code>corelane bench</code>. Latency counts from each record's scheduled \
         send time, so it includes any wait behind a stall.</p>\n\
         {body}<section><h2>Settings</h2>{}</section></body></html>\n",
        names.join(", "),
        include_str!("report.css"),
        settings(comparison)
    )
}

fn summary(comparison: &Comparison<'_>) -> String {
    let mut html = String::new();
    let searches = comparison.sustainable_rows();
    if !searches.is_empty() {
        html += "<table class='figures'><thead><tr><td><th>Records/s";
        html += &(rows(comparison, "Sustainable rate", &searches) + "</table>\n");
    }
    let groups = "<tr><td colspan='3'><th colspan='5'>Produce, ms<th colspan='5'>End-to-end, ms";
    html += &table(comparison, groups, &[&THROUGHPUT[..], &PRODUCE, &END_TO_END].concat());
    let special = comparison.special_columns();
    if !special.is_empty() {
        html += &table(comparison, "", &special);
    }
    if comparison.series.iter().any(|series| series.runs.len() > 1) {
        html += REPEATS_LEGEND;
    }
    html += &list(comparison.findings().iter().map(|finding| escape(finding)));
    html.extend((0..comparison.series.len()).map(|series| warnings(comparison, series)));
    html
}

/// Folds a long list, apart from its failures.
fn warnings(comparison: &Comparison<'_>, series: usize) -> String {
    let (key, all) = (key(comparison, series), comparison.warnings(&comparison.series[series]));
    let is_short = all.len() <= OPEN_WARNINGS_MAX;
    let (open, folded): (Vec<_>, Vec<_>) = all.iter().partition(|it| is_short || it.is_failure);
    let mut html: String =
        open.iter().map(|it| format!("<p class='note'>{key}{}</p>\n", escape(&it.text))).collect();
    if !folded.is_empty() {
        let (count, list) = (folded.len(), list(folded.iter().map(|it| escape(&it.text))));
        html += &format!(
            "<details class='note'><summary>{key}Warnings: {count}</summary>{list}</details>\n"
        );
    }
    html
}

fn table(comparison: &Comparison<'_>, groups: &str, columns: &[Column]) -> String {
    let titles: String = columns.iter().map(|(title, _)| format!("<th>{title}")).collect();
    let at_rate =
        |&rate: &Rate| rows(comparison, &rate_name(rate), &comparison.rows(rate, columns));
    let body = String::from_iter(comparison.rates.iter().map(at_rate));
    format!("<table class='figures'><thead>{groups}<tr><td>{titles}{body}</table>\n")
}

fn rows(comparison: &Comparison<'_>, title: &str, rows: &[Row]) -> String {
    let columns = rows.first().map_or(0, |row| row.figures.len()) + 1;
    let mut html = format!("\n<tbody><tr><th class='rate' colspan='{columns}'>{title}");
    for row in rows {
        let key = key(comparison, row.series);
        let limit = row.doubt.map_or(String::new(), |it| format!("<small>{}</small>", it.label()));
        html += &format!("<tr><td class='text'>{key}{limit}");
        html.extend(row.figures.iter().map(|figure| figure_cell(figure.as_ref())));
        if let Some(ratios) = &row.ratios {
            let baseline = escape(&comparison.series[0].name);
            html += &format!("<tr class='ratio'><td class='text'>÷ {baseline}");
            html.extend(ratios.iter().map(|ratio| ratio_cell(*ratio)));
        }
    }
    html
}

fn figure_cell(figure: Option<&Spread>) -> String {
    let Some(figure) = figure else { return "<td>–".to_owned() };
    let range = figure.range().map(|(low, high)| [low, high].map(significant).join("–"));
    let range = range.map(|range| format!("<small>{range}</small>")).unwrap_or_default();
    format!("<td>{}{range}", significant(figure.median()))
}

fn ratio_cell(ratio: Option<Ratio>) -> String {
    let Some(Ratio { value, significance }) = ratio else { return "<td>–".to_owned() };
    let value = significant(value);
    match significance {
        Significance::Unknown => format!("<td>{value}×"),
        Significance::WithinNoise => format!("<td title='within the noise'>≈{value}×"),
        Significance::BeyondNoise => format!("<td><b>{value}×</b>"),
    }
}

fn section(title: &str, comparison: &Comparison<'_>, charts: &str, footer: &str) -> String {
    let legend: String = (0..comparison.series.len()).map(|it| key(comparison, it)).collect();
    format!(
        "<section><h2>{title}</h2>{legend}<div class='charts'>\n{charts}</div>{footer}</section>\n"
    )
}

/// Leaves out the closed loop, whose latencies are not comparable.
fn sweep(comparison: &Comparison<'_>) -> String {
    let draw = |kind: &str, column: Column| {
        let point = |series: &Series<'_>, rate: Rate| {
            rate.0?;
            let workload = &series.runs[0].workload;
            let is_overloaded = series
                .steps(rate)
                .any(|it| Doubt::of_step(it).is_some() || it.check_sustained(workload).is_err());
            let x = series.spread(rate, THROUGHPUT[0])?.median();
            Some(Point { x, ms: series.spread(rate, column)?, is_overloaded })
        };
        let line = |series| comparison.rates.iter().filter_map(|it| point(series, *it)).collect();
        let lines = Vec::from_iter(comparison.series.iter().map(line));
        chart(&format!("{kind} {}", column.0), Axis::Linear("achieved records/s"), &lines, &[])
    };
    let pair =
        |index: usize| draw("Produce", PRODUCE[index]) + &draw("End-to-end", END_TO_END[index]);
    pair(0) + &pair(1)
}

fn details(comparison: &Comparison<'_>, rate: Rate, bands: &[Band]) -> String {
    let repeats = || comparison.series.iter().map(|series| series.steps(rate));
    let percentiles = |title, latency: fn(&Step) -> Option<&Distribution>| {
        let lines = repeats().map(|steps| curve(&Vec::from_iter(steps.filter_map(latency))));
        chart(title, Axis::Nines, &Vec::from_iter(lines), &[])
    };
    let over_time = |title, p99: fn(&Interval) -> Option<f64>| {
        let lines = repeats().map(|steps| timeline(&Vec::from_iter(steps), p99));
        chart(title, Axis::Linear("seconds"), &Vec::from_iter(lines), bands)
    };
    percentiles("Produce latency", |it| it.produce.as_ref())
        + &percentiles("End-to-end latency", |it| it.end_to_end.as_ref())
        + &over_time("Produce p99 over time", |it| it.produce_p99_ms)
        + &over_time("End-to-end p99 over time", |it| it.end_to_end_p99_ms)
}

/// Ends at the highest percentile that the records of every repeat support.
fn curve(repeats: &[&Distribution]) -> Vec<Point> {
    let records = repeats.iter().map(|it| it.histogram.count()).min().unwrap_or(1);
    let end = (records as f64).log10().clamp(0.0, NINES_MAX);
    let point = |index| {
        let x = end * f64::from(index) / f64::from(CURVE_POINTS);
        let ms = Spread::of(repeats.iter().map(|it| it.histogram.percentile_ms(percent(x))))?;
        Some(Point { x, ms, is_overloaded: false })
    };
    (0..=CURVE_POINTS).filter_map(point).collect()
}

fn timeline(repeats: &[&Step], p99: fn(&Interval) -> Option<f64>) -> Vec<Point> {
    let point = |index| {
        let intervals = || repeats.iter().filter_map(|step| step.timeline.get::<usize>(index));
        let ms = Spread::of(intervals().filter_map(p99))?;
        Some(Point { x: intervals().next()?.seconds, ms, is_overloaded: false })
    };
    (0..repeats.iter().map(|step| step.timeline.len()).max().unwrap_or(0))
        .filter_map(point)
        .collect()
}

/// The bands of the charts over time, and the numbered list that explains them.
fn spikes(comparison: &Comparison<'_>, rate: Rate) -> (Vec<Band>, String) {
    let (mut bands, mut items, mut gaps) = (Vec::new(), String::new(), String::new());
    for (series, name, step) in comparison.named_steps(rate) {
        let Some(causes) = &step.details.causes else { continue };
        let name = format!("<span class='{}'>{}</span>", style(series), escape(&name));
        for mark in &causes.spikes {
            bands.push(Band { series, range: [mark.from_seconds, mark.to_seconds] });
            items += &format!("<li>{name}, {}\n", escape(&mark.to_string()));
        }
        gaps.extend(causes.gaps.iter().map(|gap| format!("<p>{name}: {}</p>", escape(gap))));
    }
    (bands, if items.is_empty() { items } else { format!("<ol>{items}</ol>{gaps}") })
}

fn notes(comparison: &Comparison<'_>, rate: Rate) -> String {
    let mut html = list(comparison.notes(rate).iter().map(|note| escape(note)));
    if !html.is_empty() {
        html = format!("<details><summary>Details of each run</summary>{html}</details>");
    }
    if comparison.series.iter().any(|series| series.runs[0].workload.is_share()) {
        html += "<p>For several client machines, the p99 over time is the highest of theirs.</p>";
    }
    html
}

/// Highlights the settings in which the series differ.
fn settings(comparison: &Comparison<'_>) -> String {
    let all = Vec::from_iter(comparison.series.iter().map(|it| comparison::settings(it.runs[0])));
    let heading = (0..all.len()).map(|index| format!("<th>{}", key(comparison, index)));
    let mut html =
        format!("<table class='settings'><thead><tr><td>{}<tbody>", String::from_iter(heading));
    html += "<tr><th>runs";
    html.extend(comparison.series.iter().map(|series| format!("<td>{}", series.runs.len())));
    for name in all.iter().take(1).flat_map(|settings| settings.keys()) {
        let values = Vec::from_iter(all.iter().map(|it| it.get(name).unwrap_or(&Value::Null)));
        if values.iter().all(|value| value.is_null()) {
            continue;
        }
        let class = if values.iter().all(|it| *it == values[0]) { "" } else { " class='differs'" };
        html += &format!("\n<tr{class}><th>{}", name.replace('_', "-"));
        html.extend(values.iter().map(|value| format!("<td>{}", setting(name, value))));
    }
    html + "</table>"
}

/// A setting's value as HTML, with its unit.
fn setting(name: &str, value: &Value) -> String {
    let unit = match name {
        "duration" | "warmup" | "warmup_max" => " s",
        "backlog" => " bytes",
        "max_in_flight" => " per connection",
        _ if name.ends_with("_ms") => " ms",
        _ if name.ends_with("_size") || name.ends_with("_bytes") => " bytes",
        _ => "",
    };
    match value {
        Value::Null if matches!(name, "broker_version" | "effective_config") => {
            "unknown".to_owned()
        }
        Value::Null => "–".to_owned(),
        Value::String(text) => escape(text),
        _ => escape(&format!("{}{unit}", value.to_string().trim_end_matches(".0"))),
    }
}

/// Takes items that are already escaped.
fn list(items: impl Iterator<Item = String>) -> String {
    let items: String = items.map(|item| format!("<li>{item}\n")).collect();
    if items.is_empty() { items } else { format!("<ul>{items}</ul>") }
}

/// The name of a series in its colour.
fn key(comparison: &Comparison<'_>, series: usize) -> String {
    format!(
        "<span class='key {}'>{}</span>",
        style(series),
        escape(&comparison.series[series].name)
    )
}

fn escape(text: &str) -> String {
    let entities = [('&', "&amp;"), ('<', "&lt;"), ('>', "&gt;"), ('"', "&quot;"), ('\'', "&#39;")];
    entities.iter().fold(text.to_owned(), |text, (from, to)| text.replace(*from, to))
}
