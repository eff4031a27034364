//! The transactional workload. Sources write transactions to an input topic. One processor per
//! input partition copies it to an output topic and commits its offset in the same transaction.
//! `checkers::transactions` judges what the clients observe.

mod actor;
mod auditor;
mod client;
mod consumer;
mod operator;
mod producer;
mod requests;

use base::{Instant, Random};
use fakeworld::{World, WorldEvent};
use metadata::Image;
use node::Message;

pub(crate) use self::actor::Phase;
use self::actor::{Actor, Context};
use self::auditor::Auditor;
use self::client::Client;
use self::consumer::Consumer;
use self::operator::{Operator, Setup};
use self::producer::Producer;
use crate::cluster::checkers::transactions::{Ledger, OUTPUT};
use crate::cluster::plan::{Plan, TRANSACTION_PARTITIONS};
use crate::history::Violation;
use crate::lie::Lie;

#[derive(Debug)]
pub(crate) struct Transactions {
    clients: Vec<Client>,
    ledger: Ledger,
    phase: Phase,
    random: Random,
    lie: Option<Lie>,
}

impl Transactions {
    /// A workload without clients.
    pub(crate) fn new(random: Random, lie: Option<Lie>) -> Self {
        Self { clients: Vec::new(), ledger: Ledger::default(), phase: Phase::Faults, random, lie }
    }

    pub(crate) fn ledger(&self) -> &Ledger {
        &self.ledger
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.clients.is_empty()
    }

    pub(crate) fn describe_clients(&self) -> String {
        format!("{:?}", self.clients)
    }

    pub(crate) fn create_topics(&mut self, plan: &Plan) {
        self.spawn(Setup::new(plan));
    }

    pub(crate) fn start(&mut self, plan: &Plan) {
        let sources = (0..1 + self.random.below(3)).map(|_| None);
        for input in sources.chain((0..TRANSACTION_PARTITIONS).map(Some)) {
            let producer = Producer::draw(self.ledger.add_application(), input, &mut self.random);
            self.spawn(producer);
        }
        (0..TRANSACTION_PARTITIONS).for_each(|index| self.spawn(Consumer::new((OUTPUT, index))));
        self.spawn(Operator::new(plan.brokers()));
    }

    pub(crate) fn enter(&mut self, phase: Phase) {
        self.phase = phase;
    }

    pub(crate) fn audit(&mut self, plan: &Plan) {
        self.spawn(Auditor::new(plan.brokers()));
    }

    /// Returns whether the event belongs to one of these clients.
    pub(crate) fn handle(
        &mut self,
        world: &mut World<Message>,
        image: &Image,
        event: &WorldEvent,
    ) -> Result<bool, Violation> {
        let (WorldEvent::Connected(socket)
        | WorldEvent::Received(socket, _)
        | WorldEvent::Closed(socket, _)) = event
        else {
            return Ok(false);
        };
        let Some(client) = self.clients.iter().position(|client| client.owns(*socket)) else {
            return Ok(false);
        };
        self.step(world, image, Some((client, event))).map(|()| true)
    }

    pub(crate) fn tick(
        &mut self,
        world: &mut World<Message>,
        image: &Image,
    ) -> Result<(), Violation> {
        self.step(world, image, None)
    }

    fn step(
        &mut self,
        world: &mut World<Message>,
        image: &Image,
        event: Option<(usize, &WorldEvent)>,
    ) -> Result<(), Violation> {
        let (now, mut spawned) = (world.now(), Vec::new());
        let mut cx = Context {
            now,
            phase: self.phase,
            image,
            ledger: &mut self.ledger,
            random: &mut self.random,
            lie: self.lie,
            spawned: &mut spawned,
        };
        if let Some((client, event)) = event {
            self.clients[client].on_event(world, event, &mut cx)?;
        }
        self.clients.iter_mut().for_each(|client| client.poll(world, &mut cx));
        self.clients.retain(|client| !client.has_exited());
        self.clients.extend(spawned.into_iter().map(|(delay, it)| Client::new(it, now + delay)));
        Ok(())
    }

    fn spawn(&mut self, actor: impl Actor + 'static) {
        self.clients.push(Client::new(Box::new(actor), Instant::ZERO));
    }
}
