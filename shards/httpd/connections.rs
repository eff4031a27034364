//! The connection limit.

use std::collections::BTreeMap;
use std::net::{Shutdown, TcpStream};
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::time::Instant;

/// The open connections. At the limit a new one replaces the one that has gone longest without a
/// request, so idle or stalled clients cannot lock out the probes.
pub(crate) struct Connections {
    limit: usize,
    open: Mutex<Open>,
    closed: Condvar,
}

#[derive(Default)]
struct Open {
    next_id: u64,
    /// Each socket with the time of its last request.
    sockets: BTreeMap<u64, (Instant, Arc<TcpStream>)>,
}

/// A connection's share of the limit, returned on drop.
pub(crate) struct Permit {
    id: u64,
    connections: Arc<Connections>,
}

impl Connections {
    pub(crate) fn new(limit: usize) -> Arc<Self> {
        Arc::new(Self { limit, open: Mutex::default(), closed: Condvar::new() })
    }

    /// At the limit, waits for the replaced connection's thread. That takes at most as long as its
    /// handler, because all I/O on its socket now fails.
    pub(crate) fn admit(self: &Arc<Self>, socket: &Arc<TcpStream>) -> Permit {
        let mut open = self.lock();
        if open.sockets.len() >= self.limit
            && let Some((_, oldest)) = open.sockets.values().min_by_key(|(active, _)| *active)
        {
            // It fails if the peer has already disconnected.
            let _ = oldest.shutdown(Shutdown::Both);
        }
        let is_full = |open: &mut Open| open.sockets.len() >= self.limit;
        open = self.closed.wait_while(open, is_full).expect("no holder panics");
        let id = open.next_id;
        open.next_id += 1;
        open.sockets.insert(id, (Instant::now(), Arc::clone(socket)));
        Permit { id, connections: Arc::clone(self) }
    }

    fn lock(&self) -> MutexGuard<'_, Open> {
        self.open.lock().expect("no holder panics")
    }
}

impl Permit {
    /// Records a request.
    pub(crate) fn touch(&self) {
        if let Some((active, _)) = self.connections.lock().sockets.get_mut(&self.id) {
            *active = Instant::now();
        }
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.connections.lock().sockets.remove(&self.id);
        self.connections.closed.notify_one();
    }
}
