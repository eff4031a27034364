//! The variables and files of Bitnami's Kafka image, other than its `KAFKA_CFG_*` settings.
//!
//! Messages name variables and never contain their values.

mod security;

use std::path::{Path, PathBuf};

use config::Pairs;

use super::environment::{Environment, PREFIX};
use super::{Formatting, list};
use crate::configuration::Warn;

/// Settings of which a deployment of this image has at least one, unless it mounts a file. Like
/// the following names, they are listed without the prefix. A stray `KAFKA_CFG_*` variable beside
/// those of Kafka's image must not bring in this image's defaults.
const DEFINING: [&str; 3] = ["CFG_CONTROLLER_LISTENER_NAMES", "CFG_LISTENERS", "CFG_PROCESS_ROLES"];
/// The variables for logins and TLS, except `TLS_CLIENT_AUTH` and its forms for one listener.
const SECURITY: [&str; 9] = [
    "CERTIFICATE_PASSWORD",
    "CLIENT_PASSWORDS",
    "CLIENT_USERS",
    "CONTROLLER_PASSWORD",
    "CONTROLLER_USER",
    "INTER_BROKER_PASSWORD",
    "INTER_BROKER_USER",
    "TLS_TRUSTSTORE",
    "TLS_TYPE",
];
/// The other variables that are not settings. The first two configure only the image's clients.
const OTHERS: [&str; 9] = [
    "CLIENT_LISTENER_NAME",
    "CLIENT_SASL_MECHANISM",
    "CLUSTER_ID",
    "ENABLE_KRAFT",
    "INITIAL_CONTROLLERS",
    "KRAFT_CLUSTER_ID",
    "KRAFT_VERSION",
    "MOUNTED_CONF_DIR",
    "SKIP_KRAFT_STORAGE_INIT",
];
/// The settings that `NAME_FILE` can give, as it can give every variable that is not a setting.
const FILE_SETTINGS: [&str; 2] =
    ["CFG_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS", "CFG_SASL_ENABLED_MECHANISMS"];
/// Older names and their successors.
const ALIASES: [(&str, &str); 5] = [
    ("BROKER_PASSWORD", "CLIENT_PASSWORDS"),
    ("BROKER_USER", "CLIENT_USERS"),
    ("LOGS_DIRS", "CFG_LOG_DIRS"),
    ("MAX_MESSAGE_BYTES", "CFG_MESSAGE_MAX_BYTES"),
    ("SEGMENT_BYTES", "CFG_LOG_SEGMENT_BYTES"),
];
const JAAS_FILE: &str = "java.security.auth.login.config";
const MOUNTED_DIRECTORY: &str = "/bitnami/kafka/config";
const INSTALLED_DIRECTORY: &str = "/opt/bitnami/kafka/config";
const LOCAL_CONTROLLER: &str = "localhost:9093";

/// The inputs of a container that was set up for Bitnami's image.
pub(super) struct Bitnami {
    /// The variables that are not settings, without the prefix.
    variables: Environment,
    /// Where configuration files are looked for, in order.
    directories: [PathBuf; 2],
    has_jaas_file: bool,
}

impl Bitnami {
    /// Leaves only settings in `environment`. Returns `None`, and changes nothing, if the container
    /// was not set up for this image.
    pub(super) fn take_from(environment: &mut Environment) -> Result<Option<Self>, String> {
        let mounted = environment.get("KAFKA_MOUNTED_CONF_DIR").unwrap_or(MOUNTED_DIRECTORY);
        let mut bitnami = Self {
            variables: Environment::default(),
            directories: [mounted, INSTALLED_DIRECTORY].map(PathBuf::from),
            // A secured node does not start with options that it cannot read.
            has_jaas_file: environment.java_options().is_ok_and(|it| it.get(JAAS_FILE).is_some()),
        };
        let mut names = environment.0.keys().filter(|name| environment.get(name).is_some());
        let is_defining = |name: &str| DEFINING.contains(&name) || is_for_security(name);
        if !names.any(|it| it.strip_prefix(PREFIX).is_some_and(is_defining))
            && bitnami.file().is_none()
        {
            return Ok(None);
        }
        bitnami.has_jaas_file |= bitnami.find("kafka_jaas.conf").is_some();
        for (name, value) in normalized(environment)? {
            match name.strip_prefix(PREFIX) {
                Some(own) if is_for_security(own) || OTHERS.contains(&own) => {
                    bitnami.variables.0.insert(own.to_owned(), value)
                }
                _ => environment.0.insert(name, value),
            };
        }
        Ok(Some(bitnami))
    }

