//! Opens a log that starts below its first segment, and installs a [`RestartPoint`].
//!
//! The point's epochs and snapshot are durable before its segment is created. A crash before that
//! leaves a log without segments, which opens empty at its start offset and discards both. Any
//! other log that is emptied first removes its old epochs in the same way.

use base::{Now, Offset};
use bytes::Bytes;
use io_api::{FileEffect, FileOutcome, IoResult};

use super::{Mode, Out, Progress, Recovery, STEP, Stage, found_bytes};
use crate::atomic_file::AtomicFile;
use crate::config::Tiering;
use crate::names;
use crate::producers::SNAPSHOT_BYTES_MAX;
use crate::recovery_case::Case;
use crate::restart::{RestartPoint, SnapshotSource};

#[derive(Debug)]
pub(super) enum RestartStage {
    WritingEpochs(AtomicFile),
    ReadingSnapshot,
    WritingSnapshot(AtomicFile),
}

impl Recovery {
    /// Whether the log may start below its first segment.
    pub(super) fn may_be_tiered(&self) -> bool {
        self.params.config.tiering != Tiering::Off
    }

    /// The local log start, if a crash has brought it back below the first leader epoch, or a full
    /// disk has emptied their file. Recovery must then restore the epochs from there. The
    /// log may have been tiered only when the file was emptied.
    pub(super) fn start_without_epoch(&self) -> Option<Offset> {
        let start = self.found.log_start_offset.max(self.waiting.front()?.base);
        let is_emptied = self.has_epochs && matches!(self.mode, Mode::Open(_));
        let lacks_epoch =
            self.epochs.start().map_or(is_emptied, |first| first > start && self.may_be_tiered());
        lacks_epoch.then_some(start)
    }

    /// Limits the range below the first segment to that of the leader epochs. Their file can be
    /// newer than the checkpoint of the log start offset, and Kafka omits that checkpoint while a
    /// topic is not tiered. Returns an error message if the epochs are lost: as a leader, this
    /// replica would otherwise delete the remote records.
    pub(super) fn find_remote_start(&mut self, first: Offset) -> Option<String> {
        let start = self.found.log_start_offset;
        if !self.may_be_tiered() || start >= first || !matches!(self.mode, Mode::Open(_)) {
            return None;
        }
        let is_missing = !self.has_epochs && self.found.recovery_point > first;
        if self.params.config.tiering.is_enabled()
            && (is_missing || self.has(Case::EpochsUnreadable))
        {
            let path = self.params.directory.join(names::LEADER_EPOCH_CHECKPOINT);
            return Some(format!(
                "{} is missing or damaged; the remote records below offset {first} depend on it",
                path.display()
            ));
        }
        let known = self.epochs.start().into_iter().chain(self.recorded_start(first)).min();
        self.found.log_start_offset = known.unwrap_or(first).clamp(start, first);
        None
    }

    /// Whether a truncation has left epochs below the new start in their file. Beside a new
    /// segment, they would make the deleted records pass for remote or missing ones.
    pub(super) fn has_stale_epochs(&self) -> bool {
        self.is_reload() && self.epochs.start().is_some_and(|it| it < self.found.log_start_offset)
    }

    pub(super) fn begin_restart(&mut self, out: &mut Out) -> Progress {
        self.epochs = self.restart.as_ref().map(|point| point.epochs.clone()).unwrap_or_default();
        let file = self.replace_epochs(out);
        self.restart_in(RestartStage::WritingEpochs(file))
    }

    pub(super) fn on_restart(
        &mut self,
        now: Now,
        mut stage: RestartStage,
        outcome: FileOutcome,
        out: &mut Out,
    ) -> IoResult<Progress> {
        let (RestartStage::WritingEpochs(file) | RestartStage::WritingSnapshot(file)) = &mut stage
        else {
            return match found_bytes(outcome) {
                Ok(content) => self.install_snapshot(now, content, out),
                // That is no failure of this log's disk.
                Err(cause) => Ok(Progress::Unreadable(cause.to_string())),
            };
        };
        if !file.on_done(outcome.done(), STEP, out)? {
            return Ok(self.restart_in(stage));
        }
        let Some(point) = &self.restart else { return self.end_producers(now, out) };
        match (stage, point.snapshot.clone()) {
            (RestartStage::WritingSnapshot(_), _) => self.end(now, out),
            (_, SnapshotSource::Content(content)) => self.install_snapshot(now, content, out),
            (_, SnapshotSource::File(file)) => {
                let length = SNAPSHOT_BYTES_MAX;
                out.push(FileEffect::Read { token: STEP, file, position: 0, length });
                Ok(self.restart_in(RestartStage::ReadingSnapshot))
            }
        }
    }

    fn install_snapshot(&mut self, now: Now, content: Bytes, out: &mut Out) -> IoResult<Progress> {
        let offset = self.restart_point().offset;
        let expiration_ms = self.params.config.producer_id_expiration_ms;
        self.rebuild.restart(offset);
        if self.rebuild.load(now, expiration_ms, offset, &content).is_err() {
            return self.end(now, out);
        }
        self.rebuild.replaces(offset);
        let path = names::segment_file(&self.params.directory, offset, names::SNAPSHOT);
        let file = AtomicFile::replace(path, content, STEP, out);
        Ok(self.restart_in(RestartStage::WritingSnapshot(file)))
    }

    fn restart_point(&self) -> &RestartPoint {
        self.restart.as_deref().expect("the log restarts")
    }

    fn restart_in(&mut self, stage: RestartStage) -> Progress {
        self.stage = Stage::Restarting(stage);
        Progress::Pending
    }
}
