//! The periodic resolution of regular expressions.
//!
//! A change of topics or ACLs causes a resolution anyway. The interval therefore matters only if
//! the heartbeats come from a client with other permissions than before.

use protocol::create_acls_request::AclCreation;
use protocol::{ConsumerGroupHeartbeatRequest, CreateAclsRequest, ErrorCode};
use sim::scripted::Cluster;

use super::{GROUP, TOPIC, assert_after, single};

/// The only simulated client address from which the topic may be described.
const PERMITTED_HOST: &str = "10.1.0.2";

// Tests configs (broker): group.consumer.regex.refresh.interval.ms
#[test]
fn a_regular_expression_is_resolved_again_after_the_refresh_interval() {
    let cluster = &mut single(&[
        ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
        ("allow.everyone.if.no.acl.found", "true"),
        ("group.consumer.regex.refresh.interval.ms", "20000"),
    ]);
    restrict_topic(cluster);
    let mut heartbeat = ConsumerGroupHeartbeatRequest {
        group_id: GROUP.into(),
        member_id: "a".into(),
        rebalance_timeout_ms: 300_000,
        subscribed_topic_regex: Some(format!("{TOPIC}.*").into()),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    // The first heartbeat may start a resolution, and the second gets its result.
    let mut is_assigned = |cluster: &mut Cluster| {
        heartbeat.member_epoch = cluster.call(0, &heartbeat).member_epoch;
        cluster.run_ms(50);
        let response = cluster.call(0, &heartbeat);
        assert_eq!(response.error_code, ErrorCode::NONE);
        heartbeat.member_epoch = response.member_epoch;
        response.assignment.is_some_and(|it| !it.topic_partitions.is_empty())
    };
    assert!(!is_assigned(cluster), "this host may not describe the topic");
    cluster.world().set_client_ip(PERMITTED_HOST.parse().unwrap());
    assert_after(cluster, (20_000, 500), "the resolution", is_assigned);
}

fn restrict_topic(cluster: &mut Cluster) {
    let (topic, read, allow) = (2, 3, 3);
    let creations = vec![AclCreation {
        resource_type: topic,
        resource_name: TOPIC.into(),
        principal: "User:ANONYMOUS".into(),
        host: PERMITTED_HOST.into(),
        operation: read,
        permission_type: allow,
        ..Default::default()
    }];
    let response = cluster.call(0, &CreateAclsRequest { creations, ..Default::default() });
    assert_eq!(response.results[0].error_code, ErrorCode::NONE);
    cluster.run_ms(1_000);
}
