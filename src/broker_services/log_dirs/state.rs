//! One shard's view of the log directories, and the choice of a directory for each log.

use std::sync::Arc;

use base::{Offset, SortedMap, SortedSet, TopicPartition, Uuid};
use broker_replicas::logs::StoredLog;
use broker_replicas::setup::{LogDirectorySetup, Setup};
use bytes::Bytes;
use commitlog::Checkpoints;
use config::BrokerConfig;
use shard_messages::{FoundLog, LogDirectory};

/// Partitions whose preferred directory is remembered until they exist. Further ones are ignored.
pub const PREFERRED_DIRS_MAX: usize = 10_000;

/// A future log that was found at startup.
#[derive(Debug)]
pub struct FutureLog<'a> {
    pub directory: u16,
    pub directory_id: Uuid,
    pub name: &'a str,
    pub checkpoints: Checkpoints,
}

/// The state of each log directory. Directories are identified by their index in `log.dirs`.
#[derive(Debug)]
pub struct LogDirs {
    configured: Arc<[LogDirectorySetup]>,
    /// Empty until loaded. Lists the logs on disk only until they are opened.
    found: Arc<[LogDirectory]>,
    has_opened_logs: bool,
    cordoned: SortedSet<u16>,
    /// Targets of AlterReplicaLogDirs for logs that do not exist (`LogManager.preferredLogDirs`).
    preferred: SortedMap<TopicPartition, u16>,
}

impl LogDirs {
    pub fn new(setup: &Setup) -> Self {
        Self {
            configured: Arc::clone(&setup.log_directories),
            found: Arc::default(),
            has_opened_logs: false,
            cordoned: SortedSet::new(),
            preferred: SortedMap::new(),
        }
    }

    /// Takes the state that the primary shard has published.
    pub fn update(&mut self, found: Arc<[LogDirectory]>) {
        self.found = found;
        if self.has_opened_logs {
            self.on_logs_opened();
        }
    }

    /// The logs found at startup are open or opening. Every later log is new.
    pub fn on_logs_opened(&mut self) {
        self.found = self.found.iter().map(LogDirectory::without_logs).collect();
        self.has_opened_logs = true;
    }

    /// Applies `cordoned.log.dirs`.
    pub fn reconfigure(&mut self, config: &BrokerConfig) {
        let paths = (0..).zip(self.configured.iter().map(|directory| directory.path.to_str()));
        let cordoned = paths.filter(|(_, path)| path.is_some_and(|it| config.is_cordoned(it)));
        self.cordoned = cordoned.map(|(index, _)| index).collect();
    }

    pub fn is_loaded(&self) -> bool {
        !self.found.is_empty()
    }

    pub fn has_opened_logs(&self) -> bool {
        self.has_opened_logs
    }

    pub fn all(&self) -> &[LogDirectory] {
        &self.found
    }

    pub fn offline(&self) -> impl Iterator<Item = u16> {
        self.indexes().filter(|index| self.is_offline(*index))
    }

    pub fn offline_ids(&self) -> Vec<Uuid> {
        self.offline().map(|index| self.id(index)).collect()
    }

    pub fn online_ids(&self) -> Vec<Uuid> {
        self.online().map(|index| self.id(index)).collect()
    }

    pub fn cordoned_ids(&self) -> Vec<Uuid> {
        self.cordoned.iter().map(|index| self.id(*index)).collect()
    }

    /// The broker epoch of the last shutdown if that was clean in every directory, otherwise -1.
    pub fn previous_broker_epoch(&self) -> i64 {
        self.found.iter().map(|directory| directory.clean_shutdown).min().flatten().unwrap_or(-1)
    }

    /// Remembers where to create a partition's log.
    pub fn prefer(&mut self, partition: &TopicPartition, directory: u16) {
        if self.preferred.len() < PREFERRED_DIRS_MAX || self.preferred.contains_key(partition) {
            self.preferred.insert(partition.clone(), directory);
        }
    }

    pub fn clear_preference(&mut self, partition: &TopicPartition) {
        self.preferred.remove(partition);
    }

