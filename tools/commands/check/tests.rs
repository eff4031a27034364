//! Each case changes a healthy cluster of three combined nodes, and names the expected finding.

use client::Software;
use cluster_state::Replication;
use config::Pairs;

use super::facts::*;
use super::findings::Verdict::{self, No, NotYet, Yes};
use super::{conclusion, decide};

type Change = fn(&mut Facts);

const NODE: &str = "process.roles=broker,controller\nnode.id=1\ncontroller.listener.names=C\n\
    controller.quorum.voters=1@h:2\nlisteners=PLAINTEXT://:1,C://:2\n";

fn pairs(text: &str) -> Pairs {
    config::parse_properties(text.as_bytes()).unwrap()
}

fn healthy() -> Facts {
    let process = Process {
        software: Software::Kafka(Some(33)),
        is_migrating_from_zookeeper: false,
        configs: Ok(Configs { visible: pairs(NODE), ..Configs::default() }),
        log_dirs: Ok(LogDirs::default()),
    };
    let all = vec![1, 2, 3];
    let partition = Partition { index: 0, condition: None, replicas: all.clone(), isr: all };
    let inherited = pairs("retention.ms=-1");
    let configs = Ok(TopicConfigs { min_isr: 2, overrides: Pairs::new(), inherited });
    let voters = [1, 2, 3].map(|id| Voter { id, is_caught_up: true }).to_vec();
    Facts {
        cluster_id: "id".into(),
        features: [("metadata.version".into(), 33), ("group.version".into(), 1)].into(),
        nodes: [1, 2, 3].map(|id| (id, Node::Broker(Ok(process.clone())))).into(),
        topics: [("t".into(), Topic { partitions: vec![partition], configs })].into(),
        hidden_topics: [].into(),
        quorum: Ok(Quorum { leader: 1, voters, observers: Vec::new() }),
        reassignments: Ok([].into()),
    }
}

impl Facts {
    fn process(&mut self, id: i32) -> &mut Process {
        let Some(Node::Broker(Ok(process))) = self.nodes.get_mut(&id) else { panic!("no {id}") };
        process
    }

    fn set(&mut self, id: i32, text: &str) {
        self.process(id).configs.as_mut().unwrap().visible.extend(pairs(text));
    }

    fn put(&mut self, id: i32, node: Node) {
        self.nodes.insert(id, node);
    }

    fn feature(&mut self, name: &str, level: i16) {
        self.features.insert(name.into(), level);
    }

    fn topic(&mut self) -> &mut Topic {
        self.topics.get_mut("t").unwrap()
    }

    fn configs(&mut self) -> &mut TopicConfigs {
        self.topic().configs.as_mut().unwrap()
    }

    fn assign(&mut self, replicas: &[i32], isr: &[i32]) {
        let (has_leader, in_sync) = (!isr.is_empty(), isr.len());
        let counts =
            Replication { has_leader, replicas: replicas.len(), adding: 0, in_sync, min_isr: 2 };
        let (condition, replicas, isr) = (counts.condition(), replicas.to_vec(), isr.to_vec());
        self.topic().partitions[0] = Partition { index: 0, condition, replicas, isr };
    }

    fn voters(&mut self, caught_up: &[i32], lagging: &[i32]) {
        let voter = |&id: &i32| Voter { id, is_caught_up: caught_up.contains(&id) };
        self.quorum.as_mut().unwrap().voters = caught_up.iter().chain(lagging).map(voter).collect();
    }

    fn hide(&mut self, id: i32) {
        self.hidden_topics.insert("secret".into());
        self.process(id).log_dirs.as_mut().unwrap().topics.insert("secret".into());
    }
}

fn denied<T>() -> QueryResult<T> {
    Err(QueryError::permanent("denied".into()))
}

fn refused<T>() -> QueryResult<T> {
    Err(QueryError::transient("refused".into()))
}

#[track_caller]
fn check(
    node: Option<i32>,
    change: impl FnOnce(&mut Facts),
    verdict: Verdict,
    text: &str,
) -> String {
    let mut facts = healthy();
    change(&mut facts);
    let findings = decide(&Ok(facts), node);
    let output = findings.lines().collect::<Vec<_>>().join("\n");
    assert!(output.contains(text), "no `{text}` in\n{output}");
    assert_eq!(findings.verdict(), verdict, "for `{text}` in\n{output}");
    output
}

