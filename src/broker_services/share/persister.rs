//! Carries operations on share state to their coordinators, on this node or another.
//!
//! Every submission completes exactly once. The operations of one share partition run in order, one
//! at a time, and writes or summaries that queue behind each other are merged.
//!
//! | Result of an attempt | Action |
//! |---|---|
//! | no coordinator, no response, a coordinator error | retry after a backoff or new metadata |
//! | the coordinator does not know a partition that this broker knows | the same |
//! | anything else | complete |
//! | the submission's deadline passes | complete with COORDINATOR_NOT_AVAILABLE |

mod attempt;
mod submissions;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;

use base::{Duration, Instant, PartitionIndex, SortedMap, Timers, Token};
use broker_replicas::context::Context;
use broker_replicas::inter_broker::InterBrokerClient;
use broker_replicas::mail::Requester;
use broker_replicas::setup::Setup;
use protocol::ErrorCode;
use shard_messages::Reply;
use share_state::{Operation, Request, Response, SHARE_STATE_TOPIC, ShareKey};

use self::attempt::{Attempt, QueuedRequest};
use self::submissions::{Origin, Submissions};
use crate::cluster::{Item, Outbox, Route};

/// The first retry delay. It doubles with each failure.
const BACKOFF_MIN: Duration = Duration::from_millis(5);
const BACKOFF_MAX: Duration = Duration::from_secs(1);
/// How much longer than one attempt a submission may take. With the default configs, it outlasts
/// the fencing of a failed coordinator, and ends before a client's request times out.
const RETRY_TIME: Duration = Duration::from_secs(10);
/// The least time between two attempts to create the topic.
const CREATION_INTERVAL: Duration = Duration::from_secs(1);
/// A write of this many batches absorbs no more, and a larger one is split, so that its record
/// stays small.
const MERGED_BATCHES_MAX: usize = 4_096;

/// The shard's client of the share coordinators.
#[derive(Debug)]
pub struct Persister {
    submissions: Submissions,
    /// The requests that have not started. A key is present while it is `ready` or has a started
    /// request.
    queues: SortedMap<ShareKey, VecDeque<QueuedRequest>>,
    /// The keys whose next request can start.
    ready: Vec<ShareKey>,
    outbox: Outbox<Attempt>,
    retries: Timers<QueuedRequest>,
    needs_topic: bool,
    next_creation: Instant,
}

/// The partition of `__share_group_state` that stores a share partition, if that topic exists.
pub fn state_partition(cx: &Context<'_>, key: &ShareKey) -> Option<PartitionIndex> {
    let partitions = cx.partition_count(SHARE_STATE_TOPIC);
    let index = || PartitionIndex(group::coordinator_partition(&key.to_string(), partitions));
    (partitions > 0).then(index)
}

impl Persister {
    pub fn new(setup: &Setup) -> Self {
        Self {
            submissions: Submissions::new(
                Attempt::timeout(&setup.config) + RETRY_TIME,
                setup.tuning,
            ),
            queues: SortedMap::new(),
            ready: Vec::new(),
            outbox: Outbox::default(),
            retries: Timers::default(),
            needs_topic: false,
            next_creation: Instant::ZERO,
        }
    }

    /// Starts one operation. Its response comes from [`Self::next_result`].
    pub(crate) fn submit(&mut self, now: Instant, tag: u64, request: Request) {
        self.enqueue(now, Origin::Single(tag), split(request));
    }

    pub fn next_result(&mut self) -> Option<(u64, Response)> {
        self.submissions.next_single()
    }

    /// Starts any number of operations. Their responses come together from [`Self::next_results`].
    pub fn submit_all(&mut self, now: Instant, tag: u64, requests: Vec<Request>) {
        self.enqueue(now, Origin::List(tag), requests);
    }

    pub fn next_results(&mut self) -> Option<(u64, Vec<Response>)> {
        self.submissions.next_list()
    }

    /// Starts the operations of a request handler, which gets a [`Reply::ShareState`].
    pub fn handle(&mut self, now: Instant, requester: Requester, requests: Vec<Request>) {
        self.enqueue(now, Origin::Handler(requester), requests);
    }

    /// The number of operations whose submission has not completed.
    pub fn pending(&self) -> usize {
        self.submissions.operations()
    }

    /// Whether the shard should now request the creation of `__share_group_state`.
    pub fn take_topic_request(&mut self) -> bool {
        std::mem::take(&mut self.needs_topic)
    }

    /// Starts the calls that are ready, and replies to handlers.
    pub fn flush(&mut self, cx: &mut Context<'_>, client: &mut InterBrokerClient) {
        while let Some(key) = self.ready.pop() {
            match self.queues.get_mut(&key).and_then(VecDeque::pop_front) {
                Some(queued) => self.route(cx, queued),
                None => drop(self.queues.remove(&key)),
            }
        }
        self.outbox.flush(cx, client);
        while let Some((requester, responses)) = self.submissions.next_reply() {
            cx.reply(requester, Reply::ShareState(responses));
        }
    }

    /// Takes the reply of a shard of this node.
    pub fn on_reply(&mut self, cx: &Context<'_>, id: Token, responses: Vec<Response>) {
        let batch = self.outbox.complete_local(id);
        assert_eq!(batch.len(), responses.len(), "every operation has a response");
        for (attempt, response) in batch.into_iter().zip(responses) {
            self.on_response(cx, attempt.queued, response);
        }
    }

