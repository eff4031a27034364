//! Background passes over all share partitions of a coordinator, in slices.
//!
//! Every pass removes the state of deleted topics. A periodic one also rewrites old snapshots, or
//! finds the offset below which the log can be pruned.

use base::{Duration, Instant, Offset};
use coordinator::{StateMachine, Tunable, Turn};
use metadata::Image;

use crate::config::Config;
use crate::entry::{Change, Entry, Snapshot};
use crate::message::ShareKey;
use crate::store::Store;

/// The work of one turn. An entry counts once, and once more for each of its batches.
const SLICE_WEIGHT: Tunable = Tunable::new("share state sweep", 1, 512);
/// How long a pass pauses while too much is uncommitted.
const FULL_BACKOFF: Duration = Duration::from_millis(50);
/// How long after a rejected append an interrupted cleanup starts again.
const RETRY_BACKOFF: Duration = Duration::from_secs(5);

/// The schedule of the passes, and the one in progress.
#[derive(Debug)]
pub(crate) struct Sweeper {
    config: Config,
    cleanup_at: Instant,
    snapshot_at: Instant,
    prune_at: Instant,
    pass: Option<Pass>,
}

#[derive(Debug)]
struct Pass {
    continue_at: Instant,
    last_key: Option<ShareKey>,
    rewrites_snapshots: bool,
    /// If the pass prunes: the lowest offset that the visited entries need.
    needed_from: Option<Offset>,
}

impl Sweeper {
    pub(crate) fn new(config: Config) -> Self {
        let never = Instant::FAR_FUTURE;
        Self { config, cleanup_at: never, snapshot_at: never, prune_at: never, pass: None }
    }

    /// Topics may have been deleted while no coordinator was loaded, so a cleanup comes first.
    pub(crate) fn start(&mut self, now: Instant) {
        self.cleanup_at = now;
        self.snapshot_at = now + self.config.cold_snapshot_interval;
        self.prune_at = now + self.config.prune_interval;
    }

    pub(crate) fn on_topic_deleted(&mut self, now: Instant) {
        self.cleanup_at = now;
    }

    /// The pass may have seen snapshots that are now undone, and tombstones may have been lost.
    pub(crate) fn on_rollback(&mut self, now: Instant) {
        self.pass = None;
        self.cleanup_at = self.cleanup_at.min(now + RETRY_BACKOFF);
    }

    pub(crate) fn next_timer(&self) -> Instant {
        let next_pass = self.cleanup_at.min(self.snapshot_at).min(self.prune_at);
        self.pass.as_ref().map_or(next_pass, |pass| pass.continue_at)
    }

    /// Runs one slice if it is due. Returns an offset below which no record is needed once
    /// everything written so far is committed.
    pub(crate) fn on_timer<M: StateMachine<Metadata = Image>>(
        &mut self,
        turn: &mut Turn<'_, M>,
        store: &mut Store,
    ) -> Option<Offset> {
        let now = turn.now.mono;
        if now < self.next_timer() {
            return None;
        }
        let mut pass = self.pass.take().unwrap_or_else(|| self.begin(turn, store));
        let mut weight = 0;
        while weight < turn.size(SLICE_WEIGHT) && !turn.is_full() {
            let Some((key, entry)) = store.after(pass.last_key.as_ref()).next() else {
                debug_assert!(
                    store.after(None).all(|(_, it)| pass.needed_from <= Some(it.needed_from)),
                    "pruning keeps the latest snapshot of every share partition"
                );
                return pass.needed_from;
            };
            let cost = 1 + entry.current.state.batches.len();
            weight += cost;
            turn.charge(cost);
            let key = pass.last_key.insert(key.clone());
            let change = match turn.metadata.topic(key.topic) {
                None => Some(Change::Tombstone),
                Some(_) if pass.rewrites_snapshots => self.rewritten(entry, turn.now.wall_ms),
                Some(_) => None,
            };
            if let Some(Err(error)) = change.map(|change| store.write(turn, key, change)) {
                tracing::warn!(key = ?key.to_string(), %error, "cannot rewrite share state");
            }
            if let (Some(lowest), Some(entry)) = (&mut pass.needed_from, store.get(key)) {
                *lowest = entry.needed_from.min(*lowest);
            }
        }
        pass.continue_at = if turn.is_full() { now + FULL_BACKOFF } else { now };
        self.pass = Some(pass);
        None
    }

    fn begin<M: StateMachine>(&mut self, turn: &Turn<'_, M>, store: &Store) -> Pass {
        let now = turn.now.mono;
        let is_due = |at: &mut Instant, interval: Duration| {
            (*at <= now).then(|| *at = now + interval).is_some()
        };
        self.cleanup_at = Instant::FAR_FUTURE;
        Pass {
            continue_at: now,
            last_key: None,
            // If all are idle, the log has not grown, and new snapshots would free nothing.
            rewrites_snapshots: is_due(&mut self.snapshot_at, self.config.cold_snapshot_interval)
                && !store.after(None).all(|(_, entry)| entry.is_idle()),
            // Entries that appear during the pass need nothing below the high watermark.
            needed_from: is_due(&mut self.prune_at, self.config.prune_interval)
                .then(|| turn.high_watermark()),
        }
    }

    /// A new copy of a snapshot that is old enough to hold up pruning.
    fn rewritten(&self, Entry { current, .. }: &Entry, now_ms: i64) -> Option<Change> {
        let age = base::millis(now_ms.saturating_sub(current.written_ms).max(0));
        (age >= self.config.cold_snapshot_interval).then(|| {
            let epoch = current.epoch.wrapping_add(1);
            Change::Snapshot(Snapshot { epoch, written_ms: now_ms, ..current.clone() })
        })
    }
}
