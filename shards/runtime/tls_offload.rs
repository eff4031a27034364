//! A core's side of the TLS workers: submits work, collects results and keeps the deadlines.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use base::{Duration, LogRateLimiter};
use io_api::{Instant, SocketId, TlsUpdate, Token};
use tls::Registry;
use uring::{EventFd, Socket};

use crate::handshake::{Handshake, Step};
use crate::mailbox::Mailbox;
use crate::scratch::Scratch;
use crate::settings::Settings;
use crate::tls_stream::tls_error;
use crate::tls_workers::{Job, StepClass, TlsWorkers};

/// Failures that a core logs per listener in one [`LOG_INTERVAL`].
const LOG_LINES_MAX: u32 = 10;
const LOG_INTERVAL: Duration = Duration::from_secs(5);
/// A new client that has waited this long for a worker is skipped if it has disconnected. Otherwise
/// a queue that outlasts the clients' timeouts would serve only those that have given up.
const LONG_WAIT: Duration = Duration::from_secs(1);

pub(crate) enum Outcome {
    Step(SocketId, io::Result<Step>),
    Update(Token, Result<(), String>),
}

pub(crate) struct TlsOffload {
    workers: Option<TlsWorkers>,
    outcomes: Mailbox<Outcome>,
    outstanding: usize,
    timeout: Duration,
    deadlines: VecDeque<(Instant, SocketId)>,
    failures: LogRateLimiter<Arc<str>>,
}

impl TlsOffload {
    pub(crate) fn new(settings: &Settings, eventfd: Arc<EventFd>) -> Self {
        Self {
            workers: settings.tls.clone(),
            outcomes: Mailbox::new(eventfd),
            outstanding: 0,
            timeout: settings.handshake_timeout,
            deadlines: VecDeque::new(),
            failures: LogRateLimiter::new(LOG_LINES_MAX, LOG_INTERVAL),
        }
    }

    #[allow(clippy::disallowed_methods, reason = "the workers have no other clock")]
    pub(crate) fn submit_step(
        &mut self,
        id: SocketId,
        socket: &Arc<Socket>,
        listener: Arc<str>,
        handshake: Box<Handshake>,
    ) {
        let class =
            StepClass { listener: listener.clone(), is_new_inbound: handshake.is_new_inbound() };
        // A connection that closes meanwhile frees its descriptor and costs no signature.
        let socket = Arc::downgrade(socket);
        let queued_at = class.is_new_inbound.then(std::time::Instant::now);
        let job = self.job(move |registry| {
            let has_waited = queued_at.is_some_and(|at| at.elapsed() >= LONG_WAIT);
            let socket = socket.upgrade().filter(|it| !(has_waited && it.is_peer_closed()));
            let step = match (registry, socket) {
                (None, _) => Err(tls_error("too many pending handshakes")),
                (_, None) => Ok(Step::Abandoned),
                (Some(registry), Some(socket)) => {
                    let context = registry.get(&listener);
                    handshake.step(&socket, context.as_deref(), &mut Scratch::default())
                }
            };
            Outcome::Step(id, step)
        });
        match &self.workers {
            Some(workers) => workers.run_step(class, job),
            None => job(None),
        }
    }

    pub(crate) fn submit_update(&mut self, token: Token, update: Box<TlsUpdate>) {
        let job = self.job(move |registry| {
            let registry = registry.ok_or_else(|| "too many pending TLS updates".to_owned());
            let apply = |it: &Registry| it.update(&update);
            Outcome::Update(token, registry.and_then(apply))
        });
        match &self.workers {
            Some(workers) => workers.run_update(job),
            None => job(None),
        }
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.outstanding == 0 && self.deadlines.is_empty()
    }

    pub(crate) fn next_outcome(&mut self) -> Option<Outcome> {
        if self.outstanding == 0 {
            return None;
        }
        self.outcomes.try_recv().ok().inspect(|_| self.outstanding -= 1)
    }

    /// Adds a deadline, and returns it.
    pub(crate) fn add_deadline(&mut self, now: Instant, id: SocketId) -> Instant {
        let at = now + self.timeout;
        self.deadlines.push_back((at, id));
        at
    }

    #[inline]
    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.deadlines.front().map(|(at, ..)| *at)
    }

    /// The next handshake with a deadline that has passed and still `applies`.
    pub(crate) fn next_expired(
        &mut self,
        now: Instant,
        applies: impl Fn(Instant, SocketId) -> bool,
    ) -> Option<SocketId> {
        while self.deadlines.pop_front_if(|(at, id)| !applies(*at, *id)).is_some() {}
        self.deadlines.pop_front_if(|(at, ..)| *at <= now).map(|(_, id)| id)
    }

    pub(crate) fn log_failure(
        &mut self,
        now: Instant,
        listener: &Arc<str>,
        peer: SocketAddr,
        error: &io::Error,
    ) {
        if let Some(suppressed) = self.failures.allow(now, Arc::clone(listener)) {
            let listener = &**listener;
            tracing::warn!(
                target: base::AUDIT_LOGGER, %peer, listener, suppressed, "TLS failed: {error}"
            );
        }
    }

    fn job(&mut self, work: impl FnOnce(Option<&Registry>) -> Outcome + Send + 'static) -> Job {
        self.outstanding += 1;
        let deliver = self.outcomes.delivery();
        Box::new(move |registry| deliver(work(registry)))
    }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods)] // The test performs real I/O.
mod tests {
    use std::net::{TcpListener, TcpStream};
    use std::sync::mpsc::channel;

    use rustix::event::{PollFd, PollFlags, poll};

    use super::*;

    #[test]
    fn a_client_that_has_left_a_long_queue_gets_no_handshake() {
        let workers = TlsWorkers::start(Registry::default(), 1).unwrap();
        let class = StepClass { listener: "L".into(), is_new_inbound: true };
        let (release, released) = channel::<()>();
        workers.run_step(class.clone(), Box::new(move |_| _ = released.recv()));
        let settings = Settings { tls: Some(workers), ..Settings::default() };
        let mut offload = TlsOffload::new(&settings, Arc::new(EventFd::new().unwrap()));
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let [(leaves, left), _stays] = [(); 2].map(|()| {
            let client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
            let socket = Arc::new(Socket::accepted(listener.accept().unwrap().0.into()).unwrap());
            let (key, handshake) = (SocketId(Token::NONE), Box::new(Handshake::new(None)));
            offload.submit_step(key, &socket, Arc::clone(&class.listener), handshake);
            (client, socket)
        });
        drop(leaves);
        poll(&mut [PollFd::new(&*left, PollFlags::IN)], None).unwrap();
        std::thread::sleep(LONG_WAIT);
        drop(release);
        let next = || offload.outcomes.recv().unwrap();
        assert!(matches!(next(), Outcome::Step(_, Ok(Step::Abandoned))));
        // Its step runs, and finds no TLS settings.
        assert!(matches!(next(), Outcome::Step(_, Err(_))));
    }
}
