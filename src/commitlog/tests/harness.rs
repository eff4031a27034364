//! A disk in memory for the tests of this crate: it performs every effect at once.

use std::collections::{BTreeMap, VecDeque};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use base::{Instant, Now, Offset, PartitionIndex, TopicPartition, Uuid};
use bytes::Bytes;
use io_api::{
    DirectoryEntry, FileEffect, FileOutcome, FileRef, FileSlice, IoError, IoErrorKind, IoResult,
    Part,
};
use records::{Batch, BatchBuilder, Batches, Compression, HEADER_BYTES, NewRecord};

use crate::{
    AppendBatch, AppendError, AppendInfo, Checkpoints, Log, LogConfig, LogEffects, LogEvent,
    LogParams, LogState, Read, ReadError, ReadPlan, ReadRequest,
};

/// Files by path. A file that is truncated beyond its end grows by zeros, as on Linux.
#[derive(Clone, Debug, Default)]
pub(crate) struct Disk {
    pub(crate) files: BTreeMap<PathBuf, Vec<u8>>,
    /// The next effects of this kind fail; `names` are renames and removals.
    pub(crate) failing: Option<(&'static str, IoErrorKind)>,
    /// How often each kind of effect was performed.
    pub(crate) performed: BTreeMap<&'static str, usize>,
    pub(crate) bytes_read: usize,
    /// How many of the next reads that bypass the page cache fail.
    pub(crate) failing_uncached_reads: usize,
    /// Reads of this file end at this position, whatever its size.
    pub(crate) false_end: Option<(PathBuf, usize)>,
    /// The name of the file that was modified later than all others.
    pub(crate) newest: Option<&'static str>,
}

impl Disk {
    /// The batches of all segments, in offset order.
    pub(crate) fn batches(self) -> Vec<Batch> {
        let logs =
            self.files.into_iter().filter(|(path, _)| path.extension() == Some("log".as_ref()));
        let batches = logs.flat_map(|(_, content)| Batches::new(Bytes::from(content)));
        batches.map(|batch| batch.expect("a valid batch")).collect()
    }

    pub(crate) fn perform<T>(&mut self, effect: FileEffect<T>) -> Option<(T, FileOutcome)> {
        let (kind, token, outcome) = match effect {
            FileEffect::Read { token, file, position, length } => {
                let result =
                    self.check_uncached(&file).and(self.read(&file.path(), position, length));
                self.bytes_read += result.as_ref().map_or(0, Bytes::len);
                ("read", token, FileOutcome::Read(result))
            }
            FileEffect::Write { token, file, position, parts } => {
                let content = self.files.entry(file.path().to_path_buf()).or_default();
                let mut at = usize::try_from(position).expect("tests write small files");
                for part in parts {
                    let end = at + part.len();
                    content.resize(content.len().max(end), 0);
                    content[at..end].copy_from_slice(&part);
                    at = end;
                }
                ("write", token, FileOutcome::Done(Ok(())))
            }
            FileEffect::Truncate { token, file, length } => {
                let content = self.files.entry(file.path().to_path_buf()).or_default();
                content.resize(usize::try_from(length).expect("tests write small files"), 0);
                ("truncate", token, FileOutcome::Done(Ok(())))
            }
            FileEffect::Sync { token, .. } => ("sync", token, FileOutcome::Done(Ok(()))),
            FileEffect::WriteBack { token, .. } => ("write back", token, FileOutcome::Done(Ok(()))),
            FileEffect::SyncDirectory { token, .. } => {
                ("sync directory", token, FileOutcome::Done(Ok(())))
            }
            FileEffect::Allocate { token, .. } => ("allocate", token, FileOutcome::Done(Ok(()))),
            FileEffect::Rename { token, from, to, files } => {
                let result = match self.failing {
                    Some(("rename" | "names", error)) => Err(io_error(error)),
                    _ => self.rename(&from, &to),
                };
                if result.is_ok() {
                    for file in files {
                        let path = file.path();
                        let rest = path.strip_prefix(&from).expect("it lies below");
                        let moved = if rest == Path::new("") { to.clone() } else { to.join(rest) };
                        file.set_path(moved);
                    }
                }
                ("rename", token, FileOutcome::Done(result))
            }
            FileEffect::Remove { token, path, .. } | FileEffect::Discard { token, path, .. } => {
                if let Some(("names", error)) = self.failing {
                    return Some((token, FileOutcome::Done(Err(io_error(error)))));
                }
                self.files.retain(|file, _| !file.starts_with(&path));
                ("remove", token, FileOutcome::Done(Ok(())))
            }
            FileEffect::MakeDirectory { token, .. } => {
                ("make directory", token, FileOutcome::Done(Ok(())))
            }
            FileEffect::SetModified { token, .. } => ("touch", token, FileOutcome::Done(Ok(()))),
            FileEffect::List { token, directory } => {
                ("list", token, FileOutcome::Listed(Ok(self.list(&directory))))
            }
            FileEffect::Advise { .. } => return None,
            other => panic!("a log does not ask for {:?}", other.map(|_| ())),
        };
        *self.performed.entry(kind).or_default() += 1;
        match self.failing {
            Some((failing, error)) if failing == kind => {
                Some((token, FileOutcome::Done(Err(io_error(error)))))
            }
            _ => Some((token, outcome)),
        }
    }

