//! Counts the groups of unsupported types in a log, to warn the operator who migrates a directory.
//! Their records stay in the log, also through compaction.

use std::collections::BTreeMap;

use protocol::{GroupRecord, Str};

/// The label for records of unknown types, which cannot be attributed to groups.
const UNKNOWN: &str = "unknown";

/// The group type that a record belongs to, or `None` for a supported type.
fn kind_of(record: &GroupRecord) -> Option<&'static str> {
    match record.kind() {
        0..=8 | 10..=16 => None,
        17..=23 => Some("streams"),
        _ => Some(UNKNOWN),
    }
}

/// The unsupported groups and records replayed so far.
#[derive(Debug, Default)]
pub(crate) struct Unserved {
    /// Groups with their kind, known by their records only.
    kinds: BTreeMap<Str, &'static str>,
    /// Records that are no tombstones, by kind.
    records: BTreeMap<&'static str, u64>,
}

impl Unserved {
    /// Counts a record if its type is unsupported.
    pub(crate) fn count(&mut self, record: &GroupRecord, is_tombstone: bool) {
        if let Some(kind) = kind_of(record).filter(|_| !is_tombstone) {
            *self.records.entry(kind).or_default() += 1;
        }
    }

    /// There is such a group.
    pub(crate) fn add(&mut self, id: Str, kind: &'static str) {
        self.kinds.insert(id, kind);
    }

    /// There is no such group any more.
    pub(crate) fn remove(&mut self, id: &str) {
        self.kinds.remove(id);
    }

    /// Whether a group is of such a kind.
    pub(crate) fn has(&self, id: &str) -> bool {
        self.kinds.contains_key(id)
    }

    /// A summary for the log, if there is anything to report. Uncompacted records count too.
    ///
    /// `streams groups: 1 (3 records)`
    pub(crate) fn summary(&self) -> Option<String> {
        let parts = self.records.iter().filter_map(|(kind, records)| {
            let groups = self.kinds.values().filter(|own| *own == kind).count();
            match (groups, *kind) {
                (_, UNKNOWN) => Some(format!("records of unknown types: {records}")),
                (0, _) => None,
                _ => Some(format!("{kind} groups: {groups} ({records} records)")),
            }
        });
        let parts: Vec<String> = parts.collect();
        (!parts.is_empty()).then(|| parts.join(", "))
    }
}
