//! The event loop: advances time, runs turns, executes effects, and starts and crashes nodes.

use std::collections::VecDeque;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use base::{Duration, Instant, Now, Random, ShardId, Token};
use bytes::Bytes;
use io_api::{
    CloseReason, Effect, Event, FileEffect, Lane, RemoteEffect, RemoteEvent, Report, SocketEffect,
};

use crate::disk::Disk;
use crate::fault::{
    Crash, CrashPoint, DirectoryFault, DiskFaults, DriverBug, FaultPlan, Survivors, occurs,
};
use crate::links::Link;
use crate::network::{ClientSocket, Disks, NetEvent, Network, Recipient, Route, ShardAddr};
use crate::object_store::{ObjectStore, StoreFaults};
use crate::process::{Exit, Input, PinnedMachine, Process};
use crate::queue::Queue;
use crate::storage::{Change, ChangeObserver, Storage};
use crate::trace::Trace;

/// The index of a node.
pub type NodeId = usize;

/// The date at which every simulation begins: 2026-01-01 UTC, in milliseconds since 1970.
const WALL_START_MS: i64 = 1_767_225_600_000;
/// The largest offset of a node's monotonic clock from simulated time.
const UPTIME_MS_MAX: u64 = 1_000_000;

/// The parameters of a [`World`].
#[derive(Clone, Debug)]
pub struct WorldOptions {
    /// Determines every random choice.
    pub seed: u64,
    /// The initial latencies and error rates.
    pub faults: FaultPlan,
    /// A bug that the checkers are expected to detect.
    pub planted: Option<DriverBug>,
    /// Slots of each lane between two machines.
    pub lane_slots: usize,
    /// How many lines of text the trace keeps.
    pub trace_lines: usize,
}

/// An event for the caller of [`World::next_event`].
#[derive(Debug)]
pub enum WorldEvent {
    /// A client's connection is established.
    Connected(ClientSocket),
    /// A client received bytes.
    Received(ClientSocket, Bytes),
    /// A client's connection has ended or was refused. This is its last event.
    Closed(ClientSocket, CloseReason),
    /// A timer of [`World::wake_at`] is due.
    Timer(u64),
    /// The process of a node has ended.
    Exited(NodeId, Exit),
}

enum Item<M> {
    Turn { node: NodeId, process: u64, core: usize },
    Wake { node: NodeId, process: u64, shard: ShardId, count: u64 },
    Arrive { node: NodeId, process: u64, to: ShardId, input: Input<M> },
    Remote { from: ShardAddr, process: u64, effect: Box<RemoteEffect> },
    Timer(u64),
}

struct Node<M> {
    process: Option<Process<M>>,
    storage: Storage,
    /// The monotonic clock of the node is this far ahead of the world's.
    uptime: Duration,
    wall_skew_ms: i64,
}

impl<M> Disks for Vec<Node<M>> {
    fn of(&mut self, node: usize) -> &mut Storage {
        &mut self[node].storage
    }
}

type Observer<M> = Box<dyn FnMut(&M)>;

struct Streams {
    turn: Random,
    mesh: Random,
    timer: Random,
    node: Random,
    planted: Random,
}

/// The simulated nodes, network and clock. `M` is the type of the messages between shards.
#[derive(derive_more::Debug)]
#[debug("a world of {} nodes at {now:?}", self.nodes.len())]
pub struct World<M> {
    now: Instant,
    faults: FaultPlan,
    options: WorldOptions,
    streams: Streams,
    nodes: Vec<Node<M>>,
    network: Network,
    object_store: ObjectStore,
    queue: Queue<Item<M>>,
    processes: u64,
    events: VecDeque<WorldEvent>,
    trace: Trace,
    post_observer: Option<Observer<M>>,
}

