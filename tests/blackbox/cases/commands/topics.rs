//! `corelane topic`.

use super::fixture::Fixture;

pub(super) fn lifecycle(it: &Fixture) {
    it.ok("topic create planned --dry-run").says("dry-run");
    it.ok("topic create orders -p 2 -c retention.ms=86400000 -c segment.ms=600000");
    it.ok("topic list").prints(
        "TOPIC   PARTITIONS  REPLICATION-FACTOR  UNDER-REPLICATED  OFFLINE\n\
         orders  2           3                   0                 0",
    );
    it.fails("topic create orders", "TOPIC_ALREADY_EXISTS");
    it.ok("topic create orders --if-not-exists").says("exists");
    it.fails("topic create wide -r 4", "INVALID_REPLICATION_FACTOR");
    it.fails("topic describe missing", "topic \"missing\" does not exist");

    it.ok("topic alter orders -p 3 --set retention.ms=-1 --delete segment.ms");
    it.ok("topic alter orders -p 4 --set retention.ms=1 --dry-run");
    it.fails("topic alter orders -p 1 --set retention.ms=1", "INVALID_PARTITIONS");
    it.fails("topic alter orders --set retention.ms=soon", "INVALID_CONFIG");
    for change in [
        "topic alter orders -p 4 --set retention.ms=1",
        "topic alter orders --delete retention.ms",
        "topic alter orders --set retention.bytes=1000",
        "topic alter orders --set cleanup.policy=compact,delete",
        "topic alter orders --set unclean.leader.election.enable=true",
        "cluster config --set log.retention.ms=1",
    ] {
        it.fails(change, "pass --yes to risk losing records");
    }
    let describe = "topic describe orders";
    let mut configs = it.rows(describe, "configs", "{source} {config}={value}");
    configs.retain(|config| config.starts_with("topic"));
    assert_eq!(configs, ["topic retention.ms=-1"]);

    it.client.produce("orders", 1, &["a", "b", "c"]);
    it.fails("topic trim orders --all", "pass --yes to delete up to 3 records");
    it.fails("topic trim orders -p 1 --before-offset 4 --yes", "orders-1 ends at offset 3");
    it.fails("topic trim orders --before-time 2999-01-01 --yes", "in the future");
    it.ok("topic trim orders --all --dry-run --yes");
    it.ok("topic trim orders -p 1 --before-offset 2 --yes");
    assert_eq!(it.client.read_values("orders", 1), ["c"]);
    assert_eq!(
        it.rows(describe, "partitions", "{start_offset}-{end_offset}"),
        ["0-0", "2-3", "0-0"]
    );
    assert_eq!(it.rows(describe, "", "{size_bytes}"), ["85"]);
    compare_description(it);
    it.ok("topic alter orders --set cleanup.policy=compact --yes");
    it.fails("topic trim orders --all --dry-run", "cleanup.policy lacks delete");

    it.fails("topic delete orders", "pass --yes");
    it.fails("topic delete orders missing --yes", "does not exist");
    it.ok("topic delete orders --dry-run");
    it.on_terminal("\"$CORELANE\" topic delete orders", "\n").fails().says("nothing was changed");
    it.on_terminal("\"$CORELANE\" topic delete orders", "y\n").ok().says("deleted");
    it.ok("topic list --json").prints(r#"{"topics":[]}"#);
    it.ok("topic delete orders --if-exists");
    if let Some(listed) = it.kafka_tool("topics --list", "") {
        listed.prints("");
    }
}

fn compare_description(it: &Fixture) {
    let summary = "Topic: {topic} TopicId: {id} PartitionCount: {partitions} \
                   ReplicationFactor: {replication_factor} *";
    it.compare("topic list", "topics", "topics --describe", summary);
    let replicas = "* Partition: {partition} Leader: {leader} Replicas: {replicas} Isr: {isr} *";
    for (table, tool, template) in [
        ("partitions", "topics --describe", replicas),
        ("partitions", "get-offsets --time -2", "orders:{partition}:{start_offset}"),
        ("partitions", "get-offsets --time -1", "orders:{partition}:{end_offset}"),
        ("partitions", "log-dirs --describe", r#"*"orders-{partition}","size":{size_bytes},*"#),
        ("configs", "configs --describe --all --topic orders", "{config}={value} sensitive=*"),
    ] {
        it.compare("topic describe orders --all", table, tool, template);
    }
}
