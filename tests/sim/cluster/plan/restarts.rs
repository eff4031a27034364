//! The timeouts and faults of the workload of safe stops.

use base::{Duration, Random};

use super::{Focus, Plan};

impl Plan {
    /// A cluster in which a replica leaves an ISR only if its node stops or fails.
    pub(crate) fn for_restarts(random: &Random) -> Self {
        let mut plan = Self::draw(random, Focus::Restarts);
        plan.faults.network.resets_per_million = 0;
        plan.replica_lag_max = Duration::from_secs(30);
        plan.settings.extend([
            ("replica.lag.time.max.ms", plan.replica_lag_max.as_millis().to_string()),
            ("broker.session.timeout.ms", "9000".to_owned()),
        ]);
        plan
    }
}
