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

use std::collections::VecDeque;
use std::fmt;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};

use base::Offset;
use io_api::{DirectoryEntry, FileEffect, FileOutcome, FileRef, IoResult, Tuning};

use super::{INDEX_BYTES_MAX, Out, STEP, done_or_missing, found_bytes};
use crate::index::SegmentIndex;
use crate::names;
use crate::scan::Scanner;

#[derive(Debug)]
pub(super) struct Swap {
    directory: PathBuf,
    names: Vec<String>,
    /// The base offset and length of each cleaned segment whose end offset is not known yet.
    waiting: VecDeque<(Offset, u64)>,
    gone: Vec<PathBuf>,
    renamed: Vec<(PathBuf, PathBuf)>,
    stage: Stage,
}

#[derive(Debug)]
enum Stage {
    Deciding,
    ReadingIndex(Offset, u64),
    Walking { base: Offset, end: Offset, scanner: Box<Scanner> },
    Removing { outstanding: usize },
    SyncingRemoved,
    Renaming { outstanding: usize },
    SyncingRenamed,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum SwapProgress {
    Pending,
    Done,
    Unreadable(String),
}

impl fmt::Display for Swap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (kept, dropped) = (self.renamed.len(), self.gone.len());
        write!(f, "recovering compaction: renaming {kept} files, removing {dropped}")
    }
}

impl Swap {
    /// The interrupted swap in a directory listing, if any.
    pub(super) fn found(directory: &Path, entries: &[DirectoryEntry]) -> Option<Self> {
        let files = entries.iter().filter(|entry| !entry.is_directory);
        let parsed = files.filter_map(|entry| {
            let (base, extension) = names::parse_segment_file(&entry.name)?;
            Some((base, extension, entry))
        });
        let unfinished =
            parsed.clone().filter(|(_, extension, _)| extension.ends_with(names::CLEANED));
        let unfinished = unfinished.map(|(base, ..)| base).min().unwrap_or(Offset(i64::MAX));
        let mut swap = Self {
            directory: directory.to_path_buf(),
            names: entries.iter().map(|entry| entry.name.clone()).collect(),
            waiting: VecDeque::new(),
            gone: Vec::new(),
            renamed: Vec::new(),
            stage: Stage::Deciding,
        };
        for (base, extension, entry) in parsed {
            let Some(plain) = extension.strip_suffix(names::SWAP) else { continue };
            let path = directory.join(&entry.name);
            if base >= unfinished {
                swap.gone.push(path);
                continue;
            }
            swap.renamed.push((path, names::segment_file(directory, base, plain)));
            if plain == names::LOG {
                swap.waiting.push_back((base, entry.length));
            }
        }
        let is_any = !swap.gone.is_empty() || !swap.renamed.is_empty();
        is_any.then_some(swap)
    }

    pub(super) fn begin(&mut self, out: &mut Out) {
        self.next_segment(out);
    }

    pub(super) fn on_file(
        &mut self,
        outcome: FileOutcome,
        tuning: Tuning,
        out: &mut Out,
    ) -> IoResult<SwapProgress> {
        match std::mem::replace(&mut self.stage, Stage::Deciding) {
            Stage::ReadingIndex(base, length) => {
                let index = SegmentIndex::load(&found_bytes(outcome)?, &[]);
                let begin = index.offsets().last().map_or(0, |entry| u64::from(entry.position));
                let scanner = Box::new(Scanner::headers(begin.min(length), length, tuning));
                return Ok(self.continue_walk(base, base, scanner, out));
            }
            Stage::Walking { base, mut end, mut scanner } => {
                let bytes = outcome.read()?;
                let walked = scanner.feed(&bytes, |_, header, _| {
                    end = header.next_offset();
                    ControlFlow::Continue(())
                });
                if walked.is_err() {
                    return Ok(SwapProgress::Unreadable(self.damaged(base)));
                }
                return Ok(self.continue_walk(base, end, scanner, out));
            }
            Stage::Removing { outstanding } => {
                done_or_missing(outcome)?;
                if outstanding > 1 {
                    self.stage = Stage::Removing { outstanding: outstanding - 1 };
                } else {
                    self.sync(out);
                    self.stage = Stage::SyncingRemoved;
                }
            }
            Stage::SyncingRemoved => {
                outcome.done()?;
                return Ok(self.rename(out));
            }
            Stage::Renaming { outstanding } => {
                outcome.done()?;
                if outstanding > 1 {
                    self.stage = Stage::Renaming { outstanding: outstanding - 1 };
                } else {
                    self.sync(out);
                    self.stage = Stage::SyncingRenamed;
                }
            }
            Stage::SyncingRenamed => {
                outcome.done()?;
                return Ok(SwapProgress::Done);
            }
            Stage::Deciding => panic!("an outcome arrived with no effect in flight"),
        }
        Ok(SwapProgress::Pending)
    }

