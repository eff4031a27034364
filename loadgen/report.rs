//! The HTML report of one run or two: one file, without scripts or external resources.

use base::{CompactSort, SortedMap};
use serde_json::{Value, json};

use crate::chart::{Axis, chart, percent};
use crate::results::{Distribution, Interval, Run, Step, number, significant};
use crate::workload::Rate;

const CURVE_POINTS: u32 = 150;
const NINES_MAX: f64 = 6.0;

pub(crate) fn html(runs: &[Run]) -> String {
    let mut rates: Vec<_> =
        runs.iter().flat_map(|run| &run.steps).map(|it| it.target_rate).collect();
    rates.compact_sort_by_key(|rate| rate.0.unwrap_or(u64::MAX));
    rates.dedup();
    let mut body =
        format!("<section><h2>Summary</h2>{}{}</section>\n", summary(runs, &rates), notes(runs));
    if rates.iter().filter(|rate| rate.0.is_some()).count() > 1 {
        body += &section("Rate sweep", runs, &sweep(runs, &rates));
    }
    for rate in rates {
        body += &section(&rate_name(rate), runs, &details(runs, rate));
    }
    let labels: Vec<_> = runs.iter().map(|run| escape(&run.label)).collect();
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
        labels.join(" and "),
        include_str!("report.css"),
        settings(runs)
    )
}

fn summary(runs: &[Run], rates: &[Rate]) -> String {
    let percentiles = "<th>p50<th>p99<th>p99.9<th>max";
    let mut html = format!(
        "<table><thead><tr><td colspan='4'><th colspan='4'>Produce, ms\
         <th colspan='4'>End-to-end, ms<tr><th class='text'>Target<th class='text'>Run\
         <th>Records/s<th>MB/s{percentiles}{percentiles}"
    );
    for &rate in rates {
        html += "\n<tbody>";
        let mut name = Some(rate_name(rate));
        let figures: Vec<_> = runs.iter().map(|run| step(run, rate).map(Step::figures)).collect();
        for (key, figures) in keys(runs).zip(&figures) {
            let Some(figures) = figures else { continue };
            let name = name.take().unwrap_or_default();
            html += &format!("<tr><td class='text'>{name}<td class='text'>{key}");
            html.extend(figures.iter().map(|figure| format!("<td>{}", number(*figure))));
        }
        if let [Some(first), Some(second)] = &figures[..] {
            html += "<tr class='ratio'><td><td class='text'>second ÷ first";
            html.extend(first.iter().zip(second).map(|pair| match pair {
                (Some(first), Some(second)) if *first > 0.0 => {
                    format!("<td>{:.2}×", second / first)
                }
                _ => "<td>–".to_owned(),
            }));
        }
    }
    html + "</table>\n"
}

fn notes(runs: &[Run]) -> String {
    let mut html = String::new();
    for (key, run) in keys(runs).zip(runs) {
        let warnings = run.steps.iter().filter_map(|step| {
            let text = step.warnings().join("; ");
            (!text.is_empty()).then(|| format!("{}: {text}", rate_name(step.target_rate)))
        });
        let notes = warnings.chain(run.error.iter().map(|error| format!("Ended early: {error}")));
        html.extend(notes.map(|note| format!("<p class='note'>{key}{}</p>\n", escape(&note))));
    }
    html
}

fn section(title: &str, runs: &[Run], charts: &str) -> String {
    let legend: String = keys(runs).collect();
    format!("<section><h2>{title}</h2>{legend}<div class='charts'>\n{charts}</div></section>\n")
}

/// Leaves out the closed loop, whose latencies are not comparable.
fn sweep(runs: &[Run], rates: &[Rate]) -> String {
    let draw = |title, latency: fn(&Step) -> &Option<Distribution>| {
        let point =
            |run, rate: Rate| Some((rate.0? as f64, latency(step(run, rate)?).as_ref()?.p99_ms));
        let line = |run| rates.iter().filter_map(|rate| point(run, *rate)).collect();
        chart(title, Axis::Linear("target records/s"), &Vec::from_iter(runs.iter().map(line)))
    };
    draw("Produce p99", |it| &it.produce) + &draw("End-to-end p99", |it| &it.end_to_end)
}

