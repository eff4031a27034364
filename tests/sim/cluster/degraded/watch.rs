//! Lets time pass, and checks the waits of writes, the demotions and the ISRs meanwhile.

use base::{Duration, Random};
use metadata::{Image, Partition};
use node::Message;
use sim_driver::World;

use super::operator::Operator;
use crate::cluster::burst::{Burst, Mix};
use crate::cluster::plan::Plan;
use crate::cluster::stages::ClusterRun;
use crate::runner::TICK;
use crate::violation::{Violation, ensure};

const EVENT_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) struct Watch<'a> {
    pub(super) run: &'a mut ClusterRun<Operator>,
    pub(super) plan: &'a Plan,
    pub(super) rng: Random,
    /// The nodes that may be found unhealthy.
    pub(super) sick: Vec<usize>,
    /// Whether any other may be named, though not demoted.
    pub(super) allows_reports: bool,
}

impl<'a> Watch<'a> {
    pub(super) fn new(run: &'a mut ClusterRun<Operator>, plan: &'a Plan, rng: Random) -> Self {
        Self { run, plan, rng, sick: Vec::new(), allows_reports: false }
    }

    /// The topics are created once all brokers run, so that each partition spans the zones.
    pub(super) fn start(&mut self, set_up: impl FnOnce(&mut Watch<'_>)) -> Result<(), Violation> {
        self.run.start_nodes(self.plan);
        set_up(self);
        let brokers = self.plan.brokers().len();
        self.until(Duration::MAX, |run| run.env.image().alive_brokers().count() == brokers)?;
        self.run.workload.1.start_workers(&mut self.run.env);
        self.run.await_progress()?;
        self.run.workload.1.state.faults_ended = false;
        Ok(())
    }

    pub(super) fn world(&mut self) -> &mut World<Message> {
        &mut self.run.env.world
    }

    /// Starts clients of one partition after some seconds.
    pub(super) fn burst(&mut self, second: u64, (mix, partition): (Mix, usize), clients: usize) {
        let (requests, depth) = if mix.is_data() { (20, 5) } else { (2, 1) };
        let burst = Burst {
            mix,
            tp: (0, partition),
            node: None,
            clients: clients as u64,
            requests,
            depth,
            misbehaving_percent: 0,
            produce_timeout: Duration::from_secs(30),
        };
        self.run.workload.1.schedule(&mut self.run.env, Duration::from_secs(second), burst);
    }

    /// No write may wait for longer than `bound` during this time.
    pub(super) fn pass(&mut self, time: Duration, bound: Duration) -> Result<(), Violation> {
        let end = self.run.now() + time;
        self.until(bound, |run| run.now() >= end)
    }

    pub(super) fn until(
        &mut self,
        bound: Duration,
        is_done: impl Fn(&ClusterRun<Operator>) -> bool,
    ) -> Result<(), Violation> {
        let start = self.run.now();
        while !is_done(self.run) {
            self.run.run_for(TICK)?;
            let (now, image) = (self.run.now(), self.run.env.image());
            ensure(now.since(start) < EVENT_TIMEOUT, || "the script makes no progress".to_owned())?;
            if let Some((since, worker)) = self.run.workload.1.oldest_write() {
                ensure(now.since(since) <= bound, || {
                    let (sick, all) = (&self.sick, Vec::from_iter(image.demotions()));
                    format!("a write waits for over {bound:?}: n{sick:?}, {all:?}, {worker:?}")
                })?;
            }
            for it in image.demotions() {
                let is_sick = self.sick.contains(&(it.broker.0 as usize - 1));
                let is_allowed = is_sick || self.allows_reports && !it.is_enforced();
                ensure(is_allowed, || format!("false finding: {it}"))?;
            }
            let short = partitions(&image).find(|it| it.isr.len() < 2);
            ensure(short.is_none(), || format!("below the minimum ISR: {short:?}"))?;
        }
        Ok(())
    }
}

pub(super) fn partitions(image: &Image) -> impl Iterator<Item = &Partition> {
    image.topics().values().flat_map(|topic| topic.partitions.values().map(|it| &**it))
}
