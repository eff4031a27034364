//! What this shard follows is fetched from the leaders (`ReplicaFetcherThread`): one connection,
//! one session and one request at a time for each leader's node.
//!
//! A request is for every partition that can take something. The next one leaves when what the last
//! one brought is as durable as it has to be: its offsets are what this node answers for.

use std::collections::BTreeSet;
use std::sync::Arc;

use base::{Duration, HostPort, Instant, LeaderEpoch, NodeId, Offset, PartitionIndex};
use bytes::Bytes;
use config::SimpleSettings;
use intercom::PartitionKey;
use network::{PeerEvent, PeerRequest, PeerResponse};
use protocol::fetch_request::{FetchPartition, FetchTopic, ForgottenTopic, ReplicaState};
use protocol::fetch_response::PartitionData;
use protocol::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use protocol::{ErrorCode, FetchRequest, ListOffsetsRequest, Records};

use crate::fetchers::Asked;
use crate::owner::{FromLeader, Position};
use crate::shard::{Io, Shard};
use crate::throttle::{Quota, Side};

/// How soon a leader is asked again of whose partitions none can take anything now.
const IDLE_FOR: Duration = Duration::from_millis(50);
/// `ListOffsetsRequest.LATEST_TIMESTAMP`, of a follower the end of the log.
const LATEST: i64 = -1;
/// `ListOffsetsRequest.EARLIEST_LOCAL_TIMESTAMP`.
const EARLIEST: i64 = -4;

impl Shard {
    /// Applies the replication throttles of the newest metadata.
    pub(crate) fn update_throttles(&mut self, io: &Io<'_>) {
        let Some(view) = &self.view else { return };
        let (node, shard) = (self.setup.node, self.setup.shard);
        let quota = |side| Quota::of(side, &view.image, &view.placement, node, shard);
        self.owner.set_leader_quota(io.now, quota(Side::Leader));
        self.fetchers.throttle.set_quota(io.now.mono, quota(Side::Follower));
    }

    /// Takes what the leaders have answered.
    pub(crate) fn take_from_leaders(&mut self, io: &mut Io<'_>) {
        while let Some(event) = self.fetchers.peers.next_event() {
            match event {
                PeerEvent::Response { peer, token, response: answer } => {
                    self.leader_answered(io, peer, token, &answer);
                }
                PeerEvent::Failed { peer, token, error: why } => {
                    tracing::debug!(leader = %peer, %why, "it is asked again in a moment");
                    match token {
                        Asked::Records => self.leader_rests(io, peer),
                        Asked::End(key, _) | Asked::Start(key, ..) => self.fetch_later(io, key),
                    }
                }
                PeerEvent::Connected(_)
                | PeerEvent::Lost(_)
                | PeerEvent::Refused(_)
                | PeerEvent::Unreachable(_) => {}
            }
        }
    }

    /// Asks each leader again that has answered, once what it sent is written. Nobody is asked by a
    /// process that is not registered: its log would count as that of another one.
    pub(crate) fn ask_leaders(&mut self, io: &mut Io<'_>) {
        let now = io.now.mono;
        let Some(epoch) = self.view.as_ref().and_then(|view| view.broker_epoch) else {
            return self.fetchers.rest(now + IDLE_FOR);
        };
        let ready: Vec<NodeId> = self
            .fetchers
            .leaders
            .iter_mut()
            .filter_map(|(node, leader)| {
                leader.settling.retain(|key| self.owner.is_settling(*key));
                let is_free = !leader.is_asked && leader.settling.is_empty();
                (is_free && leader.rests_until <= now).then_some(*node)
            })
            .collect();
        for node in ready {
            self.fetch_from(io, node, epoch);
        }
    }

    fn leader_rests(&mut self, io: &Io<'_>, node: NodeId) {
        let until = io.now.mono + self.backoff();
        if let Some(leader) = self.fetchers.leaders.get_mut(&node) {
            leader.is_asked = false;
            leader.session.begin_anew();
            leader.rests_until = until;
        }
    }

    fn backoff(&self) -> Duration {
        let backoff_ms = self.layers.current().simple.replica_fetch_backoff_ms;
        Duration::from_millis(u64::try_from(backoff_ms).unwrap_or(0))
    }

