//! Fetches the partitions that this shard follows (`ReplicaFetcherThread`).
//!
//! Each leader has two lanes. Partitions that are behind its high watermark use the second, so that
//! their large reads from disk do not delay acknowledgements (decision 0049). Offset lookups have
//! a third connection, because they would wait for a Fetch that waits for records.

#[cfg(test)]
mod tests;

use base::{
    Duration, Instant, Map, MemoryWaiter, NodeId, Offset, SortedMap, SortedSet, Spares, millis,
};
use broker_codecs::{Encoder, FollowerPosition, ReplicaFetch, ReplicaPartition, ReplicaResponse};
use bytes::Bytes;
use config::SimpleSettings;
use io_api::Tunable;
use protocol::health::{PEER_TIMEOUT, STALL_TIMEOUT};
use protocol::{ApiKey, ErrorCode};
use shard_messages::PartitionKey;

use super::catch_up::CatchUp;
use super::fetch_lane::FetchLane;
use super::wire;
use crate::context::Context;
use crate::fetch_memory::{Allowance, FetchMemory};
use crate::inter_broker::{Channel, Completion, InterBrokerClient, RequestId};
use crate::replicas::APPENDS_PER_TURN;
use crate::replicas::StreamedLogs;
use crate::setup::Setup;
use crate::throttle::{Quota, Throttle};

/// The first backoff after an error that newer metadata resolves. It doubles with each repetition.
const METADATA_BACKOFF_MIN: Duration = Duration::from_millis(5);
/// How long a Fetch of lagging partitions waits at the leader. It holds memory that others need,
/// and a partition that falls behind cannot join it.
const CATCH_UP_WAIT_MS: i32 = 20;
/// The bytes of one leader's lagging partitions that a turn appends. The records of in-sync
/// partitions are not divided, because producers wait for them.
const CATCH_UP_BYTES_PER_TURN: Tunable = Tunable::new("appended bytes of a catch-up", 1, 512 << 10);
const LANES: [Channel; 2] = [Channel::Fetcher, Channel::CatchUp];

/// The fetch state of every leader that this shard follows.
#[derive(Debug)]
pub struct ReplicaFetcher {
    node: NodeId,
    leaders: SortedMap<NodeId, Leader>,
    leader_of: Map<PartitionKey, NodeId>,
    lookups: Map<RequestId, RangeLookup>,
    /// The last backoff of partitions about which this broker and the leader disagree.
    metadata_backoffs: Map<PartitionKey, Duration>,
    /// Whether a leader may have unprocessed partitions.
    has_unprocessed: bool,
    /// Partitions that have got a leader since the last requests were sent.
    added: Vec<PartitionKey>,
    throttle: Throttle,
    memory: FetchMemory,
    catch_up: CatchUp,
    /// The leader whose lagging partitions were fetched last.
    last_admitted: NodeId,
    encoder: Encoder,
    spare_partitions: Spares<ReplicaPartition>,
    /// `replica.fetch.backoff.ms`.
    backoff: Duration,
    /// `replica.socket.timeout.ms`.
    timeout: Duration,
}

#[derive(Debug, Default)]
struct Leader {
    in_sync: FetchLane,
    catch_up: FetchLane,
    /// Partitions of `catch_up` that join the next Fetch of `in_sync`.
    caught_up: SortedSet<PartitionKey>,
    /// What the throttle was paid for the next or current Fetch of `catch_up`.
    paid_bytes: usize,
    /// Whether `catch_up` waits for the throttle or for memory.
    is_waiting: bool,
    /// Its place in the queue for the memory that is reserved for this leader.
    reserve: Option<MemoryWaiter>,
}

/// After OFFSET_OUT_OF_RANGE, finds the leader's log end offset and then its log start offset.
#[derive(Clone, Copy, Debug)]
struct RangeLookup {
    key: PartitionKey,
    position: FollowerPosition,
    end: Option<Offset>,
}

