//! Loads the log directories, writes their checkpoints, and publishes which are offline or full.
//!
//! The node keeps running while one directory is online, unless the one with the metadata log has
//! failed (`ReplicaManager.handleLogDirFailure`).

use std::sync::Arc;

use base::{Duration, Instant, Random, ShardId, SortedMap, SortedSet, Token, Uuid};
use broker_replicas::context::Context;
use broker_replicas::files::{FileStep, ReserveStep};
use broker_replicas::logs::POSITIONS_PER_TURN;
use broker_replicas::mail::Requester;
use broker_replicas::setup::Setup;
use broker_replicas::topics::METADATA_TOPIC;
use commitlog::{DeletionTime, Directory, DirectoryEvent, DirectoryStep};
use io_api::{Effect, FileEffect, FileOutcome};
use metadata::Image;
use shard_messages::{
    CheckpointReport, DiskSpace, LogDirectory, Message, Published, Reply, Request,
};

use super::checkpoints::CheckpointRounds;
use super::inventory::inventory;
use super::ledger::File;
use super::reserve::Reserve;
use super::set_aside::SetAsideRetention;
use super::strays::{self, Replicas};
use crate::cluster::DynamicConfig;

/// How long a full directory may hold up the loading, truncations and deletions of the others.
const FULL_TIMEOUT: Duration = Duration::from_secs(10);
/// The delay before a full directory is prepared again.
const PREPARATION_BACKOFF: Duration = Duration::from_millis(500);

/// What the manager reports to its own shard.
#[derive(Debug)]
pub enum LogDirEvent {
    /// The directories are loaded, or one has changed. The other shards get [`Message::Found`].
    Updated(Arc<[LogDirectory]>),
    /// Every shard has closed its logs and the final checkpoints are durable.
    Closed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Listing,
    /// Checking which of a partition's several logs are marked as copies.
    FindingCopies,
    /// Renaming strays. No log may be opened or created before that is durable.
    Renaming,
    Loaded,
    /// Loading failed, or the node was stopped first.
    Aborted,
}

/// A deleted log or set-aside file that waits for its removal, and that no shard owns.
#[derive(Debug)]
struct Deleted {
    name: String,
    /// `None` if Kafka or an earlier release has deleted it.
    time: Option<DeletionTime>,
    known_since: Instant,
}

/// The owner of the directories' top-level files. Only the primary shard's manager is used.
#[derive(Debug)]
pub struct LogDirManager {
    stage: Stage,
    directories: Vec<Directory>,
    found: Vec<LogDirectory>,
    /// The metadata that `found` matches, until every shard has opened its logs.
    first_view: Option<Arc<Published>>,
    /// The directories whose listing or copy marks are being read.
    reading: SortedSet<u16>,
    /// When a full directory first refused a step of the loading.
    first_refusal: Option<Instant>,
    prepare_again_at: Option<Instant>,
    rounds: CheckpointRounds,
    /// The reserves of the online directories. They are watched from the start of the process,
    /// because the metadata log may need their space to open.
    reserves: SortedMap<u16, Reserve>,
    set_aside: SortedMap<u16, SetAsideRetention>,
    deleted: SortedMap<u16, Vec<Deleted>>,
    /// Full directories whose partitions can be handed over only by fencing the broker.
    fencing: SortedSet<u16>,
    /// The broker epoch for the clean shutdown marker.
    broker_epoch: i64,
    random: Random,
}

impl LogDirManager {
    pub fn new(setup: &Setup, random: Random) -> Self {
        let reserve_bytes = u64::try_from(setup.config.simple.corelane_log_dir_reserve_bytes).ok();
        let watched = (0..).zip(setup.log_directories.iter());
        let watched = watched.filter(|(_, it)| setup.is_primary() && it.offline.is_none());
        let reserves =
            watched.map(|(index, it)| (index, Reserve::new(it.path.clone(), reserve_bytes)));
        Self {
            stage: Stage::Listing,
            reserves: reserves.collect::<SortedMap<_, _>>(),
            set_aside: SortedMap::new(),
            deleted: SortedMap::new(),
            fencing: SortedSet::new(),
            directories: Vec::new(),
            found: Vec::new(),
            first_view: None,
            reading: SortedSet::new(),
            first_refusal: None,
            prepare_again_at: None,
            rounds: CheckpointRounds::new(setup.data_shards),
            broker_epoch: -1,
            random,
        }
    }

