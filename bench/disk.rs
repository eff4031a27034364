//! The minimal program for sustained writes: three replicas of each batch go to segment files,
//! with a broker's rolls, syncs and retention, but without sockets, checksums or indexes.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{env, fs, io, thread};

use bytes::Bytes;
use harness::own_cpu_seconds;
use loadgen::{Latencies, Schedule};
use rustix::fs::{OFlags, fcntl_setfl, fdatasync};
use tempfile::TempDir;
use uring::{OpenCount, OpenFile};

use crate::background::{Background, WRITE_BACK_BYTES};
use crate::machine::memory_bytes;
use crate::sustained::{Figures, REPLICAS, Retention};

/// Direct I/O needs buffers, positions and lengths that are multiples of this.
const BLOCK_BYTES: u64 = 4 << 10;
const ALLOCATION_BYTES: u64 = 16 << 20;
/// The most batches of a log in one write.
const BATCHES_MAX: u64 = 16;
/// Threads per replica, if each write waits for the disk.
const THREADS_MAX: u64 = 64;

/// How batches reach the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Mode {
    /// Buffered writes, which the kernel writes back when it chooses.
    Cached,
    /// Buffered writes, with a write-back after each MiB of a log.
    Paced,
    /// Buffered writes, each followed by `fdatasync`.
    Synced,
    /// `O_DIRECT` writes of whole blocks. Each one repeats the partial last block.
    Direct,
}

/// Options of `bench disk`.
#[derive(Clone, Debug, clap::Parser)]
pub struct Options {
    /// Parent of the temporary files.
    #[arg(long, default_value_os_t = env::temp_dir())]
    pub directory: PathBuf,
    /// How batches reach the disk.
    #[arg(long, default_value = "paced")]
    pub mode: Mode,
    /// Each has three files open.
    #[arg(long, default_value_t = 12, value_parser = clap::value_parser!(u64).range(1..=10_000))]
    pub partitions: u64,
    /// Consecutive batches go to different partitions.
    #[arg(long, default_value_t = 16_000)]
    #[arg(value_parser = clap::value_parser!(u64).range(1..=1 << 20))]
    pub batch_bytes: u64,
    /// Bytes per second, before replication [default: full speed].
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    pub rate: Option<u64>,
    /// Bytes to write over all replicas [default: 1.25 times the machine's memory].
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    pub bytes: Option<u64>,
    /// Write as much again beforehand, so that retention is active throughout the measurement.
    #[arg(long, conflicts_with = "rate")]
    pub prefill: bool,
}

/// Writes the files, and deletes them afterwards. A batch is complete once all replicas have it.
///
/// # Errors
/// A file operation fails.
pub fn run(options: &Options) -> Result<Figures, String> {
    let bytes = options.bytes.map_or_else(|| memory_bytes().map(Retention::fill_bytes), Ok)?;
    let directory = TempDir::with_prefix_in("bench-", &options.directory)
        .map_err(|error| format!("creating a directory: {error}"))?;
    let batches_per_log = bytes.div_ceil(options.batch_bytes * REPLICAS * options.partitions);
    let waits = matches!(options.mode, Mode::Synced | Mode::Direct);
    let threads = if waits { options.partitions.min(THREADS_MAX) } else { 1 };
    let writer = Writer {
        options,
        directory: directory.path(),
        retention: Retention::of_fill(bytes, options.partitions),
        schedule: options.rate.map(|rate| Schedule::new(rate as f64 / options.batch_bytes as f64)),
        batches: batches_per_log * options.partitions,
        payload: aligned_payload(options.batch_bytes * BATCHES_MAX + 2 * BLOCK_BYTES),
    };
    let shares = (0..REPLICAS).flat_map(|replica| (0..threads).map(move |it| (replica, it)));
    let mut shares = Vec::from_iter(shares.map(|(replica, it)| writer.logs(replica, it, threads)));
    if options.prefill {
        writer.measure(&mut shares)?;
    }
    writer.measure(&mut shares)
}

