//! Adds the flags of OMB's files to a command line, so that they get the same checks.

use std::ffi::OsString;

use clap::error::{ContextKind, Error};
use clap::parser::ValueSource;
use clap::{ArgMatches, Args, Command, FromArgMatches};

use super::Flag;

/// What the user typed. It must be the first field of its parent, because parsing a field removes
/// its values.
#[derive(Debug)]
pub(crate) struct CommandLine(ArgMatches);

impl CommandLine {
    /// Whether the user gave the option with this field name.
    pub(super) fn has(&self, id: &str) -> bool {
        self.0.value_source(id) == Some(ValueSource::CommandLine)
    }

    /// Parses the options again, with those of `flags` that the user has not replaced. The others
    /// are removed.
    pub(crate) fn extended<T: Args>(&self, flags: &mut Vec<Flag>) -> Result<T, String> {
        let (command, mut arguments) =
            (T::augment_args(Command::new("bench")), vec!["bench".into()]);
        for argument in command.get_arguments() {
            let (id, name) = (argument.get_id().as_str(), argument.get_long().unwrap_or_default());
            if !self.has(id) {
                continue;
            }
            for value in self.0.get_raw(id).into_iter().flatten() {
                flags.retain(|flag| !flag.is_replaced_by(name, &value.to_string_lossy()));
                let mut typed = OsString::from(format!("--{name}"));
                if argument.get_action().takes_values() {
                    typed.push("=");
                    typed.push(value);
                }
                arguments.push(typed);
            }
        }
        arguments.extend(flags.iter().map(|flag| flag.to_string().into()));
        let parsed =
            command.try_get_matches_from(arguments).and_then(|it| T::from_arg_matches(&it));
        parsed.map_err(|error| explain(&error, flags))
    }
}

/// Names the option of the file whose value was rejected.
fn explain(error: &Error, flags: &[Flag]) -> String {
    let rejected = error.get(ContextKind::InvalidArg).map(ToString::to_string).unwrap_or_default();
    let name = rejected.trim_start_matches('-').split([' ', '=']).next();
    let text = error.to_string();
    let cause = text.lines().next().unwrap_or_default().trim_start_matches("error: ");
    match flags.iter().find(|flag| Some(flag.name) == name) {
        Some(flag) => format!("{} cannot be honoured: {cause}", flag.origin),
        None => cause.to_owned(),
    }
}

impl FromArgMatches for CommandLine {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, Error> {
        Ok(Self(matches.clone()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), Error> {
        self.0.clone_from(matches);
        Ok(())
    }
}

impl Args for CommandLine {
    fn augment_args(command: Command) -> Command {
        command
    }

    fn augment_args_for_update(command: Command) -> Command {
        command
    }
}
