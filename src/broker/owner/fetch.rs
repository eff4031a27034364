//! Reads: answered at once with what there is. Where that is too little, whoever asked waits, and
//! is told when there is enough.

use api::SocketId;
use base::{Instant, Map, ShardId, Token};
use commitlog::{Read, ReadError, ReadPlan, ReadRequest, Ticket};
use intercom::{
    ClientLocation, FetchParams, FetchPartition, FetchSource, Fetched, PartitionUpdate, Reply,
    Request, Watch,
};
use protocol::ErrorCode;

use super::{Context, Owner, Requester, Serving, refuse_all};
use crate::watches::Watches;

/// Why a partition has no answer yet.
struct NotYet {
    partition: Token,
    ticket: Option<Ticket>,
}

/// What the partitions of an ask have.
struct Found {
    partitions: Vec<Fetched>,
    bytes_available: u32,
}

impl Owner {
    pub(super) fn fetch(
        &mut self,
        cx: &mut Context<'_>,
        requester: Requester,
        mut ask: FetchParams,
    ) {
        if let Some(watch) = ask.watch {
            self.unwatch_connection(requester.shard, watch.connection);
        }
        if let Some(follower) = &mut ask.follower
            && !std::mem::replace(&mut follower.is_reread, true)
        {
            for part in &ask.partitions {
                self.follower_fetched(cx, *follower, part);
            }
        }
        match self.read(cx, &ask) {
            Ok(found) => {
                cx.reply(requester, Reply::Fetch(found.partitions));
                let waits = |watch: &Watch| found.bytes_available < watch.bytes_min;
                if let Some(watch) = ask.watch.filter(waits) {
                    self.watch(requester.shard, watch, ask, found.bytes_available);
                }
            }
            Err(not_yet) => {
                let request = Request::Fetch(ask);
                self.read_later(cx, &not_yet, Serving::Again { requester, request });
            }
        }
    }

    /// Tells what those have waited for whose partitions had news in this turn. Where it is not
    /// enough yet they wait on.
    pub(crate) fn tell_news(&mut self, cx: &mut Context<'_>) {
        let mut by_home: Map<ShardId, Vec<PartitionUpdate>> = Map::default();
        let mut watches = std::mem::take(&mut self.watches);
        for token in std::mem::take(&mut self.news) {
            let Some(waiter) = watches.look(token) else { continue };
            match self.read(cx, &waiter.ask) {
                Ok(found) if found.bytes_available >= waiter.bytes_enough => {
                    let news =
                        PartitionUpdate { call: waiter.watch.call, partitions: found.partitions };
                    by_home.entry(waiter.home).or_default().push(news);
                    self.unwatch(&mut watches, token);
                }
                Ok(_) => {}
                Err(not_yet) => self.read_later(cx, &not_yet, Serving::News(token)),
            }
        }
        self.watches = watches;
        for (home, news) in by_home {
            cx.mail.request(cx.effects, home, Token::NONE, Request::PartitionUpdates(news));
        }
    }

    /// Reads the partitions of an ask in their order, as far as its bytes go.
    fn read(&mut self, cx: &mut Context<'_>, ask: &FetchParams) -> Result<Found, NotYet> {
        let mut budget = ask.bytes_max;
        let mut partitions = Vec::with_capacity(ask.partitions.len());
        let mut bytes_available = 0_u32;
        for part in &ask.partitions {
            // The first batch of a request is returned however large it is.
            let first = budget == ask.bytes_max;
            let fetched = self.fetch_one(cx, ask, part, (budget, first))?;
            bytes_available = bytes_available.saturating_add(fetched.bytes_available);
            budget = budget.saturating_sub(fetched.bytes);
            partitions.push(fetched);
        }
        Ok(Found { partitions, bytes_available })
    }

