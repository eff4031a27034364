//! Starting a node.

use std::path::Path;
use std::sync::Arc;

use base::LogLevels;
use config::{BrokerConfig, ConfigError, Pairs};
use node::{LogDirectorySetup, NodePlan, Role};
use runtime::{NodeSpec, Settings, ThreadSpec, TlsWorkers};

use crate::cli::StartOptions;
use crate::directories::{self, Directories};
use crate::io_settings;
use crate::layout::{Layout, layout};
use crate::listeners::{listeners, machine_name};
use crate::memory;
use crate::output;

/// `corelane start`.
pub(crate) fn run(options: &StartOptions) -> Result<(), String> {
    let (log_levels, _lines) = output::start_logging();
    let config = configuration(&options.file, &options.settings)?;
    let directories = directories::open(&config)?;
    start(config, directories, log_levels)
}

/// The configuration of a file, with the settings of the command line in place of its own.
pub(crate) fn configuration(file: &Path, settings: &[String]) -> Result<BrokerConfig, String> {
    let text = read(file).map_err(|error| format!("cannot read {}: {error}", file.display()))?;
    let mut pairs =
        config::parse_properties(&text).map_err(|error| format!("{}: {error}", file.display()))?;
    pairs.extend(overrides(settings)?);
    let warn = |message| tracing::warn!("{message}");
    let pairs = crate::providers::resolve(&pairs, |name| std::env::var(name).ok(), warn)?;
    checked(pairs).map_err(|error| format!("{}: {error}", file.display()))
}

/// The configuration of these settings, for a node on this machine.
pub(crate) fn checked(pairs: Pairs) -> Result<BrokerConfig, ConfigError> {
    let mut config = BrokerConfig::from_pairs(pairs)?;
    // A value can be valid for the broker's key and invalid as the topic default that it sets.
    config.topic_config(&Pairs::new())?;
    config.name_machine(machine_name);
    Ok(config)
}

/// Settings of the command line.
pub(crate) fn overrides(settings: &[String]) -> Result<Pairs, String> {
    let pair = |setting: &String| {
        let pair = setting.split_once('=');
        let pair = pair.map(|(key, value)| (key.trim().to_owned(), value.trim().to_owned()));
        pair.ok_or_else(|| format!("'{setting}' is not KEY=VALUE"))
    };
    settings.iter().map(pair).collect()
}

/// Runs a node until it is asked to stop.
pub(crate) fn start(
    config: BrokerConfig,
    directories: Directories,
    log_levels: LogLevels,
) -> Result<(), String> {
    let sasl = login::node(&config)?;
    warn_of_settings(&config);
    let layout = layout(&runtime::cores(), &config.simple, config.roles.broker)?;
    layout.apply()?;
    tracing::info!(
        node = %config.node_id,
        cluster = directories.cluster_id,
        data_cores = ?layout.data,
        quorum_core = layout.quorum,
        version = env!("CARGO_PKG_VERSION"),
        "starting"
    );
    let tls = Some(tls_workers(&config, &layout)?);
    let monitor = crate::admin_listener::start(&config, &directories.cluster_id)?;
    let report_interval = monitor.is_some().then_some(telemetry::REPORT_INTERVAL);
    let settings = Settings {
        tls,
        backend: io_settings::backend(&config),
        socket_buffers: io_settings::socket_buffers(&config),
        monitor,
        set_log_levels: output::set_log_levels,
        disks: directories.logs.iter().map(|log| log.path.clone()).collect(),
        ..Settings::default()
    };
    let listeners = listeners(&config)?;
    let plan = NodePlan {
        data_shards: u16::try_from(layout.data.len())
            .map_err(|_| "corelane.cores: more than 65,535 cores".to_owned())?,
        memory_bytes: memory::budget_bytes(&config.simple, layout.data.len()),
        cluster_id: directories.cluster_id.as_str().into(),
        log_directories: directories.logs.iter().map(log_directory).collect(),
        dirty_bytes_max: memory::dirty_bytes_max(directories.logs.len()),
        metadata_directory: directories.metadata.path.clone(),
        metadata_directory_id: directories.metadata.id,
        listeners: listeners.of_broker.into(),
        controller_listeners: listeners.of_controller.into(),
        log_levels: Arc::new(log_levels),
        report_interval,
        sasl,
        seed: seed()?,
        config: Arc::new(config),
    };
    let spec = NodeSpec { threads: threads(&plan, &layout)?, settings };
    // The locks of the directories are held until the node has ended.
    let ended = runtime::run(spec).map_err(|error| error.to_string());
    drop(directories);
    if ended.is_ok() {
        tracing::info!("stopped");
    }
    ended
}

