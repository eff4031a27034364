//! The leaders of a step's partitions, and the thread that keeps them current.

use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::mpsc::{RecvTimeoutError, SyncSender, sync_channel};
use std::time::{Duration, Instant};
use std::{io, thread};

use base::{Locked, SortedMap, SortedSet, Uuid};
use client::error::unavailable;
use client::requests::{LATEST, list_offsets_topic};
use client::session::Metadata;
use client::{Session, join_address, succeeded};
use protocol::{ErrorCode, ListOffsetsRequest, Str};

use crate::link::RETRY_BACKOFF;
use crate::topics::Topics;

/// Short, so that a hung broker is soon replaced as the source of metadata.
pub(crate) const METADATA_TIMEOUT: Duration = Duration::from_secs(2);
const METADATA_MAX_AGE: Duration = Duration::from_secs(5);
/// A broker whose metadata lags may not know a new topic yet.
const MISSING_TOPIC_GRACE: Duration = Duration::from_secs(2);
const NO_LEADER: i32 = -1;

#[derive(Debug, PartialEq)]
pub(crate) struct Leaders {
    /// `HOST:PORT` by broker id.
    pub(crate) brokers: SortedMap<i32, String>,
    /// By partition number; -1 if there is none.
    pub(crate) of_partition: Arc<[i32]>,
    /// The distinct leaders of each scope.
    pub(crate) of_scope: Vec<Vec<i32>>,
}

/// The state of the topics when all their leaders respond.
pub(crate) struct Survey {
    pub(crate) topics: Arc<Topics>,
    pub(crate) leaders: Arc<Leaders>,
    /// By partition number.
    pub(crate) end_offsets: Vec<i64>,
    /// Of the first partition.
    pub(crate) replication_factor: usize,
}

/// Fetches metadata in the background, once for all workers. Dropping it ends the thread.
pub(crate) struct Watcher {
    latest: Arc<Locked<Update>>,
    refresh: SyncSender<()>,
    under_replicated_max: Arc<AtomicU32>,
}

/// The number of refreshes so far, and the leaders or the reason to end the step.
pub(crate) type Update = (u64, Result<Arc<Leaders>, String>);

impl Leaders {
    fn new(topics: &Topics, metadata: &Metadata) -> Self {
        let brokers =
            metadata.brokers.iter().map(|(id, it)| (*id, join_address(&it.host, it.port)));
        let brokers = SortedMap::from_iter(brokers);
        let mut leaders = vec![NO_LEADER; topics.partition_count()];
        for topic in topics.all() {
            let Some(described) = metadata.topics.get(&topic.name) else { continue };
            for it in described.partitions.iter().filter(|it| brokers.contains_key(&it.leader_id)) {
                if let Some(number) = topic.number(it.partition_index) {
                    leaders[number as usize] = it.leader_id;
                }
            }
        }
        let of_scope = topics.scopes.iter().map(|scope| {
            let all = scope.clone().map(|number| leaders[number as usize]);
            Vec::from_iter(SortedSet::from_iter(all.filter(|it| *it != NO_LEADER)))
        });
        Self { brokers, of_scope: of_scope.collect(), of_partition: leaders.into() }
    }

    /// The id and address of each broker that leads a partition.
    pub(crate) fn leading_brokers(&self) -> impl Iterator<Item = (i32, &str)> {
        let ids = SortedSet::from_iter(self.of_scope.iter().flatten().copied());
        ids.into_iter().map(|id| (id, &*self.brokers[&id]))
    }

    fn is_complete(&self) -> bool {
        !self.of_partition.contains(&NO_LEADER)
    }
}

impl Survey {
    /// Waits until every partition's leader reports its end offset.
    pub(crate) fn take(
        session: &mut Session,
        names: &[String],
        has_scope_per_topic: bool,
    ) -> client::Result<Self> {
        let names = Vec::from_iter(names.iter().map(|name| Str::from(name.as_str())));
        let deadline = Instant::now() + session.query_timeout();
        loop {
            describe(session, &names)?;
            match Self::attempt(session, &names, has_scope_per_topic) {
                Err(_) if Instant::now() < deadline => thread::sleep(RETRY_BACKOFF),
                result => return result,
            }
        }
    }

    fn attempt(
        session: &mut Session,
        names: &[Str],
        has_scope_per_topic: bool,
    ) -> client::Result<Self> {
        let mut entries = Vec::new();
        for name in names {
            let topic = session.metadata.topic(name)?;
            entries.push((name.clone(), topic.topic_id, topic.partitions.len().max(1) as i32));
        }
        let topics = Topics::new(entries, has_scope_per_topic);
        let leaders = Leaders::new(&topics, &session.metadata);
        Ok(Self {
            end_offsets: end_offsets(session, &topics, &leaders)?,
            replication_factor: session.metadata.partition(&names[0], 0)?.replica_nodes.len(),
            topics: Arc::new(topics),
            leaders: Arc::new(leaders),
        })
    }
}

