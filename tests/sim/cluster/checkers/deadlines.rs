//! Every request ends by its deadline, whatever has become of the other nodes.
//!
//! A request's clock starts when it is fully sent and the previous response on its connection has
//! arrived. It restarts after the broker itself was paused, isolated or starting. A leader may
//! hold a write with `acks=1` while its peers are silent (decision 0106), so they restart that
//! clock too. Kafka does not apply the request's timeout to such a write either.
//!
//! With a small memory budget a request may wait unread behind others of its kind, so its clock
//! also restarts whenever one of those makes progress. Admin requests never excuse data requests.

use base::{Duration, Instant};
use sim_driver::ClientSocket;

use crate::cluster::burst::{BurstRequest, Expected, Mix};
use crate::cluster::plan::Plan;
use crate::node::NodeLimits;
use crate::violation::{Violation, ensure};

/// The allowance for slow disks, networks and cores.
const GRACE: Duration = Duration::from_secs(2);
/// The further allowance with a small budget, for the requests of clients outside the bursts.
const ADMISSION_GRACE: Duration = Duration::from_secs(10);
/// How long a node may take to start serving, which needs a quorum: longer than any incident.
const STARTUP_MAX: Duration = Duration::from_secs(180);

#[derive(Clone, Copy, Debug, Default)]
struct Node {
    /// When its current process first responded.
    serving_since: Option<Instant>,
    reachable_at: Instant,
    /// Until when other clients may hold the memory for data requests.
    data_busy_until: Instant,
    /// Until when other clients may hold the memory for requests of any kind.
    busy_until: Instant,
}

#[derive(Debug)]
pub(crate) struct Deadlines {
    nodes: Vec<Node>,
    /// How long one request may delay the others: a round trip through a lane of one slot.
    service_time: Duration,
    /// The most requests in flight since there were none.
    backlog: usize,
    has_small_budget: bool,
}

impl Deadlines {
    pub(crate) fn new(plan: &Plan) -> Self {
        Self {
            nodes: vec![Node::default(); plan.members.len()],
            service_time: Duration::from_micros(4 * plan.faults.mesh_delay.max_us),
            backlog: 0,
            has_small_budget: plan.limits.memory_bytes < NodeLimits::default().memory_bytes,
        }
    }

    pub(crate) fn serving(&mut self, node: usize, now: Instant) {
        self.nodes[node].serving_since.get_or_insert(now);
    }

    pub(crate) fn down(&mut self, node: usize) {
        self.nodes[node].serving_since = None;
    }

    pub(crate) fn unreachable(&mut self, node: usize, until: Instant) {
        self.nodes[node].reachable_at = until.max(self.nodes[node].reachable_at);
    }

    /// A client made progress, or holds memory by not reading. The next request that is admitted
    /// may stay until `until`.
    pub(crate) fn occupied(&mut self, node: usize, mix: Mix, until: Instant) {
        if !self.has_small_budget {
            return;
        }
        let (node, until) = (&mut self.nodes[node], until + ADMISSION_GRACE);
        node.busy_until = node.busy_until.max(until);
        if mix.is_data() {
            node.data_busy_until = node.data_busy_until.max(until);
        }
    }

    pub(crate) fn set_in_flight(&mut self, requests: usize) {
        self.backlog = if requests == 0 { 0 } else { self.backlog.max(requests) };
    }

    /// Checks the oldest request of a connection that has been silent since `active_at`.
    pub(crate) fn check(
        &self,
        now: Instant,
        node: usize,
        socket: ClientSocket,
        mix: Mix,
        request: &BurstRequest,
        active_at: Instant,
    ) -> Result<(), Violation> {
        let Node { serving_since, reachable_at, data_busy_until, busy_until } = self.nodes[node];
        let reachable_at = match request.expected {
            Expected::Produce { acks: 1, .. } => {
                self.nodes.iter().map(|it| it.reachable_at).fold(reachable_at, Instant::max)
            }
            _ => reachable_at,
        };
        let since =
            serving_since.unwrap_or(active_at + STARTUP_MAX).max(reachable_at).max(active_at);
        let since = since.max(if mix.is_data() { data_busy_until } else { busy_until });
        let BurstRequest { api, timeout, .. } = *request;
        ensure(now <= since + timeout + GRACE + self.service_time * self.backlog as u32, || {
            format!(
                "deadline missed: n{node} has not responded to {api} of c{} for {:?}; its timeout \
                 is {timeout:?}",
                socket.0,
                now.since(since)
            )
        })
    }
}
