//! DNS resolution. `getaddrinfo` can block for seconds, so each lookup has a thread of its own.

use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};

use api::Token;
use base::HostPort;
use uring::EventFd;

use crate::context::MachineId;
use crate::transport::Transport;

/// The limit of concurrent lookups per resolver.
const LOOKUPS_MAX: usize = 64;

/// A lookup for a `Connect` or `Resolve` effect.
#[derive(Debug)]
pub(crate) struct Lookup {
    pub(crate) owner: MachineId,
    pub(crate) token: Token,
    pub(crate) to: HostPort,
    pub(crate) transport: Transport,
}

/// A success has at least one address.
type LookupResult = io::Result<Vec<SocketAddr>>;

pub(crate) struct Resolver {
    eventfd: Arc<EventFd>,
    sender: Sender<(u64, LookupResult)>,
    results: Receiver<(u64, LookupResult)>,
    /// The lookups in flight, with their ids.
    pending: Vec<(u64, Lookup)>,
    next_id: u64,
}

impl Resolver {
    pub(crate) fn new(eventfd: Arc<EventFd>) -> Self {
        let (sender, results) = channel();
        Self { eventfd, sender, results, pending: Vec::new(), next_id: 0 }
    }

    /// Starts a lookup. The eventfd is notified when [`Resolver::next`] has its result.
    pub(crate) fn start(&mut self, lookup: Lookup) {
        let id = self.next_id;
        self.next_id += 1;
        let (host, port) = (Arc::clone(&lookup.to.host), lookup.to.port);
        let has_room = self.pending.len() < LOOKUPS_MAX;
        self.pending.push((id, lookup));
        let (sender, eventfd) = (self.sender.clone(), Arc::clone(&self.eventfd));
        let job = move || {
            // The core may have stopped.
            let _ = sender.send((id, resolve(&host, port)));
            eventfd.notify();
        };
        let started = match has_room {
            true => std::thread::Builder::new().name("lookup".to_owned()).spawn(job).map(drop),
            false => Err(io::Error::other("too many pending DNS lookups")),
        };
        if let Err(error) = started {
            let _ = self.sender.send((id, Err(error)));
            self.eventfd.notify();
        }
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.pending.is_empty()
    }

    /// The next completed lookup.
    pub(crate) fn next(&mut self) -> Option<(Lookup, LookupResult)> {
        while let Ok((id, addresses)) = self.results.try_recv() {
            if let Some(index) = self.pending.iter().position(|(other, _)| *other == id) {
                return Some((self.pending.swap_remove(index).1, addresses));
            }
        }
        None
    }

    /// Discards the lookups of a machine that has stopped.
    pub(crate) fn forget(&mut self, owner: MachineId) {
        self.pending.retain(|(_, lookup)| lookup.owner != owner);
    }
}

fn resolve(host: &str, port: u16) -> LookupResult {
    let addresses: Vec<SocketAddr> = (host, port).to_socket_addrs()?.collect();
    if addresses.is_empty() {
        return Err(io::Error::new(io::ErrorKind::NotFound, "the host has no address"));
    }
    Ok(addresses)
}
