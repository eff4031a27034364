//! Replaces a small file so that a crash leaves either the old or the new content.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use io_api::{FileEffect, FileRef, IoError, IoResult};

use crate::names;

/// Writes and syncs a temporary file, renames it over the target, and syncs the directory.
#[derive(Debug)]
pub struct AtomicFile {
    path: PathBuf,
    temporary: FileRef,
    stage: Stage,
    error: Option<IoError>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Preparing { outstanding: u8 },
    Renaming,
    SyncingDirectory,
}

impl AtomicFile {
    /// Begins to replace the file at `path`. Every effect carries `token`.
    pub fn replace<T: Copy>(
        path: PathBuf,
        content: impl Into<Bytes>,
        token: T,
        out: &mut Vec<FileEffect<T>>,
    ) -> Self {
        let temporary = Self::temporary_of(&path);
        // A crash may have left a longer temporary file.
        out.push(FileEffect::Truncate { token, file: temporary.clone(), length: 0 });
        let file = Self::complete(path, temporary, (0, content.into()), token, out);
        Self { stage: Stage::Preparing { outstanding: 3 }, ..file }
    }

    /// The file in which the new content of `path` is prepared.
    pub(crate) fn temporary_of(path: &Path) -> FileRef {
        let mut name = OsString::from(path);
        name.push(names::TEMPORARY);
        FileRef::new(name)
    }

    /// Like [`Self::replace`], for a temporary file that lacks only this part.
    pub(crate) fn complete<T: Copy>(
        path: PathBuf,
        temporary: FileRef,
        (position, content): (u64, Bytes),
        token: T,
        out: &mut Vec<FileEffect<T>>,
    ) -> Self {
        let (file, parts) = (temporary.clone(), vec![content]);
        out.push(FileEffect::Write { token, file, position, parts });
        out.push(FileEffect::Sync { token, file: temporary.clone() });
        Self { path, temporary, stage: Stage::Preparing { outstanding: 2 }, error: None }
    }

    /// Takes the outcome of one of its effects. Returns whether the new file is durable.
    ///
    /// # Errors
    /// An effect has failed. The replacement has ended, and the old file may remain.
    pub fn on_done<T: Copy>(
        &mut self,
        result: IoResult<()>,
        token: T,
        out: &mut Vec<FileEffect<T>>,
    ) -> IoResult<bool> {
        if let Err(error) = result {
            self.error.get_or_insert(error);
        }
        match self.stage {
            // An error is reported only when no effect is in flight.
            Stage::Preparing { outstanding } if outstanding > 1 => {
                self.stage = Stage::Preparing { outstanding: outstanding - 1 };
                return Ok(false);
            }
            _ => {}
        }
        if let Some(error) = self.error.take() {
            return Err(error);
        }
        match self.stage {
            Stage::Preparing { .. } => {
                self.stage = Stage::Renaming;
                out.push(FileEffect::Rename {
                    token,
                    from: self.temporary.path().to_path_buf(),
                    to: self.path.clone(),
                    files: vec![self.temporary.clone()],
                });
            }
            Stage::Renaming => {
                self.stage = Stage::SyncingDirectory;
                let directory = self.path.parent().map(Path::to_path_buf).unwrap_or_default();
                out.push(FileEffect::SyncDirectory { token, directory });
            }
            Stage::SyncingDirectory => return Ok(true),
        }
        Ok(false)
    }
}
