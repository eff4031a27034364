//! Fetches the partitions that this shard follows (`ReplicaFetcherThread`).
//!
//! Each leader has one connection, one fetch session and one Fetch in flight. A fetch offset
//! acknowledges everything below it, so a partition is fetched again only when its records are as
//! durable as its topic requires. The others wait for it only briefly (decision 0047).

use std::collections::VecDeque;

use base::{Duration, Instant, Map, NodeId, Offset, PartitionIndex, SortedMap, SortedSet, millis};
use bytes::Bytes;
use config::SimpleSettings;
use intercom::PartitionKey;
use network::{PeerError, PeerResponse};
use protocol::fetch_response::PartitionData;
use protocol::{ErrorCode, FetchRequest, FetchResponse};

use super::fetch_session::{FetchSession, SessionUpdate};
use super::follower_logs::FollowerLogs;
use super::wire;
use crate::context::Context;
use crate::inter_broker::{Channel, Completion, InterBrokerClient, RequestId};
use crate::replicas::{APPENDS_PER_TURN, FetchPosition};
use crate::setup::Setup;
use crate::throttle::{Quota, Throttle};

/// How soon a leader is checked again when none of its partitions can be fetched.
const IDLE_BACKOFF: Duration = Duration::from_millis(50);
/// The first backoff after an error that newer metadata resolves. It doubles with each repetition.
const METADATA_BACKOFF_MIN: Duration = Duration::from_millis(5);
/// How long after a response the next Fetch waits for partitions that are not durable yet.
const FLUSH_WAIT_MAX: Duration = Duration::from_millis(2);
/// A Fetch that waits at the leader delays the acknowledgement of the partitions that it omits. It
/// may wait for the time since the last append, divided by this.
const ACK_DELAY_DIVISOR: u32 = 8;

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
    /// `replica.fetch.backoff.ms`.
    backoff: Duration,
    /// `replica.socket.timeout.ms`.
    timeout: Duration,
}

