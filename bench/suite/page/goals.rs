//! Renders the table of the performance goals.

use loadgen::number;

use super::table::{Table, stored};
use crate::statistics::ratio;
use crate::suite::goals::{Bound, GOALS, Verdict};
use crate::suite::rows::{Job, Row};
use crate::suite::store::Store;

const HEADING: &str = "\
    | Measurement | Corelane | Baseline | Ratio | Range | Goal | Result | Name |\n\
    |---|--:|--:|--:|--:|--:|---|---|";

pub(in crate::suite) fn goal_table(store: &Store) -> String {
    let jobs = GOALS.iter().flat_map(|goal| Row::by_name(goal.row).compared());
    let mut table = Table::new(store, HEADING, jobs);
    for goal in GOALS {
        let row = Row::by_name(goal.row);
        let (cells, range) = (table.comparison(row).join(" | "), range(store, row));
        let result = match range.map(|range| goal.bound.judge(range)) {
            Some(Verdict::Met) if !has_cold_baseline(store, row) => "met",
            Some(Verdict::Missed) => "**missed**",
            Some(Verdict::Met | Verdict::Inconclusive) => "inconclusive",
            None => "not judged",
        };
        let range = range.map_or(number(None), |ends| ends.map(Some).map(number).join("–"));
        let bound = bound_text(goal.bound, row.baseline.is_none().then_some(row.subject.0.unit));
        table.push(&[row.title, &cells, &range, &bound, result, &format!("`{}`", row.name)]);
    }
    table.finish()
}

/// The lowest and the highest result, if all of the row's jobs had enough passes in one run.
fn range(store: &Store, row: &Row) -> Option<[f64; 2]> {
    if !is_from_one_run(store, row) {
        return None;
    }
    let spread = |job: Job| stored(store, job)?.spread_of(job.0.column);
    let [low, high] = spread(row.subject)?;
    let [baseline_low, baseline_high] = row.baseline.map_or(Some([1.0; 2]), |it| spread(it.0))?;
    Some([ratio(Some(low), Some(baseline_high))?, ratio(Some(high), Some(baseline_low))?])
}

/// A JVM that is still warming up can be several times slower, which flatters the ratio.
fn has_cold_baseline(store: &Store, row: &Row) -> bool {
    row.baseline.and_then(|it| stored(store, it.0)).is_some_and(|it| it.still_warming)
}

/// The machine's speed varies between runs.
fn is_from_one_run(store: &Store, row: &Row) -> bool {
    let run = |job: Job| stored(store, job)?.run;
    run(row.subject).is_some_and(|own| row.compared().all(|job| run(job) == Some(own)))
}

/// A bound on a ratio has no unit.
fn bound_text(bound: Bound, unit: Option<&str>) -> String {
    let (sign, limit) = match bound {
        Bound::AtMost(limit) => ('≤', limit),
        Bound::AtLeast(limit) => ('≥', limit),
    };
    format!("{sign} {} {}", number(Some(limit)), unit.unwrap_or_default()).trim_end().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::suite::page::result_table;
    use crate::suite::store::Measurement;

    /// Stores a row's baseline and subject, and expects the last cells of its line in a table.
    fn check(name: &str, results: &[Measurement], cells: &str) -> String {
        let directory = tempfile::tempdir().unwrap();
        let (store, row) = (Store::open(directory.path().to_owned()).unwrap(), Row::by_name(name));
        for ((load, setup), result) in row.compared().zip(results) {
            store.put(load.name, setup.name, result).unwrap();
        }
        let tables = goal_table(&store) + &result_table(&store, &[*row]);
        assert!(tables.contains(&format!("| {cells} | `{name}` |")), "{cells}\n{tables}");
        tables
    }

    /// The result of a run whose passes had these values, and their squares as the p99.
    fn passes(run: u64, values: &[f64]) -> Measurement {
        let pass = |value: &f64| Measurement {
            table: vec![[("p99".to_owned(), value * value)].into()],
            run: Some(run),
            ..Measurement::of(*value)
        };
        Measurement::median_of(&mut Vec::from_iter(values.iter().map(pass)))
    }

    #[test]
    fn a_goal_is_judged_only_by_three_passes_of_one_run() {
        let kafka = passes(1, &[10.0, 8.0, 10.0]);
        for (corelane, cells) in [
            (passes(1, &[7.0, 6.0, 6.0]), "0.600–0.875 | ≤ 0.500 | **missed**"),
            (passes(1, &[1.0, 6.0, 1.0]), "0.100–0.750 | ≤ 0.500 | inconclusive"),
            (passes(1, &[1.0, 1.0]), "– | ≤ 0.500 | not judged"),
            (passes(2, &[1.0, 1.0, 1.0]), "– | ≤ 0.500 | not judged"),
        ] {
            check("normal", &[kafka.clone(), corelane], cells);
        }
        let restarts = passes(1, &[1_900.0, 1_700.0, 1_800.0]);
        check("restart", &[restarts], "1,700–1,900 | ≤ 2,000 ms | met");
    }

    #[test]
    fn a_goal_is_not_met_against_a_baseline_that_was_still_warming_up() {
        let cold = |value| Measurement { still_warming: true, ..passes(1, &[value]) };
        let kafka =
            Measurement::median_of(&mut [passes(1, &[9.0]), passes(1, &[10.0]), cold(11.0)]);
        for (corelane, result) in [(1.0, "inconclusive"), (8.0, "**missed**")] {
            let results = [kafka.clone(), passes(1, &[corelane; 3])];
            check("normal", &results, &format!("≤ 0.500 | {result}"));
        }
    }

    #[test]
    fn a_row_judges_its_own_column_of_a_shared_result() {
        let results = [passes(1, &[10.0; 3]), passes(1, &[2.0, 3.0, 4.0])];
        let cells = "9.00 ms | Kafka: 100 ms | 0.090 | 0.040–0.160 | ≤ 0.200 | met";
        check("normal-p99", &results, cells);
        check("normal-p99", &[10.0, 1.0].map(Measurement::of), "≤ 0.200 | not judged");
    }

    #[test]
    fn results_from_different_machines_have_no_ratio() {
        let on = |machine: &str, value| Measurement {
            machine: machine.to_owned(),
            ..Measurement::of(value)
        };
        for (machine, ratio) in [("M, 9 MB of memory", "0.250"), ("N", "–")] {
            let cells = format!("{ratio} | – | ≤ 0.500 | not judged");
            check("normal", &[on(machine, 4.0), on("M", 1.0)], &cells);
        }
    }

    #[test]
    fn a_goal_is_judged_only_from_measured_values() {
        let cells = "not measured | Kafka: 5.00 µs/record | – | – | ≤ 0.500 | not judged";
        check("normal", &[Measurement::of(5.0)], cells);
        let cold = Measurement { still_warming: true, ..Measurement::of(5.0) };
        let failed = Measurement { note: "Failed: x".into(), ..Measurement::default() };
        let cells = "failed [1] | Kafka: 5.00 µs/record [2] | – | – | ≤ 0.500 | not judged";
        let tables = check("normal", &[cold, failed], cells);
        assert!(tables.contains("\n[1] Failed: x.\n\n[2] The warm-up ended"), "{tables}");
    }
}
