//! DNS resolution. `getaddrinfo` can block for seconds, so it runs on threads of the node.

use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::Arc;

use base::{HostPort, Locked, SortedMap};
use io_api::Token;
use uring::{EventFd, JobQueue};

use crate::mailbox::Mailbox;
use crate::transport::Transport;

/// The limit of names that a node looks up at once.
pub(crate) const LOOKUP_THREADS_MAX: usize = 16;
/// The limit of pending lookups per resolver.
const LOOKUPS_MAX: usize = 256;

/// A lookup for a `Connect` or `Resolve` effect.
#[derive(Debug)]
pub(crate) struct Lookup {
    pub(crate) token: Token,
    pub(crate) to: HostPort,
    pub(crate) transport: Transport,
}

/// A success has at least one address.
type LookupResult = io::Result<Vec<SocketAddr>>;
type Waiter = Box<dyn FnOnce(&LookupResult) + Send>;

/// A node's lookups. Shards that ask for a name at the same time share one call.
pub(crate) struct Lookups {
    jobs: JobQueue,
    waiters: Locked<SortedMap<Arc<str>, Vec<Waiter>>>,
    resolve: fn(&str) -> LookupResult,
}

impl Lookups {
    pub(crate) fn new(jobs: JobQueue) -> Arc<Self> {
        Arc::new(Self { jobs, waiters: Locked::default(), resolve })
    }

    fn look_up(self: &Arc<Self>, host: Arc<str>, waiter: Waiter) {
        let is_first = self.waiters.with(|all| {
            let waiters = all.entry(Arc::clone(&host)).or_default();
            waiters.push(waiter);
            waiters.len() == 1
        });
        if is_first {
            let this = Arc::clone(self);
            self.jobs.submit(Box::new(move || {
                let result = (this.resolve)(&host);
                let waiters = this.waiters.with(|all| all.remove(&host));
                waiters.into_iter().flatten().for_each(|waiter| waiter(&result));
            }));
        }
    }
}

/// One core's pending lookups.
pub(crate) struct Resolver {
    lookups: Arc<Lookups>,
    results: Mailbox<(u64, LookupResult)>,
    /// The lookups in flight, with their ids.
    pending: Vec<(u64, Lookup)>,
    next_id: u64,
}

impl Resolver {
    pub(crate) fn new(lookups: Arc<Lookups>, eventfd: Arc<EventFd>) -> Self {
        Self { lookups, results: Mailbox::new(eventfd), pending: Vec::new(), next_id: 0 }
    }

    /// Starts a lookup. The eventfd is notified when [`Resolver::next`] has its result.
    pub(crate) fn start(&mut self, lookup: Lookup) {
        let id = self.next_id;
        self.next_id += 1;
        let (host, port) = (Arc::clone(&lookup.to.host), lookup.to.port);
        let has_room = self.pending.len() < LOOKUPS_MAX;
        self.pending.push((id, lookup));
        let deliver = self.results.delivery();
        let waiter = move |result: &LookupResult| {
            let mut result = match result {
                Ok(addresses) => Ok(addresses.clone()),
                Err(error) => Err(io::Error::new(error.kind(), error.to_string())),
            };
            result.iter_mut().flatten().for_each(|address| address.set_port(port));
            deliver((id, result));
        };
        if has_room {
            self.lookups.look_up(host, Box::new(waiter));
        } else {
            waiter(&Err(io::Error::other("too many pending DNS lookups")));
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
    pub(crate) fn forget(&mut self) {
        self.pending.clear();
    }
}

fn resolve(host: &str) -> LookupResult {
    let addresses: Vec<SocketAddr> = (host, 0).to_socket_addrs()?.collect();
    if addresses.is_empty() {
        return Err(io::Error::new(io::ErrorKind::NotFound, "the host has no address"));
    }
    Ok(addresses)
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use uring::ThreadPool;

    use super::*;

    #[test]
    fn cores_share_the_lookup_of_a_name_and_each_keeps_its_port() {
        static CALLS: AtomicUsize = AtomicUsize::new(0);
        static ALL_STARTED: Barrier = Barrier::new(2);
        let pool = ThreadPool::start("lookup", &[LOOKUP_THREADS_MAX], |_| {}).unwrap();
        let resolve = |_: &str| {
            if CALLS.fetch_add(1, Ordering::Relaxed) == 0 {
                ALL_STARTED.wait();
            }
            Ok(vec![SocketAddr::from(([127, 0, 0, 1], 0))])
        };
        let lookups =
            Arc::new(Lookups { jobs: pool.queue(0), waiters: Locked::default(), resolve });
        let eventfd = Arc::new(EventFd::new().unwrap());
        let start = |port| {
            let mut resolver = Resolver::new(Arc::clone(&lookups), Arc::clone(&eventfd));
            let (to, transport) = (HostPort::new("peer", port), Transport::Plain);
            resolver.start(Lookup { token: Token::NONE, to, transport });
            (port, resolver)
        };
        let resolvers: Vec<_> = (1..=63).map(start).collect();
        ALL_STARTED.wait();
        ThreadPool::close([&pool], base::Duration::from_secs(30));
        for (port, mut resolver) in resolvers {
            assert_eq!(resolver.next().unwrap().1.unwrap()[0].port(), port);
        }
        assert_eq!(CALLS.load(Ordering::Relaxed), 1);
    }
}
