//! Runs the SASL sessions of a server's connections: their order, deadlines and audit log.

use std::collections::VecDeque;
use std::sync::Arc;

use acl::AuditLog;
use base::{AUDIT_LOGGER, Duration, Instant, Map, Now, Principal, Slab, TimerId, Timers, Token};
use bytes::Bytes;
use metadata::Image;
use sasl::{Environment, Failure, NodeSasl, POLL_INTERVAL, Reply, ServerSession, TokenCredentials};

use crate::activity;
use crate::budget::MemoryBudget;
use crate::connection::{Claim, Connection, Stage};

/// The time for a login. It begins once the connection can carry requests, or with the first frame
/// of a re-authentication.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(30);
/// The memory of logins that wait for another thread, which is outside the memory budget.
const PENDING_BYTES_MAX: usize = 64 << 20;
/// What such a login takes besides its frame.
const LOGIN_BYTES: usize = 4 << 10;
/// Logins that are polled in each [`POLL_INTERVAL`]. If more wait, each is polled less often.
const POLLS_PER_INTERVAL: u32 = 128;
/// Characters of a user name or reason in the audit log.
const LOGGED_CHARS_MAX: usize = 256;

/// What the server does with a connection after a step.
pub(crate) enum Next {
    Poll,
    Close,
}

enum Task {
    /// A new frame, with its memory.
    Frame(Bytes, Claim),
    /// A frame whose step was pending.
    Retry(Bytes),
    /// The delayed response to a failed login.
    Reject(Bytes),
    Timeout,
}

/// A connection has at most one task besides its timeout, because it is not polled meanwhile.
#[derive(Default, derive_more::Debug)]
// Omits the frames, which hold passwords.
#[debug("Authenticator {{ logins: {:?}, .. }}", self.timeouts.len())]
pub(crate) struct Authenticator {
    setup: NodeSasl,
    queue: VecDeque<(Token, Task)>,
    timers: Timers<(Token, Task)>,
    timeouts: Map<Token, TimerId>,
    pending: u32,
    pending_bytes: usize,
    tokens: TokenCredentials,
    failures: AuditLog,
}

impl Authenticator {
    pub(crate) fn configure(&mut self, setup: NodeSasl) {
        self.setup = setup;
    }

    pub(crate) fn set_audit_log(&mut self, failures: AuditLog) {
        self.failures = failures;
    }

    pub(crate) fn configure_listener(
        &mut self,
        name: &str,
        setup: Option<Arc<sasl::ListenerSasl>>,
    ) {
        match setup {
            Some(setup) => self.setup.listeners.insert(name.to_owned(), setup),
            None => self.setup.listeners.remove(name),
        };
    }

    /// Gives a new connection a session, if its listener uses SASL.
    pub(crate) fn opened(&self, connection: &mut Connection) {
        if let Some(listener) = self.setup.listener(&connection.client.listener) {
            connection.session = Some(Box::new(ServerSession::new(listener.clone())));
        }
    }

    /// Takes a frame that its session did not admit.
    pub(crate) fn push(&mut self, now: Instant, token: Token, frame: &[u8], claim: Claim) {
        self.set_timeout(now, token);
        // A slice would pin the core's receive chunk.
        self.queue.push_back((token, Task::Frame(Bytes::copy_from_slice(frame), claim)));
    }

    /// Starts the deadline of a login, unless it has one.
    pub(crate) fn set_timeout(&mut self, now: Instant, token: Token) {
        let set = || self.timers.set(now + LOGIN_TIMEOUT, (token, Task::Timeout));
        self.timeouts.entry(token).or_insert_with(set);
    }

    pub(crate) fn cancel_timeout(&mut self, token: Token) {
        self.timeouts.remove(&token).and_then(|timer| self.timers.cancel(timer));
    }

    /// When [`Authenticator::run_next`] has work.
    #[inline]
    pub(crate) fn next_timer(&self, now: Instant) -> Option<Instant> {
        if self.queue.is_empty() { self.timers.next_at() } else { Some(now) }
    }