struct Writer<'a> {
    options: &'a Options,
    directory: &'a Path,
    retention: Retention,
    schedule: Option<Schedule>,
    batches: u64,
    payload: Bytes,
}

#[derive(Default)]
struct Log {
    name: String,
    partition: u64,
    rolls: u64,
    next_batch: u64,
    active: Option<Arc<OpenFile>>,
    length: u64,
    allocated: u64,
    written_back: u64,
    segments: VecDeque<(PathBuf, u64)>,
}

impl Writer<'_> {
    /// Every `step`th partition of a replica.
    fn logs(&self, replica: u64, first: u64, step: u64) -> Vec<Log> {
        let log = |it| Log { name: format!("{replica}-{it}"), partition: it, ..Log::default() };
        (first..self.options.partitions).step_by(step as usize).map(log).collect()
    }

    /// Appends all batches, with a thread for each share of the logs.
    fn measure(&self, shares: &mut [Vec<Log>]) -> Result<Figures, String> {
        let (cpu_before, started) = (own_cpu_seconds()?, Instant::now());
        let mut completed = vec![Duration::ZERO; self.batches as usize];
        thread::scope(|scope| {
            let threads =
                shares.iter_mut().map(|logs| scope.spawn(move || self.run(logs, started)));
            Vec::from_iter(threads).into_iter().try_for_each(|thread| {
                let times = thread.join().expect("a writer does not panic");
                for (batch, time) in times.map_err(|error| format!("writing: {error}"))? {
                    completed[batch as usize] = completed[batch as usize].max(time);
                }
                Ok::<(), String>(())
            })
        })?;
        Ok(self.figures(&completed, own_cpu_seconds()? - cpu_before))
    }

    /// Returns when each batch of these logs was complete.
    fn run(&self, logs: &mut [Log], started: Instant) -> io::Result<Vec<(u64, Duration)>> {
        let partitions = self.options.partitions;
        logs.iter_mut().for_each(|log| log.next_batch = log.partition);
        let (mut background, mut times) = (Background::start()?, Vec::new());
        while let Some(log) = logs.iter_mut().min_by_key(|log| log.next_batch)
            && log.next_batch < self.batches
        {
            let due = self.schedule.map_or(self.batches, |schedule| {
                let time = schedule.intended(log.next_batch);
                thread::sleep(time.saturating_sub(started.elapsed()));
                schedule.due(started.elapsed()).min(self.batches)
            });
            let count = (due - log.next_batch).div_ceil(partitions).min(BATCHES_MAX);
            self.append(log, count * self.options.batch_bytes, &mut background)?;
            let now = started.elapsed();
            times.extend((0..count).map(|index| (log.next_batch + index * partitions, now)));
            log.next_batch += count * partitions;
            background.collect()?;
        }
        Ok(times)
    }

    fn append(&self, log: &mut Log, bytes: u64, background: &mut Background) -> io::Result<()> {
        let is_full = log.length + bytes > self.retention.segment_bytes;
        let file = match log.active.clone().filter(|_| !is_full) {
            Some(file) => file,
            None => self.roll(log, background)?,
        };
        let (mut start, mut end) = (log.length, log.length + bytes);
        log.length = end;
        if self.options.mode == Mode::Direct {
            (start, end) = (start / BLOCK_BYTES * BLOCK_BYTES, end.next_multiple_of(BLOCK_BYTES));
        }
        if end > log.allocated {
            log.allocated = (end + ALLOCATION_BYTES).min(self.retention.segment_bytes).max(end);
            file.allocate(start, log.allocated - start)?;
        }
        file.write(&[self.payload.slice(..(end - start) as usize)], start)?;
        match self.options.mode {
            Mode::Synced => fdatasync(&*file)?,
            Mode::Paced if end - log.written_back >= WRITE_BACK_BYTES => {
                let position = log.written_back;
                log.written_back = uring::page_start(end);
                let length = (log.written_back - position) as u32;
                background.run(move || file.write_back(position, length));
            }
            Mode::Cached | Mode::Paced | Mode::Direct => {}
        }
        Ok(())
    }

    /// Starts a segment. The sync of the previous one and deletions run in the background.
    fn roll(&self, log: &mut Log, background: &mut Background) -> io::Result<Arc<OpenFile>> {
        if let Some((rolled, (_, length))) = log.active.take().zip(log.segments.back_mut()) {
            *length = log.length;
            background.run(move || rolled.sync());
        }
        if log.segments.iter().skip(1).map(|it| it.1).sum::<u64>() >= self.retention.bytes
            && let Some((expired, _)) = log.segments.pop_front()
        {
            thread::Builder::new().spawn(move || fs::remove_file(expired))?;
        }
        log.rolls += 1;
        let path = self.directory.join(format!("{}-{}", log.name, log.rolls));
        let file = Arc::new(OpenFile::open(&path, true, &OpenCount::default())?);
        if self.options.mode == Mode::Direct {
            fcntl_setfl(&*file, OFlags::DIRECT)?;
        }
        log.segments.push_back((path, 0));
        (log.length, log.allocated, log.written_back) = (0, 0, 0);
        Ok(Arc::clone(log.active.insert(file)))
    }

    fn figures(&self, completed: &[Duration], cpu_seconds: f64) -> Figures {
        let bytes = (self.batches * self.options.batch_bytes) as f64;
        let elapsed = completed.iter().max().copied().unwrap_or_default().as_secs_f64();
        let mut figures = Figures::of_load(bytes, elapsed, cpu_seconds);
        let Some(schedule) = self.schedule else { return figures };
        let (mut all, mut seconds) = (Latencies::default(), Vec::new());
        seconds.resize_with(elapsed as usize + 1, Latencies::default);
        for (batch, time) in (0..).zip(completed) {
            let latency = time.saturating_sub(schedule.intended(batch));
            all.record(latency);
            seconds[time.as_secs() as usize].record(latency);
        }
        let seconds = seconds.iter().filter(|it| it.count() > 0).map(|it| it.percentile_ms(99.0));
        figures.set_latencies(&all, &all, seconds.collect());
        figures
    }
}

