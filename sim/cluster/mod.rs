//! A cluster of several nodes in one world: controllers that elect a leader, and brokers that
//! replicate.
//!
//! Clients create topics, and write to and read from every partition with acks=all, while nodes
//! crash, lose their power and are cut off, at times all of them. Then faults end: within a while
//! topics can be created, every partition can be written, read from its start, and has all its
//! replicas in sync, and every broker knows of all that. What was acknowledged or read is there.
//! At last the logs of all nodes are compared. Each seed has a [`Focus`], which selects its faults
//! and its bursts of pipelining clients.

mod actors;
mod book;
mod burst;
mod caller;
mod checkers;
mod groups;
mod incidents;
mod limits;
mod load;
mod logs;
mod plan;
mod requests;
pub mod storage;
mod transactions;
mod worker;

use std::cell::RefCell;
use std::fmt;
use std::rc::Rc;
use std::sync::Arc;

use base::{Duration, Instant, Random};
use fakeworld::{Crash, Exit, FaultPlan, World, WorldEvent, WorldOptions};
use metadata::Image;
use node::Message;

use self::actors::Phase;
use self::book::Book;
use self::checkers::quiet::Quiet;
use self::checkers::resources::Resources;
use self::checkers::{overload, replicas, sends};
use self::groups::Groups;
use self::incidents::{Action, Script};
use self::load::Load;
pub use self::plan::Focus;
use self::plan::Plan;
use self::transactions::Transactions;
use self::worker::Worker;
use crate::history::{Counts, Violation, ensure};
use crate::node::RealNode;
use crate::simulation::{Node, Options, Report, guarded};

/// How long a cluster may take, once faults are over, until it is whole.
const CONVERGES_WITHIN: Duration = Duration::from_secs(120);
/// How long an orderly stop may take.
const STOPS_WITHIN: Duration = Duration::from_secs(90);
/// The limit for each fault-free stage of the transactional and group workloads.
const STAGE_TIMEOUT: Duration = Duration::from_secs(60);
/// The longest time between two deeds of a worker, in microseconds.
const PACE_US_MAX: u64 = 60_000;
/// Events after which a run counts as a busy loop: several times those of the heaviest seeds.
const EVENTS_MAX: u64 = 20_000_000;
/// How often slow clients act and the checkers look.
const TICK: Duration = Duration::from_millis(20);

#[derive(Clone, Copy, Debug)]
enum Timer {
    Work(usize),
    Act(Action),
    Tick,
    Start(usize),
}

/// One run.
struct ClusterRun {
    world: World<Message>,
    plan: Plan,
    nodes: Vec<RealNode>,
    workers: Vec<Worker>,
    load: Load,
    transactions: Transactions,
    groups: Groups,
    book: Book,
    /// The newest committed metadata that any node has published.
    image: Rc<RefCell<Arc<Image>>>,
    quiet: Quiet,
    /// How long each node stays down after its next crash.
    downtimes: Vec<Duration>,
    random: Random,
    timers: Vec<Timer>,
    crashes: u64,
    power_losses: u64,
    /// How often a snapshot was compared with a log.
    snapshots: u64,
    /// Nodes that are to stay down once they have stopped.
    is_ending: bool,
}

impl fmt::Debug for ClusterRun {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "a cluster in {:?}", self.world)
    }
}

/// Runs one seed. A panic of a machine is a violation like any other.
pub fn run(options: Options) -> Report {
    run_with(Focus::of(options.seed), options)
}

/// Runs one seed with the given focus.
pub fn run_with(focus: Focus, options: Options) -> Report {
    if focus == Focus::Storage {
        return storage::run(options);
    }
    let random = Random::new(options.seed);
    let plan = Plan::draw(&random, focus);
    let mut run = ClusterRun::new(plan, &random, options);
    let outcome = guarded(|| run.run());
    let trace = run.world.trace();
    let lines = trace.lines().map(str::to_owned).collect();
    let counts = Counts {
        requests: run.book.requests,
        acknowledged: run.book.acknowledged,
        read: run.book.read,
        crashes: run.crashes,
        power_losses: run.power_losses,
        snapshots: run.snapshots,
        transactions: run.transactions.ledger().begun_count() as u64,
        transactions_committed: run.transactions.ledger().committed_count() as u64,
        ..run.groups.ledger().counts()
    };
    Report { outcome: outcome.map(|()| counts), hash: trace.hash(), lines }
}