    /// Asks for every partition that can take something.
    fn fetch_from(&mut self, io: &mut Io<'_>, node: NodeId, replica_epoch: i64) {
        let now = io.now.mono;
        let leader = self.fetchers.leaders.get_mut(&node).expect("it is ready");
        let first = leader.first;
        let (before, after): (Vec<_>, Vec<_>) = leader
            .partitions
            .iter()
            .filter(|(_, not_before)| **not_before <= now)
            .map(|(key, _)| *key)
            .partition(|key| Some(*key) < first);
        let in_order = after.into_iter().chain(before);
        let throttle = &mut self.fetchers.throttle;
        let wanted: Vec<(PartitionKey, Position)> = in_order
            // A replica that has caught up needs one more fetch to join the ISR.
            .filter(|key| !throttle.is_exceeded(now, *key) || self.owner.has_caught_up(*key))
            .filter_map(|key| self.owner.position_of(key).map(|position| (key, position)))
            .collect();
        if wanted.is_empty() {
            leader.rests_until = now + IDLE_FOR;
            return;
        }
        leader.is_asked = true;
        leader.first = wanted.get(1).map(|(key, _)| *key);
        let (changed, dropped) = leader.session.ask(&wanted);
        let (session_id, session_epoch) = (leader.session.id, leader.session.epoch);
        self.place_leader(io, node);
        let simple = &self.setup.config.simple;
        let replica_id = self.setup.node.0;
        let replica = ReplicaState { replica_id, replica_epoch, ..ReplicaState::default() };
        let request = FetchRequest {
            session_id,
            session_epoch,
            forgotten_topics_data: dropped.into_iter().map(forgotten).collect(),
            ..fetch_request(simple, replica, &changed)
        };
        self.ask_leader(io, node, (Asked::Records, PeerRequest::new(request)));
    }

    /// Says where a leader is, by the newest metadata.
    fn place_leader(&mut self, io: &mut Io<'_>, node: NodeId) {
        let broker = self.view.as_ref().and_then(|view| view.image.broker(node));
        let (listener, _) = &self.setup.config.inter_broker_listener;
        if let Some(endpoint) = broker.and_then(|broker| broker.endpoint(listener)) {
            let address = HostPort::new(Arc::clone(&endpoint.host), endpoint.port);
            self.fetchers.peers.set_address(node, address, io.effects);
        }
    }

    fn ask_leader(&mut self, io: &mut Io<'_>, node: NodeId, question: (Asked, PeerRequest)) {
        let patience_ms = self.setup.config.simple.replica_socket_timeout_ms;
        let patience = Duration::from_millis(u64::try_from(patience_ms).unwrap_or(0));
        self.fetchers.peers.send(io.now.mono, node, question, patience, io.effects);
    }

    fn leader_answered(
        &mut self,
        io: &mut Io<'_>,
        node: NodeId,
        asked: Asked,
        answer: &PeerResponse,
    ) {
        match asked {
            Asked::Records => self.records_came(io, node, answer),
            Asked::End(key, position) => {
                let Some(end) = offset_of(answer) else { return self.fetch_later(io, key) };
                let request = self.offsets_request(key, position, EARLIEST);
                self.ask_leader(
                    io,
                    node,
                    (Asked::Start(key, position, end), PeerRequest::new(request)),
                );
            }
            Asked::Start(key, position, end) => {
                let Some(start) = offset_of(answer) else { return self.fetch_later(io, key) };
                self.fetchers.put_off(key, Instant::ZERO);
                self.with_owner(io, |owner, cx| {
                    owner.leader_reaches(cx, key, position, (start, end));
                });
            }
        }
    }

    /// Leaves a partition out for `replica.fetch.backoff.ms`.
    pub(crate) fn fetch_later(&mut self, io: &Io<'_>, key: PartitionKey) {
        self.fetchers.put_off(key, io.now.mono + self.backoff());
    }

    fn records_came(&mut self, io: &mut Io<'_>, node: NodeId, answer: &PeerResponse) {
        let response = match answer.decode::<FetchRequest>() {
            Ok(response) if !response.error_code.is_error() => response,
            Ok(response) if is_of_session(response.error_code) => {
                let Some(leader) = self.fetchers.leaders.get_mut(&node) else { return };
                leader.is_asked = false;
                return leader.session.begin_anew();
            }
            Ok(response) => {
                tracing::warn!(leader = %node, error = ?response.error_code, "it refuses a Fetch");
                return self.leader_rests(io, node);
            }
            Err(error) => {
                tracing::warn!(leader = %node, %error, "it is fetched from again in a moment");
                return self.leader_rests(io, node);
            }
        };
        if let Some(leader) = self.fetchers.leaders.get_mut(&node) {
            leader.is_asked = false;
            leader.session.answered(response.session_id);
        }
        let mut settling = BTreeSet::new();
        for topic in response.responses {
            for data in topic.partitions {
                let partition = PartitionIndex(data.partition_index);
                let key = PartitionKey { topic: topic.topic_id, partition };
                let leader = self.fetchers.leaders.get(&node);
                if let Some(position) = leader.and_then(|leader| leader.session.asked(key)) {
                    self.partition_came(io, node, (key, position), data);
                    settling.insert(key);
                }
            }
        }
        if let Some(leader) = self.fetchers.leaders.get_mut(&node) {
            leader.settling = settling.into_iter().collect();
        }
    }