    pub(crate) fn count(&self, kind: &str) -> usize {
        self.performed.get(kind).copied().unwrap_or(0)
    }

    pub(crate) fn bytes_of(&self, slice: &FileSlice) -> Bytes {
        let read = self.read(&slice.file.path(), slice.position, slice.length);
        let bytes = read.expect("a slice names a file that is there");
        assert_eq!(bytes.len(), slice.length as usize, "the file has all of a slice");
        bytes
    }

    fn check_uncached(&mut self, file: &FileRef) -> IoResult<()> {
        let fails = file.is_uncached() && self.failing_uncached_reads > 0;
        self.failing_uncached_reads -= usize::from(fails);
        if fails { Err(io_error(IoErrorKind::Other)) } else { Ok(()) }
    }

    fn read(&self, path: &Path, position: u64, length: u32) -> IoResult<Bytes> {
        let content = self.files.get(path).ok_or_else(|| io_error(IoErrorKind::NotFound))?;
        let false_end = self.false_end.as_ref().filter(|(file, _)| file == path);
        let content = false_end.and_then(|(_, end)| content.get(..*end)).unwrap_or(content);
        let begin = usize::try_from(position).expect("small").min(content.len());
        let end = (begin + length as usize).min(content.len());
        Ok(Bytes::copy_from_slice(&content[begin..end]))
    }

    fn rename(&mut self, from: &Path, to: &Path) -> IoResult<()> {
        let moved: Vec<PathBuf> =
            self.files.keys().filter(|path| path.starts_with(from)).cloned().collect();
        if moved.is_empty() {
            return Err(io_error(IoErrorKind::NotFound));
        }
        for path in moved {
            let content = self.files.remove(&path).expect("it was listed");
            let rest = path.strip_prefix(from).expect("it lies below");
            let new = if rest == Path::new("") { to.to_path_buf() } else { to.join(rest) };
            self.files.insert(new, content);
        }
        Ok(())
    }

    fn list(&self, directory: &Path) -> Vec<DirectoryEntry> {
        let mut entries: BTreeMap<String, DirectoryEntry> = BTreeMap::new();
        for (path, content) in &self.files {
            let Ok(rest) = path.strip_prefix(directory) else { continue };
            let mut parts = rest.iter();
            let name = parts.next().expect("a file has a name").to_string_lossy().into_owned();
            let is_directory = parts.next().is_some();
            let length = if is_directory { 0 } else { content.len() as u64 };
            let modified_ms = i64::from(self.newest == Some(name.as_str()));
            let entry = DirectoryEntry { name: name.clone(), is_directory, length, modified_ms };
            entries.insert(name, entry);
        }
        entries.into_values().collect()
    }
}

/// A log on a disk in memory, whose effects are performed until nothing is left to do.
#[derive(Debug)]
pub(crate) struct Bench {
    pub(crate) disk: Disk,
    pub(crate) log: Log,
    pub(crate) out: LogEffects,
    pub(crate) events: Vec<LogEvent>,
    pub(crate) now: Now,
}

pub(crate) const DIRECTORY: &str = "data/t-0";

impl Bench {
    pub(crate) fn create(config: LogConfig) -> Self {
        Self::make(Disk::default(), config)
    }

