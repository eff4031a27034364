//! The workload that every cluster has: workers that create, write and read topics, and bursts.

use base::{Duration, Instant, Random};
use node::Message;

use crate::client::Disconnect;
use crate::cluster::burst::Burst;
use crate::cluster::checkers::quiet::Quiet;
use crate::cluster::checkers::rejoins::Rejoins;
use crate::cluster::expected_state::ExpectedState;
use crate::cluster::load::Load;
use crate::cluster::plan::{Focus, Plan};
use crate::cluster::worker::Worker;
use crate::fault::Fault;
use crate::history::Counts;
use crate::violation::Violation;
use crate::workload::{Env, Event, SocketEvent, Timers, Workload};

/// The longest time between two steps of a worker, in microseconds.
const PACE_US_MAX: u64 = 60_000;

#[derive(Debug)]
pub(crate) struct Traffic {
    pub(crate) state: ExpectedState,
    pub(crate) load: Load,
    pub(crate) quiet: Quiet,
    pub(crate) rejoins: Rejoins,
    workers: Vec<Worker>,
    pace_us_max: u64,
    /// Whether the workers measure how long writes wait.
    has_probes: bool,
    timers: Timers<Timer>,
}

#[derive(Clone, Copy, Debug)]
enum Timer {
    Step(usize),
    Burst(Burst),
}

impl Traffic {
    pub(crate) fn new(plan: &Plan, random: Random) -> Self {
        let mut state = ExpectedState::default();
        let brokers = plan.brokers();
        let mut workers = vec![Worker::administrator(brokers.clone())];
        for &topic in &plan.topics {
            let topic_index = state.add_topic(topic);
            let tps = (0..topic.partitions).map(|partition| (topic_index, partition));
            workers.extend(tps.map(|tp| Worker::producer_consumer(tp, brokers.clone())));
        }
        workers.extend(brokers.into_iter().map(Worker::metadata_poller));
        // With any other focus, the workers are background.
        let slowdown = if plan.focus == Focus::Faults { 1 } else { 5 };
        Self {
            state,
            load: Load::new(plan, random),
            quiet: Quiet::new(plan.replica_lag_max),
            rejoins: Rejoins::new(),
            workers,
            pace_us_max: PACE_US_MAX * slowdown,
            has_probes: plan.has_zones(),
            timers: Timers::default(),
        }
    }

    pub(crate) fn start_workers(&mut self, env: &mut Env<Message>) {
        for worker in 0..self.workers.len() {
            self.timers.set(env, Duration::from_millis(1), Timer::Step(worker));
        }
    }

    pub(crate) fn stop_workers(&mut self, env: &mut Env<Message>) {
        self.timers.cancel(|timer| matches!(timer, Timer::Step(_)));
        for mut worker in self.workers.drain(..) {
            worker.client.disconnect(&mut env.world, Disconnect::Close);
        }
    }

    pub(crate) fn schedule(&mut self, env: &mut Env<Message>, delay: Duration, burst: Burst) {
        self.timers.set(env, delay, Timer::Burst(burst));
    }

    /// Every worker has to succeed again, and the administrator gets another topic to create.
    pub(crate) fn reset_progress(&mut self) {
        self.state.faults_ended = true;
        self.workers.iter_mut().for_each(Worker::reset_progress);
        self.state.add_topic(self.state.topics[0].plan);
    }

    /// A worker that has not succeeded since [`Self::reset_progress`].
    pub(crate) fn stalled_worker(&self) -> Option<&Worker> {
        self.workers.iter().find(|worker| !worker.has_succeeded)
    }

    /// The worker whose write has waited longest, and since when.
    pub(crate) fn oldest_write(&self) -> Option<(Instant, &Worker)> {
        self.workers.iter().filter_map(|it| Some((it.writing_since?, it))).min_by_key(|it| it.0)
    }

    pub(crate) fn counts(&self) -> Counts {
        let ExpectedState { requests, acknowledged, read, .. } = self.state;
        Counts { requests, acknowledged, read, ..Counts::default() }
    }

    fn on_timer(&mut self, env: &mut Env<Message>, timer: Timer) {
        match timer {
            Timer::Step(worker) => {
                let (worker, image) = (&mut self.workers[worker], env.image());
                if self.has_probes {
                    worker.follow(&mut env.world, &self.state, &image);
                }
                let is_retrying = self.has_probes && worker.writing_since.is_some();
                worker.poll(&mut env.world, &mut self.state, &mut env.random);
                let pace_us_max = if is_retrying { PACE_US_MAX } else { self.pace_us_max };
                let pace = Duration::from_micros(100 + env.random.below(pace_us_max));
                self.timers.set(env, pace, timer);
            }
            Timer::Burst(burst) => {
                let image = env.image();
                self.load.start(&mut env.world, &image, &self.state, burst);
            }
        }
    }

    fn on_worker_socket(
        &mut self,
        env: &mut Env<Message>,
        worker: usize,
        event: &SocketEvent,
    ) -> Result<(), Violation> {
        let worker = &mut self.workers[worker];
        if matches!(event, SocketEvent::Closed(_)) {
            worker.forget_leader();
        }
        for (pending, response) in worker.client.handle(&mut env.world, event)? {
            if let Some(node) = worker.client.peer() {
                self.load.deadlines.serving(node, env.world.now());
            }
            worker.on_response(pending, &response, &mut self.state)?;
            if worker.is_behind && self.state.faults_ended {
                worker.poll(&mut env.world, &mut self.state, &mut env.random);
            }
        }
        Ok(())
    }
}

impl Workload<Message> for Traffic {
    fn handle(&mut self, env: &mut Env<Message>, event: &Event) -> Result<(), Violation> {
        let now = env.world.now();
        self.rejoins.observe(now, event)?;
        match *event {
            Event::Socket(socket, ref event) => {
                match self.workers.iter().position(|worker| worker.client.owns(socket)) {
                    Some(worker) => self.on_worker_socket(env, worker, event)?,
                    None => self.load.handle(&mut env.world, &mut self.state, socket, event)?,
                }
            }
            Event::Timer(id) => {
                if let Some(timer) = self.timers.take(id) {
                    self.on_timer(env, timer);
                }
            }
            Event::Tick => {
                self.quiet.observe(now, env.image())?;
                self.load.tick(&mut env.world)?;
            }
            Event::Fault(Fault::Isolate(node, duration) | Fault::Pause(node, duration)) => {
                self.load.deadlines.unreachable(node, now + duration);
            }
            Event::Exited(node, _) => self.load.deadlines.down(node),
            Event::FaultsEnded => self.state.faults_ended = true,
            Event::Fault(_) | Event::Started(_) => {}
        }
        Ok(())
    }
}
