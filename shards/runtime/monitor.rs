//! How another thread observes a node: the machines' latest reports and the cores' counters.

use std::sync::{Arc, OnceLock, PoisonError};

use base::Duration;
use io_api::{Instant, Report, ShardId};

use crate::counters::CountersSnapshot;
use crate::shared::Shared;

/// A core only ever tries this lock, so a reader cannot make it wait.
#[allow(clippy::disallowed_types)]
type Slot = std::sync::Mutex<Option<(Instant, Report)>>;

/// A handle to the node that has a clone of it in [`crate::Settings::monitor`].
#[derive(Clone, Default, derive_more::Debug)]
#[debug("Monitor")]
pub struct Monitor(Arc<OnceLock<Attached>>);

struct Attached {
    shared: Arc<Shared>,
    /// By shard id.
    slots: Vec<Slot>,
}

/// One machine's latest report.
#[derive(Clone, Debug)]
pub struct ShardStatus {
    /// The machine.
    pub shard: ShardId,
    /// The time since the report, or since the node's start if there is none.
    pub age: Duration,
    /// Its latest [`io_api::Effect::Report`].
    pub report: Option<Report>,
}

/// One thread's counters, as they are now.
#[derive(Clone, Debug)]
pub struct ThreadStatus {
    /// Its name. Threads that are pinned to the same CPU have the same name.
    pub name: String,
    /// Its machine.
    pub shard: ShardId,
    /// Its counters.
    pub counters: CountersSnapshot,
}

impl Monitor {
    /// Every machine, in order of the ids. Empty until the node has started.
    pub fn shards(&self) -> Vec<ShardStatus> {
        let Some(node) = self.0.get() else { return Vec::new() };
        let now = node.shared.clock().mono();
        let status = |(slot, shard): (&Slot, u16)| {
            let latest = slot.lock().unwrap_or_else(PoisonError::into_inner).clone();
            let (at, report) = latest.unzip();
            ShardStatus { shard: ShardId(shard), age: now.since(at.unwrap_or_default()), report }
        };
        node.slots.iter().zip(0..).map(status).collect()
    }

    /// Every thread. Empty until the node has started.
    pub fn threads(&self) -> Vec<ThreadStatus> {
        let Some(node) = self.0.get() else { return Vec::new() };
        let threads = node.shared.all_counters().into_iter().zip((0..).map(ShardId));
        threads.map(|((name, counters), shard)| ThreadStatus { name, shard, counters }).collect()
    }

    pub(crate) fn attach(&self, shared: Arc<Shared>, shards: usize) {
        let slots = (0..shards).map(|_| Slot::default()).collect();
        let attached = self.0.set(Attached { shared, slots });
        assert!(attached.is_ok(), "a monitor observes one node");
    }

    /// Replaces a machine's report. Drops the new one if a reader holds the slot just now.
    pub(crate) fn publish(&self, shard: ShardId, now: Instant, report: Report) {
        let slot = self.0.get().and_then(|node| node.slots.get(usize::from(shard.0)));
        if let Some(Ok(mut latest)) = slot.map(Slot::try_lock) {
            *latest = Some((now, report));
        }
    }
}