#[test]
fn software_and_features_decide_a_migration() {
    let cases: &[(Change, Verdict, &str)] = &[
        (|_| {}, Yes, "nodes 1, 2, 3: Kafka 4.4, broker and controller"),
        (|it| it.process(2).software = Software::Corelane, Yes, "node 2: Corelane"),
        (|it| it.process(2).software = Software::Kafka(Some(21)), Yes, "node 2: Kafka 3.9"),
        (|it| it.process(2).software = Software::Kafka(Some(21)), Yes, "clients before 2.1"),
        (|it| it.process(2).software = Software::Kafka(Some(25)), Yes, "node 2: Kafka 4.0"),
        (|it| it.process(2).software = Software::Kafka(Some(20)), No, "too old"),
        (|it| it.process(2).software = Software::Kafka(None), No, "too old"),
        (|it| it.process(2).software = Software::Kafka(Some(34)), No, "too new"),
        (|it| it.process(2).software = Software::KafkaWithZooKeeper, No, "uses ZooKeeper"),
        (|it| it.process(2).is_migrating_from_zookeeper = true, No, "is unfinished"),
        (|it| it.set(2, "zookeeper.metadata.migration.enable=true"), No, "is unfinished"),
        (|it| it.feature("metadata.version", 21), Yes, "metadata.version=3.9-IV0"),
        (|it| it.feature("metadata.version", 6), No, "metadata.version=6 is too low"),
        (|it| it.feature("metadata.version", 34), No, "is above Corelane's 33"),
        (|it| it.feature("group.version", 9), No, "group.version=9 is above"),
        (|it| it.feature("new.version", 1), No, "new.version=1 is unknown"),
        (|it| it.feature("new.version", 0), Yes, "ok        features"),
    ];
    for (change, verdict, text) in cases {
        check(None, change, *verdict, text);
    }
}

#[test]
fn health_decides_a_migration() {
    let cases: &[(Change, Verdict, &str)] = &[
        (|it| it.assign(&[1, 2, 3], &[1, 2]), NotYet, "1 partition (t-0) under-replicated"),
        (|it| it.assign(&[1, 2, 3], &[1]), NotYet, "(t-0) below min.insync.replicas"),
        (|it| it.assign(&[1, 2, 3], &[]), NotYet, "(t-0) offline"),
        (|it| it.assign(&[1, 2], &[1, 2]), Yes, "warning   partitions: 1 partition (t-0)"),
        (|it| it.reassignments = Ok(["t-0".into()].into()), NotYet, "(t-0) being reassigned"),
        (|it| it.voters(&[1, 2], &[3]), NotYet, "1 voter (3) not caught up"),
        (|it| it.voters(&[1, 2], &[]), Yes, "warning   quorum: with 2 voters"),
        (|it| it.process(3).log_dirs.as_mut().unwrap().offline.push("/d".into()), No, ": /d."),
        (|it| it.process(3).log_dirs.as_mut().unwrap().full.push("/d".into()), NotYet, "full log"),
        (|it| it.configs().overrides = pairs("remote.storage.enable=true"), Yes, "ok        part"),
    ];
    for (change, verdict, text) in cases {
        check(None, change, *verdict, text);
    }
}

#[test]
fn failed_queries_fail_the_check() {
    let cases: &[(Change, Verdict, &str)] = &[
        (|it| it.put(3, Node::Broker(refused())), NotYet, "unchecked node 3: refused"),
        (|it| it.put(4, Node::Controller(refused())), NotYet, "--controller-config"),
        (|it| it.put(4, Node::Fenced), NotYet, "unchecked node 4: stopped or fenced"),
        (|it| it.process(3).configs = denied(), No, "unchecked node 3: denied"),
        (|it| it.process(3).log_dirs = denied(), No, "unchecked node 3: denied"),
        (|it| it.quorum = denied(), No, "unchecked quorum"),
        (|it| it.reassignments = refused(), NotYet, "unchecked partitions"),
        (|it| it.features.clear(), NotYet, "unchecked features"),
        (|it| it.topic().configs = denied(), No, "unchecked topics: 1 topic (t): denied"),
        (|it| it.hide(2), No, "unchecked topics: 1 topic (secret)"),
    ];
    for (change, verdict, text) in cases {
        check(None, change, *verdict, text);
    }
    assert_eq!(decide(&refused(), None).verdict(), NotYet);
    assert_eq!(decide(&denied(), Some(1)).verdict(), No);
}

#[test]
fn every_plugin_is_named_in_one_run() {
    let blockers = [
        "alter.config.policy.class.name=com.example.A",
        "authorizer.class.name=kafka.security.authorizer.AclAuthorizer",
        "client.quota.callback.class=org.apache.kafka.A",
        "create.topic.policy.class.name=com.example.A",
        "group.consumer.assignors=uniform,com.example.A",
        "listener.name.a.plain.sasl.server.callback.handler.class=org.apache.kafka.A",
        "listener.name.a.principal.builder.class=org.apache.kafka.A",
        "sasl.login.callback.handler.class=com.example.A",
        "security.providers=com.example.A",
        "ssl.engine.factory.class=org.apache.kafka.A",
    ];
    let output = check(None, |it| it.set(2, &blockers.join("\n")), No, "Java plugin");
    for setting in blockers {
        assert!(output.contains(&format!("blocker   node 2: {setting} is a Java")), "{output}");
    }
    assert_eq!(output.matches("blocker").count(), blockers.len(), "{output}");
}

