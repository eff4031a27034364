//! The names of an ACL's codes in commands and in the console.

use crate::permission::code::ANY;

/// Names in the order of their codes, which follow [`ANY`].
#[derive(Clone, Copy, Debug)]
pub struct Names(&'static str);

/// `ResourceType`.
pub const RESOURCE_TYPES: Names =
    Names("topic group cluster transactional-id delegation-token user");
/// `PatternType`.
pub const PATTERNS: Names = Names("match literal prefixed");
/// `AclPermissionType`.
pub const PERMISSIONS: Names = Names("deny allow");
/// `AclOperation`.
pub const OPERATIONS: Names = Names(
    "all read write create delete alter describe cluster-action describe-configs alter-configs \
     idempotent-write create-tokens describe-tokens two-phase-commit",
);

impl Names {
    /// All names.
    pub fn all(self) -> impl Iterator<Item = &'static str> {
        self.0.split(' ')
    }

    /// Ignores case.
    pub fn code(self, name: &str) -> Option<i8> {
        (ANY + 1..).zip(self.all()).find(|(_, it)| it.eq_ignore_ascii_case(name)).map(|it| it.0)
    }

    /// `unknown` for the code of a later release.
    pub fn name(self, code: i8) -> &'static str {
        (ANY + 1..).zip(self.all()).find(|(it, _)| *it == code).map_or("unknown", |it| it.1)
    }
}
