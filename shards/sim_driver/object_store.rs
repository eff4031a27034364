//! The object store that all nodes share. An operation takes effect some time after it is
//! submitted, in any order, and can fail before or after that.

use std::collections::{BTreeMap, BTreeSet};

use base::{Duration, Random, Uuid};
use bytes::Bytes;
use io_api::{
    Part, RemoteEffect, RemoteError, RemoteErrorKind, RemoteIndex, RemoteOperation, RemoteOutcome,
    RemoteResult, RemoteSegment, RemoteThreads, SegmentUpload,
};

use crate::fault::{Delay, DriverBug};
use crate::storage::Storage;

/// The object store's latency and error rates.
#[derive(Clone, Copy, Debug)]
pub struct StoreFaults {
    /// The time until an operation takes effect, and again until its result arrives.
    pub latency: Delay,
    /// The share of operations that fail without effect.
    pub errors_percent: u64,
    /// The share of operations that take effect and report a failure.
    pub lost_responses_percent: u64,
    /// The share of log reads that return one wrong bit.
    pub corruptions_percent: u64,
}

impl StoreFaults {
    /// A fast store without errors.
    pub const NONE: Self = Self {
        latency: Delay::us(100, 2_000),
        errors_percent: 0,
        lost_responses_percent: 0,
        corruptions_percent: 0,
    };
    /// Every operation fails.
    pub const OUTAGE: Self = Self { errors_percent: 100, ..Self::NONE };
}

/// The operations that have taken effect.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StoreCounts {
    /// Segments that were stored.
    pub copies: u64,
    /// Reads of record batches.
    pub reads: u64,
    /// Reads of a producer snapshot, with which a follower rebuilds its state.
    pub snapshot_reads: u64,
}

#[derive(Debug)]
struct Objects {
    log: Bytes,
    indexes: BTreeMap<RemoteIndex, Bytes>,
}

/// The remote segments of a cluster.
#[derive(Debug)]
pub struct ObjectStore {
    /// `None` is what an unfinished upload leaves.
    segments: BTreeMap<RemoteSegment, Option<Objects>>,
    /// The node and segment of each running upload.
    uploads: BTreeSet<(usize, Uuid)>,
    threads: BTreeMap<usize, RemoteThreads>,
    pub(crate) faults: StoreFaults,
    /// What each copy returns.
    pub(crate) custom_metadata: Option<Bytes>,
    chunk_size: u32,
    is_plain: bool,
    planted: Option<DriverBug>,
    counts: StoreCounts,
    random: Random,
}

impl ObjectStore {
    pub(crate) fn new(planted: Option<DriverBug>, mut random: Random) -> Self {
        Self {
            segments: BTreeMap::new(),
            uploads: BTreeSet::new(),
            threads: BTreeMap::new(),
            faults: StoreFaults::NONE,
            custom_metadata: None,
            chunk_size: [300, 1_024, 4 << 20][random.below(3) as usize],
            is_plain: random.chance(50),
            planted,
            counts: StoreCounts::default(),
            random,
        }
    }

    /// Each segment that occupies space, with its log unless the upload is unfinished.
    pub fn segments(&self) -> impl Iterator<Item = (&RemoteSegment, Option<&Bytes>)> {
        self.segments.iter().map(|(segment, objects)| (segment, objects.as_ref().map(|it| &it.log)))
    }

    /// The activity so far.
    pub fn counts(&self) -> StoreCounts {
        self.counts
    }

    /// The limits that a node has last set at runtime. This store does not enforce them.
    pub fn threads(&self, node: usize) -> Option<RemoteThreads> {
        self.threads.get(&node).copied()
    }

    pub(crate) fn on_resized(&mut self, node: usize, threads: RemoteThreads) {
        self.threads.insert(node, threads);
    }

    pub(crate) fn latency(&mut self) -> Duration {
        self.faults.latency.draw(&mut self.random)
    }

    pub(crate) fn on_submitted(&mut self, node: usize, effect: &RemoteEffect) {
        match effect.operation {
            RemoteOperation::Copy(_) => {
                self.uploads.insert((node, effect.segment.id));
                self.segments.entry(effect.segment.clone()).or_default();
            }
            RemoteOperation::Delete => drop(self.uploads.remove(&(node, effect.segment.id))),
            _ => {}
        }
    }

    /// Uploads end with their process. Other operations have already reached the store.
    pub(crate) fn on_process_exit(&mut self, node: usize) {
        self.uploads.retain(|(uploader, _)| *uploader != node);
    }

