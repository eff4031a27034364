//! Keeps one Fetch request in flight to every leader, and follows leaders that move.

use std::ops::Range;
use std::time::{Duration, Instant};

use base::SortedMap;
use client::{Error, Result};
use protocol::fetch_request::{FetchPartition, FetchTopic};
use protocol::fetch_response::{AbortedTransaction, PartitionData};
use protocol::{ErrorCode, FetchRequest, Records, Str};
use records::{Batch, BatchError, Batches};
use rustix::event::{PollFd, PollFlags, Timespec, poll};

use crate::error::{check, fatal};
use crate::offsets::{self, Isolation, Position};
use crate::session::{Sent, Session};
use crate::terminal;

const FETCH_WAIT_MS: i32 = 500;
const FETCH_BYTES_MAX: i32 = 4 << 20;
const PARTITION_BYTES_MAX: i32 = 1 << 20;
const POLL_TIMEOUT: Timespec = Timespec { tv_sec: 0, tv_nsec: 50_000_000 };
const RETRY_BACKOFF: Duration = Duration::from_millis(50);
/// How soon new partitions are noticed.
const METADATA_AGE_MAX: Duration = Duration::from_secs(5);

/// The batches of one partition in one response.
pub(super) struct Fetched {
    pub(super) partition: i32,
    /// The batches may also hold records outside this range.
    pub(super) offsets: Range<i64>,
    pub(super) batches: Vec<Batch>,
    pub(super) aborted: Vec<AbortedTransaction>,
}

pub(super) struct Fetcher<'a> {
    session: &'a mut Session,
    topic: Str,
    isolation: Isolation,
    /// The partitions that have offsets left.
    cursors: SortedMap<i32, Cursor>,
    in_flight: SortedMap<i32, InFlight>,
    /// The last partition that each broker returned records of. The next request starts after it.
    served: SortedMap<i32, i32>,
    next_refresh: Instant,
    /// The longest delay that a quota has imposed.
    throttle: Duration,
}

struct Cursor {
    remaining: Range<i64>,
    state: State,
    failing_since: Option<Instant>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Ready,
    Fetching { broker: i32 },
    AwaitingMetadata,
    OutOfRange,
}

struct InFlight {
    request: Sent<FetchRequest>,
    deadline: Instant,
}

impl<'a> Fetcher<'a> {
    pub(super) fn new(session: &'a mut Session, topic: Str, isolation: Isolation) -> Self {
        let (cursors, in_flight, served, throttle) = Default::default();
        let next_refresh = Instant::now() + METADATA_AGE_MAX;
        Self { session, topic, isolation, cursors, in_flight, served, next_refresh, throttle }
    }

    pub(super) fn add(&mut self, partition: i32, remaining: Range<i64>) {
        if self.session.metadata.partition(&self.topic, partition).is_err() {
            self.next_refresh = Instant::now();
        }
        if !remaining.is_empty() {
            let cursor = Cursor { remaining, state: State::Ready, failing_since: None };
            self.cursors.insert(partition, cursor);
        }
    }

    /// Stops reading a partition. A response that is in flight is ignored for it.
    pub(super) fn remove(&mut self, partition: i32) {
        self.cursors.remove(&partition);
    }

    /// Forgets all partitions and their outstanding responses.
    pub(super) fn clear(&mut self) {
        self.cursors.clear();
        while let Some((broker, _)) = self.in_flight.pop_first() {
            self.session.connections.close(broker);
        }
    }

    pub(super) fn is_done(&self) -> bool {
        self.cursors.is_empty()
    }

    pub(super) fn partition_count(&self) -> Result<i32> {
        Ok(self.session.metadata.topic(&self.topic)?.partitions.len() as i32)
    }

