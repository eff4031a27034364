//! Runs an `async fn` that waits only for file effects, without an executor (decision 0115).
//!
//! The function requests effects through [`Files`]. Its owner submits them like those of any state
//! machine, and polls the function once for each outcome, so nothing needs to be woken.

use std::future::poll_fn;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use base::Locked;
use bytes::Bytes;
use io_api::{
    DirectoryEntry, ExpectedRead, FileEffect, FileOutcome, FileRef, IoError, IoErrorKind, IoResult,
    ListedSizes,
};

use crate::atomic_file::AtomicFile;

/// Effects that are in flight together.
pub(crate) type Group = Vec<FileEffect<()>>;

/// The owner's side of a running function that returns `R`. Its effects carry tokens of type `T`.
#[derive(derive_more::Debug)]
#[debug("Procedure {{ in_flight: {:?}, .. }}", self.files.in_flight())]
pub struct Procedure<T, R> {
    future: Pin<Box<dyn Future<Output = R> + Send>>,
    files: Files,
    /// Makes the token for the tag of an effect.
    token: fn(usize) -> T,
}

/// The function's side. A method that returns an error leaves no effect in flight.
#[derive(Clone, Debug, Default)]
pub struct Files(Arc<Locked<Exchange>>);

/// The two sides never run at once. The lock only lets a log move to another shard.
#[derive(Debug, Default)]
struct Exchange {
    requested: Vec<FileEffect<usize>>,
    outcome: Option<(usize, FileOutcome)>,
    in_flight: usize,
    error: Option<IoError>,
    sizes: ListedSizes,
    expected: Option<ExpectedRead>,
}

impl<T, R> Procedure<T, R> {
    /// Runs `body` up to its first effects. It must have some.
    pub fn start<F: Future<Output = R> + Send + 'static>(
        token: fn(usize) -> T,
        body: impl FnOnce(Files) -> F,
        out: &mut Vec<FileEffect<T>>,
    ) -> Self {
        let files = Files::default();
        let mut procedure = Self { future: Box::pin(body(files.clone())), files, token };
        procedure.resume(out);
        procedure
    }

    /// Takes the outcome of the effect with this tag. Returns the result once there is one.
    pub fn on_file(
        &mut self,
        tag: usize,
        outcome: FileOutcome,
        out: &mut Vec<FileEffect<T>>,
    ) -> Option<R> {
        self.files.0.with(|it| it.outcome = Some((tag, outcome)));
        self.poll(out)
    }

    /// Continues a function that is paused. It must go on with an effect.
    pub fn resume(&mut self, out: &mut Vec<FileEffect<T>>) {
        assert!(self.poll(out).is_none(), "a procedure ends only after an outcome");
    }

    /// Whether it has no effect in flight, and so waits for [`Self::resume`].
    pub(crate) fn is_paused(&self) -> bool {
        self.files.in_flight() == 0
    }

    /// Whether it is paused in [`Files::wait_for_space`].
    pub fn waits_for_space(&self) -> bool {
        self.is_paused() && self.error().is_some()
    }

    /// The error that the function will return once its effects have ended, or the one for which it
    /// waits for space. An owner can act on it early, because a failing disk may also be slow.
    pub(crate) fn error(&self) -> Option<IoError> {
        self.files.0.with(|it| it.error.clone())
    }

    /// The size of the function's state, without what that has allocated.
    #[cfg(test)]
    pub(crate) fn state_bytes(&self) -> usize {
        size_of_val(&*self.future)
    }

    fn poll(&mut self, out: &mut Vec<FileEffect<T>>) -> Option<R> {
        let polled = self.future.as_mut().poll(&mut Context::from_waker(Waker::noop()));
        let requested = self.files.0.with(|it| std::mem::take(&mut it.requested));
        out.extend(requested.into_iter().map(|effect| effect.map(self.token)));
        let Poll::Ready(result) = polled else { return None };
        debug_assert_eq!(self.files.in_flight(), 0, "no effect outlasts its procedure");
        Some(result)
    }
}

/// Waiting for effects.
impl Files {
    /// Issues an effect and waits for it.
    pub async fn one(&self, effect: FileEffect<()>) -> FileOutcome {
        self.start(0, effect);
        self.next().await.expect("an effect is in flight").1
    }

