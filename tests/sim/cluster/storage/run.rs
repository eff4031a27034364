//! Executes steps on a cluster.

use base::{Duration, Random};
use sim_driver::{Crash, Delay, DirectoryFault, FaultPlan, StoreFaults};

use super::admin::{AdminClient, CoordinatorLookup};
use super::inspector::Inspector;
use super::ledger::{Ledger, Work};
use super::model::{BatchId, wall_ms};
use super::producer::Producer;
use super::script::{
    Admin, BROKERS, Batch, ProducerKind, Settings, Setup, Step, TOPICS, nodes, settings,
};
use super::workload::Storage;
use super::{DIRECTORIES, tiering};
use crate::cluster::actors::{Clients, Phase, STATE_TOPIC};
use crate::cluster::plan::{Plan, WORKLOAD_PARTITIONS};
use crate::coverage::Event;
use crate::fault::Fault;
use crate::history::Counts;
use crate::runner::{Options, Report, Runner};
use crate::violation::{Violation, ensure};

/// How long the cluster may take for something that must happen. A directory that has filled up
/// repeatedly stays out of use for up to 30 s.
pub(super) const DEADLINE: Duration = Duration::from_secs(40);
/// How long a seed waits for a step, which its other faults may prevent.
const STEP_TIMEOUT: Duration = Duration::from_millis(1_500);
/// How long a broker stays down after a triggered crash.
const RESTART_DELAY: Duration = Duration::from_millis(40);
/// Events after which a run counts as a busy loop.
const EVENTS_MAX: u64 = 5_000_000;
/// A producer with this many queued batches takes no more.
const QUEUE_MAX: usize = 64;

pub(super) type StorageRun = Runner<Storage>;

impl StorageRun {
    pub(super) fn of(
        mut setup: Setup,
        data_shards: [u16; BROKERS],
        faults: FaultPlan,
        options: Options,
    ) -> Self {
        let random = Random::new(options.seed);
        let mut plan = Plan::for_storage(&random, &data_shards, faults, broker_settings(&setup));
        if setup.is_journaled {
            plan.limits.tuning = crate::journal::tuning(&random, u32::MAX);
        }
        // The checks of progress have a producer of their own for each topic.
        setup.producers.extend((0..TOPICS.len()).map(|topic| (topic, ProducerKind::Plain)));
        let mut clients = Clients::new(Ledger::default(), random.fork("storage"), options.planted);
        for (index, &(topic, kind)) in setup.producers.iter().enumerate() {
            clients.ledger.work.push(Default::default());
            clients.spawn(Producer::new(index, topic, kind, setup.pacing_percent));
        }
        (0..BROKERS).for_each(|node| clients.spawn(Inspector::new(node)));
        let workload = Storage::new(clients, setup, plan.clone());
        let mut run = Self::new(options, plan.faults.clone(), plan.limits.lane_slots, workload);
        run.restart_after_crash = Some(RESTART_DELAY);
        run.events_max = EVENTS_MAX;
        run.start_nodes(&plan);
        run.workload.start(&mut run.env);
        run
    }

    /// Starts the cluster, runs `body`, and then the final checks.
    pub(super) fn report(self, body: impl FnOnce(&mut Self) -> Result<(), Violation>) -> Report {
        self.run(|run| {
            run.await_cluster()?;
            body(run)?;
            // The final checks cause events on every partition, which would prove nothing.
            let Ledger { topics, counts, .. } = &mut run.workload.clients.ledger;
            topics.iter().for_each(|topic| counts.event_pairs.add_partition(&topic.events));
            run.check_progress()?;
            run.workload.clients.enter(Phase::Shutdown);
            run.expect("a client does not exit", |run| run.workload.clients.is_idle())?;
            run.stop_nodes(&run.workload.plan.clone())?;
            if let Some(backup) = run.workload.backup.take() {
                run.restore_metadata(backup)?;
            }
            let (store, ledger) = (run.env.world.object_store().counts(), run.ledger());
            Ok(Counts { store, excuses: ledger.excuses.counts(), ..ledger.counts })
        })
    }

