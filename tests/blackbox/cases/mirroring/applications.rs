//! The clients of `mirrored.py`, with what they have written and read on either cluster.

use std::collections::{BTreeMap, BTreeSet};

use blackbox::{Running, python};

#[derive(Default)]
pub(super) struct Applications {
    /// The bootstrap servers of the cluster in use.
    pub(super) servers: String,
    offset_reset: String,
    committed: BTreeSet<String>,
    read_by_group: BTreeMap<String, BTreeSet<String>>,
}

impl Applications {
    pub(super) fn new(servers: String, offset_reset: &str) -> Self {
        Self { servers, offset_reset: offset_reset.to_owned(), ..Self::default() }
    }

    /// Writes plain, committed and aborted records.
    pub(super) fn write(&mut self) {
        let values = self.run(&["write", &self.committed.len().to_string()]);
        self.committed.extend(values.lines().map(str::to_owned));
    }

    pub(super) fn abandon_transaction(&self) {
        self.run(&["abandon"]);
    }

    /// Lets a group read to the end. Returns the number of records that it had read before.
    pub(super) fn read(&mut self, group: &str) -> usize {
        let values = self.run(&["read", group, &self.offset_reset]);
        let read = self.read_by_group.entry(group.to_owned()).or_default();
        let mut repeated = 0;
        for value in values.lines() {
            assert!(self.committed.contains(value), "{group} read the uncommitted `{value}`");
            repeated += usize::from(!read.insert(value.to_owned()));
        }
        repeated
    }

    /// The number of committed records that a group has never read.
    pub(super) fn unread(&self, group: &str) -> usize {
        self.committed.difference(&self.read_by_group[group]).count()
    }

    fn run(&self, arguments: &[&str]) -> String {
        let mut command = python("mirrored.py");
        Running::start(command.arg(&self.servers).args(arguments)).finish().ok().stdout
    }
}
