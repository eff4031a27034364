//! Validates a node's configuration and starts its threads.

use std::path::PathBuf;
use std::sync::Arc;

use base::{LogLevels, Uuid};
use config::BrokerConfig;
use node::{LogDirectorySetup, NodePlan, Role};
use remote_store::Store;
use runtime::{Monitor, NodeSpec, Settings, ThreadSpec, TlsWorkers};

use crate::cli::StartOptions;
use crate::descriptors::Descriptors;
use crate::directories::{self, Directories};
use crate::layout::{Layout, layout};
use crate::listeners::{admin_address, backlog_warning, listeners};
use crate::recorder_file::RecorderFile;
use crate::tasks::{Tasks, tls_threads};
use crate::{admin_listener, configuration, io_settings, memory, output, remote, systemd};

/// `corelane start`.
pub(crate) fn run(options: &StartOptions) -> Result<(), String> {
    let (log_levels, _flush_guard) = output::start_logging()?;
    let config = configuration::load(&options.file, &options.settings, &mut log_warning)?;
    config::warnings(&config).into_iter().for_each(log_warning);
    let directories = directories::open(&config)?;
    prepare(config, log_levels)?.run(directories)
}

pub(crate) fn log_warning(message: String) {
    tracing::warn!("{message}");
}

/// A node whose settings, stores and logins are valid on this machine.
pub(crate) struct Prepared {
    /// Without its directories and cluster id.
    pub(crate) plan: NodePlan,
    pub(crate) layout: Layout,
    pub(crate) tasks: Tasks,
    settings: Settings,
    pub(crate) tls: tls::Registry,
    pub(crate) store: Option<Store>,
}

/// Runs every validation of a start that needs neither the data directories nor a socket. It
/// changes nothing outside the process, so `check` uses it too.
pub(crate) fn prepare(config: BrokerConfig, log_levels: LogLevels) -> Result<Prepared, String> {
    let sasl = login::node(&config)?;
    let layout = layout(&runtime::cores(), &config.simple, config.roles.broker)?;
    layout.apply()?;
    let tls = tls::Registry::load(config::tls_listeners(&config))?;
    let listeners = listeners(&config)?;
    admin_address(&config)?;
    let store = remote::open(&config)?;
    let descriptors = Descriptors::of_process(&config, layout.data.len())?;
    let mut settings = runtime_settings(&config, &layout, descriptors);
    let tasks = Tasks::fit(&mut settings, layout.event_loops(), layout.data.len())?;
    let plan = NodePlan {
        data_shards: u16::try_from(layout.data.len())
            .map_err(|_| "corelane.cores: more than 65,535 cores".to_owned())?,
        data_cores: base::SortedSet::from_iter(&layout.data).len(),
        memory_bytes: memory::budget_bytes(&config.simple, layout.data.len()),
        host_memory_bytes: usize::try_from(memory::memory_bytes()).unwrap_or(usize::MAX),
        connections_max: Some(descriptors.broker_connections),
        controller_connections_max: Some(descriptors.controller_connections),
        cluster_id: "".into(),
        log_directories: Arc::new([]),
        dirty_bytes_max: memory::dirty_bytes_max(config.log_dirs.len()),
        producer_bytes_max: memory::producer_bytes_max(),
        metadata_directory: PathBuf::from(&config.metadata_log_dir),
        metadata_directory_id: Uuid::ZERO,
        listeners: listeners.broker.into(),
        controller_listeners: listeners.controller.into(),
        log_levels: Arc::new(log_levels),
        report_interval: None,
        recorder: settings.recorder.clone(),
        tuning: Default::default(),
        sasl,
        seed: seed()?,
        config: Arc::new(config),
    };
    // This rejects an authorizer that the node lacks. No machine is built yet.
    let quorum = node::machines(&plan)?.into_iter().find(|it| matches!(it.role, Role::Quorum));
    settings.urgent_shard = quorum.map(|machine| machine.shard);
    Ok(Prepared { plan, layout, tasks, settings, tls, store })
}

fn runtime_settings(config: &BrokerConfig, layout: &Layout, descriptors: Descriptors) -> Settings {
    Settings {
        connections_max: descriptors.total as usize,
        backend: io_settings::backend(config),
        polling_shards: if layout.polls() { layout.data.len() } else { 0 },
        socket_buffers: io_settings::socket_buffers(config),
        receive_bytes_max: io_settings::receive_bytes_max(layout.data.len()),
        measure_memory: memory::meter(),
        set_log_levels: output::set_log_levels,
        release_memory: host::allocator::release,
        numa_nodes: layout.numa_nodes.clone(),
        reserve_local_memory: || _ = host::allocator::reserve_local_arena(),
        disks: config.log_dirs.iter().map(PathBuf::from).collect(),
        ..Settings::default()
    }
}

