//! Executes steps on a cluster.

use std::cell::RefCell;
use std::path::Path;
use std::rc::Rc;

use base::{Duration, Instant, Random};
use fakeworld::{Crash, Delay, Exit, FaultPlan, Trouble, WorldEvent};

use super::DIRECTORIES;
use super::admin::{AdminClient, CoordinatorLookup};
use super::coverage::Event;
use super::inspector::Inspector;
use super::ledger::{Depth, Ledger, Work, nodes};
use super::model::{BatchId, wall_ms};
use super::observer::Observer;
use super::producer::Producer;
use super::script::{Admin, BROKERS, Batch, ProducerKind, Settings, Setup, Step, TOPICS, settings};
use crate::cluster::ClusterRun;
use crate::cluster::actors::{Clients, Phase, STATE_TOPIC};
use crate::cluster::plan::{Plan, WORKLOAD_PARTITIONS};
use crate::history::{Violation, ensure};
use crate::simulation::{Options, Report, guarded};

/// How often idle clients look for work.
const TICK: Duration = Duration::from_millis(4);
/// How long the cluster may take for something that must happen.
pub(super) const DEADLINE: Duration = Duration::from_secs(20);
/// How long a seed waits for a step, which its other faults may prevent.
const PATIENCE: Duration = Duration::from_millis(1_500);
/// How long a broker stays down after an aimed crash.
const RESTART_DELAY: Duration = Duration::from_millis(40);
/// Events after which a run counts as a busy loop.
const EVENTS_MAX: u64 = 5_000_000;
/// A producer with this many queued batches takes no more.
const QUEUE_MAX: usize = 64;

#[derive(Clone, Copy, Debug, Default)]
struct Broker {
    /// Whether a step has ended its process, so that only a step starts it again.
    stays_down: bool,
    restart_at: Option<Instant>,
    is_full: bool,
}

#[derive(Debug)]
pub(super) struct StorageRun {
    pub(super) cluster: ClusterRun,
    pub(super) clients: Clients<Ledger>,
    pub(super) setup: Setup,
    observer: Rc<RefCell<Observer>>,
    brokers: [Broker; BROKERS],
    next_tick: Instant,
    batches: u32,
}

impl StorageRun {
    pub(super) fn new(
        mut setup: Setup,
        data_shards: [u16; BROKERS],
        faults: FaultPlan,
        options: Options,
    ) -> Self {
        let random = Random::new(options.seed);
        let plan = Plan::for_storage(&random, &data_shards, faults, broker_settings(&setup));
        let mut cluster = ClusterRun::new(plan, &random, options);
        cluster.start_nodes();
        let observer = Observer::install(&mut cluster.world);
        // The checks of progress have a producer of their own for each topic.
        setup.producers.extend((0..TOPICS.len()).map(|topic| (topic, ProducerKind::Plain)));
        let mut clients = Clients::new(Ledger::default(), random.fork("storage"), options.lie);
        for (index, &(topic, kind)) in setup.producers.iter().enumerate() {
            clients.ledger.work.push(Default::default());
            clients.spawn(Producer::new(index, topic, kind, setup.pacing_percent));
        }
        (0..BROKERS).for_each(|node| clients.spawn(Inspector::new(node)));
        let brokers = Default::default();
        Self { cluster, clients, setup, observer, brokers, next_tick: Instant::ZERO, batches: 0 }
    }

    /// Starts the cluster, runs `body`, and then the final checks.
    pub(super) fn report(
        mut self,
        body: impl FnOnce(&mut Self) -> Result<(), Violation>,
    ) -> Report {
        let outcome = guarded(|| {
            self.await_cluster()?;
            body(&mut self)?;
            // The final checks cause events on every partition, which would prove nothing.
            let Ledger { topics, counts, .. } = &mut self.clients.ledger;
            topics.iter().for_each(|topic| counts.event_pairs.add_partition(&topic.events));
            self.check_progress()?;
            self.clients.enter(Phase::Shutdown);
            self.expect("a client does not exit", |run| run.clients.is_idle())?;
            self.cluster.stop_in_order().map(|()| self.ledger().counts)
        });
        let trace = self.cluster.world.trace();
        Report { outcome, hash: trace.hash(), lines: trace.lines().map(str::to_owned).collect() }
    }

    pub(super) fn ledger(&self) -> &Ledger {
        self.clients.ledger()
    }

    pub(super) fn now(&self) -> Instant {
        self.cluster.world.now()
    }