    /// Runs one task, if any is due.
    pub(crate) fn run_next(
        &mut self,
        now: Now,
        image: Option<&Image>,
        connections: &mut Slab<Connection>,
        budget: &mut MemoryBudget,
    ) -> Option<(Token, Next)> {
        self.queue.extend(std::iter::from_fn(|| self.timers.expired(now.mono)));
        let (token, task) = self.queue.pop_front()?;
        match task {
            Task::Frame(_, claim) => budget.release(claim.account, claim.cost),
            Task::Retry(ref frame) => {
                self.pending -= 1;
                self.pending_bytes -= LOGIN_BYTES + frame.len();
            }
            Task::Reject(_) | Task::Timeout => {}
        }
        let Some(connection) = connections.get_mut(token).filter(|it| it.stage() == Stage::Open)
        else {
            self.cancel_timeout(token);
            return Some((token, Next::Close));
        };
        match task {
            Task::Frame(frame, _) | Task::Retry(frame) => {
                let next = self.step(now, image, (token, connection), frame, budget);
                return Some((token, next));
            }
            Task::Reject(response) => connection.respond_to_login(response, budget),
            Task::Timeout => audit(&self.failures, now.mono, connection, &"timed out".into()),
        }
        Some((token, Next::Close))
    }

    fn step(
        &mut self,
        now: Now,
        image: Option<&Image>,
        (token, connection): (Token, &mut Connection),
        frame: Bytes,
        budget: &mut MemoryBudget,
    ) -> Next {
        let session = connection.session.as_mut().expect("its session held the frame back");
        match session.on_frame(&mut Environment { now, image, tokens: &mut self.tokens }, &frame) {
            Reply::Continue(response) => connection.respond_to_login(response, budget),
            Reply::Authenticated(response, identity) => {
                let (user, mechanism) = (&*identity.name, session.mechanism());
                let client = Arc::make_mut(&mut connection.client);
                let (peer, listener) = (client.address, &*client.listener);
                tracing::debug!(target: AUDIT_LOGGER, user, mechanism, %peer, listener, "login");
                client.principal = Principal {
                    is_token_authenticated: identity.is_token,
                    ..Principal::user(user)
                };
                connection.respond_to_login(response, budget);
                self.cancel_timeout(token);
            }
            // Clients retry after a disconnect, but not after an authentication error.
            Reply::Pending if self.pending_bytes >= PENDING_BYTES_MAX => {
                audit(&self.failures, now.mono, connection, &"too many logins are waiting".into());
                return Next::Close;
            }
            Reply::Pending => {
                self.pending += 1;
                self.pending_bytes += LOGIN_BYTES + frame.len();
                let interval = POLL_INTERVAL * self.pending.div_ceil(POLLS_PER_INTERVAL);
                self.timers.set(now.mono + interval, (token, Task::Retry(frame)));
            }
            Reply::Failed(response, failure) => {
                let at = now.mono + session.listener().failure_delay;
                self.timers.set(at, (token, Task::Reject(response)));
                self.cancel_timeout(token);
                connection.activity.failure = Some(activity::Failure::Login);
                audit(&self.failures, now.mono, connection, &failure);
            }
        }
        Next::Poll
    }
}

fn audit(log: &AuditLog, now: Instant, connection: &Connection, failure: &Failure) {
    let Some(suppressed) = log.admit(now) else { return };
    tracing::info!(
        target: AUDIT_LOGGER,
        user = ?format!("{:.LOGGED_CHARS_MAX$}", failure.user),
        mechanism = connection.session.as_ref().map(|session| session.mechanism()),
        peer = %connection.client.address,
        listener = &*connection.client.listener,
        reason = ?format!("{:.LOGGED_CHARS_MAX$}", failure.reason),
        suppressed,
        "login failed"
    );
}

#[cfg(test)]
mod tests;