    /// Starts loading. The metadata must be loaded first, because it decides which logs are strays.
    pub fn load(&mut self, cx: &mut Context<'_>) {
        for (index, setup) in (0..).zip(cx.setup.log_directories.iter()) {
            self.found.push(LogDirectory::default());
            if let Some(error) = &setup.offline {
                self.directories.push(Directory::offline(setup.path.clone()));
                self.set_offline(cx, index, error);
            } else {
                let (path, tuning) = (setup.path.clone(), cx.setup.tuning);
                let opened = with_files(cx, index, |out| Directory::open(path, tuning, out));
                self.directories.push(opened);
                self.reading.insert(index);
            }
        }
        self.abort_if_all_offline(cx);
    }

    /// The node is stopping: loading does not continue.
    pub fn begin_shutdown(&mut self, broker_epoch: i64) {
        self.broker_epoch = broker_epoch;
        self.reserves.clear();
        self.set_aside.clear();
        if self.stage != Stage::Loaded {
            self.stage = Stage::Aborted;
            self.directories.iter_mut().for_each(Directory::abandon_preparation);
        }
    }

    pub fn on_file(
        &mut self,
        cx: &mut Context<'_>,
        index: u16,
        step: DirectoryStep,
        outcome: FileOutcome,
    ) -> Vec<LogDirEvent> {
        let (directory, mut results) = (&mut self.directories[usize::from(index)], Vec::new());
        with_files(cx, index, |out| directory.on_file(step, outcome, out, &mut results));
        let mut events = Vec::new();
        for result in results {
            let was_reading = self.reading.remove(&index);
            let found = &mut self.found[usize::from(index)];
            match result {
                DirectoryEvent::Opened(listing) => {
                    *found = inventory(&listing);
                    let retention = SetAsideRetention::new(cx, index, listing.set_aside);
                    self.set_aside.insert(index, retention);
                    for (name, time) in listing.deleted {
                        self.add_deleted(cx, index, name, time);
                    }
                }
                DirectoryEvent::FileDeleted(name, time) => {
                    self.add_deleted(cx, index, name, Some(time));
                }
                DirectoryEvent::FuturesFound(copies) => {
                    for copy in copies {
                        found.logs.get_mut(&copy).expect("it was listed").is_provisional = true;
                    }
                }
                DirectoryEvent::Failed { cause } if was_reading && self.stage == Stage::Listing => {
                    self.set_offline(cx, index, &cause.to_string());
                    self.abort_if_all_offline(cx);
                }
                DirectoryEvent::Failed { cause } => {
                    events.extend(self.on_failure(cx, index, &cause.to_string()));
                }
                DirectoryEvent::CheckpointRefused => {
                    events.extend(self.on_no_space(cx, index));
                    let has_timed_out = self.rounds.on_refused(cx.now.mono) >= FULL_TIMEOUT;
                    if has_timed_out && self.is_dispensable(cx.setup, index) {
                        events.extend(self.on_failure(cx, index, "it is too full for checkpoints"));
                    }
                }
                DirectoryEvent::PreparationRefused => self.on_preparation_refused(cx, index),
                DirectoryEvent::CheckpointWritten(_) | DirectoryEvent::Closed => {}
            }
        }
        events.extend(self.advance_loading(cx));
        events.extend(self.advance_checkpoints(cx));
        events
    }