#[test]
fn node_configs_are_blockers_or_warnings() {
    let tiered = "remote.log.storage.system.enable=true\nremote.log.storage.manager.class.name";
    let aiven = format!("{tiered}=io.aiven.kafka.tieredstorage.RemoteStorageManager");
    for (setting, verdict, text) in [
        (&*aiven, Yes, "warning   node 2: tiered storage is enabled"),
        (&format!("{tiered}=com.example.A"), No, "name=com.example.A is a Java plugin"),
        ("transaction.two.phase.commit.enable=true", No, "two-phase commit"),
        ("listener.name.a.ssl.provider=BCJSSE", No, "ssl.provider=\"BCJSSE\" is not supported"),
        ("log.segment.bytes=99", No, "would not start: invalid log.segment.bytes"),
        ("metric.reporters=com.example.A", Yes, "warning   node 2: metric.reporters"),
        ("replica.selector.class=com.example.A", Yes, "consumers will read from leaders"),
        ("create.topic.policy.class.name=org.apache.kafka.A", Yes, "would be ignored"),
        ("alter.config.policy.class.name=com.example.A", No, "with corelane.topic.policy.NAME"),
        ("sasl.enabled.mechanisms=PLAIN,OWN", Yes, "with OWN would not start"),
    ] {
        check(None, |it| it.set(2, setting), verdict, text);
    }
    let provider = "config.providers.vault.class".to_owned();
    let hide = |it: &mut Facts| it.process(2).configs.as_mut().unwrap().hidden.extend([provider]);
    check(None, hide, Yes, "config providers (vault)");
    let built_in = "remote.log.storage.system.enable=false\nsecurity.providers=\n\
        authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n\
        metric.reporters=org.apache.kafka.common.metrics.JmxReporter\n\
        replica.selector.class=org.apache.kafka.common.replica.RackAwareReplicaSelector\n\
        sasl.login.callback.handler.class=\
        org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginCallbackHandler";
    let output = check(None, |it| it.set(2, built_in), Yes, "");
    assert!(!output.contains("warning"), "{output}");
}

#[test]
fn only_the_built_in_classes_of_strimzi_pass() {
    use config::strimzi::{LOGIN, PRINCIPAL_BUILDER, VALIDATOR};
    let server = "listener.name.a.oauthbearer.sasl.server.callback.handler.class";
    let over_plain = VALIDATOR.replace("JaasServerOauth", "plain.JaasServerOauthOverPlain");
    for (key, class, verdict, text) in [
        (server, VALIDATOR, Yes, "options of Strimzi OAuth are not disclosed"),
        ("sasl.login.callback.handler.class", LOGIN, Yes, "options of Strimzi OAuth"),
        ("principal.builder.class", PRINCIPAL_BUILDER, Yes, ""),
        (server, &over_plain, No, "Java plugin"),
        (server, LOGIN, No, "Java plugin"),
        ("principal.builder.class", VALIDATOR, No, "Java plugin"),
    ] {
        check(None, |it| it.set(2, &format!("{key}={class}")), verdict, text);
    }
}

