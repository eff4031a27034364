//! What delays the packets of particular nodes and ports.

use std::collections::BTreeMap;

use base::{Duration, Instant, Random};

/// Linux's shortest retransmission timeout.
const RETRANSMISSION_TIMEOUT: Duration = Duration::from_millis(200);

/// The quality of a node's link to the other nodes.
#[derive(Clone, Copy, Debug, Default)]
pub struct Link {
    /// Added to each packet's latency.
    pub distance: Duration,
    /// The share of packets that arrive only after a retransmission.
    pub loss_percent: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Links {
    pub(crate) by_node: BTreeMap<usize, Link>,
    pub(crate) isolated_until: BTreeMap<usize, Instant>,
    /// By node and port.
    pub(crate) blocked_until: BTreeMap<(usize, u16), Instant>,
    /// The ports that other nodes cannot reach, by node and port. Clients are not affected.
    pub(crate) blocked_for_nodes_until: BTreeMap<(usize, u16), Instant>,
}

impl Links {
    /// When a packet that is due `at` arrives. Its connection leads to `port` of `server`.
    pub(crate) fn arrival(
        &self,
        mut at: Instant,
        [client, server]: [Option<usize>; 2],
        port: u16,
        random: &mut Random,
    ) -> Instant {
        let nodes = client.zip(server).into_iter().flat_map(<[usize; 2]>::from);
        for link in nodes.filter_map(|node| self.by_node.get(&node)) {
            let is_lost = random.chance(link.loss_percent);
            at = at + link.distance + RETRANSMISSION_TIMEOUT * u32::from(is_lost);
        }
        let Some(listener) = server.map(|it| (it, port)) else { return at };
        let for_nodes = client.and_then(|_| self.blocked_for_nodes_until.get(&listener));
        self.blocked_until
            .get(&listener)
            .into_iter()
            .chain(for_nodes)
            .fold(at, |at, it| at.max(*it))
    }
}
