//! Replaces a small file so that a crash leaves either the old or the new content.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use io_api::{FileEffect, FileRef, IoError, IoResult};

use crate::names;

/// The truncation, write and sync of the temporary file, which are issued together.
const PREPARING_EFFECTS: u8 = 3;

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
        let mut name = OsString::from(&path);
        name.push(names::TEMPORARY);
        let temporary = FileRef::new(name);
        // A crash may have left a longer temporary file.
        out.push(FileEffect::Truncate { token, file: temporary.clone(), length: 0 });
        out.push(FileEffect::Write {
            token,
            file: temporary.clone(),
            position: 0,
            parts: vec![content.into()],
        });
        out.push(FileEffect::Sync { token, file: temporary.clone() });
        Self {
            path,
            temporary,
            stage: Stage::Preparing { outstanding: PREPARING_EFFECTS },
            error: None,
        }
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
