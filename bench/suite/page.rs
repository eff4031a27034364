//! Renders the benchmark pages and the README's table from stored results.

mod goals;
mod plot;
mod table;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use harness::workspace_root;
use loadgen::number;

pub(super) use self::goals::goal_table;
use self::table::{Table, stored};
use super::goals::has_goal;
use super::rows::{
    CAPACITY_JOBS, COUNTS, HEADLINES, Job, QUESTIONS, ROWS, Row, SCALING_JOBS, SOAK, backend_jobs,
    id, shard_jobs, sustained_jobs,
};
use super::store::Store;
use super::{counts, scaling, shards};
use crate::sustained::Figures;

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

/// The values of these rows, without their goals.
pub(super) fn result_table(store: &Store, rows: &[Row]) -> String {
    let heading = "| Measurement | Corelane | Baseline | Ratio | Name |\n|---|--:|--:|--:|---|";
    let mut table = Table::new(store, heading, rows.iter().flat_map(Row::compared));
    for row in rows {
        let cells = table.comparison(row).join(" | ");
        table.push(&[row.title, &cells, &format!("`{}`", row.name)]);
    }
    table.finish()
}

fn pages(output: &Path, store: &Store) -> Result<Vec<(PathBuf, String)>, String> {
    let questions =
        include_str!("page/benchmarks.md.in").replace("{questions}\n", &question_table(store));
    let goals = include_str!("page/goals.md.in").replace("{goals}\n", &goal_table(store));
    let details = include_str!("page/benchmarking.md.in")
        .replace("{results}\n", &result_table(store, &further_rows()))
        .replace("{sustained}\n", &sustained_table(store))
        .replace("{backends}\n", &backend_table(store))
        .replace("{counts}\n", &count_table(store))
        .replace("{shards}\n", &shard_table(store))
        .replace("{scaling}\n", &scaling_table(store))
        .replace("{soak}\n", &soak_table(store));
    let curve = |job: Job| (job.1.target.name(), stored(store, job).unwrap_or_default().table);
    let mut pages = vec![
        (
            output.join("benchmarks/scaling.svg"),
            plot::render(&plot::SCALING, &SCALING_JOBS.map(curve)),
        ),
        (
            output.join("benchmarks/capacity.svg"),
            plot::render(&plot::CAPACITY, &CAPACITY_JOBS.map(curve)),
        ),
        (output.join("benchmarks.md"), questions),
        (output.join("contributing/goals.md"), goals),
        (output.join("contributing/benchmarking.md"), details),
    ];
    if output == workspace_root().join("docs") {
        let path = workspace_root().join("README.md");
        let text = fs::read_to_string(&path).map_err(|error| format!("README.md: {error}"))?;
        let text = with_headlines(&text, store).ok_or("README.md lacks the marks of its table")?;
        pages.push((path, text));
    }
    Ok(pages)
}

/// The rows that no other table shows, except for the comparisons with old releases.
fn further_rows() -> Vec<Row> {
    let mut detailed = backend_jobs().map(|(_, jobs)| jobs).concat();
    detailed.extend(COUNTS.map(|(_, job)| job));
    let mut rows = ROWS.to_vec();
    rows.retain(|row| !has_goal(row) && QUESTIONS.iter().all(|(_, name)| *name != row.name));
    rows.retain(|row| detailed.iter().all(|job| id(job) != id(&row.subject)));
    rows.retain(|row| row.compared().all(|(_, setup)| !setup.is_old_release));
    rows
}

/// `readme` with the current table between its marks, or `None` if it lacks them.
fn with_headlines(readme: &str, store: &Store) -> Option<String> {
    let (before, rest) = readme.split_once(README_MARK)?;
    let (_, after) = rest.split_once(README_MARK)?;
    let jobs = HEADLINES.iter().flat_map(|(_, name)| Row::by_name(name).compared());
    let mut table = Table::new(store, "| | Corelane | Kafka 4.4.0 |\n|---|--:|--:|", jobs);
    for &(title, name) in HEADLINES {
        let row = Row::by_name(name);
        let (kafka, _) = row.baseline.expect("a headline compares with Kafka");
        let [corelane, kafka] = [row.subject, kafka].map(|job| table.cell(job));
        table.push(&[title, &corelane, &kafka]);
    }
    Some(format!("{before}{README_MARK}\n{}\n{README_MARK}{after}", table.finish()))
}

fn question_table(store: &Store) -> String {
    let heading = "| Question | Measurement | Corelane | Compared with |\n|---|---|--:|--:|";
    let jobs = QUESTIONS.iter().flat_map(|(_, name)| Row::by_name(name).compared());
    let mut table = Table::new(store, heading, jobs);
    for &(question, name) in QUESTIONS {
        let row = Row::by_name(name);
        let [value, baseline, _] = table.comparison(row);
        table.push(&[question, row.title, &value, &baseline]);
    }
    table.finish()
}

