//! The bounded queue between the threads that log and the thread that writes.
//!
//! The reader of standard error may stall, and no shard may wait for it.

use std::io::{self, Write};
use std::sync::mpsc::{self, Receiver, SyncSender};
use std::time::Duration;

/// Queued lines. At the limit, further lines are dropped.
const QUEUED_LINES_MAX: usize = 1 << 14;
/// How long a normal exit waits for the queued lines.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// The sending end. Each write is one log line.
#[derive(Clone, Debug)]
pub(crate) struct LogQueue(SyncSender<Entry>);

/// Writes one line after the queued ones, even if the queue is full. It blocks while the output
/// does, so the caller enforces the deadline.
#[derive(Debug)]
pub(crate) struct LastLine(LogQueue);

/// Flushes the queue when it is dropped.
#[derive(Debug)]
pub(crate) struct FlushGuard(LogQueue);

#[derive(Debug)]
enum Entry {
    Line(Vec<u8>),
    /// Acknowledged once the earlier lines are written.
    Flush(SyncSender<()>),
    /// Acknowledged once it is written. Nothing is written after it.
    Last(Vec<u8>, SyncSender<()>),
}

impl LogQueue {
    /// Starts the thread that writes to `output`.
    pub(crate) fn start(output: impl Write + Send + 'static) -> io::Result<Self> {
        let (sender, entries) = mpsc::sync_channel(QUEUED_LINES_MAX);
        let thread = std::thread::Builder::new().name("log".to_owned());
        thread.spawn(move || write_entries(&entries, output))?;
        Ok(Self(sender))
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
        let (LogQueue(entries), (done, written)) = (&self.0, mpsc::sync_channel(1));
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
        let _ = self.0.try_send(Entry::Line(line.to_vec()));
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
        let flush = move || queue.0.send(Entry::Flush(done));
        if std::thread::Builder::new().spawn(flush).is_ok() {
            let _ = flushed.recv_timeout(FLUSH_TIMEOUT);
        }
    }
}

/// A line that cannot be written, because the disk is full or the pipe is closed, is lost.
fn write_entries(entries: &Receiver<Entry>, mut output: impl Write) {
    for entry in entries {
        match entry {
            Entry::Line(line) => drop(output.write_all(&line)),
            Entry::Flush(done) => drop(done.send(())),
            Entry::Last(line, done) => {
                let _ = output.write_all(&line);
                let _ = done.send(());
                return;
            }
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
        let mut queue = LogQueue::start(Rendezvous(sender)).unwrap();
        for number in 0..2 * QUEUED_LINES_MAX {
            queue.write_all(number.to_string().as_bytes()).unwrap();
        }
        (queue, written)
    }

    #[test]
    fn a_full_queue_drops_new_lines_but_not_the_last_one() {
        let (queue, written) = overflowed_queue();
        let lines: Vec<Vec<u8>> = std::thread::scope(|scope| {
            scope.spawn(|| queue.last_line().write_all(b"last").unwrap());
            written.iter().collect()
        });
        let (last, queued) = lines.split_last().unwrap();
        assert_eq!(last, b"last");
        // The writing thread may have taken one more line from the queue.
        assert!((QUEUED_LINES_MAX..=QUEUED_LINES_MAX + 1).contains(&queued.len()));
        for (number, line) in queued.iter().take(QUEUED_LINES_MAX).enumerate() {
            assert_eq!(line, number.to_string().as_bytes());
        }
    }

    #[test]
    fn a_flush_times_out_on_a_stalled_output() {
        let (queue, written) = overflowed_queue();
        drop(queue.flush_guard());
        assert_eq!(written.recv().unwrap(), b"0");
    }
}
