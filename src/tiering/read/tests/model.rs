//! A generated log, and its segments in a store.

use std::ops::Range;

use base::{Instant, SortedMap, Token, Uuid};
use base::{LeaderEpoch, NodeId, Offset, PartitionIndex, ProducerEpoch, ProducerId, Random};
use bytes::BufMut;
use io_api::{RemoteEffect, RemoteError, RemoteErrorKind, RemoteIndex, RemoteOperation};
use io_api::{RemoteOutcome, RemoteResult, SegmentDescription};
use records::{Batch, BatchBuilder, Compression, NewRecord};

use crate::read::{Abort, Catalog, Failure, Span};
use crate::{Change, Lineage, PartitionId, Segment, SegmentIndex, SegmentState};

#[derive(Clone, Default)]
pub(super) struct Log {
    pub(super) batches: Vec<Batch>,
    /// The offset and timestamp of each record.
    pub(super) records: Vec<(Offset, i64)>,
    pub(super) aborts: Vec<Abort>,
    pub(super) epochs: Vec<(LeaderEpoch, Offset)>,
    pub(super) end: Offset,
    /// The compression of the next batches.
    pub(super) compression: Compression,
    open: SortedMap<i64, Offset>,
}

impl Log {
    /// Batches of one record, whose timestamp is its offset.
    pub(super) fn uniform(count: i64, value_bytes: usize) -> Self {
        let mut log = Self::default();
        log.elect(0);
        (0..count).for_each(|offset| log.append(None, &[offset], value_bytes));
        log
    }

    pub(super) fn elect(&mut self, epoch: i32) {
        self.epochs.push((LeaderEpoch(epoch), self.end));
    }

    pub(super) fn append(&mut self, producer: Option<i64>, timestamps: &[i64], value_bytes: usize) {
        let mut builder = BatchBuilder::new(self.end, self.compression)
            .leader_epoch(self.epochs.last().unwrap().0);
        if let Some(id) = producer {
            builder = builder.producer(ProducerId(id), ProducerEpoch(0), 0).transactional();
            self.open.entry(id).or_insert(self.end);
        }
        let value = vec![self.end.0 as u8; value_bytes];
        for &timestamp in timestamps {
            builder.append(&NewRecord { timestamp, value: Some(&value), ..NewRecord::default() });
            self.records.push((self.end, timestamp));
            self.end = self.end.plus(1);
        }
        self.batches.push(builder.build());
    }

    pub(super) fn end_transaction(&mut self, id: i64, is_abort: bool) {
        let (producer, marker) = (ProducerId(id), self.end);
        self.append(Some(id), &[0], 6);
        let first = self.open.remove(&id).unwrap();
        let stable = self.open.values().copied().fold(self.end, Offset::min);
        self.aborts.extend(is_abort.then_some(Abort { producer, first, marker, stable }));
    }

    /// Adds batches with transactions, gaps and timestamps that rise only roughly.
    pub(super) fn grow(&mut self, random: &mut Random, count: u64) {
        for _ in 0..count {
            self.end = self.end.plus(if random.chance(5) { 3 } else { 0 });
            let producer = random.chance(60).then(|| random.below(4) as i64);
            let count = 1 + random.below(3);
            let times =
                Vec::from_iter((0..count).map(|_| self.end.0 / 8 + random.below(40) as i64));
            let bytes = if random.chance(3) { 3000 } else { random.below(80) as usize };
            match producer.filter(|id| random.chance(2 + 12 * *id as u64)) {
                Some(id) => self.end_transaction(id, random.chance(60)),
                None => self.append(producer, &times, bytes),
            }
        }
    }

    /// The base offset of a segment that starts with this batch.
    pub(super) fn base(&self, batch: usize) -> Offset {
        let base = self.batches.get(batch).map_or(self.end, |it| it.header().base_offset);
        if batch == 0 { Offset(0) } else { base }
    }
}

pub(super) struct Store {
    pub(super) log: Log,
    pub(super) remote: Range<Offset>,
    pub(super) index: Option<SegmentIndex>,
    /// The log (`None`) and the indexes of each segment, in the order of their upload.
    pub(super) objects: Vec<SortedMap<Option<RemoteIndex>, Vec<u8>>>,
    /// Set if the objects are compressed or encrypted.
    pub(super) chunk_size: Option<u32>,
    pub(super) error: Option<RemoteErrorKind>,
}

impl Store {
    pub(super) fn new(log: Log) -> Self {
        let id =
            PartitionId { topic: "t".into(), topic_id: Uuid::ZERO, partition: PartitionIndex(0) };
        let (remote, index) = (Offset(0)..log.end, Some(SegmentIndex::new(id)));
        Self { log, remote, index, objects: Vec::new(), chunk_size: None, error: None }
    }

    /// With segments of this many batches.
    pub(super) fn even(log: &Log, batches: usize) -> Self {
        let (mut store, len) = (Self::new(log.clone()), log.batches.len());
        (0..len).step_by(batches).for_each(|at| store.upload(log, at..len.min(at + batches)));
        store
    }