    pub(super) fn ledger(&self) -> &Ledger {
        self.workload.clients.ledger()
    }

    /// With `is_strict`, a step that times out is a violation.
    pub(super) fn execute(&mut self, step: Step, is_strict: bool) -> Result<(), Violation> {
        self.env.world.note(format_args!("step {step:?}"), &[]);
        let timeout = if is_strict { DEADLINE } else { STEP_TIMEOUT };
        let is_done = match &step {
            Step::Admin(topic, request) => self.administer(*topic, request.clone(), timeout)?,
            Step::Flush => self.run_until(timeout, Self::is_flushed)?,
            Step::Sleep(ms) => !self.run_until(Duration::from_millis(*ms), |_| false)?,
            Step::AwaitIsr(topic, expected) => self.run_until(timeout, |run| {
                let isr =
                    run.ledger().partition(*topic).map(|it| nodes(&it.isr)).unwrap_or_default();
                isr.len() == expected.len() && isr.iter().all(|node| expected.contains(node))
            })?,
            Step::AwaitCrashes => self.run_until(timeout, |run| {
                run.workload.observer.borrow().armed_crashes.iter().all(Option::is_none)
            })?,
            &Step::Stop(node) => {
                self.workload.is_stopping[node] = self.env.world.is_running(node);
                self.begin_stop(node);
                self.run_until(timeout, |run| !run.env.world.is_running(node))?
            }
            &Step::Crash(node, crash) => {
                if self.env.world.is_running(node) {
                    self.crash(node, crash)?;
                }
                true
            }
            Step::Start(node) => self.start(*node).map(|()| true)?,
            Step::ExpectRemoved(topic) => self.expect_removed(*topic).map(|()| true)?,
            Step::ExpectPromptRejection => self.expect_prompt_rejection().map(|()| true)?,
            &Step::ExpectDeduplication(count) => self.expect_deduplication(count).map(|()| true)?,
            Step::BackUpMetadata => self.back_up_metadata().map(|()| true)?,
            Step::Heal => self.heal().map(|()| true)?,
            Step::ExpectWritable(topic) => self.expect_writable(*topic).map(|()| true)?,
            _ => self.apply(&step).map(|()| true)?,
        };
        ensure(is_done || !is_strict, || {
            format!("no progress: {step:?}; clients: {}", self.workload.clients.describe_clients())
        })
    }

