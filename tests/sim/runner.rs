//! The event loop of every run. It starts, crashes, restarts and stops nodes, injects faults, and
//! passes events to a [`Workload`]. A script calls it to take a run through its stages.

use std::collections::BTreeSet;
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;

use base::{Duration, Instant, Random};
use sim_driver::{Crash, Exit, FaultPlan, World, WorldEvent, WorldOptions};

use crate::checkers::sends;
use crate::fault::Fault;
use crate::history::Counts;
use crate::node::{Node, RealNode};
use crate::planted_faults::PlantedFault;
use crate::violation::{Violation, ensure};
use crate::workload::{Env, Event, SocketEvent, Timers, Workload};

/// The interval of [`Event::Tick`].
pub(crate) const TICK: Duration = Duration::from_millis(20);
/// Several times the events of the heaviest seeds.
const EVENTS_MAX: u64 = 20_000_000;

/// The parameters of a run.
#[derive(Clone, Copy, Debug, Default)]
pub struct Options {
    /// Determines every random choice.
    pub seed: u64,
    /// A bug that the checkers are expected to detect.
    pub planted: Option<PlantedFault>,
    /// Lines of the trace that are kept.
    pub trace_lines: usize,
}

/// The result of a run.
#[derive(Debug, PartialEq, Eq)]
pub struct Report {
    /// The run's activity, or the violated rule.
    pub outcome: Result<Counts, Violation>,
    /// The hash of the trace: equal for equal runs.
    pub hash: u64,
    /// The last lines of the trace, if lines were kept.
    pub lines: Vec<String>,
}

/// Runs any number of nodes under a workload.
pub struct Runner<W, N: Node = RealNode> {
    /// The world.
    pub env: Env<N::Message>,
    /// The clients.
    pub workload: W,
    /// If set, a node may exit with an error. Its host then reboots, because the page cache is
    /// undefined after a disk error, and it restarts after this time.
    pub restart_after_failure: Option<Duration>,
    /// If set, a node restarts this long after a crash that was armed directly in the world.
    pub restart_after_crash: Option<Duration>,
    /// The events after which the run counts as a busy loop.
    pub events_max: u64,
    hosts: Vec<SupervisedNode<N>>,
    timers: Timers<Timer>,
    crashes: u64,
    power_losses: u64,
}

struct SupervisedNode<N> {
    node: N,
    /// How its process ended, until the next start.
    exit: Option<Exit>,
    /// How long it stays down after the crash that is armed.
    downtime: Option<Duration>,
    /// Whether the script has ended its process, so that only the script starts it again.
    stays_down: bool,
    faulty_directories: BTreeSet<&'static str>,
}

#[derive(Clone, Copy, Debug)]
enum Timer {
    Tick,
    Fault(Fault),
    Start(usize),
}

impl<W, N: Node> fmt::Debug for Runner<W, N> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "a runner with {:?}", self.env.world)
    }
}

impl<W: Workload<N::Message>, N: Node> Runner<W, N> {
    /// A world without nodes.
    pub fn new(options: Options, faults: FaultPlan, lane_slots: usize, workload: W) -> Self {
        let Options { seed, planted, trace_lines } = options;
        let planted = planted.and_then(PlantedFault::driver_bug);
        let random = Random::new(seed);
        let seed = random.fork("world").next_u64();
        let world = World::new(WorldOptions { seed, faults, planted, lane_slots, trace_lines });
        let mut env = Env::new(world, random.fork("cluster workload"), N::published);
        let mut timers = Timers::default();
        timers.set(&mut env, TICK, Timer::Tick);
        Self {
            env,
            workload,
            restart_after_failure: None,
            restart_after_crash: None,
            events_max: EVENTS_MAX,
            hosts: Vec::new(),
            timers,
            crashes: 0,
            power_losses: 0,
        }
    }

    /// Runs a script, which returns the counts of its workload. A panic is a violation.
    pub fn run(mut self, script: impl FnOnce(&mut Self) -> Result<Counts, Violation>) -> Report {
        let outcome = catch_unwind(AssertUnwindSafe(|| script(&mut self)));
        let outcome = outcome.unwrap_or_else(|panic| Err(violation_of(&*panic)));
        let outcome = outcome
            .and_then(|counts| sends::check(&self.env.world, self.hosts.len()).map(|()| counts));
        let Self { crashes, power_losses, .. } = self;
        let trace = self.env.world.trace();
        Report {
            outcome: outcome.map(|counts| Counts { crashes, power_losses, ..counts }),
            hash: trace.hash(),
            lines: trace.lines().map(str::to_owned).collect(),
        }
    }

