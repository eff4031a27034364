//! ACLs and SCRAM users, both in a metadata snapshot and in the log after it.

use std::process::Command;

use blackbox::responses::await_ok;
use blackbox::{Broker, Finished, Running};
use protocol::describe_acls_response::AclDescription;
use protocol::describe_user_scram_credentials_response::CredentialInfo;
use protocol::{DescribeAclsRequest, DescribeUserScramCredentialsRequest};

pub(super) const JAAS: &str = "org.apache.kafka.common.security.scram.ScramLoginModule required;";

/// Resource type, name and pattern type, then principal, host, operation and permission.
const ACLS: [&str; 4] = [
    "2 ord 4 User:* * 3 3",
    "2 orders 3 User:bob 127.0.0.1 8 2",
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
    const ANY: i8 = 1;
    let client = &mut broker.connection();
    let all_acls = DescribeAclsRequest {
        resource_type_filter: ANY,
        resource_name_filter: None,
        pattern_type_filter: ANY,
        principal_filter: None,
        host_filter: None,
        operation: ANY,
        permission_type: ANY,
        ..Default::default()
    };
    let mut acls = Vec::new();
    for resource in await_ok(client, 3, &all_acls).resources {
        let (kind, name, pattern) =
            (resource.resource_type, resource.resource_name, resource.pattern_type);
        acls.extend(resource.acls.iter().map(|acl| {
            let AclDescription { principal, host, operation, permission_type, .. } = acl;
            format!("{kind} {name} {pattern} {principal} {host} {operation} {permission_type}")
        }));
    }
    acls.sort();
    assert_eq!(acls, ACLS);
    let all_users = DescribeUserScramCredentialsRequest { users: None, ..Default::default() };
    let mut users = Vec::new();
    for result in await_ok(client, 0, &all_users).results {
        let text =
            |it: &CredentialInfo| format!("{} {} {}", result.user, it.mechanism, it.iterations);
        users.extend(result.credential_infos.iter().map(text));
    }
    users.sort();
    assert_eq!(users, ["alice 1 4096", "bob 2 8192"]);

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
