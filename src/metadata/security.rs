//! ACLs, SCRAM credentials, delegation tokens and client quotas. Other crates enforce them.

use std::cmp::Ordering;
use std::sync::Arc;

use base::{SortedMap, Uuid};
use bytes::Bytes;

/// An ACL, with protocol codes for its enums (`StandardAcl`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Acl {
    /// The ACL's id.
    pub id: Uuid,
    /// `ResourceType`.
    pub resource_type: i8,
    /// The resource's name, or a prefix of it.
    pub resource_name: Arc<str>,
    /// `PatternType`.
    pub pattern_type: i8,
    /// The principal, such as `User:name`.
    pub principal: Arc<str>,
    /// The client address, a subnet or `*`.
    pub host: Arc<str>,
    /// `AclOperation`.
    pub operation: i8,
    /// `AclPermissionType`.
    pub permission_type: i8,
}

/// The fields of an ACL besides its id: the resource type, pattern type, operation and permission
/// type, and the resource name, principal and host.
pub type AclBinding<'a> = ([i8; 4], [&'a str; 3]);

impl Acl {
    pub(crate) fn binding(&self) -> AclBinding<'_> {
        let codes = [self.resource_type, self.pattern_type, self.operation, self.permission_type];
        (codes, [&self.resource_name, &self.principal, &self.host])
    }
}

/// Orders ACLs by their bindings, and equal ones by their ids.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ByBinding(pub(crate) Arc<Acl>);

impl Ord for ByBinding {
    fn cmp(&self, other: &Self) -> Ordering {
        (self.0.binding(), self.0.id).cmp(&(other.0.binding(), other.0.id))
    }
}

impl PartialOrd for ByBinding {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// The key of a SCRAM credential.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ScramUser {
    /// `ScramMechanism`: 1 is SCRAM-SHA-256, 2 is SCRAM-SHA-512.
    pub mechanism: i8,
    /// The user.
    pub name: Arc<str>,
}

/// A SCRAM credential (RFC 5802).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScramCredential {
    /// The salt.
    pub salt: Bytes,
    /// Verifies the client's proof.
    pub stored_key: Bytes,
    /// Computes the server's signature.
    pub server_key: Bytes,
    /// The PBKDF2 iteration count.
    pub iterations: i32,
}

/// Pairs of entity type (`user`, `client-id`, `ip`) and name, sorted. `None` is the default entity.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuotaEntity(pub Vec<(Arc<str>, Option<Arc<str>>)>);

/// Names come first: most entities have the same types, so that halves the comparisons.
impl Ord for QuotaEntity {
    fn cmp(&self, other: &Self) -> Ordering {
        for ((kind, name), (other_kind, other_name)) in self.0.iter().zip(&other.0) {
            let order = name.cmp(other_name).then_with(|| kind.cmp(other_kind));
            if order.is_ne() {
                return order;
            }
        }
        self.0.len().cmp(&other.0.len())
    }
}

impl PartialOrd for QuotaEntity {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// One entity's quota values by key.
pub type Quotas = SortedMap<Arc<str>, f64>;