impl Prepared {
    /// The certificates, keys and security options that do not prevent startup, but are not used.
    pub(crate) fn security_warnings(&self) -> Vec<String> {
        let java = tls::SystemProperties::from_environment().ok();
        let java = java.filter(|_| config::is_secured(&self.plan.config)).unwrap_or_default();
        [java.warnings(), self.tls.warnings(), self.plan.sasl.warnings()].concat()
    }

    /// Runs the node until shutdown.
    pub(crate) fn run(self, directories: Directories) -> Result<(), String> {
        self.security_warnings().into_iter().for_each(log_warning);
        let Prepared { mut plan, layout, tasks, mut settings, tls, store } = self;
        tasks.warning().into_iter().chain(layout.warning()).for_each(log_warning);
        backlog_warning(&plan.config).into_iter().for_each(log_warning);
        tracing::info!(
            node = %plan.config.node_id,
            cluster = directories.cluster_id,
            data_shards = layout.data.len(),
            data_cores = ?layout.data,
            quorum_core = layout.quorum,
            connections_max = plan.connections_max.filter(|_| plan.config.roles.broker),
            version = crate::build_info::VERSION,
            commit = crate::build_info::COMMIT,
            "starting"
        );
        plan.cluster_id = directories.cluster_id.as_str().into();
        plan.log_directories = directories.logs.iter().map(log_directory).collect();
        plan.metadata_directory_id = directories.metadata.id;
        let tls = Arc::new(tls);
        settings.tls = Some(tls_workers(Arc::clone(&tls), &layout)?);
        if let Some(store) = store {
            settings.remote_storage = Some(Arc::new(remote::start(store, &plan.config)?));
        }
        settings.monitor = monitor(&plan, tls)?;
        plan.report_interval = settings.monitor.is_some().then_some(telemetry::REPORT_INTERVAL);
        let spec = NodeSpec { threads: threads(&plan, &layout)?, settings };
        let recorder_file = RecorderFile::start(&plan)?;
        // The directory locks must be held until the node has stopped.
        let result = host::run(spec);
        recorder_file.stop();
        drop(directories);
        if result.is_ok() {
            tracing::info!("stopped");
        }
        result
    }
}

/// Starts the readers of the shards' reports. Returns none if there is no reader.
fn monitor(plan: &NodePlan, tls: Arc<tls::Registry>) -> Result<Option<Monitor>, String> {
    let monitor = admin_listener::start(plan, tls)?;
    if !systemd::is_waiting() {
        return Ok(monitor);
    }
    let monitor = monitor.unwrap_or_default();
    systemd::notify_when_ready(monitor.clone(), plan.config.roles.broker)
        .map_err(|error| format!("cannot start the thread that notifies systemd: {error}"))?;
    Ok(Some(monitor))
}

/// The workers also start without a TLS listener, since one can be added later.
fn tls_workers(registry: Arc<tls::Registry>, layout: &Layout) -> Result<TlsWorkers, String> {
    TlsWorkers::start(registry, tls_threads(layout.data.len()))
        .map_err(|error| format!("cannot start the TLS threads: {error}"))
}

fn log_directory(directory: &directories::DataDirectory) -> LogDirectorySetup {
    let (path, offline) = (directory.path.clone(), directory.offline.clone());
    let is_xfs = offline.is_none()
        && rustix::fs::statfs(&path).is_ok_and(|it| (it.f_type as u32).to_be_bytes() == *b"XFSB");
    LogDirectorySetup { path, id: directory.id, offline, is_xfs }
}

fn threads(plan: &NodePlan, layout: &Layout) -> Result<Vec<ThreadSpec<node::Message>>, String> {
    let cores = layout.data.iter().chain([&layout.quorum]);
    let thread = |(machine, core): (node::NodeMachine, &usize)| ThreadSpec {
        name: format!("core-{core}"),
        core: layout.is_pinned.then_some(*core),
        machine: machine.build,
    };
    Ok(node::machines(plan)?.into_iter().zip(cores).map(thread).collect())
}

/// A seed for the random generators of the state machines.
pub(crate) fn seed() -> Result<u64, String> {
    use std::io::Read;
    let mut bytes = [0; 8];
    let path = "/dev/urandom";
    #[allow(clippy::disallowed_methods)] // No machine runs yet.
    let file = std::fs::File::open(path);
    file.and_then(|mut file| file.read_exact(&mut bytes))
        .map_err(|error| format!("cannot read {path}: {error}"))?;
    Ok(u64::from_le_bytes(bytes))
}
