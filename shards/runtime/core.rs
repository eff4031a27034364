//! One core: its machines, and the turns that drive them.

use std::sync::Arc;

use api::FileOutcome;
use api::{Effect, Effects, Event, Instant, Lane, Machine, Now, ShardId, SocketEffect};
use base::{Duration, LogLevels};
use uring::{Completion, Operation, Ring, Wait};

use crate::affinity::Affinity;
use crate::clock::Clock;
use crate::counters::Counters;
use crate::current_shard::as_shard;
use crate::files::{self, Files};
use crate::links::{HandedOver, Links, Moved, Transfer};
use crate::load::LoadMeter;
use crate::monitor::Monitor;
use crate::network::{self, Network};
use crate::purpose::{Next, Purpose, Seat};
use crate::settings::Settings;
use crate::shared::{RunError, Shared};
use crate::spin::{Spin, Spinner};

/// Completions handled in one turn; the rest waits for the next.
const COMPLETIONS_A_TURN_MAX: usize = 4096;
/// Turns in a row that take no input: one for the results of writes, and one for those of the sends
/// that follow from them.
const FOLLOW_UP_TURNS_MAX: usize = 2;
/// How often the backlog of a full lane is retried.
const BACKLOG_RETRY: Duration = Duration::from_micros(200);

/// The least time between two calls of [`Settings::release_memory`].
const RELEASE_INTERVAL: Duration = Duration::from_secs(5);

/// One machine and its place on the core.
struct Seated<M> {
    shard: ShardId,
    machine: Box<dyn Machine<Message = M>>,
    effects: Effects<M>,
    wake_at: Instant,
    /// It took a step in this turn.
    stepped: bool,
    /// Its last [`Machine::times_turns`].
    is_timed: bool,
    stopped: bool,
}

/// The effects of a turn that are performed after its file effects, in this order.
struct Sorted<M> {
    mesh: Vec<(Seat, MeshEffect<M>)>,
    sockets: Vec<(Seat, SocketEffect)>,
    stopped: Vec<Seat>,
}

enum MeshEffect<M> {
    Send { to: ShardId, lane: Lane, message: M },
    Post { to: ShardId, message: M },
}

/// Everything that one thread drives.
pub(crate) struct Core<M> {
    seats: Vec<Seated<M>>,
    shards: Vec<ShardId>,
    ring: Ring<Purpose>,
    network: Network,
    files: Files,
    links: Links<M>,
    next: Next<M>,
    // Lists that keep their room from turn to turn.
    sorted: Sorted<M>,

    handed_over: Vec<Transfer>,
    clock: Clock,
    spinner: Spinner,
    /// Where a sleep is costly and other threads want the CPU, input often arrives while they run.
    yields_before_sleep: bool,
    asleep_since: Option<Instant>,
    shared: Arc<Shared>,
    counters: Arc<Counters>,
    set_log_levels: fn(&LogLevels),
    release_memory: fn(),
    release_at: Instant,
    monitor: Option<Monitor>,
    load: LoadMeter,
    stop_told: bool,
    /// How often a core had wanted descriptors when this one last looked.
    descriptors_wanted: u64,
}

