//! Operations and resource types, with their protocol codes.

use protocol::ErrorCode;

/// The name of the only [`Resource::Cluster`].
pub const CLUSTER_NAME: &str = "kafka-cluster";
/// Matches every host, user or literal resource name.
pub const WILDCARD: &str = "*";

/// The protocol codes in ACLs and filters besides [`Operation`] and [`Resource`].
pub mod code {
    /// In a filter: every resource type, pattern type, operation or permission type.
    pub const ANY: i8 = 1;
    /// The operation that includes all others.
    pub const ALL: i8 = 2;
    /// The pattern type of a filter for all ACLs that apply to a name.
    pub const MATCH: i8 = 2;
    /// The pattern type of a full name or the wildcard.
    pub const LITERAL: i8 = 3;
    /// The pattern type of a prefix.
    pub const PREFIXED: i8 = 4;
    /// The permission type that allows. The other one denies.
    pub const ALLOW: i8 = 3;
}

/// An operation on a resource type.
pub type Permission = (Operation, Resource);

/// Kafka's `AclOperation`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum Operation {
    Read = 3,
    Write = 4,
    Create = 5,
    Delete = 6,
    Alter = 7,
    Describe = 8,
    ClusterAction = 9,
    DescribeConfigs = 10,
    AlterConfigs = 11,
    IdempotentWrite = 12,
    CreateTokens = 13,
    DescribeTokens = 14,
    TwoPhaseCommit = 15,
}

/// Kafka's `ResourceType`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum Resource {
    Topic = 2,
    Group = 3,
    Cluster = 4,
    TransactionalId = 5,
    DelegationToken = 6,
    User = 7,
}

impl Operation {
    /// Its bit in a set of operations, as in the authorized-operations fields (KIP-430).
    pub(crate) const fn bit(self) -> u16 {
        1 << (self as u16)
    }
}

impl Resource {
    /// The error code of a denied operation.
    pub fn error(self) -> ErrorCode {
        match self {
            Self::Topic => ErrorCode::TOPIC_AUTHORIZATION_FAILED,
            Self::Group => ErrorCode::GROUP_AUTHORIZATION_FAILED,
            Self::Cluster => ErrorCode::CLUSTER_AUTHORIZATION_FAILED,
            Self::TransactionalId => ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
            Self::DelegationToken | Self::User => ErrorCode::DELEGATION_TOKEN_AUTHORIZATION_FAILED,
        }
    }

    /// The operations that exist for this type.
    pub(crate) fn operations(self) -> &'static [Operation] {
        use Operation::*;
        match self {
            Self::Topic => {
                &[Read, Write, Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs]
            }
            Self::Group => &[Read, Delete, Describe, DescribeConfigs, AlterConfigs],
            Self::Cluster => &[
                Create,
                Alter,
                Describe,
                ClusterAction,
                DescribeConfigs,
                AlterConfigs,
                IdempotentWrite,
            ],
            Self::TransactionalId => &[Write, Describe, TwoPhaseCommit],
            Self::DelegationToken => &[Describe],
            Self::User => &[CreateTokens, DescribeTokens],
        }
    }
}

/// Names the operation and the resource type of an ACL, as in `Read on Topic`.
pub fn describe_codes(operation: i8, resource: i8) -> String {
    use Resource::*;
    let types = [Topic, Group, Cluster, TransactionalId, DelegationToken, User];
    let known = types.iter().flat_map(|it| it.operations()).find(|it| **it as i8 == operation);
    let operation = match known {
        Some(known) => format!("{known:?}"),
        None if operation == code::ALL => "All".to_owned(),
        None => operation.to_string(),
    };
    match types.iter().find(|it| **it as i8 == resource) {
        Some(known) => format!("{operation} on {known:?}"),
        None => format!("{operation} on {resource}"),
    }
}

/// The set of operations that an ACL allows or denies. Only allowing implies other operations.
pub(crate) fn covered_operations(operation: i8, is_allow: bool) -> u16 {
    use Operation::*;
    let named: u16 = match operation {
        code::ALL => u16::MAX,
        3..=15 => 1 << operation,
        _ => 0,
    };
    let implied = |by: u16, it: Operation| if is_allow && named & by != 0 { it.bit() } else { 0 };
    named
        | implied(Read.bit() | Write.bit() | Delete.bit() | Alter.bit(), Describe)
        | implied(AlterConfigs.bit(), DescribeConfigs)
}
