//! Finds the addresses of hosts. The operating system can take seconds for that and offers no way
//! to wait for it in a ring: each search has a thread of its own, which rings the core's bell.

use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};

use api::Token;
use base::HostPort;
use uring::Bell;

use crate::purpose::Seat;
use crate::transport::Transport;

/// Searches of one core at once.
const LOOKUPS_MAX: usize = 64;

/// Who wants to connect, and to whom.
#[derive(Debug)]
pub(crate) struct Wanted {
    pub(crate) seat: Seat,
    pub(crate) token: Token,
    pub(crate) to: HostPort,
    pub(crate) transport: Transport,
}

/// What the operating system says: addresses, at least one.
type Found = io::Result<Vec<SocketAddr>>;

/// The searches of one core.
pub(crate) struct Lookups {
    bell: Arc<Bell>,
    sender: Sender<(u64, Found)>,
    results: Receiver<(u64, Found)>,
    /// Each with its number.
    wanted: Vec<(u64, Wanted)>,
    started: u64,
}

impl Lookups {
    pub(crate) fn new(bell: Arc<Bell>) -> Self {
        let (sender, results) = channel();
        Self { bell, sender, results, wanted: Vec::new(), started: 0 }
    }

    /// Begins to search. What is found is in [`Lookups::next`] once the bell has rung.
    pub(crate) fn start(&mut self, wanted: Wanted) {
        let number = self.started;
        self.started += 1;
        let (host, port) = (Arc::clone(&wanted.to.host), wanted.to.port);
        let has_room = self.wanted.len() < LOOKUPS_MAX;
        self.wanted.push((number, wanted));
        let (sender, bell) = (self.sender.clone(), Arc::clone(&self.bell));
        let search = move || {
            // The core may be gone by now, and nobody waits any more.
            let _ = sender.send((number, find(&host, port)));
            bell.ring();
        };
        let started = match has_room {
            true => std::thread::Builder::new().name("lookup".to_owned()).spawn(search).map(drop),
            false => Err(io::Error::other("too many pending DNS lookups")),
        };
        if let Err(error) = started {
            let _ = self.sender.send((number, Err(error)));
            self.bell.ring();
        }
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.wanted.is_empty()
    }

    /// The next search that has come to its end.
    pub(crate) fn next(&mut self) -> Option<(Wanted, Found)> {
        while let Ok((number, found)) = self.results.try_recv() {
            if let Some(place) = self.wanted.iter().position(|(other, _)| *other == number) {
                return Some((self.wanted.swap_remove(place).1, found));
            }
        }
        None
    }

    /// The machine at `seat` has stopped: what it wanted is not told.
    pub(crate) fn forget(&mut self, seat: Seat) {
        self.wanted.retain(|(_, wanted)| wanted.seat != seat);
    }
}

fn find(host: &str, port: u16) -> Found {
    let found: Vec<SocketAddr> = (host, port).to_socket_addrs()?.collect();
    if found.is_empty() {
        return Err(io::Error::new(io::ErrorKind::NotFound, "the host has no address"));
    }
    Ok(found)
}
