//! Distinguishes journal replays from appends, and checks that they restore no removed batch.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use base::Token;
use io_api::FileEffect;
use sim_driver::Disk;

use super::DIRECTORIES;
use super::model::{headers, identity};
use crate::violation::{Violation, ensure};

/// The state of one broker's disk.
#[derive(Debug, Default)]
pub(super) struct Replays {
    /// The log directories in which the running process has opened no log yet.
    loading: Vec<&'static str>,
    /// The batches that have left each segment, and were not appended to it again.
    removed: BTreeMap<PathBuf, BTreeSet<(i64, u32)>>,
}

impl Replays {
    pub(super) fn on_exited(&mut self) {
        self.loading = DIRECTORIES.into();
    }

    /// For a write of a replay, returns whether the segment had lost any of its bytes.
    pub(super) fn on_change(
        &mut self,
        disk: &Disk,
        effect: &FileEffect<Token>,
    ) -> Option<Result<bool, Violation>> {
        match effect {
            FileEffect::Write { file, position, parts, .. } if is_segment(&file.path()) => {
                return self.on_write(disk, &file.path(), *position as usize, &parts.concat());
            }
            FileEffect::Truncate { file, length, .. } => self.remove(disk, &file.path(), *length),
            FileEffect::Remove { path, .. } if path.ends_with(".kafka_cleanshutdown") => {
                self.loading.retain(|directory| !path.starts_with(directory));
            }
            FileEffect::Remove { path, .. } => self.remove(disk, path, 0),
            FileEffect::Rename { from, to, .. } => {
                self.remove(disk, from, 0);
                // A future replica brings its own segments.
                self.removed.retain(|segment, _| segment.parent() != Some(to));
            }
            _ => {}
        }
        None
    }

    fn on_write(
        &mut self,
        disk: &Disk,
        path: &Path,
        position: usize,
        bytes: &[u8],
    ) -> Option<Result<bool, Violation>> {
        let removed = self.removed.entry(path.into()).or_default();
        let returned = Vec::from_iter(headers(bytes).filter(|it| removed.remove(&identity(it))));
        self.loading.iter().any(|directory| path.starts_with(directory)).then(|| {
            ensure(returned.is_empty(), || {
                format!("restored record: a replay writes {returned:?} to {}", path.display())
            })?;
            let old = disk.peek(path).and_then(|it| it.get(position..position + bytes.len()));
            Ok(old != Some(bytes))
        })
    }

    fn remove(&mut self, disk: &Disk, path: &Path, from: u64) {
        if is_segment(path)
            && let Some(end) = disk.peek(path).and_then(|it| it.get(from as usize..))
        {
            self.removed
                .entry(path.into())
                .or_default()
                .extend(headers(end).map(|it| identity(&it)));
        }
    }
}

/// The metadata log has no journal, and is written while the other logs load.
fn is_segment(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "log")
        && path.parent().is_some_and(|log| !log.ends_with("__cluster_metadata-0"))
}
