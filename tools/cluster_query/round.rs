//! One round of queries to all brokers.
//!
//! | Step | Why here |
//! |---|---|
//! | connect | A hung broker drops out before any figure is read, so it cannot skew the others. |
//! | groups | Commits are read before offsets, so that no commit is beyond the end of its log. |
//! | partitions | |
//! | transactions | A transaction that a leader has reported is known to its coordinator by now. |
//!
//! The inputs of the health model come from the queries of a [`Survey`](crate::Survey), except for
//! the metadata, which the node has itself. The quorum is described beside the steps.

use std::net::Shutdown;
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use base::SortedMap;
use client::{Client, ClientSettings, Error, ErrorKind, Result, Session, join_address};
use cluster_state::{
    BrokerStatus, Coordinated, Group, GroupType, IncomingReplica, LogDir, PartitionId,
    PartitionState, Snapshot, StoredTopic, Traffic, Transaction,
};
use protocol::ErrorCode;

use crate::groups::{GROUPS_PER_REQUEST, describe_groups, list_groups};
use crate::logs::{log_offsets, replicas, tiers_of};
use crate::node::{MIN_ISR, log_dir, min_isr, node_configs, refusal, release};
use crate::quorum::Quorum;
use crate::topic_use::{stored_topics, used_log_dirs};
use crate::traffic::traffic;
use crate::transactions::list_transactions;

/// For all requests of one step. The client's timeout bounds only each read.
const STEP_TIMEOUT: Duration = Duration::from_secs(10);
/// Enough to replace a connection that the broker has closed.
const QUORUM_RETRY_TIMEOUT: Duration = Duration::from_millis(100);
/// Per broker, like the next limit.
const GROUPS_MAX: usize = 10_000;
/// Members, assigned partitions and offsets. Further groups are listed but not described.
const GROUP_ENTRIES_MAX: usize = 500_000;
/// The entries of one group, so that it cannot take the place of all others.
const SINGLE_GROUP_ENTRIES_MAX: usize = 50_000;
const TOO_MANY_ENTRIES: &str = "its coordinator has too many members and offsets to read them all";

/// A broker to query.
#[derive(Debug)]
pub struct Target {
    /// The node id.
    pub id: i32,
    /// How to connect, or why that is not attempted.
    pub endpoint: std::result::Result<Endpoint, String>,
    /// The partitions that it leads.
    pub led: Vec<PartitionId>,
    /// Those of them that are tiered.
    pub tiered: Vec<PartitionId>,
    /// The partitions that are being reassigned, and of which it has an out-of-sync replica.
    pub incoming: Vec<PartitionId>,
    /// Whether its default of `min.insync.replicas` is needed, because the metadata has none.
    pub needs_min_isr: bool,
}

/// A listener of a broker.
#[derive(Clone, Debug)]
pub struct Endpoint {
    /// `HOST:PORT`.
    pub address: String,
    /// The credentials and the request timeout.
    pub settings: ClientSettings,
}

/// The connections that the last round left open.
#[derive(Default)]
pub(crate) struct Connections {
    /// By node id and address.
    brokers: SortedMap<(i32, String), Client>,
    /// Separate, because a request to the controller can time out on a healthy broker.
    quorum: Option<Session>,
}

pub(crate) struct Round {
    pub(crate) snapshot: Snapshot,
    /// When the partitions were read.
    pub(crate) read_at: Instant,
    /// A measure of the brokers' work. Omits connecting, and steps that waited for a timeout.
    pub(crate) duration: Duration,
}

/// The progress of a round on one broker.
struct Query {
    target: Target,
    /// None after the connection has failed.
    client: Option<Client>,
    error: Option<String>,
    /// Whether a request of the current step has timed out.
    timed_out: bool,
    directories: Vec<LogDir>,
    min_isr: Option<usize>,
    groups: Vec<Group>,
    partitions: Vec<(PartitionId, PartitionState)>,
    incoming: Vec<((PartitionId, i32), IncomingReplica)>,
    transactions: Vec<Transaction>,
    traffic: Option<Traffic>,
    stored: SortedMap<Arc<str>, StoredTopic>,
    release: Option<String>,
}

