//! Renders the benchmark page from stored results.

use std::collections::{BTreeMap, BTreeSet};

use loadgen::number;

use super::rows::{Job, ROWS, Row, SOAK, id, shard_jobs};
use super::store::{Measurement, Store};
use super::{shards, soak};
use crate::scenario::Bound;
use crate::table::ratio;

const NOT_MEASURED: &str = "not measured";
/// The README has the summary table between two of these lines.
const README_MARK: &str = "<!-- benchmark summary -->\n";

pub(super) fn render(store: &Store) -> String {
    let jobs = ROWS.iter().flat_map(Row::jobs).chain(shard_jobs()).chain([SOAK]);
    let results: Vec<_> = jobs.filter_map(|job| get(store, job)).collect();
    let distinct = |field: fn(&Measurement) -> &str| {
        let values: BTreeSet<_> = results.iter().map(field).collect();
        if values.is_empty() { NOT_MEASURED.to_owned() } else { Vec::from_iter(values).join("; ") }
    };
    include_str!("page.md.in")
        .replace("{summary}\n", &summary(store))
        .replace("{machine}", &distinct(|result| &result.machine))
        .replace("{commit}", &distinct(|result| &result.commit))
        .replace("{shards}\n", &shard_table(store))
        .replace("{soak}\n", &soak_table(store))
        .replace("{rounds}\n", &rounds_table(store))
}

/// `readme` with the current summary, if it has the marks.
pub(super) fn quote(readme: &str, store: &Store) -> Option<String> {
    let (before, rest) = readme.split_once(README_MARK)?;
    let (_, after) = rest.split_once(README_MARK)?;
    Some(format!("{before}{README_MARK}\n{}\n{README_MARK}{after}", summary(store)))
}

pub(super) fn summary(store: &Store) -> String {
    let lines: String = ROWS.iter().map(|row| summary_line(row, store) + "\n").collect();
    let note = "\n† The warm-up ended before the CPU per round was steady.\n";
    let note = if lines.contains('†') { note } else { "" };
    format!(
        "| | Corelane | Compared with | Ratio | Goal | Result |\n\
         |---|--:|--:|--:|--:|---|\n{lines}{note}"
    )
}

pub(super) fn summary_line(row: &Row, store: &Store) -> String {
    let value = |job| get(store, job).and_then(|result| result.value);
    let cell = |job, unit: &str| match get(store, job) {
        None => NOT_MEASURED.to_owned(),
        Some(Measurement { value: None, .. }) => "failed".to_owned(),
        Some(Measurement { value, still_warming, .. }) => {
            format!("{}{unit}{}", number(value), if still_warming { "†" } else { "" })
        }
    };
    let unit = format!(" {}", row.subject.0.unit);
    let ratio = row.baseline.map(|(job, _)| ratio(value(row.subject), value(job)));
    let (judged, goal_unit) = ratio.map_or((value(row.subject), &*unit), |ratio| (ratio, ""));
    let bound = |sign, limit| format!("{sign} {}{goal_unit}", number(Some(limit)));
    let (goal, is_met) = match row.goal {
        Some(Bound::AtMost(limit)) => (bound('≤', limit), judged.map(|it| it <= limit)),
        Some(Bound::AtLeast(limit)) => (bound('≥', limit), judged.map(|it| it >= limit)),
        None => (String::new(), None),
    };
    format!(
        "| {} | {} | {} | {} | {goal} | {} |",
        row.title,
        cell(row.subject, &unit),
        row.baseline.map(|(job, label)| format!("{label}: {}", cell(job, ""))).unwrap_or_default(),
        ratio.map(number).unwrap_or_default(),
        is_met.map_or("", |is_met| if is_met { "met" } else { "**missed**" })
    )
}

fn shard_table(store: &Store) -> String {
    let mut text = heading(&[&["Load", "Shards"], &shards::COLUMNS[..]].concat());
    for job @ (load, setup) in shard_jobs() {
        let line = get(store, job).and_then(|mut result| result.table.pop()).unwrap_or_default();
        let cells = cells(&shards::COLUMNS, &line);
        text += &format!("| {} | {} {cells}", load.name, setup.settings[0].1);
    }
    text
}

fn soak_table(store: &Store) -> String {
    let Some(result) = get(store, SOAK) else { return "Not measured.\n".to_owned() };
    let lines: String = result.table.iter().map(|line| cells(&soak::COLUMNS, line)).collect();
    format!("{}\n\n{}{lines}", result.note, heading(&soak::COLUMNS))
}

fn rounds_table(store: &Store) -> String {
    let mut text = "| Row | Setup | Rounds | Last round |\n|---|---|---|---|\n".to_owned();
    let mut seen = BTreeSet::new();
    for row in ROWS {
        for job @ (load, setup) in row.jobs().filter(|job| seen.insert(id(job))) {
            let Some(result) = get(store, job) else { continue };
            let rounds: Vec<_> = result.rounds.iter().map(|value| number(Some(*value))).collect();
            let (rounds, note) = (rounds.join("; "), result.note.replace('|', "\\|"));
            let (name, unit) = (row.name, load.unit);
            text += &format!("| `{name}` | {} | {rounds} {unit} | {note} |\n", setup.name);
        }
    }
    text
}

fn heading(columns: &[&str]) -> String {
    format!("| {} |\n|{}\n", columns.join(" | "), "--:|".repeat(columns.len()))
}

fn cells(columns: &[&str], line: &BTreeMap<String, f64>) -> String {
    let cell = |column: &&str| match line.get(*column) {
        Some(count) if count.fract() == 0.0 && *count < 100.0 => count.to_string(),
        value => number(value.copied()),
    };
    format!("| {} |\n", columns.iter().map(cell).collect::<Vec<_>>().join(" | "))
}

fn get(store: &Store, (load, setup): Job) -> Option<Measurement> {
    store.get(load.name, setup.name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_goal_is_judged_only_from_measured_values() {
        let folder = tempfile::tempdir().unwrap();
        let store = Store::open(folder.path().to_owned()).unwrap();
        let check = |setup, result: Measurement, expected: &str| {
            store.put("rf3-bulk", setup, &result).unwrap();
            let page = render(&store);
            let first_row = page.lines().nth(4).unwrap();
            assert!(first_row.ends_with(expected), "{first_row}");
        };
        let of = Measurement::of;
        check("corelane-3", of(2.0), "| 2.00 s/GB | Kafka: not measured | – | ≤ 0.250 |  |");
        check("kafka-3", of(8.0), "| Kafka: 8.00 | 0.250 | ≤ 0.250 | met |");
        let cold = Measurement { still_warming: true, ..of(5.0) };
        check("kafka-3", cold, "| Kafka: 5.00† | 0.400 | ≤ 0.250 | **missed** |");
        check("corelane-3", Measurement::default(), "| failed | Kafka: 5.00† | – | ≤ 0.250 |  |");

        let readme = quote(&format!("a\n{README_MARK}stale\n{README_MARK}b\n"), &store).unwrap();
        assert!(readme.contains(&summary(&store)) && !readme.contains("stale"), "{readme}");
        assert_eq!(quote(&readme, &store), Some(readme));
    }
}