    /// Adds a formatted node that is not running, and returns its number.
    pub fn add_node(&mut self, node: N) -> usize {
        self.hosts.push(SupervisedNode {
            node,
            exit: None,
            downtime: None,
            stays_down: false,
            faulty_directories: BTreeSet::new(),
        });
        let number = self.env.world.add_node();
        self.format(number);
        number
    }

    /// Formats a node's disk.
    pub fn format(&mut self, node: usize) {
        let mut random = self.env.random.fork(&format!("format {node}"));
        self.hosts[node].node.format(self.env.world.disk(node), &mut random);
    }

    /// Gives a node other settings from its next start on.
    pub(crate) fn reconfigure(&mut self, number: usize, node: N) {
        self.hosts[number].node = node;
    }

    /// How many nodes were added.
    pub fn node_count(&self) -> usize {
        self.hosts.len()
    }

    /// The simulated time.
    pub fn now(&self) -> Instant {
        self.env.world.now()
    }

    /// How a node's process ended, unless it has started since.
    pub fn exit(&self, node: usize) -> Option<&Exit> {
        self.hosts[node].exit.as_ref()
    }

    /// Starts a node, unless it is running.
    pub fn start(&mut self, node: usize) -> Result<(), Violation> {
        if self.env.world.is_running(node) {
            return Ok(());
        }
        let at = self.now().as_nanos().to_string();
        let mut random = self.env.random.fork(&format!("start {node}")).fork(&at);
        let machines = self.hosts[node].node.machines(self.env.world.disk(node), &mut random);
        let machines =
            machines.map_err(|error| Violation(format!("n{node} does not start: {error}")))?;
        self.hosts[node].exit = None;
        self.hosts[node].stays_down = false;
        self.env.world.start(node, machines);
        self.notify(&Event::Started(node))
    }

    /// Starts a node after a delay.
    pub fn schedule_start(&mut self, delay: Duration, node: usize) {
        self.timers.set(&mut self.env, delay, Timer::Start(node));
    }

    /// Injects a fault after a delay.
    pub fn schedule(&mut self, delay: Duration, fault: Fault) {
        self.timers.set(&mut self.env, delay, Timer::Fault(fault));
    }

    /// Injects a fault now.
    pub fn inject(&mut self, fault: Fault) -> Result<(), Violation> {
        self.notify(&Event::Fault(fault))?;
        let world = &mut self.env.world;
        match fault {
            Fault::Crash { node, after_effects, crash, down } => {
                self.hosts[node].downtime = Some(down);
                world.crash_after_effects(node, after_effects, crash);
            }
            Fault::Isolate(node, duration) => world.isolate(node, duration),
            Fault::Reject(node, duration) => {
                for other in (0..self.hosts.len()).filter(|other| *other != node) {
                    world.reject(node, other, duration);
                    world.reject(other, node, duration);
                }
            }
            Fault::Pause(node, duration) => world.pause(node, duration),
            Fault::Clock(node, skew_ms) => world.set_wall_clock(node, skew_ms),
            Fault::DelayRoute(route, duration) => world.delay_route(route, duration),
            Fault::DelayConnection(duration) => world.delay_connection(duration),
            Fault::FreeSpace(node, free_bytes) => {
                let disk = world.disk(node);
                let capacity_bytes = free_bytes.map_or(u64::MAX, |free| disk.used_bytes() + free);
                disk.set_capacity_bytes(capacity_bytes);
            }
            Fault::Directory(node, directory, directory_fault) => {
                self.hosts[node].faulty_directories.insert(directory);
                world.set_directory_fault(node, Path::new(directory), directory_fault);
            }
        }
        Ok(())
    }

    /// Crashes a node now. It stays down.
    pub fn crash(&mut self, node: usize, crash: Crash) -> Result<(), Violation> {
        self.hosts[node].stays_down = true;
        self.env.world.crash(node, crash);
        self.run_for(Duration::ZERO)
    }

    /// Starts a graceful shutdown. The node stays down.
    pub fn begin_stop(&mut self, node: usize) {
        self.hosts[node].stays_down = true;
        self.env.world.stop(node);
    }

    /// Shuts nodes down gracefully, and waits for them.
    pub fn stop(&mut self, nodes: &[usize], timeout: Duration) -> Result<(), Violation> {
        nodes.iter().for_each(|&node| self.begin_stop(node));
        self.run_until(timeout, |runner| nodes.iter().all(|&node| runner.exit(node).is_some()))?;
        nodes.iter().try_for_each(|&node| {
            let exit = self.exit(node);
            ensure(exit == Some(&Exit::Stopped), || format!("n{node} does not stop: {exit:?}"))
        })
    }