    /// With overlapping segments, a deposed leader's, deleted records and a local tail.
    pub(super) fn random(random: &mut Random) -> Self {
        let mut log = Log::uniform(1, 0);
        log.grow(random, 40);
        log.elect(1);
        log.grow(random, 19);
        let mut deposed = log.clone();
        deposed.grow(random, 30);
        deposed.append(None, &[1000], 0);
        log.elect(3);
        log.grow(random, 70);
        let mut store = Self::new(log.clone());
        store.upload(&deposed, 50..80);
        store.upload(&deposed, 55..91);
        store.upload(&deposed, 80..91);
        for (mut at, end) in [(0, 50), (60, 110)] {
            while at < end {
                let from = usize::saturating_sub(at, random.below(2) as usize * 7);
                at = end.min(at + 1 + random.below(25) as usize);
                store.upload(&log, from..at);
            }
        }
        // A gap at the election would otherwise be in no segment of this history.
        store.upload(&log, 59..61);
        store.remote = Offset(random.below(60) as i64)..log.base(100 + random.below(11) as usize);
        store.chunk_size = random.chance(50).then(|| 30 + random.below(2000) as u32);
        store
    }

    pub(super) fn upload(&mut self, log: &Log, batches: Range<usize>) {
        let (start, end) = (log.base(batches.start), log.base(batches.end));
        let [mut bytes, mut offsets, mut times, mut aborts] = [(); 4].map(|()| Vec::<u8>::new());
        let (mut largest, mut indexed) = ((-1, 0), -1);
        for (number, batch) in log.batches[batches].iter().enumerate() {
            let relative = (batch.header().last_offset().0 - start.0) as u32;
            if batch.header().max_timestamp > largest.0 {
                largest = (batch.header().max_timestamp, relative);
            }
            if number % 2 == 1 {
                offsets.extend([relative, bytes.len() as u32].map(u32::to_be_bytes).concat());
                if std::mem::replace(&mut indexed, largest.0) < largest.0 {
                    times.put_i64(largest.0);
                    times.put_u32(largest.1);
                }
            }
            bytes.extend_from_slice(batch.bytes());
        }
        for it in log.aborts.iter().filter(|it| (start..end).contains(&it.marker)) {
            aborts.put_i16(0);
            let fields = [it.producer.0, it.first.0, it.marker.0, it.stable.0];
            aborts.extend(fields.map(i64::to_be_bytes).concat());
        }
        let first = log.epochs.partition_point(|it| it.1 <= start) - 1;
        let epochs = log.epochs[first..].iter().filter(|it| it.1 < end);
        let description = SegmentDescription {
            end_offset: end.plus(-1),
            max_timestamp_ms: largest.0,
            broker_id: NodeId(1),
            event_timestamp_ms: 0,
            leader_epochs: epochs.map(|it| (it.0, it.1.max(start))).collect(),
        };
        let id = Uuid((self.objects.len() as u128).to_be_bytes());
        let mut segment =
            Segment::new(id, start, &description, bytes.len() as u32, aborts.is_empty());
        segment.state = SegmentState::CopyFinished;
        self.index.as_mut().unwrap().apply(Change::Add(segment));
        self.objects.push(SortedMap::from([
            (None, bytes),
            (Some(RemoteIndex::Offset), offsets),
            (Some(RemoteIndex::Time), times),
            (Some(RemoteIndex::Transaction), aborts),
        ]));
    }

    pub(super) fn perform(&self, effect: &RemoteEffect) -> RemoteResult<RemoteOutcome> {
        self.error.map_or(Ok(()), |kind| Err(RemoteError::new(kind, "injected")))?;
        let objects = &self.objects[u128::from_be_bytes(effect.segment.id.0) as usize];
        let log = &objects[&None];
        Ok(match effect.operation {
            RemoteOperation::Open => RemoteOutcome::Opened {
                size: log.len() as u64,
                chunk_size: self.chunk_size.unwrap_or(4 << 20),
                is_plain: self.chunk_size.is_none(),
            },
            RemoteOperation::ReadIndex(it) => {
                RemoteOutcome::Read(objects[&Some(it)].clone().into())
            }
            RemoteOperation::Read { position, length } => {
                assert_eq!(position % u64::from(self.chunk_size.unwrap_or(1)), 0);
                let rest = log.get(position as usize..).unwrap_or_default();
                RemoteOutcome::Read(rest[..rest.len().min(length as usize)].to_vec().into())
            }
            _ => panic!("{effect:?}"),
        })
    }
}

impl Catalog for Store {
    fn remote_offsets(&self, _: Token) -> Range<Offset> {
        self.remote.clone()
    }

    fn span(&self, _: Token, offset: Offset) -> Result<Span, Failure> {
        Span::find(self.index.as_ref(), Lineage::new(&self.log.epochs, self.log.end), offset)
    }

    fn confirms(&self, _: Token, _: Uuid, _: Instant) -> bool {
        true
    }
}
