//! Starts, stops and joins a node's threads.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, OnceLock};
use std::thread::JoinHandle;

use base::{CompactSort, Duration, SharedMemory};
use io_api::Machine;
use uring::{Ring, Signals, ThreadPool, WakeReason};

use crate::affinity::{Affinity, neighbours, run_on};
use crate::backend_choice::BackendChoice;
use crate::computations::COMPUTE_THREADS_MAX;
use crate::core::Core;
use crate::counters::{CountersSnapshot, summary};
use crate::current_shard::set_current_shard;
use crate::disk_queues::QueueKind;
use crate::files::Disks;
use crate::links::{Links, build_links};
use crate::open_files::OpenFiles;
use crate::resolver::LOOKUP_THREADS_MAX;
use crate::settings::Settings;
use crate::shared::{Shared, backend_failure};

/// How long a stopped node waits for the file operations that are still running.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// Constructs a machine on the thread that will run it.
pub type MachineFactory<M> = Box<dyn FnOnce() -> Box<dyn Machine<Message = M>> + Send>;

/// The threads and settings of a node.
#[derive(derive_more::Debug)]
#[debug("NodeSpec {{ settings: {settings:?}, .. }}")]
pub struct NodeSpec<M> {
    /// One thread for each shard, in the order of their ids.
    pub threads: Vec<ThreadSpec<M>>,
    /// Limits and modes.
    pub settings: Settings,
}

/// One event loop thread.
#[derive(derive_more::Debug)]
#[debug("ThreadSpec {{ name: {name:?}, .. }}")]
pub struct ThreadSpec<M> {
    /// The thread's name. Linux keeps its first 15 bytes.
    pub name: String,
    /// The CPU to pin the thread to, if any; see [`cores`].
    pub core: Option<usize>,
    /// The shard's state machine.
    pub machine: MachineFactory<M>,
}

/// A running node.
#[derive(derive_more::Debug)]
#[debug("Node {{ threads: {:?}, .. }}", self.threads.len())]
pub struct Node {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
    disks: Arc<Disks>,
    /// Dropping it ends its threads, without waiting for a lookup.
    _helpers: ThreadPool,
}

/// What each event loop thread starts with.
#[derive(Clone)]
struct Launch {
    backend: Arc<BackendChoice>,
    /// The CPUs of all pinned threads.
    cpus: Vec<usize>,
    settings: Settings,
    shared: Arc<Shared>,
    disks: Arc<Disks>,
    /// Whether all threads have started. They wait for it, because near the task limit their disk
    /// threads would leave no room for the last of them.
    all_spawned: Arc<OnceLock<bool>>,
}

/// The least and the most threads for disks, name lookups and computations in a node with
/// `shards` machines.
pub fn helper_threads(settings: &Settings, shards: usize) -> (usize, usize) {
    let (least, most) = Disks::threads(settings, shards);
    (least + 1, most + LOOKUP_THREADS_MAX + COMPUTE_THREADS_MAX)
}

/// Runs a node until all its machines have stopped. SIGTERM, SIGINT and SIGHUP start the shutdown.
/// Threads that already exist must block these signals, or a signal could kill the process.
///
/// # Errors
/// The node could not start, or a machine failed. The caller logs the error and exits with code 1.
pub fn run<M: Send + 'static>(spec: NodeSpec<M>) -> Result<(), String> {
    let failed = |error: std::io::Error| format!("cannot wait for signals: {error}");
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
    pub fn start<M: Send + 'static>(spec: NodeSpec<M>) -> Result<Self, String> {
        // The probe warns if the limit stays low.
        let _ = uring::raise_open_files_limit();
        let probe = uring::probe(spec.settings.backend, spec.threads.len())
            .map_err(|error| error.to_string())?;
        for message in &probe.advice {
            tracing::warn!("{message}");
        }
        let NodeSpec { threads, settings } = spec;
        let shards = threads.len();
        let disks = Arc::new(Disks::start(&settings, shards).map_err(unstartable("disk-io"))?);
        let pool = Shared::start_helpers(shards).map_err(unstartable("helper"))?;
        let limit = usize::try_from(probe.open_files_max).unwrap_or(usize::MAX);
        let open_files = OpenFiles::new(limit, shards, disks.queue(None, QueueKind::Closes));
        let names = threads.iter().map(|thread| thread.name.clone()).collect();
        let receive_memory = SharedMemory::new(settings.receive_bytes_max);
        let shared = Arc::new(Shared::new(names, open_files, &pool, receive_memory)?);
        if let Some(monitor) = &settings.monitor {
            monitor.attach(Arc::clone(&shared), shards);
        }
        let links = build_links(shards, &settings);
        let cpus = threads.iter().filter_map(|thread| thread.core).collect();
        let all_spawned = Arc::default();
        let backend = Arc::new(BackendChoice::new(settings.backend, &probe, shards));
        let launch = Launch { backend, cpus, settings, shared, disks, all_spawned };
        let threads = launch.spawn_all(threads.into_iter().zip(links));
        let is_complete = threads.len() == shards;
        let node = Self { shared: launch.shared, threads, disks: launch.disks, _helpers: pool };
        if is_complete {
            return Ok(node);
        }
        Err(node.wait().expect_err("the node has failed"))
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
    pub fn wait(self) -> Result<(), String> {
        for thread in self.threads {
            thread.join().expect("a thread of a node catches its panics");
        }
        ThreadPool::close(self.disks.pools(), DRAIN_TIMEOUT);
        self.shared.failure().map_or(Ok(()), |error| Err(error.clone()))
    }
}

