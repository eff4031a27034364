//! Results on disk: one JSON file for each load on each setup.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::fs;
use std::io::ErrorKind;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// Fewer passes say too little about the spread.
const SPREAD_PASSES_MIN: usize = 3;
/// The key of the value's spread, beside those of the columns.
const VALUE: &str = "value";

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Measurement {
    /// `None` if it failed.
    pub(super) value: Option<f64>,
    /// The value of every round, including the warm-up.
    pub(super) rounds: Vec<f64>,
    /// Context for the value, or the error.
    pub(super) note: String,
    /// The warm-up ran out of time.
    pub(super) still_warming: bool,
    /// Lines of a detail table, by column.
    pub(super) table: Vec<BTreeMap<String, f64>>,
    pub(super) machine: String,
    /// The commit of the binary, then `+` and the name of the build if that is known.
    pub(super) commit: String,
    /// When its run of the suite started, in seconds since 1970.
    pub(super) run: Option<u64>,
    /// The lowest and the highest of each figure in the passes of that run, if it had enough.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) spread: BTreeMap<String, [f64; 2]>,
}

impl Measurement {
    pub(super) fn of(value: f64) -> Self {
        Self { value: Some(value), rounds: vec![value], ..Self::default() }
    }

    /// The median and the spread of each figure in one or more passes, or a pass that has failed.
    pub(super) fn median_of(passes: &mut [Self]) -> Self {
        passes.sort_by(|a, b| a.value.partial_cmp(&b.value).unwrap_or(Ordering::Equal));
        if passes[0].value.is_none() {
            return passes[0].clone();
        }
        let median = &passes[passes.len() / 2];
        let mut result = median.clone();
        result.still_warming = passes.iter().any(|it| it.still_warming);
        let columns = median.table.iter().take(1).flat_map(BTreeMap::keys);
        for column in columns.map(|name| Some(name.as_str())).chain([None]) {
            let mut figures = Vec::from_iter(passes.iter().filter_map(|it| it.figure(column)));
            figures.sort_by(f64::total_cmp);
            if let Some(column) = column {
                result.table[0].insert(column.to_owned(), figures[figures.len() / 2]);
            }
            if figures.len() >= SPREAD_PASSES_MIN {
                let ends = [figures[0], figures[figures.len() - 1]];
                result.spread.insert(column.unwrap_or(VALUE).to_owned(), ends);
            }
        }
        result
    }

    /// The spread of the [figure](Self::figure) of `column`.
    pub(super) fn spread_of(&self, column: Option<&str>) -> Option<[f64; 2]> {
        self.spread.get(column.unwrap_or(VALUE)).copied()
    }

    /// The machine, and the limit on its memory if there was one.
    pub(super) fn machine_and_memory(&self) -> (&str, Option<&str>) {
        match self.machine.rsplit_once(", ") {
            Some((machine, limit)) if limit.ends_with(" of memory") => (machine, Some(limit)),
            _ => (&self.machine, None),
        }
    }

    /// A column of the table's first line, or the value for `None`.
    pub(super) fn figure(&self, column: Option<&str>) -> Option<f64> {
        column.map_or(self.value, |column| self.table.first()?.get(column).copied())
    }
}

pub(super) struct Store {
    directory: PathBuf,
}

impl Store {
    pub(super) fn open(directory: PathBuf) -> Result<Self, String> {
        fs::create_dir_all(&directory)
            .map_err(|error| format!("{}: {error}", directory.display()))?;
        Ok(Self { directory })
    }

    /// An unreadable file is a failed measurement.
    pub(super) fn get(&self, load: &str, setup: &str) -> Option<Measurement> {
        let read = match fs::read(self.path(load, setup)) {
            Ok(bytes) => serde_json::from_slice(&bytes).map_err(|error| error.to_string()),
            Err(error) if error.kind() == ErrorKind::NotFound => return None,
            Err(error) => Err(error.to_string()),
        };
        Some(read.unwrap_or_else(|note| Measurement { note, ..Measurement::default() }))
    }

    pub(super) fn put(&self, load: &str, setup: &str, result: &Measurement) -> Result<(), String> {
        let text = serde_json::to_string_pretty(result).map_err(|error| error.to_string())?;
        let path = self.path(load, setup);
        fs::write(&path, text + "\n").map_err(|error| format!("{}: {error}", path.display()))
    }

    fn path(&self, load: &str, setup: &str) -> PathBuf {
        self.directory.join(format!("{load}.{setup}.json"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_figure_has_its_own_median_and_spread() {
        let mut passes = [(1.0, 20.0), (2.0, 90.0), (3.0, 10.0)].map(|(value, p99)| Measurement {
            table: vec![BTreeMap::from([("p99".to_owned(), p99)])],
            ..Measurement::of(value)
        });
        let result = Measurement::median_of(&mut passes);
        assert_eq!((result.value, result.figure(Some("p99"))), (Some(2.0), Some(20.0)));
        assert_eq!(result.spread_of(Some("p99")), Some([10.0, 90.0]));
    }
}
