//! What a machine asks a driver to do.

use std::any::Any;
use std::sync::Arc;

use base::{Instant, LogLevels, ShardId, Spares, Token};

use crate::socket::Part;
use crate::{FileEffect, SocketEffect};

/// Which of the two queues between a pair of shards a message takes.
///
/// They are apart so that a reply never queues behind a burst of requests. A slot is free as soon
/// as the receiver has taken its message, however long the reply takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lane {
    /// Asks something of the peer.
    Request,
    /// Answers a request of the peer.
    Reply,
}

/// An immutable description of a machine's state. The driver does not know its type.
pub type Report = Arc<dyn Any + Send + Sync>;

/// One thing to do.
#[derive(Debug)]
pub enum Effect<M> {
    /// Something with a file or directory.
    File(FileEffect<Token>),
    /// Something with a socket.
    Socket(SocketEffect),
    /// Sends `message` to another machine of the node (or to this one).
    ///
    /// Messages of one lane arrive in order. A full lane delays them.
    Mesh {
        /// To whom.
        to: ShardId,
        /// By which queue.
        lane: Lane,
        /// What.
        message: M,
    },
    /// Puts `message` into the latest-wins slot towards another machine: what was posted before
    /// and not yet taken is dropped. For immutable images, of which only the newest counts.
    Post {
        /// To whom.
        to: ShardId,
        /// What.
        message: M,
    },
    /// Asks for [`crate::Event::WakeUp`] at this time. A machine has one wake-up: a later call
    /// replaces an earlier one, and [`Instant::FAR_FUTURE`] cancels it.
    WakeAt(Instant),
    /// The process writes log lines from these levels on.
    SetLogLevels(Arc<LogLevels>),
    /// Replaces the report that observers outside the machines can read.
    Report(Report),
    /// This machine has stopped; the process ends when all of them have.
    Stopped,
    /// Something happened after which this node must not go on. The process says the sentence and
    /// ends with exit code 1, at once.
    Fail {
        /// What happened and what to do, for the person who reads the log.
        sentence: String,
    },
}

/// The list that a step appends to.
#[derive(Debug)]
pub struct Effects<M> {
    list: Vec<Effect<M>>,
    /// Whether the list has an [`Effect::Fail`].
    has_failure: bool,
    spare_parts: Spares<Part>,
}

impl<M> Default for Effects<M> {
    fn default() -> Self {
        Self { list: Vec::new(), has_failure: false, spare_parts: Spares::default() }
    }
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

    /// Sends `message` to `to` by the request lane.
    pub fn request(&mut self, to: ShardId, message: M) {
        self.push(Effect::Mesh { to, lane: Lane::Request, message });
    }

    /// Sends `message` to `to` by the reply lane.
    pub fn reply(&mut self, to: ShardId, message: M) {
        self.push(Effect::Mesh { to, lane: Lane::Reply, message });
    }

    /// Takes everything out, in order, keeping the list's room for the next turn.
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

    /// Whether nothing was asked for.
    pub fn is_empty(&self) -> bool {
        self.list.is_empty()
    }

    /// The effects so far.
    pub fn as_slice(&self) -> &[Effect<M>] {
        &self.list
    }
}
