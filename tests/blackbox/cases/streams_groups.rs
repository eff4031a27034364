//! Streams groups (KIP-1071). `transactions::cluster` runs Kafka Streams itself.

use blackbox::Broker;

use crate::consumer_groups::run_script_of;

/// The settings that make the responses to a script reproducible.
pub(crate) const SETTINGS: [(&str, &str); 5] = [
    ("group.streams.assignment.interval.ms", "0"),
    ("group.streams.initial.rebalance.delay.ms", "0"),
    ("group.streams.max.size", "3"),
    ("group.streams.session.timeout.ms", "600000"),
    ("group.streams.max.session.timeout.ms", "600000"),
];

/// Kafka leaves a group in the middle of a rebalance, the other broker continues it and writes
/// every type of record, and Kafka finishes. No step starts another rebalance.
pub(crate) const INTERCHANGE_SCRIPTS: [&str; 3] = [
    "config app streams.num.standby.replicas=1 => NONE
    join app a instance=i topology=t,+app-log => 2 [] MISSING_INTERNAL_TOPICS
    await beat app a 2 => 3 [0_0,0_1,0_2,0_3]
    join app b port=7 topology=t,+app-log => 4 [s0_0,s0_1]
    beat app a 3 => 3 [0_0,0_1,s0_2,s0_3]
    join gone a => 2 [0_0,0_1,0_2,0_3]",
    "beat app b 4 => 4
    commit app a 3 owns=3 => NONE
    beat app a 3 owns=0_0,0_1,s0_2,s0_3 => 4
    beat app a -2 instance=i => -2
    join app c instance=i process=a topology=t,+app-log => 4 [0_0,0_1,s0_2,s0_3]
    beat gone a -1 => -1
    delete gone => NONE
    join new a topology=t,>new-r/<new-r:1 => 2 [] MISSING_INTERNAL_TOPICS
    await beat new a 2 => 3 [0_0,0_1,0_2,0_3,1_0]",
    "beat app b 4 => 4 [0_2,0_3,s0_0,s0_1]
    beat app c 4 instance=i endpoints= => [7 [t_2,t_3,st_0,st_1]]
    list app => streams Stable
    list gone => absent
    join new a topology=t,>new-r/<new-r:1 => 3 [0_0,0_1,0_2,0_3,1_0]",
];

/// Checks every response of a script for `StreamsScript.java`.
#[track_caller]
pub(crate) fn run_script(broker: &Broker, script: &str) {
    run_script_of("StreamsScript", broker, script);
}

fn start(settings: &[(&str, &str)]) -> Broker {
    Broker::start(&[&SETTINGS[..], &[("offsets.topic.num.partitions", "1")], settings].concat())
}

#[test]
fn responses_match_kafka() {
    run_script(&start(&[]), include_str!("../golden/streams_groups.txt"));
}

#[test]
fn topics_are_authorized_and_created_as_the_client() {
    let authorizer = [
        ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
        ("allow.everyone.if.no.acl.found", "true"),
    ];
    let script = "\
        join g a topology=t,>hidden => 2 [0_0,0_1,0_2,0_3]
        allow-only log type=topic operation=describe => NONE
        allow-only own type=topic operation=all => NONE
        allow-only kafka-cluster type=cluster operation=alter => NONE
        allow-only kafka-cluster type=cluster operation=cluster_action => NONE
        allow-only hidden type=topic operation=create => NONE
        await describe g => TOPIC_AUTHORIZATION_FAILED
        join g b topology=t,>hidden => TOPIC_AUTHORIZATION_FAILED
        join denied a topology=t,+log => 2 [] MISSING_INTERNAL_TOPICS
        join allowed a topology=t,+own => 2 [] MISSING_INTERNAL_TOPICS
        await beat allowed a 2 => 3 [0_0,0_1,0_2,0_3]
        beat denied a 2 => 2 MISSING_INTERNAL_TOPICS";
    run_script(&start(&authorizer), script);
}

#[test]
fn kafkas_tool_manages_a_group() {
    let broker = start(&[]);
    let script = "\
        join app a topology=t,+app-store-changelog => 2 [] MISSING_INTERNAL_TOPICS
        await beat app a 2 => 3 [0_0,0_1,0_2,0_3]
        commit app a 3 owns=0 => NONE
        join idle a topology=t,+idle-store-changelog => 2 [] MISSING_INTERNAL_TOPICS
        await beat idle a 2 => 3 [0_0,0_1,0_2,0_3]
        beat idle a -1 => -1";
    run_script(&broker, script);
    let tool = |line: &str| broker.tool(&format!("streams-groups {line}")).ok();
    tool("--list --state stable").prints("GROUP * STATE\napp * Stable");
    tool("--describe --group app --members").says("ACTIVE: 0:[0,1,2,3]");
    tool("--describe --group app --offsets").says("OFFSET-LAG");
    tool("--delete --group idle --delete-all-internal-topics").says("successful");
    run_script(&broker, "list idle => absent");
}
