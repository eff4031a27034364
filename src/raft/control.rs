//! Encodes and decodes KRaft control records (`ControlRecord`).

use base::wire::{DecodeError, Message, Reader};
use base::{LeaderEpoch, NodeId, Offset};
use bytes::Bytes;
use records::files::leader_change_message::Voter as VoterName;
use records::files::{
    KRaftVersionRecord, LeaderChangeMessage, SnapshotFooterRecord, SnapshotHeaderRecord,
    VotersRecord,
};
use records::{Batch, BatchBuilder, BatchError, Compression, ControlKey, ControlType, NewRecord};

use crate::voters::VoterSet;

const VERSION: i16 = 0;

/// A decoded control record.
#[derive(Clone, Debug, PartialEq)]
pub enum ControlRecord {
    /// The first record of a leader's epoch.
    LeaderChange(LeaderChangeMessage),
    /// The finalized `kraft.version`.
    KraftVersion(i16),
    /// The voter set from this record on.
    Voters(VoterSet),
    /// Starts a snapshot. Holds the timestamp of the last log record that the snapshot covers.
    SnapshotHeader(i64),
    /// A snapshot ends.
    SnapshotFooter,
    /// A control type that Raft ignores.
    Unknown(i16),
}

/// A control record that cannot be decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ControlError {
    /// The enclosing batch is corrupt.
    #[error("{0}")]
    Batch(#[from] BatchError),
    /// The key is missing or malformed.
    #[error("a control record without a type")]
    NoType,
    /// The value is malformed.
    #[error("a control record of type {control_type:?} that cannot be decoded: {error}")]
    Value {
        /// The type in the key.
        control_type: ControlType,
        /// The cause.
        error: DecodeError,
    },
}

/// Decodes the records of a control batch.
///
/// # Errors
/// If the batch or any record is malformed.
pub fn control_records(batch: &Batch) -> Result<Vec<ControlRecord>, ControlError> {
    let mut reader = batch.records(usize::MAX)?;
    let mut decoded = Vec::new();
    while let Some(record) = reader.next_record()? {
        let key = record.key.and_then(ControlKey::read).ok_or(ControlError::NoType)?;
        let control_type = key.control_type;
        let value = Bytes::copy_from_slice(record.value.unwrap_or_default());
        let invalid_value = |error| ControlError::Value { control_type, error };
        let mut reader = Reader::new(value);
        decoded.push(match control_type {
            ControlType::LeaderChange => {
                // The message's first field is its schema version.
                let version = version_of(record.value.unwrap_or_default());
                let message = LeaderChangeMessage::decode(&mut reader, version.clamp(0, 1));
                ControlRecord::LeaderChange(message.map_err(invalid_value)?)
            }
            ControlType::KraftVersion => {
                let version =
                    KRaftVersionRecord::decode(&mut reader, VERSION).map_err(invalid_value)?;
                ControlRecord::KraftVersion(version.k_raft_version)
            }
            ControlType::KraftVoters => {
                let voters = VotersRecord::decode(&mut reader, VERSION).map_err(invalid_value)?;
                ControlRecord::Voters(VoterSet::of_record(&voters))
            }
            ControlType::SnapshotHeader => {
                let header =
                    SnapshotHeaderRecord::decode(&mut reader, VERSION).map_err(invalid_value)?;
                ControlRecord::SnapshotHeader(header.last_contained_log_timestamp)
            }
            ControlType::SnapshotFooter => ControlRecord::SnapshotFooter,
            ControlType::Abort | ControlType::Commit => ControlRecord::Unknown(control_type.id()),
            ControlType::Unknown(id) => ControlRecord::Unknown(id),
        });
    }
    Ok(decoded)
}

fn version_of(value: &[u8]) -> i16 {
    value.first_chunk().map_or(0, |bytes| i16::from_be_bytes(*bytes))
}

