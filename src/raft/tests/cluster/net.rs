//! A simulated network with delay, loss, duplication and one-way partitions.

use base::{Offset, SortedSet};
use bytes::{Bytes, BytesMut};

use super::{Cluster, Event, MS, Node, NodeIndex};
use crate::*;

pub(super) const SNAPSHOT_BYTES: u64 = 20;
const SNAPSHOT_PART_BYTES: u64 = 7;
const FETCHED_BATCHES_MAX: usize = 2;

pub(super) struct Net {
    partitions: SortedSet<(NodeIndex, NodeIndex)>,
    /// Whether messages are lost, duplicated or delayed for seconds.
    is_lossy: bool,
    next_id: u64,
}

impl Net {
    pub(super) fn new(is_lossy: bool) -> Self {
        Self { partitions: SortedSet::new(), is_lossy, next_id: 0 }
    }

    pub(super) fn heal(&mut self) {
        self.is_lossy = false;
        self.partitions.clear();
    }

    pub(super) fn heal_partitions(&mut self) {
        self.partitions.clear();
    }

    pub(super) fn partition(&mut self, from: NodeIndex, to: NodeIndex) {
        self.partitions.insert((from, to));
    }

    pub(super) fn next_id(&mut self) -> RequestId {
        self.next_id += 1;
        RequestId(self.next_id)
    }
}

impl Cluster {
    pub(super) fn send(&mut self, from: NodeIndex, peer: Peer, id: RequestId, request: Request) {
        self.checks.on_request_sent(self.nodes[from].key, &request);
        let to = match peer {
            Peer::Node(node) | Peer::NewAddress(node) => {
                usize::try_from(node.0 - 1).expect("node ids start at 1")
            }
            Peer::Bootstrap(at) => at,
        };
        let incarnation = self.nodes[from].incarnation;
        if to == from {
            // A request to the sender's own bootstrap address fails.
            return self
                .after(MS, Event::Response { to: from, incarnation, peer, id, reply: None });
        }
        for wait in self.delays(from, to) {
            let request = request.clone();
            self.after(wait, Event::Request { to, from, incarnation, peer, id, request });
        }
    }

    pub(super) fn deliver_request(
        &mut self,
        to: NodeIndex,
        source: (NodeIndex, u32, Peer, RequestId),
        request: &Request,
    ) {
        let (from, incarnation, peer, id) = source;
        if self.nodes[to].raft.is_none() {
            // A dead process refuses the connection; a dead machine times out.
            if self.random.chance(70) {
                self.after(MS, Event::Response { to: from, incarnation, peer, id, reply: None });
            }
            return;
        }
        let inbound = self.net.next_id();
        self.nodes[to].inbound.insert(inbound, source);
        if let RequestBody::Vote(vote) = &request.body
            && !vote.pre_vote
        {
            self.pending_votes.insert(inbound, vote.epoch);
        }
        self.step(to, |raft, now, out| raft.on_request(now, inbound, request, out));
    }

    pub(super) fn respond(&mut self, from: NodeIndex, inbound: RequestId, reply: Reply) {
        let source = self.nodes[from].inbound.remove(&inbound);
        let Some((to, incarnation, peer, id)) = source else { return };
        let granted = matches!(reply.body, Ok(ReplyBody::Vote { granted: true }));
        if let Some(epoch) = self.pending_votes.remove(&inbound).filter(|_| granted) {
            self.checks.on_vote(self.nodes[from].key, epoch, self.nodes[to].key);
        }
        let Some(reply) = self.read_payload(from, reply) else {
            return self.after(MS, Event::Response { to, incarnation, peer, id, reply: None });
        };
        for wait in self.delays(from, to) {
            let reply = Some(reply.clone());
            self.after(wait, Event::Response { to, incarnation, peer, id, reply });
        }
    }

    /// Returns `None` if the requested records were deleted.
    fn read_payload(&mut self, from: NodeIndex, mut reply: Reply) -> Option<Reply> {
        let ends_mid_batch = self.random.chance(10);
        match &mut reply.body {
            Ok(ReplyBody::Fetch { content, .. }) => {
                if let FetchContent::Range { from: offset, up_to, .. } = *content {
                    let bytes = read(&self.nodes[from], offset, up_to, ends_mid_batch)?;
                    *content = FetchContent::Records(bytes);
                }
            }
            Ok(ReplyBody::FetchSnapshot { size, position, content, .. }) => {
                let length = (*size - *position).min(SNAPSHOT_PART_BYTES);
                let length = usize::try_from(length).expect("small");
                *content = SnapshotContent::Bytes(Bytes::from(vec![7; length]));
            }
            _ => {}
        }
        Some(reply)
    }

    /// The delay of each delivered copy of a message.
    fn delays(&mut self, from: NodeIndex, to: NodeIndex) -> Vec<u64> {
        if self.net.partitions.contains(&(from, to)) || (self.net.is_lossy && self.random.chance(4))
        {
            return Vec::new();
        }
        let copies = if self.net.is_lossy && self.random.chance(4) { 2 } else { 1 };
        let slow = if self.net.is_lossy && self.random.chance(3) { 2_500_000 } else { 3_000 };
        let slow = if self.crashes_leaders { slow / 2 + 10_000 } else { slow };
        (0..copies).map(|_| self.between(100, slow)).collect()
    }
}

fn read(node: &Node, from: Offset, up_to: Offset, ends_mid_batch: bool) -> Option<Bytes> {
    if from < node.disk.start() {
        return None;
    }
    let mut bytes = BytesMut::new();
    let is_in_range = |batch: &&records::Batch| {
        batch.header().base_offset >= from && batch.header().next_offset() <= up_to
    };
    for batch in node.disk.log.iter().filter(is_in_range).take(FETCHED_BATCHES_MAX) {
        bytes.extend_from_slice(batch.bytes());
    }
    if ends_mid_batch && bytes.len() > 100 {
        bytes.truncate(bytes.len() - 5);
    }
    Some(bytes.freeze())
}
