//! The nodes of the damage workload.

use base::Random;
use io_api::Tuning;

use super::{Focus, Plan};
use crate::cluster::limits::{pick, tuning};
use crate::node::{FIRST_DIRECTORY, NodeLimits, NodeSpec, RealNode, SECOND_DIRECTORY};

impl Plan {
    /// Three brokers with two log directories each. They are the voters unless dedicated
    /// `controllers` follow. With `reserve_bytes`, the plan suits a small disk.
    pub(crate) fn for_damage(
        random: &Random,
        controllers: usize,
        reserve_bytes: Option<u64>,
    ) -> Self {
        let mut rng = random.fork("damaged cluster");
        let are_voters = controllers == 0;
        let broker = |_| NodeSpec {
            data_shards: pick(&mut rng, &[1, 1, 2, 3]),
            ..NodeSpec::new(true, are_voters)
        };
        let dedicated = vec![NodeSpec::new(false, true); controllers];
        let members = (0..3).map(broker).chain(dedicated).collect();
        let tuning = match rng.chance(25) {
            // A journal would take the space that the workload has left for records.
            _ if reserve_bytes.is_some() => Tuning::DEFAULT,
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
        let mut settings = Vec::from(settings.map(|(key, value)| (key, value.to_owned())));
        settings.extend(reserve_bytes.map(|it| ("corelane.log.dir.reserve.bytes", it.to_string())));
        let mut plan = Self::draw(random, Focus::Damage);
        // Tiny packets and constant moves would take most of a run's time.
        let network = &mut plan.faults.network;
        network.small_packet_bytes_max = network.small_packet_bytes_max.max(1_500);
        Self {
            members,
            limits: NodeLimits { tuning, ..NodeLimits::default() },
            shard_move_interval: plan.shard_move_interval.filter(|it| it.as_secs() > 0),
            directories: &[FIRST_DIRECTORY, SECOND_DIRECTORY],
            settings,
            ..plan
        }
    }

    /// [`Self::node`] after its second directory was removed from `log.dirs`.
    pub(crate) fn node_with_one_directory(&self, index: usize) -> RealNode {
        Self { directories: &[FIRST_DIRECTORY], ..self.clone() }.node(index)
    }
}
