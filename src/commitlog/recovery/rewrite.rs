//! Writes a range of a segment again if the page cache has it and the disk cannot return it.
//!
//! After a failed sync, ext4 can fail every read of the refused pages that is not served from the
//! cache. The range is validated only once it has been read from the disk.

use bytes::Bytes;
use io_api::{FileRef, IoResult};

use crate::procedure::Files;

/// Reads a range through `uncached`. If that fails, it rewrites the range from `cached`, which is
/// the same file, and tries once more.
pub(super) async fn read_from_disk(
    files: &Files,
    uncached: &FileRef,
    cached: &FileRef,
    position: u64,
    length: u32,
) -> IoResult<Bytes> {
    if let Ok(bytes) = files.read(uncached, position, length).await {
        return Ok(bytes);
    }
    let (bytes, path) = (files.read(cached, position, length).await?, cached.path());
    tracing::warn!(log = %path.display(), position, "rewriting cached records that the disk lacks");
    files.write(cached, position, bytes).await?;
    files.sync(cached).await?;
    files.read(uncached, position, length).await
}
