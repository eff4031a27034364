//! Raft's safety invariants.

use base::{LeaderEpoch, Offset, SortedMap};

use super::disk::Disk;
use crate::*;

/// The fingerprint of a committed batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Committed {
    next: Offset,
    epoch: LeaderEpoch,
    crc: u32,
}

#[derive(Default)]
pub(super) struct Checks {
    pub(super) violation: Option<String>,
    leaders: SortedMap<LeaderEpoch, ReplicaKey>,
    /// Keyed by base offset, with the epoch in which the commit was first observed.
    committed: SortedMap<Offset, (Committed, LeaderEpoch)>,
    high_watermarks: SortedMap<ReplicaKey, Offset>,
    votes: SortedMap<(ReplicaKey, LeaderEpoch), ReplicaKey>,
    /// The committed offset at the end of the fault phase.
    pub(super) healed_at: Option<Offset>,
}

impl Checks {
    pub(super) fn fail(&mut self, message: String) {
        self.violation.get_or_insert(message);
    }

    pub(super) fn committed_end(&self) -> Offset {
        self.committed.last_key_value().map_or(Offset(0), |(_, (batch, _))| batch.next)
    }

    pub(super) fn reported_high_watermark(&self, key: ReplicaKey) -> Option<Offset> {
        self.high_watermarks.get(&key).copied()
    }

    /// The high watermark is not persistent.
    pub(super) fn on_start(&mut self, key: ReplicaKey) {
        self.high_watermarks.remove(&key);
    }

    /// Checks election safety and leader completeness.
    pub(super) fn on_elected(&mut self, key: ReplicaKey, disk: &Disk, epoch: LeaderEpoch) {
        let leader = *self.leaders.entry(epoch).or_insert(key);
        if leader != key {
            self.fail(format!("{leader:?} and {key:?} lead in epoch {epoch}"));
        }
        let start = disk.start();
        let is_missing = |base: Offset, (batch, committed_in): &(Committed, LeaderEpoch)| {
            *committed_in < epoch && !contains_batch(disk, base, batch)
        };
        let mut later = self.committed.range(start..);
        if let Some((base, (batch, _))) = later.find(|(base, batch)| is_missing(**base, batch)) {
            let (base, batch) = (*base, *batch);
            self.fail(format!("{key:?} leads in epoch {epoch} without {batch:?} at {base}"));
        }
    }

    /// Checks that the high watermark is monotonic and that replicas agree on committed batches.
    pub(super) fn high_watermark(
        &mut self,
        key: ReplicaKey,
        disk: &Disk,
        current_epoch: LeaderEpoch,
        offset: Offset,
    ) {
        let before = self.high_watermarks.insert(key, offset).unwrap_or(Offset(0));
        if offset < before {
            self.fail(format!("the high watermark of {key:?} fell from {before} to {offset}"));
        }
        if offset > disk.end().offset {
            self.fail(format!("the high watermark {offset} of {key:?} exceeds its log end"));
        }
        for batch in &disk.log {
            let header = batch.header();
            if header.base_offset < before || header.base_offset >= offset {
                continue;
            }
            let (next, epoch, crc) = (header.next_offset(), header.leader_epoch, header.crc);
            let own = Committed { next, epoch, crc };
            let (known, _) =
                *self.committed.entry(header.base_offset).or_insert((own, current_epoch));
            if known != own {
                let base = header.base_offset;
                self.fail(format!("{key:?} has {own:?} at {base}, where {known:?} is committed"));
            }
        }
    }

    /// A Vote request implies the candidate's own vote. A voter has one vote per epoch.
    pub(super) fn on_request_sent(&mut self, from: ReplicaKey, request: &Request) {
        if let RequestBody::Vote(vote) = &request.body
            && !vote.pre_vote
        {
            self.on_vote(from, vote.epoch, from);
        }
    }

    pub(super) fn on_vote(&mut self, voter: ReplicaKey, epoch: LeaderEpoch, candidate: ReplicaKey) {
        let voted = *self.votes.entry((voter, epoch)).or_insert(candidate);
        if voted != candidate {
            self.fail(format!("{voter:?} votes for {voted:?} and {candidate:?} in epoch {epoch}"));
        }
    }
}

fn contains_batch(disk: &Disk, base: Offset, wanted: &Committed) -> bool {
    let starts_at_base = |batch: &records::Batch| batch.header().base_offset == base;
    disk.log.iter().find(|batch| starts_at_base(batch)).is_some_and(|batch| {
        batch.header().crc == wanted.crc && batch.header().leader_epoch == wanted.epoch
    })
}
