//! The names of a log's files and directories (`LogFileUtils`, `UnifiedLog`, `LocalLog`).

use std::path::{Path, PathBuf};
use std::sync::Arc;

use base::{Offset, PartitionIndex, TopicPartition, Uuid};

use crate::deleted::DeletionTime;

pub(crate) const LOG: &str = ".log";
pub(crate) const INDEX: &str = ".index";
pub(crate) const TIME_INDEX: &str = ".timeindex";
pub(crate) const TRANSACTION_INDEX: &str = ".txnindex";
pub(crate) const SNAPSHOT: &str = ".snapshot";
/// The suffix of a file that waits to be unlinked.
pub(crate) const DELETED: &str = ".deleted";
/// The suffix of a file or directory that belongs to no log, and is kept for the operator.
pub(crate) const STRAY: &str = "-stray";
/// The suffix of the cleaner's unfinished output.
pub(crate) const CLEANED: &str = ".cleaned";
/// The suffix of the cleaner's finished output, until it replaces the old segments.
pub(crate) const SWAP: &str = ".swap";
/// The suffix of a file that will atomically replace another.
pub(crate) const TEMPORARY: &str = ".tmp";

pub(crate) const LEADER_EPOCH_CHECKPOINT: &str = "leader-epoch-checkpoint";
pub(crate) const PARTITION_METADATA: &str = "partition.metadata";

/// Marks the directory of a future replica, from just before it takes its log's name until it is
/// promoted. Recovery, also Kafka's, removes it as the leftover of a deletion.
pub const FUTURE_MARKER: &str = "00000000000000000000.moving.deleted";

const DELETE_SUFFIX: &str = "-delete";
const FUTURE_SUFFIX: &str = "-future";
pub(crate) const SET_ASIDE_SUFFIX: &str = ".set-aside";
pub(crate) const UNCONFIRMED_SUFFIX: &str = ".unconfirmed";
const OFFSET_DIGITS: usize = 20;
/// Kafka's limit for a file name.
const NAME_BYTES_MAX: usize = 255;

pub(crate) fn segment_file(directory: &Path, base: Offset, extension: &str) -> PathBuf {
    directory.join(segment_name(base, extension))
}

pub(crate) fn segment_name(base: Offset, extension: &str) -> String {
    format!("{:020}{extension}", base.0)
}

/// Splits the name of a segment's file into its base offset and extension.
pub fn parse_segment_file(name: &str) -> Option<(Offset, &str)> {
    let (digits, extension) = name.split_at_checked(OFFSET_DIGITS)?;
    if !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    Some((Offset(digits.parse().ok()?), extension))
}

/// The meaning of a directory name in a log directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DirectoryName {
    /// The log of a partition: `topic-3`.
    Log(TopicPartition),
    /// A deleted log that waits for its removal: `topic-3.<32 digits>-delete`.
    Deleted,
    /// A future replica: `topic-3.<…>-future`.
    Future(TopicPartition),
    /// A log of an unknown partition: `topic-3.<…>-stray`.
    Stray,
    /// No log.
    Other,
}

/// Parses a directory name.
pub fn parse_directory_name(name: &str) -> DirectoryName {
    let aside =
        |extension: &str| name.strip_suffix(extension)?.rsplit_once('.').map(|(log, _)| log);
    if aside(DELETE_SUFFIX).is_some() {
        return DirectoryName::Deleted;
    }
    if aside(STRAY).is_some() {
        return DirectoryName::Stray;
    }
    if let Some(log) = aside(FUTURE_SUFFIX) {
        return parse_log(log).map_or(DirectoryName::Other, DirectoryName::Future);
    }
    parse_log(name).map_or(DirectoryName::Other, DirectoryName::Log)
}

/// A log's path is built from its partition, so only that spelling counts: `backup-01` is no log.
fn parse_log(name: &str) -> Option<TopicPartition> {
    let (topic, digits) = name.rsplit_once('-').filter(|(topic, _)| !topic.is_empty())?;
    let partition: i32 = digits.parse().ok()?;
    if digits.starts_with(['+', '0']) && digits != "0" {
        return None;
    }
    Some(TopicPartition { topic: Arc::from(topic), partition: PartitionIndex(partition) })
}

