//! Follows a slow request from its longest stage to the cause.
//!
//! A stall of the request's own shards comes first, because it prolongs any stage. Any broker's
//! restart or catch-up, or a large change of topics, is named in place of the network, a slow
//! follower or an unknown cause.
//!
//! | Stage | Then, in this order | Otherwise |
//! |---|---|---|
//! | `queue` | the client's earlier request, load | unknown |
//! | `cross_shard` | a shard move, load | a blocked shard if it is short, or unknown |
//! | `append` | the disk, a shard move, load | unknown |
//! | `sync` | the disk | slow disk |
//! | `replication` | the follower's stall, disk or absence; load; the network | slow follower |
//! | `process` | what the API waits for: reads, followers or the controller; load | unknown |
//! | `send` | reads, a flood | slow client |

use base::SortedSet;
use recording::DiskOperation::{self, Other, Read, Sync, Write};
use recording::{Entry, Event, Request, STALL_MIN, whole_ms};

use crate::changes::Cluster;
use crate::conditions::{Condition, Node, Shards};
use crate::model::Cause;
use crate::timeline::{RESOLUTION_MS, covers};
use crate::wording::{self, time};

pub(crate) const WRITES: &[DiskOperation] = &[Sync, Write, Other];

/// A request that a broker has forwarded to the controller. Both record the delay.
pub(crate) const FORWARDED: &str = "Envelope";
/// The APIs that read logs.
const READING_APIS: [&str; 3] = ["FetchConsumer", "ListOffsets", "ShareFetch"];
/// The APIs that wait until a coordinator's records are replicated.
const COMMITTING_APIS: [&str; 10] = [
    "AddOffsetsToTxn",
    "AddPartitionsToTxn",
    "ConsumerGroupHeartbeat",
    "EndTxn",
    "InitProducerId",
    "OffsetCommit",
    "ShareAcknowledge",
    "ShareGroupHeartbeat",
    "StreamsGroupHeartbeat",
    "TxnOffsetCommit",
];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    Queue,
    CrossShard,
    Append,
    Sync,
    Replication,
    Process,
    Send,
}

/// A cause, and the words between the delay and its clause, such as "for broker 3".
type Trace = (String, Condition);

pub(crate) struct SlowRequest<'a> {
    cluster: &'a Cluster<'a>,
    node: &'a Node<'a>,
    entry: &'a Entry,
    request: &'a Request,
}

impl<'a> SlowRequest<'a> {
    pub(crate) fn new(
        cluster: &'a Cluster<'a>,
        node: &'a Node<'a>,
        entry: &'a Entry,
    ) -> Option<Self> {
        let Event::Request(request) = &entry.event else { return None };
        Some(Self { cluster, node, entry, request })
    }

    /// The start of the sentence, and the cause that completes it.
    pub(crate) fn diagnose(&self) -> (String, Condition) {
        let (place, condition) = self.trace().unwrap_or_else(|| {
            let stage = self.longest_stage().1;
            let clause = format!("mostly in the stage {stage}, and the recordings do not show why");
            self.here(Condition::new(Cause::Unknown, self.node.id(), clause))
        });
        let api = self.request.api.strip_suffix("Consumer").unwrap_or(&self.request.api);
        (format!("{api} waited {} {place}", time(self.entry.duration_ms)), condition)
    }

    fn trace(&self) -> Option<Trace> {
        let Self { cluster, node, entry, request } = *self;
        if let Some(stall) = node.stall(entry, self.shards()) {
            return Some(self.here(stall));
        }
        let here = |condition: Option<Condition>| condition.map(|it| self.here(it));
        let specific = match self.longest_stage().0 {
            Stage::Queue => self.like(|it| {
                it.request.client == request.client && it.longest_stage().0 != Stage::Queue
            }),
            Stage::CrossShard => here(node.shard_move(entry)),
            Stage::Append => {
                here(node.disk(entry, self.writes()).or_else(|| node.shard_move(entry)))
            }
            Stage::Sync => Some(self.here(self.sync())),
            Stage::Replication => request.follower.map(|id| self.replication(id)),
            Stage::Process if READING_APIS.contains(&&*request.api) => {
                here(node.disk(entry, &[Read, Other]))
            }
            Stage::Process if COMMITTING_APIS.contains(&&*request.api) => {
                self.like(|it| matches!(it.longest_stage().0, Stage::Replication | Stage::Sync))
            }
            Stage::Process => {
                here(cluster.controller_election(entry)).or_else(|| self.controller())
            }
            Stage::Send => Some(self.here(self.send())),
        };
        let general = || self.backlog().or_else(|| self.late_shard());
        specific.or_else(|| here(general().or_else(|| cluster.operation(node.id(), entry))))
    }

    /// The cause of a simultaneous request that has waited for the same thing.
    fn like(&self, is_related: impl Fn(&Self) -> bool) -> Option<Trace> {
        let others = self.node.requests.near(self.entry, 0).filter(|it| covers(it, self.entry));
        others.filter_map(|it| Self::new(self.cluster, self.node, it)).find(is_related)?.trace()
    }

    /// What has delayed the controller during a forwarded request.
    fn controller(&self) -> Option<Trace> {
        let is_same = |it: &&Entry| {
            matches!(&it.event, Event::Request(request) if *request.api == *FORWARDED)
                && covers(it, self.entry)
                && covers(self.entry, it)
        };
        self.cluster.nodes.values().find_map(|node| {
            let wait = node.requests.near(self.entry, 0).find(is_same)?;
            let stall = node.stall(wait, Some([node.recording.data_shards; 2]));
            let condition = stall.or_else(|| node.disk(wait, WRITES))?;
            Some((format!("for controller {}", node.id()), condition))
        })
    }

