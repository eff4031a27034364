//! Work that would hold a shard for too long, and that a driver runs on another thread.

use std::any::Any;

use base::Token;

use crate::Event;

/// A function of the values that it owns. Like a machine, it reads no clock and performs no I/O.
#[derive(derive_more::Debug)]
#[debug("Computation({token:?})")]
pub struct Computation {
    token: Token,
    work: Box<dyn FnOnce() -> Box<dyn Any + Send> + Send>,
}

impl Computation {
    /// The result of `work` returns in an [`Event::Computed`] with this token.
    pub fn new<T: Send + 'static>(token: Token, work: impl FnOnce() -> T + Send + 'static) -> Self {
        Self { token, work: Box::new(|| Box::new(work())) }
    }

    /// Does the work, and returns the event for its machine.
    pub fn run<M>(self) -> Event<M> {
        Event::Computed { token: self.token, result: (self.work)() }
    }
}
