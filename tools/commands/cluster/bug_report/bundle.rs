//! The report's directory, and the list of what it lacks.

use std::fmt::Display;
use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;

use client::Result;

use crate::error::fatal;
use crate::escape::printable_json;
use crate::report::{Report, Table, row};

pub(super) struct Bundle {
    directory: PathBuf,
    files: usize,
    /// Each part with its cause.
    missing: Vec<(String, String)>,
}

impl Bundle {
    /// Only its owner can read it. An existing directory could have files that are not for sharing.
    pub(super) fn create(directory: PathBuf) -> Result<Self> {
        let created = DirBuilder::new().mode(0o700).create(&directory);
        created.map_err(|it| fatal(format!("cannot create {}: {it}", directory.display())))?;
        Ok(Self { directory, files: 0, missing: Vec::new() })
    }

    pub(super) fn miss(&mut self, part: &str, cause: impl Display) {
        self.missing.push((part.to_owned(), cause.to_string()));
    }

    /// Lists the part as missing if it has failed.
    pub(super) fn accept<T>(&mut self, part: &str, result: Result<T>) -> Option<T> {
        result.map_err(|error| self.miss(part, error)).ok()
    }

    /// Saves what a command prints with `--json`, even if that is incomplete.
    pub(super) fn save_report(&mut self, file: &str, report: Result<Report>) -> Result<()> {
        if let Some(report) = self.accept(file, report) {
            self.save_json(file, report.json().trim_end())?;
            self.accept(file, report.into_result());
        }
        Ok(())
    }

    pub(super) fn save_json(&mut self, file: &str, json: impl Display) -> Result<()> {
        self.save(file, &printable_json(format!("{json:#}\n").as_bytes()))
    }

    pub(super) fn save(&mut self, file: &str, content: &[u8]) -> Result<()> {
        let path = self.directory.join(file);
        self.files += 1;
        fs::write(&path, content)
            .map_err(|error| fatal(format!("cannot write {}: {error}", path.display())))
    }

    /// Saves the manifest, which is also the command's result.
    pub(super) fn finish(mut self, time_ms: i64) -> Result<Report> {
        if self.files == 0 {
            _ = fs::remove_dir(&self.directory);
            let causes = Vec::from_iter(self.missing.into_iter().map(|it| it.1)).join("; ");
            return Err(fatal(format!("nothing could be collected: {causes}")));
        }
        let mut missing = Table::new("missing", "missing cause");
        self.missing.iter().for_each(|(part, cause)| missing.push(row![&**part, &**cause]));
        let mut report = Report::from(missing);
        report.exit_status = if self.missing.is_empty() { 0 } else { 3 };
        report.field("start_time_ms", time_ms);
        report.field("command_version", env!("CARGO_PKG_VERSION"));
        self.save_json("manifest.json", report.json().trim_end())?;
        report.field("directory", self.directory.display().to_string());
        report.field("files", self.files);
        Ok(report)
    }
}