    /// With `is_strict`, a step that waits in vain is a violation.
    pub(super) fn execute(&mut self, step: Step, is_strict: bool) -> Result<(), Violation> {
        self.cluster.world.note(format_args!("step {step:?}"), &[]);
        let patience = if is_strict { DEADLINE } else { PATIENCE };
        let is_done = match &step {
            Step::Admin(topic, request) => self.administer(*topic, request.clone(), patience)?,
            Step::Flush => self.wait(patience, Self::is_flushed)?,
            Step::Sleep(ms) => !self.wait(Duration::from_millis(*ms), |_| false)?,
            Step::AwaitIsr(topic, expected) => self.wait(patience, |run| {
                let isr =
                    run.ledger().partition(*topic).map(|it| nodes(&it.isr)).unwrap_or_default();
                isr.len() == expected.len() && isr.iter().all(|node| expected.contains(node))
            })?,
            Step::AwaitCrashes => {
                self.wait(patience, |run| run.observer.borrow().aims.iter().all(Option::is_none))?
            }
            &Step::Stop(node) => {
                self.brokers[node].stays_down = true;
                self.cluster.world.stop(node);
                self.wait(patience, |run| !run.cluster.world.is_running(node))?
            }
            &Step::Crash(node, crash) => {
                self.brokers[node].stays_down = true;
                if self.cluster.world.is_running(node) {
                    self.cluster.world.crash(node, crash);
                }
                !self.wait(Duration::ZERO, |_| false)?
            }
            Step::Start(node) => self.start(*node).map(|()| true)?,
            Step::ExpectRemoved(topic) => self.expect_removed(*topic).map(|()| true)?,
            Step::Heal => self.heal().map(|()| true)?,
            Step::ExpectWritable(topic) => self.expect_writable(*topic).map(|()| true)?,
            _ => {
                self.apply(&step);
                true
            }
        };
        ensure(is_done || !is_strict, || {
            format!("no progress: {step:?}; clients: {}", self.clients.describe_clients())
        })
    }

    /// The steps that take no time.
    fn apply(&mut self, step: &Step) {
        let (world, ledger) = (&mut self.cluster.world, &mut self.clients.ledger);
        match *step {
            Step::Produce(producer, ref batches) => {
                batches.iter().for_each(|batch| self.produce(producer, *batch));
            }
            Step::Commit(producer) => {
                ledger.work[producer].push_back(Work::End { is_commit: true })
            }
            Step::Abort(producer) => {
                ledger.work[producer].push_back(Work::End { is_commit: false })
            }
            Step::RestartProducer(producer) => ledger.work[producer].push_back(Work::Restart),
            Step::Aim(node, aim) => self.observer.borrow_mut().aims[node] = Some(aim),
            Step::Pause(node, ms) => world.pause(node, Duration::from_millis(ms)),
            Step::Fill(node, room_bytes) => {
                let used_bytes = world.disk(node).used_bytes();
                world.disk(node).set_capacity_bytes(used_bytes + room_bytes);
                self.brokers[node].is_full = true;
                ledger.on_broker_event(node, Event::FullDisk);
            }
            Step::FillSecondDirectory(node) => {
                world.set_trouble(node, Path::new(DIRECTORIES[1]), Some(Trouble::Full));
                self.brokers[node].is_full = true;
            }
            Step::SlowSyncs(node, ms) => {
                let trouble = Trouble::SlowSyncs(Delay::us(200, ms * 1_000));
                DIRECTORIES
                    .iter()
                    .for_each(|it| world.set_trouble(node, Path::new(it), Some(trouble)));
            }
            Step::RepairDisk(node) => {
                world.disk(node).set_capacity_bytes(u64::MAX);
                DIRECTORIES.iter().for_each(|it| world.set_trouble(node, Path::new(it), None));
                self.brokers[node].is_full = false;
            }
            _ => unreachable!("{step:?} waits"),
        }
    }

    pub(super) fn produce(&mut self, producer: usize, batch: Batch) {
        self.batches += 1;
        let id = BatchId { producer: producer as u8, number: self.batches };
        let work = Work::Batch { id, batch, timestamp: wall_ms(self.now()), sequence: None };
        let queue = &mut self.clients.ledger.work[producer];
        if queue.len() < QUEUE_MAX {
            queue.push_back(work);
        }
    }

    pub(super) fn is_flushed(&self) -> bool {
        self.ledger().work.iter().all(|queue| queue.is_empty())
    }

    pub(super) fn is_full(&self, node: usize) -> bool {
        self.brokers[node].is_full
    }

    /// Returns whether the request has had its effect.
    fn administer(
        &mut self,
        topic: usize,
        request: Admin,
        patience: Duration,
    ) -> Result<bool, Violation> {
        let failed = self.ledger().admins_failed;
        self.clients.ledger.admins_running += 1;
        self.clients.spawn(AdminClient::new(topic, request, self.now() + patience));
        let has_ended = self.wait(patience, |run| run.ledger().admins_running == 0)?;
        Ok(has_ended && self.ledger().admins_failed == failed)
    }

    fn await_cluster(&mut self) -> Result<(), Violation> {
        self.expect("the brokers do not start", |run| {
            run.ledger().image.alive_brokers().count() == BROKERS
        })?;
        if self.setup.producers.iter().any(|it| matches!(it.1, ProducerKind::Transactional(_))) {
            self.clients.spawn(CoordinatorLookup);
            self.expect("no coordinators", |run| {
                run.ledger().image.topic_id(STATE_TOPIC).is_some()
            })?;
        }
        Ok(())
    }

