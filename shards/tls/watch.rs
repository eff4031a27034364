//! Notices that the store files of a listener have changed (decision 0079).

/// Rejected files are tried again after this many polls: a certificate can become valid, and
/// decrypting a store is too costly for every poll.
pub(crate) const RETRY_POLLS: u32 = 10;

/// The digest of each file, or none if it cannot be read.
type Contents = Vec<Option<[u8; 32]>>;

/// Compares contents, so it does not matter how a file or a link to it was replaced.
#[derive(Clone, Debug)]
pub(crate) struct Watch {
    paths: Vec<String>,
    loaded: Contents,
    /// As of the last poll.
    seen: Contents,
    polls_until_retry: u32,
    /// The contents that were last rejected, and why.
    rejected: Option<(Contents, String)>,
}

impl Watch {
    /// Must precede the load, so that a change during the load is noticed.
    pub(crate) fn new(paths: Vec<String>) -> Self {
        let loaded = read(&paths);
        Self { paths, seen: loaded.clone(), loaded, polls_until_retry: 0, rejected: None }
    }

    /// Whether to load the files now. They must be the same in two polls, because the first part
    /// of a PEM file can be a valid store.
    pub(crate) fn poll(&mut self) -> bool {
        if !self.is_settled() {
            return false;
        }
        if self.seen == self.loaded {
            self.rejected = None;
            return false;
        }
        self.polls_until_retry = self.polls_until_retry.saturating_sub(1);
        self.polls_until_retry == 0
    }

    /// Reads the files, and returns whether they are as they were last seen.
    pub(crate) fn is_settled(&mut self) -> bool {
        let contents = read(&self.paths);
        if contents == self.seen {
            return true;
        }
        (self.seen, self.polls_until_retry) = (contents, 0);
        false
    }

    pub(crate) fn accept(&mut self) {
        (self.loaded, self.rejected) = (self.seen.clone(), None);
    }

    /// Returns whether this failure is new.
    pub(crate) fn reject(&mut self, cause: String) -> bool {
        self.polls_until_retry = RETRY_POLLS;
        let before = self.rejected.replace((self.seen.clone(), cause));
        before != self.rejected
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.rejected.is_some()
    }
}

fn read(paths: &[String]) -> Contents {
    let files = paths.iter().map(|path| crate::file::read(path).ok());
    files.map(|bytes| bytes.as_deref().map(openssl::sha::sha256)).collect()
}
