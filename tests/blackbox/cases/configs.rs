//! Topic, broker and logger configs through `kafka-configs`.

use blackbox::{Broker, Cluster, Target, await_that, target};
use protocol::describe_configs_request::DescribeConfigsResource;
use protocol::{DescribeConfigsRequest, ErrorCode};

use crate::rejection::Rejection;

#[test]
fn topic_configs_are_altered_and_validated() {
    let broker = Broker::shared();
    broker.client().create_topic("configs-topic", 1, &[]);
    let alter = "configs --entity-type topics --entity-name configs-topic --alter";
    let describe = "configs --entity-type topics --entity-name configs-topic --describe";
    broker
        .tool(&format!("{alter} --add-config retention.ms=1000,cleanup.policy=compact"))
        .ok()
        .prints("Completed updating config for topic configs-topic.");
    broker.tool(describe).ok().prints(
        "Dynamic configs for topic configs-topic are:\n  \
         cleanup.policy=compact sensitive=false synonyms={DYNAMIC_TOPIC_CONFIG:\
         cleanup.policy=compact, DEFAULT_CONFIG:log.cleanup.policy=delete}\n  \
         retention.ms=1000 sensitive=false synonyms={DYNAMIC_TOPIC_CONFIG:retention.ms=1000}",
    );
    broker.tool(&format!("{alter} --delete-config retention.ms")).ok();
    broker.tool(describe).ok().prints(
        "Dynamic configs for topic configs-topic are:\n  \
         cleanup.policy=compact sensitive=false synonyms={DYNAMIC_TOPIC_CONFIG:\
         cleanup.policy=compact, DEFAULT_CONFIG:log.cleanup.policy=delete}",
    );
    broker
        .tool(&format!("{alter} --add-config retention.ms=abc"))
        .fails()
        .rejected(&["InvalidConfigurationException", "retention.ms", "abc"], "expected an integer");
    broker
        .tool(&format!("{alter} --add-config nonsense=abc"))
        .fails()
        .rejected(&["InvalidConfigurationException", "nonsense"], "is not a topic config");
}

#[test]
fn described_topic_configs_match_kafka() {
    let broker = Broker::shared();
    broker.client().create_topic("configs-all", 1, &[]);
    broker
        .tool("configs --entity-type topics --entity-name configs-all --describe --all")
        .ok()
        .prints(include_str!("../golden/topic_configs.txt"));
}

#[test]
fn described_broker_configs_match_kafka() {
    let broker = Broker::start(&[]);
    let mut described =
        broker.tool("configs --entity-type brokers --entity-name 1 --describe --all");
    if blackbox::backend().is_some() {
        let lines = described.stdout.split_inclusive('\n');
        described.stdout = lines.filter(|line| !line.contains("corelane.io.backend=")).collect();
    }
    described.ok().prints(include_str!("../golden/broker_configs.txt"));
}

#[test]
fn dynamic_broker_configs_are_altered_and_validated() {
    let broker = Broker::start(&[]);
    let per_broker = "configs --entity-type brokers --entity-name 1";
    broker
        .tool(&format!("{per_broker} --alter --add-config log.cleaner.threads=2"))
        .ok()
        .prints("Completed updating config for broker 1.");
    broker.tool(&format!("{per_broker} --describe")).ok().prints(
        "Dynamic configs for broker 1 are:\n  \
         log.cleaner.threads=2 sensitive=false synonyms={DYNAMIC_BROKER_CONFIG:\
         log.cleaner.threads=2, DEFAULT_CONFIG:log.cleaner.threads=1}",
    );
    broker.tool(&format!("{per_broker} --alter --delete-config log.cleaner.threads")).ok();
    broker
        .tool(&format!("{per_broker} --describe"))
        .ok()
        .prints("Dynamic configs for broker 1 are:");
    let cluster_wide = "configs --entity-type brokers --entity-default";
    broker
        .tool(&format!("{cluster_wide} --alter --add-config message.max.bytes=2000000"))
        .ok()
        .prints("Completed updating default config for brokers in the cluster.");
    broker.tool(&format!("{cluster_wide} --describe")).ok().prints_in_any_order(&[
        "Default configs for brokers in the cluster are:",
        "  message.max.bytes=2000000 sensitive=false \
         synonyms={DYNAMIC_DEFAULT_BROKER_CONFIG:message.max.bytes=2000000}",
        "  min.insync.replicas=1 sensitive=false \
         synonyms={DYNAMIC_DEFAULT_BROKER_CONFIG:min.insync.replicas=1}",
    ]);
    broker
        .tool(&format!("{per_broker} --alter --add-config log.dirs=/tmp/other"))
        .fails()
        .rejected(&["InvalidRequestException", "[log.dirs]"], "requires a restart");
    // An unknown key may belong to a plugin, so it is stored and treated as sensitive.
    broker.tool(&format!("{per_broker} --alter --add-config nonsense=1")).ok();
    broker.tool(&format!("{per_broker} --describe")).ok().prints(
        "Dynamic configs for broker 1 are:\n  \
         nonsense=null sensitive=true synonyms={DYNAMIC_BROKER_CONFIG:nonsense=null}",
    );
}

