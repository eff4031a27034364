//! Converts `errno` values to [`IoError`].

use std::fmt::Display;
use std::io;

use io_api::{IoError, IoErrorKind};

/// An error for `action`, a verb phrase, on the path or address `subject`.
pub fn io_error(action: &'static str, subject: impl Display, cause: &io::Error) -> IoError {
    IoError { kind: kind(cause), action, subject: subject.to_string(), cause: cause.to_string() }
}

/// Whether a call lacked descriptors, memory or another resource of the kernel. That says nothing
/// about a disk.
pub fn is_shortage(error: &io::Error) -> bool {
    use libc::{EAGAIN, ECANCELED, EMFILE, ENFILE, ENOBUFS, ENOMEM};
    matches!(error.raw_os_error(), Some(EAGAIN | ECANCELED | EMFILE | ENFILE | ENOBUFS | ENOMEM))
}

fn kind(cause: &io::Error) -> IoErrorKind {
    match cause.raw_os_error() {
        Some(libc::ENOENT) => IoErrorKind::NotFound,
        Some(libc::ENOSPC | libc::EDQUOT | libc::EFBIG) => IoErrorKind::NoSpace,
        Some(libc::EACCES | libc::EPERM | libc::EROFS) => IoErrorKind::Permission,
        Some(libc::EADDRINUSE) => IoErrorKind::AddressInUse,
        Some(libc::EMFILE | libc::ENFILE) => IoErrorKind::TooManyFiles,
        Some(libc::ECONNREFUSED) => IoErrorKind::Refused,
        Some(
            libc::ECONNRESET
            | libc::ECONNABORTED
            | libc::EPIPE
            | libc::ETIMEDOUT
            | libc::EHOSTUNREACH
            | libc::ENETUNREACH
            | libc::ENETDOWN
            | libc::EHOSTDOWN,
        ) => IoErrorKind::Connection,
        _ => IoErrorKind::Other,
    }
}

/// Converts a system call's return value of −1 to the error in `errno`.
pub(crate) fn checked(result: isize) -> io::Result<usize> {
    usize::try_from(result).map_err(|_| io::Error::last_os_error())
}

/// Repeats a system call while it fails with `EINTR`.
pub(crate) fn retry<R, E>(mut call: impl FnMut() -> Result<R, E>) -> io::Result<R>
where
    io::Error: From<E>,
{
    loop {
        match call().map_err(io::Error::from) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            result => return result,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quota_and_file_size_errors_map_to_no_space() {
        for code in [libc::ENOSPC, libc::EDQUOT, libc::EFBIG] {
            let error = io_error("write", "file", &io::Error::from_raw_os_error(code));
            assert_eq!(error.kind, IoErrorKind::NoSpace);
        }
    }
}
