//! Shell completions and manual pages, generated from the command line's definition.

use std::path::Path;

use clap::CommandFactory;
use clap_complete::Shell;

use crate::cli::Cli;
use crate::output;

/// `corelane completions`.
pub(crate) fn completions(shell: Shell) -> Result<(), String> {
    // The generator panics if its writer fails, as a closed pipe does.
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut Cli::command(), "corelane", &mut script);
    output::print_line(String::from_utf8_lossy(&script).trim_end());
    Ok(())
}

/// `corelane man-pages`.
pub(crate) fn man_pages(directory: &Path) -> Result<(), String> {
    std::fs::create_dir_all(directory)
        .and_then(|()| clap_mangen::generate_to(Cli::command(), directory))
        .map_err(|error| format!("cannot write to {}: {error}", directory.display()))
}
