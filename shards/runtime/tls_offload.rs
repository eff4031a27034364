//! A core's side of the TLS workers: submits work, collects results and keeps the deadlines.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};

use base::{Duration, LogRateLimiter};
use io_api::{Instant, SocketId, TlsUpdate, Token};
use tls::Registry;
use uring::{EventFd, Socket};

use crate::context::{ConnectionKey, MachineId};
use crate::handshake::{Handshake, Step};
use crate::scratch::Scratch;
use crate::settings::Settings;
use crate::tls_stream::tls_error;
use crate::tls_workers::{Job, StepClass, TlsWorkers};

/// Failures that a core logs per listener in one [`LOG_INTERVAL`].
const LOG_LINES_MAX: u32 = 10;
const LOG_INTERVAL: Duration = Duration::from_secs(5);

pub(crate) enum Outcome {
    Step(SocketId, io::Result<Step>),
    Update(Token, Result<(), String>),
}

pub(crate) struct TlsOffload {
    workers: Option<TlsWorkers>,
    eventfd: Arc<EventFd>,
    sender: Sender<(MachineId, Outcome)>,
    outcomes: Receiver<(MachineId, Outcome)>,
    outstanding: usize,
    timeout: Duration,
    deadlines: VecDeque<(Instant, MachineId, SocketId)>,
    failures: LogRateLimiter<Arc<str>>,
}

impl TlsOffload {
    pub(crate) fn new(settings: &Settings, eventfd: Arc<EventFd>) -> Self {
        let (sender, outcomes) = channel();
        Self {
            workers: settings.tls.clone(),
            eventfd,
            sender,
            outcomes,
            outstanding: 0,
            timeout: settings.handshake_timeout,
            deadlines: VecDeque::new(),
            failures: LogRateLimiter::new(LOG_LINES_MAX, LOG_INTERVAL),
        }
    }

    pub(crate) fn submit_step(
        &mut self,
        (owner, id): ConnectionKey,
        socket: &Arc<Socket>,
        listener: Arc<str>,
        handshake: Box<Handshake>,
    ) {
        let class =
            StepClass { listener: listener.clone(), is_new_inbound: handshake.is_new_inbound() };
        // A connection that closes meanwhile frees its descriptor and costs no signature.
        let socket = Arc::downgrade(socket);
        let job = self.job(owner, move |registry| {
            let step = match (registry, socket.upgrade()) {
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

    pub(crate) fn submit_update(&mut self, owner: MachineId, token: Token, update: Box<TlsUpdate>) {
        let job = self.job(owner, move |registry| {
            let registry = registry.ok_or_else(|| "too many pending TLS updates".to_owned());
            let apply = |it: &Registry| it.update(&update).map_err(|error| error.to_string());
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

    pub(crate) fn next_outcome(&mut self) -> Option<(MachineId, Outcome)> {
        if self.outstanding == 0 {
            return None;
        }
        self.outcomes.try_recv().ok().inspect(|_| self.outstanding -= 1)
    }

    pub(crate) fn set_deadline(&mut self, now: Instant, owner: MachineId, socket: SocketId) {
        self.deadlines.push_back((now + self.timeout, owner, socket));
    }

    #[inline]
    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.deadlines.front().map(|(at, ..)| *at)
    }

    /// The next handshake that is overdue and still `is_pending`.
    pub(crate) fn next_expired(
        &mut self,
        now: Instant,
        is_pending: impl Fn(MachineId, SocketId) -> bool,
    ) -> Option<ConnectionKey> {
        while self.deadlines.pop_front_if(|(_, owner, id)| !is_pending(*owner, *id)).is_some() {}
        self.deadlines.pop_front_if(|(at, ..)| *at <= now).map(|(_, owner, id)| (owner, id))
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

    fn job(
        &mut self,
        owner: MachineId,
        work: impl FnOnce(Option<&Registry>) -> Outcome + Send + 'static,
    ) -> Job {
        self.outstanding += 1;
        let (sender, eventfd) = (self.sender.clone(), Arc::clone(&self.eventfd));
        Box::new(move |registry| {
            // The core may have stopped.
            let _ = sender.send((owner, work(registry)));
            eventfd.notify();
        })
    }
}