impl ReplicaFetcher {
    pub fn new(setup: &Setup) -> Self {
        Self {
            node: setup.node,
            leaders: SortedMap::new(),
            leader_of: Map::default(),
            lookups: Map::default(),
            metadata_backoffs: Map::default(),
            has_unprocessed: false,
            added: Vec::new(),
            throttle: Throttle::default(),
            memory: setup.shared.replica_fetches.clone(),
            catch_up: CatchUp::new(setup),
            last_admitted: NodeId::NONE,
            encoder: Encoder::default(),
            spare_partitions: Spares::default(),
            backoff: millis(setup.config.simple.replica_fetch_backoff_ms),
            timeout: millis(setup.config.simple.replica_socket_timeout_ms),
        }
    }

    pub fn reconfigure(&mut self, settings: &SimpleSettings) {
        self.backoff = millis(settings.replica_fetch_backoff_ms);
    }

    /// Limits the rate at which replicas outside the ISR catch up.
    pub fn set_quota(&mut self, now: Instant, quota: Quota) {
        self.throttle.set_quota(now, quota);
    }

    /// Fetches a partition from `leader`, unless that is this broker or [`NodeId::NONE`].
    pub fn set_leader(&mut self, key: PartitionKey, leader: NodeId) {
        let was_lagging = self.leaders.get(&leader).is_some_and(|it| it.catch_up.contains(key));
        self.remove(key);
        if leader != self.node && leader != NodeId::NONE {
            self.leader_of.insert(key, leader);
            self.leaders.entry(leader).or_default().in_sync.add(key);
            self.added.push(key);
            if was_lagging {
                // It may just have joined the ISR.
                self.fetch_at_once(key);
            }
        }
    }

    /// Fetches a partition on the second lane if the first is in a long poll without it. Producers
    /// wait for this replica's acknowledgements.
    pub fn fetch_at_once(&mut self, key: PartitionKey) {
        if let Some(leader) = self.leader_of.get(&key).and_then(|it| self.leaders.get_mut(it))
            && leader.in_sync.stream().is_none()
            && leader.in_sync.next_fetch_at().is_none()
            && leader.in_sync.contains(key)
        {
            leader.choose_lane(Channel::Fetcher, key, true);
            leader.caught_up.insert(key);
            leader.is_waiting = false;
        }
    }

    /// Whether a partition's leader has not yet reported that it no longer leads.
    pub fn is_served(&self, key: PartitionKey) -> bool {
        self.leader_of.contains_key(&key) && !self.metadata_backoffs.contains_key(&key)
    }

    /// Stops fetching a partition.
    pub fn remove(&mut self, key: PartitionKey) {
        self.metadata_backoffs.remove(&key);
        if let Some(leader) = self.leader_of.remove(&key).and_then(|it| self.leaders.get_mut(&it)) {
            leader.lane_of(key).set(key, None);
            leader.caught_up.remove(&key);
        }
    }

    /// A partition's log has changed, so the next request reads its position again.
    pub fn refresh(&mut self, key: PartitionKey) {
        if let Some(leader) = self.leader_of.get(&key).and_then(|it| self.leaders.get_mut(it)) {
            leader.lane_of(key).refresh(key);
        }
    }

    /// Omits a partition from requests for `replica.fetch.backoff.ms`.
    pub fn back_off(&mut self, now: Instant, key: PartitionKey) {
        self.delay(key, now + self.backoff);
    }

    /// Disconnects from brokers that no longer lead any followed partition.
    pub fn close_idle(&mut self, cx: &mut Context<'_>, client: &mut InterBrokerClient) {
        let idle = self.leaders.remove_if(|_, it| it.in_sync.is_empty() && it.catch_up.is_empty());
        for (broker, mut leader) in idle {
            self.catch_up.refund(&mut leader.paid_bytes);
            for channel in LANES.into_iter().chain([Channel::OutOfRange]) {
                client.disconnect(cx, channel, broker);
            }
        }
        if self.leaders.is_empty() {
            self.catch_up.end_round();
        }
    }

