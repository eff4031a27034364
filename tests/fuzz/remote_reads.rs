//! Reads and searches of a remote segment whose log or indexes are damaged.

use std::ops::Range;

use base::{Instant, LeaderEpoch, NodeId, Offset, PartitionIndex, ProducerEpoch, ProducerId};
use base::{Random, Token, Uuid};
use bytes::Bytes;
use io_api::{RemoteEvent, RemoteIndex, RemoteOperation, RemoteOutcome, SegmentDescription};
use records::{BatchBuilder, Compression, NewRecord, offsets};
use tiering::read::{
    Catalog, Failure, Query, Read, ReadBudgets, ReadEvent, ReadRequest, RemoteReader, Span,
};
use tiering::{Change, Lineage, PartitionId, Segment, SegmentIndex, SegmentState};

use crate::mutate;

/// Each offset below this has a batch, and is its timestamp.
const END: Offset = Offset(8);
const EPOCHS: [(LeaderEpoch, Offset); 1] = [(LeaderEpoch(0), Offset(0))];

/// Mutates one object. Returns whether a record is read.
///
/// # Panics
/// If a read or a search has a wrong result, or a read has none.
pub(crate) fn fuzz_remote_read(random: &mut Random) -> bool {
    let mut objects = objects();
    let catalog = OneSegment::new(objects[0].len());
    let damaged = random.below(4) as usize;
    mutate(random, &mut objects[damaged]);
    read(&objects, &catalog, Offset(random.below(END.0.unsigned_abs()) as i64))
}

/// Reads and searches the record at `offset`. Returns whether the read succeeds.
fn read(objects: &[Vec<u8>; 4], catalog: &OneSegment, offset: Offset) -> bool {
    let request = ReadRequest {
        offset,
        up_to: END,
        local_start: END,
        bytes_max: 1,
        at_least_one: true,
        read_committed: true,
    };
    let (mut reader, now, log) =
        (RemoteReader::new(&ReadBudgets::new(0, 1)), Instant::ZERO, Token::NONE);
    reader.read(now, log, request);
    reader.search(log, Query::First(offset.0));
    while reader.next_timer(now) == Some(now) {
        let mut effects = Vec::new();
        for event in reader.advance(now, catalog, &mut |effect| effects.push(effect)) {
            if let ReadEvent::Searched(_, Ok(found)) = event {
                assert_eq!(found.map(|it| it.offset), Some(offset));
            }
        }
        for effect in effects {
            let result = Ok(perform(objects, &effect.operation));
            reader.on_remote(now, RemoteEvent { token: effect.token, result });
        }
    }
    match reader.read(now, log, request) {
        Read::Records(records) => {
            // A batch may have no leader epoch.
            let mut without_epoch = batch(offset.0).to_vec();
            without_epoch[offsets::LEADER_EPOCH..offsets::MAGIC].fill(0xff);
            assert!([batch(offset.0).to_vec(), without_epoch].contains(&records.parts.concat()));
        }
        Read::Failed { .. } => return false,
        other => panic!("{other:?}"),
    }
    true
}

fn batch(offset: i64) -> Bytes {
    let builder = BatchBuilder::new(Offset(offset), Compression::None).leader_epoch(EPOCHS[0].0);
    let mut builder = builder.producer(ProducerId(offset), ProducerEpoch(0), 0).transactional();
    builder.append(&NewRecord { timestamp: offset, ..NewRecord::default() });
    builder.build().bytes().clone()
}

/// The log, and its offset, time and transaction indexes.
fn objects() -> [Vec<u8>; 4] {
    let (mut log, [mut offsets, mut times, mut aborts]) =
        (batch(0).to_vec(), [vec![], vec![], vec![]]);
    for offset in 1..END.0 {
        offsets.extend([offset as u32, log.len() as u32].map(u32::to_be_bytes).concat());
        times.extend([&offset.to_be_bytes()[..], &(offset as u32).to_be_bytes()].concat());
        aborts.extend([0, 0].into_iter().chain(offset.to_be_bytes().repeat(4)));
        log.extend(batch(offset));
    }
    [log, offsets, times, aborts]
}

fn perform([log, offsets, times, aborts]: &[Vec<u8>; 4], of: &RemoteOperation) -> RemoteOutcome {
    RemoteOutcome::Read(match *of {
        RemoteOperation::Read { position, length } => {
            log.iter().copied().skip(position as usize).take(length as usize).collect()
        }
        RemoteOperation::ReadIndex(RemoteIndex::Offset) => offsets.clone().into(),
        RemoteOperation::ReadIndex(RemoteIndex::Time) => times.clone().into(),
        RemoteOperation::ReadIndex(_) => aborts.clone().into(),
        _ => {
            return RemoteOutcome::Opened { size: log.len() as u64, chunk_size: 1, is_plain: true };
        }
    })
}

struct OneSegment(SegmentIndex);

impl OneSegment {
    fn new(size: usize) -> Self {
        let description = SegmentDescription {
            end_offset: END.plus(-1),
            max_timestamp_ms: END.0 - 1,
            broker_id: NodeId(1),
            event_timestamp_ms: 0,
            leader_epochs: EPOCHS.into(),
        };
        let mut segment = Segment::new(Uuid::ZERO, Offset(0), &description, size as u32, false);
        segment.state = SegmentState::CopyFinished;
        let (topic, topic_id, partition) = ("t".into(), Uuid::ZERO, PartitionIndex(0));
        let mut index = SegmentIndex::new(PartitionId { topic, topic_id, partition });
        index.apply(Change::Add(segment));
        Self(index)
    }
}

impl Catalog for OneSegment {
    fn remote_offsets(&self, _: Token) -> Range<Offset> {
        Offset(0)..END
    }

    fn span(&self, _: Token, offset: Offset) -> Result<Span, Failure> {
        Span::find(Some(&self.0), Lineage::new(&EPOCHS, END), offset)
    }

    fn confirms(&self, _: Token, _: Uuid, _: Instant) -> bool {
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_damaged_offset_does_not_confirm_the_damaged_offset_before_it() {
        let (mut objects, size) = (objects(), batch(0).len());
        let catalog = OneSegment::new(objects[0].len());
        for (batch, offset) in [(2, 6), (3, END.0)] {
            objects[0][batch * size..][..8].copy_from_slice(&offset.to_be_bytes());
        }
        assert_eq!([1, 2].map(|offset| read(&objects, &catalog, Offset(offset))), [true, false]);
    }

    #[test]
    fn a_mutated_segment_fails_or_gives_the_right_record() {
        let random = &mut Random::new(1);
        let read = (0..2_000).filter(|_| fuzz_remote_read(random)).count();
        assert!((200..1_800).contains(&read), "{read}");
    }
}