/// The groups and the stored topics of the brokers in the session's metadata, for
/// [`Snapshot::usage`]. It has no offsets and no transactions.
pub fn usage_snapshot(session: &Session) -> Snapshot {
    let mut queries = Vec::from_iter(session.metadata.brokers.values().map(|it| {
        let (address, settings) = (join_address(&it.host, it.port), session.settings().clone());
        let (led, tiered, incoming) = Default::default();
        let endpoint = Ok(Endpoint { address, settings });
        let target =
            Target { id: it.node_id, endpoint, led, tiered, incoming, needs_min_isr: false };
        Query::new(target, None)
    }));
    for step in [Query::connect, Query::read_groups, Query::read_partitions] {
        in_parallel(&mut queries, step);
    }
    let mut snapshot = Snapshot::default();
    queries.into_iter().for_each(|query| _ = query.finish(&mut snapshot));
    count_groups(&mut snapshot);
    snapshot
}

impl Connections {
    pub(crate) fn query(&mut self, targets: Vec<Target>) -> Round {
        let mut open = std::mem::take(&mut self.brokers);
        let mut queries = Vec::from_iter(targets.into_iter().map(|target| {
            let client = target.key().and_then(|key| open.remove(&key));
            Query::new(target, client)
        }));
        in_parallel(&mut queries, Query::connect);
        let connected = queries.iter().filter(|query| query.client.is_some());
        let endpoints = Vec::from_iter(connected.filter_map(|it| it.target.endpoint.clone().ok()));
        let mut round = thread::scope(|scope| {
            let quorum =
                thread::Builder::new().spawn_scoped(scope, || self.describe_quorum(&endpoints));
            let mut round = read(&mut queries);
            let quorum = quorum.ok().and_then(|it| it.join().expect("a panic aborts"));
            if let Some(quorum) = quorum {
                round.snapshot.lagging_voters = Some(quorum.lagging);
                round.snapshot.clock_skews = quorum.clock_skews;
            }
            round
        });
        for query in queries {
            self.brokers.extend(query.target.key().zip(query.finish(&mut round.snapshot)));
        }
        round.snapshot.rank_groups();
        count_groups(&mut round.snapshot);
        round.snapshot.measure_backlogs();
        round
    }

    /// After a failure, the next round starts with the current brokers and credentials.
    fn describe_quorum(&mut self, endpoints: &[Endpoint]) -> Option<Quorum> {
        let (kept, settings) = (self.quorum.take(), &endpoints.first()?.settings);
        let mut session = kept.unwrap_or_else(|| {
            let addresses = endpoints.iter().map(|it| it.address.clone()).collect();
            Session::new(addresses, settings.clone()).with_retry_timeout(QUORUM_RETRY_TIMEOUT)
        });
        let quorum = Quorum::describe(&mut session).ok()?;
        self.quorum = Some(session);
        Some(quorum)
    }
}

/// Runs the steps after the first. Their results stay in the queries.
fn read(queries: &mut [Query]) -> Round {
    let mut duration = in_parallel(queries, Query::read_groups);
    let read_at = Instant::now();
    let time_ms = client::now_ms();
    duration += in_parallel(queries, Query::read_partitions);
    duration += in_parallel(queries, Query::read_transactions);
    Round { snapshot: Snapshot { time_ms, ..Snapshot::default() }, read_at, duration }
}

impl Target {
    fn key(&self) -> Option<(i32, String)> {
        Some((self.id, self.endpoint.as_ref().ok()?.address.clone()))
    }
}

/// Runs a step on a thread per broker. At the deadline it closes the unfinished ones' sockets.
/// Returns the step's share of [`Round::duration`].
fn in_parallel(queries: &mut [Query], step: fn(&mut Query) -> Result<()>) -> Duration {
    let started = Instant::now();
    queries.iter_mut().for_each(|query| query.timed_out = false);
    let results: Vec<Result<()>> = thread::scope(|scope| {
        let running = Vec::from_iter(queries.iter_mut().map(|query| {
            let socket = query.client.as_ref().map(|it| it.socket().try_clone()).transpose()?;
            let (sender, result) = mpsc::channel();
            thread::Builder::new().spawn_scoped(scope, move || sender.send(step(query)))?;
            Result::Ok((socket, result))
        }));
        Vec::from_iter(running.into_iter().map(|running| {
            let (socket, result) = running?;
            let remaining = STEP_TIMEOUT.saturating_sub(started.elapsed());
            result.recv_timeout(remaining).unwrap_or_else(|_| {
                socket.map_or(Ok(()), |socket| socket.shutdown(Shutdown::Both))?;
                Err(Error::new(ErrorKind::Timeout, "timed out"))
            })
        }))
    });
    for (query, result) in queries.iter_mut().zip(results) {
        result.unwrap_or_else(|error| query.fail(&error));
    }
    if queries.iter().any(|query| query.timed_out) { Duration::ZERO } else { started.elapsed() }
}