    /// By how much the responses of each leader are overdue, within the `observed` time. With
    /// `may_reconnect`, a silent connection is replaced, because a firewall may have forgotten it.
    pub fn check_leaders(
        &self,
        cx: &mut Context<'_>,
        client: &mut InterBrokerClient,
        observed: Duration,
        may_reconnect: bool,
    ) -> Vec<(NodeId, Duration)> {
        let (now, config) = (cx.now.mono, &cx.setup.config);
        let allowed = millis(config.simple.replica_fetch_wait_max_ms);
        let may_reconnect = may_reconnect && !config.is_set("replica.socket.timeout.ms");
        let check = |&broker: &NodeId| {
            let [in_sync, catch_up] = LANES.map(|lane| {
                client.silence(now, lane, broker).map(|it| it.min(observed).saturating_sub(allowed))
            });
            // A lagging partition may be waiting for the leader's disk.
            let limits = [(in_sync, PEER_TIMEOUT), (catch_up, STALL_TIMEOUT)];
            for (lane, (overdue, limit)) in LANES.into_iter().zip(limits) {
                if may_reconnect && overdue >= Some(limit) {
                    client.replace_silent(cx, lane, broker);
                }
            }
            Some((broker, in_sync.into_iter().chain(catch_up).min()?))
        };
        self.leaders.keys().filter_map(check).collect()
    }

    /// Stops fetching. Outstanding responses are ignored.
    pub fn stop(&mut self) {
        self.leaders.clear();
        self.leader_of.clear();
        self.lookups.clear();
        self.catch_up.end_round();
    }

    /// When [`Self::send_fetches`] has work without any other event.
    #[inline]
    pub fn next_timer(&self) -> Option<Instant> {
        if self.has_unprocessed {
            return Some(Instant::ZERO);
        }
        let mut at = None;
        for Leader { in_sync, catch_up, is_waiting, reserve, .. } in self.leaders.values() {
            let lagging = match is_waiting {
                true => self.catch_up.retry_at(reserve.as_ref()),
                false => catch_up.next_fetch_at(),
            };
            at = Instant::earliest([at, in_sync.next_fetch_at(), lagging]);
        }
        at
    }

    /// Sends a Fetch on every lane that is ready for one.
    pub fn send_fetches(
        &mut self,
        cx: &mut Context<'_>,
        client: &mut InterBrokerClient,
        logs: &impl StreamedLogs,
    ) {
        if self.leaders.is_empty() {
            return;
        }
        if !self.added.is_empty() {
            self.separate_lagging(cx);
        }
        let (now, mut may_catch_up) = (cx.now.mono, false);
        for (&broker, leader) in &mut self.leaders {
            if !leader.caught_up.is_empty() {
                leader.return_caught_up(now, logs);
            }
            let lane = &mut leader.in_sync;
            if lane.is_due(now, logs) {
                if cx.setup.config.simple.corelane_replica_streaming_enable && lane.accept_stream()
                {
                    let stream = lane.stream().and_then(|stream| stream.id);
                    if let Some(fetch) = lane.next_streamed(cx, &self.memory, logs) {
                        let encode = |version, id, client_id: &str| {
                            fetch.encode((version, id), client_id, &mut self.encoder)
                        };
                        let id = client.try_stream(cx, broker, stream, self.timeout, encode);
                        lane.on_streamed(id);
                    }
                } else if let allowance = self.memory.for_in_sync(lane.recent_bytes())
                    && let Some(fetch) = lane.next_fetch(cx, allowance, |_| true, logs)
                {
                    let to = (Channel::Fetcher, broker);
                    let id = send(cx, client, to, &fetch, &mut self.encoder, self.timeout);
                    lane.on_sent(id);
                }
            }
            may_catch_up |= match leader.is_waiting {
                true => self.catch_up.retry_at(leader.reserve.as_ref()).is_none_or(|at| at <= now),
                false => leader.catch_up.is_due(now, logs),
            };
        }
        if may_catch_up {
            self.send_catch_up_fetches(cx, client, logs);
        }
    }

