//! The links between the nodes and their clients. A proxy in front of each node learns from the
//! client id who is calling, applies the faults of both ends, and counts the requests.
#![allow(clippy::disallowed_types, reason = "the proxies' threads share the state")]

use std::collections::BTreeMap;
use std::mem;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use harness::{Link, Watcher, Watchers};

use super::scene::Kind;

/// The start of the client id of every producer and consumer.
pub(super) const APPLICATION: &str = "app-";

const ROUND_TRIP: Duration = Duration::from_millis(300);
/// The bytes of a request before the length of its client id.
const CLIENT_ID_POSITION: usize = 12;

/// The time as the clients print it.
pub(super) fn now_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).expect("a time after 1970").as_millis() as u64
}

#[derive(Debug, Clone, Default)]
pub(super) struct Network(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    faults: BTreeMap<i32, Kind>,
    /// The times of each application's requests, by its client id.
    requests: BTreeMap<String, Vec<u64>>,
}

impl Network {
    /// Applies a cut, an outage or a delay to a node while `wait` runs.
    pub(super) fn with_fault(&self, node: i32, kind: Kind, wait: impl FnOnce()) {
        self.state().faults.insert(node, kind);
        wait();
        self.state().faults.remove(&node);
    }

    pub(super) fn take_requests(&self) -> BTreeMap<String, Vec<u64>> {
        mem::take(&mut self.state().requests)
    }

    /// The watchers of a node's proxy.
    pub(super) fn entrance(&self, node: i32) -> impl Watchers + use<> {
        Entrance { network: self.clone(), node }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("no thread has panicked")
    }
}

#[derive(Debug, Clone)]
struct Entrance {
    network: Network,
    node: i32,
}

impl Watchers for Entrance {
    fn watch(&self) -> Box<dyn Watcher> {
        Box::new(Connection { to: self.clone(), from: Mutex::default() })
    }
}

#[derive(Debug)]
struct Connection {
    to: Entrance,
    from: Mutex<Caller>,
}

#[derive(Debug, Default)]
struct Caller {
    client_id: String,
    /// The start of an incomplete request.
    bytes: Vec<u8>,
}

impl Caller {
    /// Removes a complete request, and notes its client id.
    fn take_request(&mut self) -> Option<()> {
        let length = 4 + u32::from_be_bytes(*self.bytes.first_chunk()?) as usize;
        let rest = self.bytes.get(CLIENT_ID_POSITION..length)?;
        let (id_length, rest) = rest.split_first_chunk()?;
        let id = rest.get(..u16::from_be_bytes(*id_length).into()).unwrap_or_default();
        self.client_id = String::from_utf8_lossy(id).into();
        self.bytes.drain(..length);
        Some(())
    }

    /// In both implementations, the first number in a node's client ids is its own id.
    fn node(&self) -> Option<i32> {
        self.client_id.split(|it: char| !it.is_ascii_digit()).find_map(|it| it.parse().ok())
    }
}

impl Watcher for Connection {
    fn on_request(&self, bytes: &[u8]) {
        let mut caller = self.from.lock().expect("no thread has panicked");
        caller.bytes.extend_from_slice(bytes);
        while caller.take_request().is_some() {
            if caller.client_id.starts_with(APPLICATION) {
                let requests = &mut self.to.network.state().requests;
                requests.entry(caller.client_id.clone()).or_default().push(now_ms());
            }
        }
    }

    /// The campaign's own client is neither an application nor a node, so it meets no fault.
    fn link(&self) -> Link {
        let caller = self.from.lock().expect("no thread has panicked");
        let state = self.to.network.state();
        let fault = |node| state.faults.get(&node).copied();
        if caller.client_id.starts_with(APPLICATION) {
            return if fault(self.to.node) == Some(Kind::Outage) { Link::Held } else { Link::Up };
        }
        let Some(from) = caller.node().filter(|it| *it != self.to.node) else { return Link::Up };
        match [fault(from), fault(self.to.node)] {
            [None, None] => Link::Up,
            [None | Some(Kind::Delay), None | Some(Kind::Delay)] => Link::Distant(ROUND_TRIP),
            _ => Link::Held,
        }
    }
}
