//! Decides at startup which partition directories must be renamed before any log is opened
//! (`LogManager.isStrayKraftReplica`, `recoverAbandonedFutureLogs`).
//!
//! A topic can be deleted while the node is down or the log directory is offline, and a new topic
//! may need its name. A node can also stop while a log moves between log directories.
//!
//! | Found | Action |
//! |---|---|
//! | a log or future log that is not a replica of this node | mark it as a stray |
//! | several logs of a partition, all but one provisional | mark the provisional ones as strays |
//! | several logs of a partition otherwise | change nothing and fail |
//! | a future log, and the log in another directory | resume the move |
//! | a future log beside its log, or a second future log | delete it |
//! | only a future or provisional log, while a directory is offline | keep the partition offline |
//! | only a future log, in the assigned directory | promote it |
//! | only a future log, in another directory | mark it as a stray |
//!
//! A log is *provisional* if it has the copy mark of a move, or no topic id because its disk
//! failed while it was being created.

use base::{Map, NodeId, Random, SortedMap, SortedSet, TopicId, TopicPartition, Uuid};
use broker_replicas::setup::LogDirectorySetup;
use broker_replicas::topics::METADATA_TOPIC;
use commitlog::{Renaming, deleted_directory_name, stray_directory_name};
use metadata::{DIRECTORY_LOST, DIRECTORY_MIGRATING, DIRECTORY_UNASSIGNED, Image, Partition};
use shard_messages::{FoundLog, LogDirectory};

/// The logs of one directory whose copy mark matters: another log of the partition exists, or may
/// exist in an offline directory.
pub(super) fn possible_copies(
    replicas: Replicas<'_>,
    found: &[LogDirectory],
    index: usize,
) -> Vec<TopicPartition> {
    let may_be_copy = |log: &&TopicPartition| {
        let directories = replicas.directories_with(found, log);
        directories.contains(&index) && (has_offline(found) || directories.len() > 1)
    };
    found[index].logs.keys().filter(may_be_copy).cloned().collect()
}

/// Plans each directory's renamings and updates `found` to the state after them. The error is a
/// message about duplicate logs that only the operator can choose between.
pub(super) fn plan(
    replicas: Replicas<'_>,
    directories: &[LogDirectorySetup],
    found: &mut [LogDirectory],
    random: &mut Random,
) -> Result<Vec<Vec<Renaming>>, String> {
    let renamings = vec![Vec::new(); found.len()];
    let mut planner = Planner { replicas, directories, random, renamings };
    for (index, directory) in found.iter_mut().enumerate() {
        planner.remove_strays(index, &mut directory.logs);
    }
    planner.resolve_duplicates(found)?;
    if !has_offline(found) {
        let logs = found.iter_mut().flat_map(|directory| directory.logs.values_mut());
        logs.for_each(|log| log.is_provisional = false);
    }
    planner.resolve_futures(found);
    match has_offline(found) {
        true => warn_of_unused_copies(directories, found),
        false => warn_of_lost_logs(directories, found, &replicas.missing(found)),
    }
    Ok(planner.renamings)
}

/// The replicas that the metadata assigns to this node.
#[derive(Clone, Copy)]
pub(super) struct Replicas<'a> {
    image: &'a Image,
    node: NodeId,
}

impl<'a> Replicas<'a> {
    pub(super) fn new(image: &'a Image, node: NodeId) -> Self {
        Self { image, node }
    }

    /// A log without a topic id is matched by name; opening it checks the id.
    fn get(self, log: &TopicPartition, topic_id: Option<TopicId>) -> Option<&'a Partition> {
        let topic = self.image.topic_by_name(&log.topic);
        let topic = topic.filter(|topic| topic_id.is_none_or(|id| id == topic.id));
        let partition = topic.and_then(|topic| topic.partition(log.partition));
        partition.map(|partition| &**partition).filter(|partition| partition.has_replica(self.node))
    }

    /// Whether a log or future log is not one of these replicas.
    pub(super) fn has_strays(self, found: &[LogDirectory]) -> bool {
        let futures = found.iter().flat_map(|it| &it.futures).map(|it| (&it.partition, &it.log));
        let mut logs = found.iter().flat_map(|it| &it.logs).chain(futures);
        logs.any(|(log, found)| self.is_stray(log, found))
    }

    fn is_stray(self, log: &TopicPartition, found: &FoundLog) -> bool {
        &*log.topic != METADATA_TOPIC && self.get(log, found.topic_id).is_none()
    }

    /// The indexes of the online directories that have a log of this replica.
    fn directories_with(self, found: &[LogDirectory], log: &TopicPartition) -> Vec<usize> {
        let has_log = |directory: &LogDirectory| {
            let found = directory.logs.get(log).filter(|_| directory.offline.is_none());
            found.is_some_and(|found| self.get(log, found.topic_id).is_some())
        };
        (0..found.len()).filter(|index| has_log(&found[*index])).collect()
    }

    /// The replicas without a log, each with its assigned directory.
    fn missing(self, found: &[LogDirectory]) -> SortedMap<TopicPartition, Option<Uuid>> {
        let is_found = |log: &TopicPartition| found.iter().any(|it| it.logs.contains_key(log));
        let mut missing = SortedMap::new();
        for topic in self.image.topics().values() {
            for (index, partition) in topic.partitions.iter() {
                let log = TopicPartition { topic: topic.name.clone(), partition: *index };
                if partition.has_replica(self.node) && !is_found(&log) {
                    missing.insert(log, partition.directory_of(self.node));
                }
            }
        }
        missing
    }
}

