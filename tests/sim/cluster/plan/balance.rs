//! The nodes and topics of the balancing workload.

use base::{Duration, Random};

use super::{Focus, Plan, TopicPlan};
use crate::cluster::limits::pick;
use crate::node::{FIRST_DIRECTORY, NodeLimits, NodeSpec, SECOND_DIRECTORY};

impl Plan {
    /// Five brokers. The first three are the controllers, or dedicated controllers follow them.
    pub(crate) fn for_balance(random: &Random, balancer: Vec<(&'static str, String)>) -> Self {
        let mut rng = random.fork("balance plan");
        let dedicated = pick(&mut rng, &[0, 0, 1, 3]);
        let brokers = (0..5).map(|node| NodeSpec {
            data_shards: pick(&mut rng, &[1, 1, 2]),
            ..NodeSpec::new(true, dedicated == 0 && node < 3)
        });
        let members = brokers.chain(vec![NodeSpec::new(false, true); dedicated]).collect();
        let topics = [3, pick(&mut rng, &[2, 3])].map(|replicas| TopicPlan {
            partitions: pick(&mut rng, &[1, 2, 3]),
            replicas,
            min_isr: 2,
            is_synced: false,
            record_bytes: Some(pick(&mut rng, &[100, 500])),
            segment_bytes: pick(&mut rng, &[20_000, 1 << 30]),
        });
        let settings = [
            ("broker.heartbeat.interval.ms", "400"),
            ("broker.session.timeout.ms", "2000"),
            ("controller.quorum.election.timeout.ms", "200"),
            ("controller.quorum.fetch.timeout.ms", "1000"),
            ("replica.lag.time.max.ms", "2000"),
            ("replica.fetch.backoff.ms", "200"),
            ("replica.fetch.max.bytes", "8192"),
            ("log.segment.delete.delay.ms", "100"),
            ("corelane.log.dir.reserve.bytes", "20000"),
            ("metadata.log.max.record.bytes.between.snapshots", "20000"),
        ];
        let settings = settings.into_iter().map(|(name, value)| (name, value.to_owned()));
        let drawn = Self::draw(random, Focus::Balance);
        Self {
            members,
            topics: topics.into(),
            limits: NodeLimits { lane_slots: drawn.limits.lane_slots, ..NodeLimits::default() },
            replica_lag_max: Duration::from_secs(2),
            directories: match rng.chance(40) {
                true => &[FIRST_DIRECTORY, SECOND_DIRECTORY],
                false => &[FIRST_DIRECTORY],
            },
            settings: settings.chain(balancer).collect(),
            ..drawn
        }
    }

    pub(crate) fn has_second_directory(&self) -> bool {
        self.directories.len() > 1
    }
}
