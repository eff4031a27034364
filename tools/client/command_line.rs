//! The arguments, files and signal handling that all commands with a connection share.

use std::io::{self, IsTerminal};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use clap::Args;
use login::providers::Environment;
use uring::{EventFd, Signals};

use crate::error::{Result, fatal};
use crate::profiles::Profiles;
use crate::properties::{BOOTSTRAP_SERVERS, PropertiesFile, environment};
use crate::transport::ClientSettings;

const ADDRESS_VARIABLE: &str = "CORELANE_BOOTSTRAP_SERVER";
const FILE_VARIABLE: &str = "CORELANE_COMMAND_CONFIG";
const PROFILE_VARIABLE: &str = "CORELANE_PROFILE";
const LOCAL_ADDRESS: &str = "127.0.0.1:9092";

// The options that select a cluster. A doc comment would replace the description of the command.
#[expect(missing_docs, reason = "see above")]
#[derive(Clone, Debug, Default, Args)]
pub struct ConnectionOptions {
    /// Brokers to connect to, separated by commas [env: CORELANE_BOOTSTRAP_SERVER] [default:
    /// bootstrap.servers of the client properties].
    #[arg(short, long, global = true, value_name = "HOST:PORT", value_delimiter = ',')]
    #[arg(value_parser = parse_address)]
    pub bootstrap_server: Vec<String>,
    /// Client properties of Java or librdkafka: bootstrap.servers, security.protocol, ssl.*,
    /// sasl.*, client.id and config.providers [env: CORELANE_COMMAND_CONFIG].
    #[arg(long, global = true, value_name = "FILE")]
    pub command_config: Option<PathBuf>,
    /// Use the client properties that `corelane profile` has saved under this name [env:
    /// CORELANE_PROFILE].
    #[arg(long, global = true, value_name = "NAME", conflicts_with = "command_config")]
    pub profile: Option<String>,
}

/// A cluster, and how to connect to it.
#[derive(Clone, Debug)]
pub struct Target {
    /// At least one `HOST:PORT`.
    pub bootstrap: Vec<String>,
    /// The security settings and the client id.
    pub settings: ClientSettings,
}

impl ConnectionOptions {
    /// Whether any of the options is on the command line.
    pub fn is_given(&self) -> bool {
        !self.bootstrap_server.is_empty() || self.command_config.is_some() || self.profile.is_some()
    }

    /// Options take precedence over variables, and those over the selected profile. Without any
    /// address, the target is a broker on this host.
    pub fn resolve(&self, notify: fn(&str)) -> Result<Target> {
        let profiles = Profiles::of_user();
        let options = self.with_defaults(environment, &profiles, notify)?;
        options.load(&profiles, &[LOCAL_ADDRESS.to_owned()], notify)
    }

    /// Like [`Self::resolve`] without a default address. With `--bootstrap-server` it ignores the
    /// variables, because scripts that call `bench` and `check` rely on that.
    pub fn resolve_required(&self, notify: fn(&str)) -> Result<Target> {
        self.resolve_or(&[], notify)
    }

    /// Like [`Self::resolve_required`]. `fallback` is an address from another file on the command
    /// line, so it yields only to the options and to the properties that they name.
    pub fn resolve_or(&self, fallback: &[String], notify: fn(&str)) -> Result<Target> {
        let profiles = Profiles::of_user();
        let options = match self.bootstrap_server.is_empty() && fallback.is_empty() {
            true => self.with_defaults(environment, &profiles, notify)?,
            false => self.clone(),
        };
        options.load(&profiles, fallback, notify)
    }

    /// A profile has its own address, so only `--bootstrap-server` can send its credentials to
    /// another. The selected profile applies only if nothing else names a cluster.
    fn with_defaults(
        &self,
        environment: Environment,
        profiles: &Profiles,
        notify: fn(&str),
    ) -> Result<Self> {
        let variable = |name| environment(name).filter(|value| !value.is_empty());
        let mut options = self.clone();
        if self.command_config.is_none() && self.profile.is_none() {
            options.command_config = variable(FILE_VARIABLE).map(PathBuf::from);
            options.profile = variable(PROFILE_VARIABLE);
            if options.command_config.is_some() && options.profile.is_some() {
                return Err(fatal(format!(
                    "set only one of {FILE_VARIABLE} and {PROFILE_VARIABLE}"
                )));
            }
        }
        if self.bootstrap_server.is_empty()
            && options.profile.is_none()
            && let Some(list) = variable(ADDRESS_VARIABLE)
        {
            options.bootstrap_server = parse_addresses(ADDRESS_VARIABLE, &list)?;
        }
        if !options.is_given() {
            options.profile = profiles.selected()?;
            if let Some(name) = options.profile.as_ref().filter(|_| io::stderr().is_terminal()) {
                notify(&format!("Using profile {name}"));
            }
        }
        Ok(options)
    }

