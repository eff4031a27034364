//! Follows the elections of one partition, and decides which of them may lose committed records.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::NodeId;
use metadata::{Image, LeaderRecovery, Partition};

use crate::excuses::Excuse;
use crate::violation::{Violation, ensure};

#[derive(Debug)]
pub(super) struct Leadership {
    pub(super) partition: Arc<Partition>,
    last_leader: NodeId,
    /// The brokers that have lost writes, and have not caught up since.
    incomplete: BTreeMap<NodeId, Loss>,
}

/// A power loss without `flush.messages=1`, or a replaced disk.
#[derive(Clone, Copy, Debug)]
pub(super) struct Loss {
    /// The broker's registration at that time.
    pub(super) broker_epoch: Option<i64>,
    pub(super) is_disk_replaced: bool,
}

pub(super) fn broker_epoch(image: &Image, broker: NodeId) -> Option<i64> {
    image.broker(broker).map(|broker| broker.epoch)
}

impl Leadership {
    pub(super) fn new(partition: &Arc<Partition>) -> Self {
        let (partition, last_leader) = (Arc::clone(partition), partition.leader);
        Self { partition, last_leader, incomplete: BTreeMap::new() }
    }

    pub(super) fn on_loss(&mut self, broker: NodeId, mut loss: Loss) {
        loss.is_disk_replaced |= self.has_replaced_disk(broker);
        self.incomplete.insert(broker, loss);
    }

    pub(super) fn has_replaced_disk(&self, broker: NodeId) -> bool {
        self.incomplete.get(&broker).is_some_and(|loss| loss.is_disk_replaced)
    }

    /// Returns why a new leader may lack committed records, if it may. `is_requested` is whether
    /// an operator has asked for an unclean election.
    ///
    /// An election from the ISR or the eligible leader replicas never may: a broker that has lost
    /// writes leaves both when it registers again, and it cannot lead before that.
    pub(super) fn update(
        &mut self,
        (before, image): (&Image, &Image),
        new: &Arc<Partition>,
        is_requested: bool,
    ) -> Result<Option<Excuse>, Violation> {
        let old = std::mem::replace(&mut self.partition, Arc::clone(new));
        let mut excuse = None;
        let candidates = || old.isr.iter().chain(&old.elr).copied();
        if new.leader_epoch.0 > old.leader_epoch.0 + 1 {
            // One image can have several elections. Those that it hides were from the candidates.
            let last = new.last_known_elr.first().unwrap_or(&new.leader);
            self.last_leader = candidates().find(|it| it == last).unwrap_or(self.last_leader);
        }
        if new.leader_epoch != old.leader_epoch && new.leader.0 >= 0 {
            if new.leader_recovery == LeaderRecovery::Recovering {
                // The controller cannot know that a broker is complete after a crash.
                let has_stayed =
                    |id: &NodeId| broker_epoch(before, *id) == broker_epoch(image, *id);
                let others = candidates().filter(|id| *id != new.leader && has_stayed(id));
                let others: Vec<NodeId> = others.filter(|id| new.replicas.contains(id)).collect();
                excuse = self.judge_unclean_election(&others, new.leader, is_requested)?;
            }
            self.last_leader = new.leader;
        }
        self.incomplete.retain(|id, loss| {
            let has_joined = new.isr.contains(id)
                && (!old.isr.contains(id) || (excuse.is_some() && new.leader == *id));
            !has_joined || broker_epoch(image, *id) == loss.broker_epoch
        });
        Ok(excuse)
    }

    fn judge_unclean_election(
        &self,
        candidates: &[NodeId],
        leader: NodeId,
        is_requested: bool,
    ) -> Result<Option<Excuse>, Violation> {
        // Without a request, a complete last leader has reported, and the best log continues its.
        let has_reported = leader == self.last_leader || !is_requested;
        if has_reported && !self.incomplete.contains_key(&self.last_leader) {
            return Ok(None);
        } else if is_requested {
            return Ok(Some(Excuse::UncleanElection));
        }
        let complete = candidates.iter().find(|id| !self.incomplete.contains_key(id));
        ensure(complete.is_none(), || {
            let last = self.last_leader;
            format!("wrong election: {leader} follows {last}, with the candidates {candidates:?}")
        })?;
        Ok(Some(Excuse::IncompleteLastLeader))
    }
}
