//! The partitions that this shard owns, and what is asked of them.
//!
//! An ask is answered at once where that is possible. An append waits for the disk; a read may
//! have to find a position first; and whatever is asked of a partition whose log is still opening
//! is kept and asked anew when it is open.

mod append;
mod cleaning;
mod coordinator_port;
mod copying;
mod directories;
mod fetch;
mod logs;
mod marks;
mod moves;
mod offsets;
mod producers;
mod purgatory;
mod replicas;
mod rounds;
mod turns;
mod work;

pub(crate) use coordinator_port::{CoordinatorLog, LoadRead, PartitionEvent};
pub(crate) use logs::{Found, Opening};
pub(crate) use replicas::{FromLeader, Position};

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use api::FileEffect;
use append::PendingAppend;
use base::{Duration, Instant, Map, Offset, Random, Slab, Timers, Token};
use cleaning::Cleaning;
use commitlog::{LogEvent, LogState, LogStep, Ticket};
use directories::Directories;
use intercom::{
    Appended, Deleted, FoundOffset, LogSize, OffsetsPartition, PartitionKey, Reply, Request,
};
use moves::Moves;
use network::LogRateLimiter;
use protocol::ErrorCode;
use purgatory::Purgatory;
use replica::Change;
use rounds::Rounds;

use crate::context::Context;
use crate::mail::Requester;
use crate::partition::{Here, Partition, Place};
use crate::setup::Setup;
use crate::throttle::Throttle;
use crate::watches::Watches;
use work::Line;

/// Partitions of one shard.
const PARTITIONS_MAX: usize = 1 << 20;
/// Logs of a shard beside those of its partitions: copies in other directories, and logs that are
/// deleted or were moved and go after `file.delete.delay.ms`. With more, no further move begins.
const COPIES_MAX: usize = 1 << 16;
/// Requests that wait at once. The memory budgets of the home shards keep the number far lower.
const SERVING_MAX: usize = 1 << 24;

/// An ask that could not be answered at once.
#[derive(Debug)]
enum Serving {
    Append(PendingAppend),
    Offsets(Gathering<FoundOffset>),
    Deletes(Gathering<Deleted>),
    /// It is asked anew when what it waits for is there.
    Again {
        requester: Requester,
        request: Request,
    },
    /// This watch has news, which is read when what it waits for is there.
    News(Token),
}

/// The outcomes of an ask about several things, as they come.
#[derive(Debug)]
struct Gathering<T> {
    requester: Requester,
    outcomes: Vec<Option<T>>,
    missing: usize,
}

impl<T> Gathering<T> {
    fn new(requester: Requester, count: usize) -> Self {
        Self { requester, outcomes: (0..count).map(|_| None).collect(), missing: count }
    }

    /// Notes one. True when it was the last one that was missing.
    fn set(&mut self, index: usize, outcome: T) -> bool {
        let before = self.outcomes[index].replace(outcome);
        assert!(before.is_none(), "outcome {index} of an ask came twice");
        self.missing -= 1;
        self.missing == 0
    }

    fn into_outcomes(self) -> Vec<T> {
        self.outcomes.into_iter().flatten().collect()
    }
}

/// What is to be done for a partition at a time.
#[derive(Clone, Copy, Debug)]
enum Alarm {
    /// Its log asked to be called.
    Log(Token),
    /// Records wait for the sync that the topic's `flush.ms` demands.
    Flush(Token),
    /// It may go on moving to another directory.
    Move(Token),
}

/// What the shard has to know of its logs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Notice {
    /// The folder of a deleted one has another name, or one that was opening is offline.
    Left,
    /// The folder of this one was another topic's: it has to be made anew.
    Stray(PartitionKey),
    /// One is open, in this log directory.
    Opened(PartitionKey, u16),
    /// The metadata are to name this directory, by its index, as that of a partition.
    InDirectory(PartitionKey, u16),
    /// One has taken the place of one in another directory: the checkpoints are to say so.
    Moved,
    /// One was cleaned: the checkpoints are to say so soon.
    Cleaned,
    /// The disk had no room for what the leader of this one had sent.
    Refused(PartitionKey),
    /// All that were being closed are, or never will be.
    AllClosed,
    /// A log directory, by its index, cannot be used any more; the sentence says why.
    DirectoryFailed(u16, String),
}

