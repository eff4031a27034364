use std::sync::Arc;

use base::Random;
use metadata::ResourceType::{Broker, Topic};
use metadata::{Image, ResourceType};
use protocol::alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};
use protocol::create_partitions_request::CreatePartitionsTopic;
use protocol::create_topics_request::CreatableTopic;
use protocol::delete_topics_request::DeleteTopicState;
use protocol::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use protocol::{
    AlterConfigsRequest, AlterPartitionReassignmentsRequest, CreatePartitionsRequest,
    CreateTopicsRequest, DeleteTopicsRequest, ErrorCode, IncrementalAlterConfigsRequest,
    alter_configs_request,
};

use crate::tests::harness::{after, image_with_brokers, params};
use crate::tests::{assigned, topic, with_config};
use crate::{MutationQuota, Proposal, Route};

const OK: ErrorCode = ErrorCode::NONE;
const REFUSED: ErrorCode = ErrorCode::POLICY_VIOLATION;
const POLICY: &str = "corelane.topic.policy.p";

struct Cluster(Image);

impl Cluster {
    /// Topic `t` has one partition on `replicas`, and is older than the policy.
    fn new(replicas: &[i32], policy: &str) -> Self {
        let mut it = Self(image_with_brokers(&[1, 2, 3, 4, 5].map(|id| (id, None, false))));
        assert_eq!(it.create(assigned("t", &[(0, replicas)]), false), OK);
        assert_eq!(it.alter(&[(Broker, "", POLICY, Some(policy))]), [OK]);
        it
    }

    fn apply<R>(&mut self, proposal: Proposal<R>) -> R {
        self.0 = after(&self.0, &proposal.records);
        proposal.response
    }

    fn create(&mut self, topic: CreatableTopic, validate_only: bool) -> ErrorCode {
        let request =
            CreateTopicsRequest { topics: vec![topic], validate_only, ..Default::default() };
        let random = &mut Random::new(self.0.topics().len() as u64);
        let quota = &mut MutationQuota::default();
        let proposal = crate::create_topics(&params(), &self.0, random, quota, &request);
        self.apply(proposal).topics[0].error_code
    }

    fn alter(&mut self, changes: &[(ResourceType, &str, &str, Option<&str>)]) -> Vec<ErrorCode> {
        let resources = changes.iter().map(|&(kind, name, key, value)| AlterConfigsResource {
            resource_type: kind.code(),
            resource_name: name.into(),
            configs: vec![AlterableConfig {
                name: key.into(),
                config_operation: value.is_none().into(),
                value: value.map(Into::into),
                ..Default::default()
            }],
            ..Default::default()
        });
        let request =
            IncrementalAlterConfigsRequest { resources: resources.collect(), ..Default::default() };
        let levels = &mut Arc::default();
        let proposal =
            crate::incremental_alter_configs(&params(), &self.0, levels, Route::Direct, &request);
        self.apply(proposal).responses.iter().map(|it| it.error_code).collect()
    }

    fn grow(&mut self, count: i32) -> ErrorCode {
        let (name, assignments) = ("t".into(), None);
        let topics = vec![CreatePartitionsTopic { name, count, assignments, ..Default::default() }];
        let request = CreatePartitionsRequest { topics, ..Default::default() };
        let quota = &mut MutationQuota::default();
        let proposal = crate::create_partitions(&self.0, &mut Random::new(1), quota, &request);
        self.apply(proposal).results[0].error_code
    }

    fn reassign(&mut self, replicas: Option<&[i32]>) -> ErrorCode {
        self.reassign_all(&[replicas], 9)[0]
    }

    fn reassign_all(&mut self, targets: &[Option<&[i32]>], slice: usize) -> Vec<ErrorCode> {
        let partitions =
            Vec::from_iter(targets.iter().map(|it| ReassignablePartition {
                replicas: it.map(Vec::from),
                ..Default::default()
            }));
        let topics = vec![ReassignableTopic { name: "t".into(), partitions, ..Default::default() }];
        let request = AlterPartitionReassignmentsRequest { topics, ..Default::default() };
        let mut proposal = Proposal::no_records(Default::default());
        let params = params();
        while !crate::alter_partition_reassignments(
            &params,
            &self.0,
            &request,
            &mut proposal,
            slice,
        ) {}
        self.apply(proposal).responses[0].partitions.iter().map(|it| it.error_code).collect()
    }
}

fn replace_configs(
    image: &Image,
    request: &protocol::AlterConfigsRequest,
) -> crate::Proposal<protocol::AlterConfigsResponse> {
    let mut changes = crate::ConfigChanges::new(&params(), image, Route::Direct, usize::MAX);
    changes.replace(&params(), image, request).expect("a step has no limit")
}

