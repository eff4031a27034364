//! A ring: one thread's operations and their completions, on any backend.

mod epoll;
#[cfg(feature = "glommio")]
mod glommio;
mod native;

use std::collections::VecDeque;
use std::io;
use std::os::fd::OwnedFd;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use self::epoll::Epoll;
use self::native::Native;
pub(crate) use self::native::build;
use crate::eventfd::EventFd;
use crate::locked_memory::RingSize;
use crate::operation::{Completion, Operation, OperationId};
use crate::socket::Listener;

/// The limit of operations in flight on one ring: three for each of a million connections.
const OPERATIONS_MAX: usize = 3_000_000;
/// Connections accepted per listener and poll. The next poll reports the listener again.
const ACCEPTS_MAX: usize = 128;

/// The kernel interface that performs a ring's operations.
#[derive(Clone, Copy, Debug, PartialEq, Eq, derive_more::Display)]
#[display("{}", self.name())]
pub enum Backend {
    /// io_uring.
    IoUring,
    /// epoll.
    Epoll,
    /// A glommio `LocalExecutor`. It needs the cargo feature `glommio`.
    Glommio,
}

/// One thread's operations and completions. `U` is the user data that identifies an operation. A
/// ring must be created, used and dropped on the same thread.
#[derive(derive_more::Debug)]
#[debug("Ring {{ in_flight: {:?}, .. }}", self.in_flight())]
pub struct Ring<U: Copy>(Inner<U>);

enum Inner<U: Copy> {
    Native(Box<Native<U>>),
    Epoll(Box<Epoll<U>>),
    #[cfg(feature = "glommio")]
    Glommio(Box<glommio::Glommio<U>>),
}

/// Lets other threads wake a ring. It stays valid after the ring is dropped.
#[derive(Debug)]
pub struct RingHandle(Target);

#[derive(Debug)]
enum Target {
    Native(Arc<OwnedFd>),
    EventFd(Arc<EventFd>),
}

/// How long [`Ring::enter`] waits for a completion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wait {
    /// Poll without blocking.
    No,
    /// Block for at most this time.
    AtMost(Duration),
    /// Block without a timeout.
    Forever,
}

/// Evaluates an expression on whichever backend a ring has.
macro_rules! dispatch {
    ($inner:expr, $ring:ident => $call:expr) => {
        match $inner {
            Inner::Native($ring) => $call,
            Inner::Epoll($ring) => $call,
            #[cfg(feature = "glommio")]
            Inner::Glommio($ring) => $call,
        }
    };
}

impl Backend {
    /// All backends, the preferred one first.
    pub const ALL: [Self; 3] = [Self::IoUring, Self::Epoll, Self::Glommio];

    /// Whether this binary includes the backend.
    pub fn is_built(self) -> bool {
        cfg!(feature = "glommio") || self != Self::Glommio
    }

    /// The backend's name in settings and logs.
    pub fn name(self) -> &'static str {
        match self {
            Self::IoUring => "io_uring",
            Self::Epoll => "epoll",
            Self::Glommio => "glommio",
        }
    }

    /// The backend with this [name](Self::name).
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|backend| backend.name() == name)
    }
}

impl<U: Copy> Ring<U> {
    /// Makes the ring of the calling thread, on io_uring.
    ///
    /// # Errors
    /// As [`Ring::with_backend`].
    pub fn new() -> io::Result<Self> {
        Self::with_backend(Backend::IoUring)
    }

    /// Makes the ring of the calling thread.
    ///
    /// # Errors
    /// The kernel lacks the backend or does not permit it. [`crate::probe`] explains why. A ring
    /// on glommio exists only inside [`Ring::run`].
    pub fn with_backend(backend: Backend) -> io::Result<Self> {
        Self::one_of(backend, 1)
    }

    /// Makes the ring of the calling thread. The process has `rings` in all, which share its limit
    /// of locked memory.
    ///
    /// # Errors
    /// As [`Ring::with_backend`], or `OutOfMemory` if the user's processes have reached that limit.
    pub fn one_of(backend: Backend, rings: usize) -> io::Result<Self> {
        Ok(Self(match backend {
            Backend::IoUring => Inner::Native(Box::new(Native::new(RingSize::of_each(rings))?)),
            Backend::Epoll => Inner::Epoll(Box::new(Epoll::new()?)),
            Backend::Glommio => return Err(io::ErrorKind::Unsupported.into()),
        }))
    }

    /// Makes [one of](Ring::one_of) `rings` rings, and runs `body` with it. glommio pins its
    /// executor to `cpu`; on the other backends, that is left to the caller.
    ///
    /// # Errors
    /// The backend is unavailable.
    ///
    /// # Panics
    /// If `body` awaits anything but [`Ring::wait`].
    #[cfg_attr(not(feature = "glommio"), expect(unused_variables))]
    pub fn run<R>(
        backend: Backend,
        rings: usize,
        cpu: Option<usize>,
        body: impl AsyncFnOnce(Self) -> R,
    ) -> io::Result<R> {
        #[cfg(feature = "glommio")]
        if backend == Backend::Glommio {
            let body = async |ring| body(Self(Inner::Glommio(Box::new(ring)))).await;
            return glommio::run(cpu, body);
        }
        Ok(Self::one_of(backend, rings)?.drive(body))
    }

