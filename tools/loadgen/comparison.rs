//! Groups runs into series of repeats, and compares each series with the first.

use std::collections::BTreeMap;

use base::CompactSort;
use serde_json::{Value, json};

use crate::doubt::{Doubt, topic_warnings};
use crate::latency::Distribution;
use crate::results::{Run, Step, significant};
use crate::spread::{Ratio, Significance, Spread};
use crate::workload::Rate;

/// With fewer records, the p99.99 would be the maximum.
const P9999_RECORDS_MIN: u64 = 10_000;
/// The settings in which repeats may differ.
const INCIDENTAL_SETTINGS: [&str; 3] = ["topic", "start_at", "bootstrap_server"];

/// A figure's title, and its value in a step.
pub(crate) type Column = (&'static str, fn(&Step) -> Option<f64>);

pub(crate) const THROUGHPUT: [Column; 2] =
    [("Records/s", |it| Some(it.records_per_second)), ("MB/s", |it| Some(it.megabytes_per_second))];
pub(crate) const PRODUCE: [Column; 5] = [
    ("p50", |it| Some(it.produce.as_ref()?.p50_ms)),
    ("p99", |it| Some(it.produce.as_ref()?.p99_ms)),
    ("p99.9", |it| Some(it.produce.as_ref()?.p999_ms)),
    ("p99.99", |it| p9999(it.produce.as_ref()?)),
    ("max", |it| Some(it.produce.as_ref()?.max_ms)),
];
pub(crate) const END_TO_END: [Column; 5] = [
    ("p50", |it| Some(it.end_to_end.as_ref()?.p50_ms)),
    ("p99", |it| Some(it.end_to_end.as_ref()?.p99_ms)),
    ("p99.9", |it| Some(it.end_to_end.as_ref()?.p999_ms)),
    ("p99.99", |it| p9999(it.end_to_end.as_ref()?)),
    ("max", |it| Some(it.end_to_end.as_ref()?.max_ms)),
];
/// The figures that only some workloads have.
const SPECIAL: [Column; 3] = [
    ("Drain, records/s", |it| it.details.backlog.as_ref()?.drain_records_per_second),
    ("Produce p99 while draining, ms", |it| {
        Some(it.details.backlog.as_ref()?.produce_while_draining.as_ref()?.p99_ms)
    }),
    ("Commit p99, ms", |it| Some(it.details.commit.as_ref()?.p99_ms)),
];

/// The first series is the baseline.
pub(crate) struct Comparison<'a> {
    pub(crate) series: Vec<Series<'a>>,
    /// The target rates of all runs in ascending order, with full speed last.
    pub(crate) rates: Vec<Rate>,
}

/// Runs with the same `--label` and settings.
pub(crate) struct Series<'a> {
    /// The label, with a number if an earlier series has it too.
    pub(crate) name: String,
    pub(crate) runs: Vec<&'a Run>,
}

/// A line of a table: the figures of a series, or their ratios to those of the baseline.
pub(crate) struct Row {
    pub(crate) series: usize,
    pub(crate) figures: Vec<Option<Spread>>,
    /// `None` for the baseline, and where the baseline did not run at this rate.
    pub(crate) ratios: Option<Vec<Option<Ratio>>>,
    pub(crate) doubt: Option<Doubt>,
}

pub(crate) struct Warning {
    pub(crate) text: String,
    /// Records or results are missing.
    pub(crate) is_failure: bool,
}

impl<'a> Comparison<'a> {
    pub(crate) fn new(runs: &'a [Run]) -> Self {
        let mut series: Vec<Series<'a>> = Vec::new();
        for run in runs {
            if let Some(series) = series.iter_mut().find(|it| is_repeat(it.runs[0], run)) {
                // A run that is given twice would seem to repeat without any noise.
                let is_same = |it: &&Run| {
                    it.started_unix_ms == run.started_unix_ms && it.target.topic == run.target.topic
                };
                if !series.runs.iter().any(is_same) {
                    series.runs.push(run);
                }
                continue;
            }
            let name = match series.iter().filter(|it| it.runs[0].label == run.label).count() {
                0 => run.label.clone(),
                earlier => format!("{} ({})", run.label, earlier + 1),
            };
            series.push(Series { name, runs: vec![run] });
        }
        let mut rates =
            Vec::from_iter(runs.iter().flat_map(|it| &it.steps).map(|it| it.target_rate));
        rates.compact_sort_by_key(|rate| rate.0.unwrap_or(u64::MAX));
        rates.dedup();
        Self { series, rates }
    }

