//! Renders the benchmark page, the goals page and the README's table from stored results.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use harness::workspace_root;
use loadgen::number;

use super::rows::{
    Bound, COUNTS, HEADLINES, Job, ROWS, Row, SOAK, backend_jobs, id, shard_jobs, sustained_jobs,
};
use super::store::{Measurement, Store};
use super::{counts, shards};
use crate::statistics::ratio;
use crate::sustained::Figures;

const MISSED: &str = "**missed**";
const NOT_MEASURED: &str = "not measured";
/// How much worse than the minimal program Corelane may be where that misses a goal.
const MINIMAL_FACTOR: f64 = 1.5;
/// The README has its table between two of these lines.
const README_MARK: &str = "<!-- benchmark summary -->\n";

/// Writes the pages under `output`, and the README's table if `output` is the project's `docs`.
pub(super) fn publish(output: &Path, store: &Store) -> Result<(), String> {
    for (path, text) in pages(output, store)? {
        let written = fs::create_dir_all(path.parent().unwrap_or(output));
        let written = written.and_then(|()| fs::write(&path, text));
        written.map_err(|error| format!("{}: {error}", path.display()))?;
    }
    Ok(())
}

fn pages(output: &Path, store: &Store) -> Result<Vec<(PathBuf, String)>, String> {
    let goals = include_str!("goals.md.in").replace("{goals}\n", &goal_table(store));
    let mut pages = vec![
        (output.join("benchmarks.md"), benchmark_page(store)),
        (output.join("contributing/goals.md"), goals),
    ];
    if output == workspace_root().join("docs") {
        let path = workspace_root().join("README.md");
        let text = fs::read_to_string(&path).map_err(|error| format!("README.md: {error}"))?;
        let text = with_headlines(&text, store).ok_or("README.md lacks the marks of its table")?;
        pages.push((path, text));
    }
    Ok(pages)
}

fn benchmark_page(store: &Store) -> String {
    let jobs = ROWS.iter().flat_map(Row::jobs).chain(shard_jobs()).chain([SOAK]);
    let machines: BTreeSet<_> = jobs.filter_map(|job| Some(get(store, job)?.machine)).collect();
    let machines = Vec::from_iter(machines).join("; ");
    let soak = match get(store, SOAK) {
        Some(result) => format!("{} Commit: `{}`.", result.note, result.commit),
        None => "Not measured.".to_owned(),
    };
    include_str!("page.md.in")
        .replace("{machine}", if machines.is_empty() { NOT_MEASURED } else { &machines })
        .replace("{results}\n", &result_table(store))
        .replace("{sustained}\n", &sustained_table(store))
        .replace("{backends}\n", &backend_table(store))
        .replace("{counts}\n", &count_table(store))
        .replace("{shards}\n", &shard_table(store))
        .replace("{soak}", &soak)
}

/// `readme` with the current table between its marks, or `None` if it lacks them.
fn with_headlines(readme: &str, store: &Store) -> Option<String> {
    let (before, rest) = readme.split_once(README_MARK)?;
    let (_, after) = rest.split_once(README_MARK)?;
    let lines = HEADLINES.map(|(title, name)| {
        let row = ROWS.iter().find(|row| row.name == name).expect("a headline names a row");
        let (kafka, _) = row.baseline.expect("a headline compares with Kafka");
        let [corelane, kafka] = [row.subject, kafka].map(|job| cell(store, job, job.0.unit));
        format!("| {title} | {corelane} | {kafka} | {} |", commits(row, store))
    });
    let table = table("| | Corelane | Kafka 4.4.0 | Commit |\n|---|--:|--:|---|", lines);
    Some(format!("{before}{README_MARK}\n{table}\n{README_MARK}{after}"))
}

/// The rows that are not in the backend table, then the cause of each failed measurement.
pub(super) fn result_table(store: &Store) -> String {
    let heading = "| | Corelane | Compared with | Ratio | Commit |\n|---|--:|--:|--:|---|";
    let backends = Vec::from_iter(backend_jobs().iter().flat_map(|(_, jobs)| jobs).map(id));
    let rows = ROWS.iter().filter(|row| !backends.contains(&id(&row.subject)));
    let mut text = table(heading, rows.map(|row| result_line(row, store)));
    for row in ROWS {
        for result in row.jobs().filter_map(|job| get(store, job)) {
            if result.value.is_none() {
                text += &format!("\n*{}.* {}.\n", row.title, result.note.trim_end_matches('.'));
            }
        }
    }
    text
}

