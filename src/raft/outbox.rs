//! Raft's outputs, each held until all earlier changes of `quorum-state` are durable.

use std::collections::VecDeque;

use base::{LeaderEpoch, NodeId, Offset};
use bytes::Bytes;
use records::Batch;

use crate::election::ElectionState;
use crate::messages::{Peer, Reply, Request, RequestId};
use crate::snapshot::SnapshotId;

/// An action for the caller. Log operations must be executed in order.
#[derive(Clone, Debug, PartialEq)]
pub enum Output {
    /// Replace and sync `quorum-state`, then pass the token to
    /// [`crate::Raft::on_election_written`]. At most one write is in flight.
    WriteElection(ElectionState, ElectionWritten),
    /// Append and sync a batch, then call [`crate::Raft::on_synced`].
    Append(Batch),
    /// Remove the records from this offset on, then call [`crate::Raft::on_truncated`]. Syncs
    /// reported after that call must refer to the truncated log.
    Truncate(Offset),
    /// Send a request, and report its response or failure to [`crate::Raft::on_response`].
    Send {
        /// The destination.
        to: Peer,
        /// The correlation id.
        id: RequestId,
        /// The request.
        request: Request,
    },
    /// Send a response.
    Reply {
        /// The inbound request's id.
        id: RequestId,
        /// The response.
        reply: Reply,
    },
    /// This replica became the leader of the epoch.
    Leading(LeaderEpoch),
    /// The election state changed, and this replica is not the leader.
    Following {
        /// The epoch.
        epoch: LeaderEpoch,
        /// Its leader, once it is known.
        leader: Option<NodeId>,
    },
    /// All records below this offset are committed.
    HighWatermark(Offset),
    /// Store a chunk of a snapshot download. Position 0 starts a new download.
    SnapshotChunk {
        /// The snapshot.
        id: SnapshotId,
        /// The chunk's byte position.
        position: u64,
        /// The bytes.
        bytes: Bytes,
    },
    /// Validate and sync the downloaded snapshot, and empty the log so that it starts at the
    /// snapshot's end. Then call [`crate::Raft::on_snapshot_installed`], or
    /// [`crate::Raft::on_snapshot_rejected`] if the snapshot is invalid.
    InstallSnapshot(SnapshotId),
    /// The leader lacks records that this replica knows to be committed. The replica has halted,
    /// and has told the other voters if it is one. Stop the node.
    Conflict {
        /// That leader.
        leader: NodeId,
    },
    /// This voter has halted with an [`Output::Conflict`] of its own.
    ConflictReported(NodeId),
}

/// Identifies a write of `quorum-state`. Returning it releases the outputs that wait for the write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ElectionWritten(u64);

#[derive(Clone, Debug, Default)]
pub(crate) struct Outbox {
    /// Each output with the sequence number of the write that it waits for.
    waiting: VecDeque<(u64, Output)>,
    unwritten: Option<ElectionState>,
    /// Write sequence numbers: `durable <= started <= requested`.
    requested: u64,
    started: u64,
    durable: u64,
    /// Planted fault: outputs do not wait.
    #[cfg(test)]
    pub(crate) skips_sync: bool,
}

impl Outbox {
    /// Holds all later outputs until `state`, or a newer state, is durable.
    pub(crate) fn write_election(&mut self, state: ElectionState) {
        self.requested += 1;
        self.unwritten = Some(state);
    }

    pub(crate) fn push(&mut self, output: Output) {
        self.waiting.push_back((self.requested, output));
    }

    pub(crate) fn is_durable(&self) -> bool {
        self.durable == self.requested
    }

    pub(crate) fn len(&self) -> usize {
        self.waiting.len()
    }

    pub(crate) fn on_written(&mut self, written: ElectionWritten) {
        assert!(written.0 == self.started && self.durable < self.started, "stale write token");
        self.durable = self.started;
    }

    /// Releases the unblocked outputs and starts the next write. Only the newest state is written.
    pub(crate) fn drain(&mut self, out: &mut Vec<Output>) {
        while self.waiting.front().is_some_and(|(sequence, _)| self.is_released(*sequence)) {
            let (_, output) = self.waiting.pop_front().expect("the queue is not empty");
            out.push(output);
        }
        if self.started == self.durable
            && let Some(state) = self.unwritten.take()
        {
            self.started = self.requested;
            out.push(Output::WriteElection(state, ElectionWritten(self.started)));
        }
    }

    fn is_released(&self, sequence: u64) -> bool {
        #[cfg(test)]
        if self.skips_sync {
            return true;
        }
        sequence <= self.durable
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outputs_wait_for_the_election_write_and_writes_coalesce() {
        let state = |epoch| ElectionState { epoch: LeaderEpoch(epoch), ..ElectionState::NONE };
        let output = |offset| Output::HighWatermark(Offset(offset));
        let mut outbox = Outbox::default();
        let mut out = Vec::new();
        outbox.push(output(1));
        outbox.write_election(state(1));
        outbox.push(output(2));
        outbox.drain(&mut out);
        let [Output::HighWatermark(Offset(1)), Output::WriteElection(first, written)] = out[..]
        else {
            panic!("{out:?}")
        };
        assert_eq!(first, state(1));
        outbox.write_election(state(2));
        outbox.push(output(3));
        outbox.write_election(state(3));
        outbox.push(output(4));
        out.clear();
        outbox.drain(&mut out);
        assert_eq!(out, [], "only one write is in flight");
        outbox.on_written(written);
        outbox.drain(&mut out);
        let [Output::HighWatermark(Offset(2)), Output::WriteElection(third, written)] = out[..]
        else {
            panic!("{out:?}")
        };
        assert_eq!(third, state(3));
        out.clear();
        outbox.on_written(written);
        outbox.drain(&mut out);
        assert_eq!(out, [output(3), output(4)]);
        assert!(outbox.is_durable());
    }
}
