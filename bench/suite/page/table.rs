//! A Markdown table of stored results. It says once where they come from, and marks exceptions.

use std::collections::BTreeMap;

use loadgen::number;

use crate::servers::Target;
use crate::statistics::ratio;
use crate::suite::rows::{Job, Row};
use crate::suite::store::{Measurement, Store};

const ALL_MEMORY: &str = "without a memory limit";
const STILL_WARMING: &str = "The warm-up ended before the CPU per round was steady.";

/// Phrases for the commit, the build, the machine and the memory. An empty one does not apply.
type Origin = [String; 4];

pub(super) struct Table<'a> {
    store: &'a Store,
    /// The origin of most of Corelane's results.
    usual: Origin,
    text: String,
    footnotes: Vec<String>,
}

impl<'a> Table<'a> {
    /// `heading` includes its rule, and `jobs` are those that the table will show.
    pub(super) fn new(
        store: &'a Store,
        heading: &str,
        jobs: impl IntoIterator<Item = Job>,
    ) -> Self {
        let mut counts = BTreeMap::<Origin, usize>::new();
        for job @ (_, setup) in jobs {
            let is_own = setup.target == Target::Corelane;
            if let Some(result) = stored(store, job).filter(|it| is_own && it.value.is_some()) {
                *counts.entry(origin(&result, setup.target)).or_default() += 1;
            }
        }
        let (usual, _) = counts.into_iter().max_by_key(|(_, count)| *count).unwrap_or_default();
        Self { store, usual, text: format!("{heading}\n"), footnotes: Vec::new() }
    }

    /// The cells of a row's value, its labelled baseline and their ratio.
    pub(super) fn comparison(&mut self, row: &Row) -> [String; 3] {
        let value = self.cell(row.subject);
        let Some((job, label)) = row.baseline else {
            return [value, String::new(), String::new()];
        };
        let baseline = format!("{label}: {}", self.cell(job));
        [value, baseline, number(ratio_to(self.store, row, job))]
    }

    /// A job's value with its unit and marks.
    pub(super) fn cell(&mut self, job: Job) -> String {
        let text = match stored(self.store, job).map(|result| result.value) {
            None => "not measured".to_owned(),
            Some(None) => "failed".to_owned(),
            Some(value) => format!("{} {}", number(value), job.0.unit),
        };
        self.marked(&text, job)
    }

    /// `text` with the numbers of the footnotes that apply to a job's result.
    fn marked(&mut self, text: &str, job: Job) -> String {
        let notes = stored(self.store, job).map(|result| self.exceptions(&result, job.1.target));
        let mut numbers = Vec::new();
        for note in notes.unwrap_or_default() {
            let index = self.footnotes.iter().take_while(|known| **known != note).count();
            if index == self.footnotes.len() {
                self.footnotes.push(note);
            }
            numbers.push((index + 1).to_string());
        }
        if numbers.is_empty() {
            text.to_owned()
        } else {
            format!("{text} [{}]", numbers.join(", "))
        }
    }

    pub(super) fn push(&mut self, cells: &[&str]) {
        self.text += &format!("| {} |\n", cells.join(" | "));
    }

    /// The table, its usual origin and its footnotes.
    pub(super) fn finish(self) -> String {
        let mut text = self.text;
        let mut usual = self.usual.to_vec();
        usual.retain(|phrase| !phrase.is_empty() && phrase.as_str() != ALL_MEMORY);
        if !usual.is_empty() {
            let start = if self.footnotes.is_empty() { "The" } else { "Unless noted, the" };
            text += &format!("\n{start} benchmark suite ran {}.\n", usual.join(", "));
        }
        for (index, note) in self.footnotes.iter().enumerate() {
            text += &format!("\n[{}] {note}\n", index + 1);
        }
        text
    }

