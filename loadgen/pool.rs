//! A worker's connections and metadata. Whatever blocks runs on background threads, so that an
//! unreachable broker does not delay the records of the others.

use std::io;
use std::os::fd::OwnedFd;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::thread;
use std::time::Duration;

use base::SortedMap;
use client::{Client, ClientSettings, Cluster, Layout, connect_broker};
use rustix::buffer::spare_capacity;
use rustix::event::epoll::{self, EventData, EventFlags};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;

use crate::link::{CLIENT_ID, Link};
use crate::producer::{Batch, RETRY_BACKOFF};

const METADATA_MAX_AGE: Duration = Duration::from_secs(5);
/// Short, so that a hung broker is soon replaced as the source of metadata.
const METADATA_TIMEOUT: Duration = Duration::from_secs(2);
const RECONNECT_BACKOFF: Duration = Duration::from_millis(50);
const EVENTS_MAX: usize = 256;

/// Identifies a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Key {
    pub(crate) client: usize,
    pub(crate) broker: i32,
}

/// A result from a background thread.
pub(crate) enum Update {
    Connection(Key, client::Result<Client>),
    Metadata(client::Result<Layout>),
}

pub(crate) struct Pool {
    settings: ClientSettings,
    clients: usize,
    epoll: OwnedFd,
    links: SortedMap<Key, Link>,
    /// The earliest next attempt; `Duration::MAX` while one is in progress.
    reconnect_at: SortedMap<Key, Duration>,
    /// One thread per broker. Each client has at most one entry in its queue.
    connectors: SortedMap<i32, SyncSender<(Key, String)>>,
    refresh: SyncSender<()>,
    updates: (SyncSender<Update>, Receiver<Update>),
}

impl Pool {
    pub(crate) fn new(cluster: &Cluster, topic: &str, clients: usize) -> io::Result<Self> {
        let updates = sync_channel(EVENTS_MAX);
        let (refresh, requests) = sync_channel(1);
        let (mut source, topic) = (cluster.fork_with_timeout(METADATA_TIMEOUT), topic.to_owned());
        let results = updates.0.clone();
        thread::Builder::new().spawn(move || {
            while requests.recv_timeout(METADATA_MAX_AGE) != Err(RecvTimeoutError::Disconnected)
                && results.send(Update::Metadata(source.layout(&topic))).is_ok()
            {
                thread::sleep(RETRY_BACKOFF);
            }
        })?;
        Ok(Self {
            settings: cluster.settings().clone().with_default_client_id(CLIENT_ID),
            clients,
            epoll: epoll::create(epoll::CreateFlags::CLOEXEC)?,
            links: SortedMap::new(),
            reconnect_at: SortedMap::new(),
            connectors: SortedMap::new(),
            refresh,
            updates,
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
    pub(crate) fn connect(&mut self, now: Duration, key: Key, address: &str) {
        self.refresh_metadata();
        let next_attempt = self.reconnect_at.entry(key).or_default();
        if now < *next_attempt {
            return;
        }
        let connector = self.connectors.entry(key.broker).or_insert_with(|| {
            let (connector, requests) = sync_channel::<(Key, String)>(self.clients);
            let (settings, results) = (self.settings.clone(), self.updates.0.clone());
            thread::spawn(move || {
                requests.iter().all(|(key, address)| {
                    let client = connect_broker(key.broker, &address, &settings);
                    results.send(Update::Connection(key, client)).is_ok()
                })
            });
            connector
        });
        if connector.try_send((key, address.to_owned())).is_ok() {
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

    pub(crate) fn refresh_metadata(&self) {
        // If the queue is full, a refresh is pending already.
        let _ = self.refresh.try_send(());
    }

    pub(crate) fn next_update(&self) -> Option<Update> {
        self.updates.1.try_recv().ok()
    }

    /// Waits for connections to become readable or writable.
    pub(crate) fn wait(&mut self, timeout: Duration) -> Result<Vec<Key>, String> {
        // epoll's own timeout has a resolution of one millisecond.
        let timeout = Timespec::try_from(timeout).unwrap_or_default();
        let mut events = Vec::with_capacity(EVENTS_MAX);
        let ready = match poll(&mut [PollFd::new(&self.epoll, PollFlags::IN)], Some(&timeout)) {
            Ok(1..) => {
                let events = spare_capacity(&mut events);
                epoll::wait(&self.epoll, events, Some(&Timespec::default()))
            }
            other => other,
        };
        if let Some(error) = ready.err().filter(|error| *error != Errno::INTR) {
            return Err(format!("epoll: {error}"));
        }
        let data = events.into_iter().map(|event| event.data.u64());
        Ok(data.map(|data| Key { client: (data >> 32) as usize, broker: data as i32 }).collect())
    }
}
