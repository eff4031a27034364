//! The audit log has a line for every API whose entry in the table promises one, and for refusals.

use std::process::Command;

use admin_client::requests;
use blackbox::connection::open_as;
use blackbox::responses::await_ok;
use blackbox::{Broker, Running, Target, corelane, target};
use broker_shard::handlers::audit::Audit;
use protocol::leave_group_request::MemberIdentity;
use protocol::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
use protocol::{
    AlterReplicaLogDirsRequest, AlterShareGroupOffsetsRequest, DeleteShareGroupOffsetsRequest,
    FindCoordinatorRequest, InitProducerIdRequest, LeaveGroupRequest, WriteTxnMarkersRequest,
};

/// Builds a message from some of its fields.
macro_rules! message {
    ($kind:path: $($field:ident = $value:expr),*) => {{
        use $kind as Message;
        Message { $($field: $value,)* ..Default::default() }
    }};
}

#[test]
fn every_change_and_refusal_is_logged_even_at_the_root_level_warn() {
    if target() == Target::Kafka {
        return;
    }
    let mut broker = Broker::prepare(&[("transaction.state.log.num.partitions", "1")]);
    broker.set_env("CORELANE_LOG", "warn");
    broker.format(&format!("--cluster-id {}", blackbox::CLUSTER_ID)).ok();
    broker.start_and_wait();
    let run = |line: &str| {
        let mut command = Command::new(corelane());
        command.args(line.split(' ')).args(["-b", &broker.address()]);
        Running::start_with_input(&mut command, "record").finish()
    };
    broker.client().create_topic_with_values("t", &["a"]);
    broker.client().commit_offset("g", "t", 0, 1);
    broker.client().commit_offset("h", "t", 0, 1);
    send_changes(&broker);
    for line in [
        "topic create __remote_log_metadata",
        "produce __remote_log_metadata",
        "topic trim t --all --yes",
        "group delete-offsets g --topic t --yes",
        "group delete h --yes",
        "cluster config --set corelane.topic.policy.p=topics=t;deny=delete,trim",
    ] {
        run(line).ok();
    }
    for api in broker_apis::APIS.handled.iter().filter(|it| it.audit == Audit::Logged) {
        broker.await_log(&format!("api={} changes=", api.descriptor.key));
    }
    broker.await_log(r#"["remove member i from group g"]"#);
    broker.await_log(r#"["remove member any-1 from group g"] client_id="any""#);
    broker.await_log("suppressing such audit lines");
    let log = broker.log_text();
    assert!(
        !log.lines().any(|it| it.contains("member i from") && it.contains("possible")),
        "{log}"
    );

    let list = broker.path("trim.json");
    std::fs::write(&list, r#"{"partitions":[{"topic":"t","partition":0,"offset":1}]}"#).unwrap();
    broker.tool(&format!("delete-records --offset-json-file {}", list.display()));
    broker.tool("topics --delete --topic t").fails();
    run("topic alter t --set retention.ms=1 --yes").fails();
    for api in ["DeleteRecords", "DeleteTopics", "IncrementalAlterConfigs"] {
        let who = r#"change refused principal="User:ANONYMOUS" host=127.0.0.1"#;
        broker.await_log(&format!(r#"{who} api={api} reason="Topic policy 'p' denies"#));
    }
}

/// The changes that no command makes. Each is logged whether or not it succeeds.
fn send_changes(broker: &Broker) {
    use protocol::alter_replica_log_dirs_request::{AlterReplicaLogDir, AlterReplicaLogDirTopic};
    use protocol::alter_share_group_offsets_request::AlterShareGroupOffsetsRequestTopic;
    use protocol::delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic;

    let connection = &mut open_as(broker.port(), "any").expect("a connection");
    // A crowd of closing consumers must not suppress the other lines.
    let departure = message!(LeaveGroupRequest: group_id = "g".into(), member_id = "any-1".into());
    (0..150).for_each(|_| drop(connection.call_at(0, &departure)));
    await_ok(connection, 8, &requests::offset_commit("g", "t", 0, 0));
    broker.await_log(r#"["reset offsets of group g in t"] client_id="any""#);
    let members = vec![message!(MemberIdentity: group_instance_id = Some("i".into()))];
    let leave = message!(LeaveGroupRequest: group_id = "g".into(), members = members);
    connection.call_at(5, &leave).expect("a response");

    let topics = vec![message!(AlterShareGroupOffsetsRequestTopic: topic_name = "t".into())];
    let reset = message!(AlterShareGroupOffsetsRequest: group_id = "s".into(), topics = topics);
    connection.call_at(0, &reset).expect("a response");
    let topics = vec![message!(DeleteShareGroupOffsetsRequestTopic: topic_name = "t".into())];
    let delete = message!(DeleteShareGroupOffsetsRequest: group_id = "s".into(), topics = topics);
    connection.call_at(0, &delete).expect("a response");

    let topics = vec![message!(AlterReplicaLogDirTopic: name = "t".into(), partitions = vec![0])];
    let path = broker.data().display().to_string().into();
    let dirs = vec![message!(AlterReplicaLogDir: path = path, topics = topics)];
    connection.call_at(2, &message!(AlterReplicaLogDirsRequest: dirs = dirs)).expect("a response");

    let topic = message!(WritableTxnMarkerTopic: name = "t".into(), partition_indexes = vec![0]);
    let markers = vec![message!(WritableTxnMarker: producer_id = 7, topics = vec![topic])];
    connection
        .call_at(1, &message!(WriteTxnMarkersRequest: markers = markers))
        .expect("a response");
    let find = message!(FindCoordinatorRequest: key = "x".into(), key_type = 1);
    connection.call_at(3, &find).expect("a response");
    let id = Some("x".into());
    let init =
        message!(InitProducerIdRequest: transactional_id = id, transaction_timeout_ms = 9_000);
    (0..2).for_each(|_| drop(await_ok(connection, 4, &init)));
}
