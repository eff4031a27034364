//! The nodes of the damage workload.

use base::Random;

use super::{Focus, Plan};
use crate::cluster::limits::{pick, tuning};
use crate::node::{FIRST_DIRECTORY, NodeLimits, NodeSpec, RealNode, SECOND_DIRECTORY};

impl Plan {
    /// Three brokers with two log directories each. They are the voters, or one controller follows.
    pub(crate) fn for_damage(random: &Random) -> Self {
        let mut rng = random.fork("damaged cluster");
        let are_voters = rng.chance(50);
        let broker = |_| NodeSpec {
            data_shards: pick(&mut rng, &[1, 1, 2, 3]),
            ..NodeSpec::new(true, are_voters)
        };
        let controller = (!are_voters).then_some(NodeSpec::new(false, true));
        let members = (0..3).map(broker).chain(controller).collect();
        let tuning = match rng.chance(25) {
            true => crate::journal::tuning(random, u32::MAX),
            false => tuning(random),
        };
        let checkpoint_ms = pick(&mut rng, &["300", "5000"]);
        let settings = [
            ("broker.heartbeat.interval.ms", "300"),
            ("broker.session.timeout.ms", "1500"),
            ("controller.quorum.election.timeout.ms", "300"),
            ("controller.quorum.election.backoff.max.ms", "300"),
            ("controller.quorum.fetch.timeout.ms", "1000"),
            ("replica.lag.time.max.ms", "1000"),
            ("replica.fetch.backoff.ms", "200"),
            ("auto.leader.rebalance.enable", "false"),
            ("unclean.leader.election.interval.ms", "500"),
            // Longer than any absence.
            ("corelane.unclean.recovery.timeout.ms", "15000"),
            ("log.initial.task.delay.ms", "0"),
            ("log.retention.check.interval.ms", "300"),
            ("log.segment.delete.delay.ms", "100"),
            ("log.flush.offset.checkpoint.interval.ms", checkpoint_ms),
            ("replica.high.watermark.checkpoint.interval.ms", checkpoint_ms),
            ("corelane.segment.checkpoint.interval.ms", "200"),
            // Consumers report no invalid batch, so only the scrub finds some flipped bits.
            ("corelane.log.scrub.interval.ms", pick(&mut rng, &["1000", "4000"])),
        ];
        let mut plan = Self::draw(random, Focus::Damage);
        // Tiny packets and constant moves would take most of a run's time.
        let network = &mut plan.faults.network;
        network.small_packet_bytes_max = network.small_packet_bytes_max.max(1_500);
        Self {
            members,
            limits: NodeLimits { tuning, ..NodeLimits::default() },
            shard_move_interval: plan.shard_move_interval.filter(|it| it.as_secs() > 0),
            directories: &[FIRST_DIRECTORY, SECOND_DIRECTORY],
            settings: settings.map(|(key, value)| (key, value.to_owned())).into(),
            ..plan
        }
    }

    /// [`Self::node`] after its second directory was removed from `log.dirs`.
    pub(crate) fn node_with_one_directory(&self, index: usize) -> RealNode {
        Self { directories: &[FIRST_DIRECTORY], ..self.clone() }.node(index)
    }
}
