//! Classifies the files in a log's directory, and reads its epochs and topic id.

use std::collections::{BTreeMap, BTreeSet};

use base::{Now, Offset, Uuid};
use bytes::Bytes;
use io_api::{DirectoryEntry, FileEffect, IoResult};

use super::{Mode, Out, Progress, Recovery, STEP, Stage};
use crate::atomic_file::AtomicFile;
use crate::checkpoint_format;
use crate::damage_record::Finding;
use crate::epochs::Epochs;
use crate::names;
use crate::recovery_case::Case;
use crate::segment::SegmentFiles;
use crate::segment_checkpoint::CheckpointName;

impl Recovery {
    /// Finds the segments and leftovers. Returns an error message if the log cannot be opened.
    pub(super) fn classify_files(&mut self, entries: &[DirectoryEntry]) -> Option<String> {
        let mut segments = BTreeMap::new();
        let (mut leftovers, mut orphans, mut timed) = (Vec::new(), Vec::new(), BTreeSet::new());
        for entry in entries.iter().filter(|entry| !entry.is_directory) {
            self.has_epochs |= entry.name == names::LEADER_EPOCH_CHECKPOINT;
            self.has_metadata |= entry.name == names::PARTITION_METADATA;
            let Some((base, extension)) = names::parse_segment_file(&entry.name) else { continue };
            if extension == names::SNAPSHOT {
                self.rebuild.found.insert(base);
            } else if extension.strip_suffix(names::TEMPORARY) == Some(names::SNAPSHOT) {
                leftovers.push(entry.name.clone());
            } else if extension == names::LOG {
                segments.insert(base, SegmentFiles::new(base, entry));
            } else if let Some(name) = CheckpointName::parse(&entry.name) {
                self.checkpoints.files.push(name);
            } else if let Some(finding) = Finding::parse(&entry.name) {
                // After a truncation, the log knows more than its markers.
                if !self.is_reload() {
                    self.record.on_listed(finding);
                    self.findings.insert(finding);
                }
            } else if extension.ends_with(names::DELETED) || extension.ends_with(names::CLEANED) {
                leftovers.push(entry.name.clone());
            }
        }
        for entry in entries {
            let Some((base, extension)) = names::parse_segment_file(&entry.name) else { continue };
            let segment = segments.get_mut(&base);
            match (extension, segment) {
                (names::INDEX, Some(segment)) => segment.index_bytes = Some(entry.length),
                (names::TIME_INDEX, Some(segment)) => {
                    segment.time_index_bytes = entry.length;
                    timed.insert(base);
                }
                (names::TRANSACTION_INDEX, Some(segment)) => {
                    segment.has_aborted = true;
                    segment.aborted_bytes = Some(entry.length).filter(|length| *length > 0);
                }
                (names::INDEX | names::TIME_INDEX | names::TRANSACTION_INDEX, None) => {
                    orphans.push(entry.name.clone());
                    self.orphans.insert(base);
                }
                _ => {}
            }
        }
        mark_without_time_index_for_recovery(&mut segments, &timed);
        if !self.found.clean_shutdown {
            mark_half_deleted_for_recovery(&mut segments, &leftovers);
        }
        if !self.is_reload() {
            if let Some(first) = leftovers.first() {
                self.note(Case::Leftover, format_args!("removing temporary files, first {first}"));
            }
            for name in &orphans {
                let detail = format_args!("removing orphaned index {name}");
                self.note(Case::IndexAlone, detail);
            }
            leftovers.append(&mut orphans);
            self.leftovers = leftovers;
        }
        let too_long = segments.values().find(|files| files.log_bytes > i32::MAX as u64);
        if let Some(files) = too_long {
            let name = names::segment_file(&self.params.directory, files.base, names::LOG);
            return Some(format!("{} exceeds the segment size limit", name.display()));
        }
        self.segments.reserve_exact(segments.len());
        self.waiting = segments.into_values().collect();
        None
    }