    /// The mounted properties file.
    pub(super) fn file(&self) -> Option<PathBuf> {
        self.find("server.properties")
    }

    /// Sets the cluster id and the initial quorum. Options of the command line take precedence.
    pub(super) fn add_formatting(&self, pairs: &mut Pairs, formatting: &mut Formatting) {
        const SERVERS: &str = "controller.quorum.bootstrap.servers";
        let get = |name| self.variables.get(name);
        let skip = get("SKIP_KRAFT_STORAGE_INIT").unwrap_or_default().to_ascii_lowercase();
        formatting.is_enabled = !["1", "true", "yes"].contains(&skip.as_str());
        formatting.cluster_id = get("CLUSTER_ID").or(get("KRAFT_CLUSTER_ID")).map(str::to_owned);
        let options = &mut formatting.options;
        let is_decided = options.standalone
            || options.no_initial_controllers
            || options.initial_controllers.is_some()
            || get("KRAFT_VERSION") == Some("0")
            || !list(pairs, "controller.quorum.voters").is_empty();
        if is_decided || !list(pairs, "process.roles").iter().any(|role| role == "controller") {
            return;
        }
        options.initial_controllers = get("INITIAL_CONTROLLERS").map(str::to_owned);
        if options.initial_controllers.is_none()
            && list(pairs, SERVERS).iter().all(|server| server == LOCAL_CONTROLLER)
        {
            options.standalone = true;
            pairs.insert(SERVERS.to_owned(), LOCAL_CONTROLLER.to_owned());
        }
    }

    fn find(&self, file: &str) -> Option<PathBuf> {
        self.directories.iter().map(|directory| directory.join(file)).find(|path| path.exists())
    }
}

/// Bitnami's image ignores the variables if a file is mounted, so they must not weaken it now.
pub(super) fn drop_overridden(variables: &mut Pairs, file: &Path, warn: Warn<'_>) {
    let ignored = variables.remove_if(|key, _| !key.starts_with("corelane."));
    let keys: Vec<String> = ignored.map(|(key, _)| key).collect();
    if !keys.is_empty() {
        warn(format!("ignoring variables because {} is mounted keys={keys:?}", file.display()));
    }
}

/// The prefix `TLS_` is not enough: Kubernetes adds variables for a Service named `kafka-tls`.
fn is_for_security(name: &str) -> bool {
    let name = name.trim_end_matches("_FILE");
    SECURITY.contains(&name) || (name.starts_with("TLS_") && name.ends_with("_CLIENT_AUTH"))
}

/// Empties `environment`, and returns its variables with `NAME_FILE` and older names resolved.
fn normalized(environment: &mut Environment) -> Result<Pairs, String> {
    let (mut plain, mut overriding) = (Pairs::new(), Pairs::new());
    for (variable, value) in std::mem::take(&mut environment.0) {
        let name = variable.strip_prefix(PREFIX).unwrap_or_default();
        let is_set = !value.trim().is_empty();
        if is_set && (name.ends_with("_COMMAND") || is_java_options_file(&variable)) {
            return Err(format!("{variable} is not supported. Set the value itself"));
        }
        // KAFKA_TLS_TRUSTSTORE_FILE is a variable of its own.
        let from_file = name.strip_suffix("_FILE").filter(|it| {
            *it != "TLS_TRUSTSTORE"
                && (is_for_security(it) || OTHERS.contains(it) || FILE_SETTINGS.contains(it))
        });
        let alias = ALIASES.iter().find(|(old, _)| *old == name);
        match (from_file, alias) {
            (Some(name), _) if is_set => {
                let text = read(Path::new(value.trim()), &variable)?;
                overriding.insert(format!("{PREFIX}{name}"), text);
            }
            (_, Some((_, name))) if is_set => {
                drop(overriding.insert(format!("{PREFIX}{name}"), value))
            }
            (None, None) => drop(plain.insert(variable, value)),
            _ => {}
        }
    }
    plain.extend(overriding);
    Ok(plain)
}

