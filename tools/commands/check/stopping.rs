//! Decides whether a node can be stopped now without making anything unavailable.

use cluster_state::{Condition, Replication};

use super::facts::{Facts, Node, Partition, Process, QueryError, Quorum, Voter};
use super::findings::{Findings, all, listed};
use super::migration::{ZOOKEEPER, report_topic_errors};
use crate::report::counted;

/// What stopping the node does to one of its partitions.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Impact {
    None,
    /// It stays available, but another replica is out of sync too.
    Degraded,
    /// It loses its last in-sync replica.
    Offline,
    UnderMinIsr,
    /// It needs all its replicas, so waiting does not help.
    TooFewReplicas,
}

/// How to report an outage that no wait can avoid.
#[derive(Clone, Copy)]
pub(super) enum Outages {
    Block,
    Warn,
}

impl Outages {
    fn report(self, part: &'static str, text: String, findings: &mut Findings) {
        match self {
            Self::Block => findings.blocker(part, text),
            Self::Warn => findings.warning(part, text),
        }
    }
}

pub(super) fn check(facts: &Facts, id: i32, outages: Outages, findings: &mut Findings) {
    if facts.uses_zookeeper() {
        return findings.blocker("cluster", ZOOKEEPER);
    }
    let Some(quorum) = findings.require("quorum", &facts.quorum) else { return };
    let node = facts.nodes.get(&id);
    if node.is_none() && !quorum.observers.contains(&id) {
        let text = format!("the cluster has no such node, only {}", all(facts.nodes.keys()));
        return findings.blocker(id, text);
    }
    for (&other, node) in facts.nodes.iter().filter(|(other, _)| **other != id) {
        match node {
            Node::Broker(Err(error)) => {
                findings.warning(other, format!("counted as stopped: {}", error.cause));
            }
            Node::Broker(Ok(Process { log_dirs: Ok(dirs), .. })) if !dirs.full.is_empty() => {
                findings.warning(other, format!("full log directories: {}", all(&dirs.full)));
            }
            Node::Fenced => findings.warning(other, "stopped or fenced"),
            _ => {}
        }
    }
    check_quorum(facts, quorum, id, outages, findings);
    match node {
        Some(Node::Broker(process)) => {
            let obstacles = findings.obstacles();
            // Only its log directories reveal the topics that the client may not describe.
            let dirs = findings.require(id, process);
            let dirs = dirs.and_then(|process| findings.require(id, &process.log_dirs));
            let hidden =
                dirs.into_iter().flat_map(|it| it.topics.intersection(&facts.hidden_topics));
            report_topic_errors(hidden, topic_errors(facts, id), findings);
            // Any other broker may become a leader, with its own min.insync.replicas.
            for (other, process) in facts.processes().filter(|(other, _)| *other != id) {
                findings.require(other, &process.configs);
            }
            check_partitions(facts, id, outages, findings);
            if findings.obstacles() == obstacles {
                findings.ok("partitions", "all keep min.insync.replicas without the node");
            }
        }
        _ => findings.ok("partitions", "the node serves none"),
    }
}

fn check_quorum(
    facts: &Facts,
    quorum: &Quorum,
    id: i32,
    outages: Outages,
    findings: &mut Findings,
) {
    if quorum.voters.iter().all(|it| it.id != id) {
        return findings.ok("quorum", "the node is not a voter");
    }
    let is_unreachable = |id| matches!(facts.nodes.get(&id), Some(Node::Broker(Err(_))));
    let others = quorum.voters.iter().filter(|it| it.id != id);
    let (ready, lagging): (Vec<&Voter>, Vec<&Voter>) =
        others.partition(|it| it.is_caught_up && !is_unreachable(it.id));
    let (voters, needed) = (counted(quorum.voters.len(), "voter"), quorum.majority());
    let remain = format!("{} of {voters} would remain caught up", ready.len());
    if ready.len() >= needed {
        let role = if quorum.leader == id { "; the node leads, so another is elected" } else { "" };
        findings.ok("quorum", format!("{remain}{role}"));
    } else if quorum.voters.len() <= needed {
        let text = format!("{remain}, which is no majority. Add voters, or accept the outage");
        outages.report("quorum", text, findings);
    } else {
        let lagging: Vec<_> = lagging.iter().map(|it| it.id).collect();
        let lagging = listed(&lagging, "voter");
        findings.not_yet("quorum", format!("{remain}, which is no majority. Wait for {lagging}"));
    }
}

fn topic_errors(facts: &Facts, id: i32) -> impl Iterator<Item = (&String, &QueryError)> {
    let topics = facts.topics.iter().filter(move |(_, topic)| {
        topic.partitions.is_empty() || topic.partitions.iter().any(|it| it.replicas.contains(&id))
    });
    topics.filter_map(|(name, topic)| Some((name, topic.configs.as_ref().err()?)))
}

fn check_partitions(facts: &Facts, id: i32, outages: Outages, findings: &mut Findings) {
    let mut impacts = Vec::new();
    for (name, topic) in facts.topics.iter().filter(|(_, topic)| topic.configs.is_ok()) {
        for partition in topic.partitions.iter().filter(|it| it.replicas.contains(&id)) {
            let mut add =
                |now| impacts.push((impact(facts, partition, now, id), name, partition.index));
            let now = facts.replication(topic, partition);
            add(now);
            // Where that outage is accepted, the partition must still keep its other replicas.
            if matches!(outages, Outages::Warn) && (2..=now.required()).contains(&now.replicas) {
                add(Replication { min_isr: now.replicas - 1, ..now });
            }
        }
    }
    let with = |wanted: Impact| {
        let found = impacts.iter().filter(|(impact, ..)| *impact == wanted);
        let names: Vec<_> = found.map(|(_, name, index)| format!("{name}-{index}")).collect();
        (!names.is_empty()).then(|| listed(&names, "partition"))
    };
    if let Some(names) = with(Impact::TooFewReplicas) {
        let text = format!(
            "{names} would go offline or below min.insync.replicas even with every other replica \
             in sync. Add replicas, or accept the outage"
        );
        outages.report("partitions", text, findings);
    }
    for (impact, result) in
        [(Impact::Offline, "go offline"), (Impact::UnderMinIsr, "be below min.insync.replicas")]
    {
        if let Some(names) = with(impact) {
            let text = format!("{names} would {result}. Wait until the other replicas are in sync");
            findings.not_yet("partitions", text);
        }
    }
    if let Some(names) = with(Impact::Degraded) {
        findings.warning("partitions", format!("another replica is out of sync in {names}"));
    }
}

/// A broker that has just died stays in the ISR until it is fenced, so only those that responded
/// count. The node need not be in the ISR: a partition may be waiting for it to catch up.
fn impact(facts: &Facts, partition: &Partition, now: Replication, id: i32) -> Impact {
    let responded = |it: &i32| matches!(facts.nodes.get(it), Some(Node::Broker(Ok(_))));
    let in_sync = partition.isr.iter().filter(|it| **it != id && responded(it)).count();
    // Like a replica that is being added, the stopped one is not expected in the ISR.
    let after = Replication { has_leader: in_sync > 0, adding: 1, in_sync, ..now };
    match after.condition() {
        _ if now.replicas <= now.required() => Impact::TooFewReplicas,
        Some(Condition::Offline) => Impact::Offline,
        Some(Condition::UnderMinIsr) => Impact::UnderMinIsr,
        Some(Condition::UnderReplicated) => Impact::Degraded,
        None => Impact::None,
    }
}
