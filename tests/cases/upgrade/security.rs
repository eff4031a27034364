//! ACLs and SCRAM users, both in a metadata snapshot and in the log after it.

use std::process::Command;

use blackbox::{Broker, Finished, Running};
use serde_json::json;

use crate::acls::fixture::Client;

pub(super) const JAAS: &str = "org.apache.kafka.common.security.scram.ScramLoginModule required;";

/// Resource type, name and pattern type, then principal, host, operation and permission.
const ACLS: [&str; 4] = [
    "2 orders 3 User:bob 127.0.0.1 8 2",
    "2 ord 4 User:* * 3 3",
    "3 classic 3 User:alice * 3 3",
    "5 open- 4 User:alice * 4 3",
];

pub(super) fn write_before_snapshots(broker: &Broker) {
    for line in [
        "configs --alter --user alice --add-config SCRAM-SHA-256=[password=alice-password]",
        "configs --alter --user carol --add-config SCRAM-SHA-256=[password=carol-password]",
        "acls --add --allow-principal User:* --operation Read --topic ord \
         --resource-pattern-type prefixed",
        "acls --add --allow-principal User:alice --operation Read --group classic",
        "acls --add --allow-principal User:alice --operation Write --transactional-id open- \
         --resource-pattern-type prefixed",
        "acls --add --allow-principal User:carol --operation All --cluster",
    ] {
        broker.kafka(line).ok();
    }
}

pub(super) fn write_after_snapshots(broker: &Broker) {
    for line in [
        "configs --alter --user bob \
         --add-config SCRAM-SHA-512=[iterations=8192,password=bob-password]",
        "configs --alter --user carol --delete-config SCRAM-SHA-256",
        "acls --add --deny-principal User:bob --deny-host 127.0.0.1 --operation Describe \
         --topic orders",
        "acls --remove --force --allow-principal User:carol --operation All --cluster",
    ] {
        broker.kafka(line).ok();
    }
}

pub(super) fn check(broker: &Broker, sasl_port: u16) {
    let mut client = Client::connect(broker.port());
    let acls = client.await_ok("DescribeAcls", 3, json!({"PermissionType": 1}));
    let fields = "ResourceType ResourceName PatternType Principal Host Operation PermissionType";
    assert_eq!(rows(&acls.text(fields), 7), rows(&ACLS.join(" "), 7));
    let users = client.await_ok("DescribeUserScramCredentials", 0, json!({"Users": null}));
    assert_eq!(rows(&users.text("User Mechanism Iterations"), 3), ["alice 1 4096", "bob 2 8192"]);

    describe_orders(sasl_port, "alice", 256).says("topic \"orders\" with 2 partitions");
    describe_orders(sasl_port, "bob", 512).says("Topic authorization failed");
}

/// Logs in with the user's stored credential.
fn describe_orders(port: u16, user: &str, sha_bits: u16) -> Finished {
    let line = format!(
        "-b 127.0.0.1:{port} -m 60 -L -t orders -X security.protocol=SASL_PLAINTEXT \
         -X sasl.mechanism=SCRAM-SHA-{sha_bits} -X sasl.username={user} \
         -X sasl.password={user}-password"
    );
    Running::start(Command::new("kcat").args(line.split(' '))).finish().ok()
}

/// Splits words into rows of this width, and sorts the rows.
fn rows(text: &str, width: usize) -> Vec<String> {
    let words = Vec::from_iter(text.split(' '));
    let mut rows = Vec::from_iter(words.chunks(width).map(|row| row.join(" ")));
    rows.sort();
    rows
}