pub(super) fn result_line(row: &Row, store: &Store) -> String {
    let baseline = row.baseline.map(|(job, label)| format!("{label}: {}", cell(store, job, "")));
    format!(
        "| {} | {} | {} | {} | {} |",
        row.title,
        cell(store, row.subject, row.subject.0.unit),
        baseline.unwrap_or_default(),
        row.baseline.map(|_| number(judged_value(row, row.subject, store))).unwrap_or_default(),
        commits(row, store)
    )
}

/// The rows that have a goal, each with its verdict.
pub(super) fn goal_table(store: &Store) -> String {
    let heading = "| Name | | Baseline | Measured | Goal | Result | Minimal program | Commit |\n\
                   |---|---|---|--:|--:|---|--:|---|";
    table(heading, ROWS.iter().filter_map(|row| goal_line(row, store)))
}

fn goal_line(row: &Row, store: &Store) -> Option<String> {
    let (goal, value) = (row.goal?, judged_value(row, row.subject, store));
    let minimal = row.minimal.map(|job| judged_value(row, job, store));
    let (sign, limit) = match goal {
        Bound::AtMost(limit) => ('≤', limit),
        Bound::AtLeast(limit) => ('≥', limit),
    };
    let (baseline, unit) = match row.baseline {
        Some((_, label)) => (label, String::new()),
        None => ("", format!(" {}", row.subject.0.unit)),
    };
    let judged = value.filter(|_| !row.needs_one_run || is_from_one_run(row, store));
    let result = judged.map_or("not judged", |value| verdict(goal, value, minimal.flatten()));
    let is_warming = compared(row, store).any(|result| result.still_warming);
    Some(format!(
        "| `{}` | {} | {baseline} | {}{unit}{} | {sign} {}{unit} | {} | {} | {} |",
        row.name,
        row.title,
        number(value),
        if is_warming { "†" } else { "" },
        number(Some(limit)),
        result,
        minimal.map(number).unwrap_or_default(),
        commits(row, store)
    ))
}

fn verdict(goal: Bound, value: f64, minimal: Option<f64>) -> &'static str {
    let meets = |bound, value| match bound {
        Bound::AtMost(limit) => value <= limit,
        Bound::AtLeast(limit) => value >= limit,
    };
    let fallback = minimal.filter(|it| !meets(goal, *it)).map(|minimal| match goal {
        Bound::AtMost(_) => Bound::AtMost(minimal * MINIMAL_FACTOR),
        Bound::AtLeast(_) => Bound::AtLeast(minimal / MINIMAL_FACTOR),
    });
    if meets(goal, value) {
        "met"
    } else if fallback.is_some_and(|bound| meets(bound, value)) {
        "missed, as by the minimal program"
    } else {
        MISSED
    }
}

/// The machine's speed varies between runs.
fn is_from_one_run(row: &Row, store: &Store) -> bool {
    let runs = Vec::from_iter(compared(row, store).map(|result| result.run));
    matches!(runs[..], [Some(subject), Some(baseline)] if subject == baseline)
}

/// The ratio of `subject` to the baseline, or its value in a row without one.
fn judged_value(row: &Row, subject: Job, store: &Store) -> Option<f64> {
    let value = |job| get(store, job).and_then(|result| result.value);
    row.baseline.map_or(value(subject), |(job, _)| ratio(value(subject), value(job)))
}

/// The commit of Corelane's result, then the baseline's if it differs.
fn commits(row: &Row, store: &Store) -> String {
    commit_list(compared(row, store))
}

fn commit_list(results: impl Iterator<Item = Measurement>) -> String {
    let mut commits: Vec<_> = results.map(|it| format!("`{}`", it.commit)).collect();
    commits.dedup();
    commits.join(", ")
}

/// The stored results of a row's subject and baseline.
fn compared(row: &Row, store: &Store) -> impl Iterator<Item = Measurement> {
    let jobs = [Some(row.subject), row.baseline.map(|(job, _)| job)];
    jobs.into_iter().filter_map(|job| get(store, job?))
}

fn cell(store: &Store, job: Job, unit: &str) -> String {
    match get(store, job) {
        None => NOT_MEASURED.to_owned(),
        Some(Measurement { value: None, .. }) => "failed".to_owned(),
        Some(Measurement { value, still_warming, .. }) => {
            let text = format!("{} {unit}", number(value));
            format!("{}{}", text.trim_end(), if still_warming { "†" } else { "" })
        }
    }
}

