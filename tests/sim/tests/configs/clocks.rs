//! The configs that delete by age keep their meaning on a node with a wrong wall clock.

use base::{Offset, ProducerEpoch, ProducerId};
use protocol::clocks::ClockSkew;
use protocol::describe_producers_request::TopicRequest;
use protocol::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use protocol::{
    DescribeProducersRequest, DescribeQuorumRequest, ErrorCode, FindCoordinatorRequest,
    InitProducerIdRequest, ListGroupsRequest, ListTransactionsRequest, OffsetCommitRequest,
};
use records::{BatchBuilder, Compression, NewRecord};
use sim::node::{FIRST_DIRECTORY, NodeSpec, RealNode};
use sim::scripted::{Cluster, Configs, batches};

const EIGHT_DAYS_MS: i64 = 8 * 86_400_000;
const HOUR_MS: i64 = 3_600_000;
const PROBATION_MS: u64 = 600_000;
/// Enough for several checks of each kind.
const CHECKS_MS: u64 = 8_000;
const LIFETIME_MS: u64 = 60_000;
/// Everything expires after [`LIFETIME_MS`].
const CONFIGS: Configs<'static> = &[
    ("log.retention.ms", "60000"),
    ("log.cleaner.delete.retention.ms", "60000"),
    ("offsets.retention.minutes", "1"),
    ("producer.id.expiration.ms", "60000"),
    ("transactional.id.expiration.ms", "60000"),
    ("log.retention.check.interval.ms", "1000"),
    ("log.cleaner.backoff.ms", "1000"),
    ("offsets.retention.check.interval.ms", "1000"),
    ("producer.id.expiration.check.interval.ms", "1000"),
    ("transaction.remove.expired.transaction.cleanup.interval.ms", "1000"),
    ("remote.log.manager.task.interval.ms", "1000"),
    ("remote.log.storage.system.enable", "true"),
    ("rlmm.config.remote.log.metadata.topic.num.partitions", "1"),
    ("rlmm.config.remote.log.metadata.topic.replication.factor", "1"),
    ("rlmm.config.remote.log.metadata.topic.min.isr", "1"),
    ("offsets.topic.num.partitions", "1"),
    ("offsets.topic.replication.factor", "1"),
    ("transaction.state.log.min.isr", "1"),
    ("transaction.state.log.num.partitions", "1"),
    ("transaction.state.log.replication.factor", "1"),
    // A leader whose clock is behind would refuse the records.
    ("log.message.timestamp.after.max.ms", "9223372036854775807"),
    ("metadata.max.idle.interval.ms", "0"),
];
const APPEND_TIME: (&str, &str) = ("message.timestamp.type", "LogAppendTime");
const EVERYTHING: [&str; 7] =
    ["record", "local segment", "remote segment", "tombstone", "producer", "offset", "id"];
const NOTHING: [&str; 0] = [];

/// Controllers, of which node 0 is also the only broker.
struct Site {
    cluster: Cluster,
    /// That of node 0. Clients have the true time.
    skew_ms: i64,
}

impl Site {
    fn start(nodes: usize) -> Self {
        let specs = Vec::from_iter((0..nodes).map(|it| NodeSpec::new(it == 0, true)));
        let configs = || CONFIGS.iter().map(|(key, value)| (*key, (*value).to_owned()));
        let node = |index| RealNode::new(&specs, index, &[FIRST_DIRECTORY], configs());
        let mut cluster = Cluster::of((0..nodes).map(node));
        cluster.start_all(1);
        let rolls = ("segment.ms", "1");
        let compacted = [rolls, ("cleanup.policy", "compact"), ("min.cleanable.dirty.ratio", "0")];
        cluster.create_topic("plain", &[0], &[]);
        cluster.create_topic("tiered", &[0], &[rolls, ("remote.storage.enable", "true")]);
        cluster.create_topic("compacted", &[0], &compacted);
        for key_type in [0, 1] {
            let find = FindCoordinatorRequest { key: "id".into(), key_type, ..Default::default() };
            cluster.call_version(0, 3, &find);
        }
        cluster.run_ms(2_000);
        Self { cluster, skew_ms: 0 }
    }

