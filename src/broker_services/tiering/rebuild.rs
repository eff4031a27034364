//! Restarts a follower after the records that its leader has only in remote storage
//! (`TierStateMachine`, KIP-405, KIP-1023).
//!
//! The follower keeps fetching, once per `replica.fetch.backoff.ms`. Each refused fetch asks for a
//! rebuild again, so a failed attempt needs no timer.

mod attempt;
#[cfg(test)]
mod tests;

use base::{Duration, LeaderEpoch, LogRateLimiter, Offset, SortedMap, Token, TopicId, millis};
use broker_replicas::context::Context;
use broker_replicas::inter_broker::{Channel, Completion, InterBrokerClient, RequestId};
use broker_replicas::replicas::{RebuildRequest, TierLogs};
use broker_replicas::replication::{list_offsets_request, listed_offset};
use io_api::{RemoteOperation, RemoteOutcome, RemoteResult, Tunable};
use network::{PeerRequest, PeerResponse};
use protocol::OffsetForLeaderEpochRequest;
use protocol::offset_for_leader_epoch_request::{OffsetForLeaderPartition, OffsetForLeaderTopic};
use shard_messages::PartitionKey;
use smart_default::SmartDefault;
use telemetry::RemoteCounters;
use tiering::{SegmentIndex, StoreClient};

use attempt::{Attempt, Step};

/// The limit on a shard's concurrent attempts. Each has one request or download in flight.
const ATTEMPTS_MAX: Tunable = Tunable::new("follower rebuilds", 1, 16);
const WARNING_INTERVAL: Duration = Duration::from_secs(30);

/// Performs the steps of each [`Attempt`].
#[derive(Debug, SmartDefault)]
pub(super) struct Rebuilder {
    running: Vec<Running>,
    downloads: u32,
    counters: SortedMap<TopicId, RemoteCounters>,
    #[default(LogRateLimiter::new(1, WARNING_INTERVAL))]
    warnings: LogRateLimiter<TopicId>,
}

#[derive(Debug)]
struct Running {
    request: RebuildRequest,
    attempt: Attempt,
    state: State,
}

#[derive(Debug)]
enum State {
    Due(Step),
    Listing(RequestId),
    Verifying(RequestId),
    Downloading(Token),
}

impl Rebuilder {
    /// [`Self::advance`] must follow.
    pub(super) fn on_remote(&mut self, token: Token, result: RemoteResult<RemoteOutcome>) {
        let awaits = |it: &&mut Running| matches!(it.state, State::Downloading(it) if it == token);
        let Some(running) = self.running.iter_mut().find(awaits) else { return };
        running.state = State::Due(running.attempt.on_downloaded(match result {
            Ok(RemoteOutcome::Read(bytes)) => Ok(bytes),
            Ok(other) => base::unexpected(&other),
            Err(error) => Err(error.message),
        }));
    }

