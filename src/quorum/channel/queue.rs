//! Requests that wait for the active controller, and those that were forwarded to it.
//!
//! Cluster traffic (heartbeats, ISR changes) has its own queue, limit and connection, and goes
//! first. The memory budgets of the listeners bound the queues.

use std::collections::VecDeque;

use base::{Duration, Instant, Set, Slab, Token};
use io_api::{Tunable, Tuning};
use network::PEER_REQUESTS_MAX;
use shard_messages::QuorumRequest;

use crate::handlers;
use crate::request::{PendingRequest, Purpose, REQUEST_TIMEOUT, Requester, Traffic};

/// How long a queue pauses after a forwarded request has failed.
const RETRY_BACKOFF: Duration = Duration::from_millis(50);
/// How often timed-out and cancelled requests are looked for.
const SWEEP_INTERVAL: Duration = Duration::from_millis(250);
/// Requests of one queue that are handled in one turn, so that a backlog does not delay raft.
const HANDLED_PER_TURN_MAX: Tunable = Tunable::new("controller requests", 1, 128);
/// A request counts once more for each this many elements that it can have.
const ELEMENTS_PER_REQUEST: usize = 1_024;
/// Requests of one queue that are at another controller.
const FORWARDED_MAX: Tunable = Tunable::new("forwarded requests", 2, PEER_REQUESTS_MAX as u32);

#[derive(Debug, Default)]
struct Queue {
    waiting: VecDeque<PendingRequest>,
    in_flight: usize,
    handled_in_turn: usize,
    retry_at: Instant,
}

/// Which requests a sweep ends.
#[derive(Debug)]
pub(crate) struct Sweep {
    now: Instant,
    cancelled: Set<Requester>,
}

impl Sweep {
    pub(crate) fn ends(&self, request: &PendingRequest) -> bool {
        request.received_at + REQUEST_TIMEOUT <= self.now || self.cancelled.contains(&request.from)
    }
}

#[derive(Debug)]
pub(crate) struct RequestQueue {
    cluster: Queue,
    clients: Queue,
    /// A request that has expired keeps its slot until the connection is done with it.
    forwarded: Slab<Option<PendingRequest>>,
    cancelled: Set<Requester>,
    next_sweep: Option<Instant>,
    tuning: Tuning,
}

impl RequestQueue {
    pub(crate) fn new(tuning: Tuning) -> Self {
        Self {
            cluster: Queue::default(),
            clients: Queue::default(),
            forwarded: Slab::new(2 * PEER_REQUESTS_MAX),
            cancelled: Set::default(),
            next_sweep: None,
            tuning,
        }
    }

    pub(crate) fn push(&mut self, request: PendingRequest) {
        self.queue(traffic_of(&request)).waiting.push_back(request);
    }

    /// The next request to handle. There is room to forward it.
    pub(crate) fn pop(&mut self, now: Instant) -> Option<PendingRequest> {
        [&mut self.cluster, &mut self.clients].into_iter().find_map(|queue| {
            let is_ready = queue.in_flight < FORWARDED_MAX.count(self.tuning)
                && queue.handled_in_turn < HANDLED_PER_TURN_MAX.count(self.tuning)
                && queue.retry_at <= now;
            let request = queue.waiting.pop_front_if(|_| is_ready)?;
            queue.handled_in_turn += match &*request.body {
                QuorumRequest::Api(frame, _) => 1 + frame.elements_bound() / ELEMENTS_PER_REQUEST,
                _ => 1,
            };
            Some(request)
        })
    }

    /// Takes out all requests that were not forwarded.
    pub(crate) fn take_all(&mut self) -> Vec<PendingRequest> {
        self.cluster.waiting.drain(..).chain(self.clients.waiting.drain(..)).collect()
    }

