//! Judges the performance goals, and renders their table.

use loadgen::number;

use super::table::{Table, relative_value, stored};
use crate::statistics::ratio;
use crate::suite::rows::{Bound, ROWS, Row};
use crate::suite::store::Store;

const HEADING: &str = "| Measurement | Corelane | Baseline | Ratio | Goal | Result | Source |\n\
                       |---|--:|--:|--:|--:|---|---|";
const MISSED: &str = "**missed**";
/// How much worse than the minimal program Corelane may be where that misses a goal.
const MINIMAL_FACTOR: f64 = 1.5;

/// The suite's rows that have a goal, and then the goals of `other_goals.txt`.
pub(in crate::suite) fn goal_table(store: &Store) -> Result<String, String> {
    let jobs = ROWS.iter().filter(|row| row.goal.is_some()).flat_map(Row::compared);
    let mut table = Table::new(store, HEADING, jobs);
    for row in ROWS {
        let Some(goal) = row.goal else { continue };
        let [value, baseline, ratio] = table.comparison(row);
        let bound = bound_text(goal, row.baseline.is_none().then_some(row.subject.0.unit));
        let (result, name) = (judge(store, row, goal), format!("`{}`", row.name));
        table.push(&[row.title, &value, &baseline, &ratio, &bound, result, &name]);
    }
    let mut method = String::new();
    for line in include_str!("other_goals.txt").lines() {
        if let Some(section) = line.strip_prefix('[').and_then(|it| it.strip_suffix(']')) {
            let anchor = section.to_lowercase().replace(' ', "-");
            method = format!("[method](benchmarking.md#{anchor})");
        } else if !line.is_empty() && !line.starts_with('#') {
            let cells =
                other_goal(line).ok_or_else(|| format!("other_goals.txt: invalid: {line}"))?;
            table.push(&[&cells, &method]);
        }
    }
    Ok(table.finish())
}

fn judge(store: &Store, row: &Row, goal: Bound) -> &'static str {
    let minimal = row.minimal.and_then(|job| relative_value(store, row, job));
    let value = relative_value(store, row, row.subject);
    let value = value.filter(|_| !row.needs_one_run || is_from_one_run(store, row));
    value.map_or("not judged", |value| verdict(goal, value, minimal))
}

/// The machine's speed varies between runs.
fn is_from_one_run(store: &Store, row: &Row) -> bool {
    let runs = Vec::from_iter(row.compared().map(|job| stored(store, job).and_then(|it| it.run)));
    matches!(runs[..], [Some(baseline), Some(subject)] if subject == baseline)
}

/// All cells but the last for a line of `other_goals.txt`, or `None` if it is malformed.
fn other_goal(line: &str) -> Option<String> {
    let parse = |text: &str| text.replace(',', "").parse::<f64>().ok();
    let fields = Vec::from_iter(line.split('|').map(str::trim));
    let (&[title, value, unit, goal], baseline) = fields.split_first_chunk::<4>()?;
    let goal = match goal.split_once(' ')? {
        ("≤", limit) => Bound::AtMost(parse(limit)?),
        ("≥", limit) => Bound::AtLeast(parse(limit)?),
        _ => return None,
    };
    let (judged, comparison) = match *baseline {
        [] => (parse(value)?, " | ".to_owned()),
        [label, other] => {
            let judged = ratio(parse(value), parse(other))?;
            (judged, format!("{label}: {other} {unit} | {}", number(Some(judged))))
        }
        _ => return None,
    };
    let bound = bound_text(goal, baseline.is_empty().then_some(unit));
    let result = verdict(goal, judged, None);
    Some(format!("{title} | {value} {unit} | {comparison} | {bound} | {result}"))
}