    /// The steps that take no time.
    fn apply(&mut self, step: &Step) -> Result<(), Violation> {
        let ledger = &mut self.workload.clients.ledger;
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
            Step::Stall(producer, ms) => {
                ledger.stalls.insert(producer, Duration::from_millis(ms));
            }
            Step::ArmCrash(node, armed) => {
                self.workload.observer.borrow_mut().armed_crashes[node] = Some(armed)
            }
            Step::Pause(node, ms) => self.inject(Fault::Pause(node, Duration::from_millis(ms)))?,
            Step::Fill(node, room_bytes) => {
                ledger.on_broker_event(node, Event::FullDisk);
                self.workload.is_full[node] = true;
                self.inject(Fault::FreeSpace(node, Some(room_bytes)))?;
            }
            Step::FillSecondDirectory(node) => {
                self.workload.is_full[node] = true;
                self.inject(Fault::Directory(node, DIRECTORIES[1], Some(DirectoryFault::Full)))?;
            }
            Step::FailSecondDirectory(node) => {
                self.workload.has_failed[node] = true;
                self.inject(Fault::Directory(node, DIRECTORIES[1], Some(DirectoryFault::Failed)))?;
            }
            Step::SlowSyncs(node, _) if self.workload.has_failed[node] => {}
            Step::SlowSyncs(node, ms) => {
                let directory_fault = Some(DirectoryFault::SlowSyncs(Delay::us(200, ms * 1_000)));
                for directory in DIRECTORIES {
                    self.inject(Fault::Directory(node, directory, directory_fault))?;
                }
            }
            Step::RepairDisk(node) => self.repair_disk(node)?,
            Step::ReplaceDisk(node) => self.replace_disk(node),
            Step::Store(faults) => {
                ledger.causes.on_store_faults(self.env.world.now(), faults);
                self.env.world.set_store_faults(faults);
            }
            _ => unreachable!("{step:?} waits"),
        }
        Ok(())
    }

    fn repair_disk(&mut self, node: usize) -> Result<(), Violation> {
        let has_failed = std::mem::take(&mut self.workload.has_failed[node]);
        if has_failed {
            // The checkers learn of a power loss when it ends a process.
            self.start(node)?;
            self.crash(node, Crash::PowerLoss)?;
        }
        self.workload.is_full[node] = false;
        self.inject(Fault::FreeSpace(node, None))?;
        for directory in DIRECTORIES {
            self.inject(Fault::Directory(node, directory, None))?;
        }
        if has_failed { self.start(node) } else { Ok(()) }
    }

    pub(super) fn produce(&mut self, producer: usize, batch: Batch) {
        self.workload.batches += 1;
        let id = BatchId { producer: producer as u8, number: self.workload.batches };
        let work = Work::Batch { id, batch, timestamp: wall_ms(self.now()), sequence: None };
        let queue = &mut self.workload.clients.ledger.work[producer];
        if queue.len() < QUEUE_MAX {
            queue.push_back(work);
        }
    }

    pub(super) fn is_flushed(&self) -> bool {
        self.ledger().work.iter().all(|queue| queue.is_empty())
    }

    pub(super) fn has_faulty_disk(&self, node: usize) -> bool {
        self.workload.is_full[node] || self.workload.has_failed[node]
    }

    /// Returns whether the request has had its effect.
    fn administer(
        &mut self,
        topic: usize,
        request: Admin,
        timeout: Duration,
    ) -> Result<bool, Violation> {
        let failed = self.ledger().admins_failed;
        self.workload.clients.ledger.admins_running += 1;
        self.workload.clients.spawn(AdminClient::new(topic, request, self.now() + timeout));
        let has_ended = self.run_until(timeout, |run| run.ledger().admins_running == 0)?;
        Ok(has_ended && self.ledger().admins_failed == failed)
    }

    fn await_cluster(&mut self) -> Result<(), Violation> {
        self.expect("the brokers do not start", |run| {
            run.ledger().image.alive_brokers().count() == BROKERS
        })?;
        let mut producers = self.workload.setup.producers.iter();
        if producers.any(|it| matches!(it.1, ProducerKind::Transactional(_))) {
            self.workload.clients.spawn(CoordinatorLookup);
            self.expect("no coordinators", |run| {
                run.ledger().image.topic_id(STATE_TOPIC).is_some()
            })?;
        }
        Ok(())
    }

    pub(super) fn repair_brokers(&mut self) -> Result<(), Violation> {
        self.workload.observer.borrow_mut().armed_crashes = Default::default();
        self.workload.clients.ledger.stalls.clear();
        self.apply(&Step::Store(StoreFaults::NONE))?;
        for node in 0..BROKERS {
            self.apply(&Step::RepairDisk(node))?;
            self.start(node)?;
        }
        // A shutdown can outlast its step.
        for node in 0..BROKERS {
            self.expect("a broker does not stop", |run| !run.workload.is_stopping[node])?;
            self.start(node)?;
        }
        Ok(())
    }

    pub(super) fn expect(
        &mut self,
        failure: &str,
        is_done: impl Fn(&Self) -> bool,
    ) -> Result<(), Violation> {
        ensure(self.run_until(DEADLINE, is_done)?, || {
            let partitions = [0, 1].map(|topic| self.ledger().partition(topic));
            format!(
                "{failure}: {partitions:?}; clients: {}",
                self.workload.clients.describe_clients()
            )
        })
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
    defaults.push(("corelane.log.dir.reserve.bytes", setup.reserve_bytes.to_string()));
    defaults.extend(setup.is_synced.then(|| ("log.flush.interval.messages", "1".to_owned())));
    if setup.is_tiered {
        defaults.extend(settings(tiering::BROKER_SETTINGS));
    }
    defaults.retain(|(name, _)| setup.settings.iter().all(|(other, _)| other != name));
    [defaults, setup.settings.clone()].concat()
}
