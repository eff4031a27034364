//! Renders the benchmark pages and the README's table from stored results.

mod goals;
mod plot;
mod table;

use std::fs;
use std::path::{Path, PathBuf};

use harness::workspace_root;

pub(super) use self::goals::goal_table;
use self::table::{Table, stored};
use super::goals::has_goal;
use super::rows::{CAPACITY_JOBS, HEADLINES, Job, QUESTIONS, ROWS, Row, SCALING_JOBS};
use super::store::Store;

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
        .replace("{results}\n", &result_table(store, &further_rows()));
    let curve = |job: Job| (job.1.target.name(), stored(store, job).unwrap_or_default().table);
    let mut pages = vec![
        (
            output.join("benchmarks/capacity.svg"),
            plot::render(&plot::CAPACITY, &CAPACITY_JOBS.map(curve)),
        ),
        (output.join("benchmarks.md"), questions),
        (output.join("contributing/goals.md"), goals),
        (output.join("contributing/benchmarking.md"), details),
    ];
    if SCALING_JOBS.iter().any(|job| stored(store, *job).is_some()) {
        let plot = plot::render(&plot::SCALING, &SCALING_JOBS.map(curve));
        pages.push((output.join("benchmarks/scaling.svg"), plot));
    }
    if output == workspace_root().join("docs") {
        let path = workspace_root().join("README.md");
        let text = fs::read_to_string(&path).map_err(|error| format!("README.md: {error}"))?;
        let text = with_headlines(&text, store).ok_or("README.md lacks the marks of its table")?;
        pages.push((path, text));
    }
    Ok(pages)
}

/// The rows that no other table shows.
fn further_rows() -> Vec<Row> {
    let mut rows = ROWS.to_vec();
    rows.retain(|row| !has_goal(row) && QUESTIONS.iter().all(|(_, name)| *name != row.name));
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::suite::store::Measurement;

    #[test]
    fn only_the_text_between_the_readme_marks_is_replaced() {
        let directory = tempfile::tempdir().unwrap();
        let store = Store::open(directory.path().to_owned()).unwrap();
        let result = Measurement { commit: "a+pgo".to_owned(), ..Measurement::of(20.0) };
        store.put("leader-killed", "corelane-3", &result).unwrap();
        let stale = format!("before\n{README_MARK}stale\n{README_MARK}after\n");
        let readme = with_headlines(&stale, &store).unwrap();
        assert!(readme.starts_with("before\n") && readme.ends_with("after\n"), "{readme}");
        assert!(readme.contains("| 20.0 ms | not measured |\n"), "{readme}");
        assert!(readme.contains("with the profile-guided build"), "{readme}");
        assert!(!readme.contains("stale"), "{readme}");
        assert_eq!(with_headlines(&readme, &store), Some(readme));
        assert_eq!(with_headlines("no marks", &store), None);
    }

    #[test]
    fn every_stored_result_belongs_to_one_of_at_most_forty_rows() {
        assert!(ROWS.len() <= 40, "each release must measure every row: delete one first");
        let jobs = ROWS.iter().flat_map(Row::jobs);
        let files =
            Vec::from_iter(jobs.map(|(load, setup)| format!("{}.{}.json", load.name, setup.name)));
        for entry in fs::read_dir(workspace_root().join("docs/benchmarks/results")).unwrap() {
            let name = entry.unwrap().file_name().into_string().unwrap();
            assert!(files.contains(&name), "no row shows {name}");
        }
    }

    #[test]
    fn the_pages_equal_the_stored_results() {
        let docs = workspace_root().join("docs");
        let store = Store::open(docs.join("benchmarks/results")).unwrap();
        if std::env::var_os("UPDATE_DOCS").is_some() {
            publish(&docs, &store).unwrap();
        }
        let pages = pages(&docs, &store).unwrap();
        assert_eq!(pages.len(), 5);
        for (path, text) in pages {
            assert!(
                fs::read_to_string(&path).is_ok_and(|stored| stored == text),
                "{} is stale: run UPDATE_DOCS=1 cargo test -p bench --lib page",
                path.display()
            );
        }
    }
}
