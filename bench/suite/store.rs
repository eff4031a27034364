//! Results on disk: one JSON file for each load on each setup.

use std::collections::BTreeMap;
use std::fs;
use std::io::ErrorKind;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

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
}

impl Measurement {
    pub(super) fn of(value: f64) -> Self {
        Self { value: Some(value), rounds: vec![value], ..Self::default() }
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