/// Loads the stores. The workers also start without a TLS listener, since one can be added later.
fn tls_workers(config: &BrokerConfig, layout: &Layout) -> Result<TlsWorkers, String> {
    let registry = tls::Registry::load(config::tls_listeners(config))?;
    TlsWorkers::start(registry, layout.data.len().div_ceil(2).max(1))
        .map_err(|error| format!("cannot start the TLS threads: {error}"))
}

fn log_directory(directory: &directories::DataDirectory) -> LogDirectorySetup {
    let (path, offline) = (directory.path.clone(), directory.offline.clone());
    LogDirectorySetup { path, id: directory.id, offline }
}

fn threads(plan: &NodePlan, layout: &Layout) -> Result<Vec<ThreadSpec<node::Message>>, String> {
    let mut threads: Vec<ThreadSpec<node::Message>> = Vec::new();
    for machine in node::machines(plan)? {
        let core = match machine.role {
            Role::Data => layout.data[usize::from(machine.shard.0)],
            Role::Quorum => layout.quorum,
        };
        let entry = (machine.shard, machine.build);
        // Data shards never share a thread, even on one core.
        let is_quorum = matches!(machine.role, Role::Quorum);
        match threads.iter_mut().rfind(|thread| is_quorum && thread.core == Some(core)) {
            Some(thread) => thread.machines.push(entry),
            None => threads.push(ThreadSpec {
                name: format!("core-{core}"),
                core: Some(core),
                machines: vec![entry],
            }),
        }
    }
    if !layout.is_pinned {
        threads.iter_mut().for_each(|thread| thread.core = None);
    }
    Ok(threads)
}

/// A key without a value may be a secret whose previous line lacks its backslash.
fn loggable_key<'a>(key: &'a str, value: &str) -> &'a str {
    if value.trim_matches(['=', ' ']).is_empty() { "(a line without a value)" } else { key }
}

/// Logs the configs that are set but have no effect.
fn warn_of_settings(config: &BrokerConfig) {
    let (unused, unknown) = (config.unused_keys(), config.unknown_keys());
    if !unused.is_empty() {
        tracing::warn!(keys = ?unused, "ignoring configs that Corelane does not implement");
    }
    if let Some(warning) = config.replica_selector_warning() {
        tracing::warn!("{warning}");
    }
    if !unknown.is_empty() {
        let originals = config.settings().originals();
        let unknown: Vec<_> =
            unknown.iter().map(|key| loggable_key(key, &originals[*key])).collect();
        tracing::warn!(keys = ?unknown, "ignoring unknown configs");
    }
}

#[allow(clippy::disallowed_methods)] // Before the machines start there is nobody to do it.
fn read(file: &Path) -> std::io::Result<Vec<u8>> {
    std::fs::read(file)
}

/// The one random number of a process: everything random in its machines follows from it.
pub(crate) fn seed() -> Result<u64, String> {
    use std::io::Read;
    let mut bytes = [0; 8];
    let path = "/dev/urandom";
    #[allow(clippy::disallowed_methods)] // See `read`.
    let file = std::fs::File::open(path);
    file.and_then(|mut file| file.read_exact(&mut bytes))
        .map_err(|error| format!("cannot read {path}: {error}"))?;
    Ok(u64::from_le_bytes(bytes))
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_secret_on_a_line_of_its_own_is_not_logged() {
        let pairs = config::parse_properties(b"c2VjcmV0==\nmy.key=1\nsecret").unwrap();
        let shown = pairs.iter().filter(|(key, value)| super::loggable_key(key, value) == *key);
        assert_eq!(shown.map(|(key, _)| key).collect::<Vec<_>>(), ["my.key"]);
    }
}
