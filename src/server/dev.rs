//! `corelane dev`: a single node, or a local cluster, that needs no configuration file.
#![allow(clippy::disallowed_methods, reason = "this runs outside the machines")]

mod console;
mod manifest;
mod plan;
mod supervisor;
mod tiered;

use std::path::Path;

use base::{Random, Uuid};
use config::{BrokerConfig, Pairs};
use uring::FileLock;

use self::console::AdminPorts;
use self::manifest::Manifest;
use crate::cli::{BootstrapOptions, DevOptions};
use crate::{configuration, directories, format, output, start};

/// Single-node defaults: one replica for internal topics, and no initial rebalance delay. The nodes
/// of a cluster override the id and the replication settings.
const SETTINGS: [(&str, &str); 10] = [
    ("process.roles", "broker,controller"),
    ("node.id", "1"),
    ("controller.listener.names", "CONTROLLER"),
    ("listener.security.protocol.map", "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT"),
    ("offsets.topic.replication.factor", "1"),
    ("transaction.state.log.replication.factor", "1"),
    ("transaction.state.log.min.isr", "1"),
    ("share.coordinator.state.topic.replication.factor", "1"),
    ("share.coordinator.state.topic.min.isr", "1"),
    ("group.initial.rebalance.delay.ms", "0"),
];

pub(crate) fn run(options: &DevOptions) -> Result<(), String> {
    if options.nodes == 1 { run_single(options) } else { run_cluster(options) }
}

fn run_single(options: &DevOptions) -> Result<(), String> {
    let (log_levels, _flush_guard) = output::start_logging()?;
    let mut admin_ports = AdminPorts::new(options);
    let config = configuration(options, &mut admin_ports)?;
    let console = console::url(&config)?;
    let formatted = directories::read_if_formatted(&options.data)?.is_some();
    if !formatted {
        if let Some(manifest) = Manifest::read(&options.data)? {
            return Err(node_count_mismatch(options, manifest.nodes));
        }
        require_empty(&options.data)?;
        format_node(&config, &new_cluster_id()?)?;
    }
    let opened = directories::open(&config)?;
    tiered::create(options)?;
    print_data(options, formatted, &opened.cluster_id);
    if let Some(url) = console {
        output::print_line(&format!("Console: {url}"));
    }
    print_startup_hint(options);
    config::warnings(&config).into_iter().for_each(start::log_warning);
    start::prepare(config, log_levels)?.run(opened)
}

/// Runs each node as a `corelane start` process, so that it can be paused or killed alone.
fn run_cluster(options: &DevOptions) -> Result<(), String> {
    let root = std::path::absolute(&options.data).map_err(|error| format!("--data: {error}"))?;
    let overrides = configuration::overrides(&options.settings)?;
    plan::check_overrides(&overrides)?;
    let existing = existing_cluster(options)?;
    let members = plan::members(&root, options.nodes, options.port)?;
    let mut admin_ports = AdminPorts::new(options);
    let (mut configs, mut consoles) = (Vec::new(), Vec::new());
    for member in &members {
        let mut pairs = common_settings(options);
        pairs.extend(member.settings(&members).into_iter().chain(overrides.clone()));
        admin_ports.assign(member.id - 1, &mut pairs)?;
        let text = plan::properties(&pairs);
        let config = configuration::checked(pairs).map_err(|error| error.to_string())?;
        consoles.extend(console::url(&config)?);
        configs.push((text, config));
    }
    // Nothing is written before the whole command line is known to be valid.
    let formatted = existing.is_some();
    let manifest = match existing {
        Some(manifest) => manifest,
        None => {
            let manifest = Manifest { nodes: options.nodes, cluster_id: new_cluster_id()? };
            manifest.create(&root)?;
            manifest
        }
    };
    let _lock = FileLock::take(&root.join(".lock"))
        .map_err(|error| format!("cannot lock {}: {error}", root.display()))?
        .ok_or_else(|| format!("{} is in use by another `corelane dev`", root.display()))?;
    for (member, (text, config)) in members.iter().zip(configs) {
        if directories::read_if_formatted(&member.data())?.is_none() {
            format_node(&config, &manifest.cluster_id)?;
        }
        let file = member.config_file();
        std::fs::write(&file, text)
            .map_err(|error| format!("cannot write {}: {error}", file.display()))?;
    }
    tiered::create(options)?;
    print_data(options, formatted, &manifest.cluster_id);
    supervisor::run(&members, || {
        let servers: Vec<String> = members.iter().map(|node| node.address().to_string()).collect();
        let servers = servers.join(",");
        output::print_line(&format!("Bootstrap servers: {servers}"));
        if !consoles.is_empty() {
            output::print_line(&format!("Consoles: {}", consoles.join(" ")));
        }
        output::print_line("The cluster is ready. Ctrl-C stops it. Try, in another terminal:");
        print_examples(&servers);
    })
}

