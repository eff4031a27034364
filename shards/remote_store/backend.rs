//! What a store needs of a bucket or a directory.

use std::ops::Range;

use bytes::Bytes;
use io_api::{RemoteError, RemoteErrorKind, RemoteResult};

/// The limit of a manifest, or of a response that is not a range of an object.
pub(crate) const DOCUMENT_BYTES_MAX: u64 = 16 << 20;

/// Objects by key. Error messages omit the key, whose prefix may be secret.
pub(crate) trait Backend: Send + Sync {
    /// The bucket or directory, for messages. A key can be appended.
    fn location(&self) -> String;

    /// Stores an object durably. It does not appear if `content` fails.
    fn put(&self, key: &str, content: &mut dyn Content) -> RemoteResult<()>;

    /// Reads a range that is not empty, or a whole document. Returns less if the object ends.
    fn get(&self, key: &str, range: Option<Range<u64>>) -> RemoteResult<Bytes>;

    /// Removes an object, if it exists, and its unfinished uploads.
    fn delete(&self, key: &str) -> RemoteResult<()>;

    /// What follows `prefix` in the keys, up to and including the next slash. The listing may stop
    /// once it has `enough` names.
    fn list(&self, prefix: &str, enough: usize) -> RemoteResult<Vec<String>>;

    /// Finds what would make writes fail, without writing. Returns whether listing is allowed.
    fn probe(&self, prefix: &str) -> RemoteResult<bool>;
}

/// The bytes of an upload.
pub(crate) trait Content {
    /// An upper bound of the size, before the first `fill`.
    fn size_max(&self) -> u64;

    /// Writes the next bytes to `buffer`, and returns their number. Only the end leaves room.
    fn fill(&mut self, buffer: &mut [u8]) -> RemoteResult<usize>;
}

impl Content for &[u8] {
    fn size_max(&self) -> u64 {
        self.len() as u64
    }

    fn fill(&mut self, buffer: &mut [u8]) -> RemoteResult<usize> {
        std::io::Read::read(self, buffer).map_err(unavailable)
    }
}

pub(crate) fn unavailable(cause: impl ToString) -> RemoteError {
    RemoteError::new(RemoteErrorKind::Unavailable, cause.to_string())
}

pub(crate) fn corrupt(cause: impl ToString) -> RemoteError {
    RemoteError::new(RemoteErrorKind::Corrupt, cause.to_string())
}

pub(crate) fn denied(cause: impl ToString) -> RemoteError {
    RemoteError::new(RemoteErrorKind::Denied, cause.to_string())
}

pub(crate) fn not_found(cause: impl ToString) -> RemoteError {
    RemoteError::new(RemoteErrorKind::NotFound, cause.to_string())
}