    pub(crate) fn perform(
        &mut self,
        node: usize,
        storage: &mut Storage,
        effect: RemoteEffect,
    ) -> RemoteResult<RemoteOutcome> {
        let RemoteEffect { segment, operation, .. } = effect;
        let is_cancelled = matches!(operation, RemoteOperation::Copy(_))
            && !self.uploads.remove(&(node, segment.id));
        if is_cancelled || self.random.chance(self.faults.errors_percent) {
            use RemoteErrorKind::{Busy, Denied, Unavailable};
            let kind = [Unavailable, Unavailable, Denied, Busy][self.random.below(4) as usize];
            return Err(RemoteError::new(kind, "injected failure"));
        }
        let outcome = match operation {
            RemoteOperation::Copy(upload) => self.copy(segment, *upload, storage)?,
            RemoteOperation::Open => {
                let size = self.objects(&segment)?.log.len() as u64;
                RemoteOutcome::Opened { size, chunk_size: self.chunk_size, is_plain: self.is_plain }
            }
            RemoteOperation::ReadIndex(index) => {
                let bytes = self.objects(&segment)?.indexes.get(&index).cloned();
                self.counts.snapshot_reads += u64::from(index == RemoteIndex::ProducerSnapshot);
                RemoteOutcome::Read(bytes.unwrap_or_default())
            }
            RemoteOperation::Read { position, length } => {
                RemoteOutcome::Read(self.read(&segment, position as usize, length as usize)?)
            }
            RemoteOperation::Delete => {
                if self.planted != Some(DriverBug::SkipRemoteDeletion) {
                    self.segments.remove(&segment);
                }
                RemoteOutcome::Deleted
            }
        };
        match self.random.chance(self.faults.lost_responses_percent) {
            true => Err(RemoteError::new(RemoteErrorKind::Unavailable, "injected timeout")),
            false => Ok(outcome),
        }
    }

    fn copy(
        &mut self,
        segment: RemoteSegment,
        upload: SegmentUpload,
        storage: &mut Storage,
    ) -> RemoteResult<RemoteOutcome> {
        let mut read = |part: Part| match part {
            Part::Bytes(bytes) => Ok(bytes),
            Part::File(slice) => (storage.read_slice(&slice).map(|(_, bytes)| bytes))
                .filter(|bytes| bytes.len() == slice.length as usize)
                .ok_or_else(|| RemoteError::new(RemoteErrorKind::NotFound, "no such local file")),
        };
        let mut objects = Objects { log: read(upload.log)?, indexes: BTreeMap::new() };
        if upload.check.is_some_and(|check| !check.accepts(&objects.log)) {
            return Err(RemoteError::new(RemoteErrorKind::Corrupt, "invalid local file"));
        }
        let indexes = [
            (RemoteIndex::Offset, upload.offset_index),
            (RemoteIndex::Time, upload.time_index),
            (RemoteIndex::ProducerSnapshot, upload.producer_snapshot),
            (RemoteIndex::LeaderEpoch, upload.leader_epochs),
        ];
        let aborted = upload.transaction_index.map(|part| (RemoteIndex::Transaction, part));
        for (index, part) in indexes.into_iter().chain(aborted) {
            objects.indexes.insert(index, read(part)?);
        }
        if self.planted == Some(DriverBug::LoseObject) {
            self.segments.pop_first();
        }
        if self.planted != Some(DriverBug::SkipUpload) {
            self.segments.insert(segment, Some(objects));
        }
        self.counts.copies += 1;
        Ok(RemoteOutcome::Copied { custom_metadata: self.custom_metadata.clone() })
    }

    fn read(&mut self, segment: &RemoteSegment, from: usize, length: usize) -> RemoteResult<Bytes> {
        let log = &self.objects(segment)?.log;
        let mut bytes = log[from.min(log.len())..(from + length).min(log.len())].to_vec();
        if !bytes.is_empty() && self.random.chance(self.faults.corruptions_percent) {
            let at = self.random.below(bytes.len() as u64) as usize;
            bytes[at] ^= 1 << self.random.below(8);
        }
        self.counts.reads += 1;
        Ok(bytes.into())
    }

    fn objects(&self, segment: &RemoteSegment) -> RemoteResult<&Objects> {
        let objects = self.segments.get(segment).and_then(Option::as_ref);
        objects.ok_or_else(|| RemoteError::new(RemoteErrorKind::NotFound, "no such object"))
    }
}