    /// The directory of a log: where it was found, else the preferred one, else the one `assigned`
    /// in the metadata. None leaves the choice to [`Self::choose`]. A log that may be in an offline
    /// directory is not recreated elsewhere (`LogManager.getOrCreateLog`).
    pub fn locate(
        &self,
        name: &TopicPartition,
        assigned: Option<Uuid>,
    ) -> Option<(u16, StoredLog)> {
        if let Some(existing) = self.existing_log(name) {
            return Some(existing);
        }
        let preferred = self.preferred.get(name).copied().filter(|it| !self.is_offline(*it));
        match (preferred.or_else(|| self.index_of(assigned?)), self.offline().next()) {
            (Some(index), _) if self.is_offline(index) => Some((index, StoredLog::Offline)),
            (_, Some(index)) if self.has_copy(name) => Some((index, StoredLog::Offline)),
            (None, Some(index)) if !self.has_opened_logs => Some((index, StoredLog::Offline)),
            (index, _) => index.map(|index| (index, StoredLog::Absent)),
        }
    }

    /// Whether a log that was not found provably never existed: its `assigned` directory is still
    /// there, and no checkpoint lists it. It is valid only until the logs are opened.
    pub fn never_had(&self, name: &TopicPartition, assigned: Option<Uuid>) -> bool {
        let is_unlisted = |it: &LogDirectory| it.has_checkpoints && !it.missing.contains_key(name);
        let is_present = |id| id == metadata::DIRECTORY_UNASSIGNED || self.index_of(id).is_some();
        assigned.is_some_and(is_present) && self.found.iter().all(is_unlisted)
    }

    /// The directory for a new log: the one `placed` by the quorum shard if it is still usable,
    /// else the one with the fewest logs. A full or cordoned directory is the last resort.
    pub fn choose(
        &self,
        placed: Option<Uuid>,
        log_counts: impl FnOnce(usize) -> Vec<usize>,
    ) -> u16 {
        // Counting visits every log.
        if self.configured.len() == 1 {
            return 0;
        }
        let is_usable = |index: &u16| {
            !self.is_offline(*index) && !self.is_full(*index) && !self.cordoned.contains(index)
        };
        placed.and_then(|id| self.index_of(id)).filter(is_usable).unwrap_or_else(|| {
            let counts = log_counts(self.configured.len());
            let cost = |it: &u16| {
                (self.cordoned.contains(it), self.is_full(*it), counts[usize::from(*it)])
            };
            self.online().min_by_key(cost).unwrap_or(0)
        })
    }

    /// What a log has left for this start.
    pub fn summary(&self, directory: u16, name: &TopicPartition) -> Option<Bytes> {
        self.found.get(usize::from(directory))?.summaries.get(name).cloned()
    }

    /// The future log of an interrupted move, if its directory is online.
    pub fn future_log(&self, name: &TopicPartition) -> Option<FutureLog<'_>> {
        self.online().find_map(|index| {
            let directory = &self.found[usize::from(index)];
            let future = directory.futures.iter().find(|future| future.partition == *name)?;
            Some(FutureLog {
                directory: index,
                directory_id: self.id(index),
                name: &future.name,
                checkpoints: checkpoints(directory, &future.log),
            })
        })
    }

    fn existing_log(&self, name: &TopicPartition) -> Option<(u16, StoredLog)> {
        (0..).zip(self.found.iter()).find_map(|(index, directory)| {
            let log = directory.logs.get(name).filter(|log| !log.is_provisional)?;
            Some(match directory.offline {
                Some(_) => (index, StoredLog::Offline),
                None => {
                    (index, StoredLog::Existing(checkpoints(directory, log), log.high_watermark))
                }
            })
        })
    }

    /// Whether a provisional or future log of the partition was found.
    fn has_copy(&self, name: &TopicPartition) -> bool {
        self.found.iter().any(|directory| {
            directory.logs.contains_key(name)
                || directory.futures.iter().any(|future| future.partition == *name)
        })
    }

    fn is_offline(&self, index: u16) -> bool {
        self.found.get(usize::from(index)).is_none_or(|directory| directory.offline.is_some())
    }

    fn is_full(&self, index: u16) -> bool {
        self.found.get(usize::from(index)).is_some_and(|directory| directory.space.is_full())
    }

    fn online(&self) -> impl Iterator<Item = u16> {
        self.indexes().filter(|index| !self.is_offline(*index))
    }

    fn indexes(&self) -> impl Iterator<Item = u16> {
        (0..).take(self.configured.len())
    }

    fn id(&self, index: u16) -> Uuid {
        self.configured[usize::from(index)].id
    }

    /// An unreadable directory has a placeholder id, which matches no assignment.
    fn index_of(&self, id: Uuid) -> Option<u16> {
        self.indexes().find(|index| self.id(*index) == id && id != metadata::DIRECTORY_LOST)
    }
}