    fn exceptions(&self, result: &Measurement, target: Target) -> Vec<String> {
        let mut phrases = origin(result, target).to_vec();
        phrases.retain(|phrase| !phrase.is_empty() && !self.usual.contains(phrase));
        let has_error = result.value.is_none() && !result.note.is_empty();
        let notes = [
            (!phrases.is_empty()).then(|| format!("This was measured {}.", phrases.join(", "))),
            result.still_warming.then(|| STILL_WARMING.to_owned()),
            has_error.then(|| format!("{}.", result.note.trim_end_matches('.'))),
        ];
        notes.into_iter().flatten().collect()
    }
}

/// A job's result, whose value is the figure that the job's load selects.
pub(super) fn stored(store: &Store, (load, setup): Job) -> Option<Measurement> {
    let result = store.get(load.name, setup.name)?;
    Some(Measurement { value: result.figure(load.column), ..result })
}

/// The ratio of a row's value to that of `baseline`, if both are from the same machine.
fn ratio_to(store: &Store, row: &Row, baseline: Job) -> Option<f64> {
    let (result, baseline) = (stored(store, row.subject)?, stored(store, baseline)?);
    let is_comparable = result.machine_and_memory().0 == baseline.machine_and_memory().0;
    ratio(result.value, baseline.value).filter(|_| is_comparable)
}

fn origin(result: &Measurement, target: Target) -> Origin {
    // An unreadable file has none.
    if result.commit.is_empty() {
        return Origin::default();
    }
    let (commit, build) = result.commit.split_once('+').unwrap_or((result.commit.as_str(), ""));
    let build = match build {
        _ if target != Target::Corelane => String::new(),
        "release" => "with the build of `cargo run --release`".to_owned(),
        "pgo" => "with the profile-guided build (faster than `cargo run --release`)".to_owned(),
        "" => "with an unrecorded build profile".to_owned(),
        name => format!("with the `{name}` build"),
    };
    let (machine, limit) = result.machine_and_memory();
    let memory = limit.map_or(ALL_MEMORY.to_owned(), |limit| format!("with {limit}"));
    [format!("at commit `{commit}`"), build, format!("on {machine}"), memory]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::suite::rows::{COMMITS, CORELANE_1, KAFKA_1, MEMORY, SOAK};

    #[test]
    fn the_usual_origin_is_named_once_and_a_footnote_has_only_what_differs() {
        let directory = tempfile::tempdir().unwrap();
        let store = Store::open(directory.path().to_owned()).unwrap();
        let put = |(load, setup): Job, commit: &str, machine: &str| {
            let (commit, machine) = (commit.to_owned(), machine.to_owned());
            let result = Measurement { commit, machine, ..Measurement::of(1.0) };
            store.put(load.name, setup.name, &result).unwrap();
        };
        let jobs = [
            SOAK,
            (MEMORY, CORELANE_1),
            (COMMITS, CORELANE_1),
            (MEMORY, KAFKA_1),
            (COMMITS, KAFKA_1),
        ];
        let render = || {
            let mut table = Table::new(&store, "heading", jobs);
            let cells = jobs.map(|job| table.marked("x", job)).join(" ");
            table.push(&[&cells]);
            table.finish()
        };
        assert_eq!(render(), "heading\n| x x x x x |\n");

        for job in jobs {
            put(job, "a+release", "M, Linux");
        }
        let usual = "suite ran at commit `a`, with the build of `cargo run --release`, on M, Linux";
        assert_eq!(render(), format!("heading\n| x x x x x |\n\nThe benchmark {usual}.\n"));

        put(SOAK, "b+sim", "M, Linux, 9 MB of memory");
        put((MEMORY, KAFKA_1), "a+pgo", "N, Linux");
        put((COMMITS, KAFKA_1), "a", "N, Linux");
        let expected = format!(
            "heading\n| x [1] x x x [2] x [2] |\n\nUnless noted, the benchmark {usual}.\n\n\
             [1] This was measured at commit `b`, with the `sim` build, with 9 MB of memory.\n\n\
             [2] This was measured on N, Linux.\n"
        );
        assert_eq!(render(), expected);
    }
}
