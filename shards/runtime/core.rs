//! The event loop of one core, which steps its shard's state machine and performs the effects.

use std::sync::Arc;

use base::{Duration, LogLevels};
use io_api::{Effect, Effects, Event, Instant, Lane, Machine, Now, ShardId, SocketEffect};
use io_api::{FileEffect, FileOutcome, IoSample, Space, Token};
use uring::{Completion, Operation, Ring, Wait};

use crate::affinity::Affinity;
use crate::clock::Clock;
use crate::computations::Computations;
use crate::connection::Connection;
use crate::context::{Context, Events, UserData};
use crate::counters::Counters;
use crate::files::{Disks, Files};
use crate::links::{HandedOver, Links, Moved, Transfer};
use crate::load::LoadMeter;
use crate::monitor::Monitor;
use crate::network::Network;
use crate::polling::{Polling, YIELD_INTERVAL};
use crate::remote::Remote;
use crate::settings::Settings;
use crate::shared::Shared;
use crate::spin::Spinner;

/// Completions beyond this limit wait for the next turn.
const TURN_COMPLETIONS_MAX: usize = 4096;
/// Consecutive turns that skip polling: one for write results, and one for the resulting sends.
const FOLLOW_UP_TURNS_MAX: usize = 2;
/// How often the backlog of a full lane is retried.
const BACKLOG_RETRY: Duration = Duration::from_micros(200);
/// The least time between two calls of [`Settings::release_memory`].
const RELEASE_INTERVAL: Duration = Duration::from_secs(5);

/// A state machine and the event loop's state for it.
struct HostedMachine<M> {
    machine: Box<dyn Machine<Message = M>>,
    effects: Effects<M>,
    /// Its inline writes that have succeeded. They precede all queued events.
    written: Vec<Token>,
    wake_at: Instant,
    /// The machine handled an event in this turn.
    stepped: bool,
    /// The last result of [`Machine::times_turns`].
    is_timed: bool,
    stopped: bool,
}

impl<M: Send + 'static> HostedMachine<M> {
    fn step(&mut self, counters: &Counters, now: Now, event: Event<M>) {
        if !self.stopped {
            counters.events.add(1);
            self.stepped = true;
            self.machine.step(now, event, &mut self.effects);
        }
    }

    fn step_written(&mut self, counters: &Counters, now: Now) {
        if !self.stopped {
            counters.events.add(self.written.len() as u64);
            self.stepped = true;
            self.machine.step_written(now, &self.written, &mut self.effects);
        }
        self.written.clear();
    }
}

/// The effects of a turn that are performed after its file effects, in this order.
struct Deferred<M> {
    mesh: Vec<MeshEffect<M>>,
    sockets: Vec<SocketEffect>,
    is_stopped: bool,
}

enum MeshEffect<M> {
    Send { to: ShardId, lane: Lane, is_lazy: bool, message: M },
    Post { to: ShardId, message: M },
}

/// One thread's state machine and I/O resources.
pub(crate) struct Core<M> {
    hosted: HostedMachine<M>,
    ring: Ring<UserData>,
    network: Network,
    files: Files,
    remote: Remote,
    computations: Computations<M>,
    links: Links<M>,
    events: Events<M>,
    // Reused across turns to avoid allocation.
    deferred: Deferred<M>,
    handed_over: Vec<Transfer>,
    clock: Clock,
    spinner: Spinner,
    polling: Polling,
    asleep_since: Option<Instant>,
    shared: Arc<Shared>,
    counters: Arc<Counters>,
    set_log_levels: fn(&LogLevels),
    release_memory: fn(),
    release_at: Instant,
    monitor: Option<Monitor>,
    load: LoadMeter,
    /// When the machine next learns the busy time.
    sample_at: Instant,
    /// `sample_at` while the machine expects requests. A pause shows only as a late wake-up.
    watch_at: Instant,
    io_sample: IoSample,
    measure_memory: fn() -> Option<Space>,
    disks: Arc<Disks>,
    is_stop_delivered: bool,
}

