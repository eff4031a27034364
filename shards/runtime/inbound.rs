//! Lets any thread end the inbound connections of a shard whose own thread is blocked.

use std::collections::BTreeMap;
use std::os::fd::{AsFd, AsRawFd, RawFd};
use std::sync::{Arc, MutexGuard, PoisonError, Weak};

use io_api::ShardId;
use uring::{Listener, Socket};

/// The most waiting connections that one call closes on each listener, because clients reconnect.
const CLOSED_PER_LISTENER_MAX: usize = 1_024;

/// The listeners and the accepted connections of a node. No system call is made under its lock, so
/// a blocked thread never holds it.
#[derive(Default)]
#[allow(clippy::disallowed_types)]
pub(crate) struct Inbound(std::sync::Mutex<Sockets>);

#[derive(Default)]
struct Sockets {
    /// A closed connection stays until its descriptor is reused, so closing needs no lock.
    connections: BTreeMap<RawFd, (ShardId, Weak<Socket>)>,
    listeners: Vec<(ShardId, Weak<Listener>)>,
}

impl Inbound {
    pub(crate) fn add_listener(&self, shard: ShardId, listener: &Arc<Listener>) {
        let listeners = &mut self.lock().listeners;
        listeners.retain(|(_, it)| it.strong_count() > 0);
        listeners.push((shard, Arc::downgrade(listener)));
    }

    /// The sender of a connection calls this, because `shard` may be blocked before it arrives.
    pub(crate) fn assign(&self, shard: ShardId, socket: &Arc<Socket>) {
        self.lock().connections.insert(socket.as_fd().as_raw_fd(), (shard, Arc::downgrade(socket)));
    }

    /// Performs [`io_api::SocketEffect::DisconnectShard`].
    pub(crate) fn disconnect(&self, shard: ShardId) {
        let mut sockets = self.lock();
        let own = sockets.connections.extract_if(.., |_, (owner, _)| *owner == shard);
        let connections = Vec::from_iter(own.map(|(_, (_, socket))| socket));
        let listeners = sockets.listeners.clone();
        drop(sockets);
        connections.iter().filter_map(Weak::upgrade).for_each(|it| it.shut_down());
        let own = listeners.iter().filter(|(owner, _)| *owner == shard);
        for listener in own.filter_map(|(_, it)| it.upgrade()) {
            listener.close_waiting(CLOSED_PER_LISTENER_MAX);
        }
    }

    fn lock(&self) -> MutexGuard<'_, Sockets> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods)] // The test performs real I/O.
mod tests {
    use std::io::Read;
    use std::net::{TcpListener, TcpStream};

    use uring::SocketBuffers;

    use super::*;

    #[test]
    fn only_the_connections_of_the_blocked_shard_end() {
        let (inbound, source) = (Inbound::default(), TcpListener::bind("127.0.0.1:0").unwrap());
        let connect = |homes: &[u16]| {
            let client = TcpStream::connect(source.local_addr().unwrap()).unwrap();
            let socket = Arc::new(Socket::accepted(source.accept().unwrap().0.into()).unwrap());
            homes.iter().for_each(|home| inbound.assign(ShardId(*home), &socket));
            (client, socket)
        };
        let [mut blocked, mut moved_away] = [connect(&[0]), connect(&[0, 1])];
        let address = "127.0.0.1:0".parse().unwrap();
        let listener = Arc::new(Listener::open(address, 8, SocketBuffers::default()).unwrap());
        inbound.add_listener(ShardId(0), &listener);
        let mut waiting = TcpStream::connect(listener.address().unwrap()).unwrap();
        inbound.disconnect(ShardId(0));
        moved_away.1.send_one(b"x").unwrap();
        let clients = [&mut blocked.0, &mut waiting, &mut moved_away.0];
        assert_eq!(clients.map(|it| it.read(&mut [0]).unwrap()), [0, 0, 1]);
    }
}
