//! ACLs by resource pattern.
//!
//! A lookup costs one hash probe for the name and one per distinct prefix length, then a binary
//! search for the user in each pattern found. It does not allocate. A clone shares its maps with
//! the original until they change.

use std::net::IpAddr;
use std::sync::Arc;

use base::{CompactSort, Map, Principal, Set, SortedMap, Uuid};
use metadata::Acl;

use crate::host::HostPattern;
use crate::permission::{Operation, Resource, WILDCARD, code, covered_operations};

/// By resource type code.
#[derive(Clone, Debug, Default)]
pub(crate) struct Index([Patterns; Resource::User as usize + 1]);

/// What the ACLs of a resource say about one client.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Matches {
    /// Whether the resource has an ACL for any principal.
    pub(crate) has_acls: bool,
    /// Sets of operations.
    pub(crate) allowed: u16,
    pub(crate) denied: u16,
}

/// The ACLs of one resource type.
#[derive(Clone, Debug, Default)]
struct Patterns {
    /// Includes the wildcard.
    literal: ByName,
    prefixed: ByName,
    /// The number of prefixed ACLs by the length of their prefix.
    prefix_lengths: SortedMap<usize, usize>,
}

type ByName = Arc<Map<Arc<str>, Arc<Entries>>>;

/// The ACLs of one pattern.
#[derive(Clone, Debug, Default)]
struct Entries {
    /// Those of `User:*`.
    everyone: Vec<Entry>,
    /// The others, sorted by the principal's name.
    named: Vec<Entry>,
}

#[derive(Clone, Debug)]
struct Entry {
    id: Uuid,
    kind: Arc<str>,
    name: Arc<str>,
    host: HostPattern,
    is_allow: bool,
    operations: u16,
}

impl Index {
    /// Removes ACLs that were added before, and adds others. It passes over the entries of a
    /// pattern a fixed number of times, however many of them change.
    pub(crate) fn update(&mut self, removed: &[&Acl], added: &[&Acl]) {
        let removed_ids: Set<Uuid> = removed.iter().map(|acl| acl.id).collect();
        self.for_each_pattern(removed, |entries| {
            entries.everyone.retain(|entry| !removed_ids.contains(&entry.id));
            entries.named.retain(|entry| !removed_ids.contains(&entry.id));
        });
        let mut unsorted = Vec::new();
        for (acl, change) in removed.iter().map(|it| (it, -1)).chain(added.iter().map(|it| (it, 1)))
        {
            let Some(patterns) = self.0.get_mut(acl.resource_type as usize) else { continue };
            if acl.pattern_type == code::PREFIXED {
                patterns.count_prefix(acl.resource_name.len(), change);
            }
            if change > 0 {
                let entries = patterns.names_mut(acl).entry(Arc::clone(&acl.resource_name));
                if !Arc::make_mut(entries.or_default()).push(acl) {
                    unsorted.push(*acl);
                }
            }
        }
        self.for_each_pattern(&unsorted, |entries| {
            entries.named.compact_sort_by(|a, b| a.name.cmp(&b.name))
        });
    }

    /// Changes each distinct pattern of `acls`, and drops it if it is empty then.
    fn for_each_pattern(&mut self, acls: &[&Acl], mut change: impl FnMut(&mut Entries)) {
        let mut seen = Set::default();
        for acl in acls {
            let is_prefixed = acl.pattern_type == code::PREFIXED;
            let Some(patterns) = self.0.get_mut(acl.resource_type as usize) else { continue };
            if seen.insert((acl.resource_type, is_prefixed, &*acl.resource_name)) {
                let names = patterns.names_mut(acl);
                let entries =
                    Arc::make_mut(names.get_mut(&*acl.resource_name).expect("it was added"));
                change(entries);
                if entries.everyone.is_empty() && entries.named.is_empty() {
                    names.remove(&*acl.resource_name);
                }
            }
        }
    }

    pub(crate) fn lookup(
        &self,
        principal: &Principal,
        address: IpAddr,
        resource: Resource,
        name: &str,
    ) -> Matches {
        let patterns = &self.0[resource as usize];
        matches(patterns.covering(name).chain(patterns.literal.get(name)), principal, address)
    }

    /// Whether some pattern allows `operation`, and no equal or wider pattern denies it. Scans all
    /// patterns of the type.
    pub(crate) fn allows_any(
        &self,
        principal: &Principal,
        address: IpAddr,
        operation: Operation,
        resource: Resource,
    ) -> bool {
        let (patterns, bit) = (&self.0[resource as usize], operation.bit());
        patterns.literal.iter().chain(patterns.prefixed.iter()).any(|(name, entries)| {
            let own = matches(std::iter::once(entries), principal, address);
            own.allowed & !own.denied & bit != 0
                && matches(patterns.covering(name), principal, address).denied & bit == 0
        })
    }
}

impl Patterns {
    /// The wildcard and the prefixes of `name`.
    fn covering<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Arc<Entries>> {
        let lengths = self.prefix_lengths.keys().take_while(move |length| **length <= name.len());
        let prefixes = lengths.filter_map(move |length| self.prefixed.get(name.get(..*length)?));
        prefixes.chain(self.literal.get(WILDCARD))
    }

    fn count_prefix(&mut self, length: usize, change: isize) {
        let count = self.prefix_lengths.entry(length).or_default();
        *count = count.checked_add_signed(change).expect("it was added");
        if *count == 0 {
            self.prefix_lengths.remove(&length);
        }
    }

    fn names_mut(&mut self, acl: &Acl) -> &mut Map<Arc<str>, Arc<Entries>> {
        let is_prefixed = acl.pattern_type == code::PREFIXED;
        Arc::make_mut(if is_prefixed { &mut self.prefixed } else { &mut self.literal })
    }
}

impl Entries {
    /// Returns false if the caller has to restore the order.
    fn push(&mut self, acl: &Acl) -> bool {
        let (kind, name) = acl.principal.split_once(':').unwrap_or(("", ""));
        let is_allow = acl.permission_type == code::ALLOW;
        let entry = Entry {
            id: acl.id,
            kind: Arc::from(kind),
            name: Arc::from(name),
            host: HostPattern::parse(&acl.host),
            is_allow,
            operations: covered_operations(acl.operation, is_allow),
        };
        let is_everyone = (kind, name) == (Principal::USER, WILDCARD);
        let list = if is_everyone { &mut self.everyone } else { &mut self.named };
        let is_in_order = list.last().is_none_or(|last| last.name <= entry.name);
        // Most patterns have one entry.
        list.reserve_exact(usize::from(list.is_empty()));
        list.push(entry);
        is_in_order
    }

    fn position(&self, name: &str) -> usize {
        self.named.partition_point(|entry| &*entry.name < name)
    }
}

fn matches<'a>(
    patterns: impl Iterator<Item = &'a Arc<Entries>>,
    principal: &Principal,
    address: IpAddr,
) -> Matches {
    let (kind, name): (&str, &str) = (&*principal.kind, &*principal.name);
    let mut found = Matches::default();
    for entries in patterns {
        found.has_acls = true;
        let own = entries.named[entries.position(name)..].iter();
        let own = own.take_while(|entry| &*entry.name == name).filter(|it| &*it.kind == kind);
        for entry in own.chain(&entries.everyone).filter(|entry| entry.host.contains(address)) {
            let set = if entry.is_allow { &mut found.allowed } else { &mut found.denied };
            *set |= entry.operations;
        }
    }
    found
}
