//! The options that `bench suite` and `bench cpu` share.

use std::env;
use std::path::PathBuf;

#[derive(Debug, clap::Args)]
pub(super) struct RunOptions {
    /// The name of the build in the results [default: `release`, or a given binary's directory if
    /// that is `release`, `dist`, `pgo` or `sim`].
    #[arg(long, value_name = "NAME")]
    pub(super) build: Option<String>,
    /// Measure everything this many times, so that the compared servers alternate, and keep the
    /// median.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..))]
    pub(super) passes: u8,
    /// Run one tiny round of each load, to test the command.
    #[arg(long)]
    pub(super) smoke: bool,
    /// List the names that --only accepts.
    #[arg(long)]
    pub(super) list: bool,
    /// Parent of the temporary data directories.
    #[arg(long = "folder", default_value_os_t = env::temp_dir())]
    pub(super) directory: PathBuf,
}
