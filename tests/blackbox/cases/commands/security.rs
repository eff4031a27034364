//! `corelane user`, `quota` and `acl`, and commands without a permission.

use super::fixture::{Fixture, client_properties};

pub(super) fn users_and_quotas(it: &Fixture) {
    it.run("user create bob", "one\n").ok();
    it.run("user create bob -m scram-sha-512 --iterations 5000", "two\n").ok();
    it.fails("user create bob", "--replace");
    it.run("user create bob --replace", "three\n").ok().says("keeps its password");
    it.run("user create eve", "\n").fails().says("expected a password");
    let users = it.rows("user list", "users", "{user} {mechanism} {iterations}").join(";");
    assert!(users.ends_with("bob SCRAM-SHA-256 4096;bob SCRAM-SHA-512 5000"), "{users}");
    let template = "*'{user}'*{mechanism}=iterations={iterations}*";
    it.compare("user list", "users", "configs --describe --entity-type users", template);
    it.fails("user delete bob", "pass --yes");
    it.ok("user delete bob --dry-run");
    it.ok("user delete bob --yes");
    it.fails("user delete bob --yes", "does not exist");

    it.ok("quota create --user bob producer_byte_rate=1000 request_percentage=12.5");
    it.ok("quota create --user bob --default-client-id consumer_byte_rate=2000");
    it.ok("quota create --default-ip connection_creation_rate=1 --dry-run");
    it.fails("quota create --user bob connection_creation_rate=1", "INVALID_REQUEST");
    it.fails("quota delete --user bob", "pass --yes to delete 2 quotas");
    it.ok("quota delete --user bob producer_byte_rate --yes");
    let quotas = it.rows("quota list", "quotas", "{user} {client_id} {quota}={value}");
    assert_eq!(quotas, ["bob - request_percentage=12.5", "bob <default> consumer_byte_rate=2000"]);
    it.ok("quota delete --user bob --default-client-id --yes");
    it.compare(
        "quota list",
        "quotas",
        "configs --describe --user bob",
        "*'{user}'*{quota}={value}",
    );
    it.fails("quota delete --user eve --yes", "does not exist");
}

pub(super) fn acls(it: &Fixture) {
    it.ok("acl create --principal bob -o read,describe -t app- -g app- --pattern prefixed");
    it.ok("acl create --principal User:eve -o alter --cluster --permission deny --host 127.0.0.9");
    it.ok("acl create --principal eve -o all -t * --dry-run");
    let template = "{principal} {permission} {operation} {resource} {name} {pattern} {host}";
    let list = |filter: &str| it.rows(&format!("acl list{filter}"), "acls", template);
    assert_eq!(
        list(" -t app-1 --pattern match -o read"),
        ["User:bob allow read topic app- prefixed *"]
    );
    for template in [
        "(principal={principal}, host={host}, operation={operation}, permissionType={permission})",
        "*(resourceType={resource}, name={name}, patternType={pattern})*",
    ] {
        it.compare("acl list", "acls", "acls --list", template);
    }
    assert_eq!(it.run("acl delete --yes", "").status.code(), Some(2));
    it.fails("acl delete -t app- --yes", "no ACL matches; --pattern defaults to literal");
    it.fails("acl delete -t app- --pattern prefixed", "pass --yes to delete 2 ACLs");
    it.fails("acl delete --principal bob", "pass --yes to delete 4 ACLs");
    it.ok("acl delete --all --dry-run");
    it.ok("acl delete --principal bob --yes");
    assert_eq!(list(""), ["User:eve deny alter cluster kafka-cluster literal 127.0.0.9"]);
}

/// Uses the topic `jobs` and the group `classic` of the other scenarios.
pub(super) fn permissions(it: &Fixture) {
    it.run("user create app", "pass word\r\n").ok();
    let with_password = |line: &str, password: &str| {
        let file = it.files.write("app.properties", &client_properties(&it.files, "app", password));
        format!("{line} --command-config {file}")
    };
    let as_app = |line: &str| with_password(line, "pass word");
    it.fails(&with_password("topic list", "wrong"), "SASL authentication failed");
    it.fails("topic list --command-config /dev/null", "security.protocol");
    let without_login = client_properties(&it.files, "", "").replace("SASL_SSL", "SSL");
    let file = it.files.write("tls.properties", &without_login);
    it.fails(&format!("topic list --command-config {file}"), "SASL");
    it.ok("acl create --principal app -o describe -t jobs");
    it.ok(&as_app("topic describe jobs")).says("configs are omitted");
    for line in [
        "topic create new",
        "topic describe ledger",
        "topic alter jobs -p 9",
        "topic trim jobs --all --yes",
        "topic delete jobs --yes",
        "produce jobs",
        "produce jobs --no-idempotence",
        "consume jobs -e",
        "consume jobs -g classic",
        "group describe classic",
        "group delete classic --yes",
        "group delete-offsets classic -t jobs --yes",
        "txn abort billing --yes",
        "cluster status",
        "cluster quorum",
        "cluster clients",
        "cluster config",
        "cluster reassign list",
        "cluster reassign status",
        "cluster maintenance list",
        "cluster rebalance --yes",
        "cluster decommission 3 --yes",
        "topic alter jobs -r 2 --yes",
        "acl list",
        "acl create --principal app -o all --cluster",
        "user create other",
        "quota list",
        "quota create --user app producer_byte_rate=1",
    ] {
        it.fails(&as_app(line), "permission denied");
    }
    it.ok("acl create --principal app -o read,write -t jobs");
    it.fails(&as_app("txn abort -t jobs -p 0 --start-offset 0 --yes"), "all transactional ids");
    it.run(&as_app("produce jobs"), "granted\n").ok();
    it.ok(&as_app("consume jobs -o -1 -e")).prints("granted");
}
