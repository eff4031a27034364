//! Classifies the files in a log's directory, and reads its epochs and topic id.

use std::collections::{BTreeMap, BTreeSet};

use base::{Offset, Uuid};
use bytes::Bytes;
use io_api::{DirectoryEntry, FileRef, IoResult, ListedSizes};

use super::swap::Swap;
use super::{Attempt, Mode, Stop, done_or_missing};
use crate::checkpoint_format;
use crate::damage_record::Finding;
use crate::epochs::Epochs;
use crate::names;
use crate::procedure::{removal, renaming};
use crate::recovery_case::Case;
use crate::segment::SegmentFiles;
use crate::segment_checkpoint::CheckpointName;
use crate::summary::LogSummary;

/// The largest checkpoint or metadata file that is read, in bytes.
const TEXT_BYTES_MAX: u32 = 4 << 20;

impl Attempt<'_> {
    /// Completes or rolls back a swap of the cleaner. Returns the listing after that.
    pub(super) async fn resolve_interrupted_compaction(
        &mut self,
        mut listing: Vec<DirectoryEntry>,
    ) -> Result<Vec<DirectoryEntry>, Stop> {
        let directory = &self.params.directory;
        // A second listing follows changes of the files, so only the first one can use the summary.
        let mut stored = self.inputs.with(|it| it.summary.take());
        loop {
            self.files.expect_sizes(ListedSizes::new(directory, &listing));
            let stored = stored.take().filter(|_| self.found.clean_shutdown);
            self.summary = stored.and_then(|stored| LogSummary::parse(&stored, &listing));
            let Some(swap) = Swap::found(directory, &listing) else { return Ok(listing) };
            self.note(Case::CompactionInterrupted, format_args!("{swap}"));
            Box::pin(swap.resolve(self.files, self.params.config.tuning)).await?;
            listing = self.files.list(directory).await?;
        }
    }

    /// Finds the segments, snapshots, checkpoints, damage markers and leftovers.
    pub(super) fn classify_files(&mut self, entries: Vec<DirectoryEntry>) -> Result<(), Stop> {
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
        for entry in &entries {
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
                    self.learned.orphans.insert(base);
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
        self.segments.reserve_exact(segments.len());
        self.waiting = segments.into_values().collect();
        self.reject_oversized_segments()
    }

    fn reject_oversized_segments(&self) -> Result<(), Stop> {
        let too_long = self.waiting.iter().find(|files| files.log_bytes > i32::MAX as u64);
        let Some(name) = too_long.map(|files| self.path(files.base, names::LOG)) else {
            return Ok(());
        };
        Err(Stop::Unreadable(format!("{} exceeds the segment size limit", name.display())))
    }

    pub(super) async fn read_leader_epochs(&mut self) -> IoResult<()> {
        if !self.has_epochs {
            return Ok(());
        }
        let text = self.read_text(names::LEADER_EPOCH_CHECKPOINT).await?;
        self.epochs_text = Bytes::copy_from_slice(text.as_bytes());
        match checkpoint_format::parse_epochs(&text) {
            Ok(entries) => self.epochs = Epochs::from_entries(entries),
            Err(bad) => {
                // Recovered segments restore their epochs. Older epochs matter only to lagging
                // followers.
                self.note(Case::EpochsUnreadable, format_args!("{bad}"));
                self.epochs_changed = true;
            }
        }
        Ok(())
    }

    /// Ensures that `partition.metadata` names the log's topic.
    pub(super) async fn check_topic_id(&mut self) -> Result<(), Stop> {
        let topic_id = self.params.topic_id;
        if self.has_metadata && self.found.topic_id == Some(topic_id) {
            return Ok(());
        }
        let path = self.params.directory.join(names::PARTITION_METADATA);
        if self.has_metadata {
            let text = self.read_text(names::PARTITION_METADATA).await?;
            return match checkpoint_format::parse_partition_metadata(&text) {
                Ok(id) if id == topic_id => Ok(()),
                Ok(id) => self.rename_stray(id).await,
                Err(bad) => {
                    Err(Stop::Unreadable(format!("{} cannot be read: {bad}", path.display())))
                }
            };
        }
        if self.mode != Mode::Create {
            self.note(Case::MetadataMissing, format_args!("recreating partition.metadata"));
        } else if self.params.renames_strays && !self.waiting.is_empty() {
            // A new log has no segments, and without metadata the topic of these is unknown.
            return self.rename_stray(topic_id).await;
        }
        Ok(self.files.replace(path, checkpoint_format::format_partition_metadata(topic_id)).await?)
    }

    /// Renames the directory of an earlier topic of the same name, whose deletion was interrupted.
    /// As in Kafka's `LogManager`, a stray log is kept until an operator removes it.
    async fn rename_stray(&mut self, unique: Uuid) -> Result<(), Stop> {
        let (from, partition) = (self.params.directory.clone(), &self.params.partition);
        let to = from.with_file_name(names::stray_directory_name(partition, unique));
        let directory = to.display();
        tracing::warn!(%partition, topic_id = %unique, %directory, "renaming stray log");
        self.files.one(renaming(from, to)).await.done()?;
        Err(Stop::Stray)
    }

    pub(super) async fn remove_leftovers(&mut self) -> IoResult<()> {
        let names = std::mem::take(&mut self.leftovers).into_iter();
        let removals = names.map(|name| removal(self.params.directory.join(name))).collect();
        self.files.all(removals, done_or_missing).await
    }

    async fn read_text(&mut self, name: &str) -> IoResult<String> {
        let file = FileRef::new(self.params.directory.join(name));
        Ok(String::from_utf8_lossy(&self.read(&file, 0, TEXT_BYTES_MAX).await?).into_owned())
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