    /// Runs `body` with a ring that needs no executor.
    ///
    /// # Panics
    /// As [`Ring::run`].
    pub fn drive<R>(self, body: impl AsyncFnOnce(Self) -> R) -> R {
        match pin!(body(self)).poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(result) => result,
            Poll::Pending => panic!("the backend has no executor"),
        }
    }

    /// Whether polling is cheap enough, compared with sleeping, to make spinning worthwhile.
    pub fn polls_cheaply(&self) -> bool {
        matches!(self.0, Inner::Native(_) | Inner::Epoll(_))
    }

    /// A handle for [`Ring::wake`].
    pub fn handle(&self) -> Arc<RingHandle> {
        Arc::new(RingHandle(match &self.0 {
            Inner::Native(ring) => Target::Native(ring.handle()),
            Inner::Epoll(ring) => Target::EventFd(ring.handle()),
            #[cfg(feature = "glommio")]
            Inner::Glommio(ring) => Target::EventFd(ring.handle()),
        }))
    }

    /// Starts an operation, by the next [`Ring::enter`] at the latest. A descriptor may have one
    /// operation that awaits input and one that awaits output at a time.
    ///
    /// # Panics
    /// If millions of operations are in flight. The caller's limits must prevent that.
    pub fn start(&mut self, operation: Operation, user: U) -> OperationId {
        dispatch!(&mut self.0, ring => ring.start(operation, user))
    }

    /// Requests cancellation. The operation's last completion still arrives, with `ECANCELED` or
    /// with its result.
    pub fn cancel(&mut self, operation: OperationId) {
        dispatch!(&mut self.0, ring => ring.cancel(operation));
    }

    /// Wakes the thread that waits in the ring of `handle`, with the next [`Ring::enter`] at the
    /// latest.
    ///
    /// # Panics
    /// If a ring on another backend is to wake one on io_uring.
    pub fn wake(&mut self, handle: &Arc<RingHandle>) {
        match (&mut self.0, &handle.0) {
            (Inner::Native(ring), Target::Native(target)) => ring.wake(target),
            (_, Target::EventFd(eventfd)) => eventfd.notify(),
            (_, Target::Native(_)) => panic!("only io_uring can wake io_uring"),
        }
    }

    /// The number of operations in flight.
    pub fn in_flight(&self) -> usize {
        dispatch!(&self.0, ring => ring.in_flight())
    }

    /// Whether completions are queued, or ready for [`Ring::enter`]. Used for spinning: it is a
    /// memory read on io_uring and one system call on epoll. On glommio, only [`Ring::wait`] polls.
    pub fn has_completions(&mut self) -> bool {
        dispatch!(&mut self.0, ring => ring.has_completions())
    }

    /// Submits the started operations and collects completions, blocking as `wait` allows.
    ///
    /// # Errors
    /// The ring is unusable: a bug, or a kernel out of memory. On glommio it is unsupported.
    pub fn enter(&mut self, wait: Wait) -> io::Result<()> {
        match &mut self.0 {
            Inner::Native(ring) => ring.enter(wait),
            Inner::Epoll(ring) => ring.enter(wait),
            #[cfg(feature = "glommio")]
            Inner::Glommio(_) => Err(io::ErrorKind::Unsupported.into()),
        }
    }

    /// [`Ring::enter`] for every backend. Only glommio suspends the caller; the others block.
    ///
    /// It can return before the timeout without a completion, so the caller must check its
    /// deadline. On glommio that is routine: a sleep lasts at most 250 ms, even with
    /// [`Wait::Forever`], and the timer of an earlier call can end it sooner.
    ///
    /// # Errors
    /// The ring is unusable.
    #[inline]
    pub async fn wait(&mut self, wait: Wait) -> io::Result<()> {
        #[cfg(feature = "glommio")]
        if let Inner::Glommio(ring) = &mut self.0 {
            return ring.wait(wait).await;
        }
        self.enter(wait)
    }

    /// Takes the oldest completion that [`Ring::enter`] has collected.
    #[inline]
    pub fn next_completion(&mut self) -> Option<Completion<U>> {
        dispatch!(&mut self.0, ring => ring.next_completion())
    }

    /// Appends up to `count_max` completions to `list`.
    pub fn take_completions(&mut self, list: &mut Vec<Completion<U>>, count_max: usize) {
        list.extend(std::iter::from_fn(|| self.next_completion()).take(count_max));
    }

    /// Submits the started operations, without polling for completions.
    ///
    /// # Errors
    /// As [`Ring::enter`].
    #[inline]
    pub fn submit(&mut self) -> io::Result<()> {
        match &mut self.0 {
            Inner::Native(ring) => ring.submit(),
            _ => Ok(()),
        }
    }
}

/// Queues a completion for each connection that waits at a readable listener.
fn accept_waiting<U: Copy>(
    listener: &Listener,
    user: U,
    completions: &mut VecDeque<Completion<U>>,
) -> io::Result<()> {
    for _ in 0..ACCEPTS_MAX {
        match listener.accept().map(Some) {
            Ok(accepted) => {
                completions.push_back(Completion { accepted, ..Completion::repeated(user, 0) })
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
            Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}