    /// Waits briefly for responses. The next requests are in flight when it returns.
    pub(super) fn poll(&mut self) -> Result<Vec<Fetched>> {
        let mut fetched = Vec::new();
        if Instant::now() >= self.next_refresh {
            self.refresh()?;
            self.reset_out_of_range(&mut fetched)?;
        }
        self.send()?;
        for (broker, timeout) in self.await_responses() {
            let request = self.in_flight.remove(&broker).expect("a request is in flight").request;
            let response = self.session.connections.receive(request, timeout);
            match response.and_then(|it| check(it.error_code, &None).map(|()| it)) {
                Ok(response) => {
                    let throttle = Duration::from_millis(response.throttle_time_ms.max(0) as u64);
                    self.throttle = self.throttle.max(throttle);
                    for data in response.responses.into_iter().flat_map(|it| it.partitions) {
                        fetched.extend(self.advance(broker, data)?);
                    }
                    self.replace_state(State::Fetching { broker }, State::Ready);
                }
                Err(error) => self.fail_broker(broker, &error)?,
            }
        }
        self.send()?;
        Ok(fetched)
    }

    fn refresh(&mut self) -> Result<()> {
        let id = self.session.metadata.topic(&self.topic)?.topic_id;
        self.session.refresh(Some(std::slice::from_ref(&self.topic)))?;
        if self.session.metadata.topic(&self.topic)?.topic_id != id {
            return Err(fatal(format!("topic {:?} was deleted and created again", self.topic)));
        }
        self.next_refresh = Instant::now() + METADATA_AGE_MAX;
        self.replace_state(State::AwaitingMetadata, State::Ready);
        Ok(())
    }

    /// Moves to the nearest existing offset, after retention or a truncation. Reports each move as
    /// an empty fetch, so that a group commits it.
    fn reset_out_of_range(&mut self, fetched: &mut Vec<Fetched>) -> Result<()> {
        let indexes = self.replace_state(State::OutOfRange, State::Ready);
        if indexes.is_empty() {
            return Ok(());
        }
        let partitions = Vec::from_iter(indexes.into_iter().map(|it| (self.topic.clone(), it)));
        let session = &mut self.session.fork();
        session.select(Some(&self.topic), &[])?;
        let bounds = offsets::locate(session, &partitions, Position::Start, self.isolation)?;
        for ((topic, index), bounds) in partitions.into_iter().zip(bounds) {
            let Some(Cursor { remaining, .. }) = self.cursors.remove(&index) else { continue };
            let (old, new) = (remaining.start, remaining.start.clamp(bounds.start, bounds.end));
            terminal::note(&format!(
                "Warning: {topic}-{index} has no offset {old}; resuming at {new}"
            ));
            let (batches, aborted) = Default::default();
            fetched.push(Fetched { partition: index, offsets: new..new, batches, aborted });
            let is_bounded = remaining.end < i64::MAX;
            self.add(index, new..if is_bounded { remaining.end.min(bounds.end) } else { i64::MAX });
        }
        Ok(())
    }

    fn send(&mut self) -> Result<()> {
        let (mut led, mut leaderless) = (SortedMap::<i32, Vec<FetchPartition>>::new(), Vec::new());
        for (&partition, cursor) in self.cursors.iter_mut().filter(|it| it.1.state == State::Ready)
        {
            match self.session.metadata.leader(&self.topic, partition) {
                Ok(broker) if self.in_flight.contains_key(&broker) => {}
                Ok(broker) => {
                    cursor.state = State::Fetching { broker };
                    let state = self.session.metadata.partition(&self.topic, partition)?;
                    led.entry(broker).or_default().push(FetchPartition {
                        partition,
                        current_leader_epoch: state.leader_epoch,
                        fetch_offset: cursor.remaining.start,
                        partition_max_bytes: PARTITION_BYTES_MAX,
                        ..Default::default()
                    });
                }
                Err(error) => leaderless.push((partition, error)),
            }
        }
        for (broker, mut partitions) in led {
            let served = self.served.get(&broker).copied();
            let first = partitions.partition_point(|it| Some(it.partition) <= served);
            partitions.rotate_left(first);
            let request = FetchRequest {
                max_wait_ms: FETCH_WAIT_MS,
                min_bytes: 1,
                max_bytes: FETCH_BYTES_MAX,
                isolation_level: self.isolation as i8,
                topics: vec![FetchTopic {
                    topic: self.topic.clone(),
                    partitions,
                    ..Default::default()
                }],
                ..Default::default()
            };
            match self.session.connections.send(broker, &request) {
                Ok(request) => {
                    let deadline =
                        Instant::now() + self.session.query_timeout() * 2 + self.throttle;
                    self.in_flight.insert(broker, InFlight { request, deadline });
                }
                Err(error) => self.fail_broker(broker, &error)?,
            }
        }
        leaderless.iter().try_for_each(|(partition, error)| self.fail(*partition, error))
    }