/// The nodes, topics, limits and settings of a seed.
pub fn describe(focus: Focus, seed: u64) -> String {
    if focus == Focus::Storage {
        return storage::describe(seed);
    }
    format!("{:?}", Plan::draw(&Random::new(seed), focus))
}

impl ClusterRun {
    fn new(plan: Plan, random: &Random, options: Options) -> Self {
        let mut world = World::new(WorldOptions {
            seed: random.fork("world").next_u64(),
            faults: plan.faults.clone(),
            planted: options.planted,
            lane_slots: plan.limits.lane_slots,
            trace_lines: options.trace_lines,
        });
        let image: Rc<RefCell<Arc<Image>>> = Rc::default();
        let newest = Rc::clone(&image);
        world.observe_posts(move |message| {
            if let Message::Published(published) = message
                && published.image.provenance().last_offset
                    > newest.borrow().provenance().last_offset
            {
                newest.replace(Arc::clone(&published.image));
            }
        });
        let mut book = Book::default();
        let brokers = plan.brokers();
        let mut workers = vec![Worker::administrator(brokers.clone())];
        for &topic in &plan.topics {
            let topic_index = book.add_topic(topic);
            let places = (0..topic.partitions).map(|partition| (topic_index, partition));
            workers.extend(places.map(|place| Worker::user(place, brokers.clone())));
        }
        workers.extend(brokers.into_iter().map(Worker::onlooker));
        Self {
            world,
            nodes: (0..plan.members.len()).map(|index| plan.node(index)).collect(),
            load: Load::new(&plan, random.fork("load")),
            transactions: Transactions::new(
                Default::default(),
                random.fork("transactions"),
                options.lie,
            ),
            groups: Groups::of(&plan, random.fork("groups"), options.lie),
            image,
            quiet: Quiet::new(plan.replica_lag_max),
            downtimes: vec![Duration::ZERO; plan.members.len()],
            plan,
            workers,
            book,
            random: random.fork("cluster workload"),
            timers: Vec::new(),
            crashes: 0,
            power_losses: 0,
            snapshots: 0,
            is_ending: false,
        }
    }

    fn start_nodes(&mut self) {
        for node in 0..self.nodes.len() {
            self.world.add_node();
            let mut random = self.random.fork(&format!("format {node}"));
            self.nodes[node].format(self.world.disk(node), &mut random);
            let ms = self.random.below(300);
            self.set_timer_in(Duration::from_millis(ms), Timer::Start(node));
        }
    }

    fn run(&mut self) -> Result<(), Violation> {
        self.start_nodes();
        for worker in 0..self.workers.len() {
            self.set_timer_in(Duration::from_millis(1), Timer::Work(worker));
        }
        self.set_timer_in(TICK, Timer::Tick);
        if self.plan.focus != Focus::Faults {
            self.become_whole()?;
        }
        if self.plan.focus == Focus::Transactions {
            self.run_transactions()?;
        } else if self.plan.focus == Focus::Groups {
            self.run_groups()?;
        } else {
            self.run_incidents()?;
            self.calm_down()?;
        }
        self.pump(Instant::FAR_FUTURE, |run| run.load.is_idle())?;
        self.become_whole()?;
        // Once more from the start, by whoever leads now.
        self.become_whole()?;
        self.load.check_stored(&self.book)?;
        self.become_idle()?;
        let image = self.image();
        replicas::check(&mut self.world, &image, &self.book, self.transactions.ledger())?;
        sends::check(&self.world, self.nodes.len())?;
        self.stop_in_order()?;
        logs::compare(&mut self.world, self.nodes.len())?;
        self.snapshots = logs::compare_snapshots(&mut self.world, self.nodes.len())?;
        Ok(())
    }

