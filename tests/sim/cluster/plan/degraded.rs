//! The clusters in which brokers are demoted: three zones, three replicas and default timeouts.

use base::{Duration, Random};

use super::{Focus, Plan, TopicPlan};
use crate::cluster::limits::pick;
use crate::node::{FIRST_DIRECTORY, NodeLimits, NodeSpec, SECOND_DIRECTORY};

/// A node's zone is its number modulo this.
pub(crate) const ZONES: usize = 3;

impl Plan {
    /// Three or twelve brokers. The first three are the voters, or three controllers follow.
    pub(crate) fn for_demotions(random: &Random, focus: Focus, is_synced: bool) -> Self {
        let mut rng = random.fork("degraded cluster");
        let (brokers, are_voters) = (if rng.chance(15) { 12 } else { 3 }, rng.chance(50));
        let broker = |index| {
            let data_shards = pick(&mut rng, &[1, 1, 2]);
            // The quorum has its own core, as on a large host.
            let cores = usize::from(data_shards) + 1;
            NodeSpec { data_shards, cores, ..NodeSpec::new(true, are_voters && index < ZONES) }
        };
        let controllers = vec![NodeSpec::new(false, true); if are_voters { 0 } else { ZONES }];
        let members = (0..brokers).map(broker).chain(controllers).collect();
        let topic = TopicPlan {
            partitions: brokers.max(6),
            replicas: 3,
            min_isr: 2,
            is_synced: is_synced || rng.chance(20),
            record_bytes: Some(30),
            segment_bytes: 1 << 30,
        };
        let protocols = "PLAINTEXT:PLAINTEXT,PEERS:PLAINTEXT,CONTROLLER:PLAINTEXT";
        let settings = [
            ("inter.broker.listener.name", "PEERS"),
            ("listener.security.protocol.map", protocols),
            ("min.insync.replicas", "2"),
        ];
        let mut plan = Self::draw(random, focus);
        // Tiny packets would take most of a run's time, and a reset is a second fault.
        let network = &mut plan.faults.network;
        network.small_packet_bytes_max = network.small_packet_bytes_max.max(1_500);
        (network.resets_per_million, network.window_bytes) = (0, 512 << 10);
        Self {
            members,
            topics: vec![topic],
            limits: NodeLimits::default(),
            shard_move_interval: plan.shard_move_interval.filter(|it| it.as_secs() > 0),
            plain_nodes: 0,
            replica_lag_max: Duration::from_secs(30),
            directories: pick(
                &mut rng,
                &[&[FIRST_DIRECTORY], &[FIRST_DIRECTORY, SECOND_DIRECTORY]],
            ),
            settings: settings.map(|(key, value)| (key, value.to_owned())).into(),
            ..plan
        }
    }

    /// Whether it is a plan of [`Self::for_demotions`].
    pub(crate) fn has_zones(&self) -> bool {
        matches!(self.focus, Focus::Degraded | Focus::Healthy | Focus::Paired)
    }

    pub(crate) fn use_two_directories(&mut self) {
        self.directories = &[FIRST_DIRECTORY, SECOND_DIRECTORY];
    }

    pub(crate) fn last_directory(&self) -> &'static str {
        self.directories.last().expect("a node has a directory")
    }

    pub(crate) fn set(&mut self, key: &'static str, value: &str) {
        self.settings.push((key, value.to_owned()));
    }
}