    /// The brokers whose response has begun or is overdue, with how long to wait for the rest.
    fn await_responses(&self) -> Vec<(i32, Duration)> {
        let sockets = self.in_flight.keys().map(|broker| {
            let socket = self.session.connections.socket(*broker);
            PollFd::new(socket.expect("a request in flight has a connection"), PollFlags::IN)
        });
        let mut sockets = Vec::from_iter(sockets);
        // An interrupted poll reports no socket, and the caller polls again.
        let _ = poll(&mut sockets, Some(&POLL_TIMEOUT));
        let due = self.in_flight.iter().zip(sockets).filter_map(|((broker, it), socket)| {
            match socket.revents().is_empty() {
                false => Some((*broker, self.session.query_timeout())),
                true => (Instant::now() > it.deadline).then_some((*broker, RETRY_BACKOFF)),
            }
        });
        due.collect()
    }

    fn advance(&mut self, broker: i32, data: PartitionData) -> Result<Option<Fetched>> {
        let partition = data.partition_index;
        let Some(cursor) = self.cursors.get_mut(&partition) else { return Ok(None) };
        if data.error_code == ErrorCode::OFFSET_OUT_OF_RANGE {
            cursor.state = State::OutOfRange;
            self.next_refresh = self.next_refresh.min(Instant::now() + RETRY_BACKOFF);
            return Ok(None);
        } else if let Err(error) = check(data.error_code, &None) {
            return self.fail(partition, &error).map(|()| None);
        }
        cursor.failing_since = None;
        let Some(Records::Bytes(bytes)) = data.records else { return Ok(None) };
        let Range { start, end } = cursor.remaining;
        let batches: std::result::Result<Vec<Batch>, _> = Batches::new(bytes).collect();
        let batches = batches.map_err(|error| corrupt(&self.topic, partition, start, &error))?;
        let Some(last) = batches.last() else { return Ok(None) };
        let next = last.header().next_offset().0.clamp(start, end);
        cursor.remaining.start = next;
        if next == end {
            self.cursors.remove(&partition);
        }
        self.served.insert(broker, partition);
        let aborted = data.aborted_transactions.unwrap_or_default();
        Ok(Some(Fetched { partition, offsets: start..next, batches, aborted }))
    }

    fn fail_broker(&mut self, broker: i32, error: &Error) -> Result<()> {
        let partitions = self.replace_state(State::Fetching { broker }, State::AwaitingMetadata);
        partitions.into_iter().try_for_each(|partition| self.fail(partition, error))
    }

    /// Schedules a retry, or returns the error once the partition has failed for too long.
    fn fail(&mut self, partition: i32, error: &Error) -> Result<()> {
        let (Some(cursor), now) = (self.cursors.get_mut(&partition), Instant::now()) else {
            return Ok(());
        };
        let failing_for = now - *cursor.failing_since.get_or_insert(now);
        if !error.is_retriable() || failing_for > self.session.timeout {
            return Err(error.clone().context(format!("cannot read {}-{partition}", self.topic)));
        }
        cursor.state = State::AwaitingMetadata;
        let backoff = failing_for.clamp(RETRY_BACKOFF, RETRY_BACKOFF * 10);
        self.next_refresh = self.next_refresh.min(now + backoff);
        Ok(())
    }

    /// Returns the partitions that changed.
    fn replace_state(&mut self, old: State, new: State) -> Vec<i32> {
        let mut changed = Vec::new();
        for (partition, cursor) in self.cursors.iter_mut().filter(|it| it.1.state == old) {
            cursor.state = new;
            changed.push(*partition);
        }
        changed
    }
}

pub(super) fn corrupt(topic: &str, partition: i32, offset: i64, error: &BatchError) -> Error {
    fatal(format!("cannot decode {topic}-{partition} from offset {offset}: {error}"))
}
