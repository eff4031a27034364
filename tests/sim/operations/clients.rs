//! The workload of random operations. Each client has its own pipelining depth, pace and faults.

use std::fmt::Debug;

use base::{Duration, Random};
use io_api::CloseReason;
use sim_driver::{Crash, World};

use super::{ClientState, FetchSession, Operation, idempotent};
use crate::client::{Client, Disconnect};
use crate::history::History;
use crate::ids::TopicPartition;
use crate::violation::{Violation, ensure};
use crate::workload::{Env, Event, SocketEvent, Timers, Workload};

/// The broker that all clients use. `History` models a single copy of each log.
pub(crate) const NODE: usize = 0;

/// How a client behaves.
#[derive(Clone, Debug, Default)]
pub(crate) struct ClientPlan {
    /// The limit of requests in flight.
    pub(crate) depth: usize,
    /// The longest time between two requests.
    pub(crate) pace_us_max: u64,
    /// Disconnects per thousand steps.
    pub(crate) drops_per_thousand: u64,
    /// Read pauses per thousand steps.
    pub(crate) pauses_per_thousand: u64,
    /// The classic group that the client joins.
    pub(crate) group: Option<usize>,
}

#[derive(Debug)]
pub(crate) struct Operations {
    pub(crate) history: History,
    pub(crate) users: Vec<User>,
    timers: Timers<(usize, Timer)>,
    /// Connections of all users so far.
    connections: u64,
    /// Whether users act by themselves. Otherwise only a script sends requests.
    is_running: bool,
}

#[derive(Clone, Copy, Debug)]
enum Timer {
    Step,
    Reconnect,
    ResumeReading,
}

#[derive(Debug)]
pub(crate) struct User {
    pub(crate) client: Client<Operation>,
    /// The number of its latest connection. Batches keep their order within one.
    pub(crate) connection: u64,
    plan: ClientPlan,
    state: ClientState,
    next_correlation_id: i32,
    /// Whether this connection had a request with `acks=0`, whose failure closes it.
    may_be_closed: bool,
}

impl Operations {
    pub(crate) fn new(history: History) -> Self {
        let (users, timers) = (Vec::new(), Timers::default());
        Self { history, users, timers, connections: 0, is_running: false }
    }

    /// Adds a user that is not connected, and returns its number.
    pub(crate) fn add_user(&mut self, plan: ClientPlan) -> usize {
        let number = self.users.len();
        self.users.push(User {
            client: Client::default(),
            connection: 0,
            state: ClientState::new(number, plan.group),
            plan,
            next_correlation_id: 0,
            may_be_closed: false,
        });
        number
    }