/// The partitions of a shard.
#[derive(Debug)]
pub(crate) struct Owner {
    here: Here,
    /// Changes of in-sync replicas that the controller was not asked for yet: of each partition the
    /// newest.
    proposals: BTreeMap<PartitionKey, Change>,
    partitions: Slab<Partition>,
    by_key: Map<PartitionKey, Token>,
    /// What was said of appends that a full disk refused, by directory.
    refusals: LogRateLimiter,
    /// Partitions whose log is still opening.
    opening: BTreeSet<Token>,
    /// How many of those that opened were recovered, until that is said.
    recovered: u32,
    /// Logs that are being deleted and whose folder still has their name, with the offset of the
    /// image that lacks them.
    leaving: Map<Token, Offset>,
    /// Partitions whose log is being closed, or deleted.
    closing: BTreeSet<Token>,
    directories: Directories,
    moves: Moves,
    cleaning: Cleaning,
    rounds: Rounds,
    serving: Slab<Serving>,
    purgatory: Purgatory,
    line: Line,
    /// Whom a search by timestamp is for, and what they asked.
    searches: Map<(Token, Ticket), (Place, OffsetsPartition)>,
    /// Which asks wait for a position to be found; without a ticket, for any search to end.
    locating: Map<(Token, Option<Ticket>), Vec<Token>>,
    watches: Watches,
    /// Limits what followers outside the ISR are sent.
    leader_throttle: Throttle,
    /// Watches that had news in this turn.
    news: Vec<Token>,
    /// Internal partitions whose election was announced.
    coordinated: BTreeSet<Token>,
    partition_events: std::collections::VecDeque<(PartitionKey, PartitionEvent)>,
    alarms: Timers<Alarm>,
    /// When the alarm of a log is set.
    log_alarms: Map<Token, Instant>,
    /// Partitions that have something to write at the end of the turn.
    touched: Vec<Token>,
    notices: Vec<Notice>,
    /// Scratch lists, empty between calls.
    log_effects: Vec<FileEffect<LogStep>>,
    log_events: Vec<LogEvent>,
}

impl Owner {
    /// No partitions yet.
    pub(crate) fn new(setup: &Setup, random: Random) -> Self {
        let lag_max = setup.config.simple.replica_lag_time_max_ms;
        let lag_max = Duration::from_millis(u64::try_from(lag_max).unwrap_or(0));
        Self {
            here: Here { node: setup.node, lag_max },
            proposals: BTreeMap::new(),
            coordinated: BTreeSet::new(),
            partition_events: Default::default(),
            partitions: Slab::new(PARTITIONS_MAX + COPIES_MAX),
            by_key: Map::default(),
            refusals: LogRateLimiter::default(),
            opening: BTreeSet::new(),
            recovered: 0,
            leaving: Map::default(),
            closing: BTreeSet::new(),
            directories: Directories::new(setup.data_shards, setup.dirty_bytes_max),
            moves: Moves::new(Arc::clone(&setup.log_directories), random.fork("moves")),
            cleaning: Cleaning::new(&setup.config, setup.data_shards, random.fork("cleaning")),
            rounds: Rounds::default(),
            serving: Slab::new(SERVING_MAX),
            purgatory: Purgatory::default(),
            line: Line::default(),
            searches: Map::default(),
            locating: Map::default(),
            watches: Watches::default(),
            leader_throttle: Throttle::default(),
            news: Vec::new(),
            alarms: Timers::default(),
            log_alarms: Map::default(),
            touched: Vec::new(),
            notices: Vec::new(),
            log_effects: Vec::new(),
            log_events: Vec::new(),
        }
    }
}