fn details(runs: &[Run], rate: Rate) -> String {
    let steps = || runs.iter().map(|run| step(run, rate));
    let percentiles = |title, latency: fn(&Step) -> Option<&Distribution>| {
        let lines = steps().map(|step| step.and_then(latency).map(curve).unwrap_or_default());
        chart(title, Axis::Nines, &Vec::from_iter(lines))
    };
    let timeline = |title, p99: fn(&Interval) -> Option<f64>| {
        let lines = steps().map(|step| {
            let points = step.into_iter().flat_map(|step| &step.timeline);
            points.filter_map(|point| Some((point.seconds, p99(point)?))).collect()
        });
        chart(title, Axis::Linear("seconds"), &Vec::from_iter(lines))
    };
    percentiles("Produce latency", |it| it.produce.as_ref())
        + &percentiles("End-to-end latency", |it| it.end_to_end.as_ref())
        + &timeline("Produce p99 over time", |it| it.produce_p99_ms)
        + &timeline("End-to-end p99 over time", |it| it.end_to_end_p99_ms)
}

/// Ends at the highest percentile that the number of records supports.
fn curve(Distribution { histogram, .. }: &Distribution) -> Vec<(f64, f64)> {
    let end = (histogram.count() as f64).log10().clamp(0.0, NINES_MAX);
    let nines = (0..=CURVE_POINTS).map(|point| end * f64::from(point) / f64::from(CURVE_POINTS));
    nines.map(|nines| (nines, histogram.percentile_ms(percent(nines)))).collect()
}

/// Highlights the settings in which the runs differ.
fn settings(runs: &[Run]) -> String {
    let mut rows = SortedMap::<_, Vec<String>>::new();
    for part in runs.iter().flat_map(|run| [json!(run.target), json!(run.workload)]) {
        let Value::Object(fields) = part else { continue };
        for (name, value) in fields {
            let text = setting(&name, &value);
            rows.entry(name.replace('_', "-")).or_default().push(text);
        }
    }
    let heading: String = keys(runs).map(|key| format!("<th>{key}")).collect();
    let rows = rows.iter().map(|(name, values)| {
        let class = if values.first() == values.last() { "" } else { " class='differs'" };
        format!("<tr{class}><th>{name}<td>{}\n", values.join("<td>"))
    });
    format!(
        "<table class='settings'><thead><tr><td>{heading}<tbody>{}</table>",
        String::from_iter(rows)
    )
}

/// A setting's value as HTML, with its unit.
fn setting(name: &str, value: &Value) -> String {
    let unit = match name {
        "duration" | "warmup" => " s",
        "linger_ms" => " ms",
        "record_size" | "batch_size" => " bytes",
        "max_in_flight" => " per connection",
        _ => "",
    };
    match value {
        Value::Null => "unknown".to_owned(),
        Value::String(text) => escape(text),
        _ => format!("{}{unit}", value.to_string().trim_end_matches(".0")),
    }
}

/// Each run's label in its colour.
fn keys(runs: &[Run]) -> impl Iterator<Item = String> {
    let labels = runs.iter().map(|run| escape(&run.label)).enumerate();
    labels.map(|(index, label)| format!("<span class='key run{index}'>{label}</span>"))
}

fn step(run: &Run, rate: Rate) -> Option<&Step> {
    run.steps.iter().find(|step| step.target_rate == rate)
}

fn rate_name(rate: Rate) -> String {
    rate.0.map_or("Full speed".into(), |rate| format!("{} records/s", significant(rate as f64)))
}

fn escape(text: &str) -> String {
    let entities = [('&', "&amp;"), ('<', "&lt;"), ('>', "&gt;"), ('"', "&quot;"), ('\'', "&#39;")];
    entities.iter().fold(text.to_owned(), |text, (from, to)| text.replace(*from, to))
}
