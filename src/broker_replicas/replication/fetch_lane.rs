//! One connection to a leader, with its fetch session. It has one Fetch in flight, or a stream.
//!
//! A fetch offset acknowledges everything below it, so a partition is fetched again only when its
//! records are as durable as its topic requires. The others wait for it briefly (decision 0068).

use base::{Duration, Instant, Loan, NodeId, RecentMap, SortedSet, Token};
use broker_codecs::{
    FollowerPosition, LeaderData, ReplicaFetch, ReplicaPartition, ReplicaResponse,
};
use network::{PeerError, PeerResponse};
use protocol::ErrorCode;
use shard_messages::PartitionKey;

use super::fetch_session::FetchSession;
use super::postponed::Postponed;
use super::stale::StaleKeys;
use super::stream::{Applied, Stream};
use super::wire;
use crate::context::Context;
use crate::fetch_memory::{Allowance, FetchMemory};
use crate::inter_broker::RequestId;
use crate::replicas::{FollowerLogs, StreamedLogs};

/// How soon a lane is checked again when none of its partitions can be fetched.
pub(super) const IDLE_BACKOFF: Duration = Duration::from_millis(50);
/// How long after a response the next Fetch waits for partitions that are not durable yet.
pub(super) const FLUSH_WAIT_MAX: Duration = Duration::from_millis(2);
/// A Fetch that waits at the leader delays the acknowledgement of the partitions that it omits. It
/// may wait for the time since the last append, divided by this.
const ACK_DELAY_DIVISOR: u32 = 8;

#[derive(Debug, Default)]
pub(super) struct FetchLane {
    /// Each partition, with the end of its backoff.
    partitions: RecentMap<PartitionKey, Instant>,
    /// The backoffs whose end no request has seen yet.
    delayed: SortedSet<(Instant, PartitionKey)>,
    /// Partitions whose position may differ from that in the session.
    stale: StaleKeys,
    in_flight: Option<RequestId>,
    /// Whether the leader has offered to continue the session as a stream.
    is_stream_offered: bool,
    stream: Option<Box<Stream>>,
    /// Whether the leader should respond to the next Fetch at once.
    skips_next_wait: bool,
    /// The memory for its response.
    loan: Option<Loan>,
    /// The size of the last response, or half of the previous value if that is more.
    recent_bytes: usize,
    session: FetchSession,
    postponed: Postponed,
    /// Partitions whose fetched records are not durable yet.
    flushing: Vec<PartitionKey>,
    /// When the next Fetch is sent without them.
    flush_deadline: Instant,
    /// When a partition of a response was last applied.
    appended_at: Instant,
    /// Whether the last Fetch was sent without them.
    is_overlapping: bool,
    backoff_until: Instant,
    /// The partition that starts the next request. It rotates so that none starves.
    first: Option<PartitionKey>,
}

impl FetchLane {
    pub(super) fn is_empty(&self) -> bool {
        self.partitions.is_empty()
    }

