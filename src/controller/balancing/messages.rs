//! The tagged fields of BrokerHeartbeat by which the controller collects sizes and moves replicas
//! between log directories. Kafka ignores them.
#![deny(clippy::indexing_slicing)]

use base::wire::{DecodeError, Reader, Writer};
use base::{PartitionIndex, TopicId, Uuid};
use protocol::UnknownTags;
use protocol::extensions::BALANCING_TAG;

/// Keeps a heartbeat below 64 KiB.
pub const LOGS_PER_PAGE: usize = 2_048;
/// Sizes are capped, so that their sums cannot overflow.
const LOG_BYTES_MAX: u64 = 1 << 46;

/// From the controller, in a response.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Instructions {
    /// The round whose report the controller wants, and the index of the first log it lacks.
    pub wanted: Option<(u64, u32)>,
    /// Replicas to move, each with the id of its new directory.
    pub moves: Vec<(TopicId, PartitionIndex, Uuid)>,
}

/// From a broker, in a request: a part of its report.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Page {
    /// The round that the broker measured for.
    pub round: u64,
    /// The index of the first log.
    pub start: u32,
    /// Whether it completes the report.
    pub is_last: bool,
    /// In the order of `log.dirs`.
    pub directories: Vec<DirectoryUsage>,
    /// Sorted over all pages.
    pub logs: Vec<LogUsage>,
}

/// The volume of a log directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DirectoryUsage {
    /// The directory's id.
    pub id: Uuid,
    /// The capacity; 0 if it could not be measured.
    pub total_bytes: u64,
    /// The free space.
    pub usable_bytes: u64,
}

/// The local size of a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogUsage {
    /// Its topic.
    pub topic: TopicId,
    /// Its partition.
    pub partition: PartitionIndex,
    /// Whether it is a future replica.
    pub is_future: bool,
    /// An index into [`Page::directories`].
    pub directory: u16,
    /// Its size.
    pub bytes: u64,
}

impl Instructions {
    /// Empty if the field is absent or invalid.
    pub fn read(tags: &UnknownTags) -> Self {
        let read = |reader: &mut Reader| {
            let wanted = match reader.bool()? {
                true => Some((reader.i64()?.cast_unsigned(), reader.unsigned_varint()?)),
                false => None,
            };
            let moves =
                array(reader, |it| Ok((it.uuid()?, PartitionIndex(it.i32()?), it.uuid()?)))?;
            Ok::<_, DecodeError>(Self { wanted, moves })
        };
        field(tags).and_then(|mut reader| read(&mut reader).ok()).unwrap_or_default()
    }

    /// Adds the field.
    pub fn write(&self, tags: &mut UnknownTags) {
        let mut writer = Writer::with_capacity(16);
        writer.bool(self.wanted.is_some());
        if let Some((round, start)) = self.wanted {
            writer.i64(round.cast_signed());
            writer.unsigned_varint(start);
        }
        writer.array(self.moves.len(), true, "moves");
        for (topic, partition, directory) in &self.moves {
            writer.uuid(*topic);
            writer.i32(partition.0);
            writer.uuid(*directory);
        }
        add_field(tags, writer);
    }
}

impl Page {
    /// None if the field is absent.
    pub fn read(tags: &UnknownTags) -> Option<Result<Self, DecodeError>> {
        let size = |reader: &mut Reader| reader.i64().map(i64::cast_unsigned);
        field(tags).map(|mut reader| {
            Ok(Self {
                round: reader.i64()?.cast_unsigned(),
                start: reader.unsigned_varint()?,
                is_last: reader.bool()?,
                directories: array(&mut reader, |it| {
                    let (id, total_bytes) = (it.uuid()?, size(it)?);
                    Ok(DirectoryUsage { id, total_bytes, usable_bytes: size(it)?.min(total_bytes) })
                })?,
                logs: array(&mut reader, |it| {
                    Ok(LogUsage {
                        topic: it.uuid()?,
                        partition: PartitionIndex(it.i32()?),
                        is_future: it.bool()?,
                        directory: it.u16()?,
                        bytes: size(it)?.min(LOG_BYTES_MAX),
                    })
                })?,
            })
        })
    }