#[test]
fn a_node_can_stop_if_min_isr_and_quorum_majority_remain() {
    let cases: &[(Change, Verdict, &str)] = &[
        (|_| {}, Yes, "2 of 3 voters would remain caught up; the node leads"),
        (|it| it.assign(&[1, 2, 3], &[1, 2]), NotYet, "(t-0) would be below min.insync.replicas"),
        (|it| it.assign(&[1, 2, 3], &[1]), NotYet, "(t-0) would go offline"),
        (|it| it.assign(&[1, 2, 3], &[2, 3]), Yes, "all keep min.insync.replicas"),
        // The partition is waiting for this node.
        (|it| it.assign(&[1, 2, 3], &[2]), NotYet, "would be below"),
        (|it| it.assign(&[2, 3], &[2]), Yes, "all keep min.insync.replicas"),
        (|it| it.assign(&[1, 2], &[1, 2]), No, "Add replicas"),
        (|it| it.assign(&[1], &[1]), No, "Add replicas"),
        (|it| it.assign(&[1, 2, 3, 4], &[1, 2, 3]), Yes, "another replica is out of sync"),
        (|it| it.set(3, "min.insync.replicas=3"), No, "Add replicas"),
        // Node 3 has died and is not fenced yet.
        (|it| it.put(3, Node::Broker(refused())), NotYet, "would be below"),
        (|it| it.put(3, Node::Broker(refused())), NotYet, "Wait for 1 voter (3)"),
        (|it| it.put(1, Node::Broker(refused())), NotYet, "unchecked node 1"),
        (|it| it.put(1, Node::Fenced), Yes, "the node serves none"),
        (|it| it.voters(&[1, 2], &[3]), NotYet, "1 of 3 voters would remain"),
        (|it| it.voters(&[2, 3], &[1]), Yes, "2 of 3 voters would remain"),
        (|it| it.voters(&[1, 2, 3], &[4]), NotYet, "2 of 4 voters would remain"),
        (|it| it.voters(&[1, 2, 3, 4], &[5]), Yes, "3 of 5 voters would remain"),
        (|it| it.voters(&[1, 2], &[]), No, "Add voters"),
        (|it| it.voters(&[2], &[]), Yes, "not a voter"),
        (|it| it.quorum = refused(), NotYet, "unchecked quorum"),
        (|it| it.topic().configs = denied(), No, "unchecked topics"),
        (|it| it.process(1).log_dirs = denied(), No, "unchecked node 1"),
        (|it| it.process(3).configs = denied(), No, "unchecked node 3"),
        (|it| it.hide(1), No, "1 topic (secret)"),
        (|it| it.hide(2), Yes, "all keep"),
        (|it| it.process(2).software = Software::KafkaWithZooKeeper, No, "uses ZooKeeper"),
    ];
    for (change, verdict, text) in cases {
        check(Some(1), change, *verdict, text);
    }
    check(Some(7), |_| {}, No, "node 7: the cluster has no such node, only 1, 2, 3");
    let overridden = |it: &mut Facts| {
        it.set(3, "min.insync.replicas=3");
        it.configs().overrides = pairs("min.insync.replicas=2");
    };
    check(Some(1), overridden, Yes, "all keep");
}

#[test]
fn output_is_short_and_escaped() {
    let many = |it: &mut Facts| {
        it.assign(&[1, 2, 3], &[1, 2]);
        let first = it.topic().partitions[0].clone();
        it.topic().partitions =
            (0..9_000).map(|index| Partition { index, ..first.clone() }).collect();
    };
    for node in [None, Some(1)] {
        let output = check(node, many, NotYet, "9000 partitions (t-0, t-1, t-2, t-3, t-4, …)");
        assert!(output.len() < 600, "{output}");
    }
    let odd = |it: &mut Facts| it.cluster_id = format!("a\nok\x1b[2J\u{202e}{}", "b".repeat(9_000));
    assert!(check(None, odd, Yes, r"a\nok\u{1b}[2J\u{202e}b").len() < 2_500);
}

#[test]
fn only_a_cluster_with_kafka_nodes_gets_a_migration_verdict() {
    let with_corelane = |ids: &[i32]| {
        let mut facts = healthy();
        ids.iter().for_each(|id| facts.process(*id).software = Software::Corelane);
        Ok(facts)
    };
    for (facts, node, verdict, expected) in [
        (with_corelane(&[]), None, Yes, "The cluster can migrate"),
        (with_corelane(&[1, 2]), None, NotYet, "The cluster is not ready to migrate yet"),
        (with_corelane(&[1, 2, 3]), None, Yes, "The cluster passed the check"),
        (with_corelane(&[1, 2, 3]), None, No, "The cluster failed the check"),
        (refused(), None, NotYet, "The cluster has not passed the check yet"),
        (with_corelane(&[]), Some(2), Yes, "Node 2 can be stopped"),
    ] {
        assert_eq!(conclusion(&facts, node, verdict), expected);
    }
}

#[test]
fn every_topic_that_breaks_a_policy_is_listed() {
    let key = "corelane.topic.policy.p";
    for (clause, verdict, text) in [
        ("replicas=3; deny=delete", Yes, "ok        policies: no checked topic"),
        ("replicas<=2", Yes, "warning   policies: 'p' requires replicas<=2: t (3), t1 (3)"),
        ("partitions>=2", Yes, "t9 (1)"),
        ("retention.ms<=5", Yes, "t (no limit)"),
        ("deny=create", Yes, "'p' denies creation: t, t1"),
        ("except=t*; deny=trim", Yes, "'p' covers no checked topic"),
        ("replicas>3", No, "'p' is malformed"),
    ] {
        let change = |it: &mut Facts| {
            let topic = it.topic().clone();
            it.topics.extend((1..=9).map(|number| (format!("t{number}"), topic.clone())));
            it.set(2, &format!("{key}=topics=*; {clause}"));
        };
        check(None, change, verdict, text);
    }
    let hide = |it: &mut Facts| it.process(2).configs.as_mut().unwrap().hidden.extend([key.into()]);
    check(None, hide, Yes, "node 2: this release does not enforce");
}
