//! Completes or rolls back an interrupted swap of the cleaner (`LogLoader`).
//!
//! | Files | Action |
//! |---|---|
//! | only `.cleaned` | They are unfinished, and removed with the other leftovers. |
//! | `.cleaned`, and `.swap` at or above its base offset | The `.swap` files are removed first. |
//! | `.log.swap` | The old files that it covers are removed, and then the `.swap` suffix. |
//! | another `.swap` alone | The suffix is removed, as it already was from the `.log`. |
//!
//! A cleaned segment covers the files from its base offset to its last offset, except the producer
//! snapshot at its base offset. The old files are untouched while a `.cleaned` file exists. Each
//! step is durable before the next, so another crash leaves one of these states.

use std::fmt;
use std::path::{Path, PathBuf};

use base::Offset;
use io_api::{DirectoryEntry, FileOutcome, FileRef, Tuning};

use super::{INDEX_BYTES_MAX, Stop, done_or_missing};
use crate::index::SegmentIndex;
use crate::names;
use crate::procedure::{Files, Group, removal, renaming};
use crate::scan::Scanner;
use crate::step::empty_if_missing;

#[derive(Debug)]
pub(super) struct Swap<'a> {
    directory: &'a Path,
    entries: &'a [DirectoryEntry],
    /// The base offset and length of each cleaned segment.
    cleaned: Vec<(Offset, u64)>,
    removals: Group,
    renames: Group,
}

impl fmt::Display for Swap<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (kept, dropped) = (self.renames.len(), self.removals.len());
        write!(f, "recovering compaction: renaming {kept} files, removing {dropped}")
    }
}

impl<'a> Swap<'a> {
    /// The interrupted swap in a directory listing, if any.
    pub(super) fn found(directory: &'a Path, entries: &'a [DirectoryEntry]) -> Option<Self> {
        let files = entries.iter().filter(|entry| !entry.is_directory);
        let parsed = files.filter_map(|entry| {
            let (base, extension) = names::parse_segment_file(&entry.name)?;
            Some((base, extension, entry))
        });
        let unfinished =
            parsed.clone().filter(|(_, extension, _)| extension.ends_with(names::CLEANED));
        let unfinished = unfinished.map(|(base, ..)| base).min().unwrap_or(Offset(i64::MAX));
        let (mut cleaned, mut removals, mut renames) = (Vec::new(), Group::new(), Group::new());
        for (base, extension, entry) in parsed {
            let Some(plain) = extension.strip_suffix(names::SWAP) else { continue };
            let path = directory.join(&entry.name);
            if base >= unfinished {
                removals.push(removal(path));
                continue;
            }
            renames.push(renaming(path, names::segment_file(directory, base, plain)));
            if plain == names::LOG {
                cleaned.push((base, entry.length));
            }
        }
        let is_any = !removals.is_empty() || !renames.is_empty();
        is_any.then_some(Self { directory, entries, cleaned, removals, renames })
    }

    pub(super) async fn resolve(mut self, files: &Files, tuning: Tuning) -> Result<(), Stop> {
        for &(base, length) in &self.cleaned {
            let end = self.find_end(files, base, length, tuning).await?;
            let covered = self.entries.iter().filter(|it| is_covered(&it.name, base, end));
            self.removals.extend(covered.map(|it| removal(self.directory.join(&it.name))));
        }
        if !self.removals.is_empty() {
            files.all(self.removals, done_or_missing).await?;
            files.sync_directory(self.directory).await?;
        }
        if !self.renames.is_empty() {
            files.all(self.renames, FileOutcome::done).await?;
            files.sync_directory(self.directory).await?;
        }
        Ok(())
    }

    /// The end offset of a cleaned segment, from the batches after its last index entry.
    async fn find_end(
        &self,
        files: &Files,
        base: Offset,
        length: u64,
        tuning: Tuning,
    ) -> Result<Offset, Stop> {
        let index = FileRef::new(self.swap_file(base, names::INDEX));
        let offsets = empty_if_missing(files.read(&index, 0, INDEX_BYTES_MAX).await)?;
        let begin = SegmentIndex::load(&offsets, &[]).offsets().last().map_or(0, |it| it.position);
        drop(offsets);
        let mut scanner = Scanner::headers(length.min(begin.into()), length, tuning);
        let (log, mut end) = (FileRef::new(self.swap_file(base, names::LOG)), base);
        let scanned = scanner.read_all(files, &log, |header, _| end = header.next_offset()).await?;
        if scanned.and(scanner.finish()).is_err() {
            let message = format!("compaction output {} is corrupt", log.path().display());
            return Err(Stop::Unreadable(message));
        }
        Ok(end)
    }

    fn swap_file(&self, base: Offset, extension: &str) -> PathBuf {
        names::segment_file(self.directory, base, &[extension, names::SWAP].concat())
    }
}

/// Whether the cleaned segment from `base` up to `end` replaces the file with this name.
fn is_covered(name: &str, base: Offset, end: Offset) -> bool {
    let Some((found, extension)) = names::parse_segment_file(name) else { return false };
    let is_inside = found > base && found < end;
    match extension {
        names::LOG | names::INDEX | names::TIME_INDEX | names::TRANSACTION_INDEX => {
            found == base || is_inside
        }
        names::SNAPSHOT => is_inside,
        _ => false,
    }
}