    fn set_clock(&mut self, skew_ms: i64) {
        self.skew_ms = skew_ms;
        self.cluster.world().set_wall_clock(0, skew_ms);
    }

    fn write(&mut self, topic: &str, key: &str, value: Option<&[u8]>) {
        let mut builder = BatchBuilder::new(Offset(0), Compression::None);
        if topic == "plain" {
            builder = builder.producer(ProducerId(7), ProducerEpoch(0), 0);
        }
        let (timestamp, key) = (self.cluster.wall_ms(0) - self.skew_ms, Some(key.as_bytes()));
        builder.append(&NewRecord { timestamp, key, value, headers: &[] });
        assert_eq!(self.cluster.produce(topic, &builder.build()).error_code, ErrorCode::NONE);
        self.cluster.run_ms(5);
    }

    /// Creates [`EVERYTHING`].
    fn fill(&mut self) {
        for topic in ["plain", "tiered", "tiered", "compacted"] {
            self.write(topic, "deleted", None);
        }
        let (name, partitions) = ("plain".into(), vec![OffsetCommitRequestPartition::default()]);
        let topics = vec![OffsetCommitRequestTopic { name, partitions, ..Default::default() }];
        let commit = OffsetCommitRequest { group_id: "id".into(), topics, ..Default::default() };
        self.cluster.call_version(0, 9, &commit);
        let (transactional_id, transaction_timeout_ms) = (Some("id".into()), 1_000);
        let init = InitProducerIdRequest {
            transactional_id,
            transaction_timeout_ms,
            ..Default::default()
        };
        self.cluster.wait_until("the id exists", |it| {
            it.call_version(0, 4, &init).error_code == ErrorCode::NONE
        });
        assert_eq!(self.remaining(), EVERYTHING);
        assert_eq!(self.cluster.list_offset("tiered", -5), 0, "a segment is in the store");
    }

    /// The kinds of state that remain after the next checks and a compaction.
    fn remaining(&mut self) -> Vec<&'static str> {
        self.write("compacted", "other", Some(b"value"));
        let cluster = &mut self.cluster;
        cluster.run_ms(CHECKS_MS);
        let (name, partition_indexes) = ("plain".into(), vec![0]);
        let topics = vec![TopicRequest { name, partition_indexes, ..Default::default() }];
        let producers = cluster.call(0, &DescribeProducersRequest { topics, ..Default::default() });
        let exists = [
            cluster.list_offset("plain", -2) == 0,
            cluster.list_offset("tiered", -4) == 0,
            cluster.list_offset("tiered", -2) == 0,
            batches(&cluster.fetch("compacted", 0))[0].header().base_offset == Offset(0),
            !producers.topics[0].partitions[0].active_producers.is_empty(),
            !cluster.call(0, &ListGroupsRequest::default()).groups.is_empty(),
            !cluster.call(0, &ListTransactionsRequest::default()).transaction_states.is_empty(),
        ];
        EVERYTHING.into_iter().zip(exists).filter(|it| it.1).map(|it| it.0).collect()
    }

    /// The ids of the nodes whose clocks the active controller reports.
    fn reported(&mut self) -> Vec<i32> {
        let response = self.cluster.call(0, &DescribeQuorumRequest::default());
        ClockSkew::read_all(&response.unknown_tags).iter().map(|it| it.node).collect()
    }

    fn restart(&mut self, nodes: usize, skew_ms: i64) {
        (0..nodes).for_each(|node| self.cluster.stop(node));
        self.set_clock(skew_ms);
        self.cluster.start_all(1);
        self.cluster.run_ms(2_000);
    }
}

#[test]
fn a_node_whose_clock_is_ahead_expires_by_the_time_of_the_others() {
    for (nodes, restarted) in [(3, 0), (3, 1), (3, 3), (2, 0), (2, 1)] {
        let mut site = Site::start(nodes);
        site.fill();
        site.restart(restarted, EIGHT_DAYS_MS);
        assert_eq!(site.remaining(), EVERYTHING, "{restarted} of {nodes} restarted");
        site.cluster.run_ms(LIFETIME_MS);
        assert_eq!((site.remaining(), site.reported()), (vec![], vec![1]));
        site.set_clock(0);
        site.cluster.run_ms(2_000);
        assert_eq!(site.reported(), [0; 0]);
    }
}

