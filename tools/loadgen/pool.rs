//! A worker's connections. Whatever blocks runs on background threads, so that an unreachable
//! broker does not delay the records of the others.

use std::os::fd::OwnedFd;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::Duration;
use std::{io, thread};

use base::SortedMap;
use client::session::Route;
use client::{Client, ClientSettings, Session, connect_broker};
use protocol::Str;
use rustix::buffer::spare_capacity;
use rustix::event::epoll::{self, Event, EventData, EventFlags};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;

use crate::leaders::METADATA_TIMEOUT;
use crate::link::{CLIENT_ID, Link};
use crate::payload::Batch;

/// In place of a broker id, a client's connection to its group or transaction coordinator.
pub(crate) const COORDINATOR: i32 = -1;
const RECONNECT_BACKOFF: Duration = Duration::from_millis(50);
const EVENTS_MAX: usize = 256;

/// Identifies a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Key {
    pub(crate) client: usize,
    pub(crate) broker: i32,
}

/// Where a connection leads.
pub(crate) enum Destination {
    /// A leader's `HOST:PORT`.
    Address(String),
    /// The coordinator of this group.
    Group(Str),
    /// The coordinator of this transactional id.
    Transaction(Str),
}

/// The result of an attempt to connect.
pub(crate) type Attempt = (Key, client::Result<Client>);

pub(crate) struct Pool {
    settings: ClientSettings,
    /// Finds coordinators.
    session: Session,
    clients: usize,
    epoll: OwnedFd,
    events: Vec<Event>,
    links: SortedMap<Key, Link>,
    /// The earliest next attempt; `Duration::MAX` while one is in progress.
    reconnect_at: SortedMap<Key, Duration>,
    /// One thread per broker, and one for coordinators. Each client has at most one entry in a
    /// thread's queue.
    connectors: SortedMap<i32, SyncSender<(Key, Destination)>>,
    attempts: (SyncSender<Attempt>, Receiver<Attempt>),
}

impl Pool {
    pub(crate) fn new(session: &Session, clients: usize) -> io::Result<Self> {
        Ok(Self {
            settings: session.settings().clone().with_default_client_id(CLIENT_ID),
            session: session.fork_with_timeout(METADATA_TIMEOUT),
            clients,
            epoll: epoll::create(epoll::CreateFlags::CLOEXEC)?,
            events: Vec::with_capacity(EVENTS_MAX),
            links: SortedMap::new(),
            reconnect_at: SortedMap::new(),
            connectors: SortedMap::new(),
            attempts: sync_channel(EVENTS_MAX),
        })
    }

    pub(crate) fn link(&mut self, key: Key) -> Option<&mut Link> {
        self.links.get_mut(&key)
    }

    pub(crate) fn insert(&mut self, key: Key, client: Client) -> Result<(), String> {
        let socket = client.socket();
        let data = EventData::new_u64((key.client as u64) << 32 | u64::from(key.broker as u32));
        let flags = EventFlags::IN | EventFlags::OUT | EventFlags::ET;
        socket.set_nonblocking(true).map_err(|error| format!("configuring a socket: {error}"))?;
        epoll::add(&self.epoll, socket, data, flags).map_err(|error| format!("epoll: {error}"))?;
        self.links.insert(key, Link::new(client));
        Ok(())
    }

    /// Connects to a broker on the calling thread.
    pub(crate) fn connect_now(&self, broker: i32, address: &str) -> client::Result<Client> {
        connect_broker(broker, address, &self.settings)
    }

    /// Starts to connect, unless an attempt is in progress or has just failed.
    pub(crate) fn connect(
        &mut self,
        now: Duration,
        key: Key,
        destination: impl Fn() -> Destination,
    ) {
        let next_attempt = self.reconnect_at.entry(key).or_default();
        if now < *next_attempt {
            return;
        }
        let connector = self.connectors.entry(key.broker).or_insert_with(|| {
            let (connector, requests) = sync_channel::<(Key, Destination)>(self.clients);
            let (settings, results) = (self.settings.clone(), self.attempts.0.clone());
            let mut session = self.session.fork();
            thread::spawn(move || {
                requests.iter().all(|(key, destination)| {
                    let client = match destination {
                        Destination::Address(to) => connect_broker(key.broker, &to, &settings),
                        Destination::Group(id) => session.connect_to(Route::Group(&id)),
                        Destination::Transaction(id) => session.connect_to(Route::Transaction(&id)),
                    };
                    results.send((key, client)).is_ok()
                })
            });
            connector
        });
        if connector.try_send((key, destination())).is_ok() {
            *next_attempt = Duration::MAX;
        }
    }

    /// Closes a connection or ends a failed attempt. Returns the unacknowledged batches.
    pub(crate) fn close(&mut self, now: Duration, key: Key) -> Vec<Batch> {
        self.reconnect_at.insert(key, now + RECONNECT_BACKOFF);
        self.links.remove(&key).map(Link::close).unwrap_or_default()
    }

    /// The connections with a request in flight since `time` or earlier.
    pub(crate) fn waiting_since(&self, time: Duration) -> Vec<Key> {
        let waits = |link: &Link| link.oldest_sent_at().is_some_and(|sent| sent <= time);
        self.links.iter().filter(|(_, link)| waits(link)).map(|(key, _)| *key).collect()
    }

    pub(crate) fn next_connection(&self) -> Option<Attempt> {
        self.attempts.1.try_recv().ok()
    }

    /// Waits for connections to become readable or writable.
    pub(crate) fn wait(&mut self, timeout: Duration) -> Result<Vec<Key>, String> {
        // epoll's own timeout has a resolution of one millisecond.
        let timeout = Timespec::try_from(timeout).unwrap_or_default();
        let ready = match poll(&mut [PollFd::new(&self.epoll, PollFlags::IN)], Some(&timeout)) {
            Ok(1..) => {
                let events = spare_capacity(&mut self.events);
                epoll::wait(&self.epoll, events, Some(&Timespec::default()))
            }
            other => other,
        };
        if let Some(error) = ready.err().filter(|error| *error != Errno::INTR) {
            return Err(format!("epoll: {error}"));
        }
        let data = self.events.drain(..).map(|event| event.data.u64());
        Ok(data.map(|data| Key { client: (data >> 32) as usize, broker: data as i32 }).collect())
    }
}