#[test]
fn a_new_topic_is_checked_with_its_defaults_and_assignments() {
    let mut it = Cluster::new(&[1], "topics=p*; partitions<=2; min.insync.replicas>=2");
    let safe = |topic| with_config(topic, "min.insync.replicas", Some(" 2"));
    for (topic, expected) in [
        (safe(topic("p1", 2, 2)), OK),
        (topic("other", 3, 1), OK),
        (topic("p", 2, 2), REFUSED),
        (safe(topic("p", 3, 2)), REFUSED),
        (safe(topic("p", -1, -1)), REFUSED),
        (safe(assigned("p", &[(0, &[1])])), REFUSED),
        (safe(assigned("p", &[(0, &[1, 2]), (1, &[1, 2]), (2, &[1, 2])])), REFUSED),
        (topic("p1", 3, 1), ErrorCode::TOPIC_ALREADY_EXISTS),
    ] {
        let codes = [true, false].map(|validate_only| it.create(topic.clone(), validate_only));
        assert_eq!(codes, [expected; 2], "{topic:?}");
    }
    assert_eq!(it.alter(&[(Broker, "", "min.insync.replicas", Some("2"))]), [OK]);
    assert_eq!(it.create(topic("p", 2, 2), false), OK);
}

#[test]
fn internal_topics_are_always_created_and_can_be_protected() {
    let mut it = Cluster::new(&[1], "topics=*; replicas>=3; deny=create,delete");
    assert_eq!(it.create(topic("__other", 1, 3), false), REFUSED);
    for name in [
        "__consumer_offsets",
        "__transaction_state",
        "__share_group_state",
        "__remote_log_metadata",
    ] {
        assert_eq!(it.create(topic(name, 1, 1), false), OK);
        let topics = vec![
            DeleteTopicState { name: Some(name.into()), ..Default::default() },
            DeleteTopicState { topic_id: it.0.topic_id("t").unwrap(), ..Default::default() },
        ];
        let request = DeleteTopicsRequest { topics, ..Default::default() };
        let Proposal { records, response } =
            crate::delete_topics(&params(), &it.0, &mut MutationQuota::default(), &request, 6);
        assert_eq!(Vec::from_iter(response.responses.iter().map(|it| it.error_code)), [REFUSED; 2]);
        assert_eq!(records, []);
    }
}

#[test]
fn a_topic_that_breaks_a_policy_can_be_moved_and_repaired() {
    let cluster = || Cluster::new(&[1, 2], "topics=t; replicas=4; partitions=3; retention.ms<=9");
    for (target, expected) in
        [(&[3, 4][..], OK), (&[1, 2, 3], OK), (&[1], REFUSED), (&[1, 2, 3, 4, 5], REFUSED)]
    {
        assert_eq!(cluster().reassign(Some(target)), expected, "{target:?}");
    }
    for undo in [None, Some(&[1, 2][..])] {
        let mut it = cluster();
        assert_eq!([it.reassign(Some(&[1, 2, 3, 4])), it.reassign(undo)], [OK; 2]);
    }
    let mut it = cluster();
    assert_eq!([it.grow(4), it.grow(2)], [REFUSED, OK]);
    assert_eq!(it.alter(&[(Topic, "t", "leader.replication.throttled.replicas", Some("*"))]), [OK]);
    // The new partition would keep the five replicas that the first has while it moves.
    assert_eq!([it.reassign(Some(&[2, 3, 4, 5])), it.grow(3)], [OK, REFUSED]);
}

#[test]
fn inherited_configs_are_bounded_too() {
    let mut it = Cluster::new(&[1], "topics=t; retention.ms>=100");
    let own = |value| (Topic, "t", "retention.ms", value);
    let default = |broker, value| (Broker, broker, "log.retention.ms", value);
    for (change, expected) in [
        (own(Some("99")), REFUSED),
        (default("", Some("99")), REFUSED),
        (default("2", Some("99")), REFUSED),
        (own(Some("100")), OK),
        (default("2", Some("99")), OK),
        (own(None), REFUSED),
        (default("2", None), OK),
        ((Broker, "2", POLICY, Some("topics=t; deny=trim")), ErrorCode::INVALID_REQUEST),
        ((Broker, "", POLICY, Some("topics=t")), ErrorCode::INVALID_REQUEST),
    ] {
        assert_eq!(it.alter(&[change]), [expected], "{change:?}");
    }
    assert_eq!(Cluster(it.0.clone()).alter(&[own(None), default("", Some("99"))]), [OK, REFUSED]);
    assert_eq!(it.alter(&[default("", Some("99")), own(None)]), [OK, REFUSED]);

    let resources = vec![alter_configs_request::AlterConfigsResource {
        resource_type: Topic.code(),
        resource_name: "t".into(),
        ..Default::default()
    }];
    let request = AlterConfigsRequest { resources, ..Default::default() };
    let emptied = replace_configs(&it.0, &request);
    assert_eq!((emptied.response.responses[0].error_code, emptied.records), (REFUSED, Vec::new()));
    assert_eq!(it.alter(&[(Broker, "", POLICY, None), own(None)]), [OK; 2]);
}