    /// Issues the effects together, and passes their outcomes to `take` until that fails.
    pub async fn all(
        &self,
        group: Group,
        mut take: impl FnMut(FileOutcome) -> IoResult<()>,
    ) -> IoResult<()> {
        group.into_iter().for_each(|effect| self.start(0, effect));
        while let Some((_, outcome)) = self.next().await {
            self.settle(take(outcome)).await?;
        }
        Ok(())
    }

    /// Runs a state machine that has issued `group`, and issues the next one when that has ended.
    pub(crate) async fn drive<R>(
        &self,
        mut group: Group,
        mut on_done: impl FnMut(IoResult<()>, &mut Group) -> IoResult<R>,
    ) -> IoResult<()> {
        while !group.is_empty() {
            let issued = std::mem::take(&mut group);
            self.all(issued, |outcome| on_done(outcome.done(), &mut group).map(drop)).await?;
        }
        Ok(())
    }

    /// Issues an effect, whose outcome [`Self::next`] returns with `tag`.
    pub(crate) fn start(&self, tag: usize, effect: FileEffect<()>) {
        self.0.with(|it| {
            debug_assert!(
                it.expected.is_none(),
                "a listed file is read with nothing else in flight"
            );
            it.expected = it.sizes.observe(&effect);
            it.in_flight += 1;
            it.requested.push(effect.map(|()| tag));
        });
    }

    /// Takes tags from `waiting` and issues their effects, until `limit` are in flight.
    pub(crate) fn fill(
        &self,
        limit: usize,
        waiting: impl Iterator<Item = usize>,
        effect: impl Fn(usize) -> FileEffect<()>,
    ) {
        waiting.take(limit - self.in_flight()).for_each(|tag| self.start(tag, effect(tag)));
    }

    /// The next outcome and its tag, or `None` if no effect is in flight.
    pub(crate) async fn next(&self) -> Option<(usize, FileOutcome)> {
        let take = |it: &mut Exchange| match it.outcome.take() {
            Some((tag, outcome)) => {
                it.in_flight -= 1;
                Poll::Ready(Some((tag, ExpectedRead::check(it.expected.take(), outcome))))
            }
            None if it.in_flight == 0 => Poll::Ready(None),
            None => Poll::Pending,
        };
        poll_fn(|_| self.0.with(take)).await
    }

    /// Returns `result`, but an error only when no effect is in flight. The function's next step
    /// would otherwise take their outcomes for its own.
    pub(crate) async fn settle<R>(&self, result: IoResult<R>) -> IoResult<R> {
        if let Err(cause) = &result {
            self.0.with(|it| it.error = Some(cause.clone()));
            while self.next().await.is_some() {}
            self.0.with(|it| it.error = None);
        }
        result
    }

    /// Pauses if `cause` is a full disk, until the owner wants a retry. Returns any other error.
    pub async fn wait_for_space(&self, cause: IoError) -> IoResult<()> {
        if cause.kind != IoErrorKind::NoSpace {
            return Err(cause);
        }
        self.0.with(|it| it.error = Some(cause));
        self.pause().await;
        self.0.with(|it| it.error = None);
        Ok(())
    }

    /// Waits for [`Procedure::resume`].
    pub(crate) async fn pause(&self) {
        debug_assert_eq!(self.in_flight(), 0, "an outcome would end the pause");
        let mut polls = [Poll::Pending].into_iter();
        poll_fn(|_| polls.next().unwrap_or(Poll::Ready(()))).await;
    }

    /// From now on, a read that ends before the size in this listing is an I/O error. It would
    /// otherwise look like a torn or damaged file.
    pub fn expect_sizes(&self, sizes: ListedSizes) {
        self.0.with(|it| it.sizes = sizes);
    }

    fn in_flight(&self) -> usize {
        self.0.with(|it| it.in_flight)
    }
}

/// The common effects. [`FileEffect`] describes them.
impl Files {
    /// Lists a directory.
    pub async fn list(&self, directory: &Path) -> IoResult<Vec<DirectoryEntry>> {
        self.one(FileEffect::List { token: (), directory: directory.into() }).await.listed()
    }

    /// Reads up to `length` bytes.
    pub async fn read(&self, file: &FileRef, position: u64, length: u32) -> IoResult<Bytes> {
        self.one(FileEffect::Read { token: (), file: file.clone(), position, length }).await.read()
    }

