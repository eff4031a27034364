//! A secured Kafka node is replaced without a change to its directory or its `server.properties`.

use blackbox::{
    Broker, CLUSTER_ID, Certificates, Finished, Running, Target, await_that, kcat, run_java,
    tool_at,
};

use crate::quotas::metric;

const SCRAM: &str = "org.apache.kafka.common.security.scram.ScramLoginModule required";

/// A combined node with SASL_SSL for clients and brokers, and mutual TLS for the controller.
struct Node {
    broker: Broker,
    certificates: Certificates,
}

impl Node {
    fn format_with_kafka() -> Self {
        let (mut broker, certificates) = (Broker::prepare(&[]), Certificates::generate());
        certificates.issue("node", "ca");
        let stores = certificates.properties("node");
        let admin = format!("{SCRAM} username=\"admin\" password=\"admin-secret\";");
        broker.edit_properties(|file| {
            format!(
                "{}{stores}\
                 listener.security.protocol.map=CLIENT:SASL_SSL,CONTROLLER:SSL\n\
                 inter.broker.listener.name=CLIENT\n\
                 listener.name.controller.ssl.client.auth=required\n\
                 ssl.principal.mapping.rules=RULE:^CN=([a-z]+),.*$/$1/\n\
                 sasl.enabled.mechanisms=SCRAM-SHA-256,SCRAM-SHA-512\n\
                 sasl.mechanism.inter.broker.protocol=SCRAM-SHA-512\n\
                 listener.name.client.scram-sha-512.sasl.jaas.config={admin}\n\
                 listener.name.client.scram-sha-256.sasl.jaas.config={SCRAM};\n\
                 authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n\
                 super.users=User:admin;User:node\n",
                file.replace("PLAINTEXT://", "CLIENT://")
            )
        });
        let client = "security.protocol=SASL_SSL\nsasl.mechanism=SCRAM-SHA-512\nsasl.jaas.config";
        certificates.write("admin.properties", &format!("{stores}{client}={admin}\n"));
        certificates.write(
            "alice.properties",
            &format!("{stores}{client}={}\n", admin.replace("admin", "alice")),
        );
        broker.set_program(Target::Kafka);
        let users = "--add-scram SCRAM-SHA-512=[name=admin,password=admin-secret] \
                     --add-scram SCRAM-SHA-256=[name=alice,password=alice-secret] \
                     --add-scram SCRAM-SHA-256=[name=bob,password=bob-secret]";
        broker.format(&format!("--cluster-id {CLUSTER_ID} {users}")).ok();
        Self { broker, certificates }
    }

    fn start_as(&mut self, program: Target) {
        self.broker.set_program(program);
        self.broker.launch();
        await_that("the node serves TLS", || {
            self.certificates.is_served("node", self.broker.port())
        });
    }

    #[track_caller]
    fn tool(&self, user: &str, line: &str) -> Finished {
        let config = self.certificates.path(&format!("{user}.properties"));
        let line = format!("{line} --bootstrap-server {{}} --command-config {config}");
        run_java(&tool_at(&line, self.broker.port()), "").ok()
    }

    fn kcat(&self, (user, password): (&str, &str), line: &str) -> Running {
        let line = format!(
            "-X security.protocol=SASL_SSL -X ssl.ca.location={} \
             -X sasl.mechanism=SCRAM-SHA-256 -X sasl.username={user} -X sasl.password={password} \
             {line}",
            self.certificates.path("ca.crt"),
        );
        Running::start(&mut kcat(&self.broker, &line))
    }

    /// Appends one record that exceeds Alice's burst allowance of ten seconds.
    fn assert_alice_is_throttled(&self) {
        let sent = self.tool(
            "alice",
            "producer-perf-test --topic orders-eu --num-records 1 --record-size 110000 \
             --throughput -1 --print-metrics",
        );
        let sent = sent.says("1 records sent");
        assert!(metric(&sent.stdout, "produce-throttle-time-max") > 0.0, "{sent}");
    }
}

#[test]
fn users_acls_and_quotas_of_a_secured_kafka_node_stay_in_force() {
    let mut node = Node::format_with_kafka();
    node.start_as(Target::Kafka);
    for line in [
        "configs --alter --user alice --add-config SCRAM-SHA-512=[password=alice-secret]",
        "configs --alter --user alice --add-config producer_byte_rate=10000",
        "acls --add --allow-principal User:* --deny-principal User:bob --operation All \
         --topic orders- --resource-pattern-type prefixed",
    ] {
        node.tool("admin", line);
    }
    node.assert_alice_is_throttled();
    node.broker.stop();

    node.start_as(Target::Corelane);
    node.assert_alice_is_throttled();
    let (alice, bob) = (("alice", "alice-secret"), ("bob", "bob-secret"));
    node.kcat(alice, "-C -t orders-eu -e -f %o\\n").finish().ok().prints("0\n1");
    node.kcat(alice, "-C -e -t payroll").finish().fails().says("Topic authorization failed");
    node.kcat(bob, "-C -e -t orders-eu").finish().fails().says("Topic authorization failed");
    let _client = node.kcat(("alice", "wrong"), "-L");
    node.broker.await_log("wrong password");
}
