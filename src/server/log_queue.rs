//! The bounded queue between the threads that log and the thread that writes.
//!
//! The reader of standard error may stall, and no shard may wait for it. Lost lines are counted,
//! and a line in their place says how many they were.

use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::mpsc::{self, Receiver, SyncSender};
use std::time::Duration;

/// Queued lines. At the limit, further lines are dropped.
const QUEUED_LINES_MAX: usize = 1 << 14;
/// How long a normal exit waits for the queued lines.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// The sending end. Each write is one log line.
#[derive(Clone, Debug)]
pub(crate) struct LogQueue {
    entries: SyncSender<Entry>,
    dropped: Arc<Dropped>,
}

/// Formats the line that reports a number of lost lines.
pub(crate) type GapLine = fn(u64) -> Vec<u8>;

#[derive(Debug, Default)]
struct Dropped {
    total: AtomicU64,
    /// Those after the last queued line.
    latest: AtomicU64,
}

/// Writes one line after the queued ones, even if the queue is full. It blocks while the output
/// does, so the caller enforces the deadline.
#[derive(Debug)]
pub(crate) struct LastLine(LogQueue);

/// Flushes the queue when it is dropped.
#[derive(Debug)]
pub(crate) struct FlushGuard(LogQueue);

#[derive(Debug)]
enum Entry {
    /// With the number of lines that were dropped just before it.
    Line(Vec<u8>, u64),
    /// Acknowledged once the earlier lines are written.
    Flush(SyncSender<()>),
    /// Acknowledged once it is written. Nothing is written after it.
    Last(Vec<u8>, SyncSender<()>),
}

impl LogQueue {
    /// Starts the thread that writes to `output`.
    pub(crate) fn start(
        output: impl Write + Send + 'static,
        gap_line: GapLine,
    ) -> io::Result<Self> {
        let (entries, queued) = mpsc::sync_channel(QUEUED_LINES_MAX);
        let dropped = Arc::<Dropped>::default();
        let output = Output { output, gap_line, dropped: Arc::clone(&dropped), gap: 0 };
        let thread = std::thread::Builder::new().name("log".to_owned());
        thread.spawn(move || output.write_entries(&queued))?;
        Ok(Self { entries, dropped })
    }

    /// The lines that did not fit the queue, or could not be written.
    pub(crate) fn dropped_lines(&self) -> u64 {
        self.dropped.total.load(Relaxed)
    }

    pub(crate) fn flush_guard(&self) -> FlushGuard {
        FlushGuard(self.clone())
    }

    /// The writer of the line that ends the log.
    pub(crate) fn last_line(&self) -> LastLine {
        LastLine(self.clone())
    }
}

impl Write for LastLine {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let (LogQueue { entries, .. }, (done, written)) = (&self.0, mpsc::sync_channel(1));
        entries.send(Entry::Last(line.to_vec(), done)).map_err(io::Error::other)?;
        written.recv().map_err(io::Error::other)?;
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Write for LogQueue {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let gap = self.dropped.latest.swap(0, Relaxed);
        if self.entries.try_send(Entry::Line(line.to_vec(), gap)).is_err() {
            self.dropped.latest.fetch_add(gap + 1, Relaxed);
            self.dropped.total.fetch_add(1, Relaxed);
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for FlushGuard {
    fn drop(&mut self) {
        // A send to a full channel has no timeout, so another thread waits for it.
        let (queue, (done, flushed)) = (self.0.clone(), mpsc::sync_channel(1));
        let flush = move || queue.entries.send(Entry::Flush(done));
        if std::thread::Builder::new().spawn(flush).is_ok() {
            let _ = flushed.recv_timeout(FLUSH_TIMEOUT);
        }
    }
}

/// The state of the writing thread.
struct Output<W> {
    output: W,
    gap_line: GapLine,
    dropped: Arc<Dropped>,
    /// The lost lines that no written line has reported.
    gap: u64,
}

impl<W: Write> Output<W> {
    fn write_entries(mut self, entries: &Receiver<Entry>) {
        loop {
            let entry = entries.try_recv().or_else(|_| {
                self.report_latest();
                entries.recv()
            });
            match entry {
                Ok(Entry::Line(line, gap)) => {
                    self.report(gap);
                    self.write(&line);
                }
                Ok(Entry::Flush(done)) => {
                    self.report_latest();
                    let _ = done.send(());
                }
                Ok(Entry::Last(line, done)) => {
                    self.report_latest();
                    self.write(&line);
                    let _ = done.send(());
                    return;
                }
                Err(_) => return,
            }
        }
    }

    /// A line that cannot be written, because the disk is full or the pipe is closed, is lost.
    fn write(&mut self, line: &[u8]) {
        if self.output.write_all(line).is_err() {
            self.gap += 1;
            self.dropped.total.fetch_add(1, Relaxed);
        }
    }

    fn report_latest(&mut self) {
        self.report(self.dropped.latest.swap(0, Relaxed));
    }

    fn report(&mut self, dropped: u64) {
        self.gap += dropped;
        if self.gap > 0 && self.output.write_all(&(self.gap_line)(self.gap)).is_ok() {
            self.gap = 0;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An output that blocks until the test receives each line.
    struct Rendezvous(SyncSender<Vec<u8>>);

    impl Write for Rendezvous {
        fn write(&mut self, line: &[u8]) -> io::Result<usize> {
            self.0.send(line.to_vec()).map_err(io::Error::other)?;
            Ok(line.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    fn overflowed_queue() -> (LogQueue, Receiver<Vec<u8>>) {
        let (sender, written) = mpsc::sync_channel(0);
        let mut queue =
            LogQueue::start(Rendezvous(sender), |count| format!("lost {count}").into()).unwrap();
        for number in 0..2 * QUEUED_LINES_MAX {
            queue.write_all(number.to_string().as_bytes()).unwrap();
        }
        (queue, written)
    }

    #[test]
    fn a_full_queue_counts_the_lines_that_it_drops_and_keeps_the_last_one() {
        let (queue, written) = overflowed_queue();
        let lines: Vec<Vec<u8>> = std::thread::scope(|scope| {
            scope.spawn(|| queue.last_line().write_all(b"last").unwrap());
            written.iter().collect()
        });
        let (last, lines) = lines.split_last().unwrap();
        assert_eq!(last, b"last");
        let (gaps, queued): (Vec<_>, Vec<_>) = lines.iter().partition(|it| it.starts_with(b"lost"));
        let counts =
            gaps.iter().map(|it| str::from_utf8(&it[5..]).unwrap().parse::<u64>().unwrap());
        let lost = (2 * QUEUED_LINES_MAX - queued.len()) as u64;
        assert_eq!((counts.sum::<u64>(), queue.dropped_lines()), (lost, lost));
        // The writing thread may have taken one more line from the queue.
        assert!((QUEUED_LINES_MAX..=QUEUED_LINES_MAX + 1).contains(&queued.len()));
        for (number, line) in queued.iter().take(QUEUED_LINES_MAX).enumerate() {
            assert_eq!(*line, number.to_string().as_bytes());
        }
    }

    #[test]
    fn a_flush_times_out_on_a_stalled_output() {
        let (queue, written) = overflowed_queue();
        drop(queue.flush_guard());
        assert_eq!(written.recv().unwrap(), b"0");
    }
}