impl<M: fmt::Debug + Send + 'static> World<M> {
    /// A world without nodes.
    pub fn new(options: WorldOptions) -> Self {
        let random = Random::new(options.seed);
        Self {
            now: Instant::ZERO,
            faults: options.faults.clone(),
            streams: Streams {
                turn: random.fork("turn"),
                mesh: random.fork("mesh"),
                timer: random.fork("timer"),
                node: random.fork("node"),
                planted: random.fork("planted"),
            },
            nodes: Vec::new(),
            network: Network::new(options.faults.network.clone(), random.fork("network")),
            object_store: ObjectStore::new(options.planted, random.fork("object store")),
            queue: Queue::default(),
            processes: 0,
            events: VecDeque::new(),
            trace: Trace::new(options.trace_lines),
            post_observer: None,
            options,
        }
    }

    /// Adds a node with an empty disk that never fills up, and no process.
    pub fn add_node(&mut self) -> NodeId {
        let node = self.nodes.len();
        let random = Random::new(self.options.seed).fork("disk").fork(&node.to_string());
        let mut storage = Storage::new(u64::MAX, self.faults.disk.clone(), random);
        storage.planted = self.options.planted;
        let uptime = Duration::from_millis(self.streams.node.below(UPTIME_MS_MAX));
        self.nodes.push(Node { process: None, storage, uptime, wall_skew_ms: 0 });
        node
    }

    /// The address of a port of a node.
    pub fn address(node: NodeId, port: u16) -> SocketAddr {
        SocketAddr::new(Network::node_ip(node), port)
    }

    /// A node's disk, for setup and fault injection.
    pub fn disk(&mut self, node: NodeId) -> &mut Disk {
        &mut self.nodes[node].storage.disk
    }

    /// A node's disk, for checkers.
    pub fn peek_disk(&self, node: NodeId) -> &Disk {
        &self.nodes[node].storage.disk
    }

    /// Starts a process on a node: the machines get their [`ShardId`]s in order.
    ///
    /// # Panics
    /// If one is running already.
    pub fn start(&mut self, node: NodeId, machines: Vec<PinnedMachine<M>>) {
        assert!(self.nodes[node].process.is_none(), "node {node} is running");
        self.processes += 1;
        let shards = machines.len();
        self.note(format_args!("n{node} starts with {shards} machines"), &[]);
        let process = Process::new(self.processes, machines, self.options.lane_slots);
        self.nodes[node].process = Some(process);
        for shard in 0..shards {
            self.deliver(shard_addr(node, shard), Input::Event(Event::Started));
        }
    }

    /// Whether a process runs on a node.
    pub fn is_running(&self, node: NodeId) -> bool {
        self.nodes[node].process.is_some()
    }

    /// Requests a graceful shutdown, like SIGTERM.
    pub fn stop(&mut self, node: NodeId) {
        let shards = self.nodes[node].process.as_ref().map_or(0, |process| process.shards.len());
        for shard in 0..shards {
            self.deliver(shard_addr(node, shard), Input::Event(Event::Stop));
        }
    }

    /// Crashes a node between two turns. A power loss also applies if no process is running.
    pub fn crash(&mut self, node: NodeId, crash: Crash) {
        if self.is_running(node) {
            self.end_process(node, Exit::Crashed(crash), Survivors::Random, None);
        } else if crash == Crash::PowerLoss {
            self.note(format_args!("n{node} loses power"), &[]);
            let wall_ms = self.clock_of(node).wall_ms;
            self.nodes[node].storage.crash(wall_ms, crash, Survivors::Random, None);
        }
    }

    /// The host of a stopped node loses power, and with it everything that is not synced.
    pub fn lose_unsynced(&mut self, node: usize) {
        debug_assert!(!self.is_running(node), "a process does not survive a power loss");
        let wall_ms = self.clock_of(node).wall_ms;
        self.nodes[node].storage.crash(wall_ms, Crash::PowerLoss, Survivors::Nothing, None);
    }

    /// Crashes a node after `effects` more effects, possibly within a turn or a write.
    pub fn crash_after_effects(&mut self, node: NodeId, effects: u64, crash: Crash) {
        if let Some(process) = &mut self.nodes[node].process {
            process.effects_before_crash = Some((effects, crash));
        }
    }

    /// Starts recording a node's disk changes, and arms a crash at `point`.
    pub fn record_changes(&mut self, node: NodeId, point: Option<CrashPoint>) {
        self.nodes[node].storage.record_changes(point);
    }

    /// Stops recording, disarms the crash point and returns the changes in order.
    pub fn take_changes(&mut self, node: NodeId) -> Vec<Change> {
        self.nodes[node].storage.take_changes()
    }

    fn crash_if_due(&mut self, node: NodeId) {
        if let Some((point, interrupted)) = self.nodes[node].storage.take_due_crash() {
            self.end_process(node, Exit::Crashed(point.crash), point.survivors, interrupted);
        }
    }

    /// Partitions a node from the network. Its packets are delayed until the partition heals.
    pub fn isolate(&mut self, node: NodeId, duration: Duration) {
        self.note(format_args!("n{node} is isolated for {duration:?}"), &[]);
        self.network.isolate(node, self.now + duration);
    }

    /// A firewall resets the connections that `client` has opened to `server`, and refuses new ones
    /// for a while.
    pub fn reject(&mut self, client: NodeId, server: NodeId, duration: Duration) {
        self.note(format_args!("n{client} is rejected by n{server} for {duration:?}"), &[]);
        self.network.reject([client, server], self.now + duration);
        self.dispatch_network_events();
    }

    /// Pauses the process of a node, as SIGSTOP does: it takes no turns, and its socket buffers
    /// fill up. Its clocks keep running.
    pub fn pause(&mut self, node: NodeId, duration: Duration) {
        self.note(format_args!("n{node} is paused for {duration:?}"), &[]);
        self.network.pause(node, self.now + duration);
    }

    /// Blocks one core of a running node, as a write to a hung file system does.
    pub fn block_core(&mut self, node: NodeId, core: usize, duration: Duration) {
        self.note(format_args!("core {core} of n{node} is blocked for {duration:?}"), &[]);
        self.process(node).cores[core].busy_until = self.now + duration;
    }

    /// Sets the quality of a node's link to the other nodes.
    pub fn set_link(&mut self, node: NodeId, link: Link) {
        self.note(format_args!("n{node} has {link:?}"), &[]);
        self.network.links.by_node.insert(node, link);
    }

    /// The quality of a node's link.
    pub fn link(&self, node: NodeId) -> Link {
        self.network.links.by_node.get(&node).copied().unwrap_or_default()
    }

    /// A firewall drops all packets of the connections to one port.
    pub fn block_port(&mut self, node: NodeId, port: u16, duration: Duration) {
        self.note(format_args!("port {port} of n{node} is blocked for {duration:?}"), &[]);
        self.network.links.blocked_until.insert((node, port), self.now + duration);
    }

    /// Blocks a port for the connections from other nodes. Clients still reach it.
    pub fn block_port_for_nodes(&mut self, node: NodeId, port: u16, duration: Duration) {
        self.note(format_args!("no node reaches port {port} of n{node} for {duration:?}"), &[]);
        self.network.links.blocked_for_nodes_until.insert((node, port), self.now + duration);
    }

    /// A firewall forgets the connections that a node has open to `port`. New ones work.
    pub fn silence_connections(&mut self, node: NodeId, port: u16, duration: Duration) {
        self.note(format_args!("n{node} loses its flows to port {port} for {duration:?}"), &[]);
        self.network.silence_connections(node, port, self.now + duration);
    }

    /// Delays the packets of a route, on new connections too.
    pub fn delay_route(&mut self, route: Route, duration: Duration) {
        self.note(format_args!("{route:?} is delayed for {duration:?}"), &[]);
        self.network.delay_route(route, self.now + duration);
    }

    /// Delays one direction of one random connection between two nodes.
    pub fn delay_connection(&mut self, duration: Duration) {
        self.note(format_args!("a connection is delayed for {duration:?}"), &[]);
        self.network.delay_connection(self.now + duration);
    }

    /// The most partitions that a shard of a running node has visited in one turn, since the last
    /// call.
    pub fn take_widest_turn(&mut self, node: NodeId) -> usize {
        let shards = self.process(node).shards.iter_mut();
        shards.map(|shard| std::mem::take(&mut shard.widest_turn)).max().unwrap_or(0)
    }

    /// The turns that all cores of a running node have taken.
    pub fn turns(&mut self, node: NodeId) -> u64 {
        self.process(node).cores.iter().map(|core| core.turns).sum()
    }

    /// The gauges of [`io_api::Machine::held`] that are not zero, for each machine of a node.
    pub fn held(&self, node: NodeId) -> Vec<(ShardId, &'static str, u64)> {
        let shards = self.nodes[node].process.iter().flat_map(|process| &process.shards);
        let gauges = shards.zip(0..).flat_map(|(shard, id)| {
            shard.machine.held().into_iter().map(move |(name, value)| (ShardId(id), name, value))
        });
        gauges.filter(|(.., value)| *value > 0).collect()
    }

    /// The budget for background work that a node has last passed for its first log directory.
    pub fn disk_budget(&self, node: NodeId) -> Option<&io_api::DiskBudget> {
        self.nodes[node].storage.background.budget()
    }

    /// The latest report of each machine of a node that has published one.
    pub fn reports(&self, node: NodeId) -> Vec<Report> {
        let shards = self.nodes[node].process.iter().flat_map(|process| &process.shards);
        shards.filter_map(|shard| shard.report.clone()).collect()
    }

    /// Shows `observer` every message that a machine posts to a latest-wins slot.
    pub fn observe_posts(&mut self, observer: impl FnMut(&M) + 'static) {
        self.post_observer = Some(Box::new(observer));
    }

    /// Shows `observer` each change of a node's files just before it is attempted. If it returns a
    /// crash, the node crashes right after that change, before any machine learns the outcome.
    pub fn observe_changes(
        &mut self,
        node: NodeId,
        observer: impl FnMut(&Disk, &FileEffect<Token>) -> Option<Crash> + 'static,
    ) {
        self.nodes[node].storage.observer = Some(ChangeObserver(Box::new(observer)));
    }

    /// How many bytes a node has delivered from files that were truncated and refilled after the
    /// send was requested.
    pub fn refilled_bytes_sent(&self, node: NodeId) -> u64 {
        self.nodes[node].storage.truncations.refilled_bytes()
    }

    /// Makes every read of one file end at a position, whatever its size. `None` ends the fault.
    pub fn end_reads_at(&mut self, node: NodeId, end: Option<(&Path, u64)>) {
        self.nodes[node].storage.short_reads.false_end = end.map(|(path, at)| (path.into(), at));
    }

    /// Sets the wall clock of a node back or forward.
    pub fn set_wall_clock(&mut self, node: NodeId, skew_ms: i64) {
        self.nodes[node].wall_skew_ms = skew_ms;
    }

    /// Replaces the latencies and error rates.
    pub fn set_faults(&mut self, faults: FaultPlan) {
        self.note(format_args!("faults change"), &[]);
        self.network.faults = faults.network.clone();
        for node in &mut self.nodes {
            node.storage.faults = faults.disk.clone();
        }
        self.faults = faults;
    }

    /// The latencies and error rates of one node's disk, until [`Self::set_faults`].
    pub fn disk_faults(&mut self, node: NodeId) -> &mut DiskFaults {
        &mut self.nodes[node].storage.faults
    }

    /// Sets or clears the fault of a directory tree.
    pub fn set_directory_fault(
        &mut self,
        node: NodeId,
        directory: &Path,
        fault: Option<DirectoryFault>,
    ) {
        self.note(format_args!("n{node} {}: {fault:?}", directory.display()), &[]);
        self.nodes[node].storage.set_directory_fault(directory, fault);
    }

    /// Replaces the object store's latency and error rates.
    pub fn set_store_faults(&mut self, faults: StoreFaults) {
        self.object_store.faults = faults;
    }

    /// Sets the custom metadata that the object store returns for each copy.
    pub fn set_custom_metadata(&mut self, bytes: Bytes) {
        self.object_store.custom_metadata = Some(bytes);
    }

    /// The object store, for checkers.
    pub fn object_store(&self) -> &ObjectStore {
        &self.object_store
    }

    /// The simulated time.
    pub fn now(&self) -> Instant {
        self.now
    }

    /// A node's monotonic and wall clocks.
    pub fn clock_of(&self, node: NodeId) -> Now {
        let node = &self.nodes[node];
        let wall = i64::try_from(self.now.as_nanos() / 1_000_000).expect("a short simulation");
        Now { mono: self.now + node.uptime, wall_ms: WALL_START_MS + node.wall_skew_ms + wall }
    }

    /// The trace of the run so far.
    pub fn trace(&self) -> &Trace {
        &self.trace
    }

    /// Adds an event of the caller to the trace.
    pub fn note(&mut self, text: fmt::Arguments<'_>, payload: &[u8]) {
        self.trace.note(self.now, text, payload);
    }

    /// Schedules a [`WorldEvent::Timer`].
    pub fn wake_at(&mut self, at: Instant, timer: u64) {
        self.queue.push(at.max(self.now), Item::Timer(timer));
    }

    /// Sets the address of the clients that connect from now on. It starts as 10.1.0.1.
    pub fn set_client_ip(&mut self, ip: IpAddr) {
        self.network.client_ip = ip;
    }

    /// Connects a client; [`WorldEvent::Connected`] or [`WorldEvent::Closed`] follows.
    pub fn connect(&mut self, node: NodeId, port: u16) -> ClientSocket {
        let client = self.network.client_connect(self.now, Self::address(node, port));
        self.note(format_args!("c{} connects to n{node}:{port}", client.0), &[]);
        client
    }

    /// Sends on a client's connection, unless it is closed.
    pub fn send(&mut self, client: ClientSocket, bytes: Bytes) {
        self.note(format_args!("c{} sends", client.0), &bytes);
        self.network.client_send(self.now, client, bytes);
    }

    /// Closes a client's connection, with `flush` after its queued bytes. No event follows.
    pub fn close(&mut self, client: ClientSocket, flush: bool) {
        self.note(format_args!("c{} closes", client.0), &[]);
        self.network.client_close(self.now, client, flush);
        self.dispatch_network_events();
    }

    /// Shuts down a client's sending side.
    pub fn half_close(&mut self, client: ClientSocket) {
        self.note(format_args!("c{} half-closes", client.0), &[]);
        self.network.client_half_close(self.now, client);
    }

    /// Resets a client's connection, and discards the bytes in flight.
    pub fn reset(&mut self, client: ClientSocket) {
        self.note(format_args!("c{} is reset", client.0), &[]);
        self.network.client_reset(client);
        self.dispatch_network_events();
    }

    /// Pauses or resumes a client's reads.
    pub fn set_paused(&mut self, client: ClientSocket, paused: bool) {
        self.network.client_set_paused(self.now, client, paused);
        self.dispatch_network_events();
    }

    /// Runs until the next event for the caller. Returns `None` once the time is `until`.
    pub fn next_event(&mut self, until: Instant) -> Option<WorldEvent> {
        loop {
            if let Some(event) = self.events.pop_front() {
                return Some(event);
            }
            if !self.advance(until) {
                self.now = self.now.max(until);
                return None;
            }
        }
    }

    /// Processes the earliest internal event. Returns false if none is due by `until`.
    fn advance(&mut self, until: Instant) -> bool {
        let storage = self.nodes.iter().enumerate().filter_map(|(node, state)| {
            state.storage.next_at().map(|at| (at, Source::Storage(node)))
        });
        let others = [
            self.queue.next_at().map(|at| (at, Source::Queue)),
            self.network.next_at().map(|at| (at, Source::Network)),
        ];
        let next = storage.chain(others.into_iter().flatten()).min_by_key(|&(at, _)| at);
        let Some((at, source)) = next.filter(|&(at, _)| at <= until) else { return false };
        assert!(at >= self.now, "time goes back from {:?} to {at:?}", self.now);
        self.now = at;
        match source {
            Source::Queue => self.advance_queue(),
            Source::Network => {
                self.network.advance(&mut self.nodes);
                self.dispatch_network_events();
            }
            Source::Storage(node) => {
                let wall_ms = self.clock_of(node).wall_ms;
                self.nodes[node].storage.advance(wall_ms);
                self.crash_if_due(node);
                self.dispatch_completions(node);
            }
        }
        true
    }

    fn advance_queue(&mut self) {
        let Some((_, item)) = self.queue.pop() else { return };
        match item {
            Item::Timer(timer) => self.events.push_back(WorldEvent::Timer(timer)),
            Item::Turn { node, process, core } if self.is_current(node, process) => {
                let blocked_until = Some(self.process(node).cores[core].busy_until);
                let blocked_until = blocked_until.filter(|until| *until > self.now);
                match self.network.resumes_at(self.now, node).or(blocked_until) {
                    Some(at) => self.queue.push(at, Item::Turn { node, process, core }),
                    None => self.turn(node, core),
                }
            }
            Item::Wake { node, process, shard, count } if self.is_current(node, process) => {
                let state = self.process(node).shard(shard);
                if state.timer_generation == count {
                    state.wake_at = Instant::FAR_FUTURE;
                    self.deliver(ShardAddr { node, shard }, Input::Event(Event::WakeUp));
                }
            }
            Item::Arrive { node, process, to, input } if self.is_current(node, process) => {
                self.deliver(ShardAddr { node, shard: to }, input);
            }
            Item::Remote { from: ShardAddr { node, shard: to }, process, effect } => {
                let token = effect.token;
                let result =
                    self.object_store.perform(node, &mut self.nodes[node].storage, *effect);
                let input = Input::Event(Event::Remote(Box::new(RemoteEvent { token, result })));
                let at = self.now + self.object_store.latency();
                self.queue.push(at, Item::Arrive { node, process, to, input });
            }
            // The target process has exited.
            Item::Turn { .. } | Item::Wake { .. } | Item::Arrive { .. } => {}
        }
    }

    fn schedule_io(&mut self, node: NodeId, core: usize, now: Instant, turn_delay: Duration) {
        let Node { process, storage, .. } = &mut self.nodes[node];
        let sample = storage.background.sample(self.now, turn_delay);
        let own = process.iter_mut().flat_map(|it| &mut it.shards).filter(|it| it.core == core);
        for rates in own.filter_map(|it| it.machine.schedule_io(now, &sample)) {
            storage.background.set_rates(rates);
        }
    }

    fn is_current(&self, node: NodeId, number: u64) -> bool {
        self.nodes[node].process.as_ref().is_some_and(|process| process.number == number)
    }

    fn process(&mut self, node: NodeId) -> &mut Process<M> {
        self.nodes[node].process.as_mut().expect("the node is running")
    }

    /// Queues an input for a shard, and schedules a turn of its core.
    fn deliver(&mut self, to: ShardAddr, input: Input<M>) {
        let now = self.now;
        let Some(process) = &mut self.nodes[to.node].process else { return };
        let number = process.number;
        let shard = process.shard(to.shard);
        if shard.stopped {
            // A stopped machine receives no events, so its lanes are never drained.
            return;
        }
        let core_index = shard.core;
        let core = &mut process.cores[core_index];
        // A real lane has no latency, so a turn since the sending would have found the message.
        let may_wait =
            matches!(input, Input::Message { lazy_since: Some(at), .. } if at > core.turn_at);
        core.inbox.push_back((to.shard, input));
        if !core.turn_is_due && !may_wait {
            core.turn_is_due = true;
            let at = now.max(core.busy_until);
            self.queue.push(at, Item::Turn { node: to.node, process: number, core: core_index });
        }
    }

    /// Delivers a core's pending inputs, then executes the resulting effects.
    fn turn(&mut self, node: NodeId, core: usize) {
        let now = self.clock_of(node);
        let mut busy = self.faults.turn.draw(&mut self.streams.turn);
        if occurs(self.faults.core_stalls_per_million, &mut self.streams.turn) {
            busy += self.faults.core_stall.draw(&mut self.streams.turn);
        }
        let turn_at = self.now;
        let state = &mut self.process(node).cores[core];
        (state.turn_at, state.busy_until) = (turn_at, turn_at + busy);
        state.turns += 1;
        state.turn_is_due = false;
        let inbox = std::mem::take(&mut state.inbox);
        let total = state.busy_time;
        state.busy_time += busy;
        if now.mono >= state.sample_at {
            state.sample_at = now.mono + io_api::BUSY_SAMPLE_INTERVAL;
            let own = self.process(node).shards.iter_mut().filter(|it| it.core == core);
            own.for_each(|it| it.machine.sample_busy_time(now.mono, total));
            self.schedule_io(node, core, now.mono, busy);
        }
        let mut stepped = Vec::new();
        for (shard, input) in inbox {
            if self.process(node).shard(shard).stopped {
                continue;
            }
            let Some(event) = self.receive(node, shard, input) else { continue };
            self.note_event(node, shard, &event);
            let state = self.process(node).shard(shard);
            state.machine.step(now, event, &mut state.effects);
            if !stepped.contains(&shard) {
                stepped.push(shard);
            }
        }
        let mut effects = Vec::new();
        for shard in stepped {
            let state = self.process(node).shard(shard);
            state.machine.end_of_turn(now, &mut state.effects);
            state.widest_turn = state.widest_turn.max(state.machine.take_visits());
            effects.extend(state.effects.drain().map(|effect| (shard, effect)));
        }
        self.perform_all(node, effects);
    }

    /// Takes a message out of its slot, or bytes out of their socket.
    fn receive(&mut self, node: NodeId, to: ShardId, input: Input<M>) -> Option<Event<M>> {
        match input {
            Input::Event(event) => Some(event),
            Input::Readable(socket) => {
                let window = self.process(node).shard(to).machine.receive_window(socket).max(1);
                let bytes = self.network.receive(
                    self.now,
                    ShardAddr { node, shard: to },
                    socket,
                    window,
                )?;
                Some(Event::Received { socket, bytes })
            }
            Input::Message { from, lane, message, .. } => {
                self.process(node).lanes.free_slot((from, to), lane);
                Some(Event::Mesh { from, message })
            }
            Input::Post { from } => {
                let message = self.process(node).lanes.take_post((from, to))?;
                Some(Event::Mesh { from, message })
            }
        }
    }

    /// Performs the effects of a turn: files, then the mesh, then sockets, then the rest.
    fn perform_all(&mut self, node: NodeId, mut effects: Vec<(ShardId, Effect<M>)>) {
        effects.sort_by_key(|(_, effect)| match effect {
            Effect::File(_) => 0,
            Effect::Mesh { .. } | Effect::Post { .. } => 1,
            Effect::Socket(_) => 2,
            _ => 3,
        });
        for (shard, effect) in effects {
            self.note_effect(node, shard, &effect);
            if let Some((left, crash)) = &mut self.process(node).effects_before_crash {
                if *left == 0 {
                    let crash = *crash;
                    let interrupted = match effect {
                        Effect::File(effect) => Some(effect),
                        _ => None,
                    };
                    self.end_process(node, Exit::Crashed(crash), Survivors::Random, interrupted);
                    return;
                }
                *left -= 1;
            }
            self.perform(ShardAddr { node, shard }, effect);
            if !self.is_running(node) {
                return;
            }
        }
        self.dispatch_network_events();
        self.dispatch_completions(node);
    }

    fn perform(&mut self, from: ShardAddr, effect: Effect<M>) {
        match effect {
            Effect::File(effect) => {
                let wall_ms = self.clock_of(from.node).wall_ms;
                self.nodes[from.node].storage.submit(self.now, wall_ms, from.shard, effect);
                self.crash_if_due(from.node);
            }
            Effect::Socket(effect) => self.perform_socket(from, effect),
            Effect::Mesh { to, lane, is_lazy, message } => {
                self.send_message(from, to, (lane, is_lazy), message)
            }
            Effect::Post { to, message } => {
                if let Some(observer) = &mut self.post_observer {
                    observer(&message);
                }
                let (node, number) = (from.node, self.process(from.node).number);
                let at = self.faults.mesh_delay.after(self.now, &mut self.streams.mesh);
                if self.process(node).lanes.post((from.shard, to), message) {
                    let input = Input::Post { from: from.shard };
                    self.queue.push(at, Item::Arrive { node, process: number, to, input });
                }
            }
            Effect::Remote(effect) => {
                self.object_store.on_submitted(from.node, &effect);
                let (at, process) =
                    (self.now + self.object_store.latency(), self.process(from.node).number);
                let mono = self.clock_of(from.node).mono;
                let at =
                    at + self.nodes[from.node].storage.background.pace(&effect.operation, mono);
                self.queue.push(at, Item::Remote { from, process, effect });
            }
            Effect::SetRemoteThreads(it) => self.object_store.on_resized(from.node, it),
            Effect::Compute(computation) => {
                let (node, process) = (from.node, self.process(from.node).number);
                let at = self.faults.mesh_delay.after(self.now, &mut self.streams.mesh);
                let input = Input::Event(computation.run());
                self.queue.push(at, Item::Arrive { node, process, to: from.shard, input });
            }
            Effect::WakeAt(at) => self.set_timer(from, at),
            // All simulated nodes share one logger.
            Effect::SetLogLevels(_) => {}
            Effect::Report(report) => {
                self.process(from.node).shard(from.shard).report = Some(report)
            }
            Effect::Stopped => {
                self.process(from.node).shard(from.shard).stopped = true;
                self.network.on_shard_stopped(self.now, from);
                if self.process(from.node).has_stopped() {
                    self.end_process(from.node, Exit::Stopped, Survivors::Random, None);
                }
            }
            Effect::Fail { message } => {
                self.end_process(from.node, Exit::Failed(message), Survivors::Random, None);
            }
        }
    }

    fn send_message(
        &mut self,
        from: ShardAddr,
        to: ShardId,
        (lane, is_lazy): (Lane, bool),
        message: M,
    ) {
        let loses = self.options.planted == Some(DriverBug::DropMeshMessage);
        if loses && self.streams.planted.chance(1) {
            return;
        }
        let at = self.faults.mesh_delay.after(self.now, &mut self.streams.mesh);
        let now = self.now;
        let process = self.process(from.node);
        let number = process.number;
        let is_lazy = is_lazy && process.lanes.has_room((from.shard, to), lane);
        let at = process.lanes.send((from.shard, to), lane, at);
        let lazy_since = is_lazy.then_some(now);
        let input = Input::Message { from: from.shard, lane, lazy_since, message };
        self.queue.push(at, Item::Arrive { node: from.node, process: number, to, input });
    }

    fn set_timer(&mut self, from: ShardAddr, at: Instant) {
        let uptime = self.nodes[from.node].uptime;
        let now = self.now;
        let late = self.faults.timer_delay.draw(&mut self.streams.timer);
        let process = self.process(from.node);
        let number = process.number;
        let state = process.shard(from.shard);
        if state.wake_at == at {
            return;
        }
        state.wake_at = at;
        state.timer_generation += 1;
        let count = state.timer_generation;
        if at == Instant::FAR_FUTURE {
            return;
        }
        let in_world = Instant::ZERO + at.since(Instant::ZERO + uptime);
        let (node, shard) = (from.node, from.shard);
        let item = Item::Wake { node, process: number, shard, count };
        self.queue.push(in_world.max(now) + late, item);
    }

    fn perform_socket(&mut self, from: ShardAddr, effect: SocketEffect) {
        let (now, network) = (self.now, &mut self.network);
        match effect {
            SocketEffect::Listen { token, address, .. } => {
                let result = network.listen(now, from, token, address);
                self.deliver(from, Input::Event(Event::Listening { token, result }));
            }
            SocketEffect::Resolve { token, name } => network.resolve(from, token, &name),
            SocketEffect::StopListening { token } => network.stop_listening(from, token),
            SocketEffect::HandOver { socket, to, listener } => {
                let to = ShardAddr { node: from.node, shard: to };
                network.hand_over(now, from, socket, to, listener);
            }
            SocketEffect::Move { socket, to, state } => {
                network.move_socket(
                    now,
                    from,
                    socket,
                    ShardAddr { node: from.node, shard: to },
                    state,
                );
            }
            SocketEffect::Connect { token, to, .. } => network.connect(now, from, token, &to),
            // The simulated network carries plaintext and has no stores to load.
            SocketEffect::ConfigureTls { token, .. } => {
                self.deliver(from, Input::Event(Event::TlsConfigured { token, result: Ok(()) }));
            }
            SocketEffect::Send { socket, parts } => {
                let requested = self.nodes[from.node].storage.truncations.mark();
                network.send(now, from, socket, parts, requested);
            }
            SocketEffect::Close { socket, flush } => network.close(now, from, socket, flush),
            SocketEffect::DisconnectShard { shard } => {
                network.disconnect_shard(now, ShardAddr { node: from.node, shard });
            }
            SocketEffect::PauseRead { socket } => network.set_paused(now, from, socket, true),
            SocketEffect::ResumeRead { socket } => network.set_paused(now, from, socket, false),
        }
    }

    fn dispatch_network_events(&mut self) {
        while let Some((recipient, event)) = self.network.pop_event() {
            match recipient {
                Recipient::Client(client) => self.notify_client(client, event),
                Recipient::Shard(to) => {
                    let event = match event {
                        NetEvent::Accepted { token, socket, peer } => {
                            Event::Accepted { token, socket, peer }
                        }
                        NetEvent::Opened { socket, listener, peer } => {
                            Event::Opened { socket, listener, peer, is_handshaking: false }
                        }
                        NetEvent::Moved { socket, state } => Event::Moved { socket, state },
                        NetEvent::Connected { token, result } => Event::Connected { token, result },
                        NetEvent::Resolved { token, result } => Event::Resolved { token, result },
                        NetEvent::Readable { socket } => {
                            self.deliver(to, Input::Readable(socket));
                            continue;
                        }
                        NetEvent::Sent { socket, bytes } => Event::Sent { socket, bytes },
                        NetEvent::Closed { socket: Some(socket), reason } => {
                            Event::Closed { socket, reason }
                        }
                        client => panic!("{client:?} is for clients"),
                    };
                    self.deliver(to, Input::Event(event));
                }
            }
        }
    }

    fn notify_client(&mut self, client: ClientSocket, event: NetEvent) {
        let event = match event {
            NetEvent::ClientConnected => WorldEvent::Connected(client),
            NetEvent::ClientReceived { bytes } => WorldEvent::Received(client, bytes),
            NetEvent::Closed { reason, .. } => WorldEvent::Closed(client, reason),
            machine => panic!("{machine:?} is for machines"),
        };
        match &event {
            WorldEvent::Received(_, bytes) => {
                self.trace.note(self.now, format_args!("c{} receives", client.0), bytes);
            }
            other => self.trace.note(self.now, format_args!("{other:?}"), &[]),
        }
        self.events.push_back(event);
    }

    fn dispatch_completions(&mut self, node: NodeId) {
        while let Some((shard, token, outcome)) = self.nodes[node].storage.pop_completion() {
            self.deliver(ShardAddr { node, shard }, Input::Event(Event::File { token, outcome }));
        }
    }

    fn end_process(
        &mut self,
        node: NodeId,
        exit: Exit,
        survivors: Survivors,
        interrupted: Option<FileEffect<Token>>,
    ) {
        if self.nodes[node].process.is_none() {
            return;
        }
        self.note(format_args!("n{node} ends: {exit:?}"), &[]);
        let wall_ms = self.clock_of(node).wall_ms;
        let crash = match &exit {
            Exit::Crashed(crash) => *crash,
            Exit::Stopped | Exit::Failed(_) => Crash::Kill,
        };
        self.network.on_process_exit(self.now, node);
        self.object_store.on_process_exit(node);
        let state = &mut self.nodes[node];
        state.process = None;
        state.storage.crash(wall_ms, crash, survivors, interrupted);
        if crash == Crash::PowerLoss {
            // A reboot changes the origin of the monotonic clock.
            state.uptime = Duration::from_millis(self.streams.node.below(UPTIME_MS_MAX));
        }
        self.events.push_back(WorldEvent::Exited(node, exit));
    }

    fn note_event(&mut self, node: NodeId, shard: ShardId, event: &Event<M>) {
        let (now, trace) = (self.now, &mut self.trace);
        match event {
            Event::Received { socket, bytes } => {
                let socket = socket.index();
                trace.note(now, format_args!("n{node}.{shard} < received on {socket}"), bytes);
            }
            Event::File { token, outcome: io_api::FileOutcome::Read(Ok(bytes)) } => {
                let token = token.to_bits();
                trace.note(now, format_args!("n{node}.{shard} < read for {token:x}"), bytes);
            }
            other => trace.note(now, format_args!("n{node}.{shard} < {other:?}"), &[]),
        }
    }

    fn note_effect(&mut self, node: NodeId, shard: ShardId, effect: &Effect<M>) {
        let (now, trace) = (self.now, &mut self.trace);
        match effect {
            Effect::File(FileEffect::Write { token, file, position, parts }) => {
                let token = token.to_bits();
                let text = format_args!("n{node}.{shard} > write {token:x} {file:?} at {position}");
                trace.note(now, text, &parts.concat());
            }
            Effect::Socket(SocketEffect::Send { socket, parts }) => {
                let socket = socket.index();
                trace.note(now, format_args!("n{node}.{shard} > send on {socket}"), &[]);
                for part in parts {
                    match part {
                        io_api::Part::Bytes(bytes) => trace.note(now, format_args!("  ."), bytes),
                        file => trace.note(now, format_args!("  . {file:?}"), &[]),
                    }
                }
            }
            other => trace.note(now, format_args!("n{node}.{shard} > {other:?}"), &[]),
        }
    }
}

#[derive(Clone, Copy)]
enum Source {
    Queue,
    Network,
    Storage(NodeId),
}

fn shard_addr(node: NodeId, shard: usize) -> ShardAddr {
    ShardAddr { node, shard: ShardId(u16::try_from(shard).expect("the shard id fits in u16")) }
}
