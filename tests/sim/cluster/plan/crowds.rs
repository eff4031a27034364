//! The nodes of the workload of crowds.

use base::Random;
use sim_driver::FaultPlan;

use super::{Focus, Plan};
use crate::cluster::limits::{pick, tuning};
use crate::node::{NodeLimits, NodeSpec};

impl Plan {
    /// One or three healthy brokers, and a controller.
    pub(crate) fn for_crowds(random: &Random) -> Self {
        let mut rng = random.fork("crowded cluster");
        let brokers = pick(&mut rng, &[1, 1, 3]);
        let broker =
            |_| NodeSpec { data_shards: pick(&mut rng, &[1, 2, 3]), ..NodeSpec::new(true, false) };
        let members = (0..brokers).map(broker).chain([NodeSpec::new(false, true)]).collect();
        let settings = [
            ("log.initial.task.delay.ms", "0"),
            ("log.retention.check.interval.ms", "300"),
            ("log.segment.delete.delay.ms", "10000"),
            ("log.index.interval.bytes", pick(&mut rng, &["200", "4096"])),
            ("max.incremental.fetch.session.cache.slots", pick(&mut rng, &["20", "1000"])),
        ];
        Self {
            members,
            faults: FaultPlan::fault_free(),
            limits: NodeLimits { tuning: tuning(random), ..NodeLimits::default() },
            shard_move_interval: None,
            settings: Vec::from(settings.map(|(key, value)| (key, value.to_owned()))),
            ..Self::draw(random, Focus::Crowds)
        }
    }
}
