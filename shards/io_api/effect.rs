//! Effects: the I/O that a state machine requests from its driver.

use std::any::Any;
use std::sync::Arc;

use base::{Instant, LogLevels, ShardId, Spares, Token};
use smart_default::SmartDefault;

use crate::socket::Part;
use crate::{
    Computation, FileEffect, RemoteEffect, RemoteOperation, RemoteSegment, RemoteThreads,
    SocketEffect,
};

/// One of the two queues from a shard to another. They are separate so that a reply never waits
/// behind a burst of requests. Receiving a request frees its slot, without waiting for the reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lane {
    /// Carries requests.
    Request,
    /// Carries replies.
    Reply,
}

/// An immutable description of a machine's state. The driver does not know its type.
pub type Report = Arc<dyn Any + Send + Sync>;

/// An operation for the driver to perform.
#[derive(Debug)]
pub enum Effect<M> {
    /// A file or directory operation.
    File(FileEffect<Token>),
    /// A socket operation.
    Socket(SocketEffect),
    /// An operation on the object store of tiered storage.
    Remote(Box<RemoteEffect>),
    /// Changes how many of those operations the node runs at a time.
    SetRemoteThreads(RemoteThreads),
    /// Runs a function on another thread. Each has exactly one [`crate::Event::Computed`], in any
    /// order. The machine limits how many are pending.
    Compute(Computation),
    /// Sends `message` to a shard of this node, possibly the sender. Messages of one lane arrive in
    /// order. A full lane delays them.
    Mesh {
        /// The receiving shard.
        to: ShardId,
        /// The queue to use.
        lane: Lane,
        /// A lazy message may wait until something else wakes the receiver. If two shards send each
        /// other one, at least one of them receives the other's before it sleeps.
        is_lazy: bool,
        /// The payload.
        message: M,
    },
    /// Sends `message` through a latest-wins slot, dropping an earlier one that the receiver has
    /// not read. Used for metadata images, where only the newest matters.
    Post {
        /// The receiving shard.
        to: ShardId,
        /// The payload.
        message: M,
    },
    /// Schedules [`crate::Event::WakeUp`]. A machine has one timer: this replaces its previous
    /// deadline, and [`Instant::FAR_FUTURE`] cancels it.
    WakeAt(Instant),
    /// Changes the log levels of the process.
    SetLogLevels(Arc<LogLevels>),
    /// Replaces the report that observers outside the machines can read.
    Report(Report),
    /// This machine has stopped; the process ends when all of them have.
    Stopped,
    /// A fatal error: the process logs the message and exits immediately with code 1.
    Fail {
        /// The cause and the remedy, for the operator.
        message: String,
    },
}

/// The effects that a machine has requested in the current turn.
#[derive(Debug, SmartDefault)]
pub struct Effects<M> {
    list: Vec<Effect<M>>,
    has_failure: bool,
    spare_parts: Spares<Part>,
}

impl<M> Effects<M> {
    /// An empty list.
    pub fn new() -> Self {
        Self::default()
    }

    /// Appends one effect.
    #[inline]
    pub fn push(&mut self, effect: Effect<M>) {
        self.has_failure |= matches!(effect, Effect::Fail { .. });
        self.list.push(effect);
    }

    /// Appends a file effect.
    #[inline]
    pub fn file(&mut self, effect: FileEffect<Token>) {
        self.push(Effect::File(effect));
    }

    /// Appends a socket effect.
    #[inline]
    pub fn socket(&mut self, effect: SocketEffect) {
        self.push(Effect::Socket(effect));
    }

    /// Appends an operation on a remote segment.
    pub fn remote(&mut self, token: Token, segment: RemoteSegment, operation: RemoteOperation) {
        self.push(Effect::Remote(Box::new(RemoteEffect { token, segment, operation })));
    }

    /// Sends `message` to `to` by the request lane.
    pub fn request(&mut self, to: ShardId, message: M) {
        self.push(Effect::Mesh { to, lane: Lane::Request, is_lazy: false, message });
    }

    /// Sends `message` to `to` by the reply lane.
    pub fn reply(&mut self, to: ShardId, message: M) {
        self.push(Effect::Mesh { to, lane: Lane::Reply, is_lazy: false, message });
    }

    /// Removes all effects in order, and keeps the capacity for the next turn.
    pub fn drain(&mut self) -> std::vec::Drain<'_, Effect<M>> {
        self.drain_with_spares().0
    }

    /// [`Self::drain`], with the pool for the emptied vectors of sends.
    pub fn drain_with_spares(&mut self) -> (std::vec::Drain<'_, Effect<M>>, &mut Spares<Part>) {
        self.has_failure = false;
        (self.list.drain(..), &mut self.spare_parts)
    }

    /// Whether one of the effects is [`Effect::Fail`]. The others are then not performed.
    pub fn has_failure(&self) -> bool {
        self.has_failure
    }

    /// Vectors for [`SocketEffect::Send`]. The driver returns them here.
    pub fn spare_parts(&mut self) -> &mut Spares<Part> {
        &mut self.spare_parts
    }

    /// Whether the list has no effects.
    pub fn is_empty(&self) -> bool {
        self.list.is_empty()
    }

    /// The effects so far.
    pub fn as_slice(&self) -> &[Effect<M>] {
        &self.list
    }
}
