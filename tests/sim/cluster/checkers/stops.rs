//! The nodes that may stop leave every partition writable, and the quorum its majority.
//!
//! No controller can foresee a fault. So a node that the script has failed still counts, but only
//! for the permissions that were decided before that fault or during it.

use base::{Instant, NodeId};
use metadata::{Image, Partition, Resource};

use crate::cluster::plan::Plan;
use crate::violation::{Violation, ensure};

/// The progress of one node's restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Turn {
    Waiting,
    Permitted { stop_at: Instant },
    Stopping,
    Stopped { start_at: Instant },
    Done,
}

/// Each list is indexed by node.
#[derive(Debug)]
pub(crate) struct Ledger {
    pub(crate) turns: Vec<Turn>,
    /// When the last request was sent that was found unsafe. Its permission rests on later facts.
    pub(crate) refused_at: Vec<Instant>,
    failed_at: Vec<Option<Instant>>,
    voters: Vec<usize>,
}

impl Ledger {
    pub(crate) fn new(plan: &Plan) -> Self {
        let nodes = plan.members.len();
        Self {
            turns: vec![Turn::Waiting; nodes],
            refused_at: vec![Instant::ZERO; nodes],
            failed_at: vec![None; nodes],
            voters: plan.controllers(),
        }
    }

    pub(crate) fn on_fault(&mut self, node: usize, now: Instant) {
        self.failed_at[node] = Some(now);
    }

    pub(crate) fn has_failed_since(&self, node: usize, since: Instant) -> bool {
        self.failed_at[node] >= Some(since)
    }

    pub(crate) fn check(&self, now: Instant, image: &Image) -> Result<(), Violation> {
        let voters = self.voters.iter().filter(|node| !self.is_away(**node)).count();
        ensure(self.voters.len() < 3 || voters > self.voters.len() / 2, || {
            format!("permitted stops leave {voters} voters at {now:?}: {self:?}")
        })?;
        for topic in image.topics().values() {
            let own = image.config(&Resource::topic(topic.name.clone()), "min.insync.replicas");
            let min_isr = own.and_then(|it| it.parse().ok()).unwrap_or(2);
            for (index, it) in topic.partitions.iter() {
                let needed = if it.replicas.len() > min_isr { min_isr } else { 1 };
                ensure(it.replicas.len() == 1 || self.keeps(it, needed), || {
                    let name = format!("{}-{index}", topic.name);
                    format!("permitted stops leave {name} too few replicas: {it:?} {self:?}")
                })?;
            }
        }
        Ok(())
    }

    /// Whether enough in-sync replicas stay, if any replica may stop.
    fn keeps(&self, partition: &Partition, needed: usize) -> bool {
        let node = |id: &NodeId| id.0 as usize - 1;
        let (away, others): (Vec<NodeId>, Vec<NodeId>) =
            partition.replicas.iter().partition(|id| self.is_away(node(id)));
        // A node that was down and outside the ISR when it got its permission takes nothing away.
        let mut away = away
            .iter()
            .filter(|id| partition.isr.contains(id) || self.failed_at[node(id)].is_none());
        away.all(|id| {
            let since = self.refused_at[node(id)];
            let counts =
                |id: &&NodeId| partition.isr.contains(id) || self.has_failed_since(node(id), since);
            others.iter().filter(counts).count() >= needed
        })
    }

    fn is_away(&self, node: usize) -> bool {
        !matches!(self.turns[node], Turn::Waiting | Turn::Done)
    }
}