#[derive(Debug, Default)]
struct Leader {
    /// Each partition, with the end of its backoff.
    partitions: Map<PartitionKey, Instant>,
    /// The backoffs whose end no request has seen yet.
    delayed: SortedSet<(Instant, PartitionKey)>,
    /// Partitions whose position may differ from that in the session.
    stale: SortedSet<PartitionKey>,
    in_flight: Option<RequestId>,
    session: FetchSession,
    /// Partitions of the last response that wait for a later turn.
    unprocessed: VecDeque<(PartitionKey, PartitionData)>,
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

/// After OFFSET_OUT_OF_RANGE, finds the leader's log end offset and then its log start offset.
#[derive(Clone, Copy, Debug)]
struct RangeLookup {
    key: PartitionKey,
    position: FetchPosition,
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
            let leader = self.leaders.entry(leader).or_default();
            leader.set(key, Some(Instant::ZERO));
            leader.backoff_until = Instant::ZERO;
        }
    }

    /// Stops fetching a partition.
    pub fn remove(&mut self, key: PartitionKey) {
        self.metadata_backoffs.remove(&key);
        if let Some(leader) = self.leader_of.remove(&key).and_then(|it| self.leaders.get_mut(&it)) {
            leader.set(key, None);
        }
    }

    /// A partition's log has changed, so the next request reads its position again.
    pub fn refresh(&mut self, key: PartitionKey) {
        if let Some(leader) = self.leader_of.get(&key).and_then(|it| self.leaders.get_mut(it)) {
            leader.stale.insert(key);
            leader.backoff_until = Instant::ZERO;
        }
    }

    /// Omits a partition from requests for `replica.fetch.backoff.ms`.
    pub fn back_off(&mut self, now: Instant, key: PartitionKey) {
        self.delay(key, now + self.backoff);
    }

    /// Disconnects from brokers that no longer lead any followed partition.
    pub fn close_idle(&mut self, cx: &mut Context<'_>, client: &mut InterBrokerClient) {
        for (broker, _) in self.leaders.remove_if(|_, it| it.partitions.is_empty()) {
            client.disconnect(cx, Channel::Fetcher, broker);
        }
    }

    /// Stops fetching. Outstanding responses are ignored.
    pub fn stop(&mut self) {
        self.leaders.clear();
        self.leader_of.clear();
        self.lookups.clear();
    }

    /// When [`Self::send_fetches`] has work without any other event.
    pub fn next_timer(&self) -> Option<Instant> {
        if self.has_unprocessed {
            return Some(Instant::ZERO);
        }
        self.leaders.values().filter(|it| it.is_idle()).map(Leader::next_fetch_at).min()
    }

    /// Sends a Fetch to every leader that is ready for one.
    pub fn send_fetches(
        &mut self,
        cx: &mut Context<'_>,
        client: &mut InterBrokerClient,
        logs: &impl FollowerLogs,
    ) {
        let now = cx.now.mono;
        for (&broker, leader) in &mut self.leaders {
            leader.flushing.retain(|key| logs.is_busy(*key));
            if !leader.is_idle() || leader.next_fetch_at() > now {
                continue;
            }
            leader.is_overlapping = !leader.flushing.is_empty();
            if leader.is_overlapping && !leader.may_overlap(now) {
                continue;
            }
            // The log of an unregistered process would be credited to another incarnation.
            let Some(broker_epoch) = cx.view.and_then(|view| view.broker_epoch) else {
                leader.backoff_until = now + IDLE_BACKOFF;
                continue;
            };
            let Some(update) = leader.next_request(now, &mut self.throttle, logs) else {
                let retry_at = leader.delayed.first().map_or(Instant::FAR_FUTURE, |(at, _)| *at);
                let retry_at = retry_at.min(now + IDLE_BACKOFF);
                match leader.is_overlapping {
                    // The end of the flushes lifts this wait.
                    true => leader.flush_deadline = retry_at,
                    false => leader.backoff_until = retry_at,
                }
                continue;
            };
            let mut fetch = wire::fetch_request(cx.setup, broker_epoch, update);
            if leader.is_overlapping {
                let wait_ms = (now.since(leader.appended_at) / ACK_DELAY_DIVISOR).as_millis();
                fetch.max_wait_ms = fetch.max_wait_ms.min(wait_ms.try_into().unwrap_or(i32::MAX));
            }
            leader.in_flight = Some(client.send(cx, Channel::Fetcher, broker, fetch, self.timeout));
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
        while let Some(Completion { id, broker, result }) = client.poll(Channel::Fetcher) {
            if let Some(lookup) = self.lookups.remove(&id) {
                match (result.ok().as_ref().and_then(wire::listed_offset), lookup.end) {
                    (None, _) => self.back_off(cx.now.mono, lookup.key),
                    (end, None) => self.look_up(cx, client, broker, RangeLookup { end, ..lookup }),
                    (Some(start), Some(end)) => {
                        self.delay(lookup.key, Instant::ZERO);
                        logs.on_out_of_range(cx, lookup.key, lookup.position, (start, end));
                    }
                }
            } else if let Some(response) = self.complete_fetch(cx.now.mono, id, broker, result) {
                let mut count = 0;
                for topic in response.responses {
                    for data in topic.partitions {
                        let partition = PartitionIndex(data.partition_index);
                        let key = PartitionKey { topic: topic.topic_id, partition };
                        count += 1;
                        if count <= APPENDS_PER_TURN {
                            self.process_partition(cx, client, logs, broker, key, data);
                        } else if let Some(leader) = self.leaders.get_mut(&broker) {
                            leader.unprocessed.push_back((key, data));
                            self.has_unprocessed = true;
                        }
                    }
                }
            }
        }
    }

    #[cold]
    fn continue_responses(
        &mut self,
        cx: &mut Context<'_>,
        client: &mut InterBrokerClient,
        logs: &mut impl FollowerLogs,
    ) {
        let mut slice = Vec::new();
        for (&broker, Leader { unprocessed, .. }) in &mut self.leaders {
            let count = unprocessed.len().min(APPENDS_PER_TURN);
            slice.extend(unprocessed.drain(..count).map(|it| (broker, it)));
            if unprocessed.is_empty() {
                unprocessed.shrink_to_fit();
            } else {
                self.has_unprocessed = true;
            }
        }
        for (broker, (key, data)) in slice {
            self.process_partition(cx, client, logs, broker, key, data);
        }
    }

    /// Updates the session, and returns the response unless the whole Fetch failed.
    fn complete_fetch(
        &mut self,
        now: Instant,
        id: RequestId,
        broker: NodeId,
        result: Result<PeerResponse, PeerError>,
    ) -> Option<FetchResponse> {
        let leader = self.leaders.get_mut(&broker)?;
        leader.in_flight.take_if(|in_flight| *in_flight == id)?;
        leader.flush_deadline = now + FLUSH_WAIT_MAX;
        match result.map(|response| response.decode::<FetchRequest>()) {
            Ok(Ok(response)) if !response.error_code.is_error() => {
                leader.session.on_response(response.session_id);
                return Some(response);
            }
            Ok(Ok(response)) if wire::is_session_error(response.error_code) => {
                leader.session.reset();
                return None;
            }
            Ok(Ok(FetchResponse { error_code: error, .. })) => {
                tracing::warn!(leader = %broker, ?error, "replica fetch rejected; retrying");
            }
            Ok(Err(error)) => {
                tracing::warn!(leader = %broker, %error, "invalid fetch response; retrying");
            }
            Err(error) => {
                tracing::debug!(leader = %broker, %error, "replica fetch failed; retrying");
            }
        }
        leader.session.reset();
        leader.backoff_until = now + self.backoff;
        None
    }

    fn process_partition(
        &mut self,
        cx: &mut Context<'_>,
        client: &mut InterBrokerClient,
        logs: &mut impl FollowerLogs,
        broker: NodeId,
        key: PartitionKey,
        data: PartitionData,
    ) {
        let leader = self.leaders.get_mut(&broker).expect("its fetch has just completed");
        let Some(position) = leader.session.position(key) else { return };
        if !leader.partitions.contains_key(&key) {
            // An error from the previous leader must not delay fetches from the new one.
            return;
        }
        let last_backoff = self.metadata_backoffs.remove(&key).unwrap_or_default();
        leader.flushing.push(key);
        leader.appended_at = cx.now.mono;
        leader.stale.insert(key);
        match data.error_code {
            ErrorCode::NONE => {
                let mut data = wire::leader_data(data);
                if leader.is_overlapping {
                    // Otherwise each partition of a stalled disk could pin a whole response.
                    data.records = Bytes::copy_from_slice(&data.records);
                }
                self.throttle.record(cx.now.mono, key, data.records.len());
                let Err(error) = logs.on_fetched(cx, key, position, &data) else { return };
                let topic = cx.topic_name(key.topic).unwrap_or_default();
                let partition = format!("{topic}-{}", key.partition);
                tracing::warn!(
                    leader = %broker, %partition, %error, "cannot append fetched records; retrying"
                );
            }
            ErrorCode::OFFSET_OUT_OF_RANGE => {
                self.look_up(cx, client, broker, RangeLookup { key, position, end: None });
            }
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
            Some(_) => wire::EARLIEST_LOCAL_TIMESTAMP,
        };
        let partition = (cx.topic_name(lookup.key.topic).unwrap_or_default(), lookup.key.partition);
        let epoch = lookup.position.leader_epoch;
        let request = wire::list_offsets_request(self.node, partition, epoch, timestamp);
        let id = client.send(cx, Channel::Fetcher, broker, request, self.timeout);
        self.lookups.insert(id, lookup);
    }

    fn delay(&mut self, key: PartitionKey, until: Instant) {
        if let Some(leader) = self.leader_of.get(&key).and_then(|it| self.leaders.get_mut(it)) {
            leader.set(key, Some(until));
        }
    }
}

