//! Passes the runner's events and the observations of the disks to the clients and their ledger.

use std::cell::RefCell;
use std::path::PathBuf;
use std::rc::Rc;

use base::Duration;
use node::Message;
use sim_driver::Crash;

use super::bucket::Bucket;
use super::durability;
use super::false_alarms::FalseAlarms;
use super::ledger::{Depth, Ledger};
use super::model::identity;
use super::observer::Observer;
use super::script::{BROKERS, Setup, TOPICS};
use crate::cluster::actors::Clients;
use crate::cluster::plan::Plan;
use crate::coverage;
use crate::violation::Violation;
use crate::workload::{Env, Event, Timers, Workload};

/// How often idle clients look for work. The runner's ticks are too far apart.
const POLL_INTERVAL: Duration = Duration::from_millis(4);

/// The files of each node's metadata log.
pub(super) type Backup = Vec<Vec<(PathBuf, Vec<u8>)>>;

#[derive(Debug)]
pub(super) struct Storage {
    pub(super) clients: Clients<Ledger>,
    pub(super) setup: Setup,
    pub(super) plan: Plan,
    pub(super) observer: Rc<RefCell<Observer>>,
    /// Whether a step has filled a broker's disk.
    pub(super) is_full: [bool; BROKERS],
    /// Whether the running process has been asked to shut down.
    pub(super) is_stopping: [bool; BROKERS],
    /// Whether a broker's second log directory has failed.
    pub(super) has_failed: [bool; BROKERS],
    /// How many batches were queued.
    pub(super) batches: u32,
    /// The metadata that the end of the run restores.
    pub(super) backup: Option<Backup>,
    pub(super) false_alarms: FalseAlarms,
    bucket: Bucket,
    polls: Timers<()>,
}

impl Storage {
    pub(super) fn new(clients: Clients<Ledger>, setup: Setup, plan: Plan) -> Self {
        let (observer, polls) = Default::default();
        Self {
            clients,
            setup,
            plan,
            observer,
            is_full: [false; BROKERS],
            is_stopping: [false; BROKERS],
            has_failed: [false; BROKERS],
            batches: 0,
            backup: None,
            false_alarms: FalseAlarms::watch(),
            bucket: Bucket::default(),
            polls,
        }
    }

    /// The nodes must have been added.
    pub(super) fn start(&mut self, env: &mut Env<Message>) {
        Observer::install(&self.observer, env);
        self.polls.set(env, Duration::ZERO, ());
    }
}

impl Workload<Message> for Storage {
    fn handle(&mut self, env: &mut Env<Message>, event: &Event) -> Result<(), Violation> {
        let (ledger, now) = (&mut self.clients.ledger, env.world.now());
        for observation in std::mem::take(&mut self.observer.borrow_mut().observations) {
            env.world.note(format_args!("observed {observation}"), &[]);
            ledger.observe(now, observation)?;
        }
        self.bucket.check(env.world.object_store(), ledger, now)?;
        if let Event::Exited(node @ ..BROKERS, _) = *event {
            self.is_stopping[node] = false;
            self.observer.borrow_mut().replays[node].on_exited();
        }
        match *event {
            Event::Socket(..) => self.clients.handle(env, event)?,
            Event::Timer(id) if self.polls.take(id).is_some() => {
                self.polls.set(env, POLL_INTERVAL, ());
                self.clients.handle(env, &Event::Tick)?;
            }
            Event::Started(node) if node < BROKERS => {
                ledger.causes.on_started(now, node);
                for topic in 0..TOPICS.len() {
                    let active = durability::active_batches(&env.world, node, topic);
                    let has_snapshot = durability::has_active_snapshot(&env.world, node, topic);
                    ledger.on_reload(now, (node, topic), &active, has_snapshot);
                    ledger.inspect(node, topic, Depth::Everything);
                }
            }
            Event::Tick => self.false_alarms.check(&env.world)?,
            Event::Fault(fault) => ledger.causes.on_fault(now, fault),
            Event::Exited(node, Some(Crash::Kill)) => {
                ledger.on_broker_event(node, coverage::Event::Kill);
            }
            Event::Exited(node, Some(Crash::PowerLoss)) => {
                ledger.on_broker_event(node, coverage::Event::PowerLoss);
                if !self.setup.is_synced {
                    ledger.on_writes_lost(node, false);
                }
                for topic in 0..TOPICS.len() {
                    // Recovery may end the log before its last segment.
                    ledger.on_reload(now, (node, topic), &[], false);
                    let start = durability::segment_bases(&env.world, node, topic).min();
                    if let Some(start) = start.filter(|_| !self.setup.is_synced) {
                        ledger.on_first_segment(node, topic, start);
                    }
                    let durable = durability::durable_batches(&env.world, node, topic);
                    ledger.retain_copied(node, topic, |batch| {
                        durable.contains(&identity(&batch.header))
                    });
                }
            }
            _ => {}
        }
        let acknowledged = std::mem::take(&mut self.clients.ledger.newly_acknowledged);
        let mut synced = acknowledged.into_iter().filter(|_| self.setup.is_synced);
        synced.try_for_each(|entry| durability::check(&env.world, &self.clients.ledger, entry))
    }
}
