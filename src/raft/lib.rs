//! The KRaft consensus protocol: leader election and replication of the metadata log.
//!
//! [`Raft`] is a state machine. Its inputs are messages ([`Request`], [`Reply`]), disk completions,
//! timers and records to append; its [`Output`]s are messages, disk operations and the high
//! watermark. Each role has a file in `replica`. Outputs that follow a change of `quorum-state` are
//! held until the caller confirms the write with [`ElectionWritten`].
//!
//! The crate also defines the formats of `quorum-state`, control records and [`snapshot`]s.
//!
//! Depends on `base` and `records`. It does no I/O, uses no wire types, and treats metadata records
//! as opaque bytes.

mod control;
mod election;
mod history;
mod log;
mod messages;
mod outbox;
mod peers;
mod replica;
pub mod snapshot;
mod voters;

#[cfg(test)]
mod tests;

pub use control::{ControlError, ControlRecord, control_records};
pub use election::{BadElectionState, ElectionState, ReplicaKey};
pub use log::{BatchError, EpochOffset};
pub use messages::{
    FetchContent, FetchRequest, LeaderInfo, Peer, Rejection, Reply, ReplyBody, Request,
    RequestBody, RequestId, SnapshotContent, VoteRequest,
};
pub use outbox::{ElectionWritten, Output};
pub use replica::{NotLeader, Params, Progress, Raft, RaftError, Timing};
pub use voters::{Voter, VoterEndpoint, VoterSet};