impl<M: Send + 'static> Core<M> {
    /// Takes a core's machines, in the order of the seats that `links` gives them.
    pub(crate) fn new(
        machines: Vec<(ShardId, Box<dyn Machine<Message = M>>)>,
        ring: Ring<Purpose>,
        links: Links<M>,
        settings: &Settings,
        shared: Arc<Shared>,
    ) -> Self {
        let counters = shared.counters(links.thread());
        let bell = Arc::clone(shared.bell(links.thread()));
        let shards: Vec<ShardId> = machines.iter().map(|(shard, _)| *shard).collect();
        let seats: Vec<Seated<M>> = machines
            .into_iter()
            .map(|(shard, machine)| Seated {
                shard,
                machine,
                effects: Effects::new(),
                wake_at: Instant::FAR_FUTURE,
                stepped: false,
                is_timed: false,
                stopped: false,
            })
            .collect();
        let next = (0..seats.len()).map(|seat| (seat as Seat, Event::Started)).collect();
        let spinner = Spinner::new(match settings.spin {
            Spin::Adaptive if !ring.polls_cheaply() => Spin::Never,
            spin => spin,
        });
        let files = Files::new(settings, Arc::clone(&shared), links.thread());
        Self {
            network: Network::new(settings, seats.len(), Arc::clone(&counters), bell),
            files,
            seats,
            shards,
            ring,
            links,
            next,

            sorted: Sorted { mesh: Vec::new(), sockets: Vec::new(), stopped: Vec::new() },

            handed_over: Vec::new(),
            clock: shared.clock(),
            spinner,
            yields_before_sleep: false,
            asleep_since: None,
            shared,
            counters,
            set_log_levels: settings.set_log_levels,
            release_memory: settings.release_memory,
            release_at: Instant::ZERO,
            monitor: settings.monitor.clone(),
            load: LoadMeter::default(),
            stop_told: false,
            descriptors_wanted: 0,
        }
    }

    /// Turns until every machine of the node has stopped, or the node has failed.
    ///
    /// # Errors
    /// The ring is unusable.
    pub(crate) async fn run(&mut self, mut affinity: Affinity) -> std::io::Result<()> {
        let bell = Arc::clone(self.shared.bell(self.links.thread()));
        self.ring.start(Operation::WatchBell(bell), Purpose::Bell);
        while !self.shared.is_over() {
            self.cycle(&mut affinity)?;
            let wait = self.rest().await?;
            self.ring.wait(wait).await?;
            if wait != Wait::No {
                self.shared.awake(self.links.thread());
            }
        }
        Ok(())
    }

    /// Runs a turn and its follow-ups.
    fn cycle(&mut self, affinity: &mut Affinity) -> std::io::Result<()> {
        let mut now = self.clock.now();
        if let Some(since) = self.asleep_since.take() {
            self.spinner.slept(since, now.mono);
        }
        self.gather(now);
        self.start_turn(now);
        self.receive(now);
        let started = std::mem::replace(&mut now, self.clock.now()).mono;
        self.finish_turn(started, now);
        for _ in 0..FOLLOW_UP_TURNS_MAX {
            if !self.may_follow_up(now.mono) {
                break;
            }
            self.ring.submit()?;
            now = self.clock.now();
            self.start_turn(now);
            self.finish_turn(now.mono, now);
        }
        self.network.reclaim_chunks();
        self.share_descriptors();
        if let Some(is_contended) = affinity.adjust(now.mono) {
            self.spinner.set_contended(is_contended);
            self.files.set_contended(is_contended);
            self.yields_before_sleep = is_contended && !self.ring.polls_cheaply();
        }
        Ok(())
    }

    /// Whether the next turn may skip polling for input, because it only finishes writes and sends.
    /// Work that is sliced over turns must let input in between its slices.
    fn may_follow_up(&self, now: Instant) -> bool {
        let is_result = |(_, event): &(Seat, Event<M>)| {
            matches!(event, Event::Sent { .. } | Event::File { outcome: FileOutcome::Done(_), .. })
        };
        !self.next.is_empty()
            && self.next.iter().all(is_result)
            && !self.network.is_busy()
            && self.seats.iter().all(|seated| seated.wake_at > now)
    }

    #[inline(always)]
    fn start_turn(&mut self, now: Now) {
        self.counters.turns.add(1);
        self.load.start_turn(now.mono, &self.counters);
        if !self.next.is_empty() {
            for (seat, event) in self.next.drain(..) {
                step(&mut self.seats, &self.counters, seat, now, event);
            }
        }
    }

    fn finish_turn(&mut self, started: Instant, now: Now) {
        let (mut has_effects, mut is_timed) = (false, false);
        for seated in &mut self.seats {
            if std::mem::take(&mut seated.stepped) {
                as_shard(seated.shard, || seated.machine.end_of_turn(now, &mut seated.effects));
                seated.is_timed = seated.machine.times_turns();
                has_effects |= !seated.effects.is_empty();
                if seated.effects.has_failure() {
                    fail(&self.shared, &mut seated.effects);
                }
            }
            is_timed |= seated.is_timed;
        }
        if self.shared.failure().is_some() {
            // After a failure no effect is performed, not even a response.
            return;
        }
        if has_effects {
            self.perform_files_and_sort(now.mono);
            self.perform_sorted(now.mono);
        }
        self.flush(now.mono);
        if is_timed {
            for seated in self.seats.iter_mut().filter(|seated| seated.is_timed) {
                seated.machine.turn_took(self.clock.mono().since(started));
            }
        }
    }

    /// Gathers the events of this turn, but for what is received: that is stepped as it comes.
    #[inline(always)]
    fn gather(&mut self, now: Now) {
        for _ in 0..COMPLETIONS_A_TURN_MAX {
            let Some(completion) = self.ring.next_completion() else { break };
            self.completed(completion, now.mono);
        }
        self.take_disk_jobs(now.mono);
        let mut tools =
            network::Tools { ring: &mut self.ring, next: &mut self.next, now: now.mono };
        self.network.poll_setup(&mut tools);
        if !self.links.is_empty() || !self.handed_over.is_empty() {
            self.take_incoming(now.mono);
        }
        for (seat, seated) in self.seats.iter_mut().enumerate() {
            if seated.wake_at <= now.mono {
                seated.wake_at = Instant::FAR_FUTURE;
                self.next.push((seat as Seat, Event::WakeUp));
            }
        }
        if self.shared.is_stopping() && !self.stop_told {
            self.stop_told = true;
            self.next.extend((0..self.seats.len()).map(|seat| (seat as Seat, Event::Stop)));
        }
    }

    #[inline(never)]
    fn take_incoming(&mut self, now: Instant) {
        let before = self.next.len();
        self.links.take_incoming(&mut self.next, &mut self.handed_over);
        let messages = (self.next.len() - before) as u64;
        self.counters.mesh_messages.add(messages);
        self.counters.mesh_bytes.add(messages * size_of::<M>() as u64);
        for given in std::mem::take(&mut self.handed_over) {
            self.take_over(given, now);
        }
    }

    fn completed(&mut self, completion: Completion<Purpose>, now: Instant) {
        let mut tools = network::Tools { ring: &mut self.ring, next: &mut self.next, now };
        match completion.user {
            Purpose::Bell => {
                if !completion.more {
                    let bell = Arc::clone(self.shared.bell(self.links.thread()));
                    self.ring.start(Operation::WatchBell(bell), Purpose::Bell);
                }
            }
            Purpose::Accept(number) => self.network.accepted(number, completion, &mut tools),
            Purpose::Readable(seat, socket) => {
                self.network.readable((seat, socket), &completion, &mut tools);
            }
            Purpose::Writable(seat, socket) => {
                self.network.writable((seat, socket), completion, &mut tools);
            }
            Purpose::Warmed(seat, socket) => {
                self.network.warmed((seat, socket), completion, &mut tools);
            }
            Purpose::File(name) => {
                let mut tools = files::Tools { ring: tools.ring, next: tools.next, now };
                self.files.completed(name, completion, &mut tools);
            }
            Purpose::Nobody => {}
        }
    }

    fn take_disk_jobs(&mut self, now: Instant) {
        let Self { ring, next, files, network, .. } = self;
        while let Some((connection, result)) = files.poll(&mut files::Tools { ring, next, now }) {
            network.opened(connection, result, &mut network::Tools { ring, next, now });
        }
    }

    fn take_over(&mut self, transfer: Transfer, now: Instant) {
        if self.seats[usize::from(transfer.seat())].stopped {
            return;
        }
        let mut tools = network::Tools { ring: &mut self.ring, next: &mut self.next, now };
        match transfer {
            Transfer::Accepted(given) => self.network.take_over(given, &mut tools),
            Transfer::Moved(moved) => self.network.attach(*moved, &mut tools),
        }
    }

    fn receive(&mut self, now: Now) {
        let Self { network, ring, next, seats, counters, .. } = self;
        let mut tools = network::Tools { ring, next, now: now.mono };
        for _ in 0..network.readable_count() {
            let window = |seat, socket| seats[usize::from(seat)].machine.receive_window(socket);
            if let Some((seat, event)) = network.receive(&mut tools, window) {
                step(seats, counters, seat, now, event);
            }
        }
    }

    /// Keeps the order within each kind of effect.
    fn perform_files_and_sort(&mut self, now: Instant) {
        let mut tools = files::Tools { ring: &mut self.ring, next: &mut self.next, now };
        for (seat, seated) in self.seats.iter_mut().enumerate() {
            if seated.effects.is_empty() {
                continue;
            }
            let number = seat as Seat;
            let (effects, spares) = seated.effects.drain_with_spares();
            for effect in effects {
                match effect {
                    Effect::File(effect) => self.files.perform(number, effect, &mut tools),
                    // It is only queued here, so it still leaves after the turn's writes and
                    // messages.
                    Effect::Socket(SocketEffect::Send { socket, parts })
                        if self.sorted.sockets.is_empty() =>
                    {
                        spares.recycle(self.network.queue(number, socket, parts, &self.files, now));
                    }
                    Effect::Socket(effect) => self.sorted.sockets.push((number, effect)),
                    Effect::Mesh { to, lane, message } => {
                        self.sorted.mesh.push((number, MeshEffect::Send { to, lane, message }));
                    }
                    Effect::Post { to, message } => {
                        self.sorted.mesh.push((number, MeshEffect::Post { to, message }));
                    }
                    Effect::WakeAt(at) => seated.wake_at = at,
                    Effect::SetLogLevels(levels) => (self.set_log_levels)(&levels),
                    Effect::Report(report) => {
                        if let Some(monitor) = &self.monitor {
                            monitor.publish(self.shards[seat], self.clock.mono(), report);
                        }
                    }
                    Effect::Stopped => self.sorted.stopped.push(number),
                    Effect::Fail { .. } => unreachable!("a failure ends the turn"),
                }
            }
        }
    }

    fn perform_sorted(&mut self, now: Instant) {
        if !self.sorted.mesh.is_empty() {
            self.perform_mesh();
        }
        if !self.sorted.sockets.is_empty() {
            self.perform_sockets(now);
        }
    }

    #[inline(never)]
    fn perform_mesh(&mut self) {
        let Self { next, links, sorted, .. } = self;
        for (seat, effect) in sorted.mesh.drain(..) {
            match effect {
                MeshEffect::Send { to, lane, message } => {
                    let from = self.shards[usize::from(seat)];
                    links.send((seat, from), to, lane, message, next);
                }
                MeshEffect::Post { to, message } => links.post(seat, to, message),
            }
        }
    }

    #[inline(never)]
    fn perform_sockets(&mut self, now: Instant) {
        let Self { ring, next, files, network, links, sorted, .. } = self;
        let mut tools = network::Tools { ring, next, now };
        for (seat, effect) in sorted.sockets.drain(..) {
            match effect {
                SocketEffect::Send { socket, parts } => {
                    network.queue(seat, socket, parts, files, now);
                }
                SocketEffect::HandOver { socket, to, listener } => {
                    let place = links.place(to);
                    let Some(connection) = network.release(seat, socket) else { continue };
                    let (socket, peer) = (connection.socket, connection.peer);
                    let transport = connection.transport;
                    let given = HandedOver { seat: place.seat, socket, listener, peer, transport };
                    links.hand_over(place.thread, Transfer::Accepted(given), &mut self.handed_over);
                }
                SocketEffect::Move { socket, to, state } => {
                    let (place, connection) =
                        (links.place(to), network.detach(seat, socket, tools.ring));
                    let moved = Box::new(Moved { seat: place.seat, connection, state });
                    links.hand_over(place.thread, Transfer::Moved(moved), &mut self.handed_over);
                }
                effect => network.perform(seat, effect, &mut tools),
            }
        }
    }

    /// Sends what is queued, stops machines, and wakes the threads that were given work.
    fn flush(&mut self, now: Instant) {
        let Self { ring, next, files, network, links, shards, shared, counters, .. } = self;
        let mut tools = network::Tools { ring, next, now };
        network.send(files, &mut tools);
        while let Some(seat) = self.sorted.stopped.pop() {
            let seated = &mut self.seats[usize::from(seat)];
            assert!(!seated.stopped, "a machine stopped twice");
            seated.stopped = true;
            seated.wake_at = Instant::FAR_FUTURE;
            network.close_all(seat, &mut tools);
            shared.machine_stopped();
        }
        links.end_of_turn(shards, next, |thread| {
            if shared.must_wake(thread) {
                counters.wakes_sent.add(1);
                match shared.ring(thread) {
                    Some(handle) => ring.wake(handle),
                    None => shared.bell(thread).ring(),
                }
            }
        });
        files.end_of_turn();
    }

    /// When a disk thread finds no descriptor, each core closes its idlest files.
    fn share_descriptors(&mut self) {
        let wanted = self.shared.descriptors_wanted();
        if std::mem::replace(&mut self.descriptors_wanted, wanted) != wanted {
            self.files.close_idlest();
        }
    }

    /// Returns how long to wait for the next input. An idle core first spins for a while.
    async fn rest(&mut self) -> std::io::Result<Wait> {
        if self.is_busy() {
            return Ok(Wait::No);
        }
        let idle_since = self.clock.mono();
        if idle_since >= self.release_at {
            self.release_at = idle_since + RELEASE_INTERVAL;
            // Submits what the turn has started, so that it does not wait for the release.
            self.ring.submit()?;
            (self.release_memory)();
            return Ok(Wait::No);
        }
        self.load.end_turn(idle_since, &self.counters);
        if self.yields_before_sleep {
            std::thread::yield_now();
        }
        let deadline = self.deadline();
        let spin = self.spinner.time();
        if !spin.is_zero() {
            self.ring.submit()?;
            let end = idle_since + spin;
            loop {
                if !self.ring.polls_cheaply() {
                    self.ring.wait(Wait::No).await?;
                }
                if self.ring.has_news() || !self.links.is_empty() {
                    self.spinner.won();
                    self.counters.spins_won.add(1);
                    return Ok(Wait::No);
                }
                let now = self.clock.mono();
                if now >= deadline {
                    return Ok(Wait::No);
                }
                if now >= end {
                    self.spinner.lost();
                    return Ok(self.prepare_sleep(now, deadline));
                }
                std::hint::spin_loop();
            }
        }
        Ok(self.prepare_sleep(idle_since, deadline))
    }

    fn is_busy(&self) -> bool {
        !self.next.is_empty() || !self.handed_over.is_empty() || self.network.is_busy()
    }

    /// When this core must be awake by itself.
    fn deadline(&self) -> Instant {
        let mut at = self.network.look_again_at();
        if self.links.has_backlog() {
            at = at.min(self.clock.mono() + BACKLOG_RETRY);
        }
        self.seats.iter().fold(at, |at, seated| at.min(seated.wake_at))
    }

    /// Unless it returns [`Wait::No`], other threads wake this one from now on.
    fn prepare_sleep(&mut self, now: Instant, deadline: Instant) -> Wait {
        let thread = self.links.thread();
        self.shared.announce_sleep(thread);
        let wait = match deadline {
            _ if !self.links.is_empty() || self.shared.is_over() => Wait::No,
            _ if self.shared.is_stopping() && !self.stop_told => Wait::No,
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

fn step<M: Send + 'static>(
    seats: &mut [Seated<M>],
    counters: &Counters,
    seat: Seat,
    now: Now,
    event: Event<M>,
) {
    let seated = &mut seats[usize::from(seat)];
    if !seated.stopped {
        counters.events.add(1);
        seated.stepped = true;
        as_shard(seated.shard, || seated.machine.step(now, event, &mut seated.effects));
    }
}

#[cold]
fn fail<M>(shared: &Shared, effects: &mut Effects<M>) {
    for effect in effects.drain() {
        if let Effect::Fail { sentence } = effect {
            shared.fail(RunError::Failed { sentence });
        }
    }
}
