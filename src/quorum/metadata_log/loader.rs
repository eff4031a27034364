//! Restores raft's state and the metadata image at startup.
//!
//! 1. Read `quorum-state` and the latest snapshot.
//! 2. Open the log.
//! 3. Replay the log from the end of the snapshot.
//!
//! Errors are messages for the operator, and stop the node.

use std::fmt::Display;
use std::path::PathBuf;

use base::{NodeId, Now, Offset, Uuid};
use bytes::Bytes;
use io_api::Effects;
use metadata::{Timeline, VersionedRecord};
use raft::snapshot::{Snapshot, SnapshotId};
use raft::{ElectionState, Output, Raft, RaftError};
use records::Batches;
use shard_messages::Message;

use super::replay::{self, InvalidMetadata};
use super::snapshots::Snapshots;
use super::store::{ELECTION_FILE, Found, Store, StoreEvent};
use crate::params::{QuorumParams, allows_tiering};

/// The segment that makes a snapshot unnecessary.
const FIRST_SEGMENT: &str = "00000000000000000000.log";

#[derive(Debug)]
pub(crate) struct Loader {
    node: NodeId,
    is_controller: bool,
    allows_tiering: bool,
    log_dir: PathBuf,
    directory_id: Uuid,
    election: Option<ElectionState>,
    bootstrap_records: Vec<VersionedRecord>,
}

impl Loader {
    pub(crate) fn new(params: &QuorumParams) -> Self {
        Self {
            node: params.config.node_id,
            is_controller: params.config.roles.controller,
            allows_tiering: allows_tiering(&params.config),
            log_dir: params.directory.clone(),
            directory_id: params.directory_id,
            election: None,
            bootstrap_records: Vec::new(),
        }
    }

    /// Handles a completed read and starts the next. Returns whether loading is complete.
    pub(crate) fn on_event(
        &mut self,
        event: StoreEvent,
        raft: &mut Raft,
        store: &mut Store,
        snapshots: &mut Snapshots,
        timeline: &mut Timeline,
        effects: &mut Effects<Message>,
    ) -> Result<bool, String> {
        match event {
            StoreEvent::Found(found) => {
                snapshots.on_listed(&found.files, store, effects);
                self.restore(&found, raft, store, snapshots, timeline)?;
                // A broker fetches lost records again, so only a controller checks for them.
                store.open_log(&found, self.is_controller, effects);
            }
            StoreEvent::Opened => start_replay(timeline.end_offset(), store, effects)?,
            StoreEvent::Loaded(bytes) if bytes.is_empty() => {
                let supported = timeline.applied().check_supported(self.allows_tiering);
                supported.map_err(|error| format!("{error}. Nothing was changed"))?;
                if raft.is_voter() {
                    self.check_has_metadata(timeline, store)?;
                }
                assert_eq!(store.offsets().1, raft.end_offset(), "raft has seen the whole log");
                raft.restore_committed(store.stored_committed());
                return Ok(true);
            }
            StoreEvent::Loaded(bytes) => {
                let before = timeline.end_offset();
                let next = replay_batches(bytes, raft, store, timeline)?;
                assert!(next > before, "loading makes no progress at offset {next}");
                store.load_from(next, effects);
            }
            other => base::unexpected(&other),
        }
        Ok(false)
    }

    /// Starts the loaded replica and returns the bootstrap records.
    pub(crate) fn start_raft(
        &mut self,
        now: Now,
        raft: &mut Raft,
        outputs: &mut Vec<Output>,
    ) -> Result<Vec<VersionedRecord>, String> {
        let cannot_start = |reason: String| format!("This node cannot start: {reason}");
        // A sole voter with another directory id would wait for itself forever.
        if raft.voters().ids() == [self.node] && !raft.is_voter() {
            let keys: Vec<_> = raft.voters().iter().map(|voter| voter.key).collect();
            return Err(cannot_start(format!(
                "node {} with directory id {} is not a voter of the quorum {keys:?}",
                self.node, self.directory_id
            )));
        }
        raft.start(now, self.election, outputs).map_err(|error| {
            cannot_start(match error {
                RaftError::ElectionLost { .. } if raft.voters().len() > 1 => format!(
                    "{error}. The other controllers have the log: remove meta.properties and \
                     __cluster_metadata-0 from {}, and format it again",
                    self.log_dir.display()
                ),
                RaftError::ElectionLost { .. } => {
                    format!("{error}. Restore it from a backup: no other voter has the log")
                }
                error => error.to_string(),
            })
        })?;
        Ok(std::mem::take(&mut self.bootstrap_records))
    }