impl Query {
    fn new(target: Target, client: Option<Client>) -> Self {
        Self {
            client,
            error: target.endpoint.as_ref().err().cloned(),
            target,
            timed_out: false,
            directories: Vec::new(),
            min_isr: None,
            groups: Vec::new(),
            partitions: Vec::new(),
            incoming: Vec::new(),
            transactions: Vec::new(),
            traffic: None,
            stored: SortedMap::new(),
            release: None,
        }
    }

    /// Replaces a connection that a restart or the end of its SASL session has closed.
    fn connect(&mut self) -> Result<()> {
        let Ok(Endpoint { address, settings }) = &self.target.endpoint else { return Ok(()) };
        let kept = self.client.take().map(|mut client| client.api_versions().map(|_| client));
        let kept = kept.filter(|it| it.as_ref().err().is_none_or(is_timeout));
        let client = kept.unwrap_or_else(|| Client::open(address, settings));
        self.client = Some(client.map_err(|error| match is_timeout(&error) {
            true => Error::new(ErrorKind::Timeout, format!("{address} timed out")),
            false => error.context(address),
        })?);
        Ok(())
    }

    fn read_groups(&mut self) -> Result<()> {
        let Some(client) = &mut self.client else { return Ok(()) };
        let mut groups = list_groups(client)?;
        if groups.len() > GROUPS_MAX {
            self.error = Some(format!("only {GROUPS_MAX} of its {} groups are read", groups.len()));
            groups.truncate(GROUPS_MAX);
        }
        groups.iter_mut().for_each(|it| it.error = Some("it was not described".to_owned()));
        let (share, other): (Vec<_>, _) =
            groups.into_iter().partition(|it| it.kind == GroupType::Share);
        let share_start = other.len();
        self.groups = other.into_iter().chain(share).collect();
        let (other, share) = self.groups.split_at_mut(share_start);
        let mut entries = 0;
        describe_bounded(client, other, &mut entries)?;
        // The coordinator asks other brokers for share offsets, and one of those may be hung.
        match describe_bounded(client, share, &mut entries) {
            Err(error) if is_timeout(&error) => {
                self.fail(&error.context("a share group depends on another broker"));
                self.connect()
            }
            result => result,
        }
    }