/// A Markdown table, with the footnote if a line refers to it.
fn table(heading: &str, lines: impl IntoIterator<Item = String>) -> String {
    let lines: String = lines.into_iter().map(|line| line + "\n").collect();
    let footnote = "\n† The warm-up ended before the CPU per round was steady.\n";
    format!("{heading}\n{lines}{}", if lines.contains('†') { footnote } else { "" })
}

fn sustained_table(store: &Store) -> String {
    let (columns, rule) = (Figures::COLUMNS.join(" | "), "--:|".repeat(Figures::COLUMNS.len()));
    let lines = sustained_jobs().into_iter().filter_map(|(title, job @ (_, setup))| {
        let result = get(store, job)?;
        let cell = |name| number(result.table.first().and_then(|line| line.get(name)).copied());
        let (server, cells) = (setup.target.name(), Figures::COLUMNS.map(cell).join(" | "));
        let mark = if result.still_warming { "†" } else { "" };
        Some(format!("| {title} | {server}{mark} | {cells} | `{}` |", result.commit))
    });
    table(&format!("| Load | Server | {columns} | Commit |\n|---|---|{rule}---|"), lines)
}

fn backend_table(store: &Store) -> String {
    let lines = backend_jobs().map(|(title, jobs)| {
        let cells = jobs.map(|job| cell(store, job, job.0.unit)).join(" | ");
        let results = jobs.into_iter().filter_map(|job| get(store, job));
        format!("| {title} | {cells} | {} |", commit_list(results))
    });
    table("| Load | io_uring | epoll | glommio | Commit |\n|---|--:|--:|--:|---|", lines)
}

fn count_table(store: &Store) -> String {
    let lines = COUNTS.into_iter().flat_map(|(request, job)| {
        let mut result = get(store, job).unwrap_or_default();
        let lines = counts::table_lines(request, &result.table.pop().unwrap_or_default());
        let commit = if result.commit.is_empty() { "–" } else { &result.commit };
        Vec::from_iter(lines.iter().map(|line| format!("{line} `{commit}` |")))
    });
    table(&format!("{} Commit |\n{}---|", counts::HEADING, counts::RULE), lines)
}

fn shard_table(store: &Store) -> String {
    let heading = format!(
        "| Load | Shards | {} | Commit |\n|---|--:|{}---|",
        shards::COLUMNS.join(" | "),
        "--:|".repeat(shards::COLUMNS.len())
    );
    let lines = shard_jobs().into_iter().map(|job @ (load, setup)| {
        let mut result = get(store, job).unwrap_or_default();
        let cells = shard_cells(&result.table.pop().unwrap_or_default());
        let commit = if result.commit.is_empty() { "–" } else { &result.commit };
        format!("| {} | {} | {cells} | `{commit}` |", load.name, setup.settings[0].1)
    });
    table(&heading, lines)
}

fn shard_cells(line: &BTreeMap<String, f64>) -> String {
    let cell = |column: &str| match line.get(column) {
        Some(count) if count.fract() == 0.0 && *count < 100.0 => count.to_string(),
        value => number(value.copied()),
    };
    shards::COLUMNS.map(cell).join(" | ")
}

