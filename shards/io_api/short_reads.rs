//! A machine's defences against a read that ends before its file does (decision 0084).
//!
//! [`ReadRetries`] hides a passing fault from all components of a machine. [`ExpectedRead`] turns a
//! lasting one into an I/O error, for the components that would otherwise discard data.

use std::path::{Path, PathBuf};

use base::{Map, Token};
use bytes::Bytes;

use crate::file::{DirectoryEntry, FileEffect, FileOutcome, FileRef, IoError, IoErrorKind};

/// How often a read may end early before it fails.
const ATTEMPTS_MAX: u8 = 3;

impl IoError {
    /// A read of `file` has ended at the position `end`, although more bytes are known to exist.
    pub fn short_read(file: &FileRef, end: u64) -> Self {
        Self {
            kind: IoErrorKind::Other,
            action: "read from",
            subject: file.path().display().to_string(),
            cause: format!("the read ended at byte {end}, before the end of the file"),
        }
    }
}

/// A range that is known to lie within its file.
#[derive(Debug)]
pub struct ExpectedRead {
    file: FileRef,
    position: u64,
    length: u64,
}

impl ExpectedRead {
    /// Replaces the outcome of the read with an error if it lacks a part of the range.
    pub fn check(expected: Option<Self>, outcome: FileOutcome) -> FileOutcome {
        match (expected, outcome) {
            (Some(it), FileOutcome::Read(Ok(bytes))) if (bytes.len() as u64) < it.length => {
                let end = it.position + bytes.len() as u64;
                FileOutcome::Read(Err(IoError::short_read(&it.file, end)))
            }
            (_, outcome) => outcome,
        }
    }
}

/// The sizes of a directory's files, as long as they are those of its listing.
#[derive(Clone, Debug, Default)]
pub struct ListedSizes(Map<PathBuf, u64>);

impl ListedSizes {
    /// Takes the listing of `directory`.
    pub fn new(directory: &Path, entries: &[DirectoryEntry]) -> Self {
        let files = entries.iter().filter(|entry| entry.length > 0);
        Self(files.map(|entry| (directory.join(&entry.name), entry.length)).collect())
    }

    /// Returns what a read must deliver. Every effect that can shorten a file that is read later
    /// must pass through here too.
    pub fn observe<T>(&mut self, effect: &FileEffect<T>) -> Option<ExpectedRead> {
        match effect {
            FileEffect::Read { file, position, length, .. } => {
                let left = self.0.get(&*file.path())?.saturating_sub(*position);
                let length = left.min(u64::from(*length));
                return Some(ExpectedRead { file: file.clone(), position: *position, length });
            }
            FileEffect::Truncate { file, length, .. } => {
                *self.0.get_mut(&*file.path())? = *length;
            }
            FileEffect::Rename { from, to, .. } => {
                self.0.remove(from);
                self.0.remove(to);
            }
            FileEffect::Remove { path, .. } | FileEffect::Discard { path, .. } => {
                self.0.remove(path);
            }
            _ => {}
        }
        None
    }
}

/// The reads that a machine has in flight. One that returns less than it asked for is followed by
/// a read of the next byte, and is repeated if that byte exists.
#[derive(Debug, Default)]
pub struct ReadRetries(Map<Token, PendingRead>);

#[derive(Debug)]
struct PendingRead {
    file: FileRef,
    position: u64,
    length: u32,
    attempts: u8,
    /// The short result, while the next byte is being read.
    unconfirmed: Option<Bytes>,
}

impl ReadRetries {
    /// Takes an effect that is about to be submitted.
    #[inline]
    pub fn observe(&mut self, effect: &FileEffect<Token>) {
        if let &FileEffect::Read { token, ref file, position, length } = effect {
            self.insert(token, file.clone(), position, length);
        }
    }

    #[inline(never)]
    fn insert(&mut self, token: Token, file: FileRef, position: u64, length: u32) {
        self.0
            .insert(token, PendingRead { file, position, length, attempts: 1, unconfirmed: None });
    }

    /// Returns the effect to submit instead of delivering the outcome, if there is one. Otherwise
    /// `outcome` is now that of the original effect.
    #[inline(never)]
    pub fn follow_up(
        &mut self,
        token: Token,
        outcome: &mut FileOutcome,
    ) -> Option<FileEffect<Token>> {
        let FileOutcome::Read(result) = outcome else { return None };
        let mut read = self.0.remove(&token)?;
        // The path of a revoked file may name another one.
        let is_current = !read.file.is_revoked();
        let end_of = |bytes: &Bytes| read.position + bytes.len() as u64;
        let (position, length) = match (read.unconfirmed.take(), &*result) {
            (None, Ok(bytes)) if bytes.len() < read.length as usize && is_current => {
                read.unconfirmed = Some(bytes.clone());
                (end_of(bytes), 1)
            }
            (None, _) => return None,
            (Some(_), Err(error)) if error.kind != IoErrorKind::NotFound => return None,
            (Some(bytes), Ok(next)) if !next.is_empty() && is_current => {
                if read.attempts == ATTEMPTS_MAX {
                    *result = Err(IoError::short_read(&read.file, end_of(&bytes)));
                    return None;
                }
                read.attempts += 1;
                (read.position, read.length)
            }
            (Some(bytes), _) => {
                *result = Ok(bytes);
                return None;
            }
        };
        let file = read.file.clone();
        self.0.insert(token, read);
        Some(FileEffect::Read { token, file, position, length })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_read_is_delivered_only_if_no_byte_follows_it() {
        // The driver's results for a read of four bytes, and the outcome.
        let cases: [(&[&str], _); 5] = [
            (&["abcd"], Some("abcd")),
            (&["ab", ""], Some("ab")),
            (&["", "a", "abcd"], Some("abcd")),
            (&["a", "b", "abc", ""], Some("abc")),
            (&["", "a", "", "a", "", "a"], None),
        ];
        for (results, expected) in cases {
            let (token, file, mut retries) =
                (Token::NONE, FileRef::new("f"), ReadRetries::default());
            retries.observe(&FileEffect::Read { token, file, position: 0, length: 4 });
            for (number, result) in (1..).zip(results) {
                let mut outcome = FileOutcome::Read(Ok(Bytes::from(*result)));
                let is_final = retries.follow_up(token, &mut outcome).is_none();
                assert_eq!(is_final, number == results.len(), "{results:?}");
                if is_final {
                    assert_eq!(outcome.read().ok(), expected.map(Bytes::from), "{results:?}");
                }
            }
            assert!(retries.0.is_empty());
        }
    }
}