    pub(super) fn read_epochs(&mut self, now: Now, out: &mut Out) -> IoResult<Progress> {
        if !self.has_epochs {
            return self.read_metadata(now, out);
        }
        self.read_file(self.params.directory.join(names::LEADER_EPOCH_CHECKPOINT), out);
        self.stage = Stage::ReadingEpochs;
        Ok(Progress::Pending)
    }

    pub(super) fn on_epochs(&mut self, text: &str) {
        self.epochs_text = Bytes::copy_from_slice(text.as_bytes());
        match checkpoint_format::parse_epochs(text) {
            Ok(entries) => self.epochs = Epochs::from_entries(entries),
            Err(bad) => {
                // Recovered segments restore their epochs. Older epochs matter only to lagging
                // followers.
                self.note(Case::EpochsUnreadable, format_args!("{bad}"));
                self.epochs_changed = true;
            }
        }
    }

    pub(super) fn read_metadata(&mut self, now: Now, out: &mut Out) -> IoResult<Progress> {
        if self.has_metadata && self.found.topic_id == Some(self.params.topic_id) {
            return self.begin_producers(now, out);
        } else if self.has_metadata {
            self.read_file(self.params.directory.join(names::PARTITION_METADATA), out);
            self.stage = Stage::ReadingMetadata;
        } else if self.params.renames_strays
            && matches!(self.mode, Mode::Create(_))
            && !self.waiting.is_empty()
        {
            // A new log has no segments, and without metadata the topic of these is unknown.
            self.rename_stray(self.params.topic_id, out);
        } else {
            if !matches!(self.mode, Mode::Create(_)) {
                self.note(Case::MetadataMissing, format_args!("recreating partition.metadata"));
            }
            self.write_metadata(out);
        }
        Ok(Progress::Pending)
    }

    /// Renames the directory of an earlier topic of the same name, whose deletion was interrupted.
    /// As in Kafka's `LogManager`, a stray log is kept until an operator removes it.
    pub(super) fn rename_stray(&mut self, unique: Uuid, out: &mut Out) {
        let from = self.params.directory.clone();
        let to = from.with_file_name(names::stray_directory_name(&self.params.partition, unique));
        let partition = &self.params.partition;
        let directory = to.display();
        tracing::warn!(%partition, topic_id = %unique, %directory, "renaming stray log");
        out.push(FileEffect::Rename { token: STEP, from, to, files: Vec::new() });
        self.stage = Stage::RenamingStray;
    }

    fn write_metadata(&mut self, out: &mut Out) {
        let path = self.params.directory.join(names::PARTITION_METADATA);
        let content = checkpoint_format::format_partition_metadata(self.params.topic_id);
        self.stage = Stage::WritingMetadata(AtomicFile::replace(path, content, STEP, out));
    }
}

/// A lookup would skip the records of a rolled segment that is not among those with a `.timeindex`.
fn mark_without_time_index_for_recovery(
    segments: &mut BTreeMap<Offset, SegmentFiles>,
    timed: &BTreeSet<Offset>,
) {
    let rolled = segments.values_mut().rev().skip(1);
    for segment in rolled.filter(|it| it.log_bytes > 0 && !timed.contains(&it.base)) {
        segment.index_bytes = None;
    }
}

/// A power loss during the deletion of a segment can bring back its `.log` without some indexes. A
/// missing `.txnindex` would go unnoticed, so such a segment is recovered.
fn mark_half_deleted_for_recovery(
    segments: &mut BTreeMap<Offset, SegmentFiles>,
    leftovers: &[String],
) {
    let deleted = leftovers.iter().filter_map(|name| {
        let (base, extension) = names::parse_segment_file(name)?;
        Some((base, extension.strip_suffix(names::DELETED)?))
    });
    let deleted: BTreeSet<(Offset, &str)> = deleted.collect();
    for (base, files) in segments {
        let is_deleted = |extension| deleted.contains(&(*base, extension));
        if is_deleted(names::TRANSACTION_INDEX) && !files.has_aborted && !is_deleted(names::LOG) {
            files.index_bytes = None;
        }
    }
}
