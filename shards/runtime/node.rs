//! Starts, stops and joins a node's threads.

use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::thread::JoinHandle;

use api::{Machine, ShardId};
use base::CompactSort;
use uring::{Backend, Ring, Signals, WakeReason};

use crate::affinity::Affinity;
use crate::core::Core;
use crate::counters::{CountersSnapshot, summary};
use crate::current_shard::as_shard;
use crate::links::{Links, build_links};
use crate::settings::Settings;
use crate::shared::{RunError, Shared};

/// Constructs a machine on the thread that will run it.
pub type MachineFactory<M> = Box<dyn FnOnce() -> Box<dyn Machine<Message = M>> + Send>;

/// The threads and settings of a node.
pub struct NodeSpec<M> {
    /// One thread per core.
    pub threads: Vec<ThreadSpec<M>>,
    /// Limits and modes.
    pub settings: Settings,
}

/// One event loop thread.
pub struct ThreadSpec<M> {
    /// The thread's name. Linux keeps its first 15 bytes.
    pub name: String,
    /// The CPU to pin the thread to, if any; see [`cores`].
    pub core: Option<usize>,
    /// The thread's machines. Shard ids are consecutive from 0 across all threads.
    pub machines: Vec<(ShardId, MachineFactory<M>)>,
}

/// A running node.
pub struct Node {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

/// Runs a node until all its machines have stopped. SIGTERM, SIGINT and SIGHUP start the shutdown.
/// Threads that already exist must block these signals, or a signal could kill the process.
///
/// # Errors
/// The node could not start, or a machine failed. The caller logs the error and exits with code 1.
pub fn run<M: Send + 'static>(spec: NodeSpec<M>) -> Result<(), RunError> {
    let failed = |error: std::io::Error| RunError::Signals { cause: error.to_string() };
    let signals = Signals::block().map_err(failed)?;
    let node = Node::start(spec)?;
    while !node.shared.is_terminated() {
        match signals.wait(node.shared.termination()).map_err(failed)? {
            WakeReason::Notified => break,
            WakeReason::Signal => {
                tracing::info!("received shutdown signal");
                node.stop();
            }
        }
    }
    let shared = Arc::clone(&node.shared);
    node.wait()?;
    tracing::info!("runtime counters {}", summary(&shared.all_counters()));
    Ok(())
}

impl Node {
    /// Starts a node in the background.
    ///
    /// # Errors
    /// No I/O backend is usable, or a thread cannot be started.
    pub fn start<M: Send + 'static>(spec: NodeSpec<M>) -> Result<Self, RunError> {
        // The probe warns if the limit stays low.
        let _ = uring::raise_open_files_limit();
        let probe = uring::probe(spec.settings.backend)?;
        let backend = probe.backend;
        match &probe.fallback_cause {
            Some(cause) => tracing::warn!(%backend, %cause, "falling back to another I/O backend"),
            None => tracing::info!(%backend, "selected the I/O backend"),
        }
        for message in &probe.advice {
            tracing::warn!("{message}");
        }
        let shards: Vec<Vec<ShardId>> = spec
            .threads
            .iter()
            .map(|thread| thread.machines.iter().map(|(shard, _)| *shard).collect())
            .collect();
        let limit = usize::try_from(probe.open_files_max).unwrap_or(usize::MAX);
        let names = spec.threads.iter().map(|thread| thread.name.clone()).collect();
        let shared = Arc::new(Shared::new(names, shards.iter().map(Vec::len).sum(), limit)?);
        if let Some(monitor) = &spec.settings.monitor {
            monitor.attach(Arc::clone(&shared), shards.clone());
        }
        let cpus: Vec<usize> = spec.threads.iter().filter_map(|thread| thread.core).collect();
        let mut threads = Vec::new();
        for (thread, links) in spec.threads.into_iter().zip(build_links(&shards, &spec.settings)) {
            let name = thread.name.clone();
            let settings = spec.settings.clone();
            match spawn(thread, cpus.clone(), backend, links, settings, Arc::clone(&shared)) {
                Ok(handle) => threads.push(handle),
                Err(error) => {
                    let error = RunError::Thread { thread: name, cause: error.to_string() };
                    shared.fail(error.clone());
                    // The threads that were started end at once.
                    let _ = Self { shared, threads }.wait();
                    return Err(error);
                }
            }
        }
        Ok(Self { shared, threads })
    }

    /// Starts a graceful shutdown, as SIGTERM does.
    pub fn stop(&self) {
        self.shared.stop();
    }

    /// The counters of each thread, by its name.
    pub fn counters(&self) -> Vec<(String, CountersSnapshot)> {
        self.shared.all_counters()
    }

    /// Waits until all machines have stopped.
    ///
    /// # Errors
    /// A machine failed, or a thread panicked.
    pub fn wait(self) -> Result<(), RunError> {
        for thread in self.threads {
            thread.join().expect("a thread of a node catches its panics");
        }
        self.shared.failure().map_or(Ok(()), |error| Err(error.clone()))
    }
}

