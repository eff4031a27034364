//! How the persister's calls become mesh requests and inter-broker requests.

use std::collections::VecDeque;
use std::mem::discriminant;

use base::{CompactSort, Duration, Map, PartitionIndex, TopicId, millis};
use broker_replicas::inter_broker::Channel;
use config::BrokerConfig;
use network::{PeerRequest, PeerResponse};
use protocol::{
    DeleteShareGroupStateRequest, InitializeShareGroupStateRequest, ReadShareGroupStateRequest,
    ReadShareGroupStateSummaryRequest, WriteShareGroupStateRequest,
};
use shard_messages::{CoordinatorRequest, PartitionKey, ReplyReceiver};
use share_state::{Operation, Request, Response, StateApi};

use super::submissions::Slot;
use crate::cluster::{BATCH_ITEMS_MAX, Destination, Item, REQUEST_TIMEOUT};

/// How far into a queue a batch looks for calls of its group.
const SEARCH_ITEMS_MAX: usize = 4 * BATCH_ITEMS_MAX;
/// A write counts as one more item of its request for each this many state batches.
const STATE_BATCHES_PER_ITEM: usize = 16;
/// The shortest timeout of an attempt, and the time that it allows besides the write.
const TIMEOUT_MIN: Duration = Duration::from_secs(10);
const TIMEOUT_MARGIN: Duration = Duration::from_secs(5);

/// One operation for the coordinator. It has several slots if operations were merged.
#[derive(Debug)]
pub(super) struct QueuedRequest {
    pub(super) request: Request,
    pub(super) slots: Vec<Slot>,
    pub(super) backoff: Duration,
}

/// A request on its way to a partition of `__share_group_state`.
#[derive(Debug)]
pub(super) struct Attempt {
    pub(super) coordinator: PartitionKey,
    pub(super) queued: QueuedRequest,
}

/// Evaluates `$body` with `$api` as the request type of a batch.
macro_rules! with_api {
    ($batch:expr, $api:ident => $body:expr) => {
        match $batch[0].queued.request.operation {
            Operation::Initialize { .. } => {
                with_api!($api = InitializeShareGroupStateRequest, $body)
            }
            Operation::Read { .. } => with_api!($api = ReadShareGroupStateRequest, $body),
            Operation::Write(_) => with_api!($api = WriteShareGroupStateRequest, $body),
            Operation::Delete => with_api!($api = DeleteShareGroupStateRequest, $body),
            Operation::Summary => with_api!($api = ReadShareGroupStateSummaryRequest, $body),
        }
    };
    ($api:ident = $request:ty, $body:expr) => {{
        type $api = $request;
        $body
    }};
}

impl Item for Attempt {
    const CHANNEL: Channel = Channel::ShareState;
    type Response = Map<(TopicId, PartitionIndex), Response>;

    fn receiver(&self) -> ReplyReceiver {
        ReplyReceiver::ShareState
    }

    /// The timeout exceeds the coordinator's write timeout, which is assumed to equal this
    /// broker's. The upper bound limits how long a silent coordinator holds up a share partition.
    fn timeout(config: &BrokerConfig) -> Duration {
        let write_timeout = millis(config.simple.share_write_timeout_ms);
        (write_timeout + TIMEOUT_MARGIN).clamp(TIMEOUT_MIN, REQUEST_TIMEOUT)
    }

    /// An inter-broker request has one group and one kind of operation.
    fn take_batch(
        queue: &mut VecDeque<Self>,
        destination: Destination,
        items_max: usize,
    ) -> Vec<Self> {
        let is_local = matches!(destination, Destination::Shard(_));
        let (mut batch, mut skipped, mut weight) = (Vec::new(), Vec::new(), 0);
        while weight < items_max
            && skipped.len() < SEARCH_ITEMS_MAX
            && let Some(next) = queue.pop_front()
        {
            if is_local || batch.first().is_none_or(|first| next.shares_request_with(first)) {
                weight += next.weight();
                batch.push(next);
            } else {
                skipped.push(next);
            }
        }
        skipped.into_iter().rev().for_each(|attempt| queue.push_front(attempt));
        batch
    }

    fn local_request(batch: &mut [Self]) -> shard_messages::Request {
        let part = |it: &Self| CoordinatorRequest {
            key: it.coordinator,
            request: it.queued.request.clone(),
        };
        shard_messages::Request::ShareState(batch.iter().map(part).collect())
    }

    fn remote_request(batch: &mut [Self]) -> PeerRequest {
        batch.compact_sort_by_key(|it| it.queued.request.key.topic);
        let requests: Vec<&Request> = batch.iter().map(|it| &it.queued.request).collect();
        with_api!(batch, Api => PeerRequest::new(Api::from_operations(&requests)))
    }

    fn decode(batch: &[Self], response: &PeerResponse) -> Result<Self::Response, String> {
        let rows = with_api!(batch, Api => response.decode::<Api>().map(Api::into_rows));
        Ok(rows.map_err(|error| error.to_string())?.into_iter().collect())
    }
}

impl Attempt {
    fn shares_request_with(&self, other: &Self) -> bool {
        let (this, other) = (&self.queued.request, &other.queued.request);
        this.key.group == other.key.group
            && discriminant(&this.operation) == discriminant(&other.operation)
    }

    fn weight(&self) -> usize {
        match &self.queued.request.operation {
            Operation::Write(write) => 1 + write.batches.len() / STATE_BATCHES_PER_ITEM,
            _ => 1,
        }
    }
}