    /// A new log on a disk that may have something in its directory.
    pub(crate) fn make(disk: Disk, config: LogConfig) -> Self {
        let mut out = Vec::new();
        let log = Log::create(params(config), &mut out);
        Self::run_new(disk, log, out)
    }

    pub(crate) fn open(disk: Disk, config: LogConfig, found: Checkpoints) -> Self {
        let mut out = Vec::new();
        let log = Log::open(params(config), found, &mut out);
        Self::run_new(disk, log, out)
    }

    /// A log that was just made, on a disk of its own.
    pub(crate) fn of(log: Log, out: LogEffects) -> Self {
        Self::run_new(Disk::default(), log, out)
    }

    pub(crate) fn run_new(disk: Disk, log: Log, out: LogEffects) -> Self {
        let now = Now { mono: Instant::from_nanos(1), wall_ms: 1_000_000 };
        let mut bench = Self { disk, log, out, events: Vec::new(), now };
        bench.run();
        bench
    }

    /// Runs turns until no effect is in flight.
    pub(crate) fn run(&mut self) {
        self.run_files();
        while self.log.batches_to_search() > 0 {
            self.log.scan_batches(&mut usize::MAX.clone(), false, &mut self.out, &mut self.events);
            self.run_files();
        }
    }

    /// Performs effects until only batch scans remain.
    pub(crate) fn run_files(&mut self) {
        loop {
            self.log.flush_turn(self.now, &mut self.out);
            if self.out.is_empty() {
                return;
            }
            let outcomes: VecDeque<_> =
                self.out.drain(..).filter_map(|effect| self.disk.perform(effect)).collect();
            for (step, outcome) in outcomes {
                self.log.on_file(self.now, step, outcome, &mut self.out, &mut self.events);
            }
        }
    }

    /// A turn in which only the first `count` effects come to an end.
    pub(crate) fn run_some(&mut self, count: usize) {
        self.log.flush_turn(self.now, &mut self.out);
        let ending: Vec<_> = self.out.drain(..count.min(self.out.len())).collect();
        for effect in ending {
            if let Some((step, outcome)) = self.disk.perform(effect) {
                self.log.on_file(self.now, step, outcome, &mut self.out, &mut self.events);
            }
        }
    }

    /// Advances the clock to the log's next timer.
    pub(crate) fn run_timer(&mut self) {
        self.now.mono = self.log.next_timer().expect("it waits for something");
        self.log.on_timer(self.now, &mut self.out, &mut self.events);
        self.run();
    }

    pub(crate) fn path(name: &str) -> PathBuf {
        Path::new(DIRECTORY).join(name)
    }

    pub(crate) fn content(&self, name: &str) -> &[u8] {
        let content = self.disk.files.get(&Self::path(name));
        content.unwrap_or_else(|| panic!("there is no {name}: {:?}", self.disk.files.keys()))
    }

    /// Appends a batch of `records` with values of `value_bytes`, without a turn.
    pub(crate) fn append(
        &mut self,
        records: usize,
        value_bytes: usize,
        timestamp: i64,
    ) -> Result<AppendInfo, AppendError> {
        let batch = batch(self.log.end_offset(), records, value_bytes, timestamp);
        self.log.append(self.now, &[appended(&batch)])
    }

    /// Reads, and retries after each lookup.
    pub(crate) fn read(&mut self, request: ReadRequest) -> Result<ReadPlan, ReadError> {
        for _ in 0..4 {
            match self.log.read(request, &mut self.out)? {
                Read::Plan(plan) => return Ok(plan),
                Read::Locating(_) => self.run(),
                Read::Busy => panic!("nothing else is looked up"),
            }
        }
        panic!("{request:?} is not found")
    }

    pub(crate) fn bytes_of(&self, plan: &ReadPlan) -> Bytes {
        let mut bytes = Vec::new();
        for part in &plan.parts {
            match part {
                Part::Bytes(part) => bytes.extend_from_slice(part),
                Part::File(slice) => bytes.extend_from_slice(&self.disk.bytes_of(slice)),
            }
        }
        assert_eq!(bytes.len(), plan.bytes as usize);
        Bytes::from(bytes)
    }