/// A bound on a ratio has no unit.
fn bound_text(goal: Bound, unit: Option<&str>) -> String {
    let (sign, limit) = match goal {
        Bound::AtMost(limit) => ('≤', limit),
        Bound::AtLeast(limit) => ('≥', limit),
    };
    format!("{sign} {} {}", number(Some(limit)), unit.unwrap_or_default()).trim_end().to_owned()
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
        "**missed**, as by the minimal program"
    } else {
        MISSED
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::suite::store::Measurement;

    fn check_line(store: &Store, name: &str, cells: &str) {
        let table = goal_table(store).unwrap();
        assert!(table.contains(&format!("| {cells} | `{name}` |")), "{cells}\n{table}");
    }

    #[test]
    fn the_ratio_to_the_bare_program_is_judged_only_within_one_run() {
        let directory = tempfile::tempdir().unwrap();
        let store = Store::open(directory.path().to_owned()).unwrap();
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
            check_line(&store, "bare-bulk", &format!("≤ 1.30 | {expected}"));
        }
    }

    #[test]
    fn only_instruction_counts_are_compared_between_machines() {
        let directory = tempfile::tempdir().unwrap();
        let store = Store::open(directory.path().to_owned()).unwrap();
        for (name, machine, expected) in [
            ("rf3-wide", "M, 9 MB of memory", "0.250 | ≤ 0.500 | met"),
            ("rf3-wide", "N", "– | ≤ 0.500 | not judged"),
            ("count-commit", "N", "0.250 | ≤ 0.500 | met"),
        ] {
            let results = [(4.0, machine), (1.0, "M")];
            for ((load, setup), (value, machine)) in Row::by_name(name).compared().zip(results) {
                let result = Measurement { machine: machine.to_owned(), ..Measurement::of(value) };
                store.put(load.name, setup.name, &result).unwrap();
            }
            check_line(&store, name, expected);
        }
    }

    #[test]
    fn a_row_judges_its_own_column_of_a_shared_result() {
        let directory = tempfile::tempdir().unwrap();
        let store = Store::open(directory.path().to_owned()).unwrap();
        let table = vec![BTreeMap::from([("leader allocations".to_owned(), 7.0)])];
        let result = Measurement { table, ..Measurement::of(31_000.0) };
        store.put("count-produce", "corelane-counted", &result).unwrap();
        let cells = "31,000 instructions |  |  | ≤ 28,000 instructions | **missed**";
        check_line(&store, "leader-instructions", cells);
        let cells = "7.00 allocations |  |  | ≤ 8.00 allocations | met";
        check_line(&store, "leader-allocations", cells);
        check_line(&store, "follower-allocations", "≤ 3.00 allocations | not judged");
    }

    #[test]
    fn a_goal_is_judged_only_from_measured_values() {
        let directory = tempfile::tempdir().unwrap();
        let store = Store::open(directory.path().to_owned()).unwrap();
        let check = |setup, result: Measurement, cells: &str| {
            store.put("small", setup, &result).unwrap();
            check_line(&store, "small", cells);
        };
        let cells = "2.00 µs/record | Kafka: not measured | – | ≤ 0.200 | not judged";
        check("corelane-1", Measurement::of(2.0), cells);
        check("kafka-1", Measurement::of(10.0), "Kafka: 10.0 µs/record | 0.200 | ≤ 0.200 | met");
        let cold = Measurement { still_warming: true, ..Measurement::of(5.0) };
        check("kafka-1", cold, "Kafka: 5.00 µs/record [1] | 0.400 | ≤ 0.200 | **missed**");
        let failed = Measurement { note: "Failed: x".into(), ..Measurement::default() };
        let cells = "failed [1] | Kafka: 5.00 µs/record [2] | – | ≤ 0.200 | not judged";
        check("corelane-1", failed, cells);
        assert!(goal_table(&store).unwrap().contains("\n[1] Failed: x.\n\n[2] The warm-up ended"));
    }

    #[test]
    fn a_goal_of_the_file_is_judged_from_its_figures() {
        for (line, expected) in [
            ("a | 1,600 | ms | ≤ 1,000", Some("a | 1,600 ms |  |  | ≤ 1,000 ms | **missed**")),
            ("a | 6 | s | ≤ 2 | b | 3", Some("a | 6 s | b: 3 s | 2.00 | ≤ 2.00 | met")),
            ("a | 6 | s | ≥ 3 | b | 3", Some("a | 6 s | b: 3 s | 2.00 | ≥ 3.00 | **missed**")),
            ("a | 6 | s | ≤ 2 | b", None),
            ("a | six | s | ≤ 2", None),
            ("a | 6 | s | < 2", None),
        ] {
            assert_eq!(other_goal(line).as_deref(), expected, "{line}");
        }
    }

    #[test]
    fn the_minimal_program_excuses_a_miss_only_if_it_misses_too() {
        let (at_most, at_least) = (Bound::AtMost(3.0), Bound::AtLeast(3.0));
        let excused = "**missed**, as by the minimal program";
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
}
