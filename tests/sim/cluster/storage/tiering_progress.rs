//! The final checks of runs with tiered storage.

use base::Duration;

use super::run::{DEADLINE, StorageRun};
use super::script::{Admin, Step, nodes};
use super::tiering::topic_settings;
use crate::violation::{Violation, ensure};

/// How long a replica distrusts the copies from before tiering was disabled.
const REENABLING_DELAY: Duration = Duration::from_secs(300);

impl StorageRun {
    /// Every replica must delete its stable records from the disk, and still return them.
    pub(super) fn expect_tiering(&mut self, topic: usize) -> Result<(), Violation> {
        let stable = self.stable_offset(topic);
        let changes = topic_settings(&[("local.retention.ms", "1")]);
        self.execute(Step::Admin(topic, Admin::Alter(changes)), true)?;
        if self.ledger().topics[topic].policy.untiered_until.is_some() {
            let replicas = self.ledger().partition(topic).map(|it| nodes(&it.replicas));
            self.run_until(REENABLING_DELAY, |run| {
                replicas.iter().flatten().all(|node| run.local_start_offset(*node, topic) >= stable)
            })?;
        }
        self.await_replicas(topic, false, |run, _, node, _| {
            let start = run.local_start_offset(node, topic);
            ensure(start >= stable, || format!("tiering stalls: at {start} of {stable}"))
        })?;
        self.expect_convergence(topic)
    }

    /// Retention has covered all records, so nothing may remain of any topic, deleted or not.
    pub(super) fn expect_empty_store(&mut self) -> Result<(), Violation> {
        let orphan = |run: &Self| {
            let found = run.env.world.object_store().segments().next();
            found.map(|(segment, log)| (segment.clone(), log.is_some()))
        };
        ensure(self.run_until(DEADLINE, |run| orphan(run).is_none())?, || {
            format!("orphaned segment: {:?}", orphan(self))
        })
    }
}
