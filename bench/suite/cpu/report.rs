//! The results of a load on both targets, their verdict, and the printed table.

use std::collections::BTreeMap;

use loadgen::number;

use super::loads::Load;
use super::trial::{SWITCHES, WORK};
use crate::servers::Target;
use crate::statistics::{geometric_mean, ratio};
use crate::suite::store::Measurement;

/// The targets' work may differ by this part, since a server chooses where a response ends.
const WORK_TOLERANCE: f64 = 0.02;
const TARGETS: [Target; 2] = [Target::Corelane, Target::Kafka];

pub(super) struct Row {
    pub(super) load: &'static Load,
    passes: BTreeMap<Target, Vec<Measurement>>,
}

impl Row {
    pub(super) fn new(load: &'static Load) -> Self {
        Self { load, passes: BTreeMap::new() }
    }

    /// Adds a pass. Returns the target's median so far.
    pub(super) fn add(&mut self, target: Target, result: Measurement) -> Measurement {
        self.passes.entry(target).or_default().push(result);
        self.median(target).unwrap_or_default()
    }

    pub(super) fn last_pass(&self) -> Self {
        let last = |passes: &[Measurement]| Vec::from_iter(passes.last().cloned());
        Self { passes: self.passes.iter().map(|(key, all)| (*key, last(all))).collect(), ..*self }
    }

    /// The error of a target, or the difference in their work.
    pub(super) fn failure(&self) -> Option<String> {
        let error = |target: Target| {
            let failed = self.median(target).filter(|it| it.value.is_none())?;
            Some(format!("{}: {}", target.name(), failed.note))
        };
        let [own, other] = self.figures(Some(WORK));
        let differs = |(own, other): &(f64, f64)| (own - other).abs() > other * WORK_TOLERANCE;
        let difference = own.zip(other).filter(differs);
        let difference = difference.map(|(own, other)| format!("unequal work: {own} and {other}"));
        TARGETS.into_iter().find_map(error).or(difference)
    }

    pub(super) fn is_over(&self) -> bool {
        self.share().is_some_and(|share| share > self.load.limit)
    }

    pub(super) fn line(&self, is_judged: bool) -> String {
        let mut verdict = match (self.failure(), self.share().filter(|_| is_judged)) {
            (Some(failure), _) => format!("FAILED, {failure}"),
            (None, None) => "not judged".to_owned(),
            (None, Some(_)) if self.is_over() => format!("OVER {}", self.load.limit),
            (None, Some(_)) => format!("within {}", self.load.limit),
        };
        if is_judged && self.median(Target::Kafka).is_some_and(|it| it.still_warming) {
            verdict += ", Kafka was still warming up";
        }
        let [own, other] = self.figures(None).map(|it| number(it.map(|seconds| seconds * 1e3)));
        let switches = self.figures(Some(SWITCHES)).map(number);
        let share = number(self.share());
        columns([self.load.name, &own, &other, &share, &switches[0], &switches[1], &verdict])
    }

    fn share(&self) -> Option<f64> {
        let [own, other] = self.figures(None);
        ratio(own, other).filter(|_| self.failure().is_none())
    }

    fn figures(&self, column: Option<&str>) -> [Option<f64>; 2] {
        TARGETS.map(|target| self.median(target)?.figure(column))
    }

    fn median(&self, target: Target) -> Option<Measurement> {
        Some(Measurement::median_of(&mut self.passes.get(&target)?.clone()))
    }
}

pub(super) fn header(title: &str) -> String {
    columns([title, "CPU ms", "Kafka's", "share", "switches", "Kafka's", "limit"])
}

pub(super) fn mean_line(rows: &[Row]) -> String {
    let shares = Vec::from_iter(rows.iter().filter_map(Row::share));
    format!("geometric mean of {} shares: {}", shares.len(), number(geometric_mean(&shares)))
}

fn columns([name, own, other, share, switches, others, verdict]: [&str; 7]) -> String {
    format!("{name:27} {own:>7} {other:>7} {share:>6} {switches:>8} {others:>8}  {verdict}")
}

#[cfg(test)]
mod tests {
    use super::super::loads::SETS;
    use super::*;

    /// Takes the seconds and the work of each pass.
    fn row(own: &[(Option<f64>, f64)], other: &[(Option<f64>, f64)]) -> Row {
        let mut row = Row::new(&SETS[0].loads[0]);
        for (target, passes) in TARGETS.into_iter().zip([own, other]) {
            for &(value, work) in passes {
                let table = vec![BTreeMap::from([(WORK.to_owned(), work)])];
                row.add(target, Measurement { value, table, ..Measurement::default() });
            }
        }
        row
    }

    #[test]
    fn a_share_needs_equal_work_and_is_judged_by_the_median() {
        let (kafka, done) = ([(Some(10.0), 100.0)], |seconds| (Some(seconds), 100.0));
        let rows = [
            (row(&[done(9.0), done(2.0), done(1.0)], &kafka), "within 0.5"),
            (row(&[done(8.0)], &kafka), "OVER 0.5"),
            (row(&[done(8.0)], &[]), "not judged"),
            (row(&[(Some(1.0), 90.0)], &kafka), "FAILED, unequal work: 90 and 100"),
            (row(&[done(1.0), (None, 100.0), done(1.0)], &kafka), "FAILED, Corelane: "),
        ];
        for (row, verdict) in &rows {
            assert!(row.line(true).ends_with(verdict), "{}", row.line(true));
        }
        assert_eq!(mean_line(&rows.map(|(row, _)| row)), "geometric mean of 2 shares: 0.400");
    }
}