    fn read_partitions(&mut self) -> Result<()> {
        let Some(client) = &mut self.client else { return Ok(()) };
        self.traffic = traffic(client)?;
        self.release = refusal(release(client))?.ok();
        if self.target.needs_min_isr {
            let configs = refusal(node_configs(client, self.target.id, Some(&[MIN_ISR])))?;
            self.min_isr = configs.ok().and_then(|it| Some(min_isr(&it)?.0));
        }
        let logs = log_offsets(client, &self.target.led)?;
        let directories = used_log_dirs(client).map_err(|error| match error.kind() {
            ErrorKind::Kafka(code) => Error::kafka(code, None).context("DescribeLogDirs"),
            _ => error,
        });
        let directories = directories.inspect_err(|it| self.fail(it)).unwrap_or_default();
        self.directories = directories.iter().map(log_dir).collect();
        self.stored = stored_topics(&directories);
        let replicas = replicas(&directories);
        let tiers = self.client.as_mut().map(|it| tiers_of(it, &self.target.tiered, &replicas));
        let mut tiers =
            tiers.and_then(|it| it.inspect_err(|it| self.fail(it)).ok()).unwrap_or_default();
        for (id, it) in self.target.incoming.iter().filter_map(|id| replicas.get_key_value(id)) {
            let (size_bytes, usable_bytes) = (it.size_bytes, it.usable_bytes);
            let replica = IncomingReplica { size_bytes, usable_bytes, ..Default::default() };
            self.incoming.push(((id.clone(), self.target.id), replica));
        }
        for (id, log) in logs {
            let size_bytes = replicas.get(&id).map(|it| it.size_bytes);
            let tiers = tiers.remove(&id).and_then(Result::ok);
            match log {
                Ok(log) => self
                    .partitions
                    .push((id, PartitionState { log, size_bytes, rate: None, tiers })),
                // The topic was deleted, or the broker has yet to learn of it.
                Err(it) if it.kind() == ErrorKind::Kafka(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => {
                }
                Err(error) => self.fail(&error.context(format_args!("{}-{}", id.0, id.1))),
            }
        }
        Ok(())
    }

    fn read_transactions(&mut self) -> Result<()> {
        if let Some(client) = &mut self.client {
            self.transactions = list_transactions(client, true)?;
        }
        Ok(())
    }

    fn fail(&mut self, error: &Error) {
        if !matches!(error.kind(), ErrorKind::Kafka(_) | ErrorKind::UnsupportedApi) {
            self.client = None;
        }
        self.timed_out |= is_timeout(error);
        self.error.get_or_insert_with(|| error.to_string());
    }

    /// Adds the results to the snapshot, and returns the connection if it is usable.
    fn finish(self, snapshot: &mut Snapshot) -> Option<Client> {
        let (coordinator, responded) = (self.target.id, self.client.is_some());
        let (was_queried, error) = (self.target.endpoint.is_ok(), self.error);
        let (directories, min_isr) = (self.directories, self.min_isr);
        snapshot.brokers.push(BrokerStatus {
            id: coordinator,
            was_queried,
            responded,
            error,
            directories,
            min_isr,
            release: self.release,
        });
        snapshot
            .usage
            .stored
            .extend(self.stored.into_iter().map(|(it, stored)| ((it, coordinator), stored)));
        snapshot.partitions.extend(self.partitions);
        snapshot.incoming.extend(self.incoming);
        snapshot.traffic.extend(self.traffic.map(|it| (coordinator, it)));
        for state in self.groups {
            // Two brokers can list a group while its coordinator moves.
            if state.error.is_none() || !snapshot.groups.contains_key(&state.id) {
                snapshot.groups.insert(state.id.clone(), Coordinated { coordinator, state });
            }
        }
        for state in self.transactions {
            snapshot.transactions.insert(state.producer_id, Coordinated { coordinator, state });
        }
        self.client
    }
}

/// Two brokers can list a group, so this follows the last of them.
fn count_groups(snapshot: &mut Snapshot) {
    snapshot.usage.add_groups(snapshot.groups.values().map(|it| &it.state));
}

fn describe_bounded(client: &mut Client, groups: &mut [Group], entries: &mut usize) -> Result<()> {
    for batch in groups.chunks_mut(GROUPS_PER_REQUEST) {
        if *entries >= GROUP_ENTRIES_MAX {
            batch.iter_mut().for_each(|group| group.error = Some(TOO_MANY_ENTRIES.to_owned()));
            continue;
        }
        describe_groups(client, batch)?;
        batch.iter_mut().for_each(|group| limit_entries(group, entries));
    }
    Ok(())
}

/// Counts a group's entries, or drops them if they exceed a limit.
fn limit_entries(group: &mut Group, entries: &mut usize) {
    let size = group.members.len() + group.mentioned_partitions().count();
    let reason = if size > SINGLE_GROUP_ENTRIES_MAX {
        "it is too large for the console; use corelane group describe"
    } else {
        *entries += size;
        if *entries <= GROUP_ENTRIES_MAX {
            return;
        }
        TOO_MANY_ENTRIES
    };
    (group.members, group.offsets) = Default::default();
    group.error = Some(reason.to_owned());
}

fn is_timeout(error: &Error) -> bool {
    error.kind() == ErrorKind::Timeout
}

#[cfg(test)]
mod tests {
    use cluster_state::{Group, Member};

    #[test]
    fn entries_are_limited_for_each_group_and_in_total() {
        let mut entries = super::GROUP_ENTRIES_MAX - 10;
        for (size, is_kept) in [(super::SINGLE_GROUP_ENTRIES_MAX, false), (9, true), (1, false)] {
            let member = Member { assignment: vec![("t".into(), 0); size], ..Member::default() };
            let mut group = Group { members: vec![member], ..Group::default() };
            super::limit_entries(&mut group, &mut entries);
            assert_eq!((group.error.is_none(), group.members.len()), (is_kept, is_kept.into()));
        }
    }
}
