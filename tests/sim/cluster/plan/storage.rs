//! The nodes of the storage workload.

use base::Random;
use sim_driver::FaultPlan;

use super::{Focus, Plan};
use crate::cluster::limits::{enlarge_a_broker, pick, segment_checkpoints, tuning};
use crate::node::{FIRST_DIRECTORY, NodeLimits, NodeSpec, SECOND_DIRECTORY};

impl Plan {
    /// Brokers with two log directories each, followed by one controller.
    pub(crate) fn for_storage(
        random: &Random,
        data_shards: &[u16],
        faults: FaultPlan,
        settings: Vec<(&'static str, String)>,
    ) -> Self {
        let member = |data_shards: u16| NodeSpec {
            is_broker: data_shards > 0,
            is_controller: data_shards == 0,
            data_shards,
            cores: usize::from(data_shards).max(1),
        };
        // With a tiny cap, even these small logs are written back as they grow.
        let default = NodeLimits::default();
        let caps = [1, 512 << 10, default.dirty_bytes_max];
        let dirty_bytes_max = pick(&mut random.fork("write-back"), &caps);
        let mut rng = random.fork("limits");
        let lane_slots = pick(&mut rng, &[1, 4, default.lane_slots, default.lane_slots]);
        let mut members: Vec<_> = data_shards.iter().copied().chain([0]).map(member).collect();
        enlarge_a_broker(random, &mut members);
        Self {
            members,
            faults,
            limits: NodeLimits { lane_slots, dirty_bytes_max, tuning: tuning(random), ..default },
            directories: &[FIRST_DIRECTORY, SECOND_DIRECTORY],
            settings: [vec![segment_checkpoints(random)], settings].concat(),
            ..Self::draw(random, Focus::Storage)
        }
    }
}