impl Owner {
    /// Handles a request of a home shard.
    pub(crate) fn ask(&mut self, cx: &mut Context<'_>, requester: Requester, request: Request) {
        if !self.opening.is_empty()
            && let Some(token) = self.first_opening(&request)
        {
            return self.park(cx, token, requester, request);
        }
        if !self.has_room_for(&request) {
            return cx.reply(requester, refuse_all(&request, ErrorCode::NOT_LEADER_OR_FOLLOWER));
        }
        match request {
            Request::Append(ask) => self.append(cx, requester, ask),
            Request::Fetch(ask) => self.fetch(cx, requester, ask),
            Request::Offsets(list) => self.offsets(cx, requester, &list),
            Request::EpochEnds(list) => self.epoch_ends(cx, requester, &list),
            Request::Producers(list) => self.producers(cx, requester, &list),
            Request::DeleteRecords(list) => self.delete_records(cx, requester, &list),
            Request::Expire => self.purgatory.expire(cx.now.mono, requester),
            Request::LogSizes => {
                let sizes = self.log_sizes();
                cx.reply(requester, Reply::LogSizes(sizes));
            }
            Request::Quorum(_)
            | Request::PartitionUpdates(_)
            | Request::Unwatch(_)
            | Request::DirectoryFailed { .. }
            | Request::Group(_)
            | Request::Transaction(_)
            | Request::CloseLogs
            | Request::MoveReplicas(_)
            | Request::Checkpoints { .. } => {
                unreachable!("a request that is for others reached the partitions")
            }
        }
    }

    /// Whether a log is still opening.
    pub(crate) fn is_opening(&self) -> bool {
        !self.opening.is_empty()
    }

    /// The offset of the first image whose deleted logs still have their folders, if any.
    pub(crate) fn leaving_since(&self) -> Option<Offset> {
        self.leaving.values().min().copied()
    }

    /// Whether the request may wait for what it needs.
    fn has_room_for(&self, request: &Request) -> bool {
        match request {
            Request::Append(_) | Request::Offsets(_) | Request::DeleteRecords(_) => {
                !self.serving.is_full()
            }
            // What else waits finds out when it has to.
            _ => true,
        }
    }

    /// What happened to logs since the last call.
    pub(crate) fn take_notices(&mut self) -> Vec<Notice> {
        std::mem::take(&mut self.notices)
    }

    /// When this wants to be called next.
    pub(crate) fn next_alarm(&self) -> Option<Instant> {
        let watches = self.watches.next_at();
        self.alarms.next_at().into_iter().chain(watches).chain(self.purgatory.next_sweep()).min()
    }