    pub(super) fn contains(&self, key: PartitionKey) -> bool {
        self.partitions.contains_key(&key)
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = PartitionKey> {
        self.partitions.keys().copied()
    }

    pub(super) fn recent_bytes(&self) -> usize {
        self.recent_bytes
    }

    /// The next request decides again which partitions it includes.
    pub(super) fn refresh_all(&mut self) {
        self.stale.extend(self.partitions.keys().copied());
    }

    pub(super) fn is_overlapping(&self) -> bool {
        self.is_overlapping
    }

    pub(super) fn is_flushing(&self) -> bool {
        !self.flushing.is_empty()
    }

    /// Adds a partition, and ends the lane's backoff.
    pub(super) fn add(&mut self, key: PartitionKey) {
        self.set(key, Some(Instant::ZERO));
        self.backoff_until = Instant::ZERO;
    }

    /// The next request reads the partition's position again.
    pub(super) fn refresh(&mut self, key: PartitionKey) {
        self.stale.insert(key);
        self.backoff_until = Instant::ZERO;
        if let Some(stream) = &mut self.stream {
            stream.on_change();
        }
    }

    /// The position from which a partition was requested, unless it has left the lane since.
    #[inline(always)]
    pub(super) fn requested_position(&self, key: PartitionKey) -> Option<FollowerPosition> {
        match &self.stream {
            Some(stream) => stream.expected(key),
            None => self.session.position(key).filter(|_| self.contains(key)),
        }
    }

    /// Applies a partition's result. Returns `None` if nothing is left to do, because the partition
    /// has left the lane or keeps up in a stream.
    #[inline(always)]
    pub(super) fn apply(
        &mut self,
        cx: &mut Context<'_>,
        logs: &mut impl StreamedLogs,
        key: PartitionKey,
        data: &LeaderData,
    ) -> Option<Applied> {
        match &mut self.stream {
            Some(stream) => stream.apply(cx, logs, key, data),
            None => {
                let requested = self.requested_position(key)?;
                Some(match self.postponed.expected_end(key, requested.offset) {
                    None => logs.on_fetched(cx, key, requested, data).map(|()| None),
                    // As in a stream, the earlier parts of the response need not be stored yet.
                    Some(offset) => {
                        let expected = FollowerPosition { offset, ..requested };
                        logs.on_streamed(cx, (key, Token::NONE), expected, data)
                    }
                })
            }
        }
    }

    /// The next Fetch waits for what a response has brought for this partition.
    #[inline(always)]
    pub(super) fn await_flush(&mut self, now: Instant, key: PartitionKey) {
        self.appended_at = now;
        if let Some(stream) = &mut self.stream {
            return stream.await_storing(key);
        }
        if self.flushing.last() != Some(&key) {
            self.flushing.push(key);
        }
        self.stale.insert(key);
    }

    /// Keeps a partition of a response for a later turn.
    pub(super) fn postpone(&mut self, partition: ReplicaPartition) {
        self.postponed.push(partition);
    }

    /// See [`Postponed::take`].
    pub(super) fn take_postponed(&mut self, count: usize, bytes: usize) -> Vec<ReplicaPartition> {
        if !self.has_postponed() {
            return Vec::new();
        }
        let taken = self.postponed.take(count, bytes);
        self.return_memory();
        taken
    }

    /// Ends the loan for a response once none of it is postponed. Its records are then dirty bytes.
    #[inline]
    pub(super) fn return_memory(&mut self) {
        self.loan.take_if(|_| self.postponed.is_empty());
    }

    pub(super) fn has_postponed(&self) -> bool {
        !self.postponed.is_empty()
    }

    /// When the next Fetch is due, unless the last one is not finished.
    #[inline]
    pub(super) fn next_fetch_at(&self) -> Option<Instant> {
        if let Some(stream) = &self.stream {
            let at = stream.next_request_at(self.delayed.first().map(|(at, _)| *at))?;
            return (!self.has_postponed()).then(|| at.max(self.backoff_until));
        }
        let at = match self.flushing.is_empty() {
            true => self.backoff_until,
            false => self.backoff_until.max(self.flush_deadline),
        };
        (self.in_flight.is_none() && !self.has_postponed()).then_some(at)
    }

    #[inline]
    pub(super) fn is_due(&mut self, now: Instant, logs: &impl StreamedLogs) -> bool {
        if let Some(stream) = &mut self.stream {
            if stream.poll(logs, &mut self.stale) {
                self.backoff_until = Instant::ZERO;
            }
        } else if !self.flushing.is_empty() {
            self.flushing.retain(|key| logs.is_busy(*key));
        }
        self.next_fetch_at().is_some_and(|at| at <= now)
    }

    /// The Fetch that is due, or else backs off. [`Self::on_sent`] must follow a request.
    pub(super) fn next_fetch(
        &mut self,
        cx: &Context<'_>,
        Allowance { bytes, loan }: Allowance,
        is_admitted: impl Fn(PartitionKey) -> bool,
        logs: &impl FollowerLogs,
    ) -> Option<ReplicaFetch<'_>> {
        let now = cx.now.mono;
        if self.is_empty() {
            self.stale.clear();
            self.end_session();
            self.backoff_until = Instant::FAR_FUTURE;
            return None;
        }
        self.is_overlapping = !self.flushing.is_empty();
        if self.is_overlapping && !self.may_overlap(now) {
            return None;
        }
        // The log of an unregistered process would be credited to another incarnation.
        let Some(broker_epoch) = cx.view.and_then(|view| view.broker_epoch) else {
            self.backoff_until = now + IDLE_BACKOFF;
            return None;
        };
        if !self.update_session(now, is_admitted, logs) {
            let retry_at = self.delayed.first().map_or(Instant::FAR_FUTURE, |(at, _)| *at);
            let retry_at = retry_at.min(now + IDLE_BACKOFF);
            match self.is_overlapping {
                // The end of the flushes lifts this wait.
                true => self.flush_deadline = retry_at,
                false => self.backoff_until = retry_at,
            }
            return None;
        }
        let mut fetch = wire::fetch_request(cx.setup, broker_epoch, self.session.last_update());
        fetch.max_bytes = fetch.max_bytes.min(bytes as i32);
        self.loan = loan;
        if std::mem::take(&mut self.skips_next_wait) {
            fetch.max_wait_ms = 0;
        } else if self.is_overlapping {
            let wait_ms = (now.since(self.appended_at) / ACK_DELAY_DIVISOR).as_millis();
            fetch.max_wait_ms = fetch.max_wait_ms.min(wait_ms.try_into().unwrap_or(i32::MAX));
        }
        Some(fetch)
    }

