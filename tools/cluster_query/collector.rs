//! Keeps a snapshot of the cluster fresh for as long as it has readers.

use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::thread;
use std::time::{Duration, Instant};

use cluster_state::Snapshot;

use crate::round::{Connections, Target};

/// The pause after a round is this multiple of its queries' duration, within the next two limits,
/// so that a large or slow cluster is queried less often.
const PAUSE_FACTOR: u32 = 4;
const PAUSE_MIN: Duration = Duration::from_secs(2);
const PAUSE_MAX: Duration = Duration::from_secs(15);
/// Without a reader for this long, the thread ends and frees its connections and the snapshot.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
const FIRST_SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(5);
const WAITING_READERS_MAX: usize = 12;

/// Queries the brokers on demand. Their load does not depend on the number of readers.
#[derive(derive_more::Debug)]
#[debug("Collector")]
pub struct Collector {
    targets: Box<dyn Fn() -> Vec<Target> + Send + Sync>,
    state: Mutex<State>,
    published: Condvar,
}

#[derive(Default)]
struct State {
    /// Set exactly while the thread runs.
    last_read: Option<Instant>,
    snapshot: Option<Arc<Snapshot>>,
    waiting_readers: usize,
}

impl Collector {
    /// An idle collector. It calls `targets` before each round.
    pub fn new(targets: impl Fn() -> Vec<Target> + Send + Sync + 'static) -> Arc<Self> {
        let targets = Box::new(targets);
        Arc::new(Self { targets, state: Mutex::default(), published: Condvar::new() })
    }

    /// The latest snapshot, or none if the first one is not ready within seconds. If the collector
    /// is idle this starts its thread, which inherits the caller's priority and signal mask.
    pub fn snapshot(self: &Arc<Self>) -> Option<Arc<Snapshot>> {
        self.snapshot_within(FIRST_SNAPSHOT_TIMEOUT)
    }

    /// Like [`Self::snapshot`], with another limit on the wait.
    pub fn snapshot_within(self: &Arc<Self>, timeout: Duration) -> Option<Arc<Snapshot>> {
        let mut state = self.lock();
        if state.last_read.is_none() {
            let collector = Arc::clone(self);
            thread::Builder::new()
                .name("inspect".to_owned())
                .spawn(move || collector.run())
                .ok()?;
        }
        state.last_read = Some(Instant::now());
        if state.waiting_readers < WAITING_READERS_MAX {
            state.waiting_readers += 1;
            let is_empty = |state: &mut State| state.snapshot.is_none();
            let waited = self.published.wait_timeout_while(state, timeout, is_empty);
            state = waited.expect("no holder panics").0;
            state.waiting_readers -= 1;
        }
        state.snapshot.clone()
    }

    fn run(&self) {
        let mut connections = Connections::default();
        let mut previous: Option<(Arc<Snapshot>, Instant)> = None;
        loop {
            let mut round = connections.query((self.targets)());
            if let Some((earlier, read_at)) = &previous {
                round.snapshot.measure_rates(earlier, round.read_at - *read_at);
            }
            let snapshot = Arc::new(round.snapshot);
            self.lock().snapshot = Some(Arc::clone(&snapshot));
            self.published.notify_all();
            previous = Some((snapshot, round.read_at));
            thread::sleep((round.duration * PAUSE_FACTOR).clamp(PAUSE_MIN, PAUSE_MAX));
            let mut state = self.lock();
            if state.last_read.take_if(|it| it.elapsed() > IDLE_TIMEOUT).is_some() {
                state.snapshot = None;
                return;
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no holder panics")
    }
}