    /// The partition that `key` names, or the code to answer with.
    fn find(&self, key: PartitionKey) -> Result<Token, ErrorCode> {
        let token = *self.by_key.get(&key).ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)?;
        let partition = self.partitions.get(token).ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)?;
        partition.unavailable().map_or(Ok(token), Err)
    }

    /// A partition whose log lies open for use.
    fn partition(&mut self, token: Token) -> &mut Partition {
        self.partitions.get_mut(token).expect("a partition stays while something is done with it")
    }

    fn first_opening(&self, request: &Request) -> Option<Token> {
        let keys: Box<dyn Iterator<Item = PartitionKey> + '_> = match request {
            // An append waits part by part, so that the batches of one connection keep their order.
            Request::Append(_) => return None,
            Request::Fetch(ask) => Box::new(ask.partitions.iter().map(|part| part.key)),
            Request::Offsets(list) => Box::new(list.iter().map(|part| part.key)),
            Request::EpochEnds(list) => Box::new(list.iter().map(|part| part.key)),
            Request::Producers(list) => Box::new(list.iter().map(|part| part.key)),
            Request::DeleteRecords(list) => Box::new(list.iter().map(|part| part.key)),
            Request::LogSizes
            | Request::Quorum(_)
            | Request::PartitionUpdates(_)
            | Request::Unwatch(_)
            | Request::Expire
            | Request::DirectoryFailed { .. }
            | Request::Group(_)
            | Request::Transaction(_)
            | Request::CloseLogs
            | Request::MoveReplicas(_)
            | Request::Checkpoints { .. } => return None,
        };
        keys.filter_map(|key| self.by_key.get(&key).copied())
            .find(|token| self.partitions.get(*token).is_some_and(Partition::is_opening))
    }

    /// Keeps an ask until the partition is open.
    fn park(&mut self, cx: &mut Context<'_>, token: Token, requester: Requester, request: Request) {
        match self.serving.insert(Serving::Again { requester, request }) {
            Ok(serving) => self.partition(token).parked.push(serving),
            Err(Serving::Again { requester, request }) => {
                cx.reply(requester, refuse_all(&request, ErrorCode::NOT_LEADER_OR_FOLLOWER));
            }
            Err(_) => unreachable!("a slab gives back what it was given"),
        }
    }

    /// Asks anew what waited.
    fn ask_again(&mut self, cx: &mut Context<'_>, parked: Vec<Token>) {
        for token in parked {
            match self.serving.remove(token) {
                Some(Serving::Again { requester, request }) => self.ask(cx, requester, request),
                Some(Serving::News(watch)) => {
                    if self.watches.has_news(watch) {
                        self.news.push(watch);
                    }
                }
                other => unreachable!("{other:?} waits for nothing to be asked anew"),
            }
        }
    }

    /// How many logs each of the node's directories holds of this shard.
    pub(crate) fn logs_per_directory(&self, directories: usize) -> Vec<usize> {
        let mut counts = vec![0; directories];
        for (_, partition) in self.partitions.iter() {
            if let Some(count) = counts.get_mut(usize::from(partition.directory)) {
                *count += 1;
            }
        }
        counts
    }

    fn log_sizes(&self) -> Vec<LogSize> {
        let size = |partition: &Partition, offset_lag: i64, is_future: bool| LogSize {
            key: partition.key,
            directory: partition.directory,
            size_bytes: partition.log.size_bytes(),
            offset_lag,
            is_future,
        };
        let logs = self.by_key.values().filter_map(|token| self.partitions.get(*token));
        let logs = logs.map(|partition| size(partition, 0, false));
        let copies = self.moves.copies_and_logs().filter_map(|(log, copy)| {
            let (log, copy) = (self.partitions.get(log)?, self.partitions.get(copy)?);
            let lag = match log.log.state() {
                // As in Kafka, it is not known.
                LogState::Failed => -1,
                _ => log.log.end_offset().0 - copy.log.end_offset().0,
            };
            Some(size(copy, lag, true))
        });
        logs.chain(copies).collect()
    }
}

/// The answer to an ask none of whose partitions can be asked.
fn refuse_all(request: &Request, error: ErrorCode) -> Reply {
    use intercom::{AppendResult, EpochEnd, Fetched, FoundProducers};
    match request {
        Request::Append(ask) => {
            let refused = || Appended::refused(error, None);
            let partitions = ask.partitions.iter().map(|_| refused()).collect();
            Reply::Append(AppendResult { partitions })
        }
        Request::Fetch(ask) => {
            let partitions = ask.partitions.iter().map(|_| Fetched::refused(error)).collect();
            Reply::Fetch(partitions)
        }
        Request::Offsets(list) => {
            Reply::Offsets(list.iter().map(|_| FoundOffset::refused(error)).collect())
        }
        Request::EpochEnds(list) => {
            Reply::EpochEnds(list.iter().map(|_| EpochEnd::refused(error)).collect())
        }
        Request::Producers(list) => {
            Reply::Producers(list.iter().map(|_| FoundProducers::refused(error)).collect())
        }
        Request::DeleteRecords(list) => {
            Reply::DeleteRecords(list.iter().map(|_| Deleted::refused(error)).collect())
        }
        Request::LogSizes
        | Request::Quorum(_)
        | Request::PartitionUpdates(_)
        | Request::Unwatch(_)
        | Request::Expire
        | Request::DirectoryFailed { .. }
        | Request::Group(_)
        | Request::Transaction(_)
        | Request::CloseLogs
        | Request::MoveReplicas(_)
        | Request::Checkpoints { .. } => {
            unreachable!("this ask waits for no partition")
        }
    }
}
