//! Each generation of a classic group has one leader, and assigns a partition at most once.

use std::collections::BTreeMap;

use crate::ids::{PowerCycle, ProcessEpoch, TopicPartition};
use crate::violation::{Violation, ensure};

#[derive(Clone, Debug, Default)]
pub(crate) struct Generations {
    /// A generation that was not persisted before a crash can be reused.
    leaders: BTreeMap<(ProcessEpoch, i32), String>,
    members: BTreeMap<(PowerCycle, i32, TopicPartition), String>,
}

impl Generations {
    /// Checks the leader in a JoinGroup response. Returns whether the generation is new.
    pub(crate) fn led_by(
        &mut self,
        process_epoch: ProcessEpoch,
        generation: i32,
        leader: &str,
    ) -> Result<bool, Violation> {
        let is_new = !self.leaders.contains_key(&(process_epoch, generation));
        let known =
            self.leaders.entry((process_epoch, generation)).or_insert_with(|| leader.to_owned());
        ensure(known == leader, || {
            format!("generation {generation} is led by {known} and by {leader}")
        })?;
        Ok(is_new)
    }

    pub(crate) fn assigned(
        &mut self,
        cycle: PowerCycle,
        generation: i32,
        tp: TopicPartition,
        member: &str,
    ) -> Result<(), Violation> {
        let known = self.members.entry((cycle, generation, tp));
        let known = known.or_insert_with(|| member.to_owned());
        ensure(known == member, || {
            format!("in generation {generation}, {tp:?} belongs to {known} and to {member}")
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_generation_has_one_leader_and_one_owner_per_partition() {
        let mut generations = Generations::default();
        generations.assigned(0, 1, (0, 0), "a").expect("the first");
        generations.assigned(0, 1, (0, 0), "a").expect("once more");
        generations.assigned(0, 1, (0, 0), "b").expect_err("two members");
        generations.assigned(0, 2, (0, 0), "b").expect("another generation");
        generations.assigned(1, 1, (0, 0), "b").expect("another power cycle");
        assert_eq!(generations.led_by(1, 1, "a"), Ok(true));
        assert_eq!(generations.led_by(1, 1, "a"), Ok(false));
        generations.led_by(1, 1, "b").expect_err("two leaders");
        assert_eq!(generations.led_by(2, 1, "b"), Ok(true));
    }
}