impl Watcher {
    pub(crate) fn start(session: &Session, survey: &Survey) -> io::Result<Self> {
        let (topics, mut leaders) = (Arc::clone(&survey.topics), Arc::clone(&survey.leaders));
        let names = Vec::from_iter(topics.all().iter().map(|topic| topic.name.clone()));
        let latest = Arc::new(Locked::new((0, Ok(Arc::clone(&leaders)))));
        let ((refresh, requests), results) = (sync_channel(1), Arc::clone(&latest));
        let most = Arc::new(AtomicU32::new(under_replicated(&topics, &session.metadata)));
        let under_replicated_max = Arc::clone(&most);
        let mut session =
            session.fork_with_timeout(METADATA_TIMEOUT).with_retry_timeout(Duration::ZERO);
        let (mut missing_since, mut wait) = (None, METADATA_MAX_AGE);
        thread::Builder::new().spawn(move || {
            while requests.recv_timeout(wait) != Err(RecvTimeoutError::Disconnected) {
                let mut result = Ok(());
                if describe(&mut session, &names).is_ok() {
                    result = check_presence(&topics, &session.metadata, &mut missing_since);
                    most.fetch_max(under_replicated(&topics, &session.metadata), SeqCst);
                    let new = Leaders::new(&topics, &session.metadata);
                    if new != *leaders {
                        leaders = Arc::new(new);
                    }
                }
                let is_final = result.is_err();
                results.with(|it| *it = (it.0 + 1, result.map(|()| Arc::clone(&leaders))));
                if is_final {
                    return;
                }
                wait = if leaders.is_complete() { METADATA_MAX_AGE } else { Duration::ZERO };
                thread::sleep(RETRY_BACKOFF);
            }
        })?;
        Ok(Self { latest, refresh, under_replicated_max })
    }

    /// The most under-replicated partitions that any refresh has shown.
    pub(crate) fn under_replicated_max(&self) -> u32 {
        self.under_replicated_max.load(SeqCst)
    }

    pub(crate) fn refresh(&self) {
        // If the queue is full, a refresh is pending already.
        let _ = self.refresh.try_send(());
    }

    /// The latest result, if it is newer than the refresh with this number.
    pub(crate) fn update_after(&self, refreshes: u64) -> Option<Update> {
        self.latest.with(|latest| (latest.0 > refreshes).then(|| latest.clone()))
    }
}

/// Loads the metadata of these topics. One that does not exist has no partitions.
pub(crate) fn describe(session: &mut Session, names: &[Str]) -> client::Result<()> {
    session.refresh(Some(names)).map_err(|error| error.context("cannot connect to the cluster"))?;
    for name in names {
        let code = session.metadata.topics.get(name).map(|topic| topic.error_code);
        if let Some(code) = code.filter(|code| code.is_error() && !code.is_retriable()) {
            succeeded(&format!("topic {:?}", &**name), code)?;
        }
    }
    Ok(())
}

fn under_replicated(topics: &Topics, metadata: &Metadata) -> u32 {
    let described = topics.all().iter().filter_map(|topic| metadata.topics.get(&topic.name));
    let partitions = described.flat_map(|topic| &topic.partitions);
    partitions.filter(|it| it.isr_nodes.len() < it.replica_nodes.len()).count() as u32
}

/// Fails once a topic has another id, or has been unknown for the grace period.
fn check_presence(
    topics: &Topics,
    metadata: &Metadata,
    missing_since: &mut Option<Instant>,
) -> Result<(), String> {
    let mut is_any_missing = false;
    for topic in topics.all() {
        let Some(described) = metadata.topics.get(&topic.name) else { continue };
        let is_deleted = if described.error_code == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION {
            is_any_missing = true;
            missing_since.get_or_insert_with(Instant::now).elapsed() > MISSING_TOPIC_GRACE
        } else {
            let ids = [described.topic_id, topic.id];
            ids[0] != ids[1] && !ids.contains(&Uuid::default())
        };
        if is_deleted {
            return Err(format!("topic {:?} was deleted during the run", &*topic.name));
        }
    }
    *missing_since = missing_since.filter(|_| is_any_missing);
    Ok(())
}

/// Keeps no connection, which would affect the placement of the clients' connections on a broker.
fn end_offsets(
    session: &mut Session,
    topics: &Topics,
    leaders: &Leaders,
) -> client::Result<Vec<i64>> {
    let mut offsets = vec![-1; topics.partition_count()];
    for (broker, _) in leaders.leading_brokers() {
        let led = (0..).zip(leaders.of_partition.iter()).filter(|(_, it)| **it == broker);
        let nested = topics.nest(
            led,
            |index, _| index,
            |topic, indexes| list_offsets_topic(topic.name.clone(), &indexes, LATEST),
        );
        let request = ListOffsetsRequest { replica_id: -1, topics: nested, ..Default::default() };
        for result in session.connect(broker)?.call(&request)?.topics {
            let topic = topics.find(&result.name, Uuid::default());
            for partition in result.partitions {
                succeeded("ListOffsets", partition.error_code).map_err(|error| {
                    error.context(format!("topic {:?} is not available", &*result.name))
                })?;
                if let Some(number) = topic.and_then(|it| it.number(partition.partition_index)) {
                    offsets[number as usize] = partition.offset;
                }
            }
        }
    }
    match offsets.iter().position(|offset| *offset < 0) {
        Some(number) => Err(unavailable(format!("{} has no leader", topics.label(number as i32)))),
        None => Ok(offsets),
    }
}