    /// All batches from `offset` to `up_to`, as a consumer gets them by reads of `bytes_max`.
    pub(crate) fn consume(&mut self, offset: Offset, up_to: Offset, bytes_max: u32) -> Vec<Batch> {
        let mut next = offset;
        let mut all = Vec::new();
        while next < up_to {
            let request = ReadRequest { offset: next, up_to, bytes_max, at_least_one: true };
            let plan = self.read(request).expect("the log has it");
            let batches: Vec<Batch> =
                Batches::new(self.bytes_of(&plan)).map(|batch| batch.expect("is whole")).collect();
            assert!(!batches.is_empty(), "{request:?} made no progress: {plan:?}");
            assert!(batches[0].header().last_offset() >= next, "begins at the first needed");
            assert!(batches[0].header().base_offset <= next.max(batches[0].header().base_offset));
            next = batches[batches.len() - 1].header().next_offset();
            all.extend(batches);
        }
        all
    }

    /// Calls `act` with the log and a copy of the disk after each effect, until none is left.
    pub(crate) fn at_every_step(&mut self, mut act: impl FnMut(&Log, Disk)) {
        loop {
            act(&self.log, self.disk.clone());
            self.log.flush_turn(self.now, &mut self.out);
            if self.out.is_empty() {
                return;
            }
            self.run_some(1);
        }
    }

    pub(crate) fn close(mut self) -> Disk {
        self.log.close(self.now, &mut self.out, &mut self.events);
        self.run();
        if let Some(retry) = self.log.next_timer().filter(|_| self.log.state() == LogState::Closing)
        {
            self.now.mono = retry;
            self.log.on_timer(self.now, &mut self.out, &mut self.events);
            self.run();
        }
        let end_offset = self.log.end_offset();
        assert_eq!(self.events.last(), Some(&LogEvent::Closed { end_offset }));
        self.disk
    }
}

/// A log that Apache Kafka wrote, with the directory and topic id of these tests.
#[allow(clippy::disallowed_methods)] // A test reads its data.
pub(crate) fn kafka_log(name: &str) -> Disk {
    let directory = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/testdata/kafka")).join(name);
    let mut disk = Disk::default();
    for entry in fs::read_dir(directory).expect("the fixture is there") {
        let path = entry.expect("it can be listed").path();
        let name = path.file_name().expect("a file has a name");
        let mut content = fs::read(&path).expect("it can be read");
        if name == "partition.metadata" {
            let text = format!("version: 0\ntopic_id: {}", Uuid([7; 16]));
            assert_eq!(text.len(), content.len(), "the form is Kafka's");
            content = text.into_bytes();
        }
        disk.files.insert(Path::new(DIRECTORY).join(name), content);
    }
    disk
}

pub(crate) fn params(config: LogConfig) -> LogParams {
    LogParams {
        directory: PathBuf::from(DIRECTORY),
        partition: TopicPartition { topic: Arc::from("t"), partition: PartitionIndex(0) },
        topic_id: Uuid([7; 16]),
        renames_strays: true,
        config,
    }
}

pub(crate) fn clean() -> Checkpoints {
    Checkpoints { clean_shutdown: true, ..Checkpoints::default() }
}

/// A batch of plain records whose timestamps rise by one.
pub(crate) fn batch(base: Offset, records: usize, value_bytes: usize, timestamp: i64) -> Batch {
    let mut builder = BatchBuilder::new(base, Compression::None);
    let value = vec![b'v'; value_bytes];
    for index in 0..records {
        let timestamp = timestamp + index as i64;
        builder.append(&NewRecord { timestamp, value: Some(&value), ..NewRecord::default() });
    }
    builder.build()
}

pub(crate) fn appended(batch: &Batch) -> AppendBatch {
    let header = *batch.bytes().first_chunk::<HEADER_BYTES>().expect("a batch has a header");
    AppendBatch::stamped(header, batch)
}

pub(crate) fn io_error(kind: IoErrorKind) -> IoError {
    IoError { kind, action: "test", subject: "a file".to_owned(), cause: format!("{kind:?}") }
}

/// Removes the earlier batches that follow the producers in each snapshot.
pub(crate) fn as_read_by_kafka(mut disk: Disk) -> Disk {
    for (path, content) in &mut disk.files {
        if path.extension().is_some_and(|it| it == "snapshot") {
            let bytes = Bytes::from(std::mem::take(content));
            *content = crate::format_snapshot(crate::parse_snapshot(&bytes).expect("it is valid"))
                .to_vec();
            // Only the CRC differs before them.
            assert!(bytes[6..].starts_with(&content[6..]));
        }
    }
    disk
}