fn sustained_table(store: &Store) -> String {
    let (columns, rule) = (Figures::COLUMNS.join(" | "), "--:|".repeat(Figures::COLUMNS.len()));
    let heading = format!("| Load | Server | {columns} |\n|---|---|{rule}");
    let mut table = Table::new(store, &heading, sustained_jobs().into_iter().map(|(_, job)| job));
    for (title, job) in sustained_jobs() {
        let (server, figures) = (table.marked(job.1.target.name(), job), figures(store, job));
        let cells = Figures::COLUMNS.map(|name| number(figures.get(name).copied()));
        table.push(&[title, &server, &cells.join(" | ")]);
    }
    table.finish()
}

fn backend_table(store: &Store) -> String {
    let heading = "| Load | io_uring | epoll | glommio |\n|---|--:|--:|--:|";
    let mut table = Table::new(store, heading, backend_jobs().into_iter().flat_map(|it| it.1));
    for (title, jobs) in backend_jobs() {
        let cells = jobs.map(|job| table.cell(job)).join(" | ");
        table.push(&[title, &cells]);
    }
    table.finish()
}

fn count_table(store: &Store) -> String {
    let heading = format!("{}\n{}", counts::HEADING, counts::RULE);
    let mut table = Table::new(store, &heading, COUNTS.map(|(_, job)| job));
    for (request, job) in COUNTS {
        let name = table.marked(&request.to_string(), job);
        for cells in counts::role_cells(request, &figures(store, job)) {
            table.push(&[&name, &cells]);
        }
    }
    table.finish()
}

fn shard_table(store: &Store) -> String {
    let (columns, rule) = (shards::COLUMNS.join(" | "), "--:|".repeat(shards::COLUMNS.len()));
    let heading = format!("| Load | Shards | {columns} |\n|---|--:|{rule}");
    let mut table = Table::new(store, &heading, shard_jobs());
    for job @ (load, setup) in shard_jobs() {
        let (name, figures) = (table.marked(load.name, job), figures(store, job));
        let cells = shards::COLUMNS.map(|column| match figures.get(column) {
            Some(count) if count.fract() == 0.0 && *count < 100.0 => count.to_string(),
            value => number(value.copied()),
        });
        table.push(&[&name, setup.settings[0].1, &cells.join(" | ")]);
    }
    table.finish()
}

fn scaling_table(store: &Store) -> String {
    let counts = [scaling::CORES, scaling::CLIENT_CORES];
    let figures = [scaling::PEAK, scaling::P99, scaling::NODE_BUSY, scaling::CLIENT_BUSY];
    let columns = [&counts[..], &figures].concat();
    let rule = "--:|".repeat(columns.len());
    let heading = format!("| Server | {} |\n|---|{rule}", columns.join(" | "));
    let mut table = Table::new(store, &heading, SCALING_JOBS);
    for job in SCALING_JOBS {
        let server = table.marked(job.1.target.name(), job);
        for line in stored(store, job).unwrap_or_default().table {
            let counts = counts.map(|it| line.get(it).map(f64::to_string).unwrap_or_default());
            let figures = figures.map(|it| number(line.get(it).copied()));
            table.push(&[&server, &counts.join(" | "), &figures.join(" | ")]);
        }
    }
    table.finish()
}

fn soak_table(store: &Store) -> String {
    let mut table = Table::new(store, "| Memory at the end | Outcome |\n|--:|---|", [SOAK]);
    let (memory, result) = (table.cell(SOAK), stored(store, SOAK).unwrap_or_default());
    table.push(&[&memory, &result.note]);
    table.finish()
}

/// The only line of a result's detail table, by column. It is empty if there is no result.
fn figures(store: &Store, job: Job) -> BTreeMap<String, f64> {
    stored(store, job).and_then(|mut result| result.table.pop()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::suite::store::Measurement;

    #[test]
    fn only_the_text_between_the_readme_marks_is_replaced() {
        let directory = tempfile::tempdir().unwrap();
        let store = Store::open(directory.path().to_owned()).unwrap();
        let result = Measurement { commit: "a+pgo".to_owned(), ..Measurement::of(20.0) };
        store.put("memory", "corelane-1", &result).unwrap();
        let stale = format!("before\n{README_MARK}stale\n{README_MARK}after\n");
        let readme = with_headlines(&stale, &store).unwrap();
        assert!(readme.starts_with("before\n") && readme.ends_with("after\n"), "{readme}");
        assert!(readme.contains("| 20.0 MB | not measured |\n"), "{readme}");
        assert!(readme.contains("with the profile-guided build"), "{readme}");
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
        assert_eq!(pages.len(), 6);
        for (path, text) in pages {
            assert!(
                fs::read_to_string(&path).is_ok_and(|stored| stored == text),
                "{} is stale: run UPDATE_DOCS=1 cargo test -p bench --lib page",
                path.display()
            );
        }
    }
}
