//! `corelane cluster`.

use blackbox::CLUSTER_ID;

use super::fixture::Fixture;

pub(super) fn status_and_configs(it: &Fixture) {
    assert_eq!(
        it.rows("cluster status", "", "{health} {cluster_id}"),
        [format!("healthy {CLUSTER_ID}")]
    );
    it.compare("cluster status", "", "cluster cluster-id", "Cluster ID: {cluster_id}");
    it.compare("cluster status", "brokers", "broker-api-versions ", "{address} (id: {broker} *");
    let leader = it.client.describe_quorum().leader_id;
    let roles = [1, 2, 3].map(|id| if id == leader { "leader" } else { "follower" });
    assert_eq!(it.rows("cluster quorum", "replicas", "{role}"), roles);
    let tool = "metadata-quorum describe --replication";
    it.compare("cluster quorum", "replicas", tool, "{node} {directory_id} * {role}");
    it.compare("cluster quorum", "", "metadata-quorum describe --status", "LeaderEpoch: {epoch}");

    let show = |id: i32| format!("cluster config message.max.bytes --broker {id}");
    let values = || [1, 2].map(|id| it.rows(&show(id), "configs", "{source} {value}").concat());
    it.ok("cluster config --set message.max.bytes=2000000");
    it.ok("cluster config --set message.max.bytes=3000000 --broker 2");
    it.ok("cluster config --set message.max.bytes=1 --dry-run");
    assert_eq!(values(), ["cluster 2000000", "broker 3000000"]);
    it.compare(&show(2), "configs", "configs --describe --broker 2", "{config}={value} *");
    it.ok("cluster config --delete message.max.bytes --broker 2");
    assert_eq!(values(), ["cluster 2000000"; 2]);
    assert!(!it.ok("cluster config --all").says("message.max.bytes").stdout.contains("s3cret"));
    it.ok("cluster config -g queue --set share.auto.offset.reset=earliest");
    it.ok("cluster config -g queue").says("earliest");
    it.fails("cluster config --set retention.ms=5 --yes", "did you mean log.retention.ms?");
    it.ok("cluster config --set plugin.size=5 --force");
    it.ok("cluster config --delete plugin.size").says("altered");
    it.ok("cluster config --delete message.max.bytes --broker 2").says("Nothing to change");
    it.fails("cluster config corelane.balancer.max.moves", "its default applies");
    it.ok("cluster config --set corelane.balancer.max.moves=5 --dry-run");
    it.fails("cluster config --set corelane.balancer.enabled=true", "have no config");
    it.fails("cluster config no.such.key", "does not exist");
    it.fails("cluster config --broker 9", "broker 9 does not exist");
}

pub(super) fn reassign_and_elect(it: &Fixture) {
    it.client.create_assigned_topic("moved", &[&[1, 2]], &[]);
    it.client.produce("moved", 0, &["kept"]);
    let state = || it.rows("topic describe moved", "partitions", "{leader} {replicas}").concat();
    let start = "cluster reassign start -t moved";
    it.fails(&format!("{start} --drain 1"), "pass --yes");
    it.fails(&format!("{start} --drain 1,2 --yes"), "cannot place 2 replicas on 1 broker");
    it.fails(&format!("{start} --replicas 1,9 --yes"), "INVALID_REPLICA_ASSIGNMENT");
    let plan =
        it.files.write("plan.json", &it.ok(&format!("{start} --drain 1 --dry-run --json")).stdout);
    assert_eq!(state(), "1 1,2");
    it.ok(&format!("cluster reassign start --file {plan} --wait --yes")).says("completed");
    assert_eq!(state(), "3 3,2");
    let verify = format!("reassign-partitions --verify --reassignment-json-file {plan}");
    if let Some(theirs) = it.kafka_tool(&verify, "") {
        theirs.says("moved-0 is completed");
    }
    it.ok(&format!("{start} --replicas 2,3 --wait --yes"));
    it.ok("cluster elect --dry-run").says("moved");
    assert_eq!(state(), "3 2,3");
    it.ok("cluster elect -t moved").says("elected");
    assert_eq!(state(), "2 2,3");
    let template = "* Leader: {leader} Replicas: {replicas} *";
    it.compare("topic describe moved", "partitions", "topics --describe --topic moved", template);
    it.ok("consume moved -e").prints("kept");

    it.client.create_assigned_topic("skewed", &[&[1], &[1], &[1]], &[]);
    it.ok("cluster reassign start -t skewed --balance --wait --yes");
    let mut replicas = it.rows("topic describe skewed", "partitions", "{replicas}");
    replicas.sort();
    assert_eq!(replicas, ["1", "2", "3"]);

    // The throttle keeps the new replica from catching up.
    it.run("produce moved", &format!("{}\n", "x".repeat(500_000)).repeat(8)).ok();
    it.ok("topic alter moved --set follower.replication.throttled.replicas=0:1");
    it.ok("cluster config --broker 1 --set follower.replication.throttled.rate=1");
    it.ok(&format!("{start} --replication-factor 3 --yes"));
    let list = "cluster reassign list";
    assert_eq!(it.rows(list, "partitions", "{topic} {adding}"), ["moved 1"]);
    let template = "{topic}-{partition}: replicas: {replicas}. adding: {adding}.";
    it.compare(list, "partitions", "reassign-partitions --list", template);
    assert_eq!(it.rows("cluster status", "", "{health} {reassigning}"), ["healthy 1"]);
    it.fails("cluster reassign cancel", "pass --yes");
    it.ok("cluster reassign cancel --yes");
    it.client.await_partitions("moved", |partition| partition.replicas == [2, 3]);
}

/// These nodes have no admin listener.
pub(super) fn clients(it: &Fixture) {
    if it.is_kafka {
        it.await_rows("cluster clients", "missing", "{missing_broker}", &["1", "2", "3"]);
        return;
    }
    let line = "cluster clients --by host --window all";
    it.await_rows(line, "clients", "{host} {brokers}", &["127.0.0.1 1,2,3"]);
    assert_eq!(it.rows(&format!("{line} --broker 2"), "clients", "{brokers}"), ["2"]);
    it.fails("cluster clients --broker 9", "not registered");
}