    /// A replica outside the ISR may be far behind, so even its first Fetch has to be admitted.
    #[cold]
    fn separate_lagging(&mut self, cx: &Context<'_>) {
        for key in std::mem::take(&mut self.added) {
            let partition = cx.image.and_then(|image| image.partition(key.topic, key.partition));
            if partition.is_some_and(|it| !it.isr.contains(&self.node))
                && let Some(leader) =
                    self.leader_of.get(&key).and_then(|it| self.leaders.get_mut(it))
            {
                leader.choose_lane(Channel::Fetcher, key, true);
            }
        }
    }

    #[cold]
    fn send_catch_up_fetches(
        &mut self,
        cx: &mut Context<'_>,
        client: &mut InterBrokerClient,
        logs: &impl StreamedLogs,
    ) {
        let mut brokers: Vec<NodeId> = self.leaders.keys().copied().collect();
        let first = brokers.partition_point(|broker| *broker <= self.last_admitted);
        brokers.rotate_left(first);
        for broker in brokers {
            self.send_catch_up_fetch(cx, client, logs, broker);
        }
        self.catch_up.end_round();
    }

    /// Partitions that have caught up may be in the ISR again, so they never wait for admission.
    fn send_catch_up_fetch(
        &mut self,
        cx: &mut Context<'_>,
        client: &mut InterBrokerClient,
        logs: &impl StreamedLogs,
        broker: NodeId,
    ) {
        let (now, throttle) = (cx.now.mono, &self.throttle);
        let Leader { catch_up: lane, caught_up, paid_bytes, is_waiting, reserve, .. } =
            self.leaders.get_mut(&broker).expect("it was just listed");
        *is_waiting = false;
        // Dropping it gives up the place.
        let place = reserve.take();
        if !lane.is_due(now, logs) {
            return;
        }
        let lagging = || lane.keys().filter(|key| !caught_up.contains(key));
        let throttled = lagging().filter(|key| throttle.applies_to(*key)).count();
        let (lagging, count) = (lagging().count(), lane.keys().count());
        let (bytes, share) = self.memory.for_catch_up(count, lane.recent_bytes());
        if throttled == 0 {
            self.catch_up.refund(paid_bytes);
        } else if *paid_bytes == 0 {
            *paid_bytes = self.catch_up.pay(now, bytes, throttle.bytes_per_second().unwrap_or(0));
        }
        let is_paid = *paid_bytes > 0;
        let bytes = if is_paid { *paid_bytes } else { bytes };
        let loan = (is_paid || lagging > throttled).then(|| {
            let place = place.unwrap_or_else(|| self.memory.reserve_of(broker));
            self.catch_up.borrow(now, bytes, reserve.insert(place))
        });
        let allowance = match loan.flatten() {
            None if lagging > 0 && caught_up.is_empty() => {
                *is_waiting = true;
                return;
            }
            None => self.memory.for_in_sync(0),
            loan => Allowance { bytes, loan },
        };
        let has_loan = allowance.loan.is_some();
        if has_loan {
            self.last_admitted = broker;
        }
        if !has_loan || (throttled > 0 && !is_paid) {
            lane.refresh_all();
        }
        let is_admitted =
            |key| caught_up.contains(&key) || (has_loan && (is_paid || !throttle.applies_to(key)));
        let Some(mut fetch) = lane.next_fetch(cx, allowance, is_admitted, logs) else {
            return self.catch_up.refund(paid_bytes);
        };
        fetch.max_wait_ms = fetch.max_wait_ms.min(CATCH_UP_WAIT_MS);
        fetch.partition_max_bytes = fetch.partition_max_bytes.max(share as i32);
        let to = (Channel::CatchUp, broker);
        let id = send(cx, client, to, &fetch, &mut self.encoder, self.timeout);
        lane.on_sent(id);
    }