impl Leader {
    fn is_idle(&self) -> bool {
        self.in_flight.is_none() && self.unprocessed.is_empty()
    }

    fn next_fetch_at(&self) -> Instant {
        match self.flushing.is_empty() {
            true => self.backoff_until,
            false => self.backoff_until.max(self.flush_deadline),
        }
    }

    /// Restarts the wait for flushing partitions, and returns whether there is any other to fetch.
    /// Omitting all of them would end the session.
    #[cold]
    fn may_overlap(&mut self, now: Instant) -> bool {
        self.flush_deadline = now + FLUSH_WAIT_MAX;
        let followed = self.flushing.iter().filter(|key| self.partitions.contains_key(key));
        followed.count() < self.partitions.len()
    }

    /// Adds a partition that is not fetched before `until`, or removes it.
    fn set(&mut self, key: PartitionKey, until: Option<Instant>) {
        if let Some(old) = self.partitions.remove(&key) {
            self.delayed.remove(&(old, key));
        }
        if let Some(until) = until {
            self.partitions.insert(key, until);
            self.delayed.insert((until, key));
        }
        self.stale.insert(key);
    }

    /// Updates the session. Unless the request is a full one, it visits only stale partitions.
    fn next_request(
        &mut self,
        now: Instant,
        throttle: &mut Throttle,
        logs: &impl FollowerLogs,
    ) -> Option<SessionUpdate> {
        while self.delayed.first().is_some_and(|(until, _)| *until <= now) {
            self.stale.extend(self.delayed.pop_first().map(|(_, key)| key));
        }
        match self.session.is_full() {
            true => self.stale.extend(self.partitions.keys()),
            false => self.stale.extend(throttle.partitions()),
        }
        let mut blocked = Vec::new();
        let wanted = std::iter::from_fn(|| self.stale.pop_first()).map(|key| {
            if self.partitions.get(&key).is_none_or(|until| *until > now) {
                return (key, None);
            }
            // A replica that has caught up needs one more fetch to join the ISR.
            let is_admitted = !throttle.is_exceeded(now, key) || logs.is_caught_up(key);
            let position = is_admitted.then(|| logs.position(key)).flatten();
            if position.is_none() && logs.is_open(key) {
                blocked.push(key);
            }
            (key, position)
        });
        let update = self.session.update(wanted);
        self.stale.extend(blocked);
        let mut update = update?;
        let first = update.changed.partition_point(|(key, _)| Some(*key) < self.first);
        update.changed.rotate_left(first);
        self.first = update.changed.get(1).map(|(key, _)| *key).or(self.first);
        Some(update)
    }
}