fn get(store: &Store, (load, setup): Job) -> Option<Measurement> {
    let result = store.get(load.name, setup.name)?;
    Some(Measurement { value: result.figure(load.column), ..result })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn measured(value: f64, commit: &str) -> Measurement {
        Measurement { commit: commit.to_owned(), ..Measurement::of(value) }
    }

    #[test]
    fn the_ratio_to_the_bare_program_is_judged_only_within_one_run() {
        let directory = tempfile::tempdir().unwrap();
        let store = Store::open(directory.path().to_owned()).unwrap();
        let row = ROWS.iter().find(|row| row.name == "bare-bulk").unwrap();
        let put = |setup, value, run| {
            store.put("rf3-bulk", setup, &Measurement { run, ..Measurement::of(value) }).unwrap();
        };
        for (value, run, bare_run, expected) in [
            (13.0, Some(1), Some(1), "met"),
            (13.1, Some(1), Some(1), MISSED),
            (13.0, Some(2), Some(1), "not judged"),
            (13.0, None, None, "not judged"),
        ] {
            put("corelane-beside-bare", value, run);
            put("bare-3", 10.0, bare_run);
            let line = goal_line(row, &store).unwrap();
            assert!(line.contains(&format!("| ≤ 1.30 | {expected} |")), "{line}");
        }
    }

    #[test]
    fn a_row_judges_its_own_column_of_a_shared_result() {
        let directory = tempfile::tempdir().unwrap();
        let store = Store::open(directory.path().to_owned()).unwrap();
        let table = vec![BTreeMap::from([("leader allocations".to_owned(), 7.0)])];
        let result = Measurement { table, ..measured(31_000.0, "a") };
        store.put("count-produce", "corelane-counted", &result).unwrap();
        let goals = goal_table(&store);
        assert!(goals.contains("| 31,000 instructions | ≤ 30,000 instructions | **missed** |"));
        assert!(goals.contains("| 7.00 allocations | ≤ 8.00 allocations | met |"));
        assert!(goals.contains("| ≤ 3.00 allocations | not judged |"));
    }

    #[test]
    fn a_goal_is_judged_only_from_measured_values() {
        let directory = tempfile::tempdir().unwrap();
        let store = Store::open(directory.path().to_owned()).unwrap();
        let check = |setup, result: Measurement, values: &str, verdict: &str| {
            store.put("small", setup, &result).unwrap();
            let row = ROWS.iter().find(|row| row.name == "small").unwrap();
            let line = result_line(row, &store);
            assert!(line.ends_with(values), "{line}");
            let line = goal_line(row, &store).unwrap();
            assert!(line.contains(verdict), "{line}");
        };
        let unjudged = "| – | ≤ 0.200 | not judged |";
        let values = "| 2.00 µs/record | Kafka: not measured | – | `a` |";
        check("corelane-1", measured(2.0, "a"), values, unjudged);
        let values = "| Kafka: 10.0 | 0.200 | `a` |";
        check("kafka-1", measured(10.0, "a"), values, "| 0.200 | ≤ 0.200 | met |  | `a` |");
        let cold = Measurement { still_warming: true, ..measured(5.0, "b") };
        let values = "| Kafka: 5.00† | 0.400 | `a`, `b` |";
        check("kafka-1", cold, values, "| 0.400† | ≤ 0.200 | **missed** |");
        let failed = Measurement { value: None, note: "Failed: x".into(), ..measured(0.0, "b") };
        let values = "| failed | Kafka: 5.00† | – | `b` |";
        check("corelane-1", failed, values, "| ≤ 0.200 | not judged |");
        assert!(result_table(&store).contains("100 B, `batch.size=1`: CPU.* Failed: x.\n"));
    }

    #[test]
    fn the_minimal_program_excuses_a_miss_only_if_it_misses_too() {
        let (at_most, at_least) = (Bound::AtMost(3.0), Bound::AtLeast(3.0));
        let excused = "missed, as by the minimal program";
        for (goal, value, minimal, expected) in [
            (at_most, 3.0, Some(9.0), "met"),
            (at_most, 6.0, Some(4.0), excused),
            (at_most, 6.1, Some(4.0), "**missed**"),
            (at_most, 3.1, Some(3.0), "**missed**"),
            (at_most, 3.1, None, "**missed**"),
            (at_least, 1.0, Some(1.5), excused),
            (at_least, 0.9, Some(1.5), "**missed**"),
            (at_least, 2.9, Some(3.0), "**missed**"),
        ] {
            assert_eq!(verdict(goal, value, minimal), expected, "{goal:?} {value} {minimal:?}");
        }
    }

    #[test]
    fn only_the_text_between_the_readme_marks_is_replaced() {
        let directory = tempfile::tempdir().unwrap();
        let store = Store::open(directory.path().to_owned()).unwrap();
        store.put("memory", "corelane-1", &measured(20.0, "a")).unwrap();
        let stale = format!("before\n{README_MARK}stale\n{README_MARK}after\n");
        let readme = with_headlines(&stale, &store).unwrap();
        assert!(readme.starts_with("before\n") && readme.ends_with("after\n"), "{readme}");
        assert!(readme.contains("| 20.0 MB | not measured | `a` |"), "{readme}");
        assert!(!readme.contains("stale"), "{readme}");
        assert_eq!(with_headlines(&readme, &store), Some(readme));
        assert_eq!(with_headlines("no marks", &store), None);
    }

    #[test]
    fn the_pages_equal_the_stored_results() {
        let docs = workspace_root().join("docs");
        let store = Store::open(docs.join("benchmarks/results")).unwrap();
        if std::env::var_os("UPDATE_DOCS").is_some() {
            publish(&docs, &store).unwrap();
        }
        let pages = pages(&docs, &store).unwrap();
        assert_eq!(pages.len(), 3);
        for (path, text) in pages {
            assert!(
                fs::read_to_string(&path).is_ok_and(|stored| stored == text),
                "{} is stale: run UPDATE_DOCS=1 cargo test -p bench --lib page",
                path.display()
            );
        }
    }
}
