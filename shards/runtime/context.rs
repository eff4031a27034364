//! The types that connect the event loop to its file and socket operations.

use io_api::{Event, Instant, SocketId};
use uring::Ring;

/// The events of the next turn.
pub(crate) type Events<M> = Vec<Event<M>>;

/// Routes a ring completion to its handler.
#[derive(Clone, Copy, Debug)]
pub(crate) enum UserData {
    /// The core's eventfd was notified.
    Notified,
    /// A client connected to the listener with this number.
    Accept(u32),
    Readable(SocketId),
    /// The send buffer has space, or a connect has completed.
    Writable(SocketId),
}

/// The parts of the event loop that file and socket operations borrow.
pub(crate) struct Context<'a, M> {
    pub(crate) ring: &'a mut Ring<UserData>,
    pub(crate) events: &'a mut Events<M>,
    pub(crate) now: Instant,
}