    /// Adds users that send random operations until the faults end.
    pub(crate) fn start<M: Debug + Send + 'static>(
        &mut self,
        env: &mut Env<M>,
        plans: &[ClientPlan],
    ) {
        self.is_running = true;
        for plan in plans {
            let user = self.add_user(plan.clone());
            let delay = up_to_us(&mut env.random, 50_000);
            self.timers.set(env, delay, (user, Timer::Reconnect));
            self.timers.set(env, delay, (user, Timer::Step));
        }
    }

    /// A user with a request in flight, and that request.
    pub(crate) fn pending(&self) -> Option<(usize, &Operation)> {
        let mut users = self.users.iter().enumerate();
        users.find_map(|(number, user)| Some((number, user.client.oldest()?)))
    }

    pub(crate) fn send<M: Debug + Send + 'static>(
        &mut self,
        world: &mut World<M>,
        number: usize,
        operation: Operation,
    ) {
        let user = &mut self.users[number];
        let id = user.next_correlation_id;
        user.next_correlation_id = id.wrapping_add(1);
        user.may_be_closed |= !operation.has_response();
        self.history.counts.requests += 1;
        world.note(format_args!("client {number} sends {id}: {operation:?}"), &[]);
        let frame = operation.build(id);
        user.client.enqueue(world.now(), &frame, Some(operation).filter(Operation::has_response));
        user.client.flush(world);
    }

    /// The next request of a user's idempotent producer.
    pub(crate) fn idempotent(&mut self, user: usize, random: &mut Random) -> Option<Operation> {
        let User { client, state, connection, .. } = &mut self.users[user];
        client.peer()?;
        idempotent::sample(random, &mut self.history, &mut state.producer, *connection)
    }

    /// The next request of a user's fetch session for these partitions.
    pub(crate) fn session_fetch(&mut self, user: usize, tps: &[TopicPartition]) -> Operation {
        let User { state, connection, .. } = &mut self.users[user];
        Operation::FetchSession(FetchSession::next(&self.history, state, tps, *connection))
    }

    fn on_timer<M: Debug + Send + 'static>(&mut self, env: &mut Env<M>, user: usize, timer: Timer) {
        let User { client, plan, .. } = &mut self.users[user];
        match timer {
            Timer::Reconnect => {
                client.connect(&mut env.world, NODE);
            }
            Timer::ResumeReading => client.pause_reading(&mut env.world, false),
            Timer::Step => {
                let pace = Duration::from_micros(10) + up_to_us(&mut env.random, plan.pace_us_max);
                self.timers.set(env, pace, (user, Timer::Step));
                if client.peer().is_some() {
                    self.step(env, user);
                }
            }
        }
    }

    /// Mostly sends a request, if the pipeline has room.
    fn step<M: Debug + Send + 'static>(&mut self, env: &mut Env<M>, user: usize) {
        let User { client, plan, .. } = &mut self.users[user];
        let roll = env.random.below(1_000);
        if roll < plan.drops_per_thousand {
            let kinds = [Disconnect::Close, Disconnect::CloseAfterFlush, Disconnect::HalfClose];
            client.disconnect(&mut env.world, kinds[env.random.below(3) as usize]);
            let delay = up_to_us(&mut env.random, 10_000);
            return self.timers.set(env, delay, (user, Timer::Reconnect));
        }
        let pauses = roll >= 1_000 - plan.pauses_per_thousand;
        if client.in_flight() < plan.depth {
            let operation = self.sample(user, &mut env.random);
            self.send(&mut env.world, user, operation);
        }
        if pauses {
            self.users[user].client.pause_reading(&mut env.world, true);
            let delay = up_to_us(&mut env.random, 100_000);
            self.timers.set(env, delay, (user, Timer::ResumeReading));
        }
    }

    fn sample(&mut self, user: usize, random: &mut Random) -> Operation {
        if self.users[user].plan.group.is_none()
            && random.chance(40)
            && let Some(operation) = self.idempotent(user, random)
        {
            return operation;
        }
        let User { state, connection, .. } = &mut self.users[user];
        Operation::sample(random, &mut self.history, state, *connection)
    }

    fn on_socket<M: Debug + Send + 'static>(
        &mut self,
        env: &mut Env<M>,
        number: usize,
        event: &SocketEvent,
    ) -> Result<(), Violation> {
        let user = &mut self.users[number];
        match event {
            SocketEvent::Connected => {
                self.connections += 1;
                (user.connection, user.may_be_closed) = (self.connections, false);
                user.state.on_disconnect();
            }
            // After the faults the node is also shut down, which closes its connections.
            SocketEvent::Closed(reason) if self.is_running => {
                let is_by_broker =
                    *reason == CloseReason::PeerClosed && user.client.peer().is_some();
                ensure(!is_by_broker || user.may_be_closed, || {
                    let oldest = user.client.oldest();
                    format!("the broker disconnected a client that waits for {oldest:?}")
                })?;
                let delay = Duration::from_millis(1) + up_to_us(&mut env.random, 30_000);
                self.timers.set(env, delay, (number, Timer::Reconnect));
            }
            SocketEvent::Closed(_) | SocketEvent::Received(_) => {}
        }
        for (operation, response) in user.client.handle(&mut env.world, event)? {
            operation.classify(&response, &mut self.history, &mut user.state)?;
        }
        Ok(())
    }
}

impl<M: Debug + Send + 'static> Workload<M> for Operations {
    fn handle(&mut self, env: &mut Env<M>, event: &Event) -> Result<(), Violation> {
        match event {
            Event::Socket(socket, event) => {
                if let Some(user) = self.users.iter().position(|user| user.client.owns(*socket)) {
                    self.on_socket(env, user, event)?;
                }
            }
            Event::Timer(id) => {
                if let Some((user, timer)) = self.timers.take(*id) {
                    self.on_timer(env, user, timer);
                }
            }
            Event::Started(_) => self.history.on_node_started(),
            Event::Exited(_, Some(Crash::PowerLoss)) => self.history.on_power_loss(),
            Event::FaultsEnded => {
                self.is_running = false;
                self.timers.cancel(|_| true);
                for user in &self.users {
                    user.client.pause_reading(&mut env.world, false);
                }
            }
            Event::Tick | Event::Fault(_) | Event::Exited(..) => {}
        }
        Ok(())
    }
}

fn up_to_us(random: &mut Random, us: u64) -> Duration {
    Duration::from_micros(random.below(us))
}