    pub(crate) async fn write(&self, file: &FileRef, position: u64, bytes: Bytes) -> IoResult<()> {
        let (file, parts) = (file.clone(), vec![bytes]);
        self.one(FileEffect::Write { token: (), file, position, parts }).await.done()
    }

    pub(crate) async fn truncate(&self, file: &FileRef, length: u64) -> IoResult<()> {
        self.one(FileEffect::Truncate { token: (), file: file.clone(), length }).await.done()
    }

    pub(crate) async fn sync(&self, file: &FileRef) -> IoResult<()> {
        self.one(FileEffect::Sync { token: (), file: file.clone() }).await.done()
    }

    /// Makes the names in a directory durable.
    pub async fn sync_directory(&self, directory: &Path) -> IoResult<()> {
        self.one(directory_sync(directory)).await.done()
    }

    /// Syncs a file, and then gives it its final name.
    pub async fn sync_and_rename(&self, file: &FileRef, to: PathBuf) -> IoResult<()> {
        self.sync(file).await?;
        let (from, files) = (file.path().to_path_buf(), vec![file.clone()]);
        self.one(FileEffect::Rename { token: (), from, to, files }).await.done()
    }

    /// Replaces a small file durably, so that a crash leaves either the old or the new content.
    pub async fn replace(&self, path: PathBuf, content: impl Into<Bytes>) -> IoResult<()> {
        let mut group = Group::new();
        let mut file = AtomicFile::replace(path, content, (), &mut group);
        self.drive(group, |result, out| file.on_done(result, (), out)).await
    }
}

/// Removes a file to which no [`FileRef`] refers.
pub(crate) fn removal(path: PathBuf) -> FileEffect<()> {
    FileEffect::Remove { token: (), path, files: Vec::new() }
}

/// Renames a file or directory to which no [`FileRef`] refers.
pub(crate) fn renaming(from: PathBuf, to: PathBuf) -> FileEffect<()> {
    FileEffect::Rename { token: (), from, to, files: Vec::new() }
}

pub(crate) fn directory_sync(directory: &Path) -> FileEffect<()> {
    FileEffect::SyncDirectory { token: (), directory: directory.into() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::harness::io_error;

    fn failed(kind: IoErrorKind) -> FileOutcome {
        FileOutcome::Done(Err(io_error(kind)))
    }

    /// Starts a procedure that repeats three removals until the disk has space for them.
    fn remove_three(out: &mut Vec<FileEffect<usize>>) -> Procedure<usize, IoResult<()>> {
        let body = |files: Files| async move {
            while let Err(cause) = files.all(vec![removal("a".into()); 3], FileOutcome::done).await
            {
                files.wait_for_space(cause).await?;
            }
            Ok(())
        };
        Procedure::start(|tag| tag, body, out)
    }

    #[test]
    fn a_group_shows_its_first_error_at_once_and_returns_it_at_its_end() {
        let (mut out, first) = (Vec::new(), io_error(IoErrorKind::Other));
        let mut procedure = remove_three(&mut out);
        assert_eq!(procedure.on_file(0, failed(IoErrorKind::Other), &mut out), None);
        assert_eq!(procedure.error(), Some(first.clone()));
        assert_eq!(procedure.on_file(0, failed(IoErrorKind::NoSpace), &mut out), None);
        assert_eq!(procedure.on_file(0, FileOutcome::Done(Ok(())), &mut out), Some(Err(first)));
        assert_eq!(out.len(), 3);
    }

    #[test]
    fn a_full_disk_pauses_a_procedure_after_its_group_until_the_owner_resumes_it() {
        let mut out = Vec::new();
        let mut procedure = remove_three(&mut out);
        for is_last in [false, false, true] {
            assert_eq!(procedure.on_file(0, failed(IoErrorKind::NoSpace), &mut out), None);
            assert_eq!(procedure.error(), Some(io_error(IoErrorKind::NoSpace)));
            assert_eq!((procedure.is_paused(), out.len()), (is_last, 3));
        }
        procedure.resume(&mut out);
        assert_eq!((procedure.error(), procedure.is_paused(), out.len()), (None, false, 6));
    }
}