    /// Applies the responses that have arrived, a limited number of partitions of each per turn.
    pub fn process_responses(
        &mut self,
        cx: &mut Context<'_>,
        client: &mut InterBrokerClient,
        logs: &mut impl StreamedLogs,
    ) {
        if std::mem::take(&mut self.has_unprocessed) {
            self.continue_responses(cx, client, logs);
        }
        for channel in LANES {
            while let Some(completion) = client.poll(channel) {
                let broker = completion.broker;
                self.process_response(cx, client, logs, channel, completion);
                if channel == Channel::CatchUp
                    && let Some(leader) = self.leaders.get_mut(&broker)
                {
                    self.catch_up.refund(&mut leader.paid_bytes);
                }
            }
        }
        while let Some(completion) = client.poll(Channel::OutOfRange) {
            self.process_lookup(cx, client, logs, completion);
        }
    }

    #[cold]
    fn process_lookup(
        &mut self,
        cx: &mut Context<'_>,
        client: &mut InterBrokerClient,
        logs: &mut impl StreamedLogs,
        Completion { id, broker, result }: Completion,
    ) {
        let Some(lookup) = self.lookups.remove(&id) else { return };
        let key = lookup.key;
        match (result.ok().as_ref().and_then(wire::listed_offset), lookup.end) {
            (None, _) => self.back_off(cx.now.mono, key),
            (end, None) => self.look_up(cx, client, broker, RangeLookup { end, ..lookup }),
            (Some(start), _)
                if start > lookup.position.offset && logs.request_rebuild(key, false) => {}
            // The leader may lack the follower's epoch instead, and would refuse it again at once.
            (Some(start), Some(end)) if (start..=end).contains(&lookup.position.offset) => {
                self.back_off(cx.now.mono, key);
            }
            (Some(start), Some(end)) => {
                // The leader's log start can pass it again while a Fetch of `in_sync` waits.
                let is_followed = self.leader_of.get(&key) == Some(&broker);
                if let Some(leader) = self.leaders.get_mut(&broker).filter(|_| is_followed) {
                    leader.choose_lane(Channel::Fetcher, key, true);
                }
                self.delay(key, Instant::ZERO);
                logs.on_out_of_range(cx, key, lookup.position, (start, end));
            }
        }
    }

    #[inline(never)]
    fn process_response(
        &mut self,
        cx: &mut Context<'_>,
        client: &mut InterBrokerClient,
        logs: &mut impl StreamedLogs,
        channel: Channel,
        Completion { id, broker, result }: Completion,
    ) {
        let Some(lane) = self.leaders.get_mut(&broker).map(|it| it.lane(channel)) else { return };
        let mut response =
            ReplicaResponse { partitions: self.spare_partitions.take(), ..Default::default() };
        let times = (cx.now.mono, logs.confirmation_deadline());
        if !lane.complete(times, (id, broker), result, self.backoff, &mut response) {
            return;
        }
        // The responses of a stream are applied in order.
        let is_postponed = lane.has_postponed()
            || (channel == Channel::CatchUp
                && response.partitions.iter().map(|it| it.data.records.len()).sum::<usize>()
                    > CATCH_UP_BYTES_PER_TURN.count(cx.setup.tuning));
        let count = if is_postponed { 0 } else { APPENDS_PER_TURN.count(cx.setup.tuning) };
        if response.partitions.len() > count {
            response.partitions.drain(count..).for_each(|it| lane.postpone(it));
            self.has_unprocessed = true;
        }
        lane.return_memory();
        self.process_partitions(cx, client, logs, (broker, channel), &mut response.partitions);
        self.spare_partitions.recycle(response.partitions);
    }