struct Planner<'a> {
    replicas: Replicas<'a>,
    directories: &'a [LogDirectorySetup],
    random: &'a mut Random,
    renamings: Vec<Vec<Renaming>>,
}

impl Planner<'_> {
    fn remove_strays(&mut self, index: usize, logs: &mut Map<TopicPartition, FoundLog>) {
        let strays = logs.iter().filter(|(log, found)| self.replicas.is_stray(log, found));
        let strays: SortedSet<TopicPartition> = strays.map(|(log, _)| log.clone()).collect();
        for stray in &strays {
            logs.remove(stray);
            self.mark_stray(index, &stray.to_string(), stray, "renaming stray log");
        }
    }

    fn resolve_duplicates(&mut self, found: &mut [LogDirectory]) -> Result<(), String> {
        let logs = found.iter().flat_map(|directory| directory.logs.keys());
        let duplicates = logs.filter(|log| self.replicas.directories_with(found, log).len() > 1);
        let duplicates: SortedSet<TopicPartition> = duplicates.cloned().collect();
        for log in &duplicates {
            let all = self.replicas.directories_with(found, log);
            let (provisional, definite): (Vec<usize>, Vec<usize>) =
                all.iter().partition(|index| found[**index].logs[log].is_provisional);
            if definite.len() != 1 {
                return Err(self.duplicate_error(log, &all, duplicates.len() - 1));
            }
            for index in provisional {
                found[index].logs.remove(log);
                self.mark_stray(index, &log.to_string(), log, "renaming duplicate log");
            }
        }
        Ok(())
    }

    fn resolve_futures(&mut self, found: &mut [LogDirectory]) {
        let mut moving = SortedSet::new();
        for index in 0..found.len() {
            for future in std::mem::take(&mut found[index].futures) {
                let (partition, name) = (&future.partition, &future.name);
                let Some(replica) = self.replicas.get(partition, future.log.topic_id) else {
                    self.mark_stray(index, name, partition, "renaming stray future log");
                    continue;
                };
                let assigned = replica.directory_of(self.replicas.node);
                match directory_of_log(found, partition) {
                    Some(current) if current == index || moving.contains(partition) => {
                        let to = deleted_directory_name(partition, Uuid::random(self.random));
                        self.rename(index, name, to, "deleting redundant future log");
                    }
                    Some(_) => {
                        moving.insert(partition.clone());
                        found[index].futures.push(future);
                    }
                    None if has_offline(found) => found[index].futures.push(future),
                    None if assigned == Some(self.directories[index].id) => {
                        self.rename(index, name, partition.to_string(), "promoting future log");
                        let log = FoundLog { is_provisional: false, ..future.log };
                        found[index].logs.insert(future.partition, log);
                    }
                    None => self.mark_stray(index, name, partition, "renaming orphaned future log"),
                }
            }
        }
    }

    fn duplicate_error(&self, log: &TopicPartition, indexes: &[usize], others: usize) -> String {
        let paths = indexes.iter().map(|it| self.directories[*it].path.join(log.to_string()));
        let paths: Vec<String> = paths.map(|path| path.display().to_string()).collect();
        let others = match others {
            0 => String::new(),
            others => format!(" ({others} other partitions are also affected)"),
        };
        format!(
            "Partition {log} has more than one log: {}{others}. This can happen when a directory \
             is removed from log.dirs and added again. Inspect the logs with kafka-dump-log, move \
             the one that you do not need out of its directory, and restart. No log was changed",
            paths.join(" and ")
        )
    }

    fn mark_stray(
        &mut self,
        index: usize,
        from: &str,
        log: &TopicPartition,
        message: &'static str,
    ) {
        let to = stray_directory_name(log, Uuid::random(self.random));
        self.rename(index, from, to, message);
    }

    fn rename(&mut self, index: usize, from: &str, to: String, message: &'static str) {
        self.renamings[index].push(Renaming { from: from.to_owned(), to, message });
    }
}