    /// A row for each series that ran at this rate.
    pub(crate) fn rows(&self, rate: Rate, columns: &[Column]) -> Vec<Row> {
        let ran = self.series.iter().enumerate().filter(|(_, it)| it.steps(rate).next().is_some());
        with_ratios(ran.map(|(index, series)| Row {
            series: index,
            figures: columns.iter().map(|column| series.spread(rate, *column)).collect(),
            ratios: None,
            doubt: series.steps(rate).find_map(Doubt::of_step),
        }))
    }

    /// A row with the result of `--find-rate` for each series that searched. A search in which no
    /// rate held counts as 0.
    pub(crate) fn sustainable_rows(&self) -> Vec<Row> {
        with_ratios(self.series.iter().enumerate().filter_map(|(index, series)| {
            let searches = series.runs.iter().filter_map(|run| run.sustainable.as_ref());
            let rates = Spread::of(searches.map(|it| it.records_per_second.unwrap_or(0) as f64))?;
            let doubt = series.runs.iter().find_map(|run| Doubt::of_search(run));
            Some(Row { series: index, figures: vec![Some(rates)], ratios: None, doubt })
        }))
    }

    /// The columns for backlogs and transactions that some run has.
    pub(crate) fn special_columns(&self) -> Vec<Column> {
        let steps = || self.series.iter().flat_map(|it| &it.runs).flat_map(|run| &run.steps);
        SPECIAL.into_iter().filter(|(_, of)| steps().any(|step| of(step).is_some())).collect()
    }

    /// Whether a rate is more than a trial of a search.
    pub(crate) fn is_result(&self, rate: Rate) -> bool {
        self.series.iter().flat_map(|it| &it.runs).any(|run| match &run.sustainable {
            Some(found) => rate.0.is_some() && found.records_per_second == rate.0,
            None => run.steps.iter().any(|step| step.target_rate == rate),
        })
    }

    /// A sentence on the main figure of each rate, for each series but the baseline.
    pub(crate) fn findings(&self) -> Vec<String> {
        let mut findings = self.describe("The sustainable rate", &self.sustainable_rows());
        for &rate in self.rates.iter().filter(|rate| self.is_result(**rate)) {
            let mut steps = self.series.iter().flat_map(|it| it.steps(rate));
            let all_consume = steps.all(|step| step.end_to_end.is_some());
            let (figure, column) = match rate.0 {
                None => ("throughput", THROUGHPUT[0]),
                Some(_) if all_consume => ("end-to-end p99", END_TO_END[1]),
                Some(_) => ("produce p99", PRODUCE[1]),
            };
            let subject = format!("At {}, the {figure}", rate_name(rate).to_lowercase());
            findings.extend(self.describe(&subject, &self.rows(rate, &[column])));
        }
        findings
    }

    /// The warm-up, drain, commits, verification and pauses of each run that has any at this rate.
    pub(crate) fn notes(&self, rate: Rate) -> Vec<String> {
        let notes = self.named_steps(rate).into_iter().map(|(_, name, step)| (name, step.notes()));
        let notes = notes.filter(|(_, notes)| !notes.is_empty());
        notes.map(|(name, notes)| format!("{name}: {}", notes.join("; "))).collect()
    }

    /// The steps at a rate, each with the index of its series and the name of its run.
    pub(crate) fn named_steps(&self, rate: Rate) -> Vec<(usize, String, &Step)> {
        let mut items = Vec::new();
        for (position, series) in self.series.iter().enumerate() {
            for (index, run) in series.runs.iter().enumerate() {
                let name = || format!("{}{}", series.name, series.repeat_name(index));
                let steps = run.steps.iter().filter(|step| step.target_rate == rate);
                items.extend(steps.map(|step| (position, name(), step)));
            }
        }
        items
    }

