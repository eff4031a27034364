//! Asks the kernel how many pages of a range are in the page cache.

use std::io;
use std::os::fd::AsRawFd;

use super::{OpenFile, PAGE_BYTES, file_offset, page_start, pages_spanned};
use crate::error::checked;

/// The `statfs` type of overlayfs.
pub(super) const OVERLAYFS: u32 = 0x794c_7630;
/// The number of the system call `cachestat`, the same on every architecture.
const SYS_CACHESTAT: libc::c_long = 451;

/// The pages of a range that are cached, and those among them that are known to be dirty.
#[derive(Clone, Copy)]
pub(super) struct PageCounts {
    pub(super) cached: u64,
    pub(super) dirty: u64,
}

impl OpenFile {
    pub(super) fn page_counts(&self, position: u64, length: u64) -> io::Result<PageCounts> {
        // The pages belong to the file below the overlay, so `cachestat` would find none.
        if self.is_on_overlayfs {
            return Ok(PageCounts { cached: self.count_mapped(position, length)?, dirty: 0 });
        }
        let range = [position, length];
        // Cached, dirty, under writeback, evicted and recently evicted pages.
        let mut counts = [0_u64; 5];
        // SAFETY: both arrays have the layout of the call's structures and outlive it.
        let result = unsafe {
            let counts = counts.as_mut_ptr();
            libc::syscall(SYS_CACHESTAT, self.file.as_raw_fd(), range.as_ptr(), counts, 0)
        };
        checked(result as isize)?;
        Ok(PageCounts { cached: counts[0], dirty: counts[1] })
    }

    /// Counts the cached pages with `mincore`. A mapping refers to the file that has the pages.
    fn count_mapped(&self, position: u64, length: u64) -> io::Result<u64> {
        let (fd, offset) = (self.file.as_raw_fd(), file_offset(page_start(position))?);
        let pages = pages_spanned(position..position + length.max(1), *PAGE_BYTES);
        let (mut states, bytes) = (vec![0_u8; pages as usize], (pages * *PAGE_BYTES) as usize);
        // SAFETY: the mapping is new, is never accessed, and ends in this block. `states` has a
        // byte for each of its pages.
        unsafe {
            let anywhere = std::ptr::null_mut();
            let mapped =
                libc::mmap(anywhere, bytes, libc::PROT_NONE, libc::MAP_PRIVATE, fd, offset);
            if mapped == libc::MAP_FAILED {
                return Err(io::Error::last_os_error());
            }
            let result = checked(libc::mincore(mapped, bytes, states.as_mut_ptr()) as isize);
            libc::munmap(mapped, bytes);
            result?;
        }
        Ok(states.iter().map(|state| u64::from(state & 1)).sum())
    }
}