    fn load(self, profiles: &Profiles, fallback: &[String], notify: fn(&str)) -> Result<Target> {
        let path = match &self.profile {
            Some(name) => Some(profiles.existing(name)?),
            None => self.command_config,
        };
        let file = path.as_deref().map(|path| PropertiesFile::load(path, notify)).transpose()?;
        let listed = path.as_deref().zip(file.as_ref().and_then(|it| it.bootstrap.as_deref()));
        let bootstrap = match listed {
            _ if !self.bootstrap_server.is_empty() => self.bootstrap_server,
            Some((path, list)) => {
                parse_addresses(&format!("{BOOTSTRAP_SERVERS} in {}", path.display()), list)?
            }
            None if self.profile.is_none() => fallback.to_vec(),
            None => Vec::new(),
        };
        if bootstrap.is_empty() {
            return Err(fatal(format!(
                "no broker is named; pass --bootstrap-server, or client properties or a profile \
                 with {BOOTSTRAP_SERVERS}"
            )));
        }
        Ok(Target { bootstrap, settings: file.map(|it| it.settings).unwrap_or_default() })
    }
}

/// Parses addresses that are separated by commas. `source` names the list in an error.
pub fn parse_addresses(source: &str, list: &str) -> Result<Vec<String>> {
    let addresses = list.split(',').map(str::trim).filter(|it| !it.is_empty());
    let invalid = |text: &str, cause| fatal(format!("{source}: {cause}, not {text:?}"));
    addresses.map(|it| parse_address(it).map_err(|cause| invalid(it, cause))).collect()
}

/// Parses a `HOST:PORT` argument. Ignores a `LISTENER://` prefix, as Kafka's clients do.
pub fn parse_address(text: &str) -> std::result::Result<String, &'static str> {
    let text = text.split_once("://").map_or(text, |(_, address)| address);
    match text.trim().rsplit_once(':').map(|(host, port)| (host, port.parse::<u16>())) {
        Some((host, Ok(1..))) if !host.is_empty() && !host.contains('/') => Ok(text.trim().into()),
        _ => Err("expected HOST:PORT"),
    }
}

/// The first signal sets the flag and calls `announce`, and the second ends the process. Must
/// precede all threads.
pub fn stop_on_signal(announce: fn()) -> io::Result<Arc<AtomicBool>> {
    let (signals, wakeup) = (Signals::block()?, EventFd::new()?);
    let stop = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&stop);
    std::thread::Builder::new().spawn(move || {
        while signals.wait(&wakeup).is_ok() {
            if flag.swap(true, Ordering::SeqCst) {
                std::process::exit(130);
            }
            announce();
        }
    })?;
    Ok(stop)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The address and the client id, which shows the source of the properties.
    fn target(arguments: &str, environment: Environment, profiles: &Profiles) -> String {
        let mut options = ConnectionOptions::default();
        for argument in arguments.split_whitespace() {
            match argument.split_once('=') {
                Some(("file", name)) => options.command_config = profiles.existing(name).ok(),
                Some((_, name)) => options.profile = Some(name.to_owned()),
                None => options.bootstrap_server.push(argument.to_owned()),
            }
        }
        let options = options.with_defaults(environment, profiles, |_| {});
        match options.and_then(|it| it.load(profiles, &["local:1".to_owned()], |_| {})) {
            Ok(it) => {
                format!("{} {}", it.bootstrap.join(","), it.settings.client_id().unwrap_or("-"))
            }
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn options_precede_variables_and_those_the_selected_profile() {
        let directory = tempfile::tempdir().unwrap();
        let profiles = Profiles::in_directory(directory.path());
        for (name, list) in [("a", "a:1, SSL://a:2,"), ("b", "b:1"), ("bad", "host"), ("bare", " ")]
        {
            let pairs = [(BOOTSTRAP_SERVERS, list), ("client.id", name)];
            profiles.save(name, &pairs.map(|(key, it)| (key.into(), it.into())).into()).unwrap();
        }
        let none: Environment = |_| None;
        let address: Environment = |it| (it == ADDRESS_VARIABLE).then(|| "variable:1".to_owned());
        let profile: Environment = |it| (it != FILE_VARIABLE).then(|| "b".to_owned());
        assert_eq!(target("", none, &profiles), "local:1 -");
        profiles.select(Some("a")).unwrap();
        for (arguments, environment, expected) in [
            ("", none, "a:1,a:2 a"),
            ("option:1", none, "option:1 -"),
            ("", address, "variable:1 -"),
            ("", profile, "b:1 b"),
            ("profile=a", profile, "a:1,a:2 a"),
            ("profile=b", address, "b:1 b"),
            ("profile=bad option:1", address, "option:1 bad"),
            ("file=b", none, "b:1 b"),
            ("file=b", address, "variable:1 b"),
            ("file=bare", none, "local:1 bare"),
            ("profile=bare", none, "no broker is named"),
            ("profile=bad", none, "expected HOST:PORT, not \"host\""),
            ("profile=c", none, "profile \"c\" does not exist"),
            ("profile=../a", none, "a profile's name"),
            ("", |_| Some("a".to_owned()), "set only one of"),
        ] {
            let target = target(arguments, environment, &profiles);
            assert!(target.contains(expected), "{arguments}: {target}");
        }
    }
}