/// Options in such a file could name a trust store, and only those in variables are read.
fn is_java_options_file(variable: &str) -> bool {
    ["JAVA_TOOL_OPTIONS_FILE", "KAFKA_OPTS_FILE"].contains(&variable)
}

/// The text of a file. The error has `name` in place of the path, which could be a password.
fn read(file: &Path, name: &str) -> Result<String, String> {
    text_file::read_secret(file).map_err(|error| format!("cannot read the file of {name}: {error}"))
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "the tests write the mounted files")]
mod tests {
    use super::*;
    use crate::cli::BootstrapOptions;
    use crate::container::tests::pairs;

    pub(super) fn bitnami(variables: &[(&str, &str)]) -> Bitnami {
        let mut environment = Environment(pairs(variables));
        environment.0.insert("KAFKA_CFG_PROCESS_ROLES".to_owned(), "broker".to_owned());
        Bitnami::take_from(&mut environment).unwrap().unwrap()
    }

    #[test]
    fn a_stray_variable_does_not_select_the_image() {
        let set = pairs(&[
            ("KAFKA_CFG_NUM_PARTITIONS", "2"),
            ("KAFKA_CLUSTER_ID", "a"),
            ("KAFKA_TLS_SERVICE_PORT", "9093"),
        ]);
        let mut environment = Environment(set.clone());
        assert!(Bitnami::take_from(&mut environment).unwrap().is_none());
        assert_eq!(environment.0, set);
    }

    #[test]
    fn files_and_older_names_are_resolved() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "secret\n").unwrap();
        let mut environment = Environment(pairs(&[
            ("KAFKA_BROKER_USER", "a"),
            ("KAFKA_CLIENT_PASSWORDS", "overridden"),
            ("KAFKA_CLIENT_PASSWORDS_FILE", file.path().to_str().unwrap()),
            ("KAFKA_LOGS_DIRS", "/data"),
            ("KAFKA_TLS_TRUSTSTORE_FILE", "/store"),
        ]));
        let bitnami = Bitnami::take_from(&mut environment).unwrap().unwrap();
        assert_eq!(environment.0, pairs(&[("KAFKA_CFG_LOG_DIRS", "/data")]));
        let own = [
            ("CLIENT_PASSWORDS", "secret"),
            ("CLIENT_USERS", "a"),
            ("TLS_TRUSTSTORE_FILE", "/store"),
        ];
        assert_eq!(bitnami.variables.0, pairs(&own));
    }

    #[test]
    fn unsupported_variables_are_rejected_without_their_values() {
        for name in ["KAFKA_NODE_ID_COMMAND", "KAFKA_OPTS_FILE", "KAFKA_CLIENT_PASSWORDS_FILE"] {
            let mut environment =
                Environment(pairs(&[("KAFKA_TLS_TYPE", "PEM"), (name, "hunter2")]));
            let error = Bitnami::take_from(&mut environment).err().unwrap();
            assert!(error.contains(name) && !error.contains("hunter2"), "{error}");
        }
    }

    #[test]
    fn only_a_controller_without_peers_is_standalone() {
        let format = |variables: &[(&str, &str)], setting| {
            let options = BootstrapOptions::default();
            let mut formatting = Formatting { is_enabled: true, cluster_id: None, options };
            let mut pairs = pairs(&[("process.roles", "controller"), setting]);
            bitnami(variables).add_formatting(&mut pairs, &mut formatting);
            (formatting.options.standalone, formatting.options.initial_controllers.is_some())
        };
        let servers = ("controller.quorum.bootstrap.servers", "a:9093");
        assert_eq!(format(&[], ("node.id", "1")), (true, false));
        assert_eq!(format(&[], ("process.roles", "broker")), (false, false));
        assert_eq!(format(&[], ("controller.quorum.voters", "1@a:1")), (false, false));
        assert_eq!(format(&[], servers), (false, false));
        assert_eq!(format(&[("KAFKA_INITIAL_CONTROLLERS", "1@a:1:id")], servers), (false, true));
    }
}
