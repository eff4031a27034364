//! Frees the space of a large file piece by piece.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::Path;

use crate::file::PAGE_BYTES;

/// No folio of the page cache has more pages. Truncating inside one would zero its remainder,
/// which a socket may still be sending.
const PIECE_PAGES: u64 = 2048;
/// Selects the signal for a lease break. The `libc` crate lacks this constant.
const F_SETSIG: libc::c_int = 10;

/// An unlinked file without other descriptors. Dropping it frees the rest of its space.
#[derive(Debug)]
pub struct UnlinkedFile {
    file: File,
    length: u64,
}

impl UnlinkedFile {
    /// Unlinks a file. Returns it unless another link or descriptor, of any process, refers to it.
    ///
    /// # Errors
    /// The file cannot be unlinked.
    pub fn unlink(path: &Path) -> io::Result<Option<Self>> {
        let file = OpenOptions::new().write(true).custom_flags(libc::O_NOFOLLOW).open(path);
        fs::remove_file(path)?;
        let Ok(file) = file else { return Ok(None) };
        let metadata = file.metadata()?;
        let is_unused = metadata.nlink() == 0 && is_only_descriptor(&file);
        Ok(is_unused.then_some(Self { file, length: metadata.len() }))
    }

    /// The most that [`Self::free_piece`] frees: 8 MiB with pages of 4 KiB.
    pub fn piece_bytes() -> u64 {
        PIECE_PAGES * *PAGE_BYTES
    }

    /// Truncates the last piece and returns its size, which is 0 once the file is empty.
    ///
    /// # Errors
    /// The file system refuses.
    pub fn free_piece(&mut self) -> io::Result<u64> {
        let kept = self.length.saturating_sub(1) / Self::piece_bytes() * Self::piece_bytes();
        self.file.set_len(kept)?;
        Ok(std::mem::replace(&mut self.length, kept) - kept)
    }
}

/// The kernel grants a write lease only on a file that is not open elsewhere.
fn is_only_descriptor(file: &File) -> bool {
    // SAFETY: these commands take a number, and the descriptor is open.
    let fcntl =
        |command, value: libc::c_int| unsafe { libc::fcntl(file.as_raw_fd(), command, value) == 0 };
    // SIGURG is ignored by default. SIGIO would end the process.
    fcntl(F_SETSIG, libc::SIGURG)
        && fcntl(libc::F_SETLEASE, libc::F_WRLCK)
        && fcntl(libc::F_SETLEASE, libc::F_UNLCK)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_file_without_other_users_is_truncated_and_at_whole_pieces() {
        let (directory, piece) = (tempfile::tempdir().unwrap(), UnlinkedFile::piece_bytes());
        let [path, other] = ["file", "other"].map(|name| directory.path().join(name));
        // Nothing here is open for writing, which a concurrent fork would inherit.
        let create = |path: &Path| {
            let mut command = std::process::Command::new("truncate");
            assert!(
                command.arg(format!("-s{}", 2 * piece + 5)).arg(path).status().unwrap().success()
            );
        };
        create(&path);
        let reader = File::open(&path).unwrap();
        assert!(UnlinkedFile::unlink(&path).unwrap().is_none());
        assert_eq!(reader.metadata().unwrap().len(), 2 * piece + 5);
        create(&other);
        for link in [fs::hard_link, std::os::unix::fs::symlink] {
            link(&other, &path).unwrap();
            assert!(UnlinkedFile::unlink(&path).unwrap().is_none());
        }
        let mut file = UnlinkedFile::unlink(&other).unwrap().unwrap();
        assert_eq!([(); 4].map(|()| file.free_piece().unwrap()), [5, piece, piece, 0]);
        assert_eq!(file.file.metadata().unwrap().len(), 0);
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 0);
    }
}