    #[cold]
    fn continue_responses(
        &mut self,
        cx: &mut Context<'_>,
        client: &mut InterBrokerClient,
        logs: &mut impl StreamedLogs,
    ) {
        let (mut slice, tuning) = (Vec::new(), cx.setup.tuning);
        let bytes = [usize::MAX, CATCH_UP_BYTES_PER_TURN.count(tuning)];
        for (&broker, leader) in &mut self.leaders {
            for (channel, bytes) in LANES.into_iter().zip(bytes) {
                let lane = leader.lane(channel);
                let postponed = lane.take_postponed(APPENDS_PER_TURN.count(tuning), bytes);
                slice.extend(postponed.into_iter().map(|it| ((broker, channel), it)));
                self.has_unprocessed |= lane.has_postponed();
            }
        }
        for (source, partition) in slice {
            self.process_partitions(cx, client, logs, source, &mut [partition]);
        }
    }

    /// The partitions are distinct, so their errors can be handled after all results.
    fn process_partitions(
        &mut self,
        cx: &mut Context<'_>,
        client: &mut InterBrokerClient,
        logs: &mut impl StreamedLogs,
        (broker, channel): (NodeId, Channel),
        partitions: &mut [ReplicaPartition],
    ) {
        let leader = self.leaders.get_mut(&broker).expect("its fetch has just completed");
        let (now, mut errors, mut invalid) = (cx.now.mono, Vec::new(), Vec::new());
        for &mut ReplicaPartition { key, error, ref mut data } in partitions {
            // A partition that falls behind awaits its flush in the other lane.
            let is_other_flushing = channel == Channel::Fetcher && leader.catch_up.is_flushing();
            let lane = leader.lane(channel);
            if error.is_error() || !self.metadata_backoffs.is_empty() {
                // An error from the previous leader must not delay fetches from the new one.
                let Some(position) = lane.requested_position(key) else { continue };
                let last_backoff = self.metadata_backoffs.remove(&key).unwrap_or_default();
                if error.is_error() {
                    lane.await_flush(now, key);
                    errors.push(((key, position), (error, last_backoff)));
                    continue;
                }
            }
            if !data.records.is_empty() {
                if lane.is_overlapping() || is_other_flushing {
                    // Otherwise each partition of a stalled disk could pin a whole response.
                    data.records = Bytes::copy_from_slice(&data.records);
                }
                self.throttle.record(now, key, data.records.len());
            }
            let Some(result) = lane.apply(cx, logs, key, data) else { continue };
            let is_behind = match result {
                Ok(Some(end)) => end < data.high_watermark,
                _ => data.diverging.is_none() && !logs.is_caught_up(key),
            };
            leader.choose_lane(channel, key, is_behind).await_flush(now, key);
            invalid.extend(result.err().map(|error| (key, error)));
        }
        for (key, error) in invalid {
            let topic = cx.topic_name(key.topic).unwrap_or_default();
            let partition = format!("{topic}-{}", key.partition);
            tracing::warn!(
                leader = %broker, %partition, %error, "cannot append fetched records; retrying"
            );
            self.back_off(now, key);
        }
        for (partition, error) in errors {
            self.process_error(cx, client, logs, broker, partition, error);
        }
    }

    #[cold]
    fn process_error(
        &mut self,
        cx: &mut Context<'_>,
        client: &mut InterBrokerClient,
        logs: &mut impl StreamedLogs,
        broker: NodeId,
        (key, position): (PartitionKey, FollowerPosition),
        (error, last_backoff): (ErrorCode, Duration),
    ) {
        match error {
            ErrorCode::OFFSET_OUT_OF_RANGE => {
                self.look_up(cx, client, broker, RangeLookup { key, position, end: None });
            }
            ErrorCode::OFFSET_MOVED_TO_TIERED_STORAGE if logs.request_rebuild(key, true) => {}
            error if wire::is_metadata_error(error) => {
                tracing::debug!(leader = %broker, ?key, ?error, "partition fetch failed");
                let backoff = (2 * last_backoff).max(METADATA_BACKOFF_MIN).min(self.backoff);
                self.metadata_backoffs.insert(key, backoff);
                return self.delay(key, cx.now.mono + backoff);
            }
            error => tracing::debug!(leader = %broker, ?key, ?error, "partition fetch failed"),
        }
        self.back_off(cx.now.mono, key);
    }

