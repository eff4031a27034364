//! Reads the flight recorders of a cluster's nodes. All times are those of this machine's clock.

use std::ops::Range;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;
use std::time::{Duration, Instant};

use base::{CompactSort, SortedMap};
use protocol::extensions::RECORDING_TAG;
use protocol::{DescribeClusterRequest, ErrorCode, UnknownTags};
use recording::{Missing, Page, Query, Recording, Recordings};

use crate::error::{check, is_unsupported};
use crate::session::Route;
use crate::{Client, ClientSettings, Error, Result, Session, join_address, now_ms, requests};

/// A full recording has a quarter of this.
const PAGES_MAX: usize = 1_440;
/// A firewall often hides the controllers, and the quorum may be lost.
const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(2);

/// A node's id, its `HOST:PORT` and how to connect.
pub type Node = (i32, String, ClientSettings);
type Outcome = std::result::Result<Recording, Missing>;

/// The recordings of all registered brokers and of the voters, within `timeout`.
///
/// # Errors
/// No broker has listed the nodes.
pub fn collect(session: &mut Session, range: Range<i64>, timeout: Duration) -> Result<Recordings> {
    let (mut readers, settings) = (Readers::new(range, timeout), session.settings().clone());
    let mut session = session.fork_with_timeout(timeout / 4).with_retry_timeout(timeout / 2);
    let cluster = session.on_any_broker(|client| {
        let include_fenced_brokers = client.version::<DescribeClusterRequest>()? >= 2;
        let request = DescribeClusterRequest { include_fenced_brokers, ..Default::default() };
        let response = client.call(&request)?;
        check(response.error_code, &response.error_message).map(|()| response)
    })?;
    for it in &cluster.brokers {
        readers.start((it.broker_id, join_address(&it.host, it.port), settings.clone()));
    }
    let (mut session, limit) =
        (session.with_retry_timeout(Duration::ZERO), CONTROLLER_TIMEOUT.min(timeout / 4));
    let voters =
        session.call(Route::Any, &requests::describe_quorum(), limit, &|it, _| Ok(it.nodes));
    for voter in voters.unwrap_or_default() {
        if let Some(it) = voter.listeners.first() {
            let address = join_address(&it.host, it.port.into());
            readers.start((voter.node_id, address, settings.clone().with_timeout(limit)));
        }
    }
    Ok(readers.finish())
}

/// The recordings of these nodes, within `timeout`.
pub fn collect_from(nodes: Vec<Node>, range: Range<i64>, timeout: Duration) -> Recordings {
    let mut readers = Readers::new(range, timeout);
    nodes.into_iter().for_each(|node| readers.start(node));
    readers.finish()
}

/// One node's recording. At the deadline it asks for no older page.
///
/// # Errors
/// Why the node has given none.
pub fn read(client: &mut Client, range: Range<i64>, deadline: Instant) -> Outcome {
    read_pages(&mut |query| ask(client, query), range, deadline)
}

fn read_pages(
    ask: &mut dyn FnMut(Query) -> std::result::Result<Page, Missing>,
    range: Range<i64>,
    deadline: Instant,
) -> Outcome {
    let sent_ms = now_ms();
    let probe = ask(Query { until_ms: i64::MIN, ..Query::ALL })?;
    // A time within the round trip shows no difference, however late the node has answered.
    let read_ms = probe.now_ms.min(now_ms()).max(sent_ms);
    let (node, data_shards, clock_ahead_ms) =
        (probe.node, probe.data_shards, probe.now_ms.saturating_sub(read_ms));
    let mut all = Recording { node, data_shards, clock_ahead_ms, read_ms, ..Recording::default() };
    let [since_ms, until_ms] = [range.start, range.end].map(|it| it.saturating_add(clock_ahead_ms));
    let mut cursor = None;
    for _ in 0..PAGES_MAX {
        let page = ask(Query { since_ms, until_ms, cursor })?;
        let mut entries = page.entries().ok_or_else(malformed)?;
        entries.retain(|it| it.end_ms() >= since_ms && it.start_ms < until_ms);
        entries.iter_mut().for_each(|it| it.start_ms = it.start_ms.saturating_sub(clock_ahead_ms));
        all.entries.append(&mut entries);
        all.complete_since_ms = page.complete_since_ms.saturating_sub(clock_ahead_ms);
        cursor = page.next;
        if cursor.is_none() || Instant::now() >= deadline {
            break;
        }
    }
    all.entries.compact_sort_by_key(|it| it.start_ms);
    Ok(all)
}