/// The numbers of the CPUs that this process may run on, in order.
pub fn cores() -> Vec<usize> {
    let mut cores: Vec<usize> =
        core_affinity::get_core_ids().unwrap_or_default().iter().map(|core| core.id).collect();
    cores.compact_sort();
    cores
}

impl Launch {
    /// Fails the node if a thread cannot be started. The others then end at once.
    fn spawn_all<M: Send + 'static>(
        &self,
        threads: impl Iterator<Item = (ThreadSpec<M>, Links<M>)>,
    ) -> Vec<JoinHandle<()>> {
        self.reserve_local_memory();
        let spawn = |(thread, links): (ThreadSpec<M>, _)| {
            let name = thread.name.clone();
            let spawned = self.spawn(thread, links).map_err(unstartable(&name));
            spawned.map_err(|error| self.shared.fail(error)).ok()
        };
        let handles = threads.map_while(spawn).collect();
        self.all_spawned.get_or_init(|| self.shared.failure().is_none());
        handles
    }

    fn places_memory(&self) -> bool {
        self.settings.numa_nodes.len() > 1
    }

    fn reserve_local_memory(&self) {
        for node in self.settings.numa_nodes.iter().filter(|_| self.places_memory()) {
            if let Some(cpu) = self.cpus.iter().find(|cpu| node.contains(cpu)) {
                run_on(*cpu, self.settings.reserve_local_memory);
            }
        }
    }

    fn spawn<M: Send + 'static>(
        &self,
        spec: ThreadSpec<M>,
        links: Links<M>,
    ) -> std::io::Result<JoinHandle<()>> {
        let (this, name, cpu) = (self.clone(), spec.name.clone(), spec.core);
        let builder = std::thread::Builder::new().name(name.clone());
        let run = move || {
            if !this.all_spawned.wait() {
                return;
            }
            let error = match catch_unwind(AssertUnwindSafe(|| this.thread_main(spec, links))) {
                Ok(Ok(())) => return,
                Ok(Err(error)) => error,
                Err(panic) => format!("thread {name} panicked: {}", panic_message(&*panic)),
            };
            this.shared.fail(error);
        };
        match cpu.filter(|_| self.places_memory()) {
            // The allocator and the ring take their NUMA node from the thread's first CPU.
            Some(cpu) => run_on(cpu, || builder.spawn(run)),
            None => builder.spawn(run),
        }
    }

    fn thread_main<M: Send + 'static>(
        &self,
        spec: ThreadSpec<M>,
        links: Links<M>,
    ) -> Result<(), String> {
        let (Self { settings, shared, disks, .. }, cpu) = (self, spec.core);
        set_current_shard(links.shard());
        let body = async |ring: Ring<_>| {
            let affinity = cpu.and_then(|cpu| {
                let warn = |error| {
                    tracing::warn!(thread = %spec.name, cpu, %error, "failed to set CPU affinity");
                };
                let neighbours = neighbours(cpu, &self.cpus, &settings.numa_nodes);
                let polls = settings.polls(links.shard());
                Affinity::pin(cpu, neighbours, polls).map_err(warn).ok()
            });
            let affinity = affinity.unwrap_or_else(Affinity::unpinned);
            shared.set_ring(links.thread(), ring.handle());
            let (shared, disks) = (Arc::clone(shared), Arc::clone(disks));
            Core::new((spec.machine)(), ring, links, settings, shared, disks).run(affinity).await
        };
        self.backend.run(cpu, body).map_err(backend_failure)
    }
}

fn unstartable(thread: &str) -> impl FnOnce(std::io::Error) -> String {
    const ADVICE: &str = "raise the task limit with `ulimit -u` or TasksMax";
    move |error| format!("cannot start thread {thread}: {error}; {ADVICE}")
}

fn panic_message(panic: &(dyn std::any::Any + Send)) -> String {
    if let Some(message) = panic.downcast_ref::<String>() {
        return message.clone();
    }
    (*panic.downcast_ref::<&str>().unwrap_or(&"without a message")).to_owned()
}
