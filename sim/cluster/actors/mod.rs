//! Runs the clients of a workload. Each is an [`Actor`], and all report to one ledger.

mod actor;
mod admin;
mod client;

use std::sync::Arc;

use base::{Instant, Random};
use fakeworld::{World, WorldEvent};
use metadata::Image;
use node::Message;

pub(crate) use self::actor::{
    Actor, Call, Context, LateCall, Next, Outcome, Partition, Phase, Progress, Target, leader,
    only, partition_of, retry,
};
pub(crate) use self::admin::{OFFSETS_TOPIC, STATE_TOPIC, Setup, Workload, move_leader};
use self::client::Client;
use crate::history::Violation;
use crate::lie::Lie;

#[derive(Debug)]
pub(crate) struct Clients<L> {
    clients: Vec<Client<L>>,
    pub(super) ledger: L,
    phase: Phase,
    pub(super) random: Random,
    lie: Option<Lie>,
}

impl<L> Clients<L> {
    /// A workload without clients.
    pub(crate) fn new(ledger: L, random: Random, lie: Option<Lie>) -> Self {
        Self { clients: Vec::new(), ledger, phase: Phase::Faults, random, lie }
    }

    pub(crate) fn ledger(&self) -> &L {
        &self.ledger
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.clients.is_empty()
    }

    pub(crate) fn describe_clients(&self) -> String {
        format!("{:?}", self.clients)
    }

    pub(crate) fn enter(&mut self, phase: Phase) {
        self.phase = phase;
    }

    /// Returns whether the event belongs to one of these clients.
    pub(crate) fn handle(
        &mut self,
        world: &mut World<Message>,
        image: &Arc<Image>,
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
        image: &Arc<Image>,
    ) -> Result<(), Violation> {
        self.step(world, image, None)
    }

    fn step(
        &mut self,
        world: &mut World<Message>,
        image: &Arc<Image>,
        event: Option<(usize, &WorldEvent)>,
    ) -> Result<(), Violation> {
        let (now, mut spawned) = (world.now(), Vec::new());
        let mut cx = Context {
            now,
            phase: self.phase,
            image,
            exchange: None,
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

    pub(super) fn spawn(&mut self, actor: impl Actor<L> + 'static) {
        self.clients.push(Client::new(Box::new(actor), Instant::ZERO));
    }
}