/// Bytes that no file system can compress, starting at a block boundary in memory.
fn aligned_payload(length: u64) -> Bytes {
    let mut bytes = vec![0; (length + BLOCK_BYTES) as usize];
    base::Random::new(1).fill(&mut bytes);
    let bytes = Bytes::from(bytes);
    bytes.slice(bytes.as_ptr().align_offset(BLOCK_BYTES as usize)..)
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[test]
    fn a_log_rolls_and_retains_like_a_partition() {
        let directory = TempDir::new().unwrap();
        let writer = Writer {
            options: &Options::parse_from(["disk", "--partitions", "2", "--batch-bytes", "100"]),
            directory: directory.path(),
            retention: Retention { segment_bytes: 2_000, bytes: 3_000 },
            schedule: None,
            batches: 200,
            payload: aligned_payload(2_000),
        };
        let mut logs = writer.logs(0, 1, 2);
        // The second pass continues the first one's log, as after a prefill.
        for rolls in [6, 12] {
            let times = writer.run(&mut logs, Instant::now()).unwrap();
            assert!(times.iter().map(|(batch, _)| *batch).eq((1..200).step_by(2)));
            assert_eq!(logs[0].rolls, rolls);
        }
        let (mut log, background) = (Log::default(), &mut Background::start().unwrap());
        for _ in 0..9 {
            writer.append(&mut log, 1_000, background).unwrap();
        }
        let lengths = log.segments.iter().map(|(path, _)| fs::metadata(path).unwrap().len());
        assert_eq!(Vec::from_iter(lengths), [2_000, 2_000, 1_000]);
    }
}