    /// `index_of` gives a partition's remote segments, once its metadata is loaded.
    pub(super) fn advance<'a>(
        &mut self,
        cx: &mut Context<'_>,
        client: &mut InterBrokerClient,
        logs: &mut TierLogs<'_>,
        index_of: impl Fn(PartitionKey) -> Option<&'a SegmentIndex>,
    ) {
        while let Some(completion) = client.poll(Channel::Rebuild) {
            self.on_response(completion);
        }
        let mut attempted = Vec::new();
        for running in std::mem::take(&mut self.running) {
            let key = running.request.key;
            attempted.push(key);
            self.resume(cx, client, logs, index_of(key), running);
        }
        // A follower whose attempt has just failed waits for its next fetch.
        let is_due = |key| !attempted.contains(&key) && index_of(key).is_some();
        let room = ATTEMPTS_MAX.count(cx.setup.tuning) - self.running.len();
        for request in logs.take_rebuilds(room, is_due) {
            self.counters.entry(request.key.topic).or_default().rebuild_requests += 1;
            let (attempt, step) = Attempt::new(request.log_end, request.skips_copied);
            let running = Running { request, attempt, state: State::Due(step) };
            self.resume(cx, client, logs, index_of(request.key), running);
        }
    }

    pub(super) fn has_attempt(&self, key: PartitionKey) -> bool {
        self.running.iter().any(|it| it.request.key == key)
    }

    /// The totals of each topic.
    pub(super) fn counters(&self) -> impl Iterator<Item = (TopicId, RemoteCounters)> {
        self.counters.iter().map(|(topic, counters)| (*topic, *counters))
    }

    pub(super) fn on_topic_deleted(&mut self, topic: TopicId) {
        self.counters.remove(&topic);
    }

    fn on_response(&mut self, Completion { id, result, .. }: Completion) {
        let response = result.as_ref().ok();
        for Running { attempt, state, .. } in &mut self.running {
            *state = State::Due(match *state {
                State::Listing(sent) if sent == id => {
                    attempt.on_offset(response.and_then(listed_offset))
                }
                State::Verifying(sent) if sent == id => {
                    attempt.on_epoch_end(response.and_then(epoch_end))
                }
                _ => continue,
            });
        }
    }

    /// Keeps the attempt unless it has ended.
    fn resume(
        &mut self,
        cx: &mut Context<'_>,
        client: &mut InterBrokerClient,
        logs: &mut TierLogs<'_>,
        index: Option<&SegmentIndex>,
        running: Running,
    ) {
        let Running { request, mut attempt, state: State::Due(mut step) } = running else {
            return self.running.push(running);
        };
        let RebuildRequest { key, leader_epoch, .. } = request;
        let state = cx.image.and_then(|image| image.partition(key.topic, key.partition));
        let state =
            state.filter(|it| it.leader_epoch == leader_epoch && logs.awaits_rebuild(request));
        let Some((leader, index)) = state.map(|it| it.leader).zip(index) else { return };
        if matches!(step, Step::FindSegments) {
            step = attempt.find_segments(cx.now.mono, index);
        }
        let (node, partition) = (cx.setup.node, index.partition());
        let timeout = millis(cx.setup.config.simple.replica_socket_timeout_ms);
        let mut send = |body| client.send_boxed(cx, Channel::Rebuild, leader, body, timeout);
        let state = match step {
            Step::FindSegments => State::Due(step),
            Step::ListOffset(timestamp) => {
                let lookup = (&*partition.topic, key.partition, leader_epoch, timestamp);
                let body = list_offsets_request(node, [lookup]);
                State::Listing(send(PeerRequest::new(body)))
            }
            Step::FindEpochEnd(epoch) => {
                let topics = vec![epoch_query(&partition.topic, request, epoch)];
                let body = OffsetForLeaderEpochRequest {
                    replica_id: node.0,
                    topics,
                    ..Default::default()
                };
                State::Verifying(send(PeerRequest::new(body)))
            }
            Step::Download(segment, file) => {
                self.downloads = self.downloads.wrapping_add(1);
                let token = StoreClient::Rebuilds.token(self.downloads.into());
                cx.effects.remote(token, segment, RemoteOperation::ReadIndex(file));
                State::Downloading(token)
            }
            Step::Restart { point, is_exact } => {
                if logs.restart_at(cx, key, point) && !is_exact {
                    tracing::warn!(%partition, "diverged segment, producer state is incomplete");
                }
                return;
            }
            Step::Reset(start) => return logs.reset_follower(cx, request, start),
            Step::Stop => return,
            Step::Fail(cause) => {
                self.counters.entry(key.topic).or_default().rebuild_errors += 1;
                if let Some(suppressed) = self.warnings.allow(cx.now.mono, key.topic) {
                    tracing::warn!(%partition, ?cause, suppressed, "cannot rebuild the follower");
                }
                return;
            }
        };
        self.running.push(Running { request, attempt, state });
    }
}

fn epoch_query(topic: &str, request: RebuildRequest, epoch: LeaderEpoch) -> OffsetForLeaderTopic {
    let partitions = vec![OffsetForLeaderPartition {
        partition: request.key.partition.0,
        current_leader_epoch: request.leader_epoch.0,
        leader_epoch: epoch.0,
        ..OffsetForLeaderPartition::default()
    }];
    OffsetForLeaderTopic { topic: topic.into(), partitions, ..OffsetForLeaderTopic::default() }
}

fn epoch_end(response: &PeerResponse) -> Option<(LeaderEpoch, Offset)> {
    let response = response.decode::<OffsetForLeaderEpochRequest>().ok()?;
    let row = response.topics.first()?.partitions.first()?;
    (!row.error_code.is_error()).then_some((LeaderEpoch(row.leader_epoch), Offset(row.end_offset)))
}