/// A combined node has one set of loggers for both roles.
#[test]
fn log_levels_change_while_a_node_runs() {
    let mut broker = Broker::start(&[]);
    let logger = match target() {
        Target::Corelane => "quorum",
        Target::Kafka => "kafka.server.BrokerServer",
    };
    let via_broker = "configs --entity-type broker-loggers --entity-name 1";
    let via_controller = format!("{via_broker} --bootstrap-controller {{controller}}");
    let alter =
        |endpoint: &str, options: &str| broker.tool(&format!("{endpoint} --alter {options}"));
    let done = "Completed updating config for broker-logger 1.";
    let assert_levels = |endpoint: &str, root: &str, other: &str| {
        let displayed = broker.tool(&format!("{endpoint} --describe")).ok();
        displayed
            .says(&format!("\n  root={root} sensitive=false synonyms={{}}"))
            .says(&format!("\n  {logger}={other} sensitive=false synonyms={{}}"));
    };
    assert_levels(via_broker, "INFO", "INFO");
    alter(via_broker, &format!("--add-config root=ERROR,{logger}=WARN")).ok().prints(done);
    assert_levels(&via_controller, "ERROR", "WARN");
    alter(&via_controller, &format!("--delete-config {logger}")).ok().prints(done);
    assert_levels(via_broker, "ERROR", "ERROR");
    alter(via_broker, "--delete-config root")
        .fails()
        .rejected(&["InvalidRequestException", "root logger"], "always needs a level");
    alter(&via_controller, "--add-config root=LOUD")
        .fails()
        .rejected(&["InvalidConfigurationException", "LOUD"], "Invalid level 'LOUD' for root");
    let before = broker.log_text().len();
    broker.stop();
    let output = broker.log_text().split_off(before);
    assert!(!output.contains(" INFO "), "{output}");
}

/// The controller's static config would give the opposite result for both changes.
#[test]
fn dynamic_configs_are_validated_against_the_brokers_static_config() {
    let mut cluster = Cluster::prepare(1, 1, &[]);
    let more = "num.io.threads=20\nlog.cleaner.threads=4\n";
    cluster.node(1).edit_properties(|settings| settings.to_owned() + more);
    cluster.start_all();
    let node = cluster.node(1);
    for entity in ["--entity-name 1", "--entity-default"] {
        let alter = |words: &str| {
            node.tool(&format!(
                "configs --alter --entity-type brokers {entity} --add-config {words}"
            ))
        };
        alter("num.io.threads=30").ok();
        alter("log.cleaner.dedupe.buffer.size=2097152").fails().rejected(
            &["InvalidRequestException", "log.cleaner.dedupe.buffer.size"],
            "must exceed 1 MiB",
        );
    }
    // Controllers have dynamic configs too.
    node.tool(
        "configs --bootstrap-controller {controller} --alter --entity-type brokers --entity-name \
         101 --add-config log.retention.ms=12345",
    )
    .ok();
}

#[test]
fn a_topic_config_without_effect_is_stored_with_a_warning() {
    let mut broker = Broker::start(&[]);
    broker.client().create_topic("t", 1, &[("preallocate", "true"), ("retention.ms", "1000000")]);
    if target() == Target::Kafka {
        return;
    }
    let warning = "ignoring a topic config that has no effect key=\"preallocate\" first=\"t\"";
    broker.await_log(warning);
    assert!(!broker.log_text().contains("no effect key=\"retention.ms\""));
    broker.stop();
    let before = broker.log_text().matches(warning).count();
    broker.start_and_wait();
    await_that("a second warning", || broker.log_text().matches(warning).count() > before);
}

#[test]
fn a_value_that_no_response_can_hold_fails_only_the_requests_that_include_it() {
    let rules: Vec<String> = (0..2_000).map(|it| format!("RULE:[1:$1](u{it})s/u/v/")).collect();
    let broker = Broker::start(&[("sasl.kerberos.principal.to.local.rules", &rules.join(","))]);
    let describe = |configuration_keys| {
        let resource = DescribeConfigsResource {
            resource_type: 4,
            resource_name: "1".into(),
            configuration_keys,
            ..Default::default()
        };
        let request = DescribeConfigsRequest { resources: vec![resource], ..Default::default() };
        broker.client().on_any(|node| node.call(&request)).results.remove(0)
    };
    assert_eq!(describe(None).error_code, ErrorCode::UNKNOWN_SERVER_ERROR);
    assert_eq!(describe(Some(vec!["node.id".into()])).configs.len(), 1);
}