/// Warns of missing logs that are known to have existed. As in Kafka, they are recreated empty.
fn warn_of_lost_logs(
    directories: &[LogDirectorySetup],
    found: &[LogDirectory],
    missing: &SortedMap<TopicPartition, Option<Uuid>>,
) {
    let is_removed = |id: &Uuid| {
        ![DIRECTORY_LOST, DIRECTORY_MIGRATING, DIRECTORY_UNASSIGNED].contains(id)
            && directories.iter().all(|directory| directory.id != *id)
    };
    let mut in_removed: SortedMap<Uuid, Vec<&TopicPartition>> = SortedMap::new();
    for (log, assigned) in missing {
        let mut all = directories.iter().zip(found);
        let checkpointed = all.find_map(|(setup, found)| Some((setup, found.missing.get(log)?)));
        if let Some((directory, recovery_point)) = checkpointed {
            let path = directory.path.join(log.to_string());
            tracing::warn!(
                partition = %log, path = %path.display(), %recovery_point,
                "partition directory is missing; creating an empty log"
            );
        } else if let Some(id) = assigned.filter(is_removed) {
            in_removed.entry(id).or_default().push(log);
        }
    }
    for (directory_id, logs) in in_removed {
        tracing::warn!(
            %directory_id, first = %logs[0], partitions = logs.len(),
            "assigned directory is no longer in log.dirs; creating empty logs. To restore the \
             data, stop the node, remove the empty logs and add the directory again"
        );
    }
}

/// An offline directory may hold the current log, with more records than its copy. The assignment
/// in the metadata does not settle this: a log takes appends before its directory is recorded.
fn warn_of_unused_copies(directories: &[LogDirectorySetup], found: &[LogDirectory]) {
    let mut paths = SortedSet::new();
    for (setup, directory) in directories.iter().zip(found) {
        let is_online = directory.offline.is_none();
        let provisional = directory.logs.iter().filter(|(_, log)| log.is_provisional && is_online);
        paths.extend(provisional.map(|(log, _)| setup.path.join(log.to_string())));
        let futures = directory.futures.iter();
        let futures = futures.filter(|it| directory_of_log(found, &it.partition).is_none());
        paths.extend(futures.map(|future| setup.path.join(&future.name)));
    }
    for path in paths {
        tracing::warn!(
            path = %path.display(),
            "not using a possibly incomplete copy while a log directory is offline. Repair that \
             disk or remove it from log.dirs, then restart"
        );
    }
}

fn has_offline(found: &[LogDirectory]) -> bool {
    found.iter().any(|directory| directory.offline.is_some())
}