/// The contents of a LeaderChange record and its batch header.
pub(crate) struct EpochStart<'a> {
    pub(crate) base_offset: Offset,
    pub(crate) epoch: LeaderEpoch,
    pub(crate) now_ms: i64,
    pub(crate) leader: NodeId,
    pub(crate) voters: &'a VoterSet,
    pub(crate) granting: Vec<NodeId>,
}

/// Builds the first batch of an epoch. `update` adds `kraft.version` and voter set records.
pub(crate) fn leader_change(start: &EpochStart, update: Option<(i16, &VoterSet)>) -> Batch {
    let names = |ids: &[NodeId]| {
        let name = |id: &NodeId| VoterName { voter_id: id.0, ..VoterName::default() };
        ids.iter().map(name).collect()
    };
    let message = LeaderChangeMessage {
        leader_id: start.leader.0,
        voters: names(&start.voters.ids()),
        granting_voters: names(&start.granting),
        ..LeaderChangeMessage::default()
    };
    let mut builder =
        BatchBuilder::new(start.base_offset, Compression::None).leader_epoch(start.epoch).control();
    append(&mut builder, start.now_ms, ControlType::LeaderChange, &message);
    if let Some((kraft_version, voters)) = update {
        append_kraft_version(&mut builder, start.now_ms, kraft_version);
        append(&mut builder, start.now_ms, ControlType::KraftVoters, &voters.to_record());
    }
    builder.build()
}

/// Builds a batch with a new voter set, preceded by `kraft_version` for an upgrade.
pub(crate) fn voters_change(
    base_offset: Offset,
    epoch: LeaderEpoch,
    now_ms: i64,
    kraft_version: Option<i16>,
    voters: &VoterSet,
) -> Batch {
    let mut builder =
        BatchBuilder::new(base_offset, Compression::None).leader_epoch(epoch).control();
    if let Some(kraft_version) = kraft_version {
        append_kraft_version(&mut builder, now_ms, kraft_version);
    }
    append(&mut builder, now_ms, ControlType::KraftVoters, &voters.to_record());
    builder.build()
}

pub(crate) fn snapshot_header(
    now_ms: i64,
    last_contained_ms: i64,
    epoch: LeaderEpoch,
    kraft_version: i16,
    voters: Option<&VoterSet>,
) -> Batch {
    let header = SnapshotHeaderRecord {
        last_contained_log_timestamp: last_contained_ms,
        ..SnapshotHeaderRecord::default()
    };
    let mut builder = BatchBuilder::new(Offset(0), Compression::None).leader_epoch(epoch).control();
    append(&mut builder, now_ms, ControlType::SnapshotHeader, &header);
    if kraft_version > 0 {
        append_kraft_version(&mut builder, now_ms, kraft_version);
        if let Some(voters) = voters {
            append(&mut builder, now_ms, ControlType::KraftVoters, &voters.to_record());
        }
    }
    builder.build()
}

pub(crate) fn snapshot_footer(base_offset: Offset, epoch: LeaderEpoch, now_ms: i64) -> Batch {
    let mut builder =
        BatchBuilder::new(base_offset, Compression::None).leader_epoch(epoch).control();
    append(&mut builder, now_ms, ControlType::SnapshotFooter, &SnapshotFooterRecord::default());
    builder.build()
}

fn append_kraft_version(builder: &mut BatchBuilder, now_ms: i64, kraft_version: i16) {
    let version =
        KRaftVersionRecord { k_raft_version: kraft_version, ..KRaftVersionRecord::default() };
    append(builder, now_ms, ControlType::KraftVersion, &version);
}

fn append(
    builder: &mut BatchBuilder,
    now_ms: i64,
    control_type: ControlType,
    message: &impl Message,
) {
    let key = ControlKey::new(control_type).write();
    let value = message.to_bytes(VERSION).expect("a control record fits its schema");
    builder.append(&NewRecord {
        timestamp: now_ms,
        key: Some(&key),
        value: Some(&value),
        ..NewRecord::default()
    });
}