    /// Cancels pending faults, repairs the disks and starts the nodes that are down. Pauses and
    /// delays run out by themselves.
    pub fn end_faults(&mut self) -> Result<(), Violation> {
        self.env.world.note(format_args!("faults are over"), &[]);
        self.env.world.set_faults(FaultPlan::fault_free());
        self.timers.cancel(|timer| !matches!(timer, Timer::Tick));
        self.notify(&Event::FaultsEnded)?;
        for node in 0..self.hosts.len() {
            let world = &mut self.env.world;
            world.crash_after_effects(node, u64::MAX, Crash::Kill);
            world.disk(node).set_capacity_bytes(u64::MAX);
            for directory in std::mem::take(&mut self.hosts[node].faulty_directories) {
                world.set_directory_fault(node, Path::new(directory), None);
            }
            self.start(node)?;
        }
        Ok(())
    }

    /// Lets time pass.
    pub fn run_for(&mut self, duration: Duration) -> Result<(), Violation> {
        self.run_until(duration, |_| false).map(drop)
    }

    /// Runs until `is_done`, which is evaluated after each event. Returns false on timeout.
    pub fn run_until(
        &mut self,
        timeout: Duration,
        is_done: impl Fn(&Self) -> bool,
    ) -> Result<bool, Violation> {
        let deadline = self.now() + timeout;
        while !is_done(self) {
            let Some(event) = self.env.world.next_event(deadline) else { return Ok(false) };
            self.handle(event)?;
        }
        Ok(true)
    }

    fn handle(&mut self, event: WorldEvent) -> Result<(), Violation> {
        let event = match event {
            WorldEvent::Connected(socket) => Event::Socket(socket, SocketEvent::Connected),
            WorldEvent::Received(socket, it) => Event::Socket(socket, SocketEvent::Received(it)),
            WorldEvent::Closed(socket, it) => Event::Socket(socket, SocketEvent::Closed(it)),
            WorldEvent::Exited(node, exit) => return self.on_exit(node, exit),
            WorldEvent::Timer(id) => match self.timers.take(id) {
                Some(Timer::Tick) => return self.tick(),
                Some(Timer::Fault(fault)) => return self.inject(fault),
                Some(Timer::Start(node)) if self.hosts[node].stays_down => return Ok(()),
                Some(Timer::Start(node)) => return self.start(node),
                None => Event::Timer(id),
            },
        };
        self.notify(&event)
    }

    fn notify(&mut self, event: &Event) -> Result<(), Violation> {
        self.workload.handle(&mut self.env, event)
    }

    fn tick(&mut self) -> Result<(), Violation> {
        self.timers.set(&mut self.env, TICK, Timer::Tick);
        let events = self.env.world.trace().count();
        ensure(events < self.events_max, || format!("busy loop: no end after {events} events"))?;
        self.notify(&Event::Tick)
    }

    fn on_exit(&mut self, node: usize, exit: Exit) -> Result<(), Violation> {
        let planned = self.hosts[node].downtime.take();
        let (crash, downtime) = match &exit {
            Exit::Stopped => (None, None),
            Exit::Crashed(crash) => (Some(*crash), planned.or(self.restart_after_crash)),
            Exit::Failed(error) => {
                let downtime = self.restart_after_failure;
                ensure(downtime.is_some(), || format!("n{node} failed: {error}"))?;
                self.env.world.crash(node, Crash::PowerLoss);
                (Some(Crash::PowerLoss), downtime)
            }
        };
        self.crashes += u64::from(matches!(exit, Exit::Crashed(Crash::Kill) | Exit::Failed(_)));
        self.power_losses += u64::from(crash == Some(Crash::PowerLoss));
        self.hosts[node].exit = Some(exit);
        if let Some(downtime) = downtime.filter(|_| !self.hosts[node].stays_down) {
            self.schedule_start(downtime, node);
        }
        self.notify(&Event::Exited(node, crash))
    }
}

fn violation_of(panic: &(dyn std::any::Any + Send)) -> Violation {
    let message = panic.downcast_ref::<String>().map(String::as_str);
    let message = message.or_else(|| panic.downcast_ref::<&str>().copied());
    Violation(format!("a machine panicked: {}", message.unwrap_or("no message")))
}
