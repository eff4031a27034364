//! A simulated disk. A crash loses a random suffix of the unsynced operations.

use std::collections::VecDeque;

use base::{Offset, Random};
use records::Batch;

use crate::log::EpochOffset;
use crate::snapshot::SnapshotId;
use crate::*;

/// The control state of a snapshot.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct SnapshotState {
    pub(super) id: SnapshotId,
    pub(super) kraft_version: i16,
    pub(super) voters: Option<VoterSet>,
}

#[derive(Clone, Debug)]
enum Operation {
    Append(Batch),
    Truncate(Offset),
}

pub(super) struct Disk {
    pub(super) election: Option<ElectionState>,
    committed: Offset,
    /// Oldest first; never empty.
    snapshots: Vec<SnapshotState>,
    durable: Vec<Batch>,
    /// `durable` with `unsynced` applied.
    pub(super) log: Vec<Batch>,
    unsynced: VecDeque<Operation>,
    issued: u64,
    synced: u64,
    /// The sequence number of the last truncation.
    truncated: u64,
    /// An invalid operation that Raft requested.
    pub(super) violation: Option<String>,
}

impl Disk {
    pub(super) fn new(snapshot: SnapshotState) -> Self {
        Self {
            election: None,
            committed: Offset(0),
            snapshots: vec![snapshot],
            durable: Vec::new(),
            log: Vec::new(),
            unsynced: VecDeque::new(),
            issued: 0,
            synced: 0,
            truncated: 0,
            violation: None,
        }
    }

    pub(super) fn load_into(&self, raft: &mut Raft) {
        let newest = self.newest();
        let bytes = super::net::SNAPSHOT_BYTES;
        raft.on_snapshot(newest.id, bytes, newest.kraft_version, newest.voters.clone());
        for snapshot in &self.snapshots {
            raft.add_snapshot(snapshot.id, bytes);
        }
        let end = newest.id.end_offset;
        for batch in self.log.iter().filter(|batch| batch.header().base_offset >= end) {
            raft.on_batch(batch).expect("valid batch");
        }
        raft.restore_committed(self.committed);
    }

    /// Stores as much of the offset as is durable.
    pub(super) fn store_committed(&mut self, offset: Offset) {
        let durable = self.durable.last().map(|batch| batch.header().next_offset());
        if let Some(durable) = durable.filter(|_| self.synced >= self.truncated) {
            self.committed = self.committed.max(offset.min(durable));
        }
    }

    fn newest(&self) -> &SnapshotState {
        self.snapshots.last().expect("a snapshot exists")
    }

    pub(super) fn start(&self) -> Offset {
        self.log.first().map_or(self.newest().id.end_offset, |batch| batch.header().base_offset)
    }

    pub(super) fn end(&self) -> EpochOffset {
        self.log.last().map_or(self.newest().id.into(), |batch| EpochOffset {
            epoch: batch.header().leader_epoch,
            offset: batch.header().next_offset(),
        })
    }

    /// Returns the operation's sequence number.
    pub(super) fn append(&mut self, batch: Batch) -> u64 {
        let (base, end) = (batch.header().base_offset, self.end().offset);
        if base != end {
            self.violation =
                Some(format!("a batch at {base} is appended to a log that ends at {end}"));
        }
        self.log.push(batch.clone());
        self.issue(Operation::Append(batch))
    }

    pub(super) fn truncate(&mut self, offset: Offset) {
        truncate_to(&mut self.log, offset);
        let end = self.end().offset;
        if end != offset {
            self.violation = Some(format!("truncation to {offset} splits the batch at {end}"));
        }
        self.truncated = self.issue(Operation::Truncate(offset));
    }

    fn issue(&mut self, operation: Operation) -> u64 {
        self.unsynced.push_back(operation);
        self.issued += 1;
        self.issued
    }

    /// Syncs up to a sequence number. Returns the durable offset, unless a truncation followed.
    pub(super) fn synced(&mut self, operations: u64) -> Option<Offset> {
        while self.synced < operations {
            let operation = self.unsynced.pop_front().expect("an unsynced operation");
            apply(&mut self.durable, operation);
            self.synced += 1;
        }
        let end = self.durable.last().map(|batch| batch.header().next_offset());
        (operations >= self.truncated).then(|| end.unwrap_or(self.newest().id.end_offset))
    }

    /// Keeps the synced operations and some of those after them.
    pub(super) fn crash(&mut self, random: &mut Random) {
        let kept = random.below(self.unsynced.len() as u64 + 1);
        for _ in 0..kept {
            let operation = self.unsynced.pop_front().expect("an unsynced operation");
            apply(&mut self.durable, operation);
        }
        self.unsynced.clear();
        self.synced = self.issued;
        self.log.clone_from(&self.durable);
        // A snapshot can be durable before its records are. The node then empties its log.
        if self.end().offset < self.newest().id.end_offset {
            self.durable.clear();
            self.log.clear();
        }
    }

    pub(super) fn install(&mut self, snapshot: SnapshotState) {
        self.snapshots = vec![snapshot];
        self.log.clear();
        self.durable.clear();
        self.unsynced.clear();
        self.synced = self.issued;
    }

    /// Snapshots the log below `end`, unless the latest snapshot covers it.
    pub(super) fn snapshot_at(&mut self, end: Offset) -> Option<SnapshotState> {
        let newest = self.newest();
        if end <= newest.id.end_offset {
            return None;
        }
        let (mut kraft_version, mut voters) = (newest.kraft_version, newest.voters.clone());
        let from = newest.id.end_offset;
        let mut epoch = newest.id.epoch;
        for batch in &self.log {
            let header = batch.header();
            if header.base_offset < from || header.base_offset >= end {
                continue;
            }
            epoch = header.leader_epoch;
            if header.is_control() {
                for record in control_records(batch).expect("valid input") {
                    match record {
                        ControlRecord::KraftVersion(version) => kraft_version = version,
                        ControlRecord::Voters(set) => voters = Some(set),
                        _ => {}
                    }
                }
            }
        }
        let snapshot =
            SnapshotState { id: SnapshotId { end_offset: end, epoch }, kraft_version, voters };
        self.snapshots.push(snapshot.clone());
        Some(snapshot)
    }

    /// Keeps only the latest snapshot and the log after it.
    pub(super) fn drop_old_snapshots(&mut self) -> Vec<SnapshotId> {
        let newest = self.snapshots.pop().expect("a snapshot exists");
        let end = newest.id.end_offset;
        let dropped = self.snapshots.drain(..).map(|snapshot| snapshot.id).collect();
        self.snapshots.push(newest);
        // Sync first, so that a crash cannot reapply batches that the snapshot covers.
        while let Some(operation) = self.unsynced.pop_front() {
            apply(&mut self.durable, operation);
            self.synced += 1;
        }
        self.durable.retain(|batch| batch.header().base_offset >= end);
        self.log.retain(|batch| batch.header().base_offset >= end);
        dropped
    }
}

fn apply(log: &mut Vec<Batch>, operation: Operation) {
    match operation {
        Operation::Append(batch) => log.push(batch),
        Operation::Truncate(offset) => truncate_to(log, offset),
    }
}

fn truncate_to(log: &mut Vec<Batch>, offset: Offset) {
    log.retain(|batch| batch.header().next_offset() <= offset);
}