    /// Finds the end offset of the next cleaned segment. After the last one, removes the old files.
    fn next_segment(&mut self, out: &mut Out) -> SwapProgress {
        if let Some((base, length)) = self.waiting.pop_front() {
            let path = self.swap_file(base, names::INDEX);
            let (file, length_max) = (FileRef::new(path), INDEX_BYTES_MAX);
            out.push(FileEffect::Read { token: STEP, file, position: 0, length: length_max });
            self.stage = Stage::ReadingIndex(base, length);
            return SwapProgress::Pending;
        }
        if self.gone.is_empty() {
            return self.rename(out);
        }
        for path in &self.gone {
            out.push(FileEffect::Remove { token: STEP, path: path.clone(), files: Vec::new() });
        }
        self.stage = Stage::Removing { outstanding: self.gone.len() };
        SwapProgress::Pending
    }

    fn continue_walk(
        &mut self,
        base: Offset,
        end: Offset,
        scanner: Box<Scanner>,
        out: &mut Out,
    ) -> SwapProgress {
        if let Some((position, length)) = scanner.next_read() {
            let file = FileRef::new(self.swap_file(base, names::LOG));
            out.push(FileEffect::Read { token: STEP, file, position, length });
            self.stage = Stage::Walking { base, end, scanner };
            return SwapProgress::Pending;
        }
        if scanner.finish().is_err() {
            return SwapProgress::Unreadable(self.damaged(base));
        }
        for name in &self.names {
            let Some((found, extension)) = names::parse_segment_file(name) else { continue };
            let is_first = found == base;
            let is_old = is_first || (found > base && found < end);
            let is_known = match extension {
                names::LOG | names::INDEX | names::TIME_INDEX | names::TRANSACTION_INDEX => true,
                names::SNAPSHOT => !is_first,
                _ => false,
            };
            if is_old && is_known {
                self.gone.push(self.directory.join(name));
            }
        }
        self.next_segment(out)
    }

    fn rename(&mut self, out: &mut Out) -> SwapProgress {
        for (from, to) in &self.renamed {
            let (from, to) = (from.clone(), to.clone());
            out.push(FileEffect::Rename { token: STEP, from, to, files: Vec::new() });
        }
        if self.renamed.is_empty() {
            return SwapProgress::Done;
        }
        self.stage = Stage::Renaming { outstanding: self.renamed.len() };
        SwapProgress::Pending
    }

    fn sync(&self, out: &mut Out) {
        let directory = self.directory.clone();
        out.push(FileEffect::SyncDirectory { token: STEP, directory });
    }

    fn swap_file(&self, base: Offset, extension: &str) -> PathBuf {
        let mut path = names::segment_file(&self.directory, base, extension).into_os_string();
        path.push(names::SWAP);
        path.into()
    }

    fn damaged(&self, base: Offset) -> String {
        let path = self.swap_file(base, names::LOG);
        format!("compaction output {} is corrupt", path.display())
    }
}