impl fmt::Debug for Node {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Node").field("threads", &self.threads.len()).finish()
    }
}

impl<M> fmt::Debug for NodeSpec<M> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("NodeSpec").field("settings", &self.settings).finish_non_exhaustive()
    }
}

impl<M> fmt::Debug for ThreadSpec<M> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("ThreadSpec").field("name", &self.name).finish_non_exhaustive()
    }
}

/// The numbers of the CPUs that this process may run on, in order.
pub fn cores() -> Vec<usize> {
    let mut cores: Vec<usize> =
        core_affinity::get_core_ids().unwrap_or_default().iter().map(|core| core.id).collect();
    cores.compact_sort();
    cores
}

fn spawn<M: Send + 'static>(
    spec: ThreadSpec<M>,
    node_cpus: Vec<usize>,
    backend: Backend,
    links: Links<M>,
    settings: Settings,
    shared: Arc<Shared>,
) -> std::io::Result<JoinHandle<()>> {
    let name = spec.name.clone();
    std::thread::Builder::new().name(name.clone()).spawn(move || {
        let body =
            AssertUnwindSafe(|| thread_main(spec, node_cpus, backend, links, &settings, &shared));
        let error = match catch_unwind(body) {
            Ok(Ok(())) => return,
            Ok(Err(error)) => error,
            Err(panic) => RunError::Panicked { thread: name, message: panic_message(&*panic) },
        };
        shared.fail(error);
    })
}

fn thread_main<M: Send + 'static>(
    spec: ThreadSpec<M>,
    node_cpus: Vec<usize>,
    backend: Backend,
    links: Links<M>,
    settings: &Settings,
    shared: &Arc<Shared>,
) -> Result<(), RunError> {
    let cpu = spec.core;
    let body = async |ring: Ring<_>| {
        let affinity = cpu.and_then(|cpu| {
            let warn = |error| {
                tracing::warn!(thread = %spec.name, cpu, %error, "failed to set CPU affinity");
            };
            Affinity::pin(cpu, node_cpus).map_err(warn).ok()
        });
        let affinity = affinity.unwrap_or_else(Affinity::unpinned);
        shared.set_ring(links.thread(), ring.handle());
        let machines =
            spec.machines.into_iter().map(|(shard, make)| (shard, as_shard(shard, make))).collect();
        Core::new(machines, ring, links, settings, Arc::clone(shared)).run(affinity).await
    };
    Ring::run(backend, cpu, body)
        .flatten()
        .map_err(|error| RunError::Ring { cause: error.to_string() })
}

fn panic_message(panic: &(dyn std::any::Any + Send)) -> String {
    if let Some(message) = panic.downcast_ref::<String>() {
        return message.clone();
    }
    (*panic.downcast_ref::<&str>().unwrap_or(&"without a message")).to_owned()
}