    /// Takes what a leader says of one partition (`AbstractFetcherThread.processFetchRequest`).
    fn partition_came(
        &mut self,
        io: &mut Io<'_>,
        node: NodeId,
        (key, position): (PartitionKey, Position),
        data: PartitionData,
    ) {
        match data.error_code {
            ErrorCode::NONE => {
                let sent = from_leader(data);
                self.fetchers.throttle.record(io.now.mono, key, sent.records.len());
                let taken = self
                    .with_owner(io, |owner, cx| owner.take_from_leader(cx, key, position, &sent));
                if let Err(why) = taken {
                    let topic = self
                        .view
                        .as_ref()
                        .and_then(|view| view.image.topic_name(key.topic))
                        .map(|name| protocol::Str::from(&**name))
                        .unwrap_or_default();
                    let index = key.partition;
                    tracing::warn!(leader = %node, "{topic}-{index} is fetched again: {why}");
                    self.fetch_later(io, key);
                }
            }
            ErrorCode::OFFSET_OUT_OF_RANGE => {
                // It is left out until it is known where the leader's log begins and ends.
                self.fetch_later(io, key);
                let request = self.offsets_request(key, position, LATEST);
                self.ask_leader(io, node, (Asked::End(key, position), PeerRequest::new(request)));
            }
            error => {
                tracing::debug!(leader = %node, ?key, ?error, "a partition is fetched later");
                self.fetch_later(io, key);
            }
        }
    }

    fn offsets_request(
        &self,
        key: PartitionKey,
        position: Position,
        timestamp: i64,
    ) -> ListOffsetsRequest {
        let partition = ListOffsetsPartition {
            partition_index: key.partition.0,
            current_leader_epoch: position.leader_epoch.0,
            timestamp,
            ..ListOffsetsPartition::default()
        };
        let topic = ListOffsetsTopic {
            name: self
                .view
                .as_ref()
                .and_then(|view| view.image.topic_name(key.topic))
                .map(|name| protocol::Str::from(&**name))
                .unwrap_or_default(),
            partitions: vec![partition],
            ..ListOffsetsTopic::default()
        };
        ListOffsetsRequest {
            replica_id: self.setup.node.0,
            topics: vec![topic],
            ..ListOffsetsRequest::default()
        }
    }
}

fn fetch_request(
    simple: &SimpleSettings,
    replica_state: ReplicaState,
    wanted: &[(PartitionKey, Position)],
) -> FetchRequest {
    let mut topics: Vec<FetchTopic> = Vec::new();
    for (key, position) in wanted {
        let partition = FetchPartition {
            partition: key.partition.0,
            current_leader_epoch: position.leader_epoch.0,
            fetch_offset: position.offset.0,
            last_fetched_epoch: position.last_epoch.0,
            log_start_offset: position.log_start.0,
            partition_max_bytes: simple.replica_fetch_max_bytes,
            high_watermark: position.high_watermark.0,
            ..FetchPartition::default()
        };
        match topics.last_mut().filter(|topic| topic.topic_id == key.topic) {
            Some(topic) => topic.partitions.push(partition),
            None => topics.push(FetchTopic {
                topic_id: key.topic,
                partitions: vec![partition],
                ..FetchTopic::default()
            }),
        }
    }
    FetchRequest {
        replica_state,
        max_wait_ms: simple.replica_fetch_wait_max_ms,
        min_bytes: simple.replica_fetch_min_bytes,
        max_bytes: simple.replica_fetch_response_max_bytes,
        topics,
        ..FetchRequest::default()
    }
}

fn forgotten(key: PartitionKey) -> ForgottenTopic {
    let (topic_id, partitions) = (key.topic, vec![key.partition.0]);
    ForgottenTopic { topic_id, partitions, ..ForgottenTopic::default() }
}

/// Whether a leader has lost the session, or takes the request for one of another.
fn is_of_session(error: ErrorCode) -> bool {
    matches!(
        error,
        ErrorCode::FETCH_SESSION_ID_NOT_FOUND
            | ErrorCode::INVALID_FETCH_SESSION_EPOCH
            | ErrorCode::FETCH_SESSION_TOPIC_ID_ERROR
    )
}

fn from_leader(data: PartitionData) -> FromLeader {
    let parted = data.diverging_epoch;
    FromLeader {
        records: match data.records {
            Some(Records::Bytes(records)) => records,
            _ => Bytes::new(),
        },
        high_watermark: Offset(data.high_watermark),
        log_start: Offset(data.log_start_offset),
        diverging: (parted.end_offset >= 0)
            .then_some((LeaderEpoch(parted.epoch), Offset(parted.end_offset))),
    }
}

/// The one offset in an answer of ListOffsets; none where there is an error.
fn offset_of(answer: &PeerResponse) -> Option<Offset> {
    let response = answer.decode::<ListOffsetsRequest>().ok()?;
    let found = response.topics.first()?.partitions.first()?;
    (!found.error_code.is_error()).then_some(Offset(found.offset))
}