    /// Takes the responses of other brokers.
    pub fn process_responses(&mut self, cx: &Context<'_>, client: &mut InterBrokerClient) {
        while let Some((batch, responses)) = self.outbox.poll_remote(client) {
            let mut responses = responses.unwrap_or_default();
            for Attempt { queued, .. } in batch {
                match responses.remove(&(queued.request.key.topic, queued.request.key.partition)) {
                    Some(response) => self.on_response(cx, queued, response),
                    None => self.retry(cx.now.mono, queued),
                }
            }
        }
    }

    /// Coordinators may have moved: routes every started request that is not in flight again.
    pub fn on_metadata(&mut self, cx: &Context<'_>) {
        let mut retries = std::mem::take(&mut self.retries);
        self.reroute_queued(cx);
        while let Some(queued) = retries.expired(Instant::FAR_FUTURE) {
            // A new coordinator may learn of its role a moment later than this broker.
            self.route(cx, QueuedRequest { backoff: BACKOFF_MIN, ..queued });
        }
    }

    #[inline]
    pub fn next_timer(&self, now: Instant) -> Option<Instant> {
        if !self.ready.is_empty() {
            return Some(now);
        }
        let timers =
            [self.submissions.next_timer(now), self.retries.next_at(), self.outbox.next_timer(now)];
        Instant::earliest(timers)
    }

    pub fn on_time(&mut self, cx: &mut Context<'_>) {
        self.outbox.on_time(cx);
        if self.submissions.expire(cx.now.mono) {
            for queue in self.queues.values_mut() {
                queue.retain(|queued| self.submissions.is_any_waiting(&queued.slots));
            }
            self.reroute_queued(cx);
        }
        while let Some(queued) = self.retries.expired(cx.now.mono) {
            self.route(cx, queued);
        }
    }

    fn enqueue(&mut self, now: Instant, origin: Origin, requests: Vec<Request>) {
        let slots = self.submissions.admit(now, origin, &requests);
        for (slot, mut request) in slots.zip(requests) {
            let queue = self.queues.entry(request.key.clone()).or_insert_with(|| {
                self.ready.push(request.key.clone());
                VecDeque::with_capacity(1)
            });
            if let Some(last) = queue.back_mut()
                && merge(&mut last.request.operation, &mut request.operation)
            {
                last.slots.push(slot);
            } else {
                queue.push_back(QueuedRequest { request, slots: vec![slot], backoff: BACKOFF_MIN });
            }
        }
    }

    fn reroute_queued(&mut self, cx: &Context<'_>) {
        for attempt in self.outbox.take_queued(|_| true) {
            self.route(cx, attempt.queued);
        }
    }

    fn route(&mut self, cx: &Context<'_>, queued: QueuedRequest) {
        let now = cx.now.mono;
        if !self.submissions.is_any_waiting(&queued.slots) {
            return self.ready.push(queued.request.key);
        }
        let index = state_partition(cx, &queued.request.key);
        match index.map(|index| Route::to(cx, SHARE_STATE_TOPIC, index)) {
            Some(Route::Leader(coordinator, to)) => {
                return self.outbox.push(to, Attempt { coordinator, queued });
            }
            None if self.next_creation <= now => {
                (self.needs_topic, self.next_creation) = (true, now + CREATION_INTERVAL);
            }
            _ => {}
        }
        self.retry(now, queued);
    }

    fn on_response(&mut self, cx: &Context<'_>, queued: QueuedRequest, response: Response) {
        let ShareKey { topic, partition, .. } = queued.request.key;
        let is_retriable = response.as_ref().is_err_and(|failure| match failure.code {
            ErrorCode::NOT_COORDINATOR
            | ErrorCode::COORDINATOR_NOT_AVAILABLE
            | ErrorCode::COORDINATOR_LOAD_IN_PROGRESS => true,
            ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => {
                cx.image.is_some_and(|image| image.partition(topic, partition).is_some())
            }
            _ => false,
        });
        if is_retriable {
            return self.retry(cx.now.mono, queued);
        }
        self.submissions.complete(&queued.slots, &response);
        self.ready.push(queued.request.key);
    }

    fn retry(&mut self, now: Instant, queued: QueuedRequest) {
        let backoff = (queued.backoff * 2).min(BACKOFF_MAX);
        self.retries.set(now + queued.backoff, QueuedRequest { backoff, ..queued });
    }
}

/// The requests that together have the effect of `request`.
fn split(request: Request) -> Vec<Request> {
    match &request.operation {
        Operation::Write(write) if write.batches.len() > MERGED_BATCHES_MAX => {
            let parts = write.split(MERGED_BATCHES_MAX).into_iter().map(Operation::Write);
            parts.map(|operation| Request { key: request.key.clone(), operation }).collect()
        }
        _ => vec![request],
    }
}

/// Makes `earlier` do the work of both operations, if it can.
fn merge(earlier: &mut Operation, later: &mut Operation) -> bool {
    match (earlier, later) {
        (Operation::Write(earlier), Operation::Write(later)) => {
            earlier.batches.len() < MERGED_BATCHES_MAX && earlier.absorb(later)
        }
        (Operation::Summary, Operation::Summary) => true,
        _ => false,
    }
}
