//! The entries which show that clients have waited.
//!
//! A node cannot time a request that is still in a socket buffer, or that its client has to retry.
//! Stalls, saturated shards and elections are therefore symptoms too. A slow disk call is not,
//! because most are background work.

use recording::{Entry, Event};

use crate::changes::Cluster;
use crate::conditions::{Condition, Node};
use crate::model::{Cause, Query, Spike};
use crate::requests::{FORWARDED, SlowRequest, WRITES};
use crate::wording::{self, time};

/// A fault that makes the controller move leaders has lasted at least this long.
const DETECTION_MS: u32 = 2_000;

/// One entry as a spike of its own.
pub(crate) struct Symptom {
    pub(crate) spike: Spike,
    /// A merged spike takes the sentence with the most weight.
    pub(crate) weight: u64,
}

pub(crate) fn find(cluster: &Cluster<'_>, query: &Query) -> Vec<Symptom> {
    let (from, to) = (query.range.start, query.range.end.saturating_sub(1));
    let changes = cluster.changes.between(from, to);
    let mut symptoms = Vec::from_iter(changes.filter_map(|entry| election(cluster, entry)));
    for node in cluster.nodes.values() {
        let entries = node.recording.entries.iter();
        let entries = entries.filter(|it| it.end_ms() >= from && it.start_ms <= to);
        symptoms.extend(entries.filter_map(|it| on_node(cluster, node, it, query.threshold_ms)));
    }
    symptoms
}

fn on_node(
    cluster: &Cluster<'_>,
    node: &Node<'_>,
    entry: &Entry,
    threshold_ms: u32,
) -> Option<Symptom> {
    let (opening, condition) = match &entry.event {
        Event::Load(load) if node.stays_saturated(entry) => {
            let condition = node.saturation(entry, Some([load.shard; 2]))?;
            (format!("Requests competed for {}", node.name()), condition)
        }
        _ if entry.duration_ms < threshold_ms || node.is_usual(entry) => return None,
        Event::Request(request) if !request.is_from_node && *request.api != *FORWARDED => {
            SlowRequest::new(cluster, node, entry)?.diagnose()
        }
        Event::Stall { shard, .. } if node.affects(entry, None) => {
            let condition = node.stall(entry, Some([*shard; 2]))?;
            (format!("Work stood still on {}", node.name()), condition)
        }
        Event::Throttle { client, quota } => {
            let condition = Condition {
                cause: Cause::Quota,
                node: node.id(),
                client_id: Some(client.id.to_string()),
                clause: format!("because {} exceeded its {quota} quota", wording::client(client)),
            };
            let delay = time(entry.duration_ms);
            (format!("Requests were throttled for {delay} on {}", node.name()), condition)
        }
        _ => return None,
    };
    Some(Symptom::new(entry, &opening, condition))
}

/// An election that a pause or a disk has forced belongs to that cause.
fn election(cluster: &Cluster<'_>, entry: &Entry) -> Option<Symptom> {
    let Event::LeaderChange { ref partition, from, to } = entry.event else { return None };
    let partitions = wording::partitions(partition, entry.count);
    if from < 0 {
        let condition = Condition::new(Cause::Election, to, "which had no leader".to_owned());
        return Some(Symptom::new(
            entry,
            &format!("Broker {to} took over {partitions}"),
            condition,
        ));
    }
    let start_ms = entry.start_ms.saturating_sub(DETECTION_MS.into());
    let before = &Entry { start_ms, duration_ms: DETECTION_MS, ..entry.clone() };
    let absence = cluster.absence(from, entry).map(|(_, clause)| clause);
    let demotion = cluster.demotion(from, entry);
    let node = cluster.nodes.get(&from);
    let disk = || demotion.and(node)?.disk(before, WRITES);
    let condition = node.and_then(|it| it.stall(before, None)).or_else(disk).unwrap_or_else(|| {
        let reason = absence.or(demotion.map(|reason| format!("which was demoted ({reason})")));
        let clause = reason.unwrap_or_else(|| "so clients had to retry".to_owned());
        Condition::new(Cause::Election, from, clause)
    });
    let opening = match to {
        ..0 => format!("No replica could take over {partitions} from broker {from}"),
        _ => format!("The leadership of {partitions} moved from broker {from}"),
    };
    Some(Symptom::new(entry, &opening, condition))
}

impl Symptom {
    fn new(entry: &Entry, opening: &str, condition: Condition) -> Self {
        let (delay_ms, weight) = match &entry.event {
            Event::Load(load) => (None, u64::from(load.busy_percent / 10)),
            Event::LeaderChange { from, .. } => (None, u64::from(*from >= 0)),
            // A request says more than the stall that has delayed it.
            Event::Request(_) => (Some(entry.duration_ms), 2 * u64::from(entry.duration_ms)),
            _ => (Some(entry.duration_ms), entry.duration_ms.into()),
        };
        let Condition { cause, node, client_id, clause } = condition;
        let (start_ms, end_ms) = (entry.start_ms, entry.end_ms());
        let sentence = format!("{opening}, {clause}.");
        Self {
            spike: Spike { start_ms, end_ms, delay_ms, cause, node, client_id, sentence },
            weight,
        }
    }
}