/// The index of the directory with a log of the partition that is not provisional.
fn directory_of_log(found: &[LogDirectory], partition: &TopicPartition) -> Option<usize> {
    found.iter().position(|it| it.logs.get(partition).is_some_and(|log| !log.is_provisional))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use base::PartitionIndex;
    use protocol::{PartitionRecord, TopicRecord};
    use shard_messages::FoundFuture;

    use super::*;

    const NODE: NodeId = NodeId(1);
    const TOPIC: TopicId = Uuid([1; 16]);
    /// The directory ids. The partition is assigned to the first.
    const IDS: [Uuid; 3] = [Uuid([9; 16]), Uuid([10; 16]), Uuid([11; 16])];

    fn image() -> Image {
        let mut image = Image::default();
        let topic = TopicRecord { name: "t".into(), topic_id: TOPIC, ..Default::default() };
        let partition = PartitionRecord {
            partition_id: 0,
            topic_id: TOPIC,
            replicas: vec![NODE.0],
            isr: vec![NODE.0],
            leader: NODE.0,
            directories: vec![IDS[0]],
            ..Default::default()
        };
        image.replay(&topic.into()).expect("it is new");
        image.replay(&partition.into()).expect("it is new");
        image
    }

    fn name(topic: &str) -> TopicPartition {
        TopicPartition { topic: Arc::from(topic), partition: PartitionIndex(0) }
    }

    /// One letter per entry: `t` the log, `m` with a copy mark, `n` without a topic id,
    /// `f` and `g` future logs, `s` and `c` the log and future log of a deleted topic, `o` the log
    /// of an older topic with the same name. `-` makes the directory offline.
    fn directory(content: &str) -> LogDirectory {
        let mut found = LogDirectory {
            offline: content.contains('-').then(|| "it is broken".to_owned()),
            ..Default::default()
        };
        for kind in content.chars().filter(|kind| *kind != '-') {
            let (topic, id) = match kind {
                's' | 'c' => ("s", Uuid([2; 16])),
                'o' => ("t", Uuid([3; 16])),
                _ => ("t", TOPIC),
            };
            let (topic_id, is_provisional) =
                ((kind != 'n').then_some(id), matches!(kind, 'm' | 'n'));
            let log = FoundLog { topic_id, is_provisional, ..FoundLog::default() };
            if matches!(kind, 't' | 'm' | 'n' | 's' | 'o') {
                found.logs.insert(name(topic), log);
            } else {
                let (partition, name) = (name(topic), format!("{kind}-future"));
                found.futures.push(FoundFuture { partition, name, log });
            }
        }
        found
    }

    /// What remains in each directory (`m` for a provisional log, `x>y` for a renaming).
    fn decided(contents: &[&str]) -> Result<Vec<String>, String> {
        let image = image();
        let mut random = Random::new(1);
        let mut found: Vec<LogDirectory> = contents.iter().map(|it| directory(it)).collect();
        let setups = ["a", "b", "c"].into_iter().zip(IDS).take(contents.len());
        let setups = setups.map(|(it, id)| LogDirectorySetup {
            path: it.into(),
            id,
            offline: None,
            is_xfs: false,
        });
        let setups: Vec<_> = setups.collect();
        let plan = plan(Replicas::new(&image, NODE), &setups, &mut found, &mut random)?;
        let kept = found.iter().zip(plan).map(|(found, renamings)| {
            let logs = found.logs.iter().map(|(log, found)| match found.is_provisional {
                true => "m".to_owned(),
                false => log.topic.to_string(),
            });
            let futures = found.futures.iter().map(|it| it.name.replace("-future", ""));
            let renamed = renamings.into_iter().map(|it| {
                let from = it.from.replace("-future", "").replace("-0", "");
                let kind = ["-stray", "-delete"].into_iter().find(|end| it.to.ends_with(end));
                format!("{from}>{}", kind.unwrap_or(&it.to))
            });
            let words: Vec<String> = logs.chain(futures).chain(renamed).collect();
            words.join(" ")
        });
        Ok(kept.collect())
    }

    #[test]
    fn logs_are_kept_or_renamed_according_to_the_metadata() {
        let table: &[(&[&str], &[&str])] = &[
            (&["t", ""], &["t", ""]),
            (&["ts", "c"], &["t s>-stray", "c>-stray"]),
            (&["o", ""], &["t>-stray", ""]),
            // A move resumes, whichever directory is assigned.
            (&["t", "f"], &["t", "f"]),
            (&["f", "t"], &["f", "t"]),
            // The old log is gone, but the future log was not promoted.
            (&["f", ""], &["t f>t-0", ""]),
            // The future log may be incomplete.
            (&["", "f"], &["", "f>-stray"]),
            // The log may be in the offline directory.
            (&["-", "f"], &["", "f"]),
            (&["f", "-"], &["f", ""]),
            (&["f", "-", "g"], &["f", "", "g"]),
            (&["f", "t-"], &["f", "t"]),
            // The target disk failed during the promotion and has returned.
            (&["t", "m"], &["t", "t>-stray"]),
            (&["m", "t"], &["t>-stray", "t"]),
            (&["m", "m", "t"], &["t>-stray", "t>-stray", "t"]),
            (&["t", "m", "f"], &["t", "t>-stray", "f"]),
            // The promotion finished, but the mark was not removed.
            (&["", "m"], &["", "t"]),
            // The old log may have continued in the offline directory.
            (&["-", "m"], &["", "m"]),
            (&["m", "-"], &["m", ""]),
            (&["t-", "m"], &["t", "m"]),
            (&["-", "mf"], &["", "m f"]),
            (&["-", "m", "f"], &["", "m", "f"]),
            (&["-", "m", "t"], &["", "t>-stray", "t"]),
            // The disk failed while the log was being created.
            (&["n", "t"], &["t>-stray", "t"]),
            (&["n", "t-"], &["m", "t"]),
            (&["n", "-"], &["m", ""]),
            (&["n", ""], &["t", ""]),
            // Only one has the current topic id.
            (&["t", "o"], &["t", "t>-stray"]),
            // States that no move produces.
            (&["tf", ""], &["t f>-delete", ""]),
            (&["t", "f", "g"], &["t", "f", "g>-delete"]),
            (&["t", "fg"], &["t", "f g>-delete"]),
        ];
        for (contents, expected) in table {
            let decided = decided(contents).expect("the logs are unambiguous");
            assert_eq!(decided, *expected, "{contents:?}");
        }
    }

    #[test]
    fn ambiguous_duplicates_fail_the_startup() {
        for contents in [&["t", "t"][..], &["", "t", "t"], &["m", "m"], &["t", "tf"]] {
            let message = decided(contents).expect_err("it is refused");
            let (first, second) = if contents[0].is_empty() { ("b", "c") } else { ("a", "b") };
            let both = format!("t-0 has more than one log: {first}/t-0 and {second}/t-0. ");
            assert!(message.contains(&both), "{message}");
        }
        assert!(decided(&["t", "t-"]).is_ok(), "an offline log is not a duplicate");
    }
}