#[test]
fn jumps_between_two_comparisons_delete_nothing() {
    for nodes in [1, 3] {
        let mut site = Site::start(nodes);
        site.fill();
        site.write("compacted", "other", Some(b"value"));
        // The period does not divide that of the checks, so that each kind meets a jump.
        for skew_ms in [EIGHT_DAYS_MS, 0].repeat(60) {
            site.set_clock(skew_ms);
            site.cluster.run_ms(70);
        }
        assert_eq!(site.remaining(), EVERYTHING, "{nodes} nodes");
    }
}

#[test]
fn what_an_outvoted_node_writes_while_it_is_behind_gets_its_whole_lifetime_and_no_more() {
    let mut site = Site::start(3);
    site.set_clock(-EIGHT_DAYS_MS);
    site.fill();
    // Without a restart, expiry would follow the correction only after ten minutes.
    site.restart(1, 0);
    // The kernel has backdated the file of the local segment, whose records are in the store.
    let expected = EVERYTHING.into_iter().filter(|it| *it != "local segment");
    assert_eq!(site.remaining(), Vec::from_iter(expected));
    site.cluster.run_ms(LIFETIME_MS);
    assert_eq!(site.remaining(), NOTHING);
}

/// Writes a record with the time of node 0. Returns how far ahead of that the broker has dated it.
fn write_at_own_time(cluster: &mut Cluster, topic: &str) -> i64 {
    let (timestamp, mut builder) =
        (cluster.wall_ms(0), BatchBuilder::new(Offset(0), Compression::None));
    builder.append(&NewRecord { timestamp, ..Default::default() });
    let response = cluster.produce(topic, &builder.build());
    assert_eq!(response.error_code, ErrorCode::NONE, "{topic}");
    response.log_append_time_ms - timestamp
}

#[test]
fn wrong_controllers_refuse_and_misdate_no_record() {
    let configs = [
        ("log.message.timestamp.before.max.ms", "3600000"),
        ("log.retention.ms", "3600000"),
        ("log.retention.check.interval.ms", "500"),
        ("log.initial.task.delay.ms", "0"),
    ];
    // Three controllers outvote one broker, and are tied with three.
    for (brokers, skew_hours) in [(1, -2), (3, -2), (3, 2), (1, 2)] {
        let (nodes, controllers) = (0..brokers + 3, brokers..brokers + 3);
        let specs =
            Vec::from_iter(nodes.clone().map(|it| NodeSpec::new(it < brokers, it >= brokers)));
        let configs = || configs.iter().map(|(key, value)| (*key, (*value).to_owned()));
        let mut cluster =
            Cluster::of(nodes.map(|it| RealNode::new(&specs, it, &[FIRST_DIRECTORY], configs())));
        for node in controllers.clone() {
            cluster.world().set_wall_clock(node, skew_hours * HOUR_MS);
            cluster.start(node);
        }
        cluster.run_ms(5_000);
        cluster.start_all(brokers);
        cluster.create_topic("plain", &[0], &[]);
        cluster.create_topic("dated", &[0], &[APPEND_TIME]);
        cluster.run_ms(3_000);
        write_at_own_time(&mut cluster, "plain");
        let error_ms = write_at_own_time(&mut cluster, "dated");
        assert!(error_ms.abs() < 1_000, "{brokers} brokers, {skew_hours} h: {error_ms} ms");
        controllers.for_each(|node| cluster.world().set_wall_clock(node, 0));
        cluster.stop(0);
        cluster.start_all(brokers);
        cluster.run_ms(3_000);
        assert_eq!(["plain", "dated"].map(|it| cluster.list_offset(it, -2)), [0, 0]);
    }
}

