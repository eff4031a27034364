//! Opens a log that starts below its first segment, and installs a [`RestartPoint`].
//!
//! The point's epochs and snapshot are durable before its segment is created. A crash before that
//! leaves a log without segments, which opens empty at its start offset and discards both. Any
//! other log that is emptied first removes its old epochs in the same way.

use base::Offset;

use super::{Attempt, Mode, Stop};
use crate::config::Tiering;
use crate::names;
use crate::producers::{Producers, SNAPSHOT_BYTES_MAX};
use crate::recovery_case::Case;
use crate::restart::{RestartPoint, SnapshotSource};
use crate::step::empty_if_missing;

impl Attempt<'_> {
    /// Whether the log may start below its first segment.
    pub(super) fn may_be_tiered(&self) -> bool {
        self.params.config.tiering != Tiering::Off
    }

    /// The local log start, if a crash has brought it back below the first leader epoch, or a full
    /// disk has emptied their file. Recovery must then restore the epochs from there. The
    /// log may have been tiered only when the file was emptied.
    pub(super) fn start_without_epoch(&self) -> Option<Offset> {
        let start = self.found.log_start_offset.max(self.waiting.front()?.base);
        let is_emptied = self.has_epochs && self.mode == Mode::Open;
        let lacks_epoch =
            self.epochs.start().map_or(is_emptied, |first| first > start && self.may_be_tiered());
        lacks_epoch.then_some(start)
    }

    /// Limits the range below the first segment to that of the leader epochs. Their file can be
    /// newer than the checkpoint of the log start offset, and Kafka omits that checkpoint while a
    /// topic is not tiered. Refuses the log if the epochs are lost: as a leader, this
    /// replica would otherwise delete the remote records.
    pub(super) fn find_remote_start(&mut self, first: Offset) -> Result<(), Stop> {
        let start = self.found.log_start_offset;
        if !self.may_be_tiered() || start >= first || self.mode != Mode::Open {
            return Ok(());
        }
        let is_missing = !self.has_epochs && self.found.recovery_point > first;
        if self.params.config.tiering.is_enabled()
            && (is_missing || self.has(Case::EpochsUnreadable))
        {
            let path = self.params.directory.join(names::LEADER_EPOCH_CHECKPOINT);
            return Err(Stop::Unreadable(format!(
                "{} is missing or damaged; the remote records below offset {first} depend on it",
                path.display()
            )));
        }
        let known = self.epochs.start().into_iter().chain(self.recorded_start(first)).min();
        self.found.log_start_offset = known.unwrap_or(first).clamp(start, first);
        Ok(())
    }

    /// Whether a truncation has left epochs below the new start in their file. Beside a new
    /// segment, they would make the deleted records pass for remote or missing ones.
    pub(super) fn has_stale_epochs(&self) -> bool {
        self.is_reload() && self.epochs.start().is_some_and(|it| it < self.found.log_start_offset)
    }

    /// Writes the leader epochs and the producer snapshot from which an empty log continues.
    pub(super) async fn install_restart_point(&mut self, point: &RestartPoint) -> Result<(), Stop> {
        self.epochs = point.epochs.clone();
        self.write_leader_epochs().await?;
        let content = match &point.snapshot {
            SnapshotSource::Content(content) => content.clone(),
            SnapshotSource::File(file) => {
                let read = empty_if_missing(self.files.read(file, 0, SNAPSHOT_BYTES_MAX).await);
                // That is no failure of this log's disk.
                read.map_err(|cause| Stop::Unreadable(cause.to_string()))?
            }
        };
        let (offset, expiration_ms) = (point.offset, self.params.config.producer_id_expiration_ms);
        self.rebuild.restart(offset);
        let loaded = Producers::from_snapshot(offset, &content, self.now().wall_ms, expiration_ms);
        if self.rebuild.load(offset, loaded).is_err() {
            return Ok(());
        }
        self.rebuild.replaces(offset);
        Ok(self.files.replace(self.path(offset, names::SNAPSHOT), content).await?)
    }
}
