//! Markdown tables of the results of `bench compare`.

use std::fmt::Write;

use loadgen::{Latencies, number};

use crate::measure::Metrics;
use crate::scenario::{Bound, Goal, Metric, Scenario};
use crate::servers::Target;

/// The rounds of one scenario, by server.
#[derive(Clone, Debug)]
pub(crate) struct Rounds {
    pub(crate) scenario: Scenario,
    /// In round order.
    pub(crate) measured: Vec<(Target, Metrics)>,
    pub(crate) failures: Vec<String>,
}

impl Rounds {
    /// A metric's median over the rounds. Failover percentiles use the merged histogram.
    pub(crate) fn figure(&self, target: Target, figure: Metric) -> Option<f64> {
        match figure {
            Metric::FailoverP99 => Some(self.latencies(target)?.percentile_ms(99.0)),
            Metric::FailoverMax => Some(self.latencies(target)?.percentile_ms(100.0)),
            _ => median(self.of(target).filter_map(|measured| figure.of(measured)).collect()),
        }
    }

    /// The latencies of all rounds together.
    pub(crate) fn latencies(&self, target: Target) -> Option<Latencies> {
        let mut found = self.of(target).filter_map(|measured| measured.latencies.as_ref());
        let mut merged = found.next()?.clone();
        found.for_each(|latencies| merged.merge(latencies));
        Some(merged)
    }

    fn of(&self, target: Target) -> impl Iterator<Item = &Metrics> {
        let of_target = self.measured.iter().filter(move |(server, _)| *server == target);
        of_target.map(|(_, measured)| measured)
    }
}

/// A heading, a description and a table for each scenario.
pub(crate) fn markdown(all: &[Rounds]) -> String {
    let mut text = String::new();
    for rounds in all {
        let Scenario { name, description, .. } = rounds.scenario;
        // Writing to a string cannot fail.
        let _ = write!(text, "### {name}\n\n{description}\n\n{}\n", table(rounds));
        for failure in &rounds.failures {
            let _ = writeln!(text, "- failed: {failure}");
        }
        if !rounds.failures.is_empty() {
            text.push('\n');
        }
    }
    text
}

fn table(rounds: &Rounds) -> String {
    let mut text = String::from(
        "| | bare | Corelane | Kafka | Corelane/bare | Corelane/Kafka | goal |\n\
         |---|---:|---:|---:|---:|---:|---|\n",
    );
    for figure in rounds.scenario.figures {
        let [bare, corelane, kafka] = Target::ALL.map(|target| rounds.figure(target, *figure));
        let goals: Vec<String> = rounds
            .scenario
            .goals
            .iter()
            .filter(|goal| goal.figure == *figure)
            .map(|goal| goal_verdict(goal, rounds))
            .collect();
        let _ = writeln!(
            text,
            "| {} | {} | {} | {} | {} | {} | {} |",
            figure.name(),
            number(bare),
            number(corelane),
            number(kafka),
            number(ratio(corelane, bare)),
            number(ratio(corelane, kafka)),
            goals.join("; ")
        );
    }
    text
}

fn goal_verdict(goal: &Goal, rounds: &Rounds) -> String {
    let own = rounds.figure(Target::Corelane, goal.figure);
    let (found, of) = match goal.against {
        Some(target) => {
            (ratio(own, rounds.figure(target, goal.figure)), format!(" of {}", target.name()))
        }
        None => (own, String::new()),
    };
    let (words, limit, reached) = match goal.bound {
        Bound::AtMost(limit) => ("at most", limit, found.map(|found| found <= limit)),
        Bound::AtLeast(limit) => ("at least", limit, found.map(|found| found >= limit)),
    };
    let reached = match reached {
        Some(true) => ": reached",
        Some(false) => ": **missed**",
        None => "",
    };
    format!("{words} {}{of}{reached}", number(Some(limit)))
}

pub(crate) fn ratio(left: Option<f64>, right: Option<f64>) -> Option<f64> {
    right.filter(|right| *right > 0.0).and_then(|right| left.map(|left| left / right))
}

pub(crate) fn median(mut values: Vec<f64>) -> Option<f64> {
    values.sort_by(f64::total_cmp);
    let middle = values.len() / 2;
    match values.len() % 2 {
        1 => values.get(middle).copied(),
        _ => Some((values.get(middle.checked_sub(1)?)? + values.get(middle)?) / 2.0),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::SCENARIOS;

    #[test]
    fn medians() {
        let check = |values: &[f64], expected| assert_eq!(median(values.to_vec()), expected);
        check(&[], None);
        check(&[3.0], Some(3.0));
        check(&[9.0, 1.0, 2.0], Some(2.0));
        check(&[9.0, 1.0, 2.0, 4.0], Some(3.0));
    }

    #[test]
    fn numbers() {
        let check = |value, expected| assert_eq!(number(Some(value)), expected);
        check(0.0, "0");
        check(0.123_45, "0.123");
        check(1.0 / 6.0, "0.167");
        check(1.234, "1.23");
        check(12.34, "12.3");
        check(123.4, "123");
        check(123_456.0, "123,456");
        assert_eq!(number(None), "–");
    }

    #[test]
    fn a_table_has_medians_ratios_and_verdicts() {
        let of = |cpu| Metrics { cpu_per_gigabyte: Some(cpu), ..Metrics::default() };
        let rounds = Rounds {
            scenario: SCENARIOS[0],
            measured: vec![
                (Target::Bare, of(0.7)),
                (Target::Corelane, of(0.9)),
                (Target::Kafka, of(6.0)),
                (Target::Bare, of(0.9)),
                (Target::Corelane, of(0.7)),
                (Target::Kafka, of(4.0)),
            ],
            failures: vec!["round 3 of Kafka: it ended".to_owned()],
        };
        let text = markdown(&[rounds]);
        let row = "| server CPU, s per GB | 0.800 | 0.800 | 5.00 | 1.00 | 0.160 | at most 1.20 of \
                   bare: reached; at most 0.167 of Kafka: reached |\n";
        assert!(text.starts_with("### produce-16k-1-partition\n\n"), "{text}");
        assert!(text.contains(row), "{text}");
        assert!(text.contains("| latency p50, ms | – | – | – | – | – |  |\n"), "{text}");
        assert!(text.contains("- failed: round 3 of Kafka"), "{text}");
    }

    #[test]
    fn a_missed_goal_is_marked() {
        let goals: &[Goal] = &[
            Goal { figure: Metric::Throughput, against: None, bound: Bound::AtLeast(80.0) },
            Goal { figure: Metric::P999, against: None, bound: Bound::AtMost(1.0) },
        ];
        let measured =
            Metrics { megabytes_per_second: Some(79.0), p999_ms: Some(0.5), ..Metrics::default() };
        let rounds = Rounds {
            scenario: Scenario { goals, ..SCENARIOS[0] },
            measured: vec![(Target::Corelane, measured)],
            failures: Vec::new(),
        };
        assert_eq!(goal_verdict(&goals[0], &rounds), "at least 80.0: **missed**");
        assert_eq!(goal_verdict(&goals[1], &rounds), "at most 1.00: reached");
    }
}