/// The directory name of a deleted log, with the topic truncated to fit
/// (`LocalLog.logDeleteDirName`).
pub fn deleted_directory_name(partition: &TopicPartition, unique: Uuid) -> String {
    suffixed_name(partition, unique, DELETE_SUFFIX)
}

/// The directory name of a stray log (`LocalLog.logStrayDirName`).
pub fn stray_directory_name(partition: &TopicPartition, unique: Uuid) -> String {
    suffixed_name(partition, unique, STRAY)
}

/// The directory name of a future replica (`LocalLog.logFutureDirName`). `None` if it is too long:
/// the topic cannot be truncated, because only the name identifies the partition.
pub fn future_directory_name(partition: &TopicPartition, unique: Uuid) -> Option<String> {
    let name = format!("{partition}.{}{FUTURE_SUFFIX}", base::hex(&unique.0));
    (name.len() <= NAME_BYTES_MAX).then_some(name)
}

/// The name of a file with records of the segment at `base`, which were truncated at `time_ms`.
pub(crate) fn set_aside_name(
    partition: &TopicPartition,
    base: Offset,
    time_ms: i64,
    suffix: &str,
) -> String {
    name_with_topic(partition, &format!("{:020}.{time_ms}{suffix}", base.0))
}

/// The topic and the time in a [`set_aside_name`]. The topic may be [shortened](may_be_shortened).
pub(crate) fn parse_set_aside_name(name: &str) -> Option<(&str, i64)> {
    let stem = name.strip_suffix(SET_ASIDE_SUFFIX).or(name.strip_suffix(UNCONFIRMED_SUFFIX))?;
    let (segment, time_ms) = stem.rsplit_once('.')?;
    let (topic, _) = segment.rsplit_once('.')?.0.rsplit_once('-')?;
    Some((topic, time_ms.parse().ok()?))
}

/// Whether the name may have only the start of its topic.
pub(crate) fn may_be_shortened(name: &str) -> bool {
    name.len() >= NAME_BYTES_MAX
}

/// The name of a set-aside file whose topic is deleted. If it is too long, it loses its start,
/// because the end is what distinguishes the files of a topic.
pub(crate) fn deleted_file_name(name: &str, id: Uuid) -> String {
    let name = format!("{name}.{}{DELETE_SUFFIX}", base::hex(&id.0));
    name[name.ceil_char_boundary(name.len().saturating_sub(NAME_BYTES_MAX))..].to_owned()
}

/// The time in a `-delete` name, if it has one.
pub(crate) fn parse_deletion_time(name: &str) -> Option<DeletionTime> {
    let (_, id) = name.strip_suffix(DELETE_SUFFIX)?.rsplit_once('.')?;
    DeletionTime::of_id(u128::from_str_radix(id, 16).ok()?)
}

fn suffixed_name(partition: &TopicPartition, unique: Uuid, extension: &str) -> String {
    name_with_topic(partition, &[&base::hex(&unique.0), extension].concat())
}