    /// Takes a directory offline after an I/O error on any shard.
    pub fn on_failure(
        &mut self,
        cx: &mut Context<'_>,
        index: u16,
        error: &str,
    ) -> Option<LogDirEvent> {
        if self.found[usize::from(index)].offline.is_some() {
            return None;
        }
        self.set_offline(cx, index, error);
        if holds_metadata(cx.setup, index) {
            let path = &cx.setup.log_directories[usize::from(index)].path;
            self.stage = Stage::Aborted;
            cx.fail(format!(
                "The directory of the metadata log, {}, has failed: {error}. Repair or replace \
                 the disk and restart the node.",
                path.display()
            ));
        } else {
            self.abort_if_all_offline(cx);
        }
        (self.stage == Stage::Loaded).then(|| self.publish(cx))
    }

    /// Asks every shard for its periodic report. See [`Request::CheckpointDue`].
    pub fn collect_positions(&mut self, cx: &mut Context<'_>, is_for_all: bool) {
        self.rounds.start_collection(cx.now.mono);
        for shard in (0..cx.setup.data_shards).map(ShardId) {
            cx.request(shard, Token::NONE, Request::CheckpointDue { is_for_all });
        }
    }

    /// Takes a shard's log positions. Unless the report is final, the shard gets a reply when they
    /// are durable.
    pub fn on_report(
        &mut self,
        cx: &mut Context<'_>,
        requester: Requester,
        report: CheckpointReport,
    ) -> Option<LogDirEvent> {
        self.rounds.on_report(requester, report);
        self.advance_checkpoints(cx)
    }

    fn advance_loading(&mut self, cx: &mut Context<'_>) -> Option<LogDirEvent> {
        let replicas = Replicas::new(cx.image?, cx.setup.node);
        while self.reading.is_empty() {
            match self.stage {
                Stage::Listing => self.find_futures(cx, replicas),
                Stage::FindingCopies => self.rename_strays(cx, replicas),
                // No shard would open, and so delete, a replica that was removed meanwhile.
                Stage::Renaming if self.is_idle() && replicas.has_strays(&self.found) => {
                    self.rename_strays(cx, replicas);
                }
                Stage::Renaming if self.is_idle() => return Some(self.finish_loading(cx)),
                Stage::Renaming | Stage::Loaded | Stage::Aborted => break,
            }
        }
        None
    }

    fn find_futures(&mut self, cx: &mut Context<'_>, replicas: Replicas<'_>) {
        self.stage = Stage::FindingCopies;
        for (index, directory) in (0..).zip(&mut self.directories) {
            let logs = strays::possible_copies(replicas, &self.found, usize::from(index));
            if !logs.is_empty() {
                self.reading.insert(index);
                with_files(cx, index, |out| directory.find_futures(logs, out));
            }
        }
    }

    fn rename_strays(&mut self, cx: &mut Context<'_>, replicas: Replicas<'_>) {
        match strays::plan(replicas, &cx.setup.log_directories, &mut self.found, &mut self.random) {
            Ok(renamings) => {
                self.stage = Stage::Renaming;
                let directories = (0..).zip(&mut self.directories);
                for ((index, directory), renamings) in directories.zip(renamings) {
                    with_files(cx, index, |out| directory.prepare(renamings, out));
                }
            }
            Err(message) => {
                self.stage = Stage::Aborted;
                cx.fail(message);
            }
        }
    }

    fn finish_loading(&mut self, cx: &mut Context<'_>) -> LogDirEvent {
        self.stage = Stage::Loaded;
        self.first_view = cx.view.cloned().map(Arc::new);
        self.expect_recoveries(cx.setup);
        self.publish(cx)
    }

    fn expect_recoveries(&mut self, setup: &Setup) {
        for ((index, found), configured) in (0..).zip(&self.found).zip(&*setup.log_directories) {
            let current = found.logs.keys().filter(|log| &*log.topic != METADATA_TOPIC);
            let logs = current.count() + found.futures.len();
            if logs > 0 && found.clean_shutdown.is_none() && found.offline.is_none() {
                let directory = configured.path.display();
                tracing::info!(%directory, logs, "recovering logs after an unclean shutdown");
                self.rounds.expect_recoveries(index, logs);
            }
        }
    }