    pub(super) fn skip_next_wait(&mut self) {
        self.skips_next_wait = true;
    }

    pub(super) fn on_sent(&mut self, id: RequestId) {
        self.in_flight = Some(id);
    }

    /// Updates the session and fills `response`. Returns false if the whole Fetch failed.
    pub(super) fn complete(
        &mut self,
        (now, confirmation_deadline): (Instant, Option<Instant>),
        (id, broker): (RequestId, NodeId),
        result: Result<PeerResponse, PeerError>,
        backoff: Duration,
        response: &mut ReplicaResponse,
    ) -> bool {
        let is_streamed = self.stream.as_ref().is_some_and(|stream| stream.id == Some(id));
        if !is_streamed && self.in_flight.take_if(|in_flight| *in_flight == id).is_none() {
            return false;
        }
        let (bytes, sequence, is_offered) = result.as_ref().map_or((0, 0, false), |it| {
            (it.body().remaining(), it.sequence, it.peer_versions.offers_streaming)
        });
        self.flush_deadline = now + FLUSH_WAIT_MAX;
        let loan = self.loan.take();
        self.recent_bytes = bytes.max(self.recent_bytes / 2);
        match result.map(|it| response.decode(it.body(), it.version).map(|()| response.error)) {
            Ok(Ok(ErrorCode::NONE)) => {
                if let Some(stream) = &mut self.stream {
                    let wait = confirmation_deadline
                        .map_or(FLUSH_WAIT_MAX, |at| at.max(self.flush_deadline).since(now));
                    stream.on_response(now, sequence, bytes, wait);
                    self.appended_at = now;
                    response.partitions.retain(|it| !stream.is_stale(it.key, sequence));
                } else {
                    self.session.on_response(response.session_id);
                    self.postponed.on_response();
                    self.loan = loan;
                    self.is_stream_offered = is_offered && !self.session.is_full();
                }
                return true;
            }
            Ok(Ok(error)) if wire::is_session_error(error) => {
                self.end_session();
                return false;
            }
            Ok(Ok(error)) => {
                tracing::warn!(leader = %broker, ?error, "replica fetch rejected; retrying");
            }
            Ok(Err(error)) => {
                tracing::warn!(leader = %broker, %error, "invalid fetch response; retrying");
            }
            // It has waited for long enough.
            Err(PeerError::TimedOut) => {
                self.end_session();
                return false;
            }
            Err(error) => {
                tracing::debug!(leader = %broker, %error, "replica fetch failed; retrying");
            }
        }
        self.end_session();
        self.backoff_until = now + backoff;
        false
    }

    /// The next Fetch is a full one.
    #[cold]
    fn end_session(&mut self) {
        self.session.reset();
        self.is_stream_offered = false;
        if let Some(stream) = self.stream.take() {
            // Only the stream knew where these continue.
            self.postponed = Postponed::default();
            self.flushing.extend(stream.storing());
        }
    }

    /// Restarts the wait for flushing partitions, and returns whether there is any other to fetch.
    /// Omitting all of them would end the session.
    #[cold]
    fn may_overlap(&mut self, now: Instant) -> bool {
        self.flush_deadline = now + FLUSH_WAIT_MAX;
        self.has_durable_partition()
    }

    fn has_durable_partition(&self) -> bool {
        let followed = self.flushing.iter().filter(|key| self.partitions.contains_key(key));
        followed.count() < self.partitions.len()
    }

    /// Adds a partition that is not fetched before `until`, or removes it.
    pub(super) fn set(&mut self, key: PartitionKey, until: Option<Instant>) {
        if let Some(old) = self.partitions.remove(&key) {
            self.delayed.remove(&(old, key));
        }
        if let Some(until) = until {
            self.partitions.insert(key, until);
            self.delayed.insert((until, key));
        }
        if let Some(stream) = &mut self.stream {
            stream.stop(key);
        }
        self.stale.insert(key);
    }