    /// Keeps the request that was just popped while it is forwarded.
    pub(crate) fn forward(&mut self, request: PendingRequest) -> Purpose {
        let traffic = traffic_of(&request);
        self.queue(traffic).in_flight += 1;
        Purpose::Forwarded(traffic, self.forwarded.must_insert(Some(request), "pop left room"))
    }

    /// Forwarding has ended. Returns the request unless it has expired.
    pub(crate) fn complete(&mut self, traffic: Traffic, token: Token) -> Option<PendingRequest> {
        let request = self.forwarded.remove(token)?;
        self.queue(traffic).in_flight -= 1;
        request
    }

    /// Forwards the request again after a backoff.
    pub(crate) fn retry(&mut self, now: Instant, request: PendingRequest) {
        let queue = self.queue(traffic_of(&request));
        queue.retry_at = now + RETRY_BACKOFF;
        queue.waiting.push_front(request);
    }

    /// The next sweep ends this request.
    pub(crate) fn cancel(&mut self, request: Requester) {
        self.cancelled.insert(request);
    }

    /// If a sweep is due: its rule, and the requests that it has taken out.
    pub(crate) fn sweep(&mut self, now: Instant) -> Option<(Sweep, Vec<PendingRequest>)> {
        self.next_sweep.take_if(|at| *at <= now)?;
        let sweep = Sweep { now, cancelled: std::mem::take(&mut self.cancelled) };
        let forwarded = self.forwarded.iter_mut();
        let mut ended: Vec<PendingRequest> =
            forwarded.filter_map(|(_, slot)| slot.take_if(|it| sweep.ends(it))).collect();
        for request in self.take_all() {
            if sweep.ends(&request) { ended.push(request) } else { self.push(request) }
        }
        Some((sweep, ended))
    }

    /// The number of waiting and forwarded client requests.
    pub(crate) fn client_requests(&self) -> usize {
        self.clients.waiting.len() + self.clients.in_flight
    }

    /// Ends a turn, and returns when the next one is needed. `others_wait` keeps the sweeps going
    /// for requests that wait for their commit.
    pub(crate) fn end_of_turn(&mut self, now: Instant, others_wait: bool) -> Option<Instant> {
        let mut needs_sweep = others_wait || !self.forwarded.is_empty();
        let mut times = [None; 2];
        for (queue, at) in [&mut self.cluster, &mut self.clients].into_iter().zip(&mut times) {
            let was_limited = std::mem::take(&mut queue.handled_in_turn)
                >= HANDLED_PER_TURN_MAX.count(self.tuning);
            if !queue.waiting.is_empty() {
                needs_sweep = true;
                *at = (was_limited || queue.retry_at > now).then(|| queue.retry_at.max(now));
            }
        }
        if needs_sweep {
            self.next_sweep.get_or_insert_with(|| now + SWEEP_INTERVAL);
        } else {
            self.next_sweep = None;
            self.cancelled.clear();
        }
        times.into_iter().flatten().chain(self.next_sweep).min()
    }

    fn queue(&mut self, traffic: Traffic) -> &mut Queue {
        if traffic == Traffic::Clients { &mut self.clients } else { &mut self.cluster }
    }
}

fn traffic_of(request: &PendingRequest) -> Traffic {
    let is_cluster = match &*request.body {
        QuorumRequest::Api(frame, _) => {
            handlers::descriptor(frame).is_ok_and(|api| api.is_cluster_traffic())
        }
        QuorumRequest::AllocateProducerIds | QuorumRequest::CreateOwnTopics(_) => false,
        _ => true,
    };
    if is_cluster { Traffic::Cluster } else { Traffic::Clients }
}

#[cfg(test)]
mod tests {
    use base::ShardId;
    use protocol::{DeleteTopicsRequest, RequestFrame};

    use super::*;

    const START: Instant = Instant::ZERO;

    fn request(id: u64, request: QuorumRequest) -> PendingRequest {
        let from = Requester::Shard { shard: ShardId(0), id: Token::from_bits(id) };
        PendingRequest::internal(START, from, Box::new(request))
    }