    fn advance_checkpoints(&mut self, cx: &mut Context<'_>) -> Option<LogDirEvent> {
        if self.first_view.take_if(|_| self.rounds.has_all_reports()).is_some() {
            self.found.iter_mut().for_each(|it| it.summaries = Arc::default());
        }
        while self.is_idle() || self.rounds.is_formatting() {
            let is_formatting = self.rounds.is_formatting();
            if !is_formatting {
                for (requester, settled) in self.rounds.end_round() {
                    cx.reply(requester, Reply::Checkpointed(settled));
                }
            }
            if !self.rounds.begin_round(self.directories.len() as u16) && !is_formatting {
                return self.rounds.is_final().then_some(LogDirEvent::Closed);
            }
            let files = self.rounds.format(POSITIONS_PER_TURN.count(cx.setup.tuning))?;
            self.write_checkpoints(cx, files);
        }
        None
    }

    fn write_checkpoints(&mut self, cx: &mut Context<'_>, mut files: Vec<File>) {
        let directories = (0..).zip(&mut self.directories).zip(&self.found);
        for ((index, directory), _) in directories.filter(|(_, found)| found.offline.is_none()) {
            if self.rounds.is_final() && !self.rounds.is_cleanly_closed(index) {
                let directory = cx.setup.log_directories[usize::from(index)].path.display();
                tracing::warn!(%directory, "not every log is closed, the next start recovers them");
            }
            with_files(cx, index, |out| {
                for (_, kind, text) in files.extract_if(.., |file| file.0 == index) {
                    directory.write_checkpoint(kind, text, out);
                }
                if self.rounds.is_cleanly_closed(index) {
                    directory.close(self.broker_epoch, self.rounds.take_summaries(index), out);
                }
            });
        }
    }

    /// The message includes the logs every time: it may replace one that was never delivered.
    fn publish(&mut self, cx: &mut Context<'_>) -> LogDirEvent {
        for (index, found) in (0..).zip(&mut self.found) {
            found.space = self.reserves.get(&index).map(Reserve::state).unwrap_or_default();
        }
        let all: Arc<[LogDirectory]> = self.found.as_slice().into();
        for to in (0..cx.setup.data_shards).map(ShardId).filter(|it| *it != Setup::PRIMARY) {
            let message = Message::Found(Arc::clone(&all), self.first_view.clone());
            cx.effects.push(Effect::Post { to, message });
        }
        LogDirEvent::Updated(all)
    }

    fn set_offline(&mut self, cx: &Context<'_>, index: u16, error: &str) {
        let directory = cx.setup.log_directories[usize::from(index)].path.display();
        tracing::error!(%directory, %error, "log directory is offline");
        self.found[usize::from(index)].offline = Some(error.to_owned());
        self.reserves.remove(&index);
        self.set_aside.remove(&index);
        self.fencing.remove(&index);
    }

    fn abort_if_all_offline(&mut self, cx: &mut Context<'_>) {
        if self.found.iter().all(|directory| directory.offline.is_some()) {
            self.stage = Stage::Aborted;
            let message = "Every log directory is offline; the errors above say why. Repair or \
                           replace the disks in log.dirs and restart the node.";
            cx.fail(message.to_owned());
        }
    }

    fn is_idle(&self) -> bool {
        self.directories.iter().all(Directory::is_idle)
    }
}

/// Disk space.
impl LogDirManager {
    #[inline]
    pub fn next_timer(&self) -> Option<Instant> {
        let reserves = self.reserves.values().filter_map(Reserve::next_timer);
        Instant::earliest([reserves.min(), self.rounds.next_timer(), self.prepare_again_at])
    }

