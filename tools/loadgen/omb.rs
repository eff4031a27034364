//! Translates the files of the OpenMessaging Benchmark (OMB) into options of `corelane bench`.

mod command_line;
mod driver;
mod fields;
#[cfg(test)]
mod tests;
mod workload;

use std::fmt::{self, Display};
use std::path::PathBuf;

use clap::Args;
use client::{ClientSettings, ConnectionOptions, Target};
use config::Pairs;

pub(crate) use self::command_line::CommandLine;
use self::fields::Fields;

/// The files, and how to adapt them.
#[derive(Clone, Debug, Args)]
#[group(id = "OmbOptions")]
#[command(next_help_heading = "OpenMessaging Benchmark")]
pub(crate) struct Options {
    /// A workload file. Options on the command line replace its values.
    #[arg(long, value_name = "FILE")]
    omb_workload: Option<PathBuf>,
    /// A file for its Kafka or Redpanda driver. Options on the command line replace its values.
    #[arg(long, value_name = "FILE")]
    omb_driver: Option<PathBuf>,
    /// Multiply the workload's rate and backlog by this factor.
    #[arg(long, value_name = "FACTOR", requires = "omb_workload", value_parser = factor)]
    scale_rate: Option<f64>,
    /// Multiply the workload's duration, warm-up and backlog by this factor.
    #[arg(long, value_name = "FACTOR", requires = "omb_workload", value_parser = factor)]
    scale_time: Option<f64>,
    /// Treat these options of the files as absent, separated by commas.
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    omb_ignore: Vec<String>,
}

/// What the files ask for.
#[derive(Default, derive_more::Display)]
#[display("{}", Vec::from_iter(self.flags.iter().map(Flag::to_string)).join(" "))]
pub(crate) struct Translation {
    pub(crate) flags: Vec<Flag>,
    /// `bootstrap.servers` and the security properties of the driver.
    connection: Pairs,
    /// Where each of those is.
    connection_origins: Pairs,
    /// The names of the files, for the results.
    pub(crate) source: String,
}

/// An option of the command.
#[derive(Debug)]
pub(crate) struct Flag {
    /// The long name, without dashes.
    name: &'static str,
    /// `None` for a switch.
    value: Option<String>,
    /// The file, line and option that it comes from, for errors.
    origin: String,
}

impl Options {
    /// Reads the files, or returns `None` if there are none.
    pub(crate) fn translate(&self, typed: &CommandLine) -> Result<Option<Translation>, String> {
        let mut translation = Translation::default();
        if let Some(path) = &self.omb_workload {
            let fields = Fields::read(path, &self.omb_ignore)?;
            let scale = workload::Scale {
                rate: self.scale_rate.unwrap_or(1.0),
                time: self.scale_time.unwrap_or(1.0),
                may_search: !typed.has("rate") || typed.has("find_rate"),
            };
            translation.flags = workload::translate(fields, path, scale)?;
        }
        if let Some(path) = &self.omb_driver {
            let fields = Fields::read(path, &self.omb_ignore)?;
            driver::translate(fields, &self.omb_ignore, &mut translation)?;
        }
        let paths = [&self.omb_workload, &self.omb_driver].into_iter().flatten();
        let names = paths.map(|path| path.file_name().unwrap_or_default().to_string_lossy());
        translation.source = Vec::from_iter(names).join(", ");
        Ok((!translation.flags.is_empty()).then_some(translation))
    }
}

impl Translation {
    /// Adds to an error where the files set the flags and properties that it names.
    pub(crate) fn locate(&self, error: String) -> String {
        let is_named = |name: &str| {
            let mut words = error.split(|it: char| !it.is_alphanumeric() && !"-.".contains(it));
            words.any(|word| word.trim_end_matches('.') == name)
        };
        let flags = self.flags.iter().filter(|flag| match (flag.name, flag.value.as_deref()) {
            ("topic-config", Some(pair)) => pair.split('=').next().is_some_and(is_named),
            ("payload-file", Some(path)) if error.contains(path) => true,
            (name, _) => is_named(&format!("--{name}")),
        });
        let properties = self.connection_origins.iter().filter(|(name, _)| is_named(name));
        let origins = flags.map(|it| &*it.origin).chain(properties.map(|(_, it)| &**it));
        match Vec::from_iter(origins).join("; ") {
            origins if origins.is_empty() => error,
            origins => format!("{error} (see {origins})"),
        }
    }

    /// `--bootstrap-server` replaces the driver's address. Client properties or a profile also
    /// replace its security settings.
    pub(crate) fn target(
        &self,
        given: &ConnectionOptions,
        notify: fn(&str),
    ) -> Result<Target, String> {
        const ADDRESSES: &str = "bootstrap.servers";
        let listed = self.connection.get(ADDRESSES).filter(|_| given.bootstrap_server.is_empty());
        let listed = client::parse_addresses(ADDRESSES, listed.map_or("", |it| it))?;
        if self.connection.is_empty() || given.command_config.is_some() || given.profile.is_some() {
            return Ok(given.resolve_or(&listed, notify)?);
        }
        let bootstrap = [listed, given.bootstrap_server.clone()].concat();
        if bootstrap.is_empty() {
            return Err(format!("the driver has no {ADDRESSES}; pass --bootstrap-server"));
        }
        let settings = ClientSettings::from_user_properties(&self.connection, notify)?;
        Ok(Target { bootstrap, settings })
    }
}

impl Flag {
    fn new(name: &'static str, value: impl Display, origin: String) -> Self {
        Self { name, value: Some(value.to_string()), origin }
    }

    fn switch(name: &'static str, origin: String) -> Self {
        Self { name, value: None, origin }
    }

    /// Whether an option on the command line takes the place of this one.
    fn is_replaced_by(&self, name: &str, value: &str) -> bool {
        let key = |pair: &str| pair.split('=').next().map(str::to_owned);
        match (self.name, name) {
            ("topic-config", "topic-config") => self.value.as_deref().and_then(key) == key(value),
            ("keys", "partitioner")
            | ("partitioner", "keys")
            | ("payload-file", "random-ratio")
            | ("random-ratio" | "payload-pool", "payload-file") => true,
            ("idempotence", "acks") => value == "1",
            ("groups", "consumers") => value == "0",
            (own, other) => own == other,
        }
    }
}

impl Display for Flag {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.value {
            Some(value) => write!(formatter, "--{}={value}", self.name),
            None => write!(formatter, "--{}", self.name),
        }
    }
}

fn factor(text: &str) -> Result<f64, &'static str> {
    let factor = text.parse().ok().filter(|factor| *factor > 0.0 && *factor <= 1_000.0);
    factor.ok_or("expected a factor above 0 and up to 1000")
}