/// The cluster in the data directory; none if that is empty. Any other content is an error.
fn existing_cluster(options: &DevOptions) -> Result<Option<Manifest>, String> {
    if directories::read_if_formatted(&options.data)?.is_some() {
        return Err(node_count_mismatch(options, 1));
    }
    match Manifest::read(&options.data)? {
        Some(found) if found.nodes != options.nodes => {
            Err(node_count_mismatch(options, found.nodes))
        }
        None if has_entries(&options.data) => Err(format!(
            "{} is not empty and holds no local cluster. Give an empty directory with --data",
            display_path(&options.data)
        )),
        found => Ok(found),
    }
}

fn node_count_mismatch(options: &DevOptions, found: u16) -> String {
    format!(
        "{} holds the data of a {found}-node cluster. Start it with --nodes {found}, or give \
         another directory with --data",
        display_path(&options.data)
    )
}

fn common_settings(options: &DevOptions) -> Pairs {
    let fixed = SETTINGS.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
    fixed.chain(tiered::settings(options)).collect()
}

fn configuration(
    options: &DevOptions,
    admin_ports: &mut AdminPorts,
) -> Result<BrokerConfig, String> {
    let controller = match options.port {
        0 => 0,
        port => port.checked_add(1).ok_or("--port: 65535 leaves no port for the controller")?,
    };
    let (port, data) = (options.port, options.data.display());
    let mut pairs = common_settings(options);
    let listeners = format!("PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller}");
    pairs.insert("listeners".to_owned(), listeners);
    pairs.insert("controller.quorum.voters".to_owned(), format!("1@127.0.0.1:{controller}"));
    pairs.insert("log.dirs".to_owned(), data.to_string());
    pairs.extend(configuration::overrides(&options.settings)?);
    admin_ports.assign(0, &mut pairs)?;
    configuration::checked(pairs).map_err(|error| error.to_string())
}

/// A non-empty directory without `meta.properties` may hold unrelated data.
fn require_empty(data: &Path) -> Result<(), String> {
    if !has_entries(data) {
        return Ok(());
    }
    Err(format!(
        "{} is not empty and has no meta.properties. Restore that file, or give an empty \
         directory with --data",
        data.display()
    ))
}

fn has_entries(directory: &Path) -> bool {
    std::fs::read_dir(directory).is_ok_and(|mut entries| entries.next().is_some())
}

fn new_cluster_id() -> Result<String, String> {
    Ok(Uuid::random(&mut Random::new(start::seed()?)).to_string())
}

fn format_node(config: &BrokerConfig, cluster_id: &str) -> Result<(), String> {
    format::with_options(config, cluster_id, &BootstrapOptions::default()).map(drop)
}

fn print_startup_hint(options: &DevOptions) {
    let port = options.port;
    if port == 0 {
        output::print_line("Starting one node on a free port, see \"listening\". Ctrl-C stops it.");
        return;
    }
    output::print_line(&format!("Starting one node on 127.0.0.1:{port}. Ctrl-C stops it."));
    output::print_line("Try, in another terminal, once it logs \"the broker is running\":");
    print_examples(&format!("127.0.0.1:{port}"));
}

fn print_data(options: &DevOptions, formatted: bool, cluster_id: &str) {
    let action = if formatted { "Continuing with" } else { "Formatted" };
    output::print_line(&format!(
        "{action} {} (cluster {cluster_id}).",
        display_path(&options.data)
    ));
}

fn print_examples(servers: &str) {
    // After `cargo run`, the binary is not on the PATH.
    let is_plain = |it: char| it.is_alphanumeric() || "/._-".contains(it);
    let invoked = std::env::args_os().next().and_then(|path| path.into_string().ok());
    let program = invoked.as_deref().filter(|it| it.chars().all(is_plain)).unwrap_or("corelane");
    let server = servers.split(',').next().unwrap_or(servers);
    output::print_line(&format!("  {program} topic create orders -b {server}"));
    output::print_line(&format!("  echo hello | {program} produce orders -b {server}"));
    output::print_line(&format!("  {program} consume orders --until-end -b {server}"));
}

fn display_path(path: &Path) -> String {
    std::path::absolute(path).unwrap_or_else(|_| path.to_owned()).display().to_string()
}