    pub fn on_time(&mut self, cx: &mut Context<'_>) -> Option<LogDirEvent> {
        for (index, reserve) in &mut self.reserves {
            if let Some(effect) = reserve.poll(cx.now.mono) {
                cx.files.file(cx.effects, effect, |step| FileStep::Reserve(*index, step));
            }
        }
        if self.prepare_again_at.take_if(|at| *at <= cx.now.mono).is_some() {
            for (index, directory) in (0..).zip(&mut self.directories) {
                with_files(cx, index, |out| directory.retry_preparation(out));
            }
        }
        self.rounds.apply_backlog(POSITIONS_PER_TURN.count(cx.setup.tuning));
        self.rounds.on_time(cx.now.mono).then(|| self.advance_checkpoints(cx)).flatten()
    }

    pub fn on_reserve_file(
        &mut self,
        cx: &mut Context<'_>,
        index: u16,
        done: (ReserveStep, FileOutcome),
        config: &DynamicConfig,
    ) -> Option<LogDirEvent> {
        let reserve = self.reserves.get_mut(&index)?;
        let (before, is_measurement) = (reserve.state(), matches!(done.0, ReserveStep::Measure));
        let path = &cx.setup.log_directories[usize::from(index)].path;
        let (_, set_aside_bytes) = cx.setup.shared.set_aside.usage(path);
        reserve.count_set_aside(set_aside_bytes);
        if let Some(effect) = reserve.on_file(cx.now.mono, done, self.stage == Stage::Loaded) {
            cx.files.file(cx.effects, effect, |step| FileStep::Reserve(index, step));
        }
        if is_measurement {
            cx.setup.shared.copy_rooms[usize::from(index)].on_measured(reserve.measured());
            if self.may_change_files() {
                self.remove_expired(cx, index, config);
                self.delete_set_aside(cx, index);
                if let Some(retention) = self.set_aside.get_mut(&index) {
                    retention.on_measured(cx);
                }
            }
        }
        self.on_space(cx, index, before)
    }

    /// A write of any shard did not fit.
    pub fn on_no_space(&mut self, cx: &mut Context<'_>, index: u16) -> Option<LogDirEvent> {
        let reserve = self.reserves.get_mut(&index)?;
        let before = reserve.state();
        reserve.on_no_space(cx.now.mono);
        self.on_space(cx, index, before)
    }

    /// Nothing is published while the directories load, so this has no event.
    fn on_preparation_refused(&mut self, cx: &mut Context<'_>, index: u16) {
        if self.stage == Stage::Aborted {
            return self.directories[usize::from(index)].abandon_preparation();
        }
        let now = cx.now.mono;
        self.on_no_space(cx, index);
        self.prepare_again_at.get_or_insert(now + PREPARATION_BACKOFF);
        let has_timed_out = *self.first_refusal.get_or_insert(now) + FULL_TIMEOUT <= now;
        if has_timed_out && self.is_dispensable(cx.setup, index) {
            let path = cx.setup.log_directories[usize::from(index)].path.clone();
            self.directories[usize::from(index)] = Directory::offline(path);
            self.on_failure(cx, index, "it is too full to replay journals or rename stray logs");
        }
    }

    /// The controller is Kafka or an older release. Where Kafka would lose only this directory, it
    /// goes offline. Where Kafka would exit, the broker is fenced until there is space.
    pub fn on_resignation_unsupported(
        &mut self,
        cx: &mut Context<'_>,
        index: u16,
    ) -> Option<LogDirEvent> {
        if !self.is_full(index) {
            return None;
        }
        if self.is_dispensable(cx.setup, index) {
            let error = "it is full, and the controller cannot move its partitions otherwise";
            return self.on_failure(cx, index, error);
        }
        if self.fencing.insert(index) {
            let directory = cx.setup.log_directories[usize::from(index)].path.display();
            tracing::warn!(%directory, "requesting to be fenced until the log directory has space");
        }
        None
    }

    /// Whether the node would keep working without this directory.
    fn is_dispensable(&self, setup: &Setup, index: u16) -> bool {
        let mut others = self.reserves.iter().filter(|(other, _)| **other != index);
        others.any(|(_, it)| !it.state().is_full()) && !holds_metadata(setup, index)
    }

