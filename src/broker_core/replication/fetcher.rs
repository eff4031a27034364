//! Fetches the partitions that this shard follows (`ReplicaFetcherThread`).
//!
//! Each leader has two lanes. Partitions that are behind its high watermark use the second, so that
//! their large reads from disk do not delay acknowledgements (decision 0049). Offset lookups have
//! a third connection, because they would wait for a Fetch that waits for records.

use base::{Duration, Instant, Map, NodeId, Offset, SortedMap, SortedSet, Spares, millis};
use bytes::Bytes;
use config::SimpleSettings;
use flatwire::{Encoder, FollowerPosition, ReplicaPartition, ReplicaResponse};
use intercom::PartitionKey;
use protocol::{ApiKey, ErrorCode};

use super::fetch_lane::FetchLane;
use super::wire;
use crate::context::Context;
use crate::inter_broker::{Channel, Completion, InterBrokerClient, RequestId};
use crate::replicas::APPENDS_PER_TURN;
use crate::replicas::FollowerLogs;
use crate::setup::Setup;
use crate::throttle::{Quota, Throttle};

/// The first backoff after an error that newer metadata resolves. It doubles with each repetition.
const METADATA_BACKOFF_MIN: Duration = Duration::from_millis(5);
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
    throttle: Throttle,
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
            throttle: Throttle::default(),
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
        self.remove(key);
        if leader != self.node && leader != NodeId::NONE {
            self.leader_of.insert(key, leader);
            self.leaders.entry(leader).or_default().in_sync.add(key);
        }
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
        for (broker, _) in idle {
            for channel in LANES.into_iter().chain([Channel::OutOfRange]) {
                client.disconnect(cx, channel, broker);
            }
        }
    }

    /// Stops fetching. Outstanding responses are ignored.
    pub fn stop(&mut self) {
        self.leaders.clear();
        self.leader_of.clear();
        self.lookups.clear();
    }

    /// When [`Self::send_fetches`] has work without any other event.
    #[inline]
    pub fn next_timer(&self) -> Option<Instant> {
        if self.has_unprocessed {
            return Some(Instant::ZERO);
        }
        let mut at = None;
        for Leader { in_sync, catch_up, .. } in self.leaders.values() {
            at = Instant::earliest([at, in_sync.next_fetch_at(), catch_up.next_fetch_at()]);
        }
        at
    }

    /// Sends a Fetch on every lane that is ready for one.
    pub fn send_fetches(
        &mut self,
        cx: &mut Context<'_>,
        client: &mut InterBrokerClient,
        logs: &impl FollowerLogs,
    ) {
        if self.leaders.is_empty() {
            return;
        }
        for (&broker, leader) in &mut self.leaders {
            if !leader.caught_up.is_empty() {
                leader.return_caught_up(cx.now.mono, logs);
            }
            for &channel in &LANES {
                let lane = leader.lane(channel);
                if lane.is_due(cx.now.mono, logs)
                    && let Some(fetch) = lane.next_fetch(cx, &mut self.throttle, logs)
                {
                    let encode = |version, id, client_id: &str| {
                        fetch.encode((version, id), client_id, &mut self.encoder)
                    };
                    let sent =
                        client.try_send(cx, (channel, broker), ApiKey::Fetch, self.timeout, encode);
                    let id = sent.unwrap_or_else(|| {
                        client.send(cx, channel, broker, fetch.to_request(), self.timeout)
                    });
                    lane.on_sent(id);
                }
            }
        }
    }

    /// Applies the responses that have arrived, a limited number of partitions of each per turn.
    pub fn process_responses(
        &mut self,
        cx: &mut Context<'_>,
        client: &mut InterBrokerClient,
        logs: &mut impl FollowerLogs,
    ) {
        if std::mem::take(&mut self.has_unprocessed) {
            self.continue_responses(cx, client, logs);
        }
        for channel in LANES {
            while let Some(completion) = client.poll(channel) {
                self.process_response(cx, client, logs, channel, completion);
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
        logs: &mut impl FollowerLogs,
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
        logs: &mut impl FollowerLogs,
        channel: Channel,
        Completion { id, broker, result }: Completion,
    ) {
        let Some(lane) = self.leaders.get_mut(&broker).map(|it| it.lane(channel)) else { return };
        let mut response =
            ReplicaResponse { partitions: self.spare_partitions.take(), ..Default::default() };
        if !lane.complete(cx.now.mono, (id, broker), result, self.backoff, &mut response) {
            return;
        }
        if response.partitions.len() > APPENDS_PER_TURN.count(cx.setup.tuning) {
            response
                .partitions
                .drain(APPENDS_PER_TURN.count(cx.setup.tuning)..)
                .for_each(|it| lane.postpone(it));
            self.has_unprocessed = true;
        }
        for partition in &mut response.partitions {
            self.process_partition(cx, client, logs, (broker, channel), partition);
        }
        self.spare_partitions.recycle(response.partitions);
    }

    #[cold]
    fn continue_responses(
        &mut self,
        cx: &mut Context<'_>,
        client: &mut InterBrokerClient,
        logs: &mut impl FollowerLogs,
    ) {
        let mut slice = Vec::new();
        for (&broker, leader) in &mut self.leaders {
            for channel in LANES {
                let lane = leader.lane(channel);
                let postponed = lane.take_postponed(APPENDS_PER_TURN.count(cx.setup.tuning));
                slice.extend(postponed.into_iter().map(|it| ((broker, channel), it)));
                self.has_unprocessed |= lane.has_postponed();
            }
        }
        for (source, mut partition) in slice {
            self.process_partition(cx, client, logs, source, &mut partition);
        }
    }

    fn process_partition(
        &mut self,
        cx: &mut Context<'_>,
        client: &mut InterBrokerClient,
        logs: &mut impl FollowerLogs,
        (broker, channel): (NodeId, Channel),
        &mut ReplicaPartition { key, error, ref mut data }: &mut ReplicaPartition,
    ) {
        let leader = self.leaders.get_mut(&broker).expect("its fetch has just completed");
        // A partition that falls behind awaits its flush in the other lane.
        let is_other_flushing = channel == Channel::Fetcher && leader.catch_up.is_flushing();
        let lane = leader.lane(channel);
        // An error from the previous leader must not delay fetches from the new one.
        let Some(position) = lane.requested_position(key) else { return };
        let last_backoff = match self.metadata_backoffs.is_empty() {
            true => Duration::ZERO,
            false => self.metadata_backoffs.remove(&key).unwrap_or_default(),
        };
        if error.is_error() {
            lane.await_flush(cx.now.mono, key);
        }
        match error {
            ErrorCode::NONE => {
                if lane.is_overlapping() || is_other_flushing {
                    // Otherwise each partition of a stalled disk could pin a whole response.
                    data.records = Bytes::copy_from_slice(&data.records);
                }
                self.throttle.record(cx.now.mono, key, data.records.len());
                let result = logs.on_fetched(cx, key, position, data);
                let is_behind = data.diverging.is_none() && !logs.is_caught_up(key);
                leader.choose_lane(channel, key, is_behind).await_flush(cx.now.mono, key);
                let Err(error) = result else { return };
                let topic = cx.topic_name(key.topic).unwrap_or_default();
                let partition = format!("{topic}-{}", key.partition);
                tracing::warn!(
                    leader = %broker, %partition, %error, "cannot append fetched records; retrying"
                );
            }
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
        let partition = (cx.topic_name(lookup.key.topic).unwrap_or_default(), lookup.key.partition);
        let epoch = lookup.position.leader_epoch;
        let request = wire::list_offsets_request(self.node, partition, epoch, timestamp);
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
                self.catch_up.add(key);
            }
            (_, false) => return &mut self.in_sync,
        }
        &mut self.catch_up
    }

    #[cold]
    fn return_caught_up(&mut self, now: Instant, logs: &impl FollowerLogs) {
        let is_unused = self.in_sync.is_empty() && self.in_sync.next_fetch_at().is_some();
        if !is_unused && !self.in_sync.is_due(now, logs) {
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

#[cfg(test)]
mod tests {
    use flatwire::LeaderData;
    use protocol::fetch_response::{FetchableTopicResponse, PartitionData};
    use protocol::list_offsets_response::{ListOffsetsPartitionResponse, ListOffsetsTopicResponse};
    use protocol::{FetchRequest, FetchResponse, ListOffsetsRequest, ListOffsetsResponse};

    use super::super::fetch_lane::{FLUSH_WAIT_MAX, IDLE_BACKOFF};
    use super::*;
    use crate::fixture::{Fixture, Network, SentRequest, TOPIC, key, position};

    #[derive(Default)]
    struct Logs {
        visits: std::cell::Cell<usize>,
        is_flushing: bool,
        is_behind: bool,
        fetched: usize,
        /// Whether the last records had a buffer of their own.
        were_copied: bool,
        rebuilds: usize,
        leader_range: Option<(Offset, Offset)>,
    }

    impl FollowerLogs for Logs {
        fn position(&self, wanted: PartitionKey) -> Option<FollowerPosition> {
            self.visits.set(self.visits.get() + 1);
            (!self.is_flushing || wanted != key(0)).then(|| position(0))
        }

        fn is_open(&self, _: PartitionKey) -> bool {
            true
        }

        fn is_busy(&self, _: PartitionKey) -> bool {
            self.is_flushing
        }

        fn is_caught_up(&self, wanted: PartitionKey) -> bool {
            !self.is_behind || wanted != key(0)
        }

        fn on_fetched(
            &mut self,
            _: &mut Context<'_>,
            _: PartitionKey,
            _: FollowerPosition,
            data: &LeaderData,
        ) -> Result<(), String> {
            self.were_copied = data.records.is_unique();
            self.is_flushing = true;
            self.fetched += 1;
            Ok(())
        }

        fn request_rebuild(&mut self, _: PartitionKey, is_required: bool) -> bool {
            self.rebuilds += usize::from(is_required);
            is_required
        }

        fn on_out_of_range(
            &mut self,
            _: &mut Context<'_>,
            _: PartitionKey,
            _: FollowerPosition,
            range: (Offset, Offset),
        ) {
            self.leader_range = Some(range);
        }
    }

    struct Harness {
        fixture: Fixture,
        network: Network,
        fetcher: ReplicaFetcher,
        logs: Logs,
        session_id: i32,
    }

    impl Harness {
        /// Follows this many partitions of broker 2.
        fn new(partitions: i32) -> Self {
            let mut fixture = Fixture::new("");
            fixture.register_broker(2);
            let mut fetcher = ReplicaFetcher::new(&fixture.setup);
            (0..partitions).for_each(|index| fetcher.set_leader(key(index), NodeId(2)));
            Self { fixture, network: Network::new(), fetcher, logs: Logs::default(), session_id: 0 }
        }

        fn now(&mut self) -> Instant {
            self.fixture.cx().now.mono
        }

        fn turn(&mut self) -> Vec<SentRequest> {
            let (cx, client) = (&mut self.fixture.cx(), &mut self.network.client);
            self.fetcher.process_responses(cx, client, &mut self.logs);
            self.fetcher.send_fetches(cx, client, &self.logs);
            self.network.requests(&mut self.fixture)
        }

        /// Responds to the next Fetch with this code for partition 0.
        fn serve_fetch(&mut self, error_code: ErrorCode) -> FetchRequest {
            self.serve(vec![PartitionData { error_code, ..Default::default() }])
        }

        fn serve(&mut self, partitions: Vec<PartitionData>) -> FetchRequest {
            let sent = self.turn().remove(0);
            self.respond(&sent, partitions);
            sent.body()
        }

        fn respond(&mut self, sent: &SentRequest, partitions: Vec<PartitionData>) {
            let topic =
                FetchableTopicResponse { topic_id: TOPIC, partitions, ..Default::default() };
            let response = FetchResponse {
                session_id: self.session_id,
                responses: vec![topic],
                ..Default::default()
            };
            self.network.respond::<FetchRequest>(&mut self.fixture, sent, &response);
        }
    }

    #[test]
    fn an_unregistered_broker_sleeps_instead_of_fetching() {
        let mut harness = Harness::new(1);
        harness.fixture.view.broker_epoch = None;
        assert!(harness.turn().is_empty());
        assert_eq!(harness.fetcher.next_timer(), Some(Instant::ZERO + IDLE_BACKOFF));
    }

    #[test]
    fn the_next_fetch_waits_for_the_flush_and_rotates_the_partitions() {
        let mut harness = Harness::new(3);
        harness.serve_fetch(ErrorCode::NONE);
        assert!(harness.turn().is_empty());
        harness.logs.is_flushing = false;
        let request: FetchRequest = harness.turn()[0].body();
        let order: Vec<i32> = request.topics[0].partitions.iter().map(|it| it.partition).collect();
        assert_eq!(order, [1, 2, 0]);
    }

    #[test]
    fn a_partition_that_is_slow_to_flush_leaves_the_session_until_it_is_durable() {
        let mut harness = Harness { session_id: 7, ..Harness::new(2) };
        harness.serve_fetch(ErrorCode::NONE);
        // The session, the longest wait, and the partitions that the request lists and forgets.
        let next = |harness: &mut Harness| {
            let it = harness.serve(Vec::new());
            (it.session_id, it.max_wait_ms, it.topics.len(), it.forgotten_topics_data.len())
        };
        for (ms, expected) in [(2, (7, 0, 0, 1)), (78, (7, 10, 0, 0)), (9_000, (7, 500, 0, 0))] {
            assert!(harness.turn().is_empty());
            assert_eq!(harness.fetcher.next_timer(), Some(harness.now() + FLUSH_WAIT_MAX));
            harness.fixture.advance(Duration::from_millis(ms));
            assert_eq!(next(&mut harness), expected, "after {ms} ms");
        }
        harness.logs.is_flushing = false;
        assert_eq!(next(&mut harness), (7, 500, 1, 0));
    }

    #[test]
    fn the_session_outlasts_a_flush_of_all_its_partitions() {
        let mut harness = Harness { session_id: 7, ..Harness::new(1) };
        harness.serve_fetch(ErrorCode::NONE);
        for _ in 0..3 {
            assert!(harness.turn().is_empty());
            assert!(harness.fetcher.next_timer() > Some(harness.now()));
            harness.fixture.advance(FLUSH_WAIT_MAX);
        }
        harness.logs.is_flushing = false;
        assert_eq!(harness.serve(Vec::new()).session_epoch, 1);
    }

    #[test]
    fn a_partition_has_its_own_connection_while_it_is_behind() {
        let mut harness = Harness::new(2);
        // Responds for partition 0, and returns the next requests with their partitions.
        let respond = |harness: &mut Harness, sent: &SentRequest, is_behind| {
            harness.logs.is_behind = is_behind;
            harness.respond(sent, vec![PartitionData::default()]);
            let (cx, client) = (&mut harness.fixture.cx(), &mut harness.network.client);
            harness.fetcher.process_responses(cx, client, &mut harness.logs);
            harness.logs.is_flushing = false;
            let sent = harness.turn();
            let listed = |it: &SentRequest| -> SortedSet<i32> {
                let request: FetchRequest = it.body();
                request.topics[0].partitions.iter().map(|it| it.partition).collect()
            };
            (Vec::from_iter(sent.iter().map(|it| Vec::from_iter(listed(it)))), sent)
        };
        let first = harness.turn().remove(0);
        let (listed, both) = respond(&mut harness, &first, true);
        assert_eq!(listed, [[1], [0]]);
        assert!(both[0].socket == first.socket && both[1].socket != first.socket);
        let (listed, catch_up) = respond(&mut harness, &both[1], false);
        assert_eq!(listed, [[0]], "it does not wait for the long poll of the other lane");
        assert_eq!(respond(&mut harness, &both[0], false).0, [[0, 1]]);
        assert!(respond(&mut harness, &catch_up[0], false).0.is_empty());
        assert_eq!(harness.logs.fetched, 2, "only its current lane appends to a partition");
        assert_eq!(harness.fetcher.next_timer(), None);
    }

    #[test]
    fn records_do_not_pin_their_response_while_a_lagging_partition_awaits_the_disk() {
        let mut harness = Harness::new(2);
        harness.logs.is_behind = true;
        for (partition_index, is_copied) in [(0, false), (1, true)] {
            let data = |partition_index| {
                let records = Some(protocol::Records::Bytes(Bytes::from_static(b"records")));
                PartitionData { partition_index, records, ..Default::default() }
            };
            // The records of an unknown partition share the response's buffer.
            harness.serve(vec![data(partition_index), data(9)]);
            let (cx, client) = (&mut harness.fixture.cx(), &mut harness.network.client);
            harness.fetcher.process_responses(cx, client, &mut harness.logs);
            assert_eq!(harness.logs.were_copied, is_copied, "partition {partition_index}");
        }
    }

    #[test]
    fn a_partition_that_has_caught_up_returns_to_an_empty_lane_after_its_flush() {
        let mut harness = Harness::new(1);
        let first = harness.turn().remove(0);
        let mut next = |sent: &SentRequest, is_behind| {
            harness.logs.is_behind = is_behind;
            harness.respond(sent, vec![PartitionData::default()]);
            assert!(harness.turn().is_empty(), "it is being flushed");
            harness.logs.is_flushing = false;
            harness.turn().remove(0)
        };
        let behind = next(&first, true);
        assert!(behind.socket != first.socket);
        assert!(next(&behind, false).socket == first.socket);
    }

    #[test]
    fn an_incremental_fetch_visits_only_the_partitions_that_changed() {
        let mut harness = Harness { session_id: 7, ..Harness::new(1_000) };
        // The partitions that the next request visits, lists and forgets.
        let next = |harness: &mut Harness| {
            let request = harness.serve_fetch(ErrorCode::NOT_LEADER_OR_FOLLOWER);
            let listed: usize = request.topics.iter().map(|it| it.partitions.len()).sum();
            (harness.logs.visits.take(), listed, request.forgotten_topics_data.len())
        };
        assert_eq!(next(&mut harness), (1_000, 1_000, 0));
        assert_eq!(next(&mut harness), (0, 0, 1), "partition 0 backs off");
        assert_eq!(next(&mut harness), (0, 0, 0));
        harness.fetcher.refresh(key(5));
        harness.fetcher.remove(key(6));
        assert_eq!(next(&mut harness), (1, 0, 1));
        harness.fixture.advance(Duration::from_secs(1));
        assert_eq!(next(&mut harness), (1, 1, 0), "the backoff has ended");
    }

    #[test]
    fn the_backoff_for_outdated_metadata_starts_small_and_doubles() {
        let mut harness = Harness::new(1);
        for ms in [5, 10, 20, 40, 80, 160, 320, 640, 1_000, 1_000] {
            harness.serve_fetch(ErrorCode::UNKNOWN_LEADER_EPOCH);
            for step in [ms - 1, 1] {
                assert!(harness.turn().is_empty(), "within {ms} ms");
                harness.fixture.advance(Duration::from_millis(step));
            }
        }
        harness.serve_fetch(ErrorCode::KAFKA_STORAGE_ERROR);
        harness.fixture.register_broker(3);
        harness.fetcher.set_leader(key(0), NodeId(3));
        assert_eq!(harness.turn()[0].broker, 3);
    }

    #[test]
    fn an_offset_out_of_range_looks_up_both_ends_of_the_leaders_log() {
        let mut harness = Harness::new(2);
        let fetch = harness.turn().remove(0);
        let error_code = ErrorCode::OFFSET_OUT_OF_RANGE;
        harness.respond(&fetch, vec![PartitionData { error_code, ..Default::default() }]);
        for (timestamp, offset) in [(-1, 90), (-2, 10)] {
            // The Fetch for the other partition stays in flight.
            let mut others = harness.turn().into_iter().filter(|it| it.socket != fetch.socket);
            let sent = others.next().unwrap();
            let request: ListOffsetsRequest = sent.body();
            assert_eq!(request.topics[0].partitions[0].timestamp, timestamp);
            let partitions = vec![ListOffsetsPartitionResponse { offset, ..Default::default() }];
            let topics = vec![ListOffsetsTopicResponse { partitions, ..Default::default() }];
            let response = ListOffsetsResponse { topics, ..Default::default() };
            harness.network.respond::<ListOffsetsRequest>(&mut harness.fixture, &sent, &response);
        }
        let next: FetchRequest = harness.turn()[0].body();
        assert_eq!(harness.logs.leader_range, Some((Offset(10), Offset(90))));
        assert_eq!(Vec::from_iter(next.topics[0].partitions.iter().map(|it| it.partition)), [0]);
    }

    #[test]
    fn an_offset_in_remote_storage_asks_for_a_rebuild_after_each_backoff() {
        let mut harness = Harness::new(1);
        for attempt in 1..=2 {
            harness.serve_fetch(ErrorCode::OFFSET_MOVED_TO_TIERED_STORAGE);
            assert!(harness.turn().is_empty());
            assert_eq!(harness.logs.rebuilds, attempt);
            harness.fixture.advance(Duration::from_secs(1));
        }
    }

    #[test]
    fn a_large_response_is_applied_over_several_turns_before_the_next_fetch() {
        let count = 2 * APPENDS_PER_TURN.default_count() as i32 + 1;
        let mut harness = Harness::new(count);
        let sent = harness.turn().remove(0);
        let data = |partition_index| PartitionData { partition_index, ..Default::default() };
        let partitions = (0..count).map(data).collect();
        let topic = FetchableTopicResponse { topic_id: TOPIC, partitions, ..Default::default() };
        let response = FetchResponse { responses: vec![topic], ..Default::default() };
        harness.network.respond::<FetchRequest>(&mut harness.fixture, &sent, &response);
        for expected in [APPENDS_PER_TURN.default_count(), APPENDS_PER_TURN.default_count(), 1] {
            let (cx, client) = (&mut harness.fixture.cx(), &mut harness.network.client);
            harness.fetcher.process_responses(cx, client, &mut harness.logs);
            assert_eq!(std::mem::take(&mut harness.logs.fetched), expected);
            harness.logs.is_flushing = false;
            harness.fetcher.send_fetches(cx, client, &harness.logs);
            let sent = harness.network.requests(&mut harness.fixture);
            assert_eq!(sent.len(), usize::from(expected == 1));
            assert_eq!(harness.fetcher.next_timer().is_none(), expected == 1);
        }
    }
}
