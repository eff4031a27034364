//! The topics whose `RemoveTopicRecord` this process has replayed.
//!
//! A topic can also be absent from an image because the metadata was restored from an earlier copy.
//! Only the record shows that someone has deleted it.

use base::TopicId;

use crate::SharedMap;

/// At least this many of the latest ids are kept, and at most twice as many.
const GENERATION_MAX: usize = 32_768;

/// Snapshots omit this set, so it does not count when images are compared.
#[derive(Clone, Debug, Default)]
pub(crate) struct RemovedTopics {
    newer: SharedMap<TopicId, ()>,
    older: SharedMap<TopicId, ()>,
}

impl RemovedTopics {
    pub(crate) fn insert(&mut self, id: TopicId) {
        if self.newer.len() >= GENERATION_MAX {
            self.older = std::mem::take(&mut self.newer);
        }
        self.newer.insert(id, ());
    }

    pub(crate) fn contains(&self, id: TopicId) -> bool {
        self.newer.contains_key(&id) || self.older.contains_key(&id)
    }
}

impl PartialEq for RemovedTopics {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_ids_are_forgotten_at_the_limit() {
        let id = |number: usize| base::Uuid((number as u128).to_be_bytes());
        let mut removed = RemovedTopics::default();
        (0..2 * GENERATION_MAX).for_each(|number| removed.insert(id(number)));
        assert!(removed.contains(id(0)) && !removed.contains(id(2 * GENERATION_MAX)));
        removed.insert(id(2 * GENERATION_MAX));
        let kept = [GENERATION_MAX - 1, GENERATION_MAX, 2 * GENERATION_MAX];
        assert_eq!(kept.map(|number| removed.contains(id(number))), [false, true, true]);
    }
}