    pub fn is_full(&self, index: u16) -> bool {
        self.reserves.get(&index).is_some_and(|reserve| reserve.state().is_full())
    }

    pub fn wants_fence(&self) -> bool {
        !self.fencing.is_empty()
    }

    fn on_space(
        &mut self,
        cx: &mut Context<'_>,
        index: u16,
        old: DiskSpace,
    ) -> Option<LogDirEvent> {
        let new = Some(self.reserves[&index].state()).filter(|new| *new != old)?;
        cx.setup.shared.copy_rooms[usize::from(index)].set_full(new.is_full());
        let directory = cx.setup.log_directories[usize::from(index)].path.display();
        match new {
            DiskSpace::Available | DiskSpace::Low if !old.is_full() => {}
            DiskSpace::Available | DiskSpace::Low => {
                self.fencing.remove(&index);
                tracing::info!(%directory, "log directory has space again");
            }
            DiskSpace::Full => tracing::warn!(
                %directory,
                free_bytes_to_return = self.reserves[&index].return_bytes(),
                "log directory is full: refusing records and handing its partitions over"
            ),
            DiskSpace::Exhausted => {
                tracing::warn!(%directory, "log directory is full and has used up its reserve");
            }
        }
        (self.stage == Stage::Loaded).then(|| self.publish(cx))
    }
}

/// Deleted and set-aside files.
impl LogDirManager {
    /// Deletes the set-aside files of the topics that the latest image has deleted.
    pub fn on_metadata(&mut self, cx: &mut Context<'_>, old: &Image, config: &DynamicConfig) {
        self.set_aside.values_mut().for_each(|it| it.on_metadata(cx, old, config));
        if self.may_change_files() {
            (0..self.directories.len() as u16).for_each(|index| self.delete_set_aside(cx, index));
        }
    }

    pub fn on_set_aside_file(
        &mut self,
        cx: &mut Context<'_>,
        index: u16,
        outcome: FileOutcome,
        config: &DynamicConfig,
    ) {
        if let Some(retention) = self.set_aside.get_mut(&index) {
            retention.on_file(cx, outcome, config);
            self.delete_set_aside(cx, index);
        }
    }

    /// A node that refuses to start changes nothing. The preparation may itself wait for space.
    fn may_change_files(&self) -> bool {
        matches!(self.stage, Stage::Renaming | Stage::Loaded)
    }

    fn delete_set_aside(&mut self, cx: &mut Context<'_>, index: u16) {
        let Some(retention) = self.set_aside.get_mut(&index) else { return };
        let directory = &mut self.directories[usize::from(index)];
        for (name, time) in retention.take_deleted(cx) {
            tracing::info!(file = %name, "deleting set-aside records with their topic");
            let random = Uuid::random(&mut self.random);
            with_files(cx, index, |out| directory.delete_file(&name, time, random, out));
        }
    }

    fn add_deleted(
        &mut self,
        cx: &Context<'_>,
        index: u16,
        name: String,
        time: Option<DeletionTime>,
    ) {
        let deleted = Deleted { name, time, known_since: cx.now.mono };
        self.deleted.entry(index).or_default().push(deleted);
    }

    /// Follows each measurement of the directory's free space, and so needs no timer. Like the logs
    /// of this process, a full directory does not wait for the delay.
    fn remove_expired(&mut self, cx: &mut Context<'_>, index: u16, config: &DynamicConfig) {
        let (is_full, now, mut default_delay) = (self.is_full(index), cx.now, None);
        let mut has_expired = |it: &Deleted| {
            let known_for = now.mono.since(it.known_since);
            match it.time {
                Some(time) => time.has_expired(now, cx.expiry_guard(), known_for),
                // The dynamic configs apply once the directories are loaded.
                None if self.stage != Stage::Loaded => false,
                None => {
                    known_for >= *default_delay.get_or_insert_with(|| config.default_delete_delay())
                }
            }
        };
        let deleted = self.deleted.entry(index).or_default();
        let expired = deleted.extract_if(.., |it| is_full || has_expired(it));
        let names = expired.map(|it| it.name).collect();
        let directory = &mut self.directories[usize::from(index)];
        with_files(cx, index, |out| directory.remove_deleted(names, is_full, out));
    }
}