    /// Adds the field.
    pub fn write(&self, tags: &mut UnknownTags) {
        let mut writer = Writer::with_capacity(32 * (1 + self.directories.len() + self.logs.len()));
        writer.i64(self.round.cast_signed());
        writer.unsigned_varint(self.start);
        writer.bool(self.is_last);
        writer.array(self.directories.len(), true, "directories");
        for directory in &self.directories {
            writer.uuid(directory.id);
            writer.i64(directory.total_bytes.cast_signed());
            writer.i64(directory.usable_bytes.cast_signed());
        }
        writer.array(self.logs.len(), true, "logs");
        for log in &self.logs {
            writer.uuid(log.topic);
            writer.i32(log.partition.0);
            writer.bool(log.is_future);
            writer.u16(log.directory);
            writer.i64(log.bytes.cast_signed());
        }
        add_field(tags, writer);
    }
}

fn field(tags: &UnknownTags) -> Option<Reader> {
    let mut reader = Reader::new(tags.get(BALANCING_TAG)?.clone());
    reader.limit_elements(2 * LOGS_PER_PAGE);
    Some(reader)
}

fn add_field(tags: &mut UnknownTags, writer: Writer) {
    tags.0.push((BALANCING_TAG, writer.into_bytes().expect("the arrays are short")));
}

fn array<T>(
    reader: &mut Reader,
    element: impl Fn(&mut Reader) -> Result<T, DecodeError>,
) -> Result<Vec<T>, DecodeError> {
    (0..reader.array(true, "elements")?).map(|_| element(reader)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stored(parts: &[&[u8]]) -> UnknownTags {
        UnknownTags(vec![(10_001, parts.concat().into())])
    }

    #[test]
    fn instructions_match_their_stored_bytes() {
        let moves = vec![(Uuid([9; 16]), PartitionIndex(1), Uuid([8; 16]))];
        for (instructions, field) in [
            (
                Instructions { wanted: Some((7, 300)), moves: Vec::new() },
                stored(&[&[1], &[0, 0, 0, 0, 0, 0, 0, 7], &[0xac, 0x02], &[1]]),
            ),
            (
                Instructions { wanted: None, moves },
                stored(&[&[0], &[2], &[9; 16], &[0, 0, 0, 1], &[8; 16]]),
            ),
        ] {
            let mut written = UnknownTags::default();
            instructions.write(&mut written);
            assert_eq!(written, field);
            assert_eq!(Instructions::read(&field), instructions);
        }
    }

    #[test]
    fn a_page_matches_its_stored_bytes() {
        let directories =
            vec![DirectoryUsage { id: Uuid([8; 16]), total_bytes: 6, usable_bytes: 5 }];
        let (topic, partition) = (Uuid([9; 16]), PartitionIndex(2));
        let logs = vec![LogUsage { topic, partition, is_future: true, directory: 3, bytes: 4 }];
        let page = Page { round: 7, start: 300, is_last: true, directories, logs };
        let field = stored(&[
            &[0, 0, 0, 0, 0, 0, 0, 7, 0xac, 0x02, 1],
            // It has one directory.
            &[2],
            &[8; 16],
            &[0, 0, 0, 0, 0, 0, 0, 6, 0, 0, 0, 0, 0, 0, 0, 5],
            // It has one log.
            &[2],
            &[9; 16],
            &[0, 0, 0, 2, 1, 0, 3, 0, 0, 0, 0, 0, 0, 0, 4],
        ]);
        let mut written = UnknownTags::default();
        page.write(&mut written);
        assert_eq!(written, field);
        assert_eq!(Page::read(&field), Some(Ok(page)));
    }
}