    fn image(&self) -> Arc<Image> {
        Arc::clone(&self.image.borrow())
    }

    /// Runs the faults and bursts of the seed's focus.
    fn run_incidents(&mut self) -> Result<(), Violation> {
        self.book.is_calm = false;
        let mut dice = self.random.fork("incidents");
        for _ in 0..incidents::count(self.plan.focus, &mut dice) {
            let before = self.image();
            let script = Script::draw(&self.plan, &before, &self.book, &mut dice);
            for &(after, action) in script.actions() {
                self.set_timer_in(after, Timer::Act(action));
            }
            self.pump(self.world.now() + script.length(), |_| false)?;
            if self.plan.focus == Focus::Overload {
                self.pump(Instant::FAR_FUTURE, |run| run.load.is_idle())?;
                overload::check_metadata(&before, &self.image())?;
            }
        }
        Ok(())
    }

    /// Runs the transactional workload through the faults, and audits the result.
    fn run_transactions(&mut self) -> Result<(), Violation> {
        self.transactions.create_topics(&self.plan);
        self.await_transactions("topics are not created", Transactions::is_idle)?;
        self.transactions.start(&self.plan);
        self.run_incidents()?;
        self.calm_down()?;
        self.transactions.enter(Phase::Recovery);
        let first = self.transactions.ledger().begun_count();
        self.await_transactions("no progress", |it| it.ledger().have_all_committed(first))?;
        self.transactions.enter(Phase::Shutdown);
        self.await_transactions("a transaction cannot end", Transactions::is_idle)?;
        self.transactions.audit(&self.plan);
        self.await_transactions("hanging transaction", Transactions::is_idle)?;
        self.transactions.ledger().check()
    }

    fn await_transactions(
        &mut self,
        failure: &str,
        is_done: impl Fn(&Transactions) -> bool,
    ) -> Result<(), Violation> {
        let until = self.world.now() + STAGE_TIMEOUT;
        let is_done = self.pump(until, |run| is_done(&run.transactions))?;
        ensure(is_done, || format!("{failure}: {}", self.transactions.describe_clients()))
    }

    /// Runs the group workload through the faults, and audits the result.
    fn run_groups(&mut self) -> Result<(), Violation> {
        self.groups.create_topics(&self.plan);
        self.await_groups(|it, _| ensure(it.is_idle(), || "topics are not created".to_owned()))?;
        self.groups.start(&self.plan);
        self.run_incidents()?;
        self.calm_down()?;
        self.groups.enter(Phase::Recovery);
        let since = self.world.now();
        self.await_groups(|it, image| it.ledger().ownership.check_converged(image, since))?;
        self.await_groups(|it, _| ensure(it.ledger().is_produced, || "no progress".to_owned()))?;
        self.await_groups(|it, _| it.ledger().deliveries.check_finished())?;
        self.groups.audit();
        self.await_groups(|it, _| ensure(it.ledger().is_audited, || "lasting lag".to_owned()))?;
        if self.plan.groups.has_dead_letters {
            self.await_groups(|it, _| it.ledger().deliveries.check_dead_letters())?;
        }
        self.groups.enter(Phase::Shutdown);
        self.await_groups(|it, _| ensure(it.is_idle(), || "a member cannot leave".to_owned()))
    }

    /// Waits until `check` passes.
    fn await_groups(
        &mut self,
        check: impl Fn(&Groups, &Image) -> Result<(), Violation>,
    ) -> Result<(), Violation> {
        let until = self.world.now() + STAGE_TIMEOUT;
        while let Err(violation) = check(&self.groups, &self.image()) {
            ensure(self.world.now() < until, || {
                format!("{violation}; clients: {}", self.groups.describe_clients())
            })?;
            self.pump(self.world.now() + TICK * 10, |_| false)?;
        }
        Ok(())
    }