impl<M: Send + 'static> Core<M> {
    pub(crate) fn new(
        machine: Box<dyn Machine<Message = M>>,
        ring: Ring<UserData>,
        links: Links<M>,
        settings: &Settings,
        shared: Arc<Shared>,
        disks: Arc<Disks>,
    ) -> Self {
        let counters = shared.counters(links.thread());
        let eventfd = Arc::clone(shared.eventfd(links.thread()));
        let hosted = HostedMachine {
            machine,
            effects: Effects::new(),
            written: Vec::new(),
            wake_at: Instant::FAR_FUTURE,
            stepped: false,
            is_timed: false,
            stopped: false,
        };
        let spinner = Spinner::new(ring.polls_cheaply());
        let polling = Polling::new(settings.polls(links.shard()));
        let files = Files::new(settings, (Arc::clone(&shared), Arc::clone(&disks)), links.thread());
        let (jobs, release_memory) = (shared.computations.clone(), settings.release_memory);
        Self {
            computations: Computations::new(jobs, Arc::clone(&eventfd), release_memory),
            remote: Remote::new(settings.remote_storage.clone(), eventfd),
            network: Network::new(settings, Arc::clone(&shared), links.thread()),
            load: LoadMeter::new(settings.recorder.clone(), links.shard()),
            files,
            hosted,
            ring,
            links,
            events: vec![Event::Started],
            deferred: Deferred { mesh: Vec::new(), sockets: Vec::new(), is_stopped: false },
            handed_over: Vec::new(),
            clock: shared.clock(),
            spinner,
            polling,
            asleep_since: None,
            shared,
            counters,
            set_log_levels: settings.set_log_levels,
            release_memory,
            release_at: Instant::ZERO,
            monitor: settings.monitor.clone(),
            watch_at: Instant::FAR_FUTURE,
            sample_at: Instant::ZERO,
            io_sample: IoSample::default(),
            measure_memory: settings.measure_memory,
            disks,
            is_stop_delivered: false,
        }
    }

    /// Runs the event loop until the node has stopped or failed. An error means a broken ring.
    pub(crate) async fn run(&mut self, mut affinity: Affinity) -> std::io::Result<()> {
        let eventfd = Arc::clone(self.shared.eventfd(self.links.thread()));
        self.ring.start(Operation::PollEventFd(eventfd), UserData::Notified);
        while !self.shared.is_terminated() {
            self.run_turns(&mut affinity)?;
            let wait = match self.become_idle()? {
                None => Wait::No,
                Some(since) if self.polling.is_active() => {
                    self.poll(since).await?;
                    Wait::No
                }
                Some(since) => self.spin_or_prepare_sleep(since)?,
            };
            self.ring.wait(wait).await?;
            if wait != Wait::No {
                self.shared.awake(self.links.thread());
            }
        }
        Ok(())
    }

    /// Runs a turn and its follow-ups.
    fn run_turns(&mut self, affinity: &mut Affinity) -> std::io::Result<()> {
        let mut now = self.clock.now();
        if let Some(since) = self.asleep_since.take() {
            self.spinner.record_sleep(since, now.mono);
        }
        if now.mono >= self.sample_at {
            self.sample_busy_time(now.mono);
            self.schedule_io(now.mono);
        }
        self.collect_events(now);
        self.start_turn(now);
        self.receive(now);
        let started = std::mem::replace(&mut now, self.clock.now()).mono;
        self.finish_turn(started, now, true);
        for _ in 0..FOLLOW_UP_TURNS_MAX {
            if !self.may_follow_up(now.mono) {
                break;
            }
            self.ring.submit()?;
            now = self.clock.now();
            self.start_turn(now);
            self.finish_turn(now.mono, now, false);
        }
        self.network.reclaim_chunks();
        if let Some(pressure) = affinity.adjust(now.mono, self.polling.is_active()) {
            let pauses = self.polling.record_sample(pressure.is_contended);
            self.counters.polling_pauses.add(pauses.into());
            self.spinner.record_pressure(pressure);
            self.files.set_contended(pressure.is_contended);
            self.io_sample.is_cpu_saturated = pressure.is_saturated;
        }
        Ok(())
    }

    #[cold]
    fn sample_busy_time(&mut self, now: Instant) {
        self.sample_at = now + io_api::BUSY_SAMPLE_INTERVAL;
        self.load.sample(now, &self.counters);
        let total = Duration::from_nanos(self.counters.busy_nanos.read());
        self.hosted.machine.sample_busy_time(now, total);
        let is_watched = self.hosted.machine.expects_requests(now);
        self.watch_at = if is_watched { self.sample_at } else { Instant::FAR_FUTURE };
    }

    #[cold]
    fn schedule_io(&mut self, now: Instant) {
        let sample = &mut self.io_sample;
        sample.disks.clear();
        sample.disks.extend(self.disks.samples());
        for (index, disk) in sample.disks.iter_mut().enumerate() {
            disk.stall = self.files.stall(index, now);
        }
        sample.cold_reads = self.network.cold_reads.take_sample();
        sample.turn_delay = self.load.take_delay();
        sample.memory = (self.links.shard() == ShardId(0)).then(self.measure_memory).flatten();
        if let Some(rates) = self.hosted.machine.schedule_io(now, sample) {
            self.disks.limit(rates);
            self.network.cold_reads.set_rate(rates.cold_reads);
            self.remote.set_budgets(&rates.budgets);
        }
    }

    /// Whether the next turn may skip polling for input, because it only finishes writes and sends.
    /// Work that is sliced over turns must let input in between its slices.
    fn may_follow_up(&self, now: Instant) -> bool {
        let is_result = |event: &Event<M>| {
            matches!(event, Event::Sent { .. } | Event::File { outcome: FileOutcome::Done(_), .. })
        };
        self.has_events()
            && self.events.iter().all(is_result)
            && !self.network.is_busy()
            && self.hosted.wake_at > now
    }

    #[inline(always)]
    fn start_turn(&mut self, now: Now) {
        self.counters.turns.add(1);
        self.load.start_turn(now.mono, &self.counters);
        if !self.hosted.written.is_empty() {
            self.hosted.step_written(&self.counters, now);
        }
        if !self.events.is_empty() {
            for event in self.events.drain(..) {
                self.hosted.step(&self.counters, now, event);
            }
        }
    }

    /// A turn that has not polled leaves nothing to flush but its effects.
    fn finish_turn(&mut self, started: Instant, now: Now, has_polled: bool) {
        let hosted = &mut self.hosted;
        if std::mem::take(&mut hosted.stepped) {
            hosted.machine.end_of_turn(now, &mut hosted.effects);
            hosted.is_timed = hosted.machine.times_turns();
            if hosted.effects.has_failure() {
                fail(&self.shared, &mut hosted.effects);
            }
        }
        let has_effects = !hosted.effects.is_empty();
        if self.shared.failure().is_some() {
            // After a failure no effect is performed, not even a response.
            return;
        }
        if has_effects {
            self.dispatch_effects(now.mono);
            self.perform_deferred(now.mono);
        }
        if has_effects || has_polled {
            self.flush(now.mono);
        }
        if self.hosted.is_timed {
            self.hosted.machine.turn_took(self.clock.mono().since(started));
        }
    }

    /// Collects this turn's events, except for socket input, which [`Self::receive`] steps at once.
    #[inline(always)]
    fn collect_events(&mut self, now: Now) {
        for _ in 0..TURN_COMPLETIONS_MAX {
            let Some(completion) = self.ring.next_completion() else { break };
            self.on_completion(completion, now.mono);
        }
        self.take_disk_jobs(now.mono);
        let mut ctx = Context { ring: &mut self.ring, events: &mut self.events, now: now.mono };
        self.network.poll_setup(&mut ctx);
        self.network.pace_cold_reads(now.mono);
        if !self.links.is_empty() || !self.handed_over.is_empty() {
            self.take_incoming(now.mono);
        }
        if self.hosted.wake_at <= now.mono {
            self.hosted.wake_at = Instant::FAR_FUTURE;
            self.events.push(Event::WakeUp);
        }
        if self.shared.is_stopping() && !self.is_stop_delivered {
            self.is_stop_delivered = true;
            self.events.push(Event::Stop);
        }
    }

    #[inline(never)]
    fn take_incoming(&mut self, now: Instant) {
        let before = self.events.len();
        self.links.take_incoming(&mut self.events, &mut self.handed_over);
        let messages = (self.events.len() - before) as u64;
        self.counters.mesh_messages.add(messages);
        self.counters.mesh_bytes.add(messages * size_of::<M>() as u64);
        for transfer in std::mem::take(&mut self.handed_over) {
            self.receive_hand_over(transfer, now);
        }
    }

    fn on_completion(&mut self, completion: Completion<UserData>, now: Instant) {
        let mut ctx = Context { ring: &mut self.ring, events: &mut self.events, now };
        match completion.user {
            UserData::Notified => {
                self.remote.take_completed(&mut self.events);
                self.computations.take_completed(&mut self.events);
                if !completion.more {
                    let eventfd = Arc::clone(self.shared.eventfd(self.links.thread()));
                    self.ring.start(Operation::PollEventFd(eventfd), UserData::Notified);
                }
            }
            UserData::Accept(number) => self.network.on_accepted(number, completion, &mut ctx),
            UserData::Readable(socket) => {
                self.network.on_readable(socket, &completion, &mut ctx);
            }
            UserData::Writable(socket) => {
                self.hosted.machine.on_writable(now, socket);
                self.network.on_writable(socket, completion, &mut ctx);
            }
        }
    }

    fn take_disk_jobs(&mut self, now: Instant) {
        let Self { ring, events, files, network, .. } = self;
        while let Some((connection, event)) = files.poll(&mut Context { ring, events, now }) {
            network.on_slice_event(connection, event, &mut Context { ring, events, now });
        }
    }

    fn receive_hand_over(&mut self, transfer: Transfer, now: Instant) {
        if self.hosted.stopped {
            return;
        }
        let mut ctx = Context { ring: &mut self.ring, events: &mut self.events, now };
        match transfer {
            Transfer::Accepted(accepted) => self.network.receive_hand_over(accepted, &mut ctx),
            Transfer::Moved(moved) => self.network.attach(*moved, &mut ctx),
        }
    }

    fn receive(&mut self, now: Now) {
        let Self { network, ring, events, hosted, counters, .. } = self;
        let mut ctx = Context { ring, events, now: now.mono };
        for _ in 0..network.readable_count() {
            let window = |socket| hosted.machine.receive_window(socket);
            if let Some(event) = network.receive(&mut ctx, window) {
                hosted.step(counters, now, event);
            }
        }
    }

    /// Performs file effects, and defers messages and socket effects. Each kind keeps its order.
    fn dispatch_effects(&mut self, now: Instant) {
        let mut ctx = Context { ring: &mut self.ring, events: &mut self.events, now };
        let (effects, spares) = self.hosted.effects.drain_with_spares();
        for effect in effects {
            match effect {
                Effect::File(FileEffect::Write { token, file, position, parts }) => {
                    match self.files.perform_write(token, file, position, parts, &mut ctx) {
                        true if ctx.events.is_empty() => self.hosted.written.push(token),
                        true => ctx.done(token, Ok(())),
                        false => {}
                    }
                }
                Effect::File(effect) => self.files.perform(effect, &mut ctx),
                // This only queues the data, so the turn's writes and messages still go first.
                Effect::Socket(SocketEffect::Send { socket, parts })
                    if self.deferred.sockets.is_empty() =>
                {
                    spares.recycle(self.network.queue(socket, parts, &self.files, now));
                }
                Effect::Socket(effect) => self.deferred.sockets.push(effect),
                Effect::Mesh { to, lane, is_lazy, message } => {
                    self.deferred.mesh.push(MeshEffect::Send { to, lane, is_lazy, message });
                }
                Effect::Post { to, message } => {
                    self.deferred.mesh.push(MeshEffect::Post { to, message });
                }
                Effect::Remote(effect) => self.remote.start(*effect, &self.files, self.clock),
                Effect::SetRemoteThreads(threads) => self.remote.resize(threads),
                Effect::Compute(computation) => self.computations.start(computation),
                Effect::WakeAt(at) => self.hosted.wake_at = at,
                Effect::SetLogLevels(levels) => (self.set_log_levels)(&levels),
                Effect::Report(report) => {
                    if let Some(monitor) = &self.monitor {
                        monitor.publish(self.links.shard(), self.clock.mono(), report);
                    }
                }
                Effect::Stopped => {
                    assert!(!self.hosted.stopped, "a machine stopped twice");
                    (self.hosted.stopped, self.deferred.is_stopped) = (true, true);
                }
                Effect::Fail { .. } => unreachable!("a failure ends the turn"),
            }
        }
    }

    fn perform_deferred(&mut self, now: Instant) {
        if !self.deferred.mesh.is_empty() {
            self.perform_mesh();
        }
        if !self.deferred.sockets.is_empty() {
            self.perform_sockets(now);
        }
    }

    #[inline(never)]
    fn perform_mesh(&mut self) {
        let Self { events, links, deferred, .. } = self;
        for effect in deferred.mesh.drain(..) {
            match effect {
                MeshEffect::Send { to, lane, is_lazy, message } => {
                    links.send(to, (lane, is_lazy), message, events);
                }
                MeshEffect::Post { to, message } => links.post(to, message),
            }
        }
    }

    #[inline(never)]
    fn perform_sockets(&mut self, now: Instant) {
        let Self { ring, events, files, network, links, deferred, shared, .. } = self;
        let mut ctx = Context { ring, events, now };
        for effect in deferred.sockets.drain(..) {
            match effect {
                SocketEffect::Send { socket, parts } => {
                    network.queue(socket, parts, files, now);
                }
                SocketEffect::HandOver { socket, to, listener } => {
                    let Some(connection) = network.release(socket) else { continue };
                    shared.inbound.assign(to, &connection.socket);
                    let Connection { socket, peer, transport, .. } = connection;
                    let accepted = HandedOver { socket, listener, peer, transport };
                    links.hand_over(to, Transfer::Accepted(accepted), &mut self.handed_over);
                }
                SocketEffect::Move { socket, to, state } => {
                    let connection = network.detach(socket, ctx.ring);
                    connection.iter().for_each(|it| shared.inbound.assign(to, &it.socket));
                    let moved = Box::new(Moved { connection, state });
                    links.hand_over(to, Transfer::Moved(moved), &mut self.handed_over);
                }
                effect => network.perform(links.shard(), effect, &mut ctx),
            }
        }
    }

    /// Drains send queues, finishes a stop, and wakes the threads that were sent messages.
    fn flush(&mut self, now: Instant) {
        let Self { ring, events, files, network, links, shared, counters, .. } = self;
        let mut ctx = Context { ring, events, now };
        network.send(files, &mut ctx);
        if std::mem::take(&mut self.deferred.is_stopped) {
            self.hosted.wake_at = Instant::FAR_FUTURE;
            network.close_all(&mut ctx);
            shared.machine_stopped();
        }
        links.end_of_turn(events, |thread| {
            if shared.must_wake(thread) {
                counters.wakes_sent.add(1);
                match shared.ring_handle(thread) {
                    Some(handle) => ring.wake(handle),
                    None => shared.eventfd(thread).notify(),
                }
            }
        });
        files.end_of_turn();
    }

    /// Ends the busy time and returns that moment, unless another turn must follow at once.
    #[inline]
    fn become_idle(&mut self) -> std::io::Result<Option<Instant>> {
        if self.is_busy() {
            return Ok(None);
        }
        let idle_since = self.clock.mono();
        if idle_since >= self.release_at {
            self.release_at = idle_since + RELEASE_INTERVAL;
            // Submit first, so that the turn's operations do not wait for the release.
            self.ring.submit()?;
            self.network.free_spare_chunks();
            (self.release_memory)();
            return Ok(None);
        }
        self.load.end_turn(idle_since, &self.counters);
        Ok(Some(idle_since))
    }

    /// Waits for input or a timer without sleeping. It runs no turn, so its time is idle time.
    async fn poll(&mut self, idle_since: Instant) -> std::io::Result<()> {
        self.counters.polls.add(1);
        // Only a turn can notice that the CPU is contended.
        let deadline = self.deadline().min(self.sample_at);
        self.load.expect_turn(deadline.max(idle_since));
        let (mut now, mut yield_at) = (idle_since, idle_since + YIELD_INTERVAL);
        while now < deadline && !self.has_input() {
            if now >= yield_at {
                std::thread::yield_now();
                yield_at = now + YIELD_INTERVAL;
            }
            std::hint::spin_loop();
            // This submits on io_uring, and is the only way to poll on glommio.
            self.ring.wait(Wait::No).await?;
            now = self.clock.mono();
        }
        Ok(())
    }

    /// Returns how long to wait for the next input. An idle core first spins for a while.
    fn spin_or_prepare_sleep(&mut self, mut idle_since: Instant) -> std::io::Result<Wait> {
        let deadline = self.deadline().min(self.watch_at);
        self.load.expect_turn(deadline.max(idle_since));
        if self.spinner.yields(idle_since, deadline) {
            self.ring.submit()?;
            if self.has_input() {
                return Ok(Wait::No);
            }
            std::thread::yield_now();
            idle_since = self.clock.mono();
        }
        let spin = self.spinner.time();
        if !spin.is_zero() {
            self.ring.submit()?;
            let end = idle_since + spin;
            loop {
                if self.has_input() {
                    self.spinner.record_hit();
                    return Ok(Wait::No);
                }
                let now = self.clock.mono();
                if now >= deadline {
                    return Ok(Wait::No);
                }
                if now >= end {
                    self.spinner.record_miss();
                    return Ok(self.prepare_sleep(now, deadline));
                }
                std::hint::spin_loop();
            }
        }
        Ok(self.prepare_sleep(idle_since, deadline))
    }

    fn has_input(&mut self) -> bool {
        self.ring.has_completions() || !self.links.is_empty()
    }

    fn has_events(&self) -> bool {
        !self.events.is_empty() || !self.hosted.written.is_empty()
    }

    fn is_busy(&self) -> bool {
        self.has_events() || !self.handed_over.is_empty() || self.network.is_busy()
    }

    /// The earliest timer of the machine, the network and the lane backlogs.
    fn deadline(&self) -> Instant {
        let mut at = self.network.next_deadline();
        if self.links.has_backlog() {
            at = at.min(self.clock.mono() + BACKLOG_RETRY);
        }
        at.min(self.hosted.wake_at)
    }

    /// Unless it returns [`Wait::No`], other threads wake this one from now on.
    fn prepare_sleep(&mut self, now: Instant, deadline: Instant) -> Wait {
        let thread = self.links.thread();
        self.shared.announce_sleep(thread);
        let wait = match deadline {
            _ if !self.links.is_empty() || self.shared.is_terminated() => Wait::No,
            _ if self.shared.is_stopping() && !self.is_stop_delivered => Wait::No,
            Instant::FAR_FUTURE => Wait::Forever,
            deadline if deadline <= now => Wait::No,
            deadline => Wait::AtMost(deadline.since(now)),
        };
        if wait == Wait::No {
            self.shared.awake(thread);
        } else {
            self.counters.sleeps.add(1);
            self.asleep_since = Some(now);
        }
        wait
    }
}

#[cold]
fn fail<M>(shared: &Shared, effects: &mut Effects<M>) {
    for effect in effects.drain() {
        if let Effect::Fail { message } = effect {
            shared.fail(message);
        }
    }
}
