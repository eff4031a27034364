//! Object keys: `PREFIX` `TOPIC-ID/PARTITION/OFFSET-SEGMENT` `SUFFIX`.

use base::{Offset, PartitionIndex, TopicId};
use io_api::RemoteSegment;

/// The suffix of the record batches.
pub const LOG: &str = ".log";
/// The suffix of the concatenated indexes.
pub const INDEXES: &str = ".indexes";
/// The suffix of the manifest, which is written last.
pub const MANIFEST: &str = ".rsm-manifest";

/// The length of an id in Base64. It may contain hyphens.
const ID_LENGTH: usize = 22;

/// The key of a segment's objects, without prefix and suffix.
pub fn stem(segment: &RemoteSegment) -> String {
    let RemoteSegment { topic, topic_id, partition, start_offset, id, .. } = segment;
    format!("{}{partition}/{:020}-{id}", topic_directory(topic, *topic_id), start_offset.0)
}

/// The inverse of [`stem`].
pub fn parse_stem(text: &str) -> Option<RemoteSegment> {
    let (directory, rest) = text.split_at_checked(text.find('/')? + 1)?;
    let (topic, topic_id) = parse_topic_directory(directory)?;
    let (partition, name) = rest.split_once('/')?;
    let (start_offset, id) = name.split_once('-')?;
    let segment = RemoteSegment {
        topic: topic.into(),
        topic_id,
        partition: PartitionIndex(partition.parse().ok().filter(|it| *it >= 0)?),
        start_offset: Offset(start_offset.parse().ok()?),
        id: id.parse().ok()?,
        custom_metadata: None,
    };
    (stem(&segment) == text).then_some(segment)
}

/// The start of a topic's stems, with the slash.
pub fn topic_directory(topic: &str, id: TopicId) -> String {
    format!("{topic}-{id}/")
}

/// The inverse of [`topic_directory`].
pub fn parse_topic_directory(text: &str) -> Option<(&str, TopicId)> {
    let text = text.strip_suffix('/')?;
    let (topic, id) = text.split_at_checked(text.len().checked_sub(ID_LENGTH)?)?;
    let is_legal = |it: char| it.is_ascii_alphanumeric() || "._-".contains(it);
    let topic = topic.strip_suffix('-').filter(|it| !it.is_empty() && it.chars().all(is_legal))?;
    Some((topic, id.parse().ok()?))
}

/// Whether a key names the same object in every store, and cannot leave a store's directory.
pub fn is_valid(key: &str) -> bool {
    !key.contains(char::is_control) && key.split('/').all(|it| !matches!(it, "" | "." | ".."))
}