fn name_with_topic(partition: &TopicPartition, ending: &str) -> String {
    let tail = format!("-{}.{ending}", partition.partition);
    let room = NAME_BYTES_MAX.saturating_sub(tail.len());
    let topic: String = partition.topic.chars().take(room).collect();
    format!("{topic}{tail}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn segment_names_round_trip() {
        let path = segment_file(Path::new("t-0"), Offset(42), INDEX);
        assert_eq!(path.to_str(), Some("t-0/00000000000000000042.index"));
        let table = [
            ("00000000000000000042.index", Some((Offset(42), ".index"))),
            ("00000000000000000042.log.deleted", Some((Offset(42), ".log.deleted"))),
            (
                "00000000000000000000-0000000000.checkpoint",
                Some((Offset(0), "-0000000000.checkpoint")),
            ),
            ("99999999999999999999.log", None),
            ("leader-epoch-checkpoint", None),
            ("+0000000000000000042.log", None),
            ("quorum-state", None),
        ];
        for (name, parsed) in table {
            assert_eq!(parse_segment_file(name), parsed, "{name}");
        }
    }

    #[test]
    fn the_future_marker_looks_like_a_deleted_file() {
        let (base, extension) =
            parse_segment_file(FUTURE_MARKER).expect("it looks like a segment's");
        assert!(base == Offset(0) && extension.ends_with(DELETED));
    }

    #[test]
    fn a_set_aside_name_keeps_its_topic_and_can_record_a_deletion() {
        let time = DeletionTime { at_ms: 9, delay: base::Duration::from_secs(60) };
        for (topic, is_shortened) in [("a.b-1.c".to_owned(), false), ("t".repeat(249), true)] {
            let partition =
                TopicPartition { topic: Arc::from(topic), partition: PartitionIndex(3) };
            let name = set_aside_name(&partition, Offset(5), 7, UNCONFIRMED_SUFFIX);
            let (parsed, time_ms) = parse_set_aside_name(&name).expect("it is valid");
            assert!(partition.topic.starts_with(parsed) && time_ms == 7, "{name}");
            assert_eq!([*partition.topic != *parsed, may_be_shortened(&name)], [is_shortened; 2]);
            let deleted = deleted_file_name(&name, time.id(Uuid([1; 16])));
            assert!(deleted.len() <= NAME_BYTES_MAX && parse_set_aside_name(&deleted).is_none());
            assert_eq!(parse_deletion_time(&deleted), Some(time));
        }
    }

    #[test]
    fn directory_names_are_classified() {
        let log = |topic: &str, partition| {
            let partition = PartitionIndex(partition);
            DirectoryName::Log(TopicPartition { topic: Arc::from(topic), partition })
        };
        let future = |topic: &str, partition| {
            let partition = PartitionIndex(partition);
            DirectoryName::Future(TopicPartition { topic: Arc::from(topic), partition })
        };
        let table = [
            ("orders-0", log("orders", 0)),
            ("a-b-12", log("a-b", 12)),
            ("orders", DirectoryName::Other),
            ("-1", DirectoryName::Other),
            ("orders-x", DirectoryName::Other),
            ("orders-+1", DirectoryName::Other),
            ("backup-01", DirectoryName::Other),
            ("orders-00", DirectoryName::Other),
            ("orders-0.0123456789abcdef0123456789abcdef-delete", DirectoryName::Deleted),
            ("a.b-3.0123456789abcdef0123456789abcdef-future", future("a.b", 3)),
            ("orders.0123456789abcdef0123456789abcdef-future", DirectoryName::Other),
            ("orders-0.0123456789abcdef0123456789abcdef-stray", DirectoryName::Stray),
        ];
        for (name, parsed) in table {
            assert_eq!(parse_directory_name(name), parsed, "{name}");
        }
        let partition =
            TopicPartition { topic: Arc::from("t".repeat(249)), partition: PartitionIndex(7) };
        let name = deleted_directory_name(&partition, Uuid([0xab; 16]));
        assert_eq!(name.len(), NAME_BYTES_MAX);
        assert_eq!(parse_directory_name(&name), DirectoryName::Deleted);
    }

    #[test]
    fn a_future_name_never_truncates_its_topic() {
        let partition = |length: usize| {
            let topic = Arc::from("t".repeat(length));
            TopicPartition { topic, partition: PartitionIndex(0) }
        };
        // The longest that Kafka moves.
        let longest = partition(213);
        let name = future_directory_name(&longest, Uuid([0xab; 16])).expect("it fits");
        assert_eq!(name.len(), NAME_BYTES_MAX);
        assert_eq!(parse_directory_name(&name), DirectoryName::Future(longest));
        assert_eq!(future_directory_name(&partition(214), Uuid([0xab; 16])), None);
    }
}