#[cfg(test)]
mod tests {
    use protocol::fetch_response::FetchableTopicResponse;
    use protocol::list_offsets_response::{ListOffsetsPartitionResponse, ListOffsetsTopicResponse};
    use protocol::{ListOffsetsRequest, ListOffsetsResponse};

    use super::*;
    use crate::fixture::{Fixture, Network, SentRequest, TOPIC, key, position};
    use crate::replicas::LeaderData;

    #[derive(Default)]
    struct Logs {
        visits: std::cell::Cell<usize>,
        is_flushing: bool,
        fetched: usize,
        leader_range: Option<(Offset, Offset)>,
    }

    impl FollowerLogs for Logs {
        fn position(&self, wanted: PartitionKey) -> Option<FetchPosition> {
            self.visits.set(self.visits.get() + 1);
            (!self.is_flushing || wanted != key(0)).then(|| position(0))
        }

        fn is_open(&self, _: PartitionKey) -> bool {
            true
        }

        fn is_busy(&self, _: PartitionKey) -> bool {
            self.is_flushing
        }

        fn is_caught_up(&self, _: PartitionKey) -> bool {
            false
        }

        fn on_fetched(
            &mut self,
            _: &mut Context<'_>,
            _: PartitionKey,
            _: FetchPosition,
            _: &LeaderData,
        ) -> Result<(), String> {
            self.is_flushing = true;
            self.fetched += 1;
            Ok(())
        }

        fn on_out_of_range(
            &mut self,
            _: &mut Context<'_>,
            _: PartitionKey,
            _: FetchPosition,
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
            let topic =
                FetchableTopicResponse { topic_id: TOPIC, partitions, ..Default::default() };
            let response = FetchResponse {
                session_id: self.session_id,
                responses: vec![topic],
                ..Default::default()
            };
            self.network.respond::<FetchRequest>(&mut self.fixture, &sent, &response);
            sent.body()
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
        let mut harness = Harness::new(1);
        harness.serve_fetch(ErrorCode::OFFSET_OUT_OF_RANGE);
        for (timestamp, offset) in [(-1, 90), (-4, 10)] {
            let sent = harness.turn().remove(0);
            let request: ListOffsetsRequest = sent.body();
            assert_eq!(request.topics[0].partitions[0].timestamp, timestamp);
            let partitions = vec![ListOffsetsPartitionResponse { offset, ..Default::default() }];
            let topics = vec![ListOffsetsTopicResponse { partitions, ..Default::default() }];
            let response = ListOffsetsResponse { topics, ..Default::default() };
            harness.network.respond::<ListOffsetsRequest>(&mut harness.fixture, &sent, &response);
        }
        harness.turn();
        assert_eq!(harness.logs.leader_range, Some((Offset(10), Offset(90))));
    }

    #[test]
    fn a_large_response_is_applied_over_several_turns_before_the_next_fetch() {
        let count = 2 * APPENDS_PER_TURN as i32 + 1;
        let mut harness = Harness::new(count);
        let sent = harness.turn().remove(0);
        let data = |partition_index| PartitionData { partition_index, ..Default::default() };
        let partitions = (0..count).map(data).collect();
        let topic = FetchableTopicResponse { topic_id: TOPIC, partitions, ..Default::default() };
        let response = FetchResponse { responses: vec![topic], ..Default::default() };
        harness.network.respond::<FetchRequest>(&mut harness.fixture, &sent, &response);
        for expected in [APPENDS_PER_TURN, APPENDS_PER_TURN, 1] {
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