    fn fetch_one(
        &mut self,
        cx: &mut Context<'_>,
        ask: &FetchParams,
        part: &FetchPartition,
        (budget, at_least_one): (u32, bool),
    ) -> Result<Fetched, NotYet> {
        let (token, fetched) = match self.validate_fetch(cx, ask, part) {
            Ok(valid) => valid,
            Err(code) => return Ok(Fetched::refused(code)),
        };
        if fetched.diverging.is_some() || fetched.preferred_replica.is_some() {
            return Ok(fetched);
        }
        let partition = self.partition(token);
        let (offset, bytes_max) = (part.offset, part.bytes_max.min(budget));
        let request = |up_to| ReadRequest { offset, up_to, bytes_max, at_least_one };
        let Some(follower) = ask.follower else {
            let request = request(partition.readable_end(ask.read_committed));
            return self.read_records(cx, token, request, ask.read_committed, fetched);
        };
        let (now, replica) = (cx.now.mono, (part.key, follower.node));
        let end = partition.log.written_end_offset();
        let leader = partition.followers.as_deref().expect("the fetch was validated");
        let is_in_sync = leader.may_be_in_sync(follower.node);
        // Delaying a follower for which the high watermark waits would delay producers.
        let is_joining = !is_in_sync && leader.is_caught_up(now, follower.node, end);
        let is_admitted =
            is_in_sync || self.leader_throttle.admits_read(now, replica, offset) || is_joining;
        // An empty read still reports an offset that is out of range.
        let up_to = if is_admitted { end } else { offset };
        let mut fetched = self.read_records(cx, token, request(up_to), false, fetched)?;
        if !is_in_sync {
            self.leader_throttle.record_read(now, replica, offset, fetched.bytes);
        }
        let is_stale = part.high_watermark < fetched.high_watermark.min(offset);
        if is_stale && follower.awaits_high_watermark {
            fetched.bytes_available = Fetched::ENOUGH;
        }
        Ok(fetched)
    }

    /// Checks that this replica may serve the partition, and returns a result without records.
    fn validate_fetch(
        &mut self,
        cx: &Context<'_>,
        ask: &FetchParams,
        part: &FetchPartition,
    ) -> Result<(Token, Fetched), ErrorCode> {
        let token = match ask.source {
            FetchSource::Leader => self.find(part.key)?,
            FetchSource::AnyReplica | FetchSource::Nearest(_) => self.find_replica(part.key)?,
        };
        let partition = self.partition(token);
        partition.check_leader_epoch(part.leader_epoch)?;
        if partition.is_cut {
            return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
        }
        if ask.follower.is_some_and(|follower| !partition.is_followed_by(follower.node)) {
            // The newer of the two images may not be here yet.
            return Err(ErrorCode::UNKNOWN_LEADER_EPOCH);
        }
        partition.check_replicated(part.offset)?;
        let (offset, log_start_offset) = (part.offset, partition.log.log_start_offset());
        let preferred_replica = match (&ask.source, cx.image, &partition.followers) {
            (FetchSource::Nearest(client), Some(image), Some(leader))
                if offset >= log_start_offset =>
            {
                let ClientLocation { rack, listener } = &**client;
                replica::preferred_read_replica(image, leader, rack, listener, offset)
            }
            _ => None,
        };
        let fetched = Fetched {
            high_watermark: partition.high_watermark(),
            last_stable_offset: partition.last_stable_offset(),
            log_start_offset,
            diverging: partition.diverging(part)?,
            preferred_replica,
            ..Fetched::refused(ErrorCode::NONE)
        };
        Ok((token, fetched))
    }