    #[inline]
    fn end_backoffs(&mut self, now: Instant) {
        while self.delayed.first().is_some_and(|(until, _)| *until <= now) {
            self.stale.extend(self.delayed.pop_first().map(|(_, key)| key));
        }
    }

    /// Returns whether there is anything to fetch. Only a full request visits more than the stale
    /// partitions.
    fn update_session(
        &mut self,
        now: Instant,
        is_admitted: impl Fn(PartitionKey) -> bool,
        logs: &impl FollowerLogs,
    ) -> bool {
        self.end_backoffs(now);
        if self.session.is_full() {
            self.refresh_all();
        }
        let mut blocked = Vec::new();
        let wanted = self.stale.sorted().iter().map(|&key| {
            if self.partitions.get(&key).is_none_or(|until| *until > now) {
                return (key, None);
            }
            let position = is_admitted(key).then(|| logs.position(key)).flatten();
            if position.is_none() && logs.is_open(key) {
                blocked.push(key);
            }
            (key, position)
        });
        let update = self.session.update(wanted);
        self.stale.clear();
        self.stale.extend(blocked);
        let Some(update) = update else { return false };
        if update.changed.len() > 1 {
            let first = update.changed.partition_point(|(key, _)| Some(*key) < self.first);
            update.changed.rotate_left(first);
            self.first = Some(update.changed[1].0);
        }
        true
    }
}

/// Streams.
impl FetchLane {
    pub(super) fn stream(&mut self) -> Option<&mut Stream> {
        self.stream.as_deref_mut()
    }

    /// Whether the Fetch that is due belongs to a stream. Starts one if the leader has offered it.
    #[inline]
    pub(super) fn accept_stream(&mut self) -> bool {
        // A partition joins a stream once it is durable, and a session needs one.
        if self.is_stream_offered && !self.session.is_full() && self.has_durable_partition() {
            self.is_stream_offered = false;
            self.stream = Some(Box::new(Stream::new(self.recent_bytes)));
            self.flushing.clear();
            self.refresh_all();
        }
        self.stream.is_some()
    }

    /// The stream's next request, if it has anything to say. [`Self::on_streamed`] must follow one.
    pub(super) fn next_streamed(
        &mut self,
        cx: &Context<'_>,
        memory: &FetchMemory,
        logs: &impl StreamedLogs,
    ) -> Option<ReplicaFetch<'_>> {
        let now = cx.now.mono;
        let (stream, epoch) = (self.stream.as_ref()?, cx.view.and_then(|view| view.broker_epoch));
        if stream.storing().len() > 0
            && !self.is_empty()
            && self.keys().all(|key| logs.is_blocked(key))
        {
            // Without a confirmation the leader stops at the window, and nothing is sent twice.
            self.backoff_until = now + FLUSH_WAIT_MAX;
            return None;
        }
        let broker_epoch = epoch.filter(|_| !stream.is_exhausted());
        self.end_backoffs(now);
        let Self { stream, session, stale, partitions, .. } = self;
        let is_wanted = |key| partitions.get(&key).is_some_and(|until| *until <= now);
        let is_needed = stream.as_mut()?.update(session, stale, is_wanted, logs);
        let Some((is_needed, broker_epoch)) = is_needed.zip(broker_epoch) else {
            self.end_session();
            return None;
        };
        let stream = self.stream.as_mut().filter(|_| is_needed)?;
        self.is_overlapping = stream.storing().len() > 0;
        let (bytes, received) = stream.next_request(memory);
        let fetch = wire::fetch_request(cx.setup, broker_epoch, self.session.last_update());
        let max_bytes = fetch.max_bytes.min(bytes as i32);
        let min_bytes = if stream.may_wait(now) { fetch.min_bytes } else { 0 };
        Some(ReplicaFetch { min_bytes, max_bytes, received: Some(received), ..fetch })
    }

    /// Takes the stream's id, or `None` if the connection could not send its request.
    pub(super) fn on_streamed(&mut self, id: Option<RequestId>) {
        match self.stream.as_mut().filter(|_| id.is_some()) {
            Some(stream) => {
                stream.id = id;
                self.session.on_streamed();
            }
            None => self.end_session(),
        }
    }
}
