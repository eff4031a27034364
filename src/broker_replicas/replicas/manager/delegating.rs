//! The replica manager's port for the load that validations cause (decision 0091).

use base::Instant;
use telemetry::Delegations;

use super::ReplicaManager;
use crate::setup::Setup;

impl ReplicaManager {
    /// Takes the share of the core that the shard has recently used for itself. Returns the share
    /// that it would have needed if no other shard had validated its batches.
    pub fn sample_load(&mut self, setup: &Setup, now: Instant, busy: f32) -> f32 {
        self.waiting.appender.delegator.sample(setup, now, busy)
    }

    /// The work for other shards since the last call, in the unit of [`Self::take_work`].
    pub fn take_foreign_work(&mut self) -> u64 {
        self.waiting.appender.worker.take_foreign_work()
    }

    /// Whether the next turn continues a validation.
    pub fn is_validating(&self) -> bool {
        self.waiting.appender.has_work()
    }

    pub fn delegations(&self) -> Delegations {
        self.waiting.appender.delegator.counts()
    }
}
