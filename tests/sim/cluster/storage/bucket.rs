//! The store loses an object only if someone has asked for that: through retention, DeleteRecords,
//! the deletion of its topic, or by disabling tiered storage.

use std::collections::BTreeMap;

use base::Instant;
use io_api::RemoteSegment;
use records::BatchHeader;
use sim_driver::ObjectStore;

use super::ledger::Ledger;
use super::model::headers;
use super::script::TOPICS;
use crate::excuses::Excuse;
use crate::violation::{Violation, ensure};

#[derive(Debug, Default)]
pub(super) struct Bucket {
    /// The batches of each complete object.
    objects: BTreeMap<RemoteSegment, Vec<BatchHeader>>,
    /// The store's copies and segments at the last check.
    checked: (u64, usize),
}

impl Bucket {
    /// Checks the objects that have disappeared since the last call.
    pub(super) fn check(
        &mut self,
        store: &ObjectStore,
        ledger: &Ledger,
        now: Instant,
    ) -> Result<(), Violation> {
        let state = (store.counts().copies, store.segments().size_hint().0);
        if std::mem::replace(&mut self.checked, state) == state {
            return Ok(());
        }
        let mut lost = std::mem::take(&mut self.objects);
        for (segment, log) in store.segments() {
            let batches = lost.remove(segment).or_else(|| log.map(|it| headers(it).collect()));
            self.objects.extend(batches.map(|batches| (segment.clone(), batches)));
        }
        lost.iter()
            .try_for_each(|(segment, batches)| self.check_loss(segment, batches, ledger, now))
    }

    fn check_loss(
        &self,
        segment: &RemoteSegment,
        batches: &[BatchHeader],
        ledger: &Ledger,
        now: Instant,
    ) -> Result<(), Violation> {
        let topic = TOPICS.iter().position(|name| **name == *segment.topic);
        let topic = topic.expect("only the workload's topics are tiered");
        let model = &ledger.topics[topic].models[&segment.topic_id];
        // Restored metadata has no retention for the topic.
        let rules = ledger.rules(topic, ledger.restored_at.unwrap_or(now));
        let mut wanted = batches.iter().filter(|batch| {
            let entry = model.find(batch).filter(|_| !model.is_deleted);
            entry.is_some_and(|index| !model.is_deletable(index, batch.last_offset().0, rules))
        });
        let Some(first) = wanted.clone().next() else { return Ok(()) };
        let is_elsewhere = |batch: &BatchHeader| {
            let mut others = self.objects.iter().filter(|it| it.0.topic_id == segment.topic_id);
            others.any(|(_, batches)| batches.contains(batch))
        };
        let is_unfinished = !ledger.finished_copies.contains(&segment.id);
        ensure(
            rules.excuses.apply_if(Excuse::UnfinishedCopy, is_unfinished)
                || rules.excuses.apply_if(Excuse::ReplacedCopy, wanted.all(is_elsewhere)),
            || {
                let (offset, epoch) = (first.base_offset, first.leader_epoch);
                format!("lost object: {segment:?} had offset {offset} of epoch {epoch}")
            },
        )
    }
}
