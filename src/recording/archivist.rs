//! Moves each second's entries into the block of the current minute.

use base::{AnchoredClock, Duration, Instant, Now, ShardId};

use crate::codec;
use crate::load::LoadSampler;
use crate::model::{Entry, Event, StallKind};
use crate::recorder::{BLOCK_BYTES_MAX, Block, Recorder};
use crate::summary::drop_mildest;

const INTERVAL: Duration = Duration::from_secs(1);
const BLOCK_TIME: Duration = Duration::from_secs(60);
/// After a pause of the node, its other threads get this long to add their stalls.
const RESUME_TIME: Duration = Duration::from_millis(50);
/// An idle node still syncs its metadata log. On a slow volume, that must not cause more writes.
const IDLE_SLOW_MS_MIN: u32 = 100;
/// Each conversion to the wall clock can round by a millisecond.
const START_MARGIN_MS: i64 = 2;

/// The only writer of a recorder's blocks.
#[derive(Debug)]
pub struct Archivist {
    recorder: Recorder,
    data_shards: u16,
    loads: LoadSampler,
    due_at: Instant,
    is_postponed: bool,
    /// The number, the end and the entries of the current block.
    number: i64,
    ends_at: Instant,
    entries: Vec<Entry>,
    /// The monotonic time of this process's [`Event::Started`].
    started_ms: Option<i64>,
}

impl Archivist {
    /// It is due at once.
    pub fn new(recorder: Recorder, data_shards: u16) -> Self {
        Self {
            recorder,
            data_shards,
            loads: LoadSampler::default(),
            due_at: Instant::ZERO,
            is_postponed: true,
            number: -1,
            ends_at: Instant::ZERO,
            entries: Vec::new(),
            started_ms: None,
        }
    }

    /// Its recorder, and the id of the quorum shard.
    pub fn recorder(&self) -> (&Recorder, ShardId) {
        (&self.recorder, ShardId(self.data_shards))
    }

    /// When [`Self::is_due`] is to be called.
    pub fn next_timer(&self) -> Instant {
        self.due_at
    }

    /// Whether to call [`Self::archive`] now. A late call postpones that once.
    pub fn is_due(&mut self, now: Instant) -> bool {
        if now >= self.due_at + RESUME_TIME && !std::mem::replace(&mut self.is_postponed, true) {
            self.due_at = now + RESUME_TIME;
        }
        now >= self.due_at
    }

    /// Makes the entries since the last call readable, with times of the wall clock.
    pub fn archive(&mut self, now: Now) {
        (self.due_at, self.is_postponed) = (now.mono + INTERVAL, false);
        let mut new = self.recorder.take_entries();
        drop_paused_disk_waits(&mut new);
        self.loads.update(now.mono, self.recorder.take_loads());
        if self.loads.is_idle() {
            new.retain(matters_when_idle);
        }
        let is_slow = new.iter().any(|it| matches!(it.event, Event::Request(_)) && !it.is_short());
        new.extend(self.loads.sample(now.mono, self.data_shards, is_slow));
        if new.is_empty() {
            return;
        }
        self.keep_start_first(&mut new);
        if now.mono >= self.ends_at {
            (self.number, self.ends_at) = (self.number + 1, now.mono + BLOCK_TIME);
            self.entries.clear();
        }
        let origin_ms = AnchoredClock::new(now).read_ms(Instant::ZERO);
        new.iter_mut().for_each(|it| it.start_ms = it.start_ms.saturating_add(origin_ms));
        self.entries.append(&mut new);
        let mut bytes = codec::encode(&self.entries);
        while bytes.len() > BLOCK_BYTES_MAX {
            // Entries differ in size, so a large excess is removed in steps.
            let count = self.entries.len();
            let excess = count * (bytes.len() - BLOCK_BYTES_MAX) / bytes.len();
            (0..=excess.min(count / 4)).for_each(|_| drop_mildest(&mut self.entries));
            bytes = codec::encode(&self.entries);
        }
        self.recorder.publish(Block::new(self.number, &self.entries, &bytes));
    }

    /// Readers assign each entry to the process whose start precedes it. But other shards can
    /// stall before the quorum shard has recorded that start.
    fn keep_start_first(&mut self, new: &mut [Entry]) {
        let start = new.iter().find(|it| it.event == Event::Started);
        self.started_ms = self.started_ms.or(start.map(|it| it.start_ms));
        let Some(first_ms) = self.started_ms.map(|it| it + START_MARGIN_MS) else { return };
        for it in new.iter_mut().filter(|it| it.start_ms < first_ms && it.event != Event::Started) {
            it.duration_ms = u32::try_from(it.end_ms() - first_ms).unwrap_or(0);
            it.start_ms = first_ms;
        }
    }
}

fn matters_when_idle(entry: &Entry) -> bool {
    let is_internal = match &entry.event {
        Event::Request(request) => request.is_from_node,
        event => matches!(event, Event::Stall { .. } | Event::DiskWait { .. }),
    };
    !is_internal || entry.duration_ms >= IDLE_SLOW_MS_MIN
}

/// A call seems slow if the node was paused during it.
fn drop_paused_disk_waits(entries: &mut Vec<Entry>) {
    let is_pause = |it: &&Entry| matches!(it.event, Event::Stall { kind: StallKind::Paused, .. });
    let longest = entries.iter().filter(is_pause).max_by_key(|it| it.duration_ms);
    let Some(pause) = longest.cloned() else { return };
    entries.retain(|it| {
        let overlap_ms = it.end_ms().min(pause.end_ms()) - it.start_ms.max(pause.start_ms);
        !matches!(it.event, Event::DiskWait { .. }) || overlap_ms < i64::from(it.duration_ms / 2)
    });
}
