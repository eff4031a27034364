//! The files in which a node keeps committed records that it had to truncate (decision 0084).

mod transfer;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use base::{ExpiryGuard, Locked, Now, SortedMap, TopicId, TopicPartition};
use io_api::DirectoryEntry;

use crate::copy_room::{CopyKind, CopyRoom, CopySpace};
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
    /// Its topic, if known. The name has no id, so this is `None` after [`Self::parse`].
    pub topic_id: Option<TopicId>,
    /// The time of the truncation, in milliseconds since 1970.
    pub truncated_ms: i64,
    /// The log from which this process has cut the records because of a corrupt batch.
    pub corrupt_log: Option<TopicPartition>,
}

impl SetAsideFile {
    /// `None` for any other entry of a log directory.
    pub fn parse(entry: &DirectoryEntry) -> Option<Self> {
        let (_, truncated_ms) =
            names::parse_set_aside_name(&entry.name).filter(|_| !entry.is_directory)?;
        let (name, bytes) = (entry.name.as_str().into(), entry.length);
        Some(Self { name, bytes, topic_id: None, truncated_ms, corrupt_log: None })
    }

    /// The topic in its name, and whether that may be only the start of the topic's name.
    pub fn topic_name(&self) -> (&str, bool) {
        let topic = names::parse_set_aside_name(&self.name).map_or("", |(topic, _)| topic);
        (topic, names::may_be_shortened(&self.name))
    }

    /// Whether its records are known to have been committed.
    pub fn is_committed(&self) -> bool {
        self.name.ends_with(names::SET_ASIDE_SUFFIX)
    }
}

/// The node's budget for those files. Clones share it.
#[derive(Clone, Debug)]
pub struct SetAsideFiles {
    bytes_max: u64,
    /// See [`Self::for_unconfirmed`].
    is_unconfirmed: bool,
    /// See [`Self::for_corrupt_log`].
    is_log_corrupt: bool,
    /// See [`Self::for_topic`].
    topic_id: Option<TopicId>,
    guard: ExpiryGuard,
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
    room: CopyRoom,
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
        Self {
            bytes_max,
            is_unconfirmed: false,
            is_log_corrupt: false,
            topic_id: None,
            guard: ExpiryGuard::Off,
            state: Arc::default(),
        }
    }

    /// Shares this budget with files that are deleted with this topic. `guard` dates them.
    pub fn for_topic(&self, id: TopicId, guard: ExpiryGuard) -> Self {
        Self { topic_id: Some(id), guard, ..self.clone() }
    }

    /// Shares this budget with records that may never have been committed. Any crash of a leader
    /// can leave such records, so they raise no alert, and fit only into the first half of the
    /// limits.
    pub fn for_unconfirmed(&self) -> Self {
        Self { is_unconfirmed: true, ..self.clone() }
    }

    /// Shares this budget with records that follow a corrupt batch. Other replicas may have them.
    pub(crate) fn for_corrupt_log(self) -> Self {
        Self { is_log_corrupt: true, ..self }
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

    /// Names the room from which the copies into a log directory reserve their space.
    pub fn set_room(&self, directory: &Path, room: CopyRoom) {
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
        now: Now,
    ) -> Option<Reservation> {
        let (base, bytes) = (piece.base, piece.range.len() as u64);
        let suffix =
            if self.is_unconfirmed { names::UNCONFIRMED_SUFFIX } else { names::SET_ASIDE_SUFFIX };
        let (file, space) = self.state.with(|state| {
            let needed =
                state.directories.values().map(|it| it.bytes).fold(bytes, u64::saturating_add);
            let charges = state.directories.entry(directory.into()).or_default();
            let needs_space = !piece.is_movable
                && needed <= self.bytes_max
                && charges.bytes + bytes > charges.room.sheltered_bytes();
            let space = needs_space.then(|| charges.room.reserve(CopyKind::Last, bytes)).flatten();
            let needed = if needs_space && space.is_none() { u64::MAX } else { needed };
            let bytes = if needed <= self.bytes_max { bytes } else { 0 };
            let is_half_used = needed > self.bytes_max / 2 || charges.files.len() >= FILES_MAX / 2;
            if charges.files.len() >= FILES_MAX || (self.is_unconfirmed && is_half_used) {
                return None;
            }
            let name = |ms| Arc::<str>::from(names::set_aside_name(partition, base, ms, suffix));
            let (name, truncated_ms) = (self.guard.date_ms(now)..i64::MAX)
                .map(|ms| (name(ms), ms))
                .find(|(name, _)| !charges.files.contains_key(name))?;
            charges.set(&name, Some(bytes));
            state.reservations += 1;
            let corrupt_log = self.is_log_corrupt.then(|| partition.clone());
            let topic_id = self.topic_id;
            Some((SetAsideFile { name, bytes, topic_id, truncated_ms, corrupt_log }, space))
        })?;
        Some(Reservation { files: self.clone(), directory: directory.into(), file, space })
    }
}

/// A file that a log is writing.
#[derive(Debug)]
struct Reservation {
    files: SetAsideFiles,
    directory: PathBuf,
    file: SetAsideFile,
    /// `None` if the file takes no free space, or only sheltered space.
    space: Option<CopySpace>,
}

impl Reservation {
    /// Reserves the space for a copy of a segment that was to be renamed. Returns whether it fits.
    fn reserve_space(&mut self) -> bool {
        let room = |it: &mut State| Some(it.directories.get(&self.directory)?.room.clone());
        let room = self.files.state.with(room).unwrap_or_default();
        self.space = room.reserve(CopyKind::Last, self.file.bytes);
        self.space.is_some()
    }

    /// Whether live traffic needs the space of the copy.
    fn must_be_abandoned(&self) -> bool {
        self.space.as_ref().is_some_and(CopySpace::must_be_abandoned)
    }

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
            charges.new.push(self.file.clone());
        });
    }
}