    fn act(&mut self, action: Action) {
        let now = self.world.now();
        match action {
            Action::Crash { node, after_effects, crash, down } => {
                self.downtimes[node] = down;
                self.world.crash_after_effects(node, after_effects, crash);
            }
            Action::Cut(node, how_long) => {
                self.load.deadlines.unreachable(node, now + how_long);
                self.world.cut(node, how_long);
            }
            Action::Reject(node, how_long) => {
                for other in (0..self.nodes.len()).filter(|other| *other != node) {
                    self.world.reject(node, other, how_long);
                    self.world.reject(other, node, how_long);
                }
            }
            Action::Pause(node, how_long) => {
                self.load.deadlines.unreachable(node, now + how_long);
                self.world.pause(node, how_long);
            }
            Action::Clock(node, skew_ms) => self.world.set_wall_clock(node, skew_ms),
            Action::DelayRoute(route, how_long) => self.world.delay_route(route, how_long),
            Action::DelayConnection(how_long) => self.world.delay_connection(how_long),
            Action::Burst(burst) => {
                let image = self.image();
                self.load.start(&mut self.world, &image, &self.book, burst);
            }
        }
    }

    fn set_timer_in(&mut self, pause: Duration, timer: Timer) {
        self.world.wake_at(self.world.now() + pause, self.timers.len() as u64);
        self.timers.push(timer);
    }

    /// Lets time pass until `enough` says so or it is `until`. True if it was enough.
    fn pump(&mut self, until: Instant, enough: impl Fn(&Self) -> bool) -> Result<bool, Violation> {
        while !enough(self) {
            let Some(event) = self.world.next_event(until) else { return Ok(false) };
            self.handle(event)?;
        }
        Ok(true)
    }

    fn handle(&mut self, event: WorldEvent) -> Result<(), Violation> {
        let owner = |workers: &mut [Worker], socket| {
            workers.iter().position(|worker| worker.caller.owns(socket))
        };
        let image = self.image();
        if self.load.handle(&mut self.world, &mut self.book, &event)?
            || self.transactions.handle(&mut self.world, &image, &event)?
            || self.groups.handle(&mut self.world, &image, &event)?
        {
            return Ok(());
        }
        match event {
            WorldEvent::Connected(socket) => {
                if let Some(worker) = owner(&mut self.workers, socket) {
                    self.workers[worker].caller.connected();
                }
            }
            WorldEvent::Received(socket, bytes) => {
                if let Some(worker) = owner(&mut self.workers, socket)
                    && let Some(answer) = self.workers[worker].caller.received(&bytes)
                {
                    let worker = &mut self.workers[worker];
                    if let Some(node) = worker.caller.is_with() {
                        self.load.deadlines.serving(node, self.world.now());
                    }
                    worker.answered(&answer, &mut self.book)?;
                    if worker.is_behind && self.book.is_calm {
                        worker.go_on(&mut self.world, &mut self.book, &mut self.random);
                    }
                }
            }
            WorldEvent::Closed(socket, _) => {
                if let Some(worker) = owner(&mut self.workers, socket) {
                    self.workers[worker].caller.closed();
                    self.workers[worker].disconnected();
                }
            }
            WorldEvent::Timer(timer) => self.timer(self.timers[timer as usize])?,
            WorldEvent::Exited(node, exit) => self.exited(node, &exit)?,
        }
        Ok(())
    }

    fn timer(&mut self, timer: Timer) -> Result<(), Violation> {
        match timer {
            Timer::Work(worker) => {
                let Some(state) = self.workers.get_mut(worker) else { return Ok(()) };
                state.go_on(&mut self.world, &mut self.book, &mut self.random);
                // With any other focus, the bursts are the load and the workers are background.
                let slowdown = if self.plan.focus == Focus::Faults { 1 } else { 5 };
                let pace = Duration::from_micros(100 + self.random.below(PACE_US_MAX * slowdown));
                self.set_timer_in(pace, Timer::Work(worker));
                Ok(())
            }
            Timer::Act(action) => {
                self.act(action);
                Ok(())
            }
            Timer::Tick => {
                self.set_timer_in(TICK, Timer::Tick);
                let events = self.world.trace().count();
                ensure(events < EVENTS_MAX, || format!("busy loop: no end after {events} events"))?;
                let image = self.image();
                self.transactions.tick(&mut self.world, &image)?;
                self.groups.tick(&mut self.world, &image)?;
                self.quiet.observe(self.world.now(), image)?;
                self.load.tick(&mut self.world)
            }
            // One that was to start is not needed any more at the end.
            Timer::Start(_) if self.is_ending => Ok(()),
            Timer::Start(node) => self.start_if_down(node),
        }
    }

