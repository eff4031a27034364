//! The verdict of `cluster/health`.

use std::sync::Arc;

use base::{NodeId, Uuid};
use cluster_state::{BrokerStatus, LogDir, Snapshot};
use metadata::Image;
use protocol::{ConfigRecord, PartitionRecord, RegisterBrokerRecord, TopicRecord};
use serde_json::Value;
use telemetry::{QuorumReport, ReplicaProgress};

use super::cluster_view::render_on;
use super::{Sample, sample};

/// Two brokers, which are also the voters, and a partition `t-0` that broker 2 leads.
struct Case {
    sample: Sample,
    snapshot: Option<Snapshot>,
}

type Change = fn(&mut Case);

impl Case {
    fn new(isr: &[i32], adding: &[i32]) -> Self {
        let (mut image, topic_id) = (Image::default(), Uuid([7; 16]));
        for broker_id in [1, 2] {
            let broker = RegisterBrokerRecord { broker_id, fenced: false, ..Default::default() };
            image.replay(&broker.into()).unwrap();
        }
        let topic = TopicRecord { name: "t".into(), topic_id, ..Default::default() };
        image.replay(&topic.into()).unwrap();
        let partition = PartitionRecord {
            partition_id: 0,
            topic_id,
            replicas: vec![1, 2],
            isr: isr.to_vec(),
            adding_replicas: adding.to_vec(),
            leader: 2,
            ..Default::default()
        };
        image.replay(&partition.into()).unwrap();
        let status = |id| BrokerStatus {
            id,
            was_queried: true,
            responded: true,
            directories: vec![LogDir { is_online: true, ..LogDir::default() }],
            ..BrokerStatus::default()
        };
        let (brokers, lagging_voters) = (vec![status(1), status(2)], Some(Vec::new()));
        let snapshot = Some(Snapshot { brokers, lagging_voters, ..Snapshot::default() });
        let mut case = Self { sample: sample(1, |_| {}), snapshot };
        case.quorum().image = Some(Arc::new(image));
        case
    }

    fn quorum(&mut self) -> &mut QuorumReport {
        Arc::make_mut(self.sample.node.quorum.as_mut().unwrap())
    }

    fn snapshot(&mut self) -> &mut Snapshot {
        self.snapshot.as_mut().unwrap()
    }

    fn leader(&mut self) -> &mut BrokerStatus {
        &mut self.snapshot().brokers[1]
    }

    fn set_min_isr(&mut self, resource_type: i8, name: &str) {
        let (resource_name, name, value) =
            (name.into(), "min.insync.replicas".into(), Some("2".into()));
        let record =
            ConfigRecord { resource_type, resource_name, name, value, ..Default::default() };
        Arc::make_mut(self.quorum().image.as_mut().unwrap()).replay(&record.into()).unwrap();
    }

    fn verdict(&self) -> String {
        let response = crate::cluster_health(self.snapshot.as_ref(), &self.sample);
        let value: Value = serde_json::from_slice(response.body()).unwrap();
        format!("{}: {}", value["health"].as_str().unwrap(), value["summary"].as_str().unwrap())
    }
}

#[test]
fn a_partition_below_its_minimum_is_an_outage_wherever_that_is_set() {
    let changes: [Change; 5] = [
        |it| it.set_min_isr(2, "t"),
        |it| it.set_min_isr(4, "2"),
        |it| it.set_min_isr(4, ""),
        |it| it.leader().min_isr = Some(2),
        |it| Arc::make_mut(&mut it.sample.identity).min_isr = 2,
    ];
    for (adding, before) in [(&[][..], "degraded: Under-replicated"), (&[1], "healthy: Healthy")] {
        for change in changes {
            let mut case = Case::new(&[2], adding);
            assert_eq!(case.verdict(), before);
            change(&mut case);
            assert_eq!(case.verdict(), "unavailable: Below min ISR");
            let topics = render_on(&case.sample, "topics", case.snapshot.as_ref().unwrap());
            assert_eq!(topics["items"][0]["under_min_isr_partitions"], 1);
        }
    }
}

#[test]
fn nodes_and_disks_count_and_missing_knowledge_is_not_health() {
    let cases: [(Change, &str); 12] = [
        (|_| {}, "healthy: Healthy"),
        (|it| it.snapshot = None, "unknown: Partly checked"),
        (|it| it.snapshot().lagging_voters = None, "unknown: Partly checked"),
        (|it| it.leader().directories.clear(), "unknown: Partly checked"),
        (|it| it.snapshot().lagging_voters = Some(vec![1]), "degraded: Controller down"),
        (|it| it.snapshot().clock_skews = [(2, -60_000)].into(), "degraded: Clocks disagree"),
        (|it| it.snapshot().brokers[0].responded = false, "degraded: 1 unreachable"),
        (|it| it.leader().responded = false, "unavailable: Offline partitions"),
        (|it| it.leader().directories[0].is_online = false, "degraded: Log directory offline"),
        (|it| it.leader().directories[0].is_full = true, "degraded: Log directory full"),
        (|it| it.quorum().raft = None, "unavailable: No quorum leader"),
        (
            |it| {
                let (id, log_end_offset, last_fetch_ms) = (NodeId(2), None, Some(-6_000));
                let voter = ReplicaProgress { id, is_voter: true, log_end_offset, last_fetch_ms };
                it.quorum().raft.as_mut().unwrap().progress.push(voter);
                it.snapshot = None;
            },
            "degraded: Controller down",
        ),
    ];
    for (index, (change, expected)) in cases.into_iter().enumerate() {
        let mut case = Case::new(&[1, 2], &[]);
        change(&mut case);
        assert_eq!(case.verdict(), expected, "case {index}");
    }
}

#[test]
fn a_topic_and_its_partitions_agree_with_the_verdict_before_a_dead_broker_is_fenced() {
    for (dead, condition, offline) in [(0, "under_replicated", 0), (1, "offline", 1)] {
        let mut case = Case::new(&[1, 2], &[]);
        case.snapshot().brokers[dead].responded = false;
        let page = render_on(&case.sample, "topic?id=t", case.snapshot.as_ref().unwrap());
        assert_eq!(page["partitions"]["items"][0]["condition"], condition);
        assert_eq!(page["topic"]["offline_partitions"], offline);
        assert_eq!(page["topic"]["under_replicated_partitions"], 1);
    }
}
