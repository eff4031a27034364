use std::net::IpAddr;
use std::sync::Arc;

use base::{Principal, Uuid};
use metadata::{Acl, SharedMap};
use proptest::prelude::*;
use proptest::sample::select;

use super::Operation::*;
use super::*;

const NAMES: &[&str] = &["*", "a", "ab", "abc", "b", "é", "*a"];
const USERS: &[&str] = &["User:*", "User:al", "User:alice", "Group:alice", "Group:*"];
const CLIENTS: [&str; 4] = ["10.0.0.1", "::ffff:10.0.0.1", "10.0.1.0", "::1"];
/// Each host with the clients that it matches.
const HOSTS: &[(&str, &[usize])] = &[
    ("*", &[0, 1, 2, 3]),
    ("10.0.0.1", &[0, 1]),
    ("10.0.0.9/24", &[0, 1]),
    ("0.0.0.0/0", &[0, 1, 2]),
    ("0:0:0:0:0:0:0:1", &[3]),
    ("::/64", &[3]),
    ("localhost", &[]),
];

fn authorizer(settings: &[(&str, &str)]) -> Result<Authorizer, String> {
    let class =
        ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer");
    let all = std::iter::once(&class).chain(settings);
    Authorizer::new(&all.map(|(key, value)| (key.to_string(), value.to_string())).collect())
}

prop_compose! {
    fn any_acl()(
        id in 0..24_u8,
        resource_type in 2..=3_i8,
        name in select(NAMES),
        pattern_type in code::LITERAL..=code::PREFIXED,
        principal in select(USERS),
        host in select(HOSTS),
        operation in prop_oneof![Just(code::ALL), 3..=11_i8],
        permission_type in 2..=code::ALLOW,
    ) -> Acl {
        let (resource_name, principal, host) = (name.into(), principal.into(), host.0.into());
        let id = Uuid([id; 16]);
        Acl {
            id, resource_type, resource_name, pattern_type, principal, host, operation,
            permission_type,
        }
    }
}

/// The rules as a scan of all ACLs, for alice and a topic.
fn model(acls: &[&Acl], is_open: bool, client: usize, operation: Operation, name: &str) -> bool {
    let of_topic = acls.iter().filter(|acl| {
        acl.resource_type == Resource::Topic as i8
            && match acl.pattern_type {
                code::PREFIXED => name.starts_with(&*acl.resource_name),
                _ => [name, "*"].contains(&&*acl.resource_name),
            }
    });
    let has = |is_allow: bool, operations: &[Operation]| {
        of_topic.clone().any(|acl| {
            (acl.permission_type == code::ALLOW) == is_allow
                && ["User:*", "User:alice"].contains(&&*acl.principal)
                && HOSTS.iter().any(|(host, all)| **host == *acl.host && all.contains(&client))
                && operations.iter().any(|it| [code::ALL, *it as i8].contains(&acl.operation))
        })
    };
    let sufficient: &[Operation] = match operation {
        Describe => &[Describe, Read, Write, Delete, Alter],
        DescribeConfigs => &[DescribeConfigs, AlterConfigs],
        _ => &[operation],
    };
    !has(false, &[operation]) && (has(true, sufficient) || is_open && of_topic.clone().count() == 0)
}

proptest! {
    #[test]
    fn every_snapshot_of_the_index_agrees_with_a_scan(
        steps in prop::collection::vec((prop::collection::vec(any_acl(), 0..12), 0..24_u8), 1..6),
        is_open: bool,
        client in 0..CLIENTS.len(),
    ) {
        let setting = ("allow.everyone.if.no.acl.found", &*is_open.to_string());
        let (mut current, mut acls) = (authorizer(&[setting]).unwrap(), SharedMap::default());
        let mut snapshots = Vec::new();
        for (added, removed) in steps {
            (removed..removed + 8).for_each(|id| drop(acls.remove(&Uuid([id; 16]))));
            added.into_iter().for_each(|acl| drop(acls.insert(acl.id, Arc::new(acl))));
            current.update(&acls);
            snapshots.push((current.clone(), acls.clone()));
        }
        let alice = Principal::user("alice");
        let names: Vec<_> =
            NAMES.iter().flat_map(|it| [it.to_string(), format!("{it}z")]).collect();
        for (authorizer, acls) in &snapshots {
            let access = Access::new(authorizer, &alice, CLIENTS[client].parse().unwrap());
            let acls: Vec<&Acl> = acls.values().map(|acl| &**acl).collect();
            for &operation in Resource::Topic.operations() {
                let mut allows_any = false;
                for name in names.iter().map(String::as_str).chain(["z"]) {
                    let expected = model(&acls, is_open, client, operation, name);
                    let actual = access.allows(operation, Resource::Topic, name);
                    prop_assert_eq!(actual, expected, "{:?} on {}", operation, name);
                    allows_any |= expected;
                }
                prop_assert_eq!(access.allows_any(operation, Resource::Topic), allows_any);
            }
        }
    }
}

#[test]
fn only_super_users_pass_before_the_acls_are_loaded() {
    let settings =
        [("super.users", "User:CN=a,O=b; User:root;"), ("allow.everyone.if.no.acl.found", "TRUE")];
    let mut authorizer = authorizer(&settings).unwrap();
    let allowed = |authorizer: &Authorizer| {
        ["User:CN=a,O=b", "User:root", "Group:root", "User:alice", ":Node:ANONYMOUS"].map(|user| {
            let principal = Principal::parse(user).unwrap();
            Access::new(authorizer, &principal, IpAddr::from([0; 4])).allows_cluster(Alter)
        })
    };
    assert_eq!(allowed(&authorizer), [true, true, false, false, false]);
    authorizer.update(&SharedMap::default());
    assert_eq!(allowed(&authorizer), [true; 5]);
}

#[test]
fn a_setting_that_cannot_be_honoured_is_named() {
    for (key, value) in [("authorizer.class.name", "com.example.Custom"), ("super.users", "root")] {
        let message = authorizer(&[(key, value)]).unwrap_err();
        assert!(message.starts_with(key) && message.contains(value), "{message}");
    }
    assert!(!authorizer(&[("authorizer.class.name", "")]).unwrap().is_enforced());
}