    /// The warnings of a series, each with its rate and, if there are several, its run.
    pub(crate) fn warnings(&self, series: &Series<'_>) -> Vec<Warning> {
        let mut warnings = Vec::new();
        let mut add = |text, is_failure| warnings.push(Warning { text, is_failure });
        topic_warnings(series.runs[0]).for_each(|text| add(text, false));
        for (index, run) in series.runs.iter().enumerate() {
            let repeat = series.repeat_name(index);
            let is_shown =
                |step: &&Step| run.sustainable.is_none() || self.is_result(step.target_rate);
            for step in run.steps.iter().filter(is_shown) {
                let (rate, text) = (rate_name(step.target_rate), step.warnings().join("; "));
                if !text.is_empty() {
                    add(format!("{rate}{repeat}: {text}"), step.check_complete().is_err());
                }
            }
            if run.steps.iter().any(|step| step.details.is_share) {
                let count = run.workload.client_count;
                add(format!("These are the results of only one of {count} clients"), true);
            }
            if let Some(error) = &run.error {
                add(format!("Ended early{repeat}: {error}"), true);
            }
        }
        warnings
    }

    fn describe(&self, subject: &str, rows: &[Row]) -> Vec<String> {
        let describe = |row: &Row| {
            let ratio = row.ratios.as_ref()?[0]?;
            let verdict = match ratio.significance {
                Significance::Unknown => "The noise is unknown without repeats of both.",
                Significance::WithinNoise => "The difference is within the noise.",
                Significance::BeyondNoise => "The difference exceeds the noise.",
            };
            let verdict = row.doubt.or(rows[0].doubt).map_or(verdict, Doubt::verdict);
            let (name, baseline) = (&self.series[row.series].name, &self.series[0].name);
            let times = significant(ratio.value);
            Some(format!("{subject} of {name} is {times} times that of {baseline}. {verdict}"))
        };
        rows.iter().filter_map(describe).collect()
    }
}

impl<'a> Series<'a> {
    /// The step at this rate of each repeat that has one.
    pub(crate) fn steps(&self, rate: Rate) -> impl Iterator<Item = &'a Step> + Clone {
        self.runs.iter().filter_map(move |run| run.steps.iter().rfind(|it| it.target_rate == rate))
    }

    pub(crate) fn spread(&self, rate: Rate, (_, figure): Column) -> Option<Spread> {
        Spread::of(self.steps(rate).filter_map(figure))
    }

    /// A suffix that identifies one of several repeats.
    pub(crate) fn repeat_name(&self, index: usize) -> String {
        if self.runs.len() > 1 { format!(", run {}", index + 1) } else { String::new() }
    }
}

/// The fields of a run's target and workload.
pub(crate) fn settings(run: &Run) -> BTreeMap<String, Value> {
    let fields = |part| if let Value::Object(fields) = part { Some(fields) } else { None };
    [json!(run.target), json!(run.workload)].into_iter().filter_map(fields).flatten().collect()
}

/// The first setting in which two runs differ, apart from `ignored`.
pub(crate) fn differing_setting(left: &Run, right: &Run, ignored: &[&str]) -> Option<String> {
    let right = settings(right);
    let differs = |(name, value): &(String, Value)| {
        !ignored.contains(&name.as_str()) && right.get(name) != Some(value)
    };
    settings(left).into_iter().find(differs).map(|(name, _)| name.replace('_', "-"))
}

pub(crate) fn rate_name(rate: Rate) -> String {
    rate.0.map_or("Full speed".into(), |rate| format!("{} records/s", significant(rate as f64)))
}

/// Runs without a `--label` are no repeats: the cluster may have changed between them.
fn is_repeat(first: &Run, run: &Run) -> bool {
    first.label == run.label
        && run.label != run.target.bootstrap_server
        && differing_setting(first, run, &INCIDENTAL_SETTINGS).is_none()
}

fn with_ratios(rows: impl Iterator<Item = Row>) -> Vec<Row> {
    let mut rows = Vec::from_iter(rows);
    if let [baseline @ Row { series: 0, .. }, others @ ..] = &mut rows[..] {
        for row in others {
            let pairs = row.figures.iter().zip(&baseline.figures);
            let is_inconclusive = row.doubt.or(baseline.doubt).is_some();
            let ratios = pairs.map(|(own, baseline)| {
                let ratio = own.as_ref()?.ratio_to(baseline.as_ref()?)?;
                let unjudged = Ratio { significance: Significance::Unknown, ..ratio };
                Some(if is_inconclusive { unjudged } else { ratio })
            });
            row.ratios = Some(ratios.collect());
        }
    }
    rows
}

fn p9999(Distribution { histogram, .. }: &Distribution) -> Option<f64> {
    (histogram.count() >= P9999_RECORDS_MIN).then(|| histogram.percentile_ms(99.99))
}