#[test]
fn a_machine_that_resumes_takes_the_records_of_its_producer_at_once() {
    let mut cluster = Cluster::single(&[]);
    cluster.create_topic("plain", &[0], &[]);
    cluster.create_topic("dated", &[0], &[APPEND_TIME]);
    cluster.world().set_wall_clock(0, 8 * HOUR_MS);
    write_at_own_time(&mut cluster, "plain");
    cluster.run_ms(2_000);
    cluster.world().set_wall_clock(0, 16 * HOUR_MS);
    assert!(write_at_own_time(&mut cluster, "dated") >= 0);
}

#[test]
fn expiry_resumes_by_the_other_clock_if_one_stays_wrong() {
    // After a restart of both nodes, neither clock has a majority.
    for restarted in [0, 2] {
        let mut site = Site::start(2);
        site.fill();
        site.cluster.create_topic("week", &[0], &[("retention.ms", "604800000")]);
        site.write("week", "fresh", None);
        site.restart(restarted, EIGHT_DAYS_MS);
        assert_eq!(site.remaining(), EVERYTHING);
        site.cluster.run_ms(PROBATION_MS);
        assert_eq!((site.remaining(), site.reported()), (vec![], vec![1]));
        assert_eq!(site.cluster.list_offset("week", -2), 0);
    }
}

#[test]
fn expiry_continues_when_all_clocks_are_set_and_follows_them_later() {
    for nodes in [1, 2] {
        let mut site = Site::start(nodes);
        site.fill();
        site.cluster.create_topic("week", &[0], &[("retention.ms", "604800000")]);
        site.write("week", "fresh", None);
        (0..nodes).for_each(|node| site.cluster.world().set_wall_clock(node, EIGHT_DAYS_MS));
        site.cluster.run_ms(2_000);
        assert_eq!((site.remaining(), site.reported()), (EVERYTHING.into(), vec![]));
        site.cluster.run_ms(LIFETIME_MS);
        assert_eq!((site.remaining(), site.cluster.list_offset("week", -2)), (vec![], 0));
        site.cluster.run_ms(PROBATION_MS - LIFETIME_MS);
        assert_eq!(site.cluster.list_offset("week", -2), 1);
    }
}

#[test]
fn a_wrong_active_controller_misleads_no_broker() {
    for restarts in [false, true] {
        let mut site = Site { cluster: Cluster::with_brokers(2, CONFIGS), skew_ms: 0 };
        site.cluster.create_topic("plain", &[0, 1], &[]);
        site.write("plain", "fresh", None);
        site.cluster.world().set_wall_clock(2, EIGHT_DAYS_MS);
        if restarts {
            site.cluster.kill(2);
            site.cluster.start(2);
        }
        site.cluster.run_ms(CHECKS_MS);
        assert_eq!((site.cluster.list_offset("plain", -2), site.reported()), (0, vec![3]));
        site.cluster.run_ms(LIFETIME_MS);
        assert_eq!(site.cluster.list_offset("plain", -2), 1);
    }
}

#[test]
fn the_clock_of_a_stopped_broker_delays_expiry_until_it_is_unregistered() {
    let specs = [NodeSpec::new(true, true), NodeSpec::new(true, false)];
    let configs = || CONFIGS.iter().map(|(key, value)| (*key, (*value).to_owned()));
    let node = |index| RealNode::new(&specs, index, &[FIRST_DIRECTORY], configs());
    let mut cluster = Cluster::of((0..2).map(node));
    cluster.world().set_wall_clock(1, -EIGHT_DAYS_MS);
    cluster.start_all(2);
    cluster.create_topic("plain", &[0], &[]);
    cluster.write("plain", ("old", None));
    cluster.stop(1);
    cluster.run_ms(PROBATION_MS + LIFETIME_MS);
    assert_eq!(cluster.list_offset("plain", -2), 0);
    cluster.call(0, &protocol::UnregisterBrokerRequest { broker_id: 2, ..Default::default() });
    cluster.run_ms(PROBATION_MS);
    cluster.wait_until("the record expires", |it| it.list_offset("plain", -2) == 1);
}
