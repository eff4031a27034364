//! The connection limit.

use std::net::{Shutdown, TcpStream};
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::time::Instant;

use base::SortedMap;

/// The open connections. At the limit a new one replaces the one that has gone longest without a
/// request, so idle or stalled clients cannot lock out the probes.
pub(crate) struct Connections {
    limit: usize,
    open: Mutex<Open>,
    /// A connection has closed or left its handler.
    changed: Condvar,
}

#[derive(Default)]
struct Open {
    next_id: u64,
    by_id: SortedMap<u64, Connection>,
}

struct Connection {
    socket: Arc<TcpStream>,
    last_request: Instant,
    state: State,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    /// Its thread reads or writes, so it ends as soon as the socket is shut down.
    Transferring,
    /// Its thread is in the handler, and would not notice a shutdown.
    Handling,
    Replaced,
}

/// A connection's share of the limit, returned on drop.
pub(crate) struct Permit {
    id: u64,
    connections: Arc<Connections>,
}

impl Connections {
    pub(crate) fn new(limit: usize) -> Arc<Self> {
        Arc::new(Self { limit, open: Mutex::default(), changed: Condvar::new() })
    }

    /// At the limit, waits for the replaced connection's thread, all of whose I/O now fails. Only
    /// if every connection is in its handler does it wait for a handler, and then for the fastest.
    pub(crate) fn admit(self: &Arc<Self>, socket: &Arc<TcpStream>) -> Permit {
        let mut open = self.lock();
        while open.by_id.len() >= self.limit {
            open.replace_one();
            open = self.changed.wait(open).expect("no holder panics");
        }
        let id = open.next_id;
        open.next_id += 1;
        let (socket, last_request) = (Arc::clone(socket), Instant::now());
        open.by_id.insert(id, Connection { socket, last_request, state: State::Transferring });
        Permit { id, connections: Arc::clone(self) }
    }

    fn lock(&self) -> MutexGuard<'_, Open> {
        self.open.lock().expect("no holder panics")
    }
}

impl Open {
    fn replace_one(&mut self) {
        if self.by_id.values().any(|it| it.state == State::Replaced) {
            return;
        }
        let candidates = self.by_id.values_mut().filter(|it| it.state == State::Transferring);
        if let Some(oldest) = candidates.min_by_key(|it| it.last_request) {
            oldest.state = State::Replaced;
            // It fails if the peer has already disconnected.
            let _ = oldest.socket.shutdown(Shutdown::Both);
        }
    }

    fn connection(&mut self, permit: &Permit) -> &mut Connection {
        self.by_id.get_mut(&permit.id).expect("only the permit's drop removes it")
    }
}

impl Permit {
    /// Runs the handler of a request, unless the connection has been replaced.
    pub(crate) fn handle<T>(&self, handler: impl FnOnce() -> T) -> Option<T> {
        let mut open = self.connections.lock();
        let connection = open.connection(self);
        if connection.state == State::Replaced {
            return None;
        }
        (connection.state, connection.last_request) = (State::Handling, Instant::now());
        drop(open);
        let response = handler();
        self.connections.lock().connection(self).state = State::Transferring;
        self.connections.changed.notify_one();
        Some(response)
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.connections.lock().by_id.remove(&self.id);
        self.connections.changed.notify_one();
    }
}
