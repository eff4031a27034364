//! Log directories that fail, and what the controller has to know of those that do not.
//!
//! Whoever meets a fault of the disk says so to the keeper, which tells the other shards and the
//! controller. The node goes on as long as one directory is online and it is not the metadata log's
//! that failed (`ReplicaManager.handleLogDirFailure`).

use std::sync::Arc;

use api::Effect;
use base::{Token, Uuid};
use intercom::{LogDirectory, PartitionKey, QuorumRequest, Request};
use metadata::Partition;

use crate::setup::Setup;
use crate::shard::{Io, Shard};

/// Directories that fail.
impl Shard {
    /// A log of this shard met a fault of its disk.
    pub(crate) fn log_failed_directory(
        &mut self,
        io: &mut Io<'_>,
        directory: u16,
        sentence: String,
    ) {
        if self.setup.is_keeper() {
            return self.directory_failed(io, directory, sentence);
        }
        let body = Request::DirectoryFailed { directory, sentence };
        self.mail.request(io.effects, Setup::KEEPER, Token::NONE, body);
    }

    /// As keeper: a directory can no longer be trusted.
    pub(crate) fn directory_failed(&mut self, io: &mut Io<'_>, index: u16, sentence: String) {
        let found = &mut self.life.keeper().found[usize::from(index)];
        let Some(found) = found.as_mut().filter(|found| found.offline.is_none()) else { return };
        found.offline = Some(sentence.clone());
        self.say_offline(index, &sentence);
        let path = &self.setup.log_directories[usize::from(index)].path;
        if path.as_os_str() == self.setup.config.metadata_log_dir.as_str() {
            let sentence = format!(
                "The directory of the metadata log, {}, has failed, and a node cannot run without: \
                 {sentence}. Mend or replace the disk and start again.",
                path.display()
            );
            return io.effects.push(Effect::Fail { sentence });
        }
        if self.has_begun() {
            self.spread_directories(io);
        }
        self.report_directories(io);
    }

    /// One line, for the operator.
    pub(crate) fn say_offline(&self, index: u16, sentence: &str) {
        let directory = self.setup.log_directories[usize::from(index)].path.display();
        tracing::error!(%directory, "a log directory is offline: {sentence}");
    }

    /// What the directories held, before logs are opened; later, which of them are offline.
    pub(crate) fn found_directories(&mut self, io: &mut Io<'_>, found: Arc<[LogDirectory]>) {
        if !self.has_begun() {
            self.life.found = Some(found);
            return self.begin_when_loaded(io);
        }
        self.life.found = Some(found.iter().map(LogDirectory::without_logs).collect());
        for (index, directory) in (0..).zip(found.iter()) {
            if directory.offline.is_some() {
                self.with_owner(io, |owner, cx| owner.fail_directory(cx, index));
            }
        }
    }

    /// As keeper: has heartbeats say which directories have failed, and which are cordoned.
    pub(crate) fn report_directories(&mut self, io: &mut Io<'_>) {
        if !self.setup.is_keeper() || !self.has_begun() {
            return;
        }
        let found = self.life.keeper().found.iter().flatten();
        let failed = found.zip(self.setup.log_directories.iter());
        let failed = failed.filter(|(found, _)| found.offline.is_some());
        let failed: Vec<Uuid> = failed.map(|(_, directory)| directory.id).collect();
        let cordoned = self.directories_that(Self::is_cordoned);
        let reported = (failed.clone(), cordoned.clone());
        if std::mem::replace(&mut self.life.keeper().reported, reported.clone()) != reported {
            let request = QuorumRequest::DirectoriesChanged { failed, cordoned };
            self.ask_quorum_for_shard(io, request);
        }
    }

    /// Whether a directory, by its index, takes no new logs.
    pub(crate) fn is_cordoned(&self, index: usize) -> bool {
        let path = self.setup.log_directories[index].path.to_str();
        path.is_some_and(|path| self.layers.current().is_cordoned(path))
    }

    /// The ids of the directories that are online.
    pub(crate) fn online_directories(&self) -> Vec<Uuid> {
        self.directories_that(|shard, index| !shard.is_offline(index))
    }

    fn directories_that(&self, is_so: impl Fn(&Self, usize) -> bool) -> Vec<Uuid> {
        let all = self.setup.log_directories.iter().enumerate();
        all.filter(|(index, _)| is_so(self, *index)).map(|(_, one)| one.id).collect()
    }
}

/// Directories of partitions.
impl Shard {
    /// A log is open: whether the metadata know where it is.
    pub(crate) fn log_opened(&mut self, key: PartitionKey, directory: u16) {
        let image = self.view.as_ref().map(|view| &view.image);
        let topic = image.and_then(|image| image.topic(key.topic));
        let partition = topic.and_then(|topic| topic.partition(key.partition));
        let known = partition.and_then(|partition| partition.directory_of(self.setup.node));
        self.compare_directories(key, known, directory);
    }

    /// A partition has changed in the metadata. If they name another directory than that of its
    /// log, another process had the number of this node meanwhile.
    pub(crate) fn directory_named(&mut self, key: PartitionKey, partition: &Partition) {
        if let Some(directory) = self.owner.resting_place(key) {
            self.compare_directories(key, partition.directory_of(self.setup.node), directory);
        }
    }

    fn compare_directories(&mut self, key: PartitionKey, known: Option<Uuid>, directory: u16) {
        let id = self.setup.log_directories[usize::from(directory)].id;
        if known.is_some_and(|known| known != id) {
            self.assignments.add(key, id);
        }
    }

    /// Tells the controller the directories that it does not know.
    pub(crate) fn assign_directories(&mut self, io: &mut Io<'_>) {
        if self.life.is_stopping() {
            return;
        }
        if let Some(assigned) = self.assignments.next() {
            self.ask_quorum_for_shard(io, QuorumRequest::AssignDirectories(assigned));
        }
    }
}