    fn look_up(
        &mut self,
        cx: &mut Context<'_>,
        client: &mut InterBrokerClient,
        broker: NodeId,
        lookup: RangeLookup,
    ) {
        let timestamp = match lookup.end {
            None => wire::LATEST_TIMESTAMP,
            Some(_) => wire::EARLIEST_TIMESTAMP,
        };
        let topic = cx.topic_name(lookup.key.topic).unwrap_or_default();
        let partition = (topic, lookup.key.partition, lookup.position.leader_epoch, timestamp);
        let request = wire::list_offsets_request(self.node, [partition]);
        let id = client.send(cx, Channel::OutOfRange, broker, request, self.timeout);
        self.lookups.insert(id, lookup);
    }

    fn delay(&mut self, key: PartitionKey, until: Instant) {
        if let Some(leader) = self.leader_of.get(&key).and_then(|it| self.leaders.get_mut(it)) {
            leader.lane_of(key).set(key, Some(until));
            leader.caught_up.remove(&key);
        }
    }
}

#[inline(always)]
fn send(
    cx: &mut Context<'_>,
    client: &mut InterBrokerClient,
    (channel, broker): (Channel, NodeId),
    fetch: &ReplicaFetch<'_>,
    encoder: &mut Encoder,
    timeout: Duration,
) -> RequestId {
    let encode = |version, id, client_id: &str| fetch.encode((version, id), client_id, encoder);
    let sent = client.try_send(cx, (channel, broker), ApiKey::Fetch, timeout, encode);
    sent.unwrap_or_else(|| client.send(cx, channel, broker, fetch.to_request(), timeout))
}

impl Leader {
    fn lane(&mut self, channel: Channel) -> &mut FetchLane {
        match channel {
            Channel::CatchUp => &mut self.catch_up,
            _ => &mut self.in_sync,
        }
    }

    fn lane_of(&mut self, key: PartitionKey) -> &mut FetchLane {
        match self.catch_up.contains(key) {
            true => &mut self.catch_up,
            false => &mut self.in_sync,
        }
    }

    /// Returns the partition's lane after a response on `channel`. One that has caught up stays
    /// until the other lane sends a Fetch, or it would fall behind during that lane's long poll.
    fn choose_lane(
        &mut self,
        channel: Channel,
        key: PartitionKey,
        is_behind: bool,
    ) -> &mut FetchLane {
        match (channel, is_behind) {
            (Channel::CatchUp, true) => _ = self.caught_up.remove(&key),
            (Channel::CatchUp, false) => _ = self.caught_up.insert(key),
            (_, true) => {
                self.in_sync.set(key, None);
                // A stream begins only after a response. Until then, partitions that have caught
                // up could not return, and their producers would wait for the lagging ones.
                self.in_sync.skip_next_wait();
                self.catch_up.add(key);
                self.caught_up.remove(&key);
            }
            (_, false) => return &mut self.in_sync,
        }
        &mut self.catch_up
    }

    #[cold]
    fn return_caught_up(&mut self, now: Instant, logs: &impl StreamedLogs) {
        let is_unused = self.in_sync.is_empty() && self.in_sync.next_fetch_at().is_some();
        if !is_unused && self.in_sync.stream().is_none() && !self.in_sync.is_due(now, logs) {
            return;
        }
        for key in std::mem::take(&mut self.caught_up) {
            if logs.is_busy(key) {
                self.caught_up.insert(key);
            } else {
                self.catch_up.set(key, None);
                self.in_sync.add(key);
            }
        }
    }
}