    fn start_if_down(&mut self, node: usize) -> Result<(), Violation> {
        if self.world.is_running(node) {
            return Ok(());
        }
        let at = self.world.now().as_nanos().to_string();
        let mut random = self.random.fork(&format!("start {node}")).fork(&at);
        let seats = self.nodes[node].seats(self.world.disk(node), &mut random);
        let seats =
            seats.map_err(|sentence| Violation(format!("n{node} does not start: {sentence}")));
        self.world.start(node, seats?);
        Ok(())
    }

    fn exited(&mut self, node: usize, exit: &Exit) -> Result<(), Violation> {
        match exit {
            Exit::Crashed(Crash::Process) => self.crashes += 1,
            Exit::Crashed(Crash::Machine) => self.power_losses += 1,
            Exit::Failed(sentence) => {
                return Err(Violation(format!("n{node} gave up: {sentence}")));
            }
            Exit::Stopped => return Ok(()),
        }
        self.load.deadlines.down(node);
        self.set_timer_in(self.downtimes[node], Timer::Start(node));
        Ok(())
    }

    /// Ends all faults.
    fn calm_down(&mut self) -> Result<(), Violation> {
        self.world.note(format_args!("faults are over"), &[]);
        self.world.set_faults(FaultPlan::calm());
        self.book.is_calm = true;
        for node in 0..self.nodes.len() {
            self.world.crash_after_effects(node, u64::MAX, Crash::Process);
            self.start_if_down(node)?;
        }
        Ok(())
    }

    /// Waits until every worker has achieved something from now on.
    fn become_whole(&mut self) -> Result<(), Violation> {
        self.book.is_calm = true;
        self.workers.iter_mut().for_each(Worker::begin_anew);
        // The administrator makes one more topic.
        let plan = self.plan.topics[0];
        self.book.add_topic(plan);
        let until = self.world.now() + CONVERGES_WITHIN;
        let is_whole = |run: &Self| run.workers.iter().all(|worker| worker.is_content);
        let is_whole = self.pump(until, is_whole)?;
        let discontent = self.workers.iter().find(|worker| !worker.is_content);
        ensure(is_whole, || {
            format!("faults are over, and the cluster is not whole: {discontent:?}")
        })
    }

    /// Disconnects the last clients and waits for the cluster to come to rest.
    fn become_idle(&mut self) -> Result<(), Violation> {
        for mut worker in self.workers.drain(..) {
            worker.caller.hang_up(&mut self.world);
        }
        let mut resources = Resources::new(&self.world, self.nodes.len());
        while !resources.have_returned(&self.world)? {
            self.pump(self.world.now() + TICK, |_| false)?;
        }
        let until = self.world.now() + CONVERGES_WITHIN;
        self.pump(until, |run| run.quiet.is_quiet(run.world.now()))?;
        self.quiet.check(self.world.now())
    }

    /// Stops the brokers, then the controllers, which brokers need to leave.
    fn stop_in_order(&mut self) -> Result<(), Violation> {
        self.is_ending = true;
        let (controllers, brokers): (Vec<usize>, Vec<usize>) =
            (0..self.nodes.len()).partition(|node| self.plan.members[*node].is_controller);
        for nodes in [brokers, controllers] {
            nodes.iter().for_each(|&node| self.world.stop(node));
            let until = self.world.now() + STOPS_WITHIN;
            let are_gone = |run: &Self| nodes.iter().all(|&node| !run.world.is_running(node));
            let are_gone = self.pump(until, are_gone)?;
            ensure(are_gone, || format!("one of the nodes {nodes:?} does not stop"))?;
        }
        Ok(())
    }
}
