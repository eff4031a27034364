//! The files in which a node keeps committed records that it had to truncate (decision 0084).

mod transfer;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use base::{Locked, SortedMap, TopicPartition};
use io_api::DirectoryEntry;

use crate::names;

pub(crate) use transfer::{Origin, Piece, Transfer};

/// The limit on the files of one log directory, including empty ones.
const FILES_MAX: usize = 1 << 14;

/// A file at the top level of a log directory. It is empty if its records could not be kept.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SetAsideFile {
    /// Its name.
    pub name: Arc<str>,
    /// Its size.
    pub bytes: u64,
}

impl SetAsideFile {
    /// `None` for any other entry of a log directory.
    pub fn parse(entry: &DirectoryEntry) -> Option<Self> {
        names::parse_set_aside_name(&entry.name).filter(|_| !entry.is_directory)?;
        Some(Self { name: entry.name.as_str().into(), bytes: entry.length })
    }
}

/// The node's budget for those files. Clones share it.
#[derive(Clone, Debug)]
pub struct SetAsideFiles {
    bytes_max: u64,
    /// See [`Self::for_unconfirmed`].
    is_unconfirmed: bool,
    state: Arc<Locked<State>>,
}

#[derive(Debug, Default)]
struct State {
    directories: SortedMap<PathBuf, Charges>,
    reservations: usize,
}

#[derive(Debug, Default)]
struct Charges {
    files: SortedMap<Arc<str>, u64>,
    committed_files: u64,
    bytes: u64,
    /// The space that copies may take, once that is measured, and the size of the running ones.
    room: Option<u64>,
    copying: u64,
    /// See [`SetAsideFiles::take_new`].
    new: Vec<SetAsideFile>,
}

impl Charges {
    fn set(&mut self, name: &Arc<str>, bytes: Option<u64>) {
        let old = match bytes {
            Some(bytes) => self.files.insert(Arc::clone(name), bytes),
            None => self.files.remove(name),
        };
        if name.ends_with(names::SET_ASIDE_SUFFIX) {
            self.committed_files += u64::from(bytes.is_some());
            self.committed_files -= u64::from(old.is_some());
        }
        self.bytes = self.bytes.saturating_sub(old.unwrap_or(0)).saturating_add(bytes.unwrap_or(0));
    }
}

impl SetAsideFiles {
    /// `bytes_max` limits the files of all log directories together.
    pub fn new(bytes_max: u64) -> Self {
        Self { bytes_max, is_unconfirmed: false, state: Arc::default() }
    }

    /// The same budget, for records that may never have been committed. Any crash of a leader can
    /// leave such records, so they raise no alert, and fit only into the first half of the limits.
    pub fn for_unconfirmed(&self) -> Self {
        Self { is_unconfirmed: true, ..self.clone() }
    }

    pub(crate) fn is_unconfirmed(&self) -> bool {
        self.is_unconfirmed
    }

    /// The number of a log directory's files with committed records, and the size of all its files.
    /// Both include unfinished ones.
    pub fn usage(&self, directory: &Path) -> (u64, u64) {
        let usage = |it: &Charges| (it.committed_files, it.bytes);
        self.state.with(|state| state.directories.get(directory).map_or((0, 0), usage))
    }

    /// Records the size of a file, whatever the limit. `None` means that it is gone.
    pub fn set_size(&self, directory: &Path, name: &Arc<str>, bytes: Option<u64>) {
        self.state.with(|it| it.directories.entry(directory.into()).or_default().set(name, bytes));
    }

    /// Records how much can be copied into a log directory before it refuses other writes.
    pub fn set_room(&self, directory: &Path, room: Option<u64>) {
        self.state.with(|it| it.directories.entry(directory.into()).or_default().room = room);
    }

    /// The files that logs have stopped writing since the last call. They may be shorter than
    /// planned, or missing.
    pub fn take_new(&self, directory: &Path) -> Vec<SetAsideFile> {
        let take = |it: &mut Charges| std::mem::take(&mut it.new);
        self.state.with(|state| state.directories.get_mut(directory).map(take)).unwrap_or_default()
    }

    /// Reserves an unused name, with the bytes of `piece` if they fit and otherwise with none.
    fn reserve(
        &self,
        directory: &Path,
        partition: &TopicPartition,
        piece: &Piece,
        now_ms: i64,
    ) -> Option<Reservation> {
        let (base, bytes) = (piece.base, piece.range.len() as u64);
        let mut copied = if piece.is_movable { 0 } else { bytes };
        let suffix =
            if self.is_unconfirmed { names::UNCONFIRMED_SUFFIX } else { names::SET_ASIDE_SUFFIX };
        let file = self.state.with(|state| {
            let needed =
                state.directories.values().map(|it| it.bytes).fold(bytes, u64::saturating_add);
            let charges = state.directories.entry(directory.into()).or_default();
            let has_room =
                charges.room.is_none_or(|it| copied <= it.saturating_sub(charges.copying));
            let needed = if has_room { needed } else { u64::MAX };
            let bytes = if needed <= self.bytes_max { bytes } else { 0 };
            let is_half_used = needed > self.bytes_max / 2 || charges.files.len() >= FILES_MAX / 2;
            if charges.files.len() >= FILES_MAX || (self.is_unconfirmed && is_half_used) {
                return None;
            }
            let name = (now_ms..i64::MAX)
                .map(|ms| Arc::<str>::from(names::set_aside_name(partition, base, ms, suffix)))
                .find(|name| !charges.files.contains_key(name))?;
            charges.set(&name, Some(bytes));
            copied = copied.min(bytes);
            charges.copying += copied;
            state.reservations += 1;
            Some(SetAsideFile { name, bytes })
        })?;
        Some(Reservation { files: self.clone(), directory: directory.into(), file, copied })
    }
}

/// A file that a log is writing.
#[derive(Debug)]
struct Reservation {
    files: SetAsideFiles,
    directory: PathBuf,
    file: SetAsideFile,
    /// The free space that it takes.
    copied: u64,
}

impl Reservation {
    /// The node's reservations, including this one.
    fn concurrency(&self) -> usize {
        self.files.state.with(|state| state.reservations)
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.files.state.with(|state| {
            state.reservations -= 1;
            let charges = state.directories.entry(self.directory.clone()).or_default();
            charges.copying -= self.copied;
            charges.room = charges.room.map(|it| it.saturating_sub(self.copied));
            charges.new.push(self.file.clone());
        });
    }
}