fn checkpoints(directory: &LogDirectory, log: &FoundLog) -> Checkpoints {
    Checkpoints {
        clean_shutdown: directory.clean_shutdown.is_some(),
        recovery_point: log.recovery_point,
        log_start_offset: log.log_start_offset,
        first_dirty: log.first_dirty,
        required_end: Offset(0),
        topic_id: log.topic_id,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use broker_replicas::fixture::{DIRECTORY_IDS, Fixture, name};

    fn log_dirs(settings: &str, offline: [bool; 2]) -> LogDirs {
        let setup = Fixture::new(settings).setup;
        let mut dirs = LogDirs::new(&setup);
        let directory =
            |it: bool| LogDirectory { offline: it.then(String::new), ..Default::default() };
        dirs.update(offline.map(directory).into());
        dirs.reconfigure(&setup.config);
        dirs
    }

    #[test]
    fn a_log_that_may_be_in_an_offline_directory_is_not_recreated() {
        let mut dirs = log_dirs("", [false, true]);
        assert_eq!(dirs.locate(&name(0), None), Some((1, StoredLog::Offline)));
        assert_eq!(dirs.locate(&name(0), Some(DIRECTORY_IDS[0])), Some((0, StoredLog::Absent)));
        dirs.on_logs_opened();
        assert_eq!(dirs.locate(&name(0), None), None);
        assert_eq!(dirs.locate(&name(0), Some(DIRECTORY_IDS[1])), Some((1, StoredLog::Offline)));
    }

    #[test]
    fn a_missing_log_is_new_only_if_its_directory_shows_that_it_never_existed() {
        let (unassigned, replaced) = (metadata::DIRECTORY_UNASSIGNED, Uuid([77; 16]));
        for (assigned, has_checkpoints, listed, expected) in [
            (DIRECTORY_IDS[0], true, 1, true),
            (unassigned, true, 1, true),
            (DIRECTORY_IDS[0], true, 0, false),
            (DIRECTORY_IDS[0], false, 1, false),
            (replaced, true, 1, false),
        ] {
            let mut dirs = log_dirs("", [false; 2]);
            let missing = [(name(listed), Offset(0))].into_iter().collect();
            let first = LogDirectory { has_checkpoints: true, ..Default::default() };
            dirs.update(
                [first, LogDirectory { has_checkpoints, missing, ..Default::default() }].into(),
            );
            assert_eq!(dirs.never_had(&name(0), Some(assigned)), expected);
        }
    }

    #[test]
    fn preferences_override_the_assignment_up_to_a_limit() {
        let (mut dirs, last) = (log_dirs("", [false; 2]), PREFERRED_DIRS_MAX as i32);
        (0..=last).for_each(|index| dirs.prefer(&name(index), 1));
        assert_eq!(dirs.locate(&name(0), Some(DIRECTORY_IDS[0])), Some((1, StoredLog::Absent)));
        assert_eq!(dirs.locate(&name(last), Some(DIRECTORY_IDS[0])), Some((0, StoredLog::Absent)));
    }

    #[test]
    fn a_new_log_avoids_a_full_directory() {
        let mut dirs = log_dirs("", [false; 2]);
        let full = LogDirectory { space: shard_messages::DiskSpace::Full, ..Default::default() };
        dirs.update([LogDirectory::default(), full].into());
        assert_eq!(dirs.choose(Some(DIRECTORY_IDS[1]), |_| vec![5, 2]), 0);
    }

    #[test]
    fn a_new_log_avoids_offline_and_cordoned_directories() {
        for (settings, offline, placed, expected) in [
            ("", [false, false], Some(DIRECTORY_IDS[0]), 0),
            ("", [false, false], None, 1),
            ("", [false, true], Some(DIRECTORY_IDS[1]), 0),
            ("cordoned.log.dirs=/b", [false, false], Some(DIRECTORY_IDS[1]), 0),
            ("cordoned.log.dirs=/b", [true, false], None, 1),
        ] {
            assert_eq!(log_dirs(settings, offline).choose(placed, |_| vec![5, 2]), expected);
        }
    }
}
