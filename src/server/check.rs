//! `corelane check FILE`: reports whether a node would start, and changes nothing.

mod certificates;
mod latency;
mod producers;
mod storage;
mod systemd;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use base::LogLevel;
use config::BrokerConfig;
use node::NodePlan;
use remote_store::{Inspection, Store};
use rustix::io::Errno;
use rustix::net::{self, AddressFamily, SocketType};

use crate::configuration::{self, Warn};
use crate::listeners::admin_address;
use crate::start::{self, Prepared};
use crate::{directories, io_settings, output};

const MIB: usize = 1 << 20;

/// `clients` are files with the certificate chains of clients.
pub(crate) fn run(file: &Path, settings: &[String], clients: &[PathBuf]) -> Result<(), String> {
    check(|warn| configuration::load(file, settings, warn), Some(file), clients)
}

/// Checks the node of the configuration that `load` returns.
pub(crate) fn check_node(
    load: impl FnOnce(Warn<'_>) -> Result<BrokerConfig, String>,
) -> Result<(), String> {
    check(load, None, &[])
}

fn check(
    load: impl FnOnce(Warn<'_>) -> Result<BrokerConfig, String>,
    file: Option<&Path>,
    clients: &[PathBuf],
) -> Result<(), String> {
    // Loading stores and logins can log warnings.
    let (log_levels, _flush_guard) = output::start_logging_at(Some(LogLevel::Warn))?;
    let mut report = Report::default();
    let config = load(&mut |warning| report.warning("configuration", &warning));
    let Some(config) = report.require("configuration", config) else { return report.finish() };
    for warning in config::warnings(&config) {
        report.warning("configuration", &warning);
    }
    let prepared = start::prepare(config.clone(), log_levels);
    match &prepared {
        Ok(prepared) => {
            describe(prepared, &mut report);
            certificates::warn(&prepared.security_warnings(), &mut report);
            certificates::check_clients(&config, &prepared.tls, clients, &mut report);
        }
        Err(error) => {
            report.error("configuration", error);
            certificates::check_stores(&config, error, &mut report);
        }
    }
    kernel(&config, prepared.as_ref().map_or(1, |it| it.layout.event_loops()), &mut report);
    let is_running = storage::check(&config, &mut report);
    if let Some(file) = file {
        let store = prepared.as_ref().ok().and_then(|it| it.store.as_ref());
        let mut paths = directories::paths(&config);
        paths.extend(store.and_then(|it| it.settings().directory()).map(PathBuf::from));
        systemd::check(file, &paths, &mut report);
    }
    if let Ok(prepared) = &prepared {
        if config.roles.broker {
            producers::check(&config, prepared.plan.producer_bytes_max, &mut report);
        }
        latency::check(&prepared.layout, &mut report);
        listeners(&prepared.plan, is_running, &mut report);
        prepared.store.iter().for_each(|store| object_store(store, &mut report));
    }
    report.finish()
}

/// Prints findings as they are made, and counts them.
#[derive(Default)]
struct Report {
    warnings: usize,
    errors: usize,
}

impl Report {
    fn ok(&self, subject: &str, text: &str) {
        output::print_line(&format!("ok       {subject}: {text}"));
    }

    fn note(&self, subject: &str, text: &str) {
        output::print_line(&format!("note     {subject}: {text}"));
    }

    fn warning(&mut self, subject: &str, text: &str) {
        self.warnings += 1;
        output::print_line(&format!("warning  {subject}: {text}"));
    }

    fn error(&mut self, subject: &str, text: &str) {
        self.errors += 1;
        output::print_line(&format!("error    {subject}: {text}"));
    }

    fn require<T>(&mut self, subject: &str, result: Result<T, String>) -> Option<T> {
        result.map_err(|error| self.error(subject, &error)).ok()
    }

    fn finish(self) -> Result<(), String> {
        let counts = format!("errors: {}, warnings: {}", self.errors, self.warnings);
        if self.errors > 0 {
            return Err(format!("the check failed ({counts})"));
        }
        output::print_line(&format!("The check passed ({counts})."));
        Ok(())
    }
}

fn describe(Prepared { plan, layout, tasks, .. }: &Prepared, report: &mut Report) {
    let roles = match (plan.config.roles.broker, plan.config.roles.controller) {
        (true, true) => "broker and controller",
        (true, false) => "broker",
        (false, _) => "controller",
    };
    report.ok("configuration", &format!("node {}, {roles}", plan.config.node_id));
    report.ok("cores", &layout.describe());
    layout.warning().iter().for_each(|warning| report.warning("cores", warning));
    report.ok("memory", &format!("{} MiB for requests and responses", plan.memory_bytes / MIB));
    let limit = tasks.limit.map_or("unlimited".to_owned(), |limit| limit.to_string());
    if let Some(warning) = crate::listeners::backlog_warning(&plan.config) {
        report.warning("limits", &warning);
    }
    match tasks.warning() {
        Some(warning) => report.warning("limits", &warning),
        None => report.ok("limits", &format!("{limit} tasks, for up to {} threads", tasks.wanted)),
    }
}

fn kernel(config: &BrokerConfig, event_loops: usize, report: &mut Report) {
    // `start` does the same. If it fails, the probe reports a low limit.
    let _ = uring::raise_open_files_limit();
    let probe = runtime::probe(io_settings::backend(config), event_loops);
    let probe = probe.map_err(|error| error.to_string());
    let Some(probe) = report.require("kernel", probe) else { return };
    report.ok("kernel", &format!("Linux {}, with {}", probe.kernel, probe.backend));
    if let Some(cause) = &probe.fallback_cause {
        report.warning("kernel", &cause.to_string());
    }
    report.ok("limits", &format!("{} open files", probe.open_files_max));
    let locked = probe.locked_bytes_max.map(|bytes| format!("{} KiB of", bytes >> 10));
    report.ok("limits", &format!("{} locked memory", locked.as_deref().unwrap_or("unlimited")));
    for advice in &probe.advice {
        report.warning("kernel", advice);
    }
}

fn object_store(store: &Store, report: &mut Report) {
    let (subject, location) = ("tiered storage", store.location());
    for warning in store.settings().warnings() {
        report.warning(subject, &warning);
    }
    match store.inspect() {
        Ok(Inspection::SegmentRead) => report.ok(subject, &format!("{location}: read a segment")),
        Ok(Inspection::Listed) => report.ok(subject, &format!("{location}: no segments yet")),
        Ok(Inspection::ListingDenied) => {
            let text = "the credentials may not list objects, so no segment was read";
            report.warning(subject, &format!("{location}: {text}"));
        }
        Err(error) => report.error(subject, &error.message),
    }
}

fn listeners(plan: &NodePlan, is_running: bool, report: &mut Report) {
    let listeners = plan.listeners.iter().chain(plan.controller_listeners.iter());
    let admin = admin_address(&plan.config).ok().flatten().map(|it| ("admin", it));
    for (name, address) in listeners.map(|it| (&*it.name, it.address)).chain(admin) {
        let text = format!("{name} on {address}");
        match try_bind(address) {
            Ok(()) => report.ok("listener", &text),
            Err(Errno::ADDRINUSE) if is_running => {
                report.ok("listener", &format!("{text}, in use while the node runs"));
            }
            Err(error) => report.error("listener", &format!("cannot bind {text}: {error}")),
        }
    }
}

/// Does not listen, so a node that starts meanwhile still gets the address.
fn try_bind(address: SocketAddr) -> Result<(), Errno> {
    let family = if address.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
    let socket = net::socket(family, SocketType::STREAM, None)?;
    net::sockopt::set_socket_reuseaddr(&socket, true)?;
    net::bind(&socket, &address)
}
