//! The interface between the runner and its workloads.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::rc::Rc;
use std::sync::Arc;

use base::{Duration, Random};
use bytes::Bytes;
use io_api::CloseReason;
use metadata::Image;
use sim_driver::{ClientSocket, Crash, World};

use crate::fault::Fault;
use crate::violation::Violation;

/// Clients, and the checkers of what they observe. `M` is the message type of the nodes.
///
/// A pair of workloads is a workload, and `()` is the empty one.
pub trait Workload<M> {
    /// Takes every event of a run, including the sockets and timers of other workloads.
    ///
    /// # Errors
    /// The violated rule, which ends the run.
    fn handle(&mut self, env: &mut Env<M>, event: &Event) -> Result<(), Violation>;
}

impl<M> Workload<M> for () {
    fn handle(&mut self, _: &mut Env<M>, _: &Event) -> Result<(), Violation> {
        Ok(())
    }
}

impl<M, A: Workload<M>, B: Workload<M>> Workload<M> for (A, B) {
    fn handle(&mut self, env: &mut Env<M>, event: &Event) -> Result<(), Violation> {
        self.0.handle(env, event)?;
        self.1.handle(env, event)
    }
}

/// An input of a workload.
#[derive(Debug)]
pub enum Event {
    /// Something happened to a client's socket.
    Socket(ClientSocket, SocketEvent),
    /// A timer is due. Only the `Timers` that set it know the id.
    Timer(u64),
    /// A periodic event, for polling.
    Tick,
    /// A fault is about to be injected.
    Fault(Fault),
    /// A node's process has started.
    Started(usize),
    /// A node's process has crashed, or with `None` has shut down.
    Exited(usize, Option<Crash>),
    /// The faults are over.
    FaultsEnded,
}

/// What can happen to a client's socket.
#[derive(Debug)]
pub enum SocketEvent {
    /// The connection is established.
    Connected,
    /// Bytes have arrived.
    Received(Bytes),
    /// The connection has ended or was refused.
    Closed(CloseReason),
}

/// What the runner shares with its workloads.
#[derive(Debug)]
pub struct Env<M> {
    /// The clock, the network and the disks.
    pub world: World<M>,
    /// The random stream of the run.
    pub random: Random,
    image: Rc<RefCell<Arc<Image>>>,
    published: Published<M>,
    next_timer: u64,
}

/// Returns the metadata that a message between two shards carries.
type Published<M> = fn(&M) -> Option<&Arc<Image>>;

impl<M: Debug + Send + 'static> Env<M> {
    pub(crate) fn new(world: World<M>, random: Random, published: Published<M>) -> Self {
        let mut env = Self { world, random, image: Rc::default(), published, next_timer: 0 };
        env.observe_posts(|_| {});
        env
    }

    /// Use this instead of [`World::observe_posts`], which would stop updates of [`Self::image`].
    pub fn observe_posts(&mut self, mut observer: impl FnMut(&M) + 'static) {
        let (latest, published) = (Rc::clone(&self.image), self.published);
        self.world.observe_posts(move |message| {
            if let Some(image) = published(message)
                && image.provenance().last_offset > latest.borrow().provenance().last_offset
            {
                latest.replace(Arc::clone(image));
            }
            observer(message);
        });
    }

    /// The latest committed metadata that any node has published.
    pub fn image(&self) -> Arc<Image> {
        Arc::clone(&self.image.borrow())
    }
}

/// The pending timers of one owner.
#[derive(Debug)]
pub(crate) struct Timers<T>(BTreeMap<u64, T>);

impl<T> Default for Timers<T> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<T> Timers<T> {
    pub(crate) fn set<M>(&mut self, env: &mut Env<M>, delay: Duration, timer: T)
    where
        M: Debug + Send + 'static,
    {
        env.world.wake_at(env.world.now() + delay, env.next_timer);
        self.0.insert(env.next_timer, timer);
        env.next_timer += 1;
    }

    /// `None` if the timer has another owner or was cancelled.
    pub(crate) fn take(&mut self, id: u64) -> Option<T> {
        self.0.remove(&id)
    }

    pub(crate) fn cancel(&mut self, is_cancelled: impl Fn(&T) -> bool) {
        self.0.retain(|_, timer| !is_cancelled(timer));
    }
}
