//! The task offsets that members report. They have no record, and are only a hint to the assignor.

use std::sync::Arc;

use base::SortedMap;
use protocol::Str;

use super::task::TaskOffset;

/// A report that would take a group beyond this size is not kept.
const GROUP_BYTES_MAX: usize = 16 << 20;

type Offsets = Arc<[TaskOffset]>;

/// What a member last reported about its local state.
#[derive(Clone, Debug, Default)]
pub(super) struct Progress {
    pub(super) offsets: Offsets,
    pub(super) end_offsets: Offsets,
}

impl Progress {
    fn bytes(&self) -> usize {
        let all = self.offsets.iter().chain(&*self.end_offsets);
        all.map(|it| size_of::<TaskOffset>() + it.subtopology.len()).sum()
    }
}

/// The reports of one group's members.
#[derive(Debug, Default)]
pub(super) struct Reports {
    members: SortedMap<Str, Progress>,
    bytes: usize,
}

impl Reports {
    pub(super) fn get(&self, member: &str) -> Progress {
        self.members.get(member).cloned().unwrap_or_default()
    }

    /// Replaces the lists that are given.
    pub(super) fn update(
        &mut self,
        member: &Str,
        offsets: Option<&Offsets>,
        end_offsets: Option<&Offsets>,
    ) {
        if offsets.is_none() && end_offsets.is_none() {
            return;
        }
        let old = self.members.remove(member).unwrap_or_default();
        self.bytes -= old.bytes();
        let new = Progress {
            offsets: offsets.cloned().unwrap_or(old.offsets),
            end_offsets: end_offsets.cloned().unwrap_or(old.end_offsets),
        };
        let bytes = self.bytes + new.bytes();
        if bytes <= GROUP_BYTES_MAX {
            self.bytes = bytes;
            self.members.insert(member.clone(), new);
        }
    }

    /// Forgets the reports of former members once they could be the majority, so that the cost
    /// per member is constant.
    pub(super) fn prune<M>(&mut self, members: &SortedMap<Str, M>) {
        if self.members.len() > 2 * members.len() {
            let former = self.members.remove_if(|id, _| !members.contains_key(id));
            self.bytes -= former.map(|(_, progress)| progress.bytes()).sum::<usize>();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_beyond_the_limit_are_dropped_until_there_is_room() {
        let subtopology = Str::from("s".repeat(GROUP_BYTES_MAX / 2));
        let half: Offsets = [TaskOffset { subtopology, partition: 0, offset: 7 }].into();
        let (mut reports, [a, b]) = (Reports::default(), ["a", "b"].map(Str::from));
        let kept = |reports: &Reports| ["a", "b"].map(|id| reports.get(id).offsets.len());
        for member in [&a, &a, &b] {
            reports.update(member, Some(&half), None);
        }
        assert_eq!(kept(&reports), [1, 0]);
        reports.prune::<()>(&SortedMap::new());
        reports.update(&b, Some(&half), None);
        assert_eq!(kept(&reports), [0, 1]);
    }
}
