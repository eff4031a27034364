//! The `corelane` command line and node startup.
//!
//! This is the only crate under `src/` that does I/O. It reads the configuration, formats and locks
//! data directories, sets up logging, and runs the shards of [`node`] on the [`runtime`]. The
//! commands that are clients of a cluster are in `commands` and `loadgen`.

mod admin_listener;
mod build_info;
mod cgroups;
mod check;
mod cli;
mod configuration;
mod container;
mod descriptors;
mod dev;
mod directories;
mod format;
mod io_settings;
mod layout;
mod listeners;
mod local_node;
mod log_queue;
mod loggers;
mod manuals;
mod memory;
mod output;
mod panic;
mod providers;
mod recorder_file;
mod remote;
mod safe_stop;
mod shell;
mod start;
mod systemd;
mod tasks;
mod topology;

use std::process::ExitCode;

use clap::Parser;

/// Runs the command that the process's arguments name.
pub fn run() -> ExitCode {
    host::allocator::configure();
    panic::install_hook();
    let cli = cli::Cli::parse();
    let result = match cli.command {
        cli::Command::Dev(options) => dev::run(&options),
        cli::Command::Start(options) => start::run(&options),
        cli::Command::Check(options) => match &options.file {
            Some(file) => check::run(file, &options.settings, &options.client_certificate),
            None => match commands::check_cluster(&options.cluster) {
                Ok(status) => return status,
                Err(message) => Err(message),
            },
        },
        cli::Command::Container(options) => container::run(&options),
        cli::Command::Format(options) => format::run(&options),
        cli::Command::RandomUuid => format::random_uuid(),
        cli::Command::MetadataShell(options) => shell::run(&options),
        cli::Command::Client(command) => {
            return command.run(configuration::read_resolved, safe_stop::node_of_process);
        }
        cli::Command::Bench(options) => loadgen::command::run(&options),
        cli::Command::Completions { shell } => manuals::completions(shell),
        cli::Command::ManPages { directory } => manuals::man_pages(&directory),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(message) => {
            output::error(&message);
            ExitCode::FAILURE
        }
    }
}