fn holds_metadata(setup: &Setup, index: u16) -> bool {
    let path = &setup.log_directories[usize::from(index)].path;
    path.as_os_str() == setup.config.metadata_log_dir.as_str()
}

/// Runs an operation of a directory and submits its file effects.
fn with_files<R>(
    cx: &mut Context<'_>,
    index: u16,
    operation: impl FnOnce(&mut Vec<FileEffect<DirectoryStep>>) -> R,
) -> R {
    let mut effects = Vec::new();
    let result = operation(&mut effects);
    for effect in effects {
        cx.files.file(cx.effects, effect, |step| FileStep::Directory(index, step));
    }
    result
}

#[cfg(test)]
mod tests {
    use super::*;
    use broker_replicas::fixture::{Fixture, TOPIC, key, name};

    #[test]
    fn a_replica_that_is_removed_while_strays_are_renamed_is_a_stray_too() {
        let mut fixture = Fixture::new("");
        fixture.create_topic(&name(0).topic, TOPIC, &[1, 1]);
        let mut manager = LogDirManager::new(&fixture.setup, Random::new(1));
        let logs = [0, 1].map(|index| (name(index), Default::default())).into_iter().collect();
        manager.found = vec![LogDirectory { logs, ..LogDirectory::default() }];
        manager.stage = Stage::Renaming;
        fixture.set_replicas(key(1), &[2]);
        assert!(manager.advance_loading(&mut fixture.cx()).is_some());
        assert!(manager.found[0].logs.keys().eq([&name(0)]));
    }

    #[test]
    fn without_resignations_a_full_directory_goes_offline_only_if_kafka_would_keep_running() {
        // The full directories, of which the last is reported, and whether it fences the broker.
        for (settings, full, is_fenced) in [
            ("", &[1][..], false),
            ("", &[0], true),
            ("metadata.log.dir=/m", &[0], false),
            ("metadata.log.dir=/m", &[0, 1], true),
        ] {
            let mut fixture = Fixture::new(settings);
            let mut manager = LogDirManager::new(&fixture.setup, Random::new(1));
            manager.load(&mut fixture.cx());
            let reported = *full.last().unwrap();
            manager.on_resignation_unsupported(&mut fixture.cx(), reported);
            assert!(!manager.wants_fence(), "it has space");
            full.iter().for_each(|index| drop(manager.on_no_space(&mut fixture.cx(), *index)));
            manager.on_resignation_unsupported(&mut fixture.cx(), reported);
            let is_offline = manager.found[usize::from(reported)].offline.is_some();
            assert_eq!((manager.wants_fence(), is_offline), (is_fenced, !is_fenced), "{full:?}");
        }
    }

    #[test]
    fn a_failure_is_fatal_only_in_the_metadata_directory_or_the_last_one() {
        for (settings, failures, expected) in [
            ("", &[1, 1][..], false),
            ("", &[0], true),
            ("metadata.log.dir=/m", &[0], false),
            ("metadata.log.dir=/m", &[0, 1], true),
        ] {
            let mut fixture = Fixture::new(settings);
            let mut manager = LogDirManager::new(&fixture.setup, Random::new(1));
            manager.load(&mut fixture.cx());
            for index in failures {
                let event = manager.on_failure(&mut fixture.cx(), *index, "I/O error");
                assert!(event.is_none(), "nothing is published while loading");
            }
            let is_fatal = fixture.effects.drain().any(|it| matches!(it, Effect::Fail { .. }));
            assert_eq!(is_fatal, expected, "{settings} {failures:?}");
        }
    }
}
