//! The workload that every cluster has: workers that create, write and read topics, and bursts.

use base::{Duration, Random};
use node::Message;

use crate::client::Disconnect;
use crate::cluster::book::Book;
use crate::cluster::burst::Burst;
use crate::cluster::checkers::quiet::Quiet;
use crate::cluster::load::Load;
use crate::cluster::plan::{Focus, Plan};
use crate::cluster::worker::Worker;
use crate::fault::Fault;
use crate::history::{Counts, Violation};
use crate::workload::{Env, Event, SocketEvent, Timers, Workload};

/// The longest time between two steps of a worker, in microseconds.
const PACE_US_MAX: u64 = 60_000;

#[derive(Debug)]
pub(crate) struct Traffic {
    pub(crate) book: Book,
    pub(crate) load: Load,
    pub(crate) quiet: Quiet,
    workers: Vec<Worker>,
    pace_us_max: u64,
    timers: Timers<Timer>,
}

#[derive(Clone, Copy, Debug)]
enum Timer {
    Step(usize),
    Burst(Burst),
}

impl Traffic {
    pub(crate) fn new(plan: &Plan, random: Random) -> Self {
        let mut book = Book::default();
        let brokers = plan.brokers();
        let mut workers = vec![Worker::administrator(brokers.clone())];
        for &topic in &plan.topics {
            let topic_index = book.add_topic(topic);
            let places = (0..topic.partitions).map(|partition| (topic_index, partition));
            workers.extend(places.map(|place| Worker::user(place, brokers.clone())));
        }
        workers.extend(brokers.into_iter().map(Worker::onlooker));
        // With any other focus, the workers are background.
        let slowdown = if plan.focus == Focus::Faults { 1 } else { 5 };
        Self {
            book,
            load: Load::new(plan, random),
            quiet: Quiet::new(plan.replica_lag_max),
            workers,
            pace_us_max: PACE_US_MAX * slowdown,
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
        self.book.is_calm = true;
        self.workers.iter_mut().for_each(Worker::begin_anew);
        self.book.add_topic(self.book.topics[0].plan);
    }

    /// A worker that has not succeeded since [`Self::reset_progress`].
    pub(crate) fn stalled_worker(&self) -> Option<&Worker> {
        self.workers.iter().find(|worker| !worker.is_content)
    }

    pub(crate) fn counts(&self) -> Counts {
        let Book { requests, acknowledged, read, .. } = self.book;
        Counts { requests, acknowledged, read, ..Counts::default() }
    }

    fn on_timer(&mut self, env: &mut Env<Message>, timer: Timer) {
        match timer {
            Timer::Step(worker) => {
                self.workers[worker].go_on(&mut env.world, &mut self.book, &mut env.random);
                let pace = Duration::from_micros(100 + env.random.below(self.pace_us_max));
                self.timers.set(env, pace, timer);
            }
            Timer::Burst(burst) => {
                let image = env.image();
                self.load.start(&mut env.world, &image, &self.book, burst);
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
        for (asked, response) in worker.client.handle(&mut env.world, event)? {
            if let Some(node) = worker.client.peer() {
                self.load.deadlines.serving(node, env.world.now());
            }
            worker.answered(asked, &response, &mut self.book)?;
            if worker.is_behind && self.book.is_calm {
                worker.go_on(&mut env.world, &mut self.book, &mut env.random);
            }
        }
        Ok(())
    }
}

impl Workload<Message> for Traffic {
    fn handle(&mut self, env: &mut Env<Message>, event: &Event) -> Result<(), Violation> {
        let now = env.world.now();
        match *event {
            Event::Socket(socket, ref event) => {
                match self.workers.iter().position(|worker| worker.client.owns(socket)) {
                    Some(worker) => self.on_worker_socket(env, worker, event)?,
                    None => self.load.handle(&mut env.world, &mut self.book, socket, event)?,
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
            Event::Fault(Fault::Cut(node, duration) | Fault::Pause(node, duration)) => {
                self.load.deadlines.unreachable(node, now + duration);
            }
            Event::Exited(node, _) => self.load.deadlines.down(node),
            Event::Calm => self.book.is_calm = true,
            Event::Fault(_) | Event::Started(_) => {}
        }
        Ok(())
    }
}
