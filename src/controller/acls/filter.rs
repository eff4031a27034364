//! The filters of DescribeAcls and DeleteAcls (`AclBindingFilter`).

use acl::WILDCARD;
use acl::code::{ANY, MATCH, PREFIXED};
use base::SortedSet;
use metadata::Acl;

/// The resource type, pattern type, operation and permission type of an ACL or a filter.
pub(super) type Codes = [i8; 4];

/// A missing string matches everything.
pub(super) struct Filter<'a> {
    pub(super) codes: Codes,
    pub(super) name: Option<&'a str>,
    pub(super) principal: Option<&'a str>,
    pub(super) host: Option<&'a str>,
}

impl Filter<'_> {
    pub(super) fn matches(&self, acl: &Acl) -> bool {
        let [resource_type, pattern_type, operation, permission_type] = self.codes;
        [ANY, acl.resource_type].contains(&resource_type)
            && [ANY, MATCH, acl.pattern_type].contains(&pattern_type)
            && [ANY, acl.operation].contains(&operation)
            && [ANY, acl.permission_type].contains(&permission_type)
            && self.principal.is_none_or(|principal| *principal == *acl.principal)
            && self.host.is_none_or(|host| *host == *acl.host)
            && self.name.is_none_or(|name| match (pattern_type, acl.pattern_type) {
                (MATCH, PREFIXED) => name.starts_with(&*acl.resource_name),
                (MATCH, _) => [name, WILDCARD].contains(&&*acl.resource_name),
                _ => *name == *acl.resource_name,
            })
    }

    /// The resource names that matching ACLs can have, given the lengths of all prefixes in use.
    /// `None` stands for any name.
    pub(super) fn names(&self, prefix_lengths: &SortedSet<usize>) -> Option<SortedSet<&str>> {
        let (name, [_, pattern_type, ..]) = (self.name?, self.codes);
        let lengths = prefix_lengths.iter().take_while(|length| **length < name.len());
        let others = lengths.filter_map(|length| name.get(..*length)).chain([WILDCARD]);
        Some(others.take_while(|_| pattern_type == MATCH).chain([name]).collect())
    }
}