    /// A queue with `count` client requests, of which as many as possible are forwarded.
    fn backlog(count: u64) -> (RequestQueue, Vec<Purpose>) {
        let mut queue = RequestQueue::new(Tuning::DEFAULT);
        (0..count).for_each(|id| queue.push(request(id, QuorumRequest::AllocateProducerIds)));
        let forwarded = std::iter::from_fn(|| queue.pop(START).map(|it| queue.forward(it)));
        let forwarded = forwarded.collect();
        (queue, forwarded)
    }

    #[test]
    fn a_full_connection_stops_client_requests_but_not_isr_changes() {
        let (mut queue, forwarded) = backlog(5_000);
        assert_eq!(forwarded.len(), PEER_REQUESTS_MAX);
        queue.push(request(0, QuorumRequest::AlterPartition(Default::default())));
        let change = queue.pop(START).expect("cluster traffic has its own limit");
        assert_eq!(queue.forward(change).traffic(), Traffic::Cluster);
        let Purpose::Forwarded(traffic, token) = forwarded[0] else { panic!("{forwarded:?}") };
        let failed = queue.complete(traffic, token).expect("the request has not expired");
        let from = failed.from;
        queue.retry(START, failed);
        assert!(queue.pop(START).is_none());
        assert_eq!(queue.end_of_turn(START, false), Some(START + RETRY_BACKOFF));
        assert_eq!(queue.pop(START + RETRY_BACKOFF).map(|it| it.from), Some(from));
    }

    #[test]
    fn requests_end_once_on_cancellation_or_at_their_deadline() {
        let (mut queue, forwarded) = backlog(100);
        for id in [0, 99] {
            queue.cancel(request(id, QuorumRequest::AllocateProducerIds).from);
        }
        let (mut now, mut ended) = (START, Vec::new());
        while now < START + REQUEST_TIMEOUT {
            now = queue.end_of_turn(now, false).expect("requests wait");
            let (_, requests) = queue.sweep(now).expect("a sweep is due");
            ended.extend((!requests.is_empty()).then(|| (now.since(START), requests.len())));
        }
        assert_eq!(ended, [(SWEEP_INTERVAL, 2), (REQUEST_TIMEOUT, 98)]);
        for purpose in forwarded {
            let Purpose::Forwarded(traffic, token) = purpose else { panic!("{purpose:?}") };
            assert!(queue.complete(traffic, token).is_none());
        }
        assert_eq!((queue.client_requests(), queue.end_of_turn(now, false)), (0, None));
    }

    #[test]
    fn large_requests_get_a_turn_each() {
        let mut queue = RequestQueue::new(Tuning::DEFAULT);
        let topic_names = vec!["a-topic".into(); 20_000];
        let large = DeleteTopicsRequest { topic_names, ..Default::default() };
        let frame = RequestFrame::of(0, None, 5, &large).unwrap();
        for id in 0..2 {
            queue.push(request(id, QuorumRequest::Api(frame.clone(), Default::default())));
        }
        assert_eq!(std::iter::from_fn(|| queue.pop(START)).count(), 1);
        assert_eq!(queue.end_of_turn(START, false), Some(START));
        assert!(queue.pop(START).is_some());
    }

    #[test]
    fn a_backlog_is_handled_over_several_turns() {
        let mut queue = RequestQueue::new(Tuning::DEFAULT);
        (0..200).for_each(|id| queue.push(request(id, QuorumRequest::AllocateProducerIds)));
        assert_eq!(
            std::iter::from_fn(|| queue.pop(START)).count(),
            HANDLED_PER_TURN_MAX.default_count()
        );
        assert_eq!(queue.end_of_turn(START, false), Some(START));
        assert_eq!(
            std::iter::from_fn(|| queue.pop(START)).count(),
            200 - HANDLED_PER_TURN_MAX.default_count()
        );
    }
}
