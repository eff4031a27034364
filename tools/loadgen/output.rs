//! Result files.

use std::fmt::Display;
use std::fs;
use std::path::Path;

use crate::results::Run;

pub(crate) fn save_json(path: &Path, run: &Run) -> Result<(), String> {
    write(path, &(serde_json::to_string(run).map_err(|error| error.to_string())? + "\n"))
}

pub(crate) fn save_histograms(directory: &Path, run: &Run) -> Result<(), String> {
    fs::create_dir_all(directory).map_err(|error| cannot("create", directory, error))?;
    for step in &run.steps {
        for (name, latency) in [("produce", &step.produce), ("end-to-end", &step.end_to_end)] {
            if let Some(latency) = latency {
                let path = directory.join(format!("{name}-{}.hgrm", step.target_rate));
                write(&path, &latency.histogram.to_hgrm())?;
            }
        }
    }
    Ok(())
}

pub(crate) fn write(path: &Path, text: &str) -> Result<(), String> {
    fs::write(path, text).map_err(|error| cannot("write", path, error))
}

pub(crate) fn cannot(verb: &str, path: &Path, error: impl Display) -> String {
    format!("cannot {verb} {}: {error}", path.display())
}
