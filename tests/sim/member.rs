//! A member of a classic group: it joins, is assigned partitions, commits offsets and leaves.

use protocol::Str;

use crate::history::History;
use crate::ids::TopicPartition;
use crate::planted_faults::PlantedFault;

/// One member, which has one request in flight at a time.
#[derive(Clone, Debug)]
pub(crate) struct Member {
    pub(crate) group: usize,
    /// Empty until the coordinator assigns one.
    pub(crate) id: Str,
    pub(crate) generation: i32,
    pub(crate) stage: Stage,
    pub(crate) assigned: Vec<TopicPartition>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    FindingCoordinator,
    Joining,
    /// Only the leader has the members' assignments.
    Syncing(Vec<(Str, Vec<TopicPartition>)>),
    Stable,
}

impl Member {
    pub(crate) fn new(group: usize) -> Self {
        let (id, assigned) = (Str::default(), Vec::new());
        Self { group, id, generation: -1, stage: Stage::FindingCoordinator, assigned }
    }

    /// Computes a round-robin assignment, as the leader of a generation.
    pub(crate) fn plan(
        &self,
        history: &History,
        members: &[Str],
    ) -> Vec<(Str, Vec<TopicPartition>)> {
        let tps = &history.groups[self.group].tps;
        let share = |number: usize| {
            let of_all = history.planted == Some(PlantedFault::AssignedTwice);
            let mine = tps.iter().enumerate();
            let mine = mine.filter(|(index, _)| of_all || index % members.len() == number);
            mine.map(|(_, tp)| *tp).collect()
        };
        members.iter().enumerate().map(|(number, id)| (id.clone(), share(number))).collect()
    }

    /// Rejoins without a member id.
    pub(crate) fn reset(&mut self) {
        *self = Self { stage: Stage::Joining, ..Self::new(self.group) };
    }

    /// The outcome of a pending SyncGroup is unknown, so the member rejoins.
    pub(crate) fn on_disconnect(&mut self) {
        if matches!(self.stage, Stage::Syncing(_)) {
            self.stage = Stage::Joining;
        }
    }
}
