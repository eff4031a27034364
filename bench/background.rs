//! The threads on which the minimal programs wait for the disk.

use std::io;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use uring::ThreadPool;

/// Like a broker, the programs write a log back once it has this many dirty bytes.
pub(crate) const WRITE_BACK_BYTES: u64 = 1 << 20;
/// Write-backs and syncs of a writer beyond which its writes wait, as at a broker's dirty cap.
const IN_FLIGHT_MAX: usize = 128;
/// How many of them run at once.
const THREADS: usize = 32;
const DISK_TIMEOUT: Duration = Duration::from_secs(60);

/// The write-backs and syncs of one writer.
pub(crate) struct Background {
    pool: ThreadPool,
    sender: Sender<io::Result<()>>,
    results: Receiver<io::Result<()>>,
    in_flight: usize,
}

impl Background {
    pub(crate) fn start() -> io::Result<Self> {
        let pool = ThreadPool::start("disk-io", &[THREADS], |_| {})?;
        let (sender, results) = channel();
        Ok(Self { pool, sender, results, in_flight: 0 })
    }

    pub(crate) fn run(&mut self, call: impl FnOnce() -> io::Result<()> + Send + 'static) {
        let sender = self.sender.clone();
        self.in_flight += 1;
        self.pool.queue(0).submit(Box::new(move || drop(sender.send(call()))));
    }

    /// Takes the results, and waits while too many calls are in flight.
    pub(crate) fn collect(&mut self) -> io::Result<()> {
        loop {
            let result = match self.results.try_recv() {
                Ok(result) => result,
                Err(_) if self.in_flight <= IN_FLIGHT_MAX => return Ok(()),
                Err(_) => self.results.recv_timeout(DISK_TIMEOUT).map_err(io::Error::other)?,
            };
            self.in_flight -= 1;
            result?;
        }
    }
}