    /// Older releases of Kafka keep the bootstrap records in a file of their own. A voter that
    /// has neither those nor a log would start a cluster without features if it were elected.
    fn check_has_metadata(&self, timeline: &Timeline, store: &Store) -> Result<(), String> {
        let is_empty = timeline.applied().features().is_empty();
        if is_empty && self.bootstrap_records.is_empty() {
            return Err(format!(
                "{} holds no metadata yet. Start the node once with the Kafka that formatted it",
                store.directory().display()
            ));
        }
        Ok(())
    }

    fn restore(
        &mut self,
        found: &Found,
        raft: &mut Raft,
        store: &Store,
        snapshots: &mut Snapshots,
        timeline: &mut Timeline,
    ) -> Result<(), String> {
        let unreadable = |name: &str, error: &dyn Display| {
            format!("{} cannot be read: {error}", store.directory().join(name).display())
        };
        let election = found.election.as_deref().map(ElectionState::of_text).transpose();
        self.election = election.map_err(|error| unreadable(ELECTION_FILE, &error))?;
        match &found.snapshot {
            Some((id, bytes)) => {
                let restored = self.restore_snapshot(*id, bytes.clone(), raft, timeline);
                let timestamp_ms = restored.map_err(|error| unreadable(&id.file_name(), &error))?;
                snapshots.set_timestamp(*id, Some(timestamp_ms));
            }
            // Older releases of Kafka format a static quorum without a snapshot.
            None if found.files.iter().any(|(name, size)| name == FIRST_SEGMENT && *size > 0) => {}
            None if self.is_controller => {
                return Err(format!(
                    "{} holds no snapshot: format the directory before starting the node",
                    store.directory().display()
                ));
            }
            None => tracing::info!("no local metadata snapshot; fetching from the controllers"),
        }
        Ok(())
    }

    /// Returns the timestamp of the snapshot's last record.
    fn restore_snapshot(
        &mut self,
        id: SnapshotId,
        bytes: Bytes,
        raft: &mut Raft,
        timeline: &mut Timeline,
    ) -> Result<i64, InvalidMetadata> {
        let (size, snapshot) = (bytes.len() as u64, Snapshot::of_bytes(bytes)?);
        let records = replay::records_of(&snapshot)?;
        raft.on_snapshot(id, size, snapshot.kraft_version, snapshot.voters);
        if id == SnapshotId::BOOTSTRAP {
            // These take effect when the first leader appends them.
            self.bootstrap_records = records;
        } else {
            let image = replay::image_of(id, snapshot.last_contained_ms, &records)?;
            *timeline = Timeline::at(image, id.end_offset);
        }
        Ok(snapshot.last_contained_ms)
    }
}

fn start_replay(
    from: Offset,
    store: &mut Store,
    effects: &mut Effects<Message>,
) -> Result<(), String> {
    let (start, end) = store.offsets();
    if start > from || end < from {
        return Err(format!(
            "The log in {} covers offsets {start} to {end}, but its snapshot ends at {from}: some \
             of its files are missing",
            store.directory().display()
        ));
    }
    store.load_from(from, effects);
    Ok(())
}

/// Replays a chunk of the log and returns the next offset.
fn replay_batches(
    bytes: Bytes,
    raft: &mut Raft,
    store: &mut Store,
    timeline: &mut Timeline,
) -> Result<Offset, String> {
    let directory = store.directory().display().to_string();
    let invalid = |offset: Offset, error: &dyn Display| {
        format!("The metadata log {directory} cannot be used at offset {offset}: {error}")
    };
    let mut next = timeline.end_offset();
    for batch in Batches::new(bytes) {
        let batch = batch.map_err(|error| invalid(next, &error))?;
        batch.check_crc().map_err(|error| invalid(next, &error))?;
        if batch.header().next_offset() <= next {
            continue;
        }
        store.count(&batch);
        raft.on_batch(&batch).map_err(|error| invalid(next, &error))?;
        replay::apply(timeline, &batch).map_err(|it| invalid(it.offset, &it.error))?;
        next = batch.header().next_offset();
        // A sole voter's log is committed. Nothing is published before it becomes the leader.
        if raft.is_voter() && raft.voters().len() == 1 {
            timeline.commit(next);
        }
    }
    Ok(next)
}
