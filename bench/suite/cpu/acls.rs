//! An authorizer with many ACLs.

use client::{Client, succeeded};
use protocol::CreateAclsRequest;
use protocol::create_acls_request::AclCreation;

/// There are no super users, because they skip the lookup.
pub(super) const SETTINGS: &[(&str, &str)] = &[
    ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
    ("allow.everyone.if.no.acl.found", "true"),
];
/// Of the topics that the client may use.
pub(super) const ALLOWED_PREFIX: &str = "load";
const TOPIC: i8 = 2;
const LITERAL: i8 = 3;
const PREFIXED: i8 = 4;
const ALL_OPERATIONS: i8 = 2;
const ALLOW: i8 = 3;

/// Creates `count` ACLs, of which one applies to the loaded topics.
pub(super) fn create(client: &mut Client, count: usize) -> Result<(), String> {
    let allow = |user: &str, name: &str, resource_pattern_type| AclCreation {
        resource_type: TOPIC,
        resource_name: name.into(),
        resource_pattern_type,
        principal: format!("User:{user}").into(),
        host: "*".into(),
        operation: ALL_OPERATIONS,
        permission_type: ALLOW,
        ..Default::default()
    };
    let other =
        |n: usize| allow(&format!("u{n}"), &format!("team{n}."), [LITERAL, PREFIXED][n % 2]);
    let all: Vec<_> =
        (1..count).map(other).chain([allow("ANONYMOUS", ALLOWED_PREFIX, PREFIXED)]).collect();
    all.chunks(1_000).try_for_each(|creations| {
        let request = CreateAclsRequest { creations: creations.to_vec(), ..Default::default() };
        let response = client.call(&request)?;
        Ok(response
            .results
            .iter()
            .try_for_each(|result| succeeded("CreateAcls", result.error_code))?)
    })
}