    pub(super) fn end_faults(&mut self) -> Result<(), Violation> {
        self.observer.borrow_mut().aims = Default::default();
        for node in 0..BROKERS {
            self.apply(&Step::RepairDisk(node));
            self.start(node)?;
        }
        Ok(())
    }

    fn start(&mut self, node: usize) -> Result<(), Violation> {
        self.brokers[node] = Broker { stays_down: false, restart_at: None, ..self.brokers[node] };
        if !self.cluster.world.is_running(node) {
            self.cluster.start_if_down(node)?;
            (0..TOPICS.len())
                .for_each(|it| self.clients.ledger.inspect(node, it, Depth::Everything));
        }
        Ok(())
    }

    pub(super) fn expect(
        &mut self,
        failure: &str,
        is_done: impl Fn(&Self) -> bool,
    ) -> Result<(), Violation> {
        ensure(self.wait(DEADLINE, is_done)?, || {
            let partitions = [0, 1].map(|topic| self.ledger().partition(topic));
            format!("{failure}: {partitions:?}; clients: {}", self.clients.describe_clients())
        })
    }

    /// Runs the cluster until `is_done` holds or the time is up. Returns whether it holds.
    pub(super) fn wait(
        &mut self,
        timeout: Duration,
        is_done: impl Fn(&Self) -> bool,
    ) -> Result<bool, Violation> {
        let until = self.now() + timeout;
        while !is_done(self) {
            let event = self.cluster.world.next_event(self.next_tick.min(until));
            let observations = std::mem::take(&mut self.observer.borrow_mut().observations);
            for observation in observations {
                self.cluster.world.note(format_args!("observed {observation}"), &[]);
                self.clients.ledger.observe(self.cluster.world.now(), observation)?;
            }
            match event {
                Some(event) => self.handle(event)?,
                None if self.now() >= self.next_tick => self.tick()?,
                None => return Ok(is_done(self)),
            }
        }
        Ok(true)
    }

    fn tick(&mut self) -> Result<(), Violation> {
        let (now, events) = (self.now(), self.cluster.world.trace().count());
        ensure(events < EVENTS_MAX, || format!("busy loop: no end after {events} events"))?;
        self.next_tick = now + TICK;
        for node in 0..BROKERS {
            if self.brokers[node].restart_at.is_some_and(|at| at <= now) {
                self.start(node)?;
            }
        }
        let image = self.ledger().image.clone();
        self.clients.tick(&mut self.cluster.world, &image)
    }

    fn handle(&mut self, event: WorldEvent) -> Result<(), Violation> {
        let image = self.ledger().image.clone();
        match event {
            WorldEvent::Exited(node, exit) => self.on_exit(node, exit),
            WorldEvent::Timer(_) => self.cluster.handle(event),
            _ => self.clients.handle(&mut self.cluster.world, &image, &event).map(drop),
        }
    }

    fn on_exit(&mut self, node: usize, exit: Exit) -> Result<(), Violation> {
        let (now, ledger) = (self.now(), &mut self.clients.ledger);
        match exit {
            Exit::Failed(message) => return Err(Violation(format!("n{node} exits: {message}"))),
            Exit::Stopped => {}
            Exit::Crashed(Crash::Process) => {
                ledger.counts.crashes += 1;
                ledger.on_broker_event(node, Event::Kill);
            }
            Exit::Crashed(Crash::Machine) => {
                ledger.counts.power_losses += 1;
                ledger.on_broker_event(node, Event::PowerLoss);
                if !self.setup.is_synced {
                    ledger.on_unsynced_writes_lost(node);
                }
            }
        }
        let broker = &mut self.brokers[node];
        broker.restart_at = (!broker.stays_down).then_some(now + RESTART_DELAY);
        Ok(())
    }
}

/// Timeouts and intervals that fit a run of a few seconds.
fn broker_settings(setup: &Setup) -> Settings {
    let mut defaults = settings(&[
        ("broker.heartbeat.interval.ms", "300"),
        ("broker.session.timeout.ms", "1200"),
        ("controller.quorum.election.timeout.ms", "100"),
        ("replica.lag.time.max.ms", "1000"),
        ("replica.fetch.backoff.ms", "100"),
        ("auto.leader.rebalance.enable", "false"),
        ("log.cleaner.backoff.ms", "100"),
        ("log.cleaner.dedupe.buffer.size", "1100000"),
        ("log.retention.check.interval.ms", "200"),
        ("log.segment.delete.delay.ms", "100"),
        ("transaction.state.log.min.isr", "1"),
    ]);
    defaults.push(("transaction.state.log.num.partitions", WORKLOAD_PARTITIONS.to_string()));
    defaults.extend(setup.is_synced.then(|| ("log.flush.interval.messages", "1".to_owned())));
    defaults.retain(|(name, _)| setup.settings.iter().all(|(other, _)| other != name));
    [defaults, setup.settings.clone()].concat()
}