#[test]
fn reassignments_do_not_combine_to_break_a_bound() {
    let mut it = Cluster::new(&[1, 2], "topics=t; replicas=2");
    assert_eq!([it.reassign(Some(&[1, 3])), it.reassign(Some(&[1, 4]))], [OK, REFUSED]);
    assert_eq!([it.reassign(None), it.reassign(Some(&[1, 4]))], [OK; 2]);
    for slice in [1, 9] {
        let mut it = Cluster::new(&[1, 2], "topics=t; replicas>=2");
        // Together they would leave only broker 3.
        let codes = it.reassign_all(&[Some(&[3, 4]), Some(&[1, 2, 3])], slice);
        assert_eq!(codes, [OK, ErrorCode::INVALID_REQUEST]);
        assert_eq!(it.reassign(Some(&[3, 5])), OK);
    }
}

#[test]
fn no_config_change_trims_a_protected_topic() {
    let mut it = Cluster::new(&[1], "topics=*; except=a; deny=trim");
    assert_eq!(it.create(topic("a", 1, 1), false), OK);
    assert_eq!(
        it.create(with_config(topic("b", 1, 1), "cleanup.policy", Some("compact")), false),
        OK
    );
    let resource_type = Broker.code();
    let resources = vec![alter_configs_request::AlterConfigsResource {
        resource_type,
        configs: vec![alter_configs_request::AlterableConfig {
            name: "min.insync.replicas".into(),
            value: Some("1".into()),
            ..Default::default()
        }],
        ..Default::default()
    }];
    let omits_policy = AlterConfigsRequest { resources, ..Default::default() };
    let proposal = replace_configs(&it.0, &omits_policy);
    assert_eq!(it.apply(proposal).responses[0].error_code, OK);
    for (change, expected) in [
        ((Topic, "t", "retention.ms", Some("1")), REFUSED),
        ((Topic, "b", "cleanup.policy", None), REFUSED),
        ((Broker, "", "log.retention.ms", Some("1")), REFUSED),
        ((Topic, "t", "retention.ms", Some("-1")), OK),
        ((Broker, "", "log.retention.ms", Some("1")), OK),
    ] {
        assert_eq!(it.alter(&[change]), [expected], "{change:?}");
    }
}

#[test]
fn a_topic_inherits_from_the_files_of_the_brokers_and_not_of_the_controller() {
    let mut it = Cluster::new(&[1], "topics=t; deny=trim");
    let mut file = params().config.settings().originals().clone();
    file.extend(
        [("log.retention.hours", "-1"), ("log.cleanup.policy", "compact,delete")]
            .map(|(name, value)| (name.to_owned(), value.to_owned())),
    );
    let mut broker = config::BrokerConfig::from_pairs(file).unwrap();
    broker.node_id = base::NodeId(2);
    let plain = protocol::BrokerHeartbeatRequest { broker_id: 2, ..Default::default() };
    let heartbeat = |it: &mut Cluster| {
        let mut request = protocol::BrokerHeartbeatRequest { broker_epoch: 7, ..plain.clone() };
        crate::report_static_defaults(&broker, &it.0, &mut request);
        it.0 = after(&it.0, &crate::static_defaults::on_heartbeat(&it.0, &request));
        let stored = crate::stored_lists::read(&it.0, "__corelane_defaults_2");
        (!request.unknown_tags.0.is_empty(), stored.to_owned())
    };
    let eight_days = [(Topic, "t", "retention.ms", Some("691200000"))];
    assert_eq!(Cluster(it.0.clone()).alter(&eight_days), [OK]);
    let stored = "7,log.cleanup.policy=compact%2Cdelete,log.retention.hours=-1".to_owned();
    assert_eq!([heartbeat(&mut it), heartbeat(&mut it)], [(true, stored.clone()), (false, stored)]);
    assert_eq!(it.alter(&eight_days), [REFUSED]);
    assert_eq!(it.alter(&[(Broker, "", "log.retention.ms", Some("691200000"))]), [REFUSED]);
    let with_kafka = after(&it.0, &crate::static_defaults::on_heartbeat(&it.0, &plain));
    assert_eq!(Cluster(with_kafka).alter(&eight_days), [OK]);
    assert_eq!(it.alter(&[(Broker, "", POLICY, None)]), [OK]);
    assert_eq!(heartbeat(&mut it), (false, String::new()));
}