    /// Adds the records to `fetched`.
    fn read_records(
        &mut self,
        cx: &mut Context<'_>,
        token: Token,
        request: ReadRequest,
        read_committed: bool,
        mut fetched: Fetched,
    ) -> Result<Fetched, NotYet> {
        let partition = self.partitions.get_mut(token).expect("the fetch was validated");
        let read = partition.log.read(request, &mut self.log_effects);
        self.file_log_effects(cx, token);
        match read {
            Ok(Read::Plan(plan)) => {
                fetched.bytes_available = bytes_available(&plan, request.bytes_max);
                fetched.parts = plan.parts;
                fetched.bytes = plan.bytes;
                fetched.bytes_uncut = plan.first_bytes;
                if read_committed {
                    let log = &self.partition(token).log;
                    let aborted = log.aborted_transactions(request.offset, plan.below);
                    fetched.aborted = aborted.map(|it| (it.producer_id, it.first_offset)).collect();
                }
                Ok(fetched)
            }
            Ok(Read::Locating(ticket)) => Err(NotYet { partition: token, ticket: Some(ticket) }),
            Ok(Read::Busy) => Err(NotYet { partition: token, ticket: None }),
            Err(error) => Ok(Fetched::refused(match error {
                ReadError::NotOpen => ErrorCode::KAFKA_STORAGE_ERROR,
                ReadError::Corrupt => ErrorCode::CORRUPT_MESSAGE,
                ReadError::OutOfRange { .. } => ErrorCode::OFFSET_OUT_OF_RANGE,
            })),
        }
    }

    /// The whole ask is read again once the position is found: what it read so far costs nothing.
    fn read_later(&mut self, cx: &mut Context<'_>, not_yet: &NotYet, serving: Serving) {
        match self.serving.insert(serving) {
            Ok(serving) => {
                let key = (not_yet.partition, not_yet.ticket);
                self.locating.entry(key).or_default().push(serving);
            }
            Err(Serving::Again { requester, request }) => {
                cx.reply(requester, refuse_all(&request, ErrorCode::NOT_LEADER_OR_FOLLOWER));
            }
            // Whoever watches is answered when its time is over.
            Err(_) => {}
        }
    }

    /// Positions have been found: those who waited for this one, or for a free search, read again.
    pub(super) fn located(&mut self, cx: &mut Context<'_>, partition: Token, ticket: Ticket) {
        for key in [(partition, Some(ticket)), (partition, None)] {
            if let Some(waiting) = self.locating.remove(&key) {
                self.ask_again(cx, waiting);
            }
        }
    }

    /// The partition has news for everyone who watches it.
    pub(super) fn wake(&mut self, partition: Token) {
        let Some(partition) = self.partitions.get(partition) else { return };
        for watch in &partition.watches {
            if self.watches.has_news(*watch) {
                self.news.push(*watch);
            }
        }
    }

    /// Nobody waits at this connection any more.
    pub(crate) fn unwatch_connection(&mut self, home: ShardId, connection: SocketId) {
        if let Some(token) = self.watches.of_connection(home, connection) {
            let mut watches = std::mem::take(&mut self.watches);
            self.unwatch(&mut watches, token);
            self.watches = watches;
        }
    }

    /// Takes out the watches whose time is over.
    pub(super) fn end_watches(&mut self, now: Instant) {
        let mut watches = std::mem::take(&mut self.watches);
        while let Some(token) = watches.expired(now) {
            self.unwatch(&mut watches, token);
        }
        self.watches = watches;
    }

    fn watch(&mut self, home: ShardId, watch: Watch, ask: FetchParams, bytes_found: u32) {
        let keys = ask.partitions.iter().filter_map(|part| self.by_key.get(&part.key).copied());
        let partitions: Vec<Token> = keys.collect();
        if let Some(token) = self.watches.set(home, watch, ask, bytes_found) {
            for partition in partitions {
                self.partition(partition).watches.insert(token);
            }
        }
    }

    fn unwatch(&mut self, watches: &mut Watches, token: Token) {
        let Some(waiter) = watches.take(token) else { return };
        for part in &waiter.ask.partitions {
            let partition = self.by_key.get(&part.key).copied();
            if let Some(partition) = partition.and_then(|token| self.partitions.get_mut(token)) {
                partition.watches.remove(&token);
            }
        }
    }
}

/// What a read counts towards the minimum bytes of its request (`DelayedFetch`).
fn bytes_available(plan: &ReadPlan, bytes_max: u32) -> u32 {
    if plan.has_later_segment {
        // Waiting cannot make this read any larger.
        Fetched::ENOUGH
    } else if plan.is_limited {
        plan.bytes.max(bytes_max)
    } else {
        plan.bytes
    }
}
