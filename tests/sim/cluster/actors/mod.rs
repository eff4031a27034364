//! Runs the clients of a workload. Each is an [`Actor`], and all report to one ledger.

mod actor;
mod admin;
mod driver;

use base::{Instant, Random};
use node::Message;
use sim_driver::ClientSocket;

pub(crate) use self::actor::{
    Actor, Context, LatePipeline, Next, Outcome, Partition, Phase, Pipeline, Progress, Target,
    leader, only, partition_of, retry,
};
pub(crate) use self::admin::{OFFSETS_TOPIC, STATE_TOPIC, Setup, Topics, move_leader};
use self::driver::Driver;
use crate::planted_faults::PlantedFault;
use crate::violation::Violation;
use crate::workload::{Env, Event, SocketEvent, Workload};

#[derive(Debug)]
pub(crate) struct Clients<L> {
    clients: Vec<Driver<L>>,
    pub(super) ledger: L,
    phase: Phase,
    pub(super) random: Random,
    planted: Option<PlantedFault>,
}

impl<L> Clients<L> {
    /// A workload without clients.
    pub(crate) fn new(ledger: L, random: Random, planted: Option<PlantedFault>) -> Self {
        Self { clients: Vec::new(), ledger, phase: Phase::Faults, random, planted }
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

    /// Passes on the event of a client's socket, if there is one, and polls all clients.
    fn step(
        &mut self,
        env: &mut Env<Message>,
        event: Option<(usize, ClientSocket, &SocketEvent)>,
    ) -> Result<(), Violation> {
        let (image, world) = (&env.image(), &mut env.world);
        let (now, mut spawned) = (world.now(), Vec::new());
        let mut cx = Context {
            now,
            phase: self.phase,
            image,
            exchange: None,
            ledger: &mut self.ledger,
            random: &mut self.random,
            planted: self.planted,
            spawned: &mut spawned,
        };
        if let Some((client, socket, event)) = event {
            self.clients[client].on_socket(world, socket, event, &mut cx)?;
        }
        self.clients.iter_mut().for_each(|client| client.poll(world, &mut cx));
        self.clients.retain(|client| !client.has_exited());
        self.clients.extend(spawned.into_iter().map(|(delay, it)| Driver::new(it, now + delay)));
        Ok(())
    }

    pub(super) fn spawn(&mut self, actor: impl Actor<L> + 'static) {
        self.clients.push(Driver::new(Box::new(actor), Instant::ZERO));
    }
}

impl<L> Workload<Message> for Clients<L> {
    fn handle(&mut self, env: &mut Env<Message>, event: &Event) -> Result<(), Violation> {
        match *event {
            Event::Tick => self.step(env, None),
            Event::Socket(socket, ref event) => {
                let owner = self.clients.iter().position(|client| client.owns(socket));
                owner.map_or(Ok(()), |client| self.step(env, Some((client, socket, event))))
            }
            _ => Ok(()),
        }
    }
}
