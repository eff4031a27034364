//! The metadata log goes quiet. No ISR flaps, even while a fault lasts, and an idle cluster
//! commits nothing that changes its metadata.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::{Duration, Instant, PartitionIndex, TopicId};
use metadata::Image;

use crate::violation::{Violation, ensure};

/// Changes of one partition within `replica.lag.time.max.ms`. Each of two followers can leave and
/// rejoin twice in that time; the rest allows for elections and fencing.
const CHANGES_MAX: i32 = 16;
/// How long the metadata of an idle cluster must stay unchanged.
const QUIET_FOR: Duration = Duration::from_secs(6);

#[derive(Debug)]
pub(crate) struct Quiet {
    window: Duration,
    image: Arc<Image>,
    changed_at: Instant,
    /// The start of each partition's current window, and its partition epoch then.
    windows: BTreeMap<(TopicId, PartitionIndex), (Instant, i32)>,
}

impl Quiet {
    pub(crate) fn new(replica_lag_max: Duration) -> Self {
        Self {
            window: replica_lag_max,
            image: Arc::default(),
            changed_at: Instant::ZERO,
            windows: BTreeMap::new(),
        }
    }

    /// Takes the newest committed metadata.
    pub(crate) fn observe(&mut self, now: Instant, image: Arc<Image>) -> Result<(), Violation> {
        if Arc::ptr_eq(&self.image, &image) {
            return Ok(());
        }
        // No-op records change only the provenance.
        let mut previous = Arc::unwrap_or_clone(std::mem::replace(&mut self.image, image));
        previous.set_provenance(self.image.provenance());
        if previous == *self.image {
            return Ok(());
        }
        self.changed_at = now;
        for topic in self.image.topics().values() {
            for (index, partition) in topic.partitions.iter() {
                let epoch = partition.partition_epoch;
                let start = self.windows.entry((topic.id, *index)).or_insert((now, epoch));
                if now.since(start.0) > self.window {
                    *start = (now, epoch);
                }
                let (name, changes, time) = (&topic.name, epoch - start.1, now.since(start.0));
                ensure(changes <= CHANGES_MAX, || {
                    format!("the ISR flaps: {name}-{index} changed {changes} times in {time:?}")
                })?;
            }
        }
        Ok(())
    }

    pub(crate) fn is_quiet(&self, now: Instant) -> bool {
        now.since(self.changed_at) >= QUIET_FOR
    }

    pub(crate) fn check(&self, now: Instant) -> Result<(), Violation> {
        ensure(self.is_quiet(now), || "the metadata of an idle cluster keep changing".to_owned())
    }
}