fn ask(client: &mut Client, query: Query) -> std::result::Result<Page, Missing> {
    let unknown_tags = UnknownTags(vec![(RECORDING_TAG, query.encode().into())]);
    let request = DescribeClusterRequest { unknown_tags, ..Default::default() };
    let response = client.call(&request).map_err(|error| missing(&error))?;
    if response.error_code == ErrorCode::CLUSTER_AUTHORIZATION_FAILED {
        return Err(Missing::Denied);
    }
    let field = response.unknown_tags.get(RECORDING_TAG).ok_or(Missing::Unsupported)?;
    Page::decode(field).ok_or_else(malformed)
}

fn missing(error: &Error) -> Missing {
    if is_unsupported(error) {
        Missing::Unsupported
    } else {
        Missing::Unreachable(error.to_string())
    }
}

fn malformed() -> Missing {
    Missing::Unreachable("its recording is malformed".into())
}

/// A thread for each node. One that misses the deadline is left to its own timeouts.
struct Readers {
    range: Range<i64>,
    timeout: Duration,
    started: Instant,
    outcomes: SortedMap<i32, Outcome>,
    sender: Sender<(i32, Outcome)>,
    results: Receiver<(i32, Outcome)>,
}

impl Readers {
    fn new(range: Range<i64>, timeout: Duration) -> Self {
        let (sender, results) = channel();
        Self {
            range,
            timeout,
            started: Instant::now(),
            outcomes: SortedMap::new(),
            sender,
            results,
        }
    }

    /// Ignores a node that is being read.
    fn start(&mut self, (id, address, settings): Node) {
        if self.outcomes.contains_key(&id) {
            return;
        }
        let (sender, range) = (self.sender.clone(), self.range.clone());
        // The rest of the time is for the last page.
        let deadline = self.started + self.timeout * 9 / 10;
        let (timeout, silence) =
            (settings.timeout().min(self.timeout), format!("{address} did not answer in time"));
        let reader = thread::Builder::new().spawn(move || {
            let client = Client::open(&address, &settings.with_timeout(timeout));
            let client = client.map_err(|error| missing(&error));
            let outcome = match client.and_then(|mut it| read(&mut it, range, deadline)) {
                Ok(it) if it.node != id => {
                    Err(Missing::Unreachable(format!("{address} is node {}", it.node)))
                }
                outcome => outcome,
            };
            let _ = sender.send((id, outcome));
        });
        let error = reader.map_or_else(|error| error.to_string(), |_| silence);
        self.outcomes.insert(id, Err(Missing::Unreachable(error)));
    }

    fn finish(mut self) -> Recordings {
        drop(self.sender);
        let remaining = || self.timeout.saturating_sub(self.started.elapsed());
        while let Ok((id, outcome)) = self.results.recv_timeout(remaining()) {
            self.outcomes.insert(id, outcome);
        }
        let mut all = Recordings::default();
        for (id, outcome) in self.outcomes {
            match outcome {
                Ok(recording) => all.nodes.push(recording),
                Err(missing) => all.missing.push((id, missing)),
            }
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use recording::{Archivist, Entry, Event, Recorder};

    use super::*;

    const HOUR_MS: i64 = 3_600_000;

    #[test]
    fn pages_are_joined_in_the_readers_time_until_the_deadline() {
        let (recorder, start_ms) = (Recorder::default(), now_ms());
        let (mut archivist, ahead_ms) = (Archivist::new(recorder.clone(), 1), 100 * HOUR_MS);
        for hour in 0..12 {
            let mono = base::Instant::ZERO + base::millis(hour * HOUR_MS);
            let event = Event::Demotion { broker: 1, reason: Some("x".repeat(8_000).into()) };
            recorder.add(Entry::new(mono, Duration::ZERO, event));
            archivist.archive(base::Now { mono, wall_ms: start_ms + ahead_ms + hour * HOUR_MS });
        }
        let ask = &mut |query: Query| Ok(query.run(&recorder, 1, 1, now_ms() + ahead_ms));
        let hour = |ms: i64| (ms - start_ms + HOUR_MS / 2) / HOUR_MS;
        for (seconds, hours, complete) in [(600, 1..12, 0), (0, 8..12, 7)] {
            let deadline = Instant::now() + Duration::from_secs(seconds);
            let read = read_pages(ask, start_ms + HOUR_MS / 2..i64::MAX, deadline).unwrap();
            assert!(read.entries.iter().map(|it| hour(it.start_ms)).eq(hours));
            assert_eq!(hour(read.complete_since_ms), complete);
        }
    }

    #[test]
    fn a_silent_node_is_reported() {
        let silent = TcpListener::bind("127.0.0.1:0").unwrap();
        let node = (7, silent.local_addr().unwrap().to_string(), ClientSettings::default());
        let all = collect_from(vec![node], 0..1, Duration::from_millis(20));
        assert!(matches!(all.missing[..], [(7, Missing::Unreachable(_))]), "{all:?}");
    }
}