    fn backlog(&self) -> Option<Condition> {
        let saturation = self.node.saturation(self.entry, self.shards());
        saturation.or_else(|| self.node.adjacent_stall(self.entry, self.shards()))
    }

    /// A node records few of its short stalls, and cannot time the wake-up of a sleeping shard. But
    /// nothing else delays a message between two shards.
    fn late_shard(&self) -> Option<Condition> {
        let is_short = self.entry.duration_ms < whole_ms(STALL_MIN);
        (is_short && self.longest_stage().0 == Stage::CrossShard).then(|| {
            let clause = "where a shard was busy or got no CPU".to_owned();
            Condition::new(Cause::BlockedShard, self.node.id(), clause)
        })
    }

    /// The calls that an append can have waited for. A sync in the background outlasts a short wait
    /// too often to explain it.
    fn writes(&self) -> &'static [DiskOperation] {
        let is_unsynced = self.entry.is_short() && self.request.stages.sync == 0;
        if is_unsynced { &[Write] } else { WRITES }
    }

    fn sync(&self) -> Condition {
        self.node.disk(self.entry, WRITES).or_else(|| self.backlog()).unwrap_or_else(|| {
            let clause = format!("whose log took {} to sync", time(self.request.stages.sync));
            Condition::new(Cause::SlowDisk, self.node.id(), clause)
        })
    }

    fn send(&self) -> Condition {
        let Self { node, entry, request, .. } = *self;
        let read = node.disk(entry, &[Read]).filter(|_| READING_APIS.contains(&&*request.api));
        let flood = || node.saturation(entry, self.shards()).filter(|it| it.cause == Cause::Flood);
        read.or_else(flood).unwrap_or_else(|| Condition {
            cause: Cause::SlowClient,
            node: node.id(),
            client_id: Some(request.client.id.to_string()),
            clause: format!("because {} was slow to read", wording::client(&request.client)),
        })
    }

    fn replication(&self, id: i32) -> Trace {
        let Self { cluster, node: leader, entry, .. } = *self;
        let there = |condition| (format!("for broker {id}"), condition);
        let follower = cluster.nodes.get(&id);
        let follower = follower.filter(|it| it.recording.complete_since_ms <= entry.start_ms);
        let fault =
            follower.and_then(|it| it.stall(entry, None).or_else(|| it.disk(entry, self.writes())));
        if let Some(fault) = fault {
            return there(fault);
        }
        if let Some((cause, clause)) = cluster.absence(id, entry) {
            let cause = if cluster.has_lost_leaders(id, entry) { Cause::Election } else { cause };
            return there(Condition::new(cause, id, clause));
        }
        // Any of the leader's shards can have the follower's connection.
        if let Some(own) = self.backlog().or_else(|| leader.stall(entry, None)) {
            return self.here(own);
        }
        let backlog =
            |it: &Node<'_>| it.saturation(entry, None).or_else(|| it.adjacent_stall(entry, None));
        if let Some(backlog) = follower.and_then(backlog) {
            return there(backlog);
        }
        if let Some(operation) = cluster.operation(leader.id(), entry) {
            return there(operation);
        }
        let peers = self.slow_peers(leader.id());
        if peers.len() > 1 && peers.len() > self.slow_peers(id).len() {
            let peers = wording::list(&Vec::from_iter(peers.iter().map(i32::to_string)));
            let clause = format!("whose replication with brokers {peers} was slow at once");
            let network = Condition::new(Cause::SlowNetwork, leader.id(), clause);
            return self.here(leader.saturation(entry, None).unwrap_or(network));
        }
        let clause = match follower {
            Some(_) => "which recorded nothing that explains it, so check its network and host",
            None => "whose recording is missing, so the reason is unknown",
        };
        there(Condition::new(Cause::SlowFollower, id, clause.to_owned()))
    }

    /// The brokers that have waited for this one at about the same time, or that it has waited for.
    fn slow_peers(&self, id: i32) -> SortedSet<i32> {
        let mut peers = SortedSet::new();
        for (&leader, node) in &self.cluster.nodes {
            for entry in node.requests.near(self.entry, RESOLUTION_MS) {
                if let Event::Request(it) = &entry.event
                    && it.stages.replication >= self.request.stages.replication / 2
                    && let Some(follower) = it.follower
                    && [leader, follower].contains(&id)
                {
                    peers.insert(if leader == id { follower } else { leader });
                }
            }
        }
        peers
    }

    fn here(&self, condition: Condition) -> Trace {
        (format!("on {}", self.node.name()), condition)
    }

    /// A Fetch does not record the shards of its partitions, nor a commit that of its coordinator.
    fn shards(&self) -> Shards {
        let Request { shard, owner_shard, .. } = *self.request;
        let is_known = self.longest_stage().0 != Stage::Process;
        is_known.then_some([shard, owner_shard.unwrap_or(shard)])
    }

    fn longest_stage(&self) -> (Stage, &'static str) {
        let ms = self.request.stages;
        let others = [
            (ms.queue, (Stage::Queue, "queue")),
            (ms.cross_shard, (Stage::CrossShard, "cross_shard")),
            (ms.append, (Stage::Append, "append")),
            (ms.sync, (Stage::Sync, "sync")),
            (ms.replication, (Stage::Replication, "replication")),
            (ms.send, (Stage::Send, "send")),
        ];
        let process = (ms.process, (Stage::Process, "process"));
        others
            .into_iter()
            .fold(process, |longest, it| if it.0 > longest.0 { it } else { longest })
            .1
    }
}
